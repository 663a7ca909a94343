/* versions.h - the clients of the profile `versions`: an operator and a reader of past states.
 *
 * Role:       They use a random stream of their own, and do nothing in other profiles.
 * Thread:     one.
 */

#ifndef TL_SIM_VERSIONS_H
#define TL_SIM_VERSIONS_H

#include "sim_internal.h"

void versions_init(struct sim *sim);
void versions_deinit(struct sim *sim);
void versions_on_event(struct sim *sim, const struct sim_event *event);
/* Returns what the group's sweep has left undone, or NULL. */
const char *versions_find_unsettled(const struct sim *sim, raft_group group);

#endif
