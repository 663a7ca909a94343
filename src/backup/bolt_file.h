/* bolt_file.h - writes a database of bbolt, the storage engine of etcd, from sorted rows.
 *
 * Role:       Builds each bucket as a B+tree from the leaves upwards, and holds only one node of
 *             each level in memory. The file is written from front to back, so it may be a pipe.
 *             Its first pages depend on the position of its last page. The caller therefore adds
 *             the same rows in two passes, of which the first only counts the pages.
 * Thread:     one at a time per file.
 */

#ifndef TRILITH_BOLT_FILE_H
#define TRILITH_BOLT_FILE_H

#include "trilith/backup/etcd_db.h"

constexpr size_t BOLT_KEY_BYTES_MAX = 160;

struct bolt_file;

/* Creates a file in its first pass. The output and its label are borrowed. */
struct bolt_file *bolt_file_create(const struct etcd_db_output *output);
void bolt_file_destroy(struct bolt_file *file);

/* Returns whether this is the first pass, which uses only the size of each value. */
bool bolt_file_is_counting(const struct bolt_file *file);
/* Returns whether the output has refused a write. Nothing more is written then. */
bool bolt_file_has_failed(const struct bolt_file *file);

/* Adds a row to the current bucket. Its key must be above all earlier keys of that bucket. */
void bolt_file_add(struct bolt_file *file, struct bytes key, struct bytes value);
/* Completes the current bucket, which may be empty, gives it a name, and begins the next bucket.
 * The names must ascend. */
void bolt_file_end_bucket(struct bolt_file *file, const char *name);
/* Ends a pass after its last bucket, and returns the size of the whole file. */
uint64_t bolt_file_end_pass(struct bolt_file *file);

#endif
