/* directory.c - see directory.h. */

#include "trilith/base/directory.h"

#include <errno.h>
#include <fcntl.h>
#include <unistd.h>

#define OPEN_FLAGS (O_RDONLY | O_DIRECTORY | O_CLOEXEC)

int directory_flush_fd(int fd)
{
    return fsync(fd) == 0 ? 0 : errno;
}

/* Flushes and closes the result of an open call, or returns the errno of that call. */
static int flush_opened(int fd)
{
    if (fd < 0) return errno;
    int error = directory_flush_fd(fd);
    (void)close(fd); /* opened for reading: no write can be lost */
    return error;
}

int directory_flush(const char *path, bool *out_was_opened)
{
    int fd = open(path, OPEN_FLAGS);
    if (out_was_opened != NULL) *out_was_opened = fd >= 0;
    return flush_opened(fd);
}

int directory_flush_at(int base_fd, const char *path)
{
    return flush_opened(openat(base_fd, path, OPEN_FLAGS));
}
