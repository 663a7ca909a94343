/* table.h - the key/value table of one group replica: one LMDB environment.
 *
 * Role:       Contains the flushed state of the group at exactly one index. Written only by whole
 *             memtables (table_flush), read through pooled transactions. src/store/FORMAT.md 3.
 * Thread:     open, close: the owner. table_flush(): one thread, the flusher. Readers: any thread,
 *             one at a time per reader.
 * Blocking:   table_flush() waits for its fsync; reads may fault pages in.
 * Ownership:  values point into the map and are borrowed inside begin/end.
 * Errors:     TL_ERR_IO, TL_ERR_FULL, TL_ERR_NO_SPACE, TL_ERR_CORRUPT of a flush make all later
 *             flushes fail. A read returns no damaged data. After TL_ERR_CORRUPT or
 *             TL_ERR_NEWER_FORMAT of a read or a flush the table must be replaced; after the other
 *             errors, except TL_ERR_PAGE_FULL, the process must end.
 */

#ifndef TL_TABLE_H
#define TL_TABLE_H

#include "trilith/store/memtable.h"
#include "trilith/store/writeout.h"
#include "trilith/wire/row.h"

struct table;
struct table_reader;

struct table_options {
    const char *dir; /* existing directory; copied */
    raft_group group;
    size_t map_bytes; /* size limit of the data, enforced by the caller; 1 TiB by default */
    /* Extra size of the memory map beyond map_bytes, or beyond the data file if that is longer. It
     * is for writes that were accepted before the limit was reached, and for the pages that a flush
     * replaces, even a flush of deletions. It costs address space only. */
    size_t map_headroom_bytes;
    uint32_t readers_max;
    /* True for inspection: the table is not created or written, and no lock file is used. The
     * caller must hold the data directory's lock, and must not call table_flush(). */
    bool is_read_only;
};

/* Opens or creates the table. A new table has a group_state of all zeros; its file appears
 * complete, by a rename. The caller compares the state with the log's base to see whether the table
 * may be new or is too old.
 *
 * TL_ERR_IO, TL_ERR_NO_SPACE, TL_ERR_CORRUPT, TL_ERR_NEWER_FORMAT: details are in *out_fault.
 * TL_ERR_NOT_FOUND: is_read_only, and there is no table.
 */
enum tl_err table_open(const struct table_options *options, struct table **out_table,
                       struct tl_fault *out_fault);
void table_close(struct table *table); /* accepts NULL; readers must be destroyed first */

/* Returns a stand-in for a damaged table, without accessing its files. The stand-in has this
 * state and no data: table_reader_begin() returns TL_ERR_CORRUPT. It must not be flushed. */
struct table *table_open_stand_in(const struct table_options *options,
                                  const struct group_state *state);

/* The cause for which a table is out of service. */
enum table_marker {
    TABLE_MARKER_NONE = 0,
    /* With these causes the table is only suspect: a full check may return it to service. */
    TABLE_MARKER_UNKNOWN, /* an earlier version has not recorded the cause */
    TABLE_MARKER_ERROR,   /* LMDB has returned an error */
    TABLE_MARKER_CRASH,   /* the process has crashed while it accessed the table */
    /* These causes are evidence of damage: the table must be replaced. */
    TABLE_MARKER_CONFINED, /* single items have failed their checks; the others may be read */
    TABLE_MARKER_UNUSABLE, /* a check has failed, and the table must not be opened */
};

static inline bool table_marker_is_suspect(enum table_marker mark)
{
    return mark != TABLE_MARKER_NONE && mark < TABLE_MARKER_CONFINED;
}

/* Returns the marker of a table that has the marker `present`, and fails with the cause `added`.
 * Evidence is never lost, and damage is confined only if there is no other cause. */
static inline enum table_marker table_marker_add(enum table_marker present, enum table_marker added)
{
    if (present == TABLE_MARKER_NONE || present == added) return added;
    bool is_suspect = table_marker_is_suspect(present) && table_marker_is_suspect(added);
    return is_suspect ? present : TABLE_MARKER_UNUSABLE;
}

/* Adds a cause durably to the marker of the table in `dir`, as table_marker_add() does. The marker
 * is deleted with the table, or by TABLE_MARKER_NONE. */
enum tl_err table_mark_damaged(const char *dir, enum table_marker mark, struct tl_fault *out_fault);
enum table_marker table_get_marker(const char *dir);

const char *table_dir(const struct table *table); /* may be called from any thread */

/* Deletes the directory of a table, which must not be open, and its files. After a crash in the
 * middle the same call deletes the rest. A missing directory is not an error. */
enum tl_err table_delete(const char *dir, struct tl_fault *out_fault);

/* Returns the group state of the last flush, or that found at open. Called on the thread that
 * opened the table, while no flush runs. */
const struct group_state *table_state(const struct table *table);

/* Returns the bytes of the pages that hold rows at the last flush, which is about the size of a
 * copy. May be called from any thread. */
uint64_t table_data_bytes(const struct table *table);

/* Returns the size of the file at the last flush, which includes the free pages. May be called from
 * any thread. */
uint64_t table_file_bytes(const struct table *table);

/* Returns the id of another process whose read transaction makes the file grow, or 0. Each such
 * reader is returned once. Called on the thread of the last flush, before the next one. */
uint32_t table_report_foreign_reader(struct table *table);

/* Frees the page buffers that LMDB has kept from earlier flushes. With is_busy, it leaves enough
 * for further flushes like the last. Writes nothing, and does not affect readers. Called on the
 * thread of the last flush, before the next one. */
void table_free_buffers(struct table *table, bool is_busy);

/* Writes a frozen memtable and its final state in one synced transaction, in key order.
 * memtable_first() must equal the table's index. After TL_OK the data is durable; after an error
 * the outcome is unknown. Also returns TL_ERR_IO if the data file was deleted meanwhile.
 *
 * TL_ERR_PAGE_FULL: LMDB cannot make these changes in place. The table is unchanged and may be
 * read; the caller continues with table_rebuild(). */
enum tl_err table_flush(struct table *table, const struct memtable *memtable,
                        struct tl_fault *out_fault);

/* A *sweep* is a series of flushes that keeps the pages that it frees from reuse. The next sweep
 * uses them in the order of their addresses, so that it needs fewer and longer writes. */
struct sweep {
    /* The size of the pages that a sweep may keep. 0 ends the sweep, and is stored here if the
     * table cannot sweep. */
    uint64_t kept_bytes;
    /* True to join nearby writes by rewriting the pages between them. These pages may hold rows, so
     * another replica must be able to repair the table. */
    bool fills_gaps;
    /* True if the flush has swept, and the file system allows filling gaps. That needs direct I/O,
     * because only a read of the disk can find the damage of a failed write. */
    bool out_allows_gaps;
    struct gap_counts out_gaps;
};

/* Flushes like table_flush(), as a part of a sweep. Only files on ext4 and XFS are swept. */
enum tl_err table_sweep(struct table *table, const struct memtable *memtable, struct sweep *sweep,
                        struct tl_fault *out_fault);

/* Returns whether a write of an earlier process may have damaged pages of the reader's table on the
 * disk that are intact in the page cache. table_end_disk_check() records that a comparison has left
 * no such page (file_check.h). */
bool table_needs_disk_check(const struct table_reader *reader);
void table_end_disk_check(struct table_reader *reader);

/* Makes the running flush and all later flushes end soon with TL_ERR_CANCELED, unless they are
 * nearly complete. The table keeps its state, and may be read. May be called from any thread. */
void table_cancel_flush(struct table *table);

struct table_rebuild_options {
    /* The existing directory for the new table. A table that is there loses its files at once, but
     * can be read as long as it is open. */
    const char *dir;
    size_t map_bytes;        /* the size limit of the new file */
    uint64_t free_bytes_min; /* as in struct snapshot_stage_options */
    /* A callback after about each MiB, or NULL. It returns true to end with TL_ERR_CANCELED. */
    bool (*is_stopped)(void *context);
    void *context;
};

/* Builds a durable new table with the contents that the reader's table would have after
 * table_flush() of the memtable. The reader is borrowed, and its table must not be flushed during
 * the call. May be called on any thread. After an error the caller deletes options->dir.
 *
 * TL_ERR_CORRUPT, TL_ERR_NEWER_FORMAT: the old table is damaged.
 * TL_ERR_CANCELED, TL_ERR_IO, TL_ERR_NO_SPACE, TL_ERR_NO_MEMORY, TL_ERR_FULL (the map) */
enum tl_err table_rebuild(struct table_reader *reader, const struct memtable *memtable,
                          const struct table_rebuild_options *options, struct tl_fault *out_fault);

enum tl_err table_reader_create(struct table *table, struct table_reader **out_reader);
void table_reader_destroy(struct table_reader *reader); /* accepts NULL */

/* Begins a read transaction; *out_index is the index of the state that it sees. The transaction
 * ends with table_reader_end(), or with another begin, and may last at most one turn of the event
 * loop. */
enum tl_err table_reader_begin(struct table_reader *reader, raft_index *out_index,
                               struct tl_fault *out_fault);
void table_reader_end(struct table_reader *reader);

/* Looks up an env key (with its kind byte) inside begin/end. *out_value points into the map and is
 * borrowed until table_reader_end(). The key and a row's header are checked (TL_ERR_CORRUPT); the
 * caller checks records and queue items when it decodes them. Returns TL_ERR_NOT_FOUND if the key
 * is absent, and lies between two neighbouring keys that are intact. */
enum tl_err table_get(struct table_reader *reader, struct bytes env_key, struct bytes *out_value,
                      struct tl_fault *out_fault);

/* The result of table_verify(). */
struct table_totals {
    uint64_t items_count; /* number of items of all kinds, excluding the group state */
    uint64_t rows_count;
    uint64_t records_count;
    uint64_t queue_items_count;
    uint64_t bytes; /* total size of keys and values */
};

/* Checks all rows with their values, all records and queue items, that records and queue match,
 * that deadlines and leases match the rows, that a lookup finds each item, and that counts and
 * digests are those of the state row. Must be called inside a read transaction. on_progress (NULL
 * allowed) is called about every TABLE_VERIFY_STEP items and at the end; it returns false to
 * cancel.
 *
 * TL_ERR_CORRUPT, TL_ERR_NEWER_FORMAT: see *out_fault. TL_ERR_CANCELED: on_progress returned false.
 */
#define TABLE_VERIFY_STEP 4096u
enum tl_err table_verify(struct table_reader *reader,
                         bool (*on_progress)(void *context, uint64_t items_done,
                                             uint64_t items_count),
                         void *context, struct table_totals *out_totals,
                         struct tl_fault *out_fault);

/* These functions make the checks of table_verify() in steps, which may run on different threads.
 * The reader's transaction must have begun, and is borrowed until table_check_end(). A step ends
 * after TABLE_VERIFY_STEP items or bytes_max bytes. After an error the check can only be ended. */
struct table_check;
enum tl_err table_check_begin(struct table_reader *reader, struct table_check **out_check,
                              struct tl_fault *out_fault);
enum tl_err table_check_step(struct table_check *check, uint64_t bytes_max, bool *out_is_done,
                             struct tl_fault *out_fault);
void table_check_end(struct table_check *check); /* accepts NULL */

#endif
