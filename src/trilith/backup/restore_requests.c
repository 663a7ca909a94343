/* restore_requests.c - the requests that begin, seal and end a restore in the new cluster. */

#include <inttypes.h>
#include <stdlib.h>

#include "restore.h"

#define READY_REQUEST_MS 1000u

struct trilith_client *restore_create_client(const struct cli *cli)
{
    struct trilith_client *client = cli_connect(cli, cli->endpoints, cli->timeout_ms);
    TL_ASSERT(client != NULL); /* main() has accepted the same endpoints. */
    trilith_client_set_single_attempt(client);
    trilith_client_set_cluster(client, cli->identity.cluster_id);
    return client;
}

static void record_failure(struct restore *restore, const struct trilith_response *response)
{
    if (atomic_exchange(&restore->is_failed, true)) return;
    if (response->code[0] == '\0' || response->http_status == 0) {
        (void)snprintf(restore->error, sizeof restore->error, "%s", response->message);
    } else {
        (void)snprintf(restore->error, sizeof restore->error, "%s (%s, HTTP %d)", response->message,
                       response->code, response->http_status);
    }
}

json_t *restore_post(struct restore *restore, struct trilith_client *client, const char *path,
                     const char *content_type, struct bytes body, uint64_t *out_time_us)
{
    const struct trilith_header headers[] = {{"Content-Type", content_type}, {}};
    uint64_t deadline_ms = clock_monotonic_ms() + restore->cli->timeout_ms;

    /* Every request of a restore is idempotent, so it may be repeated after an unknown outcome. */
    struct trilith_response response;
    enum trilith_status status;
    for (;;) {
        status =
            trilith_request(client, "POST", path, body.data, body.count, headers, false, &response);
        if (status != TRILITH_UNAVAILABLE || cli_is_denied(&response) ||
            atomic_load(&restore->is_failed) || clock_monotonic_ms() >= deadline_ms) {
            break;
        }
        trilith_response_clear(&response);
        clock_sleep_ms(CLI_PAUSE_MS);
    }

    json_t *root = NULL;
    if (status == TRILITH_OK) {
        root = cli_parse_json(&response);
        /* This message is used only if the parsing has failed. */
        (void)snprintf(response.message, sizeof response.message, "the response is not JSON");
    }
    if (root == NULL) record_failure(restore, &response);
    if (out_time_us != NULL) *out_time_us = strtoull(response.causal_token, NULL, 10);
    trilith_response_clear(&response);
    return root;
}

/* Sends JSON and reports a failure. The caller owns the result. */
static json_t *post_json(struct restore *restore, struct trilith_client *client, const char *path,
                         const char *json, uint64_t *out_time_us)
{
    json_t *root =
        restore_post(restore, client, path, "application/json", bytes_of(json), out_time_us);
    if (root == NULL) (void)report_error("%s", restore->error);
    return root;
}

bool restore_check_cluster(struct cli *cli)
{
    if (cli_check_endpoints(cli, "restore") != TRILITH_OK) return false;
    struct restore restore = {.cli = cli};
    struct trilith_client *client = restore_create_client(cli);
    json_t *root = post_json(&restore, client, "/v1/restore/begin", "{\"dry_run\":true}", NULL);
    trilith_client_destroy(client);
    bool is_ok = root != NULL;
    json_decref(root);
    return is_ok;
}

/* Refuses to give secured data to a cluster in which any member admits anonymous clients. */
static bool check_secured(const struct restore *restore)
{
    struct cli *cli = restore->cli;
    if (!restore->is_secured || cli->options->allows_open) return true;
    if (!restore_check_cluster(cli))
        return false; /* This waits until the cluster knows its members. */

    struct cli_survey survey;
    bool is_surveyed = cli_survey_begin(cli, "restore", &survey) == TRILITH_OK;
    bool is_known = false, is_open = false;
    for (size_t i = 0; i < survey.members_count; i++) {
        const struct cli_member *member = &survey.members[i];
        const json_t *flag = json_object_get(json_object_get(member->status, "security"), "open");
        is_known |= flag != NULL;
        is_open |= json_is_true(flag) || member->lacks_security;
    }
    cli_survey_end(&survey);

    if (is_open) {
        return report_error("the data was secured, but this cluster admits clients without a "
                            "token, so nothing was restored; secure all its nodes, or add --open "
                            "to let anyone read and change the data");
    }
    return (is_surveyed && is_known) ||
           report_error("the data was secured, but no member has confirmed that it checks tokens, "
                        "so nothing was restored; repeat the command, or add --open");
}

bool restore_check_leases(const struct restore *restore, struct trilith_client *client)
{
    const struct backup_sources *sources = &restore->merge.groups[1];
    uint64_t lease =
        sources->count > 0 ? restore->unshardable_leases[sources->inputs[0] - restore->inputs] : 0;
    if (lease == 0) return true;
    struct trilith_response response;
    (void)trilith_request(client, "GET", "/v1/cluster", NULL, 0, NULL, false, &response);
    json_t *root = cli_parse_json(&response);
    bool is_sharded = document_is_sharded(root);
    json_decref(root);
    trilith_response_clear(&response);
    if (is_sharded) restore_report_unshardable(lease);
    return !is_sharded;
}

bool restore_maybe_begin(struct restore *restore)
{
    if (restore->has_tried_begin) return restore->targets_count > 0;
    restore->has_tried_begin = true;
    if (!check_secured(restore)) return false;

    char hash[BACKUP_HASH_TEXT_BYTES];
    backup_hash_heads(restore->heads, restore->inputs_count, hash);
    char body[128];
    (void)snprintf(body, sizeof body, "{\"backup\":\"%s\"}", hash);
    json_t *root = post_json(restore, restore->client, "/v1/restore/begin", body, NULL);
    if (root == NULL) return false;
    unsigned long long count = cli_json_number(root, "groups");
    /* A record does not name its key, so its tablet in another kind of cluster is unknown. */
    restore->keeps_records = count == restore->heads[0].data_groups_count;
    json_decref(root);
    if (count != 1 && count != TABLETS_COUNT) {
        return report_error("the cluster has %llu data groups; expected 1 or %u", count,
                            TABLETS_COUNT);
    }
    restore->targets_count = (uint32_t)count;
    return true;
}

static bool send_token(struct restore *restore, struct trilith_client *client,
                       struct backup_token *row)
{
    static const char *const params[ACCESS_KINDS_COUNT] = {
        [ACCESS_BLOCKED] = "blocked", [ACCESS_ROLE] = "role", [ACCESS_TOKEN] = "name"};
    struct strbuf path = {};
    strbuf_printf(&path, "/v1/restore/token?%s=", params[row->kind]);
    strbuf_add_escaped(&path, bytes_of(row->name));
    json_t *root = restore_post(restore, client, (const char *)path.data,
                                "application/octet-stream", strbuf_bytes(&row->value), NULL);
    strbuf_clear(&path);
    if (root == NULL) {
        return report_error("%s%s: %s", access_key_prefix(row->kind), row->name, restore->error);
    }

    row->has_conflict = !json_is_true(json_object_get(root, "stored"));
    json_decref(root);
    return true;
}

/* Sends the rows that control access. The token for any certificate comes last, so that it never
 * covers a name whose own token is still missing. */
static bool send_tokens(struct restore *restore, struct trilith_client *client)
{
    for (uint32_t pass = 0; pass < 2; pass++) {
        for (size_t i = 0; i < restore->tokens.count; i++) {
            struct backup_token *row = &restore->tokens.all[i];
            bool is_last = row->token != NULL && row->token->is_any_certificate;
            if (is_last == (pass == 1) && !send_token(restore, client, row)) return false;
        }
    }
    return true;
}

/* Returns a log time at which no data group of the old cluster was above restore->revision. That
 * is the time of the oldest state that is restored.
 *
 * Of a missing group it is only known that a restore of the old cluster has given it the same
 * revision as the others, so the result is then the time of that restore. If there was none, the
 * result is 0, which makes the seal assume that no revision is above the log time. Only a restore
 * can raise a revision that far. */
static uint64_t revision_time_us(const struct restore *restore)
{
    uint64_t oldest_us = UINT64_MAX, restored_us = 0;
    bool is_complete = true;
    for (raft_group group = 1; group <= restore->heads[0].data_groups_count; group++) {
        const struct backup_sources *sources = &restore->merge.groups[group];
        is_complete &= sources->count > 0;
        if (sources->count == 0) continue;
        const struct group_state *state = restore_state_of(sources->inputs[0], group);
        oldest_us = TL_MIN(oldest_us, state->time_us);
        if (restored_us == 0) restored_us = state->records_restored_us;
    }
    return is_complete ? oldest_us : restored_us;
}

/* Warns if the new cluster's log time is at least a second behind that of the backup. */
static void check_clock(const struct restore *restore, uint64_t time_us)
{
    uint64_t behind_s = (restore->time_us - TL_MIN(time_us, restore->time_us)) / 1000000;
    if (behind_s == 0) return;
    report_warning("the new cluster's log time is %" PRIu64 " s behind the last entry of the "
                   "backup. That is harmless if all its nodes were stopped for so long; otherwise "
                   "check the clocks of its machines",
                   behind_s);
}

bool restore_seal_and_end(struct restore *restore, struct trilith_client *client)
{
    uint64_t sealed_us = 0;
    for (raft_group group = 1; group <= restore->targets_count; group++) {
        const struct target *target = &restore->targets[group - 1];
        char path[RESTORE_PATH_BYTES], digest[HASH_TEXT_BYTES], body[200];
        hash_format(target->digest, digest);
        (void)snprintf(path, sizeof path, "/v1/restore/seal?group=%" PRIu32, group);
        (void)snprintf(body, sizeof body,
                       "{\"rows\":%" PRIu64 ",\"digest\":\"%s\",\"revision\":%" PRIu64
                       ",\"time_us\":%" PRIu64 "}",
                       target->rows_count, digest, restore->revision + RESTORE_REVISION_MARGIN,
                       revision_time_us(restore));

        json_t *sealed = post_json(restore, client, path, body, &sealed_us);
        if (sealed == NULL) return false;
        json_decref(sealed);
    }
    check_clock(restore, sealed_us);

    if (!send_tokens(restore, client)) return false;

    json_t *ended = post_json(restore, client, "/v1/restore/end", "{}", NULL);
    bool is_ended = ended != NULL;
    json_decref(ended);
    return is_ended;
}

static bool is_restoring(struct trilith_client *client)
{
    struct trilith_response response;
    (void)trilith_request(client, "GET", "/readyz", NULL, 0, NULL, false, &response);
    bool is_closed = response.http_status == 503 && response.body != NULL &&
                     strstr((const char *)response.body, "restor") != NULL;
    trilith_response_clear(&response);
    return is_closed;
}

void restore_await_members(struct cli *cli)
{
    struct cli_survey survey;
    (void)cli_survey_begin(cli, "restore", &survey); /* The restore is complete in any case. */
    uint64_t deadline_ms = clock_monotonic_ms() + cli->timeout_ms;
    for (size_t i = 0; i < survey.members_count; i++) {
        const struct cli_member *member = &survey.members[i];
        if (member->status == NULL) continue;
        struct trilith_client *client = cli_connect_member(cli, member, READY_REQUEST_MS);
        TL_ASSERT(client != NULL); /* The survey has used the same endpoint. */
        trilith_client_set_single_attempt(client);
        bool is_closed;
        while ((is_closed = is_restoring(client)) && clock_monotonic_ms() < deadline_ms) {
            clock_sleep_ms(CLI_PAUSE_MS);
        }
        if (is_closed) {
            (void)report_error("the restore is complete, but %s does not serve clients yet",
                               member->address);
        }
        trilith_client_destroy(client);
    }
    cli_survey_end(&survey);
}
