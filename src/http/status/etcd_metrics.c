/* etcd_metrics.c - the metrics that common alerts and dashboards for etcd read, under etcd's names.
 *
 * A metric is exported only if it has the same meaning here; docs/etcd.md lists the others.
 */

#include "metrics.h"

#include "trilith/base/log.h"

static void add_server(struct text *text, const struct http_server *server,
                       const struct node_status *node)
{
    const struct node_metrics *metrics = node_get_metrics(server->node);
    struct node_group_status group;
    /* Without a local replica the status is all zeros. */
    (void)describe_group(server, node, NODE_DATA_GROUP, &group);
    metrics_add(text, "etcd_server_has_leader", "gauge", "Whether this node knows a leader.",
                group.raft.leader != RAFT_ID_NONE ? 1 : 0);
    metrics_add(text, "etcd_server_is_leader", "gauge", "Whether this node is the leader.",
                group.raft.role == RAFT_LEADER ? 1 : 0);
    metrics_add(text, "etcd_server_leader_changes_seen_total", "counter", "New leaders seen.",
                group.raft.leader_changes_count);
    metrics_add_head(text, "etcd_server_id", "gauge", "Always 1; the label has the member's id.");
    text_printf(text, "etcd_server_id{server_id=\"%llx\"} 1\n",
                (unsigned long long)node_self(server->node));

    metrics_add(text, "etcd_server_proposals_committed_total", "counter", "Commit index.",
                group.raft.commit);
    metrics_add(text, "etcd_server_proposals_applied_total", "counter", "Applied index.",
                group.raft.applied);
    metrics_add(text, "etcd_server_proposals_pending", "gauge",
                "Requests that wait for the result of a write.", server->exchanges_writing_count);
    metrics_add(text, "etcd_server_proposals_failed_total", "counter",
                "Writes that failed, or whose outcome is unknown.",
                metrics->writes_failed_count + metrics->writes_unknown_count);

    metrics_add(text, "etcd_server_quota_backend_bytes", "gauge",
                "Maximum size of the table (--map-size).", node->map_limit_bytes);
    metrics_add(text, "etcd_mvcc_db_total_size_in_bytes", "gauge",
                "Size of the table's file, including free pages.", group.file_bytes);
    metrics_add(text, "etcd_mvcc_db_total_size_in_use_in_bytes", "gauge",
                "Bytes of the table's pages in use.", group.map_used_bytes);
    metrics_add(text, "etcd_debugging_mvcc_db_total_size_in_bytes", "gauge",
                "The older name of etcd_mvcc_db_total_size_in_bytes.", group.file_bytes);
    metrics_add(text, "etcd_disk_defrag_inflight", "gauge", "Whether a table is being rewritten.",
                node->defrag.is_running ? 1 : 0);

    /* promtool rejects a gauge whose name ends in _total. */
    metrics_add(text, "etcd_debugging_mvcc_keys_total", "untyped", "Number of keys.",
                group.state.rows_count);
    metrics_add(text, "etcd_debugging_mvcc_current_revision", "gauge", "Current revision.",
                group.state.revision);
    metrics_add(text, "etcd_debugging_mvcc_compact_revision", "gauge",
                "Revision of the last Compact.", group.state.compacted_revision);
    metrics_add(text, "etcd_debugging_mvcc_watcher_total", "untyped", "Open watches.",
                metrics->watches_count);

    const char *name = "etcd_disk_wal_fsync_duration_seconds";
    metrics_add_head(text, name, "histogram", "Duration of synced log commits.");
    metrics_add_histogram(text, name, "", &pump_get_metrics(server->pump)->log_commit_us);
}

/* ---- peers ---- */

static void add_peer_counters(struct text *text, const struct http_server *server,
                              const struct node_status *node)
{
    static const struct {
        const char *name;
        const char *label;
        const char *help;
    } counters[] = {
        {"etcd_network_peer_sent_bytes_total", "To", "Bytes sent to a peer."},
        {"etcd_network_peer_received_bytes_total", "From", "Bytes received from a peer."},
        {"etcd_network_peer_sent_failures_total", "To", "Frames that could not be sent to a peer."},
    };
    for (size_t i = 0; i < TL_COUNT_OF(counters); i++) {
        metrics_add_head(text, counters[i].name, "counter", counters[i].help);
        for (uint32_t at = 0; at < node->members_count; at++) {
            raft_id id = store_id_raft(&node->members[at].store_id);
            const struct pump_peer_metrics *peer = pump_get_peer_metrics(server->pump, id);
            if (peer == NULL) continue;
            const uint64_t values[TL_COUNT_OF(counters)] = {
                peer->bytes_sent_count, peer->bytes_received_count, peer->send_failures_count};
            text_printf(text, "%s{%s=\"%llx\"} %llu\n", counters[i].name, counters[i].label,
                        (unsigned long long)id, (unsigned long long)values[i]);
        }
    }
}

static void add_round_trips(struct text *text, const struct http_server *server,
                            const struct node_status *node)
{
    const char *name = "etcd_network_peer_round_trip_time_seconds";
    metrics_add_head(text, name, "histogram", "Time from a ping to the peer's reply.");
    for (uint32_t at = 0; at < node->members_count; at++) {
        raft_id id = store_id_raft(&node->members[at].store_id);
        const struct pump_peer_metrics *peer = pump_get_peer_metrics(server->pump, id);
        if (peer == NULL) continue;
        char labels[METRICS_LABELS_BYTES];
        (void)text_format(labels, sizeof labels, "To=\"%llx\",", (unsigned long long)id);
        metrics_add_histogram(text, name, labels, &peer->round_trip_us);
    }
}

/* ---- calls ---- */

/* Writes the labels of a method, followed by `end`. Returns false for an unused element. */
static bool format_labels(const struct method_counters *method, const char *end,
                          char out_labels[METRICS_LABELS_BYTES])
{
    if (method->path == NULL) return false;
    const char *service = method->path + 1;
    int service_bytes = (int)strcspn(service, "/");
    (void)text_format(out_labels, METRICS_LABELS_BYTES,
                      "grpc_method=\"%s\",grpc_service=\"%.*s\",grpc_type=\"%s\"%s",
                      service + service_bytes + 1, service_bytes, service, method->type, end);
    return true;
}

/* Adds a method's calls by code. Most codes appear only once they have occurred, to keep scrapes
 * small. But a sum over no series is empty, so the dashboard needs OK and one code of failure. */
static void add_ended_calls(struct text *text, const struct method_counters *method)
{
    static const char *const names[GRPC_CODES_COUNT] = {
        "OK",       "Canceled",       "Unknown",          "InvalidArgument",   "DeadlineExceeded",
        "NotFound", "AlreadyExists",  "PermissionDenied", "ResourceExhausted", "FailedPrecondition",
        "Aborted",  "OutOfRange",     "Unimplemented",    "Internal",          "Unavailable",
        "DataLoss", "Unauthenticated"};
    char labels[METRICS_LABELS_BYTES];
    if (!format_labels(method, "", labels)) return;
    for (uint32_t code = 0; code < GRPC_CODES_COUNT; code++) {
        bool is_needed =
            code == 0 || (method->started_count > 0 && strcmp(names[code], "Unavailable") == 0);
        if (method->ended[code] == 0 && !is_needed) continue;
        text_printf(text, "grpc_server_handled_total{grpc_code=\"%s\",%s} %llu\n", names[code],
                    labels, (unsigned long long)method->ended[code]);
    }
}

static void add_calls(struct text *text, const struct http_counters *counters)
{
    const struct method_counters *methods = counters->etcd_methods;
    char labels[METRICS_LABELS_BYTES];
    metrics_add_head(text, "grpc_server_started_total", "counter", "Calls that have begun.");
    for (uint32_t i = 0; i < GRPC_METHODS_MAX; i++) {
        if (!format_labels(&methods[i], "", labels)) continue;
        text_printf(text, "grpc_server_started_total{%s} %llu\n", labels,
                    (unsigned long long)methods[i].started_count);
    }

    metrics_add_head(text, "grpc_server_handled_total", "counter", "Calls that have ended.");
    for (uint32_t i = 0; i < GRPC_METHODS_MAX; i++) add_ended_calls(text, &methods[i]);

    metrics_add_head(text, "grpc_server_handling_seconds", "histogram", "Duration of unary calls.");
    for (uint32_t i = 0; i < GRPC_METHODS_MAX; i++) {
        if (methods[i].duration_us.count == 0 || !format_labels(&methods[i], ",", labels)) continue;
        metrics_add_histogram(text, "grpc_server_handling_seconds", labels,
                              &methods[i].duration_us);
    }

    metrics_add(text, "etcd_network_client_grpc_received_bytes_total", "counter",
                "Bytes of gRPC messages from clients.", counters->grpc_received_bytes);
    metrics_add(text, "etcd_network_client_grpc_sent_bytes_total", "counter",
                "Bytes of gRPC messages to clients.", counters->grpc_sent_bytes);
}

void etcd_metrics_add(struct text *text, const struct http_server *server,
                      const struct node_status *node)
{
    add_server(text, server, node);
    add_peer_counters(text, server, node);
    add_round_trips(text, server, node);
    add_calls(text, &server->counters);
}
