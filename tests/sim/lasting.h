/* lasting.h - the simulator's test of whether a cluster heals while faults persist.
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

/* Returns whether `a` survives fewer failures than `b`, comparing zones before machines. */
bool tolerance_is_below(struct tolerance a, struct tolerance b);
/* Returns how many more failures the Raft group can survive if only the machines in the bit mask
 * `working` vote. */
struct tolerance tolerance_of_group(struct sim *sim, raft_group group, uint32_t working);
/* Returns the best fault tolerance that a Raft group of at most size_max voters can have, if they
 * are chosen from the bit mask `healthy`. Of more than three voters, fewer than half may be
 * `idle`. */
struct tolerance tolerance_find_best(const struct sim *sim, uint32_t healthy, uint32_t idle,
                                     uint32_t size_max);
/* Compares the tolerance that each member reports with the truth. The machines in the bit mask
 * `doubtful` may count or not. Returns NULL, or a static description of a wrong report. */
const char *tolerance_find_wrong_report(struct sim *sim, uint32_t doubtful);

void lasting_begin(struct sim *sim);
/* Keeps the permanent faults active, and checks that the cluster heals. Must be called regularly;
 * ends the simulation when the test is complete. */
void lasting_check(struct sim *sim);

#endif
