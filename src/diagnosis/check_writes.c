/* check_writes.c - checks whether the cluster serves writes, and how many nodes may still fail. */

#include "check.h"

constexpr long long INTENT_AGE_MS_MAX = 5000; /* a recovery normally ends after about a second */

static bool is_forming(const struct check *check)
{
    return check->facts->tolerance == TOLERANCE_FORMING;
}

/* ---- clusters that are not open for clients ---- */

void check_no_cluster(struct check *check)
{
    if (check->facts->tolerance == TOLERANCE_NO_CLUSTER)
        check_report(check, "There is no cluster yet.");
}

void check_forming(struct check *check)
{
    if (!is_forming(check)) return;
    if (document_integer(check->cluster, "placement_epoch") == 0) {
        check_report(check, "Forming: the nodes are connecting, and electing their first leaders.");
    } else {
        check_report(check, "Joining: this node has not heard from a leader yet.");
    }
}

/* Reports the text if some members have this flag in their status. */
static void report_flag(struct check *check, const char *flag, const char *text)
{
    struct member_set members = {};
    MEMBER_SET_FOR_EACH (i, check->facts->reporting) {
        if (document_is_true(check->facts->members[i].status, flag)) member_set_add(&members, i);
    }
    if (!member_set_is_empty(members)) check_report(check, "%s", text)->members = members;
}

void check_restoring(struct check *check)
{
    report_flag(check, "restoring", "Requests are refused until a restore is complete.");
}

void check_other_cluster(struct check *check)
{
    report_flag(check, "claimed", "Requests are refused, because another cluster claims the node.");
}

void check_read_only(struct check *check)
{
    const json_t *state = check->diagnosis->read_only;
    size_t count = document_count(state, "tablets");
    if (count == 0) return;

    struct finding *finding =
        check->facts->is_sharded && count < TABLETS_COUNT
            ? check_report(check, "%zu of %u tablets are read-only", count, TABLETS_COUNT)
            : check_report(check, "The cluster is read-only");
    const char *message = document_text(state, "message");
    finding_append(finding, "%s%s\nTo accept writes again, run `trilith read-only off`.",
                   message[0] != '\0' ? ": " : ".", message);
}

/* ---- quorums and leaders ---- */

void check_no_quorum(struct check *check)
{
    if (check->facts->tolerance == TOLERANCE_NO_QUORUM)
        check_report(check, "No quorum: writes are refused.");
}

void check_too_damaged(struct check *check)
{
    if (check->facts->tolerance == TOLERANCE_DAMAGED)
        check_report(check, "Too few replicas are both reachable and intact: writes are refused.");
}

void check_no_space(struct check *check)
{
    if (check->facts->tolerance != TOLERANCE_FULL) return;
    check_report(check, "Too few voters have free space: new data is refused; reads and deletions "
                        "continue.");
}

/* A leader that has lost its majority steps down only after an election timeout. Until then, only
 * this check shows that writes fail. */
void check_below_quorum(struct check *check)
{
    if (check->facts->tolerance != TOLERANCE_BELOW_QUORUM) return;
    struct finding *finding = check_report(check, "At least one group has no quorum.");

    size_t i;
    const json_t *shard;
    json_array_foreach(json_object_get(check->cluster, "shards"), i, shard)
    {
        if (document_integer(shard, "can_lose") < 0) return;
    }
    finding->severity = SEVERITY_WARNING;
    finding->refuses_writes = false;
}

void check_membership_no_quorum(struct check *check)
{
    if (!check->facts->is_sharded || !check->facts->is_membership_lost || is_forming(check)) return;
    bool all_vote = document_count(document_find_group(check->cluster, 0), "voters") ==
                    check->facts->members_count;
    check_report(check, "Most %s do not respond: members cannot be added or removed.",
                 all_vote ? "members" : "voters of the membership group");
}

/* Reports that `count` tablets of the shard have no quorum or no leader, and the effect. */
static struct finding *report_lack(struct check *check, const json_t *shard, size_t count,
                                   const char *lack, const char *effect)
{
    size_t tablets_count = document_count(shard, "tablets");
    struct finding *finding =
        check_report(check, "Shard %lld has no %s", document_integer(shard, "id"), lack);
    if (count < tablets_count)
        finding_append(finding, " for %zu of its %zu tablets", count, tablets_count);
    finding_append(finding, ": requests for %s keys %s.", count < tablets_count ? "their" : "its",
                   effect);
    return finding;
}

void check_shard_no_quorum(struct check *check)
{
    if (!check->facts->is_sharded || is_forming(check)) return;
    size_t i;
    const json_t *shard;
    json_array_foreach(json_object_get(check->cluster, "shards"), i, shard)
    {
        size_t count = document_count(shard, "without_quorum");
        if (count > 0)
            report_lack(check, shard, count, "quorum", "fail until more of its nodes are back");
    }
}

/* A move changes leaders, so a group may lack one for a moment. */
static void excuse_handover(const struct check *check, struct finding *finding)
{
    if (check->facts->is_moving) finding->severity = SEVERITY_PROGRESS;
}

void check_shard_no_leader(struct check *check)
{
    if (!check->facts->is_sharded || is_forming(check)) return;
    size_t i;
    const json_t *shard;
    json_array_foreach(json_object_get(check->cluster, "shards"), i, shard)
    {
        size_t count =
            document_count(shard, "without_leader") - document_count(shard, "without_quorum");
        if (count == 0) continue;
        excuse_handover(check, report_lack(check, shard, count, "leader", "wait for an election"));
    }
}

void check_no_leader(struct check *check)
{
    const struct facts *facts = check->facts;
    if (facts->is_sharded || facts->without_leader == 0 || is_forming(check) ||
        merge_lacks_quorum(check->cluster) || facts_is_too_damaged(facts))
        return;
    excuse_handover(check, check_report(check, "There is no leader: writes wait for an election."));
}

void check_keys_locked(struct check *check)
{
    uint64_t locked = 0;
    long long oldest_ms = 0;
    for (uint32_t id = 1; id <= TABLETS_COUNT; id++) {
        long long age_ms = check->facts->groups[id].intent_age_ms;
        if (age_ms > INTENT_AGE_MS_MAX) locked |= UINT64_C(1) << id;
        oldest_ms = TL_MAX(oldest_ms, age_ms);
    }
    if (locked == 0) return;
    check_report(check, "Transactions have locked keys of tablet%s %s for up to %s.",
                 plural_s(__builtin_popcountll(locked)), phrase_of_ranges(locked).text,
                 phrase_of_duration(oldest_ms / 1000).text);
}

/* ---- the tolerance ---- */

static bool is_calm(const struct check *check)
{
    return !check->is_troubled && !check->facts->is_moving;
}

void check_all_up(struct check *check)
{
    if (is_calm(check) && document_integer(check->cluster, "can_lose") > 0)
        check_report(check, "All nodes are up.");
}

void check_no_redundancy(struct check *check)
{
    if (is_calm(check) && document_integer(check->cluster, "can_lose") == 0)
        check_report(check, "All nodes are up, but the cluster cannot lose a node.");
}

void check_can_lose(struct check *check)
{
    if (check->facts->tolerance != TOLERANCE_QUORUM) return;
    long long can_lose = document_integer(check->cluster, "can_lose");
    if (can_lose == 0) {
        check_report(check, "Cannot lose another node.");
    } else {
        check_report(check, "Can lose %lld more node%s.", can_lose, plural_s(can_lose));
    }
}

static bool are_all_live(const struct facts *facts)
{
    for (uint32_t i = 0; i < facts->members_count; i++) {
        if (!document_is_true(facts->members[i].entry, "live")) return false;
    }
    return true;
}

void check_tolerance_limited(struct check *check)
{
    const json_t *cluster = check->cluster;
    long long can_lose = document_integer(cluster, "can_lose");
    if (!check->facts->is_sharded || can_lose < 0 || is_forming(check)) return;
    uint64_t shards = document_find_shards(cluster, can_lose);
    int count = __builtin_popcountll(shards);
    if ((size_t)count == document_count(cluster, "shards") && are_all_live(check->facts)) return;
    bool has_group_0 = document_integer(document_find_group(cluster, 0), "can_lose") == can_lose;
    if (count == 0 && !has_group_0) return; /* the reports are from different times */

    struct finding *finding = check_report(check, "The number of nodes that may fail is limited");
    if (has_group_0)
        finding_append(finding, " by the membership group (group 0)%s", count > 0 ? " and" : "");
    if (count > 0)
        finding_append(finding, " by shard%s %s", plural_s(count), phrase_of_ranges(shards).text);
    finding_append(finding, ".");
}

/* ---- after the loss of a quorum ---- */

/* Returns the members in the cluster's `must_return`, each address once. */
static struct member_set find_missing_voters(const struct facts *facts)
{
    const json_t *addresses = json_object_get(facts->cluster, "must_return");
    struct member_set voters = {};
    for (uint32_t i = 0; i < facts->members_count; i++) {
        const struct member_facts *member = &facts->members[i];
        /* A new store shares its address with the store that it replaces. */
        if (document_lists(addresses, member->address) &&
            !document_has_text(member->entry, "role", "learner") &&
            !facts_has_address(facts, voters, member->address))
            member_set_add(&voters, i);
    }
    return voters;
}

void check_must_return(struct check *check)
{
    struct member_set voters = find_missing_voters(check->facts);
    if (member_set_is_empty(voters) || is_forming(check)) return;

    /* If voters are unknown, the count includes every possible voter, and so is no lower bound. */
    bool is_known = document_is_true(check->cluster, "voters_known");
    long long count = is_known ? merge_count_must_return(check->cluster) : 1;
    struct finding *finding =
        count >= member_set_count(voters)
            ? check_report(check, "Nodes that must return with their data")
            : check_report(check, "At least %lld of these nodes must return with %s data", count,
                           count == 1 ? "its" : "their");
    finding->members = voters;

    const char *separator = ": ";
    MEMBER_SET_FOR_EACH (i, voters) {
        const struct member_facts *voter = &check->facts->members[i];
        bool is_leaving = document_has_text(voter->entry, "role", "leaving");
        finding_append(finding, "%s%s%s", separator, voter->address,
                       is_leaving ? " (its removal is not finished)" : "");
        separator = ", ";
    }
    finding_append(finding, ".");
    if (is_known) return;
    finding_append(
        finding, "\nThe voters of some tablets are unknown, so more or fewer nodes may be needed.");
}

void check_recovery(struct check *check)
{
    const struct facts *facts = check->facts;
    bool has_lost_shard = facts->is_sharded && facts->without_quorum != 0;
    if ((facts->without_quorum == 0 && !facts->is_membership_lost) || is_forming(check)) return;
    const char *majority = facts->is_sharded ? "majority of group 0" : "majority";
    check_report(check,
                 "If the missing nodes cannot return, see \"After a lost %s\" in "
                 "docs/operations/disaster-recovery.md.",
                 has_lost_shard ? "shard" : majority);
}
