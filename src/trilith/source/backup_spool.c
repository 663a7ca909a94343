/* backup_spool.c - builds the snapshot of a group from items that are in no table.
 *
 * Chunk 0 has the sums of all items, and each chunk has an id that depends on these sums. So the
 * payloads of the chunks wait in a temporary file until the last item is known.
 */

#include <errno.h>

#include "backup_output.h"
#include "trilith/base/alloc.h"
#include "trilith/store/table_sums.h"

#define CHUNK_LIMIT (1024u * 1024u)

/* The sizes that precede each payload in the temporary file. */
struct payload_head {
    uint32_t bytes;
    uint32_t items_count;
};

struct backup_spool {
    FILE *file; /* NULL before the first payload is complete */
    struct table_sums sums;
    struct snapshot_info info;
    struct payload_head head; /* the sizes of the payload in `chunk` */
    uint8_t chunk[SNAPSHOT_CHUNK_BYTES_MAX];
};

struct backup_spool *backup_spool_create(raft_group group)
{
    struct backup_spool *spool = xcalloc(1, sizeof *spool);
    spool->info.group = group;
    spool->info.chunk_limit = CHUNK_LIMIT;
    spool->info.chunks_count = 1;
    return spool;
}

void backup_spool_destroy(struct backup_spool *spool)
{
    if (spool->file != NULL) (void)fclose(spool->file); /* The content is no longer needed. */
    free(spool);
}

static bool fail_file(void)
{
    return report_error("temporary file: %s; TMPDIR must name a directory with free "
                        "space for a copy of the data",
                        strerror(errno));
}

static uint8_t *payload_of(struct backup_spool *spool)
{
    return spool->chunk + SNAPSHOT_CHUNK_HEADER_BYTES;
}

/* Moves the current payload to the temporary file, unless it is empty. */
static bool end_payload(struct backup_spool *spool)
{
    if (spool->head.items_count == 0) return true;
    if (spool->file == NULL) spool->file = output_file_create_unnamed();
    if (spool->file == NULL || fwrite(&spool->head, sizeof spool->head, 1, spool->file) != 1 ||
        fwrite(payload_of(spool), spool->head.bytes, 1, spool->file) != 1) {
        return fail_file();
    }
    spool->info.chunks_count++;
    spool->info.items_count += spool->head.items_count;
    spool->info.bytes += SNAPSHOT_CHUNK_HEADER_BYTES + spool->head.bytes;
    spool->head = (struct payload_head){};
    return true;
}

bool backup_spool_add(struct backup_spool *spool, struct bytes env_key, struct bytes value)
{
    const char *reason;
    enum tl_err err = table_sums_add(&spool->sums, env_key, value, &reason);
    TL_ASSERT(err == TL_OK);
    size_t bytes = snapshot_item_bytes(env_key, value);
    if (spool->head.bytes + bytes > CHUNK_LIMIT && !end_payload(spool)) return false;
    snapshot_item_write(payload_of(spool) + spool->head.bytes, env_key, value);
    spool->head.bytes += (uint32_t)bytes;
    spool->head.items_count++;
    return true;
}

static bool write_chunk(struct backup_output *output, struct bytes chunk)
{
    enum tl_err err = backup_output_add(output, chunk);
    if (err != TL_OK && err != TL_ERR_IO) {
        (void)report_error("%s", backup_writer_summary(output->writer)->reason);
    }
    return err == TL_OK && !cli_is_interrupted();
}

static bool write_payloads(struct backup_spool *spool, struct backup_output *output)
{
    struct snapshot_chunk chunk = {.id = spool->info.id, .group = spool->info.group};
    for (chunk.number = 1; chunk.number < spool->info.chunks_count; chunk.number++) {
        struct payload_head head;
        errno = EIO; /* the reason if the file is truncated or damaged */
        if (fread(&head, sizeof head, 1, spool->file) != 1 ||
            head.bytes > sizeof spool->chunk - SNAPSHOT_CHUNK_HEADER_BYTES ||
            fread(payload_of(spool), head.bytes, 1, spool->file) != 1) {
            return fail_file();
        }
        chunk.items_count = head.items_count;
        chunk.payload = bytes_make(payload_of(spool), head.bytes);
        snapshot_chunk_seal(&chunk, spool->chunk);
        size_t bytes = SNAPSHOT_CHUNK_HEADER_BYTES + head.bytes;
        if (!write_chunk(output, bytes_make(spool->chunk, bytes))) return false;
        chunk.offset += bytes;
    }
    return true;
}

bool backup_spool_end(struct backup_spool *spool)
{
    if (!end_payload(spool)) return false;
    return spool->file == NULL || fseeko(spool->file, 0, SEEK_SET) == 0 || fail_file();
}

bool backup_spool_write(struct backup_spool *spool, const struct group_state *state,
                        struct backup_output *output)
{
    TL_ASSERT(spool->head.items_count == 0);
    struct snapshot_info *info = &spool->info;
    info->state = *state;
    info->state.rows_count = spool->sums.rows_count;
    info->state.rows_digest = spool->sums.rows_digest;
    info->state.records_digest = spool->sums.records_digest;
    info->state.deadlines_count = spool->sums.deadlines_count;
    info->state.leases_count = spool->sums.leases_count;
    info->id = snapshot_id(info->group, info->chunk_limit, &info->state, bytes_make(NULL, 0));
    struct buf *first = snapshot_info_encode(info, 0);
    bool is_written = write_chunk(output, buf_bytes(first));
    buf_release(first);
    return is_written && write_payloads(spool, output);
}
