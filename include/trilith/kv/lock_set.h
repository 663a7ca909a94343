/* lock_set.h - shared and exclusive locks on keys, which may be present or absent.
 *
 * Role:       A command needs an exclusive lock on each key that it may write, and a shared lock on
 *             each key that it only reads or tests. A tablet's intents hold such locks, and its
 *             leader keeps a second set for the commands that wait.
 * Thread:     the loop thread.
 * Ownership:  a set has copies of its keys. Commands must have passed command_decode().
 */

#ifndef TL_LOCK_SET_H
#define TL_LOCK_SET_H

#include "trilith/wire/command.h"

/* All zeros is the empty set. */
struct lock_set {
    void *trees[2];            /* the shared and the exclusive locks by key, for tsearch() */
    struct range_lock *ranges; /* the list of exclusive locks on ranges */
};

void lock_set_clear(struct lock_set *set);

/* Adds the locks that the command needs on single keys, even if they conflict. `index` identifies
 * the holder, for lock_set_writer(). */
void lock_set_add(struct lock_set *set, const struct command *command, raft_index index);
/* Adds an exclusive lock on the keys in [start, end), which lasts until lock_set_clear(). An empty
 * end is no bound. Only lock_set_conflicts() sees this lock, and only for single keys. */
void lock_set_add_range(struct lock_set *set, struct bytes start, struct bytes end);
/* Removes the locks that lock_set_add() has added for the command. */
void lock_set_remove(struct lock_set *set, const struct command *command);

/* Returns whether the command needs a lock that conflicts with the set. The keys of a lease that
 * the command revokes are not checked. */
bool lock_set_conflicts(const struct lock_set *set, const struct command *command);
bool lock_set_has(const struct lock_set *set, struct bytes key);
/* Returns the index of the key's exclusive lock, or 0 if it has none. */
raft_index lock_set_writer(const struct lock_set *set, struct bytes key);
/* Returns the first key in [start, end) that is greater than `after`, and has an exclusive lock
 * with an index of at most index_max. Empty bounds are not set. The result is empty if there is no
 * such key, and is borrowed until the set changes. */
struct bytes lock_set_find_written(const struct lock_set *set, struct bytes start, struct bytes end,
                                   struct bytes after, raft_index index_max);

#endif
