/* key_history.c - see key_history.h. */

#include "key_history.h"

#include <inttypes.h>
#include <jansson.h>

#include "../common/records.h"
#include "difference.h"
#include "indexes.h"
#include "past_select.h"
#include "rules.h"
#include "trilith/base/alloc.h"
#include "trilith/base/utf8.h"

int key_history_read(const struct cli *cli, struct bytes key, struct key_history *out_history)
{
    *out_history = (struct key_history){.cli = cli};
    struct trilith_response *response = &out_history->response;
    enum trilith_status status = index_read(cli, key, response, &out_history->index);
    if (out_history->index != NULL) {
        out_history->counters = xcalloc(out_history->index->versions_count, sizeof(uint64_t));
        /* The versions are complete without their releases. */
        [[gnu::cleanup(trilith_response_clear)]] struct trilith_response ignored;
        (void)releases_read(cli, key, &out_history->releases, &ignored);
    }
    if (status == TRILITH_OK || revision_lacks_index(response)) return TRILITH_OK;
    return cli_report(response, status, "history");
}

void key_history_clear(struct key_history *history)
{
    trilith_response_clear(&history->response);
    releases_clear(&history->releases);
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

static struct bytes key_of(const struct key_history *history)
{
    return bytes_make(history->index->key, history->index->key_bytes);
}

/* Returns a version as JSON, with all fields that a version of the short history has. `value` is
 * NULL if there is no value. */
static json_t *make_row(const struct key_history *history, size_t i,
                        const struct trilith_response *value)
{
    const struct trilith_version *version = &history->index->versions[i];
    const char *cluster = history->response.cluster;
    json_t *line = json_object();
    if (!version->is_purged) {
        cli_json_put(line, "position",
                     json_sprintf("%" PRIu64 "%s%s", version->revision,
                                  cluster[0] != '\0' ? "@" : "", cluster));
    }
    version_add_fields(line, version);
    releases_add_field(&history->releases, key_of(history), version->revision, line);
    const struct trilith_version *last = &history->index->versions[0];
    if (i == 1 && last->is_repeated)
        cli_json_put(line, "last_revision", json_integer((json_int_t)last->revision));
    if (history->counters[i] != 0)
        cli_json_put(line, "version", json_integer((json_int_t)history->counters[i]));
    if (value != NULL) {
        cli_json_put(line, "encoding", json_string("utf-8"));
        cli_encode(line, "value", "encoding", value->body, value->body_bytes);
        cli_json_put(line, "content_type", json_string(value->content_type));
    }
    return line;
}

static void show_value(struct strbuf *cell, const json_t *row, const char *member)
{
    if (json_object_get(row, member) != NULL) {
        records_show_text(cell, row, member);
    } else if (json_object_get(row, "bytes") != NULL) {
        bool is_purged = json_is_true(json_object_get(row, "purged"));
        strbuf_add(cell, bytes_of(is_purged ? "(purged)" : "(no longer kept)"));
    }
}

/* Reads the value of a version. Returns an exit code, which is TRILITH_NOT_FOUND without a message
 * if the version has no value. */
static int read_value(const struct key_history *history, const struct trilith_version *version,
                      struct trilith_response *out_response)
{
    *out_response = (struct trilith_response){};
    if (revision_explain(version) != NULL) return TRILITH_NOT_FOUND;
    const struct bytes key = key_of(history);
    enum trilith_status status = trilith_get_version(history->cli->client, key.data, key.count,
                                                     version->revision, out_response);

    /* A later write may have displaced the value since the index was read. */
    if (status == TRILITH_NOT_FOUND || out_response->http_status == 410) return TRILITH_NOT_FOUND;
    return status == TRILITH_OK ? TRILITH_OK : cli_report(out_response, status, "history");
}

/* Reads the value of a version, and adds both. Returns an exit code. */
static int list_version(const struct key_history *history, size_t i, struct records *records)
{
    [[gnu::cleanup(trilith_response_clear)]] struct trilith_response response;
    int code = read_value(history, &history->index->versions[i], &response);
    if (code != TRILITH_OK && code != TRILITH_NOT_FOUND) return code;
    (void)records_add(records, make_row(history, i, code == TRILITH_OK ? &response : NULL));
    return TRILITH_OK;
}

/* Returns whether an earlier version is known to have the value, the content type and the kind of
 * lifetime of the newest version, so that a revert to it would change nothing. */
static bool is_repeated(const struct key_history *history, const struct trilith_version *earlier)
{
    const struct trilith_version_index *index = history->index;
    const struct trilith_version *pair[] = {&index->versions[0], earlier};
    if (revision_explain(pair[0]) != NULL || revision_explain(earlier) != NULL ||
        pair[0]->value_bytes != earlier->value_bytes || pair[0]->has_expiry != earlier->has_expiry)
        return false;

    struct trilith_response values[2];
    bool is_read = true;
    for (size_t i = 0; i < 2; i++) {
        is_read &= trilith_get_version(history->cli->client, index->key, index->key_bytes,
                                       pair[i]->revision, &values[i]) == TRILITH_OK;
    }
    bool is_same = is_read && strcmp(values[0].content_type, values[1].content_type) == 0 &&
                   bytes_equal(bytes_make(values[0].body, values[0].body_bytes),
                               bytes_make(values[1].body, values[1].body_bytes));
    for (size_t i = 0; i < 2; i++) trilith_response_clear(&values[i]);
    return is_same;
}

/* Prints a command on standard error. The key follows `--` if it would be read as an option. */
static void print_command(const char *before, struct bytes key, const char *options,
                          const char *after)
{
    struct strbuf word = {};
    key_add_quoted(&word, key);
    if (key.count > 0 && key.data[0] == '-') {
        (void)fprintf(stderr, "%s%s -- %s%s\n", before, options, (const char *)word.data, after);
    } else {
        (void)fprintf(stderr, "%s %s%s%s\n", before, (const char *)word.data, options, after);
    }
    strbuf_clear(&word);
}

/* Prints the command that puts back the newest version which differs from the present state, if
 * that version can be reverted to. */
static void suggest_revert(const struct key_history *history)
{
    const struct trilith_version_index *index = history->index;
    size_t i = 1;
    while (i < index->versions_count && is_repeated(history, &index->versions[i])) i++;
    if (i >= index->versions_count || strlen(index->key) != index->key_bytes) return;
    const struct trilith_version *newest = &index->versions[0], *before = &index->versions[i];
    if (revision_explain(before) != NULL || before->has_expiry) return;

    char options[80];
    (void)snprintf(options, sizeof options, " --revision %" PRIu64 " --if-match %" PRIu64,
                   before->revision, version_is_present(newest) ? newest->revision : 0);
    print_command("To undo the last change: trilith versions revert", bytes_of(index->key), options,
                  "");
}

int key_history_print(const struct key_history *history)
{
    static const struct column columns[] = {
        VERSION_COLUMNS, {"VALUE", "value", .show = show_value}, {}};
    static const struct column with_release[] = {VERSION_COLUMNS,
                                                 {"RELEASE", .member = "release"},
                                                 {"VALUE", "value", .show = show_value},
                                                 {}};
    bool has_releases = releases_find_owner(&history->releases, key_of(history)) != NULL;
    struct records records =
        records_begin(history->cli->format, has_releases ? with_release : columns);
    const struct trilith_version_index *index = history->index;
    const struct trilith_version *last = &index->versions[0];
    int code = TRILITH_OK;
    for (size_t i = index->versions_count; code == TRILITH_OK && i > (last->is_repeated ? 1 : 0);
         i--)
        code = list_version(history, i - 1, &records);
    if (records_end(&records, code) != TRILITH_OK || records.format == CLI_FORMAT_JSON) return code;

    if (last->is_repeated) {
        (void)fprintf(
            stderr, "Later writes have changed nothing; the last was revision %" PRIu64 " at %s.\n",
            last->revision, version_time_text(last->time_us).text);
    }
    if (index->purged_us != 0) {
        const struct key_text author =
            key_text_of(bytes_of(index->purged_by != NULL ? index->purged_by : ""));
        (void)fprintf(
            stderr, "The last purge was at %s%s%s.\n", version_time_text(index->purged_us).text,
            index->purged_by != NULL ? ", by " : "", index->purged_by != NULL ? author.text : "");
    }
    if (history->cli->format == CLI_FORMAT_TABLE) suggest_revert(history);
    return TRILITH_OK;
}

/* Appends the line that introduces a version's difference. */
static void add_heading(const struct key_history *history, size_t i, struct strbuf *out)
{
    [[gnu::cleanup(json_decrefp)]] json_t *row = make_row(history, i, NULL);
    const struct trilith_version *version = &history->index->versions[i];
    strbuf_printf(out, "revision %" PRIu64 " at %s: %s", version->revision,
                  cli_json_text(row, "time"), cli_json_text(row, "change"));
    if (version->author != NULL) strbuf_printf(out, " by %s", utf8_masked_of(version->author).text);

    const struct release *release =
        releases_find_change(&history->releases, key_of(history), version->revision);
    if (release != NULL) {
        strbuf_printf(out, ", release %" PRIu64 " by %s", release->number,
                      utf8_masked_of(release->author).text);
        if (release->message[0] != '\0')
            strbuf_printf(out, ": %s", utf8_masked_of(release->message).text);
    }
    strbuf_add_byte(out, '\n');
}

int key_history_print_differences(const struct key_history *history)
{
    const struct trilith_version_index *index = history->index;
    [[gnu::cleanup(strbuf_clear)]] struct strbuf old = {}, text = {};
    bool is_old_known =
        !index_is_trimmed(index) && !index->versions[index->versions_count - 1].is_adopted;
    for (size_t i = index->versions_count; i > (index->versions[0].is_repeated ? 1 : 0); i--) {
        const struct trilith_version *version = &index->versions[i - 1];
        [[gnu::cleanup(trilith_response_clear)]] struct trilith_response response;
        int code = read_value(history, version, &response);
        if (code != TRILITH_OK && code != TRILITH_NOT_FOUND) return code;

        bool is_known = code == TRILITH_OK || !version_is_present(version);
        const struct bytes value =
            code == TRILITH_OK ? bytes_make(response.body, response.body_bytes) : bytes_of("");
        strbuf_cut(&text, 0);
        add_heading(history, i - 1, &text);
        if (is_known && is_old_known) {
            difference_add(&text, old.count > 0 ? strbuf_bytes(&old) : bytes_of(""), value);
        } else {
            strbuf_printf(&text, "    (%s value is not kept)\n", is_known ? "the previous" : "its");
        }
        (void)fwrite(text.data, 1, text.count, stdout);

        strbuf_cut(&old, 0);
        strbuf_add(&old, value);
        is_old_known = is_known;
    }
    return TRILITH_OK;
}

void key_history_suggest_rule(const struct cli *cli, struct bytes key)
{
    struct rules rules = {};
    if (cli->format != CLI_FORMAT_JSON && rules_try_read(cli, key, RULES_READ_CLOCK, &rules) &&
        rules_find_covering(&rules, key) == NULL) {
        rules_suggest();
    }
    rules_clear(&rules);
}

bool key_history_suggest_changes(const struct cli *cli, struct bytes prefix)
{
    if (cli->format == CLI_FORMAT_JSON || !indexes_exist(cli, prefix)) return false;
    (void)fflush(stdout); /* main() checks standard output at the end. */
    print_command("trilith: hint: `trilith versions changes", prefix, "",
                  "` lists who changed the keys with this prefix");
    return true;
}
