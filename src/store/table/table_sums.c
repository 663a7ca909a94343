/* table_sums.c - sums over a table's items.
 *
 * Invariants:
 * (1) `key` is the last item's key, so it is set if and only if an item was added
 * (2) the positions of the queue items added are from queue_first to queue_last
 */

#include "trilith/store/table_sums.h"

#include "trilith/base/log.h"
#include "trilith/wire/attempt.h"
#include "trilith/wire/event.h"
#include "trilith/wire/versions.h"

#define RECORD_KEY_BYTES (1u + HASH_BYTES)
#define QUEUE_KEY_BYTES (1u + 8u)

static void table_sums_check(const struct table_sums *sums)
{
    TL_ASSERT(sums->key_bytes <= sizeof sums->key);
    TL_ASSERT((sums->key_bytes == 0) == (sums->items_count == 0));    /* invariant 1 */
    TL_ASSERT((sums->key_bytes == 0) == (sums->bytes == 0));          /* invariant 1 */
    TL_ASSERT(sums->queue_items_count > 0 || sums->queue_first == 0); /* invariant 2 */
}

/* Returns the hash of the fields that a queue item and its idempotency record have in common. */
static struct hash128 pair_element(struct hash128 key, uint64_t position, uint64_t time_us)
{
    uint8_t bytes[HASH_BYTES + 16];
    hash_put(bytes, key);
    put_u64(bytes + HASH_BYTES, position);
    put_u64(bytes + HASH_BYTES + 8, time_us);
    return hash_bytes(bytes_make(bytes, sizeof bytes));
}

static enum tl_err fail(enum tl_err err, const char *reason, const char **out_reason)
{
    TL_ASSERT(err != TL_OK);
    *out_reason = reason;
    return err;
}

static enum tl_err add_row(struct table_sums *sums, struct bytes env_key, struct bytes value,
                           const char **out_reason)
{
    TL_ASSERT(sums->records_count == 0); /* keys of records are above those of rows */
    struct row_header header;
    enum tl_err err = row_decode(value, true, &header);
    if (err != TL_OK) {
        return fail(err, "a row's header fails its check", out_reason);
    }
    if (env_key.count < 2 || env_key.count > 1 + KEY_BYTES_MAX) {
        return fail(TL_ERR_CORRUPT, "a row has no key, or one that is too long", out_reason);
    }
    if (!row_value_is_valid(value, &header)) {
        return fail(TL_ERR_CORRUPT, "a row's value fails its checksum", out_reason);
    }
    sums->rows_count++;
    digest_add(&sums->rows_digest,
               row_element(bytes_make(env_key.data + 1, env_key.count - 1), value));
    uint8_t space[ENV_KEY_BYTES_MAX];
    struct bytes index_key = expiry_key_make(header.expiry, bytes_skip(env_key, 1), space);
    if (index_key.count > 0) digest_add(&sums->index_digest, hash_bytes(index_key));
    return TL_OK;
}

static enum tl_err add_record(struct table_sums *sums, struct bytes env_key, struct bytes value,
                              const char **out_reason)
{
    struct record record;
    enum tl_err err = record_decode(value, &record);
    if (err != TL_OK || env_key.count != RECORD_KEY_BYTES) {
        return fail(err != TL_OK ? err : TL_ERR_CORRUPT, "a record fails its check", out_reason);
    }
    sums->records_count++;
    sums->sessions_count += record.sequence != 0;
    digest_add(&sums->records_digest, record_element(env_key, value));
    digest_remove(&sums->pairs_digest, pair_element(hash_get(env_key.data + 1), record.position,
                                                    record_queue_time_us(&record)));
    return TL_OK;
}

static enum tl_err add_queue_item(struct table_sums *sums, struct bytes env_key, struct bytes value,
                                  const char **out_reason)
{
    TL_ASSERT(sums->rows_count == 0); /* keys of rows are above those of the queue */
    struct queue_item item;
    if (env_key.count != QUEUE_KEY_BYTES || queue_item_decode(value, &item) != TL_OK) {
        return fail(TL_ERR_CORRUPT, "an item of the records' queue fails its check", out_reason);
    }
    uint64_t position = get_u64_be(env_key.data + 1);
    if (sums->queue_items_count == 0) sums->queue_first = position;
    sums->queue_last = position;
    sums->queue_items_count++;
    digest_add(&sums->pairs_digest, pair_element(item.key, position, item.time_us));
    return TL_OK;
}

static enum tl_err add_index_item(struct table_sums *sums, struct bytes env_key, struct bytes value,
                                  const char **out_reason)
{
    if (value.count != INDEX_ITEM_BYTES || !env_key_is_valid(env_key, value)) {
        return fail(TL_ERR_CORRUPT, "a deadline or the key of a lease fails its check", out_reason);
    }
    sums->deadlines_count += env_key.data[0] == ENV_KEY_DEADLINE;
    digest_remove(&sums->index_digest, hash_bytes(env_key));
    return TL_OK;
}

static enum tl_err add_lease(struct table_sums *sums, struct bytes env_key, struct bytes value,
                             const char **out_reason)
{
    struct lease lease;
    if (lease_decode(env_key, value, &lease) != TL_OK) {
        return fail(TL_ERR_CORRUPT, "a lease fails its check", out_reason);
    }
    sums->leases_count++;
    digest_add(&sums->records_digest, record_element(env_key, value));
    uint8_t space[ENV_KEY_BYTES_MAX];
    const struct deadline deadline = {.time_us = lease.deadline_us, .lease = lease.id};
    digest_add(&sums->index_digest, hash_bytes(deadline_key_make(&deadline, space)));
    return TL_OK;
}

static enum tl_err add_attempt_item(struct table_sums *sums, struct bytes env_key,
                                    struct bytes value, const char **out_reason)
{
    struct attempt_item item;
    if (attempt_item_decode(env_key, value, &item) != TL_OK) {
        return fail(TL_ERR_CORRUPT, "an intent or a commit record fails its check", out_reason);
    }
    sums->intents_count += item.kind == ENV_KEY_INTENT;
    sums->commits_count += item.kind == ENV_KEY_COMMIT;
    digest_add(&sums->records_digest, record_element(env_key, value));
    return TL_OK;
}

static enum tl_err add_versions_item(struct table_sums *sums, struct bytes env_key,
                                     struct bytes value, const char **out_reason)
{
    if (!versions_item_is_valid(env_key, value)) {
        return fail(TL_ERR_CORRUPT, "an item of versions fails its check", out_reason);
    }
    digest_add(&sums->versions_digest, row_element(env_key, value));
    return TL_OK;
}

/* Checks a history item. The history differs between replicas, so no digest covers it. */
static enum tl_err check_history_item(struct bytes env_key, struct bytes value,
                                      const char **out_reason)
{
    struct history_item item;
    if (history_item_decode(env_key, value, &item) == TL_OK) return TL_OK;
    return fail(TL_ERR_CORRUPT, "an item of the history fails its check", out_reason);
}

bool table_sums_is_in_order(const struct table_sums *sums, struct bytes env_key)
{
    return env_key.count > 0 && env_key.count <= ENV_KEY_BYTES_MAX &&
           bytes_compare(bytes_make(sums->key, sums->key_bytes), env_key) < 0;
}

enum tl_err table_sums_add(struct table_sums *sums, struct bytes env_key, struct bytes value,
                           const char **out_reason)
{
    table_sums_check(sums);
    if (!table_sums_is_in_order(sums, env_key)) {
        return fail(TL_ERR_CORRUPT, "keys are not in order", out_reason);
    }

    enum tl_err err;
    switch (env_key.data[0]) {
    case ENV_KEY_ROW:
        err = add_row(sums, env_key, value, out_reason);
        break;
    case ENV_KEY_RECORD:
        err = add_record(sums, env_key, value, out_reason);
        break;
    case ENV_KEY_INTENT:
    case ENV_KEY_COMMIT:
        err = add_attempt_item(sums, env_key, value, out_reason);
        break;
    case ENV_KEY_VERSIONS:
        err = add_versions_item(sums, env_key, value, out_reason);
        break;
    case ENV_KEY_QUEUE:
        err = add_queue_item(sums, env_key, value, out_reason);
        break;
    case ENV_KEY_DEADLINE:
        err = add_index_item(sums, env_key, value, out_reason);
        break;
    case ENV_KEY_LEASE:
        err = env_key.count == LEASE_KEY_BYTES ? add_lease(sums, env_key, value, out_reason)
                                               : add_index_item(sums, env_key, value, out_reason);
        break;
    case ENV_KEY_HISTORY:
    case ENV_KEY_DELETIONS:
        err = check_history_item(env_key, value, out_reason);
        break;
    default:
        err = fail(TL_ERR_CORRUPT, "a key is of no known kind", out_reason);
        break;
    }

    if (err == TL_OK) {
        sums->items_count++;
        sums->bytes += env_key.count + value.count;
        memcpy(sums->key, env_key.data, env_key.count);
        sums->key_bytes = (uint32_t)env_key.count;
        table_sums_check(sums);
    }
    return err;
}

const char *table_sums_reason(const struct table_sums *sums, const struct group_state *state)
{
    table_sums_check(sums);
    TL_ASSERT(group_state_records_are_valid(state)); /* checked by group_state_decode() */
    uint64_t records_count = group_state_records_count(state);
    if (sums->rows_count != state->rows_count)
        return "the number of rows differs from the table's state";
    if (!hash_equal(sums->rows_digest, state->rows_digest)) return "the digest of the rows differs";
    if (!hash_equal(sums->versions_digest, state->versions_digest))
        return "the digest of the versions differs";

    if (sums->records_count != records_count || sums->sessions_count != state->sessions_count)
        return "the number of records differs from the table's state";
    if (!hash_equal(sums->records_digest, state->records_digest)) {
        return "the digest of the records differs";
    }
    if (sums->queue_items_count != records_count ||
        (records_count > 0 && (sums->queue_first < state->records_first ||
                               sums->queue_last != state->records_next - 1))) {
        return "the records' queue differs from the table's state";
    }
    if (!hash_equal(sums->pairs_digest, (struct hash128){0, 0})) {
        return "the records and their queue do not match";
    }

    if (sums->deadlines_count != state->deadlines_count ||
        sums->leases_count != state->leases_count) {
        return "the number of deadlines or leases differs from the table's state";
    }
    if (sums->intents_count != state->intents_count ||
        sums->commits_count != state->commits_count) {
        return "the number of intents or commit records differs from the table's state";
    }
    if (!hash_equal(sums->index_digest, (struct hash128){0, 0})) {
        return "the deadlines and the keys of leases do not match the rows";
    }
    return NULL;
}

const char *table_item_text(struct bytes env_key, char out_text[ITEM_TEXT_BYTES])
{
    bool is_row = env_key.count > 1 && env_key.data[0] == ENV_KEY_ROW;
    size_t at = text_format(out_text, ITEM_TEXT_BYTES, is_row ? "key " : "an item of kind ");
    struct bytes shown =
        is_row ? bytes_skip(env_key, 1) : bytes_make(env_key.data, TL_MIN(env_key.count, 1u));
    for (size_t i = 0; i < shown.count; i++) {
        if (at + sizeof "%FF..." > ITEM_TEXT_BYTES) {
            (void)text_format(out_text + at, ITEM_TEXT_BYTES - at, "...");
            break;
        }
        uint8_t byte = shown.data[i];
        bool is_plain = byte > ' ' && byte < 0x7f && strchr("%\"\\", byte) == NULL;
        at += text_format(out_text + at, ITEM_TEXT_BYTES - at, is_plain ? "%c" : "%%%02X", byte);
    }
    return out_text;
}
