/* client_tls.h - sets the TLS options of libcurl, and explains failed handshakes. */

#ifndef TRILITH_CLIENT_TLS_H
#define TRILITH_CLIENT_TLS_H

#include <curl/curl.h>

#include "trilith/client/client_credentials.h"

/* Sets the TLS options. `credentials` may be NULL. The caller must abort the transfer after an
 * error, because libcurl would otherwise trust the CAs of the system. */
CURLcode client_tls_set(CURL *curl, struct trilith_credentials *credentials);

/* Sets the message and returns true if the TLS handshake failed in a way that a retry cannot fix.
 * Returns false for other errors, such as a node that exits during the handshake. libcurl
 * distinguishes the two only in its error text, `error`. */
bool client_tls_describe_failure(const char *endpoint, CURLcode code, const char *error,
                                 struct trilith_response *response);

/* Adds advice on the client's TLS and token settings to an error message, because the node's own
 * message is written for users of curl. */
void client_tls_advise(const struct trilith_credentials *credentials, const char *endpoint,
                       struct trilith_response *response);

#endif
