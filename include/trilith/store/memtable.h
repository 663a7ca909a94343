/* memtable.h - a memtable: the writes of a range of log indexes, versioned and ordered by key.
 *
 * Role:       The unit of a flush. One writer (apply) inserts. Readers never wait, and see for each
 *             key the newest version at or below the index that they ask for.
 * Thread:     put, freeze: the loop thread. find, walk: any thread that holds a view pin (or is the
 *             flusher with a frozen memtable). The lists are single-writer: a node is published
 *             with one release store after it is complete, and never unlinked or changed.
 * Ownership:  keys and values are copied into the memtable's arena, which is freed as a whole.
 * Limits:     MEMTABLE_ROWS_MAX distinct keys, MEMTABLE_BYTES_MAX of arena: checked by
 *             memtable_is_full(). A put beyond them still works, because an entry is never split.
 */

#ifndef TL_MEMTABLE_H
#define TL_MEMTABLE_H

#include "trilith/store/history.h"

#define MEMTABLE_ROWS_MAX 65536u
#define MEMTABLE_BYTES_MAX (32u * 1024u * 1024u)
#define MEMTABLE_SCALE_MAX 4u /* the highest factor of both limits on a node with ample memory */
#define MEMTABLE_PAGE_BYTES 4096u /* the unit of memtable_pages() */

struct memtable;

/* A version of a key. value.data is NULL if entry `index` has deleted the key. */
struct memtable_version {
    raft_index index;
    struct bytes value; /* borrowed until the memtable is destroyed */
};

/* Returns an empty memtable for the entries after `first`. */
struct memtable *memtable_create(raft_index first);
void memtable_destroy(struct memtable *memtable); /* accepts NULL */

/* Adds the version of `env_key` that entry `index` writes. `index` is never below that of an
 * earlier put. Returns memory for value_bytes, which the caller fills before memtable_publish();
 * NULL for a deletion, whose value_bytes is 0. A second put of the same key and index replaces the
 * first.
 *
 * replaced_bytes  length of the value that the version replaces; 0 if none or unknown.
 *
 * Counts rely on two rules for a key of ENV_KEY_ROW: it is deleted only if it exists, and the
 * replaced_bytes of its put is 0 only if it does not. */
uint8_t *memtable_put(struct memtable *memtable, raft_index index, struct bytes env_key,
                      size_t value_bytes, size_t replaced_bytes, bool is_deletion);

/* Publishes entry `index`, whose versions are complete, to readers at `index` or above. Called for
 * every entry, even if it wrote nothing. The caller then publishes `applied` (views_publish). */
void memtable_publish(struct memtable *memtable, raft_index index);

/* Returns the newest version of env_key, including the entry that is being applied; for the writer
 * only. */
bool memtable_find_tip(struct memtable *memtable, struct bytes env_key,
                       struct memtable_version *out_version);

/* Returns the newest version of env_key with index <= at. Returns false if this memtable has no
 * such version. */
bool memtable_find(const struct memtable *memtable, struct bytes env_key, raft_index at,
                   struct memtable_version *out_version);

/* Calls on_item for the newest version <= at of every key >= start, in key order, deletions
 * included, until it returns false. */
void memtable_walk(const struct memtable *memtable, struct bytes start, raft_index at,
                   bool (*on_item)(void *context, struct bytes env_key,
                                   const struct memtable_version *version),
                   void *context);

/* Ends the writes to the memtable. `final` is the group's state at the last published index,
 * which table_flush() writes with the rows. `conf` is the group's encoded configuration, and is
 * copied. */
void memtable_freeze(struct memtable *memtable, const struct group_state *final, struct bytes conf);

/* Attaches the events of a history that the memtable's flush will write. Must be called before the
 * memtable is frozen. Takes ownership of `delta`. */
void memtable_add_history(struct memtable *memtable, struct history_delta *delta);
/* Returns the first of the attached deltas, or NULL. */
const struct history_delta *memtable_history(const struct memtable *memtable);

raft_index memtable_first(const struct memtable *memtable); /* index before its first entry */
raft_index memtable_last(const struct memtable *memtable);  /* last published index */
/* only after memtable_freeze() */
const struct group_state *memtable_final(const struct memtable *memtable);
struct bytes memtable_conf(const struct memtable *memtable); /* only after memtable_freeze() */
uint32_t memtable_keys_count(const struct memtable *memtable);
size_t memtable_bytes(const struct memtable *memtable);
bool memtable_is_frozen(const struct memtable *memtable);

/* The leaf pages of a table, which bound the pages that a flush can dirty. */
struct leaf_pages {
    uint64_t count;    /* UINT64_MAX if unknown, as in a new memtable */
    size_t page_bytes; /* 0 for MEMTABLE_PAGE_BYTES */
};
void memtable_set_leaf_pages(struct memtable *memtable, struct leaf_pages leaf_pages);
struct leaf_pages memtable_leaf_pages(const struct memtable *memtable);

/* Estimates the size of the LMDB pages that a flush of the memtable would dirty, in units of
 * MEMTABLE_PAGE_BYTES. */
uint64_t memtable_pages(const struct memtable *memtable);

/* Returns whether the memtable has reached `permille` thousandths (500 ... 1000) of one of its
 * limits. */
bool memtable_is_full(const struct memtable *memtable, uint32_t permille);

#endif
