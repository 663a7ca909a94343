/* backup_file.c - see backup_file.h. */

#include "trilith/backup/backup_file.h"

#include <errno.h>
#include <inttypes.h>
#include <openssl/evp.h>
#include <stdarg.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

#include "trilith/backup/etcd_snapshot.h"
#include "trilith/base/alloc.h"
#include "trilith/base/ascii.h"
#include "trilith/store/table_sums.h"
#include "trilith/wire/formats.h"

#define MAGIC_BYTES 8u
#define AT_FORMAT 8u
#define AT_DATA_GROUPS_COUNT 12u
#define AT_CLUSTER_ID 16u
#define AT_TIME 32u
#define AT_GROUPS 40u
#define AT_CHECKSUM 48u
static_assert(AT_CHECKSUM + HASH_BYTES == BACKUP_HEAD_BYTES, "the layout fills the head");
#define LENGTH_BYTES 4u
/* The format is 1 plus the numbers of the file's optional parts. */
#define PART_LOSSES 1u
#define PART_JOURNALS 2u

/* The validation state between two chunks of a backup. */
struct position {
    raft_group group; /* the current group; BACKUP_GROUPS_MAX after the last one */
    uint32_t next;    /* the number that the next chunk must have */
    uint64_t bytes;   /* the total size of the group's chunks after chunk 0 */
    uint64_t items_count;
    struct table_sums sums;
    struct snapshot_info info; /* the content of chunk 0; valid if next > 0 */
};

/* The state that the writer and the reader have in common. */
struct stream {
    FILE *file;
    EVP_MD_CTX *hash;           /* the running SHA-256; NULL while a reader merges */
    EVP_MD_CTX *enclosure_hash; /* the SHA-256 of the enclosing file; NULL if that is not checked */
    uint64_t enclosed_end;      /* the offset at which an enclosed backup must end */
    struct position position;
    struct backup_summary summary;
    raft_index required_indexes[BACKUP_GROUPS_MAX]; /* 0 if a group may have any index */
};

struct backup_writer {
    struct stream stream;
    /* The state of the hash and the size of the file before each group that has begun. */
    EVP_MD_CTX *rewind_hashes[BACKUP_GROUPS_MAX];
    uint64_t rewind_bytes[BACKUP_GROUPS_MAX];
};

/* A cursor over one group for the merge. The first pass records where the group begins. */
struct run {
    /* The offset of the group's next chunk from the beginning of the backup. */
    uint64_t offset;
    struct hash128 id;
    struct position position;
    struct buf *chunk;
    struct reader items; /* the chunk's items after `item` */
    struct backup_item item;
};

struct backup_reader {
    struct stream stream;
    struct run runs[BACKUP_GROUPS_MAX];
    struct buf *chunk;   /* the first pass's buffer, shared by all groups */
    struct reader items; /* the items of `chunk` that have not been returned yet */
    raft_group items_group;
    bool is_merging;
    off_t start;
    uint32_t open_runs;  /* bit n is set if the run of group n has not ended */
    uint32_t spent_runs; /* bit n is set if the run of group n must advance to its next item */
};

/* ---- SHA-256 ---- */

/* The functions of libcrypto that are used here fail only if memory is exhausted. */
static EVP_MD_CTX *sha_create(void)
{
    EVP_MD_CTX *hash = EVP_MD_CTX_new();
    if (hash == NULL || EVP_DigestInit_ex(hash, EVP_sha256(), NULL) != 1) abort();
    return hash;
}

static void sha_add(EVP_MD_CTX *hash, struct bytes bytes)
{
    if (EVP_DigestUpdate(hash, bytes.data, bytes.count) != 1) abort();
}

static void sha_copy(EVP_MD_CTX *to, const EVP_MD_CTX *from)
{
    if (EVP_MD_CTX_copy_ex(to, from) != 1) abort();
}

static void sha_end(EVP_MD_CTX *hash, uint8_t out_bytes[BACKUP_HASH_BYTES])
{
    if (EVP_DigestFinal_ex(hash, out_bytes, NULL) != 1) abort();
}

/* ---- the head and the summary ---- */

uint32_t backup_all_groups(const struct backup_head *head)
{
    TL_ASSERT(head->data_groups_count <= TABLETS_COUNT);
    return (2u << head->data_groups_count) - 1;
}

static bool head_is_valid(const struct backup_head *head)
{
    return (head->data_groups_count == 1 || head->data_groups_count == TABLETS_COUNT) &&
           head->groups != 0 && (head->groups & ~backup_all_groups(head)) == 0;
}

static void head_encode(const struct backup_head *head, uint8_t at[BACKUP_HEAD_BYTES])
{
    memcpy(at, BACKUP_MAGIC, MAGIC_BYTES);
    put_u32(at + AT_FORMAT,
            1 + (head->is_partial ? PART_LOSSES : 0) + (head->has_journals ? PART_JOURNALS : 0));
    put_u32(at + AT_DATA_GROUPS_COUNT, head->data_groups_count);
    memcpy(at + AT_CLUSTER_ID, head->cluster_id.bytes, sizeof head->cluster_id.bytes);
    put_u64(at + AT_TIME, head->time_us);
    put_u64(at + AT_GROUPS, head->groups);
    hash_put(at + AT_CHECKSUM, hash_bytes(bytes_make(at, AT_CHECKSUM)));
}

static int compare_heads(const void *one, const void *other)
{
    return memcmp(one, other, BACKUP_HEAD_BYTES);
}

void backup_hash_heads(const struct backup_head *heads, uint32_t heads_count,
                       char out_text[BACKUP_HASH_TEXT_BYTES])
{
    struct buf *all = buf_create((size_t)heads_count * BACKUP_HEAD_BYTES);
    for (uint32_t i = 0; i < heads_count; i++, all->count += BACKUP_HEAD_BYTES) {
        head_encode(&heads[i], all->data + all->count);
    }
    qsort(all->data, heads_count, BACKUP_HEAD_BYTES, compare_heads);
    uint8_t sum[BACKUP_HASH_BYTES];
    EVP_MD_CTX *hash = sha_create();
    sha_add(hash, buf_bytes(all));
    sha_end(hash, sum);
    EVP_MD_CTX_free(hash);
    buf_release(all);
    hex_format(sum, sizeof sum, out_text);
}

void backup_losses_clear(struct backup_losses *losses)
{
    for (size_t i = 0; i < BACKUP_GROUPS_MAX; i++) key_ranges_clear(&losses->skipped[i]);
}

static void summary_clear(struct backup_summary *summary)
{
    backup_losses_clear(&summary->losses);
    for (size_t i = 0; i < BACKUP_GROUPS_MAX; i++) buf_release(summary->journals[i]);
    buf_release(summary->conf);
}

bool backup_parse_hex(struct bytes text, uint8_t *out_bytes, size_t count)
{
    if (text.count != 2 * count) return false;
    for (size_t i = 0; i < count; i++) {
        int high = OPENSSL_hexchar2int(text.data[2 * i]);
        int low = OPENSSL_hexchar2int(text.data[2 * i + 1]);
        if (high < 0 || low < 0) return false;
        out_bytes[i] = (uint8_t)(high << 4 | low);
    }
    return true;
}

uint64_t backup_keys_count(const struct backup_summary *summary)
{
    uint64_t count = 0;
    for (raft_group group = 1; group < BACKUP_GROUPS_MAX; group++) {
        count += summary->states[group].rows_count;
    }
    return count;
}

uint64_t backup_estimate_bytes(const struct backup_summary *summary)
{
    uint64_t bytes = 0;
    uint32_t begun_count = 0, all_count = 0;
    for (raft_group group = 1; group < BACKUP_GROUPS_MAX; group++) {
        bytes += summary->group_bytes[group];
        begun_count += summary->states[group].index > 0;
        all_count += summary->head.groups >> group & 1;
    }
    return begun_count == 0 ? 0 : TL_MAX(bytes / begun_count * all_count, summary->bytes);
}

/* ---- checks ---- */

[[gnu::format(printf, 3, 4)]] static enum tl_err fail(struct stream *stream, enum tl_err err,
                                                      const char *format, ...)
{
    va_list args;
    va_start(args, format);
    (void)vsnprintf(stream->summary.reason, sizeof stream->summary.reason, format, args);
    va_end(args);
    return err;
}

static enum tl_err fail_chunk(struct stream *stream, enum tl_err err, const char *reason)
{
    if (err == TL_ERR_OLDER_FORMAT) {
        return fail(stream, err,
                    "the backup has a format that is too old; this version reads formats %u to %u",
                    FORMATS_OLDEST, FORMATS_NEWEST);
    }
    bool is_newer = err == TL_ERR_NEWER_FORMAT;
    return fail(stream, is_newer ? err : TL_ERR_INVALID,
                "chunk %" PRIu32 " of group %" PRIu32 " is damaged%s: %s", stream->position.next,
                stream->position.group, is_newer ? " or was written by a newer version" : "",
                reason);
}

/* Moves to the first group of the file that is not below `group`. */
static void begin_group(struct stream *stream, raft_group group)
{
    while (group < BACKUP_GROUPS_MAX && (stream->summary.head.groups >> group & 1) == 0) group++;
    stream->position = (struct position){.group = group};
}

static enum tl_err check_items(struct position *position, const struct snapshot_chunk *chunk,
                               const char **out_reason)
{
    if (!hash_equal(chunk->id, position->info.id) || chunk->offset != position->bytes) {
        *out_reason = "it belongs to another snapshot";
        return TL_ERR_INVALID;
    }

    struct reader reader = reader_make(chunk->payload);
    struct bytes env_key, value;
    for (uint32_t i = 0; i < chunk->items_count; i++) {
        if (!snapshot_item_read(&reader, &env_key, &value)) break;
        enum tl_err err = table_sums_add(&position->sums, env_key, value, out_reason);
        if (err != TL_OK) return err;
    }
    if (!reader_is_done(&reader)) {
        *out_reason = "its items do not fill it exactly";
        return TL_ERR_INVALID;
    }

    position->bytes += SNAPSHOT_CHUNK_HEADER_BYTES + chunk->payload.count;
    position->items_count += chunk->items_count;
    return TL_OK;
}

/* Returns how the group differs from its chunk 0, or NULL if it does not. */
static const char *check_group(const struct position *position)
{
    const struct snapshot_info *info = &position->info;
    if (position->bytes != info->bytes || position->items_count != info->items_count) {
        return "the group does not have the size that chunk 0 has announced";
    }
    return table_sums_reason(&position->sums, &info->state);
}

/* Checks the next chunk and moves past it. An error leaves the position unchanged. */
static enum tl_err accept_chunk(struct stream *stream, struct bytes source,
                                struct snapshot_chunk *out_chunk)
{
    struct position position = stream->position;
    TL_ASSERT(position.group < BACKUP_GROUPS_MAX);
    enum tl_err err = snapshot_chunk_decode(source, out_chunk);
    if (err != TL_OK) return fail_chunk(stream, err, "its header or checksum is wrong");
    if (out_chunk->group != position.group || out_chunk->number != position.next) {
        return fail_chunk(stream, TL_ERR_INVALID, "another chunk is in its place");
    }

    const char *reason = "it does not describe a snapshot";
    err = position.next == 0 ? snapshot_info_decode(source, &position.info)
                             : check_items(&position, out_chunk, &reason);
    if (err == TL_OK && group_state_is_too_old(&position.info.state)) err = TL_ERR_OLDER_FORMAT;
    if (err != TL_OK) return fail_chunk(stream, err, reason);

    raft_index required = stream->required_indexes[position.group];
    if (required != 0 && position.info.state.index != required) {
        return fail(stream, TL_ERR_INVALID, "the snapshot is not that of the checkpoint");
    }

    /* The sizes and digests of chunk 0 can be compared only after the group's last chunk. */
    bool is_last = ++position.next == position.info.chunks_count;
    reason = is_last ? check_group(&position) : NULL;
    if (reason != NULL) return fail_chunk(stream, TL_ERR_INVALID, reason);

    if (position.group == 0 && position.next == 1) {
        buf_release(stream->summary.conf); /* The group begins again after a rewind. */
        stream->summary.conf = buf_copy(bytes_make(position.info.conf, position.info.conf_bytes));
    }
    stream->summary.states[position.group] = position.info.state;
    stream->summary.group_bytes[position.group] = position.info.bytes;
    stream->position = position;
    if (is_last) begin_group(stream, position.group + 1);
    return TL_OK;
}

/* ---- writing ---- */

struct backup_writer *backup_writer_create(FILE *out, const struct backup_head *head)
{
    TL_ASSERT(head_is_valid(head));
    struct backup_writer *writer = xcalloc(1, sizeof *writer);
    writer->stream.file = out;
    writer->stream.hash = sha_create();
    writer->stream.summary.head = *head;
    for (size_t i = 0; i < BACKUP_GROUPS_MAX; i++) writer->rewind_hashes[i] = sha_create();
    begin_group(&writer->stream, 0);
    return writer;
}

void backup_writer_set_losses(struct backup_writer *writer, struct backup_losses *losses)
{
    TL_ASSERT(writer->stream.summary.bytes == 0);
    writer->stream.summary.head.is_partial = true;
    writer->stream.summary.losses = *losses;
    *losses = (struct backup_losses){};
}

void backup_writer_set_journal(struct backup_writer *writer, raft_group group, struct buf *journal)
{
    struct backup_summary *summary = &writer->stream.summary;
    TL_ASSERT(summary->bytes == 0 && summary->head.has_journals && group < BACKUP_GROUPS_MAX);
    summary->journals[group] = journal;
}

void backup_writer_require_index(struct backup_writer *writer, raft_group group, raft_index index)
{
    TL_ASSERT(group < BACKUP_GROUPS_MAX);
    writer->stream.required_indexes[group] = index;
}

void backup_writer_destroy(struct backup_writer *writer)
{
    if (writer == NULL) return;
    summary_clear(&writer->stream.summary);
    EVP_MD_CTX_free(writer->stream.hash);
    for (size_t i = 0; i < BACKUP_GROUPS_MAX; i++) EVP_MD_CTX_free(writer->rewind_hashes[i]);
    free(writer);
}

const struct backup_summary *backup_writer_summary(const struct backup_writer *writer)
{
    return &writer->stream.summary;
}

uint64_t backup_group_bytes(struct bytes first_chunk, const struct snapshot_info *info)
{
    return (uint64_t)LENGTH_BYTES * info->chunks_count + first_chunk.count + info->bytes;
}

static bool write_hashed(struct stream *stream, struct bytes bytes)
{
    sha_add(stream->hash, bytes);
    stream->summary.bytes += bytes.count;
    return fwrite(bytes.data, 1, bytes.count, stream->file) == bytes.count;
}

static bool write_number(struct stream *stream, uint32_t number)
{
    uint8_t at[LENGTH_BYTES];
    put_u32(at, number);
    return write_hashed(stream, bytes_make(at, sizeof at));
}

static bool write_sized(struct stream *stream, struct bytes bytes)
{
    return write_number(stream, (uint32_t)bytes.count) && write_hashed(stream, bytes);
}

static bool write_losses(struct stream *stream)
{
    const struct backup_losses *losses = &stream->summary.losses;
    bool is_ok = write_number(stream, losses->truncated);
    for (raft_group group = 0; group < BACKUP_GROUPS_MAX && is_ok; group++) {
        const struct key_ranges *ranges = &losses->skipped[group];
        is_ok = write_number(stream, ranges->count);
        for (uint32_t i = 0; i < ranges->count && is_ok; i++) {
            is_ok = write_sized(stream, buf_bytes(ranges->all[i].start)) &&
                    write_sized(stream, buf_bytes(ranges->all[i].end));
        }
    }
    return is_ok;
}

static bool write_journals(struct stream *stream)
{
    bool is_ok = true;
    for (raft_group group = 0; group < BACKUP_GROUPS_MAX && is_ok; group++) {
        const struct buf *journal = stream->summary.journals[group];
        is_ok = journal != NULL ? write_sized(stream, buf_bytes(journal)) : write_number(stream, 0);
    }
    return is_ok;
}

/* The head is written with the first chunk, so that a backup that cannot begin sends nothing into a
 * pipe, and the restore at its other end does not begin either. */
enum tl_err backup_writer_add(struct backup_writer *writer, struct bytes chunk)
{
    struct stream *stream = &writer->stream;
    struct snapshot_chunk decoded;
    enum tl_err err = accept_chunk(stream, chunk, &decoded);
    if (err != TL_OK) return err;
    if (stream->summary.bytes == 0) {
        uint8_t head[BACKUP_HEAD_BYTES];
        head_encode(&stream->summary.head, head);
        if (!write_hashed(stream, bytes_make(head, sizeof head))) return TL_ERR_IO;
        if (stream->summary.head.is_partial && !write_losses(stream)) return TL_ERR_IO;
        if (stream->summary.head.has_journals && !write_journals(stream)) return TL_ERR_IO;
    }
    if (decoded.number == 0) {
        sha_copy(writer->rewind_hashes[decoded.group], stream->hash);
        writer->rewind_bytes[decoded.group] = stream->summary.bytes;
    }
    return write_sized(stream, chunk) ? TL_OK : TL_ERR_IO;
}

enum tl_err backup_writer_rewind(struct backup_writer *writer, raft_group group)
{
    struct stream *stream = &writer->stream;
    TL_ASSERT(group <= stream->position.group && writer->rewind_bytes[group] > 0);
    off_t offset = (off_t)writer->rewind_bytes[group];
    if (fseeko(stream->file, offset, SEEK_SET) != 0) return TL_ERR_IO;
    if (ftruncate(fileno(stream->file), offset) != 0) return TL_ERR_IO;
    sha_copy(stream->hash, writer->rewind_hashes[group]);
    stream->summary.bytes = writer->rewind_bytes[group];
    begin_group(stream, group);
    return TL_OK;
}

enum tl_err backup_writer_finish(struct backup_writer *writer)
{
    struct stream *stream = &writer->stream;
    TL_ASSERT(stream->position.group == BACKUP_GROUPS_MAX);
    uint8_t sum[BACKUP_HASH_BYTES];
    sha_end(stream->hash, sum);
    stream->summary.bytes += sizeof sum;
    return fwrite(sum, 1, sizeof sum, stream->file) == sizeof sum ? TL_OK : TL_ERR_IO;
}

/* ---- reading ---- */

struct backup_reader *backup_reader_create(FILE *in)
{
    struct backup_reader *reader = xcalloc(1, sizeof *reader);
    reader->stream.file = in;
    reader->stream.hash = sha_create();
    reader->chunk = buf_create(SNAPSHOT_CHUNK_BYTES_MAX);
    return reader;
}

void backup_reader_destroy(struct backup_reader *reader)
{
    if (reader == NULL) return;
    summary_clear(&reader->stream.summary);
    EVP_MD_CTX_free(reader->stream.hash);
    EVP_MD_CTX_free(reader->stream.enclosure_hash);
    buf_release(reader->chunk);
    for (size_t i = 0; i < TL_COUNT_OF(reader->runs); i++) buf_release(reader->runs[i].chunk);
    free(reader);
}

const struct backup_summary *backup_reader_summary(const struct backup_reader *reader)
{
    return &reader->stream.summary;
}

static enum tl_err read_plain(struct stream *stream, uint8_t *at, size_t count)
{
    size_t read_count = fread(at, 1, count, stream->file);
    stream->summary.bytes += read_count;
    if (stream->enclosure_hash != NULL) sha_add(stream->enclosure_hash, bytes_make(at, read_count));
    if (read_count == count) return TL_OK;
    if (ferror(stream->file) != 0) return fail(stream, TL_ERR_IO, "%s", strerror(errno));
    return fail(stream, TL_ERR_INVALID,
                "the backup is truncated or damaged: it ends after %" PRIu64
                " bytes, before its final checksum",
                stream->summary.bytes);
}

static enum tl_err read_hashed(struct stream *stream, uint8_t *at, size_t count)
{
    enum tl_err err = read_plain(stream, at, count);
    if (err == TL_OK && stream->hash != NULL) sha_add(stream->hash, bytes_make(at, count));
    return err;
}

/* Reads a number of the losses or the journals, which must be in [least, most]. */
static enum tl_err read_number(struct stream *stream, uint32_t least, uint32_t most,
                               uint32_t *out_number)
{
    uint8_t at[LENGTH_BYTES] = {};
    enum tl_err err = read_hashed(stream, at, sizeof at);
    uint32_t number = get_u32(at);
    bool is_valid = number >= least && number <= most;
    *out_number = is_valid ? number : least;
    if (err != TL_OK || is_valid) return err;
    return fail(stream, TL_ERR_INVALID, "the list of skipped ranges or of journals is damaged");
}

static enum tl_err read_range(struct stream *stream, struct key_ranges *ranges)
{
    uint8_t bounds[2][KEY_BOUND_BYTES_MAX];
    uint32_t counts[2];
    for (size_t i = 0; i < 2; i++) {
        enum tl_err err = read_number(stream, 1, KEY_BOUND_BYTES_MAX, &counts[i]);
        if (err == TL_OK) err = read_hashed(stream, bounds[i], counts[i]);
        if (err != TL_OK) return err;
    }
    key_ranges_add(ranges, (enum env_key_kind)bounds[0][0], bytes_make(bounds[0], counts[0]),
                   bytes_make(bounds[1], counts[1]));
    return TL_OK;
}

static enum tl_err read_losses(struct stream *stream)
{
    struct backup_losses *losses = &stream->summary.losses;
    enum tl_err err = read_number(stream, 0, stream->summary.head.groups, &losses->truncated);
    for (raft_group group = 0; group < BACKUP_GROUPS_MAX && err == TL_OK; group++) {
        uint32_t count;
        err = read_number(stream, 0, KEY_RANGES_MAX, &count);
        for (uint32_t i = 0; i < count && err == TL_OK; i++) {
            err = read_range(stream, &losses->skipped[group]);
        }
    }
    return err;
}

static enum tl_err read_journals(struct stream *stream)
{
    enum tl_err err = TL_OK;
    for (raft_group group = 0; group < BACKUP_GROUPS_MAX && err == TL_OK; group++) {
        uint32_t count;
        err = read_number(stream, 0, JOURNAL_BYTES_MAX, &count);
        if (err != TL_OK || count == 0) continue;
        struct buf *journal = stream->summary.journals[group] = buf_create(count);
        journal->count = count;
        err = read_hashed(stream, journal->data, count);
    }
    return err;
}

/* Returns a phrase that completes "the file is", if these first bytes are compressed or encrypted.
 * Otherwise returns NULL. */
static const char *describe_wrapper(const uint8_t head[BACKUP_HEAD_BYTES])
{
    static const struct {
        const char *magic;
        const char *description;
    } kinds[] = {
        {"\x28\xb5\x2f\xfd", "compressed with zstd, and may be a backup"},
        {"age-encryption.org/", "encrypted with age, and may be a backup"},
        {"-----BEGIN AGE ENCRYPTED FILE-----", "encrypted with age, and may be a backup"},
    };
    for (size_t i = 0; i < TL_COUNT_OF(kinds); i++) {
        if (bytes_have_prefix(bytes_make(head, BACKUP_HEAD_BYTES), bytes_of(kinds[i].magic)))
            return kinds[i].description;
    }
    return NULL;
}

/* Refuses an input that does not begin like a backup. backup_file_recognize() does not know gzip,
 * which the archive never uses, and which an input of import may have. */
static enum tl_err refuse_foreign(struct stream *stream, const uint8_t head[BACKUP_HEAD_BYTES])
{
    const bool is_gzip = head[0] == 0x1f && head[1] == 0x8b;
    const char *wrapper = is_gzip ? "compressed with gzip" : describe_wrapper(head);
    if (wrapper != NULL) {
        return fail(stream, TL_ERR_FOREIGN,
                    "this is not a backup as it stands: it is %s; unpack it first, or pipe it "
                    "into the source -",
                    wrapper);
    }
    return fail(stream, TL_ERR_FOREIGN, "%s; expected the output of trilith backup",
                stream->summary.bytes == 0 ? "the input is empty" : "this is not a backup");
}

/* Reads up to an offset of the input, and discards the bytes. */
static enum tl_err skip_to(struct backup_reader *reader, uint64_t offset)
{
    struct stream *stream = &reader->stream;
    enum tl_err err = TL_OK;
    while (stream->summary.bytes < offset && err == TL_OK) {
        err = read_plain(stream, reader->chunk->data,
                         (size_t)TL_MIN(offset - stream->summary.bytes, reader->chunk->capacity));
    }
    return err;
}

/* Reads up to the backup that follows etcd's database. `head` has the first bytes of the input. */
static enum tl_err enter_enclosure(struct backup_reader *reader,
                                   const uint8_t head[BACKUP_HEAD_BYTES])
{
    struct stream *stream = &reader->stream;
    uint8_t start[ETCD_SNAPSHOT_START_BYTES];
    memcpy(start, head, BACKUP_HEAD_BYTES);
    enum tl_err err =
        read_plain(stream, start + BACKUP_HEAD_BYTES, sizeof start - BACKUP_HEAD_BYTES);
    if (err != TL_OK) return err;
    if (!etcd_snapshot_is_ours(start)) {
        return fail(stream, TL_ERR_FOREIGN,
                    "this is a snapshot of etcd without a backup of Trilith; restore it into a "
                    "temporary etcd with `etcdutl snapshot restore`, and save that with `trilith "
                    "backup --etcd URL FILE`");
    }
    stream->summary.is_enclosed = true;
    stream->summary.is_secured = etcd_snapshot_is_secured(start);

    uint8_t length[sizeof(uint64_t)] = {};
    err = skip_to(reader, get_u64(start + ETCD_DB_AT_PAGES_COUNT) * ETCD_DB_PAGE_BYTES);
    if (err == TL_OK) err = read_plain(stream, length, sizeof length);
    stream->enclosed_end = stream->summary.bytes + get_u64(length);
    return err;
}

/* Reads the bytes of the head, which may follow a database of etcd, and checks their magic. */
static enum tl_err read_head(struct backup_reader *reader, uint8_t out_head[BACKUP_HEAD_BYTES])
{
    struct stream *stream = &reader->stream;
    enum tl_err err = read_plain(stream, out_head, BACKUP_HEAD_BYTES);
    bool is_backup = memcmp(out_head, BACKUP_MAGIC, MAGIC_BYTES) == 0;
    if (err == TL_OK && !is_backup && get_u32(out_head + ETCD_DB_AT_MAGIC) == ETCD_DB_MAGIC) {
        err = enter_enclosure(reader, out_head);
        if (err == TL_OK) err = read_plain(stream, out_head, BACKUP_HEAD_BYTES);
        if (err == TL_OK && memcmp(out_head, BACKUP_MAGIC, MAGIC_BYTES) != 0)
            return fail(stream, TL_ERR_INVALID,
                        "the file is damaged: no backup follows etcd's part");
    } else if (err != TL_ERR_IO && !is_backup) {
        /* This applies after a short read too, so that a short foreign file is not reported as a
         * truncated backup. */
        return refuse_foreign(stream, out_head);
    } else {
        EVP_MD_CTX_free(TL_TAKE(&stream->enclosure_hash));
    }
    sha_add(stream->hash, bytes_make(out_head, BACKUP_HEAD_BYTES));
    return err;
}

void backup_reader_check_enclosure(struct backup_reader *reader)
{
    TL_ASSERT(reader->stream.summary.bytes == 0 && reader->stream.enclosure_hash == NULL);
    reader->stream.enclosure_hash = sha_create();
}

enum tl_err backup_reader_begin(struct backup_reader *reader)
{
    struct stream *stream = &reader->stream;
    TL_ASSERT(stream->summary.bytes == 0);
    uint8_t at[BACKUP_HEAD_BYTES] = {};
    enum tl_err err = read_head(reader, at);
    if (err != TL_OK) return err;

    /* Every format has the checksum in this place. It is checked first, so that damage is not
     * reported as a newer format. */
    if (!hash_equal(hash_get(at + AT_CHECKSUM), hash_bytes(bytes_make(at, AT_CHECKSUM)))) {
        return fail(stream, TL_ERR_INVALID, "the head is damaged: its checksum is wrong");
    }
    uint32_t format = get_u32(at + AT_FORMAT);
    if (format > BACKUP_FORMAT_NEWEST) {
        return fail(stream, TL_ERR_NEWER_FORMAT,
                    "a newer version has written this backup in format %" PRIu32
                    "; this version reads format %u",
                    format, BACKUP_FORMAT_NEWEST);
    }

    struct backup_head head = {.time_us = get_u64(at + AT_TIME),
                               .data_groups_count = get_u32(at + AT_DATA_GROUPS_COUNT),
                               .groups = get_u32(at + AT_GROUPS),
                               .is_partial = ((format - 1) & PART_LOSSES) != 0,
                               .has_journals = ((format - 1) & PART_JOURNALS) != 0};
    memcpy(head.cluster_id.bytes, at + AT_CLUSTER_ID, sizeof head.cluster_id.bytes);
    if (format == 0 || get_u64(at + AT_GROUPS) != head.groups || !head_is_valid(&head)) {
        return fail(stream, TL_ERR_INVALID, "the head is damaged: its format or groups are wrong");
    }

    stream->summary.head = head;
    begin_group(stream, 0);
    if (head.is_partial) err = read_losses(stream);
    return err == TL_OK && head.has_journals ? read_journals(stream) : err;
}

/* Reads the zeros and the hash that follow an enclosed backup. */
static enum tl_err leave_enclosure(struct backup_reader *reader)
{
    struct stream *stream = &reader->stream;
    if (stream->summary.bytes != stream->enclosed_end)
        return fail(stream, TL_ERR_INVALID, "the file is damaged: its backup has another length");
    enum tl_err err = skip_to(reader, etcd_snapshot_hashed_bytes(stream->enclosed_end));
    if (err != TL_OK) return err;

    uint8_t stored[BACKUP_HASH_BYTES], computed[BACKUP_HASH_BYTES];
    const bool is_checked = stream->enclosure_hash != NULL;
    if (is_checked) sha_end(stream->enclosure_hash, computed);
    EVP_MD_CTX_free(TL_TAKE(&stream->enclosure_hash));
    err = read_plain(stream, stored, sizeof stored);
    if (err != TL_OK || !is_checked || memcmp(stored, computed, sizeof stored) == 0) return err;
    return fail(stream, TL_ERR_INVALID,
                "etcd's part of the file is damaged: the SHA-256 hash is wrong; Trilith can still "
                "restore the file");
}

static enum tl_err read_end(struct backup_reader *reader)
{
    struct stream *stream = &reader->stream;
    uint8_t stored[BACKUP_HASH_BYTES], computed[BACKUP_HASH_BYTES];
    enum tl_err err = read_plain(stream, stored, sizeof stored);
    if (err != TL_OK) return err;
    sha_end(stream->hash, computed);
    if (memcmp(stored, computed, sizeof stored) != 0) {
        return fail(stream, TL_ERR_INVALID, "the backup is damaged: its SHA-256 hash is wrong");
    }
    if (stream->summary.is_enclosed) err = leave_enclosure(reader);
    if (err != TL_OK) return err;
    if (getc(stream->file) != EOF) {
        return fail(stream, TL_ERR_INVALID,
                    "the backup should end after %" PRIu64 " bytes, but more data follows",
                    stream->summary.bytes);
    }
    return ferror(stream->file) != 0 ? fail(stream, TL_ERR_IO, "%s", strerror(errno)) : TL_OK;
}

static enum tl_err read_chunk(struct stream *stream, struct buf *buffer,
                              struct snapshot_chunk *out_chunk)
{
    uint8_t length[LENGTH_BYTES];
    enum tl_err err = read_hashed(stream, length, sizeof length);
    if (err != TL_OK) return err;
    uint32_t count = get_u32(length);
    if (count > buffer->capacity) {
        return fail_chunk(stream, TL_ERR_INVALID, "its length exceeds the limit");
    }
    err = read_hashed(stream, buffer->data, count);
    if (err != TL_OK) return err;
    buffer->count = count;
    return accept_chunk(stream, buf_bytes(buffer), out_chunk);
}

enum tl_err backup_reader_next_chunk(struct backup_reader *reader, struct bytes *out_chunk)
{
    *out_chunk = bytes_make(NULL, 0);
    if (reader->stream.position.group == BACKUP_GROUPS_MAX) return read_end(reader);
    struct snapshot_chunk chunk;
    enum tl_err err = read_chunk(&reader->stream, reader->chunk, &chunk);
    if (err == TL_OK) *out_chunk = buf_bytes(reader->chunk);
    return err;
}

/* Returns a reader for the chunk's items. Chunk 0 has none. */
static struct reader items_of(const struct snapshot_chunk *chunk)
{
    return reader_make(chunk->number > 0 ? chunk->payload : bytes_make(NULL, 0));
}

static void read_item(struct reader *items, raft_group group, struct backup_item *out_item)
{
    out_item->group = group;
    bool is_item = snapshot_item_read(items, &out_item->env_key, &out_item->value);
    TL_ASSERT(is_item); /* accept_chunk() has checked the items. */
}

static enum tl_err next_in_file(struct backup_reader *reader, struct backup_item *out_item,
                                bool *out_is_end)
{
    struct stream *stream = &reader->stream;
    while (reader_left(&reader->items) == 0) {
        *out_is_end = stream->position.group == BACKUP_GROUPS_MAX;
        if (*out_is_end) return read_end(reader);

        uint64_t offset = stream->summary.bytes;
        struct snapshot_chunk chunk;
        enum tl_err err = read_chunk(stream, reader->chunk, &chunk);
        if (err != TL_OK) return err;
        /* Remember where the group begins, for the second pass. */
        if (chunk.number == 0) {
            reader->runs[chunk.group] =
                (struct run){.offset = offset, .id = chunk.id, .position = {.group = chunk.group}};
        }
        reader->items = items_of(&chunk);
        reader->items_group = chunk.group;
    }

    read_item(&reader->items, reader->items_group, out_item);
    return TL_OK;
}

/* Reads the next chunk of a run in the second pass. A snapshot's id covers the digests of its
 * items, and accept_chunk() checks these digests. So a file that was damaged or replaced since the
 * first pass is refused, at the latest with the group's last chunk. */
static enum tl_err read_run(struct backup_reader *reader, struct run *run)
{
    struct stream *stream = &reader->stream;
    if (fseeko(stream->file, reader->start + (off_t)run->offset, SEEK_SET) != 0) {
        return fail(stream, TL_ERR_IO, "%s", strerror(errno));
    }
    if (run->chunk == NULL) run->chunk = buf_create(SNAPSHOT_CHUNK_BYTES_MAX);

    /* All runs share the stream, so its checks continue from this run's position. */
    uint64_t bytes_before = stream->summary.bytes;
    stream->position = run->position;
    struct snapshot_chunk chunk = {};
    enum tl_err err = read_chunk(stream, run->chunk, &chunk);
    if (err == TL_ERR_IO) return err;
    if (err != TL_OK || !hash_equal(chunk.id, run->id)) {
        return fail(stream, TL_ERR_INVALID, "the file has changed since it was verified");
    }

    run->offset += stream->summary.bytes - bytes_before;
    run->position = stream->position;
    run->items = items_of(&chunk);
    return TL_OK;
}

/* Moves a run to its next item, or ends the run. */
static enum tl_err advance_run(struct backup_reader *reader, raft_group group)
{
    struct run *run = &reader->runs[group];
    while (reader_left(&run->items) == 0) {
        if (run->position.group != group) {
            reader->open_runs &= ~(1u << group);
            return TL_OK;
        }
        enum tl_err err = read_run(reader, run);
        if (err != TL_OK) return err;
    }
    read_item(&run->items, group, &run->item);
    return TL_OK;
}

static enum tl_err next_by_key(struct backup_reader *reader, struct backup_item *out_item,
                               bool *out_is_end)
{
    const struct backup_item *least = NULL;
    for (raft_group group = 0; group < BACKUP_GROUPS_MAX; group++) {
        enum tl_err err =
            (reader->spent_runs >> group & 1) != 0 ? advance_run(reader, group) : TL_OK;
        if (err != TL_OK) return err;
        if ((reader->open_runs >> group & 1) == 0) continue;
        const struct backup_item *item = &reader->runs[group].item;
        if (least == NULL || bytes_compare(item->env_key, least->env_key) < 0) least = item;
    }
    *out_is_end = least == NULL;
    reader->spent_runs = least != NULL ? 1u << least->group : 0;
    if (least != NULL) *out_item = *least;
    return TL_OK;
}

enum tl_err backup_reader_next(struct backup_reader *reader, struct backup_item *out_item,
                               bool *out_is_end)
{
    TL_ASSERT(reader->stream.summary.head.groups != 0);
    *out_is_end = false;
    return reader->is_merging ? next_by_key(reader, out_item, out_is_end)
                              : next_in_file(reader, out_item, out_is_end);
}

void backup_reader_begin_merge(struct backup_reader *reader, off_t start, uint32_t groups)
{
    struct stream *stream = &reader->stream;
    TL_ASSERT(!reader->is_merging && stream->position.group == BACKUP_GROUPS_MAX);
    TL_ASSERT((groups & ~stream->summary.head.groups) == 0);
    EVP_MD_CTX_free(TL_TAKE(&stream->hash));
    stream->summary.bytes = 0;
    reader->is_merging = true;
    reader->start = start;
    reader->open_runs = reader->spent_runs = groups;
}

/* ---- recognizing ---- */

const char *backup_file_recognize(const char *path)
{
    struct stat status;
    if (stat(path, &status) != 0 || !S_ISREG(status.st_mode)) return NULL;
    FILE *in = fopen(path, "rbe");
    if (in == NULL) return "not readable, and may be a backup";
    uint8_t head[ETCD_SNAPSHOT_START_BYTES] = {};
    const size_t count = fread(head, 1, sizeof head, in);
    (void)fclose(in); /* The file was only read. */
    if (count == sizeof head && etcd_snapshot_is_ours(head))
        return "a backup that etcdctl has saved";
    return memcmp(head, BACKUP_MAGIC, MAGIC_BYTES) == 0 ? "a backup" : describe_wrapper(head);
}
