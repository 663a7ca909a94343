/* delay.c - a leader delays writes while the tables cannot keep up with them.
 *
 * Each replica computes the rate that its table can take (replica/throttle.c), and reports it. The
 * leader keeps writes in its queue, in the order of their arrival, while they exceed either of two
 * rates:
 *
 * - Its own rate. A write that has waited for half of its timeout is refused.
 * - The rate of its slowest follower, which would otherwise lag without limit, and could neither
 *   serve reads nor take over. But one broken disk must not stop the cluster. So the writes may
 *   always use half of the speed of the leader's flushes, they wait only briefly for a follower,
 *   and none is refused for a follower's sake.
 */

#include "requests.h"

/* The interval at which all buckets are filled, so that the waiting writes share a log commit. */
#define FILL_MS 20u
#define FILL_NS (FILL_MS * 1000000ull)
#define BURST_MS 100u /* the time for which a bucket saves up its rate */
#define DEBT_MS 1000u /* the longest time for which a large write delays the next write */
#define FOLLOWER_DELAY_NS_MAX 250000000ull
/* The delay of a write with a TTL from which the lease clock stops, and for how long it stops. */
#define STARVED_NS 500000000ull

/* ---- token buckets ---- */

/* Adds the tokens for the time since the last call. A rate of 0 means no limit. */
static void bucket_fill(struct write_bucket *bucket, uint64_t rate, uint64_t now_ns)
{
    uint64_t now_ms = now_ns / FILL_NS * FILL_MS;
    int64_t tokens = TL_MAX(bucket->tokens, -(int64_t)(rate * DEBT_MS));
    tokens += (int64_t)(rate * TL_MIN(now_ms - bucket->filled_ms, DEBT_MS + BURST_MS));
    *bucket = (struct write_bucket){.is_limited = rate != 0,
                                    .tokens = TL_MIN(tokens, (int64_t)(rate * BURST_MS)),
                                    .filled_ms = now_ms};
}

static void bucket_charge(struct write_bucket *bucket, const struct node_write *write)
{
    if (bucket->is_limited)
        bucket->tokens -= (int64_t)node_write_cost(1, write->entry_bytes) * 1000;
}

/* Returns the rate that the slowest follower needs, or 0 for no limit. */
static uint64_t followers_rate(const struct node_group *group)
{
    const struct node *node = group->node;
    uint32_t lowest = 0;
    for (uint32_t i = 0; i < node->peers_count; i++) {
        uint32_t rate = node_peer_write_rate(node, &node->peers[i], group->id);
        if (rate != 0 && (lowest == 0 || rate < lowest)) lowest = rate;
    }
    return lowest;
}

bool node_group_limits_writes(struct node_group *group)
{
    struct node *node = group->node;
    if (group->id == 0 || (group->throttle.rate == 0 && !node_group_is_stalled(group) &&
                           node->now_ns >= node->reports.throttled_until_ns)) {
        return false;
    }

    uint64_t flush_rate = node->flush.recent_cost * 1000 / (node->flush.recent_ns / 1000000 + 1);
    bucket_fill(&node->requests.guaranteed_bucket, flush_rate / 2, node->now_ns);
    bucket_fill(&group->writes.own_bucket, group->throttle.rate, node->now_ns);
    bucket_fill(&group->writes.followers_bucket, followers_rate(group), node->now_ns);
    return true;
}

void node_group_charge_write(struct node_group *group, const struct node_write *write)
{
    /* Renewals are not delayed, and must not take the whole rate from the other writes. */
    if (write->has_renewal_slot) return;
    bucket_charge(&group->writes.own_bucket, write);
    bucket_charge(&group->writes.followers_bucket, write);
    bucket_charge(&group->node->requests.guaranteed_bucket, write);
}

/* ---- admission ---- */

static bool is_prepare_that(const struct node_write *write, enum prepare_wait wait)
{
    if (!write->is_prepare) return false;
    const struct command command = node_write_command(write);
    return attempt_step_of(&command).wait == wait;
}

/* Returns true if the write has to wait. It waits for a follower only if may_wait is set. */
static bool exceeds_limit(const struct node_group *group, const struct node_write *write,
                          bool may_wait)
{
    const struct node *node = group->node;
    enum command_type type = command_type_of(entry_payload(write->entry));
    if (command_has_flag(type, CMD_PASSES_STALL)) return false;
    if (node_group_is_stalled(group)) return true;

    /* Keys would expire, or other requests wait, for these commands. Those that write no rows may
     * also use the reserve of the memtables. */
    if (type == COMMAND_RENEW || type == COMMAND_HOLD) return false;
    if (node_group_is_overloaded(group)) return true;
    if (command_has_flag(type, CMD_RENEWAL) || command_has_flag(type, CMD_URGENT)) return false;
    if (is_prepare_that(write, PREPARE_WAITS_FOR_LOCKS)) return false;

    /* Nothing is proposed and charged during a hold, so the whole queue would pass. */
    if (write->was_delayed && group->state.group.hold_id != 0) return true;
    if (group->writes.own_bucket.tokens < 0) return true;
    return group->writes.followers_bucket.tokens < 0 &&
           node->requests.guaranteed_bucket.tokens < 0 && may_wait &&
           node->now_ns < write->submitted_ns + FOLLOWER_DELAY_NS_MAX;
}

void node_write_delay(struct node *node, struct node_write *write)
{
    write->retry_ns = (node->now_ns / FILL_NS + 1) * FILL_NS;
    node->requests.check_ns = TL_MIN(node->requests.check_ns, write->retry_ns);

    node->metrics.writes_delayed_count += !write->was_delayed;
    write->was_delayed = true;
    node->metrics.writes_delayed_ns +=
        write->retry_ns - TL_MAX(node->now_ns, node->requests.delayed_until_ns);
    node->requests.delayed_until_ns = write->retry_ns;
}

bool node_group_admit_write(struct node_group *group, struct node_write *write)
{
    struct node *node = group->node;
    bool has_time = node->now_ns + (node->now_ns - write->submitted_ns) < write->deadline_ns;
    bool has_place = write->was_delayed || write->has_renewal_slot ||
                     node_has_spare_places(node, write->share, write->tenant);
    if (!exceeds_limit(group, write, has_time && has_place)) return true;

    /* Clients also keep keys alive by writing them again. */
    if (!write->was_delayed) write->is_timed = node_write_command(write).is_timed;
    if (write->is_timed && (!has_place || node->now_ns >= write->submitted_ns + STARVED_NS))
        group->writes.starved_until_ns = node->now_ns + STARVED_NS;

    if (is_prepare_that(write, PREPARE_WAITS_NEVER)) {
        /* The attempt may have locks in other tablets. The next attempt waits before it has any. */
        node_write_finish_later(node, write, TL_ERR_LOCKED);
    } else if (has_time && has_place) {
        node_write_delay(node, write);
    } else {
        node_write_finish_later(node, write, TL_ERR_STALLED);
    }
    return false;
}
