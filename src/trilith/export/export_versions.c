/* export_versions.c - see export_versions.h. */

#include "export_versions.h"

#include <jansson.h>

#include "../cluster/cluster.h"
#include "../versions/past_values.h"
#include "export_file.h"
#include "trilith/base/progress.h"

static int export_keys(struct export_file *file, const struct past_state *state)
{
    struct progress progress = progress_begin(0, "export");
    [[gnu::cleanup(past_values_clear)]] struct past_values values = {.state = state};
    int code = TRILITH_OK;
    for (uint32_t i = 0; i < state->keys_count && code == TRILITH_OK; i++) {
        if (state->keys[i].choice.verdict != PAST_PRESENT) continue;
        struct trilith_item item;
        code = past_values_read(&values, bytes_make(state->keys[i].key, state->keys[i].key_bytes),
                                &item);
        if (code == TRILITH_OK && !export_file_add(file, &item)) code = TRILITH_ERROR;
        /* A bar would be mixed with lines that go to the same terminal. */
        if (!file->output.is_stream) (void)progress_draw(&progress, i, state->keys_count);
    }
    progress_clear(&progress);
    return code;
}

/* Asks for the id of the cluster, and returns an exit code. */
static int identify_cluster(struct cli *cli, char out_id[CLI_ID_BYTES])
{
    struct trilith_response response;
    enum trilith_status status;
    json_t *cluster = cli_get_json(cli->client, "/v1/cluster", &response, &status);
    int code = cluster != NULL
                   ? cli_check_cluster(cli, "export", trilith_client_endpoint(cli->client), cluster)
                   : cli_report(&response, status, "export");
    trilith_response_clear(&response);
    json_decref(cluster);
    memcpy(out_id, cli->identity.cluster_id, CLI_ID_BYTES);
    return code;
}

int export_versions(struct cli *cli, const char *path)
{
    struct export_file file = {.cli = cli, .tablets_count = 1};
    if (!output_file_open(&file.output, "export", path)) return TRILITH_ERROR;

    const struct trilith_range range = cli_range(cli);
    struct past_state state = {};
    int code = file.output.is_stream ? TRILITH_OK : identify_cluster(cli, file.cluster_id);
    if (code == TRILITH_OK)
        code = past_state_read(cli, &range, past_point_of_options(cli->options), &state);
    if (code == TRILITH_OK) code = past_state_check(&state);
    if (code == TRILITH_OK) code = export_keys(&file, &state);
    if (code == TRILITH_OK) code = past_state_confirm(&state);
    past_state_clear(&state);
    return export_file_end(&file, code);
}
