/* faults.c - finds the faults that keep a member from doing its work.
 *
 * A member reports the faults of its own disk and data. The voters of group 0 report which members
 * are down, and the leader of each tablet reports which replicas lag. Each voter of group 0
 * combines these reports once a second, and rules/health.h derives each member's health from them.
 * The voters also tell each other how long a member has been unhealthy, so that the time survives
 * elections, restarts and the exchange of all voters.
 */

#include "peers.h"

/* The duration of a log commit from which the disk is faulty, and not merely busy. */
#define DISK_STALLED_MS 2000u
/* How long an event is reported, so that a peer with the slow rate of reports sees it too. */
#define RECENT_NS (NODE_REPORT_SLOW_NS + 500000000ull)
/* The shortest time for which a replica may lag without progress. */
#define LAGGING_MIN_NS 10000000000ull
/* How long a member remains down without a majority for that, as while another voter restarts. */
#define HIDDEN_DOWN_NS 10000000000ull

const char *member_fault_name(enum member_fault fault)
{
    static const char *const names[] = {
        [MEMBER_FAULT_NONE] = NULL,
        [MEMBER_FAULT_DOWN] = "down",
        [MEMBER_FAULT_RESTARTING] = "restarting",
        [MEMBER_FAULT_DIVERGED] = "diverged",
        [MEMBER_FAULT_DAMAGED] = "damaged",
        [MEMBER_FAULT_SLOW_DISK] = "slow_disk",
        [MEMBER_FAULT_LAGGING] = "lagging",
    };
    TL_ASSERT(fault < TL_COUNT_OF(names));
    return names[fault];
}

/* ---- the faults that a member reports ---- */

/* The time after which a node that has proposed nothing forgets how long its proposals took. */
#define PROPOSAL_AGE_NS 60000000000ull

static bool is_recent(const struct node *node, uint64_t time_ns)
{
    return time_ns != 0 && node->now_ns < time_ns + RECENT_NS;
}

void node_report_health(struct node *node, struct report *report)
{
    if (node_log_commit_age_ms(node) >= DISK_STALLED_MS) node->health.stalled_ns = node->now_ns;
    if (node->now_ns >= node->health.proposed_ns + PROPOSAL_AGE_NS) node->health.proposal_ns = 0;
    uint64_t commit_ns = TL_MAX(node->health.log_commit_ns, node->health.proposal_ns);
    report->health = (struct report_health){
        .commit_ms = (uint16_t)TL_MIN(commit_ns / 1000000, UINT16_MAX),
        .log_commit_us = node_commit_times_median_us(node),
        .reserve_bytes = node_space_now(node)->reserve_bytes,
        .has_slow_disk = is_recent(node, node->health.stalled_ns),
        .is_diverged = node->digests.is_diverged,
        .is_copying = is_recent(node, node->health.copied_ns),
    };
    struct node_peer *self = node_find_peer(node, node->self);
    if (self != NULL) self->reported = report->health;
}

static enum member_fault find_reported_fault(const struct node *node, const struct node_peer *peer)
{
    if (!node_peer_is_up(node, peer)) return MEMBER_FAULT_NONE;
    uint64_t damaged = peer->id == node->self ? node->reports.last.damaged : peer->damaged;
    if (peer->reported.is_diverged) return MEMBER_FAULT_DIVERGED;
    /* A member that is catching up may keep its disk busy, and is repairing its tables. */
    if (peer->reported.is_copying) return MEMBER_FAULT_NONE;
    if (damaged != 0) return MEMBER_FAULT_DAMAGED;
    return peer->reported.has_slow_disk ? MEMBER_FAULT_SLOW_DISK : MEMBER_FAULT_NONE;
}

enum member_fault node_peer_fault(const struct node *node, const struct node_peer *peer)
{
    const struct health *health = &peer->observation.health;
    bool is_failing = health->is_faulty || health->relapses_count > 0;
    if (!node_peer_is_up(node, peer)) return MEMBER_FAULT_DOWN;
    if (is_failing && health->fault != MEMBER_FAULT_DOWN) return health->fault;
    return find_reported_fault(node, peer);
}

/* ---- the observations of a voter of group 0 ---- */

/* Returns the members whose wanted replica of the tablet lags behind a leader with a quorum. */
static struct member_set find_lagging(struct node *node, raft_group tablet)
{
    struct member_set lagging = {};
    struct report_group report;
    if (!node_tablet_report(node, tablet, &report) || report.can_lose < 0) return lagging;
    for (uint32_t i = 0; i < report.voters_count + report.learners_count; i++) {
        if ((report.lagging >> i & 1) == 0) continue;
        raft_id store = node_store_of(node, report.replicas[i]);
        const struct node_peer *peer = node_find_peer(node, store);
        const struct tablet_replica *replica = placement_replica(node->placement, tablet, store);
        if (peer != NULL && replica != NULL && replica->left == 0 && node_peer_is_up(node, peer))
            member_set_add(&lagging, (uint32_t)(peer - node->peers));
    }
    return lagging;
}

/* For each tablet, its leader and the members that the leader reports as lagging. */
struct lag_reports {
    uint32_t leaders[TABLETS_COUNT]; /* indexes of members; undefined if no member lags */
    struct member_set lagging[TABLETS_COUNT];
};

/* Returns the leaders that report the member as lagging. */
static struct member_set find_reporters(const struct lag_reports *reports, uint32_t member)
{
    struct member_set reporters = {};
    for (uint32_t i = 0; i < TABLETS_COUNT; i++) {
        if (member_set_has(reports->lagging[i], member))
            member_set_add(&reporters, reports->leaders[i]);
    }
    return reporters;
}

static uint64_t lagging_since_ns(const struct node *node, uint32_t member)
{
    uint64_t since_ns = node->peers[member].observation.lagging_ns;
    return since_ns != 0 ? since_ns : NODE_NEVER;
}

/* Returns whether a leader's report counts against the member. The two ends of a broken link may
 * report each other, but replacing either end is enough, and a small cluster cannot replace both.
 * The end that has lagged longer stays at fault, so that its time is not reset. Otherwise the end
 * with more reporters is at fault. */
static bool is_at_fault(const struct node *node, const struct lag_reports *reports, uint32_t member,
                        uint32_t leader)
{
    struct member_set leader_reporters = find_reporters(reports, leader);
    if (!member_set_has(leader_reporters, member)) return true;
    uint64_t member_ns = lagging_since_ns(node, member);
    uint64_t leader_ns = lagging_since_ns(node, leader);
    if (member_ns != leader_ns) return member_ns < leader_ns;
    uint32_t member_count = member_set_count(find_reporters(reports, member));
    uint32_t leader_count = member_set_count(leader_reporters);
    return member_count != leader_count ? member_count > leader_count : member >= leader;
}

/* Returns the members that have a lagging replica, and make no progress. A leader sends few
 * snapshots at a time, so waiting for a leader that is sending to others counts as progress. */
static struct member_set find_stalled(struct node *node)
{
    struct lag_reports reports = {};
    struct member_set sending = {};
    for (uint32_t i = 0; i < TABLETS_COUNT; i++) {
        const struct node_peer *leader =
            node_find_peer(node, node_find_route(node, i + 1)->leader.id);
        if (leader == NULL) continue;
        reports.leaders[i] = (uint32_t)(leader - node->peers);
        reports.lagging[i] = find_lagging(node, i + 1);
        MEMBER_SET_FOR_EACH (at, reports.lagging[i]) {
            if (node->peers[at].reported.is_copying) member_set_add(&sending, reports.leaders[i]);
        }
    }

    for (uint32_t i = 0; i < TABLETS_COUNT; i++) {
        if (member_set_has(sending, reports.leaders[i])) reports.lagging[i] = (struct member_set){};
    }

    struct member_set stalled = {};
    for (uint32_t i = 0; i < TABLETS_COUNT; i++) {
        MEMBER_SET_FOR_EACH (at, reports.lagging[i]) {
            if (is_at_fault(node, &reports, at, reports.leaders[i])) member_set_add(&stalled, at);
        }
    }
    return stalled;
}

/* Returns whether a replica of the member has made no progress for too long. The limit grows after
 * each loss, in case the preparation of a large snapshot was mistaken for a fault. */
static bool has_lagged_too_long(const struct node *node, const struct peer_observation *seen)
{
    if (seen->lagging_ns == 0) return false;
    if (seen->health.is_faulty && seen->health.fault == MEMBER_FAULT_LAGGING) return true;
    uint64_t limit_ns = LAGGING_MIN_NS << seen->health.losses_count;
    return node->now_ns >= seen->lagging_ns + TL_MAX(limit_ns, node->options.replace_after_ns);
}

/* Returns whether the member has restarted twice within the probation time. A single restart is
 * no fault, because it ends a fault more often than it begins one. */
static bool observe_restart(const struct node *node, struct node_peer *peer)
{
    struct peer_observation *seen = &peer->observation;
    uint64_t previous = seen->incarnation;
    seen->incarnation = peer->verified_incarnation;
    if (previous == 0 || previous == seen->incarnation) return false;
    uint64_t previous_ns = seen->restarted_ns;
    seen->restarted_ns = node->now_ns;
    return previous_ns != 0 &&
           node->now_ns < previous_ns + health_probation_ns(node->options.replace_after_ns);
}

/* Maintains the time since which a condition has held, which is 0 while it does not hold. */
static void track(const struct node *node, bool holds, uint64_t *since_ns)
{
    if (!holds || *since_ns == 0) *since_ns = holds ? node->now_ns : 0;
}

void node_faults_observe(struct node *node)
{
    struct member_set stalled = node_is_sharded(node) ? find_stalled(node) : (struct member_set){};
    for (uint32_t i = 0; i < node->peers_count; i++) {
        struct node_peer *peer = &node->peers[i];
        struct peer_observation *seen = &peer->observation;

        /* Only a majority of the voters can declare a member down, because this node's own link
         * may be the broken one. */
        bool is_up = node_peer_is_up(node, peer);
        uint64_t lasted_ns = 0;
        bool is_down = !is_up && node_is_reported_down(node, peer->id, &lasted_ns);
        track(node, !is_up && !is_down, &seen->hidden_ns);
        track(node, member_set_has(stalled, i), &seen->lagging_ns);
        bool is_in_doubt = seen->hidden_ns != 0 && node->now_ns < seen->hidden_ns + HIDDEN_DOWN_NS;
        if (is_in_doubt && seen->health.is_faulty) continue;

        enum member_fault fault = is_down ? MEMBER_FAULT_DOWN : find_reported_fault(node, peer);
        if (observe_restart(node, peer)) fault = MEMBER_FAULT_RESTARTING;

        /* Lag is recognized late, so the fault counts from its beginning. */
        if (fault == MEMBER_FAULT_NONE && has_lagged_too_long(node, seen)) {
            fault = MEMBER_FAULT_LAGGING;
            lasted_ns = node->now_ns - seen->lagging_ns;
        }
        health_observe(&seen->health, fault, lasted_ns, node->now_ns,
                       node->options.replace_after_ns);
    }
}

void node_faults_reset(const struct node *node, struct node_peer *peer)
{
    peer->observation = (struct peer_observation){
        .health = {.faulty_ns = node->now_ns,
                   .losses_count = peer->observation.health.losses_count},
    };
}

void node_note_copying(struct node *node)
{
    node->health.copied_ns = node->now_ns;
}

bool node_faults_restart_hidden(const struct node *node, struct node_peer *peer, uint64_t wait_ns)
{
    uint64_t *hidden_ns = &peer->observation.hidden_ns;
    if (*hidden_ns == 0 || node->now_ns < *hidden_ns + wait_ns) return false;
    *hidden_ns = node->now_ns;
    return true;
}
