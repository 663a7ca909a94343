/* tls_internal.h - the parts of a TLS session that credentials.c uses.
 *
 * Thread:     as in tls.h.
 */

#ifndef TL_SECURITY_TLS_INTERNAL_H
#define TL_SECURITY_TLS_INTERNAL_H

#include <openssl/ssl.h>

#include "trilith/security/credentials.h"

/* The groups of a node's key exchanges. Any client chooses among them, so P-384 and P-521, which
 * take many times longer, are absent. */
#define TLS_EXCHANGE_GROUPS "X25519:P-256"
/* The groups for clients of a node with --allow-p384. */
#define TLS_EXCHANGE_GROUPS_P384 TLS_EXCHANGE_GROUPS ":P-384"
/* TLS 1.2 also requires the curve of the other side's certificate to be in the list of groups. */
#define TLS_CERTIFICATE_GROUPS TLS_EXCHANGE_GROUPS ":P-384:P-521"
#define TLS_RECORD_HEADER_BYTES 5u
#define TLS_MESSAGE_HEADER_BYTES 4u

/* The parser state for a sequence of length-prefixed items: TLS records or handshake messages. */
struct tls_framing {
    uint8_t header[TLS_RECORD_HEADER_BYTES];
    uint32_t header_bytes; /* bytes of the next header received so far */
    uint32_t left_bytes;   /* remaining bytes of the current item's body */
};

enum validity_phase { VALIDITY_NOT_BEGUN, VALIDITY_CURRENT, VALIDITY_EXPIRED };

struct tls {
    SSL *ssl; /* OpenSSL's session, whose application data points to this struct */
    enum tls_state state;
    const char *failure;
    struct buf *input; /* bytes that OpenSSL has not read yet, from input_at on; may be NULL */
    size_t input_at;
    struct buf *output;     /* encrypted bytes to be sent, or NULL */
    uint64_t read_bytes;    /* total plaintext bytes read */
    uint64_t control_count; /* number of records without plaintext after the handshake */
    size_t handshake_bytes; /* the bytes that were fed during the handshake */

    /* State with which the accepting side finds the ends of records, and the length of each
     * ClientHello. */
    struct tls_framing records;
    struct tls_framing messages;
    uint32_t hellos_left; /* number of further handshake messages that may be a ClientHello */
    const char *refusal;  /* the limit that a handshake message has exceeded, or NULL */

    /* These fields are used by sessions between peers. */
    const struct credentials *credentials; /* borrowed; NULL if the session is not between peers */
    char secret_id[SECRET_ID_BYTES];

    /* These fields are used by the server's side of a client's session. */
    uint64_t verified_generation; /* credentials generation that verified client_name; 0 if none */
    struct validity client_validity;    /* validity period of the client's chain */
    enum validity_phase verified_phase; /* the phase of client_validity at the verification */
    enum client_certificate client_certificate; /* the result of the verification */
    char client_name[CREDENTIALS_NAME_BYTES];
    int client_error; /* the X509_V_ code of the verification of the client's chain */
};

/* Returns a context with the settings of all sessions. */
SSL_CTX *tls_context_create(int version_min);
struct tls *tls_create(SSL_CTX *context, bool is_server);
/* Adds all certificates of the text to the store, and returns false if there are none or one is
 * malformed. */
bool tls_add_trusted(X509_STORE *store, const char *pem);
/* Returns all certificates of the text, or NULL if there are none or one is malformed. */
STACK_OF(X509) * tls_parse_certificates(const char *pem);
/* Returns the first private key of the text, or NULL if there is none or it is encrypted. */
EVP_PKEY *tls_parse_key(const char *pem);
/* Makes a server's context ask for client certificates. A handshake fails if the chain would be
 * expensive to process. The chain is not verified; credentials_client_name() does that. */
void client_chain_request(SSL_CTX *context);

#endif
