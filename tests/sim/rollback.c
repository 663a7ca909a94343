/* rollback.c - replaces a node's disk by an older copy of itself, like a restored backup.
 *
 * The node keeps its id, but forgets votes and acknowledgements. A peer that has received them
 * detects that, and rejects the node. Until then, the node's vote may elect a candidate that lacks
 * committed entries. So a disk is replaced only when a running peer can detect it and no other
 * fault is present. No other fault is injected until the node is rejected, which must happen soon.
 * Then the disk is emptied, and the node rejoins as a new member.
 *
 * Whether a peer can detect the copy is decided from the delivered messages, not from the state of
 * the nodes.
 */

#include "sim_internal.h"

#include <inttypes.h>

#include "trilith/wire/frame.h"

/* The time for other faults to end before a disk is replaced by an older copy. */
#define QUIET_NS (2 * SIM_S)
/* The time for which a leader stays down, so that another node is elected. */
#define ELECT_NS (3 * SIM_S)
/* The time in which the cluster must reject a node that starts on an outdated disk. */
#define REFUSAL_NS (5 * SIM_S)
/* The time for which such a node may receive nothing, so that it campaigns before its rejection. */
#define DELAYED_NS (3 * SIM_S)

static void push_step(struct sim *sim, uint64_t delay_ns)
{
    struct sim_event event = {.kind = EVENT_ROLLBACK, .node = SIM_WORLD, .a = sim->rollback.number};
    sim_push(sim, sim->now_ns + delay_ns, &event);
}

bool sim_is_quiet(const struct sim *sim)
{
    return sim->is_calm || sim->rollback.node != NULL;
}

/* ---- recording delivered votes and acknowledgements ---- */

static void note(struct sim_promise *promise, const struct raft_message *message)
{
    bool is_ack = message->type == RAFT_APPEND_REPLY && message->reject == RAFT_REJECT_NONE;
    bool is_vote = message->type == RAFT_VOTE_REPLY && message->granted;
    bool is_sent_by_leader = message->type == RAFT_APPEND;
    if (message->group >= SIM_GROUPS_MAX || !(is_ack || is_vote || is_sent_by_leader)) return;
    raft_index index = is_ack ? message->index : 0;
    raft_term *term = &promise->term[message->group];
    raft_index *at = &promise->index[message->group];
    if (promise->replica[message->group] != message->from) {
        promise->replica[message->group] = message->from;
        *term = *at = 0;
    }
    if (message->term < *term) return;
    *at = message->term > *term ? index : TL_MAX(*at, index);
    *term = message->term;
}

void rollback_on_frame(struct sim *sim, struct sim_node *to, const struct sim_node *from,
                       struct bytes payload)
{
    if (sim->swarm.rollback_weight == 0 || !host_has_cluster(to)) return;
    if (node_member(to->node, from->id) == NULL) return;
    struct sim_promise *promise = &to->promises[from->number];
    if (promise->id != from->id) *promise = (struct sim_promise){.id = from->id};
    struct reader reader = reader_make(payload);
    struct raft_batch_head head;
    enum tl_err err = raft_batch_head_decode(&reader, &head);
    for (uint32_t i = 0; err == TL_OK && i < head.messages_count; i++) {
        struct raft_message message;
        err = raft_message_decode(&reader, &message);
        if (err != TL_OK) break;
        bool is_here = host_has(to, message.group) &&
                       tablets_replica_on(&sim->stores[to->store], message.group) == message.to;
        if (is_here) note(promise, &message);
        raft_message_clear(&message);
    }
}

/* ---- observing sent and delivered frames ---- */

static bool head_of(struct bytes payload, struct raft_batch_head *out_head)
{
    struct reader reader = reader_make(payload);
    return raft_batch_head_decode(&reader, out_head) == TL_OK;
}

void rollback_on_sent(struct sim *sim, const struct buf *frame)
{
    struct raft_batch_head head;
    if (!sim->rollback.is_done || frame->data[4] != FRAME_RAFT) return;
    if (head_of(bytes_make(frame->data + FRAME_HEADER_BYTES, frame->count - FRAME_HEADER_BYTES),
                &head)) {
        sim->rollback.incarnation = head.incarnation;
    }
}

void rollback_on_taken(struct sim *sim, const struct sim_node *by, struct bytes payload,
                       uint64_t ignored_count)
{
    struct raft_batch_head head;
    if (sim->rollback.incarnation == 0 || !sim->rollback.knows_better[by->number]) return;
    if (!head_of(payload, &head) || head.incarnation != sim->rollback.incarnation) return;
    sim->result->counters.rollback_messages += head.messages_count;
    if (ignored_count == head.messages_count) return;
    sim_fail(sim, "[85] node %u takes what an old copy of node %u's disk says, and knows better",
             by->number, sim->rollback.node->number);
}

static bool breaks(const struct mem_disk *disk, const struct sim_promise *promise)
{
    for (raft_group g = 0; g < SIM_GROUPS_MAX; g++) {
        const struct mem_log *log = &disk->logs[g];
        uint64_t joined = (promise->replica[g] - promise->id) % (1ull << RAFT_ID_REPLICA_BITS);
        if (promise->term[g] == 0 || (log->has_destroyed && log->destroyed >= joined)) continue;
        if (!log->exists || log->joined != joined) return true;
        if (log->hard_state.term < promise->term[g]) return true;
        if (log->hard_state.term == promise->term[g] && log->last < promise->index[g]) return true;
    }
    return false;
}

/* ---- whether the cluster can survive an outdated disk ---- */

static bool is_healthy(const struct sim *sim, const struct sim_node *node)
{
    return host_has_cluster(node) && !node->is_stopping && !node->has_failed &&
           node->paused_until_ns <= sim->now_ns && node->hangs_until_ns <= sim->now_ns;
}

/* Returns whether a disk may be replaced by its older copy now: all machines are connected, all
 * groups have leaders, and some member can detect that the copy is outdated. */
static bool may_put_back(struct sim *sim, const struct sim_node *node)
{
    bool is_known = false;
    uint32_t led_count = 0;
    for (uint32_t i = 0; i < sim->swarm.nodes_count; i++) {
        const struct sim_node *other = &sim->nodes[i];
        if (!other->is_wanted) continue;
        if (!is_healthy(sim, other)) return false;
        for (raft_group g = 0; g < sim->groups_count; g++) {
            led_count += host_leads(sim, other, g);
        }
        const struct sim_promise *promise = &other->promises[node->number];
        is_known =
            is_known || (other != node && promise->id == node->id && breaks(node->copy, promise));
    }
    return is_known && led_count == sim->groups_count && network_is_whole(sim) &&
           members_can_lose(sim, node);
}

static bool leads(const struct sim *sim, const struct sim_node *node)
{
    return host_leads(sim, node, 0) || host_leads_data(sim, node);
}

/* ---- replacing a disk by its older copy ---- */

void rollback_inject(struct sim *sim, struct sim_node *node)
{
    bool is_of_disk =
        node->copy != NULL && store_id_equal(&node->copy->store_id, &node->disk->store_id);
    if (!is_of_disk || prng_chance(&sim->fault_random, 200000)) {
        if (!node->disk->has_identity || mem_disks_are_full()) return;
        node->copy = mem_disk_copy(node->disk);
        /* Erase the record of a clean stop, with which the node would serve stale local reads from
         * the old copy until its peers reject it. */
        memset(node->copy->stopped, 0, sizeof node->copy->stopped);
        sim_trace(sim, "the disk of n%u is copied", node->number);
        return;
    }
    uint64_t end_ns = sim->now_ns + QUIET_NS + ELECT_NS + REFUSAL_NS;
    if (end_ns > sim->swarm.storm_ns || !may_put_back(sim, node)) return;
    sim->rollback.node = node;
    sim->rollback.number++;
    push_step(sim, QUIET_NS);
}

static void put_back(struct sim *sim, struct sim_node *node)
{
    uint64_t delay_ns = leads(sim, node) ? ELECT_NS : SIM_MS;
    sim->result->counters.rollbacks++;
    sim->result->counters.rollbacks_of_leaders += leads(sim, node);
    node->is_off = true; /* keeps the other modules of the simulator from restarting the node */
    host_crash(sim, node);
    node->is_off = false;
    sim_trace(sim, "n%u goes back to a copy of its disk", node->number);
    for (uint32_t i = 0; i < sim->swarm.nodes_count; i++) {
        const struct sim_promise *promise = &sim->nodes[i].promises[node->number];
        sim->rollback.knows_better[i] =
            &sim->nodes[i] != node && promise->id == node->id && breaks(node->copy, promise);
    }
    host_put_back(sim, node);
    sim->rollback.is_done = true;
    if (sim->options.profile != NULL && sim->options.seed % 5 == 0)
        sim->rollback.delayed_until_ns = sim->now_ns + delay_ns + DELAYED_NS;
    struct sim_event event = {.kind = EVENT_START, .node = node->number};
    sim_push(sim, sim->now_ns + delay_ns, &event);
    push_step(sim, delay_ns + REFUSAL_NS);
}

void rollback_on_event(struct sim *sim, const struct sim_event *event)
{
    struct sim_node *node = sim->rollback.node;
    if (node == NULL || event->a != sim->rollback.number) return;
    if (sim->rollback.is_done) {
        sim_fail(sim, "[39] node %u runs with an old copy of its disk, and no member refuses it",
                 node->number);
    } else if (node->node != NULL && may_put_back(sim, node)) {
        put_back(sim, node);
    } else {
        sim->rollback.node = NULL;
    }
}

bool rollback_explains(const struct sim *sim, const struct sim_node *node)
{
    return sim->rollback.is_done && sim->rollback.node == node;
}

/* Handles the exit of a node whose outdated disk was rejected. If the node restarts on that disk,
 * it must be rejected again. */
void rollback_on_refused(struct sim *sim, struct sim_node *node)
{
    sim->result->counters.rollbacks_refused++;
    struct sim_event event = {.kind = EVENT_START, .node = node->number};
    if (prng_chance(&sim->fault_random, 300000)) {
        sim_push(sim, sim->now_ns + 50 * SIM_MS, &event);
        return;
    }
    sim->rollback = (struct sim_rollback){.number = sim->rollback.number};
    node->copy = NULL;
    members_empty_disk(sim, node);
    sim_push(sim, sim->now_ns + sim_exponential(&sim->fault_random, sim->swarm.down_mean_ns),
             &event);
}
