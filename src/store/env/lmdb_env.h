/* lmdb_env.h - file checks and error handling for the LMDB environments of log and tables.
 *
 * Role:       LMDB 0.9 trusts its data file: meta pages have no checksum, and a file that lost its
 *             tail kills the process with SIGBUS at the first read there. So the file is checked
 *             before LMDB maps it. Also the only translation of MDB_* codes.
 * Thread:     any; the file checks only while the env is not open in this process: closing any
 *             descriptor of the lock file would drop LMDB's locks.
 */

#ifndef TL_STORE_LMDB_ENV_H
#define TL_STORE_LMDB_ENV_H

#include <lmdb.h>

#include "trilith/base/buf.h"
#include "trilith/base/error.h"

/* Flags that no LMDB environment in use may have: with them a commit may return before it is
 * durable, or a stray write may damage the file. Only a commit with a redo record sets
 * MDB_NOMETASYNC, for its duration (log_store_redo.c). */
#define LMDB_ENV_UNSAFE_FLAGS ((unsigned)(MDB_NOSYNC | MDB_NOMETASYNC | MDB_WRITEMAP))

/* Translates the result of a failed LMDB call. rc must not be MDB_SUCCESS. */
enum tl_err lmdb_env_error(int rc);

/* Returns lmdb_env_error(rc), and records the call and the path in *fault, which may be NULL. LMDB
 * reports a short write, which is the sign of a full file system, as EIO. So EIO becomes
 * TL_ERR_NO_SPACE if the file system has no free block. The fault has is_unproven. */
enum tl_err lmdb_env_fail(int rc, const char *call, const char *path, uint32_t group,
                          struct tl_fault *fault);

/* Returns the size of the map for an env with a limit of `map_bytes`: `headroom_bytes` above that
 * limit, and above the end of a data file that is longer. */
size_t lmdb_env_map_bytes(const char *dir, size_t map_bytes, size_t headroom_bytes);

/* The page size of every new file. Files of earlier versions may have pages of up to 32 KiB. */
#define LMDB_ENV_PAGE_BYTES 4096u

/* Creates the data file of an empty env with pages of LMDB_ENV_PAGE_BYTES. LMDB itself would use
 * the size of the machine's memory pages, but it keeps the page size of an existing file. `path`
 * must not exist. The file becomes durable with the first flush of the env. Returns 0 or an errno;
 * an error may leave an incomplete file. */
[[nodiscard]] int lmdb_env_create_file(const char *path, mode_t mode);

/* Writes "dir/name" to out_path. Returns TL_ERR_DENIED if the result does not fit. */
enum tl_err lmdb_env_path(const char *dir, const char *name, char *out_path, size_t path_bytes,
                          struct tl_fault *fault);

/* Writes all bytes at `offset`, also after a short write. Returns 0 or an errno. */
[[nodiscard]] int lmdb_env_write_at(int fd, struct bytes bytes, size_t offset);

/* Checks the meta pages of dir/data.mdb: magic, version, page size, key order, consecutive
 * transaction ids, and the newer page's roots inside the allocated pages and inside the file.
 *
 * out_exists  false if there is no file. An empty file is damage: LMDB would create a new env in
 *             it, but the data files of the store are renamed into place when complete.
 *
 * Errors are TL_ERR_CORRUPT, TL_ERR_NEWER_FORMAT and TL_ERR_IO, with *out_fault.
 */
enum tl_err lmdb_env_check_file(const char *dir, uint32_t group, bool *out_exists,
                                struct tl_fault *out_fault);

/* Makes the readable contents and the name of an existing data file durable. Called after
 * lmdb_env_check_file(), before LMDB opens the file for writing. An earlier process may have left
 * data in the page cache only, because it was killed before a flush had returned, or ended after a
 * failed flush. The node must not act on that data before this call has succeeded. */
enum tl_err lmdb_env_settle(const char *dir, uint32_t group, struct tl_fault *out_fault);

/* Checks that the data file is not truncated: pages after its end must be on the free list. Called
 * in a transaction after opening. (A commit does not write pages that it allocated and dropped
 * again, so an intact file may be a few pages shorter than its last page number; but no page in use
 * may be missing.) */
enum tl_err lmdb_env_check_size(MDB_txn *txn, const char *dir, uint32_t group,
                                struct tl_fault *out_fault);

/* Checks after a commit that the data file has not been deleted, and returns TL_ERR_IO if it has.
 * LMDB continues to write a deleted file and reports success, but its data is lost when the process
 * ends.
 */
enum tl_err lmdb_env_check_named(MDB_env *env, const char *path, uint32_t group,
                                 struct tl_fault *out_fault);

/* Makes names created in `dir` durable. */
enum tl_err lmdb_env_sync_dir(const char *dir, uint32_t group, struct tl_fault *out_fault);

/* Frees about `bytes` of the page buffers that LMDB keeps from earlier write transactions, or all
 * but a few if it has less. Takes about 0.2 ms for each MiB, and changes neither the file nor what
 * readers see. The unnamed database must have been opened, and the thread must not be in a write
 * transaction. After a failure, some buffers merely remain. */
void lmdb_env_free_buffers(MDB_env *env, MDB_dbi unnamed_dbi, size_t page_bytes, uint64_t bytes);

/* The first byte of no stored key, for items that a transaction adds only temporarily. */
#define SCRATCH_KEY_KIND 0xffu

/* These functions read integers in native byte order, as LMDB writes them. */
static inline uint16_t native_u16(const uint8_t *at)
{
    uint16_t value;
    memcpy(&value, at, sizeof value);
    return value;
}

static inline uint32_t native_u32(const uint8_t *at)
{
    uint32_t value;
    memcpy(&value, at, sizeof value);
    return value;
}

static inline uint64_t native_u64(const uint8_t *at)
{
    uint64_t value;
    memcpy(&value, at, sizeof value);
    return value;
}

static inline struct bytes bytes_of_val(const MDB_val *val)
{
    return bytes_make(val->mv_data, val->mv_size);
}

#endif
