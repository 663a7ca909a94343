/* program.c - see program.h. */

#include "program.h"

#include <errno.h>
#include <unistd.h>

#include "../common/report.h"
#include "../common/temporary.h"
#include "trilith/base/alloc.h"
#include "trilith/base/buf.h"

#define CODE_NOT_EXECUTABLE 126 /* These two exit codes are those of sh(1). */
#define CODE_NOT_FOUND 127

static bool begins_with_any(const char *text, const char *const *prefixes, size_t count)
{
    for (size_t i = 0; i < count; i++) {
        if (strncmp(text, prefixes[i], strlen(prefixes[i])) == 0) return true;
    }
    return false;
}

/* Returns whether the program inherits NAME=VALUE. Whole families are withheld, so that a future
 * variable with a credential is withheld too. */
static bool is_inherited(const char *variable)
{
    static const char *const harmless[] = {"TRILITH_ENDPOINTS=", "TRILITH_CA=", "TRILITH_FENCE="};
    static const char *const withheld[] = {
        "TRILITH_",           "ETCDCTL_USER=",       "ETCDCTL_PASSWORD=",
        "BACKUP_TOKEN_FILE=", "BACKUP_SIGNING_KEY=", "RCLONE_"};
    if (bytes_have_prefix(bytes_of(variable), bytes_of("TMPDIR=")))
        return !temporary_has_fallback();
    return begins_with_any(variable, harmless, TL_COUNT_OF(harmless)) ||
           !begins_with_any(variable, withheld, TL_COUNT_OF(withheld));
}

const char *program_getenv(const char *name)
{
    size_t count = strlen(name);
    for (char *const *own = environ; *own != NULL; own++) {
        if (strncmp(*own, name, count) == 0 && (*own)[count] == '=')
            return is_inherited(*own) ? *own + count + 1 : NULL;
    }
    return NULL;
}

static bool is_replaced(const char *own, char *const *variables, size_t variables_count)
{
    size_t count = strcspn(own, "=") + 1;
    for (size_t i = 0; i < variables_count; i++) {
        if (strncmp(variables[i], own, count) == 0) return true;
    }
    return false;
}

int program_exec(char *const *words, char *const *variables, size_t variables_count)
{
    size_t own_count = 0;
    while (environ[own_count] != NULL) own_count++;
    char **all = xcalloc(own_count + variables_count + 1, sizeof *all);
    size_t count = 0;
    for (size_t i = 0; i < own_count; i++) {
        if (is_inherited(environ[i]) && !is_replaced(environ[i], variables, variables_count))
            all[count++] = environ[i];
    }
    for (size_t i = 0; i < variables_count; i++) all[count++] = variables[i];

    (void)execvpe(words[0], words, all);
    int code = errno == ENOENT ? CODE_NOT_FOUND : CODE_NOT_EXECUTABLE;
    (void)report_errno(words[0]);
    free(all);
    return code;
}
