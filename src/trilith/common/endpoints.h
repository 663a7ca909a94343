/* endpoints.h - converts the endpoints that a user has typed into those of libtrilith. */

#ifndef TRILITH_ENDPOINTS_H
#define TRILITH_ENDPOINTS_H

#include "trilith/base/strbuf.h"

/* Adds the list to `out`, with each endpoint as HOST:PORT, http://HOST:PORT or https://HOST:PORT.
 * A URL may end with a slash, and without a port it has that of its scheme.
 *
 * has_ca  true if the user gave --ca, in which case some endpoint must use TLS
 *
 * Returns NULL, or why the list is refused. The reason does not quote the list, because a URL may
 * contain a password. */
const char *endpoints_parse(const char *list, bool has_ca, struct strbuf *out);

#endif
