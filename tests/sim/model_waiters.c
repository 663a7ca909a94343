/* model_waiters.c - COMMAND_LOCK and COMMAND_UNLOCK in the reference model, as sequences of simpler
 * commands that share one revision. */

#include "model_internal.h"

#include <inttypes.h>
#include <stdio.h>

#include "trilith/wire/tablet.h"
#include "trilith/kv/waiters.h"

struct entry {
    struct bytes key;
    struct model_version row;
    bool is_managed;
};

struct queue {
    struct model *model;
    const struct command *command;
    struct model_step *step;
    uint64_t revision; /* the revision of all changes */
    char prefix[KEY_BYTES_MAX + 32];
    size_t prefix_bytes; /* 0 if there is no queue */
    uint64_t first_lease;
    struct model_version lock;
    struct entry own, first, previous;
    uint32_t managed_count;
};

static void name_queue(struct queue *queue)
{
    const struct bytes key = queue->command->key;
    bool has_shards = (queue->command->lock_flags & LOCK_HAS_SHARDS) != 0;
    uint64_t tablet = has_shards ? tablet_of_key(key) : 31;
    queue->first_lease = (3ull << 51) + (tablet << 46) + (1ull << 45);

    memcpy(queue->prefix, key.data, key.count);
    for (unsigned tag = 0; tag < 1000; tag++) {
        char *end = queue->prefix + key.count;
        int count = has_shards && !key_has_tag(key) ? snprintf(end, 32, "~waiter~{%u}", tag)
                                                    : snprintf(end, 32, "~waiter~");
        const struct bytes prefix = bytes_make(queue->prefix, key.count + (size_t)count);
        if (has_shards && !(key_has_tag(prefix) && tablet_of_key(prefix) == tablet)) continue;
        if (prefix.count <= KEY_BYTES_MAX - 20) queue->prefix_bytes = prefix.count;
        return;
    }
}

static struct bytes key_of(struct queue *queue, uint64_t lease)
{
    int count = snprintf(queue->prefix + queue->prefix_bytes, 32, "%" PRIu64, lease);
    return bytes_make(queue->prefix, queue->prefix_bytes + (size_t)count);
}

static struct model_version row_of(const struct queue *queue, struct bytes key)
{
    const struct model_version *row = model_find(queue->model, key, queue->model->steps_count);
    return row != NULL && row->exists ? *row : (struct model_version){};
}

static bool is_own(const struct queue *queue, const struct model_version *row)
{
    const struct bytes holder = queue->command->content_type;
    return row->exists && expiry_is_set(row->header.expiry) && holder.count > 0 &&
           bytes_equal(bytes_of(row->content_type), holder);
}

/* Returns the entry that a key of the model is, or one whose row does not exist. */
static struct entry entry_at(struct queue *queue, size_t i)
{
    struct entry entry = {.key = buf_bytes(queue->model->keys[i].key)};
    if (!bytes_have_prefix(entry.key, bytes_make(queue->prefix, queue->prefix_bytes))) return entry;
    const struct model_version row = row_of(queue, entry.key);
    uint64_t lease = row.header.expiry.lease;
    if (lease == 0 || !bytes_equal(entry.key, key_of(queue, lease))) return entry;

    entry.is_managed = lease == queue->first_lease + row.header.revision &&
                       row.value->count <= LOCK_VALUE_BYTES_MAX;
    if (entry.is_managed || bytes_compare(entry.key, key_of(queue, queue->first_lease)) < 0)
        entry.row = row;
    return entry;
}

static void read_queue(struct queue *queue)
{
    size_t keys_count = queue->prefix_bytes > 0 ? queue->model->keys_count : 0;
    for (size_t i = 0; i < keys_count; i++) {
        const struct entry entry = entry_at(queue, i);
        queue->managed_count += entry.is_managed;
        if (entry.is_managed && !queue->own.row.exists && is_own(queue, &entry.row))
            queue->own = entry;
    }
    uint64_t own_revision = queue->own.row.exists ? queue->own.row.header.revision : UINT64_MAX;
    for (size_t i = 0; i < keys_count; i++) {
        const struct entry entry = entry_at(queue, i);
        uint64_t revision = entry.row.header.revision;
        if (!entry.row.exists || revision == own_revision) continue;
        if (!queue->first.row.exists || revision < queue->first.row.header.revision)
            queue->first = entry;
        if (revision < own_revision && revision > queue->previous.row.header.revision)
            queue->previous = entry;
    }
}

static bool is_key_locked(const struct queue *queue, struct bytes name)
{
    const struct model_key *key = model_key_of(queue->model, name);
    return key != NULL &&
           key->locks_count[MODEL_LOCK_SHARED] + key->locks_count[MODEL_LOCK_EXCLUSIVE] > 0;
}

/* Runs a part of the command. */
static struct kv_result run(struct queue *queue, struct command part)
{
    struct model *model = queue->model;
    uint64_t revision = model->revision;
    model->revision = queue->revision - 1;
    part.is_admin = true;
    struct kv_result result = model_run(model, &part, model->steps_count + 1, queue->step);
    model->revision = TL_MAX(model->revision, revision);
    return result;
}

static void remove_entry(struct queue *queue, const struct entry *entry)
{
    struct model *model = queue->model;
    raft_index index = model->steps_count + 1;
    (void)run(queue, (struct command){.type = COMMAND_DELETE, .key = entry->key});

    struct model_lease lease = *model_find_lease(model, entry->row.header.expiry.lease, index);
    bool has_keys = false;
    for (size_t i = 0; i < model->keys_count; i++) {
        const struct model_version *row = model_find(model, buf_bytes(model->keys[i].key), index);
        has_keys |= row != NULL && row->exists && row->header.expiry.lease == lease.id;
    }
    lease.deadline_us = 0;
    lease.is_revoked = true;
    model_set_lease(model, lease);
    if (!has_keys) model->leases[model->leases_count - 1].end_index = index;
}

static bool hand_over(struct queue *queue)
{
    struct model *model = queue->model;
    const struct model_version *row = &queue->first.row;
    if (!queue->first.is_managed) return false;
    const struct model_lease lease =
        *model_find_lease(model, row->header.expiry.lease, model->steps_count);
    if (lease.deadline_us == 0) return false;

    remove_entry(queue, &queue->first);
    (void)run(queue, (struct command){.type = COMMAND_PUT,
                                      .key = queue->command->key,
                                      .value = buf_bytes(row->value),
                                      .content_type = bytes_of(row->content_type),
                                      .origin = row->header.origin,
                                      .ttl_s = lease.ttl_s});
    model->events[model->events_count - 1].author = model_keep_text(model, bytes_of(lease.owner));
    return true;
}

static enum waiter_place join(struct queue *queue)
{
    struct command part = *queue->command;
    part.lease = queue->first_lease + queue->revision;
    if (queue->prefix_bytes == 0 || queue->managed_count >= LOCK_WAITERS_MAX ||
        queue->revision >= 1ull << 45 || row_of(queue, key_of(queue, part.lease)).exists) {
        return PLACE_NONE;
    }

    part.type = COMMAND_GRANT;
    part.tag_tablet = 0;
    part.ttl_s = TL_MIN(part.ttl_s, 60);
    if (run(queue, part).status != KV_CREATED) return PLACE_NONE;
    part.type = COMMAND_PUT;
    part.key = key_of(queue, part.lease);
    part.ttl_s = 0;
    (void)run(queue, part);
    return PLACE_NEW;
}

static struct kv_result run_lock(struct queue *queue)
{
    const struct entry *own = &queue->own;
    bool is_renewal = queue->lock.exists && own->row.exists;
    if (queue->model->is_read_only && !queue->command->is_tentative && !is_renewal)
        return (struct kv_result){.status = KV_READ_ONLY, .results = queue->model->message};

    if (!own->row.exists && (queue->command->lock_flags & LOCK_NEEDS_PLACE) != 0) {
        return (struct kv_result){.status = KV_CONDITION_FAILED,
                                  .revision = queue->lock.header.revision};
    }
    if (!queue->lock.exists && !queue->previous.row.exists) {
        if (own->row.exists) remove_entry(queue, own);
        struct command put = *queue->command;
        put.type = COMMAND_PUT;
        struct kv_result result = run(queue, put);
        result.status = own->row.exists ? KV_REPLACED : KV_CREATED;
        return result;
    }

    struct kv_result result = {.status = KV_CONDITION_FAILED,
                               .revision = queue->lock.header.revision,
                               .lease_id = queue->previous.row.header.expiry.lease};
    if (!queue->lock.exists && hand_over(queue)) {
        result.revision = queue->revision;
        if (bytes_equal(queue->previous.key, queue->first.key)) result.lease_id = 0;
    }
    if (own->row.exists) {
        const struct command renew = {.type = COMMAND_RENEW, .lease = own->row.header.expiry.lease};
        if (run(queue, renew).status == KV_REPLACED) result.place = PLACE_KEPT;
    } else if ((queue->command->lock_flags & LOCK_MAY_WAIT) != 0) {
        result.place = join(queue);
    }
    return result;
}

static struct kv_result run_unlock(struct queue *queue, bool is_holder)
{
    if (!is_holder && !queue->own.row.exists) {
        return (struct kv_result){.status = KV_NOT_FOUND,
                                  .revision = queue->lock.header.revision,
                                  .version = queue->lock.header.version};
    }
    if (queue->own.row.exists) remove_entry(queue, &queue->own);
    bool is_free = is_holder || !queue->lock.exists;
    if (is_free && !hand_over(queue) && is_holder)
        (void)run(queue, (struct command){.type = COMMAND_DELETE, .key = queue->command->key});
    return (struct kv_result){.status = KV_DELETED, .revision = queue->revision};
}

struct kv_result model_run_lock(struct model *model, const struct command *command,
                                struct model_step *step)
{
    struct queue queue = {
        .model = model, .command = command, .step = step, .revision = model->revision + 1};
    queue.lock = row_of(&queue, command->key);
    bool is_holder = is_own(&queue, &queue.lock);
    if (command->condition == CONDITION_REVISION) {
        is_holder = queue.lock.exists && queue.lock.header.revision == command->condition_revision;
        if (!is_holder) {
            return (struct kv_result){.status = KV_CONDITION_FAILED,
                                      .revision = queue.lock.header.revision,
                                      .version = queue.lock.header.version};
        }
    }
    if (command->type == COMMAND_LOCK && is_holder) {
        return run(
            &queue,
            (struct command){.type = COMMAND_TOUCH, .key = command->key, .ttl_s = command->ttl_s});
    }

    name_queue(&queue);
    read_queue(&queue);
    if ((queue.prefix_bytes > 0 &&
         is_key_locked(&queue, key_of(&queue, queue.first_lease + queue.revision))) ||
        (queue.own.row.exists && is_key_locked(&queue, queue.own.key)) ||
        (queue.first.is_managed && is_key_locked(&queue, queue.first.key))) {
        return (struct kv_result){.status = KV_LOCKED};
    }
    return command->type == COMMAND_LOCK ? run_lock(&queue) : run_unlock(&queue, is_holder);
}
