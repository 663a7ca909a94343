/* key_history.c - see key_history.h. */

#include "key_history.h"

#include <inttypes.h>
#include <jansson.h>

#include "indexes.h"
#include "rules.h"
#include "trilith/base/alloc.h"
#include "trilith/base/utf8.h"

/* The characters that need no quotes in sh. */
#define WORD_CHARACTERS "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789/._-:@+,"

int key_history_read(const struct cli *cli, struct bytes key, struct key_history *out_history)
{
    *out_history = (struct key_history){.cli = cli};
    struct trilith_response *response = &out_history->response;
    enum trilith_status status = index_read(cli, key, response, &out_history->index);
    if (out_history->index != NULL)
        out_history->counters = xcalloc(out_history->index->versions_count, sizeof(uint64_t));
    if (status == TRILITH_OK || revision_lacks_index(response)) return TRILITH_OK;
    return cli_report(response, status, "history");
}

void key_history_clear(struct key_history *history)
{
    trilith_response_clear(&history->response);
    free(history->counters);
}

bool key_history_lacks(const struct key_history *history, uint64_t revision)
{
    const struct trilith_version_index *index = history->index;
    return revision < index->first_revision && index->purged_us == 0 &&
           index->versions[index->versions_count - 1].revision == index->first_revision;
}

void key_history_learn(struct key_history *history, uint64_t revision, uint64_t counter)
{
    for (size_t i = 0; i < history->index->versions_count; i++) {
        if (history->index->versions[i].revision == revision) history->counters[i] = counter;
    }
}

/* ---- output ---- */

/* Prints a version as JSON, with all fields that a version of the short history has. `value` is
 * NULL if there is no value. */
static void print_line(const struct key_history *history, size_t i,
                       const struct trilith_response *value)
{
    const struct trilith_version *version = &history->index->versions[i];
    const char *cluster = history->response.cluster;
    json_t *line = json_object();
    cli_json_put(
        line, "position",
        json_sprintf("%" PRIu64 "%s%s", version->revision, cluster[0] != '\0' ? "@" : "", cluster));
    version_add_fields(line, version);
    if (history->counters[i] != 0)
        cli_json_put(line, "version", json_integer((json_int_t)history->counters[i]));
    if (value != NULL) {
        cli_json_put(line, "encoding", json_string("utf-8"));
        cli_encode(line, "value", "encoding", value->body, value->body_bytes);
        cli_json_put(line, "content_type", json_string(value->content_type));
    }
    cli_print_json_line(line);
    json_decref(line);
}

static void add_row(struct cli_table *table, const struct trilith_version *version,
                    const struct trilith_response *value)
{
    uint32_t row = cli_table_next_row(table);
    version_set_cells(table, row, version);
    if (value != NULL) {
        const struct cli_bytes decoded = {
            value->body, value->body_bytes,
            utf8_is_valid(bytes_make(value->body, value->body_bytes))};
        cli_table_set_decoded(table, row, 4, &decoded);
    } else if (version_is_present(version)) {
        cli_table_set(table, row, 4, "%s", version->is_purged ? "(purged)" : "(no longer kept)");
    }
}

/* Reads the value of a version, and prints both or adds them to the table. Returns an exit code. */
static int list_version(const struct key_history *history, size_t i, struct cli_table *table)
{
    const struct trilith_version_index *index = history->index;
    const struct trilith_version *version = &index->versions[i];
    struct trilith_response response = {.http_status = 0};
    enum trilith_status status = TRILITH_NOT_FOUND;
    if (revision_explain(version) == NULL) {
        status = trilith_get_version(history->cli->client, index->key, index->key_bytes,
                                     version->revision, &response);
    }

    /* A later write may have displaced the value since the index was read. */
    const struct trilith_response *value = status == TRILITH_OK ? &response : NULL;
    int code = TRILITH_OK;
    if (value == NULL && status != TRILITH_NOT_FOUND && response.http_status != 410) {
        code = cli_report(&response, status, "history");
    } else if (history->cli->format == CLI_FORMAT_JSON) {
        print_line(history, i, value);
    } else {
        add_row(table, version, value);
    }
    trilith_response_clear(&response);
    return code;
}

/* Prints the command that undoes the last change, if the version before that can be reverted to. */
static void suggest_revert(const struct trilith_version_index *index)
{
    if (index->versions_count < 2) return;
    const struct trilith_version *newest = &index->versions[0], *before = &index->versions[1];
    if (revision_explain(before) != NULL || before->has_expiry) return;

    bool is_word = index->key[0] != '-' && strspn(index->key, WORD_CHARACTERS) == index->key_bytes;
    (void)fprintf(stderr,
                  "To undo the last change: trilith versions revert %s --revision %" PRIu64
                  " --if-match %" PRIu64 "\n",
                  is_word ? index->key : "KEY", before->revision,
                  version_is_present(newest) ? newest->revision : 0);
}

int key_history_print(const struct key_history *history)
{
    static const char *const heads[] = {"REVISION", "TIME", "AUTHOR", "CHANGE", "VALUE"};
    static struct cli_table table;
    cli_table_begin(&table, heads, TL_COUNT_OF(heads));
    const struct trilith_version_index *index = history->index;
    for (size_t i = index->versions_count; i-- > 0;) {
        int code = list_version(history, i, &table);
        if (code != TRILITH_OK) return code;
    }
    if (history->cli->format == CLI_FORMAT_JSON) return TRILITH_OK;

    cli_table_print(&table);
    (void)fflush(stdout); /* main() checks standard output at the end. */
    if (index->purged_us != 0) {
        const struct key_text author =
            key_text_of(bytes_of(index->purged_by != NULL ? index->purged_by : ""));
        (void)fprintf(
            stderr, "The last purge was at %s%s%s.\n", version_time_text(index->purged_us).text,
            index->purged_by != NULL ? ", by " : "", index->purged_by != NULL ? author.text : "");
    }
    if (history->cli->format == CLI_FORMAT_TABLE) suggest_revert(index);
    return TRILITH_OK;
}

void key_history_suggest_rule(const struct cli *cli, struct bytes key)
{
    struct rules rules = {.count = 0};
    if (cli->format != CLI_FORMAT_JSON && rules_try_read(cli, key, &rules) &&
        rules_find_covering(&rules, key) == NULL) {
        rules_suggest();
    }
    rules_clear(&rules);
}
