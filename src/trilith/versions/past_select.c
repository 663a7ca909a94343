/* past_select.c - see past_select.h. */

#include "past_select.h"

#include "../keys/revision.h"
#include "trilith/base/alloc.h"

/* A version that a transaction across tablets has written. */
struct past_part {
    uint64_t attempt_us; /* the start of the transaction, which identifies it */
    uint64_t time_us;
};

static bool is_after(struct past_point point, uint64_t time_us, uint64_t revision)
{
    return point.revision != 0 ? revision > point.revision : time_us > point.time_us;
}

/* A touch repeats the revision of the version before it. */
bool index_is_trimmed(const struct trilith_version_index *index)
{
    const struct trilith_version *oldest = &index->versions[index->versions_count - 1];
    return oldest->revision != index->first_revision || oldest->change == TRILITH_CHANGE_TOUCH;
}

/* Judges a key whose first `later_count` versions are after the point. */
static struct past_choice judge(struct past_point point, const struct trilith_version_index *index,
                                size_t later_count)
{
    if (later_count > 0 && index->versions[later_count - 1].is_adopted)
        return (struct past_choice){.verdict = PAST_UNDATED};

    if (later_count == index->versions_count) {
        if (!is_after(point, index->first_us, index->first_revision))
            return (struct past_choice){.verdict = PAST_DISPLACED};
        return (struct past_choice){.verdict =
                                        index_is_trimmed(index) ? PAST_CREATED_LATER : PAST_ABSENT};
    }

    /* A touch has no revision of its own, so by revisions it counts from that of its put on. */
    const struct trilith_version *version = &index->versions[later_count];
    if (!version_is_present(version)) return (struct past_choice){.verdict = PAST_ABSENT};
    if (version->has_expiry || version->change == TRILITH_CHANGE_TOUCH)
        return (struct past_choice){PAST_EXPIRING, version->revision};
    return (struct past_choice){version->is_purged ? PAST_PURGED : PAST_PRESENT, version->revision};
}

static void parts_add(struct past_parts *parts, const struct trilith_version *version)
{
    parts->all = array_grow(parts->all, parts->count, sizeof *parts->all);
    parts->all[parts->count++] = (struct past_part){version->attempt_us, version->time_us};
}

struct past_choice past_select_key(struct past_select *select,
                                   const struct trilith_version_index *index)
{
    struct past_point point = select->point;
    const bool is_time = point.revision == 0 && point.position == NULL;
    if (point.position != NULL) {
        const struct bytes key = bytes_make(index->key, index->key_bytes);
        point = (struct past_point){.revision = position_of_key(point.position, key)};
    }

    const struct trilith_version *versions = index->versions;
    size_t count = index->versions_count, later_count = 0;
    while (later_count < count &&
           is_after(point, versions[later_count].time_us, versions[later_count].revision))
        later_count++;

    /* Only a time can separate the parts of a transaction. */
    for (size_t i = 0; i < count && is_time; i++) {
        if (versions[i].attempt_us == 0) continue;
        parts_add(i < later_count ? &select->after : &select->before, &versions[i]);
    }
    if (later_count < count && index_is_trimmed(index))
        select->displaced_us = TL_MAX(select->displaced_us, versions[count - 1].time_us);
    return judge(point, index, later_count);
}

bool past_select_has_transactions(const struct past_select *select)
{
    return select->before.count > 0;
}

static int part_compare(const void *left, const void *right)
{
    const struct past_part *a = left, *b = right;
    return (a->attempt_us > b->attempt_us) - (a->attempt_us < b->attempt_us);
}

uint64_t past_select_find_torn(struct past_select *select, uint64_t horizon_us)
{
    const struct past_parts *before = &select->before, *after = &select->after;
    if (after->count == 0) return 0;
    qsort(after->all, after->count, sizeof *after->all, part_compare);

    /* A transaction that began before the versions are complete may have an early part among the
     * missing versions. */
    uint64_t start_us = after->all[0].attempt_us;
    uint64_t first_us =
        start_us <= TL_MAX(select->displaced_us, horizon_us) ? start_us : UINT64_MAX;
    for (uint32_t i = 0; i < before->count; i++) {
        const struct past_part *part = &before->all[i];
        if (bsearch(part, after->all, after->count, sizeof *part, part_compare) != NULL)
            first_us = TL_MIN(first_us, part->time_us);
    }
    return first_us != UINT64_MAX ? first_us : 0;
}

void past_select_clear(struct past_select *select)
{
    free(select->before.all);
    free(select->after.all);
    select->before = select->after = (struct past_parts){};
}
