/* genesis.h - the id and the first members of a cluster: entry 1 of every group.
 *
 * Role:       Encoding of identities, of the genesis, and of the notes that nodes without a cluster
 *             exchange with others (src/wire/FORMAT.md 6 and 7).
 * Thread:     pure.
 */

#ifndef TL_GENESIS_H
#define TL_GENESIS_H

#include "trilith/base/codec.h"
#include "trilith/wire/entry.h"
#include "trilith/wire/tablet.h"

/* "host:port" or "host:port/peerport", NUL included. */
#define ADDRESS_BYTES_MAX 280u

/* 128 random bits. */
struct store_id {
    uint8_t bytes[16];
};
static inline bool store_id_equal(const struct store_id *a, const struct store_id *b)
{
    return memcmp(a, b, sizeof *a) == 0;
}
bool store_id_is_zero(const struct store_id *id);
/* Compares in memcmp order. Of two nodes, the one with the smaller id opens the connections. */
int store_id_compare(const struct store_id *a, const struct store_id *b);
/* Writes the id as 32 hex digits. */
void store_id_format(const struct store_id *id, char out_text[HASH_TEXT_BYTES]);
/* Returns the store's id in the consensus core: the first 8 bytes of its id, little-endian. A new
 * store id is drawn again if this is 0, and a genesis in which two members share it is refused. */
raft_id store_id_raft(const struct store_id *id);
/* raft_id_format() writes the first 16 digits of store_id_format(). */
#define RAFT_ID_TEXT_BYTES 17u
void raft_id_format(raft_id id, char out_text[RAFT_ID_TEXT_BYTES]);
/* The id of a tablet's replica in the consensus core. A store that leaves a tablet and later gets a
 * new, empty replica of it is another voter: an old vote or acknowledgement must not count for the
 * new one. So the epoch of the placement in which the replica was added, `joined`, is added to the
 * low RAFT_ID_REPLICA_BITS of the store's id, modulo their range. 0 gives the store's id itself.
 * The upper bits name the store. */
#define RAFT_ID_REPLICA_BITS 24u
raft_id raft_id_of_replica(raft_id store, uint64_t joined);
/* Returns whether two ids, of stores or replicas, belong to one store. */
static inline bool raft_id_is_same_store(raft_id a, raft_id b)
{
    return (a ^ b) >> RAFT_ID_REPLICA_BITS == 0;
}
/* Encode and decode the 16 bytes. A read past the end latches the reader's error and leaves *out_id
 * unchanged. */
void store_id_write(struct buf *buf, const struct store_id *id);
void store_id_read(struct reader *reader, struct store_id *out_id);

/* Reads a block with an address. false: it is empty, too long, or not visible ASCII, which must not
 * get into log lines. */
bool address_read(struct reader *reader, char out_address[ADDRESS_BYTES_MAX]);

struct member {
    char address[ADDRESS_BYTES_MAX];      /* what clients use: "host:port" */
    char peer_address[ADDRESS_BYTES_MAX]; /* where Raft listens: "host:port" */
    struct store_id store_id;
};

#define GENESIS_GROUPS_MAX 64u /* the limit of a node's log store */
#define GENESIS_TIME_MAX_US (ENTRY_TIME_MAX_US / 2)

struct genesis {
    struct store_id cluster_id;
    uint64_t time_us;       /* entry time of index 1 of every group; <= GENESIS_TIME_MAX_US */
    uint32_t groups_count;  /* group 0 and the data groups: 2 ... GENESIS_GROUPS_MAX */
    uint32_t members_count; /* 1 ... RAFT_MEMBERS_MAX */
    struct member members[RAFT_MEMBERS_MAX];
    /* A sharded cluster is formed either with a number of shards (--shards) or with a number of
     * members in each shard (--replicas). Both 0: the cluster is not sharded. */
    uint16_t shards_count;
    uint16_t replicas_count;
    uint8_t formats; /* the number with which the cluster is marked at birth (formats.h) */
};

static inline bool genesis_is_sharded(const struct genesis *genesis)
{
    return genesis->shards_count > 0 || genesis->replicas_count > 0;
}

/* Returns whether two ids are too similar for two members of the cluster: in a sharded one the ids
 * have to differ in the bits that name the store in a replica's id. No member has an id that
 * clashes with RAFT_ID_NONE. */
static inline bool genesis_ids_clash(const struct genesis *genesis, raft_id a, raft_id b)
{
    return genesis_is_sharded(genesis) ? raft_id_is_same_store(a, b) : a == b;
}

/* Limit of the members of a sharded cluster. The remaining place of RAFT_MEMBERS_MAX is for the new
 * store of a member whose disk was replaced. */
#define SHARDED_MEMBERS_MAX (RAFT_MEMBERS_MAX - 1)

/* Returns whether the genesis is valid: no address twice, no ids that clash, and all fields in
 * range. A sharded cluster has TABLETS_COUNT data groups and, if it has several shards, at least
 * two members for each. */
bool genesis_is_valid(const struct genesis *genesis);

/* Returns a hash of the addresses in their order and, for a sharded cluster, of shards_count and
 * replicas_count. Nodes without a cluster compare it, so that nodes with different options do not
 * form a cluster together. The other fields of the genesis may still be unset. */
struct hash128 genesis_view_hash(const struct genesis *genesis);

/* Returns a new ENTRY_GENESIS entry, not sealed. The genesis is valid. */
struct buf *genesis_encode(const struct genesis *genesis);
/* Returns the sealed entry 1 of a group: byte-identical on every node. */
struct buf *genesis_entry(const struct genesis *genesis, raft_group group);
/* Decodes a genesis. Returns TL_ERR_INVALID for any other bytes, or duplicate ids or addresses. */
TL_MUST_CHECK enum tl_err genesis_decode(struct bytes payload, struct genesis *out_genesis);

/* Replies of a node to another one that looks for its cluster. These numbers are sent to peers. */
enum join_status {
    JOIN_STATUS_NONE = 0,          /* the node that replies has no cluster */
    JOIN_STATUS_MEMBER = 1,        /* the store is a member; the placement is in the note */
    JOIN_STATUS_WAIT = 2,          /* the store is being added: ask again */
    JOIN_STATUS_REMOVED = 3,       /* the store was removed, for ever */
    JOIN_STATUS_OTHER_ADDRESS = 4, /* the store is a member under another address */
    JOIN_STATUS_SEAT_LIVE = 5,     /* another store has the address and is up */
    JOIN_STATUS_NO_LEADER = 6,     /* the cluster has no leader now that could add the store */
    JOIN_STATUS_TWO_VOTERS = 7,    /* the store is to replace one of two voters; the other one alone
                                   * is no majority and cannot add it */
    JOIN_STATUS_FULL = 8,          /* the cluster accepts no further member */
    JOIN_STATUS_OTHER_PORT = 9,    /* the address is taken with another peer address */
    JOIN_STATUS_UNREACHED = 10,    /* this store does not reply at the peer address it names */
    JOIN_STATUS_OLD_VERSION = 11,  /* the node does not know the formats that the cluster uses */
    JOIN_STATUS_SPARE = 12,        /* every group has a leader and a quorum without the store */
};
#define JOIN_STATUS_LAST JOIN_STATUS_SPARE

/* A damaged store sends this cluster id to ask whether its cluster can do without it. No cluster
 * has the id. The reply has JOIN_STATUS_SPARE or JOIN_STATUS_NONE. */
extern const struct store_id bootstrap_spare_id;

/* The request of a node that looks for its cluster, and the reply. The asking node either has no
 * cluster, or is a member that has lost contact with the others. */
struct bootstrap_message {
    enum join_status word; /* only in replies */
    /* The newest formats that the node knows. Older versions refuse a note in which this field is
     * not 0, so it is set only in the reply to a probe that asks for it. */
    uint8_t formats;
    struct store_id store_id;
    struct store_id cluster_id; /* zero: no cluster */
    struct hash128 view_hash;   /* genesis_view_hash() */
    char address[ADDRESS_BYTES_MAX];
    char peer_address[ADDRESS_BYTES_MAX];
    struct bytes placement; /* encoded; only in replies to members, otherwise empty */
};
struct buf *bootstrap_message_encode(const struct bootstrap_message *note);
/* out_note->placement borrows from source. */
TL_MUST_CHECK enum tl_err bootstrap_message_decode(struct bytes source,
                                                   struct bootstrap_message *out_note);

#endif
