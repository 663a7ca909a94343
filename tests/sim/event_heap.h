/* event_heap.h - the queue of virtual time: a binary heap of events ordered by (time, sequence).
 *
 * Role:       Gives events back in time order; events of one time in the order they were added, so
 *             that a run is a function of its seed.
 * Thread:     pure.
 * Ownership:  the caller of event_heap_pop() owns the event's `data`; event_heap_deinit() frees
 *             only the heap's array.
 */

#ifndef TL_SIM_EVENT_HEAP_H
#define TL_SIM_EVENT_HEAP_H

#include <stddef.h>
#include <stdint.h>

struct sim_event {
    uint64_t time_ns;
    uint64_t sequence; /* the insertion order, which event_heap_push() assigns */
    uint32_t kind;
    uint32_t node;        /* the node that the event concerns, or SIM_WORLD for no node */
    uint32_t incarnation; /* identifies the node's process, which changes with each restart */
    uint32_t peer;
    uint64_t a;
    uint64_t b;
    void *data;
};

struct event_heap {
    struct sim_event *events;
    size_t count;
    size_t capacity;
    uint64_t next_sequence;
};

void event_heap_init(struct event_heap *heap);
void event_heap_deinit(struct event_heap *heap);
void event_heap_push(struct event_heap *heap, const struct sim_event *event);
/* Removes the earliest event. Returns false if the heap is empty. */
bool event_heap_pop(struct event_heap *heap, struct sim_event *out_event);

#endif
