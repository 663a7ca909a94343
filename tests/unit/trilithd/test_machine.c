/* Tests of reading cgroup memory limits, and of the restart delay after repeated failures. */

#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <time.h>

#include "backoff.h"
#include "machine.h"
#include "tests/lib/unit.h"
#include "tmpdir.h"
#include "trilith/store/data_dir.h"

static char root[TMPDIR_PATH_BYTES_MAX];

static void create_root(void)
{
    tmpdir_create(root);
    cr_assert_eq(unsetenv("RUNTIME_DIRECTORY"), 0);
}

static void remove_root(void)
{
    tmpdir_destroy(root);
}

TestSuite(machine, .init = create_root, .fini = remove_root);
TestSuite(backoff, .init = create_root, .fini = remove_root);

/* Writes a file in the test's directory, creating any missing parent directories. */
static void write_file(const char *name, const char *text)
{
    char path[PATH_MAX];
    (void)snprintf(path, sizeof path, "%s/%s", root, name);
    for (char *slash = path + strlen(root); (slash = strchr(slash + 1, '/')) != NULL;) {
        *slash = '\0';
        (void)mkdir(path, 0700); /* The directory may already exist. */
        *slash = '/';
    }
    FILE *file = fopen(path, "w");
    cr_assert(file != NULL && fputs(text, file) >= 0 && fclose(file) == 0, "%s", path);
}

Test(machine, the_lowest_limit_of_a_cgroup_and_its_ancestors_counts)
{
    cr_assert_eq(machine_cgroup_memory_bytes(root), UINT64_MAX);
    write_file("proc/self/cgroup", "0::/system.slice/trilith.service\n");
    write_file("sys/fs/cgroup/system.slice/trilith.service/memory.max", "max\n");
    write_file("sys/fs/cgroup/user.slice/memory.max", "1000\n");
    cr_assert_eq(machine_cgroup_memory_bytes(root), UINT64_MAX);
    write_file("sys/fs/cgroup/system.slice/memory.max", "9000\n");
    cr_assert_eq(machine_cgroup_memory_bytes(root), 9000);
    write_file("sys/fs/cgroup/system.slice/trilith.service/memory.high", "8000\n");
    cr_assert_eq(machine_cgroup_memory_bytes(root), 8000);
}

Test(machine, a_container_has_its_limit_at_the_mount_point)
{
    write_file("proc/self/cgroup", "0::/\n");
    write_file("sys/fs/cgroup/memory.max", "9000\n");
    cr_assert_eq(machine_cgroup_memory_bytes(root), 9000);
    write_file("proc/self/cgroup", "wrong\n5:cpu:/other\n4:memory:/docker/17\n");
    write_file("sys/fs/cgroup/memory/other/memory.limit_in_bytes", "1000\n");
    write_file("sys/fs/cgroup/memory/memory.limit_in_bytes", "7000\n");
    cr_assert_eq(machine_cgroup_memory_bytes(root), 7000);
}

/* Sets the time of the last failure, relative to now. */
static void set_failure_time(const char *dir, time_t offset_s)
{
    char path[PATH_MAX];
    (void)snprintf(path, sizeof path, "%s/" DATA_DIR_FAILURES_NAME, dir);
    const struct timespec date = {.tv_sec = time(NULL) + offset_s};
    cr_assert_eq(utimensat(AT_FDCWD, path, (struct timespec[]){date, date}, 0), 0);
}

/* The test dates the last failure in the future, so that elapsed time does not shorten the restart
 * delays. */
Test(backoff, the_delay_doubles_from_the_third_failure_up_to_its_limits)
{
    static const uint32_t delays_s[] = {0, 0, 10, 20, 40, 80, 160, 300};
    uint32_t count;
    backoff_init(root);
    cr_assert_eq(backoff_delay_s(3600, &count), 0);
    for (uint32_t i = 0; i < 100; i++) {
        backoff_count_failure();
        set_failure_time(root, 86400);
        uint32_t expected_s = delays_s[TL_MIN(i, TL_COUNT_OF(delays_s) - 1)];
        cr_assert_eq(backoff_delay_s(3600, &count), expected_s);
        cr_assert_eq(backoff_delay_s(60, &count), TL_MIN(expected_s, 60u));
        cr_assert_eq(count, i + 1);
    }
    backoff_reset();
    cr_assert_eq(backoff_delay_s(3600, &count), 0);
}

Test(backoff, time_shortens_the_delay_and_ends_the_series)
{
    uint32_t count;
    cr_assert_eq(setenv("RUNTIME_DIRECTORY", root, 1), 0);
    backoff_init("/nonexistent");
    for (uint32_t i = 0; i < 10; i++) backoff_count_failure();
    set_failure_time(root, -100);
    uint32_t delay_s = backoff_delay_s(3600, &count);
    cr_assert(delay_s > 100 && delay_s <= 200, "%u", delay_s);
    set_failure_time(root, -1000);
    cr_assert_eq(backoff_delay_s(3600, &count), 0);
    backoff_count_failure();
    cr_assert_eq(backoff_delay_s(3600, &count), 0);
    cr_assert_eq(count, 1);
}
