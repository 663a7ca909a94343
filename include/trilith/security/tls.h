/* tls.h - TLS sessions that work on memory buffers.
 *
 * Role:       A session does no I/O. Its owner feeds it the bytes from a socket, and sends the
 *             bytes that the session has produced. So TLS lies below every protocol, and works with
 *             any event loop. credentials.h creates the sessions of a node.
 * Thread:     any, but one thread for each session.
 * Errors:     a failure is final: tls_state() stays TLS_FAILED, and the output may contain an
 *             alert.
 *
 *   socket --> tls_feed() --> tls_handshake(), then tls_read() --> plaintext
 *   socket <-- tls_take_output() <-- tls_handshake(), then tls_write() <-- plaintext
 */

#ifndef TL_TLS_H
#define TL_TLS_H

#include "trilith/base/buf.h"

#define TLS_FIRST_BYTE 0x16u              /* first byte of a handshake record (RFC 8446 5.1) */
#define TLS_RECORD_BYTES (16u * 1024u)    /* limit of the plaintext in one record */
#define TLS_HELLO_BYTES_MAX (16u * 1024u) /* size limit of a ClientHello */
#define TLS_HANDSHAKE_BYTES (48u * 1024u) /* the memory of a session during a usual handshake */

struct tls;

enum tls_state {
    TLS_HANDSHAKING,
    TLS_ESTABLISHED,
    TLS_ENDED, /* the other side has sent close_notify; this side may still write */
    TLS_FAILED,
};

void tls_destroy(struct tls *tls); /* accepts NULL */
enum tls_state tls_state(const struct tls *tls);
/* Returns a short static text that says why the session has failed. */
const char *tls_failure(const struct tls *tls);

/* A session from credentials_accept_client() frees its buffers whenever they are empty, which saves
 * memory and costs time. tls_keep_buffers() ends that. Until then, tls_memory_bytes() returns an
 * estimate of the session's memory. */
void tls_keep_buffers(struct tls *tls);
size_t tls_memory_bytes(const struct tls *tls);

/* Copies received bytes into the session. */
void tls_feed(struct tls *tls, struct bytes received);
/* Continues the handshake with the bytes that were fed. The connecting side also calls this
 * function once at the beginning. A step may take several milliseconds. */
enum tls_state tls_handshake(struct tls *tls);

/* Returns whether tls_read() may return more bytes. Buffered bytes do not make the socket readable,
 * so the owner reads until this function returns false. */
bool tls_has_input(const struct tls *tls);
/* Decrypts at most `capacity` bytes, and returns their number. `capacity` must not be 0. The
 * plaintext is at most TLS_RECORD_BYTES longer than the bytes that were fed. */
size_t tls_read(struct tls *tls, uint8_t *out_bytes, size_t capacity);

/* Encrypts all parts, after the handshake. Small parts share a record. Returns false if the session
 * has failed. */
bool tls_write(struct tls *tls, const struct bytes *parts, size_t parts_count);
/* Adds close_notify to the output, after the handshake. Nothing may be written afterwards. */
void tls_end(struct tls *tls);
/* Returns the bytes to be sent, which the caller releases, or NULL if there are none. */
struct buf *tls_take_output(struct tls *tls);

/* ---- the client of an HTTP port ---- */

/* The certificates that a client trusts. */
struct tls_trust;

/* Creates a set of trusted certificates. `pem` contains certificates of CAs, or the server's own
 * certificate; NULL selects the system's CAs. Returns NULL if the text contains no certificate. */
struct tls_trust *tls_trust_create(const char *pem);
/* Makes later sessions present a client certificate. Returns false if a PEM text is not usable. */
bool tls_trust_present(struct tls_trust *trust, const char *chain_pem, const char *key_pem);
void tls_trust_destroy(struct tls_trust *trust); /* accepts NULL; sessions may outlive `trust` */
/* Returns a session that verifies the server's certificate, and that the certificate is for `host`,
 * a name or an IP address. With a NULL host any name is accepted. */
struct tls *tls_connect(struct tls_trust *trust, const char *host);

#endif
