/* Tests of members' status reports, failure detection, and waiting for membership changes. */

#include <stdio.h>

#include "node_cluster.h"
#include "tests/lib/unit.h"

TestSuite(node_report, .timeout = 600);

static bool is_up(const struct site *at, const struct site *about)
{
    struct node_status status;
    node_get_status(at->node, &status);
    for (uint32_t i = 0; i < status.members_count; i++) {
        if (store_id_raft(&status.members[i].store_id) == about->id) return status.member_is_up[i];
    }
    cr_assert_fail("%s is no member", about->address);
    return false;
}

/* ---- status reports between members ---- */

Test(node_report, followers_hear_each_other_ten_times_a_second)
{
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    uint32_t leader = cluster_form(cluster);
    struct site *follower = &cluster->sites[(leader + 1) % CLUSTER_NODES];
    struct site *other = &cluster->sites[(leader + 2) % CLUSTER_NODES];
    cluster_pass(cluster, CLUSTER_S);
    uint32_t reports_count = follower->reports_count;
    cluster_pass(cluster, 10 * CLUSTER_S);
    reports_count = follower->reports_count - reports_count;
    cr_assert_geq(reports_count, 2 * 66, "%u", reports_count);
    cr_assert_leq(reports_count, 2 * 134, "%u", reports_count);
    cr_assert(is_up(follower, other));
    cluster_destroy(cluster);
}

Test(node_report, a_node_alone_is_not_kept_awake)
{
    struct cluster *cluster = cluster_create(1);
    cluster_form(cluster);
    cluster_pass(cluster, 10 * CLUSTER_S);
    cr_assert_eq(cluster->sites[0].reports_count, 0);
    cr_assert(is_up(&cluster->sites[0], &cluster->sites[0]));
    cluster_destroy(cluster);
}

/* ---- detecting which members are up ---- */

Test(node_report, a_member_that_is_silent_is_up_for_five_seconds)
{
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    cluster_form(cluster);
    struct site *silent = &cluster->sites[2];
    cluster_pass(cluster, CLUSTER_S);
    silent->is_mute = true; /* Silence a member without closing its connections. */
    cluster_pass(cluster, 4800 * CLUSTER_MS);
    cr_assert(is_up(&cluster->sites[0], silent));
    cr_assert(is_up(&cluster->sites[1], silent));
    cluster_pass(cluster, 300 * CLUSTER_MS);
    cr_assert_not(is_up(&cluster->sites[0], silent));
    cr_assert_not(is_up(&cluster->sites[1], silent));
    cr_assert(is_up(silent, silent));
    cr_assert(is_up(silent, &cluster->sites[0]), "it hears the others");
    silent->is_mute = false;
    cluster_pass(cluster, 300 * CLUSTER_MS);
    cr_assert(is_up(&cluster->sites[0], silent));
    cr_assert(is_up(&cluster->sites[1], silent));
    cluster_destroy(cluster);
}

Test(node_report, a_member_that_refuses_connections_is_up_for_a_second)
{
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    cluster_form(cluster);
    struct site *ended = &cluster->sites[2];
    cluster_pass(cluster, CLUSTER_S);
    site_kill(ended);
    cluster_pass(cluster, 800 * CLUSTER_MS);
    cr_assert(is_up(&cluster->sites[0], ended), "it may be on its way back");
    cluster_pass(cluster, 300 * CLUSTER_MS);
    cr_assert_not(is_up(&cluster->sites[0], ended));
    cr_assert_not(is_up(&cluster->sites[1], ended));
    site_start(ended);
    cluster_pass(cluster, 500 * CLUSTER_MS);
    cr_assert(is_up(&cluster->sites[0], ended));
    cr_assert(is_up(&cluster->sites[1], ended));
    cluster_destroy(cluster);
}

Test(node_report, one_line_says_that_a_member_has_gone_and_one_that_it_is_back)
{
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    cluster_form(cluster);
    cluster_pass(cluster, 10 * CLUSTER_S);
    cr_assert_eq(cluster->sites[0].gone_count, 0, "all are there");
    site_kill(&cluster->sites[2]);
    cluster_pass(cluster, 30 * CLUSTER_S);
    site_start(&cluster->sites[2]);
    cluster_pass(cluster, 10 * CLUSTER_S);
    for (uint32_t i = 0; i < 2; i++) {
        cr_assert_eq(cluster->sites[i].gone_count, 1, "%u", cluster->sites[i].gone_count);
        cr_assert_eq(cluster->sites[i].back_count, 1, "%u", cluster->sites[i].back_count);
    }
    cluster_destroy(cluster);
}

/* ---- waiting for membership changes to complete ---- */

static void start(struct request *request, struct site *at, enum node_change_kind kind,
                  const struct site *about)
{
    uint64_t now_ns = at->cluster->now_ns;
    struct node_change change = {
        .kind = kind,
        .deadline_ns = now_ns + 5 * CLUSTER_S,
        .await_until_ns = now_ns + 60 * CLUSTER_S,
        .is_older_api = true,
    };
    cr_assert_eq(request_change(request, at, change, about), TL_OK);
}

static struct node_change_report await(struct request *request, struct site *at, uint64_t span_ns)
{
    cr_assert(cluster_run(at->cluster, span_ns, request_is_over, request), "it hangs");
    cr_assert_eq(request->err, TL_OK, "%s", tl_err_text(request->err));
    cr_assert_eq(request->calls_count, 1);
    return request->change.report;
}

/* Expects that every running node has `count` members, all of them up and voters. */
static void expect_members(const struct cluster *cluster, uint32_t count)
{
    for (uint32_t i = 0; i < CLUSTER_SITES; i++) {
        if (cluster->sites[i].node == NULL) continue;
        struct node_status status;
        node_get_status(cluster->sites[i].node, &status);
        cr_assert_eq(status.members_count, count, "%s", cluster->sites[i].address);
        for (uint32_t k = 0; k < count; k++) {
            cr_assert_eq(status.member_roles[k], MEMBER_ACTIVE);
            cr_assert(status.member_is_up[k]);
        }
    }
}

Test(node_report, an_awaited_addition_ends_when_every_node_knows_the_voter)
{
    /* Request the membership change at each node in turn, to cover leader and followers. */
    for (uint32_t asked = 0; asked < CLUSTER_NODES; asked++) {
        struct cluster *cluster = cluster_create(CLUSTER_NODES);
        cluster_form(cluster);
        struct site *joiner = &cluster->sites[3];
        site_wait_to_be_added(joiner);
        site_start(joiner);
        struct request request;
        start(&request, &cluster->sites[asked], NODE_CHANGE_ADD, joiner);
        struct node_change_report report = await(&request, &cluster->sites[asked], 10 * CLUSTER_S);
        cr_assert(report.is_changed);
        cr_assert(report.is_complete);
        expect_members(cluster, 4);
        start(&request, &cluster->sites[asked], NODE_CHANGE_ADD, joiner);
        report = await(&request, &cluster->sites[asked], CLUSTER_S);
        cr_assert_not(report.is_changed, "it is so already");
        cr_assert(report.is_complete);
        cluster_destroy(cluster);
    }
}

Test(node_report, an_awaited_addition_waits_for_a_node_that_has_yet_to_start)
{
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    cluster_form(cluster);
    struct site *joiner = &cluster->sites[3];
    site_wait_to_be_added(joiner);
    struct request request;
    start(&request, &cluster->sites[0], NODE_CHANGE_ADD, joiner);
    cluster_pass(cluster, 3 * CLUSTER_S);
    cr_assert_eq(request.calls_count, 0);
    site_start(joiner);
    struct node_change_report report = await(&request, &cluster->sites[0], 10 * CLUSTER_S);
    cr_assert(report.is_changed && report.is_complete);
    expect_members(cluster, 4);
    cluster_destroy(cluster);
}

Test(node_report, an_address_without_a_node_is_reported_at_the_deadline)
{
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    cluster_form(cluster);
    struct request request;
    start(&request, &cluster->sites[0], NODE_CHANGE_ADD, &cluster->sites[3]);
    cluster_pass(cluster, 4500 * CLUSTER_MS);
    cr_assert_eq(request.calls_count, 0);
    struct node_change_report report = await(&request, &cluster->sites[0], CLUSTER_S);
    cr_assert_str_eq(report.refusal_code, "node_unreachable");
    cr_assert_not(report.is_complete);
    cluster_destroy(cluster);
}

/* Adding an existing member that is down waits until the member returns or the request times
 * out. */
Test(node_report, an_awaited_addition_of_a_member_that_is_down_waits_for_it)
{
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    cluster_form(cluster);
    struct site *ended = &cluster->sites[2];
    site_kill(ended);
    cluster_pass(cluster, 2 * CLUSTER_S);
    struct request request;
    start(&request, &cluster->sites[0], NODE_CHANGE_ADD, ended);
    struct node_change_report report = await(&request, &cluster->sites[0], 6 * CLUSTER_S);
    cr_assert_str_eq(report.refusal_code, "node_unreachable");
    start(&request, &cluster->sites[0], NODE_CHANGE_ADD, ended);
    cluster_pass(cluster, CLUSTER_S);
    site_start(ended);
    report = await(&request, &cluster->sites[0], 4 * CLUSTER_S);
    cr_assert_null(report.refusal);
    cr_assert(report.is_complete);
    expect_members(cluster, 3);
    cluster_destroy(cluster);
}

/* An isolated member counts as up for five seconds but cannot learn of a membership change. The
 * change therefore completes only when that member counts as down or returns. */
Test(node_report, an_awaited_addition_waits_for_every_member_that_is_up)
{
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    uint32_t leader = cluster_form(cluster);
    uint32_t away = (leader + 1) % CLUSTER_NODES;
    struct site *joiner = &cluster->sites[3];
    site_wait_to_be_added(joiner);
    site_start(joiner);
    cluster_pass(cluster, CLUSTER_S);
    cluster_isolate(cluster, away);
    struct request request;
    start(&request, &cluster->sites[leader], NODE_CHANGE_ADD, joiner);
    cluster_pass(cluster, 3 * CLUSTER_S);
    cr_assert_eq(request.calls_count, 0);
    cluster_heal(cluster);
    struct node_change_report report = await(&request, &cluster->sites[leader], 10 * CLUSTER_S);
    cr_assert(report.is_complete);
    expect_members(cluster, 4);
    cluster_destroy(cluster);
}

Test(node_report, an_awaited_removal_ends_when_the_member_is_gone)
{
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    uint32_t leader = cluster_form(cluster);
    struct site *gone = &cluster->sites[(leader + 1) % CLUSTER_NODES];
    struct site *asked = &cluster->sites[(leader + 2) % CLUSTER_NODES];
    struct request request;
    start(&request, asked, NODE_CHANGE_REMOVE, gone);
    struct node_change_report report = await(&request, asked, 20 * CLUSTER_S);
    cr_assert(report.is_changed && report.is_complete);
    site_kill(gone);
    struct node_status status;
    node_get_status(asked->node, &status);
    cr_assert_eq(status.members_count, 2);
    start(&request, asked, NODE_CHANGE_REMOVE, gone);
    report = await(&request, asked, CLUSTER_S);
    cr_assert_not(report.is_changed, "there is none any more");
    cr_assert(report.is_complete);
    cluster_destroy(cluster);
}

/* A node that removes itself from the cluster must respond before its process exits. */
Test(node_report, a_node_that_is_asked_to_remove_itself_replies)
{
    for (uint32_t asked = 0; asked < CLUSTER_NODES; asked++) {
        struct cluster *cluster = cluster_create(CLUSTER_NODES);
        cluster_form(cluster);
        struct site *site = &cluster->sites[asked];
        struct request request;
        start(&request, site, NODE_CHANGE_REMOVE, site);
        cr_assert(await(&request, site, 20 * CLUSTER_S).is_complete);
        cluster_pass(cluster, 5 * CLUSTER_S);
        cr_assert_eq(site->exit_code, 3);
        cluster_destroy(cluster);
    }
}

Test(node_report, an_awaited_change_that_is_not_complete_in_time_goes_on)
{
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    cluster_form(cluster);
    struct site *joiner = &cluster->sites[3];
    site_wait_to_be_added(joiner);
    /* Drop the new node's Raft messages, so that it can be added but cannot catch up. */
    joiner->is_raft_mute = true;
    site_start(joiner);
    struct request request;
    start(&request, &cluster->sites[0], NODE_CHANGE_ADD, joiner);
    cluster_pass(cluster, 59 * CLUSTER_S);
    cr_assert_eq(request.calls_count, 0);
    struct node_change_report report = await(&request, &cluster->sites[0], 2 * CLUSTER_S);
    cr_assert(report.is_changed);
    cr_assert_not(report.is_complete);
    joiner->is_raft_mute = false;
    /* Reconnect, so that the joining node reports its log position again. */
    for (uint32_t i = 0; i < CLUSTER_NODES; i++) {
        cluster_flap(cluster, i, joiner->place, PEER_CLASS_RAFT);
    }
    start(&request, &cluster->sites[0], NODE_CHANGE_ADD, joiner);
    cr_assert(await(&request, &cluster->sites[0], 20 * CLUSTER_S).is_complete);
    expect_members(cluster, 4);
    cluster_destroy(cluster);
}

Test(node_report, awaited_changes_are_cancelled_and_end_with_the_node)
{
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    cluster_form(cluster);
    struct site *site = &cluster->sites[0];
    struct site *joiner = &cluster->sites[3];
    site_wait_to_be_added(joiner);
    joiner->is_raft_mute = true;
    struct request resting, following[2];
    start(&resting, site, NODE_CHANGE_ADD, joiner);
    cluster_pass(cluster, CLUSTER_S);
    node_change_cancel(site->node, &resting.change);
    site_start(joiner);
    for (uint32_t i = 0; i < 2; i++) start(&following[i], site, NODE_CHANGE_ADD, joiner);
    cluster_pass(cluster, 2 * CLUSTER_S);
    node_change_cancel(site->node, &following[0].change);
    node_stop(site->node);
    struct node_change_report report = await(&following[1], site, CLUSTER_S);
    cr_assert_not(report.is_complete);
    cr_assert_eq(following[0].calls_count + resting.calls_count, 0);
    cluster_destroy(cluster);
}

static struct request both[2];

static void on_done_cancel_other(struct node_change *change, enum tl_err err)
{
    struct request *request = TL_CONTAINER_OF(change, struct request, change);
    cr_assert_eq(err, TL_OK);
    request->calls_count++;
    node_change_cancel(change->node, &both[request == &both[0]].change);
}

/* When two membership changes end in the same event loop iteration, the callback of the first may
 * cancel the second. */
Test(node_report, a_completed_change_may_cancel_the_next_one)
{
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    cluster_form(cluster);
    struct site *site = &cluster->sites[0];
    struct site *joiner = &cluster->sites[3];
    site_wait_to_be_added(joiner);
    /* Stall the joining node, so that the membership changes stay pending. */
    joiner->is_raft_mute = true;
    site_start(joiner);
    for (uint32_t i = 0; i < 2; i++) {
        start(&both[i], site, NODE_CHANGE_ADD, joiner);
        both[i].change.on_done = on_done_cancel_other;
    }
    cluster_pass(cluster, 2 * CLUSTER_S);
    cr_assert_eq(both[0].calls_count + both[1].calls_count, 0);
    node_stop(site->node);
    cluster_pass(cluster, CLUSTER_S);
    cr_assert_eq(both[0].calls_count + both[1].calls_count, 1);
    cluster_destroy(cluster);
}

Test(node_report, awaited_changes_are_counted)
{
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    cluster_form(cluster);
    struct site *site = &cluster->sites[0];
    struct site *joiner = &cluster->sites[3];
    site_wait_to_be_added(joiner);
    static struct request requests[NODE_CHANGES_MAX + 1];
    for (uint32_t i = 0; i < NODE_CHANGES_MAX; i++) {
        start(&requests[i], site, NODE_CHANGE_ADD, joiner);
        cluster_pass(cluster, 10 * CLUSTER_MS);
    }
    struct request *last = &requests[NODE_CHANGES_MAX];
    *last = requests[0];
    cr_assert_eq(node_change(site->node, &last->change), TL_ERR_FULL);
    cluster_pass(cluster, 6 * CLUSTER_S);
    for (uint32_t i = 0; i < NODE_CHANGES_MAX; i++) cr_assert_eq(requests[i].calls_count, 1);
    start(last, site, NODE_CHANGE_ADD, joiner);
    cluster_destroy(cluster);
}
