/* expiry.c - runs a replica's lease clock (rules/lease_clock.h), and proposes the ticks.
 *
 * A tick deletes what is due. It also records the clock in the log, from where the next leader or
 * process continues. So a leader proposes ticks even while nothing is due.
 */

#include "requests.h"

#define FIRST_TICK_US 1000000ull /* after the leadership has begun, so that short ones count too */
#define TICK_INTERVAL_US 5000000ull
#define DEADLINE_STEP_US 10000ull /* deadlines within one step share a tick */

/* ---- the clock ---- */

/* Between the first load of a restore and its seal, a group has rows but no new revision. */
static bool is_restoring(const struct node_group *group)
{
    const struct group_state *state = &group->state.group;
    return node_is_restoring(group->node) ||
           (state->rows_count > 0 && state->revision == node_unwritten_revision(group->node));
}

/* Without a quorum no client can renew anything, so that time does not count. */
static bool is_running(const struct node_group *group)
{
    return group->state.group.deadlines_count > 0 && !is_restoring(group) &&
           raft_hears_quorum(group->raft);
}

/* The time of a process that was paused does not count either. */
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

/* A leader's clock has run on since its own stamp. It is behind that stamp only if a repair has
 * made the leader apply the entry again. */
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

uint64_t node_lease_time_us(const struct node *node, raft_group id)
{
    const struct node_group *group = node_find_group(node, id);
    return group != NULL ? lease_clock_us(&group->expiry.clock) : 0;
}

/* ---- ticks ---- */

static bool may_tick(const struct node_group *group)
{
    if (!is_running(group) || !node_group_may_stamp(group)) return false;
    return !group->repair.is_damaged && !group->node->digests.is_diverged;
}

/* Returns the time of the lease clock at which the next tick is due. */
static uint64_t tick_due_us(const struct node_group *group)
{
    uint64_t first_us = group->state.first_deadline_us;
    if (first_us >= group->expiry.record_us) return group->expiry.record_us;
    return (first_us + DEADLINE_STEP_US - 1) / DEADLINE_STEP_US * DEADLINE_STEP_US;
}

static void propose_tick(struct node_group *group)
{
    struct node *node = group->node;
    struct group_expiry *expiry = &group->expiry;
    struct buf *entry = command_encode(&(struct command){.type = COMMAND_TICK, .is_timed = true});
    node_group_stamp(group, entry);
    uint64_t time_us = node_group_time_us(group, node_clock_us(node));
    raft_term term;
    if (raft_propose(group->raft, entry, time_us, &expiry->tick_index, &term) != TL_OK) {
        buf_release(entry); /* a later pass tries again */
        return;
    }
    expiry->record_us = lease_clock_us(&expiry->clock) + TICK_INTERVAL_US;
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
    expiry->is_blocked = true;
    if (group->apply.is_stalled || node_group_space(group, false) != TL_OK) return;
    propose_tick(group);
    expiry->is_blocked = group->state.group.index >= expiry->tick_index;
}

/* The clock needs a turn within each election timeout, which a node without peers might not
 * have. */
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
        wait_ns = TL_MIN(wait_ns, (due_us - TL_MIN(due_us, now_us)) * 1000);
    }
    return node->now_ns + wait_ns;
}
