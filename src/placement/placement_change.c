/* placement_change.c - changes of the placement (the cluster's record of its members and of the
 * replicas that each holds), and the Raft configurations derived from it. */

#include "trilith/placement/placement_change.h"

#include "plan.h"

static raft_id id_of(const struct placement_member *member)
{
    return store_id_raft(&member->member.store_id);
}

static bool has_address(const struct placement_member *member, const char *address)
{
    return strcmp(member->member.address, address) == 0;
}

static struct placement_member *find(struct placement *placement, raft_id id)
{
    TL_ASSERT(placement->members_count <= CLUSTER_MEMBERS_MAX);
    for (uint32_t i = 0; i < placement->members_count; i++) {
        if (id_of(&placement->members[i]) == id) return &placement->members[i];
    }
    return NULL;
}

const struct placement_member *placement_find(const struct placement *placement, raft_id id)
{
    return find((struct placement *)placement, id);
}

const struct tablet_replica *placement_replica(const struct placement *placement, raft_group tablet,
                                               raft_id store)
{
    TL_ASSERT(tablet >= 1 && tablet <= TABLETS_COUNT);
    const struct tablet *found = &placement->tablets[tablet - 1];
    for (uint32_t i = 0; i < found->replicas_count; i++) {
        if (found->replicas[i].store == store) return &found->replicas[i];
    }
    return NULL;
}

static struct placement_member *find_at(struct placement *placement, const char *address,
                                        enum member_role role)
{
    for (uint32_t i = 0; i < placement->members_count; i++) {
        struct placement_member *member = &placement->members[i];
        if (member->role == role && has_address(member, address)) return member;
    }
    return NULL;
}

const struct placement_member *placement_holder(const struct placement *placement,
                                                const char *address)
{
    return find_at((struct placement *)placement, address, MEMBER_ACTIVE);
}

const struct placement_member *placement_successor(const struct placement *placement,
                                                   const char *address)
{
    return find_at((struct placement *)placement, address, MEMBER_SUCCESSOR);
}

bool placement_gives(const struct placement *placement, raft_id store, raft_group group)
{
    if (group == 0 || !genesis_is_sharded(&placement->genesis)) return true;
    TL_ASSERT(group <= TABLETS_COUNT);
    const struct tablet *tablet = &placement->tablets[group - 1];
    for (uint32_t i = 0; i < tablet->replicas_count; i++) {
        if (tablet->replicas[i].store == store) return true;
    }
    return false;
}

uint32_t placement_voters_count(const struct placement *placement)
{
    uint32_t count = 0;
    for (uint32_t i = 0; i < placement->members_count; i++) {
        count += placement_member_votes(&placement->members[i]);
    }
    return count;
}

uint32_t placement_voters_min(const struct placement *placement)
{
    uint32_t count = placement->voters_min;
    for (uint32_t i = 0; i < placement->genesis.members_count && placement->voters_min == 0; i++) {
        count += !placement->genesis.members[i].is_non_voting;
    }
    return TL_MAX(count, REPLICAS_UP_MIN);
}

bool placement_has_joined(const struct placement *placement, const struct store_id *id)
{
    for (uint32_t i = 0; i < placement->genesis.members_count; i++) {
        if (store_id_equal(&placement->genesis.members[i].store_id, id)) return false;
    }
    return true;
}

bool placement_wants_vote(const struct placement *placement, raft_group group, raft_id store)
{
    if (group == 0 || !genesis_is_sharded(&placement->genesis)) {
        const struct placement_member *member = placement_find(placement, store);
        return member != NULL && placement_member_votes(member);
    }
    const struct tablet_replica *replica = placement_replica(placement, group, store);
    return replica != NULL && replica->left == 0;
}

uint32_t placement_active_count(const struct placement *placement)
{
    uint32_t count = 0;
    for (uint32_t i = 0; i < placement->members_count; i++) {
        count += placement->members[i].role == MEMBER_ACTIVE;
    }
    return count;
}

/* ---- changes ---- */

static enum placement_verdict changed(struct placement *placement)
{
    placement->epoch++;
    TL_ASSERT(placement_is_valid(placement));
    return PLACEMENT_CHANGED;
}

/* Returns whether the cluster cannot have `member` as a further active member. */
static bool is_full(const struct placement *placement, const struct member *member)
{
    if (!genesis_is_sharded(&placement->genesis)) return false;
    return placement_active_count(placement) == SHARDED_MEMBERS_MAX ||
           (!member->is_non_voting && placement_voters_count(placement) >= RAFT_MEMBERS_MAX - 1);
}

/* Checks whether the id and addresses of a node that wants to join conflict with those of the
 * members. */
static enum placement_verdict check_joiner(const struct placement *placement,
                                           const struct member *member)
{
    const struct genesis *genesis = &placement->genesis;
    raft_id id = store_id_raft(&member->store_id);
    if (placement_has_removed(placement, id)) return PLACEMENT_REMOVED;
    if (genesis_ids_clash(genesis, id, RAFT_ID_NONE)) return PLACEMENT_REMOVED;

    for (uint32_t i = 0; i < placement->members_count; i++) {
        const struct placement_member *other = &placement->members[i];
        bool is_address = has_address(other, member->address);
        bool is_peer_address = strcmp(other->member.peer_address, member->peer_address) == 0;
        if (id_of(other) == id) {
            if (!is_address || !is_peer_address) return PLACEMENT_OTHER_ADDRESS;
            return other->role == MEMBER_LEAVING ? PLACEMENT_REMOVED : PLACEMENT_SAME;
        }
        if (genesis_ids_clash(genesis, id, id_of(other))) return PLACEMENT_REMOVED;
        if (is_address != is_peer_address) return PLACEMENT_OTHER_PORT;
    }

    uint32_t members_max = genesis_is_sharded(genesis) ? CLUSTER_MEMBERS_MAX : RAFT_MEMBERS_MAX;
    if (placement->members_count == members_max) return PLACEMENT_FULL;
    bool is_new = placement_holder(placement, member->address) == NULL;
    return is_new && is_full(placement, member) ? PLACEMENT_FULL : PLACEMENT_CHANGED;
}

enum placement_verdict placement_add(struct placement *placement, const struct member *member)
{
    TL_ASSERT(store_id_raft(&member->store_id) != RAFT_ID_NONE);
    enum placement_verdict verdict = check_joiner(placement, member);
    if (verdict != PLACEMENT_CHANGED) return verdict;
    struct placement_member *earlier = find_at(placement, member->address, MEMBER_SUCCESSOR);
    bool is_taken = placement_holder(placement, member->address) != NULL;
    if (earlier != NULL) earlier->role = MEMBER_LEAVING;
    TL_ASSERT(placement->members_count < CLUSTER_MEMBERS_MAX);
    placement->members[placement->members_count++] = (struct placement_member){
        .member = *member,
        .role = is_taken ? MEMBER_SUCCESSOR : MEMBER_ACTIVE,
    };
    return changed(placement);
}

enum placement_verdict placement_seat(struct placement *placement, raft_id id)
{
    struct placement_member *learner = find(placement, id);
    if (learner == NULL || learner->role != MEMBER_SUCCESSOR) return PLACEMENT_UNKNOWN;
    struct placement_member *holder = find_at(placement, learner->member.address, MEMBER_ACTIVE);
    if (holder == NULL) return PLACEMENT_UNKNOWN;
    TL_ASSERT(holder != learner);
    holder->role = MEMBER_LEAVING;
    learner->role = MEMBER_ACTIVE;
    learner->is_drained = holder->is_drained;
    learner->member.is_non_voting = holder->member.is_non_voting;
    learner->is_demoted = holder->is_demoted && !genesis_is_sharded(&placement->genesis);
    /* Move the new member to the old member's slot in the list. Both have the same address, which
     * thus keeps its position in the list of members that clients see. */
    const struct placement_member joiner = *learner;
    *learner = *holder;
    *holder = joiner;
    return changed(placement);
}

enum placement_verdict placement_remove(struct placement *placement, const char *address)
{
    bool is_there = false;
    bool is_staying = false;
    for (uint32_t i = 0; i < placement->members_count; i++) {
        const struct placement_member *member = &placement->members[i];
        if (!has_address(member, address)) continue;
        is_there = true;
        is_staying = is_staying || member->role != MEMBER_LEAVING;
    }
    if (!is_there) return PLACEMENT_UNKNOWN;
    if (!is_staying) return PLACEMENT_SAME;

    const struct placement_member *holder = placement_holder(placement, address);
    if (holder != NULL && placement_member_votes(holder) &&
        placement_voters_count(placement) == 1) {
        return PLACEMENT_LAST;
    }

    /* A member and its successor have the same address, and both leave. */
    for (uint32_t i = 0; i < placement->members_count; i++) {
        struct placement_member *member = &placement->members[i];
        if (has_address(member, address)) member->role = MEMBER_LEAVING;
    }
    return changed(placement);
}

enum placement_verdict placement_keep(struct placement *placement, raft_id id)
{
    struct placement_member *member = find(placement, id);
    if (member == NULL) return PLACEMENT_UNKNOWN;
    if (placement_holder(placement, member->member.address) != NULL) return PLACEMENT_SAME;
    if (member->role != MEMBER_LEAVING) return PLACEMENT_UNKNOWN;
    if (is_full(placement, &member->member)) return PLACEMENT_FULL;
    member->role = MEMBER_ACTIVE;
    return changed(placement);
}

static bool has_replica(const struct placement *placement, raft_id store)
{
    for (raft_group tablet = 1; tablet <= TABLETS_COUNT; tablet++) {
        if (placement_replica(placement, tablet, store) != NULL) return true;
    }
    return false;
}

enum placement_verdict placement_drain(struct placement *placement, const char *address,
                                       bool is_drained)
{
    bool is_known = false;
    bool is_changed = false;
    for (uint32_t i = 0; i < placement->members_count; i++) {
        struct placement_member *member = &placement->members[i];
        if (strcmp(member->member.address, address) != 0) continue;
        is_known = true;
        is_changed |= member->is_drained != is_drained;
        member->is_drained = is_drained;
    }
    if (!is_known) return PLACEMENT_UNKNOWN;
    return is_changed ? changed(placement) : PLACEMENT_SAME;
}

enum placement_verdict placement_settle(struct placement *placement, raft_id id)
{
    struct placement_member *member = find(placement, id);
    if (member == NULL || member->role != MEMBER_LEAVING) return PLACEMENT_UNKNOWN;
    if (has_replica(placement, id)) return PLACEMENT_UNKNOWN;
    raft_id *removed = placement->removed;
    if (placement->removed_count == PLACEMENT_REMOVED_MAX) {
        memmove(removed, removed + 1, (PLACEMENT_REMOVED_MAX - 1) * sizeof removed[0]);
        placement->removed_count--;
    }
    TL_ASSERT(placement->members_count > 1); /* at least one voter remains */
    TL_ASSERT(!placement_has_removed(placement, id));
    removed[placement->removed_count++] = id;
    placement->members_count--;
    size_t later_count = placement->members_count - (size_t)(member - placement->members);
    memmove(member, member + 1, later_count * sizeof *member);
    return changed(placement);
}

/* ---- configurations derived from the placement ---- */

static bool is_voter(const struct raft_conf *conf, raft_id id)
{
    return raft_ids_contain(conf->voters, conf->voters_count, id);
}

static bool is_learner(const struct raft_conf *conf, raft_id id)
{
    return raft_ids_contain(conf->learners, conf->learners_count, id);
}

/* Returns true if `id` is a voter of every data group, and no group's Raft configuration is joint
 * or unknown. */
static bool votes_in_data_groups(const struct placement_outlook *outlook, raft_id id)
{
    TL_ASSERT(outlook->group == 0);
    for (raft_group group = 1; group < outlook->groups_count; group++) {
        const struct raft_conf *conf = outlook->groups[group];
        if (conf == NULL || conf->outgoing_count > 0 || !is_voter(conf, id)) return false;
    }
    return true;
}

bool placement_is_gone(const struct placement *placement, raft_id id,
                       const struct raft_conf *const *groups, uint32_t groups_count)
{
    TL_ASSERT(groups_count > 0);
    for (raft_group group = 0; group < groups_count; group++) {
        const struct raft_conf *conf = groups[group];
        if (conf == NULL || conf->epoch < placement->epoch) return false;
        if (raft_conf_is_member(conf, id)) return false;
    }
    return true;
}

static bool may_vote(const struct placement_outlook *outlook, raft_id id)
{
    TL_ASSERT(!is_voter(outlook->conf, id));
    if (!is_learner(outlook->conf, id) || !outlook->is_ready(outlook->context, id)) return false;
    return outlook->group > 0 || votes_in_data_groups(outlook, id);
}

/* Returns true if the node may become a learner of the group. A new node joins group 0 (the
 * cluster's metadata) first, because it learns about the other groups from there. */
static bool may_learn(const struct placement_outlook *outlook, raft_id id)
{
    if (outlook->group == 0) return true;
    TL_ASSERT(outlook->groups_count > 0);
    return outlook->groups[0] != NULL && raft_conf_is_member(outlook->groups[0], id);
}

static bool is_sending(const struct placement *placement, const struct placement_outlook *outlook,
                       const struct placement_member *member)
{
    return member_set_has(outlook->sending, (uint32_t)(member - placement->members));
}

/* Returns true if the member may be removed from the group now. A member leaves group 0 (the
 * cluster's metadata) last, because it learns from that group that it is being removed. */
static bool may_leave(const struct placement *placement, const struct placement_outlook *outlook,
                      raft_id id)
{
    if (has_replica(placement, id)) return false;
    if (outlook->group > 0 || outlook->groups_count == 1) return true;
    return placement_is_gone(placement, id, outlook->groups + 1, outlook->groups_count - 1);
}

/* Returns true if a majority of the intended voters already vote in group 0 (the cluster's
 * metadata). No voter is removed from a data group before that. The reason is that the leader of
 * group 0 must know the data groups' configurations to complete a membership change, and a member
 * that has left a data group does not; so the members that stay must be able to lead group 0. */
static bool has_successors(const struct placement *placement,
                           const struct placement_outlook *outlook)
{
    TL_ASSERT(outlook->group > 0);
    const struct raft_conf *conf = outlook->groups[0];
    if (conf == NULL || conf->outgoing_count > 0) return false;
    uint32_t successors_count = 0;
    for (uint32_t i = 0; i < placement->members_count; i++) {
        const struct placement_member *member = &placement->members[i];
        successors_count += placement_member_votes(member) && is_voter(conf, id_of(member));
    }
    return successors_count > placement_voters_count(placement) / 2;
}

/* Returns true if a joining node will replace `member`, but cannot vote yet. */
static bool waits_for_joiner(const struct placement *placement,
                             const struct placement_outlook *outlook,
                             const struct placement_member *member)
{
    TL_ASSERT(member->role == MEMBER_LEAVING);
    const struct placement_member *joiner = placement_holder(placement, member->member.address);
    if (joiner == NULL || !placement_member_votes(joiner)) return false;
    raft_id id = id_of(joiner);
    return !is_voter(outlook->conf, id) && !may_vote(outlook, id);
}

/* Returns true if a voter of the current configuration has to remain a voter for now. */
static bool stays_voter(const struct placement *placement, const struct placement_outlook *outlook,
                        raft_id id)
{
    TL_ASSERT(is_voter(outlook->conf, id));
    const struct placement_member *member = placement_find(placement, id);
    if (member == NULL) return false;
    if (member->role != MEMBER_LEAVING) return !member->member.is_non_voting;
    if (is_sending(placement, outlook, member)) return true;
    if (outlook->group > 0 && !has_successors(placement, outlook)) return true;
    return !may_leave(placement, outlook, id) || waits_for_joiner(placement, outlook, member);
}

static bool is_wanted_learner(const struct placement *placement,
                              const struct placement_outlook *outlook,
                              const struct placement_member *member)
{
    raft_id id = id_of(member);
    TL_ASSERT(!is_voter(outlook->conf, id));
    if (member->role == MEMBER_LEAVING) {
        return is_learner(outlook->conf, id) &&
               (is_sending(placement, outlook, member) || !may_leave(placement, outlook, id));
    }
    return is_learner(outlook->conf, id) || may_learn(outlook, id);
}

/* Returns true if left_count remaining voters are enough for the other voters to be removed. */
static bool is_enough(uint32_t left_count, uint32_t wanted_count, const struct raft_conf *conf)
{
    return left_count > wanted_count / 2 && left_count >= TL_MIN(wanted_count, conf->voters_count);
}

/* Adds the current voters to `target`, which already lists the newly promoted voters. Voters that
 * are being removed are left out only if enough voters remain: more than half of the intended final
 * number, and no fewer than the smaller of the current and the intended number. A member that is
 * being replaced is thus removed only when its replacement becomes a voter. The same holds for a
 * voter that is being demoted, which is added to the learners. Returns false if there are too many
 * voters. */
static bool keep_voters(const struct placement *placement, const struct placement_outlook *outlook,
                        struct raft_conf *target)
{
    const struct raft_conf *conf = outlook->conf;
    uint32_t staying_count = 0;
    bool has_dead_leaver = false;
    for (uint32_t i = 0; i < conf->voters_count; i++) {
        raft_id id = conf->voters[i];
        if (!stays_voter(placement, outlook, id)) continue;
        staying_count++;
        has_dead_leaver |=
            !placement_wants_vote(placement, 0, id) && !outlook->is_ready(outlook->context, id);
    }
    bool may_go =
        is_enough(target->voters_count + staying_count, placement_voters_count(placement), conf);

    for (uint32_t i = 0; i < conf->voters_count; i++) {
        raft_id id = conf->voters[i];
        const struct placement_member *member = placement_find(placement, id);
        bool is_member = member != NULL && member->role != MEMBER_LEAVING;
        /* Without this voter the group would tolerate less than before and after the removal. */
        bool is_needed = has_dead_leaver && is_member && outlook->is_ready(outlook->context, id);
        if (!may_go || is_needed || stays_voter(placement, outlook, id)) {
            if (target->voters_count == RAFT_MEMBERS_MAX) return false;
            target->voters[target->voters_count++] = id;
        } else if (is_member) {
            target->learners[target->learners_count++] = id;
        }
    }
    TL_ASSERT(target->voters_count > 0);
    return true;
}

static bool has_same_ids(const raft_id *a, uint32_t a_count, const raft_id *b, uint32_t b_count)
{
    if (a_count != b_count) return false;
    for (uint32_t i = 0; i < a_count; i++) {
        if (!raft_ids_contain(b, b_count, a[i])) return false;
    }
    return true;
}

/* Returns true if an unchanged Raft configuration must be committed again, only to record the
 * current epoch (version) of the placement (member list). This is needed if a member that is being
 * removed is absent from a configuration with an older epoch. Its absence is not final until the
 * new epoch is committed, because a leader with an older placement could still add it. */
static bool needs_fence(const struct placement *placement, const struct raft_conf *conf)
{
    TL_ASSERT(conf->outgoing_count == 0);
    if (conf->epoch >= placement->epoch) return false;
    for (uint32_t i = 0; i < placement->members_count; i++) {
        const struct placement_member *member = &placement->members[i];
        if (member->role == MEMBER_LEAVING && !raft_conf_is_member(conf, id_of(member))) {
            return true;
        }
    }
    return false;
}

/* Returns the members that have a voter in the configuration of a sharded cluster's group. */
static struct member_set find_voters(const struct placement *placement, raft_group group,
                                     const struct raft_conf *conf)
{
    struct member_set voters = {};
    for (uint32_t i = 0; i < placement->members_count; i++) {
        raft_id id = id_of(&placement->members[i]);
        const struct tablet_replica *replica =
            group > 0 ? placement_replica(placement, group, id) : NULL;
        if (replica != NULL) id = raft_id_of_replica(id, replica->joined);
        if (is_voter(conf, id)) member_set_add(&voters, i);
    }
    return voters;
}

static bool keeps_all_voters(const struct raft_conf *conf, const struct raft_conf *target)
{
    for (uint32_t i = 0; i < conf->voters_count; i++) {
        if (!is_voter(target, conf->voters[i])) return false;
    }
    return true;
}

static void withdraw_promotions(const struct raft_conf *conf, struct raft_conf *target)
{
    uint32_t kept_count = 0;
    for (uint32_t i = 0; i < target->voters_count; i++) {
        raft_id id = target->voters[i];
        if (is_voter(conf, id)) {
            target->voters[kept_count++] = id;
        } else {
            target->learners[target->learners_count++] = id;
        }
    }
    target->voters_count = kept_count;
}

/* Withdraws the promotions of `target` if they would leave half of the voters in one zone until
 * further learners have caught up. For example, a group in three zones grows from three voters to
 * five in one change. */
static void keep_spread(const struct placement *placement, const struct placement_outlook *outlook,
                        struct raft_conf *target)
{
    const struct raft_conf *conf = outlook->conf;
    if (target->voters_count <= conf->voters_count || !genesis_is_sharded(&placement->genesis))
        return;

    struct zones zones;
    zones_init(&zones, placement);
    struct member_set present = find_voters(placement, outlook->group, conf);
    struct member_set next = find_voters(placement, outlook->group, target);
    struct member_set wanted = zones_voters_of(placement, outlook->group);

    /* A change is delayed only if all current voters stay, and if the group survives the loss of a
     * zone now and in the end, but would not in between. */
    if (!member_set_is_empty(member_set_minus(present, member_set_both(next, wanted)))) return;
    if (zones_spread(&zones, next) == SPREAD_QUORUM ||
        zones_spread(&zones, present) != SPREAD_QUORUM ||
        zones_spread(&zones, wanted) != SPREAD_QUORUM) {
        return;
    }
    withdraw_promotions(conf, target);
}

bool placement_follow(const struct placement *placement, const struct placement_outlook *outlook,
                      struct raft_conf *out_target)
{
    const struct raft_conf *conf = outlook->conf;
    TL_ASSERT(outlook->group < outlook->groups_count);
    TL_ASSERT(conf->outgoing_count == 0);
    TL_ASSERT(conf->voters_count > 0);

    struct raft_conf target = {.epoch = placement->epoch};
    for (uint32_t i = 0; i < placement->members_count; i++) {
        const struct placement_member *member = &placement->members[i];
        raft_id id = id_of(member);
        if (is_voter(conf, id)) continue;
        if (placement_member_votes(member) && may_vote(outlook, id)) {
            target.voters[target.voters_count++] = id;
        } else if (is_wanted_learner(placement, outlook, member)) {
            TL_ASSERT(target.learners_count < CLUSTER_MEMBERS_MAX);
            target.learners[target.learners_count++] = id;
        }
    }

    if (!keep_voters(placement, outlook, &target)) return false;
    keep_spread(placement, outlook, &target);
    /* Beside a dead voter, a fourth voter would only be another node that must not fail. */
    bool becomes_even =
        conf->voters_count % 2 == 1 && target.voters_count == conf->voters_count + 1;
    if (outlook->expects_demotion && becomes_even && keeps_all_voters(conf, &target))
        withdraw_promotions(conf, &target);

    bool is_same =
        has_same_ids(conf->voters, conf->voters_count, target.voters, target.voters_count) &&
        has_same_ids(conf->learners, conf->learners_count, target.learners, target.learners_count);
    if (is_same && !needs_fence(placement, conf)) return false;
    *out_target = target;
    return true;
}

/* ---- Raft configurations of a tablet (a data group of a sharded cluster) ---- */

static raft_id replica_id(const struct tablet_replica *replica)
{
    return raft_id_of_replica(replica->store, replica->joined);
}

static const struct tablet *tablet_of(const struct placement *placement, raft_group group)
{
    TL_ASSERT(group >= 1 && group <= TABLETS_COUNT);
    return &placement->tablets[group - 1];
}

static uint32_t count_wanted(const struct tablet *tablet)
{
    TL_ASSERT(tablet->replicas_count <= RAFT_MEMBERS_MAX);
    uint32_t count = 0;
    for (uint32_t i = 0; i < tablet->replicas_count; i++) count += tablet->replicas[i].left == 0;
    return count;
}

static bool is_wanted(const struct tablet *tablet, raft_id id)
{
    for (uint32_t i = 0; i < tablet->replicas_count; i++) {
        const struct tablet_replica *replica = &tablet->replicas[i];
        if (replica->left == 0 && replica_id(replica) == id) return true;
    }
    return false;
}

/* Adds the current voters of a tablet (a data group) to the configuration `target`. Replicas that
 * are being removed are left out only if enough other voters remain. */
static void keep_replicas(const struct tablet *tablet, const struct raft_conf *conf,
                          struct raft_conf *target)
{
    uint32_t staying_count = 0;
    for (uint32_t i = 0; i < conf->voters_count; i++) {
        staying_count += is_wanted(tablet, conf->voters[i]);
    }
    bool may_go = is_enough(target->voters_count + staying_count, count_wanted(tablet), conf);
    for (uint32_t i = 0; i < conf->voters_count; i++) {
        if (may_go && !is_wanted(tablet, conf->voters[i])) continue;
        TL_ASSERT(target->voters_count < RAFT_MEMBERS_MAX);
        target->voters[target->voters_count++] = conf->voters[i];
    }
    TL_ASSERT(target->voters_count > 0);
}

/* Returns true if the unchanged Raft configuration of a tablet (a data group) must be committed
 * again, only to record the current epoch (version) of the placement (list of replicas). This is
 * needed if a removed replica is absent from a configuration that predates the removal: until the
 * new epoch is committed, a leader with an older placement could still add that replica. */
static bool needs_replica_fence(const struct tablet *tablet, const struct raft_conf *conf)
{
    TL_ASSERT(conf->outgoing_count == 0);
    for (uint32_t i = 0; i < tablet->replicas_count; i++) {
        const struct tablet_replica *replica = &tablet->replicas[i];
        if (conf->epoch < replica->left && !raft_conf_is_member(conf, replica_id(replica))) {
            return true;
        }
    }
    return false;
}

bool placement_follow_tablet(const struct placement *placement,
                             const struct placement_outlook *outlook, struct raft_conf *out_target)
{
    const struct raft_conf *conf = outlook->conf;
    const struct tablet *tablet = tablet_of(placement, outlook->group);
    TL_ASSERT(conf->outgoing_count == 0);
    TL_ASSERT(conf->voters_count > 0);

    /* This node's placement (list of members and replicas) is older than the group's Raft
     * configuration. */
    if (conf->epoch > placement->epoch) return false;

    struct raft_conf target = {.epoch = placement->epoch};
    for (uint32_t i = 0; i < tablet->replicas_count; i++) {
        raft_id id = replica_id(&tablet->replicas[i]);
        if (tablet->replicas[i].left != 0 || is_voter(conf, id)) continue;
        if (is_learner(conf, id) && outlook->is_ready(outlook->context, id)) {
            target.voters[target.voters_count++] = id;
        } else {
            target.learners[target.learners_count++] = id;
        }
    }
    if (conf->voters_count + target.voters_count + target.learners_count > RAFT_MEMBERS_MAX) {
        return false;
    }

    keep_replicas(tablet, conf, &target);
    keep_spread(placement, outlook, &target);

    bool is_same =
        has_same_ids(conf->voters, conf->voters_count, target.voters, target.voters_count) &&
        has_same_ids(conf->learners, conf->learners_count, target.learners, target.learners_count);
    if (is_same && !needs_replica_fence(tablet, conf)) return false;
    *out_target = target;
    return true;
}

bool placement_is_followed(const struct placement *placement, raft_group group,
                           const struct raft_conf *conf)
{
    const struct tablet *tablet = tablet_of(placement, group);
    if (conf->outgoing_count + conf->learners_count > 0) return false;
    for (uint32_t i = 0; i < conf->voters_count; i++) {
        if (!is_wanted(tablet, conf->voters[i])) return false;
    }
    return conf->voters_count == count_wanted(tablet);
}

const struct tablet_replica *placement_missing(const struct placement *placement, raft_group tablet,
                                               raft_id store, const struct replica_past *past)
{
    const struct tablet_replica *listed = placement_replica(placement, tablet, store);
    bool was_here = listed != NULL && past->has_destroyed && past->destroyed >= listed->joined;
    return was_here ? NULL : listed;
}

bool placement_has_forgotten(const struct placement *placement, raft_group tablet, raft_id store,
                             uint64_t joined)
{
    if (placement->epoch < joined) return false;
    const struct tablet_replica *listed = placement_replica(placement, tablet, store);
    return listed == NULL || listed->joined != joined;
}
