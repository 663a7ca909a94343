/* Tests of how a restore resolves the transactions that were unfinished when the backup was
 * taken. */

#include <stdio.h>

#include "trilith/backup/restore_intents.h"
#include "rows.h"
#include "tests/lib/unit.h"
#include "trilith/wire/attempt.h"
#include "trilith/wire/formats.h"
#include "trilith/wire/lease.h"

static const struct group_state state = {.revision = 40, .time_us = 7, .lease_time_us = 1000};
static struct restore_intents intents;
static char restored[256]; /* the restored rows, each as "key=value " */
static struct row_header last_header;

static void clear(void)
{
    restore_intents_clear(&intents);
}

TestSuite(restore_intents, .timeout = 600, .fini = clear);

static void add(const struct attempt_item *item, bool is_older)
{
    uint8_t key[ATTEMPT_KEY_BYTES], value[512];
    cr_assert_leq(attempt_item_bytes(item), sizeof value);
    attempt_item_encode(item, value);
    restore_intents_add(&intents, attempt_key_make(item->kind, item->id, key),
                        bytes_make(value, attempt_item_bytes(item)), &state, is_older);
}

static void add_intent(uint64_t id, struct txn_op then, struct txn_op otherwise, bool is_older)
{
    struct buf *part = txn_encode(&(struct txn){.ops_count = {1, 1}, .ops = {&then, &otherwise}});
    add(&(struct attempt_item){.kind = ENV_KEY_INTENT,
                               .id.nonce = id,
                               .home = 24,
                               .value_bytes_max = 100,
                               .part = buf_bytes(part)},
        is_older);
    buf_release(part);
}

static void add_commit(uint64_t id, enum txn_branch branch)
{
    add(
        &(struct attempt_item){
            .kind = ENV_KEY_COMMIT, .id.nonce = id, .branch = branch, .writers = 2},
        false);
}

static bool offer_row(const char *env_key, const char *value)
{
    uint8_t row[256];
    rows_fill(row, 5, bytes_of(value));
    return restore_intents_keep_row(&intents, bytes_of(env_key),
                                    bytes_make(row, rows_bytes(bytes_of(value))));
}

static void on_row(void *context, struct bytes env_key, struct bytes row, uint64_t lease_time_us)
{
    (void)context;
    cr_assert_eq(lease_time_us, state.lease_time_us);
    cr_assert_eq(row_decode(row, true, &last_header), TL_OK);
    struct bytes value = rows_value(row);
    size_t at = strlen(restored);
    (void)snprintf(restored + at, sizeof restored - at, "%.*s=%.*s ", (int)env_key.count - 1,
                   (const char *)env_key.data + 1, (int)value.count, (const char *)value.data);
}

static struct txn_op op(enum command_type type, const char *key)
{
    bool has_value = type == COMMAND_PUT || type == COMMAND_APPEND;
    return (struct txn_op){.type = type,
                           .key = bytes_of(key),
                           .increment = type == COMMAND_INCR ? 3 : 0,
                           .value = bytes_of(has_value ? "new" : "")};
}

static void assert_end(const char *rows, uint64_t completed_count, uint64_t dropped_count)
{
    restore_intents_end(&intents, on_row, NULL);
    cr_assert_str_eq(restored, rows);
    cr_assert_eq(intents.completed_count, completed_count);
    cr_assert_eq(intents.dropped_count, dropped_count);
}

/* In a streamed backup, a transaction's commit record may come after the pending writes of the
 * other tablets. */
Test(restore_intents, the_branch_of_the_commit_record_is_executed)
{
    add_intent(4, op(COMMAND_INCR, "a"), op(COMMAND_DELETE, "b"), false);
    add_intent(3, op(COMMAND_INCR, "c"), op(COMMAND_DELETE, "d"), false);
    add_intent(2, op(COMMAND_DELETE, "e"), op(COMMAND_PUT, "f"), false);
    add_intent(1, op(COMMAND_APPEND, "g"), op(COMMAND_GET, "h"), false);
    static const char *const keys[] = {"ra", "rb", "rc", "rd", "re", "rg"};
    for (size_t i = 0; i < TL_COUNT_OF(keys); i++) cr_assert(offer_row(keys[i], "1"));
    cr_assert_not(offer_row("rh", "1"));
    cr_assert_not(offer_row("ri", "1"));
    add_commit(4, TXN_THEN);
    add_commit(9, TXN_THEN);
    add_commit(1, TXN_THEN);
    add_commit(3, TXN_ELSE);
    assert_end("a=4 b=1 c=1 e=1 g=1new ", 3, 1);
    cr_assert_eq(last_header.revision, state.revision + 1);
}

Test(restore_intents, the_format_of_the_intent_decides_whether_an_append_begins_a_list)
{
    for (uint64_t id = 1; id <= 2; id++) {
        struct txn_op append = op(COMMAND_APPEND, id == 1 ? "old" : "young");
        append.content_type = bytes_of("application/json");
        append.value_is_json = true;
        append.value = bytes_of("1");
        struct buf *part = txn_encode(&(struct txn){.ops_count = {1, 0}, .ops = {&append}});
        add(&(struct attempt_item){.kind = ENV_KEY_INTENT,
                                   .id.nonce = id,
                                   .home = 24,
                                   .value_bytes_max = 100,
                                   .format = id == 1 ? 0 : FORMATS_JSON_LISTS,
                                   .part = buf_bytes(part)},
            false);
        add_commit(id, TXN_THEN);
        buf_release(part);
    }
    assert_end("old=1 young=[1] ", 2, 0);
}

Test(restore_intents, a_new_key_gets_its_whole_ttl)
{
    struct txn_op put = op(COMMAND_PUT, "a");
    put.ttl_s = 60;
    add_commit(1, TXN_THEN);
    add_intent(1, put, op(COMMAND_PUT, "b"), false);
    assert_end("a=new ", 1, 0);
    cr_assert_eq(last_header.version, 1);
    cr_assert_eq(last_header.expiry.deadline_us, deadline_of_ttl(state.lease_time_us, 60));
}

Test(restore_intents, the_inconsistent_items_of_a_salvage_leave_the_rows_unchanged)
{
    add_intent(1, op(COMMAND_INCR, "a"), op(COMMAND_GET, "a"), true);
    add_intent(2, op(COMMAND_INCR, "b"), op(COMMAND_GET, "b"), false);
    add_intent(3, op(COMMAND_PUT, "b"), op(COMMAND_GET, "b"), false);
    for (uint64_t id = 1; id <= 3; id++) add_commit(id, TXN_THEN);
    cr_assert_not(offer_row("ra", "1"));
    cr_assert(offer_row("rb", "text"));
    assert_end("b=text ", 1, 2);
}
