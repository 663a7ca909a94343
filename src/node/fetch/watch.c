/* watch.c - watches, which deliver the changes (events) in a key range to a client.
 *
 * Each event is delivered once, in the order of its Raft group's revisions, and the events of one
 * revision are delivered together. Events are not queued per watch. Instead a watch has one "part"
 * for each Raft group that it covers, and the part stores its position: the last revision that it
 * has processed. A part is in one of three states:
 *
 *   BEHIND   There may be events after its position. It reads them from the local replica's
 *            history of recent events, and passes them to the on_events callback. If that history
 *            is unusable or lacks the next revision, it fetches them from a peer. All replicas have
 *            the same events for a revision, because they apply only committed entries.
 *   IDLE     It has read the whole local history. It becomes BEHIND when an event in its key range
 *            is applied, or when the local history can no longer rule out such an event.
 *   WAITING  This node has no up-to-date replica, and knows of no revision after the position. The
 *            part becomes BEHIND when the leader's status message (peers/reports.c) announces a
 *            newer revision, or when the local history becomes usable.
 *
 * Invariants:
 *   1. an IDLE part has no undelivered event up to its group's `dispatched`, the last revision
 *      whose events have been compared with the key ranges of the IDLE parts.
 *   2. a position never decreases.
 *   3. a watch is in the list `ready` if and only if it has an error to report, or it has a BEHIND
 *      part, its client wants more events, and it is not waiting for a peer's reply.
 */

#include "fetch.h"

#include "trilith/base/alloc.h"

/* The local replica counts as an up-to-date source of watch events if it had caught up with its
 * leader at most this long ago. */
#define CURRENT_AGE_MS 1000u
#define LEADERLESS_NS 3000000000ull
#define CHECK_NS 50000000ull
#define FETCHES_MAX 256u
#define CHECKED_PARTS_MAX 1024u /* the work of one check_stalled() */
/* The work that watches may do in one iteration of the event loop, about a millisecond. One unit is
 * the cost of inspecting one watch event. */
#define TURN_WORK 16384
/* The share of TURN_WORK that is used by updating one watch's state for one Raft group. */
#define PART_WORK 16
/* The share of an event loop iteration's work budget (TURN_WORK) that is used by sending one
 * message to a watching client. */
#define MESSAGE_WORK 128
#define BYTES_PER_WORK 16u

enum part_state { PART_BEHIND, PART_IDLE, PART_WAITING };

struct watch_part {
    struct node_watch *watch;
    raft_group group;
    enum part_state state;
    uint64_t position;
    /* The watched key range. While the watch has no undelivered events in this Raft group, the
     * range is in the group's interval tree, which finds the watches of a changed key. */
    struct interval interval;
    /* The links in the group's list of watches that wait for the leader to report a newer
     * revision. */
    struct watch_part *next;
    struct watch_part *previous;
};

struct watch_fetch {
    struct node_fetch request;
    struct node *node;
    struct watch_part *part;
};

TL_LIST_DEFINE(watch_list, node_watch);
TL_LIST_DEFINE(part_list, watch_part);

static struct group_watches *watches_of(struct node *node, const struct watch_part *part)
{
    return &node->watches.groups[part->group];
}

static uint32_t bit_of(const struct watch_part *part)
{
    return 1u << (part - part->watch->parts);
}

/* ---- the states of a watch and of its parts, one per Raft group ---- */

/* Moves the watch to the list `ready` if it has ended or can be served, and otherwise to the list
 * `others`. */
static void relist(struct node *node, struct node_watch *watch)
{
    bool can_be_served = watch->is_wanted && watch->behind != 0 && watch->fetch == NULL;
    bool is_ready = watch->outcome != TL_OK || can_be_served;
    if (is_ready == watch->is_ready) return;
    watch_list_remove(watch->is_ready ? &node->watches.ready : &node->watches.others, watch);
    watch_list_push(is_ready ? &node->watches.ready : &node->watches.others, watch);
    watch->is_ready = is_ready;
}

static void make_behind(struct node *node, struct watch_part *part)
{
    struct group_watches *watches = watches_of(node, part);
    if (part->state == PART_IDLE) {
        interval_remove(&watches->idle, &part->interval);
        /* Skip ahead: no key in the watched range changed up to revision `dispatched`, or the watch
         * would have been woken earlier. */
        part->position = TL_MAX(part->position, watches->dispatched);
    } else if (part->state == PART_WAITING) {
        part_list_remove(&watches->waiting, part);
        watches->waiting_count--;
    }
    part->state = PART_BEHIND;
    part->watch->behind |= bit_of(part);
    relist(node, part->watch);
    node->watches.work_left -= PART_WORK;
}

static void make_idle(struct node *node, struct watch_part *part)
{
    struct group_watches *watches = watches_of(node, part);
    TL_ASSERT(part->state == PART_BEHIND);
    /* (1) Only changes after revision `dispatched` wake an idle watch, so the watch must already
     * have processed the earlier ones. */
    TL_ASSERT(part->position >= watches->dispatched);
    part->state = PART_IDLE;
    part->watch->behind &= ~bit_of(part);
    interval_insert(&watches->idle, &part->interval);
}

static void make_waiting(struct node *node, struct watch_part *part)
{
    struct group_watches *watches = watches_of(node, part);
    TL_ASSERT(part->state == PART_BEHIND);
    part->state = PART_WAITING;
    part->watch->behind &= ~bit_of(part);
    part_list_push(&watches->waiting, part);
    watches->waiting_count++;
}

static void end_fetch(struct node *node, struct node_watch *watch)
{
    free(TL_TAKE(&watch->fetch));
    node->watches.fetches_count--;
}

static void forget(struct node *node, struct node_watch *watch)
{
    if (watch->fetch != NULL) {
        node_fetch_cancel(node, &watch->fetch->request);
        end_fetch(node, watch);
    }
    for (uint32_t i = 0; i < watch->groups_count; i++) {
        make_behind(node, &watch->parts[i]);
        watches_of(node, &watch->parts[i])->parts_count--;
    }
    watch_list_remove(watch->is_ready ? &node->watches.ready : &node->watches.others, watch);
    free(TL_TAKE(&watch->parts));
    node->metrics.watches_count--;
}

static void end_later(struct node *node, struct node_watch *watch, enum tl_err err)
{
    if (watch->outcome == TL_OK) watch->outcome = err;
    relist(node, watch);
}

/* Ends the watches that cover any of the Raft groups in the bit mask `groups`; bit n is group n. */
static void end_watches_of(struct node *node, uint64_t groups, enum tl_err err)
{
    const struct watch_list *lists[] = {&node->watches.ready, &node->watches.others};
    for (size_t i = 0; i < TL_COUNT_OF(lists); i++) {
        for (struct node_watch *watch = lists[i]->first, *next; watch != NULL; watch = next) {
            next = watch->next;
            uint64_t own = ((UINT64_C(1) << watch->groups_count) - 1) << watch->first_group;
            if ((own & groups) != 0) end_later(node, watch, err);
        }
    }
}

/* ---- the source of a group's watch events ---- */

struct history *node_history(const struct node *node, raft_group id)
{
    const struct node_group *group = node_find_group(node, id);
    return group != NULL && !node_group_is_damaged(group) ? group->state.history : NULL;
}

struct history *node_deletions(const struct node *node, raft_group id)
{
    return node_history(node, id) != NULL ? node_find_group(node, id)->state.deletions : NULL;
}

static uint64_t applied_revision(const struct node *node, raft_group id)
{
    return node_find_group(node, id)->state.group.revision;
}

/* Decides whether the watches of a group learn of changes from this node's replica or from the
 * leader's status messages. Returns false if neither source has been up to date for LEADERLESS_NS;
 * the watches must then end, because they might never get another event. */
static bool check_source(struct node *node, raft_group id)
{
    struct group_watches *watches = &node->watches.groups[id];
    const struct node_group *group = node_find_route(node, id);
    const struct received_report *report = &group->report;
    bool has_history = node_history(node, id) != NULL && !group->replica.is_muted &&
                       node_group_has_caught_up(group);
    uint64_t age_ms = has_history ? node_group_age_ms(group) : UINT64_MAX;
    watches->is_local = age_ms < CURRENT_AGE_MS || (has_history && !node_is_sharded(node));
    if (!watches->is_local) node_pace_need(node, report->from);
    if (age_ms < CURRENT_AGE_MS) {
        uint64_t age_ns = TL_MIN(age_ms * 1000000, node->now_ns);
        watches->current_ns = TL_MAX(watches->current_ns, node->now_ns - age_ns);
    } else if (report->content.can_lose >= 0) {
        watches->current_ns = TL_MAX(watches->current_ns, TL_MIN(report->current_ns, node->now_ns));
    }
    return node->now_ns < watches->current_ns + LEADERLESS_NS;
}

/* A watch whose client does not read falls back in the history without being served. Examines the
 * positions of some watches, and moves these to the end of their list, so that all get a turn. */
static void check_stalled(struct node *node)
{
    struct watch_list *others = &node->watches.others;
    const struct node_watch *first = others->first;
    if (first == NULL || node->histories.extra_bytes == 0) return;
    uint32_t count = 0;
    do {
        struct node_watch *watch = others->first;
        watch_list_remove(others, watch);
        watch_list_push(others, watch);
        count++;
        for (uint32_t i = 0; i < watch->groups_count; i++) {
            if ((watch->behind >> i & 1) == 0) continue;
            node_note_history_read(node, watch->parts[i].group, watch->parts[i].position);
            count++;
        }
    } while (others->first != first && count < CHECKED_PARTS_MAX);
}

static void check_sources(struct node *node)
{
    if (node->now_ns < node->watches.check_ns) return;
    node->watches.check_ns = node->now_ns + CHECK_NS;
    check_stalled(node);
    uint64_t leaderless = 0;
    for (raft_group id = 1; id < NODE_GROUPS_MAX; id++) {
        if (node->watches.groups[id].parts_count == 0 || check_source(node, id)) continue;
        leaderless |= UINT64_C(1) << id;
    }
    enum tl_err err = node_admit_request(node);
    if (err != TL_OK) end_watches_of(node, UINT64_MAX, err);
    if (leaderless != 0) end_watches_of(node, leaderless, TL_ERR_NO_LEADER);
}

/* Returns the local replica's history of key changes if the group's watches are fed from it, and
 * otherwise NULL. */
static struct history *followed_history(const struct node *node, raft_group id)
{
    return node->watches.groups[id].is_local ? node_history(node, id) : NULL;
}

/* ---- waking watches that may have new events ---- */

/* Schedules all idle watches of a group to look for new events. Returns false if the work budget
 * for this iteration of the event loop runs out first. */
static bool wake_all_idle(struct node *node, struct group_watches *watches)
{
    while (watches->idle != NULL) {
        if (node->watches.work_left <= 0) return false;
        make_behind(node, TL_CONTAINER_OF(watches->idle, struct watch_part, interval));
    }
    return true;
}

/* Wakes the idle watches of the keys that have changed up to revision `last`. Returns false if the
 * work budget runs out first. The next call repeats the interrupted revision. The events of the
 * first revision are therefore free, or else a long one would use up every budget. */
static bool wake_by_events(struct node *node, struct group_watches *watches,
                           struct history *history, uint64_t last)
{
    uint64_t first = watches->dispatched + 1;
    struct history_cursor cursor = history_seek(history, watches->dispatched);
    struct event event;
    while (watches->idle != NULL && history_next(&cursor, &event) && event.revision <= last) {
        watches->dispatched = event.revision - 1;
        if (event.revision > first) node->watches.work_left -= 2;
        for (struct interval *found; (found = interval_find(watches->idle, event.key)) != NULL;) {
            if (node->watches.work_left <= 0) return false;
            make_behind(node, TL_CONTAINER_OF(found, struct watch_part, interval));
        }
    }
    return true;
}

static bool wake_idle(struct node *node, raft_group id)
{
    struct group_watches *watches = &node->watches.groups[id];
    struct history *history = followed_history(node, id);
    if (history == NULL) return wake_all_idle(node, watches);
    uint64_t last = applied_revision(node, id);
    if (last <= watches->dispatched) return true;
    bool has_gap = watches->dispatched + 1 < history_first(history);
    if (has_gap ? !wake_all_idle(node, watches) : !wake_by_events(node, watches, history, last)) {
        return false;
    }
    watches->dispatched = last;
    return true;
}

/* Wakes the watches that had nowhere to get the group's events from, if the leader has reported a
 * newer revision or the local replica's history of changes is usable. The history is tested on
 * every call, because it can become unusable and usable again (through damage and repair) between
 * two periodic runs of check_source(). */
static void wake_waiting(struct node *node, raft_group id)
{
    struct group_watches *watches = &node->watches.groups[id];
    uint64_t reported = node_find_route(node, id)->report.content.revision;
    if (reported > watches->reported || followed_history(node, id) != NULL) {
        watches->reported = TL_MAX(watches->reported, reported);
        watches->recheck_count = watches->waiting_count;
    }
    watches->recheck_count = TL_MIN(watches->recheck_count, watches->waiting_count);
    for (; watches->recheck_count > 0 && node->watches.work_left > 0; watches->recheck_count--) {
        make_behind(node, watches->waiting.first);
    }
}

/* ---- delivering events to watches that lag ---- */

/* Suspends the watch and returns true if its owner cannot accept events of this size now. */
static bool maybe_suspend(struct node *node, struct node_watch *watch, size_t events_bytes)
{
    if (watch->is_blocked == NULL || !watch->is_blocked(watch, events_bytes)) return false;
    node->watches.work_left -= PART_WORK + (int64_t)(events_bytes / BYTES_PER_WORK);
    watch->is_wanted = false;
    relist(node, watch);
    return true;
}

/* Advances the watch to revision `position` in one of its Raft groups, and delivers the watch
 * events, if any. The callbacks may close the watch. */
static void advance(struct node *node, struct watch_part *part, uint64_t position,
                    struct bytes events)
{
    struct node_watch *watch = part->watch;
    TL_ASSERT(position >= part->position); /* (2) a watch never goes back to an earlier revision */
    part->position = position;
    if (events.count > 0) watch->is_wanted = false;
    relist(node, watch);
    if (events.count == 0) {
        if (watch->on_skipped != NULL) watch->on_skipped(watch);
        return;
    }
    node->watches.work_left -= MESSAGE_WORK + (int64_t)(events.count / BYTES_PER_WORK);
    node->metrics.watch_messages_count++;
    watch->on_events(watch, part->group - watch->first_group, events);
}

static void on_fetched(struct node_fetch *fetch, enum tl_err err, const struct fetch_result *result)
{
    struct watch_fetch *asked = TL_CONTAINER_OF(fetch, struct watch_fetch, request);
    struct node *node = asked->node;
    struct watch_part *part = asked->part;
    end_fetch(node, part->watch);
    if (err != TL_OK) {
        bool is_silent = err == TL_ERR_TIMEOUT || err == TL_ERR_NO_QUORUM;
        end_later(node, part->watch, is_silent ? TL_ERR_NO_LEADER : err);
    } else if (part->watch->outcome == TL_OK &&
               !maybe_suspend(node, part->watch, result->rows.count)) {
        advance(node, part, result->revision, result->rows);
    }
}

/* Starts fetching a watch's next events in one Raft group from a peer. Returns false if the fetch
 * cannot start now and must be retried later. */
static bool fetch_events(struct node *node, struct watch_part *part)
{
    struct node_watch *watch = part->watch;
    if (node->watches.fetches_count == FETCHES_MAX) return false;
    watch->fetch = xmalloc(sizeof *watch->fetch);
    node->watches.fetches_count++;
    *watch->fetch = (struct watch_fetch){.node = node, .part = part};
    watch->fetch->request = (struct node_fetch){
        .query = fetch_of_events(part->group, &watch->filter, part->position),
        .deadline_ns = node->now_ns + LEADERLESS_NS,
        .awaits_leader = true,
        .on_done = on_fetched,
    };
    if (node_fetch(node, &watch->fetch->request) == TL_OK) return true;
    end_fetch(node, watch); /* check_sources() ends the watch if fetching keeps failing */
    return false;
}

struct buf *node_reset_events(struct node *node)
{
    struct buf **events = &node->watches.events;
    if (*events == NULL) *events = buf_create(HISTORY_READ_BYTES_MAX);
    (*events)->count = 0;
    return *events;
}

/* Delivers a watch's next events in one Raft group, or starts fetching them from a peer. Returns
 * false if no progress is possible in this iteration of the event loop. */
static bool serve_part(struct node *node, struct watch_part *part)
{
    struct group_watches *watches = watches_of(node, part);
    struct history *history = followed_history(node, part->group);
    node->watches.work_left -= PART_WORK;
    if (history == NULL) {
        if (watches->reported > part->position) return fetch_events(node, part);
        make_waiting(node, part);
        return true;
    }

    uint64_t last = applied_revision(node, part->group);
    uint64_t position = part->position;
    struct buf *events = node_reset_events(node);
    uint32_t checked_count = 0;
    if (position < last) {
        node_note_history_read(node, part->group, position);
        enum tl_err err = history_read(history, &part->watch->filter, position, last, events,
                                       &position, &checked_count);
        node->watches.work_left -= checked_count;
        if (err != TL_OK) return fetch_events(node, part);
        if (maybe_suspend(node, part->watch, events->count)) return true;
    }

    /* Waking a group's idle watches can take several iterations of the event loop (is_waking). No
     * watch may become idle meanwhile, or there might always be another one to wake. */
    bool may_be_idle = position >= TL_MAX(last, watches->dispatched) && !watches->is_waking;
    bool has_moved = position > part->position;
    part->position = position;
    if (may_be_idle) make_idle(node, part);
    advance(node, part, position, buf_bytes(events));
    return has_moved || may_be_idle || checked_count > 0;
}

/* Serves the watch in the next of its Raft groups that may have undelivered events, in round-robin
 * order. Returns false if no progress is possible in this iteration of the event loop. */
static bool serve(struct node *node, struct node_watch *watch)
{
    do {
        watch->turn = (watch->turn + 1) % watch->groups_count;
    } while ((watch->behind >> watch->turn & 1) == 0);
    return serve_part(node, &watch->parts[watch->turn]);
}

/* Delivers events or errors to the watches that are ready, until the work budget is used up.
 * Returns true if more watches could be served without waiting. */
static bool serve_ready(struct node *node)
{
    struct node_watches *watches = &node->watches;
    uint64_t stuck_count = 0; /* the number of consecutive watches that made no progress */
    while (watches->ready.first != NULL && stuck_count < node->metrics.watches_count) {
        struct node_watch *watch = watches->ready.first;
        if (watches->work_left <= 0) return stuck_count == 0;

        if (watch->outcome != TL_OK) {
            watches->work_left -= MESSAGE_WORK;
            forget(node, watch);
            watch->on_end(watch, watch->outcome);
            continue;
        }
        if (maybe_suspend(node, watch, 0)) continue;

        watch_list_remove(&watches->ready, watch);
        watch_list_push(&watches->ready, watch);
        watches->serving = watch;
        stuck_count = serve(node, watch) ? 0 : stuck_count + 1;
        if (watches->serving != NULL) relist(node, watch);
    }
    return false;
}

static int64_t turn_work(const struct node *node)
{
    return (int64_t)TL_MAX(node_limit(node, TURN_WORK), 2u * PART_WORK);
}

void node_watches_step(struct node *node)
{
    struct node_watches *watches = &node->watches;
    watches->has_more = false;
    if (node->metrics.watches_count == 0) return;
    check_sources(node);
    watches->work_left = turn_work(node);
    for (raft_group id = 1; id < NODE_GROUPS_MAX; id++) {
        struct group_watches *group = &watches->groups[id];
        if (group->parts_count == 0) continue;
        group->is_waking = !wake_idle(node, id);
        wake_waiting(node, id);
        watches->has_more |= group->is_waking || group->recheck_count > 0;
    }
    watches->work_left = turn_work(node);
    watches->has_more |= serve_ready(node);
}

uint64_t node_watches_deadline(const struct node *node)
{
    if (node->metrics.watches_count == 0) return NODE_NEVER;
    return node->watches.has_more ? node->now_ns : node->watches.check_ns;
}

void node_watches_close(struct node *node)
{
    end_watches_of(node, UINT64_MAX, TL_ERR_STOPPING);
    for (struct node_watch *watch; (watch = node->watches.ready.first) != NULL;) {
        forget(node, watch);
        watch->on_end(watch, watch->outcome);
    }
    buf_release(TL_TAKE(&node->watches.events));
}

/* ---- functions for the owner of a watch ---- */

enum tl_err node_watch_open(struct node *node, struct node_watch *watch, const uint64_t *positions)
{
    node_enter(node);
    enum tl_err err = node_admit_request(node);
    if (err != TL_OK) return err;
    if (node->metrics.watches_count == NODE_WATCHES_MAX) return TL_ERR_FULL;
    TL_ASSERT(watch->first_group >= 1 && watch->groups_count >= 1);
    TL_ASSERT(watch->first_group + watch->groups_count <= node->routes_count);

    watch->parts = xcalloc(watch->groups_count, sizeof watch->parts[0]);
    watch->behind = (uint32_t)((UINT64_C(1) << watch->groups_count) - 1);
    watch->turn = 0;
    watch->is_wanted = watch->is_ready = false;
    watch->outcome = TL_OK;
    watch->fetch = NULL;

    for (uint32_t i = 0; i < watch->groups_count; i++) {
        struct watch_part *part = &watch->parts[i];
        *part = (struct watch_part){
            .watch = watch,
            .group = watch->first_group + i,
            .position = positions[i],
            .interval = {.range = &watch->filter, .priority = prng_next(&node->watches.prng)},
        };
        if (watches_of(node, part)->parts_count++ > 0) continue;
        watches_of(node, part)->current_ns = node->now_ns;
        /* Choose where the group's events come from. The result only tells whether the time since
         * current_ns has become too long, and current_ns was just set. */
        (void)check_source(node, part->group);
    }

    watch_list_push(&node->watches.others, watch);
    node->metrics.watches_count++;
    return TL_OK;
}

bool node_watch_resume(struct node *node, struct node_watch *watch)
{
    TL_ASSERT(watch->parts != NULL);
    watch->is_wanted = true;
    relist(node, watch);
    return watch->is_ready;
}

uint64_t node_watch_position(const struct node *node, const struct node_watch *watch,
                             uint32_t place)
{
    TL_ASSERT(watch->parts != NULL && place < watch->groups_count);
    const struct watch_part *part = &watch->parts[place];
    if (part->state != PART_IDLE) return part->position;
    /* (1) No key in an idle watch's range has changed up to revision `dispatched`, so the watch has
     * in effect reached that revision. */
    return TL_MAX(part->position, node->watches.groups[part->group].dispatched);
}

void node_watch_close(struct node *node, struct node_watch *watch)
{
    if (watch->parts == NULL) return;
    if (node->watches.serving == watch) node->watches.serving = NULL;
    forget(node, watch);
}
