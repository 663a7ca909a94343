/* bolt_file.h - writes a database of bbolt, the storage engine of etcd, from sorted rows.
 *
 * Role:       Builds each bucket as a B+tree from the leaves upwards, and holds only one page of
 *             each level in memory. The file is written from front to back, so it may be a pipe.
 * Thread:     one.
 */

#ifndef TRILITH_BOLT_FILE_H
#define TRILITH_BOLT_FILE_H

#include "trilith/base/buf.h"

#define BOLT_MAGIC 0xED0CDAEDu
#define BOLT_MAGIC_OFFSET 16u  /* after the header of the first page */
#define BOLT_LABEL_OFFSET 512u /* a place in the first page that bbolt does not use */

#define BOLT_KEY_BYTES_MAX 32u

struct bolt_file;

/* Both callbacks return false after they have reported an error. */
struct bolt_callbacks {
    /* Adds all buckets in the order of their names. It is called twice and must add the same rows
     * each time, because the first pages of the file depend on the position of the last page. */
    bool (*fill)(void *context, struct bolt_file *file);
    bool (*write)(void *context, struct bytes bytes); /* appends bytes to the output */
    void *context;
    const char *label; /* a short text for BOLT_LABEL_OFFSET */
};

/* Writes a whole file. Returns false if a callback has failed. */
bool bolt_file_write(const struct bolt_callbacks *callbacks);

/* Adds a row to the current bucket. Its key must be above all earlier keys of that bucket. Returns
 * false if a write has failed. */
bool bolt_file_add(struct bolt_file *file, struct bytes key, struct bytes value);

/* Completes the current bucket, which may be empty, gives it a name, and begins the next bucket. */
void bolt_file_end_bucket(struct bolt_file *file, const char *name);

#endif
