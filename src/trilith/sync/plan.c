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
    int load_code;                /* the exit code of the last load */
};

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
    if (entry->is_skipped) {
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
    const char *type = entry->content_type != NULL ? entry->content_type : old_type;
    bool has_new_type = old != NULL && strcmp(type, old_type) != 0;
    if (old != NULL && !has_new_type && bytes_equal(old->value, buf_bytes(entry->value))) {
        buf_release(TL_TAKE(&entry->value));
        merge->plan->unchanged_count++;
        return true;
    }

    const struct sync_change change = {.action = old != NULL ? SYNC_CHANGE : SYNC_ADD,
                                       .key = buf_acquire(entry->key),
                                       .value = TL_TAKE(&entry->value),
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

    if (item->is_expiring) {
        merge_skip_expiring(merge, buf_bytes(key));
        return true;
    }
    if (match != NULL) return merge_compare(merge, match, item);
    const struct sync_change deletion = {.action = SYNC_DELETE, .key = buf_acquire(key)};
    return merge_add_change(merge, deletion, item);
}

static void digest_item(struct hash128 *digest, const struct prefix_item *item)
{
    const struct bytes parts[] = {bytes_make(&item->revision, sizeof item->revision), item->name};
    if (!item->is_expiring && !prefix_is_marker(item->name))
        digest_add(digest, hash_parts(parts, TL_COUNT_OF(parts)));
}

static bool merge_item(struct merge *merge, const struct prefix_item *item)
{
    struct sync_plan *plan = merge->plan;
    struct buf *key = sync_key_of(bytes_of(plan->prefix), item->name);
    if (prefix_is_marker(item->name)) {
        plan->markers = array_grow(plan->markers, plan->markers_count, sizeof *plan->markers);
        plan->markers[plan->markers_count++] = (struct sync_marker){key, item->revision};
        return true;
    }

    digest_item(&plan->digest, item);
    bool is_ok = merge_key(merge, key, item);
    buf_release(key);
    return is_ok;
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

int sync_plan_make(const struct cli *cli, struct sync_entries *entries, struct sync_plan *out_plan)
{
    *out_plan = (struct sync_plan){.cli = cli, .prefix = entries->prefix};
    out_plan->marker = sync_key_of(bytes_of(entries->prefix), bytes_of(PREFIX_MARKER));
    struct merge merge = {.plan = out_plan, .entries = entries};
    [[gnu::cleanup(cursor_close)]] struct cursor cursor = prefix_open(cli, entries->prefix, NULL);
    bool is_ok = true;
    for (struct prefix_item item; is_ok && prefix_next(&cursor, &item);)
        is_ok = merge_item(&merge, &item);
    int code = is_ok ? prefix_report(&cursor) : TRILITH_ERROR;

    while (code == TRILITH_OK && merge.next < entries->count) {
        if (!merge_compare(&merge, &entries->all[merge.next++], NULL)) code = TRILITH_ERROR;
    }
    if (code == TRILITH_OK && !merge_check_expiring(&merge)) code = TRILITH_ERROR;
    strbuf_clear(&merge.expiring_names);
    return merge.load_code != TRILITH_OK ? merge.load_code : code;
}

void sync_plan_clear(struct sync_plan *plan)
{
    for (uint32_t i = 0; i < plan->changes_count; i++) {
        buf_release(plan->changes[i].key);
        buf_release(plan->changes[i].value);
        buf_release(plan->changes[i].old_value);
        free(plan->changes[i].content_type);
    }
    for (uint32_t i = 0; i < plan->markers_count; i++) buf_release(plan->markers[i].key);
    buf_release(plan->marker);
    free(plan->changes);
    free(plan->markers);
    *plan = (struct sync_plan){};
}

int sync_plan_verify(const struct sync_plan *plan)
{
    struct hash128 digest = {};
    [[gnu::cleanup(cursor_close)]] struct cursor cursor =
        prefix_open(plan->cli, plan->prefix, NULL);
    for (struct prefix_item item; prefix_next(&cursor, &item);) digest_item(&digest, &item);
    if (cursor.status != TRILITH_OK) return prefix_report(&cursor);
    return hash_equal(digest, plan->digest) ? TRILITH_OK : TRILITH_CONDITION_FAILED;
}

static int marker_compare(const void *key, const void *marker)
{
    return bytes_compare(*(const struct bytes *)key,
                         buf_bytes(((const struct sync_marker *)marker)->key));
}

uint64_t sync_plan_find_marker(const struct sync_plan *plan, struct bytes key)
{
    if (plan->markers_count == 0) return 0;
    const struct sync_marker *marker =
        bsearch(&key, plan->markers, plan->markers_count, sizeof *marker, marker_compare);
    return marker != NULL ? marker->revision : 0;
}
