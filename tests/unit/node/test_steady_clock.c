/* Tests that the steady clock follows a jump of the wall clock only after the jump has lasted. */

#include "src/node/rules/steady_clock.h"
#include "tests/lib/unit.h"

constexpr uint64_t START_US = 1'800'000'000'000'000;
constexpr int64_t SECOND_US = 1'000'000;
constexpr int64_t DAY_US = 86'400 * SECOND_US;
constexpr uint64_t HOLD_S = STEADY_CLOCK_HOLD_NS / 1'000'000'000;

/* Observes a wall clock with this error, and returns the error of the steady clock. */
static int64_t observe(struct steady_clock *clock, uint64_t now_s, int64_t error_us)
{
    uint64_t true_us = START_US + (now_s * SECOND_US);
    uint64_t now_ns = now_s * 1'000'000'000;
    steady_clock_observe(clock, true_us + (uint64_t)error_us, now_ns);
    return (int64_t)(steady_clock_us(clock, true_us + (uint64_t)error_us, now_ns) - true_us);
}

Test(steady_clock, follows_its_first_reading_and_small_steps)
{
    struct steady_clock clock = {};
    cr_assert_eq(observe(&clock, 1, DAY_US), DAY_US);
    cr_assert_eq(observe(&clock, 2, DAY_US - STEADY_CLOCK_JUMP_US), DAY_US - STEADY_CLOCK_JUMP_US);
    cr_assert_eq(observe(&clock, 3, DAY_US), DAY_US);
}

Test(steady_clock, follows_a_jump_only_after_it_has_lasted)
{
    for (int64_t jump_us = -40 * DAY_US; jump_us <= 40 * DAY_US; jump_us += 80 * DAY_US) {
        struct steady_clock clock = {};
        cr_assert_eq(observe(&clock, 1, 0), 0);
        cr_assert_eq(observe(&clock, 1000, jump_us), 0);
        cr_assert_eq(observe(&clock, 999 + HOLD_S, jump_us), 0);
        cr_assert_eq(observe(&clock, 1000 + HOLD_S, jump_us), jump_us);
    }
}

Test(steady_clock, never_follows_a_clock_that_keeps_jumping)
{
    struct steady_clock clock = {};
    for (uint64_t i = 0; i < 20; i++)
        cr_assert_eq(observe(&clock, 1 + (i * (HOLD_S - 1)), (int64_t)(i % 3) * DAY_US), 0);
}
