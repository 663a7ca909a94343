/* health.c - decides from regular observations whether a member is healthy. */

#include "health.h"

#define PROBATION_MAX_NS 60000000000ull
/* The number of relapses from which a member is expected to fail again. */
#define RELAPSES_MIN 2u

uint64_t health_probation_ns(uint64_t replace_after_ns)
{
    return replace_after_ns > 0 ? TL_MIN(replace_after_ns, PROBATION_MAX_NS) : PROBATION_MAX_NS;
}

void health_observe(struct health *health, enum member_fault fault, uint64_t lasted_ns,
                    uint64_t now_ns, uint64_t replace_after_ns)
{
    bool was_faulty = health->is_faulty;
    health->is_faulty = fault != MEMBER_FAULT_NONE;

    /* The member counts as healthy only after the probation time. Its losses are remembered for
     * longer, because they extend the wait in health_state(). */
    if (!health->is_faulty) {
        uint64_t working_ns = now_ns - health->faulty_ns;
        if (working_ns < health_probation_ns(replace_after_ns)) return;
        *health = (struct health){
            .faulty_ns = health->faulty_ns,
            .losses_count = working_ns < HEALTH_FORGET_NS ? health->losses_count : 0,
        };
        return;
    }

    if (health->fault != MEMBER_FAULT_NONE) {
        health->unhealthy_ns += now_ns - health->faulty_ns;
        health->relapses_count += !was_faulty;
    }
    health->unhealthy_ns = TL_MAX(health->unhealthy_ns, lasted_ns);
    health->fault = fault;
    health->faulty_ns = now_ns;

    /* A period of bad health counts as one loss, however long it lasts. */
    if (health->is_lost || replace_after_ns == 0 || health->unhealthy_ns < replace_after_ns) return;
    health->is_lost = true;
    health->losses_count = TL_MIN(health->losses_count, HEALTH_DOUBLINGS_MAX) + 1;
}

enum heal_state health_state(const struct health *health, uint64_t now_ns, uint64_t ahead_ns,
                             uint64_t replace_after_ns)
{
    uint64_t probation_ns = health_probation_ns(replace_after_ns);
    if (health->is_faulty || health->relapses_count >= RELAPSES_MIN) {
        /* Only an observed fault makes a member lost, because the last restart may have helped. */
        uint64_t last_ns = ahead_ns > 0 ? now_ns + ahead_ns : health->faulty_ns;
        uint64_t unhealthy_ns = health->unhealthy_ns + (last_ns - health->faulty_ns);
        if (replace_after_ns > 0 && unhealthy_ns >= replace_after_ns) return HEAL_LOST;
        return unhealthy_ns >= probation_ns ? HEAL_ABSENT : HEAL_FAULTY;
    }
    uint64_t working_ns = now_ns + ahead_ns - health->faulty_ns;
    /* A tablet may have a quorum only while this member is up, and can replace it only then. */
    bool stays_lost = health->is_lost && health->losses_count > RELAPSES_MIN;
    if (working_ns < probation_ns) return stays_lost ? HEAL_LOST : HEAL_RECOVERING;
    /* The wait doubles, so that a member that comes and goes causes fewer and fewer moves. */
    uint32_t doublings_count = TL_MAX(health->losses_count, 1u) - 1;
    return working_ns < probation_ns << doublings_count ? HEAL_HEALTHY : HEAL_TRUSTED;
}
