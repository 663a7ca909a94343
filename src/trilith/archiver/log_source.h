/* log_source.h - reads committed entries and restore points from a running cluster.
 *
 * Role:       Chooses a replica for each request, preferably a follower. A replica that has failed
 *             is not asked again before the next survey of the members.
 * Errors:     After a failure, `error` has the reason.
 * Thread:     one.
 */

#ifndef TRILITH_LOG_SOURCE_H
#define TRILITH_LOG_SOURCE_H

#include "../cluster/cluster.h"
#include "../catalog/segment.h"

struct log_source {
    struct cli *cli; /* set by the caller; all other fields are zero at first */
    struct store_id cluster_id;
    uint32_t groups_count;
    char error[1024];
    /* These fields are private. */
    struct cli_survey survey;
    struct log_member *members;
    struct trilith_response response;
    /* for each group, the last entry for which a replica was awaited, and the end of that wait */
    raft_index absent_indexes[BACKUP_GROUPS_MAX];
    uint64_t absent_until_ms[BACKUP_GROUPS_MAX];
};

/* Queries the members and their replicas. Returns false after it has printed an error. */
bool log_source_survey(struct log_source *source);
void log_source_deinit(struct log_source *source);

struct log_page {
    struct log_page_head head;
    struct bytes entries; /* the checked entries; borrowed until the source's next request */
    struct log_chain end; /* the last entry, if there is any */
};

/* Reads up to `limit` entries from the index `from` on, or only the head if `from` is 0. Returns
 * TL_ERR_COMPACTED if some replica no longer has the entry and none has sent it, and
 * TL_ERR_NO_QUORUM after any other failure, which includes that no member is sure of the time. */
enum tl_err log_source_read(struct log_source *source, raft_group group, raft_index from,
                            uint32_t limit, struct log_page *out_page);

/* Returns whether a read that has just returned TL_ERR_COMPACTED should be repeated later, because
 * a replica that is unavailable may have the entry. Returns false after a minute of that. */
bool log_source_wait_for_replica(struct log_source *source, raft_group group, raft_index index);

/* Finds a consistent cut of the whole cluster, and sets `to`, `revision` and `time_ms`. */
bool log_source_find_point(struct log_source *source, struct log_span *out_point);

#endif
