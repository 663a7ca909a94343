/* sync.h - the part that sync and rollback share: from the entries to the written keys.
 *
 * Errors:     Each function has printed the reason for a failure.
 * Thread:     one.
 */

#ifndef TRILITH_SYNC_H
#define TRILITH_SYNC_H

#include "publish.h"

/* Checks that the prefix can have releases. */
bool sync_check_prefix(const char *prefix);

/* Sorts the entries, and checks that there are any. `source` names them in messages. */
bool sync_check_entries(const struct cli *cli, struct sync_entries *entries, const char *source);

/* Shows the plan, asks, writes it, records its release, and with --wait waits for the hosts.
 * Returns the exit code of the verb.
 *
 * ignored  as in struct sync_entries
 * result   the object that -o json prints, to which the function adds its fields */
int sync_apply(const struct sync_plan *plan, const struct sync_origin *origin,
               const json_t *ignored, json_t *result);

#endif
