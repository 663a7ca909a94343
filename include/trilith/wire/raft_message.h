/* raft_message.h - messages between the consensus cores of two nodes, and their encoding.
 *
 * Role:       One struct for all message types of a group; src/wire/FORMAT.md 2 has the layout. The
 *             transport puts many messages of many groups into one frame.
 * Thread:     pure.
 * Ownership:  see `entries`.
 */

#ifndef TL_RAFT_MESSAGE_H
#define TL_RAFT_MESSAGE_H

#include "trilith/base/codec.h"
#include "trilith/wire/entry.h"

/* Limit of the entries in one append message. */
#define RAFT_MESSAGE_ENTRIES_MAX 1024u
/* Limit of the payload of one append message. A larger entry is sent in a message of its own. */
#define RAFT_MESSAGE_BYTES_MAX (1024u * 1024u)
/* Encoded size of a message without its entries. */
#define RAFT_MESSAGE_HEAD_BYTES 96u
/* Limit of the encoded size of one message, entries included. */
#define RAFT_MESSAGE_ENCODED_BYTES_MAX (8u * 1024u * 1024u)

/* These numbers are sent to peers, and must not change. 20 and up are reserved for snapshots. */
enum raft_message_type {
    RAFT_PREVOTE = 1,
    RAFT_PREVOTE_REPLY = 2,
    RAFT_VOTE = 3,
    RAFT_VOTE_REPLY = 4,
    RAFT_APPEND = 5,
    RAFT_APPEND_REPLY = 6,
    RAFT_HEARTBEAT = 7,
    RAFT_HEARTBEAT_REPLY = 8,
    RAFT_READ = 9, /* a follower asks its leader for a read index */
    RAFT_READ_REPLY = 10,
    /* an order to start an election, for leadership transfer (Ongaro's thesis, 3.10) */
    RAFT_TIMEOUT_NOW = 11,
};

/* Why an append was refused. These numbers are sent to peers. */
enum raft_reject {
    RAFT_REJECT_NONE = 0,
    RAFT_REJECT_MISMATCH = 1, /* no entry with this index and log_term; see hint_index */
    /* same index and term, but a different hash: damage or divergence */
    RAFT_REJECT_CHAIN_MISMATCH = 2,
};

/* A Raft message. Fields that a type does not use are 0. `term` is the sender's term, except in
 * RAFT_PREVOTE and in a granted RAFT_PREVOTE_REPLY, where it is the term of the proposed
 * election. */
struct raft_message {
    enum raft_message_type type;
    raft_group group;
    raft_id from;
    raft_id to;
    raft_term term;
    /* A log index that depends on the type:
     * - VOTE, PREVOTE, TIMEOUT_NOW: the sender's last index
     * - APPEND: the index before the entries
     * - APPEND_REPLY: the match index, or in a rejection the `index` of the append
     * - HEARTBEAT: the leader's commit index, not capped
     * - READ_REPLY: the read index */
    raft_index index;
    /* The sender's last term (VOTE, PREVOTE, TIMEOUT_NOW), or the term at `index` (APPEND). */
    raft_term log_term;
    /* The leader's commit index. For APPEND, the receiver caps it at the last index that the append
     * verifies. For HEARTBEAT and READ_REPLY, the leader caps it at the receiver's match index. */
    raft_index commit;
    uint64_t sequence; /* APPEND, HEARTBEAT: the leader's read sequence; replies echo it */
    uint64_t context;  /* READ: number of the follower's read round; READ_REPLY echoes it */
    bool granted;      /* true in a vote or pre-vote reply that grants the vote */
    /* True in a VOTE for a leadership transfer, which the receiver handles even if it has an active
     * leader. */
    bool is_forced;
    enum raft_reject reject;
    raft_index hint_index; /* in a rejection, the largest index that may match */
    raft_term hint_term;   /* in a rejection, the term at hint_index; 0 if unknown */

    /* APPEND: sealed entries index + 1 ... index + entries_count. Owned by the message, which must
     * be freed by raft_message_clear(). */
    uint32_t entries_count;
    struct buf **entries; /* array allocated with the message; NULL when entries_count is 0 */
};

/* Releases the entries and frees the array. The message may be used again. */
void raft_message_clear(struct raft_message *message);

/* Returns the number of bytes that raft_message_encode() will append. */
size_t raft_message_bytes(const struct raft_message *message);

/* Appends the encoding to `buf`, which must have raft_message_bytes() of spare capacity. */
void raft_message_encode(const struct raft_message *message, struct buf *buf);

/* Decodes one message that starts at the reader. Accepts untrusted bytes, and returns TL_OK or
 * TL_ERR_INVALID. Entries are copied into bufs of their own and pass entry_decode(); their indexes
 * follow `index`, their terms do not decrease and are <= term, their group is the message's. The
 * core checks the chain hashes. On TL_OK the message owns its entries. */
enum tl_err raft_message_decode(struct reader *reader, struct raft_message *out_message);

#endif
