/* salvage.h - reads the intact parts of a damaged table or log.
 *
 * Role:       Reads the files without LMDB, which may crash on damaged pages, and never writes
 *             them. The caller holds the data directory's lock.
 * Thread:     one at a time per object.
 */

#ifndef TL_SALVAGE_H
#define TL_SALVAGE_H

#include "trilith/store/key_ranges.h"

struct table_salvage {
    /* The state of the copy. If the state row is lost, it has index 1, term 0, and the time and
     * revision of the newest row. */
    struct group_state state;
    struct buf *conf; /* the configuration in the state row, or NULL if that row is lost */
    /* The items that are unknown. The copy has all intact items, also those in these ranges, which
     * may be outdated. */
    struct key_ranges lost;
    uint64_t lost_records_count;
    bool has_lost_expiry; /* true if a lease, or a row that expires, may be lost */
};

/* Finds the intact items of the table in `dir`. Unless copy_dir is NULL, builds a valid table with
 * these items there. The caller clears the result in any case.
 *
 * TL_ERR_NOT_FOUND, TL_ERR_CORRUPT  There is no table, or it has no usable meta page. */
enum tl_err table_salvage(const char *dir, raft_group group, const char *copy_dir,
                          struct table_salvage *out_salvage, struct tl_fault *out_fault);
void table_salvage_clear(struct table_salvage *salvage);

struct log_salvage {
    raft_group group;
    raft_index index;    /* the last entry that has been read; initially the one before the first */
    struct hash128 hash; /* the chain hash of that entry */
    /* Receives each entry, and returns false to end the reading. May be NULL. */
    bool (*on_entry)(void *context, struct bytes entry);
    void *context;
    /* These fields are outputs. */
    raft_index known_index; /* the highest index that the log is known to have had */
    const char *defect;     /* the reason why later entries may be lost, or NULL */
};

/* Reads the entries that continue the chain, up to the end of the log or the first damaged one.
 * Damage in earlier entries does not matter. */
void log_salvage(const char *dir, struct log_salvage *salvage);

#endif
