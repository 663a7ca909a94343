/* Tests of clients that write faster than the tables can be flushed. */

#include <stdio.h>

#include "node_cluster.h"
#include "src/node/requests/requests.h"
#include "tests/lib/unit.h"

#define CLIENTS_COUNT 40u
#define STEP_NS (50 * CLUSTER_MS) /* the least time between two puts of a client */
#define OFFERED_PER_S 800u
#define SLOW_PER_S 200u
#define FAST_PER_S 100000u

static struct cluster *cluster;
static struct site *leader;
static struct site *follower;
static struct write_op clients[CLIENTS_COUNT];
static uint64_t rows_per_s[CLUSTER_NODES]; /* the speed of each node's flushes; 0 if they hang */

static void form(void)
{
    cluster = cluster_create(CLUSTER_NODES);
    for (uint32_t i = 0; i < CLUSTER_NODES; i++) cluster->sites[i].options.memtable_rows_max = 1000;
    leader = &cluster->sites[cluster_form(cluster)];
    follower = &cluster->sites[(leader->place + 1) % CLUSTER_NODES];
    for (uint32_t i = 0; i < CLIENTS_COUNT; i++) clients[i].calls_count = 1;
}

static void destroy(void)
{
    cluster_destroy(cluster);
}

TestSuite(node_overload, .timeout = 600, .init = form, .fini = destroy);

static void set_speeds(uint64_t others_per_s, uint64_t follower_per_s)
{
    for (uint32_t i = 0; i < CLUSTER_NODES; i++) {
        rows_per_s[i] = i == follower->place ? follower_per_s : others_per_s;
        cluster->sites[i].holds_flush = true;
    }
}

static void end_due_flushes(void)
{
    for (uint32_t i = 0; i < CLUSTER_NODES; i++) {
        struct site *site = &cluster->sites[i];
        if (site->flush == NULL) continue;
        uint64_t spent_ns = cluster->now_ns - site->node->flush.began_ns;
        site->holds_flush =
            spent_ns * rows_per_s[i] / CLUSTER_S <= memtable_keys_count(site->flush->memtable);
        (void)cluster_step(cluster);
        site->holds_flush = true;
    }
}

struct tally {
    uint32_t puts_per_s;
    uint32_t refused_count;
    uint64_t latency_ns_max;
    uint32_t stalled; /* the set of the nodes on which apply has had to wait */
};

static struct tally write_for(uint32_t seconds)
{
    static uint32_t number;
    struct tally tally = {};
    for (uint64_t end_ns = cluster->now_ns + seconds * CLUSTER_S; cluster->now_ns < end_ns;) {
        for (struct write_op *client = clients; client < clients + CLIENTS_COUNT; client++) {
            if (client->calls_count == 0) {
                uint64_t latency_ns = cluster->now_ns - client->write.submitted_ns;
                tally.latency_ns_max = TL_MAX(tally.latency_ns_max, latency_ns);
                continue;
            }
            cr_assert(client->err == TL_OK || client->err == TL_ERR_STALLED, "%s",
                      tl_err_name(client->err));
            if (client->err == TL_OK) {
                tally.puts_per_s++;
            } else {
                tally.refused_count++;
            }
            char key[16];
            (void)snprintf(key, sizeof key, "k%07u", number++);
            struct buf *entry = write_op_entry(key, key, false, 0, 0);
            cr_assert_eq(write_op_start(client, leader, entry, 5 * CLUSTER_S), TL_OK);
        }

        for (uint32_t i = 0; i < CLUSTER_NODES; i++) {
            const struct node_group *group = node_find_group(cluster->sites[i].node, 1);
            tally.stalled |= (uint32_t)node_group_is_stalled(group) << i;
        }

        /* The time jumps, so that the entries of a step share their log commits. */
        cluster->now_ns += STEP_NS;
        while (cluster_step(cluster)) continue;
        end_due_flushes();
    }
    tally.puts_per_s /= seconds;
    return tally;
}

Test(node_overload, writers_slow_down_evenly_to_the_speed_of_the_flushes)
{
    set_speeds(SLOW_PER_S, SLOW_PER_S);
    struct tally tally = write_for(10);
    cr_assert_eq(tally.refused_count, 0);
    cr_assert_eq(tally.stalled >> leader->place & 1, 0);

    tally = write_for(30);
    cr_assert_eq(tally.refused_count, 0);
    cr_assert_eq(tally.stalled, 0);
    cr_assert_geq(tally.puts_per_s, SLOW_PER_S * 8 / 10, "%u", tally.puts_per_s);
    cr_assert_leq(tally.latency_ns_max, 4 * CLUSTER_S * CLIENTS_COUNT / SLOW_PER_S);

    set_speeds(FAST_PER_S, FAST_PER_S);
    (void)write_for(1);
    uint64_t delayed_count = leader->node->metrics.writes_delayed_count;
    cr_assert_eq(write_for(3).puts_per_s, OFFERED_PER_S);
    cr_assert_eq(leader->node->metrics.writes_delayed_count, delayed_count);
}

Test(node_overload, reads_and_renewals_go_on_while_all_flushes_hang)
{
    set_speeds(0, 0);
    cr_assert_eq(write_for(4).refused_count, 0);
    struct tally tally = write_for(120);
    cr_assert_gt(tally.refused_count, 0);
    cr_assert_eq(tally.stalled >> leader->place & 1, 0);

    struct read_op read_op;
    cr_assert_eq(read_op_start(&read_op, leader, NODE_LINEARIZABLE, 0, CLUSTER_S), TL_OK);
    cr_assert(cluster_run(cluster, CLUSTER_MS, read_op_is_done, &read_op));
    cr_assert_eq(read_op.err, TL_OK);

    struct write_op renewal;
    const struct command command = {.type = COMMAND_RENEW, .is_timed = true, .lease = 1};
    cr_assert_eq(write_op_start(&renewal, follower, command_encode(&command), CLUSTER_S), TL_OK);
    cr_assert(cluster_run(cluster, CLUSTER_MS, write_op_is_done, &renewal));
    cr_assert_eq(renewal.err, TL_OK);
}

Test(node_overload, a_slightly_slower_follower_sets_the_pace)
{
    set_speeds(3 * SLOW_PER_S, 2 * SLOW_PER_S);
    (void)write_for(15);
    struct tally tally = write_for(20);
    cr_assert_eq(tally.refused_count, 0);
    cr_assert_eq(tally.stalled, 0);
    cr_assert_geq(tally.puts_per_s, 2 * SLOW_PER_S * 8 / 10, "%u", tally.puts_per_s);
}

Test(node_overload, a_follower_whose_flush_hangs_stops_no_client)
{
    set_speeds(FAST_PER_S, 0);
    (void)write_for(5);
    struct tally tally = write_for(5);
    cr_assert_eq(tally.puts_per_s, OFFERED_PER_S, "%u", tally.puts_per_s);
    cr_assert_eq(tally.stalled, 1u << follower->place);
    cr_assert(node_defers_reads(follower->node, NODE_DATA_GROUP, NODE_LINEARIZABLE));
    cr_assert_not(node_defers_reads(follower->node, NODE_DATA_GROUP, NODE_LOCAL));

    cr_assert_eq(site_hand_over(leader, NULL).err, TL_OK);
    cr_assert_neq(cluster_leader(cluster), follower->place);
}

Test(node_overload, delayed_writes_leave_places_for_reads)
{
    set_speeds(0, 0);
    (void)write_for(5);
    static struct write_op flood[NODE_REQUESTS_MAX];
    for (uint32_t i = 0; i < TL_COUNT_OF(flood); i++) {
        struct buf *entry = write_op_entry("k", "v", false, 0, 0);
        cr_assert_eq(write_op_start(&flood[i], leader, entry, 60 * CLUSTER_S), TL_OK);
        if (i % 256 == 0) cluster_pass(cluster, CLUSTER_MS);
    }
    cluster_pass(cluster, CLUSTER_MS);
    cr_assert_eq(flood[NODE_REQUESTS_MAX - 1].err, TL_ERR_STALLED);
    cr_assert_leq(leader->node->requests.clients.count, NODE_REQUESTS_MAX / 4 * 3);
}

Test(node_overload, delayed_writes_move_to_the_next_leader)
{
    set_speeds(0, FAST_PER_S);
    cr_assert_gt(write_for(10).latency_ns_max, NODE_LEADER_WAIT_NS);
    cr_assert_eq(site_hand_over(leader, follower).err, TL_OK);
    (void)write_for(1);
    cr_assert_eq(write_for(1).refused_count, 0);
}

Test(node_overload, a_key_does_not_expire_while_the_put_that_refreshes_it_is_delayed)
{
    const struct command command = {.type = COMMAND_PUT,
                                    .key = bytes_of("alive"),
                                    .value_bytes_max = VALUE_BYTES_MAX,
                                    .is_timed = true,
                                    .ttl_s = 3};
    static struct write_op put = {.calls_count = 1};
    set_speeds(0, 0);
    for (uint32_t i = 0; i < 60; i++) {
        if (put.calls_count > 0)
            cr_assert_eq(write_op_start(&put, leader, command_encode(&command), 60 * CLUSTER_S),
                         TL_OK);
        (void)write_for(1);
    }
    cr_assert_eq(leader->node->metrics.keys_expired_count, 0);
}
