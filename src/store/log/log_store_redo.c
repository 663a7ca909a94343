/* log_store_redo.c - redo records, with which a small append needs only one flush (FORMAT.md 2).
 *
 * LMDB flushes the pages of a commit, and then its meta page. With MDB_NOMETASYNC it leaves out the
 * second flush. The file stays intact, but a power cut may undo that commit until the next flush.
 * So transaction n first writes its entries into the unused part of the meta page of n - 1, where
 * the first flush includes them. The record of n + 1 goes to the other meta page, and the flush of
 * n + 1 makes n durable, so no record is overwritten while it is needed.
 */

#include "log_store_internal.h"

#include <errno.h>
#include <unistd.h>

#include "../env/lmdb_page.h"
#include "../env/lmdb_walk.h"
#include "trilith/base/codec.h"

#define RECORD_AT (LMDB_ENV_PAGE_BYTES - LOG_REDO_BYTES) /* the offset in a meta page */
#define TXN_ID_AT 8u
#define LENGTH_AT 16u
#define HEADER_BYTES 20u

static_assert(RECORD_AT == 512, "a torn record must not damage the sector that LMDB uses");

/* Returns the file offset of the record of a transaction. */
static size_t record_offset(uint64_t txn_id, size_t page_bytes)
{
    return (txn_id - 1) % META_PAGES_COUNT * page_bytes + RECORD_AT;
}

static uint64_t record_checksum(const uint8_t *record, size_t length)
{
    return hash_checksum(bytes_make(record + TXN_ID_AT, length - TXN_ID_AT));
}

static bool is_ordinary(enum entry_type type)
{
    return type == ENTRY_COMMAND || type == ENTRY_NOOP;
}

/* Writes the record of a transaction, without a flush. Returns 0 or an errno. */
static int write_record(const struct log_store *store, uint64_t txn_id, struct bytes record)
{
    return lmdb_env_write_at(store->fd, record, record_offset(txn_id, store->page_bytes));
}

static int erase_record(const struct log_store *store, uint64_t txn_id)
{
    static const uint8_t zeros[LOG_REDO_BYTES];
    return write_record(store, txn_id, bytes_make(zeros, sizeof zeros));
}

/* ---- committing ---- */

/* Returns whether an executed op has done nothing but append to a log that existed before. */
static bool is_append(struct log_store *store, const struct log_op *op)
{
    return op->outbox == NULL && op->install == NULL && op->replica == LOG_REPLICA_STAYS &&
           op->hard_state == NULL && op->truncate_from == 0 && op->out_base.index == 0 &&
           log_store_find(store, op->group) != NULL;
}

/* Encodes the record of executed ops, and returns its length. Returns 0 if the ops have no entry,
 * or if a record could not restore all of their effects. */
static size_t encode_record(const struct log_commit *commit, const struct log_op *ops,
                            uint32_t ops_count, uint8_t out_record[LOG_REDO_BYTES])
{
    size_t length = HEADER_BYTES;
    for (const struct log_op *op = ops; op < ops + ops_count; op++) {
        if (!is_append(commit->store, op)) return 0;
        bool is_in_tail = log_op_fits_tail(op);
        for (uint32_t i = 0; i < op->entries_count; i++) {
            const struct buf *entry = op->entries[i];
            if (!is_ordinary(entry_type_of(entry))) return 0;
            if (length + 1 + entry->count > LOG_REDO_BYTES) return 0;
            out_record[length++] = is_in_tail;
            memcpy(out_record + length, entry->data, entry->count);
            length += entry->count;
        }
    }
    if (length == HEADER_BYTES) return 0;

    put_u64(out_record + TXN_ID_AT, mdb_txn_id(commit->txn));
    put_u32(out_record + LENGTH_AT, (uint32_t)length);
    put_u64(out_record, record_checksum(out_record, length));
    return length;
}

int log_redo_commit(const struct log_commit *commit, const struct log_op *ops, uint32_t ops_count)
{
    struct log_store *store = commit->store;
    uint8_t record[LOG_REDO_BYTES];
    size_t length = encode_record(commit, ops, ops_count, record);
    if (length == 0) return mdb_txn_commit(commit->txn);

    uint64_t txn_id = mdb_txn_id(commit->txn);
    int rc = write_record(store, txn_id, bytes_make(record, length));
    if (rc != 0) {
        mdb_txn_abort(commit->txn);
        return rc;
    }

    /* mdb_env_set_flags() fails only for a flag that cannot be changed. */
    (void)mdb_env_set_flags(store->env, MDB_NOMETASYNC, true);
    rc = mdb_txn_commit(commit->txn);
    (void)mdb_env_set_flags(store->env, MDB_NOMETASYNC, false);
    store->unflushed_txn_id = txn_id;

    /* If the commit has failed for lack of space, its redo would fail at every start. A failure
     * of the erasure loses nothing. */
    if (rc != MDB_SUCCESS) (void)erase_record(store, txn_id);
    return rc;
}

/* ---- reading ---- */

/* Finds the entries of a record that has passed its checksum. Returns false if it is malformed. */
static bool decode_entries(struct log_redo *redo, size_t length)
{
    for (size_t at = HEADER_BYTES; at < length; redo->count++) {
        uint8_t is_in_tail = redo->record[at++];
        if (is_in_tail > 1 || length - at < ENTRY_HEADER_BYTES) return false;
        size_t bytes = ENTRY_HEADER_BYTES + (size_t)entry_claimed_payload_bytes(redo->record + at);
        if (bytes > length - at) return false;

        struct log_redo_entry *entry = &redo->entries[redo->count];
        entry->is_in_tail = is_in_tail;
        entry->bytes = bytes_make(redo->record + at, bytes);
        if (entry_decode(entry->bytes, &entry->header) != TL_OK) return false;
        if (!is_ordinary(entry->header.type)) return false;
        at += bytes;
    }
    return true;
}

const char *log_redo_read(const struct lmdb_file *file, struct log_redo *out_redo)
{
    out_redo->count = 0;
    uint64_t txn_id = file->version.txn_id + 1;
    size_t offset = record_offset(txn_id, file->version.main.page_bytes);
    if (file->version.main.page_bytes < LMDB_ENV_PAGE_BYTES ||
        offset + LOG_REDO_BYTES > file->bytes ||
        !lmdb_is_readable(file->map + offset, LOG_REDO_BYTES)) {
        return "a meta page is too short or cannot be read";
    }

    /* A record that is torn, or is left from an earlier transaction, is no defect. */
    const uint8_t *record = memcpy(out_redo->record, file->map + offset, LOG_REDO_BYTES);
    size_t length = get_u32(record + LENGTH_AT);
    if (length <= HEADER_BYTES || length > LOG_REDO_BYTES) return NULL;
    if (get_u64(record) != record_checksum(record, length)) return NULL;
    if (get_u64(record + TXN_ID_AT) != txn_id) return NULL;

    return decode_entries(out_redo, length) ? NULL : "the redo record is malformed";
}

/* ---- recovering ---- */

/* Returns whether all entries of the record continue their logs, as a commit would assert. */
static bool continues_logs(struct log_store *store)
{
    struct raft_base ends[LOG_STORE_GROUPS_MAX];
    for (uint32_t i = 0; i < store->pending_groups_count; i++) {
        const struct log_state *state = &store->groups[i].durable;
        ends[i] = (struct raft_base){
            .index = state->last_index, .term = state->last_term, .hash = state->last_hash};
    }

    for (uint32_t i = 0; i < store->redo.count; i++) {
        const struct log_redo_entry *entry = &store->redo.entries[i];
        const struct log_group *group = log_store_find(store, entry->header.group);
        if (group == NULL || group->durable.replica.is_gone) return false;
        if (entry->header.term > group->durable.hard_state.term) return false;

        /* A salvaging store knows only the last index, and checks an entry when it is read. */
        struct raft_base *end = &ends[group - store->groups];
        bool is_next = store->is_salvaging ? entry->header.index == ++end->index
                                           : log_entry_extend(end, &entry->header, entry->bytes);
        if (!is_next) return false;
    }
    return true;
}

/* Durably erases all records except an intact record of the next transaction. Their commits were
 * never acknowledged, but their transaction ids will be used again. Even a torn record could
 * become intact, together with some sectors of a later record.
 *
 * lmdb_env_settle() must have run before: while the newest meta page is only in the page cache,
 * the disk needs the record in the other meta page. */
static enum tl_err erase_unused(const struct log_store *store, struct tl_fault *fault)
{
    int rc = erase_record(store, store->txn_id + 2);
    if (rc == 0 && store->redo.count == 0) rc = erase_record(store, store->txn_id + 1);
    if (rc == 0 && fdatasync(store->fd) != 0) rc = errno;
    return rc == 0 ? TL_OK
                   : log_store_fail(store, rc, "erasing redo records", UINT32_MAX, 0, fault);
}

/* Commits the record's entries with both flushes. An acknowledged commit has allocated the disk
 * space, so this commit uses the same databases, and neither drains nor deletes. */
static enum tl_err commit_entries(struct log_store *store, struct tl_fault *fault)
{
    struct buf *entries[LOG_REDO_ENTRIES_MAX];
    struct log_op ops[LOG_REDO_ENTRIES_MAX];
    uint32_t count = store->redo.count;
    for (uint32_t i = 0; i < count; i++) {
        const struct log_redo_entry *entry = &store->redo.entries[i];
        entries[i] = buf_copy(entry->bytes);
        ops[i] = (struct log_op){.group = entry->header.group,
                                 .entries = &entries[i],
                                 .entries_count = 1,
                                 .may_use_tail = entry->is_in_tail};
    }
    store->redo.count = 0;

    store->tail.limit_bytes = UINT64_MAX;
    enum tl_err err = log_store_commit(store, ops, count, fault);
    log_tail_draw_limit(&store->tail);

    for (uint32_t i = 0; i < count; i++) buf_release(entries[i]);
    return err;
}

enum tl_err log_redo_recover(struct log_store *store, struct tl_fault *fault)
{
    struct lmdb_file file;
    enum tl_err err = lmdb_file_open(store->dir, UINT32_MAX, &file, fault);
    if (err != TL_OK) return err;
    const char *defect = log_redo_read(&file, &store->redo);
    lmdb_file_close(&file);
    if (defect == NULL && !continues_logs(store))
        defect = "the redo record does not continue the log";

    store->is_redo_damaged = defect != NULL;
    if (defect != NULL && !store->is_salvaging)
        return log_store_corrupt(store, UINT32_MAX, 0, defect, fault);
    if (store->is_read_only) return TL_OK;

    err = erase_unused(store, fault);
    return err == TL_OK && store->redo.count > 0 ? commit_entries(store, fault) : err;
}
