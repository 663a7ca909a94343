/* writer.c - the connections and the claim; see writer.h. */

#include "writer.h"

#include <inttypes.h>
#include <jansson.h>
#include <sys/random.h>
#include <sys/utsname.h>

#include "../common/output_file.h"
#include "../common/report.h"

#define BACKUP_CLAIM_S 60u
#define ARCHIVE_CLAIM_S 15u
#define RENEWALS_COUNT 4u /* the renewals within the time of a claim */
#define BACKUP_TIMEOUT_MS 10000u
/* An archiver keeps its claim even if a renewal and another request both wait in vain. */
#define ARCHIVE_TIMEOUT_MS 5000u

uint64_t writer_random_id(void)
{
    uint64_t number;
    while (getrandom(&number, sizeof number, 0) != sizeof number) clock_sleep_ms(CLI_PAUSE_MS);
    return 1 + number % FILE_ID_MAX;
}

static bool on_tick(void *context)
{
    return writer_tick(context);
}

/* Connects as the command's options say, or else as the settings say. */
static bool connect_writer(struct writer *writer, const struct cli *command)
{
    struct trilith_credentials_options *credentials = &writer->credentials;
    *credentials = *command->given_credentials;
    if (credentials->token_file == NULL && credentials->secret_file == NULL &&
        credentials->certificate_file == NULL) {
        credentials->token_file = writer->settings->token_file;
    }

    writer->cli = *command;
    writer->cli.given_credentials = credentials;
    if (!command->has_timeout)
        writer->cli.timeout_ms = writer->is_archiver ? ARCHIVE_TIMEOUT_MS : BACKUP_TIMEOUT_MS;
    if (!cli_open(&writer->cli)) return false;
    trilith_client_set_single_round(writer->cli.client);
    return true;
}

bool writer_open(struct writer *out_writer, const struct cli *command, bool is_archiver)
{
    struct writer *writer = out_writer;
    const struct settings *settings = command->settings;
    *writer = (struct writer){
        .settings = settings, .is_archiver = is_archiver, .source.cli = &writer->cli};
    destination_init(&writer->destination, settings, output_file_temp_dir());
    writer->destination.supervisor.on_tick = on_tick;
    writer->destination.supervisor.context = writer;

    struct utsname system;
    (void)uname(&system); /* cannot fail with a valid pointer */
    for (size_t i = 0; i + 1 < sizeof writer->host && system.nodename[i] != '\0'; i++) {
        bool is_valid = strchr(MANIFEST_HOST_CHARACTERS, system.nodename[i]) != NULL;
        writer->host[i] = is_valid ? system.nodename[i] : '-';
    }
    char *end = stpcpy(writer->holder, writer->host);
    (void)snprintf(end, sizeof writer->holder - sizeof writer->host, ":%" PRIu32,
                   (uint32_t)writer_random_id());
    return connect_writer(writer, command);
}

/* ---- the claim ---- */

static json_t *describe_claim(const struct writer *writer)
{
    return json_pack("{s:s,s:b}", "holder", writer->holder, "archive", writer->is_archiver);
}

static uint64_t claim_ms(const struct writer *writer)
{
    return UINT64_C(1000) * (writer->is_archiver ? ARCHIVE_CLAIM_S : BACKUP_CLAIM_S);
}

void writer_close(struct writer *writer)
{
    /* After a failure, the claim expires. */
    cli_begin_cleanup();
    if (writer->cluster_id[0] != '\0') (void)writer_post(writer, "release", describe_claim(writer));
    trilith_response_clear(&writer->response);
    catalog_close(&writer->catalog);
    destination_deinit(&writer->destination);
    log_source_deinit(&writer->source);
    cli_close(&writer->cli);
}

enum trilith_status writer_post(struct writer *writer, const char *action, json_t *body)
{
    cli_json_put(body, "name", json_string(writer->settings->name));
    trilith_response_clear(&writer->response);
    enum trilith_status status = schedule_post(&writer->cli, action, body, &writer->response);
    json_decref(body);
    return status;
}

/* Returns whether a cluster's id is that of the first response. */
static bool accept_cluster(struct writer *writer, const char *id)
{
    const size_t count = 2 * sizeof(struct store_id);
    if (strspn(id, "0123456789abcdef") != count || id[count] != '\0') return false;
    if (writer->cluster_id[0] == '\0') memcpy(writer->cluster_id, id, count);
    return strcmp(writer->cluster_id, id) == 0;
}

enum trilith_status writer_claim(struct writer *writer, uint64_t interval_s)
{
    json_t *body = describe_claim(writer);
    cli_json_put(body, "ttl", json_integer((json_int_t)(claim_ms(writer) / 1000u)));
    if (interval_s != 0) cli_json_put(body, "interval", json_integer((json_int_t)interval_s));
    uint64_t sent_ms = clock_monotonic_ms();
    enum trilith_status status = writer_post(writer, "claim", body);
    writer->requested_ms = clock_monotonic_ms();
    if (status != TRILITH_OK) return status;

    struct trilith_response *response = &writer->response;
    json_t *root = cli_parse_json(response);
    bool is_same = accept_cluster(writer, cli_json_text(root, "cluster_id"));
    json_decref(root);
    if (!is_same) {
        (void)snprintf(response->message, sizeof response->message,
                       "the endpoints lead to another cluster");
        return TRILITH_ERROR;
    }

    writer->has_lapsed |=
        writer->granted_ms != 0 && writer->requested_ms - writer->granted_ms >= claim_ms(writer);
    writer->granted_ms = sent_ms;
    return TRILITH_OK;
}

void writer_report_refusal(const struct writer *writer)
{
    const struct trilith_response *response = &writer->response;
    bool has_code = response->code[0] != '\0';
    (void)report_error("the cluster has not granted the claim: %s%s%s%s", response->message,
                       has_code ? " (" : "", response->code, has_code ? ")" : "");
}

static bool renew(struct writer *writer)
{
    if (settings_have_changed(writer->settings)) {
        if (!writer->is_archiver)
            (void)report_error("the settings or keys have changed, so the backup is abandoned");
        return false;
    }

    enum trilith_status status = writer_claim(writer, 0);
    if (status == TRILITH_CONDITION_FAILED) return report_error("another run has taken over");
    /* An archiver begins again with the present credentials and cluster. */
    if (!writer->is_archiver || (status != TRILITH_ERROR && !cli_is_denied(&writer->response)))
        return true;
    writer_report_refusal(writer);
    return false;
}

static bool can_continue(struct writer *writer, bool is_renewing)
{
    if (writer->is_ended) return false;
    writer->is_ended = pipeline_is_interrupted() || (is_renewing && !renew(writer));
    return !writer->is_ended;
}

bool writer_tick(struct writer *writer)
{
    uint64_t passed_ms = clock_monotonic_ms() - writer->requested_ms;
    return can_continue(writer, passed_ms >= claim_ms(writer) / RENEWALS_COUNT);
}

bool writer_confirm(struct writer *writer)
{
    return can_continue(writer, true);
}

bool writer_is_sole(const struct writer *writer)
{
    return !writer->has_lapsed && clock_monotonic_ms() - writer->granted_ms < claim_ms(writer);
}

/* ---- the cluster ---- */

bool writer_survey(struct writer *writer)
{
    return log_source_survey(&writer->source) &&
           (accept_cluster(writer, writer->cli.identity.cluster_id) ||
            report_error("the endpoints lead to another cluster"));
}

const json_t *writer_record(const struct writer *writer, bool is_archive)
{
    const json_t *schedules =
        json_object_get(writer->source.survey.cluster, is_archive ? "archives" : "backups");
    for (size_t i = 0; i < json_array_size(schedules); i++) {
        const json_t *schedule = json_array_get(schedules, i);
        if (strcmp(cli_json_text(schedule, "name"), writer->settings->name) == 0)
            return json_object_get(schedule, "last");
    }
    return NULL;
}

/* Reads the head of a group's log, and waits for an election if necessary. */
static bool read_head(struct writer *writer, raft_group group, struct log_page *out_page)
{
    uint64_t deadline_ms = clock_monotonic_ms() + writer->cli.timeout_ms;
    while (log_source_read(&writer->source, group, 0, 0, out_page) != TL_OK) {
        if (clock_monotonic_ms() >= deadline_ms) {
            return report_error("the log of group %u cannot be read: %s", group,
                                writer->source.error);
        }
        clock_sleep_ms(CLI_PAUSE_MS);
        if (!writer_tick(writer) || !writer_survey(writer)) return false;
    }
    return true;
}

bool writer_read_present(struct writer *writer, struct log_span *out_span)
{
    *out_span = (struct log_span){.cluster_id = writer->source.cluster_id,
                                  .groups_count = writer->source.groups_count};
    for (raft_group group = 0; group < out_span->groups_count; group++) {
        struct log_page page;
        if (!read_head(writer, group, &page)) return false;
        out_span->from[group] = out_span->to[group] = page.head.commit;
        out_span->fingerprints[group] = segment_fingerprint(page.head.previous_hash);
        if (group == 0) out_span->time_ms = page.head.time_ms;
        if (group > 0) out_span->revision += page.head.revision;
    }
    return true;
}
