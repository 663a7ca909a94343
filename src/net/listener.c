/* listener.c - sockets that listen at every address of a host. */

#include "trilith/net/listener.h"

#include <arpa/inet.h>
#include <errno.h>
#include <netdb.h>
#include <string.h>
#include <unistd.h>

#include "net_internal.h"
#include "trilith/base/log.h"

#define LISTEN_BACKLOG 1024 /* large, because many clients connect at once after a restart */

static socklen_t address_bytes(const union socket_address *address)
{
    return address->any.sa_family == AF_INET6 ? sizeof address->v6 : sizeof address->v4;
}

static void set_port(union socket_address *address, uint16_t port)
{
    if (address->any.sa_family == AF_INET6) {
        address->v6.sin6_port = htons(port);
    } else {
        address->v4.sin_port = htons(port);
    }
}

uint16_t listen_bound_port(int fd)
{
    union socket_address address = {.any.sa_family = AF_UNSPEC};
    socklen_t bytes = sizeof address;
    if (getsockname(fd, &address.any, &bytes) != 0) return 0;
    return ntohs(address.any.sa_family == AF_INET6 ? address.v6.sin6_port : address.v4.sin_port);
}

static int set_options(int fd, const union socket_address *where, bool is_alone)
{
    int on = 1; /* SO_REUSEADDR lets a restarted node bind despite connections in TIME_WAIT */
    if (setsockopt(fd, SOL_SOCKET, SO_REUSEADDR, &on, sizeof on) != 0) return -1;
    if (where->any.sa_family != AF_INET6) return 0;
    /* If this is the only listening socket, let it accept IPv4 as well as IPv6. */
    int is_v6_only = is_alone ? 0 : 1;
    return setsockopt(fd, IPPROTO_IPV6, IPV6_V6ONLY, &is_v6_only, sizeof is_v6_only);
}

/* Returns a listening socket, or -1 with errno set. */
static int listen_at(const union socket_address *where, bool is_alone)
{
    int fd = socket(where->any.sa_family, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);
    if (fd < 0) return -1;
    if (set_options(fd, where, is_alone) != 0 || bind(fd, &where->any, address_bytes(where)) != 0 ||
        listen(fd, LISTEN_BACKLOG) != 0) {
        int reason = errno;
        (void)close(fd); /* the socket has carried no data, so an error is ignored */
        errno = reason;
        return -1;
    }
    return fd;
}

/* Returns whether the errno value means that this machine does not have the address, which can then
 * be skipped. For example, /etc/hosts lists ::1 even if the machine has no IPv6. */
static bool is_address_unavailable(int reason)
{
    return reason == EADDRNOTAVAIL || reason == EAFNOSUPPORT;
}

/* Opens a listening socket for each address in `list`, skipping addresses that this machine does
 * not have. Returns 0 or an errno value. */
static int listen_at_all(struct address_list *list, uint16_t port, struct listen_sockets *sockets)
{
    int reason = 0;
    for (uint32_t i = 0; i < list->count; i++) {
        set_port(&list->at[i], port);
        int fd = listen_at(&list->at[i], list->count == 1);
        if (fd >= 0) {
            sockets->fds[sockets->count++] = fd;
            if (port == 0) port = listen_bound_port(fd);
        } else if (is_address_unavailable(errno)) {
            reason = errno;
        } else {
            return errno;
        }
    }
    return sockets->count > 0 ? 0 : reason;
}

/* Finds the addresses at which a host is bound. */
static enum tl_err resolve(const char *name, uint16_t port, struct address_list *out_list,
                           struct tl_fault *out_fault)
{
    const char *host = strcmp(name, LISTEN_EVERYWHERE) == 0 ? NULL : name;
    int rc = address_list_resolve(host, port, AI_PASSIVE, out_list);
    if (rc == 0) return TL_OK;
    tl_fault_set(out_fault, "", UINT32_MAX, 0, "cannot listen on %s port %u: %s", name,
                 (unsigned)port, gai_strerror(rc));
    return TL_ERR_NOT_FOUND;
}

enum tl_err listen_sockets_open(const char *host, uint16_t port, struct listen_sockets *out_sockets,
                                struct tl_fault *out_fault)
{
    const char *name = host != NULL ? host : LISTEN_EVERYWHERE;
    struct address_list list = {};
    enum tl_err err = resolve(name, port, &list, out_fault);
    if (err != TL_OK) return err;

    struct listen_sockets sockets = {};
    list.count = TL_MIN(list.count, LISTEN_SOCKETS_MAX);
    int reason = listen_at_all(&list, port, &sockets);
    if (reason != 0) {
        listen_sockets_close(&sockets);
        tl_fault_set(out_fault, "", UINT32_MAX, 0, "cannot listen on %s port %u: %s", name,
                     (unsigned)port, strerror(reason));
        if (is_address_unavailable(reason)) return TL_ERR_NOT_FOUND;
        if (reason == EACCES || reason == EPERM) return TL_ERR_INVALID;
        return reason == EADDRINUSE ? TL_ERR_IN_USE : TL_ERR_FULL;
    }

    *out_sockets = sockets;
    return TL_OK;
}

void listen_sockets_close(struct listen_sockets *sockets)
{
    for (uint32_t i = 0; i < sockets->count; i++) {
        if (sockets->fds[i] >= 0) (void)close(sockets->fds[i]);
    }
    sockets->count = 0;
}

/* Formats an address as IP:PORT. An IPv4 client of an IPv6 socket gets its IPv4 address. */
static void format_address(const union socket_address *address,
                           char out_text[LISTEN_ADDRESS_TEXT_BYTES])
{
    bool is_v6 = address->any.sa_family == AF_INET6;
    unsigned port = ntohs(is_v6 ? address->v6.sin6_port : address->v4.sin_port);
    const void *binary = is_v6 ? (const void *)&address->v6.sin6_addr : &address->v4.sin_addr;
    if (is_v6 && IN6_IS_ADDR_V4MAPPED(&address->v6.sin6_addr)) {
        binary = &address->v6.sin6_addr.s6_addr[12];
        is_v6 = false;
    }
    char host[INET6_ADDRSTRLEN] = "?";
    /* If inet_ntop() cannot format the address, `host` keeps the placeholder "?". */
    (void)inet_ntop(is_v6 ? AF_INET6 : AF_INET, binary, host, sizeof host);
    (void)text_format(out_text, LISTEN_ADDRESS_TEXT_BYTES, is_v6 ? "[%s]:%u" : "%s:%u", host, port);
}

void listen_describe_client(const struct uv_tcp_s *tcp, char out_text[LISTEN_ADDRESS_TEXT_BYTES])
{
    union socket_address address;
    int bytes = sizeof address;
    if (uv_tcp_getpeername(tcp, &address.any, &bytes) == 0) {
        format_address(&address, out_text);
    } else {
        (void)text_format(out_text, LISTEN_ADDRESS_TEXT_BYTES, "unknown");
    }
}

void listen_sockets_describe(const struct listen_sockets *sockets, char out_text[LISTEN_TEXT_BYTES])
{
    size_t at = 0;
    out_text[0] = '\0';
    for (uint32_t i = 0; i < sockets->count; i++) {
        union socket_address address = {.any.sa_family = AF_UNSPEC};
        socklen_t bytes = sizeof address;
        char text[LISTEN_ADDRESS_TEXT_BYTES];
        if (getsockname(sockets->fds[i], &address.any, &bytes) != 0) continue;
        format_address(&address, text);
        at += text_format(out_text + at, LISTEN_TEXT_BYTES - at, "%s%s", at > 0 ? "," : "", text);
    }
}

/* ---- host names that resolve to loopback ---- */

static bool is_loopback(const union socket_address *address)
{
    if (address->any.sa_family == AF_INET6) return IN6_IS_ADDR_LOOPBACK(&address->v6.sin6_addr);
    return ntohl(address->v4.sin_addr.s_addr) >> 24 == IN_LOOPBACKNET;
}

enum tl_err listen_check_loopback(const char *host, uint16_t port, struct tl_fault *out_fault)
{
    struct address_list list = {};
    enum tl_err err = resolve(host, port, &list, out_fault);
    if (err != TL_OK) return err;
    for (uint32_t i = 0; i < list.count; i++) {
        if (is_loopback(&list.at[i])) continue;
        char text[LISTEN_ADDRESS_TEXT_BYTES];
        format_address(&list.at[i], text);
        tl_fault_set(out_fault, "", UINT32_MAX, 0, "%s is not on loopback", text);
        return TL_ERR_INVALID;
    }
    return TL_OK;
}

static bool host_is_loopback(const char *host)
{
    struct tl_fault fault;
    return listen_check_loopback(host, 0, &fault) == TL_OK;
}

static bool is_literal(const char *host)
{
    struct in6_addr ip;
    return inet_pton(AF_INET, host, &ip) == 1 || inet_pton(AF_INET6, host, &ip) == 1;
}

bool listen_misses_others(const char *own_address, const struct member *members,
                          uint32_t members_count)
{
    struct address own;
    enum tl_err err = address_parse(bytes_of(own_address), &own);
    TL_ASSERT(err == TL_OK); /* the node's own address was validated at startup */
    if (is_literal(own.host) || !host_is_loopback(own.host)) return false;
    for (uint32_t i = 0; i < members_count; i++) {
        struct address other;
        if (address_parse(bytes_of(members[i].address), &other) != TL_OK) continue;
        if (strcmp(other.host, own.host) != 0 && !host_is_loopback(other.host)) return true;
    }
    return false;
}
