/* address.h - parsing of "host:port" addresses.
 *
 * Role:       Parses the addresses that operators and peers write, HOST:PORT and [IPV6]:PORT, and
 *             the name of a node, HOST:PORT/PEERPORT. Does not resolve names.
 * Thread:     pure.
 */

#ifndef TL_ADDRESS_H
#define TL_ADDRESS_H

#include "trilith/base/buf.h"
#include "trilith/base/error.h"

#define ADDRESS_HOST_BYTES_MAX 256u /* NUL included; a DNS name has at most 253 characters */

struct address {
    /* host name or IP address, without the brackets of an IPv6 literal */
    char host[ADDRESS_HOST_BYTES_MAX];
    uint16_t port; /* 1 ... 65535 */
};

/* Parses HOST:PORT or [IPV6]:PORT. Returns TL_ERR_INVALID for no port, port 0 or above 65535, an
 * empty or too long host, a colon in a host without brackets, or characters that neither a name nor
 * a literal can contain. */
enum tl_err address_parse(struct bytes text, struct address *out_address);

/* Returns whether the host is 0.0.0.0 or "::". A node can listen on such an address, but cannot be
 * reached at it. */
bool address_is_wildcard(const struct address *address);

/* Returns a host in the form in which it is compared and written into certificates: a name without
 * its final dot, and an IPv6 address without its zone. The result is a prefix of `host`. */
struct bytes address_bare_host(struct bytes host);

/* A node listens for peers at its port plus this offset, unless its name has a PEERPORT. */
#define ADDRESS_PEER_PORT_OFFSET 10000u

/* Parses HOST:PORT[/PEERPORT] into the node's address and the address that its peers use. The
 * latter is "" when the text has no PEERPORT and PORT + ADDRESS_PEER_PORT_OFFSET is above 65535:
 * such a text identifies a node, but does not say how to reach it.
 *
 * Each output buffer has buffer_bytes bytes; ADDRESS_HOST_BYTES_MAX + 10 is enough.
 *
 * Returns TL_ERR_INVALID for the errors of address_parse(), a wildcard, an invalid peer port, or
 * too small a buffer. */
enum tl_err address_parse_node(struct bytes text, char *out_address, char *out_peer_address,
                               size_t buffer_bytes);

#endif
