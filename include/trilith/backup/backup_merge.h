/* backup_merge.h - combines the backups of one cluster into one stream of items.
 *
 * Role:       Each item comes from the newest backup that has not skipped its key. So a group
 *             comes from one backup, unless that backup has skipped ranges.
 * Errors:     A function that returns false has printed the reason on standard error.
 * Thread:     one.
 */

#ifndef TRILITH_BACKUP_MERGE_H
#define TRILITH_BACKUP_MERGE_H

#include "trilith/backup/backup_file.h"
#include "trilith/backup/cut.h"

#define BACKUP_INPUTS_MAX 160u

/* The inputs that supply one group. */
struct backup_sources {
    uint32_t count;                                 /* the number of inputs that are needed */
    uint32_t copies_count;                          /* the number of inputs that have the group */
    struct backup_input *inputs[BACKUP_INPUTS_MAX]; /* newest first */
    struct key_ranges older;    /* the ranges that no input with the newest state has */
    struct key_ranges unfilled; /* the ranges that no input has */
};

struct backup_merge {
    struct backup_input *inputs; /* borrowed; verified files, or one pipe */
    uint32_t inputs_count;
    struct backup_sources groups[BACKUP_GROUPS_MAX];
};

void backup_merge_init(struct backup_merge *merge, struct backup_input *inputs, uint32_t count);
void backup_merge_deinit(struct backup_merge *merge);

/* Records what backup_merge_judge() needs to know about an item. */
void backup_merge_note_item(struct backup_input *input, const struct backup_item *item);
/* Returns whether the head of a pipe suggests that its keys form a consistent cut. */
bool backup_merge_is_whole_pipe(const struct backup_merge *merge);
/* Judges whether the chosen items form a consistent cut. It fails if the inputs have different
 * histories. They have been read once, and their items were passed to backup_merge_note_item(). The
 * caller clears *out_cut in any case. */
bool backup_merge_judge(struct backup_merge *merge, struct cut *out_cut);

/* Passes each chosen item to on_item. is_older is true if the item may not be that of the group's
 * newest state. If on_item returns false, so does this function, without a message. */
bool backup_merge_read(struct backup_merge *merge,
                       bool (*on_item)(void *context, const struct backup_input *input,
                                       const struct backup_item *item, bool is_older),
                       void *context);

#endif
