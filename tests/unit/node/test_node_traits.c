/* Tests of forming and joining clusters that have zones and non-voting members. */

#include <stdio.h>
#include <stdlib.h>

#include "node_cluster.h"
#include "src/node/cluster/cluster.h"
#include "tests/lib/unit.h"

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
