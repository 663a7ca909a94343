/* expiry.c - expires keys and leases.
 *
 * Expiry times are measured by the replica's lease clock (rules/lease_clock.h), which this file
 * advances. The leader proposes "ticks": commands that delete the expired keys and leases. A tick
 * also records the clock's time in the Raft log, so that the clock continues from there after a
 * leader change or a restart. The leader therefore proposes ticks even when nothing has expired.
 */

#include "requests.h"

/* The delay before a new leader first records its lease clock (the clock that expires keys) in the
 * log. It is short, so that brief leaderships also advance the clock. */
#define FIRST_TICK_US 1000000ull
#define TICK_INTERVAL_US 5000000ull
/* Keys and leases that expire within one such interval are deleted by one command. */
#define DEADLINE_STEP_US 10000ull

/* ---- the clock that expires keys and leases ---- */

/* Returns true while a backup is being restored. A group that has rows but still has the revision
 * of an empty group is in the middle of a restore, which changes the revision only at its end. */
static bool is_restoring(const struct node_group *group)
{
    const struct group_state *state = &group->state.group;
    return node_is_restoring(group->node) ||
           (state->rows_count > 0 && state->revision == node_unwritten_revision(group->node));
}

/* Returns true if the leader refuses renewals, as far as this replica knows. A follower must know
 * that too, because its clock counts if it becomes the leader. */
static bool refuses_renewals(const struct node_group *group)
{
    if (node_group_is_damaged_at(group, group->leader.id)) return true;
    if (raft_role_of(group->raft) == RAFT_LEADER &&
        (node_group_is_overloaded(group) || group->node->now_ns < group->writes.starved_until_ns ||
         group->node->digests.is_diverged)) {
        return true;
    }
    return raft_newest_conf(group->raft)->voters_count > 0 &&
           node_group_space(group, SPACE_NEED_NONE) != TL_OK;
}

/* Returns true if the clock that expires keys and leases should advance. The clock stops whenever
 * clients cannot renew their leases. */
static bool is_running(const struct node_group *group)
{
    return group->state.group.deadlines_count > 0 && !is_restoring(group) &&
           raft_hears_quorum(group->raft) && !refuses_renewals(group);
}

/* Advances the lease clock by at most one election timeout, so that a long pause of the process
 * does not expire leases. */
static void advance(struct node_group *group, uint64_t now_ns)
{
    uint64_t step_ns_max = is_running(group) ? group->node->options.election_timeout_ns : 0;
    lease_clock_advance(&group->expiry.clock, now_ns, step_ns_max);
}

void node_group_set_lease_clock(struct node_group *group)
{
    lease_clock_set(&group->expiry.clock, group->state.group.lease_time_us,
                    node_monotonic_ns(group->node));
}

/* Sets the lease clock (the clock that expires keys) to the time in the command just applied. A
 * leader that wrote this time itself keeps its clock, which has advanced since. The exception is a
 * leader whose clock is behind, which happens only when it reapplies entries to repair its data. */
void node_group_stamp_applied(struct node_group *group)
{
    const struct group_state *state = &group->state.group;
    if (!node_group_may_stamp(group) ||
        lease_clock_us(&group->expiry.clock) < state->lease_time_us) {
        node_group_set_lease_clock(group);
    }
}

bool node_group_may_stamp(const struct node_group *group)
{
    return raft_role_of(group->raft) == RAFT_LEADER &&
           group->state.group.term == raft_current_term(group->raft);
}

void node_group_stamp(struct node_group *group, struct buf *entry)
{
    TL_ASSERT(node_group_may_stamp(group));
    advance(group, node_monotonic_ns(group->node));
    command_set_stamp(entry, lease_clock_us(&group->expiry.clock));
}

uint64_t node_group_read_lease_clock(struct node_group *group)
{
    advance(group, group->node->now_ns);
    return lease_clock_us(&group->expiry.clock);
}

uint64_t node_lease_time_us(const struct node *node, raft_group id)
{
    const struct node_group *group = node_find_group(node, id);
    return group != NULL ? lease_clock_us(&group->expiry.clock) : 0;
}

/* ---- ticks: the commands that delete expired keys and leases ---- */

static bool may_tick(const struct node_group *group)
{
    return node_group_may_stamp(group) && is_running(group) && !node_group_is_damaged(group) &&
           group->state.group.hold_id == 0;
}

/* Returns the lease clock time at which the leader should next propose a tick, the command that
 * deletes expired keys and leases. */
static uint64_t tick_due_us(const struct node_group *group)
{
    uint64_t first_us = group->state.tick_deadline_us;
    if (first_us >= group->expiry.record_us) return group->expiry.record_us;
    return (first_us + DEADLINE_STEP_US - 1) / DEADLINE_STEP_US * DEADLINE_STEP_US;
}

/* Returns what the clock will show at the next multiple of TICK_INTERVAL_US in monotonic time. The
 * tablets of a shard have one leader, so their ticks at these times share a log commit. */
static uint64_t next_record_us(const struct lease_clock *clock)
{
    uint64_t interval_ns = TICK_INTERVAL_US * 1000;
    return (clock->time_ns + interval_ns - clock->read_ns % interval_ns + 999) / 1000;
}

static void propose_tick(struct node_group *group)
{
    struct node *node = group->node;
    struct group_expiry *expiry = &group->expiry;
    struct buf *entry = command_encode(&(struct command){.type = COMMAND_TICK, .is_timed = true});
    node_group_stamp(group, entry);
    uint64_t clock_us = node_clock_us(node);
    node_group_stamp_clock(group, &entry, clock_us);
    uint64_t time_us = node_group_time_us(group, clock_us);
    raft_term term;
    if (raft_propose(group->raft, entry, time_us, &expiry->tick_index, &term) != TL_OK) {
        buf_release(entry); /* the proposal was refused; the event loop tries again later */
        return;
    }
    expiry->record_us = next_record_us(&expiry->clock);
    node->metrics.ticks_count++;
}

void node_group_expire(struct node_group *group)
{
    struct group_expiry *expiry = &group->expiry;
    advance(group, group->node->now_ns);
    if (!may_tick(group)) return;
    uint64_t now_us = lease_clock_us(&expiry->clock);
    if (expiry->term != group->state.group.term) {
        expiry->term = group->state.group.term;
        expiry->tick_index = 0;
        expiry->record_us = now_us + FIRST_TICK_US;
    }
    if (group->state.group.index < expiry->tick_index || now_us < tick_due_us(group)) return;
    propose_tick(group);
    expiry->is_blocked = group->state.group.index >= expiry->tick_index;
}

/* Returns when node_group_expire() must run next. The lease clock has to be advanced at least once
 * per election timeout, and a node without peers might not otherwise wake up so often. */
uint64_t node_group_expiry_deadline(const struct node_group *group)
{
    if (group->state.group.deadlines_count == 0) return NODE_NEVER;
    const struct node *node = group->node;
    const struct group_expiry *expiry = &group->expiry;
    uint64_t wait_ns = node->options.election_timeout_ns / 3;
    bool is_waiting = expiry->is_blocked || group->state.group.index < expiry->tick_index;
    if (!is_waiting && may_tick(group)) {
        uint64_t due_us = tick_due_us(group);
        uint64_t now_us = lease_clock_us(&expiry->clock);
        /* After one more microsecond, the ticks of all tablets are due despite the rounding. */
        wait_ns = TL_MIN(wait_ns, (due_us - TL_MIN(due_us, now_us) + 1) * 1000);
    }
    return node->now_ns + wait_ns;
}
