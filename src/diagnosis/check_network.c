/* check_network.c - checks which members respond, and which links between them are broken. */

#include <string.h>

#include "check.h"

/* Reports a sentence whose subject is a list of members, unless there are none. */
static void report_members(struct check *check, struct member_set members, const char *one,
                           const char *many)
{
    if (member_set_is_empty(members)) return;
    struct finding *finding = check_report(check, "%s", "");
    finding->members = members;
    finding_append_members(finding, check->facts, members);
    finding_append(finding, " %s", member_set_count(members) == 1 ? one : many);
}

/* ---- members that do not respond ---- */

/* Returns the members at whose address no node responds, each address once. */
static struct member_set find_unreachable(const struct facts *facts)
{
    struct member_set silent = {};
    for (uint32_t i = 0; i < facts->members_count; i++) {
        const struct member_facts *member = &facts->members[i];
        if (member->status == NULL && member->other == NULL &&
            !facts_has_address(facts, silent, member->address))
            member_set_add(&silent, i);
    }
    return silent;
}

static struct member_set find_zone(const struct facts *facts, const char *zone)
{
    struct member_set members = {};
    for (uint32_t i = 0; i < facts->members_count; i++) {
        if (strcmp(facts->members[i].zone, zone) == 0) member_set_add(&members, i);
    }
    return members;
}

void check_unreachable(struct check *check)
{
    const struct facts *facts = check->facts;
    const struct member_set silent = find_unreachable(facts);
    uint32_t count = member_set_count(silent);
    if (count == 0) return;
    struct finding *finding =
        check_report(check, "%u of %u node%s %s unreachable", count, facts->members_count,
                     plural_s(facts->members_count), count == 1 ? "is" : "are");
    finding->members = silent;

    /* A zone that is silent as a whole stands for its members. */
    const char *separator = ": ";
    struct member_set unnamed = silent;
    MEMBER_SET_FOR_EACH (i, unnamed) {
        const char *zone = facts->members[i].zone;
        if (zone[0] == '\0') continue;
        struct member_set members = find_zone(facts, zone);
        if (member_set_count(members) == 1 || !member_set_contains(silent, members)) continue;
        finding_append(finding, "%sall of zone %s", separator, zone);
        unnamed = member_set_minus(unnamed, members);
        separator = ", ";
    }
    if (!member_set_is_empty(unnamed)) finding_append(finding, "%s", separator);
    finding_append_members(finding, facts, unnamed);
    finding_append(finding, ".");
}

void check_stopped(struct check *check)
{
    struct member_set members = find_unreachable(check->facts);
    MEMBER_SET_FOR_EACH (i, members) {
        if (!check->facts->members[i].is_stopped) member_set_remove(&members, i);
    }
    report_members(check, members, "was shut down on request.", "were shut down on request.");
}

void check_still_heard(struct check *check)
{
    struct member_set members =
        member_set_both(find_unreachable(check->facts), check->facts->heard);
    report_members(check, members, "still counts as up for other nodes.",
                   "still count as up for other nodes.");
}

/* ---- links ---- */

/* Returns those of the members that links connect with the first of them, directly or not. */
static struct member_set find_side(const struct facts *facts, struct member_set members)
{
    struct member_set side = {};
    struct member_set next = member_set_of(member_set_next(&members, 0));
    while (!member_set_is_empty(next)) {
        uint32_t at = member_set_next(&next, 0);
        member_set_add(&side, at);
        const struct member_facts *member = &facts->members[at];
        struct member_set missing = member_set_union(member->unlinked, member->broken);
        next = member_set_union(next, member_set_minus(members, missing));
        next = member_set_minus(next, side);
    }
    return side;
}

static bool leads_all_tablets(const struct facts *facts, struct member_set side)
{
    for (uint32_t id = 1; id <= TABLETS_COUNT; id++) {
        const struct member_facts *leader = facts->groups[id].leader;
        if ((facts->tablets >> id & 1) == 0) continue;
        if (leader == NULL || !member_set_has(side, leader->position)) return false;
    }
    return true;
}

/* Returns whether all members of a side may still be making their first connections. */
static bool is_connecting(const struct facts *facts, struct member_set side)
{
    MEMBER_SET_FOR_EACH (i, side) {
        if (!member_set_is_empty(facts->members[i].broken)) return false;
    }
    return member_set_contains(facts->starting, side);
}

void check_partitioned(struct check *check)
{
    const struct facts *facts = check->facts;
    struct member_set members = {};
    uint8_t sides_by_size[CLUSTER_MEMBERS_MAX + 1] = {};
    struct member_set largest = {};
    for (struct member_set left = facts->reporting; !member_set_is_empty(left);) {
        struct member_set side = find_side(facts, left);
        left = member_set_minus(left, side);
        if (is_connecting(facts, side)) continue;
        members = member_set_union(members, side);
        sides_by_size[member_set_count(side)]++;
        if (member_set_count(side) >= member_set_count(largest)) largest = side;
    }
    if (member_set_equal(largest, members)) return;

    struct finding *finding = check_report(check, "The network is partitioned");
    const char *separator = " ";
    for (uint32_t size = 1; size <= CLUSTER_MEMBERS_MAX; size++) {
        for (uint32_t i = 0; i < sides_by_size[size]; i++, separator = " | ")
            finding_append(finding, "%s%u", separator, size);
    }

    finding->members = member_set_minus(members, largest);
    finding_append(finding, ": ");
    finding_append_members(finding, facts, finding->members);
    finding_append(finding, " %s cut off from the other nodes.",
                   member_set_count(finding->members) == 1 ? "is" : "are");
    if (leads_all_tablets(facts, largest))
        finding_append(finding, "\nOnly the larger side serves clients.");
}

void check_link_broken(struct check *check)
{
    const struct facts *facts = check->facts;
    size_t listed_max = document_is_large(check->cluster) ? CHECK_LISTED_MAX : SIZE_MAX;
    size_t count = 0;
    for (uint32_t i = 0; i < facts->members_count; i++) {
        MEMBER_SET_FOR_EACH (k, facts->members[i].broken) {
            if (k < i || count++ >= listed_max) continue;
            struct finding *finding = check_report(
                check, "The link between %s and %s is broken, although both nodes are up.",
                facts->members[i].address, facts->members[k].address);
            finding->members = member_set_union(member_set_of(i), member_set_of(k));
        }
    }
    if (count > listed_max) check_report(check, "%zu links are broken in all.", count);
}

/* ---- the endpoints ---- */

static bool has_all_links(const struct facts *facts)
{
    MEMBER_SET_FOR_EACH (i, facts->up) {
        if (!member_set_is_empty(member_set_both(facts->members[i].unlinked, facts->up)))
            return false;
    }
    return true;
}

static bool has_diverged(const struct member_facts *member)
{
    const json_t *replicas = json_object_get(member->status, "groups");
    for (size_t i = 0; i < json_array_size(replicas); i++) {
        if (document_has_text(json_array_get(replicas, i), "digests", "diverged")) return true;
    }
    return false;
}

void check_cut_off(struct check *check)
{
    const struct facts *facts = check->facts;
    struct member_set endpoints = {};
    uint64_t reached = 0;
    bool are_starting = true;
    bool is_ready = false;
    MEMBER_SET_FOR_EACH (i, facts->reporting) {
        const struct member_facts *member = &facts->members[i];
        if (!member->is_endpoint) continue;
        member_set_add(&endpoints, i);
        if (!has_diverged(member)) reached |= member->reached;
        is_ready |= document_is_true(member->status, "ready");
        are_starting &= is_connecting(facts, member_set_of(i)) && !has_diverged(member);
    }
    if (check->is_refused || member_set_is_empty(endpoints) || (facts->tablets & ~reached) == 0)
        return;
    /* A ready and connected node is about to learn of a new leader; its writes only wait. */
    if (is_ready && has_all_links(facts)) return;

    check_report(check, "The node that you asked %s, and refuses writes. Other nodes accept them.",
                 are_starting ? "has just started" : "is cut off")
        ->members = endpoints;
}
