/* lmdb_sweep.h - makes a series of commits write their file from its beginning to its end.
 *
 * Role:       LMDB writes each changed page to a free place, and in an old file these places are
 *             scattered. A *sweep* holds a read transaction, so that the pages that its commits
 *             free are not reused. The next sweep sorts them, and uses them in the order of their
 *             addresses. The more pages a sweep keeps, the nearer they are to each other.
 * Thread:     that of the commits.
 */

#ifndef TL_STORE_LMDB_SWEEP_H
#define TL_STORE_LMDB_SWEEP_H

#include <lmdb.h>
#include <stdint.h>

#include "trilith/base/assert.h"

/* The state begins as a zeroed struct. */
struct lmdb_sweep {
    MDB_txn *reader;     /* the transaction that keeps the freed pages; NULL without a sweep */
    bool needs_sort;     /* true until the free pages are sorted */
    uint64_t kept_bytes; /* the size of the pages that the sweep has written; the caller adds it */
};

/* Begins a sweep, unless the file has no free reader. The sort takes quadratic time, so the caller
 * omits it if there are too many free pages. */
void lmdb_sweep_begin(struct lmdb_sweep *sweep, MDB_env *env, bool sorts);

/* Ends the sweep, if there is one. This must precede mdb_env_close(). */
void lmdb_sweep_end(struct lmdb_sweep *sweep);

/* Sorts the free pages if that is due. Called first in each write transaction, whose items stay as
 * they are. Returns LMDB's code. */
[[nodiscard]] int lmdb_sweep_prepare(struct lmdb_sweep *sweep, MDB_txn *txn, MDB_dbi unnamed_dbi);

#endif
