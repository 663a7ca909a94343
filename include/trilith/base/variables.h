/* variables.h - the environment variables that trilithd and trilith know.
 *
 * Role:       Both programs warn of a TRILITH_ variable that neither of them knows, because it is
 *             probably misspelt. They often share an environment, so each knows the other's names.
 * Thread:     any, while no other thread changes the environment.
 */

#ifndef TL_VARIABLES_H
#define TL_VARIABLES_H

#include <stdlib.h>

#include "trilith/base/buf.h"

/* Returns a variable's value, or NULL if the variable is unset or empty. */
static inline const char *variables_get(const char *name)
{
    const char *value = getenv(name);
    return value != NULL && value[0] != '\0' ? value : NULL;
}

/* Returns the name of the next unknown variable, and advances *environment past it. The name is
 * empty at the end. `*environment` is a NULL-terminated array of NAME=VALUE texts. */
struct bytes variables_next_unknown(char *const **environment);

#endif
