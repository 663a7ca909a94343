/* plan.c - see plan.h. */

#include "plan.h"

#include <inttypes.h>

#include "../common/report.h"
#include "../keys/prefix.h"
#include "../versions/indexes.h"
#include "trilith/base/alloc.h"
#include "trilith/encoding/json.h"
#include "trilith/encoding/media_type.h"
#include "trilith/wire/row.h"

#define NAMED_KEYS_MAX 10u

struct merge {
    struct sync_plan *plan;
    struct sync_entries *entries;
    uint32_t next;        /* the index of the first entry that is not compared yet */
    size_t changed_bytes; /* the size of the keys and the new values of the changes */
    uint32_t expiring_count;
    struct strbuf expiring_names; /* a line for each of the first keys with a TTL or a lease */
    bool contests;
    bool has_new_owner; /* true if the marker of an inner prefix has changed the scope */
    int load_code;      /* the exit code of the last load */
};

struct hash128 sync_hash_value(struct bytes value, const char *content_type)
{
    const char *type =
        content_type != NULL && content_type[0] != '\0' ? content_type : SYNC_NO_TYPE;
    const struct bytes parts[] = {bytes_make(type, strlen(type) + 1), value};
    return hash_parts(parts, TL_COUNT_OF(parts));
}

/* Returns the position of a read that has ended. A tablet without any write has none. */
static struct position position_of_read(const struct cursor *cursor)
{
    struct position position;
    return position_parse(cursor->position, &position) ? position
                                                       : (struct position){.parts_count = 1};
}

/* ---- comparing ---- */

/* Checks a content type as the nodes do, so that a dry run finds the fault too. */
static bool check_content_type(const struct sync_change *change)
{
    if (change->content_type == NULL) return true;

    const struct bytes type = bytes_of(change->content_type);
    const struct key_text key = key_text_of(buf_bytes(change->key));
    if (type.count > CONTENT_TYPE_BYTES_MAX || !media_type_is_valid(type)) {
        return report_error("the content type of %s is not type/subtype with at most 255 bytes",
                            key.text);
    }
    return !media_type_is(type, "application/json") || json_is_valid(buf_bytes(change->value)) ||
           report_error("%s has the content type application/json, but its new value is not valid "
                        "JSON; correct the value, or delete the key first",
                        key.text);
}

/* Adds a change, and moves its parts to the plan. `old` is NULL for an addition. */
static bool merge_add_change(struct merge *merge, struct sync_change change,
                             const struct prefix_item *old)
{
    struct sync_plan *plan = merge->plan;
    if (old != NULL) {
        change.old_value = plan->cli->options->config.shows_values ? buf_copy(old->value) : NULL;
        change.old_bytes = old->value.count;
        change.old_revision = old->revision;
        change.old_hash = sync_hash_value(old->value, old->content_type);
    }
    plan->changes = array_grow(plan->changes, plan->changes_count, sizeof *plan->changes);
    plan->changes[plan->changes_count++] = change;
    plan->action_counts[change.action]++;

    merge->changed_bytes += change.key->count + (change.value != NULL ? change.value->count : 0);
    if (merge->changed_bytes > SYNC_BYTES_MAX)
        return report_error("more than 1 GiB differs; divide the source among several prefixes");
    return check_content_type(&change);
}

/* Compares an entry with the present key, which is NULL if the key is absent. */
static bool merge_compare(struct merge *merge, struct sync_entry *entry,
                          const struct prefix_item *old)
{
    if (entry->is_skipped || !sync_scope_has(merge->plan->scope, buf_bytes(entry->key))) {
        merge->plan->skipped_count++;
        return true;
    }
    if (old != NULL && old->revision == entry->revision) {
        merge->plan->unchanged_count++;
        return true;
    }

    if (entry->value == NULL) merge->load_code = merge->entries->load(merge->entries, entry);
    if (entry->value == NULL) return false;

    const char *old_type =
        old != NULL && old->content_type != NULL ? old->content_type : SYNC_NO_TYPE;
    bool loses_mode = merge->entries->has_modes && strcmp(old_type, PREFIX_EXECUTABLE_TYPE) == 0;
    const char *type = entry->content_type != NULL ? entry->content_type
                       : loses_mode                ? SYNC_NO_TYPE
                                                   : old_type;
    bool has_new_type = old != NULL && strcmp(type, old_type) != 0;
    if (old != NULL && !has_new_type && bytes_equal(old->value, buf_bytes(entry->value))) {
        if (merge->entries->load != NULL) buf_release(TL_TAKE(&entry->value));
        merge->plan->unchanged_count++;
        return true;
    }

    const struct sync_change change = {.action = old != NULL ? SYNC_CHANGE : SYNC_ADD,
                                       .key = buf_acquire(entry->key),
                                       .value = buf_acquire(entry->value),
                                       .content_type =
                                           strcmp(type, SYNC_NO_TYPE) != 0 ? xstrdup(type) : NULL,
                                       .has_new_type = has_new_type};
    return merge_add_change(merge, change, old);
}

static void merge_skip_expiring(struct merge *merge, struct bytes key)
{
    merge->plan->skipped_count++;
    if (++merge->expiring_count <= NAMED_KEYS_MAX)
        strbuf_printf(&merge->expiring_names, "\n  %s", key_text_of(key).text);
}

/* Handles the entries up to a present key, and then that key. */
static bool merge_key(struct merge *merge, struct buf *key, const struct prefix_item *item)
{
    struct sync_entry *match = NULL;
    while (match == NULL && merge->next < merge->entries->count) {
        struct sync_entry *entry = &merge->entries->all[merge->next];
        int order = bytes_compare(buf_bytes(entry->key), buf_bytes(key));
        if (order > 0) break;
        merge->next++;
        if (order == 0) match = entry;
        if (order < 0 && !merge_compare(merge, entry, NULL)) return false;
    }

    if (!sync_scope_has(merge->plan->scope, buf_bytes(key))) {
        merge->plan->skipped_count++;
        return true;
    }
    if (item->is_expiring) {
        merge_skip_expiring(merge, buf_bytes(key));
        return true;
    }
    release_digest_add(&merge->plan->digest, item->name, item->revision);
    if (match != NULL) return merge_compare(merge, match, item);
    const struct sync_change deletion = {.action = SYNC_DELETE, .key = buf_acquire(key)};
    return merge_add_change(merge, deletion, item);
}

static void merge_marker(struct merge *merge, struct buf *key, const struct prefix_item *item)
{
    struct sync_plan *plan = merge->plan;
    const bool is_unfinished = prefix_is_unfinished(item->name, item->value);
    if (!is_unfinished && item->name.count > strlen(PREFIX_MARKER)) {
        const struct bytes inner = bytes_make(key->data, key->count - strlen(PREFIX_MARKER));
        merge->has_new_owner |=
            sync_scope_find_owner(plan->scope, inner).count != inner.count &&
            sync_scope_add_owner(plan->scope, inner, merge->contests ? merge->entries : NULL);
    } else if (!sync_scope_is_foreign(plan->scope, buf_bytes(key))) {
        plan->is_unfinished |= is_unfinished;
        plan->has_older_marker |= !is_unfinished;
        plan->markers = array_grow(plan->markers, plan->markers_count, sizeof(struct buf *));
        plan->markers[plan->markers_count++] = buf_acquire(key);
    }
}

/* Compares all keys and entries, and returns an exit code. */
static int merge_all(struct merge *merge)
{
    struct sync_plan *plan = merge->plan;
    [[gnu::cleanup(cursor_close)]] struct cursor cursor =
        prefix_open(plan->cli, plan->prefix, NULL);
    bool is_ok = true;
    for (struct prefix_item item; is_ok && prefix_next(&cursor, &item);) {
        struct buf *key = sync_key_of(bytes_of(plan->prefix), item.name);
        if (prefix_is_marker(item.name)) {
            merge_marker(merge, key, &item);
        } else {
            is_ok = merge_key(merge, key, &item);
        }
        buf_release(key);
    }
    if (cursor.status != TRILITH_OK) return prefix_report(&cursor);
    plan->position = position_of_read(&cursor);

    while (is_ok && merge->next < merge->entries->count)
        is_ok = merge_compare(merge, &merge->entries->all[merge->next++], NULL);
    if (merge->load_code != TRILITH_OK) return merge->load_code;
    return is_ok ? TRILITH_OK : TRILITH_ERROR;
}

/* Names the keys with a TTL or a lease. Returns false unless the user lets the sync skip them. */
static bool merge_check_expiring(struct merge *merge)
{
    if (merge->expiring_count == 0) return true;
    if (merge->expiring_count > NAMED_KEYS_MAX) {
        strbuf_printf(&merge->expiring_names, "\n  and %" PRIu32 " more",
                      merge->expiring_count - NAMED_KEYS_MAX);
    }

    const char *names = (const char *)merge->expiring_names.data;
    if (!merge->plan->cli->options->versions.skips_expiring) {
        return report_error("nothing was changed, because these keys have a TTL or a lease, as "
                            "locks do; --skip-expiring leaves them as they are:%s",
                            names);
    }
    report_warning("leaving the keys that have a TTL or a lease as they are:%s", names);
    return true;
}

int sync_plan_make(const struct cli *cli, struct sync_scope *scope, struct sync_entries *entries,
                   bool contests, struct sync_plan *out_plan)
{
    for (uint32_t i = 0; contests && i < scope->releases.count; i++) {
        const char *inner = scope->releases.records[i].prefix;
        if (strcmp(inner, scope->prefix) != 0)
            (void)sync_scope_add_owner(scope, bytes_of(inner), entries);
    }

    /* A marker is found only after some keys of its folder, so the comparison then begins again. */
    for (;;) {
        *out_plan = (struct sync_plan){.cli = cli, .prefix = scope->prefix, .scope = scope};
        struct merge merge = {.plan = out_plan, .entries = entries, .contests = contests};
        int code = merge_all(&merge);
        bool is_last = code != TRILITH_OK || !merge.has_new_owner;
        if (is_last && code == TRILITH_OK && !merge_check_expiring(&merge)) code = TRILITH_ERROR;
        strbuf_clear(&merge.expiring_names);
        if (is_last) return code;
        sync_plan_clear(out_plan);
    }
}

void sync_plan_clear(struct sync_plan *plan)
{
    for (uint32_t i = 0; i < plan->changes_count; i++) {
        buf_release(plan->changes[i].key);
        buf_release(plan->changes[i].value);
        buf_release(plan->changes[i].old_value);
        free(plan->changes[i].content_type);
    }
    for (uint32_t i = 0; i < plan->markers_count; i++) buf_release(plan->markers[i]);
    free(plan->changes);
    free(plan->markers);
    *plan = (struct sync_plan){};
}

/* ---- verifying ---- */

static int change_compare(const void *key, const void *change)
{
    return bytes_compare(*(const struct bytes *)key,
                         buf_bytes(((const struct sync_change *)change)->key));
}

const struct sync_change *sync_plan_find(const struct sync_plan *plan, struct bytes key)
{
    if (plan->changes_count == 0) return NULL;
    return bsearch(&key, plan->changes, plan->changes_count, sizeof *plan->changes, change_compare);
}

static bool has_result(const struct sync_change *change, const struct prefix_item *item)
{
    return change->value != NULL &&
           hash_equal(sync_hash_value(buf_bytes(change->value), change->content_type),
                      sync_hash_value(item->value, item->content_type));
}

int sync_plan_verify(const struct sync_plan *plan, bool is_written, struct sync_state *out_state)
{
    /* This is the digest of the present keys with the changes undone. */
    struct hash128 before = {};
    uint32_t missing_count = 0;
    for (uint32_t i = 0; is_written && i < plan->changes_count; i++) {
        const struct sync_change *change = &plan->changes[i];
        const struct bytes name = bytes_skip(buf_bytes(change->key), strlen(plan->prefix));
        if (change->action != SYNC_ADD) release_digest_add(&before, name, change->old_revision);
        missing_count += change->action != SYNC_DELETE;
    }

    *out_state = (struct sync_state){};
    [[gnu::cleanup(cursor_close)]] struct cursor cursor =
        prefix_open(plan->cli, plan->prefix, NULL);
    cursor.retries_first = true;
    for (struct prefix_item item; prefix_next(&cursor, &item);) {
        /* The name points into the whole key. */
        const struct bytes key = bytes_make(item.name.data - strlen(plan->prefix),
                                            strlen(plan->prefix) + item.name.count);
        if (item.is_expiring || prefix_is_marker(item.name) || !sync_scope_has(plan->scope, key))
            continue;

        release_digest_add(&out_state->digest, item.name, item.revision);
        const struct sync_change *change = is_written ? sync_plan_find(plan, key) : NULL;
        if (change != NULL && has_result(change, &item)) {
            missing_count--;
        } else {
            release_digest_add(&before, item.name, item.revision);
        }
    }
    if (cursor.status != TRILITH_OK) return prefix_report(&cursor);
    out_state->position = position_of_read(&cursor);
    return missing_count == 0 && hash_equal(before, plan->digest) ? TRILITH_OK
                                                                  : TRILITH_CONDITION_FAILED;
}
