/* sync.c - the verb `sync`, which makes a prefix equal to a directory or a file; see sync.h. */

#include "sync.h"

#include <inttypes.h>
#include <jansson.h>
#include <limits.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

#include "../common/report.h"
#include "../keys/prefix.h"
#include "preview.h"
#include "steps.h"

#define EXIT_DIFFERS TRILITH_CONDITION_FAILED

int sync_compare(const struct cli *cli, struct sync_entries *entries, const char *source,
                 struct sync_plan *plan)
{
    if (!sync_entries_sort(entries)) return TRILITH_ERROR;

    bool has_keys = false;
    for (uint32_t i = 0; i < entries->count; i++) has_keys |= !entries->all[i].is_skipped;
    if (!has_keys && !cli->options->config.allows_empty) {
        (void)report_error("%s has no keys, so nothing was changed; --allow-empty deletes all keys "
                           "of %s",
                           source, entries->prefix);
        return TRILITH_ERROR;
    }
    return sync_plan_make(cli, entries, plan);
}

/* Returns an exit code that is 0 if the user agrees. cli_confirm() agrees if it cannot ask, but the
 * command line of a sync does not say what is deleted, and a pipe must not replace the reply. */
static int confirm(const struct sync_plan *plan)
{
    const struct cli *cli = plan->cli;
    if (cli->options->is_confirmed) return TRILITH_OK;
    if (isatty(STDIN_FILENO) == 0 || isatty(STDERR_FILENO) == 0) {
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

int sync_apply(const struct sync_plan *plan, json_t *result)
{
    const struct cli_options *options = plan->cli->options;
    bool is_json = plan->cli->format == CLI_FORMAT_JSON;
    if (!is_json) sync_preview_print(plan, stdout);
    (void)fflush(stdout); /* main checks stdout at the end */

    const uint32_t steps_count = sync_steps_count(plan);
    if (steps_count > 1 && !options->config.allows_steps) {
        (void)report_error("nothing was changed, because one transaction holds only 1,023 keys and "
                           "2 MiB; " SYNC_STEPS_HINT);
        return TRILITH_ERROR;
    }
    if (steps_count > 1) {
        report_warning("the change takes %" PRIu32 " transactions, so readers can see parts of it",
                       steps_count);
    }

    bool is_written = steps_count > 0 && !options->is_dry_run;
    if (is_written) {
        int code = confirm(plan);
        if (code == TRILITH_OK) code = sync_steps_write(plan, steps_count);
        if (code != TRILITH_OK) return code;
    }

    if (is_json) {
        cli_json_put(result, "written", json_boolean(is_written));
        cli_json_put(result, "transactions", json_integer(steps_count));
        sync_preview_add_fields(plan, result);
        cli_print_json_line(result);
    } else if (is_written) {
        (void)printf("Wrote %" PRIu32 " change%s in %" PRIu32 " transaction%s.\n",
                     plan->changes_count, plan->changes_count == 1 ? "" : "s", steps_count,
                     steps_count == 1 ? "" : "s");
    }
    return plan->changes_count > 0 && !is_written ? EXIT_DIFFERS : TRILITH_OK;
}

/* Lists the source. `root` holds the path of a directory as long as the entries are used. */
static int read_source(const struct cli *cli, const char *path, char root[PATH_MAX],
                       struct sync_entries *entries)
{
    struct stat status;
    if (strcmp(path, "-") == 0 || stat(path, &status) != 0 || !S_ISDIR(status.st_mode))
        return sync_read_file(entries, cli, path);

    if (cli->options->format != NULL) {
        (void)report_error("--format applies to a file, but %s is a directory, whose files are "
                           "stored as they are",
                           path);
        return TRILITH_USAGE;
    }
    /* A link such as the `current` of a mirror is resolved once, so that it gives one state. */
    bool is_read =
        realpath(path, root) != NULL ? sync_read_directory(entries, root) : report_errno(path);
    return is_read ? TRILITH_OK : TRILITH_ERROR;
}

int cli_sync(struct cli *cli)
{
    const char *path = cli->args[0], *prefix = cli->args[1];
    if (!prefix_check(prefix)) return TRILITH_USAGE;

    char root[PATH_MAX];
    struct sync_entries entries = {.prefix = prefix};
    struct sync_plan plan = {};
    int code = read_source(cli, path, root, &entries);
    if (code == TRILITH_OK)
        code = sync_compare(cli, &entries, strcmp(path, "-") != 0 ? path : "standard input", &plan);
    sync_entries_clear(&entries);

    json_t *result = json_object();
    if (code == TRILITH_OK) code = sync_apply(&plan, result);
    json_decref(result);
    sync_plan_clear(&plan);
    return code;
}
