/* scan.c - the scan verb: prints the keys of a range, or their number. */

#include <inttypes.h>

#include "../common/cursor.h"
#include "../common/records.h"
#include "../literal/literal.h"

/* Shows a number that a folder does not have. */
static void show_counter(struct strbuf *cell, const json_t *row, const char *member)
{
    if (json_is_true(json_object_get(row, "folder"))) {
        strbuf_add_byte(cell, '-');
    } else {
        records_show_text(cell, row, member);
    }
}

static int print_keys(const struct cli *cli, struct cursor *cursor)
{
    const struct column columns[] = {
        {"KEY", "key", .is_raw = true},
        {"REVISION", "revision", .show = show_counter},
        {"VERSION", "version", .show = show_counter},
        {cursor->options.keys_only ? NULL : "VALUE", "value", .is_raw = true, .absent = ""},
        {}};
    struct records records = records_begin(cli->format, columns);
    for (const struct trilith_item *item; keys_next(cursor, &item);) {
        const bool is_added = cli->format == CLI_FORMAT_RAW
                                  ? records_print_raw_item(item)
                                  : records_add(&records, cursor_item_json(cursor, item));
        if (!is_added) return TRILITH_ERROR;
    }
    return records_end(&records, cursor_report(cursor));
}

/* Prints each key as a Python literal on its own line. */
static int print_literals(struct cursor *cursor)
{
    for (const struct trilith_item *item; keys_next(cursor, &item);) {
        [[gnu::cleanup(strbuf_clear)]] struct strbuf literal = {};
        literal_of_key(bytes_make(item->key, item->key_bytes), &literal);
        (void)puts((const char *)literal.data);
    }
    return cursor_report(cursor);
}

/* A partial count would look like the total, so it is not printed after an error. */
static int print_count(const struct cli *cli, struct cursor *cursor)
{
    for (const struct trilith_item *item; keys_next(cursor, &item);) continue;
    if (cursor->status != TRILITH_OK) return cursor_report(cursor);

    [[gnu::cleanup(json_decrefp)]] json_t *result =
        json_pack("{s:I}", "count", (json_int_t)cursor->items_count);
    records_print_result(cli->format, result, NULL, "%" PRIu64, cursor->items_count);
    return TRILITH_OK;
}

int cli_scan(struct cli *cli)
{
    const struct cli_options *options = cli->options;
    [[gnu::cleanup(cursor_close)]] struct cursor cursor = cursor_open(cli, &options->scan);
    cursor.delimiter = bytes_make(options->ls.delimiter, options->ls.delimiter_bytes);
    cursor.limit = options->limit;
    cursor.options.consistency = options->consistency;
    cursor.options.count_only = options->ls.count;
    if (cli->args_count > 0) {
        cursor.options.prefix = cli->args[0];
        cursor.options.prefix_bytes = strlen(cli->args[0]);
    }

    if (options->ls.count) return print_count(cli, &cursor);
    return cli->format == CLI_FORMAT_LITERAL ? print_literals(&cursor) : print_keys(cli, &cursor);
}
