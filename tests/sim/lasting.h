/* lasting.h - the last stage of the profile `lasting`, in which faults do not end.
 *
 * Role:       lasting.c injects the faults, and oracle_tolerance.c judges the cluster's reaction.
 * Thread:     one.
 */

#ifndef TL_SIM_LASTING_H
#define TL_SIM_LASTING_H

#include "sim_internal.h"

/* The number of further zones (at most one) and of further machines that a group can lose. The
 * number of machines is negative if the group has no quorum. */
struct tolerance {
    int32_t zones_count;
    int32_t nodes_count;
};

/* Returns whether `a` is worse than `b`. Zones count more than machines. */
bool tolerance_is_below(struct tolerance a, struct tolerance b);
/* Returns the tolerance of the group's committed configuration if only the machines in the bit mask
 * `working` vote. */
struct tolerance tolerance_of_group(struct sim *sim, raft_group group, uint32_t working);
/* Returns the best tolerance of all groups of at most size_max machines from the bit mask
 * `healthy`. */
struct tolerance tolerance_find_best(const struct sim *sim, uint32_t healthy, uint32_t size_max);

void lasting_begin(struct sim *sim);
/* Continues the faults and checks the cluster. Must be called regularly, and finally ends the
 * run. */
void lasting_check(struct sim *sim);

#endif
