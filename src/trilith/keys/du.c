/* du.c - the verb du: adds up the keys and bytes of each folder of a prefix.
 *
 * A scan without values has the size of each value. The keys of a folder follow one another, so
 * only one folder is kept in memory. The pages are independent, because a large prefix that changes
 * could not be read at one position.
 */

#include "../common/cursor.h"
#include "../common/records.h"
#include "../common/report.h"
#include "trilith/wire/fetch.h"

struct sum {
    uint64_t keys_count;
    uint64_t bytes; /* the size of the keys and their values */
};

static void show_folder(struct strbuf *cell, const json_t *row, const char *member)
{
    if (json_is_true(json_object_get(row, "total"))) {
        strbuf_add(cell, bytes_of("(total)"));
    } else {
        records_show_text(cell, row, member);
    }
}

static const struct column columns[] = {
    {"KEYS", "keys", .is_raw = true},
    {"SIZE", "bytes", .is_raw = true, .show = records_show_size},
    {"FOLDER", "key", .is_raw = true, .show = show_folder},
    {}};

/* Adds the sum of the whole prefix, or that of a folder unless its name is empty. */
static bool add_sum(struct records *records, struct bytes name, struct sum sum, bool is_total)
{
    if (name.count == 0 && !is_total) return true;
    json_t *row = json_object();
    cli_encode(row, "key", "key_encoding", name.data, name.count);
    cli_json_put_number(row, "keys", sum.keys_count);
    cli_json_put_number(row, "bytes", sum.bytes);
    if (is_total) cli_json_put(row, "total", json_true());
    return records_add(records, row);
}

static int add_sums(struct records *records, struct cursor *cursor, struct bytes delimiter)
{
    const struct bytes prefix = bytes_make(cursor->options.prefix, cursor->options.prefix_bytes);
    [[gnu::cleanup(strbuf_clear)]] struct strbuf folder = {}; /* that of the last key, or empty */
    struct sum sum = {}, total = {};
    for (const struct trilith_item *item; keys_next(cursor, &item);) {
        if (cursor_value_bytes(cursor) == UINT64_MAX) {
            return report_exit(TRILITH_ERROR,
                               "a node does not report the sizes of values; upgrade all members");
        }

        struct bytes name =
            key_folder(bytes_make(item->key, item->key_bytes), prefix.count, delimiter);
        if (!bytes_equal(name, strbuf_bytes(&folder))) {
            if (!add_sum(records, strbuf_bytes(&folder), sum, false)) return TRILITH_ERROR;
            strbuf_cut(&folder, 0);
            strbuf_add(&folder, name);
            sum = (struct sum){};
        }

        uint64_t bytes = item->key_bytes + cursor_value_bytes(cursor);
        sum = (struct sum){sum.keys_count + 1, sum.bytes + bytes};
        total = (struct sum){total.keys_count + 1, total.bytes + bytes};
    }
    if (cursor->status != TRILITH_OK) return cursor_report(cursor);
    bool is_added = add_sum(records, strbuf_bytes(&folder), sum, false) &&
                    add_sum(records, prefix, total, true);
    return is_added ? TRILITH_OK : TRILITH_ERROR;
}

int cli_du(struct cli *cli)
{
    const struct cli_options *options = cli->options;
    const char *prefix = cli->args_count > 0 ? cli->args[0] : "";
    const struct trilith_scan_options scan = {.prefix = prefix,
                                              .prefix_bytes = strlen(prefix),
                                              .keys_only = true,
                                              .consistency = options->consistency,
                                              .independent_pages = true};
    const struct bytes delimiter =
        options->ls.delimiter != NULL
            ? bytes_make(options->ls.delimiter, options->ls.delimiter_bytes)
            : bytes_of("/");

    [[gnu::cleanup(cursor_close)]] struct cursor cursor = cursor_open(cli, &scan);
    struct records records = records_begin(cli->format, columns);
    return records_end(&records, add_sums(&records, &cursor, delimiter));
}
