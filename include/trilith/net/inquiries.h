/* inquiries.h - asks other members for their state, and passes faults to them.
 *
 * Role:       Sends an inquiry on a connection of its own, which is closed after the reply. So
 *             inquiries wait in no queue of Raft, the node does not learn of them, and links that
 *             are broken by fault injection do not affect them.
 * Thread:     the loop thread.
 * Limits:     the caller bounds the number of its inquiries that have not ended.
 */

#ifndef TL_INQUIRIES_H
#define TL_INQUIRIES_H

#include "trilith/net/pump.h"
#include "trilith/wire/inquiry.h"

#define INQUIRY_TIMEOUT_MS 2000u /* The reply must arrive within this time after connecting. */

enum inquiry_end {
    INQUIRY_REPLIED,
    INQUIRY_UNREACHABLE, /* The inquiry was not sent. */
    INQUIRY_OLD_VERSION, /* The inquiry was not sent, because the member lacks the feature. */
    INQUIRY_LOST,        /* The inquiry may have arrived, but no reply has. */
};

struct inquiry_handlers {
    void *context;
    /* Returns the payload of the reply, which the caller releases, or NULL for no reply. */
    struct buf *(*on_inquiry)(void *context, const struct inquiry *inquiry);
    /* The reply is borrowed and not validated. It is empty unless `end` is INQUIRY_REPLIED. */
    void (*on_end)(void *context, uint64_t id, enum inquiry_end end, struct bytes reply);
};

/* Copies the handlers. After a call with NULL, no handler is called any more. */
void inquiries_set_handlers(struct pump *pump, const struct inquiry_handlers *handlers);
/* Sends an inquiry, whose store ids are filled in here. on_end is called once with `id`, possibly
 * before this function returns, unless the pump stops first. */
void inquiries_send(struct pump *pump, raft_id member, const struct inquiry *inquiry, uint64_t id);

#endif
