/* protocol.h - requests and responses of other stores, for comparisons with them.
 *
 * Role:       The bytes of a request, and where its response ends; see bench/protocols.c.
 *             One request at a time on a connection.
 * Thread:     one.
 */

#ifndef TL_BENCH_PROTOCOL_H
#define TL_BENCH_PROTOCOL_H

#include <stddef.h>
#include <stdint.h>

#define RESPONSE_HEAD_BYTES_MAX 8192u
/* The maximum size of a request for one key, without its value. */
#define REQUEST_HEAD_BYTES_MAX 1024u

/* The response that a connection waits for, and the connection's protocol state. All zeros for a
 * new connection. */
struct response {
    /* The outcome of a complete response as an HTTP status: 200 or 201 for success, 404 for an
     * absent key, and any other value for a failure. */
    int status;
    size_t head_bytes; /* the bytes used in `head` */
    size_t body_left;  /* the bytes of the body that have not arrived; valid after the headers */
    size_t leader_at;  /* the offset of Trilith-Leader's value in `head`, or 0 */
    bool is_head_done;
    char head[RESPONSE_HEAD_BYTES_MAX];
    uint32_t stream; /* the HTTP/2 stream of the last request, or 0 */
    bool is_get;
    bool owes_settings; /* true if the next request must acknowledge SETTINGS */
    bool owes_ping;
    char ping[8];
    uint64_t unacknowledged_bytes; /* received bytes not yet returned to the connection's window */
};

struct load_settings;
struct prng;

struct protocol {
    size_t value_bytes_max;
    /* Writes a put, or a get if `value` is NULL. Returns the length of the request. */
    size_t (*write)(struct response *response, char *out_request, const char *key,
                    const char *value, size_t value_bytes);
    /* Writes a request of LOAD_COUNT, LOAD_PAGE or LOAD_BATCH, and returns its length. NULL if the
     * protocol lacks these modes. */
    size_t (*write_many)(struct response *response, char *out_request,
                         const struct load_settings *settings, struct prng *prng,
                         const char *value);
    /* Consumes received bytes. Returns true if the response is complete. */
    bool (*consume)(struct response *response, const char *data, size_t count);
};

#endif
