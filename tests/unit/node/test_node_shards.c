/* Tests of changing the shards and members of a sharded cluster. */

#include <stdio.h>

#include "node_cluster.h"
#include "src/node/cluster/cluster.h"
#include "tests/lib/unit.h"

TestSuite(node_shards, .timeout = 600);

#define KEYS_COUNT 48u

/* ---- helpers that write and check keys across all tablets ---- */

static void make_key(uint32_t i, char out_key[16])
{
    snprintf(out_key, 16, "key%u", i);
}

static void on_written(struct node_write *write, enum tl_err err, const struct kv_result *result)
{
    struct write_op *write_op = write->context;
    (void)result;
    write_op->err = err;
    write_op->calls_count++;
}

static void put_key(struct site *site, const char *key, const char *value, bool is_tentative)
{
    struct write_op write_op = {.err = TL_OK};
    write_op.write = (struct node_write){
        .group = tablet_of_key(bytes_of(key)),
        .entry = write_op_entry(key, value, false, 0, 0),
        .deadline_ns = site->cluster->now_ns + 5 * CLUSTER_S,
        .may_be_tentative = is_tentative,
        .on_done = on_written,
        .context = &write_op,
    };
    cr_assert_eq(node_write(site->node, &write_op.write), TL_OK);
    cr_assert(cluster_run(site->cluster, 10 * CLUSTER_S, write_op_is_done, &write_op));
    cr_assert_eq(write_op.err, TL_OK, "%s: %s", key, tl_err_text(write_op.err));
    cr_assert_eq(write_op.write.is_tentative, is_tentative);
}

static void put_keys(struct site *site, const char *value)
{
    for (uint32_t i = 0; i < KEYS_COUNT; i++) {
        char key[16];
        make_key(i, key);
        put_key(site, key, value, false);
    }
}

struct fetch_op {
    struct node_fetch fetch;
    uint32_t calls_count;
    enum tl_err err;
    char value[16];
};

static void on_fetched(struct node_fetch *fetch, enum tl_err err, const struct fetch_result *result)
{
    struct fetch_op *fetch_op = fetch->context;
    fetch_op->calls_count++;
    fetch_op->err = err;
    if (err != TL_OK) return;
    struct reader rows = reader_make(result->rows);
    struct row_header header;
    struct bytes key;
    struct bytes content_type;
    struct bytes value;
    cr_assert(fetch_row_next(&rows, &key, &header, &content_type, &value));
    cr_assert_lt(value.count, sizeof fetch_op->value);
    memcpy(fetch_op->value, value.data, value.count);
}

static bool is_fetched(void *context)
{
    return ((struct fetch_op *)context)->calls_count > 0;
}

static void start_fetch(struct fetch_op *fetch_op, struct site *site, const char *key,
                        uint64_t timeout_ns)
{
    *fetch_op = (struct fetch_op){};
    fetch_op->fetch = (struct node_fetch){
        .query = {.group = tablet_of_key(bytes_of(key)), .kind = FETCH_ROW, .key = bytes_of(key)},
        .deadline_ns = site->cluster->now_ns + timeout_ns,
        .on_done = on_fetched,
        .context = fetch_op,
    };
    cr_assert_eq(node_fetch(site->node, &fetch_op->fetch), TL_OK);
}

static void expect_fetch(struct fetch_op *fetch_op, struct site *site, const char *value)
{
    cr_assert(cluster_run(site->cluster, 10 * CLUSTER_S, is_fetched, fetch_op));
    cr_assert_eq(fetch_op->err, TL_OK, "group %u at %s: %s", fetch_op->fetch.query.group,
                 site->address, tl_err_text(fetch_op->err));
    cr_assert_str_eq(fetch_op->value, value);
}

static void expect_keys(struct site *site, const char *value)
{
    for (uint32_t i = 0; i < KEYS_COUNT; i++) {
        char key[16];
        make_key(i, key);
        struct fetch_op fetch_op;
        start_fetch(&fetch_op, site, key, 5 * CLUSTER_S);
        expect_fetch(&fetch_op, site, value);
    }
}

/* ---- changing the shards and members ---- */

/* Requests a membership or shard change and returns its report. `about` is the affected node, or
 * NULL for a cluster-wide change. */
static struct node_change_report change(struct site *at, enum node_change_kind kind,
                                        const struct site *about, uint32_t shards)
{
    uint64_t now_ns = at->cluster->now_ns;
    struct node_change change = {
        .kind = kind,
        .shards = shards,
        .deadline_ns = now_ns + 5 * CLUSTER_S,
        .await_until_ns = now_ns + 60 * CLUSTER_S,
        .is_older_api = true,
    };
    struct request request;
    cr_assert_eq(request_change(&request, at, change, about), TL_OK);
    cr_assert(cluster_run(at->cluster, 70 * CLUSTER_S, request_is_over, &request), "it hangs");
    cr_assert_eq(request.err, TL_OK, "%s", tl_err_text(request.err));
    return request.change.report;
}

static void expect_done(struct node_change_report report)
{
    cr_assert_null(report.refusal_code, "%s", report.refusal_code);
    cr_assert(report.is_complete);
}

static struct cluster *form(uint32_t sites_count, uint16_t shards_count, uint16_t replicas_count)
{
    struct cluster *cluster = cluster_create(sites_count);
    for (uint32_t i = 0; i < CLUSTER_SITES; i++) {
        cluster->sites[i].options.shards_count = shards_count;
        cluster->sites[i].options.replicas_count = replicas_count;
        cluster->sites[i].options.has_tentative_writes = true;
    }
    cluster_form(cluster);
    cluster_pass(cluster, CLUSTER_S);
    return cluster;
}

/* Returns whether each node has exactly the replicas that are assigned to it. */
static bool is_quiet(void *context)
{
    const struct cluster *cluster = context;
    for (uint32_t i = 0; i < CLUSTER_SITES; i++) {
        const struct node *node = cluster->sites[i].node;
        if (node == NULL) continue;
        for (raft_group id = 1; id <= TABLETS_COUNT; id++) {
            const struct tablet_replica *listed =
                placement_replica(node->placement, id, node->self);
            if (listed != NULL && listed->left != 0) return false;
            bool is_held = node_find_route(node, id)->raft != NULL;
            if (is_held != (listed != NULL)) return false;
        }
    }
    return true;
}

Test(node_shards, tablets_move_when_the_number_of_shards_changes)
{
    struct cluster *cluster = form(4, 2, 0);
    struct site *site = &cluster->sites[3];
    put_keys(site, "1");
    const uint32_t counts[] = {1, 2};
    for (uint32_t i = 0; i < TL_COUNT_OF(counts); i++) {
        struct node_change_report report = change(site, NODE_CHANGE_RESHARD, NULL, counts[i]);
        expect_done(report);
        cr_assert(report.is_changed);
        struct node_status status;
        node_get_status(cluster->sites[0].node, &status);
        cr_assert_eq(__builtin_popcount(status.shards), (int)counts[i]);
        expect_keys(&cluster->sites[i], "1");
    }
    cr_assert(cluster_run(cluster, 30 * CLUSTER_S, is_quiet, cluster));
    struct node_change_report report = change(site, NODE_CHANGE_RESHARD, NULL, 2);
    expect_done(report);
    cr_assert_not(report.is_changed, "it is so already");
    put_keys(site, "2");
    for (uint32_t i = 0; i < 4; i++) expect_keys(&cluster->sites[i], "2");
    cluster_destroy(cluster);
}

struct filling {
    const struct node *node;
    uint32_t replicas_count;
    bool is_settled;
};

static void poll_filling(struct filling *filling)
{
    struct node_tablet_status tablets[TABLETS_COUNT];
    filling->replicas_count = 0;
    filling->is_settled = true;
    for (uint32_t i = node_get_tablets(filling->node, tablets); i > 0; i--) {
        filling->replicas_count += tablets[i - 1].filling_count;
        filling->is_settled = filling->is_settled && tablets[i - 1].is_settled;
    }
}

static bool is_filling(void *context)
{
    struct filling *filling = context;
    poll_filling(filling);
    return filling->replicas_count > 0;
}

static bool is_filled(void *context)
{
    struct filling *filling = context;
    poll_filling(filling);
    return filling->is_settled;
}

Test(node_shards, every_node_knows_how_many_replicas_are_still_to_be_filled)
{
    struct cluster *cluster = form(4, 2, 0);
    struct filling filling = {.node = cluster->sites[2].node};
    cr_assert(cluster_run(cluster, 10 * CLUSTER_S, is_filled, &filling));
    cr_assert_eq(filling.replicas_count, 0);
    struct node_change reshard = {
        .kind = NODE_CHANGE_RESHARD,
        .shards = 1,
        .deadline_ns = cluster->now_ns + 5 * CLUSTER_S,
    };
    struct request request;
    cr_assert_eq(request_change(&request, &cluster->sites[0], reshard, NULL), TL_OK);
    cr_assert(cluster_run(cluster, 10 * CLUSTER_S, is_filling, &filling));
    cr_assert_not(filling.is_settled);
    cr_assert_leq(filling.replicas_count, TABLETS_COUNT);
    cr_assert(cluster_run(cluster, 60 * CLUSTER_S, is_filled, &filling));
    cr_assert_eq(filling.replicas_count, 0);
    cr_assert_eq(request.calls_count, 1);
    struct node_status status;
    node_get_status(filling.node, &status);
    cr_assert(status.is_placement_applied);
    cluster_destroy(cluster);
}

struct fill_watch {
    struct cluster *cluster;
    uint32_t rows_counts[TABLETS_COUNT + 1];
    /* How often the test has observed a replica that did not have all its rows yet. */
    uint32_t unfilled_count;
    uint32_t leaving_count;
};

/* Checks all replicas after each step of cluster_run(). Always returns false, so that the run
 * continues. */
static bool watch_filled(void *context)
{
    struct fill_watch *watch = context;
    for (uint32_t i = 0; i < 4; i++) {
        const struct node *node = watch->cluster->sites[i].node;
        for (raft_group id = 1; id <= TABLETS_COUNT; id++) {
            const struct node_group *group = node_find_group(node, id);
            if (group == NULL || group->replica.is_muted) continue;
            struct node_group_status status;
            node_get_group_status(node, id, &status);
            bool is_leaving = node_group_is_leaving(group);
            if (status.is_filled && status.state.rows_count != watch->rows_counts[id]) {
                cr_assert_fail("a filled replica of tablet %u lacks rows", id);
            }
            watch->unfilled_count += !status.is_filled;
            watch->leaving_count += is_leaving && status.is_filled && !node_group_votes(group);
        }
    }
    return false;
}

Test(node_shards, a_replica_is_filled_only_when_it_has_all_rows)
{
    struct cluster *cluster = form(4, 2, 0);
    struct fill_watch watch = {.cluster = cluster};
    put_keys(&cluster->sites[0], "1");
    cluster_pass(cluster, CLUSTER_S);
    for (uint32_t i = 0; i < KEYS_COUNT; i++) {
        char key[16];
        make_key(i, key);
        watch.rows_counts[tablet_of_key(bytes_of(key))]++;
    }
    /* Reshard to one shard and back to two, to cover both adding and removing replicas. */
    for (uint32_t shards = 1; shards <= 2; shards++) {
        struct request request;
        const struct node_change reshard = {.kind = NODE_CHANGE_RESHARD,
                                            .shards = shards,
                                            .deadline_ns = cluster->now_ns + 5 * CLUSTER_S};
        cr_assert_eq(request_change(&request, &cluster->sites[0], reshard, NULL), TL_OK);
        (void)cluster_run(cluster, 6 * CLUSTER_S, watch_filled, &watch);
        cr_assert_eq(request.calls_count, 1);
    }
    cr_assert_gt(watch.unfilled_count, 0);
    cr_assert_gt(watch.leaving_count, 0);
    cluster_destroy(cluster);
}

Test(node_shards, what_cannot_be_is_refused)
{
    struct cluster *cluster = form(4, 2, 0);
    struct site *site = &cluster->sites[0];
    cr_assert_str_eq(change(site, NODE_CHANGE_RESHARD, NULL, 3).refusal_code, "too_few_members");
    cr_assert_str_eq(change(site, NODE_CHANGE_ASSIGN, site, 3).refusal_code, "unknown_shard");
    cr_assert_str_eq(change(site, NODE_CHANGE_ASSIGN, &cluster->sites[4], 1).refusal_code,
                     "unknown_member");
    struct node_change_report reports[] = {change(site, NODE_CHANGE_ASSIGN, site, 1),
                                           change(site, NODE_CHANGE_ASSIGN, site, 2)};
    const struct node_change_report *refused = &reports[reports[0].refusal_code == NULL];
    cr_assert_str_eq(refused->refusal_code, "shard_too_small");
    cr_assert_neq(refused->shard, 0);
    cluster_destroy(cluster);
}

Test(node_shards, partitions_follow_members_that_come_and_go)
{
    struct cluster *cluster = form(2, 0, 1);
    put_keys(&cluster->sites[0], "1");
    struct site *joiner = &cluster->sites[2];
    site_wait_to_be_added(joiner);
    site_start(joiner);
    expect_done(change(&cluster->sites[0], NODE_CHANGE_ADD, joiner, 0));
    struct node_status status;
    node_get_status(joiner->node, &status);
    cr_assert_eq(__builtin_popcount(status.shards), 3);
    expect_keys(joiner, "1");
    put_keys(joiner, "2");
    expect_done(change(joiner, NODE_CHANGE_REMOVE, &cluster->sites[0], 0));
    site_kill(&cluster->sites[0]);
    expect_keys(&cluster->sites[1], "2");
    node_get_status(joiner->node, &status);
    cr_assert_eq(status.members_count, 2);
    cr_assert_eq(__builtin_popcount(status.shards), 2);
    cluster_destroy(cluster);
}

Test(node_shards, an_emptied_disk_gets_its_replicas_again)
{
    struct cluster *cluster = form(3, 1, 0);
    put_keys(&cluster->sites[0], "1");
    struct site *site = &cluster->sites[2];
    site_kill(site);
    site_empty_disk(site);
    site_start(site);
    cluster_pass(cluster, 15 * CLUSTER_S);
    cr_assert(cluster_run(cluster, 60 * CLUSTER_S, is_quiet, cluster));
    cr_assert_eq(site->node->groups_count, 1 + TABLETS_COUNT);
    struct node_status status;
    node_get_status(site->node, &status);
    cr_assert_eq(status.members_count, 3);
    site_kill(&cluster->sites[0]);
    cluster_pass(cluster, 2 * CLUSTER_S);
    expect_keys(site, "1");
    cluster_destroy(cluster);
}

static uint32_t count_unflushed(const struct node *node)
{
    uint32_t count = 0;
    for (uint32_t i = 0; i < node->groups_count; i++) {
        count += node->groups[i]->flush.durable_index < node->groups[i]->state.group.index;
    }
    return count;
}

Test(node_shards, tablets_that_are_written_together_are_flushed_at_different_times)
{
    struct cluster *cluster = form(2, 1, 0);
    struct site *site = &cluster->sites[0];
    uint64_t age_ns = site->options.memtable_age_ns;
    /* Wait until leadership is stable and all memtables are flushed. */
    cluster_pass(cluster, 6 * age_ns);
    put_keys(site, "1");
    cluster_pass(cluster, age_ns / 4);
    uint32_t written_count = count_unflushed(site->node);
    cluster_pass(cluster, age_ns / 2);
    cr_assert_gt(count_unflushed(site->node), 0);
    cr_assert_lt(count_unflushed(site->node), written_count);
    cluster_pass(cluster, age_ns / 2);
    cr_assert_eq(count_unflushed(site->node), 0);
    cluster_destroy(cluster);
}

/* Returns whether a node pipelines snapshots, creating the next before the previous is
 * installed. */
static bool has_cut_ahead(void *context)
{
    const struct cluster *cluster = context;
    for (uint32_t i = 0; i < CLUSTER_SITES; i++) {
        const struct node *node = cluster->sites[i].node;
        if (node == NULL) continue;
        struct node_transfer_status transfers[NODE_TRANSFERS_MAX];
        uint32_t cut_count = 0;
        for (uint32_t k = node_get_transfers(node, transfers); k > 0; k--) {
            cut_count += transfers[k - 1].is_outgoing && transfers[k - 1].index > 0;
        }
        if (cut_count > 1) return true;
    }
    return false;
}

/* Writes until at least half of the tablets have compacted their logs past `index`. */
static void compact_past(struct site *site, raft_index index)
{
    uint32_t count = 0;
    for (uint32_t tries = 0; count < TABLETS_COUNT / 2; tries++) {
        cr_assert_lt(tries, 200, "the logs are not deleted");
        put_keys(site, "1");
        count = 0;
        for (uint32_t i = 0; i < site->node->groups_count; i++) {
            count += site->node->groups[i]->log.base_index > index;
        }
    }
}

static void expect_kept_logs(const struct node *node)
{
    for (uint32_t i = 0; i < SNAPSHOT_SENDING_MAX; i++) {
        const struct node_sending *sending = &node->snapshots.sendings[i];
        if (sending->state == SENDING_IDLE || sending->state == SENDING_RELEASING) continue;
        const struct node_group *group = node_find_group(node, sending->group);
        cr_assert_gt(group->snapshot.keep_from, 0);
        cr_assert_leq(group->snapshot.keep_from, sending->keep_from);
    }
}

Test(node_shards, the_next_snapshot_is_cut_while_the_last_one_is_sent)
{
    struct cluster *cluster = cluster_create(3);
    cluster_compact_early(cluster);
    for (uint32_t i = 0; i < 3; i++) cluster->sites[i].options.shards_count = 1;
    cluster_form(cluster);
    struct site *site = &cluster->sites[2];
    raft_index last = 0;
    for (uint32_t i = 0; i < site->node->groups_count; i++) {
        last = TL_MAX(last, site->node->groups[i]->state.group.index);
    }
    cluster_isolate(cluster, 2);
    compact_past(&cluster->sites[0], last);
    site->holds_finish = true;
    cluster_heal(cluster);
    cr_assert(cluster_run(cluster, 60 * CLUSTER_S, has_cut_ahead, cluster));
    for (uint32_t i = 0; i < 2; i++) expect_kept_logs(cluster->sites[i].node);
    site->holds_finish = false;
    cluster_pass(cluster, 5 * CLUSTER_S);
    cr_assert_geq(node_get_metrics(site->node)->snapshots_installed_count, TABLETS_COUNT / 2);
    site_kill(&cluster->sites[0]);
    cluster_pass(cluster, 2 * CLUSTER_S);
    expect_keys(site, "1");
    cluster_destroy(cluster);
}

/* ---- requests to a node without a quorum ---- */

/* Writes test keys to a node without a quorum, and returns how many the node has accepted. */
static uint32_t keep_keys(struct site *site, const char *value)
{
    uint32_t count = 0;
    for (uint32_t i = 0; i < KEYS_COUNT; i++) {
        char key[16];
        make_key(i, key);
        raft_group group = tablet_of_key(bytes_of(key));
        if (node_group_alone_ns(node_find_route(site->node, group)) == NODE_NEVER) continue;
        put_key(site, key, value, true);
        count++;
    }
    return count;
}

static bool has_sent_all(void *context)
{
    return ((struct site *)context)->node->outbox.entries.count == 0;
}

/* An isolated node's tablets move to other nodes. The writes that it accepted without a quorum must
 * later reach the new replicas. */
Test(node_shards, writes_that_were_kept_follow_their_tablets)
{
    struct cluster *cluster = form(4, 2, 0);
    struct site *site = &cluster->sites[3];
    put_keys(site, "1");
    cluster_pass(cluster, CLUSTER_S);
    cluster_isolate(cluster, 3);
    cluster_pass(cluster, CLUSTER_S);
    uint32_t count = keep_keys(site, "2");
    cr_assert_gt(count, 0);
    cr_assert_lt(count, KEYS_COUNT, "not those of the other shard, of which it may be a guest");
    cluster_pass(cluster, 5 * CLUSTER_S);
    expect_done(change(&cluster->sites[0], NODE_CHANGE_RESHARD, NULL, 1));
    cluster_heal(cluster);
    cr_assert(cluster_run(cluster, 60 * CLUSTER_S, has_sent_all, site), "it keeps some");
    const struct node_metrics *metrics = node_get_metrics(site->node);
    cr_assert_eq(metrics->tentative_committed_count, count);
    cr_assert_eq(metrics->tentative_dropped_count, 0);
    cluster_destroy(cluster);
}

/* ---- reads that span several event loop iterations ---- */

static bool has_all_replicas(void *context)
{
    return ((struct site *)context)->node->groups_count == 1 + TABLETS_COUNT;
}

/* Paused reads must return the correct values even if resharding destroys and recreates the node's
 * replicas in the meantime. */
Test(node_shards, a_paused_read_does_not_continue_on_a_new_replica)
{
    struct cluster *cluster = form(4, 1, 0);
    struct site *site = &cluster->sites[3];
    put_keys(site, "1");
    static struct fetch_op fetch_ops[KEYS_COUNT];
    static char keys[KEYS_COUNT][16];
    site->holds_fetches = true;
    for (uint32_t i = 0; i < KEYS_COUNT; i++) {
        make_key(i, keys[i]);
        start_fetch(&fetch_ops[i], site, keys[i], 100 * CLUSTER_S);
    }
    expect_done(change(site, NODE_CHANGE_RESHARD, NULL, 2));
    cr_assert(cluster_run(cluster, 30 * CLUSTER_S, is_quiet, cluster));
    uint32_t invalid_count = 0;
    struct request request;
    const struct node_change reshard = {
        .kind = NODE_CHANGE_RESHARD, .shards = 1, .deadline_ns = cluster->now_ns + 5 * CLUSTER_S};
    cr_assert_eq(request_change(&request, site, reshard, NULL), TL_OK);
    cr_assert(cluster_run(cluster, 10 * CLUSTER_S, has_all_replicas, site));
    for (uint32_t i = 0; i < KEYS_COUNT; i++) {
        invalid_count += !node_read_is_valid(site->node, &fetch_ops[i].fetch.read);
    }
    site->holds_fetches = false;
    for (uint32_t i = 0; i < KEYS_COUNT; i++) expect_fetch(&fetch_ops[i], site, "1");
    cr_assert_gt(invalid_count, 0);
    cluster_destroy(cluster);
}

/* ---- a broken link between two nodes ---- */

Test(node_shards, writes_go_around_a_broken_link)
{
    struct cluster *cluster = form(5, 2, 0);
    /* Wait until the first member of each shard is its leader. */
    cluster_pass(cluster, 15 * CLUSTER_S);
    struct site *site = &cluster->sites[0];
    cluster_cut(cluster, 0, 3);
    put_keys(site, "1");
    expect_keys(site, "1");
    struct node_readiness readiness;
    node_get_readiness(site->node, &readiness);
    cr_assert_eq(readiness.without_leader >> 1, 0);
    uint32_t relayed_count = 0;
    for (raft_group id = 1; id <= TABLETS_COUNT; id++) {
        bool has_relay = node_group_find_relay(node_find_route(site->node, id)) != RAFT_ID_NONE;
        cr_assert_not(has_relay && node_serves(site->node, id), "its reads would wait");
        relayed_count += has_relay;
    }
    cr_assert_gt(relayed_count, 0);
    cluster_destroy(cluster);
}

/* ---- returning leadership to each shard's designated leader ---- */

static uint32_t count_led(const struct site *site)
{
    uint32_t count = 0;
    for (raft_group id = 1; id <= TABLETS_COUNT; id++) {
        count += node_find_route(site->node, id)->leader.id == node_self(site->node);
    }
    return count;
}

/* Restarts a shard's designated leader with the given format version, and returns how many tablets
 * it leads afterwards. */
static uint32_t count_returned(struct cluster *cluster, uint32_t formats)
{
    struct site *site = &cluster->sites[0];
    node_hand_over(site->node);
    cluster_pass(cluster, CLUSTER_S);
    site_kill(site);
    cluster_pass(cluster, 3 * CLUSTER_S);
    site->formats = formats;
    site_start(site);
    cluster_pass(cluster, 36 * CLUSTER_S);
    return count_led(site);
}

Test(node_shards, no_tablet_is_returned_to_a_preferred_leader_of_an_older_version)
{
    struct cluster *cluster = form(3, 1, 0);
    cr_assert_eq(count_returned(cluster, FORMATS_PREVIOUS), 0);
    cr_assert_eq(count_returned(cluster, FORMATS_NEWEST), TABLETS_COUNT);
    cluster_destroy(cluster);
}

/* ---- request rates of tablets ---- */

/* Simulates 100 reads and 10 writes per second for tablet 5 on each node. */
static void count_requests(struct cluster *cluster, uint32_t sites_count)
{
    for (uint32_t step = 0; step < 50; step++) {
        for (uint32_t i = 0; i < sites_count * 11; i++) {
            node_count_request(cluster->sites[i / 11].node, 5, i % 11 == 0);
        }
        cluster_pass(cluster, CLUSTER_S / 10);
    }
}

static void expect_rates(const struct site *site, uint64_t sites_count)
{
    struct node_tablet_status tablets[TABLETS_COUNT];
    cr_assert_eq(node_get_tablets(site->node, tablets), TABLETS_COUNT);
    uint64_t reads_per_s = tablets[4].reads_per_s;
    uint64_t writes_per_s = tablets[4].writes_per_s;
    cr_assert(reads_per_s >= 90 * sites_count && reads_per_s <= 110 * sites_count);
    cr_assert(writes_per_s >= 9 * sites_count && writes_per_s <= 11 * sites_count);
    cr_assert_eq(tablets[3].reads_per_s + tablets[5].writes_per_s, 0);
}

Test(node_shards, the_rates_of_a_tablet_are_the_sums_of_the_members_that_report_them)
{
    struct cluster *cluster = cluster_create(4);
    for (uint32_t i = 0; i < 4; i++) cluster->sites[i].options.shards_count = 2;
    cluster_form(cluster);
    count_requests(cluster, 4);
    for (uint32_t i = 0; i < 4; i++) expect_rates(&cluster->sites[i], 4);
    cluster_isolate(cluster, 3);
    count_requests(cluster, 4);
    expect_rates(&cluster->sites[1], 3);
    cluster_pass(cluster, 5 * CLUSTER_S);
    expect_rates(&cluster->sites[1], 0);
    cluster_destroy(cluster);
}

/* ---- writes accepted without a quorum for tablets that then move ---- */

/* Isolates the fourth node, which then accepts a write without a quorum for each key of its
 * shard. */
static uint32_t isolate_and_keep(struct cluster *cluster)
{
    cluster_isolate(cluster, 3);
    cluster_pass(cluster, 2 * CLUSTER_S);
    return keep_keys(&cluster->sites[3], "kept");
}

/* Returns a cluster whose fourth node holds writes accepted without a quorum, and whose other nodes
 * have taken over all its replicas. */
static struct cluster *keep_and_move_away(void)
{
    struct cluster *cluster = form(4, 1, 0);
    cr_assert_eq(isolate_and_keep(cluster), KEYS_COUNT);
    cluster_pass(cluster, 5 * CLUSTER_S);
    expect_done(change(&cluster->sites[0], NODE_CHANGE_RESHARD, NULL, 1));
    cluster_heal(cluster);
    return cluster;
}

struct outbox_goal {
    struct site *site;
    enum outbox_stage stage;
    uint32_t groups_count_max;
};

static bool is_at_stage(void *context)
{
    const struct outbox_goal *goal = context;
    const struct node *node = goal->site->node;
    return node->outbox.stage == goal->stage && node->groups_count <= goal->groups_count_max;
}

static bool has_no_tablets(void *context)
{
    struct site *site = context;
    /* Delay forwarding the writes accepted without a quorum until the node has no replicas left. */
    site->node->outbox.check_ns = site->cluster->now_ns + CLUSTER_S;
    return site->node->groups_count == 1;
}

/* Isolates, and optionally kills, a node that has lost its replicas and is forwarding the writes
 * that it accepted without a quorum. No write may be lost. */
static void interrupt_sending(enum outbox_stage stage, bool is_killed)
{
    struct cluster *cluster = keep_and_move_away();
    struct site *site = &cluster->sites[3];
    cr_assert(cluster_run(cluster, 20 * CLUSTER_S, has_no_tablets, site));
    struct outbox_goal goal = {site, stage, 1};
    cr_assert(cluster_run(cluster, 20 * CLUSTER_S, is_at_stage, &goal));
    if (is_killed) site_kill(site);
    cluster_isolate(cluster, site->place);
    cluster_pass(cluster, 10 * CLUSTER_S);
    cluster_heal(cluster);
    if (is_killed) site_start(site);
    cr_assert(cluster_run(cluster, 20 * CLUSTER_S, has_sent_all, site));
    cr_assert_eq(node_get_metrics(site->node)->tentative_dropped_count, 0, "%s", site->warning);
    expect_keys(site, "kept");
    cluster_destroy(cluster);
}

Test(node_shards, a_tentative_write_that_never_left_the_node_is_not_dropped)
{
    interrupt_sending(OUTBOX_RECORDING, false);
}

Test(node_shards, the_outcome_of_a_tentative_write_is_found_without_a_replica)
{
    interrupt_sending(OUTBOX_SENT, true);
}

/* After a short partition the member still counts as up, and its last report shows no writes. */
Test(node_shards, a_removed_member_sends_its_tentative_writes_first)
{
    struct cluster *cluster = form(4, 1, 0);
    struct site *site = &cluster->sites[3];
    cr_assert_eq(isolate_and_keep(cluster), KEYS_COUNT);

    /* The connections recover in one direction first. */
    site->is_mute = true;
    cluster_heal(cluster);
    const struct node_change removal = {.kind = NODE_CHANGE_REMOVE,
                                        .deadline_ns = cluster->now_ns + 5 * CLUSTER_S};
    struct request request;
    cr_assert_eq(request_change(&request, &cluster->sites[0], removal, site), TL_OK);
    cr_assert(cluster_run(cluster, 5 * CLUSTER_S, request_is_over, &request));
    cr_assert(request.change.report.is_changed, "%s", request.change.report.refusal);
    cluster_pass(cluster, CLUSTER_S);
    site->is_mute = false;

    cluster_pass(cluster, 30 * CLUSTER_S);
    cr_assert_eq(site->exit_code, 3);
    expect_keys(&cluster->sites[0], "kept");
    cluster_destroy(cluster);
}

Test(node_shards, a_row_that_was_fetched_before_a_tentative_write_left_is_fetched_again)
{
    struct cluster *cluster = keep_and_move_away();
    struct site *site = &cluster->sites[3];
    cr_assert(cluster_run(cluster, 20 * CLUSTER_S, has_sent_all, site));
    cr_assert(cluster_run(cluster, 20 * CLUSTER_S, has_no_tablets, site));
    struct fetch_op fetch_op;
    start_fetch(&fetch_op, site, "key0", 5 * CLUSTER_S);
    node_turn(site->node);
    const struct fetch_reply old = {.request_id = fetch_op.fetch.query.request_id,
                                    .err = TL_ERR_NOT_FOUND,
                                    .result.applied = 1};
    struct buf *frame = fetch_reply_encode(&old);
    struct bytes payload = bytes_skip(buf_bytes(frame), FRAME_HEADER_BYTES);
    cr_assert_eq(node_on_frame(site->node, fetch_op.fetch.asked, FRAME_FETCH_REPLY, payload),
                 TL_OK);
    buf_release(frame);
    expect_fetch(&fetch_op, site, "kept");
    cluster_destroy(cluster);
}

/* Writes that were queued without a quorum must be sent to the tablets that have one, even while
 * other tablets do not. A two-member shard spreads its third replicas over the other shard's nodes,
 * so killing one node of each shard leaves only some tablets without a quorum. */
Test(node_shards, a_tablet_without_a_quorum_does_not_block_the_outbox)
{
    struct cluster *cluster = form(4, 2, 0);
    struct site *site = &cluster->sites[3];
    uint32_t kept_count = isolate_and_keep(cluster);
    cluster_heal(cluster);
    struct outbox_goal goal = {site, OUTBOX_SENT, 1 + TABLETS_COUNT};
    cr_assert(cluster_run(cluster, 20 * CLUSTER_S, is_at_stage, &goal));
    const struct node *node = site->node;
    bool is_first = placement_gives(node->placement, cluster->sites[0].id, node->outbox.group);
    struct site *guest = &cluster->sites[is_first ? 0 : 1];
    site_kill(guest);
    site_kill(&cluster->sites[2]);
    cluster_pass(cluster, 15 * CLUSTER_S);
    cr_assert_lt(node->outbox.entries.count, kept_count - 1);
    for (const struct outbox_entry *left = node->outbox.entries.first; left != NULL;
         left = left->next) {
        cr_assert(placement_gives(node->placement, guest->id, left->group), "group %u",
                  left->group);
    }
    site_start(guest);
    cr_assert(cluster_run(cluster, 20 * CLUSTER_S, has_sent_all, site));
    cr_assert_eq(node_get_metrics(node)->tentative_committed_count, kept_count);
    cluster_destroy(cluster);
}

/* ---- checkpoints across all tablets ---- */

static void start_checkpoint(struct write_op *write_op, struct site *site, uint64_t id)
{
    *write_op = (struct write_op){.write = {.deadline_ns = site->cluster->now_ns + 60 * CLUSTER_S,
                                            .on_done = on_written,
                                            .context = write_op}};
    cr_assert_eq(node_checkpoint(site->node, &write_op->write, id), TL_OK);
}

Test(node_shards, a_checkpoint_fails_if_a_hold_has_ended_before_its_release)
{
    struct cluster *cluster = form(1, 1, 0);
    struct site *site = &cluster->sites[0];
    struct write_op checkpoint, release = {.err = TL_OK};
    site->holds_log = true;
    start_checkpoint(&checkpoint, site, 7);
    cluster_pass(cluster, 10 * CLUSTER_MS);
    /* A checkpoint blocks writes. Unblock one tablet early, as its leader does after a timeout, so
     * that the checkpoint must fail. */
    release.write = (struct node_write){
        .group = 1,
        .entry = command_encode(&(struct command){.type = COMMAND_RELEASE, .checkpoint_id = 7}),
        .deadline_ns = cluster->now_ns + CLUSTER_S,
        .on_done = on_written,
        .context = &release,
    };
    cr_assert_eq(node_write(site->node, &release.write), TL_OK);
    cluster_pass(cluster, CLUSTER_MS);
    site->holds_log = false;
    cr_assert(cluster_run(cluster, 60 * CLUSTER_S, write_op_is_done, &checkpoint));
    cr_assert_eq(checkpoint.err, TL_ERR_TIMEOUT);
    start_checkpoint(&checkpoint, site, 8);
    cr_assert(cluster_run(cluster, 60 * CLUSTER_S, write_op_is_done, &checkpoint));
    cr_assert_eq(checkpoint.err, TL_OK);
    cluster_destroy(cluster);
}
