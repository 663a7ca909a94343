/* table_lmdb.h - the structs and checked lookups that table.c shares with its neighbours.
 *
 * Thread:     as in table.h.
 */

#ifndef TL_STORE_TABLE_LMDB_H
#define TL_STORE_TABLE_LMDB_H

#include <stdatomic.h>

#include "../env/lmdb_crash.h"
#include "../env/lmdb_env.h"
#include "../env/lmdb_readers.h"
#include "../env/lmdb_sweep.h"
#include "table_internal.h"

struct table {
    /* Constant after open. */
    char *dir;
    raft_group group;
    bool is_read_only;
    MDB_env *env; /* NULL in the stand-in for a damaged table */
    MDB_dbi dbi;
    struct lmdb_map map;
    size_t page_bytes;

    /* Owned by the flusher thread during a flush, and otherwise by the thread that opened the
     * table. */
    struct group_state state;
    mdb_filehandle_t fd; /* descriptor of the data file; owned by the env */
    uint64_t leaf_pages;
    _Atomic uint64_t data_bytes;
    _Atomic uint64_t file_bytes;
    _Atomic uint64_t root; /* the root page of the last commit */
    struct lmdb_readers readers;
    enum tl_err latched;
    uint64_t flush_bytes;  /* the estimated size of the pages of the last flush */
    uint64_t buffer_bytes; /* the estimated size of the page buffers that LMDB keeps */
    struct lmdb_sweep sweep;
    uint32_t gap_bytes_max;   /* the longest gap that the next flush fills */
    struct writeout writeout; /* the writes of the last flush */
    bool has_unchecked_file;  /* true while the file of table_unchecked.c exists */

    /* Shared. */
    atomic_bool needs_disk_check;
    atomic_uint readers_count;
    atomic_bool is_canceled; /* true after table_cancel_flush() */
};

struct table_reader {
    struct table *table;
    MDB_txn *txn;       /* NULL if the table is a stand-in */
    MDB_cursor *cursor; /* cursor for lookups */
    bool is_begun;
    raft_index index;       /* log index of the state that the transaction sees */
    uint64_t revision;      /* revision of that state */
    size_t position_txn_id; /* LMDB transaction that has read these two; SIZE_MAX if none */
    struct lmdb_tree tree;
    bool reads_ahead;
    size_t read_ahead_value_bytes_max;
};

static inline MDB_val val_of(struct bytes bytes)
{
    return (MDB_val){.mv_size = bytes.count, .mv_data = (void *)(uintptr_t)bytes.data};
}

/* These two wrappers, which all page reads use, attribute a crash inside LMDB to the table. Damaged
 * node flags make LMDB follow a null pointer, so the crash address alone does not identify the
 * table. */
static inline int cursor_get(const struct table *table, MDB_cursor *cursor, MDB_val *key,
                             MDB_val *value, MDB_cursor_op op)
{
    const struct lmdb_map *outer = lmdb_map_set_current(&table->map);
    int rc = mdb_cursor_get(cursor, key, value, op);
    (void)lmdb_map_set_current(outer);
    return rc;
}

static inline int txn_get(const struct table *table, MDB_txn *txn, MDB_val *key, MDB_val *value)
{
    const struct lmdb_map *outer = lmdb_map_set_current(&table->map);
    int rc = mdb_get(txn, table->dbi, key, value);
    (void)lmdb_map_set_current(outer);
    return rc;
}

/* Estimates the size of the pages that the flush of a memtable writes. */
uint64_t table_flush_bytes_of(const struct memtable *memtable);

/* These functions maintain the file that makes the next process compare the table with the disk
 * (table_unchecked.c). table_load_unchecked() returns 0 or an errno. table_set_unchecked() returns
 * false if it cannot create the file. table_clear_unchecked() keeps the file while
 * table_needs_disk_check(). */
[[nodiscard]] int table_load_unchecked(struct table *table);
bool table_set_unchecked(struct table *table);
void table_clear_unchecked(struct table *table);

/* Translates an error of LMDB, and describes it in *fault. */
enum tl_err table_fail(const struct table *table, int rc, const char *call, struct tl_fault *fault);

/* Checks a stored key against the checksum in its value. */
enum tl_err table_check_key(const struct table *table, const MDB_val *key, const MDB_val *value,
                            struct tl_fault *fault);

/* Finds the env key and the value of a leaf item, and checks the env key against its checksum. */
enum tl_err table_open_leaf_item(const struct table *table, struct bytes stored_value,
                                 struct bytes *out_env_key, struct bytes *out_value,
                                 struct tl_fault *fault);

/* Checks a row's header, and with is_whole its value. Accepts other items unchecked: read_state()
 * checks the state row, and the callers decode the rest. */
enum tl_err table_check_row(const struct table_reader *reader, struct bytes env_key,
                            struct bytes value, bool is_whole, struct tl_fault *out_fault);

/* Looks up a stored key. Returns TL_ERR_NOT_FOUND only if the items around its place are intact. */
enum tl_err table_reader_seek(struct table_reader *reader, struct bytes stored_key,
                              struct bytes *out_value, struct tl_fault *fault);

#endif
