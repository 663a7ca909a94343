/* sync.c - the verb `sync`, which makes a prefix equal to its source; see sync.h. */

#include "sync.h"

#include <inttypes.h>
#include <jansson.h>
#include <limits.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

#include "../common/report.h"
#include "../fleet/wait.h"
#include "../keys/prefix.h"
#include "../versions/indexes.h"
#include "../versions/rules.h"
#include "git.h"
#include "guards.h"
#include "preview.h"
#include "steps.h"
#include "trilith/wire/row.h"

#define EXIT_DIFFERS TRILITH_CONDITION_FAILED

bool sync_check_prefix(const char *prefix)
{
    if (!prefix_check(prefix)) return false;
    if (strlen(prefix) > KEY_BYTES_MAX - strlen(RELEASES_PREFIX RELEASES_WRITER))
        return report_error("the prefix is too long");
    return !bytes_have_prefix(bytes_of(prefix), bytes_of(".trilith/")) ||
           report_error("the keys under .trilith/ are the records of releases and hosts; name "
                        "another prefix");
}

bool sync_check_entries(const struct cli *cli, struct sync_entries *entries, const char *source)
{
    if (!sync_entries_sort(entries)) return false;
    bool has_keys = false;
    for (uint32_t i = 0; i < entries->count; i++) has_keys |= !entries->all[i].is_skipped;
    return has_keys || cli->options->config.allows_empty ||
           report_error(
               "%s has no keys, so nothing was changed; --allow-empty deletes all keys of %s",
               source, entries->prefix);
}

/* ---- applying a plan ---- */

static bool can_ask(void)
{
    return isatty(STDIN_FILENO) != 0 && isatty(STDERR_FILENO) != 0;
}

/* Returns an exit code that is 0 if the user agrees. cli_confirm() agrees if it cannot ask, but the
 * command line of a sync does not say what is deleted, and a pipe must not replace the reply. */
static int confirm(const struct sync_plan *plan)
{
    const struct cli *cli = plan->cli;
    if (cli->options->is_confirmed) return TRILITH_OK;
    if (!can_ask()) {
        (void)report_error("nothing was changed, because there is no terminal to ask on; --yes "
                           "writes the changes, and --dry-run only shows them");
        return TRILITH_USAGE;
    }

    if (cli->format == CLI_FORMAT_JSON) sync_preview_print(plan, stderr);
    if (cli_confirm(cli, "Write %" PRIu32 " change%s to %s in the cluster at %s?",
                    plan->changes_count, plan->changes_count == 1 ? "" : "s", plan->prefix,
                    trilith_client_endpoint(cli->client))) {
        return TRILITH_OK;
    }
    (void)report_error("nothing was changed");
    return TRILITH_ERROR;
}

/* Prints the changes, and what else the user should know about the prefix. */
static void show(const struct sync_plan *plan)
{
    if (plan->cli->format != CLI_FORMAT_JSON) sync_preview_print(plan, stdout);
    (void)fflush(stdout); /* main checks stdout at the end */

    const char *inner;
    json_t *is_contested;
    json_object_foreach(plan->scope->owners, inner, is_contested)
    {
        if (json_is_false(is_contested))
            report_note("leaving %s alone, because it has syncs of its own",
                        key_text_of(bytes_of(inner)).text);
    }
    if (plan->is_unfinished)
        report_note("an earlier sync is unfinished, so the hosts wait for a complete one");
}

static bool check_steps(const struct cli *cli, uint32_t steps_count)
{
    if (steps_count <= 1) return true;
    if (!cli->options->config.allows_steps)
        return report_error("nothing was changed, because one transaction holds only 1,023 keys "
                            "and 2 MiB; " SYNC_STEPS_HINT);
    report_warning("the change takes %" PRIu32
                   " transactions, so readers other than mirror and exec can see parts of it",
                   steps_count);
    return true;
}

/* Says at the first release that an outer prefix has lost these keys, which may be a mistake. */
static void warn_of_outer(const struct sync_plan *plan)
{
    const struct bytes prefix = bytes_of(plan->prefix);
    [[gnu::cleanup(releases_clear)]] struct releases releases;
    [[gnu::cleanup(trilith_response_clear)]] struct trilith_response response;
    (void)releases_read(plan->cli, prefix, &releases, &response);
    const struct release_record *outer =
        releases_find_owner(&releases, bytes_make(prefix.data, prefix.count - 1));
    if (outer == NULL) return;
    report_warning("from now on, the syncs of %s leave %s alone", outer->prefix, plan->prefix);
    sync_scope_suggest_takeover(prefix);
}

/* Says at the first release that the prefix cannot be rolled back, when there is still time. */
static void suggest_rule(const struct sync_plan *plan)
{
    const struct bytes prefix = bytes_of(plan->prefix);
    [[gnu::cleanup(rules_clear)]] struct rules rules = {};
    if (!rules_try_read(plan->cli, prefix, RULES_READ_CLOCK, &rules) ||
        rules_find_covering(&rules, prefix) != NULL)
        return;
    [[gnu::cleanup(strbuf_clear)]] struct strbuf word = {};
    key_add_quoted(&word, prefix);
    report_hint("to be able to roll back, run `trilith versions keep %s --count 20`",
                (const char *)word.data);
}

/* Writes the changes and their release, and returns an exit code. */
static int write_release(const struct sync_plan *plan, const struct sync_origin *origin,
                         uint32_t steps_count, uint64_t *out_number)
{
    const bool is_json = plan->cli->format == CLI_FORMAT_JSON;
    char nonce[HASH_TEXT_BYTES];
    int code = steps_count > 0 ? confirm(plan) : TRILITH_OK;
    if (code == TRILITH_OK) code = sync_steps_write(plan, steps_count, nonce);
    if (code == TRILITH_OK) code = sync_publish(plan, origin, nonce, out_number);
    if (code != TRILITH_OK || is_json) return code;

    if (steps_count > 0) {
        (void)printf("Wrote %" PRIu32 " change%s in %" PRIu32 " transaction%s.\n",
                     plan->changes_count, plan->changes_count == 1 ? "" : "s", steps_count,
                     steps_count == 1 ? "" : "s");
    }
    report_line("This is release %" PRIu64 " of %s", *out_number, plan->prefix);
    if (*out_number == 1) {
        warn_of_outer(plan);
        suggest_rule(plan);
    }
    return code;
}

int sync_apply(const struct sync_plan *plan, const struct sync_origin *origin,
               const json_t *ignored, json_t *result)
{
    const struct cli *cli = plan->cli;
    show(plan);
    const uint32_t steps_count = sync_steps_count(plan);
    int code = origin->is_rollback ? TRILITH_OK : sync_check_guards(plan, origin, ignored, result);
    if (code == TRILITH_OK && !check_steps(cli, steps_count)) code = TRILITH_ERROR;
    if (code != TRILITH_OK && code != EXIT_DIFFERS) return code;

    /* A script without --yes may only want to compare, so it gets no release without changes. */
    const bool differs = plan->changes_count > 0 || plan->is_unfinished;
    const bool is_written = code == TRILITH_OK && !cli->options->is_dry_run &&
                            sync_needs_release(plan, origin) &&
                            (differs || cli->options->is_confirmed || can_ask());
    const struct release_record *record = sync_scope_record(plan->scope);
    uint64_t number = record != NULL ? record->all->number : 0;
    if (is_written) code = write_release(plan, origin, steps_count, &number);
    if (is_written && code != TRILITH_OK) return code;

    if (differs && !is_written) code = EXIT_DIFFERS;
    cli_json_put(result, "written", json_boolean(is_written && steps_count > 0));
    cli_json_put(result, "transactions", json_integer(steps_count));
    if (code == TRILITH_OK && number != 0) cli_json_put_number(result, "release", number);
    if (code == TRILITH_OK && cli->options->config.awaits_hosts)
        code = fleet_wait(cli, plan->prefix, number, result);
    if (cli->format == CLI_FORMAT_JSON) {
        sync_preview_add_fields(plan, result);
        cli_print_json_line(result);
    }
    return code;
}

/* ---- the verb ---- */

/* Lists a directory or a file. `root` holds its real path as long as the entries are used. */
static int read_path(const struct cli *cli, const char *path, char root[PATH_MAX],
                     struct sync_entries *entries)
{
    /* A link such as the `current` of a mirror is resolved once, so that it gives one state. */
    struct stat status;
    const bool asks_git = !cli->options->config.ignores_git;
    const bool is_found =
        strcmp(path, "-") != 0 && realpath(path, root) != NULL && stat(root, &status) == 0;
    int code;
    if (!is_found || !S_ISDIR(status.st_mode)) {
        code = sync_read_file(entries, cli, path);
    } else if (cli->options->format != NULL) {
        code = report_exit(
            TRILITH_USAGE,
            "--format applies to a file, but %s is a directory, whose files are stored as they are",
            path);
    } else {
        code = sync_read_directory(entries, root, asks_git) ? TRILITH_OK : TRILITH_ERROR;
    }

    if (code == TRILITH_OK && is_found && asks_git && git_is_in_work_tree(root))
        git_describe(root, &entries->origin);
    return code;
}

int cli_sync(struct cli *cli)
{
    const char *from = cli->options->config.source_prefix, *prefix = cli->args[cli->args_count - 1];
    const char *source = from != NULL ? from : cli->args[0];
    if (!sync_check_prefix(prefix)) return TRILITH_USAGE;

    char root[PATH_MAX];
    [[gnu::cleanup(sync_scope_clear)]] struct sync_scope scope = sync_scope_make(cli, prefix);
    [[gnu::cleanup(sync_entries_clear)]] struct sync_entries entries = {
        .prefix = prefix, .exclusions = scope.exclusions};
    int code = from != NULL ? sync_read_prefix(&entries, cli, from)
                            : read_path(cli, source, root, &entries);
    if (code != TRILITH_OK) return code;
    if (!sync_check_entries(cli, &entries, strcmp(source, "-") != 0 ? source : "standard input") ||
        !(cli->options->config.allows_any_names || sync_entries_check_paths(&entries)))
        return TRILITH_ERROR;

    [[gnu::cleanup(sync_plan_clear)]] struct sync_plan plan = {};
    code = sync_scope_read(&scope, cli);
    if (code == TRILITH_OK) code = sync_plan_make(cli, &scope, &entries, true, &plan);
    if (code != TRILITH_OK) return code;

    [[gnu::cleanup(json_decrefp)]] json_t *result = json_object();
    return sync_apply(&plan, &entries.origin, entries.ignored, result);
}
