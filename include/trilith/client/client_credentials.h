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

enum client_file {
    CLIENT_FILE_TOKEN,
    CLIENT_FILE_CA,
    CLIENT_FILE_SECRET,
    CLIENT_FILE_CERTIFICATE,
    CLIENT_FILE_KEY,
    CLIENT_FILE_CHAIN, /* certificates that are trusted in addition to the CAs */
    CLIENT_FILES_COUNT
};

struct trilith_credentials {
    char token[TOKEN_TEXT_BYTES]; /* "" if there is no token */
    char *certificate;            /* owned; the client's chain as PEM text, or NULL */
    char *key;                    /* owned; the key of `certificate` as PEM text, or NULL */
    char *authorities;   /* owned; trusted CAs as PEM text, or NULL for the CAs of the system */
    bool is_token_fixed; /* true if the token was given as text */
    bool allows_plain_token;
    char *paths[CLIENT_FILES_COUNT]; /* owned; absolute paths, or NULL for unused files */
    uint64_t files_hash;             /* a hash of the files' contents when they were parsed */
    /* Times on CLOCK_MONOTONIC. */
    uint64_t check_ms;     /* the time from which the files have to be read again */
    uint64_t grace_end_ms; /* the end of the grace period; UINT64_MAX if a refusal begins one */
};

/* Returns a copy, or NULL if memory is exhausted. */
struct trilith_credentials *client_credentials_copy(const struct trilith_credentials *credentials);
/* Adds the certificates in a file to the trusted CAs. Returns false, and changes nothing, after an
 * error. */
bool client_credentials_trust_chain(struct trilith_credentials *credentials, const char *path,
                                    char out_message[TRILITH_MESSAGE_BYTES]);
/* Adopts the changes of the files. If a file is missing or invalid, it is probably being replaced,
 * and the previous credentials stay in use. */
void client_credentials_reload(struct trilith_credentials *credentials, uint64_t now_ms);
/* Records that a node has accepted the credentials. */
void client_credentials_record_success(struct trilith_credentials *credentials);
/* Reads the files after a 401 response or a TLS failure, and returns whether to retry. The files
 * and the nodes do not change at the same moment, so credentials that are new or have worked get a
 * grace period. */
bool client_credentials_may_retry(struct trilith_credentials *credentials, bool is_tls_failure,
                                  uint64_t now_ms);

#define CLIENT_SCHEME_PLAIN "http://"
#define CLIENT_SCHEME_TLS "https://"

/* Returns the endpoint's prefix: CLIENT_SCHEME_PLAIN, CLIENT_SCHEME_TLS or "". */
const char *client_scheme_of(const char *endpoint);
/* Returns whether the endpoint gets TLS. `credentials` may be NULL. An endpoint without TLS gets
 * the token only if the user has written http://, because credentials imply TLS otherwise. */
bool client_uses_tls(const char *endpoint, const struct trilith_credentials *credentials);

/* Returns whether the endpoint's host is localhost or a loopback address. Names are not resolved,
 * because they may lead elsewhere later. */
bool client_is_loopback(const char *endpoint);
/* Returns whether the user's environment permits tokens in plain text beyond loopback. */
bool client_environment_allows_plain_token(void);
/* Checks that a request to the endpoint would not expose the token without the user's permission.
 * `credentials` may be NULL. Returns false after it has set the message. */
bool client_check_endpoint(const char *endpoint, const struct trilith_credentials *credentials,
                           char out_message[TRILITH_MESSAGE_BYTES]);

/* Advice that is appended to error messages about TLS and credentials. */
#define CLIENT_ADVICE_CA "name the cluster's CA with --ca or --secret-file"
#define CLIENT_ADVICE_NAME \
    "use a name that the certificate lists, or add this name to the node's --alias"
#define CLIENT_ADVICE_DATES "renew the certificate of the node, or check the clock of this machine"
#define CLIENT_ADVICE_PLAIN \
    "begin the endpoint with http://, or omit --token-file, --ca and --secret-file"
#define CLIENT_ADVICE_TLS \
    "use --secret-file, or --ca and --token-file, and do not begin the endpoint with http://"
#define CLIENT_ADVICE_EXPOSED \
    "use https://, or allow this with --allow-plain-token or TRILITH_ALLOW_PLAIN_TOKEN=yes"
#define CLIENT_ADVICE_TOKEN "name a token with --token-file or --secret-file"
#define CLIENT_ADVICE_CERTIFICATE "a client certificate needs TLS, and --tls-client-ca on the node"

/* Returns the advice for a certificate that OpenSSL or libcurl has refused for this reason. */
const char *client_certificate_advice(const char *reason);

#endif
