/* source.c - the table of the kinds of sources, and the operations that they share. */

#include "source.h"

#include <errno.h>
#include <limits.h>
#include <unistd.h>

/* A kind has either `save` or `fetch`. */
static const struct {
    const char *description;
    int (*save)(struct cli *cli, struct source *source, struct backup_output *output);
    int (*fetch)(struct cli *cli, struct source *source);
} kinds[SOURCE_KINDS_COUNT] = {
    [SOURCE_FILE] = {"a backup file", .fetch = source_file_fetch},
    [SOURCE_DIR] = {"--dir DIR", .save = source_dir_save},
    [SOURCE_ARCHIVE] = {"--archive", .fetch = source_archive_fetch},
    [SOURCE_ETCD] = {"--etcd URL", .save = source_etcd_save},
    [SOURCE_CLUSTER] = {"the running cluster", .save = source_cluster_save},
};

const char *source_describe(enum source_kind kind)
{
    return kinds[kind].description;
}

/* ---- the sources of a command ---- */

static void add_source(struct sources *sources, enum source_kind kind, const char *name)
{
    TL_ASSERT(sources->count < SOURCES_MAX);
    sources->all[sources->count++] = (struct source){.kind = kind, .name = name};
}

bool sources_collect(const struct cli *cli, int files_count, struct sources *out_sources)
{
    const struct cli_sources *options = &cli->options->sources;
    uint32_t count = (uint32_t)files_count + options->dirs_count + options->has_archive +
                     (options->etcd_url != NULL);
    out_sources->count = 0;
    if (count > SOURCES_MAX) return false;

    for (int i = 0; i < files_count; i++) add_source(out_sources, SOURCE_FILE, cli->args[i]);
    for (uint32_t i = 0; i < options->dirs_count; i++)
        add_source(out_sources, SOURCE_DIR, options->dirs[i]);
    if (options->has_archive) add_source(out_sources, SOURCE_ARCHIVE, "the archive");
    if (options->etcd_url != NULL) add_source(out_sources, SOURCE_ETCD, options->etcd_url);
    if (count == 0) add_source(out_sources, SOURCE_CLUSTER, "the cluster");
    return true;
}

void sources_clear(struct sources *sources)
{
    for (uint32_t i = 0; i < sources->count; i++) {
        if (sources->all[i].in != NULL) (void)fclose(sources->all[i].in); /* It was only read. */
    }
    sources->count = 0;
}

/* ---- saving ---- */

/* Copies the chunks of a backup that has no losses, and thereby checks them. */
static bool copy_backup(struct backup_input *input, struct backup_output *output)
{
    const struct backup_summary *summary = backup_reader_summary(input->reader);
    if (summary->head.is_partial) return report_error("%s is a partial backup", input->name);
    backup_output_begin(output, summary->head);
    for (raft_group group = 0; group < BACKUP_GROUPS_MAX && summary->head.has_journals; group++) {
        const struct buf *journal = summary->journals[group];
        if (journal != NULL)
            backup_writer_set_journal(output->writer, group, buf_copy(buf_bytes(journal)));
    }

    for (struct bytes chunk; backup_reader_next_chunk(input->reader, &chunk) == TL_OK;) {
        if (chunk.count == 0) return true;
        if (!backup_output_add_local(output, chunk)) return false;
    }
    progress_clear(&output->progress);
    return report_error("%s: %s", input->name, summary->reason);
}

int source_save(struct cli *cli, struct source *source, struct backup_output *output)
{
    if (kinds[source->kind].save == NULL) {
        struct backup_input input;
        int code = source_open(cli, source, &input);
        if (code == TRILITH_OK && !copy_backup(&input, output)) code = TRILITH_ERROR;
        backup_input_close(&input);
        return code;
    }

    /* The source has to delete its snapshots on the nodes, or its temporary tables. */
    cli_postpone_signals();
    int code = kinds[source->kind].save(cli, source, output);
    if (cli_is_interrupted()) progress_clear(&output->progress);
    cli_raise_postponed();
    return cli_is_interrupted() ? TRILITH_ERROR : code;
}

/* ---- opening ---- */

bool source_create_temporary(struct source *source)
{
    source->in = output_file_create_unnamed();
    source->start = 0;
    return source->in != NULL ||
           report_error("no file can be created in %s: %s; name another directory with --temp-dir",
                        output_file_temp_dir(), strerror(errno));
}

static int save_temporary(struct cli *cli, struct source *source)
{
    if (!source_create_temporary(source)) return TRILITH_ERROR;
    char name[PATH_MAX + 64];
    (void)snprintf(name, sizeof name, "a temporary file in %s (--temp-dir)",
                   output_file_temp_dir());
    struct backup_output output = {.file = {.out = source->in, .verb = report_verb(), .path = name},
                                   .is_temporary = true};
    int code = source_save(cli, source, &output);
    if (code == TRILITH_OK && !backup_output_commit(&output)) code = TRILITH_ERROR;
    backup_output_clear(&output);

    /* Another source would fill the gap with older data, which the user has to ask for. */
    if (code != TRILITH_OK || !source->is_partial || cli->options->sources.is_salvaging)
        return code;
    (void)report_error("%s cannot be read completely", source->name);
    return TRILITH_ERROR;
}

int source_fetch(struct cli *cli, struct source *source)
{
    if (source->in != NULL) return TRILITH_OK;
    if (kinds[source->kind].fetch == NULL) return save_temporary(cli, source);
    return kinds[source->kind].fetch(cli, source);
}

int source_open(struct cli *cli, struct source *source, struct backup_input *out_input)
{
    *out_input = (struct backup_input){};
    int code = source_fetch(cli, source);
    if (code != TRILITH_OK) return code;

    /* The input gets a stream of its own, which shares only the position. */
    if (source->start >= 0) (void)lseek(fileno(source->in), source->start, SEEK_SET);
    if (!backup_input_open(out_input, report_verb(), source->name, fileno(source->in),
                           source->is_verified))
        return TRILITH_ERROR;
    source->is_secured |= backup_reader_summary(out_input->reader)->is_secured;
    return TRILITH_OK;
}
