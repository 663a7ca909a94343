/* state.h - the state of transfers of leadership. */

#ifndef TL_NODE_LEADERSHIP_STATE_H
#define TL_NODE_LEADERSHIP_STATE_H

#include "../requests/state.h"

/* The failures of a member as a leader of tablets (leader.c). */
struct peer_leadership {
    uint64_t slow_ns;        /* the time at which the member last reported a slow log commit */
    uint64_t failed_ns;      /* the time at which a fault last ended the member's leadership */
    uint64_t handed_ns;      /* the time at which it last handed a group to this drained node */
    uint32_t failures_count; /* the number of recent faults that have ended its leadership */
    bool is_on_probation;    /* true from such a fault until the member has been healthy again */
};

/* When a leader may next try to transfer its leadership (leader.c). */
struct group_transfer {
    /* the earliest time at which a node that must not stay leader next tries to transfer
     * leadership */
    wake_from retry_ns;
    /* the earliest time at which a leader without free disk space next tries to transfer
     * leadership */
    uint64_t space_retry_ns;
    uint64_t drain_retry_ns;       /* the earliest time of a drained leader's next attempt */
    uint64_t drain_epoch;          /* the epoch of the placement at its last attempt */
    uint32_t drain_attempts_count; /* the number of its recent attempts */
};

/* Transfers of leadership: by request of operators (transfer.c), or by decision of this
 * node (leader.c). */
TL_LIST(transfer_list, node_leader_transfer);
struct node_leadership {
    struct transfer_list transfers; /* the leadership transfers that operators have requested */
    uint32_t transfers_count;
    uint64_t transfers_ended_count;
    /* the id of the last leadership transfer request that was forwarded to a leader */
    uint64_t transfer_sequence;
    bool is_leaving; /* true if the node is stopping and hands over the leadership of its groups */
    uint64_t leaving_until_ns;
    uint64_t prefer_ns; /* when to next check whether a group should move to its preferred leader */
};

#endif
