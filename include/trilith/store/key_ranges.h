/* key_ranges.h - a set of ranges of env keys.
 *
 * Role:       Describes the parts of a table whose content is unknown because of damage.
 * Thread:     one at a time per set.
 */

#ifndef TL_KEY_RANGES_H
#define TL_KEY_RANGES_H

#include "trilith/wire/row.h"

/* The limit of a set. At the limit, neighbouring ranges are joined, so the set covers more keys. */
#define KEY_RANGES_MAX 16384u
#define KEY_BOUND_BYTES_MAX (ENV_KEY_BYTES_MAX + 1u)

/* The keys in [start, end). All of them are of the kind start->data[0]. */
struct key_range {
    struct buf *start;
    struct buf *end;
};

/* Disjoint ranges in ascending order. All zeros is the empty set. */
struct key_ranges {
    struct key_range *all;
    uint32_t count;
};

/* Returns the smallest key that is greater than `key`. */
struct bytes key_successor(struct bytes key, uint8_t out_space[KEY_BOUND_BYTES_MAX]);

/* Adds the keys of one kind that are in [start, end). An empty bound is no bound. */
void key_ranges_add(struct key_ranges *ranges, enum env_key_kind kind, struct bytes start,
                    struct bytes end);
void key_ranges_add_key(struct key_ranges *ranges, struct bytes key);
void key_ranges_add_all(struct key_ranges *ranges, const struct key_ranges *other);
/* Removes the keys that are not in `other`. */
void key_ranges_intersect(struct key_ranges *ranges, const struct key_ranges *other);
void key_ranges_clear(struct key_ranges *ranges);

bool key_ranges_overlap(const struct key_ranges *ranges, struct bytes start, struct bytes end);
bool key_ranges_have(const struct key_ranges *ranges, struct bytes key);

#endif
