/* items.c - keys and values in JSON: text, or base64 if they are not UTF-8; and their lines. */

#include <jansson.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "cli.h"
#include "trilith/base/alloc.h"
#include "trilith/base/base64.h"
#include "trilith/base/strbuf.h"
#include "trilith/base/utf8.h"
#include "trilith/encoding/json.h"

struct cli_bytes cli_decode(const json_t *object, const char *name, const char *encoding_name)
{
    const json_t *member = json_object_get(object, name);
    const char *encoding = json_string_value(json_object_get(object, encoding_name));
    const char *text = json_string_value(member);
    size_t count = json_string_length(member);
    struct cli_bytes decoded = {.is_text = encoding == NULL || strcmp(encoding, "base64") != 0};
    if (text == NULL) return decoded;
    decoded.data = malloc(count + 1);
    if (decoded.data == NULL) return decoded;
    if (decoded.is_text) {
        memcpy(decoded.data, text, count + 1);
        decoded.count = count;
    } else if (!base64_decode(bytes_make(text, count), decoded.data, &decoded.count)) {
        free(decoded.data);
        decoded.data = NULL;
    }
    return decoded;
}

void cli_encode(json_t *object, const char *name, const char *encoding_name, const void *data,
                size_t data_bytes)
{
    /* Jansson refuses a null pointer even for an empty string. */
    const struct bytes bytes = bytes_make(data_bytes > 0 ? data : "", data_bytes);
    if (utf8_is_valid(bytes)) {
        cli_json_put(object, name, json_stringn_nocheck((const char *)bytes.data, bytes.count));
        return;
    }
    size_t count = base64_encoded_bytes(bytes.count);
    char *text = xmalloc(count);
    base64_encode(bytes, text);
    cli_json_put(object, name, json_stringn_nocheck(text, count));
    cli_json_put(object, encoding_name, json_string("base64"));
    free(text);
}

static void add_string(struct strbuf *line, struct bytes text)
{
    static const char *const escapes[] = {['\b'] = "\\b", ['\t'] = "\\t", ['\n'] = "\\n",
                                          ['\f'] = "\\f", ['\r'] = "\\r", ['"'] = "\\\"",
                                          ['\\'] = "\\\\"};
    strbuf_add_byte(line, '"');
    while (text.count > 0) {
        const size_t count = json_plain_run(text.data, text.count);
        strbuf_add(line, bytes_make(text.data, count));
        if (count == text.count) break;

        const uint8_t byte = text.data[count];
        if (escapes[byte] != NULL) {
            strbuf_add(line, bytes_of(escapes[byte]));
        } else {
            strbuf_printf(line, "\\u%04X", byte);
        }
        text = bytes_skip(text, count + 1);
    }
    strbuf_add_byte(line, '"');
}

static int add_dumped(const char *data, size_t count, void *line)
{
    strbuf_add(line, bytes_make(data, count));
    return 0;
}

/* jansson copies a string by characters, which would take most of the time of a scan. So this
 * function writes the strings of objects itself, with the same escapes. */
void cli_json_add_compact(struct strbuf *line, const json_t *json)
{
    if (json_is_string(json)) {
        add_string(line, bytes_make(json_string_value(json), json_string_length(json)));
    } else if (json_is_integer(json)) {
        char digits[sizeof "-9223372036854775808"];
        (void)snprintf(digits, sizeof digits, "%" JSON_INTEGER_FORMAT, json_integer_value(json));
        strbuf_add(line, bytes_of(digits));
    } else if (json_object_size(json) == 0) {
        (void)json_dump_callback(json, add_dumped, line, JSON_COMPACT | JSON_ENCODE_ANY);
    } else {
        json_t *object = (json_t *)json; /* The iterators change nothing. */
        uint8_t separator = '{';
        for (void *at = json_object_iter(object); at != NULL;
             at = json_object_iter_next(object, at)) {
            strbuf_add_byte(line, separator);
            add_string(line, bytes_of(json_object_iter_key(at)));
            strbuf_add_byte(line, ':');
            cli_json_add_compact(line, json_object_iter_value(at));
            separator = ',';
        }
        strbuf_add_byte(line, '}');
    }
}

bool cli_accepts_content_type(struct bytes type)
{
    for (size_t i = 0; i < type.count; i++) {
        if ((type.data[i] < ' ' && type.data[i] != '\t') || type.data[i] == 0x7f) return false;
    }
    return type.count > 0;
}

json_t *cli_take_page(struct trilith_response *response, enum trilith_status status,
                      const char *verb, int *out_code)
{
    json_t *page = NULL;
    if (status == TRILITH_OK && response->body != NULL) page = cli_parse_items(response);
    *out_code = page != NULL ? TRILITH_OK : TRILITH_ERROR;
    if (status != TRILITH_OK) {
        *out_code = cli_report(response, status, verb);
    } else if (page == NULL) {
        (void)fprintf(stderr, "trilith: %s: the response is not JSON\n", verb);
    }
    trilith_response_clear(response);
    return page;
}
