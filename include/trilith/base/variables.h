/* variables.h - the environment variables that trilithd and trilith know.
 *
 * Role:       Both programs warn of a TRILITH_ variable that neither of them knows, because it is
 *             probably misspelt. They often share an environment, so each knows the other's names.
 * Thread:     pure.
 */

#ifndef TL_VARIABLES_H
#define TL_VARIABLES_H

#include "trilith/base/buf.h"

/* Returns the name of the next unknown variable, and advances *environment past it. The name is
 * empty at the end. `*environment` is a NULL-terminated array of NAME=VALUE texts. */
struct bytes variables_next_unknown(char *const **environment);

#endif
