/* preview.h - shows a plan: the names and sizes of its changes, and with --diff their values.
 *
 * Thread:     one.
 */

#ifndef TRILITH_PREVIEW_H
#define TRILITH_PREVIEW_H

#include "plan.h"

/* Prints a line for each change, and a summary. Control characters are masked. */
void sync_preview_print(const struct sync_plan *plan, FILE *out);

/* Adds the counts and the changes to a JSON object. */
void sync_preview_add_fields(const struct sync_plan *plan, struct json_t *object);

#endif
