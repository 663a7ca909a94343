/* summary.c - describes zones and healing, and summarises a cluster that has too many nodes for a
 * row each. */

#include <jansson.h>
#include <stdio.h>
#include <string.h>
#include <time.h>

#include "cluster.h"

#include "trilith/wire/entry.h"

bool cli_is_large(const json_t *cluster)
{
    return json_array_size(json_object_get(cluster, "members")) > RAFT_MEMBERS_MAX;
}

const char *cli_zone_of(const json_t *member)
{
    const char *zone = json_string_value(json_object_get(member, "zone"));
    return zone != NULL ? zone : "";
}

bool cli_has_zones(const json_t *cluster)
{
    size_t i;
    json_t *member;
    json_array_foreach(json_object_get(cluster, "members"), i, member)
    {
        if (cli_zone_of(member)[0] != '\0') return true;
    }
    return false;
}

void cli_table_set_zone(struct cli_table *table, uint32_t row, uint32_t column,
                        const json_t *member)
{
    const char *zone = cli_zone_of(member);
    cli_table_set(table, row, column, "%s", zone[0] != '\0' ? zone : "none");
}

const char *cli_describe_fault(const json_t *member)
{
    const char *fault = cli_json_text(member, "fault");
    if (strcmp(fault, "slow_disk") == 0) return "has a slow disk";
    if (strcmp(fault, "restarting") == 0) return "restarts repeatedly";
    if (strcmp(fault, "lagging") == 0) return "has a replica that makes no progress";
    return NULL;
}

bool cli_describe_drain(const json_t *member, char out_text[CLI_DRAIN_TEXT_BYTES])
{
    const char *address = cli_json_text(member, "address");
    bool is_drained = json_is_true(json_object_get(member, "drained"));
    if (!json_is_true(json_object_get(member, "slow_commits"))) {
        (void)snprintf(out_text, CLI_DRAIN_TEXT_BYTES,
                       "%s is drained: it leads only if no other node can.", address);
        return is_drained;
    }
    (void)snprintf(out_text, CLI_DRAIN_TEXT_BYTES,
                   "%s %sneeds %llu ms for a log commit, far longer than other nodes.%s", address,
                   is_drained ? "is drained, and " : "",
                   cli_json_number(member, "log_commit_us") / 1000,
                   is_drained ? "" : " `trilith members drain` keeps the leadership away from it.");
    return true;
}

bool cli_has_problem(const struct cli_member *member)
{
    const json_t *status = member->status;
    return !json_is_true(json_object_get(status, "ready")) ||
           json_object_get(status, "warning") != NULL || cli_damaged_groups(status) != 0 ||
           cli_is_out_of_space(json_object_get(status, "disk")) || member->denial != NULL ||
           json_is_true(json_object_get(json_object_get(status, "disk"), "saturated")) ||
           cli_describe_fault(member->entry) != NULL ||
           json_is_true(json_object_get(member->entry, "drained")) ||
           json_is_true(json_object_get(member->entry, "slow_commits")) ||
           json_is_true(json_object_get(member->entry, "replaced"));
}

/* ---- zones ---- */

/* The totals over the members of a zone. */
struct zone_totals {
    unsigned nodes_count;
    unsigned live_count;
    unsigned ready_count;
    unsigned spares_count;
    unsigned replicas_count;
    unsigned led_count;
};

static void add_member(struct zone_totals *totals, const struct cli_member *member)
{
    totals->nodes_count++;
    totals->live_count += json_is_true(json_object_get(member->entry, "live"));
    totals->ready_count += json_is_true(json_object_get(member->status, "ready"));
    totals->spares_count += json_is_null(json_object_get(member->entry, "shard"));
    size_t i;
    json_t *group;
    json_array_foreach(json_object_get(member->status, "groups"), i, group)
    {
        if (cli_json_number(group, "group") == 0) continue; /* group 0 is not a tablet */
        totals->replicas_count++;
        totals->led_count += strcmp(cli_json_text(group, "role"), "leader") == 0;
    }
}

/* Returns the first member of the zone whose name follows `after` in alphabetical order, or NULL if
 * there is no such zone. With NULL for `after`, that is the first zone. */
static const json_t *find_next_zone(const struct cli_survey *survey, const json_t *after)
{
    const json_t *next = NULL;
    for (size_t i = 0; i < survey->members_count; i++) {
        const json_t *entry = survey->members[i].entry;
        if (after != NULL && strcmp(cli_zone_of(entry), cli_zone_of(after)) <= 0) continue;
        if (next == NULL || strcmp(cli_zone_of(entry), cli_zone_of(next)) < 0) next = entry;
    }
    return next;
}

void cli_print_zones(const struct cli_survey *survey)
{
    static const char *const heads[] = {"ZONE",   "NODES",    "LIVE", "READY",
                                        "SPARES", "REPLICAS", "LEADS"};
    static struct cli_table table;
    cli_table_begin(&table, heads, TL_COUNT_OF(heads));

    for (const json_t *first = NULL; (first = find_next_zone(survey, first)) != NULL;) {
        struct zone_totals totals = {};
        for (size_t i = 0; i < survey->members_count; i++) {
            const struct cli_member *member = &survey->members[i];
            if (strcmp(cli_zone_of(member->entry), cli_zone_of(first)) == 0)
                add_member(&totals, member);
        }

        const unsigned counts[] = {totals.nodes_count,  totals.live_count,     totals.ready_count,
                                   totals.spares_count, totals.replicas_count, totals.led_count};
        uint32_t row = table.rows_count;
        cli_table_set_zone(&table, row, 0, first);
        for (uint32_t i = 0; i < TL_COUNT_OF(counts); i++)
            cli_table_set(&table, row, 1 + i, "%u", counts[i]);
    }
    cli_table_print(&table);
}

static void print_members_without_zone(const json_t *cluster)
{
    size_t count = 0;
    size_t i;
    json_t *member;
    json_array_foreach(json_object_get(cluster, "members"), i, member)
    {
        if (cli_zone_of(member)[0] != '\0') continue;
        if (count++ == 0) (void)printf("%s", cli_json_text(member, "address"));
    }
    if (count == 0) return;
    if (count > 1) (void)printf(" and %zu more", count - 1);
    (void)printf(" %s no zone. A node without --zone counts as a zone of its own.\n",
                 count == 1 ? "has" : "have");
}

void cli_print_zone_survival(const json_t *cluster)
{
    if (cli_has_zones(cluster)) print_members_without_zone(cluster);
    const json_t *survives = json_object_get(cluster, "survives_zone_loss");
    /* The spread is no comfort while some group cannot lose even one node. */
    if (json_is_true(survives) && cli_json_integer(cluster, "can_lose") > 0) {
        (void)printf("The voters are spread so that no group depends on a single zone.\n");
    } else if (json_is_false(survives)) {
        (void)printf("The cluster would not survive the loss of one of its zones, which holds half "
                     "or more of a group's voters.\n%s\n",
                     cli_is_sharded(cluster)
                         ? "Add nodes in other zones if necessary, and run `trilith reshard`."
                         : "Add voters in other zones.");
    }
}

void cli_print_plan_zones(const json_t *report)
{
    if (!json_is_false(json_object_get(report, "survives_zone_loss"))) return;
    (void)printf("With this plan, the cluster would not survive the loss of one of its zones.\n");
}

/* ---- shards ---- */

/* Prints a set of numbers, with ranges for consecutive numbers: "1-3, 7". */
static void print_ranges(uint64_t set)
{
    for (const char *separator = ""; set != 0; separator = ", ") {
        int first = __builtin_ctzll(set);
        int last = first;
        for (set &= set - 1; set != 0 && __builtin_ctzll(set) == last + 1; set &= set - 1) last++;
        (void)printf("%s%d", separator, first);
        if (last > first) (void)printf("-%d", last);
    }
}

/* Returns the set of the shards that can lose exactly this number of nodes. */
static uint64_t find_shards(const json_t *cluster, long long can_lose)
{
    uint64_t set = 0;
    size_t i;
    json_t *shard;
    json_array_foreach(json_object_get(cluster, "shards"), i, shard)
    {
        unsigned long long id = cli_json_number(shard, "id");
        if (id < 64 && cli_json_integer(shard, "can_lose") == can_lose) set |= UINT64_C(1) << id;
    }
    return set;
}

void cli_print_shard_margins(const json_t *cluster)
{
    /* Shards without a quorum have sentences of their own. */
    for (long long can_lose = 0; can_lose <= RAFT_MEMBERS_MAX / 2; can_lose++) {
        uint64_t set = find_shards(cluster, can_lose);
        if (set == 0) continue;
        (void)printf("Shard%s ", (set & (set - 1)) != 0 ? "s" : "");
        print_ranges(set);
        if (can_lose == 0) {
            (void)printf(" cannot lose a node.\n");
        } else {
            (void)printf(" can lose %lld node%s.\n", can_lose, can_lose == 1 ? "" : "s");
        }
    }
}

static bool are_all_live(const json_t *cluster)
{
    size_t i;
    json_t *member;
    json_array_foreach(json_object_get(cluster, "members"), i, member)
    {
        if (!json_is_true(json_object_get(member, "live"))) return false;
    }
    return true;
}

void cli_print_limiting_groups(const json_t *cluster)
{
    long long can_lose = cli_json_integer(cluster, "can_lose");
    if (!cli_is_sharded(cluster) || can_lose < 0) return;
    uint64_t shards = find_shards(cluster, can_lose);
    size_t count = (size_t)__builtin_popcountll(shards);
    if (count == json_array_size(json_object_get(cluster, "shards")) && are_all_live(cluster))
        return;
    bool has_group_0 = cli_json_integer(cli_find_group(cluster, 0), "can_lose") == can_lose;
    if (count == 0 && !has_group_0) return; /* the reports are from different times */
    (void)printf("The number of nodes that may fail is limited");
    if (has_group_0) (void)printf(" by the membership group (group 0)%s", count > 0 ? " and" : "");
    if (count > 0) (void)printf(" by shard%s ", count > 1 ? "s" : "");
    print_ranges(shards);
    (void)printf(".\n");
}

/* ---- healing ---- */

void cli_print_duration(unsigned long long seconds)
{
    static const struct {
        const char *name;
        unsigned seconds;
    } units[] = {{"s", 1}, {"min", 60}, {"h", 3600}, {"days", 86400}};
    size_t unit = 0;
    while (unit + 1 < TL_COUNT_OF(units) && seconds >= 2 * units[unit + 1].seconds) unit++;
    (void)printf("%llu %s", seconds / units[unit].seconds, units[unit].name);
}

void cli_print_replacement(const json_t *cluster)
{
    const json_t *replacement = json_object_get(cluster, "replacement");
    time_t until_s = (time_t)(cli_json_number(replacement, "paused_until_ms") / 1000);
    struct tm until;
    char text[32];
    if (until_s > 0 && gmtime_r(&until_s, &until) != NULL &&
        strftime(text, sizeof text, "%Y-%m-%d %H:%M:%S", &until) > 0) {
        (void)printf("The replacement of dead members is paused until %s UTC.\n", text);
    }

    const char *reason = json_string_value(json_object_get(replacement, "reason"));
    const char *next = json_string_value(json_object_get(replacement, "next"));
    const char *advice = json_string_value(json_object_get(replacement, "advice"));
    if (reason != NULL) (void)puts(reason);
    if (next != NULL) {
        (void)printf("Next step, in ");
        cli_print_duration(cli_json_number(replacement, "next_in_ms") / 1000);
        (void)printf(": %s\n", next);
    }
    if (advice != NULL) (void)printf("Action needed: %s\n", advice);
}
