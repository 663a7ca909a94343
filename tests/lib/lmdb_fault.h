/* lmdb_fault.h - makes the n-th call of the code under test into LMDB fail.
 *
 * The production objects are linked unchanged; LMDB_FAULT_WRAPS (tests/lib/local.mk) routes their
 * calls of the listed mdb_* functions here. One thread.
 */

#ifndef TL_TESTS_LMDB_FAULT_H
#define TL_TESTS_LMDB_FAULT_H

#include <stdint.h>

enum lmdb_fault_when {
    LMDB_FAULT_WITHOUT_EFFECT,
    /* mdb_txn_commit() reports an error although the transaction has reached the disk. */
    LMDB_FAULT_COMMIT_TAKES_EFFECT,
};

/* Makes the n-th LMDB call from now (1 is the next) return `rc`. Other calls are not affected. */
void lmdb_fault_arm(uint32_t n, int rc, enum lmdb_fault_when when);

/* Turns fault injection off, and returns whether a call was made to fail. */
bool lmdb_fault_disarm(void);

/* Sets whether statvfs() reports every file system as full. */
void lmdb_fault_fill_file_systems(bool are_full);

/* Returns the name of the function that was last made to fail, or "" if there is none. */
const char *lmdb_fault_call(void);

#endif
