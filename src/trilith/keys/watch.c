/* watch.c - the verb watch: prints the lines of a watch as they come. */

#include <errno.h>
#include <stdio.h>
#include <string.h>

#include "../common/report.h"
#include "../common/cli.h"

struct watcher {
    uint64_t lines_left; /* the lines with events that --limit still allows */
    /* The position of the last line; empty before the first. */
    char position[TRILITH_POSITION_BYTES];
    bool is_waiting; /* true if the current outage has been reported */
    int write_errno; /* the error of standard output, or 0 */
};

static bool on_line(void *context, const struct trilith_watch_line *line)
{
    struct watcher *watcher = context;
    cli_write_json(line->json);
    if (putchar('\n') == EOF || fflush(stdout) != 0) {
        watcher->write_errno = errno;
        return false;
    }
    (void)snprintf(watcher->position, sizeof watcher->position, "%s", line->position);
    watcher->is_waiting = false;
    return !line->has_events || --watcher->lines_left > 0;
}

/* Returns whether to reconnect. A watch that was once open waits through an outage of any length,
 * unless the user has set a timeout. */
static bool must_wait(const struct cli *cli, const struct watcher *watcher,
                      enum trilith_status status, const struct trilith_response *response)
{
    return status == TRILITH_UNAVAILABLE && watcher->position[0] != '\0' && !cli->has_timeout &&
           !cli_is_denied(response) && strcmp(response->code, TRILITH_CODE_PARTLY_COMPACTED) != 0;
}

int cli_watch_key(struct cli *cli, const void *key, size_t key_bytes)
{
    uint64_t limit = cli->options->limit;
    struct watcher watcher = {.lines_left = limit != 0 ? limit : UINT64_MAX};
    struct trilith_watch_options options = {.key = key,
                                            .key_bytes = key_bytes,
                                            .range = cli_range(cli),
                                            .since = cli->options->watch.since,
                                            .has_previous = cli->options->watch.has_previous,
                                            .keys_only = cli->options->scan.keys_only,
                                            .on_line = on_line,
                                            .context = &watcher};

    struct trilith_response response;
    enum trilith_status status = trilith_watch(cli->client, &options, &response);
    while (must_wait(cli, &watcher, status, &response)) {
        if (!watcher.is_waiting) {
            (void)report_error("%s; still trying", response.message);
        }
        watcher.is_waiting = true;
        trilith_response_clear(&response);
        options.since = watcher.position;
        status = trilith_watch(cli->client, &options, &response);
    }

    int code = (int)status;
    if (status == TRILITH_UNAVAILABLE) {
        (void)cli_report(&response, TRILITH_ERROR, "watch"); /* "not executed" would mislead */
    } else if (status != TRILITH_OK) {
        (void)cli_report(&response, status, "watch");
    } else if (watcher.write_errno != 0) {
        (void)fprintf(stderr, "trilith: standard output: %s\n", strerror(watcher.write_errno));
        code = TRILITH_ERROR;
    }
    trilith_response_clear(&response);
    return code;
}

int cli_watch(struct cli *cli)
{
    const char *key = cli->args_count > 0 ? cli->args[0] : NULL;
    return cli_watch_key(cli, key, key != NULL ? strlen(key) : 0);
}
