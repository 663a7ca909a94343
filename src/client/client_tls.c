/* client_tls.c - sets the TLS options of libcurl, and explains failed handshakes. */

#include "client_tls.h"

#include <openssl/err.h>
#include <openssl/ssl.h>
#include <stdio.h>
#include <string.h>

#define CONNECT_TLS_TIMEOUT_MS 1500L /* a TLS handshake adds up to two round trips */

static CURLcode set_pem(CURL *curl, CURLoption option, char *pem)
{
    struct curl_blob blob = {.data = pem, .len = strlen(pem), .flags = CURL_BLOB_COPY};
    return curl_easy_setopt(curl, option, &blob);
}

/* ---- the system's CAs ---- */

/* Verifies a chain with the system's folder of CAs, and adds the system's file if the folder does
 * not suffice. The file is borrowed from libcurl. */
static int verify_chain(X509_STORE_CTX *chain, void *file)
{
    X509_STORE *store = X509_STORE_CTX_get0_store(chain);
    X509_STORE_CTX *trial = X509_STORE_CTX_new();
    (void)ERR_set_mark();
    bool is_trusted = trial != NULL &&
                      X509_STORE_CTX_init(trial, store, X509_STORE_CTX_get0_cert(chain),
                                          X509_STORE_CTX_get0_untrusted(chain)) == 1 &&
                      X509_verify_cert(trial) == 1;
    X509_STORE_CTX_free(trial);
    if (!is_trusted) (void)X509_STORE_load_file(store, file); /* A failure refuses the chain. */
    (void)ERR_pop_to_mark();
    return X509_verify_cert(chain);
}

static CURLcode on_ssl_context(CURL *, void *context, void *file)
{
    SSL_CTX_set_cert_verify_callback(context, verify_chain, file);
    return CURLE_OK;
}

/* libcurl trusts a folder and a file, and parses the whole file for each connection. That takes ten
 * times as long as the handshake. The folder usually has the same CAs, of which OpenSSL reads only
 * the one that it needs. So the file is read only if a chain is not trusted without it. */
static void defer_system_file(CURL *curl)
{
    char *file = NULL, *folder = NULL; /* These are the static defaults of libcurl's build. */
    (void)curl_easy_getinfo(curl, CURLINFO_CAINFO, &file);
    (void)curl_easy_getinfo(curl, CURLINFO_CAPATH, &folder);
    if (file == NULL || folder == NULL) return;
    if (curl_easy_setopt(curl, CURLOPT_SSL_CTX_FUNCTION, on_ssl_context) != CURLE_OK) return;
    (void)curl_easy_setopt(curl, CURLOPT_SSL_CTX_DATA, file);
    (void)curl_easy_setopt(curl, CURLOPT_CAINFO, NULL);
}

/* ---- options and failures ---- */

CURLcode client_tls_set(CURL *curl, struct trilith_credentials *credentials)
{
    (void)curl_easy_setopt(curl, CURLOPT_CONNECTTIMEOUT_MS, CONNECT_TLS_TIMEOUT_MS);
    (void)curl_easy_setopt(curl, CURLOPT_HTTP_VERSION, (long)CURL_HTTP_VERSION_1_1);
    (void)curl_easy_setopt(curl, CURLOPT_SSLVERSION, (long)CURL_SSLVERSION_TLSv1_2);
    if (credentials != NULL && credentials->certificate != NULL) {
        CURLcode code = set_pem(curl, CURLOPT_SSLCERT_BLOB, credentials->certificate);
        if (code == CURLE_OK) code = set_pem(curl, CURLOPT_SSLKEY_BLOB, credentials->key);
        if (code != CURLE_OK) return code;
    }
    if (credentials == NULL || credentials->authorities == NULL) {
        defer_system_file(curl);
        return CURLE_OK;
    }
    /* Disable the system's CA directory, which libcurl would trust in addition to our CAs. */
    (void)curl_easy_setopt(curl, CURLOPT_CAPATH, NULL);
    return set_pem(curl, CURLOPT_CAINFO_BLOB, credentials->authorities);
}

bool client_tls_describe_failure(const char *endpoint, CURLcode code, const char *error,
                                 struct trilith_response *response)
{
    if (code == CURLE_PEER_FAILED_VERIFICATION || code == CURLE_SSL_CACERT_BADFILE) {
        (void)snprintf(response->message, sizeof response->message,
                       "%.150s: the certificate is not accepted (%.200s); %s", endpoint, error,
                       client_certificate_advice(error));
        return true;
    }
    if (code == CURLE_SSL_CERTPROBLEM) {
        (void)snprintf(response->message, sizeof response->message,
                       "%.150s: the client certificate cannot be used (%.200s)", endpoint, error);
        return true;
    }
    /* OpenSSL reports one of these errors, depending on its version, when it reads plain HTTP in
     * place of a TLS record. */
    bool is_plain = strstr(error, "wrong version number") != NULL ||
                    strstr(error, "packet length too long") != NULL ||
                    strstr(error, "record layer failure") != NULL;
    if (code != CURLE_SSL_CONNECT_ERROR || !is_plain) return false;
    (void)snprintf(response->message, sizeof response->message,
                   "%s: the node does not use TLS; " CLIENT_ADVICE_PLAIN, endpoint);
    return true;
}

void client_tls_advise(const struct trilith_credentials *credentials, const char *endpoint,
                       struct trilith_response *response)
{
    bool has_token = credentials != NULL && credentials->token[0] != '\0';
    if (strcmp(response->code, "tls_required") == 0) {
        (void)snprintf(response->message, sizeof response->message,
                       "%s accepts requests only over TLS; " CLIENT_ADVICE_TLS, endpoint);
    } else if (strcmp(response->code, "unauthenticated") == 0 && !has_token) {
        bool has_certificate = credentials != NULL && credentials->certificate != NULL;
        /* A node that has seen the certificate explains the refusal itself. */
        if (has_certificate && strstr(response->message, "certificate") != NULL) return;
        size_t at = strlen(response->message);
        (void)snprintf(response->message + at, sizeof response->message - at, "; %s",
                       has_certificate ? CLIENT_ADVICE_CERTIFICATE : CLIENT_ADVICE_TOKEN);
    }
}
