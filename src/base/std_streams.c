/* std_streams.c - opens closed standard streams, as the C library does for set-user-ID programs. */

#include "trilith/base/std_streams.h"

#include <errno.h>
#include <fcntl.h>
#include <unistd.h>

#include "trilith/base/assert.h"

enum tl_err std_streams_hold(void)
{
    for (int fd = STDIN_FILENO; fd <= STDERR_FILENO; fd++) {
        if (fcntl(fd, F_GETFD) != -1 || errno != EBADF) continue;
        /* Open /dev/null in the opposite direction, so that reading stdin or writing the others
         * fails with EBADF, as if the stream was closed. */
        int held = open("/dev/null", fd == STDIN_FILENO ? O_WRONLY : O_RDONLY);
        if (held == -1) return TL_ERR_IO;
        TL_ASSERT(held == fd); /* open() returns the lowest free descriptor */
    }
    return TL_OK;
}
