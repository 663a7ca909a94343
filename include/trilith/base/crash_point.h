/* crash_point.h - named places at which tests stop the process.
 *
 * Role:       CRASH_POINT(name) marks a place between two durable steps. Tests kill the process
 *             there, or detach a simulated disk, and check that the next start recovers.
 *             docs/testing/crash-points.md lists the names. Every build contains the crash points,
 *             so that the tested code is the code that runs; the cost is one branch on a pointer,
 *             in paths that wait for a disk.
 * Thread:     any; the hook is set before threads start.
 */

#ifndef TL_CRASH_POINT_H
#define TL_CRASH_POINT_H

#include <stddef.h>

#include "trilith/base/assert.h"

/* A hook that is called with the name of each crash point, and need not return; NULL in
 * production. */
extern void (*crash_point_hook)(const char *name);

#define CRASH_POINT(name)                                                          \
    do {                                                                           \
        if (__builtin_expect(crash_point_hook != NULL, 0)) crash_point_hook(name); \
    } while (0)

#define CRASH_POINT_NAME_BYTES_MAX 64u

/* Arms a crash point, so that SIGKILL ends the process when the point is reached. `text` is "name",
 * or "name:n" for the n-th time (from 1). trilithd built with --enable-verify calls this function
 * with the environment variable TL_CRASH_POINT. Returns false if `text` is malformed. */
[[nodiscard]] bool crash_point_arm(const char *text);

#endif
