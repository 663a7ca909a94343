/* follow.c - adapts the Raft groups' configurations to the placement (the cluster's list of members
 * and replicas).
 *
 * When a new placement is applied, each group's leader proposes configuration changes, one at a
 * time, until its configuration matches. Each applied change triggers a new check of all groups,
 * because one group's next change may have to wait for a change in another group.
 *
 * No progress is recorded: the next change is always computed from the placement and the current
 * configurations, so any leader can continue after a crash.
 */

#include "cluster.h"

#include "trilith/base/alloc.h"
#include "trilith/base/crash_point.h"

/* The interval of checks while a membership change is in progress. */
#define MEMBER_PENDING_NS 100000000ull
/* The time that a removed node has to respond to the requests that have waited for its removal. */
#define MEMBER_EXIT_GRACE_NS 500000000ull
/* The longest time for which a removal waits for the member to report that it has applied the
 * removal. A member with a stalled disk never does so. One that has been silent for this long no
 * longer counts as up (reports.c). */
#define MEMBER_CONFIRM_NS 5000000000ull
/* The longest time for which a leader delays the removal of replicas for the log archives. */
#define ARCHIVE_MOVE_WAIT_S 300u
/* The silence of a replica that ends this delay. A restart of its process takes less. */
#define ARCHIVE_MOVE_SILENT_S 10u

/* ---- adapting the Raft configurations to the placement ---- */

/* The configurations of the Raft groups, collected for one run of node_member_step(). */
struct knowledge {
    struct raft_status group; /* the status of the group that is being examined */
    struct raft_conf confs[NODE_GROUPS_MAX];
    /* each Raft group's configuration; NULL if it is not known to be committed */
    const struct raft_conf *known[NODE_GROUPS_MAX];
};

/* Returns the number of Raft groups, counted from id 0, in which every member has a replica. The
 * tablets (data groups) of a sharded cluster have their own lists of replicas, and do not count. */
static uint32_t followers_count(const struct node *node)
{
    TL_ASSERT(node->groups_count > 0);
    return node_is_sharded(node) ? 1 : node->groups_count;
}

static struct knowledge *knowledge_gather(const struct node *node)
{
    struct knowledge *knowledge = xmalloc(sizeof *knowledge);
    for (raft_group id = 0; id < followers_count(node); id++) {
        TL_ASSERT(node->groups[id]->id == id);
        raft_get_status(node->groups[id]->raft, &knowledge->group);
        knowledge->confs[id] = knowledge->group.conf;
        knowledge->known[id] = knowledge->group.is_conf_committed ? &knowledge->confs[id] : NULL;
    }
    return knowledge;
}

static bool is_caught_up(const void *context, raft_id id)
{
    const struct raft_status *status = context;
    TL_ASSERT(status->role == RAFT_LEADER); /* only a leader tracks the progress of its followers */
    for (uint32_t i = 0; i < status->peers_count; i++) {
        if (status->peers[i].id == id) return status->peers[i].is_caught_up;
    }
    return id == status->leader;
}

static void propose(struct node_group *group, const struct raft_conf *target)
{
    struct node *node = group->node;
    TL_ASSERT(raft_role_of(group->raft) == RAFT_LEADER);
    TL_ASSERT(target->voters_count > 0);
    TL_ASSERT(target->outgoing_count == 0); /* the Raft core adds a joint configuration if needed */
    raft_index index = 0;
    raft_term term = 0;
    uint64_t time_us = node_group_time_us(group, node_clock_us(node));
    enum tl_err err = raft_propose_conf(group->raft, target, time_us, &index, &term);
    if (err != TL_OK) {
        node_member_wake_in(node, MEMBER_RETRY_NS);
        return;
    }
    CRASH_POINT("conf-proposed");
    node->metrics.confs_proposed_count++;
    node_log(node, LOG_LEVEL_INFO, "conf_proposed",
             "group=%u index=%llu epoch=%llu voters=%u learners=%u", group->id,
             (unsigned long long)index, (unsigned long long)target->epoch, target->voters_count,
             target->learners_count);
}

static bool needs_healing(const struct node_group *group, raft_id replica)
{
    struct node *node = group->node;
    const struct node_peer *peer = node_find_peer(node, node_store_of(node, replica));
    if (peer == NULL || !node_group_is_able_at(group, peer)) return true;
    return peer->id != node->self &&
           node->now_ns >= peer->heard_ns + ARCHIVE_MOVE_SILENT_S * 1000000000ull;
}

/* Returns whether the replica's member runs, but does its work badly. Only the voters of group 0
 * observe lag and restarts; other nodes learn of them when the member is replaced. */
static bool is_faulty(struct node *node, raft_id replica)
{
    const struct node_peer *peer = node_find_peer(node, node_store_of(node, replica));
    if (peer == NULL) return false;
    const struct placement_member *member = placement_find(node->placement, peer->id);
    if (member != NULL && (member->is_replaced || member->is_demoted)) return true;
    enum member_fault fault = node_peer_fault(node, peer);
    return fault != MEMBER_FAULT_NONE && fault != MEMBER_FAULT_DOWN;
}

/* Returns whether `target` removes a replica from which an archiver could read. The learners of a
 * tablet do not serve their logs. */
static bool removes_log(const struct node_group *group, const struct raft_conf *conf,
                        const struct raft_conf *target)
{
    uint32_t learners_count = group->id < followers_count(group->node) ? conf->learners_count : 0;
    for (uint32_t i = 0; i < conf->voters_count + learners_count; i++) {
        raft_id id =
            i < conf->voters_count ? conf->voters[i] : conf->learners[i - conf->voters_count];
        if (!raft_conf_is_member(target, id) && !needs_healing(group, id)) return true;
    }
    return false;
}

/* Returns whether the configuration `target` must wait for a log archive. A new replica begins with
 * a snapshot, so only the replicas that `target` removes may have the archive's next entries. */
static bool wait_for_archives(struct node_group *group, const struct raft_status *status,
                              const struct raft_conf *target)
{
    struct node *node = group->node;
    if (node->archives.slots == 0 || !removes_log(group, &status->conf, target)) return false;

    /* Another leader may have finished the move of an earlier term. */
    struct archive_wait *wait = &group->archive_wait;
    if (wait->term != status->term) *wait = (struct archive_wait){.term = status->term};

    /* The remaining voters have caught up, so their logs begin before the present commit index. */
    uint64_t voters_sum = 0;
    for (uint32_t i = 0; i < target->voters_count; i++) voters_sum += target->voters[i];
    if (voters_sum != wait->voters_sum) {
        wait->voters_sum = voters_sum;
        wait->index = status->commit;
        wait->is_announced = false;
    }
    if (raft_conf_is_member(target, group->replica.id))
        wait->index = TL_MIN(wait->index, group->log.base_index);

    /* A target that keeps changing does not prolong the wait. */
    uint64_t wait_ns = ARCHIVE_MOVE_WAIT_S * 1000000000ull;
    if (wait->until_ns == 0 || node->now_ns >= wait->until_ns + wait_ns)
        wait->until_ns = node->now_ns + wait_ns;
    bool is_healing = false;
    for (uint32_t i = 0; i < status->conf.voters_count; i++) {
        raft_id id = status->conf.voters[i];
        is_healing |= needs_healing(group, id);
        is_healing |= !raft_conf_is_member(target, id) && is_faulty(node, id);
    }

    if (is_healing || node->now_ns >= wait->until_ns ||
        node_group_archived_index(group, ARCHIVE_MOVE_WAIT_S) >= wait->index) {
        node_group_report_unarchived(group, wait->index, is_healing ? "healing" : "time");
        *wait = (struct archive_wait){.term = status->term, .voters_sum = voters_sum};
        return false;
    }

    /* An archiver is in no hurry to store the entries of schedules and checkpoints. A repeated mark
     * is another kind of entry, and has no effect. */
    if (!wait->is_announced && node_group_propose_mark(group)) {
        wait->is_announced = true;
        node_log(node, LOG_LEVEL_INFO, "move_awaits_archive", "group=%u index=%llu", group->id,
                 (unsigned long long)wait->index);
    }
    node_member_wake_in(node, MEMBER_PENDING_NS);
    return true;
}

/* Returns whether the Raft configuration has the voters and learners that the placement (the
 * cluster's member list) requires. */
static bool is_settled(const struct placement *placement, const struct raft_conf *conf)
{
    if (conf->outgoing_count > 0) return false;
    for (uint32_t i = 0; i < placement->members_count; i++) {
        const struct placement_member *member = &placement->members[i];
        raft_id id = store_id_raft(&member->member.store_id);
        bool is_valid = raft_conf_is_member(conf, id) == (member->role != MEMBER_LEAVING);
        if (member->role == MEMBER_ACTIVE) {
            is_valid = is_valid && raft_conf_is_voter(conf, id) == placement_member_votes(member);
        }
        if (!is_valid) return false;
    }
    return true;
}

/* Returns whether a voter is down, and will be demoted unless it returns. A voter that only this
 * node cannot hear will not be demoted. */
static bool expects_demotion(struct node *node)
{
    const struct member *member = node_find_departing_voter(node, followers_count(node));
    struct node_peer *peer =
        member != NULL ? node_find_peer(node, store_id_raft(&member->store_id)) : NULL;
    if (peer == NULL || !node_peer_votes(peer)) return false;
    return peer->observation.hidden_ns == 0 ||
           node->now_ns < peer->observation.hidden_ns + MEMBER_SEAT_SILENT_NS;
}

/* Returns whether a member that is being removed is up and may have tentative writes.
 *
 * A report of an empty outbox is final only if the member has applied its removal, because it
 * accepts no tentative writes from then on. After any earlier report it may have been cut off and
 * have accepted some, while it still counts as up. */
static bool may_have_writes(const struct node *node, const struct node_peer *peer)
{
    if (peer->id == node->self) return node->outbox.entries.count > 0;
    if (!node_peer_is_up(node, peer)) return false;
    if (peer->tentative_count > 0) return true;
    if (peer->is_report_awaited && peer->is_up[PEER_CLASS_RAFT]) return true;
    return peer->placement_epoch < node->placement->epoch &&
           node->now_ns < peer->leaving_since_ns + MEMBER_CONFIRM_NS;
}

/* Returns the members that are being removed, but may need the group to send tentative writes. The
 * node that has accepted a removal may not have known of these writes. */
static struct member_set find_sending(const struct node_group *group)
{
    struct node *node = group->node;
    struct member_set sending = {};
    if (group->id == 0 && !node_is_sharded(node)) return sending;

    for (uint32_t i = 0; i < node->placement->members_count; i++) {
        const struct placement_member *member = &node->placement->members[i];
        if (member->role != MEMBER_LEAVING) continue;
        const struct node_peer *peer =
            node_find_peer(node, store_id_raft(&member->member.store_id));
        if (peer != NULL && may_have_writes(node, peer)) member_set_add(&sending, i);
    }
    return sending;
}

static void follow(struct node_group *group, struct knowledge *knowledge)
{
    TL_ASSERT(group->id < followers_count(group->node));
    struct node *node = group->node;
    struct raft *raft = node_group_input(group);
    if (raft == NULL || raft_role_of(raft) != RAFT_LEADER) return;

    raft_get_status(raft, &knowledge->group);
    const struct raft_status *status = &knowledge->group;
    bool is_over = is_settled(node->placement, &status->conf);
    if (!is_over) node_member_wake_in(node, MEMBER_PENDING_NS);
    if (node_group_leave(group, status)) {
        node_member_wake_in(node, MEMBER_RETRY_NS);
        return;
    }

    /* Raft allows only one configuration change at a time (thesis 4.1). */
    if (!status->is_conf_committed || status->conf.outgoing_count > 0) return;
    const struct placement_outlook outlook = {
        .group = group->id,
        .conf = &status->conf,
        .groups = knowledge->known,
        .groups_count = followers_count(node),
        .is_ready = is_caught_up,
        .context = status,
        .expects_demotion = status->conf.learners_count > 0 && expects_demotion(node),
        .sending = find_sending(group),
    };
    struct raft_conf target;
    if (placement_follow(node->placement, &outlook, &target)) {
        if (!wait_for_archives(group, status, &target)) propose(group, &target);
    } else if (is_over) {
        group->archive_wait = (struct archive_wait){};
    }
}

/* Proposes the next Raft configuration of a tablet (a data group), if this node leads it and the
 * placement (the cluster's layout) lists other replicas for it. */
static void follow_tablet(struct node_group *group)
{
    TL_ASSERT(group->id >= 1 && group->id <= TABLETS_COUNT);
    struct node *node = group->node;
    struct raft *raft = node_group_input(group);
    if (raft == NULL || raft_role_of(raft) != RAFT_LEADER) return;

    struct raft_status status;
    raft_get_status(raft, &status);
    bool is_over = placement_is_followed(node->placement, group->id, &status.conf);
    if (!is_over) node_member_wake_in(node, MEMBER_PENDING_NS);
    if (node_group_leave(group, &status)) {
        node_member_wake_in(node, MEMBER_RETRY_NS);
        return;
    }

    /* Raft allows only one configuration change at a time (thesis 4.1). */
    if (!status.is_conf_committed || status.conf.outgoing_count > 0) return;
    const struct placement_outlook outlook = {
        .group = group->id,
        .conf = &status.conf,
        .is_ready = is_caught_up,
        .context = &status,
    };
    struct raft_conf target;
    if (placement_follow_tablet(node->placement, &outlook, &target)) {
        if (!wait_for_archives(group, &status, &target)) propose(group, &target);
    } else if (is_over) {
        group->archive_wait = (struct archive_wait){};
    }
}

/* ---- further tasks of group 0's leader ---- */

/* Returns whether the member has sent nothing for MEMBER_SEAT_SILENT_NS while this node led group 0
 * (the metadata group), and so would have received its messages. */
static bool is_silent(struct node *node, raft_id id)
{
    if (id == node->self) return false;
    const struct node_peer *peer = node_find_peer(node, id);
    uint64_t since_ns = node->membership.leads_since_ns;
    if (peer != NULL) since_ns = TL_MAX(since_ns, peer->heard_ns);
    TL_ASSERT(node->now_ns >= since_ns);
    return node->now_ns >= since_ns + MEMBER_SEAT_SILENT_NS;
}

static bool is_left_out(const void *context, raft_group tablet,
                        const struct tablet_replica *replica)
{
    return node_tablet_has_left_out(context, tablet, replica);
}

/* Returns the placement (members and replicas) with the next step of a removal or replacement
 * applied, or NULL if no step is due. The caller frees the result. */
static struct placement *next_placement(struct node *node, const struct knowledge *knowledge)
{
    TL_ASSERT(!node->membership.is_writing);
    struct placement *next = node_placement_copy(node);
    if (placement_forget(next, is_left_out, node)) return next;

    for (uint32_t i = 0; i < node->placement->members_count; i++) {
        const struct placement_member *member = &node->placement->members[i];
        raft_id id = store_id_raft(&member->member.store_id);
        enum placement_verdict verdict = PLACEMENT_UNKNOWN;
        if (member->role == MEMBER_LEAVING) {
            if (!placement_is_gone(node->placement, id, knowledge->known, followers_count(node))) {
                continue;
            }
            verdict = placement_settle(next, id);
        } else if (member->role == MEMBER_SUCCESSOR) {
            const struct placement_member *holder =
                placement_holder(node->placement, member->member.address);
            if (holder == NULL) continue;
            node_member_wake_in(node, MEMBER_PENDING_NS);
            if (!is_silent(node, store_id_raft(&holder->member.store_id)) ||
                !is_caught_up(&knowledge->group, id)) {
                continue;
            }
            verdict = placement_seat(next, id);
        }

        if (verdict != PLACEMENT_CHANGED) continue;
        struct member_outlook outlook;
        node_member_get_outlook(node, RAFT_ID_NONE, &outlook);
        if (plan_is_accepted(placement_plan_members(next, &outlook.plan))) return next;
        /* A tablet cannot change now, so undo the membership change and retry later. */
        *next = *node->placement;
        node_member_wake_in(node, MEMBER_PENDING_NS);
    }
    free(next);
    return NULL;
}

/* The most members to which the leader sends the member list in one round. */
#define TOLD_MEMBERS_MAX 16u

/* Sends the member list to members that are not connected, because they may not know the others'
 * addresses, or that they are members. */
static void tell_unconnected(struct node *node)
{
    bool has_unconnected = false;
    /* In a large cluster, each round continues where the previous one has stopped. */
    uint32_t first = node->peers_count > TOLD_MEMBERS_MAX ? node->membership.next_asked : 0;
    uint32_t count = 0;
    for (uint32_t i = 0; i < node->peers_count && count < TOLD_MEMBERS_MAX; i++) {
        uint32_t at = (first + i) % node->peers_count;
        const struct node_peer *peer = &node->peers[at];
        if (peer->id == node->self || peer->role == MEMBER_LEAVING ||
            peer->is_up[PEER_CLASS_RAFT]) {
            continue;
        }

        has_unconnected = true;
        if (node->now_ns < node->membership.ask_ns) break;
        node->io.ask(node->io.context, peer->member.peer_address,
                     node_bootstrap_make_message(node, JOIN_STATUS_MEMBER, true));
        node->membership.next_asked = at + 1;
        count++;
    }

    if (!has_unconnected) return;
    if (node->now_ns >= node->membership.ask_ns) {
        node->membership.ask_ns = node->now_ns + MEMBER_ASK_INTERVAL_NS;
    }
    node_member_wake_in(node, node->membership.ask_ns - node->now_ns);
}

static void lead_cluster(struct node *node, struct knowledge *knowledge)
{
    TL_ASSERT(knowledge->group.role == RAFT_LEADER);
    tell_unconnected(node);
    bool can_write = !node->membership.is_writing && !node->is_stopping;
    struct placement *next = can_write ? next_placement(node, knowledge) : NULL;
    if (next != NULL) node_member_write_next(node, next);
}

/* ---- a member without a leader ---- */

static bool is_connected(struct node *node, raft_id id)
{
    const struct node_peer *peer = node_find_peer(node, id);
    return peer != NULL && peer->is_up[PEER_CLASS_RAFT];
}

static bool is_lost(const struct knowledge *knowledge)
{
    return knowledge->group.leader == RAFT_ID_NONE || !knowledge->group.has_quorum;
}

static bool is_peer_address(const struct node *node, const char *peer_address)
{
    for (uint32_t i = 0; i < node->peers_count; i++) {
        if (strcmp(node->peers[i].member.peer_address, peer_address) == 0) return true;
    }
    return false;
}

uint32_t node_member_ask_named(struct node *node)
{
    uint32_t count = 0;
    for (uint32_t i = 0; i < node->bootstrap.seeds_count; i++) {
        const struct member *member = &node->bootstrap.seeds[i].member;
        bool is_self = strcmp(member->address, node->options.address) == 0;
        bool has_port = member->peer_address[0] != '\0';
        if (is_self || !has_port || is_peer_address(node, member->peer_address)) continue;
        node->io.ask(node->io.context, member->peer_address,
                     node_bootstrap_make_message(node, JOIN_STATUS_NONE, true));
        count++;
    }
    return count;
}

/* Asks the first other member at or after index *next, or the first such voter, and advances
 * *next. */
static void ask_next(struct node *node, uint32_t *next, bool must_vote)
{
    for (uint32_t i = 0; i < node->peers_count; i++) {
        const struct node_peer *peer = &node->peers[(*next)++ % node->peers_count];
        if (peer->id == node->self || (must_vote && !node_peer_votes(peer))) continue;
        node->io.ask(node->io.context, peer->member.peer_address,
                     node_bootstrap_make_message(node, JOIN_STATUS_NONE, true));
        return;
    }
}

/* Asks two voters and one random member of a large cluster. The pause until the next round is
 * random too, because all members lose their leader at the same time. */
static void ask_few(struct node *node)
{
    uint32_t random[2];
    node->io.random(node->io.context, (void *)random, sizeof random);
    ask_next(node, &node->membership.next_voter, true);
    ask_next(node, &node->membership.next_voter, true);
    ask_next(node, &random[0], false);
    node->membership.ask_ns += random[1] % (MEMBER_ASK_INTERVAL_NS / 4);
}

/* Asks the known nodes for the newest placement (member list), at intervals. A member without a
 * leader may have been removed, or all other members may have new addresses. The message contains
 * this node's placement, in case the others have an older one. */
static void ask_members(struct node *node)
{
    TL_ASSERT(node->placement != NULL);
    if (node->membership.leader_lost_ns == 0)
        node->membership.leader_lost_ns = TL_MAX(node->now_ns, 1u);
    uint64_t due_ns =
        TL_MAX(node->membership.leader_lost_ns + MEMBER_ASK_INTERVAL_NS, node->membership.ask_ns);
    if (node->now_ns < due_ns) {
        node_member_wake_in(node, due_ns - node->now_ns);
        return;
    }

    node->membership.ask_ns = node->now_ns + MEMBER_ASK_INTERVAL_NS;
    node_member_wake_in(node, MEMBER_ASK_INTERVAL_NS);
    if (node->peers_count > NODE_SMALL_CLUSTER_MAX) {
        ask_few(node);
    } else {
        /* A node that has restarted just after joining is not in its own list of members. */
        uint32_t others_count = node->peers_count - (node_find_peer(node, node->self) != NULL);
        for (uint32_t i = 0, next = 0; i < others_count; i++) ask_next(node, &next, false);
    }
    /* All members that this node knows may have been removed while it was down. */
    (void)node_member_ask_named(node);
}

/* ---- entry points ---- */

void node_member_removed(struct node *node, const char *reason)
{
    TL_ASSERT(reason != NULL);
    if (node->is_failed) return;
    struct tl_fault fault;
    tl_fault_set(&fault, data_dir_path(node->store.data_dir), UINT32_MAX, 0, "%s", reason);
    node->is_failed = true;
    node_log(node, LOG_LEVEL_ERROR, "removed_from_cluster", "reason=\"%s\"", fault.reason);
    node->io.fail(node->io.context, 3, &fault);
}

void node_member_end_removal(struct node *node)
{
    if (node->is_failed) return;
    if (node_changes_on_removed(node))
        node->membership.exit_ns = node->now_ns + MEMBER_EXIT_GRACE_NS;
    if (node->now_ns < node->membership.exit_ns) {
        node_member_wake_in(node, node->membership.exit_ns - node->now_ns);
    } else {
        node_member_removed(node, node_join_status_text(JOIN_STATUS_REMOVED));
    }
}

void node_member_leader_changed(struct node *node)
{
    TL_ASSERT(node->groups_count > 0);
    node->membership.leads_since_ns = node->now_ns;
    node_replacement_reset(node);
    node_member_wake(node);
}

void node_member_step(struct node *node)
{
    TL_ASSERT(node->groups_count > 0);
    TL_ASSERT(node->placement != NULL);
    if (node->now_ns < node->membership.check_ns) return;
    node->membership.check_ns = NODE_NEVER;
    if (node->membership.exit_ns != 0 || placement_has_removed(node->placement, node->self)) {
        node_member_end_removal(node);
        return;
    }

    node_pace_learners(node);
    struct knowledge *knowledge = knowledge_gather(node);
    for (raft_group id = 0; id < followers_count(node) && !node->is_failed; id++) {
        follow(node->groups[id], knowledge);
    }
    for (uint32_t i = followers_count(node); i < node->groups_count && !node->is_failed; i++) {
        follow_tablet(node->groups[i]);
    }

    raft_get_status(node->groups[0]->raft, &knowledge->group);
    if (!is_lost(knowledge)) node->membership.leader_lost_ns = 0;
    if (!node->is_failed && knowledge->group.role == RAFT_LEADER) {
        lead_cluster(node, knowledge);
    } else if (!node->is_failed && is_lost(knowledge)) {
        ask_members(node);
    } else if (!is_connected(node, knowledge->group.leader)) {
        /* Check again later, because this node is not connected to the leader of the metadata
         * group. On a node that is no longer a voter, this polling may continue indefinitely. */
        node_member_wake_in(node, MEMBER_PENDING_NS);
    }
    free(knowledge);
    if (!node->is_failed) node_replacement_step(node);
    if (!node->is_failed) node_record_zone(node);
}

uint64_t node_member_deadline(const struct node *node)
{
    return node->membership.check_ns;
}
