/* program.h - starts the user's program for exec and mirror.
 *
 * Role:       The program inherits no variable with credentials for the cluster, etcd or the
 *             archive, nor a TMPDIR that trilith has chosen for itself. Of the variables that begin
 *             with TRILITH_, it inherits only TRILITH_ENDPOINTS, TRILITH_CA and TRILITH_FENCE.
 * Thread:     one.
 */

#ifndef TRILITH_PROGRAM_H
#define TRILITH_PROGRAM_H

#include <stddef.h>

/* Returns the value that the program would inherit for a variable, or NULL. */
const char *program_getenv(const char *name);

/* Replaces this process with the program. After a failure, prints the reason, and returns 126 or
 * 127 as a shell does.
 *
 * words      NULL-terminated
 * variables  further variables, as NAME=VALUE, which replace inherited ones */
int program_exec(char *const *words, char *const *variables, size_t variables_count);

#endif
