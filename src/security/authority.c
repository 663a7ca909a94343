/* authority.c - the CA of a secret, and the server certificates that it signs (RFC 5280).
 *
 * The key and the name of the CA depend only on the secret. Every node can therefore sign its own
 * certificate, and a client accepts all nodes with one CA certificate. Two certificates of the same
 * CA differ only in their signatures, which are random.
 */

#include "authority.h"

#include <openssl/core_names.h>
#include <openssl/ec.h>
#include <openssl/err.h>
#include <openssl/param_build.h>
#include <openssl/pem.h>
#include <openssl/x509v3.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "trilith/base/address.h"

#define CURVE "P-256"
#define POINT_BYTES 65u /* size of an uncompressed point of the curve */
#define SERIAL_BITS 127
/* Certificates do not expire, and do not depend on the clock of a client (RFC 5280 4.1.2.5). */
#define VALID_FROM "19700101000000Z"
#define VALID_UNTIL "99991231235959Z"

/* ---- the key of the CA ---- */

static EVP_PKEY *import_key(const BIGNUM *scalar, const uint8_t point[POINT_BYTES])
{
    OSSL_PARAM_BLD *builder = OSSL_PARAM_BLD_new();
    bool is_built =
        builder != NULL &&
        OSSL_PARAM_BLD_push_utf8_string(builder, OSSL_PKEY_PARAM_GROUP_NAME, CURVE, 0) == 1 &&
        OSSL_PARAM_BLD_push_BN(builder, OSSL_PKEY_PARAM_PRIV_KEY, scalar) == 1 &&
        OSSL_PARAM_BLD_push_octet_string(builder, OSSL_PKEY_PARAM_PUB_KEY, point, POINT_BYTES) == 1;
    OSSL_PARAM *params = is_built ? OSSL_PARAM_BLD_to_param(builder) : NULL;

    EVP_PKEY_CTX *context = EVP_PKEY_CTX_new_from_name(NULL, "EC", NULL);
    EVP_PKEY *key = NULL;
    if (params != NULL && context != NULL && EVP_PKEY_fromdata_init(context) == 1) {
        /* key stays NULL on failure */
        (void)EVP_PKEY_fromdata(context, &key, EVP_PKEY_KEYPAIR, params);
    }

    EVP_PKEY_CTX_free(context);
    OSSL_PARAM_free(params);
    OSSL_PARAM_BLD_free(builder);
    return key;
}

static EVP_PKEY *make_authority_key(const struct secret *secret)
{
    EC_GROUP *group = EC_GROUP_new_by_curve_name(NID_X9_62_prime256v1);
    EC_POINT *point = group != NULL ? EC_POINT_new(group) : NULL;
    BIGNUM *scalar = BN_bin2bn(secret->authority_key, SECRET_KEY_BYTES, NULL);
    BN_CTX *scratch = BN_CTX_new();

    uint8_t encoded[POINT_BYTES];
    bool is_computed = point != NULL && scalar != NULL && scratch != NULL &&
                       BN_nnmod(scalar, scalar, EC_GROUP_get0_order(group), scratch) == 1 &&
                       EC_POINT_mul(group, point, scalar, NULL, NULL, scratch) == 1 &&
                       EC_POINT_point2oct(group, point, POINT_CONVERSION_UNCOMPRESSED, encoded,
                                          sizeof encoded, scratch) == sizeof encoded;
    EVP_PKEY *key = is_computed ? import_key(scalar, encoded) : NULL;

    BN_CTX_free(scratch);
    BN_clear_free(scalar);
    EC_POINT_free(point);
    EC_GROUP_free(group);
    return key;
}

/* ---- certificates ---- */

static bool set_random_serial(X509 *certificate)
{
    BIGNUM *serial = BN_new();
    bool is_set = serial != NULL &&
                  BN_rand(serial, SERIAL_BITS, BN_RAND_TOP_ONE, BN_RAND_BOTTOM_ANY) == 1 &&
                  BN_to_ASN1_INTEGER(serial, X509_get_serialNumber(certificate)) != NULL;
    BN_free(serial);
    return is_set;
}

static bool set_subject(X509 *certificate, const char *name)
{
    X509_NAME *subject = X509_NAME_new();
    bool is_set = subject != NULL &&
                  X509_NAME_add_entry_by_NID(subject, NID_commonName, MBSTRING_ASC,
                                             (const uint8_t *)name, -1, -1, 0) == 1 &&
                  X509_set_subject_name(certificate, subject) == 1;
    X509_NAME_free(subject);
    return is_set;
}

/* Sets the fields that all certificates have. */
static bool describe(X509 *certificate, const X509 *issuer, const char *name, EVP_PKEY *key)
{
    return X509_set_version(certificate, X509_VERSION_3) == 1 && set_random_serial(certificate) &&
           set_subject(certificate, name) &&
           X509_set_issuer_name(certificate, X509_get_subject_name(issuer)) == 1 &&
           ASN1_TIME_set_string_X509(X509_getm_notBefore(certificate), VALID_FROM) == 1 &&
           ASN1_TIME_set_string_X509(X509_getm_notAfter(certificate), VALID_UNTIL) == 1 &&
           X509_set_pubkey(certificate, key) == 1;
}

static bool add_extension(X509 *certificate, X509 *issuer, int nid, const char *value)
{
    X509V3_CTX context = {};
    X509V3_set_ctx(&context, issuer, certificate, NULL, NULL, 0);
    X509_EXTENSION *extension = X509V3_EXT_conf_nid(NULL, &context, nid, value);
    bool is_added = extension != NULL && X509_add_ext(certificate, extension, -1) == 1;
    X509_EXTENSION_free(extension);
    return is_added;
}

static X509 *make_authority(const struct secret *secret, EVP_PKEY *key)
{
    char name[sizeof "Trilith CA " + SECRET_ID_BYTES];
    (void)snprintf(name, sizeof name, "Trilith CA %s", secret->id);
    X509 *ca = key != NULL ? X509_new() : NULL;
    if (ca != NULL && describe(ca, ca, name, key) &&
        add_extension(ca, ca, NID_basic_constraints, "critical,CA:TRUE,pathlen:0") &&
        add_extension(ca, ca, NID_key_usage, "critical,keyCertSign") &&
        add_extension(ca, ca, NID_subject_key_identifier, "hash") &&
        X509_sign(ca, key, EVP_sha256()) > 0) {
        return ca;
    }
    X509_free(ca);
    return NULL;
}

/* Returns the host as an IP address or a DNS name of a certificate, or NULL after an error. */
static GENERAL_NAME *make_name(const char *host)
{
    char *bare = strndup(host, address_bare_host(bytes_of(host)).count);
    if (bare == NULL) return NULL;
    ASN1_OCTET_STRING *ip = a2i_IPADDRESS(bare);
    int type = ip != NULL ? GEN_IPADD : GEN_DNS;
    ASN1_OCTET_STRING_free(ip);
    GENERAL_NAME *name = a2i_GENERAL_NAME(NULL, NULL, NULL, type, bare, 0);
    free(bare);
    return name;
}

static bool add_hosts(X509 *certificate, const char *const *hosts, size_t hosts_count)
{
    GENERAL_NAMES *names = GENERAL_NAMES_new();
    bool is_added = names != NULL;
    for (size_t i = 0; i < hosts_count && is_added; i++) {
        GENERAL_NAME *name = make_name(hosts[i]);
        is_added = name != NULL && sk_GENERAL_NAME_push(names, name) > 0;
        if (!is_added) GENERAL_NAME_free(name);
    }
    is_added = is_added && X509_add1_ext_i2d(certificate, NID_subject_alt_name, names, 0, 0) == 1;
    GENERAL_NAMES_free(names);
    return is_added;
}

bool authority_issue(const struct secret *secret, const char *const *hosts, size_t hosts_count,
                     EVP_PKEY **out_key, X509 **out_certificate)
{
    EVP_PKEY *ca_key = make_authority_key(secret);
    X509 *ca = make_authority(secret, ca_key);
    EVP_PKEY *key = EVP_PKEY_Q_keygen(NULL, NULL, "EC", CURVE);
    X509 *node = X509_new();

    bool is_issued =
        ca != NULL && key != NULL && node != NULL && describe(node, ca, "Trilith node", key) &&
        add_extension(node, ca, NID_basic_constraints, "critical,CA:FALSE") &&
        add_extension(node, ca, NID_key_usage, "critical,digitalSignature") &&
        add_extension(node, ca, NID_ext_key_usage, "serverAuth") &&
        add_extension(node, ca, NID_subject_key_identifier, "hash") &&
        add_extension(node, ca, NID_authority_key_identifier, "keyid") &&
        add_hosts(node, hosts, hosts_count) && X509_sign(node, ca_key, EVP_sha256()) > 0;

    X509_free(ca);
    EVP_PKEY_free(ca_key);
    ERR_clear_error();

    if (!is_issued) {
        X509_free(node);
        EVP_PKEY_free(key);
        return false;
    }
    *out_key = key;
    *out_certificate = node;
    return true;
}

char *secrets_authorities_pem(const struct secrets *secrets)
{
    BIO *memory = BIO_new(BIO_s_mem());
    bool is_written = memory != NULL && secrets->count > 0;
    for (uint32_t i = 0; i < secrets->count && is_written; i++) {
        EVP_PKEY *key = make_authority_key(&secrets->all[i]);
        X509 *ca = make_authority(&secrets->all[i], key);
        is_written = ca != NULL && PEM_write_bio_X509(memory, ca) == 1;
        X509_free(ca);
        EVP_PKEY_free(key);
    }

    char *text = NULL;
    long count = is_written ? BIO_get_mem_data(memory, &text) : 0;
    char *pem = count > 0 ? strndup(text, (size_t)count) : NULL;
    BIO_free(memory);
    ERR_clear_error();
    return pem;
}
