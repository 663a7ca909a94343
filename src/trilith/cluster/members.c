/* members.c - members list, add, remove, keep: the members of the cluster. */

#include <jansson.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "cluster.h"

#include "trilith/wire/tablet.h"

#define PATH "/v1/cluster/members"
#define PATH_BYTES_MAX 512u

/* ---- list ---- */

static bool is_non_voter(const json_t *member)
{
    return strcmp(cli_json_text(member, "role"), "non_voter") == 0;
}

static void add_member(struct cli_table *table, const json_t *cluster,
                       const struct cli_member *member)
{
    const json_t *entry = member->entry;
    uint32_t row = table->rows_count;
    uint32_t column = 0;
    bool is_live = json_is_true(json_object_get(entry, "live"));
    cli_table_set(table, row, column++, "%s", member->address);
    cli_table_set(table, row, column++, "%s",
                  is_non_voter(entry) ? "non-voter" : cli_json_text(entry, "role"));
    cli_table_set(table, row, column++, "%s", is_live ? "yes" : "no");
    cli_table_set(table, row, column++, "%s", cli_json_text(entry, "store_id"));
    cli_table_set(table, row, column++, "%s", cli_json_text(member->status, "version"));
    if (cli_is_sharded(cluster)) cli_table_set_shard(table, row, column++, entry);
    if (cli_has_zones(cluster)) cli_table_set_zone(table, row, column, entry);
}

/* Returns the position of the member's row in a large cluster: members with problems come first,
 * and the others follow by shard, with the spares last. */
static unsigned long long rank_of(const struct cli_member *member)
{
    unsigned long long shard = cli_json_number(member->entry, "shard");
    if (cli_has_problem(member)) return 0;
    return shard >= 1 && shard <= TABLETS_COUNT ? shard : TABLETS_COUNT + 1;
}

static void print_members(const struct cli_survey *survey)
{
    const json_t *cluster = survey->cluster;
    static const char *const heads[] = {"ADDRESS", "ROLE", "LIVE", "STORE", "VERSION", "SHARD"};
    static struct cli_table table;
    bool is_sharded = cli_is_sharded(cluster);
    bool is_large = cli_is_large(cluster);
    bool has_non_voters = false;

    cli_table_begin(&table, heads, is_sharded ? 6 : 5);
    if (cli_has_zones(cluster)) cli_table_set(&table, 0, table.columns_count, "ZONE");
    for (unsigned long long rank = 0; rank <= TABLETS_COUNT + 1; rank++) {
        for (size_t i = 0; i < survey->members_count; i++) {
            const struct cli_member *member = &survey->members[i];
            if ((is_large ? rank_of(member) : 0) == rank) add_member(&table, cluster, member);
            has_non_voters |= is_non_voter(member->entry);
        }
    }
    cli_table_print(&table);

    if (is_large) {
        (void)printf("\n");
        cli_print_zones(survey);
    }
    if (is_sharded && has_non_voters) {
        (void)printf("ROLE refers to the membership group. Non-voters vote in their tablets.\n");
    }
    cli_print_zone_survival(cluster);
    cli_print_replacement(cluster);
}

static int list(struct cli *cli)
{
    struct cli_survey survey;
    int code = cli_get_cluster(cli, "members", &survey);
    if (code == TRILITH_OK && cli->format != CLI_FORMAT_JSON) {
        print_members(&survey);
        cli_print_can_lose(survey.cluster);
    } else if (code == TRILITH_OK) {
        cli_print_json(survey.cluster);
    }
    cli_survey_end(&survey);
    return code;
}

/* ---- add, remove, keep ---- */

static void print_change(const struct cli *cli, const json_t *root, const char *verb)
{
    const char *refused = json_string_value(json_object_get(root, "refused"));
    if (refused != NULL) {
        (void)printf("Would be refused: %s (%s).\n", cli_json_text(root, "reason"), refused);
    } else if (!json_is_true(json_object_get(root, "changed"))) {
        (void)printf("Nothing to do.\n");
    } else {
        (void)printf("%s %s %s, epoch %lld.\n", cli_json_text(root, "address"),
                     cli->is_dry_run ? "would be" : "is being", verb,
                     cli_json_integer(root, "epoch"));
    }
    (void)printf("Can lose %lld now, %lld afterwards; about %lld bytes to move.\n",
                 cli_json_integer(root, "can_lose_before"),
                 cli_json_integer(root, "can_lose_after"), cli_json_integer(root, "bytes_to_move"));
    cli_print_plan_zones(root);
}

static int finish(const struct cli *cli, enum trilith_status status,
                  struct trilith_response *response, const char *verb)
{
    int code = TRILITH_OK;
    json_t *root = NULL;
    if (status != TRILITH_OK) {
        code = cli_report(response, status, cli->args[1]);
    } else if ((root = cli_parse_json(response)) == NULL) {
        (void)fprintf(stderr, "trilith: %s: the response is not JSON\n", cli->args[1]);
        code = TRILITH_ERROR;
    } else if (cli->format == CLI_FORMAT_JSON) {
        cli_print_json(root);
    } else {
        print_change(cli, root, verb);
    }
    if (cli_is_refused(root)) code = TRILITH_ERROR;
    json_decref(root);
    trilith_response_clear(response);
    return code;
}

/* Builds the request path for a member. Returns false if the address would need URL escapes, which
 * no valid address does. */
static bool make_path(const struct cli *cli, const char *address, char out_path[PATH_BYTES_MAX])
{
    int length = snprintf(out_path, PATH_BYTES_MAX, PATH "%s%s%s", address[0] != '\0' ? "/" : "",
                          address, cli->is_dry_run ? "?dry_run=1" : "");
    return length > 0 && (size_t)length < PATH_BYTES_MAX && strpbrk(address, "?#% ") == NULL;
}

static int wrong_address(const char *address)
{
    (void)fprintf(stderr, "trilith: \"%s\" is not a HOST:PORT\n", address);
    return TRILITH_USAGE;
}

static int add(struct cli *cli)
{
    static const struct trilith_header headers[] = {{"Content-Type", "application/json"},
                                                    {NULL, NULL}};
    char path[PATH_BYTES_MAX];
    json_t *root = json_pack("{s:s}", "address", cli->args[1]);
    char *body = root != NULL ? json_dumps(root, JSON_COMPACT) : NULL;
    json_decref(root);
    if (body == NULL || !make_path(cli, "", path)) {
        free(body);
        return wrong_address(cli->args[1]);
    }
    struct trilith_response response;
    enum trilith_status status =
        trilith_request(cli->client, "POST", path, body, strlen(body), headers, true, &response);
    free(body);
    return finish(cli, status, &response, "added");
}

static int change_member(struct cli *cli, const char *method, const char *verb)
{
    char path[PATH_BYTES_MAX];
    if (!make_path(cli, cli->args[1], path)) {
        return wrong_address(cli->args[1]);
    }
    struct trilith_response response;
    enum trilith_status status =
        trilith_request(cli->client, method, path, NULL, 0, NULL, true, &response);
    return finish(cli, status, &response, verb);
}

static int pause_replacement(struct cli *cli)
{
    static const struct trilith_header headers[] = {{"Content-Type", "application/json"},
                                                    {NULL, NULL}};
    char body[48];
    (void)snprintf(body, sizeof body, "{\"seconds\":%llu}", (unsigned long long)cli->pause_s);
    struct trilith_response response;
    enum trilith_status status =
        trilith_request(cli->client, "POST", "/v1/cluster/pause-replacement", body, strlen(body),
                        headers, true, &response);

    json_t *root = status == TRILITH_OK ? cli_parse_json(&response) : NULL;
    int code = status == TRILITH_OK ? TRILITH_OK : cli_report(&response, status, cli->args[0]);
    if (root != NULL && cli->format == CLI_FORMAT_JSON) {
        cli_print_json(root);
    } else if (status == TRILITH_OK && cli->pause_s == 0) {
        (void)puts("Dead members are replaced again.");
    } else if (status == TRILITH_OK) {
        (void)printf("No dead member is replaced for %llu s.\n", (unsigned long long)cli->pause_s);
    }

    json_decref(root);
    trilith_response_clear(&response);
    return code;
}

int cli_members(struct cli *cli)
{
    const char *action = cli->args_count > 0 ? cli->args[0] : "list";
    if (strcmp(action, "list") == 0) return list(cli);
    if (strcmp(action, "pause-replacement") == 0 && !cli->has_pause) {
        (void)fputs("trilith: members pause-replacement needs --for, such as --for 2h\n", stderr);
        return TRILITH_USAGE;
    }
    if (cli_check_endpoints(cli, "members") != TRILITH_OK) return TRILITH_ERROR;
    if (strcmp(action, "add") == 0) return add(cli);
    if (strcmp(action, "pause-replacement") == 0) return pause_replacement(cli);
    return strcmp(action, "remove") == 0 ? change_member(cli, "DELETE", "removed")
                                         : change_member(cli, "PUT", "kept");
}
