/* mirror_apply.c - the rules by which a mirror takes or rejects a state; see mirror.h.
 *
 * Invariants:
 *   1. `current` names only a state that was whole, and that the lower waves and the check have
 *      admitted.
 *   2. A state is reported as applied only while it is current and no reload is owed.
 */

#include "../archive/pipeline.h"
#include "../common/report.h"
#include "hook.h"
#include "mirror.h"
#include "trilith/base/utf8.h"

constexpr uint32_t SETTLE_MS = 5000; /* how long a state that only lacks files must last */
constexpr uint32_t UNFINISHED_PAUSE_MS_MAX = 1000;
constexpr uint32_t HOOK_PAUSE_MS_MAX = 60'000;
constexpr uint32_t RETRY_PAUSE_MS = 10'000; /* from the recovery to the second attempt */
constexpr uint32_t ATTEMPTS_MAX = 2;

bool mirror_print_error(struct strbuf *error)
{
    utf8_mask_unprintable((char *)error->data);
    (void)report_error("%s", (const char *)error->data);
    strbuf_clear(error);
    return false;
}

void mirror_report_trouble(struct mirror *mirror, struct bytes cause, struct strbuf *error)
{
    if (!bytes_equal(cause, strbuf_bytes(&mirror->trouble))) {
        strbuf_clear(&mirror->trouble);
        strbuf_add(&mirror->trouble, cause);
        if (mirror->follows) strbuf_printf(error, " (the files stay, and the mirror continues)");
        (void)mirror_print_error(error);
    }
    strbuf_clear(error);
}

static int run_hook(struct mirror *mirror, const char *what, char *const *words,
                    unsigned long long generation)
{
    return hook_run((struct hook){.what = what,
                                  .words = words,
                                  .dir = &mirror->dir,
                                  .generation = generation,
                                  .has_time_limit = mirror->follows,
                                  .reporter = mirror->reporter});
}

static void report_if_applied(const struct mirror *mirror)
{
    if (mirror->state.is_current && mirror->reload.due_ms == NEVER)
        reporter_apply(mirror->reporter, mirror->state.digest, mirror->state.position);
}

/* Schedules the reload after a switch in either direction. A fix does not wait for a pause. */
static void owe_reload(struct mirror *mirror)
{
    mirror->reload = (struct schedule){};
    mirror->prune.due_ms = NEVER;
    reporter_withdraw(mirror->reporter);
}

/* ---- publishing ---- */

/* Reports and clears an error, and schedules the next attempt. */
static enum publish_outcome fail(struct mirror *mirror, struct strbuf *error)
{
    mirror_report_trouble(mirror, strbuf_bytes(error), error);
    schedule_retry(&mirror->publish, ERROR_PAUSE_MS_MAX);
    return PUBLISH_FAILED;
}

static enum publish_outcome fail_to_write(struct mirror *mirror, struct strbuf *error)
{
    reporter_set_trouble(mirror->reporter, "the files cannot be written");
    return fail(mirror, error);
}

static enum publish_outcome hold_unfinished(struct mirror *mirror)
{
    if (mirror->unfinished_ms == 0) mirror->unfinished_ms = clock_monotonic_ms();
    const uint64_t end_ms = mirror->unfinished_ms + mirror->cli->timeout_ms;
    if (clock_monotonic_ms() < end_ms) {
        if (!mirror->follows) schedule_retry(&mirror->publish, UNFINISHED_PAUSE_MS_MAX);
        mirror->publish.due_ms = TL_MIN(mirror->publish.due_ms, end_ms);
        return PUBLISH_HELD;
    }

    struct strbuf error = {};
    strbuf_printf(&error,
                  "%s is half-written, because a sync or a rollback in steps has not finished; if "
                  "that command no longer runs, repeat it",
                  mirror->dir.prefix);
    mirror_report_trouble(mirror, strbuf_bytes(&error), &error);
    reporter_set_trouble(mirror->reporter, "a sync in steps has not finished");
    return PUBLISH_FAILED;
}

/* Completes the tree, and notes its state. Returns false if the prefix must be read again. */
static bool observe_state(struct mirror *mirror)
{
    [[gnu::cleanup(trilith_response_clear)]] struct trilith_response response;
    if (feed_complete(&mirror->feed, &response) != TRILITH_OK) {
        mirror->read.due_ms = 0;
        return false;
    }

    const struct tree *tree = &mirror->feed.tree;
    struct mirror_state *state = &mirror->state;
    if (state->digest != tree->digest) {
        state->digest = tree->digest;
        state->failures_count = 0;
        state->retry_ms = 0;
    }
    if (state->permanent_digest != tree_permanent_digest(tree)) {
        state->permanent_digest = tree_permanent_digest(tree);
        state->permanent_ms = clock_monotonic_ms();
    }
    memcpy(state->position, mirror->feed.position, sizeof state->position);
    state->is_current = false;
    return true;
}

/* Checks that the tree has files, and only valid ones. Otherwise it rejects the state. */
static bool check_tree(struct mirror *mirror, struct strbuf *out_error)
{
    struct tree *tree = &mirror->feed.tree;
    /* Keys that expire do not count, because a lock would otherwise hide the loss of all files. */
    bool has_enough = json_object_size(tree->files) > json_object_size(tree->expiring) ||
                      mirror->cli->options->config.allows_empty;
    bool is_valid = tree_check(tree, out_error);
    if (is_valid && !has_enough) strbuf_printf(out_error, PREFIX_EMPTY_FORMAT, mirror->dir.prefix);

    /* A cluster without any key of the prefix may be a blank one that awaits a restore. */
    if (has_enough || !is_valid) reporter_set_cluster(mirror->reporter, mirror->feed.cluster);
    if (is_valid && has_enough) return true;
    reporter_reject(mirror->reporter, mirror->state.digest,
                    is_valid ? "the prefix is empty" : "a key cannot be a file");
    return false;
}

/* Returns whether a state that differs from the current generation may be tried now. */
static bool is_ready(struct mirror *mirror, enum generation_match match)
{
    const struct mirror_state *state = &mirror->state;
    const uint64_t settled_ms = match == GENERATION_HAS_MORE ? state->permanent_ms + SETTLE_MS : 0;
    const uint64_t due_ms = TL_MAX(settled_ms, state->retry_ms);
    if (clock_monotonic_ms() < due_ms) {
        mirror->publish.due_ms = due_ms;
        return false;
    }

    mirror->awaits_waves =
        !mirror->is_admitted &&
        !reporter_may_take(mirror->reporter, state->digest, mirror->dir.current != 0);
    return !mirror->awaits_waves;
}

/* Runs the check on the next generation. If it fails, rejects the state and appends the reason. */
static bool check_next(struct mirror *mirror, struct strbuf *out_error)
{
    const char *check = mirror->cli->options->config.check;
    if (check == NULL) return true;
    char *const words[] = {(char *)"/bin/sh", (char *)"-c", (char *)check, NULL};
    int code = run_hook(mirror, "the check", words, mirror->dir.highest + 1);
    if (code == 0) return true;

    strbuf_printf(out_error, "the check has failed with exit code %d", code);
    if (!pipeline_is_interrupted())
        reporter_reject(mirror->reporter, mirror->state.digest, (const char *)out_error->data);
    strbuf_printf(out_error, ", so the state is rejected");
    return false;
}

/* Builds and checks the next generation, and switches to it. */
static enum publish_outcome switch_forward(struct mirror *mirror)
{
    struct mirror_dir *dir = &mirror->dir;
    [[gnu::cleanup(strbuf_clear)]] struct strbuf error = {};
    if (!mirror_dir_build(dir, &mirror->feed.tree, &error)) return fail_to_write(mirror, &error);
    if (!check_next(mirror, &error)) {
        mirror_dir_discard(dir);
        const uint64_t *digest = &mirror->state.digest; /* Each rejected state is printed once. */
        if (!pipeline_is_interrupted())
            mirror_report_trouble(mirror, bytes_make(digest, sizeof *digest), &error);
        schedule_retry(&mirror->publish, HOOK_PAUSE_MS_MAX);
        return PUBLISH_FAILED;
    }

    /* The link has changed even after an error, if only its flush has failed. */
    const unsigned long long previous = dir->current;
    bool is_switched = mirror_dir_switch(dir, &error);
    if (dir->current != previous) {
        size_t count = json_object_size(mirror->feed.tree.files);
        report_line("%s/current is " MIRROR_GENERATION "%llu, with %zu file%s", dir->path,
                    dir->current, count, count == 1 ? "" : "s");
        owe_reload(mirror);
    }
    return is_switched ? PUBLISH_DONE : fail_to_write(mirror, &error);
}

static enum publish_outcome publish_state(struct mirror *mirror)
{
    struct mirror_dir *dir = &mirror->dir;
    const struct feed *feed = &mirror->feed;
    [[gnu::cleanup(strbuf_clear)]] struct strbuf error = {};
    if (!mirror_dir_check_cluster(dir, feed->cluster, &error)) return fail(mirror, &error);

    if (json_object_size(feed->tree.unfinished) > 0) return hold_unfinished(mirror);
    mirror->unfinished_ms = 0;
    if (!observe_state(mirror)) return PUBLISH_HELD;
    if (!check_tree(mirror, &error)) return fail(mirror, &error);
    if (!mirror_dir_claim(dir, feed->cluster, &error)) return fail_to_write(mirror, &error);

    enum generation_match match = mirror_dir_compare(dir, &feed->tree, mirror->expiring);
    if (match != GENERATION_EQUAL)
        return is_ready(mirror, match) ? switch_forward(mirror) : PUBLISH_HELD;
    if (!mirror->follows) report_line("%s/current is up to date", dir->path);
    return PUBLISH_DONE;
}

enum publish_outcome mirror_publish(struct mirror *mirror)
{
    mirror->publish.due_ms = NEVER;
    mirror->awaits_waves = false;
    enum publish_outcome outcome = publish_state(mirror);
    mirror->is_admitted = false;
    if (outcome == PUBLISH_HELD && mirror->unfinished_ms == 0 && !mirror->owes_command)
        reporter_set_trouble(mirror->reporter, "");
    if (outcome != PUBLISH_DONE) return outcome;

    if (mirror->trouble.count > 0)
        report_line("%s follows %s again", mirror->dir.path, mirror->dir.prefix);
    strbuf_clear(&mirror->trouble);
    json_decref(mirror->expiring);
    mirror->expiring = json_copy(mirror->feed.tree.expiring);
    mirror->state.is_current = true;
    report_if_applied(mirror);
    return PUBLISH_DONE;
}

/* ---- reloading ---- */

/* Returns to the last generation for which the command has succeeded, unless that fails. */
static bool switch_back(struct mirror *mirror, const char *reason)
{
    struct mirror_dir *dir = &mirror->dir;
    struct strbuf error = {};
    if (!mirror_dir_switch_back(dir, &error)) (void)mirror_print_error(&error);
    if (dir->current != dir->reloaded) return false;

    (void)report_error("%s, so the state is rejected; %s/current is " MIRROR_GENERATION
                       "%llu again",
                       reason, dir->path, dir->current);
    if (mirror->state.is_current) {
        mirror->state.failures_count++;
        mirror->state.retry_ms = NEVER;
    }
    mirror->state.is_current = false;
    json_decref(TL_TAKE(&mirror->expiring));
    owe_reload(mirror);

    /* A later state may equal the files to which the mirror has returned. */
    if (mirror->read.due_ms == NEVER && mirror->follows) mirror->publish.due_ms = 0;
    return true;
}

static void handle_failed_command(struct mirror *mirror, int code)
{
    const struct mirror_dir *dir = &mirror->dir;
    char reason[64];
    (void)snprintf(reason, sizeof reason, "the command has failed with exit code %d", code);
    mirror->owes_command = true;

    /* The failure is not the fault of files for which the command has succeeded before. */
    if (mirror->state.is_current && dir->current != dir->reloaded) {
        reporter_reject(mirror->reporter, mirror->state.digest, reason);
    } else {
        reporter_set_trouble(mirror->reporter, reason);
    }
    if (mirror_dir_can_switch_back(dir) && switch_back(mirror, reason)) return;

    schedule_retry(&mirror->reload, HOOK_PAUSE_MS_MAX);
    (void)report_error("%s; %s runs it again", reason,
                       mirror->follows ? "after a pause, the mirror" : "the next mirror");
}

/* Runs the command, unless it has succeeded for the current generation. */
static bool run_command(struct mirror *mirror)
{
    struct mirror_dir *dir = &mirror->dir;
    char *const *words = mirror->cli->options->program;
    if (words == NULL || (mirror_dir_is_reloaded(dir) && !mirror->owes_command)) return true;

    int code = run_hook(mirror, "the command", words, dir->current);
    if (code != 0 && !pipeline_is_interrupted()) handle_failed_command(mirror, code);
    if (code != 0) return false;
    struct strbuf error = {};
    return mirror_dir_record_reload(dir, &error) || mirror_print_error(&error) || mirror->follows;
}

bool mirror_reload(struct mirror *mirror)
{
    mirror->reload.due_ms = NEVER;
    if (mirror->dir.current == 0) return true;

    struct strbuf error = {};
    if (!mirror_dir_update_files(&mirror->dir, &error)) {
        reporter_set_trouble(mirror->reporter, "the files cannot be written");
        schedule_retry(&mirror->reload, ERROR_PAUSE_MS_MAX);
        return mirror_print_error(&error);
    }
    if (!run_command(mirror)) return false;

    if (mirror->owes_command) reporter_set_trouble(mirror->reporter, "");
    mirror->owes_command = false;
    mirror->prune.due_ms = clock_monotonic_ms() + MIRROR_PREVIOUS_KEPT_MS;
    report_if_applied(mirror);

    /* The second attempt waits for this recovery, because a failure that the old files share says
     * nothing about the new ones. */
    struct mirror_state *state = &mirror->state;
    if (state->retry_ms == NEVER && state->failures_count < ATTEMPTS_MAX) {
        state->retry_ms = clock_monotonic_ms() + RETRY_PAUSE_MS;
        if (mirror->read.due_ms == NEVER)
            mirror->publish.due_ms = TL_MIN(mirror->publish.due_ms, state->retry_ms);
    }
    return true;
}
