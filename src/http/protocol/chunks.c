/* chunks.c - checks that a chunked body is unambiguous. */

#include "chunks.h"

#include "../syntax/parse.h"

/* Returns whether the byte is allowed in a chunk extension or a trailer. */
static bool is_text(uint8_t byte)
{
    return (byte >= ' ' && byte != 0x7f) || byte == '\t';
}

static void scan_digit(struct chunks *chunks, uint8_t byte)
{
    int digit = hex_digit(byte);
    if (digit >= 0) {
        chunks->left = chunks->left * 16 + (uint64_t)digit;
        chunks->state = chunks->left < CHUNK_BYTES_MAX ? CHUNKS_DIGITS : CHUNKS_WRONG;
    } else if (chunks->state == CHUNKS_DIGITS && byte == ';') {
        chunks->state = CHUNKS_EXTENSION;
    } else if (chunks->state == CHUNKS_DIGITS && byte == '\r') {
        chunks->state = CHUNKS_SIZE_LF;
    } else {
        chunks->state = CHUNKS_WRONG;
    }
}

/* Handles a byte within a line. The next state is state_of_cr after a CR, state_of_text after text,
 * and CHUNKS_WRONG after any other byte. */
static void scan_text(struct chunks *chunks, uint8_t byte, enum chunks_state state_of_text,
                      enum chunks_state state_of_cr)
{
    chunks->state = byte == '\r' ? state_of_cr : is_text(byte) ? state_of_text : CHUNKS_WRONG;
}

static void scan_byte(struct chunks *chunks, uint8_t byte)
{
    switch (chunks->state) {
    case CHUNKS_SIZE:
    case CHUNKS_DIGITS:
        scan_digit(chunks, byte);
        return;
    case CHUNKS_EXTENSION:
        scan_text(chunks, byte, CHUNKS_EXTENSION, CHUNKS_SIZE_LF);
        return;
    case CHUNKS_SIZE_LF:
        chunks->state = byte != '\n'       ? CHUNKS_WRONG
                        : chunks->left > 0 ? CHUNKS_DATA
                                           : CHUNKS_TRAILER;
        return;
    case CHUNKS_DATA_CR:
        chunks->state = byte == '\r' ? CHUNKS_DATA_LF : CHUNKS_WRONG;
        return;
    case CHUNKS_DATA_LF:
        chunks->state = byte == '\n' ? CHUNKS_SIZE : CHUNKS_WRONG;
        return;
    case CHUNKS_TRAILER:
        scan_text(chunks, byte, CHUNKS_TRAILER_LINE, CHUNKS_END_LF);
        return;
    case CHUNKS_TRAILER_LINE:
        scan_text(chunks, byte, CHUNKS_TRAILER_LINE, CHUNKS_TRAILER_LF);
        return;
    case CHUNKS_TRAILER_LF:
        chunks->state = byte == '\n' ? CHUNKS_TRAILER : CHUNKS_WRONG;
        return;
    case CHUNKS_END_LF:
        chunks->state = byte == '\n' ? CHUNKS_END : CHUNKS_WRONG;
        return;
    case CHUNKS_DATA:
    case CHUNKS_END:
    case CHUNKS_WRONG:
        break;
    }
    TL_ASSERT(false); /* chunks_check() handles the remaining states */
}

void chunks_check(struct chunks *chunks, struct bytes received)
{
    while (received.count > 0 && chunks->state != CHUNKS_END && chunks->state != CHUNKS_WRONG) {
        size_t count = 1;
        if (chunks->state == CHUNKS_DATA) {
            TL_ASSERT(chunks->left > 0);
            count = TL_MIN(received.count, chunks->left);
            chunks->left -= count;
            if (chunks->left == 0) chunks->state = CHUNKS_DATA_CR;
        } else {
            scan_byte(chunks, received.data[0]);
        }
        received = bytes_skip(received, count);
    }
}
