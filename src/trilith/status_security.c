/* status_security.c - the sentences of status about open nodes and about secrets. */

#include <jansson.h>
#include <stdio.h>
#include <string.h>

#include "cli.h"

#define ID_SHOWN_BYTES 8 /* of the 32 hex digits; JSON output has all of them */
#define OPEN_MEANS "anyone who reaches a port can read and change all data"

/* Returns NULL if the member does not respond, or runs a version without security. */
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
    struct trilith_answer answer;
    enum trilith_status status;
    json_t *root = cli_get_json(client, "/v1/status", &answer, &status);
    bool is_node_open = is_open(json_object_get(root, "security"));
    json_decref(root);
    trilith_answer_clear(&answer);
    return is_node_open;
}

static bool has_secret_file(const json_t *security)
{
    return json_object_get(security, "uses") != NULL;
}

static bool accepts(const json_t *security, const json_t *id)
{
    size_t i;
    json_t *accepted;
    json_array_foreach(json_object_get(security, "secrets"), i, accepted)
    {
        if (json_equal(accepted, id)) return true;
    }
    return false;
}

/* The order of the lines after the first has no effect. */
static bool have_same_secrets(const json_t *one, const json_t *other)
{
    const json_t *ids = json_object_get(one, "secrets");
    size_t i;
    json_t *id;
    json_array_foreach(ids, i, id)
    {
        if (!accepts(other, id)) return false;
    }
    return json_array_size(ids) == json_array_size(json_object_get(other, "secrets")) &&
           is_open(one) == is_open(other) &&
           strcmp(cli_json_text(one, "uses"), cli_json_text(other, "uses")) == 0;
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

/* The secret file is the first in the list. A wrong TLS file does not hold back a rotation. */
static bool has_wrong_secret_file(const json_t *security)
{
    const json_t *first = json_array_get(json_object_get(security, "not_reloaded"), 0);
    return json_is_string(first) && strcmp(json_string_value(first), "--secret-file") == 0;
}

static void print_reload_failures(const struct cli_member *member)
{
    size_t i;
    json_t *option;
    json_array_foreach(json_object_get(security_of(member), "not_reloaded"), i, option)
    {
        if (!json_is_string(option)) continue;
        (void)printf("%s cannot reload %s, and keeps the previous content; see reload_failed in "
                     "its log.\n",
                     member->address, json_string_value(option));
    }
}

/* There is one line for all nodes only when a step of a rotation is complete. */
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
        is_different |= !have_same_secrets(first, security);
    }
    if (!has_file) return;
    if (is_settled && !is_different) {
        print_secrets("every node", first);
        return;
    }
    for (size_t i = 0; i < survey->members_count; i++) {
        print_secrets(survey->members[i].address, security_of(&survey->members[i]));
    }
    if (is_different) (void)puts("The members differ in their secrets.");
}

void cli_print_security(const struct cli_survey *survey)
{
    size_t open_count = 0, known_count = 0;
    for (size_t i = 0; i < survey->members_count; i++) {
        const json_t *security = security_of(&survey->members[i]);
        known_count += security != NULL;
        open_count += is_open(security);
    }
    print_all_secrets(survey);
    for (size_t i = 0; i < survey->members_count; i++) {
        const struct cli_member *member = &survey->members[i];
        print_reload_failures(member);
        if (member->is_open_alone || (is_open(security_of(member)) && open_count < known_count)) {
            (void)printf("%s is open: " OPEN_MEANS ".\n", member->address);
        }
    }
    if (open_count > 0 && open_count == known_count) {
        (void)puts("The cluster is open: " OPEN_MEANS ".");
    }
}
