/* entries.c - see entries.h. */

#include "entries.h"

#include "../common/report.h"
#include "../versions/indexes.h"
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

void sync_entries_clear(struct sync_entries *entries)
{
    for (uint32_t i = 0; i < entries->count; i++) {
        buf_release(entries->all[i].key);
        buf_release(entries->all[i].value);
        free(entries->all[i].content_type);
    }
    free(TL_TAKE(&entries->all));
    entries->count = 0;
}

struct buf *sync_key_of(struct bytes prefix, struct bytes name)
{
    struct buf *key = buf_create(prefix.count + name.count);
    write_bytes(key, prefix);
    write_bytes(key, name);
    return key;
}
