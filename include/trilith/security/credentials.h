/* credentials.h - the secrets and certificates of a node.
 *
 * Role:       Reads the files of --secret-file and --tls-*, and creates the node's TLS sessions.
 *             Peers use TLS 1.3 with a pre-shared key and a key exchange (RFC 8446 2.2). Clients
 *             get a certificate that the first secret has signed, or the one of --tls-cert.
 * Thread:     one thread for each object.
 * Blocking:   credentials_open() and credentials_reload() read small files.
 * Errors:     TL_ERR_DENIED if a file's group or other users can write it, otherwise
 *             TL_ERR_INVALID. The file and the reason are in *out_fault.
 */

#ifndef TL_CREDENTIALS_H
#define TL_CREDENTIALS_H

#include "trilith/base/error.h"
#include "trilith/security/secret.h"
#include "trilith/security/tls.h"

#define CREDENTIALS_NAME_BYTES 65u /* size of a client certificate's common name, with the NUL */
#define CREDENTIALS_HOSTS_MAX 32u
#define CREDENTIALS_PEM_BYTES_MAX (512u * 1024u)
#define SHA256_BYTES 32u

struct credentials;

/* The period in which all certificates of a chain are valid, in Unix time. */
struct validity {
    int64_t begin_s;
    int64_t end_s; /* exclusive */
};

/* The options of credentials_open(). All strings are borrowed until credentials_close(). */
struct credentials_options {
    const char *secret_file;
    const char *certificate_file; /* --tls-cert, or NULL if the node signs its own certificate */
    const char *key_file;         /* NULL unless there is a certificate_file */
    const char *client_ca_file;   /* the CAs of client certificates, or NULL to ask for none */
    /* The names and IP addresses in the node's own certificate, besides those of loopback. */
    const char *hosts[CREDENTIALS_HOSTS_MAX];
    uint32_t hosts_count;
    bool allows_p384; /* true if clients may use P-384 for the key exchange */
};

/* Loads the files. Fails only if the secret file cannot be used; credentials_fault() reports the
 * other files. Until these are usable, the secret signs the node's certificate, and no client CA is
 * trusted. */
enum tl_err credentials_open(const struct credentials_options *options,
                             struct credentials **out_credentials, struct tl_fault *out_fault);
/* Frees the credentials; accepts NULL. All sessions between peers must have been destroyed. */
void credentials_close(struct credentials *credentials);
/* Reads the files again. New sessions use the new content. An invalid part (enum credentials_part)
 * keeps its earlier content, and does not block the other parts. A certificate in use that has
 * expired or is not valid yet is an error too. Returns the error of the first invalid part. */
enum tl_err credentials_reload(struct credentials *credentials, struct tl_fault *out_fault);

enum credentials_part {
    CREDENTIALS_PART_SECRET,
    CREDENTIALS_PART_CERTIFICATE, /* the certificate chain and its key */
    CREDENTIALS_PART_CLIENT_CA,
    CREDENTIALS_PARTS_COUNT
};
/* Returns why the last reload of the part has failed, or NULL. The result is borrowed, and changes
 * in credentials_reload(). */
const struct tl_fault *credentials_fault(const struct credentials *credentials,
                                         enum credentials_part part);
/* Returns the path of the part's secret or key if all users can read that file, otherwise NULL. */
const char *credentials_exposed_file(const struct credentials *credentials,
                                     enum credentials_part part);

struct credentials_status {
    struct secrets secrets;
    uint64_t generation;    /* counter of the changes of the content in use; at least 1 */
    bool is_reload_failing; /* true if the last credentials_reload() failed for some part */
    bool lacks_certificate; /* true if --tls-cert is set, but no currently valid chain is in use */
    bool has_client_ca;     /* true if --tls-client-ca is set, even if its file is unusable */
    int64_t expiry_s;       /* Unix time at which the chain of --tls-cert expires; 0 if none */
    /* Unix time at which the first client CA expires, or 0 if there is none. Of several CAs with
     * the same subject, only the one that expires last counts. */
    int64_t client_ca_expiry_s;
};
/* Returns the current status. The result is borrowed, and changes in credentials_reload(). */
const struct credentials_status *credentials_status(const struct credentials *credentials);

/* ---- peers ---- */

/* Returns a session with the first secret, or NULL if the first line is the word `open`. */
struct tls *credentials_connect_peer(const struct credentials *credentials);
/* Returns a session that accepts every secret. */
struct tls *credentials_accept_peer(const struct credentials *credentials);

enum credentials_line { CREDENTIALS_LINE_FIRST, CREDENTIALS_LINE_LATER, CREDENTIALS_LINE_NONE };
/* Returns whether the secret that a connection between peers uses is now the first line of the
 * secret file, a later line, or absent. `tls` is an established session, or NULL for a plain
 * connection, which needs the line `open`. */
enum credentials_line credentials_line_of(const struct credentials *credentials,
                                          const struct tls *tls);

/* ---- clients ---- */

/* Returns a server session for a client's connection, or NULL if the node has neither a secret nor
 * a certificate. */
struct tls *credentials_accept_client(const struct credentials *credentials);

enum client_certificate {
    CERTIFICATE_ABSENT,
    CERTIFICATE_UNVERIFIED,
    /* The other certificates are verified. */
    CERTIFICATE_MISNAMED, /* with several common names, or one that is too long or has a NUL */
    CERTIFICATE_NAMELESS, /* without a common name, or with an empty one */
    CERTIFICATE_NAMED,
};
/* Verifies the client's certificate against the current client CAs at the current time. *out_name
 * is borrowed from the session, and is "" unless the result is CERTIFICATE_NAMED. */
enum client_certificate credentials_client_name(const struct credentials *credentials,
                                                struct tls *tls, const char **out_name);
/* Returns a static text that says why a certificate is unverified or misnamed. */
const char *credentials_client_problem(const struct tls *tls);
/* Returns whether credentials_client_name() has found the client's chain expired. The connection
 * should then be closed, because only a handshake can present a new certificate. Accepts NULL. */
bool credentials_has_client_expired(const struct tls *tls);
/* Returns the validity of the client's chain, including its CA, as last verified. */
struct validity credentials_client_validity(const struct tls *tls);
/* Returns a tls_trust with which a client accepts the node's current certificate, or NULL if the
 * node has no certificate. */
struct tls_trust *credentials_trust_self(const struct credentials *credentials);

/* ---- tokens ---- */

/* Returns whether the text is the root token of any secret, in constant time. */
bool credentials_is_root(const struct credentials *credentials, struct bytes token);
/* Computes the SHA-256 of the concatenated parts. */
void sha256(const struct bytes *parts, size_t parts_count, uint8_t out_digest[SHA256_BYTES]);
/* Compares two digests in constant time. */
bool sha256_equal(const uint8_t a[SHA256_BYTES], const uint8_t b[SHA256_BYTES]);

#endif
