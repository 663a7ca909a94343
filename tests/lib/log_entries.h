/* log_entries.h - creates valid, hash-chained entries for tests of the Raft log.
 *
 * Role:       A chain creates the entries of one group in order. Each payload contains the index of
 *             its entry, so that exchanged entries are detected.
 * Thread:     one.
 */

#ifndef TL_TESTS_LOG_ENTRIES_H
#define TL_TESTS_LOG_ENTRIES_H

#include "trilith/wire/entry.h"

/* The position at the end of a Raft group's log. Copy the struct to fork the log there. */
struct log_chain {
    raft_group group;
    raft_index last_index;
    raft_term term; /* the Raft term of the next entries */
    uint64_t time_us;
    struct hash128 hash;
};

struct log_chain log_chain_make(raft_group group, raft_term term);

/* Creates the next log entry of the chain. The caller must release the entry. */
struct buf *log_chain_next(struct log_chain *chain, enum entry_type type, size_t payload_bytes);

#endif
