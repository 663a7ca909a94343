/* members.c - members list, add, remove, keep: the members of the cluster. */

#include <jansson.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "cluster.h"

#define PATH "/v1/cluster/members"
#define PATH_BYTES_MAX 512u

/* ---- list ---- */

static void print_members(const struct cli_survey *survey)
{
    const json_t *cluster = survey->cluster;
    static const char *const heads[] = {"ADDRESS", "ROLE", "LIVE", "STORE", "VERSION", "SHARD"};
    static struct cli_table table;
    bool is_sharded = cli_is_sharded(cluster);
    cli_table_begin(&table, heads, is_sharded ? 6 : 5);
    for (size_t i = 0; i < survey->members_count; i++) {
        const json_t *member = survey->members[i].entry;
        uint32_t row = table.rows_count;
        bool is_live = json_is_true(json_object_get(member, "live"));
        cli_table_set(&table, row, 0, "%s", cli_json_text(member, "address"));
        cli_table_set(&table, row, 1, "%s", cli_json_text(member, "role"));
        cli_table_set(&table, row, 2, "%s", is_live ? "yes" : "no");
        cli_table_set(&table, row, 3, "%s", cli_json_text(member, "store_id"));
        cli_table_set(&table, row, 4, "%s", cli_json_text(survey->members[i].status, "version"));
        if (is_sharded) cli_table_set_shard(&table, row, 5, member);
    }
    cli_table_print(&table);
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

int cli_members(struct cli *cli)
{
    const char *action = cli->args_count > 0 ? cli->args[0] : "list";
    if (strcmp(action, "list") == 0) return list(cli);
    if (cli_check_endpoints(cli, "members") != TRILITH_OK) return TRILITH_ERROR;
    if (strcmp(action, "add") == 0) return add(cli);
    return strcmp(action, "remove") == 0 ? change_member(cli, "DELETE", "removed")
                                         : change_member(cli, "PUT", "kept");
}
