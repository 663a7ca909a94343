/* cluster_events.h - keeps this node's cluster events, and merges those of all nodes.
 *
 * Role:       Keeps a bounded number of events without letting a frequent kind displace the others.
 *             When several nodes report the same occurrence, the merge keeps one event.
 * Thread:     pure.
 */

#ifndef TL_HTTP_CLUSTER_EVENTS_H
#define TL_HTTP_CLUSTER_EVENTS_H

#include "trilith/wire/inquiry.h"
#include "trilith/wire/member_set.h"

#define CLUSTER_EVENT_KINDS_MAX 32u

/* The most recent cluster events of this node. A zeroed ring is empty. */
struct cluster_event_ring {
    uint64_t added_count;
    uint32_t count;
    struct buf *all[CLUSTER_EVENTS_MAX]; /* owned; the encoded events, oldest first */
    uint8_t kinds[CLUSTER_EVENTS_MAX];
};

/* Adds an event, unless peers would reject it as invalid. A full ring first drops the oldest event
 * of its most frequent kind. `kind` is the caller's number for event->kind, and is below
 * CLUSTER_EVENT_KINDS_MAX. */
void cluster_event_ring_add(struct cluster_event_ring *ring, uint32_t kind,
                            const struct cluster_event *event);
/* Returns the position of the newest event with the key, counted from 1, or else 0. */
uint32_t cluster_event_ring_find(const struct cluster_event_ring *ring, uint64_t key);
/* Returns all events as the payload of a reply. */
struct buf *cluster_event_ring_encode(const struct cluster_event_ring *ring);
void cluster_event_ring_deinit(struct cluster_event_ring *ring);

/* Returns whether a reply consists of at most CLUSTER_EVENTS_MAX valid events. */
bool cluster_events_are_valid(struct bytes reply);

struct merged_event {
    struct cluster_event event;  /* borrowed from the reply */
    uint32_t source;             /* the index of the reply that contains the event */
    uint32_t position;           /* the index of the event within its reply */
    struct member_set observers; /* the indexes of the replies that report the occurrence */
};
/* Merges up to CLUSTER_MEMBERS_MAX valid replies in time order, and keeps the first event of each
 * occurrence, with the groups of all its events. out_merged must have space for CLUSTER_EVENTS_MAX
 * events per reply. Returns the number of merged events. */
uint32_t cluster_events_merge(const struct bytes *replies, uint32_t replies_count,
                              struct merged_event *out_merged);

#endif
