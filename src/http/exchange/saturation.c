/* saturation.c - decides whether the node's disk is the limit for its writes. */

#include "saturation.h"

#include "trilith/base/assert.h"

#define LOG_PERMILLE_MIN 250u
#define FLUSH_PERMILLE_MIN 667u

/* These periods are longer than the flush that follows a burst of writes on a cloud volume. */
#define PERIODS_COUNT 12u
#define WAITING_PERIODS_MIN 9

/* Returns the share of the span by which a time has grown. */
static uint32_t permille_of(int64_t before_ns, int64_t after_ns, uint64_t span_ns)
{
    if (after_ns <= before_ns) return 0;
    return (uint32_t)TL_MIN((uint64_t)(after_ns - before_ns) / (span_ns / 1000), 1000u);
}

void saturation_add(struct saturation *saturation, uint64_t now_ns, struct pump_disk_times times)
{
    uint64_t span_ns = now_ns - saturation->sampled_ns;
    TL_ASSERT(span_ns >= SATURATION_PERIOD_NS);
    struct pump_disk_times before = saturation->times;
    if (!before.is_known || !times.is_known) before = times;
    saturation->log_permille = permille_of(before.log_ns, times.log_ns, span_ns);
    saturation->flush_permille = permille_of(before.flush_ns, times.flush_ns, span_ns);

    bool has_waited = saturation->log_permille >= LOG_PERMILLE_MIN ||
                      saturation->flush_permille >= FLUSH_PERMILLE_MIN;
    saturation->periods = (saturation->periods << 1 | has_waited) & ((1u << PERIODS_COUNT) - 1);
    saturation->sampled_ns = now_ns;
    saturation->times = times;
}

bool saturation_is_reached(const struct saturation *saturation)
{
    return __builtin_popcount(saturation->periods) >= WAITING_PERIODS_MIN;
}
