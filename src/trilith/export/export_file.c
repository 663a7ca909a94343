/* export_file.c - see export_file.h. */

#include "export_file.h"

#include <inttypes.h>
#include <jansson.h>
#include <sys/stat.h>
#include <unistd.h>

#include "../backup/backup.h"
#include "../common/report.h"
#include "trilith/base/strbuf.h"
#include "trilith/wire/lease.h"
#include "trilith/wire/token.h"

constexpr size_t END_LINE_BYTES_MAX = 512;

static bool write_line(struct export_file *file, const json_t *object)
{
    FILE *out = file->output.out;
    if (file->output.is_terminal) {
        cli_print_json_line(object); /* This also escapes the controls beyond ASCII. */
        if (ferror(out) == 0) return true;
    } else {
        [[gnu::cleanup(strbuf_clear)]] struct strbuf line = {};
        cli_json_add_compact(&line, object);
        strbuf_add_byte(&line, '\n');
        if (fwrite(line.data, line.count, 1, out) == 1) return true;
    }
    output_file_report(&file->output);
    file->has_failed = true;
    return false;
}

static bool is_left_out(const struct export_file *file, struct bytes key)
{
    const struct trilith_scan_options *range = &file->cli->options->scan;
    return bookkeeping_prefix_of(key).count > 0 &&
           !bytes_have_prefix(bytes_make(range->prefix, range->prefix_bytes), bytes_of(".trilith"));
}

bool export_file_add(struct export_file *file, const struct trilith_item *item)
{
    if (is_left_out(file, bytes_make(item->key, item->key_bytes))) {
        file->bookkeeping_count++;
        return true;
    }

    [[gnu::cleanup(json_decrefp)]] json_t *line = json_object();
    cli_encode(line, "key", "key_encoding", item->key, item->key_bytes);
    cli_encode(line, "value", "encoding", item->value, item->value_bytes);
    const char *type = item->content_type;
    if (type != NULL && type[0] != '\0' && strcmp(type, "application/octet-stream") != 0)
        cli_json_put(line, "content_type", json_string(type));

    /* A key whose lease has ended or was lost in a salvage must not become permanent. A lease of
     * etcd's API may last longer than the longest TTL of a key. */
    uint64_t ttl_s = TL_MIN(TL_MAX(item->ttl_s, item->lease != 0 ? 1u : 0u), TTL_S_MAX);
    if (ttl_s != 0) cli_json_put_number(line, "ttl", ttl_s);
    file->leased_count += item->lease != 0;
    file->keys_count++;
    return write_line(file, line);
}

static bool write_end(struct export_file *file)
{
    json_t *end = json_pack("{s:I}", "keys", (json_int_t)file->keys_count);
    if (file->missing != 0)
        cli_json_put(end, "missing_tablets", document_group_array(file->missing));
    /* Only a later export to the same name needs the id, and older versions cannot import it. */
    if (!file->output.is_stream) cli_json_put(end, "cluster_id", json_string(file->cluster_id));
    bool is_written = write_line(file, end);
    json_decref(end);
    return is_written;
}

void export_note_bookkeeping(uint64_t count)
{
    if (count == 0) return;
    report_note("left out %" PRIu64 " key%s of releases and hosts under .trilith/, because "
                "revisions are not copied; a backup keeps such keys",
                count, count == 1 ? "" : "s");
}

static void print_summary(const struct export_file *file)
{
    if (file->leased_count > 0) {
        report_warning("keys that have a TTL in the file instead of their lease: %" PRIu64,
                       file->leased_count);
    }
    export_note_bookkeeping(file->bookkeeping_count);
    if (file->cli->format == CLI_FORMAT_JSON) {
        (void)fprintf(stderr, "{\"keys\":%" PRIu64 ",\"missing_tablets\":%d}\n", file->keys_count,
                      __builtin_popcount(file->missing));
    } else {
        (void)fprintf(stderr, "Exported %" PRIu64 " key%s.\n", file->keys_count,
                      file->keys_count == 1 ? "" : "s");
    }
}

/* Commits an export that lacks tablets, and reports them. An existing file is not replaced, because
 * it may be a complete export. */
static int finish_incomplete(struct export_file *file)
{
    const char *name;
    if (!output_file_commit_beside(&file->output, &name)) return TRILITH_ERROR;
    print_summary(file);

    (void)fprintf(stderr, "trilith: export: %d of %" PRIu32 " tablets could not be read:",
                  __builtin_popcount(file->missing), file->tablets_count);
    const char *separator = "";
    for (uint32_t tablet = 1; tablet <= file->tablets_count; tablet++) {
        if ((file->missing >> tablet & 1) == 0) continue;
        (void)fprintf(stderr, "%s %" PRIu32, separator, tablet);
        separator = ",";
    }
    (void)fprintf(stderr, "\n");

    if (strcmp(name, file->output.path) != 0) {
        (void)report_error("an incomplete export does not replace %s; it is in %s",
                           file->output.path, name);
    }
    return TRILITH_ERROR;
}

/* Reads the cluster's id from the last line of an export. */
static void identify_export(FILE *in, char out_id[HASH_TEXT_BYTES])
{
    char tail[END_LINE_BYTES_MAX];
    if (fseeko(in, -(off_t)sizeof tail, SEEK_END) != 0 && fseeko(in, 0, SEEK_SET) != 0) return;
    size_t count = fread(tail, 1, sizeof tail, in);
    const char *line = memrchr(tail, '{', count);
    if (line == NULL) return;

    json_t *end = json_loadb(line, count - (size_t)(line - tail), 0, NULL);
    (void)snprintf(out_id, HASH_TEXT_BYTES, "%s", cli_json_text(end, "cluster_id"));
    json_decref(end);
}

/* Commits a complete export. If that has no keys, the cluster may have lost its data, so an earlier
 * export with keys is kept. */
static bool commit(struct export_file *file)
{
    struct output_file *output = &file->output;
    struct stat status;
    bool drops_all_keys = file->keys_count == 0 && !output->is_stream &&
                          stat(output->path, &status) == 0 && status.st_size > ftello(output->out);
    if (!drops_all_keys)
        return output_file_commit_of_cluster(output, file->cluster_id, identify_export);
    if (!output_file_commit_keeping(output, "previous")) return false;
    report_warning("the export has no keys, so the earlier %s is kept as %s", output->path,
                   output->other_path);
    return true;
}

int export_file_end(struct export_file *file, int code)
{
    if (code == TRILITH_OK && !write_end(file)) code = TRILITH_ERROR;
    if (code != TRILITH_OK) {
        output_file_discard(&file->output);
        return code;
    }
    if (file->missing != 0) return finish_incomplete(file);
    if (!commit(file)) return TRILITH_ERROR;
    print_summary(file);
    return TRILITH_OK;
}
