/* restore.h - the arguments of the commands load and seal, and the progress of a restore.
 *
 * Role:       Encodings for the restore of a backup into a new cluster (src/wire/FORMAT.md 12).
 * Thread:     pure.
 */

#ifndef TL_RESTORE_H
#define TL_RESTORE_H

#include "trilith/wire/snapshot_chunk.h"

/* Limit of the total size of the items in a load command, unless there is only one item. The limit
 * keeps the event loop turn that applies them short. */
#define LOAD_BYTES_MAX (256u * 1024u)

struct load_traits {
    bool is_timed;    /* true if an item is a lease or a row that expires */
    bool has_records; /* true if an item is an idempotency record */
    uint8_t format;   /* the lowest `format` of a command that may load the items */
};

/* Checks the value of a load command: a sequence of at least one snapshot item, each of which is a
 * row, a lease, an idempotency record or an item of versions with correct checksums. Returns NULL,
 * or a static sentence that says what is wrong. */
const char *load_check_items(struct bytes items, struct load_traits *out_traits);

/* Every revision is below this limit, so that a JSON parser that uses doubles reads it exactly. */
#define SEAL_REVISION_LIMIT (UINT64_C(1) << 53)

/* The value of a seal command: what the group must contain after all loads. */
#define SEAL_BYTES_MIN 32u /* the size without a time */
#define SEAL_BYTES_MAX 40u
struct seal {
    uint64_t rows_count;
    struct hash128 rows_digest; /* the sum of the group's rows_digest and versions_digest */
    uint64_t revision; /* at least the backup's highest revision; below SEAL_REVISION_LIMIT */
    /* a log time at which no group of the old cluster was above `revision`, or 0 if unknown */
    uint64_t time_us;
};
/* Encodes the value of a seal command into `space`, and returns it. */
struct bytes seal_encode(const struct seal *seal, uint8_t space[SEAL_BYTES_MAX]);
/* Decodes the value of a seal command. Returns TL_OK or TL_ERR_INVALID. */
enum tl_err seal_decode(struct bytes source, struct seal *out_seal);

/* The key of group 0 that records the progress of a restore. The row is created when a restore
 * begins. */
#define RESTORE_KEY "restore"
#define RESTORE_NAME_BYTES 64u /* hex digits of the hash that identifies the backup */
#define RESTORE_BYTES (1u + RESTORE_NAME_BYTES)

/* These numbers are stored, and must not change. */
enum restore_stage {
    RESTORE_NONE = 0, /* no restore has begun, so the row does not exist */
    RESTORE_RUNNING = 1,
    RESTORE_DONE = 2,
};

struct restore {
    enum restore_stage stage;
    uint8_t name[RESTORE_NAME_BYTES];
};
void restore_encode(const struct restore *restore, uint8_t out_bytes[RESTORE_BYTES]);
/* Decodes the value of the row RESTORE_KEY. Returns TL_OK or TL_ERR_INVALID. */
enum tl_err restore_decode(struct bytes source, struct restore *out_restore);

#endif
