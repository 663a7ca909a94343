/* indexes.c - see indexes.h. */

#include "indexes.h"

#include <inttypes.h>
#include <jansson.h>

#include "../common/report.h"
#include "../common/retry.h"
#include "trilith/base/utf8.h"

#define PAGE_INDEXES_MAX 1000u
/* The characters that need no quotes in sh. */
#define WORD_CHARACTERS "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789/._-:@+,"

/* Decodes a page. Returns NULL after a failed request, or after it has made *status a failure. */
static const struct trilith_versions_page *decode_page(struct trilith_response *response,
                                                       enum trilith_status *status)
{
    if (*status != TRILITH_OK) return NULL;
    const struct trilith_versions_page *page = trilith_versions_result(response);
    if (page != NULL) return page;
    *status = TRILITH_ERROR;
    (void)snprintf(response->message, sizeof response->message, "the response is malformed");
    return NULL;
}

int indexes_read(const struct cli *cli, const struct trilith_range *range,
                 void (*on_index)(void *context, const struct trilith_version_index *index),
                 void *context)
{
    struct strbuf after = {};
    enum trilith_status status;
    do {
        const struct retry retry = retry_begin(cli->timeout_ms);
        struct trilith_response response;
        do {
            status = trilith_versions_scan(cli->client, range, after.data, after.count,
                                           PAGE_INDEXES_MAX, &response);
        } while (retry_again(&retry, status, &response));

        strbuf_clear(&after);
        const struct trilith_versions_page *page = decode_page(&response, &status);
        if (page != NULL) {
            for (size_t i = 0; i < page->indexes_count; i++) on_index(context, &page->indexes[i]);
            if (page->next != NULL) strbuf_add(&after, bytes_make(page->next, page->next_bytes));
        } else {
            (void)cli_report(&response, status, report_verb());
        }
        trilith_response_clear(&response);
    } while (after.data != NULL);
    return (int)status;
}

enum trilith_status index_read(const struct cli *cli, struct bytes key,
                               struct trilith_response *out_response,
                               const struct trilith_version_index **out_index)
{
    enum trilith_status status = trilith_versions(cli->client, key.data, key.count, out_response);
    const struct trilith_versions_page *page = decode_page(out_response, &status);
    *out_index = page != NULL && page->indexes_count == 1 ? page->indexes : NULL;
    return status;
}

bool indexes_exist(const struct cli *cli, struct bytes prefix)
{
    const struct trilith_range range = {.prefix = prefix.data, .prefix_bytes = prefix.count};
    struct trilith_response response;
    enum trilith_status status = trilith_versions_scan(cli->client, &range, NULL, 0, 1, &response);
    const struct trilith_versions_page *page = decode_page(&response, &status);
    bool has_index = page != NULL && page->indexes_count > 0;
    trilith_response_clear(&response);
    return has_index;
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

void version_set_cells(struct cli_table *table, uint32_t row, const struct trilith_version *version)
{
    const char *author = version->author != NULL ? version->author : "-";
    cli_table_set(table, row, 0, "%" PRIu64, version->revision);
    cli_table_set(table, row, 1, "%s", version_time_text(version->time_us).text);
    cli_table_set_bytes(table, row, 2, author, strlen(author));
    cli_table_set(table, row, 3, "%s", version_change_name(version));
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

void key_set_cell(struct cli_table *table, uint32_t row, uint32_t column, struct bytes key)
{
    if (key.count == 0) {
        cli_table_set(table, row, column, "''");
    } else if (utf8_is_valid(key)) {
        cli_table_set_bytes(table, row, column, key.data, key.count);
    } else {
        cli_table_set(table, row, column, "(%zu bytes)", key.count);
    }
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
