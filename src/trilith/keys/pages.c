/* pages.c - see pages.h. */

#include "pages.h"

#include <jansson.h>
#include <stdlib.h>
#include <string.h>

#define PAGE_ITEMS_MAX 1000u

static uint32_t page_limit(const struct pages_scan *scan, uint64_t items_count)
{
    if (scan->options.count_only) return 0;
    uint64_t left = scan->limit == 0 ? PAGE_ITEMS_MAX : scan->limit - items_count;
    return left < PAGE_ITEMS_MAX ? (uint32_t)left : PAGE_ITEMS_MAX;
}

enum trilith_status pages_try_visit(const struct cli *cli, const struct pages_scan *scan,
                                    struct trilith_response *out_response)
{
    struct trilith_scan_options options = scan->options;
    char position[TRILITH_POSITION_BYTES];
    struct cli_bytes next = {};
    uint64_t items_count = 0;
    for (;;) {
        options.limit = page_limit(scan, items_count);
        options.after = next.data;
        options.after_bytes = next.count;
        enum trilith_status status = trilith_list(cli->client, &options, scan->delimiter,
                                                  scan->delimiter_bytes, out_response);
        free(next.data);
        if (status != TRILITH_OK) return status;
        cli_stay_at_position(&options, out_response, position);

        json_t *page = out_response->body != NULL ? cli_parse_items(out_response) : NULL;
        if (page == NULL || !scan->visit(scan->context, page)) {
            (void)snprintf(out_response->message, sizeof out_response->message, "%s",
                           page == NULL ? "the response is not JSON" : "");
            json_decref(page);
            return TRILITH_ERROR;
        }

        items_count += cli_json_number(page, "count");
        next = cli_decode(page, "next", "next_encoding");
        json_decref(page);
        if (next.data == NULL || (scan->limit != 0 && items_count >= scan->limit)) break;
        trilith_response_clear(out_response);
    }
    free(next.data);

    /* The library reports the position only with the first page. */
    if (options.at == position) memcpy(out_response->position, position, sizeof position);
    return TRILITH_OK;
}

int pages_visit(const struct cli *cli, const struct pages_scan *scan, const char *verb)
{
    struct trilith_response response;
    enum trilith_status status = pages_try_visit(cli, scan, &response);
    cli_explain_scan(cli, &response);
    if (status != TRILITH_OK && response.message[0] != '\0')
        (void)cli_report(&response, status, verb);
    trilith_response_clear(&response);
    return (int)status;
}
