/* journal.h - the recent history of a group, as a backup stores it (../backup/FORMAT.md).
 *
 * Role:       A state alone does not show whether it continues the state of another file, or which
 *             transactions across tablets it has executed. A journal keeps these facts of the log.
 *             At its limits it forgets its older half.
 * Thread:     one at a time per journal.
 */

#ifndef TRILITH_JOURNAL_H
#define TRILITH_JOURNAL_H

#include "trilith/base/strbuf.h"
#include "trilith/wire/attempt.h"
#include "trilith/wire/row.h"

#define JOURNAL_HASHES_MAX (1024u * 1024u)
#define JOURNAL_STEPS_BYTES_MAX (8u * 1024u * 1024u)
#define JOURNAL_BYTES_MAX (13u * 1024u * 1024u) /* the limit of the encoding */

/* These numbers are stored. The last two stand for items of the state, and not for entries. */
enum journal_step_type {
    JOURNAL_PREPARE,
    JOURNAL_DECIDE,
    JOURNAL_FINISH, /* only with a commit */
    JOURNAL_FORGET,
    JOURNAL_LEFT_OUT, /* a FINISH with a commit or a FORGET that the state does not include */
    JOURNAL_INTENT,
    JOURNAL_COMMIT,
    JOURNAL_STEP_TYPES_COUNT
};

/* A tablet's step in a transaction across tablets. The tablet may have refused an entry. */
struct journal_step {
    enum journal_step_type type;
    enum txn_branch branch; /* the committed branch of JOURNAL_FINISH and JOURNAL_COMMIT */
    struct attempt_id id;
    raft_index index; /* UINT64_MAX for an item */
    uint64_t time_us;
    /* For each branch, a set of other tablets that must execute the transaction too. */
    uint32_t partners[TXN_BRANCHES_COUNT];
    struct bytes keys; /* the keys that either branch writes here, for read_block(); borrowed */
};

/* All zeros is the journal of an empty log. */
struct journal {
    raft_index last_index;
    raft_index commit; /* an index that is known to be committed */
    /* The stopped replica whose whole log has led to the state, or RAFT_ID_NONE. */
    raft_id replica;
    struct strbuf conf; /* the newest configuration of that replica */
    /* The tablet's position at a checkpoint that all tablets of the file have passed, or zeros. */
    raft_index checkpoint_index;
    uint64_t checkpoint_revision;
    /* The entry after which no step is missing. */
    raft_index steps_after;
    uint64_t steps_after_us;
    struct strbuf steps;
    struct strbuf hashes; /* 32 bits of the chain hash of each recent entry up to last_index */
};

/* Makes the journal continue after a state, without knowledge of the entries before it. */
void journal_skip_to(struct journal *journal, const struct group_state *state);
/* Records that the state after the last entry belongs to a checkpoint. */
void journal_set_checkpoint(struct journal *journal, const struct group_state *state);
/* Adds a checked entry, which need not directly follow the last one. */
void journal_add_entry(struct journal *journal, const struct buf *entry);
/* Adds the steps of a checked entry that the log has after the final state. */
void journal_add_left_out(struct journal *journal, const struct buf *entry);
/* Adds a checked item of the final state, if it is an intent or a commit record. */
void journal_add_item(struct journal *journal, struct bytes env_key, struct bytes value);
/* Adds the steps that only an older or equal copy of the same history knows. The result is not in
 * the order of the log, and takes no further entries. */
void journal_join(struct journal *journal, const struct journal *other);
void journal_clear(struct journal *journal);

/* Reads the next step. Returns false at the end, and also sets steps->failed if it is malformed. */
bool journal_next_step(struct reader *steps, struct journal_step *out_step);
/* Returns whether both journals have the hash of this entry, and the hashes differ. */
bool journals_differ_at(const struct journal *one, const struct journal *other, raft_index index);

/* Returns the encoding in a new buf. */
struct buf *journal_encode(const struct journal *journal);
/* Decodes untrusted bytes. The caller clears the journal in any case. */
bool journal_decode(struct bytes source, struct journal *out_journal);

#endif
