/* shards.h - which shard holds a key, and what a shard consists of.
 *
 * Role:       The only part of the HTTP server that knows how tablets and members belong to shards.
 *             A cluster without shards counts as one shard, SHARD_ONLY, with all members and keys.
 * Thread:     the loop thread.
 */

#ifndef TL_HTTP_SHARDS_H
#define TL_HTTP_SHARDS_H

#include "status.h"

#define SHARD_NONE 0u /* shards are numbered from 1 */
#define SHARD_ONLY 1u
#define SHARDS_MAX TABLETS_COUNT

/* Lists the shard ids in order. Returns their number, which is 0 before this node has a cluster. */
uint32_t shards_list(struct http_server *server, uint32_t out_shards[SHARDS_MAX]);
bool shard_exists(struct http_server *server, uint64_t id);
/* Returns the shard that holds the key, or SHARD_NONE if it is not known. */
uint32_t shard_of_key(struct http_server *server, struct bytes key);
/* Returns this node's shard, or SHARD_NONE if it belongs to none or has no cluster yet. */
uint32_t shard_of_node(struct http_server *server);
/* Returns the shard of the member with this address, or SHARD_NONE if that member belongs to no
 * shard or does not exist. */
uint32_t shard_of_member(struct http_server *server, const char *address);

/* Lists the members of a shard, in the order of `status` and once per address, except those that
 * are leaving. The members are borrowed from `status`. Returns their number. */
uint32_t shard_members(const struct node_status *status, uint32_t shard,
                       const struct member *out_members[CLUSTER_MEMBERS_MAX]);

/* Returns whether `id`, the id of a voter or leader, names `store` or one of its replicas. */
bool shard_is_on_store(const struct node_status *status, raft_id id, raft_id store);

/* Counts the keys of a shard, with a linearizable read of each tablet. SHARD_NONE has no keys.
 * on_counted is called once, now or later. */
void shard_count_keys(struct exchange *exchange, uint32_t shard, exchange_on_counted on_counted);

#endif
