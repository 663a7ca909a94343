/* health.h - decides from regular observations whether a member is healthy.
 *
 * Role:       A member is healthy when it has had no fault for the probation time. Shorter times
 *             without a fault do not count, so a member that restarts in a loop stays unhealthy.
 *             All times are monotonic, in nanoseconds.
 * Thread:     any; the functions use only their arguments.
 */

#ifndef TL_HEALTH_H
#define TL_HEALTH_H

#include "trilith/placement/placement_heal.h"
#include "trilith/node/status.h"

/* The most times that repeated failures double a wait. */
#define HEALTH_DOUBLINGS_MAX 6u
/* The time without a fault after which a member's earlier failures are forgotten. */
#define HEALTH_FORGET_NS (24 * 3600 * 1000000000ull)

struct health {
    enum member_fault fault; /* the last fault, or MEMBER_FAULT_NONE once the member is healthy */
    bool is_faulty;          /* true if the last observation has found a fault */
    bool is_lost;            /* true if unhealthy_ns has reached replace_after_ns */
    uint64_t unhealthy_ns;   /* the time from the first fault since good health to the last fault */
    uint64_t faulty_ns;      /* the time of the last fault, or of the start of the observations */
    uint32_t relapses_count; /* the number of faults that began after the first */
    uint32_t losses_count;   /* the number of recent times that the member was lost */
};

/* Returns the probation time: a minute, or replace_after_ns if that is less and not 0. */
uint64_t health_probation_ns(uint64_t replace_after_ns);

/* Records the member's present fault, which may be MEMBER_FAULT_NONE. A member with a fault has
 * been unhealthy for at least lasted_ns, which may exceed the age of this process. */
void health_observe(struct health *health, enum member_fault fault, uint64_t lasted_ns,
                    uint64_t now_ns, uint64_t replace_after_ns);

/* Returns the state that the member will have ahead_ns after the last observation, which was made
 * at now_ns, if the member continues to behave as it does. */
enum heal_state health_state(const struct health *health, uint64_t now_ns, uint64_t ahead_ns,
                             uint64_t replace_after_ns);

#endif
