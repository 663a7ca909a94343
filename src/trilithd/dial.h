/* dial.h - a blocking connection with a deadline, with or without TLS.
 *
 * Role:       Used by the parts of the server that run outside the event loop.
 * Thread:     any, but one thread for each connection.
 */

#ifndef TL_TRILITHD_DIAL_H
#define TL_TRILITHD_DIAL_H

#include <netdb.h>

#include "trilith/security/tls.h"

struct dial {
    int fd;
    struct tls *tls;
    uint64_t deadline_ns;
};

/* Connects, and completes the handshake of `tls`, which may be NULL. The connection takes ownership
 * of `tls`. The timeout covers the connection's whole lifetime. The caller must call dial_close()
 * even after a failure. */
bool dial_open(struct dial *dial, const struct addrinfo *place, struct tls *tls,
               uint64_t timeout_ns);
void dial_close(struct dial *dial);

bool dial_send(struct dial *dial, struct bytes bytes);
/* Returns the number of bytes received; 0 at the end of the connection, and after any error. */
size_t dial_receive(struct dial *dial, uint8_t *out_bytes, size_t capacity);

#endif
