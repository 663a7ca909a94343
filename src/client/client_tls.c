/* client_tls.c - sets the TLS options of libcurl, and explains failed handshakes. */

#include "client_tls.h"

#include <stdio.h>
#include <string.h>

#define CONNECT_TLS_TIMEOUT_MS 1500L /* a TLS handshake adds up to two round trips */

static CURLcode set_pem(CURL *curl, CURLoption option, char *pem)
{
    struct curl_blob blob = {.data = pem, .len = strlen(pem), .flags = CURL_BLOB_COPY};
    return curl_easy_setopt(curl, option, &blob);
}

CURLcode client_tls_set(CURL *curl, struct trilith_credentials *credentials)
{
    (void)curl_easy_setopt(curl, CURLOPT_CONNECTTIMEOUT_MS, CONNECT_TLS_TIMEOUT_MS);
    (void)curl_easy_setopt(curl, CURLOPT_HTTP_VERSION, (long)CURL_HTTP_VERSION_1_1);
    (void)curl_easy_setopt(curl, CURLOPT_SSLVERSION, (long)CURL_SSLVERSION_TLSv1_2);
    if (credentials == NULL) return CURLE_OK;
    if (credentials->certificate != NULL) {
        CURLcode code = set_pem(curl, CURLOPT_SSLCERT_BLOB, credentials->certificate);
        if (code == CURLE_OK) code = set_pem(curl, CURLOPT_SSLKEY_BLOB, credentials->key);
        if (code != CURLE_OK) return code;
    }
    if (credentials->authorities == NULL) return CURLE_OK;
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
