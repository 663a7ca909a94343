/* backup_output.c - the file that a source writes its backup to; see backup_output.h. */

#include "backup_output.h"

#include <unistd.h>

bool backup_output_check_new(const struct backup_output *output)
{
    return output->is_temporary || output->file.is_stream || access(output->file.path, F_OK) != 0 ||
           report_error("%s: an incomplete backup does not replace a file; expected a new name",
                        output->file.path);
}

void backup_output_begin(struct backup_output *output, struct backup_head head)
{
    TL_ASSERT(output->writer == NULL);
    if (head.time_us == 0) head.time_us = clock_wall_ns() / 1000u;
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
        if (!output->is_temporary) output_file_begin_flush(&output->file);
        const struct backup_summary *summary = backup_writer_summary(output->writer);
        progress_draw_bytes(&output->progress, summary->bytes, backup_estimate_bytes(summary));
    }
    return err;
}

bool backup_output_add_local(struct backup_output *output, struct bytes chunk)
{
    enum tl_err err = backup_output_add(output, chunk);
    if (err == TL_OK || err == TL_ERR_IO) return err == TL_OK && !cli_is_interrupted();
    progress_clear(&output->progress);
    return report_error("%s", backup_writer_summary(output->writer)->reason);
}

static void identify_backup(FILE *in, char out_id[HASH_TEXT_BYTES])
{
    struct backup_reader *reader = backup_reader_create(in);
    if (backup_reader_begin(reader) == TL_OK)
        store_id_format(&backup_reader_summary(reader)->head.cluster_id, out_id);
    backup_reader_destroy(reader);
}

static bool commit_file(struct backup_output *output)
{
    char id[HASH_TEXT_BYTES];
    store_id_format(&backup_writer_summary(output->writer)->head.cluster_id, id);
    return output_file_commit_of_cluster(&output->file, id, identify_backup);
}

bool backup_output_commit(struct backup_output *output)
{
    progress_clear(&output->progress);
    if (backup_writer_finish(output->writer) == TL_OK && fflush(output->file.out) == 0)
        return output->is_temporary || commit_file(output);
    output_file_report(&output->file);
    return false;
}

void backup_output_clear(struct backup_output *output)
{
    if (!output->is_temporary) output_file_discard(&output->file);
    backup_writer_destroy(TL_TAKE(&output->writer));
    strbuf_clear(&output->details);
}
