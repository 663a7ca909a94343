/* past_values.h - reads the values of a past state, many with one request.
 *
 * Role:       The caller asks for keys in their order. Each request also reads the keys that
 *             follow, and more of them if the caller has used the last ones.
 * Thread:     one.
 */

#ifndef TRILITH_PAST_VALUES_H
#define TRILITH_PAST_VALUES_H

#include "past_state.h"

constexpr uint32_t PAST_VALUES_MAX = 1000;

/* The caller sets `state`, which is borrowed, and zeroes the rest. */
struct past_values {
    const struct past_state *state;
    bool lacks_batches; /* true if a node is too old to read many values at once */
    struct trilith_response batch;
    uint32_t first;      /* the index in state->keys of items[0] */
    uint32_t count;      /* the keys that the batch spans */
    uint32_t used_count; /* the items of the batch that the caller has read */
    const struct trilith_item *items[PAST_VALUES_MAX]; /* in `batch`; NULL for a missing value */
    struct trilith_response single;
};

/* Reads the value and the content type of a present key of the state. The item is borrowed until
 * the next call. Returns an exit code, and has printed the reason for a failure. */
int past_values_read(struct past_values *values, struct bytes key, struct trilith_item *out_item);
void past_values_clear(struct past_values *values);

#endif
