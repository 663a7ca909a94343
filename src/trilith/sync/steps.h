/* steps.h - writes the changes of a plan: in one transaction, or with --in-steps in several.
 *
 * Role:       Each transaction compares the revisions of the keys that it writes, and compares and
 *             rewrites the writer's keys of their folders (releases.h), so that two syncs conflict
 *             even if they change different keys. Each step but the last leaves a marker.
 * Thread:     one.
 */

#ifndef TRILITH_STEPS_H
#define TRILITH_STEPS_H

#include "plan.h"

#define SYNC_STEPS_HINT "--in-steps divides the change, but readers can then see parts of it"

/* Returns the number of transactions that the changes need. It sends no request. */
uint32_t sync_steps_count(const struct sync_plan *plan);

/* Executes the `steps_count` transactions. Without any, it only rewrites the writer's key, whose
 * value is then `out_nonce`. Returns an exit code, which is TRILITH_CONDITION_FAILED
 * after a concurrent change, and has printed the reason for a failure. */
int sync_steps_write(const struct sync_plan *plan, uint32_t steps_count,
                     char out_nonce[HASH_TEXT_BYTES]);

/* Returns the writer's key of a prefix. */
struct buf *sync_writer_key(struct bytes prefix);

#endif
