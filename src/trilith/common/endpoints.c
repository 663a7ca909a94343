/* endpoints.c - converts the endpoints that a user has typed into those of libtrilith. */

#include "endpoints.h"

#include "trilith/client/client_endpoint.h"

const char *endpoints_parse(const char *list, bool has_ca, struct strbuf *out)
{
    bool is_plain = true;
    do {
        char endpoint[CLIENT_ENDPOINT_BYTES_MAX];
        const char *mistake = client_endpoint_parse(&list, endpoint);
        if (mistake != NULL) return mistake;
        if (out->count > 0) strbuf_add_byte(out, ',');
        strbuf_add(out, bytes_of(endpoint));
        is_plain = is_plain && strncmp(endpoint, "http://", strlen("http://")) == 0;
    } while (list[0] != '\0');
    if (has_ca && is_plain) {
        return "http:// has no TLS, so --ca would check nothing; use https://, or omit --ca";
    }
    return NULL;
}
