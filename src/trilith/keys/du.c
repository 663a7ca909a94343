/* du.c - the verb du: adds up the keys and bytes of each folder of a prefix.
 *
 * A scan without values has the size of each value. The keys of a folder follow one another, so
 * only one folder is kept in memory. The pages are independent, because a large prefix that changes
 * could not be read at one position.
 */

#include <inttypes.h>
#include <jansson.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "../common/report.h"
#include "pages.h"
#include "trilith/base/size.h"
#include "trilith/base/strbuf.h"
#include "trilith/wire/fetch.h"

struct sum {
    uint64_t keys_count;
    uint64_t bytes; /* the size of the keys and their values */
};

struct usage {
    const struct cli *cli;
    struct cli_table *table;
    struct bytes prefix;
    struct bytes delimiter;
    struct strbuf folder; /* the folder of the last key; empty if that is in none */
    struct sum folder_sum;
    struct sum total;
};

/* Prints the sum of a folder, or of the whole prefix. Returns false after reporting a name that
 * does not fit into a raw line. */
static bool print_sum(struct usage *usage, struct bytes name, struct sum sum, bool is_total)
{
    json_t *item = json_object();
    cli_encode(item, "key", "key_encoding", name.data, name.count);
    bool is_printed = true;
    if (usage->cli->format == CLI_FORMAT_JSON) {
        cli_json_put(item, "keys", json_integer((json_int_t)sum.keys_count));
        cli_json_put(item, "bytes", json_integer((json_int_t)sum.bytes));
        if (is_total) cli_json_put(item, "total", json_true());
        cli_print_json_line(item);
    } else if (usage->cli->format == CLI_FORMAT_TABLE) {
        uint32_t row = cli_table_next_row(usage->table);
        struct cli_bytes text = cli_decode(item, "key", "key_encoding");
        cli_table_set(usage->table, row, 0, "%" PRIu64, sum.keys_count);
        cli_table_set(usage->table, row, 1, "%s", size_text_of(sum.bytes).text);
        cli_table_set_decoded(usage->table, row, 2, &text);
        if (is_total) cli_table_set(usage->table, row, 2, "(total)");
        free(text.data);
    } else {
        (void)printf("%" PRIu64 "\t%" PRIu64 "\t", sum.keys_count, sum.bytes);
        is_printed = cli_print_raw_key(item, "du");
        (void)putchar('\n');
    }
    json_decref(item);
    return is_printed;
}

/* Prints the previous folder unless it is the same. */
static bool enter_folder(struct usage *usage, struct bytes folder)
{
    struct bytes previous = strbuf_bytes(&usage->folder);
    if (bytes_equal(folder, previous)) return true;
    bool is_printed = previous.count == 0 || print_sum(usage, previous, usage->folder_sum, false);
    usage->folder.count = 0;
    strbuf_add(&usage->folder, folder);
    usage->folder_sum = (struct sum){};
    return is_printed;
}

static bool add_page(void *context, const json_t *page)
{
    struct usage *usage = context;
    const json_t *items = json_object_get(page, "items");
    for (size_t i = 0; i < json_array_size(items); i++) {
        const json_t *item = json_array_get(items, i);
        if (json_object_get(item, "bytes") == NULL)
            return report_error("a node does not report the sizes of values; upgrade all members");

        struct cli_bytes key = cli_decode(item, "key", "key_encoding");
        bool is_entered = enter_folder(usage, key_folder(bytes_make(key.data, key.count),
                                                         usage->prefix.count, usage->delimiter));
        free(key.data);
        if (!is_entered) return false;

        uint64_t bytes = key.count + cli_json_number(item, "bytes");
        usage->folder_sum.keys_count++;
        usage->folder_sum.bytes += bytes;
        usage->total.keys_count++;
        usage->total.bytes += bytes;
    }
    return true;
}

int cli_du(struct cli *cli)
{
    static struct cli_table table;
    cli_table_begin(&table, (const char *const[]){"KEYS", "SIZE", "FOLDER"}, 3);
    const struct cli_options *options = cli->options;
    struct usage usage = {.cli = cli,
                          .table = &table,
                          .prefix = bytes_of(cli->args_count > 0 ? cli->args[0] : ""),
                          .delimiter = bytes_of("/")};
    if (options->ls.delimiter != NULL)
        usage.delimiter = bytes_make(options->ls.delimiter, options->ls.delimiter_bytes);

    const struct pages_scan scan = {.options = {.prefix = usage.prefix.data,
                                                .prefix_bytes = usage.prefix.count,
                                                .keys_only = true,
                                                .consistency = options->consistency,
                                                .independent_pages = true},
                                    .visit = add_page,
                                    .context = &usage};
    int code = pages_visit(cli, &scan, "du");
    if (code == TRILITH_OK && !(enter_folder(&usage, bytes_make(NULL, 0)) &&
                                print_sum(&usage, usage.prefix, usage.total, true)))
        code = TRILITH_ERROR;
    if (code == TRILITH_OK && cli->format == CLI_FORMAT_TABLE) cli_table_print(&table);
    strbuf_clear(&usage.folder);
    return code;
}
