/* shard_status.h - the status of each shard.
 *
 * Role:       Sums up the tablets of each shard, as this node knows them: those that it leads, and
 *             all others by what their leaders report.
 * Thread:     the loop thread.
 */

#ifndef TL_HTTP_SHARD_STATUS_H
#define TL_HTTP_SHARD_STATUS_H

#include "shards.h"

/* Members are numbered as in node_status. In a set of groups bit n is group n. */
struct shard_status {
    uint32_t shard;
    uint32_t tablets;
    uint32_t without_leader; /* tablets without a known leader that has a quorum */
    uint32_t without_quorum; /* those leaderless tablets with too few connected replicas */
    uint32_t guests; /* the set of members outside the shard that hold one of its replicas */
    uint32_t led_counts[RAFT_MEMBERS_MAX]; /* tablets that the member leads */
    int64_t can_lose;                      /* cluster_can_lose() for the shard's tablets */
    bool has_sizes;                        /* rows_count and bytes are known for every tablet */
    uint64_t rows_count;
    uint64_t bytes;         /* total size of the tablets' tables */
    uint32_t filling_count; /* replicas still to be filled, and the bytes of their tablets */
    uint64_t filling_bytes;
    bool is_settled; /* every tablet has its wanted replicas */
};

/* Lists the shards in the order of their ids. Returns their number: 0 before this node has a
 * cluster, 1 without shards. */
uint32_t shards_get_status(const struct http_server *server, const struct node_status *node,
                           struct shard_status out_shards[SHARDS_MAX]);

#endif
