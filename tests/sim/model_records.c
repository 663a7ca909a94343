/* model_records.c - the idempotency records of the reference model. */

#include "model_internal.h"

static struct model_record *record_find(const struct model *model, struct hash128 key)
{
    for (size_t i = model->records_count; i > model->records_first; i--) {
        struct model_record *record = &model->records[i - 1];
        if (hash_equal(record->key, key)) return record;
    }
    return NULL;
}

/* Returns the hash that identifies a retried command. A commit decision uses its transaction's. */
static struct hash128 fingerprint_of(const struct command *command)
{
    return command->type == COMMAND_DECIDE ? command->fingerprint : command_fingerprint(command);
}

/* Returns the time of an idempotency record in the eviction queue. */
static uint64_t queue_time_us(const struct model_record *record)
{
    if (record->sequence == 0) return record->time_us;
    return (record->time_us / RECORD_QUEUE_STEP_US + 1) * RECORD_QUEUE_STEP_US - 1;
}

/* Returns the time from which the age of an idempotency record counts for eviction. */
static uint64_t since_us(const struct model *model, const struct model_record *record)
{
    return TL_MAX(queue_time_us(record), model->restored_us);
}

/* Returns the age up to which no record is evicted, even if the limit is reached. */
static uint64_t least_age_us(const struct model *model)
{
    return model->formats < 9 ? RECORD_KEEP_EARLY_US : RECORD_KEEP_US;
}

/* Returns the oldest idempotency record at or after `position`. */
static struct model_record *record_from(const struct model *model, size_t position)
{
    while (model->records[position].has_moved) position++;
    return &model->records[position];
}

/* Returns how many idempotency records must be evicted before the command can add its record. */
static uint64_t count_evictions(const struct model *model, const struct command *command)
{
    int64_t limit = command->records_max == 0 ? RECORDS_MAX_IMPLIED : command->records_max;
    int64_t count = (int64_t)(model->plain_count + model->sessions_count) + 1 - limit;
    if (command->sequence == 0) {
        count = TL_MAX(count, (int64_t)model->plain_count + 1 - (7 * limit + 7) / 8);
    }
    return (uint64_t)TL_MAX(count, 0);
}

/* Evicts expired idempotency records. If `command` is not NULL and needs space for its record, also
 * evicts records that have reached the minimum age. */
static void evict_records(struct model *model, uint64_t time_us, const struct command *command)
{
    for (uint32_t i = 0; i < RECORD_EVICT_MAX && model->records_first < model->records_count; i++) {
        const struct model_record *oldest = record_from(model, model->records_first);
        bool is_old = time_us > since_us(model, oldest) + RECORD_KEEP_US;
        bool is_young = time_us <= since_us(model, oldest) + least_age_us(model);
        if (!is_old && (is_young || command == NULL || count_evictions(model, command) == 0)) break;
        model->records_first = (size_t)(oldest - model->records) + 1;
        if (oldest->sequence != 0) {
            model->sessions_count--;
        } else {
            model->plain_count--;
        }
        model->evictions_count++;
        model->session_evictions_count += oldest->sequence != 0;
    }
}

static void store_record(struct model *model, struct model_record *old, struct model_record record)
{
    record.result.results.data = (const uint8_t *)model_keep_text(model, record.result.results);
    if (old != NULL && queue_time_us(old) == queue_time_us(&record)) {
        *old = record;
        return;
    }
    bool is_moved = old != NULL;
    if (is_moved) {
        old->has_moved = true;
    } else {
        if (record.sequence != 0) {
            model->sessions_count++;
        } else {
            model->plain_count++;
        }
    }
    model->records = model_grow(model->records, model->records_count, &model->records_capacity,
                                sizeof *model->records);
    model->records[model->records_count++] = record;
    if (is_moved) evict_records(model, record.time_us, NULL);
}

static void write_record(struct model *model, struct model_record *old,
                         const struct command *command, uint64_t time_us,
                         const struct kv_result *result)
{
    /* The record of a decision has the results of the participants, too. */
    struct verdict verdict = {.has_results = true};
    if (command->type == COMMAND_DECIDE && result->status == KV_TXN)
        verdict = attempt_step_of(command).verdicts[(result->flags & KV_RESULT_ELSE) != 0];
    size_t bytes = verdict.results.count + result->results.count;
    struct buf *results = buf_create(bytes);
    if (verdict.has_results &&
        (bytes <= RECORD_RESULTS_BYTES_MAX || command->type == COMMAND_DELETE_RANGE)) {
        write_bytes(results, verdict.results);
        write_bytes(results, result->results);
    }

    struct model_record record = {
        .key = command->idempotency_key,
        .sequence = command->sequence,
        .nonce = command->nonce,
        .fingerprint = fingerprint_of(command),
        .time_us = time_us,
        .result = *result,
    };
    if (command->nonce != 0 && (command->type == COMMAND_PUT || command->type == COMMAND_DELETE))
        record.result.original_time_us = time_us;
    record.result.flags &= KV_RESULT_ELSE;
    record.result.results = buf_bytes(results);
    store_record(model, old, record);
    buf_release(results);
}

static struct kv_result repeat(struct model *model, const struct command *command,
                               struct model_record *record, uint64_t time_us)
{
    if (command->sequence < record->sequence) {
        model->stale_sequences_count++;
        return (struct kv_result){.status = KV_STALE_SEQUENCE};
    }
    if (TL_MIN(command->nonce, record->nonce) > 0 && command->nonce != record->nonce) {
        model->copied_sessions_count++;
        struct model_record renewed = *record;
        renewed.time_us = time_us;
        store_record(model, record, renewed);
        return (struct kv_result){.status = KV_SESSION_COPIED};
    }
    if (!hash_equal(record->fingerprint, fingerprint_of(command))) {
        return (struct kv_result){.status = KV_KEY_REUSED};
    }
    model->idempotent_retries_count++;
    struct kv_result result = record->result;
    result.flags |= KV_RESULT_REPLAYED;
    if (record->nonce == 0 && (command->type == COMMAND_PUT || command->type == COMMAND_DELETE)) {
        result.original_time_us = record->time_us;
    }
    return result;
}

struct kv_result model_run_keyed(struct model *model, const struct command *command,
                                 raft_index index, struct model_step *step)
{
    uint64_t time_us = step->time_us;
    struct model_record *record = record_find(model, command->idempotency_key);
    if (record != NULL && (record->sequence == 0) != (command->sequence == 0)) {
        return (struct kv_result){.status = KV_KEY_REUSED};
    }
    if (record != NULL && command->sequence <= record->sequence) {
        return repeat(model, command, record, time_us);
    }
    struct kv_result refusal;
    if (model_is_refused(model, command, &refusal)) return refusal;
    if (record == NULL) evict_records(model, time_us, command);
    uint64_t count = record == NULL ? count_evictions(model, command) : 0;
    if (count > 0) {
        size_t oldest = (size_t)(record_from(model, model->records_first) - model->records);
        uint64_t free_us =
            since_us(model, record_from(model, oldest + count - 1)) + least_age_us(model) + 1;
        uint64_t wait_us = free_us > time_us ? free_us - time_us : 0;
        return (struct kv_result){.status = KV_TOO_MANY_RECORDS, .retry_after_us = wait_us};
    }
    struct kv_result result = model_run(model, command, index, step);
    if (result.status == KV_NOT_OWNER && command->is_first_try) return result;
    if (result.status < KV_LOCKED) write_record(model, record, command, time_us, &result);
    return result;
}

void model_load_record(struct model *model, struct bytes env_key, struct bytes value,
                       uint64_t time_us)
{
    struct record loaded;
    TL_ASSERT(record_decode(value, &loaded) == TL_OK);
    const struct model_record record = {
        .key = hash_get(env_key.data + 1),
        .sequence = loaded.sequence,
        .nonce = loaded.nonce,
        .fingerprint = loaded.fingerprint,
        .time_us = time_us,
        .result = {.status = (enum kv_status)loaded.status,
                   .flags = loaded.result_flags,
                   .revision = loaded.revision,
                   .version = loaded.version,
                   .raw_number = loaded.raw_number,
                   .results = loaded.results},
    };
    if (record_find(model, record.key) == NULL) store_record(model, NULL, record);
}
