/* restore.c - the verb restore: chooses the snapshots, and sends their rows to a new cluster.
 *
 *   verify the files -> begin -> rows, in parallel -> seal each data group -> tokens -> end
 *
 * A pipe is verified while its rows are sent. In both cases no group is sealed before the last byte
 * of the input has been checked, so clients never see the data of a damaged backup. Every request
 * is idempotent, and is repeated on any endpoint until the timeout.
 *
 * With a pipe, the restore begins only after group 0, which comes first and shows whether the data
 * was secured. A refusal for that reason thus leaves the cluster unchanged.
 */

#include "restore.h"

#include <stdlib.h>

#include "trilith/base/alloc.h"

static bool restore_cluster(struct restore *restore)
{
    if (cli_check_endpoints(restore->cli, "restore") != TRILITH_OK) return false;
    struct trilith_client *client = restore->client = restore_create_client(restore->cli);
    bool is_pipe = !restore->inputs[0].is_file;
    bool is_done = restore_check_leases(restore, client) &&
                   (is_pipe || restore_maybe_begin(restore)) && restore_send_rows(restore) &&
                   restore_seal_and_end(restore, client);
    trilith_client_destroy(TL_TAKE(&restore->client));
    if (restore->targets_count > 0 && !is_done) {
        (void)report_error("the restore is incomplete; repeat it with the same backup or an intact "
                           "copy of it, or empty the new cluster to restore another one");
    }
    return is_done;
}

/* Opens an input for each source, and returns an exit code. */
static int open_inputs(struct restore *restore, struct sources *sources)
{
    restore->inputs = xcalloc(sources->count, sizeof *restore->inputs);
    bool is_cluster_checked = false;
    for (uint32_t i = 0; i < sources->count; i++) {
        /* A download or a replay may take long, and should not be in vain. */
        struct source *source = &sources->all[i];
        if (source->kind != SOURCE_FILE && !is_cluster_checked) {
            is_cluster_checked = restore_check_cluster(restore->cli);
            if (!is_cluster_checked) return TRILITH_ERROR;
        }

        int code = source_open(restore->cli, source, &restore->inputs[restore->inputs_count++]);
        if (code != TRILITH_OK) return code;
        if (!restore_check_input(restore, sources->count == 1)) return TRILITH_ERROR;
        restore->is_secured |= source->is_secured;
    }
    return TRILITH_OK;
}

int restore_sources(struct cli *cli, struct sources *sources)
{
    struct restore restore = {.cli = cli, .older_keys = json_array()};
    int code = open_inputs(&restore, sources);
    bool is_ok = code == TRILITH_OK && restore_check_complete(&restore) &&
                 restore_verify_and_choose(&restore) && restore_check_cut(&restore) &&
                 restore_cluster(&restore);

    if (is_ok) {
        restore_await_members(cli);
        restore_print_summary(&restore);
    }

    for (uint32_t i = 0; i < restore.inputs_count; i++) backup_input_close(&restore.inputs[i]);
    free(restore.inputs);
    backup_tokens_clear(&restore.tokens);
    restore_intents_clear(&restore.intents);
    for (uint32_t i = 0; i < TABLETS_COUNT; i++) buf_release(restore.rule_values[i]);
    backup_merge_deinit(&restore.merge);
    cut_clear(&restore.cut);
    json_decref(restore.older_keys);
    strbuf_clear(&restore.needed_leases);
    strbuf_clear(&restore.sent_leases);
    return is_ok || code != TRILITH_OK ? code : TRILITH_ERROR;
}

int cli_restore(struct cli *cli)
{
    struct sources sources;
    (void)sources_collect(cli, cli->args_count, &sources);
    int code = restore_sources(cli, &sources);
    sources_clear(&sources);
    return code;
}
