/* mirror.c - the verb mirror: keeps a directory equal to a prefix, and runs a command after each
 * switch to a new generation.
 *
 *   read the prefix --> tree in memory --publish--> directory --reload--> command
 *                           ^
 *   watch from that state --+
 *
 * Each of the three tasks is repeated after its own failures, so none of them blocks another. The
 * tree always equals one state of the prefix. Within one Raft group, a line of the watch is a whole
 * commit, so the cluster sends only the changes. Across tablets it is not, so a line only tells
 * that the prefix has to be read again, at a checkpoint.
 */

#include <signal.h>
#include <sys/stat.h>
#include <unistd.h>

#include "../archive/pipeline.h"
#include "../common/report.h"
#include "../load/leaders.h"
#include "mirror_dir.h"
#include "program.h"
#include "trilith/base/alloc.h"
#include "trilith/base/clock.h"
#include "trilith/base/utf8.h"
#include "trilith/client/client_credentials.h"

#define NEVER UINT64_MAX
#define PAUSE_MS_MIN 250u
#define OUTAGE_PAUSE_MS_MAX 1000u /* short, because the client pauses between its attempts too */
#define ERROR_PAUSE_MS_MAX 15000u
#define RELOAD_PAUSE_MS_MAX 60000u
#define RELOAD_MS_MAX 300000u /* the time after which a following mirror ends the command */
/* Events that arrive this soon after the start of a watch may be the first of many that have
 * accumulated while the mirror was busy. */
#define BACKLOG_MS 200u

/* The time of the next attempt of a task. All zeros means at once. */
struct schedule {
    uint64_t due_ms;
    uint32_t pause_ms; /* the last pause after a failure, or 0 */
};

struct mirror {
    struct cli *cli;
    bool follows;
    struct mirror_dir dir;
    struct schedule read, publish, reload;
    struct tree tree; /* valid unless a read is scheduled */
    char cluster[TRILITH_CLUSTER_BYTES];
    char position[TRILITH_POSITION_BYTES]; /* the tree's position, if the mirror follows */
    uint64_t watched_ms;                   /* the time of the watch's first line, or 0 */
    bool has_changed;                      /* true if a line has changed more than markers */
    struct strbuf trouble;                 /* the error that keeps the files behind, or empty */
};

static bool is_due(const struct schedule *schedule)
{
    return clock_monotonic_ms() >= schedule->due_ms;
}

static void schedule_retry(struct schedule *schedule, uint32_t pause_ms_max)
{
    schedule->pause_ms = TL_MIN(TL_MAX(2 * schedule->pause_ms, PAUSE_MS_MIN), pause_ms_max);
    schedule->due_ms = clock_monotonic_ms() + schedule->pause_ms;
}

/* Prints an error as one line, whatever names it contains, and clears it. Returns false. */
static bool print_error(struct strbuf *error)
{
    utf8_mask_unprintable((char *)error->data);
    (void)report_error("%s", (const char *)error->data);
    strbuf_clear(error);
    return false;
}

/* Prints and clears an error that keeps the files behind, unless `cause` is that of the last. */
static void report_trouble(struct mirror *mirror, struct bytes cause, struct strbuf *error)
{
    if (!bytes_equal(cause, strbuf_bytes(&mirror->trouble))) {
        strbuf_clear(&mirror->trouble);
        strbuf_add(&mirror->trouble, cause);
        if (mirror->follows) strbuf_printf(error, " (the files stay, and the mirror continues)");
        (void)print_error(error);
    }
    strbuf_clear(error);
}

/* Returns whether the tree may be published as far as its size is concerned. Keys that expire do
 * not count, because a lock would otherwise hide the loss of all files. */
static bool has_enough_keys(const struct mirror *mirror)
{
    return json_object_size(mirror->tree.permanent) > 0 ||
           mirror->cli->options->config.allows_empty;
}

/* ---- watching ---- */

static void apply_item(struct mirror *mirror, const struct prefix_item *item)
{
    if (prefix_is_marker(item->name)) return;
    tree_apply(&mirror->tree, item);
    mirror->has_changed = true;
}

/* Applies an event of the watch. Returns false if it is malformed. */
static bool apply_event(struct mirror *mirror, const json_t *event)
{
    const struct bytes prefix = bytes_of(mirror->dir.prefix);
    struct cli_bytes key = cli_decode(event, "key", "key_encoding");
    struct cli_bytes value = cli_decode(event, "value", "encoding");
    bool is_deleted = strcmp(cli_json_text(event, "op"), "delete") == 0;
    bool is_valid = key.data != NULL && (value.data != NULL || is_deleted) &&
                    bytes_have_prefix(bytes_make(key.data, key.count), prefix);
    if (is_valid) {
        const struct prefix_item item = {
            .name = bytes_skip(bytes_make(key.data, key.count), prefix.count),
            .value = bytes_make(value.data, value.count),
            .is_expiring = true,
            .is_deleted = is_deleted};
        apply_item(mirror, &item);
    }
    free(key.data);
    free(value.data);
    return is_valid;
}

static bool on_position(void *context, const struct trilith_watch_line *line)
{
    struct mirror *mirror = context;
    (void)snprintf(mirror->position, sizeof mirror->position, "%s", line->position);
    return false;
}

static bool on_line(void *context, const struct trilith_watch_line *line)
{
    struct mirror *mirror = context;
    const char *prefix = mirror->dir.prefix;
    if (mirror->watched_ms == 0) mirror->watched_ms = clock_monotonic_ms();
    mirror->read.pause_ms = 0;
    (void)on_position(mirror, line);

    mirror->has_changed = false;
    [[gnu::cleanup(json_decrefp)]] json_t *root =
        json_loadb(line->json, line->json_bytes, JSON_ALLOW_NUL, NULL);
    const json_t *events = json_object_get(root, "events");
    bool is_valid = json_is_array(events);
    for (size_t i = 0; i < json_array_size(events) && is_valid; i++)
        is_valid = apply_event(mirror, json_array_get(events, i));
    if (is_valid && !mirror->has_changed) return true;

    /* One read skips a whole backlog. A command for each commit might never catch up. */
    bool is_backlog = clock_monotonic_ms() - mirror->watched_ms < BACKLOG_MS;
    bool spans_tablets = strchr(line->position, '.') != NULL && !key_has_tag(bytes_of(prefix));
    if (!is_valid || is_backlog || spans_tablets || !has_enough_keys(mirror)) {
        mirror->read.due_ms = 0;
        mirror->publish.due_ms = NEVER;
    } else {
        mirror->publish = (struct schedule){};
    }
    return false;
}

/* Watches the prefix until it changes. Without `since`, only sets the position to the present. */
static enum trilith_status watch(struct mirror *mirror, const char *since,
                                 struct trilith_response *out_response)
{
    const struct trilith_watch_options options = {
        .range = {.prefix = mirror->dir.prefix, .prefix_bytes = strlen(mirror->dir.prefix)},
        .since = since,
        .on_line = since != NULL ? on_line : on_position,
        .context = mirror};
    mirror->watched_ms = 0;
    return trilith_watch(mirror->cli->client, &options, out_response);
}

static bool is_retry_due(void *context)
{
    const struct mirror *mirror = context;
    return is_due(&mirror->publish) || is_due(&mirror->reload);
}

/* Waits until a task is due. */
static void await_task(struct mirror *mirror)
{
    if (mirror->read.due_ms != NEVER) {
        uint64_t due_ms = TL_MIN(mirror->read.due_ms, mirror->reload.due_ms);
        uint64_t now_ms = clock_monotonic_ms();
        if (due_ms > now_ms) clock_sleep_ms((uint32_t)(due_ms - now_ms));
        return;
    }

    struct trilith_response response;
    trilith_client_set_stop(mirror->cli->client, is_retry_due, mirror);
    enum trilith_status status = watch(mirror, mirror->position, &response);
    trilith_client_set_stop(mirror->cli->client, NULL, NULL);

    /* A new read makes up for whatever the watch has missed. */
    if (status != TRILITH_OK) {
        report_warning("the watch has ended, so the prefix is read again: %s", response.message);
        schedule_retry(&mirror->read, ERROR_PAUSE_MS_MAX);
        mirror->publish.due_ms = NEVER;
    }
    trilith_response_clear(&response);
}

/* ---- reading and publishing ---- */

static enum trilith_status read_tree(struct mirror *mirror, struct trilith_response *out_response)
{
    /* The read of one tablet yields no position for a watch, so a watch provides the position. */
    const char *prefix = mirror->dir.prefix;
    const char *at = mirror->follows && key_has_tag(bytes_of(prefix)) ? mirror->position : NULL;
    enum trilith_status status = at != NULL ? watch(mirror, NULL, out_response) : TRILITH_OK;
    if (status != TRILITH_OK) return status;

    size_t used_bytes = TL_MIN(strlen(mirror->dir.path) + MIRROR_NAME_BYTES, PATH_MAX);
    tree_deinit(&mirror->tree);
    tree_init(&mirror->tree, prefix, PATH_MAX - used_bytes);
    [[gnu::cleanup(cursor_close)]] struct cursor cursor = prefix_open(mirror->cli, prefix, at);
    for (struct prefix_item item; prefix_next(&cursor, &item);) apply_item(mirror, &item);
    memcpy(mirror->cluster, cursor.response.cluster, sizeof mirror->cluster);
    if (at == NULL) memcpy(mirror->position, cursor.position, sizeof mirror->position);

    trilith_response_clear(out_response);
    *out_response = cursor.response;
    cursor.response = (struct trilith_response){};
    return cursor.status;
}

/* Reads the whole prefix, and returns an exit code. */
static int read_prefix(struct mirror *mirror)
{
    struct trilith_response response = {};
    enum trilith_status status = read_tree(mirror, &response);
    if (status == TRILITH_OK) {
        mirror->read.due_ms = NEVER;
        mirror->publish = (struct schedule){};
    } else {
        /* All outages count as one cause, because their messages vary from node to node. */
        bool is_outage = status == TRILITH_UNAVAILABLE;
        struct strbuf error = {};
        strbuf_printf(&error, "%s cannot be read: %s", mirror->dir.prefix, response.message);
        report_trouble(mirror, bytes_of(is_outage ? "outage" : response.message), &error);
        schedule_retry(&mirror->read, is_outage ? OUTAGE_PAUSE_MS_MAX : ERROR_PAUSE_MS_MAX);
    }
    trilith_response_clear(&response);
    return (int)status;
}

static bool check_tree(struct mirror *mirror, struct strbuf *out_error)
{
    if (!tree_check(&mirror->tree, out_error)) return false;
    if (has_enough_keys(mirror)) return true;
    strbuf_printf(out_error, PREFIX_EMPTY_FORMAT, mirror->dir.prefix);
    return false;
}

/* Makes the directory equal to the tree. Returns false after it has reported an error. */
static bool publish(struct mirror *mirror)
{
    struct mirror_dir *dir = &mirror->dir;
    unsigned long long previous = dir->current;
    struct strbuf error = {};
    bool is_ok = mirror_dir_check_cluster(dir, mirror->cluster, &error) &&
                 check_tree(mirror, &error) &&
                 mirror_dir_publish(dir, &mirror->tree, mirror->cluster, &error);

    if (is_ok) {
        if (mirror->trouble.count > 0) report_line("%s follows %s again", dir->path, dir->prefix);
        strbuf_clear(&mirror->trouble);
        mirror->publish.due_ms = NEVER;
    } else {
        report_trouble(mirror, strbuf_bytes(&error), &error);
        schedule_retry(&mirror->publish, ERROR_PAUSE_MS_MAX);
    }

    if (dir->current != previous && dir->current != 0) {
        size_t count = json_object_size(mirror->tree.files);
        report_line("%s/current is " MIRROR_GENERATION "%llu, with %zu file%s", dir->path,
                    dir->current, count, count == 1 ? "" : "s");
        mirror->reload = (struct schedule){}; /* A fix does not wait for the pause. */
    } else if (is_ok && !mirror->follows) {
        report_line("%s/current is up to date", dir->path);
    }
    return is_ok;
}

/* ---- reloading ---- */

/* Turns a stage of a pipeline into the command. Returns an exit code after a failure. */
static int become_command(void *context)
{
    const struct mirror *mirror = context;
    sigset_t none;
    (void)sigemptyset(&none);
    (void)sigprocmask(SIG_SETMASK, &none, NULL);
    (void)signal(SIGXFSZ, SIG_DFL);
    (void)dup2(STDERR_FILENO, STDOUT_FILENO); /* The output would be discarded. */

    char variable[sizeof "TRILITH_GENERATION=" + PATH_MAX + MIRROR_NAME_BYTES];
    (void)snprintf(variable, sizeof variable, "TRILITH_GENERATION=%s/" MIRROR_GENERATION "%llu",
                   mirror->dir.path, mirror->dir.current);
    return program_exec(mirror->cli->options->program, (char *[]){variable}, 1);
}

static bool is_uninterrupted(void *context)
{
    (void)context;
    return !pipeline_is_interrupted();
}

/* Runs the command, and returns its exit code. A signal first ends the command, and then this
 * process. */
static int run_command(struct mirror *mirror)
{
    struct pipeline pipeline = {};
    pipeline_add(&pipeline, (struct stage){.words = {mirror->cli->options->program[0]},
                                           .run = become_command,
                                           .context = mirror});
    struct supervisor supervisor = {.stall_ms = mirror->follows ? RELOAD_MS_MAX : NEVER,
                                    .on_tick = is_uninterrupted};

    pipeline_catch_signals();
    int code = pipeline_run(&pipeline, &supervisor, "the command", NULL, 0);
    pipeline_release_signals();
    if (pipeline_is_interrupted()) {
        (void)signal(SIGTERM, SIG_DFL);
        (void)raise(SIGTERM);
    }
    return code;
}

/* Runs the command, unless it has succeeded for the current generation. Returns false after it has
 * printed an error. */
static bool reload(struct mirror *mirror)
{
    struct mirror_dir *dir = &mirror->dir;
    mirror->reload.due_ms = NEVER;
    if (mirror->cli->options->program == NULL || dir->current == 0 || dir->current == dir->reloaded)
        return true;

    int code = run_command(mirror);
    struct strbuf error = {};
    if (code == 0) return mirror_dir_record_reload(dir, &error) || print_error(&error);

    schedule_retry(&mirror->reload, RELOAD_PAUSE_MS_MAX);
    return report_error("the command has failed with exit code %d; %s runs it again", code,
                        mirror->follows ? "after a pause, the mirror" : "the next mirror");
}

/* ---- the verb ---- */

/* Does the tasks that are due, and returns an exit code. A reload that is owed also runs after
 * other errors, because it concerns the files that have stayed. */
static int run_tasks(struct mirror *mirror)
{
    int code = is_due(&mirror->read) ? read_prefix(mirror) : TRILITH_OK;
    if (is_due(&mirror->publish) && !publish(mirror)) code = TRILITH_ERROR;
    if (!is_due(&mirror->reload)) return code;
    if (!reload(mirror) && code == TRILITH_OK) code = TRILITH_ERROR;

    /* This comes last, because it is slow. After failed reloads, the service still uses the
     * generation of the last successful one. */
    bool has_command = mirror->cli->options->program != NULL;
    mirror_dir_prune(&mirror->dir, has_command ? mirror->dir.reloaded : 0);
    return code;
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

/* Follows the prefix until a signal ends the process, which is safe at any point. Returns an exit
 * code if the directory is lost. */
static int follow(struct mirror *mirror)
{
    struct cli *cli = mirror->cli;
    const char *first = find_nearest_endpoint(cli, mirror->dir.prefix);
    struct strbuf endpoints = {};
    strbuf_add(&endpoints, bytes_of(first));
    if (first != cli->endpoints)
        strbuf_printf(&endpoints, ",%.*s", (int)(first - 1 - cli->endpoints), cli->endpoints);

    /* The command line's client binds itself to one cluster for good. This client moves on when its
     * cluster is gone, and the directory's record decides whether the next one is accepted. */
    trilith_client_destroy(cli->client);
    cli->client = cli_connect(cli, (const char *)endpoints.data, cli->timeout_ms);
    TL_ASSERT(cli->client != NULL);
    strbuf_clear(&endpoints);

    while (mirror_dir_is_in_place(&mirror->dir)) {
        (void)run_tasks(mirror);
        await_task(mirror);
    }
    (void)report_error("%s has been deleted or replaced; start the mirror again", mirror->dir.path);
    return TRILITH_ERROR;
}

int cli_mirror(struct cli *cli)
{
    if (!prefix_check(cli->args[0])) return TRILITH_USAGE;
    pipeline_prepare();

    struct mirror mirror = {.cli = cli,
                            .follows = cli->options->config.follows,
                            .dir = {.prefix = cli->args[0], .mode = cli->options->config.file_mode},
                            .publish = {.due_ms = NEVER}};
    struct strbuf error = {};
    int code = TRILITH_ERROR;
    if (mirror_dir_open(&mirror.dir, cli->args[1], &error) || print_error(&error))
        code = mirror.follows ? follow(&mirror) : run_tasks(&mirror);

    mirror_dir_close(&mirror.dir);
    tree_deinit(&mirror.tree);
    strbuf_clear(&mirror.trouble);
    return code;
}
