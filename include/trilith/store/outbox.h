/* outbox.h - writes that a store has accepted without a quorum, until the cluster executes them.
 *
 * Role:       Holds the entries in memory, in their order. log_store.h keeps them on the disk; the
 *             node accepts, reads and sends them (src/node/requests/tentative.c, src/node/outbox).
 * Thread:     the loop thread. The log writer reads the entries of an outbox_op until that op is
 *             done; meanwhile entries are only added.
 * Ownership:  the outbox owns its entries.
 * Limits:     OUTBOX_ENTRIES_MAX, OUTBOX_BYTES_MAX.
 *
 * Entries are sent one after the other as ordinary conditional writes. The Idempotency-Key of each
 * is made of the store id and the entry's number. An entry takes effect once, or never if its
 * condition does not hold any more.
 *
 * The process may end, or lose its peers, after it has sent an entry and before it gets the result.
 * To repeat the request is not always safe then, because the group deletes idempotency records: at
 * the earliest after 60 s of log time, and only when later keyed requests need the space. So:
 *
 *   - Before an entry is sent, a send note with its number is written to the disk. Only such
 *     entries can have taken effect without the outbox knowing the result. Each group has at most
 *     one, so a group that has lost its quorum does not keep the entries of other groups waiting.
 *   - Records are numbered and are deleted in that order. The send note contains the group's next
 *     number before the entry was sent, so the entry's record cannot have a lower number. As long
 *     as no record from there on is deleted, a linearizable read shows the outcome: if the entry
 *     has no record, it has not taken effect, and is sent again. If the first request still arrives
 *     after that, the record of the second request prevents its execution, and vice versa.
 *   - If such records are deleted, a missing record proves nothing. Then the condition decides:
 *       a revision     The entry replaces or deletes one revision of its key. If it has taken
 *                      effect, the key never has this revision again, and the condition of a repeat
 *                      fails. So it is sent again.
 *       the key is     The entry may have created the key, and another client may have deleted it
 *       absent         since. A repeat would create it again. So the entry is dropped, and the
 *                      reason is logged.
 *     This happens only after an interruption of more than a minute between request and result.
 */

#ifndef TL_OUTBOX_H
#define TL_OUTBOX_H

#include "trilith/wire/command.h"
#include "trilith/wire/genesis.h"

#define OUTBOX_ENTRIES_MAX 16384u
#define OUTBOX_BYTES_MAX (32u * 1024u * 1024u)

struct outbox_entry {
    uint64_t number; /* sequence number from 1; never reused by a store */
    raft_group group;
    uint64_t previous; /* the preceding outbox entry of the same key; 0 if none */
    uint64_t revision; /* without `previous`, the revision of the row it replaces; 0 if absent */
    uint64_t time_us;  /* the time in the response to the client */
    struct buf *buf; /* command_encode() of a put or delete, without condition or idempotency key */
    struct command command; /* the decoded command; borrows from `buf` */
    struct outbox_entry *next;
};

/* A durable record that an entry may have been sent. */
struct outbox_send {
    uint64_t number;       /* the entry's number */
    uint64_t records_next; /* the group's next idempotency record number before the sending */
};
#define OUTBOX_SENDS_MAX GENESIS_GROUPS_MAX

/* The outbox's state other than its entries. */
struct outbox_head {
    uint64_t number; /* the highest entry number assigned so far */
    uint32_t sends_count;
    struct outbox_send sends[OUTBOX_SENDS_MAX]; /* the entries that may have been sent */
};

struct outbox {
    struct outbox_head head;
    struct outbox_entry *first; /* list of entries, ordered by number */
    struct outbox_entry *last;
    uint32_t count;
    size_t bytes;
};

/* A change of the outbox on the disk, in one transaction. */
struct outbox_op {
    struct outbox_head head;
    const struct outbox_entry *added; /* the first new entry */
    uint32_t added_count;
    uint64_t removed; /* number of the entry to remove; 0 for none */
    /* The number of the removed entry's successor, which now follows the row that the removed entry
     * has written; 0 for none. */
    uint64_t moved;
    uint64_t revision; /* revision of the row that `moved` follows; 0 if it was deleted */
};

/* Returns whether the limits allow another entry with a buf of this size. */
bool outbox_has_capacity(const struct outbox *outbox, size_t buf_bytes);
/* Adds an entry with the next number. Takes ownership of `buf`, whose size must have passed
 * outbox_has_capacity(). The caller sets `previous` and `revision`. */
struct outbox_entry *outbox_add(struct outbox *outbox, raft_group group, struct buf *buf);
/* Appends an entry that was loaded from the disk. Takes ownership of `buf`, also on failure.
 * Returns TL_ERR_CORRUPT if the entry is invalid, or its number is not above that of the last
 * entry. */
enum tl_err outbox_restore(struct outbox *outbox, const struct outbox_entry *fields,
                           struct buf *buf);
const struct outbox_entry *outbox_find(const struct outbox *outbox, uint64_t number);
/* Returns whether an entry has this key. */
bool outbox_holds(const struct outbox *outbox, struct bytes key);
/* Returns the send note of an entry, or NULL. The pointer is valid until the send notes change. */
const struct outbox_send *outbox_find_send(const struct outbox *outbox, uint64_t number);
/* Adds a send note, or replaces that of the same entry. No other entry of its group may have a
 * note. */
void outbox_set_send(struct outbox *outbox, struct outbox_send send);
/* Removes the send note of an entry, if it has one. */
void outbox_clear_send(struct outbox *outbox, uint64_t number);
/* Removes an entry with its send note, and frees it. */
void outbox_remove(struct outbox *outbox, uint64_t number);
void outbox_clear(struct outbox *outbox);

/* Returns the entry whose `previous` is `number`, or NULL. */
struct outbox_entry *outbox_successor(const struct outbox *outbox, uint64_t number);

/* Returns the newest entry of the key, with a number up to `number_max`, that follows the row of
 * this revision (0 if there is no row) directly or through other entries. Returns NULL if the row
 * is the newest.
 *
 * made  an entry that was executed and has written this row; 0 if none */
const struct outbox_entry *outbox_newest(const struct outbox *outbox, struct bytes key,
                                         uint64_t revision, uint64_t made, uint64_t number_max);

/* Returns the Idempotency-Key of an entry. No key from a client's header can be equal to it. */
struct hash128 outbox_key(const struct store_id *store_id, uint64_t number);

#endif
