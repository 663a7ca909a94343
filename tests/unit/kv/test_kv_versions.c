/* Tests of lasting versions in the state machine: writes, the sweep, purges and the clock. */

#include <stdio.h>

#include "kv_fixture.h"
#include "tests/lib/unit.h"
#include "trilith/wire/formats.h"
#include "trilith/wire/snapshot_chunk.h"

#define SECOND_US UINT64_C(1000000)
#define HOUR_US (3600 * SECOND_US)

static struct kv_fixture fixture;
static uint64_t clock_us;
static const char *author;
static struct version_index found; /* the result of read_index() */

static struct kv_result run(struct command command)
{
    command.is_timed |= command.ttl_s != 0;
    command.value_bytes_max = VALUE_BYTES_MAX;
    command_set_format(&command, FORMATS_AUTHORS, bytes_of(author));
    command.clock_us = clock_us += SECOND_US;
    return kv_fixture_do(&fixture, &command);
}

static void begin(void)
{
    kv_fixture_init(&fixture);
    clock_us = 1800000000 * SECOND_US;
    author = "ann";
    const struct command mark = {.type = COMMAND_MARK, .format_version = FORMATS_AUTHORS};
    (void)kv_fixture_do(&fixture, &mark);
}

static void end(void)
{
    kv_fixture_deinit(&fixture);
}

TestSuite(kv_versions, .init = begin, .fini = end, .timeout = 600);

static uint64_t put(const char *key, const char *value)
{
    return run((struct command){
                   .type = COMMAND_PUT, .key = bytes_of(key), .value = bytes_of(value)})
        .revision;
}

static void erase(const char *key)
{
    cr_assert_eq(run((struct command){.type = COMMAND_DELETE, .key = bytes_of(key)}).status,
                 KV_DELETED);
}

static struct kv_result set_rule(const char *prefix, uint32_t count)
{
    uint8_t space[RULE_SETTINGS_BYTES];
    const struct version_rule rule = {
        .prefix = bytes_of(prefix), .count = count, .deleted_for_s = 7200};
    return run(command_of_rule(&rule, space));
}

/* Runs the sweep in small steps while it has work, and returns their number. */
static uint32_t sweep(void)
{
    uint32_t count = 0;
    while (run((struct command){.type = COMMAND_SWEEP, .items_max = 2}).status == KV_REPLACED)
        cr_assert_lt(++count, 1000);
    return count;
}

static void keep(const char *prefix, uint32_t count)
{
    cr_assert_neq(set_rule(prefix, count).status, KV_CONDITION_FAILED);
    cr_assert_gt(sweep(), 0);
}

static const struct version_rule *first_rule(void)
{
    cr_assert_gt(fixture.state.versions.rules.count, 0);
    return &fixture.state.versions.rules.all[0];
}

static bool find_item(struct versions_key key, struct bytes *out_value)
{
    uint8_t space[ENV_KEY_BYTES_MAX];
    const struct buf *row = kv_fake_find(fixture.table, versions_key_make(key, space));
    struct row_header header;
    if (row == NULL) return false;
    cr_assert_eq(row_decode(buf_bytes(row), true, &header), TL_OK);
    *out_value = row_value(buf_bytes(row), &header);
    return true;
}

/* Reads the index of a key into `found`, and returns the number of its versions. */
static uint32_t read_index(const char *key)
{
    struct bytes value;
    if (!find_item((struct versions_key){.item = VERSIONS_INDEX, .key = bytes_of(key)}, &value))
        return 0;
    cr_assert(version_index_decode(value, &found));
    return found.count;
}

/* Returns the versions of a key from old to new: each value, or a sign for what has none. */
static const char *describe(const char *key)
{
    static char text[200];
    size_t at = 0;
    text[0] = '\0';
    for (uint32_t i = 0, count = read_index(key); i < count; i++) {
        const struct version *version = &found.versions[i];
        struct bytes value = bytes_of(version->change == VERSION_DELETE ? "-" : "x");
        if (!version_is_deletion(version) &&
            !find_item((struct versions_key){VERSIONS_VALUE, version->revision, bytes_of(key)},
                       &value)) {
            value = bytes_of("?");
        }
        at += (size_t)snprintf(text + at, sizeof text - at, "%s%.*s", i > 0 ? " " : "",
                               (int)value.count, (const char *)value.data);
    }
    return text;
}

static size_t items_count(void)
{
    return kv_fake_count(fixture.table, ENV_KEY_VERSIONS);
}

static uint64_t purge(const char *start, const char *end_key)
{
    struct kv_result result = run((struct command){
        .type = COMMAND_PURGE, .key = bytes_of(start), .value = bytes_of(end_key)});
    cr_assert_eq(result.results.count, 0);
    return result.deleted_count;
}

Test(kv_versions, the_last_versions_stay_with_time_and_author)
{
    keep("cfg/", 3);
    uint64_t first_revision = put("cfg/a", "1");
    uint64_t first_us = clock_us;
    (void)put("cfg/a", "2");
    (void)put("other", "3");
    author = "bob";
    erase("cfg/a");
    uint64_t revision = put("cfg/a", "4");

    cr_assert_str_eq(describe("cfg/a"), "2 - 4");
    cr_assert_eq(found.first_us, first_us);
    cr_assert_eq(found.first_revision, first_revision);
    cr_assert(bytes_equal(found.versions[0].author, bytes_of("ann")));
    cr_assert(bytes_equal(found.versions[1].author, bytes_of("bob")));
    cr_assert_eq(found.versions[2].revision, revision);
    cr_assert_eq(found.versions[2].time_us, clock_us);
    cr_assert_eq(items_count(), 1 + 1 + 2);
    cr_assert_eq(fixture.state.group.rows_count, 2);
}

Test(kv_versions, a_new_rule_adopts_the_keys_and_then_has_a_horizon)
{
    const char *const keys[] = {"a", "cfg/1", "cfg/2", "cfg/3", "cfg/4", "cfg/5", "cfg0", "d/1"};
    for (size_t i = 0; i < TL_COUNT_OF(keys); i++) (void)put(keys[i], keys[i]);
    cr_assert_eq(set_rule("d/", 5).status, KV_CREATED);
    cr_assert_eq(set_rule("cfg/", 5).status, KV_CREATED);
    uint64_t revision = put("cfg/4", "new");
    cr_assert_not(first_rule()->is_ready);

    (void)sweep();
    cr_assert(first_rule()->is_ready);
    cr_assert_eq(first_rule()->horizon_us, clock_us - SECOND_US);
    cr_assert_eq(first_rule()->horizon_revision, revision);
    cr_assert_eq(fixture.state.group.revision, revision);
    cr_assert_str_eq(describe("cfg/4"), "new");
    cr_assert_not(found.versions[0].is_adopted);
    cr_assert_str_eq(describe("d/1"), "d/1");
    cr_assert(found.versions[0].is_adopted && found.versions[0].author.count == 0);
    cr_assert_eq(items_count(), 1 + 2 * 6);
}

Test(kv_versions, a_lower_count_trims_and_a_removal_leaves_nothing)
{
    keep("cfg/", 5);
    uint64_t horizon_us = first_rule()->horizon_us;
    for (const char *const *value = (const char *const[]){"1", "2", "3", "4", NULL}; *value;
         value++)
        (void)put("cfg/a", *value);
    keep("cfg/", 2);
    cr_assert_str_eq(describe("cfg/a"), "3 4");
    cr_assert_eq(items_count(), 1 + 1 + 2);
    cr_assert_eq(first_rule()->horizon_us, horizon_us);

    cr_assert_eq(set_rule("cfg/", 0).status, KV_REPLACED);
    cr_assert_eq(set_rule("cfg/", 2).rule_conflict, RULE_IS_BEING_REMOVED);
    (void)put("cfg/b", "1");
    (void)sweep();
    cr_assert_eq(items_count(), 0);
    cr_assert_eq(set_rule("cfg/", 0).status, KV_NOT_FOUND);
}

Test(kv_versions, rules_do_not_overlap_and_are_limited)
{
    cr_assert_eq(set_rule("cfg/", 2).status, KV_CREATED);
    cr_assert_eq(set_rule("cfg/a", 2).rule_conflict, RULE_OVERLAPS);
    cr_assert_eq(set_rule("", 2).rule_conflict, RULE_OVERLAPS);
    cr_assert_eq(set_rule("cfg/a", 0).rule_conflict, RULE_OVERLAPS);
    for (uint32_t i = 1; i < VERSION_RULES_MAX; i++)
        cr_assert_eq(set_rule((char[]){(char)('!' + i), '\0'}, 2).status, KV_CREATED);
    cr_assert_eq(set_rule("z", 2).rule_conflict, RULES_ARE_FULL);
    cr_assert_eq(set_rule("cfg/", 9).status, KV_REPLACED);
}

Test(kv_versions, only_the_first_expiry_of_a_key_is_a_version)
{
    keep("", 3);
    (void)put("k", "1");
    for (int i = 0; i < 3; i++)
        (void)run((struct command){.type = COMMAND_TOUCH, .key = bytes_of("k"), .ttl_s = 1});
    (void)run((struct command){.type = COMMAND_TICK, .is_timed = true, .stamp_us = HOUR_US});
    cr_assert_str_eq(describe("k"), "1 1 x");
    cr_assert(!found.versions[0].has_expiry && found.versions[1].has_expiry);
    cr_assert_eq(found.versions[1].change, VERSION_TOUCH);

    /* The two versions share their value, which lasts as long as the second. */
    (void)put("k", "2");
    cr_assert_str_eq(describe("k"), "1 x 2");
    (void)put("k", "3");
    cr_assert_eq(items_count(), 1 + 1 + 2);
}

Test(kv_versions, forgetting_a_deleted_key_raises_the_horizon)
{
    keep("cfg/", 5);
    (void)put("cfg/a", "1");
    (void)put("cfg/b", "1");
    erase("cfg/a");
    uint64_t deleted_us = clock_us;
    uint64_t revision = fixture.state.group.revision;
    clock_us += HOUR_US;
    erase("cfg/b");
    cr_assert_eq(sweep(), 0);

    clock_us += HOUR_US;
    cr_assert_gt(sweep(), 0);
    cr_assert_str_eq(describe("cfg/a"), "");
    cr_assert_str_eq(describe("cfg/b"), "1 -");
    cr_assert_eq(first_rule()->horizon_us, deleted_us);
    cr_assert_eq(first_rule()->horizon_revision, revision);

    clock_us += HOUR_US;
    cr_assert_gt(sweep(), 0);
    cr_assert_eq(items_count(), 1);
    cr_assert_eq(kv_sweep_due_us(&fixture.state.group, &fixture.state.versions.rules), UINT64_MAX);
}

Test(kv_versions, a_purge_leaves_the_index_and_the_present_value)
{
    keep("", 5);
    for (const char *const *key = (const char *const[]){"a", "b", "c", NULL}; *key; key++) {
        (void)put(*key, "old");
        (void)put(*key, "new");
    }
    (void)run((struct command){.type = COMMAND_TOUCH, .key = bytes_of("a"), .ttl_s = 9});
    erase("b");

    author = "root";
    cr_assert_eq(purge("", "c"), 3);
    cr_assert_eq(purge("", "c"), 0);
    cr_assert_str_eq(describe("c"), "old new");
    cr_assert_str_eq(describe("b"), "? ? -");
    cr_assert_str_eq(describe("a"), "? new new");
    cr_assert(found.versions[0].is_purged && !found.versions[1].is_purged);
    cr_assert(bytes_equal(found.purged_by, bytes_of("root")));
    cr_assert_eq(found.purged_us, clock_us - SECOND_US);
}

Test(kv_versions, a_clock_that_is_slightly_behind_keeps_the_order)
{
    keep("", 5);
    (void)put("k", "1");
    uint64_t time_us = clock_us;
    clock_us -= KV_CLOCK_TOLERANCE_US;
    (void)put("k", "2");
    cr_assert_eq(read_index("k"), 2);
    cr_assert_eq(found.versions[1].time_us, time_us);
    cr_assert(first_rule()->is_ready);
}

Test(kv_versions, a_clock_that_was_set_back_has_no_horizon_until_it_has_caught_up)
{
    keep("", 5);
    (void)put("k", "1");
    uint64_t highest_us = clock_us;
    clock_us -= HOUR_US;
    (void)put("k", "2");
    cr_assert_eq(read_index("k"), 2);
    cr_assert_eq(found.versions[1].time_us, clock_us);
    cr_assert_eq(sweep(), 0);
    cr_assert(!first_rule()->is_ready && fixture.state.versions.rules.is_clock_set_back);

    clock_us += HOUR_US;
    cr_assert_gt(sweep(), 0);
    cr_assert(first_rule()->is_ready && !fixture.state.versions.rules.is_clock_set_back);
    cr_assert_geq(first_rule()->horizon_us, highest_us);
}

Test(kv_versions, setting_a_rule_again_corrects_the_times_of_a_clock_that_was_ahead)
{
    keep("", 5);
    (void)put("k", "1");
    uint64_t right_us = clock_us;
    clock_us += 1000 * HOUR_US;
    (void)put("k", "2");
    clock_us = right_us + HOUR_US;
    (void)put("k", "3");

    keep("", 5);
    cr_assert_str_eq(describe("k"), "1 2 3");
    cr_assert_eq(found.versions[0].time_us, right_us);
    cr_assert_leq(found.versions[1].time_us, first_rule()->horizon_us);
    cr_assert_lt(first_rule()->horizon_us, clock_us);
}

/* Loads the index of a key that was deleted at time_us, as a restore does. */
static void load_index(const char *key, uint64_t time_us)
{
    const struct version_index index = {
        .first_us = time_us,
        .first_revision = 1,
        .count = 1,
        .versions = {{.revision = 1, .time_us = time_us, .change = VERSION_DELETE}}};
    uint8_t space[ENV_KEY_BYTES_MAX], item[200];
    struct bytes env_key =
        versions_key_make((struct versions_key){VERSIONS_INDEX, 0, bytes_of(key)}, space);
    struct buf *row = version_index_encode(&index, env_key, 0);
    size_t bytes = snapshot_item_bytes(env_key, buf_bytes(row));
    cr_assert_leq(bytes, sizeof item);
    snapshot_item_write(item, env_key, buf_bytes(row));
    buf_release(row);

    const struct command load = {.type = COMMAND_LOAD,
                                 .condition_revision = fixture.state.group.revision,
                                 .value = bytes_make(item, bytes)};
    cr_assert_eq(run(load).status, KV_CREATED);
}

Test(kv_versions, a_write_before_the_first_sweep_is_not_older_than_the_restored_versions)
{
    uint64_t restored_us = clock_us + KV_CLOCK_TOLERANCE_US / 2;
    load_index("old", restored_us);
    load_index("wrong", clock_us + HOUR_US);
    (void)set_rule("", 5);
    (void)put("new", "1");
    cr_assert_eq(read_index("new"), 1);
    cr_assert_eq(found.versions[0].time_us, restored_us);
}

Test(kv_versions, the_rules_are_read_again_after_a_start)
{
    keep("cfg/", 2);
    const struct group_state state = fixture.state.group;
    kv_state_deinit(&fixture.state);
    kv_state_init(&fixture.state, &state);
    (void)put("cfg/a", "1");
    cr_assert_str_eq(describe("cfg/a"), "1");
}

Test(kv_versions, a_damaged_index_stops_the_entry)
{
    keep("", 2);
    (void)put("k", "1");
    struct buf *row = kv_fake_find(fixture.table, bytes_of("pik"));
    row->data[row->count - 1] ^= 1;
    const struct command command = {.type = COMMAND_DELETE, .key = bytes_of("k")};
    cr_assert_eq(kv_fixture_apply(&fixture, command_encode(&command), NULL), TL_ERR_CORRUPT);
}
