/* address.c - parsing of "host:port" addresses. */

#include "trilith/base/address.h"

#include <arpa/inet.h>
#include <stdio.h>

#include "trilith/base/decimal.h"

/* Returns whether the character is a letter, a digit, or punctuation of a host name or of an IPv6
 * literal with a zone. So an address needs no escapes in a log line, a file name or a JSON text. */
static bool is_host_character(char c, bool is_bracketed)
{
    if ((c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z') || (c >= '0' && c <= '9')) {
        return true;
    }
    return c == '.' || c == '-' || c == '_' || (is_bracketed && (c == ':' || c == '%'));
}

static bool parse_port(const char *text, size_t count, uint16_t *out_port)
{
    uint64_t port;
    if (count > 5 || !parse_u64_between(bytes_make(text, count), 1, UINT16_MAX, &port))
        return false;
    *out_port = (uint16_t)port;
    return true;
}

enum tl_err address_parse(struct bytes text, struct address *out_address)
{
    /* The port follows the last colon, because an IPv6 host contains colons too. */
    const char *at = (const char *)text.data;
    size_t colon = text.count;
    while (colon > 0 && at[colon - 1] != ':') colon--;
    if (colon == 0) {
        return TL_ERR_INVALID;
    }
    struct address address = {};
    if (!parse_port(at + colon, text.count - colon, &address.port)) {
        return TL_ERR_INVALID;
    }

    size_t host_count = colon - 1;
    bool is_bracketed = host_count >= 2 && at[0] == '[' && at[host_count - 1] == ']';
    if (is_bracketed) {
        at++;
        host_count -= 2;
    }
    if (host_count == 0 || host_count >= sizeof address.host) {
        return TL_ERR_INVALID;
    }

    for (size_t i = 0; i < host_count; i++) {
        if (!is_host_character(at[i], is_bracketed)) {
            return TL_ERR_INVALID;
        }
        address.host[i] = at[i];
    }

    *out_address = address;
    return TL_OK;
}

struct bytes address_bare_host(struct bytes host)
{
    if (host.count < 2) return host;
    const uint8_t *zone = memchr(host.data, '%', host.count);
    if (zone != NULL && memchr(host.data, ':', host.count) != NULL) {
        host.count = (size_t)(zone - host.data);
    } else if (host.data[host.count - 1] == '.') {
        host.count--;
    }
    return host;
}

bool address_is_wildcard(const struct address *address)
{
    static const struct in6_addr any = IN6ADDR_ANY_INIT;
    struct in6_addr ip = any;
    if (inet_pton(AF_INET6, address->host, &ip) != 1 &&
        inet_pton(AF_INET, address->host, &ip) != 1) {
        return false;
    }
    return memcmp(&ip, &any, sizeof ip) == 0;
}

enum tl_err address_parse_node(struct bytes text, char *out_address, char *out_peer_address,
                               size_t buffer_bytes)
{
    size_t slash = 0;
    while (slash < text.count && text.data[slash] != '/') slash++;
    struct address address;
    if (slash >= buffer_bytes || address_parse(bytes_make(text.data, slash), &address) != TL_OK ||
        address_is_wildcard(&address)) {
        return TL_ERR_INVALID;
    }

    uint16_t peer_port = 0;
    if (slash < text.count) {
        const char *port = (const char *)text.data + slash + 1;
        if (!parse_port(port, text.count - slash - 1, &peer_port)) {
            return TL_ERR_INVALID;
        }
    } else if (address.port + ADDRESS_PEER_PORT_OFFSET <= UINT16_MAX) {
        peer_port = (uint16_t)(address.port + ADDRESS_PEER_PORT_OFFSET);
    }

    size_t colon = slash;
    while (text.data[colon - 1] != ':') colon--;
    char peer_address[ADDRESS_HOST_BYTES_MAX + 16];
    int length = snprintf(peer_address, sizeof peer_address, "%.*s%u", (int)colon,
                          (const char *)text.data, (unsigned)peer_port);
    if (length < 0 || (size_t)length >= TL_MIN(buffer_bytes, sizeof peer_address)) {
        return TL_ERR_INVALID;
    }

    memcpy(out_address, text.data, slash);
    out_address[slash] = '\0';
    memcpy(out_peer_address, peer_address, (size_t)length + 1);
    /* If the default peer port would exceed 65535, the node has no peer address. */
    if (peer_port == 0) out_peer_address[0] = '\0';
    return TL_OK;
}
