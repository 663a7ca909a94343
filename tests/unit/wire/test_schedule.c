/* Tests of the stored backup schedule, and of the rules by which a node claims a scheduled
 * backup. */

#include <criterion/criterion.h>

#include "trilith/wire/schedule.h"

#define HOUR_MS UINT64_C(3600000)

static const struct schedule example = {
    .last = {.time_ms = 10 * HOUR_MS + 5000, .bytes = 7, .interval_s = 3600, .destination = "s3:ö"},
    .claim = {.holder = "db1", .time_ms = 11 * HOUR_MS, .ttl_s = 60},
};

Test(schedule, only_a_whole_row_decodes)
{
    struct buf *value = schedule_encode(&example);
    struct schedule decoded;
    for (size_t count = 0; count < value->count; count++) {
        cr_assert_eq(schedule_decode(bytes_make(value->data, count), &decoded), TL_ERR_INVALID);
    }
    cr_assert_eq(schedule_decode(buf_bytes(value), &decoded), TL_OK);
    struct buf *again = schedule_encode(&decoded);
    cr_assert(bytes_equal(buf_bytes(value), buf_bytes(again)));
    buf_release(value);
    buf_release(again);
}

Test(schedule, a_destination_cannot_control_a_terminal)
{
    const char *const texts[] = {"", "a\n", "\x1b[2J", "\x7f", "\xc2\x9b", "\xff"};
    for (size_t i = 0; i < TL_COUNT_OF(texts); i++) {
        cr_assert_not(schedule_destination_is_valid(bytes_of(texts[i])), "text %zu", i);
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
