/* guards.h - the reasons for which a sync refuses its plan.
 *
 * Role:       A sync undoes nothing that the last sync has not seen, returns to no older commit,
 *             deletes no key whose file Git only ignores, and does not delete all keys. A rollback
 *             has none of these guards.
 * Thread:     one.
 */

#ifndef TRILITH_GUARDS_H
#define TRILITH_GUARDS_H

#include "plan.h"

/* Prints each reason, and returns an exit code, which is TRILITH_CONDITION_FAILED if the plan would
 * undo changes. Those keys are added to the JSON object as `conflicts`. A dry run returns
 * TRILITH_CONDITION_FAILED for any reason.
 *
 * ignored  as in struct sync_entries */
int sync_check_guards(const struct sync_plan *plan, const struct sync_origin *origin,
                      const json_t *ignored, json_t *result);

#endif
