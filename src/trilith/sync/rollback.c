/* rollback.c - the verb `rollback`: a sync whose source is the prefix's own past. */

#include <inttypes.h>
#include <jansson.h>

#include "../common/report.h"
#include "../keys/prefix.h"
#include "../versions/indexes.h"
#include "../versions/past_values.h"
#include "sync.h"
#include "trilith/base/alloc.h"

static int load_version(const struct sync_entries *entries, struct sync_entry *entry)
{
    struct past_values *values = (struct past_values *)entries->context;
    struct trilith_item item;
    int code = past_values_read(values, buf_bytes(entry->key), &item);
    if (code != TRILITH_OK) return code;

    const bool has_type = item.content_type != NULL && item.content_type[0] != '\0';
    free(entry->content_type);
    entry->value = buf_copy(bytes_make(item.value, item.value_bytes));
    entry->content_type = xstrdup(has_type ? item.content_type : SYNC_NO_TYPE);
    return TRILITH_OK;
}

/* Adds the keys of a checked state. A key whose past is unknown must not be deleted either, so it
 * becomes an entry that is skipped. */
static int add_entries(struct sync_entries *entries, const struct past_state *state)
{
    for (uint32_t i = 0; i < state->keys_count; i++) {
        const struct past_key *key = &state->keys[i];
        const struct sync_entry entry = {.key = buf_copy(bytes_make(key->key, key->key_bytes)),
                                         .revision = key->choice.revision,
                                         .is_skipped = key->choice.verdict != PAST_PRESENT};
        if (!sync_entries_add(entries, entry)) return TRILITH_ERROR;
    }
    return TRILITH_OK;
}

/* Drops the keys that the rollback leaves alone, so that it does not matter if their past is lost.
 * Returns false if that has emptied the state. */
static bool drop_other_keys(struct past_state *state, const struct sync_scope *scope)
{
    uint32_t count = 0;
    for (uint32_t i = 0; i < state->keys_count; i++) {
        const struct past_key key = state->keys[i];
        if (sync_scope_has(scope, bytes_make(key.key, key.key_bytes))) {
            state->keys[count++] = key;
        } else {
            free(key.key);
        }
    }
    const bool had_keys = state->keys_count > 0;
    state->keys_count = count;
    return count > 0 || !had_keys;
}

/* ---- the target ---- */

/* Returns the release of --to, or else the newest one before the last sync that was not rejected. A
 * repeated rollback thus changes nothing. Returns NULL after it has printed an error. */
static const struct release *find_release(const struct cli *cli, const struct sync_scope *scope)
{
    const struct release_record *record = sync_scope_record(scope);
    const uint64_t number = cli->options->config.release;
    const struct release *last = release_of_sync(record);
    for (uint32_t i = 0; record != NULL && i < record->count; i++) {
        const struct release *release = &record->all[i];
        bool is_default = last != NULL && release > last && !release->is_rejected;
        if (number != 0 ? release->number == number : is_default) return release;
    }

    if (record == NULL) {
        (void)report_error("%s has no releases; --until rolls back to a time", scope->prefix);
    } else {
        (void)report_error("%s has %s among its releases %" PRIu64 " to %" PRIu64
                           "; name one of these with --to, or a time with --until",
                           scope->prefix,
                           number == 0 ? "no earlier state to return to" : "no such number",
                           record->all[record->count - 1].number, record->all->number);
    }
    return NULL;
}

/* Leaves alone what a release has left alone. */
static void add_exclusions(struct sync_scope *scope, const struct release *release)
{
    for (size_t i = 0; release != NULL && i < json_array_size(release->exclusions); i++) {
        json_t *pattern = json_array_get(release->exclusions, i);
        bool is_known = false;
        for (size_t k = 0; k < json_array_size(scope->exclusions); k++)
            is_known |= json_equal(pattern, json_array_get(scope->exclusions, k)) != 0;
        if (!is_known) (void)json_array_append(scope->exclusions, pattern);
    }
}

/* Includes the inner prefixes into which a sync has written, so that all of it is undone. */
static void add_contested(struct sync_scope *scope, const struct release *release)
{
    for (size_t i = 0; release != NULL && i < json_array_size(release->contested); i++) {
        const char *inner = json_string_value(json_array_get(release->contested, i));
        if (inner != NULL && bytes_have_prefix(bytes_of(inner), bytes_of(scope->prefix)))
            cli_json_put(scope->owners, inner, json_true());
    }
}

/* Describes the point, which the user may have given as a relative or local time. Returns a new
 * JSON object that names the point. */
static json_t *describe_point(struct past_point point, const struct release *release,
                              struct strbuf *out_text)
{
    if (release != NULL) {
        strbuf_printf(out_text, "release %" PRIu64, release->number);
        if (release->message[0] != '\0') strbuf_printf(out_text, " (%s)", release->message);
        return json_pack("{s:I}", "to", (json_int_t)release->number);
    }
    if (point.revision != 0) {
        strbuf_printf(out_text, "its state at revision %" PRIu64, point.revision);
        return json_pack("{s:I}", "until_revision", (json_int_t)point.revision);
    }
    const struct time_text time = version_time_text(point.time_us);
    strbuf_printf(out_text, "its state at %s", time.text);
    return json_pack("{s:s}", "until", time.text);
}

/* ---- the verb ---- */

static int make_plan(const struct cli *cli, struct sync_scope *scope, struct past_point point,
                     struct sync_plan *plan)
{
    const struct trilith_range range = {.prefix = scope->prefix,
                                        .prefix_bytes = strlen(scope->prefix)};
    [[gnu::cleanup(past_state_clear)]] struct past_state state;
    [[gnu::cleanup(past_values_clear)]] struct past_values values = {.state = &state};
    [[gnu::cleanup(sync_entries_clear)]] struct sync_entries entries = {
        .prefix = scope->prefix, .load = load_version, .context = &values};
    int code = past_state_read(cli, &range, point, &state);
    if (code == TRILITH_OK && !drop_other_keys(&state, scope))
        code = report_exit(TRILITH_ERROR, "all keys of that state are excluded, or belong to inner "
                                          "prefixes with syncs of their own");
    if (code == TRILITH_OK) code = past_state_check(&state);
    if (code == TRILITH_OK) code = add_entries(&entries, &state);
    if (code == TRILITH_OK && !sync_check_entries(cli, &entries, "that state"))
        code = TRILITH_ERROR;
    if (code == TRILITH_OK) code = sync_plan_make(cli, scope, &entries, false, plan);
    return code == TRILITH_OK ? past_state_confirm(&state) : code;
}

int cli_rollback(struct cli *cli)
{
    const char *prefix = cli->args[cli->args_count - 1];
    if (!sync_check_prefix(prefix)) return TRILITH_USAGE;
    [[gnu::cleanup(sync_scope_clear)]] struct sync_scope scope = sync_scope_make(cli, prefix);
    int code = sync_scope_read(&scope, cli);
    if (code != TRILITH_OK) return code;

    const struct release *release = NULL;
    struct past_point point = past_point_of_options(cli->options);
    if (cli->options->archive.until_ms == 0 && point.revision == 0) {
        release = find_release(cli, &scope);
        if (release == NULL) return TRILITH_NOT_FOUND;
        point = (struct past_point){.time_us = release->time_us, .position = &release->position};
    }
    add_exclusions(&scope, release);
    const struct release *last = release_of_sync(sync_scope_record(&scope));
    add_exclusions(&scope, last);
    add_contested(&scope, last);

    [[gnu::cleanup(strbuf_clear)]] struct strbuf target = {}, message = {};
    [[gnu::cleanup(json_decrefp)]] json_t *result = describe_point(point, release, &target);
    report_line("Comparing %s with %s.", key_text_of(bytes_of(prefix)).text,
                (const char *)target.data);
    strbuf_printf(&message, "Back to %s", (const char *)target.data);

    [[gnu::cleanup(sync_plan_clear)]] struct sync_plan plan = {};
    code = make_plan(cli, &scope, point, &plan);
    const struct sync_origin origin = {.is_rollback = true, .message = message};
    return code == TRILITH_OK ? sync_apply(&plan, &origin, NULL, result) : code;
}
