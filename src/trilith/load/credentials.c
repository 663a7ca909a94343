/* credentials.c - the token and the certificates of a load, and their refusal by a node. */

#include <err.h>
#include <stdio.h>
#include <string.h>

#include "state.h"
#include "trilith/base/alloc.h"
#include "trilith/base/clock.h"

static void use_credentials(void)
{
    const struct trilith_credentials *credentials = bench.credentials;
    if (credentials != NULL) bench.files_hash = credentials->files_hash;
    tls_trust_destroy(TL_TAKE(&bench.trust));
    bench.authorization[0] = '\0';
    if (credentials != NULL && credentials->token[0] != '\0') {
        (void)snprintf(bench.authorization, sizeof bench.authorization,
                       "Authorization: Bearer %s\r\n", credentials->token);
    }

    for (uint32_t i = 0; i < bench.targets_count && bench.trust == NULL; i++) {
        if (!bench.targets[i].uses_tls) continue;
        bench.trust = tls_trust_create(credentials != NULL ? credentials->authorities : NULL);
        if (bench.trust == NULL) errx(1, "the certificates of the CAs cannot be loaded");
        if (credentials != NULL && credentials->certificate != NULL &&
            !tls_trust_present(bench.trust, credentials->certificate, credentials->key)) {
            errx(1, "the client certificate has a key or a signature that is too weak");
        }
    }
}

void load_refresh_credentials(uint64_t now_ns)
{
    if (bench.credentials == NULL) return;
    uint64_t now_ms = now_ns / MILLISECOND_NS;
    if (now_ms >= bench.credentials->check_ms) client_credentials_reload(bench.credentials, now_ms);
    if (bench.credentials->files_hash != bench.files_hash) use_credentials();
}

void load_begin_credentials(void)
{
    if (bench.settings->credentials != NULL) {
        bench.credentials = client_credentials_copy(bench.settings->credentials);
        if (bench.credentials == NULL) err(1, "malloc");
    }
    use_credentials();
    load_refresh_credentials(clock_monotonic_ns());
}

bool load_tolerate_refusal(bool is_tls_failure)
{
    if (bench.credentials == NULL) return false;
    bench.refused_ns = clock_monotonic_ns();
    bool may_retry = client_credentials_may_retry(bench.credentials, is_tls_failure,
                                                  bench.refused_ns / MILLISECOND_NS);
    load_refresh_credentials(bench.refused_ns);
    return may_retry;
}

void load_deny(const struct connection *c, const char *what, const char *reason, const char *advice)
{
    (void)snprintf(bench.result.denial, sizeof bench.result.denial, "%s: %s (%s); %s",
                   c->target->name, what, reason, advice);
}

void load_note_denial(const struct connection *c)
{
    if (c->response.status == 401) {
        load_deny(c, "the token is missing or unknown", "HTTP 401", CLIENT_ADVICE_TOKEN);
    } else if (strstr(c->response.head, "tls_required") != NULL) {
        load_deny(c, "the node accepts requests only over TLS", "HTTP 403", CLIENT_ADVICE_TLS);
    } else {
        load_deny(c, "the request is forbidden", "HTTP 403",
                  "use a token with the right to these keys");
    }
}
