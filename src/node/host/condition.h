/* condition.h - the condition of a replica's table.
 *
 * A table is *healthy* until a failure marks it as *damaged*. It becomes healthy again when a
 * snapshot replaces it, or when it was only *suspect* and passes a check (maintenance/recheck.c).
 */

#ifndef TL_NODE_CONDITION_H
#define TL_NODE_CONDITION_H

#include "state.h"

/* Returns whether the table is out of service, for any cause. */
static inline bool node_group_is_damaged(const struct node_group *group)
{
    return group->condition.mark != TABLE_MARKER_NONE;
}

/* Returns whether the table is out of service without evidence of damage. */
static inline bool node_group_is_suspect(const struct node_group *group)
{
    return table_marker_is_suspect(group->condition.mark);
}

/* Returns whether only single items are damaged, and applying has not needed any of them. */
static inline bool node_group_is_confined(const struct node_group *group)
{
    return group->condition.is_confined;
}

/* Returns whether the table is damaged, and no healthy voter is connected. */
static inline bool node_group_is_last_resort(const struct node_group *group)
{
    return group->condition.is_last_resort;
}

/* Returns whether fetches and applied entries may read the table: it is healthy, or it is the last
 * resort and its damage is confined to single items (maintenance/repair.c). */
static inline bool node_group_is_readable(const struct node_group *group)
{
    return !node_group_is_damaged(group) ||
           (node_group_is_last_resort(group) && node_group_is_confined(group));
}

/* Returns whether the table waits for its verification (maintenance/scrub.c). */
static inline bool node_group_is_unchecked(const struct node_group *group)
{
    return group->condition.is_unchecked;
}

/* Returns whether storage.table is a stand-in without data. */
static inline bool node_group_has_stand_in(const struct node_group *group)
{
    return group->condition.has_stand_in;
}

/* Returns whether applying entries waits because too many memtables await a flush. */
static inline bool node_group_is_stalled(const struct node_group *group)
{
    return group->condition.is_stalled;
}

/* Returns whether the log must not be compacted, because a repair or a defrag will replace the
 * table by a copy from which entries may have to be applied again. */
static inline bool node_group_holds_log(const struct node_group *group)
{
    const struct node_defrag_status *defrag = &group->node->snapshots.defrag;
    return node_group_is_damaged(group) || (defrag->is_running && defrag->group == group->id);
}

static inline void node_group_set_stalled(struct node_group *group, bool is_stalled)
{
    group->condition.is_stalled = is_stalled;
}

/* Handles a storage error in the group's LMDB table. If the table is damaged and the group is not
 * the metadata group, records the damage on disk, and the replica waits for a snapshot from a peer.
 * Any other error stops the node. */
void node_group_fail(struct node_group *group, enum tl_err err, const struct tl_fault *fault);
/* Returns the cause with which an error marks a table, or TABLE_MARKER_NONE if it marks none. */
enum table_marker node_marker_of(enum tl_err err, const struct tl_fault *fault);
/* Adds a cause to the marker of the group's table. A data group's replica then stops serving; for
 * group 0 the caller has to stop the node. */
void node_group_mark(struct node_group *group, enum table_marker cause, const char *reason);
/* Writes the marker of a damaged replica into the directory of the table that it has now. */
void node_group_copy_marker(const struct node_group *group);
/* Counts a failure of a suspect table, and begins a pause that doubles with each such failure. */
void node_group_count_suspicion(struct node_group *group);
/* Returns the set of groups whose table has yet to be verified (maintenance/scrub.c). */
uint64_t node_find_unchecked(const struct node *node);
/* Returns whether another voter responds, and reports a table that is verified and not damaged. */
bool node_group_has_checked_peer(const struct node_group *group);
/* Returns whether this replica passes its clients' reads to a peer, because only the peer's table
 * is verified. */
bool node_group_defers_reads(const struct node_group *group);
/* Records that the replica cannot apply further entries to its damaged table. */
void node_group_end_confinement(struct node_group *group);
/* Makes the table count as healthy and verified. */
void node_group_end_damage(struct node_group *group);
void node_group_set_last_resort(struct node_group *group, bool is_last_resort);
void node_group_set_unchecked(struct node_group *group, bool is_unchecked);
void node_group_set_stand_in(struct node_group *group, bool has_stand_in);

#endif
