/* directory.h - makes the names in a directory durable.
 *
 * Thread:     any. The functions wait for the disk.
 * Errors:     0 or an errno. No error is ignored here; each caller has its own rule.
 */

#ifndef TL_DIRECTORY_H
#define TL_DIRECTORY_H

/* Opens, flushes and closes a directory. Unless it is NULL, *out_was_opened receives whether the
 * directory could be opened, because the same errno can mean a wrong path or a broken disk. */
int directory_flush(const char *path, bool *out_was_opened);
/* Flushes the directory whose path is relative to the open directory `base_fd`. */
int directory_flush_at(int base_fd, const char *path);
/* Flushes an open directory, which stays open. */
int directory_flush_fd(int fd);

#endif
