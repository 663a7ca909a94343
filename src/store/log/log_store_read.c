/* log_store_read.c - reads entries, and returns only those whose chain hash is valid.
 *
 * A reader keeps one read transaction and renews it for each read, which needs no lock and no
 * allocation. It is reset before the call returns: while a transaction is open LMDB cannot reuse
 * freed pages, and the data file grows.
 *
 * Invariants of a read:
 * (1) it returns only entries after the base, inside the range that was asked for
 * (2) at most entries_max of them, and more than bytes_max bytes only if the first entry is that
 *     large
 */

#include "log_store_internal.h"

#include "../env/lmdb_env.h"
#include "trilith/base/alloc.h"

struct log_reader {
    struct log_store *store; /* outlives the reader */
    MDB_txn *txn;            /* owned; reset between reads */
    struct hash128 previous_hash;
};

enum tl_err log_reader_create(struct log_store *store, struct log_reader **out_reader)
{
    TL_ASSERT(store != NULL);
    TL_ASSERT(out_reader != NULL);
    struct log_reader *reader = xcalloc(1, sizeof *reader);
    reader->store = store;
    int rc = lmdb_readers_begin(store->env, &reader->txn);
    if (rc != MDB_SUCCESS) {
        free(reader);
        return lmdb_env_error(rc);
    }
    mdb_txn_reset(reader->txn);
    *out_reader = reader;
    return TL_OK;
}

void log_reader_destroy(struct log_reader *reader)
{
    if (reader == NULL) {
        return;
    }
    mdb_txn_abort(reader->txn);
    free(reader);
}

/* The state of one call of log_reader_read(). */
struct read {
    struct log_access access;
    struct raft_base base;
    raft_index first;
    raft_index last;
    uint32_t entries_max;
    size_t bytes_max;
    struct buf **entries;         /* the caller's array */
    uint32_t count;               /* number of entries read so far */
    struct hash128 previous_hash; /* chain hash of the entry before `first` */
};

static enum tl_err fail(const struct read *read, int rc, const char *call, raft_index index)
{
    return log_store_fail(read->access.store, rc, call, read->access.group->group, index,
                          read->access.fault);
}

static enum tl_err read_base(struct read *read)
{
    raft_group group = read->access.group->group;
    MDB_val key = {.mv_size = sizeof group, .mv_data = &group};
    MDB_val value;
    int rc = mdb_get(read->access.txn, read->access.store->dbi_base, &key, &value);
    if (rc != MDB_SUCCESS) {
        return fail(read, rc, "reading the base", 0);
    }
    if (log_base_decode(group, bytes_of_val(&value), &read->base) != TL_OK) {
        return log_store_corrupt(read->access.store, group, 0, "the base fails its checksum",
                                 read->access.fault);
    }
    return TL_OK;
}

/* Finds the damaged record after the first record of a read has failed its chain hash. If the
 * previous record, `index`, does not match its own predecessor either, the fault is changed to name
 * that record. Always returns TL_ERR_CORRUPT. */
static enum tl_err blame_previous(const struct read *read, raft_index index)
{
    struct tl_fault fault;
    struct log_access access = read->access;
    access.fault = &fault;
    struct hash128 hash;
    struct bytes record;
    struct entry_header header;
    if (index <= read->base.index ||
        log_entry_previous_hash(&access, &read->base, index, &hash) != TL_OK ||
        log_entry_get(&access, index, &record, &header) != TL_OK) {
        return TL_ERR_CORRUPT;
    }
    if (!entry_hash_is_valid(record, hash)) {
        return log_store_corrupt(access.store, access.group->group, index,
                                 "a log record fails its chain hash", read->access.fault);
    }
    return TL_ERR_CORRUPT;
}

static enum tl_err read_entries(struct read *read, struct log_walk *walk)
{
    const struct log_access *access = &read->access;
    TL_ASSERT(read->first > read->base.index); /* invariant 1 */
    struct hash128 hash = {};
    size_t bytes = 0;
    while (walk->index <= read->last && read->count < read->entries_max) {
        raft_index index = walk->index;
        struct bytes record;
        enum tl_err err = log_walk_next(walk, &record);
        if (err != TL_OK || record.data == NULL) return err;

        bytes += record.count;
        if (read->count == 0) {
            err = log_entry_previous_hash(access, &read->base, index, &hash);
            if (err != TL_OK) return err;
            read->previous_hash = hash;
        } else if (bytes > read->bytes_max) {
            return TL_OK;
        }

        struct entry_header header;
        err = log_entry_check_chain(access->store, access->group->group, index, record, hash,
                                    &header, access->fault);
        if (err != TL_OK) return read->count == 0 ? blame_previous(read, index - 1) : err;
        hash = header.hash;
        read->entries[read->count++] = buf_copy(record);
    }
    return TL_OK;
}

static enum tl_err read_group(struct read *read)
{
    TL_ASSERT(read->count == 0);
    enum tl_err err = read_base(read);
    if (err != TL_OK) {
        return err;
    }
    if (read->first <= read->base.index) {
        return TL_ERR_COMPACTED;
    }
    struct log_walk walk = {.access = &read->access, .index = read->first};
    err = read_entries(read, &walk);
    log_walk_end(&walk);
    return err;
}

/* Returns the log_access for a reader whose transaction has not begun yet. Its group is NULL if the
 * group was never written. */
static struct log_access make_access(const struct log_reader *reader, raft_group group,
                                     struct tl_fault *fault)
{
    return (struct log_access){
        .store = reader->store,
        .txn = reader->txn,
        .group = log_store_find(reader->store, group),
        .has_tail = atomic_load_explicit(&reader->store->has_tail, memory_order_acquire),
        .fault = fault,
    };
}

enum tl_err log_reader_read(struct log_reader *reader, raft_group group, raft_index first,
                            raft_index last, uint32_t entries_max, size_t bytes_max,
                            struct buf **out_entries, uint32_t *out_count,
                            struct tl_fault *out_fault)
{
    TL_ASSERT(reader != NULL);
    TL_ASSERT(first > 0);
    TL_ASSERT(entries_max > 0);
    TL_ASSERT(out_entries != NULL);
    TL_ASSERT(out_count != NULL);

    struct read read = {
        .access = make_access(reader, group, out_fault),
        .first = first,
        .last = last,
        .entries_max = entries_max,
        .bytes_max = bytes_max,
        .entries = out_entries,
    };
    if (read.access.group == NULL) {
        *out_count = 0;
        return TL_OK;
    }
    int rc = mdb_txn_renew(reader->txn);
    if (rc != MDB_SUCCESS) {
        return fail(&read, rc, "mdb_txn_renew", first);
    }
    (void)lmdb_map_set_current(&reader->store->map);
    enum tl_err err = read_group(&read);
    (void)lmdb_map_set_current(NULL);
    mdb_txn_reset(reader->txn);
    if (err != TL_OK) {
        for (uint32_t i = 0; i < read.count; i++) buf_release(TL_TAKE(&out_entries[i]));
        return err;
    }
    TL_ASSERT(read.count <= entries_max);                               /* invariant 2 */
    TL_ASSERT(read.count == 0 || entry_index(out_entries[0]) == first); /* invariant 1 */
    reader->previous_hash = read.previous_hash;
    *out_count = read.count;
    return TL_OK;
}

struct hash128 log_reader_previous_hash(const struct log_reader *reader)
{
    return reader->previous_hash;
}

enum tl_err log_reader_verify(struct log_reader *reader, raft_group group,
                              bool (*on_progress)(void *context, raft_index index, raft_index last),
                              void *context, struct tl_fault *out_fault)
{
    struct read read = {.access = make_access(reader, group, out_fault)};
    if (read.access.group == NULL) {
        return TL_OK;
    }
    int rc = mdb_txn_renew(reader->txn);
    if (rc != MDB_SUCCESS) {
        return fail(&read, rc, "mdb_txn_renew", 0);
    }
    enum tl_err err = read_base(&read);
    if (err == TL_OK) {
        err = log_verify_run(&read.access, &read.base, on_progress, context);
    }
    mdb_txn_reset(reader->txn);
    return err;
}

enum tl_err log_reader_pin(struct log_reader *reader, struct tl_fault *out_fault)
{
    int rc = mdb_txn_renew(reader->txn);
    if (rc == MDB_SUCCESS) return TL_OK;
    return log_store_fail(reader->store, rc, "mdb_txn_renew", UINT32_MAX, 0, out_fault);
}
