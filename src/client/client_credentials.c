/* client_credentials.c - reads a client's access token, certificate and trusted CAs. */

#include "trilith/client/client_credentials.h"

#include <arpa/inet.h>
#include <limits.h>
#include <openssl/err.h>
#include <openssl/pem.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <unistd.h>

#include "trilith/base/address.h"
#include "trilith/base/variables.h"

#define XXH_INLINE_ALL
#include <xxhash.h>

#define CHECK_MS 1000u /* the time after which the files are read again */
#define GRACE_MS 3000u /* the time for which refusals are retried */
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

bool client_is_loopback(const char *endpoint)
{
    struct address address;
    if (address_parse(bytes_of(endpoint + strlen(client_scheme_of(endpoint))), &address) != TL_OK)
        return false;
    struct in_addr v4;
    struct in6_addr v6;
    if (inet_pton(AF_INET, address.host, &v4) == 1)
        return ntohl(v4.s_addr) >> IN_CLASSA_NSHIFT == IN_LOOPBACKNET;
    if (inet_pton(AF_INET6, address.host, &v6) == 1) return IN6_IS_ADDR_LOOPBACK(&v6);
    return strcasecmp(address.host, "localhost") == 0;
}

bool client_check_endpoint(const char *endpoint, const struct trilith_credentials *credentials,
                           char out_message[TRILITH_MESSAGE_BYTES])
{
    if (credentials == NULL || credentials->token[0] == '\0' || credentials->allows_plain_token ||
        client_uses_tls(endpoint, credentials) || client_is_loopback(endpoint)) {
        return true;
    }
    (void)snprintf(out_message, TRILITH_MESSAGE_BYTES,
                   "%.300s would get the token in plain text; " CLIENT_ADVICE_EXPOSED, endpoint);
    return false;
}

/* ---- the environment ---- */

bool client_environment_allows_plain_token(void)
{
    const char *value = variables_get("TRILITH_ALLOW_PLAIN_TOKEN");
    return value != NULL && (strcasecmp(value, "yes") == 0 || strcasecmp(value, "true") == 0 ||
                             strcmp(value, "1") == 0);
}

bool trilith_credentials_complete(struct trilith_credentials_options *options)
{
    options->allows_plain_token |= client_environment_allows_plain_token();
    /* A secret file provides both the token and the CAs, so the other variables are not read. */
    if (options->secret_file != NULL) return true;
    options->secret_file = variables_get("TRILITH_SECRET_FILE");
    if (options->ca_file == NULL) options->ca_file = variables_get("TRILITH_CA");
    bool has_token = options->token != NULL || options->token_file != NULL;
    if (!has_token && options->certificate_file == NULL) {
        options->token_file = variables_get("TRILITH_TOKEN_FILE");
        options->certificate_file = variables_get("TRILITH_CLIENT_CERT");
    }
    if (!has_token && options->key_file == NULL) {
        options->key_file = variables_get("TRILITH_CLIENT_KEY");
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

static bool refuse_memory(char out_message[TRILITH_MESSAGE_BYTES])
{
    (void)snprintf(out_message, TRILITH_MESSAGE_BYTES, "out of memory");
    return false;
}

/* Returns the malloced concatenation of three texts, or NULL if memory is exhausted. */
static char *join(const char *first, const char *separator, const char *last)
{
    char *text;
    return asprintf(&text, "%s%s%s", first, separator, last) >= 0 ? text : NULL;
}

/* Appends the certificates in the file to the trusted CAs. */
static bool read_chain(const char *path, char **authorities,
                       char out_message[TRILITH_MESSAGE_BYTES])
{
    struct parts chain = {};
    if (!read_authorities(path, &chain, out_message)) return false;
    char *both = join(*authorities != NULL ? *authorities : "", "", chain.authorities);
    free(chain.authorities);
    if (both == NULL) return refuse_memory(out_message);
    free(*authorities);
    *authorities = both;
    return true;
}

/* Returns a hash of the contents of all files, in which an unreadable file counts as empty. */
static uint64_t hash_files(const struct trilith_credentials *credentials)
{
    uint64_t hash = 0;
    for (size_t i = 0; i < CLIENT_FILES_COUNT; i++) {
        if (credentials->paths[i] == NULL) continue;
        char reason[SECRET_MESSAGE_BYTES];
        size_t bytes;
        char *text =
            secret_text_read(credentials->paths[i], CA_FILE_BYTES_MAX, &bytes, NULL, reason);
        if (text != NULL) hash = XXH64(text, bytes, hash);
        secret_text_free(text, bytes);
    }
    return hash;
}

static void swap_texts(char **a, char **b)
{
    char *previous = *a;
    *a = *b;
    *b = previous;
}

/* Parses the files into the credentials. Returns false, and changes nothing, after an error. */
static bool load(struct trilith_credentials *credentials,
                 const struct trilith_credentials_options *options,
                 char out_message[TRILITH_MESSAGE_BYTES])
{
    /* The hash is taken first, so that a concurrent change causes another reload. */
    uint64_t hash = hash_files(credentials);
    const char *chain_path = credentials->paths[CLIENT_FILE_CHAIN];
    struct parts parts = {};
    bool is_read = read_parts(options, &parts, out_message) &&
                   (chain_path == NULL || read_chain(chain_path, &parts.authorities, out_message));

    if (is_read) {
        memcpy(credentials->token, parts.token, sizeof parts.token);
        swap_texts(&credentials->authorities, &parts.authorities);
        swap_texts(&credentials->certificate, &parts.certificate);
        swap_texts(&credentials->key, &parts.key);
        credentials->files_hash = hash;
    }

    free_pem(parts.authorities);
    free_pem(parts.certificate);
    free_pem(parts.key);
    OPENSSL_cleanse(parts.token, sizeof parts.token);
    return is_read;
}

/* ---- creation and destruction ---- */

/* Copies a text, which may be NULL. Returns false if memory is exhausted. */
static bool copy_text(const char *text, char **out_copy)
{
    *out_copy = text != NULL ? strdup(text) : NULL;
    return text == NULL || *out_copy != NULL;
}

/* Copies a path, which may be NULL, so that it stays valid if the program changes its directory.
 * Symbolic links are kept, because replacing a link is a common way to replace a file. Returns
 * false if memory is exhausted. */
static bool copy_path(const char *path, char **out_copy)
{
    char directory[PATH_MAX];
    if (path == NULL || path[0] == '/' || getcwd(directory, sizeof directory) == NULL) {
        return copy_text(path, out_copy);
    }
    *out_copy = join(directory, "/", path);
    return *out_copy != NULL;
}

struct trilith_credentials *trilith_credentials_create(
    const struct trilith_credentials_options *options, char out_message[TRILITH_MESSAGE_BYTES])
{
    const char *const paths[CLIENT_FILES_COUNT] = {
        [CLIENT_FILE_TOKEN] = options->token == NULL ? options->token_file : NULL,
        [CLIENT_FILE_CA] = options->ca_file,
        [CLIENT_FILE_SECRET] = options->secret_file,
        [CLIENT_FILE_CERTIFICATE] = options->certificate_file,
        [CLIENT_FILE_KEY] = options->key_file,
    };

    struct trilith_credentials *credentials = calloc(1, sizeof *credentials);
    bool is_allocated = credentials != NULL;
    for (size_t i = 0; is_allocated && i < CLIENT_FILES_COUNT; i++) {
        is_allocated = copy_path(paths[i], &credentials->paths[i]);
    }

    if (!is_allocated) {
        (void)refuse_memory(out_message);
    } else if (load(credentials, options, out_message)) {
        credentials->is_token_fixed = options->token != NULL;
        credentials->allows_plain_token = options->allows_plain_token;
        return credentials;
    }
    trilith_credentials_destroy(credentials);
    return NULL;
}

bool client_credentials_trust_chain(struct trilith_credentials *credentials, const char *path,
                                    char out_message[TRILITH_MESSAGE_BYTES])
{
    char *copy;
    if (!copy_path(path, &copy)) return refuse_memory(out_message);
    bool is_read = read_chain(path, &credentials->authorities, out_message);
    if (is_read) {
        swap_texts(&credentials->paths[CLIENT_FILE_CHAIN], &copy);
        credentials->files_hash = hash_files(credentials);
    }
    free(copy);
    return is_read;
}

struct trilith_credentials *client_credentials_copy(const struct trilith_credentials *credentials)
{
    struct trilith_credentials *copy = calloc(1, sizeof *copy);
    if (copy == NULL) return NULL;
    memcpy(copy->token, credentials->token, sizeof copy->token);
    copy->is_token_fixed = credentials->is_token_fixed;
    copy->allows_plain_token = credentials->allows_plain_token;
    copy->files_hash = credentials->files_hash;
    bool is_copied = copy_text(credentials->authorities, &copy->authorities) &&
                     copy_text(credentials->certificate, &copy->certificate) &&
                     copy_text(credentials->key, &copy->key);
    for (size_t i = 0; is_copied && i < CLIENT_FILES_COUNT; i++) {
        is_copied = copy_text(credentials->paths[i], &copy->paths[i]);
    }
    if (is_copied) return copy;
    trilith_credentials_destroy(copy);
    return NULL;
}

void trilith_credentials_destroy(struct trilith_credentials *credentials)
{
    if (credentials == NULL) return;
    OPENSSL_cleanse(credentials->token, sizeof credentials->token);
    free_pem(credentials->authorities);
    free_pem(credentials->certificate);
    free_pem(credentials->key);
    for (size_t i = 0; i < CLIENT_FILES_COUNT; i++) free(credentials->paths[i]);
    free(credentials);
}

/* ---- changes of the files ---- */

void client_credentials_reload(struct trilith_credentials *credentials, uint64_t now_ms)
{
    credentials->check_ms = now_ms + CHECK_MS;
    if (hash_files(credentials) == credentials->files_hash) return;
    const struct trilith_credentials_options options = {
        .token = credentials->is_token_fixed ? credentials->token : NULL,
        .token_file = credentials->paths[CLIENT_FILE_TOKEN],
        .ca_file = credentials->paths[CLIENT_FILE_CA],
        .secret_file = credentials->paths[CLIENT_FILE_SECRET],
        .certificate_file = credentials->paths[CLIENT_FILE_CERTIFICATE],
        .key_file = credentials->paths[CLIENT_FILE_KEY]};
    char ignored[TRILITH_MESSAGE_BYTES];
    if (load(credentials, &options, ignored)) credentials->grace_end_ms = UINT64_MAX;
}

void client_credentials_record_success(struct trilith_credentials *credentials)
{
    credentials->grace_end_ms = UINT64_MAX;
}

bool client_credentials_may_retry(struct trilith_credentials *credentials, bool is_tls_failure,
                                  uint64_t now_ms)
{
    char *const *paths = credentials->paths;
    if (paths[is_tls_failure ? CLIENT_FILE_CA : CLIENT_FILE_TOKEN] == NULL &&
        paths[CLIENT_FILE_SECRET] == NULL && paths[CLIENT_FILE_CERTIFICATE] == NULL) {
        return false;
    }
    client_credentials_reload(credentials, now_ms);
    if (credentials->grace_end_ms == UINT64_MAX) credentials->grace_end_ms = now_ms + GRACE_MS;
    return now_ms < credentials->grace_end_ms;
}

/* ---- advice ---- */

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
