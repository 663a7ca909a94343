/* Tests of the planner that assigns members to shards and replicas to members. */

#include <stdio.h>
#include <time.h>

#include "tests/lib/unit.h"
#include "trilith/placement/placement_change.h"
#include "trilith/placement/placement_plan.h"
#include "trilith/base/prng.h"

/* The first letter of each member's address, indexed by the member number, which starts at 1. */
static const char letters[] = "?abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ";
#define MEMBERS_LAST (sizeof letters - 2)

/* The maximum size of a sharded cluster in which all members vote. */
#define VOTERS_MAX (RAFT_MEMBERS_MAX - 1)

#define SEQUENCES_COUNT UNIT_SIZE(300u, 60u)

static struct placement placement;
static bool is_dead[MEMBERS_LAST + 1];
static bool lacks_space[MEMBERS_LAST + 1];
static bool is_stuck[TABLETS_COUNT + 1];
static uint64_t first_unfilled_epoch = UINT64_MAX;

static struct member make_member(uint32_t number)
{
    struct member member = {};
    (void)snprintf(member.address, sizeof member.address, "%c:1", letters[number]);
    (void)snprintf(member.peer_address, sizeof member.peer_address, "%c:2", letters[number]);
    put_u32(member.store_id.bytes + RAFT_ID_REPLICA_BITS / 8, number);
    return member;
}

static raft_id store_of(uint32_t number)
{
    return (raft_id)number << RAFT_ID_REPLICA_BITS;
}

static uint32_t number_of(raft_id store)
{
    return (uint32_t)(store >> RAFT_ID_REPLICA_BITS);
}

static bool is_up(const void *context, raft_id store)
{
    (void)context;
    return !is_dead[number_of(store)];
}

static bool has_quorum(const void *context, raft_group tablet)
{
    (void)context;
    return !is_stuck[tablet];
}

static bool is_filled(const void *context, raft_group tablet, const struct tablet_replica *replica)
{
    (void)context;
    (void)tablet;
    return replica->joined < first_unfilled_epoch;
}

static uint64_t free_bytes(const void *context, raft_id store)
{
    (void)context;
    return lacks_space[number_of(store)] ? 0 : UINT64_MAX;
}

static const struct plan_result no_change = {.verdict = PLAN_SAME};
static const struct plan_outlook outlook = {.is_up = is_up,
                                            .has_quorum = has_quorum,
                                            .is_filled = is_filled,
                                            .free_bytes = free_bytes,
                                            .free_bytes_min = 100};

static void form(uint32_t members_count, uint32_t shards_count, uint32_t replicas_count)
{
    static struct genesis genesis;
    bool is_sharded = shards_count + replicas_count > 0;
    genesis = (struct genesis){
        .cluster_id = {{7}},
        .groups_count = is_sharded ? 1 + TABLETS_COUNT : 2,
        .members_count = members_count,
        .shards_count = (uint16_t)shards_count,
        .replicas_count = (uint16_t)replicas_count,
    };
    for (uint32_t i = 0; i < members_count; i++) genesis.members[i] = make_member(i + 1);
    memset(is_dead, 0, sizeof is_dead);
    memset(is_stuck, 0, sizeof is_stuck);
    placement_plan_first(&placement, &genesis);
    cr_assert(placement_is_valid(&placement));
}

/* ---- helpers that change members, shards and replicas ---- */

static bool is_replica_gone(const void *context, raft_group tablet,
                            const struct tablet_replica *replica)
{
    (void)context;
    (void)tablet;
    (void)replica;
    return true;
}

/* Simulates the completion of all replica moves, and drops the leaving members that have no
 * replicas. */
static void settle(void)
{
    (void)placement_forget(&placement, is_replica_gone, NULL);
    for (uint32_t i = placement.members_count; i-- > 0;) {
        if (placement.members[i].role != MEMBER_LEAVING) continue;
        raft_id store = store_id_raft(&placement.members[i].member.store_id);
        cr_assert_eq(placement_settle(&placement, store), PLACEMENT_CHANGED);
    }
}

static struct plan_result join(uint32_t number)
{
    struct member member = make_member(number);
    cr_assert_eq(placement_add(&placement, &member), PLACEMENT_CHANGED);
    return placement_plan_members(&placement, &outlook);
}

static struct plan_result leave(uint32_t number)
{
    struct member member = make_member(number);
    cr_assert_eq(placement_remove(&placement, member.address), PLACEMENT_CHANGED);
    return placement_plan_members(&placement, &outlook);
}

static struct plan_result assign(uint32_t number, uint32_t shard)
{
    struct member member = make_member(number);
    return placement_plan_assign(&placement, member.address, shard, &outlook);
}

static struct plan_result reshard(uint32_t shards_count)
{
    return placement_plan_reshard(&placement, shards_count, &outlook);
}

/* ---- invariants of every assignment of replicas to nodes ---- */

static const struct tablet_replica *find(raft_group tablet, raft_id store)
{
    const struct tablet *listed = &placement.tablets[tablet - 1];
    for (uint32_t i = 0; i < listed->replicas_count; i++) {
        if (listed->replicas[i].store == store) return &listed->replicas[i];
    }
    return NULL;
}

static bool holds(raft_group tablet, const struct placement_member *member)
{
    const struct tablet_replica *replica = find(tablet, store_id_raft(&member->member.store_id));
    return replica != NULL && replica->left == 0;
}

/* Checks that a tablet has up to three running replicas where possible, and has replicas outside
 * its shard only if necessary. */
static void check_replicas(raft_group tablet)
{
    uint32_t up_count = 0;
    uint32_t holders_count = 0;
    uint32_t holders_up_count = 0;
    uint32_t guests_count = 0;
    for (uint32_t i = 0; i < placement.members_count; i++) {
        const struct placement_member *member = &placement.members[i];
        bool is_member_up = is_up(NULL, store_id_raft(&member->member.store_id));
        bool is_holder = holds(tablet, member);
        cr_assert(!is_holder || member->role == MEMBER_ACTIVE, "a member that leaves");
        up_count += member->role == MEMBER_ACTIVE && is_member_up;
        holders_count += is_holder;
        holders_up_count += is_holder && is_member_up;
        guests_count += is_holder && member->shard != placement.tablets[tablet - 1].shard;
    }
    bool has_guests = placement.genesis.replicas_count != 1;
    bool is_full = holders_count == TABLET_REPLICAS_MAX;
    cr_assert(!has_guests || is_full || holders_up_count >= TL_MIN(up_count, 3),
              "tablet %u has %u replicas that are up", tablet, holders_up_count);
    cr_assert(guests_count == 0 || (has_guests && holders_up_count <= 3));
}

/* Checks that shard sizes differ by at most one tablet, and that one member leads all tablets of
 * the shard. */
static void check_spread(uint32_t shard)
{
    uint32_t tablets_count = 0;
    uint32_t leads_counts[MEMBERS_LAST + 1] = {};
    uint32_t own_count = 0;
    uint32_t shards_count = (uint32_t)__builtin_popcount(placement.shards);
    for (raft_group tablet = 1; tablet <= TABLETS_COUNT; tablet++) {
        if (placement.tablets[tablet - 1].shard != shard) continue;
        tablets_count++;
        const struct tablet_replica *leader = placement_preferred_leader(&placement, tablet);
        if (leader != NULL) leads_counts[number_of(leader->store)]++;
    }
    uint32_t least = TABLETS_COUNT / shards_count;
    cr_assert(tablets_count == least || tablets_count == least + 1, "shard %u", shard);
    for (uint32_t i = 0; i < placement.members_count; i++) {
        own_count += placement.members[i].shard == shard;
    }
    /* Skip the leadership check if the shard has so many members that some hold no replica. */
    if (own_count > TABLET_REPLICAS_MAX) return;
    for (uint32_t i = 0; i < placement.members_count; i++) {
        const struct placement_member *member = &placement.members[i];
        uint32_t count = leads_counts[number_of(store_id_raft(&member->member.store_id))];
        bool is_valid = count == 0 || (member->shard == shard && count == tablets_count);
        cr_assert(is_valid, "a member of shard %u leads %u tablets", shard, count);
    }
}

static void check_plan(void)
{
    for (raft_group tablet = 1; tablet <= TABLETS_COUNT; tablet++) check_replicas(tablet);
    for (uint32_t shard = 1; shard <= TABLETS_COUNT; shard++) {
        if ((placement.shards >> shard & 1) != 0) check_spread(shard);
    }
}

/* ---- scripted sequences of membership and shard changes ---- */

struct step {
    enum { FORM_SHARDS, FORM_REPLICAS, JOIN, REMOVE, ASSIGN, RESHARD, DIE, LIVE } change;
    uint32_t member; /* the affected member, or the number of members when a cluster is formed */
    /* The target shard, or the number of shards or replicas, depending on the change. */
    uint32_t shard;
    /* The expected placement as text: the shard of each member, then the shard and members of each
     * tablet. The prefix "2*" stands for two consecutive equal tablets. */
    const char *expected;
};

static const struct step steps[] = {
    {FORM_SHARDS, 6, 2, "1,1,1,2,2,2 12*1abc 12*2def"},
    {JOIN, 7, 0, "1,1,1,2,2,2,0 12*1abc 12*2def"},
    {ASSIGN, 7, 2, "1,1,1,2,2,2,2 12*1abc 12*2defg"},
    {RESHARD, 0, 3,
     "1,1,3,2,2,2,3 1abc 1abd 1abe 1abf 1abg 1abc 1abd 1abe 3acg 3bcg 3acg 3bcg 8*2def 3cfg "
     "3acg 3bcg 3cdg"},
    {RESHARD, 0, 2, "1,1,1,2,2,2,2 12*1abc 12*2defg"},
    {FORM_SHARDS, 6, 2, "1,1,1,2,2,2 12*1abc 12*2def"},
    {ASSIGN, 4, 1,
     "1,1,1,1,2,2 12*1abcd 2aef 2bef 2cef 2def 2aef 2bef 2cef 2def 2aef 2bef 2cef 2def"},
    {DIE, 5, 0, "1,1,1,1,2,2 12*1abcd 2aef 2bef 2cef 2def 2aef 2bef 2cef 2def 2aef 2bef 2cef 2def"},
    {RESHARD, 0, 2, "1,1,1,2,0,2 12*1abc 2adf 2bdf 2cdf 2*2adf 2bdf 2cdf 2bdf 2adf 2bdf 2*2cdf"},
    {FORM_REPLICAS, 4, 2,
     "1,1,2,2 1abc 1abd 1abc 1abd 1abc 1abd 1abc 1abd 1abc 1abd 1abc 1abd 2acd 2bcd 2acd 2bcd "
     "2acd 2bcd 2acd 2bcd 2acd 2bcd 2acd 2bcd"},
    {JOIN, 5, 0,
     "1,1,2,2,3 1abc 1abd 1abc 1abd 1abc 1abd 1abc 1abd 3ace 3bde 2*3cde 2acd 2bcd 2acd 2bcd "
     "2acd 2bcd 2acd 2bcd 2*3abe 3ace 3bde"},
    {JOIN, 6, 0,
     "1,1,2,2,3,3 1abc 1abd 1abc 1abd 1abc 1abd 1abc 1abd 3cef 2*3def 3cef 2acd 2bcd 2acd 2bcd "
     "2acd 2bcd 2acd 2bcd 3bef 2*3aef 3bef"},
    {JOIN, 7, 0,
     "1,1,2,2,3,3,4 1abc 1abd 1abc 1abd 1abc 1abd 4ceg 4dfg 3cef 2*3def 3cef 2acd 2bcd 2acd "
     "2bcd 2acd 2bcd 4aeg 4bfg 3bef 3aef 4aeg 4bfg"},
    {REMOVE, 1, 0,
     "1,2,2,3,3,1 1bcg 1bdg 1bcg 1bdg 1bcg 1bdg 1beg 1bfg 3cef 2*3def 3cef 2cdg 2bcd 2cdg 2bcd "
     "2cde 2bcd 2cde 2cdf 3bef 2*3efg 3bef"},
    {REMOVE, 3, 0,
     "1,2,3,3,1 1bfg 1bdg 1beg 1bdg 1bfg 1bdg 1beg 1bfg 3efg 2*3def 3bef 2deg 2bdf 2deg 2bdf "
     "2deg 2*2bde 2dfg 3bef 2*3efg 3bef"},
    {REMOVE, 6, 0,
     "1,2,2,1 1beg 1bdg 1beg 1bdg 1beg 1bdg 2*1beg 3*1bdg 1beg 2deg 2bde 2deg 2bde 2deg 2*2bde "
     "2deg 2bde 2*2deg 2bde"},
    {FORM_REPLICAS, 6, 2,
     "1,1,2,2,3,3 1abc 1abd 1abe 1abf 1abc 1abd 1abe 1abf 2acd 2bcd 2acd 2bcd 2acd 2bcd 2cde "
     "2cdf 3cef 3def 3aef 3bef 3cef 3def 3aef 3bef"},
    {REMOVE, 1, 0,
     "1,2,2,3,3 1bce 1bdf 1bce 1bdf 1bce 1bdf 1bce 1bdf 2*2bcd 2cde 2bcd 2cdf 2bcd 2cde 2cdf "
     "3cef 3def 2*3bef 3cef 3def 3cef 3bef"},
    {REMOVE, 2, 0,
     "2,2,3,3 2cde 2cdf 2cde 2cdf 3cef 3def 3cef 3def 2cde 2cdf 2*2cde 2*2cdf 2cde 2cdf 3cef "
     "2*3def 2*3cef 3def 3cef 3def"},
};

static void apply_step(const struct step *step)
{
    struct plan_result result = {.verdict = PLAN_CHANGED};
    switch (step->change) {
    case FORM_SHARDS:
        form(step->member, step->shard, 0);
        break;
    case FORM_REPLICAS:
        form(step->member, 0, step->shard);
        break;
    case JOIN:
        result = join(step->member);
        break;
    case REMOVE:
        result = leave(step->member);
        break;
    case ASSIGN:
        result = assign(step->member, step->shard);
        break;
    case RESHARD:
        result = reshard(step->shard);
        break;
    case DIE:
    case LIVE:
        is_dead[step->member] = step->change == DIE;
        return; /* A member's failure or return does not move replicas by itself. */
    }
    cr_assert(result.verdict == PLAN_CHANGED || result.verdict == PLAN_SAME);
    check_plan();
}

static void describe_tablet(raft_group tablet, char *out_text, size_t capacity)
{
    size_t count = (size_t)snprintf(out_text, capacity, "%u", placement.tablets[tablet - 1].shard);
    for (uint32_t i = 0; i < placement.members_count; i++) {
        const struct placement_member *member = &placement.members[i];
        if (holds(tablet, member)) out_text[count++] = member->member.address[0];
    }
    out_text[count] = 0;
}

static void describe(char *out_text, size_t capacity)
{
    size_t count = 0;
    for (uint32_t i = 0; i < placement.members_count; i++) {
        if (placement.members[i].role != MEMBER_ACTIVE) continue;
        count += (size_t)snprintf(out_text + count, capacity - count, count > 0 ? ",%u" : "%u",
                                  placement.members[i].shard);
    }
    for (raft_group tablet = 1; tablet <= TABLETS_COUNT;) {
        char text[32];
        char next[32];
        uint32_t alike_count = 0;
        describe_tablet(tablet, text, sizeof text);
        do {
            alike_count++;
            if (++tablet <= TABLETS_COUNT) describe_tablet(tablet, next, sizeof next);
        } while (tablet <= TABLETS_COUNT && strcmp(text, next) == 0);
        char times[8] = "";
        if (alike_count > 1) (void)snprintf(times, sizeof times, "%u*", alike_count);
        count += (size_t)snprintf(out_text + count, capacity - count, " %s%s", times, text);
    }
}

Test(placement_plan, sequences_give_fixed_plans)
{
    for (size_t i = 0; i < TL_COUNT_OF(steps); i++) {
        char text[1024];
        apply_step(&steps[i]);
        describe(text, sizeof text);
        cr_assert_str_eq(text, steps[i].expected, "step %zu:\n%s\n%s", i, text, steps[i].expected);
        settle();
    }
}

/* ---- individual membership and shard changes ---- */

static void expect_result(struct plan_result result, enum plan_verdict verdict, uint32_t shard)
{
    cr_assert_eq(result.verdict, verdict, "%d instead of %d", result.verdict, verdict);
    cr_assert_eq(result.shard, shard);
}

Test(placement_plan, without_shards_there_is_nothing_to_plan)
{
    form(3, 0, 0);
    expect_result(reshard(1), PLAN_SAME, 0);
    expect_result(reshard(2), PLAN_NOT_SHARDED, 0);
    expect_result(assign(1, 1), PLAN_NOT_SHARDED, 0);
    expect_result(join(4), PLAN_SAME, 0);
    cr_assert_eq(placement.shards, 0);
    cr_assert_null(placement_preferred_leader(&placement, 1));
    cr_assert_eq(placement.epoch, 1, "the new member alone");
}

Test(placement_plan, what_cannot_be_done_changes_nothing)
{
    form(7, 3, 0);
    expect_result(reshard(0), PLAN_FEW_MEMBERS, 0);
    expect_result(reshard(4), PLAN_FEW_MEMBERS, 0);
    expect_result(reshard(UINT32_MAX), PLAN_FEW_MEMBERS, 0);
    expect_result(assign(1, 0), PLAN_UNKNOWN_SHARD, 0);
    expect_result(assign(1, 4), PLAN_UNKNOWN_SHARD, 0);
    expect_result(assign(1, UINT32_MAX), PLAN_UNKNOWN_SHARD, 0);
    expect_result(assign(8, 1), PLAN_UNKNOWN_MEMBER, 0);
    expect_result(assign(1, 1), PLAN_SAME, 0);
    expect_result(assign(4, 1), PLAN_SHARD_TOO_SMALL, 2);
    expect_result(reshard(3), PLAN_SAME, 0);
    is_dead[1] = true;
    expect_result(assign(2, 2), PLAN_SHARD_TOO_SMALL, 1);
    cr_assert_eq(placement.epoch, 0);
    form(4, 0, 2);
    expect_result(reshard(2), PLAN_BY_REPLICAS, 0);
    expect_result(assign(1, 2), PLAN_BY_REPLICAS, 0);
    cr_assert_eq(placement.epoch, 0);
}

Test(placement_plan, one_shard_needs_one_member)
{
    form(4, 2, 0);
    is_dead[1] = is_dead[2] = is_dead[3] = true;
    expect_result(reshard(2), PLAN_FEW_MEMBERS, 0);
    expect_result(reshard(1), PLAN_CHANGED, 0);
    check_plan();
}

static const struct tablet_replica *replica_on(raft_group tablet, uint32_t number)
{
    return find(tablet, store_of(number));
}

Test(placement_plan, a_replica_that_is_wanted_again_is_the_same_until_it_is_gone)
{
    form(4, 1, 0);
    is_dead[4] = true;
    expect_result(reshard(1), PLAN_CHANGED, 0);
    cr_assert_eq(replica_on(1, 4)->left, 1);
    is_dead[4] = false;
    expect_result(reshard(1), PLAN_CHANGED, 0);
    cr_assert_eq(replica_on(1, 4)->left, 0);
    cr_assert_eq(replica_on(1, 4)->joined, 0, "nothing has to be filled");
    is_dead[4] = true;
    expect_result(reshard(1), PLAN_CHANGED, 0);
    cr_assert(placement_forget(&placement, is_replica_gone, NULL));
    cr_assert_not(placement_forget(&placement, is_replica_gone, NULL));
    cr_assert_eq(placement.epoch, 4);
    cr_assert_null(replica_on(1, 4));
    is_dead[4] = false;
    expect_result(reshard(1), PLAN_CHANGED, 0);
    cr_assert_eq(replica_on(1, 4)->joined, 5, "another voter");
}

Test(placement_plan, a_new_disk_gets_the_shard_and_new_replicas_of_the_old_one)
{
    /* Form shards of 3 and 2 members, so that the smaller shard keeps its third replicas on members
     * of the larger shard. */
    form(5, 2, 0);
    bool held[TABLETS_COUNT + 1];
    for (raft_group tablet = 1; tablet <= TABLETS_COUNT; tablet++) {
        held[tablet] = replica_on(tablet, 1) != NULL;
    }
    is_dead[1] = true;
    struct member disk = make_member(1);
    put_u32(disk.store_id.bytes + RAFT_ID_REPLICA_BITS / 8, 9);
    cr_assert_eq(placement_add(&placement, &disk), PLACEMENT_CHANGED);
    cr_assert_eq(placement_seat(&placement, store_id_raft(&disk.store_id)), PLACEMENT_CHANGED);
    expect_result(placement_plan_members(&placement, &outlook), PLAN_CHANGED, 0);
    check_plan();
    cr_assert_eq(placement.epoch, 2, "that of the seat");
    cr_assert_eq(placement.members[0].shard, 1);
    for (raft_group tablet = 1; tablet <= TABLETS_COUNT; tablet++) {
        const struct tablet_replica *replica = find(tablet, store_id_raft(&disk.store_id));
        cr_assert_eq(replica != NULL, held[tablet], "tablet %u", tablet);
        if (!held[tablet]) continue;
        cr_assert_eq(replica->joined, 2);
        cr_assert_eq(replica_on(tablet, 1)->left, 2);
    }
}

Test(placement_plan, a_tablet_without_quorum_keeps_its_replicas)
{
    form(6, 2, 0);
    is_dead[5] = is_dead[6] = true;
    for (raft_group tablet = 13; tablet <= TABLETS_COUNT; tablet++) is_stuck[tablet] = true;
    expect_result(reshard(2), PLAN_NO_QUORUM, 2);
    cr_assert_eq(placement.epoch, 0);
    expect_result(join(7), PLAN_SAME, 0);
    expect_result(leave(3), PLAN_CHANGED, 0);
    cr_assert_null(replica_on(13, 7), "no guest can be added");
    expect_result(leave(5), PLAN_NO_QUORUM, 2);
}

Test(placement_plan, a_store_whose_replicas_could_be_taken_for_others_is_refused)
{
    form(3, 1, 0);
    struct member member = make_member(4);
    put_u32(member.store_id.bytes + RAFT_ID_REPLICA_BITS / 8, 2);
    member.store_id.bytes[0] = 1;
    cr_assert_eq(placement_add(&placement, &member), PLACEMENT_REMOVED);
    put_u32(member.store_id.bytes + RAFT_ID_REPLICA_BITS / 8, 0);
    cr_assert_eq(placement_add(&placement, &member), PLACEMENT_REMOVED);
}

Test(placement_plan, a_member_leaves_group_0_after_its_replicas_are_gone)
{
    form(3, 1, 0);
    struct member member = make_member(3);
    expect_result(leave(3), PLAN_CHANGED, 0);
    cr_assert_eq(placement_settle(&placement, store_id_raft(&member.store_id)), PLACEMENT_UNKNOWN);
    (void)placement_forget(&placement, is_replica_gone, NULL);
    cr_assert_eq(placement_settle(&placement, store_id_raft(&member.store_id)), PLACEMENT_CHANGED);
}

/* ---- random sequences of membership and shard changes ---- */

static uint32_t draw_member(struct prng *prng)
{
    const struct placement_member *member =
        &placement.members[prng_below(prng, placement.members_count)];
    return number_of(store_id_raft(&member->member.store_id));
}

static uint32_t shards_count(void)
{
    return (uint32_t)__builtin_popcount(placement.shards);
}

static uint32_t shard_of_member(uint32_t number)
{
    return placement_find(&placement, store_of(number))->shard;
}

Test(placement_plan, the_last_member_of_a_shard_is_replaced_or_stays)
{
    form(6, 3, 0);
    expect_result(leave(1), PLAN_CHANGED, 0);
    settle();
    static struct placement before;
    before = placement;
    expect_result(leave(2), PLAN_LAST_MEMBER, 1);
    placement = before;
    expect_result(join(7), PLAN_SAME, 0);
    expect_result(leave(2), PLAN_CHANGED, 0);
    cr_assert_eq(shard_of_member(7), 1, "a member without a shard replaces it");
    check_plan();

    form(5, 2, 0);
    expect_result(leave(4), PLAN_CHANGED, 0);
    settle();
    expect_result(leave(5), PLAN_CHANGED, 0);
    cr_assert_eq(shard_of_member(3), 2, "a shard of three gives one away");
    check_plan();
}

/* Checks that a cluster formed with --replicas has the fewest shards that can hold all members. */
static void check_packed(void)
{
    uint32_t capacity = placement.genesis.replicas_count;
    uint32_t members_count = placement_active_count(&placement);
    cr_assert_eq(shards_count(), (members_count + capacity - 1) / capacity);
    uint32_t sizes[TABLETS_COUNT + 1] = {};
    for (uint32_t i = 0; i < placement.members_count; i++) sizes[placement.members[i].shard]++;
    cr_assert_eq(sizes[0], 0);
    for (uint32_t shard = 1; shard <= TABLETS_COUNT; shard++) {
        bool is_there = (placement.shards >> shard & 1) != 0;
        cr_assert(is_there ? sizes[shard] >= 1 && sizes[shard] <= capacity : sizes[shard] == 0);
    }
}

static void change_packed(struct prng *prng, uint32_t *last_member)
{
    uint32_t members_count = placement.members_count;
    if (members_count < VOTERS_MAX && (members_count == 1 || prng_chance(prng, 500000))) {
        expect_result(join(++*last_member), PLAN_CHANGED, 0);
    } else {
        expect_result(leave(draw_member(prng)), PLAN_CHANGED, 0);
    }
    check_plan();
    settle();
    check_packed();
}

static void change_shards(struct prng *prng)
{
    uint32_t up_count = 0;
    for (uint32_t i = 1; i <= placement.members_count; i++) {
        is_dead[i] = i > 1 && prng_chance(prng, 100000);
        up_count += !is_dead[i];
    }
    uint32_t count = (uint32_t)prng_between(prng, 1, 8);
    struct plan_result result = reshard(count);
    cr_assert_eq(result.verdict == PLAN_FEW_MEMBERS, count > 1 && up_count < 2 * count);
    if (result.verdict == PLAN_FEW_MEMBERS) return;
    check_plan();
    cr_assert_eq(shards_count(), count);
    uint32_t sizes[TABLETS_COUNT + 1] = {};
    for (uint32_t i = 0; i < placement.members_count; i++) {
        uint32_t shard = placement.members[i].shard;
        cr_assert_eq(shard == 0, is_dead[i + 1], "the members that are up have shards");
        sizes[shard]++;
    }
    for (uint32_t shard = 1; shard <= TABLETS_COUNT; shard++) {
        if ((placement.shards >> shard & 1) == 0) continue;
        cr_assert(sizes[shard] == up_count / count || sizes[shard] == up_count / count + 1);
    }
    if (prng_chance(prng, 500000)) settle();
}

Test(placement_plan, any_sequence_of_changes_keeps_the_cluster_balanced)
{
    uint64_t seed = (uint64_t)time(NULL);
    (void)fprintf(stderr, "plans of random changes: seed %llu\n", (unsigned long long)seed);
    struct prng prng;
    prng_init(&prng, seed);
    for (uint32_t round = 0; round < SEQUENCES_COUNT; round++) {
        uint32_t members_count = (uint32_t)prng_between(&prng, 1, 6);
        form(members_count, 0, (uint32_t)prng_between(&prng, 1, 4));
        check_packed();
        for (uint32_t i = 0; i < 12; i++) change_packed(&prng, &members_count);
        members_count = (uint32_t)prng_between(&prng, 2, VOTERS_MAX);
        form(members_count, (uint32_t)prng_between(&prng, 1, members_count / 2), 0);
        for (uint32_t i = 0; i < 8; i++) change_shards(&prng);
    }
}

/* Replaces member `number` with the new member `next` at the same address, as after a disk loss. */
static struct plan_result change_disk(uint32_t number, uint32_t next)
{
    struct member disk = make_member(next);
    const struct placement_member *member = placement_find(&placement, store_of(number));
    memcpy(disk.address, member->member.address, sizeof disk.address);
    memcpy(disk.peer_address, member->member.peer_address, sizeof disk.peer_address);
    (void)placement_add(&placement, &disk);
    if (placement_seat(&placement, store_of(next)) != PLACEMENT_CHANGED) return no_change;
    return placement_plan_members(&placement, &outlook);
}

static struct plan_result change_anything(struct prng *prng, uint32_t *last_member)
{
    uint32_t number = draw_member(prng);
    uint32_t shard = (uint32_t)prng_below(prng, 8);
    struct member member = make_member(number);
    switch (prng_below(prng, 8)) {
    case 0:
        is_dead[number] = !is_dead[number];
        return no_change;
    case 1:
        is_stuck[prng_between(prng, 1, TABLETS_COUNT)] = prng_chance(prng, 100000);
        return no_change;
    case 2:
        return reshard(shard);
    case 3:
        return placement_plan_assign(&placement, member.address, shard, &outlook);
    case 4:
        if (placement_remove(&placement, member.address) != PLACEMENT_CHANGED) return no_change;
        return placement_plan_members(&placement, &outlook);
    case 5:
        return change_disk(number, ++*last_member);
    default:
        member = make_member(++*last_member);
        is_dead[*last_member] = prng_chance(prng, 300000);
        if (placement_add(&placement, &member) != PLACEMENT_CHANGED) return no_change;
        return placement_plan_members(&placement, &outlook);
    }
}

/* Checks that a refused cluster change moves no replica, and that a tablet without a quorum keeps
 * its replicas. */
static void check_change(const struct placement *before, struct plan_result result)
{
    for (raft_group tablet = 1; tablet <= TABLETS_COUNT; tablet++) {
        const struct tablet *old = &before->tablets[tablet - 1];
        for (uint32_t i = 0; is_stuck[tablet] && i < old->replicas_count; i++) {
            const struct tablet_replica *replica = find(tablet, old->replicas[i].store);
            cr_assert(replica != NULL && replica->left == old->replicas[i].left);
        }
    }
    if (result.verdict == PLAN_CHANGED) {
        cr_assert_eq(result.shard, 0);
        cr_assert_gt(placement.epoch, before->epoch);
    }
}

/* Runs random membership and shard changes, including changes for members that are down. The
 * planner itself asserts that every resulting placement is valid. */
Test(placement_plan, any_mixture_of_changes_is_planned_or_refused)
{
    uint64_t seed = (uint64_t)time(NULL);
    (void)fprintf(stderr, "mixed changes: seed %llu\n", (unsigned long long)seed);
    static struct placement before;
    uint32_t changes_count = 0;
    struct prng prng;
    prng_init(&prng, seed);
    for (uint32_t round = 0; round < SEQUENCES_COUNT; round++) {
        uint32_t last_member = (uint32_t)prng_between(&prng, 2, VOTERS_MAX);
        bool has_replicas = prng_chance(&prng, 500000);
        uint32_t number = (uint32_t)prng_between(&prng, 1, has_replicas ? 9 : last_member / 2);
        form(last_member, has_replicas ? 0 : number, has_replicas ? number : 0);
        while (last_member < MEMBERS_LAST) {
            before = placement;
            struct plan_result result = change_anything(&prng, &last_member);
            check_change(&before, result);
            changes_count += result.verdict == PLAN_CHANGED;
            if (result.verdict != PLAN_CHANGED) placement = before;
            if (prng_chance(&prng, 300000)) settle();
        }
    }
    cr_assert_gt(changes_count, 10 * SEQUENCES_COUNT);
}

/* ---- the distribution of keys over shards ---- */

static void expect_counts(uint32_t count, uint32_t least, uint32_t most)
{
    cr_assert_eq(reshard(count).verdict, PLAN_CHANGED);
    uint32_t counts[TABLETS_COUNT + 1] = {};
    for (int i = 0; i < 600; i++) {
        char key[16];
        (void)snprintf(key, sizeof key, "key%d", i);
        counts[placement.tablets[tablet_of_key(bytes_of(key)) - 1].shard]++;
    }
    for (uint32_t shard = 1; shard <= count; shard++) {
        cr_assert(counts[shard] >= least && counts[shard] <= most, "shard %u of %u has %u keys",
                  shard, count, counts[shard]);
    }
}

Test(placement_plan, keys_are_spread_over_the_shards)
{
    form(7, 1, 0);
    expect_counts(2, 226, 374);
    expect_counts(3, 151, 249);
    expect_counts(2, 226, 374);
}

/* ---- placing replicas with limited disk space ---- */

static void remove_unfilled(const char *address)
{
    first_unfilled_epoch = placement.epoch + 1;
    cr_assert_eq(placement_remove(&placement, address), PLACEMENT_CHANGED);
    cr_assert_eq(placement_plan_members(&placement, &outlook).verdict, PLAN_CHANGED);
}

static uint64_t missing_at(uint32_t number)
{
    return placement_missing_bytes(&placement, store_of(number), &outlook);
}

Test(placement_plan, guests_avoid_members_without_space)
{
    form(7, 2, 0);
    lacks_space[1] = true;
    remove_unfilled("g:1");
    cr_assert_eq(missing_at(1), 0);
}

Test(placement_plan, a_guest_that_has_become_full_is_replaced_by_the_next_plan)
{
    form(6, 2, 0);
    remove_unfilled("f:1");
    lacks_space[1] = true;
    cr_assert_eq(missing_at(1), 100);
    cr_assert_eq(placement_plan_reshard(&placement, 2, &outlook).verdict, PLAN_CHANGED);
    cr_assert_eq(missing_at(1), 0);
}

Test(placement_plan, full_members_keep_replicas_as_guests_of_a_new_shard)
{
    form(4, 2, 0);
    for (uint32_t number = 1; number <= 4; number++) lacks_space[number] = true;
    first_unfilled_epoch = 1;
    for (uint32_t number = 5; number <= 6; number++) {
        const struct member member = make_member(number);
        cr_assert_eq(placement_add(&placement, &member), PLACEMENT_CHANGED);
    }
    cr_assert_eq(placement_plan_reshard(&placement, 3, &outlook).verdict, PLAN_CHANGED);
    for (uint32_t number = 1; number <= 6; number++) cr_assert_eq(missing_at(number), 0);
}

Test(placement_plan, a_member_needs_space_for_all_new_replicas_and_a_margin)
{
    struct plan_outlook sized = outlook;
    for (uint32_t i = 0; i < TABLETS_COUNT; i++) sized.tablet_bytes[i] = i == 20 ? 5000 : 1000;
    form(6, 2, 0);
    first_unfilled_epoch = 1;
    lacks_space[1] = true;
    cr_assert_eq(placement_plan_reshard(&placement, 1, &sized).verdict, PLAN_CHANGED);
    cr_assert_eq(placement_missing_bytes(&placement, store_of(1), &sized),
                 11 * 1000 + 2 * 5000 + 100);
}

Test(placement_plan, a_removal_is_not_canceled_for_only_some_tablets)
{
    form(6, 2, 0);
    remove_unfilled("f:1");
    is_stuck[TABLETS_COUNT] = true;
    cr_assert_eq(placement_keep(&placement, store_of(6)), PLACEMENT_CHANGED);
    expect_result(placement_plan_return(&placement, store_of(6), &outlook), PLAN_NO_QUORUM, 2);
}

Test(placement_plan, a_canceled_removal_restores_the_replicas)
{
    form(6, 2, 0);
    remove_unfilled("f:1");
    cr_assert_eq(placement_keep(&placement, store_of(6)), PLACEMENT_CHANGED);
    cr_assert_eq(placement_plan_return(&placement, store_of(6), &outlook).verdict, PLAN_CHANGED);
    cr_assert_eq(placement_plan_members(&placement, &outlook).verdict, PLAN_CHANGED);
    cr_assert_eq(placement_find(&placement, store_of(6))->shard, 2);
    for (uint32_t i = 0; i < TABLETS_COUNT; i++) {
        for (uint32_t k = 0; k < placement.tablets[i].replicas_count; k++) {
            const struct tablet_replica *replica = &placement.tablets[i].replicas[k];
            cr_assert_eq(replica->left == 0, replica->joined == 0);
        }
    }
    cr_assert_eq(placement_keep(&placement, store_of(6)), PLACEMENT_SAME);
}
