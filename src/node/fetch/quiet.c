/* quiet.c - lets watches skip the revisions that other watches of their range have already read.
 *
 * When a node fails, thousands of watches resume on the other nodes, often far back in the history.
 * Each would read all events of other keys since then. So the node remembers recent quiet spans,
 * which are long runs of revisions without an event in a range.
 */

#include "fetch.h"

#include <stdlib.h>

#define QUIET_EVENTS_MIN 256u /* the number of events of other keys that are worth a span */

/* The range has no event in the revisions (after, last] of the group. */
struct quiet_span {
    raft_group group;
    uint64_t after;
    uint64_t last;
    struct event_filter range; /* the range, whose keys are in `bounds` */
    uint8_t bounds[];
};

/* Returns the span that leads furthest from `position`, or NULL if no span touches it. */
static struct quiet_span *find_span(const struct node *node, raft_group group,
                                    const struct event_filter *range, uint64_t position)
{
    if (position > node->watches.groups[group].quiet_last) return NULL;
    struct quiet_span *best = NULL;
    for (size_t i = 0; i < TL_COUNT_OF(node->watches.spans); i++) {
        struct quiet_span *span = node->watches.spans[i];
        if (span == NULL || span->group != group || span->after > position) continue;
        if (span->last < (best != NULL ? best->last : position)) continue;
        if (bytes_equal(span->range.start, range->start) &&
            bytes_equal(span->range.end, range->end))
            best = span;
    }
    return best;
}

/* Replaces the oldest span by an empty span at `position`, and returns that. */
static struct quiet_span *add_span(struct node *node, raft_group group,
                                   const struct event_filter *range, uint64_t position)
{
    struct quiet_span *span = malloc(sizeof *span + range->start.count + range->end.count);
    TL_ASSERT(span != NULL);
    *span = (struct quiet_span){.group = group, .after = position, .last = position};
    span->range = node_copy_range(range->start, range->end, span->bounds);

    size_t place = node->watches.spans_count++ % TL_COUNT_OF(node->watches.spans);
    free(node->watches.spans[place]);
    node->watches.spans[place] = span;
    return span;
}

enum tl_err quiet_read(struct node_group *group, const struct event_filter *filter, uint64_t after,
                       struct buf *out_events, uint64_t *out_position, uint32_t *out_visited_count)
{
    TL_ASSERT(out_events->count == 0);
    struct node *node = group->node;
    struct quiet_span *span;
    while ((span = find_span(node, group->id, filter, after)) != NULL && span->last > after)
        after = span->last;

    enum tl_err err = history_read(group->state.history, filter, after, group->state.group.revision,
                                   out_events, out_position, out_visited_count);
    if (err != TL_OK) return err;

    bool is_quiet = out_events->count == 0;
    if (span == NULL && is_quiet && *out_visited_count >= node_limit(node, QUIET_EVENTS_MIN))
        span = add_span(node, group->id, filter, after);
    if (span == NULL) return TL_OK;
    span->last = is_quiet ? *out_position : event_at(buf_bytes(out_events).data).revision - 1;
    struct group_watches *watches = &node->watches.groups[group->id];
    watches->quiet_last = TL_MAX(watches->quiet_last, span->last);
    return TL_OK;
}

void quiet_clear(struct node *node)
{
    for (size_t i = 0; i < TL_COUNT_OF(node->watches.spans); i++)
        free(TL_TAKE(&node->watches.spans[i]));
}
