/* backup_input.c - reads a backup from a file or a pipe. */

#include <errno.h>
#include <fcntl.h>
#include <sys/stat.h>
#include <unistd.h>

#include "trilith/backup/backup_file.h"
#include "trilith/base/progress.h"

static bool fail(const struct backup_input *input, const char *reason)
{
    (void)fprintf(stderr, "trilith: %s: %s: %s\n", input->verb, input->name, reason);
    return false;
}

/* Returns a new stream for a descriptor, which the caller closes, or NULL with errno set. */
static FILE *duplicate(int original)
{
    int fd = fcntl(original, F_DUPFD_CLOEXEC, 0);
    if (fd < 0) return NULL;
    FILE *in = fdopen(fd, "rb");
    if (in == NULL) (void)close(fd); /* nothing was written */
    return in;
}

static bool decode_journals(struct backup_input *input)
{
    for (raft_group group = 0; group < BACKUP_GROUPS_MAX; group++) {
        const struct buf *source = backup_reader_summary(input->reader)->journals[group];
        if (source != NULL && !journal_decode(buf_bytes(source), &input->journals[group]))
            return fail(input, "a journal is damaged");
    }
    return true;
}

bool backup_input_open(struct backup_input *out_input, const char *verb, const char *name, int fd,
                       bool is_verified)
{
    *out_input = (struct backup_input){.verb = verb, .name = name, .in = duplicate(fd)};
    struct stat status;
    if (out_input->in == NULL || fstat(fileno(out_input->in), &status) != 0) {
        return fail(out_input, strerror(errno));
    }
    out_input->start = ftello(out_input->in);
    out_input->is_file = S_ISREG(status.st_mode) && out_input->start >= 0;
    if (out_input->is_file && status.st_size > out_input->start) {
        out_input->bytes = (uint64_t)(status.st_size - out_input->start);
    }
    out_input->reader = backup_reader_create(out_input->in);
    if (is_verified) backup_reader_check_enclosure(out_input->reader);
    if (backup_reader_begin(out_input->reader) == TL_OK) return decode_journals(out_input);
    return fail(out_input, backup_reader_summary(out_input->reader)->reason);
}

void backup_input_close(struct backup_input *input)
{
    backup_reader_destroy(input->reader);
    for (size_t i = 0; i < BACKUP_GROUPS_MAX; i++) journal_clear(&input->journals[i]);
    if (input->in != NULL) (void)fclose(input->in);
    *input = (struct backup_input){};
}

bool backup_input_read(struct backup_input *input, const char *what,
                       bool (*on_item)(void *context, const struct backup_item *item),
                       void *context)
{
    const struct backup_summary *summary = backup_reader_summary(input->reader);
    struct progress progress = progress_begin(0, "%s", what);
    struct backup_item item;
    bool is_end = false;
    uint64_t drawn_bytes = 0;
    enum tl_err err;
    while ((err = backup_reader_next(input->reader, &item, &is_end)) == TL_OK && !is_end) {
        if (on_item != NULL && !on_item(context, &item)) break;
        if (summary->bytes == drawn_bytes) continue;
        drawn_bytes = summary->bytes;
        progress_draw_bytes(&progress, summary->bytes,
                            input->is_file ? input->bytes : backup_estimate_bytes(summary));
    }
    progress_clear(&progress);
    return err == TL_OK ? is_end : fail(input, summary->reason);
}
