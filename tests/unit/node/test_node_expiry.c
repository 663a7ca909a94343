/* Tests of key expiry and of the clock that measures TTLs, for cases that the simulator (tests/sim)
 * cannot observe. */

#include <stdlib.h>

#include "node_cluster.h"
#include "src/node/requests/requests.h"
#include "tests/lib/unit.h"

static struct buf *timed_entry(enum command_type type, uint64_t ttl_s)
{
    return command_encode(&(struct command){.type = type,
                                            .key = bytes_of("a"),
                                            .value_bytes_max = VALUE_BYTES_MAX,
                                            .is_timed = true,
                                            .ttl_s = ttl_s});
}

static void put_expiring(struct site *site, uint64_t ttl_s)
{
    struct write_op write_op;
    cr_assert_eq(write_op_start(&write_op, site, timed_entry(COMMAND_PUT, ttl_s), CLUSTER_S),
                 TL_OK);
    cr_assert(cluster_run(site->cluster, 2 * CLUSTER_S, write_op_is_done, &write_op));
    cr_assert_eq(write_op.err, TL_OK);
}

/* A lease timestamp needs a fresh clock reading, because the process may have been paused since the
 * loop iteration began. */
Test(node_expiry, a_stamp_reads_the_monotonic_clock_anew)
{
    struct cluster *cluster = cluster_create(1);
    struct site *site = &cluster->sites[cluster_form(cluster)];
    put_expiring(site, 60);
    cluster_pass(cluster, 10 * CLUSTER_MS);
    node_turn(site->node);
    uint64_t before_us = node_lease_time_us(site->node, NODE_DATA_GROUP);
    cluster->now_ns += 100 * CLUSTER_MS;
    struct buf *entry = timed_entry(COMMAND_TOUCH, 60);
    node_group_stamp(node_find_group(site->node, NODE_DATA_GROUP), entry);
    struct command command;
    cr_assert_eq(command_decode(entry_payload(entry), &command), TL_OK);
    cr_assert_eq(command.stamp_us, before_us + 100000);
    buf_release(entry);
    cluster_destroy(cluster);
}

Test(node_expiry, the_time_before_a_setting_of_the_clock_does_not_count)
{
    struct cluster *cluster = cluster_create(1);
    struct site *site = &cluster->sites[cluster_form(cluster)];
    put_expiring(site, 60);
    cluster->now_ns += 100 * CLUSTER_MS;
    node_group_set_lease_clock(node_find_group(site->node, NODE_DATA_GROUP));
    uint64_t set_us = node_lease_time_us(site->node, NODE_DATA_GROUP);
    cluster->now_ns += CLUSTER_MS;
    node_turn(site->node);
    cr_assert_eq(node_lease_time_us(site->node, NODE_DATA_GROUP), set_us + 1000);
    cluster_destroy(cluster);
}

Test(node_expiry, a_leader_proposes_one_tick_at_a_time)
{
    struct cluster *cluster = cluster_create(1);
    struct site *site = &cluster->sites[cluster_form(cluster)];
    put_expiring(site, 2);
    cluster_pass(cluster, 1900 * CLUSTER_MS);
    uint64_t ticks_count = node_get_metrics(site->node)->ticks_count;
    site->holds_log = true;
    cluster_pass(cluster, 400 * CLUSTER_MS);
    cr_assert_eq(node_get_metrics(site->node)->ticks_count, ticks_count + 1);
    cr_assert_not_null(site_get(site, "a"));
    site->holds_log = false;
    cluster_pass(cluster, 10 * CLUSTER_MS);
    cr_assert_null(site_get(site, "a"));
    cluster_destroy(cluster);
}

Test(node_expiry, the_clock_stands_during_a_restore)
{
    struct cluster *cluster = cluster_create(1);
    struct site *site = &cluster->sites[cluster_form(cluster)];
    put_expiring(site, 1);
    site->node->membership.restore.stage = RESTORE_RUNNING;
    uint64_t before_us = node_lease_time_us(site->node, NODE_DATA_GROUP);
    cluster_pass(cluster, 3 * CLUSTER_S);
    cr_assert_eq(node_lease_time_us(site->node, NODE_DATA_GROUP), before_us);
    cr_assert_not_null(site_get(site, "a"));
    site->node->membership.restore.stage = RESTORE_NONE;
    cluster_pass(cluster, 2 * CLUSTER_S);
    cr_assert_null(site_get(site, "a"));
    cluster_destroy(cluster);
}

Test(node_expiry, renewals_have_request_slots_of_their_own)
{
    struct cluster *cluster = cluster_create(1);
    struct site *site = &cluster->sites[cluster_form(cluster)];
    const uint32_t count = NODE_REQUESTS_MAX + NODE_RENEWALS_MAX;
    struct write_op *write_ops = calloc(count + 1, sizeof *write_ops);
    for (uint32_t i = 0; i < count; i++) {
        struct buf *entry = timed_entry(i < NODE_REQUESTS_MAX ? COMMAND_PUT : COMMAND_TOUCH, 60);
        cr_assert_eq(write_op_start(&write_ops[i], site, entry, 5 * CLUSTER_S), TL_OK);
    }
    struct buf *refused = timed_entry(COMMAND_TOUCH, 60);
    cr_assert_eq(write_op_start(&write_ops[count], site, refused, CLUSTER_S), TL_ERR_FULL);
    buf_release(refused);
    cr_assert(cluster_run(cluster, 10 * CLUSTER_S, write_op_is_done, &write_ops[count - 1]));
    cr_assert_eq(write_ops[count - 1].err, TL_OK);
    cluster_destroy(cluster);
    free(write_ops);
}

Test(node_expiry, a_renewal_with_many_partners_counts_against_the_memory_of_requests)
{
    struct cluster *cluster = cluster_create(1);
    struct site *site = &cluster->sites[cluster_form(cluster)];
    struct buf *partners = buf_create(PARTNERS_BYTES_MAX);
    while (partners_add(partners, bytes_of("partner"))) continue;
    struct buf *entry = command_encode(&(struct command){
        .type = COMMAND_RENEW, .is_timed = true, .lease = 1, .partners = buf_bytes(partners)});
    buf_release(partners);

    struct write_op write_op;
    cr_assert_eq(write_op_start(&write_op, site, entry, CLUSTER_S), TL_OK);
    cr_assert_gt(site->node->requests.clients.bytes, PARTNERS_BYTES_MAX);
    cr_assert(cluster_run(cluster, CLUSTER_S, write_op_is_done, &write_op));
    cluster_destroy(cluster);
}

Test(node_expiry, nothing_expires_because_the_disks_were_full)
{
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    uint32_t leader = cluster_form(cluster);
    put_expiring(&cluster->sites[leader], 4);
    for (uint32_t i = 0; i < CLUSTER_NODES; i++) cluster->sites[i].free_bytes = 1;
    cluster_pass(cluster, 8 * CLUSTER_S);
    for (uint32_t i = 0; i < CLUSTER_NODES; i++) cluster->sites[i].free_bytes = 0;
    cluster_pass(cluster, CLUSTER_S);
    cr_assert_not_null(site_get(&cluster->sites[leader], "a"));
    site_kill(&cluster->sites[leader]);
    struct site *next = &cluster->sites[cluster_await_leader(cluster)];
    cluster_pass(cluster, 500 * CLUSTER_MS);
    cr_assert_not_null(site_get(next, "a"));
    cluster_pass(cluster, 4 * CLUSTER_S);
    cr_assert_null(site_get(next, "a"));
    cluster_destroy(cluster);
}

Test(node_expiry, a_follower_does_not_count_the_time_in_which_the_disks_were_full)
{
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    put_expiring(&cluster->sites[cluster_form(cluster)], 4);
    for (uint32_t i = 0; i < CLUSTER_NODES; i++) cluster->sites[i].free_bytes = 1;
    cluster_pass(cluster, 8 * CLUSTER_S);
    for (uint32_t i = 0; i < CLUSTER_NODES; i++)
        cr_assert_lt(node_lease_time_us(cluster->sites[i].node, NODE_DATA_GROUP), 2000000);
    cluster_destroy(cluster);
}
