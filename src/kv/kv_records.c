/* kv_records.c - idempotency records: the stored results of requests that may be retried.
 *
 * A plain key has a record for its only request. A session (Ongaro's thesis, section 6.3) has a
 * record for its latest request, which the next one replaces.
 *
 * Each record has an item in the eviction queue, whose env key is ENV_KEY_QUEUE and a position.
 * Records are evicted in the order of their positions. A write in a session moves the item to the
 * end of the queue, and leaves a hole. The item's time is rounded up (record_queue_time_us()), so
 * a busy session moves its item only about once a second.
 *
 * Ages are differences of entry times. With a clock, each replica would evict different records.
 */

#include "kv_internal.h"

#define RECORD_KEY_BYTES (1u + HASH_BYTES)
#define QUEUE_KEY_BYTES (1u + 8u)

/* An item of the queue with its position. */
struct queued {
    uint64_t position;
    struct queue_item item;
};

static struct bytes record_key(struct hash128 key, uint8_t out_buffer[RECORD_KEY_BYTES])
{
    out_buffer[0] = ENV_KEY_RECORD;
    hash_put(out_buffer + 1, key);
    return bytes_make(out_buffer, RECORD_KEY_BYTES);
}

static struct bytes queue_key(uint64_t position, uint8_t out_buffer[QUEUE_KEY_BYTES])
{
    out_buffer[0] = ENV_KEY_QUEUE;
    put_u64_be(out_buffer + 1, position);
    return bytes_make(out_buffer, QUEUE_KEY_BYTES);
}

enum tl_err kv_records_find(struct kv_apply *apply, struct hash128 key, struct kv_record *out_old)
{
    uint8_t buffer[RECORD_KEY_BYTES];
    *out_old = (struct kv_record){.key = key};
    enum tl_err err = kv_table_get(apply->table, record_key(key, buffer), &out_old->value);
    if (err != TL_OK) return err == TL_ERR_NOT_FOUND ? TL_OK : err;
    err = record_decode(out_old->value, &out_old->record);
    if (err == TL_ERR_CORRUPT) {
        return kv_apply_corrupt(apply, "an idempotency record failed its check");
    }
    if (err == TL_OK && !kv_status_is_recorded((enum kv_status)out_old->record.status)) {
        return TL_ERR_NEWER_FORMAT; /* The checksum matches, so this is not damage. */
    }
    out_old->exists = err == TL_OK;
    return err;
}

/* ---- the queue ---- */

struct first_item {
    struct bytes env_key;
    struct bytes value;
};

static bool on_first_item(void *context, struct bytes env_key, struct bytes value)
{
    if (value.data == NULL) return true; /* The item has been deleted since the last flush. */
    *(struct first_item *)context = (struct first_item){env_key, value};
    return false;
}

/* Finds the first item at or after `position`, which is below records_next. Such an item exists,
 * because the queue never ends with a hole. */
static enum tl_err queue_find(struct kv_apply *apply, uint64_t position, struct queued *out_queued)
{
    const struct group_state *group = &apply->group;
    TL_ASSERT(position >= group->records_first && position < group->records_next);
    *out_queued = (struct queued){};

    uint8_t buffer[QUEUE_KEY_BYTES];
    struct first_item first = {.env_key = queue_key(position, buffer)};
    enum tl_err err = kv_table_get(apply->table, first.env_key, &first.value);
    if (err == TL_ERR_NOT_FOUND) {
        err = kv_table_walk(apply->table, first.env_key, on_first_item, &first);
    }
    if (err != TL_OK) return err;

    /* Each position that was skipped must be one of the counted holes. */
    bool is_item = first.env_key.count == QUEUE_KEY_BYTES && first.env_key.data[0] == ENV_KEY_QUEUE;
    out_queued->position = is_item ? get_u64_be(first.env_key.data + 1) : UINT64_MAX;
    if (first.value.count == 0 || out_queued->position >= group->records_next ||
        out_queued->position - position > group->record_holes_count) {
        return kv_apply_corrupt(apply, "the queue of idempotency records lacks an item");
    }

    if (queue_item_decode(first.value, &out_queued->item) != TL_OK) {
        return kv_apply_corrupt(apply, "the queue of idempotency records failed its check");
    }
    return TL_OK;
}

/* Finds the oldest item of a queue that is not empty. The holes before the item are skipped only
 * once. They stay part of the queue, because the outbox concludes from records_first that a record
 * has been evicted (outbox.h). */
static enum tl_err queue_find_oldest(struct kv_apply *apply, struct queued *out_oldest)
{
    uint64_t position = TL_MAX(apply->group.records_first, apply->oldest_record_position);
    enum tl_err err = queue_find(apply, position, out_oldest);
    if (err == TL_OK) apply->oldest_record_position = out_oldest->position;
    return err;
}

/* Appends the item of a record, and sets the record's position. */
static void queue_append(struct kv_apply *apply, struct hash128 key, struct record *record)
{
    record->position = apply->group.records_next++;
    const struct queue_item item = {.key = key, .time_us = record_queue_time_us(record)};
    uint8_t buffer[QUEUE_KEY_BYTES];
    queue_item_encode(&item,
                      kv_table_put(apply->table, apply->index, queue_key(record->position, buffer),
                                   QUEUE_ITEM_BYTES, 0));
}

static void queue_delete(struct kv_apply *apply, uint64_t position)
{
    uint8_t buffer[QUEUE_KEY_BYTES];
    kv_table_delete(apply->table, apply->index, queue_key(position, buffer));
}

/* ---- eviction ---- */

static uint64_t age_us_of(const struct kv_apply *apply, const struct queue_item *item)
{
    uint64_t since_us = TL_MAX(item->time_us, apply->group.records_restored_us);
    return apply->time_us - TL_MIN(since_us, apply->time_us);
}

/* Returns how many records must be evicted before the command can add a record. */
static uint64_t count_excess(const struct kv_apply *apply, const struct command *command)
{
    const struct group_state *group = &apply->group;
    uint64_t count_max = records_max_of(command);
    uint64_t count = group_state_records_count(group) + 1;
    uint64_t excess = count - TL_MIN(count_max, count);
    if (command->sequence != 0) return excess;
    uint64_t plain_count = count - group->sessions_count;
    return TL_MAX(excess, plain_count - TL_MIN(records_plain_max(count_max), plain_count));
}

static enum tl_err evict(struct kv_apply *apply, const struct queued *oldest)
{
    struct group_state *group = &apply->group;
    struct kv_record old;
    enum tl_err err = kv_records_find(apply, oldest->item.key, &old);
    if (err != TL_OK) return err;
    if (!old.exists) return kv_apply_corrupt(apply, "an idempotency record is missing");

    uint64_t holes_count = oldest->position - group->records_first;
    uint64_t sessions_count = old.record.sequence != 0;
    if (old.record.position != oldest->position || holes_count > group->record_holes_count ||
        sessions_count > group->sessions_count) {
        return kv_apply_corrupt(apply, "an idempotency record failed its check");
    }

    uint8_t buffer[RECORD_KEY_BYTES];
    struct bytes env_key = record_key(old.key, buffer);
    digest_remove(&group->records_digest, record_element(env_key, old.value));
    kv_table_delete(apply->table, apply->index, env_key);
    queue_delete(apply, oldest->position);

    group->records_first = oldest->position + 1;
    group->record_holes_count -= holes_count;
    group->sessions_count -= sessions_count;
    return TL_OK;
}

/* Evicts up to RECORD_EVICT_MAX records. Only a group below FORMATS_KEPT_RECORDS evicts records
 * that are younger than RECORD_KEEP_US, to make capacity for `newest`, which may be NULL. */
static enum tl_err evict_some(struct kv_apply *apply, const struct command *newest)
{
    for (uint32_t i = 0; i < RECORD_EVICT_MAX; i++) {
        if (apply->group.records_first == apply->group.records_next) break;
        struct queued oldest;
        enum tl_err err = queue_find_oldest(apply, &oldest);
        if (err != TL_OK) return err;
        bool is_full = newest != NULL && count_excess(apply, newest) > 0;
        uint64_t keep_us = is_full ? records_keep_min_us(&apply->group) : RECORD_KEEP_US;
        if (age_us_of(apply, &oldest.item) <= keep_us) break;
        err = evict(apply, &oldest);
        if (err != TL_OK) return err;
    }
    kv_apply_check(apply);
    return TL_OK;
}

enum tl_err kv_records_admit(struct kv_apply *apply, const struct command *command,
                             struct kv_result *result)
{
    enum tl_err err = evict_some(apply, command);
    uint64_t excess = count_excess(apply, command);
    if (err != TL_OK || excess == 0) return err;

    /* With holes, this is an older item than the last one that must be evicted. The client then
     * retries too early, and learns a later time. */
    struct queued last;
    err = queue_find_oldest(apply, &last);
    if (err == TL_OK && excess > 1) err = queue_find(apply, last.position + excess - 1, &last);
    if (err != TL_OK) return err;

    uint64_t since_us = TL_MAX(last.item.time_us, apply->group.records_restored_us);
    uint64_t free_us = since_us + records_keep_min_us(&apply->group) + 1;
    result->status = KV_TOO_MANY_RECORDS;
    result->retry_after_us = free_us - TL_MIN(apply->time_us, free_us);
    return TL_OK;
}

/* ---- new records ---- */

/* Stores `record` in place of `old`, with the time of the entry. Returns whether the record has got
 * a new position in the queue. */
static bool store(struct kv_apply *apply, const struct kv_record *old, struct record *record)
{
    struct group_state *group = &apply->group;
    uint8_t buffer[RECORD_KEY_BYTES];
    struct bytes env_key = record_key(old->key, buffer);
    record->time_us = apply->time_us;
    record->key_checksum = env_key_checksum(env_key);

    /* A session keeps its place in the queue as long as its rounded time stays the same. */
    record->position = old->record.position;
    bool is_appended =
        !old->exists || record_queue_time_us(record) != record_queue_time_us(&old->record);

    if (old->exists) {
        digest_remove(&group->records_digest, record_element(env_key, old->value));
    } else {
        group->sessions_count += record->sequence != 0;
    }
    if (old->exists && is_appended) {
        queue_delete(apply, old->record.position);
        group->record_holes_count++;
    }
    if (is_appended) queue_append(apply, old->key, record);

    size_t bytes = record_bytes(record);
    uint8_t *at = kv_table_put(apply->table, apply->index, env_key, bytes, old->value.count);
    record_encode(record, at);
    digest_add(&group->records_digest, record_element(env_key, bytes_make(at, bytes)));
    kv_apply_check(apply);
    return is_appended;
}

enum tl_err kv_records_write(struct kv_apply *apply, const struct command *command,
                             const struct kv_record *old, const struct kv_result *result)
{
    TL_ASSERT(kv_status_is_recorded(result->status));
    TL_ASSERT(!old->exists || command->sequence > old->record.sequence);
    struct record record = {
        .fingerprint = command->fingerprint,
        .sequence = command->sequence,
        .nonce = command->nonce,
        .status = (uint8_t)result->status,
        .result_flags = result->flags & KV_RESULT_ELSE,
        .revision = result->revision,
        .version = result->version,
        .raw_number = result->raw_number,
    };

    /* The time of a record with a nonce may change (kv_records_renew()). */
    if (record.nonce != 0 && kv_retry_gets_time(command)) record.original_time_us = apply->time_us;

    /* There are many records, and each is kept for minutes, so large results are not stored. But
     * a repeated range deletion would end early without the key at which it continues. */
    struct bytes results =
        apply->recorded_results != NULL ? buf_bytes(apply->recorded_results) : result->results;
    if (results.count <= RECORD_RESULTS_BYTES_MAX || command->type == COMMAND_DELETE_RANGE)
        record.results = results;

    bool has_moved = store(apply, old, &record) && old->exists;
    /* Without this, old records would remain as long as all writes are in existing sessions. */
    return has_moved ? evict_some(apply, NULL) : TL_OK;
}

enum tl_err kv_records_renew(struct kv_apply *apply, const struct kv_record *old)
{
    TL_ASSERT(old->exists && old->record.nonce != 0);
    struct record record = old->record;
    struct buf *results = buf_copy(record.results); /* The old value is about to be replaced. */
    record.results = buf_bytes(results);
    bool has_moved = store(apply, old, &record);
    buf_release(results);
    return has_moved ? evict_some(apply, NULL) : TL_OK;
}

enum tl_err kv_records_load(struct kv_apply *apply, struct bytes env_key, struct bytes value)
{
    struct kv_record old;
    enum tl_err err = kv_records_find(apply, hash_get(env_key.data + 1), &old);
    if (err != TL_OK || old.exists) return err; /* A load may be repeated. */
    struct record record;
    err = record_decode(value, &record);
    TL_ASSERT(err == TL_OK); /* command_decode() has checked the items. */
    (void)store(apply, &old, &record);
    return TL_OK;
}
