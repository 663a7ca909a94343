/* expiry.c - checks the lease clock, the replicated clock by which keys and leases expire. Its
 * readings in the committed log are compared with simulated real time, for these invariants:
 *
 *   97  Nothing expires less than its TTL after the request that set or renewed it was sent.
 *   98  The clock rises by no more than the time for which the group had a leader. A moment counts
 *       if, within an election timeout, a replica runs in contact with a leader or a quorum.
 *   99  A leader that no fault delays expires what is due. It records its clock after its first
 *       second and then every 5 s, so that a TTL does not begin again with each restart.
 *  149  A renewal waits for others only briefly, and only while its lease has half of its TTL left.
 */

#include "sim_internal.h"

#include <inttypes.h>
#include <stdlib.h>

#include "src/node/host/host.h"

#define ROUNDING_US 10u
/* The time within which a leader must commit an expiry that is due; users are promised a second. */
#define LATE_US 500000u
#define FIRST_TICK_US 1000000u
#define TICK_INTERVAL_US 5000000u
#define RENEWAL_WAIT_NS (250 * SIM_MS)

void expiry_deinit(struct sim *sim)
{
    for (raft_group g = 0; g < SIM_GROUPS_MAX; g++) free(sim->expiries[g].proposals);
}

/* ---- observing replicas in each event loop iteration ---- */

static void add_led_time(const struct sim *sim, struct sim_expiry *expiry, uint64_t real_ns)
{
    expiry->led_ns += TL_MIN(real_ns - expiry->led_real_ns, sim->swarm.election_timeout_ns);
    expiry->led_real_ns = real_ns;
}

static void note_proposal(struct sim_expiry *expiry, raft_index index, raft_term term)
{
    if (index >= expiry->proposals_capacity) {
        size_t capacity = 2 * (size_t)index;
        expiry->proposals = realloc(expiry->proposals, capacity * sizeof *expiry->proposals);
        TL_ASSERT(expiry->proposals != NULL);
        while (expiry->proposals_capacity < capacity) {
            expiry->proposals[expiry->proposals_capacity++] = (struct proposal){};
        }
    }
    if (expiry->proposals[index].term > term) return;
    expiry->proposals[index] = (struct proposal){.term = term,
                                                 .real_ns = expiry->led_real_ns,
                                                 .led_first_ns = expiry->led_before_turn_ns,
                                                 .led_last_ns = expiry->led_ns};
}

/* Returns a description of the expiry work that the leader is late with, or NULL if there is
 * none. */
static const char *find_delay(const struct sim_expiry *expiry, const struct model_step *step)
{
    uint64_t steady_us = (expiry->floor_ns - expiry->steady_ns) / 1000;
    if (steady_us < LATE_US) return NULL;
    if (expiry->floor_us > step->first_deadline_us + LATE_US) return "expired what is due";
    if (steady_us > FIRST_TICK_US + LATE_US && expiry->tick_term != expiry->steady_term) {
        return "recorded its clock after its first second";
    }
    bool is_recorded = expiry->floor_us <= step->lease_time_us + TICK_INTERVAL_US + LATE_US;
    return is_recorded ? NULL : "recorded its clock for more than 5 s";
}

/* Checks that a leader which no fault delays expires keys and leases on time (invariant 99). */
static void check_expiry_delay(struct sim *sim, const struct sim_node *node,
                               const struct node_group_status *status)
{
    struct sim_expiry *expiry = &sim->expiries[status->group];
    const struct model *model = &sim->models[status->group];
    raft_term term = status->raft.term;
    if ((!sim->swarm.is_punctual && !sim->is_at_rest) || term < expiry->steady_term) return;
    if (status->state.term != term || !status->raft.has_quorum ||
        status->state.deadlines_count == 0 || model->steps_count == 0) {
        expiry->steady_term = 0;
        return;
    }
    if (expiry->steady_term != term) {
        expiry->steady_term = term;
        expiry->steady_ns = expiry->floor_ns = sim->now_ns;
        expiry->floor_us = 0;
    }
    uint64_t passed_us = sim->now_ns / 1000 - expiry->floor_ns / 1000;
    expiry->floor_us = TL_MAX(expiry->floor_us + passed_us, model->lease_time_us);
    expiry->floor_ns = sim->now_ns;
    sim->result->counters.punctual_turns++;
    const struct model_step *step = model_step(model, model->steps_count);
    const char *delay = step->deadlines_count > 0 ? find_delay(expiry, step) : NULL;
    if (delay == NULL) return;
    sim_fail(sim, "[99] group %" PRIu32 ": node %u leads undisturbed, but has not %s",
             status->group, node->number, delay);
}

/* Returns whether the lease, as of the entry `applied`, has less than half of its TTL left at
 * time_us. */
static bool is_past_half(const struct model *model, uint64_t id, raft_index applied,
                         uint64_t time_us)
{
    for (size_t i = model->leases_count; i-- > 0;) {
        const struct model_lease *lease = &model->leases[i];
        if (lease->id != id || lease->index > applied) continue;
        return lease->deadline_us != 0 && time_us + lease->ttl_s * 500000 > lease->deadline_us;
    }
    return false;
}

/* Checks the end of the wait that a leader has planned for its renewals (invariant 149). */
static void check_renewals(struct sim *sim, const struct sim_node *node, raft_group id)
{
    const struct node_group *group = node_find_group(node->node, id);
    const struct node_renewals *renewals = &node->node->requests.renewals;
    const struct lease_clock *clock = &group->expiry.clock;
    if (renewals->end_ns <= clock->read_ns) return;
    uint64_t end_us = lease_clock_us(clock) + (renewals->end_ns - clock->read_ns) / 1000;

    for (const struct node_write *write = group->writes.queued.first; write != NULL;
         write = write->next) {
        if (write->renewal_round != renewals->round) continue;
        struct command command;
        enum tl_err err = command_decode(entry_payload(write->entry), &command);
        TL_ASSERT(err == TL_OK);
        if (renewals->end_ns > write->submitted_ns + RENEWAL_WAIT_NS ||
            is_past_half(&sim->models[id], command.lease, group->state.group.index, end_us)) {
            sim_fail(sim, "[149] group %" PRIu32 ": node %u lets a renewal wait for too long", id,
                     node->number);
        }
    }
}

static bool is_checked(const struct sim *sim, const struct sim_node *node, raft_group group)
{
    return sim->swarm.timed_ppm > 0 &&
           sim->models[group].keys_count + sim->models[group].leases_count > 0 &&
           host_has(node, group);
}

void expiry_before_turn(struct sim *sim, const struct sim_node *node)
{
    sim->turn_real_ns = clocks_real_ns(sim);
    for (raft_group g = 1; g < sim->groups_count; g++) {
        struct sim_expiry *expiry = &sim->expiries[g];
        expiry->is_turn_seen = is_checked(sim, node, g);
        if (!expiry->is_turn_seen) continue;
        struct node_group_status status;
        host_get_status(node, g, &status);
        expiry->last_before_turn = status.raft.last;
        expiry->had_quorum = status.raft.has_quorum;
    }
}

void expiry_after_turn(struct sim *sim, const struct sim_node *node)
{
    for (raft_group g = 1; g < sim->groups_count; g++) {
        struct sim_expiry *expiry = &sim->expiries[g];
        if (!expiry->is_turn_seen || !host_has(node, g)) continue;
        struct node_group_status status;
        host_get_status(node, g, &status);
        bool is_leader = status.raft.role == RAFT_LEADER;
        if (!expiry->had_quorum && !status.raft.has_quorum && !is_leader) continue;
        add_led_time(sim, expiry, sim->turn_real_ns);
        expiry->led_before_turn_ns = expiry->led_ns;
        add_led_time(sim, expiry, clocks_real_ns(sim));
        if (!is_leader) continue;
        for (raft_index i = expiry->last_before_turn + 1; i <= status.raft.last; i++) {
            note_proposal(expiry, i, status.raft.term);
        }
        check_expiry_delay(sim, node, &status);
        check_renewals(sim, node, g);
    }
}

/* ---- checks of expiry in the committed log ---- */

/* Returns the most that the fastest simulated monotonic clock advances in the given real time. */
static uint64_t fastest_us(const struct sim *sim, uint64_t real_ns)
{
    int32_t ppm = 0;
    for (uint32_t i = 0; i < sim->swarm.nodes_count; i++)
        ppm = TL_MAX(ppm, sim->nodes[i].clock_ppm);
    return (real_ns + real_ns / 1000 * (uint64_t)ppm / 1000) / 1000;
}

/* Checks that the lease clock (which measures TTLs) in a committed entry has advanced by no more
 * than the time for which the group had a leader, compared with every earlier entry (invariant
 * 98). */
static void check_stamp(struct sim *sim, raft_group group, const struct proposal *proposal)
{
    struct sim_expiry *expiry = &sim->expiries[group];
    uint64_t time_us = sim->models[group].lease_time_us;
    if (expiry->has_limit) {
        uint64_t limit_us =
            expiry->limit_us + fastest_us(sim, proposal->led_last_ns - expiry->limit_led_ns);
        sim->result->counters.stamps_checked++;
        if (time_us > limit_us + ROUNDING_US) {
            sim_fail(sim,
                     "[98] group %" PRIu32 ": the lease time is %.6f s further than the time with "
                     "a leader allows",
                     group, (double)(time_us - limit_us) / 1e6);
        }
        uint64_t before_ns = proposal->led_first_ns - expiry->limit_led_ns;
        if (time_us >= expiry->limit_us + fastest_us(sim, before_ns)) return;
    }
    expiry->has_limit = true;
    expiry->limit_us = time_us;
    expiry->limit_led_ns = proposal->led_first_ns;
}

/* Checks that no key or lease has expired before its TTL had passed (invariant 97). `real_ns` is at
 * or after the time when the leader proposed the expiry. */
static void check_expiries(struct sim *sim, raft_group group, raft_term term, uint64_t real_ns)
{
    const struct model *model = &sim->models[group];
    struct sim_counters *counters = &sim->result->counters;
    for (size_t i = 0; i < model->expiries_count; i++) {
        const struct model_expiry *expired = &model->expiries[i];
        uint64_t number = model_step(model, expired->ttl_index)->origin;
        uint64_t lived_ns = real_ns - TL_MIN(real_ns, sim->attempts[number - 1].begun_real_ns);
        if (expired->is_lease) {
            counters->leases_expired++;
        } else {
            counters->keys_expired++;
        }
        counters->expiries_after_election +=
            sim->ghosts[group].entries[expired->ttl_index - 1].term != term;
        if (lived_ns >= expired->ttl_s * SIM_S) continue;
        sim_fail(sim,
                 "[97] group %" PRIu32 ": the TTL of %" PRIu64 " s of attempt %" PRIu64
                 " ends %.6f s after it was sent",
                 group, expired->ttl_s, number, (double)lived_ns / (double)SIM_S);
    }
}

static void count_command(struct sim *sim, const struct command *command,
                          const struct kv_result *result)
{
    enum command_type type = command->type;
    struct sim_counters *counters = &sim->result->counters;
    if ((result->flags & KV_RESULT_REPLAYED) != 0) return;
    counters->touches += type == COMMAND_TOUCH && result->status == KV_REPLACED;
    counters->ranges_deleted += type == COMMAND_DELETE_RANGE && result->status == KV_DELETED;
    counters->compound_txns += command->is_compound && result->status == KV_TXN;
    counters->compactions += type == COMMAND_COMPACT && result->status == KV_REPLACED;
    counters->leases_granted += type == COMMAND_GRANT && result->status == KV_CREATED;
    counters->leases_in_tablets +=
        type == COMMAND_RENEW && result->status == KV_REPLACED && sim_is_sharded(sim);
    counters->leases_renewed += type == COMMAND_RENEW && result->status == KV_REPLACED;
    counters->leases_revoked += type == COMMAND_REVOKE && result->status == KV_DELETED;
    counters->leases_refused += result->status == KV_NO_LEASE || result->status == KV_NOT_OWNER;
    counters->ticks += type == COMMAND_TICK;
    counters->ticks_on_full_disks += type == COMMAND_TICK && sim->full.is_active;
}

void expiry_on_committed(struct sim *sim, raft_group group, const struct buf *entry)
{
    struct command command;
    enum tl_err err = command_decode(entry_payload(entry), &command);
    TL_ASSERT(err == TL_OK);
    struct sim_expiry *expiry = &sim->expiries[group];
    raft_index index = entry_index(entry);
    raft_term term = entry_term(entry);
    const struct model_step *step = model_step(&sim->models[group], index);
    count_command(sim, &command, &step->result);
    /* The clock that measures TTLs stops while no key or lease has a deadline. */
    if (step->deadlines_count == 0) expiry->steady_term = 0;
    if (!command.is_timed) return;
    sim_trace(sim, "g%" PRIu32 " entry %" PRIu64 " of type %d has the stamp %" PRIu64, group, index,
              (int)command.type, command.stamp_us);
    if (command.type == COMMAND_TICK) expiry->tick_term = term;
    bool is_known = index < expiry->proposals_capacity && expiry->proposals[index].term == term;
    check_expiries(sim, group, term,
                   is_known ? expiry->proposals[index].real_ns : clocks_real_ns(sim));
    if (is_known) check_stamp(sim, group, &expiry->proposals[index]);
}
