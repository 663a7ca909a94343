/* transfer.h - what the kernel has transferred on a TCP connection.
 *
 * Thread:     any.
 */

#ifndef TL_HTTP_TRANSFER_H
#define TL_HTTP_TRANSFER_H

#include <stdint.h>

struct tcp_transfer {
    uint64_t bytes;    /* the bytes that the other side has sent or acknowledged */
    uint32_t idle_ms;  /* the time since the last data in either direction */
    bool is_congested; /* true if output waits for the network, although the receiver has space */
};

/* Returns the state of a socket, or zeros if the kernel does not report it. */
struct tcp_transfer tcp_transfer_of(int fd);

#endif
