/* client_credentials.c - reads a client's access token, certificate and trusted CAs. */

#include "trilith/client/client_credentials.h"

#include <openssl/err.h>
#include <openssl/pem.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define TOKEN_FILE_BYTES_MAX 4096u
#define CA_FILE_BYTES_MAX (1024u * 1024u) /* a system's CA bundle has about 200 KiB */
#define CHAIN_FILE_BYTES_MAX (128u * 1024u)
#define HEX_DIGITS "0123456789abcdef"
#define BLANKS " \t\r\n"
#define TOKEN_FORM TOKEN_TEXT_PREFIX " and 64 hex digits"

/* ---- endpoints ---- */

const char *client_scheme_of(const char *endpoint)
{
    static const char *const schemes[] = {CLIENT_SCHEME_PLAIN, CLIENT_SCHEME_TLS};
    for (size_t i = 0; i < sizeof schemes / sizeof schemes[0]; i++) {
        if (strncmp(endpoint, schemes[i], strlen(schemes[i])) == 0) return schemes[i];
    }
    return "";
}

bool client_uses_tls(const char *endpoint, const struct trilith_credentials *credentials)
{
    const char *scheme = client_scheme_of(endpoint);
    return scheme[0] != '\0' ? strcmp(scheme, CLIENT_SCHEME_TLS) == 0 : credentials != NULL;
}

/* ---- the environment ---- */

static const char *get_variable(const char *name)
{
    const char *value = getenv(name);
    return value != NULL && value[0] != '\0' ? value : NULL;
}

bool trilith_credentials_complete(struct trilith_credentials_options *options)
{
    /* A secret file provides both the token and the CAs, so the environment is not read. */
    if (options->secret_file != NULL) return true;
    options->secret_file = get_variable("TRILITH_SECRET_FILE");
    if (options->ca_file == NULL) options->ca_file = get_variable("TRILITH_CA");
    bool has_token = options->token != NULL || options->token_file != NULL;
    if (!has_token && options->certificate_file == NULL) {
        options->token_file = get_variable("TRILITH_TOKEN_FILE");
        options->certificate_file = get_variable("TRILITH_CLIENT_CERT");
    }
    if (!has_token && options->key_file == NULL) {
        options->key_file = get_variable("TRILITH_CLIENT_KEY");
    }
    return options->secret_file != NULL || options->ca_file != NULL || options->token != NULL ||
           options->token_file != NULL || options->certificate_file != NULL ||
           options->key_file != NULL;
}

/* ---- files ---- */

/* Writes an error message about a file, and returns false. The message omits a path that looks like
 * a token, a secret or a key, which the user may have given in place of the file name. */
static bool refuse(char out_message[TRILITH_MESSAGE_BYTES], const char *what, const char *path,
                   const char *reason)
{
    const char *token = strstr(path, TOKEN_TEXT_PREFIX);
    const char *digits = token != NULL ? token + strlen(TOKEN_TEXT_PREFIX) : path;
    if (strspn(digits, HEX_DIGITS "ABCDEF") >= SECRET_KEY_BYTES ||
        strstr(path, "-----BEGIN") != NULL) {
        (void)snprintf(out_message, TRILITH_MESSAGE_BYTES,
                       "the %s: %s; expected the name of a file, not its content", what, reason);
    } else {
        (void)snprintf(out_message, TRILITH_MESSAGE_BYTES, "the %s %.300s: %s", what, path, reason);
    }
    return false;
}

/* Parses a token, which blanks and empty lines may surround. `text` must be followed by a NUL. */
static bool parse_token(const char *text, size_t bytes, char out_token[TOKEN_TEXT_BYTES])
{
    const char *token = text + strspn(text, BLANKS);
    size_t prefix_bytes = strlen(TOKEN_TEXT_PREFIX);
    if (strncmp(token, TOKEN_TEXT_PREFIX, prefix_bytes) != 0) return false;
    size_t count = prefix_bytes + strspn(token + prefix_bytes, HEX_DIGITS);
    const char *end = token + count + strspn(token + count, BLANKS);
    if (count != TOKEN_TEXT_BYTES - 1 || end != text + bytes) return false;
    memcpy(out_token, token, count);
    out_token[count] = '\0';
    return true;
}

static bool read_token(const char *path, char out_token[TOKEN_TEXT_BYTES],
                       char out_message[TRILITH_MESSAGE_BYTES])
{
    char reason[SECRET_MESSAGE_BYTES] = "the file must have one line, with " TOKEN_FORM;
    size_t bytes;
    char *text = secret_text_read(path, TOKEN_FILE_BYTES_MAX, &bytes, NULL, reason);
    bool is_token = text != NULL && parse_token(text, bytes, out_token);
    secret_text_free(text, bytes);
    return is_token || refuse(out_message, "token file", path, reason);
}

static char no_passphrase[] = ""; /* keeps OpenSSL from prompting for a passphrase */

/* Returns whether the text has at least one certificate, and no damaged one. */
static bool has_certificates(const char *pem)
{
    BIO *text = BIO_new_mem_buf(pem, -1);
    if (text == NULL) return false;
    bool has_one = false;
    for (X509 *each; (each = PEM_read_bio_X509(text, NULL, NULL, no_passphrase)) != NULL;) {
        has_one = true;
        X509_free(each);
    }
    bool is_at_end = ERR_GET_REASON(ERR_peek_last_error()) == PEM_R_NO_START_LINE;
    ERR_clear_error();
    BIO_free(text);
    return has_one && is_at_end;
}

/* Returns what is wrong with the key for the first certificate of the chain, or NULL. */
static const char *check_key(const char *chain_pem, const char *key_pem)
{
    BIO *chain_text = BIO_new_mem_buf(chain_pem, -1);
    BIO *key_text = BIO_new_mem_buf(key_pem, -1);
    X509 *leaf =
        chain_text != NULL ? PEM_read_bio_X509(chain_text, NULL, NULL, no_passphrase) : NULL;
    EVP_PKEY *key =
        key_text != NULL ? PEM_read_bio_PrivateKey(key_text, NULL, NULL, no_passphrase) : NULL;
    const char *error = NULL;
    if (key == NULL) {
        error = "the file must have an unencrypted PEM key";
    } else if (leaf == NULL || X509_check_private_key(leaf, key) != 1) {
        error = "the key does not match the first certificate of --client-cert";
    }
    EVP_PKEY_free(key);
    X509_free(leaf);
    BIO_free(key_text);
    BIO_free(chain_text);
    ERR_clear_error();
    return error;
}

/* Overwrites and frees a text that may contain a key. Accepts NULL. */
static void free_pem(char *pem)
{
    secret_text_free(pem, pem != NULL ? strlen(pem) : 0);
}

/* ---- creation and destruction ---- */

/* The parts of the credentials, while they are being read from their files. */
struct parts {
    char token[TOKEN_TEXT_BYTES];
    char *authorities; /* owned; CA certificates in PEM format, or NULL to use the system's */
    char *certificate; /* owned; may be NULL */
    char *key;         /* owned; may be NULL */
};

static bool read_authorities(const char *path, struct parts *parts,
                             char out_message[TRILITH_MESSAGE_BYTES])
{
    char reason[SECRET_MESSAGE_BYTES] =
        "the file must have PEM certificates, like the ca.pem that `trilith init` writes";
    size_t bytes;
    char *text = secret_text_read(path, CA_FILE_BYTES_MAX, &bytes, NULL, reason);
    if (text == NULL || !has_certificates(text)) {
        secret_text_free(text, bytes);
        return refuse(out_message, "CA file", path, reason);
    }
    free(parts->authorities);
    parts->authorities = text;
    return true;
}

static bool read_secrets(const char *path, struct parts *parts,
                         char out_message[TRILITH_MESSAGE_BYTES])
{
    char reason[SECRET_MESSAGE_BYTES];
    struct secrets secrets;
    if (secrets_read(path, &secrets, reason)) {
        memcpy(parts->token, secrets.all[0].root_token, sizeof parts->token);
        parts->authorities = secrets_authorities_pem(&secrets);
        (void)snprintf(reason, sizeof reason, "%s",
                       secrets.count == 0 ? "the file has only the line `open`; expected a secret"
                                          : "OpenSSL cannot make the certificate of the CA");
    }
    OPENSSL_cleanse(&secrets, sizeof secrets);
    return parts->authorities != NULL || refuse(out_message, "secret file", path, reason);
}

static bool read_certificate(const struct trilith_credentials_options *options, struct parts *parts,
                             char out_message[TRILITH_MESSAGE_BYTES])
{
    if (options->certificate_file == NULL || options->key_file == NULL) {
        (void)snprintf(out_message, TRILITH_MESSAGE_BYTES,
                       "--client-cert and --client-key must be given together");
        return false;
    }
    char reason[SECRET_MESSAGE_BYTES] = "the file must have PEM certificates";
    size_t bytes;
    parts->certificate =
        secret_text_read(options->certificate_file, CHAIN_FILE_BYTES_MAX, &bytes, NULL, reason);
    if (parts->certificate == NULL || !has_certificates(parts->certificate)) {
        return refuse(out_message, "client certificate", options->certificate_file, reason);
    }
    parts->key = secret_text_read(options->key_file, CHAIN_FILE_BYTES_MAX, &bytes, NULL, reason);
    const char *error = parts->key != NULL ? check_key(parts->certificate, parts->key) : reason;
    return error == NULL || refuse(out_message, "client key", options->key_file, error);
}

static bool read_parts(const struct trilith_credentials_options *options, struct parts *parts,
                       char out_message[TRILITH_MESSAGE_BYTES])
{
    if (options->secret_file != NULL && !read_secrets(options->secret_file, parts, out_message)) {
        return false;
    }
    if (options->ca_file != NULL && !read_authorities(options->ca_file, parts, out_message)) {
        return false;
    }
    if (options->certificate_file != NULL || options->key_file != NULL) {
        /* A node would prefer the root token of a secret file to the certificate. */
        OPENSSL_cleanse(parts->token, sizeof parts->token);
        if (!read_certificate(options, parts, out_message)) return false;
    }
    if (options->token == NULL) {
        return options->token_file == NULL ||
               read_token(options->token_file, parts->token, out_message);
    }
    if (parse_token(options->token, strlen(options->token), parts->token)) return true;
    (void)snprintf(out_message, TRILITH_MESSAGE_BYTES, "a token must be " TOKEN_FORM);
    return false;
}

static struct trilith_credentials *allocate(const char token[TOKEN_TEXT_BYTES],
                                            const char *authorities, const char *certificate,
                                            const char *key)
{
    size_t bytes = strlen(authorities) + 1;
    struct trilith_credentials *credentials = malloc(sizeof *credentials + bytes);
    if (credentials == NULL) return NULL;
    memcpy(credentials->token, token, TOKEN_TEXT_BYTES);
    memcpy(credentials->authorities, authorities, bytes);
    credentials->certificate = certificate != NULL ? strdup(certificate) : NULL;
    credentials->key = key != NULL ? strdup(key) : NULL;
    if (key == NULL || (credentials->certificate != NULL && credentials->key != NULL)) {
        return credentials;
    }
    trilith_credentials_destroy(credentials);
    return NULL;
}

struct trilith_credentials *trilith_credentials_create(
    const struct trilith_credentials_options *options, char out_message[TRILITH_MESSAGE_BYTES])
{
    struct parts parts = {.authorities = NULL};
    struct trilith_credentials *credentials = NULL;
    if (read_parts(options, &parts, out_message)) {
        credentials = allocate(parts.token, parts.authorities != NULL ? parts.authorities : "",
                               parts.certificate, parts.key);
        if (credentials == NULL)
            (void)snprintf(out_message, TRILITH_MESSAGE_BYTES, "out of memory");
    }
    free(parts.authorities);
    free_pem(parts.certificate);
    free_pem(parts.key);
    OPENSSL_cleanse(parts.token, sizeof parts.token);
    return credentials;
}

struct trilith_credentials *client_credentials_copy(const struct trilith_credentials *credentials)
{
    return allocate(credentials->token, credentials->authorities, credentials->certificate,
                    credentials->key);
}

void trilith_credentials_destroy(struct trilith_credentials *credentials)
{
    if (credentials == NULL) return;
    OPENSSL_cleanse(credentials->token, sizeof credentials->token);
    free_pem(credentials->certificate);
    free_pem(credentials->key);
    free(credentials);
}

const char *client_certificate_advice(const char *reason)
{
    if (strstr(reason, "subject name") != NULL || strstr(reason, "mismatch") != NULL) {
        return CLIENT_ADVICE_NAME;
    }
    if (strstr(reason, "has expired") != NULL || strstr(reason, "not yet valid") != NULL) {
        return CLIENT_ADVICE_DATES;
    }
    return CLIENT_ADVICE_CA;
}
