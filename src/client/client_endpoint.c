/* client_endpoint.c - parses the endpoints that a user has typed. */

#include "trilith/client/client_endpoint.h"

#include <arpa/inet.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>

#include "trilith/base/decimal.h"

#define PORT_MAX 65535u
#define BLANKS " \t\r\n"
#define NAME_CHARACTERS "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789.-_"
#define TOO_LONG "an endpoint is too long"

struct scheme {
    const char *name;
    unsigned long port; /* the default port; 0 if the endpoint must name a port */
};

/* The accepted URL schemes. The last entry matches an endpoint without a scheme. */
static const struct scheme schemes[] = {{"http://", 80}, {"https://", 443}, {"", 0}};

static const struct scheme *find_scheme(const char *endpoint)
{
    const struct scheme *scheme = schemes;
    while (strncasecmp(endpoint, scheme->name, strlen(scheme->name)) != 0) scheme++;
    return scheme;
}

/* Returns the port, or 0 if the text is not a valid port. */
static unsigned long parse_port(const char *text)
{
    uint64_t port;
    return parse_u64_between(bytes_of(text), 1, PORT_MAX, &port) ? port : 0;
}

/* Returns whether the text is a name, an IPv4 address, [IPv6] or [IPv6%ZONE]. */
static bool is_host(const char *text)
{
    if (text[0] != '[') return text[strspn(text, NAME_CHARACTERS)] == '\0';
    char literal[INET6_ADDRSTRLEN] = "";
    size_t count = strcspn(text + 1, "%]");
    if (count >= sizeof literal) return false;
    memcpy(literal, text + 1, count);
    const char *end = text + 1 + count;
    if (*end == '%') end += 1 + strspn(end + 1, NAME_CHARACTERS);
    struct in6_addr address;
    return strcmp(end, "]") == 0 && inet_pton(AF_INET6, literal, &address) == 1;
}

/* Converts one endpoint, and changes `text` in doing so. Returns NULL, or why it is refused. */
static const char *normalize(char *text, char out_endpoint[CLIENT_ENDPOINT_BYTES_MAX])
{
    const struct scheme *scheme = find_scheme(text);
    char *host = text + strlen(scheme->name);
    if (strstr(host, "://") != NULL) return "the scheme of a URL must be http:// or https://";
    if (strchr(host, '@') != NULL) {
        return "a URL cannot contain a user or a password; name a token with --token-file";
    }

    char *path = host + strcspn(host, "/?#");
    if (path[0] != '\0' && strcmp(path, "/") != 0) return "a URL cannot have a path or a query";
    path[0] = '\0';

    char *bracket = strchr(host, ']'); /* the end of an IPv6 address */
    char *colon = strrchr(bracket != NULL ? bracket : host, ':');
    if (host[0] == '\0' || colon == host) return "the host is missing";
    if (colon == NULL && scheme->port == 0) return "the port is missing";
    unsigned long port = colon != NULL ? parse_port(colon + 1) : scheme->port;
    if (port == 0) return "a port must be a number from 1 to 65535";

    if (colon != NULL) colon[0] = '\0';
    if (!is_host(host)) return "a host must be a name or an IP address, with IPv6 in brackets";
    int count =
        snprintf(out_endpoint, CLIENT_ENDPOINT_BYTES_MAX, "%s%s:%lu", scheme->name, host, port);
    return count < (int)CLIENT_ENDPOINT_BYTES_MAX ? NULL : TOO_LONG;
}

const char *client_endpoint_parse(const char **list, char out_endpoint[CLIENT_ENDPOINT_BYTES_MAX])
{
    const char *first = *list + strspn(*list, BLANKS);
    size_t count = strcspn(first, ",");
    *list = first + count + (first[count] == ',');
    *list += strspn(*list, BLANKS);
    while (count > 0 && strchr(BLANKS, first[count - 1]) != NULL) count--;
    char text[CLIENT_ENDPOINT_BYTES_MAX] = "";
    if (count >= sizeof text) return TOO_LONG;
    memcpy(text, first, count);
    return normalize(text, out_endpoint);
}

bool client_is_node_address(const char *address)
{
    size_t count =
        strspn(address, "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789.-_:[]");
    return address[count] == '\0' && count < CLIENT_ENDPOINT_BYTES_MAX &&
           strchr(address, ':') != NULL;
}
