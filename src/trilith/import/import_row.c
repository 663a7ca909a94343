/* import_row.c - see import_row.h.
 *
 * Rows are read with the server's JSON reader. Parsing them with Jansson would take longer than the
 * cluster needs to store them.
 */

#include "import_row.h"

#include <jansson.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "trilith/base/alloc.h"
#include "trilith/base/ascii.h"
#include "trilith/base/base64.h"
#include "trilith/base/decimal.h"
#include "trilith/base/utf8.h"
#include "trilith/client/client_txn.h"
#include "trilith/encoding/json.h"
#include "trilith/encoding/json_reader.h"
#include "trilith/wire/lease.h"
#include "trilith/wire/row.h"

/* Each key is in one condition, and in one operation of each of the two branches. */
#define KEY_TIMES 3u
#define FIXED_BYTES 160u

/* docs/older-apis.md specifies these properties of /kvs. */
#define KVS_KEY_BYTES_MAX 250u
#define KVS_KEY_CHARACTERS "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789_"
#define KVS_VALUE_BYTES_MAX (1536u * 1024u)
#define KVS_CONTENT_TYPE "text/plain; charset=utf-8"

/* The members that `scan -o json` has beyond those of an export. */
enum { SCAN_REVISION = IMPORT_MEMBERS_COUNT, SCAN_VERSION, SCAN_LEASE, LINE_MEMBERS_COUNT };

static const char *const line_names[LINE_MEMBERS_COUNT] = {
    [IMPORT_KEY] = "key",
    [IMPORT_KEY_ENCODING] = "key_encoding",
    [IMPORT_VALUE] = "value",
    [IMPORT_ENCODING] = "encoding",
    [IMPORT_CONTENT_TYPE] = "content_type",
    [IMPORT_TTL] = "ttl",
    [SCAN_REVISION] = "revision",
    [SCAN_VERSION] = "version",
    [SCAN_LEASE] = "lease",
};

static void add(struct strbuf *text, const char *string)
{
    strbuf_add(text, bytes_make(string, strlen(string)));
}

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

static enum import_kind wrong_members(char reason[IMPORT_REASON_BYTES])
{
    return damaged(reason, "expected an object with key and value, and optionally key_encoding and "
                           "encoding (utf-8 or base64), a printable content_type and a ttl, but no "
                           "other member, and none twice");
}

bool import_find_members(struct bytes text, const char *const *names, size_t names_count,
                         struct bytes *out_members)
{
    for (size_t i = 0; i < names_count; i++) out_members[i] = bytes_of("");
    if (!json_is_valid(text)) return false;
    struct json_reader reader = json_reader_make(text);
    if (json_reader_kind(&reader) != JSON_KIND_OBJECT) return false;

    bool has_only_names = true;
    for (json_reader_enter(&reader); json_reader_more(&reader);) {
        struct json_string name = json_reader_name(&reader);
        struct bytes value = json_reader_value(&reader);
        size_t i = 0;
        while (i < names_count && !json_string_is(name, names[i])) i++;
        if (i == names_count || out_members[i].count > 0) {
            has_only_names = false;
        } else {
            out_members[i] = value;
        }
    }
    return has_only_names;
}

bool import_is_string(struct bytes member)
{
    return member.count > 0 && member.data[0] == '"';
}

static bool is_base64(struct bytes encoding)
{
    return text_is(encoding, "\"base64\"");
}

static bool is_encoding(struct bytes member)
{
    return member.count == 0 || text_is(member, "\"utf-8\"") || is_base64(member);
}

/* Decodes a member, and adds a NUL. The result's data is NULL if the member is not a string. */
static struct cli_bytes decode_text(struct bytes member)
{
    struct cli_bytes text = {.is_text = true};
    if (!import_is_string(member)) return text;
    struct bytes raw = bytes_make(member.data + 1, member.count - 2);
    text.data = malloc(raw.count + 1);
    TL_ASSERT(text.data != NULL);
    if (memchr(raw.data, '\\', raw.count) != NULL) {
        text.count = json_string_decode((struct json_string){raw, true}, text.data);
    } else {
        memcpy(text.data, raw.data, raw.count);
        text.count = raw.count;
    }
    text.data[text.count] = '\0';
    return text;
}

/* Decodes a key or a value. The result's data is NULL if the member is absent or malformed. */
static struct cli_bytes decode(struct bytes member, struct bytes encoding)
{
    struct cli_bytes text = decode_text(member);
    if (text.data == NULL || !is_base64(encoding)) return text;
    struct cli_bytes binary = {.data = malloc(text.count + 1)};
    TL_ASSERT(binary.data != NULL);
    if (!base64_decode(bytes_make(text.data, text.count), binary.data, &binary.count)) {
        free(TL_TAKE(&binary.data));
    }
    free(text.data);
    return binary;
}

/* Returns UTF-8 text as a JSON string, which the caller frees. */
static char *quote(struct bytes text)
{
    json_t *string = json_stringn_nocheck((const char *)text.data, text.count);
    char *quoted = json_dumps(string, JSON_ENCODE_ANY);
    TL_ASSERT(quoted != NULL);
    json_decref(string);
    return quoted;
}

/* Returns a JSON value as a JSON string, which the caller frees. A CR in the value is part of a
 * line end, and is dropped, so that the value does not depend on the system that saved the file. */
static char *quote_json(struct bytes value)
{
    struct strbuf text = {};
    for (size_t i = 0; i < value.count; i++) {
        if (value.data[i] != '\r') strbuf_add_byte(&text, value.data[i]);
    }
    char *quoted = quote(strbuf_bytes(&text));
    strbuf_clear(&text);
    return quoted;
}

static enum import_kind parse_end(struct bytes line, struct import_end *out_end, char *reason)
{
    enum { KEYS, MISSING, CLUSTER, COUNT };
    static const char *const names[COUNT] = {"keys", "missing_tablets", "cluster_id"};
    struct bytes members[COUNT];
    bool has_only_names = import_find_members(line, names, COUNT, members);
    if (members[KEYS].count == 0) return wrong_members(reason);

    *out_end = (struct import_end){};
    if (!has_only_names || !parse_u64(members[KEYS], &out_end->keys_count) ||
        (members[MISSING].count > 0 && members[MISSING].data[0] != '[')) {
        return damaged(reason, "expected {\"keys\":N}, the last line of an export");
    }
    if (members[MISSING].count == 0) return IMPORT_END;

    struct json_reader reader = json_reader_make(members[MISSING]);
    for (json_reader_enter(&reader); json_reader_more(&reader); json_reader_skip(&reader))
        out_end->missing_count++;
    return IMPORT_END;
}

static void measure_json(struct import_row *row)
{
    const char *type = row->content_type;
    row->json_bytes = KEY_TIMES * client_txn_string_bytes(row->key.data, row->key.count) +
                      client_txn_string_bytes(row->value.data, row->value.count) +
                      (type != NULL ? 2 * strlen(type) : 0) + FIXED_BYTES;
}

static enum import_kind parse_row(const struct bytes *members, struct import_row *row, char *reason)
{
    struct cli_bytes type = decode_text(members[IMPORT_CONTENT_TYPE]);
    row->content_type = (char *)type.data;
    if (!is_encoding(members[IMPORT_KEY_ENCODING]) || !is_encoding(members[IMPORT_ENCODING]) ||
        (members[IMPORT_CONTENT_TYPE].count > 0 &&
         !cli_accepts_content_type(bytes_make(type.data, type.count)))) {
        return wrong_members(reason);
    }
    uint64_t ttl_s = 0;
    if (members[IMPORT_TTL].count > 0 &&
        (!parse_u64(members[IMPORT_TTL], &ttl_s) || ttl_s < 1 || ttl_s > TTL_S_MAX)) {
        return damaged(reason, "its ttl is not a whole number from 1 to 1000000000");
    }

    row->ttl_s = (uint32_t)ttl_s;
    row->key = decode(members[IMPORT_KEY], members[IMPORT_KEY_ENCODING]);
    row->value = decode(members[IMPORT_VALUE], members[IMPORT_ENCODING]);
    if (row->key.data == NULL || row->key.count == 0) {
        return damaged(reason, "its key is missing, empty, not a string, or malformed base64");
    }
    if (row->value.data == NULL)
        return damaged(reason, "its value is missing, or malformed base64");
    if (row->key.count > KEY_BYTES_MAX) {
        return too_large(reason, "the key is longer than 4096 bytes");
    }
    if (row->value.count > VALUE_BYTES_MAX) {
        return too_large(reason, "the value is larger than 2 MiB");
    }

    measure_json(row);
    return IMPORT_ROW;
}

enum import_kind import_row_of_members(const struct bytes members[IMPORT_MEMBERS_COUNT],
                                       struct import_row *out_row,
                                       char out_reason[IMPORT_REASON_BYTES])
{
    struct bytes value = members[IMPORT_VALUE];
    bool is_json = value.count > 0 && !import_is_string(value);
    *out_row = (struct import_row){.is_foreign = is_json};
    if (is_json && is_base64(members[IMPORT_ENCODING]))
        return damaged(out_reason, "its encoding is base64, but its value is not a string");

    char *quoted = is_json ? quote_json(value) : NULL;
    struct bytes strings[IMPORT_MEMBERS_COUNT];
    memcpy(strings, members, sizeof strings);
    if (is_json) strings[IMPORT_VALUE] = bytes_of(quoted);
    enum import_kind kind = parse_row(strings, out_row, out_reason);
    if (kind != IMPORT_ROW) import_row_clear(out_row);
    free(quoted);
    return kind;
}

enum import_kind import_row_of_text(struct bytes key, struct bytes value,
                                    struct import_row *out_row,
                                    char out_reason[IMPORT_REASON_BYTES])
{
    char *key_json = quote(key);
    char *value_json = quote(value);
    const struct bytes members[IMPORT_MEMBERS_COUNT] = {[IMPORT_KEY] = bytes_of(key_json),
                                                        [IMPORT_VALUE] = bytes_of(value_json)};
    enum import_kind kind = import_row_of_members(members, out_row, out_reason);
    free(key_json);
    free(value_json);
    return kind;
}

enum import_kind import_row_parse(const char *line, size_t line_bytes, struct import_row *out_row,
                                  struct import_end *out_end, char out_reason[IMPORT_REASON_BYTES])
{
    const struct bytes text = bytes_make(line, line_bytes);
    struct bytes members[LINE_MEMBERS_COUNT];
    *out_row = (struct import_row){};
    if (!import_find_members(text, line_names, LINE_MEMBERS_COUNT, members))
        return parse_end(text, out_end, out_reason);

    /* Entries of etcd also have a version or a lease, and their keys are in base64. */
    bool is_scan = members[SCAN_REVISION].count > 0;
    bool is_leased = members[SCAN_LEASE].count > 0;
    if (!is_scan && (is_leased || members[SCAN_VERSION].count > 0))
        return wrong_members(out_reason);

    if (is_leased) members[IMPORT_TTL] = bytes_of(""); /* --leased keep makes the key permanent. */
    enum import_kind kind = import_row_of_members(members, out_row, out_reason);
    out_row->is_leased = is_leased;
    out_row->is_scan = is_scan;
    out_row->is_foreign |= is_scan;
    return kind;
}

bool import_row_add_prefix(struct import_row *row, struct bytes prefix,
                           char out_reason[IMPORT_REASON_BYTES])
{
    size_t count = prefix.count + row->key.count;
    if (count > KEY_BYTES_MAX) {
        import_row_clear(row);
        (void)too_large(out_reason, "the key with its prefix is longer than 4096 bytes");
        return false;
    }

    uint8_t *key = xcalloc(count + 1, 1);
    memcpy(key, prefix.data, prefix.count);
    memcpy(key + prefix.count, row->key.data, row->key.count);
    free(row->key.data);
    row->key = (struct cli_bytes){
        .data = key, .count = count, .is_text = utf8_is_valid(bytes_make(key, count))};
    measure_json(row);
    return true;
}

bool import_row_of_result(struct bytes result, struct import_row *out_row)
{
    enum { VALUE, ENCODING, CONTENT_TYPE, REVISION, COUNT };
    static const char *const names[COUNT] = {"value", "encoding", "content_type", "revision"};
    struct bytes members[COUNT];
    (void)import_find_members(result, names, COUNT, members); /* A result has more members. */

    *out_row = (struct import_row){.value = decode(members[VALUE], members[ENCODING])};
    if (out_row->value.data == NULL) return false;
    out_row->content_type = (char *)decode_text(members[CONTENT_TYPE]).data;
    (void)parse_u64(members[REVISION], &out_row->revision); /* With 0, the next write fails. */
    return true;
}

void import_row_clear(struct import_row *row)
{
    free(row->key.data);
    free(row->value.data);
    free(row->content_type);
    *row = (struct import_row){};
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

char *import_row_make_txn(const struct import_row *rows, size_t rows_count, bool only_reads)
{
    struct client_txn txn = {};
    for (const struct import_row *row = rows; row < rows + rows_count; row++) {
        if (row->is_settled) continue;
        const struct trilith_op get = {TRILITH_OP_GET, row->key.data, .key_bytes = row->key.count};
        client_txn_add_op(&txn, only_reads ? CLIENT_TXN_THEN : CLIENT_TXN_ELSE, &get);
        if (only_reads) continue;

        const struct trilith_condition condition = {TRILITH_IF_REVISION, row->key.data,
                                                    row->key.count, .number = row->revision};
        const struct trilith_op put = {TRILITH_OP_PUT,     row->key.data,    row->key.count,
                                       row->value.data,    row->value.count, row->content_type,
                                       .ttl_s = row->ttl_s};
        client_txn_add_condition(&txn, &condition);
        client_txn_add_op(&txn, CLIENT_TXN_THEN, &put);
    }
    char *json = client_txn_finish(&txn);
    TL_ASSERT(json != NULL); /* The rows have been checked. */
    return json;
}
