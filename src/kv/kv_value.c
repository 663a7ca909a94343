/* kv_value.c - the new values of PUT, APPEND, LIST_APPEND and INCR.
 *
 * They are computed from bytes, without a JSON library, because every replica must produce the same
 * bytes, whatever version of a library it has. The front end has checked that values of a JSON
 * content type are JSON, so the scanners only recognize the shape, but they do not rely on it for
 * memory safety.
 */

#include "kv_internal.h"

#include <stdckdint.h>

#include "trilith/base/ascii.h"
#include "trilith/base/decimal.h"

static struct bytes text_plain(void)
{
    return bytes_of("text/plain");
}

static struct bytes application_json(void)
{
    return bytes_of("application/json");
}

size_t kv_value_bytes(const struct kv_value *value)
{
    TL_ASSERT(value->parts_count <= KV_VALUE_PARTS_MAX);
    size_t total = 0;
    for (uint32_t i = 0; i < value->parts_count; i++) total += value->parts[i].count;
    return total;
}

static void add_part(struct kv_value *value, struct bytes part)
{
    TL_ASSERT(value->parts_count < KV_VALUE_PARTS_MAX);
    value->parts[value->parts_count++] = part;
}

/* ---- JSON shapes ---- */

static size_t skip_space(struct bytes text, size_t at)
{
    TL_ASSERT(at <= text.count);
    while (at < text.count && ascii_is_json_space(text.data[at])) at++;
    return at;
}

/* Returns whether the media type is application/json, ignoring case and parameters (RFC 9110
 * 8.3.1). */
static bool is_json_type(struct bytes content_type)
{
    struct bytes json = application_json();
    if (content_type.count < json.count) {
        return false;
    }

    for (size_t i = 0; i < json.count; i++) {
        uint8_t c = content_type.data[i];
        if ((c >= 'A' && c <= 'Z' ? (uint8_t)(c | 0x20) : c) != json.data[i]) {
            return false;
        }
    }

    size_t at = json.count;
    while (at < content_type.count && ascii_is_blank(content_type.data[at])) {
        at++;
    }
    return at == content_type.count || content_type.data[at] == ';';
}

/* Returns the end of the escape sequence whose backslash is at `at`, or 0 if it is malformed. */
static size_t escape_end(struct bytes text, size_t at)
{
    TL_ASSERT(text.data[at] == '\\');
    if (at + 1 >= text.count) {
        return 0;
    }

    uint8_t c = text.data[at + 1];
    if (c != 0 && strchr("\"\\/bfnrt", c) != NULL) {
        return at + 2;
    }

    if (c != 'u' || text.count - at < 6) {
        return 0;
    }
    for (size_t i = at + 2; i < at + 6; i++) {
        if (hex_digit(text.data[i]) < 0) {
            return 0;
        }
    }
    return at + 6;
}

/* Returns the end of the JSON string that starts at `at`, or 0 if there is no valid string. */
static size_t string_end(struct bytes text, size_t at)
{
    if (at >= text.count || text.data[at] != '"') {
        return 0;
    }

    at++;
    while (at < text.count) {
        uint8_t c = text.data[at];
        if (c == '"') {
            return at + 1;
        }
        if (c < 0x20) {
            return 0;
        }
        at = c == '\\' ? escape_end(text, at) : at + 1;
        if (at == 0) {
            return 0;
        }
    }
    return 0;
}

/* Finds the array's closing bracket. Returns false unless the text begins and ends with a
 * bracket. */
static bool find_array(struct bytes text, size_t *out_close_at, bool *out_is_empty)
{
    size_t open_at = skip_space(text, 0);
    size_t end = text.count;
    while (end > open_at && ascii_is_json_space(text.data[end - 1])) end--;
    if (end < open_at + 2 || text.data[open_at] != '[' || text.data[end - 1] != ']') {
        return false;
    }
    TL_ASSERT(end - 1 > open_at);
    *out_close_at = end - 1;
    *out_is_empty = skip_space(text, open_at + 1) == end - 1;
    return true;
}

/* Returns whether the whole text is a JSON array of strings. */
static bool is_string_list(struct bytes text)
{
    size_t close_at;
    bool is_empty;
    if (!find_array(text, &close_at, &is_empty)) {
        return false;
    }
    if (is_empty) {
        return true;
    }

    size_t at = skip_space(text, 0) + 1;
    for (;;) {
        at = string_end(text, skip_space(text, at));
        if (at == 0) {
            return false;
        }
        at = skip_space(text, at);
        if (at == close_at) {
            return true;
        }
        TL_ASSERT(at < close_at); /* a quote ended the string, and only space follows the bracket */
        if (text.data[at] != ',') {
            return false;
        }
        at++;
    }
}

/* Puts `element` before the closing bracket. */
static void splice(struct bytes array, size_t close_at, bool is_empty, struct bytes element,
                   struct kv_value *out_value)
{
    TL_ASSERT(close_at < array.count);
    TL_ASSERT(array.data[close_at] == ']');
    add_part(out_value, bytes_make(array.data, close_at));
    if (!is_empty) {
        add_part(out_value, bytes_of(","));
    }
    add_part(out_value, element);
    add_part(out_value, bytes_make(array.data + close_at, array.count - close_at));
}

enum kv_status kv_value_put(const struct command *command, const struct kv_present *present,
                            struct kv_value *out_value)
{
    TL_ASSERT(command->type == COMMAND_PUT);
    *out_value = (struct kv_value){.content_type = command->content_type};
    add_part(out_value, command->value);
    return present->exists ? KV_REPLACED : KV_CREATED;
}

/* ---- appends ---- */

/* Checks the size of an appended value, and stores it in new_length. The limit is that of
 * the node that received the command, but at most what a row can hold. */
static enum kv_status finish_append(const struct command *command, enum kv_status status,
                                    struct kv_value *value)
{
    TL_ASSERT(status == KV_CREATED || status == KV_REPLACED);
    TL_ASSERT(value->parts_count > 0);
    size_t bytes = kv_value_bytes(value);
    if (bytes > TL_MIN(command->value_bytes_max, VALUE_BYTES_MAX)) {
        return KV_TOO_LARGE;
    }
    value->new_length = bytes;
    return status;
}

/* Returns whether the append makes a list of one element. The command's format decides, because
 * the group's format may rise between the PREPARE and the FINISH of a transaction. An empty value
 * counts as absent, as it does in kv_value_list_append(). */
static bool begins_list(const struct command *command, const struct kv_present *present)
{
    return command->format >= FORMATS_JSON_LISTS && command->value_is_json &&
           (!present->exists || present->value.count == 0);
}

enum kv_status kv_value_append(const struct command *command, const struct kv_present *present,
                               struct kv_value *out_value)
{
    TL_ASSERT(command->type == COMMAND_APPEND);
    *out_value = (struct kv_value){};
    if (begins_list(command, present)) {
        out_value->content_type = command->content_type;
        splice(bytes_of("[]"), 1, true, command->value, out_value);
        return finish_append(command, present->exists ? KV_REPLACED : KV_CREATED, out_value);
    }
    if (!present->exists) {
        out_value->content_type = command->content_type;
        add_part(out_value, command->value);
        return finish_append(command, KV_CREATED, out_value);
    }

    out_value->content_type = present->content_type;
    if (!is_json_type(present->content_type)) {
        add_part(out_value, present->value);
        add_part(out_value, command->value);
        return finish_append(command, KV_REPLACED, out_value);
    }

    size_t close_at;
    bool is_empty;
    if (!command->value_is_json || !find_array(present->value, &close_at, &is_empty)) {
        return KV_NOT_LIST;
    }
    splice(present->value, close_at, is_empty, command->value, out_value);
    return finish_append(command, KV_REPLACED, out_value);
}

enum kv_status kv_value_list_append(const struct command *command, const struct kv_present *present,
                                    struct kv_value *out_value)
{
    TL_ASSERT(command->type == COMMAND_LIST_APPEND);
    *out_value = (struct kv_value){};
    size_t element_end = string_end(command->value, 0);
    if (element_end == 0 || element_end != command->value.count) {
        return KV_NOT_LIST;
    }
    bool has_value = present->exists && present->value.count > 0;
    if (has_value && (!is_json_type(present->content_type) || !is_string_list(present->value))) {
        return KV_NOT_LIST;
    }

    size_t close_at = 0;
    bool is_empty = true;
    if (has_value) {
        bool is_array = find_array(present->value, &close_at, &is_empty);
        TL_ASSERT(is_array);
    }
    if (is_empty) {
        out_value->content_type = application_json();
        add_part(out_value, bytes_of("["));
        add_part(out_value, command->value);
        add_part(out_value, bytes_of("]"));
    } else {
        out_value->content_type = present->content_type;
        splice(present->value, close_at, is_empty, command->value, out_value);
    }
    return finish_append(command, present->exists ? KV_REPLACED : KV_CREATED, out_value);
}

/* ---- integers ---- */

/* Parses an optional sign and decimal digits. Returns false for other text, or on overflow. */
static bool integer_parse(struct bytes text, int64_t *out_number)
{
    if (text.count == 0 || text.count > KV_INTEGER_TEXT_BYTES_MAX) {
        return false;
    }

    bool has_plus = text.count > 1 && text.data[0] == '+' && text.data[1] != '-';
    return parse_i64(bytes_skip(text, has_plus ? 1 : 0), out_number);
}

/* Writes the decimal text of `number` and returns it. */
static struct bytes integer_format(int64_t number, char out_text[KV_INTEGER_TEXT_BYTES_MAX])
{
    char reversed[KV_INTEGER_TEXT_BYTES_MAX];
    size_t count = 0;
    uint64_t rest = number < 0 ? 0 - (uint64_t)number : (uint64_t)number;
    do {
        reversed[count++] = (char)('0' + rest % 10);
        rest /= 10;
    } while (rest > 0);
    if (number < 0) {
        reversed[count++] = '-';
    }
    TL_ASSERT(count <= KV_INTEGER_TEXT_BYTES_MAX);
    for (size_t i = 0; i < count; i++) out_text[i] = reversed[count - 1 - i];
    return bytes_make(out_text, count);
}

enum kv_status kv_value_increment(const struct command *command, const struct kv_present *present,
                                  struct kv_value *out_value)
{
    TL_ASSERT(command->type == COMMAND_INCR);
    *out_value = (struct kv_value){.content_type = text_plain()};
    int64_t number = 0;
    if (present->exists) {
        if (!integer_parse(present->value, &number)) {
            return KV_NOT_INTEGER;
        }
        out_value->content_type = present->content_type;
    }

    if (ckd_add(&number, number, command->increment)) {
        return KV_OVERFLOW;
    }
    out_value->new_value = number;
    add_part(out_value, integer_format(number, out_value->number_text));
    return present->exists ? KV_REPLACED : KV_CREATED;
}
