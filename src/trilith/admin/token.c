/* token.c - the verb token, with all of its actions. */

#include <jansson.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "../cluster/cluster.h"
#include "../common/records.h"
#include "../common/report.h"
#include "trilith/wire/token.h"
#include "trilith/base/strbuf.h"
#include "trilith/base/utf8.h"
#include "trilith/security/secret.h"

#define PATH "/v1/tokens"
#define BLOCKED_PATH "/v1/blocked-names"
#define PATH_BYTES (32u + 3 * TOKEN_NAME_BYTES_MAX)

static_assert(CLI_GRANTS_MAX == TOKEN_GRANTS_MAX, "the command line takes what a token can have");
static_assert(CLI_TOKEN_SECONDS_MAX == TOKEN_DURATION_S_MAX, "the same limit as the node");

/* Returns whether some members have not confirmed the change, and prints them. */
static bool report_lagging(const json_t *root, const char *effect)
{
    const json_t *lagging = json_object_get(root, "lagging");
    if (json_array_size(lagging) == 0) return false;
    [[gnu::cleanup(strbuf_clear)]] struct strbuf list = {};
    for (size_t i = 0; i < json_array_size(lagging); i++) {
        const char *address = json_string_value(json_array_get(lagging, i));
        strbuf_printf(&list, " %s", address != NULL ? address : "-");
    }
    report_note("these members are lagging, and may %s until they catch up:%s", effect,
                (const char *)list.data);
    return true;
}

/* Writes the path COLLECTION/NAME, followed by the suffix. */
static void make_path(const char *collection, const char *name, const char *suffix,
                      char out_path[PATH_BYTES])
{
    struct strbuf escaped = {};
    strbuf_add_escaped(&escaped, bytes_of(name));
    (void)snprintf(out_path, PATH_BYTES, "%s/%s%s", collection, (const char *)escaped.data, suffix);
    strbuf_clear(&escaped);
}

/* Sends a request that must not be repeated. `body` may be NULL. Returns the document of the
 * response, or NULL after it has reported an error. */
static json_t *send_once(const struct cli *cli, const char *method, const char *path,
                         const char *body, int *out_code)
{
    const struct cli_rights *rights = &cli->options->token.rights;
    const struct trilith_header headers[] = {
        cli_json_headers[0],
        {rights->reads_all || rights->writes_all ? "Trilith-All-Keys" : NULL, "true"},
        {NULL, NULL}};
    [[gnu::cleanup(trilith_response_clear)]] struct trilith_response response;
    enum trilith_status status =
        trilith_request_once(cli->client, method, path, body, body != NULL ? strlen(body) : 0,
                             body != NULL ? headers : NULL, &response);
    if (response.http_status == 405) {
        *out_code = report_exit(TRILITH_ERROR,
                                "the node at %s is too old for this command; upgrade it, or name "
                                "an upgraded node with -e",
                                trilith_client_endpoint(cli->client));
        return NULL;
    }
    return cli_parse_or_report(&response, status, report_verb(), out_code);
}

/* ---- add and set ---- */

/* Appends a prefix to the list `field`. Returns false if the prefix is not UTF-8. */
static bool append_prefix(json_t *root, const char *field, const char *head, struct bytes tail)
{
    [[gnu::cleanup(strbuf_clear)]] struct strbuf prefix = {};
    strbuf_add(&prefix, bytes_of(head));
    strbuf_add(&prefix, tail);
    const char *text = prefix.count > 0 ? (const char *)prefix.data : "";
    return json_array_append_new(json_object_get(root, field), json_stringn(text, prefix.count)) ==
           0;
}

/* Returns the rights of the options as a new object, or NULL after it has reported an error. */
static json_t *describe_rights(const struct cli_options *options)
{
    const struct cli_rights *rights = &options->token.rights;
    [[gnu::cleanup(json_decrefp)]] json_t *root = json_pack("{s:[], s:[]}", "read", "write");
    if (rights->is_admin) cli_json_put(root, "admin", json_true());
    if (options->has_backup) cli_json_put(root, "backup", json_true());

    bool is_ok = !(rights->reads_all || rights->writes_all) ||
                 append_prefix(root, rights->writes_all ? "write" : "read", "", bytes_of(""));
    for (uint32_t i = 0; i < rights->grants_count && is_ok; i++) {
        const struct cli_grant *grant = &rights->grants[i];
        is_ok = append_prefix(root, grant->kind == CLI_GRANT_READ ? "read" : "write",
                              grant->kind == CLI_GRANT_REPORT ? HOSTS_PREFIX : "",
                              bytes_make(grant->prefix, grant->prefix_bytes));
    }
    if (is_ok) return TL_TAKE(&root);
    (void)report_error("a prefix must be text in UTF-8");
    return NULL;
}

/* Sends a document like send_once(). */
static json_t *send_document(const struct cli *cli, const char *method, const char *path,
                             const json_t *document, int *out_code)
{
    char *body = json_dumps(document, JSON_COMPACT);
    if (body == NULL) abort();
    json_t *root = send_once(cli, method, path, body, out_code);
    free(body);
    return root;
}

static int add(const struct cli *cli, const char *name)
{
    const struct cli_rights *rights = &cli->options->token.rights;
    [[gnu::cleanup(json_decrefp)]] json_t *token = describe_rights(cli->options);
    if (token == NULL) return TRILITH_USAGE;
    cli_json_put(token, "name", json_string(name));
    if (rights->is_certificate) cli_json_put(token, "certificate", json_true());
    if (rights->is_any_certificate) cli_json_put(token, "any_certificate", json_true());
    if (cli->options->token.expires_s != 0)
        cli_json_put_number(token, "expires_in", cli->options->token.expires_s);

    int code;
    [[gnu::cleanup(json_decrefp)]] json_t *root = send_document(cli, "POST", PATH, token, &code);
    if (code == TRILITH_UNKNOWN) {
        report_note("if `trilith token list` shows %s, remove it and add it again, because the "
                    "text of a token is shown only once",
                    name);
    }
    if (root == NULL) return code;

    if (cli->format == CLI_FORMAT_JSON || !(rights->is_certificate || rights->is_any_certificate)) {
        records_print_document(cli->format, root, "%s", cli_json_text(root, "token"));
    } else {
        (void)fprintf(stderr, "Added %s, for %s.\n", name,
                      rights->is_any_certificate ? "all verified client certificates that have no "
                                                   "token of their own and no blocked name"
                                                 : "client certificates with this common name");
    }

    /* The exit code stays 0, so that a script keeps the only copy of the token's text. */
    (void)report_lagging(root, "refuse the token");
    return TRILITH_OK;
}

static int set(const struct cli *cli, const char *name)
{
    const struct cli_rights *rights = &cli->options->token.rights;
    [[gnu::cleanup(json_decrefp)]] json_t *given = describe_rights(cli->options);
    if (given == NULL) return TRILITH_USAGE;

    char path[PATH_BYTES];
    make_path(PATH, name, "/rights", path);
    int code;
    [[gnu::cleanup(json_decrefp)]] json_t *root =
        send_document(cli, rights->replaces ? "PUT" : "POST", path, given, &code);
    if (code == TRILITH_UNKNOWN) report_note("the rights may have changed; repeat the command");
    if (root == NULL) return code;

    const json_t *before = json_object_get(root, "before"), *after = json_object_get(root, "after");
    if (cli->format == CLI_FORMAT_JSON) {
        cli_print_json(root);
    } else {
        cli_print_rights("Before: ", before);
        cli_print_rights("After:  ", after);
    }
    if (!rights->replaces && json_equal(before, after))
        report_note("the token already had these rights; --replace takes the others away");
    if (rights->replaces && json_array_size(json_object_get(after, "roles")) > 0)
        report_note("the token keeps its roles, which `etcdctl user revoke-role` takes away");

    /* As with a removal, a script must learn that a member still allows too much. */
    bool lags = report_lagging(root, "apply the earlier rights");
    return lags && rights->replaces ? TRILITH_UNAVAILABLE : TRILITH_OK;
}

/* ---- rotate ---- */

static int rotate(const struct cli *cli, const char *name)
{
    char path[PATH_BYTES];
    make_path(PATH, name, "/rotate", path);
    char expiry[32] = "";
    if (cli->options->token.expires_s != 0)
        (void)snprintf(expiry, sizeof expiry, ",\"expires_in\":%u", cli->options->token.expires_s);
    char body[80];
    (void)snprintf(body, sizeof body, "{\"overlap\":%lld%s}",
                   (long long)cli->options->token.overlap_s, expiry);

    int code;
    [[gnu::cleanup(json_decrefp)]] json_t *root = send_once(cli, "POST", path, body, &code);
    if (code == TRILITH_UNKNOWN)
        report_note("the overlap may have begun, and the new text is lost; repeat the command");
    if (root == NULL) return code;

    records_print_document(cli->format, root, "%s", cli_json_text(root, "token"));
    /* The exit code stays 0, so that a script keeps the only copy of the new text. */
    (void)report_lagging(root, "accept only the old text");
    return TRILITH_OK;
}

/* ---- remove ---- */

static int remove_token(const struct cli *cli, const char *name)
{
    char path[PATH_BYTES];
    make_path(PATH, name, "", path);
    int code;
    [[gnu::cleanup(json_decrefp)]] json_t *root = send_once(cli, "DELETE", path, NULL, &code);
    if (code == TRILITH_UNKNOWN) {
        report_note("the token may still be valid; repeat the command until it exits with 0 or "
                    "with 3 (not found)");
    }
    if (root == NULL) return code;

    if (strcmp(name, TOKEN_ROOT_NAME) == 0) {
        records_print_document(cli->format, root,
                               "Removed the password and the certificate of root. Its text ends "
                               "only with the secret.");
    } else {
        records_print_document(cli->format, root, "Removed %s.", utf8_masked_of(name).text);
    }
    return report_lagging(root, "accept the token") ? TRILITH_UNAVAILABLE : TRILITH_OK;
}

/* Removes the expired tokens. Lagging members do not matter, because they refuse these too. */
static int remove_expired(const struct cli *cli)
{
    int code;
    [[gnu::cleanup(json_decrefp)]] json_t *root =
        send_once(cli, "DELETE", PATH "?expired=1", NULL, &code);
    if (root == NULL) return code;

    const json_t *removed = json_object_get(root, "removed");
    if (cli->format == CLI_FORMAT_JSON || json_array_size(removed) == 0) {
        records_print_document(cli->format, root, "No token has expired.");
    } else {
        cli_print_names("Removed:", removed);
    }
    return TRILITH_OK;
}

/* ---- block and unblock ---- */

static int set_blocked(const struct cli *cli, const char *name, bool is_blocked)
{
    char path[PATH_BYTES];
    make_path(BLOCKED_PATH, name, "", path);
    int code;
    [[gnu::cleanup(json_decrefp)]] json_t *root =
        send_once(cli, is_blocked ? "PUT" : "DELETE", path, NULL, &code);
    if (root == NULL) return code;

    records_print_document(cli->format, root, "%s %s.", is_blocked ? "Blocked" : "Unblocked",
                           utf8_masked_of(name).text);
    bool lags = report_lagging(root, is_blocked ? "accept the name" : "refuse the name");
    return lags && is_blocked ? TRILITH_UNAVAILABLE : TRILITH_OK;
}

/* ---- list ---- */

static int list(const struct cli *cli)
{
    [[gnu::cleanup(trilith_response_clear)]] struct trilith_response response;
    enum trilith_status status;
    [[gnu::cleanup(json_decrefp)]] json_t *root =
        cli_get_json(cli->client, PATH "?uses=1", &response, &status);
    if (response.http_status == 400) { /* The node is too old for the parameter. */
        trilith_response_clear(&response);
        root = cli_get_json(cli->client, PATH, &response, &status);
    }
    if (root == NULL) return cli_report(&response, status, report_verb());

    if (cli->format == CLI_FORMAT_JSON) {
        cli_print_json(root);
    } else {
        cli_print_tokens(root);
        cli_print_token_uses(root);
    }
    return TRILITH_OK;
}

/* ---- the verb ---- */

int cli_token(struct cli *cli)
{
    const char *action = cli->args[0];
    report_add_action(action);
    if (strcmp(action, "list") == 0) return list(cli);
    const char *name = cli->args[1];
    /* The message does not quote the argument, which may be a token instead of its name. */
    if (!cli->options->token.selects_expired && !token_name_is_valid(bytes_of(name)))
        return report_exit(TRILITH_USAGE, "a name must have " TOKEN_NAME_RULE);
    if (cli_check_endpoints(cli, "token") != TRILITH_OK) return TRILITH_ERROR;

    if (cli->options->token.selects_expired) return remove_expired(cli);
    if (strcmp(action, "block") == 0) return set_blocked(cli, name, true);
    if (strcmp(action, "unblock") == 0) return set_blocked(cli, name, false);
    if (strcmp(action, "set") == 0) return set(cli, name);
    if (strcmp(action, "rotate") == 0) return rotate(cli, name);
    return strcmp(action, "add") == 0 ? add(cli, name) : remove_token(cli, name);
}
