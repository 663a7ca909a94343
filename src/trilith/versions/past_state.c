/* past_state.c - see past_state.h.
 *
 * The pages of indexes are read at different moments. They still show one state, because the point
 * is first made to lie in the past of every group, so that later writes only add later versions.
 * A version that is dropped meanwhile leaves a trace in its index, and a key that is forgotten
 * raises the horizon, which is therefore checked again afterwards.
 */

#include "past_state.h"

#include <inttypes.h>

#include "../common/report.h"
#include "../common/retry.h"
#include "../keys/prefix.h"
#include "indexes.h"
#include "rules.h"
#include "trilith/base/alloc.h"

#define SKEW_MS 1000u /* how long `--until now` waits for a cluster whose clock is behind ours */
#define NAMED_KEYS_MAX 10u
#define OLDER_STATES "; export an older state from a backup or from the log archive"

struct past_point past_point_of_options(const struct cli_options *options)
{
    const struct cli_archive *until = &options->archive;
    if (until->until_revision != 0) return (struct past_point){.revision = until->until_revision};
    return (struct past_point){.time_us = version_until_us(until->until_ms)};
}

static struct bytes prefix_of(const struct past_state *state)
{
    return bytes_make(state->range.prefix, state->range.prefix_bytes);
}

/* ---- the point and the rule ---- */

/* Checks that one rule covers the prefix, and knows the state at the point. */
static bool check_rule(const struct past_state *state, const struct rule *rule)
{
    const struct past_point point = state->point;
    if (rule == NULL) {
        return report_error("no single rule covers all of %s; `trilith versions list` shows the "
                            "rules",
                            key_text_of(prefix_of(state)).text);
    }
    if (rule->state != RULE_READY)
        return report_error("the rule %s", rule_state_explain(rule->state));

    if (point.revision == 0) {
        return point.time_us >= rule->horizon_us ||
               report_error("the state of %s is before the horizon; the versions have the states "
                            "from %s on (compacted)" OLDER_STATES,
                            version_time_text(point.time_us).text,
                            version_time_text(rule->horizon_us).text);
    }
    if (rule->horizon_revision == 0)
        return report_error("a cluster with shards has no common revision; use --until");
    return point.revision >= rule->horizon_revision ||
           report_error("revision %" PRIu64 " is before the horizon; the versions have the states "
                        "from revision %" PRIu64 " on (compacted)" OLDER_STATES,
                        point.revision, rule->horizon_revision);
}

/* Reads the rules into `rules`, and checks them. */
static int read_rule(const struct past_state *state, enum rules_clock clock, struct rules *rules)
{
    int code = rules_read(state->cli, prefix_of(state), clock, rules);
    if (code != TRILITH_OK) return code;
    return check_rule(state, rules_find_covering(rules, prefix_of(state))) ? TRILITH_OK
                                                                           : TRILITH_ERROR;
}

int past_state_confirm(const struct past_state *state)
{
    struct rules rules = {};
    int code = read_rule(state, RULES_READ_CLOCK, &rules);
    rules_clear(&rules);
    return code;
}

/* Moves the clocks of all groups beyond the point. */
static int pass_time(const struct past_state *state, struct rules *rules)
{
    const uint64_t time_us = state->point.time_us;
    const struct retry retry = retry_begin(SKEW_MS);
    do {
        int code = read_rule(state, RULES_ADVANCE_CLOCK, rules);
        if (code != TRILITH_OK || time_us < rules->time_us) return code;
    } while (time_us - rules->time_us < SKEW_MS * 1000u && retry_pause(&retry));

    return report_exit(TRILITH_ERROR, "%s is in the future; the cluster's time is %s",
                       version_time_text(time_us).text, version_time_text(rules->time_us).text);
}

/* Checks that the cluster has reached the point's revision. */
static int pass_revision(const struct past_state *state, struct rules *rules)
{
    int code = read_rule(state, RULES_READ_CLOCK, rules);
    if (code != TRILITH_OK) return code;

    char position[TRILITH_POSITION_BYTES];
    struct trilith_response response;
    enum trilith_status status = trilith_checkpoint(state->cli->client, position, &response);
    if (status != TRILITH_OK) (void)cli_report(&response, status, report_verb());
    trilith_response_clear(&response);
    if (status != TRILITH_OK) return (int)status;

    uint64_t present = strtoull(position, NULL, 10);
    if (state->point.revision <= present) return TRILITH_OK;
    return report_exit(TRILITH_ERROR,
                       "revision %" PRIu64 " is in the future; the cluster is at revision %" PRIu64,
                       state->point.revision, present);
}

/* ---- the keys ---- */

struct reading {
    struct past_state *state;
    struct past_select select;
};

/* Finds the value of a key's chosen version. A write that has only repeated a version has none. */
static void locate_value(struct past_key *key, const struct trilith_version_index *index)
{
    for (size_t i = 0; i < index->versions_count && key->value_revision == 0; i++) {
        const struct trilith_version *version = &index->versions[i];
        if (version->revision > key->choice.revision || version->is_repeated) continue;
        key->value_revision = version->revision;
        key->value_bytes = version->value_bytes;
    }
}

static void reading_add(struct reading *reading, const struct trilith_version_index *index)
{
    /* The versions of a marker are displaced long before any other. */
    if (prefix_is_marker(bytes_make(index->key, index->key_bytes))) return;

    const struct past_choice choice = past_select_key(&reading->select, index);
    if (choice.verdict == PAST_ABSENT) return;

    struct past_state *state = reading->state;
    void *key = memcpy(xmalloc(index->key_bytes + 1), index->key, index->key_bytes + 1);
    state->keys = array_grow(state->keys, state->keys_count, sizeof *state->keys);
    struct past_key *added = &state->keys[state->keys_count++];
    *added = (struct past_key){.key = key, .key_bytes = index->key_bytes, .choice = choice};
    if (choice.verdict == PAST_PRESENT) locate_value(added, index);
}

/* Judges the transactions once all indexes are known. Returns false if the point separates one. */
static bool reading_finish(struct reading *reading, uint64_t horizon_us)
{
    struct past_state *state = reading->state;
    bool has_transactions = past_select_has_transactions(&reading->select);
    uint32_t count = 0;
    for (uint32_t i = 0; i < state->keys_count; i++) {
        struct past_key key = state->keys[i];
        if (key.choice.verdict == PAST_CREATED_LATER && !has_transactions) {
            free(key.key);
            continue;
        }
        if (key.choice.verdict == PAST_CREATED_LATER) key.choice.verdict = PAST_DISPLACED;
        state->keys[count++] = key;
    }
    state->keys_count = count;

    uint64_t first_us = past_select_find_torn(&reading->select, horizon_us);
    return first_us == 0 ||
           report_error(
               "a transaction across tablets was in progress at %s; --until %s is before it",
               version_time_text(state->point.time_us).text,
               version_time_text(first_us - 1000u).text);
}

int past_state_read(const struct cli *cli, const struct trilith_range *range,
                    struct past_point point, struct past_state *out_state)
{
    *out_state = (struct past_state){.cli = cli, .range = *range, .point = point};
    struct reading reading = {.state = out_state, .select = {.point = point}};
    struct rules rules = {};
    int code = point.position != NULL
                   ? read_rule(out_state, RULES_READ_CLOCK, &rules)
                   : (point.revision != 0 ? pass_revision : pass_time)(out_state, &rules);
    [[gnu::cleanup(cursor_close)]] struct cursor cursor = indexes_open(cli, range);
    for (const struct trilith_version_index *index;
         code == TRILITH_OK && indexes_next(&cursor, &index);)
        reading_add(&reading, index);
    if (code == TRILITH_OK) code = cursor_report(&cursor);
    if (code == TRILITH_OK) code = read_rule(out_state, RULES_READ_CLOCK, &rules);
    bool is_time = point.revision == 0 && point.position == NULL;
    if (code == TRILITH_OK && is_time && rules.time_us <= point.time_us) {
        (void)report_error("the cluster's clock was set back while the versions were read");
        code = TRILITH_ERROR;
    }

    if (code == TRILITH_OK) {
        uint64_t horizon_us = rules_find_covering(&rules, prefix_of(out_state))->horizon_us;
        if (!reading_finish(&reading, horizon_us)) code = TRILITH_ERROR;
    }
    past_select_clear(&reading.select);
    rules_clear(&rules);
    return code;
}

void past_state_clear(struct past_state *state)
{
    for (uint32_t i = 0; i < state->keys_count; i++) free(state->keys[i].key);
    free(TL_TAKE(&state->keys));
    state->keys_count = 0;
}

static struct key_text past_key_text(const struct past_key *key)
{
    return key_text_of(bytes_make(key->key, key->key_bytes));
}

/* Names the first keys with this verdict on standard error. Returns whether there are any. */
static bool report_keys(const struct past_state *state, enum past_verdict verdict, bool is_skipped)
{
    static const char *const reasons[] = {
        [PAST_EXPIRING] = "had a TTL or a lease",
        [PAST_PURGED] = "had a value that has been purged (compacted)",
        [PAST_DISPLACED] = "had a version that later writes have displaced (compacted)",
        [PAST_UNDATED] = "changed at an unknown time (compacted)"};
    /* The user has to find the value of each lost key elsewhere, and thus needs all their names. */
    uint32_t named_max = is_skipped && verdict != PAST_EXPIRING ? UINT32_MAX : NAMED_KEYS_MAX;
    struct strbuf names = {};
    uint32_t count = 0;
    for (uint32_t i = 0; i < state->keys_count; i++) {
        if (state->keys[i].choice.verdict != verdict || ++count > named_max) continue;
        strbuf_printf(&names, "\n  %s", past_key_text(&state->keys[i]).text);
    }
    if (count == 0) return false;

    if (count > named_max) strbuf_printf(&names, "\n  and %" PRIu32 " more", count - named_max);
    const char *list = (const char *)names.data;
    if (is_skipped) {
        report_warning("leaving out the keys that %s:%s", reasons[verdict], list);
    } else {
        (void)report_error("the state is refused, because these keys %s:%s", reasons[verdict],
                           list);
    }
    strbuf_clear(&names);
    return true;
}

int past_state_check(const struct past_state *state)
{
    const struct cli_options *options = state->cli->options;
    bool skips_expiring = options->versions.skips_expiring;
    bool skips_lost = options->versions.skips_lost;
    bool has_expiring = report_keys(state, PAST_EXPIRING, skips_expiring);
    bool has_lost = false;
    for (enum past_verdict verdict = PAST_PURGED; verdict <= PAST_UNDATED; verdict++)
        has_lost |= report_keys(state, verdict, skips_lost);

    int code = TRILITH_OK;
    if (has_expiring && !skips_expiring) {
        report_hint("--skip-expiring leaves out the keys with a TTL or a lease");
        code = TRILITH_ERROR;
    }
    if (has_lost && !skips_lost) {
        report_hint(
            "--skip-lost leaves out the keys whose past value is purged, displaced or undated");
        code = TRILITH_ERROR;
    }
    return code;
}
