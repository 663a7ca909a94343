/* info_file.c - see info_file.h.
 *
 * A file is small, so each write replaces all of it by a rename. It is not
 * flushed, because a flush would compete with those of the log.
 */

#include "info_file.h"

#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <pthread.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "trilith/base/alloc.h"
#include "trilith/base/file.h"
#include "trilith/base/hash.h"
#include "trilith/base/log.h"
#include "trilith/wire/inquiry.h"

#define CHECKSUM_BYTES 8u
#define STACK_BYTES (256u * 1024u)

struct info_file {
    const struct info_file_kind *kind;
    const void *source;
    char path[PATH_MAX];
    char tmp_path[PATH_MAX];
    uint64_t saved_count; /* the source's count of changes that the file contains */
    bool is_failing;      /* true if the last write has failed */
    /* The running write. Its thread reads `content` and sets `error` until it is joined. */
    pthread_t thread;
    struct buf *content; /* owned; NULL if no write is running */
    uint64_t content_count;
    int error;
};

struct info_file *info_file_create(const char *data_dir, const struct info_file_kind *kind,
                                   const void *source)
{
    struct info_file *file = xcalloc(1, sizeof *file);
    file->kind = kind;
    file->source = source;
    /* The store has opened longer paths in this directory, so these fit. */
    (void)snprintf(file->path, sizeof file->path, "%s/%s", data_dir, kind->name);
    (void)snprintf(file->tmp_path, sizeof file->tmp_path, "%s/%s.tmp", data_dir, kind->name);
    return file;
}

/* Returns the content of an open file, or NULL if the file is unreadable or damaged. */
static struct buf *read_content(const struct info_file *file, int fd)
{
    struct stat status;
    uint8_t checksum[CHECKSUM_BYTES];
    if (fstat(fd, &status) != 0 || status.st_size < (off_t)CHECKSUM_BYTES ||
        status.st_size > (off_t)(CHECKSUM_BYTES + INQUIRY_REPLY_BYTES_MAX) ||
        read(fd, checksum, sizeof checksum) != (ssize_t)sizeof checksum) {
        return NULL;
    }
    size_t bytes = (size_t)status.st_size - CHECKSUM_BYTES;
    struct buf *content = buf_create(bytes);
    if (read(fd, content->data, bytes) == (ssize_t)bytes) {
        content->count = (uint32_t)bytes;
        bool is_intact = get_u64(checksum) == hash_checksum(buf_bytes(content));
        if (is_intact && file->kind->is_valid(buf_bytes(content))) return content;
    }
    buf_release(content);
    return NULL;
}

struct buf *info_file_read(const struct info_file *file)
{
    int fd = open(file->path, O_RDONLY | O_CLOEXEC | O_NONBLOCK);
    if (fd < 0 && errno == ENOENT) return NULL;
    struct buf *content = fd >= 0 ? read_content(file, fd) : NULL;
    if (fd >= 0) (void)close(fd);
    if (content == NULL) {
        log_event(LOG_LEVEL_WARN, file->kind->lost_event,
                  "file=\"%s\" reason=\"the file is damaged or unreadable\"", file->path);
    }
    return content;
}

static void *write_content(void *context)
{
    struct info_file *file = context;
    uint8_t checksum[CHECKSUM_BYTES];
    put_u64(checksum, hash_checksum(buf_bytes(file->content)));
    int fd = open(file->tmp_path, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0600);
    int error = fd < 0 ? errno : file_write(fd, bytes_make(checksum, sizeof checksum));
    if (error == 0) error = file_write(fd, buf_bytes(file->content));
    if (fd >= 0 && close(fd) != 0 && error == 0) error = errno;
    if (error == 0 && rename(file->tmp_path, file->path) != 0) error = errno;
    if (error != 0) (void)unlink(file->tmp_path);
    file->error = error;
    return NULL;
}

/* Prepares a write. Returns false if the file is up to date. */
static bool write_begin(struct info_file *file, uint64_t changes_count)
{
    TL_ASSERT(file->content == NULL);
    if (file->saved_count == changes_count) return false;
    file->content = file->kind->encode(file->source);
    file->content_count = changes_count;
    return true;
}

static void write_end(struct info_file *file)
{
    buf_release(TL_TAKE(&file->content));
    if (file->error == 0) file->saved_count = file->content_count;
    if (file->error != 0 && !file->is_failing) {
        log_event(LOG_LEVEL_WARN, file->kind->not_saved_event, "file=\"%s\" reason=\"%s\"",
                  file->path, strerror(file->error));
    }
    file->is_failing = file->error != 0;
}

/* Starts the thread of a write. Returns 0 or an errno. */
static int start_writer(struct info_file *file)
{
    pthread_attr_t attributes;
    int error = pthread_attr_init(&attributes);
    if (error != 0) return error;
    (void)pthread_attr_setstacksize(&attributes, STACK_BYTES); /* else it has the default size */
    error = pthread_create(&file->thread, &attributes, write_content, file);
    (void)pthread_attr_destroy(&attributes);
    return error;
}

void info_file_maybe_save(struct info_file *file, uint64_t changes_count)
{
    if (file->content != NULL) {
        if (pthread_tryjoin_np(file->thread, NULL) != 0) return;
        write_end(file);
    }
    if (!write_begin(file, changes_count)) return;
    int error = start_writer(file);
    if (error == 0) return;
    file->error = error;
    write_end(file);
}

void info_file_destroy(struct info_file *file, uint64_t changes_count)
{
    if (file->content != NULL) {
        int rc = pthread_join(file->thread, NULL);
        TL_ASSERT(rc == 0);
        write_end(file);
    }
    if (write_begin(file, changes_count)) {
        (void)write_content(file);
        write_end(file);
    }
    free(file);
}
