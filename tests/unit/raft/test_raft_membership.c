/* Tests of Raft configuration changes, leadership transfers, slow disks and snapshots. */

#include <inttypes.h>
#include <stdlib.h>

#include "raft_cluster.h"
#include "tests/lib/unit.h"

static struct cluster *c;

static void teardown(void)
{
    cluster_destroy(c);
}

TestSuite(raft_membership, .fini = teardown, .timeout = 600);

static struct raft_conf conf_of(uint32_t voters_count, const raft_id *voters,
                                uint32_t learners_count, const raft_id *learners, uint64_t epoch)
{
    struct raft_conf conf = {
        .voters_count = voters_count, .learners_count = learners_count, .epoch = epoch};
    for (uint32_t i = 0; i < voters_count; i++) conf.voters[i] = voters[i];
    for (uint32_t i = 0; i < learners_count; i++) conf.learners[i] = learners[i];
    return conf;
}

#define IDS(...)                                         \
    TL_COUNT_OF(((raft_id[]){__VA_ARGS__})), (raft_id[]) \
    {                                                    \
        __VA_ARGS__                                      \
    }
#define NO_IDS 0, NULL

static bool is_in_force(raft_id at, const char *expected)
{
    char text[256];
    struct raft_status status = cluster_status(c, at);
    cluster_conf_text(&status.conf, text, sizeof text);
    return strcmp(text, expected) == 0;
}

static void lead(uint32_t voters_count, uint32_t learners_count, uint32_t spares_count)
{
    c = cluster_create(voters_count, learners_count);
    cluster_add_spares(c, spares_count);
    cluster_start_all(c);
    cluster_elect(c, 1);
    cluster_run(c, 100 * MS);
}

/* ---- learners, which replicate but do not vote ---- */

Test(raft_membership, learner_does_not_campaign)
{
    lead(1, 1, 0);
    cluster_crash(c, 1);
    cluster_run(c, 5000 * MS);
    cr_assert_eq(cluster_status(c, 2).role, RAFT_FOLLOWER);
    cr_assert_eq(cluster_status(c, 2).elections_started_count, 0);
}

Test(raft_membership, learner_counts_for_nothing)
{
    lead(3, 2, 0);
    cluster_isolate(c, 2, true);
    cluster_isolate(c, 3, true);
    cr_assert_eq(cluster_propose(c, 1, "x"), TL_OK);
    raft_index commit = cluster_status(c, 1).commit;
    uint64_t round = cluster_read(c, 1);
    cluster_run(c, 100 * MS);
    cr_assert_eq(cluster_status(c, 1).commit, commit, "1, 4 and 5 are no quorum of 1, 2 and 3");
    cr_assert_lt(cluster_at(c, 1)->output.reads_ready_round, round);
    cluster_run(c, 400 * MS);
    cr_assert_eq(cluster_status(c, 1).role, RAFT_FOLLOWER, "CheckQuorum asks voters");
}

Test(raft_membership, learner_reads_through_its_leader)
{
    lead(1, 1, 0);
    uint64_t round = cluster_read(c, 2);
    cluster_run(c, 10 * MS);
    cr_assert_geq(cluster_at(c, 2)->output.reads_ready_round, round);
}

Test(raft_membership, node_without_a_configuration_waits)
{
    c = cluster_create(1, 0);
    cluster_add_spares(c, 1);
    cluster_start_all(c);
    cluster_run(c, 3000 * MS);
    cr_assert_eq(cluster_status(c, 2).term, 0);
    cr_assert_eq(cluster_at(c, 2)->output.deadline_ns, UINT64_MAX);
}

Test(raft_membership, learner_has_caught_up_when_it_has_what_is_committed)
{
    lead(1, 0, 1);
    struct raft_conf target = conf_of(IDS(1), IDS(2), 1);
    cr_assert_eq(cluster_propose_conf(c, 1, &target), TL_OK);
    cr_assert_not(cluster_peer(c, 1, 2).is_caught_up);
    cluster_run(c, 100 * MS);
    cr_assert(cluster_peer(c, 1, 2).is_caught_up);
    cluster_isolate(c, 2, true);
    cluster_run(c, 400 * MS);
    cr_assert_not(cluster_peer(c, 1, 2).is_caught_up, "it is not heard from");
}

static void expect_all_commit(raft_id leader, raft_id first)
{
    cr_assert_eq(cluster_propose(c, leader, "x"), TL_OK);
    raft_index last = cluster_status(c, leader).last;
    cluster_run(c, 1100 * MS);
    for (raft_id id = first; id <= c->nodes_count; id++) {
        cr_assert_eq(cluster_status(c, id).commit, last, "node %" PRIu64, id);
    }
}

/* Learners are added up to the maximum group size while the leader replicates. */
Test(raft_membership, largest_group_replicates_to_all_learners_across_an_election)
{
    lead(3, 0, CLUSTER_MEMBERS_MAX - 3);
    struct raft_conf target = cluster_conf(3, CLUSTER_MEMBERS_MAX - 3);
    target.epoch = 1;
    cr_assert_eq(cluster_propose_conf(c, 1, &target), TL_OK);
    expect_all_commit(1, 1);
    cr_assert_eq(cluster_status(c, CLUSTER_MEMBERS_MAX).conf.learners_count, target.learners_count);
    cluster_crash(c, 1);
    cluster_run(c, 1000 * MS);
    raft_id leader = cluster_leader(c);
    cr_assert(leader == 2 || leader == 3);
    expect_all_commit(leader, 2);
    cluster_crash(c, leader == 2 ? 3 : 2);
    cluster_run(c, 700 * MS);
    cr_assert_neq(cluster_status(c, leader).role, RAFT_LEADER, "learners are no quorum");
}

/* ---- configuration changes ---- */

Test(raft_membership, fifteen_voters_become_seven_without_the_leader)
{
    lead(15, 0, 0);
    struct raft_conf target =
        conf_of(IDS(9, 10, 11, 12, 13, 14, 15), IDS(1, 2, 3, 4, 5, 6, 7, 8), 1);
    cr_assert_eq(cluster_propose_conf(c, 1, &target), TL_OK);
    cluster_run(c, 1000 * MS);
    raft_id leader = cluster_leader(c);
    cr_assert_geq(leader, 9);
    expect_all_commit(leader, 1);
    for (raft_id id = 1; id <= 8; id++) cluster_crash(c, id);
    expect_all_commit(leader, 9);
}

Test(raft_membership, voters_are_swapped_at_once)
{
    lead(3, 3, 0);
    struct raft_conf target = conf_of(IDS(4, 5, 6), NO_IDS, 1);
    cr_assert_eq(cluster_propose_conf(c, 1, &target), TL_OK);
    cr_assert(is_in_force(1, "4 5 6 | 1 2 3 epoch 1"));
    cluster_run(c, 1000 * MS);
    raft_id leader = cluster_leader(c);
    cr_assert_geq(leader, 4);
    cr_assert(is_in_force(leader, "4 5 6 epoch 1"));
    cr_assert(cluster_status(c, leader).is_conf_committed);
    for (raft_id id = 1; id <= 3; id++) cluster_crash(c, id);
    cr_assert_eq(cluster_propose(c, leader, "x"), TL_OK);
    raft_index last = cluster_status(c, leader).last;
    cluster_run(c, 10 * MS);
    cr_assert_eq(cluster_status(c, leader).commit, last);
}

/* A leader that has demoted itself steps down only at the end of the event loop iteration. Until
 * then it can still be asked to become a voter again. */
Test(raft_membership, leader_that_became_a_learner_can_make_itself_a_voter_again)
{
    lead(3, 0, 0);
    struct raft *raft = cluster_at(c, 1)->raft;
    /* Prevent an automatic leadership transfer. */
    for (raft_id id = 2; id <= 3; id++) raft_set_peer_unfit(raft, id, true);
    struct raft_conf target = conf_of(IDS(2, 3), IDS(1), 1);
    cr_assert_eq(cluster_propose_conf(c, 1, &target), TL_OK);
    /* Replicate the joint configuration, and then the final configuration. */
    for (uint32_t i = 0; i < 2; i++) {
        (void)cluster_deliver(c, 1, 0, UINT32_MAX);
        for (raft_id id = 1; id <= 3; id++) cluster_write(c, id, UINT32_MAX);
        if (i == 0) (void)cluster_deliver(c, 0, 1, UINT32_MAX);
    }
    cr_assert(is_in_force(1, "2 3 learners 1 epoch 1"));
    (void)cluster_deliver(c, 2, 1, UINT32_MAX);
    struct raft_message ack = *cluster_find(c, RAFT_APPEND_REPLY, 3, 1);
    raft_message(raft, &ack);
    cr_assert(cluster_status(c, 1).is_conf_committed);
    cr_assert_eq(cluster_status(c, 1).role, RAFT_LEADER);
    target = conf_of(IDS(1, 2, 3), NO_IDS, 2);
    cr_assert_eq(cluster_propose_conf(c, 1, &target), TL_OK);
    cluster_run(c, 1000 * MS);
    cr_assert(is_in_force(1, "1 2 3 epoch 2"));
    cr_assert(cluster_status(c, 1).is_conf_committed);
}

Test(raft_membership, too_many_members_are_refused)
{
    lead(1, 0, 0);
    struct raft_conf target = {.voters_count = 1, .voters = {1}};
    for (raft_id id = 2; id <= CLUSTER_MEMBERS_MAX + 1; id++) {
        target.learners[target.learners_count++] = id;
    }
    cr_assert_eq(cluster_propose_conf(c, 1, &target), TL_ERR_INVALID);
}

Test(raft_membership, epoch_alone_may_change)
{
    lead(3, 0, 0);
    struct raft_conf target = conf_of(IDS(1, 2, 3), NO_IDS, 9);
    cr_assert_eq(cluster_propose_conf(c, 1, &target), TL_OK);
    cluster_settle(c);
    cr_assert(is_in_force(1, "1 2 3 epoch 9"));
    target.epoch = 8;
    cr_assert_eq(cluster_propose_conf(c, 1, &target), TL_ERR_STALE);
}

Test(raft_membership, status_has_the_state_of_the_configuration)
{
    lead(3, 0, 1);
    cr_assert_eq(cluster_status(c, 1).conf_index, 0);
    struct raft_conf target = conf_of(IDS(1, 2, 3), IDS(4), 1);
    cr_assert_eq(cluster_propose_conf(c, 1, &target), TL_OK);
    cr_assert_eq(cluster_status(c, 1).conf_index, cluster_status(c, 1).last);
    cr_assert_not(cluster_status(c, 1).is_conf_committed);
    cluster_settle(c);
    cr_assert(cluster_status(c, 1).is_conf_committed);
}

/* A node must cope with a peer's configuration entry whose payload is not a valid configuration. */
Test(raft_membership, entry_that_is_no_configuration_is_not_taken)
{
    c = cluster_create(3, 0);
    cluster_start_all(c);
    struct raft_message append = {
        .type = RAFT_APPEND, .from = 2, .to = 1, .term = 1, .entries_count = 1};
    append.entries = malloc(sizeof *append.entries);
    append.entries[0] = entry_create(ENTRY_CONF, 3);
    memset(append.entries[0]->data + ENTRY_HEADER_BYTES, 7, 3);
    struct entry_header header = {.group = CLUSTER_GROUP, .index = 1, .term = 1, .time_us = 1};
    entry_seal(append.entries[0], (struct hash128){0, 0}, &header);
    cluster_inject(c, &append);
    cr_assert_eq(cluster_status(c, 1).last, 0);
    cr_assert_eq(cluster_status(c, 1).messages_dropped_count, 1);
}

/* ---- leadership transfers ---- */

Test(raft_membership, nothing_is_proposed_during_a_transfer_and_reads_go_on)
{
    lead(3, 1, 0);
    cr_assert_eq(cluster_transfer(c, 1, 2), TL_OK);
    cr_assert_eq(cluster_status(c, 1).transfer_target, 2);
    cr_assert_eq(cluster_propose(c, 1, "x"), TL_ERR_NOT_LEADER);
    struct raft_conf target = conf_of(IDS(1, 2, 3), NO_IDS, 1);
    cr_assert_eq(cluster_propose_conf(c, 1, &target), TL_ERR_NOT_LEADER);
    (void)cluster_drop(c, 1, 2);
    uint64_t round = cluster_read(c, 1);
    (void)cluster_deliver(c, 1, 3, UINT32_MAX);
    (void)cluster_deliver(c, 3, 1, UINT32_MAX);
    cluster_advance(c, 1, 10 * MS);
    (void)cluster_deliver(c, 1, 3, UINT32_MAX);
    (void)cluster_deliver(c, 3, 1, UINT32_MAX);
    cr_assert_geq(cluster_at(c, 1)->output.reads_ready_round, round);
}

Test(raft_membership, transfer_takes_no_election_timeout)
{
    lead(3, 0, 0);
    cr_assert_eq(cluster_transfer(c, 1, 0), TL_OK);
    cluster_run(c, 2 * MS);
    raft_id leader = cluster_leader(c);
    cr_assert_neq(leader, 1);
    cr_assert_neq(leader, 0);
    cr_assert_eq(cluster_propose(c, leader, "x"), TL_OK);
}

/* ---- slow and hanging disks ---- */

Test(raft_membership, stalled_disk_is_noticed_by_the_clock_alone)
{
    lead(3, 0, 0);
    struct cluster_node *node = cluster_at(c, 1);
    for (raft_id id = 2; id <= 3; id++) raft_set_peer_disk_age(node->raft, id, 0);
    raft_set_disk_began(node->raft, node->now_ns - 490 * MS);
    cluster_turn(c, 1);
    cr_assert_leq(node->output.deadline_ns, node->now_ns + 10 * MS + 1);
    cluster_advance(c, 1, 9 * MS);
    cr_assert_eq(cluster_status(c, 1).transfer_target, RAFT_ID_NONE);
    cluster_advance(c, 1, 2 * MS);
    cr_assert_neq(cluster_status(c, 1).transfer_target, RAFT_ID_NONE);
    cr_assert_eq(cluster_status(c, 1).disk_stalls_count, 1);
}

/* All disks hang at once, and the followers' disks recover just before the leader's. Leadership
 * must not move. */
Test(raft_membership, disk_that_has_just_recovered_takes_nothing_over)
{
    lead(3, 0, 0);
    struct cluster_node *node = cluster_at(c, 1);
    raft_set_disk_began(node->raft, node->now_ns);
    for (uint64_t ms = 0; ms < 3200; ms += 50) {
        for (raft_id id = 2; id <= 3; id++) raft_set_peer_disk_age(node->raft, id, ms * MS);
        cluster_run(c, 50 * MS);
    }
    for (raft_id id = 2; id <= 3; id++) raft_set_peer_disk_age(node->raft, id, 0);
    cluster_run(c, 50 * MS);
    cr_assert_eq(cluster_status(c, 1).transfers_count, 0);
    for (uint64_t ms = 0; ms < 500; ms += 50) {
        for (raft_id id = 2; id <= 3; id++) raft_set_peer_disk_age(node->raft, id, 0);
        cluster_run(c, 50 * MS);
    }
    cr_assert_eq(cluster_status(c, 1).transfers_count, 1, "it was the leader's own");
}

/* Returns the milliseconds for which a leader's disk stalls until it begins a transfer, if the
 * followers' disks have stalled some seconds before. */
static uint64_t patience_ms(uint64_t followers_ms, uint64_t seconds)
{
    lead(3, 0, 0);
    struct cluster_node *node = cluster_at(c, 1);
    for (raft_id id = 2; id <= 3; id++) raft_set_peer_disk_age(node->raft, id, followers_ms * MS);
    cluster_run(c, seconds * 1000 * MS);

    raft_set_disk_began(node->raft, node->now_ns);
    uint64_t ms = 0;
    for (; cluster_status(c, 1).disk_stalls_count == 0 && ms < 10000; ms += 50) {
        for (raft_id id = 2; id <= 3; id++) raft_set_peer_disk_age(node->raft, id, 0);
        cluster_run(c, 50 * MS);
    }
    return ms / 100 * 100;
}

Test(raft_membership, leader_stays_if_the_other_disks_stall_as_long_at_other_times)
{
    cr_assert_eq(patience_ms(800, 20), 1600);
    cluster_destroy(c);
    cr_assert_eq(patience_ms(15000, 20), 3000, "a disk that hangs must not keep the leadership");
    cluster_destroy(c);
    cr_assert_eq(patience_ms(800, 61), 500, "an old stall is forgotten");
}

Test(raft_membership, disk_moves_leadership_once_in_ten_seconds)
{
    lead(3, 0, 0);
    struct cluster_node *node = cluster_at(c, 1);
    /* Stall the leader's disk for 600 ms of every second. Its attempts to transfer leadership fail,
     * because TIMEOUT_NOW messages are lost. */
    for (uint64_t ms = 0; ms < 10000; ms += 50) {
        if (ms % 1000 == 0) raft_set_disk_began(node->raft, node->now_ns);
        if (ms % 1000 == 600) raft_set_disk_began(node->raft, 0);
        raft_set_peer_disk_age(node->raft, 2, 0);
        cluster_advance(c, 1, 50 * MS);
        for (raft_id id = 2; id <= 3; id++) (void)cluster_deliver(c, 1, id, 1);
        (void)cluster_drop(c, 1, 0);
        (void)cluster_deliver(c, 0, 1, UINT32_MAX);
    }
    cr_assert_eq(cluster_status(c, 1).role, RAFT_LEADER);
    cr_assert_eq(cluster_status(c, 1).disk_stalls_count, 1);
}

Test(raft_membership, old_report_of_a_disk_counts_for_nothing)
{
    lead(3, 0, 0);
    struct cluster_node *node = cluster_at(c, 1);
    raft_set_peer_disk_age(node->raft, 2, 0);
    cluster_run(c, 201 * MS);
    raft_set_disk_began(node->raft, node->now_ns - 600 * MS);
    cluster_run(c, 100 * MS);
    cr_assert_eq(cluster_status(c, 1).role, RAFT_LEADER);
    cr_assert_eq(cluster_status(c, 1).transfers_count, 0);
}

/* A leader must not choose a successor that raft_set_peer_unfit() has excluded, even if that
 * voter's log is up to date. */
Test(raft_membership, no_automatic_transfer_goes_to_an_unfit_member)
{
    for (raft_id unfit = 2; unfit <= 3; unfit++) {
        if (unfit > 2) cluster_destroy(c);
        lead(3, 0, 0);
        struct cluster_node *node = cluster_at(c, 1);
        for (raft_id id = 2; id <= 3; id++) raft_set_peer_disk_age(node->raft, id, 0);
        raft_set_peer_unfit(node->raft, unfit, true);
        raft_set_disk_began(node->raft, node->now_ns - 600 * MS);
        cluster_advance(c, 1, 1 * MS);
        cr_assert_eq(cluster_status(c, 1).transfer_target, 5 - unfit);
        raft_set_peer_unfit(node->raft, 5 - unfit, true);
        cr_assert_eq(raft_transfer(node->raft, RAFT_ID_NONE), TL_ERR_NO_QUORUM);
        cr_assert_eq(raft_transfer(node->raft, unfit), TL_OK, "it was named");
    }
}

/* A new leader must not assume that silent peers are up when it changes the voters. If those peers
 * are down, the new configuration never has a quorum. */
Test(raft_membership, new_leader_counts_on_no_member_it_has_not_heard)
{
    lead(5, 0, 0);
    cluster_crash(c, 1);
    cluster_crash(c, 4);
    raft_id leader = RAFT_ID_NONE;
    for (uint32_t i = 0; i < 2000 && leader == RAFT_ID_NONE; i++) {
        cluster_run(c, 1 * MS);
        leader = cluster_leader(c);
    }
    cr_assert_neq(leader, RAFT_ID_NONE);
    cr_assert_eq(cluster_status(c, leader).commit, cluster_status(c, leader).last);
    struct raft_conf target = conf_of(IDS(leader, 1, 4), NO_IDS, 1);
    cr_assert_eq(cluster_propose_conf(c, leader, &target), TL_ERR_NO_QUORUM, "1 and 4 are down");
    cr_assert_eq(cluster_transfer(c, leader, RAFT_ID_NONE), TL_OK);
    raft_id chosen = cluster_status(c, leader).transfer_target;
    cr_assert(chosen != 1 && chosen != 4);
}

/* ---- installing snapshots ---- */

Test(raft_membership, snapshot_is_wanted_only_above_the_commit_index_and_not_by_a_leader)
{
    lead(3, 0, 0);
    raft_index commit = cluster_status(c, 2).commit;
    cr_assert_not(raft_snapshot_is_wanted(cluster_at(c, 2)->raft, commit));
    cr_assert(raft_snapshot_is_wanted(cluster_at(c, 2)->raft, commit + 1));
    cr_assert_not(raft_snapshot_is_wanted(cluster_at(c, 1)->raft, commit + 1));
}

/* Sets up a cluster in which node 3 has entry 2 but does not know that the entry is committed. */
static void leave_entry_2_uncommitted_at_3(void)
{
    lead(3, 0, 0);
    cr_assert_eq(cluster_propose(c, 1, "x"), TL_OK);
    (void)cluster_deliver(c, 1, 0, UINT32_MAX);
    for (raft_id id = 1; id <= 3; id++) cluster_write(c, id, UINT32_MAX);
    (void)cluster_deliver(c, 0, 1, UINT32_MAX);
    (void)cluster_drop(c, 0, 0);
    cr_assert_eq(cluster_status(c, 1).commit, 2);
    cr_assert_eq(cluster_status(c, 3).commit, 1);
}

Test(raft_membership, snapshot_with_other_bytes_at_an_equal_index_and_term_is_refused)
{
    leave_entry_2_uncommitted_at_3();
    struct cluster_snapshot snapshot = cluster_cut(c, 1, 3);
    snapshot.base.hash.low ^= 1;
    struct raft *raft = cluster_at(c, 3)->raft;
    cr_assert_eq(raft_snapshot_install(raft, 1, &snapshot.base, &snapshot.conf), TL_ERR_CORRUPT);
    cr_assert_not(cluster_status(c, 3).is_installing);
    cr_assert_eq(cluster_install(c, 1, 3), TL_OK);
    cr_assert(cluster_status(c, 3).is_installing);
    cr_assert_eq(cluster_install(c, 1, 3), TL_ERR_BUSY);
    cluster_settle(c);
    cr_assert_eq(cluster_status(c, 3).applied, 2);
    cr_assert_eq(cluster_status(c, 3).installs_count, 1);
}

Test(raft_membership, commit_may_pass_the_snapshot_while_it_is_installed)
{
    leave_entry_2_uncommitted_at_3();
    cr_assert_eq(cluster_install(c, 1, 3), TL_OK);
    struct raft_message heartbeat = {
        .type = RAFT_HEARTBEAT, .from = 1, .to = 3, .term = 1, .commit = 2};
    cluster_inject(c, &heartbeat);
    cr_assert_eq(cluster_status(c, 3).commit, 2);
    cr_assert_eq(cluster_at(c, 3)->applied, 1, "the host has stopped applying");
    cluster_write(c, 3, UINT32_MAX);
    cr_assert_eq(cluster_status(c, 3).applied, 2);
}

Test(raft_membership, entries_after_the_snapshot_may_leave_memory_while_it_is_installed)
{
    static const raft_term terms[] = {1, 1, 1, 1, 1, 1, 1, 1};
    c = cluster_create(3, 0);
    c->cache_bytes_max = 1;
    cluster_fill(c, 3, terms, 8, 1);
    cluster_start(c, 3);
    struct raft *raft = cluster_at(c, 3)->raft;
    const struct buf *entry = raft_entry(raft, 3);
    struct raft_base base = {.index = 3,
                             .term = entry_term(entry),
                             .hash = entry_hash(entry),
                             .time_us = entry_time_us(entry)};
    struct raft_conf conf = cluster_conf(3, 0);
    cr_assert_eq(raft_snapshot_install(raft, 1, &base, &conf), TL_OK);
    struct raft_message heartbeat = {
        .type = RAFT_HEARTBEAT, .from = 1, .to = 3, .term = 1, .commit = 8};
    cluster_inject(c, &heartbeat);
    cr_assert_null(raft_entry(raft, 4));
    cluster_write(c, 3, UINT32_MAX);
    cr_assert_eq(cluster_status(c, 3).first, 4);
    cr_assert_eq(cluster_status(c, 3).commit, 8);
    cr_assert_eq(cluster_status(c, 3).conf.voters_count, 3);
}

/* The commit index is written to disk together with a new term. The written index must stay below
 * that of a snapshot that is about to be installed. */
Test(raft_membership, commit_that_passes_a_wanted_snapshot_is_not_written_before_the_switch)
{
    leave_entry_2_uncommitted_at_3();
    struct cluster_snapshot snapshot = cluster_cut(c, 1, 3);
    struct raft *raft = cluster_at(c, 3)->raft;
    cr_assert_eq(raft_snapshot_install(raft, 1, &snapshot.base, &snapshot.conf), TL_OK);
    struct raft_message heartbeat = {
        .type = RAFT_HEARTBEAT, .group = CLUSTER_GROUP, .from = 1, .to = 3, .term = 1, .commit = 2};
    raft_message(raft, &heartbeat);
    struct raft_message vote = {.type = RAFT_VOTE,
                                .from = 2,
                                .to = 3,
                                .term = 2,
                                .index = 2,
                                .log_term = 1,
                                .is_forced = true};
    cluster_inject(c, &vote);
    cr_assert_eq(cluster_status(c, 3).commit, 2);
    cr_assert_eq(cluster_at(c, 3)->ops_count, 2);
    cr_assert_eq(cluster_at(c, 3)->ops[0].hard_state.term, 2);
    cr_assert_eq(cluster_at(c, 3)->ops[0].hard_state.commit, 1);
    cr_assert(cluster_at(c, 3)->ops[1].is_install);
    cluster_write(c, 3, UINT32_MAX);
    cr_assert_eq(cluster_status(c, 3).applied, 2);
    cr_assert_eq(cluster_status(c, 3).installs_count, 1);
}

Test(raft_membership, term_heard_during_the_switch_is_durable_before_it_is_acknowledged_in)
{
    leave_entry_2_uncommitted_at_3();
    cr_assert_eq(cluster_install(c, 1, 3), TL_OK);
    struct raft_message heartbeat = {.type = RAFT_HEARTBEAT, .from = 2, .to = 3, .term = 2};
    cluster_inject(c, &heartbeat);
    cr_assert_eq(cluster_status(c, 3).term, 2);
    cr_assert_eq(cluster_status(c, 3).leader, 2);
    cluster_write(c, 3, 1);
    cr_assert_eq(cluster_status(c, 3).applied, 2, "the switch is done");
    struct raft_message probe = {
        .type = RAFT_APPEND, .from = 2, .to = 3, .term = 2, .index = 2, .log_term = 1};
    cluster_inject(c, &probe);
    cr_assert_null(cluster_find(c, RAFT_APPEND_REPLY, 3, 2), "its disk knows nothing of term 2");
    cluster_write(c, 3, UINT32_MAX);
    cr_assert_eq(cluster_at(c, 3)->hard_state.term, 2);
    const struct raft_message *reply = cluster_find(c, RAFT_APPEND_REPLY, 3, 2);
    cr_assert_not_null(reply);
    cr_assert_eq(reply->term, 2);
    cr_assert_eq(reply->index, 2);
}

/* A node acknowledges a snapshot only if its last entry is from the current leader's term. The log
 * of any other leader may differ at the snapshot's index. */
Test(raft_membership, leader_of_a_later_term_than_the_snapshots_last_entry_has_to_ask_for_it)
{
    leave_entry_2_uncommitted_at_3();
    struct raft_message heartbeat = {.type = RAFT_HEARTBEAT, .from = 2, .to = 3, .term = 2};
    cluster_inject(c, &heartbeat);
    cluster_write(c, 3, UINT32_MAX);
    cr_assert_eq(cluster_install(c, 1, 3), TL_OK);
    cluster_write(c, 3, UINT32_MAX);
    cr_assert_eq(cluster_status(c, 3).applied, 2);
    cr_assert_null(cluster_find(c, RAFT_APPEND_REPLY, 3, 2));
}

Test(raft_membership, leader_that_wrote_the_snapshots_last_entry_need_not_ask_for_it)
{
    leave_entry_2_uncommitted_at_3();
    cr_assert_eq(cluster_install(c, 1, 3), TL_OK);
    cluster_write(c, 3, UINT32_MAX);
    const struct raft_message *reply = cluster_find(c, RAFT_APPEND_REPLY, 3, 1);
    cr_assert_not_null(reply);
    cr_assert_eq(reply->index, 2);
}

Test(raft_membership, crash_before_the_switch_leaves_the_old_log)
{
    leave_entry_2_uncommitted_at_3();
    cr_assert_eq(cluster_install(c, 1, 3), TL_OK);
    cluster_crash(c, 3);
    cluster_start(c, 3);
    cr_assert_eq(cluster_status(c, 3).first, 1);
    cr_assert_eq(cluster_status(c, 3).last, 2);
    cluster_run(c, 100 * MS);
    cr_assert_eq(cluster_status(c, 3).applied, 2);
}

/* A node must store a snapshot's newer term before it installs the snapshot. */
Test(raft_membership, term_of_a_snapshot_is_adopted_first)
{
    c = cluster_create(2, 0);
    cluster_start(c, 2);
    struct cluster_snapshot snapshot = {.base = {.index = 7, .term = 5}};
    snapshot.conf = cluster_conf(2, 0);
    struct raft *raft = cluster_at(c, 2)->raft;
    cr_assert_eq(raft_snapshot_install(raft, 1, &snapshot.base, &snapshot.conf), TL_OK);
    cluster_turn(c, 2);
    cr_assert_eq(cluster_at(c, 2)->ops_count, 2);
    cr_assert(cluster_at(c, 2)->ops[0].has_hard_state);
    cr_assert_eq(cluster_at(c, 2)->ops[0].hard_state.term, 5);
    cr_assert(cluster_at(c, 2)->ops[1].is_install);
    cluster_write(c, 2, UINT32_MAX);
    cluster_crash(c, 2);
    cluster_start(c, 2);
    cr_assert_eq(cluster_status(c, 2).applied, 7);
    cr_assert_eq(cluster_status(c, 2).last, 7);
}

/* ---- crashes, partitions and other faults ---- */

Test(raft_membership, an_isolated_leader_steps_down)
{
    c = cluster_create(3, 0);
    cluster_start_all(c);
    cluster_elect(c, 1);
    cluster_isolate(c, 1, true);
    cluster_run(c, 1000 * MS);
    cr_assert_neq(cluster_status(c, 1).role, RAFT_LEADER);
}

Test(raft_membership, a_leader_with_a_hung_disk_transfers_leadership)
{
    c = cluster_create(3, 0);
    cluster_start_all(c);
    cluster_elect(c, 1);
    struct cluster_node *node = cluster_at(c, 1);
    raft_set_disk_began(node->raft, node->now_ns);
    for (uint32_t i = 0; i < 40 && cluster_leader(c) == 1; i++) {
        for (raft_id id = 2; id <= 3; id++) raft_set_peer_disk_age(node->raft, id, 0);
        cluster_run(c, 50 * MS);
    }
    cr_assert_neq(cluster_leader(c), 1);
}

Test(raft_membership, an_isolated_follower_returns_without_an_election)
{
    c = cluster_create(3, 0);
    cluster_start_all(c);
    cluster_elect(c, 1);
    raft_term term = cluster_status(c, 1).term;
    cluster_isolate(c, 3, true);
    cluster_run(c, 3000 * MS);
    cluster_isolate(c, 3, false);
    cluster_run(c, 2000 * MS);
    cr_assert_eq(cluster_status(c, 1).term, term);
}

/* A restarted node must know that the entries before a configuration are committed, because those
 * entries contain the members' addresses. */
Test(raft_membership, a_configuration_is_stored_with_the_commit_index)
{
    c = cluster_create(3, 1);
    cluster_start_all(c);
    cluster_elect(c, 1);
    while (cluster_status(c, 1).last < 3) cr_assert_eq(cluster_propose(c, 1, "x"), TL_OK);
    cluster_settle(c);
    cr_assert_eq(cluster_status(c, 1).commit, 3);
    struct raft_conf target = cluster_conf(4, 0);
    cr_assert_eq(cluster_propose_conf(c, 1, &target), TL_OK);
    cluster_write(c, 1, UINT32_MAX);
    cluster_crash(c, 1);
    cluster_at(c, 1)->applied = 0; /* Simulate the loss of applied state that was not flushed. */
    cluster_start(c, 1);
    cr_assert_eq(cluster_status(c, 1).commit, 3);
}
