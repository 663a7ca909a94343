/* voters.c - finds a group's real voters and their condition, as the input of quorum_judge().
 * Their condition also decides how long a request waits for a leader.
 *
 * The placement says which replicas should vote. During a move these are not the replicas that do
 * vote, and a group without a quorum cannot finish its move.
 */

#include "peers.h"

/* A voter counts as caught up if it lacks at most this many entries. The leader sends them from
 * memory, so the voter can complete a quorum after one round trip. */
#define CAUGHT_UP_ENTRIES_MAX 1024u
#define ELECTION_NS 200000000ull /* the time that an election is given after its timeout */
/* The interval at which a waiting request checks that a leader may still come. */
#define WAIT_STEP_NS 100000000ull

static void add_voters(struct voters *voters, uint32_t half, struct node *node, const raft_id *ids,
                       uint32_t count)
{
    for (uint32_t i = 0; i < count; i++) {
        const struct node_peer *peer = node_find_peer(node, node_store_of(node, ids[i]));
        if (peer != NULL) member_set_add(&voters->halves[half], (uint32_t)(peer - node->peers));
        voters->unlisted_counts[half] += peer == NULL;
    }
}

/* Returns whether the group is a tablet that this node does not lead. */
static bool is_led_elsewhere(const struct node_group *group)
{
    return group->id > 0 && node_is_sharded(group->node) &&
           (group->raft == NULL || raft_role_of(group->raft) != RAFT_LEADER);
}

struct voters node_group_own_voters(const struct node_group *group)
{
    struct node *node = group->node;
    struct voters own = {};
    const struct raft_conf *conf = group->raft != NULL ? raft_newest_conf(group->raft) : NULL;
    if (conf != NULL) {
        add_voters(&own, 0, node, conf->voters, conf->voters_count);
        add_voters(&own, 1, node, conf->outgoing, conf->outgoing_count);
    }
    return own;
}

struct voters node_group_voters(const struct node_group *group)
{
    struct node *node = group->node;
    struct voters own = node_group_own_voters(group);
    if (!is_led_elsewhere(group)) return own;

    struct voters listed = {.is_unknown = true};
    struct voters wanted = {};
    uint64_t own_left = 0;
    const struct tablet *tablet = &node->placement->tablets[group->id - 1];
    for (uint32_t i = 0; i < tablet->replicas_count; i++) {
        const struct tablet_replica *replica = &tablet->replicas[i];
        if (replica->store == node->self) own_left = TL_MAX(own_left, replica->left);
        if (!node_tablet_has_left_out(node, group->id, replica))
            add_voters(&listed, 0, node, &replica->store, 1);
        if (replica->left == 0) add_voters(&wanted, 0, node, &replica->store, 1);
    }

    /* A report names all voters only between two changes. An old report remains true if the
     * placement asks for no change. */
    struct report_group report;
    struct voters reported = {};
    bool is_fresh = node_tablet_report(node, group->id, &report);
    add_voters(&reported, 0, node, report.replicas, report.voters_count);
    if (report.voters_count > 0 && !report.is_joint &&
        (is_fresh || member_set_equal(reported.halves[0], wanted.halves[0]))) {
        return reported;
    }

    /* A learner, or a replica that has been away, may have any earlier configuration. A replica
     * that has left may have been removed without its knowledge. */
    const struct raft_conf *conf = group->raft != NULL ? raft_newest_conf(group->raft) : NULL;
    bool is_current = conf != NULL && raft_conf_is_voter(conf, group->replica.id) &&
                      conf->epoch >= report.epoch && conf->epoch >= own_left &&
                      member_set_is_empty(member_set_minus(voters_all(&own), listed.halves[0]));
    return is_current ? own : listed;
}

enum contact { CONTACT_NONE, CONTACT_LAGGING, CONTACT_CAUGHT_UP };

/* Returns the state of a voter. A leader relies on the voter's acknowledgements, and other nodes on
 * their connections. `status` is NULL if this node has no replica. */
static enum contact find_contact(const struct node_group *group, const struct raft_status *status,
                                 const struct node_peer *peer)
{
    const struct node *node = group->node;
    if (peer->id == node->self) {
        bool lags = status == NULL || status->is_installing ||
                    status->last + CAUGHT_UP_ENTRIES_MAX < status->leader_commit;
        return lags ? CONTACT_LAGGING : CONTACT_CAUGHT_UP;
    }
    bool is_connected = peer->is_up[PEER_CLASS_RAFT];
    if (status == NULL || status->role != RAFT_LEADER)
        return is_connected && node_peer_is_up(node, peer) ? CONTACT_CAUGHT_UP : CONTACT_NONE;

    raft_id id = node_group_replica(group, peer->id);
    for (uint32_t i = 0; i < status->peers_count; i++) {
        const struct raft_peer_status *replica = &status->peers[i];
        if (replica->id != id) continue;

        /* Just after an election, any recent message from the voter's node counts as contact. */
        bool is_heard = node->now_ns < peer->heard_ns + node->options.election_timeout_ns;
        if (replica->is_awaited && is_connected && is_heard) return CONTACT_CAUGHT_UP;
        if (!replica->is_recently_active) break;

        raft_index last = replica->state == RAFT_PROBE ? replica->next - 1 : replica->match;
        bool lags = !is_connected || replica->state == RAFT_NEEDS_SNAPSHOT ||
                    last + CAUGHT_UP_ENTRIES_MAX < status->commit;
        return lags ? CONTACT_LAGGING : CONTACT_CAUGHT_UP;
    }
    return CONTACT_NONE;
}

bool node_group_is_able_at(const struct node_group *group, const struct node_peer *peer)
{
    struct node *node = group->node;
    bool is_diverged =
        peer->id == node->self ? node->digests.is_diverged : peer->reported.is_diverged;
    return !is_diverged && !node_group_is_damaged_at(group, peer->id) &&
           node_space_lack(node, peer->id) == TL_OK;
}

struct quorum node_group_judge(const struct node_group *group, const uint8_t *zones)
{
    struct node *node = group->node;
    struct raft_status own;
    const struct raft_status *status = group->raft != NULL ? &own : NULL;
    if (status != NULL) raft_get_status(group->raft, &own);

    /* Another node that leads with a quorum knows more than this node's connections show. */
    struct report_group report = {};
    const struct node_peer *reporter = node_find_peer(node, group->report.from);
    bool is_reported = is_led_elsewhere(group) && node_tablet_report(node, group->id, &report) &&
                       report.can_lose >= 0 && reporter != NULL && reporter->is_up[PEER_CLASS_RAFT];
    bool leads = status != NULL && status->role == RAFT_LEADER;
    bool is_led = is_reported || (!leads && node_group_reaches_leader(group));

    struct voters voters = node_group_voters(group);
    struct member_set all = voters_all(&voters), up = {}, able = {};
    MEMBER_SET_FOR_EACH (member, all) {
        const struct node_peer *peer = &node->peers[member];
        enum contact contact = is_reported ? CONTACT_CAUGHT_UP : find_contact(group, status, peer);
        if (is_led || contact != CONTACT_NONE) member_set_add(&up, member);
        if (contact == CONTACT_CAUGHT_UP && node_group_is_able_at(group, peer))
            member_set_add(&able, member);
    }
    struct quorum quorum = quorum_judge(&voters, up, able, zones);

    /* The report has the leader's result of this function, except that it is not negative. */
    if (is_reported) {
        quorum.can_lose =
            voters.is_unknown ? report.can_lose : TL_MIN(quorum.can_lose, report.can_lose);
    }
    return quorum;
}

struct quorum node_get_quorum(const struct node *node, raft_group group)
{
    return node_group_judge(node_find_route(node, group), NULL);
}

/* ---- waiting for a leader ---- */

bool node_group_hears_voters(const struct node_group *group)
{
    struct node *node = group->node;
    /* If the voters are unknown, a majority of the replicas is reason enough to wait. */
    struct voters voters = node_group_voters(group);
    voters.is_unknown = false;

    struct member_set all = voters_all(&voters), heard = {};
    MEMBER_SET_FOR_EACH (member, all) {
        const struct node_peer *peer = &node->peers[member];
        bool is_heard = peer->is_up[PEER_CLASS_RAFT] &&
                        node->now_ns < peer->heard_ns + node->options.election_timeout_ns;
        if (peer->id == node->self || is_heard || node_pace_is_awaited(node, peer->id))
            member_set_add(&heard, member);
    }
    return !quorum_judge(&voters, heard, heard, NULL).is_lost;
}

uint64_t node_group_leader_wait_end_ns(const struct node_group *group, uint64_t began_ns)
{
    const struct node *node = group->node;
    began_ns = TL_MAX(began_ns, node->patience.resumed_ns);
    if (node->now_ns < began_ns + NODE_LEADER_WAIT_NS) return began_ns + NODE_LEADER_WAIT_NS;

    /* Voters that can be heard will elect a leader, and silent ones may have paused. */
    bool may_have_paused = node_patience_ns(node) > 0 && node_reaches_quorum(node);
    if (!may_have_paused && !node_group_hears_voters(group)) return node->now_ns;

    /* The voters may be patient even if this node is not. A leader's patience with its quorum can
     * precede that of its followers, so it counts twice. */
    const struct node_options *options = &node->options;
    uint64_t longest_ns = 2 * (options->election_timeout_ns + options->patience_ns) + ELECTION_NS;
    return TL_MIN(began_ns + longest_ns, node->now_ns + WAIT_STEP_NS);
}
