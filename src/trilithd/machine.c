/* machine.c - finds the memory limit of the process, and fits the maps into its address space.
 *
 * libuv's uv_get_constrained_memory() is not used, because it ignores the limits of ancestors, such
 * as a systemd slice or a Kubernetes pod.
 */

#include "machine.h"

#include <inttypes.h>
#include <limits.h>
#include <stdio.h>
#include <sys/mman.h>
#include <unistd.h>

/* Tables that may be mapped at once: those of the groups, two that are being received, and two that
 * were replaced and still have readers. */
#define TABLE_MAPS_MAX 6u
#define SHARDED_TABLE_MAPS_MAX (1u + TABLETS_COUNT + 4u)
#define OTHER_ADDRESS_BYTES ((size_t)2 << 30) /* for the heap, stacks and memtables */

/* ---- memory ---- */

/* Returns the number in a file, or UINT64_MAX if the file is absent or contains "max". */
static uint64_t read_limit(const char *dir, const char *name)
{
    char path[2 * PATH_MAX];
    (void)text_format(path, sizeof path, "%s/%s", dir, name);
    FILE *file = fopen(path, "re");
    if (file == NULL) return UINT64_MAX;
    uint64_t bytes;
    if (fscanf(file, "%" SCNu64, &bytes) != 1) bytes = UINT64_MAX;
    (void)fclose(file); /* the file was only read */
    return bytes;
}

/* Returns the lowest limit on the way from a cgroup up to the mount point of its hierarchy. In a
 * container without a cgroup namespace, the mount point itself is the container's cgroup. */
static uint64_t lowest_limit(const char *root, const char *mount_point, const char *cgroup)
{
    static const char *const names[] = {"memory.max", "memory.high", "memory.limit_in_bytes"};
    char dir[PATH_MAX];
    size_t top_bytes = text_format(dir, sizeof dir, "%s%s", root, mount_point);
    (void)text_format(dir + top_bytes, sizeof dir - top_bytes, "%s", cgroup);
    uint64_t bytes = UINT64_MAX;
    for (;;) {
        for (size_t i = 0; i < TL_COUNT_OF(names); i++) {
            uint64_t limit_bytes = read_limit(dir, names[i]);
            bytes = TL_MIN(bytes, limit_bytes);
        }
        char *slash = strrchr(dir + top_bytes, '/');
        if (slash == NULL) return bytes;
        *slash = '\0';
    }
}

/* The lines of /proc/self/cgroup are ID:CONTROLLERS:PATH. Version 2 lists no controllers. */
uint64_t machine_cgroup_memory_bytes(const char *root)
{
    char line[PATH_MAX];
    (void)text_format(line, sizeof line, "%s/proc/self/cgroup", root);
    FILE *file = fopen(line, "re");
    if (file == NULL) return UINT64_MAX;
    uint64_t bytes = UINT64_MAX;
    while (fgets(line, sizeof line, file) != NULL) {
        char *rest = line;
        (void)strsep(&rest, ":");
        const char *controllers = strsep(&rest, ":");
        const char *cgroup = strsep(&rest, "\n");
        if (cgroup == NULL) continue;
        uint64_t limit_bytes = UINT64_MAX;
        if (controllers[0] == '\0') {
            limit_bytes = lowest_limit(root, "/sys/fs/cgroup", cgroup);
        } else if (strstr(controllers, "memory") != NULL) {
            limit_bytes = lowest_limit(root, "/sys/fs/cgroup/memory", cgroup);
        }
        bytes = TL_MIN(bytes, limit_bytes);
    }
    (void)fclose(file); /* the file was only read */
    return bytes;
}

uint64_t machine_memory_bytes(void)
{
    uint64_t bytes = machine_cgroup_memory_bytes("");
    long pages_count = sysconf(_SC_PHYS_PAGES);
    if (pages_count <= 0) return bytes;
    uint64_t physical_bytes = (uint64_t)pages_count * (uint64_t)sysconf(_SC_PAGESIZE);
    return TL_MIN(bytes, physical_bytes);
}

/* ---- address space ---- */

/* Returns whether the maps can exist at the same time. A trial finds every limit: ulimit -v, the
 * width of the kernel's addresses, and the gaps between the existing maps. */
static bool can_map(const struct map_sizes *sizes, uint32_t tables_count)
{
    size_t bytes[SHARDED_TABLE_MAPS_MAX + 2];
    void *maps[TL_COUNT_OF(bytes)];
    size_t count = 0;
    while (count < tables_count) bytes[count++] = sizes->table_bytes + sizes->headroom_bytes;
    bytes[count++] = sizes->log_bytes + sizes->headroom_bytes;
    bytes[count++] = OTHER_ADDRESS_BYTES;

    size_t mapped_count = 0;
    for (; mapped_count < count; mapped_count++) {
        maps[mapped_count] =
            mmap(NULL, bytes[mapped_count], PROT_NONE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
        if (maps[mapped_count] == MAP_FAILED) break;
    }

    for (size_t i = 0; i < mapped_count; i++) {
        int rc = munmap(maps[i], bytes[i]);
        TL_ASSERT(rc == 0);
    }
    return mapped_count == count;
}

/* Halves all map sizes, down to their minimums, until the maps fit. Returns false, and leaves the
 * options unchanged, if the minimums do not fit. */
static bool fit_tables(struct options *options, uint32_t tables_count)
{
    const struct map_sizes *min = &options->maps_min;
    struct map_sizes sizes = options->maps;
    bool is_reduced = false;
    while (!can_map(&sizes, tables_count)) {
        if (memcmp(&sizes, min, sizeof sizes) == 0) return false;
        sizes.table_bytes = TL_MAX(sizes.table_bytes / 2, min->table_bytes);
        sizes.log_bytes = TL_MAX(sizes.log_bytes / 2, min->log_bytes);
        sizes.headroom_bytes = TL_MAX(sizes.headroom_bytes / 2, min->headroom_bytes);
        is_reduced = true;
    }
    options->maps = sizes;
    options->has_reduced_maps = is_reduced;
    return true;
}

/* Prefers sizes that suffice for a sharded cluster, because a new node may later join one. */
bool machine_fit_maps(struct options *options, bool is_sharded,
                      char out_message[OPTIONS_MESSAGE_BYTES])
{
    if (fit_tables(options, SHARDED_TABLE_MAPS_MAX)) return true;
    if (!is_sharded && fit_tables(options, TABLE_MAPS_MAX)) return true;
    const struct map_sizes *min = &options->maps_min;
    uint32_t tables_count = is_sharded ? SHARDED_TABLE_MAPS_MAX : TABLE_MAPS_MAX;
    size_t bytes = tables_count * (min->table_bytes + min->headroom_bytes) + min->log_bytes +
                   min->headroom_bytes + OTHER_ADDRESS_BYTES;
    (void)text_format(out_message, OPTIONS_MESSAGE_BYTES,
                      "%u tables of %zu MiB and the log need %zu GiB of address space, which this "
                      "process does not have; raise ulimit -v, or lower --map-size",
                      tables_count, min->table_bytes >> 20, (bytes >> 30) + 1);
    return false;
}
