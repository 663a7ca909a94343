/* wait.h - waits until a change of the members or shards is complete.
 *
 * Role:       Polls /v1/cluster, draws the progress, and says what blocks the change. The request
 *             is not repeated, because that would undo another operator's cancellation. The wait
 *             turns to the other members if a node fails, is cut off, or has been removed itself.
 * Thread:     one.
 */

#ifndef TRILITH_WAIT_H
#define TRILITH_WAIT_H

#include "cluster.h"
#include "trilith/base/progress.h"

enum wait_verdict { WAIT_PENDING, WAIT_COMPLETE, WAIT_UNDONE, WAIT_ADDRESS_IN_USE };

struct wait {
    struct cli *cli;
    const char *verb;
    struct json_t *cluster;        /* the last /v1/cluster that a node has sent */
    struct json_t *endpoints;      /* an array of the user's endpoints, and then the members' */
    size_t endpoint_index;         /* the endpoint that is being asked */
    struct trilith_client *client; /* the client of that endpoint, or NULL */
    struct json_t *told;           /* the set of explanations that have been printed */
    struct progress progress;
    uint64_t work_max; /* the most work that has remained at any time, in bytes */
    bool is_slow;      /* true once the change has taken longer than a few elections */
};

/* Judges the change that `report` describes by wait->cluster, which is not older than it. */
typedef enum wait_verdict (*wait_judge)(struct wait *wait, const struct json_t *report);

/* Returns whether the options let the command wait. */
bool wait_is_wanted(const struct cli *cli);
/* Learns the members, if the command waits. Call it before the request, after which the only
 * endpoint may exit. Returns an exit code; the caller must call wait_end() in any case. */
int wait_begin(struct cli *cli, const char *verb, struct wait *out_wait);
void wait_end(struct wait *wait);

/* Waits for the change, without a time limit unless --timeout was given. If the change is complete,
 * prints `sentence` and the cluster's new state, or the updated report as JSON, and returns
 * TRILITH_OK. Otherwise prints an error and returns its exit code. */
int wait_for_change(struct wait *wait, struct json_t *report, wait_judge judge,
                    const char *sentence);

/* Returns whether all members that are up have the placement, and no tablet is moving. */
bool wait_is_settled(const struct wait *wait);
/* Prints a reason for waiting, if the change is slow and the reason has not been printed yet. */
[[gnu::format(printf, 2, 3)]] void wait_explain(struct wait *wait, const char *format, ...);

#endif
