/* replica.h - one group's table and views: recovery, applying, flushing. */

#ifndef TL_NODE_REPLICA_H
#define TL_NODE_REPLICA_H

#include "../outbox/outbox.h"

#define NODE_TABLE_READERS_MAX 64u

/* Returns whether entries may be applied and flushed: the table is neither damaged nor being
 * replaced. */
static inline bool node_group_is_table_usable(const struct node_group *group)
{
    return !group->repair.is_damaged && group->snapshot.installing == NULL;
}

/* ---- apply.c ---- */
void node_group_apply(struct node_group *group);
/* Refuses the requests that wait, because this node has diverged. */
void node_refuse_requests(struct node *node);
void node_group_replay_come(struct node_group *group, struct node_job *job);
/* Discards the entries that were read from the log to be applied. */
void node_group_drop_replay(struct node_group *group);
/* Updates leader.caught_up_ns. The node calls it in each pass, after entries were applied. */
void node_group_note_caught_up(struct node_group *group);

/* ---- flush.c ---- */
void node_group_maybe_freeze(struct node_group *group);
/* Makes the entries up to `index` durable in the table without waiting for a full memtable. */
void node_group_want_flush(struct node_group *group, raft_index index);
void node_maybe_flush(struct node *node);
/* Once a turn: divides the memory that one memtable may take among the groups that have work. */
void node_share_memtables(struct node *node);
uint64_t node_group_freeze_deadline(const struct node_group *group);
/* Whether the active memtable is full. */
bool node_group_is_memtable_full(const struct node_group *group);

/* ---- lifecycle.c ---- */
/* Replaces the history of a data group by the events in its table. */
void node_group_load_history(struct node_group *group);
/* Opens table, views and core of a group whose log `info` describes. Reads the log, and so blocks.
 */
TL_MUST_CHECK enum tl_err node_group_open(struct node *node, raft_group id,
                                          const struct log_group_info *info,
                                          struct node_group **out_group,
                                          struct tl_fault *out_fault);
/* Creates an empty replica for a group that has none on this node. Its log exists, and its table,
 * which is taken, is new. It has no configuration, so it never votes or campaigns until a leader
 * has sent it one. */
TL_MUST_CHECK enum tl_err node_group_create(struct node_group *group, uint64_t joined,
                                            uint64_t table_number, struct table *table,
                                            struct tl_fault *out_fault);
void node_group_close(struct node_group *group); /* accepts NULL */
/* Removes the replica from the group, and returns its table, which the caller then owns. No job may
 * be out. */
struct table *node_group_vacate(struct node_group *group);
/* Restores the order of the groups (state.h) after a replica was created or removed. */
void node_groups_arrange(struct node *node);
/* Creates the groups of the cluster that have no replica on this node. The first `count` of the
 * node's groups are open, in the order of their numbers. */
void node_groups_opened(struct node *node, uint32_t count);
/* Reads one entry from the log, which the caller then owns. Only at start, because it blocks. */
TL_MUST_CHECK enum tl_err node_group_read_entry(struct node *node, raft_group group,
                                                raft_index index, struct buf **out_entry,
                                                struct tl_fault *out_fault);

#endif
