/* endpoints.h - converts the endpoints that a user has typed into those of libtrilith. */

#ifndef TRILITH_ENDPOINTS_H
#define TRILITH_ENDPOINTS_H

#include "text.h"

/* Adds the list to `out`, with each endpoint as HOST:PORT, http://HOST:PORT or https://HOST:PORT.
 * A URL may end with a slash, and without a port it has that of its scheme.
 *
 * has_ca  the user has asked for certificates to be checked, so some endpoint must have TLS
 *
 * Returns NULL, or why the list is refused. The reason does not quote the list, because a URL may
 * contain a password. */
const char *endpoints_parse(const char *list, bool has_ca, struct text *out);

#endif
