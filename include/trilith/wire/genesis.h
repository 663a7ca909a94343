/* genesis.h - the id and the first members of a cluster: entry 1 of every group.
 *
 * Role:       Encoding of identities, of the genesis, and of the bootstrap messages that nodes
 *             without a cluster exchange with others (src/wire/FORMAT.md 6 and 7).
 * Thread:     pure.
 */

#ifndef TL_GENESIS_H
#define TL_GENESIS_H

#include "trilith/base/codec.h"
#include "trilith/wire/entry.h"
#include "trilith/wire/tablet.h"

/* The size of a buffer for "host:port" or "host:port/peerport", including the NUL. */
#define ADDRESS_BYTES_MAX 280u

/* The id of a store (a node's data directory) or of a cluster: 128 random bits. */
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
 * store id is generated again if the result is 0, and a genesis in which two members have the same
 * result is refused. */
raft_id store_id_raft(const struct store_id *id);
/* The buffer size for raft_id_format(), which writes the first 16 digits of store_id_format(). */
#define RAFT_ID_TEXT_BYTES 17u
void raft_id_format(raft_id id, char out_text[RAFT_ID_TEXT_BYTES]);
/* raft_id_of_replica() returns the id of a tablet's replica in the consensus core. A store that
 * leaves a tablet and later gets a new, empty replica of it is a different voter: old votes and
 * acknowledgements must not count for the new replica. So `joined`, the placement epoch in which
 * the replica was added, is added to the low RAFT_ID_REPLICA_BITS of the store's id, with
 * wraparound. If `joined` is 0, the result is the store's id. The upper bits identify the store. */
#define RAFT_ID_REPLICA_BITS 24u
raft_id raft_id_of_replica(raft_id store, uint64_t joined);
/* Returns whether two ids, of stores or replicas, belong to one store. */
static inline bool raft_id_is_same_store(raft_id a, raft_id b)
{
    return (a ^ b) >> RAFT_ID_REPLICA_BITS == 0;
}
/* These functions encode and decode the 16 bytes of an id. A read past the end sets reader->failed
 * and leaves *out_id unchanged. */
void store_id_write(struct buf *buf, const struct store_id *id);
void store_id_read(struct reader *reader, struct store_id *out_id);

/* Reads a length-prefixed address. Returns false if it is empty, too long, or contains bytes other
 * than visible ASCII, which must not get into log lines. */
bool address_read(struct reader *reader, char out_address[ADDRESS_BYTES_MAX]);

#define ZONE_BYTES_MAX 64u /* the size of a buffer for the name of a zone, including the NUL */

/* Returns whether the text is the name of a zone: 1 to 63 letters, digits, '.', '_' and '-'. */
bool zone_is_valid(struct bytes name);

struct member {
    char address[ADDRESS_BYTES_MAX];      /* "host:port" for clients */
    char peer_address[ADDRESS_BYTES_MAX]; /* "host:port" for other nodes */
    struct store_id store_id;
    char zone[ZONE_BYTES_MAX]; /* the failure domain; "" if the member is a zone of its own */
    /* True for a permanent learner of group 0. In a cluster without shards the member is a learner
     * of all groups. */
    bool is_non_voting;
};

/* Returns whether the member has a zone or does not vote. */
static inline bool member_has_traits(const struct member *member)
{
    return member->zone[0] != '\0' || member->is_non_voting;
}
/* These functions encode and decode the member's zone and is_non_voting. member_traits_read()
 * returns false if the bytes are invalid. */
size_t member_traits_bytes(const struct member *member);
void member_traits_write(struct buf *buf, const struct member *member);
bool member_traits_read(struct reader *reader, struct member *out_member);

/* Limit of the members of a sharded cluster, without stores that are leaving or are replacing
 * others. */
#define SHARDED_MEMBERS_MAX 128u
/* Limit of an encoded genesis, which is stored in a group's state as its configuration. */
#define GENESIS_BYTES_MAX 32768u

#define GENESIS_GROUPS_MAX 64u /* the most groups that a node's log store supports */
#define GENESIS_TIME_MAX_US (ENTRY_TIME_MAX_US / 2)

struct genesis {
    struct store_id cluster_id;
    uint64_t time_us;       /* entry time of index 1 of every group; <= GENESIS_TIME_MAX_US */
    uint32_t groups_count;  /* group 0 and the data groups: 2 ... GENESIS_GROUPS_MAX */
    uint32_t members_count; /* 1 ... SHARDED_MEMBERS_MAX; without shards RAFT_MEMBERS_MAX */
    struct member members[SHARDED_MEMBERS_MAX];
    /* A sharded cluster is formed either with a number of shards (--shards) or with a number of
     * members in each shard (--replicas). If both are 0, the cluster is not sharded. */
    uint16_t shards_count;
    uint16_t replicas_count;
    uint8_t formats; /* the cluster's format version at bootstrap (formats.h) */
};

static inline bool genesis_is_sharded(const struct genesis *genesis)
{
    return genesis->shards_count > 0 || genesis->replicas_count > 0;
}

/* Returns whether two ids are too similar for two members of the cluster: in a sharded cluster the
 * ids have to differ in the bits that identify the store in a replica's id. No member has an id
 * that clashes with RAFT_ID_NONE. */
static inline bool genesis_ids_clash(const struct genesis *genesis, raft_id a, raft_id b)
{
    return genesis_is_sharded(genesis) ? raft_id_is_same_store(a, b) : a == b;
}

/* Returns whether the genesis is valid: no address twice, no ids that clash, 1 to RAFT_MEMBERS_MAX
 * voters, and all fields in range. A sharded cluster has TABLETS_COUNT data groups and, if it has
 * several shards, at least two members for each shard. */
bool genesis_is_valid(const struct genesis *genesis);

/* Returns a hash of the addresses in their order and, for a sharded cluster, of shards_count and
 * replicas_count. Nodes without a cluster compare it, so that nodes with different options do not
 * form a cluster together. The other fields of the genesis may still be unset. */
struct hash128 genesis_seeds_hash(const struct genesis *genesis);

/* Returns a new ENTRY_GENESIS entry, not sealed. The genesis must be valid. */
struct buf *genesis_encode(const struct genesis *genesis);
/* Returns the sealed entry 1 of a group: byte-identical on every node. */
struct buf *genesis_entry(const struct genesis *genesis, raft_group group);
/* Decodes a genesis. Returns TL_ERR_INVALID for any other bytes, or duplicate ids or addresses. */
enum tl_err genesis_decode(struct bytes payload, struct genesis *out_genesis);

/* The reply to a node that asks to join a cluster. "The store" is that of the asking node. These
 * numbers are sent to peers. */
enum join_status {
    JOIN_STATUS_NONE = 0,           /* the node that replies has no cluster */
    JOIN_STATUS_MEMBER = 1,         /* the store is a member; the reply contains the placement */
    JOIN_STATUS_WAIT = 2,           /* the store is being added: ask again */
    JOIN_STATUS_REMOVED = 3,        /* the store was removed permanently */
    JOIN_STATUS_OTHER_ADDRESS = 4,  /* the store is a member under another address */
    JOIN_STATUS_ADDRESS_IN_USE = 5, /* another store uses the address and is running */
    JOIN_STATUS_NO_LEADER = 6,      /* the cluster has no leader now that could add the store */
    /* the store would replace one of two voters, and the other voter alone is not a majority that
     * could add it */
    JOIN_STATUS_TWO_VOTERS = 7,
    JOIN_STATUS_FULL = 8,       /* the cluster accepts no further member */
    JOIN_STATUS_OTHER_PORT = 9, /* the address belongs to a member with another peer address */
    JOIN_STATUS_UNREACHED = 10, /* the store does not reply at the peer address that it sent */
    /* the asking node does not support the cluster's format version */
    JOIN_STATUS_OLD_VERSION = 11,
    JOIN_STATUS_SPARE = 12, /* every group has a leader and a quorum without the store */
    /* the store has --non-voting, but the cluster has shards */
    JOIN_STATUS_MUST_VOTE = 13,
};
#define JOIN_STATUS_LAST JOIN_STATUS_MUST_VOTE

/* A special cluster id, which a node with a damaged store sends to ask whether its cluster can
 * operate without the store. No cluster has this id. The reply is JOIN_STATUS_SPARE or
 * JOIN_STATUS_NONE. */
extern const struct store_id bootstrap_spare_id;

/* The request of a node that is searching for its cluster, and the reply. The asking node either
 * has no cluster, or is a member that has lost contact with the others. */
struct bootstrap_message {
    enum join_status status; /* the outcome; set only in replies */
    /* the newest format version that the sender supports; set only in a probe and its reply */
    uint8_t formats;
    struct store_id store_id;
    struct store_id cluster_id; /* all zeros if the sender has no cluster */
    struct hash128 seeds_hash;  /* genesis_seeds_hash() */
    char address[ADDRESS_BYTES_MAX];
    char peer_address[ADDRESS_BYTES_MAX];
    /* The sender's --zone and --non-voting; set only in the reply to a probe. */
    char zone[ZONE_BYTES_MAX];
    bool is_non_voting;
    struct bytes placement; /* encoded; only in replies to members, otherwise empty */
};
/* Returns the member that has sent the message. */
struct member bootstrap_message_sender(const struct bootstrap_message *message);
struct buf *bootstrap_message_encode(const struct bootstrap_message *message);
/* Decodes a bootstrap message. out_message->placement borrows from `source`. */
enum tl_err bootstrap_message_decode(struct bytes source, struct bootstrap_message *out_message);

#endif
