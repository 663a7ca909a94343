/* cluster_events.h - keeps the notices of this node, and merges those of all nodes.
 *
 * Role:       Bounds the notices without letting a frequent kind displace the others, and reduces
 *             the notices of several observers of an occurrence to one.
 * Thread:     pure.
 */

#ifndef TL_HTTP_CLUSTER_EVENTS_H
#define TL_HTTP_CLUSTER_EVENTS_H

#include "trilith/wire/inquiry.h"

#define CLUSTER_EVENT_KINDS_MAX 32u

/* A zeroed ring is empty. */
struct cluster_event_ring {
    uint64_t added_count;
    uint32_t count;
    struct buf *all[CLUSTER_EVENTS_MAX]; /* These encoded notices are owned; the oldest is first. */
    uint8_t kinds[CLUSTER_EVENTS_MAX];
};

/* Adds a notice unless peers would refuse it. A full ring first drops the oldest notice of its most
 * frequent kind. `kind` is the caller's number of notice->kind, below CLUSTER_EVENT_KINDS_MAX. */
void cluster_event_ring_add(struct cluster_event_ring *ring, uint32_t kind,
                            const struct cluster_event *event);
/* Returns all notices as the payload of a reply. */
struct buf *cluster_event_ring_encode(const struct cluster_event_ring *ring);
void cluster_event_ring_deinit(struct cluster_event_ring *ring);

/* Returns whether a reply consists of at most CLUSTER_EVENTS_MAX valid notices. */
bool cluster_events_are_valid(struct bytes reply);

struct merged_event {
    struct cluster_event event; /* borrows from the reply */
    uint32_t source;            /* is the position of that reply */
    uint32_t position;          /* is the position in that reply */
    uint32_t observers;         /* Bit n is set if reply n has a notice of the occurrence. */
};
/* Merges up to RAFT_MEMBERS_MAX valid replies in the order of time, and keeps the first notice of
 * each occurrence. out_merged has space for CLUSTER_EVENTS_MAX notices of each reply. Returns their
 * number.
 */
uint32_t cluster_events_merge(const struct bytes *replies, uint32_t replies_count,
                              struct merged_event *out_merged);

#endif
