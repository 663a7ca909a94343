/* preview.c - see preview.h. */

#include "preview.h"

#include <inttypes.h>
#include <jansson.h>
#include <stdlib.h>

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

/* Adds a line with escapes for its control characters, so that no change is invisible. */
static void add_line(struct strbuf *out, char sign, struct bytes line)
{
    strbuf_printf(out, "    %c", sign);
    for (size_t i = 0; i < line.count && line.data[i] != '\n'; i++) {
        uint8_t byte = line.data[i];
        if (byte == '\t' || byte == (uint8_t)cli_plain_byte(line.data, line.count, i)) {
            strbuf_add_byte(out, byte);
        } else {
            strbuf_printf(out, "\\%03o", byte);
        }
    }
    strbuf_add_byte(out, '\n');
}

/* Adds `change` to the number that the table has for a line, and returns the new number. */
static json_int_t count_line(json_t *counts, struct bytes line, json_int_t change)
{
    char *name = strndup((const char *)line.data, line.count);
    TL_ASSERT(name != NULL);
    json_int_t count = json_integer_value(json_object_get(counts, name)) + change;
    int rc = json_object_set_new_nocheck(counts, name, json_integer(count));
    TL_ASSERT(rc == 0);
    free(name);
    return count;
}

static void count_lines(json_t *counts, struct bytes text, json_int_t change)
{
    for (struct bytes line; (line = first_line(text)).count > 0;
         text = bytes_skip(text, line.count))
        (void)count_line(counts, line, change);
}

/* Adds the removed and the added lines, in one pass. Where the texts differ, the new line counts as
 * added if only it is in surplus. Otherwise the old line counts as removed. */
static void add_changed_lines(struct strbuf *out, struct bytes old, struct bytes new)
{
    json_t *surplus = json_object(); /* how much more often the rest of `old` has each line */
    count_lines(surplus, old, 1);
    count_lines(surplus, new, -1);

    size_t line_number = 1;
    bool follows_equal = false;
    while (old.count > 0 || new.count > 0) {
        struct bytes old_line = first_line(old), new_line = first_line(new);
        bool is_equal = bytes_equal(old_line, new_line);
        bool is_added = !is_equal && (old.count == 0 || (count_line(surplus, old_line, 0) <= 0 &&
                                                         count_line(surplus, new_line, 0) < 0));
        if (!is_equal) {
            if (follows_equal) strbuf_printf(out, "    @ line %zu\n", line_number);
            add_line(out, is_added ? '+' : '-', is_added ? new_line : old_line);
            (void)count_line(surplus, is_added ? new_line : old_line, is_added ? 1 : -1);
        }
        follows_equal = is_equal;
        line_number += !is_added;
        if (!is_added) old = bytes_skip(old, old_line.count);
        if (is_added || is_equal) new = bytes_skip(new, new_line.count);
    }
    json_decref(surplus);
}

static void add_difference(struct strbuf *out, struct bytes old, struct bytes new)
{
    if (bytes_equal(old, new)) return;
    if (!is_text(old) || !is_text(new)) {
        strbuf_add(out, bytes_of("    (not text; -o json shows the values)\n"));
        return;
    }

    add_changed_lines(out, old, new);
    if (old.count == 0 || new.count == 0) return;
    bool has_newline = new.data[new.count - 1] == '\n';
    if (has_newline != (old.data[old.count - 1] == '\n'))
        strbuf_printf(out, "    (the final newline is %s)\n", has_newline ? "added" : "removed");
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
