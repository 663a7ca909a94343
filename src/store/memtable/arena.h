/* arena.h - memory that is allocated piece by piece and freed as a whole.
 *
 * Role:       Memory of a memtable: chunks mapped from the kernel, some kept for the next
 *             memtable, so that neither the heap nor the resident set grows with the number of
 *             memtables.
 * Thread:     one thread (the loop thread) allocates from its arenas and frees them, because chunks
 *             kept for reuse belong to the thread. Any thread may read the memory.
 * Errors:     allocation failure ends the process, as everywhere (buf.h).
 */

#ifndef TL_STORE_ARENA_H
#define TL_STORE_ARENA_H

#include <stddef.h>
#include <stdint.h>

#define ARENA_CHUNK_BYTES (1024u * 1024u)

struct arena_chunk;

/* A region allocator. A struct of all zeros is an empty arena. */
struct arena {
    struct arena_chunk *chunks;
    uint8_t *at; /* start of the free part of the newest shared chunk */
    uint8_t *end;
    size_t bytes; /* bytes allocated, plus those wasted at the ends of chunks */
};

/* Returns `bytes` of uninitialized memory, aligned to 8. */
void *arena_alloc(struct arena *arena, size_t bytes);

/* Frees all pieces; the arena is empty again. */
void arena_clear(struct arena *arena);

#endif
