/* indexes.c - see indexes.h. */

#include "indexes.h"

#include <inttypes.h>
#include <jansson.h>

#include "trilith/base/utf8.h"

/* The characters that need no quotes in sh. */
#define WORD_CHARACTERS "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789/._-:@+,"

struct cursor indexes_open(const struct cli *cli, const struct trilith_range *range)
{
    const struct trilith_scan_options options = {range->prefix, range->prefix_bytes,
                                                 range->start,  range->start_bytes,
                                                 range->end,    .end_bytes = range->end_bytes};
    struct cursor cursor = cursor_open(cli, &options);
    cursor.retries_first = true;
    return cursor;
}

enum trilith_status index_read(const struct cli *cli, struct bytes key,
                               struct trilith_response *out_response,
                               const struct trilith_version_index **out_index)
{
    enum trilith_status status = trilith_versions(cli->client, key.data, key.count, out_response);
    const struct trilith_versions_page *page = trilith_versions_result(out_response);
    *out_index = page != NULL && page->indexes_count == 1 ? page->indexes : NULL;
    if (status != TRILITH_OK || page != NULL) return status;
    (void)snprintf(out_response->message, sizeof out_response->message,
                   "the response is malformed");
    return TRILITH_ERROR;
}

bool indexes_exist(const struct cli *cli, struct bytes prefix)
{
    const struct trilith_range range = {.prefix = prefix.data, .prefix_bytes = prefix.count};
    [[gnu::cleanup(cursor_close)]] struct cursor cursor = indexes_open(cli, &range);
    cursor.limit = 1;
    cursor.retries_first = false;
    const struct trilith_version_index *index;
    return indexes_next(&cursor, &index);
}

/* ---- output ---- */

static const char *version_change_name(const struct trilith_version *version)
{
    static const char *const names[] = {[TRILITH_CHANGE_PUT] = "put",
                                        [TRILITH_CHANGE_DELETE] = "delete",
                                        [TRILITH_CHANGE_EXPIRE] = "expire",
                                        [TRILITH_CHANGE_TOUCH] = "touch"};
    /* The short history has the same name for a value that is older than its beginning. */
    return version->is_adopted && version_is_present(version) ? "earlier" : names[version->change];
}

void version_add_fields(json_t *object, const struct trilith_version *version)
{
    cli_json_put(object, "revision", json_integer((json_int_t)version->revision));
    cli_json_put(object, "time", json_string(version_time_text(version->time_us).text));
    cli_json_put(object, "time_us", json_integer((json_int_t)version->time_us));
    if (version->author != NULL) cli_json_put(object, "author", json_string(version->author));
    cli_json_put(object, "change", json_string(version_change_name(version)));
    if (version_is_present(version))
        cli_json_put(object, "bytes", json_integer((json_int_t)version->value_bytes));
    if (version->has_expiry) cli_json_put(object, "expires", json_true());
    if (version->is_purged) cli_json_put(object, "purged", json_true());
    if (version->is_adopted) cli_json_put(object, "adopted", json_true());
}

struct key_text key_text_of(struct bytes key)
{
    struct key_text result = {.text = "\""};
    size_t count = TL_MIN(key.count, sizeof result.text - sizeof "\"...\"");
    for (size_t i = 0; i < count; i++) result.text[1 + i] = cli_plain_byte(key.data, key.count, i);
    (void)snprintf(result.text + 1 + count, sizeof result.text - 1 - count, "%s\"",
                   count < key.count ? "..." : "");
    utf8_mask_unprintable(result.text);
    return result;
}

void key_add_quoted(struct strbuf *out_text, struct bytes key)
{
    bool is_word = key.count > 0, is_printable = utf8_is_valid(key);
    for (size_t i = 0; i < key.count; i++) {
        is_printable &= cli_plain_byte(key.data, key.count, i) == (char)key.data[i];
        is_word &= is_printable && strchr(WORD_CHARACTERS, key.data[i]) != NULL;
    }
    if (is_word) {
        strbuf_add(out_text, key);
        return;
    }

    /* An octal escape ends after three digits in every shell, which a hexadecimal one does not. */
    strbuf_add(out_text, bytes_of(is_printable ? "'" : "$'"));
    for (size_t i = 0; i < key.count; i++) {
        uint8_t byte = key.data[i];
        if (is_printable && byte == '\'') {
            strbuf_add(out_text, bytes_of("'\\''"));
        } else if (!is_printable && (byte < ' ' || byte > '~' || strchr("'\\!", byte) != NULL)) {
            strbuf_printf(out_text, "\\%03o", byte);
        } else {
            strbuf_add_byte(out_text, byte);
        }
    }
    strbuf_add_byte(out_text, '\'');
}
