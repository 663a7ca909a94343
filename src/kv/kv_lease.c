/* kv_lease.c - deadlines of keys, leases, and the ticks that expire both.
 *
 * The state machine reads no clock. Its time is the group's lease_time_us, the highest timestamp in
 * any command so far. Only a COMMAND_TICK deletes expired keys and leases. It skips a key that
 * an intent has locked, and a whole lease that has such a key.
 *
 * Invariants, which table_sums.c checks:
 *   L1  each row with a deadline and each lease has exactly one deadline item
 *   L2  each row with a lease has exactly one item that attaches it to the lease
 * and, only in memory:
 *   L3  no deadline item has a time below first_deadline_us
 */

#include "kv_internal.h"

#include <stdlib.h>

#include "trilith/base/alloc.h"

/* The maximum number of deleted items that a tick skips in its search for the next deadline. */
#define SKIPPED_MAX 1024u

static const struct bytes no_key;

/* ---- index items ---- */

static void index_add(struct kv_apply *apply, struct bytes env_key)
{
    put_u64(kv_table_put(apply->table, apply->index, env_key, INDEX_ITEM_BYTES, 0),
            env_key_checksum(env_key));
    struct deadline deadline;
    if (!deadline_key_parse(env_key, &deadline)) return;
    apply->group.deadlines_count++;
    apply->first_deadline_us = TL_MIN(apply->first_deadline_us, deadline.time_us); /* L3 */
    apply->tick_deadline_us = TL_MIN(apply->tick_deadline_us, deadline.time_us);
}

/* Replaces one index item by another. An empty key stands for no item. */
static void index_replace(struct kv_apply *apply, struct bytes old_key, struct bytes new_key)
{
    if (bytes_equal(old_key, new_key)) return;
    apply->cost_bytes += KV_ROW_COST_BYTES;
    if (old_key.count > 0) {
        kv_table_delete(apply->table, apply->index, old_key);
        if (old_key.data[0] == ENV_KEY_DEADLINE) apply->group.deadlines_count--;
    }
    if (new_key.count > 0) index_add(apply, new_key);
}

void kv_expiry_change(struct kv_apply *apply, struct bytes key, struct expiry old,
                      struct expiry new)
{
    uint8_t old_buffer[ENV_KEY_BYTES_MAX];
    uint8_t new_buffer[ENV_KEY_BYTES_MAX];
    index_replace(apply, expiry_key_make(old, key, old_buffer),
                  expiry_key_make(new, key, new_buffer));
}

/* ---- the items of leases ---- */

enum tl_err kv_lease_read(struct kv_apply *apply, uint64_t id, struct kv_lease *out_old)
{
    uint8_t buffer[ENV_KEY_BYTES_MAX];
    struct bytes env_key = lease_key_make(id, no_key, buffer);
    *out_old = (struct kv_lease){.lease.id = id};
    apply->cost_bytes += KV_ROW_COST_BYTES;
    enum tl_err err = kv_table_get(apply->table, env_key, &out_old->value);
    if (err != TL_OK) return err == TL_ERR_NOT_FOUND ? TL_OK : err;
    if (lease_decode(env_key, out_old->value, &out_old->lease) != TL_OK) {
        return kv_apply_corrupt(apply, "a lease failed its check");
    }
    out_old->exists = true;
    return TL_OK;
}

static struct bytes deadline_key_of(const struct lease *lease, uint8_t buffer[ENV_KEY_BYTES_MAX])
{
    if (lease == NULL) return no_key;
    return deadline_key_make(&(struct deadline){.time_us = lease->deadline_us, .lease = lease->id},
                             buffer);
}

void kv_lease_write(struct kv_apply *apply, const struct kv_lease *old, const struct lease *lease)
{
    struct group_state *group = &apply->group;
    uint8_t key_buffer[ENV_KEY_BYTES_MAX];
    struct bytes env_key = lease_key_make(old->lease.id, no_key, key_buffer);

    if (old->exists) {
        digest_remove(&group->records_digest, record_element(env_key, old->value));
        group->leases_count--;
    }
    if (lease != NULL) {
        uint8_t buffer[LEASE_BYTES_MAX];
        struct bytes value = lease_encode(lease, buffer);
        memcpy(kv_table_put(apply->table, apply->index, env_key, value.count, old->value.count),
               value.data, value.count);
        digest_add(&group->records_digest, record_element(env_key, value));
        group->leases_count++;
    } else {
        kv_table_delete(apply->table, apply->index, env_key);
    }

    uint8_t old_buffer[ENV_KEY_BYTES_MAX];
    uint8_t new_buffer[ENV_KEY_BYTES_MAX];
    index_replace(apply, deadline_key_of(old->exists ? &old->lease : NULL, old_buffer),
                  deadline_key_of(lease, new_buffer));
}

/* Reads the command's lease. Sets *out_status only if the command may not use the lease. */
static enum tl_err use_lease(struct kv_apply *apply, const struct command *command,
                             struct kv_lease *out_old, enum kv_status *out_status)
{
    enum tl_err err = kv_lease_read(apply, command->lease, out_old);
    if (err != TL_OK) return err;
    if (!out_old->exists || out_old->lease.deadline_us == 0) {
        *out_status = KV_NO_LEASE;
    } else if (!command_may_use_lease(command, &out_old->lease)) {
        *out_status = KV_NOT_OWNER;
    }
    return TL_OK;
}

enum tl_err kv_expiry_choose(struct kv_apply *apply, const struct command *command,
                             const struct kv_row *old, struct expiry *out_expiry,
                             enum kv_status *out_status)
{
    *out_expiry = (struct expiry){.lease = command->lease};
    if (command->lease != 0) {
        struct kv_lease lease;
        return use_lease(apply, command, &lease, out_status);
    }
    if (command->ttl_s != 0) {
        out_expiry->deadline_us = deadline_of_ttl(apply->group.lease_time_us, command->ttl_s);
    } else if (command->type != COMMAND_PUT) {
        *out_expiry = old->header.expiry;
    }
    return TL_OK;
}

/* ---- the end of a lease ---- */

/* Adds the keys of the lease to the deletion. Sets *out_is_whole if all of them fit. */
static enum tl_err add_lease_keys(struct kv_apply *apply, struct kv_deletion *deletion, uint64_t id,
                                  bool is_expired, bool *out_is_whole)
{
    uint8_t buffer[ENV_KEY_BYTES_MAX];
    struct bytes prefix = lease_key_make(id, no_key, buffer);
    const struct kv_range range = {.prefix = prefix, .is_expired = is_expired};
    struct bytes next;
    enum tl_err err = kv_deletion_add_range(apply, deletion, &range, &next);
    *out_is_whole = next.count == 0;
    return err;
}

/* Returns whether a key of the deletion is locked, from the index `first` on. */
static bool has_locked_key(const struct kv_apply *apply, const struct kv_deletion *deletion,
                           uint32_t first)
{
    for (uint32_t i = first; i < deletion->count && apply->group.intents_count > 0; i++) {
        if (lock_set_has(&apply->attempts->locks, deletion->rows[i].key)) return true;
    }
    return false;
}

/* Deletes the lease if all of its keys are being deleted. Otherwise marks it as ended, so that
 * later ticks delete the remaining keys. */
static void end_lease(struct kv_apply *apply, const struct kv_lease *old, bool is_whole,
                      bool is_revoked)
{
    struct lease ended = old->lease;
    ended.deadline_us = 0;
    ended.is_revoked = is_revoked;
    kv_lease_write(apply, old, is_whole ? NULL : &ended);
}

struct key_search {
    struct bytes prefix;
    bool is_found;
};

static bool on_lease_item(void *context, struct bytes env_key, struct bytes value)
{
    struct key_search *search = context;
    if (!bytes_have_prefix(env_key, search->prefix)) return false;
    search->is_found = value.data != NULL && env_key.count > search->prefix.count;
    return !search->is_found;
}

enum tl_err kv_lease_end(struct kv_apply *apply, uint64_t id)
{
    struct kv_lease old;
    enum tl_err err = kv_lease_read(apply, id, &old);
    if (err != TL_OK) return err;
    if (!old.exists) return kv_apply_corrupt(apply, "the lease of a key is missing");

    uint8_t buffer[ENV_KEY_BYTES_MAX];
    struct key_search search = {.prefix = lease_key_make(id, no_key, buffer)};
    err = kv_table_walk(apply->table, search.prefix, on_lease_item, &search);
    if (err == TL_OK) end_lease(apply, &old, !search.is_found, true);
    return err;
}

/* ---- the commands of leases ---- */

/* Creates a lease. A generated id depends on the entry's hash, so that a client cannot mistake a
 * lease of an earlier cluster for a lease of this cluster. */
static enum tl_err grant(struct kv_apply *apply, const struct command *command,
                         struct kv_result *result)
{
    struct kv_lease old;
    uint64_t id = lease_id_make((uint32_t)command->tag_tablet, apply->group.chain_hash.low);
    if (command->lease != 0) id = command->lease;

    /* If a generated id is in use, the next one is tried. If the client has chosen the id, the
     * grant fails instead. */
    result->status = KV_CONDITION_FAILED;
    for (;; id++) {
        enum tl_err err = kv_lease_read(apply, id, &old);
        if (err != TL_OK) return err;
        if (!old.exists) break;
        if (command->lease != 0) return TL_OK;
    }

    const struct lease lease = {
        .id = id,
        .ttl_s = command->ttl_s,
        .deadline_us = deadline_of_ttl(apply->group.lease_time_us, command->ttl_s),
        .owner = command->caller,
    };
    kv_lease_write(apply, &old, &lease);
    result->status = KV_CREATED;
    result->lease_id = id;
    return TL_OK;
}

static void renew(struct kv_apply *apply, const struct kv_lease *old, struct kv_result *result)
{
    struct lease lease = old->lease;
    lease.deadline_us = deadline_of_ttl(apply->group.lease_time_us, lease.ttl_s);
    kv_lease_write(apply, old, &lease);
    result->ttl_s = lease.ttl_s;
}

/* Renews each lease of a list that exists and that the caller may use. */
static enum tl_err renew_list(struct kv_apply *apply, const struct command *command,
                              struct kv_result *result)
{
    struct buf *ttls = buf_create(command->value.count);
    kv_apply_set_results(apply, ttls, result);
    struct command single = *command;
    for (uint32_t i = 0; i < renew_count(command); i++) {
        single.lease = renew_lease(command, i);
        struct kv_lease old;
        struct kv_result renewed = {.status = KV_REPLACED};
        enum tl_err err = use_lease(apply, &single, &old, &renewed.status);
        if (err != TL_OK) return err;
        if (renewed.status == KV_REPLACED) renew(apply, &old, &renewed);
        write_u64(ttls, renewed.status == KV_NOT_OWNER ? (uint64_t)RENEW_NOT_OWNER : renewed.ttl_s);
    }
    result->results = buf_bytes(ttls);
    return TL_OK;
}

static enum tl_err revoke(struct kv_apply *apply, const struct kv_lease *old,
                          struct kv_result *result)
{
    struct kv_deletion *deletion = kv_deletion_create();
    bool is_whole;
    enum tl_err err = add_lease_keys(apply, deletion, old->lease.id, false, &is_whole);
    if (err == TL_OK && has_locked_key(apply, deletion, 0)) {
        result->status = KV_LOCKED;
        free(deletion);
        return TL_OK;
    }

    if (err == TL_OK) err = kv_deletion_execute(apply, deletion);
    if (err == TL_OK) end_lease(apply, old, is_whole, true);
    result->status = KV_DELETED;
    result->deleted_count = deletion->count;
    result->revision = apply->group.revision;
    free(deletion);
    return err;
}

enum tl_err kv_lease_do(struct kv_apply *apply, const struct command *command,
                        struct kv_result *result)
{
    if (command->type == COMMAND_GRANT) return grant(apply, command, result);
    struct kv_lease old;
    result->status = KV_REPLACED;
    if (command->lease == 0) return renew_list(apply, command, result);
    enum tl_err err = use_lease(apply, command, &old, &result->status);
    if (err != TL_OK || result->status != KV_REPLACED) return err;
    if (command->type == COMMAND_REVOKE) return revoke(apply, &old, result);
    renew(apply, &old, result);
    return TL_OK;
}

/* ---- ticks ---- */

struct tick {
    struct kv_apply *apply;
    uint64_t next_us;   /* a lower bound on the deadlines after those in `due` */
    uint64_t locked_us; /* the first deadline that was skipped because of a lock */
    uint32_t skipped_count;
    bool is_damaged;
    uint32_t due_count;
    struct deadline due[KV_DELETION_KEYS_MAX];
};

/* Collects the deadlines that are due. Replicas have different numbers of deleted items in memory,
 * so SKIPPED_MAX may end the search for the next future deadline, but never the search for due
 * deadlines. */
static bool on_deadline(void *context, struct bytes env_key, struct bytes value)
{
    struct tick *tick = context;
    struct deadline deadline;
    if (env_key.data[0] != ENV_KEY_DEADLINE) return false;
    bool is_deleted = value.data == NULL;
    tick->is_damaged = !deadline_key_parse(env_key, &deadline) ||
                       (!is_deleted && !env_key_is_valid(env_key, value));
    if (tick->is_damaged) return false;

    bool is_due = deadline.time_us <= tick->apply->group.lease_time_us;
    if (is_deleted && (is_due || ++tick->skipped_count < SKIPPED_MAX)) return true;

    /* A locked key stays. The keys of a lease are not known yet; expire_lease() checks their
     * locks. */
    if (is_due && deadline.lease == 0 &&
        lock_set_has(&tick->apply->attempts->locks, deadline.key)) {
        tick->locked_us = TL_MIN(tick->locked_us, deadline.time_us);
        return true;
    }

    if (!is_due || tick->due_count == KV_DELETION_KEYS_MAX) {
        tick->next_us = deadline.time_us;
        return false;
    }
    tick->due[tick->due_count++] = deadline;
    return true;
}

static enum tl_err find_due(struct kv_apply *apply, struct tick *tick)
{
    uint8_t start[1 + sizeof(uint64_t)] = {ENV_KEY_DEADLINE};
    put_u64_be(start + 1, apply->first_deadline_us); /* L3 */
    tick->apply = apply;
    tick->next_us = tick->locked_us = UINT64_MAX;
    enum tl_err err =
        kv_table_walk(apply->table, bytes_make(start, sizeof start), on_deadline, tick);
    return err == TL_OK && tick->is_damaged ? kv_apply_corrupt(apply, "a deadline failed its check")
                                            : err;
}

/* Expires a lease. Its keys are deleted in a single revision if they fit, even if that means
 * waiting for the next tick. */
static enum tl_err expire_lease(struct tick *tick, struct kv_deletion *deletion, uint64_t id,
                                bool *out_is_done)
{
    struct kv_apply *apply = tick->apply;
    struct kv_lease old;
    enum tl_err err = kv_lease_read(apply, id, &old);
    if (err != TL_OK) return err;
    if (!old.exists) return kv_apply_corrupt(apply, "the lease of a deadline is missing");

    uint32_t count_before = deletion->count;
    size_t bytes_before = deletion->bytes;
    err = add_lease_keys(apply, deletion, id, !old.lease.is_revoked, out_is_done);
    if (err != TL_OK) return err;

    if (has_locked_key(apply, deletion, count_before)) {
        /* Skip the whole lease, but let the tick continue with the later deadlines. */
        deletion->count = count_before;
        deletion->bytes = bytes_before;
        tick->locked_us = TL_MIN(tick->locked_us, old.lease.deadline_us);
        *out_is_done = true;
    } else if (!*out_is_done && count_before > 0) {
        /* The keys may fit into the next tick, which starts with an empty deletion. */
        deletion->count = count_before;
    } else {
        end_lease(apply, &old, *out_is_done, old.lease.is_revoked);
    }
    return TL_OK;
}

static enum tl_err expire_due(struct kv_apply *apply, struct tick *tick,
                              struct kv_deletion *deletion)
{
    apply->first_deadline_us = tick->next_us;
    for (uint32_t i = 0; i < tick->due_count; i++) {
        const struct deadline *deadline = &tick->due[i];
        bool is_done = false;
        enum tl_err err = deadline->lease != 0
                              ? expire_lease(tick, deletion, deadline->lease, &is_done)
                              : kv_deletion_add(apply, deletion, deadline->key, true, &is_done);
        if (err != TL_OK) return err;
        if (is_done) continue;
        apply->first_deadline_us = TL_MIN(apply->first_deadline_us, deadline->time_us); /* L3 */
        break;
    }

    /* A deadline that was skipped because of a lock does not make another tick due, but the next
     * search must still find it. */
    apply->tick_deadline_us = apply->first_deadline_us;
    apply->first_deadline_us = TL_MIN(apply->first_deadline_us, tick->locked_us); /* L3 */
    return kv_deletion_execute(apply, deletion);
}

enum tl_err kv_lease_tick(struct kv_apply *apply, struct kv_result *result)
{
    struct tick *tick = xcalloc(1, sizeof *tick);
    struct kv_deletion *deletion = kv_deletion_create();
    enum tl_err err = find_due(apply, tick);
    if (err == TL_OK) err = expire_due(apply, tick, deletion);
    result->status = KV_DELETED;
    result->deleted_count = deletion->count;
    free(deletion);
    free(tick);
    return err;
}
