/* steps.h - writes the changes of a plan: in one transaction, or with --in-steps in several.
 *
 * Role:       Each transaction compares the revisions of the keys that it writes, and compares and
 *             rewrites the markers of their folders.
 * Thread:     one.
 */

#ifndef TRILITH_STEPS_H
#define TRILITH_STEPS_H

#include "plan.h"

#define SYNC_STEPS_HINT "--in-steps divides the change, but readers can then see parts of it"

/* Returns the number of transactions that the changes need. It sends no request. */
uint32_t sync_steps_count(const struct sync_plan *plan);

/* Executes the `steps_count` transactions. Returns an exit code, which is TRILITH_CONDITION_FAILED
 * after a concurrent change, and has printed the reason for a failure. */
int sync_steps_write(const struct sync_plan *plan, uint32_t steps_count);

#endif
