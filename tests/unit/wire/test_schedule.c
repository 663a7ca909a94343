/* Tests of the stored backup schedule, and of the rules by which a node claims a scheduled
 * backup. */

#include "tests/lib/unit.h"
#include "trilith/base/log.h"
#include "trilith/wire/schedule.h"

#define HOUR_MS UINT64_C(3600000)

static const struct schedule example = {
    .last = {.time_ms = 10 * HOUR_MS + 5000, .bytes = 7, .interval_s = 3600, .destination = "s3:ö"},
    .claim = {.holder = "db1", .time_ms = 11 * HOUR_MS, .ttl_s = 60},
};

static void check_encoding(const struct schedule *schedule)
{
    struct buf *value = schedule_encode(schedule);
    struct schedule decoded;
    for (size_t count = 0; count < value->count; count++) {
        cr_assert_eq(schedule_decode(bytes_make(value->data, count), &decoded), TL_ERR_INVALID);
    }
    cr_assert_eq(schedule_decode(buf_bytes(value), &decoded), TL_OK);
    cr_assert_str_eq(decoded.id.name, schedule->id.name);
    cr_assert_eq(decoded.id.is_archive, schedule->id.is_archive);
    struct buf *again = schedule_encode(&decoded);
    cr_assert(bytes_equal(buf_bytes(value), buf_bytes(again)));
    value->data[0] = 5;
    cr_assert_eq(schedule_decode(buf_bytes(value), &decoded), TL_ERR_INVALID, "an unknown format");
    buf_release(value);
    buf_release(again);
}

Test(schedule, only_a_whole_row_decodes)
{
    struct schedule schedule = example;
    check_encoding(&schedule);
    memset(schedule.id.name, 'n', SCHEDULE_NAME_BYTES_MAX);
    check_encoding(&schedule);
    schedule.id.is_archive = true;
    check_encoding(&schedule);
    schedule.stored = (struct archive_position){SCHEDULE_INDEXES_MAX, {7, SCHEDULE_INDEX_MAX}};
    check_encoding(&schedule);

    struct buf *value = schedule_encode(&schedule);
    value->data[value->count - 1] = 0xff;
    cr_assert_eq(schedule_decode(buf_bytes(value), &schedule), TL_ERR_INVALID, "a huge index");
    buf_release(value);
}

Test(schedule, a_destination_cannot_control_a_terminal)
{
    const char *const texts[] = {"", "a\n", "\x1b[2J", "\x7f", "\xc2\x9b", "\xff"};
    for (size_t i = 0; i < TL_COUNT_OF(texts); i++) {
        cr_assert_not(schedule_destination_is_valid(bytes_of(texts[i])), "text %zu", i);
        cr_assert_not(schedule_name_is_valid(bytes_of(texts[i])), "text %zu", i);
    }
}

Test(schedule, a_claim_excludes_other_holders_until_it_expires)
{
    struct backup_claim other = {.holder = "db2", .time_ms = 11 * HOUR_MS + 59999};
    cr_assert_not(schedule_is_taken(&example, &example.claim));
    cr_assert(schedule_is_taken(&example, &other));
    other.time_ms++;
    cr_assert_not(schedule_is_taken(&example, &other));
    other.time_ms = 11 * HOUR_MS - 2000;
    cr_assert(schedule_is_taken(&example, &other));
    other.time_ms = HOUR_MS;
    cr_assert_not(schedule_is_taken(&example, &other), "the clocks were set back");
}

Test(schedule, each_interval_gets_one_backup)
{
    cr_assert(schedule_is_due(&(struct schedule){.last = {.time_ms = 0}}, 1, 3600));
    cr_assert_not(schedule_is_due(&example, 11 * HOUR_MS - 1, 3600));
    cr_assert(schedule_is_due(&example, 11 * HOUR_MS, 3600));
    cr_assert(schedule_is_due(&example, HOUR_MS, 3600), "the clocks were set back");
    cr_assert_eq(schedule_age_s(&example, 11 * HOUR_MS), 3595);
    cr_assert_eq(schedule_age_s(&example, HOUR_MS), 9 * 3600 + 5);
}

Test(schedule, a_missing_old_or_future_record_is_overdue)
{
    cr_assert_not(schedule_is_overdue(&example, 12 * HOUR_MS + 5000));
    cr_assert(schedule_is_overdue(&example, 12 * HOUR_MS + 6000));
    struct schedule archive = {.id = {"far", true}};
    cr_assert(schedule_is_overdue(&archive, 1));
    archive.last.time_ms = 9 * HOUR_MS;
    cr_assert_not(schedule_is_overdue(&archive, 9 * HOUR_MS + 300000));
    cr_assert(schedule_is_overdue(&archive, 9 * HOUR_MS + 301000));
    cr_assert(schedule_is_overdue(&archive, HOUR_MS), "the clocks were set back");
}

static struct schedules all;

/* Loads a schedule of backups into a slot of `all`. */
static void load(uint32_t slot, const char *name, const char *file, uint64_t time_ms)
{
    struct schedule schedule = {.last = {.time_ms = time_ms}};
    (void)text_format(schedule.id.name, sizeof schedule.id.name, "%s", name);
    (void)text_format(schedule.last.destination, sizeof schedule.last.destination, "%s", file);
    struct buf *value = schedule_encode(&schedule);
    schedules_load(&all, slot, 7, buf_bytes(value));
    buf_release(value);
}

static uint32_t listed_count(void)
{
    const struct schedule *list[SCHEDULE_SLOTS_COUNT];
    return schedules_list(&all, false, list);
}

Test(schedule, a_misplaced_or_repeated_row_leaves_its_slot_free)
{
    load(0, "near", "/near/1", 1);
    load(1, "far", "s3:1", 1);
    load(2, "far", "s3:2", 2);
    load(3, "", "/near/1", 1);
    cr_assert_eq(listed_count(), 1);
    cr_assert_eq(schedules_find_free(&all), 2);
    cr_assert_eq(all.revisions[2], 7, "the next write must replace the row");
}

Test(schedule, a_name_replaces_the_unnamed_schedule_of_its_directory)
{
    const struct {
        const char *unnamed, *named;
        bool is_replaced;
    } cases[] = {{"/a/1", "/a/2", true},
                 {"s3:1", "s3:2", true},
                 {"/a/1", "/ab/2", false},
                 {"/a/b/1", "/a/2", false},
                 {"tape1", "tape2", false}};
    for (size_t i = 0; i < TL_COUNT_OF(cases); i++) {
        load(0, "", cases[i].unnamed, 1);
        load(1, "near", cases[i].named, 2);
        uint32_t slot = schedules_find_to_forget(&all, &all.slots[1].id);
        cr_assert_eq(slot, cases[i].is_replaced ? 0 : 1, "case %zu", i);
        cr_assert_eq(listed_count(), cases[i].is_replaced ? 1 : 2, "case %zu", i);
    }
}

Test(schedule, a_backup_from_the_future_does_not_hide_the_newest)
{
    cr_assert_eq(schedules_newest(&all, HOUR_MS)->last.time_ms, 0);
    load(0, "", "/old/1", HOUR_MS);
    load(1, "near", "/near/1", 2 * HOUR_MS);
    load(2, "far", "s3:1", 11 * HOUR_MS);
    cr_assert_str_eq(schedules_newest(&all, 3 * HOUR_MS)->id.name, "near");
}
