/* backup_merge.c - see backup_merge.h. */

#include "trilith/backup/backup_merge.h"

#include "trilith/base/progress.h"
#include "trilith/wire/restore.h"

static_assert(BACKUP_INPUTS_MAX > CLUSTER_MEMBERS_MAX,
              "every member and the archive can have a file");

/* The next item of an input. */
struct cursor {
    struct backup_item item;
    bool is_end;
    bool is_current; /* true if the item has the key that is being merged */
};

static const struct backup_summary *summary_of(const struct backup_input *input)
{
    return backup_reader_summary(input->reader);
}

/* ---- choosing ---- */

/* Raft compares logs in the same way, so a long uncommitted tail loses against a later term.
 * check_history() verifies the choice. A salvaged state with term 0 has only a time. */
static bool is_newer(const struct backup_input *input, const struct backup_input *rival,
                     raft_group group)
{
    const struct group_state *one = &summary_of(input)->states[group];
    const struct group_state *other = &summary_of(rival)->states[group];
    if (one->term == 0 || other->term == 0) return one->time_us > other->time_us;
    return one->term != other->term ? one->term > other->term : one->index > other->index;
}

static void choose_sources(struct backup_merge *merge, raft_group group)
{
    struct backup_sources *sources = &merge->groups[group];

    /* Sort the inputs that have the group, newest first. */
    uint32_t count = 0;
    for (uint32_t i = 0; i < merge->inputs_count; i++) {
        struct backup_input *input = &merge->inputs[i];
        if ((summary_of(input)->head.groups >> group & 1) == 0) continue;
        uint32_t at = count++;
        for (; at > 0 && is_newer(input, sources->inputs[at - 1], group); at--) {
            sources->inputs[at] = sources->inputs[at - 1];
        }
        sources->inputs[at] = input;
    }
    sources->copies_count = count;

    /* A further input is needed only while there are ranges that all earlier inputs have
     * skipped. */
    for (uint32_t i = 0; i < count && (i == 0 || sources->unfilled.count > 0); i++) {
        const struct key_ranges *skipped = &summary_of(sources->inputs[i])->losses.skipped[group];
        if (i == 0) key_ranges_add_all(&sources->unfilled, skipped);
        if (is_newer(sources->inputs[0], sources->inputs[i], group)) {
            key_ranges_add_all(&sources->older, &sources->unfilled);
        }
        key_ranges_intersect(&sources->unfilled, skipped);
        sources->count++;
    }
}

void backup_merge_init(struct backup_merge *merge, struct backup_input *inputs, uint32_t count)
{
    *merge = (struct backup_merge){.inputs = inputs, .inputs_count = count};
    for (raft_group group = 0; group < BACKUP_GROUPS_MAX; group++) choose_sources(merge, group);
}

void backup_merge_deinit(struct backup_merge *merge)
{
    for (raft_group group = 0; group < BACKUP_GROUPS_MAX; group++) {
        key_ranges_clear(&merge->groups[group].older);
        key_ranges_clear(&merge->groups[group].unfilled);
    }
}

/* ---- judging ---- */

void backup_merge_note_item(struct backup_input *input, const struct backup_item *item)
{
    journal_add_item(&input->journals[item->group], item->env_key, item->value);
    if (item->group != 0 || item->env_key.data[0] != ENV_KEY_ROW ||
        !bytes_equal(bytes_skip(item->env_key, 1), bytes_of(RESTORE_KEY))) {
        return;
    }
    struct row_header header;
    struct restore restore;
    input->is_restoring = row_decode(item->value, false, &header) == TL_OK &&
                          restore_decode(row_value(item->value, &header), &restore) == TL_OK &&
                          restore.stage == RESTORE_RUNNING;
}

/* Returns whether the file is a complete backup of a running cluster, or a restore point. */
static bool is_regular(const struct backup_summary *summary)
{
    const struct backup_head *head = &summary->head;
    return !head->has_journals && !head->is_partial && head->groups == backup_all_groups(head);
}

bool backup_merge_is_whole_pipe(const struct backup_merge *merge)
{
    const struct backup_summary *summary = summary_of(merge->inputs);
    return summary->head.data_groups_count == 1 ? merge->groups[1].unfilled.count == 0
                                                : is_regular(summary);
}

/* Describes each group that has no journal by its state. */
static void complete_journals(struct backup_input *input)
{
    const struct backup_summary *summary = summary_of(input);
    for (raft_group group = 0; group < BACKUP_GROUPS_MAX; group++) {
        struct journal *journal = &input->journals[group];
        if (summary->journals[group] != NULL) continue;
        journal_skip_to(journal, &summary->states[group]);
        if (!is_regular(summary)) continue;
        journal_set_checkpoint(journal, &summary->states[group]);
        journal->commit = journal->last_index;
    }
}

static struct cut_copy copy_of(const struct backup_input *input, raft_group group)
{
    return (struct cut_copy){&summary_of(input)->states[group], &input->journals[group]};
}

static bool check_history(const struct backup_input *newer, const struct backup_input *older,
                          raft_group group)
{
    if (!cut_has_forked(copy_of(newer, group), copy_of(older, group))) return true;

    (void)fprintf(stderr,
                  "trilith: restore: %s and %s have different histories of group %u, as after a "
                  "start from copied disks; pass only the files of the history that you want\n",
                  newer->name, older->name, group);
    return false;
}

static bool add_group(const struct backup_sources *sources, raft_group group, struct cut *cut)
{
    struct cut_copy copies[BACKUP_INPUTS_MAX];
    for (uint32_t i = 0; i < sources->copies_count; i++) {
        copies[i] = copy_of(sources->inputs[i], group);
        if (i == 0) continue;
        if (!check_history(sources->inputs[0], sources->inputs[i], group)) return false;
        if (copies[0].state->term != 0)
            journal_join(&sources->inputs[0]->journals[group], copies[i].journal);
    }
    if (group == 0 || sources->copies_count == 0) return true;
    cut->tablets[group] = copies[0];
    if (cut_is_final(copies, sources->copies_count)) cut->final |= 1u << group;
    return true;
}

struct gap_search {
    struct cut *cut;
    uint32_t tablets; /* the tablets with a gap that the input supplies */
};

static bool add_gap_row(void *context, const struct backup_item *item)
{
    const struct gap_search *search = context;
    if ((search->tablets >> item->group & 1) != 0)
        cut_add_gap_row(search->cut, item->group, item->env_key, item->value);
    return true;
}

/* Reads a file once more if it supplies a tablet whose journal begins after the checkpoint. */
static bool add_gap_rows(const struct backup_input *input, struct cut *cut)
{
    struct gap_search search = {.cut = cut};
    for (raft_group tablet = 1; tablet <= TABLETS_COUNT; tablet++) {
        if (cut->tablets[tablet].journal == &input->journals[tablet])
            search.tablets |= cut->gaps & 1u << tablet;
    }
    if (search.tablets == 0 || !input->is_file) return true;

    struct backup_input again = *input;
    again.reader = backup_reader_create(input->in);
    bool is_ok = fseeko(input->in, input->start, SEEK_SET) == 0 &&
                 backup_reader_begin(again.reader) == TL_OK;
    if (!is_ok) (void)fprintf(stderr, "trilith: restore: %s cannot be read again\n", input->name);
    is_ok = is_ok && backup_input_read(&again, "compare", add_gap_row, &search);
    backup_reader_destroy(again.reader);
    return is_ok;
}

static bool check_not_restoring(const struct backup_sources *group_0)
{
    if (group_0->count == 0 || !group_0->inputs[0]->is_restoring) return true;
    (void)fprintf(stderr,
                  "trilith: restore: %s is from a cluster whose own restore was not complete, so "
                  "any key may be missing\n",
                  group_0->inputs[0]->name);
    return false;
}

bool backup_merge_judge(struct backup_merge *merge, struct cut *out_cut)
{
    *out_cut = (struct cut){.checkpoint = merge->inputs->journals, .is_whole = true};
    for (uint32_t i = 0; i < merge->inputs_count; i++) {
        struct backup_input *input = &merge->inputs[i];
        complete_journals(input);
        if (input->journals[1].checkpoint_index > out_cut->checkpoint[1].checkpoint_index)
            out_cut->checkpoint = input->journals;
    }
    for (raft_group group = 0; group < BACKUP_GROUPS_MAX; group++) {
        if (!add_group(&merge->groups[group], group, out_cut)) return false;
    }
    bool is_plausible = check_not_restoring(&merge->groups[0]);

    /* Every state of a single data group is consistent. Without a checkpoint, nearly all rows would
     * lie in the gaps. */
    if (summary_of(merge->inputs)->head.data_groups_count > 1) cut_judge(out_cut);
    out_cut->is_whole &= is_plausible;
    bool needs_rows = !out_cut->is_whole && out_cut->checkpoint[1].checkpoint_index != 0;
    for (uint32_t i = 0; i < merge->inputs_count && needs_rows; i++) {
        if (!add_gap_rows(&merge->inputs[i], out_cut)) return false;
    }

    for (raft_group group = 1; group < BACKUP_GROUPS_MAX; group++) {
        key_ranges_add_all(&out_cut->torn[group], &merge->groups[group].older);
        key_ranges_add_all(&out_cut->torn[group], &merge->groups[group].unfilled);
        out_cut->is_whole &= out_cut->torn[group].count == 0;
    }
    if (out_cut->is_whole) out_cut->gaps = 0;
    return true;
}

/* ---- reading ---- */

/* Returns the time at which a row was written, or 0 for any other item. */
static uint64_t written_us(const struct backup_item *item)
{
    struct row_header header;
    bool is_row = env_key_has_row(item->env_key) && row_decode(item->value, true, &header) == TL_OK;
    return is_row ? header.time_us : 0;
}

/* Returns the index of the input that supplies the key of `item`, or -1 if the key does not exist.
 * An item within a skipped range of its own input is a version that the key once had. It is used
 * if no input has the range, or if it was written after the state of the input that has. */
static int choose_item(const struct backup_merge *merge, const struct cursor *cursors,
                       const struct backup_item *item, bool *out_is_older)
{
    const struct backup_sources *sources = &merge->groups[item->group];
    int outdated = -1;
    uint64_t outdated_us = 0;
    *out_is_older = true;

    for (uint32_t rank = 0; rank < sources->count; rank++) {
        const struct backup_input *input = sources->inputs[rank];
        const struct backup_summary *summary = summary_of(input);
        int i = (int)(input - merge->inputs);
        if (!key_ranges_have(&summary->losses.skipped[item->group], item->env_key)) {
            if (outdated_us > summary->states[item->group].time_us) break;
            *out_is_older = is_newer(sources->inputs[0], input, item->group);
            return cursors[i].is_current ? i : -1;
        }

        if (cursors[i].is_current && (outdated < 0 || written_us(&cursors[i].item) > outdated_us)) {
            outdated = i;
            outdated_us = written_us(&cursors[i].item);
        }
    }
    return outdated;
}

static int compare_items(const struct backup_item *one, const struct backup_item *other)
{
    int order = bytes_compare(one->env_key, other->env_key);
    return order != 0 ? order : (int)one->group - (int)other->group;
}

/* Advances the current cursors, and makes those with the least item current. *out_least is NULL at
 * the end of all inputs. */
static bool advance(const struct backup_merge *merge, struct cursor *cursors,
                    const struct backup_item **out_least)
{
    const struct backup_item *least = NULL;
    for (uint32_t i = 0; i < merge->inputs_count; i++) {
        struct cursor *cursor = &cursors[i];
        const struct backup_input *input = &merge->inputs[i];
        if (cursor->is_current &&
            backup_reader_next(input->reader, &cursor->item, &cursor->is_end) != TL_OK) {
            (void)fprintf(stderr, "trilith: restore: %s: %s\n", input->name,
                          summary_of(input)->reason);
            return false;
        }
        if (cursor->is_end) continue;
        if (least == NULL || compare_items(&cursor->item, least) < 0) least = &cursor->item;
    }

    /* Several inputs may have the least key, and all of them advance in the next call. */
    for (uint32_t i = 0; least != NULL && i < merge->inputs_count; i++) {
        cursors[i].is_current = !cursors[i].is_end && compare_items(&cursors[i].item, least) == 0;
    }
    *out_least = least;
    return true;
}

/* Starts the second pass of a file. Returns the size of the groups that it supplies. */
static uint64_t begin_input(const struct backup_merge *merge, struct backup_input *input)
{
    uint32_t groups = 0;
    uint64_t bytes = 0;
    for (raft_group group = 0; group < BACKUP_GROUPS_MAX; group++) {
        for (uint32_t rank = 0; rank < merge->groups[group].count; rank++) {
            if (merge->groups[group].inputs[rank] != input) continue;
            groups |= 1u << group;
            bytes += summary_of(input)->group_bytes[group];
        }
    }
    if (input->is_file) backup_reader_begin_merge(input->reader, input->start, groups);
    return bytes;
}

bool backup_merge_read(struct backup_merge *merge,
                       bool (*on_item)(void *context, const struct backup_input *input,
                                       const struct backup_item *item, bool is_older),
                       void *context)
{
    struct cursor cursors[BACKUP_INPUTS_MAX];
    uint64_t total_bytes = 0, drawn_bytes = 0;
    for (uint32_t i = 0; i < merge->inputs_count; i++) {
        total_bytes += begin_input(merge, &merge->inputs[i]);
        cursors[i] = (struct cursor){.is_current = true};
    }

    struct progress progress = progress_begin(0, "restore");
    const struct backup_item *least = NULL;
    bool is_ok = true;
    while (is_ok && (is_ok = advance(merge, cursors, &least)) && least != NULL) {
        bool is_older;
        int chosen = choose_item(merge, cursors, least, &is_older);
        if (is_older) progress_clear(&progress);
        if (chosen >= 0) {
            is_ok = on_item(context, &merge->inputs[chosen], &cursors[chosen].item, is_older);
        }

        uint64_t bytes = 0;
        for (uint32_t i = 0; i < merge->inputs_count; i++) {
            bytes += summary_of(&merge->inputs[i])->bytes;
        }
        if (bytes == drawn_bytes) continue;
        drawn_bytes = bytes;
        progress_draw_bytes(&progress, bytes,
                            merge->inputs->is_file
                                ? TL_MAX(total_bytes, bytes)
                                : backup_estimate_bytes(summary_of(merge->inputs)));
    }

    progress_clear(&progress);
    return is_ok;
}
