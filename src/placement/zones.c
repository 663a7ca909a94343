/* zones.c - spreads the members of groups and of shards over zones. */

#include "trilith/placement/zones.h"

#include "trilith/placement/placement_change.h"

/* The fewest zones in which a group can survive the loss of a zone. */
#define ZONES_MIN 3u

static_assert(CLUSTER_MEMBERS_MAX <= UINT8_MAX, "zones and their members are counted in bytes");

void zones_add(struct zones *zones, const struct member *member)
{
    TL_ASSERT(zones->members_count < CLUSTER_MEMBERS_MAX);
    uint32_t zone = member->zone[0] == '\0' ? zones->count : 0;
    while (zone < zones->count && strcmp(zones->names[zone], member->zone) != 0) zone++;
    if (zone == zones->count) zones->names[zones->count++] = member->zone;
    zones->of[zones->members_count++] = (uint8_t)zone;
}

void zones_init(struct zones *zones, const struct placement *placement)
{
    *zones = (struct zones){};
    for (uint32_t i = 0; i < placement->members_count; i++) {
        zones_add(zones, &placement->members[i].member);
    }
}

/* ---- groups ---- */

/* The number of a group's members in each zone. */
struct census {
    uint8_t counts[CLUSTER_MEMBERS_MAX];
    uint32_t size;
    uint32_t zones_count;
    uint32_t largest; /* the highest of the counts */
};

static struct census census_of(const struct zones *zones, struct member_set group)
{
    struct census census = {};
    MEMBER_SET_FOR_EACH (member, group) {
        uint32_t count = ++census.counts[zones->of[member]];
        census.size++;
        census.zones_count += count == 1;
        census.largest = TL_MAX(census.largest, count);
    }
    return census;
}

static enum spread spread_of(uint32_t size, uint32_t largest)
{
    return 2 * largest < size ? SPREAD_QUORUM : largest < size ? SPREAD_COPY : SPREAD_NONE;
}

bool zones_are_shared(const struct zones *zones, struct member_set set)
{
    return census_of(zones, set).largest > 1;
}

struct member_set zones_neighbors(const struct zones *zones, struct member_set set, uint32_t member)
{
    struct member_set found = {};
    MEMBER_SET_FOR_EACH (other, set) {
        if (zones->of[other] == zones->of[member]) member_set_add(&found, other);
    }
    return found;
}

enum spread zones_spread(const struct zones *zones, struct member_set group)
{
    struct census census = census_of(zones, group);
    return spread_of(census.size, census.largest);
}

uint32_t zones_limit(enum spread spread, uint32_t size)
{
    TL_ASSERT(size >= 1);
    return spread == SPREAD_QUORUM ? (size - 1) / 2 : spread == SPREAD_COPY ? size - 1 : size;
}

enum spread zones_best_spread(const struct zones *zones, struct member_set set)
{
    return spread_of(census_of(zones, set).zones_count, 1);
}

int32_t zones_tolerance(const struct zones *zones, struct member_set group,
                        struct member_set working, uint32_t size_max)
{
    struct census census = census_of(zones, member_set_both(group, working));
    int32_t can_lose = (int32_t)census.size - (int32_t)(member_set_count(group) / 2 + 1);
    bool survives_zone = can_lose >= (int32_t)census.largest;
    return TL_MIN(can_lose, (int32_t)(size_max - 1) / 2) + (survives_zone ? (int32_t)size_max : 0);
}

void zones_fill(const struct zones *zones, struct member_set *group, struct member_set candidates,
                uint32_t size, uint32_t limit, const uint32_t *loads)
{
    if (member_set_count(*group) >= size) return;

    struct census census = census_of(zones, *group);
    for (; census.size < size; census.size++) {
        uint32_t best = MEMBER_NONE;
        uint32_t best_rank = UINT32_MAX;
        candidates = member_set_minus(candidates, *group);
        MEMBER_SET_FOR_EACH (member, candidates) {
            uint32_t count = census.counts[zones->of[member]];
            /* The count is below CLUSTER_MEMBERS_MAX, so it only decides between equal loads. */
            uint32_t rank = (loads != NULL ? loads[member] * CLUSTER_MEMBERS_MAX : 0) + count;
            if (count >= limit || rank >= best_rank) continue;
            best = member;
            best_rank = rank;
        }

        if (best == MEMBER_NONE) return;
        member_set_add(group, best);
        census.counts[zones->of[best]]++;
    }
}

/* ---- shards ---- */

/* A division of members into shards that is being improved. Shard 0 has no aim of its own. */
struct mix {
    const struct zones *zones;
    const struct member_set *homes;
    struct member_set movable;
    struct mix_shard {
        struct member_set members;
        uint8_t counts[CLUSTER_MEMBERS_MAX]; /* the members in each zone */
        uint32_t replicas_count;             /* the replicas of a tablet if zones did not matter */
        uint32_t limit;                      /* the most of these replicas in one zone */
        uint32_t zones_count;
        uint32_t usable_count; /* the members, but at most `limit` of each zone */
    } shards[TABLETS_COUNT + 1];
};

/* The cost of a zone that a shard lacks, which exceeds that of all unusable members of two
 * shards. */
#define MISSING_ZONE_COST (2 * (int32_t)TABLET_REPLICAS_MAX + 1)

static void mix_set_shard(struct mix *mix, uint32_t number, struct member_set members)
{
    struct mix_shard *shard = &mix->shards[number];
    *shard = (struct mix_shard){.members = members};
    if (number > 0) shard->replicas_count = TL_MIN(member_set_count(members), TABLET_REPLICAS_MAX);
    shard->limit = zones_limit(SPREAD_QUORUM, TL_MAX(shard->replicas_count, ZONES_MIN));
    MEMBER_SET_FOR_EACH (member, members) {
        uint32_t count = ++shard->counts[mix->zones->of[member]];
        shard->zones_count += count == 1;
        shard->usable_count += count <= shard->limit;
    }
}

static int32_t shortfall(uint32_t count, uint32_t wanted_count)
{
    return (int32_t)(wanted_count - TL_MIN(count, wanted_count));
}

static int32_t missing_zones(const struct mix_shard *shard, uint32_t zones_count)
{
    return shortfall(zones_count, TL_MIN(shard->replicas_count, ZONES_MIN));
}

static int32_t cost_of(const struct mix_shard *shard, uint32_t zones_count, uint32_t usable_count)
{
    return MISSING_ZONE_COST * missing_zones(shard, zones_count) +
           shortfall(usable_count, shard->replicas_count);
}

/* Returns by how much the shard's cost falls if a member of the zone `in` replaces a member of the
 * zone `out`. */
static int32_t gain_in_cost(const struct mix_shard *shard, uint32_t out, uint32_t in)
{
    const uint8_t *counts = shard->counts;
    uint32_t zones_count = shard->zones_count - (counts[out] == 1) + (counts[in] == 0);
    uint32_t usable_count =
        shard->usable_count - (counts[out] <= shard->limit) + (counts[in] < shard->limit);
    return cost_of(shard, shard->zones_count, shard->usable_count) -
           cost_of(shard, zones_count, usable_count);
}

/* Returns by how much the same replacement lowers half the sum of the squares of the shard's
 * counts. Over all shards, that sum is lowest when each zone is divided evenly. */
static int32_t gain_in_evenness(const struct mix_shard *shard, uint32_t out, uint32_t in)
{
    return shard->replicas_count == 0 ? 0 : shard->counts[out] - shard->counts[in] - 1;
}

typedef int32_t gain_function(const struct mix_shard *shard, uint32_t out, uint32_t in);

/* Returns 1 if the move brings the member to its home, -1 if it takes it away, and otherwise 0. */
static int32_t homecoming(const struct mix *mix, uint32_t member, uint32_t from, uint32_t to)
{
    return member_set_has(mix->homes[to], member) - member_set_has(mix->homes[from], member);
}

/* Makes the best exchange that improves the shard, and improves the two shards together. Returns
 * false if there is none. */
static bool mix_exchange(struct mix *mix, uint32_t number, gain_function *gain_of)
{
    const struct mix_shard *shard = &mix->shards[number];
    const uint8_t *zone = mix->zones->of;
    struct {
        int32_t score;
        uint32_t other, out, in;
    } best = {};

    struct member_set ours = member_set_both(shard->members, mix->movable);
    for (uint32_t other = 0; other <= TABLETS_COUNT; other++) {
        if (other == number) continue;
        struct member_set theirs = member_set_both(mix->shards[other].members, mix->movable);
        MEMBER_SET_FOR_EACH (out, ours) {
            if (shard->counts[zone[out]] == 1) continue;
            MEMBER_SET_FOR_EACH (in, theirs) {
                int32_t gain = zone[in] == zone[out] ? 0 : gain_of(shard, zone[out], zone[in]);
                if (gain <= 0) continue;
                gain += gain_of(&mix->shards[other], zone[in], zone[out]);
                if (gain <= 0) continue;
                /* The homecomings, between -2 and 2, only decide between equal gains. */
                int32_t score = 5 * gain + homecoming(mix, out, number, other) +
                                homecoming(mix, in, other, number);
                if (score <= best.score) continue;
                best.score = score;
                best.other = other;
                best.out = out;
                best.in = in;
            }
        }
    }

    if (best.score == 0) return false;
    struct member_set others = mix->shards[best.other].members;
    mix_set_shard(mix, number, member_set_exchange(shard->members, best.out, best.in));
    mix_set_shard(mix, best.other, member_set_exchange(others, best.in, best.out));
    return true;
}

/* Exchanges members until no exchange has a gain. Each exchange lowers a sum that cannot be
 * negative, so the loop ends. */
static void mix_improve(struct mix *mix, gain_function *gain_of)
{
    for (bool is_changed = true; is_changed;) {
        is_changed = false;
        for (uint32_t shard = 1; shard <= TABLETS_COUNT; shard++) {
            while (mix_exchange(mix, shard, gain_of)) is_changed = true;
        }
    }
}

static int32_t mix_missing_zones(const struct mix *mix)
{
    int32_t count = 0;
    for (uint32_t shard = 1; shard <= TABLETS_COUNT; shard++) {
        count += missing_zones(&mix->shards[shard], mix->shards[shard].zones_count);
    }
    return count;
}

void zones_mix_shards(const struct zones *zones, struct member_set shards[TABLETS_COUNT + 1],
                      const struct member_set homes[TABLETS_COUNT + 1], struct member_set movable)
{
    struct mix mix = {.zones = zones, .homes = homes, .movable = movable};
    for (uint32_t shard = 0; shard <= TABLETS_COUNT; shard++) {
        mix_set_shard(&mix, shard, shards[shard]);
    }
    mix_improve(&mix, gain_in_cost);
    if (mix_missing_zones(&mix) > 0) {
        /* An improvement may need a chain of exchanges. Dividing every zone evenly finds such
         * chains, but moves more members, so the result is used only if it is better. */
        struct mix even = mix;
        mix_improve(&even, gain_in_evenness);
        mix_improve(&even, gain_in_cost);
        if (mix_missing_zones(&even) < mix_missing_zones(&mix)) mix = even;
    }
    for (uint32_t shard = 0; shard <= TABLETS_COUNT; shard++) {
        shards[shard] = mix.shards[shard].members;
    }
}

/* ---- the present spread ---- */

bool placement_has_zones(const struct placement *placement)
{
    for (uint32_t i = 0; i < placement->members_count; i++) {
        const struct placement_member *member = &placement->members[i];
        if (member->role == MEMBER_ACTIVE && member->member.zone[0] != '\0') return true;
    }
    return false;
}

struct member_set zones_voters_of(const struct placement *placement, raft_group group)
{
    struct member_set voters = {};
    for (uint32_t i = 0; i < placement->members_count; i++) {
        raft_id store = store_id_raft(&placement->members[i].member.store_id);
        if (placement_wants_vote(placement, group, store)) member_set_add(&voters, i);
    }
    return voters;
}

struct quorum placement_predict(const struct placement *placement, struct member_set able)
{
    struct zones zones;
    zones_init(&zones, placement);
    struct quorum total = QUORUM_OF_NONE;
    raft_group last = genesis_is_sharded(&placement->genesis) ? TABLETS_COUNT : 0;
    for (raft_group group = 0; group <= last; group++) {
        const struct voters voters = {.halves = {zones_voters_of(placement, group)}};
        quorum_merge(&total, quorum_judge(&voters, able, able, zones.of));
    }
    return total;
}
