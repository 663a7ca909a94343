/* raft_log.c - the newest entries of the log, in memory.
 *
 *     base.index        first            evictable          last
 *     | on disk only ... | cached ........| needed ..........|
 *
 * `base` is the newest entry that compaction has deleted; only its position and hash are kept.
 * The entries first ... last are in a ring buffer. Those after `evictable` must stay there: the
 * newest entry that is both committed and durable (unless it is `base`), because the next entry is
 * checked against its term and hash, and all later entries. Those up to `evictable` are only a
 * cache, which saves disk reads when entries are sent to peers or applied. The cache has a size
 * limit, so memory use does not grow when applying is slow.
 *
 * Invariants:
 * (1) the ring holds exactly the entries first ... last, at most RAFT_LOG_RING_ENTRIES; the log
 *     does not end before its base
 * (2) first - 1 <= evictable <= last, and evictable does not fall
 * (3) `bytes` is the size of all entries in the ring, `evictable_bytes` of those up to evictable
 * (4) indexes rise by one along the log, and terms do not fall
 */

#include "raft_internal.h"

#include "trilith/base/alloc.h"

static_assert((RAFT_LOG_RING_ENTRIES & (RAFT_LOG_RING_ENTRIES - 1)) == 0, "masked, not divided");
static_assert(RAFT_UNCOMMITTED_ENTRIES_MAX + RAFT_LOG_RESERVE_ENTRIES < RAFT_LOG_RING_ENTRIES,
              "a leader's tail fits");

static struct buf **slot(const struct raft_log *log, raft_index index)
{
    return &log->ring[index & (RAFT_LOG_RING_ENTRIES - 1)];
}

static void raft_log_check(const struct raft_log *log)
{
    /* (1) The entries in memory fit the ring, and the log does not end before its last compacted
     * entry. */
    TL_ASSERT(log->first <= log->last + 1);
    TL_ASSERT(log->last - log->first + 1 <= RAFT_LOG_RING_ENTRIES);
    TL_ASSERT(log->base.index <= log->last);
    /* (2) The entries that may be dropped from memory are a prefix of those in memory. */
    TL_ASSERT(log->evictable + 1 >= log->first);
    TL_ASSERT(log->evictable <= log->last);
    /* (3) The total size includes the entries that may be dropped from memory. */
    TL_ASSERT(log->evictable_bytes <= log->bytes);
}

void raft_log_init(struct raft_log *log, const struct raft_base *base, struct buf *const *entries,
                   uint32_t entries_count, raft_index last, uint64_t cache_bytes_max)
{
    TL_ASSERT(entries_count <= RAFT_LOG_RING_ENTRIES);
    TL_ASSERT(last >= base->index);
    TL_ASSERT(last - base->index >= entries_count);
    if (last > base->index) TL_ASSERT(entries_count > 0);

    *log = (struct raft_log){
        .base = *base,
        .first = last - entries_count + 1,
        .last = last,
        .evictable = last - entries_count,
        .cache_bytes_max = cache_bytes_max,
    };

    log->ring = xcalloc(RAFT_LOG_RING_ENTRIES, sizeof *log->ring);
    for (uint32_t i = 0; i < entries_count; i++) {
        TL_ASSERT(entry_index(entries[i]) == log->first + i); /* (4) indexes are consecutive */
        if (i > 0) TL_ASSERT(entry_term(entries[i]) >= entry_term(entries[i - 1]));
        *slot(log, log->first + i) = buf_acquire(entries[i]);
        log->bytes += entries[i]->count;
    }
    raft_log_check(log);
}

void raft_log_deinit(struct raft_log *log)
{
    for (raft_index i = log->first; i <= log->last; i++) buf_release(*slot(log, i));
    free(log->ring);
    log->ring = NULL;
}

struct buf *raft_log_entry(const struct raft_log *log, raft_index index)
{
    return index >= log->first && index <= log->last ? *slot(log, index) : NULL;
}

bool raft_log_has(const struct raft_log *log, raft_index index)
{
    return index == log->base.index || (index >= log->first && index <= log->last);
}

raft_term raft_log_term(const struct raft_log *log, raft_index index)
{
    TL_ASSERT(raft_log_has(log, index));
    const struct buf *entry = raft_log_entry(log, index);
    return entry != NULL ? entry_term(entry) : log->base.term;
}

struct hash128 raft_log_hash(const struct raft_log *log, raft_index index)
{
    TL_ASSERT(raft_log_has(log, index));
    const struct buf *entry = raft_log_entry(log, index);
    return entry != NULL ? entry_hash(entry) : log->base.hash;
}

uint64_t raft_log_last_time_us(const struct raft_log *log)
{
    TL_ASSERT(raft_log_has(log, log->last));
    const struct buf *entry = raft_log_entry(log, log->last);
    return entry != NULL ? entry_time_us(entry) : log->base.time_us;
}

raft_index raft_log_capacity(const struct raft_log *log)
{
    raft_index needed_count = log->last - log->evictable;
    raft_index limit = RAFT_LOG_RING_ENTRIES - RAFT_LOG_RESERVE_ENTRIES;
    return needed_count < limit ? limit - needed_count : 0;
}

static void evict_first(struct raft_log *log)
{
    TL_ASSERT(log->first <= log->evictable);
    struct buf *entry = TL_TAKE(slot(log, log->first));
    TL_ASSERT(log->evictable_bytes >= entry->count);
    log->evictable_bytes -= entry->count;
    log->bytes -= entry->count;
    buf_release(entry);
    log->first++;
}

static void drop_from(struct raft_log *log, raft_index from)
{
    TL_ASSERT(from >= log->first);
    for (raft_index i = from; i <= log->last; i++) {
        struct buf *entry = TL_TAKE(slot(log, i));
        /* (3) the total size includes every entry in memory. */
        TL_ASSERT(log->bytes >= entry->count);
        log->bytes -= entry->count;
        buf_release(entry);
    }
}

void raft_log_append(struct raft_log *log, struct buf *entry)
{
    raft_log_check(log);
    /* (4) Along the log, indexes are consecutive and terms never decrease. */
    TL_ASSERT(entry_index(entry) == log->last + 1);
    TL_ASSERT(entry_term(entry) >= raft_log_term(log, log->last));
    if (log->last - log->first + 1 == RAFT_LOG_RING_ENTRIES) {
        evict_first(log);
    }
    log->last++;
    log->bytes += entry->count;
    *slot(log, log->last) = entry;
    raft_log_check(log);
}

void raft_log_truncate(struct raft_log *log, raft_index from)
{
    raft_log_check(log);
    TL_ASSERT(from > log->evictable);
    TL_ASSERT(from > log->base.index);
    TL_ASSERT(from >= log->first);
    drop_from(log, from);
    log->last = from - 1;
    raft_log_check(log);
}

void raft_log_install(struct raft_log *log, const struct raft_base *base, bool keeps_suffix)
{
    raft_log_check(log);
    TL_ASSERT(base->index > log->base.index);
    log->base = *base;
    if (!keeps_suffix) {
        drop_from(log, log->first);
        log->first = base->index + 1;
        log->last = base->index;
        log->evictable = base->index;
        log->evictable_bytes = 0;
    }
    raft_log_check(log);
}

void raft_log_set_evictable(struct raft_log *log, raft_index index)
{
    TL_ASSERT(index <= log->last);
    for (; log->evictable < index; log->evictable++) {
        log->evictable_bytes += raft_log_entry(log, log->evictable + 1)->count;
    }
    while (log->evictable_bytes > log->cache_bytes_max) evict_first(log);
    raft_log_check(log);
}

void raft_log_shrink_cache(struct raft_log *log, raft_index last, uint64_t bytes)
{
    while (log->evictable_bytes > bytes && log->first <= last) evict_first(log);
    raft_log_check(log);
}
