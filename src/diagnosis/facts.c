/* facts.c - assigns the reports to members, and derives the state of the links and groups. Each
 * report is read once, so that the time grows only with the size of the reports. */

#include "facts.h"

#include <string.h>

constexpr long long GENESIS_INDEX = 1; /* a group whose logs end here has never had a leader */
/* The time after a start in which a missing connection is no sign of a fault. It covers the
 * reconnection of the peers, and the age of their reports. */
constexpr long long STARTING_S = 10;

/* ---- members ---- */

static void assign_report(struct member_facts *member, const struct node_report *report)
{
    if (report->address == NULL || strcmp(report->address, member->address) != 0) return;
    member->is_stopped |= report->is_stopped;
    if (report->status == NULL || member->cluster != NULL) return;
    if (!document_has_text(report->status, "store_id", document_text(member->entry, "store_id"))) {
        if (member->status == NULL) member->other = report->status;
        return;
    }

    member->other = NULL;
    member->status = report->status;
    member->cluster = report->cluster;
    member->is_endpoint = report->is_endpoint;
    if (document_count(report->status, "groups") > 0)
        member->reached = ~document_group_set(json_object_get(report->status, "without_leader"));
}

static void gather_members(struct facts *facts, const struct node_report *reports, size_t count)
{
    const json_t *entries = json_object_get(facts->cluster, "members");
    facts->members_count = (uint32_t)TL_MIN(json_array_size(entries), (size_t)CLUSTER_MEMBERS_MAX);
    for (uint32_t i = 0; i < facts->members_count; i++) {
        struct member_facts *member = &facts->members[i];
        member->position = i;
        member->entry = json_array_get(entries, i);
        member->address = document_text(member->entry, "address");
        member->zone = document_zone_of(member->entry);
        for (size_t k = 0; k < count; k++) assign_report(member, &reports[k]);
    }

    /* A node that has no cluster yet still has a state worth describing. */
    if (facts->members_count == 0 && reports[0].status != NULL) {
        facts->members[facts->members_count++] =
            (struct member_facts){.address = document_text(reports[0].status, "address"),
                                  .zone = "",
                                  .status = reports[0].status};
    }

    for (uint32_t i = 0; i < facts->members_count; i++) {
        const json_t *status = facts->members[i].status;
        if (status == NULL) continue;
        member_set_add(&facts->reporting, i);
        if (document_integer(status, "uptime_s") < STARTING_S) member_set_add(&facts->starting, i);
    }
}

json_t *facts_find_entry(const json_t *cluster, const struct member_facts *member)
{
    /* The search begins at the member's position, which is the same in most reports. */
    const char *store_id = document_text(member->entry, "store_id");
    const json_t *entries = json_object_get(cluster, "members");
    size_t count = json_array_size(entries);
    for (size_t i = 0; i < count; i++) {
        json_t *entry = json_array_get(entries, (member->position + i) % count);
        if (document_has_text(entry, "store_id", store_id)) return entry;
    }
    return NULL;
}

bool facts_has_address(const struct facts *facts, struct member_set members, const char *address)
{
    MEMBER_SET_FOR_EACH (i, members) {
        if (strcmp(facts->members[i].address, address) == 0) return true;
    }
    return false;
}

/* ---- links ---- */

static void add_link(struct facts *facts, uint32_t from, uint32_t to, bool is_live)
{
    if (from == to) return;
    if (is_live) {
        member_set_add(&facts->heard, to);
    } else {
        member_set_add(&facts->members[from].unlinked, to);
        member_set_add(&facts->members[to].unlinked, from);
    }
}

static void gather_links(struct facts *facts, const struct member_facts *viewer)
{
    /* An abridged report has a digit for each member instead of the list of members. The digits of
     * another placement cannot be assigned. */
    const char *digits = json_string_value(json_object_get(viewer->cluster, "live_members"));
    if (digits != NULL) {
        long long epoch = document_integer(viewer->cluster, "placement_epoch");
        if (epoch != document_integer(facts->cluster, "placement_epoch")) return;
        for (uint32_t i = 0; i < facts->members_count && digits[i] != '\0'; i++)
            add_link(facts, viewer->position, i, digits[i] == '1');
        return;
    }

    for (uint32_t i = 0; i < facts->members_count && viewer->cluster != NULL; i++) {
        const json_t *entry = facts_find_entry(viewer->cluster, &facts->members[i]);
        const json_t *live = json_object_get(entry, "live");
        if (json_is_boolean(live)) add_link(facts, viewer->position, i, json_is_true(live));
    }
}

/* Finds the missing links between members that are up, and that have had time to connect. A link
 * that fault injection has broken counts at once. */
static void find_broken_links(struct facts *facts)
{
    facts->up = facts->reporting;
    for (uint32_t i = 0; i < facts->members_count; i++) {
        if (document_is_true(facts->members[i].entry, "live")) member_set_add(&facts->up, i);
    }
    struct member_set settled = member_set_minus(facts->up, facts->starting);
    MEMBER_SET_FOR_EACH (i, settled)
        facts->members[i].broken = member_set_both(facts->members[i].unlinked, settled);

    MEMBER_SET_FOR_EACH (i, facts->reporting) {
        const json_t *faults = json_object_get(facts->members[i].status, "faults");
        const json_t *injected = json_object_get(faults, "broken_links");
        if (json_array_size(injected) == 0) continue;
        MEMBER_SET_FOR_EACH (k, facts->up) {
            if (k == i || !document_lists(injected, facts->members[k].address)) continue;
            member_set_add(&facts->members[i].broken, k);
            member_set_add(&facts->members[k].broken, i);
        }
    }
}

/* ---- groups ---- */

/* Returns the facts of the group that a replica belongs to, or NULL if there is no such group. */
static struct group_facts *find_group(struct facts *facts, const json_t *replica)
{
    long long id = document_integer(replica, "group");
    return id >= 0 && id <= TABLETS_COUNT ? &facts->groups[id] : NULL;
}

static bool is_better_witness(const json_t *replica, const json_t *best)
{
    static const char *const ranks[] = {"term", "last", "can_lose"};
    if (!document_is_true(replica, "voters_known")) return false;
    if (best == NULL) return true;
    for (size_t i = 0; i < TL_COUNT_OF(ranks); i++) {
        long long own = document_integer(replica, ranks[i]);
        long long other = document_integer(best, ranks[i]);
        if (own != other) return own > other;
    }
    return false;
}

static void add_replica(struct group_facts *group, const struct member_facts *member,
                        const json_t *replica)
{
    group->is_reported = true;
    group->has_been_led |= document_integer(replica, "last") > GENESIS_INDEX;

    /* Only a leader lists its peers. */
    if (json_object_get(replica, "peers") != NULL && document_is_true(replica, "has_quorum")) {
        bool is_newer =
            document_integer(replica, "term") > document_integer(group->witness, "term");
        if (group->leader != NULL && !is_newer) return;
        group->leader = member;
        group->witness = replica;
        group->is_reached = true;
    } else if (group->leader == NULL && is_better_witness(replica, group->witness)) {
        group->witness = replica;
    }
}

static void gather_groups(struct facts *facts, const struct member_facts *member)
{
    for (uint32_t id = 0; id <= TABLETS_COUNT; id++)
        facts->groups[id].is_reached |= (member->reached >> id & 1) != 0;

    size_t i;
    const json_t *replica;
    json_array_foreach(json_object_get(member->cluster, "groups"), i, replica)
    {
        struct group_facts *group = find_group(facts, replica);
        if (group != NULL) add_replica(group, member, replica);
    }
    json_array_foreach(json_object_get(member->status, "groups"), i, replica)
    {
        struct group_facts *group = find_group(facts, replica);
        if (group == NULL) continue;
        if (document_integer(replica, "applied") > document_integer(group->newest, "applied"))
            group->newest = replica;
        long long age_ms = document_integer(replica, "intent_age_ms");
        group->intent_age_ms = TL_MAX(group->intent_age_ms, age_ms);
    }
}

static void sum_groups(struct facts *facts)
{
    size_t i;
    const json_t *shard;
    json_array_foreach(json_object_get(facts->cluster, "shards"), i, shard)
    {
        facts->tablets |= document_group_set(json_object_get(shard, "tablets"));
        facts->without_leader |= document_group_set(json_object_get(shard, "without_leader"));
        facts->without_quorum |= document_group_set(json_object_get(shard, "without_quorum"));
    }
    for (uint32_t id = 1; id <= TABLETS_COUNT; id++) {
        if (json_string_value(json_object_get(facts->groups[id].newest, "read_only")) != NULL)
            facts->read_only |= UINT64_C(1) << id;
    }

    const json_t *group = document_find_group(facts->cluster, 0);
    facts->is_membership_lost = merge_lacks_quorum(group) && !document_is_true(group, "has_quorum");
}

/* ---- the cluster ---- */

/* A shard whose leaders are silent is not `settled` either, so a move needs a further sign. */
static bool shows_move(const json_t *cluster)
{
    size_t i;
    const json_t *shard;
    json_array_foreach(json_object_get(cluster, "shards"), i, shard)
    {
        const json_t *settled = json_object_get(shard, "settled");
        if (json_is_false(settled) && (document_count(shard, "without_leader") == 0 ||
                                       document_integer(shard, "replicas_to_fill") > 0 ||
                                       document_count(cluster, "waiting_for") > 0))
            return true;
    }
    return false;
}

static bool is_moving(const struct facts *facts)
{
    long long epoch = document_integer(facts->cluster, "placement_epoch");
    MEMBER_SET_FOR_EACH (i, facts->reporting) {
        const json_t *cluster = facts->members[i].cluster;
        if (document_integer(cluster, "placement_epoch") >= epoch && shows_move(cluster))
            return true;
    }
    for (uint32_t id = 1; id <= TABLETS_COUNT; id++) {
        const struct group_facts *group = &facts->groups[id];
        if (group->leader != NULL && document_count(group->witness, "outgoing") > 0) return true;
    }
    return false;
}

/* Returns whether data groups wait for their first leader, and no other group is known to be lost.
 * A tablet without any report may as well be lost, so it is no sign of either. */
static bool is_forming(const struct facts *facts)
{
    uint64_t led = 0;
    uint64_t never_led = 0;
    for (uint32_t id = 0; id <= TABLETS_COUNT; id++) {
        const struct group_facts *group = &facts->groups[id];
        if (group->has_been_led) led |= UINT64_C(1) << id;
        if (group->is_reported && !group->has_been_led) never_led |= UINT64_C(1) << id;
    }
    if (facts->without_leader != 0 && (never_led & 1) != 0) return true;

    uint64_t lost = facts->without_quorum | (facts->is_membership_lost ? 1 : 0);
    return document_integer(facts->cluster, "placement_epoch") == 0 &&
           (facts->without_leader & never_led) != 0 && (lost & led) == 0;
}

static bool is_any_out_of_space(const json_t *array)
{
    for (size_t i = 0; i < json_array_size(array); i++) {
        if (document_is_out_of_space(json_array_get(array, i))) return true;
    }
    return false;
}

static bool is_full(const json_t *cluster)
{
    if (is_any_out_of_space(json_object_get(cluster, "shards"))) return true;

    /* A leader that does not respond cannot report a full group, so use the members' free space. */
    size_t i;
    const json_t *shard;
    json_array_foreach(json_object_get(cluster, "shards"), i, shard)
    {
        if (document_count(shard, "without_leader") == 0 && document_integer(shard, "can_lose") < 0)
            return is_any_out_of_space(json_object_get(cluster, "members"));
    }
    return false;
}

bool facts_is_too_damaged(const struct facts *facts)
{
    if (facts->is_sharded || document_integer(facts->cluster, "can_lose") >= 0) return false;
    size_t i;
    const json_t *group;
    json_array_foreach(json_object_get(facts->cluster, "groups"), i, group)
    {
        if (document_count(group, "damaged") > 0) return true;
    }
    return false;
}

static enum tolerance find_tolerance(const struct facts *facts)
{
    const json_t *cluster = facts->cluster;
    if (document_count(cluster, "groups") == 0) return TOLERANCE_NO_CLUSTER;
    if (is_forming(facts)) return TOLERANCE_FORMING;
    if (is_full(cluster)) return TOLERANCE_FULL;
    if (facts_is_too_damaged(facts)) return TOLERANCE_DAMAGED;
    if (!facts->is_sharded && merge_lacks_quorum(cluster)) return TOLERANCE_NO_QUORUM;
    return document_integer(cluster, "can_lose") < 0 ? TOLERANCE_BELOW_QUORUM : TOLERANCE_QUORUM;
}

void facts_gather(struct facts *facts, const struct node_report *reports, size_t count)
{
    facts->cluster = json_deep_copy(reports[0].cluster);
    facts->is_sharded = document_is_sharded(facts->cluster);
    gather_members(facts, reports, count);
    MEMBER_SET_FOR_EACH (i, facts->reporting) {
        gather_links(facts, &facts->members[i]);
        gather_groups(facts, &facts->members[i]);
    }

    merge_reports(facts);
    find_broken_links(facts);
    sum_groups(facts);
    facts->is_moving = is_moving(facts);
    facts->tolerance = find_tolerance(facts);
}
