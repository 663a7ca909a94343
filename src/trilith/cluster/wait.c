/* wait.c - see wait.h. */

#include "wait.h"

#include <jansson.h>
#include <stdarg.h>
#include <string.h>

#include "../common/retry.h"

#include "trilith/base/assert.h"
#include "trilith/base/size.h"

#define NODE_TIMEOUT_MS 3000u
#define SLOW_MS 3000u
#define REASON_BYTES 1400u
/* The fixed cost of creating a replica, expressed in bytes for the progress bar. */
#define REPLICA_BYTES (1024u * 1024u)

/* ---- the nodes to ask ---- */

static const char *endpoint_at(const struct wait *wait, size_t index)
{
    return json_string_value(json_array_get(wait->endpoints, index));
}

static void add_endpoint(struct wait *wait, const char *endpoint)
{
    for (size_t i = 0; i < json_array_size(wait->endpoints); i++) {
        if (strcmp(endpoint_at(wait, i), endpoint) == 0) return;
    }
    (void)json_array_append_new(wait->endpoints, json_string(endpoint));
}

/* Takes ownership of a /v1/cluster, and adds its members to the endpoints. Returns false if the
 * document is NULL or not from the command's cluster: a reused address proves nothing. */
static bool adopt_cluster(struct wait *wait, const char *endpoint, json_t *cluster)
{
    const char *id = wait->cli->identity.cluster_id;
    if (id[0] == '\0') (void)cli_check_cluster(wait->cli, wait->verb, endpoint, cluster);
    const json_t *members = json_object_get(cluster, "members");
    if (strcmp(cli_json_text(cluster, "cluster_id"), id) != 0 || json_array_size(members) == 0) {
        json_decref(cluster);
        return false;
    }

    json_decref(wait->cluster);
    wait->cluster = cluster;
    for (size_t i = 0; i < json_array_size(members); i++) {
        char own[CLI_ENDPOINT_BYTES];
        cli_member_endpoint(wait->cli, cli_json_text(json_array_get(members, i), "address"), own);
        add_endpoint(wait, own);
    }
    return true;
}

/* Updates wait->cluster from the current endpoint, and returns whether that has succeeded. */
static bool poll_cluster(struct wait *wait)
{
    const char *endpoint = endpoint_at(wait, wait->endpoint_index);
    if (wait->client == NULL) wait->client = cli_connect(wait->cli, endpoint, NODE_TIMEOUT_MS);
    if (wait->client == NULL) return false;
    trilith_client_set_single_attempt(wait->client);

    struct trilith_response response;
    enum trilith_status status;
    json_t *cluster = cli_get_json(wait->client, "/v1/cluster", &response, &status);
    if (cli_is_denied(&response)) wait_explain(wait, "%s: %s.", endpoint, response.message);
    trilith_response_clear(&response);
    return adopt_cluster(wait, endpoint, cluster);
}

static void switch_endpoint(struct wait *wait)
{
    trilith_client_destroy(TL_TAKE(&wait->client));
    if (++wait->endpoint_index == json_array_size(wait->endpoints)) wait->endpoint_index = 0;
}

bool wait_is_wanted(const struct cli *cli)
{
    return !cli->options->is_dry_run && !cli->options->skips_wait;
}

int wait_begin(struct cli *cli, const char *verb, struct wait *out_wait)
{
    *out_wait = (struct wait){.cli = cli,
                              .verb = verb,
                              .endpoints = json_array(),
                              .told = json_object(),
                              .progress = progress_begin(0, "%s", verb)};
    if (!wait_is_wanted(cli)) return TRILITH_OK;
    for (const char *at = cli->endpoints; *at != '\0'; at += *at == ',') {
        size_t count = strcspn(at, ",");
        (void)json_array_append_new(out_wait->endpoints, json_stringn_nocheck(at, count));
        at += count;
    }

    struct trilith_response response;
    enum trilith_status status;
    json_t *cluster = cli_get_json(cli->client, "/v1/cluster", &response, &status);
    int code = cluster == NULL ? cli_report(&response, status, verb) : TRILITH_OK;
    trilith_response_clear(&response);
    /* If the node has no cluster yet, the request itself reports that. */
    (void)adopt_cluster(out_wait, trilith_client_endpoint(cli->client), cluster);
    return code;
}

void wait_end(struct wait *wait)
{
    trilith_client_destroy(wait->client);
    json_decref(wait->cluster);
    json_decref(wait->endpoints);
    json_decref(wait->told);
}

/* ---- progress and obstacles ---- */

bool wait_is_settled(const struct wait *wait)
{
    size_t i;
    json_t *shard;
    json_array_foreach(json_object_get(wait->cluster, "shards"), i, shard)
    {
        if (!json_is_true(json_object_get(shard, "settled"))) return false;
    }
    return json_is_true(json_object_get(wait->cluster, "placement_applied"));
}

static void draw(struct wait *wait)
{
    unsigned long long count = 0;
    unsigned long long bytes = 0;
    size_t i;
    json_t *shard;
    json_array_foreach(json_object_get(wait->cluster, "shards"), i, shard)
    {
        count += cli_json_number(shard, "replicas_to_fill");
        bytes += cli_json_number(shard, "bytes_to_fill");
    }

    /* The total is unknown until the tablets have begun to move. */
    uint64_t work = bytes + count * REPLICA_BYTES;
    wait->work_max = TL_MAX(wait->work_max, work);
    (void)snprintf(wait->progress.note, sizeof wait->progress.note, "%llu replica%s, %s to fill",
                   count, count == 1 ? "" : "s", size_text_of(bytes).text);
    (void)progress_draw(&wait->progress, wait->work_max - work, TL_MAX(wait->work_max, 1u));
}

/* Begins a line of explanation. Returns false if a line with this key has been printed. */
static bool begin_explanation(struct wait *wait, const char *key)
{
    if (json_object_get(wait->told, key) != NULL) return false;
    cli_json_put(wait->told, key, json_true());
    progress_clear(&wait->progress);
    (void)fprintf(stderr, "trilith: %s: ", wait->verb);
    return true;
}

void wait_explain(struct wait *wait, const char *format, ...)
{
    char reason[REASON_BYTES];
    va_list args;
    va_start(args, format);
    (void)vsnprintf(reason, sizeof reason, format, args);
    va_end(args);
    if (wait->is_slow && begin_explanation(wait, reason)) (void)fprintf(stderr, "%s\n", reason);
}

static void explain_obstacles(struct wait *wait)
{
    size_t i;
    json_t *item;
    json_array_foreach(json_object_get(wait->cluster, "waiting_for"), i, item)
    {
        char key[REASON_BYTES];
        (void)snprintf(key, sizeof key, "%s %s", cli_json_text(item, "address"),
                       cli_json_text(item, "reason"));
        if (begin_explanation(wait, key))
            (void)fprintf(stderr, "%s\n", phrase_of_obstacle(item).text);
    }

    json_array_foreach(json_object_get(wait->cluster, "shards"), i, item)
    {
        if (json_array_size(json_object_get(item, "without_quorum")) == 0) continue;
        if (document_is_sharded(wait->cluster)) {
            wait_explain(wait, "Shard %lld has no quorum. Start its nodes that are down.",
                         cli_json_integer(item, "id"));
        } else {
            wait_explain(wait, "The cluster has no quorum. Start the nodes that are down.");
        }
    }

    json_array_foreach(json_object_get(wait->cluster, "members"), i, item)
    {
        if (json_is_true(json_object_get(item, "live")) ||
            json_is_true(json_object_get(item, "demoted")) ||
            json_is_true(json_object_get(item, "replaced")))
            continue;
        wait_explain(wait, "%s is down.", cli_json_text(item, "address"));
    }
}

/* ---- the wait ---- */

static int fail(const struct wait *wait, int code, const char *reason)
{
    progress_clear(&wait->progress);
    (void)fprintf(stderr, "trilith: %s: %s\n", wait->verb, reason);
    return code;
}

static int poll_until_over(struct wait *wait, const json_t *report, wait_judge judge)
{
    const struct cli *cli = wait->cli;
    const struct retry limit = retry_begin(cli->timeout_ms);
    const struct retry slow = retry_begin(TL_MIN(SLOW_MS, cli->timeout_ms / 2));
    struct retry silence = limit;
    size_t silent_count = 0; /* the consecutive polls without a response */
    size_t lost_count = 0;   /* the consecutive polls without a response or without a quorum */
    do {
        wait->is_slow = retry_is_over(&slow);
        bool has_responded = poll_cluster(wait);
        silent_count = has_responded ? 0 : silent_count + 1;
        if (has_responded) silence = retry_begin(cli->timeout_ms);
        if (silent_count >= json_array_size(wait->endpoints) && retry_is_over(&silence)) {
            return fail(wait, TRILITH_UNAVAILABLE,
                        "the change has begun, but no member responds to confirm its completion");
        }

        /* A node knows only committed placements, so even one without a quorum can confirm. */
        bool is_informed = has_responded && cli_json_number(wait->cluster, "placement_epoch") >=
                                                cli_json_number(report, "epoch");
        enum wait_verdict verdict = is_informed ? judge(wait, report) : WAIT_PENDING;
        if (is_informed) draw(wait);
        if (verdict == WAIT_COMPLETE) return TRILITH_OK;
        if (verdict == WAIT_ADDRESS_IN_USE) {
            return fail(wait, TRILITH_ERROR,
                        "the removal was canceled, or a new node has joined at this address; do "
                        "not turn the machine off (undone)");
        }
        if (verdict == WAIT_UNDONE) {
            return fail(wait, TRILITH_ERROR, "a later change has undone this change (undone)");
        }

        /* A node that is cut off would never see the end, and would blame the wrong nodes. */
        const json_t *group = document_find_group(wait->cluster, 0);
        bool has_quorum = has_responded && json_is_true(json_object_get(group, "has_quorum"));
        lost_count = has_quorum ? 0 : lost_count + 1;
        bool are_all_lost = has_responded && lost_count > json_array_size(wait->endpoints);
        if (are_all_lost) wait_explain(wait, "Group 0 has no quorum.");
        if (has_quorum || are_all_lost) explain_obstacles(wait);
        if (!has_quorum || (!is_informed && wait->is_slow)) switch_endpoint(wait);
    } while (retry_pause(&limit) || !cli->has_timeout);

    return fail(wait, TRILITH_UNAVAILABLE,
                "the change is still in progress, and continues in the background; repeat the "
                "command to wait for it");
}

int wait_for_change(struct wait *wait, json_t *report, wait_judge judge, const char *sentence)
{
    int code = poll_until_over(wait, report, judge);
    if (code != TRILITH_OK) return code;
    progress_clear(&wait->progress);

    /* Start the survey at the node that has seen the end, because others may lag or have exited.
     * The change is complete even if the survey fails. */
    struct cli asking = *wait->cli;
    asking.endpoints = endpoint_at(wait, wait->endpoint_index);
    asking.client = wait->client;
    struct cli_survey survey;
    if (cli_get_cluster(&asking, wait->verb, &survey) != TRILITH_OK) {
        cli_survey_end(&survey);
        survey.cluster = json_incref(wait->cluster);
        cli_diagnose(&survey, NULL);
    }
    const json_t *cluster = survey.cluster;

    if (asking.format == CLI_FORMAT_JSON) {
        cli_json_put(report, "can_lose_after", json_incref(json_object_get(cluster, "can_lose")));
        cli_print_json(report);
    } else {
        (void)puts(sentence);
        cli_print_findings(&survey, TOPIC_SHARDS);
        cli_print_findings(&survey, TOPIC_ZONES);
        cli_print_findings(&survey, TOPIC_TOLERANCE);
    }
    cli_survey_end(&survey);
    return TRILITH_OK;
}
