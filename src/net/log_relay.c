/* log_relay.c - passes log lines through a pipe to a thread that writes them to stderr, so that a
 * blocked stderr does not block the node. */

#include "trilith/net/log_relay.h"

#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <stdatomic.h>
#include <string.h>
#include <unistd.h>

#include "net_internal.h"
#include "trilith/base/log.h"

#define READ_BYTES 4096u
#define FLUSH_S 1
/* A byte that no log line contains; it tells the thread that writes the log to exit. */
#define END_BYTE '\0'
/* Another such byte, which stands for the pending batch. */
#define BATCH_BYTE '\1'

static struct {
    int read_fd;
    int write_fd;
    pthread_t thread;
    atomic_bool is_ending;
    bool is_in_line; /* true if the last byte on stderr is no newline; used by the thread */
} relay;

static struct {
    bool is_announced;    /* true once BATCH_BYTE is in the pipe; used by the main thread */
    pthread_mutex_t lock; /* guards the other fields, and is never held during a write */
    struct strbuf lines;
    enum log_batch_state state;
    void (*on_end)(void *context); /* NULL if the batch is abandoned */
    void *context;
} batch = {.lock = PTHREAD_MUTEX_INITIALIZER, .state = LOG_BATCH_WRITTEN};

/* Returns false if stderr has failed. */
static bool write_all(const char *data, size_t count)
{
    while (count > 0) {
        ssize_t written = write(STDERR_FILENO, data, count);
        if (written > 0) {
            data += written;
            count -= (size_t)written;
            relay.is_in_line = data[-1] != '\n';
        } else if (errno == EAGAIN) {
            /* Stderr is full, and another process has made it non-blocking. */
            struct pollfd stream = {.fd = STDERR_FILENO, .events = POLLOUT};
            (void)poll(&stream, 1, -1);
        } else if (errno != EINTR) {
            return false;
        }
    }
    return true;
}

/* ---- batches ---- */

static void lock_batch(void)
{
    int rc = pthread_mutex_lock(&batch.lock);
    TL_ASSERT(rc == 0);
}

static void unlock_batch(void)
{
    int rc = pthread_mutex_unlock(&batch.lock);
    TL_ASSERT(rc == 0);
}

static void write_batch(void)
{
    lock_batch();
    struct strbuf lines = batch.lines;
    batch.lines = (struct strbuf){};
    unlock_batch();

    /* A failed write may have left a part of a line, which must not swallow the first new line. */
    bool is_written = (!relay.is_in_line || write_all("\n", 1)) &&
                      write_all((const char *)lines.data, lines.count);
    strbuf_clear(&lines);

    lock_batch();
    batch.state = is_written ? LOG_BATCH_WRITTEN : LOG_BATCH_FAILED;
    if (batch.on_end != NULL) batch.on_end(batch.context);
    unlock_batch();
}

static void maybe_announce_batch(void)
{
    const char batch_byte = BATCH_BYTE;
    if (!batch.is_announced) batch.is_announced = write(relay.write_fd, &batch_byte, 1) == 1;
}

void log_relay_begin_batch(struct strbuf *lines, void (*on_end)(void *context), void *context)
{
    lock_batch();
    TL_ASSERT(batch.state != LOG_BATCH_PENDING);
    batch.state = LOG_BATCH_PENDING;
    batch.lines = *lines;
    batch.on_end = on_end;
    batch.context = context;
    unlock_batch();

    *lines = (struct strbuf){};
    batch.is_announced = false;
    maybe_announce_batch();
}

enum log_batch_state log_relay_poll_batch(void)
{
    maybe_announce_batch();
    lock_batch();
    enum log_batch_state state = batch.state;
    unlock_batch();
    return state;
}

void log_relay_abandon_batch(void)
{
    lock_batch();
    batch.on_end = NULL;
    unlock_batch();
}

/* ---- the thread ---- */

/* Writes bytes from the pipe, with the batch in place of its byte. The failure of ordinary lines
 * cannot be reported. */
static void write_piped(const char *data, size_t count)
{
    for (const char *mark; (mark = memchr(data, BATCH_BYTE, count)) != NULL;) {
        (void)write_all(data, (size_t)(mark - data));
        write_batch();
        count -= (size_t)(mark + 1 - data);
        data = mark + 1;
    }
    (void)write_all(data, count);
}

static void *relay_run(void *unused)
{
    char data[READ_BYTES];
    for (;;) {
        ssize_t count = read(relay.read_fd, data, sizeof data);
        if (count < 0 && errno == EINTR) continue;
        if (count <= 0) return unused;
        const char *end = memchr(data, END_BYTE, (size_t)count);
        write_piped(data, end != NULL ? (size_t)(end - data) : (size_t)count);
        if (end != NULL) return unused;
    }
}

/* Waits at most FLUSH_S seconds until the buffered log lines are written to stderr. Returns at once
 * if the pipe that buffers them is full, because stderr is then blocked. */
static void relay_flush(void)
{
    const char end_byte = END_BYTE;
    if (atomic_exchange(&relay.is_ending, true)) {
        /* Another thread is already flushing the log, and will end the process. */
        (void)sleep(FLUSH_S);
        return;
    }
    if (write(relay.write_fd, &end_byte, 1) != 1) return;
    for (uint32_t i = 0; i < FLUSH_S * 1000; i++) {
        if (pthread_tryjoin_np(relay.thread, NULL) == 0) return;
        (void)usleep(1000); /* a sleep that a signal interrupts is harmless */
    }
    (void)pthread_detach(relay.thread); /* the thread ends with the process */
}

enum tl_err log_relay_start(void)
{
    int ends[2];
    if (pipe2(ends, O_CLOEXEC) != 0) return TL_ERR_FULL;
    relay.read_fd = ends[0];
    relay.write_fd = ends[1];
    if (fcntl(relay.write_fd, F_SETFL, O_NONBLOCK) != 0 ||
        thread_start(&relay.thread, "log relay", relay_run, NULL) != TL_OK) {
        (void)close(ends[0]);
        (void)close(ends[1]);
        return TL_ERR_FULL;
    }
    log_redirect(relay.write_fd, relay_flush);
    return TL_OK;
}
