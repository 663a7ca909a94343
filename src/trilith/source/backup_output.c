/* backup_output.c - the file that a source writes its backup to; see backup_output.h. */

#include "backup_output.h"

#include <sys/stat.h>
#include <unistd.h>

#include "../catalog/file_name.h"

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

/* Returns whether the path has a backup that is not known to be of this cluster. Sets out_id to the
 * id of its cluster, as far as the archive's names have it. */
static bool is_of_other_cluster(const char *path, const struct store_id *cluster_id,
                                char out_id[HASH_TEXT_BYTES])
{
    (void)snprintf(out_id, HASH_TEXT_BYTES, "unknown");
    struct stat status;
    if (lstat(path, &status) != 0 || !S_ISREG(status.st_mode) || status.st_size == 0) return false;
    FILE *in = fopen(path, "rbe");
    if (in == NULL) return true;

    struct backup_reader *reader = backup_reader_create(in);
    const struct store_id *id = &backup_reader_summary(reader)->head.cluster_id;
    bool is_known = backup_reader_begin(reader) == TL_OK && !store_id_is_zero(id);
    bool is_other = !is_known || !store_id_equal(id, cluster_id);
    if (is_known) {
        store_id_format(id, out_id);
        out_id[CLUSTER_DIGITS] = '\0';
    }
    backup_reader_destroy(reader);
    (void)fclose(in); /* The file was only read. */
    return is_other;
}

/* Gives the file its name. The backup of another cluster is kept, because it may be the last one of
 * a cluster that has been lost. To fail instead would end the nightly backups after a recovery. */
static bool commit_file(struct backup_output *output)
{
    struct output_file *file = &output->file;
    const struct backup_head *head = &backup_writer_summary(output->writer)->head;
    char id[HASH_TEXT_BYTES];
    if (file->is_stream || !is_of_other_cluster(file->path, &head->cluster_id, id))
        return output_file_commit(file);
    return output_file_commit_keeping(file, id);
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
