/* Tests of forming and joining clusters that have zones and non-voting members. */

#include <stdio.h>
#include <stdlib.h>

#include "node_cluster.h"
#include "src/node/cluster/cluster.h"
#include "tests/lib/unit.h"
#include "trilith/wire/formats.h"

TestSuite(node_traits, .timeout = 600);

#define JOINER 3u

static const struct node_status *status_of(const struct site *site)
{
    static struct node_status status;
    node_get_status(site->node, &status);
    return &status;
}

static void set_zone(struct site *site, const char *zone)
{
    snprintf(site->options.zone, sizeof site->options.zone, "%s", zone);
}

/* Returns the zones of the members that the node knows, with an asterisk for each non-voter. */
static const char *traits_at(const struct site *site)
{
    static char text[256];
    const struct node_status *status = status_of(site);
    size_t at = 0;
    text[0] = '\0';
    for (uint32_t i = 0; i < status->members_count; i++) {
        at += text_format(text + at, sizeof text - at, "%s%s%s", i > 0 ? "," : "",
                          status->members[i].zone, status->members[i].is_non_voting ? "*" : "");
    }
    return text;
}

struct expectation {
    struct cluster *cluster;
    const char *traits;
    uint32_t voters_count;
    uint32_t learners_count;
};

static bool is_as_expected(void *context)
{
    const struct expectation *expected = context;
    for (uint32_t i = 0; i < CLUSTER_SITES; i++) {
        const struct site *site = &expected->cluster->sites[i];
        if (site->node == NULL) continue;
        if (strcmp(traits_at(site), expected->traits) != 0) return false;
        raft_group groups_count = status_of(site)->is_sharded ? 1 : 2;
        for (raft_group group = 0; group < groups_count; group++) {
            struct node_group_status status;
            node_get_group_status(site->node, group, &status);
            const struct raft_conf *conf = &status.raft.conf;
            if (!status.raft.is_conf_committed || conf->outgoing_count > 0 ||
                conf->voters_count != expected->voters_count ||
                conf->learners_count != expected->learners_count) {
                return false;
            }
        }
    }
    return true;
}

/* Waits until all running nodes have the given members and Raft configurations. Then checks that
 * the nodes are ready and that nothing changes. */
static void await_members(struct cluster *cluster, const char *traits, uint32_t voters_count,
                          uint32_t learners_count)
{
    struct expectation expected = {cluster, traits, voters_count, learners_count};
    bool is_reached = cluster_run(cluster, 30 * CLUSTER_S, is_as_expected, &expected);
    cr_assert(is_reached, "%s instead of %s", traits_at(&cluster->sites[0]), traits);
    cluster_pass(cluster, 2 * CLUSTER_S);
    cr_assert(is_as_expected(&expected));
    cr_assert(cluster_run(cluster, 5 * CLUSTER_S, cluster_is_ready, cluster));
}

static void expect_waiting(struct site *site, const char *reason)
{
    cluster_pass(site->cluster, 3 * CLUSTER_S);
    const struct node_status *status = status_of(site);
    cr_assert_eq(status->members_count, 0);
    cr_assert_not_null(strstr(status->waits_for, reason), "%s", status->waits_for);
}

/* Creates a cluster with initial members in the zones a, b and c, without starting them. */
static struct cluster *create_in_zones(uint16_t shards_count)
{
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    for (uint32_t i = 0; i < CLUSTER_NODES; i++) {
        struct site *site = &cluster->sites[i];
        site->options.zone[0] = (char)('a' + i);
        site->options.shards_count = shards_count;
    }
    return cluster;
}

/* ---- forming a cluster with zones ---- */

Test(node_traits, zones_of_the_view_are_recorded_and_survive_a_restart)
{
    for (uint16_t shards_count = 0; shards_count <= 1; shards_count++) {
        struct cluster *cluster = create_in_zones(shards_count);
        set_zone(&cluster->sites[1], "");
        site_start_all(cluster);
        await_members(cluster, "a,,c", 3, 0);
        for (uint32_t i = 0; i < CLUSTER_NODES; i++) site_kill(&cluster->sites[i]);
        site_start(&cluster->sites[1]);
        cr_assert_str_eq(traits_at(&cluster->sites[1]), "a,,c");
        cluster_destroy(cluster);
    }
}

Test(node_traits, non_voting_first_address_forms_the_cluster_but_is_no_quorum)
{
    struct cluster *cluster = create_in_zones(0);
    struct site *learner = &cluster->sites[0];
    learner->options.is_non_voting = true;
    site_start_all(cluster);
    await_members(cluster, "a*,b,c", 2, 1);
    cr_assert_eq(site_put(learner, "key", "1", NULL), TL_OK);
    cluster_pass(cluster, CLUSTER_S);
    cr_assert_str_eq(site_get(learner, "key"), "1");
    uint32_t leader = cluster_await_leader(cluster);
    cr_assert_neq(leader, 0);
    site_kill(&cluster->sites[leader == 1 ? 2 : 1]);
    cr_assert_neq(site_put(&cluster->sites[leader], "key", "2", NULL), TL_OK);
    cr_assert_str_eq(site_get(learner, "key"), "1");
    cluster_destroy(cluster);
}

Test(node_traits, non_voting_member_refuses_reads_early_if_its_leader_is_silent)
{
    struct cluster *cluster = create_in_zones(0);
    cluster->sites[0].options.is_non_voting = true;
    site_start_all(cluster);
    await_members(cluster, "a*,b,c", 2, 1);
    cluster->sites[1].is_mute = cluster->sites[2].is_mute = true;
    struct read_op read_op;
    cr_assert_eq(read_op_start(&read_op, &cluster->sites[0], NODE_LINEARIZABLE, 0, 5 * CLUSTER_S),
                 TL_OK);
    cr_assert(cluster_run(cluster, CLUSTER_S, read_op_is_done, &read_op));
    cr_assert_eq(read_op.err, TL_ERR_NO_LEADER);
    cluster_destroy(cluster);
}

Test(node_traits, one_voter_serves_without_the_non_voting_members)
{
    struct cluster *cluster = create_in_zones(0);
    cluster->sites[1].options.is_non_voting = cluster->sites[2].options.is_non_voting = true;
    site_start_all(cluster);
    await_members(cluster, "a,b*,c*", 1, 2);
    site_kill(&cluster->sites[1]);
    site_kill(&cluster->sites[2]);
    cluster_pass(cluster, 6 * CLUSTER_S);
    cr_assert(cluster_is_ready(cluster));
    cr_assert_eq(site_put(&cluster->sites[0], "key", "1", NULL), TL_OK);
    cluster_destroy(cluster);
}

Test(node_traits, view_without_a_voter_forms_when_a_node_is_restarted_as_a_voter)
{
    struct cluster *cluster = create_in_zones(0);
    for (uint32_t i = 0; i < CLUSTER_NODES; i++) cluster->sites[i].options.is_non_voting = true;
    site_start_all(cluster);
    expect_waiting(&cluster->sites[0], "at least one must vote");
    site_kill(&cluster->sites[2]);
    cluster->sites[2].options.is_non_voting = false;
    site_start(&cluster->sites[2]);
    await_members(cluster, "a*,b*,c", 1, 2);
    cluster_destroy(cluster);
}

Test(node_traits, no_cluster_is_formed_below_the_oldest_format)
{
    struct cluster *cluster = create_in_zones(0);
    cluster->sites[0].options.bootstrap_formats = FORMATS_OLDEST - 1;
    site_start_all(cluster);
    expect_waiting(&cluster->sites[0], "too old");
    cluster_destroy(cluster);
}

/* ---- joining a cluster with zones ---- */

/* Forms a cluster, and returns an unstarted node that will join as a non-voter in zone d. */
static struct site *form_with_joiner(uint16_t shards_count)
{
    struct cluster *cluster = create_in_zones(shards_count);
    site_start_all(cluster);
    await_members(cluster, "a,b,c", 3, 0);
    struct site *joiner = &cluster->sites[JOINER];
    set_zone(joiner, "d");
    joiner->options.is_non_voting = true;
    return joiner;
}

/* Requests a membership change. Returns the refusal code, or NULL if the change is accepted. */
static const char *change_member(struct site *site, enum node_change_kind kind)
{
    static struct request request;
    struct cluster *cluster = site->cluster;
    const struct node_change change = {.kind = kind,
                                       .deadline_ns = cluster->now_ns + 5 * CLUSTER_S};
    cr_assert_eq(request_change(&request, &cluster->sites[1], change, site), TL_OK);
    cr_assert(cluster_run(cluster, 10 * CLUSTER_S, request_is_over, &request));
    cr_assert_eq(request.err, TL_OK, "%s", tl_err_text(request.err));
    return request.change.report.refusal_code;
}

Test(node_traits, non_voting_joiner_gets_the_data_and_stays_a_learner_on_a_new_disk)
{
    struct site *joiner = form_with_joiner(0);
    struct cluster *cluster = joiner->cluster;
    cr_assert_eq(site_put(&cluster->sites[0], "key", "1", NULL), TL_OK);
    site_join(joiner, &cluster->sites[0]);
    site_start(joiner);
    await_members(cluster, "a,b,c,d*", 3, 1);
    cr_assert_str_eq(site_get(joiner, "key"), "1");
    site_kill(joiner);
    site_empty_disk(joiner);
    set_zone(joiner, "e");
    joiner->options.is_non_voting = false;
    site_start(joiner);
    await_members(cluster, "a,b,c,e*", 3, 1);
    cr_assert_str_eq(site_get(joiner, "key"), "1");
    cluster_destroy(cluster);
}

Test(node_traits, non_voting_member_is_added_and_removed_by_requests)
{
    struct site *joiner = form_with_joiner(0);
    site_wait_to_be_added(joiner);
    site_start(joiner);
    cr_assert_null(change_member(joiner, NODE_CHANGE_ADD));
    await_members(joiner->cluster, "a,b,c,d*", 3, 1);
    cr_assert_null(change_member(joiner, NODE_CHANGE_REMOVE));
    site_kill(joiner);
    await_members(joiner->cluster, "a,b,c", 3, 0);
    cluster_destroy(joiner->cluster);
}

Test(node_traits, sharded_cluster_admits_a_joiner_only_without_non_voting)
{
    struct site *joiner = form_with_joiner(1);
    struct cluster *cluster = joiner->cluster;
    site_join(joiner, &cluster->sites[0]);
    site_start(joiner);
    expect_waiting(joiner, "--non-voting is only for");
    const char *refusal = change_member(joiner, NODE_CHANGE_ADD);
    cr_assert_not_null(refusal);
    cr_assert_str_eq(refusal, "must_vote");
    cr_assert_eq(status_of(&cluster->sites[0])->members_count, CLUSTER_NODES);
    site_kill(joiner);
    joiner->options.is_non_voting = false;
    site_start(joiner);
    await_members(cluster, "a,b,c,d", 4, 0);
    cluster_destroy(cluster);
}

/* Checks a sharded cluster's limits on members and voters by filling a copy of its member list. */
Test(node_traits, sharded_cluster_limits_its_members_and_voters)
{
    struct cluster *cluster = form_with_joiner(1)->cluster;
    const struct node *node = cluster->sites[0].node;
    struct placement *next = node_placement_copy(node);
    enum placement_verdict verdict = PLACEMENT_CHANGED;
    for (uint32_t i = CLUSTER_NODES; verdict == PLACEMENT_CHANGED; i++) {
        struct member member = {.zone = "z"};
        snprintf(member.address, sizeof member.address, "%u:1", i);
        snprintf(member.peer_address, sizeof member.peer_address, "%u:2", i);
        put_u32(member.store_id.bytes + 3, i);
        verdict = node_member_add(node, next, &member);
        cr_assert_eq(verdict, i < SHARDED_MEMBERS_MAX ? PLACEMENT_CHANGED : PLACEMENT_FULL, "%u",
                     i);
        if (i + 1 == SHARDED_MEMBERS_MAX)
            cr_assert_eq(placement_voters_count(next), GROUP_0_VOTERS_MAX);
    }
    free(next);
    cluster_destroy(cluster);
}
