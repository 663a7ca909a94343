/* HTTP/2 tests that need the fake node or server internals. The other HTTP/2 tests are in
 * tests/system/api/test_http2.py. */

#include <netinet/tcp.h>
#include <unistd.h>

#include "http_client.h"
#include "src/http/protocol/http2.h"
#include "tests/lib/unit.h"

#define FRAME_HEAD_BYTES 9u
#define TURNS_MAX 100000

TestSuite(http2, .init = server_begin, .fini = server_end, .timeout = 600);

static const char preface[] = NGHTTP2_CLIENT_MAGIC "\0\0\0\4\0\0\0\0\0";
/* The HPACK-encoded headers of the request GET http://t/v1/kv/k. */
static const char get_fields[] = "\x82\x86\x04\x08/v1/kv/k\x01\x01t";

struct test_frame {
    uint8_t type;
    uint8_t flags;
    size_t bytes;
};

/* Connects with TCP_NODELAY, so that the kernel does not delay the second of two small writes. */
static int connect_without_delay(void)
{
    int fd = client_connect();
    const int is_on = 1;
    cr_assert_eq(setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &is_on, sizeof is_on), 0);
    return fd;
}

static void send_frame(int fd, uint8_t type, uint8_t flags, struct bytes payload)
{
    const uint8_t head[FRAME_HEAD_BYTES] = {
        0, (uint8_t)(payload.count >> 8), (uint8_t)payload.count, type, flags, 0, 0, 0, 1};
    client_send(fd, head, sizeof head);
    client_send(fd, payload.data, payload.count);
}

/* Receives and returns the next HTTP/2 frame of stream 1. */
static struct test_frame receive_frame(int fd)
{
    for (;;) {
        uint8_t head[FRAME_HEAD_BYTES];
        uint8_t payload[HTTP2_FRAME_BYTES_MAX];
        cr_assert_eq(client_receive_bytes(fd, head, sizeof head), sizeof head);
        size_t bytes = (size_t)head[1] << 8 | head[2];
        if (bytes > 0) cr_assert_eq(client_receive_bytes(fd, payload, bytes), bytes);
        if (head[8] == 1) return (struct test_frame){head[3], head[4], bytes};
    }
}

static void expect_frame(int fd, uint8_t type, bool is_end)
{
    struct test_frame frame = receive_frame(fd);
    cr_assert_eq(frame.type, type);
    cr_assert_eq((frame.flags & NGHTTP2_FLAG_END_STREAM) != 0, is_end);
}

static void send_get(int fd)
{
    send_frame(fd, NGHTTP2_HEADERS, NGHTTP2_FLAG_END_HEADERS | NGHTTP2_FLAG_END_STREAM,
               bytes_of(get_fields));
}

/* Sends a GET that the fake node leaves pending, and returns the connection. */
static int begin_held_get(void)
{
    fake.is_held = true;
    int fd = connect_without_delay();
    client_send(fd, preface, sizeof preface - 1);
    send_get(fd);
    for (int i = 0; i < TURNS_MAX && fake.reads == NULL; i++) server_turn();
    cr_assert_not_null(fake.reads);
    return fd;
}

static void expect_canceled(void)
{
    for (int i = 0; i < TURNS_MAX && fake.reads_cancelled_count == 0; i++) server_turn();
    cr_assert_eq(fake.reads_cancelled_count, 1);
    cr_assert_eq(server->held_bytes, 0);
}

Test(http2, preface_may_arrive_byte_by_byte)
{
    int fd = connect_without_delay();
    for (size_t i = 0; i < sizeof preface - 1; i++) {
        client_send(fd, preface + i, 1);
        for (int j = 0; j < 3; j++) server_turn();
    }
    send_get(fd);
    expect_frame(fd, NGHTTP2_HEADERS, false);
    expect_frame(fd, NGHTTP2_DATA, true);
    cr_assert_eq(server->connections_count, 1);
    (void)close(fd);
}

Test(http2, waiting_request_is_counted_and_a_reset_cancels_it)
{
    int fd = begin_held_get();
    cr_assert_gt(server->held_bytes, 0);
    send_frame(fd, NGHTTP2_RST_STREAM, 0, bytes_make("\0\0\0\x08", 4));
    expect_canceled();
    (void)close(fd);
}

Test(http2, closed_connection_cancels_its_requests)
{
    (void)close(begin_held_get());
    expect_canceled();
}

Test(http2, trailers_end_the_response)
{
    static const struct http_field trailer = {{(const uint8_t *)"a", 1}, {(const uint8_t *)"1", 1}};
    int fd = begin_held_get();
    struct exchange *exchange = TL_CONTAINER_OF(fake.reads, struct exchange, read);
    exchange->trailers = &trailer;
    exchange->trailers_count = 1;
    fake.is_held = false;
    expect_frame(fd, NGHTTP2_HEADERS, false);
    expect_frame(fd, NGHTTP2_DATA, false);
    expect_frame(fd, NGHTTP2_HEADERS, true);
    (void)close(fd);
}

Test(http2, a_response_earns_one_reset_before_it_is_complete)
{
    /* With this SETTINGS frame the window is 0, so the response stops after its headers. */
    static const char no_window[] = "\0\0\6\4\0\0\0\0\0\0\4\0\0\0\0";
    static const struct http_field trailer = {{(const uint8_t *)"a", 1}, {(const uint8_t *)"1", 1}};
    int fd = begin_held_get();
    struct exchange *exchange = TL_CONTAINER_OF(fake.reads, struct exchange, read);
    exchange->trailers = &trailer;
    exchange->trailers_count = 1;
    struct http2_call *call = TL_CONTAINER_OF(exchange, struct http2_call, exchange);
    struct http2_session *session = call->session;
    client_send(fd, no_window, sizeof no_window - 1);
    while (nghttp2_session_get_stream_remote_window_size(session->frames, 1) > 0) server_turn();

    session->waste_credit = 0;
    fake.is_held = false;
    expect_frame(fd, NGHTTP2_HEADERS, false);
    cr_assert_eq(session->waste_credit, 1);

    send_frame(fd, NGHTTP2_WINDOW_UPDATE, 0, bytes_make("\0\1\0\0", 4));
    expect_frame(fd, NGHTTP2_DATA, false);
    expect_frame(fd, NGHTTP2_HEADERS, true);
    cr_assert_eq(session->waste_credit, 1);
    (void)close(fd);
}

Test(http2, idle_session_gets_a_goaway_and_ends)
{
    int fd = connect_without_delay();
    client_send(fd, preface, sizeof preface - 1);
    send_get(fd);
    expect_frame(fd, NGHTTP2_HEADERS, false);
    expect_frame(fd, NGHTTP2_DATA, true);
    struct http2_session *session =
        TL_CONTAINER_OF(server->http1->connections.next, struct http_connection, link)->http2;
    session->last_call_ms -= HTTP_IDLE_TIMEOUT_MS;
    h2o_timeout_unlink(&session->timeout);
    session->timeout.cb(&session->timeout);
    uint8_t goaway[FRAME_HEAD_BYTES + 8];
    cr_assert_eq(client_receive_bytes(fd, goaway, sizeof goaway), sizeof goaway);
    cr_assert_eq(goaway[3], NGHTTP2_GOAWAY);
    cr_assert(client_sees_end(fd));
    (void)close(fd);
}
