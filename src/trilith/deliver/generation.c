/* generation.c - see generation.h. */

#include "generation.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <sys/stat.h>
#include <unistd.h>

#include "trilith/base/alloc.h"
#include "trilith/base/file.h"

#define CHUNK_BYTES 65536u
/* O_NONBLOCK keeps a FIFO in place of a file from blocking the mirror. */
#define READ_FLAGS (O_RDONLY | O_NOFOLLOW | O_NONBLOCK | O_CLOEXEC)

static struct bytes bytes_of_value(const json_t *value)
{
    return bytes_make(json_string_value(value), json_string_length(value));
}

mode_t generation_folder_mode(mode_t mode)
{
    mode_t readers = mode & (S_IRGRP | S_IROTH);
    return S_IRWXU | readers | readers >> 2;
}

/* Returns the permissions of a file. Whoever may read an executable file may also run it. */
static mode_t mode_of_file(const struct tree *tree, const char *path, mode_t mode)
{
    bool is_executable = json_object_get(tree->executables, path) != NULL;
    return is_executable ? mode | (mode & (S_IRUSR | S_IRGRP | S_IROTH)) >> 2 : mode;
}

/* Unlike chmod(), mkdir() keeps the inherited set-group-ID bit, by which the user chooses the group
 * of the files. */
int generation_create_folder(int dir_fd, const char *path, mode_t mode)
{
    mode_t mask = umask(0);
    int error = mkdirat(dir_fd, path, generation_folder_mode(mode)) == 0 ? 0 : errno;
    (void)umask(mask);
    return error;
}

bool generation_is_folder(int dir_fd, const struct dirent *entry)
{
    if (entry->d_type != DT_UNKNOWN) return entry->d_type == DT_DIR;
    struct stat status;
    return fstatat(dir_fd, entry->d_name, &status, AT_SYMLINK_NOFOLLOW) == 0 &&
           S_ISDIR(status.st_mode);
}

int generation_open_folder(int dir_fd, const char *path)
{
    return openat(dir_fd, path, READ_FLAGS | O_DIRECTORY);
}

int generation_open(int dir_fd, const char *name)
{
    struct stat dir, old;
    if (fstat(dir_fd, &dir) != 0 || fstatat(dir_fd, name, &old, AT_SYMLINK_NOFOLLOW) != 0)
        return -1;
    bool has_group = (dir.st_mode & S_ISGID) == 0 || old.st_gid == dir.st_gid;
    return has_group ? generation_open_folder(dir_fd, name) : -1;
}

/* ---- comparing ---- */

static bool has_content(int fd, struct bytes value)
{
    uint8_t chunk[CHUNK_BYTES];
    while (value.count > 0) {
        ssize_t count = read(fd, chunk, sizeof chunk);
        if (count <= 0 || !bytes_have_prefix(value, bytes_make(chunk, (size_t)count))) return false;
        value = bytes_skip(value, (size_t)count);
    }
    return true;
}

static bool has_file(int dir_fd, const char *path, struct bytes value, mode_t mode)
{
    /* Each new link makes the time of access outdated, and its update would be a further write. */
    int fd = openat(dir_fd, path, READ_FLAGS | O_NOATIME);
    if (fd < 0 && errno == EPERM) fd = openat(dir_fd, path, READ_FLAGS);
    if (fd < 0) return false;
    struct stat status;
    bool is_equal = fstat(fd, &status) == 0 && status.st_mode == (S_IFREG | mode) &&
                    (size_t)status.st_size == value.count && has_content(fd, value);
    (void)close(fd);
    return is_equal;
}

/* What a generation has beyond a tree. */
struct surplus {
    const struct tree *tree;
    const json_t *expiring;
    struct strbuf path; /* the path of the present entry */
    bool has_any, has_permanent;
};

/* Searches a folder, until it finds a permanent file that the tree lacks. */
static void find_surplus(int parent_fd, const char *name, struct surplus *surplus)
{
    int fd = generation_open_folder(parent_fd, name);
    surplus->has_any |= fd < 0;
    if (fd < 0) return;
    DIR *folder = fdopendir(fd);
    TL_ASSERT(folder != NULL);

    const size_t count = surplus->path.count;
    for (const struct dirent *entry;
         !surplus->has_permanent && (entry = readdir(folder)) != NULL;) {
        if (strcmp(entry->d_name, ".") == 0 || strcmp(entry->d_name, "..") == 0) continue;
        strbuf_cut(&surplus->path, count);
        strbuf_add(&surplus->path, bytes_of(entry->d_name));
        const char *path = (const char *)surplus->path.data;

        if (generation_is_folder(fd, entry)) {
            surplus->has_any |= json_object_get(surplus->tree->folders, path) == NULL;
            strbuf_add_byte(&surplus->path, '/');
            if (surplus->path.count < PATH_MAX) find_surplus(fd, entry->d_name, surplus);
        } else if (json_object_get(surplus->tree->files, path) == NULL) {
            surplus->has_any = true;
            surplus->has_permanent = json_object_get(surplus->expiring, path) == NULL;
        }
    }
    (void)closedir(folder);
}

enum generation_match generation_compare(int fd, const struct tree *tree, mode_t mode,
                                         const json_t *expiring, size_t *out_equal_count)
{
    *out_equal_count = 0;
    struct stat status;
    if (fstat(fd, &status) != 0 || (status.st_mode & ACCESSPERMS) != generation_folder_mode(mode))
        return GENERATION_DIFFERS;

    /* A lock that changes during the deletion of a range must not hide that deletion. */
    bool has_other_lock = false;
    const char *path;
    json_t *value;
    json_object_foreach(tree->files, path, value)
    {
        if (has_file(fd, path, bytes_of_value(value), mode_of_file(tree, path, mode))) {
            *out_equal_count += !has_other_lock;
        } else if (json_object_get(tree->expiring, path) != NULL) {
            has_other_lock = true;
        } else {
            return GENERATION_DIFFERS;
        }
    }

    struct surplus surplus = {.tree = tree, .expiring = expiring};
    find_surplus(fd, ".", &surplus);
    strbuf_clear(&surplus.path);
    if (surplus.has_permanent) return GENERATION_HAS_MORE;
    return surplus.has_any || has_other_lock ? GENERATION_DIFFERS : GENERATION_EQUAL;
}

/* ---- writing ---- */

/* The generation that is being built. */
struct builder {
    int fd, old_fd;
    size_t equal_count; /* the number of the next files that are known to be unchanged */
    mode_t mode;
    const char **created; /* the paths to flush; after an error, the last one has caused it */
    uint32_t created_count;
};

static void add_created(struct builder *builder, const char *path)
{
    builder->created = array_grow(builder->created, builder->created_count, sizeof path);
    builder->created[builder->created_count++] = path;
}

/* Links an unchanged file, or else creates the file and begins to write it to the disk. */
static int add_file(struct builder *builder, const char *path, struct bytes value, mode_t mode)
{
    const bool is_known = builder->equal_count > 0;
    builder->equal_count -= is_known;
    if (builder->old_fd >= 0 && (is_known || has_file(builder->old_fd, path, value, mode)) &&
        linkat(builder->old_fd, path, builder->fd, path, 0) == 0)
        return 0;

    add_created(builder, path);
    int fd = openat(builder->fd, path, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, S_IRUSR);
    if (fd < 0) return errno;
    int error = fchmod(fd, mode) == 0 ? file_write(fd, value) : errno;
    (void)sync_file_range(fd, 0, 0, SYNC_FILE_RANGE_WRITE); /* The flush reports any error. */
    return close(fd) == 0 || error != 0 ? error : errno;
}

static int add_tree(struct builder *builder, const struct tree *tree)
{
    const char *path;
    json_t *value;
    json_object_foreach(tree->folders, path, value)
    {
        add_created(builder, path);
        int error = generation_create_folder(builder->fd, path, builder->mode);
        if (error != 0) return error;
    }
    json_object_foreach(tree->files, path, value)
    {
        int error =
            add_file(builder, path, bytes_of_value(value), mode_of_file(tree, path, builder->mode));
        if (error != 0) return error;
    }
    return 0;
}

/* Flushes all that was created. This comes last, so that one commit of the file system's journal
 * serves all files. syncfs() would also wait for the data of other programs. */
static int flush_created(struct builder *builder)
{
    for (; builder->created_count > 0; builder->created_count--) {
        int fd = openat(builder->fd, builder->created[builder->created_count - 1], READ_FLAGS);
        int error = fd >= 0 ? file_write_and_close(fd, bytes_of("")) : errno;
        if (error != 0) return error;
    }
    return 0;
}

int generation_write(int dir_fd, const char *name, int old_fd, size_t equal_count,
                     const struct tree *tree, mode_t mode, const char **out_path)
{
    *out_path = ".";
    int error = generation_create_folder(dir_fd, name, mode);
    if (error != 0) return error;
    struct builder builder = {.fd = generation_open_folder(dir_fd, name),
                              .old_fd = old_fd,
                              .equal_count = equal_count,
                              .mode = mode};
    if (builder.fd < 0) return errno;

    add_created(&builder, ".");
    error = add_tree(&builder, tree);
    if (error == 0) error = flush_created(&builder);
    if (error != 0) *out_path = builder.created[builder.created_count - 1];
    free(builder.created);
    (void)close(builder.fd);
    return error;
}
