/* read_depth.c - limits the reads that are requested in advance while they delay the log. */

#include "trilith/store/read_depth.h"

#include <stdatomic.h>

#include "trilith/base/assert.h"

#define STEP_NS 1000000000ull /* the time in which the depth grows by one */

static _Atomic uint64_t slow_commit_ns; /* the end of the last slow commit, or 0 */

void read_depth_record_commit(uint64_t began_ns, uint64_t ended_ns)
{
    TL_ASSERT(began_ns <= ended_ns);
    if (ended_ns - began_ns >= READ_DEPTH_SLOW_COMMIT_NS) atomic_store(&slow_commit_ns, ended_ns);
}

uint32_t read_depth(uint64_t now_ns)
{
    uint64_t slow_ns = atomic_load(&slow_commit_ns);
    if (slow_ns == 0) return READ_DEPTH_MAX;

    /* The commit may have ended after the caller has read the clock. */
    uint64_t steps_count = (now_ns - TL_MIN(slow_ns, now_ns)) / STEP_NS;
    return (uint32_t)TL_MIN(READ_DEPTH_MIN + steps_count, READ_DEPTH_MAX);
}
