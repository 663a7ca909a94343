/* status.c - the state of the cluster, and the number of nodes that may still fail. The table has
 * one row per node, which with --group describes its replica of that group. A large cluster gets
 * totals for each zone, and rows for its nodes with problems. */

#include <jansson.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "../common/report.h"
#include "cluster.h"
#include "trilith/base/assert.h"
#include "trilith/wire/tablet.h"

#define NOTES_BYTES 65536u
#define PROBLEMS_SHOWN_MAX 10u /* limit of the nodes listed for a large cluster */

/* The messages that are printed below the table. */
struct notes {
    char text[NOTES_BYTES];
    size_t count;
};

[[gnu::format(printf, 2, 3)]] static void note(struct notes *notes, const char *format, ...)
{
    va_list args;
    va_start(args, format);
    int count = vsnprintf(notes->text + notes->count, NOTES_BYTES - notes->count, format, args);
    va_end(args);
    if (count > 0 && (size_t)count < NOTES_BYTES - notes->count) notes->count += (size_t)count;
    notes->text[notes->count] = '\0';
}

static bool is_diverged(const json_t *group)
{
    return strcmp(cli_json_text(group, "digests"), "diverged") == 0;
}

static bool is_damaged(const json_t *group)
{
    const char *state = json_string_value(json_object_get(group, "table"));
    return state != NULL && strcmp(state, "ok") != 0;
}

/* Adds the findings on a member, without those on other groups than `only_group` unless that is
 * -1. */
static void note_findings(struct notes *notes, const struct cli_survey *survey, size_t position,
                          int64_t only_group)
{
    for (uint32_t i = 0; i < survey->diagnosis.findings_count; i++) {
        const struct finding *finding = &survey->diagnosis.findings[i];
        bool is_other = only_group >= 0 && finding->group >= 0 && finding->group != only_group;
        if (cli_is_about(finding, position) && !is_other) note(notes, "%s\n", finding->text);
    }
}

/* Adds a node that has no groups yet, or does not respond (`root` is NULL). Outside the network of
 * the nodes, such as that of containers, only the endpoints may be reachable. */
static void add_node_without_groups(struct cli_table *table, struct notes *notes,
                                    const json_t *member, const json_t *root)
{
    const char *address = cli_json_text(member, "address");
    uint32_t row = table->rows_count;
    cli_table_set(table, row, 0, "%s", address);
    if (root != NULL) {
        cli_table_set(table, row, 2, "%s", cli_json_text(root, "stage"));
    } else if (json_is_true(json_object_get(member, "live"))) {
        cli_table_set(table, row, 2, "unreachable");
        note(notes, "%s does not respond to this command, but the cluster counts it as up.\n",
             address);
    } else {
        cli_table_set(table, row, 2, "down");
    }
}

/* Sets the cell of a replica's revision. If the replica has not caught up, the revision gets a
 * question mark and a note. */
static void set_revision(struct cli_table *table, uint32_t row, uint32_t column,
                         struct notes *notes, const char *address, const json_t *group)
{
    bool is_outdated = json_is_false(json_object_get(group, "caught_up"));
    unsigned long long revision = cli_json_number(group, "revision");
    cli_table_set(table, row, column, "%llu%s", revision, is_outdated ? "?" : "");
    if (is_outdated) {
        note(notes, "%s has not caught up, so its log may have writes after revision %llu.\n",
             address, revision);
    }
}

/* Adds the row of a node's replica, unless `group` is NULL. `root` is the node's /v1/status. */
static void add_replica(struct cli_table *table, struct notes *notes, const char *address,
                        const json_t *root, const json_t *group)
{
    if (group == NULL) return;
    uint32_t row = table->rows_count;
    cli_table_set(table, row, 0, "%s", address);
    cli_table_set(table, row, 1, "%llu", cli_json_number(group, "group"));
    const char *role = is_damaged(group) ? "damaged" : cli_json_text(group, "role");
    cli_table_set(table, row, 2, "%s", is_diverged(group) ? "diverged" : role);
    cli_table_set(table, row, 3, "%llu", cli_json_number(group, "term"));
    cli_table_set(table, row, 4, "%llu", cli_json_number(group, "commit"));
    cli_table_set(table, row, 5, "%llu", cli_json_number(group, "applied"));
    set_revision(table, row, 6, notes, address, group);
    cli_table_set(table, row, 7, "%s", cli_json_text(root, "version"));
}

static bool has_diverged(const json_t *status)
{
    size_t i;
    json_t *group;
    json_array_foreach(json_object_get(status, "groups"), i, group)
    {
        if (is_diverged(group)) return true;
    }
    return false;
}

static const char *state_of(const json_t *root)
{
    if (has_diverged(root)) return "diverged";
    if (document_damaged_groups(root) != 0) return "damaged";
    const char *stage = cli_json_text(root, "stage");
    if (strcmp(stage, "running") != 0) return stage;
    return json_is_true(json_object_get(root, "ready")) ? "ready" : "not ready";
}

/* Returns the number of committed entries that a replica has not applied. A replica without a
 * leader does not know the commit index. */
static unsigned long long lag_of(const struct cli_survey *survey, const json_t *group)
{
    long long id = cli_json_integer(group, "group");
    const struct cli_member *leader = cli_survey_leader(survey, id);
    unsigned long long commit = cli_json_number(group, "leader_commit");
    if (leader != NULL && !json_is_string(json_object_get(group, "leader")))
        commit = cli_json_number(document_find_group(leader->status, id), "commit");
    unsigned long long applied = cli_json_number(group, "applied");
    return commit > applied ? commit - applied : 0;
}

/* Adds a row for all groups of a node. Without shards, its role is that in the data group. */
static void add_summary(struct cli_table *table, struct notes *notes, const json_t *member,
                        const json_t *root, const struct cli_survey *survey)
{
    bool is_sharded = document_is_sharded(survey->cluster);
    unsigned tablets_count = 0, led_count = 0;
    unsigned long long lag = 0;
    size_t i;
    json_t *group;
    json_array_foreach(json_object_get(root, "groups"), i, group)
    {
        lag += lag_of(survey, group);
        if (cli_json_number(group, "group") == 0) continue; /* group 0 is not a tablet */
        tablets_count++;
        led_count += strcmp(cli_json_text(group, "role"), "leader") == 0;
    }

    uint32_t row = table->rows_count;
    const json_t *data = document_find_group(root, 1);
    bool is_non_voter = strcmp(cli_json_text(member, "role"), "non_voter") == 0;
    const char *role = is_non_voter ? "non-voter" : cli_json_text(data, "role");
    cli_table_set(table, row, 0, "%s", cli_json_text(member, "address"));
    if (!is_sharded) cli_table_set(table, row, 1, "%s", role);
    cli_table_set(table, row, 2, "%s", state_of(root));
    cli_table_set(table, row, 3, "%llu",
                  is_sharded ? tablets_count : cli_json_number(data, "term"));
    if (is_sharded) {
        cli_table_set(table, row, 4, "%u", led_count);
    } else {
        set_revision(table, row, 4, notes, cli_json_text(member, "address"), data);
    }
    cli_table_set(table, row, 5, "%llu", lag);
    cli_table_set(table, row, 6, "%s", cli_json_text(root, "version"));
}

/* Adds the row of a node, or of its replica of `only_group` unless that is -1. `root`
 * is the node's /v1/status, or NULL if the node does not respond. */
static void add_node(struct cli_table *table, struct notes *notes, const json_t *member,
                     const json_t *root, int64_t only_group, const struct cli_survey *survey)
{
    const char *address = cli_json_text(member, "address");
    if (document_count(root, "groups") == 0) {
        add_node_without_groups(table, notes, member, root);
    } else if (only_group < 0) {
        add_summary(table, notes, member, root, survey);
    } else {
        add_replica(table, notes, address, root, document_find_group(root, only_group));
    }
}

/* Prints the totals of the transactions across tablets since the nodes started, and the age of the
 * oldest intent. Prints nothing if there are neither. */
static void print_cross_tablet(const struct cli_survey *survey)
{
    unsigned long long transactions = 0, conflicts = 0;
    const json_t *oldest = NULL;
    for (size_t i = 0; i < survey->members_count; i++) {
        const json_t *status = survey->members[i].status;
        transactions += cli_json_number(json_object_get(status, "cross_tablet"), "transactions");
        conflicts += cli_json_number(json_object_get(status, "cross_tablet"), "conflicts");
        size_t k;
        json_t *group;
        json_array_foreach(json_object_get(status, "groups"), k, group)
        {
            if (cli_json_number(group, "intent_age_ms") > cli_json_number(oldest, "intent_age_ms"))
                oldest = group;
        }
    }

    if (transactions == 0 && oldest == NULL) return;
    (void)printf("Transactions across tablets: %llu, conflicts: %llu.", transactions, conflicts);
    if (oldest != NULL) {
        (void)printf(" The oldest intent has locked keys of tablet %llu for %.1f s.",
                     cli_json_number(oldest, "group"),
                     (double)cli_json_number(oldest, "intent_age_ms") / 1000);
    }
    (void)printf("\n");
}

/* Returns whether a node that does not respond may have a replica of the group. */
static bool may_have_replica(const struct cli_survey *survey, const char *address, long long id)
{
    bool is_known = false;
    for (size_t i = 0; i < survey->members_count; i++) {
        const json_t *group = document_find_group(survey->members[i].cluster, id);
        const json_t *voters = json_object_get(group, "voters");
        if (document_lists(voters, address) ||
            document_lists(json_object_get(group, "learners"), address) ||
            document_lists(json_object_get(group, "outgoing"), address))
            return true;
        is_known |= json_array_size(voters) > 0;
    }
    return !is_known && id <= (document_is_sharded(survey->cluster) ? TABLETS_COUNT : 1);
}

/* Adds the rows and the notes of a member. With zones, the table's last column is the zone. */
static void add_member(struct cli_table *table, struct notes *notes, const struct cli *cli,
                       const struct cli_survey *survey, const struct cli_member *member)
{
    uint32_t row = table->rows_count;
    int64_t group = cli->options->group;
    if (group < 0 || member->status != NULL || may_have_replica(survey, member->address, group))
        add_node(table, notes, member->entry, member->status, group, survey);
    if (document_is_sharded(survey->cluster) && group < 0)
        cli_table_set_shard(table, row, 1, member->entry);
    if (row < table->rows_count && document_has_zones(survey->cluster))
        cli_table_set_zone(table, row, table->columns_count - 1, member->entry);
    if (row < table->rows_count && member->lacks_security) cli_table_set(table, row, 2, "open");
    note_findings(notes, survey, (size_t)(member - survey->members), group);
    if (member->denial != NULL) {
        note(notes, "Your credentials do not work for %s: %s.\n", member->address,
             json_string_value(member->denial));
    }
}

/* Prints the summary of a large cluster, for which `table` and `notes` are still empty. Members
 * that respond come first, because the totals already show those that do not. */
static void print_brief(struct cli_table *table, struct notes *notes, const struct cli *cli,
                        const struct cli_survey *survey)
{
    size_t count = 0;
    for (int pass = 0; pass < 2; pass++) {
        for (size_t i = 0; i < survey->members_count; i++) {
            const struct cli_member *member = &survey->members[i];
            if ((member->status == NULL) != (pass == 1) || !cli_has_problem(survey, member))
                continue;
            if (count++ < PROBLEMS_SHOWN_MAX) add_member(table, notes, cli, survey, member);
        }
    }

    if (count > 0) {
        cli_table_print(table);
        (void)printf("%s%zu of %zu nodes %s problems.", notes->text, count, survey->members_count,
                     count == 1 ? "has" : "have");
    } else {
        (void)printf("All %zu nodes are ready.", survey->members_count);
    }
    (void)printf(" `trilith status --all` lists every node.\n\n");

    cli_print_zones(survey);
    (void)printf("\n");
    cli_print_shard_margins(survey->cluster);
}

/* Adds the row and the notes of a node that is not in a cluster yet. */
static void add_sole_node(struct cli_table *table, struct notes *notes, const struct cli *cli,
                          struct cli_survey *survey)
{
    struct trilith_response response;
    enum trilith_status status;
    json_t *root = cli_get_json(cli->client, "/v1/status", &response, &status);
    cli_diagnose(survey, root);
    /* The node's status serves as its member entry too, because it contains the address. */
    if (root != NULL) add_node(table, notes, root, root, cli->options->group, survey);
    note_findings(notes, survey, 0, cli->options->group);
    trilith_response_clear(&response);
    json_decref(root);
}

/* Prints the findings on the whole cluster. The last line says how many nodes may fail. */
static void print_findings(const struct cli_survey *survey)
{
    cli_print_security(survey);
    cli_print_findings(survey, TOPIC_CLUSTER);
    if (document_is_sharded(survey->cluster)) print_cross_tablet(survey);
    for (enum finding_topic topic = TOPIC_SHARDS; topic <= TOPIC_TOLERANCE; topic++)
        cli_print_findings(survey, topic);
}

/* Prints the status table and the notes below it. Returns the exit code. */
static int print_table(const struct cli *cli, struct cli_survey *survey)
{
    const json_t *cluster = survey->cluster;
    static const char *const heads[][8] = {
        {"NODE", "ROLE", "STATE", "TERM", "REVISION", "BEHIND", "VERSION"},
        {"NODE", "SHARD", "STATE", "TABLETS", "LEADS", "BEHIND", "VERSION"},
        {"NODE", "GROUP", "ROLE", "TERM", "COMMIT", "APPLIED", "REVISION", "VERSION"}};
    static struct cli_table table;
    bool is_sharded = document_is_sharded(cluster), is_summary = cli->options->group < 0;
    cli_table_begin(&table, heads[is_summary ? is_sharded : 2], is_summary ? 7 : 8);
    struct notes notes = {};
    if (document_has_zones(cluster)) cli_table_set(&table, 0, table.columns_count, "ZONE");

    bool is_brief = is_summary && is_sharded && document_is_large(cluster) && !cli->options->is_all;
    for (size_t i = 0; i < survey->members_count && !is_brief; i++)
        add_member(&table, &notes, cli, survey, &survey->members[i]);
    if (survey->members_count == 0) add_sole_node(&table, &notes, cli, survey);

    if (cli->options->group >= 0 && table.rows_count == 1) {
        return report_exit(TRILITH_NOT_FOUND, "no node has a replica of group %lld",
                           (long long)cli->options->group);
    }

    if (is_brief) {
        print_brief(&table, &notes, cli, survey);
    } else {
        cli_table_print(&table);
        (void)printf("%s", notes.text);
    }

    print_findings(survey);
    return TRILITH_OK;
}

int cli_status(struct cli *cli)
{
    struct cli_survey survey;
    int code = cli_get_cluster(cli, "status", &survey);
    if (code == TRILITH_OK && cli->format == CLI_FORMAT_JSON) {
        cli_json_put(survey.cluster, "read_only", json_incref(survey.diagnosis.read_only));
        cli_print_json(survey.cluster);
    } else if (code == TRILITH_OK) {
        code = print_table(cli, &survey);
    }
    if (code == TRILITH_OK && survey.diagnosis.refuses_writes) code = TRILITH_UNAVAILABLE;
    cli_survey_end(&survey);
    return code;
}
