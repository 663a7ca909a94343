/* inquiries.h - asks other members for their state, and sends them fault injection commands.
 *
 * Role:       Sends an inquiry on a connection of its own, which is closed after the reply. So
 *             inquiries wait in no queue of Raft, the node does not learn of them, and links that
 *             are broken by fault injection do not affect them.
 * Thread:     the loop thread.
 * Limits:     the caller bounds the number of its inquiries in flight.
 */

#ifndef TL_INQUIRIES_H
#define TL_INQUIRIES_H

#include "trilith/net/pump.h"
#include "trilith/wire/inquiry.h"

#define INQUIRY_TIMEOUT_MS 2000u /* timeout for the reply, after connecting */

enum inquiry_end {
    INQUIRY_REPLIED,
    INQUIRY_UNREACHABLE, /* the inquiry was not sent */
    INQUIRY_LOST,        /* the inquiry may have been delivered, but no reply arrived */
};

struct inquiry_handlers {
    void *context;
    /* Returns the payload of the reply, which the caller releases, or NULL for no reply. */
    struct buf *(*on_inquiry)(void *context, const struct inquiry *inquiry);
    /* Reports the end of an inquiry. The reply is borrowed and not validated, and is empty unless
     * `end` is INQUIRY_REPLIED. */
    void (*on_end)(void *context, uint64_t id, enum inquiry_end end, struct bytes reply);
};

/* Copies the handlers. After a call with NULL, no handler is called any more. */
void inquiries_set_handlers(struct pump *pump, const struct inquiry_handlers *handlers);
/* Sends an inquiry, after filling in its cluster id and store ids. on_end is called once with `id`,
 * possibly before this function returns, unless the pump stops first. */
void inquiries_send(struct pump *pump, raft_id member, const struct inquiry *inquiry, uint64_t id);

#endif
