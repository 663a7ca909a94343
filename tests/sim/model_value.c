/* model_value.c - the values that appends and increments produce in the reference model.
 *
 * The model knows JSON only without white space and escape sequences. test_kv_model.c compares the
 * state machine with a JSON library.
 */

#include "model_internal.h"

#include <errno.h>
#include <inttypes.h>
#include <stdckdint.h>
#include <stdio.h>
#include <stdlib.h>

#define JSON_TYPE "application/json"

/* Parses `text` as a decimal integer. Returns false if it is malformed or out of range. */
static bool parse_integer(struct bytes text, int64_t *out_number)
{
    char copy[sizeof "-9223372036854775808"] = "";
    if (text.count == 0 || text.count >= sizeof copy || text.data[0] <= ' ') return false;
    memcpy(copy, text.data, text.count);

    char *end;
    errno = 0;
    *out_number = strtoll(copy, &end, 10);
    return errno == 0 && end == copy + text.count;
}

void model_increment(struct change *change)
{
    int64_t number = 0;
    if (change->old != NULL && !parse_integer(buf_bytes(change->old->value), &number)) {
        change->result.status = KV_NOT_INTEGER;
        return;
    }
    if (ckd_add(&number, number, change->command->increment)) {
        change->result.status = KV_OVERFLOW;
        return;
    }
    char text[24];
    int count = snprintf(text, sizeof text, "%" PRId64, number);
    change->value = buf_copy(bytes_make(text, (size_t)count));
    if (change->old == NULL) change->content_type = bytes_of("text/plain");
    change->result.new_value = number;
    change->is_change = true;
}

static bool is_array(struct bytes text)
{
    return text.count >= 2 && text.data[0] == '[' && text.data[text.count - 1] == ']';
}

/* Returns the length of the JSON string with which the text begins, or 0. */
static size_t string_bytes(struct bytes text)
{
    if (text.count < 2 || text.data[0] != '"') return 0;
    const uint8_t *end = memchr(text.data + 1, '"', text.count - 1);
    return end != NULL ? (size_t)(end - text.data) + 1 : 0;
}

static bool is_string_array(struct bytes text)
{
    if (!is_array(text)) return false;
    if (text.count == 2) return true;
    do {
        size_t bytes = string_bytes(bytes_skip(text, 1));
        if (bytes == 0) return false;
        text = bytes_skip(text, 1 + bytes);
    } while (text.data[0] == ',');
    return text.count == 1;
}

/* Sets the new value to the command's value between these parts. */
static void join(struct change *change, struct bytes old, const char *before, const char *after)
{
    const struct command *command = change->command;
    size_t bytes = old.count + strlen(before) + command->value.count + strlen(after);
    change->result.status = KV_TOO_LARGE;
    if (bytes > command->value_bytes_max || bytes > VALUE_BYTES_MAX) return;

    change->value = buf_create(bytes);
    write_bytes(change->value, old);
    write_bytes(change->value, bytes_of(before));
    write_bytes(change->value, command->value);
    write_bytes(change->value, bytes_of(after));
    change->result.new_length = bytes;
    change->is_change = true;
}

static void add_element(struct change *change, struct bytes array)
{
    join(change, bytes_make(array.data, array.count - 1), array.count > 2 ? "," : "", "]");
}

void model_append(struct change *change)
{
    struct bytes old = change->old == NULL ? bytes_of("") : buf_bytes(change->old->value);
    change->result.status = KV_NOT_LIST;
    if (change->command->format >= 9 && change->command->value_is_json && old.count == 0) {
        change->content_type = change->command->content_type;
        add_element(change, bytes_of("[]"));
    } else if (change->old == NULL || strcmp(change->old->content_type, JSON_TYPE) != 0) {
        join(change, old, "", "");
    } else if (change->command->value_is_json && is_array(old)) {
        add_element(change, old);
    }
}

void model_list_append(struct change *change)
{
    struct bytes added = change->command->value;
    change->result.status = KV_NOT_LIST;
    if (added.count == 0 || string_bytes(added) != added.count) return;

    const struct model_version *old = change->old;
    change->content_type = bytes_of(JSON_TYPE);
    if (old == NULL || old->value->count == 0) {
        add_element(change, bytes_of("[]"));
    } else if (strcmp(old->content_type, JSON_TYPE) == 0 &&
               is_string_array(buf_bytes(old->value))) {
        add_element(change, buf_bytes(old->value));
    }
}
