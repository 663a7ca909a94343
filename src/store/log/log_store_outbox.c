/* log_store_outbox.c - the outbox (outbox.h) on the disk: a database of the log env.
 *
 * The head has one key, and each entry has up to two: one for the entry itself, and one for the
 * revision that it follows, written when the preceding entry was executed. So a large entry is
 * never written twice.
 */

#include "log_store_internal.h"

#include "trilith/base/codec.h"

#define HEAD_KEY 0u
#define HEAD_BYTES 16u /* size of the head, excluding its send notes (at least one) */
#define SEND_BYTES 16u
#define ENTRY_BYTES 40u /* size of an entry, excluding its command */
#define MOVE_BYTES 16u

static uint64_t key_of_entry(uint64_t number)
{
    return 2 * number;
}

static uint64_t key_of_move(uint64_t number)
{
    return 2 * number + 1;
}

/* Returns the checksum of an outbox record, which covers the key, the fields and the command. */
static uint64_t checksum(uint64_t key, const uint8_t *fields, size_t fields_bytes,
                         struct bytes command)
{
    uint8_t prefix[8];
    put_u64(prefix, key);
    const struct bytes parts[] = {
        bytes_make(prefix, sizeof prefix),
        bytes_make(fields, fields_bytes),
        command,
    };
    return hash_parts(parts, TL_COUNT_OF(parts)).low;
}

static bool is_intact(uint64_t key, struct bytes record, size_t head_bytes)
{
    if (record.count < head_bytes) return false;
    size_t fields_bytes = head_bytes - 8;
    return get_u64(record.data + fields_bytes) ==
           checksum(key, record.data, fields_bytes, bytes_skip(record, head_bytes));
}

/* ---- writing ---- */

static enum tl_err put(const struct log_commit *commit, uint64_t key, const uint8_t *head,
                       size_t head_bytes, struct bytes command)
{
    TL_ASSERT(commit->store->has_outbox); /* open_database() has been called */
    MDB_val mdb_key = {.mv_size = sizeof key, .mv_data = &key};
    MDB_val value = {.mv_size = head_bytes + command.count};
    int rc = mdb_put(commit->txn, commit->store->dbi_outbox, &mdb_key, &value, MDB_RESERVE);
    if (rc != MDB_SUCCESS) return log_commit_fail(commit, rc, "writing the outbox", 0);
    memcpy(value.mv_data, head, head_bytes);
    if (command.count > 0) {
        memcpy((uint8_t *)value.mv_data + head_bytes, command.data, command.count);
    }
    return TL_OK;
}

static enum tl_err put_head(const struct log_commit *commit, const struct outbox_head *head)
{
    uint8_t bytes[HEAD_BYTES + OUTBOX_SENDS_MAX * SEND_BYTES] = {};
    put_u64(bytes, head->number);
    for (uint32_t i = 0; i < head->sends_count; i++) {
        /* a send note refers to an assigned entry number */
        TL_ASSERT(head->sends[i].number <= head->number);
        put_u64(bytes + 8 + i * SEND_BYTES, head->sends[i].number);
        put_u64(bytes + 16 + i * SEND_BYTES, head->sends[i].records_next);
    }
    size_t fields_bytes = 8 + TL_MAX(head->sends_count, 1u) * SEND_BYTES;
    put_u64(bytes + fields_bytes, checksum(HEAD_KEY, bytes, fields_bytes, bytes_make(NULL, 0)));
    return put(commit, HEAD_KEY, bytes, fields_bytes + 8, bytes_make(NULL, 0));
}

static enum tl_err put_entry(const struct log_commit *commit, const struct outbox_entry *entry)
{
    TL_ASSERT(entry->number > 0); /* number 0 would collide with HEAD_KEY */
    TL_ASSERT(entry->previous < entry->number);
    uint8_t bytes[ENTRY_BYTES];
    uint64_t key = key_of_entry(entry->number);
    struct bytes command = entry_payload(entry->buf);
    put_u32(bytes, entry->group);
    put_u32(bytes + 4, 0);
    put_u64(bytes + 8, entry->previous);
    put_u64(bytes + 16, entry->revision);
    put_u64(bytes + 24, entry->time_us);
    put_u64(bytes + 32, checksum(key, bytes, 32, command));
    return put(commit, key, bytes, sizeof bytes, command);
}

static enum tl_err put_move(const struct log_commit *commit, const struct outbox_op *op)
{
    TL_ASSERT(op->moved > op->removed); /* the moved entry follows the removed entry */
    uint8_t bytes[MOVE_BYTES];
    uint64_t key = key_of_move(op->moved);
    put_u64(bytes, op->revision);
    put_u64(bytes + 8, checksum(key, bytes, 8, bytes_make(NULL, 0)));
    return put(commit, key, bytes, sizeof bytes, bytes_make(NULL, 0));
}

static enum tl_err remove_entry(const struct log_commit *commit, uint64_t number)
{
    uint64_t key = key_of_entry(number);
    MDB_val mdb_key = {.mv_size = sizeof key, .mv_data = &key};
    int rc = mdb_del(commit->txn, commit->store->dbi_outbox, &mdb_key, NULL);
    if (rc != MDB_SUCCESS) return log_commit_fail(commit, rc, "deleting from the outbox", number);
    key = key_of_move(number);
    rc = mdb_del(commit->txn, commit->store->dbi_outbox, &mdb_key, NULL);
    if (rc == MDB_SUCCESS || rc == MDB_NOTFOUND) return TL_OK; /* the move record is optional */
    return log_commit_fail(commit, rc, "deleting from the outbox", number);
}

enum tl_err log_commit_outbox(const struct log_commit *commit, const struct outbox_op *op)
{
    TL_ASSERT(commit->group == NULL); /* so that errors are not attributed to a group */
    TL_ASSERT(op->removed <= op->head.number);
    struct log_store *store = commit->store;
    enum tl_err err = log_commit_create_database(commit, LOG_STORE_NAME_OUTBOX, &store->has_outbox,
                                                 &store->dbi_outbox);
    const struct outbox_entry *entry = op->added;
    for (uint32_t i = 0; i < op->added_count && err == TL_OK; i++) {
        /* never read the last entry's `next`, which the loop thread may write */
        if (i > 0) entry = entry->next;
        err = put_entry(commit, entry);
    }
    if (err == TL_OK && op->removed != 0) err = remove_entry(commit, op->removed);
    if (err == TL_OK && op->moved != 0) err = put_move(commit, op);
    return err == TL_OK ? put_head(commit, &op->head) : err;
}

/* ---- reading ---- */

static enum tl_err load_head(struct bytes record, struct outbox *outbox)
{
    bool has_size = record.count > HEAD_BYTES && (record.count - HEAD_BYTES) % SEND_BYTES == 0 &&
                    record.count <= HEAD_BYTES + OUTBOX_SENDS_MAX * SEND_BYTES;
    if (!has_size || !is_intact(HEAD_KEY, record, record.count)) return TL_ERR_CORRUPT;
    outbox->head = (struct outbox_head){.number = get_u64(record.data)};
    for (size_t at = 8; at + 8 < record.count; at += SEND_BYTES) {
        const struct outbox_send send = {get_u64(record.data + at), get_u64(record.data + at + 8)};
        if (send.number != 0) outbox_set_send(outbox, send);
    }
    return TL_OK;
}

static enum tl_err load_entry(uint64_t key, struct bytes record, struct outbox *outbox)
{
    if (!is_intact(key, record, ENTRY_BYTES)) return TL_ERR_CORRUPT;
    const struct outbox_entry fields = {
        .number = key / 2,
        .group = get_u32(record.data),
        .previous = get_u64(record.data + 8),
        .revision = get_u64(record.data + 16),
        .time_us = get_u64(record.data + 24),
    };
    struct bytes command = bytes_skip(record, ENTRY_BYTES);
    struct buf *buf = entry_create(ENTRY_COMMAND, command.count);
    if (command.count > 0) memcpy(buf->data + ENTRY_HEADER_BYTES, command.data, command.count);
    return outbox_restore(outbox, &fields, buf);
}

/* Loads a move record, which directly follows its entry and gives that entry a new row revision to
 * follow. */
static enum tl_err load_move(uint64_t key, struct bytes record, struct outbox *outbox)
{
    bool is_valid = record.count == MOVE_BYTES && is_intact(key, record, MOVE_BYTES) &&
                    outbox->last != NULL && outbox->last->number == key / 2;
    if (!is_valid) return TL_ERR_CORRUPT;
    outbox->last->previous = 0;
    outbox->last->revision = get_u64(record.data);
    return TL_OK;
}

static enum tl_err load_record(const MDB_val *mdb_key, const MDB_val *value, struct outbox *outbox)
{
    raft_index key; /* outbox keys have the same encoding as log indexes */
    if (!log_key_index(mdb_key, &key)) return TL_ERR_CORRUPT;
    if (key == HEAD_KEY) return load_head(bytes_of_val(value), outbox);
    return key % 2 == 0 ? load_entry(key, bytes_of_val(value), outbox)
                        : load_move(key, bytes_of_val(value), outbox);
}

static enum tl_err load_all(struct log_store *store, MDB_txn *txn, struct outbox *outbox,
                            struct tl_fault *fault)
{
    MDB_cursor *cursor = NULL;
    int rc = mdb_cursor_open(txn, store->dbi_outbox, &cursor);
    if (rc != MDB_SUCCESS) {
        return log_store_fail(store, rc, "mdb_cursor_open", UINT32_MAX, 0, fault);
    }

    enum tl_err err = TL_OK;
    MDB_val key;
    MDB_val value;
    while (err == TL_OK && (rc = mdb_cursor_get(cursor, &key, &value, MDB_NEXT)) == MDB_SUCCESS) {
        err = load_record(&key, &value, outbox);
        if (err != TL_OK) {
            err = log_store_corrupt(store, UINT32_MAX, 0, "a record of the outbox fails its check",
                                    fault);
        }
    }
    mdb_cursor_close(cursor);
    if (err == TL_OK && rc != MDB_NOTFOUND) {
        err = log_store_fail(store, rc, "reading the outbox", UINT32_MAX, 0, fault);
    }

    /* An entry is removed together with its send note, so a note without an entry means damage. */
    for (uint32_t i = 0; i < outbox->head.sends_count && err == TL_OK; i++) {
        if (outbox_find(outbox, outbox->head.sends[i].number) != NULL) continue;
        err = log_store_corrupt(store, UINT32_MAX, 0,
                                "an entry that the outbox has sent is missing", fault);
    }
    return err;
}

enum tl_err log_store_outbox(struct log_store *store, struct outbox *out_outbox,
                             struct tl_fault *out_fault)
{
    TL_ASSERT(out_outbox->count == 0);
    if (!store->has_outbox) return TL_OK;
    MDB_txn *txn = NULL;
    int rc = lmdb_readers_begin(store->env, &txn);
    if (rc != MDB_SUCCESS) {
        return log_store_fail(store, rc, "mdb_txn_begin", UINT32_MAX, 0, out_fault);
    }
    (void)lmdb_map_set_current(&store->map);
    enum tl_err err = load_all(store, txn, out_outbox, out_fault);
    (void)lmdb_map_set_current(NULL);
    mdb_txn_abort(txn); /* a read transaction has nothing to commit */
    if (err != TL_OK) outbox_clear(out_outbox);
    return err;
}
