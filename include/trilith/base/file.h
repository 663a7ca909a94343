/* file.h - joins paths, and reads and writes small files.
 *
 * Thread:     any. The functions wait for the disk.
 * Errors:     0 or an errno, unless a function says otherwise.
 */

#ifndef TL_FILE_H
#define TL_FILE_H

#include <limits.h>

#include "trilith/base/buf.h"

/* Writes "dir/name". Returns false, with errno set to ENAMETOOLONG, if that does not fit. */
bool path_join(char out_path[PATH_MAX], const char *dir, const char *name);

/* Reads the beginning of a file, and ends it with a NUL. Returns false, with an empty text, if the
 * file is empty or unreadable. */
bool file_read_text(const char *path, char *out_text, size_t text_bytes);

/* Writes all bytes, also after a short write. */
int file_write(int fd, struct bytes bytes);
/* Writes a few bytes at the start of a file. A short write means a full file system. */
int file_write_small(int fd, struct bytes bytes);
/* Writes like file_write_small(), and flushes the file. Closes the descriptor in any case. */
int file_write_and_close(int fd, struct bytes bytes);

#endif
