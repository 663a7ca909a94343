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

void cli_table_set_decoded(struct cli_table *table, uint32_t row, uint32_t column,
                           const struct cli_bytes *decoded)
{
    if (decoded->is_text) {
        cli_table_set_bytes(table, row, column, decoded->data, decoded->count);
    } else {
        cli_table_set(table, row, column, "(%zu bytes)", decoded->count);
    }
}

bool cli_print_raw_key(const json_t *item, const char *verb)
{
    struct cli_bytes key = cli_decode(item, "key", "key_encoding");
    if (key.data == NULL) {
        (void)fprintf(stderr, "trilith: %s: the response has an item without a valid key\n", verb);
        return false;
    }

    bool is_safe = true;
    for (size_t i = 0; i < key.count && is_safe; i++) {
        is_safe = strchr("\t\n\r", key.data[i]) == NULL; /* strchr() also matches a NUL. */
    }

    if (is_safe) {
        (void)fwrite(key.data, 1, key.count, stdout); /* main checks stdout at the end */
    } else {
        char *shown = json_dumps(json_object_get(item, "key"), JSON_ENCODE_ANY | JSON_ENSURE_ASCII);
        (void)fflush(stdout);
        (void)fprintf(stderr,
                      "trilith: %s: the key %s%s contains a tab, a line end or a NUL, so the list "
                      "ends before it; use -o json\n",
                      verb, shown != NULL ? shown : "", key.is_text ? "" : " (in base64)");
        free(shown);
    }
    free(key.data);
    return is_safe;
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

void cli_stay_at_position(struct trilith_scan_options *options,
                          const struct trilith_response *response,
                          char position[TRILITH_POSITION_BYTES])
{
    if (response->position[0] == '\0') return;
    options->at = memcpy(position, response->position, TRILITH_POSITION_BYTES);
    options->consistency = NULL;
}

void cli_explain_scan(const struct cli *cli, struct trilith_response *response)
{
    const char *reason = NULL;
    if (strcmp(response->code, "compacted") == 0)
        reason = "the keys have changed, and the history no longer reaches the first page";
    if (strcmp(response->code, "disk_full") == 0) reason = "a disk is too full for a checkpoint";
    if (reason == NULL || cli->options->scan.at != NULL) return;
    (void)snprintf(response->message, sizeof response->message,
                   "%s; `trilith backup` copies one state of any size, and --independent-pages "
                   "accepts pages of different moments",
                   reason);
}
