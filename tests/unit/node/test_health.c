/* Tests how a cluster member's health state is derived from the kind and duration of its
 * failures. */

#include "src/node/rules/health.h"
#include "tests/lib/unit.h"

#define SECOND_NS 1000000000ull
#define AFTER_S 600u

static struct health health;
static uint64_t now_ns;

static enum heal_state state_in(uint64_t seconds)
{
    return health_state(&health, now_ns, seconds * SECOND_NS, AFTER_S * SECOND_NS);
}

/* Reports `fault` to a member's health tracker once a second for `seconds`, and returns the
 * resulting health state. */
static enum heal_state observe(enum member_fault fault, uint32_t seconds)
{
    for (uint32_t i = 0; i < seconds; i++) {
        now_ns += SECOND_NS;
        health_observe(&health, fault, 0, now_ns, AFTER_S * SECOND_NS);
    }
    return state_in(0);
}

Test(health, a_dead_member_loses_its_vote_after_a_minute_and_its_replicas_later)
{
    cr_assert_eq(observe(MEMBER_FAULT_DOWN, 60), HEAL_FAULTY);
    cr_assert_eq(observe(MEMBER_FAULT_DOWN, 1), HEAL_ABSENT);
    cr_assert_eq(state_in(AFTER_S - 61), HEAL_ABSENT);
    cr_assert_eq(state_in(AFTER_S - 60), HEAL_LOST);
    cr_assert_eq(observe(MEMBER_FAULT_DOWN, AFTER_S - 61), HEAL_ABSENT);
    cr_assert_eq(observe(MEMBER_FAULT_DOWN, 1), HEAL_LOST);
}

Test(health, a_member_that_returns_in_the_last_minute_is_not_lost)
{
    observe(MEMBER_FAULT_DOWN, AFTER_S - 1);
    cr_assert_eq(observe(MEMBER_FAULT_NONE, 59), HEAL_RECOVERING);
    cr_assert_eq(observe(MEMBER_FAULT_NONE, 1), HEAL_TRUSTED);
    cr_assert_eq(observe(MEMBER_FAULT_DOWN, AFTER_S - 1), HEAL_ABSENT);
}

Test(health, a_member_that_restarts_in_a_loop_is_lost)
{
    for (uint32_t i = 0; i <= AFTER_S / 30; i++) {
        cr_assert_neq(state_in(0), HEAL_LOST);
        observe(MEMBER_FAULT_RESTARTING, 1);
        observe(MEMBER_FAULT_NONE, 29);
    }
    cr_assert_eq(state_in(0), HEAL_LOST);
    cr_assert_eq(observe(MEMBER_FAULT_NONE, 31), HEAL_TRUSTED);
}

Test(health, the_wait_for_new_replicas_doubles_with_each_loss_up_to_a_limit)
{
    for (uint32_t losses_count = 1; losses_count < 10; losses_count++) {
        cr_assert_eq(observe(MEMBER_FAULT_DOWN, AFTER_S + 1), HEAL_LOST);
        uint32_t wait_s = 60u << TL_MIN(losses_count - 1, HEALTH_DOUBLINGS_MAX);
        cr_assert_lt(observe(MEMBER_FAULT_NONE, wait_s - 1), HEAL_TRUSTED);
        cr_assert_eq(observe(MEMBER_FAULT_NONE, 1), HEAL_TRUSTED);
    }
    observe(MEMBER_FAULT_NONE, HEALTH_FORGET_NS / SECOND_NS);
    cr_assert_eq(health.losses_count, 0);
}

Test(health, after_its_third_loss_a_member_stays_lost_until_it_is_healthy)
{
    for (uint32_t losses_count = 1; losses_count <= 3; losses_count++) {
        observe(MEMBER_FAULT_DOWN, AFTER_S + 1);
        cr_assert_eq(observe(MEMBER_FAULT_NONE, 59),
                     losses_count < 3 ? HEAL_RECOVERING : HEAL_LOST);
        cr_assert_geq(state_in(1), HEAL_HEALTHY);
        cr_assert_geq(observe(MEMBER_FAULT_NONE, 1), HEAL_HEALTHY);
    }
    observe(MEMBER_FAULT_DOWN, 10);
    cr_assert_eq(observe(MEMBER_FAULT_NONE, 1), HEAL_RECOVERING);
}
