/* arena_spares.h - the chunks of destroyed memtables, which are kept for the next memtables.
 *
 * Role:       Lets the server unmap the spare chunks that it has not needed for a while.
 * Thread:     the thread that fills and destroys the memtables; each thread has its own chunks.
 */

#ifndef TL_ARENA_SPARES_H
#define TL_ARENA_SPARES_H

#include <stddef.h>

/* Returns the size of all chunks, whether they are spare or belong to a memtable. */
size_t arena_mapped_bytes(void);

/* Begins a period in which the use of the spare chunks is observed. */
void arena_mark_spares(void);

/* Unmaps about bytes_max of the spare chunks that no memtable has needed since arena_mark_spares().
 * Returns whether more of them are left. */
bool arena_unmap_spares(size_t bytes_max);

#endif
