/* cut.h - judges whether states from several files fit together.
 *
 * Role:       The tablets form a consistent cut if they have the keys of one checkpoint, or if each
 *             has every entry that the stopped cluster has committed. Otherwise their journals show
 *             which transactions only some tablets have executed. No rule compares clocks.
 * Thread:     pure.
 */

#ifndef TRILITH_CUT_H
#define TRILITH_CUT_H

#include "trilith/backup/journal.h"
#include "trilith/store/key_ranges.h"

/* A group as one file has it. Both fields are borrowed. */
struct cut_copy {
    const struct group_state *state;
    const struct journal *journal;
};

/* Returns whether `newest`, whose term and index are not lower, is known to lack an entry of
 * `other` that it must have if both are of one history. */
bool cut_has_forked(struct cut_copy newest, struct cut_copy other);

/* Returns whether the first of a group's copies, which is the newest, is known to have every
 * committed entry. */
bool cut_is_final(const struct cut_copy *copies, uint32_t count);

/* The arrays are indexed by the group's number, and bit n of a set is group n. */
struct cut {
    /* These fields are set by the caller, and all others are zero at first. */
    struct cut_copy tablets[1 + TABLETS_COUNT]; /* zeros for a missing tablet */
    uint32_t final;                             /* the tablets for which cut_is_final() holds */
    /* The journals of the file with the newest checkpoint, or of any file if none has one. */
    const struct journal *checkpoint;

    bool is_whole; /* true if the tablets are known to form a consistent cut */
    uint32_t gaps; /* the tablets whose journal does not reach back to the checkpoint */
    struct key_ranges torn[1 + TABLETS_COUNT]; /* the keys that may be torn */
};

void cut_judge(struct cut *cut);
/* Adds a checked item of a tablet to `torn` if it is a row that was written in the gap between the
 * checkpoint and the journal, where any write may have been part of a transaction. */
void cut_add_gap_row(struct cut *cut, raft_group tablet, struct bytes env_key, struct bytes value);
void cut_clear(struct cut *cut);

#endif
