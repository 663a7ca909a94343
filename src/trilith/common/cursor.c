/* cursor.c - see cursor.h. */

#include "cursor.h"

#include <inttypes.h>
#include <jansson.h>

#include "report.h"
#include "retry.h"
#include "trilith/client/client_results.h"

constexpr uint32_t PAGE_ITEMS_MAX = 1000;

struct cursor cursor_open(const struct cli *cli, const struct trilith_scan_options *options)
{
    return (struct cursor){
        .cli = cli, .client = cli->client, .options = *options, .retry_ms = cli->timeout_ms};
}

void cursor_close(struct cursor *cursor)
{
    trilith_response_clear(&cursor->response);
    strbuf_clear(&cursor->after);
}

/* ---- pages ---- */

static enum trilith_status request_page(struct cursor *cursor, bool has_indexes)
{
    struct trilith_scan_options options = cursor->options;
    uint64_t left = cursor->limit == 0 ? PAGE_ITEMS_MAX : cursor->limit - cursor->items_count;
    options.limit = options.count_only ? 0 : (uint32_t)TL_MIN(left, PAGE_ITEMS_MAX);
    options.after = cursor->after.data;
    options.after_bytes = cursor->after.count;
    if (cursor->position[0] != '\0') {
        options.at = cursor->position;
        options.consistency = NULL;
    }
    if (!has_indexes) {
        return client_list_binary(cursor->client, &options, cursor->delimiter.data,
                                  cursor->delimiter.count, &cursor->response);
    }

    const struct trilith_range range = {options.prefix, options.prefix_bytes,
                                        options.start,  options.start_bytes,
                                        options.end,    options.end_bytes};
    return trilith_versions_scan(cursor->client, &range, options.after, options.after_bytes,
                                 options.limit, &cursor->response);
}

static void enter_page(struct cursor *cursor, size_t count, uint64_t counted, struct bytes next)
{
    cursor->pages_count++;
    cursor->page_count = count;
    cursor->items_count += counted;
    cursor->is_last =
        next.data == NULL || (cursor->limit != 0 && cursor->items_count >= cursor->limit);
    strbuf_cut(&cursor->after, 0);
    if (!cursor->is_last) strbuf_add(&cursor->after, next);
}

/* Returns false if the response is no page. Other JSON, such as that of a proxy, must not pass for
 * an empty range. */
static bool decode_page(struct cursor *cursor, bool has_indexes)
{
    struct trilith_response *response = &cursor->response;
    if (has_indexes) {
        const struct trilith_versions_page *page = trilith_versions_result(response);
        if (page == NULL) return false;
        enter_page(cursor, page->indexes_count, page->indexes_count,
                   bytes_make(page->next, page->next_bytes));
        return true;
    }

    const struct trilith_page *page = trilith_scan_result(response);
    if (page == NULL || (!cursor->options.count_only && !client_page_has_items(response)))
        return false;
    if (response->position[0] != '\0')
        memcpy(cursor->position, response->position, sizeof cursor->position);
    enter_page(cursor, page->items_count, page->keys_count,
               bytes_make(page->next, page->next_bytes));
    return true;
}

/* Reads pages until one has a further item. Returns false if there is none. */
static bool advance(struct cursor *cursor, bool has_indexes)
{
    while (cursor->page_at == cursor->page_count) {
        if (cursor->is_last) return false;
        cursor->page_at = cursor->page_count = 0;
        trilith_response_clear(&cursor->response);

        const struct retry retry = retry_begin(cursor->retry_ms);
        bool may_retry = cursor->retries_first || cursor->pages_count > 0;
        do {
            cursor->status = request_page(cursor, has_indexes);
        } while (may_retry && retry_again(&retry, cursor->status, &cursor->response));
        if (cursor->status != TRILITH_OK) return false;

        if (!decode_page(cursor, has_indexes)) {
            cursor->status = TRILITH_ERROR;
            (void)snprintf(cursor->response.message, sizeof cursor->response.message,
                           "the response is not a page of keys");
            return false;
        }
    }
    cursor->page_at++;
    return true;
}

/* ---- items ---- */

bool keys_next(struct cursor *cursor, const struct trilith_item **out_item)
{
    if (!advance(cursor, false)) return false;
    *out_item = &trilith_scan_result(&cursor->response)->items[cursor->page_at - 1];
    return true;
}

bool indexes_next(struct cursor *cursor, const struct trilith_version_index **out_index)
{
    if (!advance(cursor, true)) return false;
    *out_index = &trilith_versions_result(&cursor->response)->indexes[cursor->page_at - 1];
    return true;
}

uint64_t cursor_value_bytes(const struct cursor *cursor)
{
    return client_page_value_bytes(&cursor->response, cursor->page_at - 1);
}

json_t *cursor_item_json(const struct cursor *cursor, const struct trilith_item *item)
{
    json_t *object = json_object();
    cli_encode(object, "key", "key_encoding", item->key, item->key_bytes);
    if (item->value != NULL) {
        cli_encode(object, "value", "encoding", item->value, item->value_bytes);
        if (json_object_get(object, "encoding") == NULL)
            cli_json_put(object, "encoding", json_string("utf-8"));
    } else if (item->revision == 0) {
        cli_json_put(object, "folder", json_true());
    } else if (cursor_value_bytes(cursor) != UINT64_MAX) {
        cli_json_put_number(object, "bytes", cursor_value_bytes(cursor));
    }

    if (item->content_type != NULL)
        cli_json_put(object, "content_type", json_string(item->content_type));
    cli_json_put_number(object, "revision", item->revision);
    cli_json_put_number(object, "version", item->version);
    if (item->ttl_s != 0) cli_json_put_number(object, "ttl", item->ttl_s);
    if (item->lease != 0) cli_json_put(object, "lease", json_sprintf("%" PRIu64, item->lease));
    return object;
}

/* ---- failures ---- */

int cursor_report(struct cursor *cursor)
{
    if (cursor->status == TRILITH_OK) return TRILITH_OK;
    cursor_explain(cursor->cli, &cursor->response);
    return cli_report(&cursor->response, cursor->status, report_verb());
}

void cursor_explain(const struct cli *cli, struct trilith_response *response)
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
