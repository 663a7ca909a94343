/* http2_memory.c - allocates the memory of nghttp2, and counts that memory for each session.
 *
 * nghttp2 allocates several small blocks for each request, and a turn begins or ends many requests
 * together. glibc keeps only seven free blocks of each size in its cache, and merges and splits all
 * others, which took a tenth of the time of a gRPC call. So the server keeps small blocks for
 * reuse.
 */

#include "http2.h"

#include <malloc.h>
#include <stdckdint.h>
#include <stdlib.h>

/* The maximum length of each free list. Sanitizer builds keep no blocks and do not round sizes up,
 * so that they detect a use after a free and every overrun. */
#ifdef TL_SMALL_MAPS
static const uint32_t spares_count_max = 0;
#else
static const uint32_t spares_count_max = 256;
#endif

struct http2_spare {
    struct http2_spare *next;
};

static void *allocate_block(struct http2 *http2, size_t bytes)
{
    if (spares_count_max == 0 || bytes > (HTTP2_SPARE_LISTS - 1) * HTTP2_SPARE_STEP_BYTES) {
        return malloc(bytes);
    }
    size_t list = TL_MAX((bytes + HTTP2_SPARE_STEP_BYTES - 1) / HTTP2_SPARE_STEP_BYTES, 1u);
    struct http2_spare *spare = http2->spares[list];
    if (spare == NULL) return malloc(list * HTTP2_SPARE_STEP_BYTES);
    http2->spares[list] = spare->next;
    http2->spares_counts[list]--;
    return spare;
}

static void *library_malloc(size_t bytes, void *context)
{
    struct http2_session *session = http2_session_of(context);
    void *block = allocate_block(session->server->http2, bytes);
    session->library_bytes += malloc_usable_size(block);
    return block;
}

static void *library_calloc(size_t count, size_t bytes, void *context)
{
    size_t all_bytes;
    if (ckd_mul(&all_bytes, count, bytes)) return NULL;
    void *block = library_malloc(all_bytes, context);
    return block != NULL ? memset(block, 0, all_bytes) : NULL;
}

static void library_free(void *block, void *context)
{
    if (block == NULL) return;
    struct http2_session *session = http2_session_of(context);
    struct http2 *http2 = session->server->http2;
    size_t bytes = malloc_usable_size(block);
    session->library_bytes -= bytes;
    size_t list = bytes / HTTP2_SPARE_STEP_BYTES;
    if (list == 0 || list >= HTTP2_SPARE_LISTS || http2->spares_counts[list] == spares_count_max) {
        free(block);
        return;
    }
    struct http2_spare *spare = block;
    spare->next = http2->spares[list];
    http2->spares[list] = spare;
    http2->spares_counts[list]++;
}

static void *library_realloc(void *block, size_t bytes, void *context)
{
    struct http2_session *session = http2_session_of(context);
    size_t old_bytes = malloc_usable_size(block);
    void *moved = realloc(block, TL_MAX(bytes, (size_t)1));
    if (moved == NULL) return NULL;
    session->library_bytes = session->library_bytes - old_bytes + malloc_usable_size(moved);
    return moved;
}

nghttp2_mem http2_memory_of(struct http2_session *session)
{
    return (nghttp2_mem){session, library_malloc, library_free, library_calloc, library_realloc};
}

void http2_memory_free_spares(struct http2 *http2)
{
    for (size_t list = 0; list < HTTP2_SPARE_LISTS; list++) {
        for (struct http2_spare *spare; (spare = http2->spares[list]) != NULL; free(spare)) {
            http2->spares[list] = spare->next;
        }
        http2->spares_counts[list] = 0;
    }
}
