/* reports.c - periodic status reports between all members, and which members are up.
 *
 * In Raft, followers do not send messages to each other. So every member sends a report to every
 * other member, from which each learns which members are up, and which version of the placement
 * (the list of members and replicas) they have applied. A report is usually sent when the event
 * loop is awake anyway, for example for a heartbeat. A timer wakes the loop only if nothing else
 * does so in time. In a large cluster most peers get fewer reports (pace.c).
 */

#include "peers.h"

/* The minimum and maximum interval between status reports to the peers. With heartbeats every 50
 * ms, reports are about 100 ms apart. */
#define REPORT_EARLY_NS 75000000ull
#define REPORT_LATE_NS 150000000ull

/* The maximum age at which a peer's periodic status report counts as recent. */
#define REPORT_FRESH_NS 1000000000ull

#define RATE_WINDOW_MS 2000u

/* Reads wait for a replica that has to apply at most this many entries again after a switch of its
 * table. With more entries, other replicas serve the reads meanwhile. */
#define REWOUND_WAIT_ENTRIES_MAX 32768u

/* A member that sends nothing still counts as up for this long, because it may be paused, or its
 * link may be slow. */
#define UP_SILENT_NS 5000000000ull
/* A member that refuses connections still counts as up for this long. Its process has ended, but
 * may be restarting. */
#define UP_REFUSED_NS 1000000000ull
/* The silence after which a member's watchers are expected elsewhere. The events that they need
 * must still be in the history then, so this is much shorter than UP_SILENT_NS. */
#define PRESENT_SILENT_NS 1000000000ull

void node_reports_wake(struct node *node)
{
    node->reports.sent_ns = 0;
}

static bool is_up_at(const struct node *node, const struct node_peer *peer, uint64_t now_ns)
{
    uint64_t span_ns = peer->is_refusing ? UP_REFUSED_NS : UP_SILENT_NS;
    /* While this node was paused, it could not have heard the peer. */
    if (!peer->is_gone && !peer->is_refusing)
        span_ns += node->patience.paused_ns - peer->heard_paused_ns;
    return peer->id == node->self || now_ns < node_peer_current_ns(peer) + span_ns;
}

/* ---- damaged tables ---- */

bool node_group_is_damaged_at(const struct node_group *group, raft_id store)
{
    if (store == group->node->self) return node_group_is_damaged(group);
    const struct node_peer *peer = node_find_peer(group->node, store);
    return peer != NULL && (peer->damaged >> group->id & 1) != 0;
}

bool node_group_is_healthy_at(const struct node_group *group, const struct node_peer *peer)
{
    return peer->is_up[PEER_CLASS_RAFT] && !node_group_is_damaged_at(group, peer->id) &&
           !node_differs(group->node, peer->id) &&
           raft_conf_is_member(raft_newest_conf(group->raft), node_group_replica(group, peer->id));
}

bool node_group_has_healthy_peer(const struct node_group *group)
{
    for (uint32_t i = 0; i < group->node->peers_count; i++) {
        if (node_group_is_healthy_at(group, &group->node->peers[i])) return true;
    }
    return false;
}

static uint64_t find_damaged(const struct node *node)
{
    uint64_t damaged = 0;
    for (uint32_t i = 0; i < node->groups_count; i++) {
        if (node_group_is_damaged(node->groups[i])) damaged |= UINT64_C(1) << node->groups[i]->id;
    }
    return damaged;
}

/* ---- the report of a tablet ---- */

static void name_replicas(const struct raft_conf *conf, struct report_group *report)
{
    report->voters_count = conf->voters_count;
    /* No correct leader gives a tablet more members than a report holds. */
    report->learners_count = TL_MIN(conf->learners_count, RAFT_MEMBERS_MAX - conf->voters_count);
    memcpy(report->replicas, conf->voters, conf->voters_count * sizeof conf->voters[0]);
    memcpy(report->replicas + conf->voters_count, conf->learners,
           report->learners_count * sizeof conf->learners[0]);
}

/* Returns whether a snapshot is being prepared that the replica has to wait for. It must not be
 * replaced because of the sender's slow disk. */
static bool awaits_cut(const struct node_group *group, raft_id replica)
{
    struct node *node = group->node;
    if (node->now_ns < node->snapshots.cutting_until_ns) return true;
    const struct node_peer *peer = node_find_peer(node, node_store_of(node, replica));
    return group->snapshot.delegation.peer == replica && peer != NULL &&
           peer->snapshots[group->id].failures_count < SNAPSHOT_EXCUSED_FAILURES;
}

static void find_lagging(const struct node_group *group, const struct raft_status *status,
                         struct report_group *report)
{
    for (uint32_t i = 0; i < status->peers_count; i++) {
        const struct raft_peer_status *peer = &status->peers[i];
        bool is_waiting = peer->state == RAFT_NEEDS_SNAPSHOT && awaits_cut(group, peer->id);
        if ((peer->state == RAFT_REPLICATE || is_waiting) && peer->is_recently_active) continue;
        for (uint32_t k = 0; k < report->voters_count + report->learners_count; k++) {
            if (report->replicas[k] == peer->id && peer->id != status->leader)
                report->lagging |= (uint16_t)(1u << k);
        }
    }
}

void node_group_report(const struct node_group *group, struct report_group *out_report)
{
    TL_ASSERT(group->raft != NULL);
    struct raft_status status;
    raft_get_status(group->raft, &status);
    struct quorum quorum = node_group_judge(group, NULL);
    *out_report = (struct report_group){
        .group = group->id,
        .term = status.term,
        .epoch = status.is_conf_committed ? status.conf.epoch : 0,
        .is_joint = status.conf.outgoing_count > 0,
        .can_lose = quorum.is_lost ? quorum.can_lose : TL_MAX(quorum.can_lose, 0),
        .rows_count = group->state.group.rows_count,
        .revision = group->state.group.revision,
        .bytes = table_data_bytes(group->storage.table),
    };
    if (status.is_conf_committed) name_replicas(&status.conf, out_report);
    find_lagging(group, &status, out_report);
}

bool node_tablet_report(const struct node *node, raft_group tablet, struct report_group *out_report)
{
    const struct node_group *group = node_find_route(node, tablet);
    TL_ASSERT(tablet >= 1 && tablet <= TABLETS_COUNT);
    TL_ASSERT(group != NULL);
    if (group->raft != NULL && raft_role_of(group->raft) == RAFT_LEADER) {
        node_group_report(group, out_report);
        return true;
    }
    *out_report = group->report.content;
    return group->report.from != RAFT_ID_NONE && group->report.from == group->leader.id &&
           node_monotonic_ns(node) < group->report.current_ns + REPORT_FRESH_NS;
}

/* ---- reaching a leader directly or through another member ---- */

static bool is_heard(const struct node *node, const struct node_peer *peer)
{
    return peer != NULL && node->now_ns < peer->heard_ns + node->options.election_timeout_ns;
}

/* Returns true if this node leads the group with a quorum, or is in direct contact with a leader
 * that has a quorum. */
static bool has_leader_contact(const struct node_group *group)
{
    const struct node *node = group->node;
    if (group->raft != NULL && raft_leader(group->raft) != RAFT_ID_NONE) {
        struct raft_status status;
        raft_get_status(group->raft, &status);
        if (status.has_quorum) return true;
    }
    const struct received_report *report = &group->report;
    return report->from != RAFT_ID_NONE && report->from == group->leader.id &&
           report->content.can_lose >= 0 &&
           node->now_ns < report->current_ns + node->options.election_timeout_ns;
}

/* Returns a member that has just reported that it reaches the group's leader, if this node does
 * not. Members that report at the slow rate are considered only if may_be_slow is set. */
static raft_id find_relay(const struct node_group *group, bool may_be_slow)
{
    const struct node *node = group->node;
    if (group->leader.id == node->self || !node_is_sharded(node)) return RAFT_ID_NONE;
    /* The leader may have failed, rather than be unreachable only from here. So wait until the
     * other members would have noticed and reported such a failure. Otherwise one of them might
     * forward a write to the failed leader, and the client would not learn its outcome. */
    uint64_t silent_ns = node->options.election_timeout_ns + REPORT_LATE_NS;
    if (node->now_ns < group->report.current_ns + silent_ns) return RAFT_ID_NONE;
    if (has_leader_contact(group)) return RAFT_ID_NONE;
    for (uint32_t i = 0; i < node->peers_count; i++) {
        /* Start the search at a different member for each group, to spread the load of
         * forwarding. */
        const struct node_peer *peer = &node->peers[(i + group->id) % node->peers_count];
        bool is_slow = peer->pace.quiet_until_ns != 0;
        if (is_slow && (!may_be_slow || peer->heard_ns < group->report.current_ns + silent_ns))
            continue;
        bool can_relay = peer->is_up[PEER_CLASS_FORWARD];
        if (can_relay && (peer->reached >> group->id & 1) != 0 && is_heard(node, peer)) {
            return peer->id;
        }
    }
    return RAFT_ID_NONE;
}

raft_id node_group_find_relay(const struct node_group *group)
{
    return find_relay(group, false);
}

/* Asks for reports at the full rate from one relay for each tablet that needs one. */
static void keep_relays(struct node *node)
{
    for (uint32_t i = 1; i < node->routes_count; i++) {
        raft_id relay = find_relay(node->groups[i], false);
        node_pace_need(node, relay != RAFT_ID_NONE ? relay : find_relay(node->groups[i], true));
    }
}

bool node_group_reaches_leader(const struct node_group *group)
{
    return has_leader_contact(group) || node_group_find_relay(group) != RAFT_ID_NONE;
}

bool node_tablet_lacks_quorum(const struct node *node, raft_group tablet)
{
    const struct node_group *group = node_find_route(node, tablet);
    uint64_t known_ns = TL_MAX(group->leader.since_ns, group->report.current_ns);
    return node->now_ns >=
               node_group_leader_wait_end_ns(group, known_ns + node->options.election_timeout_ns) &&
           !node_group_reaches_leader(group);
}

bool node_group_serves(const struct node_group *group)
{
    const struct node *node = group->node;
    if (group->raft == NULL || group->replica.is_muted) return false;
    if (node_group_is_damaged(group)) return false;
    if (raft_applied_index(group->raft) > group->state.group.index + REWOUND_WAIT_ENTRIES_MAX)
        return false;
    if (group->id == 0 || !node_is_sharded(node)) return true;
    const struct tablet_replica *listed = placement_replica(node->placement, group->id, node->self);
    bool is_leaving =
        listed != NULL && listed->joined == group->replica.joined && listed->left != 0;
    return !is_leaving && node_group_votes(group) && node_group_find_relay(group) == RAFT_ID_NONE;
}

static uint64_t find_reached(const struct node *node)
{
    uint64_t reached = 0;
    for (uint32_t i = 1; i < node->routes_count && node_is_sharded(node); i++) {
        if (has_leader_contact(node->groups[i])) reached |= UINT64_C(1) << node->groups[i]->id;
    }
    return reached;
}

/* ---- configurations ---- */

static bool is_store_up(const struct node *node, raft_id store)
{
    const struct node_peer *peer = node_find_peer((struct node *)node, store);
    return peer != NULL && node_peer_is_up(node, peer);
}

bool node_tablet_is_settled(const struct node *node, raft_group tablet)
{
    TL_ASSERT(node_is_sharded(node));
    struct report_group report;
    if (!node_tablet_report(node, tablet, &report)) return false;
    if (report.is_joint || report.voters_count == 0) return false;
    const struct tablet *wanted = &node->placement->tablets[tablet - 1];
    uint32_t voters_count = 0;
    for (uint32_t i = 0; i < wanted->replicas_count; i++) {
        const struct tablet_replica *replica = &wanted->replicas[i];
        raft_id id = raft_id_of_replica(replica->store, replica->joined);
        bool votes = raft_ids_contain(report.replicas, report.voters_count, id);
        if (replica->left != 0 && votes) return false;
        if (replica->left == 0 && !votes && is_store_up(node, replica->store)) return false;
        voters_count += votes;
    }
    return voters_count == report.voters_count;
}

bool node_tablet_is_filled(const struct node *node, raft_group tablet,
                           const struct tablet_replica *replica)
{
    TL_ASSERT(node_is_sharded(node));
    struct report_group report;
    /* The result is ignored, because an outdated list of voters is good enough. */
    (void)node_tablet_report(node, tablet, &report);
    raft_id id = raft_id_of_replica(replica->store, replica->joined);
    return report.voters_count == 0 || raft_ids_contain(report.replicas, report.voters_count, id);
}

static bool names(const struct report_group *report, raft_id id)
{
    return raft_ids_contain(report->replicas, report->voters_count + report->learners_count, id);
}

static void keep_if_final(struct report_group *final, const struct report_group *report)
{
    if (report->voters_count > 0 && !report->is_joint && report->epoch >= final->epoch)
        *final = *report;
}

bool node_tablet_has_left_out(const struct node *node, raft_group tablet,
                              const struct tablet_replica *replica)
{
    if (replica->left == 0) return false;
    struct report_group last, final = node_find_route(node, tablet)->report.final;
    (void)node_tablet_report(node, tablet, &last); /* an outdated report is good enough */
    keep_if_final(&final, &last);

    /* The leader may have a later placement, in which the replica returns. */
    raft_id id = raft_id_of_replica(replica->store, replica->joined);
    if (last.epoch > final.epoch && names(&last, id)) return false;
    bool is_new = final.epoch >= replica->left;
    return is_new && !names(&final, id);
}

uint32_t node_tablet_count_filling(const struct node *node, raft_group tablet)
{
    const struct tablet *wanted = &node->placement->tablets[tablet - 1];
    uint32_t count = 0;
    for (uint32_t i = 0; i < wanted->replicas_count; i++) {
        const struct tablet_replica *replica = &wanted->replicas[i];
        count += replica->left == 0 && !node_tablet_is_filled(node, tablet, replica) &&
                 is_store_up(node, replica->store);
    }
    return count;
}

/* ---- the rates of requests ----
 *
 * A tablet's leader does not see the reads that other replicas serve. So each member counts the
 * requests of its own clients, and the rate of a tablet is the sum over the members.
 */

void node_count_request(struct node *node, raft_group tablet, bool is_write)
{
    TL_ASSERT(tablet >= 1 && tablet <= TABLETS_COUNT);
    uint64_t *counts = is_write ? node->reports.writes_counts : node->reports.reads_counts;
    counts[tablet - 1]++;
}

/* Returns *count as a rate per second, and resets the count. The rate is rounded up, so that 0
 * means no requests. */
static uint32_t collect_rate(uint64_t *count, uint64_t span_ms)
{
    uint64_t per_s = (*count * 1000 + span_ms - 1) / span_ms;
    *count = 0;
    return (uint32_t)TL_MIN(per_s, UINT32_MAX);
}

static void maybe_end_window(struct node *node)
{
    struct node_reports *reports = &node->reports;
    uint64_t span_ms = (node->now_ns - reports->window_ns) / 1000000;
    if (span_ms < RATE_WINDOW_MS) return;
    reports->window_ns = node->now_ns;
    for (uint32_t i = 0; i < TABLETS_COUNT; i++) {
        reports->rates[i].reads_per_s = collect_rate(&reports->reads_counts[i], span_ms);
        reports->rates[i].writes_per_s = collect_rate(&reports->writes_counts[i], span_ms);
    }
}

void node_tablet_sum_rates(const struct node *node, struct node_tablet_status *status)
{
    uint32_t at = status->group - 1;
    TL_ASSERT(at < TABLETS_COUNT);
    status->reads_per_s = node->reports.rates[at].reads_per_s;
    status->writes_per_s = node->reports.rates[at].writes_per_s;
    uint64_t now_ns = node_monotonic_ns(node);
    for (uint32_t i = 0; i < node->peers_count; i++) {
        const struct node_peer *peer = &node->peers[i];
        if (peer->id == node->self || now_ns >= node_peer_current_ns(peer) + REPORT_FRESH_NS)
            continue;
        status->reads_per_s += peer->rates[at].reads_per_s;
        status->writes_per_s += peer->rates[at].writes_per_s;
    }
}

/* ---- the rates that tables can take ---- */

static void report_write_rates(const struct node *node, struct report_write_rates *rates)
{
    for (uint32_t i = 1; i < node->groups_count; i++) {
        const struct node_group *group = node->groups[i];
        if (group->throttle.rate == 0 || node_group_is_leaving(group)) continue;
        rates->groups |= 1u << group->id;
        rates->rates[group->id] = group->throttle.rate;
    }
}

uint32_t node_peer_write_rate(const struct node *node, const struct node_peer *peer,
                              raft_group group)
{
    return node->now_ns < peer->heard_ns + REPORT_FRESH_NS ? peer->write_rates.rates[group] : 0;
}

/* ---- sending and receiving ---- */

/* Adds the demand for the long history. Older versions refuse new flags, but ignore the entry of a
 * tablet that the cluster does not have. */
static void report_history_demand(const struct node *node, struct report *report)
{
    uint32_t demand_ms = node_shared_history_demand_ms(node);
    if (demand_ms == 0 || node_find_route(node, TABLETS_COUNT) != NULL) return;
    report->groups[report->groups_count++] =
        (struct report_group){.group = TABLETS_COUNT, .history_demand_ms = demand_ms};
}

static void report_tablets(struct node *node, struct report *report)
{
    if (!node_is_sharded(node)) return;
    for (uint32_t i = 1; i < node->groups_count; i++) {
        struct node_group *group = node->groups[i];
        if (raft_role_of(group->raft) != RAFT_LEADER) continue;
        TL_ASSERT(report->groups_count < TL_COUNT_OF(report->groups));
        struct report_group *own = &report->groups[report->groups_count++];
        node_group_report(group, own);
        keep_if_final(&group->report.final, own);
    }
}

/* Returns whether two reports describe the same Raft configuration. The epoch does not suffice,
 * because a learner can replace a voter between two reports, within one epoch. */
static bool has_same_conf(const struct report_group *one, const struct report_group *other)
{
    size_t bytes = (one->voters_count + one->learners_count) * sizeof one->replicas[0];
    return one->epoch == other->epoch && one->is_joint == other->is_joint &&
           one->voters_count == other->voters_count &&
           one->learners_count == other->learners_count &&
           memcmp(one->replicas, other->replicas, bytes) == 0;
}

static void on_tablet_report(struct node *node, const struct node_peer *peer,
                             const struct report_group *report)
{
    TL_ASSERT(peer->id != node->self);
    struct node_group *group = node_find_route(node, report->group);
    if (group == NULL || report->term < group->report.content.term) return;
    /* If the group's Raft configuration has changed, a pending membership or shard change may be
     * able to proceed. */
    if (!has_same_conf(report, &group->report.content)) {
        node_member_wake(node);
        node_changes_wake(node);
    }
    group->report.content = *report;
    keep_if_final(&group->report.final, report);
    group->report.from = peer->id;
    group->report.current_ns = node_peer_current_ns(peer);
}

/* Demands the long history once when a member becomes unreachable. A member that stays away has no
 * watchers left, and neither has a member that was never heard. */
static void check_departure(struct node *node, struct node_peer *peer)
{
    uint64_t silent_ns = TL_MAX(PRESENT_SILENT_NS, node->options.election_timeout_ns);
    bool is_away = peer->is_refusing || node->now_ns >= node_peer_current_ns(peer) + silent_ns;
    if (!peer->is_present || !is_away) return;
    peer->is_present = false;
    node_demand_history(node, NODE_HISTORY_MEMBER);
}

/* Logs the members that have gone or are back, and lists those that are down in the report. */
static void check_presence(struct node *node, struct report *report)
{
    for (uint32_t i = 0; i < node->peers_count; i++) {
        struct node_peer *peer = &node->peers[i];
        check_departure(node, peer);
        bool is_gone = !is_up_at(node, peer, node->now_ns);
        if (is_gone) {
            uint64_t unhealthy_s = peer->observation.health.unhealthy_ns / 1000000000;
            report->unhealthy_s[report->down_count] = (uint32_t)TL_MIN(unhealthy_s, UINT32_MAX);
            report->down[report->down_count++] = peer->id;
        }
        if (is_gone == peer->is_gone) continue;
        peer->is_gone = is_gone;
        node_log(node, is_gone ? LOG_LEVEL_WARN : LOG_LEVEL_INFO,
                 is_gone ? "member_gone" : "member_back", "member=%s", peer->member.address);
    }
}

/* Returns whether the report differs from the last in a way that all members must learn at once. */
static bool has_news(const struct report *report, const struct report *last)
{
    if (report->placement_epoch != last->placement_epoch ||
        report->group_0_revision != last->group_0_revision || report->damaged != last->damaged ||
        (report->tentative_count > 0) != (last->tentative_count > 0) ||
        report->groups_count != last->groups_count) {
        return true;
    }
    for (uint32_t i = 0; i < report->groups_count; i++) {
        const struct report_group *now = &report->groups[i];
        const struct report_group *before = &last->groups[i];
        if (now->group != before->group || now->term != before->term ||
            now->can_lose != before->can_lose || !has_same_conf(now, before)) {
            return true;
        }
    }
    return false;
}

/* Sends the report to the peers for which it is due. In a regular round these include all peers
 * that get the full rate. */
static void send_reports(struct node *node, struct report *report, bool is_round)
{
    bool is_for_all =
        node->now_ns >= node->reports.slow_ns || has_news(report, &node->reports.last);
    if (is_for_all) {
        node->reports.last = *report;
        node->reports.slow_ns = node->now_ns + NODE_REPORT_SLOW_NS - REPORT_LATE_NS;
    }

    uint32_t down_count = node_is_observer(node, node->self) ? report->down_count : 0;
    report->unchecked = (uint32_t)node_find_unchecked(node);
    report->rewriting = node->rewrites.group;

    uint64_t deadline_ns = is_round ? NODE_NEVER : node->reports.deadline_ns;
    for (uint32_t i = 0; i < node->peers_count; i++) {
        struct node_peer *peer = &node->peers[i];
        if (peer->id == node->self || !peer->is_up[PEER_CLASS_RAFT]) continue;
        report->is_slow = node_pace_is_slow(node, peer);
        bool stays_slow = report->is_slow && peer->pace.is_slow;
        deadline_ns =
            TL_MIN(deadline_ns, stays_slow ? node->reports.slow_ns : node->now_ns + REPORT_LATE_NS);
        if (!is_for_all && !peer->pace.is_due && (stays_slow || !is_round)) continue;

        report->is_asking = node->now_ns < peer->pace.needed_until_ns;
        report->down_count = node_is_observer(node, peer->id) ? down_count : 0;
        node->metrics.frames_sent_count++;
        peer->pace.is_due = false;
        /* A lost report is not sent again, because the next one replaces it. */
        bool is_sent = node->io.send_urgent(node->io.context, peer->id, report_encode(report));
        peer->pace.is_slow = report->is_slow && is_sent;
    }

    node->reports.deadline_ns = deadline_ns;
    node->reports.has_due = false;
}

void node_reports_step(struct node *node)
{
    TL_ASSERT(!node->is_failed);
    TL_ASSERT(node->placement != NULL);
    struct node_reports *reports = &node->reports;
    uint64_t revision = node->groups[0]->state.group.revision;
    bool is_round =
        node->now_ns >= reports->sent_ns + REPORT_EARLY_NS || node->now_ns >= reports->deadline_ns;
    if (!is_round && !reports->has_due) {
        /* A node without tablets has no other reason to wake up and report the change. */
        if (revision != reports->last.group_0_revision && node_pace_is_on(node)) {
            reports->deadline_ns = TL_MIN(reports->deadline_ns, reports->sent_ns + REPORT_EARLY_NS);
        }
        return;
    }

    maybe_end_window(node);
    if (node_pace_is_on(node)) keep_relays(node);
    struct report report = {.placement_epoch = node->placement->epoch,
                            .tentative_count = node->outbox.entries.count,
                            .reached = find_reached(node),
                            .damaged = find_damaged(node),
                            .reusing = node_space_now(node)->reusing,
                            .group_0_revision = revision,
                            .free_bytes = node_space_now(node)->free_bytes,
                            .map_free_bytes = node_space_now(node)->map_free_bytes};
    check_presence(node, &report);
    node_report_health(node, &report);
    report_tablets(node, &report);
    report_history_demand(node, &report);
    report_write_rates(node, &report.write_rates);
    memcpy(report.rates, reports->rates, sizeof report.rates);

    if (is_round) reports->sent_ns = node->now_ns;
    send_reports(node, &report, is_round);
}

enum tl_err node_on_report(struct node *node, struct node_peer *peer, struct bytes payload)
{
    TL_ASSERT(peer->id != node->self);
    struct report report;
    enum tl_err err = report_decode(payload, &report);
    if (err != TL_OK) return err;

    if (report.placement_epoch != peer->placement_epoch) node_changes_wake(node);
    /* The removal of the peer may have waited for this report (cluster/follow.c). */
    if (peer->role == MEMBER_LEAVING) node_member_wake(node);
    peer->placement_epoch = report.placement_epoch;
    peer->tentative_count = report.tentative_count;
    peer->is_report_awaited = false;
    peer->group_0_revision = report.group_0_revision;
    peer->reached = report.reached;
    peer->reported = report.health;
    peer->write_rates = report.write_rates;
    if (report.write_rates.groups != 0)
        node->reports.throttled_until_ns = node->now_ns + REPORT_FRESH_NS;
    node_digests_forget(node, peer->id, report.damaged);
    peer->damaged = report.damaged;
    peer->unchecked = report.unchecked;
    peer->rewriting = report.rewriting;
    peer->space.reusing = report.reusing;
    peer->space.free_bytes = report.free_bytes;
    peer->space.map_free_bytes = report.map_free_bytes;
    memcpy(peer->rates, report.rates, sizeof peer->rates);
    peer->down_count = report.down_count;
    memcpy(peer->down, report.down, report.down_count * sizeof report.down[0]);
    memcpy(peer->unhealthy_s, report.unhealthy_s, report.down_count * sizeof report.unhealthy_s[0]);

    /* The pace comes first, because the tablets' reports age from the end of the announced
     * pause. */
    node_pace_on_report(node, peer, &report);
    for (uint32_t i = 0; i < report.groups_count; i++) {
        on_tablet_report(node, peer, &report.groups[i]);
        node_note_peer_history_demand(node, report.groups[i].history_demand_ms);
    }
    return TL_OK;
}

void node_peer_hear(struct node *node, struct node_peer *peer)
{
    if (node->now_ns >= node_peer_current_ns(peer) + node->options.election_timeout_ns) {
        peer->is_report_awaited = true;
        node_note_silence_ended(node, peer);
    }
    peer->heard_ns = node->now_ns;
    peer->heard_paused_ns = node->patience.paused_ns;
    peer->is_refusing = false;
    peer->is_present = true;
}

bool node_peer_is_up(const struct node *node, const struct node_peer *peer)
{
    return is_up_at(node, peer, node_monotonic_ns(node));
}

bool node_is_observer(const struct node *node, raft_id store)
{
    return raft_conf_is_voter(raft_newest_conf(node->groups[0]->raft), store);
}

/* Returns whether the voter's recent report lists the member as down. If so, raises *unhealthy_s to
 * the reported time. */
static bool reports_down(const struct node *node, const struct node_peer *voter, raft_id id,
                         uint32_t *unhealthy_s)
{
    if (voter->id == node->self) return !is_store_up(node, id);
    if (node->now_ns >= node_peer_current_ns(voter) + REPORT_FRESH_NS) return false;
    for (uint32_t i = 0; i < voter->down_count; i++) {
        if (voter->down[i] != id) continue;
        *unhealthy_s = TL_MAX(*unhealthy_s, voter->unhealthy_s[i]);
        return true;
    }
    return false;
}

bool node_is_reported_down(const struct node *node, raft_id id, uint64_t *out_unhealthy_ns)
{
    const struct raft_conf *conf = raft_newest_conf(node->groups[0]->raft);
    uint32_t down_count = 0;
    uint32_t unhealthy_s = 0;
    for (uint32_t i = 0; i < conf->voters_count; i++) {
        const struct node_peer *voter = node_find_peer((struct node *)node, conf->voters[i]);
        down_count += voter != NULL && reports_down(node, voter, id, &unhealthy_s) ? 1 : 0;
    }

    bool is_down = down_count > conf->voters_count / 2;
    if (is_down && out_unhealthy_ns != NULL) *out_unhealthy_ns = unhealthy_s * 1000000000ull;
    return is_down;
}

bool node_has_applied(const struct node *node, uint64_t epoch)
{
    TL_ASSERT(node->placement != NULL);
    if (node->placement->epoch < epoch) return false;
    for (uint32_t i = 0; i < node->peers_count; i++) {
        const struct node_peer *peer = &node->peers[i];
        bool is_asked = peer->id != node->self && peer->role != MEMBER_LEAVING;
        if (is_asked && peer->placement_epoch < epoch && node_peer_is_up(node, peer)) return false;
    }
    return true;
}
