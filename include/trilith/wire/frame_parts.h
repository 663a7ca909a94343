/* frame_parts.h - divides large frames into parts, so that small frames can be sent in between.
 *
 * Role:       Divides a sealed frame into parts, each a frame of its own (src/wire/FORMAT.md 7),
 *             and reassembles it. A connection carries the parts of one frame at a time.
 * Thread:     pure.
 * Errors:     TL_ERR_INVALID: the sender does not follow the protocol; the caller closes the
 *             connection.
 * Limits:     FRAME_PART_BYTES_MAX. The memory used is at most twice the bytes that have arrived,
 *             whatever length the first part announces, and at most one frame.
 */

#ifndef TL_FRAME_PARTS_H
#define TL_FRAME_PARTS_H

#include "trilith/wire/frame.h"

/* Writes the header of the part that carries bytes [begin, end) of the sealed frame. */
void frame_part_head(const struct buf *frame, size_t begin, size_t end,
                     uint8_t out_head[FRAME_HEADER_BYTES]);

/* A frame that is being reassembled. All zeros before the first part. */
struct reassembly {
    uint8_t *bytes; /* the frame so far, beginning with its header; owned */
    size_t count;   /* bytes that have arrived */
    size_t capacity;
    size_t frame_bytes; /* length of the whole frame */
    struct frame_header header;
};

/* Adds the payload of a frame of type FRAME_PART_FIRST or FRAME_PART_NEXT that has passed its
 * checksum.
 *
 * TL_OK             the frame is complete and passes its checksum. *out_payload is borrowed until
 *                   reassembly_clear(), which the caller has to call.
 * TL_ERR_NOT_FOUND  the frame is not complete yet.
 * TL_ERR_INVALID    the part does not continue the frame, or begins a frame that may not be sent in
 *                   parts, or the complete frame fails its checksum. */
enum tl_err reassembly_add(struct reassembly *reassembly, enum frame_type type, struct bytes part,
                           struct frame_header *out_header, struct bytes *out_payload);
void reassembly_clear(struct reassembly *reassembly);

#endif
