/* preview.c - see preview.h. */

#include "preview.h"

#include <inttypes.h>
#include <jansson.h>

#include "../versions/difference.h"
#include "../versions/indexes.h"

static const char *const action_names[SYNC_ACTIONS_COUNT] = {
    [SYNC_ADD] = "add", [SYNC_CHANGE] = "change", [SYNC_DELETE] = "delete"};

static struct bytes value_or_empty(const struct buf *value)
{
    return value != NULL ? buf_bytes(value) : bytes_of("");
}

static const char *content_type_of(const struct sync_change *change)
{
    return change->content_type != NULL ? change->content_type : SYNC_NO_TYPE;
}

/* ---- text ---- */

static void print_change(const struct sync_plan *plan, const struct sync_change *change, FILE *out)
{
    struct strbuf text = {};
    strbuf_printf(&text, "%-7s ", action_names[change->action]);
    key_add_quoted(&text, buf_bytes(change->key));

    size_t bytes = change->value != NULL ? change->value->count : change->old_bytes;
    strbuf_add(&text, bytes_of(" ("));
    if (change->action == SYNC_CHANGE) strbuf_printf(&text, "%zu -> ", change->old_bytes);
    strbuf_printf(&text, "%zu byte%s", bytes, bytes == 1 ? "" : "s");
    if (change->has_new_type) strbuf_printf(&text, ", now %s", content_type_of(change));
    strbuf_add(&text, bytes_of(")\n"));

    if (plan->cli->options->config.shows_values)
        difference_add(&text, value_or_empty(change->old_value), value_or_empty(change->value));
    (void)fwrite(text.data, 1, text.count, out);
    strbuf_clear(&text);
}

void sync_preview_print(const struct sync_plan *plan, FILE *out)
{
    for (uint32_t i = 0; i < plan->changes_count; i++) print_change(plan, &plan->changes[i], out);

    if (plan->changes_count == 0) (void)fputs("Nothing differs: ", out);
    for (size_t i = 0; i < SYNC_ACTIONS_COUNT && plan->changes_count > 0; i++)
        (void)fprintf(out, "%" PRIu32 " to %s, ", plan->action_counts[i], action_names[i]);
    (void)fprintf(out, "%" PRIu32 " unchanged", plan->unchanged_count);
    if (plan->skipped_count > 0) (void)fprintf(out, ", %" PRIu32 " skipped", plan->skipped_count);
    (void)fputs(".\n", out);
}

/* ---- JSON ---- */

static json_t *change_to_json(const struct sync_plan *plan, const struct sync_change *change)
{
    json_t *object = json_pack("{s:s}", "action", action_names[change->action]);
    cli_encode(object, "key", "key_encoding", change->key->data, change->key->count);

    const struct buf *value = change->value, *old = change->old_value;
    if (change->action != SYNC_ADD)
        cli_json_put(object, "old_bytes", json_integer((json_int_t)change->old_bytes));
    if (value != NULL) cli_json_put(object, "bytes", json_integer(value->count));
    if (change->has_new_type)
        cli_json_put(object, "content_type", json_string(content_type_of(change)));

    if (old != NULL) cli_encode(object, "old_value", "old_encoding", old->data, old->count);
    if (value != NULL && plan->cli->options->config.shows_values)
        cli_encode(object, "value", "encoding", value->data, value->count);
    return object;
}

void sync_preview_add_fields(const struct sync_plan *plan, json_t *object)
{
    for (size_t i = 0; i < SYNC_ACTIONS_COUNT; i++)
        cli_json_put(object, action_names[i], json_integer(plan->action_counts[i]));
    cli_json_put(object, "unchanged", json_integer(plan->unchanged_count));
    cli_json_put(object, "skipped", json_integer(plan->skipped_count));

    json_t *changes = json_array();
    for (uint32_t i = 0; i < plan->changes_count; i++)
        (void)json_array_append_new(changes, change_to_json(plan, &plan->changes[i]));
    cli_json_put(object, "changes", changes);
}
