/* generation.h - a memtable: the writes of a range of log indexes, versioned and ordered by key.
 *
 * Role:       The unit of a flush. One writer (apply) inserts. Readers never wait, and see for each
 *             key the newest version at or below the index that they ask for.
 * Thread:     put, freeze: the loop thread. find, walk: any thread that holds a view pin (or is the
 *             flusher with a frozen one). The lists are single-writer: a node is published with one
 *             release store after it is complete, and never unlinked or changed.
 * Ownership:  keys and values are copied into the generation's arena, which is freed as a whole.
 * Limits:     GENERATION_ROWS_MAX distinct keys, GENERATION_BYTES_MAX of arena: checked by
 *             generation_is_full(). A put beyond them still works, because an entry is never split.
 */

#ifndef TL_GENERATION_H
#define TL_GENERATION_H

#include "trilith/store/history.h"

#define GENERATION_ROWS_MAX 65536u
#define GENERATION_BYTES_MAX (32u * 1024u * 1024u)
#define GENERATION_PAGE_BYTES 4096u /* the unit of generation_pages() */

struct generation;

/* A version of a key. value.data == NULL: entry `index` has deleted the key. */
struct generation_version {
    raft_index index;
    struct bytes value; /* borrowed while the generation lives */
};

/* Returns an empty generation for the entries after `first`. */
struct generation *generation_create(raft_index first);
void generation_destroy(struct generation *generation); /* accepts NULL */

/* Adds the version of `env_key` that entry `index` writes. `index` is never below that of an
 * earlier put. Returns memory for value_bytes, which the caller fills before generation_publish();
 * NULL for a deletion, whose value_bytes is 0. A second put of the same key and index replaces the
 * first.
 *
 * replaced_bytes  length of the value that the version replaces; 0: none, or not known. */
uint8_t *generation_put(struct generation *generation, raft_index index, struct bytes env_key,
                        size_t value_bytes, size_t replaced_bytes, bool is_deletion);

/* Publishes entry `index`, whose versions are complete, to readers at R >= index. Called for every
 * entry, even if it wrote nothing. The caller then publishes `applied` (views_publish). */
void generation_publish(struct generation *generation, raft_index index);

/* Returns the newest version of env_key, including the entry that is being applied; for the writer
 * only. Stores the position, so that a following put of the same key needs no second search. */
bool generation_find_tip(struct generation *generation, struct bytes env_key,
                         struct generation_version *out_version);

/* Returns the newest version of env_key with index <= at. false: this generation has none. */
bool generation_find(const struct generation *generation, struct bytes env_key, raft_index at,
                     struct generation_version *out_version);

/* Calls on_item for the newest version <= at of every key >= start, in key order, deletions
 * included, until it returns false. */
void generation_walk(const struct generation *generation, struct bytes start, raft_index at,
                     bool (*on_item)(void *context, struct bytes env_key,
                                     const struct generation_version *version),
                     void *context);

/* Ends the writes to the generation. `final` is the group's state at the last published index,
 * which table_flush() writes with the rows. conf: the group's configuration, encoded; copied. */
void generation_freeze(struct generation *generation, const struct group_state *final,
                       struct bytes conf);

/* Gives the generation, before it is frozen, the events that its flush writes. Takes the tail. */
void generation_set_history(struct generation *generation, struct history_tail *tail);
const struct history_tail *generation_history(const struct generation *generation); /* or NULL */

raft_index generation_first(const struct generation *generation);                /* exclusive */
raft_index generation_last(const struct generation *generation);                 /* published */
const struct group_state *generation_final(const struct generation *generation); /* frozen only */
struct bytes generation_conf(const struct generation *generation);               /* frozen only */
uint32_t generation_keys_count(const struct generation *generation);
size_t generation_bytes(const struct generation *generation);
bool generation_is_frozen(const struct generation *generation);

/* Sets the number of leaf pages of the table, which bounds the pages that a flush can dirty. Before
 * the first call it is unknown, UINT64_MAX. */
void generation_set_leaf_pages(struct generation *generation, uint64_t leaf_pages);
uint64_t generation_leaf_pages(const struct generation *generation);

/* Estimates how many LMDB pages a flush of the generation would dirty. */
uint64_t generation_pages(const struct generation *generation);

/* Returns whether the generation has reached `permille` thousandths (500 ... 1000) of one of its
 * limits. */
bool generation_is_full(const struct generation *generation, uint32_t permille);

#endif
