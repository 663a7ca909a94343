/* cluster.c - GET /v1/cluster: the members, shards and groups known to this node, and the number of
 * nodes that may still fail. GET /v1/tablets: the replicas and the load of each tablet. */

#include "status.h"

#include "shard_status.h"

#include <jansson.h>

/* Adds an array with the addresses of a set of members. */
static void put_member_set(json_t *object, const char *name, const struct http_server *server,
                           const struct node_status *node, struct member_set set)
{
    raft_id ids[CLUSTER_MEMBERS_MAX] = {};
    uint32_t count = 0;
    MEMBER_SET_FOR_EACH (member, set) ids[count++] = store_id_raft(&node->members[member].store_id);
    json_put_addresses(object, name, server, ids, count);
}

static void put_quorum(json_t *object, const struct http_server *server,
                       const struct node_status *node, struct quorum quorum)
{
    json_put_i64(object, "can_lose", quorum.can_lose);
    json_put_bool(object, "voters_known", !quorum.is_unknown);
    if (!quorum.is_lost) return;
    put_member_set(object, "must_return", server, node, quorum.must_return);
    json_put_u64(object, "must_return_count", quorum.must_return_count);
}

/* Adds the value, or null if it is UINT64_MAX, which means unknown. */
static void json_put_known(json_t *object, const char *name, uint64_t value)
{
    if (value == UINT64_MAX) {
        json_put_string(object, name, NULL);
    } else {
        json_put_u64(object, name, value);
    }
}

static void put_members(json_t *root, const struct node_status *node)
{
    json_t *members = json_put_array(root, "members");
    for (uint32_t i = 0; i < node->members_count; i++) {
        json_t *member = json_add_object(members);
        json_put_string(member, "address", node->members[i].address);
        json_put_string(member, "peer_address", node->members[i].peer_address);
        json_put_store_id(member, "store_id", &node->members[i].store_id);
        json_put_string(member, "role", describe_member_role(node, i));
        const char *zone = node->members[i].zone;
        json_put_string(member, "zone", zone[0] != '\0' ? zone : NULL);
        json_put_shard(member, node->groups_count > 0 ? node->member_shards[i] : SHARD_NONE);

        json_put_bool(member, "live", describe_is_live(node, i));
        json_put_string(member, "fault", member_fault_name(node->member_faults[i]));
        json_put_bool(member, "replaced", node->member_is_replaced[i]);
        json_put_bool(member, "demoted", node->member_is_demoted[i]);
        json_put_known(member, "format_version",
                       node->member_is_connected[i] ? node->member_formats[i] : UINT64_MAX);

        json_put_string(member, "space", describe_space(node->member_space_lack[i]));
        json_put_known(member, "free_bytes", node->member_free_bytes[i]);
        json_put_known(member, "map_free_bytes", node->member_map_free_bytes[i]);

        uint32_t commit_us = node->member_log_commit_us[i];
        json_put_known(member, "log_commit_us", commit_us != 0 ? commit_us : UINT64_MAX);
        json_put_bool(member, "slow_commits", node->member_has_slow_commits[i]);
        json_put_bool(member, "drained", node->member_is_drained[i]);
        json_put_bool(member, "drain_complete", node->member_is_drain_complete[i]);
    }
}

static void put_live_members(json_t *root, const struct node_status *node)
{
    char digits[CLUSTER_MEMBERS_MAX + 1] = "";
    for (uint32_t i = 0; i < node->members_count; i++)
        digits[i] = describe_is_live(node, i) ? '1' : '0';
    json_put_string(root, "live_members", digits);
}

/* Adds the replication progress of each member, which only the leader knows. */
static void put_peers(json_t *group, const struct http_server *server,
                      const struct raft_status *raft)
{
    static const char *const states[] = {
        [RAFT_PROBE] = "probe",
        [RAFT_REPLICATE] = "replicate",
        [RAFT_NEEDS_SNAPSHOT] = "needs_snapshot",
    };
    json_t *peers = json_put_array(group, "peers");
    for (uint32_t i = 0; i < raft->peers_count; i++) {
        json_t *peer = json_add_object(peers);
        json_put_string(peer, "address", describe_address(server, raft->peers[i].id));
        json_put_u64(peer, "match", raft->peers[i].match);
        json_put_u64(peer, "next", raft->peers[i].next);
        json_put_string(peer, "state", states[raft->peers[i].state]);
        json_put_bool(peer, "active", raft->peers[i].is_recently_active);
    }
}

static void put_group(json_t *array, const struct http_server *server,
                      const struct node_status *node, raft_group id, bool is_brief)
{
    struct node_group_status status;
    (void)describe_group(server, node, id, &status); /* Cannot fail, because the replica exists. */
    const struct raft_status *raft = &status.raft;
    json_t *group = json_add_object(array);
    json_put_u64(group, "group", id);
    json_put_string(group, "leader", describe_address(server, raft->leader));
    json_put_u64(group, "term", raft->term);
    json_put_bool(group, "has_quorum", raft->has_quorum);
    json_put_u64(group, "last", raft->last);
    json_put_u64(group, "commit", raft->commit);
    json_put_u64(group, "applied", raft->applied);
    json_put_bool(group, "filled", status.is_filled);
    json_put_read_only(group, &status.state);

    json_put_addresses(group, "voters", server, raft->conf.voters, raft->conf.voters_count);
    if (!is_brief || id != 0 || raft->role == RAFT_LEADER) {
        json_put_addresses(group, "learners", server, raft->conf.learners,
                           raft->conf.learners_count);
    }
    if (raft->conf.outgoing_count > 0) {
        json_put_addresses(group, "outgoing", server, raft->conf.outgoing,
                           raft->conf.outgoing_count);
    }

    if (raft->role == RAFT_LEADER) {
        put_peers(group, server, raft);
        json_put_string(group, "space", describe_space(status.space_lack));
    }

    json_put_digests(group, server, &status);
    json_put_addresses(group, "damaged", server, status.damaged, status.damaged_count);
    put_quorum(group, server, node, node_get_quorum(server->node, id));
}

/* ---- shards ---- */

static void put_members_of_shard(json_t *object, const struct http_server *server,
                                 const struct node_status *node, const struct shard_status *shard)
{
    const struct member *members[CLUSTER_MEMBERS_MAX];
    raft_id ids[CLUSTER_MEMBERS_MAX];
    uint32_t count = shard_members(node, shard->shard, members);
    for (uint32_t i = 0; i < count; i++) ids[i] = store_id_raft(&members[i]->store_id);
    json_put_addresses(object, "members", server, ids, count);
    put_member_set(object, "guests", server, node, shard->guests);

    json_t *leaders = json_put_array(object, "leaders");
    for (uint32_t i = 0; i < node->members_count; i++) {
        if (shard->led_counts[i] == 0) continue;
        json_t *leader = json_add_object(leaders);
        json_put_string(leader, "address", node->members[i].address);
        json_put_u64(leader, "tablets", shard->led_counts[i]);
    }
}

static void put_shards(json_t *root, const struct http_server *server,
                       const struct node_status *node)
{
    struct shard_status shards[SHARDS_MAX];
    uint32_t count = shards_get_status(server, node, shards);

    json_t *array = json_put_array(root, "shards");
    for (uint32_t i = 0; i < count; i++) {
        const struct shard_status *shard = &shards[i];
        json_t *object = json_add_object(array);
        json_put_u64(object, "id", shard->shard);
        put_members_of_shard(object, server, node, shard);
        json_put_groups(object, "tablets", shard->tablets);
        json_put_groups(object, "without_leader", shard->without_leader);
        json_put_groups(object, "without_quorum", shard->without_quorum);

        json_put_known(object, "keys", shard->has_sizes ? shard->rows_count : UINT64_MAX);
        json_put_known(object, "bytes", shard->has_sizes ? shard->bytes : UINT64_MAX);
        put_quorum(object, server, node, shard->quorum);
        json_put_u64(object, "replicas_to_fill", shard->filling_count);
        json_put_u64(object, "bytes_to_fill", shard->filling_bytes);
        json_put_bool(object, "settled", shard->is_settled);
    }
}

static void put_obstacles(json_t *root, const struct http_server *server)
{
    struct node_obstacle obstacles[CLUSTER_MEMBERS_MAX];
    uint32_t count = node_get_obstacles(server->node, obstacles);
    json_t *array = json_put_array(root, "waiting_for");
    for (uint32_t i = 0; i < count; i++) {
        json_t *object = json_add_object(array);
        json_put_string(object, "address", obstacles[i].member->address);
        json_put_string(object, "reason", obstacles[i].is_down ? "down" : "disk_full");
        json_put_u64(object, "replicas", obstacles[i].replicas_count);
        json_put_u64(object, "missing_bytes", obstacles[i].missing_bytes);
    }
}

static void put_replacement(json_t *root, const struct node_replacement_status *status)
{
    json_t *object = json_put_object(root, "replacement");
    json_put_known(object, "paused_until_ms",
                   status->paused_until_us > 0 ? status->paused_until_us / 1000 : UINT64_MAX);
    json_put_string(object, "obstacle", status->obstacle);
    json_put_string(object, "reason", status->obstacle != NULL ? status->reason : NULL);
    bool has_next = status->next[0] != '\0';
    json_put_string(object, "next", has_next ? status->next : NULL);
    json_put_known(object, "next_in_ms", has_next ? status->next_in_ms : UINT64_MAX);
    json_put_string(object, "advice", status->advice);
}

/* Adds the schedule's record, or null. */
static void put_record(json_t *parent, const char *name, const struct schedule *schedule,
                       uint64_t now_ms)
{
    const struct backup_record *last = &schedule->last;
    if (last->time_ms == 0) {
        json_put_string(parent, name, NULL);
        return;
    }
    json_t *object = json_put_object(parent, name);
    json_put_u64(object, "time_ms", last->time_ms);
    json_put_u64(object, "age_s", schedule_age_s(schedule, now_ms));
    if (schedule->id.is_archive) return;
    json_put_u64(object, "bytes", last->bytes);
    json_put_string(object, "destination", last->destination);
    json_put_u64(object, "interval_s", last->interval_s);
}

static void add_schedules(json_t *array, const struct node_status *node, bool is_archive)
{
    const struct schedule *list[SCHEDULE_SLOTS_COUNT];
    uint32_t count = schedules_list(node->schedules, is_archive, list);
    for (uint32_t i = 0; i < count; i++) {
        json_t *object = json_add_object(array);
        json_put_string(object, "name", list[i]->id.name);
        json_put_bool(object, "overdue", schedule_is_overdue(list[i], node->clock_ms));
        put_record(object, "last", list[i], node->clock_ms);
    }
}

static void put_backups(json_t *root, const struct node_status *node)
{
    const struct schedule *newest = schedules_newest(node->schedules, node->clock_ms);
    put_record(root, "last_backup", newest, node->clock_ms);
    add_schedules(json_put_array(root, "backups"), node, false);
    add_schedules(json_put_array(root, "archives"), node, true);
}

static const char *mode_of(const struct node_status *node)
{
    if (!node->is_sharded) return "unsharded";
    return node->shard_replicas_count > 0 ? "replicas" : "shards";
}

json_t *cluster_describe(const struct http_server *server, bool is_brief)
{
    struct node_status node;
    node_get_status(server->node, &node);
    struct node_tolerance tolerance;
    bool has_cluster = node_get_tolerance(server->node, &tolerance);

    json_t *root = json_object();
    json_put_store_id(root, "cluster_id", &node.cluster_id);
    json_put_string(root, "served_by", server->options.address);
    json_put_u64(root, "placement_epoch", node.placement_epoch);
    json_put_bool(root, "placement_applied", node.is_placement_applied);
    json_put_u64(root, "removed", node.removed_count);
    json_put_string(root, "mode", node.groups_count > 0 ? mode_of(&node) : NULL);
    json_put_u64(root, "format_version", node.formats);

    if (is_brief) {
        put_live_members(root, &node);
    } else {
        put_members(root, &node);
        put_shards(root, server, &node);
        put_obstacles(root, server);
        put_backups(root, &node);
        json_put_zone_survival(root, tolerance.zones);
    }

    put_replacement(root, &node.replacement);
    json_put_tentative(root, server, &node);
    describe_transfers(server, root);
    json_t *groups = json_put_array(root, "groups");
    for (uint32_t i = 0; i < node.groups_count; i++) {
        put_group(groups, server, &node, node.groups[i], is_brief);
    }

    if (has_cluster) {
        put_quorum(root, server, &node, tolerance.quorum);
    } else {
        json_put_string(root, "can_lose", NULL);
    }
    return root;
}

void cluster_serve(struct exchange *exchange)
{
    if (!exchange_expect_get(exchange, NULL, 0)) return;
    respond_document(exchange, 200, cluster_describe(exchange->server, false));
}

/* Adds the leader and the replicas of all keys, in a cluster without shards. They cannot be listed
 * as a tablet, because clients recognize such a cluster by its empty list of tablets. */
static void put_data_group(json_t *root, const struct http_server *server,
                           const struct node_status *node)
{
    struct node_group_status status;
    if (node->is_sharded || !describe_group(server, node, NODE_DATA_GROUP, &status)) return;
    const struct raft_status *raft = &status.raft;
    raft_id replicas[TL_COUNT_OF(raft->conf.voters) + TL_COUNT_OF(raft->conf.learners)];
    uint32_t count = 0;
    for (uint32_t i = 0; i < raft->conf.voters_count; i++) replicas[count++] = raft->conf.voters[i];
    for (uint32_t i = 0; i < raft->conf.learners_count; i++)
        replicas[count++] = raft->conf.learners[i];

    json_t *object = json_put_object(root, "data_group");
    json_put_string(object, "leader",
                    raft->has_quorum ? describe_address(server, raft->leader) : NULL);
    json_put_addresses(object, "replicas", server, replicas, count);
}

json_t *tablets_describe(const struct http_server *server)
{
    struct node_status node;
    node_get_status(server->node, &node);
    struct node_tablet_status tablets[TABLETS_COUNT];
    uint32_t count = node_get_tablets(server->node, tablets);

    json_t *root = json_object();
    json_put_store_id(root, "cluster_id", &node.cluster_id);
    put_data_group(root, server, &node);
    json_t *array = json_put_array(root, "tablets");
    for (uint32_t i = 0; i < count; i++) {
        const struct node_tablet_status *tablet = &tablets[i];
        json_t *object = json_add_object(array);
        json_put_u64(object, "tablet", tablet->group);
        json_put_u64(object, "shard", tablet->shard);
        json_put_string(object, "leader",
                        tablet->has_quorum ? describe_address(server, tablet->leader) : NULL);
        json_put_addresses(object, "replicas", server, tablet->replicas, tablet->replicas_count);
        json_put_known(object, "keys", tablet->has_sizes ? tablet->rows_count : UINT64_MAX);
        json_put_known(object, "bytes", tablet->has_sizes ? tablet->bytes : UINT64_MAX);
        json_put_u64(object, "reads_per_s", tablet->reads_per_s);
        json_put_u64(object, "writes_per_s", tablet->writes_per_s);
    }
    return root;
}

void tablets_serve(struct exchange *exchange)
{
    if (!exchange_expect_get(exchange, NULL, 0)) return;
    respond_document(exchange, 200, tablets_describe(exchange->server));
}
