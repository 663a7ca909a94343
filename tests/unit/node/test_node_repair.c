/* Tests of format upgrades, restores, backup snapshots, and the repair and rewriting of tables. */

#include "node_cluster.h"
#include "tests/lib/unit.h"

static struct node_group_status status_of(struct site *site)
{
    struct node_group_status status;
    site_status(site, &status);
    return status;
}

static void damage(struct site *site)
{
    const struct tl_fault fault = {.reason = "a test says so"};
    node_report_read_error(site->node, NODE_DATA_GROUP, TL_ERR_CORRUPT, &fault);
}

static struct kv_result execute(struct site *site, const struct command *command)
{
    struct write_op write_op;
    cr_assert_eq(write_op_start(&write_op, site, command_encode(command), 5 * CLUSTER_S), TL_OK);
    cr_assert(cluster_run(site->cluster, 5 * CLUSTER_S, write_op_is_done, &write_op));
    cr_assert_eq(write_op.err, TL_OK);
    return write_op.result;
}

static void put(struct site *site, const char *key, const char *value)
{
    struct kv_result result;
    cr_assert_eq(site_put(site, key, value, &result), TL_OK);
}

static bool is_serving(void *context)
{
    const struct site *site = context;
    return node_serves(site->node, NODE_DATA_GROUP);
}

static void on_fetched(struct node_fetch *fetch, enum tl_err err, const struct fetch_result *result)
{
    (void)result;
    *(enum tl_err *)TL_TAKE(&fetch->context) = err;
}

static bool is_fetched(void *context)
{
    const struct node_fetch *fetch = context;
    return fetch->context == NULL;
}

static enum tl_err fetch_key(struct site *site, const char *key)
{
    enum tl_err err = TL_ERR_UNKNOWN;
    struct node_fetch fetch = {
        .query = {.group = NODE_DATA_GROUP, .kind = FETCH_ROW, .key = bytes_of(key)},
        .deadline_ns = site->cluster->now_ns + 5 * CLUSTER_S,
        .on_done = on_fetched,
        .context = &err,
    };
    cr_assert_eq(node_fetch(site->node, &fetch), TL_OK);
    cr_assert(cluster_run(site->cluster, 6 * CLUSTER_S, is_fetched, &fetch));
    return err;
}

/* ---- the cluster's format version ---- */

Test(node_formats, a_new_cluster_is_marked_at_bootstrap)
{
    struct cluster *cluster = cluster_create(3);
    (void)cluster_form(cluster);
    for (uint32_t i = 0; i < 3; i++) {
        cr_assert_eq(status_of(&cluster->sites[i]).state.formats, FORMATS_NEWEST);
    }
    cluster_destroy(cluster);
}

Test(node_formats, data_groups_copy_the_mark_of_group_0)
{
    struct cluster *cluster = cluster_create(3);
    cluster->sites[0].options.bootstrap_formats = FORMATS_OLDEST;
    struct site *leader = &cluster->sites[cluster_form(cluster)];
    put(leader, "old", "1");
    cr_assert_eq(status_of(leader).state.formats, FORMATS_OLDEST);
    const struct command mark = {.type = COMMAND_MARK, .format_version = FORMATS_NEWEST};
    struct write_op write_op;
    cr_assert_eq(write_op_start(&write_op, leader, command_encode(&mark), CLUSTER_S), TL_OK);
    node_write_cancel(leader->node, &write_op.write);
    write_op.write.group = 0;
    write_op.write.entry = command_encode(&mark);
    cr_assert_eq(node_write(leader->node, &write_op.write), TL_OK);
    cluster_pass(cluster, CLUSTER_S);
    for (uint32_t i = 0; i < 3; i++) {
        cr_assert_eq(status_of(&cluster->sites[i]).state.formats, FORMATS_NEWEST);
        cr_assert_str_eq(site_get(&cluster->sites[i], "old"), "1");
    }
    cluster_destroy(cluster);
}

Test(node_formats, a_member_has_the_version_that_it_has_announced)
{
    struct cluster *cluster = cluster_create(3);
    cluster->sites[1].formats = FORMATS_PREVIOUS;
    cluster->sites[2].formats = FORMATS_NEWEST + 1;
    (void)cluster_form(cluster);

    static struct node_status status;
    node_get_status(cluster->sites[0].node, &status);
    for (uint32_t i = 0; i < 3; i++)
        cr_assert_eq(status.member_formats[i], cluster->sites[i].formats);
    cluster_destroy(cluster);
}

/* ---- restoring a backup ---- */

#define ROW_BYTES (ROW_HEADER_BYTES + 1u)
#define ITEM_BYTES (SNAPSHOT_ITEM_HEAD_BYTES + 2u + ROW_BYTES)

/* Encodes a snapshot item for the row k = v at revision 7. Returns the row's contribution to the
 * state digest. */
static struct hash128 make_item(uint8_t out_item[ITEM_BYTES])
{
    uint8_t row[ROW_BYTES];
    struct row_header header = {
        .revision = 7,
        .version = 1,
        .value_bytes = 1,
        .key_checksum = env_key_checksum(bytes_of("rk")),
        .value_checksum = hash_checksum(bytes_of("v")),
    };
    row_encode_head(&header, bytes_make(NULL, 0), row);
    row[ROW_HEADER_BYTES] = 'v';
    snapshot_item_write(out_item, bytes_of("rk"), bytes_make(row, sizeof row));
    return row_element(bytes_of("k"), bytes_make(row, sizeof row));
}

static struct kv_result execute_seal(struct site *site, struct seal seal)
{
    uint8_t value[SEAL_BYTES_MAX];
    return execute(site, &(struct command){.type = COMMAND_SEAL,
                                           .condition_revision = 1,
                                           .value = seal_encode(&seal, value)});
}

Test(node_restore, a_seal_adds_the_microseconds_since_the_backup_to_its_revision)
{
    for (int64_t age_us = -1000000; age_us <= 1000000; age_us += 2000000) {
        struct cluster *cluster = cluster_create(1);
        struct site *site = &cluster->sites[cluster_form(cluster)];
        uint64_t time_us = node_applied_time_us(site->node, NODE_DATA_GROUP) - (uint64_t)age_us;
        struct kv_result sealed =
            execute_seal(site, (struct seal){.revision = 7, .time_us = time_us});
        cr_assert_eq(sealed.status, KV_CREATED);
        cr_assert_eq(sealed.group_revision, 8 + TL_MAX(sealed.time_us, time_us) - time_us);
        cluster_destroy(cluster);
    }
}

Test(node_restore, a_load_may_be_repeated_and_has_no_effect_after_the_seal)
{
    struct cluster *cluster = cluster_create(1);
    struct site *site = &cluster->sites[cluster_form(cluster)];
    uint8_t item[ITEM_BYTES];
    const struct seal seal = {.rows_count = 1, .rows_digest = make_item(item), .revision = 7};
    const struct command load = {
        .type = COMMAND_LOAD, .condition_revision = 1, .value = bytes_make(item, sizeof item)};
    cr_assert_eq(execute_seal(site, seal).status, KV_CONDITION_FAILED);
    cr_assert_eq(execute(site, &load).status, KV_CREATED);
    cr_assert_eq(execute(site, &load).group_revision, 1);
    struct kv_result sealed = execute_seal(site, seal);
    cr_assert_eq(sealed.status, KV_CREATED);
    cr_assert_eq(sealed.group_revision, sealed.time_us);
    cr_assert_eq(execute_seal(site, seal).group_revision, sealed.group_revision);
    put(site, "k", "new");
    cr_assert_eq(execute(site, &load).status, KV_CONDITION_FAILED);
    cr_assert_str_eq(site_get(site, "k"), "new");
    cluster_destroy(cluster);
}

Test(node_restore, every_changed_bit_of_an_item_is_refused)
{
    uint8_t item[ITEM_BYTES];
    (void)make_item(item);
    struct load_traits traits;
    cr_assert_null(load_check_items(bytes_make(item, sizeof item), &traits));
    for (size_t bit = 0; bit < 8 * sizeof item; bit++) {
        item[bit / 8] ^= (uint8_t)(1u << bit % 8);
        cr_assert_not_null(load_check_items(bytes_make(item, sizeof item), &traits), "bit %zu",
                           bit);
        item[bit / 8] ^= (uint8_t)(1u << bit % 8);
    }
}

/* ---- snapshots for backups ---- */

static void on_first_chunk(struct node_chunk_read *read, enum tl_err err, struct bytes chunk)
{
    cr_assert_eq(err, TL_OK);
    cr_assert_eq(snapshot_info_decode(chunk, read->context), TL_OK);
}

Test(node_backup, a_follower_cuts_all_acknowledged_writes_and_forgets_an_unused_snapshot)
{
    struct cluster *cluster = cluster_create(3);
    uint32_t leader = cluster_form(cluster);
    struct node *follower = cluster->sites[(leader + 1) % 3].node;
    put(&cluster->sites[leader], "k", "v");
    static struct snapshot_info info;
    struct node_chunk_read read = {
        .deadline_ns = UINT64_MAX, .on_done = on_first_chunk, .context = &info};
    uint64_t other;
    cr_assert_eq(node_backup_begin(follower, NODE_DATA_GROUP, &read.id), TL_OK);
    cr_assert_eq(node_backup_begin(follower, 0, &other), TL_OK);
    cr_assert_eq(node_backup_begin(follower, 0, &other), TL_ERR_FULL);
    cr_assert_eq(node_chunk_read(follower, &read), TL_OK);
    cluster_pass(cluster, CLUSTER_S);
    cr_assert_eq(info.state.rows_count, 1);
    cluster_pass(cluster, NODE_BACKUP_IDLE_NS);
    cr_assert_eq(node_chunk_read(follower, &read), TL_ERR_NOT_FOUND);
    cr_assert_eq(node_backup_begin(follower, 0, &other), TL_OK);
    cluster_destroy(cluster);
}

/* ---- repairing a damaged replica ---- */

Test(node_repair, a_damaged_leader_hands_over_and_is_repaired)
{
    struct cluster *cluster = cluster_create(3);
    struct site *site = &cluster->sites[cluster_form(cluster)];
    put(site, "k", "v");
    damage(site);
    struct read_op read_op;
    cr_assert_eq(read_op_start(&read_op, site, NODE_LOCAL, 0, CLUSTER_S), TL_ERR_DAMAGED);
    cr_assert(cluster_run(cluster, 5 * CLUSTER_S, is_serving, site));
    cr_assert_str_eq(site_get(site, "k"), "v");
    cr_assert_eq(node_get_metrics(site->node)->tables_repaired_count, 1);
    cr_assert_eq(site->failures_count, 0);
    cluster_destroy(cluster);
}

Test(node_repair, the_only_survivor_with_the_last_entry_is_repaired_without_a_leader)
{
    struct cluster *cluster = cluster_create(3);
    uint32_t leader = cluster_form(cluster);
    struct site *damaged = &cluster->sites[(leader + 1) % 3];
    cluster_isolate(cluster, (leader + 2) % 3);
    put(&cluster->sites[leader], "last", "v");
    cluster_pass(cluster, 200 * CLUSTER_MS);
    cr_assert_str_eq(site_get(damaged, "last"), "v");
    site_kill(&cluster->sites[leader]);
    damage(damaged);
    cluster_heal(cluster);
    cr_assert(cluster_run(cluster, 10 * CLUSTER_S, is_serving, damaged));
    cr_assert_eq(&cluster->sites[cluster_await_leader(cluster)], damaged);
    put(damaged, "next", "w");
    cluster_pass(cluster, CLUSTER_S);
    cr_assert_str_eq(site_get(&cluster->sites[(leader + 2) % 3], "last"), "v");
    cluster_destroy(cluster);
}

Test(node_repair, the_damage_is_remembered_until_a_peer_returns)
{
    struct cluster *cluster = cluster_create(3);
    cluster_compact_early(cluster);
    uint32_t leader = cluster_form(cluster);
    uint32_t number = (leader + 1) % 3;
    struct site *site = &cluster->sites[number];
    for (uint32_t i = 0; i < 200; i++) put(&cluster->sites[leader], "k", "v");
    cluster_isolate(cluster, number);
    damage(site);
    site_kill(site);
    site_start(site);
    cluster_pass(cluster, 2 * CLUSTER_S);
    cr_assert(status_of(site).is_damaged);
    cr_assert_not(status_of(site).has_healthy_peer);
    cr_assert_not(node_is_ready(site->node));
    cluster_heal(cluster);
    cr_assert(cluster_run(cluster, 10 * CLUSTER_S, cluster_is_ready, cluster));
    cr_assert_str_eq(site_get(site, "k"), "v");
    site_kill(site);
    site_start(site);
    cr_assert_not(status_of(site).is_damaged);
    cluster_destroy(cluster);
}

Test(node_repair, a_single_replica_refuses_writes_and_keeps_running)
{
    struct cluster *cluster = cluster_create(1);
    struct site *site = &cluster->sites[cluster_form(cluster)];
    damage(site);
    struct kv_result result;
    cr_assert_eq(site_put(site, "k", "v", &result), TL_ERR_DAMAGED);
    cr_assert_not(node_is_ready(site->node));
    cr_assert_eq(site->failures_count, 0);
    cluster_destroy(cluster);
}

Test(node_repair, confined_damage_allows_reads_until_worse_damage_is_found)
{
    struct cluster *cluster = cluster_create(1);
    struct site *site = &cluster->sites[cluster_form(cluster)];
    put(site, "k", "v");
    const struct tl_fault fault = {.reason = "a row is damaged", .is_confined = true};
    for (uint32_t round = 0; round < 2; round++) {
        enum tl_err expected = round == 0 ? TL_OK : TL_ERR_DAMAGED;
        if (round == 1) damage(site);
        node_report_read_error(site->node, NODE_DATA_GROUP, TL_ERR_CORRUPT, &fault);
        cr_assert_eq(fetch_key(site, "k"), expected);
        site_kill(site);
        site_start(site);
        cluster_pass(cluster, 2 * CLUSTER_S);
        cr_assert_eq(fetch_key(site, "k"), expected);
    }
    cluster_destroy(cluster);
}

Test(node_repair, an_isolated_damaged_replica_serves_no_stale_row)
{
    struct cluster *cluster = cluster_create(3);
    uint32_t number = cluster_form(cluster);
    struct site *site = &cluster->sites[number];
    put(site, "k", "v");
    cluster_isolate(cluster, number);
    const struct tl_fault fault = {.reason = "a row is damaged", .is_confined = true};
    node_report_read_error(site->node, NODE_DATA_GROUP, TL_ERR_CORRUPT, &fault);
    cr_assert_eq(fetch_key(site, "k"), TL_ERR_NO_QUORUM);
    cluster_destroy(cluster);
}

#define MIB (1024ull * 1024)

/* Returns a follower with a damaged replica, and with enough free disk space for its log but not
 * for repairing the replica. */
static struct site *damage_without_space(struct cluster *cluster)
{
    static char large[100000];
    memset(large, 'x', sizeof large - 1);
    for (uint32_t i = 0; i < 3; i++) cluster->sites[i].options.free_bytes_min = MIB;
    uint32_t leader = cluster_form(cluster);
    put(&cluster->sites[leader], "large", large);
    cluster_pass(cluster, 10 * CLUSTER_S);
    struct site *site = &cluster->sites[(leader + 1) % 3];
    site->free_bytes = MIB / 4 + 1000;
    damage(site);
    cluster_pass(cluster, CLUSTER_S);
    cr_assert_gt(status_of(site).repair_missing_bytes, sizeof large / 2);
    return site;
}

Test(node_repair, a_full_replica_refuses_entries_unless_the_quorum_needs_it)
{
    struct cluster *cluster = cluster_create(3);
    struct site *site = damage_without_space(cluster);
    struct site *leader = &cluster->sites[cluster_leader(cluster)];
    raft_index last = status_of(site).raft.last;
    put(leader, "k", "v");
    cluster_pass(cluster, CLUSTER_S);
    cr_assert(status_of(site).is_log_full);
    cr_assert_eq(status_of(site).raft.last, last);

    site_kill(leader);
    cluster_pass(cluster, 5 * CLUSTER_S);
    cr_assert_not(status_of(site).is_log_full);
    /* A successful read shows that a new leader has committed an entry. */
    cr_assert_eq(fetch_key(site, "k"), TL_OK);

    site->free_bytes += status_of(site).repair_missing_bytes;
    cr_assert(cluster_run(cluster, 30 * CLUSTER_S, is_serving, site));
    cluster_pass(cluster, CLUSTER_S);
    cr_assert_str_eq(site_get(site, "k"), "v");
    cluster_destroy(cluster);
}

Test(node_repair, a_snapshot_that_reaches_the_reserve_is_dropped_and_then_needs_more_space)
{
    struct cluster *cluster = cluster_create(3);
    struct site *site = damage_without_space(cluster);
    uint64_t enough_bytes = site->free_bytes + status_of(site).repair_missing_bytes;
    site->free_bytes = enough_bytes;
    site->holds_snapshots = true;
    cluster_pass(cluster, CLUSTER_S);
    site->free_bytes = MIB / 4 - 1;
    site->holds_snapshots = false;
    cluster_pass(cluster, 100 * CLUSTER_MS);
    cr_assert_eq(node_get_metrics(site->node)->snapshots_failed_count, 1);
    site->free_bytes = enough_bytes;
    cluster_pass(cluster, 10 * CLUSTER_S);
    cr_assert_gt(status_of(site).repair_missing_bytes, 0);
    site->free_bytes += status_of(site).repair_missing_bytes;
    cr_assert(cluster_run(cluster, 30 * CLUSTER_S, is_serving, site));
    cluster_destroy(cluster);
}

/* ---- rewriting and scrubbing tables ---- */

Test(node_defrag, a_rewritten_table_is_smaller_and_survives_a_restart)
{
    static char large[100000];
    memset(large, 'x', sizeof large - 1);
    struct cluster *cluster = cluster_create(1);
    /* Limit the change history, so that overwritten large values do not stay on disk. */
    cluster->sites[0].options.limits_divisor = 128;
    struct site *site = &cluster->sites[cluster_form(cluster)];
    put(site, "k", large);
    cluster_pass(cluster, 6 * CLUSTER_S);
    /* The change history stores each write's previous value, so freeing a large value takes two
     * overwrites. */
    put(site, "k", "u");
    cluster_pass(cluster, 6 * CLUSTER_S);
    put(site, "k", "v");
    cr_assert_eq(node_defrag(site->node, NODE_DATA_GROUP), TL_OK);
    cr_assert_eq(node_defrag(site->node, NODE_DATA_GROUP), TL_ERR_BUSY);
    put(site, "during", "w");
    cluster_pass(cluster, CLUSTER_S);
    cr_assert_lt(status_of(site).file_bytes, sizeof large);
    site_kill(site);
    site_start(site);
    cr_assert(cluster_run(cluster, 10 * CLUSTER_S, cluster_is_ready, cluster));
    cr_assert_str_eq(site_get(site, "k"), "v");
    cr_assert_str_eq(site_get(site, "during"), "w");
    cluster_destroy(cluster);
}

/* Starts a defragmentation, stalls it, and writes keys that the defragmented copy will lack. Log
 * reads are stalled too, so that the writes cannot be replayed yet. */
static struct site *prepare_rewind(struct cluster *cluster)
{
    cluster->sites[0].options.log_cache_bytes = 1;
    struct site *site = &cluster->sites[cluster_form(cluster)];
    put(site, "k", "old");
    site->holds_snapshots = true;
    cr_assert_eq(node_defrag(site->node, NODE_DATA_GROUP), TL_OK);
    cluster_pass(cluster, 100 * CLUSTER_MS);
    put(site, "k", "new");
    put(site, "other", "v");
    site->holds_reads = true;
    return site;
}

Test(node_defrag, reads_wait_until_the_new_table_has_caught_up)
{
    struct cluster *cluster = cluster_create(1);
    struct site *site = prepare_rewind(cluster);
    struct read_op paused, causal, local;
    cr_assert_eq(read_op_start(&paused, site, NODE_LOCAL, 0, CLUSTER_S), TL_OK);
    site->holds_snapshots = false;
    cluster_pass(cluster, 100 * CLUSTER_MS);
    cr_assert_str_eq(site_get(site, "k"), "old");
    cr_assert_not(node_read_is_valid(site->node, &paused.read));
    cr_assert_eq(read_op_start(&causal, site, NODE_CAUSAL, 0, CLUSTER_S), TL_OK);
    cr_assert_eq(read_op_start(&local, site, NODE_LOCAL, 0, CLUSTER_S), TL_OK);
    cluster_pass(cluster, 100 * CLUSTER_MS);
    cr_assert_not(causal.is_ready_at_once || local.is_ready_at_once);
    cr_assert_eq(causal.calls_count + local.calls_count, 0);
    cr_assert(is_serving(site));
    site->holds_reads = false;
    cluster_pass(cluster, 100 * CLUSTER_MS);
    cr_assert(causal.calls_count == 1 && causal.err == TL_OK);
    cr_assert(local.calls_count == 1 && local.err == TL_OK);
    cr_assert_str_eq(site_get(site, "k"), "new");
    cluster_destroy(cluster);
}

Test(node_repair, a_local_read_after_the_repair_is_not_older_than_a_fetch_during_it)
{
    struct cluster *cluster = cluster_create(3);
    uint32_t leader = cluster_form(cluster);
    struct site *site = &cluster->sites[(leader + 1) % 3];
    site->options.log_cache_bytes = 1;
    site_kill(site);
    site_start(site);
    cr_assert(cluster_run(cluster, 10 * CLUSTER_S, cluster_is_ready, cluster));
    site->holds_snapshots = site->holds_reads = true;
    damage(site);
    cluster_pass(cluster, 500 * CLUSTER_MS);
    put(&cluster->sites[leader], "k", "v");
    put(&cluster->sites[leader], "other", "v");
    cr_assert_eq(fetch_key(site, "k"), TL_OK);
    site->holds_snapshots = false;
    cr_assert(cluster_run(cluster, 5 * CLUSTER_S, is_serving, site));
    cr_assert_null(site_get(site, "k"));
    struct read_op local;
    cr_assert_eq(read_op_start(&local, site, NODE_LOCAL, 0, CLUSTER_S), TL_OK);
    cr_assert_not(local.is_ready_at_once);
    site->holds_reads = false;
    cr_assert(cluster_run(cluster, CLUSTER_S, read_op_is_done, &local));
    cr_assert_str_eq(site_get(site, "k"), "v");
    cluster_destroy(cluster);
}

Test(node_scrub, passes_run_by_themselves_and_on_request)
{
    struct cluster *cluster = cluster_create(1);
    cluster->sites[0].options.scrub_interval_ns = 80 * CLUSTER_S;
    struct site *site = &cluster->sites[cluster_form(cluster)];
    cluster_pass(cluster, 85 * CLUSTER_S);
    cr_assert_eq(node_get_metrics(site->node)->scrubs_count, 1);
    uint64_t number;
    cr_assert_eq(node_scrub(site->node, &number), TL_OK);
    cluster_pass(cluster, CLUSTER_S);
    cr_assert_eq(number, 2);
    cr_assert_eq(node_get_metrics(site->node)->scrubs_count, 2);
    cluster_destroy(cluster);
}

Test(node_scrub, a_node_that_restarts_more_often_than_it_scrubs_keeps_the_schedule)
{
    struct cluster *cluster = cluster_create(1);
    cluster->sites[0].options.scrub_interval_ns = 80 * CLUSTER_S;
    struct site *site = &cluster->sites[cluster_form(cluster)];
    uint64_t number;
    cr_assert_eq(node_scrub(site->node, &number), TL_OK);
    uint64_t scrubs_count = 0;
    for (uint32_t i = 0; i < 7; i++) {
        cluster_pass(cluster, 20 * CLUSTER_S);
        scrubs_count += node_get_metrics(site->node)->scrubs_count;
        site_kill(site);
        site_start(site);
    }
    cr_assert_eq(scrubs_count, 2);
    cluster_destroy(cluster);
}

/* ---- table verification at startup ---- */

/* Returns a cluster whose tables are too large to be verified before a node serves. */
static struct cluster *create_with_large_tables(void)
{
    static char large[100000];
    memset(large, 'x', sizeof large - 1);
    struct cluster *cluster = cluster_create(3);
    put(&cluster->sites[cluster_form(cluster)], "k", large);
    cluster_pass(cluster, 40 * CLUSTER_S);
    for (uint32_t i = 0; i < 3; i++) cluster->sites[i].options.limits_divisor = 1024;
    return cluster;
}

/* Restarts a node, and blocks its startup table verification until holds_snapshots is cleared. */
static void restart_unchecked(struct site *site)
{
    site_kill(site);
    site_start(site);
    site->holds_snapshots = true;
    cr_assert(status_of(site).is_unchecked);
}

Test(node_start_check, the_only_checked_replica_is_elected_and_serves_the_reads)
{
    for (uint32_t checked = 0; checked < 3; checked++) {
        struct cluster *cluster = create_with_large_tables();
        for (uint32_t i = 0; i < 3; i++) restart_unchecked(&cluster->sites[i]);
        cluster->sites[checked].holds_snapshots = false;
        cr_assert_eq(cluster_await_leader(cluster), checked);
        cluster_pass(cluster, CLUSTER_S);
        for (uint32_t i = 0; i < 3; i++)
            cr_assert_eq(node_defers_reads(cluster->sites[i].node, NODE_DATA_GROUP, NODE_LOCAL),
                         i != checked);
        for (uint32_t i = 0; i < 3; i++) cluster->sites[i].holds_snapshots = false;
        cluster_pass(cluster, CLUSTER_S);
        for (uint32_t i = 0; i < 3; i++)
            cr_assert_not(node_defers_reads(cluster->sites[i].node, NODE_DATA_GROUP, NODE_LOCAL));
        cluster_destroy(cluster);
    }
}

/* Restarts a node, and returns the duration of its tables' check if each portion takes 10 ms. */
static uint64_t time_start_check(struct cluster *cluster, struct site *site, bool has_client)
{
    restart_unchecked(site);
    cr_assert(cluster_run(cluster, 10 * CLUSTER_S, cluster_is_ready, cluster));
    uint64_t began_ns = cluster->now_ns;
    for (bool is_first = true; status_of(site).is_unchecked; is_first = false) {
        while (site->snapshots_count == 0) cluster_pass(cluster, CLUSTER_S / 1000);
        struct node_read read = {.group = NODE_DATA_GROUP, .consistency = NODE_LOCAL};
        bool is_ready = false;
        if (has_client) cr_assert_eq(node_read(site->node, &read, &is_ready), TL_OK);
        cluster_pass(cluster, CLUSTER_S / 100);
        site->holds_snapshots = false;
        (void)cluster_step(cluster);
        site->holds_snapshots = true;
        /* The first portion has lasted since the restart. */
        while (is_first && site->snapshots_count == 0) cluster_pass(cluster, CLUSTER_S / 1000);
        if (is_first) began_ns = cluster->now_ns;
    }
    site->holds_snapshots = false;
    return cluster->now_ns - began_ns;
}

Test(node_start_check, the_check_yields_to_clients_but_takes_at_most_three_times_as_long)
{
    struct cluster *cluster = create_with_large_tables();
    uint32_t leader = cluster_await_leader(cluster);
    static char value[2000];
    memset(value, 'x', sizeof value - 1);
    for (char key[] = "A"; key[0] <= 'Z'; key[0]++) put(&cluster->sites[leader], key, value);
    cluster_pass(cluster, 40 * CLUSTER_S);
    struct site *site = &cluster->sites[(leader + 1) % 3];
    uint64_t idle_ns = time_start_check(cluster, site, false);
    uint64_t busy_ns = time_start_check(cluster, site, true);
    cr_assert_gt(busy_ns, 2 * idle_ns);
    cr_assert_leq(busy_ns, 3 * idle_ns);
    cluster_destroy(cluster);
}

Test(node_start_check, an_unchecked_replica_leads_until_another_is_checked)
{
    struct cluster *cluster = create_with_large_tables();
    for (uint32_t i = 0; i < 3; i++) restart_unchecked(&cluster->sites[i]);
    uint32_t leader = cluster_await_leader(cluster);
    put(&cluster->sites[leader], "k", "v");
    uint32_t checked = (leader + 1) % 3;
    cluster->sites[checked].holds_snapshots = false;
    cluster_pass(cluster, 2 * CLUSTER_S);
    cr_assert_eq(cluster_leader(cluster), checked);
    for (uint32_t i = 0; i < 3; i++) cluster->sites[i].holds_snapshots = false;
    cluster_destroy(cluster);
}

Test(node_start_check, an_unchecked_replica_is_elected_if_the_checked_replica_lacks_entries)
{
    struct cluster *cluster = create_with_large_tables();
    uint32_t leader = cluster_await_leader(cluster);
    struct site *lagging = &cluster->sites[(leader + 1) % 3];
    struct site *unchecked = &cluster->sites[(leader + 2) % 3];
    cluster_isolate(cluster, lagging->place);
    put(&cluster->sites[leader], "last", "v");
    site_kill(&cluster->sites[leader]);
    restart_unchecked(unchecked);
    cluster_heal(cluster);
    cluster_pass(cluster, 10 * CLUSTER_S);
    cr_assert_str_eq(site_get(lagging, "last"), "v");
    unchecked->holds_snapshots = false;
    cluster_destroy(cluster);
}
