/* log_rebuild.h - replaces a damaged log file by a new file, if no record that is needed is lost.
 *
 * Role:       src/store/FORMAT.md 2, "Rebuilding a damaged file".
 * Thread:     any. The log is not open, and the caller holds the data directory's lock.
 */

#ifndef TL_LOG_REBUILD_H
#define TL_LOG_REBUILD_H

#include "trilith/store/log_store.h"

struct log_rebuild {
    struct log_store_options options; /* the directory and the sizes of the log */
    /* Gets the last entry of a table, which must be durable. Returns false if the table is missing
     * or damaged. */
    bool (*get_flushed)(void *context, raft_group group, uint64_t table_number,
                        struct raft_base *out_flushed);
    void *context;
    /* Output: the groups whose entries up to the table's index were dropped, as bits. */
    uint64_t shortened_groups;
    /* Output, also after an error: the number of writes in the outbox, or -1 if it is unknown. */
    int64_t outbox_count;
};

/* Writes the needed records to a new file, and durably renames that to the log's file. Returns
 * TL_ERR_CORRUPT, and leaves the log as it is, if a needed record is or may be lost. */
enum tl_err log_rebuild_run(struct log_rebuild *rebuild, struct tl_fault *out_fault);

/* Returns whether all records and entries in a version of the log's file pass their checks. The log
 * may be open, if the caller has a transaction that protects the version (file_check.h). */
struct lmdb_version;
bool log_version_is_intact(const struct lmdb_version *version);

#endif
