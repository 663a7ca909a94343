/* Tests of the conditions under which a node serves a read. */

#include <signal.h>

#include "node_cluster.h"
#include "tests/lib/unit.h"

TestSuite(node_read, .timeout = 600);

static void expect_ready(struct cluster *cluster, struct read_op *read_op, enum tl_err err)
{
    cr_assert(cluster_run(cluster, 20 * CLUSTER_S, read_op_is_done, read_op), "it hangs");
    cr_assert_eq(read_op->err, err, "got %s", tl_err_name(read_op->err));
    cr_assert_leq(read_op->calls_count, 1);
}

Test(node_read, linearizable_one_sees_what_was_acknowledged_before_it_on_every_node)
{
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    uint32_t leader = cluster_form(cluster);
    for (uint32_t i = 0; i < CLUSTER_NODES; i++) {
        char value[2] = {(char)('0' + i), '\0'};
        cr_assert_eq(site_put(&cluster->sites[leader], "a", value, NULL), TL_OK);
        struct read_op read_op;
        cr_assert_eq(read_op_start(&read_op, &cluster->sites[i], NODE_LINEARIZABLE, 0, CLUSTER_S),
                     TL_OK);
        cr_assert(!read_op.is_ready_at_once);
        expect_ready(cluster, &read_op, TL_OK);
        cr_assert_str_eq(site_get(&cluster->sites[i], "a"), value);
    }
    cluster_destroy(cluster);
}

Test(node_read, follower_that_has_not_applied_yet_waits)
{
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    uint32_t leader = cluster_form(cluster);
    struct site *follower = &cluster->sites[(leader + 1) % CLUSTER_NODES];
    /* Stall the follower's disk, so that it cannot apply new entries. */
    follower->holds_log = true;
    cr_assert_eq(site_put(&cluster->sites[leader], "a", "1", NULL), TL_OK);
    struct read_op read_op;
    cr_assert_eq(read_op_start(&read_op, follower, NODE_LINEARIZABLE, 0, 5 * CLUSTER_S), TL_OK);
    cluster_pass(cluster, 300 * CLUSTER_MS);
    cr_assert_eq(read_op.calls_count, 0);
    cr_assert_null(site_get(follower, "a"));
    follower->holds_log = false;
    expect_ready(cluster, &read_op, TL_OK);
    cr_assert_str_eq(site_get(follower, "a"), "1");
    cluster_destroy(cluster);
}

Test(node_read, reads_of_a_turn_share_one_round)
{
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    uint32_t leader = cluster_form(cluster);
    cluster_pass(cluster, CLUSTER_S);
    struct node_group_status before;
    site_status(&cluster->sites[leader], &before);
    static struct read_op read_ops[100];
    for (uint32_t i = 0; i < TL_COUNT_OF(read_ops); i++) {
        cr_assert_eq(
            read_op_start(&read_ops[i], &cluster->sites[leader], NODE_LINEARIZABLE, 0, CLUSTER_S),
            TL_OK);
    }
    for (uint32_t i = 0; i < TL_COUNT_OF(read_ops); i++) expect_ready(cluster, &read_ops[i], TL_OK);
    struct node_group_status after;
    site_status(&cluster->sites[leader], &after);
    cr_assert_eq(after.raft.read_rounds_count, before.raft.read_rounds_count + 1);
    cr_assert_eq(node_get_metrics(cluster->sites[leader].node)->reads_linearizable_count, 100);
    cluster_destroy(cluster);
}

Test(node_read, old_leader_that_is_cut_off_serves_none)
{
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    uint32_t leader = cluster_form(cluster);
    struct read_op before;
    cr_assert_eq(read_op_start(&before, &cluster->sites[leader], NODE_LINEARIZABLE, 0, CLUSTER_S),
                 TL_OK);
    expect_ready(cluster, &before, TL_OK);
    cluster_isolate(cluster, leader);
    struct read_op read_op;
    cr_assert_eq(
        read_op_start(&read_op, &cluster->sites[leader], NODE_LINEARIZABLE, 0, 5 * CLUSTER_S),
        TL_OK);
    uint64_t began_ns = cluster->now_ns;
    expect_ready(cluster, &read_op, TL_ERR_NO_QUORUM);
    cr_assert_leq(cluster->now_ns - began_ns, NODE_LEADER_WAIT_NS + 400 * CLUSTER_MS);
    cluster_destroy(cluster);
}

Test(node_read, patient_one_waits_for_a_quorum)
{
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    uint32_t leader = cluster_form(cluster);
    cluster_isolate(cluster, leader);
    struct read_op read_op;
    cr_assert_eq(
        read_op_start(&read_op, &cluster->sites[leader], NODE_LINEARIZABLE, 0, 5 * CLUSTER_S),
        TL_OK);
    read_op.read.awaits_leader = true;
    cluster_pass(cluster, 2 * NODE_LEADER_WAIT_NS);
    cr_assert_eq(read_op.calls_count, 0);
    cluster_heal(cluster);
    expect_ready(cluster, &read_op, TL_OK);
    cluster_destroy(cluster);
}

Test(node_read, deadline_returns_timeout)
{
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    uint32_t leader = cluster_form(cluster);
    cluster_isolate(cluster, leader);
    struct read_op read_op;
    cr_assert_eq(
        read_op_start(&read_op, &cluster->sites[leader], NODE_LINEARIZABLE, 0, 50 * CLUSTER_MS),
        TL_OK);
    expect_ready(cluster, &read_op, TL_ERR_TIMEOUT);
    const struct node_metrics *metrics = node_get_metrics(cluster->sites[leader].node);
    cr_assert_eq(metrics->reads_failed_count, 1);
    cr_assert_eq(metrics->reads_linearizable_count, 0, "it was not served");
    cluster_heal(cluster);
    cluster_await_leader(cluster);
    cr_assert_eq(
        read_op_start(&read_op, &cluster->sites[leader], NODE_LINEARIZABLE, 0, 5 * CLUSTER_S),
        TL_OK);
    expect_ready(cluster, &read_op, TL_OK);
    cr_assert_eq(metrics->reads_failed_count, 1);
    cr_assert_eq(metrics->reads_linearizable_count, 1);
    cluster_destroy(cluster);
}

Test(node_read, survives_a_change_of_leader)
{
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    uint32_t leader = cluster_form(cluster);
    site_kill(&cluster->sites[leader]);
    struct read_op read_op;
    struct site *site = &cluster->sites[(leader + 1) % CLUSTER_NODES];
    cr_assert_eq(read_op_start(&read_op, site, NODE_LINEARIZABLE, 0, 5 * CLUSTER_S), TL_OK);
    expect_ready(cluster, &read_op, TL_OK);
    cluster_destroy(cluster);
}

Test(node_read, local_one_is_ready_at_once_even_alone)
{
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    cluster_form(cluster);
    cr_assert_eq(site_put(&cluster->sites[0], "a", "1", NULL), TL_OK);
    cluster_pass(cluster, CLUSTER_S);
    cr_assert_lt(node_age_ms(cluster->sites[2].node, NODE_DATA_GROUP), 500);
    cluster_isolate(cluster, 2);
    cluster_pass(cluster, 3 * CLUSTER_S);
    struct read_op read_op;
    cr_assert_eq(read_op_start(&read_op, &cluster->sites[2], NODE_LOCAL, 0, CLUSTER_S), TL_OK);
    cr_assert(read_op.is_ready_at_once);
    cr_assert_str_eq(site_get(&cluster->sites[2], "a"), "1");
    cr_assert_geq(node_age_ms(cluster->sites[2].node, NODE_DATA_GROUP), 2500, "and says its age");
    cr_assert(!node_is_ready(cluster->sites[2].node));
    cluster_destroy(cluster);
}

Test(node_read, causal_one_is_ready_at_once_when_its_token_is_covered)
{
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    cluster_form(cluster);
    struct kv_result result;
    cr_assert_eq(site_put(&cluster->sites[0], "a", "1", &result), TL_OK);
    cluster_pass(cluster, CLUSTER_S);
    for (uint32_t i = 0; i < CLUSTER_NODES; i++) {
        struct read_op read_op;
        cr_assert_eq(
            read_op_start(&read_op, &cluster->sites[i], NODE_CAUSAL, result.time_us, CLUSTER_S),
            TL_OK);
        cr_assert(read_op.is_ready_at_once);
        cr_assert_geq(node_applied_time_us(cluster->sites[i].node, NODE_DATA_GROUP),
                      result.time_us);
    }
    cluster_destroy(cluster);
}

Test(node_read, causal_one_waits_for_its_token)
{
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    uint32_t leader = cluster_form(cluster);
    struct site *follower = &cluster->sites[(leader + 1) % CLUSTER_NODES];
    follower->holds_log = true;
    struct kv_result result;
    cr_assert_eq(site_put(&cluster->sites[leader], "a", "1", &result), TL_OK);
    struct read_op read_op;
    cr_assert_eq(read_op_start(&read_op, follower, NODE_CAUSAL, result.time_us, 5 * CLUSTER_S),
                 TL_OK);
    cr_assert(!read_op.is_ready_at_once);
    cluster_pass(cluster, 200 * CLUSTER_MS);
    cr_assert_eq(read_op.calls_count, 0);
    follower->holds_log = false;
    expect_ready(cluster, &read_op, TL_OK);
    cr_assert_str_eq(site_get(follower, "a"), "1");
    cluster_destroy(cluster);
}

/* A causal token (the timestamp that a client has last seen) from another Raft group may be later
 * than all entries of this group. The read is then served once a read index round has confirmed
 * that the replica is up to date. */
Test(node_read, causal_one_beyond_the_log_is_ready_after_one_round)
{
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    cluster_form(cluster);
    for (uint32_t i = 0; i < CLUSTER_NODES; i++) {
        struct site *site = &cluster->sites[i];
        uint64_t causal_token_us = node_applied_time_us(site->node, NODE_DATA_GROUP) + 8000000;
        struct read_op read_op;
        cr_assert_eq(read_op_start(&read_op, site, NODE_CAUSAL, causal_token_us, CLUSTER_S), TL_OK);
        cr_assert(!read_op.is_ready_at_once);
        expect_ready(cluster, &read_op, TL_OK);
    }
    cluster_destroy(cluster);
}

Test(node_read, can_be_canceled_at_any_time)
{
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    cluster_form(cluster);
    for (uint32_t steps = 0; steps < 8; steps++) {
        for (uint32_t i = 0; i < CLUSTER_NODES; i++) {
            struct read_op read_ops[3];
            uint64_t causal_token_us =
                node_applied_time_us(cluster->sites[i].node, NODE_DATA_GROUP) + 8000000;
            for (uint32_t k = 0; k < 3; k++) {
                enum node_consistency consistency = k == 1 ? NODE_CAUSAL : NODE_LINEARIZABLE;
                cr_assert_eq(read_op_start(&read_ops[k], &cluster->sites[i], consistency,
                                           causal_token_us, CLUSTER_S),
                             TL_OK);
            }
            for (uint32_t k = 0; k < steps; k++) cluster_step(cluster);
            bool is_over[2] = {read_ops[0].calls_count > 0, read_ops[1].calls_count > 0};
            node_read_cancel(cluster->sites[i].node, &read_ops[0].read);
            node_read_cancel(cluster->sites[i].node, &read_ops[1].read);
            expect_ready(cluster, &read_ops[2], TL_OK);
            cr_assert_eq(read_ops[0].calls_count, is_over[0]);
            cr_assert_eq(read_ops[1].calls_count, is_over[1]);
        }
    }
    struct node_status status;
    node_get_status(cluster->sites[0].node, &status);
    cr_assert_eq(status.requests_waiting_count, 0);
    cluster_destroy(cluster);
}

/* ---- a replica that is not up to date ---- */

static enum tl_err read_locally(struct site *site)
{
    struct read_op read_op;
    enum tl_err err = read_op_start(&read_op, site, NODE_LOCAL, 0, CLUSTER_S);
    cr_assert(err != TL_OK || read_op.is_ready_at_once);
    return err;
}

static bool is_stopped(void *site)
{
    return node_is_stopped(((struct site *)site)->node);
}

static void restart(struct site *site, bool is_clean)
{
    if (is_clean) {
        node_stop(site->node);
        cr_assert(cluster_run(site->cluster, 5 * CLUSTER_S, is_stopped, site));
    }
    site_kill(site);
    site_start(site);
}

/* Returns a follower that has applied a = 1, and is cut off from the others. */
static struct site *isolate_follower(struct cluster *cluster)
{
    uint32_t leader = cluster_form(cluster);
    struct site *site = &cluster->sites[(leader + 1) % CLUSTER_NODES];
    cr_assert_eq(site_put(&cluster->sites[leader], "a", "1", NULL), TL_OK);
    cluster_pass(cluster, 200 * CLUSTER_MS);
    cluster_isolate(cluster, site->place);
    return site;
}

Test(node_read, after_a_crash_none_is_served_until_the_replica_has_caught_up)
{
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    struct site *site = isolate_follower(cluster);
    restart(site, false);
    cluster_pass(cluster, CLUSTER_S);
    cr_assert_eq(read_locally(site), TL_ERR_STARTING);
    struct read_op read_op;
    cr_assert_eq(read_op_start(&read_op, site, NODE_CAUSAL, 0, 5 * CLUSTER_S), TL_OK);
    expect_ready(cluster, &read_op, TL_ERR_NO_QUORUM);
    restart(site, true);
    cr_assert_eq(read_locally(site), TL_ERR_STARTING, "a clean stop adds no data");
    cluster_heal(cluster);
    cr_assert(cluster_run(cluster, 5 * CLUSTER_S, cluster_is_ready, cluster));
    cluster_isolate(cluster, site->place);
    cluster_pass(cluster, CLUSTER_S);
    cr_assert_eq(read_locally(site), TL_OK);
    cr_assert_str_eq(site_get(site, "a"), "1");
    cluster_destroy(cluster);
}

Test(node_read, after_a_clean_stop_a_local_one_is_served_alone)
{
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    struct site *site = isolate_follower(cluster);
    for (uint32_t i = 0; i < 2; i++) {
        restart(site, true);
        cr_assert_eq(read_locally(site), TL_OK);
        cr_assert_str_eq(site_get(site, "a"), "1");
    }
    restart(site, false);
    cr_assert_eq(read_locally(site), TL_ERR_STARTING, "a clean stop counts for one start");
    cluster_destroy(cluster);
}

Test(node_read, a_stop_whose_flush_is_incomplete_is_not_clean)
{
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    struct site *site = isolate_follower(cluster);
    site->holds_flush = true;
    node_stop(site->node);
    cr_assert_not(cluster_run(cluster, CLUSTER_S, is_stopped, site));
    restart(site, false);
    cr_assert_eq(read_locally(site), TL_ERR_STARTING);
    cluster_destroy(cluster);
}
