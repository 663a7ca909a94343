/* read_file.c - reads the rows of a file as the entries of a sync.
 *
 * A key that is missing from the rows is deleted from the prefix. An input that an import would
 * accept in part is therefore refused as a whole.
 */

#include <inttypes.h>

#include "../common/report.h"
#include "../import/import_input.h"
#include "../keys/prefix.h"
#include "../versions/indexes.h"
#include "entries.h"

struct rows {
    struct sync_entries *entries;
    const struct cli *cli;
    const char *name; /* the name of the file in messages */
    struct import_input input;
    /* True if the keys already begin with the prefix, as in an export. The first key decides. */
    bool has_prefix;
};

static bool rows_add(struct rows *rows, struct import_row *row)
{
    const struct bytes prefix = bytes_of(rows->entries->prefix);
    const struct bytes key = bytes_make(row->key.data, row->key.count);
    if (prefix_is_marker(key)) return true;

    bool has_prefix = bytes_have_prefix(key, prefix);
    if (rows->entries->count == 0) rows->has_prefix = has_prefix;
    if (has_prefix != rows->has_prefix) {
        return report_error("%s has keys with and without the prefix, and %s %s it; give either "
                            "the whole keys of this prefix, or only the names below it",
                            rows->name, key_text_of(key).text, has_prefix ? "has" : "lacks");
    }

    bool is_expiring = row->ttl_s != 0 || row->is_leased;
    if (is_expiring && !rows->cli->options->versions.skips_expiring) {
        return report_error("%s: the key %s has a TTL or a lease, but a sync writes only permanent "
                            "keys; --skip-expiring leaves such keys as they are",
                            rows->name, key_text_of(key).text);
    }
    const struct sync_entry entry = {.key = has_prefix ? buf_copy(key) : sync_key_of(prefix, key),
                                     .value =
                                         buf_copy(bytes_make(row->value.data, row->value.count)),
                                     .content_type = TL_TAKE(&row->content_type),
                                     .is_skipped = is_expiring};
    return sync_entries_add(rows->entries, entry);
}

/* Checks that an input which has ended properly has all its keys and values. */
static bool rows_check_complete(const struct rows *rows)
{
    const struct import_input *input = &rows->input;
    if (input->missing_count > 0) {
        return report_error("%s is an export that lacks tablets, whose keys a sync would delete; "
                            "`trilith import` writes the other keys",
                            rows->name);
    }
    if (input->is_scan && rows->cli->options->format == NULL) {
        return report_error("%s is the output of a scan, which looks complete even if the scan has "
                            "failed; use `trilith export --prefix PREFIX -` instead, or --format "
                            "%s if the scan has exited with 0",
                            rows->name, import_format_name(input->format));
    }
    return input->format != IMPORT_ETCD || input->position == 0 || input->values_count > 0 ||
           report_error("no entry of %s has a value, as with etcdctl get --keys-only", rows->name);
}

static bool rows_read(struct rows *rows)
{
    struct import_row row;
    char reason[IMPORT_REASON_BYTES];
    enum import_step step;
    while ((step = import_input_next(&rows->input, &row, reason)) == IMPORT_STEP_ROW) {
        bool is_added = rows_add(rows, &row);
        import_row_clear(&row);
        if (!is_added) return false;
    }

    if (step == IMPORT_STEP_FAILED) {
        (void)report_error("%s: %s", rows->name, reason);
        return rows->input.format == IMPORT_UNKNOWN &&
               report_error("to store files as they are, name their directory");
    }
    if (step == IMPORT_STEP_REFUSED) {
        return report_error("%s: %s %" PRIu64 ": %s", rows->name, import_input_unit(&rows->input),
                            rows->input.position, reason);
    }
    if (rows->has_prefix)
        report_warning("the keys of %s already have the prefix, so it is not added", rows->name);
    return rows_check_complete(rows);
}

int sync_read_file(struct sync_entries *entries, const struct cli *cli, const char *path)
{
    bool is_stdin = strcmp(path, "-") == 0;
    FILE *in = is_stdin ? stdin : fopen(path, "rbe");
    if (in == NULL) {
        (void)report_errno(path);
        return TRILITH_ERROR;
    }

    struct rows rows = {.entries = entries, .cli = cli, .name = is_stdin ? "standard input" : path};
    import_input_init(&rows.input, in, NULL);
    char reason[IMPORT_REASON_BYTES];
    int code = TRILITH_USAGE;
    if (import_input_choose(&rows.input, path, cli->options->format, reason)) {
        code = rows_read(&rows) ? TRILITH_OK : TRILITH_ERROR;
    } else {
        (void)report_error("%s", reason);
    }
    import_input_deinit(&rows.input);
    if (!is_stdin) (void)fclose(in); /* The file was only read. */
    return code;
}
