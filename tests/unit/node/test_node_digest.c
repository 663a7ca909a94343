/* Tests of how state digests detect a diverged replica. One node is made to diverge by storing
 * wrong timestamps in its rows. */

#include <stdio.h>
#include <unistd.h>

#include "node_cluster.h"
#include "tests/lib/unit.h"

TestSuite(node_digest, .timeout = 600);

#define INTERVAL 16u

static struct cluster *make_cluster(uint32_t seeds_count)
{
    struct cluster *cluster = cluster_create(seeds_count);
    for (uint32_t i = 0; i < seeds_count; i++) {
        cluster->sites[i].options.digest_interval = INTERVAL;
    }
    return cluster;
}

static void put_many(struct cluster *cluster, uint32_t count)
{
    for (uint32_t i = 0; i < count; i++) {
        struct site *site = &cluster->sites[cluster_await_leader(cluster)];
        char key[16];
        snprintf(key, sizeof key, "k%u", i);
        struct write_op write_op;
        struct buf *entry = write_op_entry(key, "v", false, 0, 0);
        enum tl_err err = write_op_start(&write_op, site, entry, 10 * CLUSTER_S);
        if (err != TL_OK) {
            cr_assert_eq(err, TL_ERR_DIVERGED);
            buf_release(entry);
            cluster_pass(cluster, CLUSTER_S); /* Give a diverged leader time to step down. */
            continue;
        }
        cr_assert(cluster_run(cluster, 20 * CLUSTER_S, write_op_is_done, &write_op));
        cr_assert(write_op.err == TL_OK || write_op.err == TL_ERR_UNKNOWN, "%s",
                  tl_err_name(write_op.err));
    }
    cluster_pass(cluster, 300 * CLUSTER_MS);
}

static struct node_group_status status_of(struct site *site)
{
    struct node_group_status status;
    site_status(site, &status);
    return status;
}

/* Returns a three-node cluster in which node `wrong` has diverged, after enough writes to detect
 * the divergence. */
static struct cluster *diverged_cluster(uint32_t wrong)
{
    struct cluster *cluster = make_cluster(CLUSTER_NODES);
    cluster->sites[wrong].skews_rows = true;
    cluster_form(cluster);
    put_many(cluster, 2 * INTERVAL);
    return cluster;
}

static bool is_diverged(struct site *site)
{
    struct node_status status;
    node_get_status(site->node, &status);
    return status.is_diverged;
}

Test(node_digest, equal_replicas_agree)
{
    struct cluster *cluster = make_cluster(CLUSTER_NODES);
    cluster_form(cluster);
    put_many(cluster, 5 * INTERVAL);
    for (uint32_t i = 0; i < CLUSTER_NODES; i++) {
        struct node_group_status status = status_of(&cluster->sites[i]);
        cr_assert_eq(status.digests, NODE_DIGESTS_AGREE);
        cr_assert_eq(status.differing_count, 0);
        cr_assert(node_is_ready(cluster->sites[i].node));
    }
    cluster_destroy(cluster);
}

static uint32_t count_all_but_reports(const struct site *site)
{
    return site->frames_count - site->reports_count;
}

Test(node_digest, an_idle_cluster_sends_no_digests)
{
    struct cluster *cluster = make_cluster(CLUSTER_NODES);
    uint32_t leader = cluster_form(cluster);
    put_many(cluster, 3 * INTERVAL);
    uint32_t follower = (leader + 1) % CLUSTER_NODES;
    uint32_t other = (leader + 2) % CLUSTER_NODES;
    cluster_pass(cluster, CLUSTER_S);
    uint32_t frames_count = count_all_but_reports(&cluster->sites[follower]);
    cluster_cut(cluster, follower, other);
    cluster_pass(cluster, CLUSTER_S);
    uint32_t with_leader_only = count_all_but_reports(&cluster->sites[follower]) - frames_count;
    cluster_heal(cluster);
    cluster_pass(cluster, CLUSTER_S);
    frames_count = count_all_but_reports(&cluster->sites[follower]);
    cluster_pass(cluster, CLUSTER_S);
    uint32_t with_both = count_all_but_reports(&cluster->sites[follower]) - frames_count;
    cr_assert_leq(with_both, with_leader_only + 2, "replies to heartbeats and nothing else");
    cluster_destroy(cluster);
}

Test(node_digest, a_minority_that_differs_stops_serving_and_reports_it)
{
    /* Let each node's state diverge in turn, to cover both the leader and the followers. */
    for (uint32_t wrong = 0; wrong < CLUSTER_NODES; wrong++) {
        struct cluster *cluster = diverged_cluster(wrong);
        struct site *site = &cluster->sites[wrong];
        struct node_group_status status = status_of(site);
        cr_assert_eq(status.digests, NODE_DIGESTS_DIVERGED);
        cr_assert_eq(status.differs_at, INTERVAL);
        cr_assert_eq(status.differing_count, CLUSTER_NODES - 1);
        cr_assert(is_diverged(site));
        cr_assert_not(node_is_ready(site->node));
        struct write_op write_op;
        struct buf *entry = write_op_entry("k", "v", false, 0, 0);
        cr_assert_eq(write_op_start(&write_op, site, entry, CLUSTER_S), TL_ERR_DIVERGED);
        buf_release(entry);
        struct read_op read_op;
        cr_assert_eq(read_op_start(&read_op, site, NODE_LOCAL, 0, CLUSTER_S), TL_ERR_DIVERGED);
        struct node_leader_transfer transfer = {.group = NODE_DATA_GROUP};
        cr_assert_eq(node_leader_transfer(site->node, &transfer), TL_ERR_DIVERGED);
        cluster_destroy(cluster);
    }
}

Test(node_digest, the_others_name_it_and_go_on)
{
    for (uint32_t wrong = 0; wrong < CLUSTER_NODES; wrong++) {
        struct cluster *cluster = diverged_cluster(wrong);
        uint32_t leader = cluster_await_leader(cluster);
        cr_assert_neq(leader, wrong, "it does not lead any more");
        cr_assert_eq(site_put(&cluster->sites[leader], "after", "1", NULL), TL_OK);
        for (uint32_t i = 0; i < CLUSTER_NODES; i++) {
            if (i == wrong) continue;
            struct node_group_status status = status_of(&cluster->sites[i]);
            cr_assert_eq(status.digests, NODE_DIGESTS_DIFFER);
            cr_assert_eq(status.differing_count, 1);
            cr_assert_eq(status.differing[0], cluster->sites[wrong].id);
            cr_assert_not(is_diverged(&cluster->sites[i]));
            cr_assert(node_is_ready(cluster->sites[i].node));
        }
        cluster_destroy(cluster);
    }
}

static bool leads(struct site *site, raft_group group)
{
    struct node_group_status status;
    node_get_group_status(site->node, group, &status);
    return status.raft.role == RAFT_LEADER;
}

static void on_transfer_done(struct node_leader_transfer *transfer, enum tl_err err)
{
    *(bool *)transfer->context = true;
    cr_assert_eq(err, TL_OK);
}

static bool holds(void *context)
{
    return *(bool *)context;
}

static void make_leader(struct site *site, raft_group group)
{
    bool is_over = false;
    struct node_leader_transfer transfer = {
        .group = group,
        .deadline_ns = site->cluster->now_ns + 5 * CLUSTER_S,
        .on_done = on_transfer_done,
        .context = &is_over,
    };
    snprintf(transfer.address, sizeof transfer.address, "%s", site->address);
    cr_assert_eq(node_leader_transfer(site->node, &transfer), TL_OK);
    cr_assert(cluster_run(site->cluster, 10 * CLUSTER_S, holds, &is_over));
    cr_assert(leads(site, group));
}

/* A node with one diverged replica gives up leading all its Raft groups, because it would refuse
 * the requests that other nodes forward to it. */
Test(node_digest, it_hands_over_the_groups_whose_state_is_valid)
{
    struct cluster *cluster = make_cluster(CLUSTER_NODES);
    struct site *site = &cluster->sites[1];
    site->skews_rows = true;
    cluster_form(cluster);
    make_leader(site, 0);
    make_leader(&cluster->sites[0], NODE_DATA_GROUP);
    for (uint32_t i = 0; i < 2 * INTERVAL && !is_diverged(site); i++) put_many(cluster, 1);
    cr_assert(is_diverged(site));
    struct node_group_status status;
    node_get_group_status(site->node, 0, &status);
    cr_assert_eq(status.digests, NODE_DIGESTS_AGREE);
    cr_assert_not(leads(site, 0));
    cr_assert(leads(&cluster->sites[0], 0) || leads(&cluster->sites[2], 0), "at once");
    cluster_pass(cluster, 20 * CLUSTER_S);
    cr_assert_not(leads(site, 0) || leads(site, NODE_DATA_GROUP));
    cluster_destroy(cluster);
}

Test(node_digest, it_is_handed_nothing)
{
    struct cluster *cluster = diverged_cluster(1);
    for (uint32_t i = 0; i < 6; i++) {
        struct site *leader = &cluster->sites[leads(&cluster->sites[0], 0) ? 0 : 2];
        cr_assert(leads(leader, 0));
        bool is_over = false;
        struct node_leader_transfer transfer = {
            .deadline_ns = cluster->now_ns + 5 * CLUSTER_S,
            .on_done = on_transfer_done,
            .context = &is_over,
        };
        cr_assert_eq(node_leader_transfer(leader->node, &transfer), TL_OK);
        cr_assert(cluster_run(cluster, 10 * CLUSTER_S, holds, &is_over));
        cr_assert(leads(&cluster->sites[2 - leader->place], 0));
    }
    cluster_destroy(cluster);
}

Test(node_digest, it_keeps_the_log_and_counts_for_the_quorum)
{
    struct cluster *cluster = diverged_cluster(1);
    uint32_t leader = cluster_await_leader(cluster);
    uint32_t third = CLUSTER_NODES - 1 - leader;
    site_kill(&cluster->sites[third]);
    cr_assert_eq(site_put(&cluster->sites[leader], "after", "1", NULL), TL_OK);
    cluster_pass(cluster, 3 * CLUSTER_S);
    cr_assert_eq(cluster_leader(cluster), leader);
    site_start(&cluster->sites[third]);
    cluster_pass(cluster, CLUSTER_S);
    site_kill(&cluster->sites[leader]);
    cluster_pass(cluster, 3 * CLUSTER_S);
    cr_assert_eq(cluster_await_leader(cluster), third, "by its vote");
    cluster_destroy(cluster);
}

Test(node_digest, a_restart_does_not_make_it_serve_again)
{
    struct cluster *cluster = diverged_cluster(1);
    struct site *site = &cluster->sites[1];
    site_kill(site);
    site->skews_rows = false;
    site_start(site);
    cluster_pass(cluster, CLUSTER_S);
    cr_assert(is_diverged(site));
    cr_assert_not(node_is_ready(site->node));
    cr_assert_eq(status_of(site).digests, NODE_DIGESTS_DIVERGED);
    cr_assert_eq(status_of(site).differs_at, INTERVAL);
    cluster_destroy(cluster);
}

/* A crash may truncate the marker file that names the diverged Raft group. The node then cannot
 * tell which group is affected, and must not lead any group. */
Test(node_digest, a_mark_that_was_cut_short_keeps_it_from_leading)
{
    struct cluster *cluster = diverged_cluster(1);
    struct site *site = &cluster->sites[1];
    site_kill(site);
    site->skews_rows = false;
    char path[160];
    snprintf(path, sizeof path, "%s/diverged", site->dir);
    FILE *mark = fopen(path, "w");
    cr_assert_not_null(mark);
    cr_assert_eq(fclose(mark), 0);
    site_start(site);
    uint32_t leader = cluster_await_leader(cluster);
    uint32_t third = CLUSTER_NODES - 1 - leader;
    cluster_pass(cluster, CLUSTER_S);
    cr_assert(is_diverged(site));
    site_kill(&cluster->sites[third]);
    cr_assert_eq(site_put(&cluster->sites[leader], "after", "1", NULL), TL_OK);
    site_kill(&cluster->sites[leader]);
    site_start(&cluster->sites[third]);
    cluster_pass(cluster, 5 * CLUSTER_S);
    cr_assert_eq(cluster_leader(cluster), CLUSTER_NONE, "the other one's log is too short");
    site_start(&cluster->sites[leader]);
    cr_assert_eq(cluster_await_leader(cluster), leader);
    cluster_destroy(cluster);
}

Test(node_digest, a_node_that_cannot_look_for_its_mark_does_not_start)
{
    struct cluster *cluster = make_cluster(CLUSTER_NODES);
    cluster_form(cluster);
    struct site *site = &cluster->sites[1];
    site_kill(site);
    char path[160];
    snprintf(path, sizeof path, "%s/diverged", site->dir);
    /* Make the file that marks a node as diverged unreadable, with a symbolic link to itself. */
    cr_assert_eq(symlink("diverged", path), 0);
    cr_assert_eq(site_try_start(site), TL_ERR_DENIED);
    cluster_destroy(cluster);
}

Test(node_digest, one_that_was_away_is_compared_when_it_is_back)
{
    struct cluster *cluster = make_cluster(CLUSTER_NODES);
    uint32_t leader = cluster_form(cluster);
    uint32_t wrong = (leader + 1) % CLUSTER_NODES;
    site_kill(&cluster->sites[wrong]);
    put_many(cluster, 5 * INTERVAL);
    cluster->sites[wrong].skews_rows = true;
    site_start(&cluster->sites[wrong]);
    cluster_pass(cluster, 2 * CLUSTER_S);
    cr_assert(is_diverged(&cluster->sites[wrong]));
    cluster_destroy(cluster);
}

/* Two nodes with different states cannot tell which is correct. Both report the difference, and
 * neither stops. */
Test(node_digest, without_a_majority_of_one_state_nothing_stops)
{
    struct cluster *cluster = make_cluster(2);
    cluster->sites[0].skews_rows = true;
    cluster_form(cluster);
    put_many(cluster, 2 * INTERVAL);
    for (uint32_t i = 0; i < 2; i++) {
        struct node_group_status status = status_of(&cluster->sites[i]);
        cr_assert_eq(status.digests, NODE_DIGESTS_DIFFER);
        cr_assert_eq(status.differs_at, INTERVAL);
        cr_assert_eq(status.differing_count, 1);
        cr_assert_eq(status.differing[0], cluster->sites[1 - i].id);
        cr_assert(node_is_ready(cluster->sites[i].node));
    }
    cr_assert_eq(site_put(&cluster->sites[0], "k", "v", NULL), TL_OK);
    cluster_destroy(cluster);
}

/* When two nodes have different states, a third node's digest decides which has diverged. */
Test(node_digest, a_majority_that_comes_later_decides)
{
    struct cluster *cluster = make_cluster(CLUSTER_NODES);
    uint32_t leader = cluster_form(cluster);
    uint32_t wrong = leader;
    uint32_t third = (leader + 1) % CLUSTER_NODES;
    uint32_t other = (leader + 2) % CLUSTER_NODES;
    site_kill(&cluster->sites[wrong]);
    cluster->sites[wrong].skews_rows = true;
    site_start(&cluster->sites[wrong]);
    (void)cluster_await_leader(cluster);
    cluster_pass(cluster, CLUSTER_S);
    site_kill(&cluster->sites[third]);
    put_many(cluster, 2 * INTERVAL);
    cr_assert_eq(status_of(&cluster->sites[wrong]).digests, NODE_DIGESTS_DIFFER);
    cr_assert_eq(status_of(&cluster->sites[other]).digests, NODE_DIGESTS_DIFFER);
    cr_assert_not(is_diverged(&cluster->sites[wrong]));
    site_start(&cluster->sites[third]);
    cluster_pass(cluster, 3 * CLUSTER_S);
    cr_assert(is_diverged(&cluster->sites[wrong]));
    cr_assert_not(is_diverged(&cluster->sites[other]));
    cr_assert_not(is_diverged(&cluster->sites[third]));
    cluster_destroy(cluster);
}

Test(node_digest, garbage_is_refused_and_outsiders_groups_are_ignored)
{
    struct cluster *cluster = make_cluster(CLUSTER_NODES);
    cluster_form(cluster);
    raft_id peer = cluster->sites[1].id;
    struct node *node = cluster->sites[0].node;
    cr_assert_eq(node_on_frame(node, peer, FRAME_DIGESTS, bytes_of("x")), TL_ERR_INVALID);
    struct digest_report report = {.group = 77, .points_count = 2};
    report.points[0].index = INTERVAL;
    /* Report a state digest for a log index at which no node computes digests. */
    report.points[1].index = INTERVAL + 1;
    struct buf *buf = buf_create(1024);
    digest_report_encode(&report, buf);
    report.group = NODE_DATA_GROUP;
    digest_report_encode(&report, buf);
    cr_assert_eq(node_on_frame(node, peer, FRAME_DIGESTS, buf_bytes(buf)), TL_OK);
    buf_release(buf);
    cr_assert_eq(status_of(&cluster->sites[0]).digests, NODE_DIGESTS_AGREE);
    cluster_destroy(cluster);
}

static bool has_fit_leader(void *context)
{
    struct cluster *cluster = context;
    uint32_t leader = cluster_leader(cluster);
    return leader != CLUSTER_NONE && !is_diverged(&cluster->sites[leader]);
}

/* Two nodes with diverged state must not pass leadership back and forth, even if each is the
 * other's first choice as a successor. */
Test(node_digest, two_of_five_that_have_diverged_leave_it_to_a_third)
{
    struct cluster *cluster = make_cluster(CLUSTER_SITES);
    uint32_t leader = cluster_form(cluster);
    struct site *site = &cluster->sites[leader];
    /* Find the successor that the leader prefers among equally up-to-date followers. */
    raft_id preferred = status_of(site).raft.peers[0].id;
    uint32_t second = 0;
    while (cluster->sites[second].id != preferred) second++;
    const uint32_t wrong[] = {leader, second};
    for (uint32_t i = 0; i < 2; i++) {
        site_kill(&cluster->sites[wrong[i]]);
        cluster->sites[wrong[i]].skews_rows = true;
        site_start(&cluster->sites[wrong[i]]);
        (void)cluster_await_leader(cluster);
    }
    cluster_pass(cluster, CLUSTER_S);
    make_leader(site, NODE_DATA_GROUP);
    put_many(cluster, INTERVAL);
    cr_assert(is_diverged(site));
    cr_assert(is_diverged(&cluster->sites[second]));
    cr_assert(cluster_run(cluster, 3 * CLUSTER_S, has_fit_leader, cluster));
    uint32_t fit = cluster_leader(cluster);
    cr_assert_eq(site_put(&cluster->sites[fit], "after", "1", NULL), TL_OK);
    cluster_destroy(cluster);
}

/* ---- divergence checks after a snapshot ---- */

static bool has_installed(void *context)
{
    return node_get_metrics(((struct site *)context)->node)->snapshots_installed_count > 0;
}

/* A replica must not be declared diverged for a state that a snapshot has since replaced. */
Test(node_digest, what_a_snapshot_has_replaced_is_not_judged_any_more)
{
    struct cluster *cluster = make_cluster(CLUSTER_NODES);
    cluster_compact_early(cluster);
    uint32_t leader = cluster_form(cluster);
    uint32_t wrong = (leader + 1) % CLUSTER_NODES;
    uint32_t other = (leader + 2) % CLUSTER_NODES;
    struct site *site = &cluster->sites[wrong];
    site_kill(site);
    site->skews_rows = true;
    site_start(site);
    cluster_pass(cluster, CLUSTER_S);
    cr_assert_eq(cluster_await_leader(cluster), leader);
    cluster_cut(cluster, wrong, other);
    put_many(cluster, INTERVAL);
    cr_assert_eq(status_of(site).digests, NODE_DIGESTS_DIFFER, "from the leader's, so far");
    cluster_isolate(cluster, wrong);
    struct node_group_status status = status_of(site);
    raft_index applied = status.state.index;
    for (uint32_t i = 0; i == 0 || status.raft.first <= applied + 1; i++) {
        cr_assert_lt(i, 20, "the log is not deleted");
        put_many(cluster, INTERVAL);
        status = status_of(&cluster->sites[leader]);
    }
    cluster_pass(cluster, 200 * CLUSTER_MS);
    status = status_of(&cluster->sites[leader]);
    cr_assert_eq(status.flushed, status.state.index, "so the snapshot is all that it will apply");
    cr_assert_lt(status.state.index, (DIGEST_POINTS_MAX - 1) * INTERVAL, "the digests are kept");
    cluster_heal(cluster);
    cluster_cut(cluster, wrong, other);
    cr_assert(cluster_run(cluster, 20 * CLUSTER_S, has_installed, site));
    cr_assert_not(is_diverged(site));
    cluster_heal(cluster);
    cluster_pass(cluster, 2 * CLUSTER_S);
    cr_assert_not(is_diverged(site));
    cluster_destroy(cluster);
}

Test(node_digest, the_repair_of_a_damaged_table_ends_a_divergence)
{
    struct cluster *cluster = diverged_cluster(0);
    struct site *site = &cluster->sites[0];
    cr_assert(is_diverged(site));
    site->skews_rows = false;
    const struct tl_fault fault = {.reason = "the digest of the rows differs"};
    node_report_read_error(site->node, NODE_DATA_GROUP, TL_ERR_CORRUPT, &fault);
    cr_assert(cluster_run(cluster, 10 * CLUSTER_S, cluster_is_ready, cluster));
    for (uint32_t i = 0; i < CLUSTER_NODES; i++) {
        cr_assert_eq(status_of(&cluster->sites[i]).digests, NODE_DIGESTS_AGREE);
    }
    site_kill(site);
    site_start(site);
    cr_assert_not(is_diverged(site));
    cluster_destroy(cluster);
}

Test(node_digest, a_suspect_table_that_has_diverged_does_not_return_to_service)
{
    struct cluster *cluster = diverged_cluster(0);
    struct site *site = &cluster->sites[0];
    cluster_isolate(cluster, 0);
    const struct tl_fault fault = {.reason = "LMDB has failed", .is_unproven = true};
    node_report_read_error(site->node, NODE_DATA_GROUP, TL_ERR_CORRUPT, &fault);
    for (uint32_t i = 0; i < 2; i++) {
        cluster_pass(cluster, 60 * CLUSTER_S);
        cr_assert(status_of(site).is_damaged);
        cr_assert(is_diverged(site));
        site_kill(site);
        site_start(site);
    }
    cluster_destroy(cluster);
}
