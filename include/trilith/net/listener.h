/* listener.h - sockets that listen at every address of a host.
 *
 * Role:       Opens the sockets of the HTTP front end and of the peers' transport, so that a name
 *             means the same for both: all of its IPv4 and IPv6 addresses that this machine has.
 * Thread:     any.
 * Blocking:   on DNS lookups, when the host is a name.
 */

#ifndef TL_LISTENER_H
#define TL_LISTENER_H

#include "trilith/wire/genesis.h"

#define LISTEN_SOCKETS_MAX 8u
#define LISTEN_EVERYWHERE "*" /* the host name that stands for every address of this machine */
#define LISTEN_TEXT_BYTES 512u
#define LISTEN_ADDRESS_TEXT_BYTES 56u /* an IPv6 address in brackets, a port, and a NUL */

struct uv_tcp_s;

struct listen_sockets {
    uint32_t count;
    int fds[LISTEN_SOCKETS_MAX]; /* -1 if another owner has taken the descriptor */
};

/* Binds nonblocking sockets and listens. An IPv6 socket also accepts IPv4 connections only if it is
 * the only socket and bound to every address ("::"). Addresses of the name that this machine does
 * not have are skipped, unless it has none of them.
 *
 * host         a name or an IP address; NULL or LISTEN_EVERYWHERE for every address
 * port         0 lets the kernel choose a port, which is the same at each address
 * out_sockets  at least one socket on TL_OK; the caller calls listen_sockets_close()
 *
 * TL_ERR_NOT_FOUND  the host does not resolve, or this machine has none of its addresses.
 * TL_ERR_IN_USE     the port is in use at one of the addresses; nothing is left open.
 * TL_ERR_INVALID    this process may not bind the port, for example a port below 1024.
 * TL_ERR_FULL       any other error, such as too many open files; see *out_fault. */
enum tl_err listen_sockets_open(const char *host, uint16_t port, struct listen_sockets *out_sockets,
                                struct tl_fault *out_fault);
/* Closes the sockets that no other owner has taken. */
void listen_sockets_close(struct listen_sockets *sockets);

/* Returns a socket's port, which the kernel has chosen if port 0 was requested; 0 on error. */
uint16_t listen_bound_port(int fd);

/* Writes the addresses that are actually bound, such as "127.0.0.1:8081,[::1]:8081". Must be called
 * before another owner takes the sockets. */
void listen_sockets_describe(const struct listen_sockets *sockets,
                             char out_text[LISTEN_TEXT_BYTES]);

/* Writes the address of an accepted connection's client, such as "10.0.0.9:41234", or "unknown" if
 * the client has already reset the connection. */
void listen_describe_client(const struct uv_tcp_s *tcp, char out_text[LISTEN_ADDRESS_TEXT_BYTES]);

/* Checks that listen_sockets_open() would bind only loopback addresses for this host.
 *
 * TL_ERR_NOT_FOUND  the host does not resolve.
 * TL_ERR_INVALID    the host has another address, which *out_fault names. */
enum tl_err listen_check_loopback(const char *host, uint16_t port, struct tl_fault *out_fault);

/* Returns whether a node that listens only at the host of its own address would be unreachable for
 * other members. That is the case if the host is a name that resolves to a loopback address on this
 * machine (Debian's /etc/hosts has "127.0.1.1 HOSTNAME"), while another member's host resolves to
 * another address or not at all. Returns false if the host is an IP address. */
bool listen_misses_others(const char *own_address, const struct member *members,
                          uint32_t members_count);

#endif
