/* requests.c - chooses and writes the requests of a load, and finds the ends of responses. */

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>

#include "state.h"
#include "trilith/base/alloc.h"
#include "trilith/base/assert.h"
#include "trilith/base/clock.h"

/* The size limit of a transaction's body, which must fit into REQUEST_HEAD_BYTES_MAX with the
 * headers. */
#define TRANSFER_BYTES_MAX 256u

void load_make_body(void)
{
    const struct load_family *family = bench.settings->family;
    size_t begin_bytes = strlen(family->value_begin);
    size_t end_bytes = strlen(family->value_end);
    size_t value_bytes = bench.settings->value_bytes;
    bench.body_bytes = begin_bytes + value_bytes + end_bytes;
    bench.body = xmalloc(bench.body_bytes);
    memcpy(bench.body, family->value_begin, begin_bytes);
    for (size_t i = 0; i < value_bytes; i++) {
        bench.body[begin_bytes + i] = (char)('a' + prng_below(&bench.prng, 26));
    }
    memcpy(bench.body + begin_bytes + value_bytes, family->value_end, end_bytes);
}

static bool has_idempotency_key(const struct connection *c)
{
    return c->mode != LOAD_GET && bench.settings->idempotency != LOAD_NO_KEYS;
}

void load_choose_idempotency_key(struct connection *c)
{
    if (!has_idempotency_key(c)) return;
    bool is_in_session = bench.settings->idempotency == LOAD_SESSIONS;
    if (!is_in_session || c->sequence == 0) c->idempotency_key = ++bench.idempotency_keys_count;
    c->sequence = is_in_session ? c->sequence + 1 : 0;
}

/* Writes the body of a transfer. The tag of its first key is the key of a put, so that both have
 * the same route. */
static struct bytes write_transfer(const struct connection *c, char space[TRANSFER_BYTES_MAX])
{
    const struct load_settings *settings = bench.settings;
    uint64_t other = c->mode == LOAD_TRANSFER ? load_draw_key(settings, &bench.prng) : c->key;
    int count = snprintf(space, TRANSFER_BYTES_MAX,
                         "{\"then\":[{\"op\":\"incr\",\"key\":\"{%s%010" PRIu64 "}a\",\"by\":-1},"
                         "{\"op\":\"incr\",\"key\":\"{%s%010" PRIu64 "}b\"}]}",
                         settings->family->key, c->key, settings->family->key, other);
    TL_ASSERT(count > 0 && (size_t)count < TRANSFER_BYTES_MAX);
    return bytes_make(space, (size_t)count);
}

static void write_http(struct connection *c)
{
    static const char *const methods[] = {
        [LOAD_PUT] = "PUT", [LOAD_GET] = "GET", [LOAD_DELETE] = "DELETE"};
    size_t space = bench.settings->value_bytes + REQUEST_HEAD_BYTES_MAX;
    char transfer[TRANSFER_BYTES_MAX];
    bool is_transfer = c->mode >= LOAD_TRANSFER;
    struct bytes body =
        is_transfer ? write_transfer(c, transfer) : bytes_make(bench.body, bench.body_bytes);

    int head =
        is_transfer
            ? snprintf(c->request, space, "POST /v1/txn HTTP/1.1\r\nHost: bench\r\n%s",
                       bench.authorization)
            : snprintf(c->request, space, "%s %s%010" PRIu64 "%s HTTP/1.1\r\nHost: bench\r\n%s",
                       methods[c->mode], bench.settings->family->path, c->key,
                       bench.settings->query, bench.authorization);

    if (has_idempotency_key(c)) {
        head += snprintf(c->request + head, space - (size_t)head,
                         "Idempotency-Key: %016" PRIx64 "-%" PRIx64 "\r\n", bench.id,
                         c->idempotency_key);
    }
    if (has_idempotency_key(c) && c->sequence > 0) {
        /* The nonce only has to cost the server as much as that of a library. */
        head += snprintf(c->request + head, space - (size_t)head,
                         "Trilith-Sequence: %" PRIu64 "\r\nTrilith-Nonce: %" PRIu64 "\r\n",
                         c->sequence, bench.id / 4 + c->sequence);
    }

    c->response.head_bytes = 0;
    c->response.is_head_done = false;
    if (c->mode != LOAD_PUT && !is_transfer) {
        memcpy(c->request + head, "\r\n", 2);
        c->request_bytes = (size_t)head + 2;
        return;
    }
    head += snprintf(c->request + head, space - (size_t)head, "Content-Length: %zu\r\n\r\n",
                     body.count);
    memcpy(c->request + head, body.data, body.count);
    c->request_bytes = (size_t)head + body.count;
}

void load_write_request(struct connection *c)
{
    const struct load_family *family = bench.settings->family;
    if (family->protocol == NULL) {
        write_http(c);
    } else if (c->mode >= LOAD_COUNT) {
        c->request_bytes = family->protocol->write_many(&c->response, c->request, bench.settings,
                                                        &bench.prng, bench.body);
    } else {
        TL_ASSERT(c->mode != LOAD_DELETE);
        char name[64];
        (void)snprintf(name, sizeof name, "%s%010" PRIu64, family->path, c->key);
        c->request_bytes =
            family->protocol->write(&c->response, c->request, name,
                                    c->mode == LOAD_PUT ? bench.body : NULL, bench.body_bytes);
    }
    c->request_sent = 0;
    c->sent_ns = clock_monotonic_ns();
}

/* Chooses the next key in order. Returns false if no key is left. */
static bool choose_next_key(struct connection *c)
{
    if (bench.next_key < bench.settings->keys_count) {
        c->key = bench.next_key++;
        return true;
    }
    if (bench.failed_keys_count == 0) return false;
    c->key = bench.failed_keys[--bench.failed_keys_count];
    return true;
}

bool load_choose_request(struct connection *c)
{
    const struct load_settings *settings = bench.settings;
    if (settings->is_once) {
        if (!choose_next_key(c)) return false;
    } else {
        c->key = load_draw_key(settings, &bench.prng);
    }
    c->mode = settings->mode;
    if (c->mode == LOAD_MIXED) c->mode = prng_chance(&bench.prng, 500000) ? LOAD_PUT : LOAD_GET;
    return true;
}

/* Parses the status and the content length from the complete headers of a response. */
static void parse_head(struct response *response, const char *head_end)
{
    response->status = 0;
    response->body_left = 0;
    response->leader_at = 0;
    /* A malformed status line leaves the status 0, which counts as a failure. */
    if (strncmp(response->head, "HTTP/1.1 ", 9) == 0)
        response->status = (int)strtol(response->head + 9, NULL, 10);
    for (const char *line = response->head; line < head_end; line = strstr(line, "\r\n") + 2) {
        if (strncasecmp(line, "content-length:", 15) == 0) {
            response->body_left = strtoull(line + 15, NULL, 10);
        } else if (strncasecmp(line, "trilith-leader:", 15) == 0) {
            response->leader_at = (size_t)(line + 15 - response->head);
        }
    }
    response->is_head_done = true;
}

static bool consume_http(struct response *response, const char *data, size_t count)
{
    if (!response->is_head_done) {
        size_t space = sizeof response->head - 1 - response->head_bytes;
        size_t taken = count < space ? count : space;
        memcpy(response->head + response->head_bytes, data, taken);
        response->head_bytes += taken;
        response->head[response->head_bytes] = '\0';
        const char *end = strstr(response->head, "\r\n\r\n");
        if (end == NULL) {
            return false;
        }
        parse_head(response, end + 2);
        count += response->head_bytes - taken - (size_t)(end + 4 - response->head);
    }
    response->body_left -= count < response->body_left ? count : response->body_left;
    return response->body_left == 0;
}

bool load_consume(struct connection *c, const char *data, size_t count)
{
    const struct protocol *protocol = bench.settings->family->protocol;
    return protocol == NULL ? consume_http(&c->response, data, count)
                            : protocol->consume(&c->response, data, count);
}
