/* key_ranges.c - see key_ranges.h. */

#include "trilith/store/key_ranges.h"

#include "trilith/base/alloc.h"

static struct bytes lower_of(struct bytes one, struct bytes other)
{
    return bytes_compare(one, other) < 0 ? one : other;
}

static struct bytes higher_of(struct bytes one, struct bytes other)
{
    return bytes_compare(one, other) > 0 ? one : other;
}

struct bytes key_successor(struct bytes key, uint8_t out_space[KEY_BOUND_BYTES_MAX])
{
    TL_ASSERT(key.count > 0 && key.count < KEY_BOUND_BYTES_MAX);
    memcpy(out_space, key.data, key.count);
    out_space[key.count] = 0;
    return bytes_make(out_space, key.count + 1);
}

/* Returns the index of the first range that ends after the key. */
static uint32_t find(const struct key_ranges *ranges, struct bytes key)
{
    uint32_t low = 0, high = ranges->count;
    while (low < high) {
        uint32_t middle = (low + high) / 2;
        if (bytes_compare(buf_bytes(ranges->all[middle].end), key) > 0) {
            high = middle;
        } else {
            low = middle + 1;
        }
    }
    return low;
}

/* Halves the number of ranges by joining pairs of the same kind. */
static void join_pairs(struct key_ranges *ranges)
{
    uint32_t count = 0;
    for (uint32_t i = 0; i < ranges->count; i++) {
        struct key_range range = ranges->all[i];
        if (i + 1 < ranges->count && ranges->all[i + 1].start->data[0] == range.start->data[0]) {
            buf_release(range.end);
            buf_release(ranges->all[++i].start);
            range.end = ranges->all[i].end;
        }
        ranges->all[count++] = range;
    }
    ranges->count = count;
}

void key_ranges_add(struct key_ranges *ranges, enum env_key_kind kind, struct bytes start,
                    struct bytes end)
{
    /* Clip the range to the keys of its kind. */
    const uint8_t bounds[] = {(uint8_t)kind, (uint8_t)(kind + 1)};
    start = higher_of(start, bytes_make(bounds, 1));
    end = end.count == 0 ? bytes_make(bounds + 1, 1) : lower_of(end, bytes_make(bounds + 1, 1));
    if (bytes_compare(start, end) >= 0) return;

    /* Absorb the ranges [first, next), which overlap the new range. */
    uint32_t first = find(ranges, start), next = first;
    for (; next < ranges->count; next++) {
        if (bytes_compare(buf_bytes(ranges->all[next].start), end) >= 0) break;
        start = lower_of(start, buf_bytes(ranges->all[next].start));
        end = higher_of(end, buf_bytes(ranges->all[next].end));
    }

    /* The bounds may point into the absorbed ranges, so they are copied before these are
     * released. */
    const struct key_range range = {buf_copy(start), buf_copy(end)};
    for (uint32_t i = first; i < next; i++) {
        buf_release(ranges->all[i].start);
        buf_release(ranges->all[i].end);
    }

    ranges->all = xreallocarray(ranges->all, ranges->count + 1, sizeof range);
    memmove(&ranges->all[first + 1], &ranges->all[next], (ranges->count - next) * sizeof range);
    ranges->all[first] = range;
    ranges->count = ranges->count + 1 - (next - first);

    /* Joining only adds keys, so the set still contains every key that was added. */
    if (ranges->count > KEY_RANGES_MAX) join_pairs(ranges);
}

void key_ranges_add_key(struct key_ranges *ranges, struct bytes key)
{
    uint8_t space[KEY_BOUND_BYTES_MAX];
    key_ranges_add(ranges, (enum env_key_kind)key.data[0], key, key_successor(key, space));
}

void key_ranges_add_all(struct key_ranges *ranges, const struct key_ranges *other)
{
    for (uint32_t i = 0; i < other->count; i++) {
        const struct key_range *range = &other->all[i];
        key_ranges_add(ranges, (enum env_key_kind)range->start->data[0], buf_bytes(range->start),
                       buf_bytes(range->end));
    }
}

void key_ranges_intersect(struct key_ranges *ranges, const struct key_ranges *other)
{
    struct key_ranges both = {};
    for (uint32_t i = 0; i < ranges->count; i++) {
        struct bytes start = buf_bytes(ranges->all[i].start), end = buf_bytes(ranges->all[i].end);
        for (uint32_t j = find(other, start); j < other->count; j++) {
            const struct key_range *range = &other->all[j];
            if (bytes_compare(buf_bytes(range->start), end) >= 0) break;
            key_ranges_add(&both, (enum env_key_kind)start.data[0],
                           higher_of(start, buf_bytes(range->start)),
                           lower_of(end, buf_bytes(range->end)));
        }
    }
    key_ranges_clear(ranges);
    *ranges = both;
}

void key_ranges_clear(struct key_ranges *ranges)
{
    for (uint32_t i = 0; i < ranges->count; i++) {
        buf_release(ranges->all[i].start);
        buf_release(ranges->all[i].end);
    }
    free(ranges->all);
    *ranges = (struct key_ranges){};
}

bool key_ranges_overlap(const struct key_ranges *ranges, struct bytes start, struct bytes end)
{
    uint32_t i = find(ranges, start);
    return i < ranges->count && bytes_compare(buf_bytes(ranges->all[i].start), end) < 0;
}

bool key_ranges_have(const struct key_ranges *ranges, struct bytes key)
{
    uint32_t i = find(ranges, key);
    return i < ranges->count && bytes_compare(buf_bytes(ranges->all[i].start), key) <= 0;
}
