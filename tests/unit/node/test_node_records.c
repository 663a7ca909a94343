/* Tests of the cluster's limit on idempotency records when the members configure different
 * limits. */

#include "node_cluster.h"
#include "tests/lib/unit.h"

#define FEW 3u
#define MANY 100u

TestSuite(node_records, .timeout = 600);

/* Sends a put with an idempotency key. Returns false if the limit on idempotency records is
 * reached. */
static bool is_taken(struct site *site, uint64_t number)
{
    struct command command = {
        .type = COMMAND_PUT,
        .key = bytes_of("key"),
        .value = bytes_of("value"),
        .value_bytes_max = 1024,
        .records_max = site->options.idempotency_records,
        .has_idempotency_key = true,
        .idempotency_key = {.low = number, .high = 7},
    };
    struct write_op write_op;
    cr_assert_eq(write_op_start(&write_op, site, command_encode(&command), 5 * CLUSTER_S), TL_OK);
    cr_assert(cluster_run(site->cluster, 10 * CLUSTER_S, write_op_is_done, &write_op));
    cr_assert_eq(write_op.err, TL_OK, "%s", tl_err_text(write_op.err));
    return write_op.result.status != KV_TOO_MANY_RECORDS;
}

static struct cluster *formed(uint32_t few_at)
{
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    for (uint32_t i = 0; i < CLUSTER_NODES; i++) {
        cluster->sites[i].options.idempotency_records = i == few_at ? FEW : MANY;
    }
    cluster_form(cluster);
    return cluster;
}

static void move_leadership(struct cluster *cluster, uint32_t to)
{
    uint32_t leader = cluster_await_leader(cluster);
    if (leader == to) return;
    struct handover handover = site_hand_over(&cluster->sites[leader], &cluster->sites[to]);
    cr_assert_eq(handover.err, TL_OK, "%s", tl_err_text(handover.err));
    cr_assert_eq(cluster_await_leader(cluster), to);
}

Test(node_records, node_that_keeps_fewer_refuses_no_client_wherever_the_leader_is)
{
    for (uint32_t to = 0; to < 2; to++) {
        struct cluster *cluster = formed(0);
        move_leadership(cluster, to);
        for (uint32_t i = 0; i < 3 * FEW; i++) {
            cr_assert(is_taken(&cluster->sites[0], i), "leader %u, put %u", to, i);
        }
        cluster_destroy(cluster);
    }
}

Test(node_records, largest_number_is_a_limit)
{
    struct cluster *cluster = formed(CLUSTER_NODES);
    for (uint32_t i = 0; i < records_plain_max(MANY); i++) {
        cr_assert(is_taken(&cluster->sites[i % 3], i));
    }
    cr_assert_not(is_taken(&cluster->sites[0], MANY));
    cluster_destroy(cluster);
}

/* A member's configured limit on idempotency records stays in effect while the member is down. */
Test(node_records, number_of_a_member_that_is_away_still_counts)
{
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    for (uint32_t i = 0; i < CLUSTER_NODES; i++) {
        cluster->sites[i].options.idempotency_records = i == 2 ? MANY : FEW;
    }
    cluster_form(cluster);
    move_leadership(cluster, 0);
    site_kill(&cluster->sites[2]);
    for (uint32_t i = 0; i < 3 * FEW; i++) cr_assert(is_taken(&cluster->sites[1], i));
    cluster_destroy(cluster);
}
