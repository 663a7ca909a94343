/* shards.c - maps keys and members to shards. */

#include "status.h"

#include "shards.h"

/* Returns the set of existing shards, in which bit n is shard n. */
static uint32_t shards_set(struct http_server *server)
{
    if (!http_is_sharded(server)) return http_has_cluster(server) ? 1u << SHARD_ONLY : 0;
    struct node_status status;
    node_get_status(server->node, &status);
    return status.shards;
}

uint32_t shards_list(struct http_server *server, uint32_t out_shards[SHARDS_MAX])
{
    uint32_t set = shards_set(server);
    uint32_t count = 0;
    for (uint32_t shard = 1; shard <= SHARDS_MAX; shard++) {
        if ((set & (1u << shard)) != 0) out_shards[count++] = shard;
    }
    return count;
}

bool shard_exists(struct http_server *server, uint64_t id)
{
    return id >= 1 && id <= SHARDS_MAX && (shards_set(server) & (1u << id)) != 0;
}

uint32_t shard_of_key(struct http_server *server, struct bytes key)
{
    if (!http_is_sharded(server)) return SHARD_ONLY;
    struct node_tablet_status tablets[TABLETS_COUNT];
    uint32_t count = node_get_tablets(server->node, tablets);
    raft_group group = node_group_of_key(server->node, key);
    for (uint32_t i = 0; i < count; i++) {
        if (tablets[i].group == group) return tablets[i].shard;
    }
    return SHARD_NONE;
}

uint32_t shard_of_node(struct http_server *server)
{
    if (!http_is_sharded(server)) return shards_set(server) != 0 ? SHARD_ONLY : SHARD_NONE;
    struct node_status status;
    node_get_status(server->node, &status);
    for (uint32_t i = 0; i < status.members_count; i++) {
        bool is_self = store_id_raft(&status.members[i].store_id) == node_self(server->node);
        if (is_self) return status.member_shards[i];
    }
    return SHARD_NONE;
}

uint32_t shard_of_member(struct http_server *server, const char *address)
{
    if (!http_is_sharded(server)) return SHARD_ONLY;
    struct node_status status;
    node_get_status(server->node, &status);
    uint32_t shard = SHARD_NONE;
    for (uint32_t i = 0; i < status.members_count && shard == SHARD_NONE; i++) {
        if (status.member_roles[i] == MEMBER_LEAVING) continue;
        if (strcmp(status.members[i].address, address) == 0) shard = status.member_shards[i];
    }
    return shard;
}

static bool has_address(const struct member *const *members, uint32_t count, const char *address)
{
    for (uint32_t i = 0; i < count; i++) {
        if (strcmp(members[i]->address, address) == 0) return true;
    }
    return false;
}

uint32_t shard_members(const struct node_status *status, uint32_t shard,
                       const struct member *out_members[CLUSTER_MEMBERS_MAX])
{
    uint32_t count = 0;
    for (uint32_t i = 0; i < status->members_count; i++) {
        if (status->member_roles[i] == MEMBER_LEAVING) continue;
        uint32_t shard_of_it = status->is_sharded ? status->member_shards[i] : SHARD_ONLY;
        if (shard_of_it != shard) continue;
        /* Two members have the same address while a node with a wiped disk is being replaced. */
        const struct member *member = &status->members[i];
        if (!has_address(out_members, count, member->address)) out_members[count++] = member;
    }
    return count;
}

bool shard_is_on_store(const struct node_status *status, raft_id id, raft_id store)
{
    return status->is_sharded ? raft_id_is_same_store(id, store) : id == store;
}

/* ---- keys ---- */

/* Reports the number of all rows, which the state machine maintains. */
static void on_view_of_count(struct exchange *exchange, enum tl_err err, struct view_reader *reader)
{
    (void)reader;
    if (err != TL_OK) {
        exchange->on_counted(exchange, err, 0);
        return;
    }
    struct node_group_status status;
    node_get_group_status(exchange->server->node, NODE_DATA_GROUP, &status);
    exchange->on_counted(exchange, TL_OK, status.state.rows_count);
}

void shard_count_keys(struct exchange *exchange, uint32_t shard, exchange_on_counted on_counted)
{
    static const struct scan_range all;
    struct http_server *server = exchange->server;
    if (!http_is_sharded(server) && exchange_is_elsewhere(exchange)) {
        exchange_count(exchange, 1u << NODE_DATA_GROUP, &all, on_counted);
        return;
    }
    if (!http_is_sharded(server)) {
        exchange->on_counted = on_counted;
        exchange_view(exchange, on_view_of_count);
        return;
    }

    struct node_tablet_status tablets[TABLETS_COUNT];
    uint32_t count = node_get_tablets(server->node, tablets);
    uint32_t groups = 0;
    for (uint32_t i = 0; i < count; i++) {
        if (shard != SHARD_NONE && tablets[i].shard == shard) groups |= 1u << tablets[i].group;
    }
    exchange_count(exchange, groups, &all, on_counted);
}
