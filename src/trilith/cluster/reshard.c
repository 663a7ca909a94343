/* reshard.c - the verb reshard: changes the number of shards, and waits until that is done. */

#include <errno.h>
#include <jansson.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#include "cluster.h"
#include "../common/progress.h"

#include "trilith/wire/tablet.h"

#define PATH "/v1/cluster/reshard"
#define POLL_MS 200u
/* The fixed cost of creating a replica, expressed in bytes for the progress bar. */
#define REPLICA_BYTES (1024u * 1024u)

/* Parses a number of shards. Returns 0 if the text is not a valid number. */
static unsigned long parse_count(const char *text)
{
    char *end;
    errno = 0;
    unsigned long count = strtoul(text, &end, 10);
    bool is_valid = errno == 0 && *end == '\0' && text[0] >= '0' && text[0] <= '9';
    return is_valid && count <= TABLETS_COUNT ? count : 0;
}

/* Sends the reshard request, and returns the node's report. Returns NULL after reporting an error;
 * *out_code is then the exit code. */
static json_t *ask(struct cli *cli, unsigned long count, int *out_code)
{
    static const struct trilith_header headers[] = {{"Content-Type", "application/json"},
                                                    {NULL, NULL}};
    char body[64];
    (void)snprintf(body, sizeof body, "{\"shards\":%lu}", count);
    struct trilith_response response;
    enum trilith_status status =
        trilith_request(cli->client, "POST", cli->is_dry_run ? PATH "?dry_run=1" : PATH, body,
                        strlen(body), headers, !cli->is_dry_run, &response);

    json_t *report = NULL;
    *out_code = TRILITH_OK;
    if (status != TRILITH_OK) {
        *out_code = cli_report(&response, status, "reshard");
    } else if ((report = json_loads((const char *)response.body, 0, NULL)) == NULL) {
        (void)fprintf(stderr, "trilith: reshard: the response is not JSON\n");
        *out_code = TRILITH_ERROR;
    }
    trilith_response_clear(&response);
    return report;
}

/* ---- waiting for completion ---- */

struct remaining {
    unsigned long long replicas_count; /* the replicas that remain to be filled */
    unsigned long long bytes;
    bool is_done;
};

static struct remaining count_remaining(const json_t *cluster, long long epoch)
{
    struct remaining remaining = {
        .is_done = cli_json_integer(cluster, "placement_epoch") >= epoch &&
                   json_is_true(json_object_get(cluster, "placement_applied")),
    };
    size_t i;
    json_t *shard;
    json_array_foreach(json_object_get(cluster, "shards"), i, shard)
    {
        remaining.replicas_count += cli_json_number(shard, "replicas_to_fill");
        remaining.bytes += cli_json_number(shard, "bytes_to_fill");
        if (!json_is_true(json_object_get(shard, "settled"))) remaining.is_done = false;
    }
    return remaining;
}

static void draw(struct progress *progress, const struct remaining *remaining, uint64_t *most)
{
    uint64_t left = remaining->bytes + remaining->replicas_count * REPLICA_BYTES;
    if (left > *most) *most = left;
    (void)snprintf(progress->note, sizeof progress->note, "%llu replica%s, %llu MiB to fill",
                   remaining->replicas_count, remaining->replicas_count == 1 ? "" : "s",
                   remaining->bytes / (1024 * 1024));
    /* The total is unknown until the tablets have begun to move. */
    (void)progress_draw(progress, *most - left, *most > 0 ? *most : 1);
}

/* Explains why resharding is blocked, once for each node and each shard. `told` is the set of those
 * already reported. */
static void explain_waiting(const json_t *cluster, struct progress *progress, json_t *told)
{
    char name[320];
    size_t i;
    json_t *item;
    json_array_foreach(json_object_get(cluster, "waiting_for"), i, item)
    {
        (void)snprintf(name, sizeof name, "%.280s %.20s", cli_json_text(item, "address"),
                       cli_json_text(item, "reason"));
        if (json_object_get(told, name) != NULL) continue;
        cli_json_put(told, name, json_true());
        progress_clear(progress);
        (void)fprintf(stderr, "trilith: reshard: ");
        cli_print_obstacle(stderr, item);
    }

    json_array_foreach(json_object_get(cluster, "shards"), i, item)
    {
        (void)snprintf(name, sizeof name, "%lld", cli_json_integer(item, "id"));
        if (json_array_size(json_object_get(item, "without_quorum")) == 0 ||
            json_object_get(told, name) != NULL)
            continue;
        cli_json_put(told, name, json_true());
        progress_clear(progress);
        (void)fprintf(stderr,
                      "trilith: reshard: Shard %s has no quorum. Start its nodes that are down.\n",
                      name);
    }
}

static uint64_t clock_ms(void)
{
    struct timespec now;
    (void)clock_gettime(CLOCK_MONOTONIC, &now); /* cannot fail with a valid clock and pointer */
    return (uint64_t)now.tv_sec * 1000u + (uint64_t)now.tv_nsec / 1000000u;
}

/* Waits until resharding is complete, without a time limit unless --timeout was given. */
static int follow(struct cli *cli, long long epoch, json_t *told)
{
    static const struct timespec pause = {.tv_nsec = POLL_MS * 1000000L};
    struct progress progress = progress_begin(0, "reshard");
    uint64_t end_ms = clock_ms() + cli->timeout_ms;
    uint64_t most = 0;
    for (;;) {
        struct trilith_response response;
        enum trilith_status status;
        json_t *cluster = cli_get_json(cli->client, "/v1/cluster", &response, &status);
        struct remaining remaining = count_remaining(cluster, epoch);
        explain_waiting(cluster, &progress, told);
        json_decref(cluster);
        if (cluster != NULL) draw(&progress, &remaining, &most);

        bool is_over = cli->has_timeout && clock_ms() >= end_ms;
        if (cluster == NULL || remaining.is_done || is_over) progress_clear(&progress);
        int code = cluster == NULL ? cli_report(&response, status, "reshard") : TRILITH_OK;
        trilith_response_clear(&response);

        if (code != TRILITH_OK || remaining.is_done) return code;
        if (is_over) {
            (void)fprintf(stderr,
                          "trilith: reshard: still in progress, and continues in the background: "
                          "%llu replicas to fill\n",
                          remaining.replicas_count);
            return TRILITH_UNAVAILABLE;
        }
        (void)nanosleep(&pause, NULL); /* waking early is harmless */
    }
}

/* ---- the verb ---- */

static void print_plan(const json_t *report, unsigned long count)
{
    const char *refused = json_string_value(json_object_get(report, "refused"));
    if (refused != NULL) {
        (void)printf("Would be refused: %s (%s).\n", cli_json_text(report, "reason"), refused);
    } else if (!json_is_true(json_object_get(report, "changed"))) {
        (void)printf("Nothing to do.\n");
    } else {
        (void)printf("Would make %lu shard%s; about %lld bytes to move.\n", count,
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

static int print_done(struct cli *cli, unsigned long count)
{
    struct cli_survey survey;
    int code = cli_get_cluster(cli, "reshard", &survey);
    if (code == TRILITH_OK) {
        (void)printf("The cluster has %lu shard%s.\n", count, count == 1 ? "" : "s");
        cli_print_shard_problems(survey.cluster);
        cli_print_zone_survival(survey.cluster);
        cli_print_can_lose(survey.cluster);
    }
    cli_survey_end(&survey);
    return code;
}

int cli_reshard(struct cli *cli)
{
    unsigned long count = parse_count(cli->args[0]);
    if (count == 0) {
        (void)fprintf(stderr,
                      "trilith: reshard: the number of shards must be from 1 to %u, not \"%s\"\n",
                      TABLETS_COUNT, cli->args[0]);
        return TRILITH_USAGE;
    }

    int code = cli_check_endpoints(cli, "reshard");
    if (code != TRILITH_OK) return code;
    json_t *report = ask(cli, count, &code);
    json_t *told = json_object();
    if (report != NULL && !cli->is_dry_run)
        code = follow(cli, cli_json_integer(report, "epoch"), told);
    json_decref(told);
    if (report == NULL || code != TRILITH_OK) {
        json_decref(report);
        return code;
    }

    if (cli->format == CLI_FORMAT_JSON) {
        cli_print_json(report);
    } else if (cli->is_dry_run) {
        print_plan(report, count);
    } else {
        code = print_done(cli, count);
    }
    if (cli_is_refused(report)) code = TRILITH_ERROR;
    json_decref(report);
    return code;
}
