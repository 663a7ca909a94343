/* entries.c - see entries.h. */

#include "entries.h"

#include "../common/report.h"
#include "../keys/prefix.h"
#include "../versions/indexes.h"
#include "../versions/releases.h"
#include "trilith/base/alloc.h"
#include "trilith/base/codec.h"
#include "trilith/wire/row.h"

bool sync_entries_add(struct sync_entries *entries, struct sync_entry entry)
{
    entries->all = array_grow(entries->all, entries->count, sizeof *entries->all);
    entries->all[entries->count++] = entry;
    entries->bytes += entry.key->count + (entry.value != NULL ? entry.value->count : 0);
    return (entries->count <= SYNC_KEYS_MAX && entries->bytes <= SYNC_BYTES_MAX) ||
           report_error("the source has more than 1,000,000 keys or 1 GiB; divide it among "
                        "several prefixes");
}

static int entry_compare(const void *left, const void *right)
{
    const struct sync_entry *a = left, *b = right;
    return bytes_compare(buf_bytes(a->key), buf_bytes(b->key));
}

bool sync_entries_sort(struct sync_entries *entries)
{
    if (entries->count > 0)
        qsort(entries->all, entries->count, sizeof *entries->all, entry_compare);

    for (uint32_t i = 0; i < entries->count; i++) {
        const struct bytes key = buf_bytes(entries->all[i].key);
        if (key.count > KEY_BYTES_MAX)
            return report_error("the key %s is longer than 4096 bytes", key_text_of(key).text);
        if (i > 0 && bytes_equal(key, buf_bytes(entries->all[i - 1].key)))
            return report_error("the source has the key %s more than once", key_text_of(key).text);
    }
    return true;
}

/* Returns the first entry whose key is not below this one, or NULL. */
static const struct sync_entry *find_from(const struct sync_entries *entries, struct bytes key)
{
    uint32_t low = 0, high = entries->count;
    while (low < high) {
        uint32_t middle = low + (high - low) / 2;
        if (bytes_compare(buf_bytes(entries->all[middle].key), key) < 0) {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    return low < entries->count ? &entries->all[low] : NULL;
}

bool sync_entries_have_prefix(const struct sync_entries *entries, struct bytes prefix)
{
    const struct sync_entry *entry = find_from(entries, prefix);
    return entry != NULL && bytes_have_prefix(buf_bytes(entry->key), prefix);
}

/* Returns why a mirror cannot write an entry, or NULL. */
static const char *find_obstacle(const struct sync_entries *entries, const struct sync_entry *entry)
{
    const struct prefix_item item = {
        .name = bytes_skip(buf_bytes(entry->key), strlen(entries->prefix)),
        .value = entry->value != NULL ? buf_bytes(entry->value) : bytes_of("")};
    if (entry->is_skipped || prefix_is_folder(&item) ||
        release_excludes(entries->exclusions, item.name))
        return NULL;
    const char *obstacle = prefix_check_path(item.name);
    if (obstacle != NULL) return obstacle;

    struct buf *folder = sync_key_of(buf_bytes(entry->key), bytes_of("/"));
    bool is_folder = sync_entries_have_prefix(entries, buf_bytes(folder));
    buf_release(folder);
    return is_folder ? "it is also the folder of other keys" : NULL;
}

bool sync_entries_check_paths(const struct sync_entries *entries)
{
    for (uint32_t i = 0; i < entries->count; i++) {
        const char *obstacle = find_obstacle(entries, &entries->all[i]);
        if (obstacle == NULL) continue;
        return report_error(
            "no mirror could write the key %s as a file, because %s; rename it, or add --any-names",
            key_text_of(buf_bytes(entries->all[i].key)).text, obstacle);
    }
    return true;
}

void sync_entries_clear(struct sync_entries *entries)
{
    for (uint32_t i = 0; i < entries->count; i++) {
        buf_release(entries->all[i].key);
        buf_release(entries->all[i].value);
        free(entries->all[i].content_type);
    }
    free(TL_TAKE(&entries->all));
    entries->count = 0;
    json_decref(TL_TAKE(&entries->ignored));
    strbuf_clear(&entries->origin.author);
    strbuf_clear(&entries->origin.message);
}

struct buf *sync_key_of(struct bytes prefix, struct bytes name)
{
    struct buf *key = buf_create(prefix.count + name.count);
    write_bytes(key, prefix);
    write_bytes(key, name);
    return key;
}
