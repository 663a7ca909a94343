/* crash_point.h - named places at which tests stop the process.
 *
 * Role:       CRASH_POINT(name) marks a place between two durable steps. Tests kill the process
 *             there, or detach a simulated disk, and check that the next start recovers.
 *             docs/correctness.md lists the names. Every build contains the crash points, so that
 *             the tested code is the code that runs; the cost is one branch on a pointer, in paths
 *             that wait for a disk.
 * Thread:     any; the hook is set before threads start.
 */

#ifndef TL_CRASH_POINT_H
#define TL_CRASH_POINT_H

#include <stddef.h>

#include "trilith/base/assert.h"

/* The hook is called with the name of each point, and need not return. It is NULL in production. */
extern void (*crash_point_hook)(const char *name);

#define CRASH_POINT(name)                                                          \
    do {                                                                           \
        if (__builtin_expect(crash_point_hook != NULL, 0)) crash_point_hook(name); \
    } while (0)

#define CRASH_POINT_NAME_BYTES_MAX 64u

/* Arms the point that `text` names: SIGKILL ends the process when it is reached. "name", or
 * "name:n" for the n-th time (from 1). trilithd --enable-verify calls this with the environment
 * variable TL_CRASH_POINT. false: `text` does not have that form. */
TL_MUST_CHECK _Bool crash_point_arm(const char *text);

#endif
