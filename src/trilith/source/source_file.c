/* source_file.c - a backup file, or standard input, as a source. */

#include <errno.h>
#include <fcntl.h>
#include <sys/stat.h>
#include <unistd.h>

#include "../catalog/file_name.h"
#include "source.h"

/* Refuses a path that names another kind of source. */
static bool check_kind(const char *path)
{
    struct stat status;
    bool exists = stat(path, &status) == 0;
    if (exists && S_ISDIR(status.st_mode)) {
        return report_error("%s is a directory; name a stopped node's directory with --dir, and "
                            "the scheduled backups with --archive",
                            path);
    }
    struct file_name name;
    bool is_archived =
        file_name_parse(basename(path), &name) && (!exists || backup_file_recognize(path) != NULL);
    return !is_archived ||
           report_error("%s is a file of the archive; write --archive --at NAME, with a name "
                        "from `trilith archive list`",
                        path);
}

int source_file_fetch(struct cli *cli, struct source *source)
{
    (void)cli;
    bool is_stdin = strcmp(source->name, "-") == 0;
    if (!is_stdin && !check_kind(source->name)) return TRILITH_ERROR;

    /* The stages of a pipeline can inherit this descriptor. */
    int fd = is_stdin ? dup(STDIN_FILENO) : open(source->name, O_RDONLY);
    if (is_stdin) source->name = "standard input";
    if (fd < 0) {
        (void)report_errno(source->name);
        return TRILITH_ERROR;
    }

    source->in = fdopen(fd, "rb");
    TL_ASSERT(source->in != NULL);
    source->start = lseek(fd, 0, SEEK_CUR);
    return TRILITH_OK;
}
