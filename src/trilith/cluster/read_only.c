/* read_only.c - the verbs `read-only on` and `read-only off`. */

#include <jansson.h>

#include "../common/report.h"
#include "../common/retry.h"
#include "cluster.h"

/* Returns why a member may still accept a tentative write or send one, or NULL. */
static const char *explain_tentative(const struct cli_member *member)
{
    const json_t *groups = json_object_get(member->status, "groups");
    if (groups == NULL) return "does not respond, and may have tentative writes";
    for (size_t i = 0; i < json_array_size(groups); i++) {
        const json_t *group = json_array_get(groups, i);
        bool is_read_only = json_is_string(json_object_get(group, "read_only"));
        if (cli_json_number(group, "group") != 0 && !is_read_only)
            return "has not learned of that, and may accept tentative writes";
    }
    return cli_json_number(json_object_get(member->status, "tentative"), "writes") > 0
               ? "has tentative writes that it has not sent yet"
               : NULL;
}

/* Returns a member that may still change keys although all tablets are read-only, or NULL. */
static const struct cli_member *find_tentative(const struct cli_survey *survey)
{
    const struct cli_member *found = NULL;
    bool is_enabled = false;
    for (size_t i = 0; i < survey->members_count; i++) {
        const struct cli_member *member = &survey->members[i];
        const json_t *tentative = json_object_get(member->status, "tentative");
        is_enabled |= json_is_true(json_object_get(tentative, "enabled")) ||
                      cli_json_number(tentative, "writes") > 0;
        if (found == NULL && explain_tentative(member) != NULL) found = member;
    }
    return is_enabled ? found : NULL;
}

/* Waits until no tentative write can be acknowledged or executed any more. Returns an exit code. */
static int await_tentative(struct cli *cli)
{
    const struct retry retry = retry_begin(cli->timeout_ms);
    for (;;) {
        struct cli_survey survey;
        int code = cli_survey_begin(cli, report_verb(), &survey);
        const struct cli_member *member = code == TRILITH_OK ? find_tentative(&survey) : NULL;
        bool is_repeated = member != NULL && retry_pause(&retry);
        if (member != NULL && !is_repeated) {
            (void)report_error("the tablets are read-only, but %s %s; repeat the command when it "
                               "is back or removed",
                               member->address, explain_tentative(member));
        }
        cli_survey_end(&survey);
        if (!is_repeated)
            return code == TRILITH_OK && member == NULL ? TRILITH_OK : TRILITH_UNKNOWN;
    }
}

static int send_request(const struct cli *cli, bool is_on)
{
    json_t *request = json_pack("{s:b,s:s*}", "read_only", is_on, "message", cli->options->message);
    if (request == NULL || (cli->options->message != NULL && json_object_size(request) < 2)) {
        json_decref(request);
        (void)report_error("--message is not UTF-8");
        return TRILITH_USAGE;
    }

    char *body = json_dumps(request, JSON_COMPACT);
    struct trilith_response response;
    enum trilith_status status = trilith_request(cli->client, "POST", "/v1/cluster/read-only", body,
                                                 strlen(body), cli_json_headers, true, &response);
    free(body);
    json_decref(request);

    if (status == TRILITH_NOT_FOUND) {
        (void)report_error("this node is too old; upgrade all nodes, and run `trilith upgrade "
                           "finish`");
        status = TRILITH_ERROR;
    } else if (status != TRILITH_OK) {
        (void)cli_report(&response, status, report_verb());
        if (status == TRILITH_UNKNOWN)
            (void)report_error("some tablets may have changed; repeat the command");
    }
    trilith_response_clear(&response);
    return (int)status;
}

int cli_read_only(struct cli *cli)
{
    bool is_on = strcmp(cli->args[0], "on") == 0;
    int code = cli_check_endpoints(cli, report_verb());
    if (code == TRILITH_OK) code = send_request(cli, is_on);
    if (code == TRILITH_OK && is_on) code = await_tentative(cli);
    if (code != TRILITH_OK) return code;

    if (cli->format == CLI_FORMAT_JSON) {
        (void)printf("{\"read_only\":%s}\n", is_on ? "true" : "false");
    } else {
        (void)puts(is_on ? "The cluster is read-only." : "The cluster accepts writes.");
    }
    return TRILITH_OK;
}
