/* members.c - members list, add, remove, keep, drain, undrain: the members of the cluster. */

#include <jansson.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "wait.h"

#include "trilith/wire/tablet.h"

#define PATH "/v1/cluster/members"
#define DRAINS_PATH "/v1/cluster/drains"
#define PATH_BYTES_MAX 512u

/* ---- list ---- */

static bool has_role(const json_t *member, const char *role)
{
    return strcmp(cli_json_text(member, "role"), role) == 0;
}

/* Returns the member's role. A member that is to vote is a learner until it really votes. */
static const char *describe_role(const json_t *cluster, const struct cli_member *member)
{
    if (has_role(member->entry, "non_voter")) return "non-voter";
    const json_t *group = document_find_group(cluster, 0);
    bool votes = document_lists(json_object_get(group, "voters"), member->address);
    return has_role(member->entry, "voter") && !votes ? "learner"
                                                      : cli_json_text(member->entry, "role");
}

static void add_member(struct cli_table *table, const json_t *cluster,
                       const struct cli_member *member)
{
    const json_t *entry = member->entry;
    uint32_t row = table->rows_count;
    uint32_t column = 0;
    bool is_live = json_is_true(json_object_get(entry, "live"));
    cli_table_set(table, row, column++, "%s", member->address);
    cli_table_set(table, row, column++, "%s", describe_role(cluster, member));
    cli_table_set(table, row, column++, "%s", is_live ? "yes" : "no");
    cli_table_set(table, row, column++, "%s", cli_json_text(entry, "store_id"));
    cli_table_set(table, row, column++, "%s", cli_json_text(member->status, "version"));
    if (document_is_sharded(cluster)) cli_table_set_shard(table, row, column++, entry);
    if (document_has_zones(cluster)) cli_table_set_zone(table, row, column, entry);
}

/* Returns the position of the member's row in a large cluster: members with problems come first,
 * and the others follow by shard, with the spares last. */
static unsigned long long rank_of(const struct cli_survey *survey, const struct cli_member *member)
{
    unsigned long long shard = cli_json_number(member->entry, "shard");
    if (cli_has_problem(survey, member)) return 0;
    return shard >= 1 && shard <= TABLETS_COUNT ? shard : TABLETS_COUNT + 1;
}

static void print_members(const struct cli_survey *survey)
{
    const json_t *cluster = survey->cluster;
    static const char *const heads[] = {"ADDRESS", "ROLE", "LIVE", "STORE", "VERSION", "SHARD"};
    static struct cli_table table;
    bool is_sharded = document_is_sharded(cluster);
    bool is_large = document_is_large(cluster);
    bool has_non_voters = false;

    cli_table_begin(&table, heads, is_sharded ? 6 : 5);
    if (document_has_zones(cluster)) cli_table_set(&table, 0, table.columns_count, "ZONE");
    for (unsigned long long rank = 0; rank <= TABLETS_COUNT + 1; rank++) {
        for (size_t i = 0; i < survey->members_count; i++) {
            const struct cli_member *member = &survey->members[i];
            if ((is_large ? rank_of(survey, member) : 0) == rank)
                add_member(&table, cluster, member);
            has_non_voters |= has_role(member->entry, "non_voter");
        }
    }
    cli_table_print(&table);
    cli_print_findings(survey, TOPIC_DRAIN);

    if (is_large) {
        (void)printf("\n");
        cli_print_zones(survey);
    }
    if (is_sharded && has_non_voters) {
        (void)printf("ROLE is the role in the membership group. A non-voter there still votes in "
                     "its own tablets.\n");
    }
    cli_print_findings(survey, TOPIC_ZONES);
    cli_print_findings(survey, TOPIC_REPLACEMENT);
}

static int list(struct cli *cli)
{
    struct cli_survey survey;
    int code = cli_get_cluster(cli, "members", &survey);
    if (code == TRILITH_OK && cli->format != CLI_FORMAT_JSON) {
        print_members(&survey);
        cli_print_findings(&survey, TOPIC_TOLERANCE);
    } else if (code == TRILITH_OK) {
        cli_print_json(survey.cluster);
    }
    cli_survey_end(&survey);
    return code;
}

/* ---- the completion of a change ---- */

/* Returns the element with this address in a document's array, or NULL. Of several members with one
 * address, it prefers a member that is not leaving. */
static const json_t *find_address(const json_t *document, const char *array, const char *address)
{
    const json_t *found = NULL;
    size_t i;
    json_t *item;
    json_array_foreach(json_object_get(document, array), i, item)
    {
        if (strcmp(cli_json_text(item, "address"), address) != 0) continue;
        if (found == NULL || has_role(found, "leaving")) found = item;
    }
    return found;
}

/* A voter keeps its vote until the nodes that have joined before its removal can vote. */
static void explain_dead_joiners(struct wait *wait)
{
    const json_t *learners = json_object_get(document_find_group(wait->cluster, 0), "learners");
    size_t i;
    json_t *member;
    json_array_foreach(json_object_get(wait->cluster, "members"), i, member)
    {
        const char *address = cli_json_text(member, "address");
        if (json_is_true(json_object_get(member, "live")) || !has_role(member, "voter") ||
            !document_lists(learners, address))
            continue;
        wait_explain(
            wait, "%s failed before it became a voter. Start it, remove it, or add another node.",
            address);
    }
}

/* A member stays listed until every group has committed a configuration without it. The address is
 * that of the report, because the user may have spelled it differently. */
static enum wait_verdict judge_removal(struct wait *wait, const json_t *report)
{
    const json_t *member = find_address(wait->cluster, "members", cli_json_text(report, "address"));
    if (member == NULL) return WAIT_COMPLETE;
    if (!has_role(member, "leaving")) return WAIT_ADDRESS_IN_USE;
    if (!document_is_sharded(wait->cluster)) explain_dead_joiners(wait);
    return WAIT_PENDING;
}

/* The overview is used because the new node's address need not be reachable from here. */
static enum wait_verdict judge_addition(struct wait *wait, const json_t *report)
{
    const char *address = cli_json_text(report, "address");
    const json_t *member = find_address(wait->cluster, "members", address);
    if (member == NULL || has_role(member, "leaving")) return WAIT_UNDONE;

    struct trilith_response response;
    enum trilith_status status;
    json_t *overview = cli_get_json(wait->client, "/v1/overview", &response, &status);
    trilith_response_clear(&response);
    const json_t *node = find_address(overview, "nodes", address);
    const json_t *own = json_object_get(json_object_get(node, "report"), "status");

    bool is_reachable = json_is_true(json_object_get(node, "reachable"));
    bool is_ready = is_reachable && json_is_true(json_object_get(own, "ready"));
    if (is_reachable && !is_ready) {
        wait_explain(wait, "%s is not ready: %s.", address, cli_json_text(own, "reason"));
    }
    json_decref(overview);

    bool is_live = json_is_true(json_object_get(member, "live"));
    if (!is_live) wait_explain(wait, "%s is down.", address);
    return is_ready && is_live ? WAIT_COMPLETE : WAIT_PENDING;
}

/* A leaving node stays ready, so readiness does not show that the node has its votes back. */
static enum wait_verdict judge_keeping(struct wait *wait, const json_t *report)
{
    const char *address = cli_json_text(report, "address");
    const json_t *member = find_address(wait->cluster, "members", address);
    enum wait_verdict verdict = judge_addition(wait, report);
    if (verdict != WAIT_COMPLETE) return verdict;

    int groups_count = document_is_sharded(wait->cluster) ? 1 : 2;
    for (int id = 0; id < groups_count && has_role(member, "voter"); id++) {
        const json_t *voters = json_object_get(document_find_group(wait->cluster, id), "voters");
        if (!document_lists(voters, address)) return WAIT_PENDING;
    }
    return wait_is_settled(wait) ? WAIT_COMPLETE : WAIT_PENDING;
}

/* All members have to know of a drain, because any of them might hand a group to the node. */
static enum wait_verdict judge_drain(struct wait *wait, const json_t *report)
{
    const char *address = cli_json_text(report, "address");
    const json_t *member = find_address(wait->cluster, "members", address);
    if (!json_is_true(json_object_get(member, "drained"))) return WAIT_UNDONE;
    if (!json_is_true(json_object_get(member, "drain_complete"))) {
        wait_explain(wait,
                     "%s may still lead, because no other node has taken over all its groups.",
                     address);
        return WAIT_PENDING;
    }
    return json_is_true(json_object_get(wait->cluster, "placement_applied")) ? WAIT_COMPLETE
                                                                             : WAIT_PENDING;
}

static enum wait_verdict judge_undrain(struct wait *wait, const json_t *report)
{
    const json_t *member = find_address(wait->cluster, "members", cli_json_text(report, "address"));
    if (member == NULL || json_is_true(json_object_get(member, "drained"))) return WAIT_UNDONE;
    return json_is_true(json_object_get(wait->cluster, "placement_applied")) ? WAIT_COMPLETE
                                                                             : WAIT_PENDING;
}

/* ---- add, remove, keep, drain, undrain ---- */

struct change {
    const char *verb;
    const char *method;
    const char *participle;
    wait_judge judge;
    const char *result; /* the sentence after the wait, without the address */
};

static const struct change addition = {"members add", "POST", "added", judge_addition,
                                       "is a member, and is ready"};
static const struct change removal = {"members remove", "DELETE", "removed", judge_removal,
                                      "has been removed, and may be turned off"};
static const struct change keeping = {"members keep", "PUT", "kept", judge_keeping,
                                      "remains a member, and is ready"};
static const struct change drain = {"members drain", "PUT", "drained", judge_drain,
                                    "is drained, and leads nothing"};
static const struct change undrain = {"members undrain", "DELETE", "undrained", judge_undrain,
                                      "may lead again"};

static void print_change(const struct cli *cli, const json_t *root, const char *verb)
{
    const char *refused = json_string_value(json_object_get(root, "refused"));
    if (refused != NULL) {
        (void)printf("Would be refused: %s (%s).\n", cli_json_text(root, "reason"), refused);
    } else if (!json_is_true(json_object_get(root, "changed"))) {
        (void)printf("Nothing to do.\n");
    } else {
        (void)printf("%s %s %s, epoch %lld.\n", cli_json_text(root, "address"),
                     cli->options->is_dry_run ? "would be" : "is being", verb,
                     cli_json_integer(root, "epoch"));
    }
    (void)printf("Can lose %lld now, %lld afterwards; about %lld bytes to move.\n",
                 cli_json_integer(root, "can_lose_before"),
                 cli_json_integer(root, "can_lose_after"), cli_json_integer(root, "bytes_to_move"));
    cli_print_plan_zones(root);
}

/* Requests the change, and returns its report. Returns NULL after reporting an error; *out_code is
 * then the exit code. */
static json_t *ask(const struct wait *wait, const char *method, const char *path, const char *body,
                   int *out_code)
{
    const char *address = wait->cli->args[1];
    struct trilith_response response;
    enum trilith_status status =
        trilith_request(wait->cli->client, method, path, body, body != NULL ? strlen(body) : 0,
                        body != NULL ? cli_json_headers : NULL, true, &response);

    /* An unknown address may be mistyped, so it counts as removed only if it was listed just now.
     * That happens if a response was lost, or an earlier removal has ended meanwhile. */
    bool is_unknown = response.http_status == 404 && strcmp(response.code, "unknown_member") == 0;
    json_t *report = NULL;
    if (is_unknown && find_address(wait->cluster, "members", address) != NULL) {
        json_int_t epoch = cli_json_integer(wait->cluster, "placement_epoch") + 1;
        report = json_pack("{s:s, s:b, s:I}", "address", address, "changed", false, "epoch", epoch);
        if (report == NULL) abort();
    } else {
        report = cli_parse_or_report(&response, status, address, out_code);
    }
    trilith_response_clear(&response);
    return report;
}

static int execute(struct cli *cli, const struct change *change, const char *path, const char *body)
{
    struct wait wait;
    int code = wait_begin(cli, change->verb, &wait);
    json_t *report = code == TRILITH_OK ? ask(&wait, change->method, path, body, &code) : NULL;

    if (report != NULL && wait_is_wanted(cli)) {
        char sentence[PATH_BYTES_MAX];
        (void)snprintf(sentence, sizeof sentence, "%s %s.", cli_json_text(report, "address"),
                       change->result);
        code = wait_for_change(&wait, report, change->judge, sentence);
    } else if (report != NULL && cli->format == CLI_FORMAT_JSON) {
        cli_print_json(report);
    } else if (report != NULL) {
        print_change(cli, report, change->participle);
        cli_print_plan_quorum(cli, report);
    }

    wait_end(&wait);
    if (cli_is_refused(report)) code = TRILITH_ERROR;
    json_decref(report);
    return code;
}

/* Builds the request path for a member. Returns false if the address would need URL escapes, which
 * no valid address does. */
static bool make_path(const struct cli *cli, const char *base, const char *address,
                      char out_path[PATH_BYTES_MAX])
{
    int length = snprintf(out_path, PATH_BYTES_MAX, "%s%s%s%s", base, address[0] != '\0' ? "/" : "",
                          address, cli->options->is_dry_run ? "?dry_run=1" : "");
    return length > 0 && (size_t)length < PATH_BYTES_MAX && strpbrk(address, "?#% ") == NULL;
}

static int wrong_address(const char *address)
{
    (void)fprintf(stderr, "trilith: \"%s\" is not a HOST:PORT\n", address);
    return TRILITH_USAGE;
}

static int add(struct cli *cli)
{
    char path[PATH_BYTES_MAX];
    json_t *root = json_pack("{s:s}", "address", cli->args[1]);
    char *body = root != NULL ? json_dumps(root, JSON_COMPACT) : NULL;
    json_decref(root);
    if (body == NULL || !make_path(cli, PATH, "", path)) {
        free(body);
        return wrong_address(cli->args[1]);
    }
    int code = execute(cli, &addition, path, body);
    free(body);
    return code;
}

static int change_member(struct cli *cli, const char *base, const struct change *change)
{
    char path[PATH_BYTES_MAX];
    if (!make_path(cli, base, cli->args[1], path)) {
        return wrong_address(cli->args[1]);
    }
    return execute(cli, change, path, NULL);
}

static int pause_replacement(struct cli *cli)
{
    char body[48];
    (void)snprintf(body, sizeof body, "{\"seconds\":%u}", cli->options->members.pause_s);
    struct trilith_response response;
    enum trilith_status status =
        trilith_request(cli->client, "POST", "/v1/cluster/pause-replacement", body, strlen(body),
                        cli_json_headers, true, &response);

    int code;
    json_t *root = cli_parse_or_report(&response, status, cli->args[0], &code);
    if (root != NULL && cli->format == CLI_FORMAT_JSON) {
        cli_print_json(root);
    } else if (root != NULL && cli->options->members.pause_s == 0) {
        (void)puts("Dead members are replaced again.");
    } else if (root != NULL) {
        (void)printf("No dead member is replaced for %u s.\n", cli->options->members.pause_s);
    }

    json_decref(root);
    trilith_response_clear(&response);
    return code;
}

int cli_members(struct cli *cli)
{
    const char *action = cli->args_count > 0 ? cli->args[0] : "list";
    if (strcmp(action, "list") == 0) return list(cli);
    if (strcmp(action, "pause-replacement") == 0 && !cli->options->members.has_pause) {
        (void)fputs("trilith: members pause-replacement needs --for, such as --for 2h\n", stderr);
        return TRILITH_USAGE;
    }
    if (cli_check_endpoints(cli, "members") != TRILITH_OK) return TRILITH_ERROR;
    if (strcmp(action, "add") == 0) return add(cli);
    if (strcmp(action, "pause-replacement") == 0) return pause_replacement(cli);
    if (strcmp(action, "drain") == 0) return change_member(cli, DRAINS_PATH, &drain);
    if (strcmp(action, "undrain") == 0) return change_member(cli, DRAINS_PATH, &undrain);
    return change_member(cli, PATH, strcmp(action, "remove") == 0 ? &removal : &keeping);
}
