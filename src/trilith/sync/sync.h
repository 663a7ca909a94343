/* sync.h - the part that sync and versions rollback share: from the entries to the written keys.
 *
 * Errors:     Each function has printed the reason for a failure.
 * Thread:     one.
 */

#ifndef TRILITH_SYNC_H
#define TRILITH_SYNC_H

#include "plan.h"

/* Sorts and checks the entries, and makes their plan. `source` names them in messages. Returns an
 * exit code. The plan is empty before the call, and the caller clears it in any case. */
int sync_compare(const struct cli *cli, struct sync_entries *entries, const char *source,
                 struct sync_plan *plan);

/* Shows the plan, asks, and writes it. `result` is the object that -o json prints, to which the
 * function adds its fields. Returns the exit code of the verb. */
int sync_apply(const struct sync_plan *plan, struct json_t *result);

#endif
