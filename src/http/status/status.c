/* status.c - /v1/status and /admin/status, which describe this node. */

#include "status.h"

#include "shards.h"

#include <jansson.h>

#include "trilith/base/log.h"

#define FIELD_BYTES_MAX (ADDRESS_BYTES_MAX + 64u)
#define PARTNER_CONNECTED 2u
#define PARTNER_LOST 0u
#define CODE_VERSION 0u /* reported as *_code_version in /admin/status; always 0 */

static uint64_t uptime_s(const struct http_server *server)
{
    return (clock_boottime_ns() - server->opened_ns) / 1000000000u;
}

/* ---- /v1/status ---- */

static void put_histogram(json_t *object, const char *name, const struct histogram *histogram)
{
    json_t *inner = json_put_object(object, name);
    json_put_u64(inner, "count", histogram->count);
    json_put_u64(inner, "p50_us", histogram_quantile_us(histogram, 500));
    json_put_u64(inner, "p99_us", histogram_quantile_us(histogram, 990));
    json_put_u64(inner, "max_us", histogram->max_us);
}

static void put_disk(json_t *root, const struct http_server *server, const struct node_status *node,
                     bool is_brief)
{
    const struct node_metrics *metrics = node_get_metrics(server->node);
    json_t *disk = json_put_object(root, "disk");
    put_histogram(disk, "log_commit", &metrics->log_commit_idle_us);
    put_histogram(disk, "log_commit_during_flush", &metrics->log_commit_flush_us);
    put_histogram(disk, "flush", &metrics->flush_us);
    json_put_u64(disk, "log_commit_age_ms", node->log_commit_age_ms);
    json_put_bool(disk, "log_commit_slow", node->is_log_commit_slow);
    json_put_u64(disk, "log_commits_slow", metrics->log_commits_slow_count);
    json_put_bool(disk, "saturated", saturation_is_reached(&server->saturation));
    json_put_bool(disk, "gap_filling", node->fills_gaps);
    json_put_bool(disk, "gap_filling_advised", node->has_advised_gaps);

    json_t *members = json_put_array(disk, "members");
    for (uint32_t i = 0; i < node->members_count && !is_brief; i++) {
        json_t *member = json_add_object(members);
        json_put_string(member, "address", node->members[i].address);
        json_put_u64(member, "log_commit_age_ms", node->member_log_commit_age_ms[i]);
    }

    json_put_u64(disk, "log_used_bytes", node->log_used_bytes);
    json_put_u64(disk, "log_limit_bytes", node->log_limit_bytes);
    json_put_u64(disk, "map_limit_bytes", node->map_limit_bytes);
    json_put_u64(disk, "free_bytes", node->free_bytes);
    json_put_u64(disk, "rebuild_missing_bytes", node->rebuild_missing_bytes);
    json_put_string(disk, "space", describe_space(node->space_lack));
}

static void put_aborted_jobs(json_t *root, const struct node_status *node)
{
    static const char *const names[NODE_JOB_KINDS_COUNT] = {
        [NODE_JOB_SCRUB] = "scrub",       [NODE_JOB_BACKUP] = "backup",
        [NODE_JOB_DEFRAG] = "defrag",     [NODE_JOB_SNAPSHOT] = "snapshot",
        [NODE_JOB_CATCH_UP] = "catch-up",
    };
    json_t *array = json_put_array(root, "aborted_jobs");
    for (uint32_t i = 0; i < NODE_JOB_KINDS_COUNT; i++) {
        const struct node_aborted_job *aborted = &node->aborted_jobs[i];
        if (aborted->reason == NULL) continue;
        json_t *job = json_add_object(array);
        json_put_string(job, "job", names[i]);
        json_put_u64(job, "group", aborted->group);
        json_put_u64(job, "age_s", aborted->age_s);
        json_put_string(job, "reason", aborted->reason);
    }
}

static void put_maintenance(json_t *root, const struct http_server *server,
                            const struct node_status *node)
{
    const struct node_metrics *metrics = node_get_metrics(server->node);
    json_t *scrub = json_put_object(root, "scrub");
    json_put_bool(scrub, "running", node->is_scrubbing);
    json_put_u64(scrub, "completed", metrics->scrubs_count);
    json_put_u64(scrub, "age_s", node->scrub_age_s);
    if (metrics->scrubs_count > 0) json_put_bool(scrub, "disk_checked", node->was_disk_checked);

    json_put_u64(root, "pages_rewritten", metrics->pages_rewritten_count);
    json_put_u64(root, "tables_damaged", metrics->tables_damaged_count);
    json_put_u64(root, "tables_repaired", metrics->tables_repaired_count);
    json_put_u64(root, "logs_damaged", metrics->logs_damaged_count);
    put_aborted_jobs(root, node);

    if (node->defrag.number == 0) return;
    json_t *defrag = json_put_object(root, "defrag");
    json_put_u64(defrag, "number", node->defrag.number);
    json_put_u64(defrag, "group", node->defrag.group);
    json_put_bool(defrag, "running", node->defrag.is_running);
    json_put_u64(defrag, "bytes_before", node->defrag.bytes_before);
    json_put_u64(defrag, "bytes_after", node->defrag.bytes_after);
    json_put_string(defrag, "error", node->defrag.error[0] != '\0' ? node->defrag.error : NULL);
}

static const char *describe_table(const struct node_group_status *status)
{
    if (!status->is_damaged) return "ok";
    return status->has_healthy_peer ? "repairing" : "damaged";
}

/* Adds the hashes of a group's state, which only an admin may see, because they are not keyed. The
 * difference of two digests is the hash of the rows that were written in between, so it lets a
 * caller test guesses of keys and values offline. */
static void put_hashes(json_t *group, const struct node_group_status *status)
{
    json_put_hash(group, "chain_hash", status->state.chain_hash);
    json_put_hash(group, "rows_digest", status->state.rows_digest);
    json_put_hash(group, "records_digest", status->state.records_digest);
    json_put_hash(group, "versions_digest", status->state.versions_digest);
}

static void put_group(json_t *array, const struct http_server *server, bool has_hashes,
                      const struct node_group_status *status)
{
    json_t *group = json_add_object(array);
    json_put_u64(group, "group", status->group);
    json_put_string(group, "role", describe_role(status->raft.role));
    json_put_u64(group, "term", status->raft.term);
    json_put_string(group, "leader", describe_address(server, status->raft.leader));
    json_put_bool(group, "has_quorum", status->raft.has_quorum);

    json_put_u64(group, "first", status->raft.first);
    json_put_u64(group, "last", status->raft.last);
    json_put_u64(group, "durable", status->raft.durable);
    json_put_u64(group, "commit", status->raft.commit);
    json_put_u64(group, "applied", status->raft.applied);
    json_put_u64(group, "flushed", status->flushed);
    json_put_u64(group, "leader_commit", status->raft.leader_commit);

    json_put_string(group, "transfer_to", describe_address(server, status->raft.transfer_target));
    json_put_u64(group, "leader_transfers", status->raft.transfers_count);
    json_put_u64(group, "disk_stalls", status->raft.disk_stalls_count);

    json_put_u64(group, "revision", status->state.revision);
    if (status->group != 0) json_put_bool(group, "caught_up", status->has_caught_up);
    json_put_u64(group, "rows", status->state.rows_count);
    if (has_hashes) put_hashes(group, status);
    json_put_u64(group, "deadlines", status->state.deadlines_count);
    json_put_u64(group, "leases", status->state.leases_count);
    json_put_u64(group, "intents", status->state.intents_count);
    json_put_u64(group, "intent_age_ms", status->intent_age_ms);
    json_put_u64(group, "commit_records", status->state.commits_count);
    json_put_u64(group, "history_first", status->history_first);
    json_put_u64(group, "purged_revision", status->purged_revision);
    json_put_bool(group, "backfilling", status->is_backfilling);
    json_put_digests(group, server, status);
    json_put_u64(group, "idempotency_records", group_state_records_count(&status->state));

    json_put_u64(group, "memtable_bytes", status->memtable_bytes);
    json_put_u64(group, "memtable_keys", status->memtable_keys_count);
    json_put_u64(group, "memtables_frozen", status->frozen_count);
    json_put_u64(group, "map_used_bytes", status->map_used_bytes);
    json_put_u64(group, "file_bytes", status->file_bytes);

    json_put_string(group, "table", describe_table(status));
    json_put_bool(group, "table_checked", !status->is_unchecked);
    json_put_u64(group, "repair_missing_bytes", status->repair_missing_bytes);
    json_put_bool(group, "refuses_entries", status->is_log_full);
    json_put_u64(group, "format_version", status->state.formats);
    json_put_u64(group, "replay_left", status->replay_left);
    json_put_read_only(group, &status->state);
}

static void put_cross_tablet(json_t *root, const struct node_metrics *metrics)
{
    json_t *cross = json_put_object(root, "cross_tablet");
    json_put_u64(cross, "transactions", metrics->cross_transactions_count);
    json_put_u64(cross, "conflicts", metrics->cross_conflicts_count);
    json_put_u64(cross, "recoveries", metrics->cross_recoveries_count);
}

static void put_faults(json_t *root, const struct http_server *server)
{
    json_t *faults = json_put_object(root, "faults");
    describe_broken_links(server, faults, "broken_links");
    json_put_u64(faults, "slow_disk_ms", fault_slow_disk_ms(server->pump));
    json_put_bool(faults, "full_disk", node_is_disk_full(server->node));
}

static void put_security(json_t *root, const struct http_server *server)
{
    json_t *security = json_put_object(root, "security");
    json_put_bool(security, "open", http_is_open(server));
    if (server->options.audited_count > 0) {
        /* The prefixes themselves are parts of keys, which not every token may see. */
        char hash[sizeof "0123456789abcdef"];
        (void)text_format(hash, sizeof hash, "%016llx",
                          (unsigned long long)read_audit_fingerprint(server));
        json_put_string(security, "audit_reads", hash);
        json_put_bool(security, "audit_failing", server->read_audit.is_failing);
    }
    json_t *ids = json_put_array(security, "secrets");
    if (server->options.credentials == NULL) return;

    const struct credentials_status *status = credentials_status(server->options.credentials);
    const struct secrets *secrets = &status->secrets;
    for (uint32_t i = 0; i < secrets->count; i++) {
        int rc = json_array_append_new(ids, json_string(secrets->all[i].id));
        TL_ASSERT(rc == 0);
    }
    json_put_string(security, "uses", secrets->is_open_first ? "open" : secrets->all[0].id);
    json_put_u64(security, "outdated_connections", pump_count_outdated(server->pump));
    json_put_bool(security, "reload_failed", status->is_reload_failing);

    if (!status->is_reload_failing) return;
    static const char *const options[CREDENTIALS_PARTS_COUNT] = {"--secret-file", "--tls-cert",
                                                                 "--tls-client-ca"};
    json_t *failed = json_put_array(security, "not_reloaded");
    for (enum credentials_part part = 0; part < CREDENTIALS_PARTS_COUNT; part++) {
        if (credentials_fault(server->options.credentials, part) == NULL) continue;
        int rc = json_array_append_new(failed, json_string(options[part]));
        TL_ASSERT(rc == 0);
    }
}

json_t *status_describe(struct http_server *server, bool has_hashes, bool is_brief)
{
    struct node_status node;
    node_get_status(server->node, &node);
    json_t *root = json_object();
    json_put_string(root, "version", server->options.version);
    json_put_string(root, "address", server->options.address);
    json_put_string(root, "stage", describe_stage(node.stage));

    struct node_readiness readiness;
    node_get_readiness(server->node, &readiness);
    json_put_bool(root, "ready", readiness.is_ready);
    if (!readiness.is_ready) json_put_string(root, "reason", readiness.reason);
    json_put_bool(root, "restoring", readiness.is_restoring);
    json_put_bool(root, "claimed", readiness.is_claimed);
    json_put_groups(root, "without_leader", readiness.without_leader);
    const char *warning =
        node.warning[0] != '\0' ? node.warning : describe_security_warning(server, &node);
    if (warning != NULL) json_put_string(root, "warning", warning);
    if (node.waits_for[0] != '\0') json_put_string(root, "waits_for", node.waits_for);

    json_put_store_id(root, "store_id", &node.store_id);
    json_put_store_id(root, "cluster_id", &node.cluster_id);
    json_put_shard(root, shard_of_node(server));
    json_put_u64(root, "uptime_s", uptime_s(server));
    json_put_u64(root, "replayed", node.replayed_count);
    json_put_u64(root, "age_ms", node_age_ms(server->node, describe_data_group(&node)));

    describe_queues(server, &node, root, "queues");
    put_disk(root, server, &node, is_brief);
    put_maintenance(root, server, &node);
    if (node.is_sharded) put_cross_tablet(root, node_get_metrics(server->node));
    put_security(root, server);
    if (server->options.has_fault_injection) put_faults(root, server);
    json_put_tentative(root, server, &node);
    describe_transfers(server, root);

    json_t *groups = json_put_array(root, "groups");
    for (uint32_t i = 0; i < node.groups_count; i++) {
        struct node_group_status status;
        /* Cannot fail, because the replica exists. */
        (void)describe_group(server, &node, node.groups[i], &status);
        put_group(groups, server, has_hashes, &status);
    }
    return root;
}

static void add_grants(json_t *array, const struct grant *grants, uint32_t count)
{
    for (const struct grant *grant = grants; grant < grants + count; grant++) {
        json_t *object = json_add_object(array);
        const char *prefix = grant->prefix.count > 0 ? (const char *)grant->prefix.data : "";
        (void)json_object_set_new(object, "prefix", json_stringn(prefix, grant->prefix.count));
        json_put_bool(object, "write", grant->right == RIGHT_WRITE);
        json_put_bool(object, "single_key", grant->is_single_key);
    }
}

/* Adds the token's rights to keys, including those of its roles. */
static void put_grants(json_t *caller, const struct token *token)
{
    json_t *array = json_put_array(caller, "grants");
    add_grants(array, token->grants, token->grants_count);
    for (uint32_t i = 0; i < token->roles_count; i++) {
        const struct role *role = token->roles[i].role;
        if (role != NULL) add_grants(array, role->grants, role->grants_count);
    }
}

void status_serve(struct exchange *exchange)
{
    if (!exchange_expect_get(exchange, NULL, 0)) return;
    json_t *root = status_describe(exchange->server, exchange_is_admin(exchange), false);

    /* This is no part of status_describe(), because reports contain no names of tokens. */
    json_t *caller = json_put_object(root, "caller");
    json_put_string(caller, "name", exchange->caller != NULL ? exchange->caller->name : NULL);
    json_put_bool(caller, "admin", exchange_is_admin(exchange));
    if (exchange->caller != NULL && !exchange_is_admin(exchange))
        put_grants(caller, &exchange->caller->token);
    respond_document(exchange, 200, root);
}

/* ---- /admin/status: a flat document about the first local data group ---- */

/* Adds a field named NAME_server_ADDRESS. */
static void put_of_address(json_t *root, const char *name, const char *address, uint64_t value)
{
    char field[FIELD_BYTES_MAX];
    (void)text_format(field, sizeof field, "%s_server_%s", name, address);
    if (utf8_is_valid(bytes_of(field))) json_put_u64(root, field, value);
}

static void put_partners(json_t *root, const struct http_server *server,
                         const struct node_status *node)
{
    raft_id self = node_self(server->node);
    json_put_u64(root, "partner_nodes_count",
                 node->members_count > 0 ? node->members_count - 1 : 0);
    for (uint32_t i = 0; i < node->members_count; i++) {
        if (store_id_raft(&node->members[i].store_id) == self) continue;
        put_of_address(root, "partner_node_status", node->members[i].address,
                       node->member_is_connected[i] ? PARTNER_CONNECTED : PARTNER_LOST);
    }
}

/* Adds the replication progress of the other members, which only a leader knows. */
static void put_progress(json_t *root, const struct http_server *server,
                         const struct raft_status *raft)
{
    raft_id self = node_self(server->node);
    uint64_t partners_count = 0;
    uint32_t peers_count = raft->role == RAFT_LEADER ? raft->peers_count : 0;
    for (uint32_t i = 0; i < peers_count; i++) {
        const struct raft_peer_status *peer = &raft->peers[i];
        const char *address = describe_address(server, peer->id);
        if (peer->id == self || address == NULL) continue;
        put_of_address(root, "next_node_idx", address, peer->next);
        put_of_address(root, "match_idx", address, peer->match);
        partners_count++;
    }
    json_put_u64(root, "next_node_idx_count", partners_count);
    json_put_u64(root, "match_idx_count", partners_count);
}

static uint64_t state_number(enum raft_role role)
{
    switch (role) {
    case RAFT_FOLLOWER:
        return 0;
    case RAFT_PRECANDIDATE:
    case RAFT_CANDIDATE:
        return 1;
    case RAFT_LEADER:
        return 2;
    }
    return 0;
}

void admin_serve(struct exchange *exchange)
{
    if (!exchange_expect_get(exchange, NULL, 0)) return;
    const struct http_server *server = exchange->server;
    struct node_status node;
    struct node_group_status group;
    node_get_status(server->node, &node);
    /* Without a local replica the status is all zeros. */
    (void)describe_group(server, &node, describe_data_group(&node), &group);
    const struct raft_status *raft = &group.raft;

    json_t *root = json_object();
    json_put_string(root, "version", server->options.version);
    json_put_string(root, "revision", "deprecated");
    json_put_string(root, "self", server->options.address);
    json_put_u64(root, "state", state_number(raft->role));
    json_put_string(root, "leader", describe_address(server, raft->leader));
    json_put_bool(root, "has_quorum", raft->has_quorum);
    put_partners(root, server, &node);

    /* This is the last index, not the number of entries kept, so that every write increases it. */
    json_put_u64(root, "log_len", raft->last);
    json_put_u64(root, "last_applied", raft->applied);
    json_put_u64(root, "commit_idx", raft->commit);
    json_put_u64(root, "leader_commit_idx", raft->leader_commit);
    json_put_u64(root, "raft_term", raft->term);
    put_progress(root, server, raft);

    json_put_u64(root, "uptime", uptime_s(server));
    json_put_u64(root, "self_code_version", CODE_VERSION);
    json_put_u64(root, "enabled_code_version", CODE_VERSION);
    json_put_u64(root, "readonly_nodes_count", raft->conf.learners_count);
    if (node.is_sharded) { /* say which of the node's groups the fields above describe */
        json_put_u64(root, "group", group.group);
        json_put_shard(root, shard_of_node(exchange->server));
    }
    respond_document(exchange, 200, root);
}
