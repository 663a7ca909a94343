/* Tests of when a node reports that it is ready and has caught up. */

#include <stdio.h>

#include "node_cluster.h"
#include "src/node/cluster/cluster.h"
#include "tests/lib/unit.h"

TestSuite(node_readiness, .timeout = 600);

static bool is_ready(void *site)
{
    return node_is_ready(((struct site *)site)->node);
}

static struct node_readiness readiness_of(const struct site *site)
{
    struct node_readiness readiness;
    node_get_readiness(site->node, &readiness);
    return readiness;
}

static void await_ready(struct site *site)
{
    cr_assert(cluster_run(site->cluster, 60 * CLUSTER_S, is_ready, site), "%s",
              readiness_of(site).reason);
}

static struct cluster *form_shards(uint32_t sites_count, uint16_t shards_count)
{
    struct cluster *cluster = cluster_create(sites_count);
    for (uint32_t i = 0; i < CLUSTER_SITES; i++) {
        cluster->sites[i].options.shards_count = shards_count;
    }
    cluster_form(cluster);
    return cluster;
}

/* Wipes the disk of each node in turn and restarts the node, as soon as the previous node is
 * ready. */
static void replace_all_disks(struct cluster *cluster, uint32_t sites_count)
{
    for (uint32_t i = 0; i < sites_count; i++) {
        struct site *site = &cluster->sites[i];
        site_kill(site);
        site_empty_disk(site);
        site_start(site);
        await_ready(site);
        const struct node_readiness readiness = readiness_of(site);
        cr_assert_eq(readiness.catching_up | readiness.not_voting, 0);
    }
}

Test(node_readiness, a_replaced_disk_is_ready_only_when_the_next_one_may_go)
{
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    cluster_form(cluster);
    cr_assert_eq(site_put(&cluster->sites[0], "a", "1", NULL), TL_OK);
    replace_all_disks(cluster, CLUSTER_NODES);
    cr_assert_str_eq(site_get(&cluster->sites[2], "a"), "1");
    cluster_destroy(cluster);
}

Test(node_readiness, a_replaced_disk_waits_for_all_its_tablets)
{
    struct cluster *cluster = form_shards(4, 2);
    replace_all_disks(cluster, 4);
    uint32_t replicas_count = 0;
    for (uint32_t i = 0; i < 4; i++) replicas_count += cluster->sites[i].node->groups_count - 1;
    cr_assert_eq(replicas_count, 24 * 3);
    cluster_destroy(cluster);
}

Test(node_readiness, a_follower_that_needs_a_snapshot_is_not_caught_up)
{
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    cluster_compact_early(cluster);
    struct site *leader = &cluster->sites[cluster_form(cluster)];
    struct site *follower = &cluster->sites[(leader->place + 1) % CLUSTER_NODES];
    cr_assert_eq(site_put(leader, "a", "1", NULL), TL_OK);
    cluster_pass(cluster, CLUSTER_S);
    raft_index last = site_applied(follower);
    site_kill(follower);
    struct node_group_status status = {};
    for (uint32_t i = 0; status.raft.first <= last + 1; i++) {
        cr_assert_lt(i, 5000, "the log is not compacted");
        cr_assert_eq(site_put(leader, "a", "2", NULL), TL_OK);
        cluster_pass(cluster, 10 * CLUSTER_MS);
        site_status(leader, &status);
    }
    follower->holds_snapshots = true;
    site_start(follower);
    cr_assert_not(cluster_run(cluster, 3 * CLUSTER_S, is_ready, follower));
    struct node_readiness readiness = readiness_of(follower);
    cr_assert_str_eq(readiness.reason, "group 1: catching up with the leader");
    cr_assert_eq(node_age_ms(follower->node, NODE_DATA_GROUP), UINT64_MAX);
    site_status(follower, &status);
    cr_assert_eq(status.raft.leader_commit, site_applied(leader));
    follower->holds_snapshots = false;
    await_ready(follower);
    cr_assert_str_eq(site_get(follower, "a"), "2");
    cluster_destroy(cluster);
}

/* A follower counts as caught up even if its disk is always one write behind the leader. */
Test(node_readiness, a_follower_that_always_lags_a_little_is_caught_up)
{
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    struct site *leader = &cluster->sites[cluster_form(cluster)];
    struct site *follower = &cluster->sites[(leader->place + 1) % CLUSTER_NODES];
    follower->holds_log = true;
    for (uint32_t i = 0; i < 30; i++) {
        cr_assert_eq(site_put(leader, "a", "1", NULL), TL_OK);
        cluster_pass(cluster, 60 * CLUSTER_MS);
        site_commit_oldest(follower, follower->batches_count - 1);
        cr_assert_lt(site_applied(follower), site_applied(leader));
    }
    cr_assert_leq(node_age_ms(follower->node, NODE_DATA_GROUP), 300);
    follower->holds_log = false;
    cluster_destroy(cluster);
}

Test(node_readiness, the_survivors_of_a_lost_shard_are_ready)
{
    struct cluster *cluster = form_shards(4, 2);
    site_kill(&cluster->sites[2]);
    site_kill(&cluster->sites[3]);
    cluster_pass(cluster, 3 * CLUSTER_S);
    struct site *site = &cluster->sites[0];
    cr_assert(is_ready(site));
    uint64_t second_shard = ((UINT64_C(1) << 12) - 1) << 13;
    cr_assert_eq(readiness_of(site).without_leader, 1 | second_shard);
    site_kill(site);
    site_start(site);
    /* A restarted node becomes ready if its own shard has a quorum, even though the metadata group
     * and the other shard have none. */
    await_ready(site);
    site_kill(&cluster->sites[1]);
    cluster_pass(cluster, 2 * CLUSTER_S);
    cr_assert_not(is_ready(site), "no data group has a quorum");
    cluster_destroy(cluster);
}

Test(node_readiness, new_replicas_do_not_end_readiness)
{
    struct cluster *cluster = form_shards(4, 2);
    struct site *site = &cluster->sites[0];
    site->holds_snapshots = true; /* Stall snapshots, so that new replicas stay empty. */
    struct request request;
    const struct node_change reshard = {
        .kind = NODE_CHANGE_RESHARD, .shards = 1, .deadline_ns = cluster->now_ns + 5 * CLUSTER_S};
    cr_assert_eq(request_change(&request, site, reshard, NULL), TL_OK);
    cluster_pass(cluster, 5 * CLUSTER_S);
    cr_assert(is_ready(site));
    cr_assert_eq(__builtin_popcountll(readiness_of(site).not_voting), 6);
    site_kill(site);
    site_start(site);
    site->holds_snapshots = true;
    cr_assert_not(cluster_run(cluster, 5 * CLUSTER_S, is_ready, site), "after a start they count");
    site->holds_snapshots = false;
    await_ready(site);
    cluster_destroy(cluster);
}

Test(node_readiness, a_node_that_stops_is_not_ready)
{
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    struct site *site = &cluster->sites[cluster_form(cluster)];
    node_hand_over(site->node);
    struct node_readiness readiness = readiness_of(site);
    cr_assert_str_eq(readiness.reason, "stopping");
    cluster_destroy(cluster);
}

Test(node_readiness, an_emptied_founder_that_forms_a_new_cluster_is_never_ready)
{
    struct cluster *cluster = cluster_create(1);
    struct site *founder = &cluster->sites[0];
    site_start(founder);
    for (uint32_t i = 1; i < CLUSTER_NODES; i++) {
        site_join(&cluster->sites[i], founder);
        site_start(&cluster->sites[i]);
        await_ready(&cluster->sites[i]);
    }
    site_kill(founder);
    site_empty_disk(founder);
    site_start(founder);
    cr_assert_not(cluster_run(cluster, 30 * CLUSTER_S, is_ready, founder));
    cr_assert_not_null(strstr(readiness_of(founder).reason, "belongs to another cluster"));
    cr_assert_eq(node_admit_request(founder->node), TL_ERR_OTHER_CLUSTER);
    /* A node that has formed a second cluster by mistake recovers by wiping its disk and joining
     * the original cluster. */
    site_kill(founder);
    site_empty_disk(founder);
    site_join(founder, &cluster->sites[1]);
    site_start(founder);
    await_ready(founder);
    cluster_destroy(cluster);
}

Test(node_readiness, a_recovered_cluster_warns_while_old_members_call)
{
    struct cluster *cluster = cluster_create(3);
    struct site *sites = cluster->sites;
    cluster_form(cluster);
    for (uint32_t i = 0; i < 3; i++) site_kill(&sites[i]);
    site_empty_disk(&sites[0]);
    sites[0].options.seeds_count = 1;
    site_start(&sites[0]);
    site_join(&sites[3], &sites[0]);
    site_start(&sites[3]);
    await_ready(&sites[3]);

    /* The old cluster has a leader, then a single node, and then none. */
    site_start(&sites[1]);
    site_start(&sites[2]);
    struct node_status status;
    for (uint32_t i = 1; i <= 2; i++) {
        cluster_pass(cluster, 20 * CLUSTER_S);
        node_get_status(sites[0].node, &status);
        cr_assert(status.is_called_by_other_cluster && is_ready(&sites[0]));
        for (uint32_t k = 0; k < 4; k++)
            cr_assert_eq(strstr(status.warning, sites[k].options.address) != NULL,
                         k == 1 || k == 2);
        node_get_status(sites[i].node, &status);
        cr_assert_not(status.is_called_by_other_cluster);
        site_kill(&sites[i]);
    }

    cluster_pass(cluster, 20 * CLUSTER_S);
    node_get_status(sites[0].node, &status);
    cr_assert_not(status.is_called_by_other_cluster);
    cr_assert_str_eq(status.warning, "");
    cluster_destroy(cluster);
}

Test(node_readiness, a_sole_member_yields_to_a_larger_cluster_that_names_it)
{
    struct cluster *cluster = cluster_create(1);
    struct site *sites = cluster->sites;
    site_start(&sites[0]);
    await_ready(&sites[0]);
    site_kill(&sites[0]);
    sites[1].options.seeds = &sites[0].options.seeds[1];
    sites[1].options.seeds_count = 1;
    site_start(&sites[1]);
    site_join(&sites[2], &sites[1]);
    site_start(&sites[2]);
    await_ready(&sites[2]);

    sites[0].options.seeds_count = CLUSTER_NODES;
    site_kill(&sites[1]);
    sites[1].options.seeds = sites[0].options.seeds;
    sites[1].options.seeds_count = CLUSTER_NODES;
    site_start(&sites[1]);
    await_ready(&sites[1]);
    site_start(&sites[0]);
    cr_assert_neq(node_admit_request(sites[0].node), TL_OK, "not even before the first reply");
    cr_assert_not(cluster_run(cluster, 30 * CLUSTER_S, is_ready, &sites[0]));
    cr_assert_eq(node_admit_request(sites[0].node), TL_ERR_OTHER_CLUSTER);
    cr_assert(is_ready(&sites[1]) && is_ready(&sites[2]));

    site_kill(&sites[1]); /* The remaining node does not name the first. */
    await_ready(&sites[0]);
    cluster_destroy(cluster);
}

Test(node_readiness, a_view_that_names_outsiders_causes_a_warning)
{
    struct cluster *cluster = cluster_create(1);
    struct site *site = &cluster->sites[0];
    site_start(site);
    await_ready(site);
    cr_assert_str_eq(site->warning, "");
    site_kill(site);
    site->options.seeds_count = CLUSTER_NODES;
    site_start(site);
    await_ready(site);
    struct node_status status;
    node_get_status(site->node, &status);
    cr_assert_not_null(strstr(status.warning, ": 127.0.0.1:8082, 127.0.0.1:8083"));
    cr_assert_not_null(strstr(site->warning, status.warning));
    cluster_destroy(cluster);
}
