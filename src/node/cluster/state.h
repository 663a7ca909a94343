/* state.h - the state of the bootstrap, the placement and its changes. */

#ifndef TL_NODE_CLUSTER_STATE_H
#define TL_NODE_CLUSTER_STATE_H

#include "../requests/state.h"
#include "../snapshot/state.h"

/* The meaning of the last reply from one of the initial member addresses (--view), while this node
 * finds or forms a cluster. */
enum bootstrap_reply {
    BOOTSTRAP_SILENT = 0,
    /* the replying node has no cluster, and was started with the same --view */
    BOOTSTRAP_NO_CLUSTER = 1,
    BOOTSTRAP_OTHER_SEEDS = 2,
    BOOTSTRAP_OTHER_ADDRESS = 3, /* the replying node reports another address for itself */
    /* the replying node is in a cluster of which this node is not a member */
    BOOTSTRAP_NOT_LISTED = 4,
    /* the replying node's initial configuration lists this node with another address */
    BOOTSTRAP_BAD_GENESIS = 5,
    /* the replying node is a cluster member and has sent the status of this node's request to
     * join */
    BOOTSTRAP_HAS_STATUS = 6,
    /* the replying node is in a cluster that was not yet asked to add this node */
    BOOTSTRAP_FOUND = 7,
};

struct bootstrap_address {
    struct member member;
    enum bootstrap_reply reply;
    /* the status of this node's request to join; valid for BOOTSTRAP_HAS_STATUS */
    enum join_status status;
    bool is_self;
    bool is_asked;  /* true while a reply from this address is outstanding */
    bool is_probe;  /* true if the last request asked only for the cluster's id */
    bool was_asked; /* true once a request has been sent to this address */
    bool has_replied;
    uint8_t formats; /* the newest data format version that the node at this address supports */
    struct store_id cluster_id; /* the cluster id in the last reply; zero if none */
};

#define NODE_JOINERS_MAX 16u

/* A node that asks to join the cluster, and the result of connecting back to it to verify its peer
 * address (joiner.c). */
struct node_joiner {
    /* the id of the joining node's data directory; zero if the slot is free */
    struct store_id store_id;
    char peer_address[ADDRESS_BYTES_MAX];
    bool is_called; /* true while this node awaits a reply from the joining node's peer address */
    bool has_reply;
    bool is_reached;  /* true if the last request to the peer address reached the joining node */
    bool is_reserved; /* true if the slot is kept for the next request of a reached node */
    uint8_t formats;  /* the newest data format version that the joining node supports */
    char zone[ZONE_BYTES_MAX];
    bool is_non_voting;
    uint64_t called_ns;
};

/* The state of a node that finds or forms a cluster (bootstrap.c). The initial member
 * addresses (--view) are also used later: a member without a leader asks them for the current
 * cluster layout. */
struct node_bootstrap {
    struct hash128 seeds_hash;
    /* The number of addresses in `seeds`, which this node contacts to find its cluster. They are,
     * in order: the addresses given with --view; the node to join through, if any; and, if this
     * node has replaced a damaged data directory, the members that the old directory listed. */
    uint32_t seeds_count;
    struct bootstrap_address seeds[2 * CLUSTER_MEMBERS_MAX + 1];
    bool is_joining;   /* true if the node joins a running cluster, and so never forms one */
    uint64_t ask_ns;   /* when to send the next round of bootstrap messages */
    uint64_t wait_ns;  /* the time until which the node waits for all replies before it joins */
    uint64_t pause_ns; /* the time between the last two rounds of bootstrap messages */
    uint32_t next;     /* the index in a large `seeds` of the next address to ask */
    /* true while a new cluster's initial configuration is being written to the log */
    bool is_writing;
    struct genesis genesis;
    char reported[1024];
    /* each group's first log entry while it is being written; otherwise NULL */
    struct buf *entries[NODE_GROUPS_MAX];
    struct node_joiner joiners[NODE_JOINERS_MAX];
};

/* The list of operators' requests to change the cluster's members or shards (sets of nodes), which
 * cluster/change.c executes. */
TL_LIST(change_list, node_change);
struct node_changes {
    struct change_list list;
    uint32_t count;
    /* the membership change request that a running loop over all such requests visits next; NULL at
     * the end or outside a loop */
    struct node_change *next;
    /* when to next check the waiting requests to change the cluster's membership */
    wake_from check_ns;
};

/* The state of the placement (the cluster's members and the location of replicas), which is stored
 * as a row in the metadata group 0 (members.c), and of reconfiguring the Raft groups to
 * match it (follow.c). */
struct node_membership {
    /* the revision of the row that stores the cluster layout, or 0 if there is none */
    uint64_t placement_revision;
    bool is_drained;  /* true if this node is a drained member */
    bool was_drained; /* true if this process has ever been drained */
    /* true if the row with the cluster layout is undamaged but cannot be decoded, which is then so
     * on every replica */
    bool is_row_invalid;
    /* the metadata group's applied index when the cluster layout was last read from that group */
    raft_index placement_index;
    struct restore restore; /* the progress of restoring the cluster from a backup */
    struct schedules schedules;
    /* a newer cluster layout from another member, not yet applied; or NULL */
    struct placement *hint;
    bool is_writing;
    /* the write of a change to the cluster layout that this node has decided itself */
    struct node_write write;
    bool has_new_peers; /* true if the network layer has yet to be told of changed members */
    wake_from check_ns; /* when the cluster's membership is next checked */
    uint64_t ask_ns; /* when to next ask other nodes for the cluster layout, or send it to them */
    uint32_t next_asked; /* the index of the next peer to ask, in a large cluster */
    uint32_t next_voter; /* the index of the next voter to ask, in a large cluster */
    /* since when the metadata group has had no known leader; 0 while it has one */
    uint64_t leader_lost_ns;
    uint64_t exit_ns; /* when this removed node exits, or 0 */
    /* since when this node has led the metadata group; valid while it leads */
    uint64_t leads_since_ns;
};

/* The progress of the node's startup, and whether another cluster lists this node's address as a
 * member (readiness.c). Each time is 0 until its event has happened. */
struct node_readiness_state {
    bool has_started; /* true once this process has been ready to serve clients */
    /* true once this process has seen an older member with this node's address, which this node is
     * therefore replacing */
    bool is_replacing;
    bool is_joiner; /* true if this process has added its store to an existing cluster */
    /* since when the starting node has lacked only leaders for groups outside its own shard (set of
     * nodes); it waits for those for a limited time before it reports itself ready */
    uint64_t waits_since_ns;
    uint64_t led_since_ns;        /* when the starting node first knew a leader of group 0, or 0 */
    uint64_t check_ns;            /* the earliest time of the starting node's next check */
    char reason[NODE_TEXT_BYTES]; /* why the node is not ready until check_ns */
    uint64_t called_until_ns;     /* the end of callers_warning */
    char callers_warning[NODE_TEXT_BYTES]; /* the warning of another cluster's calls */
    uint64_t alone_since_ns;               /* when this process formed a one-node cluster */
    /* until when this node assumes that it belongs to another cluster, which has contacted it and
     * lists its address as a member */
    uint64_t claimed_until_ns;
    char claimed_by[ADDRESS_BYTES_MAX];
    bool is_claimed_by_view; /* true if claimed_by names this node only in its --view or --join */
    /* A sole member asks the other nodes of its view whether they name it in turn. */
    uint64_t view_ask_ns;       /* when to ask them next */
    uint64_t view_wait_ns;      /* the end of the wait for their first replies */
    uint32_t view_awaits_count; /* the first replies that are outstanding */
    bool has_checked_view;      /* true once that wait has ended */
};

/* The changes of the placement that this node makes by itself (replace.c). */
struct node_replacement {
    struct node_replacement_status status;
    uint64_t check_ns;    /* when this node next checks the members */
    uint64_t observed_ns; /* when this node last observed the members; 0 without observations */
    uint64_t outage_ns;   /* when a quarter of the members was last down, or 0 */
    uint64_t zone_ns;     /* when this node next tries to record its zone, or 0 */
    /* The log event and the description of the change that is being written; NULL if none is. */
    const char *proposed_event;
    char proposal[NODE_REPLACEMENT_TEXT_BYTES];
};

/* A leader's wait for the archives before it removes replicas (follow.c). */
struct archive_wait {
    raft_term term;      /* the term in which the wait began */
    uint64_t voters_sum; /* the sum of the ids of the voters that will remain */
    raft_index index;    /* an index after which these voters have all entries */
    uint64_t until_ns;   /* the end of the wait; 0 if the last wait has ended */
    bool is_announced;   /* true once the wait for this index has been logged */
};

enum replica_job_state {
    REPLICA_JOB_NONE = 0,
    REPLICA_JOB_OPENING,    /* the snapshot thread creates and opens a new replica's table */
    REPLICA_JOB_CREATING,   /* the log writer records the id of the new replica */
    REPLICA_JOB_DESTROYING, /* the log writer empties an old replica's log and records its id */
    REPLICA_JOB_DELETING,   /* the snapshot thread deletes the old replica's table */
};

/* The creation or destruction of this node's replica of a tablet (a Raft group that holds a part of
 * the keys). A node runs one such job at a time. */
struct node_replica_job {
    enum replica_job_state state;
    struct node_group *group;
    uint64_t joined;
    /* the job that creates or deletes the replica's LMDB table; it owns the table while the
     * replica's creation or destruction is being recorded in the log store */
    struct node_snapshot_job job;
    uint64_t check_ns; /* time of the next check for replicas to create or destroy */
};

#endif
