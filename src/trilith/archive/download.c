/* download.c - downloads, decodes and replays the files of a plan; see reader.h. */

#include <errno.h>
#include <unistd.h>

#include "reader.h"
#include "../common/report.h"
#include "trilith/store/library.h"

/* The limits of one download, which bound the space for the copies of segments. */
#define BATCH_FILES_MAX 512u
#define BATCH_BYTES_MAX (256u * 1024u * 1024u)

struct decoder {
    const struct archive_reader *reader;
    const struct catalog_file *file;
    struct pipeline pipeline;
    FILE *stream; /* the decrypted and decompressed content */
};

static int write_copy(void *context)
{
    const struct decoder *decoder = context;
    int fd = reader_open_copy(decoder->reader, decoder->file->path);
    return fd >= 0 && stage_copy(fd, STDOUT_FILENO, NULL, NULL) ? TRILITH_OK : TRILITH_ERROR;
}

static bool decoder_open(struct decoder *out_decoder, const struct archive_reader *reader,
                         const struct catalog_file *file)
{
    *out_decoder = (struct decoder){.reader = reader, .file = file};
    struct pipeline *pipeline = &out_decoder->pipeline;
    pipeline_add(pipeline, (struct stage){.run = write_copy, .context = out_decoder});
    const struct stage age = {
        .words = {"age", "--decrypt", "--identity", reader->options->identity}};
    if (file->name.is_encrypted) pipeline_add(pipeline, age);
    pipeline_add(pipeline, (struct stage){.words = {"zstd", "-dq"}});
    out_decoder->stream = pipeline_open(pipeline, false);
    return out_decoder->stream != NULL;
}

/* Ends the decoding. `problem` is the reason why the content was refused, or NULL. */
static bool decoder_close(struct decoder *decoder, const char *problem)
{
    /* A decoder that fails ends its output, and is the real cause. Closing the stream before the
     * end makes the decoder fail too. */
    bool is_at_end = getc(decoder->stream) == EOF;
    (void)fclose(decoder->stream);
    if (pipeline_wait(&decoder->pipeline) != 0 && is_at_end)
        return report_error("decoding %s has failed%s", decoder->file->path,
                            decoder->file->name.is_encrypted
                                ? "; the file of --identity needs all keys that were in use"
                                : "");
    if (problem == NULL && !is_at_end) problem = "unexpected data follows the end";
    return problem == NULL || report_error("%s: %s", decoder->file->path, problem);
}

static bool check_identity(struct archive_reader *reader, const struct catalog_file *file)
{
    reader->is_misused = file->name.is_encrypted && reader->options->identity == NULL;
    return !reader->is_misused ||
           report_error("%s is encrypted; name the file with the private key in --identity",
                        file->path);
}

static enum outcome fetch(struct archive_reader *reader, struct catalog_file *const *files,
                          size_t count)
{
    if (!reader_fetch(reader, files, count, true)) return OUTCOME_FAILED;
    for (size_t i = 0; i < count; i++) {
        if (files[i]->defect == NULL) continue;
        report_warning("%s %s", files[i]->path, files[i]->defect);
        return OUTCOME_DEFECT;
    }
    return OUTCOME_DONE;
}

/* Warns if there are signatures, but no keys. Any signed backup counts, because a planted file
 * would be unsigned. */
static void warn_of_unchecked_signatures(const struct archive_reader *reader)
{
    const struct manifest *last = reader->plan.last->manifest;
    bool is_signed = reader->plan.backup->name.is_signed || (last != NULL && last->is_signed);
    for (size_t i = 0; i < reader->catalog.backups.count; i++)
        is_signed |= reader->catalog.backups.all[i]->name.is_signed;
    if (!is_signed || reader->source.keys->count > 0) return;
    report_warning("the destination has signed files, but no signature is checked, so a forged "
                   "backup would be accepted; set BACKUP_PUBLIC_KEYS");
}

static enum outcome open_backup(struct archive_reader *reader, struct decoder *out_decoder)
{
    struct plan *plan = &reader->plan;
    warn_of_unchecked_signatures(reader);
    bool has_identity = check_identity(reader, plan->backup);
    for (size_t i = 0; i < plan->segments.count && has_identity; i++)
        has_identity = check_identity(reader, plan->segments.all[i]);
    enum outcome outcome = has_identity ? fetch(reader, &plan->backup, 1) : OUTCOME_FAILED;
    if (outcome != OUTCOME_DONE) return outcome;
    return decoder_open(out_decoder, reader, plan->backup) ? OUTCOME_DONE : OUTCOME_FAILED;
}

enum outcome reader_copy_backup(struct archive_reader *reader, FILE *out)
{
    struct decoder decoder;
    enum outcome outcome = open_backup(reader, &decoder);
    if (outcome != OUTCOME_DONE) return outcome;
    char problem[128];
    bool is_copied = stage_copy(fileno(decoder.stream), fileno(out), NULL, NULL);
    (void)snprintf(problem, sizeof problem, "the result cannot be written: %s", strerror(errno));
    return decoder_close(&decoder, is_copied ? NULL : problem) ? OUTCOME_DONE : OUTCOME_FAILED;
}

static enum outcome apply_segment(const struct archive_reader *reader, struct recovery *recovery,
                                  const struct catalog_file *file)
{
    struct decoder decoder;
    if (!decoder_open(&decoder, reader, file)) return OUTCOME_FAILED;
    struct segment segment;
    struct buf *content;
    enum outcome outcome = OUTCOME_FAILED;
    if (decoder_close(&decoder, segment_read(decoder.stream, &segment, &content))) {
        if (recovery_apply(recovery, &segment)) {
            outcome = OUTCOME_DONE;
        } else if (recovery->is_foreign) {
            outcome = OUTCOME_FOREIGN;
        } else {
            (void)report_error("%s: %s", file->path, recovery->error);
        }
    }
    buf_release(content);
    return outcome;
}

static size_t count_batch(const struct catalog_files *segments, size_t first)
{
    size_t count = 0;
    for (uint64_t bytes = 0;
         first + count < segments->count && count < BATCH_FILES_MAX && bytes < BATCH_BYTES_MAX;) {
        bytes += segments->all[first + count++]->bytes;
    }
    return count;
}

enum outcome reader_replay(struct archive_reader *reader, struct recovery *recovery,
                           const struct catalog_file **out_segment)
{
    struct tl_fault fault;
    if (store_check_library(&fault) != TL_OK) {
        reader->is_misused = !report_error("%s", fault.reason);
        return OUTCOME_FAILED;
    }
    recovery->dir = reader->dir;
    recovery->target = reader->plan.last->manifest->span;
    /* Even at a restore point, this file needs journals for the comparison with survivors. */
    if (reader->target.has_all_entries) recovery->target.time_ms = 0;

    struct decoder decoder;
    enum outcome outcome = open_backup(reader, &decoder);
    if (outcome != OUTCOME_DONE) return outcome;
    if (!decoder_close(&decoder, recovery_load(recovery, decoder.stream) ? NULL : recovery->error))
        return OUTCOME_FAILED;

    const struct catalog_files *segments = &reader->plan.segments;
    for (size_t i = 0, fetched_count = 0; i < segments->count && outcome == OUTCOME_DONE; i++) {
        if (i == fetched_count) {
            fetched_count += count_batch(segments, i);
            outcome = fetch(reader, segments->all + i, fetched_count - i);
        }
        if (out_segment != NULL) *out_segment = segments->all[i];
        if (outcome == OUTCOME_DONE) outcome = apply_segment(reader, recovery, segments->all[i]);
    }
    return outcome;
}
