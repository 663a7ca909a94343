/* events.c - the verb events: lists what has happened in the cluster. */

#include <inttypes.h>
#include <jansson.h>
#include <stdio.h>

#include "../common/report.h"
#include "cluster.h"

#define UNREACHABLE_NAMED_MAX 5u
#define LIMIT_DEFAULT 100u
#define LIMIT_MAX 1000u /* The nodes return no more events than this. */

/* Prints the events as a table. Their texts are too long and too many for a struct cli_table. */
static void print_events(const json_t *events)
{
    (void)printf("%-24s  %-7s  %s\n", "TIME", "LEVEL", "EVENT");
    size_t i;
    json_t *event;
    json_array_foreach(events, i, event)
    {
        (void)printf("%-24.24s  %-7.7s  %s\n", cli_json_text(event, "time"),
                     cli_json_text(event, "level"), cli_json_text(event, "text"));
    }
}

static void warn_of_unreachable(const json_t *addresses)
{
    (void)fflush(stdout); /* The warnings follow the table, and main() reports a failure. */
    if (json_array_size(addresses) > UNREACHABLE_NAMED_MAX) {
        (void)report_error("the events of %zu members may be missing, because they are "
                           "unreachable",
                           json_array_size(addresses));
        return;
    }
    size_t i;
    json_t *address;
    json_array_foreach(addresses, i, address)
    {
        (void)fprintf(
            stderr, "trilith: events: the events of %s may be missing, because it is unreachable\n",
            json_is_string(address) ? json_string_value(address) : "a member");
    }
}

int cli_events(struct cli *cli)
{
    if (cli_check_endpoints(cli, "events") != TRILITH_OK) return TRILITH_ERROR;

    uint64_t limit = cli->options->limit == 0 ? LIMIT_DEFAULT : cli->options->limit;
    char path[64];
    (void)snprintf(path, sizeof path, "/v1/events?limit=%" PRIu64,
                   limit < LIMIT_MAX ? limit : LIMIT_MAX);
    struct trilith_response response;
    enum trilith_status status;
    json_t *root = cli_get_json(cli->client, path, &response, &status);
    int code = root != NULL ? TRILITH_OK : cli_report(&response, status, "events");
    trilith_response_clear(&response);

    if (root != NULL && cli->format == CLI_FORMAT_JSON) {
        cli_print_json(root);
    } else if (root != NULL) {
        print_events(json_object_get(root, "events"));
        warn_of_unreachable(json_object_get(root, "unreachable"));
    }
    json_decref(root);
    return code;
}
