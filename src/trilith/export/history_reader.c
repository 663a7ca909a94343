/* history_reader.c - see history_reader.h. */

#include "history_reader.h"

#include <inttypes.h>
#include <jansson.h>
#include <stdlib.h>

#include "../common/report.h"
#include "../cluster/cluster.h"

/* A busy node drops its oldest changes while they are requested. Each further attempt therefore
 * leaves out a larger share of the history. */
static const uint32_t margins_percent[] = {0, 2, 6, 15, 30, 50, 75, 95};

struct pass {
    struct history_reader *reader;
    struct position present; /* the end of the pass; without parts before the first line */
    bool is_malformed;
};

/* Passes the events of a line to the reader's callback. Returns false if they are malformed. */
static bool pass_events(const struct history_reader *reader, const struct trilith_watch_line *line)
{
    json_t *root = json_loadb(line->json, line->json_bytes, JSON_ALLOW_NUL, NULL);
    const json_t *events = json_object_get(root, "events");
    struct cli_bytes key = cli_decode(json_array_get(events, 0), "key", "key_encoding");
    bool is_valid = key.data != NULL;
    if (is_valid) {
        raft_group tablet = tablet_of_key(bytes_make(key.data, key.count));
        reader->on_events(reader->context, reader->reached.parts_count > 1 ? tablet - 1 : 0,
                          events);
    }
    free(key.data);
    json_decref(root);
    return is_valid;
}

static bool is_complete(const struct pass *pass)
{
    for (uint32_t i = 0; i < pass->present.parts_count; i++) {
        if (pass->reader->reached.revisions[i] < pass->present.revisions[i]) return false;
    }
    return true;
}

static bool on_line(void *context, const struct trilith_watch_line *line)
{
    struct pass *pass = context;
    if (pass->present.parts_count == 0) {
        pass->is_malformed = !position_parse(line->position, &pass->present);
        return false;
    }
    pass->is_malformed = !position_parse(line->position, &pass->reader->reached) ||
                         (line->has_events && !pass_events(pass->reader, line));
    return !pass->is_malformed && !is_complete(pass);
}

/* Runs a watch until on_line() ends it, and returns an exit code. The error `compacted` is not
 * printed, but sets *out_is_compacted. */
static int watch(struct pass *pass, const char *since, bool *out_is_compacted)
{
    const struct cli *cli = pass->reader->cli;
    const struct trilith_watch_options options = {.key = pass->reader->key.data,
                                                  .key_bytes = pass->reader->key.count,
                                                  .range = cli_range(cli),
                                                  .since = since,
                                                  .has_previous = true,
                                                  .on_line = on_line,
                                                  .context = pass};
    struct trilith_response response;
    enum trilith_status status = trilith_watch(cli->client, &options, &response);

    *out_is_compacted =
        status != TRILITH_OK && (strcmp(response.code, "compacted") == 0 ||
                                 strcmp(response.code, TRILITH_CODE_PARTLY_COMPACTED) == 0);
    if (status != TRILITH_OK && !*out_is_compacted)
        (void)cli_report(&response, TRILITH_ERROR, "history");
    trilith_response_clear(&response);

    if (pass->is_malformed) (void)report_error("the response is malformed");
    bool is_stopped = cli->is_stopped != NULL && cli->is_stopped(NULL);
    return pass->is_malformed || is_stopped ? TRILITH_ERROR : (int)status;
}

/* Returns the first revision in the longest history of a group, or 0 if no member reports any. */
static uint64_t find_first(const struct cli_survey *survey, raft_group group)
{
    uint64_t lowest = 0;
    for (size_t i = 0; i < survey->members_count; i++) {
        const json_t *replica = document_find_group(survey->members[i].status, group);
        uint64_t first = cli_json_number(replica, "history_first");
        if (first != 0 && (lowest == 0 || first < lowest)) lowest = first;
    }
    return lowest;
}

/* Returns the revision of a group's last purge, or 0. */
static uint64_t find_purged(const struct cli_survey *survey, raft_group group)
{
    uint64_t highest = 0;
    for (size_t i = 0; i < survey->members_count; i++) {
        const json_t *replica = document_find_group(survey->members[i].status, group);
        highest = TL_MAX(highest, cli_json_number(replica, "purged_revision"));
    }
    return highest;
}

/* Advances the reader past the revisions that the members have dropped, and past the margin. A pass
 * with a margin follows a failure, which a purge may have caused, so it also begins after the
 * purges. Returns an exit code. */
static int skip_dropped(struct pass *pass, const struct cli_survey *survey, uint32_t margin_percent)
{
    struct history_reader *reader = pass->reader;
    bool is_sharded = document_is_sharded(survey->cluster);
    uint64_t initial = is_sharded ? 0 : 1; /* the revision of a new group */
    struct position start = pass->present;
    for (uint32_t i = 0; i < start.parts_count; i++) {
        raft_group group =
            is_sharded && reader->key.data != NULL ? tablet_of_key(reader->key) : i + 1;
        uint64_t first = find_first(survey, group);
        if (first == 0) {
            return report_exit(TRILITH_UNAVAILABLE,
                               "no replica of group %" PRIu32
                               " can be reached; add a node that has one to the endpoints",
                               group);
        }

        uint64_t oldest = TL_MIN(first - 1, start.revisions[i]);
        oldest += (start.revisions[i] - oldest) * margin_percent / 100;
        if (margin_percent > 0)
            oldest = TL_MAX(oldest, TL_MIN(find_purged(survey, group), start.revisions[i]));
        start.revisions[i] = TL_MAX(oldest, reader->reached.revisions[i]);
        if (oldest <= reader->reached.revisions[i]) continue;
        reader->oldest[i] = oldest;
        if (oldest > initial) reader->trimmed |= 1u << i;
    }
    reader->reached = start;
    return TRILITH_OK;
}

static int run_pass(struct history_reader *reader, uint32_t margin_percent, bool *out_is_compacted)
{
    struct pass pass = {.reader = reader};
    /* Unlike a checkpoint, the first line of a watch delays no writes. */
    int code = watch(&pass, NULL, out_is_compacted);
    if (code != TRILITH_OK) return code;

    struct cli_survey survey;
    code = cli_survey_begin(reader->cli, "history", &survey);
    if (code == TRILITH_OK) code = skip_dropped(&pass, &survey, margin_percent);
    cli_survey_end(&survey);
    if (code != TRILITH_OK) return code;

    /* Beyond a key's last event, only the next progress line would show that nothing follows. */
    if (reader->last_revision != 0)
        pass.present.revisions[0] = TL_MIN(pass.present.revisions[0], reader->last_revision);

    struct strbuf since = {};
    code = watch(&pass, position_format(&reader->reached, &since), out_is_compacted);
    strbuf_clear(&since);
    return code;
}

int history_reader_run(struct history_reader *reader)
{
    for (size_t i = 0; i < TL_COUNT_OF(margins_percent); i++) {
        bool is_compacted;
        int code = run_pass(reader, margins_percent[i], &is_compacted);
        if (!is_compacted) return code;
    }
    return report_exit(TRILITH_ERROR,
                       "the history is too short: the nodes have dropped the changes or their "
                       "previous values before they could be read; use a backup");
}
