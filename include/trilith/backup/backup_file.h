/* backup_file.h - writes and reads the file of a backup (FORMAT.md).
 *
 * Role:       A backup is a head, the chunks of one snapshot for each group, and a SHA-256 hash.
 *             The writer and the reader make the same checks, so a file that could be written can
 *             be read. Both need bounded memory. They work on pipes, except for the merge.
 * Errors:     After an error, the field `reason` of the summary describes it.
 * Thread:     one at a time per object.
 */

#ifndef TRILITH_BACKUP_FILE_H
#define TRILITH_BACKUP_FILE_H

#include <stdio.h>
#include <sys/types.h>

#include "trilith/backup/journal.h"
#include "trilith/store/key_ranges.h"
#include "trilith/wire/genesis.h"
#include "trilith/wire/snapshot_chunk.h"
#include "trilith/wire/tablet.h"

#define BACKUP_MAGIC "TRILITHB"
#define BACKUP_FORMAT_NEWEST 4u
#define BACKUP_HEAD_BYTES 64u
#define BACKUP_HASH_BYTES 32u
#define BACKUP_HASH_TEXT_BYTES (2u * BACKUP_HASH_BYTES + 1u)
#define BACKUP_GROUPS_MAX (1u + TABLETS_COUNT)

struct backup_head {
    struct store_id cluster_id; /* all zeros if damage has made the id unreadable */
    uint64_t time_us;           /* the Unix time at which the backup began */
    uint32_t data_groups_count; /* the cluster's data groups: 1 or TABLETS_COUNT */
    uint32_t groups;            /* bit n is set if the file contains group n */
    bool is_partial;            /* true if the file has a struct backup_losses */
    bool has_journals; /* true if the file has a journal for each group, which may be empty */
};

/* The parts of its groups that the backup of a damaged directory lacks. */
struct backup_losses {
    uint32_t truncated; /* bit n is set if the last log entries of group n may be missing */
    /* The keys whose state is unknown. An item within these ranges may be outdated. */
    struct key_ranges skipped[BACKUP_GROUPS_MAX];
};
void backup_losses_clear(struct backup_losses *losses);

/* Returns the set of all groups that the cluster has, including group 0. */
uint32_t backup_all_groups(const struct backup_head *head);

/* Writes the hash that identifies a set of backups. Their order does not matter. */
void backup_hash_heads(const struct backup_head *heads, uint32_t heads_count,
                       char out_text[BACKUP_HASH_TEXT_BYTES]);

/* Parses an id or a hash of exactly `count` bytes from hexadecimal digits. */
bool backup_parse_hex(struct bytes text, uint8_t *out_bytes, size_t count);

/* A description of the part of a backup that has been written or read so far. */
struct backup_summary {
    struct backup_head head;
    struct backup_losses losses;
    struct buf *journals[BACKUP_GROUPS_MAX];      /* each group's encoded journal, or NULL */
    struct group_state states[BACKUP_GROUPS_MAX]; /* each group's state; zero until it begins */
    uint64_t group_bytes[BACKUP_GROUPS_MAX];      /* each group's size according to its chunk 0 */
    struct buf *conf; /* the configuration of group 0; NULL until that group begins */
    uint64_t bytes;
    bool is_enclosed; /* true if the backup is the second part of a file of etcd_snapshot.h */
    bool is_secured;  /* true if such a file comes from a secured cluster */
    char reason[256];
};

/* Returns the number of keys, which are the rows of the data groups. */
uint64_t backup_keys_count(const struct backup_summary *summary);

/* Estimates the size of the whole file, on the assumption that tablets have equal sizes. Returns 0
 * before the first data group. */
uint64_t backup_estimate_bytes(const struct backup_summary *summary);

/* ---- writing ---- */

struct backup_writer;

/* Creates a writer at the beginning of `out`, which is borrowed. The head lists at least one
 * group. */
struct backup_writer *backup_writer_create(FILE *out, const struct backup_head *head);
/* Marks the backup as partial, and takes ownership of *losses. Called before the first chunk. */
void backup_writer_set_losses(struct backup_writer *writer, struct backup_losses *losses);
/* Takes ownership of a group's encoded journal, which may be NULL. Called before the first chunk,
 * and only if the head has has_journals. */
void backup_writer_set_journal(struct backup_writer *writer, raft_group group, struct buf *journal);
void backup_writer_destroy(struct backup_writer *writer); /* accepts NULL */
const struct backup_summary *backup_writer_summary(const struct backup_writer *writer);

/* Makes the writer refuse a snapshot of the group that has another index. A replica's snapshot can
 * be later than its checkpoint, if the table was replaced meanwhile. */
void backup_writer_require_index(struct backup_writer *writer, raft_group group, raft_index index);

/* Returns the size that a group adds to a file, from its chunk 0 and the content of that chunk. */
uint64_t backup_group_bytes(struct bytes first_chunk, const struct snapshot_info *info);

/* Checks and writes the next chunk. The groups of the head follow each other in ascending order.
 *
 * TL_ERR_INVALID, TL_ERR_NEWER_FORMAT  The chunk is refused, and the writer can continue.
 * TL_ERR_IO                            A write has failed, and errno has the reason. */
enum tl_err backup_writer_add(struct backup_writer *writer, struct bytes chunk);

/* Removes the chunks of a group that has begun, and of all later groups, so that other snapshots
 * can replace them. The output must be a regular file. After TL_ERR_IO, errno has the reason. */
enum tl_err backup_writer_rewind(struct backup_writer *writer, raft_group group);

/* Writes the hash after the last group. After TL_ERR_IO, errno has the reason. */
enum tl_err backup_writer_finish(struct backup_writer *writer);

/* ---- reading ---- */

struct backup_reader;

/* Creates a reader at the current position of `in`, which is borrowed. */
struct backup_reader *backup_reader_create(FILE *in);
void backup_reader_destroy(struct backup_reader *reader); /* accepts NULL */
const struct backup_summary *backup_reader_summary(const struct backup_reader *reader);

/* Makes the reader check all of a file of etcd_snapshot.h. Otherwise it ignores damage to etcd's
 * part, which is no reason to refuse a restore. Called before backup_reader_begin(). */
void backup_reader_check_enclosure(struct backup_reader *reader);

/* Reads and checks the head. After an error of this function or the next one, the reader can only
 * be destroyed.
 *
 * TL_ERR_FOREIGN       The input is not a backup.
 * TL_ERR_INVALID       The backup is damaged, truncated or extended.
 * TL_ERR_NEWER_FORMAT, TL_ERR_OLDER_FORMAT, TL_ERR_IO */
enum tl_err backup_reader_begin(struct backup_reader *reader);

/* An item of a group's table. Its bytes are borrowed until the next call to the reader. */
struct backup_item {
    raft_group group;
    struct bytes env_key;
    struct bytes value;
};

/* Returns the next item, whose chunk has been checked. At the end it sets *out_is_end instead; only
 * then is the whole file known to be intact. */
enum tl_err backup_reader_next(struct backup_reader *reader, struct backup_item *out_item,
                               bool *out_is_end);

/* Returns the next checked chunk instead of its items, borrowed until the next call. The chunk is
 * empty at the end; only then is the whole file known to be intact. */
enum tl_err backup_reader_next_chunk(struct backup_reader *reader, struct bytes *out_chunk);

/* Starts a second pass over the set `groups`, after the first pass has reached the end without an
 * error. The input is a regular file, in which the backup begins at the offset `start`.
 *
 * The items of all these groups then come in key order. Every tablet has keys from the whole range,
 * so a table that receives all tablets would otherwise write each page once for each tablet. The
 * reader holds one chunk of each group, and TL_ERR_INVALID means that the file has changed. */
void backup_reader_begin_merge(struct backup_reader *reader, off_t start, uint32_t groups);

/* ---- recognizing ---- */

/* Returns a phrase that completes "the file is", if the path names a regular file that may be a
 * backup, including a compressed or encrypted backup of the archive. Otherwise returns NULL. */
const char *backup_file_recognize(const char *path);

/* ---- backup_input.c, which reports errors on standard error ---- */

struct backup_input {
    const char *verb;
    const char *name; /* the input's name, for messages */
    FILE *in;
    bool is_file; /* true for a regular file, which can be read twice */
    off_t start;  /* the backup's offset in a regular file */
    uint64_t bytes;
    struct backup_reader *reader;
    struct journal journals[BACKUP_GROUPS_MAX]; /* zeros where the file has none */
    bool is_restoring;                          /* true if group 0 records an incomplete restore */
};

/* Reads the head at the position of a borrowed descriptor. The caller closes the input in any
 * case. is_verified is true if the input is to be checked instead of used. */
bool backup_input_open(struct backup_input *out_input, const char *verb, const char *name, int fd,
                       bool is_verified);
void backup_input_close(struct backup_input *input);
/* Reads the backup to its end, with a progress bar, and passes each checked item to on_item unless
 * that is NULL. If on_item returns false, so does this function, without a message. */
bool backup_input_read(struct backup_input *input, const char *what,
                       bool (*on_item)(void *context, const struct backup_item *item),
                       void *context);

#endif
