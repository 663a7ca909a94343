/* entry.h - a log entry as it is hashed, sent and stored: one encoding for all three.
 *
 * Role:       Layout, sealing and checking of entries (src/wire/FORMAT.md 1). The leader encodes an
 *             entry once; its bytes are the same in memory, on the wire and in the log store.
 * Thread:     pure.
 * Ownership:  an entry is a `struct buf`: ENTRY_HEADER_BYTES of header, then the payload. The
 *             proposer leaves space for the header, and the core fills it in (entry_seal).
 */

#ifndef TL_ENTRY_H
#define TL_ENTRY_H

#include "trilith/base/buf.h"
#include "trilith/base/error.h"
#include "trilith/base/hash.h"

typedef uint64_t raft_index; /* 1-based; 0 is "before the first entry" */
typedef uint64_t raft_term;  /* 0 only before the group's first entry */
typedef uint64_t raft_id;    /* id of a group member: first 8 bytes of its store id; never 0 */
typedef uint32_t raft_group; /* 0 is the cluster's metadata, 1 and up hold data */

/* No correct peer sends a larger term or index; sums of smaller ones cannot overflow. */
#define RAFT_NUMBER_MAX (UINT64_C(1) << 62)

#define RAFT_ID_NONE ((raft_id)0)
/* Limit of the voters of any group, and of the voters plus learners of a data group. */
#define RAFT_MEMBERS_MAX 16u
/* Limit of the stores of a cluster, all of which are members of group 0. It exceeds
 * SHARDED_MEMBERS_MAX to allow for stores that are leaving, or are replacing others. */
#define CLUSTER_MEMBERS_MAX 144u

#define ENTRY_FORMAT 1u
#define ENTRY_HEADER_BYTES 64u
/* Largest payload: a command with a key and a 2 MiB value (the limit of --max-value-size). */
#define ENTRY_PAYLOAD_BYTES_MAX (2u * 1024u * 1024u + 64u * 1024u)

/* These numbers are stored and sent to peers, and must not change. */
enum entry_type {
    ENTRY_GENESIS = 1, /* index 1 of every group; payload: struct genesis */
    ENTRY_NOOP = 2,    /* the first entry of a leader's term; empty payload */
    ENTRY_COMMAND = 3, /* payload: struct command */
    ENTRY_CONF = 4,    /* payload: a configuration */
};

/* The maximum time of an entry. The time of a genesis is at most half of this limit (genesis.h), so
 * the times in a log never reach it. */
#define ENTRY_TIME_MAX_US (UINT64_MAX / 2)

/* The decoded header. */
struct entry_header {
    enum entry_type type;
    raft_group group;
    raft_index index;
    raft_term term;
    uint64_t time_us;    /* hybrid time: microseconds since 1970, strictly rising along the log */
    struct hash128 hash; /* chain hash of the previous hash, the fields above, and the payload */
    uint32_t payload_bytes;
};

/* Returns a buf with count = ENTRY_HEADER_BYTES + payload_bytes. All fields of the header except
 * format and type are zero; the caller fills the payload at buf->data + ENTRY_HEADER_BYTES. */
struct buf *entry_create(enum entry_type type, size_t payload_bytes);

/* Completes the entry's header in place with group, index, term and time from *header, the
 * payload's length from entry->count, and the chain hash. Sets header->type, hash and
 * payload_bytes. */
void entry_seal(struct buf *entry, struct hash128 previous_hash, struct entry_header *header);

/* Decodes and checks the header of an entry from disk or from a peer: format, known type,
 * payload_bytes == source.count - ENTRY_HEADER_BYTES, index and term > 0, time in range. Does not
 * check the hash. Returns TL_ERR_CORRUPT, with *out_header unchanged, if a check fails. */
enum tl_err entry_decode(struct bytes source, struct entry_header *out_header);

/* Returns the unchecked payload length from the header, so that the caller can find the end of an
 * entry in a sequence. entry_decode() then checks the length. */
uint32_t entry_claimed_payload_bytes(const uint8_t header[ENTRY_HEADER_BYTES]);

/* Returns whether the entry's chain hash is correct for an entry that follows `previous_hash`.
 * `source` must have passed entry_decode(). */
bool entry_hash_is_valid(struct bytes source, struct hash128 previous_hash);

/* These functions return fields of an entry that has passed entry_seal() or entry_decode(). */
enum entry_type entry_type_of(const struct buf *entry);
raft_index entry_index(const struct buf *entry);
raft_term entry_term(const struct buf *entry);
uint64_t entry_time_us(const struct buf *entry);
struct hash128 entry_hash(const struct buf *entry);
struct bytes entry_payload(const struct buf *entry);

#endif
