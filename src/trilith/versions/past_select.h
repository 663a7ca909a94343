/* past_select.h - decides which version each key had at a past time or revision.
 *
 * Role:       Judges one index after the other, and then the transactions across tablets. The
 *             result is exact only if the point is within the horizon of the keys' rule and is not
 *             in the future, which past_state.h checks.
 * Thread:     pure.
 */

#ifndef TRILITH_PAST_SELECT_H
#define TRILITH_PAST_SELECT_H

#include "../common/cli.h"
#include "trilith/diagnosis/position.h"

/* A state includes the changes up to and including its point. Exactly one number is not 0. */
struct past_point {
    uint64_t time_us;
    uint64_t revision;
    /* NULL, or the borrowed position that is the point. time_us is then a time at which the keys
     * had that state, and is only compared with the horizon. */
    const struct position *position;
};

enum past_verdict {
    PAST_PRESENT,   /* The key had the value of a kept version. */
    PAST_ABSENT,    /* The key was deleted, or not yet created. */
    PAST_EXPIRING,  /* The key had a TTL or a lease, whose end is not recorded. */
    PAST_PURGED,    /* The key had a value that has been purged. */
    PAST_DISPLACED, /* Later writes have displaced the version. */
    PAST_UNDATED,   /* The next change is adopted, so it may have happened before the point. */
    /* The key was not yet created, but its first version is displaced. This is the same as
     * PAST_ABSENT unless past_select_has_transactions() holds in the end, in which case that
     * version may have been the late part of a transaction. */
    PAST_CREATED_LATER,
};

struct past_choice {
    enum past_verdict verdict;
    uint64_t revision; /* the key's revision, if it is present, expiring or purged; otherwise 0 */
};

struct past_parts {
    struct past_part *all;
    uint32_t count;
};

/* The caller sets the point, and zeroes the other fields. */
struct past_select {
    struct past_point point;
    uint64_t displaced_us; /* the time up to which versions before the point were displaced */
    struct past_parts before, after; /* the parts of transactions across tablets */
};

/* Returns whether the index has lost its oldest versions. */
bool index_is_trimmed(const struct trilith_version_index *index);

/* Judges a key, and remembers the transactions of its versions. */
struct past_choice past_select_key(struct past_select *select,
                                   const struct trilith_version_index *index);

/* Returns whether a transaction across tablets has changed any judged key up to the point. */
bool past_select_has_transactions(const struct past_select *select);

/* Returns 0 if the point separates the parts of no transaction among the judged keys. Otherwise it
 * returns the time of the first part of such a transaction, or a time shortly before that.
 * `horizon_us` is the horizon after all indexes have been read. */
uint64_t past_select_find_torn(struct past_select *select, uint64_t horizon_us);

void past_select_clear(struct past_select *select);

#endif
