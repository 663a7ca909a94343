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
    int fd = openat(dir_fd, path, READ_FLAGS);
    if (fd < 0) return false;
    struct stat status;
    bool is_equal = fstat(fd, &status) == 0 && status.st_mode == (S_IFREG | mode) &&
                    (size_t)status.st_size == value.count && has_content(fd, value);
    (void)close(fd);
    return is_equal;
}

/* Adds the number of a folder's entries to *count. Returns false if it cannot be read. */
static bool count_entries(int dir_fd, const char *path, size_t *count)
{
    int fd = generation_open_folder(dir_fd, path);
    if (fd < 0) return false;
    DIR *folder = fdopendir(fd);
    TL_ASSERT(folder != NULL);
    for (const struct dirent *entry; (entry = readdir(folder)) != NULL;)
        *count += strcmp(entry->d_name, ".") != 0 && strcmp(entry->d_name, "..") != 0;
    (void)closedir(folder);
    return true;
}

bool generation_is_equal(int fd, const struct tree *tree, mode_t mode)
{
    struct stat status;
    if (fstat(fd, &status) != 0 || (status.st_mode & ACCESSPERMS) != generation_folder_mode(mode))
        return false;

    const char *path;
    json_t *value;
    json_object_foreach(tree->files, path, value)
    {
        if (!has_file(fd, path, bytes_of_value(value), mode)) return false;
    }

    size_t count = 0;
    json_object_foreach(tree->folders, path, value)
    {
        if (!count_entries(fd, path, &count)) return false;
    }
    return count_entries(fd, ".", &count) &&
           count == json_object_size(tree->files) + json_object_size(tree->folders);
}

/* ---- writing ---- */

/* The generation that is being built. */
struct builder {
    int fd, old_fd;
    mode_t mode;
    const char **created; /* the paths to flush; after an error, the last one has caused it */
    uint32_t created_count;
};

static void add_created(struct builder *builder, const char *path)
{
    builder->created = array_grow(builder->created, builder->created_count, sizeof path);
    builder->created[builder->created_count++] = path;
}

/* Creates a folder. Unlike chmod(), mkdir() keeps the inherited set-group-ID bit, by which the user
 * chooses the group of the files. */
static int create_folder(int dir_fd, const char *path, mode_t mode)
{
    mode_t mask = umask(0);
    int error = mkdirat(dir_fd, path, generation_folder_mode(mode)) == 0 ? 0 : errno;
    (void)umask(mask);
    return error;
}

/* Links an unchanged file, or else creates the file and begins to write it to the disk. */
static int add_file(struct builder *builder, const char *path, struct bytes value)
{
    if (builder->old_fd >= 0 && has_file(builder->old_fd, path, value, builder->mode) &&
        linkat(builder->old_fd, path, builder->fd, path, 0) == 0)
        return 0;

    add_created(builder, path);
    int fd = openat(builder->fd, path, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, S_IRUSR);
    if (fd < 0) return errno;
    int error = fchmod(fd, builder->mode) == 0 ? file_write(fd, value) : errno;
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
        int error = create_folder(builder->fd, path, builder->mode);
        if (error != 0) return error;
    }
    json_object_foreach(tree->files, path, value)
    {
        int error = add_file(builder, path, bytes_of_value(value));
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

int generation_write(int dir_fd, const char *name, int old_fd, const struct tree *tree, mode_t mode,
                     const char **out_path)
{
    *out_path = ".";
    int error = create_folder(dir_fd, name, mode);
    if (error != 0) return error;
    struct builder builder = {
        .fd = generation_open_folder(dir_fd, name), .old_fd = old_fd, .mode = mode};
    if (builder.fd < 0) return errno;

    add_created(&builder, ".");
    error = add_tree(&builder, tree);
    if (error == 0) error = flush_created(&builder);
    if (error != 0) *out_path = builder.created[builder.created_count - 1];
    free(builder.created);
    (void)close(builder.fd);
    return error;
}
