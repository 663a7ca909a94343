/* heap.h - tunes malloc, and returns memory that the process no longer uses to the kernel.
 *
 * Role:       Freed memory stays resident, because reusing it is much cheaper than a page fault.
 *             What has been free for HEAP_CHECK_MS is returned, whoever has freed it and however
 *             busy the node is.
 * Thread:     the loop thread.
 */

#ifndef TL_TRILITHD_HEAP_H
#define TL_TRILITHD_HEAP_H

#include <stddef.h>
#include <stdint.h>

#define HEAP_CHECK_MS 3000u
/* A check walks the free lists, which can take 2 ms. So the interval doubles up to this limit while
 * nothing changes. */
#define HEAP_CHECK_MS_MAX 12000u
#define HEAP_STEP_BYTES (4u * 1024u * 1024u) /* the memory that one step returns, in about 0.4 ms */

enum heap_stage { HEAP_WAITING, HEAP_UNMAPPING, HEAP_DISCARDING };

/* The *surplus* is the resident anonymous memory minus the allocated memory. Only its changes
 * matter: it includes the stacks, and is negative if enough allocations were never touched. */
struct heap {
    enum heap_stage stage;
    uint64_t checked_ms;       /* the time of the last check */
    uint64_t interval_ms;      /* the time from the last check to the next */
    int64_t surplus_bytes;     /* the surplus at the last check */
    int64_t surplus_bytes_min; /* the lowest surplus since the last trim */
    size_t blocks_left_count;  /* the free blocks whose pages are yet to be discarded */
    struct heap_block *blocks; /* owned; the blocks whose pages have been discarded */
};

/* These functions set malloc's parameters, before any thread is started and when the node's groups
 * are open. The divisor reduces the sizes on a machine with little memory. */
void heap_tune_for_opening(uint32_t memory_divisor);
void heap_tune_for_serving(uint32_t memory_divisor);

void heap_init(struct heap *heap);

/* Does a bounded amount of work, if any is due. Returns whether the next step should follow at
 * once. */
bool heap_step(struct heap *heap, uint64_t now_ms);

#endif
