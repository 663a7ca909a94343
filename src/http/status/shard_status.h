/* shard_status.h - the status of each shard.
 *
 * Role:       Sums up the tablets of each shard, using local state for the tablets that this node
 *             leads, and the leaders' reports for all others.
 * Thread:     the loop thread.
 */

#ifndef TL_HTTP_SHARD_STATUS_H
#define TL_HTTP_SHARD_STATUS_H

#include "shards.h"
#include "trilith/wire/member_set.h"

/* The status of one shard. Members are numbered as in node_status. `tablets`, without_leader and
 * without_quorum are bit sets, in which bit n is group n. */
struct shard_status {
    uint32_t shard;
    uint32_t tablets;
    uint32_t without_leader;  /* tablets without a known leader that has a quorum */
    uint32_t without_quorum;  /* tablets in without_leader with too few connected voters */
    struct member_set guests; /* the members outside the shard that hold one of its replicas */
    uint32_t led_counts[CLUSTER_MEMBERS_MAX]; /* the number of tablets that each member leads */
    struct quorum quorum;                     /* the merged results of the tablets */
    bool has_sizes; /* true if rows_count and bytes are known for every tablet */
    uint64_t rows_count;
    uint64_t bytes;         /* total size of the tablets' tables */
    uint32_t filling_count; /* replicas still waiting for their data; filling_bytes is its size */
    uint64_t filling_bytes;
    bool is_settled; /* true if every tablet has exactly its intended replicas */
};

/* Lists the shards in the order of their ids. Returns their number: 0 before this node has a
 * cluster, 1 without shards. */
uint32_t shards_get_status(const struct http_server *server, const struct node_status *node,
                           struct shard_status out_shards[SHARDS_MAX]);

#endif
