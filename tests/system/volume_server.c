/* volume_server.c - serves a disk image through FUSE, with the limits of a cloud volume.
 *
 * `volume_server IMAGE` mounts itself over the file IMAGE, on which lib/volumes.py then puts a loop
 * device. Each line of standard input sets new limits, where 0 means no limit:
 *
 *     IOPS BYTES_PER_S READ_LATENCY_US WRITE_LATENCY_US
 *
 * Reads and writes share both rates. A request waits for its turn at these rates, and then for its
 * latency, which overlaps with that of other requests. The image is never flushed. Discards are
 * not limited; without them, an image in memory would grow with every rebuilt table.
 *
 * The server prints "ok" after each line. It ends when its input ends, or when the kernel releases
 * the file system.
 */
#include <err.h>
#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <linux/fuse.h>
#include <poll.h>
#include <sched.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/mount.h>
#include <sys/param.h>
#include <sys/prctl.h>
#include <sys/stat.h>
#include <sys/uio.h>
#include <time.h>
#include <unistd.h>

#define NS_PER_US INT64_C(1000)
#define NS_PER_S INT64_C(1000000000)
#define BURST_NS (NS_PER_S / 50) /* the unused time of a rate that later requests may use */
#define OPERATION_BYTES_MAX (256u << 10)
#define QUEUE_COUNT_MAX 128u /* the depth of a loop device; further requests wait in the kernel */
#define PAGE_BYTES_MIN 4096u

struct rate {
    int64_t units_per_s;
    int64_t used_until_ns;
};

struct operation {
    uint64_t id;
    uint64_t offset;
    uint32_t bytes;
    bool is_write;
    int64_t due_ns;
};

struct volume {
    int image_fd, fuse_fd;
    uint64_t image_bytes;
    struct rate iops, bandwidth;
    int64_t read_latency_us, write_latency_us;
    struct operation queue[QUEUE_COUNT_MAX];
    size_t queue_count;
};

struct request {
    struct fuse_in_header header;
    union {
        struct fuse_read_in read;
        struct fuse_write_in write;
        struct fuse_fallocate_in discard;
    };
    char data[OPERATION_BYTES_MAX];
};

static int64_t clock_ns(void)
{
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return now.tv_sec * NS_PER_S + now.tv_nsec;
}

/* Charges units to a rate, and returns the time at which the rate allows them. */
static int64_t rate_charge(struct rate *rate, int64_t units, int64_t now_ns)
{
    if (rate->units_per_s == 0) return now_ns;
    rate->used_until_ns = MAX(rate->used_until_ns, now_ns - BURST_NS);
    rate->used_until_ns += units * NS_PER_S / rate->units_per_s;
    return MAX(rate->used_until_ns, now_ns);
}

static void volume_reply(struct volume *volume, uint64_t id, int error, void *body, size_t bytes)
{
    struct fuse_out_header header = {(uint32_t)(sizeof header + bytes), -error, id};
    struct iovec parts[] = {{&header, sizeof header}, {body, bytes}};

    /* The kernel rejects the reply to an aborted request with ENOENT. */
    if (writev(volume->fuse_fd, parts, 2) < 0 && errno != ENOENT) err(1, "cannot reply");
}

/* ---- reads and writes ---- */

static void volume_enqueue(struct volume *volume, const struct request *request)
{
    bool is_write = request->header.opcode == FUSE_WRITE;
    uint64_t offset = is_write ? request->write.offset : request->read.offset;
    uint32_t bytes = is_write ? request->write.size : request->read.size;

    int64_t now_ns = clock_ns();
    int64_t iops_ns = rate_charge(&volume->iops, 1, now_ns);
    int64_t bandwidth_ns = rate_charge(&volume->bandwidth, bytes, now_ns);
    int64_t latency_us = is_write ? volume->write_latency_us : volume->read_latency_us;
    int64_t due_ns = MAX(iops_ns, bandwidth_ns) + latency_us * NS_PER_US;
    volume->queue[volume->queue_count++] =
        (struct operation){request->header.unique, offset, bytes, is_write, due_ns};

    /* Only the reply to a write waits, so that the queue holds no data. */
    if (is_write && pwrite(volume->image_fd, request->data, bytes, (off_t)offset) != (ssize_t)bytes)
        err(1, "cannot write the image");
}

static void volume_complete(struct volume *volume, const struct operation *operation)
{
    if (operation->is_write) {
        struct fuse_write_out body = {.size = operation->bytes};
        volume_reply(volume, operation->id, 0, &body, sizeof body);
        return;
    }

    static char data[OPERATION_BYTES_MAX];
    ssize_t bytes = pread(volume->image_fd, data, operation->bytes, (off_t)operation->offset);
    if (bytes < 0) err(1, "cannot read the image");
    volume_reply(volume, operation->id, 0, data, (size_t)bytes);
}

/* Completes the operations that are due at `until_ns`. Returns the time at which the next
 * operation is due, or INT64_MAX. */
static int64_t volume_complete_due(struct volume *volume, int64_t until_ns)
{
    int64_t next_ns = INT64_MAX;
    size_t kept_count = 0;
    for (size_t i = 0; i < volume->queue_count; i++) {
        struct operation operation = volume->queue[i];
        if (operation.due_ns <= until_ns) {
            volume_complete(volume, &operation);
        } else {
            volume->queue[kept_count++] = operation;
            next_ns = MIN(next_ns, operation.due_ns);
        }
    }
    volume->queue_count = kept_count;
    return next_ns;
}

/* ---- input ---- */

static void volume_execute(struct volume *volume, const struct request *request)
{
    uint64_t id = request->header.unique;
    switch (request->header.opcode) {
    case FUSE_INIT: {
        struct fuse_init_out body = {
            .major = 7,
            .minor = 31,
            .flags = FUSE_ASYNC_READ | FUSE_ASYNC_DIO | FUSE_BIG_WRITES | FUSE_MAX_PAGES,
            .max_background = QUEUE_COUNT_MAX,
            .congestion_threshold = QUEUE_COUNT_MAX,
            .max_write = OPERATION_BYTES_MAX,
            .max_pages = OPERATION_BYTES_MAX / PAGE_BYTES_MIN,
        };
        volume_reply(volume, id, 0, &body, sizeof body);
        break;
    }
    case FUSE_GETATTR: {
        struct fuse_attr_out body = {
            .attr_valid = INT32_MAX,
            .attr = {.ino = 1, .size = volume->image_bytes, .mode = S_IFREG | 0600, .nlink = 1},
        };
        volume_reply(volume, id, 0, &body, sizeof body);
        break;
    }
    case FUSE_OPEN: {
        struct fuse_open_out body = {};
        volume_reply(volume, id, 0, &body, sizeof body);
        break;
    }
    case FUSE_STATFS: { /* A loop device supports discards only if this request succeeds. */
        struct fuse_statfs_out body = {.st.bsize = PAGE_BYTES_MIN};
        volume_reply(volume, id, 0, &body, sizeof body);
        break;
    }
    case FUSE_FALLOCATE: {
        const struct fuse_fallocate_in *in = &request->discard;
        int rc = fallocate(volume->image_fd, (int)in->mode, (off_t)in->offset, (off_t)in->length);
        volume_reply(volume, id, rc == 0 ? 0 : errno, NULL, 0);
        break;
    }
    case FUSE_READ:
    case FUSE_WRITE:
        volume_enqueue(volume, request);
        break;
    case FUSE_FORGET:
    case FUSE_BATCH_FORGET:
    case FUSE_INTERRUPT:
        break; /* These requests have no reply. */
    default:
        volume_reply(volume, id, ENOSYS, NULL, 0);
    }
}

/* Executes the kernel's next request, if any. Returns false if the file system was released. */
static bool volume_read_request(struct volume *volume)
{
    static struct request request;
    if (read(volume->fuse_fd, &request, sizeof request) < 0) {
        if (errno == ENODEV || errno == ECONNABORTED) return false;
        if (errno != EAGAIN) err(1, "cannot read a request");
        return true;
    }
    volume_execute(volume, &request);
    return true;
}

/* Applies a line of standard input, whose sender must wait for "ok" before the next line. Returns
 * false at the end of the input. */
static bool volume_read_limits(struct volume *volume)
{
    char line[128];
    if (fgets(line, sizeof line, stdin) == NULL) return false;
    int count =
        sscanf(line, "%" SCNd64 " %" SCNd64 " %" SCNd64 " %" SCNd64, &volume->iops.units_per_s,
               &volume->bandwidth.units_per_s, &volume->read_latency_us, &volume->write_latency_us);
    if (count != 4) errx(1, "invalid limits: %s", line);

    /* The backlog of the previous limits ends with them. */
    volume_complete_due(volume, INT64_MAX);
    volume->iops.used_until_ns = volume->bandwidth.used_until_ns = 0;

    /* Realtime priority keeps latencies exact on a busy machine; if it is refused, they are only
     * longer. A server without latencies could starve other processes with that priority. */
    bool has_latency = volume->read_latency_us > 0 || volume->write_latency_us > 0;
    struct sched_param priority = {.sched_priority = has_latency ? 1 : 0};
    (void)sched_setscheduler(0, has_latency ? SCHED_FIFO : SCHED_OTHER, &priority);
    (void)prctl(PR_SET_TIMERSLACK, 1L, 0L, 0L, 0L);

    return dprintf(STDOUT_FILENO, "ok\n") > 0;
}

static void volume_serve(struct volume *volume)
{
    for (;;) {
        int64_t next_ns = volume_complete_due(volume, clock_ns());
        int64_t now_ns = clock_ns();
        int64_t wait_ns = MAX(next_ns - now_ns, 0);
        struct timespec timeout = {.tv_sec = wait_ns / NS_PER_S, .tv_nsec = wait_ns % NS_PER_S};

        bool is_full = volume->queue_count == QUEUE_COUNT_MAX;
        struct pollfd inputs[] = {{STDIN_FILENO, POLLIN, 0}, {volume->fuse_fd, POLLIN, 0}};
        if (ppoll(inputs, is_full ? 1 : 2, volume->queue_count > 0 ? &timeout : NULL, NULL) < 0)
            err(1, "cannot poll");

        if (inputs[0].revents != 0 && !volume_read_limits(volume)) return;
        if (inputs[1].revents != 0 && !volume_read_request(volume)) return;
    }
}

/* ---- the start ---- */

static void volume_mount(struct volume *volume, const char *path)
{
    struct stat status;
    volume->image_fd = open(path, O_RDWR | O_NOATIME);
    if (volume->image_fd < 0 || fstat(volume->image_fd, &status) != 0) err(1, "%s", path);
    volume->image_bytes = (uint64_t)status.st_size;

    volume->fuse_fd = open("/dev/fuse", O_RDWR | O_NONBLOCK);
    if (volume->fuse_fd < 0) err(1, "/dev/fuse");

    char options[128];
    (void)snprintf(options, sizeof options,
                   "fd=%d,rootmode=100600,user_id=0,group_id=0,allow_other,max_read=%u",
                   volume->fuse_fd, OPERATION_BYTES_MAX);
    if (mount("volume", path, "fuse", 0, options) != 0) err(1, "cannot mount %s", path);
}

/* Moves this process to a private, empty mount namespace. The last process of a namespace unmounts
 * its file systems while it exits, so a server that stayed in the namespace of a killed test could
 * wait forever for its own replies. Copies of the mounts would keep other disks in use. */
static void leave_mounts(void)
{
    if (unshare(CLONE_NEWNS) != 0) err(1, "cannot create a mount namespace");
    if (mount(NULL, "/", NULL, MS_REC | MS_PRIVATE, NULL) != 0) err(1, "cannot make / private");
    if (umount2("/", MNT_DETACH) != 0) err(1, "cannot detach the copied mounts");
}

int main(int argc, char **argv)
{
    if (argc != 2) errx(2, "usage: volume_server IMAGE");

    static struct volume volume;
    volume_mount(&volume, argv[1]);
    leave_mounts();

    /* When the whole machine lacks memory, the server should not wait for the writeback that it
     * serves. Containers often refuse this setting. */
    (void)prctl(PR_SET_IO_FLUSHER, 1L, 0L, 0L, 0L);

    volume_serve(&volume);
    return 0;
}
