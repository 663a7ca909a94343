/* event_file.c - keeps this node's cluster events in its data directory.
 *
 * The file is small and seldom changes, so each write replaces all of it by a rename. It is not
 * flushed, because a flush would compete with those of the log.
 */

#include "event_file.h"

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
#include "trilith/base/log.h"

#define NAME "events"
#define CHECKSUM_BYTES 8u
#define STACK_BYTES (256u * 1024u)

struct event_file {
    char path[PATH_MAX];
    char tmp_path[PATH_MAX];
    uint64_t saved_count; /* the ring's added_count that the file contains */
    bool is_failing;      /* true if the last write has failed */
    /* The running write. Its thread reads `events` and sets `error` until it is joined. */
    pthread_t thread;
    struct buf *events; /* owned; NULL if no write is running */
    uint64_t events_count;
    int error;
};

struct event_file *event_file_create(const char *data_dir)
{
    struct event_file *file = xcalloc(1, sizeof *file);
    /* The store has opened longer paths in this directory, so these fit. */
    (void)snprintf(file->path, sizeof file->path, "%s/" NAME, data_dir);
    (void)snprintf(file->tmp_path, sizeof file->tmp_path, "%s/" NAME ".tmp", data_dir);
    return file;
}

/* Returns the events in an open file, or NULL if the file is unreadable or damaged. */
static struct buf *read_events(int fd)
{
    struct stat status;
    uint8_t checksum[CHECKSUM_BYTES];
    if (fstat(fd, &status) != 0 || status.st_size < (off_t)CHECKSUM_BYTES ||
        status.st_size > (off_t)(CHECKSUM_BYTES + INQUIRY_REPLY_BYTES_MAX) ||
        read(fd, checksum, sizeof checksum) != (ssize_t)sizeof checksum) {
        return NULL;
    }
    size_t bytes = (size_t)status.st_size - CHECKSUM_BYTES;
    struct buf *events = buf_create(bytes);
    if (read(fd, events->data, bytes) == (ssize_t)bytes) {
        events->count = (uint32_t)bytes;
        bool is_intact = get_u64(checksum) == hash_checksum(buf_bytes(events));
        if (is_intact && cluster_events_are_valid(buf_bytes(events))) return events;
    }
    buf_release(events);
    return NULL;
}

struct buf *event_file_read(const struct event_file *file)
{
    int fd = open(file->path, O_RDONLY | O_CLOEXEC | O_NONBLOCK);
    if (fd < 0 && errno == ENOENT) return NULL;
    struct buf *events = fd >= 0 ? read_events(fd) : NULL;
    if (fd >= 0) (void)close(fd);
    if (events == NULL) {
        log_event(LOG_LEVEL_WARN, "events_lost",
                  "file=\"%s\" reason=\"the file is damaged or unreadable\"", file->path);
    }
    return events;
}

static void *write_events(void *context)
{
    struct event_file *file = context;
    uint8_t checksum[CHECKSUM_BYTES];
    put_u64(checksum, hash_checksum(buf_bytes(file->events)));
    int fd = open(file->tmp_path, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0600);
    int error = fd < 0 ? errno : file_write(fd, bytes_make(checksum, sizeof checksum));
    if (error == 0) error = file_write(fd, buf_bytes(file->events));
    if (fd >= 0 && close(fd) != 0 && error == 0) error = errno;
    if (error == 0 && rename(file->tmp_path, file->path) != 0) error = errno;
    if (error != 0) (void)unlink(file->tmp_path);
    file->error = error;
    return NULL;
}

/* Prepares a write. Returns false if the file is up to date. */
static bool write_begin(struct event_file *file, const struct cluster_event_ring *ring)
{
    TL_ASSERT(file->events == NULL);
    if (file->saved_count == ring->added_count) return false;
    file->events = cluster_event_ring_encode(ring);
    file->events_count = ring->added_count;
    return true;
}

static void write_end(struct event_file *file)
{
    buf_release(TL_TAKE(&file->events));
    if (file->error == 0) file->saved_count = file->events_count;
    if (file->error != 0 && !file->is_failing) {
        log_event(LOG_LEVEL_WARN, "events_not_saved", "file=\"%s\" reason=\"%s\"", file->path,
                  strerror(file->error));
    }
    file->is_failing = file->error != 0;
}

/* Starts the thread of a write. Returns 0 or an errno. */
static int start_writer(struct event_file *file)
{
    pthread_attr_t attributes;
    int error = pthread_attr_init(&attributes);
    if (error != 0) return error;
    (void)pthread_attr_setstacksize(&attributes, STACK_BYTES); /* else it has the default size */
    error = pthread_create(&file->thread, &attributes, write_events, file);
    (void)pthread_attr_destroy(&attributes);
    return error;
}

void event_file_maybe_save(struct event_file *file, const struct cluster_event_ring *ring)
{
    if (file->events != NULL) {
        if (pthread_tryjoin_np(file->thread, NULL) != 0) return;
        write_end(file);
    }
    if (!write_begin(file, ring)) return;
    int error = start_writer(file);
    if (error == 0) return;
    file->error = error;
    write_end(file);
}

void event_file_destroy(struct event_file *file, const struct cluster_event_ring *ring)
{
    if (file->events != NULL) {
        int rc = pthread_join(file->thread, NULL);
        TL_ASSERT(rc == 0);
        write_end(file);
    }
    if (write_begin(file, ring)) {
        (void)write_events(file);
        write_end(file);
    }
    free(file);
}
