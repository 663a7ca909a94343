/* leaders.h - the map of a cluster with shards, and which of its nodes a load may use.
 *
 * Role:       Reads /v1/tablets, and checks addresses by the rules of trilith_client_set_routing().
 *             Each function waits for a response, for at most a few seconds.
 * Thread:     one.
 */

#ifndef TL_BENCH_LEADERS_H
#define TL_BENCH_LEADERS_H

#include "trilith/client.h"
#include "trilith/client/client_replicas.h"
#include "trilith/wire/tablet.h"

#define LEADERS_ADDRESS_BYTES 280u
#define LEADERS_ENDPOINT_BYTES 288u

struct leaders {
    /* The borrowed credentials for requests to the cluster, or NULL. */
    const struct trilith_credentials *credentials;
    bool uses_tls;
    char cluster_id[40];
    /* The address of each tablet's leader, from tablet 1 on; empty if unknown. */
    char addresses[TABLETS_COUNT][LEADERS_ADDRESS_BYTES];
    /* The replicas of the tablets, which the caller frees; NULL if the nodes do not list them. */
    struct client_replicas *replicas;
};

/* Returns false if the load cannot be routed: the targets have no tablets or do not respond, or a
 * token would be sent without TLS. */
bool leaders_read(const char *targets, const struct trilith_credentials *credentials,
                  struct leaders *out_leaders);
/* Returns whether a node of the cluster responds at the address. The endpoint has a scheme. */
bool leaders_check(const struct leaders *leaders, const char *address,
                   char out_endpoint[LEADERS_ENDPOINT_BYTES]);

#endif
