/* protocol.h - requests and answers of other stores, for comparisons with them.
 *
 * Role:       The bytes of a put or a get, and where its answer ends: RESP (Redis), and gRPC on
 *             HTTP/2 without TLS (etcd). One request at a time on a connection.
 * Thread:     one.
 */

#ifndef TL_BENCH_PROTOCOL_H
#define TL_BENCH_PROTOCOL_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#define RESPONSE_HEAD_BYTES_MAX 8192u
/* A request has room for its value and this. */
#define REQUEST_HEAD_BYTES_MAX 1024u

/* The answer that a connection waits for, and what later requests on it depend on. All zeros for a
 * new connection. */
struct response {
    int status; /* once it is complete, as of HTTP: 200, 201; 404: no such key; else: failed */
    size_t head_bytes; /* in `head` */
    size_t body_left;  /* valid once the head is complete */
    size_t leader_at;  /* of the value of Trilith-Leader in `head`; 0: there is none */
    bool is_head_done;
    char head[RESPONSE_HEAD_BYTES_MAX];
    /* HTTP/2 */
    uint32_t stream; /* of the last request; 0: none yet */
    bool is_get;
    bool owes_settings; /* an acknowledgement, sent with the next request; likewise: */
    bool owes_ping;
    char ping[8];
    uint64_t unacknowledged_bytes; /* received, of the connection's window */
};

struct protocol {
    size_t value_bytes_max;
    /* Writes the request, returns its length. value NULL: a get. */
    size_t (*write)(struct response *response, char *out_request, const char *key,
                    const char *value, size_t value_bytes);
    /* Takes what has arrived; true: the answer is complete. */
    bool (*take)(struct response *response, const char *data, size_t count);
};

extern const struct protocol redis_protocol;
extern const struct protocol etcd_protocol;

#endif
