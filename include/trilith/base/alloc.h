/* alloc.h - the C library's allocation functions, in forms that never return NULL.
 *
 * Thread:     any.
 * Ownership:  the caller releases a result with free().
 * Errors:     allocation failure ends the process (TL_ASSERT): running out of memory is treated as
 *             a crash, for which recovery is tested. libtrilith must not end the program that it is
 *             part of, and therefore does not use these functions.
 */

#ifndef TL_ALLOC_H
#define TL_ALLOC_H

#include <stdckdint.h>
#include <stdlib.h>
#include <string.h>

#include "trilith/base/assert.h"

static inline void *xmalloc(size_t bytes)
{
    void *allocated = malloc(bytes);
    TL_ASSERT(allocated != NULL);
    return allocated;
}

static inline void *xcalloc(size_t count, size_t element_bytes)
{
    void *allocated = calloc(count, element_bytes);
    TL_ASSERT(allocated != NULL);
    return allocated;
}

static inline void *xrealloc(void *block, size_t bytes)
{
    void *allocated = realloc(block, bytes);
    TL_ASSERT(allocated != NULL);
    return allocated;
}

static inline void *xreallocarray(void *array, size_t count, size_t element_bytes)
{
    size_t bytes;
    bool is_too_large = ckd_mul(&bytes, count, element_bytes);
    TL_ASSERT(!is_too_large);
    return xrealloc(array, bytes);
}

static inline char *xstrdup(const char *text)
{
    size_t bytes = strlen(text) + 1;
    return memcpy(xmalloc(bytes), text, bytes);
}

/* Returns the array, which has `count` elements, with capacity for one more. The capacity is not
 * stored, because it is the next power of two. An array without elements may be NULL. */
static inline void *array_grow(void *array, uint32_t count, size_t element_bytes)
{
    if ((count & (count - 1)) != 0) return array;
    return xreallocarray(array, TL_MAX(2 * count, 1u), element_bytes);
}

#endif
