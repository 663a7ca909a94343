/* attempt.h - the commands, votes and stored items of transactions across tablets.
 *
 * Role:       Encodings of the commit protocol (src/wire/FORMAT.md 17). An attempt is one run of
 *             the protocol for a transaction. The transaction's tablet with the highest number is
 *             its home, and decides. The other tablets are participants. A part is a transaction
 *             with the conditions and operations of one tablet.
 * Source:     two-phase commit with presumed abort and a last agent (Samaras et al., 1993), and
 *             minitransactions (Aguilera et al., 2007).
 * Thread:     pure.
 * Ownership:  decoded structs borrow from their source.
 */

#ifndef TL_ATTEMPT_H
#define TL_ATTEMPT_H

#include "trilith/wire/tablet.h"
#include "trilith/wire/txn.h"

#define ATTEMPT_ID_BYTES 16u
#define ATTEMPT_START_LIMIT (UINT64_C(1) << 62)
#define FORGET_IDS_MAX 256u

/* Returns the set of the tablets with keys of a transaction that has no ranges and no nested
 * transactions; bit n is tablet n. */
uint32_t txn_tablets(const struct txn *txn);

/* The unique id of an attempt. */
struct attempt_id {
    /* The coordinator's wall clock, or the home's fence if that is higher. The home refuses an
     * attempt that has started below its fence. Below ATTEMPT_START_LIMIT. */
    uint64_t start_us;
    uint64_t nonce;
};
void attempt_id_put(uint8_t out_bytes[ATTEMPT_ID_BYTES], struct attempt_id id);
struct attempt_id attempt_id_get(const uint8_t bytes[ATTEMPT_ID_BYTES]);
int attempt_id_compare(struct attempt_id a, struct attempt_id b);

/* What a COMMAND_PREPARE does if its keys are locked. These numbers are stored. */
enum prepare_wait {
    PREPARE_WAITS_NEVER = 0,
    PREPARE_WAITS_FOR_LOCKS = 1, /* not for a hold, which waits for the attempt's intents */
    PREPARE_WAITS_ALWAYS = 2,    /* only for an attempt without intents */
};

/* The outcome of an attempt for a participant. These numbers are stored. */
enum attempt_outcome { ATTEMPT_THEN = TXN_THEN, ATTEMPT_ELSE = TXN_ELSE, ATTEMPT_ABORTED = 2 };

/* The participants' combined votes on one branch. */
struct verdict {
    enum kv_status status; /* KV_TXN if all their operations succeed, or else the first failure */
    uint32_t position;     /* the position in the whole branch of the operation that fails */
    uint32_t writers;      /* the set of participants that write; bit n is tablet n */
    uint32_t effect_bytes; /* the bytes that they write and return; <= TXN_EFFECT_BYTES_MAX */
    /* True if `results` has their results in the order of the tablets, for the idempotency record.
     * False if these exceed RECORD_RESULTS_BYTES_MAX. */
    bool has_results;
    struct bytes results;
    /* The position in the branch of each operation of the home: all as u8, or all as u16. The
     * width follows from the length, because a leader may raise the command's format. */
    struct bytes positions;
};

/* Encodes the `positions` of a verdict, with two bytes each only if one of them needs that. `space`
 * must have 2 * count bytes. */
struct bytes verdict_positions_encode(const uint16_t *positions, uint32_t count, uint8_t *space);
/* Returns the position in the branch of the operation `index` among the home's ops_count
 * operations. */
uint32_t verdict_position(const struct verdict *verdict, uint32_t ops_count, uint32_t index);

/* The value of a COMMAND_PREPARE, COMMAND_DECIDE, COMMAND_FINISH or COMMAND_RESOLVE. */
struct attempt_step {
    struct attempt_id id;
    raft_group home;              /* PREPARE */
    enum prepare_wait wait;       /* PREPARE */
    enum attempt_outcome outcome; /* FINISH */
    bool conditions_hold;         /* DECIDE: true if the conditions of all participants hold */
    struct verdict verdicts[TXN_BRANCHES_COUNT]; /* DECIDE */
    struct bytes part; /* PREPARE, DECIDE: an encoded transaction without needs_one_group */
};

/* Returns the value of a command of this type in a new buf. */
struct buf *attempt_step_encode(enum command_type type, const struct attempt_step *step);
/* Returns whether the value of a command of CMD_CLASS_ATTEMPT is valid. Lists of more than
 * TXN_LIST_MAX elements and positions of two bytes need a `format` of FORMATS_LONG_PARTS. */
bool attempt_command_is_valid(const struct command *command);
/* Returns the step of a command that command_decode() has accepted. */
struct attempt_step attempt_step_of(const struct command *command);

/* A participant's vote on one branch. The `results` of a KV_PREPARED result are its votes on `then`
 * and on `else`. If its conditions fail, the result has KV_RESULT_ELSE, and the first vote is
 * empty. */
struct vote {
    enum kv_status status; /* KV_TXN, or the status of the first operation that fails */
    uint32_t position;     /* the position of that operation in the part */
    uint32_t effect_bytes;
    struct bytes results; /* the planned results; a write has the revision 0 */
};
/* Returns both votes in a new buf. */
struct buf *votes_encode(const struct vote votes[TXN_BRANCHES_COUNT]);
/* Decodes votes from untrusted bytes. Returns false if they are malformed. */
bool votes_decode(struct bytes source, struct vote out_votes[TXN_BRANCHES_COUNT]);

/* An item of the kind ENV_KEY_INTENT, which is a participant's stored part, or of the kind
 * ENV_KEY_COMMIT, which is the home's record that the attempt has committed. */
struct attempt_item {
    enum env_key_kind kind;
    struct attempt_id id;
    /* The fields of an intent. */
    raft_group home;
    raft_index index; /* the index of the COMMAND_PREPARE */
    uint64_t origin;  /* this field and the next three are those of the COMMAND_PREPARE */
    uint32_t value_bytes_max;
    uint8_t format;
    struct bytes author;
    struct bytes part;
    /* The fields of a commit record. */
    enum txn_branch branch;
    uint32_t writers; /* as in struct verdict; not empty */
};
#define ATTEMPT_KEY_BYTES (1u + ATTEMPT_ID_BYTES)
#define ATTEMPT_ITEM_HEAD_BYTES 48u
struct bytes attempt_key_make(enum env_key_kind kind, struct attempt_id id,
                              uint8_t space[ATTEMPT_KEY_BYTES]);
static inline size_t attempt_item_bytes(const struct attempt_item *item)
{
    return ATTEMPT_ITEM_HEAD_BYTES + item->author.count + item->part.count;
}
/* Encodes the item's value. out_bytes must have space for attempt_item_bytes(). */
void attempt_item_encode(const struct attempt_item *item, uint8_t *out_bytes);
/* Decodes and checks an item from untrusted bytes. Returns TL_OK or TL_ERR_CORRUPT. */
enum tl_err attempt_item_decode(struct bytes env_key, struct bytes value,
                                struct attempt_item *out_item);

/* A consistent state of all tablets, indexed by the tablet's number minus 1. A COMMAND_HOLD for
 * group 0 requests a checkpoint, and the `results` of its result are this struct. */
struct checkpoint {
    uint64_t revisions[TABLETS_COUNT];
    raft_index indexes[TABLETS_COUNT]; /* the index of the tablet's COMMAND_RELEASE */
};
#define CHECKPOINT_BYTES (TABLETS_COUNT * 16u)
#define CHECKPOINT_ANY 1u /* the id in a request that lets the leader choose the id */
struct bytes checkpoint_encode(const struct checkpoint *checkpoint,
                               uint8_t space[CHECKPOINT_BYTES]);
/* Decodes a checkpoint from untrusted bytes. Returns false if their length is wrong. */
bool checkpoint_decode(struct bytes source, struct checkpoint *out_checkpoint);

#endif
