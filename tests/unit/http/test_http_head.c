/* Tests that the server refuses requests that a proxy could interpret differently. */

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <time.h>
#include <unistd.h>

#include "../../fuzz/fuzz.h"
#include "http_client.h"
#include "src/http/protocol/chunks.h"
#include "src/http/protocol/head.h"
#include "tests/lib/unit.h"
#include "trilith/base/prng.h"

#define PUT "PUT /v1/kv/k HTTP/1.1\r\n"
#define PUT_1_0 "PUT /v1/kv/k HTTP/1.0\r\nConnection: keep-alive\r\n"
#define HOST "Host: t\r\n"
#define ONE "Content-Length: 1\r\n"

static const char *refusal_of(const char *head)
{
    struct head parts;
    const struct failure *failure = head_check(bytes_of(head), &parts);
    return failure != NULL ? failure->message : NULL;
}

static const char *message_of(enum refusal refusal)
{
    return failure_of_refusal(refusal)->message;
}

Test(http_head, usual_heads_pass)
{
    static const char *const good[] = {
        PUT HOST "\r\n",
        "\r\n" PUT HOST "\r\n", /* An empty line may precede the request line. */
        PUT "host: t\r\ncontent-length: 5\r\nX: \r\n\r\nhello\nworld",
        PUT HOST "Transfer-Encoding: chunked\r\n\r\n0\r\n\r\n",
        "GET / HTTP/1.0\r\n\r\n",
        "GET / HTTP/1.0\r\nHost: t\r\n\r\n",
    };
    for (size_t i = 0; i < TL_COUNT_OF(good); i++) cr_assert_null(refusal_of(good[i]), "%zu", i);
}

static const struct {
    const char *head;
    enum refusal refusal;
} ambiguous[] = {
    {PUT HOST ONE "Content-Length: 2\r\n\r\n12", REFUSAL_HEAD_LENGTH},
    {PUT HOST ONE ONE "\r\n1", REFUSAL_HEAD_LENGTH},
    {PUT HOST ONE "Transfer-Encoding: chunked\r\n\r\n1\r\n1\r\n0\r\n\r\n", REFUSAL_HEAD_LENGTH},
    {PUT HOST "transfer-encoding: chunked\r\ncontent-length: 1\r\n\r\n1\r\n1\r\n0\r\n\r\n",
     REFUSAL_HEAD_LENGTH},
    {PUT_1_0 "Transfer-Encoding: chunked\r\n\r\n1\r\n1\r\n0\r\n\r\n" PUT HOST ONE "\r\n2",
     REFUSAL_HEAD_CODING},
    {"\r\n" PUT_1_0 "Transfer-Encoding: chunked\r\n\r\n", REFUSAL_HEAD_CODING},
    {PUT HOST "X: a\r\n b\r\n" ONE "\r\n1", REFUSAL_HEAD_LINE},
    {PUT HOST "X: a\r\n\tContent-Length: 7\r\n" ONE "\r\n1", REFUSAL_HEAD_LINE},
    {PUT HOST "X: a\n" ONE "\r\n1", REFUSAL_HEAD_LINE},
    {"PUT /v1/kv/k HTTP/1.1\n" HOST ONE "\r\n1", REFUSAL_HEAD_LINE},
    {PUT HOST ONE "\n1", REFUSAL_HEAD_LINE},
    {PUT ONE "\r\n1", REFUSAL_HOST},
    {PUT HOST HOST ONE "\r\n1", REFUSAL_HOST},
};

Test(http_head, ambiguous_heads_are_refused)
{
    for (size_t i = 0; i < TL_COUNT_OF(ambiguous); i++) {
        const char *message = refusal_of(ambiguous[i].head);
        cr_assert_eq(message, message_of(ambiguous[i].refusal), "%zu: %s", i, message);
    }
}

Test(http_head, a_head_of_more_than_64_kib_is_refused)
{
    static char head[2 * HEAD_BYTES_MAX];
    int largest = (int)(HEAD_BYTES_MAX - strlen(PUT HOST "X: \r\n\r\n"));
    (void)snprintf(head, sizeof head, PUT HOST "X: %0*d\r\n\r\n", largest, 0);
    cr_assert_null(refusal_of(head));
    (void)snprintf(head, sizeof head, PUT HOST "X: %0*d\r\n\r\n", largest + 1, 0);
    cr_assert_eq(refusal_of(head), message_of(REFUSAL_HEAD_LARGE));
}

/* Checks random sequences of header fragments. Each buffer has the exact size of its input, so that
 * sanitizers detect reads past the end. */
Test(http_head, any_bytes_are_judged)
{
    static const char *const parts[] = {"\r\n", "\n", "\r", " ", ":", "0", PUT, HOST, ONE, "X: a"};
    uint64_t seed = (uint64_t)time(NULL);
    (void)fprintf(stderr, "heads of random parts: seed %llu\n", (unsigned long long)seed);
    struct prng prng;
    prng_init(&prng, seed);
    uint32_t passed_count = 0;
    for (uint32_t i = 0; i < 20000; i++) {
        char text[256];
        size_t count = 0;
        for (uint64_t left = prng_below(&prng, 9); left > 0; left--) {
            const char *part = parts[prng_below(&prng, TL_COUNT_OF(parts))];
            memcpy(text + count, part, strlen(part));
            count += strlen(part);
        }
        uint8_t *exact = malloc(TL_MAX(count, 1u));
        memcpy(exact, text, count);
        struct head head;
        const struct failure *failure = head_check(bytes_make(exact, count), &head);
        /* The fuzz target aborts if it finds a bug, and otherwise returns 0. */
        (void)LLVMFuzzerTestOneInput(exact, count);
        passed_count += failure == NULL && head.bytes > 0;
        free(exact);
    }
    cr_assert_gt(passed_count, 0);
}

/* ---- chunked request bodies ---- */

static const struct {
    const char *body;
    int state;
} bodies[] = {
    {"0\r\n\r\n", CHUNKS_END},
    {"5\r\nhello\r\n0\r\n\r\n", CHUNKS_END},
    {"00A\r\n0123456789\r\n1;name=\"v\"\r\n\n\r\n0\r\nX: a\r\nY:\r\n\r\nGET", CHUNKS_END},
    {"5\r\nhell", CHUNKS_DATA},
    {"5\r\nhello\r\n0\r\nX: a\r\n", CHUNKS_TRAILER},
    {"0x5\r\nhello\r\n0\r\n\r\n", CHUNKS_WRONG},
    {"5 \r\nhello\r\n0\r\n\r\n", CHUNKS_WRONG},
    {"5\nhello\r\n0\r\n\r\n", CHUNKS_WRONG},
    {"5\r\nhello\n0\r\n\r\n", CHUNKS_WRONG},
    {"5\r\nhello!\r\n0\r\n\r\n", CHUNKS_WRONG},
    {"5\r!hello\r\n0\r\n\r\n", CHUNKS_WRONG},
    {"5\r\nhello!\n0\r\n\r\n", CHUNKS_WRONG},
    {"5\r\nhello\r!0\r\n\r\n", CHUNKS_WRONG},
    {"0\r\nX: a\r!\r\n", CHUNKS_WRONG},
    {"5;a\nb\r\nhello\r\n0\r\n\r\n", CHUNKS_WRONG},
    {"0\r\nX: a\n\r\n", CHUNKS_WRONG},
    {"0\r\n\r\r\n", CHUNKS_WRONG},
    {"-1\r\n", CHUNKS_WRONG},
    {"\r\n", CHUNKS_WRONG},
    {"10000000000000005\r\nhello\r\n0\r\n\r\n", CHUNKS_WRONG},
};

/* A chunked body must be parsed in the same way however it is split into packets. */
Test(http_head, chunks_are_read_in_one_way_only)
{
    for (size_t i = 0; i < TL_COUNT_OF(bodies); i++) {
        struct bytes body = bytes_of(bodies[i].body);
        for (size_t at = 0; at <= body.count; at++) {
            struct chunks chunks = {};
            chunks_check(&chunks, bytes_make(body.data, at));
            chunks_check(&chunks, bytes_skip(body, at));
            cr_assert_eq((int)chunks.state, bodies[i].state, "%zu, divided at %zu", i, at);
        }
    }
}

/* ---- tests with a running server ---- */

TestSuite(http_head_served, .init = server_begin, .fini = server_end);

Test(http_head_served, an_ambiguous_request_is_refused_and_the_connection_closed)
{
    for (size_t i = 0; i < TL_COUNT_OF(ambiguous); i++) {
        int fd = client_connect();
        client_send(fd, ambiguous[i].head, strlen(ambiguous[i].head));
        struct response *response = client_receive(fd, true);
        cr_assert_eq(response->status, 400, "%zu: %s", i, response->text);
        cr_assert_str_eq(header(response, "Connection"), "close");
        cr_assert(client_sees_end(fd));
        (void)close(fd);
    }
    cr_assert_eq(fake.writes_count, 0, "a refused request was executed");
}

/* Covers the rules of RFC 9112 6.1 and 6.3, whether h2o or head_check() enforces them. */
Test(http_head_served, faulty_framing_closes_the_connection_before_the_next_request)
{
    static const char *const heads[] = {
        PUT_1_0 "Transfer-Encoding: chunked",
        PUT_1_0 "Transfer-Encoding: identity",
        PUT_1_0 ONE "Transfer-Encoding: chunked",
        PUT HOST ONE "Transfer-Encoding: chunked",
        PUT HOST "Transfer-Encoding:",
        PUT HOST "Transfer-Encoding: identity",
        PUT HOST "Transfer-Encoding: chunked, gzip",
        PUT HOST "Transfer-Encoding: gzip, chunked",
        PUT HOST "Transfer-Encoding: chunked, chunked",
        PUT HOST "Transfer-Encoding: chunked\r\nTransfer-Encoding: chunked",
        PUT HOST "Content-Length:",
        PUT HOST "Content-Length: +5",
        PUT HOST "Content-Length: 0x5",
        PUT HOST "Content-Length: 5, 6",
        PUT HOST "Content-Length: 18446744073709551621",
        PUT HOST "Content-Length: 36893488147419103237",
    };
    for (size_t i = 0; i < TL_COUNT_OF(heads); i++) {
        char text[256];
        int count = snprintf(text, sizeof text, "%s\r\n\r\n0\r\n\r\n" PUT HOST "\r\n", heads[i]);
        int fd = client_connect();
        client_send(fd, text, (size_t)count);
        cr_assert_eq(client_receive(fd, true)->status, 400, "%s", heads[i]);
        cr_assert(client_sees_end(fd), "%s", heads[i]);
        (void)close(fd);
    }
    expect_untouched();
}

Test(http_head_served, a_request_whose_body_ends_early_is_not_executed)
{
    static const char *const texts[] = {
        PUT HOST "Content-Length: 2\r\n\r\n1",
        PUT HOST "Transfer-Encoding: chunked\r\n\r\n1\r\n1\r\n",
    };
    for (size_t i = 0; i < TL_COUNT_OF(texts); i++) {
        int fd = client_connect();
        client_send(fd, texts[i], strlen(texts[i]));
        cr_assert_eq(shutdown(fd, SHUT_WR), 0);
        cr_assert(client_sees_end(fd), "%s", texts[i]);
        (void)close(fd);
    }
    expect_untouched();
}

/* Malformed chunks are refused both in a connection's first request and after a valid request. */
Test(http_head_served, a_body_of_malformed_chunks_is_refused_before_it_is_executed)
{
    char text[512];
    for (size_t i = 0; i < TL_COUNT_OF(bodies); i++) {
        for (int is_second = 0; is_second < 2; is_second++) {
            if (bodies[i].state != CHUNKS_WRONG) continue;
            int count = snprintf(text, sizeof text, "%s%sTransfer-Encoding: chunked\r\n\r\n%s",
                                 is_second ? "GET /livez HTTP/1.1\r\nHost: t\r\n\r\n" : "",
                                 PUT HOST, bodies[i].body);
            int fd = client_connect();
            client_send(fd, text, (size_t)count);
            if (is_second) cr_assert_eq(client_receive(fd, true)->status, 200);
            cr_assert_eq(client_receive(fd, true)->status, 400, "%zu", i);
            cr_assert(client_sees_end(fd));
            (void)close(fd);
        }
    }
    cr_assert_eq(fake.writes_count, 0, "a refused request was executed");
}

/* Sends a chunked request byte by byte, followed by a second request. */
Test(http_head_served, good_chunks_are_served_however_they_arrive)
{
    const char *text =
        PUT HOST "Transfer-Encoding: chunked\r\n\r\n4\r\ngran\r\n3;x\r\nite\r\n0\r\n\r\n" PUT HOST
                 "Transfer-Encoding: chunked\r\n\r\n1\r\na\r\n0\r\nX: b\r\n\r\n";
    size_t count = strlen(text);
    for (size_t step = 1; step <= count; step += 16) {
        int fd = client_connect();
        for (size_t at = 0; at < count; at += step) {
            client_send(fd, text + at, TL_MIN(step, count - at));
        }
        cr_assert_eq(client_receive(fd, true)->status, 201);
        cr_assert_eq(client_receive(fd, true)->status, 201);
        cr_assert(bytes_equal(fake.command.value, bytes_of("a")));
        (void)close(fd);
    }
}

/* The request is larger than the socket buffers, so the client is still sending when the server
 * refuses the headers or the partial body. */
Test(http_head_served, a_client_that_still_sends_reads_why_it_was_refused)
{
    static const char *const heads[] = {
        PUT HOST "Content-Length: 100000000\r\n\r\n",
        "PUT /livez HTTP/1.1\r\n" HOST "Content-Length: 4000000\r\n\r\n",
    };
    static char body[8u * 1024u * 1024u];
    for (size_t i = 0; i < TL_COUNT_OF(heads); i++) {
        int fd = client_connect();
        client_send(fd, heads[i], strlen(heads[i]));
        client_send(fd, body, sizeof body);
        ssize_t sent = send(fd, body, 1, MSG_DONTWAIT | MSG_NOSIGNAL);
        cr_assert(sent == 1 || errno == EAGAIN, "%zu: the connection was reset", i);
        cr_assert_eq(client_receive(fd, true)->status, 413);
        cr_assert(client_sees_end(fd));
        (void)close(fd);
    }
}

/* ---- whitespace after header values ---- */

TestSuite(http_head_blanks, .init = server_begin, .fini = server_end);

static int send_text(const char *text)
{
    int fd = client_connect();
    client_send(fd, text, strlen(text));
    return fd;
}

Test(http_head_blanks, blanks_after_a_length_are_ignored_also_in_pipelined_requests)
{
    int fd = send_text(PUT HOST "Content-Length: 2 \r\n\r\na " PUT HOST
                                "Transfer-Encoding:\tchunked \t\r\n\r\n2\r\nb \r\n0\r\n\r\n" PUT
                                "Host: t \r\nX:  \r\nContent-Length:2\t\r\n\r\nc ");
    for (int i = 0; i < 1000 && fake.writes_count < 3; i++) server_turn();
    cr_assert_eq(fake.writes_count, 3);
    cr_assert(bytes_equal(fake.command.value, bytes_of("c ")));
    (void)close(fd);
}

Test(http_head_blanks, blanks_after_expect_and_connection_are_ignored)
{
    static const char go_on[] = "HTTP/1.1 100 Continue\r\n\r\n";
    char received[sizeof go_on] = "";
    int fd = send_text(PUT HOST ONE "Expect: 100-continue \r\nConnection: close \r\n\r\n");
    (void)client_receive_bytes(fd, received, strlen(go_on));
    cr_assert_str_eq(received, go_on);
    client_send(fd, "1", 1);
    cr_assert_eq(client_receive(fd, true)->status, 201);
    cr_assert(client_sees_end(fd));
    (void)close(fd);
}

Test(http_head_blanks, other_blanks_in_a_length_do_not_smuggle_a_request)
{
    static const char *const lines[] = {
        "Content-Length: 1 1 ",          "Content-Length:  ",
        "Content-Length : 1 ",           "Content-Length: 1\v ",
        "Content-Length: 1\r ",          "Content-Length: 1, 1 ",
        "Content-Length\t: 1",           "Transfer-Encoding : chunked",
        "Transfer-Encoding: chunked x ", "Content-Length: 1 \r\nTransfer-Encoding: chunked ",
    };
    for (size_t i = 0; i < TL_COUNT_OF(lines); i++) {
        char text[256];
        (void)snprintf(text, sizeof text, PUT HOST "%s\r\n\r\n0\r\n\r\n" PUT HOST "\r\n", lines[i]);
        int fd = send_text(text);
        char status[sizeof "HTTP/1.1 400"] = "";
        (void)client_receive_bytes(fd, status, sizeof status - 1);
        cr_assert_str_eq(status, "HTTP/1.1 400", "%s: %s", lines[i], status);
        expect_untouched();
        (void)close(fd);
    }
}
