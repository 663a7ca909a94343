/* arena.c - chunks of memory, mapped and recycled.
 *
 * Chunks come from mmap and not from malloc: glibc raises its mmap threshold when the first chunk
 * is freed, serves later chunks from the heap, and small allocations between them keep the heap
 * from shrinking. A fresh page costs a fault, which takes longer than copying into the page:
 * without reuse it was most of the time to apply a value of 1 MiB. So large
 * pieces are recycled, too.
 *
 * Invariants:
 * (1) at ... end is the free part of one chunk, and begins at a multiple of 8
 * (2) an arena without chunks has no allocations
 * (3) kept_bytes is the sum of the chunks that the thread keeps, and at least unused_bytes
 */

#include "arena.h"

#include <sys/mman.h>

#include "trilith/base/assert.h"
#include "trilith/store/arena_spares.h"

/* The largest allocation that is served from a shared chunk. A larger one gets a chunk of its own,
 * so that at most a quarter of a chunk is wasted. */
#define PIECE_BYTES_MAX (ARENA_CHUNK_BYTES / 4)
/* The size of an arena's first chunk. A recycled chunk is resident as a whole, so with large ones a
 * trickle of writes would hold megabytes for each tablet. */
#define FIRST_CHUNK_BYTES (64u * 1024u)

/* Returns how much a thread keeps for reuse when it clears this arena: the chunks of a usual full
 * memtable, or all those of a larger arena. Sanitizer builds keep none, so that a late reader
 * touches unmapped memory. */
static size_t kept_bytes_max(const struct arena *arena)
{
#ifdef TL_SMALL_MAPS
    (void)arena;
    return 0;
#else
    return TL_MAX(arena->bytes, (size_t)32 * ARENA_CHUNK_BYTES);
#endif
}

struct arena_chunk {
    struct arena_chunk *next;
    size_t bytes; /* size of the mapping */
};

static_assert(sizeof(struct arena_chunk) % 8 == 0, "pieces are aligned to 8");

static thread_local struct arena_chunk *kept_chunks;
static thread_local size_t kept_bytes;
static thread_local size_t unused_bytes; /* the lowest kept_bytes since arena_mark_spares() */
static thread_local size_t mapped_bytes; /* the sum of all chunks, in use or kept */

static void arena_check(const struct arena *arena)
{
    TL_ASSERT(arena->at <= arena->end);                              /* invariant 1 */
    TL_ASSERT((size_t)(arena->end - arena->at) < ARENA_CHUNK_BYTES); /* invariant 1 */
    TL_ASSERT(((uintptr_t)arena->at & 7) == 0);                      /* invariant 1 */
    TL_ASSERT(arena->chunks != NULL || arena->bytes == 0);           /* invariant 2 */
}

static struct arena_chunk *unlink_kept(struct arena_chunk **link)
{
    struct arena_chunk *chunk = *link;
    TL_ASSERT(kept_bytes >= chunk->bytes); /* invariant 3 */
    *link = chunk->next;
    kept_bytes -= chunk->bytes;
    unused_bytes = TL_MIN(unused_bytes, kept_bytes);
    return chunk;
}

static void chunk_unmap(struct arena_chunk *chunk)
{
    TL_ASSERT(chunk->bytes > sizeof *chunk);
    mapped_bytes -= chunk->bytes;
    int rc = munmap(chunk, chunk->bytes);
    TL_ASSERT(rc == 0);
}

/* Removes and returns a cached chunk of at least `bytes` that is at most a third larger. Returns
 * NULL if there is none. */
static struct arena_chunk *reuse_kept(size_t bytes)
{
    for (struct arena_chunk **link = &kept_chunks; *link != NULL; link = &(*link)->next) {
        size_t kept = (*link)->bytes;
        if (kept >= bytes && kept - kept / 4 <= bytes) return unlink_kept(link);
    }
    return NULL;
}

static struct arena_chunk *chunk_acquire(size_t bytes)
{
    struct arena_chunk *chunk = reuse_kept(bytes);
    if (chunk != NULL) return chunk;
    /* No cached chunk has a suitable size, so unmap one to free cache space for chunks that do. */
    if (kept_chunks != NULL) chunk_unmap(unlink_kept(&kept_chunks));
    void *memory = mmap(NULL, bytes, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
    TL_ASSERT(memory != MAP_FAILED);
    mapped_bytes += bytes;
    chunk = memory;
    *chunk = (struct arena_chunk){.bytes = bytes};
    return chunk;
}

static void chunk_release(struct arena_chunk *chunk, size_t bytes_max)
{
    if (kept_bytes + chunk->bytes > bytes_max) {
        chunk_unmap(chunk);
        return;
    }
    chunk->next = kept_chunks;
    kept_chunks = chunk;
    kept_bytes += chunk->bytes;
}

static struct arena_chunk *chunk_add(struct arena *arena, size_t bytes)
{
    struct arena_chunk *chunk = chunk_acquire(bytes);
    TL_ASSERT(chunk->bytes >= bytes);
    chunk->next = arena->chunks;
    arena->chunks = chunk;
    return chunk;
}

void *arena_alloc(struct arena *arena, size_t bytes)
{
    arena_check(arena);
    TL_ASSERT(bytes > 0);
    bytes = (bytes + 7) & ~(size_t)7;
    if (bytes > PIECE_BYTES_MAX) {
        arena->bytes += bytes;
        return chunk_add(arena, sizeof(struct arena_chunk) + bytes) + 1;
    }
    if ((size_t)(arena->end - arena->at) < bytes) {
        arena->bytes += (size_t)(arena->end - arena->at);
        bool is_first = arena->end == NULL && bytes <= FIRST_CHUNK_BYTES / 4;
        size_t chunk_bytes = is_first ? FIRST_CHUNK_BYTES : ARENA_CHUNK_BYTES;
        struct arena_chunk *chunk = chunk_add(arena, chunk_bytes);
        arena->at = (uint8_t *)(chunk + 1);
        arena->end = (uint8_t *)chunk + chunk_bytes;
    }
    void *piece = arena->at;
    arena->at += bytes;
    arena->bytes += bytes;
    TL_ASSERT(arena->at <= arena->end); /* invariant 1 */
    return piece;
}

void arena_clear(struct arena *arena)
{
    arena_check(arena);
    while (arena->chunks != NULL) {
        struct arena_chunk *chunk = arena->chunks;
        arena->chunks = chunk->next;
        chunk_release(chunk, kept_bytes_max(arena));
    }
    *arena = (struct arena){};
}

size_t arena_mapped_bytes(void)
{
    return mapped_bytes;
}

void arena_mark_spares(void)
{
    unused_bytes = kept_bytes;
}

bool arena_unmap_spares(size_t bytes_max)
{
    TL_ASSERT(unused_bytes <= kept_bytes); /* invariant 3 */
    size_t needed_bytes = kept_bytes - unused_bytes;
    size_t target_bytes = kept_bytes - TL_MIN(unused_bytes, bytes_max);
    while (kept_bytes > target_bytes) chunk_unmap(unlink_kept(&kept_chunks));
    unused_bytes = kept_bytes - TL_MIN(needed_bytes, kept_bytes);
    return unused_bytes > 0;
}
