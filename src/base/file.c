/* file.c - see file.h. */

#include "trilith/base/file.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <unistd.h>

bool path_join(char out_path[PATH_MAX], const char *dir, const char *name)
{
    if (snprintf(out_path, PATH_MAX, "%s/%s", dir, name) < PATH_MAX) return true;
    errno = ENAMETOOLONG;
    return false;
}

bool file_read_text(const char *path, char *out_text, size_t text_bytes)
{
    int fd = open(path, O_RDONLY | O_CLOEXEC);
    ssize_t count = fd >= 0 ? read(fd, out_text, text_bytes - 1) : 0;
    if (fd >= 0) (void)close(fd); /* opened for reading: no write can be lost */
    out_text[TL_MAX(count, 0)] = '\0';
    return count > 0;
}

int file_write(int fd, struct bytes bytes)
{
    while (bytes.count > 0) {
        ssize_t count = write(fd, bytes.data, bytes.count);
        if (count <= 0) return count < 0 ? errno : ENOSPC;
        bytes = bytes_skip(bytes, (size_t)count);
    }
    return 0;
}

int file_write_small(int fd, struct bytes bytes)
{
    ssize_t count = bytes.count > 0 ? pwrite(fd, bytes.data, bytes.count, 0) : 0;
    if (count < 0) return errno;
    return (size_t)count == bytes.count ? 0 : ENOSPC;
}

int file_write_and_close(int fd, struct bytes bytes)
{
    int error = file_write_small(fd, bytes);
    if (error == 0 && fsync(fd) != 0) error = errno;
    if (close(fd) != 0 && error == 0) error = errno;
    return error;
}
