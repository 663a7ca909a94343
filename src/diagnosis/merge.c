/* merge.c - corrects one node's /v1/cluster with the reports of the other members.
 *
 * Only a group's leader knows which voters are caught up; other nodes just count their connections.
 * A node with a broken link also believes that the node at the other end is down, and that the
 * groups which that node leads have no leader.
 */

#include <limits.h>

#include "facts.h"

/* Sets a field, and takes ownership of the value. Does nothing unless `object` is an object. */
static void put(json_t *object, const char *name, json_t *value)
{
    (void)json_object_set_new(object, name, value);
}

/* Sets a field to that of `source`, if `source` has one. */
static void copy_field(json_t *object, const json_t *source, const char *name)
{
    json_t *value = json_object_get(source, name);
    if (value != NULL) put(object, name, json_incref(value));
}

static const struct group_facts *group_at(const struct facts *facts, long long id)
{
    static const struct group_facts unknown = {};
    return id >= 0 && id <= TABLETS_COUNT ? &facts->groups[id] : &unknown;
}

/* ---- tolerances ---- */

bool merge_lacks_quorum(const json_t *part)
{
    return json_object_get(part, "must_return") != NULL;
}

/* An older node sends no count, and then only one voter is certainly needed. */
long long merge_count_must_return(const json_t *part)
{
    if (json_object_get(part, "must_return_count") != NULL)
        return document_integer(part, "must_return_count");
    return document_count(part, "must_return") > 0;
}

/* Prepares the tolerance of a group, a shard or the cluster for add_tolerance(). */
static void reset_tolerance(json_t *total)
{
    put(total, "can_lose", json_integer(INT_MAX));
    put(total, "voters_known", json_true());
    (void)json_object_del(total, "must_return");
    (void)json_object_del(total, "must_return_count");
}

/* Adds a node's result for one part to `total`, which is as weak as its weakest part. */
static void add_tolerance(json_t *total, const json_t *part, bool may_be_lost)
{
    long long can_lose = document_integer(part, "can_lose");
    if (can_lose < document_integer(total, "can_lose"))
        put(total, "can_lose", json_integer(can_lose));
    const json_t *is_known = json_object_get(part, "voters_known");
    if (json_is_false(is_known)) put(total, "voters_known", json_false());
    if (!merge_lacks_quorum(part) || !may_be_lost) return;

    long long count = TL_MAX(merge_count_must_return(total), merge_count_must_return(part));
    put(total, "must_return_count", json_integer(count));
    if (!merge_lacks_quorum(total)) put(total, "must_return", json_array());
    json_t *all = json_object_get(total, "must_return");
    const json_t *addresses = json_object_get(part, "must_return");
    for (size_t i = 0; i < json_array_size(addresses); i++) {
        json_t *item = json_array_get(addresses, i);
        if (json_is_string(item) && !document_lists(all, json_string_value(item)))
            (void)json_array_append(all, item);
    }
}

/* ---- groups and shards ---- */

static void merge_group(const struct facts *facts, json_t *entry)
{
    const struct group_facts *group = group_at(facts, document_integer(entry, "group"));
    if (group->is_reached) put(entry, "has_quorum", json_true());
    if (group->witness == NULL) return;

    reset_tolerance(entry);
    add_tolerance(entry, group->witness, !group->is_reached);
    copy_field(entry, group->witness, "leader");
    copy_field(entry, group->witness, "space");
}

static void count_leader(json_t *leaders, const char *address)
{
    size_t i;
    json_t *leader;
    json_array_foreach(leaders, i, leader)
    {
        if (!document_has_text(leader, "address", address)) continue;
        long long count = TL_MIN(document_integer(leader, "tablets"), (long long)TABLETS_COUNT);
        put(leader, "tablets", json_integer(count + 1));
        return;
    }
    (void)json_array_append_new(leaders, json_pack("{s:s, s:i}", "address", address, "tablets", 1));
}

/* Corrects a shard's entry with the reports of its tablets' witnesses. A tablet without a witness
 * keeps the values of the first node. */
static void merge_shard(const struct facts *facts, json_t *shard)
{
    uint64_t tablets = document_group_set(json_object_get(shard, "tablets"));
    uint64_t unled = document_group_set(json_object_get(shard, "without_leader"));
    uint64_t lost = document_group_set(json_object_get(shard, "without_quorum"));
    json_t *first = json_copy(shard);
    if (tablets != 0) reset_tolerance(shard);

    for (; tablets != 0; tablets &= tablets - 1) {
        const struct group_facts *group = group_at(facts, __builtin_ctzll(tablets));
        uint64_t bit = tablets & -tablets;
        if (group->leader != NULL && (unled & bit) != 0)
            count_leader(json_object_get(shard, "leaders"), group->leader->address);

        const json_t *witness = group->witness;
        if (witness != NULL) lost = merge_lacks_quorum(witness) ? lost | bit : lost & ~bit;
        if (group->is_reached) {
            unled &= ~bit;
            lost &= ~bit;
        }
        add_tolerance(shard, witness != NULL ? witness : first, (lost & bit) != 0);
        if (document_is_out_of_space(witness)) copy_field(shard, witness, "space");
    }

    put(shard, "without_leader", document_group_array(unled | lost));
    put(shard, "without_quorum", document_group_array(lost));
    json_decref(first);
}

/* ---- members ---- */

/* Marks a member as live if any other member is connected to it, and copies details from its own
 * status into its entry. Its fault comes from the leader of group 0, which knows most about it. */
static void merge_member(const struct facts *facts, const struct member_facts *member)
{
    json_t *entry = json_array_get(json_object_get(facts->cluster, "members"), member->position);
    if (member_set_has(facts->heard, member->position)) put(entry, "live", json_true());
    copy_field(entry, member->status, "reason");
    copy_field(entry, member->status, "warning");
    copy_field(entry, member->status, "security");
    uint64_t damaged = document_damaged_groups(member->status);
    if (damaged != 0) put(entry, "damaged", document_group_array(damaged));

    const struct member_facts *leader = facts->groups[0].leader;
    if (leader != NULL) copy_field(entry, facts_find_entry(leader->cluster, member), "fault");
}

void merge_reports(struct facts *facts)
{
    /* The cluster's tolerance is computed again, because the corrections may change that of any
     * group or shard. */
    json_t *cluster = facts->cluster;
    if (document_find_group(cluster, 0) != NULL) reset_tolerance(cluster);
    size_t i;
    json_t *part;
    json_array_foreach(json_object_get(cluster, "groups"), i, part)
    {
        merge_group(facts, part);
        add_tolerance(cluster, part, true);
    }
    json_array_foreach(json_object_get(cluster, "shards"), i, part)
    {
        merge_shard(facts, part);
        add_tolerance(cluster, part, true);
    }

    for (i = 0; i < facts->members_count; i++) merge_member(facts, &facts->members[i]);
    const struct member_facts *leader = facts->groups[0].leader;
    if (leader != NULL) copy_field(cluster, leader->cluster, "replacement");
}
