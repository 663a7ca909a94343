/* cluster.c - builds the view of the cluster that the verbs show, and prints its problems. */

#include <jansson.h>
#include <limits.h>
#include <stdio.h>
#include <string.h>

#include "cluster.h"
#include "trilith/base/assert.h"

bool cli_is_sharded(const json_t *cluster)
{
    const char *mode = json_string_value(json_object_get(cluster, "mode"));
    return mode != NULL && strcmp(mode, "unsharded") != 0;
}

void cli_table_set_shard(struct cli_table *table, uint32_t row, uint32_t column,
                         const json_t *member)
{
    const json_t *shard = json_object_get(member, "shard");
    if (json_is_integer(shard)) {
        cli_table_set(table, row, column, "%lld", (long long)json_integer_value(shard));
    } else {
        cli_table_set(table, row, column, "none");
    }
}

/* ---- corrections from the other members ----
 *
 * Only a group's leader knows which voters are caught up; other nodes just count their connections.
 * A node with a broken link also believes that the node at the other end is down, and that the
 * groups which that node leads have no leader. */

bool cli_reaches_leader(const struct cli_member *member, long long group)
{
    if (json_array_size(json_object_get(member->status, "groups")) == 0) return false;
    const json_t *without = json_object_get(member->status, "without_leader");
    return group >= 0 && group < 64 && (cli_group_set(without) >> group & 1) == 0;
}

static bool is_reached(const struct cli_survey *survey, long long group)
{
    for (size_t i = 0; i < survey->members_count; i++) {
        if (cli_reaches_leader(&survey->members[i], group)) return true;
    }
    return cli_survey_leader(survey, group) != NULL;
}

/* Returns the group's entry in the document of the member that can judge the group best: its
 * leader, or else the replica with the newest term and the longest log. Returns NULL if no such
 * member responds. */
static const json_t *find_witness(const struct cli_survey *survey, long long id)
{
    const struct cli_member *leader = cli_survey_leader(survey, id);
    if (leader != NULL) return cli_find_group(leader->cluster, id);

    const json_t *best = NULL;
    for (size_t i = 0; i < survey->members_count; i++) {
        const json_t *group = cli_find_group(survey->members[i].cluster, id);
        if (!json_is_true(json_object_get(group, "voters_known"))) continue;
        long long lead = cli_json_integer(group, "term") - cli_json_integer(best, "term");
        if (lead == 0) lead = cli_json_integer(group, "last") - cli_json_integer(best, "last");
        if (lead == 0)
            lead = cli_json_integer(group, "can_lose") - cli_json_integer(best, "can_lose");
        if (best == NULL || lead > 0) best = group;
    }
    return best;
}

bool cli_lists(const json_t *addresses, const char *address)
{
    size_t i;
    json_t *item;
    json_array_foreach(addresses, i, item)
    {
        if (json_is_string(item) && strcmp(json_string_value(item), address) == 0) return true;
    }
    return false;
}

bool cli_lacks_quorum(const json_t *part)
{
    return json_object_get(part, "must_return") != NULL;
}

/* Prepares the tolerance of a group, a shard or the cluster for merge_tolerance(). */
static void reset_tolerance(json_t *total)
{
    cli_json_put(total, "can_lose", json_integer(INT_MAX));
    cli_json_put(total, "voters_known", json_true());
    (void)json_object_del(total, "must_return");
    (void)json_object_del(total, "must_return_count");
}

/* Returns how many of a part's missing voters must return. An older node sends no count, and then
 * only one voter is certainly needed. */
static long long count_must_return(const json_t *part)
{
    if (json_object_get(part, "must_return_count") != NULL)
        return cli_json_integer(part, "must_return_count");
    return json_array_size(json_object_get(part, "must_return")) > 0;
}

/* Adds a node's result for one part to `total`, which is as weak as its weakest part. */
static void merge_tolerance(json_t *total, const json_t *part, bool may_be_lost)
{
    long long can_lose = cli_json_integer(part, "can_lose");
    if (can_lose < cli_json_integer(total, "can_lose"))
        cli_json_put(total, "can_lose", json_integer(can_lose));
    if (json_is_false(json_object_get(part, "voters_known")))
        cli_json_put(total, "voters_known", json_false());

    const json_t *addresses = json_object_get(part, "must_return");
    if (!cli_lacks_quorum(part) || !may_be_lost) return;
    long long count = TL_MAX(count_must_return(total), count_must_return(part));
    cli_json_put(total, "must_return_count", json_integer(count));
    if (json_object_get(total, "must_return") == NULL)
        cli_json_put(total, "must_return", json_array());
    json_t *all = json_object_get(total, "must_return");
    for (size_t i = 0; i < json_array_size(addresses); i++) {
        json_t *item = json_array_get(addresses, i);
        if (json_is_string(item) && !cli_lists(all, json_string_value(item)))
            (void)json_array_append(all, item);
    }
}

static void correct_group(const struct cli_survey *survey, json_t *group)
{
    static const char *const names[] = {"leader", "space"};
    long long id = cli_json_integer(group, "group");
    if (is_reached(survey, id)) cli_json_put(group, "has_quorum", json_true());
    const json_t *witness = find_witness(survey, id);
    if (witness == NULL) return;

    reset_tolerance(group);
    merge_tolerance(group, witness, !is_reached(survey, id));
    for (size_t i = 0; i < sizeof names / sizeof names[0]; i++) {
        json_t *value = json_object_get(witness, names[i]);
        if (value != NULL) cli_json_put(group, names[i], json_incref(value));
    }
}

static void count_leader(json_t *leaders, const char *address)
{
    size_t i;
    json_t *leader;
    json_array_foreach(leaders, i, leader)
    {
        if (strcmp(cli_json_text(leader, "address"), address) != 0) continue;
        cli_json_put(leader, "tablets", json_integer(cli_json_integer(leader, "tablets") + 1));
        return;
    }
    (void)json_array_append_new(leaders, json_pack("{s:s, s:i}", "address", address, "tablets", 1));
}

bool cli_is_out_of_space(const json_t *object)
{
    const char *space = json_string_value(json_object_get(object, "space"));
    return space != NULL && strcmp(space, "ok") != 0; /* only leaders send it for a group */
}

/* Corrects a shard's entry with the reports of its tablets' witnesses. A tablet without a witness
 * keeps the values of the first node. */
static void correct_shard(const struct cli_survey *survey, json_t *shard)
{
    uint64_t tablets = cli_group_set(json_object_get(shard, "tablets"));
    uint64_t unled = cli_group_set(json_object_get(shard, "without_leader"));
    uint64_t lost = cli_group_set(json_object_get(shard, "without_quorum"));
    json_t *first = json_copy(shard);
    if (tablets != 0) reset_tolerance(shard);

    for (; tablets != 0; tablets &= tablets - 1) {
        int tablet = __builtin_ctzll(tablets);
        uint64_t bit = UINT64_C(1) << tablet;
        const struct cli_member *leader = cli_survey_leader(survey, tablet);
        if (leader != NULL && (unled & bit) != 0)
            count_leader(json_object_get(shard, "leaders"), leader->address);

        const json_t *witness = find_witness(survey, tablet);
        if (witness != NULL)
            lost = json_object_get(witness, "must_return") != NULL ? lost | bit : lost & ~bit;
        if (is_reached(survey, tablet)) {
            unled &= ~bit;
            lost &= ~bit;
        }
        merge_tolerance(shard, witness != NULL ? witness : first, (lost & bit) != 0);
        if (cli_is_out_of_space(witness))
            cli_json_put(shard, "space", json_incref(json_object_get(witness, "space")));
    }

    cli_json_put(shard, "without_leader", cli_group_array(unled | lost));
    cli_json_put(shard, "without_quorum", cli_group_array(lost));
    json_decref(first);
}

/* Returns a field of the member as `viewer` reports it, or NULL if the viewer does not know the
 * member. */
static json_t *field_for(const struct cli_member *viewer, const struct cli_member *member,
                         const char *name)
{
    const char *store_id = cli_json_text(member->entry, "store_id");
    size_t i;
    json_t *entry;
    json_array_foreach(json_object_get(viewer->cluster, "members"), i, entry)
    {
        bool is_same = strcmp(cli_json_text(entry, "store_id"), store_id) == 0;
        if (is_same) return json_object_get(entry, name);
    }
    return NULL;
}

/* Marks a member as live if any other member is connected to it, and copies details from its own
 * status into its entry. */
static void correct_member(const struct cli_survey *survey, const struct cli_member *member)
{
    for (size_t i = 0; i < survey->members_count; i++) {
        const struct cli_member *viewer = &survey->members[i];
        if (viewer == member || !json_is_true(field_for(viewer, member, "live"))) continue;
        cli_json_put(member->entry, "live", json_true());
    }
    static const char *const names[] = {"reason", "warning", "security"};
    for (size_t i = 0; i < sizeof names / sizeof names[0]; i++) {
        json_t *value = json_object_get(member->status, names[i]);
        if (value != NULL) cli_json_put(member->entry, names[i], json_incref(value));
    }
    uint64_t damaged = cli_damaged_groups(member->status);
    if (damaged != 0) cli_json_put(member->entry, "damaged", cli_group_array(damaged));
}

/* Takes the plans for replacements and the members' faults from the leader of group 0, which
 * knows most about them. */
static void correct_healing(const struct cli_survey *survey)
{
    const struct cli_member *leader = cli_survey_leader(survey, 0);
    if (leader == NULL) return;
    json_t *replacement = json_object_get(leader->cluster, "replacement");
    if (replacement != NULL) cli_json_put(survey->cluster, "replacement", json_incref(replacement));
    for (size_t i = 0; i < survey->members_count; i++) {
        json_t *fault = field_for(leader, &survey->members[i], "fault");
        if (fault != NULL) cli_json_put(survey->members[i].entry, "fault", json_incref(fault));
    }
}

static bool is_up(const struct cli_member *member)
{
    return member->status != NULL || json_is_true(json_object_get(member->entry, "live"));
}

bool cli_is_link_down(const struct cli_member *one, const struct cli_member *other)
{
    return json_is_false(field_for(one, other, "live")) ||
           json_is_false(field_for(other, one, "live"));
}

/* Returns the pairs of members that are up and have no connection with each other. */
static json_t *find_broken_links(const struct cli_survey *survey)
{
    json_t *links = json_array();
    for (size_t i = 0; i < survey->members_count; i++) {
        for (size_t k = i + 1; k < survey->members_count; k++) {
            const struct cli_member *one = &survey->members[i];
            const struct cli_member *other = &survey->members[k];
            if (!cli_is_link_down(one, other) || !is_up(one) || !is_up(other)) continue;
            (void)json_array_append_new(links, json_pack("[s, s]", one->address, other->address));
        }
    }
    return links;
}

void cli_correct_cluster(struct cli_survey *survey)
{
    /* The cluster's tolerance is computed again, because the corrections may change that of any
     * group or shard. */
    json_t *cluster = survey->cluster;
    if (cli_find_group(cluster, 0) != NULL) reset_tolerance(cluster);
    size_t i;
    json_t *part;
    json_array_foreach(json_object_get(cluster, "groups"), i, part)
    {
        correct_group(survey, part);
        merge_tolerance(cluster, part, true);
    }
    json_array_foreach(json_object_get(cluster, "shards"), i, part)
    {
        correct_shard(survey, part);
        merge_tolerance(cluster, part, true);
    }

    for (i = 0; i < survey->members_count; i++) correct_member(survey, &survey->members[i]);
    correct_healing(survey);
    cli_json_put(cluster, "broken_links", find_broken_links(survey));
}

int cli_get_cluster(struct cli *cli, const char *verb, struct cli_survey *out_survey)
{
    int code = cli_survey_begin(cli, verb, out_survey);
    if (code == TRILITH_OK) code = cli_survey_check(cli, verb, out_survey);
    if (code == TRILITH_OK) cli_correct_cluster(out_survey);
    return code;
}

/* ---- sentences ---- */

/* Prints that `count` tablets of the shard have no quorum or no leader, and the effect. */
static void print_lack(const json_t *shard, size_t count, const char *lack, const char *effect)
{
    size_t tablets_count = json_array_size(json_object_get(shard, "tablets"));
    (void)printf("Shard %lld has no %s", cli_json_integer(shard, "id"), lack);
    if (count < tablets_count) (void)printf(" for %zu of its %zu tablets", count, tablets_count);
    (void)printf(": requests for %s keys %s.\n", count < tablets_count ? "their" : "its", effect);
}

void cli_print_obstacle(FILE *file, const json_t *obstacle)
{
    const char *address = cli_json_text(obstacle, "address");
    unsigned long long count = cli_json_number(obstacle, "replicas");
    (void)fprintf(file, "%llu replica%s cannot move to %s, which ", count, count == 1 ? "" : "s",
                  address);
    if (strcmp(cli_json_text(obstacle, "reason"), "down") == 0) {
        (void)fprintf(file,
                      "is down. Start it, or plan without it with `trilith reshard SHARDS`.\n");
    } else {
        (void)fprintf(file,
                      "lacks %llu MiB of free space. Enlarge its disk, or undo the change with "
                      "`trilith reshard` or `trilith members keep`.\n",
                      (cli_json_number(obstacle, "missing_bytes") + (1u << 20) - 1) >> 20);
    }
}

/* Returns a new array with the members in the cluster's `must_return`, each address once. */
static json_t *find_missing_voters(const json_t *cluster)
{
    json_t *voters = json_array();
    json_t *addresses = json_array();
    size_t i;
    json_t *member;
    json_array_foreach(json_object_get(cluster, "members"), i, member)
    {
        const char *address = cli_json_text(member, "address");
        /* A new store shares its address with the store that it replaces. */
        if (!cli_lists(json_object_get(cluster, "must_return"), address) ||
            strcmp(cli_json_text(member, "role"), "learner") == 0 || cli_lists(addresses, address))
            continue;
        (void)json_array_append_new(addresses, json_string(address));
        (void)json_array_append(voters, member);
    }
    json_decref(addresses);
    return voters;
}

static void print_missing_voters(const json_t *cluster, const json_t *voters)
{
    /* If voters are unknown, the count includes every possible voter, and so is no lower bound. */
    bool is_unknown = json_is_false(json_object_get(cluster, "voters_known"));
    long long count = is_unknown ? 1 : count_must_return(cluster);
    if (count >= (long long)json_array_size(voters)) {
        (void)printf("Nodes that must return with their data: ");
    } else {
        (void)printf("At least %lld of these nodes must return with %s data: ", count,
                     count == 1 ? "its" : "their");
    }

    size_t i;
    json_t *voter;
    json_array_foreach(voters, i, voter)
    {
        bool is_leaving = strcmp(cli_json_text(voter, "role"), "leaving") == 0;
        (void)printf("%s%s%s", i > 0 ? ", " : "", cli_json_text(voter, "address"),
                     is_leaving ? " (its removal is not finished)" : "");
    }
    (void)printf(".\n");
    if (is_unknown)
        (void)printf(
            "The voters of some tablets are unknown, so more or fewer nodes may be needed.\n");
}

void cli_print_must_return(const json_t *cluster)
{
    json_t *voters = find_missing_voters(cluster);
    if (json_array_size(voters) > 0) print_missing_voters(cluster, voters);
    json_decref(voters);
}

void cli_print_plan_quorum(struct cli *cli, const json_t *report)
{
    if (cli_json_integer(report, "can_lose_before") >= 0) return;
    struct cli_survey survey;
    if (cli_get_cluster(cli, "status", &survey) == TRILITH_OK)
        cli_print_must_return(survey.cluster);
    cli_survey_end(&survey);
}

void cli_print_shard_problems(const json_t *cluster)
{
    size_t i;
    json_t *shard;
    json_array_foreach(json_object_get(cluster, "shards"), i, shard)
    {
        size_t without_quorum = json_array_size(json_object_get(shard, "without_quorum"));
        size_t without_leader = json_array_size(json_object_get(shard, "without_leader"));
        if (without_quorum > 0) {
            print_lack(shard, without_quorum, "quorum", "fail until more of its nodes are back");
        }
        if (without_leader > without_quorum) {
            print_lack(shard, without_leader - without_quorum, "leader", "wait for an election");
        }
    }
    json_t *obstacle;
    json_array_foreach(json_object_get(cluster, "waiting_for"), i, obstacle)
        cli_print_obstacle(stdout, obstacle);
}

/* Returns whether some element of one of the cluster's arrays lacks free space. */
static bool is_any_out_of_space(const json_t *cluster, const char *name)
{
    size_t i;
    json_t *element;
    json_array_foreach(json_object_get(cluster, name), i, element)
    {
        if (cli_is_out_of_space(element)) return true;
    }
    return false;
}

bool cli_is_full(const json_t *cluster)
{
    if (is_any_out_of_space(cluster, "shards")) return true;
    /* A leader that does not respond cannot report a full group, so use the members' free space. */
    size_t i;
    json_t *shard;
    json_array_foreach(json_object_get(cluster, "shards"), i, shard)
    {
        bool has_leaders = json_array_size(json_object_get(shard, "without_leader")) == 0;
        if (has_leaders && cli_json_integer(shard, "can_lose") < 0) {
            return is_any_out_of_space(cluster, "members");
        }
    }
    return false;
}

bool cli_is_too_damaged(const json_t *cluster)
{
    if (cli_is_sharded(cluster) || cli_json_integer(cluster, "can_lose") >= 0) return false;
    size_t i;
    const json_t *group;
    json_array_foreach(json_object_get(cluster, "groups"), i, group)
    {
        if (json_array_size(json_object_get(group, "damaged")) > 0) return true;
    }
    return false;
}

void cli_print_can_lose(const json_t *cluster)
{
    long long can_lose = cli_json_integer(cluster, "can_lose");
    if (json_array_size(json_object_get(cluster, "groups")) == 0) {
        (void)printf("There is no cluster yet.\n");
    } else if (cli_is_full(cluster)) {
        (void)printf(
            "Too few voters have free space: new data is refused; reads and deletions continue.\n");
    } else if (cli_is_too_damaged(cluster)) {
        (void)printf("Too few replicas are both reachable and intact: writes are refused.\n");
    } else if (cli_lacks_quorum(cluster) && !cli_is_sharded(cluster)) {
        (void)printf("No quorum: writes are refused.\n");
    } else if (can_lose < 0) {
        (void)printf("At least one group has no quorum.\n");
    } else if (can_lose == 0) {
        (void)printf("Cannot lose another node.\n");
    } else {
        (void)printf("Can lose %lld more node%s.\n", can_lose, can_lose == 1 ? "" : "s");
    }
}
