/* past_state.h - reads a past state of a range from the lasting versions, exactly or not at all.
 *
 * Role:       The caller reads the state, checks it, reads the values that it needs, and confirms
 *             it. Only then is the result known to be exact. The state holds keys and revisions,
 *             but no values.
 * Errors:     Each function returns an exit code, and has printed the reason for a failure.
 * Thread:     one.
 */

#ifndef TRILITH_PAST_STATE_H
#define TRILITH_PAST_STATE_H

#include "../common/cli.h"
#include "past_select.h"
#include "trilith/base/buf.h"

struct past_key {
    uint8_t *key; /* owned by the state */
    size_t key_bytes;
    struct past_choice choice;
    /* For a present key, the version that has its value, and the size of that value. */
    uint64_t value_revision;
    size_t value_bytes;
};

struct past_state {
    const struct cli *cli;
    struct trilith_range range; /* borrowed; one rule must cover its prefix */
    struct past_point point;
    /* The keys in order, without the markers of syncs and the keys that were absent. No verdict is
     * PAST_CREATED_LATER. */
    struct past_key *keys;
    uint32_t keys_count;
};

/* Returns the point of the options --until and --until-revision. */
struct past_point past_point_of_options(const struct cli_options *options);

/* Selects the version of each key. It fails if the point is in the future, is before the horizon,
 * or separates the parts of a transaction. The caller calls past_state_clear() in any case. */
int past_state_read(const struct cli *cli, const struct trilith_range *range,
                    struct past_point point, struct past_state *out_state);
void past_state_clear(struct past_state *state);

/* Fails, and names the keys, if any has a verdict other than PAST_PRESENT and those that
 * --skip-expiring and --skip-lost allow. Skipped keys are named in a warning. */
int past_state_check(const struct past_state *state);

/* Checks that the rule and its horizon still include the point. */
int past_state_confirm(const struct past_state *state);

#endif
