/* endpoints.c - converts the endpoints that a user has typed into those of libtrilith. */

#include "endpoints.h"

#include <stdlib.h>
#include <strings.h>

#define PORT_MAX 65535u

struct scheme {
    const char *name;
    const char *port; /* the default port; NULL if the endpoint must name a port */
    bool is_plain;
};

/* The accepted URL schemes. The last entry matches an endpoint without a scheme. */
static const struct scheme schemes[] = {
    {"http://", ":80", true}, {"https://", ":443", false}, {"", NULL, false}};

static const struct scheme *find_scheme(const char *endpoint)
{
    const struct scheme *scheme = schemes;
    while (strncasecmp(endpoint, scheme->name, strlen(scheme->name)) != 0) scheme++;
    return scheme;
}

static bool is_port(const char *text)
{
    unsigned long port = strtoul(text, NULL, 10);
    return text[strspn(text, "0123456789")] == '\0' && port >= 1 && port <= PORT_MAX;
}

/* Appends an endpoint to `out`. `address` is the part after the scheme; its final slash is removed.
 * Returns NULL, or the reason why the endpoint is invalid. */
static const char *add_endpoint(const struct scheme *scheme, char *address, struct text *out)
{
    if (strstr(address, "://") != NULL) return "the scheme of a URL must be http:// or https://";
    if (strchr(address, '@') != NULL) {
        return "a URL cannot contain a user or a password; name a token with --token-file";
    }
    char *path = address + strcspn(address, "/?#");
    if (path[0] != '\0' && strcmp(path, "/") != 0) return "a URL cannot have a path or a query";
    path[0] = '\0';
    const char *bracket = strchr(address, ']'); /* the end of an IPv6 address */
    const char *colon = strrchr(bracket != NULL ? bracket : address, ':');
    if (address[0] == '\0' || colon == address) return "the host is missing";
    if (colon == NULL && scheme->port == NULL) return "the port is missing";
    if (colon != NULL && !is_port(colon + 1)) return "a port must be a number from 1 to 65535";
    if (out->count > 0) text_add_byte(out, ',');
    text_add(out, bytes_of(scheme->name));
    text_add(out, bytes_of(address));
    if (colon == NULL) text_add(out, bytes_of(scheme->port));
    return NULL;
}

const char *endpoints_parse(const char *list, bool has_ca, struct text *out)
{
    struct text endpoint = {.count = 0};
    const char *mistake = NULL;
    bool is_plain = true;
    do {
        size_t count = strcspn(list, ",");
        text_cut(&endpoint, 0);
        text_add(&endpoint, bytes_make(list, count));
        const struct scheme *scheme = find_scheme((const char *)endpoint.data);
        mistake = add_endpoint(scheme, (char *)endpoint.data + strlen(scheme->name), out);
        is_plain = is_plain && scheme->is_plain;
        list += count + (list[count] == ',');
    } while (mistake == NULL && list[0] != '\0');
    text_clear(&endpoint);
    if (mistake == NULL && has_ca && is_plain) {
        return "http:// has no TLS, so --ca would check nothing; use https://, or omit --ca";
    }
    return mistake;
}
