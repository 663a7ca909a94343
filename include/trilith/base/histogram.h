/* histogram.h - latency histograms with power-of-two buckets split in four, in microseconds.
 *
 * Role:       Counts for /metrics and quantiles for status; error of a quantile <= 25 %.
 * Thread:     the owner's thread only.
 */

#ifndef TL_HISTOGRAM_H
#define TL_HISTOGRAM_H

#include <stdint.h>

#define HISTOGRAM_BUCKETS_COUNT 128u

struct histogram {
    uint64_t counts[HISTOGRAM_BUCKETS_COUNT];
    uint64_t count;
    uint64_t sum_us;
    uint64_t max_us;
};

void histogram_add(struct histogram *histogram, uint64_t value_us);
/* Returns the inclusive upper bound of the bucket, in microseconds. */
uint64_t histogram_bound_us(uint32_t bucket);
/* Returns the upper bound of the bucket that holds the quantile; 0 if the histogram is empty. A
 * permille of 990 gives p99. */
uint64_t histogram_quantile_us(const struct histogram *histogram, uint32_t permille);

#endif
