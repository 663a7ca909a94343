/* difference.c - see difference.h. */

#include "difference.h"

#include <jansson.h>
#include <stdlib.h>

#include "../common/cli.h"
#include "trilith/base/utf8.h"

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

void difference_add(struct strbuf *out, struct bytes old, struct bytes new)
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
