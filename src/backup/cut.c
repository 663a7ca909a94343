/* cut.c - see cut.h. */

#include "trilith/backup/cut.h"

#include <stdlib.h>

#include "trilith/wire/conf_entry.h"

#define ALL_TABLETS ((2u << TABLETS_COUNT) - 2u)

struct tablet_step {
    struct journal_step step;
    raft_group tablet;
};

/* ---- the copies of one group ---- */

bool cut_has_forked(struct cut_copy newest, struct cut_copy other)
{
    /* A salvaged state with term 0 has no position in the log. */
    if (newest.state->term == 0 || other.state->term == 0) return false;

    /* Only a leader of a later term can replace entries, and only uncommitted ones. */
    raft_index shared =
        newest.state->term == other.state->term ? other.state->index : other.journal->commit;
    return shared > newest.state->index ||
           journals_differ_at(newest.journal, other.journal, shared);
}

/* Returns whether every majority of the voters includes a replica whose whole log is a copy. */
static bool meets_every_majority(const raft_id *voters, uint32_t voters_count,
                                 const struct cut_copy *copies, uint32_t count)
{
    uint32_t saved_count = 0;
    for (uint32_t i = 0; i < voters_count; i++) {
        bool is_saved = false;
        for (uint32_t k = 0; k < count; k++) is_saved |= copies[k].journal->replica == voters[i];
        saved_count += is_saved;
    }
    return 2 * saved_count >= voters_count;
}

/* This is the argument for Raft's elections: each committed entry is in one of the saved logs, and
 * therefore in the newest. If another kind of file is newer, the cluster has continued. */
bool cut_is_final(const struct cut_copy *copies, uint32_t count)
{
    for (uint32_t i = 0; i < count; i++) {
        struct raft_conf conf;
        if (copies[i].journal->replica == RAFT_ID_NONE ||
            !hash_equal(copies[i].state->chain_hash, copies[0].state->chain_hash) ||
            conf_payload_decode(strbuf_bytes(&copies[i].journal->conf), &conf) != TL_OK) {
            continue;
        }
        return meets_every_majority(conf.voters, conf.voters_count, copies, count) &&
               meets_every_majority(conf.outgoing, conf.outgoing_count, copies, count);
    }
    return false;
}

/* ---- transactions ---- */

/* Returns whether the transaction of these steps was committed, and a tablet that must execute it
 * is not known to have. */
static bool may_be_torn(const struct cut *cut, const struct tablet_step *steps, size_t count)
{
    uint32_t having[JOURNAL_STEP_TYPES_COUNT] = {}, partners[TXN_BRANCHES_COUNT] = {};
    uint32_t recent = 0; /* the tablets with a step after which their journal has no gap */
    const struct journal_step *outcome = NULL;
    for (size_t i = 0; i < count; i++) {
        const struct journal_step *step = &steps[i].step;
        having[step->type] |= 1u << steps[i].tablet;
        if (step->index > cut->tablets[steps[i].tablet].journal->steps_after)
            recent |= 1u << steps[i].tablet;
        partners[TXN_THEN] |= step->partners[TXN_THEN];
        partners[TXN_ELSE] |= step->partners[TXN_ELSE];
        if (step->type == JOURNAL_FINISH || step->type == JOURNAL_COMMIT) outcome = step;
    }

    /* A DECIDE may have failed. If it has not, the home has the commit record or has forgotten it.
     * The restore completes an intent only in the first case. */
    uint32_t executed = having[JOURNAL_FINISH] | having[JOURNAL_COMMIT] | having[JOURNAL_FORGET];
    if (having[JOURNAL_COMMIT] != 0) executed |= having[JOURNAL_INTENT];
    uint32_t committed = executed | having[JOURNAL_LEFT_OUT];
    uint32_t needed = committed | (outcome != NULL ? partners[outcome->branch]
                                                   : partners[TXN_THEN] | partners[TXN_ELSE]);

    /* Among final tablets, a missing step is merely older than its tablet's journal, unless that
     * journal has no gap or shows that the transaction was still open after the gap. */
    uint32_t excused = (needed & ~cut->final) == 0 ? cut->gaps & ~recent : 0;
    uint32_t unexplained = needed & ~executed & ~excused;

    /* If all writers of one branch are excused, the home may have chosen that branch. The writers
     * of the other branch have then dropped their intents. */
    for (uint32_t branch = 0; branch < TXN_BRANCHES_COUNT && outcome == NULL; branch++) {
        uint32_t writers = partners[branch] & ~executed;
        if (writers != 0 && (writers & ~excused) == 0)
            unexplained &= having[JOURNAL_INTENT] | having[JOURNAL_LEFT_OUT];
    }
    return committed != 0 && unexplained != 0;
}

static void add_keys(struct cut *cut, const struct tablet_step *step)
{
    uint8_t space[ENV_KEY_BYTES_MAX];
    for (struct reader keys = reader_make(step->step.keys); reader_left(&keys) > 0;) {
        key_ranges_add_key(&cut->torn[step->tablet],
                           env_key_make(ENV_KEY_ROW, read_block(&keys), space));
    }
}

static int compare_steps(const void *one, const void *other)
{
    const struct tablet_step *left = one, *right = other;
    return attempt_id_compare(left->step.id, right->step.id);
}

/* Adds the keys of the transactions that may be torn. No transaction spans a checkpoint, so the
 * steps before the checkpoint are ignored. */
static void find_torn_keys(struct cut *cut)
{
    struct strbuf all = {};
    for (raft_group tablet = 1; tablet <= TABLETS_COUNT; tablet++) {
        const struct journal *journal = cut->tablets[tablet].journal;
        if (journal == NULL) continue;
        struct reader reader = reader_make(strbuf_bytes(&journal->steps));
        struct tablet_step next = {.tablet = tablet};
        while (journal_next_step(&reader, &next.step)) {
            if (next.step.index > cut->checkpoint[tablet].checkpoint_index)
                strbuf_add(&all, bytes_make(&next, sizeof next));
        }
    }

    struct tablet_step *steps = (void *)all.data;
    size_t count = all.count / sizeof *steps;
    if (count > 0) qsort(steps, count, sizeof *steps, compare_steps);
    for (size_t first = 0, end = 0; first < count; first = end) {
        while (end < count && compare_steps(&steps[first], &steps[end]) == 0) end++;
        if (!may_be_torn(cut, steps + first, end - first)) continue;
        for (size_t i = first; i < end; i++) add_keys(cut, &steps[i]);
    }
    strbuf_clear(&all);
}

/* ---- all tablets ---- */

void cut_judge(struct cut *cut)
{
    uint32_t unchanged = 0;
    for (raft_group tablet = 1; tablet <= TABLETS_COUNT; tablet++) {
        const struct cut_copy *copy = &cut->tablets[tablet];
        const struct journal *base = &cut->checkpoint[tablet];
        if (copy->state == NULL) continue;
        if (copy->journal->steps_after > base->checkpoint_index) cut->gaps |= 1u << tablet;
        if (base->checkpoint_index != 0 && copy->state->revision == base->checkpoint_revision &&
            copy->state->intents_count == 0) {
            unchanged |= 1u << tablet;
        }
    }
    cut->is_whole = unchanged == ALL_TABLETS;
    if (cut->is_whole) return;

    /* Even final tablets are checked, because a node may have run again after it was saved. */
    find_torn_keys(cut);
    cut->is_whole = cut->final == ALL_TABLETS;
    for (raft_group tablet = 1; tablet <= TABLETS_COUNT; tablet++)
        cut->is_whole &= cut->torn[tablet].count == 0;
}

void cut_add_gap_row(struct cut *cut, raft_group tablet, struct bytes env_key, struct bytes value)
{
    struct row_header header;
    if ((cut->gaps >> tablet & 1) != 0 && env_key.data[0] == ENV_KEY_ROW &&
        row_decode(value, false, &header) == TL_OK &&
        header.revision > cut->checkpoint[tablet].checkpoint_revision &&
        header.time_us <= cut->tablets[tablet].journal->steps_after_us) {
        key_ranges_add_key(&cut->torn[tablet], env_key);
    }
}

void cut_clear(struct cut *cut)
{
    for (size_t i = 0; i < TL_COUNT_OF(cut->torn); i++) key_ranges_clear(&cut->torn[i]);
}
