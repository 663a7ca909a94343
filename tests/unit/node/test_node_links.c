/* Tests of how a node sends and receives messages over slow links. */

#include "node_cluster.h"
#include "src/node/host/host.h"
#include "tests/lib/unit.h"

TestSuite(node_links, .timeout = 600);

static uint32_t next_to(uint32_t leader)
{
    return (leader + 1) % CLUSTER_NODES;
}

/* Raft appends must not share a network frame with other messages. The test only generates traffic;
 * the harness in node_cluster.c checks every frame. */
Test(node_links, appends_and_other_messages_go_in_frames_of_their_own)
{
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    uint32_t leader = cluster_form(cluster);
    struct site *site = &cluster->sites[leader];
    uint32_t urgent_before = site->urgent_count;
    uint32_t in_order_before = site->appends_count;
    struct read_op read_op;
    cr_assert_eq(read_op_start(&read_op, site, NODE_LINEARIZABLE, 0, CLUSTER_S), TL_OK);
    cr_assert_eq(site_put(site, "a", "1", NULL), TL_OK);
    cluster_pass(cluster, 100 * CLUSTER_MS);
    cr_assert_gt(site->urgent_count, urgent_before);
    cr_assert_gt(site->appends_count, in_order_before);
    cluster_destroy(cluster);
}

/* While the backlog of a connection is at its limit, writes are held back and heartbeats are sent,
 * so there is no election. */
Test(node_links, entries_wait_for_a_backlog_to_leave)
{
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    uint32_t leader = cluster_form(cluster);
    struct site *site = &cluster->sites[leader];
    cluster_pass(cluster, CLUSTER_S);
    struct node_group_status before;
    site_status(site, &before);
    site->backlog = NODE_BACKLOG_BYTES_MAX;
    uint32_t appends_before = site->appends_count;
    struct write_op write_op;
    struct buf *entry = write_op_entry("a", "1", false, 0, 0);
    cr_assert_eq(write_op_start(&write_op, site, entry, 10 * CLUSTER_S), TL_OK);
    cluster_pass(cluster, 3 * CLUSTER_S);
    cr_assert_eq(write_op.calls_count, 0);
    cr_assert_eq(site->appends_count, appends_before);
    site->backlog = 0;
    node_turn(site->node); /* The network layer always wakes the node when a send queue drains. */
    cr_assert(cluster_run(cluster, CLUSTER_S, write_op_is_done, &write_op));
    cr_assert_eq(write_op.err, TL_OK);
    struct node_group_status after;
    site_status(site, &after);
    cr_assert_eq(after.raft.term, before.raft.term);
    cluster_destroy(cluster);
}

/* Runs the cluster for five seconds while the node keeps receiving parts of a frame from `from`. */
static void pass_with_partials(struct cluster *cluster, struct site *site, raft_id from)
{
    for (uint32_t i = 0; i < 50; i++) {
        node_on_partial_frame(site->node, from);
        cluster_pass(cluster, 100 * CLUSTER_MS);
    }
}

Test(node_links, frame_that_is_arriving_from_the_leader_is_a_sign_of_it)
{
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    uint32_t leader = cluster_form(cluster);
    struct site *follower = &cluster->sites[next_to(leader)];
    cluster_isolate(cluster, follower->place);
    pass_with_partials(cluster, follower, cluster->sites[leader].id);
    struct node_group_status status;
    site_status(follower, &status);
    cr_assert_eq(status.raft.role, RAFT_FOLLOWER);
    cr_assert_eq(status.raft.leader, cluster->sites[leader].id);
    cluster_pass(cluster, CLUSTER_S);
    site_status(follower, &status);
    cr_assert_eq(status.raft.leader, RAFT_ID_NONE, "and no longer than it arrives");
    cluster_destroy(cluster);
}

Test(node_links, frame_that_is_arriving_from_another_node_is_none)
{
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    uint32_t leader = cluster_form(cluster);
    struct site *follower = &cluster->sites[next_to(leader)];
    const struct site *other = &cluster->sites[next_to(follower->place)];
    cluster_isolate(cluster, follower->place);
    pass_with_partials(cluster, follower, other->id);
    /* Bytes from a non-member must not count as a heartbeat. */
    node_on_partial_frame(follower->node, 12345);
    struct node_group_status status;
    site_status(follower, &status);
    cr_assert_neq(status.raft.leader, cluster->sites[leader].id);
    cluster_destroy(cluster);
}

Test(node_links, frame_that_is_arriving_before_bootstrap_means_nothing)
{
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    struct site *site = &cluster->sites[0];
    site_start(site);
    pass_with_partials(cluster, site, 12345);
    cr_assert_null(node_member(site->node, 12345), "the sender has become a member");
    cr_assert_null(node_find_group(site->node, 0), "the node has formed a cluster alone");
    cr_assert_eq(site->failures_count, 0);

    for (uint32_t i = 1; i < CLUSTER_NODES; i++) site_start(&cluster->sites[i]);
    cluster_await_leader(cluster);
    cr_assert_eq(site_put(site, "a", "1", NULL), TL_OK);
    cluster_destroy(cluster);
}
