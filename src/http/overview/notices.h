/* notices.h - keeps the notices of this node, and merges those of all nodes.
 *
 * Role:       Bounds the notices without letting a frequent kind displace the others, and reduces
 *             the notices of several observers of an occurrence to one.
 * Thread:     pure.
 */

#ifndef TL_HTTP_NOTICES_H
#define TL_HTTP_NOTICES_H

#include "trilith/wire/inquiry.h"

#define NOTICE_KINDS_MAX 32u

/* A zeroed ring is empty. */
struct notice_ring {
    uint64_t added_count;
    uint32_t count;
    struct buf *all[NOTICES_MAX]; /* These encoded notices are owned; the oldest is first. */
    uint8_t kinds[NOTICES_MAX];
};

/* Adds a notice unless peers would refuse it. A full ring first drops the oldest notice of its most
 * frequent kind. `kind` is the caller's number of notice->kind, below NOTICE_KINDS_MAX. */
void notice_ring_add(struct notice_ring *ring, uint32_t kind, const struct notice *notice);
/* Returns all notices as the payload of a reply. */
struct buf *notice_ring_encode(const struct notice_ring *ring);
void notice_ring_deinit(struct notice_ring *ring);

/* Returns whether a reply consists of at most NOTICES_MAX valid notices. */
bool notices_are_valid(struct bytes reply);

struct merged_notice {
    struct notice notice; /* borrows from the reply */
    uint32_t source;      /* is the position of that reply */
    uint32_t position;    /* is the position in that reply */
    uint32_t observers;   /* Bit n is set if reply n has a notice of the occurrence. */
};
/* Merges up to RAFT_MEMBERS_MAX valid replies in the order of time, and keeps the first notice of
 * each occurrence. out_merged has space for NOTICES_MAX notices of each reply. Returns their
 * number.
 */
uint32_t notices_merge(const struct bytes *replies, uint32_t replies_count,
                       struct merged_notice *out_merged);

#endif
