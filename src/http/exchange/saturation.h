/* saturation.h - decides whether the node's disk is the limit for its writes.
 *
 * Role:       The disk is *saturated* if the node has waited for it in most periods of the last
 *             minute: with slow log commits for a quarter of the period, or with flushes of tables
 *             for two thirds. Time in which a thread lacked a processor does not count.
 *
 *             The utilization of the disk would not do, because one client keeps even the fastest
 *             disk busy with log commits. The result only informs operators.
 * Thread:     pure.
 */

#ifndef TL_HTTP_SATURATION_H
#define TL_HTTP_SATURATION_H

#include "trilith/net/pump.h"

#define SATURATION_PERIOD_NS 5000000000ull

/* The state begins as a zeroed struct. */
struct saturation {
    uint64_t sampled_ns;
    struct pump_disk_times times; /* the sample of that time */
    uint32_t log_permille;        /* the share of the last period with waits for slow commits */
    uint32_t flush_permille;      /* the share of the last period with waits in flushes */
    uint32_t periods;             /* a bit for each period with long waits; bit 0 is the last */
};

/* Ends a period, which must have lasted at least SATURATION_PERIOD_NS. */
void saturation_add(struct saturation *saturation, uint64_t now_ns, struct pump_disk_times times);
bool saturation_is_reached(const struct saturation *saturation);

#endif
