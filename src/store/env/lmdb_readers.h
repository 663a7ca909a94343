/* lmdb_readers.h - protects an LMDB environment from the readers of other processes.
 *
 * Role:       A tool such as mdb_stat registers each read transaction in a slot of the lock file,
 *             and LMDB reuses no page that such a transaction can see. If the tool is killed, its
 *             slot stays: every later commit makes the file longer, and enough such slots leave
 *             none for the node. LMDB frees them only on request.
 * Thread:     a struct lmdb_readers belongs to the thread that commits; lmdb_readers_begin() may be
 *             called from any thread.
 */

#ifndef TL_STORE_LMDB_READERS_H
#define TL_STORE_LMDB_READERS_H

#include <lmdb.h>

#include "trilith/base/error.h"

/* The growth of a file after which its readers are checked. */
#define LMDB_READERS_CHECK_BYTES (1024u * 1024u)

/* The state of the checks of one environment. It begins as a zeroed struct. */
struct lmdb_readers {
    uint64_t checked_bytes; /* the size of the allocated pages at the last check */
    /* The living process whose transaction kept pages from reuse at the last check, or 0. */
    uint32_t foreign_pid;
    uint32_t reported_pid; /* foreign_pid at the last call of lmdb_readers_report() */
};

/* Frees the slots of dead processes and updates foreign_pid, if the file has grown by
 * LMDB_READERS_CHECK_BYTES since the last check. Called after each commit, with the environment's
 * new `info`. A failure only postpones the check. */
void lmdb_readers_check(struct lmdb_readers *readers, MDB_env *env, const MDB_envinfo *info,
                        size_t page_bytes);

/* Returns foreign_pid if it has changed since the last call, and otherwise 0. */
uint32_t lmdb_readers_report(struct lmdb_readers *readers);

/* Begins a read transaction. If no slot is free, first frees those of dead processes. Returns
 * LMDB's code. */
[[nodiscard]] int lmdb_readers_begin(MDB_env *env, MDB_txn **out_txn);

#endif
