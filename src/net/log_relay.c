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

static struct {
    int read_fd;
    int write_fd;
    pthread_t thread;
    atomic_bool is_ending;
} relay;

static void write_all(const char *data, size_t count)
{
    while (count > 0) {
        ssize_t written = write(STDERR_FILENO, data, count);
        if (written > 0) {
            data += written;
            count -= (size_t)written;
        } else if (errno == EAGAIN) {
            /* Stderr is full, and another process has made it non-blocking. */
            struct pollfd stream = {.fd = STDERR_FILENO, .events = POLLOUT};
            (void)poll(&stream, 1, -1);
        } else if (errno != EINTR) {
            return; /* stderr has failed, so the error cannot be reported */
        }
    }
}

static void *relay_run(void *unused)
{
    char data[READ_BYTES];
    for (;;) {
        ssize_t count = read(relay.read_fd, data, sizeof data);
        if (count < 0 && errno == EINTR) continue;
        if (count <= 0) return unused;
        const char *end = memchr(data, END_BYTE, (size_t)count);
        write_all(data, end != NULL ? (size_t)(end - data) : (size_t)count);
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
