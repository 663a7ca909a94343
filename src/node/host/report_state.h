/* report_state.h - the state of the reports that the members send each other (peers/). */

#ifndef TL_NODE_REPORT_STATE_H
#define TL_NODE_REPORT_STATE_H

#include "trilith/wire/frame.h"

/* The largest cluster in which all nodes send to all others at the full rate. */
#define NODE_SMALL_CLUSTER_MAX 7u

/* The rate of the reports between this node and a peer (peers/pace.c). */
struct peer_pace {
    /* the time until which the peer has announced that it may send nothing; 0 at the full rate */
    uint64_t quiet_until_ns;
    uint64_t needed_until_ns; /* the time until which this node asks the peer for the full rate */
    bool is_asking;           /* true if the peer's last report asked for the full rate */
    bool shares_tablet;       /* true if a tablet has replicas on both this node and the peer */
    bool is_slow;             /* true if the last report to the peer announced the slow rate */
    bool is_due;              /* true if the peer is to get a report in this turn */
};

/* The latest periodic status report from the leader of a data group, in a cluster whose keys are
 * split over several Raft groups (peers/reports.c). */
struct received_report {
    struct report_group content;
    /* the newest report, also of this node, with a committed configuration that is not joint */
    struct report_group final;
    /* the node that sent the status report, or RAFT_ID_NONE if no report has arrived */
    raft_id from;
    /* The time from which the report ages: its arrival, or the end of the pause that its sender has
     * announced, which may be in the future. */
    uint64_t current_ns;
};

/* The periodic status reports that this node sends to the other members (peers/reports.c). */
struct node_reports {
    uint64_t throttled_until_ns; /* the time after which no report with write rates is recent */
    uint64_t sent_ns;   /* when the last status report was sent to peers; 0 to send a report now */
    uint64_t slow_ns;   /* when the next report is due for the peers that get the slow rate */
    bool has_due;       /* true if pace.is_due is set for some peer */
    struct report last; /* the last report that was sent to all peers */
    /* when the next status report is due; NODE_NEVER if no peer accepts reports */
    uint64_t deadline_ns;
    /* Counts of this node's client requests for each data group; the first data group is at index
     * 0. */
    uint64_t window_ns; /* when the current window for counting requests began */
    uint64_t reads_counts[TABLETS_COUNT];
    uint64_t writes_counts[TABLETS_COUNT];
    /* the request rates in the previous counting window */
    struct request_rate rates[TABLETS_COUNT];
};

#endif
