/* client_chain.c - limits the work that a client's chain of certificates can cause.
 *
 * Anyone can send a chain, and OpenSSL processes it on the event loop before the client is known.
 * A limit on the bytes is not enough, because these inputs are small and expensive:
 *
 * - many certificates, because OpenSSL builds a decoder for the key of each;
 * - a curve with explicit parameters, because decoding a point needs a square root modulo a prime
 *   that the client has chosen;
 * - an RSA key with a large modulus or exponent, with which the handshake's signature is checked;
 * - CRL distribution points with relative names, because OpenSSL copies the issuer's name for each.
 *
 * The first two are checked before OpenSSL parses the chain, and the others afterwards. Signatures
 * of certificates need no limit: OpenSSL checks them from the trusted CA downwards, and stops at
 * the first invalid signature.
 */

#include "tls_internal.h"

#include <openssl/core_names.h>
#include <openssl/x509v3.h>

#define CHAIN_BYTES_MAX (16 * 1024)
#define CERTIFICATES_MAX 8u
#define RSA_BITS_MAX 8192
#define RSA_EXPONENT_BITS_MAX 32
#define FIELDS_BEFORE_KEY 5 /* serial number, signature, issuer, validity, subject (RFC 5280 4.1) */

/* ---- before OpenSSL parses the chain ---- */

/* Removes a vector with a length prefix (RFC 8446 3.4) from *rest. Returns false if it is cut. */
static bool read_vector(struct bytes *rest, size_t length_bytes, struct bytes *out_content)
{
    if (rest->count < length_bytes) return false;
    size_t count = 0;
    for (size_t i = 0; i < length_bytes; i++) count = count << 8 | rest->data[i];
    if (count > rest->count - length_bytes) return false;
    *out_content = bytes_make(rest->data + length_bytes, count);
    *rest = bytes_skip(*rest, length_bytes + count);
    return true;
}

/* Removes a DER element from *rest. Returns its class, or -1 if it is malformed. */
static int read_element(struct bytes *rest, struct bytes *out_content)
{
    const uint8_t *at = rest->data;
    long count;
    int tag;
    int class;
    int flags = ASN1_get_object(&at, &count, &tag, &class, (long)rest->count);
    if ((flags & ~V_ASN1_CONSTRUCTED) != 0) return -1; /* an error, or an indefinite length */
    *out_content = bytes_make(at, (size_t)count);
    *rest = bytes_skip(*rest, (size_t)(at - rest->data) + (size_t)count);
    return class;
}

/* Finds the content of the SubjectPublicKeyInfo in a DER certificate. */
static bool find_key(struct bytes certificate, struct bytes *out_key)
{
    struct bytes content;
    struct bytes fields;
    if (read_element(&certificate, &content) < 0 || read_element(&content, &fields) < 0) {
        return false;
    }
    int class = read_element(&fields, out_key);
    if (class == V_ASN1_CONTEXT_SPECIFIC) class = read_element(&fields, out_key); /* the version */
    for (int i = 0; i < FIELDS_BEFORE_KEY && class >= 0; i++)
        class = read_element(&fields, out_key);
    return class >= 0;
}

static bool is_common_algorithm(const X509_ALGOR *algorithm)
{
    const ASN1_OBJECT *name;
    int parameter_type;
    const void *parameter;
    X509_ALGOR_get0(&name, &parameter_type, &parameter, algorithm);
    int nid = OBJ_obj2nid(name);
    if (nid != NID_X9_62_id_ecPublicKey) {
        return nid == NID_rsaEncryption || nid == NID_rsassaPss || nid == NID_ED25519;
    }
    int curve = parameter_type == V_ASN1_OBJECT ? OBJ_obj2nid(parameter) : NID_undef;
    return curve == NID_X9_62_prime256v1 || curve == NID_secp384r1 || curve == NID_secp521r1;
}

static bool has_common_key(struct bytes certificate)
{
    struct bytes key;
    if (!find_key(certificate, &key)) return false;
    X509_ALGOR *algorithm = d2i_X509_ALGOR(NULL, &key.data, (long)key.count);
    bool is_common = algorithm != NULL && is_common_algorithm(algorithm);
    X509_ALGOR_free(algorithm);
    return is_common;
}

/* Returns why the body of a Certificate message (RFC 8446 4.4.2, RFC 5246 7.4.2) is refused, or
 * NULL. */
static const char *check_message(struct bytes body, bool is_tls_1_3)
{
    static const char malformed[] = "the client's chain is malformed";
    struct bytes list;
    struct bytes ignored;
    if (is_tls_1_3 && !read_vector(&body, 1, &ignored)) return malformed;
    if (!read_vector(&body, 3, &list)) return malformed;
    for (uint32_t count = 0; list.count > 0; count++) {
        struct bytes certificate;
        if (count == CERTIFICATES_MAX) return "the client's chain has too many certificates";
        if (!read_vector(&list, 3, &certificate)) return malformed;
        if (is_tls_1_3 && !read_vector(&list, 2, &ignored)) return malformed;
        if (!has_common_key(certificate)) return "a client certificate has an unsupported key";
    }
    return NULL;
}

/* Checks a received Certificate message. This is the only callback that OpenSSL calls before it
 * parses the message, and it has no result. So a refused message is erased, which OpenSSL reports
 * to the client as a decoding error. tls_handshake() fails in any case. */
static void on_message(int is_sent, int version, int type, const void *message, size_t bytes,
                       SSL *ssl, void *context)
{
    (void)context;
    if (is_sent != 0 || type != SSL3_RT_HANDSHAKE || bytes < TLS_MESSAGE_HEADER_BYTES ||
        *(const uint8_t *)message != SSL3_MT_CERTIFICATE) {
        return;
    }
    struct tls *tls = SSL_get_app_data(ssl);
    struct bytes body = bytes_skip(bytes_make(message, bytes), TLS_MESSAGE_HEADER_BYTES);
    tls->refusal = check_message(body, version == TLS1_3_VERSION);
    if (tls->refusal != NULL) memset((void *)(uintptr_t)body.data, 0, body.count);
}

/* ---- after OpenSSL has parsed the chain ---- */

static bool is_cheap_key(const EVP_PKEY *key)
{
    if (key == NULL) return false;
    if (EVP_PKEY_is_a(key, "RSA") != 1 && EVP_PKEY_is_a(key, "RSA-PSS") != 1) return true;
    BIGNUM *exponent = NULL;
    bool is_cheap = EVP_PKEY_get_bits(key) <= RSA_BITS_MAX &&
                    EVP_PKEY_get_bn_param(key, OSSL_PKEY_PARAM_RSA_E, &exponent) == 1 &&
                    BN_num_bits(exponent) <= RSA_EXPONENT_BITS_MAX;
    BN_free(exponent);
    return is_cheap;
}

/* Returns whether a CRL distribution point has a relative name, which conforming CAs should not use
 * (RFC 5280 4.2.1.13). */
static bool has_relative_point(const X509 *certificate)
{
    CRL_DIST_POINTS *points =
        X509_get_ext_d2i(certificate, NID_crl_distribution_points, NULL, NULL);
    bool is_found = false;
    for (int i = 0; i < sk_DIST_POINT_num(points); i++) {
        const DIST_POINT_NAME *name = sk_DIST_POINT_value(points, i)->distpoint;
        is_found |= name != NULL && name->type != 0;
    }
    CRL_DIST_POINTS_free(points);
    return is_found;
}

/* Takes the place of OpenSSL's verification of the chain, and returns 1 if the handshake may
 * continue. The key exchange has been chosen by now, so a longer list of groups only admits more
 * curves for the certificate. */
static int on_chain(X509_STORE_CTX *check, void *context)
{
    (void)context;
    SSL *ssl = X509_STORE_CTX_get_ex_data(check, SSL_get_ex_data_X509_STORE_CTX_idx());
    struct tls *tls = SSL_get_app_data(ssl);
    if (!is_cheap_key(X509_get0_pubkey(X509_STORE_CTX_get0_cert(check)))) {
        tls->refusal = "the key of the client's certificate is invalid or too large";
    }

    const STACK_OF(X509) *chain = X509_STORE_CTX_get0_untrusted(check); /* includes the leaf */
    for (int i = 0; i < sk_X509_num(chain) && tls->refusal == NULL; i++) {
        if (has_relative_point(sk_X509_value(chain, i))) {
            tls->refusal = "a client certificate has a relative CRL distribution point";
        }
    }

    if (tls->refusal == NULL) return SSL_set1_groups_list(ssl, TLS_CERTIFICATE_GROUPS) == 1;
    X509_STORE_CTX_set_error(check, X509_V_ERR_CERT_REJECTED); /* selects the alert */
    return 0;
}

void client_chain_request(SSL_CTX *context)
{
    SSL_CTX_set_verify(context, SSL_VERIFY_PEER, NULL);
    (void)SSL_CTX_set_max_cert_list(context, CHAIN_BYTES_MAX); /* returns the previous limit */
    SSL_CTX_set_msg_callback(context, on_message);
    SSL_CTX_set_cert_verify_callback(context, on_chain, NULL);
#ifdef SSL_OP_NO_RX_CERTIFICATE_COMPRESSION
    /* on_message() could not check a compressed chain, which OpenSSL 3.2 introduced. */
    (void)SSL_CTX_set_options(context, SSL_OP_NO_RX_CERTIFICATE_COMPRESSION);
#endif
}
