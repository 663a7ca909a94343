/* hook.h - runs the check or the command of a mirror, with a generation in TRILITH_GENERATION.
 *
 * Thread:     one.
 */

#ifndef TRILITH_HOOK_H
#define TRILITH_HOOK_H

#include "../fleet/reporter.h"
#include "mirror_dir.h"

struct hook {
    const char *what;   /* the subject of messages */
    char *const *words; /* NULL-terminated */
    const struct mirror_dir *dir;
    unsigned long long generation;
    bool has_time_limit;
    struct reporter *reporter; /* keeps the host live meanwhile; may be NULL */
};

/* Runs the program, and returns its exit code. A signal ends the program first, and the caller then
 * finds pipeline_is_interrupted() true. */
int hook_run(struct hook hook);

#endif
