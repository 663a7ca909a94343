/* leaders.h - the map of a cluster with shards, and which of its leaders a load may use.
 *
 * Role:       Reads /v1/tablets, and checks addresses by the rules of trilith_client_set_routing().
 *             Each function waits for a response, for at most a few seconds.
 * Thread:     one.
 */

#ifndef TL_BENCH_LEADERS_H
#define TL_BENCH_LEADERS_H

#include "trilith/client.h"
#include "trilith/wire/tablet.h"

#define LEADERS_ADDRESS_BYTES 280u
#define LEADERS_ENDPOINT_BYTES 288u

struct leaders {
    const struct trilith_credentials *credentials; /* borrowed; may be NULL */
    bool uses_tls;
    char cluster_id[40];
    char addresses[TABLETS_COUNT][LEADERS_ADDRESS_BYTES]; /* from tablet 1 on; "" if unknown */
};

/* Returns false if the load cannot be routed: the targets have no tablets or do not respond, or a
 * token would be sent without TLS. */
bool leaders_read(const char *targets, const struct trilith_credentials *credentials,
                  struct leaders *out_leaders);
/* Returns whether a node of the cluster responds at the address. The endpoint has a scheme. */
bool leaders_check(const struct leaders *leaders, const char *address,
                   char out_endpoint[LEADERS_ENDPOINT_BYTES]);

#endif
