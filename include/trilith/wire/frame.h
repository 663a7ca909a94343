/* frame.h - the frames that two nodes exchange over a connection.
 *
 * Role:       Frames: a header of FRAME_HEADER_BYTES {length, type, checksum}, then the payload.
 *             src/wire/FORMAT.md 7. Garbage is recognised at the first header.
 * Thread:     pure.
 */

#ifndef TL_FRAME_H
#define TL_FRAME_H

#include "trilith/wire/command.h"
#include "trilith/wire/formats.h"
#include "trilith/wire/genesis.h"

#define FRAME_HEADER_BYTES 24u
#define FRAME_PAYLOAD_BYTES_MAX (16u * 1024u * 1024u)
#define FRAME_MAGIC 0x314c5254u /* "TRL1" */

/* These numbers are sent to peers, and must not change. */
enum frame_type {
    FRAME_HELLO = 1,     /* the first frame in each direction of a connection */
    FRAME_BOOTSTRAP = 2, /* bootstrap_message and its reply; then the connection is closed */
    FRAME_RAFT = 3,      /* struct raft_batch_head, then raft messages */
    FRAME_FORWARD = 4,   /* a write for the leader */
    FRAME_FORWARD_REPLY = 5,
    FRAME_SNAPSHOT_CHUNK = 6,   /* a chunk (snapshot_chunk.h) for a peer that needs a snapshot */
    FRAME_SNAPSHOT_ACK = 7,     /* snapshot_ack, the receiver's reply */
    FRAME_DIGESTS = 8,          /* a sequence of digest reports (digest_report.h) */
    FRAME_DISK_STATE = 9,       /* struct disk_state; also the reply that refuses the sender */
    FRAME_LEADER_TRANSFER = 10, /* a request that the leader transfer leadership */
    FRAME_LEADER_TRANSFER_REPLY = 11,
    FRAME_PART_FIRST = 12, /* the first bytes of a larger frame, its header included */
    FRAME_PART_NEXT = 13,  /* the continuation of the previous part */
    FRAME_REPORT = 14,     /* struct report */
    FRAME_FETCH = 15,      /* a read that the receiver executes (fetch.h) */
    FRAME_FETCH_REPLY = 16,
    FRAME_RELAY = 17,   /* like FRAME_FORWARD, but the receiver may forward it to the leader */
    FRAME_REPAIR = 18,  /* struct repair_request, and its confirmation */
    FRAME_INQUIRY = 19, /* struct inquiry, sent on a connection of its own */
    FRAME_INQUIRY_REPLY = 20,
    FRAME_PING = 21, /* a time of the sender's clock, which the reply repeats */
    FRAME_PING_REPLY = 22,
    FRAME_BACKFILL = 23, /* a request for older events (fetch.h) */
    FRAME_BACKFILL_REPLY = 24,
};
/* Limit of a part's payload. Larger frames are sent in parts, except in PEER_CLASS_BULK. */
#define FRAME_PART_BYTES_MAX (128u * 1024u)

enum peer_class { PEER_CLASS_RAFT = 0, PEER_CLASS_BULK = 1, PEER_CLASS_FORWARD = 2 };
#define PEER_CLASSES_COUNT 3u

struct frame_header {
    uint32_t payload_bytes;
    enum frame_type type;
    uint64_t checksum; /* checksum of the payload */
};
void frame_header_encode(enum frame_type type, struct bytes payload,
                         uint8_t at[FRAME_HEADER_BYTES]);
/* Fills the first FRAME_HEADER_BYTES of `frame` with the header. The payload must already be in
 * place after them. */
void frame_seal(struct buf *frame, enum frame_type type);

/* Returns a new frame with capacity for the payload, positioned after the header. */
static inline struct buf *frame_begin(size_t payload_bytes)
{
    struct buf *frame = buf_create(FRAME_HEADER_BYTES + payload_bytes);
    frame->count = FRAME_HEADER_BYTES;
    return frame;
}

/* Returns a sealed frame with a copy of `payload`. Meant for infrequent frames, such as bootstrap
 * messages. */
struct buf *frame_create(enum frame_type type, struct bytes payload);
/* Decodes a frame header. Returns TL_ERR_INVALID if the magic is wrong, the type is unknown, or the
 * payload is too long for the type. */
enum tl_err frame_header_decode(const uint8_t at[FRAME_HEADER_BYTES],
                                struct frame_header *out_header);
/* Converts the error number in a reply to an error code. An unknown number, from a newer node,
 * becomes TL_ERR_UNKNOWN, the only error that implies nothing about the request's outcome. */
enum tl_err frame_error(uint32_t number);
bool frame_payload_is_valid(const struct frame_header *header, struct bytes payload);

/* The first frame of both nodes on a connection. */
struct hello {
    enum peer_class class;
    bool is_refused;   /* true in a reply after which the sender closes the connection */
    bool is_successor; /* true if this connection replaces a live one without losing frames */
    /* The newest format version that the sender knows (formats.h), which also says what frames it
     * understands. FORMATS_NONE in a refusal, and for a version below 7. */
    uint32_t formats;
    uint16_t tag; /* the random number by which peers recognize the sending process */
    struct store_id cluster_id;
    struct store_id from;
    struct store_id to;
};
struct buf *hello_encode(const struct hello *hello); /* returns a sealed frame */
enum tl_err hello_decode(struct bytes payload, struct hello *out_hello);

/* The beginning of a FRAME_RAFT; its messages follow. */
#define RAFT_BATCH_HEAD_BYTES 40u
struct raft_batch_head {
    uint64_t clock_us;          /* sender's wall clock */
    uint64_t incarnation;       /* random id of the sending process, as in struct disk_state */
    uint32_t log_commit_age_ms; /* age of the sender's oldest unfinished log commit; 0 if none */
    uint32_t messages_count;
    uint64_t free_bytes;     /* free space on the file system with the sender's data */
    uint64_t map_free_bytes; /* bytes left until the sender's log or fullest table is full */
};
void raft_batch_head_encode(const struct raft_batch_head *head, uint8_t *at);
enum tl_err raft_batch_head_decode(struct reader *reader, struct raft_batch_head *out_head);

/* A tenant is a number below TENANTS_COUNT that stands for a token in the limits of waiting
 * requests. It is 0 for a request without a token. */
#define TENANTS_COUNT 4096u

/* A write that another node forwards to the leader, directly or through one relay. */
struct forward {
    bool is_relay;       /* true for a FRAME_RELAY; not set by forward_decode() */
    uint64_t request_id; /* chosen by the sender, and echoed in the reply */
    raft_group group;
    uint16_t tenant;
    uint32_t timeout_ms;  /* time left until the client's deadline */
    struct bytes command; /* payload of the ENTRY_COMMAND */
};
struct buf *forward_encode(const struct forward *forward); /* returns a sealed frame */
/* Decodes a forwarded write. Also validates its command with command_decode(), so that every entry
 * of a log can be applied. */
enum tl_err forward_decode(struct bytes payload, struct forward *out_forward);

struct forward_reply {
    uint64_t request_id;
    enum tl_err err; /* TL_OK if `result` is valid */
    struct kv_result result;
};
struct buf *forward_reply_encode(const struct forward_reply *reply); /* returns a sealed frame */
enum tl_err forward_reply_decode(struct bytes payload, struct forward_reply *out_reply);

/* Replies of a snapshot's receiver to the sender. These numbers are sent to peers. */
enum snapshot_reply {
    SNAPSHOT_REPLY_NEXT = 0,      /* send chunk `next` and the following chunks; 0 restarts */
    SNAPSHOT_REPLY_INSTALLED = 1, /* the snapshot is now the receiver's table */
    SNAPSHOT_REPLY_STALE = 2,     /* not needed: the receiver has committed the snapshot's index */
    SNAPSHOT_REPLY_BUSY = 3,      /* the sender should offer the snapshot again later */
    SNAPSHOT_REPLY_BROKEN = 4,    /* the snapshot could not be stored, or failed the final check */
};
struct snapshot_ack {
    raft_group group;
    enum snapshot_reply reply;
    uint32_t next; /* the next chunk to send for SNAPSHOT_REPLY_NEXT; otherwise 0 */
    struct hash128 id;
};
struct buf *snapshot_ack_encode(const struct snapshot_ack *ack); /* returns a sealed frame */
enum tl_err snapshot_ack_decode(struct bytes payload, struct snapshot_ack *out_ack);

/* The end of each log and the terms that a process found on its disk at start. Peers compare them
 * with what the store has acknowledged before, to detect a lost or restored disk. */
struct disk_state {
    bool is_refused; /* true in a reply if the store has acknowledged more than is on its disk */
    uint64_t incarnation; /* random id of the process that reported this state */
    uint32_t records_max; /* the process's --idempotency-records; 0 if not reported */
    uint32_t groups_count;
    raft_index last[GENESIS_GROUPS_MAX];
    raft_term term[GENESIS_GROUPS_MAX]; /* the term in each group's hard state */
    /* True if `replicas` is valid. A member of a sharded cluster reports which replicas it holds
     * and which it has destroyed. */
    bool has_replicas;
    struct disk_state_replica {
        bool is_held;
        uint64_t joined;
        bool has_destroyed;
        uint64_t destroyed; /* `joined` of the most recently destroyed replica */
    } replicas[GENESIS_GROUPS_MAX];
};
struct buf *disk_state_encode(const struct disk_state *disk_state); /* returns a sealed frame */
enum tl_err disk_state_decode(struct bytes payload, struct disk_state *out_disk_state);

/* The state of a tablet, as reported by its leader. */
struct report_group {
    raft_group group;
    raft_term term;
    uint64_t epoch;   /* epoch of the tablet's latest committed configuration */
    bool is_joint;    /* true if the latest committed configuration is joint */
    int32_t can_lose; /* number of voters that may still fail; if negative, the number missing */
    uint64_t rows_count;
    uint64_t bytes;    /* size of the tablet's table */
    uint64_t revision; /* the revision that the leader has applied */
    /* The member counts of the latest committed configuration, or of its incoming half if it is
     * joint. Both counts are 0 while the leader's newest configuration is not committed. */
    uint32_t voters_count;
    uint32_t learners_count;
    raft_id replicas[RAFT_MEMBERS_MAX]; /* the voters, then the learners */
    uint16_t lagging; /* the replicas that do not follow the log; bit n is for replicas[n] */
    uint32_t history_demand_ms; /* how long the sender's readers may need the long history, or 0 */
};

/* The rates of client requests for the keys of a tablet. */
struct request_rate {
    uint32_t reads_per_s;
    uint32_t writes_per_s;
};

/* The health of a member, as far as the member itself can tell. */
struct report_health {
    uint64_t reserve_bytes; /* the free space that automatic moves must leave on the member */
    uint32_t log_commit_us; /* the median time of its recent log commits, or 0 if unknown */
    uint16_t commit_ms;     /* the recent time that the member needs to commit an entry */
    bool has_slow_disk;     /* true if a log commit has recently stalled */
    bool is_diverged;       /* true if the member's state differs from the other replicas' */
    bool is_copying;        /* true if a copy to the member has recently made progress */
};

/* The rates of writes that a member's tables can take while their flushes are behind. */
struct report_write_rates {
    uint32_t groups; /* the data groups with a limit */
    /* For each of them, the bytes per second, which are not 0. An entry counts with 512 further
     * bytes. */
    uint32_t rates[1 + TABLETS_COUNT];
};

/* The status that every member sends to all others. */
struct report {
    struct report_health health;
    struct report_write_rates write_rates;
    bool is_slow;   /* true if the next report may take two seconds */
    bool is_asking; /* true if the sender asks for reports at the full rate */
    uint32_t down_count;
    raft_id down[CLUSTER_MEMBERS_MAX]; /* the members that the sender sees as down */
    /* how long each of those members has been unhealthy, or 0 if the sender does not know */
    uint32_t unhealthy_s[CLUSTER_MEMBERS_MAX];
    uint64_t placement_epoch; /* epoch of the placement that the sender has applied */
    uint64_t tentative_count; /* tentative writes that the sender has yet to send (outbox.h) */
    /* the tablets for which the sender reaches a leader that has a quorum; bit n is for group n */
    uint64_t reached;
    uint64_t damaged; /* the groups whose table is damaged on the sender */
    /* the groups whose table has enough free pages although the sender's disk is nearly full */
    uint64_t reusing;
    uint64_t group_0_revision; /* the revision of group 0 that the sender has applied */
    /* The sender's free space. It repeats the fields of raft_batch_head, because not every pair of
     * members exchanges Raft messages. */
    uint64_t free_bytes;
    uint64_t map_free_bytes;
    /* The rates of client requests at the sender; rates[0] is for tablet 1. The field is encoded
     * only if a rate is not 0. */
    struct request_rate rates[TABLETS_COUNT];
    /* The next two fields are not encoded if both are 0. */
    uint32_t unchecked;   /* the groups whose table the sender has yet to verify */
    raft_group rewriting; /* the group whose table the sender rewrites or is about to, or 0 */
    /* The tablets that the sender leads. Without shards, there is at most an entry that carries
     * history_demand_ms. */
    uint32_t groups_count;
    struct report_group groups[TABLETS_COUNT];
};
struct buf *report_encode(const struct report *report); /* returns a sealed frame */
enum tl_err report_decode(struct bytes payload, struct report *out_report);

/* Asks a replica for a snapshot that replaces the sender's damaged table or, if the request is
 * delegated, for a snapshot that the leader's learner needs. The sender repeats the request, and
 * the receiver confirms each one while it works on the snapshot. */
struct repair_request {
    bool is_confirmation;
    bool is_delegated; /* true if the leader asks a follower to send the snapshot */
    raft_group group;
    raft_id replica; /* the replica that needs the snapshot */
    /* The lowest index from which the log continues. In the confirmation of a delegated request,
     * the lowest index that the snapshot will have. */
    raft_index index_min;
};
/* returns a sealed frame */
struct buf *repair_request_encode(const struct repair_request *request);
enum tl_err repair_request_decode(struct bytes payload, struct repair_request *out_request);

/* Results of a leadership transfer. These numbers are sent to peers. */
enum transfer_verdict {
    TRANSFER_NONE = 0,         /* in a reply with an error */
    TRANSFER_DONE = 1,         /* the transfer has succeeded, or a dry run would start it */
    TRANSFER_SAME = 2,         /* the target is the leader already */
    TRANSFER_NOT_VOTER = 3,    /* the target is not a voter, or is being removed */
    TRANSFER_SILENT = 4,       /* the leader receives no messages from the target */
    TRANSFER_LAGGING = 5,      /* the target's log lags too far */
    TRANSFER_NO_SUCCESSOR = 6, /* no target was named, and no other voter can lead */
    TRANSFER_OTHER = 7,        /* a node other than the target was elected */
    /* The target has no free space for new data. */
    TRANSFER_NO_SPACE = 8,
    TRANSFER_DRAINED = 9, /* the target is drained */
};
#define TRANSFER_VERDICTS_COUNT 10u

/* A request that the leader transfer its leadership. */
struct leader_transfer {
    uint64_t request_id; /* chosen by the sender, and echoed in the reply */
    raft_group group;
    uint32_t timeout_ms;
    raft_id target; /* the new leader, or RAFT_ID_NONE to let the leader choose */
    bool is_dry_run;
};
/* returns a sealed frame */
struct buf *leader_transfer_encode(const struct leader_transfer *transfer);
enum tl_err leader_transfer_decode(struct bytes payload, struct leader_transfer *out_transfer);

struct leader_transfer_reply {
    uint64_t request_id;
    enum tl_err err; /* TL_OK if `verdict` is valid */
    enum transfer_verdict verdict;
    raft_id leader; /* the leader after the transfer, or the node that a dry run would choose */
};
struct buf *leader_transfer_reply_encode(
    const struct leader_transfer_reply *reply); /* returns a sealed frame */
enum tl_err leader_transfer_reply_decode(struct bytes payload,
                                         struct leader_transfer_reply *out_reply);

#endif
