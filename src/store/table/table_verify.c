/* table_verify.c - checks a whole table, item by item. */

#include "table_internal.h"
#include "trilith/base/alloc.h"
#include "trilith/store/table_sums.h"

struct table_check {
    struct table_reader *reader; /* borrowed */
    struct table_cursor cursor;
    struct group_state state;
    struct table_sums sums;
    uint64_t items_done;
    uint64_t items_count;
};

enum tl_err table_check_item(const struct table *table, raft_index index, struct table_sums *sums,
                             struct bytes env_key, struct bytes value, struct tl_fault *out_fault)
{
    const char *reason = NULL;
    enum tl_err err = table_sums_add(sums, env_key, value, &reason);
    if (err == TL_OK) return TL_OK;

    char item[ITEM_TEXT_BYTES];
    tl_fault_set(out_fault, table_dir(table), table_group(table), index, "%s: %s", reason,
                 table_item_text(env_key, item));
    if (table_sums_is_in_order(sums, env_key)) tl_fault_confine(out_fault);
    return err;
}

enum tl_err table_check_begin(struct table_reader *reader, struct table_check **out_check,
                              struct tl_fault *out_fault)
{
    struct table_check *check = xcalloc(1, sizeof *check);
    check->reader = reader;
    uint8_t conf[GROUP_STATE_CONF_BYTES_MAX];
    uint32_t conf_bytes;
    enum tl_err err = table_reader_state(reader, &check->state, conf, &conf_bytes, out_fault);
    if (err == TL_OK) err = table_items_count(reader, &check->items_count, out_fault);
    if (err == TL_OK) {
        err = table_cursor_open(&check->cursor, reader, bytes_make(NULL, 0), false, out_fault);
    }
    if (err != TL_OK) {
        free(check);
        return err;
    }
    *out_check = check;
    return TL_OK;
}

void table_check_end(struct table_check *check)
{
    if (check == NULL) return;
    table_cursor_close(&check->cursor);
    free(check);
}

static enum tl_err check_item(struct table_check *check, struct tl_fault *out_fault)
{
    const struct table_cursor *cursor = &check->cursor;
    enum tl_err err = table_check_item(table_reader_table(check->reader), check->state.index,
                                       &check->sums, cursor->env_key, cursor->value, out_fault);
    if (err != TL_OK) return err;
    check->items_done++;
    return table_cursor_check_lookup(cursor, out_fault);
}

static uint64_t stored_items_done(const struct table_check *check)
{
    return check->items_done + check->cursor.stubs_count;
}

enum tl_err table_check_step(struct table_check *check, uint64_t bytes_max, bool *out_is_done,
                             struct tl_fault *out_fault)
{
    uint64_t items_before = check->items_done;
    uint64_t bytes_before = check->sums.bytes;
    *out_is_done = false;
    while (check->cursor.is_found) {
        if (check->items_done - items_before == TABLE_VERIFY_STEP) return TL_OK;
        if (check->sums.bytes - bytes_before >= bytes_max) return TL_OK;
        enum tl_err err = TL_OK;
        if (check->cursor.env_key.data[0] != ENV_KEY_META) err = check_item(check, out_fault);
        if (err == TL_OK) err = table_cursor_next(&check->cursor, out_fault);
        if (err != TL_OK) return err;
    }

    const char *reason = table_sums_reason(&check->sums, &check->state);
    /* A cursor does not reach the segments of a long key whose stub is missing. */
    if (reason == NULL && stored_items_done(check) != check->items_count)
        reason = "the number of reachable items differs from the number of stored items";
    if (reason != NULL) {
        return table_corrupt(table_reader_table(check->reader), check->state.index, reason,
                             out_fault);
    }
    *out_is_done = true;
    return TL_OK;
}

enum tl_err table_verify(struct table_reader *reader,
                         bool (*on_progress)(void *context, uint64_t items_done,
                                             uint64_t items_count),
                         void *context, struct table_totals *out_totals, struct tl_fault *out_fault)
{
    struct table_check *check = NULL;
    enum tl_err err = table_check_begin(reader, &check, out_fault);
    for (bool is_done = false; err == TL_OK && !is_done;) {
        err = table_check_step(check, UINT64_MAX, &is_done, out_fault);
        if (err != TL_OK || on_progress == NULL || check->items_done == 0) continue;
        if (!on_progress(context, stored_items_done(check), check->items_count))
            err = TL_ERR_CANCELED;
    }

    if (err == TL_OK) {
        *out_totals = (struct table_totals){
            .items_count = check->sums.items_count,
            .rows_count = check->sums.rows_count,
            .records_count = check->sums.records_count,
            .queue_items_count = check->sums.queue_items_count,
            .bytes = check->sums.bytes,
        };
    }

    table_check_end(check);
    return err;
}
