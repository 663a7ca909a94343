/* chunks.h - whether a chunked body can be read in one way only.
 *
 * Role:       h2o's decoder takes `0x5` for a chunk of no bytes, and a lone LF for a line's end;
 *             a proxy may take them otherwise, and find another end of the request (RFC 9112 7.1).
 *             So the body is checked as it arrives, before h2o decodes it.
 * Thread:     pure.
 */

#ifndef TL_HTTP_CHUNKS_H
#define TL_HTTP_CHUNKS_H

#include "trilith/base/buf.h"

enum chunks_state {
    CHUNKS_SIZE,   /* at the first digit */
    CHUNKS_DIGITS, /* after one */
    CHUNKS_EXTENSION,
    CHUNKS_SIZE_LF,
    CHUNKS_DATA,
    CHUNKS_DATA_CR,
    CHUNKS_DATA_LF,
    CHUNKS_TRAILER, /* at the beginning of a line after the last chunk */
    CHUNKS_TRAILER_LINE,
    CHUNKS_TRAILER_LF,
    CHUNKS_END_LF,
    CHUNKS_END,
    CHUNKS_WRONG
};

struct chunks {
    enum chunks_state state;
    uint64_t left; /* of the chunk */
};

#define CHUNK_BYTES_MAX (1u << 28) /* seven digits, more than any body may have */

/* Takes what follows; all zero is a body of which nothing has come. Stops at CHUNKS_END, whatever
 * follows it, and at CHUNKS_WRONG. */
void chunks_take(struct chunks *chunks, struct bytes received);

#endif
