/* state.h - what a node knows about the members' reports, health, digests and space. */

#ifndef TL_NODE_PEERS_STATE_H
#define TL_NODE_PEERS_STATE_H

#include "../rules/health.h"
#include "../rules/steady_clock.h"
#include "../rules/wake.h"

/* rings of state hashes per group: one for this node, one for each other member */
#define NODE_DIGEST_RINGS (CLUSTER_MEMBERS_MAX + 1u)
/* How many runs of a peer (one for each restart) this node remembers. For each run, it records the
 * terms and log entries that the peer acknowledged. */
#define NODE_INCARNATIONS_MAX 4u

/* The largest cluster in which all nodes send to all others at the full rate. */
#define NODE_SMALL_CLUSTER_MAX 7u

/* The rate of the reports between this node and a peer (pace.c). */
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
 * split over several Raft groups (reports.c). */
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

/* The periodic status reports that this node sends to the other members (reports.c). */
struct node_reports {
    uint64_t throttled_until_ns; /* the time after which no report with write rates is recent */
    wake_from sent_ns;  /* when the last status report was sent to peers; 0 to send a report now */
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

/* The observations of a member by a voter of group 0 (faults.c). */
struct peer_observation {
    struct health health;
    uint64_t incarnation;  /* the member's process at the last check, or 0 if unknown */
    uint64_t restarted_ns; /* the time at which a new process was last found, or 0 */
    uint64_t lagging_ns;   /* the time since which a replica has lagged without progress, or 0 */
    uint64_t hidden_ns;    /* the time since which only other voters have heard the member, or 0 */
};

#define COMMIT_SAMPLES_COUNT 8u

/* The duration of one log commit (commit_times.c). */
struct commit_sample {
    uint64_t ended_ns;
    uint32_t spent_us; /* at least 1; 0 if the sample is unused */
};

/* The recent events from which a node reports its own health (faults.c). */
struct node_health {
    uint64_t stalled_ns;    /* the time at which a log commit was last found stalled, or 0 */
    uint64_t copied_ns;     /* when a replica was last created or its snapshot advanced, or 0 */
    uint64_t log_commit_ns; /* the moving average of the time of a log commit */
    uint64_t proposal_ns;   /* the moving average of the time from a proposal to its result */
    uint64_t proposed_ns;   /* the time of the last proposal in that average */
    struct commit_sample samples[COMMIT_SAMPLES_COUNT]; /* the newest is first */
};

/* What a peer has acknowledged to this node during one run of the peer's process, and must
 * therefore still have on its disk after a restart. For each group: the peer's replica id, its
 * highest term, and the last log entry that it acknowledged in that term. */
struct node_promises {
    uint64_t incarnation; /* the random id that the peer's process chose at startup */
    raft_id replica[NODE_GROUPS_MAX];
    raft_term term[NODE_GROUPS_MAX];
    raft_index index[NODE_GROUPS_MAX];
};

/* The free space of a node. A byte count is UINT64_MAX if unknown. */
struct node_space {
    /* the free space of the data directory's file system, less the space that the accepted writes
     * may need until they are flushed */
    uint64_t free_bytes;
    uint64_t map_free_bytes; /* space left until a table or the log reaches its size limit */
    /* The set of groups whose tables have enough free pages for new data on a nearly full disk, or
     * for deletions if free_bytes is below the last reserve. */
    uint64_t reusing;
    uint64_t reserve_bytes; /* the free space that automatic moves must leave; 0 for a peer */
};

/* A ring of one member's last DIGEST_POINTS_MAX digests, which are hashes of its applied state at
 * certain log indexes. Each index has a fixed slot. */
struct node_digest_ring {
    raft_id id; /* the member whose state hashes the ring holds, or RAFT_ID_NONE if unused */
    struct digest_point points[DIGEST_POINTS_MAX];
    raft_index sent; /* the log index up to which this node's state hashes were sent to the peer */
    /* the first log index at which the peer's state hash differs from this node's, or 0 */
    raft_index differs_at;
};

/* Hashes of the group's applied state on this and the other members, which are compared to detect
 * replicas that differ (digests.c). */
struct group_digests {
    /* each member's state hashes; this node's come first */
    struct node_digest_ring rings[NODE_DIGEST_RINGS];
    raft_index index; /* the log index of this node's newest hash of its applied state */
    /* the log index since which this replica's state differs from that of a quorum, or 0 */
    raft_index diverged_at;
    bool has_differed; /* true once a ring's differs_at has been set */
};

/* This leader's last proposal to raise the group's format version (formats.c). */
struct group_mark {
    raft_term term;
    uint32_t formats;
};

/* The cluster's wall clock without its recent jumps (clocks.c). */
struct node_clocks {
    struct steady_clock steady;
    uint64_t next_ns; /* the earliest time of the next observation */
};

/* The errors for lack of free space that were last logged (space.c). TL_OK means that there
 * is enough space. */
struct node_space_log {
    enum tl_err own;
    /* the error for writes that may add data, in groups that this node leads */
    enum tl_err new_data;
    enum tl_err deletions; /* the error for writes that add no data, such as deletions */
    uint64_t next_ns;      /* the earliest time to log another change */
};

/* The comparison of the hashes of this node's applied state with those of the other members
 * (digests.c). */
struct node_digest_state {
    /* true if a local replica's state differs from the other replicas'; the node then serves no
     * client */
    bool is_diverged;
    /* true if the data directory records that its state differs from the other replicas' */
    bool is_marked;
    bool has_new;         /* true if there are state hashes that a peer may not have received */
    uint64_t deadline_ns; /* when to send the state hashes whose sending was delayed */
};

#endif
