/* program.h - starts the user's program for exec and mirror.
 *
 * Role:       The program gets no credentials of the cluster. Of the variables that begin with
 *             TRILITH_, it inherits only TRILITH_ENDPOINTS, TRILITH_CA and TRILITH_FENCE.
 * Thread:     one.
 */

#ifndef TRILITH_PROGRAM_H
#define TRILITH_PROGRAM_H

#include <stddef.h>

/* Replaces this process with the program. After a failure, prints the reason, and returns 126 or
 * 127 as a shell does.
 *
 * words      NULL-terminated
 * variables  further variables, as NAME=VALUE */
int program_exec(char *const *words, char *const *variables, size_t variables_count);

#endif
