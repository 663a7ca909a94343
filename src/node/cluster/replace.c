/* replace.c - the changes of the placement that no operator has requested: the steps of
 * placement_heal(), the removal of dead members, and the recording of a member's zone.
 *
 * The voters of group 0 check the members once a second, and their leader decides. It keeps no
 * durable state: each decision is one conditional write of the placement.
 * The decisions affect only where replicas are, so a wrong one costs copying, but never data.
 *
 * A member is lost when it has not been healthy for --replace-after. Two things delay its
 * replacement: an operator's pause, and an outage, in which a quarter of the members is down. An
 * outage suggests a failure of the network or of a zone, whose members may return one by one. A
 * demotion deletes nothing, and so only the pause delays it.
 *
 * The status predicts the next step by running the same planner for future times.
 */

#include "cluster.h"

#include <stdlib.h>

#define CHECK_INTERVAL_NS 1000000000ull
/* The longest delay of a replacement by an outage, as a multiple of --replace-after. */
#define OUTAGE_DELAY_FACTOR 12u
/* A time after which all delays have ended: more than 30 years. */
#define HORIZON_NS (CHECK_INTERVAL_NS << 30)
/* The range of the random delay before a member records its zone, for each member of the cluster.
 * The delay keeps the conditional writes of many restarted members from conflicting. */
#define ZONE_SPREAD_NS 50000000ull

/* ---- delays ---- */

bool node_replacement_is_paused(const struct node *node)
{
    return node->placement != NULL &&
           node_steady_us(node, node_clock_us(node)) < node->placement->paused_until_us;
}

static bool has_wanted_replica(const struct placement *placement, raft_id store)
{
    for (raft_group tablet = 1; tablet <= TABLETS_COUNT; tablet++) {
        if (placement_wants_vote(placement, tablet, store)) return true;
    }
    return false;
}

static bool is_zone_down(const struct node *node, const char *zone, struct member_set up)
{
    MEMBER_SET_FOR_EACH (i, up) {
        if (strcmp(node->peers[i].member.zone, zone) == 0) return false;
    }
    return zone[0] != '\0';
}

/* Returns true if several members, and at least a quarter of all, are down. A member without
 * replicas counts only if its whole zone is down. */
static bool is_outage(const struct node *node)
{
    struct member_set up = {};
    struct member_set down = {};
    for (uint32_t i = 0; i < node->peers_count; i++) {
        const struct node_peer *peer = &node->peers[i];
        bool is_down = !node_peer_is_up(node, peer) || node_is_reported_down(node, peer->id, NULL);
        if (peer->role == MEMBER_ACTIVE) member_set_add(is_down ? &down : &up, i);
    }
    uint32_t down_count = 0;
    MEMBER_SET_FOR_EACH (i, down) {
        const struct node_peer *peer = &node->peers[i];
        down_count += has_wanted_replica(node->placement, peer->id) ||
                      is_zone_down(node, peer->member.zone, up);
    }
    return down_count >= 2 && 4 * down_count >= down_count + member_set_count(up);
}

/* Returns whether an outage will still delay the member's replacement after ahead_ns. */
static bool waits_for_outage(const struct node *node, const struct health *health,
                             uint64_t ahead_ns)
{
    uint64_t after_ns = node->options.replace_after_ns;
    uint64_t outage_ns = node->replacement.outage_ns;
    uint64_t at_ns = node->now_ns + ahead_ns;
    uint64_t unhealthy_ns = health->unhealthy_ns + (at_ns - health->faulty_ns);
    if (outage_ns == 0 || unhealthy_ns >= OUTAGE_DELAY_FACTOR * after_ns) return false;
    return outage_ns == node->now_ns || at_ns < outage_ns + after_ns;
}

/* ---- planning ---- */

static bool replaces_members(const struct node *node)
{
    return node->placement->genesis.shards_count > 0 && node->options.replace_after_ns > 0;
}

bool node_demotes_members(const struct node *node)
{
    return node->options.replace_after_ns > 0 && node_formats(node) != FORMATS_NONE;
}

/* Returns whether the replica is known to have its data. While a tablet changes its configuration,
 * that is unknown, and so the space for its new replicas stays reserved. */
static bool is_surely_filled(const void *context, raft_group tablet,
                             const struct tablet_replica *replica)
{
    const struct node *node = ((const struct member_outlook *)context)->node;
    struct report_group report;
    (void)node_tablet_report(node, tablet, &report); /* an outdated report is good enough */
    if (report.voters_count == 0) return replica->joined == 0;
    return node_tablet_is_filled(node, tablet, replica);
}

/* Fills *out_outlook with the states that the members are expected to have after ahead_ns. */
static void predict(const struct member_outlook *present, uint64_t ahead_ns,
                    struct heal_outlook *out_outlook)
{
    const struct node *node = present->node;
    uint64_t clock_us = node_steady_us(node, node_clock_us(node));
    bool is_paused = clock_us + ahead_ns / 1000 < node->placement->paused_until_us;
    *out_outlook = (struct heal_outlook){
        .plan = &present->plan,
        .moves_replicas = replaces_members(node) && !is_paused,
        .demotes = node_demotes_members(node) && !is_paused,
    };

    for (uint32_t i = 0; i < node->peers_count; i++) {
        const struct node_peer *peer = &node->peers[i];
        const struct health *health = &peer->observation.health;
        enum heal_state state =
            health_state(health, node->now_ns, ahead_ns, node->options.replace_after_ns);
        if (state == HEAL_LOST && waits_for_outage(node, health, ahead_ns)) state = HEAL_ABSENT;
        if (state > HEAL_FAULTY && !present->plan.is_up(present, peer->id)) state = HEAL_FAULTY;
        out_outlook->states[i] = state;
        out_outlook->losses_counts[i] = health->losses_count;
        out_outlook->reserve_bytes[i] = peer->reported.reserve_bytes;

        if (peer->id != node->self && peer->placement_epoch != node->placement->epoch) continue;
        bool has_failed = health->fault != MEMBER_FAULT_NONE || health->losses_count > 0 ||
                          node->placement->members[i].is_replaced;
        if (!has_failed) member_set_add(&out_outlook->joiners, i);

        /* A leader that has restarted knows of the absence only from the placement. */
        bool was_absent =
            health->fault == MEMBER_FAULT_DOWN ||
            (health->fault == MEMBER_FAULT_NONE && node->placement->members[i].is_demoted);
        if (was_absent && health->relapses_count == 0) member_set_add(&out_outlook->returners, i);
    }
}

static bool is_same_outlook(const struct heal_outlook *a, const struct heal_outlook *b)
{
    return a->moves_replicas == b->moves_replicas && a->demotes == b->demotes &&
           memcmp(a->states, b->states, sizeof a->states) == 0;
}

/* Plans a step without taking it. Returns whether the step would change replicas or voters. */
static bool try_step(const struct node *node, const struct heal_outlook *outlook,
                     struct heal_step *out_step)
{
    struct placement *next = node_placement_copy(node);
    (void)placement_heal(next, outlook, out_step);
    free(next);
    return !member_set_is_empty(member_set_union(out_step->sources, out_step->targets)) ||
           !member_set_is_empty(member_set_union(out_step->promoted, out_step->demoted)) ||
           !member_set_is_empty(out_step->replaced);
}

/* ---- votes that are about to move ---- */

/* Returns whether the member votes in the group, or may do so for all that this node knows. */
static bool may_be_voter(const struct node *node, raft_group id, raft_id store)
{
    if (id == 0 || !node_is_sharded(node)) {
        struct raft_status status;
        raft_get_status(node->groups[id]->raft, &status);
        return raft_conf_is_voter(&status.conf, store) ||
               (!status.is_conf_committed && raft_conf_is_member(&status.conf, store));
    }
    const struct tablet_replica *replica = placement_replica(node->placement, id, store);
    if (replica == NULL) return false;
    if (replica->left != 0) return !node_tablet_has_left_out(node, id, replica);
    struct report_group report;
    (void)node_tablet_report(node, id, &report); /* an outdated report is good enough */
    return report.is_joint || node_tablet_is_filled(node, id, replica);
}

/* Returns whether most of the members that should vote in the tablet are up. Unlike the reports of
 * a leader, this does not change during an election. For a new or idle node the result is always
 * true: if a restart beside a dead voter ended the node's wait, the next machine would be
 * stopped. */
static bool can_have_quorum(const void *context, raft_group tablet)
{
    const struct member_outlook *outlook = context;
    const struct node *node = outlook->node;
    if (node->readiness.is_joiner || !has_wanted_replica(node->placement, node->self)) return true;

    const struct tablet *listed = &node->placement->tablets[tablet - 1];
    int32_t surplus = 0;
    for (uint32_t i = 0; i < listed->replicas_count; i++) {
        if (listed->replicas[i].left != 0) continue;
        surplus += outlook->plan.is_up(outlook, listed->replicas[i].store) ? 1 : -1;
    }
    return surplus > 0;
}

static uint64_t unlimited_bytes(const void *context, raft_id store)
{
    (void)context;
    (void)store;
    return UINT64_MAX;
}

/* Returns the members that this node does not hear. */
static struct member_set find_down(const struct member_outlook *present)
{
    const struct placement *placement = present->node->placement;
    struct member_set down = {};
    for (uint32_t i = 0; i < placement->members_count; i++) {
        raft_id store = store_id_raft(&placement->members[i].member.store_id);
        if (!present->plan.is_up(present, store)) member_set_add(&down, i);
    }
    return down;
}

/* Returns the placement after the step that the leader will take when the members that are up are
 * trusted, and the others have down_state. The caller frees the result. */
static struct placement *anticipate(struct member_outlook *present, enum heal_state down_state,
                                    bool moves_replicas)
{
    present->plan.has_quorum = can_have_quorum;
    struct heal_outlook outlook = {
        .plan = &present->plan, .moves_replicas = moves_replicas, .demotes = true};
    struct placement *next = node_placement_copy(present->node);
    struct member_set down = find_down(present);
    for (uint32_t i = 0; i < next->members_count; i++)
        outlook.states[i] = member_set_has(down, i) ? down_state : HEAL_TRUSTED;

    struct heal_step step;
    (void)placement_heal(next, &outlook, &step);
    return next;
}

bool node_expects_vote(const struct node *node)
{
    const struct placement_member *self = placement_find(node->placement, node->self);
    if (self == NULL || !node_demotes_members(node)) return false;
    bool may_get_replicas =
        self->shard == 0 && replaces_members(node) && !node_replacement_is_paused(node);
    if (!may_get_replicas && !self->is_demoted && !self->member.is_non_voting) return false;

    struct member_outlook present;
    node_member_get_outlook(node, RAFT_ID_NONE, &present);
    struct placement *next = anticipate(&present, HEAL_FAULTY, may_get_replicas);
    bool expects = false;
    for (raft_group id = 0; id < node->routes_count; id++) {
        expects |= placement_wants_vote(next, id, node->self) &&
                   !placement_wants_vote(node->placement, id, node->self);
    }
    free(next);
    return expects;
}

const struct member *node_find_departing_voter(const struct node *node, uint32_t groups_count)
{
    if (!node_demotes_members(node)) return NULL;
    struct member_outlook present;
    node_member_get_outlook(node, RAFT_ID_NONE, &present);
    struct member_set down = find_down(&present);
    if (member_set_is_empty(down)) return NULL;

    /* A pause and a lack of space only delay the demotion, and do not make the next failure
     * safe. */
    present.plan.free_bytes = unlimited_bytes;
    struct placement *next = anticipate(&present, HEAL_ABSENT, false);

    const struct placement_member *members = node->placement->members;
    const struct member *found = NULL;
    MEMBER_SET_FOR_EACH (i, down) {
        raft_id store = store_id_raft(&members[i].member.store_id);
        for (raft_group id = 0; id < groups_count && found == NULL; id++) {
            if (placement_wants_vote(next, id, store)) continue;
            /* A joiner that has died as a learner counts, because a removal would wait for it. */
            if (placement_wants_vote(node->placement, id, store) || may_be_voter(node, id, store))
                found = &members[i].member;
        }
    }
    free(next);
    return found;
}

/* ---- descriptions ---- */

/* Appends `before`, the members and `after` to the text, unless the set is empty. */
static void append_members(const struct node *node, const char *before, struct member_set set,
                           const char *after, char text[NODE_REPLACEMENT_TEXT_BYTES])
{
    uint32_t count = member_set_count(set);
    if (count == 0) return;
    char others[32] = "";
    if (count > 1) (void)text_format(others, sizeof others, " and %u more", count - 1);
    size_t at = strlen(text);
    (void)text_format(text + at, NODE_REPLACEMENT_TEXT_BYTES - at, "%s%s %s%s%s", at > 0 ? " " : "",
                      before, node->peers[member_set_next(&set, 0)].member.address, others, after);
}

/* Describes the step in sentences, and returns the name of its event in the log. */
static const char *describe_step(const struct node *node, const struct heal_step *step,
                                 char text[NODE_REPLACEMENT_TEXT_BYTES])
{
    text[0] = '\0';
    bool has_replaced = !member_set_is_empty(step->replaced);
    bool has_relieved = !member_set_is_empty(step->relieved);
    struct member_set heirs = member_set_is_empty(step->targets) ? step->recruited : step->targets;
    if (has_replaced && (!member_set_is_empty(heirs) || member_set_is_empty(step->sources))) {
        append_members(node, "The cluster replaces", step->replaced,
                       member_set_is_empty(heirs) ? "." : "", text);
        append_members(node, "by", heirs, ".", text);
    } else if (has_relieved) {
        append_members(node, "The tablets demote", step->relieved, ".", text);
        append_members(node, "Replicas are added on", step->targets, ".", text);
    } else {
        append_members(node, "Replicas are added on", step->targets, ".", text);
        append_members(node, "Replicas are removed from", step->sources, ".", text);
    }

    bool has_moves = text[0] != '\0';
    if (!has_replaced) append_members(node, "A vacancy is filled by", step->recruited, ".", text);
    append_members(node, "Votes return to", step->restored, ".", text);
    bool is_sharded = node_is_sharded(node);
    append_members(node, is_sharded ? "The membership group promotes" : "The cluster promotes",
                   step->promoted, ".", text);
    append_members(node, is_sharded ? "The membership group demotes" : "The cluster demotes",
                   step->demoted, ".", text);

    if (has_replaced) return "member_replaced";
    if (has_relieved) return "member_demoted";
    if (!member_set_is_empty(step->recruited)) return "shard_refilled";
    if (text[0] != '\0') return has_moves ? "replicas_moved" : "voters_changed";
    append_members(node, "The cluster keeps", step->recovered, " as a healthy spare.", text);
    return "member_recovered";
}

struct obstacle {
    const char *code;
    const char *reason;
    const char *advice; /* NULL if the obstacle ends by itself */
};

static const struct obstacle obstacles[] = {
    [HEAL_MOVING] = {"moving", "other replicas of the same tablets are still moving", NULL},
    [HEAL_NOT_HEALTHY] = {"not_healthy", "other members have not been healthy for long enough",
                          NULL},
    [HEAL_NO_MEMBER] = {"no_member", "no other member can take its replicas",
                        "Repair the failed node, or add a node."},
    [HEAL_NO_SPACE] = {"disk_full", "no suitable member would keep 15 % of its disk free",
                       "Add a node, or provide more disk space."},
    [HEAL_NO_QUORUM] =
        {"no_quorum", "one of its tablets has no quorum",
         "Restart the failed nodes, or see \"When a shard is lost\" in sharding.md."},
};
static const struct obstacle pause_obstacle = {"paused", "replacements are paused", NULL};
static const struct obstacle outage_obstacle = {
    "many_down",
    "a quarter of the members is down or was down recently, which suggests a "
    "failure of the network",
    NULL};

/* ---- the status ---- */

/* Publishes why the member, or the shard if `member` is MEMBER_NONE, is not healed. Logs each new
 * reason. */
static void set_obstacle(struct node *node, const struct obstacle *obstacle, uint32_t member,
                         uint32_t shard)
{
    struct node_replacement_status *status = &node->replacement.status;
    char text[sizeof status->reason] = "";
    status->obstacle = obstacle->code;
    if (member != MEMBER_NONE) {
        const struct node_peer *peer = &node->peers[member];
        const struct health *health = &peer->observation.health;
        bool is_down = health->fault == MEMBER_FAULT_DOWN && health->relapses_count == 0;
        (void)text_format(text, sizeof text, "%s is %s and is not being replaced, because %s.",
                          peer->member.address, is_down ? "down" : "unhealthy", obstacle->reason);
    } else if (obstacle->code != NULL) {
        (void)text_format(text, sizeof text, "Shard %u gets no better replicas, because %s.", shard,
                          obstacle->reason);
    }

    if (text[0] != '\0' && strcmp(text, status->reason) != 0) {
        node_log(node, LOG_LEVEL_WARN, "replacement_waits", "member=%s reason=\"%s\"",
                 member != MEMBER_NONE ? node->peers[member].member.address : "-",
                 obstacle->reason);
    }
    memcpy(status->reason, text, sizeof text);
}

static bool has_tablet_without_quorum(const struct node *node, raft_id store)
{
    for (raft_group tablet = 1; tablet <= TABLETS_COUNT; tablet++) {
        bool is_held = placement_replica(node->placement, tablet, store) != NULL;
        if (is_held && node_tablet_lacks_quorum(node, tablet)) return true;
    }
    return false;
}

/* Publishes the delay of an overdue replacement, or else the obstacle that the planner has met. */
static void publish_obstacle(struct node *node, const struct heal_outlook *outlook,
                             const struct heal_step *step)
{
    for (uint32_t i = 0; i < node->peers_count && replaces_members(node); i++) {
        const struct node_peer *peer = &node->peers[i];
        if (outlook->moves_replicas && outlook->states[i] == HEAL_LOST) continue;
        enum heal_state state = health_state(&peer->observation.health, node->now_ns, 0,
                                             node->options.replace_after_ns);
        if (state != HEAL_LOST || !has_wanted_replica(node->placement, peer->id)) continue;
        const struct obstacle *delay = outlook->moves_replicas ? &outage_obstacle : &pause_obstacle;
        bool is_stuck = has_tablet_without_quorum(node, peer->id);
        set_obstacle(node, is_stuck ? &obstacles[HEAL_NO_QUORUM] : delay, i, 0);
        return;
    }
    set_obstacle(node, &obstacles[step->obstacle], step->blocked_member, step->blocked_shard);
}

/* Publishes the next step, whose time is found by bisection, and the advice for an obstacle that
 * will not end. `early` is the present outlook, and `step` its result, which changes nothing. */
static void publish_forecast(struct node *node, const struct member_outlook *present,
                             struct heal_outlook early, struct heal_step step)
{
    struct node_replacement_status *status = &node->replacement.status;
    uint64_t early_ns = 0;
    uint64_t late_ns = HORIZON_NS;
    struct heal_outlook late;
    predict(present, late_ns, &late);
    bool has_next = !is_same_outlook(&early, &late) && try_step(node, &late, &step);
    status->advice = obstacles[step.obstacle].advice;
    if (!has_next) return;

    while (late_ns - early_ns > CHECK_INTERVAL_NS) {
        uint64_t middle_ns = (early_ns + late_ns) / 2;
        struct heal_outlook middle;
        struct heal_step middle_step = step;
        predict(present, middle_ns, &middle);
        /* If the outlook equals that at one end of the interval, its result is known. */
        if (is_same_outlook(&middle, &late) ||
            (!is_same_outlook(&middle, &early) && try_step(node, &middle, &middle_step))) {
            late_ns = middle_ns;
            late = middle;
            step = middle_step;
        } else {
            early_ns = middle_ns;
            early = middle;
        }
    }

    (void)describe_step(node, &step, status->next);
    status->next_in_ms = late_ns / 1000000;
}

static void clear_forecast(struct node_replacement_status *status)
{
    status->next[0] = '\0';
    status->next_in_ms = 0;
    status->advice = NULL;
}

/* ---- decisions ---- */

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

static void heal(struct node *node)
{
    TL_ASSERT(node->peers_count == node->placement->members_count);
    struct member_outlook present;
    node_member_get_outlook(node, RAFT_ID_NONE, &present);
    present.plan.is_filled = is_surely_filled;
    struct heal_outlook outlook;
    predict(&present, 0, &outlook);

    struct heal_step step;
    struct placement *next = node_placement_copy(node);
    bool is_changed = placement_heal(next, &outlook, &step);

    /* A stand-in may remove the obstacle that the same step has met. */
    if (member_set_is_empty(step.relieved)) publish_obstacle(node, &outlook, &step);
    clear_forecast(&node->replacement.status);
    if (is_changed) {
        node->metrics.replacements_count += member_set_count(step.replaced);
        propose(node, next, describe_step(node, &step, node->replacement.proposal));
    } else {
        free(next);
        publish_forecast(node, &present, outlook, step);
    }
}

/* Returns whether the member has been down for --remove-after. */
static bool is_long_dead(const struct node *node, const struct node_peer *peer)
{
    const struct health *health = &peer->observation.health;
    uint64_t after_ns = node->options.remove_after_ns;
    if (health->fault != MEMBER_FAULT_DOWN || health->faulty_ns != node->now_ns) return false;
    /* The time of bad health includes other faults, during which the member was heard. */
    bool was_heard = peer->verified_incarnation != 0 && node->now_ns < peer->heard_ns + after_ns;
    return health->unhealthy_ns >= after_ns && !was_heard && !waits_for_outage(node, health, 0);
}

/* Returns whether all stores with the member's address are long dead, and no group needs it. */
static bool may_remove(const struct node *node, const struct node_peer *peer)
{
    if (peer->role != MEMBER_ACTIVE || peer->tentative_count > 0) return false;
    for (uint32_t i = 0; i < node->peers_count; i++) {
        const struct node_peer *other = &node->peers[i];
        if (strcmp(other->member.address, peer->member.address) == 0 && !is_long_dead(node, other))
            return false;
    }

    for (raft_group id = 0; id < node->routes_count; id++) {
        if (placement_wants_vote(node->placement, id, peer->id) || may_be_voter(node, id, peer->id))
            return false;
    }
    return true;
}

static void maybe_remove_dead(struct node *node)
{
    if (node->options.remove_after_ns == 0 || node_replacement_is_paused(node)) return;
    for (uint32_t i = 0; i < node->peers_count; i++) {
        if (!may_remove(node, &node->peers[i])) continue;
        const char *address = node->peers[i].member.address;
        struct member_outlook outlook;
        node_member_get_outlook(node, RAFT_ID_NONE, &outlook);

        struct placement *next = node_placement_copy(node);
        placement_plan_vacancy(next, address);
        if (placement_remove(next, address) != PLACEMENT_CHANGED ||
            !plan_is_accepted(placement_plan_members(next, &outlook.plan))) {
            free(next);
            continue;
        }
        (void)text_format(node->replacement.proposal, sizeof node->replacement.proposal,
                          "The cluster removes %s, which has been down for --remove-after.",
                          address);
        propose(node, next, "dead_member_removed");
        return;
    }
}

/* Transfers the leadership of group 0 to a voter that hears more members, if a link of this node
 * stays broken. A leader can neither use a member that it does not hear, nor heal the tablets that
 * such a member leads. A drained voter is chosen only if it hears more than all others. */
static void maybe_hand_over(struct node *node)
{
    uint64_t wait_ns = 2 * health_probation_ns(node->options.replace_after_ns);
    bool is_due = false;
    uint32_t down_count = 0;
    for (uint32_t i = 0; i < node->peers_count; i++) {
        down_count += !node_peer_is_up(node, &node->peers[i]);
        is_due |= node_faults_restart_hidden(node, &node->peers[i], wait_ns);
    }

    struct raft *raft = is_due ? node_group_input(node->groups[0]) : NULL;
    if (raft == NULL || raft_role_of(raft) != RAFT_LEADER) return;
    struct raft_status status;
    raft_get_status(raft, &status);

    const struct node_peer *best = NULL;
    for (uint32_t i = 0; i < node->peers_count; i++) {
        const struct node_peer *peer = &node->peers[i];
        if (peer->id == node->self || !node_peer_votes(peer) || peer->down_count >= down_count ||
            peer->observation.health.fault != MEMBER_FAULT_NONE ||
            node_check_successor(&status, peer->id) != TRANSFER_DONE) {
            continue;
        }
        bool is_better = best == NULL ||
                         (peer->down_count != best->down_count ? peer->down_count < best->down_count
                                                               : best->is_drained);
        if (is_better) best = peer;
    }

    if (best == NULL || raft_transfer(raft, best->id) != TL_OK) return;
    node_log(node, LOG_LEVEL_WARN, "leadership_handover",
             "group=0 to=%s reason=\"the other node reaches more members\"", best->member.address);
}

/* ---- entry points ---- */

void node_replacement_reset(struct node *node)
{
    /* A new leader first needs the tablets' reports, and the newest placement. */
    node->replacement.check_ns = node->now_ns + CHECK_INTERVAL_NS;
    set_obstacle(node, &obstacles[HEAL_NO_OBSTACLE], MEMBER_NONE, 0);
    clear_forecast(&node->replacement.status);
}

/* Updates the members' health, if this node votes in group 0 and that group has a leader. Returns
 * false otherwise. */
static bool observe(struct node *node)
{
    struct node_replacement *replacement = &node->replacement;
    bool is_observer = node_is_observer(node, node->self);

    /* During a longer gap in the observations, a member may have become healthy unnoticed. */
    uint64_t gap_ns = health_probation_ns(node->options.replace_after_ns);
    if (!is_observer || replacement->observed_ns == 0 ||
        node->now_ns > replacement->observed_ns + gap_ns) {
        for (uint32_t i = 0; i < node->peers_count; i++) node_faults_reset(node, &node->peers[i]);
        replacement->observed_ns = replacement->outage_ns = 0;
    }
    if (!is_observer || !node_group_reaches_leader(node->groups[0])) return false;

    replacement->observed_ns = node->now_ns;
    node_faults_observe(node);
    if (is_outage(node)) replacement->outage_ns = node->now_ns;
    return true;
}

void node_replacement_step(struct node *node)
{
    struct node_replacement *replacement = &node->replacement;
    if (replacement->observed_ns == 0 && !node_is_observer(node, node->self)) return;
    bool is_check_due = node->now_ns >= replacement->check_ns;
    if (is_check_due) replacement->check_ns = node->now_ns + CHECK_INTERVAL_NS;
    node_member_wake_in(node, replacement->check_ns - node->now_ns);
    if (!is_check_due || !observe(node)) return;

    if (raft_role_of(node->groups[0]->raft) != RAFT_LEADER) return;
    if (node->membership.is_writing || node->membership.hint != NULL || node->is_stopping) return;
    heal(node);
    if (!node->membership.is_writing) maybe_remove_dead(node);
    if (!node->membership.is_writing && replaces_members(node)) maybe_hand_over(node);
}

void node_record_zone(struct node *node)
{
    const struct placement_member *self = placement_find(node->placement, node->self);
    uint64_t *due_ns = &node->replacement.zone_ns;
    if (self == NULL || strcmp(self->member.zone, node->options.zone) == 0) return;

    /* Even the first attempt waits for a random delay (ZONE_SPREAD_NS). */
    bool is_first = *due_ns == 0;
    bool is_due_now = node->now_ns >= *due_ns;
    if (is_due_now) {
        *due_ns = node->now_ns + (is_first ? 1 : CHECK_INTERVAL_NS) +
                  prng_below(&node->prng, node->peers_count * ZONE_SPREAD_NS);
    }
    node_member_wake_in(node, *due_ns - node->now_ns);
    if (is_first || !is_due_now || node->membership.is_writing || node->is_stopping) return;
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
