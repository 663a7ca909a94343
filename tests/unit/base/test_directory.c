/* Tests of flushing directories. */

#include <errno.h>
#include <fcntl.h>
#include <unistd.h>

#include "tests/lib/unit.h"
#include "trilith/base/directory.h"

static int open_here(void)
{
    int fd = open(".", O_RDONLY | O_DIRECTORY);
    cr_assert_geq(fd, 0);
    return fd;
}

Test(directory, a_flush_leaves_no_descriptor_open)
{
    int fd = open_here();
    int next_fd = open_here();
    cr_assert_eq(close(next_fd), 0);

    bool was_opened = false;
    cr_assert_eq(directory_flush(".", &was_opened), 0);
    cr_assert(was_opened);
    cr_assert_eq(directory_flush(".", NULL), 0);
    cr_assert_eq(directory_flush_at(fd, "."), 0);
    cr_assert_eq(directory_flush_fd(fd), 0);

    cr_assert_eq(open_here(), next_fd);
    cr_assert_eq(close(fd), 0);
}

Test(directory, a_failed_open_returns_its_errno)
{
    bool was_opened = true;
    cr_assert_eq(directory_flush("no such directory", &was_opened), ENOENT);
    cr_assert_not(was_opened);
    cr_assert_eq(directory_flush("/dev/null", NULL), ENOTDIR);
    cr_assert_eq(directory_flush_at(-1, "."), EBADF);
}

/* The directories of procfs cannot be flushed. */
Test(directory, a_failed_flush_returns_its_errno)
{
    bool was_opened = false;
    cr_assert_eq(directory_flush("/proc", &was_opened), EINVAL);
    cr_assert(was_opened);
    cr_assert_eq(directory_flush_fd(-1), EBADF);
}
