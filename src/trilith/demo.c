/* demo.c - demo: nodes on this machine, and a shell; both end together. */

#include <errno.h>
#include <stdio.h>

#include "local_cluster.h"
#include "trilith/base/assert.h"

/* On standard error, as all messages of the shell: its output has the answers alone. */
static void greet(const struct local_cluster *cluster)
{
    (void)fprintf(stderr, "Ready, with data in %s until this shell ends:\n", cluster->directory);
    for (uint32_t i = 0; i < cluster->nodes_count; i++) {
        (void)fprintf(stderr, "  http://127.0.0.1:%u\n", cluster->port + i);
    }
    (void)fprintf(stderr, "Dashboard: http://127.0.0.1:%u/ui/\n", cluster->port);
    (void)fprintf(stderr,
                  "\nFor another terminal:\n"
                  "  curl -X PUT -d granite http://127.0.0.1:%u/v1/kv/stone\n"
                  "  curl http://127.0.0.1:%u/v1/kv/stone\n"
                  "  %s -e %s status\n"
                  "\nFor this one: get 'stone', status, failProcess (a node that has ended starts "
                  "again after %u to %u s).\n",
                  cluster->port, cluster->port + cluster->nodes_count - 1, program_invocation_name,
                  cluster->endpoints, LOCAL_CLUSTER_PAUSE_S, 2 * LOCAL_CLUSTER_PAUSE_S);
}

int cli_demo(struct cli *cli)
{
    uint32_t nodes_count = cli->nodes_count;
    if (nodes_count == 0) nodes_count = TL_MIN(3 * TL_MAX(cli->shards_count, 1), CLI_NODES_MAX);
    struct local_cluster cluster;
    if (!local_cluster_start(nodes_count, cli->shards_count, &cluster)) return TRILITH_ERROR;
    greet(&cluster);
    cli->endpoints = cluster.endpoints;
    int code = cli_shell(cli);
    local_cluster_stop();
    return code;
}
