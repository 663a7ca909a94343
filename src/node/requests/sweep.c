/* sweep.c - lets the leader of a group propose the entries of a sweep (src/kv/kv_sweep.c).
 *
 * At most one such entry is under way, so a sweep takes no more than its turn among the writes.
 */

#include "requests.h"

#define RETRY_NS 100000000ull /* the pause after a proposal that was refused or lacks space */
#define WAIT_US_MAX 60000000u /* the longest sleep, because the wall clock may jump */

/* Returns the wall clock time at which the leader should propose the next entry, or UINT64_MAX. */
static uint64_t due_us(const struct node_group *group)
{
    const struct group_state *state = &group->state.group;
    uint64_t time_us = kv_sweep_due_us(state, &group->state.versions.rules);
    if (time_us == UINT64_MAX || !node_group_may_stamp(group)) return UINT64_MAX;

    bool is_under_way = group->sweep.term == state->term && state->index < group->sweep.index;
    bool is_hindered = state->hold_id != 0 || node_group_is_damaged(group) ||
                       node_group_is_stalled(group) || node_is_restoring(group->node);
    return is_under_way || is_hindered ? UINT64_MAX : time_us;
}

/* Only the stage of the rows copies values. The others free space, and so must run without any. */
static bool lacks_space(const struct node_group *group)
{
    return kv_sweep_start(&group->state.versions.rules).data[0] == ENV_KEY_ROW &&
           node_group_space(group, SPACE_NEED_LARGE) != TL_OK;
}

static bool propose(struct node_group *group, uint64_t clock_us)
{
    uint64_t items_max = TL_MAX(node_limit(group->node, SWEEP_ITEMS_MAX), 1u);
    struct buf *entry =
        command_encode(&(struct command){.type = COMMAND_SWEEP, .items_max = items_max});
    node_group_stamp_clock(group, &entry, clock_us);
    uint64_t time_us = node_group_time_us(group, clock_us);
    if (raft_propose(group->raft, entry, time_us, &group->sweep.index, &group->sweep.term) == TL_OK)
        return true;
    buf_release(entry);
    return false;
}

void node_group_sweep(struct node_group *group)
{
    struct node *node = group->node;
    uint64_t time_us = due_us(group);
    if (time_us == UINT64_MAX || node->now_ns < group->sweep.retry_ns) return;
    uint64_t clock_us = node_clock_us(node);
    if (node_steady_us(node, clock_us) >= time_us &&
        (lacks_space(group) || !propose(group, clock_us)))
        group->sweep.retry_ns = node->now_ns + RETRY_NS;
}

uint64_t node_group_sweep_deadline(const struct node_group *group)
{
    uint64_t time_us = due_us(group);
    if (time_us == UINT64_MAX) return NODE_NEVER;
    uint64_t wait_us =
        time_us - TL_MIN(time_us, node_steady_us(group->node, node_clock_us(group->node)));
    return TL_MAX(group->sweep.retry_ns, group->node->now_ns + TL_MIN(wait_us, WAIT_US_MAX) * 1000);
}
