/* proof.c - serves a fetch of events whose position is below the history.
 *
 * The revisions between the position and the history are the gap. A proof finds the last change of
 * a range in the gap, and the first change after it. A watch at any position between the two has
 * missed nothing, and continues with the history. The last change of a key in the gap is one of:
 *
 *   1. a deletion, which is in the history of deletions;
 *   2. the previous row of an event of the history, if the key has changed again;
 *   3. the key's present row.
 *
 * The rows are read in steps. Each step first examines the new events, so a row that is replaced or
 * deleted before the scan reaches it is found as case 2. If the history drops events that were not
 * examined, the gap grows. These events may have changed rows that the scan had passed, so a proof
 * never holds beyond the revision at which it began.
 *
 * Most ranges have not changed at all, and the history is long. So a new proof counts all applied
 * revisions as its gap, and restarts with the real gap only if it finds a change above that.
 *
 * Clients of etcd resume at the revision of a watch's creation, which is often that of their own
 * put. If the last change in the gap is a single put, a fetch just before it therefore gets an
 * event that is rebuilt from the row. Several events cannot be rebuilt, because their order is
 * lost.
 *
 * A proof is about committed revisions, so it stays true. All fetches of a range share it, whatever
 * their positions, and it is kept for later fetches until the table is replaced. Once it has read
 * all rows, its gap is fixed, and it needs later events only to find the row of that single put.
 */

#include "fetch.h"

#include "trilith/base/alloc.h"

#define UNUSED_PROOFS_MAX 256u
#define CLOCK_EVENTS 256u /* the number of events between two readings of the clock */

/* ---- life cycle ---- */

static void restart(struct proof *proof, const struct kv_state *state, uint64_t gap_last)
{
    buf_release(TL_TAKE(&proof->seen));
    proof->found = (struct proof_findings){.begun = state->group.revision,
                                           .gap_last = gap_last,
                                           .events_last = gap_last,
                                           .deletions_after = gap_last,
                                           .deletions_last = gap_last,
                                           .next_change = UINT64_MAX};
}

static struct proof *create(const struct node_group *group, const struct fetch *asked)
{
    struct proof *proof = xcalloc(1, sizeof *proof + asked->start.count + asked->end.count);
    uint8_t *end = proof->bounds + asked->start.count;
    if (asked->start.count > 0) memcpy(proof->bounds, asked->start.data, asked->start.count);
    if (asked->end.count > 0) memcpy(end, asked->end.data, asked->end.count);
    proof->group = group->id;
    proof->range.start = bytes_make(proof->bounds, asked->start.count);
    proof->range.end = bytes_make(end, asked->end.count);
    restart(proof, &group->state, group->state.group.revision);
    return proof;
}

static bool is_for(const struct proof *proof, const struct fetch *asked)
{
    return proof->group == asked->group && bytes_equal(proof->range.start, asked->start) &&
           bytes_equal(proof->range.end, asked->end);
}

/* Returns the revision up to which a complete proof rules out changes after last_change. */
static uint64_t proven_last(const struct proof_findings *found)
{
    return TL_MIN(found->begun, found->next_change - 1);
}

bool proof_begin(const struct node_group *group, struct node_fetch *fetch)
{
    uint64_t gap_last = history_first(group->state.history) - 1;
    if (fetch->query.position >= gap_last) return false;

    struct proof **first = &group->node->fetches.proofs, **at = first;
    while (*at != NULL && !is_for(*at, &fetch->query)) at = &(*at)->next;
    struct proof *proof = *at != NULL ? *at : create(group, &fetch->query);
    *at = proof->next;
    proof->next = *first;
    *first = proof;

    if (proof->found.has_read_rows && proven_last(&proof->found) < gap_last)
        restart(proof, &group->state, group->state.group.revision);
    proof->fetches_count++;
    fetch->proof = proof;
    return true;
}

void proofs_trim(struct node *node, uint32_t unused_max)
{
    uint32_t unused_count = 0;
    for (struct proof **at = &node->fetches.proofs, *proof; (proof = *at) != NULL;) {
        if (proof->fetches_count > 0 || ++unused_count <= unused_max) {
            at = &proof->next;
            continue;
        }
        *at = proof->next;
        buf_release(proof->seen);
        free(proof);
    }
}

void proofs_invalidate(const struct node_group *group)
{
    for (struct proof *proof = group->node->fetches.proofs; proof != NULL; proof = proof->next) {
        if (proof->group == group->id) proof->found.is_invalid = true;
    }
}

void proof_end(struct node *node, struct node_fetch *fetch)
{
    struct proof *proof = TL_TAKE(&fetch->proof);
    if (--proof->fetches_count == 0) proofs_trim(node, UNUSED_PROOFS_MAX);
}

/* ---- the search for changes ---- */

/* Records a change of the range. `key` is empty unless the change is a put whose row is known.
 * `replaced` is the revision whose event has that row as its previous row, or 0. The same change
 * may be recorded repeatedly. */
static void note(struct proof *proof, uint64_t revision, struct bytes key, uint64_t replaced)
{
    struct proof_findings *found = &proof->found;
    if (revision > found->gap_last) {
        found->next_change = TL_MIN(found->next_change, revision);
        return;
    }
    if (revision < found->last_change) return;

    if (revision > found->last_change) {
        found->last_change = revision;
        found->key_bytes = key.count <= sizeof proof->key ? key.count : 0;
        if (found->key_bytes > 0) memcpy(proof->key, key.data, key.count);
    } else if (!bytes_equal(key, bytes_make(proof->key, found->key_bytes))) {
        found->key_bytes = 0;
    }
    found->replaced = replaced;
}

void proof_note_row(struct proof *proof, struct bytes key, uint64_t revision)
{
    note(proof, revision, key, 0);
}

static void note_event(struct proof *proof, const struct event *event)
{
    const struct bytes no_key = {};
    note(proof, event->revision, no_key, 0);
    if (event->previous.count == 0 && !event->is_previous_dropped) return;

    struct row_header previous;
    if (!event->is_previous_dropped && row_decode(event->previous, true, &previous) == TL_OK) {
        note(proof, previous.revision, event->key, event->revision);
    } else if (!proof->found.has_read_rows) {
        note(proof, proof->found.gap_last, no_key, 0); /* the row may have had any revision */
    }
}

/* Examines the events in (*position, last] and advances *position. Returns false if limit_ns is
 * reached first. */
static bool examine(struct node *node, struct proof *proof, struct history *history,
                    uint64_t *position, uint64_t last, uint64_t limit_ns)
{
    if (*position >= last) return true;
    struct history_cursor cursor = history_seek(history, *position);
    uint32_t count = 0;
    for (struct event event; history_next(&cursor, &event) && event.revision <= last; count++) {
        if (event.revision > *position && count >= CLOCK_EVENTS) {
            if (node_monotonic_ns(node) >= limit_ns) return false;
            count = 0;
        }
        *position = event.revision;
        node->metrics.watch_proof_items_count++;
        if (event_filter_has_key(&proof->range, event.key)) note_event(proof, &event);
    }
    *position = last;
    return true;
}

/* Examines the new events of the history. Returns false if limit_ns is reached first. */
static bool examine_events(struct node_group *group, struct proof *proof, uint64_t limit_ns)
{
    return examine(group->node, proof, group->state.history, &proof->found.events_last,
                   group->state.group.revision, limit_ns);
}

/* Extends the examined deletions up to the end of the gap, and down to `position`. Returns false if
 * limit_ns is reached first. */
static bool examine_deletions(struct node_group *group, struct proof *proof, uint64_t position,
                              uint64_t limit_ns)
{
    struct proof_findings *found = &proof->found;
    struct history *deletions = group->state.deletions;
    if (found->deletions_last + 1 < history_first(deletions))
        found->deletions_after = found->deletions_last = position;
    if (!examine(group->node, proof, deletions, &found->deletions_last, found->gap_last, limit_ns))
        return false;
    if (position >= found->deletions_after) return true;

    if (position < found->lower_after || position > found->lower_last)
        found->lower_after = found->lower_last = position;
    if (!examine(group->node, proof, deletions, &found->lower_last, found->deletions_after,
                 limit_ns))
        return false;
    found->deletions_after = found->lower_after;
    return true;
}

/* Adapts the proof to the present history, and to a fetch at `position`. */
static void adapt(struct proof *proof, const struct kv_state *state, uint64_t position)
{
    struct proof_findings *found = &proof->found;
    uint64_t gap_last = history_first(state->history) - 1;
    if (found->events_last < gap_last) {
        found->events_last = gap_last;
        if (!found->has_read_rows) found->gap_last = gap_last;
    }

    bool is_too_old = found->has_read_rows && position >= proven_last(found);
    if (found->is_invalid || is_too_old || found->next_change <= found->gap_last) {
        restart(proof, state, state->group.revision);
    }
}

bool proof_is_refuted(const struct node_fetch *fetch)
{
    const struct proof_findings *found = &fetch->proof->found;
    return found->last_change > fetch->query.position + (found->key_bytes > 0 ? 1 : 0);
}

/* ---- the result ---- */

/* Finds the row that last_change has written, or a newer row of its key. */
static enum tl_err find_row(struct node_group *group, const struct proof *proof, struct bytes key,
                            struct bytes *out_row)
{
    uint64_t replaced = proof->found.replaced;
    if (replaced == 0) return node_group_get_row(group, key, out_row);
    if (replaced < history_first(group->state.history)) return TL_ERR_NOT_FOUND;

    struct history_cursor cursor = history_seek(group->state.history, replaced - 1);
    for (struct event event; history_next(&cursor, &event) && event.revision == replaced;) {
        *out_row = event.previous;
        if (bytes_equal(event.key, key)) return TL_OK;
    }
    return TL_ERR_NOT_FOUND;
}

/* Rebuilds the event of last_change, which is a single put. Returns TL_ERR_NOT_FOUND if its row
 * is no longer where the proof has seen it. */
static enum tl_err rebuild_event(struct node_group *group, const struct node_fetch *fetch,
                                 struct bytes *out_events)
{
    const struct proof *proof = fetch->proof;
    const struct event_filter filter = fetch_filter(&fetch->query);
    struct event event = {.revision = proof->found.last_change,
                          .key = bytes_make(proof->key, proof->found.key_bytes)};
    enum tl_err err = find_row(group, proof, event.key, &event.row);
    if (err != TL_OK) return err;

    struct row_header header;
    if (row_decode(event.row, true, &header) != TL_OK || header.revision != event.revision ||
        !row_value_is_valid(event.row, &header)) {
        return TL_ERR_NOT_FOUND;
    }
    if (filter.has_previous && header.version > 1) return TL_ERR_COMPACTED;
    uint64_t replaced = proof->found.replaced;
    bool is_hidden =
        replaced != 0 && (replaced <= group->state.group.compacted_revision ||
                          history_hides_previous(group->state.history, event.key, replaced));
    if (is_hidden && !filter.has_no_values) return TL_ERR_COMPACTED;
    if (fetch->query.is_probe) return TL_OK;

    if (filter.has_no_values) event.row.count -= header.value_bytes;
    struct buf *events = node_reset_events(group->node);
    event_write(events, &event);
    *out_events = buf_bytes(events);
    return TL_OK;
}

enum tl_err proof_step(struct node_group *group, struct node_fetch *fetch, uint64_t limit_ns,
                       struct fetch_result *out_result)
{
    const struct kv_state *state = &group->state;
    struct proof *proof = fetch->proof;
    struct proof_findings *found = &proof->found;
    uint64_t position = fetch->query.position;
    if (position + 1 >= history_first(state->history))
        return node_group_fetch_events(group, &fetch->query, out_result);
    if (position + 1 < history_first(state->deletions)) return TL_ERR_COMPACTED;

    bool had_read_rows = found->has_read_rows;
    adapt(proof, state, position);
    bool is_current = !proof_is_refuted(fetch) &&
                      (found->has_read_rows || examine_events(group, proof, limit_ns)) &&
                      examine_deletions(group, proof, position, limit_ns);
    /* If adapt() has restarted a complete proof, no rows were prefetched for this step. */
    if (is_current && !had_read_rows && !proof_is_refuted(fetch)) {
        bool is_done;
        enum tl_err err = node_group_fetch(group, fetch, limit_ns, out_result, &is_done);
        if (err != TL_OK) return err;
        found->has_read_rows = is_done;
    }

    uint64_t first = history_first(state->history);
    if (found->last_change >= first) restart(proof, state, first - 1);
    if (proof_is_refuted(fetch)) return TL_ERR_COMPACTED;
    if (!is_current || !found->has_read_rows || position >= proven_last(found)) return TL_ERR_BUSY;

    *out_result = (struct fetch_result){.applied = state->group.index,
                                        .revision = proven_last(found),
                                        .time_us = state->group.time_us,
                                        .has_events = true};
    if (found->last_change <= position) return TL_OK;

    enum tl_err err = rebuild_event(group, fetch, &out_result->rows);
    if (err != TL_ERR_NOT_FOUND) return err;
    /* The row has been replaced, so it may be the previous row of a later event. */
    if (!examine_events(group, proof, limit_ns)) return TL_ERR_BUSY;
    if (proof_is_refuted(fetch)) return TL_ERR_COMPACTED;
    err = rebuild_event(group, fetch, &out_result->rows);
    return err == TL_ERR_NOT_FOUND ? TL_ERR_COMPACTED : err;
}
