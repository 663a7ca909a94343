/* Tests of leadership transfers on request, at shutdown, and when the leader's disk hangs. */

#include <stdio.h>

#include "node_cluster.h"
#include "tests/lib/unit.h"

/* ---- requested leadership transfers ---- */

static uint64_t term_of(struct site *site)
{
    struct node_group_status status;
    site_status(site, &status);
    return status.raft.term;
}

static void expect_refusal(const struct handover *handover, const char *code)
{
    cr_assert_eq(handover->err, TL_OK, "%s", tl_err_text(handover->err));
    cr_assert_not(handover->transfer.report.is_changed);
    cr_assert_not_null(handover->transfer.report.refusal_code, "not refused, but %s", code);
    cr_assert_str_eq(handover->transfer.report.refusal_code, code);
    cr_assert_not_null(handover->transfer.report.refusal);
}

Test(node_leader_transfer, the_leader_hands_over_to_the_voter_that_is_named)
{
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    uint32_t leader = cluster_form(cluster);
    struct site *site = &cluster->sites[leader];
    struct site *target = &cluster->sites[(leader + 1) % 3];
    uint64_t began_ns = cluster->now_ns;
    struct handover handover = site_hand_over(site, target);
    cr_assert_eq(handover.err, TL_OK);
    cr_assert(handover.transfer.report.is_changed);
    cr_assert_eq(handover.transfer.report.from, site->id);
    cr_assert_eq(handover.transfer.report.to, target->id);
    cr_assert_null(handover.transfer.report.refusal_code);
    cr_assert_eq(cluster_leader(cluster), target->place);
    cr_assert_lt(cluster->now_ns - began_ns, 100 * CLUSTER_MS, "it took an election timeout");
    cluster_destroy(cluster);
}

Test(node_leader_transfer, a_follower_that_is_asked_asks_the_leader)
{
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    uint32_t leader = cluster_form(cluster);
    struct site *asked = &cluster->sites[(leader + 1) % 3];
    struct site *target = &cluster->sites[(leader + 2) % 3];
    struct handover handover = site_hand_over(asked, target);
    cr_assert_eq(handover.err, TL_OK);
    cr_assert(handover.transfer.report.is_changed);
    cr_assert_eq(handover.transfer.report.from, cluster->sites[leader].id);
    cr_assert_eq(handover.transfer.report.to, target->id);
    handover = site_hand_over(asked, asked);
    cr_assert(handover.transfer.report.is_changed);
    cr_assert_eq(cluster_leader(cluster), asked->place);
    cluster_destroy(cluster);
}

Test(node_leader_transfer, without_a_name_another_voter_leads)
{
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    uint32_t leader = cluster_form(cluster);
    for (uint32_t i = 0; i < 3; i++) {
        struct handover handover = site_hand_over(&cluster->sites[i], NULL);
        cr_assert_eq(handover.err, TL_OK);
        cr_assert(handover.transfer.report.is_changed);
        uint32_t next = cluster_await_leader(cluster);
        cr_assert_neq(next, leader);
        cr_assert_eq(handover.transfer.report.to, cluster->sites[next].id);
        leader = next;
    }
    cluster_destroy(cluster);
}

Test(node_leader_transfer, a_transfer_to_the_present_leader_changes_nothing)
{
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    uint32_t leader = cluster_form(cluster);
    uint64_t term = term_of(&cluster->sites[leader]);
    for (uint32_t i = 0; i < 3; i++) {
        struct handover handover = site_hand_over(&cluster->sites[i], &cluster->sites[leader]);
        cr_assert_eq(handover.err, TL_OK);
        cr_assert_not(handover.transfer.report.is_changed);
        cr_assert_null(handover.transfer.report.refusal_code);
        cr_assert_eq(handover.transfer.report.to, cluster->sites[leader].id);
    }
    cr_assert_eq(term_of(&cluster->sites[leader]), term);
    cluster_destroy(cluster);
}

Test(node_leader_transfer, a_dry_run_names_the_next_leader_and_changes_nothing)
{
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    uint32_t leader = cluster_form(cluster);
    uint64_t term = term_of(&cluster->sites[leader]);
    for (uint32_t i = 0; i < 3; i++) {
        struct site *target = &cluster->sites[(leader + 1) % 3];
        struct handover handover;
        cr_assert_eq(handover_start(&handover, &cluster->sites[i], i == 0 ? NULL : target), TL_OK);
        handover.transfer.is_dry_run = true;
        handover_await(&handover, &cluster->sites[i]);
        cr_assert_eq(handover.err, TL_OK);
        cr_assert(handover.transfer.report.is_changed);
        cr_assert_neq(handover.transfer.report.to, cluster->sites[leader].id);
        if (i != 0) cr_assert_eq(handover.transfer.report.to, target->id);
    }
    cr_assert_eq(cluster_leader(cluster), leader);
    cr_assert_eq(term_of(&cluster->sites[leader]), term);
    cluster_destroy(cluster);
}

Test(node_leader_transfer, what_could_not_work_is_refused_and_writes_go_on)
{
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    uint32_t leader = cluster_form(cluster);
    struct site *site = &cluster->sites[leader];
    struct site *away = &cluster->sites[(leader + 1) % 3];
    struct site *other = &cluster->sites[(leader + 2) % 3];
    struct handover handover = site_hand_over(site, &cluster->sites[4]);
    expect_refusal(&handover, "not_a_voter");
    cluster_isolate(cluster, away->place);
    cluster_pass(cluster, CLUSTER_S);
    handover = site_hand_over(site, away);
    expect_refusal(&handover, "target_unreachable");
    handover = site_hand_over(other, away);
    expect_refusal(&handover, "target_unreachable");
    uint64_t began_ns = cluster->now_ns;
    cr_assert_eq(site_put(site, "k", "v", NULL), TL_OK);
    cr_assert_lt(cluster->now_ns - began_ns, 100 * CLUSTER_MS, "the writes were stopped");
    cr_assert_eq(cluster_leader(cluster), leader);
    cluster_destroy(cluster);
}

Test(node_leader_transfer, a_lagging_target_gets_half_of_the_timeout_to_catch_up)
{
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    struct site *site = &cluster->sites[cluster_form(cluster)];
    struct site *target = &cluster->sites[(site->place + 1) % 3];
    target->holds_log = true;
    cr_assert_eq(site_put(site, "k", "1", NULL), TL_OK);
    cluster_pass(cluster, CLUSTER_S);
    struct handover handover = site_hand_over(site, target);
    expect_refusal(&handover, "not_caught_up");

    cr_assert_eq(handover_start(&handover, site, target), TL_OK);
    cluster_pass(cluster, CLUSTER_S);
    cr_assert_eq(site_put(site, "k", "2", NULL), TL_OK);
    cr_assert_eq(handover.calls_count, 0);
    target->holds_log = false;
    handover_await(&handover, site);
    cr_assert(handover.transfer.report.is_changed);
    cr_assert_eq(cluster_leader(cluster), target->place);
    cluster_destroy(cluster);
}

Test(node_leader_transfer, a_single_member_has_no_target)
{
    struct cluster *cluster = cluster_create(1);
    struct site *site = &cluster->sites[cluster_form(cluster)];
    struct handover handover = site_hand_over(site, NULL);
    expect_refusal(&handover, "no_successor");
    handover = site_hand_over(site, site);
    cr_assert_null(handover.transfer.report.refusal_code);
    cr_assert_not(handover.transfer.report.is_changed);
    cluster_destroy(cluster);
}

Test(node_leader_transfer, a_target_that_does_not_take_over_is_reported_and_the_leader_leads_on)
{
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    uint32_t leader = cluster_form(cluster);
    struct site *site = &cluster->sites[leader];
    struct site *target = &cluster->sites[(leader + 1) % 3];
    struct site *other = &cluster->sites[(leader + 2) % 3];
    for (uint32_t i = 0; i < 2; i++) {
        target->is_mute = true;
        /* Stall the intended leader's disk, so that it cannot win an election. */
        target->holds_log = true;
        struct handover handover = site_hand_over(i == 0 ? site : other, target);
        cr_assert_eq(handover.err, TL_ERR_UNKNOWN, "%s", tl_err_text(handover.err));
        cr_assert_eq(cluster_leader(cluster), leader);
        cr_assert_eq(site_put(site, "k", "v", NULL), TL_OK);
        target->is_mute = false;
        target->holds_log = false;
        cluster_pass(cluster, 2 * CLUSTER_S);
        leader = cluster_await_leader(cluster);
        if (leader != site->place) site_hand_over(site, site);
        /* Let the leader hear from all nodes before the next leadership transfer. */
        cluster_pass(cluster, CLUSTER_S);
        leader = site->place;
    }
    cluster_destroy(cluster);
}

/* A leadership transfer fails for certain if the target lags and so was never sent TIMEOUT_NOW. */
Test(node_leader_transfer, a_target_that_got_no_timeout_now_is_certain_not_to_take_over)
{
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    uint32_t leader = cluster_form(cluster);
    struct site *site = &cluster->sites[leader];
    struct site *target = &cluster->sites[(leader + 1) % 3];
    struct site *other = &cluster->sites[(leader + 2) % 3];
    for (uint32_t i = 0; i < 2; i++) {
        cluster_pass(cluster, CLUSTER_S);
        target->holds_log = true;
        struct write_op write_op;
        struct buf *entry = write_op_entry("k", "v", false, 0, 0);
        cr_assert_eq(write_op_start(&write_op, site, entry, 5 * CLUSTER_S), TL_OK);
        struct handover handover = site_hand_over(i == 0 ? site : other, target);
        cr_assert_eq(handover.err, TL_ERR_TIMEOUT, "%s", tl_err_text(handover.err));
        target->holds_log = false;
        cluster_pass(cluster, 2 * CLUSTER_S);
        cr_assert_eq(write_op.err, TL_OK);
        cr_assert_eq(cluster_leader(cluster), leader);
    }
    cluster_destroy(cluster);
}

Test(node_leader_transfer, a_target_that_takes_over_late_was_reported_as_unknown)
{
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    uint32_t leader = cluster_form(cluster);
    struct site *site = &cluster->sites[leader];
    struct site *target = &cluster->sites[(leader + 1) % 3];
    cluster_pass(cluster, CLUSTER_S); /* Let the intended leader catch up on the log. */
    target->holds_log = true;         /* Stall the intended leader's disk to delay its election. */
    target->is_mute = true;
    struct handover handover = site_hand_over(site, target);
    cr_assert_eq(handover.err, TL_ERR_UNKNOWN, "%s", tl_err_text(handover.err));
    target->is_mute = false;
    target->holds_log = false;
    cluster_pass(cluster, CLUSTER_S);
    cr_assert_eq(cluster_leader(cluster), target->place);
    cluster_destroy(cluster);
}

Test(node_leader_transfer, a_second_one_elsewhere_waits_its_turn_and_disturbs_nothing)
{
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    uint32_t leader = cluster_form(cluster);
    struct site *site = &cluster->sites[leader];
    struct site *target = &cluster->sites[(leader + 1) % 3];
    struct site *other = &cluster->sites[(leader + 2) % 3];
    struct handover handover;
    cr_assert_eq(handover_start(&handover, site, target), TL_OK);
    node_turn(site->node); /* Let the leader send TIMEOUT_NOW to its successor. */
    struct handover elsewhere = site_hand_over(site, other);
    cr_assert_eq(elsewhere.err, TL_ERR_BUSY, "%s", tl_err_text(elsewhere.err));
    handover_await(&handover, site);
    cr_assert_eq(handover.err, TL_OK, "%s", tl_err_text(handover.err));
    cr_assert(handover.transfer.report.is_changed);
    cr_assert_eq(cluster_leader(cluster), target->place);
    cluster_destroy(cluster);
}

/* While a leadership transfer is in progress, a request through a follower for a transfer to
 * another node must fail as busy. */
Test(node_leader_transfer, that_the_leader_is_busy_is_passed_on)
{
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    uint32_t leader = cluster_form(cluster);
    struct site *site = &cluster->sites[leader];
    struct site *target = &cluster->sites[(leader + 1) % 3];
    struct site *other = &cluster->sites[(leader + 2) % 3];
    target->is_mute = true;
    struct handover handover;
    cr_assert_eq(handover_start(&handover, site, target), TL_OK);
    node_turn(site->node);
    struct handover elsewhere = site_hand_over(other, other);
    cr_assert_eq(elsewhere.err, TL_ERR_BUSY, "%s", tl_err_text(elsewhere.err));
    /* A request to transfer leadership to any node gets the result of the transfer in progress. */
    struct handover anywhere = site_hand_over(site, NULL);
    cr_assert_eq(anywhere.err, TL_ERR_UNKNOWN, "%s", tl_err_text(anywhere.err));
    handover_await(&handover, site);
    cluster_destroy(cluster);
}

Test(node_leader_transfer, an_unknown_group_and_too_many_are_refused_at_once)
{
    static struct handover handovers[NODE_LEADER_TRANSFERS_MAX + 1];
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    uint32_t leader = cluster_form(cluster);
    struct site *site = &cluster->sites[leader];
    struct node_leader_transfer outsider = {.group = 7};
    cr_assert_eq(node_leader_transfer(site->node, &outsider), TL_ERR_NOT_FOUND);
    for (uint32_t i = 0; i < NODE_LEADER_TRANSFERS_MAX; i++) {
        cr_assert_eq(handover_start(&handovers[i], site, site), TL_OK);
    }
    cr_assert_eq(handover_start(&handovers[NODE_LEADER_TRANSFERS_MAX], site, site), TL_ERR_FULL);
    node_leader_transfer_cancel(site->node, &handovers[3].transfer);
    cr_assert_eq(handover_start(&handovers[NODE_LEADER_TRANSFERS_MAX], site, site), TL_OK);
    cluster_pass(cluster, CLUSTER_S);
    for (uint32_t i = 0; i <= NODE_LEADER_TRANSFERS_MAX; i++) {
        cr_assert_eq(handovers[i].calls_count, i == 3 ? 0 : 1);
    }
    cluster_destroy(cluster);
}

Test(node_leader_transfer, without_a_leader_the_transfer_is_refused)
{
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    uint32_t leader = cluster_form(cluster);
    struct site *alone = &cluster->sites[(leader + 1) % 3];
    cluster_isolate(cluster, alone->place);
    cluster_pass(cluster, 2 * CLUSTER_S);
    struct handover handover = site_hand_over(alone, NULL);
    cr_assert_eq(handover.err, TL_ERR_NO_QUORUM, "%s", tl_err_text(handover.err));
    cluster_destroy(cluster);
}

Test(node_leader_transfer, a_link_that_breaks_leaves_it_unknown)
{
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    uint32_t leader = cluster_form(cluster);
    struct site *asked = &cluster->sites[(leader + 1) % 3];
    struct handover handover;
    cr_assert_eq(handover_start(&handover, asked, asked), TL_OK);
    node_turn(asked->node);
    cluster_isolate(cluster, asked->place);
    handover_await(&handover, asked);
    cr_assert_eq(handover.err, TL_ERR_UNKNOWN, "%s", tl_err_text(handover.err));
    cluster_destroy(cluster);
}

#define WRITE_OPS_COUNT 30u

static bool write_ops_are_done(void *context)
{
    const struct write_op *write_ops = context;
    for (uint32_t i = 0; i < WRITE_OPS_COUNT; i++) {
        if (write_ops[i].calls_count == 0) return false;
    }
    return true;
}

Test(node_leader_transfer, writes_that_wait_meanwhile_are_done_by_the_next_leader)
{
    static struct write_op write_ops[WRITE_OPS_COUNT];
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    uint32_t leader = cluster_form(cluster);
    struct handover handover;
    struct site *target = &cluster->sites[(leader + 1) % 3];
    cr_assert_eq(handover_start(&handover, &cluster->sites[leader], target), TL_OK);
    for (uint32_t i = 0; i < WRITE_OPS_COUNT; i++) {
        char key[32];
        snprintf(key, sizeof key, "key%u", i);
        /* Send writes to every node before, during and after a leadership transfer. */
        cr_assert_eq(write_op_start(&write_ops[i], &cluster->sites[i % 3],
                                    write_op_entry(key, "v", false, 0, 0), 5 * CLUSTER_S),
                     TL_OK);
        (void)cluster_step(cluster);
    }
    handover_await(&handover, &cluster->sites[leader]);
    cr_assert(handover.transfer.report.is_changed);
    cr_assert(cluster_run(cluster, 10 * CLUSTER_S, write_ops_are_done, write_ops), "one hangs");
    for (uint32_t i = 0; i < WRITE_OPS_COUNT; i++) {
        cr_assert_eq(write_ops[i].err, TL_OK, "write %u: %s", i, tl_err_text(write_ops[i].err));
    }
    cluster_destroy(cluster);
}

/* ---- a node that is being stopped ---- */

static bool is_handed_over(void *context)
{
    return node_is_handed_over(((struct site *)context)->node);
}

static bool leads_any(struct site *site)
{
    for (raft_group group = 0; group < 2; group++) {
        struct node_group_status status;
        node_get_group_status(site->node, group, &status);
        if (status.raft.role == RAFT_LEADER) return true;
    }
    return false;
}

Test(node_hand_over, every_group_moves_and_requests_are_served_meanwhile)
{
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    uint32_t leader = cluster_form(cluster);
    struct site *site = &cluster->sites[leader];
    cr_assert_not(node_is_handed_over(site->node));
    struct write_op write_op;
    cr_assert_eq(
        write_op_start(&write_op, site, write_op_entry("k", "v", false, 0, 0), 5 * CLUSTER_S),
        TL_OK);
    node_hand_over(site->node);
    uint64_t began_ns = cluster->now_ns;
    cr_assert(cluster_run(cluster, 5 * CLUSTER_S, is_handed_over, site));
    cr_assert_lt(cluster->now_ns - began_ns, 100 * CLUSTER_MS, "it waited for its limit");
    cr_assert_not(leads_any(site));
    cr_assert(cluster_run(cluster, 5 * CLUSTER_S, write_op_is_done, &write_op));
    cr_assert_eq(write_op.err, TL_OK);
    cr_assert_eq(site_put(site, "k2", "v", NULL), TL_OK);
    cr_assert_neq(cluster_await_leader(cluster), leader);
    cluster_destroy(cluster);
}

Test(node_hand_over, elected_again_it_hands_over_again)
{
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    uint32_t leader = cluster_form(cluster);
    struct site *site = &cluster->sites[leader];
    node_hand_over(site->node);
    cr_assert(cluster_run(cluster, 5 * CLUSTER_S, is_handed_over, site));
    struct handover handover = site_hand_over(&cluster->sites[(leader + 1) % 3], site);
    cr_assert_eq(handover.transfer.report.to, site->id);
    cluster_pass(cluster, CLUSTER_S);
    cr_assert_not(leads_any(site));
    cluster_destroy(cluster);
}

Test(node_hand_over, alone_or_unheard_it_does_not_wait_for_ever)
{
    struct cluster *cluster = cluster_create(1);
    struct site *site = &cluster->sites[cluster_form(cluster)];
    node_hand_over(site->node);
    cr_assert(node_is_handed_over(site->node));
    cr_assert_eq(site_put(site, "k", "v", NULL), TL_OK);
    cluster_destroy(cluster);

    cluster = cluster_create(CLUSTER_NODES);
    uint32_t leader = cluster_form(cluster);
    site = &cluster->sites[leader];
    for (uint32_t i = 1; i < 3; i++) cluster->sites[(leader + i) % 3].is_mute = true;
    uint64_t began_ns = cluster->now_ns;
    node_hand_over(site->node);
    cr_assert(cluster_run(cluster, 5 * CLUSTER_S, is_handed_over, site));
    cr_assert_leq(cluster->now_ns - began_ns, NODE_HAND_OVER_MAX_NS + CLUSTER_MS);
    cluster_destroy(cluster);
}

Test(node_hand_over, a_stopping_node_refuses_at_once_and_its_peers_writes_go_elsewhere)
{
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    uint32_t leader = cluster_form(cluster);
    struct site *site = &cluster->sites[leader];
    struct write_op write_op;
    struct site *other = &cluster->sites[(leader + 1) % 3];
    cr_assert_eq(
        write_op_start(&write_op, other, write_op_entry("k", "v", false, 0, 0), 5 * CLUSTER_S),
        TL_OK);
    /* Forward the write to the leader, which starts to shut down before the write arrives. */
    node_turn(other->node);
    node_hand_over(site->node);
    node_stop(site->node);
    struct handover handover;
    cr_assert_eq(handover_start(&handover, site, NULL), TL_ERR_STOPPING);
    struct write_op late;
    struct buf *entry = write_op_entry("l", "v", false, 0, 0);
    cr_assert_eq(write_op_start(&late, site, entry, CLUSTER_S), TL_ERR_STOPPING);
    buf_release(entry);
    cr_assert(cluster_run(cluster, 5 * CLUSTER_S, write_op_is_done, &write_op));
    cr_assert_eq(write_op.err, TL_OK, "%s", tl_err_text(write_op.err));
    cr_assert_neq(cluster_await_leader(cluster), leader);
    cluster_destroy(cluster);
}

/* ---- disks that hang ---- */

static bool has_other_leader(void *context)
{
    struct site *site = context;
    uint32_t leader = cluster_leader(site->cluster);
    return leader != CLUSTER_NONE && leader != site->place;
}

static void hang(struct cluster *cluster, uint32_t place, struct write_op *write_op)
{
    cluster->sites[place].holds_log = true;
    struct buf *entry = write_op_entry("hung", "v", false, 0, 0);
    cr_assert_eq(write_op_start(write_op, &cluster->sites[place], entry, 30 * CLUSTER_S), TL_OK);
}

Test(node_disk, a_leader_whose_disk_hangs_hands_over_and_its_write_completes_later)
{
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    uint32_t leader = cluster_form(cluster);
    struct site *site = &cluster->sites[leader];
    struct write_op write_op;
    hang(cluster, leader, &write_op);
    uint64_t began_ns = cluster->now_ns;
    cr_assert(cluster_run(cluster, 5 * CLUSTER_S, has_other_leader, site), "it leads on");
    cr_assert_gt(cluster->now_ns - began_ns, NODE_LOG_COMMIT_SLOW_NS);
    cr_assert_lt(cluster->now_ns - began_ns, 2 * CLUSTER_S);
    cr_assert_eq(site_put(&cluster->sites[(leader + 1) % 3], "k", "v", NULL), TL_OK);
    cluster_pass(cluster, 3 * CLUSTER_S);
    site->holds_log = false;
    cr_assert(cluster_run(cluster, 5 * CLUSTER_S, write_op_is_done, &write_op));
    cr_assert_eq(write_op.err, TL_OK, "%s", tl_err_text(write_op.err));
    cluster_destroy(cluster);
}

Test(node_disk, when_all_hang_together_leadership_stays_and_nothing_fails)
{
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    uint32_t leader = cluster_form(cluster);
    uint64_t term = term_of(&cluster->sites[leader]);
    for (uint32_t i = 0; i < 3; i++) cluster->sites[i].holds_log = true;
    struct write_op write_op;
    hang(cluster, leader, &write_op);
    cluster_pass(cluster, 700 * CLUSTER_MS);
    for (uint32_t i = 0; i < 3; i++) cluster->sites[i].holds_log = false;
    cr_assert(cluster_run(cluster, 5 * CLUSTER_S, write_op_is_done, &write_op));
    cr_assert_eq(write_op.err, TL_OK, "%s", tl_err_text(write_op.err));
    cr_assert_eq(cluster_leader(cluster), leader);
    cr_assert_eq(term_of(&cluster->sites[leader]), term);
    cluster_destroy(cluster);
}

Test(node_disk, a_follower_whose_disk_hangs_does_not_campaign)
{
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    uint32_t leader = cluster_form(cluster);
    struct site *stalled = &cluster->sites[(leader + 1) % 3];
    struct write_op write_op;
    stalled->holds_log = true;
    cr_assert_eq(write_op_start(&write_op, &cluster->sites[leader],
                                write_op_entry("k", "v", false, 0, 0), 5 * CLUSTER_S),
                 TL_OK);
    cr_assert(cluster_run(cluster, 5 * CLUSTER_S, write_op_is_done, &write_op));
    cr_assert_eq(write_op.err, TL_OK);
    cluster_pass(cluster, CLUSTER_S);
    site_kill(&cluster->sites[leader]);
    cluster_pass(cluster, 3 * CLUSTER_S);
    struct node_group_status status;
    site_status(stalled, &status);
    cr_assert_eq(status.raft.role, RAFT_FOLLOWER);
    cr_assert_eq(status.raft.elections_started_count, 0);
    cluster_destroy(cluster);
}

Test(node_disk, the_age_of_a_hanging_commit_is_known_to_every_member)
{
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    uint32_t leader = cluster_form(cluster);
    struct site *stalled = &cluster->sites[(leader + 1) % 3];
    stalled->holds_log = true;
    cr_assert_eq(site_put(&cluster->sites[leader], "k", "v", NULL), TL_OK);
    cluster_pass(cluster, 800 * CLUSTER_MS);
    struct node_status status;
    node_get_status(stalled->node, &status);
    cr_assert(status.is_log_commit_slow);
    cr_assert_gt(status.log_commit_age_ms, 500);
    cr_assert_eq(node_get_metrics(stalled->node)->log_commits_slow_count, 1);
    node_get_status(cluster->sites[leader].node, &status);
    cr_assert_not(status.is_log_commit_slow);
    bool is_reported = false;
    for (uint32_t i = 0; i < status.members_count; i++) {
        bool is_it = store_id_raft(&status.members[i].store_id) == stalled->id;
        if (is_it) is_reported = status.member_log_commit_age_ms[i] > 500;
        if (!is_it) cr_assert_lt(status.member_log_commit_age_ms[i], 100);
    }
    cr_assert(is_reported);
    stalled->holds_log = false;
    cluster_pass(cluster, CLUSTER_S);
    node_get_status(stalled->node, &status);
    cr_assert_not(status.is_log_commit_slow);
    cr_assert_eq(node_get_metrics(stalled->node)->log_commits_slow_count, 1);
    cluster_destroy(cluster);
}
