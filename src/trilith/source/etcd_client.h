/* etcd_client.h - calls to one member of etcd, with authentication and retries.
 *
 * Role:       Uses gRPC, because etcd's JSON gateway may be disabled, and refuses users that
 *             authenticate with a certificate.
 * Thread:     one.
 */

#ifndef TRILITH_ETCD_CLIENT_H
#define TRILITH_ETCD_CLIENT_H

#include "../common/cli.h"
#include "src/encoding/etcd.pb-c.h"
#include "trilith/base/strbuf.h"
#include "trilith/client/client_grpc.h"

struct etcd_client {
    struct client_grpc *channel;
    struct strbuf endpoint;
    struct strbuf token; /* the metadata with the result of Authenticate; empty without a user */
    uint32_t timeout_ms;
    bool is_auth_off;                     /* true if etcd has said that it needs no login */
    bool has_connected;                   /* true once a call has succeeded */
    struct client_grpc_response response; /* the outcome of the last call */
};

/* Prepares a client for --etcd, and returns an exit code. The caller closes it in any case. */
int etcd_client_open(struct etcd_client *out_client, struct cli *cli, const char *url);
void etcd_client_close(struct etcd_client *client);

/* Makes a call that may be repeated. Returns a response of the given type, which the caller frees
 * with etcd_free(), or NULL after an error. */
void *etcd_client_call(struct etcd_client *client, const char *path,
                       const ProtobufCMessage *request, const ProtobufCMessageDescriptor *type);
void etcd_free(void *response); /* accepts NULL */
/* Prints why the last call has failed, and returns the exit code. */
int etcd_client_report(const struct etcd_client *client);

#endif
