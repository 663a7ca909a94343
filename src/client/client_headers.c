/* client_headers.c - builds the header list of a request. */

#include <curl/curl.h>
#include <stdio.h>
#include <string.h>
#include <sys/random.h>

#include "client_internal.h"
#include "trilith/base/clock.h"

bool client_has_header(const struct trilith_header *headers, const char *name)
{
    for (; headers != NULL && headers->name != NULL; headers++) {
        if (curl_strequal(headers->name, name) != 0) {
            return true;
        }
    }
    return false;
}

static bool append_header(struct curl_slist **list, const char *name, const char *value)
{
    char line[1024];
    int count = snprintf(line, sizeof line, "%s: %s", name, value);
    if (count < 0 || (size_t)count >= sizeof line || strpbrk(line, "\r\n") != NULL) {
        return false;
    }
    struct curl_slist *longer = curl_slist_append(*list, line);
    if (longer == NULL) {
        return false;
    }
    *list = longer;
    return true;
}

/* Generates an idempotency key of 128 random bits, so that no two clients have the same key. */
static bool make_key(char out_key[CLIENT_KEY_BYTES])
{
    uint64_t words[2];
    if (getrandom(words, sizeof words, 0) != (ssize_t)sizeof words) return false;
    (void)snprintf(out_key, CLIENT_KEY_BYTES, "%016llx%016llx", (unsigned long long)words[0],
                   (unsigned long long)words[1]);
    return true;
}

/* Appends a number that differs between copies of this process. A generator in the process would be
 * copied too, so each number comes from the kernel. The clock is added for a copied virtual machine
 * whose kernel has not reseeded its own generator yet. */
static bool append_nonce(struct curl_slist **list)
{
    uint64_t number;
    if (getrandom(&number, sizeof number, 0) != (ssize_t)sizeof number) return false;
    number ^= clock_wall_ns();

    char nonce[24];
    (void)snprintf(nonce, sizeof nonce, "%llu", (unsigned long long)(number % INT64_MAX + 1));
    return append_header(list, "Trilith-Nonce", nonce);
}

static bool append_next_sequence(struct curl_slist **list, struct client_session *session)
{
    if (session->sequence == 0 && !make_key(session->key)) return false;
    char sequence[24];
    (void)snprintf(sequence, sizeof sequence, "%llu", (unsigned long long)++session->sequence);
    return append_header(list, "Idempotency-Key", session->key) &&
           append_header(list, "Trilith-Sequence", sequence) && append_nonce(list);
}

struct curl_slist *client_make_headers(const struct trilith_header *headers,
                                       struct client_session *session)
{
    struct curl_slist *list = NULL;
    /* Suppress the Expect header, or curl waits for "100 Continue" before sending a large body. */
    bool is_ok = append_header(&list, "Expect", "");
    for (const struct trilith_header *h = headers; is_ok && h != NULL && h->name != NULL; h++) {
        /* curl omits a header without a value, so an empty Idempotency-Key would not be sent. */
        is_ok = h->value[0] != '\0' && append_header(&list, h->name, h->value);
    }
    if (is_ok && !client_has_header(headers, "Content-Type")) {
        is_ok = append_header(&list, "Content-Type", "application/octet-stream");
    }
    if (is_ok && session != NULL) is_ok = append_next_sequence(&list, session);
    if (is_ok) return list;
    curl_slist_free_all(list);
    return NULL;
}
