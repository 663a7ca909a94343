/* cluster_events.c - keeps this node's cluster events, and merges those of all nodes. */

#include "cluster_events.h"

#include <stdlib.h>

static void ring_drop(struct cluster_event_ring *ring)
{
    uint32_t counts[CLUSTER_EVENT_KINDS_MAX] = {};
    for (uint32_t i = 0; i < ring->count; i++) counts[ring->kinds[i]]++;
    uint32_t at = 0;
    for (uint32_t i = 1; i < ring->count; i++) {
        if (counts[ring->kinds[i]] > counts[ring->kinds[at]]) at = i;
    }
    buf_release(ring->all[at]);
    ring->count--;
    memmove(&ring->all[at], &ring->all[at + 1], (ring->count - at) * sizeof ring->all[0]);
    memmove(&ring->kinds[at], &ring->kinds[at + 1], ring->count - at);
}

void cluster_event_ring_add(struct cluster_event_ring *ring, uint32_t kind,
                            const struct cluster_event *event)
{
    TL_ASSERT(kind < CLUSTER_EVENT_KINDS_MAX);
    struct buf *encoded = cluster_event_encode(event);
    /* The text may be invalid, for example because it contains an address from a peer. */
    if (!cluster_events_are_valid(buf_bytes(encoded))) {
        buf_release(encoded);
        return;
    }
    if (ring->count == CLUSTER_EVENTS_MAX) ring_drop(ring);
    ring->all[ring->count] = encoded;
    ring->kinds[ring->count++] = (uint8_t)kind;
    ring->added_count++;
}

uint32_t cluster_event_ring_find(const struct cluster_event_ring *ring, uint64_t key)
{
    for (uint32_t position = ring->count; position > 0; position--) {
        struct reader reader = reader_make(buf_bytes(ring->all[position - 1]));
        struct cluster_event event;
        if (cluster_event_decode(&reader, &event) == TL_OK && event.key == key) return position;
    }
    return 0;
}

struct buf *cluster_event_ring_encode(const struct cluster_event_ring *ring)
{
    size_t bytes = 0;
    for (uint32_t i = 0; i < ring->count; i++) bytes += ring->all[i]->count;
    struct buf *reply = buf_create(bytes);
    for (uint32_t i = 0; i < ring->count; i++) write_bytes(reply, buf_bytes(ring->all[i]));
    return reply;
}

void cluster_event_ring_deinit(struct cluster_event_ring *ring)
{
    while (ring->count > 0) buf_release(ring->all[--ring->count]);
}

bool cluster_events_are_valid(struct bytes reply)
{
    struct reader reader = reader_make(reply);
    for (uint32_t count = 0; reader_left(&reader) > 0; count++) {
        struct cluster_event event;
        if (count == CLUSTER_EVENTS_MAX || cluster_event_decode(&reader, &event) != TL_OK)
            return false;
    }
    return true;
}

static int compare_times(const void *left, const void *right)
{
    const struct merged_event *a = left;
    const struct merged_event *b = right;
    int order = TL_COMPARE(a->event.time_ms, b->event.time_ms);
    if (order == 0) order = TL_COMPARE(a->source, b->source);
    return order != 0 ? order : TL_COMPARE(a->position, b->position);
}

static int compare_keys(const void *left, const void *right)
{
    const struct merged_event *a = left;
    const struct merged_event *b = right;
    int order = TL_COMPARE(a->event.key, b->event.key);
    return order != 0 ? order : compare_times(left, right);
}

/* Returns whether `next` reports the same occurrence as `first`. A node records an occurrence only
 * once, so a second event from the same node is a different occurrence. */
static bool is_repetition(const struct merged_event *first, const struct merged_event *next)
{
    if (first->event.key == 0 || first->event.key != next->event.key) return false;
    if (first->event.window_ms == CLUSTER_EVENT_WINDOW_UNLIMITED) return true;
    return !member_set_has(first->observers, next->source) &&
           next->event.time_ms - first->event.time_ms <= first->event.window_ms;
}

uint32_t cluster_events_merge(const struct bytes *replies, uint32_t replies_count,
                              struct merged_event *out_merged)
{
    TL_ASSERT(replies_count <= CLUSTER_MEMBERS_MAX);

    uint32_t count = 0;
    for (uint32_t source = 0; source < replies_count; source++) {
        struct reader reader = reader_make(replies[source]);
        struct merged_event next = {.source = source};
        member_set_add(&next.observers, source);
        while (next.position < CLUSTER_EVENTS_MAX &&
               cluster_event_decode(&reader, &next.event) == TL_OK) {
            out_merged[count++] = next;
            next.position++;
        }
    }

    /* Sorting by key and then by time puts the reports of one occurrence next to each other, with
     * the earliest first. */
    qsort(out_merged, count, sizeof *out_merged, compare_keys);
    uint32_t kept_count = 0;
    for (uint32_t i = 0; i < count; i++) {
        if (kept_count > 0 && is_repetition(&out_merged[kept_count - 1], &out_merged[i])) {
            member_set_add(&out_merged[kept_count - 1].observers, out_merged[i].source);
            out_merged[kept_count - 1].event.groups |= out_merged[i].event.groups;
        } else {
            out_merged[kept_count++] = out_merged[i];
        }
    }

    qsort(out_merged, kept_count, sizeof *out_merged, compare_times);
    return kept_count;
}
