/* tls.c - TLS sessions on OpenSSL, with buffers in place of a socket.
 *
 * A session has its own BIO instead of two memory BIOs, because those keep their largest size and
 * need another copy of the output. OpenSSL's error queue is cleared after each failure, and is not
 * examined otherwise, because that costs as much as encrypting a small record.
 */

#include "tls_internal.h"

#include <openssl/err.h>
#include <openssl/pem.h>
#include <openssl/x509v3.h>
#include <stdlib.h>

#include "trilith/base/alloc.h"
#include "trilith/base/address.h"

#define CIPHERS_1_2 "ECDHE+AESGCM:ECDHE+CHACHA20"
#define CIPHERS_1_3 "TLS_AES_128_GCM_SHA256:TLS_AES_256_GCM_SHA384:TLS_CHACHA20_POLY1305_SHA256"
#define CERTIFICATES_BYTES_MAX (32 * 1024) /* size limit of a server's certificate chain */
#define RECORD_OVERHEAD_BYTES 32u
#define HANDSHAKE_OUTPUT_BYTES 2048u
/* A key update costs the receiver as much as kilobytes of data. A session may have this many
 * records without plaintext, and one more for each CONTROL_INTERVAL_BYTES of plaintext. */
#define CONTROL_RECORDS_MAX 32u
#define CONTROL_INTERVAL_BYTES (64u * 1024u)
/* The memory of a session in OpenSSL 3: after the handshake and without buffers, and for each byte
 * by which the other side's handshake messages exceed their usual size. */
#define ESTABLISHED_BYTES (16u * 1024u)
#define USUAL_MESSAGES_BYTES 2048u
#define BYTES_PER_MESSAGE_BYTE 8u

struct tls_trust {
    SSL_CTX *context;
};

/* ---- the buffers, as a BIO ---- */

/* Makes space for `bytes` more in *buf, which may be NULL. */
static void reserve(struct buf **buf, size_t bytes)
{
    struct buf *old = *buf;
    if (old != NULL && old->capacity - old->count >= bytes) return;
    *buf = buf_create(old != NULL ? 2 * (size_t)old->count + bytes : bytes);
    if (old == NULL) return;
    memcpy((*buf)->data, old->data, old->count);
    (*buf)->count = old->count;
    buf_release(old);
}

static void append(struct buf **buf, struct bytes bytes)
{
    if (bytes.count == 0) return;
    reserve(buf, bytes.count);
    memcpy((*buf)->data + (*buf)->count, bytes.data, bytes.count);
    (*buf)->count += (uint32_t)bytes.count;
}

static int bio_read(BIO *bio, char *out_bytes, size_t capacity, size_t *out_count)
{
    struct tls *tls = BIO_get_data(bio);
    BIO_clear_retry_flags(bio);
    if (tls->input == NULL) {
        BIO_set_retry_read(bio);
        *out_count = 0;
        return 0;
    }
    *out_count = TL_MIN(capacity, tls->input->count - tls->input_at);
    memcpy(out_bytes, tls->input->data + tls->input_at, *out_count);
    tls->input_at += *out_count;
    if (tls->input_at == tls->input->count) {
        buf_release(TL_TAKE(&tls->input));
        tls->input_at = 0;
    }
    return 1;
}

static int bio_write(BIO *bio, const char *bytes, size_t count, size_t *out_count)
{
    struct tls *tls = BIO_get_data(bio);
    append(&tls->output, bytes_make(bytes, count));
    *out_count = count;
    return 1;
}

static long bio_control(BIO *bio, int command, long number, void *pointer)
{
    (void)bio;
    (void)number;
    (void)pointer;
    return command == BIO_CTRL_FLUSH;
}

static BIO_METHOD *bio_method; /* lives as long as the process */

static void create_bio_method(void)
{
    bio_method = BIO_meth_new(BIO_get_new_index() | BIO_TYPE_SOURCE_SINK, "trilith");
    bool is_created = bio_method != NULL && BIO_meth_set_read_ex(bio_method, bio_read) == 1 &&
                      BIO_meth_set_write_ex(bio_method, bio_write) == 1 &&
                      BIO_meth_set_ctrl(bio_method, bio_control) == 1;
    TL_ASSERT(is_created);
}

/* ---- life cycle ---- */

SSL_CTX *tls_context_create(int version_min)
{
    SSL_CTX *context = SSL_CTX_new(TLS_method());
    bool is_created = context != NULL && SSL_CTX_set_min_proto_version(context, version_min) == 1 &&
                      SSL_CTX_set1_groups_list(context, TLS_EXCHANGE_GROUPS) == 1 &&
                      SSL_CTX_set_cipher_list(context, CIPHERS_1_2) == 1 &&
                      SSL_CTX_set_ciphersuites(context, CIPHERS_1_3) == 1 &&
                      SSL_CTX_set_num_tickets(context, 0) == 1;
    TL_ASSERT(is_created);
    /* These calls return the previous settings. */
    (void)SSL_CTX_set_options(context, SSL_OP_NO_TICKET | SSL_OP_NO_RENEGOTIATION |
                                           SSL_OP_NO_COMPRESSION | SSL_OP_CIPHER_SERVER_PREFERENCE);
    (void)SSL_CTX_set_session_cache_mode(context, SSL_SESS_CACHE_OFF);
    (void)SSL_CTX_set_max_cert_list(context, CERTIFICATES_BYTES_MAX);
    /* so that tls_read() can count control records */
    (void)SSL_CTX_clear_mode(context, SSL_MODE_AUTO_RETRY);
    return context;
}

struct tls *tls_create(SSL_CTX *context, bool is_server)
{
    static CRYPTO_ONCE once = CRYPTO_ONCE_STATIC_INIT;
    int rc = CRYPTO_THREAD_run_once(&once, create_bio_method);
    TL_ASSERT(rc == 1);

    struct tls *tls = xcalloc(1, sizeof *tls);
    tls->ssl = SSL_new(context);
    BIO *bio = BIO_new(bio_method);
    TL_ASSERT(tls->ssl != NULL && bio != NULL);
    BIO_set_data(bio, tls);
    BIO_set_init(bio, 1);
    SSL_set_bio(tls->ssl, bio, bio);
    rc = SSL_set_app_data(tls->ssl, tls);
    TL_ASSERT(rc == 1);

    if (is_server) {
        SSL_set_accept_state(tls->ssl);
        tls->hellos_left = 2; /* a second ClientHello follows a HelloRetryRequest */
    } else {
        SSL_set_connect_state(tls->ssl);
    }
    return tls;
}

void tls_destroy(struct tls *tls)
{
    if (tls == NULL) return;
    SSL_free(tls->ssl);
    buf_release(tls->input);
    buf_release(tls->output);
    free(tls);
}

enum tls_state tls_state(const struct tls *tls)
{
    return tls->state;
}

const char *tls_failure(const struct tls *tls)
{
    TL_ASSERT(tls->state == TLS_FAILED);
    return tls->failure;
}

void tls_keep_buffers(struct tls *tls)
{
    (void)SSL_clear_mode(tls->ssl, SSL_MODE_RELEASE_BUFFERS); /* returns the new mode */
}

size_t tls_memory_bytes(const struct tls *tls)
{
    size_t bytes = tls->state == TLS_HANDSHAKING ? TLS_HANDSHAKE_BYTES : ESTABLISHED_BYTES;
    if (tls->handshake_bytes > USUAL_MESSAGES_BYTES)
        bytes += (tls->handshake_bytes - USUAL_MESSAGES_BYTES) * BYTES_PER_MESSAGE_BYTE;
    bool is_in_record = tls->records.header_bytes > 0 || tls->records.left_bytes > 0;
    if (is_in_record || tls_has_input(tls)) bytes += TLS_RECORD_BYTES;
    return bytes + (tls->input != NULL ? tls->input->capacity : 0);
}

/* Puts the session into TLS_FAILED. If `reason` is NULL, OpenSSL's reason is used. */
static void fail(struct tls *tls, const char *reason)
{
    long verdict = SSL_get_verify_result(tls->ssl);
    if (reason == NULL && tls->state == TLS_HANDSHAKING && verdict != X509_V_OK) {
        reason = X509_verify_cert_error_string(verdict);
    }
    if (reason == NULL) reason = ERR_reason_error_string(ERR_peek_error());
    tls->failure = reason != NULL ? reason : "protocol error";
    tls->state = TLS_FAILED;
    ERR_clear_error();
}

/* ---- receiving ---- */

/* Consumes one byte of a header that ends with a length. Returns whether the header is complete. */
static bool add_header_byte(struct tls_framing *framing, uint8_t byte, uint32_t header_bytes,
                            uint32_t length_bytes)
{
    framing->header[framing->header_bytes++] = byte;
    if (framing->header_bytes < header_bytes) return false;
    framing->header_bytes = 0;
    for (uint32_t i = header_bytes - length_bytes; i < header_bytes; i++) {
        framing->left_bytes = framing->left_bytes << 8 | framing->header[i];
    }
    return true;
}

/* Follows the records in received bytes, and looks for a ClientHello that is too large. OpenSSL
 * allocates and clears up to 128 KiB as soon as the header of a ClientHello announces that length,
 * and has no option for a lower limit. So a limit on the received bytes would not suffice. Without
 * resumption, the first two messages in handshake records are never encrypted. */
static void scan_records(struct tls *tls, struct bytes received)
{
    struct tls_framing *records = &tls->records;
    struct tls_framing *messages = &tls->messages;
    for (size_t i = 0; i < received.count; i++) {
        if (records->left_bytes == 0) {
            (void)add_header_byte(records, received.data[i], TLS_RECORD_HEADER_BYTES, 2);
            continue;
        }

        records->left_bytes--;
        if (records->header[0] != SSL3_RT_HANDSHAKE || tls->hellos_left == 0) continue;
        if (messages->left_bytes > 0) {
            messages->left_bytes--;
        } else if (add_header_byte(messages, received.data[i], TLS_MESSAGE_HEADER_BYTES, 3)) {
            tls->hellos_left--;
            if (messages->header[0] == SSL3_MT_CLIENT_HELLO &&
                messages->left_bytes > TLS_HELLO_BYTES_MAX) {
                tls->refusal = "the ClientHello is too large";
            }
        }
    }
}

void tls_feed(struct tls *tls, struct bytes received)
{
    if (tls->state == TLS_HANDSHAKING) tls->handshake_bytes += received.count;
    if (tls->state == TLS_HANDSHAKING || (SSL_get_mode(tls->ssl) & SSL_MODE_RELEASE_BUFFERS) != 0)
        scan_records(tls, received);
    if (tls->state <= TLS_ESTABLISHED && tls->refusal == NULL) append(&tls->input, received);
}

enum tls_state tls_handshake(struct tls *tls)
{
    if (tls->state == TLS_HANDSHAKING && tls->refusal != NULL) fail(tls, tls->refusal);
    if (tls->state != TLS_HANDSHAKING) return tls->state;

    reserve(&tls->output, HANDSHAKE_OUTPUT_BYTES);
    ERR_clear_error();
    int rc = SSL_do_handshake(tls->ssl);
    if (tls->refusal != NULL) {
        fail(tls, tls->refusal);
    } else if (rc != 1) {
        if (SSL_get_error(tls->ssl, rc) != SSL_ERROR_WANT_READ) fail(tls, NULL);
    } else if (tls->credentials != NULL && SSL_session_reused(tls->ssl) != 1) {
        fail(tls, "the peer has not used the pre-shared key");
    } else {
        tls->state = TLS_ESTABLISHED;
        ERR_clear_error(); /* a client certificate may have failed its check */
    }
    return tls->state;
}

bool tls_has_input(const struct tls *tls)
{
    return tls->state == TLS_ESTABLISHED && (tls->input != NULL || SSL_pending(tls->ssl) > 0);
}

size_t tls_read(struct tls *tls, uint8_t *out_bytes, size_t capacity)
{
    TL_ASSERT(capacity > 0);
    if (tls->state != TLS_ESTABLISHED) return 0;

    size_t count = 0;
    if (SSL_read_ex(tls->ssl, out_bytes, capacity, &count) == 1) {
        tls->read_bytes += count;
        return count;
    }

    int error = SSL_get_error(tls->ssl, 0);
    if (error == SSL_ERROR_ZERO_RETURN) {
        tls->state = TLS_ENDED;
    } else if (error != SSL_ERROR_WANT_READ) {
        fail(tls, NULL);
    } else if (tls->input != NULL &&
               ++tls->control_count >
                   CONTROL_RECORDS_MAX + tls->read_bytes / CONTROL_INTERVAL_BYTES) {
        fail(tls, "too many records without data");
    }
    return 0;
}

/* ---- sending ---- */

static void write_records(struct tls *tls, struct bytes plaintext)
{
    size_t count;
    if (plaintext.count == 0 || tls->state == TLS_FAILED) return;
    if (SSL_write_ex(tls->ssl, plaintext.data, plaintext.count, &count) != 1) fail(tls, NULL);
}

bool tls_write(struct tls *tls, const struct bytes *parts, size_t parts_count)
{
    TL_ASSERT(tls->state != TLS_HANDSHAKING);
    size_t bytes = 0;
    for (size_t i = 0; i < parts_count; i++) bytes += parts[i].count;
    reserve(&tls->output, bytes + (bytes / TLS_RECORD_BYTES + 1) * RECORD_OVERHEAD_BYTES);

    /* Small parts are copied together, so that they share a record. A full record within one part
     * is encrypted without a copy. */
    uint8_t joined[TLS_RECORD_BYTES];
    size_t joined_count = 0;
    for (size_t i = 0; i < parts_count; i++) {
        for (struct bytes rest = parts[i]; rest.count > 0;) {
            size_t count = TL_MIN(rest.count, sizeof joined - joined_count);
            if (count == sizeof joined) {
                write_records(tls, bytes_make(rest.data, count));
            } else {
                memcpy(joined + joined_count, rest.data, count);
                joined_count = (joined_count + count) % sizeof joined;
                if (joined_count == 0) write_records(tls, bytes_make(joined, sizeof joined));
            }
            rest = bytes_skip(rest, count);
        }
    }

    write_records(tls, bytes_make(joined, joined_count));
    return tls->state != TLS_FAILED;
}

void tls_end(struct tls *tls)
{
    if (tls->state != TLS_ESTABLISHED && tls->state != TLS_ENDED) return;
    if ((SSL_get_shutdown(tls->ssl) & SSL_SENT_SHUTDOWN) != 0) return;
    if (SSL_shutdown(tls->ssl) < 0) fail(tls, NULL);
}

struct buf *tls_take_output(struct tls *tls)
{
    struct buf *output = TL_TAKE(&tls->output);
    if (output == NULL || output->count > 0) return output;
    buf_release(output);
    return NULL;
}

/* ---- certificates ---- */

static char no_passphrase[] = ""; /* otherwise OpenSSL would ask on the terminal */

EVP_PKEY *tls_parse_key(const char *pem)
{
    BIO *text = BIO_new_mem_buf(pem, -1);
    TL_ASSERT(text != NULL);
    EVP_PKEY *key = PEM_read_bio_PrivateKey(text, NULL, NULL, no_passphrase);
    BIO_free(text);
    return key;
}

STACK_OF(X509) * tls_parse_certificates(const char *pem)
{
    BIO *text = BIO_new_mem_buf(pem, -1);
    STACK_OF(X509) *certificates = sk_X509_new_null();
    TL_ASSERT(text != NULL && certificates != NULL);
    for (X509 *each; (each = PEM_read_bio_X509(text, NULL, NULL, no_passphrase)) != NULL;) {
        int count = sk_X509_push(certificates, each);
        TL_ASSERT(count > 0);
    }

    bool is_at_end = ERR_GET_REASON(ERR_peek_last_error()) == PEM_R_NO_START_LINE;
    ERR_clear_error();
    BIO_free(text);
    if (is_at_end && sk_X509_num(certificates) > 0) return certificates;
    sk_X509_pop_free(certificates, X509_free);
    return NULL;
}

bool tls_add_trusted(X509_STORE *store, const char *pem)
{
    STACK_OF(X509) *certificates = tls_parse_certificates(pem);
    bool is_added = certificates != NULL;
    for (int i = 0; is_added && i < sk_X509_num(certificates); i++) {
        is_added = X509_STORE_add_cert(store, sk_X509_value(certificates, i)) == 1;
    }
    sk_X509_pop_free(certificates, X509_free);
    /* Every certificate of the text is trusted, even if it is not a root. */
    return is_added && X509_STORE_set_flags(store, X509_V_FLAG_PARTIAL_CHAIN) == 1;
}

/* ---- clients ---- */

struct tls_trust *tls_trust_create(const char *pem)
{
    struct tls_trust *trust = xmalloc(sizeof *trust);
    trust->context = tls_context_create(TLS1_2_VERSION);
    long rc = SSL_CTX_set1_groups_list(trust->context, TLS_CERTIFICATE_GROUPS);
    TL_ASSERT(rc == 1);
    SSL_CTX_set_verify(trust->context, SSL_VERIFY_PEER, NULL);
    bool is_loaded = pem != NULL ? tls_add_trusted(SSL_CTX_get_cert_store(trust->context), pem)
                                 : SSL_CTX_set_default_verify_paths(trust->context) == 1;
    ERR_clear_error();
    if (is_loaded) return trust;
    tls_trust_destroy(trust);
    return NULL;
}

bool tls_trust_present(struct tls_trust *trust, const char *chain_pem, const char *key_pem)
{
    STACK_OF(X509) *chain = tls_parse_certificates(chain_pem);
    if (chain == NULL) return false;
    X509 *leaf = sk_X509_shift(chain);
    EVP_PKEY *key = tls_parse_key(key_pem);
    bool is_used =
        key != NULL && SSL_CTX_use_cert_and_key(trust->context, leaf, key, chain, 1) == 1;
    EVP_PKEY_free(key);
    X509_free(leaf);
    sk_X509_pop_free(chain, X509_free);
    ERR_clear_error();
    return is_used;
}

void tls_trust_destroy(struct tls_trust *trust)
{
    if (trust != NULL) SSL_CTX_free(trust->context);
    free(trust);
}

struct tls *tls_connect(struct tls_trust *trust, const char *host)
{
    struct tls *tls = tls_create(trust->context, false);
    if (host == NULL) return tls;

    /* As in libcurl, a final dot is ignored, and a wildcard must be a whole label. */
    char *name = strndup(host, address_bare_host(bytes_of(host)).count);
    TL_ASSERT(name != NULL);
    SSL_set_hostflags(tls->ssl, X509_CHECK_FLAG_NO_PARTIAL_WILDCARDS);
    X509_VERIFY_PARAM *check = SSL_get0_param(tls->ssl);
    bool is_set =
        X509_VERIFY_PARAM_set1_ip_asc(check, name) == 1 ||
        (X509_VERIFY_PARAM_set1_host(check, name, 0) == 1 &&
         SSL_ctrl(tls->ssl, SSL_CTRL_SET_TLSEXT_HOSTNAME, TLSEXT_NAMETYPE_host_name, name) == 1);
    free(name);
    if (!is_set) fail(tls, "the host name is not valid");
    return tls;
}
