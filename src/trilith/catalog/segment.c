/* segment.c - see segment.h. */

#include "segment.h"

#include <openssl/sha.h>

#define MAGIC "TRILITHS"
#define FORMAT 2u
#define PREFIX_BYTES 16u /* the magic, the format and the size of the file */
#define HEAD_BYTES (PREFIX_BYTES + 36u)
#define PART_HEAD_BYTES 60u

uint64_t segment_fingerprint(struct hash128 chain_hash)
{
    uint8_t bytes[HASH_BYTES], sum[SHA256_DIGEST_LENGTH];
    hash_put(bytes, chain_hash);
    return get_u64(SHA256(bytes, sizeof bytes, sum)) >> 11;
}

static void write_hash(struct buf *file, struct hash128 hash)
{
    write_u64(file, hash.low);
    write_u64(file, hash.high);
}

static struct hash128 read_hash(struct reader *reader)
{
    uint64_t low = read_u64(reader);
    return (struct hash128){.low = low, .high = read_u64(reader)};
}

struct buf *segment_encode(const struct segment *segment)
{
    const struct log_span *span = &segment->span;
    size_t bytes = HEAD_BYTES + HASH_BYTES;
    for (raft_group group = 0; group < span->groups_count; group++)
        bytes += PART_HEAD_BYTES + segment->parts[group].entries.count;
    TL_ASSERT(bytes <= SEGMENT_BYTES_MAX);
    struct buf *file = buf_create(bytes);
    write_bytes(file, bytes_of(MAGIC));
    write_u32(file, FORMAT);
    write_u32(file, (uint32_t)bytes);
    write_bytes(file, bytes_make(span->cluster_id.bytes, sizeof span->cluster_id.bytes));
    write_u64(file, span->time_ms);
    write_u64(file, span->revision);
    write_u32(file, span->groups_count);
    for (raft_group group = 0; group < span->groups_count; group++) {
        const struct segment_part *part = &segment->parts[group];
        write_u64(file, span->from[group]);
        write_hash(file, part->previous_hash);
        write_u64(file, span->fingerprints[group]);
        write_u64(file, part->digest.index);
        write_hash(file, part->digest.digest);
        write_block(file, part->entries);
    }
    write_hash(file, hash_bytes(buf_bytes(file)));
    TL_ASSERT(file->count == bytes);
    return file;
}

static bool read_part(struct reader *reader, raft_group group, struct segment *segment)
{
    struct log_span *span = &segment->span;
    struct segment_part *part = &segment->parts[group];
    span->from[group] = read_u64(reader);
    part->previous_hash = read_hash(reader);
    span->fingerprints[group] = read_u64(reader);
    part->digest.index = read_u64(reader);
    part->digest.digest = read_hash(reader);
    part->entries = read_block(reader);
    struct log_chain chain = {group, span->from[group], part->previous_hash};
    struct bytes entry;
    for (struct reader entries = reader_make(part->entries); reader_left(&entries) > 0;) {
        if (!log_chain_read(&chain, &entries, &entry)) return false;
    }
    span->to[group] = chain.index;
    return part->entries.count == 0 || segment_fingerprint(chain.hash) == span->fingerprints[group];
}

static const char *decode(struct bytes file, struct segment *out_segment)
{
    struct bytes content = bytes_make(file.data, file.count - HASH_BYTES);
    struct reader reader = reader_make(bytes_skip(file, content.count));
    if (!hash_equal(read_hash(&reader), hash_bytes(content))) return "the checksum is wrong";
    reader = reader_make(bytes_skip(content, PREFIX_BYTES));
    struct log_span *span = &out_segment->span;
    memcpy(span->cluster_id.bytes, read_bytes(&reader, sizeof span->cluster_id.bytes).data,
           sizeof span->cluster_id.bytes);
    span->time_ms = read_u64(&reader);
    span->revision = read_u64(&reader);
    span->groups_count = read_u32(&reader);
    if (span->groups_count != 2 && span->groups_count != BACKUP_GROUPS_MAX)
        return "the number of groups is invalid";
    for (raft_group group = 0; group < span->groups_count; group++) {
        if (!read_part(&reader, group, out_segment)) return "the entries do not form a hash chain";
    }
    return reader_is_done(&reader) ? NULL : "the groups do not add up to the size of the file";
}

const char *segment_read(FILE *in, struct segment *out_segment, struct buf **out_file)
{
    *out_segment = (struct segment){};
    *out_file = NULL;
    uint8_t prefix[PREFIX_BYTES];
    if (fread(prefix, sizeof prefix, 1, in) != 1) return "the file is truncated";
    if (!bytes_have_prefix(bytes_make(prefix, sizeof prefix), bytes_of(MAGIC)))
        return "the file is not a segment";
    if (get_u32(prefix + 8) != FORMAT) return "the segment has the format of another version";
    uint32_t bytes = get_u32(prefix + 12);
    if (bytes < HEAD_BYTES + HASH_BYTES || bytes > SEGMENT_BYTES_MAX) return "the size is invalid";
    struct buf *file = *out_file = buf_create(bytes);
    memcpy(file->data, prefix, sizeof prefix);
    if (fread(file->data + sizeof prefix, bytes - sizeof prefix, 1, in) != 1)
        return "the file is truncated";
    file->count = bytes;
    return decode(buf_bytes(file), out_segment);
}
