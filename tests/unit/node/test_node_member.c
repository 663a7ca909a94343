/* Tests of adding members, removing members, and members that return with empty disks. */

#include <stdio.h>

#include "node_cluster.h"
#include "tests/lib/unit.h"

/* ---- expected states of a cluster ---- */

static struct raft_conf conf_of(struct site *site, raft_group group)
{
    struct node_group_status status;
    node_get_group_status(site->node, group, &status);
    return status.raft.is_conf_committed ? status.raft.conf : (struct raft_conf){};
}

/* An expected membership: the listed nodes are the only members and the only voters of the metadata
 * and data Raft groups, with no learner and no joint configuration. */
struct goal {
    struct cluster *cluster;
    uint32_t places[CLUSTER_SITES];
    uint32_t count;
};

static bool is_in(const struct node_status *status)
{
    return status->members_count > 0;
}

static bool conf_matches_goal(const struct goal *goal, const struct raft_conf *conf)
{
    if (conf->voters_count != goal->count || conf->learners_count > 0) return false;
    if (conf->outgoing_count > 0) return false;
    for (uint32_t i = 0; i < goal->count; i++) {
        const struct site *site = &goal->cluster->sites[goal->places[i]];
        if (!raft_conf_is_voter(conf, site->id)) return false;
    }
    return true;
}

static bool is_goal_reached(void *context)
{
    const struct goal *goal = context;
    for (uint32_t i = 0; i < goal->count; i++) {
        struct site *site = &goal->cluster->sites[goal->places[i]];
        if (site->node == NULL) continue;
        struct node_status status;
        node_get_status(site->node, &status);
        if (!is_in(&status) || status.members_count != goal->count) return false;
        for (raft_group group = 0; group < status.groups_count; group++) {
            struct raft_conf conf = conf_of(site, group);
            if (!conf_matches_goal(goal, &conf)) return false;
        }
    }
    return true;
}

static bool await_goal(const struct goal *goal, uint64_t span_ns)
{
    return cluster_run(goal->cluster, span_ns, is_goal_reached, (void *)goal);
}

static void request_start(struct request *request, struct site *site, enum node_change_kind kind,
                          const struct site *about, bool is_dry_run)
{
    struct node_change change = {
        .kind = kind,
        .is_dry_run = is_dry_run,
        .deadline_ns = site->cluster->now_ns + 5 * CLUSTER_S,
    };
    cr_assert_eq(request_change(request, site, change, about), TL_OK);
}

static struct node_change_report change(struct site *site, enum node_change_kind kind,
                                        const struct site *about, bool is_dry_run)
{
    struct request request;
    request_start(&request, site, kind, about, is_dry_run);
    cr_assert(cluster_run(site->cluster, 10 * CLUSTER_S, request_is_over, &request), "it hangs");
    cr_assert_eq(request.err, TL_OK, "%s", tl_err_text(request.err));
    return request.change.report;
}

static void put_many(struct site *site, uint32_t first, uint32_t count)
{
    for (uint32_t i = first; i < first + count; i++) {
        char key[32];
        snprintf(key, sizeof key, "key-%u", i);
        cr_assert_eq(site_put(site, key, key, NULL), TL_OK);
    }
}

static void expect_many(struct site *site, uint32_t count)
{
    cluster_pass(site->cluster, CLUSTER_S);
    for (uint32_t i = 0; i < count; i++) {
        char key[32];
        snprintf(key, sizeof key, "key-%u", i);
        cr_assert_str_eq(site_get(site, key), key);
    }
}

static struct cluster *formed(void)
{
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    cluster_form(cluster);
    return cluster;
}

/* ---- adding nodes ---- */

Test(node_member, a_node_that_joins_gets_everything_and_votes)
{
    struct cluster *cluster = formed();
    put_many(&cluster->sites[0], 0, 50);
    site_join(&cluster->sites[3], &cluster->sites[1]);
    site_start(&cluster->sites[3]);
    const struct goal four = {.cluster = cluster, .places = {0, 1, 2, 3}, .count = 4};
    cr_assert(await_goal(&four, 10 * CLUSTER_S));
    site_join(&cluster->sites[4], &cluster->sites[3]);
    site_start(&cluster->sites[4]);
    const struct goal five = {.cluster = cluster, .places = {0, 1, 2, 3, 4}, .count = 5};
    cr_assert(await_goal(&five, 10 * CLUSTER_S));
    expect_many(&cluster->sites[4], 50);
    cr_assert(cluster_is_ready(cluster));
    cluster_destroy(cluster);
}

/* A node that joins after log compaction learns the members and the Raft configuration from a
 * snapshot. */
Test(node_member, a_node_that_joins_after_a_compaction_gets_a_snapshot)
{
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    cluster_compact_early(cluster);
    cluster_form(cluster);
    for (uint32_t round = 0; round < 8; round++) {
        put_many(&cluster->sites[0], round * 50, 50);
        cluster_pass(cluster, 100 * CLUSTER_MS);
    }
    for (uint32_t place = 3; place < 5; place++) {
        struct site *joiner = &cluster->sites[place];
        site_join(joiner, &cluster->sites[1]);
        site_start(joiner);
        struct goal all = {.cluster = cluster, .places = {0, 1, 2, 3, 4}, .count = place + 1};
        cr_assert(await_goal(&all, 20 * CLUSTER_S));
        cr_assert_geq(node_get_metrics(joiner->node)->snapshots_installed_count, 1);
        expect_many(joiner, 400);
        site_kill(joiner);
        site_start(joiner);
        cr_assert(await_goal(&all, 20 * CLUSTER_S));
    }
    cr_assert(cluster_run(cluster, 10 * CLUSTER_S, cluster_is_ready, cluster));
    cluster_destroy(cluster);
}

Test(node_member, a_node_that_joins_and_dies_at_once_goes_on_where_it_was)
{
    struct cluster *cluster = formed();
    put_many(&cluster->sites[0], 0, 20);
    site_join(&cluster->sites[3], &cluster->sites[1]);
    const struct goal four = {.cluster = cluster, .places = {0, 1, 2, 3}, .count = 4};
    for (uint32_t i = 0; i < 40 && !is_goal_reached((void *)&four); i++) {
        site_start(&cluster->sites[3]);
        cluster_pass(cluster, (i + 1) * 20 * CLUSTER_MS);
        site_kill(&cluster->sites[3]);
    }
    site_start(&cluster->sites[3]);
    cr_assert(await_goal(&four, 10 * CLUSTER_S));
    expect_many(&cluster->sites[3], 20);
    cluster_destroy(cluster);
}

/* If the node that received a membership change goes down, the next leader must continue the
 * change. */
Test(node_member, changes_go_on_through_restarts_of_everyone)
{
    struct cluster *cluster = formed();
    site_join(&cluster->sites[3], &cluster->sites[0]);
    site_start(&cluster->sites[3]);
    const struct goal four = {.cluster = cluster, .places = {0, 1, 2, 3}, .count = 4};
    for (uint32_t i = 0; i < 60 && !is_goal_reached((void *)&four); i++) {
        cluster_pass(cluster, (i + 1) * 15 * CLUSTER_MS);
        for (uint32_t k = 0; k < 4; k++) {
            if ((i + k) % 4 != 0) site_kill(&cluster->sites[k]);
        }
        for (uint32_t k = 0; k < 4; k++) {
            if (cluster->sites[k].node == NULL) site_start(&cluster->sites[k]);
        }
    }
    cr_assert(await_goal(&four, 20 * CLUSTER_S));
    cluster_destroy(cluster);
}

/* Crashes a cluster while it grows from one member to two. Once the new voter is in the log,
 * nothing can commit without it, so the first member must still know its address after the
 * crash. */
static void grow_to_two_and_crash(uint64_t after_ns, bool is_all)
{
    struct cluster *cluster = cluster_create(1);
    cluster_form(cluster);
    site_join(&cluster->sites[1], &cluster->sites[0]);
    site_start(&cluster->sites[1]);
    cluster_pass(cluster, after_ns);
    site_kill(&cluster->sites[0]);
    if (is_all) {
        site_kill(&cluster->sites[1]);
        site_start(&cluster->sites[1]);
    }
    site_start(&cluster->sites[0]);
    const struct goal two = {.cluster = cluster, .places = {0, 1}, .count = 2};
    cr_assert(await_goal(&two, 20 * CLUSTER_S), "after %llu ms, %s",
              (unsigned long long)(after_ns / CLUSTER_MS), is_all ? "both" : "the first");
    cr_assert(cluster_run(cluster, 10 * CLUSTER_S, cluster_is_ready, cluster));
    cluster_destroy(cluster);
}

Test(node_member, one_becomes_two_whatever_crashes_when)
{
    for (uint32_t i = 1; i <= 12; i++) {
        grow_to_two_and_crash(i * 40 * CLUSTER_MS, false);
        grow_to_two_and_crash(i * 40 * CLUSTER_MS, true);
    }
    grow_to_two_and_crash(2 * CLUSTER_S, false);
    grow_to_two_and_crash(2 * CLUSTER_S, true);
}

Test(node_member, an_operator_adds_a_node_that_waits)
{
    struct cluster *cluster = formed();
    struct site *joiner = &cluster->sites[3];
    /* Point the new node at a dead address, so that it cannot join until an operator adds it. */
    site_join(joiner, &cluster->sites[4]);
    site_start(joiner);
    cluster_pass(cluster, CLUSTER_S);
    struct node_change_report report = change(&cluster->sites[1], NODE_CHANGE_ADD, joiner, true);
    cr_assert(report.is_changed);
    cr_assert_eq(report.can_lose_before, 1);
    cr_assert_eq(report.can_lose_after, 1);
    cluster_pass(cluster, 2 * CLUSTER_S);
    cr_assert_eq(conf_of(&cluster->sites[0], 0).voters_count, 3, "it was only asked about");
    report = change(&cluster->sites[1], NODE_CHANGE_ADD, joiner, false);
    cr_assert(report.is_changed);
    cr_assert_eq(report.epoch, 1);
    const struct goal four = {.cluster = cluster, .places = {0, 1, 2, 3}, .count = 4};
    cr_assert(await_goal(&four, 10 * CLUSTER_S));
    report = change(&cluster->sites[2], NODE_CHANGE_ADD, joiner, false);
    cr_assert_not(report.is_changed, "it is so already");
    cr_assert_null(report.refusal);
    cluster_destroy(cluster);
}

Test(node_member, a_node_that_waits_to_be_added_asks_no_other_and_forms_nothing)
{
    struct cluster *cluster = formed();
    struct site *joiner = &cluster->sites[3];
    site_wait_to_be_added(joiner);
    for (uint32_t i = 0; i < 2; i++) {
        site_start(joiner);
        cluster_pass(cluster, 5 * CLUSTER_S);
        struct node_status status;
        node_get_status(joiner->node, &status);
        cr_assert_eq(status.stage, NODE_STAGE_BOOTSTRAP);
        cr_assert_neq(strstr(status.waits_for, "waiting to be added"), NULL, "%s",
                      status.waits_for);
        cr_assert_eq(joiner->asks_count, 0);
        if (i == 0) site_kill(joiner);
    }
    put_many(&cluster->sites[0], 0, 20);
    cr_assert(change(&cluster->sites[1], NODE_CHANGE_ADD, joiner, false).is_changed);
    const struct goal four = {.cluster = cluster, .places = {0, 1, 2, 3}, .count = 4};
    cr_assert(await_goal(&four, 10 * CLUSTER_S));
    expect_many(joiner, 20);
    for (uint32_t i = 0; i < 2; i++) {
        site_kill(joiner);
        if (i == 1) site_empty_disk(joiner);
        site_start(joiner);
        cr_assert(await_goal(&four, 60 * CLUSTER_S), "its address is known");
        expect_many(joiner, 20);
    }
    cluster_destroy(cluster);
}

Test(node_member, adding_a_node_that_does_not_reply_is_refused)
{
    struct cluster *cluster = formed();
    struct node_change_report report =
        change(&cluster->sites[1], NODE_CHANGE_ADD, &cluster->sites[4], false);
    cr_assert_not(report.is_changed);
    cr_assert_str_eq(report.refusal_code, "node_unreachable");
    cr_assert_eq(report.can_lose_before, 1, "as it is");
    cr_assert_eq(report.can_lose_after, 1);
    cr_assert(change(&cluster->sites[1], NODE_CHANGE_REMOVE, &cluster->sites[2], false).is_changed);
    report = change(&cluster->sites[1], NODE_CHANGE_ADD, &cluster->sites[4], true);
    cr_assert_str_eq(report.refusal_code, "node_unreachable");
    cr_assert_geq(report.epoch, 1);
    cr_assert_eq(report.can_lose_before, 0);
    cluster_destroy(cluster);
}

Test(node_member, a_voter_under_another_peer_port_is_refused)
{
    struct cluster *cluster = formed();
    struct site about = {.address = ""};
    memcpy(about.address, cluster->sites[2].address, sizeof about.address);
    snprintf(about.peer_address, sizeof about.peer_address, "127.0.0.1:7");
    struct node_change_report report = change(&cluster->sites[1], NODE_CHANGE_ADD, &about, false);
    cr_assert_not(report.is_changed);
    cr_assert_str_eq(report.refusal_code, "other_peer_port");
    cr_assert_eq(report.can_lose_after, 1);
    report = change(&cluster->sites[1], NODE_CHANGE_ADD, &cluster->sites[2], false);
    cr_assert_null(report.refusal_code, "it is so already");
    cluster_destroy(cluster);
}

Test(node_member, adding_a_member_of_another_cluster_is_refused)
{
    struct cluster *cluster = formed();
    struct site *other = &cluster->sites[4];
    site_join(other, &cluster->sites[0]);
    other->options.join = NULL;
    site_start(other);
    cluster_pass(cluster, CLUSTER_S);
    struct node_change_report report = change(&cluster->sites[1], NODE_CHANGE_ADD, other, false);
    cr_assert_str_eq(report.refusal_code, "other_cluster");
    cluster_destroy(cluster);
}

/* A removed node cannot be added again with its old data directory, even if it has not learned of
 * its removal. */
Test(node_member, adding_a_store_of_this_cluster_that_is_no_member_is_refused)
{
    struct cluster *cluster = formed();
    struct site *gone = &cluster->sites[2];
    cluster_isolate(cluster, 2);
    cr_assert(change(&cluster->sites[0], NODE_CHANGE_REMOVE, gone, false).is_changed);
    cluster_pass(cluster, 5 * CLUSTER_S);
    cr_assert_eq(gone->exit_code, 0, "it has not heard of it");
    cluster_heal(cluster);
    struct node_change_report report = change(&cluster->sites[0], NODE_CHANGE_ADD, gone, false);
    cr_assert_str_eq(report.refusal_code, "store_removed");
    cluster_destroy(cluster);
}

/* ---- removing nodes ---- */

static void expect_removal_of(struct cluster *cluster, uint32_t place)
{
    struct site *asked = &cluster->sites[(place + 1) % CLUSTER_NODES];
    struct goal two = {.cluster = cluster, .count = 0};
    for (uint32_t i = 0; i < CLUSTER_NODES; i++) {
        if (i != place) two.places[two.count++] = i;
    }
    struct node_change_report report =
        change(asked, NODE_CHANGE_REMOVE, &cluster->sites[place], false);
    cr_assert(report.is_changed, "%s", report.refusal);
    cr_assert_eq(report.can_lose_before, 1);
    cr_assert_eq(report.can_lose_after, 0);
    cr_assert(await_goal(&two, 10 * CLUSTER_S));
    cluster_pass(cluster, 5 * CLUSTER_S);
    cr_assert_eq(cluster->sites[place].exit_code, 3, "the removed node ends");
    cr_assert_eq(site_put(asked, "after", "1", NULL), TL_OK);
    site_kill(&cluster->sites[place]);
    enum tl_err err = site_try_start(&cluster->sites[place]);
    if (err == TL_OK) {
        cluster_pass(cluster, 5 * CLUSTER_S);
        cr_assert_eq(cluster->sites[place].exit_code, 3, "and again");
    } else {
        cr_assert_eq(err, TL_ERR_FOREIGN);
    }
}

Test(node_member, a_follower_is_removed)
{
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    expect_removal_of(cluster, (cluster_form(cluster) + 1) % CLUSTER_NODES);
    cluster_destroy(cluster);
}

Test(node_member, the_leader_is_removed_and_writes_go_on)
{
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    expect_removal_of(cluster, cluster_form(cluster));
    cluster_destroy(cluster);
}

Test(node_member, a_removal_that_would_lose_the_quorum_is_refused)
{
    struct cluster *cluster = formed();
    site_kill(&cluster->sites[2]);
    cluster_await_leader(cluster);
    struct node_change_report report =
        change(&cluster->sites[0], NODE_CHANGE_REMOVE, &cluster->sites[1], true);
    cr_assert_str_eq(report.refusal_code, "would_lose_quorum");
    cr_assert_eq(report.can_lose_before, 0);
    cr_assert_eq(report.can_lose_after, -1);
    report = change(&cluster->sites[0], NODE_CHANGE_REMOVE, &cluster->sites[1], false);
    cr_assert_str_eq(report.refusal_code, "would_lose_quorum");
    cr_assert_not(report.is_changed);
    report = change(&cluster->sites[0], NODE_CHANGE_REMOVE, &cluster->sites[2], false);
    cr_assert(report.is_changed, "the dead one can go");
    const struct goal two = {.cluster = cluster, .places = {0, 1}, .count = 2};
    cr_assert(await_goal(&two, 10 * CLUSTER_S));
    cluster_destroy(cluster);
}

/* Lets node 2 remove itself while its connection to node 1 is missing for half a second, as it may
 * be after node 2 has joined. Returns the result. */
static struct node_change_report remove_while_connecting(struct cluster *cluster, bool is_dry_run)
{
    struct request request;
    cluster_cut(cluster, 1, 2);
    request_start(&request, &cluster->sites[2], NODE_CHANGE_REMOVE, &cluster->sites[2], is_dry_run);
    cluster_pass(cluster, 500 * CLUSTER_MS);
    cluster_heal(cluster);

    cr_assert(cluster_run(cluster, 10 * CLUSTER_S, request_is_over, &request), "it hangs");
    cr_assert_eq(request.err, TL_OK, "%s", tl_err_text(request.err));
    return request.change.report;
}

/* Returns a cluster whose node 0 has founded it, and therefore leads all groups. */
static struct cluster *grown(uint32_t count)
{
    struct cluster *cluster = cluster_create(1);
    cluster_form(cluster);
    for (uint32_t i = 1; i < count; i++) {
        site_join(&cluster->sites[i], &cluster->sites[0]);
        site_start(&cluster->sites[i]);
    }
    const struct goal all = {.cluster = cluster, .places = {0, 1, 2, 3, 4}, .count = count};
    cr_assert(await_goal(&all, 10 * CLUSTER_S));
    return cluster;
}

Test(node_member, a_removal_waits_for_the_connection_to_a_voter_that_is_up)
{
    struct cluster *cluster = grown(3);
    struct node_change_report report = remove_while_connecting(cluster, true);
    cr_assert_null(report.refusal, "the dry run: %s", report.refusal);
    report = remove_while_connecting(cluster, false);
    cr_assert(report.is_changed, "%s", report.refusal);

    const struct goal two = {.cluster = cluster, .places = {0, 1}, .count = 2};
    cr_assert(await_goal(&two, 10 * CLUSTER_S));
    cluster_destroy(cluster);
}

Test(node_member, keeping_a_member_waits_for_the_connection_to_it)
{
    struct cluster *cluster = grown(3);
    struct site *first = &cluster->sites[0], *kept = &cluster->sites[1];
    cluster->sites[2].holds_log = true; /* The removal cannot end without this node. */
    cr_assert(change(first, NODE_CHANGE_REMOVE, kept, false).is_changed);

    struct request request;
    cluster_cut(cluster, 0, 1);
    request_start(&request, first, NODE_CHANGE_KEEP, kept, true);
    cluster_pass(cluster, 100 * CLUSTER_MS);
    cluster_heal(cluster);
    cr_assert(cluster_run(cluster, CLUSTER_S, request_is_over, &request), "it hangs");
    cr_assert_eq(request.err, TL_OK, "%s", tl_err_text(request.err));
    cr_assert(request.change.report.is_changed, "%s", request.change.report.refusal);
    cluster_destroy(cluster);
}

/* Only nodes 0 and 2 would remain of four voters. */
Test(node_member, a_voter_that_is_up_is_needed_before_it_has_connected)
{
    struct cluster *cluster = grown(5);
    site_kill(&cluster->sites[3]);
    site_kill(&cluster->sites[4]);

    struct request request;
    cluster_cut(cluster, 1, 2);
    request_start(&request, &cluster->sites[2], NODE_CHANGE_REMOVE, &cluster->sites[1], false);
    cluster_pass(cluster, 500 * CLUSTER_MS);
    cluster_heal(cluster);
    cr_assert(cluster_run(cluster, 10 * CLUSTER_S, request_is_over, &request), "it hangs");
    cr_assert_eq(request.err, TL_OK, "%s", tl_err_text(request.err));
    cr_assert_not(request.change.report.is_changed);
    cr_assert_str_eq(request.change.report.refusal_code, "would_lose_quorum");
    cluster_destroy(cluster);
}

/* The deadline comes before the voter counts as down. */
Test(node_member, a_removal_is_refused_in_time_if_the_connection_does_not_come)
{
    struct cluster *cluster = grown(3);
    struct site *last = &cluster->sites[2];
    struct node_change removal = {.kind = NODE_CHANGE_REMOVE,
                                  .deadline_ns = cluster->now_ns + 810 * CLUSTER_MS};
    struct request request;
    cluster_cut(cluster, 1, 2);
    cr_assert_eq(request_change(&request, last, removal, last), TL_OK);
    cr_assert(cluster_run(cluster, 700 * CLUSTER_MS, request_is_over, &request));
    cr_assert_eq(request.err, TL_OK, "%s", tl_err_text(request.err));
    cr_assert_str_eq(request.change.report.refusal_code, "would_lose_quorum");
    cluster_destroy(cluster);
}

/* Added members that never caught up are not voters, so the original node alone can commit their
 * removal. */
Test(node_member, those_that_were_added_and_never_came_can_be_removed)
{
    struct cluster *cluster = cluster_create(1);
    cluster_form(cluster);
    struct site *first = &cluster->sites[0];
    for (uint32_t i = 1; i < 3; i++) {
        site_join(&cluster->sites[i], first);
        cluster->sites[i].is_raft_mute = true;
        site_start(&cluster->sites[i]);
        cluster_pass(cluster, 2 * CLUSTER_S);
    }
    for (uint32_t i = 1; i < 3; i++) site_kill(&cluster->sites[i]);
    cr_assert_eq(conf_of(first, 0).voters_count, 1);
    struct node_change_report report = change(first, NODE_CHANGE_REMOVE, first, true);
    cr_assert_str_eq(report.refusal_code, "would_lose_quorum");
    for (uint32_t i = 1; i < 3; i++) {
        report = change(first, NODE_CHANGE_REMOVE, &cluster->sites[i], false);
        cr_assert(report.is_changed, "%s", report.refusal);
    }
    const struct goal one = {.cluster = cluster, .places = {0}, .count = 1};
    cr_assert(await_goal(&one, 10 * CLUSTER_S));
    cluster_destroy(cluster);
}

Test(node_member, removing_again_changes_nothing)
{
    struct cluster *cluster = formed();
    cr_assert(change(&cluster->sites[0], NODE_CHANGE_REMOVE, &cluster->sites[2], false).is_changed);
    struct node_change_report report =
        change(&cluster->sites[1], NODE_CHANGE_REMOVE, &cluster->sites[2], false);
    cr_assert_not(report.is_changed);
    cr_assert_null(report.refusal);
    cluster_pass(cluster, 5 * CLUSTER_S);
    report = change(&cluster->sites[1], NODE_CHANGE_REMOVE, &cluster->sites[2], false);
    cr_assert_not(report.is_changed);
    cr_assert_null(report.refusal);
    cluster_destroy(cluster);
}

Test(node_member, the_last_voter_cannot_be_removed)
{
    struct cluster *cluster = cluster_create(1);
    cluster_form(cluster);
    struct node_change_report report =
        change(&cluster->sites[0], NODE_CHANGE_REMOVE, &cluster->sites[0], false);
    cr_assert_str_eq(report.refusal_code, "last_voter");
    cluster_destroy(cluster);
}

Test(node_member, a_node_that_was_away_while_it_was_removed_hears_of_it)
{
    struct cluster *cluster = formed();
    site_kill(&cluster->sites[2]);
    cluster_await_leader(cluster);
    cr_assert(change(&cluster->sites[0], NODE_CHANGE_REMOVE, &cluster->sites[2], false).is_changed);
    cluster_pass(cluster, 5 * CLUSTER_S);
    site_start(&cluster->sites[2]);
    cluster_pass(cluster, 5 * CLUSTER_S);
    cr_assert_eq(cluster->sites[2].exit_code, 3);
    cluster_destroy(cluster);
}

/* Returns whether the node knows of four members. */
static bool knows_four(void *context)
{
    const struct site *site = context;
    struct node_status status;
    node_get_status(site->node, &status);
    return status.members_count == 4;
}

static bool is_member(void *context)
{
    struct node_status status;
    node_get_status(((struct site *)context)->node, &status);
    return is_in(&status);
}

/* A node that crashes just after joining knows only the founders, and is not in its own list. */
Test(node_member, a_node_that_knows_only_the_founder_learns_of_its_removal)
{
    struct cluster *cluster = cluster_create(1);
    struct site *founder = &cluster->sites[cluster_form(cluster)];
    struct site *away = &cluster->sites[1];
    site_join(away, founder);
    site_start(away);
    cr_assert(cluster_run(cluster, 10 * CLUSTER_S, is_member, away));
    site_kill(away);
    cr_assert(change(founder, NODE_CHANGE_REMOVE, away, false).is_changed);
    cluster_pass(cluster, 5 * CLUSTER_S);
    site_start(away);
    cluster_pass(cluster, 5 * CLUSTER_S);
    cr_assert_eq(away->exit_code, 3);
    cluster_destroy(cluster);
}

/* A node whose disk lists only members that have since left must find the cluster through its
 * configured join addresses. */
Test(node_member, a_node_whose_members_have_all_gone_asks_its_join_addresses)
{
    struct cluster *cluster = formed();
    struct site *last = &cluster->sites[3];
    struct site *away = &cluster->sites[4];
    site_join(last, &cluster->sites[0]);
    site_start(last);
    const struct goal four = {.cluster = cluster, .places = {0, 1, 2, 3}, .count = 4};
    cr_assert(await_goal(&four, 10 * CLUSTER_S));
    site_join(away, last);
    site_start(away);
    cr_assert(cluster_run(cluster, 10 * CLUSTER_S, is_member, away));
    site_kill(away);
    const uint32_t leaving[] = {4, 0, 1};
    for (uint32_t i = 0; i < TL_COUNT_OF(leaving); i++) {
        struct site *site = &cluster->sites[leaving[i]];
        struct node_change_report report = change(last, NODE_CHANGE_REMOVE, site, false);
        cr_assert(report.is_changed, "%s", report.refusal);
        cluster_pass(cluster, 10 * CLUSTER_S);
        if (site->node != NULL) site_kill(site);
    }
    site_kill(&cluster->sites[2]);
    site_start(away);
    cluster_pass(cluster, 5 * CLUSTER_S);
    cr_assert_eq(away->exit_code, 3, "it was removed, and has not heard it");
    cluster_destroy(cluster);
}

/* A member without a leader sends its member list to its peers, because it may need the vote of a
 * node that does not know it yet. */
Test(node_member, a_member_without_a_leader_sends_its_members_with_its_question)
{
    struct cluster *cluster = formed();
    struct site *away = &cluster->sites[2];
    cluster_isolate(cluster, 2);
    site_join(&cluster->sites[3], &cluster->sites[0]);
    site_start(&cluster->sites[3]);
    cr_assert(cluster_run(cluster, 10 * CLUSTER_S, knows_four, &cluster->sites[3]));
    cluster_pass(cluster, CLUSTER_S);
    cr_assert_not(knows_four(away));
    site_kill(&cluster->sites[0]);
    site_kill(&cluster->sites[1]);
    cluster_heal(cluster);
    cr_assert(cluster_run(cluster, 5 * CLUSTER_S, knows_four, away));
    cluster_destroy(cluster);
}

Test(node_member, a_node_that_was_away_while_the_others_changed_finds_them)
{
    struct cluster *cluster = formed();
    site_kill(&cluster->sites[2]);
    cluster_await_leader(cluster);
    for (uint32_t i = 3; i < 5; i++) {
        site_join(&cluster->sites[i], &cluster->sites[0]);
        site_start(&cluster->sites[i]);
    }
    const struct goal five = {.cluster = cluster, .places = {0, 1, 2, 3, 4}, .count = 5};
    cr_assert(await_goal(&five, 10 * CLUSTER_S));
    for (uint32_t i = 0; i < 2; i++) {
        struct node_change_report report =
            change(&cluster->sites[4], NODE_CHANGE_REMOVE, &cluster->sites[i], false);
        cr_assert(report.is_changed, "%s", report.refusal);
        cluster_pass(cluster, 10 * CLUSTER_S);
        site_kill(&cluster->sites[i]);
    }
    site_start(&cluster->sites[2]);
    const struct goal three = {.cluster = cluster, .places = {2, 3, 4}, .count = 3};
    cr_assert(await_goal(&three, 10 * CLUSTER_S));
    cr_assert(cluster_run(cluster, 10 * CLUSTER_S, cluster_is_ready, cluster));
    cluster_destroy(cluster);
}

/* ---- members that return with an empty disk ---- */

static void empty(struct site *site)
{
    site_kill(site);
    site_empty_disk(site);
    site_start(site);
}

Test(node_member, an_emptied_disk_takes_its_seat_after_ten_seconds)
{
    struct cluster *cluster = formed();
    put_many(&cluster->sites[0], 0, 30);
    for (uint32_t i = 0; i < CLUSTER_NODES; i++) {
        struct site *site = &cluster->sites[i];
        raft_id old = site->id;
        empty(site);
        cluster_pass(cluster, 8 * CLUSTER_S);
        struct site *other = &cluster->sites[(i + 1) % CLUSTER_NODES];
        struct raft_conf conf = conf_of(other, 1);
        cr_assert(raft_conf_is_voter(&conf, old), "the seat is its store's still");
        cr_assert_not(raft_conf_is_voter(&conf, site->id));
        cr_assert(raft_conf_is_member(&conf, site->id), "it learns meanwhile");
        const struct goal three = {.cluster = cluster, .places = {0, 1, 2}, .count = 3};
        cr_assert(await_goal(&three, 10 * CLUSTER_S), "site %u", i);
        expect_many(site, 30);
    }
    cluster_destroy(cluster);
}

static const char *waits_for(struct site *site)
{
    static struct node_status status;
    node_get_status(site->node, &status);
    return status.waits_for;
}

/* A node that has rejoined with an empty disk cannot be replaced at its address for ten seconds.
 * Otherwise repeated disk losses could keep it from ever becoming a voter. */
Test(node_member, a_store_that_came_for_a_seat_is_not_replaced_for_ten_seconds)
{
    struct cluster *cluster = formed();
    struct site *site = &cluster->sites[2];
    empty(site);
    cluster_pass(cluster, 2 * CLUSTER_S);
    raft_id first = site->id;
    for (uint32_t i = 0; i < 3; i++) {
        empty(site);
        cluster_pass(cluster, 2 * CLUSTER_S);
        cr_assert_neq(site->id, first);
        struct raft_conf conf = conf_of(&cluster->sites[0], 0);
        cr_assert(raft_conf_is_member(&conf, first));
        cr_assert_not(raft_conf_is_member(&conf, site->id));
        cr_assert_not_null(strstr(waits_for(site), "is alive"), "%s", waits_for(site));
    }
    const struct goal three = {.cluster = cluster, .places = {0, 1, 2}, .count = 3};
    cr_assert(await_goal(&three, 20 * CLUSTER_S));
    cluster_destroy(cluster);
}

Test(node_member, a_disk_emptied_twice_takes_its_seat_too)
{
    struct cluster *cluster = formed();
    put_many(&cluster->sites[0], 0, 30);
    for (uint32_t i = 0; i < 4; i++) {
        empty(&cluster->sites[2]);
        cluster_pass(cluster, (i + 1) * 500 * CLUSTER_MS);
    }
    const struct goal three = {.cluster = cluster, .places = {0, 1, 2}, .count = 3};
    cr_assert(await_goal(&three, 20 * CLUSTER_S));
    expect_many(&cluster->sites[2], 30);
    cluster_destroy(cluster);
}

Test(node_member, one_of_two_voters_cannot_be_replaced)
{
    struct cluster *cluster = cluster_create(2);
    cluster_form(cluster);
    empty(&cluster->sites[1]);
    cluster_pass(cluster, 15 * CLUSTER_S);
    cr_assert_not_null(strstr(waits_for(&cluster->sites[1]), "two voters"), "%s",
                       waits_for(&cluster->sites[1]));
    cluster_destroy(cluster);
}

/* If the second of two members loses its disk before it becomes a voter, the first member alone is
 * a quorum and can replace it. */
Test(node_member, a_disk_emptied_before_it_voted_is_replaced)
{
    struct cluster *cluster = cluster_create(1);
    cluster_form(cluster);
    struct site *first = &cluster->sites[0];
    struct site *site = &cluster->sites[1];
    site_join(site, first);
    site->is_raft_mute = true; /* Keep the new member from catching up. */
    site_start(site);
    cluster_pass(cluster, 2 * CLUSTER_S);
    struct raft_conf conf = conf_of(first, 0);
    cr_assert(raft_conf_is_member(&conf, site->id));
    cr_assert_eq(conf.voters_count, 1);
    site->is_raft_mute = false;
    empty(site);
    const struct goal two = {.cluster = cluster, .places = {0, 1}, .count = 2};
    cr_assert(await_goal(&two, 20 * CLUSTER_S), "%s", waits_for(site));
    cluster_destroy(cluster);
}

static bool has_two_voters(void *context)
{
    return conf_of(context, NODE_DATA_GROUP).voters_count == 2;
}

/* The second of two members cannot be replaced after a disk loss if it already votes in one Raft
 * group, because that group has lost its quorum. */
Test(node_member, a_disk_emptied_when_it_voted_in_one_group_cannot_be_replaced)
{
    struct cluster *cluster = cluster_create(1);
    cluster_form(cluster);
    struct site *first = &cluster->sites[0];
    struct site *site = &cluster->sites[1];
    site_join(site, first);
    site_start(site);
    cr_assert(cluster_run(cluster, 10 * CLUSTER_S, has_two_voters, first));
    cr_assert_eq(conf_of(first, 0).voters_count, 1);
    empty(site);
    cluster_pass(cluster, 5 * CLUSTER_S);
    cr_assert_not_null(strstr(waits_for(site), "two voters"), "%s", waits_for(site));
    cluster_destroy(cluster);
}

Test(node_member, two_emptied_disks_form_nothing)
{
    struct cluster *cluster = formed();
    put_many(&cluster->sites[0], 0, 10);
    cluster_pass(cluster, 6 * CLUSTER_S); /* Wait until the writes are flushed. */
    site_kill(&cluster->sites[0]);
    empty(&cluster->sites[1]);
    empty(&cluster->sites[2]);
    cluster_pass(cluster, 15 * CLUSTER_S);
    for (uint32_t i = 1; i < 3; i++) {
        struct node_status status;
        node_get_status(cluster->sites[i].node, &status);
        cr_assert_not(is_in(&status));
    }
    site_start(&cluster->sites[0]);
    cluster_pass(cluster, 5 * CLUSTER_S);
    cr_assert_not_null(strstr(waits_for(&cluster->sites[1]), "has no leader"), "%s",
                       waits_for(&cluster->sites[1]));
    expect_many(&cluster->sites[0], 10);
    cluster_destroy(cluster);
}

Test(node_member, a_second_store_under_a_live_address_is_refused)
{
    struct cluster *cluster = formed();
    struct site *second = &cluster->sites[4];
    site_join(second, &cluster->sites[0]);
    memcpy(second->address, cluster->sites[2].address, sizeof second->address);
    struct member view = {.address = ""};
    memcpy(view.address, second->address, sizeof second->address);
    memcpy(view.peer_address, cluster->sites[2].peer_address, sizeof second->peer_address);
    second->options.seeds = &view;
    second->options.peer_address = cluster->sites[2].peer_address;
    site_start(second);
    cluster_pass(cluster, 15 * CLUSTER_S);
    cr_assert_not_null(strstr(waits_for(second), "is alive"), "%s", waits_for(second));
    cr_assert_eq(conf_of(&cluster->sites[0], 0).learners_count, 0);
    cluster_destroy(cluster);
}

static void copy_dir(const char *from, const char *to)
{
    char command[600];
    snprintf(command, sizeof command, "rm -rf '%s' && cp -a '%s' '%s'", to, from, to);
    cr_assert_eq(system(command), 0);
}

/* Copies the node's data directory, lets the node acknowledge further entries, and kills it. */
static void make_old_copy(struct cluster *cluster, struct site *site, uint32_t leader,
                          char copy[256])
{
    snprintf(copy, 256, "%s.copy", site->dir);
    put_many(&cluster->sites[leader], 0, 10);
    site_kill(site);
    copy_dir(site->dir, copy);
    site_start(site);
    cluster_pass(cluster, CLUSTER_S);
    put_many(&cluster->sites[leader], 10, 10);
    cluster_pass(cluster, CLUSTER_S);
    cr_assert_eq(cluster->sites[leader].exit_code, 0);
    cr_assert_eq(site->exit_code, 0, "its own disk is taken");
    site_kill(site);
}

static void expect_refusal(struct cluster *cluster, struct site *site)
{
    site_start(site);
    cluster_pass(cluster, CLUSTER_S);
    cr_assert_eq(site->exit_code, 3);
    cr_assert_not_null(strstr(site->fault.reason, "an old copy"));
    site_kill(site);
}

Test(node_member, an_old_copy_of_a_disk_is_refused)
{
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    uint32_t leader = cluster_form(cluster);
    struct site *site = &cluster->sites[(leader + 1) % CLUSTER_NODES];
    char copy[256];
    make_old_copy(cluster, site, leader, copy);
    copy_dir(copy, site->dir);
    expect_refusal(cluster, site);
    cr_assert_eq(site_try_start(site), TL_ERR_FOREIGN, "and again");
    site_empty_disk(site);
    site_start(site);
    const struct goal three = {.cluster = cluster, .places = {0, 1, 2}, .count = 3};
    cr_assert(await_goal(&three, 20 * CLUSTER_S));
    expect_many(site, 20);
    cluster_destroy(cluster);
}

/* A former leader remembers what a peer has acknowledged, and so detects the peer's outdated
 * disk. */
Test(node_member, an_old_copy_of_a_disk_is_refused_after_leadership_has_moved)
{
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    uint32_t first = cluster_form(cluster);
    uint32_t other = (first + 2) % CLUSTER_NODES;
    struct site *site = &cluster->sites[(first + 1) % CLUSTER_NODES];
    char copy[256];
    make_old_copy(cluster, site, first, copy);
    struct handover handover = site_hand_over(&cluster->sites[first], &cluster->sites[other]);
    cr_assert_eq(handover.err, TL_OK, "%s", tl_err_text(handover.err));
    cluster_pass(cluster, CLUSTER_S);
    cr_assert_eq(cluster_await_leader(cluster), other);
    copy_dir(copy, site->dir);
    expect_refusal(cluster, site);
    cluster_destroy(cluster);
}

/* A node remembers what a peer has acknowledged even after their connection breaks. */
Test(node_member, an_old_copy_of_a_disk_is_refused_after_a_connection_was_lost)
{
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    uint32_t leader = cluster_form(cluster);
    uint32_t number = (leader + 1) % CLUSTER_NODES;
    struct site *site = &cluster->sites[number];
    cluster_flap(cluster, leader, number, PEER_CLASS_RAFT);
    char copy[256];
    snprintf(copy, sizeof copy, "%s.copy", site->dir);
    copy_dir(site->dir, copy);
    put_many(&cluster->sites[leader], 0, 10);
    cluster_pass(cluster, CLUSTER_S);
    site_kill(site);
    copy_dir(copy, site->dir);
    expect_refusal(cluster, site);
    cluster_destroy(cluster);
}

/* A node whose disk has lost a term is refused, because it could vote twice in that term. */
Test(node_member, an_old_copy_of_a_disk_that_has_forgotten_a_term_is_refused)
{
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    uint32_t first = cluster_form(cluster);
    uint32_t number = (first + 1) % CLUSTER_NODES;
    struct site *site = &cluster->sites[number];
    char copy[256];
    snprintf(copy, sizeof copy, "%s.copy", site->dir);
    site_kill(site);
    copy_dir(site->dir, copy);
    site_start(site);
    uint32_t leader = first;
    for (uint32_t i = 0; i < 20 && leader == first; i++) {
        cluster_cut(cluster, first, number);
        cluster_cut(cluster, first, (first + 2) % CLUSTER_NODES);
        cluster_pass(cluster, 2 * CLUSTER_S);
        cluster_heal(cluster);
        leader = cluster_await_leader(cluster);
    }
    cr_assert_neq(leader, first);
    site_kill(site);
    copy_dir(copy, site->dir);
    expect_refusal(cluster, site);
    cluster_destroy(cluster);
}

/* Restarts and broken connections must never make peers conclude that an intact disk has lost
 * acknowledged entries. */
Test(node_member, a_disk_that_lost_nothing_is_never_refused)
{
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    cluster_form(cluster);
    for (uint32_t i = 0; i < 60; i++) {
        uint32_t a = i % CLUSTER_NODES;
        uint32_t b = (i + 1 + i / 7 % 2) % CLUSTER_NODES;
        if (i % 3 == 0) {
            site_kill(&cluster->sites[a]);
            site_start(&cluster->sites[a]);
        } else if (i % 3 == 1 && cluster->is_connected[a][b]) {
            cluster_flap(cluster, a, b, (enum peer_class)(i % PEER_CLASSES_COUNT));
        } else {
            cluster_cut(cluster, a, b);
            cluster_pass(cluster, (i % 5) * 30 * CLUSTER_MS);
            cluster_heal(cluster);
        }
        cluster_pass(cluster, (i % 4) * 100 * CLUSTER_MS);
        uint32_t leader = cluster_await_leader(cluster);
        put_many(&cluster->sites[leader], 5 * i, 5);
        for (uint32_t k = 0; k < CLUSTER_NODES; k++) {
            cr_assert_eq(cluster->sites[k].exit_code, 0, "round %u", i);
        }
    }
    cluster_destroy(cluster);
}
