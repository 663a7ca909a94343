/* leader.c - leader transfer: moves the leadership of groups. */

#include <jansson.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "../common/report.h"
#include "cluster.h"

#define PATH "/v1/cluster/leader"

static void print_transfer(const struct cli *cli, long long group, const json_t *root)
{
    const char *refused = json_string_value(json_object_get(root, "refused"));
    if (refused != NULL) {
        (void)printf("Group %lld: would be refused: %s (%s).\n", group,
                     cli_json_text(root, "reason"), refused);
    } else if (!json_is_true(json_object_get(root, "changed"))) {
        (void)printf("Group %lld: %s leads already.\n", group, cli_json_text(root, "leader"));
    } else {
        (void)printf("Group %lld: %s %s, previously %s.\n", group, cli_json_text(root, "leader"),
                     cli->options->is_dry_run ? "would lead" : "leads",
                     cli_json_text(root, "from"));
    }
}

static char *make_body(const char *address, long long group)
{
    json_t *root = json_pack("{s:I, s:s*}", "group", (json_int_t)group, "address", address);
    char *body = root != NULL ? json_dumps(root, JSON_COMPACT) : NULL;
    json_decref(root);
    return body;
}

/* Requests a leadership transfer, and returns the response's JSON. Returns NULL after reporting an
 * error; *out_code is then the exit code. */
static json_t *ask(struct cli *cli, long long group, const char *address, bool is_dry_run,
                   int *out_code)
{
    char *body = make_body(address, group);
    if (body == NULL) {
        (void)fprintf(stderr, "trilith: \"%s\" is not a HOST:PORT\n", address);
        *out_code = TRILITH_USAGE;
        return NULL;
    }

    struct trilith_response response;
    enum trilith_status status =
        trilith_request(cli->client, "POST", is_dry_run ? PATH "?dry_run=1" : PATH, body,
                        strlen(body), cli_json_headers, !is_dry_run, &response);
    free(body);

    json_t *root = cli_parse_or_report(&response, status, "leader", out_code);
    if (root != NULL && address == NULL && cli->options->group > 0) {
        cli_stay_at_node(cli, &response); /* Another node may have no replica of the group. */
    }
    trilith_response_clear(&response);
    return root;
}

/* Finds the best successor with a dry run, and returns JSON with a field `leader`. The real request
 * then names that node, so a retry after a lost response has no further effect. A retried request
 * without a name would move the leadership again. */
static json_t *find_successor(struct cli *cli, long long group, int *out_code)
{
    json_t *root = ask(cli, group, NULL, true, out_code);
    const char *refused = json_string_value(json_object_get(root, "refused"));
    if (refused != NULL) {
        (void)report_error("%s (%s)", cli_json_text(root, "reason"), refused);
    } else if (root != NULL && !json_is_string(json_object_get(root, "leader"))) {
        (void)report_error("the response names no successor");
    } else {
        return root;
    }
    *out_code = TRILITH_ERROR;
    json_decref(root);
    return NULL;
}

/* Transfers one group. Sets *is_temporary if its preferred leader will take it back. */
static int transfer(struct cli *cli, long long group, bool *is_temporary)
{
    const char *address = cli->args_count > 1 ? cli->args[1] : NULL;
    int code = TRILITH_OK;
    json_t *successor = NULL;
    if (address == NULL && !cli->options->is_dry_run) {
        successor = find_successor(cli, group, &code);
        if (successor == NULL) return code;
        address = cli_json_text(successor, "leader");
    }

    json_t *root = ask(cli, group, address, cli->options->is_dry_run, &code);
    if (root != NULL && cli->format != CLI_FORMAT_JSON) {
        print_transfer(cli, group, root);
        *is_temporary |= json_is_string(json_object_get(root, "returns_to"));
    } else if (root != NULL) {
        cli_print_json(root);
    }
    if (cli_is_refused(root)) code = TRILITH_ERROR;

    json_decref(successor);
    json_decref(root);
    return code;
}

/* Transfers all groups one after the other, because each has its own leader. */
static int transfer_all(struct cli *cli, bool *is_temporary)
{
    struct trilith_response response;
    enum trilith_status status =
        trilith_request(cli->client, "GET", "/v1/cluster", NULL, 0, NULL, false, &response);
    int code = TRILITH_OK;
    json_t *cluster = cli_parse_or_report(&response, status, "leader", &code);
    if (cluster != NULL && json_array_size(json_object_get(cluster, "groups")) == 0) {
        code = report_exit(TRILITH_UNAVAILABLE, "there is no cluster yet");
    } else if (document_is_sharded(cluster) && cli->args_count <= 1) {
        cli_stay_at_node(cli, &response); /* Another node has replicas of other groups. */
    }
    trilith_response_clear(&response);

    size_t i;
    json_t *group;
    json_array_foreach(json_object_get(cluster, "groups"), i, group)
    {
        int next = transfer(cli, (long long)json_integer_value(json_object_get(group, "group")),
                            is_temporary);
        if (code == TRILITH_OK) code = next;
    }
    json_decref(cluster);
    return code;
}

/* Connects to the next leader: in a sharded cluster a node knows only the groups of which it has a
 * replica, and the next leader has one of each group that it can lead. *out_client stays NULL if
 * the endpoints have to be asked instead. */
static int connect_successor(struct cli *cli, const char *address,
                             struct trilith_client **out_client)
{
    struct cli_survey survey;
    int code = cli_survey_begin(cli, "leader", &survey);
    const struct cli_member *member = cli_survey_find(&survey, address);
    if (document_is_sharded(survey.cluster) && member != NULL && member->status != NULL) {
        *out_client = cli_connect_member(cli, member, cli->timeout_ms);
    }
    cli_survey_end(&survey);
    return code;
}

int cli_leader(struct cli *cli)
{
    struct trilith_client *client = NULL;
    int code = cli->args_count > 1 ? connect_successor(cli, cli->args[1], &client)
                                   : cli_check_endpoints(cli, "leader");
    if (code != TRILITH_OK) return code;
    struct cli asking = *cli;
    if (client != NULL) asking.client = client;

    bool is_temporary = false;
    code = cli->options->group >= 0
               ? transfer(&asking, (long long)cli->options->group, &is_temporary)
               : transfer_all(&asking, &is_temporary);
    if (is_temporary) {
        (void)puts("Tablets soon return to their preferred leader. To keep the leadership away "
                   "from a node, use `trilith members drain`.");
    }

    trilith_client_destroy(client);
    cli_stay_at_node(cli, NULL);
    return code;
}
