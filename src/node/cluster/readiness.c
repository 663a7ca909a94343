/* readiness.c - decides whether the node is ready (/readyz).
 *
 * Operators use readiness to route requests, and to decide when the next node may be stopped.
 *
 * A starting node is not ready until it counts for the quorum of its Raft groups again: every
 * replica assigned to it must have caught up and be a voter, unless it is a permanent learner. The
 * metadata group, and data groups that it replicates for other shards (sets of nodes), are exempt
 * while they have no leader, so that the loss of another shard does not keep this node out of
 * service. A node that replaces a member at the same address has no exemptions, and also waits
 * until the old member has left every group.
 *
 * Automation stops the next machine when a new machine is ready. So a joiner also waits while a
 * voter is down whose vote it can get, and a node waits for the votes that it gets after its
 * probation.
 *
 * Once it has been ready, the node stays ready while it knows a leader with a quorum in at least
 * one data group. Replicas that are still catching up and groups without a quorum are only
 * reported.
 *
 * A node is never ready while it is stopping, its data differs from the other replicas', it waits
 * for a backup to be restored, or it is the only member and another cluster claims it.
 *
 * Another cluster claims a node if it lists the node's address as a member, or if one of its nodes
 * and this node name each other in their views. The two were then meant to be one cluster, and each
 * would grant the same lock. To find that out, a sole member keeps asking the other nodes of its
 * view. A request shows that its sender names the receiver, and the status JOIN_STATUS_WAIT in the
 * reply shows the reverse. A claim expires unless it is repeated.
 */

#include "cluster.h"

#include <stdlib.h>

#define CAUGHT_UP_AGE_MS 1000u /* a replica is caught up if its state is not older than this */
/* How long a starting node waits for the leaders of group 0 (the metadata group) and of groups that
 * it replicates for other shards (sets of nodes). Their first messages may arrive later than those
 * of its own shard's leaders. */
#define LEADER_WAIT_NS 1000000000ull
/* How long a new one-node cluster waits for a message from another cluster that lists its address
 * as a member, and how long it remembers such a message. Such messages are sent once per
 * MEMBER_ASK_INTERVAL_NS. */
#define CLAIM_WAIT_NS (MEMBER_ASK_INTERVAL_NS * 3 / 2)
#define CLAIM_KEPT_NS (MEMBER_ASK_INTERVAL_NS * 5)
/* The longest time for which a starting sole member serves nothing, because the nodes of its view
 * may be about to reply. A node that runs replies within two round trips. */
#define VIEW_WAIT_NS 200000000ull
/* How long a node warns of another cluster's calls. A large cluster calls only a few members at a
 * time. */
#define CALL_KEPT_NS (MEMBER_ASK_INTERVAL_NS * 15)
/* The longest wait of a starting node for votes that are due to it, in probation times. */
#define VOTE_WAIT_PROBATIONS 3u

static uint64_t bit_of(raft_group group)
{
    static_assert(NODE_GROUPS_MAX <= 64, "a set of groups has 64 bits");
    return UINT64_C(1) << group;
}

/* ---- replicas ---- */

/* Bit masks of the Raft groups that should have a replica on this node. */
struct wanted {
    uint64_t all;
    uint64_t own; /* only the data groups of this node's own shard (set of nodes) */
};

/* Returns whether this node's replica votes in a committed configuration that is not joint. In a
 * joint configuration the outgoing voters still need their own majority, to which a new voter does
 * not contribute. A replica that is not meant to vote only has to be a learner. */
static bool has_its_role(const struct node_group *group, const struct placement_member *self)
{
    if (self->member.is_non_voting && (group->id == 0 || !node_is_sharded(group->node))) {
        return raft_conf_is_member(raft_newest_conf(group->raft), group->replica.id);
    }
    struct raft_status status;
    raft_get_status(group->raft, &status);
    return status.is_conf_committed && status.conf.outgoing_count == 0 && node_group_votes(group);
}

static void survey_group(const struct node_group *group, const struct placement_member *self,
                         struct wanted *wanted, struct node_readiness *readiness)
{
    const struct node *node = group->node;
    uint64_t bit = bit_of(group->id);
    bool has_leader = node_group_reaches_leader(group);
    if (node_group_is_damaged(group)) {
        readiness->damaged |= bit;
        has_leader = has_leader && group->leader.id != node->self;
    }
    if (!has_leader) readiness->without_leader |= bit;

    if (self == NULL || self->role == MEMBER_LEAVING) return;
    bool is_here = group->raft != NULL;
    bool is_own = group->id > 0;
    if (group->id > 0 && node_is_sharded(node)) {
        const struct tablet_replica *listed =
            placement_replica(node->placement, group->id, node->self);
        if (listed == NULL || listed->left != 0) return;
        is_here = is_here && group->replica.joined == listed->joined;
        is_own = self->shard == node->placement->tablets[group->id - 1].shard;
    }

    wanted->all |= bit;
    if (is_own) wanted->own |= bit;
    if (!is_here || !has_its_role(group, self)) readiness->not_voting |= bit;
    if (has_leader && (!is_here || !node_group_has_caught_up(group) ||
                       node_group_age_ms(group) >
                           CAUGHT_UP_AGE_MS + raft_heartbeat_pause_ns(group->raft) / 1000000)) {
        readiness->catching_up |= bit;
    }
}

/* Records in *readiness which groups are damaged, leaderless, catching up or without this node's
 * vote. Returns the groups that should have a replica on this node. */
static struct wanted survey(const struct node *node, struct node_readiness *readiness)
{
    struct wanted wanted = {};
    const struct placement_member *self = placement_find(node->placement, node->self);
    for (uint32_t i = 0; i < node->routes_count; i++) {
        survey_group(node->groups[i], self, &wanted, readiness);
    }
    return wanted;
}

/* Returns whether an earlier store (data directory) at this node's address is still a member. */
static bool has_predecessor(const struct node *node)
{
    for (uint32_t i = 0; i < node->peers_count; i++) {
        const struct node_peer *peer = &node->peers[i];
        bool has_address = strcmp(peer->member.address, node->options.address) == 0;
        if (has_address && peer->id != node->self && peer->role != MEMBER_SUCCESSOR) return true;
    }
    return false;
}

/* Returns whether this node has just joined. A joiner that has restarted cannot know that, so a
 * node whose vote is not among those that the cluster needs counts too. */
static bool is_joiner(const struct node *node)
{
    const struct placement *placement = node->placement;
    const struct placement_member *self = placement_find(placement, node->self);
    if (self == NULL || self->role != MEMBER_ACTIVE) return false;
    if (self->is_demoted) return true;
    if (!node_is_sharded(node) && self->member.is_non_voting) return false;
    if (node->readiness.is_joiner) return true;
    if (placement->genesis.shards_count > 0) return self->shard == 0;

    uint32_t earlier_count = 0;
    for (const struct placement_member *other = placement->members; other < self; other++)
        earlier_count += placement_member_votes(other);
    return earlier_count >= placement_voters_min(placement) &&
           placement_has_joined(placement, &node->store.id);
}

/* ---- deciding whether the node is ready ---- */

static const char *find_process_obstacle(const struct node *node)
{
    if (node->is_failed || node->is_stopping || node->leadership.is_leaving) return "stopping";
    if (node->groups_count == 0) return "no cluster yet";
    if (node->digests.is_diverged) {
        return "diverged: this node's state differs from that of most replicas; empty its data "
               "directory";
    }
    return node_is_replaying(node) ? "replaying the log" : NULL;
}

static const char *describe_restore(const struct node *node)
{
    return node->membership.restore.stage == RESTORE_NONE
               ? "restoring: waiting for `trilith restore` (--await-restore)"
               : "restoring: a restore has begun and is not complete";
}

static const char *find_member_obstacle(const struct node *node,
                                        const struct node_readiness *readiness)
{
    const struct placement_member *self = placement_find(node->placement, node->self);
    if (self == NULL) return "joining: group 0 has not been applied up to this node's addition";
    if (self->role == MEMBER_SUCCESSOR && readiness->without_leader != 0) {
        return "replacing the previous store of this address, but some groups have no leader; if "
               "a majority of their replicas is lost, see \"After a lost majority\" in "
               "docs/operations/disaster-recovery.md";
    }
    if (self->role == MEMBER_SUCCESSOR) {
        return "replacing the previous store of this address, which must be silent for 10 s first";
    }
    return NULL;
}

static void set_reason(struct node_readiness *readiness, const char *reason)
{
    (void)text_format(readiness->reason, sizeof readiness->reason, "%s", reason);
}

/* Sets the text that explains why the node is not ready, for the lowest group in the bit mask
 * `groups`. */
static void set_group_reason(struct node_readiness *readiness, uint64_t groups)
{
    TL_ASSERT(groups != 0);
    readiness->group = (raft_group)__builtin_ctzll(groups);
    uint64_t bit = bit_of(readiness->group);
    const char *lack = (readiness->damaged & bit) != 0
                           ? "the table is damaged, and no other replica has replaced it yet"
                       : (readiness->without_leader & bit) != 0 ? "no leader is known"
                       : (readiness->catching_up & bit) != 0    ? "catching up with the leader"
                                                                : "this replica does not vote yet";
    (void)text_format(readiness->reason, sizeof readiness->reason, "group %u: %s", readiness->group,
                      lack);
}

/* Sets readiness->reason, and returns true, if a starting node is yet to get a vote. */
static bool awaits_vote(const struct node *node, struct node_readiness *readiness)
{
    const struct member *departing =
        is_joiner(node) ? node_find_departing_voter(node, node->routes_count) : NULL;
    if (departing != NULL) {
        (void)text_format(
            readiness->reason, sizeof readiness->reason,
            "%s does not respond and still votes; waiting until it returns or loses its vote%s",
            departing->address,
            node_replacement_is_paused(node) ? ", but replacements are paused" : "");
        return true;
    }

    /* This wait is limited, because the leader may know of faults that this node cannot see. */
    uint64_t since_ns = node->readiness.led_since_ns;
    uint64_t wait_ns = VOTE_WAIT_PROBATIONS * health_probation_ns(node->options.replace_after_ns);
    if ((readiness->without_leader & bit_of(0)) != 0 && since_ns == 0) return false;
    if ((since_ns != 0 && node->now_ns >= since_ns + wait_ns) || !node_expects_vote(node))
        return false;
    set_reason(readiness, "this node gets its votes when it has been healthy for long enough");
    return true;
}

/* Sets readiness->reason if a starting node is not ready yet. Returns true if the node lacks only
 * leaders of groups outside its own shard (set of nodes), for which it waits a limited time. */
static bool assess_start(const struct node *node, struct wanted wanted,
                         struct node_readiness *readiness)
{
    const struct node_readiness_state *state = &node->readiness;
    uint64_t now_ns = node_monotonic_ns(node);
    uint64_t lacking =
        wanted.all & (readiness->without_leader | readiness->catching_up | readiness->not_voting);
    uint64_t optional = state->is_replacing ? 0 : readiness->without_leader & ~wanted.own;

    const char *obstacle = find_member_obstacle(node, readiness);
    bool has_caught_up =
        ((readiness->catching_up | readiness->without_leader) & lacking & ~optional) == 0;
    if (obstacle == NULL && has_caught_up && !has_predecessor(node) && awaits_vote(node, readiness))
        return false;

    if (obstacle != NULL) {
        set_reason(readiness, obstacle);
    } else if ((lacking & ~optional) != 0) {
        set_group_reason(readiness, lacking & ~optional);
    } else if (has_predecessor(node)) {
        set_reason(readiness, "the previous store of this address has not left all groups yet");
    } else if (state->alone_since_ns != 0 && now_ns < state->alone_since_ns + CLAIM_WAIT_NS) {
        set_reason(readiness, "checking that no other cluster has a member with this address");
    } else if (lacking != 0) {
        bool has_waited =
            state->waits_since_ns != 0 && now_ns >= state->waits_since_ns + LEADER_WAIT_NS;
        if (!has_waited) set_group_reason(readiness, lacking);
        return true;
    }
    return false;
}

static void set_claim_reason(const struct node *node, struct node_readiness *readiness)
{
    /* A restored node may have the only copy of the data, and the caller is its old cluster. */
    const char *cause = "has this address as a member";
    const char *remedy =
        node->membership.restore.stage != RESTORE_NONE
            ? "this node has recovered data, so stop that machine, keep it off, and save its "
              "data, which may have newer writes"
            : "remove the address from that cluster, or save this node's keys with `trilith "
              "export --consistency local`, empty its data directory and start it with --join";
    if (node->readiness.is_claimed_by_view) {
        cause = "names this node in its view, as this node names it";
        remedy = "choose the cluster to keep, save the keys of the other with `trilith export "
                 "--consistency local`, stop its nodes, and start them with empty data "
                 "directories; to keep both clusters, correct --view";
    }
    (void)text_format(readiness->reason, sizeof readiness->reason,
                      "%s belongs to another cluster that %s; %s", node->readiness.claimed_by,
                      cause, remedy);
}

/* Returns whether this node is the only member, and its --view or --join names other nodes. */
static bool is_alone_in_view(const struct node *node)
{
    return node->peers_count == 1 && node->peers[0].id == node->self &&
           node->bootstrap.seeds_count > 1;
}

/* Decides whether the node is ready, and fills *out_readiness. Returns true if a starting node
 * lacks only leaders of groups outside its own shard (set of nodes). */
static bool assess(const struct node *node, struct node_readiness *out_readiness)
{
    *out_readiness = (struct node_readiness){.group = UINT32_MAX};
    struct wanted wanted = {};
    if (node->groups_count > 0) wanted = survey(node, out_readiness);

    const char *obstacle = find_process_obstacle(node);
    uint64_t data_groups = node->routes_count > 0 ? (bit_of(node->routes_count - 1) - 1) << 1 : 0;
    bool waits_for_leaders = false;
    if (obstacle != NULL) {
        set_reason(out_readiness, obstacle);
    } else if (node_is_restoring(node)) {
        out_readiness->is_restoring = true;
        set_reason(out_readiness, describe_restore(node));
    } else if (node_is_claimed(node)) {
        out_readiness->is_claimed = true;
        set_claim_reason(node, out_readiness);
    } else if (is_alone_in_view(node) && !node->readiness.has_checked_view) {
        set_reason(out_readiness, "asking the other nodes of the view for their cluster");
    } else if ((data_groups & ~out_readiness->without_leader) == 0) {
        set_group_reason(out_readiness, data_groups);
    } else if (node->now_ns < node->readiness.check_ns) {
        set_reason(out_readiness, node->readiness.reason);
    } else if (!node->readiness.has_started) {
        waits_for_leaders = assess_start(node, wanted, out_readiness);
    }

    out_readiness->is_ready = out_readiness->reason[0] == '\0';
    return waits_for_leaders;
}

void node_get_readiness(const struct node *node, struct node_readiness *out_readiness)
{
    (void)assess(node, out_readiness);
}

/* ---- other clusters ---- */

void node_describe_non_members(const struct node *node, char *out_text, size_t text_bytes)
{
    TL_ASSERT(text_bytes > 0);
    out_text[0] = '\0';
    if (!node->readiness.has_started) return; /* a starting node's member list may be outdated */
    size_t at = 0;
    uint32_t count = TL_MIN(node->options.seeds_count, node->bootstrap.seeds_count);
    for (uint32_t i = 0; i < count; i++) {
        const char *address = node->bootstrap.seeds[i].member.address;
        bool is_member = false; /* a leaving member counts, because it may still vote */
        for (uint32_t k = 0; k < node->peers_count; k++)
            is_member |= strcmp(node->peers[k].member.address, address) == 0;
        if (is_member) continue;
        at += text_format(
            out_text + at, text_bytes - at, "%s%s",
            at == 0 ? "--view names nodes that are not members of this cluster: " : ", ", address);
    }
}

/* Begins or prolongs the warning of another cluster that has this node's address as a member. The
 * warning lists all its other members, because only the leader calls while there is a leader. */
static void warn_of_caller(struct node *node, const char *caller, const struct placement *theirs)
{
    char *text = node->readiness.callers_warning;
    size_t at =
        text_format(text, NODE_TEXT_BYTES,
                    "another cluster keeps calling this address as its member, and may serve "
                    "clients too; if that cluster is still needed, remove the address from it; "
                    "otherwise stop its nodes and keep them off: %s",
                    caller);
    for (uint32_t i = 0; i < theirs->members_count; i++) {
        const char *address = theirs->members[i].member.address;
        /* An address that this cluster has taken over must not be stopped. */
        if (strcmp(address, caller) == 0 || placement_holder(node->placement, address) != NULL)
            continue;
        bool fits = at + strlen(address) + sizeof ", , ..." <= NODE_TEXT_BYTES;
        at += text_format(text + at, NODE_TEXT_BYTES - at, ", %s", fits ? address : "...");
        if (!fits) break;
    }

    if (node->now_ns >= node->readiness.called_until_ns)
        node_log(node, LOG_LEVEL_WARN, "called_by_other_cluster", "member=%s", caller);
    node->readiness.called_until_ns = node->now_ns + CALL_KEPT_NS;
}

/* Begins or prolongs the claim of another cluster, to which only a sole member yields. */
static void claim(struct node *node, const char *address, bool is_by_view)
{
    struct node_readiness_state *state = &node->readiness;
    if (node->peers_count > 1) return;
    if (!node_is_claimed(node)) {
        node_log(node, LOG_LEVEL_ERROR, "other_cluster", "member=%s reason=\"%s\"", address,
                 is_by_view ? "its view and that of this node name each other"
                            : "its cluster has this address as a member");
        state->is_claimed_by_view = true;
    }
    state->claimed_until_ns = node->now_ns + CLAIM_KEPT_NS;

    /* A cluster that lists this address usually names it too, and the list is the better reason. */
    if (is_by_view && !state->is_claimed_by_view) return;
    state->is_claimed_by_view = is_by_view;
    (void)text_format(state->claimed_by, sizeof state->claimed_by, "%s", address);
}

bool node_readiness_on_foreign_message(struct node *node, const struct bootstrap_message *message)
{
    TL_ASSERT(node->groups_count > 0);
    if (message->placement.count == 0) return false;
    struct placement *theirs = node_placement_copy(node);
    bool is_listed = placement_decode(message->placement, theirs) == TL_OK &&
                     placement_holder(theirs, node->options.address) != NULL;
    if (is_listed) warn_of_caller(node, message->address, theirs);
    free(theirs);

    bool is_named = false;
    for (uint32_t i = 0; i < node->bootstrap.seeds_count; i++)
        is_named |= strcmp(node->bootstrap.seeds[i].member.address, message->address) == 0;
    if (is_listed || (is_named && is_alone_in_view(node)))
        claim(node, message->address, !is_listed);
    return is_named;
}

void node_readiness_on_view_reply(struct node *node, const struct member *seed,
                                  const struct bootstrap_message *message)
{
    if (node->readiness.view_awaits_count > 0) node->readiness.view_awaits_count--;
    if (message == NULL || !is_alone_in_view(node)) return;
    if (message->status == JOIN_STATUS_WAIT && node_bootstrap_is_foreign(node, message))
        claim(node, seed->address, true);
}

/* ---- periodic work ---- */

/* Lets a sole member ask the other nodes of its view at intervals. */
static void check_view(struct node *node)
{
    struct node_readiness_state *state = &node->readiness;
    if (node->groups_count == 0) return;
    if (is_alone_in_view(node) && !node->is_stopping && node->now_ns >= state->view_ask_ns) {
        state->view_ask_ns = node->now_ns + MEMBER_ASK_INTERVAL_NS;
        uint32_t count = node_member_ask_named(node);
        if (state->view_wait_ns == 0) {
            state->view_wait_ns = node->now_ns + VIEW_WAIT_NS;
            state->view_awaits_count = count;
        }
    }
    if (state->view_awaits_count == 0 || node->now_ns >= state->view_wait_ns)
        state->has_checked_view = true;
}

/* Warns if --shards or --replicas differs from the cluster, which only its founders shape. */
static void warn_of_ignored_shards(struct node *node)
{
    const struct node_options *options = &node->options;
    const struct placement *placement = node->placement;
    bool has_other_shards =
        options->shards_count > 0 && options->shards_count != __builtin_popcount(placement->shards);
    bool has_other_replicas =
        options->replicas_count > 0 && options->replicas_count != placement->genesis.replicas_count;
    if (!has_other_shards && !has_other_replicas) return;

    const char *advice = "was formed without shards, and cannot get any";
    if (node_is_sharded(node))
        advice = has_other_shards ? "has another number; see `trilith reshard`" : "differs";
    node_log(node, LOG_LEVEL_WARN, "ignored_option",
             "name=%s reason=\"the option only forms a new cluster, and this one %s\"",
             has_other_shards ? "shards" : "replicas", advice);
}

void node_readiness_step(struct node *node)
{
    struct node_readiness_state *state = &node->readiness;
    check_view(node);
    if (state->has_started || node->now_ns < state->check_ns) return;
    state->is_replacing = state->is_replacing || has_predecessor(node);
    struct node_readiness readiness;
    if (!assess(node, &readiness)) {
        state->waits_since_ns = 0;
    } else if (state->waits_since_ns == 0) {
        state->waits_since_ns = TL_MAX(node->now_ns, 1u);
    }

    bool has_leader = node->groups_count > 0 && (readiness.without_leader & bit_of(0)) == 0;
    if (has_leader && state->led_since_ns == 0) state->led_since_ns = TL_MAX(node->now_ns, 1u);
    /* A wait that is not for a group is long, and its check may run the planner. */
    if (has_leader && !readiness.is_ready && readiness.group == UINT32_MAX) {
        state->check_ns = node->now_ns + MEMBER_RETRY_NS;
        (void)text_format(state->reason, sizeof state->reason, "%s", readiness.reason);
    }
    if (!readiness.is_ready) return;

    state->has_started = true;
    node_log(node, LOG_LEVEL_INFO, "ready", NULL);
    warn_of_ignored_shards(node);
    char non_members[NODE_TEXT_BYTES];
    node_describe_non_members(node, non_members, sizeof non_members);
    if (non_members[0] == '\0') return;
    node_log(node, LOG_LEVEL_WARN, "view_differs", "reason=\"%s\"", non_members);
}

uint64_t node_readiness_deadline(const struct node *node)
{
    if (!node->readiness.has_started) return node->now_ns + MEMBER_RETRY_NS;
    return is_alone_in_view(node) && !node->is_stopping ? node->readiness.view_ask_ns : NODE_NEVER;
}
