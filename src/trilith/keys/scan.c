/* scan.c - the scan verb: prints the keys of a range, or their number. */

#include <jansson.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "../common/cli.h"
#include "../literal/literal.h"
#include "pages.h"

struct listing {
    const struct cli *cli;
    struct cli_table *table;
    uint64_t rows_count;
};

/* Prints the rows added since the last call. Later rows get columns that are at least as wide. */
static void print_rows(struct cli_table *table)
{
    cli_table_print(table);
    table->rows_count = 0;
}

/* Adds a page's items to the table. Pages may be short, so several are printed together. */
static void add_rows(struct cli_table *table, const json_t *items, bool keys_only)
{
    size_t i;
    json_t *item;
    json_array_foreach(items, i, item)
    {
        if (table->rows_count == CLI_TABLE_ROWS_MAX) print_rows(table);
        uint32_t row = table->rows_count;

        struct cli_bytes key = cli_decode(item, "key", "key_encoding");
        struct cli_bytes value = cli_decode(item, "value", "encoding");
        cli_table_set_decoded(table, row, 0, &key);
        cli_table_set(table, row, 1, "%lld",
                      (long long)json_integer_value(json_object_get(item, "revision")));
        cli_table_set(table, row, 2, "%lld",
                      (long long)json_integer_value(json_object_get(item, "version")));
        if (!keys_only) cli_table_set_decoded(table, row, 3, &value);

        bool is_folder = json_is_true(json_object_get(item, "folder"));
        for (uint32_t column = 1; column <= 2 && is_folder; column++)
            cli_table_set(table, row, column, "-");
        free(key.data);
        free(value.data);
    }
}

/* Returns the escape of a byte of a value as `printf %b` reads it, or NULL if it needs none. */
static const char *escape_of(uint8_t byte)
{
    switch (byte) {
    case '\\':
        return "\\\\";
    case '\t':
        return "\\t";
    case '\n':
        return "\\n";
    case '\r':
        return "\\r";
    case '\0':
        return "\\0000";
    default:
        return NULL;
    }
}

static void print_escaped(const struct cli_bytes *value)
{
    size_t begin = 0; /* the first byte that is not written yet */
    for (size_t i = 0; i < value->count; i++) {
        const char *escape = escape_of(value->data[i]);
        if (escape == NULL) continue;
        (void)fwrite(value->data + begin, 1, i - begin, stdout);
        (void)fputs(escape, stdout);
        begin = i + 1;
    }
    /* main checks stdout at the end */
    (void)fwrite(value->data + begin, 1, value->count - begin, stdout);
}

/* Prints one line for each key: its bytes, a tab and the escaped value. Returns false after
 * reporting a key that does not fit into such a line. */
static bool print_raw(const json_t *items)
{
    size_t i;
    json_t *item;
    json_array_foreach(items, i, item)
    {
        if (!cli_print_raw_key(item, "scan")) return false;
        struct cli_bytes value = cli_decode(item, "value", "encoding");
        if (value.data != NULL) {
            (void)putchar('\t');
            print_escaped(&value);
        }
        (void)putchar('\n');
        free(value.data);
    }
    return true;
}

/* Prints each item as one line of JSON. */
static void print_json(const json_t *items)
{
    size_t i;
    json_t *item;
    json_array_foreach(items, i, item) cli_print_json_line(item);
}

void cli_key_literal(const json_t *item, struct strbuf *out)
{
    struct cli_bytes key = cli_decode(item, "key", "key_encoding");
    literal_of_key(bytes_make(key.data, key.count), out);
    free(key.data);
}

/* Prints each key as a Python literal on its own line. */
static void print_literals(const json_t *items)
{
    size_t i;
    json_t *item;
    json_array_foreach(items, i, item)
    {
        struct strbuf literal = {};
        cli_key_literal(item, &literal);
        (void)puts((const char *)literal.data);
        strbuf_clear(&literal);
    }
}

/* Counts the items of a page, and prints them unless only their number is wanted. */
static bool print_page(void *context, const json_t *page)
{
    struct listing *listing = context;
    const struct cli *cli = listing->cli;
    listing->rows_count += cli_json_number(page, "count");
    if (cli->options->ls.count) return true;

    const json_t *items = json_object_get(page, "items");
    switch (cli->format) {
    case CLI_FORMAT_TABLE:
        add_rows(listing->table, items, cli->options->scan.keys_only);
        break;
    case CLI_FORMAT_JSON:
        print_json(items);
        break;
    case CLI_FORMAT_RAW:
        return print_raw(items);
    case CLI_FORMAT_LITERAL:
        print_literals(items);
        break;
    }
    return true;
}

int cli_scan(struct cli *cli)
{
    static struct cli_table table;
    static const char *const heads[] = {"KEY", "REVISION", "VERSION", "VALUE"};
    cli_table_begin(&table, heads, cli->options->scan.keys_only ? 3 : 4);

    struct listing listing = {.cli = cli, .table = &table};
    struct pages_scan scan = {.options = cli->options->scan,
                              .delimiter = cli->options->ls.delimiter,
                              .delimiter_bytes = cli->options->ls.delimiter_bytes,
                              .limit = cli->options->limit,
                              .visit = print_page,
                              .context = &listing};
    scan.options.consistency = cli->options->consistency;
    scan.options.count_only = cli->options->ls.count;
    if (cli->args_count > 0) {
        scan.options.prefix = cli->args[0];
        scan.options.prefix_bytes = strlen(cli->args[0]);
    }
    int code = pages_visit(cli, &scan, "scan");

    bool has_table = !cli->options->ls.count && cli->format == CLI_FORMAT_TABLE;
    if (has_table && (code == TRILITH_OK || listing.rows_count > 0)) print_rows(&table);
    /* A partial count would look like the total, so it is not printed after an error. */
    if (cli->options->ls.count && code == TRILITH_OK) {
        (void)printf(cli->format == CLI_FORMAT_JSON ? "{\"count\":%llu}\n" : "%llu\n",
                     (unsigned long long)listing.rows_count);
    }
    return code;
}
