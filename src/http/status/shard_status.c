/* shard_status.c - computes the status of each shard from its tablets. */

#include "shard_status.h"

/* Returns the position of the member whose store or replica has this id, or node->members_count if
 * there is none. */
static uint32_t member_at(const struct node_status *node, raft_id id)
{
    uint32_t at = 0;
    for (; at < node->members_count; at++) {
        if (shard_is_on_store(node, id, store_id_raft(&node->members[at].store_id))) break;
    }
    return at;
}

static void add_tablet(struct shard_status *shard, const struct http_server *server,
                       const struct node_status *node, const struct node_tablet_status *tablet)
{
    uint32_t bit = 1u << tablet->group;
    shard->tablets |= bit;

    struct quorum quorum = node_get_quorum(server->node, tablet->group);
    quorum_merge(&shard->quorum, quorum);
    if (!tablet->has_quorum || quorum.is_lost) {
        shard->without_leader |= bit;
        if (quorum.is_lost) shard->without_quorum |= bit;
    } else {
        uint32_t at = member_at(node, tablet->leader);
        if (at < node->members_count) shard->led_counts[at]++;
    }

    for (uint32_t i = 0; i < tablet->replicas_count; i++) {
        uint32_t at = member_at(node, tablet->replicas[i]);
        if (at == node->members_count) continue;
        if (node->is_sharded && node->member_shards[at] != shard->shard)
            member_set_add(&shard->guests, at);
    }

    shard->has_sizes = shard->has_sizes && tablet->has_sizes;
    shard->rows_count += tablet->rows_count;
    shard->bytes += tablet->bytes;
    shard->filling_count += tablet->filling_count;
    shard->filling_bytes += tablet->filling_count * tablet->bytes;
    shard->is_settled = shard->is_settled && tablet->is_settled;
}

/* Returns the number of learners that are to become voters. */
static uint32_t count_joining(const struct node_status *node, const struct raft_conf *conf)
{
    uint32_t count = 0;
    for (uint32_t i = 0; i < conf->learners_count; i++) {
        uint32_t at = member_at(node, conf->learners[i]);
        count += at == node->members_count || !node->members[at].is_non_voting;
    }
    return count;
}

/* Lists the tablets and returns their number. Without shards the data group is the only tablet. */
static uint32_t get_tablets(const struct http_server *server, const struct node_status *node,
                            struct node_tablet_status out_tablets[TABLETS_COUNT])
{
    if (node->is_sharded) return node_get_tablets(server->node, out_tablets);

    struct node_group_status group;
    if (!describe_group(server, node, NODE_DATA_GROUP, &group)) return 0;

    uint32_t joining_count = count_joining(node, &group.raft.conf);
    struct node_tablet_status *tablet = &out_tablets[0];
    *tablet = (struct node_tablet_status){
        .group = NODE_DATA_GROUP,
        .shard = SHARD_ONLY,
        .leader = group.raft.leader,
        .has_quorum = group.raft.has_quorum && group.raft.leader != RAFT_ID_NONE,
        .has_sizes = true,
        .rows_count = group.state.rows_count,
        .bytes = group.map_used_bytes,
        .filling_count = joining_count,
        .is_settled = joining_count + group.raft.conf.outgoing_count == 0,
    };
    return 1;
}

uint32_t shards_get_status(const struct http_server *server, const struct node_status *node,
                           struct shard_status out_shards[SHARDS_MAX])
{
    struct node_tablet_status tablets[TABLETS_COUNT];
    uint32_t tablets_count = get_tablets(server, node, tablets);
    uint32_t count = 0;
    for (uint32_t id = 1; id <= SHARDS_MAX && tablets_count > 0; id++) {
        if ((node->shards & (1u << id)) == 0) continue;
        struct shard_status *shard = &out_shards[count++];
        *shard = (struct shard_status){
            .shard = id, .quorum = QUORUM_OF_NONE, .has_sizes = true, .is_settled = true};
        for (uint32_t i = 0; i < tablets_count; i++) {
            if (tablets[i].shard == id) add_tablet(shard, server, node, &tablets[i]);
        }
    }
    return count;
}
