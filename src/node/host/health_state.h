/* health_state.h - the state that a node keeps about the health of the members. */

#ifndef TL_NODE_HEALTH_STATE_H
#define TL_NODE_HEALTH_STATE_H

#include "../rules/health.h"

/* The observations of a member by a voter of group 0 (peers/faults.c). */
struct peer_observation {
    struct health health;
    uint64_t incarnation;  /* the member's process at the last check, or 0 if unknown */
    uint64_t restarted_ns; /* the time at which a new process was last found, or 0 */
    uint64_t lagging_ns;   /* the time since which a replica has lagged without progress, or 0 */
    uint64_t hidden_ns;    /* the time since which only other voters have heard the member, or 0 */
};

/* The failures of a member as a leader of tablets (leadership/leader.c). */
struct peer_leadership {
    uint64_t slow_ns;        /* the time at which the member last reported a slow log commit */
    uint64_t failed_ns;      /* the time at which a fault last ended the member's leadership */
    uint64_t handed_ns;      /* the time at which it last handed a group to this drained node */
    uint32_t failures_count; /* the number of recent faults that have ended its leadership */
    bool is_on_probation;    /* true from such a fault until the member has been healthy again */
};

#define COMMIT_SAMPLES_COUNT 8u

/* The duration of one log commit (peers/commit_times.c). */
struct commit_sample {
    uint64_t ended_ns;
    uint32_t spent_us; /* at least 1; 0 if the sample is unused */
};

/* The recent events from which a node reports its own health (peers/faults.c). */
struct node_health {
    uint64_t stalled_ns;    /* the time at which a log commit was last found stalled, or 0 */
    uint64_t copied_ns;     /* when a replica was last created or its snapshot advanced, or 0 */
    uint64_t log_commit_ns; /* the moving average of the time of a log commit */
    uint64_t proposal_ns;   /* the moving average of the time from a proposal to its result */
    uint64_t proposed_ns;   /* the time of the last proposal in that average */
    struct commit_sample samples[COMMIT_SAMPLES_COUNT]; /* the newest is first */
};

/* The changes of the placement that this node makes by itself (cluster/replace.c). */
struct node_replacement {
    struct node_replacement_status status;
    uint64_t check_ns; /* when this node next checks the members */
    uint64_t
        observed_ns;    /* when this node last observed the members; 0 if it has no observations */
    uint64_t outage_ns; /* when a quarter of the members was last down, or 0 */
    uint64_t zone_ns;   /* when this node next tries to record its zone, or 0 */
    /* The log event and the description of the change that is being written; NULL if none is. */
    const char *proposed_event;
    char proposal[NODE_REPLACEMENT_TEXT_BYTES];
};

#endif
