/* guards.c - see guards.h.
 *
 * Revisions tell which keys have been written since the last sync. Lasting versions, if there are
 * any, add who has written them, which keys have been deleted, and which have returned to the
 * synced value.
 */

#include "guards.h"

#include <inttypes.h>

#include "../common/report.h"
#include "../keys/prefix.h"
#include "../versions/indexes.h"
#include "../versions/past_select.h"
#include "trilith/base/alloc.h"
#include "trilith/base/utf8.h"

constexpr uint32_t NAMED_KEYS_MAX = 20;

enum cause {
    CAUSE_NONE,
    CAUSE_ABSENT, /* No conflict, unless the versions show a deletion. */
    CAUSE_CHANGED,
    CAUSE_DELETED,
    CAUSE_NEVER_SYNCED,
    CAUSE_OTHER_OWNER,
};

/* What a change of the plan would undo. */
struct conflict {
    enum cause cause;
    uint64_t revision; /* the revision of the other write, or 0 */
    uint64_t time_us;  /* its time, or 0 */
    char *author;      /* owned; its token, or NULL */
};

/* ---- finding conflicts ---- */

static enum cause find_cause(const struct sync_plan *plan, const struct release *last,
                             const struct sync_change *change)
{
    const struct bytes key = buf_bytes(change->key);
    if (sync_scope_find_owner(plan->scope, key).count > 0) return CAUSE_OTHER_OWNER;
    if (plan->has_older_marker && sync_scope_record(plan->scope) == NULL) return CAUSE_NONE;

    bool is_synced =
        last != NULL && !release_excludes(last->exclusions, bytes_skip(key, strlen(plan->prefix)));
    if (change->action == SYNC_ADD) return is_synced ? CAUSE_ABSENT : CAUSE_NONE;
    if (!is_synced) return CAUSE_NEVER_SYNCED;
    return change->old_revision > position_of_key(&last->position, key) ? CAUSE_CHANGED
                                                                        : CAUSE_NONE;
}

/* Returns whether the key's present value is known to be that of an earlier revision. */
static bool has_value_of(const struct sync_plan *plan, const struct sync_change *change,
                         uint64_t revision)
{
    [[gnu::cleanup(trilith_response_clear)]] struct trilith_response response;
    return trilith_get_version(plan->cli->client, change->key->data, change->key->count, revision,
                               &response) == TRILITH_OK &&
           hash_equal(change->old_hash,
                      sync_hash_value(bytes_make(response.body, response.body_bytes),
                                      response.content_type));
}

static void refine(const struct sync_plan *plan, const struct release *last,
                   const struct sync_change *change, const struct trilith_version_index *index,
                   struct conflict *conflict)
{
    if (conflict->cause == CAUSE_ABSENT || conflict->cause == CAUSE_CHANGED) {
        struct past_select select = {.point = {.position = &last->position}};
        const struct past_choice synced = past_select_key(&select, index);
        past_select_clear(&select);
        bool was_absent = synced.verdict == PAST_ABSENT || synced.verdict == PAST_CREATED_LATER ||
                          synced.verdict == PAST_EXPIRING;
        if (conflict->cause == CAUSE_ABSENT) {
            conflict->cause = was_absent ? CAUSE_NONE : CAUSE_DELETED;
        } else if (synced.verdict == PAST_PRESENT && has_value_of(plan, change, synced.revision)) {
            conflict->cause = CAUSE_NONE;
        }
    }

    const struct trilith_version *newest = &index->versions[index->versions[0].is_repeated ? 1 : 0];
    if (conflict->cause == CAUSE_NONE || newest->is_adopted) return;
    conflict->revision = newest->revision;
    conflict->time_us = newest->time_us;
    conflict->author = newest->author != NULL ? xstrdup(newest->author) : NULL;
}

/* Finds the conflict of each change, and returns an exit code. */
static int find_conflicts(const struct sync_plan *plan, struct conflict *conflicts)
{
    const struct release *last = release_of_sync(sync_scope_record(plan->scope));
    const struct buf *first = NULL, *final = NULL; /* the range of the keys whose versions matter */
    for (uint32_t i = 0; i < plan->changes_count; i++) {
        const struct sync_change *change = &plan->changes[i];
        conflicts[i] = (struct conflict){.cause = find_cause(plan, last, change),
                                         .revision = change->old_revision};
        if (conflicts[i].cause == CAUSE_NONE) continue;
        if (first == NULL) first = change->key;
        final = change->key;
    }
    if (first == NULL) return TRILITH_OK;

    const struct trilith_range range = {.prefix = plan->prefix,
                                        .prefix_bytes = strlen(plan->prefix),
                                        .start = first->data,
                                        .start_bytes = first->count};
    [[gnu::cleanup(cursor_close)]] struct cursor cursor = indexes_open(plan->cli, &range);
    for (const struct trilith_version_index *index; indexes_next(&cursor, &index);) {
        const struct bytes key = bytes_make(index->key, index->key_bytes);
        if (bytes_compare(key, buf_bytes(final)) > 0) break;
        const struct sync_change *change = sync_plan_find(plan, key);
        if (change != NULL) refine(plan, last, change, index, &conflicts[change - plan->changes]);
    }
    return cursor.status == TRILITH_OK || revision_lacks_index(&cursor.response)
               ? TRILITH_OK
               : cursor_report(&cursor);
}

/* ---- reporting ---- */

static void explain(const struct sync_plan *plan, struct bytes key, const struct conflict *conflict,
                    struct strbuf *out)
{
    if (conflict->cause == CAUSE_OTHER_OWNER) {
        strbuf_printf(out, "belongs to %s, which has syncs of its own",
                      key_text_of(sync_scope_find_owner(plan->scope, key)).text);
        return;
    }
    strbuf_add(out, bytes_of(conflict->cause == CAUSE_DELETED ? "was deleted" : "was written"));
    const struct release *release =
        releases_find_change(&plan->scope->releases, key, conflict->revision);
    if (release != NULL && release->is_rollback) {
        strbuf_printf(out, " by a rollback (release %" PRIu64 ")", release->number);
    } else if (conflict->author != NULL) {
        strbuf_printf(out, " by %s", utf8_masked_of(conflict->author).text);
    }
    if (conflict->time_us != 0)
        strbuf_printf(out, " at %s", version_time_text(conflict->time_us).text);
    strbuf_add(out, bytes_of(conflict->cause == CAUSE_NEVER_SYNCED ? ", and has never been synced"
                                                                   : " after the last sync"));
}

/* Returns whether there are no conflicts, and otherwise prints them. */
static bool report_conflicts(const struct sync_plan *plan, const struct conflict *conflicts,
                             json_t *result)
{
    [[gnu::cleanup(json_decrefp)]] json_t *list = json_array();
    [[gnu::cleanup(strbuf_clear)]] struct strbuf lines = {}, reason = {};
    struct bytes other_owner = {};
    for (uint32_t i = 0; i < plan->changes_count; i++) {
        if (conflicts[i].cause <= CAUSE_ABSENT) continue;
        const struct bytes key = buf_bytes(plan->changes[i].key);
        if (conflicts[i].cause == CAUSE_OTHER_OWNER)
            other_owner = sync_scope_find_owner(plan->scope, key);
        strbuf_cut(&reason, 0);
        explain(plan, key, &conflicts[i], &reason);

        json_t *item = json_object();
        cli_encode(item, "key", "key_encoding", key.data, key.count);
        cli_json_put(item, "reason", json_string((const char *)reason.data));
        (void)json_array_append_new(list, item);
        if (json_array_size(list) <= NAMED_KEYS_MAX)
            strbuf_printf(&lines, "\n  %s %s", key_text_of(key).text, (const char *)reason.data);
    }

    size_t count = json_array_size(list);
    if (count == 0) return true;
    if (count > NAMED_KEYS_MAX) strbuf_printf(&lines, "\n  and %zu more", count - NAMED_KEYS_MAX);
    cli_json_put(result, "conflicts", json_incref(list));
    report_note("the sync is refused, because it would undo what no sync of %s has seen:%s",
                plan->prefix, (const char *)lines.data);
    report_hint("make the same changes in the source, or leave the keys alone with --exclude; if "
                "the source is right, as after a fix, --overwrite replaces these keys");
    if (other_owner.count > 0) sync_scope_suggest_takeover(other_owner);
    return false;
}

/* ---- the other guards ---- */

static bool is_ignored(const json_t *ignored, struct bytes name)
{
    for (size_t count = 1; count <= name.count; count++) {
        bool is_end = count == name.count || name.data[count] == '/';
        if (is_end && json_object_getn(ignored, (const char *)name.data, count) != NULL)
            return true;
    }
    return false;
}

static bool check_ignored(const struct sync_plan *plan, const json_t *ignored)
{
    for (uint32_t i = 0; i < plan->changes_count && json_object_size(ignored) > 0; i++) {
        const struct bytes key = buf_bytes(plan->changes[i].key);
        if (!is_ignored(ignored, bytes_skip(key, strlen(plan->prefix)))) continue;
        return report_error(
            "the sync is refused, because it would delete %s, whose file Git ignores; delete that "
            "key yourself, leave it alone with --exclude, or sync the file with --no-git",
            key_text_of(key).text);
    }
    return true;
}

static bool check_survivors(const struct sync_plan *plan)
{
    const struct cli_options *options = plan->cli->options;
    if (plan->action_counts[SYNC_DELETE] == 0 || plan->action_counts[SYNC_CHANGE] > 0 ||
        plan->unchanged_count > 0 || options->config.replaces_all || options->config.allows_empty)
        return true;
    return report_error("the sync is refused, because it would delete every key of %s; check that "
                        "the source is the right one, or add --replace-all",
                        plan->prefix);
}

/* A job that runs again, or late, would undo the newer commits. Their times decide, because a
 * shallow checkout lacks those commits. */
static bool check_commit(const struct sync_plan *plan, uint64_t commit_s)
{
    const struct release *last = release_of_sync(sync_scope_record(plan->scope));
    if (last == NULL || commit_s == 0 || commit_s >= last->commit_s) return true;
    return report_error(
        "the sync is refused, because its commit is older than that of release %" PRIu64
        " (%s); update the checkout, or add --overwrite",
        last->number, last->message);
}

int sync_check_guards(const struct sync_plan *plan, const struct sync_origin *origin,
                      const json_t *ignored, json_t *result)
{
    const struct cli_options *options = plan->cli->options;
    if (!check_survivors(plan) || !check_ignored(plan, ignored))
        return options->is_dry_run ? TRILITH_CONDITION_FAILED : TRILITH_ERROR;
    if (options->config.overwrites || plan->changes_count == 0) return TRILITH_OK;
    if (!check_commit(plan, origin->commit_s)) return TRILITH_CONDITION_FAILED;

    struct conflict *conflicts = xcalloc(plan->changes_count, sizeof *conflicts);
    int code = find_conflicts(plan, conflicts);
    if (code == TRILITH_OK && !report_conflicts(plan, conflicts, result))
        code = TRILITH_CONDITION_FAILED;
    for (uint32_t i = 0; i < plan->changes_count; i++) free(conflicts[i].author);
    free(conflicts);
    return code;
}
