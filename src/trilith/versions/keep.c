/* keep.c - the verb `versions keep`: sets or removes a rule, and waits until that is complete. */

#include <inttypes.h>
#include <jansson.h>

#include "../common/report.h"
#include "../common/retry.h"
#include "indexes.h"
#include "rules.h"

#define SLOW_MS 3000u /* the wait after which the verb says what it is waiting for */

struct keep {
    const struct cli *cli;
    struct bytes prefix;
    uint32_t count;
    uint32_t deleted_for_s; /* 0 for the default of the nodes */
    struct rules rules;
    const struct rule *rule; /* the rule with exactly this prefix in `rules`, or NULL */
};

static int keep_read(struct keep *keep)
{
    int code = rules_read(keep->cli, keep->prefix, RULES_READ_CLOCK, &keep->rules);
    keep->rule = code == TRILITH_OK ? rules_find_covering(&keep->rules, keep->prefix) : NULL;
    if (keep->rule != NULL && keep->rule->prefix.count != keep->prefix.count) keep->rule = NULL;
    return code;
}

/* Asks for confirmation if the new rule deletes versions that the present rule keeps. */
static bool keep_confirm(const struct keep *keep)
{
    const struct rule *old = keep->rule;
    if (old == NULL || (keep->count >= old->count && keep->deleted_for_s >= old->deleted_for_s))
        return true;
    const char *question = keep->count == 0 ? "Remove the rule and delete all versions of"
                                            : "Delete the versions beyond the new limits of";
    return cli_confirm(keep->cli, "%s %s in the cluster at %s?", question,
                       key_text_of(keep->prefix).text,
                       trilith_client_endpoint(keep->cli->client)) ||
           report_error("nothing was changed");
}

static int keep_send(const struct keep *keep)
{
    struct strbuf path = {};
    rules_add_path(&path, keep->prefix);
    strbuf_printf(&path, "&count=%" PRIu32, keep->count);
    if (keep->count > 0 && keep->deleted_for_s > 0)
        strbuf_printf(&path, "&deleted_for=%" PRIu32, keep->deleted_for_s);

    const struct trilith_header headers[] = {
        {keep->cli->options->is_all ? "Trilith-All-Keys" : NULL, "true"}, {}};
    struct trilith_response response;
    enum trilith_status status = trilith_request(keep->cli->client, "PUT", (const char *)path.data,
                                                 "", 0, headers, true, &response);
    if (status != TRILITH_OK) (void)cli_report(&response, status, "versions");
    if (status == TRILITH_UNKNOWN)
        (void)report_error("some tablets may have the new rule; repeat the command");
    trilith_response_clear(&response);
    strbuf_clear(&path);
    return (int)status;
}

static bool keep_is_pending(const struct keep *keep)
{
    if (keep->rule == NULL || keep->rule->count != keep->count) return false;
    /* A removal also continues while the clock is in doubt. */
    enum rule_state state = keep->rule->state;
    return keep->count == 0 ? state != RULE_INCOMPLETE : state == RULE_BUILDING;
}

static const char *keep_explain_pending(const struct keep *keep)
{
    return rule_state_explain(keep->count == 0 ? RULE_REMOVING : RULE_BUILDING);
}

/* Reads the rule until its pass has ended. Only --timeout limits the wait. Returns an exit code. */
static int keep_wait(struct keep *keep)
{
    const struct cli *cli = keep->cli;
    const struct retry limit = retry_begin(cli->timeout_ms), slow = retry_begin(SLOW_MS);
    bool has_explained = false;
    for (;;) {
        int code = keep_read(keep);
        if (code != TRILITH_OK || !keep_is_pending(keep) || cli->options->skips_wait) return code;

        const char *reason = keep_explain_pending(keep);
        if (!retry_pause(&limit) && cli->has_timeout) {
            return report_exit(TRILITH_UNAVAILABLE,
                               "the rule %s; the same command resumes the wait", reason);
        }
        if (!has_explained && retry_is_over(&slow)) {
            (void)report_error("waiting, because the rule %s", reason);
            has_explained = true;
        }
    }
}

/* Checks that the cluster has the rule that the user has asked for. */
static bool keep_check(const struct keep *keep)
{
    const struct rule *rule = keep->rule;
    if (keep_is_pending(keep) || (rule == NULL && keep->count == 0)) return true;
    if (rule == NULL || rule->count != keep->count)
        return report_error("another client has changed the rule meanwhile");
    return rule->state == RULE_READY ||
           report_error("the rule %s", rule_state_explain(rule->state));
}

static void keep_print(const struct keep *keep, bool had_rule)
{
    const struct key_text prefix = key_text_of(keep->prefix);
    if (keep->cli->format == CLI_FORMAT_JSON) {
        json_t *object = keep->rule != NULL
                             ? rule_to_json(keep->rule)
                             : json_pack("{s:i,s:s}", "count", 0, "state", "removed");
        cli_encode(object, "prefix", "prefix_encoding", keep->prefix.data, keep->prefix.count);
        cli_print_json_line(object);
        json_decref(object);
    } else if (keep_is_pending(keep)) {
        (void)printf("The rule for %s %s.\n", prefix.text, keep_explain_pending(keep));
    } else if (keep->count > 0) {
        (void)printf("Keeping %" PRIu32 " versions of each key under %s.\n", keep->count,
                     prefix.text);
    } else if (had_rule) {
        (void)printf("Removed the rule for %s, and its versions.\n", prefix.text);
    } else {
        (void)printf("There is no rule for exactly %s.\n", prefix.text);
    }
}

/* Warns if no key has the prefix, which may then be mistyped or be meant as a pattern. */
static void keep_warn_if_empty(const struct keep *keep)
{
    const struct trilith_scan_options options = {.prefix = keep->prefix.data,
                                                 .prefix_bytes = keep->prefix.count,
                                                 .keys_only = true,
                                                 .independent_pages = true};
    [[gnu::cleanup(cursor_close)]] struct cursor cursor = cursor_open(keep->cli, &options);
    cursor.limit = 1;
    const struct trilith_item *item;
    if (keys_next(&cursor, &item) || cursor.status != TRILITH_OK) return;
    report_note("no key begins with %s yet; a prefix has no wildcards",
                key_text_of(keep->prefix).text);
}

static int keep_run(struct keep *keep)
{
    int code = keep_read(keep);
    if (code != TRILITH_OK) return code;

    /* A user who only changes the count must not shorten this period by omitting it. */
    bool had_rule = keep->rule != NULL;
    if (had_rule && keep->deleted_for_s == 0) keep->deleted_for_s = keep->rule->deleted_for_s;
    if (!keep_confirm(keep)) return TRILITH_ERROR;

    code = keep_send(keep);
    if (code == TRILITH_OK) code = keep_wait(keep);
    if (code != TRILITH_OK) return code;
    if (!keep_check(keep)) return TRILITH_ERROR;
    keep_print(keep, had_rule);
    if (keep->count > 0 && keep->prefix.count > 0) keep_warn_if_empty(keep);
    return TRILITH_OK;
}

int cli_versions_keep(struct cli *cli)
{
    struct keep keep = {.cli = cli,
                        .prefix = bytes_of(cli->options->is_all ? "" : cli->args[1]),
                        .count = cli->options->versions.count,
                        .deleted_for_s = cli->options->versions.deleted_for_s};
    int code = keep_run(&keep);
    rules_clear(&keep.rules);
    return code;
}
