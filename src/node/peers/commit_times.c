/* commit_times.c - finds the members whose log commits are far slower than the others'.
 *
 * Each member reports the median time of its recent log commits, so a single stall has no effect.
 * That time does not include replication, and so a leader is comparable with its followers. An idle
 * member reports no time. The result only informs operators, who may drain the member.
 */

#include "peers.h"

/* The shortest time between two samples, so that they cover more than one burst of writes. */
#define SAMPLE_INTERVAL_NS 250000000ull
#define SAMPLE_AGE_MAX_NS 60000000000ull
#define SAMPLES_MIN 5u

/* A member is far slower than another if both this ratio and this difference are reached. */
#define SLOW_FACTOR 5u
#define SLOW_DIFFERENCE_US 10000u

void node_commit_times_add(struct node *node, uint64_t spent_us)
{
    moving_average_add(&node->health.log_commit_ns, spent_us * 1000);
    struct commit_sample *samples = node->health.samples;
    if (node->now_ns < samples[0].ended_ns + SAMPLE_INTERVAL_NS) return;
    memmove(&samples[1], &samples[0], (COMMIT_SAMPLES_COUNT - 1) * sizeof samples[0]);
    samples[0].ended_ns = node->now_ns;
    samples[0].spent_us = (uint32_t)TL_MIN(spent_us + 1, UINT32_MAX);
}

uint32_t node_commit_times_median_us(const struct node *node)
{
    uint32_t sorted[COMMIT_SAMPLES_COUNT] = {};
    uint32_t count = 0;
    for (; count < COMMIT_SAMPLES_COUNT; count++) {
        const struct commit_sample *sample = &node->health.samples[count];
        if (sample->spent_us == 0 || node->now_ns >= sample->ended_ns + SAMPLE_AGE_MAX_NS) break;
        uint32_t at = count;
        for (; at > 0 && sorted[at - 1] > sample->spent_us; at--) sorted[at] = sorted[at - 1];
        sorted[at] = sample->spent_us;
    }
    return count >= SAMPLES_MIN ? sorted[(count - 1) / 2] : 0;
}

uint32_t node_peer_log_commit_us(const struct node *node, const struct node_peer *peer)
{
    return node_peer_is_up(node, peer) ? peer->reported.log_commit_us : 0;
}

bool node_peer_has_slow_commits(const struct node *node, const struct placement *placement,
                                uint32_t position)
{
    TL_ASSERT(placement->members_count == node->peers_count);
    /* A member that receives a snapshot keeps even a good disk busy. */
    uint64_t own_us = node_peer_log_commit_us(node, &node->peers[position]);
    if (own_us < SLOW_DIFFERENCE_US || node->peers[position].reported.is_copying) return false;

    /* Only the members of one shard write the same entries. */
    uint32_t others_count = 0;
    uint32_t faster_count = 0;
    for (uint32_t i = 0; i < node->peers_count; i++) {
        if (i == position || placement->members[i].shard != placement->members[position].shard)
            continue;
        uint64_t other_us = node_peer_log_commit_us(node, &node->peers[i]);
        if (other_us == 0) continue;
        others_count++;
        faster_count += own_us >= SLOW_FACTOR * other_us && own_us >= other_us + SLOW_DIFFERENCE_US;
    }
    return faster_count > 0 && 2 * faster_count >= others_count;
}
