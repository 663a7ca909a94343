/* test_past_select.c - the selection of a past state from the indexes of lasting versions. */

#include "versions/past_select.h"

#include "tests/lib/unit.h"
#include "trilith/base/assert.h"

#define VERSIONS_MAX 3u

/* In these tests, the time of a version is ten times its revision, except for a touch. */
#define CHANGE(kind, at) .revision = (at), .time_us = 10 * (at), .change = TRILITH_CHANGE_##kind
#define PUT(at) CHANGE(PUT, at)
#define TOUCH(at, time) .revision = (at), .time_us = (time), .change = TRILITH_CHANGE_TOUCH

struct key {
    uint64_t first_revision;
    struct trilith_version versions[VERSIONS_MAX]; /* newest first; unused ones are zeros */
};

static struct past_choice select_key(struct past_select *select, const struct key *key)
{
    struct trilith_version_index index = {.versions = key->versions,
                                          .first_us = 10 * key->first_revision,
                                          .first_revision = key->first_revision};
    while (index.versions_count < VERSIONS_MAX && key->versions[index.versions_count].revision != 0)
        index.versions_count++;
    return past_select_key(select, &index);
}

static void expect_choice(const char *name, const struct key *key, struct past_point point,
                          struct past_choice expected)
{
    struct past_select select = {.point = point};
    const struct past_choice choice = select_key(&select, key);
    cr_expect(choice.verdict == expected.verdict && choice.revision == expected.revision,
              "%s, by %s: verdict %d, revision %d", name, point.revision != 0 ? "revision" : "time",
              (int)choice.verdict, (int)choice.revision);
    past_select_clear(&select);
}

/* Each case is judged at revision 5, and at the time of that revision. */
static const struct {
    const char *name;
    struct key key;
    struct past_choice choice;
} key_cases[] = {
    {"unchanged", {2, {{PUT(2)}}}, {PAST_PRESENT, 2}},
    {"changed before and after", {2, {{PUT(6)}, {PUT(4)}, {PUT(2)}}}, {PAST_PRESENT, 4}},
    {"changed at the point", {2, {{PUT(6)}, {PUT(5)}, {PUT(2)}}}, {PAST_PRESENT, 5}},
    {"created later", {6, {{PUT(7)}, {PUT(6)}}}, {PAST_ABSENT, 0}},
    {"deleted", {2, {{PUT(6)}, {CHANGE(DELETE, 5)}, {PUT(2)}}}, {PAST_ABSENT, 0}},
    {"deleted later", {2, {{CHANGE(DELETE, 6)}, {PUT(2)}}}, {PAST_PRESENT, 2}},
    {"expired", {2, {{CHANGE(EXPIRE, 4)}, {PUT(2), .has_expiry = true}}}, {PAST_ABSENT, 0}},
    {"expired later", {2, {{CHANGE(EXPIRE, 6)}, {PUT(2), .has_expiry = true}}}, {PAST_EXPIRING, 2}},
    {"permanent again", {2, {{PUT(4)}, {PUT(2), .has_expiry = true}}}, {PAST_PRESENT, 4}},
    {"touched", {2, {{TOUCH(2, 25), .has_expiry = true}, {PUT(2)}}}, {PAST_EXPIRING, 2}},
    {"older ones displaced", {1, {{PUT(6)}, {PUT(4)}}}, {PAST_PRESENT, 4}},
    {"displaced", {2, {{PUT(7)}, {PUT(6)}}}, {PAST_DISPLACED, 0}},
    {"created at the point, displaced", {5, {{PUT(7)}, {PUT(6)}}}, {PAST_DISPLACED, 0}},
    {"created later, displaced", {6, {{PUT(8)}, {PUT(7)}}}, {PAST_CREATED_LATER, 0}},
    {"created later, displaced to its touch",
     {6, {{PUT(7)}, {TOUCH(6, 65)}}},
     {PAST_CREATED_LATER, 0}},
    {"purged", {2, {{PUT(6)}, {PUT(2), .is_purged = true}}}, {PAST_PURGED, 2}},
    {"older one purged", {2, {{PUT(4)}, {PUT(2), .is_purged = true}}}, {PAST_PRESENT, 4}},
    {"purged lock",
     {2, {{PUT(6)}, {PUT(2), .has_expiry = true, .is_purged = true}}},
     {PAST_EXPIRING, 2}},
    {"adopted", {2, {{PUT(6)}, {PUT(2), .is_adopted = true}}}, {PAST_PRESENT, 2}},
    {"adopted later", {6, {{PUT(6), .is_adopted = true}}}, {PAST_UNDATED, 0}},
    {"lost later", {2, {{CHANGE(DELETE, 6), .is_adopted = true}, {PUT(2)}}}, {PAST_UNDATED, 0}},
    {"adopted after the next change",
     {2, {{PUT(7), .is_adopted = true}, {PUT(6)}, {PUT(2)}}},
     {PAST_PRESENT, 2}},
};

Test(past_select, each_key_has_its_verdict)
{
    for (size_t i = 0; i < TL_COUNT_OF(key_cases); i++) {
        const struct past_point points[] = {{.time_us = 50}, {.revision = 5}};
        for (size_t j = 0; j < TL_COUNT_OF(points); j++)
            expect_choice(key_cases[i].name, &key_cases[i].key, points[j], key_cases[i].choice);
    }
}

Test(past_select, later_touch_counts_only_where_its_order_is_unknown)
{
    const struct key key = {2, {{TOUCH(2, 70), .has_expiry = true}, {PUT(2)}}};
    expect_choice("touched later", &key, (struct past_point){.time_us = 50},
                  (struct past_choice){PAST_PRESENT, 2});
    expect_choice("touched later", &key, (struct past_point){.revision = 5},
                  (struct past_choice){PAST_EXPIRING, 2});
}

/* Each case is judged at the time 50, with the horizon 10. */
static const struct {
    const char *name;
    struct key keys[2];
    uint64_t torn_us;
} transaction_cases[] = {
    {"both parts before",
     {{4, {{PUT(4), .attempt_us = 35}}}, {5, {{PUT(5), .attempt_us = 35}}}},
     0},
    {"both parts after", {{6, {{PUT(6), .attempt_us = 35}}}, {7, {{PUT(7), .attempt_us = 35}}}}, 0},
    {"two transactions", {{4, {{PUT(4), .attempt_us = 35}}}, {6, {{PUT(6), .attempt_us = 36}}}}, 0},
    {"separated", {{4, {{PUT(4), .attempt_us = 35}}}, {6, {{PUT(6), .attempt_us = 35}}}}, 40},
    {"separated, with a fast coordinator",
     {{6, {{PUT(6), .attempt_us = 90}}}, {4, {{PUT(4), .attempt_us = 90}}}},
     40},
    {"separated from a deletion",
     {{2, {{CHANGE(DELETE, 4), .attempt_us = 35}, {PUT(2)}}}, {6, {{PUT(6), .attempt_us = 35}}}},
     40},
    {"early part overwritten",
     {{4, {{PUT(5)}, {PUT(4), .attempt_us = 35}}}, {6, {{PUT(6), .attempt_us = 35}}}},
     40},
    {"early part may be displaced",
     {{3, {{PUT(5)}, {PUT(4)}}}, {6, {{PUT(6), .attempt_us = 25}}}},
     25},
    {"begun after the displaced versions",
     {{3, {{PUT(5)}, {PUT(4)}}}, {6, {{PUT(6), .attempt_us = 45}}}},
     0},
    {"begun before the horizon", {{2, {{PUT(2)}}}, {6, {{PUT(6), .attempt_us = 9}}}}, 9},
};

Test(past_select, separated_transaction_is_found)
{
    for (size_t i = 0; i < TL_COUNT_OF(transaction_cases); i++) {
        struct past_select select = {.point.time_us = 50};
        for (size_t j = 0; j < TL_COUNT_OF(transaction_cases[i].keys); j++)
            (void)select_key(&select, &transaction_cases[i].keys[j]);
        uint64_t torn_us = past_select_find_torn(&select, 10);
        cr_expect(torn_us == transaction_cases[i].torn_us, "%s: %d", transaction_cases[i].name,
                  (int)torn_us);
        past_select_clear(&select);
    }
}

Test(past_select, only_earlier_parts_count_as_transactions)
{
    struct past_select select = {.point.time_us = 50};
    (void)select_key(&select, &(struct key){2, {{PUT(6), .attempt_us = 55}, {PUT(2)}}});
    cr_assert(!past_select_has_transactions(&select));
    (void)select_key(&select, &(struct key){2, {{PUT(2), .attempt_us = 15}}});
    cr_assert(past_select_has_transactions(&select));
    past_select_clear(&select);
}

Test(past_select, revision_ignores_the_parts_of_a_restored_cluster)
{
    struct past_select select = {.point.revision = 5};
    (void)select_key(&select, &(struct key){4, {{PUT(4), .attempt_us = 35}}});
    (void)select_key(&select, &(struct key){6, {{PUT(6), .attempt_us = 35}}});
    cr_assert_eq(past_select_find_torn(&select, 10), 0);
    past_select_clear(&select);
}
