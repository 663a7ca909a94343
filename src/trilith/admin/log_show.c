/* log_show.c - log show: entries of the replicated log as blocks, page by page. */

#include <inttypes.h>
#include <jansson.h>
#include <stdio.h>
#include <stdlib.h>

#include "../common/records.h"

#define ENTRIES_DEFAULT 20u
#define PAGE_ENTRIES 200u      /* the entries per page of table output; they fit into one table */
#define PAGE_ENTRIES_MAX 1000u /* the largest page that the server allows */
#define KEY_SHOWN_BYTES 40u
#define HASH_SHOWN 16 /* the hex digits of a hash that a table shows */
#define PATH_BYTES 128u

static void add_key(struct strbuf *text, const json_t *key)
{
    size_t count = TL_MIN(json_string_length(key), KEY_SHOWN_BYTES);
    if (count > 0) strbuf_add(text, bytes_make(json_string_value(key), count));
}

/* Shows the key or the range of an operation, and its lease or TTL. */
static void show_subject(struct strbuf *text, const json_t *block, const char *member)
{
    const json_t *operation = json_object_get(block, member);
    add_key(text, json_object_get(operation, "key"));
    if (json_object_get(operation, "start") != NULL) {
        add_key(text, json_object_get(operation, "start"));
        strbuf_add(text, bytes_of(".."));
        add_key(text, json_object_get(operation, "end"));
    }
    if (json_object_get(operation, "lease") != NULL) {
        strbuf_printf(text, "%s(lease %.20s)", text->count > 0 ? " " : "",
                      cli_json_text(operation, "lease"));
    }
    if (json_object_get(operation, "ttl") != NULL) {
        strbuf_printf(text, "%s(ttl %llu)", text->count > 0 ? " " : "",
                      cli_json_number(operation, "ttl"));
    }
    if (text->count == 0) strbuf_add_byte(text, '-');
}

static void show_operation(struct strbuf *cell, const json_t *block, const char *member)
{
    strbuf_add(cell, bytes_of(cli_json_text(json_object_get(block, "operation"), member)));
}

static void show_hash(struct strbuf *cell, const json_t *block, const char *member)
{
    strbuf_printf(cell, "%.*s", HASH_SHOWN, cli_json_text(block, member));
}

/* Prints one page as its own table, so that any number of entries can be shown. */
static void print_page(const json_t *page)
{
    static const struct column columns[] = {{"INDEX", .member = "index"},
                                            {"TERM", .member = "term"},
                                            {"TYPE", .member = "type"},
                                            {"TIME", .member = "time"},
                                            {"OP", "op", .show = show_operation},
                                            {"KEY", "operation", .show = show_subject},
                                            {"AUTHOR", "author", .show = show_operation},
                                            {"HASH", "hash", .show = show_hash},
                                            {"PREVIOUS", "previous_hash", .show = show_hash},
                                            {"STATUS", .member = "status"},
                                            {}};
    struct records records = records_begin(CLI_FORMAT_TABLE, columns);
    const json_t *blocks = json_object_get(page, "blocks");
    for (size_t i = 0; i < json_array_size(blocks); i++)
        (void)records_add(&records, json_incref(json_array_get(blocks, i)));
    (void)records_end(&records, TRILITH_OK);
}

static uint64_t entries_wanted(const struct cli *cli)
{
    return cli->options->limit != 0 ? cli->options->limit : ENTRIES_DEFAULT;
}

/* Fetches a page of GET /v1/log; the newest entries if `from` is 0. Returns NULL after reporting an
 * error; *out_code is then the exit code. */
static json_t *get_page(struct cli *cli, uint64_t from, uint64_t limit, int *out_code)
{
    char path[PATH_BYTES];
    int count = snprintf(path, sizeof path, "/v1/log?group=%" PRId64 "&limit=%" PRIu64,
                         cli->options->group, limit);
    if (from != 0) {
        (void)snprintf(path + count, sizeof path - (size_t)count, "&from=%" PRIu64, from);
    }
    struct trilith_response response;
    enum trilith_status status;
    json_t *page = cli_get_json(cli->client, path, &response, &status);
    if (page == NULL) *out_code = cli_report(&response, status, "log show");
    if (page != NULL) cli_stay_at_node(cli, &response); /* The nodes' logs may differ. */
    trilith_response_clear(&response);
    return page;
}

/* Prints a page as part of a single JSON document, which takes its leading fields from the first
 * page and `next` from the last. */
static void print_json_page(const json_t *page, bool is_first)
{
    if (is_first) {
        (void)printf("{\"group\":%llu,\"first\":%llu,\"last\":%llu,\"commit\":%llu,\"blocks\":[",
                     cli_json_number(page, "group"), cli_json_number(page, "first"),
                     cli_json_number(page, "last"), cli_json_number(page, "commit"));
    }
    size_t i;
    json_t *block;
    json_array_foreach(json_object_get(page, "blocks"), i, block)
    {
        char *text = json_dumps(block, JSON_COMPACT);
        if (text != NULL) {
            (void)puts(is_first && i == 0 ? "" : ",");
            cli_write_json(text);
        }
        free(text);
    }
}

static void print_json_end(uint64_t next)
{
    if (next != 0) {
        (void)printf("],\"next\":%" PRIu64 "}\n", next);
    } else {
        (void)printf("],\"next\":null}\n");
    }
}

/* Prints the entries page by page. The server may shorten a large page, so the loop counts the
 * entries that it actually received. */
static int show_pages(struct cli *cli, uint64_t from)
{
    bool is_table = cli->format != CLI_FORMAT_JSON;
    uint64_t most = is_table ? PAGE_ENTRIES : PAGE_ENTRIES_MAX;
    uint64_t left = entries_wanted(cli);
    bool is_first = true;
    while (is_first || (left > 0 && from != 0)) {
        int code = TRILITH_OK;
        json_t *page = get_page(cli, from, left < most ? left : most, &code);
        if (page == NULL) return code;

        if (is_table) {
            print_page(page);
        } else {
            print_json_page(page, is_first);
        }

        is_first = false;
        size_t blocks_count = json_array_size(json_object_get(page, "blocks"));
        left -= blocks_count < left ? blocks_count : left;
        from = blocks_count > 0 ? cli_json_number(page, "next") : 0;
        json_decref(page);
    }

    if (!is_table) print_json_end(from);
    return TRILITH_OK;
}

/* Finds the index at which the newest --limit entries begin. Returns an exit code. */
static int find_newest(struct cli *cli, uint64_t *out_from)
{
    int code = TRILITH_OK;
    json_t *page = get_page(cli, 0, 1, &code);
    uint64_t first = cli_json_number(page, "first");
    uint64_t last = cli_json_number(page, "last");
    json_decref(page);
    uint64_t wanted = entries_wanted(cli);
    uint64_t from = last >= wanted ? last - wanted + 1 : 1;
    *out_from = from > first ? from : first;
    return code;
}

int cli_log_show(struct cli *cli)
{
    uint64_t from = cli->options->log_from;
    int code = from == 0 ? find_newest(cli, &from) : TRILITH_OK;
    if (code == TRILITH_OK) code = show_pages(cli, from);
    cli_stay_at_node(cli, NULL);
    return code;
}
