/* recovery.h - applies segments to a backup, and writes the result as an ordinary backup.
 *
 * Role:       Builds a table for each group with its whole state, including intents, commit
 *             records, the fence and the hold, and runs the nodes' state machine on it. It trusts
 *             no manifest: it follows the hash chain from the backup, and compares the digests.
 * Errors:     After a function has returned false, `error` has the reason, and only
 *             recovery_deinit() may be called.
 * Thread:     one.
 */

#ifndef TRILITH_RECOVERY_H
#define TRILITH_RECOVERY_H

#include "segment.h"
#include "trilith/backup/replay.h"

struct recovery {
    /* These fields are set by the caller, and all others are zero at first. */
    const char *dir; /* an existing directory for the tables; borrowed */
    /* The restore point to end at. If its time_ms and `revision` are 0, it is the end of a segment
     * instead. The result then has journals, and with shards need not be consistent. A group in
     * which the backup is beyond such a target stays as it is. */
    struct log_span target;
    uint64_t revision; /* without shards, an earlier revision to end at, or 0 */
    /* NULL, or a function that recovery_apply() calls for each key that it writes or deletes. The
     * revision is that of the key's group. */
    void (*on_change)(void *context, struct bytes key, bool is_deletion, uint64_t revision);
    void *context;

    char error[1024];
    bool is_foreign; /* true if the error is that a segment or the target has another history */
    /* These fields are private. */
    struct replay *tables[BACKUP_GROUPS_MAX];
    /* The id of the checkpoint that each tablet is at, or 0; CHECKPOINT_ANY at the backup. */
    uint64_t checkpoints[BACKUP_GROUPS_MAX];
    struct journal journals[BACKUP_GROUPS_MAX]; /* used if the target is the end of a segment */
    struct tl_fault fault;
};

/* Reads and verifies the backup to begin from. */
bool recovery_load(struct recovery *recovery, FILE *backup);
/* Applies the entries of a checked segment that are new and not after the target. */
bool recovery_apply(struct recovery *recovery, const struct segment *segment);
/* Checks that the target is reached, and only then writes the backup. Equal targets give equal
 * files, so an interrupted restore can be repeated. */
bool recovery_write(struct recovery *recovery, FILE *out);
/* Closes and deletes the tables. */
void recovery_deinit(struct recovery *recovery);

#endif
