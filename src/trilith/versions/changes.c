/* changes.c - the verb `versions changes`: lists the newest versions of all keys with a prefix.
 *
 * The indexes arrive in the order of their keys. The verb collects up to twice as many changes as
 * it will print, and then drops the older half, so its memory depends only on --limit.
 *
 * A *gap* is a time of which the versions may lack changes: that before the horizon of a rule, and
 * that of a key's displaced versions. A short list must not suggest that nothing else has happened.
 */

#include <inttypes.h>
#include <jansson.h>

#include "../common/records.h"
#include "../common/report.h"
#include "../keys/prefix.h"
#include "indexes.h"
#include "past_select.h"
#include "releases.h"
#include "rules.h"
#include "trilith/base/alloc.h"
#include "trilith/base/clock.h"

#define LIMIT_DEFAULT 100u
#define LIMIT_MAX (UINT32_MAX / 4)

struct change {
    struct trilith_version version; /* its author points into `texts` */
    uint64_t ordinal;               /* the number of changes that were found before this change */
    char *texts;                    /* owned; the key, and then the author */
    size_t key_bytes;
};

struct changes {
    uint64_t first_us, last_us; /* the period */
    uint32_t limit;
    struct change *all;
    uint32_t count;
    uint64_t found_count; /* all changes in the period, including the dropped changes */
    /* The end of the latest displaced versions that may lie in the period, or 0, and their key. */
    uint64_t displaced_us;
    struct key_text displaced_key;
};

/* Orders changes from the newest to the oldest. */
static int change_compare(const void *left, const void *right)
{
    const struct change *a = left, *b = right;
    if (a->version.time_us != b->version.time_us)
        return a->version.time_us > b->version.time_us ? -1 : 1;
    if (a->version.revision != b->version.revision)
        return a->version.revision > b->version.revision ? -1 : 1;
    return (a->ordinal > b->ordinal) - (a->ordinal < b->ordinal);
}

/* Sorts the changes, and keeps only the newest `count` of them. */
static void changes_cut(struct changes *changes, uint32_t count)
{
    if (changes->count == 0) return;
    if (count > 0) qsort(changes->all, changes->count, sizeof *changes->all, change_compare);
    while (changes->count > count) free(changes->all[--changes->count].texts);
}

static void changes_add(struct changes *changes, struct bytes key,
                        const struct trilith_version *version)
{
    size_t author_bytes = version->author != NULL ? strlen(version->author) + 1 : 0;
    struct change change = {.version = *version,
                            .ordinal = changes->found_count++,
                            .texts = xmalloc(key.count + author_bytes + 1),
                            .key_bytes = key.count};
    memcpy(change.texts, key.data, key.count);
    if (version->author != NULL)
        change.version.author = memcpy(change.texts + key.count, version->author, author_bytes);

    if (changes->count == 2 * changes->limit) changes_cut(changes, changes->limit);
    changes->all = array_grow(changes->all, changes->count, sizeof *changes->all);
    changes->all[changes->count++] = change;
}

/* Notes the displaced versions of a key, which lie between its first version and its oldest kept
 * one. */
static void changes_note_displaced(struct changes *changes,
                                   const struct trilith_version_index *index)
{
    const struct bytes key = bytes_make(index->key, index->key_bytes);
    uint64_t end_us = index->versions[index->versions_count - 1].time_us;
    if (!index_is_trimmed(index) || index->first_us > changes->last_us ||
        end_us <= changes->displaced_us) {
        return;
    }
    changes->displaced_us = end_us;
    changes->displaced_key = key_text_of(key);
}

static void changes_add_index(struct changes *changes, const struct trilith_version_index *index)
{
    if (prefix_is_marker(bytes_make(index->key, index->key_bytes))) return;
    changes_note_displaced(changes, index);
    for (size_t i = 0; i < index->versions_count; i++) {
        /* The time of an adopted version is not that of its change. */
        const struct trilith_version *version = &index->versions[i];
        if (version->is_adopted || version->is_repeated) continue;
        if (version->time_us < changes->first_us || version->time_us > changes->last_us) continue;
        changes_add(changes, bytes_make(index->key, index->key_bytes), version);
    }
}

static void changes_print(const struct changes *changes, const struct cli *cli, struct bytes prefix)
{
    static const struct column columns[] = {VERSION_COLUMNS, {"KEY", .member = "key"}, {}};
    static const struct column with_release[] = {
        VERSION_COLUMNS, {"RELEASE", .member = "release"}, {"KEY", .member = "key"}, {}};
    [[gnu::cleanup(releases_clear)]] struct releases releases;
    [[gnu::cleanup(trilith_response_clear)]] struct trilith_response response;
    (void)releases_read(cli, prefix, &releases, &response); /* The list is complete without them. */
    struct records records =
        records_begin(cli->format, releases.count > 0 ? with_release : columns);
    for (uint32_t i = 0; i < changes->count; i++) {
        const struct change *change = &changes->all[i];
        json_t *row = json_object();
        cli_encode(row, "key", "key_encoding", change->texts, change->key_bytes);
        version_add_fields(row, &change->version);
        releases_add_field(&releases, bytes_make(change->texts, change->key_bytes),
                           change->version.revision, row);
        (void)records_add(&records, row);
    }
    (void)records_end(&records, TRILITH_OK);

    if (changes->found_count == changes->count) return;
    report_note("these are the newest %" PRIu32 " of %" PRIu64
                " changes; --limit and --until show others",
                changes->count, changes->found_count);
}

/* Names the gaps that matter for the printed list. Returns whether there are any. */
static bool report_gaps(const struct changes *changes, const struct rules *rules)
{
    /* A list that --limit has cut makes no claim about the time before its last change. */
    bool is_cut = changes->found_count > changes->count;
    uint64_t first_us =
        is_cut ? changes->all[changes->count - 1].version.time_us : changes->first_us;

    bool has_gap = false;
    for (const struct rule *rule = rules->all; rule < rules->all + rules->count; rule++) {
        const struct key_text prefix = key_text_of(rule_prefix(rule));
        if (rule->state != RULE_READY) {
            report_warning("changes may be missing, because the rule for %s %s", prefix.text,
                           rule_state_explain(rule->state));
        } else if (rule->horizon_us / 1000 > (first_us != 0 ? first_us : changes->last_us) / 1000) {
            report_warning("changes under %s before %s may be missing, because that is the horizon "
                           "of its rule",
                           prefix.text, version_time_text(rule->horizon_us).text);
        } else {
            continue;
        }
        has_gap = true;
    }

    if (changes->displaced_us <= first_us) return has_gap;
    report_warning("changes before %s may be missing, because later writes have displaced versions "
                   "of %s, and perhaps of other keys",
                   version_time_text(changes->displaced_us).text, changes->displaced_key.text);
    return true;
}

/* Reads the rules, and checks that keys with the prefix have one, because an empty list would
 * otherwise suggest that nothing has changed. Returns an exit code. */
static int read_rules(const struct cli *cli, struct bytes prefix, struct rules *rules)
{
    int code = rules_read(cli, prefix, RULES_READ_CLOCK, rules);
    if (code == TRILITH_OK && rules->count == 0) {
        (void)report_error("no rule keeps the versions of %s", key_text_of(prefix).text);
        rules_suggest();
        code = TRILITH_NOT_FOUND;
    } else if (code == TRILITH_OK && rules_find_covering(rules, prefix) == NULL) {
        report_warning("no single rule covers all of %s, so keys without a rule are left out; "
                       "`trilith versions list` shows the rules",
                       key_text_of(prefix).text);
    }
    return code;
}

int cli_versions_changes(struct cli *cli)
{
    const struct bytes prefix = bytes_of(cli->args[1]);
    const struct cli_archive *period = &cli->options->archive;
    uint64_t limit = cli->options->limit != 0 ? cli->options->limit : LIMIT_DEFAULT;
    struct changes changes = {.first_us = period->since_ms * 1000u,
                              .last_us = period->until_ms != 0 ? version_until_us(period->until_ms)
                                                               : UINT64_MAX,
                              .limit = (uint32_t)TL_MIN(limit, LIMIT_MAX)};
    const struct trilith_range range = {.prefix = prefix.data, .prefix_bytes = prefix.count};
    [[gnu::cleanup(cursor_close)]] struct cursor cursor = indexes_open(cli, &range);
    for (const struct trilith_version_index *index; indexes_next(&cursor, &index);)
        changes_add_index(&changes, index);
    int code = cursor_report(&cursor);

    /* The rules come last, because a key that is forgotten meanwhile raises the horizon. */
    struct rules rules = {};
    if (code == TRILITH_OK) code = read_rules(cli, prefix, &rules);

    /* A later time is valid if it has changes, because the cluster's clock may be ahead. */
    uint64_t now_us = clock_wall_ns() / 1000u;
    if (code == TRILITH_OK && changes.found_count == 0 && changes.first_us > now_us) {
        (void)report_error("--since means %s, which is in the future; it is now %s",
                           version_time_text(changes.first_us).text,
                           version_time_text(now_us).text);
        code = TRILITH_ERROR;
    }

    changes_cut(&changes, changes.limit);
    if (code == TRILITH_OK) changes_print(&changes, cli, prefix);

    /* Without a period, the user has asked only for what is kept. */
    bool has_period = period->since_ms != 0 || period->until_ms != 0;
    if (code == TRILITH_OK && report_gaps(&changes, &rules) && has_period) code = TRILITH_ERROR;
    rules_clear(&rules);
    changes_cut(&changes, 0);
    free(changes.all);
    return code;
}
