/* fuzz_backup.c - fuzzes the reader of backup files.
 *
 * The input is a backup without its final SHA-256 hash, which this target appends. All other
 * checksums are zero (zero_hash.c). If the reader accepts a backup, the second pass of a restore
 * must return the same items in key order, and the writer must reproduce the file. The journals
 * are decoded and judged.
 */

#include "fuzz.h"

#include <openssl/sha.h>
#include <stdlib.h>

#include "trilith/backup/backup_file.h"
#include "trilith/backup/cut.h"

/* The size of the backup reader's chunk buffers while fuzzing. Every fuzz input is smaller. */
#define SMALL_CHUNK_BYTES (16u * 1024u)

struct buf *__real_buf_create(size_t capacity);
struct buf *__wrap_buf_create(size_t capacity);

/* Shrinks the backup reader's buffers, because AddressSanitizer allocates megabytes slowly. */
struct buf *__wrap_buf_create(size_t capacity)
{
    return __real_buf_create(capacity == SNAPSHOT_CHUNK_BYTES_MAX ? SMALL_CHUNK_BYTES : capacity);
}

struct totals {
    uint64_t items_count;
    uint64_t bytes;
};

/* Reads all items of a backup and adds up their sizes. Returns the reader's first error. */
static enum tl_err read_items(struct backup_reader *reader, bool expects_key_order,
                              struct totals *totals)
{
    uint8_t space[ENV_KEY_BYTES_MAX];
    struct bytes previous = bytes_make(space, 0);
    for (;;) {
        struct backup_item item;
        bool is_end;
        enum tl_err err = backup_reader_next(reader, &item, &is_end);
        if (err != TL_OK || is_end) return err;
        TL_ASSERT((backup_reader_summary(reader)->head.groups >> item.group & 1) != 0);
        if (expects_key_order) TL_ASSERT(bytes_compare(previous, item.env_key) <= 0);
        memcpy(space, item.env_key.data, item.env_key.count);
        previous.count = item.env_key.count;
        totals->items_count++;
        totals->bytes += item.env_key.count + item.value.count;
    }
}

/* Passes the chunks of a valid backup to the writer, which must produce the same file. */
static void expect_same_file(const struct backup_head *head, struct bytes file)
{
    char *copy;
    size_t copy_bytes;
    FILE *out = open_memstream(&copy, &copy_bytes);
    TL_ASSERT(out != NULL);
    struct backup_writer *writer = backup_writer_create(out, head);
    struct reader chunks = reader_make(bytes_skip(file, BACKUP_HEAD_BYTES));
    while (reader_left(&chunks) > BACKUP_HASH_BYTES) {
        TL_ASSERT(backup_writer_add(writer, read_block(&chunks)) == TL_OK);
    }
    TL_ASSERT(backup_writer_finish(writer) == TL_OK);
    backup_writer_destroy(writer);
    TL_ASSERT(fclose(out) == 0);
    TL_ASSERT(bytes_equal(file, bytes_make(copy, copy_bytes)));
    free(copy);
}

/* Judges the valid journals, each of which also serves as an older copy of the next group. */
static void judge_journals(const struct backup_summary *summary)
{
    struct journal journals[BACKUP_GROUPS_MAX] = {};
    struct cut cut = {.checkpoint = journals};
    for (raft_group group = 0; group < BACKUP_GROUPS_MAX; group++) {
        struct journal *journal = &journals[group];
        const struct buf *source = summary->journals[group];
        if (source == NULL || !journal_decode(buf_bytes(source), journal)) continue;
        struct buf *encoded = journal_encode(journal);
        TL_ASSERT(bytes_equal(buf_bytes(encoded), buf_bytes(source)));
        buf_release(encoded);

        struct cut_copy *copy = &cut.tablets[group];
        *copy = (struct cut_copy){&summary->states[group], journal};
        if (cut_is_final(copy, 1)) cut.final |= 1u << group;
        if (group > 0 && copy[-1].journal != NULL && !cut_has_forked(*copy, copy[-1]))
            journal_join(journal, copy[-1].journal);
    }
    cut_judge(&cut);
    cut_clear(&cut);
    for (size_t i = 0; i < BACKUP_GROUPS_MAX; i++) journal_clear(&journals[i]);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct buf *file = buf_create(size + BACKUP_HASH_BYTES);
    memcpy(file->data, data, size);
    SHA256(data, size, file->data + size);
    file->count = file->capacity;
    FILE *in = fmemopen(file->data, file->count, "r");
    TL_ASSERT(in != NULL);
    struct backup_reader *reader = backup_reader_create(in);
    const struct backup_summary *summary = backup_reader_summary(reader);
    struct totals first = {}, second = {};
    if (backup_reader_begin(reader) == TL_OK && read_items(reader, false, &first) == TL_OK) {
        TL_ASSERT(summary->bytes == file->count);
        TL_ASSERT(backup_keys_count(summary) <= first.items_count);
        judge_journals(summary);
        backup_reader_begin_merge(reader, 0, summary->head.groups);
        TL_ASSERT(read_items(reader, true, &second) == TL_OK);
        TL_ASSERT(first.items_count == second.items_count && first.bytes == second.bytes);
        /* A backup that lists lost key ranges cannot be reproduced exactly, because the reader
         * merges those ranges. The copy would also lack the journals. */
        if (!summary->head.is_partial && !summary->head.has_journals)
            expect_same_file(&summary->head, buf_bytes(file));
    } else {
        TL_ASSERT(summary->reason[0] != '\0');
    }
    backup_reader_destroy(reader);
    TL_ASSERT(fclose(in) == 0);
    buf_release(file);
    return 0;
}
