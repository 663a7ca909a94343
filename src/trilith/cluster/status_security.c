/* status_security.c - what `status` reports about open nodes and secrets, and `secret wait`. */

#include <jansson.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "cluster.h"
#include "../common/retry.h"
#include "trilith/security/secret.h"

#define WAIT_PAUSES_COUNT 5u /* calls of retry_pause() between two surveys */
#define ID_SHOWN_BYTES 8     /* the hex digits shown of a secret's id; JSON has all 32 */

/* Returns the field `security` of the member's status, or NULL if the member does not respond. */
static const json_t *security_of(const struct cli_member *member)
{
    return json_object_get(member->status, "security");
}

static bool is_open(const json_t *security)
{
    return json_is_true(json_object_get(security, "open"));
}

bool cli_is_open(struct trilith_client *client)
{
    struct trilith_response response;
    enum trilith_status status;
    json_t *root = cli_get_json(client, "/v1/status", &response, &status);
    bool is_node_open = is_open(json_object_get(root, "security"));
    json_decref(root);
    trilith_response_clear(&response);
    return is_node_open;
}

static bool has_secret_file(const json_t *security)
{
    return json_object_get(security, "uses") != NULL;
}

static void print_secrets(const char *who, const json_t *security)
{
    (void)printf("Secrets of %s: ", who);
    if (!has_secret_file(security)) {
        (void)puts(security == NULL ? "unknown." : "none, because it has no --secret-file.");
        return;
    }
    (void)printf("uses %.*s, accepts", ID_SHOWN_BYTES, cli_json_text(security, "uses"));
    size_t i;
    json_t *id;
    json_array_foreach(json_object_get(security, "secrets"), i, id)
    {
        if (json_is_string(id)) (void)printf(" %.*s", ID_SHOWN_BYTES, json_string_value(id));
    }
    unsigned long long count = cli_json_number(security, "outdated_connections");
    (void)printf("%s, %llu outdated connection%s.\n", is_open(security) ? " open" : "", count,
                 count == 1 ? "" : "s");
}

/* Returns whether the node failed to reload its secret file, which comes first in `not_reloaded`.
 * An invalid TLS file does not block a rotation. */
static bool has_wrong_secret_file(const json_t *security)
{
    const json_t *first = json_array_get(json_object_get(security, "not_reloaded"), 0);
    return json_is_string(first) && strcmp(json_string_value(first), "--secret-file") == 0;
}

/* Prints the secrets of each member, or a single line for all if they agree and no rotation step is
 * in progress. */
static void print_all_secrets(const struct cli_survey *survey)
{
    const json_t *first = NULL;
    bool has_file = false, is_different = false, is_settled = true;
    for (size_t i = 0; i < survey->members_count; i++) {
        const json_t *security = security_of(&survey->members[i]);
        if (security == NULL || cli_json_number(security, "outdated_connections") > 0 ||
            has_wrong_secret_file(security)) {
            is_settled = false;
        }
        if (security == NULL) continue;
        if (first == NULL) first = security;
        has_file |= has_secret_file(security);
        is_different |= !document_have_same_secrets(first, security);
    }

    if (!has_file) return;
    if (is_settled && !is_different) {
        print_secrets("every node", first);
        return;
    }
    for (size_t i = 0; i < survey->members_count; i++) {
        print_secrets(survey->members[i].address, security_of(&survey->members[i]));
    }
}

void cli_print_security(const struct cli_survey *survey)
{
    print_all_secrets(survey);
    cli_print_findings(survey, TOPIC_SECURITY);
    for (size_t i = 0; i < survey->members_count; i++) {
        const struct cli_member *member = &survey->members[i];
        if (member->lacks_security)
            (void)printf("%s is open: " DOCUMENT_OPEN_MEANS ".\n", member->address);
    }
}

/* ---- secret wait ---- */

/* Returns the fields of `security` that a node with this file reports, or NULL after an error. */
static json_t *read_wanted(const char *path)
{
    char reason[SECRET_MESSAGE_BYTES];
    struct secrets secrets;
    json_t *wanted = NULL;
    if (secrets_read(path, &secrets, reason)) {
        json_t *ids = json_array();
        for (uint32_t i = 0; i < secrets.count; i++) {
            (void)json_array_append_new(ids, json_string(secrets.all[i].id));
        }
        wanted =
            json_pack("{s:s, s:o, s:b}", "uses", secrets.is_open_first ? "open" : secrets.all[0].id,
                      "secrets", ids, "open", secrets.has_open);
        if (wanted == NULL) abort();
    } else {
        /* The message omits the path, which may be a secret that was given in place of its file. */
        (void)fprintf(stderr, "trilith: secret wait: the secret file: %s\n", reason);
    }
    explicit_bzero(&secrets, sizeof secrets);
    return wanted;
}

/* Returns whether the member knows a member that the survey lacks. The survey has the list of only
 * one node, which may not yet know a new member. */
static bool knows_further_member(const struct cli_survey *survey, const struct cli_member *member)
{
    size_t i;
    json_t *entry;
    json_array_foreach(json_object_get(member->cluster, "members"), i, entry)
    {
        if (cli_survey_find(survey, cli_json_text(entry, "address")) == NULL) return true;
    }
    return false;
}

/* Returns the reason why the member has not finished switching to the wanted secrets, or NULL. */
static const char *find_obstacle(const struct cli_survey *survey, const struct cli_member *member,
                                 const json_t *wanted)
{
    const json_t *security = security_of(member);
    if (member->denial != NULL) return json_string_value(member->denial);
    if (member->cluster == NULL) return "it does not respond";
    if (!has_secret_file(security)) return "it has no --secret-file";
    if (has_wrong_secret_file(security)) return "it cannot reload its secret file; see its log";
    if (strcmp(cli_json_text(security, "uses"), cli_json_text(wanted, "uses")) != 0) {
        return "it does not use the first line of the file";
    }
    if (!document_have_same_secrets(wanted, security))
        return "it does not accept exactly the file's lines";
    if (cli_json_number(security, "outdated_connections") > 0) return "it has outdated connections";
    return knows_further_member(survey, member) ? "it knows a member that others do not" : NULL;
}

/* Replaces *obstacles with an object that maps addresses to reasons, and prints the new reasons. */
static int check_members(struct cli *cli, const json_t *wanted, json_t **obstacles)
{
    struct cli_survey survey;
    int code = cli_survey_begin(cli, "secret wait", &survey);
    if (code == TRILITH_OK) code = cli_survey_check(cli, "secret wait", &survey);
    json_t *found = json_object();
    for (size_t i = 0; code == TRILITH_OK && i < survey.members_count; i++) {
        const char *reason = find_obstacle(&survey, &survey.members[i], wanted);
        if (reason != NULL) cli_json_put(found, survey.members[i].address, json_string(reason));
    }
    if (code == TRILITH_OK && survey.members_count == 0) {
        cli_json_put(found, "the cluster", json_string("it has not formed yet"));
    }
    cli_survey_end(&survey);

    const char *address;
    json_t *reason;
    json_object_foreach(found, address, reason)
    {
        if (json_equal(reason, json_object_get(*obstacles, address))) continue;
        (void)fprintf(stderr, "Waiting for %s: %s.\n", address, json_string_value(reason));
    }

    json_decref(*obstacles);
    *obstacles = found;
    return code == TRILITH_OK && json_object_size(found) > 0 ? TRILITH_UNAVAILABLE : code;
}

static void report_timeout(json_t *obstacles)
{
    (void)fprintf(stderr, "trilith: secret wait: the timeout has passed\n");
    const char *address;
    json_t *reason;
    json_object_foreach(obstacles, address, reason)
    {
        (void)fprintf(stderr, "  %s: %s\n", address, json_string_value(reason));
    }
}

int cli_secret_wait(struct cli *cli)
{
    json_t *wanted = read_wanted(cli->args[1]);
    if (wanted == NULL) return TRILITH_USAGE;

    const struct retry retry = retry_begin(cli->timeout_ms);
    json_t *obstacles = NULL;
    int code;
    bool has_time = true;
    /* The wait has no time limit unless --timeout was given. */
    while (has_time && (code = check_members(cli, wanted, &obstacles)) == TRILITH_UNAVAILABLE) {
        for (uint32_t i = 0; has_time && i < WAIT_PAUSES_COUNT; i++) {
            has_time = retry_pause(&retry) || !cli->has_timeout;
        }
    }

    if (code == TRILITH_UNAVAILABLE) report_timeout(obstacles);
    if (code == TRILITH_OK && cli->format == CLI_FORMAT_JSON) cli_print_json(wanted);
    if (code == TRILITH_OK && cli->format != CLI_FORMAT_JSON) print_secrets("every node", wanted);
    json_decref(obstacles);
    json_decref(wanted);
    return code;
}
