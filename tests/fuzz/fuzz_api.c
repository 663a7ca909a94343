/* fuzz_api.c - fuzzes the paths, queries, headers and bodies of all HTTP APIs.
 *
 * An input has a line "METHOD TARGET", lines "name:value", an empty line, and a body. The request
 * passes the checks for HTTP/2 headers, and is then served without a connection by the real router
 * and handlers, once with shards and once without. The node is the fake node of the unit tests.
 *
 * Every command that a handler proposes must be decodable, every JSON response must be valid, and
 * no response header may contain a line break.
 */

#include "fuzz.h"

#include <stdlib.h>

#include "fake_server.h"
#include "src/http/protocol/http2_head.h"
#include "src/http/router/router.h"
#include "trilith/encoding/json.h"

/* The number of event loop iterations after which an unfinished request is abandoned. */
#define TURNS_MAX 8u

/* These servers accept both anonymous requests and the root token of a fixed secret. */
static struct fuzz_cluster clusters[] = {
    {.is_sharded = false, .secret_file = SECRET_A "\nopen\n"},
    {.is_sharded = true, .secret_file = SECRET_A "\nopen\n"},
};

/* The client's side of the request that is being served. */
static struct fuzz_client {
    struct bytes unread; /* the part of a streamed request body that is not consumed yet */
    struct text body;    /* the response body received so far */
    bool expects_json;
    bool has_new_piece; /* true if the handler waits for a piece of the response to be sent */
    bool is_done;
} client;

static void on_begin(struct exchange *exchange, int status, size_t content_length)
{
    TL_ASSERT(status >= 200 && status <= 599);
    for (size_t i = 0; i < exchange->response_fields_count; i++) {
        const struct http_field *field = &exchange->response_fields[i];
        for (size_t at = 0; at < field->value.count; at++) {
            TL_ASSERT(field->value.data[at] != '\r' && field->value.data[at] != '\n');
        }
        if (text_is_nocase(field->name, "content-type")) {
            client.expects_json = media_type_is(field->value, "application/json") &&
                                  content_length != SIZE_MAX && exchange->method != METHOD_HEAD;
        }
    }
}

static void on_send(struct exchange *exchange, struct bytes piece, bool is_last)
{
    (void)exchange;
    TL_ASSERT(!client.is_done);
    text_add(&client.body, piece);
    client.has_new_piece = !is_last;
    client.is_done = is_last;
    if (is_last && client.expects_json) TL_ASSERT(json_is_valid(text_bytes(&client.body)));
}

static void on_count(struct exchange *exchange)
{
    (void)exchange;
}

static bool on_reserve(const struct exchange *exchange, size_t old_bytes, size_t bytes,
                       size_t bytes_max)
{
    (void)exchange, (void)old_bytes;
    return bytes <= bytes_max;
}

static bool has_next(const struct exchange *exchange)
{
    (void)exchange;
    return false;
}

static struct bytes on_peek(const struct exchange *exchange, bool *out_has_ended)
{
    (void)exchange;
    *out_has_ended = true;
    return client.unread;
}

static void on_consume(struct exchange *exchange, size_t count)
{
    (void)exchange;
    TL_ASSERT(count <= client.unread.count);
    client.unread = bytes_skip(client.unread, count);
}

static const struct http_protocol protocol = {
    .begin = on_begin,
    .send = on_send,
    .count = on_count,
    .reserve = on_reserve,
    .has_next = has_next,
    .peek = on_peek,
    .consume = on_consume,
};

static void serve(struct fuzz_cluster *cluster, struct http_request request)
{
    fake_server_prepare(cluster);
    if (bytes_have_prefix(request.target, bytes_of("/v1/restore/")))
        fake.restore.stage = RESTORE_RUNNING;

    h2o_mem_pool_t pool;
    h2o_mem_init_pool(&pool);
    client = (struct fuzz_client){.unread = request.body, .body = text_make(&pool, 1024)};
    if (router_streams_body(&request)) request.body = bytes_of("");
    struct http_remote remote = {.address = "127.0.0.1:1"};
    request.remote = &remote;
    struct exchange *exchange = h2o_mem_alloc_pool(&pool, sizeof *exchange);
    exchange_init(exchange, cluster->server, &protocol, &pool, &request);
    router_serve(exchange);
    for (uint32_t turn = 0; turn < TURNS_MAX && !client.is_done; turn++) {
        fake_server_turn();
        (void)uv_run(&cluster->loop, UV_RUN_NOWAIT);
        if (!client.has_new_piece) continue;
        client.has_new_piece = false;
        respond_on_sent(exchange);
    }
    exchange_deinit(exchange);
    h2o_mem_clear_pool(&pool);
    fake_server_finish(cluster);
}

/* Removes the bytes up to the first separator from a text, and returns them without the separator.
 * Returns the whole text if it has no separator. */
static struct bytes consume_until(struct bytes *text, char separator)
{
    const uint8_t *end = memchr(text->data, separator, text->count);
    struct bytes taken = end != NULL ? bytes_make(text->data, (size_t)(end - text->data)) : *text;
    *text = bytes_skip(*text, taken.count + (end != NULL));
    return taken;
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    h2o_mem_pool_t pool;
    h2o_mem_init_pool(&pool);
    struct bytes input = bytes_make(data, size);
    struct bytes line = consume_until(&input, '\n');
    struct bytes method = consume_until(&line, ' ');
    struct http2_head head = {};
    http2_head_add(&head, &pool, (struct http_field){bytes_of(":method"), method});
    http2_head_add(&head, &pool, (struct http_field){bytes_of(":path"), line});
    http2_head_add(&head, &pool, (struct http_field){bytes_of(":scheme"), bytes_of("http")});
    while ((line = consume_until(&input, '\n')).count > 0) {
        struct bytes name = consume_until(&line, ':');
        http2_head_add(&head, &pool, (struct http_field){name, line});
    }
    http2_head_end(&head, false);
    if (head.failure == NULL) {
        head.request.body = input;
        for (size_t i = 0; i < TL_COUNT_OF(clusters); i++) serve(&clusters[i], head.request);
    }
    h2o_mem_clear_pool(&pool);
    return 0;
}
