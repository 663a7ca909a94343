/* state.h - the state of fetches, watches, checkpoints and backfills. */

#ifndef TL_NODE_FETCH_STATE_H
#define TL_NODE_FETCH_STATE_H

#include "../requests/state.h"
#include "../rules/interval_tree.h"
#include "trilith/base/prng.h"

#define NODE_FETCH_STATES_COUNT 10u

TL_LIST(fetch_list, node_fetch);
TL_LIST(watch_list, node_watch);
TL_LIST(part_list, watch_part);

/* The state of all clients' watches (subscriptions to changes of keys) on one group
 * (watch.c). A watch has one struct watch_part for each group that it covers. These structs
 * outlive this node's replica of the group, because events can also come from a peer. */
struct group_watches {
    uint32_t parts_count;
    bool is_local; /* true if watch events come from the local replica, false if from the leader */
    /* when the group's source of watch events was last known to be up to date */
    uint64_t current_ns;
    struct interval *idle;
    /* the revision up to which changes have been checked against the key ranges of the watches that
     * wait for new changes */
    uint64_t dispatched;
    /* true if waking the idle watches that have new events is unfinished, and continues in the next
     * turn of the event loop */
    bool is_waking;
    struct part_list waiting;
    uint32_t waiting_count;
    /* how many watches at the head of the waiting list are still to be woken */
    uint32_t recheck_count;
    uint64_t reported; /* the group's highest revision that a leader has reported */
};

struct node_watches {
    struct watch_list ready;
    struct watch_list others;
    struct node_watch *serving; /* the watch that was served last; NULL if it has been closed */
    struct group_watches groups[NODE_GROUPS_MAX];
    uint32_t fetches_count;
    int64_t work_left; /* the remaining budget for serving watches in this turn of the event loop */
    bool has_more;     /* true if watches still need serving, so the event loop must not sleep */
    /* when to next check that each group has an up-to-date source of watch events */
    uint64_t check_ns;
    struct prng prng;
    struct buf *events; /* the reusable buffer of watch events that node_reset_events() returns */
};

/* The fetches: reads that are served by a local replica, or else sent to a peer that has a replica
 * of the group. */
struct node_fetches {
    /* the waiting reads, in one list for each state */
    struct fetch_list lists[NODE_FETCH_STATES_COUNT];
    struct node_fetch *slots[NODE_SLOTS_MAX]; /* reads sent to a peer, indexed by request_id */
    uint64_t check_ns; /* the earliest deadline, retry time or peer timeout of any waiting read */
    struct buf *rows;  /* buffer for the rows that local reads return; NULL until first used */
    struct proof *proofs; /* the proofs of fetch/proof.c, the most recently used first */
    struct {
        raft_id peer;
        /* the number of the peer's reads that this node is executing; 0 if the slot is free */
        uint32_t count;
    } inbound[CLUSTER_MEMBERS_MAX];
};

/* The checkpoints that this node takes as the leader of group 0 (checkpoint.c). */
struct node_checkpoints {
    struct write_list requests;
    struct checkpoint_run *run; /* the checkpoint that is being taken, or NULL */
    uint64_t next_ns;           /* the earliest beginning of the next checkpoint */
    uint64_t held_ns;           /* the duration of the previous checkpoint */
};

/* A replica's progress in getting older events from its peers (backfill.c). */
struct group_backfill {
    bool has_ended;
    raft_id asked; /* the peer that was asked last, or RAFT_ID_NONE */
    /* The following fields are reset by each piece that arrives. */
    uint64_t stalled_ns; /* the time for which no peer could be asked, or has replied */
    uint32_t lacking_count;
    raft_id lacking[RAFT_MEMBERS_MAX]; /* the peers that lack the next revision */
};

struct node_backfill {
    raft_group awaited; /* the group whose reply this node waits for, or 0 */
    uint64_t check_ns;  /* the end of that wait, or the time of the next request */
};

#endif
