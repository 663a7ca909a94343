/* mirror_store.h - adapts the LMDB log store (src/store/log_store*.c) to the simulator.
 *
 * Role:       The build includes this header before each file of the store when it compiles
 *             libsimlog.a, and mirror_log.c includes it to call that store. The header renames the
 *             symbols that mem_log_store.c defines too, turns flushes off, and passes commits and
 *             crash points to mirror_log.c.
 * Thread:     one.
 */

#ifndef TL_SIM_MIRROR_STORE_H
#define TL_SIM_MIRROR_STORE_H

#include <lmdb.h>
#include <unistd.h>

#include "trilith/base/crash_point.h"

#define log_store lmdb_log_store
#define log_store_open lmdb_log_store_open
#define log_store_close lmdb_log_store_close
#define log_store_groups lmdb_log_store_groups
#define log_store_recover lmdb_log_store_recover
#define log_store_base_conf lmdb_log_store_base_conf
#define log_store_outbox lmdb_log_store_outbox
#define log_store_commit lmdb_log_store_commit
#define log_store_used_bytes lmdb_log_store_used_bytes
#define log_store_file_bytes lmdb_log_store_file_bytes
#define log_reader lmdb_log_reader
#define log_reader_create lmdb_log_reader_create
#define log_reader_destroy lmdb_log_reader_destroy
#define log_reader_read lmdb_log_reader_read
#define log_reader_previous_hash lmdb_log_reader_previous_hash
#define log_reader_pin lmdb_log_reader_pin
#define log_reader_verify lmdb_log_reader_verify

/* A simulated crash does not lose the page cache, so a flush would only take time. */
#define mdb_env_open(env, path, flags, mode) mdb_env_open(env, path, (flags) | MDB_NOSYNC, mode)
#define fsync(fd) ((void)(fd), 0)
#define fdatasync(fd) ((void)(fd), 0)

/* Commits an LMDB transaction, or aborts it and returns EIO after a simulated crash or disk
 * failure. */
int mirror_store_txn_commit(MDB_txn *txn);
#define mdb_txn_commit(txn) mirror_store_txn_commit(txn)

/* Lets the simulator crash the node at a crash point that only the real LMDB log has. */
void mirror_store_crash_point(const char *name);
#undef CRASH_POINT
#define CRASH_POINT(name) mirror_store_crash_point(name)

#endif
