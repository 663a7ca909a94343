/* import_row.c - see import_row.h. */

#include "import_row.h"

#include <inttypes.h>
#include <jansson.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "trilith/wire/lease.h"
#include "trilith/wire/row.h"

/* Each key is in one condition, and in one operation of each of the two branches. */
#define KEY_TIMES 3u
#define FIXED_BYTES 128u

/* docs/older-apis.md specifies these properties of /kvs. */
#define KVS_KEY_BYTES_MAX 250u
#define KVS_KEY_CHARACTERS "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789_"
#define KVS_VALUE_BYTES_MAX (1536u * 1024u)
#define KVS_CONTENT_TYPE "text/plain; charset=utf-8"

static const char *const names[] = {"key",      "key_encoding", "value",
                                    "encoding", "content_type", "ttl"};
#define KEY_NAMES 2u /* the number of leading `names` that describe the key */
#define NAMES_COUNT (sizeof names / sizeof names[0])

static enum import_kind damaged(char reason[IMPORT_REASON_BYTES], const char *text)
{
    (void)snprintf(reason, IMPORT_REASON_BYTES, "%s", text);
    return IMPORT_DAMAGED;
}

static enum import_kind too_large(char reason[IMPORT_REASON_BYTES], const char *text)
{
    (void)snprintf(reason, IMPORT_REASON_BYTES, "%s", text);
    return IMPORT_TOO_LARGE;
}

static bool is_encoding(const json_t *object, const char *name)
{
    const char *encoding = json_string_value(json_object_get(object, name));
    return encoding == NULL || strcmp(encoding, "utf-8") == 0 || strcmp(encoding, "base64") == 0;
}

bool import_accepts_content_type(struct bytes type)
{
    for (size_t i = 0; i < type.count; i++) {
        if ((type.data[i] < ' ' && type.data[i] != '\t') || type.data[i] == 0x7f) return false;
    }
    return type.count > 0;
}

/* Returns whether the JSON value is absent or a valid content type. */
static bool is_content_type(const json_t *member)
{
    return member == NULL || import_accepts_content_type(
                                 bytes_make(json_string_value(member), json_string_length(member)));
}

/* Returns whether all members are known, and are strings. The TTL is checked separately. */
static bool has_valid_members(const json_t *object)
{
    size_t known_count = 0;
    for (size_t i = 0; i < NAMES_COUNT; i++) {
        const json_t *member = json_object_get(object, names[i]);
        if (member == NULL) continue;
        if (!json_is_string(member) && strcmp(names[i], "ttl") != 0) return false;
        known_count++;
    }
    return json_object_size(object) == known_count && is_encoding(object, "key_encoding") &&
           is_encoding(object, "encoding") &&
           is_content_type(json_object_get(object, "content_type"));
}

/* Returns the object's members names[first] to names[end - 1] as JSON text without braces. The
 * caller frees the text. */
static char *dump_members(const json_t *object, size_t first, size_t end)
{
    json_t *part = json_object();
    for (size_t i = first; i < end; i++) {
        json_t *member = json_object_get(object, names[i]);
        if (member != NULL) cli_json_put(part, names[i], json_incref(member));
    }
    char *text = json_dumps(part, JSON_COMPACT);
    json_decref(part);
    if (text == NULL) return NULL;
    size_t count = strlen(text);
    memmove(text, text + 1, count - 2);
    text[count - 2] = '\0';
    return text;
}

static enum import_kind parse_end(const json_t *object, struct import_end *out_end, char *reason)
{
    const json_t *keys = json_object_get(object, "keys");
    const json_t *missing = json_object_get(object, "missing_tablets");
    size_t known_count = missing != NULL ? 2 : 1;
    if (!json_is_integer(keys) || json_integer_value(keys) < 0 ||
        (missing != NULL && !json_is_array(missing)) || json_object_size(object) != known_count) {
        return damaged(reason, "expected {\"keys\":N}, the last line of an export");
    }
    *out_end = (struct import_end){.keys_count = (uint64_t)json_integer_value(keys),
                                   .missing_count = (uint32_t)json_array_size(missing)};
    return IMPORT_END;
}

static enum import_kind parse_row(const json_t *object, struct import_row *row, char *reason)
{
    if (!has_valid_members(object)) {
        return damaged(reason,
                       "expected the strings key and value, and optionally key_encoding and "
                       "encoding (utf-8 or base64), a printable content_type and a ttl");
    }
    const json_t *ttl = json_object_get(object, "ttl");
    if (ttl != NULL && (json_integer_value(ttl) < 1 || json_integer_value(ttl) > TTL_S_MAX)) {
        return damaged(reason, "its ttl is not a whole number from 1 to 1000000000");
    }

    row->ttl_s = (uint32_t)json_integer_value(ttl);
    const char *content_type = json_string_value(json_object_get(object, "content_type"));
    row->key = cli_decode(object, "key", "key_encoding");
    row->value = cli_decode(object, "value", "encoding");
    row->content_type = content_type != NULL ? strdup(content_type) : NULL;
    row->key_json = dump_members(object, 0, KEY_NAMES);
    row->value_json = dump_members(object, KEY_NAMES, NAMES_COUNT);

    if (row->key.data == NULL || row->key.count == 0) {
        return damaged(reason, "its key is missing, empty or malformed");
    }
    if (row->value.data == NULL) return damaged(reason, "its value is missing or malformed");
    if (row->key.count > KEY_BYTES_MAX) {
        return too_large(reason, "the key is longer than 4096 bytes");
    }
    if (row->value.count > VALUE_BYTES_MAX) {
        return too_large(reason, "the value is larger than 2 MiB");
    }
    if (row->key_json == NULL || row->value_json == NULL) return damaged(reason, "out of memory");

    row->json_bytes = KEY_TIMES * strlen(row->key_json) + strlen(row->value_json) + FIXED_BYTES;
    return IMPORT_ROW;
}

enum import_kind import_row_of_object(const json_t *object, struct import_row *out_row,
                                      char out_reason[IMPORT_REASON_BYTES])
{
    *out_row = (struct import_row){.position = 0};
    enum import_kind kind = parse_row(object, out_row, out_reason);
    if (kind != IMPORT_ROW) import_row_clear(out_row);
    return kind;
}

enum import_kind import_row_parse(const char *line, size_t line_bytes, struct import_row *out_row,
                                  struct import_end *out_end, char out_reason[IMPORT_REASON_BYTES])
{
    json_error_t error;
    json_t *object = json_loadb(line, line_bytes, JSON_ALLOW_NUL | JSON_REJECT_DUPLICATES, &error);
    enum import_kind kind;
    *out_row = (struct import_row){.position = 0};
    if (!json_is_object(object)) {
        kind = damaged(out_reason, "it is not a JSON object");
    } else if (json_object_get(object, "keys") != NULL) {
        kind = parse_end(object, out_end, out_reason);
    } else {
        kind = import_row_of_object(object, out_row, out_reason);
    }
    json_decref(object);
    return kind;
}

void import_row_clear(struct import_row *row)
{
    free(row->key.data);
    free(row->value.data);
    free(row->content_type);
    free(row->key_json);
    free(row->value_json);
    *row = (struct import_row){.position = 0};
}

bool import_row_is_equal(const struct import_row *row, const uint8_t *value, size_t value_bytes,
                         const char *content_type)
{
    static const char none[] = "application/octet-stream";
    const char *wanted = row->content_type != NULL ? row->content_type : none;
    const char *found = content_type != NULL && content_type[0] != '\0' ? content_type : none;
    return row->value.count == value_bytes && strcmp(wanted, found) == 0 &&
           (value_bytes == 0 || memcmp(row->value.data, value, value_bytes) == 0);
}

static void add(struct strbuf *text, const char *string)
{
    strbuf_add(text, bytes_make(string, strlen(string)));
}

/* ---- /kvs ---- */

/* The data of a key or value that was given as text is valid UTF-8 and ends with a NUL. */
bool import_row_fits_kvs(const struct import_row *row)
{
    return row->ttl_s == 0 && row->key.is_text && row->key.count <= KVS_KEY_BYTES_MAX &&
           strspn((const char *)row->key.data, KVS_KEY_CHARACTERS) == row->key.count &&
           row->value.is_text && row->value.count <= KVS_VALUE_BYTES_MAX &&
           row->content_type != NULL && strcmp(row->content_type, KVS_CONTENT_TYPE) == 0;
}

void import_row_make_form(const struct import_row *row, struct strbuf *out_form)
{
    strbuf_cut(out_form, 0);
    add(out_form, "key=");
    add(out_form, (const char *)row->key.data);
    add(out_form, "&value=");
    strbuf_add_escaped(out_form, bytes_make(row->value.data, row->value.count));
}

/* ---- transactions ---- */

enum list { LIST_CONDITIONS, LIST_PUTS, LIST_GETS };

static void add_item(struct strbuf *text, const struct import_row *row, enum list list)
{
    static const char *const begins[] = {
        [LIST_CONDITIONS] = "{",
        [LIST_PUTS] = "{\"op\":\"put\",",
        [LIST_GETS] = "{\"op\":\"get\",",
    };
    add(text, begins[list]);
    add(text, row->key_json);
    if (list == LIST_CONDITIONS) strbuf_printf(text, ",\"revision\":%" PRIu64, row->revision);
    if (list == LIST_PUTS) add(text, ",");
    if (list == LIST_PUTS) add(text, row->value_json);
    add(text, "}");
}

static void add_list(struct strbuf *text, const struct import_row *rows, size_t rows_count,
                     enum list list)
{
    bool is_first = true;
    for (size_t i = 0; i < rows_count; i++) {
        if (rows[i].is_settled) continue;
        if (!is_first) add(text, ",");
        is_first = false;
        add_item(text, &rows[i], list);
    }
}

void import_row_make_txn(const struct import_row *rows, size_t rows_count, struct strbuf *out_json)
{
    strbuf_cut(out_json, 0);
    add(out_json, "{\"if\":[");
    add_list(out_json, rows, rows_count, LIST_CONDITIONS);
    add(out_json, "],\"then\":[");
    add_list(out_json, rows, rows_count, LIST_PUTS);
    add(out_json, "],\"else\":[");
    add_list(out_json, rows, rows_count, LIST_GETS);
    add(out_json, "]}");
}
