/* Tests of the rounds in which a Raft leader confirms its leadership for linearizable reads. */

#include <inttypes.h>

#include "raft_cluster.h"
#include "tests/lib/unit.h"

static struct cluster *c;

static void setup(void)
{
    c = cluster_create(3, 0);
    cluster_start_all(c);
}

static void teardown(void)
{
    cluster_destroy(c);
}

TestSuite(raft_read, .init = setup, .fini = teardown, .timeout = 600);

static uint64_t ready(raft_id id)
{
    return cluster_at(c, id)->output.reads_ready_round;
}

Test(raft_read, round_is_confirmed_by_a_quorum_and_gives_the_commit_index)
{
    cluster_elect(c, 1);
    cr_assert_eq(cluster_propose(c, 1, "x"), TL_OK);
    cluster_settle(c);
    uint64_t round = cluster_read(c, 1);
    cr_assert_lt(ready(1), round);
    cluster_settle(c);
    cr_assert_eq(ready(1), round);
    cr_assert_eq(cluster_at(c, 1)->output.read_index, 2);
}

/* A new leader must commit an entry of its own term before it serves reads. See etcd issue 7331. */
Test(raft_read, no_read_is_served_before_the_own_term_has_committed)
{
    cluster_timeout(c, 1);
    cluster_deliver(c, 1, 0, UINT32_MAX);
    cluster_deliver(c, 0, 1, UINT32_MAX);
    cluster_write(c, 1, 1);
    cluster_deliver(c, 1, 0, UINT32_MAX);
    cluster_write(c, 2, 1);
    cluster_deliver(c, 2, 1, UINT32_MAX);
    cr_assert_eq(cluster_status(c, 1).role, RAFT_LEADER);
    (void)cluster_drop(c, 1, 0); /* Drop the appends with the new leader's no-op entry. */
    uint64_t round = cluster_read(c, 1);
    cluster_advance(c, 1, 10 * MS);
    cluster_deliver(c, 1, 0, UINT32_MAX);
    cluster_deliver(c, 0, 1, UINT32_MAX);
    cr_assert_lt(ready(1), round);
    cluster_run(c, 2 * CLUSTER_BEAT_NS);
    cr_assert_eq(ready(1), round, "it waited for the commit");
}

Test(raft_read, reads_share_rounds_however_many_they_are)
{
    cluster_elect(c, 1);
    uint64_t first = cluster_read(c, 1);
    uint64_t last = first;
    for (uint32_t i = 0; i < 1000; i++) last = cluster_read(c, 1);
    cr_assert_eq(last, first + 1);
    cluster_settle(c);
    cr_assert_eq(ready(1), last);
    cr_assert_eq(cluster_status(c, 1).read_rounds_count, 2);
}

Test(raft_read, acknowledgement_of_an_append_confirms_it_too)
{
    cluster_elect(c, 1);
    struct raft *raft = cluster_at(c, 1)->raft;
    uint64_t round = raft_read(raft);
    cr_assert_eq(cluster_propose(c, 1, "x"), TL_OK);
    cr_assert_eq(cluster_count(c, RAFT_HEARTBEAT, 1, 0), 0, "the appends ask already");
    cluster_deliver(c, 1, 2, UINT32_MAX);
    cluster_write(c, 2, 1);
    cluster_deliver(c, 2, 1, UINT32_MAX);
    cr_assert_eq(ready(1), round);
}

/* Replies to messages sent before a read began must not confirm the read. See etcd issue 20418. */
Test(raft_read, echo_of_what_was_sent_before_does_not_confirm)
{
    cluster_elect(c, 1);
    (void)cluster_read(c, 1);
    cluster_deliver(c, 1, 2, UINT32_MAX);
    struct raft_message late = *cluster_find(c, RAFT_HEARTBEAT_REPLY, 2, 1);
    cluster_settle(c);
    uint64_t second = cluster_read(c, 1);
    cluster_inject(c, &late);
    cr_assert_lt(ready(1), second);
}

Test(raft_read, deposed_leader_serves_no_read_and_the_round_is_asked_again)
{
    cluster_elect(c, 1);
    cluster_isolate(c, 1, true);
    uint64_t round = cluster_read(c, 1);
    cluster_run(c, 2000 * MS);
    raft_id leader = cluster_leader(c);
    cr_assert_neq(leader, 1);
    cr_assert_eq(cluster_propose(c, leader, "x"), TL_OK);
    cluster_run(c, 10 * MS);
    cr_assert_lt(ready(1), round);
    raft_index acknowledged = cluster_status(c, leader).commit;
    cluster_isolate(c, 1, false);
    cluster_run(c, 1000 * MS);
    cr_assert_eq(ready(1), round);
    cr_assert_geq(cluster_at(c, 1)->output.read_index, acknowledged);
}

Test(raft_read, follower_asks_its_leader)
{
    cluster_elect(c, 1);
    cr_assert_eq(cluster_propose(c, 1, "x"), TL_OK);
    cluster_settle(c);
    uint64_t round = cluster_read(c, 3);
    cluster_settle(c);
    cr_assert_eq(ready(3), round);
    cr_assert_eq(cluster_at(c, 3)->output.read_index, 2);
    cr_assert_geq(cluster_at(c, 3)->applied, 2, "the reply brings the commit index along");
}

/* A lost request for a read index is repeated. See raft-rs issue 169. */
Test(raft_read, lost_request_is_made_again)
{
    cluster_elect(c, 1);
    uint64_t round = cluster_read(c, 3);
    cr_assert_eq(cluster_drop(c, 3, 1), 1);
    cluster_run(c, 99 * MS);
    cr_assert_lt(ready(3), round);
    cluster_run(c, 3 * MS);
    cr_assert_eq(ready(3), round);
}

Test(raft_read, follower_without_a_leader_asks_once_there_is_one)
{
    uint64_t round = cluster_read(c, 3);
    cr_assert_eq(c->messages_count, 0);
    cluster_elect(c, 1);
    cluster_run(c, 5 * MS);
    cr_assert_eq(ready(3), round);
}

/* Reads must complete even if replies take longer than the retry interval. */
Test(raft_read, reply_to_an_earlier_try_counts_for_its_rounds)
{
    cluster_elect(c, 1);
    uint64_t round = cluster_read(c, 3);
    cluster_deliver(c, 3, 1, UINT32_MAX);
    cluster_deliver(c, 1, 2, UINT32_MAX);
    cluster_advance(c, 3, 100 * MS);
    cluster_advance(c, 3, 100 * MS);
    cluster_deliver(c, 2, 1, UINT32_MAX);
    cluster_deliver(c, 1, 3, UINT32_MAX);
    cr_assert_eq(ready(3), round);
}

Test(raft_read, reply_to_an_earlier_incarnation_of_the_node_does_not_count)
{
    cluster_elect(c, 1);
    (void)cluster_read(c, 3);
    cluster_deliver(c, 3, 1, UINT32_MAX);
    cluster_deliver(c, 1, 2, UINT32_MAX);
    cluster_deliver(c, 2, 1, UINT32_MAX);
    cluster_crash(c, 3);
    cluster_start(c, 3);
    struct raft_message beat = {.type = RAFT_HEARTBEAT, .from = 1, .to = 3, .term = 1};
    cluster_inject(c, &beat);
    uint64_t round = cluster_read(c, 3);
    cluster_deliver(c, 1, 3, UINT32_MAX);
    cr_assert_lt(ready(3), round);
}

Test(raft_read, learner_neither_asks_for_itself_as_a_quorum_nor_confirms)
{
    cluster_destroy(c);
    c = cluster_create(2, 1);
    cluster_start_all(c);
    cluster_elect(c, 1);
    cluster_isolate(c, 2, true);
    uint64_t round = cluster_read(c, 1);
    cluster_run(c, 100 * MS);
    cr_assert_lt(ready(1), round, "one of two voters and a learner");
    cluster_isolate(c, 2, false);
    cluster_run(c, 100 * MS);
    cr_assert_eq(ready(1), round);
    uint64_t own = cluster_read(c, 3);
    cluster_settle(c);
    cr_assert_eq(ready(3), own);
}

Test(raft_read, single_voter_is_its_own_quorum_after_its_first_commit)
{
    cluster_destroy(c);
    c = cluster_create(1, 0);
    cluster_start_all(c);
    uint64_t early = cluster_read(c, 1);
    cluster_timeout(c, 1);
    cluster_write(c, 1, 1);
    cr_assert_lt(ready(1), early);
    cluster_write(c, 1, 1);
    cr_assert_eq(ready(1), early);
    cr_assert_eq(cluster_read(c, 1), ready(1), "in the same turn");
}

/* A read begins while the only other voter is being removed, and must complete without a reply from
 * that voter. */
Test(raft_read, round_ends_when_the_voter_that_it_waits_for_has_been_removed)
{
    cluster_destroy(c);
    c = cluster_create(2, 0);
    cluster_start_all(c);
    cluster_elect(c, 1);
    struct raft_conf alone = cluster_conf(1, 0);
    alone.epoch = 1;
    cr_assert_eq(cluster_propose_conf(c, 1, &alone), TL_OK);
    cluster_write(c, 1, UINT32_MAX);
    cluster_deliver(c, 1, 2, UINT32_MAX);
    /* Node 2 acknowledges an append from before the read, which cannot confirm the read. */
    cluster_write(c, 2, UINT32_MAX);
    uint64_t round = cluster_read(c, 1);
    cluster_advance(c, 1, MS);
    (void)cluster_drop(c, 1, 2);
    cluster_deliver(c, 2, 1, UINT32_MAX);
    cluster_isolate(c, 2, true);
    cluster_run(c, 2 * CLUSTER_BEAT_NS);
    struct raft_status status = cluster_status(c, 1);
    cr_assert_eq(status.role, RAFT_LEADER);
    cr_assert_eq(status.conf.voters_count, 1);
    cr_assert(status.is_conf_committed);
    cr_assert_eq(ready(1), round);
}

static void elect_among(uint32_t voters_count, uint32_t learners_count)
{
    cluster_destroy(c);
    c = cluster_create(voters_count, learners_count);
    cluster_start_all(c);
    cluster_elect(c, 1);
    cluster_run(c, 5 * MS);
}

/* Delivers the messages from `a` to `b`, and then those from `b` to `a`. */
static void exchange(raft_id a, raft_id b)
{
    cluster_deliver(c, a, b, UINT32_MAX);
    cluster_deliver(c, b, a, UINT32_MAX);
}

Test(raft_read, request_of_one_of_three_voters_needs_no_check)
{
    elect_among(3, 0);
    uint64_t round = cluster_read(c, 3);
    exchange(3, 1);
    cr_assert_eq(ready(3), round);
    cr_assert_eq(cluster_status(c, 1).read_rounds_count, 0);
}

Test(raft_read, request_of_one_of_five_voters_needs_one_echo)
{
    elect_among(5, 0);
    uint64_t round = cluster_read(c, 5);
    cluster_deliver(c, 5, 1, UINT32_MAX);
    cr_assert_eq(cluster_count(c, RAFT_READ_REPLY, 1, 5), 0);
    exchange(1, 5);
    cr_assert_eq(cluster_count(c, RAFT_READ_REPLY, 1, 5), 0, "the follower has counted twice");
    cluster_settle(c);
    cr_assert_eq(ready(5), round);

    round = cluster_read(c, 5);
    cluster_deliver(c, 5, 1, UINT32_MAX);
    cluster_advance(c, 1, 5 * MS); /* The leader asks all peers. */
    exchange(1, 2);
    cluster_deliver(c, 1, 5, UINT32_MAX);
    cr_assert_eq(ready(5), round);
}

Test(raft_read, request_of_a_learner_needs_a_check)
{
    elect_among(3, 1);
    uint64_t round = cluster_read(c, 4);
    exchange(4, 1);
    cr_assert_lt(ready(4), round);
    cluster_settle(c);
    cr_assert_eq(ready(4), round);
}

Test(raft_read, request_needs_a_quorum_of_both_halves_of_a_joint_configuration)
{
    elect_among(3, 2);
    struct raft_conf five = cluster_conf(5, 0);
    five.epoch = 1;
    cr_assert_eq(cluster_propose_conf(c, 1, &five), TL_OK);
    cr_assert_eq(cluster_status(c, 1).conf.outgoing_count, 3);
    uint64_t round = cluster_read(c, 3);
    exchange(3, 1);
    cr_assert_lt(ready(3), round);
    cluster_run(c, 10 * MS);
    cr_assert_eq(ready(3), round);
}

Test(raft_read, request_waits_until_the_leader_has_committed_in_its_term)
{
    cluster_timeout(c, 1);
    exchange(1, 2);
    cluster_write(c, 1, 1);
    cluster_deliver(c, 1, 2, UINT32_MAX);
    cluster_write(c, 2, 1);
    exchange(2, 1);
    cr_assert_eq(cluster_status(c, 2).leader, 1);
    uint64_t round = cluster_read(c, 2);
    exchange(2, 1);
    cr_assert_lt(ready(2), round);
    cluster_settle(c);
    cr_assert_eq(ready(2), round);
}

Test(raft_read, request_of_an_older_term_gets_no_reply)
{
    elect_among(3, 0);
    struct raft_message request = {.type = RAFT_READ, .from = 3, .to = 1, .term = 0, .context = 7};
    cluster_inject(c, &request);
    cr_assert_eq(cluster_count(c, RAFT_READ_REPLY, 1, 3), 0);
}

Test(raft_read, request_confirms_no_reads_of_other_nodes)
{
    elect_among(3, 1);
    (void)cluster_read(c, 3); /* This request is delayed. */
    uint64_t own = raft_read(cluster_at(c, 1)->raft);
    (void)cluster_read(c, 4);
    cluster_deliver(c, 4, 1, UINT32_MAX);
    cluster_deliver(c, 3, 1, UINT32_MAX);
    cluster_advance(c, 1, MS);
    cr_assert_eq(cluster_count(c, RAFT_READ_REPLY, 1, 3), 1);
    cr_assert_eq(cluster_count(c, RAFT_READ_REPLY, 1, 4), 0);
    cr_assert_lt(ready(1), own);
}

Test(raft_read, read_index_is_applied_as_soon_as_its_entries_arrive)
{
    elect_among(3, 0);
    cr_assert_eq(cluster_propose(c, 1, "x"), TL_OK);
    cluster_deliver(c, 1, 2, UINT32_MAX);
    for (raft_id id = 1; id <= 2; id++) cluster_write(c, id, UINT32_MAX);
    cluster_deliver(c, 2, 1, UINT32_MAX);
    (void)cluster_read(c, 3);
    cluster_deliver(c, 3, 1, UINT32_MAX);
    struct raft_message reply = *cluster_find(c, RAFT_READ_REPLY, 1, 3);
    cluster_inject(c, &reply); /* The reply overtakes the append. */
    cr_assert_eq(cluster_at(c, 3)->output.read_index, 2);
    cr_assert_eq(cluster_status(c, 3).commit, 1);
    cluster_deliver(c, 1, 3, 1);
    cluster_write(c, 3, UINT32_MAX);
    cr_assert_eq(cluster_at(c, 3)->applied, 2);
}

Test(raft_read, slow_rounds_overlap_and_cover_only_earlier_reads)
{
    for (raft_id id = 1; id <= 2; id++) {
        elect_among(2, 0);
        raft_id other = 3 - id;
        uint64_t first = cluster_read(c, id);
        uint64_t second = cluster_read(c, id);
        cluster_advance(c, id, 3 * MS);
        cr_assert_eq(c->messages_count, 1);
        cluster_advance(c, id, MS);
        cr_assert_eq(c->messages_count, 2);
        uint64_t third = cluster_read(c, id);
        cluster_deliver(c, id, other, UINT32_MAX);
        cluster_deliver(c, other, id, 1);
        cr_assert_eq(ready(id), first);
        cluster_deliver(c, other, id, 1);
        cr_assert_eq(ready(id), second);
        cluster_settle(c);
        cr_assert_eq(ready(id), third);
    }
}

Test(raft_read, rounds_without_replies_become_rare_and_are_bounded)
{
    for (raft_id id = 1; id <= 2; id++) {
        elect_among(2, 0);
        uint64_t round = 0;
        for (uint32_t ms = 0; ms < 2000; ms++) {
            /* The nodes stay in contact, but no message ends a round. */
            struct raft_message message = {.type = id == 1 ? RAFT_HEARTBEAT_REPLY : RAFT_HEARTBEAT,
                                           .from = 3 - id,
                                           .to = id,
                                           .term = 1};
            cluster_inject(c, &message);
            cluster_advance(c, id, MS);
            round = cluster_read(c, id);
            (void)cluster_drop(c, 0, 0);
        }
        cr_assert(round > 32 && round < 60, "%" PRIu64 " rounds", round);
        cr_assert_eq(ready(id), 0);
        cluster_run(c, 110 * MS);
        cr_assert_eq(ready(id), round);
    }
}

Test(raft_read, request_is_not_repeated_within_a_known_round_trip)
{
    elect_among(3, 0);
    (void)cluster_read(c, 3);
    cluster_advance(c, 3, 120 * MS);
    cr_assert_eq(cluster_count(c, RAFT_READ, 3, 1), 2);
    exchange(3, 1);
    (void)cluster_read(c, 3);
    cluster_advance(c, 3, 239 * MS);
    cr_assert_eq(cluster_count(c, RAFT_READ, 3, 1), 1);
    cluster_advance(c, 3, MS);
    cr_assert_eq(cluster_count(c, RAFT_READ, 3, 1), 2);
}
