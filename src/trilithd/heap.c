/* heap.c - tunes malloc, and returns memory that the process no longer uses to the kernel.
 *
 * On its own, glibc returns only the top of the heap. malloc_trim() returns all free pages, but it
 * takes 0.1 ms for each resident MiB, and holds the lock that the loop thread needs to allocate. So
 * the large free areas are first allocated as blocks, whose pages are discarded in small steps.
 * Little is then left for malloc_trim().
 */

#include "heap.h"

#include <inttypes.h>
#include <malloc.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <unistd.h>

#include "trilith/base/assert.h"
#include "trilith/base/file.h"
#include "trilith/store/arena_spares.h"

#define MMAP_THRESHOLD_OPENING (128 * 1024)
#define MMAP_THRESHOLD_SERVING (16 * 1024 * 1024)
#define TRIM_THRESHOLD (64 * 1024 * 1024)

#define BLOCK_BYTES (256u * 1024u)
#define GROWTH_BYTES_MIN (4 * 1024 * 1024) /* the growth of the surplus that is worth a trim */
#define STEADY_BYTES (512 * 1024) /* the change of the surplus below which checks become rarer */

struct heap_block {
    struct heap_block *next;
};

/* Keeps the resident memory constant under steady load, and large values cheap.
 *
 * glibc gives every thread its own arena. But each arena would keep its own peak, and malloc_trim()
 * returns the top of only the first. One arena is enough, because the other threads seldom
 * allocate. Blocks of a few megabytes are kept in the heap: responses, entries, and the 8 MiB in
 * which h2o receives a large form. If they were mapped each time, the kernel would spend more time
 * on clearing their pages than the server on using them. The top of the heap is trimmed late,
 * because the next turn needs it again. Chunks of memtables have their own maps (arena.c).
 *
 * While groups are being opened, large blocks are mapped instead, because LMDB and the core
 * allocate a few megabytes of zeros for each group, most of which an idle group never uses. */
void heap_tune_for_opening(uint32_t memory_divisor)
{
    (void)mallopt(M_ARENA_MAX, 1); /* fails with another malloc, which is not tuned */
    (void)mallopt(M_MMAP_THRESHOLD, MMAP_THRESHOLD_OPENING);
    (void)mallopt(M_TRIM_THRESHOLD, TRIM_THRESHOLD / (int)memory_divisor);
}

void heap_tune_for_serving(uint32_t memory_divisor)
{
    (void)mallopt(M_MMAP_THRESHOLD, MMAP_THRESHOLD_SERVING / (int)memory_divisor);
}

/* Measures the surplus, and the free memory of the heap, resident or not. Returns false if /proc
 * cannot be read, for example for lack of descriptors. */
static bool measure(int64_t *out_surplus_bytes, size_t *out_free_bytes)
{
    char line[160];
    if (!file_read_text("/proc/self/statm", line, sizeof line)) return false;
    int64_t resident_count, shared_count;
    if (sscanf(line, "%*s %" SCNd64 " %" SCNd64, &resident_count, &shared_count) != 2) return false;

    struct mallinfo2 info = mallinfo2();
    size_t allocated_bytes = info.uordblks + info.hblkhd + arena_mapped_bytes();
    *out_surplus_bytes =
        (resident_count - shared_count) * sysconf(_SC_PAGESIZE) - (int64_t)allocated_bytes;
    *out_free_bytes = info.fordblks;
    return true;
}

/* Makes the present surplus the base of later checks. */
static void reset_surplus(struct heap *heap)
{
    size_t free_bytes;
    (void)measure(&heap->surplus_bytes, &free_bytes); /* after a failure, a check lowers the base */
    heap->surplus_bytes_min = heap->surplus_bytes;
}

void heap_init(struct heap *heap)
{
    *heap = (struct heap){.stage = HEAP_WAITING, .interval_ms = HEAP_CHECK_MS};
    reset_surplus(heap);
}

/* Returns whether the surplus has been high at this check and at the last, and then plans the
 * trim. */
static bool plan_trim(struct heap *heap)
{
    int64_t previous_bytes = heap->surplus_bytes;
    size_t free_bytes;
    if (!measure(&heap->surplus_bytes, &free_bytes)) return false;
    bool is_steady = imaxabs(heap->surplus_bytes - previous_bytes) < STEADY_BYTES;
    heap->interval_ms =
        is_steady ? TL_MIN(2 * heap->interval_ms, HEAP_CHECK_MS_MAX) : HEAP_CHECK_MS;

    heap->surplus_bytes_min = TL_MIN(heap->surplus_bytes_min, heap->surplus_bytes);
    if (TL_MIN(previous_bytes, heap->surplus_bytes) < heap->surplus_bytes_min + GROWTH_BYTES_MIN)
        return false;

    /* malloc() cannot be asked for the resident blocks, so all are taken. */
    heap->blocks_left_count = free_bytes / BLOCK_BYTES;
    return true;
}

/* Allocates free blocks and discards their pages. Returns whether more blocks are left. */
static bool discard_blocks(struct heap *heap)
{
    uintptr_t mask = (uintptr_t)sysconf(_SC_PAGESIZE) - 1;
    for (uint32_t i = 0; i < HEAP_STEP_BYTES / BLOCK_BYTES; i++) {
        struct heap_block *block = heap->blocks_left_count > 0 ? malloc(BLOCK_BYTES) : NULL;
        if (block == NULL) return false;
        heap->blocks_left_count--;
        block->next = heap->blocks;
        heap->blocks = block;

        uintptr_t begin = ((uintptr_t)(block + 1) + mask) & ~mask;
        uintptr_t end = ((uintptr_t)block + BLOCK_BYTES) & ~mask;
        (void)madvise((void *)begin, end - begin, MADV_DONTNEED);
    }
    return true;
}

static void trim(struct heap *heap)
{
    for (struct heap_block *block; (block = heap->blocks) != NULL;) {
        heap->blocks = block->next;
        free(block);
    }
    (void)malloc_trim(0);
    reset_surplus(heap);
}

bool heap_step(struct heap *heap, uint64_t now_ms)
{
    if (heap->stage == HEAP_WAITING) {
        if (now_ms < heap->checked_ms + heap->interval_ms) return false;
        heap->checked_ms = now_ms;
        heap->stage = HEAP_UNMAPPING;
    }

    if (heap->stage == HEAP_UNMAPPING) {
        if (arena_unmap_spares(HEAP_STEP_BYTES)) return true;
        arena_mark_spares();
        heap->stage = plan_trim(heap) ? HEAP_DISCARDING : HEAP_WAITING;
    } else {
        if (discard_blocks(heap)) return true;
        trim(heap);
        heap->stage = HEAP_WAITING;
    }
    return heap->stage != HEAP_WAITING;
}
