/* current_entry.h - the log entry that a thread is applying, for the last message of a process.
 *
 * Role:       All replicas apply the same entries, so a bug that an entry triggers ends all of
 *             them, also after each restart. To save the data, an operator has to know that entry.
 * Thread:     each thread has its own current entry.
 */

#ifndef TL_CURRENT_ENTRY_H
#define TL_CURRENT_ENTRY_H

#include "trilith/base/buf.h"

struct current_entry {
    const struct buf *entry; /* borrowed; NULL while no entry is being applied */
    uint32_t group;
    uint64_t index;
};
extern thread_local volatile struct current_entry current_entry;

static inline void current_entry_begin(uint32_t group, uint64_t index, const struct buf *entry)
{
    current_entry.group = group;
    current_entry.index = index;
    current_entry.entry = entry;
}

static inline void current_entry_end(void)
{
    current_entry.entry = NULL;
}

/* Writes `text` to standard error, with the group for each "%G" and the index for each "%I". Does
 * nothing if this thread has no current entry. Async-signal-safe. */
void current_entry_report(const char *text);

#endif
