/* kv_deletion.c - deletes many keys in one revision: those of a range, of a lease, or of a tick.
 *
 * All rows are read before the first one is deleted, so no walk sees the changes of its own entry.
 */

#include "kv_internal.h"

#include <stdlib.h>

struct kv_deletion *kv_deletion_create(void)
{
    struct kv_deletion *deletion = malloc(sizeof *deletion);
    TL_ASSERT(deletion != NULL);
    deletion->count = 0;
    deletion->bytes = 0;
    return deletion;
}

enum tl_err kv_deletion_add(struct kv_apply *apply, struct kv_deletion *deletion, struct bytes key,
                            bool is_expired, bool *out_is_added)
{
    *out_is_added = false;
    if (deletion->count == KV_DELETION_KEYS_MAX) return TL_OK;
    struct kv_row old;
    enum tl_err err = kv_row_read(apply, key, &old);
    if (err != TL_OK) return err;
    if (!old.exists) return kv_apply_corrupt(apply, "the row of a deadline or lease is missing");

    size_t bytes = old.header.value_bytes + key_excess_bytes(key.count);
    if (deletion->bytes + bytes > KV_DELETION_BYTES_MAX) return TL_OK;
    deletion->bytes += bytes;
    deletion->rows[deletion->count++] = (struct kv_deleted){key, old, is_expired};
    *out_is_added = true;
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
    walk->err = kv_deletion_add(walk->apply, walk->deletion, key, range->is_expired, &is_added);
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

enum tl_err kv_delete_range(struct kv_apply *apply, const struct command *command,
                            struct kv_result *result)
{
    static const uint8_t kind = ENV_KEY_ROW;
    const struct kv_range range = {
        .prefix = bytes_make(&kind, 1), .start = command->key, .end = command->value};
    struct kv_deletion *deletion = kv_deletion_create();
    enum tl_err err = kv_deletion_add_range(apply, deletion, &range, &result->results);
    if (err == TL_OK) err = kv_deletion_execute(apply, deletion);
    apply->range_step = (struct kv_range_step){.is_executed = true,
                                               .is_last = result->results.count == 0,
                                               .end_hash = hash_checksum(range.end)};

    result->status = KV_DELETED;
    result->deleted_count = deletion->count;
    result->revision = apply->group.revision;
    free(deletion);
    return err;
}
