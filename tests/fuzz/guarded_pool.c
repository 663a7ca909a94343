/* guarded_pool.c - lets AddressSanitizer detect overflows of blocks from h2o's memory pools.
 *
 * h2o packs small blocks together, but calls malloc() for each large block. This file therefore
 * places every block at the end of a large block. The linker's --wrap option redirects the calls.
 */

#include <h2o/memory.h>

#define LARGE_BLOCK_BYTES 1024u

void *__real_h2o_mem_alloc_pool(h2o_mem_pool_t *pool, size_t bytes);
void *__wrap_h2o_mem_alloc_pool(h2o_mem_pool_t *pool, size_t bytes);

void *__wrap_h2o_mem_alloc_pool(h2o_mem_pool_t *pool, size_t bytes)
{
    return (char *)__real_h2o_mem_alloc_pool(pool, LARGE_BLOCK_BYTES + bytes) + LARGE_BLOCK_BYTES;
}
