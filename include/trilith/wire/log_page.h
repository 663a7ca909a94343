/* log_page.h - the body of a response of /v1/log/raw.
 *
 * Role:       A page is a head and consecutive committed entries of one group, in their stored
 *             encoding (src/wire/FORMAT.md 1).
 * Thread:     pure.
 */

#ifndef TL_LOG_PAGE_H
#define TL_LOG_PAGE_H

#include "trilith/base/codec.h"
#include "trilith/wire/entry.h"

#define LOG_PAGE_HEAD_BYTES 64u
#define LOG_PAGE_ENTRIES_MAX 1000u

struct log_page_head {
    raft_index first;  /* the first index in the replica's log */
    raft_index commit; /* a committed index, at or above every write acknowledged before the read */
    uint64_t revision; /* the group's revision at `commit` */
    uint64_t time_ms;  /* the cluster's wall clock after `commit` was read, rounded up; or 0 */
    struct hash128 digest;        /* the result of group_state_digest() at `commit` */
    struct hash128 previous_hash; /* the chain hash before the entries; without any, at `commit` */
};

void log_page_head_encode(const struct log_page_head *head, uint8_t out_bytes[LOG_PAGE_HEAD_BYTES]);
/* Reads a head from untrusted bytes. Returns false if the head is truncated or out of range. */
bool log_page_head_read(struct reader *reader, struct log_page_head *out_head);

/* The last entry of a checked sequence. */
struct log_chain {
    raft_group group;
    raft_index index;
    struct hash128 hash;
};

/* Reads an entry from untrusted bytes, and advances the chain to it. Returns false unless the entry
 * is intact and directly follows the chain. *out_entry is borrowed from the reader. */
bool log_chain_read(struct log_chain *chain, struct reader *reader, struct bytes *out_entry);

#endif
