/* upload.c - stores a backup or a segment with its manifest; see writer.h.
 *
 *   producer | zstd | verification | age | checksum | destination
 *
 * The verification decompresses and parses a copy of the stream, because the machine cannot decrypt
 * the stored file. No step needs a temporary file.
 */

#include <jansson.h>
#include <unistd.h>

#include "../archive/checksum.h"
#include "../common/report.h"
#include "writer.h"

#define DISCARD_STALL_MS 10000u
#define DISCARD_ENDING_MS 5000u /* the time after a signal; half of what `docker stop` allows */

/* The memory that an upload shares with its stages. */
struct findings {
    bool is_backup;
    struct log_span span;
    uint64_t fixed_ms; /* when the first data of a backup arrived, on the monotonic clock */
    struct checksum sent, stored;
};

/* ---- the verification ---- */

static bool describe_backup(struct findings *findings)
{
    struct backup_reader *reader = backup_reader_create(stdin);
    const struct backup_summary *summary = backup_reader_summary(reader);
    enum tl_err err = backup_reader_begin(reader);
    for (struct bytes chunk = {.count = 1}; err == TL_OK && chunk.count > 0;) {
        err = backup_reader_next_chunk(reader, &chunk);
        /* All data groups form a consistent cut, which precedes their first chunk. */
        if (findings->fixed_ms == 0 && summary->states[1].index != 0)
            findings->fixed_ms = clock_monotonic_ms();
    }

    struct log_span *span = &findings->span;
    span->cluster_id = summary->head.cluster_id;
    span->groups_count = 1 + summary->head.data_groups_count;
    for (raft_group group = 0; group < span->groups_count && err == TL_OK; group++) {
        span->to[group] = summary->states[group].index;
        span->fingerprints[group] = segment_fingerprint(summary->states[group].chain_hash);
        if (group > 0) span->revision += summary->states[group].revision;
    }
    bool is_intact = err == TL_OK || report_error("the backup is invalid: %s", summary->reason);
    backup_reader_destroy(reader);
    return is_intact;
}

static bool describe_segment(struct findings *findings)
{
    struct segment segment;
    struct buf *content;
    const char *defect = segment_read(stdin, &segment, &content);
    if (defect == NULL && getchar() != EOF) defect = "more data follows the segment";
    findings->span = segment.span;
    buf_release(content);
    return defect == NULL || report_error("the segment is invalid: %s", defect);
}

static int describe(void *context)
{
    struct findings *findings = context;
    bool is_intact = findings->is_backup ? describe_backup(findings) : describe_segment(findings);
    return is_intact ? TRILITH_OK : TRILITH_ERROR;
}

static void pass_block(void *context, struct bytes block)
{
    /* After a failed write, the description fails too. */
    (void)fwrite(block.data, block.count, 1, context);
}

static int verify_stream(void *context)
{
    struct pipeline pipeline = {{{.words = {"zstd", "-dq"}}, {.run = describe, .context = context}},
                                .count = 2};
    FILE *copy = pipeline_open(&pipeline, true);
    if (copy == NULL) return TRILITH_ERROR;
    bool is_copied = stage_copy(STDIN_FILENO, STDOUT_FILENO, pass_block, copy);
    is_copied &= fclose(copy) == 0;
    return pipeline_wait(&pipeline) == 0 && is_copied ? TRILITH_OK : TRILITH_ERROR;
}

/* ---- storing ---- */

static void maybe_add_encryption(struct pipeline *pipeline, const struct settings *settings)
{
    static_assert(2 + 2 * SETTINGS_RECIPIENTS_MAX <= STAGE_WORDS_MAX, "all recipients fit");
    struct stage stage = {.words = {"age"}};
    for (uint32_t i = 0; i < settings->recipients_count; i++) {
        stage.words[1 + 2 * i] = "--recipient";
        stage.words[2 + 2 * i] = settings->recipients[i];
    }
    if (settings->recipients_count > 0) pipeline_add(pipeline, stage);
}

static bool transfer(struct writer *writer, struct pipeline *pipeline)
{
    if (pipeline_run(pipeline, &writer->destination.supervisor, "the upload", NULL, 0) == 0)
        return true;
    if (!writer->is_ended) (void)report_error("the upload has failed");
    return false;
}

/* Stores the output of the stages, and compares the stored file with that output. */
static bool store(struct writer *writer, struct pipeline *pipeline, const char *path,
                  struct findings *findings)
{
    pipeline_add(pipeline, checksum_stage(&findings->sent));
    pipeline_add(pipeline, destination_writer(&writer->destination, path));
    if (!transfer(writer, pipeline)) return false;

    struct pipeline reading = {
        {destination_reader(&writer->destination, path), checksum_stage(&findings->stored)},
        .count = 2};
    return transfer(writer, &reading) &&
           (strcmp(findings->sent.sha256, findings->stored.sha256) == 0 ||
            report_error("the stored file %s differs from the data that was sent", path));
}

static bool store_manifest(struct writer *writer, const struct upload *upload,
                           struct findings *findings)
{
    struct manifest manifest = {.bytes = findings->sent.bytes, .span = findings->span};
    if (!store_id_equal(&manifest.span.cluster_id, &writer->source.cluster_id))
        return report_error("the endpoints lead to another cluster");
    memcpy(manifest.name, upload->path, sizeof manifest.name);
    manifest.recipients = writer->settings->recipients_hash;
    memcpy(manifest.sha256, findings->sent.sha256, sizeof manifest.sha256);
    memcpy(manifest.host, writer->host, sizeof manifest.host);
    struct strbuf file = {};
    manifest_encode(&manifest, &writer->settings->keys, &file);

    char path[FILE_PATH_BYTES + sizeof MANIFEST_SUFFIX];
    (void)snprintf(path, sizeof path, "%s" MANIFEST_SUFFIX, upload->path);
    struct bytes content = strbuf_bytes(&file);
    struct pipeline pipeline = {{stage_of_bytes(&content)}, .count = 1};
    bool is_stored = store(writer, &pipeline, path, findings);
    strbuf_clear(&file);
    return is_stored;
}

static void choose_path(const struct writer *writer, struct upload *upload)
{
    upload->name.id = writer_random_id();
    upload->name.is_encrypted = writer->settings->recipients_count > 0;
    upload->name.is_signed = writer->settings->keys.signing != NULL;
    char day[FOLDER_NAME_BYTES] = "", name[FILE_NAME_BYTES];
    if (upload->name.kind != FILE_BACKUP) day_name_format(&upload->day, day);
    file_name_format(&upload->name, name);
    (void)snprintf(upload->path, sizeof upload->path, "%s%s%s", writer->catalog.folder, day, name);
}

/* Ends a discard that is still running long after a signal. The context is its deadline, or 0. */
static bool on_discard_tick(void *context)
{
    uint64_t *deadline_ms = context;
    if (!pipeline_is_interrupted()) return true;
    if (*deadline_ms == 0) *deadline_ms = clock_monotonic_ms() + DISCARD_ENDING_MS;
    return clock_monotonic_ms() < *deadline_ms ||
           report_error("the incomplete file is left for the next run to delete");
}

static void discard(const struct writer *writer, const struct upload *upload)
{
    if (writer->settings->is_append_only) return;
    /* This also runs after a signal or the loss of the claim. The next run removes what remains. */
    struct destination destination = writer->destination;
    uint64_t deadline_ms = 0;
    destination.supervisor = (struct supervisor){
        .stall_ms = DISCARD_STALL_MS, .on_tick = on_discard_tick, .context = &deadline_ms};
    struct strbuf paths = {};
    strbuf_printf(&paths, "%s" MANIFEST_SUFFIX "\n%s\n", upload->path, upload->path);
    (void)destination_remove(&destination, strbuf_bytes(&paths));
    strbuf_clear(&paths);
}

static void print_json(const struct writer *writer, const struct upload *upload)
{
    json_t *root = json_pack("{s:s+,s:I}", "stored", writer->destination.base, upload->path,
                             "bytes", (json_int_t)upload->bytes);
    cli_print_json_line(root);
    (void)fflush(stdout);
    json_decref(root);
}

bool writer_upload(struct writer *writer, struct upload *upload)
{
    if (settings_have_changed(writer->settings) && !writer_confirm(writer)) return false;
    choose_path(writer, upload);
    struct findings *findings = shared_create(sizeof *findings);
    findings->is_backup = upload->name.kind == FILE_BACKUP;
    /* Segments get the fastest level, because they are compressed beside a node all the time. */
    struct pipeline pipeline = {{upload->producer,
                                 {.words = {"zstd", "-q", findings->is_backup ? NULL : "-1"}},
                                 {.run = verify_stream, .context = findings}},
                                .count = 3};
    maybe_add_encryption(&pipeline, writer->settings);

    uint64_t begun_ms = clock_monotonic_ms();
    bool is_stored = store(writer, &pipeline, upload->path, findings) && writer_confirm(writer);
    if (is_stored && findings->is_backup)
        findings->span.time_ms = upload->name.time_ms + (findings->fixed_ms - begun_ms);
    upload->bytes = findings->sent.bytes;

    /* Another archiver may continue a segment as soon as that has its manifest. After a stall, the
     * takeover is more urgent than the space. */
    bool can_discard =
        findings->is_backup || (!is_stored && !writer->destination.supervisor.has_stalled);
    is_stored = is_stored && store_manifest(writer, upload, findings);
    if (!is_stored && can_discard) discard(writer, upload);
    if (is_stored && writer->cli.format == CLI_FORMAT_JSON) print_json(writer, upload);
    shared_destroy(findings, sizeof *findings);
    return is_stored;
}

bool upload_check_programs(const struct settings *settings)
{
    struct pipeline pipeline = {{{.words = {"zstd", "-q", "-1"}}}, .count = 1};
    maybe_add_encryption(&pipeline, settings);
    struct supervisor supervisor = {.stall_ms = 1000u * settings->stall_s};
    return pipeline_run(&pipeline, &supervisor, "the check of zstd and age", NULL, 0) == 0 ||
           report_error("backups cannot be compressed%s",
                        settings->recipients_count > 0 ? " and encrypted for BACKUP_RECIPIENTS"
                                                       : "");
}

static bool store_empty(struct writer *writer, const char *path)
{
    struct bytes nothing = bytes_of("");
    struct pipeline pipeline = {
        {stage_of_bytes(&nothing), destination_writer(&writer->destination, path)}, .count = 2};
    return transfer(writer, &pipeline);
}

bool writer_probe(struct writer *writer)
{
    if (writer->settings->is_append_only) return true;
    struct upload upload = {.name.kind = FILE_BACKUP};
    choose_path(writer, &upload);
    bool is_stored = store_empty(writer, upload.path);
    discard(writer, &upload);
    return is_stored;
}

bool writer_mark_tenure(struct writer *writer)
{
    uint64_t id = writer_random_id();
    char path[FILE_PATH_BYTES];
    tenure_name_format(id, stpcpy(path, writer->catalog.folder));
    writer->catalog.writers_sum += id;
    return store_empty(writer, path);
}
