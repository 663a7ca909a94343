/* backup_report.c - prints ranges of keys, and the times of groups. */

#include <inttypes.h>
#include <jansson.h>
#include <time.h>

#include "../literal/literal.h"
#include "backup_output.h"
#include "trilith/base/ascii.h"

void backup_format_groups(uint32_t groups, char out_text[BACKUP_GROUPS_TEXT_BYTES])
{
    TL_ASSERT(groups != 0 && groups >> BACKUP_GROUPS_MAX == 0);
    const char *separator = (groups & (groups - 1)) == 0 ? "group " : "groups ";
    size_t count = 0;
    for (raft_group first = 0; first < BACKUP_GROUPS_MAX; first++) {
        if ((groups >> first & 1) == 0) continue;
        raft_group last = first;
        while ((groups >> (last + 1) & 1) != 0) last++;
        char *at = out_text + count;
        size_t left = BACKUP_GROUPS_TEXT_BYTES - count;
        count += (size_t)(last == first ? snprintf(at, left, "%s%u", separator, first)
                                        : snprintf(at, left, "%s%u-%u", separator, first, last));
        TL_ASSERT(count < BACKUP_GROUPS_TEXT_BYTES);
        separator = ", ";
        first = last;
    }
}

void backup_format_time(uint64_t time_us, char out_text[BACKUP_TIME_TEXT_BYTES])
{
    time_t seconds = (time_t)(time_us / 1000000u);
    struct tm parts;
    if (time_us == 0 || gmtime_r(&seconds, &parts) == NULL ||
        strftime(out_text, BACKUP_TIME_TEXT_BYTES, "%F %T UTC", &parts) == 0) {
        (void)snprintf(out_text, BACKUP_TIME_TEXT_BYTES, "an unknown time");
    }
}

/* Appends a bound of a range of rows. A bound that ends with a zero byte is the successor of a key,
 * and is shown as that key. */
static void add_bound(struct strbuf *text, struct bytes bound, const char *word,
                      const char *successor_word)
{
    if (bound.count == 1) return;
    bool is_successor = bound.count > 2 && bound.data[bound.count - 1] == 0;
    strbuf_printf(text, " %s ", is_successor ? successor_word : word);
    literal_of_key(bytes_make(bound.data + 1, bound.count - 1 - is_successor), text);
}

/* Returns the name of an item that is not a row. */
static const char *name_of_kind(uint8_t kind)
{
    if (kind == ENV_KEY_VERSIONS) return "lasting version";
    if (kind == ENV_KEY_INTENT) return "intent";
    if (kind == ENV_KEY_COMMIT) return "commit record";
    return kind == ENV_KEY_RECORD ? "idempotency record" : "lease";
}

static void describe(raft_group group, const struct key_range *range, struct strbuf *text)
{
    struct bytes start = buf_bytes(range->start), end = buf_bytes(range->end);
    bool is_single =
        end.count == start.count + 1 && bytes_have_prefix(end, start) && end.data[start.count] == 0;
    strbuf_printf(text, "group %" PRIu32 ": ", group);
    if (start.data[0] != ENV_KEY_ROW) {
        strbuf_printf(text, "%s %s%s", is_single ? "one" : "a range of",
                      name_of_kind(start.data[0]), is_single ? "" : "s");
    } else if (is_single) {
        strbuf_printf(text, "key ");
        literal_of_key(bytes_skip(start, 1), text);
    } else {
        strbuf_printf(text, "all keys");
        add_bound(text, start, "from", "after");
        add_bound(text, end, start.count > 1 ? "and before" : "before", "up to");
    }
}

void backup_print_ranges(FILE *out, const char *prefix, raft_group group,
                         const struct key_ranges *ranges, uint32_t count_max)
{
    for (uint32_t i = 0; i < TL_MIN(ranges->count, count_max); i++) {
        struct strbuf text = {};
        describe(group, &ranges->all[i], &text);
        (void)fprintf(out, "%s%s\n", prefix, (const char *)text.data);
        strbuf_clear(&text);
    }
    if (ranges->count <= count_max) return;
    (void)fprintf(out, "%sgroup %" PRIu32 ": %" PRIu32 " more keys or ranges\n", prefix, group,
                  ranges->count - count_max);
}

static json_t *hex_json(const struct buf *bound)
{
    char text[2 * KEY_BOUND_BYTES_MAX + 1];
    hex_format(bound->data, bound->count, text);
    return json_string(text);
}

void backup_append_ranges(json_t *array, raft_group group, const struct key_ranges *ranges)
{
    for (uint32_t i = 0; i < ranges->count; i++) {
        const struct key_range *range = &ranges->all[i];
        struct strbuf text = {};
        describe(group, range, &text);
        (void)json_array_append_new(array,
                                    json_pack("{s:I,s:s,s:o,s:o}", "group", (json_int_t)group,
                                              "text", (const char *)text.data, "start",
                                              hex_json(range->start), "end", hex_json(range->end)));
        strbuf_clear(&text);
    }
}

void backup_print_group(const struct backup_input *input, raft_group group)
{
    const struct backup_summary *summary = backup_reader_summary(input->reader);
    char time[BACKUP_TIME_TEXT_BYTES];
    backup_format_time(summary->states[group].time_us, time);
    report_line("Group %" PRIu32 ": last entry at %s, from %s%s", group, time, input->name,
                (summary->losses.truncated >> group & 1) != 0 ? "; later entries may be lost" : "");
}

json_t *backup_group_json(const struct backup_input *input, raft_group group)
{
    const struct backup_summary *summary = backup_reader_summary(input->reader);
    const struct group_state *state = &summary->states[group];
    json_t *item = json_pack("{s:I,s:I,s:I,s:I,s:I,s:I,s:b}", "group", (json_int_t)group, "term",
                             (json_int_t)state->term, "index", (json_int_t)state->index, "revision",
                             (json_int_t)state->revision, "rows", (json_int_t)state->rows_count,
                             "time_us", (json_int_t)state->time_us, "truncated",
                             (int)(summary->losses.truncated >> group & 1));
    cli_json_put(item, "intents", json_integer((json_int_t)state->intents_count));
    cli_json_put(item, "file", json_string(input->name));
    return item;
}

void backup_print_missing(FILE *out, const struct backup_head *head)
{
    uint32_t missing = backup_all_groups(head) & ~head->groups;
    if (missing == 0) return;
    char groups[BACKUP_GROUPS_TEXT_BYTES];
    backup_format_groups(missing, groups);
    bool is_sharded = head->data_groups_count > 1;
    (void)fprintf(out, "The backup is %s: it does not contain %s%s.\n",
                  is_sharded ? "neither complete nor consistent" : "not complete", groups,
                  is_sharded ? ", and transactions across tablets may be torn" : "");
}
