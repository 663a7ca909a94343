/* local_cluster.h - a cluster of new nodes on loopback that ends with this process.
 *
 * Role:       A child process, the keeper, starts the nodes in a new temporary directory, and
 *             starts a node again that has ended. Its socket to this process tells it when this
 *             process ends, in whatever way: then it kills the nodes and removes the directory.
 * Thread:     one; at most one cluster at a time.
 * Blocking:   local_cluster_start(), until all nodes are ready.
 */

#ifndef TRILITH_LOCAL_CLUSTER_H
#define TRILITH_LOCAL_CLUSTER_H

#include <limits.h>
#include <stdbool.h>
#include <stdint.h>

#include "../common/cli.h"

/* A node that ends starts again after this time, and at most twice as much. */
#define LOCAL_CLUSTER_PAUSE_S 5u

/* A secured cluster has the files of `trilith init` in this subdirectory, and a file with the
 * header line of the root token, for `curl -H @FILE`. */
#define LOCAL_CLUSTER_KEYS "keys"
#define LOCAL_CLUSTER_HEADER "root.header"

struct local_cluster {
    char directory[PATH_MAX]; /* has PORT/ and PORT.log of each node */
    uint32_t nodes_count;
    uint32_t shards_count; /* 0: a cluster without shards */
    bool is_secure;
    uint16_t port;                      /* of the first node; the others have the next ones */
    char endpoints[CLI_NODES_MAX * 16]; /* of all nodes, with commas */
};

/* nodes_count: 1 ... CLI_NODES_MAX. false: the reason was printed, and nothing is left. */
bool local_cluster_start(uint32_t nodes_count, uint32_t shards_count, bool is_secure,
                         struct local_cluster *out_cluster);
/* Returns when nothing is left of the cluster. SIGINT, SIGTERM and SIGHUP have the same effect
 * before they end the process. */
void local_cluster_stop(void);

#endif
