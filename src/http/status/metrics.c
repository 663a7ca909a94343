/* metrics.c - GET /metrics: Prometheus text exposition 0.0.4.
 *
 * Histograms have four buckets for each power of two, but only one is exported, to keep scrapes
 * small. The CPU time of loop turns exports all four, because the threshold of interest lies
 * between two powers.
 */

#include "metrics.h"

#include "shard_status.h"

#include "trilith/base/log.h"

#define METRICS_BYTES 65536u
#define LE_BUCKET_FIRST 15u /* the first exported bucket, <= 31 us */
#define LE_BUCKET_LAST 99u  /* the last exported bucket, <= 67 s */
#define LABELS_BYTES_MAX 64u
static_assert(LE_BUCKET_LAST < HISTOGRAM_BUCKETS_COUNT, "a bucket of the histogram");
static_assert(LE_BUCKET_FIRST % 4 == 3 && LE_BUCKET_LAST % 4 == 3, "last quarters of a power");

static void add_head(struct text *text, const char *name, const char *type, const char *help)
{
    text_printf(text, "# HELP trilith_%s %s\n# TYPE trilith_%s %s\n", name, help, name, type);
}

static void add_line(struct text *text, const char *name, const char *labels, uint64_t value)
{
    text_add_string(text, "trilith_");
    text_add_string(text, name);
    if (labels[0] != '\0') {
        text_add_string(text, "{");
        text_add_string(text, labels);
        text_add_string(text, "}");
    }
    text_add_string(text, " ");
    text_add_u64(text, value);
    text_add_string(text, "\n");
}

static void add_counter(struct text *text, const char *name, const char *help, uint64_t value)
{
    add_head(text, name, "counter", help);
    add_line(text, name, "", value);
}

static void add_gauge(struct text *text, const char *name, const char *help, uint64_t value)
{
    add_head(text, name, "gauge", help);
    add_line(text, name, "", value);
}

/* Implements metrics_add_histogram() for the name `prefix` + `name`. `scale` converts the values:
 * 1e-6 for microseconds, 1 for counts. */
static void add_buckets_of(struct text *text, const char *prefix, const char *name,
                           const char *labels, const struct histogram *histogram, double scale,
                           bool is_fine)
{
    /* Prometheus buckets are cumulative, so a bucket that is not exported counts in the next
     * one. */
    uint64_t count = 0;
    for (uint32_t bucket = 0; bucket < HISTOGRAM_BUCKETS_COUNT; bucket++) {
        count += histogram->counts[bucket];
        if ((bucket % 4 != 3 && !is_fine) || bucket < LE_BUCKET_FIRST || bucket > LE_BUCKET_LAST) {
            continue;
        }
        text_printf(text, "%s%s_bucket{%sle=\"%.9g\"} %llu\n", prefix, name, labels,
                    (double)histogram_bound_us(bucket) * scale, (unsigned long long)count);
    }
    text_printf(text, "%s%s_bucket{%sle=\"+Inf\"} %llu\n", prefix, name, labels,
                (unsigned long long)histogram->count);

    /* The sum and the count have no label `le`, so drop the comma after the last pair. */
    char braces[METRICS_LABELS_BYTES + 1] = "";
    size_t labels_bytes = strlen(labels);
    if (labels_bytes > 0) {
        (void)text_format(braces, sizeof braces, "{%.*s}", (int)labels_bytes - 1, labels);
    }
    text_printf(text, "%s%s_sum%s %.9g\n%s%s_count%s %llu\n", prefix, name, braces,
                (double)histogram->sum_us * scale, prefix, name, braces,
                (unsigned long long)histogram->count);
}

static void add_buckets(struct text *text, const char *name, const char *labels,
                        const struct histogram *histogram, double scale)
{
    add_buckets_of(text, "trilith_", name, labels, histogram, scale, false);
}

void metrics_add_histogram(struct text *text, const char *name, const char *labels,
                           const struct histogram *histogram_us)
{
    add_buckets_of(text, "", name, labels, histogram_us, 1e-6, false);
}

void metrics_add_head(struct text *text, const char *name, const char *type, const char *help)
{
    text_printf(text, "# HELP %s %s\n# TYPE %s %s\n", name, help, name, type);
}

void metrics_add(struct text *text, const char *name, const char *type, const char *help,
                 uint64_t value)
{
    metrics_add_head(text, name, type, help);
    text_printf(text, "%s %llu\n", name, (unsigned long long)value);
}

static void add_seconds(struct text *text, const char *name, const char *help,
                        const struct histogram *histogram)
{
    add_head(text, name, "histogram", help);
    add_buckets(text, name, "", histogram, 1e-6);
}

/* Adds a sample in seconds for a value in milliseconds. */
static void add_line_ms(struct text *text, const char *name, const char *labels, uint32_t ms)
{
    bool has_labels = labels[0] != '\0';
    text_printf(text, "trilith_%s%s%s%s %u.%03u\n", name, has_labels ? "{" : "", labels,
                has_labels ? "}" : "", ms / 1000, ms % 1000);
}

static void add_gauge_ms(struct text *text, const char *name, const char *help, uint32_t ms)
{
    add_head(text, name, "gauge", help);
    add_line_ms(text, name, "", ms);
}

/* Returns whether this node exports series for the member with this index. In a large cluster those
 * are only itself and the members of its shard, so that the cluster's series grow with its size and
 * not with the square. */
static bool has_series(const struct node_status *node, uint32_t at)
{
    if (!describe_is_large(node)) return true;
    for (uint32_t own = 0; own < node->members_count; own++) {
        if (!store_id_equal(&node->members[own].store_id, &node->store_id)) continue;
        uint32_t shard = node->member_shards[own];
        return at == own || (shard != SHARD_NONE && node->member_shards[at] == shard);
    }
    return false;
}

static void add_disk(struct text *text, const struct node_metrics *metrics,
                     const struct histogram *write_us, const struct node_status *node)
{
    add_head(text, "log_commit_seconds", "histogram",
             "Duration of synced log commits, by whether a table flush ran at the same time.");
    add_buckets(text, "log_commit_seconds", "flush=\"0\",", &metrics->log_commit_idle_us, 1e-6);
    add_buckets(text, "log_commit_seconds", "flush=\"1\",", &metrics->log_commit_flush_us, 1e-6);
    add_seconds(text, "log_write_seconds",
                "Duration of log commits, excluding the wait for the log writer.", write_us);
    add_head(text, "log_batch_entries", "histogram", "Entries per log commit.");
    add_buckets(text, "log_batch_entries", "", &metrics->log_batch_entries, 1);

    add_seconds(text, "flush_seconds", "Duration of table flushes.", &metrics->flush_us);
    add_counter(text, "flushes_total", "Memtables flushed to the table.", metrics->flushes_count);
    add_gauge(text, "large_memtables",
              "1 while the load makes this node use more memory for memtables and flushes.",
              metrics->memtable_growths_count - metrics->memtable_shrinks_count);
    add_counter(text, "sweeping_flushes_total",
                "Flushes that reused free pages in the order of their addresses.",
                metrics->sweeping_flushes_count);
    add_counter(text, "sweep_gaps_filled_total",
                "Gaps between two writes of a flush that were rewritten to join these writes.",
                metrics->gaps_filled_count);
    add_counter(text, "sweep_gaps_missed_total",
                "Gaps that were not filled, because they were not in the page cache.",
                metrics->gaps_missed_count);
    add_counter(text, "prefetch_jobs_total", "Batches of reads passed to the prefetch threads.",
                metrics->prefetch_jobs_count);
    add_gauge(text, "prefetch_queue_depth",
              "Reads and batches of log entries that wait for the prefetch threads.",
              metrics->prefetch_queue_depth);

    add_counter(text, "log_queries_total", "Queries of the log by clients.",
                metrics->log_queries_count);
    add_counter(text, "archive_limits_total",
                "Times that entries were given up although a log archive lacked them.",
                metrics->archive_limits_count);
    add_counter(text, "log_entries_verified_total", "Log records read back and checked.",
                metrics->log_entries_verified_count);

    add_gauge_ms(text, "log_commit_age_seconds", "Age of the oldest unfinished log commit.",
                 node->log_commit_age_ms);
    add_gauge(text, "log_commit_slow",
              "Whether the oldest unfinished log commit is older than half a second.",
              node->is_log_commit_slow ? 1 : 0);
    add_counter(text, "log_commits_slow_total", "Log commits that took longer than half a second.",
                metrics->log_commits_slow_count);

    add_head(text, "member_log_commit_age_seconds", "gauge",
             "Age of the oldest unfinished log commit of a member, as last reported.");
    for (uint32_t i = 0; i < node->members_count; i++) {
        if (!has_series(node, i)) continue;
        char labels[LABELS_BYTES_MAX];
        char id[HASH_TEXT_BYTES];
        store_id_format(&node->members[i].store_id, id);
        (void)text_format(labels, sizeof labels, "store=\"%s\"", id);
        add_line_ms(text, "member_log_commit_age_seconds", labels,
                    node->member_log_commit_age_ms[i]);
    }
}

static void add_saturation(struct text *text, const struct saturation *saturation)
{
    add_gauge(text, "disk_saturated", "Whether the disk has limited the writes in the last minute.",
              saturation_is_reached(saturation) ? 1 : 0);
    add_head(text, "disk_wait_ratio", "gauge",
             "Recent share of the time in which slow log commits or flushes waited for the disk.");
    add_line_ms(text, "disk_wait_ratio", "work=\"log\"", saturation->log_permille);
    add_line_ms(text, "disk_wait_ratio", "work=\"flush\"", saturation->flush_permille);
}

static void add_member_values(struct text *text, const char *name, const char *help,
                              const struct node_status *node, const uint64_t *values)
{
    add_head(text, name, "gauge", help);
    for (uint32_t i = 0; i < node->members_count; i++) {
        if (values[i] == UINT64_MAX || !has_series(node, i)) continue; /* UINT64_MAX: not known */
        char labels[LABELS_BYTES_MAX];
        char id[HASH_TEXT_BYTES];
        store_id_format(&node->members[i].store_id, id);
        (void)text_format(labels, sizeof labels, "store=\"%s\"", id);
        add_line(text, name, labels, values[i]);
    }
}

static void add_space(struct text *text, const struct node_metrics *metrics,
                      const struct node_status *node)
{
    add_gauge(text, "log_used_bytes", "Bytes of log records kept.", node->log_used_bytes);
    add_gauge(text, "log_limit_bytes", "Maximum size of the log.", node->log_limit_bytes);
    add_gauge(text, "map_limit_bytes", "Maximum size of a table (--map-size).",
              node->map_limit_bytes);
    add_gauge(text, "free_bytes", "Free space of the data directory's file system.",
              node->free_bytes);
    add_gauge(text, "has_free_space", "Whether this node would accept new data as a leader.",
              node->space_lack == TL_OK ? 1 : 0);

    add_member_values(text, "member_free_bytes",
                      "Free space of a member's file system, as last reported.", node,
                      node->member_free_bytes);
    add_member_values(text, "member_map_free_bytes",
                      "Bytes until a member's table or log reaches its limit, as last reported.",
                      node, node->member_map_free_bytes);

    add_counter(text, "writes_without_space_total",
                "Writes refused by this leader for lack of space.",
                metrics->writes_without_space_count);
}

static void add_writes(struct text *text, const struct node_metrics *metrics)
{
    add_seconds(text, "write_seconds",
                "Duration of successful writes, from the request to its result.",
                &metrics->write_us);
    add_head(text, "writes_total", "counter", "Writes by outcome.");
    add_line(text, "writes_total", "outcome=\"ok\"", metrics->writes_ok_count);
    add_line(text, "writes_total", "outcome=\"refused\"", metrics->writes_refused_count);
    add_line(text, "writes_total", "outcome=\"failed\"", metrics->writes_failed_count);
    add_line(text, "writes_total", "outcome=\"unknown\"", metrics->writes_unknown_count);
    add_counter(text, "writes_delayed_total", "Writes that waited for the flushes of a table.",
                metrics->writes_delayed_count);
    add_head(text, "writes_delayed_seconds_total", "counter",
             "Time during which writes waited for the flushes of a table.");
    text_printf(text, "trilith_writes_delayed_seconds_total %.6f\n",
                (double)metrics->writes_delayed_ns * 1e-9);
    add_counter(text, "writes_forwarded_total", "Writes forwarded to the leader.",
                metrics->writes_forwarded_count);
    add_counter(text, "idempotent_retries_total", "Repeated writes that got the recorded result.",
                metrics->idempotent_retries_count);
}

static void add_reads(struct text *text, const struct node_metrics *metrics)
{
    add_seconds(text, "read_seconds", "Time that reads waited until this replica could serve them.",
                &metrics->read_us);
    add_head(text, "reads_total", "counter", "Reads served from this replica, by consistency.");
    add_line(text, "reads_total", "consistency=\"linearizable\"",
             metrics->reads_linearizable_count);
    add_line(text, "reads_total", "consistency=\"causal\"", metrics->reads_causal_count);
    add_line(text, "reads_total", "consistency=\"local\"", metrics->reads_local_count);
    add_counter(text, "reads_failed_total", "Reads that could not be served.",
                metrics->reads_failed_count);
}

static void add_readiness(struct text *text, const struct http_server *server)
{
    struct node_readiness readiness;
    node_get_readiness(server->node, &readiness);
    add_gauge(text, "ready", "Whether /readyz responds with 200.", readiness.is_ready ? 1 : 0);
    add_gauge(text, "groups_without_leader",
              "Groups of the cluster for which this node knows no leader with a quorum.",
              (uint64_t)__builtin_popcountll(readiness.without_leader));
    add_gauge(text, "replicas_not_ready",
              "Replicas that this node should have, and that are missing, lag or do not vote.",
              (uint64_t)__builtin_popcountll(readiness.catching_up | readiness.not_voting));
}

static void add_node(struct text *text, const struct http_server *server,
                     const struct node_metrics *metrics, const struct node_status *node)
{
    add_seconds(text, "turn_seconds", "Duration of the node's work in a turn of the event loop.",
                &metrics->turn_us);
    add_counter(text, "entries_applied_total", "Log entries applied.",
                metrics->entries_applied_count);
    add_counter(text, "entries_appended_total", "Log entries appended.",
                metrics->entries_appended_count);
    add_counter(text, "bytes_appended_total", "Bytes appended to the log.",
                metrics->bytes_appended_count);

    add_counter(text, "frames_sent_total", "Frames sent to peers.", metrics->frames_sent_count);
    add_counter(text, "frames_received_total", "Frames received from peers.",
                metrics->frames_received_count);
    add_counter(text, "frames_invalid_total", "Frames from peers that could not be decoded.",
                metrics->frames_invalid_count);
    add_counter(text, "raft_messages_ignored_total",
                "Messages ignored because the peer has an outdated copy of its disk, or has not "
                "yet reported its disk state.",
                metrics->messages_ignored_count);

    add_readiness(text, server);
    struct node_tolerance tolerance;
    if (node_get_tolerance(server->node, &tolerance)) {
        add_head(text, "can_lose", "gauge",
                 "Voters that may fail before writes stop, as seen by this node. If negative, the "
                 "number that a quorum lacks.");
        text_add_string(text, "trilith_can_lose ");
        text_add_i64(text, tolerance.quorum.can_lose);
        text_add_string(text, "\n");
    }

    add_head(text, "must_return", "gauge", "1 for each missing voter of a group without a quorum.");
    MEMBER_SET_FOR_EACH (member, tolerance.quorum.must_return) {
        /* Two stores have the same address while one replaces the other. */
        char store[HASH_TEXT_BYTES];
        store_id_format(&node->members[member].store_id, store);
        const char *address = node->members[member].address;
        int length = (int)strcspn(address, "\"\\"); /* no host name needs an escape */
        text_printf(text, "trilith_must_return{member=\"%.*s\",store=\"%s\"} 1\n", length, address,
                    store);
    }

    if (tolerance.zones != NODE_ZONES_NONE) {
        add_gauge(text, "survives_zone_loss",
                  "Whether every group has a majority of its voters outside of each zone.",
                  tolerance.zones == NODE_ZONES_SURVIVED ? 1 : 0);
    }

    add_gauge(text, "set_aside", "Whether the folder set-aside holds the files of a damaged store.",
              node->has_set_aside ? 1 : 0);
    add_gauge(text, "requests_waiting", "Requests in progress.", node->requests_waiting_count);
    add_gauge(text, "request_bytes_waiting", "Bytes of the requests in progress.",
              node->request_bytes_waiting);

    add_gauge(text, "members", "Members of the cluster, including those that are leaving.",
              node->members_count);
    add_gauge(text, "members_removed", "Removed stores that are remembered.", node->removed_count);
    add_gauge(text, "called_by_other_cluster",
              "1 while another cluster calls this address as its member.",
              node->is_called_by_other_cluster);
    add_gauge(text, "placement_epoch", "Changes of the placement so far.", node->placement_epoch);
    add_counter(text, "confs_proposed_total", "Configurations proposed by this node as a leader.",
                metrics->confs_proposed_count);
    add_counter(text, "replacements_total", "Replacements of dead members proposed by this node.",
                metrics->replacements_count);
    add_gauge(text, "replacement_blocked",
              "1 if this node leads group 0 and an obstacle blocks an overdue replacement.",
              node->replacement.obstacle != NULL);
}

/* Ends a sample with the age of the schedule's record. */
static void add_age(struct text *text, const struct schedule *schedule, uint64_t now_ms)
{
    if (schedule->last.time_ms != 0) {
        text_printf(text, " %llu\n", (unsigned long long)schedule_age_s(schedule, now_ms));
    } else {
        text_add_string(text, " +Inf\n");
    }
}

static void add_last_backup(struct text *text, const struct node_status *node)
{
    const struct schedule *newest = schedules_newest(node->schedules, node->clock_ms);
    add_head(text, "backup_age_seconds", "gauge",
             "Time since the last recorded backup began; +Inf if there is none.");
    text_add_string(text, "trilith_backup_age_seconds");
    add_age(text, newest, node->clock_ms);
    add_gauge(text, "backup_interval_seconds",
              "Intended time between two backups; 0 if none is recorded.", newest->last.interval_s);
    add_gauge(text, "backup_size_bytes", "Size of the last recorded backup.", newest->last.bytes);
}

/* Begins a sample whose label is the name of the schedule. */
static void add_destination(struct text *text, const char *name, const struct schedule *schedule)
{
    text_printf(text, "trilith_%s{destination=\"", name);
    for (const char *at = schedule->id.name; *at != '\0'; at++) {
        if (*at == '"' || *at == '\\') text_add_string(text, "\\");
        text_add(text, bytes_make(at, 1));
    }
    text_add_string(text, "\"}");
}

static void add_backup_schedules(struct text *text, const struct node_status *node)
{
    const struct schedule *list[SCHEDULE_SLOTS_COUNT];
    uint32_t count = schedules_list(node->schedules, false, list);
    if (count == 0) return;
    add_head(text, "backup_destination_age_seconds", "gauge",
             "Time since the destination's last backup began; +Inf if there is none.");
    for (uint32_t i = 0; i < count; i++) {
        add_destination(text, "backup_destination_age_seconds", list[i]);
        add_age(text, list[i], node->clock_ms);
    }
    add_head(text, "backup_destination_interval_seconds", "gauge",
             "Intended time between two backups in the destination; 0 if none is recorded.");
    for (uint32_t i = 0; i < count; i++) {
        add_destination(text, "backup_destination_interval_seconds", list[i]);
        text_printf(text, " %u\n", list[i]->last.interval_s);
    }
}

static void add_archives(struct text *text, const struct node_status *node)
{
    const struct schedule *list[SCHEDULE_SLOTS_COUNT];
    uint32_t count = schedules_list(node->schedules, true, list);
    if (count == 0) return;
    add_head(text, "archive_age_seconds", "gauge",
             "Age of the newest restore point in the log archive; +Inf if there is none.");
    for (uint32_t i = 0; i < count; i++) {
        add_destination(text, "archive_age_seconds", list[i]);
        add_age(text, list[i], node->clock_ms);
    }
}

static void add_snapshots(struct text *text, const struct http_server *server,
                          const struct node_metrics *metrics)
{
    struct node_transfer_status transfers[NODE_TRANSFERS_MAX];
    add_gauge(text, "snapshot_transfers", "Snapshots that this node is sending or receiving.",
              node_get_transfers(server->node, transfers));
    add_counter(text, "snapshots_sent_total", "Snapshots sent and installed by the peer.",
                metrics->snapshots_sent_count);
    add_counter(text, "snapshots_installed_total", "Snapshots installed on this node.",
                metrics->snapshots_installed_count);
    add_counter(text, "snapshots_failed_total", "Snapshot transfers aborted by either side.",
                metrics->snapshots_failed_count);
    add_counter(text, "snapshot_resumes_total",
                "Snapshot transfers resumed after a lost connection.",
                metrics->snapshot_resumes_count);
    add_counter(text, "snapshot_bytes_sent_total", "Snapshot bytes sent.",
                metrics->snapshot_bytes_sent_count);
    add_counter(text, "snapshot_bytes_received_total", "Snapshot bytes received.",
                metrics->snapshot_bytes_received_count);
}

/* The metrics that are exported for each group. */
static const struct {
    const char *name;
    const char *type;
    const char *help;
} group_metrics[] = {
    {"raft_term", "gauge", "Current Raft term."},
    {"raft_role", "gauge", "0 follower, 1 precandidate, 2 candidate, 3 leader."},
    {"raft_has_quorum", "gauge",
     "Whether the replica is in contact with a leader, or as leader with a quorum."},
    {"raft_last_index", "gauge", "Last log index."},
    {"raft_durable_index", "gauge", "Last log index that is synced to this node's disk."},
    {"raft_commit_index", "gauge", "Commit index."},
    {"raft_applied_index", "gauge", "Applied index."},
    {"raft_flushed_index", "gauge", "Last log index that is flushed to the table."},
    {"revision", "gauge", "Current revision."},
    {"keys", "gauge", "Number of keys."},
    {"read_only", "gauge", "Whether the group refuses writes after `trilith read-only on`."},
    {"deadlines", "gauge", "Keys and leases with a deadline."},
    {"leases", "gauge", "Number of leases."},
    {"intents", "gauge", "Parts of transactions across tablets that hold locks."},
    {"commit_records", "gauge", "Commit records of transactions across tablets."},
    {"idempotency_records", "gauge", "Idempotency records, of plain keys and of sessions."},
    {"sessions", "gauge", "Idempotency records that belong to sessions."},
    {"history_first_revision", "gauge", "Oldest revision that this node can show to a watch."},
    {"history_seconds", "gauge", "Time for which the history reaches back, at least."},
    {"map_used_bytes", "gauge", "Bytes of the table's pages in use."},
    {"memtable_bytes", "gauge", "Bytes in the active memtable."},
    {"raft_elections_started_total", "counter", "Elections begun by this node."},
    {"raft_elections_won_total", "counter", "Elections won by this node."},
    {"raft_leader_changes_total", "counter", "New leaders seen."},
    {"raft_messages_dropped_total", "counter",
     "Messages from unknown replicas or for other groups."},
    {"raft_read_rounds_total", "counter", "Quorum rounds for reads begun by this leader."},
    {"raft_chain_mismatches_total", "counter", "Appends that did not match the log's hash chain."},
    {"raft_leader_transfers_total", "counter", "Transfers of leadership begun by this leader."},
    {"raft_disk_stalls_total", "counter", "Transfers of leadership because the disk hung."},
    {"raft_voters", "gauge", "Voters of the newest configuration."},
    {"raft_learners", "gauge", "Learners of the newest configuration."},
    {"raft_outgoing", "gauge",
     "Voters of the old configuration during a membership change, otherwise 0."},
    {"diverged", "gauge",
     "Whether this replica differs from most others, and therefore serves no requests."},
    {"digest_differing_members", "gauge", "Members whose state differs from this replica's."},
};

static void get_group_values(const struct http_server *server, const struct node_status *node,
                             raft_group group, uint64_t out_values[TL_COUNT_OF(group_metrics)])
{
    struct node_group_status status;
    /* Cannot fail, because the replica exists. */
    (void)describe_group(server, node, group, &status);
    const struct raft_status *raft = &status.raft;
    const uint64_t row[] = {
        raft->term,
        raft->role,
        raft->has_quorum,
        raft->last,
        raft->durable,
        raft->commit,
        raft->applied,
        status.flushed,
        status.state.revision,
        status.state.rows_count,
        status.state.is_read_only,
        status.state.deadlines_count,
        status.state.leases_count,
        status.state.intents_count,
        status.state.commits_count,
        group_state_records_count(&status.state),
        status.state.sessions_count,
        status.history_first,
        status.history_ms / 1000,
        status.map_used_bytes,
        status.memtable_bytes,
        raft->elections_started_count,
        raft->elections_won_count,
        raft->leader_changes_count,
        raft->messages_dropped_count,
        raft->read_rounds_count,
        raft->chain_mismatches_count,
        raft->transfers_count,
        raft->disk_stalls_count,
        raft->conf.voters_count,
        raft->conf.learners_count,
        raft->conf.outgoing_count,
        status.digests == NODE_DIGESTS_DIVERGED,
        status.differing_count,
    };
    static_assert(TL_COUNT_OF(row) == TL_COUNT_OF(group_metrics), "a value for every metric");
    memcpy(out_values, row, sizeof row);
}

static void add_groups(struct text *text, const struct http_server *server,
                       const struct node_status *node)
{
    uint64_t values[NODE_GROUPS_MAX][TL_COUNT_OF(group_metrics)];
    for (uint32_t at = 0; at < node->groups_count; at++) {
        get_group_values(server, node, node->groups[at], values[at]);
    }
    for (size_t i = 0; i < TL_COUNT_OF(group_metrics); i++) {
        add_head(text, group_metrics[i].name, group_metrics[i].type, group_metrics[i].help);
        for (uint32_t at = 0; at < node->groups_count; at++) {
            char labels[LABELS_BYTES_MAX];
            (void)text_format(labels, sizeof labels, "group=\"%u\"", (unsigned)node->groups[at]);
            add_line(text, group_metrics[i].name, labels, values[at][i]);
        }
    }
}

static void add_shard_values(struct text *text, const char *name, const char *help,
                             const struct shard_status *shards, uint32_t count,
                             int64_t (*value_of)(const struct shard_status *shard))
{
    add_head(text, name, "gauge", help);
    for (uint32_t i = 0; i < count; i++) {
        text_printf(text, "trilith_%s{shard=\"%u\"} ", name, (unsigned)shards[i].shard);
        text_add_i64(text, value_of(&shards[i]));
        text_add_string(text, "\n");
    }
}

static int64_t count_tablets(const struct shard_status *shard)
{
    return __builtin_popcount(shard->tablets);
}

static int64_t count_without_leader(const struct shard_status *shard)
{
    return __builtin_popcount(shard->without_leader);
}

static int64_t count_without_quorum(const struct shard_status *shard)
{
    return __builtin_popcount(shard->without_quorum);
}

static int64_t can_lose_of(const struct shard_status *shard)
{
    return shard->quorum.can_lose;
}

static int64_t keys_of(const struct shard_status *shard)
{
    return (int64_t)TL_MIN(shard->rows_count, (uint64_t)INT64_MAX);
}

static int64_t bytes_of_tables(const struct shard_status *shard)
{
    return (int64_t)TL_MIN(shard->bytes, (uint64_t)INT64_MAX);
}

/* Adds the metrics of all shards, which every node knows from the reports of their leaders. */
static void add_shards(struct text *text, struct http_server *server,
                       const struct node_status *node)
{
    struct shard_status shards[SHARDS_MAX];
    uint32_t count = shards_get_status(server, node, shards);
    if (count == 0) return; /* there is no cluster yet */
    add_gauge(text, "shard", "The shard that this node belongs to, or 0.", shard_of_node(server));
    add_shard_values(text, "shard_tablets", "Tablets of a shard.", shards, count, count_tablets);
    add_shard_values(text, "shard_tablets_without_leader",
                     "Tablets of a shard without a known leader with a quorum.", shards, count,
                     count_without_leader);
    add_shard_values(text, "shard_tablets_without_quorum",
                     "Tablets of a shard with too few connected voters.", shards, count,
                     count_without_quorum);
    add_shard_values(text, "shard_can_lose",
                     "Voters that may fail before a tablet of the shard stops.", shards, count,
                     can_lose_of);

    /* Omit shards with an unknown tablet size, because a partial sum would look like lost data. */
    uint32_t known_count = 0;
    for (uint32_t i = 0; i < count; i++) {
        if (shards[i].has_sizes) shards[known_count++] = shards[i];
    }
    add_shard_values(text, "shard_keys", "Keys of a shard.", shards, known_count, keys_of);
    add_shard_values(text, "shard_bytes", "Bytes of one copy of a shard's tables.", shards,
                     known_count, bytes_of_tables);
}

static void add_transport(struct text *text, const struct pump_metrics *metrics)
{
    add_counter(text, "peer_connections_accepted_total", "Connections accepted from peers.",
                metrics->connections_accepted_count);
    add_head(text, "peer_connections_refused_total", "counter", "Connections refused, by reason.");
    uint64_t named_count =
        metrics->garbage_count + metrics->foreign_cluster_count + metrics->secret_count;
    uint64_t refused_count = metrics->connections_refused_count;
    add_line(text, "peer_connections_refused_total", "reason=\"garbage\"", metrics->garbage_count);
    add_line(text, "peer_connections_refused_total", "reason=\"foreign_cluster\"",
             metrics->foreign_cluster_count);
    add_line(text, "peer_connections_refused_total", "reason=\"secret\"", metrics->secret_count);
    add_line(text, "peer_connections_refused_total", "reason=\"other\"",
             refused_count > named_count ? refused_count - named_count : 0);

    add_counter(text, "peer_connects_total", "Connections to peers.", metrics->connects_count);
    add_counter(text, "peer_connect_failures_total", "Connections to peers that failed.",
                metrics->connect_failures_count);
    add_counter(text, "peer_frames_dropped_total",
                "Frames dropped because the queue was full or the peer was not connected.",
                metrics->frames_dropped_count);
    add_counter(text, "peer_bytes_sent_total", "Bytes sent to peers.", metrics->bytes_sent_count);
    add_counter(text, "peer_bytes_received_total", "Bytes received from peers.",
                metrics->bytes_received_count);

    add_seconds(text, "loop_lag_seconds",
                "Duration of turns of the event loop, excluding idle time.", &metrics->loop_lag_us);
    add_head(text, "loop_turn_cpu_seconds", "histogram",
             "CPU time of the loop's thread in each of its turns.");
    add_buckets_of(text, "trilith_", "loop_turn_cpu_seconds", "", &metrics->loop_cpu_us, 1e-6,
                   true);
    add_counter(text, "loop_major_faults_total",
                "Page faults for which the loop's thread has waited for the disk.",
                metrics->loop_major_faults_count);
    add_gauge(text, "log_queue_depth", "Batches that wait for the log writer.",
              metrics->log_queue_depth);
}

static void add_faults(struct text *text, const struct http_server *server)
{
    if (!server->options.has_fault_injection) return;
    const struct member *members;
    add_gauge(text, "broken_links", "Links to other nodes that fault injection has broken.",
              fault_broken_links(server->pump, &members));
    add_gauge_ms(text, "slow_disk_seconds", "Delay that fault injection adds to each log flush.",
                 fault_slow_disk_ms(server->pump));
    add_gauge(text, "full_disk", "Whether fault injection simulates a full file system.",
              node_is_disk_full(server->node) ? 1 : 0);
}

static void add_requests(struct text *text, const struct http_counters *counters)
{
    static const char *const families[] = {
        [FAMILY_SCAN] = "scan",
        [FAMILY_TXN] = "txn",
        [FAMILY_ETCD] = "etcd",
        [FAMILY_WATCH] = "watch",
        [FAMILY_CHECKPOINTS] = "checkpoints",
        [FAMILY_LEASES] = "leases",
        [FAMILY_VERSIONS] = "versions",
        [FAMILY_KV] = "kv",
        [FAMILY_KEYS] = "keys",
        [FAMILY_STATUS] = "status",
        [FAMILY_CLUSTER] = "cluster",
        [FAMILY_METRICS] = "metrics",
        [FAMILY_HEALTH] = "health",
        [FAMILY_LOG] = "log",
        [FAMILY_FAULTS] = "faults",
        [FAMILY_OTHER] = "other",
        [FAMILY_KEY_VALUE_STORE] = "key_value_store",
        [FAMILY_KVS] = "kvs",
        [FAMILY_UI] = "ui",
        [FAMILY_BACKUP] = "backup",
        [FAMILY_RESTORE] = "restore",
        [FAMILY_TOKENS] = "tokens",
        [FAMILY_BACKGROUND] = "background",
    };
    static const char *const methods[] = {
        [METHOD_GET] = "GET",   [METHOD_HEAD] = "HEAD",     [METHOD_PUT] = "PUT",
        [METHOD_POST] = "POST", [METHOD_DELETE] = "DELETE", [METHOD_OTHER] = "other",
    };
    static_assert(TL_COUNT_OF(families) == FAMILIES_COUNT, "a name for each");
    static_assert(TL_COUNT_OF(methods) == METHODS_COUNT, "a name for each");

    add_head(text, "http_requests_total", "counter", "Requests that got a response.");
    for (size_t family = 0; family < FAMILIES_COUNT; family++) {
        for (size_t method = 0; method < METHODS_COUNT; method++) {
            for (size_t i = 0; i < STATUSES_COUNT; i++) {
                uint64_t count = counters->requests[family][method][i];
                if (count == 0) continue;
                char labels[LABELS_BYTES_MAX];
                (void)text_format(labels, sizeof labels,
                                  "family=\"%s\",method=\"%s\",status=\"%zu\"", families[family],
                                  methods[method], i + STATUS_MIN);
                add_line(text, "http_requests_total", labels, count);
            }
        }
    }
}

/* gRPC reports errors with the HTTP status 200, so the calls of etcd's API are also counted by
 * code. */
static void add_etcd_calls(struct text *text, const struct http_counters *counters)
{
    add_head(text, "etcd_calls_total", "counter",
             "Calls of etcd's API that have ended, by gRPC code.");
    for (size_t code = 0; code < GRPC_CODES_COUNT; code++) {
        if (code > 0 && counters->etcd_calls[code] == 0) continue;
        char labels[LABELS_BYTES_MAX];
        (void)text_format(labels, sizeof labels, "code=\"%zu\"", code);
        add_line(text, "etcd_calls_total", labels, counters->etcd_calls[code]);
    }
}

static void add_denials(struct text *text, const struct http_counters *counters)
{
    static const char *const codes[] = {"unauthenticated", "forbidden",    "tls_required",
                                        "foreign_origin",  "unknown_host", "overloaded"};
    add_head(text, "http_denied_total", "counter", "Requests that were denied access, by code.");
    for (size_t i = 0; i < TL_COUNT_OF(codes); i++) {
        uint64_t count = 0;
        for (enum refusal each = REFUSAL_NONE + 1; each < REFUSALS_COUNT; each++) {
            if (strcmp(failure_of_refusal(each)->code, codes[i]) == 0)
                count += counters->denials[each];
        }
        char labels[LABELS_BYTES_MAX];
        (void)text_format(labels, sizeof labels, "code=\"%s\"", codes[i]);
        add_line(text, "http_denied_total", labels, count);
    }
}

static void add_security(struct text *text, const struct http_server *server)
{
    static const char *const results[HANDSHAKE_RESULTS_COUNT] = {
        [HANDSHAKE_COMPLETED] = "result=\"completed\"",
        [HANDSHAKE_FAILED] = "result=\"failed\"",
        [HANDSHAKE_TIMEOUT] = "result=\"timeout\"",
        [HANDSHAKE_EVICTED] = "result=\"evicted\"",
    };

    const struct http_counters *counters = &server->counters;
    add_gauge(text, "auth_disabled", "Whether the node admits requests without a token.",
              http_is_open(server) ? 1 : 0);
    add_counter(text, "anonymous_requests_total", "Requests that were admitted without a token.",
                counters->anonymous_count);
    add_counter(text, "plain_requests_total", "Requests that were admitted without TLS.",
                counters->plain_count);
    add_denials(text, counters);

    add_head(text, "tls_handshakes_total", "counter", "TLS handshakes of clients, by result.");
    for (size_t i = 0; i < HANDSHAKE_RESULTS_COUNT; i++) {
        add_line(text, "tls_handshakes_total", results[i], counters->handshakes[i]);
    }
    add_counter(text, "tls_bad_records_total",
                "Connections of clients closed for a bad TLS record.", counters->bad_records_count);

    if (server->options.credentials == NULL) return;
    const struct credentials_status *status = credentials_status(server->options.credentials);
    add_gauge(text, "reload_failed", "Whether the secret file or a TLS file cannot be used.",
              status->is_reload_failing ? 1 : 0);
    if (status->expiry_s == 0) return;
    add_gauge(text, "certificate_expiry_timestamp_seconds", "When the chain of --tls-cert expires.",
              (uint64_t)status->expiry_s);
}

/* Adds a Unix time, of which 0 stands for never. */
static void add_expiry(struct text *text, const char *name, const char *help, int64_t expiry_s)
{
    add_head(text, name, "gauge", help);
    if (expiry_s != 0) {
        add_line(text, name, "", (uint64_t)expiry_s);
    } else {
        text_printf(text, "trilith_%s +Inf\n", name);
    }
}

/* No series has the name of a token, because only an admin may list the names. */
static void add_token_expiry(struct text *text, struct http_server *server)
{
    if (server->options.credentials == NULL || !token_cache_is_ready(server)) return;

    uint64_t now_ms = http_clock_ms();
    uint32_t expired_count = 0;
    uint32_t due_count = 0;
    int64_t next_s = 0;
    for (uint32_t i = 0; i < server->tokens.count; i++) {
        const struct token *token = &server->tokens.slots[i].stored->token;
        const struct validity validity = {(int64_t)(token->created_ms / 1000),
                                          (int64_t)(token->expires_ms / 1000)};
        if (token_has_expired(token, now_ms)) {
            expired_count++;
        } else if (token->expires_ms != 0) {
            due_count += renewal_is_due(validity, (int64_t)(now_ms / 1000));
            if (next_s == 0 || validity.end_s < next_s) next_s = validity.end_s;
        }
    }

    add_expiry(text, "token_expiry_timestamp_seconds", "When the next token expires.", next_s);
    add_gauge(text, "tokens_expiring", "Valid tokens that are due for renewal.", due_count);
    add_gauge(text, "tokens_expired", "Tokens that have expired and are still stored.",
              expired_count);
}

static void add_client_expiry(struct text *text, struct http_server *server)
{
    if (server->options.credentials == NULL) return;
    struct certificate_uses uses =
        recent_certificates_sum(&server->certificates, (int64_t)(http_clock_ms() / 1000));
    add_expiry(text, "client_certificate_expiry_timestamp_seconds",
               "When the first of the recently used client certificates expires.", uses.expiry_s);
    add_gauge(text, "client_certificate_expiring",
              "Whether a recently used client certificate is due for renewal.",
              uses.is_due ? 1 : 0);
    add_expiry(text, "client_ca_expiry_timestamp_seconds",
               "When the first CA of --tls-client-ca expires.",
               credentials_status(server->options.credentials)->client_ca_expiry_s);
}

static void add_http(struct text *text, const struct http_server *server)
{
    const struct http_counters *counters = &server->counters;
    add_requests(text, counters);
    add_etcd_calls(text, counters);
    add_counter(text, "idempotency_refusals_total",
                "Writes refused because the limit of idempotency records was reached.",
                counters->records_refusals_count);

    add_counter(text, "http_bad_requests_total", "Requests refused by the HTTP parser.",
                counters->unreadable_count);
    add_counter(text, "http_bodies_too_large_total", "Bodies cut off by the HTTP parser.",
                counters->bodies_too_large_count);
    add_counter(text, "http_abandoned_total",
                "Requests whose client disconnected before the response.",
                counters->abandoned_count);

    add_counter(text, "http_connections_accepted_total", "Connections accepted.",
                counters->connections_accepted_count);
    add_counter(text, "http_accept_failures_total", "Connections that could not be accepted.",
                counters->accept_failures_count);
    add_counter(text, "log_lines_dropped_total",
                "Log lines that were dropped because stderr was too slow.", log_dropped_count());
    add_counter(text, "audit_refusals_total",
                "Reads refused because their audit lines could not be written.",
                counters->unlogged_reads_count);
    add_counter(text, "http_connections_refused_total",
                "Connections refused because of the connection limit.",
                counters->connections_refused_count);
    add_counter(
        text, "http_connections_without_request_total",
        "Connections that ended without a request, because they were silent, too slow or not HTTP.",
        counters->requestless_count);
    add_counter(text, "http_connections_aborted_total",
                "Connections closed to free memory, or because of invalid input.",
                counters->aborted_count);

    add_gauge(text, "http_held_bytes",
              "Memory held by incomplete request bodies and unsent responses.", server->held_bytes);
    add_gauge(text, "http_held_limit_bytes", "Limit of http_held_bytes (--client-memory).",
              server->options.held_bytes_max);
    add_gauge(text, "etcd_lists_waiting", "Large Ranges that wait for --client-memory.",
              server->lists_waiting_count);

    add_gauge(text, "http_connections", "Connections open.", server->connections_count);
    add_gauge(text, "logins_waiting", "Logins and new passwords that wait for a hash.",
              logins_count(server));
    add_gauge(text, "http_preauth_connections",
              "Connections that have not presented valid credentials.", server->preauth_count);
    add_gauge(text, "http_preauth_bytes", "Memory of these connections.", server->preauth_bytes);
    add_counter(text, "http_preauth_evicted_total",
                "Connections without valid credentials that were closed at one of their limits.",
                counters->preauth_evicted_count);
    add_head(text, "http_preauth_seconds_total", "counter",
             "Time of the loop's thread for connections without valid credentials.");
    text_printf(text, "trilith_http_preauth_seconds_total %.6f\n",
                (double)counters->preauth_ns * 1e-9);

    add_gauge(text, "http_waiting", "Requests that wait for the node.",
              server->exchanges_waiting_count);
}

static void add_scans(struct text *text, const struct http_counters *counters)
{
    add_counter(text, "scan_rows_total", "Rows returned by scans.", counters->scan_rows_count);
    add_counter(text, "scan_pages_cut_total",
                "Scan pages that ended early because of their time limit.",
                counters->scan_pages_cut_count);
    add_counter(text, "scan_count_slices_total",
                "Times that a count of keys was paused to let other work run.",
                counters->scan_slices_count);
}

static void add_process(struct text *text, const struct http_server *server)
{
    size_t resident_bytes = 0;
    (void)uv_resident_set_memory(&resident_bytes); /* 0 where /proc is not mounted */
    add_gauge(text, "resident_memory_bytes", "Resident memory.", resident_bytes);
    add_gauge(text, "uptime_seconds", "Time since the HTTP server started.",
              (clock_boottime_ns() - server->opened_ns) / 1000000000u);
    add_head(text, "build_info", "gauge", "Always 1; the label has the program's version.");
    char labels[LABELS_BYTES_MAX];
    (void)text_format(labels, sizeof labels, "version=\"%.50s\"", server->options.version);
    add_line(text, "build_info", labels, 1);
}

static void add_tentative(struct text *text, const struct node_metrics *metrics,
                          const struct node_status *node)
{
    add_gauge(text, "tentative_writes", "Tentative writes that this node has not sent yet.",
              node->tentative_count);
    add_gauge(text, "tentative_write_bytes", "Bytes of the unsent tentative writes.",
              node->tentative_bytes);
    add_counter(text, "tentative_writes_total", "Writes accepted without a quorum.",
                metrics->tentative_writes_count);
    add_counter(text, "tentative_writes_committed_total", "Tentative writes that were committed.",
                metrics->tentative_committed_count);
    add_counter(text, "tentative_writes_dropped_total", "Tentative writes that were dropped.",
                metrics->tentative_dropped_count);
    add_counter(text, "reads_tentative_total", "Reads served without a quorum.",
                metrics->reads_tentative_count);
}

static void add_maintenance(struct text *text, const struct http_server *server,
                            const struct node_status *node)
{
    const struct node_metrics *metrics = node_get_metrics(server->node);
    struct node_readiness readiness;
    node_get_readiness(server->node, &readiness);
    add_gauge(text, "damaged_tables", "Tables of this node that are damaged and not yet repaired.",
              (uint64_t)__builtin_popcountll(readiness.damaged));

    uint64_t missing_bytes = 0;
    for (raft_group group = 0; group < NODE_GROUPS_MAX; group++) {
        if ((readiness.damaged >> group & 1) == 0) continue;
        struct node_group_status status;
        node_get_group_status(server->node, group, &status);
        missing_bytes = TL_MAX(missing_bytes, status.repair_missing_bytes);
    }
    add_gauge(text, "repair_missing_bytes", "Free space that the repair of a table lacks.",
              missing_bytes);

    add_counter(text, "tables_damaged_total", "Tables of this node that were found to be damaged.",
                metrics->tables_damaged_count);
    add_counter(text, "tables_repaired_total",
                "Damaged tables that a peer's snapshot has replaced.",
                metrics->tables_repaired_count);
    add_counter(text, "tables_rebuilt_total",
                "Flushes that built a new table, because LMDB could not split a page.",
                metrics->tables_rebuilt_count);
    add_counter(text, "logs_damaged_total",
                "Times that a log of this node had damaged entries that were not needed.",
                metrics->logs_damaged_count);

    add_counter(text, "scrubs_total", "Complete checks of all tables and logs of this node.",
                metrics->scrubs_count);
    add_counter(text, "pages_rewritten_total",
                "Pages that a scrub found damaged on the disk, and rewrote from memory.",
                metrics->pages_rewritten_count);
    add_gauge(text, "scrub_age_seconds",
              "Time since the last complete scrub, or since a start if there was none.",
              node->scrub_age_s);

    add_counter(text, "backup_snapshots_total", "Snapshots that this node has created for backups.",
                metrics->backup_snapshots_count);
    add_counter(text, "backup_bytes_total", "Bytes of backup snapshots that clients have read.",
                metrics->backup_bytes_count);
    add_last_backup(text, node);
    add_backup_schedules(text, node);
    add_archives(text, node);

    add_gauge(text, "format_version", "Format version that the cluster has enabled.",
              node->formats);
}

static void add_watches(struct text *text, const struct node_metrics *metrics,
                        const struct node_status *node)
{
    add_gauge(text, "watches", "Open watches.", metrics->watches_count);
    add_counter(text, "watch_messages_total", "Batches of events that were passed to watches.",
                metrics->watch_messages_count);
    add_counter(text, "watch_proofs_total",
                "Watches that resumed below the history, because they had missed nothing.",
                metrics->watch_proofs_count);
    add_counter(text, "watch_proof_items_total",
                "Rows and events that were examined for watches below the history.",
                metrics->watch_proof_items_count);
    add_gauge(text, "history_bytes", "Memory of the recent events of all groups.",
              node->history_bytes);
    add_head(text, "history_demand_seconds", "gauge",
             "Time for which this reason still lets the history grow.");
    for (uint32_t i = 0; i < NODE_HISTORY_REASONS_COUNT; i++) {
        char labels[LABELS_BYTES_MAX];
        (void)text_format(labels, sizeof labels, "reason=\"%s\"", node_history_reason_name(i));
        add_line_ms(text, "history_demand_seconds", labels, node->history_demand_ms[i]);
    }
    add_gauge(text, "history_index_bytes", "Memory of the index for reads at past revisions.",
              node->history_index_bytes);
    add_counter(text, "revision_scan_steps_total",
                "Keys and events examined by etcd's reads and by reads at a position.",
                node->scan_steps_count);
    add_counter(text, "expiry_ticks_total", "Checks of deadlines that this node has proposed.",
                metrics->ticks_count);
    add_counter(text, "renewal_waits_total",
                "Renewals that have waited on this leader to share a log commit.",
                metrics->renewal_waits_count);
    add_counter(text, "keys_expired_total", "Keys that have expired in the replicas on this node.",
                metrics->keys_expired_count);
}

static void add_cross_tablet(struct text *text, const struct http_server *server,
                             const struct node_metrics *metrics, const struct node_status *node)
{
    add_counter(text, "cross_tablet_transactions_total",
                "Transactions across tablets that this node has coordinated.",
                metrics->cross_transactions_count);
    add_counter(text, "cross_tablet_conflicts_total",
                "Attempts of these transactions that a lock or a checkpoint has aborted.",
                metrics->cross_conflicts_count);
    add_counter(text, "cross_tablet_retries_total",
                "Attempts of these transactions after the first, for any reason.",
                metrics->cross_retries_count);
    add_counter(text, "cross_tablet_recoveries_total",
                "Recoveries of intents and commit records that were older than a second.",
                metrics->cross_recoveries_count);
    add_counter(text, "lock_waits_total",
                "Writes that have waited for a lock or a checkpoint on this leader.",
                metrics->lock_waits_count);

    uint64_t age_ms = 0;
    for (uint32_t i = 0; i < node->groups_count; i++) {
        struct node_group_status status;
        node_get_group_status(server->node, node->groups[i], &status);
        age_ms = TL_MAX(age_ms, status.intent_age_ms);
    }
    add_gauge_ms(text, "intent_age_seconds", "Age of the oldest intent in this node's replicas.",
                 (uint32_t)TL_MIN(age_ms, UINT32_MAX));

    add_head(text, "checkpoints_total", "counter",
             "Checkpoints that this node has taken as the leader of group 0, by outcome.");
    add_line(text, "checkpoints_total", "outcome=\"ok\"", metrics->checkpoints_count);
    add_line(text, "checkpoints_total", "outcome=\"failed\"", metrics->checkpoints_failed_count);
    add_head(text, "checkpoints_seconds_total", "counter",
             "Duration of these checkpoints, during which writes wait.");
    text_printf(text, "trilith_checkpoints_seconds_total %.6f\n",
                (double)metrics->checkpoints_held_ns * 1e-9);
}

void metrics_serve(struct exchange *exchange)
{
    if (!exchange_expect_get(exchange, NULL, 0)) return;

    struct http_server *server = exchange->server;
    const struct node_metrics *metrics = node_get_metrics(server->node);
    struct node_status node;
    node_get_status(server->node, &node);

    struct text text = respond_make_text(exchange, METRICS_BYTES);
    add_writes(&text, metrics);
    add_reads(&text, metrics);
    add_tentative(&text, metrics, &node);
    add_disk(&text, metrics, &pump_get_metrics(server->pump)->log_commit_us, &node);
    add_saturation(&text, &server->saturation);
    add_space(&text, metrics, &node);
    add_node(&text, server, metrics, &node);
    add_snapshots(&text, server, metrics);
    add_maintenance(&text, server, &node);
    add_shards(&text, server, &node);
    add_groups(&text, server, &node);
    add_cross_tablet(&text, server, metrics, &node);
    add_transport(&text, pump_get_metrics(server->pump));
    add_faults(&text, server);
    add_http(&text, server);
    add_security(&text, server);
    add_token_expiry(&text, server);
    add_client_expiry(&text, server);
    add_scans(&text, &server->counters);
    add_watches(&text, metrics, &node);
    add_process(&text, server);
    process_metrics_add(&text, server);
    if (!node.is_sharded) etcd_metrics_add(&text, server, &node);

    respond_built(exchange, 200, "text/plain; version=0.0.4; charset=utf-8", &text);
}
