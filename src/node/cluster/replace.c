/* replace.c - the changes of the placement that no operator has requested: a dead member is
 * replaced, a returned member fills a vacancy, the voters of group 0 are exchanged, and a member
 * records its zone.
 *
 * The leader of group 0 checks the members once a second. It keeps no durable state: each decision
 * is one conditional write of the placement, and a new leader counts all times from its election.
 * The decisions affect only where replicas are, so a wrong one costs copying, but never data.
 *
 * A member is replaced only if all of these hold:
 *   1. a majority of group 0's voters has reported it as down for --replace-after;
 *   2. for the same time, fewer than a quarter of the members have been down. More suggest a
 *      failure of the network or of a zone, whose members may then return one by one;
 *   3. no operator has paused replacements;
 *   4. no new replica is being filled, so one replacement runs at a time;
 *   5. the plan finds members with free space, and the changed tablets have a quorum.
 */

#include "cluster.h"

#include <stdlib.h>

#define CHECK_INTERVAL_NS 1000000000ull
/* How long a voter of group 0 must be down before another member gets its vote. A shorter
 * --replace-after applies instead. */
#define VOTER_LOST_NS 60000000000ull
/* The range of the random delay before a member records its zone, for each member of the cluster.
 * The delay keeps the conditional writes of many restarted members from conflicting. */
#define ZONE_SPREAD_NS 50000000ull

/* ---- which members are down ---- */

static bool is_down_for(const struct node *node, const struct node_peer *peer, uint64_t span_ns)
{
    return peer->down_since_ns != 0 && node->now_ns >= peer->down_since_ns + span_ns;
}

bool node_member_is_lost(const struct node *node, raft_id id)
{
    const struct node_peer *peer = node_find_peer((struct node *)node, id);
    uint64_t after_ns = node->options.replace_after_ns;
    uint64_t span_ns = after_ns > 0 ? TL_MIN(after_ns, VOTER_LOST_NS) : VOTER_LOST_NS;
    return peer != NULL && is_down_for(node, peer, span_ns);
}

static bool has_wanted_replica(const struct placement *placement, raft_id store)
{
    for (raft_group tablet = 1; tablet <= TABLETS_COUNT; tablet++) {
        const struct tablet_replica *replica = placement_replica(placement, tablet, store);
        if (replica != NULL && replica->left == 0) return true;
    }
    return false;
}

/* Updates the times since which the members have been down. */
static void observe(struct node *node)
{
    for (uint32_t i = 0; i < node->peers_count; i++) {
        struct node_peer *peer = &node->peers[i];
        bool is_down = !node_peer_is_up(node, peer) && node_is_reported_down(node, peer->id);
        /* The member may have been up between two checks. */
        if (!is_down || peer->heard_ns > peer->down_since_ns) peer->down_since_ns = 0;
        if (is_down && peer->down_since_ns == 0) peer->down_since_ns = node->now_ns;
    }
}

static bool may_be_down(const struct node *node, const struct node_peer *peer)
{
    return !node_peer_is_up(node, peer) || node_is_reported_down(node, peer->id);
}

/* Returns true if several members, and at least a quarter of all, are down. Members without
 * replicas that had failed long before the last member with replicas, such as replaced ones, do not
 * count. */
static bool is_outage(const struct node *node)
{
    uint64_t failed_ns = 0;
    for (uint32_t i = 0; i < node->peers_count; i++) {
        const struct node_peer *peer = &node->peers[i];
        if (may_be_down(node, peer) && has_wanted_replica(node->placement, peer->id)) {
            failed_ns = TL_MAX(failed_ns, peer->heard_ns);
        }
    }
    uint32_t members_count = 0;
    uint32_t down_count = 0;
    for (uint32_t i = 0; i < node->peers_count; i++) {
        const struct node_peer *peer = &node->peers[i];
        bool is_down = may_be_down(node, peer);
        bool is_earlier = is_down && peer->heard_ns + node->options.replace_after_ns < failed_ns &&
                          !has_wanted_replica(node->placement, peer->id);
        if (peer->role != MEMBER_ACTIVE || is_earlier) continue;
        members_count++;
        down_count += is_down;
    }
    return down_count >= 2 && 4 * down_count >= members_count;
}

/* ---- decisions and obstacles ---- */

/* Publishes why a dead member is not replaced, and logs each new reason. */
static void set_obstacle(struct node *node, const struct node_peer *peer, const char *code,
                         const char *reason)
{
    struct node_replacement_status *status = &node->replacement.status;
    char text[sizeof status->reason];
    (void)text_format(text, sizeof text, "%s is down and is not being replaced, because %s.",
                      peer->member.address, reason);
    status->obstacle = code;
    if (strcmp(text, status->reason) == 0) return;
    memcpy(status->reason, text, sizeof text);
    node_log(node, LOG_LEVEL_WARN, "replacement_waits", "member=%s reason=\"%s\"",
             peer->member.address, reason);
}

static void clear_obstacle(struct node *node)
{
    node->replacement.status.obstacle = NULL;
    node->replacement.status.reason[0] = '\0';
}

/* Writes `next`, and takes ownership of it. replacement.proposal describes the change, and is
 * logged as `event` if the write succeeds. */
static void propose(struct node *node, struct placement *next, const char *event)
{
    node_member_write_next(node, next);
    if (node->membership.is_writing) node->replacement.proposed_event = event;
}

void node_replacement_written(struct node *node, bool is_written)
{
    struct node_replacement *replacement = &node->replacement;
    const char *event = TL_TAKE(&replacement->proposed_event);
    if (event == NULL || !is_written) return;
    memcpy(replacement->status.decision, replacement->proposal, sizeof replacement->proposal);
    replacement->status.decisions_count++;
    node_log(node, LOG_LEVEL_INFO, event, "change=\"%s\"", replacement->proposal);
}

/* Returns a member that has another shard in `next` than now, and is in a shard there, or NULL. */
static const struct placement_member *find_assigned(const struct node *node,
                                                    const struct placement *next)
{
    TL_ASSERT(next->members_count == node->placement->members_count);
    for (uint32_t i = 0; i < next->members_count; i++) {
        uint32_t shard = next->members[i].shard;
        if (shard != 0 && shard != node->placement->members[i].shard) return &next->members[i];
    }
    return NULL;
}

/* ---- replacing a dead member ---- */

bool node_replacement_is_paused(const struct node *node)
{
    return node->placement != NULL && node_clock_us(node) < node->placement->paused_until_us;
}

/* Returns whether a tablet with a leader is changing its configuration, or has a new replica that
 * is not filled yet on a member that is up. */
static bool is_moving(const struct node *node)
{
    for (raft_group tablet = 1; tablet <= TABLETS_COUNT; tablet++) {
        struct report_group report;
        bool is_led = node_tablet_report(node, tablet, &report) && report.can_lose >= 0;
        if (is_led && (report.is_joint || report.voters_count == 0)) return true;
        if (is_led && node_tablet_count_filling(node, tablet) > 0) return true;
    }
    return false;
}

static bool is_due(const struct node *node, const struct node_peer *peer)
{
    return peer->role == MEMBER_ACTIVE && is_down_for(node, peer, node->options.replace_after_ns) &&
           has_wanted_replica(node->placement, peer->id);
}

static void propose_replacement(struct node *node, const struct node_peer *dead,
                                struct placement *next)
{
    const struct placement_member *spare = find_assigned(node, next);
    (void)text_format(node->replacement.proposal, sizeof node->replacement.proposal,
                      "%s was down for %llu s, and is replaced by %s.", dead->member.address,
                      (unsigned long long)((node->now_ns - dead->down_since_ns) / 1000000000),
                      spare != NULL ? spare->member.address : "guests");
    node->metrics.replacements_count++;
    clear_obstacle(node);
    propose(node, next, "member_replaced");
}

/* Replaces the first dead member from position `first` on for which there is a plan. If there is
 * none, publishes the obstacle of the member at `first`. */
static void replace_any(struct node *node, uint32_t first, const struct plan_outlook *outlook)
{
    struct placement *next = node_placement_copy(node);
    enum plan_verdict first_verdict = PLAN_SAME;
    for (uint32_t i = first; i < node->peers_count; i++) {
        const struct node_peer *peer = &node->peers[i];
        if (!is_due(node, peer)) continue;
        enum plan_verdict verdict = placement_plan_replace(next, peer->id, outlook).verdict;
        if (verdict == PLAN_CHANGED) {
            propose_replacement(node, peer, next);
            return;
        }
        if (i == first) first_verdict = verdict;
    }
    free(next);
    const struct node_peer *peer = &node->peers[first];
    if (first_verdict == PLAN_NO_QUORUM) {
        set_obstacle(node, peer, "no_quorum", "one of its tablets has no quorum");
    } else if (first_verdict == PLAN_NO_SPACE) {
        set_obstacle(node, peer, "disk_full", "no member has the free space for its replicas");
    } else if (first_verdict == PLAN_NO_SUBSTITUTE) {
        set_obstacle(node, peer, "no_member", "no other member can take its replicas");
    } else {
        set_obstacle(node, peer, "moving", "other replicas are still moving");
    }
}

static void maybe_replace(struct node *node, const struct plan_outlook *outlook)
{
    uint32_t first = 0;
    while (first < node->peers_count && !is_due(node, &node->peers[first])) first++;
    if (first == node->peers_count) {
        clear_obstacle(node);
        return;
    }
    const struct node_peer *peer = &node->peers[first];
    if (node_replacement_is_paused(node)) {
        set_obstacle(node, peer, "paused", "replacements are paused");
    } else if (node->now_ns < node->replacement.outage_ns + node->options.replace_after_ns) {
        set_obstacle(node, peer, "many_down",
                     "a quarter of the members is down or was down recently, which suggests a "
                     "failure of the network");
    } else if (is_moving(node)) {
        set_obstacle(node, peer, "moving", "other replicas are still moving");
    } else {
        replace_any(node, first, outlook);
    }
}

/* ---- vacancies and voters ---- */

static bool has_vacancy(const struct placement *placement)
{
    for (uint32_t shard = 1; shard <= TABLETS_COUNT; shard++) {
        if (placement->vacancies[shard] > 0) return true;
    }
    return false;
}

static void maybe_refill(struct node *node, const struct plan_outlook *outlook)
{
    if (!has_vacancy(node->placement) || node_replacement_is_paused(node) || is_moving(node))
        return;
    struct placement *next = node_placement_copy(node);
    if (placement_plan_refill(next, outlook).verdict != PLAN_CHANGED) {
        free(next);
        return;
    }
    const struct placement_member *spare = find_assigned(node, next);
    TL_ASSERT(spare != NULL);
    (void)text_format(node->replacement.proposal, sizeof node->replacement.proposal,
                      "%s joins shard %u, which had lost a member.", spare->member.address,
                      spare->shard);
    propose(node, next, "shard_refilled");
}

/* Appends to `text` the members that gain or lose their vote in `next`, or their number if there
 * are several. Returns the length of the appended text. */
static size_t name_voters(const struct node *node, const struct placement *next, bool gains,
                          char *text, size_t text_bytes)
{
    uint32_t count = 0;
    const char *address = NULL;
    for (uint32_t i = 0; i < next->members_count; i++) {
        if (placement_member_votes(&next->members[i]) != gains) continue;
        if (placement_member_votes(&node->placement->members[i]) == gains) continue;
        count++;
        address = next->members[i].member.address;
    }
    if (count == 0) return 0;
    const char *verb = gains ? "promoted" : "demoted";
    if (count == 1) return text_format(text, text_bytes, " %s is %s.", address, verb);
    return text_format(text, text_bytes, " %u members are %s.", count, verb);
}

static void maybe_exchange_voters(struct node *node, const struct plan_outlook *outlook)
{
    struct placement *next = node_placement_copy(node);
    if (placement_plan_voters(next, outlook).verdict != PLAN_CHANGED) {
        free(next);
        return;
    }
    char *text = node->replacement.proposal;
    size_t text_bytes = sizeof node->replacement.proposal;
    size_t at = text_format(text, text_bytes, "The voters of the membership group change.");
    at += name_voters(node, next, true, text + at, text_bytes - at);
    (void)name_voters(node, next, false, text + at, text_bytes - at);
    propose(node, next, "voters_changed");
}

/* ---- entry points ---- */

void node_replacement_reset(struct node *node)
{
    for (uint32_t i = 0; i < node->peers_count; i++) node->peers[i].down_since_ns = 0;
    node->replacement.outage_ns = 0;
    node->replacement.check_ns = node->now_ns + CHECK_INTERVAL_NS;
    clear_obstacle(node);
}

void node_replacement_step(struct node *node)
{
    struct node_replacement *replacement = &node->replacement;
    if (!node_is_sharded(node)) return;
    bool is_check_due = node->now_ns >= replacement->check_ns;
    if (is_check_due) replacement->check_ns = node->now_ns + CHECK_INTERVAL_NS;
    node_member_wake_in(node, replacement->check_ns - node->now_ns);
    if (!is_check_due) return;
    observe(node);
    if (is_outage(node)) replacement->outage_ns = node->now_ns;
    if (node->membership.is_writing || node->membership.hint != NULL || node->is_draining) return;
    struct member_outlook outlook;
    node_member_get_outlook(node, RAFT_ID_NONE, &outlook);
    maybe_exchange_voters(node, &outlook.plan);
    if (node->placement->genesis.shards_count == 0 || node->options.replace_after_ns == 0) return;
    if (!node->membership.is_writing) maybe_replace(node, &outlook.plan);
    if (!node->membership.is_writing) maybe_refill(node, &outlook.plan);
}

void node_record_zone(struct node *node)
{
    const struct placement_member *self = placement_find(node->placement, node->self);
    uint64_t *due_ns = &node->replacement.zone_ns;
    if (self == NULL || strcmp(self->member.zone, node->options.zone) == 0) return;
    bool is_first = *due_ns == 0;
    bool is_due_now = node->now_ns >= *due_ns;
    if (is_due_now) {
        *due_ns = node->now_ns + (is_first ? 1 : CHECK_INTERVAL_NS) +
                  prng_below(&node->prng, node->peers_count * ZONE_SPREAD_NS);
    }
    node_member_wake_in(node, *due_ns - node->now_ns);
    if (is_first || !is_due_now || node->membership.is_writing || node->is_draining) return;
    if (node->groups[0]->leader.id == RAFT_ID_NONE) return;
    struct placement *next = node_placement_copy(node);
    memcpy(next->members[self - node->placement->members].member.zone, node->options.zone,
           ZONE_BYTES_MAX);
    next->epoch++;
    (void)text_format(node->replacement.proposal, sizeof node->replacement.proposal,
                      "%s is now in %s%s.", node->options.address,
                      node->options.zone[0] != '\0' ? "zone " : "no zone", node->options.zone);
    propose(node, next, "zone_changed");
}
