/* Tests of the automatic replacement of dead members, and of failure detection in large
 * clusters. */

#include "node_cluster.h"
#include "src/node/cluster/cluster.h"
#include "tests/lib/unit.h"

TestSuite(node_replace, .timeout = 600);

#define NODES 8u
#define AFTER_NS (4 * CLUSTER_S)
/* The time after which all members have noticed a failed member. */
#define NOTICED_NS (10 * CLUSTER_S)

static struct cluster *form(uint32_t nodes_count, uint16_t shards_count)
{
    struct cluster *cluster = cluster_create(nodes_count);
    cluster_beat_slowly(cluster);
    for (uint32_t i = 0; i < CLUSTER_SITES_MAX; i++) {
        if (i < nodes_count) cluster->sites[i].options.shards_count = shards_count;
        cluster->sites[i].options.replace_after_ns = AFTER_NS;
    }
    site_start_all(cluster);
    cr_assert(cluster_run(cluster, 20 * CLUSTER_S, cluster_is_ready, cluster));
    return cluster;
}

static struct site *find_leader(struct cluster *cluster)
{
    for (uint32_t i = 0; i < CLUSTER_SITES_MAX; i++) {
        struct site *site = &cluster->sites[i];
        if (site->node != NULL && site->node->groups[0]->leader.id == site->id) return site;
    }
    cr_assert_fail("group 0 has no leader");
    return NULL;
}

static uint32_t shard_of(struct cluster *cluster, uint32_t place)
{
    return placement_find(find_leader(cluster)->node->placement, cluster->sites[place].id)->shard;
}

/* Lets a node join the cluster, and waits until the node counts as healthy. */
static void add_spare(struct cluster *cluster, uint32_t place)
{
    site_join(&cluster->sites[place], find_leader(cluster));
    site_start(&cluster->sites[place]);
    cluster_pass(cluster, 2 * AFTER_NS);
}

Test(node_replace, a_member_that_was_replaced_earlier_does_not_count_as_an_outage)
{
    struct cluster *cluster = form(NODES, 2);
    site_kill(&cluster->sites[0]);
    cluster_pass(cluster, NOTICED_NS + AFTER_NS);
    cr_assert_eq(shard_of(cluster, 0), 0);
    /* Restart the cluster with a second member dead. That member must be replaced, although no node
     * remembers that the two members failed at different times. */
    for (uint32_t i = 1; i < NODES; i++) site_kill(&cluster->sites[i]);
    for (uint32_t i = 1; i < NODES - 1; i++) site_start(&cluster->sites[i]);
    cluster_pass(cluster, NOTICED_NS + AFTER_NS);
    cr_assert_eq(shard_of(cluster, NODES - 1), 0);
    cluster_destroy(cluster);
}

Test(node_replace, after_an_outage_the_last_member_gets_the_whole_time_to_return)
{
    struct cluster *cluster = form(NODES, 2);
    site_kill(&cluster->sites[0]);
    site_kill(&cluster->sites[NODES - 1]);
    cluster_pass(cluster, NOTICED_NS + 2 * AFTER_NS);
    const struct node_replacement_status *status = &find_leader(cluster)->node->replacement.status;
    cr_assert_str_eq(status->obstacle, "many_down");
    site_start(&cluster->sites[0]);
    cluster_pass(cluster, AFTER_NS / 2);
    cr_assert_neq(shard_of(cluster, NODES - 1), 0);
    cluster_pass(cluster, 2 * AFTER_NS);
    cr_assert_eq(shard_of(cluster, NODES - 1), 0);
    cr_assert_neq(shard_of(cluster, 0), 0);
    cr_assert_null(status->obstacle);
    cluster_destroy(cluster);
}

Test(node_replace, a_lost_quorum_is_reported_in_place_of_the_outage)
{
    struct cluster *cluster = form(6, 2);
    site_kill(&cluster->sites[4]);
    site_kill(&cluster->sites[5]);
    cluster_pass(cluster, NOTICED_NS);
    cr_assert_str_eq(find_leader(cluster)->node->replacement.status.obstacle, "no_quorum");
    cluster_destroy(cluster);
}

Test(node_replace, a_member_that_no_other_can_replace_keeps_its_shard)
{
    struct cluster *cluster = form(3, 1);
    site_kill(&cluster->sites[2]);
    cluster_pass(cluster, NOTICED_NS + AFTER_NS);
    cr_assert_str_eq(find_leader(cluster)->node->replacement.status.obstacle, "no_member");
    cr_assert_eq(shard_of(cluster, 2), 1);
    cr_assert_not_null(find_leader(cluster)->node->replacement.status.advice);
    add_spare(cluster, 3);
    /* Wait until the newly added voter has seen the dead member down long enough to replace it. */
    cluster_pass(cluster, AFTER_NS);
    cr_assert(shard_of(cluster, 2) == 0 && shard_of(cluster, 3) == 1);
    cr_assert_null(find_leader(cluster)->node->replacement.status.advice);
    cluster_destroy(cluster);
}

Test(node_replace, the_status_predicts_the_time_of_a_replacement)
{
    struct cluster *cluster = form(3, 1);
    add_spare(cluster, 3);
    struct site *leader = find_leader(cluster);
    struct site *dead = &cluster->sites[(leader->place + 1) % 3];
    site_kill(dead);
    cluster_pass(cluster, 3 * CLUSTER_S);
    const struct node_replacement_status predicted = leader->node->replacement.status;
    cr_assert_not_null(strstr(predicted.next, dead->address), "%s", predicted.next);
    cluster_pass(cluster, predicted.next_in_ms * CLUSTER_MS - 2 * CLUSTER_S);
    cr_assert_eq(shard_of(cluster, dead->place), 1);
    cluster_pass(cluster, 3 * CLUSTER_S);
    cr_assert_str_eq(leader->node->replacement.status.decision, predicted.next);
    cluster_destroy(cluster);
}

Test(node_replace, a_member_that_restarts_in_a_loop_is_replaced)
{
    struct cluster *cluster = form(3, 1);
    add_spare(cluster, 3);
    struct site *site = &cluster->sites[(find_leader(cluster)->place + 1) % 3];
    for (uint32_t i = 0; i < 6; i++) {
        site_kill(site);
        site_start(site);
        cluster_pass(cluster, 2 * CLUSTER_S);
    }
    cr_assert(shard_of(cluster, site->place) == 0 && shard_of(cluster, 3) == 1);
    cluster_destroy(cluster);
}

Test(node_replace, a_spare_whose_copy_makes_no_progress_gives_way_to_another)
{
    struct cluster *cluster = form(3, 1);
    add_spare(cluster, 3);
    add_spare(cluster, 4);
    cluster->sites[3].holds_snapshots = true;
    site_kill(&cluster->sites[(find_leader(cluster)->place + 1) % 3]);
    cluster_pass(cluster, 2 * AFTER_NS);
    cr_assert_eq(shard_of(cluster, 3), 1);
    cluster_pass(cluster, NOTICED_NS + AFTER_NS);
    cr_assert(shard_of(cluster, 3) == 0 && shard_of(cluster, 4) == 1);
    cluster_destroy(cluster);
}

static uint32_t leader_of(struct cluster *cluster, raft_group tablet)
{
    raft_id id = node_find_route(find_leader(cluster)->node, tablet)->leader.id;
    uint32_t place = 0;
    while (cluster->sites[place].id != id) place++;
    return place;
}

static bool has_replaced_a_member(void *context)
{
    const struct placement *placement = ((const struct site *)context)->node->placement;
    bool has_replaced = false;
    for (uint32_t i = 0; i < placement->members_count; i++)
        has_replaced |= placement->members[i].is_replaced;
    return has_replaced;
}

/* Each leader has replicas of the other shard too, so the two report each other as lagging. */
Test(node_replace, one_end_of_a_broken_link_between_leaders_is_replaced)
{
    struct cluster *cluster = form(4, 2);
    cluster_pass(cluster, 2 * NOTICED_NS);
    uint32_t one = leader_of(cluster, 1);
    uint32_t other = leader_of(cluster, TABLETS_COUNT);
    cr_assert_neq(one, other);
    cluster_cut(cluster, one, other);
    cr_assert(cluster_run(cluster, 4 * NOTICED_NS, has_replaced_a_member, &cluster->sites[one]));
    cr_assert((shard_of(cluster, one) == 0) != (shard_of(cluster, other) == 0));
    cluster_destroy(cluster);
}

Test(node_replace, a_preferred_leader_waits_twice_as_long_after_each_stall)
{
    struct cluster *cluster = form(3, 1);
    struct site *preferred = &cluster->sites[0];
    cluster_pass(cluster, 15 * CLUSTER_S);
    for (uint64_t wait_s = 20; wait_s <= 40; wait_s *= 2) {
        cr_assert_eq(cluster_leader(cluster), preferred->place);
        preferred->holds_log = true;
        struct write_op write_op;
        struct buf *entry = write_op_entry("key", "value", false, 0, 0);
        cr_assert_eq(write_op_start(&write_op, preferred, entry, CLUSTER_S), TL_OK);
        cluster_pass(cluster, 3 * CLUSTER_S);
        preferred->holds_log = false;
        cluster_pass(cluster, (wait_s - 2) * CLUSTER_S);
        cr_assert_neq(cluster_leader(cluster), preferred->place);
        cluster_pass(cluster, 30 * CLUSTER_S);
    }
    cluster_destroy(cluster);
}

Test(node_replace, the_peers_of_a_tablet_outvote_a_slow_clock_without_a_vote_in_group_0)
{
    struct cluster *cluster = form(CLUSTER_SITES_MAX, CLUSTER_SITES_MAX / 3);
    /* The leader of the last shard, whose clock the test sets back. */
    struct site *site = &cluster->sites[CLUSTER_SITES_MAX - 3];
    cluster_pass(cluster, 12 * CLUSTER_S);
    cr_assert_not(node_group_votes(site->node->groups[0]));
    uint64_t right_us = node_clock_us(site->node);
    site->clock_offset_us -= 60000000;
    cluster_pass(cluster, CLUSTER_S);
    cr_assert_gt(node_clock_us(site->node), right_us - 2000000);
    cluster_destroy(cluster);
}
