/* version_counters.h - counts what a run has done to lasting versions and large deletions.
 *
 * Role:       A long batch of seeds fails if one of its counters stays 0.
 * Thread:     pure.
 */

#ifndef TL_SIM_VERSION_COUNTERS_H
#define TL_SIM_VERSION_COUNTERS_H

#include <stdint.h>

/* The counters of both the simulator and the random commands. */
#define VERSION_COUNTERS(X) \
    X(rules_created)        \
    X(rules_changed)        \
    X(rules_removed)        \
    X(rules_overlapping)    \
    X(rules_being_removed)  \
    X(sweep_steps)          \
    X(sweep_passes)         \
    X(versions_put)         \
    X(versions_deleted)     \
    X(versions_expired)     \
    X(versions_touched)     \
    X(versions_adopted)     \
    X(versions_of_parts)    \
    X(versions_longest_key) \
    X(versions_displaced)   \
    X(versions_repeated)    \
    X(refused_read_only)    \
    X(purged_events)        \
    X(forgettings_delayed)  \
    X(versions_trimmed)     \
    X(values_purged)        \
    X(keys_forgotten)       \
    X(clocks_held)          \
    X(clocks_set_back)      \
    X(times_corrected)      \
    X(past_by_time)         \
    X(past_by_revision)     \
    X(past_present)         \
    X(past_absent)          \
    X(past_expiring)        \
    X(past_purged)          \
    X(past_displaced)       \
    X(past_values)

/* The counters that need the many keys of the random commands. */
#define VERSION_LIMIT_COUNTERS(X) \
    X(rules_full)                 \
    X(versions_zero_key)          \
    X(visits_at_work_limit)       \
    X(purges_continued)           \
    X(wholes_above_a_step)        \
    X(wholes_at_keys_limit)       \
    X(wholes_at_bytes_limit)      \
    X(wholes_at_rules_limit)      \
    X(larges_at_keys_limit)       \
    X(larges_at_bytes_limit)      \
    X(larges_with_values)         \
    X(wholes_refused)             \
    X(wholes_in_steps)

/* The counters that need the tablets of the simulator. */
#define VERSION_TABLET_COUNTERS(X) \
    X(past_with_parts)             \
    X(past_torn)

struct version_counters {
#define VERSION_COUNTER_FIELD(name) uint64_t name;
    VERSION_COUNTERS(VERSION_COUNTER_FIELD)
    VERSION_LIMIT_COUNTERS(VERSION_COUNTER_FIELD)
    VERSION_TABLET_COUNTERS(VERSION_COUNTER_FIELD)
#undef VERSION_COUNTER_FIELD
};

static inline void version_counters_add(struct version_counters *sum,
                                        const struct version_counters *added)
{
#define VERSION_COUNTER_ADD(name) sum->name += added->name;
    VERSION_COUNTERS(VERSION_COUNTER_ADD)
    VERSION_LIMIT_COUNTERS(VERSION_COUNTER_ADD)
    VERSION_TABLET_COUNTERS(VERSION_COUNTER_ADD)
#undef VERSION_COUNTER_ADD
}

#endif
