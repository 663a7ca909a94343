/* backup.c - the verb backup: its output file and its summary. */

#include "backup.h"

#include <inttypes.h>
#include <libgen.h>
#include <limits.h>
#include <signal.h>
#include <stdlib.h>
#include <unistd.h>

#include "trilith/base/size.h"

/* ---- the output ---- */

bool backup_output_check_new(const struct backup_output *output)
{
    if (output->file.is_stream || access(output->file.path, F_OK) != 0) return true;
    (void)fprintf(stderr,
                  "trilith: backup: %s: an incomplete backup does not replace a file; expected a "
                  "new name\n",
                  output->file.path);
    return false;
}

void backup_output_begin(struct backup_output *output, struct backup_head head)
{
    TL_ASSERT(output->writer == NULL);
    head.time_us = clock_wall_ns() / 1000u;
    output->writer = backup_writer_create(output->file.out, &head);
    output->progress = progress_begin(0, "backup");
}

enum tl_err backup_output_add(struct backup_output *output, struct bytes chunk)
{
    enum tl_err err = backup_writer_add(output->writer, chunk);
    if (err == TL_ERR_IO && !cli_is_interrupted()) {
        progress_clear(&output->progress);
        output_file_report(&output->file);
    } else if (err == TL_OK) {
        output_file_begin_flush(&output->file);
        const struct backup_summary *summary = backup_writer_summary(output->writer);
        progress_draw_bytes(&output->progress, summary->bytes, backup_estimate_bytes(summary));
    }
    return err;
}

bool backup_output_commit(struct backup_output *output)
{
    progress_clear(&output->progress);
    if (backup_writer_finish(output->writer) == TL_OK) return output_file_commit(&output->file);
    output_file_report(&output->file);
    return false;
}

/* Prints the summary on standard error, because standard output may carry the backup. */
static void print_summary(const struct cli *cli, const struct backup_output *output)
{
    const struct backup_summary *summary = backup_writer_summary(output->writer);
    uint64_t keys_count = backup_keys_count(summary);
    char groups[BACKUP_GROUPS_TEXT_BYTES] = "";
    bool is_whole = summary->head.groups == backup_all_groups(&summary->head);
    if (!is_whole) backup_format_groups(summary->head.groups, groups);
    /* A restore in the same pipeline draws on this line too, so one write clears and fills it. */
    const char *clear = output->progress.is_terminal ? "\r\033[K" : "";
    const char *details = output->details.count > 0 ? (const char *)output->details.data : "";
    if (cli->format == CLI_FORMAT_JSON) {
        (void)fprintf(stderr, "%s{\"keys\":%" PRIu64 ",\"bytes\":%" PRIu64 "%s%s}\n", clear,
                      keys_count, summary->bytes,
                      output->options->allows_missing && !is_whole ? ",\"complete\":false" : "",
                      details);
    } else {
        (void)fprintf(stderr, "%sSaved %" PRIu64 " key%s%s%s (%s).\n%s", clear, keys_count,
                      keys_count == 1 ? "" : "s", is_whole ? "" : " of ", groups,
                      size_text_of(summary->bytes).text, details);
        if (output->options->allows_missing) backup_print_missing(stderr, &summary->head);
    }
}

/* Returns whether the file would be in the folder `name` of the directory, or below it. */
static bool is_inside(const char *path, const char *directory, const char *name)
{
    char copy[PATH_MAX];
    char parent[PATH_MAX];
    char base[PATH_MAX];
    (void)snprintf(copy, sizeof copy, "%s", path); /* A longer path cannot be opened. */
    if (realpath(dirname(copy), parent) == NULL) return false;
    (void)snprintf(copy, sizeof copy, "%s/%s", directory, name);
    if (realpath(copy, base) == NULL) return false;
    size_t count = strlen(base);
    return strncmp(parent, base, count) == 0 && (parent[count] == '/' || parent[count] == '\0');
}

static int read_source(struct cli *cli, struct backup_output *output, bool *out_is_partial)
{
    if (output->options->etcd_url != NULL) return backup_from_etcd(cli, output);
    return output->options->dir != NULL ? backup_from_dir(output, out_is_partial)
                                        : backup_from_cluster(cli, output, out_is_partial);
}

static bool is_verb_of_backup_tool(const char *word)
{
    static const char *const verbs[] = {"run",    "archive", "list",    "changes",
                                        "verify", "cat",     "restore", "recover"};
    for (size_t i = 0; i < TL_COUNT_OF(verbs); i++) {
        if (strcmp(word, verbs[i]) == 0) return true;
    }
    return false;
}

int cli_backup(struct cli *cli)
{
    const char *path = cli->args[0], *dir = cli->options->backup.dir;
    if (is_verb_of_backup_tool(path)) {
        (void)fprintf(stderr,
                      "trilith: backup: did you mean `trilith-backup %s`? To save all keys "
                      "unencrypted in a file of that name, write ./%s\n",
                      path, path);
        return TRILITH_USAGE;
    }
    if (strcmp(path, "-") == 0 && isatty(STDOUT_FILENO) != 0) {
        (void)fprintf(stderr, "trilith: backup: standard output is a terminal; expected a file "
                              "or a pipe\n");
        return TRILITH_USAGE;
    }
    if (dir != NULL && strcmp(path, "-") != 0 && is_inside(path, dir, ".") &&
        !is_inside(path, dir, DATA_DIR_RECOVERY)) {
        (void)fprintf(stderr,
                      "trilith: backup: %s: the file must be outside the data directory, or in its "
                      "folder " DATA_DIR_RECOVERY "\n",
                      path);
        return TRILITH_USAGE;
    }
    return backup_save(cli, path, &cli->options->backup);
}

int backup_save(struct cli *cli, const char *path, const struct cli_backup *options)
{
    /* Make a closed pipe or a file size limit cause a write error instead of killing the
     * process. */
    (void)signal(SIGPIPE, SIG_IGN);
    (void)signal(SIGXFSZ, SIG_IGN);
    struct backup_output output = {.options = options};
    if (!output_file_open(&output.file, "backup", path)) return TRILITH_ERROR;
    /* The backup has to delete its snapshots on the nodes or its temporary tables. */
    cli_postpone_signals();

    bool is_partial = false;
    int code = read_source(cli, &output, &is_partial);
    if (code == TRILITH_OK && (cli_is_interrupted() || !backup_output_commit(&output)))
        code = TRILITH_ERROR;
    if (code == TRILITH_OK) print_summary(cli, &output);
    output_file_discard(&output.file);
    backup_writer_destroy(output.writer);
    strbuf_clear(&output.details);

    if (cli_is_interrupted()) progress_clear(&output.progress);
    cli_raise_postponed();
    return code == TRILITH_OK && is_partial ? TRILITH_ERROR : code;
}
