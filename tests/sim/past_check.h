/* past_check.h - compares a past state, as the command line selects it, with the model's history.
 *
 * Role:       Passes stored indexes to src/trilith/versions/past_select.c. Each key must be exact,
 *             or be refused for a reason that the history shows. The expectations come from the
 *             full history of the rows, and not from the versions that the model keeps.
 * Thread:     pure.
 */

#ifndef TL_SIM_PAST_CHECK_H
#define TL_SIM_PAST_CHECK_H

#include "model.h"
#include "src/trilith/versions/past_select.h"

struct past_key_choice {
    struct buf *key;
    struct past_choice choice;
};

/* The caller sets the first four fields and select.point, and zeroes the others. */
struct past_check {
    const struct model *models; /* one model, or that of each tablet in their order */
    uint32_t models_count;
    struct bytes prefix;
    struct version_counters *counters;
    struct past_select select;
    struct past_key_choice *keys;
    size_t keys_count;
    size_t keys_capacity;
};

/* Selects the version of a key from the value of its index. */
void past_check_add(struct past_check *check, struct bytes key, struct bytes index_value);
/* Returns what is wrong with the state once all indexes are added, or NULL. The point must lie
 * between the horizon and the present of each group, whose clock must not have been set back since
 * the first index was read. */
const char *past_check_finish(struct past_check *check, uint64_t horizon_us);
/* Returns what is wrong with the value that was read for a present key, or NULL. `value` is NULL if
 * it was not found. */
const char *past_check_value(const struct past_check *check, const struct past_key_choice *key,
                             const struct bytes *value);
void past_check_deinit(struct past_check *check);

#endif
