/* checksum.h - the size and the SHA-256 hash of a stored file.
 *
 * Thread:     one.
 */

#ifndef TRILITH_CHECKSUM_H
#define TRILITH_CHECKSUM_H

#include "pipeline.h"
#include "trilith/backup/backup_file.h"

struct checksum {
    uint64_t bytes;
    char sha256[BACKUP_HASH_TEXT_BYTES]; /* in hexadecimal */
};

/* Copies like stage_copy(), and sets the checksum of the data. */
bool checksum_copy(int input, int output, struct checksum *out_checksum);
/* Returns a stage that passes its input on, and sets the checksum, which is in shared memory. */
struct stage checksum_stage(struct checksum *out_checksum);

#endif
