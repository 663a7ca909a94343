/* shards.h - which shard holds a key, and what a shard consists of.
 *
 * Role:       The only place of the front end that knows how tablets and members belong to shards.
 *             A cluster without shards is one, SHARD_ONLY, with all members and keys.
 * Thread:     the loop thread.
 */

#ifndef TL_HTTP_SHARDS_H
#define TL_HTTP_SHARDS_H

#include "status.h"

#define SHARD_NONE 0u /* shards are numbered from 1 */
#define SHARD_ONLY 1u
#define SHARDS_MAX TABLETS_COUNT

/* The ids, in order. Returns their count; 0 before this node has a cluster. */
uint32_t shards_list(struct http_server *server, uint32_t out_shards[SHARDS_MAX]);
bool shard_exists(struct http_server *server, uint64_t id);
/* SHARD_NONE: it is not known. */
uint32_t shard_of_key(struct http_server *server, struct bytes key);
/* SHARD_NONE: this node belongs to none, or has no cluster yet. */
uint32_t shard_of_node(struct http_server *server);
/* Of the member that has this address; SHARD_NONE: it belongs to none, or there is none. */
uint32_t shard_of_member(struct http_server *server, const char *address);

/* The members of a shard, in the order of `status`, but for those that are leaving; one for each
 * address. Borrowed from `status`. Returns their count. */
uint32_t shard_members(const struct node_status *status, uint32_t shard,
                       const struct member *out_members[RAFT_MEMBERS_MAX]);

/* Whether a voter, or a leader, is the store or a replica of it. */
bool shard_is_of_store(const struct node_status *status, raft_id id, raft_id store);

/* Counts the keys of a shard, each of its tablets linearizably; SHARD_NONE has none. on_counted is
 * called once, now or later. */
void shard_count_keys(struct exchange *exchange, uint32_t shard, exchange_on_counted on_counted);

#endif
