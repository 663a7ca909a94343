/* wait.h - waits until the hosts of a prefix have applied its present state.
 *
 * Thread:     one.
 */

#ifndef TRILITH_FLEET_WAIT_H
#define TRILITH_FLEET_WAIT_H

#include <jansson.h>

#include "../common/cli.h"

/* Waits until all live hosts of the prefix, and of the prefixes within it, have applied the present
 * state. Prints the progress and any error, and returns an exit code. It fails at a rejection, at a
 * rollback with a number above `release_number`, at the timeout, or if no host is live.
 *
 * result  gets `delivered`, the number of `hosts` in each state, and the list `unapplied` */
int fleet_wait(const struct cli *cli, const char *prefix, uint64_t release_number, json_t *result);

#endif
