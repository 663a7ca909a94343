/* process_metrics.c - the process_ metrics of Prometheus's client libraries.
 *
 * Only /proc/self is read, because the systemd unit hides the rest of /proc. Its files belong to
 * root if the process is not dumpable, but all users may read `stat`, and a process may always list
 * its own `fd`. A value that cannot be read is left out.
 */

#include "metrics.h"

#include <dirent.h>
#include <stdlib.h>
#include <sys/resource.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

#include "trilith/base/file.h"

#define FDS_PATH "/proc/self/fd"
#define STAT_BYTES 1024u
#define STAT_START_FIELD 22u /* the number of `starttime` in proc(5); `vsize` and `rss` follow */

struct process_stat {
    uint64_t start_ms; /* the time from the machine's boot to the start of the process */
    uint64_t virtual_bytes;
    uint64_t resident_bytes;
};

static bool process_read_stat(struct process_stat *out_stat)
{
    char line[STAT_BYTES];
    if (!file_read_text("/proc/self/stat", line, sizeof line)) return false;

    /* Field 2 is the program's name in parentheses, which may contain spaces. */
    char *at = strrchr(line, ')');
    for (uint32_t field = 2; field < STAT_START_FIELD && at != NULL; field++)
        at = strchr(at + 1, ' ');
    if (at == NULL) return false;
    out_stat->start_ms = strtoull(at, &at, 10) * 1000u / (uint64_t)sysconf(_SC_CLK_TCK);
    out_stat->virtual_bytes = strtoull(at, &at, 10);
    out_stat->resident_bytes = strtoull(at, &at, 10) * (uint64_t)sysconf(_SC_PAGESIZE);
    return true;
}

uint32_t process_list_fds(struct http_server *server)
{
    DIR *directory =
        server->connections_count <= PROCESS_LISTED_CONNECTIONS_MAX ? opendir(FDS_PATH) : NULL;
    if (directory != NULL) {
        uint32_t count = 0;
        for (const struct dirent *entry; (entry = readdir(directory)) != NULL;)
            count += entry->d_name[0] != '.';
        (void)closedir(directory);
        /* The listing includes its own descriptor. */
        server->other_fds_count = count - TL_MIN(count, server->connections_count + 1);
    }
    return server->other_fds_count > 0 ? server->other_fds_count + server->connections_count : 0;
}

/* Returns the number of open descriptors, or 0. Since Linux 6.2 that is the directory's size. */
static uint64_t process_count_fds(struct http_server *server)
{
    struct stat status;
    bool has_size = stat(FDS_PATH, &status) == 0 && status.st_size > 0;
    return has_size ? (uint64_t)status.st_size : process_list_fds(server);
}

/* The start time is computed only once, because alerts treat each change of it as a restart. */
void process_metrics_init(struct http_server *server)
{
    (void)process_list_fds(server); /* the first scrape may find too many connections for that */
    struct process_stat process;
    if (!process_read_stat(&process)) return;
    uint64_t uptime_ms = clock_boottime_ns() / 1000000u;
    server->process_start_ms = http_clock_ms() - uptime_ms + process.start_ms;
}

static void add_seconds(struct text *text, const char *name, const char *type, const char *help,
                        uint64_t ms)
{
    metrics_add_head(text, name, type, help);
    text_printf(text, "%s %.3f\n", name, (double)ms / 1000);
}

void process_metrics_add(struct text *text, struct http_server *server)
{
    struct timespec cpu;
    if (clock_gettime(CLOCK_PROCESS_CPUTIME_ID, &cpu) == 0) {
        add_seconds(text, "process_cpu_seconds_total", "counter", "CPU time of all threads.",
                    (uint64_t)cpu.tv_sec * 1000u + (uint64_t)cpu.tv_nsec / 1000000u);
    }
    if (server->process_start_ms != 0) {
        add_seconds(text, "process_start_time_seconds", "gauge", "When the process started.",
                    server->process_start_ms);
    }

    struct process_stat process;
    if (process_read_stat(&process)) {
        metrics_add(text, "process_resident_memory_bytes", "gauge", "Resident memory.",
                    process.resident_bytes);
        metrics_add(text, "process_virtual_memory_bytes", "gauge", "Address space in use.",
                    process.virtual_bytes);
    }
    struct rlimit limit;
    if (getrlimit(RLIMIT_AS, &limit) == 0) {
        metrics_add(text, "process_virtual_memory_max_bytes", "gauge",
                    "Limit of the address space.", limit.rlim_cur);
    }

    uint64_t fds_count = process_count_fds(server);
    if (fds_count > 0)
        metrics_add(text, "process_open_fds", "gauge", "Open file descriptors.", fds_count);
    if (getrlimit(RLIMIT_NOFILE, &limit) == 0) {
        metrics_add(text, "process_max_fds", "gauge", "Limit of open file descriptors.",
                    limit.rlim_cur);
    }
}
