/* diagnosis.h - judges the health of a cluster from the reports of its members.
 *
 * Role:       The only judge behind `trilith status`, /v1/overview and the dashboard. Reports are
 *             from different instants, and contradict each other in a partition, so each fact is
 *             taken from the node that knows it best.
 * Thread:     pure.
 * Errors:     none. Any JSON is accepted, and a missing field counts as null.
 */

#ifndef TL_DIAGNOSIS_H
#define TL_DIAGNOSIS_H

#include <jansson.h>

#include "trilith/wire/member_set.h"
#include "trilith/wire/tablet.h"

/* The present state of one node. All fields are borrowed until diagnose() returns. */
struct node_report {
    const char *address;   /* the address under which the cluster knows the node */
    const json_t *status;  /* the node's /v1/status, or NULL if it does not respond */
    const json_t *cluster; /* the node's /v1/cluster, possibly abridged, or NULL */
    bool is_endpoint;      /* true if the user's requests go to this node */
    bool is_stopped;       /* true if the node is known to have been shut down on request */
};

enum severity {
    SEVERITY_ERROR,
    SEVERITY_WARNING,
    SEVERITY_PROGRESS, /* a change that ends by itself */
    SEVERITY_OK,
    SEVERITY_INFO,
};

/* The subjects by which a program selects findings, in the order in which `status` prints them. */
enum finding_topic {
    TOPIC_TOTALS, /* totals of what a table of the nodes shows */
    TOPIC_NODE,   /* the state of one member */
    TOPIC_DRAIN,  /* one member's fitness for leadership */
    TOPIC_SECURITY,
    TOPIC_CLUSTER,
    TOPIC_SHARDS,
    TOPIC_LEADERS,
    TOPIC_MUST_RETURN,
    TOPIC_RECOVERY,
    TOPIC_ZONES,
    TOPIC_REPLACEMENT,
    TOPIC_BACKUPS,
    TOPIC_LIMIT,
    TOPIC_TOLERANCE, /* exactly one finding, which says how many nodes may fail */
};

struct finding {
    enum severity severity;
    const char *code; /* static; one of the codes in docs/api_description.yml */
    enum finding_topic topic;
    bool refuses_writes;       /* true if some writes through the endpoints fail or wait */
    struct member_set members; /* the members concerned, as positions in the cluster's `members` */
    int64_t group;             /* the group whose replica is concerned, or -1 */
    char *text;                /* a sentence, which a second line with advice may follow */
};

/* A diagnosis owns all that it points to. */
struct diagnosis {
    struct finding *findings; /* causes come before their effects, whatever their severity */
    uint32_t findings_count;
    bool refuses_writes; /* true if some finding does */
    json_t *cluster;     /* the first report's /v1/cluster, corrected with the other reports */
    json_t *read_only;   /* null, or an object with the `message` and the read-only `tablets` */
    uint32_t leaders[TABLETS_COUNT + 1]; /* the member that leads each group, or MEMBER_NONE */
    /* For each member, the members that it is not connected to, according to either end. */
    struct member_set unlinked[CLUSTER_MEMBERS_MAX];
};

/* Judges the cluster whose members the `cluster` of reports[0] lists; `count` is at least 1. The
 * first complete report with a member's address and store speaks for that member. If there are no
 * members, reports[0] stands for the only one. The caller must call diagnosis_deinit(). */
void diagnose(const struct node_report *reports, size_t count, struct diagnosis *out_diagnosis);
/* Frees a diagnosis, which may also be empty, and leaves it empty. */
void diagnosis_deinit(struct diagnosis *diagnosis);

/* Returns a new array with the findings in the form of /v1/overview, the most severe first. */
json_t *diagnosis_describe(const struct diagnosis *diagnosis);

#endif
