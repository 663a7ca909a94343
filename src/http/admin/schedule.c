/* schedule.c - /v1/schedule: the claims and the records of backups and log archives.
 *
 * Each request reads a schedule's row of group 0, changes it, and writes it on the condition that
 * it is unchanged. After a conflict the request begins again, until its deadline.
 */

#include "admin.h"

#include <jansson.h>

struct schedule_change {
    /* the function that starts the write of a row, or responds */
    void (*execute)(struct exchange *exchange, const struct schedules *schedules);
    struct schedule_id id;
    struct backup_claim claim;
    struct backup_record record;
    struct archive_position stored;
    uint32_t interval_s; /* the interval in which a claim requires no backup so far, or 0 */
    uint32_t duration_s; /* the time since the recorded backup began */
    uint64_t now_ms;     /* the cluster's clock at the last read */
    struct store_id cluster_id;
    uint32_t groups_count; /* the number of the cluster's groups */
    bool has_found;        /* true once a request to forget has found a row */
};

/* ---- reading and writing rows ---- */

static void read_schedules(struct exchange *exchange);

static void respond_done(struct exchange *exchange)
{
    json_t *root = json_object();
    const struct schedule_change *change = exchange->handler_state;
    json_put_store_id(root, "cluster_id", &change->cluster_id);
    json_put_u64(root, "time_ms", change->now_ms);
    respond_document(exchange, 200, root);
}

static void read_again(struct exchange *exchange)
{
    if (clock_boottime_ns() < exchange_deadline(exchange)) {
        exchange_sleep(exchange, read_schedules);
    } else {
        respond_failure(exchange, failure_of_err(TL_ERR_TIMEOUT));
    }
}

/* Returns a command for the slot's row, with the condition that the row is unchanged. */
static struct command command_for(struct exchange *exchange, enum command_type type,
                                  const struct schedules *schedules, uint32_t slot)
{
    char key[SCHEDULE_KEY_BYTES];
    schedule_key(slot, key);
    return (struct command){
        .type = type,
        .condition = schedules->revisions[slot] != 0 ? CONDITION_REVISION : CONDITION_ABSENT,
        .condition_revision = schedules->revisions[slot],
        .key = respond_copy(exchange, bytes_of(key)),
    };
}

static void on_written(struct exchange *exchange, enum tl_err err, const struct kv_result *result)
{
    if (err != TL_OK) {
        respond_failure(exchange, failure_of_err(err));
    } else if (result->status == KV_CONDITION_FAILED) {
        read_again(exchange);
    } else {
        respond_done(exchange);
    }
}

/* Writes a schedule to its slot, or to a free slot if the schedule is new. */
static void write_schedule(struct exchange *exchange, const struct schedules *schedules,
                           const struct schedule *schedule)
{
    uint32_t slot = schedules_find(schedules, &schedule->id);
    if (slot == SCHEDULE_SLOT_NONE) slot = schedules_find_free(schedules);
    if (slot == SCHEDULE_SLOT_NONE) {
        respond_refusal(exchange, REFUSAL_SCHEDULES_FULL);
        return;
    }
    struct command command = command_for(exchange, COMMAND_PUT, schedules, slot);
    struct buf *value = schedule_encode(schedule);
    command.value = respond_copy(exchange, buf_bytes(value));
    buf_release(value);
    exchange_write_group_once(exchange, 0, &command, on_written);
}

/* Returns a copy of the schedule with this id, or a new schedule. */
static struct schedule copy_schedule(const struct schedules *schedules,
                                     const struct schedule_id *id)
{
    uint32_t slot = schedules_find(schedules, id);
    return slot != SCHEDULE_SLOT_NONE ? schedules->slots[slot] : (struct schedule){.id = *id};
}

static void on_read(struct exchange *exchange, enum tl_err err, struct view_reader *reader)
{
    (void)reader;
    exchange->has_position = false;
    if (!exchange_expect_ok(exchange, err)) return;
    struct schedule_change *change = exchange->handler_state;
    struct node_status status;
    node_get_status(exchange->server->node, &status);
    change->now_ms = status.clock_ms;
    change->cluster_id = status.cluster_id;
    change->groups_count = status.is_sharded ? 1 + TABLETS_COUNT : status.groups_count;
    if (node_is_restoring(exchange->server->node)) {
        respond_refusal(exchange, REFUSAL_RESTORING);
    } else {
        change->execute(exchange, status.schedules);
    }
}

static void read_schedules(struct exchange *exchange)
{
    exchange->group = 0;
    exchange->options.consistency = NODE_LINEARIZABLE;
    exchange_view(exchange, on_read);
}

/* ---- the body: each function removes the field that it has parsed ---- */

/* Parses a required string into a zeroed buffer that holds every valid text. */
static bool parse_text(json_t *root, const char *name, bool (*is_valid)(struct bytes text),
                       char *out_text)
{
    const json_t *field = json_object_get(root, name);
    struct bytes text = bytes_make(json_string_value(field), json_string_length(field));
    if (!is_valid(text)) return false;
    memcpy(out_text, text.data, text.count);
    return json_object_del(root, name) == 0;
}

/* Parses an optional number of seconds. *seconds keeps its value if the field is absent. */
static bool parse_seconds(json_t *root, const char *name, uint32_t least, uint32_t most,
                          uint32_t *seconds)
{
    const json_t *field = json_object_get(root, name);
    if (field == NULL) return true;
    uint64_t number;
    if (!admin_parse_number(field, most, &number) || number < least) return false;
    *seconds = (uint32_t)number;
    return json_object_del(root, name) == 0;
}

/* Parses the optional flag `archive`. */
static bool parse_archive(json_t *root, struct schedule_id *id)
{
    const json_t *field = json_object_get(root, "archive");
    id->is_archive = json_is_true(field);
    return field == NULL || (json_is_boolean(field) && json_object_del(root, "archive") == 0);
}

/* Parses `name`, which only an archive requires. */
static bool parse_name(json_t *root, struct schedule_id *id)
{
    if (json_object_get(root, "name") == NULL) return !id->is_archive;
    return parse_text(root, "name", schedule_name_is_valid, id->name);
}

static void serve(struct exchange *exchange,
                  bool (*parse)(json_t *root, struct schedule_change *out_change),
                  enum refusal refusal)
{
    if (!admin_expect_post(exchange)) return;
    struct schedule_change *change = exchange_create_state(exchange, sizeof *change);
    json_t *root = json_parse_unique(exchange->request.body);
    bool is_valid = json_is_object(root) && parse(root, change);
    if (is_valid && !parse_name(root, &change->id)) {
        refusal = REFUSAL_SCHEDULE_NAME;
    } else if (is_valid && json_object_size(root) == 0) {
        refusal = REFUSAL_NONE;
    }
    json_decref(root);
    if (refusal == REFUSAL_NONE) {
        read_schedules(exchange);
    } else {
        respond_refusal(exchange, refusal);
    }
}

/* ---- POST /v1/schedule/claim ---- */

static void execute_claim(struct exchange *exchange, const struct schedules *schedules)
{
    struct schedule_change *change = exchange->handler_state;
    struct schedule schedule = copy_schedule(schedules, &change->id);
    change->claim.time_ms = change->now_ms;
    bool is_taken = schedule_is_taken(&schedule, &change->claim);
    /* Archivers repeat their requests every few seconds, so only a new holder is audited. */
    if (change->id.is_archive &&
        (is_taken || strcmp(schedule.claim.holder, change->claim.holder) == 0))
        exchange->is_audited = false;

    if (is_taken) {
        respond_refusal(exchange,
                        change->id.is_archive ? REFUSAL_ARCHIVE_RUNNING : REFUSAL_BACKUP_RUNNING);
        return;
    }
    if (change->interval_s != 0 &&
        !schedule_is_due(&schedule, change->now_ms, change->interval_s)) {
        respond_refusal(exchange, REFUSAL_BACKUP_NOT_DUE);
        return;
    }

    schedule.claim = change->claim;
    write_schedule(exchange, schedules, &schedule);
}

static bool parse_claim(json_t *root, struct schedule_change *out_change)
{
    *out_change = (struct schedule_change){.execute = execute_claim,
                                           .claim = {.ttl_s = SCHEDULE_TTL_S_DEFAULT}};
    return parse_text(root, "holder", token_name_is_plain, out_change->claim.holder) &&
           parse_seconds(root, "ttl", 1, SCHEDULE_TTL_S_MAX, &out_change->claim.ttl_s) &&
           parse_seconds(root, "interval", 1, SCHEDULE_INTERVAL_S_MAX, &out_change->interval_s) &&
           parse_archive(root, &out_change->id);
}

void schedule_claim_serve(struct exchange *exchange)
{
    serve(exchange, parse_claim, REFUSAL_CLAIM_BODY);
}

/* ---- POST /v1/schedule/release ---- */

static void execute_release(struct exchange *exchange, const struct schedules *schedules)
{
    const struct schedule_change *change = exchange->handler_state;
    /* A release must not bring back a forgotten schedule. */
    if (schedules_find(schedules, &change->id) == SCHEDULE_SLOT_NONE) {
        respond_done(exchange);
        return;
    }
    struct schedule schedule = copy_schedule(schedules, &change->id);
    if (strcmp(schedule.claim.holder, change->claim.holder) == 0)
        schedule.claim = (struct backup_claim){};
    write_schedule(exchange, schedules, &schedule);
}

static bool parse_release(json_t *root, struct schedule_change *out_change)
{
    *out_change = (struct schedule_change){.execute = execute_release};
    return parse_text(root, "holder", token_name_is_plain, out_change->claim.holder) &&
           parse_archive(root, &out_change->id);
}

void schedule_release_serve(struct exchange *exchange)
{
    serve(exchange, parse_release, REFUSAL_RELEASE_BODY);
}

/* ---- POST /v1/schedule/record ---- */

static void execute_record(struct exchange *exchange, const struct schedules *schedules)
{
    const struct schedule_change *change = exchange->handler_state;
    struct schedule schedule = copy_schedule(schedules, &change->id);
    uint64_t duration_ms = change->duration_s * UINT64_C(1000);
    schedule.last = change->record;
    schedule.last.time_ms = change->now_ms > duration_ms ? change->now_ms - duration_ms : 1;
    write_schedule(exchange, schedules, &schedule);
}

static bool parse_record(json_t *root, struct schedule_change *out_change)
{
    *out_change = (struct schedule_change){.execute = execute_record,
                                           .record = {.interval_s = SCHEDULE_INTERVAL_S_DEFAULT}};
    struct backup_record *record = &out_change->record;
    const json_t *bytes = json_object_get(root, "bytes");
    return admin_parse_number(bytes, SCHEDULE_BACKUP_BYTES_MAX, &record->bytes) &&
           json_object_del(root, "bytes") == 0 &&
           parse_text(root, "destination", schedule_destination_is_valid, record->destination) &&
           parse_seconds(root, "interval", 1, SCHEDULE_INTERVAL_S_MAX, &record->interval_s) &&
           parse_seconds(root, "duration", 0, SCHEDULE_INTERVAL_S_MAX, &out_change->duration_s);
}

void schedule_record_serve(struct exchange *exchange)
{
    serve(exchange, parse_record, REFUSAL_RECORD_BODY);
}

/* ---- POST /v1/schedule/archived ---- */

/* Accepts an earlier time too, because the stored time may come from clocks that were ahead. */
static void execute_archived(struct exchange *exchange, const struct schedules *schedules)
{
    const struct schedule_change *change = exchange->handler_state;
    if (change->stored.count != 0 && change->stored.count != change->groups_count) {
        respond_refusal(exchange, REFUSAL_ARCHIVED_BODY);
        return;
    }

    struct schedule schedule = copy_schedule(schedules, &change->id);
    if (schedule.claim.holder[0] != '\0') exchange->is_audited = false;
    if (change->record.time_ms != 0) schedule.last = change->record;
    /* A record without indexes removes the old ones, which its time would keep live for ever. */
    schedule.stored = change->stored;
    write_schedule(exchange, schedules, &schedule);
}

/* Parses the optional array `indexes`. */
static bool parse_indexes(json_t *root, struct archive_position *stored)
{
    const json_t *field = json_object_get(root, "indexes");
    if (field == NULL) return true;
    size_t count = json_array_size(field);
    if (count == 0 || count > SCHEDULE_INDEXES_MAX) return false;
    for (size_t i = 0; i < count; i++) {
        if (!admin_parse_number(json_array_get(field, i), SCHEDULE_INDEX_MAX, &stored->indexes[i]))
            return false;
    }
    stored->count = (uint32_t)count;
    return json_object_del(root, "indexes") == 0;
}

static bool parse_archived(json_t *root, struct schedule_change *out_change)
{
    *out_change = (struct schedule_change){.execute = execute_archived, .id = {.is_archive = true}};
    if (!parse_indexes(root, &out_change->stored)) return false;
    if (json_object_get(root, "time_ms") == NULL) return out_change->stored.count > 0;

    uint64_t *time_ms = &out_change->record.time_ms;
    return admin_parse_number(json_object_get(root, "time_ms"), TOKEN_TIME_MS_MAX, time_ms) &&
           *time_ms != 0 && json_object_del(root, "time_ms") == 0;
}

void schedule_archived_serve(struct exchange *exchange)
{
    serve(exchange, parse_archived, REFUSAL_ARCHIVED_BODY);
}

/* ---- POST /v1/schedule/forget: deletes one row at a time, until none is left ---- */

static void on_deleted(struct exchange *exchange, enum tl_err err, const struct kv_result *result)
{
    (void)result;
    if (err != TL_OK) {
        respond_failure(exchange, failure_of_err(err));
    } else {
        read_again(exchange);
    }
}

static void execute_forget(struct exchange *exchange, const struct schedules *schedules)
{
    struct schedule_change *change = exchange->handler_state;
    uint32_t slot = schedules_find_to_forget(schedules, &change->id);
    if (slot != SCHEDULE_SLOT_NONE) {
        change->has_found = true;
        struct command command = command_for(exchange, COMMAND_DELETE, schedules, slot);
        exchange_write_group_once(exchange, 0, &command, on_deleted);
    } else if (change->has_found) {
        respond_done(exchange);
    } else {
        respond_refusal(exchange, REFUSAL_NO_SUCH_SCHEDULE);
    }
}

static bool parse_forget(json_t *root, struct schedule_change *out_change)
{
    *out_change = (struct schedule_change){.execute = execute_forget};
    return parse_archive(root, &out_change->id);
}

void schedule_forget_serve(struct exchange *exchange)
{
    serve(exchange, parse_forget, REFUSAL_FORGET_BODY);
}
