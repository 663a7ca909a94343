/* kv_waiters.c - takes and releases the locks of clients, and keeps their waiters in order.
 *
 * The content type of a lock's key names the holder. A *managed* entry is one that COMMAND_LOCK has
 * created. It has the content type and the value that the lock's key will get, so that the command
 * that frees the lock can hand it over. A client that has written its entry itself also takes the
 * lock itself, and the commands only let it go first.
 *
 * Mutual exclusion depends on the lock's key alone. The queue decides only who gets it next.
 *
 * Invariants:
 *   W1  the lease of a managed entry is waiters.first_lease plus the entry's revision, so the keys
 *       of these entries are in their order, and no later write can create an earlier entry
 *   W2  no managed entry of a lock has a revision below that of the lock's kv_queue_head
 *   W3  a command reads all that can refuse it before it changes anything
 */

#include "kv_internal.h"

#include "trilith/kv/waiters.h"

struct waiter {
    struct bytes key;  /* borrowed until kv_table_end() */
    struct kv_row row; /* does not exist if there is no such waiter */
    bool is_managed;
};

/* A lock and its queue, as they are before the command. */
struct survey {
    struct kv_apply *apply;
    const struct command *command;
    struct kv_row lock;
    struct waiters names;
    struct waiter own;      /* the entry of the command's client */
    struct waiter first;    /* the first of the other entries */
    struct waiter previous; /* the last entry before the client's own, or before a new entry */
    uint32_t managed_count; /* complete only if there is no own entry */

    /* The state of a walk. */
    bool wants_managed;
    uint32_t rows_count;
    uint64_t oldest_revision;
    enum tl_err err;
};

static uint64_t revision_of(const struct waiter *waiter)
{
    return waiter->row.header.revision;
}

/* Returns whether the row of a lock or an entry belongs to the command's client. */
static bool is_own(const struct command *command, const struct kv_row *row)
{
    return row->exists && command->content_type.count > 0 && expiry_is_set(row->header.expiry) &&
           bytes_equal(row_content_type(row->row, &row->header), command->content_type);
}

/* ---- reading the queue ---- */

static void add_waiter(struct survey *survey, const struct waiter *waiter)
{
    const struct waiter *own = &survey->own;
    if (!survey->first.row.exists || revision_of(waiter) < revision_of(&survey->first))
        survey->first = *waiter;
    if (revision_of(waiter) > revision_of(&survey->previous) &&
        (!own->row.exists || revision_of(waiter) < revision_of(own))) {
        survey->previous = *waiter;
    }
}

/* Adds a managed entry, and returns whether later ones matter. */
static bool add_managed(struct survey *survey, const struct waiter *waiter)
{
    survey->managed_count++;
    survey->oldest_revision = TL_MIN(survey->oldest_revision, revision_of(waiter));
    if (!survey->own.row.exists && is_own(survey->command, &waiter->row)) {
        survey->own = *waiter;
    } else {
        add_waiter(survey, waiter);
    }
    bool seeks_own = survey->command->content_type.count > 0 && !survey->own.row.exists;
    return seeks_own || !survey->first.row.exists;
}

static bool on_row(void *context, struct bytes env_key, struct bytes value)
{
    struct survey *survey = context;
    struct waiters *names = &survey->names;
    struct waiter waiter = {.key = bytes_skip(env_key, 1), .is_managed = survey->wants_managed};
    uint64_t end = names->first_lease + (survey->wants_managed ? WAITER_REVISIONS_COUNT : 0);
    if (env_key.data[0] != ENV_KEY_ROW || bytes_compare(waiter.key, waiters_key(names, end)) >= 0)
        return false;
    if (value.data == NULL) return true;

    survey->err = kv_row_decode(survey->apply, env_key, &value, &waiter.row);
    if (survey->err != TL_OK) return false;

    /* Other keys with the prefix do not end with the id of their own lease. */
    const struct row_header *header = &waiter.row.header;
    uint64_t lease = header->expiry.lease;
    bool is_entry = lease != 0 && bytes_equal(waiter.key, waiters_key(names, lease));
    if (!survey->wants_managed) {
        if (is_entry) add_waiter(survey, &waiter);
        return ++survey->rows_count < LOCK_WAITERS_MAX;
    }
    bool is_managed = is_entry && lease == names->first_lease + header->revision && /* W1 */
                      header->value_bytes <= LOCK_VALUE_BYTES_MAX;
    return !is_managed || add_managed(survey, &waiter);
}

static enum tl_err walk(struct survey *survey, struct bytes start, bool wants_managed)
{
    uint8_t space[ENV_KEY_BYTES_MAX];
    survey->wants_managed = wants_managed;
    enum tl_err err = kv_table_walk(survey->apply->table, env_key_make(ENV_KEY_ROW, start, space),
                                    on_row, survey);
    return err != TL_OK ? err : survey->err;
}

/* Reads the queue. Each hand-over leaves a deleted entry in the memtable, so the walk of the
 * managed entries begins where the last one has found the first of them. */
static enum tl_err read_queue(struct survey *survey)
{
    struct waiters *names = &survey->names;
    if (names->prefix_bytes == 0) return TL_OK;

    struct hash128 name = hash_bytes(waiters_key(names, names->first_lease));
    struct kv_queue_head *head = &survey->apply->queue_heads[name.low % KV_QUEUE_HEADS_COUNT];
    if (!hash_equal(head->name, name)) *head = (struct kv_queue_head){.name = name};

    survey->oldest_revision = TL_MIN(survey->apply->revision, WAITER_REVISIONS_COUNT);
    enum tl_err err = walk(survey, waiters_key(names, names->first_lease + head->revision), true);
    if (err != TL_OK) return err;
    head->revision = survey->oldest_revision; /* W2 */
    return walk(survey, waiters_prefix(names), false);
}

/* Returns whether a transaction across tablets has locked a key that the command may change. */
static bool is_blocked(struct survey *survey)
{
    if (survey->apply->group.intents_count == 0 || survey->names.prefix_bytes == 0) return false;
    const struct lock_set *locks = &survey->apply->attempts->locks;
    uint64_t lease = survey->names.first_lease + survey->apply->revision;
    return lock_set_has(locks, waiters_key(&survey->names, lease)) ||
           (survey->own.row.exists && lock_set_has(locks, survey->own.key)) ||
           (survey->first.is_managed && lock_set_has(locks, survey->first.key));
}

/* ---- changes ---- */

/* Writes a key as a put does. `put` has the key, the value and the content type. */
static enum tl_err write_key(struct kv_apply *apply, struct command put, const struct kv_row *old,
                             struct expiry expiry, struct kv_result *result)
{
    put.type = COMMAND_PUT;
    struct kv_value value;
    result->status = kv_value_put(&put, &(struct kv_present){.exists = old->exists}, &value);
    value.expiry = expiry;
    return kv_row_write(apply, &put, old, &value, result);
}

static struct expiry expiry_of_ttl(const struct kv_apply *apply, uint64_t ttl_s)
{
    return (struct expiry){.deadline_us = deadline_of_ttl(apply->group.lease_time_us, ttl_s)};
}

static enum tl_err remove_waiter(struct kv_apply *apply, const struct waiter *waiter)
{
    enum tl_err err = kv_row_remove(apply, waiter->key, &waiter->row, false);
    return err != TL_OK ? err : kv_lease_end(apply, waiter->row.header.expiry.lease);
}

/* Gives the lock to the first waiter, if its entry is managed and its lease has not ended. */
static enum tl_err maybe_hand_over(struct survey *survey, bool *out_is_done)
{
    struct kv_apply *apply = survey->apply;
    const struct waiter *first = &survey->first;
    *out_is_done = false;
    if (!first->is_managed) return TL_OK;

    struct kv_lease lease;
    enum tl_err err = kv_lease_read(apply, first->row.header.expiry.lease, &lease);
    if (err != TL_OK || lease.lease.deadline_us == 0) return err;
    struct command put = {.origin = first->row.header.origin,
                          .key = survey->command->key,
                          .content_type = row_content_type(first->row.row, &first->row.header)};
    err = kv_row_value(apply, &first->row, &put.value);
    if (err == TL_OK) err = remove_waiter(apply, first);
    if (err != TL_OK) return err;

    /* The lock's new version belongs to the waiter, and not to the client that has freed it. */
    *out_is_done = true;
    apply->author = lease.lease.owner;
    err = write_key(apply, put, &survey->lock, expiry_of_ttl(apply, lease.lease.ttl_s),
                    &(struct kv_result){});
    apply->author = survey->command->author;
    return err;
}

/* Creates an entry for the command's client, and sets its place. The client gets none if the queue
 * is full, or if someone has taken the entry's name. */
static enum tl_err join(struct survey *survey, struct kv_result *result)
{
    struct kv_apply *apply = survey->apply;
    if (survey->names.prefix_bytes == 0 || survey->managed_count >= LOCK_WAITERS_MAX ||
        apply->revision >= WAITER_REVISIONS_COUNT) {
        return TL_OK;
    }

    struct lease lease = {.id = survey->names.first_lease + apply->revision, /* W1 */
                          .ttl_s = TL_MIN(survey->command->ttl_s, WAITER_TTL_S_MAX),
                          .owner = survey->command->caller};
    struct command put = *survey->command;
    put.key = waiters_key(&survey->names, lease.id);
    struct kv_lease old_lease;
    struct kv_row old_row;
    enum tl_err err = kv_lease_read(apply, lease.id, &old_lease);
    if (err == TL_OK) err = kv_row_read(apply, put.key, &old_row);
    if (err != TL_OK || old_lease.exists || old_row.exists) return err;

    lease.deadline_us = expiry_of_ttl(apply, lease.ttl_s).deadline_us;
    kv_lease_write(apply, &old_lease, &lease);
    result->place = PLACE_NEW;
    return write_key(apply, put, &old_row, (struct expiry){.lease = lease.id},
                     &(struct kv_result){});
}

/* Renews the entry of the command's client, and sets its place. */
static enum tl_err stay(struct survey *survey, struct kv_result *result)
{
    struct kv_lease old;
    enum tl_err err = kv_lease_read(survey->apply, survey->own.row.header.expiry.lease, &old);
    if (err != TL_OK || old.lease.deadline_us == 0) return err;

    struct lease lease = old.lease;
    lease.deadline_us = expiry_of_ttl(survey->apply, lease.ttl_s).deadline_us;
    kv_lease_write(survey->apply, &old, &lease);
    result->place = PLACE_KEPT;
    return TL_OK;
}

/* ---- the commands ---- */

static enum tl_err do_lock(struct survey *survey, struct kv_result *result)
{
    struct kv_apply *apply = survey->apply;
    const struct command *command = survey->command;
    bool has_entry = survey->own.row.exists;
    enum tl_err err = TL_OK;

    bool is_renewal = survey->lock.exists && has_entry;
    if (apply->group.is_read_only && !command->is_tentative && !is_renewal) {
        kv_refuse_as_read_only(apply, result);
        return TL_OK;
    }

    result->status = KV_CONDITION_FAILED;
    result->place = PLACE_NONE;
    if (!has_entry && (command->lock_flags & LOCK_NEEDS_PLACE) != 0) return TL_OK;

    if (!survey->lock.exists && !survey->previous.row.exists) {
        if (has_entry) err = remove_waiter(apply, &survey->own);
        if (err != TL_OK) return err;
        err =
            write_key(apply, *command, &survey->lock, expiry_of_ttl(apply, command->ttl_s), result);
        if (has_entry) result->status = KV_REPLACED;
        return err;
    }

    /* A lock that has expired, or that a plain deletion has freed, is handed over by any waiter. */
    bool is_handed_over = false;
    if (!survey->lock.exists) err = maybe_hand_over(survey, &is_handed_over);
    if (err != TL_OK) return err;

    if (is_handed_over) result->revision = apply->revision;
    if (!is_handed_over || revision_of(&survey->previous) != revision_of(&survey->first))
        result->lease_id = survey->previous.row.header.expiry.lease;

    if (has_entry) return stay(survey, result);
    return (command->lock_flags & LOCK_MAY_WAIT) != 0 ? join(survey, result) : TL_OK;
}

static enum tl_err do_unlock(struct survey *survey, bool is_holder, struct kv_result *result)
{
    struct kv_apply *apply = survey->apply;
    bool has_entry = survey->own.row.exists;
    result->status = KV_NOT_FOUND;
    if (!is_holder && !has_entry) return TL_OK;

    result->status = KV_DELETED;
    result->revision = apply->revision;
    result->version = 0;
    enum tl_err err = has_entry ? remove_waiter(apply, &survey->own) : TL_OK;
    if (err != TL_OK || (survey->lock.exists && !is_holder)) return err;

    bool is_handed_over;
    err = maybe_hand_over(survey, &is_handed_over);
    if (err != TL_OK || is_handed_over || !is_holder) return err;
    return kv_row_remove(apply, survey->command->key, &survey->lock, false);
}

enum tl_err kv_waiters_do(struct kv_apply *apply, const struct command *command,
                          const struct kv_row *lock, struct kv_result *result)
{
    bool is_lock = command->type == COMMAND_LOCK;
    bool is_holder = command->condition == CONDITION_REVISION || is_own(command, lock);
    if (is_lock && is_holder) return kv_row_touch(apply, command, lock, result);

    struct survey survey = {.apply = apply, .command = command, .lock = *lock};
    waiters_init(&survey.names, command->key, (command->lock_flags & LOCK_HAS_SHARDS) != 0);
    enum tl_err err = read_queue(&survey);
    if (err != TL_OK) return err;
    if (is_blocked(&survey)) { /* W3 */
        result->status = KV_LOCKED;
        result->revision = result->version = 0;
        return TL_OK;
    }
    return is_lock ? do_lock(&survey, result) : do_unlock(&survey, is_holder, result);
}
