/* history.c - the verb history: lists the versions of a key, or the deletions in a range.
 *
 * The verb reads the short history of events, and for a key also its lasting versions.
 *
 * Events have neither a time nor the request that caused them. The steps of one range deletion are
 * therefore recognized by their size, and the deletions in different tablets cannot be matched with
 * certainty. The verb prints a position for each of three ways to match them (enum choice).
 */

#include <inttypes.h>
#include <jansson.h>
#include <stdlib.h>

#include "../common/cursor.h"
#include "../common/records.h"
#include "../common/report.h"
#include "../versions/key_history.h"
#include "history_reader.h"
#include "trilith/kv/kv_state.h"

/* ---- output ---- */

/* Reports that the history has nothing to list, and returns the exit code. */
static int report_nothing(const struct history_reader *reader, const char *what)
{
    return report_exit(
        TRILITH_NOT_FOUND, "the history has no %s%s", what,
        reader->trimmed != 0
            ? "; it is too short to show older changes, or they were purged, so use a backup"
            : "");
}

/* ---- the versions of a key ---- */

struct versions {
    struct history_reader reader;
    struct key_history *lasting; /* NULL if the key has no lasting versions */
    uint64_t count;
    struct records records;
};

/* Lists the state of the key at a revision. `item` is an event, its previous state, or an item of a
 * scan. */
static void list_version(struct versions *versions, uint64_t revision, const char *change,
                         const json_t *item)
{
    versions->count++;
    if (versions->lasting != NULL) {
        uint64_t written =
            strcmp(change, "earlier") == 0 ? cli_json_number(item, "revision") : revision;
        key_history_learn(versions->lasting, written, cli_json_number(item, "version"));
        if (!key_history_lacks(versions->lasting, written)) return;
    }

    struct position position = versions->reader.reached;
    position.revisions[0] = revision;
    [[gnu::cleanup(strbuf_clear)]] struct strbuf text = {};
    json_t *row =
        json_pack("{s:s,s:s,s:O*,s:O*,s:O*}", "position", position_format(&position, &text),
                  "change", change, "version", json_object_get(item, "version"), "value",
                  json_object_get(item, "value"), "encoding", json_object_get(item, "encoding"));
    (void)records_add(&versions->records, row);
}

static void on_key_events(void *context, uint32_t part, const json_t *events)
{
    struct versions *versions = context;
    uint64_t revision = versions->reader.reached.revisions[part];
    const json_t *previous = json_object_get(json_array_get(events, 0), "previous");
    if (versions->count == 0 && previous != NULL)
        list_version(versions, revision - 1, "earlier", previous);
    /* If a transaction writes a key several times, only the last state can be read. */
    const json_t *last = json_array_get(events, json_array_size(events) - 1);
    const char *change = json_is_true(json_object_get(last, "expired")) ? "expire" : "delete";
    list_version(versions, revision, json_object_get(last, "value") != NULL ? "put" : change, last);
}

/* Lists the present version of a key without events, if the key exists. Returns an exit code. */
static int list_unchanged(struct versions *versions)
{
    /* The key, if it exists, is the first of the keys that have it as a prefix. */
    struct bytes key = versions->reader.key;
    const struct trilith_scan_options options = {
        .prefix = key.data, .prefix_bytes = key.count, .independent_pages = true};
    [[gnu::cleanup(cursor_close)]] struct cursor cursor =
        cursor_open(versions->reader.cli, &options);
    cursor.limit = 1;

    /* The item begins with the key, so it is that key if it has the same length. */
    const struct trilith_item *item;
    if (keys_next(&cursor, &item) && item->key_bytes == key.count) {
        [[gnu::cleanup(json_decrefp)]] json_t *json = cursor_item_json(&cursor, item);
        list_version(versions, TL_MAX(item->revision, versions->reader.reached.revisions[0]),
                     "earlier", json);
    }
    return cursor_report(&cursor);
}

/* Shows the count of a key's writes, which a deleted key does not have. */
static void show_counter(struct strbuf *cell, const json_t *row, const char *member)
{
    strbuf_printf(cell, json_object_get(row, "value") != NULL ? "%llu" : "-",
                  cli_json_number(row, member));
}

/* Passes the short history of a key to list_version(). Returns an exit code. */
static int read_recent(struct cli *cli, struct bytes key, struct versions *versions)
{
    static const struct column columns[] = {{"POSITION", .member = "position"},
                                            {"CHANGE", .member = "change"},
                                            {"VERSION", "version", .show = show_counter},
                                            {"VALUE", "value", .absent = ""},
                                            {}};
    versions->records = records_begin(cli->format, columns);
    versions->reader = (struct history_reader){
        .cli = cli, .key = key, .on_events = on_key_events, .context = versions};
    if (versions->lasting != NULL)
        versions->reader.last_revision = versions->lasting->index->versions[0].revision;
    int code = history_reader_run(&versions->reader);
    return code == TRILITH_OK && versions->count == 0 ? list_unchanged(versions) : code;
}

static int list_recent(struct cli *cli, struct bytes key)
{
    struct versions versions = {};
    int code = read_recent(cli, key, &versions);
    if (code != TRILITH_OK) return code;
    if (versions.count == 0) return report_nothing(&versions.reader, "version of this key");
    (void)records_end(&versions.records, code);
    if (versions.reader.trimmed != 0) {
        (void)report_error("changes up to revision %" PRIu64
                           " may be missing, because the history is too short",
                           versions.reader.oldest[0]);
    }
    return TRILITH_OK;
}

/* Lists the lasting versions of a key. The short history adds the field `version` of JSON, and the
 * versions from before the rule, which a user needs who has set the rule only after a mistake. */
static int list_lasting(struct cli *cli, struct bytes key, struct key_history *lasting)
{
    if (cli->format == CLI_FORMAT_JSON || key_history_lacks(lasting, 0)) {
        struct versions versions = {.lasting = lasting};
        /* A failure has been reported, and the lasting versions are complete despite it. */
        (void)read_recent(cli, key, &versions);
        if (cli->is_stopped != NULL && cli->is_stopped(NULL)) return TRILITH_ERROR;
        if (cli->format != CLI_FORMAT_JSON && versions.records.rows_count > 0) {
            (void)records_end(&versions.records, TRILITH_OK);
            (void)putchar('\n');
        }
    }
    return key_history_print(lasting);
}

static int list_versions(struct cli *cli, struct bytes key)
{
    struct key_history lasting;
    int code = key_history_read(cli, key, &lasting);
    bool shows_differences = cli->options->config.shows_values && cli->format != CLI_FORMAT_JSON;
    if (code == TRILITH_OK && lasting.index != NULL) {
        code = shows_differences ? key_history_print_differences(&lasting)
                                 : list_lasting(cli, key, &lasting);
    } else if (code == TRILITH_OK && shows_differences) {
        code =
            report_exit(TRILITH_NOT_FOUND, "the key has no lasting versions, which --diff needs");
        key_history_suggest_rule(cli, key);
    } else if (code == TRILITH_OK) {
        code = list_recent(cli, key);
        if (code == TRILITH_OK ||
            (code == TRILITH_NOT_FOUND && !key_history_suggest_changes(cli, key)))
            key_history_suggest_rule(cli, key);
    }
    key_history_clear(&lasting);
    return code;
}

/* ---- the deletions in a range ---- */

/* The keys that one revision has deleted, apart from expired keys. */
struct step {
    json_t *first; /* borrowed; the event of the first key */
    uint64_t keys_count;
    uint64_t newer_count; /* the keys that were written after the open deletion had begun */
    /* The sizes that count against KV_DELETION_BYTES_MAX. */
    size_t first_row_bytes;
    size_t rows_bytes;
};

/* One or more steps in one tablet. */
struct deletion {
    uint64_t before;      /* the revision before the first step */
    uint64_t keys_count;  /* 0 if there is no deletion */
    uint64_t newer_count; /* the keys that were written after `before` */
};

enum choice { CHOICE_FIRST, CHOICE_LAST, CHOICE_LARGEST, CHOICES_COUNT };
static const char *const choice_names[] = {"first", "last", "largest"};

struct tablet {
    struct deletion open; /* the deletion that further steps may continue */
    json_t *open_first;   /* owned; the first event of `open` */
    struct step last;     /* the sizes of the last step of `open` */
    struct deletion chosen[CHOICES_COUNT];
};

struct deletions {
    struct history_reader reader;
    struct tablet tablets[TABLETS_COUNT];
    struct records records;
    uint64_t count;
};

static void choose(struct deletion chosen[CHOICES_COUNT], const struct deletion *deletion)
{
    struct deletion *first = &chosen[CHOICE_FIRST], *last = &chosen[CHOICE_LAST],
                    *largest = &chosen[CHOICE_LARGEST];
    if (first->keys_count == 0 || deletion->before < first->before) *first = *deletion;
    if (deletion->before >= last->before) *last = *deletion;
    if (deletion->keys_count >= largest->keys_count) *largest = *deletion;
}

static void list_deletion(struct deletions *deletions, uint32_t part,
                          const struct deletion *deletion, const json_t *first)
{
    choose(deletions->tablets[part].chosen, deletion);
    deletions->count++;

    if (deletions->reader.cli->format == CLI_FORMAT_RAW) return; /* It has only a position. */
    json_t *row = json_pack("{s:i,s:I,s:I,s:O*,s:O*}", "tablet", (int)part + 1, "before",
                            (json_int_t)deletion->before, "keys", (json_int_t)deletion->keys_count,
                            "key", json_object_get(first, "key"), "key_encoding",
                            json_object_get(first, "key_encoding"));
    (void)records_add(&deletions->records, row);
}

static void close_deletion(struct deletions *deletions, uint32_t part)
{
    struct tablet *tablet = &deletions->tablets[part];
    if (tablet->open_first == NULL) return;
    list_deletion(deletions, part, &tablet->open, tablet->open_first);
    json_decref(TL_TAKE(&tablet->open_first));
}

static struct step measure_step(const json_t *events, const struct deletion *open)
{
    struct step step = {};
    size_t i;
    json_t *event;
    json_array_foreach(events, i, event)
    {
        if (strcmp(cli_json_text(event, "op"), "delete") != 0) continue;
        if (json_is_true(json_object_get(event, "expired"))) continue;

        const json_t *previous = json_object_get(event, "previous");
        struct cli_bytes value = cli_decode(previous, "value", "encoding");
        struct cli_bytes key = cli_decode(event, "key", "key_encoding");
        size_t bytes = value.count + key_excess_bytes(key.count);
        free(key.data);

        if (step.keys_count++ == 0) {
            step.first = event;
            step.first_row_bytes = bytes;
        }
        step.rows_bytes += bytes;
        step.newer_count += cli_json_number(previous, "revision") > open->before;
        free(value.data);
    }
    return step;
}

/* Returns whether a range deletion would need another step for a further row of this size. */
static bool is_full(const struct step *step, size_t bytes)
{
    return step->keys_count == KV_DELETION_KEYS_MAX ||
           step->rows_bytes + bytes > KV_DELETION_BYTES_MAX;
}

static void on_range_events(void *context, uint32_t part, const json_t *events)
{
    struct deletions *deletions = context;
    struct tablet *tablet = &deletions->tablets[part];
    const struct step step = measure_step(events, &tablet->open);
    if (step.keys_count == 0) return;

    size_t largest_bytes = VALUE_BYTES_MAX + key_excess_bytes(KEY_BYTES_MAX);
    bool is_whole =
        step.keys_count > KV_DELETION_KEYS_MAX || step.rows_bytes > KV_DELETION_BYTES_MAX;
    /* The step continues the open deletion if its first row did not fit into the previous step,
     * unless all its keys were written after that deletion began. */
    if (!is_whole && tablet->open_first != NULL && is_full(&tablet->last, step.first_row_bytes) &&
        step.newer_count < step.keys_count) {
        tablet->open.keys_count += step.keys_count;
        tablet->open.newer_count += step.newer_count;
        /* Another client may have deleted a single key between two steps. */
        if (step.keys_count > 1) tablet->last = step;
        if (!is_full(&tablet->last, largest_bytes)) close_deletion(deletions, part);
        return;
    }

    const struct deletion deletion = {.before = deletions->reader.reached.revisions[part] - 1,
                                      .keys_count = step.keys_count};
    /* A deletion is complete if it exceeds a step, or had capacity for any further row. */
    if (is_whole || !is_full(&step, largest_bytes)) {
        list_deletion(deletions, part, &deletion, step.first);
        return;
    }

    close_deletion(deletions, part);
    tablet->open = deletion;
    tablet->open_first = json_incref(step.first);
    tablet->last = step;
}

/* The chosen deletions of all tablets. */
struct summary {
    struct position position; /* the present revision for a tablet without a deletion */
    uint64_t keys_count;
    uint64_t newer_count;
    bool lacks_older; /* true if the history lacks the revision before one of the deletions */
};

static struct summary summarize(const struct deletions *deletions, enum choice choice)
{
    const struct history_reader *reader = &deletions->reader;
    struct summary summary = {.position = reader->reached};
    for (uint32_t i = 0; i < summary.position.parts_count; i++) {
        const struct deletion *deletion = &deletions->tablets[i].chosen[choice];
        if (deletion->keys_count == 0) continue;
        summary.position.revisions[i] = deletion->before;
        summary.keys_count += deletion->keys_count;
        summary.newer_count += deletion->newer_count;
        summary.lacks_older |=
            (reader->trimmed >> i & 1) != 0 && deletion->before <= reader->oldest[i];
    }
    return summary;
}

/* Prints the position of a choice. Only JSON repeats the position of the largest deletion for the
 * other choices, and the raw format has only that position on standard output. */
static void print_choice(const struct deletions *deletions, enum choice choice)
{
    const struct summary summary = summarize(deletions, choice);
    const struct summary largest = summarize(deletions, CHOICE_LARGEST);
    bool is_distinct = memcmp(summary.position.revisions, largest.position.revisions,
                              sizeof largest.position.revisions) != 0;

    enum cli_format format = deletions->reader.cli->format;
    struct strbuf text = {};
    const char *position = position_format(&summary.position, &text);
    if (format == CLI_FORMAT_JSON) {
        json_t *line = json_pack("{s:s,s:I,s:s}", "deletion", choice_names[choice], "keys",
                                 (json_int_t)summary.keys_count, "position", position);
        cli_print_json_line(line);
        json_decref(line);
    } else if (format == CLI_FORMAT_RAW) {
        if (choice == CHOICE_LARGEST) (void)puts(position);
    } else if (choice == CHOICE_LARGEST || is_distinct) {
        (void)printf("Before the %s deletion%s (%" PRIu64 " key%s): %s\n", choice_names[choice],
                     summary.position.parts_count > 1 ? " of each tablet" : "", summary.keys_count,
                     summary.keys_count == 1 ? "" : "s", position);
    }
    strbuf_clear(&text);
}

static void print_warnings(const struct deletions *deletions)
{
    const struct summary largest = summarize(deletions, CHOICE_LARGEST);
    (void)fflush(stdout); /* main() checks standard output at the end. */
    if (largest.lacks_older) {
        report_warning("the history may be too short, because it begins with the largest deletion; "
                       "if more than %" PRIu64 " keys were deleted, use a backup for the others",
                       largest.keys_count);
    } else if (deletions->reader.trimmed != 0) {
        (void)report_error("older changes are no longer in the history; if more than %" PRIu64
                           " keys were deleted, use a backup for the others",
                           largest.keys_count);
    }
    if (largest.newer_count > 0) {
        report_warning("keys that were written during the largest deletion, and lack their last "
                       "value at its position: %" PRIu64,
                       largest.newer_count);
    }
}

static int list_deletions(struct cli *cli)
{
    static const struct column columns[] = {{"TABLET", .member = "tablet"},
                                            {"BEFORE", .member = "before"},
                                            {"KEYS", .member = "keys"},
                                            {"FIRST KEY", .member = "key"},
                                            {}};
    struct deletions deletions = {
        .reader = {.cli = cli, .on_events = on_range_events, .context = &deletions},
        .records = records_begin(cli->format, columns)};
    int code = history_reader_run(&deletions.reader);
    for (uint32_t i = 0; i < TABLETS_COUNT; i++) close_deletion(&deletions, i);
    if (code != TRILITH_OK) return code;
    if (deletions.count == 0) return report_nothing(&deletions.reader, "deletion in this range");
    if (cli->format != CLI_FORMAT_RAW) (void)records_end(&deletions.records, code);
    for (enum choice choice = 0; choice < CHOICES_COUNT; choice++) print_choice(&deletions, choice);
    print_warnings(&deletions);
    return TRILITH_OK;
}

/* ---- the verb ---- */

int cli_history_key(struct cli *cli, const void *key, size_t key_bytes)
{
    if (key != NULL) return list_versions(cli, bytes_make(key, key_bytes));

    int code = list_deletions(cli);
    const struct trilith_range range = cli_range(cli);
    if (range.prefix != NULL && (code == TRILITH_OK || code == TRILITH_NOT_FOUND))
        (void)key_history_suggest_changes(cli, bytes_make(range.prefix, range.prefix_bytes));
    return code;
}

int cli_history(struct cli *cli)
{
    const char *key = cli->args_count > 0 ? cli->args[0] : NULL;
    return cli_history_key(cli, key, key != NULL ? strlen(key) : 0);
}
