/* preview.c - see preview.h. */

#include "preview.h"

#include <inttypes.h>
#include <jansson.h>

#include "../versions/indexes.h"
#include "trilith/base/utf8.h"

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

/* ---- the difference of two values ---- */

static bool is_text(struct bytes value)
{
    return memchr(value.data, '\0', value.count) == NULL && utf8_is_valid(value);
}

/* Returns the first line of a text, with its newline if it has any. */
static struct bytes first_line(struct bytes text)
{
    const uint8_t *newline = memchr(text.data, '\n', text.count);
    return newline != NULL ? bytes_make(text.data, (size_t)(newline + 1 - text.data)) : text;
}

/* Returns the last line of a text that is not empty. */
static struct bytes last_line(struct bytes text)
{
    const uint8_t *newline = memrchr(text.data, '\n', text.count - 1);
    return newline != NULL ? bytes_skip(text, (size_t)(newline + 1 - text.data)) : text;
}

static void add_lines(struct strbuf *out, char sign, struct bytes text)
{
    for (size_t i = 0; i < text.count; i++) {
        if (i == 0 || text.data[i - 1] == '\n') strbuf_printf(out, "    %c", sign);
        bool is_blank = text.data[i] == '\n' || text.data[i] == '\t';
        strbuf_add_byte(out, is_blank ? text.data[i]
                                      : (uint8_t)cli_plain_byte(text.data, text.count, i));
    }
    if (text.count > 0 && text.data[text.count - 1] != '\n') strbuf_add_byte(out, '\n');
}

/* Adds the old and the new lines from the first that differs to the last that differs. */
static void add_difference(struct strbuf *out, struct bytes old, struct bytes new)
{
    if (bytes_equal(old, new)) return;
    if (!is_text(old) || !is_text(new)) {
        strbuf_add(out, bytes_of("    (not text; -o json shows the values)\n"));
        return;
    }

    size_t line_number = 1;
    for (struct bytes line; bytes_equal(line = first_line(old), first_line(new)); line_number++) {
        old = bytes_skip(old, line.count);
        new = bytes_skip(new, line.count);
    }
    while (old.count > 0 && new.count > 0 && bytes_equal(last_line(old), last_line(new))) {
        size_t count = last_line(old).count;
        old.count -= count;
        new.count -= count;
    }

    if (line_number > 1) strbuf_printf(out, "    @ line %zu\n", line_number);
    add_lines(out, '-', old);
    add_lines(out, '+', new);
    if (old.count > 0 && new.count > 0 &&
        (old.data[old.count - 1] == '\n') != (new.data[new.count - 1] == '\n')) {
        strbuf_printf(out, "    (the final newline is %s)\n",
                      new.data[new.count - 1] == '\n' ? "added" : "removed");
    }
}

/* ---- text ---- */

static void print_change(const struct sync_plan *plan, const struct sync_change *change, FILE *out)
{
    struct strbuf text = {.count = 0};
    strbuf_printf(&text, "%-7s ", action_names[change->action]);
    key_add_quoted(&text, buf_bytes(change->key));

    size_t bytes = change->value != NULL ? change->value->count : change->old_bytes;
    strbuf_add(&text, bytes_of(" ("));
    if (change->action == SYNC_CHANGE) strbuf_printf(&text, "%zu -> ", change->old_bytes);
    strbuf_printf(&text, "%zu byte%s", bytes, bytes == 1 ? "" : "s");
    if (change->has_new_type) strbuf_printf(&text, ", now %s", content_type_of(change));
    strbuf_add(&text, bytes_of(")\n"));

    if (plan->cli->options->config.shows_values)
        add_difference(&text, value_or_empty(change->old_value), value_or_empty(change->value));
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
