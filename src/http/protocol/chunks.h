/* chunks.h - checks that a chunked body is unambiguous.
 *
 * Role:       h2o's decoder reads `0x5` as an empty chunk, and a lone LF as a line ending. A proxy
 *             may read them differently, and disagree on where the request ends (RFC 9112 7.1). So
 *             the body is checked as it arrives, before h2o decodes it.
 * Thread:     pure.
 */

#ifndef TL_HTTP_CHUNKS_H
#define TL_HTTP_CHUNKS_H

#include "trilith/base/buf.h"

enum chunks_state {
    CHUNKS_SIZE,   /* before the first digit of a chunk's size */
    CHUNKS_DIGITS, /* after at least one digit */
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
    uint64_t left; /* bytes of the current chunk that are still to come */
};

#define CHUNK_BYTES_MAX (1u << 28) /* seven hex digits; larger than any allowed body */

/* Checks the next bytes of a body. `chunks` is all zeros before the first call. Stops at
 * CHUNKS_END, ignoring what follows, and at CHUNKS_WRONG. */
void chunks_check(struct chunks *chunks, struct bytes received);

#endif
