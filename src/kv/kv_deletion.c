/* kv_deletion.c - deletes many keys in one revision: those of a range, of a lease, or of a tick.
 *
 * All rows are read before the first one is deleted, so no walk sees the changes of its own entry.
 */

#include "kv_internal.h"

#include "trilith/base/alloc.h"

static const struct {
    uint32_t keys_max;
    size_t bytes_max;
} limits[] = {
    [DELETION_STEP] = {KV_DELETION_KEYS_MAX, KV_DELETION_BYTES_MAX},
    [DELETION_WHOLE_OR_STEP] = {KV_WHOLE_KEYS_MAX, EVENT_REVISION_BYTES_MAX},
    [DELETION_WHOLE] = {KV_WHOLE_KEYS_MAX, EVENT_REVISION_BYTES_MAX},
    [DELETION_LARGE] = {KV_LARGE_KEYS_MAX, KV_LARGE_BYTES_MAX},
};

static struct kv_deletion *create(enum deletion_extent extent)
{
    struct kv_deletion *deletion =
        xmalloc(sizeof *deletion + limits[extent].keys_max * sizeof deletion->rows[0]);
    *deletion = (struct kv_deletion){.extent = extent};
    return deletion;
}

struct kv_deletion *kv_deletion_create(void)
{
    return create(DELETION_STEP);
}

/* Returns the size with which a row counts against the limit of the extent. */
static size_t counted_bytes(enum deletion_extent extent, struct bytes key, const struct kv_row *old)
{
    if (extent == DELETION_STEP) return old->header.value_bytes + key_excess_bytes(key.count);
    struct event event = {.key = key};
    if (extent != DELETION_LARGE) event.previous = old->row;
    return event_bytes(&event);
}

/* Adds a row to the deletion. Returns false instead if that would exceed a limit. No limit depends
 * on whether this replica keeps a history. */
static bool add_row(const struct kv_apply *apply, struct kv_deletion *deletion,
                    const struct kv_deleted *deleted)
{
    const struct event event = {.key = deleted->key, .previous = deleted->old.row};
    size_t bytes = deletion->bytes + counted_bytes(deletion->extent, deleted->key, &deleted->old);
    if (deletion->extent != DELETION_STEP)
        deletion->versioned_count += kv_rule_of(apply, deleted->key) != NULL;
    if (deletion->count == limits[deletion->extent].keys_max) return false;
    if (bytes > limits[deletion->extent].bytes_max) return false;
    if (deletion->versioned_count > KV_DELETION_KEYS_MAX) return false;

    deletion->bytes = bytes;
    deletion->events_bytes += event_bytes(&event);
    deletion->rows[deletion->count++] = *deleted;
    return true;
}

enum tl_err kv_deletion_add(struct kv_apply *apply, struct kv_deletion *deletion, struct bytes key,
                            bool is_expired, bool *out_is_added)
{
    *out_is_added = false;
    if (deletion->count == limits[deletion->extent].keys_max) return TL_OK;
    struct kv_deleted deleted = {.key = key, .is_expired = is_expired};
    enum tl_err err = kv_row_read(apply, key, &deleted.old);
    if (err != TL_OK) return err;
    if (!deleted.old.exists)
        return kv_apply_corrupt(apply, "the row of a deadline or lease is missing");

    *out_is_added = add_row(apply, deletion, &deleted);
    return TL_OK;
}

struct range_walk {
    struct kv_apply *apply;
    struct kv_deletion *deletion;
    const struct kv_range *range;
    struct bytes next;
    enum tl_err err;
};

static bool on_item(void *context, struct bytes env_key, struct bytes value)
{
    struct range_walk *walk = context;
    const struct kv_range *range = walk->range;
    if (!bytes_have_prefix(env_key, range->prefix)) return false;
    struct bytes key = bytes_skip(env_key, range->prefix.count);
    if (range->end.count > 0 && bytes_compare(key, range->end) >= 0) return false;
    /* Skip deleted items, and the lease's own item, which precedes its keys. */
    if (value.data == NULL || key.count == 0) return true;

    bool is_added;
    if (env_key.data[0] == ENV_KEY_ROW) {
        /* A second lookup of the row would cost more than the walk, above all for long keys. */
        struct kv_deleted deleted = {.key = key, .is_expired = range->is_expired};
        walk->err = kv_row_decode(walk->apply, env_key, &value, &deleted.old);
        is_added = walk->err == TL_OK && add_row(walk->apply, walk->deletion, &deleted);
    } else {
        walk->err = kv_deletion_add(walk->apply, walk->deletion, key, range->is_expired, &is_added);
    }
    if (!is_added) walk->next = key;
    return is_added;
}

enum tl_err kv_deletion_add_range(struct kv_apply *apply, struct kv_deletion *deletion,
                                  const struct kv_range *range, struct bytes *out_next)
{
    uint8_t start[ENV_KEY_BYTES_MAX];
    TL_ASSERT(range->prefix.count + range->start.count <= sizeof start);
    memcpy(start, range->prefix.data, range->prefix.count);
    if (range->start.count > 0) {
        memcpy(start + range->prefix.count, range->start.data, range->start.count);
    }

    struct range_walk walk = {.apply = apply, .deletion = deletion, .range = range};
    enum tl_err err = kv_table_walk(
        apply->table, bytes_make(start, range->prefix.count + range->start.count), on_item, &walk);
    *out_next = walk.next;
    return err != TL_OK ? err : walk.err;
}

enum tl_err kv_deletion_execute(struct kv_apply *apply, const struct kv_deletion *deletion)
{
    return kv_deletion_execute_part(apply, deletion, 0, deletion->count);
}

enum tl_err kv_deletion_execute_part(struct kv_apply *apply, const struct kv_deletion *deletion,
                                     uint32_t first, uint32_t count)
{
    TL_ASSERT(first + count <= deletion->count);
    enum tl_err err = TL_OK;
    for (uint32_t i = first; i < first + count && err == TL_OK; i++) {
        const struct kv_deleted *deleted = &deletion->rows[i];
        err = kv_row_remove(apply, deleted->key, &deleted->old, deleted->is_expired);
    }
    return err;
}

/* Replaces a step, which ends before *next, by the whole range if that is within the limits of
 * the extent. */
static enum tl_err try_whole(struct kv_apply *apply, const struct kv_range *range,
                             enum deletion_extent extent, struct kv_deletion **deletion,
                             struct bytes *next)
{
    struct kv_deletion *whole = create(extent);
    struct bytes rest;
    enum tl_err err = kv_deletion_add_range(apply, whole, range, &rest);
    if (err != TL_OK || rest.count > 0) {
        free(whole);
        return err;
    }
    free(*deletion);
    *deletion = whole;
    *next = rest;
    apply->keeps_previous = whole->events_bytes <= EVENT_REVISION_BYTES_MAX;
    return TL_OK;
}

enum tl_err kv_delete_range(struct kv_apply *apply, const struct command *command,
                            struct kv_result *result)
{
    static const uint8_t kind = ENV_KEY_ROW;
    const struct kv_range range = {
        .prefix = bytes_make(&kind, 1), .start = command->key, .end = command->value};

    /* Most ranges fit into a step, which needs far less memory. */
    struct kv_deletion *deletion = kv_deletion_create();
    struct bytes next;
    enum tl_err err = kv_deletion_add_range(apply, deletion, &range, &next);
    if (err == TL_OK && next.count > 0 && command->extent != DELETION_STEP)
        err = try_whole(apply, &range, command->extent, &deletion, &next);

    result->status = KV_TXN_TOO_LARGE;
    bool may_step = command->extent == DELETION_STEP || command->extent == DELETION_WHOLE_OR_STEP;
    if (err == TL_OK && (next.count == 0 || may_step)) {
        err = kv_deletion_execute(apply, deletion);
        apply->range_step = (struct kv_range_step){
            .is_executed = true, .is_last = next.count == 0, .end_hash = hash_checksum(range.end)};
        result->status = KV_DELETED;
        result->deleted_count = deletion->count;
        result->results = next;
    }
    result->revision = apply->group.revision;
    free(deletion);
    return err;
}
