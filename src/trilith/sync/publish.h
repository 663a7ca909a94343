/* publish.h - records the state that a plan has written as a release.
 *
 * Role:       The prefix is read again, and its position becomes a release only if it has exactly
 *             the planned keys. So a release contains no write that its sync has not seen.
 * Thread:     one.
 */

#ifndef TRILITH_PUBLISH_H
#define TRILITH_PUBLISH_H

#include "plan.h"

/* Returns whether the plan leads to a new release: it has changes, ends a marker, or has found
 * another state than the last release. A sync also records that it has seen a rollback. */
bool sync_needs_release(const struct sync_plan *plan, const struct sync_origin *origin);

/* Records the release, and deletes the plan's markers. `nonce` is that of sync_steps_write().
 * Returns an exit code, and has printed the reason for a failure. */
int sync_publish(const struct sync_plan *plan, const struct sync_origin *origin, const char *nonce,
                 uint64_t *out_number);

#endif
