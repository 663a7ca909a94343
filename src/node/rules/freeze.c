/* freeze.c - decides when a group's active memtable is frozen. */

#include "freeze.h"

/* A flush may write at most 1/FLUSH_SPACE_SHARE of the free disk space, because LMDB is
 * copy-on-write: it frees the old pages only after it has written all new ones. When the disk is
 * nearly full, the memtable size limits are also divided by LOW_SPACE_MEMTABLE_SHARE. */
#define FLUSH_SPACE_SHARE 4u
#define FLUSH_SPACE_MIN (64u * 1024u * 1024u)
#define LOW_SPACE_MEMTABLE_SHARE 8u
#define LOW_SPACE_LOG_BYTES (16u * 1024u * 1024u) /* the entries of all active memtables then */
#define SMALL_MEMTABLE_SHARE 2u /* a small memtable may have 1/2 of the memory of its flush */
#define IDLE_MEMTABLE_SHARE 64u /* a memtable below 1/64 of the maximum size counts as idle */
/* The factor by which a memtable's maximum age is multiplied while its replica is being removed
 * from this node. The LMDB table will be deleted, so flushing to it would only take disk bandwidth
 * from snapshot transfers. The age is still bounded, because the removal may never finish. */
#define LEAVING_AGE_FACTOR 12u
/* The factor by which a memtable's maximum age is multiplied on a busy node. Fewer, larger flushes
 * write less, because more of the changed rows share an LMDB page. A node is busy if it appends
 * BUSY_BYTES to its log within 1/BUSY_AGE_SHARE of the normal maximum age. */
#define BUSY_AGE_FACTOR 6u
#define BUSY_BYTES (512u * 1024u)
#define BUSY_AGE_SHARE 5u
/* The factors for a memtable that has only renewals and ticks (a minute), or only ticks that have
 * changed nothing (an hour). These entries never end, and a restart replays them quickly. */
#define RENEWALS_AGE_FACTOR 12u
#define TICKS_AGE_FACTOR 720u

/* ---- size ---- */

/* Returns the maximum number of LMDB pages that one flush of the group may write. Each group's LMDB
 * table keeps the page buffers of its flushes while it is busy. To bound their total memory, the
 * node's limit is divided equally among all data groups, including the idle ones. */
static uint64_t flush_pages_max(const struct memtable_limits *limits, uint64_t flush_bytes,
                                uint32_t permille)
{
    uint64_t space_bytes =
        TL_MAX(limits->free_bytes / FLUSH_SPACE_SHARE, TL_MIN(limits->free_bytes, FLUSH_SPACE_MIN));
    uint64_t bytes = TL_MIN(flush_bytes, space_bytes) / TL_MAX(limits->groups_count, 1u);
    if (limits->is_low_on_space) bytes /= LOW_SPACE_MEMTABLE_SHARE;
    return bytes / 1000 * permille / MEMTABLE_PAGE_BYTES;
}

/* Returns the larger of `fill` and the used thousandths of a limit. */
static uint64_t raise_fill(uint64_t fill, uint64_t used, uint64_t limit)
{
    return TL_MAX(fill, used * 1000 / TL_MAX(limit, 1u));
}

uint64_t freeze_fill(const struct memtable_facts *facts, const struct memtable_limits *limits,
                     struct memtable_size size)
{
    TL_ASSERT(facts->permille > 0);

    /* The memtables of a damaged table are never flushed, so only the limits on memory apply. */
    uint64_t fill = 0;
    uint64_t permille =
        (facts->is_damaged ? 1000 : facts->permille) / TL_MAX(limits->busy_groups_count, 1u);
    if (!facts->is_damaged && limits->is_low_on_space) {
        permille /= LOW_SPACE_MEMTABLE_SHARE;
        /* The log cannot delete entries before their flush, even if they have changed nothing. */
        fill =
            raise_fill(fill, facts->entries_bytes * limits->groups_count, LOW_SPACE_LOG_BYTES + 1);
    }
    if (!facts->is_damaged)
        fill = raise_fill(fill, facts->pages,
                          flush_pages_max(limits, size.flush_bytes, facts->permille) + 1);
    fill = raise_fill(fill, facts->bytes, size.bytes / limits->divisor * permille / 1000);

    uint64_t rows_max = size.bytes / (MEMTABLE_BYTES_MAX / MEMTABLE_ROWS_MAX) * permille;
    if (limits->rows_max != 0) rows_max = TL_MIN(rows_max, limits->rows_max * facts->permille);
    return raise_fill(fill, facts->keys_count, rows_max / 1000);
}

struct memtable_size freeze_small_size(const struct memtable_limits *limits)
{
    uint64_t flush_bytes = TL_MIN(limits->small_flush_bytes, limits->full.flush_bytes);
    uint64_t bytes = TL_MAX(flush_bytes / SMALL_MEMTABLE_SHARE, MEMTABLE_BYTES_MAX);
    return (struct memtable_size){TL_MIN(bytes, limits->full.bytes), flush_bytes};
}

enum freeze_reason freeze_decide_size(const struct memtable_facts *facts,
                                      const struct memtable_limits *limits)
{
    if (!facts->has_reached_small) return FREEZE_NONE;
    /* While an earlier memtable is being flushed, this one may always grow until it is full, so a
     * short stall of the disk delays no writes. */
    if (!limits->is_large && facts->frozen_count == 0) return FREEZE_SMALL;
    return freeze_fill(facts, limits, limits->full) >= 1000 ? FREEZE_FULL : FREEZE_NONE;
}

bool freeze_is_busy_group(uint64_t bytes, uint32_t divisor)
{
    return bytes > MEMTABLE_BYTES_MAX / divisor / IDLE_MEMTABLE_SHARE;
}

/* ---- age ---- */

/* In a sharded cluster each group uses a random fraction of the maximum age. Otherwise all groups
 * would flush at once and delay the log's writes. */
static uint64_t usual_age_ns(const struct memtable_facts *facts,
                             const struct memtable_limits *limits)
{
    return limits->is_sharded ? limits->age_ns / 1000 * facts->permille : limits->age_ns;
}

bool freeze_is_old(const struct memtable_facts *facts, const struct memtable_limits *limits,
                   uint64_t now_ns)
{
    return now_ns >= facts->began_ns + usual_age_ns(facts, limits);
}

static uint64_t aged_ns(const struct memtable_facts *facts, const struct memtable_limits *limits,
                        uint64_t now_ns)
{
    static const uint32_t factors[] = {
        [MEMTABLE_CHANGES] = 1,
        [MEMTABLE_RENEWALS] = RENEWALS_AGE_FACTOR,
        [MEMTABLE_TICKS] = TICKS_AGE_FACTOR,
    };
    /* The flush would begin no earlier, and the rest of the memtable's capacity would be lost. */
    if (facts->frozen_count > 0) return UINT64_MAX;

    uint64_t age_ns = usual_age_ns(facts, limits);
    if (facts->is_leaving && freeze_is_old(facts, limits, now_ns)) age_ns *= LEAVING_AGE_FACTOR;

    /* A busy node also scales the age with the size of its memtables. Entries that change nothing
     * never fill a memtable, but the log keeps them, so that holds only while they are small. */
    uint64_t busy_age_ns = BUSY_AGE_FACTOR * age_ns;
    if (facts->entries_bytes * limits->busy_groups_count < limits->full.bytes)
        busy_age_ns *= limits->full.bytes / MEMTABLE_BYTES_MAX;
    uint64_t quiet_ns = TL_MIN(limits->busy_until_ns, facts->began_ns + busy_age_ns);
    return TL_MAX(facts->began_ns + age_ns * factors[facts->content], quiet_ns);
}

void freeze_load_record(struct freeze_load *load, uint64_t bytes, uint64_t age_ns, uint32_t divisor,
                        uint64_t now_ns)
{
    if (bytes - load->measured_bytes < BUSY_BYTES / divisor) return;
    uint64_t span_ns = age_ns / BUSY_AGE_SHARE;
    if (now_ns - load->measured_ns <= span_ns) load->busy_until_ns = now_ns + span_ns;
    load->measured_bytes = bytes;
    load->measured_ns = now_ns;
}

/* ---- the decision ---- */

enum freeze_reason freeze_decide(const struct memtable_facts *facts,
                                 const struct memtable_limits *limits, uint64_t now_ns,
                                 uint64_t *out_due_ns)
{
    *out_due_ns = facts->is_damaged ? UINT64_MAX : aged_ns(facts, limits, now_ns);

    /* Apply waits at a checkpoint, and must not wait there for the flushes of an overload. */
    if (facts->is_at_checkpoint && !facts->is_damaged)
        return facts->frozen_count < VIEW_FROZEN_MAX ? FREEZE_CHECKPOINT : FREEZE_NONE;
    if (facts->frozen_count >= NODE_FROZEN_MAX) return FREEZE_NONE;
    if (facts->is_damaged)
        return freeze_fill(facts, limits, limits->full) >= 1000 ? FREEZE_FULL : FREEZE_NONE;

    if (facts->is_wanted) return FREEZE_WANTED;
    enum freeze_reason reason = freeze_decide_size(facts, limits);
    if (reason != FREEZE_NONE) return reason;
    if (now_ns >= *out_due_ns) return FREEZE_AGED;
    return facts->is_stopping ? FREEZE_STOPPING : FREEZE_NONE;
}
