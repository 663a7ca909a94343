/* clocks.c - combines the voters' clocks into the time that is used to timestamp new log entries
 * and to check the timestamps that clients send (causal tokens). */

#include "peers.h"

/* The maximum difference between a leader's timestamps and the median of the voters' clocks. */
#define NODE_CLOCK_APART_US 1000000ull
/* The time for which the leader of group 0 waits for a third clock, if two clocks disagree. */
#define CLOCK_DOUBT_S 60u
constexpr uint64_t OBSERVATION_INTERVAL_NS = 100'000'000;

static_assert(STEADY_CLOCK_JUMP_US <= KV_CLOCK_TOLERANCE_US, "a smaller step keeps all horizons");

/* Sorts the clocks of this node, and of the voters of its groups, into out_clocks, and returns
 * their number. This node's clock counts even if it is no longer a voter, because it leads until
 * its removal is committed. */
static uint32_t sorted_clocks(const struct node *node, uint64_t own_us,
                              uint64_t out_clocks[CLUSTER_MEMBERS_MAX + 1])
{
    uint32_t count = 1;
    out_clocks[0] = own_us;
    for (uint32_t i = 0; i < node->peers_count; i++) {
        const struct node_peer *peer = &node->peers[i];
        bool shares_tablet = peer->role == MEMBER_ACTIVE && peer->pace.shares_tablet;
        bool counts = node_peer_votes(peer) || shares_tablet;
        if (peer->id == node->self || !counts || !peer->has_clock) continue;
        uint64_t clock_us = peer->clock_us + (node->now_ns - peer->clock_read_ns) / 1000;
        uint32_t at = count++;
        for (; at > 0 && out_clocks[at - 1] > clock_us; at--) out_clocks[at] = out_clocks[at - 1];
        out_clocks[at] = clock_us;
    }
    TL_ASSERT(count <= CLUSTER_MEMBERS_MAX + 1);
    return count;
}

static uint64_t own_clock_us(const struct node *node)
{
    return node->io.clock_us(node->io.context);
}

uint64_t node_clock_us(const struct node *node)
{
    uint64_t own_us = own_clock_us(node);
    uint64_t clocks[CLUSTER_MEMBERS_MAX + 1];
    uint32_t count = sorted_clocks(node, own_us, clocks);
    uint64_t median_us = clocks[(count - 1) / 2];
    uint64_t highest_us = median_us + NODE_CLOCK_APART_US;
    uint64_t lowest_us = median_us - TL_MIN(median_us, NODE_CLOCK_APART_US);
    return TL_MIN(TL_MAX(own_us, lowest_us), highest_us);
}

/* Clocks arrive with Raft messages, so a follower may never know more than two. */
bool node_clock_is_in_doubt(const struct node *node)
{
    if (node->groups_count == 0) return true;
    uint64_t clocks[CLUSTER_MEMBERS_MAX + 1];
    uint32_t count = sorted_clocks(node, own_clock_us(node), clocks);
    if (count > 2 || (count == 2 && clocks[1] - clocks[0] <= NODE_CLOCK_APART_US)) return false;

    /* An uncertain time is better than an archive that stands still while a voter is down. */
    const struct node_group *group = node->groups[0];
    if (group->leader.id != node->self) return true;
    return count == 2 && node->now_ns < group->leader.since_ns + CLOCK_DOUBT_S * 1000000000ull;
}

void node_clocks_step(struct node *node)
{
    struct node_clocks *clocks = &node->clocks;
    if (node->now_ns < clocks->next_ns) return;
    clocks->next_ns = node->now_ns + OBSERVATION_INTERVAL_NS;
    if (!node_clock_is_in_doubt(node))
        steady_clock_observe(&clocks->steady, node_clock_us(node), node->now_ns);
}

uint64_t node_steady_us(const struct node *node, uint64_t clock_us)
{
    return steady_clock_us(&node->clocks.steady, clock_us, node->now_ns);
}

uint64_t node_group_time_us(struct node_group *group, uint64_t wanted_us)
{
    const struct node *node = group->node;
    TL_ASSERT(raft_role_of(group->raft) == RAFT_LEADER);
    struct raft_leadership leadership = raft_leadership_of(group->raft);
    struct log_time *time = &group->log.time;
    if (time->term != leadership.term) {
        log_time_begin(time, leadership.term, leadership.began_ns, leadership.last_time_us);
    }
    return log_time_advance(time, node->now_ns, wanted_us);
}

uint64_t node_group_time_wait_ns(const struct node_group *group, uint64_t time_us)
{
    TL_ASSERT(group->log.time.term > 0); /* this node has led the group */
    return group->log.time.at_ns + log_time_wait_ns(&group->log.time, time_us);
}

/* Returns true if a client's causal token (the timestamp of a log entry that it has seen) lies too
 * far ahead of this replica's log and of the median of the voters' clocks. Of two middle clocks the
 * later one is used, because accepting an invalid token is harmless, but refusing a valid one is
 * not. */
bool node_group_token_is_ahead(const struct node_group *group, uint64_t causal_token_us)
{
    TL_ASSERT(group->raft != NULL);
    const struct node *node = group->node;
    uint64_t known_us = TL_MAX(group->state.group.time_us, raft_last_time_us(group->raft));
    if (causal_token_us <= known_us) return false;
    uint64_t clocks[CLUSTER_MEMBERS_MAX + 1];
    uint32_t count = sorted_clocks(node, own_clock_us(node), clocks);
    known_us = TL_MAX(known_us, clocks[count / 2]);
    return causal_token_us - TL_MIN(causal_token_us, known_us) > NODE_CAUSAL_TOKEN_AHEAD_US;
}

uint64_t node_log_time_seconds(uint64_t span_us)
{
    return log_time_seconds_until(span_us);
}
