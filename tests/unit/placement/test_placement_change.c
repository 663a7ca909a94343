/* Tests of membership changes and of the Raft configurations derived from them, with crashes at any
 * point. */

#include <stdio.h>
#include <stdlib.h>

#include "tests/lib/unit.h"
#include "trilith/placement/placement_change.h"
#include "trilith/placement/placement_plan.h"
#include "trilith/base/prng.h"

#define GROUPS_COUNT 3u

static struct placement placement;

static struct member make_member(uint32_t number, char address)
{
    struct member member = {};
    snprintf(member.address, sizeof member.address, "%c:1", address);
    snprintf(member.peer_address, sizeof member.peer_address, "%c:2", address);
    put_u32(member.store_id.bytes, number);
    member.store_id.bytes[15] = 1;
    return member;
}

/* Creates a cluster whose members 1, 2, 3 and so on have the addresses a, b, c and so on. */
static void start(uint32_t members_count)
{
    static struct genesis genesis;
    genesis = (struct genesis){.cluster_id = {{7}},
                               .time_us = 1,
                               .groups_count = GROUPS_COUNT,
                               .members_count = members_count};
    for (uint32_t i = 0; i < members_count; i++) {
        genesis.members[i] = make_member(i + 1, (char)('a' + (int)i));
    }
    placement_from_genesis(&placement, &genesis);
}

static enum placement_verdict add(uint32_t number, char address)
{
    struct member member = make_member(number, address);
    return placement_add(&placement, &member);
}

static enum member_role role_of(raft_id id)
{
    const struct placement_member *member = placement_find(&placement, id);
    return member != NULL ? member->role : (enum member_role)0;
}

/* ---- adding and removing members ---- */

Test(placement_change, a_store_under_a_new_address_is_to_vote)
{
    start(3);
    cr_assert_eq(add(4, 'd'), PLACEMENT_CHANGED);
    cr_assert_eq(placement.epoch, 1);
    cr_assert_eq(role_of(4), MEMBER_ACTIVE);
    cr_assert_eq(add(4, 'd'), PLACEMENT_SAME);
    cr_assert_eq(placement.epoch, 1);
}

Test(placement_change, a_store_under_the_address_of_a_voter_learns_until_it_takes_the_seat)
{
    start(3);
    cr_assert_eq(add(4, 'c'), PLACEMENT_CHANGED);
    cr_assert_eq(role_of(4), MEMBER_SUCCESSOR);
    cr_assert_eq(role_of(3), MEMBER_ACTIVE);
    cr_assert_eq(placement_holder(&placement, "c:1")->member.store_id.bytes[0], 3);
    cr_assert_eq(placement_seat(&placement, 3), PLACEMENT_UNKNOWN, "it has one");
    cr_assert_eq(placement_seat(&placement, 4), PLACEMENT_CHANGED);
    cr_assert_eq(role_of(4), MEMBER_ACTIVE);
    cr_assert_eq(role_of(3), MEMBER_LEAVING);
    cr_assert_eq(placement.epoch, 2);
}

Test(placement_change, a_disk_emptied_again_replaces_the_learner)
{
    start(3);
    cr_assert_eq(add(4, 'c'), PLACEMENT_CHANGED);
    cr_assert_eq(add(5, 'c'), PLACEMENT_CHANGED);
    cr_assert_eq(role_of(3), MEMBER_ACTIVE);
    cr_assert_eq(role_of(4), MEMBER_LEAVING);
    cr_assert_eq(role_of(5), MEMBER_SUCCESSOR);
    cr_assert_eq(add(4, 'c'), PLACEMENT_REMOVED, "it is too late");
}

Test(placement_change, a_removed_store_is_refused_for_ever)
{
    start(3);
    cr_assert_eq(placement_remove(&placement, "c:1"), PLACEMENT_CHANGED);
    cr_assert_eq(role_of(3), MEMBER_LEAVING);
    cr_assert_eq(placement_remove(&placement, "c:1"), PLACEMENT_SAME);
    cr_assert_eq(placement_settle(&placement, 2), PLACEMENT_UNKNOWN, "it stays");
    cr_assert_eq(placement_settle(&placement, 3), PLACEMENT_CHANGED);
    cr_assert_null(placement_find(&placement, 3));
    cr_assert(placement_has_removed(&placement, 3));
    cr_assert_eq(placement_remove(&placement, "c:1"), PLACEMENT_UNKNOWN);
    cr_assert_eq(add(3, 'c'), PLACEMENT_REMOVED);
    cr_assert_eq(add(3, 'd'), PLACEMENT_REMOVED);
    cr_assert_eq(add(4, 'c'), PLACEMENT_CHANGED, "another store may have the address");
    cr_assert_eq(role_of(4), MEMBER_ACTIVE);
}

Test(placement_change, a_store_under_two_addresses_is_refused)
{
    start(3);
    cr_assert_eq(add(3, 'd'), PLACEMENT_OTHER_ADDRESS);
    struct member mixed = make_member(4, 'd');
    snprintf(mixed.peer_address, sizeof mixed.peer_address, "a:2");
    cr_assert_eq(placement_add(&placement, &mixed), PLACEMENT_OTHER_PORT);
    mixed = make_member(4, 'a');
    snprintf(mixed.peer_address, sizeof mixed.peer_address, "d:2");
    cr_assert_eq(placement_add(&placement, &mixed), PLACEMENT_OTHER_PORT);
    cr_assert_eq(placement.epoch, 0);
}

Test(placement_change, limits_are_refused)
{
    start(RAFT_MEMBERS_MAX);
    cr_assert_eq(add(100, 'z'), PLACEMENT_FULL);
    start(2);
    cr_assert_eq(placement_remove(&placement, "a:1"), PLACEMENT_CHANGED);
    cr_assert_eq(placement_remove(&placement, "b:1"), PLACEMENT_LAST);
}

/* Any number of members can be added and removed, because the oldest removed ids are forgotten. A
 * node that loses its disk at every start gets a new id each time. */
Test(placement_change, any_number_of_stores_come_and_go)
{
    start(1);
    for (uint32_t i = 0; i < PLACEMENT_REMOVED_MAX + 2; i++) {
        cr_assert_eq(add(1000 + i, 'b'), PLACEMENT_CHANGED);
        cr_assert_eq(placement_remove(&placement, "b:1"), PLACEMENT_CHANGED);
        cr_assert_eq(placement_settle(&placement, 1000 + i), PLACEMENT_CHANGED);
    }
    cr_assert_eq(placement.removed_count, PLACEMENT_REMOVED_MAX);
    cr_assert_not(placement_has_removed(&placement, 1001), "the oldest are forgotten");
    cr_assert(placement_has_removed(&placement, 1002));
    cr_assert(placement_has_removed(&placement, 1000 + PLACEMENT_REMOVED_MAX + 1));
}

static void expect_order(const char *addresses)
{
    cr_assert_eq(placement.members_count, strlen(addresses));
    for (uint32_t i = 0; i < placement.members_count; i++) {
        cr_assert_eq(placement.members[i].member.address[0], addresses[i], "place %u", i);
    }
}

Test(placement_change, addresses_stand_in_the_order_in_which_they_came)
{
    start(3);
    cr_assert_eq(add(4, 'd'), PLACEMENT_CHANGED);
    cr_assert_eq(add(5, 'a'), PLACEMENT_CHANGED);
    expect_order("abcda");
    cr_assert_eq(placement_seat(&placement, 5), PLACEMENT_CHANGED);
    cr_assert_eq(placement.members[0].role, MEMBER_ACTIVE, "an emptied disk keeps the place");
    cr_assert_eq(placement_settle(&placement, 1), PLACEMENT_CHANGED);
    expect_order("abcd");
    cr_assert_eq(role_of(5), MEMBER_ACTIVE);
    cr_assert_eq(placement_remove(&placement, "b:1"), PLACEMENT_CHANGED);
    cr_assert_eq(placement_settle(&placement, 2), PLACEMENT_CHANGED);
    expect_order("acd");
    cr_assert_eq(add(6, 'b'), PLACEMENT_CHANGED);
    expect_order("acdb");
}

/* Predicts the tolerance if the members with ids below `end` work. */
static int32_t can_lose(uint32_t end)
{
    return placement_predict(&placement, (struct member_set){{(1u << (end - 1)) - 1}}).can_lose;
}

Test(placement_change, says_how_many_may_still_fail)
{
    start(5);
    uint32_t end = 6;
    cr_assert_eq(can_lose(end), 2);
    end = 4;
    cr_assert_eq(can_lose(end), 0);
    end = 3;
    cr_assert_eq(can_lose(end), -1);
    placement.members[4].role = MEMBER_LEAVING;
    placement.members[3].role = MEMBER_SUCCESSOR;
    cr_assert_eq(can_lose(end), 0, "two of three");
}

Test(placement_change, tablets_can_lose_fewer_than_the_members)
{
    start(5);
    uint32_t end = 6;
    cr_assert_eq(can_lose(end), 2);
    placement.genesis.shards_count = 1;
    placement.tablets[0] = (struct tablet){
        .replicas_count = 4,
        .replicas = {{.store = 1, .left = 1}, {.store = 2}, {.store = 3}, {.store = 5}},
    };
    for (uint32_t i = 1; i < TABLETS_COUNT; i++) placement.tablets[i] = placement.tablets[0];
    cr_assert_eq(can_lose(end), 1);
    end = 3;
    cr_assert_eq(can_lose(end), -1, "one of three");
}

/* ---- Raft configurations derived from the member list ---- */

/* The committed configuration of each group of a cluster, and whether it is joint. */
struct world {
    struct raft_conf confs[GROUPS_COUNT];
    bool is_ready; /* whether every learner has caught up */
};

static void world_start(struct world *world)
{
    *world = (struct world){.is_ready = true};
    for (uint32_t group = 0; group < GROUPS_COUNT; group++) {
        struct raft_conf *conf = &world->confs[group];
        for (uint32_t i = 0; i < placement.members_count; i++) {
            conf->voters[conf->voters_count++] =
                store_id_raft(&placement.members[i].member.store_id);
        }
    }
}

static bool is_ready(const void *context, raft_id id)
{
    (void)id;
    return ((const struct world *)context)->is_ready;
}

static bool follow_with(const struct world *world, const struct placement *seen, uint32_t group,
                        uint64_t unknown, struct raft_conf *out_target)
{
    const struct raft_conf *known[GROUPS_COUNT];
    for (uint32_t i = 0; i < GROUPS_COUNT; i++) {
        known[i] = (unknown >> i & 1) != 0 ? NULL : &world->confs[i];
    }
    const struct placement_outlook outlook = {
        .group = group,
        .conf = &world->confs[group],
        .groups = known,
        .groups_count = GROUPS_COUNT,
        .is_ready = is_ready,
        .context = world,
    };
    return placement_follow(seen, &outlook, out_target);
}

static bool follow(const struct world *world, uint32_t group, struct raft_conf *out_target)
{
    return follow_with(world, &placement, group, 0, out_target);
}

static bool has(const raft_id *ids, uint32_t count, raft_id id)
{
    for (uint32_t i = 0; i < count; i++) {
        if (ids[i] == id) return true;
    }
    return false;
}

static bool votes(const struct raft_conf *conf, raft_id id)
{
    return has(conf->voters, conf->voters_count, id);
}

static bool learns(const struct raft_conf *conf, raft_id id)
{
    return has(conf->learners, conf->learners_count, id);
}

Test(placement_follow, nothing_is_proposed_when_all_is_as_wanted)
{
    struct world world;
    struct raft_conf target;
    start(3);
    world_start(&world);
    for (uint32_t group = 0; group < GROUPS_COUNT; group++) {
        cr_assert_not(follow(&world, group, &target));
    }
}

Test(placement_follow, a_joiner_enters_group_0_first_and_votes_there_last)
{
    struct world world;
    struct raft_conf target;
    start(3);
    world_start(&world);
    cr_assert_eq(add(4, 'd'), PLACEMENT_CHANGED);
    cr_assert_not(follow(&world, 1, &target), "group 0 does not know it yet");
    cr_assert(follow(&world, 0, &target));
    cr_assert(learns(&target, 4) && !votes(&target, 4));
    cr_assert_eq(target.epoch, 1);
    world.confs[0] = target;
    cr_assert_not(follow(&world, 0, &target), "the data groups come first");
    for (uint32_t group = 1; group < GROUPS_COUNT; group++) {
        cr_assert(follow(&world, group, &target));
        cr_assert(learns(&target, 4));
        world.confs[group] = target;
        world.is_ready = false;
        cr_assert_not(follow(&world, group, &target), "it has not caught up");
        world.is_ready = true;
        cr_assert(follow(&world, group, &target));
        cr_assert(votes(&target, 4) && !learns(&target, 4));
        world.confs[group] = target;
    }
    cr_assert(follow(&world, 0, &target));
    cr_assert(votes(&target, 4));
}

Test(placement_follow, a_leaver_leaves_group_0_last)
{
    struct world world;
    struct raft_conf target;
    start(4);
    world_start(&world);
    cr_assert_eq(placement_remove(&placement, "d:1"), PLACEMENT_CHANGED);
    for (uint32_t group = 1; group < GROUPS_COUNT; group++) {
        cr_assert_not(follow(&world, 0, &target));
        cr_assert(follow(&world, group, &target));
        cr_assert_not(raft_conf_is_member(&target, 4));
        world.confs[group] = target;
    }
    cr_assert_not(follow_with(&world, &placement, 0, 2, &target), "one group is not known");
    cr_assert(follow(&world, 0, &target));
    cr_assert_not(raft_conf_is_member(&target, 4));
}

Test(placement_follow, a_seat_changes_hands_in_one_step)
{
    struct world world;
    struct raft_conf target;
    start(3);
    world_start(&world);
    cr_assert_eq(add(4, 'c'), PLACEMENT_CHANGED);
    cr_assert(follow(&world, 0, &target));
    world.confs[0] = target;
    cr_assert(follow(&world, 1, &target));
    cr_assert(learns(&target, 4) && votes(&target, 3));
    world.confs[1] = target;
    cr_assert_not(follow(&world, 1, &target), "the seat is taken");
    cr_assert_eq(placement_seat(&placement, 4), PLACEMENT_CHANGED);
    world.is_ready = false;
    cr_assert_not(follow(&world, 1, &target), "the old store keeps its seat until then");
    world.is_ready = true;
    cr_assert(follow(&world, 1, &target));
    cr_assert(votes(&target, 4) && !raft_conf_is_member(&target, 3));
    cr_assert_eq(target.voters_count, 3);
}

/* A replaced member must stay until its successor is a voter, or only two of three voters would
 * remain. */
Test(placement_follow, no_store_leaves_before_its_successor_votes)
{
    struct world world;
    struct raft_conf target;
    start(3);
    world_start(&world);
    cr_assert_eq(add(4, 'd'), PLACEMENT_CHANGED);
    cr_assert(follow(&world, 0, &target));
    world.confs[0] = target;
    cr_assert(follow(&world, 1, &target));
    world.confs[1] = target;
    cr_assert_eq(placement_remove(&placement, "b:1"), PLACEMENT_CHANGED);
    world.is_ready = false;
    cr_assert_not(follow(&world, 1, &target));
    world.is_ready = true;
    cr_assert(follow(&world, 1, &target));
    cr_assert(votes(&target, 4) && !raft_conf_is_member(&target, 2));
    cr_assert_eq(target.voters_count, 3);
}

/* A removed member must stay listed until every Raft group has a configuration from after the
 * removal. Until then, a leader that has not learned of the removal could still add the member. */
Test(placement_follow, no_store_is_gone_before_every_group_knows_that_it_leaves)
{
    struct world world;
    struct raft_conf target;
    start(3);
    world_start(&world);
    const struct raft_conf *known[GROUPS_COUNT];
    for (uint32_t i = 0; i < GROUPS_COUNT; i++) known[i] = &world.confs[i];
    cr_assert_eq(add(4, 'd'), PLACEMENT_CHANGED);
    cr_assert_eq(placement_remove(&placement, "d:1"), PLACEMENT_CHANGED);
    for (uint32_t group = 0; group < GROUPS_COUNT; group++) {
        cr_assert_not(placement_is_gone(&placement, 4, known, GROUPS_COUNT));
        cr_assert(follow(&world, group, &target));
        cr_assert_eq(target.epoch, placement.epoch);
        cr_assert_eq(target.voters_count, 3);
        world.confs[group] = target;
        cr_assert_not(follow(&world, group, &target), "once is enough");
    }
    cr_assert(placement_is_gone(&placement, 4, known, GROUPS_COUNT));
}

/* Returns whether a member that is not leaving votes in both the metadata group and `group`. Only
 * such a member can lead the metadata group, whose leader must know the data groups'
 * configurations. */
static bool has_successor(const struct world *world, uint32_t group)
{
    for (uint32_t i = 0; i < placement.members_count; i++) {
        raft_id id = store_id_raft(&placement.members[i].member.store_id);
        bool stays = placement.members[i].role == MEMBER_ACTIVE;
        if (stays && votes(&world->confs[0], id) && votes(&world->confs[group], id)) return true;
    }
    return false;
}

/* Replaces all three members. Returns whether, at every step, some remaining member could have led
 * the metadata Raft group. */
static bool replace_all(struct world *world)
{
    struct raft_conf target;
    start(3);
    world_start(world);
    for (uint32_t i = 0; i < 3; i++) {
        cr_assert_eq(add(4 + i, (char)('d' + (int)i)), PLACEMENT_CHANGED);
    }
    cr_assert_eq(placement_remove(&placement, "a:1"), PLACEMENT_CHANGED);
    cr_assert_eq(placement_remove(&placement, "b:1"), PLACEMENT_CHANGED);
    cr_assert_eq(placement_remove(&placement, "c:1"), PLACEMENT_CHANGED);
    bool is_settled = false;
    for (uint32_t round = 0; round < 20 && !is_settled; round++) {
        is_settled = true;
        for (uint32_t group = GROUPS_COUNT; group-- > 0;) {
            if (!follow(world, group, &target)) continue;
            is_settled = false;
            world->confs[group] = target;
            bool are_there = votes(&target, 1) && votes(&target, 2) && votes(&target, 3);
            if (!are_there && !has_successor(world, group)) return false;
        }
    }
    return true;
}

Test(placement_follow, all_may_be_replaced_at_once_and_a_store_that_stays_can_lead_group_0)
{
    struct world world;
    cr_assert(replace_all(&world));
    for (uint32_t group = 0; group < GROUPS_COUNT; group++) {
        cr_assert_eq(world.confs[group].voters_count, 3);
        cr_assert(votes(&world.confs[group], 4) && votes(&world.confs[group], 6));
    }
}

Test(placement_follow, a_store_that_no_placement_names_is_dropped)
{
    struct world world;
    struct raft_conf target;
    start(3);
    world_start(&world);
    world.confs[1].learners[world.confs[1].learners_count++] = 9;
    cr_assert(follow(&world, 1, &target));
    cr_assert_not(raft_conf_is_member(&target, 9));
}

/* ---- members that do not vote ---- */

static enum placement_verdict add_non_voting(uint32_t number, char address)
{
    struct member member = make_member(number, address);
    member.is_non_voting = true;
    return placement_add(&placement, &member);
}

/* Commits configuration changes in all Raft groups until no further change is needed. */
static void follow_all(struct world *world)
{
    for (uint32_t round = 0; round < 20; round++) {
        bool is_settled = true;
        for (uint32_t group = 0; group < GROUPS_COUNT; group++) {
            struct raft_conf target;
            if (!follow(world, group, &target)) continue;
            cr_assert(raft_conf_is_valid(&target));
            world->confs[group] = target;
            is_settled = false;
        }
        if (is_settled) return;
    }
    cr_assert_fail("the steps do not end");
}

static void expect_in_all_groups(const struct world *world, uint32_t voters_count, raft_id learner)
{
    for (uint32_t group = 0; group < GROUPS_COUNT; group++) {
        const struct raft_conf *conf = &world->confs[group];
        cr_assert_eq(conf->voters_count, voters_count);
        cr_assert_eq(conf->learners_count, learner != RAFT_ID_NONE);
        cr_assert(learner == RAFT_ID_NONE || learns(conf, learner));
    }
}

Test(placement_follow, a_non_voting_member_is_never_promoted_and_can_leave)
{
    struct world world;
    start(3);
    world_start(&world);
    cr_assert_eq(add_non_voting(4, 'd'), PLACEMENT_CHANGED);
    follow_all(&world);
    expect_in_all_groups(&world, 3, 4);
    cr_assert_eq(placement_remove(&placement, "a:1"), PLACEMENT_CHANGED);
    follow_all(&world);
    expect_in_all_groups(&world, 2, 4);
    cr_assert_eq(placement_remove(&placement, "d:1"), PLACEMENT_CHANGED);
    follow_all(&world);
    expect_in_all_groups(&world, 2, RAFT_ID_NONE);
}

Test(placement_change, a_non_voting_member_counts_for_no_quorum)
{
    start(1);
    cr_assert_eq(add_non_voting(2, 'b'), PLACEMENT_CHANGED);
    cr_assert_eq(add_non_voting(3, 'c'), PLACEMENT_CHANGED);
    uint32_t end = 4;
    cr_assert_eq(can_lose(end), 0);
    end = 2;
    cr_assert_eq(can_lose(end), 0);
    cr_assert_eq(placement_remove(&placement, "a:1"), PLACEMENT_LAST);
    cr_assert_eq(placement_remove(&placement, "b:1"), PLACEMENT_CHANGED);
}

Test(placement_follow, a_successor_votes_exactly_if_its_predecessor_did)
{
    struct world world;
    start(3);
    world_start(&world);
    cr_assert_eq(add_non_voting(4, 'd'), PLACEMENT_CHANGED);
    follow_all(&world);
    cr_assert_eq(add(5, 'd'), PLACEMENT_CHANGED);
    cr_assert_eq(placement_seat(&placement, 5), PLACEMENT_CHANGED);
    follow_all(&world);
    expect_in_all_groups(&world, 3, 5);
    cr_assert_eq(add_non_voting(6, 'c'), PLACEMENT_CHANGED);
    cr_assert_eq(placement_seat(&placement, 6), PLACEMENT_CHANGED);
    follow_all(&world);
    expect_in_all_groups(&world, 3, 5);
    cr_assert(votes(&world.confs[0], 6) && votes(&world.confs[1], 6));
}

/* ---- the metadata Raft group of a large cluster ---- */

static enum placement_verdict add_numbered(uint32_t number, uint32_t address, bool is_non_voting)
{
    struct member member = {.is_non_voting = is_non_voting};
    snprintf(member.address, sizeof member.address, "%u:1", address);
    snprintf(member.peer_address, sizeof member.peer_address, "%u:2", address);
    put_u32(member.store_id.bytes + 3, number);
    return placement_add(&placement, &member);
}

static raft_id id_at(uint32_t position)
{
    return store_id_raft(&placement.members[position].member.store_id);
}

/* Starts a sharded cluster whose first member has all tablets, and returns the configuration of its
 * metadata Raft group. */
static struct raft_conf start_sharded(uint32_t members_count, uint32_t voters_count)
{
    start(1);
    placement.genesis.shards_count = 1;
    placement.members[0].member.store_id.bytes[3] = 1;
    placement.shards = 2;
    for (uint32_t i = 0; i < TABLETS_COUNT; i++) {
        placement.tablets[i] =
            (struct tablet){.shard = 1, .replicas_count = 1, .replicas = {{.store = id_at(0)}}};
    }
    struct raft_conf conf = {.voters_count = 1, .voters = {id_at(0)}};
    for (uint32_t i = 1; i < members_count; i++) {
        cr_assert_eq(add_numbered(i + 1, i + 1, i >= voters_count), PLACEMENT_CHANGED);
        if (i < voters_count) conf.voters[conf.voters_count++] = id_at(i);
        if (i >= voters_count) conf.learners[conf.learners_count++] = id_at(i);
    }
    return conf;
}

/* Commits the next configuration change of the metadata Raft group. Returns false if none is
 * needed. */
static bool step_group_0(struct raft_conf *conf, bool are_learners_ready)
{
    struct world world = {.is_ready = are_learners_ready, .confs = {*conf}};
    const struct raft_conf *known = &world.confs[0];
    const struct placement_outlook outlook = {.conf = known,
                                              .groups = &known,
                                              .groups_count = 1,
                                              .is_ready = is_ready,
                                              .context = &world};
    if (!placement_follow(&placement, &outlook, conf)) return false;
    struct raft_conf joint = *conf;
    memcpy(joint.outgoing, known->voters, sizeof joint.outgoing);
    joint.outgoing_count = known->voters_count;
    cr_assert(raft_conf_is_valid(&joint));
    return true;
}

Test(placement_change, a_sharded_cluster_has_128_members_and_16_further_stores)
{
    struct raft_conf conf = start_sharded(SHARDED_MEMBERS_MAX, GROUP_0_VOTERS_MAX);
    cr_assert_eq(add_numbered(1000, 1000, true), PLACEMENT_FULL);
    for (uint32_t i = 0; i < CLUSTER_MEMBERS_MAX - SHARDED_MEMBERS_MAX; i++) {
        cr_assert_eq(add_numbered(1000 + i, 2 + i, false), PLACEMENT_CHANGED, "a successor");
    }
    cr_assert_eq(add_numbered(2000, 100, true), PLACEMENT_FULL);
    cr_assert(step_group_0(&conf, true));
    cr_assert_eq(conf.learners_count, CLUSTER_MEMBERS_MAX - GROUP_0_VOTERS_MAX);
    cr_assert_not(step_group_0(&conf, true));
}

Test(placement_follow, fifteen_voters_become_seven_in_one_step)
{
    struct raft_conf conf = start_sharded(15, 15);
    cr_assert_eq(add_numbered(16, 16, false), PLACEMENT_FULL);
    for (uint32_t i = 0; i < 8; i++) placement.members[i].member.is_non_voting = true;
    cr_assert(step_group_0(&conf, false));
    for (uint32_t i = 0; i < 15; i++) {
        cr_assert(i < 8 ? learns(&conf, id_at(i)) : votes(&conf, id_at(i)));
    }
    cr_assert_not(step_group_0(&conf, true));
}

Test(placement_follow, a_voter_is_demoted_only_together_with_the_promotion_of_another)
{
    struct raft_conf conf = start_sharded(SHARDED_MEMBERS_MAX, GROUP_0_VOTERS_MAX);
    placement.members[2].member.is_non_voting = true;
    placement.members[100].member.is_non_voting = false;
    cr_assert_not(step_group_0(&conf, false), "the new voter has not caught up");
    cr_assert(step_group_0(&conf, true));
    cr_assert(learns(&conf, id_at(2)) && votes(&conf, id_at(100)));
    cr_assert_eq(conf.voters_count, GROUP_0_VOTERS_MAX);
    cr_assert_eq(conf.learners_count, SHARDED_MEMBERS_MAX - GROUP_0_VOTERS_MAX);
    cr_assert_not(step_group_0(&conf, true));
}

Test(placement_follow, fifteen_voters_are_exchanged_for_seven_others)
{
    struct raft_conf conf = start_sharded(22, 15);
    for (uint32_t i = 0; i < 22; i++) placement.members[i].member.is_non_voting = i < 15;
    cr_assert_not(step_group_0(&conf, false));
    cr_assert(step_group_0(&conf, true));
    cr_assert_eq(conf.voters_count, 7);
    cr_assert(votes(&conf, id_at(15)) && votes(&conf, id_at(21)));
}

/* ---- random membership changes, leaders and crashes ---- */

struct history {
    struct prng prng;
    struct world world;
    /* Each group's uncommitted configuration; voters_count is 0 if there is none. */
    struct raft_conf pending[GROUPS_COUNT];
    /* Each Raft group's committed configuration, as last known to the metadata group's leader. */
    struct raft_conf heard[GROUPS_COUNT];
    uint32_t next_number;
    struct placement *old; /* the outdated member list that a lagging leader sees */
};

static void change_at_random(struct history *history)
{
    char address = (char)('a' + (int)prng_below(&history->prng, 7));
    char text[8];
    snprintf(text, sizeof text, "%c:1", address);
    uint32_t at = (uint32_t)prng_below(&history->prng, placement.members_count);
    raft_id id = store_id_raft(&placement.members[at].member.store_id);
    if (prng_below(&history->prng, 2) == 0) *history->old = placement;
    switch (prng_below(&history->prng, 4)) {
    case 0:
        (void)(prng_below(&history->prng, 4) == 0 ? add_non_voting : add)(history->next_number++,
                                                                          address);
        break;
    case 1:
        (void)placement_remove(&placement, text);
        break;
    case 2:
        (void)placement_seat(&placement, id);
        break;
    default: {
        const struct raft_conf *known[GROUPS_COUNT];
        for (uint32_t i = 0; i < GROUPS_COUNT; i++) {
            if (prng_below(&history->prng, 2) == 0) history->heard[i] = history->world.confs[i];
            known[i] = &history->heard[i];
        }
        if (placement_is_gone(&placement, id, known, GROUPS_COUNT)) {
            (void)placement_settle(&placement, id);
        }
        break;
    }
    }
    cr_assert(placement_is_valid(&placement));
}

/* Asserts that Raft would accept the target configuration, and that it does not tolerate fewer
 * failures than the configurations before and after it. */
static void expect_possible(const struct placement *seen, const struct raft_conf *conf,
                            const struct raft_conf *target)
{
    uint32_t wanted_count = placement_voters_count(seen);
    cr_assert_geq(target->voters_count, TL_MIN(wanted_count, conf->voters_count));
    struct raft_conf joint = *target;
    memcpy(joint.outgoing, conf->voters, sizeof joint.outgoing);
    joint.outgoing_count = conf->voters_count;
    cr_assert_gt(target->voters_count, 0);
    cr_assert(raft_conf_is_valid(&joint), "the joint configuration is not right");
    for (uint32_t i = 0; i < target->voters_count; i++) {
        raft_id id = target->voters[i];
        cr_assert(votes(conf, id) || learns(conf, id), "a voter that never learned");
    }
}

/* Lets a random, possibly lagging leader propose a configuration change, or lets its pending change
 * be committed or lost. */
static void step_at_random(struct history *history)
{
    uint32_t group = (uint32_t)prng_below(&history->prng, GROUPS_COUNT);
    struct raft_conf *pending = &history->pending[group];
    if (pending->voters_count > 0) {
        if (prng_below(&history->prng, 4) > 0) history->world.confs[group] = *pending;
        pending->voters_count = 0;
        return;
    }
    bool is_lagging = prng_below(&history->prng, 8) == 0;
    uint64_t unknown = prng_below(&history->prng, 4) == 0 ? prng_below(&history->prng, 8) : 0;
    history->world.is_ready = prng_below(&history->prng, 2) == 0;
    const struct placement *seen = is_lagging ? history->old : &placement;
    struct raft_conf target;
    if (!follow_with(&history->world, seen, group, unknown, &target)) return;
    /* Raft refuses a configuration that is derived from an older version of the member list. */
    if (target.epoch < history->world.confs[group].epoch) return;
    expect_possible(seen, &history->world.confs[group], &target);
    *pending = target;
}

static bool is_as_wanted(const struct world *world)
{
    for (uint32_t group = 0; group < GROUPS_COUNT; group++) {
        const struct raft_conf *conf = &world->confs[group];
        uint32_t members_count = 0;
        for (uint32_t i = 0; i < placement.members_count; i++) {
            const struct placement_member *member = &placement.members[i];
            raft_id id = store_id_raft(&member->member.store_id);
            if (member->role == MEMBER_LEAVING) return false;
            if (votes(conf, id) != placement_member_votes(member)) return false;
            if (learns(conf, id) == placement_member_votes(member)) return false;
            members_count++;
        }
        if (conf->voters_count + conf->learners_count != members_count) return false;
    }
    return true;
}

/* Asserts that no Raft group contains a removed node. Such a node shuts down, so a group that
 * needed its vote could stall. */
static void expect_none_removed(const struct history *history, uint64_t seed)
{
    for (uint32_t i = 0; i < placement.removed_count; i++) {
        for (uint32_t group = 0; group < GROUPS_COUNT; group++) {
            raft_id id = placement.removed[i];
            bool is_there = raft_conf_is_member(&history->world.confs[group], id) ||
                            raft_conf_is_member(&history->pending[group], id);
            cr_assert_not(is_there, "seed %llu: %llu was removed and is in group %u",
                          (unsigned long long)seed, (unsigned long long)id, group);
        }
    }
}

/* Lets the leaders finish all configuration changes, without further requests or crashes. */
static void settle(struct history *history)
{
    struct world *world = &history->world;
    const struct raft_conf *known[GROUPS_COUNT];
    world->is_ready = true;
    for (uint32_t i = 0; i < GROUPS_COUNT; i++) known[i] = &world->confs[i];
    for (uint32_t round = 0; round < 60; round++) {
        for (uint32_t group = 0; group < GROUPS_COUNT; group++) {
            struct raft_conf target;
            if (!follow(world, group, &target)) continue;
            expect_possible(&placement, &world->confs[group], &target);
            world->confs[group] = target;
        }
        for (uint32_t i = 0; i < placement.members_count; i++) {
            raft_id id = store_id_raft(&placement.members[i].member.store_id);
            if (!placement_is_gone(&placement, id, known, GROUPS_COUNT)) continue;
            (void)placement_settle(&placement, id);
        }
    }
}

Test(placement_follow, any_history_converges_to_the_placement)
{
    static struct placement old;
    uint64_t changes_count = 0;
    for (uint64_t seed = 1; seed <= 3000; seed++) {
        static struct history history;
        history = (struct history){.next_number = 100, .old = &old};
        prng_init(&history.prng, seed);
        start((uint32_t)prng_between(&history.prng, 1, 5));
        world_start(&history.world);
        old = placement;
        for (uint32_t i = 0; i < 120; i++) {
            if (prng_below(&history.prng, 5) == 0) change_at_random(&history);
            step_at_random(&history);
            expect_none_removed(&history, seed);
        }
        settle(&history);
        changes_count += placement.epoch;
        cr_assert(is_as_wanted(&history.world), "seed %llu", (unsigned long long)seed);
        struct raft_conf target;
        for (uint32_t group = 0; group < GROUPS_COUNT; group++) {
            cr_assert_not(follow(&history.world, group, &target), "seed %llu goes on for ever",
                          (unsigned long long)seed);
        }
    }
    cr_assert_gt(changes_count, 10000, "histories without changes show nothing");
}
