/* data_dir.c - lock, file system check and identity of a data directory: FORMAT.md 1.
 *
 * open:  create the directory -> refuse a foreign one before writing into it -> lock -> identity:
 *        read and compare, or create.
 *
 * Invariants of an open directory:
 * (1) this process holds the lock, under which the identity is loaded and written
 * (2) the identity is durable and has an address and a store id that is a valid member id
 */

#include "trilith/store/data_dir.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <libgen.h>
#include <limits.h>
#include <linux/magic.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/file.h>
#include <sys/random.h>
#include <sys/stat.h>
#include <sys/statfs.h>
#include <sys/statvfs.h>
#include <unistd.h>

#include "data_dir_aside.h"
#include "env/lmdb_env.h"
#include "env/lmdb_library.h"
#include "trilith/base/alloc.h"
#include "trilith/base/directory.h"
#include "trilith/base/file.h"
#include "trilith/base/hash.h"
#include "trilith/base/log.h"
#include "trilith/store/table.h"
#include "trilith/wire/formats.h"

#define NAME_IDENTITY "identity"
#define NAME_IDENTITY_TMP "identity.tmp"
#define NAME_LOG_DATA "log/data.mdb"
#define NAME_KV_PREFIX "kv."
#define DIRECTORY_MODE 0700
#define FILE_MODE 0600
#define IDENTITY_BYTES_MAX 512u
#define STORE_ID_TRIES_MAX 8u

static_assert(ADDRESS_BYTES_MAX + 128u < IDENTITY_BYTES_MAX, "an identity fits");

struct data_dir {
    int lock_fd;
    bool is_new;
    uint32_t unknown_fs;
    uint32_t formats;
    struct store_id store_id;
    char address[ADDRESS_BYTES_MAX];
    char path[PATH_MAX];
};

static void data_dir_check(const struct data_dir *dir)
{
    TL_ASSERT(dir->lock_fd >= 0);                             /* invariant 1 */
    TL_ASSERT(dir->address[0] != '\0');                       /* invariant 2 */
    TL_ASSERT(store_id_raft(&dir->store_id) != RAFT_ID_NONE); /* invariant 2 */
}

static enum tl_err fail(const char *path, const char *call, int error, struct tl_fault *fault)
{
    TL_ASSERT(error != 0);
    tl_fault_set(fault, path, UINT32_MAX, 0, "%s: %s", call, strerror(error));
    return error == ENOTDIR ? TL_ERR_INVALID : lmdb_env_error(error);
}

/* Reports a directory that cannot be reached or created. A path that does not exist, or is on a
 * read-only file system, yields TL_ERR_DENIED. */
static enum tl_err fail_path(const char *path, const char *call, int error, struct tl_fault *fault)
{
    enum tl_err err = fail(path, call, error, fault);
    return error == ENOENT || error == EROFS ? TL_ERR_DENIED : err;
}

/* Makes the names in a directory durable. */
static enum tl_err flush_directory(const char *path, struct tl_fault *fault)
{
    bool was_opened;
    int error = directory_flush(path, &was_opened);
    if (!was_opened) return fail_path(path, "open", error, fault);
    return error == 0 ? TL_OK : fail(path, "fsync of the directory", error, fault);
}

static enum tl_err flush_parent(const char *path, struct tl_fault *fault)
{
    char parent[PATH_MAX];
    enum tl_err err = lmdb_env_path(path, "..", parent, sizeof parent, fault);
    return err == TL_OK ? flush_directory(parent, fault) : err;
}

/* Creates a directory and flushes its parent, even if it exists: the process that created it may
 * have been killed before its flush. */
static enum tl_err make_directory(const char *path, struct tl_fault *fault)
{
    if (mkdir(path, DIRECTORY_MODE) != 0 && errno != EEXIST) {
        return fail_path(path, "mkdir", errno, fault);
    }
    return flush_parent(path, fault);
}

/* Flushes the parent of an existing path component, which a process may have created and been
 * killed before its flush. Such a process could open the parent, so a parent without read
 * permission needs no flush. */
static enum tl_err flush_name(const char *part, struct tl_fault *fault)
{
    char parent[PATH_MAX];
    enum tl_err err = lmdb_env_path(part, "..", parent, sizeof parent, fault);
    if (err != TL_OK) {
        return err;
    }
    bool was_opened;
    int error = directory_flush(parent, &was_opened);
    if (error == 0 || (!was_opened && error == EACCES)) return TL_OK;
    return fail(parent, was_opened ? "fsync of the directory" : "open", error, fault);
}

/* Creates and flushes the missing directories of the path, like mkdir -p. With is_new, which means
 * that there is no identity yet, also flushes the existing directories. */
static enum tl_err make_path(const char *path, bool is_new, struct tl_fault *fault)
{
    char part[PATH_MAX];
    size_t length = strlen(path);
    if (length == 0 || length >= sizeof part) {
        tl_fault_set(fault, path, UINT32_MAX, 0, "the path is empty or too long");
        return TL_ERR_DENIED;
    }
    memcpy(part, path, length + 1);

    /* Visit each prefix that ends at a slash, and at last the whole path. */
    for (size_t i = 1; i <= length; i++) {
        if (path[i] != '/' && path[i] != '\0') {
            continue;
        }
        part[i] = '\0';
        struct stat status;
        enum tl_err err = TL_OK;
        if (stat(part, &status) != 0) {
            err = make_directory(part, fault);
        } else if (is_new) {
            err = flush_name(part, fault);
        }
        if (err != TL_OK) {
            return err;
        }
        part[i] = path[i];
    }
    return TL_OK;
}

/* ---- file system ---- */

/* A type of file system. Those in refused_fs are refused; unknown ones are only reported
 * (data_dir_unknown_fs()), so that a node starts on a local file system that is newer than the
 * lists. The magic numbers that <linux/magic.h> lacks are from stat.c of GNU coreutils. The
 * kernel's f_type is a signed word, the numbers have 32 bits, and are compared as such. */
struct fs_kind {
    uint32_t magic;
    const char *name;
};

/* File systems on which a flush does not reach a device of this machine: the data ends in memory,
 * on another machine, in a user process with unknown guarantees, or in a layer that shows another
 * file after a remount. virtiofs has the magic number of FUSE. */
static const struct fs_kind refused_fs[] = {
    {TMPFS_MAGIC, "tmpfs"},
    {RAMFS_MAGIC, "ramfs"},
    {OVERLAYFS_SUPER_MAGIC, "overlay"},
    {0x61756673u, "aufs"},
    {FUSE_SUPER_MAGIC, "FUSE or virtiofs"},
    {0x6a656a63u, "fakeowner"}, /* Docker Desktop's layer over the host's virtiofs or FUSE */
    {V9FS_MAGIC, "9p"},
    {HOSTFS_SUPER_MAGIC, "hostfs"},
    {0x786f4256u, "vboxsf"},
    {0xbacbacbcu, "vmhgfs"},
    {0x7c7c6673u, "prl_fs"},
    {NFS_SUPER_MAGIC, "NFS"},
    {SMB_SUPER_MAGIC, "SMB"},
    {CIFS_SUPER_MAGIC, "CIFS"},
    {SMB2_SUPER_MAGIC, "SMB2"},
    {NCP_SUPER_MAGIC, "NCP"},
    {AFS_SUPER_MAGIC, "AFS"},
    {AFS_FS_MAGIC, "AFS"},
    {CODA_SUPER_MAGIC, "Coda"},
    {CEPH_SUPER_MAGIC, "Ceph"},
    {0x0bd00bd0u, "Lustre"},
    {0x19830326u, "BeeGFS"},
    {0x47504653u, "GPFS"},
    {0xaad7aaeau, "PanFS"},
    {0x20030528u, "OrangeFS"},
    {0x01161970u, "GFS2"}, /* other machines write to the same device, as with OCFS2 */
    {OCFS2_SUPER_MAGIC, "OCFS2"},
};

/* Local file systems, where a flush reaches the device. */
static const struct fs_kind known_fs[] = {
    {EXT4_SUPER_MAGIC, "ext4"}, {XFS_SUPER_MAGIC, "XFS"},      {BTRFS_SUPER_MAGIC, "btrfs"},
    {F2FS_SUPER_MAGIC, "F2FS"}, {0x2fc12fc1u, "ZFS"},          {0xca451a4eu, "bcachefs"},
    {0x3153464au, "JFS"},       {NILFS_SUPER_MAGIC, "NILFS2"}, {REISERFS_SUPER_MAGIC, "ReiserFS"},
};

static const struct fs_kind *find_fs(const struct fs_kind *kinds, size_t count, uint32_t magic)
{
    for (size_t i = 0; i < count; i++) {
        if (kinds[i].magic == magic) return &kinds[i];
    }
    return NULL;
}

static enum tl_err check_fs(const char *path, uint32_t *out_unknown_fs, struct tl_fault *fault)
{
    struct statfs status;
    if (statfs(path, &status) != 0) {
        return fail(path, "statfs", errno, fault);
    }
    uint32_t magic = (uint32_t)status.f_type;
    const struct fs_kind *refused = find_fs(refused_fs, TL_COUNT_OF(refused_fs), magic);
    if (refused != NULL) {
        tl_fault_set(fault, path, UINT32_MAX, 0,
                     "the file system is %s, where fsync does not make data durable on a local "
                     "device; use a local disk or volume, or --allow-any-fs for tests",
                     refused->name);
        return TL_ERR_INVALID;
    }
    bool is_known = find_fs(known_fs, TL_COUNT_OF(known_fs), magic) != NULL;
    *out_unknown_fs = is_known ? 0 : magic;
    return TL_OK;
}

/* Refuses a log or a table that a mount or a symbolic link puts on another file system, because
 * only the type and the free space of the directory's own are checked. A missing or forbidden
 * directory or file is left to the step that opens it. */
static enum tl_err check_one_fs(const char *path, struct tl_fault *fault)
{
    struct stat own, other;
    DIR *stream = stat(path, &own) == 0 ? opendir(path) : NULL;
    if (stream == NULL) {
        return errno == ENOENT || errno == EACCES ? TL_OK : fail(path, "opendir", errno, fault);
    }

    static const char *const endings[] = {"", "/data.mdb"};
    enum tl_err err = TL_OK;
    for (const struct dirent *entry; err == TL_OK && (entry = readdir(stream)) != NULL;) {
        const char *name = entry->d_name;
        bool is_table = strncmp(name, NAME_KV_PREFIX, strlen(NAME_KV_PREFIX)) == 0;
        if (!is_table && strcmp(name, "log") != 0) continue;
        for (size_t i = 0; i < TL_COUNT_OF(endings) && err == TL_OK; i++) {
            char part[PATH_MAX];
            (void)text_format(part, sizeof part, "%s/%s%s", path, name, endings[i]);
            if (stat(part, &other) != 0 || other.st_dev == own.st_dev) continue;
            tl_fault_set(fault, part, UINT32_MAX, 0,
                         "this is on another file system than the data directory; put the whole "
                         "directory on one file system");
            err = TL_ERR_INVALID;
        }
    }
    (void)closedir(stream);
    return err;
}

enum tl_err data_dir_check_path(const char *path, bool allow_any_fs, struct tl_fault *out_fault)
{
    char copy[PATH_MAX];
    (void)snprintf(copy, sizeof copy, "%s", path);
    char *nearest = copy;
    struct stat status;
    while (stat(nearest, &status) != 0) {
        bool is_top = strcmp(nearest, ".") == 0 || strcmp(nearest, "/") == 0;
        if (errno != ENOENT || is_top) return fail(nearest, "stat", errno, out_fault);
        nearest = dirname(nearest);
    }
    if (!S_ISDIR(status.st_mode)) return fail(nearest, "stat", ENOTDIR, out_fault);
    if (allow_any_fs) return TL_OK;

    uint32_t unknown_fs;
    enum tl_err err = check_fs(nearest, &unknown_fs, out_fault);
    return err == TL_OK ? check_one_fs(path, out_fault) : err;
}

/* ---- contents of the directory ---- */

struct contents {
    bool has_identity;
    bool has_kv;
    bool is_exchanging;
    bool is_moving;                  /* true if a move into the folder set-aside was interrupted */
    char foreign_name[NAME_MAX + 1]; /* a file name unexpected in a new data directory, or "" */
};

static void record_name(struct contents *contents, const char *name)
{
    if (strcmp(name, NAME_ASIDE_PART) == 0) contents->is_moving = true;
    if (strcmp(name, DATA_DIR_EXCHANGE) == 0) contents->is_exchanging = true;
    if (!data_dir_is_store_file(name) || strcmp(name, NAME_IDENTITY_TMP) == 0) return;
    if (strcmp(name, NAME_IDENTITY) == 0) {
        contents->has_identity = true;
        return;
    }
    if (strncmp(name, NAME_KV_PREFIX, strlen(NAME_KV_PREFIX)) == 0) contents->has_kv = true;
    (void)snprintf(contents->foreign_name, sizeof contents->foreign_name, "%s", name);
}

/* Lists the directory. Every way to open a store passes this function, which therefore refuses an
 * interrupted exchange; *out_contents is set in that case too. */
static enum tl_err read_contents(const char *path, struct contents *out_contents,
                                 struct tl_fault *fault)
{
    DIR *stream = opendir(path);
    if (stream == NULL) {
        return fail(path, "opendir", errno, fault);
    }
    struct contents contents = {};
    const struct dirent *entry;
    errno = 0;
    while ((entry = readdir(stream)) != NULL) record_name(&contents, entry->d_name);
    int error = errno; /* readdir() returns NULL both at the end and on error */
    (void)closedir(stream);
    if (error != 0) {
        return fail(path, "readdir", error, fault);
    }
    *out_contents = contents;
    if (!contents.is_exchanging) return TL_OK;
    tl_fault_set(fault, path, UINT32_MAX, 0,
                 "a recovery was interrupted; keep all files, and repeat `trilith recover`");
    return TL_ERR_FOREIGN;
}

static enum tl_err check_ours(const char *path, struct tl_fault *fault)
{
    struct contents contents = {};
    enum tl_err err = read_contents(path, &contents, fault);
    if (err != TL_OK) {
        return err;
    }
    if (!contents.has_identity && !contents.is_moving && contents.foreign_name[0] != '\0') {
        tl_fault_set(fault, path, UINT32_MAX, 0,
                     "the directory is not empty (\"%.64s\") and not a data directory of trilithd",
                     contents.foreign_name);
        return TL_ERR_FOREIGN;
    }
    return TL_OK;
}

/* ---- lock ---- */

/* Reports that the directory is locked. The process id in the lock file is used only for this
 * message. */
static enum tl_err report_in_use(const char *path, int fd, struct tl_fault *fault)
{
    char pid[16] = "";
    ssize_t count = pread(fd, pid, sizeof pid - 1, 0);
    pid[count > 0 ? strspn(pid, "0123456789") : 0] = '\0';
    tl_fault_set(fault, path, UINT32_MAX, 0, "the directory is in use by another process%s%s",
                 pid[0] == '\0' ? "" : ", pid ", pid);
    return TL_ERR_IN_USE;
}

/* Takes the exclusive lock on `fd` without waiting. Returns 0 or an errno. */
static int lock_file(int fd)
{
    struct stat status;
    if (flock(fd, LOCK_EX | LOCK_NB) != 0 || fstat(fd, &status) != 0) return errno;
    /* The previous owner may have deleted the lock file in data_dir_discard() since this process
     * opened it. */
    return status.st_nlink > 0 ? 0 : EWOULDBLOCK;
}

static enum tl_err lock(struct data_dir *dir, struct tl_fault *fault)
{
    TL_ASSERT(dir->lock_fd < 0);
    char path[PATH_MAX];
    enum tl_err err = lmdb_env_path(dir->path, NAME_LOCK, path, sizeof path, fault);
    if (err != TL_OK) {
        return err;
    }
    int fd = open(path, O_RDWR | O_CREAT | O_CLOEXEC, FILE_MODE);
    if (fd < 0) {
        return fail(path, "open", errno, fault);
    }

    int error = lock_file(fd);
    if (error != 0) {
        err = error == EWOULDBLOCK ? report_in_use(dir->path, fd, fault)
                                   : fail(path, "flock", error, fault);
        (void)close(fd); /* nothing was written, so an error does not matter */
        return err;
    }
    dir->lock_fd = fd;

    char pid[16];
    int count = snprintf(pid, sizeof pid, "%ld\n", (long)getpid());
    error = ftruncate(fd, 0) == 0 ? file_write_small(fd, bytes_make(pid, (size_t)count)) : errno;
    return error == 0 ? TL_OK : fail(path, "writing the process id", error, fault);
}

/* ---- identity ---- */

/* Writes the canonical text of the identity file, and returns its length. */
static size_t identity_format(const struct store_id *store_id, const char *address,
                              uint32_t formats, char out_text[IDENTITY_BYTES_MAX])
{
    char id_text[HASH_TEXT_BYTES];
    store_id_format(store_id, id_text);
    int count =
        snprintf(out_text, IDENTITY_BYTES_MAX, "trilith-identity %u\nstore_id %s\naddress %s\n",
                 DATA_DIR_FORMAT_FIRST + formats, id_text, address);
    TL_ASSERT(count > 0);
    TL_ASSERT((size_t)count < IDENTITY_BYTES_MAX);
    uint64_t checksum = hash_checksum(bytes_make(out_text, (size_t)count));
    int tail_count = snprintf(out_text + count, IDENTITY_BYTES_MAX - (size_t)count,
                              "checksum %016" PRIx64 "\n", checksum);
    TL_ASSERT(tail_count > 0);
    TL_ASSERT((size_t)(count + tail_count) < IDENTITY_BYTES_MAX);
    return (size_t)(count + tail_count);
}

static bool parse_store_id(const char *text, struct store_id *out_id)
{
    TL_ASSERT(strlen(text) == 2 * sizeof out_id->bytes);
    for (size_t i = 0; i < sizeof out_id->bytes; i++) {
        unsigned byte;
        if (sscanf(text + 2 * i, "%2x", &byte) != 1) {
            return false;
        }
        out_id->bytes[i] = (uint8_t)byte;
    }
    return true;
}

/* Parses `text` (NUL-terminated), formats the result again and compares all bytes, so that the
 * parser may be lenient. */
static enum tl_err identity_parse(const char *text, size_t text_bytes, struct data_dir *dir)
{
    TL_ASSERT(text[text_bytes] == '\0');

    /* The format is checked before the checksum, because a newer format may end differently. */
    unsigned format;
    if (sscanf(text, "trilith-identity %u", &format) != 1 || format < DATA_DIR_FORMAT_FIRST) {
        return TL_ERR_CORRUPT;
    }
    uint32_t formats = format - DATA_DIR_FORMAT_FIRST;
    if (formats > FORMATS_NEWEST) {
        return TL_ERR_NEWER_FORMAT;
    }

    char id_text[HASH_TEXT_BYTES];
    char address[ADDRESS_BYTES_MAX];
    static_assert(ADDRESS_BYTES_MAX == 280 && HASH_TEXT_BYTES == 33, "the widths below");
    struct store_id id;
    if (sscanf(text, "trilith-identity %u store_id %32s address %279s", &format, id_text,
               address) != 3 ||
        strlen(id_text) != HASH_TEXT_BYTES - 1 || !parse_store_id(id_text, &id)) {
        return TL_ERR_CORRUPT;
    }

    char again[IDENTITY_BYTES_MAX];
    size_t again_bytes = identity_format(&id, address, formats, again);
    if (!bytes_equal(bytes_make(text, text_bytes), bytes_make(again, again_bytes)) ||
        store_id_raft(&id) == RAFT_ID_NONE) {
        return TL_ERR_CORRUPT;
    }

    dir->store_id = id;
    dir->formats = formats;
    memcpy(dir->address, address, sizeof address);
    return formats_is_too_old(formats) ? TL_ERR_OLDER_FORMAT : TL_OK;
}

static enum tl_err identity_load(struct data_dir *dir, const char *path, struct tl_fault *fault)
{
    int fd = open(path, O_RDONLY | O_CLOEXEC);
    if (fd < 0) {
        return fail(path, "open", errno, fault);
    }
    char text[IDENTITY_BYTES_MAX];
    ssize_t count = read(fd, text, sizeof text - 1);
    int error = errno;
    (void)close(fd); /* opened for reading: no write can be lost */
    if (count < 0) {
        return fail(path, "read", error, fault);
    }
    text[count] = '\0';

    enum tl_err err = identity_parse(text, (size_t)count, dir);
    if (err == TL_ERR_NEWER_FORMAT) {
        tl_fault_set(fault, path, UINT32_MAX, 0,
                     "the directory was written by a newer version of trilithd");
    } else if (err == TL_ERR_OLDER_FORMAT) {
        tl_fault_set(
            fault, path, UINT32_MAX, 0,
            "the directory has format %u, which is too old; this version reads formats %u to %u",
            dir->formats, FORMATS_OLDEST, FORMATS_NEWEST);
    } else if (err != TL_OK) {
        tl_fault_set(fault, path, UINT32_MAX, 0, "the identity file fails its checksum");
    }
    return err;
}

/* Refuses a directory whose format is too old, or that has files of LMDB 1.0, before taking the
 * lock changes the lock file. Returns TL_ERR_OLDER_FORMAT, TL_ERR_NEWER_FORMAT, TL_ERR_IO or TL_OK;
 * other problems of the identity are reported when the identity is loaded under the lock. */
static enum tl_err check_formats(const char *dir_path, struct tl_fault *fault)
{
    char path[PATH_MAX];
    struct data_dir unlocked = {.lock_fd = -1};
    struct tl_fault found;
    enum tl_err err = lmdb_env_path(dir_path, NAME_IDENTITY, path, sizeof path, &found);
    if (err == TL_OK) err = identity_load(&unlocked, path, &found);
    if (err != TL_ERR_OLDER_FORMAT && err != TL_ERR_IO)
        return lmdb_library_check_files(dir_path, fault);
    if (fault != NULL) *fault = found;
    return err;
}

/* Writes and flushes a new file. */
static enum tl_err write_file(const char *path, const char *text, size_t text_bytes,
                              struct tl_fault *fault)
{
    int fd = open(path, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, FILE_MODE);
    if (fd < 0) {
        return fail(path, "open", errno, fault);
    }
    int error = file_write_and_close(fd, bytes_make(text, text_bytes));
    return error == 0 ? TL_OK : fail(path, "writing the identity", error, fault);
}

static enum tl_err generate_store_id(struct store_id *out_id, struct tl_fault *fault)
{
    for (unsigned i = 0; i < STORE_ID_TRIES_MAX; i++) {
        /* getrandom(2) never returns a short count for up to 256 bytes. */
        if (getrandom(out_id->bytes, sizeof out_id->bytes, 0) != (ssize_t)sizeof out_id->bytes) {
            return fail("/dev/urandom", "getrandom", errno, fault);
        }
        if (store_id_raft(out_id) != RAFT_ID_NONE) {
            return TL_OK;
        }
    }
    tl_fault_set(fault, "/dev/urandom", UINT32_MAX, 0, "the kernel's numbers are not random");
    return TL_ERR_IO;
}

/* Deletes the marker files of an earlier store, which do not apply to a new store. The deletion
 * becomes durable together with the new identity. */
static enum tl_err remove_markers(const struct data_dir *dir, struct tl_fault *fault)
{
    TL_ASSERT(dir->lock_fd >= 0); /* invariant 1 */
    static const char *const names[] = {"diverged", "refused", NAME_DAMAGED};
    enum tl_err err = TL_OK;
    for (size_t i = 0; i < TL_COUNT_OF(names) && err == TL_OK; i++) {
        char path[PATH_MAX];
        err = lmdb_env_path(dir->path, names[i], path, sizeof path, fault);
        if (err == TL_OK && unlink(path) != 0 && errno != ENOENT) {
            err = fail(path, "unlink", errno, fault);
        }
    }
    return err;
}

/* Writes the identity durably: temporary file, flush, rename, flush of the directory. */
static enum tl_err identity_write(const struct data_dir *dir, const char *text, size_t text_bytes,
                                  struct tl_fault *fault)
{
    TL_ASSERT(dir->lock_fd >= 0); /* invariant 1 */
    char path[PATH_MAX];
    char tmp_path[PATH_MAX];
    enum tl_err err = lmdb_env_path(dir->path, NAME_IDENTITY, path, sizeof path, fault);
    if (err == TL_OK)
        err = lmdb_env_path(dir->path, NAME_IDENTITY_TMP, tmp_path, sizeof tmp_path, fault);
    if (err == TL_OK) err = write_file(tmp_path, text, text_bytes, fault);
    if (err != TL_OK) {
        return err;
    }
    if (rename(tmp_path, path) != 0) {
        return fail(path, "rename", errno, fault);
    }
    return flush_directory(dir->path, fault);
}

static enum tl_err identity_create(struct data_dir *dir, const char *address,
                                   struct tl_fault *fault)
{
    TL_ASSERT(strlen(address) < sizeof dir->address);
    struct store_id store_id;
    enum tl_err err = generate_store_id(&store_id, fault);
    if (err == TL_OK) err = remove_markers(dir, fault);
    if (err != TL_OK) {
        return err;
    }

    char text[IDENTITY_BYTES_MAX];
    err = identity_write(dir, text, identity_format(&store_id, address, FORMATS_NONE, text), fault);
    if (err == TL_OK) err = flush_parent(dir->path, fault);
    if (err != TL_OK) {
        return err;
    }

    dir->formats = FORMATS_NONE;
    dir->store_id = store_id;
    memcpy(dir->address, address, strlen(address) + 1);
    dir->is_new = true;
    return TL_OK;
}

/* Checks whether the directory contains a log. An identity without a log must not be reused
 * (FORMAT.md 1). */
static enum tl_err log_exists(const struct data_dir *dir, bool *out_exists, struct tl_fault *fault)
{
    char path[PATH_MAX];
    enum tl_err err = lmdb_env_path(dir->path, NAME_LOG_DATA, path, sizeof path, fault);
    if (err != TL_OK) {
        return err;
    }
    *out_exists = access(path, F_OK) == 0;
    if (!*out_exists && errno != ENOENT) {
        return fail(path, "access", errno, fault);
    }
    return TL_OK;
}

static enum tl_err identity_open(struct data_dir *dir, const char *address, struct tl_fault *fault)
{
    char path[PATH_MAX];
    struct contents contents = {};
    bool has_log = false;
    enum tl_err err = lmdb_env_path(dir->path, NAME_IDENTITY, path, sizeof path, fault);
    if (err == TL_OK) err = read_contents(dir->path, &contents, fault);
    if (err != TL_OK) {
        return err;
    }

    if (!contents.has_identity) {
        return identity_create(dir, address, fault);
    }
    err = identity_load(dir, path, fault);
    if (err != TL_OK) {
        return err;
    }
    TL_ASSERT(!dir->is_new);

    if (strcmp(dir->address, address) != 0) {
        tl_fault_set(fault, dir->path, UINT32_MAX, 0,
                     "the directory belongs to node %.60s, this is %.60s", dir->address, address);
        return TL_ERR_FOREIGN;
    }

    /* The process that created the identity may have been killed before it flushed the
     * directory. */
    err = flush_directory(dir->path, fault);
    if (err == TL_OK) err = flush_parent(dir->path, fault);
    if (err == TL_OK) err = log_exists(dir, &has_log, fault);
    if (err != TL_OK || has_log) {
        return err;
    }

    /* A store that has lost its log gets a new id. With the old id it could vote twice in a term
     * (FORMAT.md 1). */
    if (contents.has_kv) {
        tl_fault_set(fault, dir->path, UINT32_MAX, 0,
                     "the log is missing but tables exist; empty the directory to let the node "
                     "join again as a new member");
        return TL_ERR_CORRUPT;
    }
    return identity_create(dir, address, fault);
}

static enum tl_err find_identity(const char *path, bool *out_exists, struct tl_fault *fault)
{
    char identity[PATH_MAX];
    enum tl_err err = lmdb_env_path(path, NAME_IDENTITY, identity, sizeof identity, fault);
    if (err != TL_OK) {
        return err;
    }
    *out_exists = access(identity, F_OK) == 0;
    if (!*out_exists && errno != ENOENT && errno != ENOTDIR) {
        return fail(path, "access", errno, fault);
    }
    return TL_OK;
}

bool data_dir_is_created(const char *path)
{
    bool exists = false;
    return find_identity(path, &exists, NULL) != TL_OK || exists;
}

static enum tl_err open_locked(struct data_dir *dir, const char *address, bool allow_any_fs,
                               struct tl_fault *fault)
{
    bool is_made = false;
    enum tl_err err = find_identity(dir->path, &is_made, fault);
    if (err == TL_OK) err = make_path(dir->path, !is_made, fault);
    if (err == TL_OK && !allow_any_fs) err = check_fs(dir->path, &dir->unknown_fs, fault);
    if (err == TL_OK && !allow_any_fs) err = check_one_fs(dir->path, fault);
    if (err == TL_OK) err = check_ours(dir->path, fault);
    if (err == TL_OK && is_made) err = check_formats(dir->path, fault);
    if (err == TL_OK) err = lock(dir, fault);
    if (err == TL_OK) err = data_dir_finish_move(dir, fault);
    if (err == TL_OK) err = identity_open(dir, address, fault);
    return err;
}

/* Allocates a data_dir that is not open yet. Returns NULL if the path is too long. */
static struct data_dir *create(const char *path, struct tl_fault *fault)
{
    struct data_dir *dir = xcalloc(1, sizeof *dir);
    dir->lock_fd = -1;
    int count = snprintf(dir->path, sizeof dir->path, "%s", path);
    if (count >= 0 && (size_t)count < sizeof dir->path) return dir;
    tl_fault_set(fault, path, UINT32_MAX, 0, "the path is too long");
    free(dir);
    return NULL;
}

enum tl_err data_dir_open(const char *path, const char *address, bool allow_any_fs,
                          struct data_dir **out_dir, struct tl_fault *out_fault)
{
    TL_ASSERT(path != NULL);
    TL_ASSERT(address != NULL);
    /* The identity file needs a short address without white space, which the option parser has
     * ensured. */
    TL_ASSERT(address[0] != '\0');
    TL_ASSERT(strlen(address) < ADDRESS_BYTES_MAX);
    TL_ASSERT(strcspn(address, " \t\r\n") == strlen(address));
    TL_ASSERT(out_dir != NULL);

    struct data_dir *dir = create(path, out_fault);
    if (dir == NULL) {
        return TL_ERR_DENIED;
    }
    enum tl_err err = open_locked(dir, address, allow_any_fs, out_fault);
    if (err == TL_OK) err = data_dir_check_recovered(dir, out_fault);
    if (err != TL_OK) {
        data_dir_close(dir);
        return err;
    }
    data_dir_check(dir);
    TL_ASSERT(strcmp(dir->address, address) == 0); /* invariant 2 */
    *out_dir = dir;
    return TL_OK;
}

/* Takes the lock without writing. No node uses a directory that has no lock file, so the directory
 * itself is locked in that case. */
static enum tl_err lock_to_read(struct data_dir *dir, struct tl_fault *fault)
{
    char path[PATH_MAX];
    enum tl_err err = lmdb_env_path(dir->path, NAME_LOCK, path, sizeof path, fault);
    if (err != TL_OK) return err;
    dir->lock_fd = open(path, O_RDONLY | O_CLOEXEC);
    if (dir->lock_fd < 0 && errno == ENOENT) dir->lock_fd = open(dir->path, O_RDONLY | O_CLOEXEC);
    if (dir->lock_fd < 0) return fail(path, "open", errno, fault);
    if (flock(dir->lock_fd, LOCK_SH | LOCK_NB) == 0) return TL_OK;
    return errno == EWOULDBLOCK ? report_in_use(dir->path, dir->lock_fd, fault)
                                : fail(path, "flock", errno, fault);
}

/* Locks the directory and loads its identity. No lock file is created in a foreign directory. */
static enum tl_err inspect_locked(struct data_dir *dir, bool is_read_only,
                                  struct tl_fault *identity_fault, struct tl_fault *fault)
{
    struct contents contents = {};
    char path[PATH_MAX];
    enum tl_err err = read_contents(dir->path, &contents, fault);
    if (err != TL_OK) return err;
    bool needs_identity = identity_fault == NULL || !contents.has_kv;
    if (needs_identity && !contents.has_identity) {
        tl_fault_set(fault, dir->path, UINT32_MAX, 0, "not a data directory of trilithd");
        return TL_ERR_FOREIGN;
    }
    err = check_formats(dir->path, fault);
    if (err == TL_ERR_IO && !needs_identity) err = TL_OK;
    if (err == TL_OK) err = is_read_only ? lock_to_read(dir, fault) : lock(dir, fault);
    /* The lock's previous holder may have begun an exchange. */
    if (err == TL_OK) err = read_contents(dir->path, &contents, fault);
    if (err == TL_OK) err = lmdb_env_path(dir->path, NAME_IDENTITY, path, sizeof path, fault);
    if (err != TL_OK) return err;
    err = identity_load(dir, path, needs_identity ? fault : identity_fault);
    return needs_identity ? err : TL_OK;
}

static enum tl_err open_existing(const char *path, bool is_read_only,
                                 struct tl_fault *identity_fault, struct data_dir **out_dir,
                                 struct tl_fault *out_fault)
{
    struct stat status;
    if (stat(path, &status) != 0) {
        enum tl_err err = errno == ENOENT || errno == ENOTDIR ? TL_ERR_NOT_FOUND : TL_ERR_IO;
        tl_fault_set(out_fault, path, UINT32_MAX, 0, "%s", strerror(errno));
        return err;
    }
    if (!S_ISDIR(status.st_mode)) {
        tl_fault_set(out_fault, path, UINT32_MAX, 0, "not a directory");
        return TL_ERR_FOREIGN;
    }

    struct data_dir *dir = create(path, out_fault);
    if (dir == NULL) {
        return TL_ERR_DENIED;
    }
    enum tl_err err = inspect_locked(dir, is_read_only, identity_fault, out_fault);
    if (err != TL_OK) {
        data_dir_close(dir);
        return err;
    }

    if (identity_fault == NULL) data_dir_check(dir);
    *out_dir = dir;
    return TL_OK;
}

enum tl_err data_dir_open_to_inspect(const char *path, struct data_dir **out_dir,
                                     struct tl_fault *out_fault)
{
    return open_existing(path, false, NULL, out_dir, out_fault);
}

enum tl_err data_dir_open_to_read(const char *path, struct tl_fault *out_identity_fault,
                                  struct data_dir **out_dir, struct tl_fault *out_fault)
{
    return open_existing(path, true, out_identity_fault, out_dir, out_fault);
}

enum tl_err data_dir_open_to_recover(const char *path, struct data_dir **out_dir,
                                     struct tl_fault *out_fault)
{
    struct contents contents = {};
    enum tl_err err = read_contents(path, &contents, out_fault);
    if (contents.is_exchanging || contents.is_moving) {
        struct data_dir *dir = create(path, out_fault);
        err = dir != NULL ? lock(dir, out_fault) : TL_ERR_DENIED;
        if (err == TL_OK) err = data_dir_finish_move(dir, out_fault);
        if (err == TL_OK) err = data_dir_finish_exchange(dir, out_fault);
        data_dir_close(dir);
    }
    return err == TL_OK ? data_dir_open_to_inspect(path, out_dir, out_fault) : err;
}

void data_dir_close(struct data_dir *dir)
{
    if (dir == NULL) {
        return;
    }
    if (dir->lock_fd >= 0) (void)close(dir->lock_fd); /* releases the lock */
    free(dir);
}

void data_dir_discard(struct data_dir *dir)
{
    data_dir_check(dir);
    if (!dir->is_new) return;
    static const char *const names[] = {NAME_IDENTITY, NAME_LOCK};
    char path[PATH_MAX];
    bool is_gone = lmdb_env_path(dir->path, "log", path, sizeof path, NULL) == TL_OK &&
                   table_delete(path, NULL) == TL_OK;
    /* Delete the identity after the log, and the lock last, so that a node can start from whatever
     * an interruption leaves. */
    for (size_t i = 0; is_gone && i < TL_COUNT_OF(names); i++) {
        is_gone = lmdb_env_path(dir->path, names[i], path, sizeof path, NULL) == TL_OK &&
                  unlink(path) == 0;
    }
}

const struct store_id *data_dir_store_id(const struct data_dir *dir)
{
    return &dir->store_id;
}

uint32_t data_dir_unknown_fs(const struct data_dir *dir)
{
    return dir->unknown_fs;
}

const char *data_dir_path(const struct data_dir *dir)
{
    return dir->path;
}

const char *data_dir_address(const struct data_dir *dir)
{
    return dir->address;
}

uint32_t data_dir_formats(const struct data_dir *dir)
{
    return dir->formats;
}

enum tl_err data_dir_raise_formats(struct data_dir *dir, uint32_t formats,
                                   struct tl_fault *out_fault)
{
    data_dir_check(dir);
    TL_ASSERT(formats > dir->formats);
    TL_ASSERT(formats >= FORMATS_OLDEST && formats <= FORMATS_NEWEST);
    char text[IDENTITY_BYTES_MAX];
    size_t text_bytes = identity_format(&dir->store_id, dir->address, formats, text);
    enum tl_err err = identity_write(dir, text, text_bytes, out_fault);
    if (err == TL_OK) dir->formats = formats;
    return err;
}

enum tl_err data_dir_sub(const struct data_dir *dir, const char *name, char *out_path,
                         size_t path_bytes, struct tl_fault *out_fault)
{
    data_dir_check(dir);
    TL_ASSERT(strchr(name, '/') == NULL); /* a direct subdirectory */
    char path[PATH_MAX];
    enum tl_err err = lmdb_env_path(dir->path, name, path, sizeof path, out_fault);
    if (err == TL_OK) err = make_directory(path, out_fault);
    if (err == TL_OK) err = lmdb_env_path(dir->path, name, out_path, path_bytes, out_fault);
    return err;
}

uint64_t data_dir_free_bytes(const struct data_dir *dir)
{
    TL_ASSERT(dir->lock_fd >= 0); /* invariant 1 */
    struct statvfs status;
    /* Use the descriptor: with the path, a deleted directory would look like a full disk. */
    if (fstatvfs(dir->lock_fd, &status) != 0) {
        return 0; /* unknown free space counts as none, so that no write is accepted */
    }
    return (uint64_t)status.f_bavail * status.f_frsize;
}

uint64_t data_dir_total_bytes(const struct data_dir *dir)
{
    TL_ASSERT(dir->lock_fd >= 0); /* invariant 1 */
    struct statvfs status;
    return fstatvfs(dir->lock_fd, &status) == 0 ? (uint64_t)status.f_blocks * status.f_frsize : 0;
}
