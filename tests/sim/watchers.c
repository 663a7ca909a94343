/* watchers.c - clients that watch a key or a range on any node, and the checks of their events.
 *
 * A watcher keeps its positions when its watch ends, and resumes from them on another node. If its
 * events were compacted, and sometimes at random, it restarts with another range. These invariants
 * are checked:
 *
 *   93  a watch receives the model's events of each group once, in order, and in whole revisions,
 *       but no value whose purge its node has applied
 *   94  its position never decreases, and never passes an event that it has not received
 *   95  it ends only with a documented error, and is not compacted while the events must exist,
 *       or while the replicas must be able to prove that it misses none
 *   96  it does not stall: it ends on an isolated node, and catches up in a recovered cluster
 *
 * A node may apply an entry before the reference model has it. So the callbacks only record the
 * events, and watchers_observe() checks them after the node's event loop iteration.
 */

#include "sim_internal.h"

#include <inttypes.h>
#include <stdlib.h>

#define STEP_MEAN_NS (150 * SIM_MS)
#define MOVE_PPM 30000u /* the chance per step that a watcher closes its watch */
#define SLOW_MEAN_NS (400 * SIM_MS)
/* The time in which an isolated node must end its watches. A replica counts as up to date for a
 * second, and its watches end 3 s later. */
#define SILENT_NS (4500 * SIM_MS)
#define CUT_OFF_NS (2500 * SIM_MS)
/* The size limit of a table's history of events. A table keeps at least a quarter of the limit,
 * minus one segment. */
#define KEPT_BYTES (8u << 20)
#define TABLET_KEPT_BYTES (1u << 20)
/* The minimum size of the history of deleted keys that a group retains. */
#define DELETIONS_KEPT_BYTES (1u << 20)
#define SEGMENT_BYTES (128u << 10)

enum pace { PACE_IN_CALLBACK, PACE_PROMPT, PACE_SLOW, PACES_COUNT };

struct message {
    uint32_t place;
    struct buf *events;
    uint64_t position;  /* the revision that the watch had reached when it delivered the message */
    raft_index applied; /* what the node had applied of the group then; 0 without a replica */
    struct message *next;
};

struct watcher {
    struct sim *sim;
    uint32_t number;
    struct node_watch watch;
    uint8_t bounds[2][KEY_BYTES_MAX];
    enum pace pace;
    bool has_range;
    /* For each tablet, the revision up to which events were checked. */
    uint64_t positions[TABLETS_COUNT];
    /* Each tablet's revision when the cluster had recovered, which the watch must reach. */
    uint64_t goals[TABLETS_COUNT];
    /* The node that serves the watch; kept until the watch's end was checked. */
    struct sim_node *node;
    uint64_t watches_count;
    bool is_open;
    bool is_resumed;
    bool is_opened_at_rest;
    /* The error that ended the watch; TL_OK if the watch is running or its node has exited. */
    enum tl_err end;
    /* The time from which the watch's node counts as isolated: when the watch began, or the node
     * last got a frame, was paused or needed no peers. */
    uint64_t excused_ns;
    uint64_t installs_count;
    uint64_t proofs_count;
    struct message *messages;
};

static const struct model *model_of(const struct watcher *watcher, uint32_t place)
{
    return &watcher->sim->models[watcher->watch.first_group + place];
}

static void drop_messages(struct watcher *watcher)
{
    while (watcher->messages != NULL) {
        struct message *message = watcher->messages;
        watcher->messages = message->next;
        buf_release(message->events);
        free(message);
    }
}

/* Returns whether any disk has an altered log entry. Watches on any node may then receive events
 * that differ from the reference model. */
static bool has_altered_disk(const struct sim *sim)
{
    for (uint32_t i = 0; i < sim->swarm.nodes_count; i++) {
        if (sim->nodes[i].disk->is_altered) return true;
    }
    return false;
}

/* ---- checks of the events that watches deliver ---- */

/* Returns the first event from position *number on whose key the client watches, or NULL. */
static const struct model_event *next_selected(const struct watcher *watcher,
                                               const struct model *model, size_t *number)
{
    const struct event_filter *filter = &watcher->watch.filter;
    while (*number < model->events_count) {
        const struct model_event *event = &model->events[(*number)++];
        if (bytes_compare(event->key, filter->start) < 0) continue;
        if (filter->end.count == 0 || bytes_compare(event->key, filter->end) < 0) return event;
    }
    return NULL;
}

static bool is_same_row(const struct event_filter *filter, struct bytes row,
                        const struct model_version *version)
{
    struct row_header header;
    if (!version->exists) return row.count == 0;
    if (row_decode(row, !filter->has_no_values, &header) != TL_OK) return false;
    if (!model_has_header(version, &header)) return false;
    if (filter->has_no_values) return row.count == row_bytes(&header) - header.value_bytes;
    return bytes_equal(row_value(row, &header), buf_bytes(version->value));
}

static bool is_same_event(const struct event_filter *filter, const struct event *event,
                          const struct model_event *own, uint64_t position)
{
    if (own == NULL || event->revision != own->revision || !bytes_equal(event->key, own->key)) {
        return false;
    }
    if (event->is_expired != own->is_expired || event->is_previous_dropped) return false;

    /* An event that a proof rebuilds from the row has the expiry of a later touch. */
    struct model_version row = own->row;
    struct row_header header;
    if (event->revision == position + 1 && event->row.count > 0 &&
        row_decode(event->row, false, &header) == TL_OK && expiry_is_set(header.expiry)) {
        row.header.expiry = header.expiry;
    }
    if (!is_same_row(filter, event->row, &row)) return false;
    return filter->has_previous ? is_same_row(filter, event->previous, &own->previous)
                                : event->previous.count == 0;
}

static void fail(const struct watcher *watcher, int invariant, uint32_t place, const char *text,
                 uint64_t revision)
{
    sim_fail(watcher->sim,
             "[%d] group %" PRIu32 ": watcher %u on node %u, at %" PRIu64 ", %s %" PRIu64,
             invariant, watcher->watch.first_group + place, watcher->number, watcher->node->number,
             watcher->positions[place], text, revision);
}

/* Checks that a watch's position never decreases and skips no event (invariant 94). */
static void advance_position(struct watcher *watcher, uint32_t place, uint64_t position)
{
    if (position == watcher->positions[place]) return;
    const struct model *model = model_of(watcher, place);
    size_t number = model_events_after(model, watcher->positions[place]);
    const struct model_event *next = next_selected(watcher, model, &number);
    if (position < watcher->positions[place]) {
        fail(watcher, 94, place, "goes back to", position);
    } else if (position > model->revision) {
        fail(watcher, 94, place, "goes beyond the committed log, to", position);
    } else if (next != NULL && next->revision <= position) {
        fail(watcher, 94, place, "passes the events of revision", next->revision);
    }
    watcher->positions[place] = position;
}

/* Checks that a watch message has the expected events, in order and in whole revisions (invariant
 * 93). */
static void handle_message(struct watcher *watcher, const struct message *message)
{
    struct sim_counters *counters = &watcher->sim->result->counters;
    uint32_t place = message->place;
    const struct model *model = model_of(watcher, place);
    size_t number = model_events_after(model, watcher->positions[place]);
    struct reader reader = reader_make(buf_bytes(message->events));
    uint64_t last = 0;
    for (struct event event; event_next(&reader, &event); last = event.revision) {
        const struct model_event *expected = next_selected(watcher, model, &number);
        if (!is_same_event(&watcher->watch.filter, &event, expected, watcher->positions[place])) {
            fail(watcher, 93, place, "gets an event that is not the next, of", event.revision);
            return;
        }
        if (model_hides_event(model, &watcher->watch.filter, expected, message->applied))
            fail(watcher, 93, place, "gets a purged value of revision", event.revision);
        counters->watch_events++;
        counters->watch_events_expired += event.is_expired;
    }
    const struct model_event *next = next_selected(watcher, model, &number);
    if (reader.failed || last == 0 || (next != NULL && next->revision == last)) {
        fail(watcher, 93, place, "gets only a part of revision", last);
    }
    counters->watch_messages_full += message->events->count >= HISTORY_READ_BYTES;
    watcher->positions[place] = last;
    advance_position(watcher, place, message->position);
}

/* Returns whether the events after the watch's position are so recent that every replica which has
 * reached them must still have them, even after a restart or a snapshot. */
static bool is_kept_by_all(const struct watcher *watcher, uint32_t place)
{
    const struct sim *sim = watcher->sim;
    const struct model *model = model_of(watcher, place);
    uint64_t position = watcher->positions[place];
    size_t number = model_events_after(model, position);
    if (position == model->revision) return true;
    if (sim->swarm.history_bytes < SIM_HISTORY_AMPLE_BYTES) return false;
    uint64_t before_bytes =
        number < model->events_count ? model->events[number].bytes_before : model->events_bytes;
    uint64_t bytes = model->events_bytes - before_bytes + TL_MIN(before_bytes, SEGMENT_BYTES);
    uint64_t kept_bytes = sim_is_sharded(sim) ? TABLET_KEPT_BYTES : KEPT_BYTES;
    return bytes <= kept_bytes / 4 / sim->swarm.limits_divisor;
}

static bool is_kept_by_one(const struct watcher *watcher, uint32_t place, uint64_t revision)
{
    const struct sim *sim = watcher->sim;
    for (uint32_t i = 0; i < sim->swarm.nodes_count; i++) {
        uint64_t first = host_history_first(&sim->nodes[i], watcher->watch.first_group + place);
        if (sim->nodes[i].is_wanted && first <= revision) return true;
    }
    return false;
}

/* Returns whether a replica can prove that the watch misses nothing below its history: it knows
 * all deletions since the position, and has or can rebuild all events of the range. */
static bool is_provable(const struct watcher *watcher, uint32_t place)
{
    const struct model *model = model_of(watcher, place);
    uint64_t position = watcher->positions[place];
    size_t number = model_events_after(model, position);
    const struct model_event *next = next_selected(watcher, model, &number);
    if (next != NULL && next->revision == position + 1 && next->row.exists &&
        !(watcher->watch.filter.has_previous && next->previous.exists)) {
        next = next_selected(watcher, model, &number);
    }
    if (next != NULL && !is_kept_by_one(watcher, place, next->revision)) return false;

    uint64_t bytes = 0;
    for (size_t i = 0; i < model->events_count; i++) {
        if (!model->events[i].row.exists) bytes += EVENT_HEAD_BYTES + model->events[i].key.count;
    }
    return bytes <= DELETIONS_KEPT_BYTES / 2 / watcher->sim->swarm.limits_divisor;
}

/* Returns whether a purge hides one of the watch's next events. A list of purges that has
 * overflowed may hide further events. */
static bool meets_purge(const struct watcher *watcher, uint32_t place)
{
    const struct model *model = model_of(watcher, place);
    size_t number = model_events_after(model, watcher->positions[place]);
    for (const struct model_event *event; (event = next_selected(watcher, model, &number));) {
        if (!model_hides_event(model, &watcher->watch.filter, event, model->steps_count)) continue;
        watcher->sim->result->counters.versions.purged_events++;
        return true;
    }
    return model->lasting.exact_purges_count > PURGES_MAX;
}

/* Returns whether a watch may fail because its events were compacted. In a recovered cluster that
 * is not allowed while any replica has the events. */
static bool may_be_compacted(const struct watcher *watcher)
{
    const struct sim_counters *counters = &watcher->sim->result->counters;
    if (counters->items_damaged > 0) return true;
    /* A node with a full disk need not store its histories. */
    bool is_stored =
        counters->disks_near_full + counters->disks_full + counters->leaders_filled == 0;
    for (uint32_t place = 0; place < watcher->watch.groups_count; place++) {
        /* A Compact hides the values that were replaced up to its revision. */
        if (watcher->positions[place] < model_of(watcher, place)->compacted_revision) return true;
        if (meets_purge(watcher, place)) return true;
        if (is_stored && is_kept_by_all(watcher, place)) continue;
        if (is_stored && watcher->is_opened_at_rest && is_provable(watcher, place)) continue;
        if (!watcher->is_opened_at_rest ||
            !is_kept_by_one(watcher, place, watcher->positions[place] + 1))
            return true;
    }
    return false;
}

/* Checks that a watch has ended with a documented and justified error (invariant 95). */
static void handle_end(struct watcher *watcher)
{
    struct sim *sim = watcher->sim;
    struct sim_counters *counters = &sim->result->counters;
    enum tl_err err = watcher->end;
    bool is_valid = err == TL_OK;
    if (err == TL_ERR_COMPACTED) {
        is_valid = may_be_compacted(watcher);
        watcher->has_range = false;
        counters->watches_compacted++;
    } else if (err == TL_ERR_NO_LEADER) {
        is_valid = !watcher->is_opened_at_rest;
        counters->watches_leaderless++;
        counters->watches_cut_off += sim->now_ns > watcher->node->frame_ns + CUT_OFF_NS;
    } else if (err == TL_ERR_STOPPING || err == TL_ERR_DIVERGED || err == TL_ERR_OTHER_CLUSTER) {
        is_valid = !watcher->is_opened_at_rest;
    }
    if (!is_valid) {
        sim_fail(sim, "[95] watcher %u on node %u, at %" PRIu64 ", ends with %s without a reason",
                 watcher->number, watcher->node->number, watcher->positions[0], tl_err_name(err));
    }
    watcher->node = NULL;
}

static bool is_own_replica(void *context, raft_id id)
{
    const struct sim_node *node = context;
    return raft_id_is_same_store(node->id, id);
}

static bool needs_peers(const struct watcher *watcher)
{
    for (uint32_t place = 0; place < watcher->watch.groups_count; place++) {
        raft_group group = watcher->watch.first_group + place;
        if (!host_has(watcher->node, group)) return true;
        const struct raft_conf *conf = host_newest_conf(watcher->node, group);
        if (!conf_holds(conf, is_own_replica, watcher->node)) return true;
    }
    return false;
}

/* Checks that a watch on an isolated node ends instead of stalling (invariant 96). */
static void check_silence(struct watcher *watcher)
{
    struct sim *sim = watcher->sim;
    const struct sim_node *node = watcher->node;
    if (!needs_peers(watcher)) watcher->excused_ns = sim->now_ns;
    watcher->excused_ns =
        TL_MAX(watcher->excused_ns, TL_MAX(node->frame_ns, node->paused_until_ns));
    if (sim->now_ns <= watcher->excused_ns + SILENT_NS) return;
    sim_fail(sim, "[96] watcher %u stays on node %u, which has heard no other for %.1f s",
             watcher->number, node->number, (double)SILENT_NS / (double)SIM_S);
}

static void observe(struct watcher *watcher)
{
    struct sim *sim = watcher->sim;
    for (const struct message *at = watcher->messages; at != NULL; at = at->next) {
        handle_message(watcher, at);
    }
    drop_messages(watcher);
    if (!watcher->is_open) {
        handle_end(watcher);
        return;
    }
    const struct node *node = watcher->node->node;
    for (uint32_t place = 0; place < watcher->watch.groups_count; place++) {
        advance_position(watcher, place, node_watch_position(node, &watcher->watch, place));
    }
    check_silence(watcher);
    uint64_t installs_count = node_get_metrics(node)->snapshots_installed_count;
    sim->result->counters.watches_in_install += installs_count > watcher->installs_count;
    watcher->installs_count = installs_count;
    uint64_t proofs_count = node_get_metrics(node)->watch_proofs_count;
    sim->result->counters.watches_proven += proofs_count > watcher->proofs_count;
    watcher->proofs_count = proofs_count;
}

static void close_watch(struct watcher *watcher)
{
    if (watcher->is_open) node_watch_close(watcher->node->node, &watcher->watch);
    watcher->is_open = false;
    watcher->node = NULL;
    drop_messages(watcher);
}

void watchers_observe(struct sim *sim, const struct sim_node *node)
{
    for (uint32_t i = 0; i < sim->swarm.watchers_count && !sim->is_over; i++) {
        struct watcher *watcher = &sim->watchers[i];
        if (watcher->node != node) continue;
        if (has_altered_disk(sim) || node->has_failed) {
            close_watch(watcher);
        } else {
            observe(watcher);
        }
    }
}

/* ---- callbacks that record a watch's events and its end ---- */

static void push_resume(struct watcher *watcher)
{
    struct sim *sim = watcher->sim;
    bool is_slow = watcher->pace == PACE_SLOW && !sim->is_calm;
    const struct sim_event event = {.kind = EVENT_WATCH_RESUME,
                                    .node = watcher->node->number,
                                    .peer = watcher->number,
                                    .a = watcher->watches_count};
    uint64_t delay_ns = sim_exponential(&sim->timed_random, is_slow ? SLOW_MEAN_NS : SIM_MS);
    sim_push(sim, sim->now_ns + delay_ns, &event);
}

static bool resume(struct watcher *watcher)
{
    watcher->is_resumed = true;
    return node_watch_resume(watcher->node->node, &watcher->watch);
}

static void on_events(struct node_watch *watch, uint32_t place, struct bytes events)
{
    struct watcher *watcher = watch->context;
    struct sim *sim = watcher->sim;
    struct node *node = watcher->node->node;
    if (!watcher->is_resumed) fail(watcher, 93, place, "gets unrequested bytes:", events.count);
    watcher->is_resumed = false;
    struct message **at = &watcher->messages;
    while (*at != NULL) at = &(*at)->next;
    *at = malloc(sizeof **at);
    TL_ASSERT(*at != NULL);
    **at = (struct message){.place = place,
                            .events = buf_copy(events),
                            .position = node_watch_position(node, watch, place)};
    const struct group_state *state = node_applied_state(node, watch->first_group + place);
    if (state != NULL) (*at)->applied = state->index;
    sim_trace(sim, "watcher %u gets %zu bytes of g%" PRIu32 " up to %" PRIu64, watcher->number,
              events.count, watch->first_group + place, (*at)->position);
    if (!sim->is_calm && prng_chance(&sim->timed_random, 2000)) {
        node_watch_close(node, watch);
        watcher->is_open = false;
    } else if (watcher->pace == PACE_IN_CALLBACK) {
        (void)resume(watcher);
    } else {
        push_resume(watcher);
    }
}

static void on_end(struct node_watch *watch, enum tl_err err)
{
    struct watcher *watcher = watch->context;
    sim_trace(watcher->sim, "the watch of watcher %u ends: %s", watcher->number, tl_err_name(err));
    watcher->is_open = false;
    watcher->end = err;
    if (watcher->node->node == NULL || watcher->node->is_crashing) close_watch(watcher);
}

/* ---- what a watcher does ---- */

/* Most watchers begin at the present revision, and the others shortly or long before it. */
static uint64_t draw_position(struct sim *sim, const struct model *model)
{
    uint64_t written_count =
        model->revision - TL_MIN(model->revision, sim_is_sharded(sim) ? 0u : 1u);
    uint64_t dice = prng_below(&sim->timed_random, 4);
    uint64_t back_max = dice < 2 ? 0 : dice == 2 ? TL_MIN(written_count, 20u) : written_count;
    return model->revision - prng_below(&sim->timed_random, back_max + 1);
}

static void draw_range(struct watcher *watcher)
{
    struct sim *sim = watcher->sim;
    struct prng *prng = &sim->timed_random;
    struct node_watch *watch = &watcher->watch;
    *watch = (struct node_watch){.on_events = on_events, .on_end = on_end, .context = watcher};
    struct event_filter *filter = &watch->filter;
    filter->has_previous = prng_chance(prng, 500000);
    filter->has_no_values = prng_chance(prng, 300000);
    uint32_t key = (uint32_t)prng_below(prng, sim->swarm.keys_count);
    filter->start = bytes_make(watcher->bounds[0], workload_key(sim, key, watcher->bounds[0]));
    if (prng_chance(prng, 400000)) {
        event_filter_set_key(filter, filter->start, watcher->bounds[1]);
        watch->first_group = tablets_group_of(sim, key);
        watch->groups_count = 1;
    } else {
        uint32_t end = key + 1 + (uint32_t)prng_below(prng, SIM_KEYS_MAX);
        if (end < SIM_KEYS_MAX) {
            filter->end =
                bytes_make(watcher->bounds[1], workload_key(sim, end, watcher->bounds[1]));
        }
        if (prng_chance(prng, 500000)) filter->start = bytes_make(NULL, 0);
        watch->first_group = 1;
        watch->groups_count = sim->groups_count - 1;
    }
    for (uint32_t place = 0; place < watch->groups_count; place++) {
        watcher->positions[place] = draw_position(sim, model_of(watcher, place));
        watcher->goals[place] = model_of(watcher, place)->revision;
    }
    watcher->pace = (enum pace)prng_below(prng, PACES_COUNT);
}

static void count_opening(const struct watcher *watcher)
{
    struct sim_counters *counters = &watcher->sim->result->counters;
    uint64_t first = host_history_first(watcher->node, watcher->watch.first_group);
    counters->watches++;
    counters->watches_resumed += watcher->has_range;
    counters->watches_without_replica += first == UINT64_MAX;
    counters->watches_below_history += first != UINT64_MAX && watcher->positions[0] + 1 < first;
}

static void open_watch(struct watcher *watcher, struct sim_node *node)
{
    struct sim *sim = watcher->sim;
    if (!host_has_cluster(node) || node->paused_until_ns > sim->now_ns) return;
    if (sim->models[1].steps_count == 0 || has_altered_disk(sim)) return;
    if (!watcher->has_range) draw_range(watcher);
    if (!watcher->has_range && watcher->is_opened_at_rest) {
        /* The previous watch asked the recovered cluster for compacted events, so continue from the
         * revisions at the time of the recovery. */
        memcpy(watcher->positions, watcher->goals, sizeof watcher->positions);
    }
    enum tl_err err = node_watch_open(node->node, &watcher->watch, watcher->positions);
    sim_trace(sim, "watcher %u opens %u groups from g%" PRIu32 " at %" PRIu64 " on n%u: %s",
              watcher->number, watcher->watch.groups_count, watcher->watch.first_group,
              watcher->positions[0], node->number, tl_err_name(err));
    if (err != TL_OK) return;
    watcher->node = node;
    count_opening(watcher);
    watcher->has_range = watcher->is_open = true;
    watcher->is_resumed = false;
    watcher->is_opened_at_rest = sim->is_at_rest;
    watcher->end = TL_OK;
    watcher->excused_ns = sim->now_ns;
    watcher->installs_count = node_get_metrics(node->node)->snapshots_installed_count;
    watcher->proofs_count = node_get_metrics(node->node)->watch_proofs_count;
    watcher->watches_count++;
    push_resume(watcher);
    host_wake(sim, node);
}

static void push_step(struct watcher *watcher)
{
    struct sim *sim = watcher->sim;
    const struct sim_event event = {
        .kind = EVENT_WATCHER, .node = SIM_WORLD, .peer = watcher->number};
    uint64_t delay_ns =
        sim->is_calm ? 50 * SIM_MS : sim_exponential(&sim->timed_random, STEP_MEAN_NS);
    sim_push(sim, sim->now_ns + delay_ns, &event);
}

/* Runs the next action of a watching client. The client leaves a node that is being removed,
 * because the run does not wait for such a node to catch up. */
static void step(struct watcher *watcher)
{
    struct sim *sim = watcher->sim;
    struct prng *prng = &sim->timed_random;
    struct sim_node *node = &sim->nodes[prng_below(prng, sim->swarm.nodes_count)];
    if (watcher->node == NULL) {
        if (node->is_wanted || !sim->is_calm) open_watch(watcher, node);
    } else if (sim->is_calm) {
        if (!watcher->node->is_wanted) close_watch(watcher);
    } else if (watcher->node->paused_until_ns <= sim->now_ns && prng_chance(prng, MOVE_PPM)) {
        close_watch(watcher);
        watcher->has_range = watcher->has_range && prng_chance(prng, 600000);
    }
    push_step(watcher);
}

void watchers_on_event(struct sim *sim, const struct sim_event *event)
{
    struct watcher *watcher = &sim->watchers[event->peer];
    if (event->kind == EVENT_WATCHER) {
        step(watcher);
    } else if (watcher->is_open && watcher->watches_count == event->a && resume(watcher)) {
        host_wake(sim, watcher->node);
    }
}

void watchers_init(struct sim *sim)
{
    sim->watchers = calloc(SIM_WATCHERS_MAX, sizeof *sim->watchers);
    TL_ASSERT(sim->watchers != NULL);
    for (uint32_t i = 0; i < sim->swarm.watchers_count; i++) {
        sim->watchers[i] = (struct watcher){.sim = sim, .number = i};
        push_step(&sim->watchers[i]);
    }
}

void watchers_deinit(struct sim *sim)
{
    for (uint32_t i = 0; i < sim->swarm.watchers_count; i++) drop_messages(&sim->watchers[i]);
    free(sim->watchers);
}

/* Restarts every second watching client after the recovery, so that old revisions are also
 * requested from a healthy cluster. */
void watchers_begin_rest(struct sim *sim)
{
    for (uint32_t i = 0; i < sim->swarm.watchers_count; i++) {
        struct watcher *watcher = &sim->watchers[i];
        for (uint32_t place = 0; place < watcher->watch.groups_count; place++) {
            watcher->goals[place] = model_of(watcher, place)->revision;
        }
        if (i % 2 == 0) continue;
        close_watch(watcher);
        watcher->has_range = false;
    }
}

void watchers_check_caught_up(struct sim *sim)
{
    for (uint32_t i = 0; i < sim->swarm.watchers_count; i++) {
        const struct watcher *watcher = &sim->watchers[i];
        for (uint32_t place = 0; place < watcher->watch.groups_count; place++) {
            if (watcher->positions[place] >= watcher->goals[place]) continue;
            sim_fail(sim,
                     "[96] group %" PRIu32 ": at rest, watcher %u stays at %" PRIu64
                     ", below %" PRIu64,
                     watcher->watch.first_group + place, i, watcher->positions[place],
                     watcher->goals[place]);
        }
    }
}
