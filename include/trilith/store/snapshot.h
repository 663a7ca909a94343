/* snapshot.h - cuts a group's table into chunks, and builds a second table from them.
 *
 * Role:       The two ends of a transfer. A snapshot is a table as of one read transaction. Its
 *             chunks are read from that transaction, or from a copy in an unlinked file, the spool.
 *             Reading from the transaction costs less, but LMDB does not reuse the pages that are
 *             freed meanwhile. A stage writes chunks into a new table's directory; log_op.install
 *             then makes it the group's table. src/wire/FORMAT.md 10 has the chunks,
 *             src/store/FORMAT.md 4 the steps.
 * Thread:     one at a time per object; not the loop thread.
 * Blocking:   all functions wait for the disk.
 * Errors:     TL_ERR_CORRUPT, TL_ERR_NEWER_FORMAT on the sender: its table is damaged, and must be
 *             replaced. After any other error the node's own state is intact: the transfer ends,
 *             and is retried later.
 */

#ifndef TL_SNAPSHOT_H
#define TL_SNAPSHOT_H

#include "trilith/wire/snapshot_chunk.h"
#include "trilith/store/table.h"

#define SNAPSHOT_CHUNK_LIMIT_DEFAULT (256u * 1024u)

struct snapshot;

struct snapshot_cut_options {
    const char *dir; /* directory for the spool file: the data directory */
    raft_group group;
    uint32_t chunk_limit; /* payload limit of a chunk; 0 for SNAPSHOT_CHUNK_LIMIT_DEFAULT */
    bool is_spooled;      /* true to spool while cutting, which reads the table only once */
    bool omits_history;   /* true for a backup, which must not contain deleted values */
    bool is_begun;        /* true to use the read transaction that the reader has already begun */
    /* Callback before every chunk, or NULL. It returns true to end the cut with TL_ERR_CANCELED. */
    bool (*is_stopped)(void *context);
    /* Callback after every chunk, or NULL. It returns true to pause the cut, which then returns
     * TL_OK. A paused snapshot can only be resumed or destroyed. */
    bool (*should_pause)(void *context);
    void *context;
};

/* Creates a snapshot of the table in one read transaction, and divides it into chunks. All items
 * are checked as in table_verify(), so that no damage is sent.
 *
 * reader  a reader of the table; consumed even on failure. It keeps the table open until the
 *         snapshot is spooled or destroyed, even if the table is replaced.
 *
 * TL_ERR_CANCELED, TL_ERR_IO, TL_ERR_NO_SPACE: there is no snapshot.
 */
enum tl_err snapshot_cut(const struct snapshot_cut_options *options, struct table_reader *reader,
                         struct snapshot **out_snapshot, struct tl_fault *out_fault);
void snapshot_destroy(struct snapshot *snapshot); /* accepts NULL; deletes the spool */

/* Copies the chunks of a snapshot that is not spooled into a spool, and ends its transaction. The
 * options and errors are those of its cut. After an error the snapshot can only be destroyed. */
enum tl_err snapshot_spool(struct snapshot *snapshot, const struct snapshot_cut_options *options,
                           struct tl_fault *out_fault);
bool snapshot_is_spooled(const struct snapshot *snapshot);

bool snapshot_is_paused(const struct snapshot *snapshot);
/* Continues a paused snapshot_cut() or snapshot_spool(), with its options and errors. After an
 * error the snapshot can only be destroyed. */
enum tl_err snapshot_resume(struct snapshot *snapshot, const struct snapshot_cut_options *options,
                            struct tl_fault *out_fault);

const struct snapshot_info *snapshot_get_info(const struct snapshot *snapshot);

/* Reads chunk `number` (< chunks_count) into a buf, after head_bytes free bytes for a frame's
 * header. Chunks may be read in any order and repeatedly, because a transfer resumes after a lost
 * connection.
 *
 * TL_ERR_IO  also when the spool's bytes fail their checksum. */
enum tl_err snapshot_read(struct snapshot *snapshot, uint32_t number, size_t head_bytes,
                          struct buf **out_chunk, struct tl_fault *out_fault);

/* The largest ratio of a table's size to that of its snapshot. Only long keys come close to it. */
#define SNAPSHOT_EXPANSION_MAX 5u

struct snapshot_stage;

struct snapshot_stage_options {
    const char *dir; /* directory from data_dir_table_make() for the new table; will be emptied */
    raft_group group;
    size_t map_bytes;
    /* The free space that must remain in the rare case that the new table has to be copied before
     * it is complete (src/store/FORMAT.md 5). */
    uint64_t free_bytes_min;
};

/* Starts to build a table from chunk 0 of a snapshot, as received from a peer.
 *
 * TL_ERR_INVALID, TL_ERR_NEWER_FORMAT  not a chunk 0. TL_ERR_FOREIGN: a chunk of another group.
 * TL_ERR_IO, TL_ERR_NO_SPACE, TL_ERR_FULL
 */
enum tl_err snapshot_stage_create(const struct snapshot_stage_options *options, struct bytes chunk,
                                  struct snapshot_stage **out_stage, struct tl_fault *out_fault);

/* Returns the number of the next chunk; chunks_count when all have been written. */
uint32_t snapshot_stage_next(const struct snapshot_stage *stage);

/* Writes the next chunk, as a whole or not at all. It is durable only after
 * snapshot_stage_finish().
 *
 * TL_ERR_INVALID       the chunk or one of its items is malformed or damaged.
 * TL_ERR_NEWER_FORMAT
 * TL_ERR_FOREIGN       a chunk of another snapshot or group.
 * TL_ERR_OUT_OF_ORDER  not the next chunk: a repeated or an early chunk.
 *                      After these four errors the stage is unchanged and can continue.
 * TL_ERR_IO, TL_ERR_NO_SPACE, TL_ERR_FULL (the map)  the stage is broken: abort it.
 */
enum tl_err snapshot_stage_write(struct snapshot_stage *stage, struct bytes chunk,
                                 struct tl_fault *out_fault);

/* Checks that the items add up to the state's counts and digests, makes the table durable, and
 * frees the stage in every case. After TL_OK its directory holds a table for table_open(), at
 * info.state.index. Otherwise the directory is deleted.
 *
 * TL_ERR_OUT_OF_ORDER  chunks are missing. TL_ERR_INVALID: the items do not add up.
 * TL_ERR_IO, TL_ERR_NO_SPACE, TL_ERR_FULL
 */
enum tl_err snapshot_stage_finish(struct snapshot_stage *stage, struct tl_fault *out_fault);

/* Frees the stage and deletes its directory. After an error the next startup deletes the remaining
 * files. Accepts NULL. */
void snapshot_stage_abort(struct snapshot_stage *stage);

#endif
