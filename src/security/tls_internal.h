/* tls_internal.h - the parts of a TLS session that credentials.c uses.
 *
 * Thread:     as tls.h.
 */

#ifndef TL_SECURITY_TLS_INTERNAL_H
#define TL_SECURITY_TLS_INTERNAL_H

#include <openssl/ssl.h>

#include "trilith/security/credentials.h"

#define TLS_RECORD_HEADER_BYTES 5u
#define TLS_MESSAGE_HEADER_BYTES 4u

/* A sequence of items that each have a header with their length: records or handshake messages. */
struct tls_framing {
    uint8_t header[TLS_RECORD_HEADER_BYTES];
    uint32_t header_bytes; /* that have arrived of the next header */
    uint32_t left_bytes;   /* of the present item's body */
};

/* The period in which all certificates of a chain are valid, in Unix time. */
struct validity {
    int64_t begin_s;
    int64_t end_s; /* exclusive */
};

enum validity_phase { VALIDITY_NOT_BEGUN, VALIDITY_CURRENT, VALIDITY_EXPIRED };

struct tls {
    SSL *ssl; /* its application data is this struct */
    enum tls_state state;
    const char *failure;
    struct buf *input; /* bytes that OpenSSL has not read yet, from input_at on; may be NULL */
    size_t input_at;
    struct buf *output;     /* may be NULL */
    uint64_t read_bytes;    /* plaintext */
    uint64_t control_count; /* records without plaintext after the handshake */

    /* These fields are used by the accepting side, to find the lengths of the hellos. */
    struct tls_framing records;
    struct tls_framing messages;
    uint32_t hellos_left; /* the handshake messages that may still be a ClientHello */
    bool is_hello_too_large;

    /* These fields are used by sessions between peers. */
    const struct credentials *credentials; /* outlives the session; NULL: not such a session */
    char secret_id[SECRET_ID_BYTES];

    /* These fields are used by the server's side of a client's session. */
    uint64_t verified_generation; /* the credentials that client_name was verified with; 0: none */
    struct validity client_validity;    /* of the chain that was verified */
    enum validity_phase verified_phase; /* the phase of client_validity at the verification */
    char client_name[CREDENTIALS_NAME_BYTES];
};

/* Returns a context with the settings of all sessions. */
SSL_CTX *tls_context_create(int version_min);
struct tls *tls_create(SSL_CTX *context, bool is_server);
/* Adds all certificates of the text to the store, and returns false if there are none or one is
 * malformed. */
bool tls_store_add(X509_STORE *store, const char *pem);
/* Returns all certificates of the text, or NULL if there are none or one is malformed. */
STACK_OF(X509) * tls_parse_certificates(const char *pem);

#endif
