/* reshard.c - the verb reshard: changes the number of shards, and waits until that is done. */

#include <jansson.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "../common/report.h"
#include "wait.h"

#include "trilith/base/decimal.h"
#include "trilith/wire/tablet.h"

#define PATH "/v1/cluster/reshard"

/* Parses a number of shards. Returns 0 if the text is not a valid number. */
static unsigned long parse_count(const char *text)
{
    uint64_t count;
    return parse_u64_between(bytes_of(text), 1, TABLETS_COUNT, &count) ? count : 0;
}

/* Sends the reshard request, and returns the node's report. Returns NULL after reporting an error;
 * *out_code is then the exit code. */
static json_t *ask(struct cli *cli, unsigned long count, int *out_code)
{
    char body[64];
    (void)snprintf(body, sizeof body, "{\"shards\":%lu}", count);
    struct trilith_response response;
    enum trilith_status status =
        trilith_request(cli->client, "POST", cli->options->is_dry_run ? PATH "?dry_run=1" : PATH,
                        body, strlen(body), cli_json_headers, !cli->options->is_dry_run, &response);

    json_t *report = cli_parse_or_report(&response, status, "reshard", out_code);
    trilith_response_clear(&response);
    return report;
}

static enum wait_verdict judge_reshard(struct wait *wait, const json_t *report)
{
    if (!wait_is_settled(wait)) return WAIT_PENDING;
    size_t count = json_array_size(json_object_get(wait->cluster, "shards"));
    return count == cli_json_number(report, "shards") ? WAIT_COMPLETE : WAIT_UNDONE;
}

static void print_plan(const struct cli *cli, const json_t *report, unsigned long count)
{
    const char *refused = json_string_value(json_object_get(report, "refused"));
    if (refused != NULL) {
        (void)printf("Would be refused: %s (%s).\n", cli_json_text(report, "reason"), refused);
    } else if (!json_is_true(json_object_get(report, "changed"))) {
        (void)printf("Nothing to do.\n");
    } else {
        (void)printf("%s %lu shard%s; about %lld bytes to move.\n",
                     cli->options->is_dry_run ? "Would make" : "Making", count,
                     count == 1 ? "" : "s", cli_json_integer(report, "bytes_to_move"));
    }
    if (refused == NULL && TABLETS_COUNT % count != 0) {
        unsigned long most = TABLETS_COUNT / count + 1;
        (void)printf("%lu does not divide the %u tablets. The fullest shards have %lu of them "
                     "instead of %lu, and limit the cluster.\n",
                     count, TABLETS_COUNT, most, most - 1);
    }
    cli_print_plan_zones(report);
}

int cli_reshard(struct cli *cli)
{
    unsigned long count = parse_count(cli->args[0]);
    if (count == 0) {
        return report_exit(TRILITH_USAGE, "the number of shards must be from 1 to %u, not \"%s\"",
                           TABLETS_COUNT, cli->args[0]);
    }

    int code = cli_check_endpoints(cli, "reshard");
    if (code != TRILITH_OK) return code;
    struct wait wait;
    code = wait_begin(cli, "reshard", &wait);
    json_t *report = code == TRILITH_OK ? ask(cli, count, &code) : NULL;

    if (report != NULL && wait_is_wanted(cli)) {
        char sentence[64];
        (void)snprintf(sentence, sizeof sentence, "The cluster has %lu shard%s.", count,
                       count == 1 ? "" : "s");
        code = wait_for_change(&wait, report, judge_reshard, sentence);
    } else if (report != NULL && cli->format == CLI_FORMAT_JSON) {
        cli_print_json(report);
    } else if (report != NULL) {
        print_plan(cli, report, count);
        cli_print_plan_quorum(cli, report);
    }

    wait_end(&wait);
    if (cli_is_refused(report)) code = TRILITH_ERROR;
    json_decref(report);
    return code;
}
