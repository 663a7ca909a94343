/* client_credentials.h - the content of a client's credentials, and the schemes of endpoints.
 *
 * Role:       libtrilith and the load generator have different transports, and share these rules.
 *             They need no libcurl. The header is not installed.
 * Thread:     any.
 */

#ifndef TRILITH_CLIENT_CREDENTIALS_H
#define TRILITH_CLIENT_CREDENTIALS_H

#include "trilith/client.h"
#include "trilith/security/secret.h"

struct trilith_credentials {
    char token[TOKEN_TEXT_BYTES]; /* "" if there is no token */
    char *certificate;            /* owned; the client's chain as PEM text, or NULL */
    char *key;                    /* owned; the key of `certificate` as PEM text, or NULL */
    char authorities[];           /* trusted CAs as PEM text; "" for the CAs of the system */
};

/* Returns a copy, or NULL if memory is exhausted. */
struct trilith_credentials *client_credentials_copy(const struct trilith_credentials *credentials);

#define CLIENT_SCHEME_PLAIN "http://"
#define CLIENT_SCHEME_TLS "https://"

/* Returns the endpoint's prefix: CLIENT_SCHEME_PLAIN, CLIENT_SCHEME_TLS or "". */
const char *client_scheme_of(const char *endpoint);
/* Returns whether the endpoint gets TLS. `credentials` may be NULL. An endpoint without TLS gets
 * the token only if the user has written http://, because credentials imply TLS otherwise. */
bool client_uses_tls(const char *endpoint, const struct trilith_credentials *credentials);

/* Advice that is appended to error messages about TLS and credentials. */
#define CLIENT_ADVICE_CA "name the cluster's CA with --ca or --secret-file"
#define CLIENT_ADVICE_NAME "use a name that the certificate has, or add this one to --alias there"
#define CLIENT_ADVICE_DATES "renew the certificate of the node, or check the clock of this machine"
#define CLIENT_ADVICE_PLAIN \
    "begin the endpoint with http://, or omit --token-file, --ca and --secret-file"
#define CLIENT_ADVICE_TLS "use --secret-file, or --ca and --token-file, and no http://"
#define CLIENT_ADVICE_TOKEN "name a token with --token-file or --secret-file"
#define CLIENT_ADVICE_CERTIFICATE "a client certificate needs TLS, and --tls-client-ca on the node"

/* Returns the advice for a certificate that OpenSSL or libcurl has refused for this reason. */
const char *client_certificate_advice(const char *reason);

#endif
