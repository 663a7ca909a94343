/* digest_report.h - digests of replicas' states, which the nodes exchange to detect divergence.
 *
 * Role:       Encoding of the payload of a FRAME_DIGESTS (src/wire/FORMAT.md 7): a sequence of
 *             reports, one for each group.
 * Thread:     pure.
 */

#ifndef TL_DIGEST_REPORT_H
#define TL_DIGEST_REPORT_H

#include "trilith/base/codec.h"
#include "trilith/wire/entry.h"

/* The maximum number of points in a report. A point is the digest of a replica's state at an
 * applied index. */
#define DIGEST_POINTS_MAX 64u
struct digest_point {
    raft_index index;
    struct hash128 digest; /* group_state_digest() */
};
struct digest_report {
    raft_group group;
    uint32_t points_count;                         /* 1 ... DIGEST_POINTS_MAX */
    struct digest_point points[DIGEST_POINTS_MAX]; /* in ascending order of index */
};
size_t digest_report_bytes(uint32_t points_count);
/* Appends the encoding to `frame`, which must have digest_report_bytes() of spare capacity. */
void digest_report_encode(const struct digest_report *report, struct buf *frame);
/* Decodes one report that starts at the reader. Returns TL_OK or TL_ERR_INVALID. */
enum tl_err digest_report_decode(struct reader *reader, struct digest_report *out_report);

#endif
