/* items.c - decodes the keys and values in responses: text, or base64 if they are not UTF-8. */

#include <jansson.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "cli.h"
#include "trilith/base/alloc.h"
#include "trilith/base/base64.h"
#include "trilith/base/utf8.h"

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
