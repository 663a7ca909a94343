/* info_file.h - a small file in the data directory, with information for operators.
 *
 * Role:       Reads and replaces a file such as `events` (src/store/FORMAT.md 1). The node does not
 *             depend on such a file, so no failure here stops the node.
 * Thread:     the loop thread. Each write runs on a thread of its own, one at a time.
 */

#ifndef TL_HTTP_INFO_FILE_H
#define TL_HTTP_INFO_FILE_H

#include "trilith/base/buf.h"

struct info_file_kind {
    const char *name;
    const char *lost_event;      /* the log event for a file that is damaged or unreadable */
    const char *not_saved_event; /* the log event for a write that has failed */
    bool (*is_valid)(struct bytes content);
    /* Returns the content for the source, with at most INQUIRY_REPLY_BYTES_MAX bytes. */
    struct buf *(*encode)(const void *source);
};

struct info_file;

/* Creates the file's state. The kind and the source are borrowed. */
struct info_file *info_file_create(const char *data_dir, const struct info_file_kind *kind,
                                   const void *source);
/* Returns the stored content, which is valid, and which the caller releases. Returns NULL if the
 * file is absent, unreadable or damaged. Waits for the disk. */
struct buf *info_file_read(const struct info_file *file);
/* Begins a write, unless one is running, or the source's count of changes is that of the last
 * write. A failed write is repeated by a later call. Does not wait for the disk. */
void info_file_maybe_save(struct info_file *file, uint64_t changes_count);
/* Writes the changes that are not stored yet, and frees `file`. Waits for the disk. */
void info_file_destroy(struct info_file *file, uint64_t changes_count);

#endif
