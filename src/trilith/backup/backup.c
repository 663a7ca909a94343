/* backup.c - the verb backup, which saves a source in a file. */

#include "backup.h"

#include <fcntl.h>
#include <inttypes.h>
#include <libgen.h>
#include <limits.h>
#include <signal.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

#include "trilith/base/size.h"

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
                      cli->options->allows_missing && !is_whole ? ",\"complete\":false" : "",
                      details);
    } else {
        (void)fprintf(stderr, "%sSaved %" PRIu64 " key%s%s%s (%s).\n%s", clear, keys_count,
                      keys_count == 1 ? "" : "s", is_whole ? "" : " of ", groups,
                      size_text_of(summary->bytes).text, details);
        if (cli->options->allows_missing) backup_print_missing(stderr, &summary->head);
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

static bool check_outside(const struct source *source, const char *path)
{
    return source->kind != SOURCE_DIR || !is_inside(path, source->name, ".") ||
           is_inside(path, source->name, DATA_DIR_RECOVERY) ||
           report_error("%s: the file must be outside the data directory, or in its "
                        "folder " DATA_DIR_RECOVERY,
                        path);
}

bool backup_check_output(const struct source *source, const char *path, const char *kind,
                         struct bytes magic, size_t magic_offset)
{
    struct stat status;
    if (strcmp(path, "-") == 0) return true;
    if (!check_outside(source, path)) return false;
    if (stat(path, &status) != 0 || !S_ISREG(status.st_mode) || status.st_size == 0) return true;

    uint8_t found[16];
    TL_ASSERT(magic.count <= sizeof found);
    int fd = open(path, O_RDONLY | O_CLOEXEC);
    if (fd < 0) return report_errno(path);
    ssize_t count = pread(fd, found, magic.count, (off_t)magic_offset);
    (void)close(fd); /* The file was only read. */
    return (count > 0 && bytes_equal(bytes_make(found, (size_t)count), magic)) ||
           report_error("%s exists, and is not %s; name another file, or delete it first", path,
                        kind);
}

static bool check_output(const struct source *source, const char *path)
{
    if (strcmp(path, "-") == 0 && isatty(STDOUT_FILENO) != 0)
        return report_error("standard output is a terminal; expected a file or a pipe");
    return backup_check_output(source, path, "a plain backup", bytes_of(BACKUP_MAGIC), 0);
}

static int save(struct cli *cli, struct source *source, const char *path)
{
    /* Make a closed pipe or a file size limit cause a write error instead of killing the
     * process. */
    (void)signal(SIGPIPE, SIG_IGN);
    (void)signal(SIGXFSZ, SIG_IGN);
    struct backup_output output = {};
    if (!output_file_open(&output.file, "backup", path)) return TRILITH_ERROR;

    int code = source_save(cli, source, &output);
    if (code == TRILITH_OK && !backup_output_commit(&output)) code = TRILITH_ERROR;
    if (code == TRILITH_OK) print_summary(cli, &output);
    backup_output_clear(&output);
    return code == TRILITH_OK && source->is_partial ? TRILITH_ERROR : code;
}

int backup_save_cluster(struct cli *cli, void (*on_progress)(void))
{
    struct source source = {.kind = SOURCE_CLUSTER, .on_progress = on_progress};
    return save(cli, &source, "-");
}

int cli_backup(struct cli *cli)
{
    const char *path = cli->args[cli->args_count - 1];
    struct sources sources;
    (void)sources_collect(cli, 0, &sources);
    int code = check_output(sources.all, path) ? save(cli, sources.all, path) : TRILITH_USAGE;
    sources_clear(&sources);
    return code;
}
