/* browser.c - refuses the requests that a hostile web page can make a browser send.
 *
 * A page of any origin can send a request to any address, also to loopback. It cannot read the
 * response, unless it makes its own DNS name resolve to the node (DNS rebinding). Other clients
 * send neither Sec-Fetch-Site nor Origin. Browsers send Sec-Fetch-Site only to https:// and to
 * loopback, and no Origin with most GET requests; docs/threat-model.md has the consequences.
 */

#include "router.h"
#include "trilith/base/address.h"

static bool equal_nocase(struct bytes a, struct bytes b)
{
    return a.count == b.count &&
           (a.count == 0 || strncasecmp((const char *)a.data, (const char *)b.data, a.count) == 0);
}

/* Returns the host of HOST[:PORT], without a final dot and the brackets of an IPv6 address. */
static struct bytes host_of(struct bytes authority)
{
    bool has_brackets = authority.count > 0 && authority.data[0] == '[';
    struct bytes host = bytes_skip(authority, has_brackets ? 1 : 0);
    const uint8_t *end =
        host.count > 0 ? memchr(host.data, has_brackets ? ']' : ':', host.count) : NULL;
    if (end != NULL) host.count = (size_t)(end - host.data);
    return address_bare_host(host);
}

static bool is_alias(const struct http_server *server, struct bytes host)
{
    for (uint32_t i = 0; i < server->options.aliases_count; i++) {
        if (equal_nocase(host, address_bare_host(bytes_of(server->options.aliases[i]))))
            return true;
    }
    return false;
}

/* ---- other origins ---- */

/* Returns whether the Origin header (SCHEME://HOST[:PORT], or "null") names this server. */
static bool is_own_origin(const struct exchange *exchange, struct bytes origin)
{
    const uint8_t *scheme_end =
        origin.count > 0 ? memmem(origin.data, origin.count, "://", 3) : NULL;
    if (scheme_end == NULL) return false;
    struct bytes authority = bytes_skip(origin, (size_t)(scheme_end - origin.data) + 3);
    return equal_nocase(authority, exchange->request.host) ||
           is_alias(exchange->server, host_of(authority));
}

bool browser_is_foreign(const struct exchange *exchange)
{
    bool has_site = false;
    bool has_foreign_origin = false;
    for (size_t i = 0; i < exchange->request.fields_count; i++) {
        const struct http_field *field = &exchange->request.fields[i];
        if (text_is(field->name, "sec-fetch-site")) {
            struct bytes site = text_trim(field->value);
            if (!text_is(site, "same-origin") && !text_is(site, "none")) return true;
            has_site = true;
        } else if (text_is(field->name, "origin")) {
            has_foreign_origin |= !is_own_origin(exchange, text_trim(field->value));
        }
    }
    return !has_site && has_foreign_origin;
}

/* ---- DNS rebinding ---- */

/* A page cannot remove Origin, which browsers send with every method but GET and HEAD. For those
 * two, the page can replace or empty Accept-Language, but cannot remove it. Some browsers let the
 * page replace User-Agent, so that header is only a further sign. All browsers have "Gecko" in it,
 * whereas PowerShell and many probes also begin with "Mozilla/".
 *
 * Node's fetch() sends Accept-Language too, but also Sec-Fetch-Mode without Sec-Fetch-Site.
 * Browsers send both or neither, and a page can set neither. */
bool browser_is_detected(const struct exchange *exchange)
{
    static const char engine[] = "Gecko";
    bool has_language = false;
    bool has_mode = false;
    for (size_t i = 0; i < exchange->request.fields_count; i++) {
        const struct http_field *field = &exchange->request.fields[i];
        if (text_is(field->name, "origin") || text_is(field->name, "sec-fetch-site")) return true;
        if (text_is(field->name, "user-agent") && field->value.count > 0 &&
            memmem(field->value.data, field->value.count, engine, strlen(engine)) != NULL) {
            return true;
        }
        has_language |= text_is(field->name, "accept-language");
        has_mode |= text_is(field->name, "sec-fetch-mode");
    }
    bool is_read = exchange->method == METHOD_GET || exchange->method == METHOD_HEAD;
    return is_read && has_language && !has_mode;
}

/* Returns whether the host cannot be a name in the public DNS. */
static bool is_private(struct bytes host)
{
    static const char *const suffixes[] = {".localhost", ".local", ".internal", ".svc"};
    bool has_dot = false;
    bool is_ipv4 = true;
    for (size_t i = 0; i < host.count; i++) {
        uint8_t byte = host.data[i];
        if (byte == ':') return true; /* IPv6 */
        has_dot |= byte == '.';
        is_ipv4 &= byte == '.' || (byte >= '0' && byte <= '9');
    }
    if (!has_dot || is_ipv4) return true;
    for (size_t i = 0; i < TL_COUNT_OF(suffixes); i++) {
        size_t count = TL_MIN(strlen(suffixes[i]), host.count);
        if (text_is_nocase(bytes_skip(host, host.count - count), suffixes[i])) return true;
    }
    return false;
}

static bool is_member(const struct http_server *server, struct bytes host)
{
    struct node_status status;
    node_get_status(server->node, &status);
    for (uint32_t i = 0; i < status.members_count; i++) {
        if (equal_nocase(host, host_of(bytes_of(status.members[i].address)))) return true;
    }
    return false;
}

bool browser_knows_host(const struct exchange *exchange)
{
    const struct http_server *server = exchange->server;
    struct bytes host = host_of(exchange->request.host);
    return server->options.accepts_any_host || is_private(host) || is_alias(server, host) ||
           equal_nocase(host, host_of(bytes_of(server->options.address))) ||
           is_member(server, host);
}
