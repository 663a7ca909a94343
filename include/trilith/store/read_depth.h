/* read_depth.h - limits the reads that are requested in advance while they delay the log.
 *
 * Role:       A write of the log waits for all reads in the device's queue. Linux also responds to
 *             slow reads by passing only one or two writes at a time (write-back throttling), so
 *             a commit waits for that queue once for each of its pages. A leader that reads its
 *             table for a snapshot would then give up its leadership. So a slow commit reduces the
 *             depth to a minimum, from which it grows by one each second.
 * Thread:     any. A process has one depth, because all its files are on one disk.
 */

#ifndef TL_READ_DEPTH_H
#define TL_READ_DEPTH_H

#include <stdint.h>

#define READ_DEPTH_MIN 4u  /* enough for 3,000 IOPS at a latency of 1 ms */
#define READ_DEPTH_MAX 32u /* more reads hardly make a disk faster */
#define READ_DEPTH_SLOW_COMMIT_NS 100000000ull

/* Records a commit of the log. The times are those of clock_boottime_ns(). */
void read_depth_record_commit(uint64_t began_ns, uint64_t ended_ns);

/* Returns the number of scattered reads that a cursor or a flush may have in the device's queue. */
uint32_t read_depth(uint64_t now_ns);

#endif
