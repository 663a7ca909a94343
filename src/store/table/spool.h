/* spool.h - a temporary sequence of bytes in a file without a name.
 *
 * Thread:     one at a time.
 */

#ifndef TL_STORE_SPOOL_H
#define TL_STORE_SPOOL_H

#include "trilith/base/buf.h"
#include "trilith/base/error.h"

struct spool;

/* Creates an empty spool in `dir`. All spool functions may return TL_ERR_IO or TL_ERR_NO_SPACE,
 * with the reason in *out_fault. After an error of spool_append() the spool can only be
 * destroyed. */
enum tl_err spool_create(const char *dir, struct spool **out_spool, struct tl_fault *out_fault);
void spool_destroy(struct spool *spool); /* accepts NULL */

enum tl_err spool_append(struct spool *spool, struct bytes source, struct tl_fault *out_fault);

/* Reads exactly `count` bytes at `offset`. The range may span several appends. */
enum tl_err spool_read(struct spool *spool, uint64_t offset, uint8_t *out_bytes, size_t count,
                       struct tl_fault *out_fault);

#endif
