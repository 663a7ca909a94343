/* position.h - a position as numbers: one revision for the cluster, or one for each tablet.
 *
 * Thread:     pure.
 */

#ifndef TL_DIAGNOSIS_POSITION_H
#define TL_DIAGNOSIS_POSITION_H

#include "trilith/base/strbuf.h"
#include "trilith/wire/tablet.h"

constexpr size_t POSITION_CLUSTER_BYTES = 40;

struct position {
    uint32_t parts_count;
    uint64_t revisions[TABLETS_COUNT];
    char cluster[POSITION_CLUSTER_BYTES]; /* the suffix that begins with @, or "" */
};

bool position_parse(const char *text, struct position *out_position);
/* Replaces the content of out_text with the position, and returns that string. */
const char *position_format(const struct position *position, struct strbuf *out_text);

/* Returns the highest revision that the key can have in the position's state. That stays true after
 * a restore, also into another kind of cluster, because a restore keeps the revisions. */
static inline uint64_t position_of_key(const struct position *position, struct bytes key)
{
    return position->revisions[position->parts_count > 1 ? tablet_of_key(key) - 1 : 0];
}

#endif
