/* data_dir.h - the data directory of a node: lock, identity and marker files.
 *
 * Role:       DIR/lock (flock), DIR/identity (format, store id, address, checksum), DIR/log (the
 *             Raft log), DIR/kv.<group>.<n> (tables), DIR/diverged, DIR/refused and DIR/damaged
 *             (marker files), DIR/set-aside (a damaged store). src/store/FORMAT.md 1.
 * Thread:     the thread that opens the node, before other threads start.
 * Blocking:   creation waits for fsync of file and directory: an identity is durable before it is
 *             used.
 */

#ifndef TL_DATA_DIR_H
#define TL_DATA_DIR_H

#include "trilith/wire/genesis.h"

/* The format number in the identity file is this number plus the highest format version (formats.h)
 * that the directory may contain. */
#define DATA_DIR_FORMAT_FIRST 1u
/* The file in which the server counts storage failures. The file is not part of the store. */
#define DATA_DIR_FAILURES_NAME "storage-failures"
/* The folder for old stores and the files of a disaster recovery, which a node ignores. */
#define DATA_DIR_RECOVERY "recovery"
/* The folder that marks an exchange of stores, and its subfolder with the new store. */
#define DATA_DIR_EXCHANGE "exchange"
#define DATA_DIR_EXCHANGE_NEW "new"

struct data_dir;

/* Creates (with parents) or opens the directory, locks it, and reads or creates the identity.
 *
 * address    this node's address; a directory created under another address is refused.
 *
 * TL_ERR_IN_USE        another process holds the lock.
 * TL_ERR_FOREIGN       not empty and without an identity file, created for another address, or in
 *                      an interrupted recovery.
 * TL_ERR_NEWER_FORMAT  written by a newer version.
 * TL_ERR_OLDER_FORMAT  has a format below FORMATS_OLDEST; no file has been changed.
 * TL_ERR_CORRUPT       the identity fails its checksum.
 * TL_ERR_DENIED        no permission, or a path that is too long or cannot be resolved.
 * TL_ERR_INVALID       a file in the place of a directory; or, unless `allow_any_fs`, a file system
 *                      where a flush does not make data durable on a device of this machine (in
 *                      memory, network, overlay, FUSE), or a log or table on another file system.
 * TL_ERR_FULL          the process may not open more files.
 * TL_ERR_IO, TL_ERR_NO_SPACE  the directory cannot be created, read or flushed.
 * *out_fault receives the message for the user.
 */
enum tl_err data_dir_open(const char *path, const char *address, bool allow_any_fs,
                          struct data_dir **out_dir, struct tl_fault *out_fault);
/* Returns false if the directory has no identity file, so that data_dir_open() would create one.
 * Returns true if the file exists, or if its existence cannot be checked. */
bool data_dir_is_created(const char *path);
/* Checks that the path is a directory, or can become one, on a file system that data_dir_open()
 * accepts. The check changes nothing, and needs no permission to read the directory. */
enum tl_err data_dir_check_path(const char *path, bool allow_any_fs, struct tl_fault *out_fault);
/* Returns whether the directory contains a table that only a sharded cluster has. Takes no lock.
 * Returns false if the directory cannot be read. */
bool data_dir_has_tablets(const char *path);
void data_dir_close(struct data_dir *dir); /* releases the lock; accepts NULL */
/* Deletes the directory's contents after a failed start, if data_dir_open() has just created the
 * store. Must be called before data_dir_close(), when no file in the directory is open. No other
 * node may know of the store. */
void data_dir_discard(struct data_dir *dir);

/* Opens an existing directory of any address for inspection: takes the lock and reads the identity.
 * Writes only the process id into the lock file.
 *
 * TL_ERR_NOT_FOUND     no such directory.
 * TL_ERR_FOREIGN       not a directory, or one without an identity file: foreign, or never used.
 * TL_ERR_IN_USE, TL_ERR_NEWER_FORMAT, TL_ERR_OLDER_FORMAT, TL_ERR_CORRUPT, TL_ERR_IO
 *                   as data_dir_open().
 */
enum tl_err data_dir_open_to_inspect(const char *path, struct data_dir **out_dir,
                                     struct tl_fault *out_fault);

/* Opens a directory like data_dir_open_to_inspect(), but writes nothing, and so works on a
 * read-only file system. If out_identity_fault is not NULL, a directory with tables needs no usable
 * identity. Its store id is then zero, its address is empty, and the fault has the reason. */
enum tl_err data_dir_open_to_read(const char *path, struct tl_fault *out_identity_fault,
                                  struct data_dir **out_dir, struct tl_fault *out_fault);

/* Finishes an interrupted data_dir_exchange() or data_dir_set_aside(), and then opens the directory
 * like data_dir_open_to_inspect(). */
enum tl_err data_dir_open_to_recover(const char *path, struct data_dir **out_dir,
                                     struct tl_fault *out_fault);
/* Replaces the store by the closed store in WORK/exchange/new, on the same file system, and keeps
 * the old store in DIR/recovery. The caller then closes the directory. After a
 * crash or an error it has one complete store, or only data_dir_open_to_recover() opens it. */
enum tl_err data_dir_exchange(const struct data_dir *dir, const char *work,
                              struct tl_fault *out_fault);

const struct store_id *data_dir_store_id(const struct data_dir *dir);
/* Returns the number (statfs(2), f_type) of a file system on which a flush may not make data
 * durable. Returns 0 if the file system is known, or was not checked (`allow_any_fs`). */
uint32_t data_dir_unknown_fs(const struct data_dir *dir);
const char *data_dir_path(const struct data_dir *dir);
const char *data_dir_address(const struct data_dir *dir);

/* Returns the highest format version that the directory may contain (formats.h). */
uint32_t data_dir_formats(const struct data_dir *dir);
/* Raises the directory's format version to `formats`, at most FORMATS_NEWEST, so that older
 * versions refuse the directory. The change is durable on return. */
enum tl_err data_dir_raise_formats(struct data_dir *dir, uint32_t formats,
                                   struct tl_fault *out_fault);

/* Creates the subdirectory durably, if it is absent, and writes its path to out_path.
 * `name` is "log" or "kv.<group>.<n>". */
enum tl_err data_dir_sub(const struct data_dir *dir, const char *name, char *out_path,
                         size_t path_bytes, struct tl_fault *out_fault);

/* Returns the recorded end of the last scrub in microseconds since 1970, or 0 if there is none. */
uint64_t data_dir_scrubbed_us(const struct data_dir *dir);
/* Records the end of a scrub, without a flush. After a failure the next scrub only begins early. */
void data_dir_set_scrubbed(const struct data_dir *dir, uint64_t time_us);

/* Writes the file `stopped`, which has a log index for each of `count` groups. The file is not
 * flushed, and a failure is ignored. */
void data_dir_set_stopped(const struct data_dir *dir, const raft_index *indexes, uint32_t count);
/* Reads and deletes the file `stopped`. Yields 0 for each group that the file lacks, and for all if
 * it cannot be deleted. The deletion is durable after the next data_dir_sub(). */
void data_dir_take_stopped(const struct data_dir *dir, raft_index *out_indexes, uint32_t count);

/* Creates the marker file `diverged`, which records that this replica's state differs from that of
 * most other replicas. No node serves clients from the directory until it gets a new identity. The
 * marker is durable on return. */
enum tl_err data_dir_mark_diverged(const struct data_dir *dir, raft_group group, raft_index index,
                                   struct tl_fault *out_fault);
/* Deletes the marker file `diverged`. If that fails, the marker applies again after a restart. */
void data_dir_unmark_diverged(const struct data_dir *dir);
/* Reads the marker file `diverged`. Returns TL_ERR_NOT_FOUND if it does not exist. An unreadable
 * marker counts as present, with *out_index 0. After any other error it is unknown whether the
 * marker exists. */
enum tl_err data_dir_diverged(const struct data_dir *dir, raft_group *out_group,
                              raft_index *out_index, struct tl_fault *out_fault);

/* Creates the marker file `refused`, which records that the cluster has refused this store because
 * the disk is an outdated copy. The marker is durable on return, and stays until the directory gets
 * a new identity. */
enum tl_err data_dir_mark_refused(const struct data_dir *dir, struct tl_fault *out_fault);
/* Returns TL_OK if the directory is marked as refused, and TL_ERR_NOT_FOUND if it is not. After any
 * other error the state is unknown. */
enum tl_err data_dir_refused(const struct data_dir *dir, struct tl_fault *out_fault);

/* These functions create and delete the marker file `recovering`, with which data_dir_open()
 * refuses a store that only waits for data_dir_exchange(). The marker leaves with that store. */
enum tl_err data_dir_mark_recovering(const struct data_dir *dir, struct tl_fault *out_fault);
void data_dir_unmark_recovering(const struct data_dir *dir);
/* Returns TL_OK unless the directory has that marker, or cannot be checked. */
enum tl_err data_dir_check_recovered(const struct data_dir *dir, struct tl_fault *out_fault);

/* These functions check and create the marker file `secured`, which records that the directory was
 * used with a cluster secret. The marker stays when the store is set aside. The caller of
 * data_dir_mark_secured() must have the directory open. Errors are those of
 * data_dir_mark_diverged(). */
bool data_dir_is_secured(const char *path);
enum tl_err data_dir_mark_secured(const char *path, struct tl_fault *out_fault);

/* The contents of the marker file `damaged`: the addresses of the cluster's members, without store
 * ids. */
struct data_dir_members {
    uint32_t count;
    struct member members[CLUSTER_MEMBERS_MAX];
};

/* Records that the log or the table of group 0 is damaged. The marker file is durable on return. */
enum tl_err data_dir_mark_damaged(const struct data_dir *dir,
                                  const struct data_dir_members *members,
                                  struct tl_fault *out_fault);
/* Reads the marker file `damaged`, and skips its invalid lines. Returns false if the file is absent
 * or unreadable. */
bool data_dir_damaged(const struct data_dir *dir, struct data_dir_members *out_members);
/* Deletes the marker file `damaged`. If the deletion is lost, the next start repeats the repair. */
void data_dir_unmark_damaged(const char *path);
/* Moves all files except the lock into DIR/set-aside, which must not exist yet. The caller then
 * closes the directory. After a crash or an error, data_dir_open() finishes the move. */
enum tl_err data_dir_set_aside(const struct data_dir *dir, struct tl_fault *out_fault);
/* Returns true if DIR/set-aside exists, is being filled, or cannot be checked. */
bool data_dir_has_set_aside(const struct data_dir *dir);
/* Reads the members from DIR/set-aside/damaged. Yields no members if that file does not exist. */
void data_dir_former_members(const struct data_dir *dir, struct data_dir_members *out_members);

/* A table's directory, kv.<group>.<number>. log_group_info.table_number is the number in use. */
struct data_dir_table {
    raft_group group;
    uint64_t number;
};

/* Writes a table's path to out_path, without creating it. */
enum tl_err data_dir_table_path(const struct data_dir *dir, struct data_dir_table table,
                                char *out_path, size_t path_bytes, struct tl_fault *out_fault);

/* Creates a table's directory durably, if it is absent, and writes its path to out_path. */
enum tl_err data_dir_table_make(const struct data_dir *dir, struct data_dir_table table,
                                char *out_path, size_t path_bytes, struct tl_fault *out_fault);
/* Creates the directory of a new table in the same way, but replaces a symbolic link. */
enum tl_err data_dir_table_make_new(const struct data_dir *dir, struct data_dir_table table,
                                    char *out_path, size_t path_bytes, struct tl_fault *out_fault);

/* Lists the existing tables, in any order. Stores at most tables_max of them in out_tables, and
 * their total number in *out_count. */
enum tl_err data_dir_tables(const struct data_dir *dir, struct data_dir_table *out_tables,
                            uint32_t tables_max, uint32_t *out_count, struct tl_fault *out_fault);

/* Deletes the directories of all tables except `tables`, because a crash may have left a table that
 * was being installed or had been replaced. Called at startup, before a table is opened. */
enum tl_err data_dir_keep_tables(const struct data_dir *dir, const struct data_dir_table *tables,
                                 uint32_t tables_count, uint32_t *out_deleted_count,
                                 struct tl_fault *out_fault);

/* Returns the free bytes of the file system, even if the directory was deleted. */
uint64_t data_dir_free_bytes(const struct data_dir *dir);
/* Returns the size of the file system in bytes, or 0 if the size is unknown. */
uint64_t data_dir_total_bytes(const struct data_dir *dir);

#endif
