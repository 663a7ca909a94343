/* status.c - the state of the cluster, and the number of nodes that may still fail. The table has
 * one row per node, which with --group describes its replica of that group. A large cluster gets
 * totals for each zone, and rows for its nodes with problems. */

#include <jansson.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "cluster.h"
#include "trilith/base/assert.h"
#include "trilith/base/size.h"
#include "trilith/base/utf8.h"
#include "trilith/wire/tablet.h"

#define NOTES_BYTES 65536u
#define PROBLEMS_SHOWN_MAX 10u /* limit of the nodes and of the links listed for a large cluster */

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

static void note_digests(struct notes *notes, const char *address, const json_t *group)
{
    if (is_diverged(group)) {
        note(notes,
             "%s has diverged: starting at index %llu, its replica of group %llu differs from most "
             "others.\nIt serves no requests. Empty its data directory and restart it.\n",
             address, cli_json_number(group, "differs_at"), cli_json_number(group, "group"));
        return;
    }

    size_t i;
    json_t *other;
    json_array_foreach(json_object_get(group, "differing"), i, other)
    {
        note(notes, "%s says that group %llu of %s differs from its own, starting at index %llu.\n",
             address, cli_json_number(group, "group"),
             json_is_string(other) ? json_string_value(other) : "an unknown node",
             cli_json_number(group, "differs_at"));
    }
}

static void note_damage(struct notes *notes, const char *address, const json_t *group)
{
    if (!is_damaged(group)) return;

    bool has_peer = strcmp(cli_json_text(group, "table"), "repairing") == 0;
    unsigned long long id = cli_json_number(group, "group");
    unsigned long long missing_bytes = cli_json_number(group, "repair_missing_bytes");
    if (has_peer && missing_bytes > 0) {
        note(notes,
             "The table of group %llu on %s is damaged; its repair needs %llu MiB more free "
             "space.\n",
             id, address, (missing_bytes - 1) / (1024 * 1024) + 1);
    } else {
        note(notes, "The table of group %llu on %s is damaged; %s.\n", id, address,
             has_peer
                 ? "it is being repaired from a peer"
                 : "the replica waits, because no peer with an intact copy is connected. If "
                   "there is none, save the intact keys with `trilith backup --dir --salvage`");
    }

    if (json_is_true(json_object_get(group, "refuses_entries"))) {
        note(notes, "%s accepts no entries of group %llu, because its log has no space left.\n",
             address, id);
    }
}

static void note_space(struct notes *notes, const char *address, const json_t *root)
{
    const json_t *disk = json_object_get(root, "disk");
    const char *space = json_string_value(json_object_get(disk, "space"));
    if (space == NULL || strcmp(space, "ok") == 0) return;
    unsigned long long missing_bytes = cli_json_number(disk, "rebuild_missing_bytes");
    if (missing_bytes > 0) {
        note(notes,
             "%s needs %llu MiB more free space to rebuild a table; deleting keys does not help.\n",
             address, missing_bytes / (1024 * 1024) + 1);
    } else if (strcmp(space, "map_full") == 0) {
        note(notes, "%s has no free space for new data: its --map-size of %llu bytes is reached.\n",
             address, cli_json_number(disk, "map_limit_bytes"));
    } else {
        note(notes, "%s has no free space for new data: its file system has %s left.\n", address,
             size_text_of(cli_json_number(disk, "free_bytes")).text);
    }
}

static void note_tentative(struct notes *notes, const char *address, const json_t *root)
{
    unsigned long long count = cli_json_number(json_object_get(root, "tentative"), "writes");
    if (count == 0) return;
    note(notes, "%s holds %llu tentative write%s, and will send %s when it reaches a quorum.\n",
         address, count, count == 1 ? "" : "s", count == 1 ? "it" : "them");
}

/* Adds notes with the reason why the node is not ready, and with its warning. */
static void note_readiness(struct notes *notes, const char *address, const json_t *root)
{
    const char *waits_for = json_string_value(json_object_get(root, "waits_for"));
    const char *reason = json_string_value(json_object_get(root, "reason"));
    const char *warning = json_string_value(json_object_get(root, "warning"));
    if (waits_for != NULL) {
        note(notes, "%s: %s.\n", address, waits_for);
    } else if (reason != NULL) {
        note(notes, "%s is not ready: %s.\n", address, reason);
    }
    if (warning != NULL) note(notes, "%s warns: %s.\n", address, warning);
}

static void note_health(struct notes *notes, const struct cli_member *member)
{
    const char *fault = cli_describe_fault(member->entry);
    if (fault != NULL) note(notes, "%s %s.\n", member->address, fault);
    char drain[CLI_DRAIN_TEXT_BYTES];
    if (cli_describe_drain(member->entry, drain)) note(notes, "%s\n", drain);
    const json_t *disk = json_object_get(member->status, "disk");
    if (json_is_true(json_object_get(disk, "saturated"))) {
        const char *gaps = "";
        if (json_is_true(json_object_get(disk, "gap_filling"))) gaps = " --gap-filling is on.";
        if (json_is_true(json_object_get(disk, "gap_filling_advised")))
            gaps = " --gap-filling is off; it would help, if the disk is protected against power "
                   "loss.";
        note(notes,
             "%s is limited by its disk, which needs more IOPS or bandwidth for this load.%s\n",
             member->address, gaps);
    }

    bool is_live = json_is_true(json_object_get(member->entry, "live"));
    if (is_live && strcmp(cli_json_text(member->entry, "role"), "leaving") == 0)
        note(notes, "%s is being removed, and may still be needed.\n", member->address);

    bool is_demoted = json_is_true(json_object_get(member->entry, "demoted"));
    if (is_demoted && is_live) {
        note(notes,
             "%s is demoted. It will vote again once it is healthy, if the spread over zones "
             "allows it.\n",
             member->address);
    } else if (is_demoted) {
        note(notes, "%s is demoted. If it will not return, run `trilith members remove %s`.\n",
             member->address, member->address);
    }

    if (!json_is_true(json_object_get(member->entry, "replaced"))) return;
    if (is_live) {
        note(notes, "%s has been replaced, and becomes a spare when it is healthy.\n",
             member->address);
    } else {
        note(notes,
             "%s has been replaced. If it will not return, run `trilith members remove %s`.\n",
             member->address, member->address);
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

/* Adds a note if the node at the member's address now has a different store. */
static void note_other_store(struct notes *notes, const struct cli_survey *survey,
                             const struct cli_member *member)
{
    if (member->other == NULL) return;
    note(notes,
         "%s now runs with a new data directory (store %s); the old one (store %s) is gone.\n",
         member->address, cli_json_text(member->other, "store_id"),
         cli_json_text(member->entry, "store_id"));
    bool has_own_row = cli_survey_find(survey, member->address)->status != NULL;
    if (!has_own_row) note_readiness(notes, member->address, member->other);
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
    if (cli_damaged_groups(root) != 0) return "damaged";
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
        commit = cli_json_number(cli_find_group(leader->status, id), "commit");
    unsigned long long applied = cli_json_number(group, "applied");
    return commit > applied ? commit - applied : 0;
}

/* Adds a row for all groups of a node. Without shards, its role is that in the data group. */
static void add_summary(struct cli_table *table, struct notes *notes, const json_t *member,
                        const json_t *root, const struct cli_survey *survey)
{
    bool is_sharded = cli_is_sharded(survey->cluster);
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
    const json_t *data = cli_find_group(root, 1);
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

/* Adds the row of a node and the notes on its groups, or on `only_group` unless that is -1. `root`
 * is the node's /v1/status, or NULL if the node does not respond. */
static void add_node(struct cli_table *table, struct notes *notes, const json_t *member,
                     const json_t *root, int64_t only_group, const struct cli_survey *survey)
{
    const char *address = cli_json_text(member, "address");
    const json_t *groups = json_object_get(root, "groups");
    if (json_array_size(groups) == 0) {
        add_node_without_groups(table, notes, member, root);
        return;
    }
    if (only_group < 0) {
        add_summary(table, notes, member, root, survey);
    } else {
        add_replica(table, notes, address, root, cli_find_group(root, only_group));
    }

    for (size_t i = 0; i < json_array_size(groups); i++) {
        const json_t *group = json_array_get(groups, i);
        if (only_group >= 0 && cli_json_integer(group, "group") != only_group) continue;
        note_damage(notes, address, group);
        note_digests(notes, address, group);
    }
    note_space(notes, address, root);
    note_tentative(notes, address, root);
}

/* ---- the summary below the table ---- */

/* Reports a missing quorum of group 0, which stores the membership. Tablets are reported
 * separately. */
static void print_members_problem(const json_t *cluster)
{
    const json_t *group = json_array_get(json_object_get(cluster, "groups"), 0);
    if (json_is_true(json_object_get(group, "has_quorum")) || !cli_lacks_quorum(group)) return;
    bool all_vote = json_array_size(json_object_get(group, "voters")) ==
                    json_array_size(json_object_get(cluster, "members"));
    (void)printf("Most %s do not respond: members cannot be added or removed.\n",
                 all_vote ? "members" : "voters of the membership group");
}

/* Returns the title of the manual's procedure for the lost quorum, or NULL if no quorum is lost. */
static const char *find_recovery(const json_t *cluster)
{
    bool is_sharded = cli_is_sharded(cluster);
    size_t i;
    json_t *shard;
    json_array_foreach(json_object_get(cluster, "shards"), i, shard)
    {
        if (is_sharded && json_array_size(json_object_get(shard, "without_quorum")) > 0)
            return "After a lost shard";
    }
    const json_t *group = cli_find_group(cluster, 0);
    if (json_is_true(json_object_get(group, "has_quorum")) || !cli_lacks_quorum(group)) return NULL;
    return is_sharded ? "After a lost majority of group 0" : "After a lost majority";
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

static void print_broken_links(const json_t *cluster, bool is_brief)
{
    const json_t *links = json_object_get(cluster, "broken_links");
    size_t i;
    json_t *link;
    json_array_foreach(links, i, link)
    {
        if (is_brief && i == PROBLEMS_SHOWN_MAX) {
            (void)printf("%zu links are broken in all.\n", json_array_size(links));
            return;
        }
        (void)printf("The link between %s and %s is broken, although both nodes are up.\n",
                     json_string_value(json_array_get(link, 0)),
                     json_string_value(json_array_get(link, 1)));
    }
}

/* Prints the jobs that the members have aborted within the last day. */
static void print_aborted_jobs(const struct cli_survey *survey, bool is_brief)
{
    size_t count = 0;
    for (size_t i = 0; i < survey->members_count; i++) {
        size_t k;
        json_t *job;
        json_array_foreach(json_object_get(survey->members[i].status, "aborted_jobs"), k, job)
        {
            if (cli_json_number(job, "age_s") > 24 * 3600) continue;
            if (is_brief && count++ == PROBLEMS_SHOWN_MAX) return;
            (void)printf("%s aborted a %s of group %llu ", survey->members[i].address,
                         cli_json_text(job, "job"), cli_json_number(job, "group"));
            cli_print_duration(cli_json_number(job, "age_s"));
            (void)printf(" ago: %s.\n", cli_json_text(job, "reason"));

            const json_t *group =
                cli_find_group(survey->members[i].status, cli_json_integer(job, "group"));
            if (json_is_false(json_object_get(group, "table_checked"))) {
                (void)printf("That table is not verified yet. To continue a rolling restart, see "
                             "\"If the check does not end\" in docs/operations/troubleshoot.md.\n");
            }
        }
    }
}

static void print_unfinished_upgrade(const struct cli_survey *survey)
{
    const json_t *formats = json_object_get(survey->cluster, "format_version");
    if (formats == NULL || survey->members_count == 0) return;
    for (size_t i = 0; i < survey->members_count; i++) {
        if (cli_json_integer(survey->members[i].entry, "format_version") <=
            json_integer_value(formats))
            return;
    }
    (void)printf("The upgrade is not finished: all members know newer formats than the cluster "
                 "uses. Run `trilith upgrade finish`.\n");
}

/* Returns whether endpoints respond, but none of them can pass a write to the group's leader. */
static bool is_cut_off(const struct cli_survey *survey, long long group)
{
    bool has_all_links = json_array_size(json_object_get(survey->cluster, "broken_links")) == 0;
    bool has_endpoint = false;
    for (size_t i = 0; i < survey->members_count; i++) {
        const struct cli_member *member = &survey->members[i];
        if (!member->is_endpoint || member->status == NULL) continue;
        if (cli_reaches_leader(member, group) && !has_diverged(member->status)) return false;
        /* A ready and connected node is about to learn of a new leader; its writes only wait. */
        if (has_all_links && json_is_true(json_object_get(member->status, "ready"))) return false;
        has_endpoint = true;
    }
    return has_endpoint;
}

/* Returns whether a member refuses all clients for the sake of its whole cluster: during a restore,
 * or as a sole member that another cluster claims. */
static bool is_closed(const struct cli_survey *survey)
{
    static const char restoring[] = "restoring:";
    for (size_t i = 0; i < survey->members_count; i++) {
        const char *text = cli_json_text(survey->members[i].status, "reason");
        if (strncmp(text, restoring, strlen(restoring)) == 0 ||
            strstr(text, " belongs to another cluster that ") != NULL) {
            return true;
        }
    }
    return false;
}

enum refusal { WRITES_ACCEPTED, WRITES_REFUSED, WRITES_REFUSED_BY_ENDPOINTS };

static enum refusal find_refusal(const struct cli_survey *survey)
{
    const json_t *cluster = survey->cluster;
    if (json_array_size(json_object_get(cluster, "groups")) == 0 || cli_is_full(cluster) ||
        is_closed(survey) || json_is_object(json_object_get(cluster, "read_only"))) {
        return WRITES_REFUSED;
    }

    uint64_t tablets = 0;
    size_t i;
    json_t *shard;
    json_array_foreach(json_object_get(cluster, "shards"), i, shard)
    {
        if (json_array_size(json_object_get(shard, "without_leader")) > 0) return WRITES_REFUSED;
        /* A leader that has lost its majority steps down only after an election timeout. */
        if (cli_json_integer(shard, "can_lose") < 0) return WRITES_REFUSED;
        tablets |= cli_group_set(json_object_get(shard, "tablets"));
    }
    /* In these cases cli_print_can_lose() says that writes are refused. */
    if (cli_is_too_damaged(cluster) || (!cli_is_sharded(cluster) && cli_lacks_quorum(cluster)))
        return WRITES_REFUSED;
    for (; tablets != 0; tablets &= tablets - 1) {
        if (is_cut_off(survey, __builtin_ctzll(tablets))) return WRITES_REFUSED_BY_ENDPOINTS;
    }
    return WRITES_ACCEPTED;
}

static void print_problems(const struct cli_survey *survey, bool is_brief)
{
    const json_t *cluster = survey->cluster;
    const json_t *shard = json_array_get(json_object_get(cluster, "shards"), 0);
    cli_print_security(survey);
    cli_print_read_only(cluster);
    print_unfinished_upgrade(survey);
    print_broken_links(cluster, is_brief);
    print_aborted_jobs(survey, is_brief);

    if (cli_is_sharded(cluster)) {
        print_cross_tablet(survey);
        cli_print_shard_problems(cluster);
        print_members_problem(cluster);
    } else if (json_array_size(json_object_get(shard, "without_leader")) > 0 &&
               !cli_lacks_quorum(cluster) && !cli_is_too_damaged(cluster)) {
        (void)printf("There is no leader: writes wait for an election.\n");
    }

    cli_print_must_return(cluster);
    const char *recovery = find_recovery(cluster);
    if (recovery != NULL) {
        (void)printf("If the missing nodes cannot return, see \"%s\" in "
                     "docs/operations/disaster-recovery.md.\n",
                     recovery);
    }
    if (find_refusal(survey) == WRITES_REFUSED_BY_ENDPOINTS) {
        (void)printf(
            "The node that you asked is cut off, and refuses writes. Other nodes accept them.\n");
    }
}

/* Prints the last backup of a schedule, whose name may be empty. */
static void print_backup(const char *name, const json_t *last)
{
    const char *before_name = name[0] != '\0' ? " for " : "";
    if (!json_is_object(last)) {
        (void)printf("No backup has been recorded%s%s.\n", before_name, name);
        return;
    }
    unsigned long long age_s = cli_json_number(last, "age_s");
    (void)printf("Last backup%s%s: ", before_name, name);
    cli_print_duration(age_s);
    (void)printf(" ago%s, %s, in %s\n",
                 age_s > 2 * cli_json_number(last, "interval_s") ? " (overdue)" : "",
                 size_text_of(cli_json_number(last, "bytes")).text,
                 utf8_masked_of(cli_json_text(last, "destination")).text);
}

static void print_archive(const json_t *archive)
{
    const json_t *last = json_object_get(archive, "last");
    (void)printf("Log archive for %s: ", cli_json_text(archive, "name"));
    if (json_is_object(last)) {
        (void)printf("the newest restore point is ");
        cli_print_duration(cli_json_number(last, "age_s"));
        (void)puts(json_is_true(json_object_get(archive, "overdue")) ? " old (overdue)." : " old.");
    } else {
        (void)puts("nothing has been archived.");
    }
}

/* Prints the backups and archives of all destinations. A node without a cluster has no such
 * information. */
static void print_backups(const struct cli_survey *survey)
{
    const json_t *last = json_object_get(survey->cluster, "last_backup");
    if (last == NULL || survey->members_count == 0) return;
    const json_t *backups = json_object_get(survey->cluster, "backups");
    if (json_array_size(backups) == 0 && json_is_object(last)) print_backup("", last);
    for (size_t i = 0; i < json_array_size(backups); i++) {
        const json_t *schedule = json_array_get(backups, i);
        print_backup(cli_json_text(schedule, "name"), json_object_get(schedule, "last"));
    }
    const json_t *archives = json_object_get(survey->cluster, "archives");
    for (size_t i = 0; i < json_array_size(archives); i++)
        print_archive(json_array_get(archives, i));
}

/* Returns whether a node that does not respond may have a replica of the group. */
static bool may_have_replica(const struct cli_survey *survey, const char *address, long long id)
{
    bool is_known = false;
    for (size_t i = 0; i < survey->members_count; i++) {
        const json_t *group = cli_find_group(survey->members[i].cluster, id);
        const json_t *voters = json_object_get(group, "voters");
        if (cli_lists(voters, address) || cli_lists(json_object_get(group, "learners"), address) ||
            cli_lists(json_object_get(group, "outgoing"), address))
            return true;
        is_known |= json_array_size(voters) > 0;
    }
    return !is_known && id <= (cli_is_sharded(survey->cluster) ? TABLETS_COUNT : 1);
}

/* Adds the rows and the notes of a member. With zones, the table's last column is the zone. */
static void add_member(struct cli_table *table, struct notes *notes, const struct cli *cli,
                       const struct cli_survey *survey, const struct cli_member *member)
{
    uint32_t row = table->rows_count;
    int64_t group = cli->options->group;
    if (group < 0 || member->status != NULL || may_have_replica(survey, member->address, group))
        add_node(table, notes, member->entry, member->status, group, survey);
    if (cli_is_sharded(survey->cluster) && group < 0)
        cli_table_set_shard(table, row, 1, member->entry);
    if (row < table->rows_count && cli_has_zones(survey->cluster))
        cli_table_set_zone(table, row, table->columns_count - 1, member->entry);
    if (row < table->rows_count && member->lacks_security) cli_table_set(table, row, 2, "open");
    note_readiness(notes, member->address, member->status);
    note_health(notes, member);
    note_other_store(notes, survey, member);
    if (member->denial != NULL) {
        note(notes, "Your credentials do not work for %s: %s.\n", member->address,
             json_string_value(member->denial));
    }
}

/* Returns whether the member has a problem, or anything else that would get a note. */
static bool is_notable(const struct cli_member *member)
{
    size_t i;
    json_t *group;
    json_array_foreach(json_object_get(member->status, "groups"), i, group)
    {
        if (is_diverged(group) || json_object_get(group, "differing") != NULL) return true;
    }
    return cli_has_problem(member) ||
           cli_json_number(json_object_get(member->status, "tentative"), "writes") > 0;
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
            if ((member->status == NULL) != (pass == 1) || !is_notable(member)) continue;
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

/* Prints the status table and the notes below it. Returns the exit code. */
static int print_table(const struct cli *cli, const struct cli_survey *survey)
{
    const json_t *cluster = survey->cluster;
    static const char *const heads[][8] = {
        {"NODE", "ROLE", "STATE", "TERM", "REVISION", "BEHIND", "VERSION"},
        {"NODE", "SHARD", "STATE", "TABLETS", "LEADS", "BEHIND", "VERSION"},
        {"NODE", "GROUP", "ROLE", "TERM", "COMMIT", "APPLIED", "REVISION", "VERSION"}};
    static struct cli_table table;
    bool is_sharded = cli_is_sharded(cluster), is_summary = cli->options->group < 0;
    cli_table_begin(&table, heads[is_summary ? is_sharded : 2], is_summary ? 7 : 8);
    struct notes notes = {};
    if (cli_has_zones(cluster)) cli_table_set(&table, 0, table.columns_count, "ZONE");

    bool is_brief = is_summary && is_sharded && cli_is_large(cluster) && !cli->options->is_all;
    for (size_t i = 0; i < survey->members_count && !is_brief; i++)
        add_member(&table, &notes, cli, survey, &survey->members[i]);
    if (survey->members_count == 0) { /* the node is not in a cluster yet */
        struct trilith_response response;
        enum trilith_status status;
        json_t *root = cli_get_json(cli->client, "/v1/status", &response, &status);
        /* The node's status serves as its member entry too, because it contains the address. */
        if (root != NULL) add_node(&table, &notes, root, root, cli->options->group, survey);
        note_readiness(&notes, cli_json_text(root, "address"), root);
        trilith_response_clear(&response);
        json_decref(root);
    }

    if (cli->options->group >= 0 && table.rows_count == 1) {
        (void)fprintf(stderr, "trilith: status: no node has a replica of group %lld\n",
                      (long long)cli->options->group);
        return TRILITH_NOT_FOUND;
    }

    if (is_brief) {
        print_brief(&table, &notes, cli, survey);
    } else {
        cli_table_print(&table);
        (void)printf("%s", notes.text);
    }

    print_problems(survey, is_brief);
    cli_print_zone_survival(cluster);
    cli_print_replacement(cluster);
    print_backups(survey);
    cli_print_limiting_groups(cluster);
    cli_print_can_lose(cluster);
    return TRILITH_OK;
}

int cli_status(struct cli *cli)
{
    struct cli_survey survey;
    int code = cli_get_cluster(cli, "status", &survey);
    if (code == TRILITH_OK) cli_find_read_only(&survey);
    if (code == TRILITH_OK && cli->format == CLI_FORMAT_JSON) {
        cli_print_json(survey.cluster);
    } else if (code == TRILITH_OK) {
        code = print_table(cli, &survey);
    }
    if (code == TRILITH_OK && find_refusal(&survey) != WRITES_ACCEPTED) code = TRILITH_UNAVAILABLE;
    cli_survey_end(&survey);
    return code;
}
