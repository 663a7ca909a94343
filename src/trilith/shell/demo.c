/* demo.c - the verb demo: runs a temporary local cluster and a shell for it. */

#include <errno.h>
#include <stdio.h>

#include "../admin/init.h"
#include "local_cluster.h"
#include "trilith/base/assert.h"
#include "trilith/base/strbuf.h"

static void print_open_commands(const struct local_cluster *cluster)
{
    (void)fprintf(stderr,
                  "\nFor another terminal:\n"
                  "  curl -X PUT -d granite http://127.0.0.1:%u/v1/kv/stone\n"
                  "  curl http://127.0.0.1:%u/v1/kv/stone\n"
                  "  %s -e %s status\n",
                  cluster->port, cluster->port + cluster->nodes_count - 1, program_invocation_name,
                  cluster->endpoints);
}

/* Prints example commands for a secured cluster. They refer to files instead of containing the
 * token, because other users of the machine can see arguments. */
static void print_secure_commands(const struct local_cluster *cluster)
{
    struct strbuf directory = {}; /* the path, escaped for single quotes in sh(1) */
    for (const char *at = cluster->directory; *at != '\0'; at++) {
        strbuf_add(&directory, *at == '\'' ? bytes_of("'\\''") : bytes_make(at, 1));
    }
    static const char curl[] =
        "curl --cacert \"$keys/" KEY_FILE_CA "\" -H @\"$keys/" LOCAL_CLUSTER_HEADER "\"";
    (void)fprintf(
        stderr,
        "A browser warns of the unknown CA. The dashboard asks for the token in " LOCAL_CLUSTER_KEYS
        "/" KEY_FILE_TOKEN ".\n"
        "\nFor another terminal:\n"
        "  keys='%s/" LOCAL_CLUSTER_KEYS "'\n"
        "  %s -X PUT -d granite https://127.0.0.1:%u/v1/kv/stone\n"
        "  %s https://127.0.0.1:%u/v1/kv/stone\n"
        "  %s -e %s --secret-file \"$keys/" KEY_FILE_SECRET "\" status\n",
        (const char *)directory.data, curl, cluster->port, curl,
        cluster->port + cluster->nodes_count - 1, program_invocation_name, cluster->endpoints);
    strbuf_clear(&directory);
}

/* Prints the demo's URLs and hints on standard error, because standard output carries only
 * results. */
static void greet(const struct local_cluster *cluster)
{
    const char *scheme = cluster->is_secure ? "https" : "http";
    (void)fprintf(stderr, "Ready, with data in %s until this shell ends:\n", cluster->directory);
    for (uint32_t i = 0; i < cluster->nodes_count; i++) {
        (void)fprintf(stderr, "  %s://127.0.0.1:%u\n", scheme, cluster->port + i);
    }
    (void)fprintf(stderr, "Dashboard: %s://127.0.0.1:%u/ui/\n", scheme, cluster->port);
    if (cluster->is_secure) {
        print_secure_commands(cluster);
    } else {
        print_open_commands(cluster);
    }
    (void)fprintf(stderr,
                  "\nIn this shell, try: get 'stone', status, %sfailProcess (a node that exits is "
                  "restarted after %u to %u s).\n",
                  cluster->is_secure ? "token add shop --write shop/, " : "", LOCAL_CLUSTER_PAUSE_S,
                  2 * LOCAL_CLUSTER_PAUSE_S);
}

/* Loads the demo cluster's credentials. The user's own belong to another cluster, and are
 * ignored. */
static bool load_credentials(struct cli *cli, const struct local_cluster *cluster)
{
    static const char name[] = "/" LOCAL_CLUSTER_KEYS "/" KEY_FILE_SECRET;
    char path[sizeof cluster->directory + sizeof name];
    (void)snprintf(path, sizeof path, "%s%s", cluster->directory, name);
    return cli_load_credentials(cli, &(struct trilith_credentials_options){.secret_file = path});
}

int cli_demo(struct cli *cli)
{
    uint32_t nodes_count = cli->options->demo.nodes_count;
    if (nodes_count == 0)
        nodes_count = TL_MIN(3 * TL_MAX(cli->options->demo.shards_count, 1), CLI_NODES_MAX);
    struct local_cluster cluster;
    if (!local_cluster_start(nodes_count, cli->options->demo.shards_count,
                             cli->options->demo.is_secure, &cluster))
        return TRILITH_ERROR;
    int code = TRILITH_ERROR;
    if (!cli->options->demo.is_secure || load_credentials(cli, &cluster)) {
        greet(&cluster);
        cli->endpoints = cluster.endpoints;
        code = cli_shell(cli);
    }
    local_cluster_stop();
    return code;
}
