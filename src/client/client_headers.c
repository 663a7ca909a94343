/* client_headers.c - builds the header list of a request. */

#include <curl/curl.h>
#include <stdio.h>
#include <string.h>
#include <sys/random.h>

#include "client_internal.h"

static bool has_header(const struct trilith_header *headers, const char *name)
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

/* Adds an Idempotency-Key of 128 random bits, so that no two requests of any clients have the same
 * key. */
static bool append_idempotency_key(struct curl_slist **list)
{
    uint64_t words[2];
    if (getrandom(words, sizeof words, 0) != (ssize_t)sizeof words) {
        return false;
    }
    char text[33];
    (void)snprintf(text, sizeof text, "%016llx%016llx", (unsigned long long)words[0],
                   (unsigned long long)words[1]);
    return append_header(list, "Idempotency-Key", text);
}

bool client_make_headers(const struct trilith_header *headers, bool needs_key,
                         struct curl_slist **out_list)
{
    /* Without this header curl waits for "100 Continue" before it sends a large body. */
    bool is_ok = append_header(out_list, "Expect", "");
    for (const struct trilith_header *h = headers; is_ok && h != NULL && h->name != NULL; h++) {
        /* curl omits a header without a value, so an empty Idempotency-Key would not be sent. */
        is_ok = h->value[0] != '\0' && append_header(out_list, h->name, h->value);
        /* An older node would ignore the token under its current name. */
        if (is_ok && curl_strequal(h->name, CLIENT_CAUSAL_HEADER) != 0 &&
            !has_header(headers, CLIENT_OLD_CAUSAL_HEADER)) {
            is_ok = append_header(out_list, CLIENT_OLD_CAUSAL_HEADER, h->value);
        }
    }
    if (is_ok && !has_header(headers, "Content-Type")) {
        is_ok = append_header(out_list, "Content-Type", "application/octet-stream");
    }
    if (is_ok && needs_key && !has_header(headers, "Idempotency-Key")) {
        is_ok = append_idempotency_key(out_list);
    }
    return is_ok;
}
