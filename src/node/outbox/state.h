/* state.h - the state of the outbox. */

#ifndef TL_NODE_OUTBOX_STATE_H
#define TL_NODE_OUTBOX_STATE_H

#include "../requests/state.h"

/* The progress of sending one tentative write (a write accepted without a quorum) to its leader.
 * Such writes wait in the outbox, an on-disk queue, and are sent one at a time
 * (outbox.c). */
enum outbox_stage {
    OUTBOX_IDLE = 0,
    /* reading the record kept under the write's idempotency key, to learn whether an earlier
     * attempt was executed */
    OUTBOX_ASKING,
    /* it is unknown whether an earlier attempt was executed, because the record of its result may
     * have been evicted */
    OUTBOX_DOUBTFUL,
    OUTBOX_RECORDING, /* recording on disk that the queued write is about to be sent */
    OUTBOX_SENT,      /* the queued write has been submitted, and its result is awaited */
    OUTBOX_DECIDED,   /* the write's result is known, but not yet applied on this node */
};

/* The outbox: an on-disk queue of tentative writes, which this node accepted without a quorum and
 * sends to a leader later. */
struct node_outbox {
    struct outbox entries;
    uint64_t durable;         /* the number of the last queued write that is on the disk */
    struct write_list writes; /* clients' writes that wait until their entries are durable */
    bool is_writing;
    struct outbox_op op;     /* the update of the on-disk queue that is being written */
    struct outbox_op change; /* the next update of the on-disk queue, other than adding writes */
    bool has_change;
    uint64_t check_ns; /* when to next search for a queued write to send */
    /* For each group, the earliest time to send a queued write to the leader. */
    uint64_t retry_ns[NODE_GROUPS_MAX];
    /* For each group, the log index of the last write that was executed and then removed from this
     * queue. */
    raft_index executed[NODE_GROUPS_MAX];
    /* The remaining fields describe the queued write that is being sent to a leader. */
    enum outbox_stage stage;
    uint64_t number;
    raft_group group;
    bool is_first_attempt;
    uint8_t record_key[HASH_BYTES];
    struct node_fetch fetch;
    struct node_write write;
    enum kv_status status; /* the write's result; valid in OUTBOX_DECIDED */
    uint64_t revision;
    raft_index index;
};

#endif
