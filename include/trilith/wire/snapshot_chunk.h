/* snapshot_chunk.h - the chunks in which a group's table is sent: src/wire/FORMAT.md 10.
 *
 * Role:       Chunk 0 describes the snapshot; the others contain the items of the table in key
 *             order. Every chunk has its own checksum and the id of its snapshot.
 * Thread:     pure.
 */

#ifndef TL_SNAPSHOT_CHUNK_H
#define TL_SNAPSHOT_CHUNK_H

#include "trilith/wire/row.h"

#define SNAPSHOT_CHUNK_FORMAT 1u
#define SNAPSHOT_CHUNK_HEADER_BYTES 64u
#define SNAPSHOT_ITEM_HEAD_BYTES 6u
#define SNAPSHOT_ITEM_BYTES_MAX                                                                 \
    (SNAPSHOT_ITEM_HEAD_BYTES + ENV_KEY_BYTES_MAX + ROW_HEADER_BYTES + CONTENT_TYPE_BYTES_MAX + \
     VALUE_BYTES_MAX)
/* The range of chunk_limit. A chunk ends before it would exceed that limit, but holds at least one
 * item. */
#define SNAPSHOT_CHUNK_LIMIT_MIN 1024u
#define SNAPSHOT_CHUNK_LIMIT_MAX (2u * 1024u * 1024u)
#define SNAPSHOT_CHUNK_BYTES_MAX \
    (SNAPSHOT_CHUNK_HEADER_BYTES + TL_MAX(SNAPSHOT_CHUNK_LIMIT_MAX, SNAPSHOT_ITEM_BYTES_MAX))

/* The contents of chunk 0. */
struct snapshot_info {
    /* Hash of group, chunk_limit, state and conf. Snapshots with equal ids have the same bytes in
     * the same chunks, also when different nodes have created them. Only the history items at their
     * ends may differ. */
    struct hash128 id;
    raft_group group;
    uint32_t chunk_limit;     /* limit of the payload bytes of a chunk with several items */
    uint32_t chunks_count;    /* number of chunks, including chunk 0 */
    uint64_t items_count;     /* number of table items, excluding the group state */
    uint64_t bytes;           /* total size of the chunks after chunk 0 */
    struct group_state state; /* the group state stored in the table */
    uint32_t conf_bytes;
    uint8_t conf[GROUP_STATE_CONF_BYTES_MAX]; /* the configuration in force at state.index */
};

struct hash128 snapshot_id(raft_group group, uint32_t chunk_limit, const struct group_state *state,
                           struct bytes conf);

/* Encodes chunk 0 in a new buf, after head_bytes free bytes for a frame's header. */
struct buf *snapshot_info_encode(const struct snapshot_info *info, size_t head_bytes);

/* Decodes chunk 0. Returns TL_OK, TL_ERR_NEWER_FORMAT, TL_ERR_OLDER_FORMAT, or TL_ERR_INVALID for
 * any other bytes. */
enum tl_err snapshot_info_decode(struct bytes chunk, struct snapshot_info *out_info);

struct snapshot_chunk {
    struct hash128 id;
    raft_group group;
    uint32_t number;
    uint32_t items_count;
    uint64_t offset; /* bytes of all chunks between chunk 0 and this one */
    struct bytes payload;
};

/* Writes the chunk's header at `at`. chunk->payload must follow the header in memory. */
void snapshot_chunk_seal(const struct snapshot_chunk *chunk,
                         uint8_t at[SNAPSHOT_CHUNK_HEADER_BYTES]);

/* Decodes and checks a whole chunk. Returns TL_OK, TL_ERR_NEWER_FORMAT, or TL_ERR_INVALID if the
 * chunk is malformed or fails its checksum. The payload is borrowed from `source`. */
enum tl_err snapshot_chunk_decode(struct bytes source, struct snapshot_chunk *out_chunk);

static inline size_t snapshot_item_bytes(struct bytes env_key, struct bytes value)
{
    return SNAPSHOT_ITEM_HEAD_BYTES + env_key.count + value.count;
}

/* Writes an item of snapshot_item_bytes() bytes at `at`. */
void snapshot_item_write(uint8_t *at, struct bytes env_key, struct bytes value);

/* Reads the next item of a payload. Returns false if the item is truncated or has an impossible
 * length. */
bool snapshot_item_read(struct reader *reader, struct bytes *out_env_key, struct bytes *out_value);

#endif
