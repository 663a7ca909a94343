/* segment.h - a file of the log archive: the new entries of all groups (FORMAT.md).
 *
 * Thread:     pure, except for the functions that take a file.
 */

#ifndef TRILITH_SEGMENT_H
#define TRILITH_SEGMENT_H

#include "trilith/backup/backup_file.h"
#include "trilith/wire/digest_report.h"
#include "trilith/wire/log_page.h"

#define SEGMENT_ENTRIES_BYTES (32u * 1024u * 1024u) /* the size at which a segment is ended */
#define SEGMENT_BYTES_MAX (40u * 1024u * 1024u)     /* the limit, which allows for one more page */

/* The part of a cluster's history that a segment or a backup covers. */
struct log_span {
    struct store_id cluster_id;
    uint32_t groups_count; /* 2, or BACKUP_GROUPS_MAX with shards */
    /* The Unix time of the restore point at `to`, or 0 if `to` is no restore point. No entry up to
     * `to` was committed after this time. */
    uint64_t time_ms;
    uint64_t revision; /* the sum of the data groups' revisions at the restore point */
    raft_index from[BACKUP_GROUPS_MAX];       /* the index before the first entry; 0 for a backup */
    raft_index to[BACKUP_GROUPS_MAX];         /* the last index */
    uint64_t fingerprints[BACKUP_GROUPS_MAX]; /* the result of segment_fingerprint() at `to` */
};

/* Returns whether each group's index is at most its limit. */
static inline bool indexes_are_within(const raft_index *indexes, const raft_index *limits)
{
    for (raft_group group = 0; group < BACKUP_GROUPS_MAX; group++) {
        if (indexes[group] > limits[group]) return false;
    }
    return true;
}

/* Returns the log sequence number (LSN), which is the sum of the indexes of all groups. */
static inline uint64_t indexes_lsn(const raft_index *indexes)
{
    uint64_t lsn = 0;
    for (raft_group group = 0; group < BACKUP_GROUPS_MAX; group++) lsn += indexes[group];
    return lsn;
}

/* The entries of one group. */
struct segment_part {
    struct bytes entries;         /* borrowed */
    struct hash128 previous_hash; /* the chain hash at `from`; unused without entries */
    struct digest_point digest;   /* a replica's digest at one of the entries; index 0 if none */
};

struct segment {
    struct log_span span;
    struct segment_part parts[BACKUP_GROUPS_MAX];
};

/* Returns 53 bits of the SHA-256 hash of a chain hash. Unlike chain hashes, fingerprints may be
 * stored unencrypted, because they cannot confirm a guess of an entry. */
uint64_t segment_fingerprint(struct hash128 chain_hash);

/* Returns the segment's file in a new buf. */
struct buf *segment_encode(const struct segment *segment);

/* Reads the next segment of an untrusted stream, and checks its checksum and hash chains. Returns
 * NULL, or a static description of the defect. The entries are borrowed from *out_file, which the
 * caller releases in any case. */
const char *segment_read(FILE *in, struct segment *out_segment, struct buf **out_file);

#endif
