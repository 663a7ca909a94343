/* std_streams.c - opens closed standard streams, as the C library does for set-user-ID programs. */

#include "trilith/base/std_streams.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#include "trilith/base/assert.h"
#include "trilith/base/progress.h"
#include "trilith/base/utf8.h"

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

static enum stderr_writes stderr_writes;

static ssize_t write_masked(void *, const char *data, size_t count)
{
    char *text = calloc(count + 1, 1);
    if (text == NULL) return 0;
    memcpy(text, data, count);

    size_t kept_bytes = 0;
    if (stderr_writes == STDERR_ONE_LINE) {
        for (size_t i = 0; i + 1 < count; i++) {
            if (text[i] == '\n') text[i] = '?';
        }
    } else if (bytes_have_prefix(bytes_of(text), bytes_of(PROGRESS_CLEAR))) {
        kept_bytes = strlen(PROGRESS_CLEAR);
    }
    utf8_mask_lines(text + kept_bytes, count - kept_bytes);

    int written = dprintf(STDERR_FILENO, "%s", text);
    free(text);
    return written < 0 ? 0 : written;
}

void std_streams_mask_stderr(enum stderr_writes writes)
{
    stderr_writes = writes;
    FILE *masked = fopencookie(NULL, "w", (cookie_io_functions_t){.write = write_masked});
    if (masked == NULL) abort();
    setbuf(masked, NULL);
    stderr = masked;
}
