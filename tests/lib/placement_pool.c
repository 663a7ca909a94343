/* placement_pool.c - reuses the memory of freed placements under AddressSanitizer.
 *
 * A node copies its placement in many turns. The sanitizer maps new pages for each block of that
 * size, and the page faults would take up to half of a test's time. A freed placement therefore
 * waits in a queue, where it is poisoned, so that a late access is still reported. The linker's
 * --wrap option redirects the calls. The node's tests have only one thread.
 */

#include <stddef.h>

#include "trilith/placement/placement_change.h"

#define POOL_BLOCKS_MAX 16u
#define BLOCK_BYTES sizeof(struct placement)

/* These functions are null in a build without the sanitizer. */
[[gnu::weak]] void __asan_poison_memory_region(const volatile void *block, size_t bytes);
[[gnu::weak]] void __asan_unpoison_memory_region(const volatile void *block, size_t bytes);
[[gnu::weak]] size_t __sanitizer_get_allocated_size(const volatile void *block);

void *__real_malloc(size_t bytes);
void *__wrap_malloc(size_t bytes);
void __real_free(void *block);
void __wrap_free(void *block);

static void *blocks[POOL_BLOCKS_MAX];
static size_t blocks_first;
static size_t blocks_count;

void *__wrap_malloc(size_t bytes)
{
    if (bytes != BLOCK_BYTES || blocks_count < POOL_BLOCKS_MAX / 2) return __real_malloc(bytes);
    void *block = TL_TAKE(&blocks[blocks_first]);
    blocks_first = (blocks_first + 1) % POOL_BLOCKS_MAX;
    blocks_count--;
    __asan_unpoison_memory_region(block, bytes);
    return block;
}

void __wrap_free(void *block)
{
    if (__asan_poison_memory_region == NULL ||
        __sanitizer_get_allocated_size(block) != BLOCK_BYTES) {
        __real_free(block);
        return;
    }
    *(volatile char *)block = 0; /* The sanitizer reports a second free() here. */
    if (blocks_count == POOL_BLOCKS_MAX) __real_free(__wrap_malloc(BLOCK_BYTES));
    __asan_poison_memory_region(block, BLOCK_BYTES);
    blocks[(blocks_first + blocks_count++) % POOL_BLOCKS_MAX] = block;
}
