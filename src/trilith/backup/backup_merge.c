/* backup_merge.c - see backup_merge.h. */

#include "backup_merge.h"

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

/* Raft compares logs in the same way: the one with the higher term, then the higher index, has
 * every committed entry that the other one has. A salvaged state with term 0 has only a time. */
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

/* Returns the time at which a row was written, or 0 for any other item. */
static uint64_t written_us(const struct backup_item *item)
{
    struct row_header header;
    bool is_row =
        item->env_key.data[0] == ENV_KEY_ROW && row_decode(item->value, true, &header) == TL_OK;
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
    struct cursor cursors[CLI_ARGS_MAX];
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
