/* mirror.c - the verb mirror: keeps a directory equal to a prefix, and runs a command after each
 * switch to a new generation. This file runs the tasks of mirror.h when they are due.
 */

#include "mirror.h"

#include <signal.h>

#include "../archive/pipeline.h"
#include "../common/report.h"
#include "../load/leaders.h"
#include "trilith/diagnosis/host_keys.h"
#include "trilith/client/client_credentials.h"

/* This pause is short, because the client pauses between its attempts too. */
constexpr uint32_t OUTAGE_PAUSE_MS_MAX = 1000;
constexpr uint32_t UNINFORMED_MS_MAX = 60'000;
constexpr uint32_t TICK_MS = 1000; /* the longest sleep without a tick of the reporter */

/* Reads the whole prefix, and returns an exit code. */
static int read_prefix(struct mirror *mirror)
{
    [[gnu::cleanup(trilith_response_clear)]] struct trilith_response response;
    enum trilith_status status = feed_read(&mirror->feed, &response);
    mirror->informed_ms = clock_monotonic_ms();
    if (pipeline_is_interrupted()) return TRILITH_ERROR;
    if (status == TRILITH_OK) {
        mirror->read.due_ms = NEVER;
        return TRILITH_OK;
    }

    /* All outages count as one cause, because their messages vary from node to node. */
    bool is_outage = status == TRILITH_UNAVAILABLE;
    struct strbuf error = {};
    strbuf_printf(&error, "%s cannot be read: %s", mirror->dir.prefix, response.message);
    mirror_report_trouble(mirror, bytes_of(is_outage ? "outage" : response.message), &error);
    if (!is_outage) reporter_set_trouble(mirror->reporter, "the prefix cannot be read");
    schedule_retry(&mirror->read, is_outage ? OUTAGE_PAUSE_MS_MAX : ERROR_PAUSE_MS_MAX);
    return (int)status;
}

/* Removes old generations. After failed reloads, the service still uses the generation of the last
 * successful one. */
static void prune(const struct mirror *mirror, bool keeps_previous)
{
    bool has_command = mirror->cli->options->program != NULL;
    mirror_dir_prune(&mirror->dir, has_command ? mirror->dir.reloaded : 0, keeps_previous);
}

static void sleep_until(uint64_t due_ms)
{
    const uint64_t now_ms = clock_monotonic_ms();
    if (due_ms > now_ms) pipeline_sleep(due_ms - now_ms);
}

/* ---- a single run ---- */

/* Reads the prefix until its state is published or refused, and returns an exit code. */
static int publish_once(struct mirror *mirror)
{
    const uint64_t end_ms = clock_monotonic_ms() + mirror->cli->timeout_ms;
    for (;;) {
        int code = read_prefix(mirror);
        if (code != TRILITH_OK) return code;
        enum publish_outcome outcome = mirror_publish(mirror);
        if (outcome != PUBLISH_HELD) return outcome == PUBLISH_DONE ? TRILITH_OK : TRILITH_ERROR;
        if (mirror->unfinished_ms == 0 && mirror->state.permanent_ms > end_ms) {
            return report_exit(TRILITH_ERROR,
                               "%s keeps losing keys; try again when their deletion has ended",
                               mirror->dir.prefix);
        }
        sleep_until(mirror->publish.due_ms);
    }
}

/* Returns an exit code. A reload that is owed also runs after other errors, because it concerns the
 * files that have stayed. */
static int run_once(struct mirror *mirror)
{
    int code = publish_once(mirror);
    const unsigned long long generation = mirror->dir.current;
    bool is_reloaded = mirror_reload(mirror);
    if (mirror->dir.current != generation) (void)mirror_reload(mirror); /* It has switched back. */

    prune(mirror, !is_reloaded || !mirror_dir_has_rested(&mirror->dir));
    return is_reloaded || code != TRILITH_OK ? code : TRILITH_ERROR;
}

/* ---- following ---- */

static void run_tasks(struct mirror *mirror)
{
    if (schedule_is_due(&mirror->read) && read_prefix(mirror) == TRILITH_OK)
        mirror->publish = (struct schedule){};
    if (schedule_is_due(&mirror->publish)) (void)mirror_publish(mirror);

    const bool reloads = schedule_is_due(&mirror->reload) && !pipeline_is_interrupted();
    if (reloads) (void)mirror_reload(mirror);
    reporter_tick(mirror->reporter);

    /* This comes last, because it is slow. */
    const bool has_rested = schedule_is_due(&mirror->prune);
    if (has_rested) mirror->prune.due_ms = NEVER;
    if (reloads || has_rested) prune(mirror, !has_rested);
}

/* Keeps the host live during a request. Returns whether the request must end. */
static bool on_request_tick(void *context)
{
    const struct mirror *mirror = context;
    if (pipeline_is_interrupted()) return true;
    reporter_tick(mirror->reporter);
    return false;
}

static uint64_t next_due_ms(const struct mirror *mirror)
{
    return TL_MIN(TL_MIN(mirror->read.due_ms, mirror->publish.due_ms),
                  TL_MIN(mirror->reload.due_ms, mirror->prune.due_ms));
}

/* Also asks for the wave's turn, so that the watch stays open while the state waits. */
static bool on_watch_tick(void *context)
{
    struct mirror *mirror = context;
    if (on_request_tick(mirror)) return true;
    if (mirror->awaits_waves && mirror->feed.change == FEED_UNCHANGED &&
        reporter_may_take(mirror->reporter, mirror->state.digest, mirror->dir.current != 0)) {
        mirror->awaits_waves = false;
        mirror->is_admitted = true;
        mirror->publish.due_ms = 0;
    }
    return clock_monotonic_ms() >= next_due_ms(mirror);
}

/* Waits until a task is due. */
static void await_task(struct mirror *mirror)
{
    /* A slow check and a slow command that fail in turn leave no time for a watch. */
    if (clock_monotonic_ms() >= next_due_ms(mirror)) {
        if (clock_monotonic_ms() - mirror->informed_ms > UNINFORMED_MS_MAX) mirror->read.due_ms = 0;
        return;
    }
    if (mirror->read.due_ms != NEVER) {
        sleep_until(TL_MIN(next_due_ms(mirror), clock_monotonic_ms() + TICK_MS));
        return;
    }

    [[gnu::cleanup(trilith_response_clear)]] struct trilith_response response;
    trilith_client_set_stop(mirror->cli->client, on_watch_tick, mirror);
    enum trilith_status status = feed_watch(&mirror->feed, &response);
    trilith_client_set_stop(mirror->cli->client, on_request_tick, mirror);
    if (mirror->feed.watched_ms != 0) {
        mirror->read.pause_ms = 0;
        mirror->informed_ms = clock_monotonic_ms();
    }
    if (status == TRILITH_OK && mirror->feed.change == FEED_UNCHANGED) return;

    mirror->is_admitted = false;
    if (status == TRILITH_OK && mirror->feed.change == FEED_CHANGED) {
        mirror->publish = (struct schedule){};
        return;
    }

    /* A new read makes up for whatever the watch has missed. */
    mirror->publish.due_ms = NEVER;
    mirror->read.due_ms = 0;
    if (status == TRILITH_OK) return;
    report_warning("the watch has ended, so the prefix is read again: %s", response.message);
    schedule_retry(&mirror->read, ERROR_PAUSE_MS_MAX);
}

/* Returns the endpoint that leads the tablet of a prefix with a tag, or else the first endpoint. A
 * node of another shard would learn of each change only from the leader's next report. */
static const char *find_nearest_endpoint(const struct cli *cli, const char *prefix)
{
    static struct leaders leaders;
    if (!key_has_tag(bytes_of(prefix)) || !leaders_read(cli->endpoints, cli->credentials, &leaders))
        return cli->endpoints;

    const struct bytes leader = bytes_of(leaders.addresses[tablet_of_key(bytes_of(prefix)) - 1]);
    for (const char *at = cli->endpoints; *at != '\0'; at += *at == ',') {
        const char *address = at + strlen(client_scheme_of(at));
        if (bytes_equal(leader, bytes_make(address, strcspn(address, ",")))) return at;
        at += strcspn(at, ",");
    }
    return cli->endpoints;
}

/* Creates the clients of a mirror that follows. */
static void connect_clients(struct mirror *mirror)
{
    struct cli *cli = mirror->cli;
    const struct mirror_dir *dir = &mirror->dir;
    const char *first = find_nearest_endpoint(cli, dir->prefix);
    [[gnu::cleanup(strbuf_clear)]] struct strbuf endpoints = {};
    strbuf_add(&endpoints, bytes_of(first));
    if (first != cli->endpoints)
        strbuf_printf(&endpoints, ",%.*s", (int)(first - 1 - cli->endpoints), cli->endpoints);

    /* The command line's client binds itself to one cluster for good. This client moves on when its
     * cluster is gone, and the directory's record decides whether the next one is accepted. */
    trilith_client_destroy(cli->client);
    cli->client = cli_connect(cli, (const char *)endpoints.data, cli->timeout_ms);
    TL_ASSERT(cli->client != NULL);
    trilith_client_set_stop(cli->client, on_request_tick, mirror);
    if (cli->options->config.wave == 0) return;

    mirror->reporter = reporter_create(cli, (const char *)endpoints.data, dir->prefix, dir->path,
                                       dir->current != 0);
    char cluster[PATH_MAX];
    if (mirror_dir_read_cluster(dir, cluster) == 0) reporter_set_cluster(mirror->reporter, cluster);
}

/* Follows the prefix until a signal arrives, or until the directory is lost. A signal may end the
 * process at any point, and is caught only to end a command or to delete the report. */
static int follow(struct mirror *mirror)
{
    connect_clients(mirror);
    if (mirror->reporter != NULL) pipeline_catch_signals();

    /* The effects of the command may not have survived a reboot. */
    mirror->owes_command = mirror->cli->options->program != NULL;
    while (!pipeline_is_interrupted() && mirror_dir_is_in_place(&mirror->dir)) {
        run_tasks(mirror);
        if (!pipeline_is_interrupted()) await_task(mirror);
    }

    trilith_client_set_stop(mirror->cli->client, NULL, NULL);
    reporter_destroy(TL_TAKE(&mirror->reporter));
    if (pipeline_is_interrupted()) return TRILITH_ERROR;
    return report_exit(TRILITH_ERROR, "%s has been deleted or replaced; start the mirror again",
                       mirror->dir.path);
}

/* ---- the verb ---- */

static bool check_options(const struct cli *cli)
{
    const typeof(cli->options->config) *config = &cli->options->config;
    if (config->check != NULL && config->check[0] == '\0') return report_error("--check is empty");
    if (config->wave != 0 && !config->follows) return report_error("--wave needs --follow");
    if (config->wave != 0 && strstr(cli->args[0], HOSTS_TAG) != NULL)
        return report_error("with --wave, the prefix must not contain " HOSTS_TAG);
    return prefix_check(cli->args[0]);
}

int cli_mirror(struct cli *cli)
{
    if (!check_options(cli)) return TRILITH_USAGE;
    pipeline_prepare();

    struct mirror mirror = {.cli = cli,
                            .follows = cli->options->config.follows,
                            .dir = {.prefix = cli->args[0], .mode = cli->options->config.file_mode},
                            .publish = {.due_ms = NEVER},
                            .prune = {.due_ms = NEVER}};
    struct strbuf error = {};
    int code = TRILITH_ERROR;
    if (mirror_dir_open(&mirror.dir, cli->args[1], &error) || mirror_print_error(&error)) {
        size_t used_bytes = TL_MIN(strlen(mirror.dir.path) + MIRROR_NAME_BYTES, PATH_MAX);
        mirror.feed = (struct feed){.cli = cli,
                                    .prefix = mirror.dir.prefix,
                                    .path_bytes_max = PATH_MAX - used_bytes,
                                    .follows = mirror.follows};
        code = mirror.follows ? follow(&mirror) : run_once(&mirror);
    }

    mirror_dir_close(&mirror.dir);
    tree_deinit(&mirror.feed.tree);
    json_decref(mirror.expiring);
    strbuf_clear(&mirror.trouble);
    if (pipeline_is_interrupted()) {
        (void)signal(SIGTERM, SIG_DFL);
        (void)raise(SIGTERM);
    }
    return code;
}
