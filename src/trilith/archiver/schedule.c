/* schedule.c - archive record and archive forget, which change the schedules in the cluster. */

#include <jansson.h>
#include <stdlib.h>

#include "../common/report.h"
#include "writer.h"
#include "trilith/wire/schedule.h"

static bool is_action(const struct cli *cli, const char *action)
{
    return strcmp(cli->args[0], action) == 0;
}

/* Adds the schedule's name to the body of the request. Returns what is wrong, or NULL. */
static const char *put_name(json_t *body, const struct cli *cli)
{
    const char *name = cli->options->schedule.name;
    if (is_action(cli, "forget") && cli->args_count > 1) name = cli->args[1];
    if (name == NULL)
        return cli->options->schedule.is_log ? "the name of the destination is missing" : NULL;
    if (!schedule_name_is_valid(bytes_of(name)))
        return "the name must have 1 to 400 printable ASCII characters";
    cli_json_put(body, "name", json_string(name));
    return NULL;
}

/* Fills in the body of the request. Returns what is wrong with the arguments, or NULL. */
static const char *describe_request(json_t *body, const struct cli *cli)
{
    const struct cli_schedule *options = &cli->options->schedule;
    if (is_action(cli, "record")) {
        json_t *text = json_string(cli->args[1]);
        if (text == NULL) return "the argument must be text in UTF-8";
        cli_json_put(body, "destination", text);
        cli_json_put(body, "bytes", json_integer(options->bytes));
        cli_json_put(body, "duration", json_integer(options->duration_s));
    }
    if (options->is_log) cli_json_put(body, "archive", json_true());
    if (options->interval_s != 0) cli_json_put(body, "interval", json_integer(options->interval_s));
    return put_name(body, cli);
}

enum trilith_status schedule_post(const struct cli *cli, const char *action, const json_t *body,
                                  struct trilith_response *out_response)
{
    char path[32];
    (void)snprintf(path, sizeof path, "/v1/schedule/%s", action);
    char *text = json_dumps(body, JSON_COMPACT);
    TL_ASSERT(text != NULL);
    enum trilith_status status = trilith_request(cli->client, "POST", path, text, strlen(text),
                                                 cli_json_headers, true, out_response);
    free(text);
    return status;
}

int cli_schedule(struct cli *cli)
{
    json_t *body = json_object();
    const char *mistake = describe_request(body, cli);
    if (mistake != NULL) {
        json_decref(body);
        return report_exit(TRILITH_USAGE, "%s", mistake);
    }

    struct trilith_response response;
    enum trilith_status status = schedule_post(cli, cli->args[0], body, &response);
    json_decref(body);

    json_t *root = NULL;
    int code = status == TRILITH_OK ? TRILITH_OK : cli_report(&response, status, "archive");
    if (code == TRILITH_OK) root = cli_parse_json(&response);
    if (root != NULL && cli->format == CLI_FORMAT_JSON) cli_print_json(root);

    json_decref(root);
    trilith_response_clear(&response);
    return code;
}
