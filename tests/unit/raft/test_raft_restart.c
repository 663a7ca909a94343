/* Regression tests for Raft nodes that restart during an exchange of messages. */

#include <inttypes.h>

#include "raft_cluster.h"
#include "tests/lib/unit.h"

static struct cluster *c;

static void teardown(void)
{
    cluster_destroy(c);
}

TestSuite(raft_restart, .fini = teardown, .timeout = 600);

static void restart(raft_id id)
{
    cluster_crash(c, id);
    c->seed++; /* Raft requires a new random seed at every start. */
    cluster_start(c, id);
}

/* A restarted node must ignore the reply to a read from before its restart, because that read index
 * may miss writes acknowledged since. */
Test(raft_restart, a_read_is_not_served_by_a_reply_to_an_earlier_incarnation)
{
    c = cluster_create(3, 0);
    cluster_start_all(c);
    cluster_elect(c, 1);
    (void)cluster_read(c, 2);
    (void)cluster_deliver(c, 2, 1, UINT32_MAX);
    const struct raft_message *reply = cluster_find(c, RAFT_READ_REPLY, 1, 2);
    cr_assert_not_null(reply);
    /* A shallow copy is safe, because a read reply has no entries. */
    struct raft_message late = *reply;
    (void)cluster_drop(c, 1, 2);

    restart(2);
    cr_assert_eq(cluster_propose(c, 1, "x"), TL_OK);
    (void)cluster_drop(c, 1, 2);
    cluster_write(c, 1, UINT32_MAX);
    (void)cluster_deliver(c, 1, 3, UINT32_MAX);
    cluster_write(c, 3, UINT32_MAX);
    (void)cluster_deliver(c, 3, 1, UINT32_MAX);
    raft_index committed = cluster_status(c, 1).commit;
    cr_assert_gt(committed, late.index);

    struct raft_message heartbeat = {.type = RAFT_HEARTBEAT, .from = 1, .to = 2, .term = late.term};
    cluster_inject(c, &heartbeat);
    uint64_t round = cluster_read(c, 2);
    cluster_inject(c, &late);
    cr_assert_lt(cluster_at(c, 2)->output.reads_ready_round, round);

    cluster_run(c, 200 * MS);
    cr_assert_geq(cluster_at(c, 2)->output.reads_ready_round, round);
    cr_assert_geq(cluster_at(c, 2)->output.read_index, committed);
}

/* Sets up a cluster in which node 3 has three of six entries. The leader has just sent the other
 * three, and no longer has them in memory. */
static void lead_a_lagging_peer(void)
{
    static const raft_term terms[] = {1, 1, 1, 1, 1, 1};
    c = cluster_create(3, 0);
    cluster_fill(c, 1, terms, 6, 1);
    cluster_fill(c, 2, terms, 6, 1);
    cluster_fill(c, 3, terms, 3, 1);
    for (raft_id id = 1; id <= 2; id++) {
        cluster_at(c, id)->applied = 6;
        cluster_at(c, id)->hard_state.commit = 6;
        cluster_start(c, id);
    }
    cluster_elect(c, 1);
    cluster_start(c, 3);
    cluster_advance(c, 1, CLUSTER_BEAT_NS);
    while (cluster_find(c, RAFT_APPEND, 1, 3) == NULL ||
           cluster_find(c, RAFT_APPEND, 1, 3)->index != 3) {
        cr_assert_gt(cluster_deliver(c, 0, 0, 1) + cluster_write(c, 3, 1), 0);
    }
}

/* The leader has compacted entries that a peer has stored, but whose acknowledgements were lost in
 * a crash. The leader must find out that the peer needs no snapshot. */
Test(raft_restart, a_peer_that_has_the_base_needs_no_snapshot_although_its_acks_were_lost)
{
    lead_a_lagging_peer();
    (void)cluster_deliver(c, 1, 3, UINT32_MAX);
    cluster_write(c, 3, UINT32_MAX);
    (void)cluster_drop(c, 3, 1);
    cr_assert_geq(cluster_at(c, 3)->entries_count, 5);
    cr_assert_lt(cluster_peer(c, 1, 3).match, 5);
    cluster_compact(c, 1, 5);
    restart(3);
    cluster_run(c, 500 * MS);
    cr_assert_eq(cluster_peer(c, 1, 3).match, cluster_status(c, 1).last);
    cr_assert_eq(cluster_peer(c, 1, 3).state, RAFT_REPLICATE);
}

/* A peer whose log ends before the leader's log begins needs a snapshot, and is probed only once
 * per heartbeat interval. */
Test(raft_restart, a_peer_below_the_base_is_asked_once_a_heartbeat)
{
    lead_a_lagging_peer();
    (void)cluster_drop(c, 1, 3);
    cluster_compact(c, 1, 5);
    restart(3);
    cluster_run(c, 500 * MS);
    cr_assert_eq(cluster_peer(c, 1, 3).state, RAFT_NEEDS_SNAPSHOT);
    (void)cluster_drop(c, 0, 0);
    cluster_advance(c, 1, CLUSTER_BEAT_NS);
    (void)cluster_deliver(c, 1, 3, UINT32_MAX);
    (void)cluster_deliver(c, 3, 1, UINT32_MAX);
    cr_assert_eq(cluster_count(c, RAFT_APPEND, 1, 3), 1);
}

Test(raft_restart, the_newest_runs_of_terms_are_listed)
{
    c = cluster_create(1, 0);
    cluster_start_all(c);
    raft_index firsts[RAFT_RUNS_MAX + 2];
    for (uint32_t i = 0; i < TL_COUNT_OF(firsts); i++) {
        if (i > 0) restart(1);
        cluster_elect(c, 1);
        firsts[i] = cluster_status(c, 1).last;
        for (uint32_t k = 0; k < i; k++) cr_assert_eq(cluster_propose(c, 1, "entry"), TL_OK);
        cluster_settle(c);
    }
    struct raft_runs runs;
    raft_get_runs(cluster_at(c, 1)->raft, &runs);
    cr_assert_geq(runs.count, 2u);
    for (uint32_t i = 1; i < runs.count; i++) {
        cr_assert_eq(runs.all[i].first, firsts[TL_COUNT_OF(firsts) - runs.count + i]);
        cr_assert_gt(runs.all[i].term, runs.all[i - 1].term);
    }
    cr_assert_eq(runs.all[runs.count - 1].term, cluster_status(c, 1).term);
}
