/* rollback.c - the verb `versions rollback`: a sync whose source is the prefix's own past. */

#include <inttypes.h>
#include <jansson.h>

#include "../common/report.h"
#include "../keys/prefix.h"
#include "../versions/indexes.h"
#include "../versions/past_state.h"
#include "sync.h"
#include "trilith/base/alloc.h"

static int load_version(const struct sync_entries *entries, struct sync_entry *entry)
{
    const struct past_key key = {
        entry->key->data, entry->key->count, {PAST_PRESENT, entry->revision}};
    struct trilith_response response;
    int code = past_state_read_value(entries->context, &key, &response);
    if (code == TRILITH_OK) {
        const char *type = response.content_type;
        entry->value = buf_copy(bytes_make(response.body, response.body_bytes));
        entry->content_type = xstrdup(type[0] != '\0' ? type : SYNC_NO_TYPE);
    }
    trilith_response_clear(&response);
    return code;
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

/* Prints the point, which the user may have given as a relative or local time. Returns a new JSON
 * object that names the point. */
static json_t *announce_point(const char *prefix, struct past_point point)
{
    const struct key_text name = key_text_of(bytes_of(prefix));
    if (point.revision != 0) {
        report_line("Comparing %s with its state at revision %" PRIu64 ".", name.text,
                    point.revision);
        return json_pack("{s:I}", "until_revision", (json_int_t)point.revision);
    }
    const struct time_text time = version_time_text(point.time_us);
    report_line("Comparing %s with its state at %s.", name.text, time.text);
    return json_pack("{s:s}", "until", time.text);
}

int cli_rollback(struct cli *cli)
{
    const char *prefix = cli->args[cli->args_count - 1];
    if (!prefix_check(prefix)) return TRILITH_USAGE;

    const struct past_point point = past_point_of_options(cli->options);
    json_t *result = announce_point(prefix, point);

    const struct trilith_range range = {.prefix = prefix, .prefix_bytes = strlen(prefix)};
    struct past_state state;
    struct sync_entries entries = {.prefix = prefix, .load = load_version, .context = &state};
    struct sync_plan plan = {};
    int code = past_state_read(cli, &range, point, &state);
    if (code == TRILITH_OK) code = past_state_check(&state);
    if (code == TRILITH_OK) code = add_entries(&entries, &state);
    if (code == TRILITH_OK) code = sync_compare(cli, &entries, "that state", &plan);
    if (code == TRILITH_OK) code = past_state_confirm(&state);
    sync_entries_clear(&entries);
    past_state_clear(&state);

    if (code == TRILITH_OK) code = sync_apply(&plan, result);
    json_decref(result);
    sync_plan_clear(&plan);
    return code;
}
