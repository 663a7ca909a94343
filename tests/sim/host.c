/* host.c - the machines: the node processes with the work of their threads in virtual time, their
 * disks, and their crashes. */

#include "sim_internal.h"

#include <inttypes.h>
#include <stdio.h>

#include "src/node/host/host.h"
#include "trilith/base/crash_point.h"
#include "trilith/placement/placement_change.h"

#define STOP_NS (5 * SIM_S)        /* the time that a stopping server has to finish its requests */
#define COMMIT_MAX_NS (19 * SIM_S) /* a process exits when a commit hangs for 20 s by its clock */
#define TIMERS_PAST_MAX 1000u /* the most times in a row that a node may set a timer in the past */
#define EXIT_EXPELLED 3
#define EXIT_STORAGE 4

/* The running simulation, for I/O callbacks, which receive only their node. */
static struct sim *sim_of;

uint64_t host_node_time(const struct sim_node *node, uint64_t world_ns)
{
    uint64_t real_ns = world_ns + sim_of->clocks.slept_ns;
    uint64_t rate = (uint64_t)(1000000 + node->clock_ppm);
    return real_ns / 1000000 * rate + real_ns % 1000000 * rate / 1000000;
}

static uint64_t world_time(const struct sim_node *node, uint64_t node_ns)
{
    uint64_t rate = (uint64_t)(1000000 + node->clock_ppm);
    int64_t real_ns = (int64_t)(node_ns / rate * 1000000 + node_ns % rate * 1000000 / rate);
    int64_t world_ns = real_ns - (int64_t)sim_of->clocks.slept_ns;
    return world_ns < 0 ? 0 : (uint64_t)world_ns;
}

static void push(struct sim *sim, struct sim_node *node, uint64_t delay_ns, enum event_kind kind,
                 void *data)
{
    struct sim_event event = {
        .kind = kind, .node = node->number, .incarnation = node->incarnation, .data = data};
    sim_push(sim, sim->now_ns + delay_ns, &event);
}

void host_wake(struct sim *sim, struct sim_node *node)
{
    if (node->has_turn_coming || node->node == NULL) return;
    node->has_turn_coming = true;
    push(sim, node, prng_below(&sim->disk_random, sim->swarm.turn_delay_ns), EVENT_TURN, NULL);
}

/* ---- the I/O callbacks of a simulated node ---- */

static uint64_t io_now_ns(void *context)
{
    if (sim_of->is_in_turn) clocks_maybe_pause_in_turn(sim_of, context);
    return host_node_time(context, sim_of->now_ns);
}

uint64_t host_clock_us(const struct sim_node *node)
{
    if (node->clock_stopped_us != 0) return node->clock_stopped_us;
    const uint64_t epoch_us = 1700000000000000ull;
    int64_t since_us =
        (int64_t)(host_node_time(node, sim_of->now_ns) / 1000) + node->clock_offset_us;
    return epoch_us + (uint64_t)since_us;
}

static uint64_t io_clock_us(void *context)
{
    return host_clock_us(context);
}

static void io_random(void *context, void *out_bytes, size_t count)
{
    struct sim_node *node = context;
    uint8_t *at = out_bytes;
    for (size_t i = 0; i < count; i++) at[i] = (uint8_t)prng_below(&node->random, 256);
}

static uint64_t draw_latency(struct sim *sim, uint64_t min_ns, uint64_t mean_ns)
{
    uint64_t latency = min_ns + sim_exponential(&sim->disk_random, mean_ns);
    if (!sim_is_quiet(sim) && prng_chance(&sim->disk_random, sim->swarm.stall_ppm)) {
        sim->result->counters.disk_stalls++;
        latency += sim_exponential(&sim->disk_random, sim->swarm.stall_mean_ns);
    }
    return latency;
}

/* Begins one log commit for all queued batches, as the server's log writer thread does. */
static void begin_log_commit(struct sim *sim, struct sim_node *node)
{
    if (node->taken != NULL || node->queue == NULL) return;
    node->taken = TL_TAKE(&node->queue);
    node->taken_ns = sim->now_ns;
    uint64_t latency = draw_latency(sim, sim->swarm.commit_min_ns, sim->swarm.commit_mean_ns);
    push(sim, node, latency, EVENT_LOG_COMMIT, NULL);
    nemesis_maybe_crash_in(sim, node, sim->swarm.crash_in_commit_ppm, latency);
}

static void io_log_commit(void *context, struct node_log_batch *batch)
{
    struct sim_node *node = context;
    struct node_log_batch **at = &node->queue;
    while (*at != NULL) at = &(*at)->next;
    batch->next = NULL;
    *at = batch;
    for (uint32_t i = 0; i < batch->ops_count; i++) {
        const struct log_op *op = &batch->ops[i];
        for (uint32_t k = 0; k < op->entries_count; k++) {
            clocks_on_made(sim_of, op->entries[k]);
            if (op->group == 0) replace_on_written(sim_of, node, op->entries[k]);
        }
    }
    begin_log_commit(sim_of, node);
}

static void io_flush(void *context, struct node_flush_job *job)
{
    struct sim_node *node = context;
    TL_ASSERT(node->flush == NULL);
    node->flush = job;
    node->flush_is_durable = false;
    node->flush_is_of_storm = !sim_of->is_calm;
    uint64_t latency = draw_latency(sim_of, 50 * SIM_US, sim_of->swarm.flush_mean_ns);
    push(sim_of, node, latency, EVENT_FLUSH_COMMIT, NULL);
    moments_note(sim_of, node, MOMENT_FLUSH_BEGIN);
    nemesis_maybe_crash_in(sim_of, node, sim_of->swarm.crash_in_flush_ppm, latency);
}

static void io_log_read(void *context, struct node_log_read *job)
{
    struct sim_counters *counters = &sim_of->result->counters;
    if (job->purpose == NODE_LOG_READ_PEER) counters->log_reads_peer++;
    if (job->purpose == NODE_LOG_READ_APPLY) counters->log_reads_apply++;
    uint64_t latency = draw_latency(sim_of, 20 * SIM_US, sim_of->swarm.log_read_mean_ns);
    push(sim_of, context, latency, EVENT_LOG_READ, job);
}

static void io_prefetch(void *context, struct node_prefetch_job *job)
{
    sim_of->result->counters.prefetches++;
    uint64_t latency = draw_latency(sim_of, 20 * SIM_US, sim_of->swarm.log_read_mean_ns);
    push(sim_of, context, latency, EVENT_PREFETCH, job);
}

/* Returns whether a read would miss the simulated page cache, which is the case for two of every
 * three seconds. */
static bool io_is_cold(void *context)
{
    const struct sim_node *node = context;
    return (sim_of->now_ns / SIM_S + node->number) % 3 != 0;
}

static void start_snapshot(struct sim *sim, struct sim_node *node)
{
    uint64_t latency = draw_latency(sim, 20 * SIM_US, sim->swarm.snapshot_mean_ns);
    push(sim, node, latency, EVENT_SNAPSHOT, NULL);
}

static void io_snapshot(void *context, struct node_snapshot_job *job)
{
    struct sim_node *node = context;
    TL_ASSERT(node->snapshots_count < SIM_SNAPSHOT_JOBS_MAX);
    node->snapshots[node->snapshots_count++] = job;
    if (node->snapshots_count == 1) start_snapshot(sim_of, node);
}

static bool send_in_lane(void *context, raft_id peer, enum peer_class class, bool is_urgent,
                         struct buf *frame)
{
    struct sim_node *node = context;
    if (node->is_crashing) {
        buf_release(frame);
        return false;
    }
    if (node->has_failed) sim_fail(sim_of, "[34] node %u sends after it has failed", node->number);
    if (class == PEER_CLASS_BULK) deposal_on_bulk(sim_of, node, peer);
    return network_send(sim_of, node, peer, class, is_urgent, frame);
}

static bool io_send(void *context, raft_id peer, enum peer_class class, struct buf *frame)
{
    return send_in_lane(context, peer, class, false, frame);
}

static bool io_send_urgent(void *context, raft_id peer, struct buf *frame)
{
    return send_in_lane(context, peer, PEER_CLASS_RAFT, true, frame);
}

static size_t io_backlog(void *context, raft_id peer)
{
    return network_backlog(sim_of, context, peer);
}

static const struct sim_store *find_store(const struct sim *sim, raft_id id)
{
    for (uint32_t i = 0; i < sim->stores_count; i++) {
        if (sim->stores[i].id == id) return &sim->stores[i];
    }
    return NULL;
}

static void io_set_peers(void *context, const struct store_id *cluster_id,
                         const struct member *members, uint32_t members_count)
{
    struct sim_node *node = context;
    struct sim *sim = sim_of;
    if (store_id_is_zero(&sim->cluster_id)) sim->cluster_id = *cluster_id;
    if (!store_id_equal(&sim->cluster_id, cluster_id)) {
        sim_fail(sim, "node %u belongs to a second cluster", node->number);
    }
    node->knows_count = members_count;
    for (uint32_t i = 0; i < members_count; i++) {
        node->knows[i] = store_id_raft(&members[i].store_id);
        if (find_store(sim, node->knows[i]) == NULL) {
            sim_fail(sim, "node %u has a member that never existed", node->number);
            return;
        }
    }
    sim_trace(sim, "n%u knows %u members", node->number, members_count);
    network_on_peers(sim, node);
}

static void io_ask(void *context, const char *peer_address, struct buf *frame)
{
    network_ask(sim_of, context, peer_address, frame);
}

static void io_set_timer(void *context, uint64_t deadline_ns)
{
    struct sim_node *node = context;
    bool is_past = deadline_ns <= host_node_time(node, sim_of->now_ns);
    node->timers_past = is_past ? node->timers_past + 1 : 0;
    if (node->timers_past > TIMERS_PAST_MAX) {
        sim_fail(sim_of, "[59] node %u has turn after turn and does not get on", node->number);
    }
    node->timer_token++;
    if (deadline_ns == UINT64_MAX) return;
    /* The time is rounded up, so that the node's clock has passed the deadline when the timer
     * fires. */
    uint64_t time_ns = world_time(node, deadline_ns) + 2000;
    struct sim_event event = {.kind = EVENT_TIMER,
                              .node = node->number,
                              .incarnation = node->incarnation,
                              .a = node->timer_token};
    sim_push(sim_of, time_ns, &event);
}

/* Returns whether a commit has exceeded its time limit, including the time spent suspended. */
static bool has_waited_for(const struct sim *sim, const struct node_log_batch *batch)
{
    return batch != NULL && clocks_real_ns(sim) > batch->issued_ns + COMMIT_MAX_NS;
}

static void io_fail(void *context, int exit_code, const struct tl_fault *fault)
{
    struct sim_node *node = context;
    struct sim *sim = sim_of;
    if (node->is_crashing) {
        node->has_failed = true;
        return;
    }
    sim_trace(sim, "n%u must end: %d %s", node->number, exit_code, fault->reason);
    const struct node_group *group = node_find_group(node->node, fault->group);
    /* A node that finds damage while a client queries its log exits only after a delay, so it may
     * have applied the damaged entry meanwhile. */
    uint64_t damage_ns = node->node->log_queries.damage_ns;
    bool is_delayed = damage_ns != 0 && node->node->now_ns >= damage_ns;
    if (group != NULL && !is_delayed && fault->index != 0 &&
        fault->index <= group->state.group.index && node->disk->logs[group->id].damaged != NULL &&
        !node->disk->is_altered && fault->index == node->disk->logs[group->id].damaged_index) {
        sim_fail(sim, "[45] node %u ends because of an entry that it has applied", node->number);
    }
    bool has_waited = has_waited_for(sim, node->taken) || has_waited_for(sim, node->queue);
    bool is_disk =
        exit_code == EXIT_STORAGE && (node->has_failed || has_waited || rot_explains(node));
    if (exit_code == EXIT_EXPELLED || is_disk) {
        if (exit_code == EXIT_EXPELLED) members_on_expelled(sim, node);
        node->has_failed = true;
        push(sim, node, 0, EVENT_CRASH, NULL);
        return;
    }
    sim_fail(sim_of,
             "node %u wants to end with code %d: %s group %" PRIu32 " index %" PRIu64 ": %s",
             node->number, exit_code, fault->file, fault->group, fault->index, fault->reason);
}

static void io_log(void *context, enum log_level level, const char *event, const char *format,
                   va_list args)
{
    const struct sim_node *node = context;
    char text[400] = "";
    if (format != NULL) (void)vsnprintf(text, sizeof text, format, args);
    sim_trace(sim_of, "n%u log %d %s %s", node->number, (int)level, event, text);
    if (strcmp(event, "tentative_write_dropped") == 0) tentative_on_log(sim_of, node, text);
    sim_of->result->counters.pauses_noticed += strcmp(event, "pause_noticed") == 0;
    /* Reports of diverged replicas are expected from any node once the simulator has altered a log
     * entry. Otherwise they violate invariant 26. */
    if (sim_of->result->counters.entries_altered > 0) return;
    if (strcmp(event, "diverged") == 0 || strcmp(event, "digests_differ") == 0) {
        sim_fail(sim_of, "[26] node %u: %s %s", node->number, event, text);
    }
}

/* Returns whether to delay a scan until its replica has been destroyed and created again, or until
 * its deadline. This imitates a scan of far more rows than a simulation has. */
static bool io_delays_fetch(void *context, const struct fetch *fetch)
{
    const struct sim_node *node = context;
    if (!sim_of->swarm.delays_scans || sim_of->is_calm || !fetch_has_range(fetch)) return false;
    const struct node_group *group = node_find_group(node->node, fetch->group);
    return group == NULL || group->state.group.index > 0;
}

static struct node_io node_io_of(struct sim_node *node)
{
    return (struct node_io){
        .context = node,
        .now_ns = io_now_ns,
        .clock_us = io_clock_us,
        .random = io_random,
        .log_commit = io_log_commit,
        .flush = io_flush,
        .log_read = io_log_read,
        .snapshot = io_snapshot,
        .prefetch = sim_of->swarm.has_prefetch ? io_prefetch : NULL,
        .is_cold = io_is_cold,
        .send = io_send,
        .send_urgent = io_send_urgent,
        .backlog = io_backlog,
        .set_peers = io_set_peers,
        .ask = io_ask,
        .set_timer = io_set_timer,
        .delays_fetch = io_delays_fetch,
        .fail = io_fail,
        .log = io_log,
    };
}

/* ---- finding, starting and stopping nodes ---- */

struct sim_node *host_find(struct sim *sim, raft_id id)
{
    for (uint32_t i = 0; i < sim->swarm.nodes_count; i++) {
        if (raft_id_is_same_store(sim->nodes[i].id, id)) return &sim->nodes[i];
    }
    return NULL;
}

bool host_has(const struct sim_node *node, raft_group group)
{
    return node->node != NULL && node_views(node->node, group) != NULL;
}

/* The number of event loop iterations between checks of a follower whose state has not changed.
 * Leaders are checked in every iteration. */
#define CHECK_EVERY 8u

bool host_needs_check(const struct sim_node *node, raft_group group,
                      struct sim_replica_summary *last)
{
    const struct node_group *found = node_find_group(node->node, group);
    const struct sim_replica_summary now = {
        .role = raft_role_of(found->raft),
        .frozen_count = views_frozen_count(found->storage.views),
        .term = raft_current_term(found->raft),
        .commit = found->core.commit,
        .applied = found->state.group.index,
        .flushed = found->flush.durable_index,
        .durable = node->disk->logs[group].last,
        .count = last->count + 1,
    };
    bool is_same = now.role != RAFT_LEADER && now.role == last->role &&
                   now.frozen_count == last->frozen_count && now.term == last->term &&
                   now.commit == last->commit && now.applied == last->applied &&
                   now.flushed == last->flushed && now.durable == last->durable;
    *last = now;
    return !is_same || now.count % CHECK_EVERY == 0;
}

void host_get_status(const struct sim_node *node, raft_group group,
                     struct node_group_status *out_status)
{
    const struct node_group *found = node_find_group(node->node, group);
    *out_status = (struct node_group_status){
        .group = group,
        .state = found->state.group,
        .flushed = found->flush.durable_index,
        .frozen_count = views_frozen_count(found->storage.views),
        .is_damaged = node_group_is_damaged(found),
    };
    if (found->state.group.index < found->core.replay_target) {
        out_status->replay_left = found->core.replay_target - found->state.group.index;
    }
    raft_get_status(found->raft, &out_status->raft);
}

uint64_t host_history_first(const struct sim_node *node, raft_group group)
{
    if (!host_has(node, group)) return UINT64_MAX;
    const struct node_group *found = node_find_group(node->node, group);
    return node_group_is_damaged(found) ? UINT64_MAX : history_first(found->state.history);
}

const struct raft_conf *host_newest_conf(const struct sim_node *node, raft_group group)
{
    return raft_newest_conf(node_find_group(node->node, group)->raft);
}

bool host_has_cluster(const struct sim_node *node)
{
    return host_has(node, 0);
}

bool host_has_log_damage(const struct sim_node *node)
{
    return node->node != NULL && node->node->log_queries.damage_ns != 0;
}

bool host_leads(const struct sim *sim, const struct sim_node *node, raft_group group)
{
    struct node_group_status status;
    if (!host_has(node, group)) return false;
    node_get_group_status(node->node, group, &status);
    return status.raft.role == RAFT_LEADER &&
           status.raft.term == sim->ghosts[group].leader_term_max;
}

bool host_leads_data(const struct sim *sim, const struct sim_node *node)
{
    for (raft_group g = 1; g < sim->groups_count; g++) {
        if (host_leads(sim, node, g)) return true;
    }
    return false;
}

/* Returns whether the counter belongs to the crash point, as at_stage_chunk does to "stage-chunk".
 */
static bool is_named(const char *counter, const char *point)
{
    if (strncmp(counter, "at_", 3) != 0) return false;
    for (counter += 3; *counter == *point || (*counter == '_' && *point == '-'); counter++) {
        if (*point++ == '\0') return true;
    }
    return false;
}

static void count_point(struct sim *sim, const char *point)
{
    uint64_t *found = NULL;
#define FIND_COUNTER(name) \
    if (is_named(#name, point)) found = &sim->result->counters.name;
    SIM_COUNTERS(FIND_COUNTER)
#undef FIND_COUNTER
    if (found == NULL) {
        sim_fail(sim, "the crash point %s has no counter", point);
    } else {
        (*found)++;
    }
}

static bool draw_crash(struct sim *sim, const char *point)
{
    const uint32_t ppm = sim->swarm.crash_at_point_ppm;
    /* Every entry passes this point, so the usual rate would allow no progress. */
    if (strcmp(point, "apply-begun") == 0) return prng_chance(&sim->apply_random, ppm / 2000);
    if (mirror_is_drain_point(point))
        return prng_chance(&sim->drain_random, sim->swarm.crash_in_drain_ppm);
    return prng_chance(&sim->disk_random, ppm);
}

/* May crash the process at a crash point. Later writes of the process then do not reach its disk,
 * and the node is destroyed when the current call into it returns. */
static void on_crash_point(const char *name)
{
    struct sim *sim = sim_of;
    struct sim_node *node = sim->at_disk;
    if (node == NULL || node->disk->is_cut_off || sim_is_quiet(sim)) return;
    if (!draw_crash(sim, name)) return;
    node->disk->is_cut_off = true;
    node->is_crashing = true;
    count_point(sim, name);
    sim_trace(sim, "n%u is cut off at %s", node->number, name);
}

static void add_store(struct sim *sim, struct sim_node *node)
{
    TL_ASSERT(sim->stores_count < SIM_STORES_MAX);
    node->disk = mem_disk_at(node->data_dir);
    node->id = store_id_raft(&node->disk->store_id);
    node->stores_count++;
    node->store = sim->stores_count;
    struct sim_store *store = &sim->stores[sim->stores_count++];
    *store = (struct sim_store){.id = node->id, .node = node->number, .disk = node->disk};
    for (raft_group g = 0; g < SIM_GROUPS_MAX; g++) {
        /* Take over the disk's record of destroyed replicas, as the disk may be a restored copy. */
        const struct mem_log *log = &node->disk->logs[g];
        store->past[g].has_destroyed = log->has_destroyed;
        store->past[g].destroyed = log->destroyed;
    }
}

void host_empty_disk(struct sim *sim, struct sim_node *node)
{
    TL_ASSERT(node->node == NULL);
    sim_trace(sim, "n%u has an empty disk", node->number);
    sim->result->counters.disks_emptied++;
    mem_disk_retire(node->disk);
    add_store(sim, node);
    node->is_off = false;
}

void host_put_back(struct sim *sim, struct sim_node *node)
{
    TL_ASSERT(node->node == NULL);
    mem_disk_replace(node->disk, TL_TAKE(&node->copy));
    add_store(sim, node);
}

void host_init(struct sim *sim)
{
    sim_of = sim;
    sim->at_disk = NULL;
    crash_point_hook = on_crash_point;
    for (uint32_t i = 0; i < sim->swarm.nodes_count; i++) {
        struct sim_node *node = &sim->nodes[i];
        node->number = i;
        (void)snprintf(node->address, sizeof node->address, "10.0.0.%u:8080", i + 1);
        (void)snprintf(node->peer_address, sizeof node->peer_address, "10.0.0.%u:18080", i + 1);
        (void)snprintf(node->data_dir, sizeof node->data_dir, "/sim/%u", i);
        add_store(sim, node);
        prng_init(&node->random, sim->options.seed * 31 + i);
        uint64_t ppm_max = (uint64_t)sim->swarm.clock_ppm_max;
        node->clock_ppm =
            (int32_t)prng_between(&node->random, 0, 2 * ppm_max) - sim->swarm.clock_ppm_max;
        if (sim->swarm.has_fast_clocks && prng_chance(&sim->timed_random, 600000)) {
            node->clock_ppm = 1000000 / 64;
        }
        node->clock_offset_us = (int64_t)prng_below(&node->random, 100000);
        node->is_wanted = node->is_founder = i < sim->swarm.founders_count;
        node->is_off = !node->is_wanted;
        node->is_non_voting = i + sim->swarm.non_voting_count >= sim->swarm.nodes_count;
        uint64_t delay = prng_below(&node->random, sim->swarm.bootstrap_spread_ns);
        if (node->is_wanted) push(sim, node, delay, EVENT_START, NULL);
    }
}

/* Returns a random running member that a new node can ask to join the cluster, or NULL. */
static const struct sim_node *draw_introducer(struct sim *sim, const struct sim_node *node)
{
    const struct sim_node *found = NULL;
    uint64_t count = 0;
    for (uint32_t i = 0; i < sim->swarm.nodes_count; i++) {
        const struct sim_node *other = &sim->nodes[i];
        bool is_member = other != node && other->is_wanted && other->disk->logs[0].exists;
        if (sim->swarm.exchanges_count > 0 && other->is_off) continue;
        if (is_member && prng_below(&sim->fault_random, ++count) == 0) found = other;
    }
    return found;
}

static void set_member(struct member *member, const struct sim_node *node)
{
    *member = (struct member){};
    (void)snprintf(member->address, sizeof member->address, "%s", node->address);
    (void)snprintf(member->peer_address, sizeof member->peer_address, "%s", node->peer_address);
}

/* Fills in the options with which a node starts. `view` must have space for all machines. For a
 * joining node it receives the node itself, followed by the member to contact. */
uint64_t host_patience_ns(const struct sim *sim, const struct sim_node *node)
{
    uint32_t step = sim->swarm.patient_step;
    return step != 0 && node->number % step == 0 ? 4 * sim->swarm.election_timeout_ns : 0;
}

static void fill_options(struct sim *sim, struct sim_node *node, struct member *view,
                         struct node_options *options)
{
    uint32_t seeds_count = 0;
    for (uint32_t i = 0; i < sim->swarm.founders_count && node->is_founder; i++) {
        set_member(&view[seeds_count++], &sim->nodes[i]);
    }
    if (!node->is_founder) {
        set_member(&view[seeds_count++], node);
        const struct sim_node *introducer = draw_introducer(sim, node);
        set_member(&view[seeds_count],
                   introducer == NULL ? &sim->nodes[node->number == 0] : introducer);
    }
    *options = (struct node_options){
        .address = node->address,
        .peer_address = node->peer_address,
        .seeds = view,
        .seeds_count = seeds_count,
        .join = node->is_founder ? NULL : &view[seeds_count],
        .data_dir = node->data_dir,
        .shards_count = node->is_founder ? sim->swarm.shards_count : 0,
        .replicas_count = node->is_founder ? sim->swarm.replicas_count : 0,
        .data_groups_count = 1,
        .log_retain_bytes = sim->swarm.log_retain_bytes,
        .log_map_bytes = SIM_MAP_BYTES,
        .table_map_bytes = SIM_MAP_BYTES,
        .map_headroom_bytes = SIM_MAP_HEADROOM_BYTES,
        .election_timeout_ns = sim->swarm.election_timeout_ns,
        .patience_ns = host_patience_ns(sim, node),
        .heartbeat_interval_ns = sim->swarm.election_timeout_ns / 6,
        .memtable_age_ns = sim->swarm.memtable_age_ns,
        /* Compare the replicas' state hashes often, so that even short runs do so many times. */
        .digest_interval = 16,
        .memtable_rows_max = sim->swarm.memtable_rows_max,
        .memtable_scale = sim->swarm.has_ample_memory ? MEMTABLE_SCALE_MAX : 1,
        .flush_bytes = 4 * sim->swarm.small_flush_bytes,
        .small_flush_bytes = sim->swarm.small_flush_bytes,
        .page_cache_bytes = sim->swarm.has_ample_memory ? UINT64_MAX : 0,
        .fills_gaps = true,
        .log_cache_bytes = sim->swarm.log_cache_bytes,
        .free_bytes_min = sim->swarm.free_bytes_min,
        .limits_divisor = sim->swarm.limits_divisor,
        .snapshot_chunk_bytes = sim->swarm.snapshot_chunk_bytes,
        .history_bytes = sim->swarm.history_bytes,
        /* Histories of different lengths make the nodes depend on each other. */
        .history_extra_bytes = node->number % 2 * 4 * sim->swarm.history_bytes,
        /* On most nodes a demand for the long history also ends within a run. */
        .history_demand_ns = node->number % 3 * SIM_S,
        .bootstrap_formats = sim->swarm.bootstrap_formats,
        .has_tentative_writes = sim->swarm.causal_ppm > 0,
        .is_non_voting = node->is_non_voting,
        .replace_after_ns = sim->swarm.replace_after_ns,
        .remove_after_ns = sim->swarm.remove_after_ns,
    };
    if (sim->swarm.zones_count > 0) {
        (void)snprintf(options->zone, sizeof options->zone, SIM_ZONE_FORMAT, node->zone);
    }
}

void host_start(struct sim *sim, struct sim_node *node)
{
    if (node->node != NULL) return;
    struct member view[SIM_NODES_MAX];
    struct node_options options;
    fill_options(sim, node, view, &options);
    struct node_io io = node_io_of(node);
    node->knows_count = 0;
    node->timers_past = 0;
    node->has_failed = false;
    node->hangs_until_ns = 0;
    memset(node->groups, 0, sizeof node->groups);
    memset(node->promises, 0, sizeof node->promises);
    node->has_turn_coming = false;
    node->is_stopping = false;
    node->queue = node->taken = NULL;
    node->flush = NULL;
    node->snapshots_count = 0;
    node->replayed_count = 0;
    for (raft_group g = 1; g < SIM_GROUPS_MAX && node->has_crashed; g++)
        node->read_floors[g] = TL_MAX(node->read_floors[g], sim->acked_index[g]);
    sim->result->counters.starts++;
    sim_trace(sim, "n%u starts", node->number);
    struct tl_fault fault = {};
    enum tl_err err = node_open(&options, &io, &node->node, &fault);
    bool is_old_copy = rollback_explains(sim, node);
    if (err == TL_ERR_FOREIGN && (is_old_copy || members_has_removed(sim, node->id))) {
        sim_trace(sim, "n%u is refused: %s", node->number, fault.reason);
        node->node = NULL;
        if (is_old_copy) {
            rollback_on_refused(sim, node);
            return;
        }
        node->is_off = true;
        return;
    }
    if ((err == TL_ERR_CORRUPT || err == TL_ERR_NEWER_FORMAT) && rot_explains(node)) {
        node->node = NULL;
        node->incarnation++;
        sim_trace(sim, "n%u does not open: %s", node->number, fault.reason);
        rot_on_ended(sim, node);
        return;
    }
    if (err != TL_OK) {
        node->node = NULL;
        sim_fail(sim, "node %u does not open: %s: %s", node->number, tl_err_text(err),
                 fault.reason);
        return;
    }
    oracle_on_start(sim, node);
    host_wake(sim, node);
}

/* Returns whether to inject a disk error, after which the data may or may not have been written. */
static bool fails(struct sim *sim, struct sim_node *node)
{
    if (sim_is_quiet(sim)) return false;
    if (!prng_chance(&sim->disk_random, sim->swarm.commit_error_ppm)) return false;
    sim->result->counters.commit_errors++;
    sim_trace(sim, "a log commit of n%u fails", node->number);
    return true;
}

static void commit_batch(struct sim *sim, struct sim_node *node, struct node_log_batch *batch)
{
    struct tl_fault fault;
    enum tl_err err =
        log_store_commit(node_log_store(node->node), batch->ops, batch->ops_count, &fault);
    if (err != TL_OK && !node->disk->is_cut_off)
        sim_fail(sim, "log commit of node %u: %s", node->number, tl_err_text(err));
}

static void commit_flush(struct sim *sim, struct sim_node *node)
{
    struct tl_fault fault;
    enum tl_err err = table_flush(node->flush->table, node->flush->memtable, &fault);
    if (err != TL_OK && !node->disk->is_cut_off) {
        sim_fail(sim, "flush of node %u: %s", node->number, tl_err_text(err));
    }
    node->flush_is_durable = true;
}

/* Decides which writes in progress survive a crash. Each write is atomic, and of several commits a
 * prefix survives. */
static void settle_writes(struct sim *sim, struct sim_node *node)
{
    struct sim_counters *counters = &sim->result->counters;
    bool is_kept = true;
    struct node_log_batch *lists[] = {node->taken, node->queue};
    if (node->taken != NULL) counters->crashes_in_commit++;
    for (size_t i = 0; i < TL_COUNT_OF(lists); i++) {
        for (struct node_log_batch *batch = lists[i]; batch != NULL; batch = batch->next) {
            is_kept = is_kept && prng_chance(&sim->disk_random, 500000);
            if (is_kept) commit_batch(sim, node, batch);
            if (is_kept) {
                counters->commits_kept++;
            } else {
                counters->commits_lost++;
            }
        }
    }
    if (node->flush == NULL || node->flush_is_durable) return;
    counters->crashes_in_flush++;
    if (prng_chance(&sim->disk_random, 500000)) commit_flush(sim, node);
}

static void count_up(struct sim *sim, struct sim_node *node)
{
    struct sim_counters *counters = &sim->result->counters;
    const struct node_metrics *metrics = node_get_metrics(node->node);
    counters->forwards += metrics->writes_forwarded_count;
    counters->renewal_waits += metrics->renewal_waits_count;
    counters->snapshots_sent += metrics->snapshots_sent_count;
    counters->snapshots_delegated += metrics->snapshots_delegated_count;
    counters->snapshot_resumes += metrics->snapshot_resumes_count;
    counters->snapshots_failed += metrics->snapshots_failed_count;
    counters->rebuilds += metrics->tables_rebuilt_count;
    counters->sweeping_flushes += metrics->sweeping_flushes_count;
    counters->memtable_growths += metrics->memtable_growths_count;
    counters->memtable_shrinks += metrics->memtable_shrinks_count;
    counters->histories_grown += metrics->history_growths_count;
    counters->histories_shrunk += metrics->history_shrinks_count;
    counters->installs += metrics->snapshots_installed_count;
    for (raft_group g = 0; g < sim->groups_count; g++) {
        if (!host_has(node, g)) continue;
        struct node_group_status status;
        node_get_group_status(node->node, g, &status);
        counters->elections_started += status.raft.elections_started_count;
        counters->read_rounds += status.raft.read_rounds_count;
        counters->chain_mismatches += status.raft.chain_mismatches_count;
    }
}

static void destroy_readers(struct sim_node *node)
{
    for (raft_group g = 0; g < SIM_GROUPS_MAX; g++) {
        view_reader_destroy(TL_TAKE(&node->readers[g]));
    }
}

static void end_process(struct sim *sim, struct sim_node *node)
{
    settle_writes(sim, node);
    count_up(sim, node);
    /* A crashed process must not delete files while the simulator frees its node. */
    if (node->is_crashing) node->disk->is_cut_off = true;
    destroy_readers(node);
    node_close(TL_TAKE(&node->node));
    node->has_crashed = node->is_crashing;
    node->is_crashing = false;
    node->is_stopping = false;
    node->incarnation++;
    node->paused_until_ns = 0;
    node->queue = node->taken = NULL;
    node->flush = NULL;
    node->snapshots_count = 0;
    network_on_crash(sim, node);
    rot_alter(sim, node);
    nemesis_on_end(sim, node);
}

void host_crash(struct sim *sim, struct sim_node *node)
{
    if (node->node == NULL) return;
    sim->result->counters.crashes++;
    if (!host_has_cluster(node)) sim->result->counters.bootstraps_with_crash++;
    sim_trace(sim, "n%u crashes", node->number);
    node->is_crashing = true;
    end_process(sim, node);
}

void host_stop(struct sim *sim, struct sim_node *node)
{
    if (node->node == NULL || node->is_stopping) return;
    sim->result->counters.stops++;
    sim_trace(sim, "n%u is stopping", node->number);
    node->is_stopping = true;
    node_hand_over(node->node);
    node_stop(node->node);
    host_wake(sim, node);
    struct sim_event event = {.kind = EVENT_STOP_CHECK,
                              .node = node->number,
                              .incarnation = node->incarnation,
                              .a = sim->now_ns + STOP_NS};
    sim_push(sim, sim->now_ns + 5 * SIM_MS, &event);
}

static void on_stop_check(struct sim *sim, struct sim_node *node, const struct sim_event *event)
{
    if (!node_is_stopped(node->node) && sim->now_ns < event->a) {
        sim_push(sim, sim->now_ns + 5 * SIM_MS, event);
        return;
    }
    sim_trace(sim, "n%u ends", node->number);
    end_process(sim, node);
}

void host_deinit(struct sim *sim)
{
    for (uint32_t i = 0; i < sim->swarm.nodes_count; i++) {
        struct sim_node *node = &sim->nodes[i];
        if (node->node == NULL) continue;
        count_up(sim, node);
        node->is_crashing = true;
        destroy_readers(node);
        node_close(TL_TAKE(&node->node));
    }
    for (uint32_t i = 0; i < sim->swarm.nodes_count; i++) {
        sim->result->counters.entries_truncated += sim->nodes[i].disk->truncations_count;
        sim->result->counters.entries_deleted += sim->nodes[i].disk->deletions_count;
        sim->result->counters.flushes += sim->nodes[i].disk->flushes_count;
    }
}

/* ---- handling a node's simulation events ---- */

/* Fails a log commit, after which the process must exit. */
static void fail_commit(struct sim *sim, struct sim_node *node, struct node_log_batch *batch,
                        enum tl_err err)
{
    bool is_there = err == TL_ERR_IO && prng_chance(&sim->disk_random, 500000);
    while (batch != NULL) {
        struct node_log_batch *next = batch->next;
        if (is_there) commit_batch(sim, node, batch);
        struct sim_event event = {.kind = EVENT_LOG_DONE,
                                  .node = node->number,
                                  .incarnation = node->incarnation,
                                  .a = (uint64_t)-err,
                                  .data = batch};
        sim_push(sim, sim->now_ns + SIM_TELL_DELAY_NS, &event);
        batch = next;
    }
    node->disk->is_cut_off = true; /* after a failed commit, the disk accepts no more writes */
}

static void on_log_done(struct sim *sim, struct sim_node *node, struct node_log_batch *batch,
                        enum tl_err err)
{
    struct tl_fault fault;
    bool has_failed = err != TL_OK;
    tl_fault_set(&fault, node->data_dir, UINT32_MAX, 0, "a simulated error of the disk");
    node->has_failed = has_failed;
    sim->at_disk = node; /* the node may crash while the commit installs a snapshot */
    node_on_log_done(node->node, batch, err, &fault);
    sim->at_disk = NULL;
    if (node->is_crashing) {
        host_crash(sim, node);
    } else {
        host_wake(sim, node);
    }
}

static void on_log_commit(struct sim *sim, struct sim_node *node)
{
    if (node->hangs_until_ns > sim->now_ns) {
        /* Check every second, because the liveness phase ends a hang early. */
        push(sim, node, TL_MIN(node->hangs_until_ns - sim->now_ns, SIM_S), EVENT_LOG_COMMIT, NULL);
        return;
    }
    struct node_log_batch *batch = TL_TAKE(&node->taken);
    moments_note(sim, node, MOMENT_LOG_COMMIT);
    enum tl_err err = fails(sim, node) ? TL_ERR_IO : TL_OK;
    if (err == TL_OK) err = full_stops_log(sim, node, batch);
    if (err != TL_OK) {
        fail_commit(sim, node, batch, err);
        return;
    }
    while (batch != NULL && !sim->is_over) {
        struct node_log_batch *next = batch->next;
        sim->at_disk = node;
        moments_note_ops(sim, node, batch->ops, batch->ops_count);
        commit_batch(sim, node, batch);
        sim->at_disk = NULL;
        if (node->disk->is_cut_off) {
            host_crash(sim, node);
            return;
        }
        push(sim, node, SIM_TELL_DELAY_NS, EVENT_LOG_DONE, batch);
        batch = next;
    }
    begin_log_commit(sim, node);
}

/* Fails a flush at random, as LMDB does if it cannot split a page. Returns whether it did. */
static bool maybe_fail_split(struct sim *sim, struct sim_node *node)
{
    if (node->flush == NULL || node->flush_is_durable || node->disk->is_cut_off) return false;
    uint32_t ppm = sim->swarm.page_full_ppm;
    if (ppm == 0 || sim_is_quiet(sim) || !prng_chance(&sim->disk_random, ppm)) return false;

    sim_trace(sim, "n%u cannot split a page of g%" PRIu32, node->number, node->flush->group);
    node_on_flush_done(node->node, TL_TAKE(&node->flush), TL_ERR_PAGE_FULL, NULL);
    host_wake(sim, node);
    return true;
}

static void on_flush_commit(struct sim *sim, struct sim_node *node)
{
    if (node->flush == NULL || node->flush_is_durable || node->disk->is_cut_off) return;
    enum tl_err err = full_stops_flush(sim, node);
    if (err != TL_OK) {
        node->disk->is_cut_off = true;
        struct sim_event event = {.kind = EVENT_FLUSH_DONE,
                                  .node = node->number,
                                  .incarnation = node->incarnation,
                                  .a = (uint64_t)-err};
        sim_push(sim, sim->now_ns + SIM_TELL_DELAY_NS, &event);
        return;
    }
    commit_flush(sim, node);
    push(sim, node, prng_below(&sim->disk_random, SIM_MS), EVENT_FLUSH_DONE, NULL);
    moments_note(sim, node, MOMENT_FLUSH_DONE);
}

static void tell_flush(struct sim *sim, struct sim_node *node)
{
    node_on_flush_done(node->node, TL_TAKE(&node->flush), TL_OK, NULL);
    host_wake(sim, node);
}

static void tell_flush_failed(struct sim *sim, struct sim_node *node, enum tl_err err)
{
    struct tl_fault fault;
    tl_fault_set(&fault, node->data_dir, UINT32_MAX, 0, "no space left");
    node->has_failed = true;
    node_on_flush_done(node->node, TL_TAKE(&node->flush), err, &fault);
    host_wake(sim, node);
}

static void run_turn(struct sim *sim, struct sim_node *node)
{
    expiry_before_turn(sim, node);
    sim->is_in_turn = true;
    sim->clocks.paused_in_turn = NULL;
    node_turn(node->node);
    sim->is_in_turn = false;
    expiry_after_turn(sim, node);
}

void host_run_flush_now(struct sim *sim, struct sim_node *node, bool also_tell)
{
    if (node->flush == NULL) return;
    sim->result->counters.reads_in_flush++;
    if (!node->flush_is_durable) on_flush_commit(sim, node);
    if (!also_tell || !node->flush_is_durable) return;
    tell_flush(sim, node);
    run_turn(sim, node);
}

static void on_log_read(struct sim *sim, struct sim_node *node, struct node_log_read *job)
{
    struct log_reader *reader = NULL;
    struct tl_fault fault = {};
    enum tl_err err = log_reader_create(node_log_store(node->node), &reader);
    if (err == TL_OK) {
        err = node_log_read_execute(job, reader, &fault);
    }
    log_reader_destroy(reader);
    if (err != TL_OK) job->entries_count = 0;
    sim_trace(sim, "n%u reads g%" PRIu32 " %" PRIu64 "..%" PRIu64 " purpose %d: %" PRIu32 " %s",
              node->number, job->group, job->first, job->last, (int)job->purpose,
              job->entries_count, tl_err_name(err));
    node_on_log_read_done(node->node, job, err, &fault);
    host_wake(sim, node);
}

static void on_prefetch(struct sim *sim, struct sim_node *node, struct node_prefetch_job *job)
{
    prefetch_run(job->prefetch);
    sim_trace(sim, "n%u prefetches %" PRIu32 " keys and ranges", node->number,
              prefetch_count(job->prefetch));
    node_on_prefetch_done(node->node, job);
    host_wake(sim, node);
}

static void on_snapshot(struct sim *sim, struct sim_node *node)
{
    sim->at_disk = node;
    node->snapshot_fault = (struct tl_fault){};
    node->snapshot_err = node_snapshot_job_run(node->snapshots[0], &node->snapshot_fault);
    sim->at_disk = NULL;
    sim_trace(sim, "n%u does a snapshot job: %s", node->number, tl_err_name(node->snapshot_err));
    if (node->disk->is_cut_off) {
        host_crash(sim, node);
        return;
    }
    push(sim, node, SIM_TELL_DELAY_NS, EVENT_SNAPSHOT_DONE, NULL);
}

static void on_snapshot_done(struct sim *sim, struct sim_node *node)
{
    struct node_snapshot_job *job = node->snapshots[0];
    node->snapshots_count--;
    memmove(node->snapshots, node->snapshots + 1,
            node->snapshots_count * sizeof node->snapshots[0]);
    if (node->snapshots_count > 0) start_snapshot(sim, node);
    node_on_snapshot_done(node->node, job, node->snapshot_err, &node->snapshot_fault);
    host_wake(sim, node);
}

/* Releases the readers of replicas that are about to be destroyed, as the HTTP server does. The
 * node destroys a replica only when it has no readers. */
static void forget_readers(struct sim_node *node)
{
    for (raft_group g = 0; g < SIM_GROUPS_MAX; g++) {
        if (node->readers[g] == NULL || host_has(node, g)) continue;
        view_reader_destroy(TL_TAKE(&node->readers[g]));
    }
}

static void on_turn(struct sim *sim, struct sim_node *node)
{
    node->has_turn_coming = false;
    sim->at_disk = node;
    run_turn(sim, node);
    sim->at_disk = NULL;
    forget_readers(node);
    oracle_observe(sim, node); /* checks the node's final state, which its last messages reflect */
    node->turn_ns = sim->now_ns;
    conf_on_turn(sim, node);
    watchers_observe(sim, node);
    if (node->is_crashing) host_crash(sim, node);
}

void host_on_event(struct sim *sim, struct sim_node *node, const struct sim_event *event)
{
    if (event->kind == EVENT_START) {
        if (!node->is_off || (event->a == 1 && !sim->is_calm)) host_start(sim, node);
        return;
    }
    if (node->node == NULL || event->incarnation != node->incarnation) return;
    switch (event->kind) {
    case EVENT_TURN:
        on_turn(sim, node);
        break;
    case EVENT_TIMER:
        if (event->a == node->timer_token) host_wake(sim, node);
        break;
    case EVENT_LOG_COMMIT:
        on_log_commit(sim, node);
        break;
    case EVENT_LOG_DONE:
        on_log_done(sim, node, event->data, (enum tl_err) - (int)event->a);
        break;
    case EVENT_FLUSH_COMMIT:
        if (!maybe_fail_split(sim, node)) on_flush_commit(sim, node);
        break;
    case EVENT_FLUSH_DONE:
        /* The node may already have been notified of this flush, if the flush was completed early
         * to race with a read. */
        if (event->a != 0) {
            tell_flush_failed(sim, node, (enum tl_err) - (int)event->a);
        } else if (node->flush != NULL && node->flush_is_durable) {
            tell_flush(sim, node);
        }
        break;
    case EVENT_LOG_READ:
        on_log_read(sim, node, event->data);
        break;
    case EVENT_PREFETCH:
        on_prefetch(sim, node, event->data);
        break;
    case EVENT_SNAPSHOT:
        on_snapshot(sim, node);
        break;
    case EVENT_SNAPSHOT_DONE:
        on_snapshot_done(sim, node);
        break;
    case EVENT_STOP_CHECK:
        on_stop_check(sim, node, event);
        break;
    case EVENT_CRASH:
        host_crash(sim, node);
        break;
    default:
        TL_ASSERT(false);
    }
}
