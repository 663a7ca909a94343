/* local_cluster.h - a cluster of new nodes on loopback that ends with this process.
 *
 * Role:       A child process, the keeper, starts the nodes in a new temporary directory, and
 *             restarts any node that exits. When this process ends for any reason, the keeper's
 *             socket closes, and the keeper kills the nodes and removes the directory.
 * Thread:     one; at most one cluster at a time.
 * Blocking:   local_cluster_start(), until all nodes are ready.
 */

#ifndef TRILITH_LOCAL_CLUSTER_H
#define TRILITH_LOCAL_CLUSTER_H

#include <limits.h>
#include <stdint.h>

#include "../common/cli.h"

/* A node that exits is restarted after one to two times this delay. */
#define LOCAL_CLUSTER_PAUSE_S 5u

/* A secured cluster has the files of `trilith init` in this subdirectory, and a file with the
 * header line of the root token, for `curl -H @FILE`. */
#define LOCAL_CLUSTER_KEYS "keys"
#define LOCAL_CLUSTER_HEADER "root.header"

struct local_cluster {
    char directory[PATH_MAX]; /* contains PORT/ and PORT.log for each node */
    uint32_t nodes_count;
    uint32_t shards_count; /* 0 for a cluster without shards */
    bool is_secure;
    uint16_t port;                      /* the first node's port; the others follow consecutively */
    char endpoints[CLI_NODES_MAX * 16]; /* the addresses of all nodes, separated by commas */
};

/* Starts a cluster of 1 to CLI_NODES_MAX nodes. Returns false after printing the reason and
 * cleaning up. */
bool local_cluster_start(uint32_t nodes_count, uint32_t shards_count, bool is_secure,
                         struct local_cluster *out_cluster);
/* Stops the nodes, and returns when their directory is removed. SIGINT, SIGTERM and SIGHUP have the
 * same effect before they end the process. */
void local_cluster_stop(void);

#endif
