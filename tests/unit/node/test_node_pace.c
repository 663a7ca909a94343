/* Tests of how often the nodes of a large cluster send status reports, heartbeats and bootstrap
 * requests. */

#include "node_cluster.h"
#include "src/node/cluster/cluster.h"
#include "tests/lib/unit.h"

TestSuite(node_pace, .timeout = 600);

#define NODES CLUSTER_SITES_MAX
#define KEY "key"

static struct cluster *create(void)
{
    struct cluster *cluster = cluster_create(NODES);
    for (uint32_t i = 0; i < NODES; i++) cluster->sites[i].options.shards_count = NODES / 3;
    return cluster;
}

static struct cluster *form(void)
{
    struct cluster *cluster = create();
    site_start_all(cluster);
    cr_assert(cluster_run(cluster, 20 * CLUSTER_S, cluster_is_ready, cluster));
    cluster_pass(cluster, 12 * CLUSTER_S);
    return cluster;
}

static raft_group tablet(void)
{
    return tablet_of_key(bytes_of(KEY));
}

static bool votes(const struct site *site)
{
    return node_group_votes(site->node->groups[0]);
}

/* Returns a node that neither votes in the metadata Raft group nor has a replica of the test
 * key. */
static struct site *find_outsider(struct cluster *cluster)
{
    for (uint32_t i = 0; i < NODES; i++) {
        struct site *site = &cluster->sites[i];
        if (!votes(site) && node_find_group(site->node, tablet()) == NULL) return site;
    }
    cr_assert_fail("all learners have the tablet");
    return NULL;
}

static struct site *leader_at(const struct site *site, raft_group group)
{
    raft_id id = node_find_route(site->node, group)->leader.id;
    for (uint32_t i = 0; i < NODES; i++) {
        if (site->cluster->sites[i].id == id) return &site->cluster->sites[i];
    }
    return NULL;
}

static void on_written(struct node_write *write, enum tl_err err, const struct kv_result *result)
{
    struct write_op *write_op = write->context;
    (void)result;
    write_op->err = err;
    write_op->calls_count++;
}

static enum tl_err put(struct site *site, raft_group group, uint64_t timeout_ns)
{
    struct write_op write_op = {.err = TL_OK};
    write_op.write = (struct node_write){
        .group = group,
        .entry = write_op_entry(KEY, "1", false, 0, 0),
        .deadline_ns = site->cluster->now_ns + timeout_ns,
        .on_done = on_written,
        .context = &write_op,
    };
    cr_assert_eq(node_write(site->node, &write_op.write), TL_OK);
    node_turn(site->node);
    cr_assert(cluster_run(site->cluster, 10 * CLUSTER_S, write_op_is_done, &write_op));
    return write_op.err;
}

static void on_fetched(struct node_fetch *fetch, enum tl_err err, const struct fetch_result *result)
{
    (void)result;
    cr_assert_eq(err, TL_OK, "%s", tl_err_text(err));
    *(bool *)fetch->context = true;
}

static bool is_paused(void *context)
{
    const struct site *site = context;
    const struct node_peer *leader = node_find_peer(site->node, leader_at(site, tablet())->id);
    return site->cluster->now_ns > leader->heard_ns + 400 * CLUSTER_MS;
}

/* Runs the cluster until the node's last contact with the tablet's leader is too old for the node
 * to forward requests to that leader. */
static void await_pause(struct site *site)
{
    cr_assert(cluster_run(site->cluster, 15 * CLUSTER_S, is_paused, site));
}

Test(node_pace, an_idle_member_sends_little_and_all_stay_up_and_ready)
{
    struct cluster *cluster = form();
    struct site *site = find_outsider(cluster);
    uint32_t reports_count = site->reports_count;
    uint32_t heartbeats_count = 0;
    for (uint32_t i = 0; i < 200; i++) {
        uint64_t caught_up_ns = site->node->groups[0]->leader.caught_up_ns;
        cluster_pass(cluster, 50 * CLUSTER_MS);
        heartbeats_count += site->node->groups[0]->leader.caught_up_ns != caught_up_ns;
        struct node_readiness readiness;
        node_get_readiness(site->node, &readiness);
        cr_assert_eq(readiness.catching_up | readiness.without_leader, 0);
        struct report_group report;
        cr_assert(node_tablet_report(site->node, tablet(), &report));
    }
    reports_count = site->reports_count - reports_count;
    cr_assert_geq(reports_count, 2 * 66 + 9 * 5);
    cr_assert_leq(reports_count, 2 * 134 + 9 * 6);
    cr_assert(heartbeats_count >= 9 && heartbeats_count <= 12, "%u", heartbeats_count);
    for (uint32_t i = 0; i < NODES; i++) cr_assert_eq(cluster->sites[i].gone_count, 0);
    cluster_destroy(cluster);
}

Test(node_pace, the_first_request_after_a_pause_waits_for_no_timer)
{
    struct cluster *cluster = form();
    struct site *site = find_outsider(cluster);
    await_pause(site);
    uint64_t began_ns = cluster->now_ns;
    cr_assert_eq(put(site, tablet(), CLUSTER_S), TL_OK);
    cr_assert_lt(cluster->now_ns - began_ns, 5 * CLUSTER_MS, "%llu",
                 (unsigned long long)(cluster->now_ns - began_ns));
    cr_assert_not(cluster_run(cluster, 9 * CLUSTER_S, is_paused, site));
    await_pause(site);
    bool is_done = false;
    struct node_fetch fetch = {
        .query = {.group = tablet(), .kind = FETCH_ROW, .key = bytes_of(KEY)},
        .deadline_ns = cluster->now_ns + CLUSTER_S,
        .on_done = on_fetched,
        .context = &is_done,
    };
    cr_assert_eq(node_fetch(site->node, &fetch), TL_OK);
    node_turn(site->node);
    cluster_pass(cluster, 5 * CLUSTER_MS);
    cr_assert(is_done);
    cluster_destroy(cluster);
}

Test(node_pace, a_write_after_a_pause_is_not_sent_to_a_silent_leader)
{
    struct cluster *cluster = form();
    struct site *site = find_outsider(cluster);
    await_pause(site);
    leader_at(site, tablet())->is_mute = true;
    cr_assert_eq(put(site, tablet(), 2 * CLUSTER_S), TL_OK);
    cluster_destroy(cluster);
}

Test(node_pace, a_write_is_relayed_if_only_the_link_to_the_leader_is_cut)
{
    struct cluster *cluster = form();
    struct site *site = find_outsider(cluster);
    await_pause(site);
    cluster_cut(cluster, site->place, leader_at(site, tablet())->place);
    cr_assert_eq(put(site, tablet(), CLUSTER_S), TL_OK);
    cluster_destroy(cluster);
}

Test(node_pace, a_new_leader_is_reported_at_once_and_voters_agree_that_the_old_is_down)
{
    struct cluster *cluster = form();
    struct site *site = find_outsider(cluster);
    struct site *old = leader_at(site, tablet());
    struct site *voter = cluster->sites;
    while (voter == old || !votes(voter)) voter++;
    site_kill(old);
    cluster_pass(cluster, 400 * CLUSTER_MS);
    for (uint32_t i = 0; i < NODES; i++) {
        if (&cluster->sites[i] != old) cr_assert_neq(leader_at(&cluster->sites[i], tablet()), old);
    }
    cr_assert_not(node_is_reported_down(voter->node, old->id, NULL));
    cluster_cut(cluster, voter->place, site->place);
    cluster_pass(cluster, 8 * CLUSTER_S);
    cr_assert(node_is_reported_down(voter->node, old->id, NULL));
    cr_assert_not(node_peer_is_up(voter->node, node_find_peer(voter->node, site->id)));
    cr_assert_not(node_is_reported_down(voter->node, site->id, NULL), "only one voter misses it");
    cluster_destroy(cluster);
}

/* Members must promptly report which metadata writes they have applied, because revoking an access
 * token waits for those reports. */
Test(node_pace, a_write_of_group_0_reaches_the_learners_and_is_reported_without_delay)
{
    struct cluster *cluster = form();
    struct site *learner = find_outsider(cluster);
    struct site *leader = leader_at(learner, 0);
    uint64_t before = node_applied_revision(leader->node, 0);
    cr_assert_eq(put(leader, 0, CLUSTER_S), TL_OK);
    uint64_t revision = node_applied_revision(leader->node, 0);
    cr_assert_gt(revision, before);
    cluster_pass(cluster, 10 * CLUSTER_MS);
    for (uint32_t i = 0; i < NODES; i++) {
        cr_assert_eq(node_applied_revision(cluster->sites[i].node, 0), revision);
    }
    cluster_pass(cluster, 150 * CLUSTER_MS);
    for (uint32_t i = 0; i < NODES; i++) {
        const struct node_peer *peer = &learner->node->peers[i];
        if (peer->id != learner->id) cr_assert_eq(peer->group_0_revision, revision);
    }
    cluster_destroy(cluster);
}

Test(node_pace, only_the_first_address_of_a_large_view_keeps_asking_all)
{
    struct cluster *cluster = create();
    for (uint32_t i = 0; i < NODES - 1; i++) site_start(&cluster->sites[i]);
    cluster_pass(cluster, 10 * CLUSTER_S);
    cr_assert_eq(cluster->sites[0].node->groups_count, 0);
    cr_assert_leq(cluster->sites[0].asks_count, 8 * 101);
    for (uint32_t i = 1; i < NODES - 1; i++) cr_assert_leq(cluster->sites[i].asks_count, 3 * 10);
    site_start(&cluster->sites[NODES - 1]);
    cr_assert(cluster_run(cluster, 10 * CLUSTER_S, cluster_is_ready, cluster));
    cluster_destroy(cluster);
}
