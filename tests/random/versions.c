/* versions.c - the commands and checks of --versions: rules, sweeps, purges, clocks, past states,
 * and deletions at the limits of one revision. */

#include "random.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#include "tests/sim/past_check.h"

#include "trilith/wire/formats.h"

#define SECOND_US UINT64_C(1000000)
#define HOUR_US (3600 * SECOND_US)
#define PAST_STATES_COUNT 3u /* how many states are compared at a time */

/* ---- commands ---- */

static void append(struct run *run, struct command command)
{
    uint32_t formats = command.extent == DELETION_LARGE ? FORMATS_LARGE_DELETIONS : FORMATS_AUTHORS;
    command_set_format(&command, formats, bytes_make("root", below(5)));
    command.clock_us = versions_read_clock(run);
    command.value_bytes_max = VALUE_BYTES_MAX;
    run_append(run, &command);
}

uint64_t versions_read_clock(struct run *run)
{
    return run->clock_us += ONE_OF(0, 1, 1, 1000);
}

/* Moves the wall clock, mostly forward, and often by one of the spans that the rules compare. */
static void move_clock(struct run *run)
{
    uint64_t span_us = ONE_OF(SECOND_US, SECOND_US, 2 * SECOND_US, KV_CLOCK_TOLERANCE_US, HOUR_US);
    span_us = span_us + below(3) - 1;
    if (one_in(10)) {
        run->clock_us = TL_MAX(run->clock_us, run->model.lasting.clock_us) - span_us;
    } else {
        run->clock_us += span_us;
    }
}

static struct bytes any_known_key(const struct model *model)
{
    if (model->keys_count == 0 || one_in(6)) return bytes_make(NULL, 0);
    return buf_bytes(model->keys[below(model->keys_count)].key);
}

static void send_rule(struct run *run, struct bytes prefix, uint32_t count)
{
    uint8_t space[RULE_SETTINGS_BYTES];
    struct version_rule rule = {.prefix = prefix, .count = count};
    rule.deleted_for_s = (uint32_t)ONE_OF(1, 2, 60, 3600, DELETED_FOR_S_MAX);
    append(run, command_of_rule(&rule, space));
}

static void send_any_rule(struct run *run)
{
    const struct version_rules *rules = &run->model.lasting.rules;
    struct bytes prefix = any_known_key(&run->model);
    size_t bytes = ONE_OF(0, 1, 1, 1, 1, 2, VERSION_PREFIX_BYTES_MAX);
    prefix.count = TL_MIN(prefix.count, bytes);
    if (rules->count > 0 && one_in(2)) prefix = rules->all[below(rules->count)].prefix;
    send_rule(run, prefix, (uint32_t)ONE_OF(0, 2, 2, 3, 5, 20, VERSIONS_COUNT_MAX));
}

/* Continues a sweep for some steps, or to its end. */
static void send_sweeps(struct run *run, uint32_t steps_max)
{
    uint32_t items_max = one_in(3) ? SWEEP_ITEMS_MAX : any_size(SWEEP_ITEMS_MAX + 1) - 1;
    for (uint32_t i = 0; i < steps_max && (i == 0 || model_sweep_is_due(&run->model)); i++) {
        append(run, (struct command){.type = COMMAND_SWEEP, .items_max = items_max});
        if (i >= 8) items_max = TL_MIN(2 * items_max + 1, SWEEP_ITEMS_MAX);
    }
}

static void send_purge(struct run *run)
{
    struct command command = {.type = COMMAND_PURGE, .key = any_known_key(&run->model)};
    command.value = any_known_key(&run->model);
    append(run, command);

    /* Purges of single keys do not contain each other, and so make the list overflow. */
    for (uint32_t i = one_in(20) ? PURGES_MAX + 8 : 0; i > 0; i--) {
        const uint8_t bounds[] = {'p', (uint8_t)i, 0};
        append(run, (struct command){.type = COMMAND_PURGE,
                                     .key = bytes_make(bounds, 2),
                                     .value = bytes_make(bounds, 3)});
    }
}

/* ---- past states ---- */

static void require_correct(const struct past_check *check, const char *problem)
{
    if (problem == NULL) return;
    (void)fprintf(stderr, "after entry %zu, %s (time %" PRIu64 ", revision %" PRIu64 ")\n",
                  check->models->steps_count, problem, check->select.point.time_us,
                  check->select.point.revision);
    abort();
}

static struct bytes value_of(struct bytes row)
{
    struct row_header header;
    REQUIRE_OK(row_decode(row, true, &header));
    return row_value(row, &header);
}

static bool on_index(void *context, struct bytes env_key, struct bytes row)
{
    struct past_check *check = context;
    struct versions_key key;
    if (!versions_key_parse(env_key, &key) || key.item != VERSIONS_INDEX ||
        !bytes_have_prefix(key.key, check->prefix)) {
        return false;
    }
    if (row.data != NULL) past_check_add(check, key.key, value_of(row));
    return true;
}

/* Returns a point at or just before an entry, or the horizon. */
static struct past_point choose_point(const struct model *model, const struct version_rule *rule)
{
    const struct model_step *step =
        model_step(model, model->steps_count + 1 - any_size((uint32_t)model->steps_count));
    if (one_in(2))
        return (struct past_point){.revision = TL_MAX(step->revision, rule->horizon_revision)};
    uint64_t time_us = TL_MAX(step->clock_us, rule->horizon_us + 1) - below(2);
    return (struct past_point){.time_us = time_us};
}

static void compare_past_state(struct run *run, struct view_reader *reader,
                               const struct version_rule *rule)
{
    struct past_check check = {.models = &run->model,
                               .models_count = 1,
                               .prefix = rule->prefix,
                               .counters = &run->totals->versions,
                               .select.point = choose_point(&run->model, rule)};
    if (check.select.point.time_us >= run->model.lasting.clock_us) return;

    uint8_t space[ENV_KEY_BYTES_MAX];
    struct bytes start =
        versions_key_make((struct versions_key){VERSIONS_INDEX, 0, rule->prefix}, space);
    REQUIRE_OK(view_walk(reader, start, false, on_index, &check, &fault));
    require_correct(&check, past_check_finish(&check, rule->horizon_us));

    for (size_t i = 0; i < check.keys_count; i += any_size(8)) {
        const struct past_key_choice *key = &check.keys[i];
        if (key->choice.verdict != PAST_PRESENT) continue;
        const struct versions_key item = {VERSIONS_VALUE, key->choice.revision,
                                          buf_bytes(key->key)};
        struct bytes row;
        REQUIRE_OK(view_get(reader, versions_key_make(item, space), &row, &fault));
        struct bytes value = value_of(row);
        require_correct(&check, past_check_value(&check, key, &value));
    }
    past_check_deinit(&check);
}

/* Compares some past states of the first replica, which has applied all entries. */
static void compare_past_states(struct run *run)
{
    struct replica *replica = &run->replicas[0];
    const struct version_rules *rules = &replica->state.versions.rules;
    if (rules->count == 0) return;
    struct view_reader *reader;
    raft_index index;
    REQUIRE_OK(view_reader_create(replica->views, &reader));
    REQUIRE_OK(view_begin(reader, &index, &fault));
    for (uint32_t i = 0; i < PAST_STATES_COUNT && index == run->model.steps_count; i++) {
        const struct version_rule *rule = &rules->all[below(rules->count)];
        if (rule->is_ready) compare_past_state(run, reader, rule);
    }
    view_end(reader);
    view_reader_destroy(reader);
}

void versions_step(struct run *run)
{
    compare_past_states(run);
    if (one_in(2)) move_clock(run);
    if (one_in(run->model.lasting.rules.count == 0 ? 2 : 6)) {
        for (uint32_t i = any_size(3); i > 0; i--) send_any_rule(run);
    }
    for (uint32_t i = one_in(150) ? VERSION_RULES_MAX + 1 : 0; i > 0; i--)
        send_rule(run, bytes_make((uint8_t[]){'r', (uint8_t)i}, 2), VERSIONS_COUNT_MIN);
    if (one_in(8)) send_purge(run);
    if (!one_in(4)) send_sweeps(run, one_in(3) ? any_size(4) : 40);
}

/* ---- deletions at the limits ---- */

#define NUMBERED_KEY_BYTES 4u

/* What a deletion exceeds. The last three cases are about DELETION_LARGE. */
enum limit {
    LIMIT_WHOLE_KEYS,
    LIMIT_VERSIONS,
    LIMIT_WHOLE_BYTES,
    LIMIT_PREVIOUS_ROWS,
    LIMIT_LARGE_BYTES,
    LIMIT_LARGE_KEYS,
    LIMITS_COUNT,
};

/* Makes a key of key_bytes, of which `space` already has all but the first NUMBERED_KEY_BYTES. */
static struct bytes numbered_key(char folder, uint32_t number, size_t key_bytes, uint8_t *space)
{
    space[0] = (uint8_t)folder;
    for (uint32_t i = 1; i < NUMBERED_KEY_BYTES; i++)
        space[i] = (uint8_t)(number >> 8 * (NUMBERED_KEY_BYTES - 1 - i));
    return bytes_make(space, key_bytes);
}

/* Writes the first keys of a folder, in large transactions. */
static void fill_with_keys(struct run *run, char folder, uint32_t count, size_t key_bytes,
                           size_t value_bytes)
{
    static uint8_t keys[TXN_COMPOUND_LIST_MAX][KEY_BYTES_MAX];
    struct buf *value = value_create(FORM_BYTES, value_bytes);
    uint32_t list_max =
        (uint32_t)TL_MIN(MIB / (key_bytes + value_bytes) + 1, TXN_COMPOUND_LIST_MAX);
    for (uint32_t number = 0; number < count;) {
        struct txn *txn = txn_create(0, list_max, 0);
        for (uint32_t i = 0; i < list_max && number < count; i++) {
            txn->ops[TXN_THEN][txn->ops_count[TXN_THEN]++] =
                (struct txn_op){.type = COMMAND_PUT,
                                .key = numbered_key(folder, number++, key_bytes, keys[i]),
                                .value = buf_bytes(value)};
        }
        struct buf *encoded = txn_encode(txn);
        append(run, (struct command){.type = COMMAND_TXN,
                                     .is_extended = true,
                                     .is_compound = txn_traits(txn).is_compound,
                                     .value = buf_bytes(encoded)});
        buf_release(encoded);
        txn_destroy(txn);
        if (one_in(8)) run_step_replicas(run);
    }
    buf_release(value);
}

static void fill_folder(struct run *run, char folder, uint32_t count, size_t value_bytes)
{
    fill_with_keys(run, folder, count, NUMBERED_KEY_BYTES, value_bytes);
}

static void send_deletion(struct run *run, enum deletion_extent extent)
{
    append(run, (struct command){.type = COMMAND_DELETE_RANGE, .extent = extent});
    run_step_replicas(run);
}

/* Fills the folders a and b up to one limit of a whole deletion. Returns the size of the value with
 * which the key "c" then exceeds that limit by the least amount. */
static size_t fill_to_limit(struct run *run, enum limit limit)
{
    if (limit == LIMIT_WHOLE_KEYS) {
        fill_folder(run, 'a', KV_WHOLE_KEYS_MAX, any_size(64) - 1);
    } else if (limit == LIMIT_LARGE_KEYS) {
        fill_folder(run, 'a', KV_LARGE_KEYS_MAX, any_size(64) - 1);
    } else if (limit == LIMIT_LARGE_BYTES) {
        const uint32_t event_bytes = 2 * KIB << below(2);
        fill_with_keys(run, 'a', KV_LARGE_BYTES_MAX / event_bytes, event_bytes - EVENT_HEAD_BYTES,
                       any_size(64) - 1);
    } else if (limit == LIMIT_VERSIONS) {
        send_rule(run, bytes_of("a"), VERSIONS_COUNT_MIN);
        send_rule(run, bytes_of("c"), VERSIONS_COUNT_MIN);
        fill_folder(run, 'a', KV_DELETION_KEYS_MAX, any_size(8 * KIB));
        fill_folder(run, 'b', any_size(2000), 1);
    } else {
        const size_t head_bytes = EVENT_HEAD_BYTES + NUMBERED_KEY_BYTES + ROW_HEADER_BYTES;
        size_t event_bytes = 2 * KIB * any_size(64);
        uint32_t count = (uint32_t)(EVENT_REVISION_BYTES_MAX / event_bytes - 1);
        fill_folder(run, 'a', count, event_bytes - head_bytes);
        return EVENT_REVISION_BYTES_MAX - count * event_bytes - head_bytes + 1;
    }
    return 0;
}

void generate_deletions(struct run *run, uint64_t number)
{
    /* The last two cases take seconds, so only every fourth round has them. */
    bool has_all = number / LIMITS_COUNT % 4 == 0;
    enum limit limit = (enum limit)(number % (has_all ? LIMITS_COUNT : LIMIT_LARGE_BYTES));
    bool is_large = limit >= LIMIT_LARGE_BYTES || (limit == LIMIT_VERSIONS && one_in(2));
    size_t value_bytes = fill_to_limit(run, limit);
    send_sweeps(run, 40);
    fill_folder(run, 'c', 1, value_bytes);
    send_deletion(run, is_large ? DELETION_LARGE : DELETION_WHOLE);

    /* Either previous rows are dropped, a step makes the rest fit, or the last key goes or
     * shrinks. */
    uint8_t space[NUMBERED_KEY_BYTES];
    if (limit == LIMIT_PREVIOUS_ROWS) {
        is_large = true;
    } else if (one_in(4)) {
        send_deletion(run, DELETION_WHOLE_OR_STEP);
    } else if (value_bytes > 0) {
        fill_folder(run, 'c', 1, value_bytes - 1);
    } else {
        append(run, (struct command){.type = COMMAND_DELETE,
                                     .key = numbered_key('c', 0, sizeof space, space)});
    }
    enum deletion_extent whole = one_in(2) ? DELETION_WHOLE : DELETION_WHOLE_OR_STEP;
    send_deletion(run, is_large || one_in(3) ? DELETION_LARGE : whole);
    compare_all(&run->replicas[0]);
    compare_past_states(run);

    append(run, (struct command){.type = COMMAND_PURGE});
    run->clock_us += HOUR_US;
    send_sweeps(run, 40);
}
