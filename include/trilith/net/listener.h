/* listener.h - sockets that listen at every address of a host.
 *
 * Role:       Opens the sockets of the HTTP front end and of the peers' transport, so that a name
 *             means the same for both: all of its IPv4 and IPv6 addresses that this machine has.
 * Thread:     any.
 * Blocking:   for the name servers, when the host is a name.
 */

#ifndef TL_LISTENER_H
#define TL_LISTENER_H

#include "trilith/wire/genesis.h"

#define LISTEN_SOCKETS_MAX 8u
#define LISTEN_EVERYWHERE "*" /* as a host: every address of this machine */
#define LISTEN_TEXT_BYTES 512u

struct listen_sockets {
    uint32_t count;
    int fds[LISTEN_SOCKETS_MAX]; /* -1: another owner has taken the descriptor */
};

/* Binds nonblocking sockets and listens. An IPv6 socket also accepts IPv4 connections only if it is
 * the only socket and bound to every address ("::"). Addresses of the name that this machine does
 * not have are skipped, unless it has none of them.
 *
 * host         name or literal; NULL or LISTEN_EVERYWHERE: every address
 * port         0: the kernel's choice, the same at each address
 * out_sockets  on TL_OK at least one; the caller's, until listen_sockets_close().
 *
 * TL_ERR_NOT_FOUND  the host does not resolve, or this machine has none of its addresses.
 * TL_ERR_IN_USE     the port is in use at one of the addresses: nothing is left open.
 * TL_ERR_INVALID    this process may not have the port, one below 1024 for instance.
 * TL_ERR_FULL       anything else: no descriptor is left, say. *out_fault says what. */
TL_MUST_CHECK enum tl_err listen_sockets_open(const char *host, uint16_t port,
                                              struct listen_sockets *out_sockets,
                                              struct tl_fault *out_fault);
/* Closes the sockets that no other owner has taken. */
void listen_sockets_close(struct listen_sockets *sockets);

/* Writes the addresses that are actually bound, such as "127.0.0.1:8081,[::1]:8081". Must be called
 * before another owner takes the sockets. */
void listen_sockets_describe(const struct listen_sockets *sockets,
                             char out_text[LISTEN_TEXT_BYTES]);

/* Returns whether other members could not reach a node that listens only at the host of its own
 * address. That is so if the host is a name that resolves to a loopback address here (Debian's
 * /etc/hosts has "127.0.1.1 HOSTNAME"), while another member's host does not, or is unknown here.
 * Returns false for a literal address. */
bool listen_misses_others(const char *own_address, const struct member *members,
                          uint32_t members_count);

#endif
