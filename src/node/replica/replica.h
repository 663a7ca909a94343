/* replica.h - a node's replica of one Raft group: opening it, applying committed entries, and
 * flushing the rows in memory to the table on disk. */

#ifndef TL_NODE_REPLICA_H
#define TL_NODE_REPLICA_H

#include "../outbox/outbox.h"

#define NODE_TABLE_READERS_MAX 64u

/* Returns whether memtables may be flushed: the table is neither damaged nor being
 * replaced. */
static inline bool node_group_is_table_usable(const struct node_group *group)
{
    return !node_group_is_damaged(group) && group->snapshot.installing == NULL;
}

/* Returns whether entries may be applied. A damaged replica applies them only to its memtables. */
static inline bool node_group_may_apply(const struct node_group *group)
{
    return node_group_is_readable(group) && group->snapshot.installing == NULL;
}

/* ---- apply.c ---- */
/* Applies committed entries. Once node_monotonic_ns() has reached limit_ns, at most one more entry
 * is applied in this turn. */
void node_group_apply(struct node_group *group, uint64_t limit_ns);
/* Starts to prefetch the items that appended entries will read, if the page cache is cold. The disk
 * reads then overlap the commit of the entries. */
void node_group_prefetch_entries(struct node_group *group);
/* Forgets which entries have been prefetched, because the table is replaced or closed. */
void node_group_reset_prefetch(struct node_group *group);
/* Fails all waiting reads and writes, because this node's state differs from that of the majority
 * of replicas. */
void node_refuse_requests(struct node *node);
void node_group_replay_read_done(struct node_group *group, struct node_job *job, bool is_damaged);
/* Discards the entries that were read from the log to be applied. */
void node_group_drop_replay(struct node_group *group);
/* Updates the last time at which this replica was known to be up to date with its leader. The event
 * loop calls this after applying entries. */
void node_group_update_caught_up(struct node_group *group);
/* Continues with the log after the table was replaced by one that may be older. */
void node_group_resume_apply(struct node_group *group);
void node_group_set_leader(struct node_group *group, raft_id leader);
/* Records that the leader has sent its commit index. */
static inline void node_group_hear_leader(struct node_group *group)
{
    group->leader.has_sent = true;
}
static inline void node_group_reset_apply_budget(struct node_group *group)
{
    group->apply.turn_bytes = 0;
}

/* ---- flush.c ---- */
/* Records that the entry has just been applied to the active memtable. */
void node_group_note_applied(struct node_group *group, const struct buf *entry);
void node_group_maybe_freeze(struct node_group *group);
/* Makes the entries up to `index` durable in the table without waiting for a full memtable. */
void node_group_want_flush(struct node_group *group, raft_index index);
/* Makes a memtable end at the COMMAND_RELEASE of the checkpoint. The group must have an unused
 * point. The caller frees the result. */
struct flush_point *node_group_want_flush_at(struct node_group *group, uint64_t checkpoint);
void flush_point_free(struct flush_point *point); /* `point` may be NULL */
/* Records that the entry that was just applied has ended the hold of this checkpoint. */
void node_group_released(struct node_group *group, uint64_t checkpoint);
/* Returns true if the memtable must be frozen before the next entry is applied. */
bool node_group_is_at_flush_point(const struct node_group *group);
/* Returns whether a flush in place or an optional rebuild occupies the flusher. */
bool node_is_flushing(const struct node *node);
/* Returns the group whose oldest frozen memtable should be flushed now, or NULL. */
struct node_group *node_next_to_flush(const struct node *node);
/* Begins to flush the group's oldest frozen memtable in place. */
void node_group_flush(struct node_group *group);
/* Frees the flusher after its job has returned, and returns the group of that job. */
struct node_group *node_end_flush(struct node *node);
/* Drops the memtable of a successful node_group_flush(), and records the flush. */
void node_group_flushed_in_place(struct node_group *group);
/* Records the end of a flush that began at began_ns, after the views have dropped its memtable. */
void node_group_flushed(struct node_group *group, uint64_t began_ns);
/* Divides the node's memory limit for memtables (rows not yet flushed to disk) among the groups
 * that are being written to. The event loop calls this once per iteration. */
void node_share_memtables(struct node *node);
/* Returns when node_group_maybe_freeze(), which each turn calls, has to be called again. */
uint64_t node_group_freeze_deadline(const struct node_group *group);
/* Returns true if the memtable that receives the group's writes has reached one of its size
 * limits. */
bool node_group_is_memtable_full(const struct node_group *group);
/* Returns how many thousandths of its nearest limit that memtable has used; 1000 or more if it is
 * full. */
uint64_t node_group_memtable_fill(const struct node_group *group);
/* Forgets all memtables, because the replica begins with the state of another table. */
void node_group_reset_flush(struct node_group *group);
/* Schedules a flush of everything applied so far, once the last request of a stopping node has
 * ended. The node does not wait for later writes of other nodes. */
void node_flush_stop_step(struct node *node);
/* Cancels the running flush in place, and begins no other. */
void node_flush_abandon(struct node *node);

/* ---- sweep.c ---- */
/* Returns the sweep for the flush of the group that is beginning. */
struct sweep node_group_plan_sweep(struct node_group *group);
/* Records the results of a successful flush. */
void node_group_record_sweep(struct node_group *group, const struct sweep *sweep);

/* ---- throttle.c ---- */
/* Records the active memtable, which is about to be frozen. */
void node_throttle_record_freeze(struct node_group *group);
/* Records the end of a flush that began at began_ns. */
void node_throttle_record_flush(struct node_group *group, uint64_t began_ns);
/* Computes group->throttle.rate. Called at the start of each turn. */
void node_group_update_throttle(struct node_group *group);

/* ---- lifecycle.c ---- */
/* Reloads a data group's history of events (ENV_KEY_HISTORY) or of deletions from its table. */
void node_group_load_history(struct node_group *group, enum env_key_kind kind);
/* Tells the histories the time, and lets them free memory. */
void node_histories_step(struct node *node);
/* Loads the Raft configuration at the table's applied index into apply.conf. */
enum tl_err node_group_load_conf(struct node_group *group, struct tl_fault *out_fault);
/* Opens the replica of the group whose log `info` describes: its table, memtables and Raft core.
 * This function blocks, because it reads the log. */
enum tl_err node_group_open(struct node *node, raft_group id, const struct log_group_info *info,
                            struct node_group **out_group, struct tl_fault *out_fault);
/* Creates an empty replica of a group that has none on this node. The log must exist, and the group
 * takes ownership of the new, empty `table`. The replica has no Raft configuration, so it neither
 * votes nor campaigns until a leader has sent one. */
enum tl_err node_group_create(struct node_group *group, uint64_t joined, uint64_t table_number,
                              struct table *table, struct tl_fault *out_fault);
/* Closes and frees the group's replica. `group` may be NULL. */
void node_group_close(struct node_group *group);
/* Closes the group's local replica and returns its table, which the caller then owns. No job for
 * the replica may be in flight. */
struct table *node_group_vacate(struct node_group *group);
/* Sorts node->groups after a replica was created or removed: first the groups with a replica on
 * this node, then the others, each by group number. */
void node_groups_arrange(struct node *node);
/* Adds a struct node_group for each group of the cluster that has no replica on this node. The
 * first `count` elements of node->groups must be open, and sorted by group number. */
void node_groups_opened(struct node *node, uint32_t count);
/* Reads one entry from the log; the caller owns the entry. This function blocks, so it is used only
 * during startup. */
enum tl_err node_group_read_entry(struct node *node, raft_group group, raft_index index,
                                  struct buf **out_entry, struct tl_fault *out_fault);
/* Records the directory and the number of the table that is about to replace the present one. */
void node_group_name_table(struct node_group *group, const char *dir, uint64_t number);
/* Makes the replica continue from the state of `table`, which it takes over, and discards its
 * memtables. No flush of the group may be running. Returns false if the node has failed. */
[[nodiscard]] bool node_group_replace_table(struct node_group *group, struct table *table);
/* Ends a flush that has built `table`, which the replica takes over. Returns false if the node has
 * failed. */
[[nodiscard]] bool node_group_use_rebuilt(struct node_group *group, struct table *table,
                                          uint64_t began_ns);
void node_group_set_conf(struct node_group *group, struct bytes conf);
void node_group_mute(struct node_group *group);

#endif
