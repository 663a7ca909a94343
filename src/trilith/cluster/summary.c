/* summary.c - summarises the zones and shards of a cluster that has too many nodes for a row
 * each. */

#include <jansson.h>
#include <stdio.h>
#include <string.h>

#include "cluster.h"

#include "trilith/wire/entry.h"

void cli_table_set_zone(struct cli_table *table, uint32_t row, uint32_t column,
                        const json_t *member)
{
    const char *zone = document_zone_of(member);
    cli_table_set(table, row, column, "%s", zone[0] != '\0' ? zone : "none");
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
        if (after != NULL && strcmp(document_zone_of(entry), document_zone_of(after)) <= 0)
            continue;
        if (next == NULL || strcmp(document_zone_of(entry), document_zone_of(next)) < 0)
            next = entry;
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
            if (strcmp(document_zone_of(member->entry), document_zone_of(first)) == 0)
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

void cli_print_plan_zones(const json_t *report)
{
    if (!json_is_false(json_object_get(report, "survives_zone_loss"))) return;
    (void)printf("With this plan, the cluster would not survive the loss of one of its zones.\n");
}

/* ---- shards ---- */

void cli_print_shard_margins(const json_t *cluster)
{
    /* Shards without a quorum have sentences of their own. */
    for (long long can_lose = 0; can_lose <= RAFT_MEMBERS_MAX / 2; can_lose++) {
        uint64_t set = document_find_shards(cluster, can_lose);
        if (set == 0) continue;
        (void)printf("Shard%s %s", (set & (set - 1)) != 0 ? "s" : "", phrase_of_ranges(set).text);
        if (can_lose == 0) {
            (void)printf(" cannot lose a node.\n");
        } else {
            (void)printf(" can lose %lld node%s.\n", can_lose, can_lose == 1 ? "" : "s");
        }
    }
}
