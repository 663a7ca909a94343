/* model.c - the sequential reference model. It has no index but the order of its keys, because it
 * must be obviously correct. */

#include "model_internal.h"

#include <stdlib.h>

#include "trilith/wire/formats.h"

void model_init(struct model *model)
{
    *model = (struct model){};
}

void model_deinit(struct model *model)
{
    for (size_t k = 0; k < model->keys_count; k++) {
        struct model_key *key = &model->keys[k];
        for (size_t v = 0; v < key->versions_count; v++) buf_release(key->versions[v].value);
        buf_release(key->key);
        free(key->versions);
        free(key->kept.all);
    }
    for (size_t i = 0; i < model->steps_count; i++) buf_release(model->steps[i].results);
    for (size_t i = 0; i < model->intents_count; i++) buf_release(model->intents[i].prepare);
    for (size_t i = 0; i < model->texts_count; i++) free(model->texts[i]);
    free(model->texts);
    free(model->lasting.exact_purges);
    free(model->intents);
    free(model->commits);
    free(model->keys);
    free(model->steps);
    free(model->records);
    free(model->leases);
    free(model->events);
    free(model->expiries);
    *model = (struct model){};
}

void *model_grow(void *array, size_t count, size_t *capacity, size_t item_bytes)
{
    if (count < *capacity) return array;
    *capacity = *capacity == 0 ? 2 : 2 * *capacity;
    array = realloc(array, *capacity * item_bytes);
    TL_ASSERT(array != NULL);
    return array;
}

const char *model_keep_text(struct model *model, struct bytes text)
{
    if (text.count == 0) return "";
    char *copy = calloc(1, text.count + 1);
    TL_ASSERT(copy != NULL);
    model->texts =
        model_grow(model->texts, model->texts_count, &model->texts_capacity, sizeof copy);
    return model->texts[model->texts_count++] = memcpy(copy, text.data, text.count);
}

static int compare_key(const void *wanted, const void *key)
{
    return bytes_compare(*(const struct bytes *)wanted,
                         buf_bytes(((const struct model_key *)key)->key));
}

struct model_key *model_key_of(const struct model *model, struct bytes key)
{
    if (model->keys_count == 0) return NULL;
    return bsearch(&key, model->keys, model->keys_count, sizeof *model->keys, compare_key);
}

/* Returns the model's record of a key, and inserts it in key order if it is new. */
static struct model_key *key_make(struct model *model, struct bytes key)
{
    struct model_key *found = model_key_of(model, key);
    if (found != NULL) return found;
    model->keys = realloc(model->keys, (model->keys_count + 1) * sizeof *model->keys);
    TL_ASSERT(model->keys != NULL);
    found = &model->keys[model->keys_count++];
    for (; found > model->keys && bytes_compare(buf_bytes(found[-1].key), key) > 0; found--) {
        found[0] = found[-1];
    }
    *found = (struct model_key){.key = buf_copy(key)};
    return found;
}

const struct model_version *model_find(const struct model *model, struct bytes key,
                                       raft_index index)
{
    const struct model_key *found = model_key_of(model, key);
    if (found == NULL) return NULL;
    for (size_t i = found->versions_count; i > 0; i--) {
        if (found->versions[i - 1].index <= index) return &found->versions[i - 1];
    }
    return NULL;
}

const struct model_step *model_step(const struct model *model, raft_index index)
{
    TL_ASSERT(index >= 1);
    TL_ASSERT(index <= model->steps_count);
    return &model->steps[index - 1];
}

static struct model_lease *lease_find(const struct model *model, uint64_t id, raft_index index)
{
    for (size_t i = model->leases_count; i > 0; i--) {
        struct model_lease *lease = &model->leases[i - 1];
        if (lease->id != id || lease->index > index) continue;
        return lease->end_index == 0 || index < lease->end_index ? lease : NULL;
    }
    return NULL;
}

const struct model_lease *model_find_lease(const struct model *model, uint64_t id, raft_index index)
{
    return lease_find(model, id, index);
}

size_t model_events_after(const struct model *model, uint64_t revision)
{
    size_t number = model->events_count;
    while (number > 0 && model->events[number - 1].revision > revision) number--;
    return number;
}

bool model_has_header(const struct model_version *version, const struct row_header *header)
{
    const struct row_header *own = &version->header;
    return header->revision == own->revision && header->create_revision == own->create_revision &&
           header->version == own->version && header->origin == own->origin &&
           header->time_us == own->time_us && header->value_bytes == own->value_bytes &&
           header->expiry.deadline_us == own->expiry.deadline_us &&
           header->expiry.lease == own->expiry.lease;
}

/* Returns what the key holds now, or NULL if it is absent. */
static const struct model_version *key_now(const struct model_key *key)
{
    if (key->versions_count == 0) return NULL;
    const struct model_version *version = &key->versions[key->versions_count - 1];
    return version->exists ? version : NULL;
}

static uint64_t deadline_after(const struct model *model, uint64_t ttl_s)
{
    uint64_t ttl_us = ttl_s * 1000000;
    return model->lease_time_us + ttl_us + ttl_us / 64;
}

/* Returns whether the command may use the lease that it names. If not, sets the error status. */
static bool lease_is_usable(const struct model *model, const struct command *command,
                            enum kv_status *out_status)
{
    const struct model_lease *lease = lease_find(model, command->lease, model->steps_count + 1);
    if (lease == NULL || lease->deadline_us == 0) {
        *out_status = KV_NO_LEASE;
        return false;
    }
    bool is_owner = lease->owner[0] == '\0' || bytes_equal(bytes_of(lease->owner), command->caller);
    for (size_t at = 0; at < command->partners.count; at += 1u + command->partners.data[at]) {
        const uint8_t *name = command->partners.data + at;
        is_owner |= bytes_equal(bytes_of(lease->owner), bytes_make(name + 1, name[0]));
    }
    if (!is_owner && !command->is_admin) *out_status = KV_NOT_OWNER;
    return is_owner || command->is_admin;
}

static bool condition_holds(struct change *change)
{
    const struct command *command = change->command;
    uint64_t present = change->old == NULL ? 0 : change->old->header.revision;
    bool holds = true;
    if (command->condition == CONDITION_REVISION) {
        holds = present != 0 && present == command->condition_revision;
    }
    if (command->condition == CONDITION_EXISTS) holds = present != 0;
    if (command->condition == CONDITION_ABSENT) holds = present == 0;
    if (!holds) change->result.status = KV_CONDITION_FAILED;
    return holds;
}

static void change_make(const struct model *model, struct change *change)
{
    change->result.revision = change->old == NULL ? 0 : change->old->header.revision;
    change->result.version = change->old == NULL ? 0 : change->old->header.version;
    if (!condition_holds(change)) return;
    change->content_type = change->command->content_type;
    if ((change->command->type != COMMAND_PUT || change->keeps_value) && change->old != NULL)
        change->content_type = bytes_of(change->old->content_type);
    switch (change->command->type) {
    case COMMAND_PUT:
        if ((change->keeps_value || change->keeps_expiry) && change->old == NULL) {
            change->result.status = KV_CONDITION_FAILED;
            return;
        }
        change->value = change->keeps_value ? buf_acquire(change->old->value)
                                            : buf_copy(change->command->value);
        change->is_change = true;
        break;
    case COMMAND_DELETE:
        change->is_change = change->old != NULL;
        change->result.status = change->old != NULL ? KV_DELETED : KV_NOT_FOUND;
        return;
    case COMMAND_APPEND:
        model_append(change);
        break;
    case COMMAND_LIST_APPEND:
        model_list_append(change);
        break;
    case COMMAND_INCR:
        model_increment(change);
        break;
    case COMMAND_TOUCH:
        change->result.status = KV_NOT_FOUND;
        if (change->old == NULL) return;
        change->value = buf_acquire(change->old->value);
        change->is_change = true;
        break;
    default:
        TL_ASSERT(false);
    }
    if (change->is_change) change->result.status = change->old == NULL ? KV_CREATED : KV_REPLACED;
    if (change->command->lease == 0) return;
    if (lease_is_usable(model, change->command, &change->result.status)) return;
    buf_release(TL_TAKE(&change->value));
    change->is_change = false;
    change->result.raw_number = 0;
}

/* Sets when a written key expires. Without a TTL or lease, a put makes the key permanent, and other
 * commands leave its expiry unchanged. */
static void set_expiry(const struct model *model, const struct change *change,
                       struct model_version *version)
{
    const struct command *command = change->command;
    version->header.expiry = (struct expiry){.lease = command->lease};
    if (command->ttl_s != 0) {
        version->header.expiry.deadline_us = deadline_after(model, command->ttl_s);
        version->ttl_index = version->index;
        version->ttl_s = command->ttl_s;
    } else if (change->keeps_expiry ||
               (command->lease == 0 && command->type != COMMAND_PUT && change->old != NULL)) {
        version->header.expiry = change->old->header.expiry;
        version->ttl_index = change->old->ttl_index;
        version->ttl_s = change->old->ttl_s;
    }
}

void model_set_key(struct model *model, struct bytes name, const struct model_version *version)
{
    struct model_key *key = key_make(model, name);
    model->rows_count = model->rows_count + version->exists - (key_now(key) != NULL);
    key->versions = model_grow(key->versions, key->versions_count, &key->versions_capacity,
                               sizeof *key->versions);
    key->versions[key->versions_count++] = *version;
}

static size_t version_bytes(const struct model_version *version)
{
    if (!version->exists) return 0;
    return ROW_HEADER_BYTES + strlen(version->content_type) + version->value->count;
}

static void add_event(struct model *model, const struct model_key *key, const struct change *change,
                      const struct model_version *version)
{
    struct model_event event = {.revision = model->revision,
                                .key = buf_bytes(key->key),
                                .row = *version,
                                .is_expired = change->is_expired,
                                .bytes_before = model->events_bytes};
    if (change->old != NULL) event.previous = *change->old;
    model->events_bytes += EVENT_HEAD_BYTES + event.key.count + version_bytes(&event.row) +
                           version_bytes(&event.previous);
    model->events = model_grow(model->events, model->events_count, &model->events_capacity,
                               sizeof *model->events);
    model->events[model->events_count++] = event;
}

/* Records a touch command, which changes only the key's expiry and produces no watch event. */
static void touch_keep(struct model *model, const struct change *change, raft_index index)
{
    struct model_version version = *change->old;
    version.index = index;
    version.value = change->value;
    set_expiry(model, change, &version);
    model_set_key(model, change->command->key, &version);
}

/* Records a change as the key's new version. */
static void change_keep(struct model *model, struct change *change, raft_index index,
                        uint64_t time_us, uint64_t revision)
{
    const struct command *command = change->command;
    model->revision = revision;
    struct model_version version = {.index = index, .value = change->value};
    version.content_type = model_keep_text(model, change->content_type);
    version.exists = change->value != NULL;
    version.header = (struct row_header){
        .time_us = time_us,
        .origin = command->origin,
        .create_revision = change->old == NULL ? revision : change->old->header.create_revision,
        .revision = revision,
        .version = change->old == NULL ? 1 : change->old->header.version + 1,
    };
    if (version.exists) version.header.value_bytes = change->value->count;
    if (version.exists) set_expiry(model, change, &version);
    change->result.revision = revision;
    change->result.version = version.exists ? version.header.version : 0;
    add_event(model, key_make(model, command->key), change, &version);
    model_set_key(model, command->key, &version);
}

static struct kv_result run_command(struct model *model, const struct command *command,
                                    raft_index index, uint64_t time_us)
{
    const struct model_version *old = model_find(model, command->key, index);
    struct change change = {.command = command};
    change.old = old != NULL && old->exists ? old : NULL;
    change_make(model, &change);
    if (!change.is_change) return change.result;
    if (command->type == COMMAND_TOUCH) {
        touch_keep(model, &change, index);
    } else {
        change_keep(model, &change, index, time_us, model->revision + 1);
    }
    return change.result;
}

/* ---- locks ---- */

static enum model_lock lock_of_txn(const struct txn *txn, struct bytes key);

static enum model_lock lock_of_op(const struct txn_op *op, struct bytes key)
{
    if (op->nested != NULL) return lock_of_txn(op->nested, key);
    if (command_row(op->type)->class == CMD_CLASS_VERSIONS) return MODEL_LOCK_NONE;
    bool is_used = op->type == COMMAND_DELETE_RANGE ? bytes_are_within(key, op->key, op->value)
                                                    : bytes_equal(key, op->key);
    if (!is_used) return MODEL_LOCK_NONE;
    bool is_read = op->type == COMMAND_GET || op->type == COMMAND_TOUCH;
    return is_read ? MODEL_LOCK_SHARED : MODEL_LOCK_EXCLUSIVE;
}

static enum model_lock lock_of_txn(const struct txn *txn, struct bytes key)
{
    enum model_lock lock = MODEL_LOCK_NONE;
    for (uint32_t i = 0; i < txn->conditions_count; i++) {
        const struct txn_condition *condition = &txn->conditions[i];
        if (condition->is_range ? bytes_are_within(key, condition->key, condition->end)
                                : bytes_equal(key, condition->key))
            lock = MODEL_LOCK_SHARED;
    }
    for (uint32_t branch = 0; branch < TXN_BRANCHES_COUNT; branch++) {
        for (uint32_t i = 0; i < txn->ops_count[branch]; i++) {
            enum model_lock needed = lock_of_op(&txn->ops[branch][i], key);
            if (needed > lock) lock = needed;
        }
    }
    return lock;
}

/* Returns the keys of a command as an operation. The caller destroys its nested transaction. */
static struct txn_op op_of_command(const struct command *command)
{
    return (struct txn_op){.type = command->type,
                           .key = command->key,
                           .value = command->value,
                           .nested = txn_of_command(command)};
}

enum model_lock model_lock_needed(const struct command *command, struct bytes key)
{
    const struct txn_op op = op_of_command(command);
    enum model_lock lock = lock_of_op(&op, key);
    txn_destroy(op.nested);
    return lock;
}

static struct command prepare_of(const struct model_attempt *intent)
{
    struct command prepare;
    enum tl_err err = command_decode(entry_payload(intent->prepare), &prepare);
    TL_ASSERT(err == TL_OK);
    return prepare;
}

/* Takes the locks of a PREPARE if `change` is 1, and releases them if it is -1. */
static void change_locks(struct model *model, const struct command *prepare, int change)
{
    struct txn *part = txn_of_command(prepare);
    for (size_t i = 0; i < model->keys_count; i++)
        model->keys[i].locks_count[lock_of_txn(part, buf_bytes(model->keys[i].key))] += change;
    model->parts_bytes += (size_t)change * attempt_step_of(prepare).part.count;
    txn_destroy(part);
}

static bool is_locked(const struct model_key *key)
{
    return key->locks_count[MODEL_LOCK_SHARED] + key->locks_count[MODEL_LOCK_EXCLUSIVE] > 0;
}

/* Returns whether a checkpoint in progress or a transaction's lock blocks the command. */
static bool is_blocked(const struct model *model, const struct command *command)
{
    enum command_type type = command->type;
    if (type == COMMAND_FINISH || type == COMMAND_RESOLVE || type == COMMAND_FORGET ||
        type == COMMAND_RELEASE || type == COMMAND_MARK || type == COMMAND_RENEW ||
        type == COMMAND_READ_ONLY) {
        return false;
    }
    bool has_conflict = model->hold_id != 0;
    const struct txn_op op = op_of_command(command);
    for (size_t i = 0; i < model->keys_count && model->intents_count > 0 && !has_conflict; i++) {
        const struct model_key *key = &model->keys[i];
        if (!is_locked(key)) continue;
        enum model_lock needed = lock_of_op(&op, buf_bytes(key->key));
        has_conflict = needed == MODEL_LOCK_EXCLUSIVE ||
                       (needed == MODEL_LOCK_SHARED && key->locks_count[MODEL_LOCK_EXCLUSIVE] > 0);
    }
    txn_destroy(op.nested);
    return has_conflict;
}

/* ---- range deletions, leases and expiry ---- */

/* The keys that one log entry deletes. */
struct deletion {
    raft_index index;
    uint64_t revision;
    uint64_t count;
    size_t bytes;
    bool is_trial; /* true if the keys are only counted */
    bool is_whole; /* true if the limits of a step do not apply */
    bool has_locked_key;
};

static struct deletion deletion_begin(const struct model *model)
{
    return (struct deletion){.index = model->steps_count + 1, .revision = model->revision + 1};
}

/* Deletes a key. Returns false instead if that would exceed a limit. */
static bool deletion_add(struct model *model, struct deletion *deletion,
                         const struct model_key *key, bool is_expired)
{
    size_t bytes = deletion->bytes + key_now(key)->value->count + key_excess_bytes(key->key->count);
    bool is_full = deletion->count == KV_DELETION_KEYS_MAX || bytes > KV_DELETION_BYTES_MAX;
    if (is_full && !deletion->is_whole) return false;
    deletion->count++;
    deletion->bytes = bytes;
    deletion->has_locked_key |= is_locked(key);
    if (deletion->is_trial) return true;

    const struct command command = {.type = COMMAND_DELETE, .key = buf_bytes(key->key)};
    struct change change = {.command = &command, .old = key_now(key), .is_expired = is_expired};
    change_keep(model, &change, deletion->index, 0, deletion->revision);
    return true;
}

static struct kv_result deletion_end(const struct model *model, const struct deletion *deletion)
{
    return (struct kv_result){
        .status = KV_DELETED, .revision = model->revision, .deleted_count = deletion->count};
}

static bool key_exists_in(const struct model_key *key, struct bytes start, struct bytes end)
{
    return key_now(key) != NULL && bytes_compare(buf_bytes(key->key), start) >= 0 &&
           (end.count == 0 || bytes_compare(buf_bytes(key->key), end) < 0);
}

/* Deletes the keys of a range, and returns the first key that remains, if any. */
static struct bytes deletion_add_range(struct model *model, struct deletion *deletion,
                                       struct bytes start, struct bytes end)
{
    for (size_t i = 0; i < model->keys_count; i++) {
        const struct model_key *key = &model->keys[i];
        if (key_exists_in(key, start, end) && !deletion_add(model, deletion, key, false))
            return buf_bytes(key->key);
    }
    return bytes_make(NULL, 0);
}

static struct kv_result run_delete_range(struct model *model, const struct command *command)
{
    struct deletion deletion = deletion_begin(model);
    deletion.is_whole = model_deletes_whole(model, command);
    if (command->extent >= DELETION_WHOLE && !deletion.is_whole)
        return (struct kv_result){.status = KV_TXN_TOO_LARGE, .revision = model->revision};
    struct bytes next = deletion_add_range(model, &deletion, command->key, command->value);
    struct kv_result result = deletion_end(model, &deletion);
    result.results = next;
    return result;
}

void model_set_lease(struct model *model, struct model_lease lease)
{
    lease.index = model->steps_count + 1;
    lease.end_index = 0;
    struct model_lease *old = lease_find(model, lease.id, lease.index);
    if (old != NULL) old->end_index = lease.index;
    model->leases = model_grow(model->leases, model->leases_count, &model->leases_capacity,
                               sizeof *model->leases);
    model->leases[model->leases_count++] = lease;
}

static void begin_lease(struct model *model, struct model_lease lease)
{
    lease.deadline_us = deadline_after(model, lease.ttl_s);
    model_set_lease(model, lease);
}

/* Deletes the keys of a lease, and then the lease. Returns false if some keys remain. */
static bool end_lease(struct model *model, struct deletion *deletion, struct model_lease lease)
{
    for (size_t i = 0; i < model->keys_count; i++) {
        const struct model_version *version = key_now(&model->keys[i]);
        if (version == NULL || version->header.expiry.lease != lease.id) continue;
        if (deletion_add(model, deletion, &model->keys[i], !lease.is_revoked)) continue;
        lease.deadline_us = 0;
        if (!deletion->is_trial) model_set_lease(model, lease);
        return false;
    }
    if (!deletion->is_trial)
        lease_find(model, lease.id, deletion->index)->end_index = deletion->index;
    return true;
}

static struct kv_result run_grant(struct model *model, const struct command *command)
{
    struct model_lease lease = {.ttl_s = command->ttl_s};
    lease.id = (1ull << 52) + model->entry_hash.low % (1ull << 51);
    if (command->tag_tablet != 0) {
        lease.id =
            (3ull << 51) + (command->tag_tablet << 46) + model->entry_hash.low % (1ull << 45);
    }
    if (command->lease != 0) lease.id = command->lease;
    for (; lease_find(model, lease.id, model->steps_count) != NULL; lease.id++) {
        if (command->lease != 0) return (struct kv_result){.status = KV_CONDITION_FAILED};
    }
    if (command->caller.count > 0) memcpy(lease.owner, command->caller.data, command->caller.count);
    begin_lease(model, lease);
    return (struct kv_result){.status = KV_CREATED, .lease_id = lease.id};
}

static struct kv_result run_renew_or_revoke(struct model *model, const struct command *command)
{
    struct kv_result result = {.status = KV_REPLACED};
    if (!lease_is_usable(model, command, &result.status)) return result;
    struct model_lease lease = *lease_find(model, command->lease, model->steps_count);
    if (command->type == COMMAND_REVOKE) {
        struct deletion deletion = deletion_begin(model), trial = {.is_trial = true};
        lease.is_revoked = true;
        (void)end_lease(model, &trial, lease);
        if (trial.has_locked_key) return (struct kv_result){.status = KV_LOCKED};
        (void)end_lease(model, &deletion, lease);
        return deletion_end(model, &deletion);
    }
    result.ttl_s = lease.ttl_s;
    begin_lease(model, lease);
    return result;
}

static struct kv_result run_renew_list(struct model *model, const struct command *command,
                                       struct model_step *step)
{
    step->results = buf_create(command->value.count);
    for (uint32_t i = 0; i < renew_count(command); i++) {
        struct command single = *command;
        single.lease = renew_lease(command, i);
        struct kv_result result = run_renew_or_revoke(model, &single);
        write_u64(step->results,
                  result.status == KV_NOT_OWNER ? (uint64_t)RENEW_NOT_OWNER : result.ttl_s);
    }
    return (struct kv_result){.status = KV_REPLACED, .results = buf_bytes(step->results)};
}

/* A summary of the expiry times of all current keys and leases. */
struct deadlines {
    uint64_t count;
    uint64_t leases_count;
    uint64_t first_us;
    /* The key or the lease that expires first. Keys precede leases with the same deadline. */
    const struct model_key *key;
    struct model_lease *lease;
};

static struct deadlines find_deadlines(const struct model *model, bool skips_locked)
{
    struct deadlines found = {.first_us = UINT64_MAX};
    for (size_t i = 0; i < model->keys_count; i++) {
        const struct model_version *version = key_now(&model->keys[i]);
        if (version == NULL || version->header.expiry.deadline_us == 0) continue;
        if (skips_locked && is_locked(&model->keys[i])) continue;
        found.count++;
        if (version->header.expiry.deadline_us >= found.first_us) continue;
        found.first_us = version->header.expiry.deadline_us;
        found.key = &model->keys[i];
    }
    for (size_t i = model->leases_first; i < model->leases_count; i++) {
        struct model_lease *lease = &model->leases[i];
        if (lease->end_index != 0 || (skips_locked && lease->skipped_index > model->steps_count))
            continue;
        found.count++;
        found.leases_count++;
        bool has_lower_id = found.lease != NULL && lease->id < found.lease->id;
        if (lease->deadline_us > found.first_us) continue;
        if (lease->deadline_us == found.first_us && !has_lower_id) continue;
        found.first_us = lease->deadline_us;
        found.key = NULL;
        found.lease = lease;
    }
    return found;
}

static void add_expiry(struct model *model, struct model_expiry expiry)
{
    TL_ASSERT(model->expiries_count < KV_DELETION_KEYS_MAX);
    model->expiries = model_grow(model->expiries, model->expiries_count, &model->expiries_capacity,
                                 sizeof *model->expiries);
    model->expiries[model->expiries_count++] = expiry;
}

/* Expires a lease, unless a key is locked. Only the first lease of a tick may lose just a part of
 * its keys. Returns whether the tick continues. */
static bool expire_lease(struct model *model, struct deletion *deletion, struct model_lease *lease)
{
    struct deletion trial = *deletion;
    trial.is_trial = true;
    bool is_whole = end_lease(model, &trial, *lease);
    if (trial.has_locked_key) {
        lease->skipped_index = deletion->index;
        return true;
    }
    if (!is_whole && deletion->count > 0) return false;
    add_expiry(model, (struct model_expiry){true, lease->index, lease->ttl_s});
    return end_lease(model, deletion, *lease);
}

static struct kv_result run_tick(struct model *model)
{
    struct deletion deletion = deletion_begin(model);
    for (uint32_t i = 0; i < KV_DELETION_KEYS_MAX; i++) {
        struct deadlines due = find_deadlines(model, true);
        if (due.first_us > model->lease_time_us) break;
        if (due.lease != NULL) {
            if (!expire_lease(model, &deletion, due.lease)) break;
        } else {
            const struct model_version version = *key_now(due.key);
            if (!deletion_add(model, &deletion, due.key, true)) break;
            add_expiry(model, (struct model_expiry){false, version.ttl_index, version.ttl_s});
        }
    }
    return (struct kv_result){.status = KV_DELETED, .deleted_count = deletion.count};
}

/* ---- transactions ---- */

/* Returns the key's version before log entry `index`, or NULL if the key was absent. */
static const struct model_version *find_before(const struct model *model, struct bytes key,
                                               raft_index index)
{
    const struct model_version *version = model_find(model, key, index - 1);
    return version != NULL && version->exists ? version : NULL;
}

/* What the conditions of a transaction have examined. */
struct compared {
    size_t ranges_count;
    size_t rows_count;
    size_t bytes;
};

/* Returns whether a key satisfies the condition. `version` is NULL for an absent key. */
static bool version_satisfies(const struct model_version *version,
                              const struct txn_condition *condition, struct compared *compared)
{
    const struct row_header header = version != NULL ? version->header : (struct row_header){};
    const uint64_t numbers[] = {[TXN_IF_REVISION] = header.revision,
                                [TXN_IF_VERSION] = header.version,
                                [TXN_IF_EXISTS] = version != NULL,
                                [TXN_IF_CREATE_REVISION] = header.create_revision,
                                [TXN_IF_LEASE] = header.expiry.lease};
    int64_t left = (int64_t)numbers[condition->type], right = (int64_t)condition->number;
    if (condition->type == TXN_IF_VALUE) {
        if (version == NULL) return false;
        if (condition->comparison != TXN_EQUAL || version->value->count == condition->value.count)
            compared->bytes += version->value->count;
        left = bytes_compare(buf_bytes(version->value), condition->value);
    }
    const bool outcomes[] = {[TXN_EQUAL] = left == right,
                             [TXN_GREATER] = (left > right),
                             [TXN_LESS] = (left < right),
                             [TXN_NOT_EQUAL] = left != right};
    return outcomes[condition->comparison];
}

static bool model_satisfies(const struct model *model, const struct txn_condition *condition,
                            raft_index index, struct compared *compared)
{
    if (!condition->is_range)
        return version_satisfies(find_before(model, condition->key, index), condition, compared);
    bool is_empty = true;
    compared->ranges_count++;
    for (size_t i = 0; i < model->keys_count; i++) {
        if (!key_exists_in(&model->keys[i], condition->key, condition->end)) continue;
        compared->rows_count++;
        if (!version_satisfies(key_now(&model->keys[i]), condition, compared)) return false;
        is_empty = false;
    }
    return !is_empty || version_satisfies(NULL, condition, compared);
}

/* The operations that a transaction executes, in order, with nested transactions expanded. */
struct path {
    struct compared compared;
    uint32_t count;
    const struct txn_op *ops[TXN_COMPOUND_LIST_MAX];
    enum txn_branch branches[TXN_COMPOUND_LIST_MAX]; /* "then" or "else", per nested transaction */
};

static enum txn_branch find_path(const struct model *model, const struct txn *txn, raft_index index,
                                 struct path *path)
{
    enum txn_branch branch = TXN_THEN;
    for (uint32_t i = 0; i < txn->conditions_count && branch == TXN_THEN; i++) {
        if (!model_satisfies(model, &txn->conditions[i], index, &path->compared)) branch = TXN_ELSE;
    }
    for (uint32_t i = 0; i < txn->ops_count[branch]; i++) {
        uint32_t at = path->count++;
        path->ops[at] = &txn->ops[branch][i];
        if (path->ops[at]->type == COMMAND_TXN)
            path->branches[at] = find_path(model, path->ops[at]->nested, index, path);
    }
    return branch;
}

/* Returns the change that one operation of a transaction makes to its key. The result points to
 * *single, which the caller initializes with a copy of the transaction's command. */
static struct change op_change(const struct model *model, const struct txn_op *op,
                               struct command *single, raft_index index)
{
    single->type = op->type;
    single->key = op->key;
    single->value = op->value;
    single->content_type = op->content_type;
    single->value_is_json = op->value_is_json;
    single->increment = op->increment;
    single->ttl_s = op->ttl_s;
    single->lease = op->lease;
    struct change change = {
        .command = single, .keeps_value = op->keeps_value, .keeps_expiry = op->keeps_expiry};
    change.old = find_before(model, single->key, index);
    if (single->type != COMMAND_GET) {
        change_make(model, &change);
        return change;
    }
    change.result.status = change.old != NULL ? KV_FOUND : KV_NOT_FOUND;
    change.result.revision = change.old != NULL ? change.old->header.revision : 0;
    change.result.version = change.old != NULL ? change.old->header.version : 0;
    return change;
}

static void encode_op_result(const struct change *change, struct buf **results)
{
    struct txn_result result = {
        .status = change->result.status,
        .revision = change->result.revision,
        .version = change->result.version,
        .raw_number = change->result.raw_number,
    };
    if (result.status == KV_FOUND) {
        result.value = buf_bytes(change->old->value);
        result.content_type = bytes_of(change->old->content_type);
    }
    size_t bytes = (*results)->count + txn_result_bytes(&result);
    if (bytes > (*results)->capacity) {
        struct buf *larger = buf_create(2 * bytes);
        write_bytes(larger, buf_bytes(*results));
        buf_release(*results);
        *results = larger;
    }
    txn_result_encode(&result, *results);
}

/* Counts the keys that a range deletion of the path is the first to delete. Returns the size of
 * their events, or more than TXN_EFFECT_BYTES_MAX if they exceed the limits of the deletion. */
static size_t try_range(struct model *model, const struct txn_op *op, struct deletion *trial)
{
    size_t bytes = 0;
    for (size_t i = 0; i < model->keys_count; i++) {
        struct model_key *key = &model->keys[i];
        if (key->tried_index == trial->index || !key_exists_in(key, op->key, op->value)) continue;
        key->tried_index = trial->index;
        if (!deletion_add(model, trial, key, false)) return TXN_EFFECT_BYTES_MAX + 1;
        bytes += EVENT_HEAD_BYTES + key->key->count;
    }
    return bytes;
}

/* Returns the status and position of a transaction's first failing operation, or KV_TXN. `bytes` is
 * what other tablets write and return. */
static struct kv_result try_path(struct model *model, struct command single,
                                 const struct path *path, raft_index index, size_t bytes)
{
    struct deletion trial = {.index = index, .is_trial = true};
    int64_t position = -1;
    for (uint32_t i = 0; i < path->count; i++) {
        const struct txn_op *op = path->ops[i];
        if (op->type == COMMAND_TXN) continue;
        position++;
        if (op->type == COMMAND_DELETE_RANGE) {
            bytes += try_range(model, op, &trial);
        } else {
            struct change change = op_change(model, op, &single, index);
            if (op->type != COMMAND_GET) bytes += key_excess_bytes(op->key.count);
            if (change.result.status == KV_FOUND) bytes += change.old->value->count;
            if (change.value != NULL) bytes += change.value->count;
            buf_release(change.value);
            if (change.result.status > KV_NOT_FOUND && change.result.status != KV_FOUND)
                return (struct kv_result){.status = change.result.status,
                                          .failed_position = position};
        }
        if (bytes > TXN_EFFECT_BYTES_MAX)
            return (struct kv_result){.status = KV_TXN_TOO_LARGE, .failed_position = position};
    }
    return (struct kv_result){.status = KV_TXN};
}

static void keep_path(struct model *model, struct command single, const struct path *path,
                      raft_index index, struct model_step *step)
{
    step->results = buf_create(0);
    uint64_t revision = model->revision + 1;
    for (uint32_t i = 0; i < path->count; i++) {
        const struct txn_op *op = path->ops[i];
        /* The raw number is copied to the txn_result, in which it is the branch. */
        struct change change = {.result = {.status = KV_TXN, .raw_number = path->branches[i]}};
        if (op->type == COMMAND_DELETE_RANGE) {
            struct deletion deletion = {.index = index, .revision = revision};
            deletion_add_range(model, &deletion, op->key, op->value);
            change.result =
                (struct kv_result){.status = KV_DELETED, .deleted_count = deletion.count};
        } else if (op->type != COMMAND_TXN) {
            change = op_change(model, op, &single, index);
            if (change.is_change) change_keep(model, &change, index, step->time_us, revision);
        }
        encode_op_result(&change, &step->results);
    }
}

static struct kv_result run_txn(struct model *model, const struct command *command,
                                raft_index index, struct model_step *step)
{
    static struct path path;
    struct txn *txn = txn_of_command(command);
    path.count = 0;
    path.compared = (struct compared){};
    enum txn_branch branch = find_path(model, txn, index, &path);
    struct kv_result result = try_path(model, *command, &path, index, 0);
    if (command->is_compound && (path.compared.ranges_count > TXN_COMPARED_RANGES_MAX ||
                                 path.compared.rows_count > TXN_COMPARED_ROWS_MAX ||
                                 path.compared.bytes > TXN_COMPARED_BYTES_MAX)) {
        result = (struct kv_result){.status = KV_TXN_TOO_LARGE,
                                    .failed_position = TXN_FAILED_IN_CONDITIONS};
        branch = TXN_THEN;
    }
    if (result.status == KV_TXN) {
        keep_path(model, *command, &path, index, step);
        result.results = buf_bytes(step->results);
    }
    result.flags = branch == TXN_ELSE ? KV_RESULT_ELSE : 0;
    result.revision = model->revision;
    txn_destroy(txn);
    return result;
}

/* ---- two-phase commits and checkpoints ---- */

static struct model_attempt *find_attempt(struct model_attempt *attempts, size_t count,
                                          struct attempt_id id)
{
    for (size_t i = 0; i < count; i++) {
        if (attempt_id_compare(attempts[i].id, id) == 0) return &attempts[i];
    }
    return NULL;
}

static struct path *path_of_branch(const struct txn *part, enum txn_branch branch)
{
    static struct path path;
    path.count = part->ops_count[branch];
    for (uint32_t i = 0; i < path.count; i++) path.ops[i] = &part->ops[branch][i];
    return &path;
}

/* Applies the PREPARE of a two-phase commit. The participant's vote is not modelled, because
 * serial.c checks the outcome. */
static struct kv_result run_prepare(struct model *model, const struct command *command)
{
    struct attempt_id id = attempt_step_of(command).id;
    if (model->intents_count == KV_INTENTS_MAX ||
        model->parts_bytes + attempt_step_of(command).part.count > KV_INTENTS_BYTES_MAX)
        return (struct kv_result){.status = KV_TOO_MANY_ATTEMPTS};
    bool is_refused = find_attempt(model->intents, model->intents_count, id) != NULL;
    struct txn *part = txn_of_command(command);
    for (uint32_t i = 0; i < part->conditions_count; i++) key_make(model, part->conditions[i].key);
    for (uint32_t branch = 0; branch < TXN_BRANCHES_COUNT; branch++) {
        for (uint32_t i = 0; i < part->ops_count[branch]; i++)
            key_make(model, part->ops[branch][i].key);
    }
    for (size_t i = 0; i < model->keys_count; i++) {
        const struct model_version *version = key_now(&model->keys[i]);
        if (version == NULL || !expiry_is_set(version->header.expiry) ||
            lock_of_txn(part, buf_bytes(model->keys[i].key)) == MODEL_LOCK_NONE)
            continue;
        struct expiry expiry = version->header.expiry;
        if (expiry.lease != 0)
            expiry.deadline_us = lease_find(model, expiry.lease, model->steps_count)->deadline_us;
        is_refused |= expiry.deadline_us <= model->lease_time_us;
    }
    txn_destroy(part);
    if (is_refused) return (struct kv_result){.status = KV_LOCKED};
    change_locks(model, command, 1);
    model->intents = model_grow(model->intents, model->intents_count, &model->intents_capacity,
                                sizeof *model->intents);
    model->intents[model->intents_count++] =
        (struct model_attempt){.id = id, .prepare = command_encode(command)};
    return (struct kv_result){.status = KV_PREPARED};
}

static struct kv_result run_finish(struct model *model, const struct command *command,
                                   raft_index index, struct model_step *step)
{
    const struct attempt_step finish = attempt_step_of(command);
    struct model_attempt *intent = find_attempt(model->intents, model->intents_count, finish.id);
    if (intent == NULL) return (struct kv_result){.status = KV_NOT_FOUND};
    const struct command prepare = prepare_of(intent);
    step->origin = prepare.origin;
    if (finish.outcome != ATTEMPT_ABORTED) {
        struct txn *part = txn_of_command(&prepare);
        const struct path *path = path_of_branch(part, (enum txn_branch)finish.outcome);
        if (try_path(model, prepare, path, index, 0).status == KV_TXN)
            keep_path(model, prepare, path, index, step);
        txn_destroy(part);
    }
    change_locks(model, &prepare, -1);
    buf_release(intent->prepare);
    *intent = model->intents[--model->intents_count];
    return (struct kv_result){.status = KV_DELETED};
}

static struct kv_result run_decide(struct model *model, const struct command *command,
                                   raft_index index, struct model_step *step)
{
    const struct attempt_step decide = attempt_step_of(command);
    if (decide.id.start_us < model->fence_us ||
        find_attempt(model->commits, model->commits_count, decide.id) != NULL) {
        return (struct kv_result){.status = KV_FENCED, .fence_us = model->fence_us};
    }
    if (model->commits_count == KV_COMMITS_MAX)
        return (struct kv_result){.status = KV_TOO_MANY_ATTEMPTS};
    struct txn *part = txn_of_command(command);
    enum txn_branch branch = decide.conditions_hold ? TXN_THEN : TXN_ELSE;
    for (uint32_t i = 0; i < part->conditions_count; i++) {
        if (!model_satisfies(model, &part->conditions[i], index, &(struct compared){}))
            branch = TXN_ELSE;
    }
    const struct verdict *verdict = &decide.verdicts[branch];
    const struct path *path = path_of_branch(part, branch);
    struct kv_result result = try_path(model, *command, path, index,
                                       verdict->status == KV_TXN ? verdict->effect_bytes : 0);
    if (result.status != KV_TXN)
        result.failed_position =
            verdict_position(verdict, part->ops_count[branch], (uint32_t)result.failed_position);
    if (verdict->status != KV_TXN &&
        (result.status == KV_TXN || verdict->position < result.failed_position))
        result =
            (struct kv_result){.status = verdict->status, .failed_position = verdict->position};
    if (result.status == KV_TXN) {
        keep_path(model, *command, path, index, step);
        result.results = buf_bytes(step->results);
    }
    txn_destroy(part);
    result.flags = branch == TXN_ELSE ? KV_RESULT_ELSE : 0;
    if (result.status != KV_TXN || verdict->writers == 0) return result;
    result.flags |= KV_RESULT_COMMITTED;
    model->commits = model_grow(model->commits, model->commits_count, &model->commits_capacity,
                                sizeof *model->commits);
    model->commits[model->commits_count++] =
        (struct model_attempt){.id = decide.id, .flags = result.flags};
    return result;
}

static struct kv_result run_resolve(struct model *model, const struct command *command)
{
    struct attempt_id id = attempt_step_of(command).id;
    const struct model_attempt *record = find_attempt(model->commits, model->commits_count, id);
    if (record != NULL) return (struct kv_result){.status = KV_TXN, .flags = record->flags};
    model->fence_us = TL_MAX(model->fence_us, id.start_us + 1);
    return (struct kv_result){.status = KV_FENCED, .fence_us = model->fence_us};
}

static struct kv_result run_forget(struct model *model, const struct command *command)
{
    size_t count = model->commits_count;
    for (size_t at = 0; at < command->value.count; at += ATTEMPT_ID_BYTES) {
        struct model_attempt *record = find_attempt(model->commits, model->commits_count,
                                                    attempt_id_get(command->value.data + at));
        if (record != NULL) *record = model->commits[--model->commits_count];
    }
    return (struct kv_result){.status = KV_DELETED, .deleted_count = count - model->commits_count};
}

static struct kv_result run_release(struct model *model, const struct command *command)
{
    bool is_held = model->hold_id == command->checkpoint_id;
    if (is_held) model->hold_id = 0;
    return (struct kv_result){.status = is_held ? KV_DELETED : KV_NOT_FOUND,
                              .intents_count = model->intents_count};
}

/* Returns the log index at which a transaction across tablets sees the key. */
static raft_index predicted_index(const struct model *models, raft_group home, struct bytes key)
{
    return models[tablet_of_key(key)].steps_count + (tablet_of_key(key) != home);
}

void model_predict(const struct model *models, raft_group home, const struct command *command,
                   struct model_prediction *out_prediction)
{
    struct txn *txn = txn_of_command(command);
    enum txn_branch branch = TXN_THEN;
    for (uint32_t i = 0; i < txn->conditions_count; i++) {
        struct bytes key = txn->conditions[i].key;
        if (!model_satisfies(&models[tablet_of_key(key)], &txn->conditions[i],
                             predicted_index(models, home, key), &(struct compared){})) {
            branch = TXN_ELSE;
        }
    }
    struct kv_result result = {.status = KV_TXN, .flags = branch == TXN_ELSE ? KV_RESULT_ELSE : 0};
    struct buf *results = buf_create(0);
    struct model_write *writes = out_prediction->writes;
    uint32_t count = 0;
    for (uint32_t i = 0; i < txn->ops_count[branch] && result.status == KV_TXN; i++) {
        const struct txn_op *op = &txn->ops[branch][i];
        struct command single = *command;
        struct change change = op_change(&models[tablet_of_key(op->key)], op, &single,
                                         predicted_index(models, home, op->key));
        if (change.is_change) {
            writes[count++] = (struct model_write){op->key, change.value, op->ttl_s};
            change.result.revision = 0;
            change.result.version = change.value != NULL ? change.result.version + 1 : 0;
        } else if (change.result.status != KV_NOT_FOUND && change.result.status != KV_FOUND) {
            result.status = change.result.status;
            result.failed_position = i;
            while (count > 0) buf_release(writes[--count].value);
            break;
        }
        encode_op_result(&change, &results);
    }
    out_prediction->result = result;
    out_prediction->results = results;
    out_prediction->may_write = txn_traits(txn).may_write;
    out_prediction->writes_count = count;
    txn_destroy(txn);
}

/* ---- applying a command of any type ---- */

struct kv_result model_run(struct model *model, const struct command *command, raft_index index,
                           struct model_step *step)
{
    switch (command->type) {
    case COMMAND_TXN:
        return run_txn(model, command, index, step);
    case COMMAND_DELETE_RANGE:
        return run_delete_range(model, command);
    case COMMAND_GRANT:
        return run_grant(model, command);
    case COMMAND_RENEW:
    case COMMAND_REVOKE:
        return command->lease == 0 ? run_renew_list(model, command, step)
                                   : run_renew_or_revoke(model, command);
    case COMMAND_LOCK:
    case COMMAND_UNLOCK:
        return model_run_lock(model, command, step);
    case COMMAND_LOAD:
    case COMMAND_SEAL:
        return model_restore(model, command, step->time_us);
    case COMMAND_TICK:
        return run_tick(model);
    case COMMAND_MARK:
        return model_run_mark(model, command);
    case COMMAND_COMPACT:
        return model_run_compact(model, command);
    case COMMAND_READ_ONLY:
        return model_run_read_only(model, command);
    case COMMAND_PREPARE:
        return run_prepare(model, command);
    case COMMAND_DECIDE:
        return run_decide(model, command, index, step);
    case COMMAND_FINISH:
        return run_finish(model, command, index, step);
    case COMMAND_RESOLVE:
        return run_resolve(model, command);
    case COMMAND_FORGET:
        return run_forget(model, command);
    case COMMAND_HOLD:
        model->hold_id = command->checkpoint_id;
        return (struct kv_result){.status = KV_CREATED, .intents_count = model->intents_count};
    case COMMAND_RELEASE:
        return run_release(model, command);
    case COMMAND_RULE:
    case COMMAND_SWEEP:
    case COMMAND_PURGE:
        return model_run_versions(model, command);
    default:
        return run_command(model, command, index, step->time_us);
    }
}

static enum tl_err step_command(struct model *model, const struct buf *entry,
                                struct model_step *step)
{
    struct command command;
    enum tl_err err = command_decode(entry_payload(entry), &command);
    if (err != TL_OK) return TL_ERR_CORRUPT;
    raft_index index = entry_index(entry);
    step->origin = command.origin;
    model->entry_hash = entry_hash(entry);
    model->lease_time_us = TL_MAX(model->lease_time_us, command.stamp_us);
    model_versions_begin(model, &command, step);
    if (is_blocked(model, &command)) {
        step->result.status = KV_LOCKED;
    } else if (command.has_idempotency_key) {
        step->result = model_run_keyed(model, &command, index, step);
    } else if (!model_is_refused(model, &command, &step->result)) {
        step->result = model_run(model, &command, index, step);
    }
    model_versions_end(model, &command, step);
    step->result.index = index;
    step->result.time_us = step->time_us;
    step->result.group_revision = model->revision;
    return TL_OK;
}

enum tl_err model_apply(struct model *model, const struct buf *entry)
{
    TL_ASSERT(entry_index(entry) == model->steps_count + 1);
    struct model_step step = {.type = entry_type_of(entry), .time_us = entry_time_us(entry)};
    if (step.type == ENTRY_GENESIS) model->revision = 1;
    if (entry_index(entry) == 1) model->formats = entry_formats(entry);
    model->expiries_count = 0;
    if (step.type == ENTRY_COMMAND) {
        enum tl_err err = step_command(model, entry, &step);
        if (err != TL_OK) return err;
    }
    while (model->leases_first < model->leases_count &&
           model->leases[model->leases_first].end_index != 0) {
        model->leases_first++;
    }
    struct deadlines deadlines = find_deadlines(model, false);
    step.deadlines_count = deadlines.count;
    step.leases_count = deadlines.leases_count;
    step.first_deadline_us = deadlines.first_us;
    step.lease_time_us = model->lease_time_us;
    step.intents_count = model->intents_count;
    step.commits_count = model->commits_count;
    step.fence_us = model->fence_us;
    step.hold_id = model->hold_id;
    step.is_read_only = model->is_read_only;
    step.message = model->message;
    step.clock_us = model->lasting.clock_us;
    step.versions_digest = model->lasting.digest;
    step.formats = model->formats;
    step.compacted_revision = model->compacted_revision;
    step.revision = model->revision;
    step.rows_count = model->rows_count;
    step.records_count = model->plain_count + model->sessions_count;
    model->steps =
        model_grow(model->steps, model->steps_count, &model->steps_capacity, sizeof *model->steps);
    model->steps[model->steps_count++] = step;
    return TL_OK;
}
