/* program.c - see program.h. */

#include "program.h"

#include <errno.h>
#include <unistd.h>

#include "../common/report.h"
#include "trilith/base/alloc.h"
#include "trilith/base/buf.h"

#define CODE_NOT_EXECUTABLE 126 /* These two exit codes are those of sh(1). */
#define CODE_NOT_FOUND 127

/* The list names what may pass, so that a future variable with a credential is withheld too. */
static bool is_inherited(const char *variable)
{
    static const char *const harmless[] = {"TRILITH_ENDPOINTS=", "TRILITH_CA=", "TRILITH_FENCE="};
    for (size_t i = 0; i < TL_COUNT_OF(harmless); i++) {
        if (bytes_have_prefix(bytes_of(variable), bytes_of(harmless[i]))) return true;
    }
    return !bytes_have_prefix(bytes_of(variable), bytes_of("TRILITH_"));
}

int program_exec(char *const *words, char *const *variables, size_t variables_count)
{
    size_t own_count = 0;
    while (environ[own_count] != NULL) own_count++;
    char **all = xcalloc(own_count + variables_count + 1, sizeof *all);
    size_t count = 0;
    for (size_t i = 0; i < own_count; i++) {
        if (is_inherited(environ[i])) all[count++] = environ[i];
    }
    for (size_t i = 0; i < variables_count; i++) all[count++] = variables[i];

    (void)execvpe(words[0], words, all);
    int code = errno == ENOENT ? CODE_NOT_FOUND : CODE_NOT_EXECUTABLE;
    (void)report_errno(words[0]);
    free(all);
    return code;
}
