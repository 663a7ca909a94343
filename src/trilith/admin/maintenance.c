/* maintenance.c - upgrade finish, scrub and defrag.
 *
 * A scrub or a rewrite runs in one node, and its number is valid only in that process. So each
 * member has a client of its own, and a restart of the node ends the wait with an error.
 */

#include <jansson.h>
#include <stdio.h>
#include <string.h>

#include "../cluster/cluster.h"
#include "../common/records.h"
#include "../common/report.h"
#include "../common/retry.h"
#include "trilith/base/alloc.h"
#include "trilith/base/clock.h"
#include "trilith/base/size.h"

#define POLL_MS 50u
#define ERROR_BYTES 640u

static unsigned long long clock_s(void)
{
    return clock_monotonic_ms() / 1000u;
}

/* ---- upgrade finish ---- */

int cli_upgrade(struct cli *cli)
{
    static const char verb[] = "upgrade finish";
    int code = cli_check_endpoints(cli, verb);
    if (code != TRILITH_OK) return code;

    [[gnu::cleanup(trilith_response_clear)]] struct trilith_response response;
    enum trilith_status status;
    [[gnu::cleanup(json_decrefp)]] json_t *root =
        cli_post_json(cli->client, "/v1/cluster/upgrade", "{}", &response, &status);
    if (root == NULL)
        return cli_report(&response, response.http_status == 409 ? TRILITH_ERROR : status, verb);

    unsigned long long version = cli_json_number(root, "format_version");
    if (json_is_true(json_object_get(root, "changed"))) {
        records_print_document(cli->format, root,
                               "The upgrade is finished: the cluster uses formats %llu. Older "
                               "versions can no longer be started.",
                               version);
    } else {
        records_print_document(cli->format, root, "The cluster already uses formats %llu.",
                               version);
    }
    return TRILITH_OK;
}

/* ---- a job that runs in one member ---- */

struct job {
    const struct cli_member *member;
    struct trilith_client *client; /* makes single attempts */
    uint32_t timeout_ms;
    unsigned long long begun_s;
    unsigned long long number; /* the number that the node has assigned to the job */
    json_t *status;            /* the node's latest /v1/status */
    char error[ERROR_BYTES];   /* empty unless the job has failed */
};

static bool has_failed(const struct job *job)
{
    return job->error[0] != '\0';
}

static void fail(struct job *job, const char *reason)
{
    (void)snprintf(job->error, sizeof job->error, "%s", reason);
}

/* Sends a request to the job's member: a POST if there is a body, and otherwise a GET. Retries it
 * unless the node lacks free space (507). The library would retry that refusal until the timeout,
 * because it expects another leader. */
static json_t *job_request(const struct job *job, const char *path, const char *body,
                           struct trilith_response *response)
{
    const struct retry retry = retry_begin(job->timeout_ms);
    enum trilith_status status;
    json_t *root;
    do {
        root = body != NULL ? cli_post_json(job->client, path, body, response, &status)
                            : cli_get_json(job->client, path, response, &status);
    } while (response->http_status != 507 && retry_again(&retry, status, response));
    return root;
}

/* Starts a scrub or a rewrite on the member. The caller must call job_end(), even after a
 * failure. */
static void job_begin(const struct cli *cli, const struct cli_member *member, const char *path,
                      const char *body, struct job *out_job)
{
    *out_job = (struct job){
        .member = member, .timeout_ms = cli->timeout_ms, .status = json_incref(member->status)};
    if (member->status != NULL) out_job->client = cli_connect_member(cli, member, cli->timeout_ms);
    if (out_job->client == NULL) {
        const char *denial = json_string_value(member->denial);
        fail(out_job, denial != NULL ? denial : "the node does not respond");
        return;
    }

    trilith_client_set_single_attempt(out_job->client);
    struct trilith_response response;
    json_t *root = job_request(out_job, path, body, &response);
    out_job->begun_s = clock_s();
    out_job->number = cli_json_number(root, "number");
    if (root == NULL && response.code[0] != '\0') {
        (void)snprintf(out_job->error, sizeof out_job->error, "%s (%s)", response.message,
                       response.code);
    } else if (root == NULL) {
        fail(out_job, response.message);
    }

    json_decref(root);
    trilith_response_clear(&response);
}

/* Reads the node's status again, and returns whether the job has not failed. */
static bool job_poll(struct job *job)
{
    if (has_failed(job)) return false;
    struct trilith_response response;
    json_t *root = job_request(job, "/v1/status", NULL, &response);
    const char *stopped = "the node has stopped responding; its log says whether it found damage";
    if (root == NULL) fail(job, cli_is_denied(&response) ? response.message : stopped);
    trilith_response_clear(&response);
    if (root == NULL) return false;

    /* The survey may be long ago, and a restart before the job began is harmless. */
    if (job->status != job->member->status &&
        cli_json_number(root, "uptime_s") < cli_json_number(job->status, "uptime_s"))
        fail(job, "the node has restarted");
    json_decref(job->status);
    job->status = root;
    return !has_failed(job);
}

static void job_end(struct job *job)
{
    trilith_client_destroy(job->client);
    json_decref(job->status);
}

/* Surveys the members. The caller must call cli_survey_end(), even after an error. */
static int find_members(struct cli *cli, const char *verb, struct cli_survey *out_survey)
{
    int code = cli_survey_begin(cli, verb, out_survey);
    if (code == TRILITH_OK) code = cli_survey_check(cli, verb, out_survey);
    if (code != TRILITH_OK || out_survey->members_count > 0) return code;
    return report_exit(TRILITH_UNAVAILABLE, "there is no cluster yet");
}

/* ---- scrub ---- */

/* The node repeats an aborted check, but possibly much later and with the same result. */
static void fail_if_aborted(struct job *job)
{
    const json_t *all = json_object_get(job->status, "aborted_jobs");
    for (size_t i = 0; i < json_array_size(all); i++) {
        const json_t *one = json_array_get(all, i);
        /* The additional second covers the rounding of both times. */
        if (strcmp(cli_json_text(one, "job"), "scrub") == 0 &&
            cli_json_number(one, "age_s") + 1 < clock_s() - job->begun_s)
            fail(job, cli_json_text(one, "reason"));
    }
}

static bool is_scrub_over(struct job *job)
{
    const json_t *scrub = json_object_get(job->status, "scrub");
    if (has_failed(job) || cli_json_number(scrub, "completed") >= job->number) return true;
    if (!job_poll(job)) return true;
    scrub = json_object_get(job->status, "scrub");
    if (cli_json_number(scrub, "completed") >= job->number) return true;
    fail_if_aborted(job);
    if (json_is_false(json_object_get(scrub, "running"))) fail(job, "the node has restarted");
    return has_failed(job);
}

static long long count_since_start(const struct job *job, const char *name)
{
    long long count =
        cli_json_integer(job->status, name) - cli_json_integer(job->member->status, name);
    return count > 0 ? count : 0; /* A restart resets the counters. */
}

/* Adds the member's scrub result to the array, or prints it. Returns whether the member is
 * healthy. */
static bool report_scrub(const struct cli *cli, const struct job *job, json_t *results)
{
    const char *address = job->member->address;
    long long found = count_since_start(job, "tables_damaged");
    long long repaired = count_since_start(job, "tables_repaired");
    long long logs = count_since_start(job, "logs_damaged");
    long long pages = count_since_start(job, "pages_rewritten");
    uint64_t repairing = document_groups_with_table(job->status, "repairing");
    uint64_t waiting = document_groups_with_table(job->status, "damaged");
    bool has_damaged_table = found > 0 || (repairing | waiting) != 0;
    bool is_healthy = !has_failed(job) && !has_damaged_table && logs == 0 && pages == 0;
    /* An older node does not say whether it has read the disk. */
    const json_t *scrub = has_failed(job) ? NULL : json_object_get(job->status, "scrub");
    json_t *disk_checked = json_object_get(scrub, "disk_checked");

    if (cli->format == CLI_FORMAT_JSON) {
        (void)json_array_append_new(
            results,
            json_pack("{s:s, s:b, s:O?, s:I, s:I, s:I, s:I, s:o, s:o, s:s?}", "address", address,
                      "ok", is_healthy, "disk_checked", disk_checked, "found", (json_int_t)found,
                      "repaired", (json_int_t)repaired, "logs_damaged", (json_int_t)logs,
                      "pages_rewritten", (json_int_t)pages, "repairing",
                      document_group_array(repairing), "without_healthy_peer",
                      document_group_array(waiting), "error", has_failed(job) ? job->error : NULL));
    } else if (has_failed(job)) {
        (void)printf("%s: not checked: %s.\n", address, job->error);
    } else if (is_healthy) {
        (void)printf("%s: %s.\n", address,
                     json_is_false(disk_checked) ? "intact as far as checked" : "no damage");
    } else if (has_damaged_table) {
        (void)printf("%s: %lld damaged table%s found, %lld repaired, %d being repaired, %d waiting "
                     "without a healthy peer.\n",
                     address, found, found == 1 ? "" : "s", repaired,
                     __builtin_popcountll(repairing), __builtin_popcountll(waiting));
    }

    if (cli->format != CLI_FORMAT_JSON && logs > 0) {
        (void)printf("%s: damaged log entries found; they are not needed, and are deleted.\n",
                     address);
    }
    if (cli->format != CLI_FORMAT_JSON && pages > 0) {
        (void)printf("%s: %lld damaged page%s found on the disk, and rewritten from memory.\n",
                     address, pages, pages == 1 ? "" : "s");
    }
    if (cli->format != CLI_FORMAT_JSON && json_is_false(disk_checked)) {
        (void)printf("%s: not checked: the disk's copy of cached pages, because the file system "
                     "does not guarantee direct I/O.\n",
                     address);
    }
    return is_healthy;
}

static int scrub_members(const struct cli *cli, const struct cli_survey *survey)
{
    size_t count = survey->members_count;
    struct job *jobs = xcalloc(count, sizeof *jobs);
    for (size_t i = 0; i < count; i++)
        job_begin(cli, &survey->members[i], "/v1/scrub", "{}", &jobs[i]);

    for (size_t over_count = 0; over_count < count;) {
        clock_sleep_ms(POLL_MS);
        over_count = 0;
        for (size_t i = 0; i < count; i++) over_count += is_scrub_over(&jobs[i]);
    }

    int code = TRILITH_OK;
    json_t *results = json_array();
    for (size_t i = 0; i < count; i++) {
        (void)job_poll(&jobs[i]); /* A repair may have ended while other members were checked. */
        if (!report_scrub(cli, &jobs[i], results)) code = TRILITH_ERROR;
        job_end(&jobs[i]);
    }
    if (cli->format == CLI_FORMAT_JSON) cli_print_json(results);
    json_decref(results);
    free(jobs);
    return code;
}

int cli_scrub(struct cli *cli)
{
    struct cli_survey survey;
    int code = find_members(cli, "scrub", &survey);
    if (code == TRILITH_OK) code = scrub_members(cli, &survey);
    cli_survey_end(&survey);
    return code;
}

/* ---- defrag ---- */

struct defrag {
    const struct cli *cli;
    json_t *results;
    bool has_failure;
    bool is_stopped; /* true if a replica may be out of service, so no other may be rewritten */
};

/* Waits until the replica has applied what was committed when its rewrite ended. The timeout begins
 * again whenever the replica makes progress. */
static void await_catch_up(const struct cli *cli, struct job *job, long long id)
{
    const json_t *group = document_find_group(job->status, id);
    unsigned long long wanted = cli_json_number(group, "leader_commit");
    if (cli_json_number(group, "commit") > wanted) wanted = cli_json_number(group, "commit");
    unsigned long long applied = cli_json_number(group, "applied");
    struct retry retry = retry_begin(cli->timeout_ms);
    while (applied < wanted) {
        if (!retry_pause(&retry)) fail(job, "the replica does not catch up");
        if (!job_poll(job)) return;
        group = document_find_group(job->status, id);
        if (group == NULL) return; /* The replica has moved to another node. */
        if (cli_json_number(group, "applied") != applied) retry = retry_begin(cli->timeout_ms);
        applied = cli_json_number(group, "applied");
    }
}

/* Returns the node's report of the finished rewrite, or NULL if the job has failed. The caller owns
 * the report. */
static json_t *await_rewrite(struct job *job)
{
    while (job_poll(job)) {
        json_t *report = json_object_get(job->status, "defrag");
        if (cli_json_number(report, "number") != job->number) {
            fail(job, "the node has restarted, or another defrag is running");
        } else if (!json_is_true(json_object_get(report, "running"))) {
            return json_incref(report);
        }
        clock_sleep_ms(POLL_MS);
    }
    return NULL;
}

/* Records and prints the result of one rewrite. `id` is the group, or negative if the member's
 * groups are unknown. */
static void report_defrag(struct defrag *defrag, const struct job *job, long long id,
                          const json_t *report)
{
    const char *address = job->member->address;
    json_t *result = json_pack("{s:s, s:o?, s:O?, s:O?, s:s?}", "address", address, "group",
                               id >= 0 ? json_integer(id) : NULL, "bytes_before",
                               json_object_get(report, "bytes_before"), "bytes_after",
                               json_object_get(report, "bytes_after"), "error",
                               has_failed(job) ? job->error : NULL);
    (void)json_array_append_new(defrag->results, result);
    if (has_failed(job)) defrag->has_failure = true;

    if (defrag->cli->format == CLI_FORMAT_JSON) return;
    (void)printf("%s", address);
    if (id >= 0) (void)printf(", group %lld", id);
    if (has_failed(job)) {
        (void)printf(": failed: %s.\n", job->error);
    } else {
        (void)printf(": %s before, %s after.\n",
                     size_text_of(cli_json_number(report, "bytes_before")).text,
                     size_text_of(cli_json_number(report, "bytes_after")).text);
    }
    (void)fflush(stdout); /* main checks stdout at the end. */
}

static void defrag_replica(struct defrag *defrag, const struct cli_member *member, long long id)
{
    char body[48];
    (void)snprintf(body, sizeof body, "{\"group\":%lld}", id);
    struct job job;
    job_begin(defrag->cli, member, "/v1/defrag", body, &job);
    json_t *report = NULL;
    if (!has_failed(&job)) {
        report = await_rewrite(&job);
        const char *error = json_string_value(json_object_get(report, "error"));
        if (report != NULL && error == NULL) await_catch_up(defrag->cli, &job, id);
        defrag->is_stopped = has_failed(&job);
        if (error != NULL) fail(&job, error);
    }
    report_defrag(defrag, &job, id, report);
    json_decref(report);
    job_end(&job);
}

static void defrag_member(struct defrag *defrag, const struct cli_member *member)
{
    if (member->status == NULL) {
        struct job job = {.member = member, .error = "the node does not respond"};
        report_defrag(defrag, &job, -1, NULL);
    }
    size_t i;
    json_t *group;
    json_array_foreach(json_object_get(member->status, "groups"), i, group)
    {
        long long id = cli_json_integer(group, "group");
        bool is_wanted =
            defrag->cli->options->group < 0 ? id > 0 : id == defrag->cli->options->group;
        if (is_wanted && !defrag->is_stopped) defrag_replica(defrag, member, id);
    }
}

static int defrag_members(const struct cli *cli, const struct cli_survey *survey)
{
    struct defrag defrag = {.cli = cli, .results = json_array()};
    for (size_t i = 0; i < survey->members_count && !defrag.is_stopped; i++)
        defrag_member(&defrag, &survey->members[i]);

    int code = defrag.has_failure ? TRILITH_ERROR : TRILITH_OK;
    if (cli->options->group >= 0 && json_array_size(defrag.results) == 0) {
        (void)report_error("no node has a replica of group %lld", (long long)cli->options->group);
        code = TRILITH_NOT_FOUND;
    } else if (cli->format == CLI_FORMAT_JSON) {
        cli_print_json(defrag.results);
    }
    if (defrag.is_stopped) {
        (void)report_error("stopped, because the last replica may be out of service; check "
                           "`trilith status` and repeat the command");
    }

    json_decref(defrag.results);
    return code;
}

int cli_defrag(struct cli *cli)
{
    if (cli->options->group == 0) {
        return report_exit(TRILITH_USAGE, "group 0 has no keys; data groups begin at 1");
    }
    struct cli_survey survey;
    int code = find_members(cli, "defrag", &survey);
    if (code == TRILITH_OK) code = defrag_members(cli, &survey);
    cli_survey_end(&survey);
    return code;
}
