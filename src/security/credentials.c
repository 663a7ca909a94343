/* credentials.c - loads the files of a node, and configures OpenSSL for its peers and clients. */

#include "tls_internal.h"

#include <openssl/err.h>
#include <openssl/pem.h>
#include <openssl/x509v3.h>
#include <sys/stat.h>
#include <time.h>

#include "authority.h"
#include "trilith/base/alloc.h"

#define PEER_CIPHER "TLS_AES_128_GCM_SHA256"

enum file_kind { FILE_SECRET, FILE_CERTIFICATE, FILE_KEY, FILE_CLIENT_CA, FILES_COUNT };

/* The first file of each enum credentials_part. A part's files end before the first file of the
 * next part. */
static const enum file_kind first_files[CREDENTIALS_PARTS_COUNT + 1] = {
    FILE_SECRET, FILE_CERTIFICATE, FILE_CLIENT_CA, FILES_COUNT};

struct file {
    const char *path; /* NULL if the option is not set */
    char *text;       /* owned; NULL if the file has never been usable */
    size_t bytes;
    mode_t mode; /* the permission bits when `text` was read */
};

struct credentials {
    struct credentials_options options;
    struct credentials_status status;
    struct file files[FILES_COUNT];                  /* the content that is in use */
    struct tl_fault faults[CREDENTIALS_PARTS_COUNT]; /* errors of the last reload; zeros if none */
    SSL_CTX *peers;           /* context for peers, whose callbacks look up the current secrets */
    SSL_CTX *clients;         /* context for clients; NULL if the node has no certificate */
    struct validity validity; /* validity period of the --tls-cert in use; zeros if none */
};

/* ---- digests ---- */

static EVP_MD *sha256_method; /* lives as long as the process */

static void fetch_sha256(void)
{
    sha256_method = EVP_MD_fetch(NULL, "SHA256", NULL);
}

/* OpenSSL's SHA-256 implementation is fetched only once, because the lookup takes longer than the
 * hash of a token. */
void sha256(const struct bytes *parts, size_t parts_count, uint8_t out_digest[SHA256_BYTES])
{
    static CRYPTO_ONCE once = CRYPTO_ONCE_STATIC_INIT;
    EVP_MD_CTX *context = EVP_MD_CTX_new();
    bool is_hashed = context != NULL && CRYPTO_THREAD_run_once(&once, fetch_sha256) == 1 &&
                     EVP_DigestInit_ex(context, sha256_method, NULL) == 1;
    for (size_t i = 0; i < parts_count && is_hashed; i++) {
        is_hashed = EVP_DigestUpdate(context, parts[i].data, parts[i].count) == 1;
    }
    is_hashed = is_hashed && EVP_DigestFinal_ex(context, out_digest, NULL) == 1;
    TL_ASSERT(is_hashed);
    EVP_MD_CTX_free(context);
}

bool sha256_equal(const uint8_t a[SHA256_BYTES], const uint8_t b[SHA256_BYTES])
{
    return CRYPTO_memcmp(a, b, SHA256_BYTES) == 0;
}

bool credentials_is_root(const struct credentials *credentials, struct bytes token)
{
    const struct secrets *secrets = &credentials->status.secrets;
    bool is_root = false;
    for (uint32_t i = 0; i < secrets->count && token.count == TOKEN_TEXT_BYTES - 1; i++) {
        is_root |= CRYPTO_memcmp(secrets->all[i].root_token, token.data, token.count) == 0;
    }
    return is_root;
}

/* ---- peers ---- */

static SSL_SESSION *make_peer_session(SSL *ssl, const struct secret *secret)
{
    static const uint8_t cipher_id[] = {0x13, 0x01}; /* PEER_CIPHER (RFC 8446 B.4) */
    struct tls *tls = SSL_get_app_data(ssl);
    SSL_SESSION *session = SSL_SESSION_new();
    bool is_made = session != NULL &&
                   SSL_SESSION_set1_master_key(session, secret->peer_key, SECRET_KEY_BYTES) == 1 &&
                   SSL_SESSION_set_cipher(session, SSL_CIPHER_find(ssl, cipher_id)) == 1 &&
                   SSL_SESSION_set_protocol_version(session, TLS1_3_VERSION) == 1;
    TL_ASSERT(is_made);
    memcpy(tls->secret_id, secret->id, SECRET_ID_BYTES);
    return session;
}

static const struct secret *find_secret(const struct credentials *credentials, struct bytes id)
{
    const struct secrets *secrets = &credentials->status.secrets;
    for (uint32_t i = 0; i < secrets->count; i++) {
        if (bytes_equal(id, bytes_of(secrets->all[i].id))) return &secrets->all[i];
    }
    return NULL;
}

/* Supplies the pre-shared key on the connecting side. OpenSSL calls this function again after a
 * HelloRetryRequest. */
static int use_peer_session(SSL *ssl, const EVP_MD *digest, const uint8_t **out_id,
                            size_t *out_id_bytes, SSL_SESSION **out_session)
{
    (void)digest; /* there is only one cipher */
    const struct tls *tls = SSL_get_app_data(ssl);
    const struct secret *secret = find_secret(tls->credentials, bytes_of(tls->secret_id));
    if (secret == NULL) return 0;
    *out_session = make_peer_session(ssl, secret);
    *out_id = (const uint8_t *)tls->secret_id;
    *out_id_bytes = strlen(tls->secret_id);
    return 1;
}

/* Looks up the pre-shared key for OpenSSL on the accepting side. An unknown id ends the
 * handshake. */
static int find_peer_session(SSL *ssl, const uint8_t *id, size_t id_bytes,
                             SSL_SESSION **out_session)
{
    const struct tls *tls = SSL_get_app_data(ssl);
    const struct secret *secret = find_secret(tls->credentials, bytes_make(id, id_bytes));
    *out_session = secret != NULL ? make_peer_session(ssl, secret) : NULL;
    return secret != NULL;
}

static SSL_CTX *create_peer_context(void)
{
    SSL_CTX *context = tls_context_create(TLS1_3_VERSION);
    int rc = SSL_CTX_set_ciphersuites(context, PEER_CIPHER);
    TL_ASSERT(rc == 1);
    /* A configuration file of OpenSSL must not turn off the key exchange. */
    (void)SSL_CTX_clear_options(context, SSL_OP_ALLOW_NO_DHE_KEX);
    /* An impostor's certificates are refused unread, because they may take seconds to parse. */
    (void)SSL_CTX_set_max_cert_list(context, 0);
    SSL_CTX_set_psk_use_session_callback(context, use_peer_session);
    SSL_CTX_set_psk_find_session_callback(context, find_peer_session);
    return context;
}

struct tls *credentials_connect_peer(const struct credentials *credentials)
{
    const struct secrets *secrets = &credentials->status.secrets;
    if (secrets->is_open_first) return NULL;
    struct tls *tls = tls_create(credentials->peers, false);
    tls->credentials = credentials;
    memcpy(tls->secret_id, secrets->all[0].id, SECRET_ID_BYTES);
    /* A server may ignore the pre-shared key and send a certificate instead. No CA is trusted, so
     * every certificate fails. tls_handshake() also checks that the key was used. */
    SSL_set_verify(tls->ssl, SSL_VERIFY_PEER, NULL);
    return tls;
}

struct tls *credentials_accept_peer(const struct credentials *credentials)
{
    struct tls *tls = tls_create(credentials->peers, true);
    tls->credentials = credentials;
    return tls;
}

enum credentials_line credentials_line_of(const struct credentials *credentials,
                                          const struct tls *tls)
{
    const struct secrets *secrets = &credentials->status.secrets;
    if (tls == NULL && secrets->is_open_first) return CREDENTIALS_LINE_FIRST;
    if (tls == NULL) return secrets->has_open ? CREDENTIALS_LINE_LATER : CREDENTIALS_LINE_NONE;
    const struct secret *secret = find_secret(credentials, bytes_of(tls->secret_id));
    if (secret == NULL) return CREDENTIALS_LINE_NONE;
    bool is_first = secret == &secrets->all[0] && !secrets->is_open_first;
    return is_first ? CREDENTIALS_LINE_FIRST : CREDENTIALS_LINE_LATER;
}

/* ---- dates of certificates ---- */

static int64_t unix_time_of(const ASN1_TIME *date, int64_t unreadable_s)
{
    struct tm parts;
    return ASN1_TIME_to_tm(date, &parts) == 1 ? (int64_t)timegm(&parts) : unreadable_s;
}

/* Returns the validity of a chain. A chain with an unreadable date is never valid. */
static struct validity validity_of(const STACK_OF(X509) * chain)
{
    struct validity validity = {.begin_s = INT64_MIN, .end_s = INT64_MAX};
    for (int i = 0; i < sk_X509_num(chain); i++) {
        const X509 *certificate = sk_X509_value(chain, i);
        int64_t begin_s = unix_time_of(X509_get0_notBefore(certificate), INT64_MAX);
        int64_t end_s = unix_time_of(X509_get0_notAfter(certificate), 0);
        validity.begin_s = TL_MAX(validity.begin_s, begin_s);
        validity.end_s = TL_MIN(validity.end_s, end_s);
    }
    return validity;
}

static enum validity_phase validity_phase_at(struct validity validity, time_t now_s)
{
    if (now_s >= validity.end_s) return VALIDITY_EXPIRED;
    return now_s >= validity.begin_s ? VALIDITY_CURRENT : VALIDITY_NOT_BEGUN;
}

/* Returns whether another CA of the list has the subject of `ca`, and expires later. */
static bool is_renewed(const X509 *ca, const STACK_OF(X509) * all)
{
    for (int i = 0; i < sk_X509_num(all); i++) {
        const X509 *other = sk_X509_value(all, i);
        if (X509_subject_name_cmp(ca, other) == 0 &&
            ASN1_TIME_compare(X509_get0_notAfter(other), X509_get0_notAfter(ca)) > 0)
            return true;
    }
    return false;
}

/* Returns credentials_status.client_ca_expiry_s for a context, which may be NULL. */
static int64_t client_ca_expiry_of(const SSL_CTX *clients)
{
    if (clients == NULL) return 0;
    STACK_OF(X509) *all = X509_STORE_get1_all_certs(SSL_CTX_get_cert_store(clients));
    int64_t first_s = INT64_MAX;
    for (int i = 0; i < sk_X509_num(all); i++) {
        const X509 *ca = sk_X509_value(all, i);
        int64_t end_s = unix_time_of(X509_get0_notAfter(ca), 0);
        if (end_s < first_s && !is_renewed(ca, all)) first_s = end_s;
    }
    sk_X509_pop_free(all, X509_free);
    return first_s == INT64_MAX ? 0 : TL_MAX(first_s, 1);
}

/* ---- clients ---- */

struct tls *credentials_accept_client(const struct credentials *credentials)
{
    if (credentials->clients == NULL) return NULL;
    struct tls *tls = tls_create(credentials->clients, true);
    (void)SSL_set_mode(tls->ssl, SSL_MODE_RELEASE_BUFFERS); /* returns the new mode */
    return tls;
}

/* Returns whether the client's chain is valid at `now_s`, and records its validity. */
static bool verify_client(const struct credentials *credentials, struct tls *tls, time_t now_s)
{
    X509_STORE_CTX *check = X509_STORE_CTX_new();
    bool is_verified = check != NULL &&
                       X509_STORE_CTX_init(check, SSL_CTX_get_cert_store(credentials->clients),
                                           SSL_get0_peer_certificate(tls->ssl),
                                           SSL_get_peer_cert_chain(tls->ssl)) == 1 &&
                       X509_STORE_CTX_set_default(check, "ssl_client") == 1;
    if (is_verified) {
        /* 112-bit security */
        X509_VERIFY_PARAM_set_auth_level(X509_STORE_CTX_get0_param(check), 2);
        X509_STORE_CTX_set_time(check, 0, now_s);
        is_verified = X509_verify_cert(check) == 1;
        tls->client_validity = validity_of(X509_STORE_CTX_get0_chain(check));
        tls->client_error = X509_STORE_CTX_get_error(check);
        if (is_verified && validity_phase_at(tls->client_validity, now_s) != VALIDITY_CURRENT) {
            tls->client_error = X509_V_ERR_CERT_HAS_EXPIRED;
            is_verified = false;
        }
    }
    X509_STORE_CTX_free(check);
    return is_verified;
}

/* Classifies a verified certificate, and copies the common name if it is CERTIFICATE_NAMED. */
static enum client_certificate copy_common_name(const X509 *certificate,
                                                char out_name[CREDENTIALS_NAME_BYTES])
{
    const X509_NAME *subject = X509_get_subject_name(certificate);
    int at = X509_NAME_get_index_by_NID(subject, NID_commonName, -1);
    if (at < 0) return CERTIFICATE_NAMELESS;
    if (X509_NAME_get_index_by_NID(subject, NID_commonName, at) >= 0) return CERTIFICATE_MISNAMED;

    uint8_t *text = NULL;
    int count =
        ASN1_STRING_to_UTF8(&text, X509_NAME_ENTRY_get_data(X509_NAME_get_entry(subject, at)));
    enum client_certificate result = count == 0 ? CERTIFICATE_NAMELESS : CERTIFICATE_MISNAMED;
    if (count > 0 && (size_t)count < CREDENTIALS_NAME_BYTES &&
        memchr(text, '\0', (size_t)count) == NULL) {
        memcpy(out_name, text, (size_t)count);
        out_name[count] = '\0';
        result = CERTIFICATE_NAMED;
    }
    OPENSSL_free(text);
    return result;
}

/* The handshake has shown that the client owns the certificate's key. The chain is verified here,
 * again after each reload, and again when its validity begins or ends. So the removal of a CA and
 * the expiry of a certificate also affect open connections. */
enum client_certificate credentials_client_name(const struct credentials *credentials,
                                                struct tls *tls, const char **out_name)
{
    *out_name = tls->client_name;
    X509 *certificate = SSL_get0_peer_certificate(tls->ssl);
    if (certificate == NULL) return CERTIFICATE_ABSENT;
    time_t now_s = time(NULL);
    if (tls->verified_generation == credentials->status.generation &&
        tls->verified_phase == validity_phase_at(tls->client_validity, now_s)) {
        return tls->client_certificate;
    }

    tls->client_name[0] = '\0';
    tls->client_certificate = CERTIFICATE_UNVERIFIED;
    tls->client_error = X509_V_ERR_UNSPECIFIED;
    if (credentials->clients != NULL && verify_client(credentials, tls, now_s)) {
        tls->client_certificate = copy_common_name(certificate, tls->client_name);
    }
    ERR_clear_error();

    tls->verified_generation = credentials->status.generation;
    tls->verified_phase = validity_phase_at(tls->client_validity, now_s);
    return tls->client_certificate;
}

const char *credentials_client_problem(const struct tls *tls)
{
    return tls->client_error != X509_V_OK
               ? X509_verify_cert_error_string(tls->client_error)
               : "the certificate has several common names, or a malformed one";
}

bool credentials_has_client_expired(const struct tls *tls)
{
    return tls != NULL && tls->verified_phase == VALIDITY_EXPIRED;
}

struct validity credentials_client_validity(const struct tls *tls)
{
    return tls->client_validity;
}

struct tls_trust *credentials_trust_self(const struct credentials *credentials)
{
    if (credentials->files[FILE_CERTIFICATE].text == NULL) {
        char *pem = secrets_authorities_pem(&credentials->status.secrets);
        struct tls_trust *trust = pem != NULL ? tls_trust_create(pem) : NULL;
        free(pem);
        return trust;
    }

    BIO *text = BIO_new(BIO_s_mem());
    char *pem = NULL;
    bool is_written =
        text != NULL &&
        PEM_write_bio_X509(text, SSL_CTX_get0_certificate(credentials->clients)) == 1 &&
        BIO_write(text, "", 1) == 1 && BIO_get_mem_data(text, &pem) > 0;
    struct tls_trust *trust = is_written ? tls_trust_create(pem) : NULL;
    BIO_free(text);
    return trust;
}

static bool is_offered(struct bytes offered, const char *name)
{
    for (size_t at = 0; at < offered.count; at += 1u + offered.data[at]) {
        size_t count = offered.data[at];
        if (count > offered.count - at - 1) break;
        if (bytes_equal(bytes_make(offered.data + at + 1, count), bytes_of(name))) return true;
    }
    return false;
}

/* Selects the ALPN protocol. Prefers HTTP/2, because a gRPC client may offer both protocols but can
 * use only HTTP/2. */
static int choose_protocol(SSL *ssl, const uint8_t **out_name, uint8_t *out_name_bytes,
                           const uint8_t *offered, unsigned offered_bytes, void *context)
{
    static const char *const names[] = {"h2", "http/1.1"};
    (void)ssl;
    (void)context;
    for (size_t i = 0; i < TL_COUNT_OF(names); i++) {
        if (!is_offered(bytes_make(offered, offered_bytes), names[i])) continue;
        *out_name = (const uint8_t *)names[i];
        *out_name_bytes = (uint8_t)strlen(names[i]);
        return SSL_TLSEXT_ERR_OK;
    }
    return SSL_TLSEXT_ERR_NOACK;
}

/* ---- loading ---- */

static enum tl_err refuse(const struct file *file, const char *reason, struct tl_fault *out_fault)
{
    tl_fault_set(out_fault, file->path, UINT32_MAX, 0, "%s", reason);
    ERR_clear_error();
    return TL_ERR_INVALID;
}

static bool issue_certificate(SSL_CTX *context, const struct credentials_options *options,
                              const struct secret *secret)
{
    const char *hosts[CREDENTIALS_HOSTS_MAX + 3] = {"localhost", "127.0.0.1", "::1"};
    memcpy(hosts + 3, options->hosts, options->hosts_count * sizeof hosts[0]);
    EVP_PKEY *key;
    X509 *certificate;
    if (!authority_issue(secret, hosts, options->hosts_count + 3, &key, &certificate)) return false;
    bool is_used = SSL_CTX_use_cert_and_key(context, certificate, key, NULL, 1) == 1;
    X509_free(certificate);
    EVP_PKEY_free(key);
    return is_used;
}

/* Fails unless the phase of the file's chain is VALIDITY_CURRENT. */
static enum tl_err check_phase(const struct file *chain_file, enum validity_phase phase,
                               struct tl_fault *out_fault)
{
    if (phase == VALIDITY_CURRENT) return TL_OK;
    return refuse(chain_file,
                  phase == VALIDITY_EXPIRED
                      ? "a certificate has expired"
                      : "a certificate is not valid yet, or this machine's clock is wrong",
                  out_fault);
}

/* Installs the certificate chain and its key. A chain outside its validity period never replaces a
 * valid chain. It is installed if there is no valid chain, because this machine's clock may be
 * wrong, and because an expired chain must not block other changes, such as the removal of a stolen
 * secret. */
static enum tl_err use_certificate(SSL_CTX *context, const struct credentials *credentials,
                                   const struct file *files, struct validity *out_validity,
                                   struct tl_fault *out_fault)
{
    const struct file *chain_file = &files[FILE_CERTIFICATE];
    STACK_OF(X509) *chain = tls_parse_certificates(chain_file->text);
    if (chain == NULL) return refuse(chain_file, "the file must have PEM certificates", out_fault);

    *out_validity = validity_of(chain);
    time_t now_s = time(NULL);
    enum validity_phase phase = validity_phase_at(*out_validity, now_s);
    X509 *leaf = sk_X509_shift(chain);
    EVP_PKEY *key = tls_parse_key(files[FILE_KEY].text);

    enum tl_err err = TL_OK;
    if (phase != VALIDITY_CURRENT &&
        validity_phase_at(credentials->validity, now_s) == VALIDITY_CURRENT) {
        err = check_phase(chain_file, phase, out_fault);
    } else if (key == NULL) {
        err = refuse(&files[FILE_KEY], "the file must have an unencrypted PEM key", out_fault);
    } else if (X509_check_private_key(leaf, key) != 1) {
        err = refuse(&files[FILE_KEY], "the key does not match the first certificate", out_fault);
    } else if (SSL_CTX_use_cert_and_key(context, leaf, key, chain, 1) != 1) {
        err = refuse(chain_file, "a key or a signature is too weak, or not supported", out_fault);
    }

    EVP_PKEY_free(key);
    X509_free(leaf);
    sk_X509_pop_free(chain, X509_free);
    return err;
}

static enum tl_err configure_clients(SSL_CTX *context, const struct credentials *credentials,
                                     const struct file *files, const struct secret *first_secret,
                                     struct validity *out_validity, struct tl_fault *out_fault)
{
    /* An idle connection keeps no buffers, and the node sends only its own chain. */
    (void)SSL_CTX_set_mode(context, SSL_MODE_RELEASE_BUFFERS | SSL_MODE_NO_AUTO_CHAIN);
    SSL_CTX_set_alpn_select_cb(context, choose_protocol, NULL);
    if (credentials->options.allows_p384) {
        long rc = SSL_CTX_set1_groups_list(context, TLS_EXCHANGE_GROUPS_P384);
        TL_ASSERT(rc == 1);
    }

    const struct file *client_ca = &files[FILE_CLIENT_CA];
    if (client_ca->path != NULL) {
        if (client_ca->text != NULL &&
            !tls_add_trusted(SSL_CTX_get_cert_store(context), client_ca->text)) {
            return refuse(client_ca, "the file must have PEM certificates", out_fault);
        }
        client_chain_request(context);
    }

    if (files[FILE_CERTIFICATE].text != NULL) {
        return use_certificate(context, credentials, files, out_validity, out_fault);
    }
    if (issue_certificate(context, &credentials->options, first_secret)) return TL_OK;
    return refuse(&files[FILE_SECRET], "OpenSSL cannot sign a certificate", out_fault);
}

static enum tl_err use_files(struct credentials *credentials, const struct file *files,
                             struct tl_fault *out_fault)
{
    const struct file *secret = &files[FILE_SECRET];
    struct credentials_status status = {.generation = credentials->status.generation + 1};
    char message[SECRET_MESSAGE_BYTES];
    SSL_CTX *clients = NULL;
    struct validity validity = {};
    enum tl_err err = TL_OK;

    if (!secrets_parse(secret->text, secret->bytes, &status.secrets, message)) {
        err = refuse(secret, message, out_fault);
    } else if (status.secrets.count > 0 || files[FILE_CERTIFICATE].text != NULL) {
        clients = tls_context_create(TLS1_2_VERSION);
        err = configure_clients(clients, credentials, files, &status.secrets.all[0], &validity,
                                out_fault);
    }

    if (err == TL_OK) {
        SSL_CTX_free(credentials->clients); /* sessions have their own references */
        credentials->clients = TL_TAKE(&clients);
        credentials->validity = validity;
        credentials->status = status;
        credentials->status.expiry_s = validity.end_s;
        credentials->status.has_client_ca = credentials->options.client_ca_file != NULL;
        credentials->status.client_ca_expiry_s = client_ca_expiry_of(credentials->clients);
    }

    SSL_CTX_free(clients);
    OPENSSL_cleanse(&status, sizeof status);
    return err;
}

/* Reads a file, and refuses it if anyone but its owner can write it. The group's bits also cover
 * the entries of an access control list. The owner is not checked, because the files of a container
 * usually belong to root or to a user of the host. */
static enum tl_err read_file(struct file *file, enum file_kind kind, struct tl_fault *out_fault)
{
    if (file->path == NULL) return TL_OK;
    char message[SECRET_MESSAGE_BYTES];
    size_t bytes_max = kind == FILE_SECRET ? SECRET_FILE_BYTES_MAX : CREDENTIALS_PEM_BYTES_MAX;
    file->text = secret_text_read(file->path, bytes_max, &file->bytes, &file->mode, message);
    if (file->text == NULL) return refuse(file, message, out_fault);
    if ((file->mode & (S_IWGRP | S_IWOTH)) == 0) return TL_OK;
    tl_fault_set(out_fault, file->path, UINT32_MAX, 0,
                 "other users can write the file (mode %04o); check its content, then run "
                 "`chmod go-w` on it",
                 (unsigned)file->mode);
    return TL_ERR_DENIED;
}

/* Reads the files in [begin, end), and uses them with the current content of the others. After an
 * error nothing has changed. */
static enum tl_err load_files(struct credentials *credentials, enum file_kind begin,
                              enum file_kind end, struct tl_fault *out_fault)
{
    struct file *present = credentials->files;
    struct file files[FILES_COUNT];
    memcpy(files, present, sizeof files);

    enum tl_err err = TL_OK;
    bool is_changed = false;
    for (enum file_kind i = begin; i < end; i++) {
        files[i] = (struct file){.path = present[i].path};
        if (err == TL_OK) err = read_file(&files[i], i, out_fault);
        if (files[i].text == NULL) continue;
        is_changed |=
            present[i].text == NULL || !bytes_equal(bytes_make(files[i].text, files[i].bytes),
                                                    bytes_make(present[i].text, present[i].bytes));
    }

    if (err == TL_OK && is_changed) err = use_files(credentials, files, out_fault);

    for (enum file_kind i = begin; i < end; i++) {
        const struct file *unused = err == TL_OK ? &present[i] : &files[i];
        secret_text_free(unused->text, unused->bytes);
        if (err == TL_OK) present[i] = files[i];
    }
    return err;
}

/* Each part is loaded by itself, so that an invalid file cannot keep a revoked secret or CA
 * valid. */
enum tl_err credentials_reload(struct credentials *credentials, struct tl_fault *out_fault)
{
    enum tl_err first_err = TL_OK;
    for (enum credentials_part part = 0; part < CREDENTIALS_PARTS_COUNT; part++) {
        struct tl_fault *fault = &credentials->faults[part];
        *fault = (struct tl_fault){.reason = ""};
        enum tl_err err = load_files(credentials, first_files[part], first_files[part + 1], fault);

        /* The dates are checked on every reload, because a certificate expires without any change
         * to its file. */
        const struct file *chain_file = &credentials->files[FILE_CERTIFICATE];
        if (err == TL_OK && part == CREDENTIALS_PART_CERTIFICATE && chain_file->text != NULL) {
            err = check_phase(chain_file, validity_phase_at(credentials->validity, time(NULL)),
                              fault);
        }

        if (err == TL_OK || first_err != TL_OK) continue;
        first_err = err;
        if (out_fault != NULL) *out_fault = *fault;
    }

    credentials->status.is_reload_failing = first_err != TL_OK;
    credentials->status.lacks_certificate =
        credentials->options.certificate_file != NULL &&
        validity_phase_at(credentials->validity, time(NULL)) != VALIDITY_CURRENT;
    return first_err;
}

const struct tl_fault *credentials_fault(const struct credentials *credentials,
                                         enum credentials_part part)
{
    const struct tl_fault *fault = &credentials->faults[part];
    return fault->reason[0] != '\0' ? fault : NULL;
}

const char *credentials_exposed_file(const struct credentials *credentials,
                                     enum credentials_part part)
{
    if (part == CREDENTIALS_PART_CLIENT_CA) return NULL;
    const struct file *file =
        &credentials->files[part == CREDENTIALS_PART_SECRET ? FILE_SECRET : FILE_KEY];
    return (file->mode & S_IROTH) != 0 ? file->path : NULL;
}

/* ---- life cycle ---- */

enum tl_err credentials_open(const struct credentials_options *options,
                             struct credentials **out_credentials, struct tl_fault *out_fault)
{
    TL_ASSERT(options->secret_file != NULL);
    TL_ASSERT((options->certificate_file == NULL) == (options->key_file == NULL));
    TL_ASSERT(options->hosts_count <= CREDENTIALS_HOSTS_MAX);

    struct credentials *credentials = xcalloc(1, sizeof *credentials);
    credentials->options = *options;
    credentials->peers = create_peer_context();
    credentials->files[FILE_SECRET].path = options->secret_file;
    credentials->files[FILE_CERTIFICATE].path = options->certificate_file;
    credentials->files[FILE_KEY].path = options->key_file;
    credentials->files[FILE_CLIENT_CA].path = options->client_ca_file;

    enum tl_err err = credentials_reload(credentials, out_fault);
    if (credentials_fault(credentials, CREDENTIALS_PART_SECRET) != NULL) {
        credentials_close(credentials);
        return err;
    }

    *out_credentials = credentials;
    return TL_OK;
}

void credentials_close(struct credentials *credentials)
{
    if (credentials == NULL) return;
    SSL_CTX_free(credentials->peers);
    SSL_CTX_free(credentials->clients);
    for (size_t i = 0; i < FILES_COUNT; i++) {
        secret_text_free(credentials->files[i].text, credentials->files[i].bytes);
    }
    OPENSSL_cleanse(credentials, sizeof *credentials);
    free(credentials);
}

const struct credentials_status *credentials_status(const struct credentials *credentials)
{
    return &credentials->status;
}
