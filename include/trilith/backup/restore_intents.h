/* restore_intents.h - completes or drops the unfinished transactions in the items of a restore.
 *
 * Role:       An intent is completed if the restored state of its home has the commit record. That
 *             record may come after the intent's rows, so the rows that an intent may write are
 *             kept in memory until all items have been read.
 * Thread:     one.
 */

#ifndef TRILITH_RESTORE_INTENTS_H
#define TRILITH_RESTORE_INTENTS_H

#include "trilith/base/strbuf.h"
#include "trilith/kv/lock_set.h"
#include "trilith/wire/row.h"

/* All zeros is the initial state. */
struct restore_intents {
    uint64_t completed_count; /* the numbers of intents; final after restore_intents_end() */
    uint64_t dropped_count;
    /* These fields are private. */
    struct open_intent *all;
    size_t count;
    struct lock_set locks; /* the index of a lock is the position of its intent, plus 1 */
    struct strbuf commits; /* an array of struct commit */
};

/* Adds an intent or a commit record that has passed its checks, with the state of its tablet. An
 * intent with is_older is dropped, because the tablet may have executed it since. */
void restore_intents_add(struct restore_intents *intents, struct bytes env_key, struct bytes value,
                         const struct group_state *state, bool is_older);

/* Keeps a copy of a row if an intent may write it. Returns false if the caller restores the row. */
bool restore_intents_keep_row(struct restore_intents *intents, struct bytes env_key,
                              struct bytes row);

/* Executes the intents that have committed. Passes the resulting rows, and the other rows that were
 * kept, to on_row with the lease clock of their tablet. */
void restore_intents_end(struct restore_intents *intents,
                         void (*on_row)(void *context, struct bytes env_key, struct bytes row,
                                        uint64_t lease_time_us),
                         void *context);

void restore_intents_clear(struct restore_intents *intents);

#endif
