/* protocols.c - encodes requests and parses responses of Redis and etcd for trilith-bench. */

#include "protocols.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "trilith/base/assert.h"

/* ---- Redis: RESP 2 ---- */

static size_t write_redis(struct response *response, char *out_request, const char *key,
                          const char *value, size_t value_bytes)
{
    response->head_bytes = 0;
    response->is_head_done = false;
    int count = snprintf(out_request, REQUEST_HEAD_BYTES_MAX, "*%d\r\n$3\r\n%s\r\n$%zu\r\n%s\r\n",
                         value == NULL ? 2 : 3, value == NULL ? "GET" : "SET", strlen(key), key);
    if (value == NULL) return (size_t)count;
    count += snprintf(out_request + count, REQUEST_HEAD_BYTES_MAX / 2, "$%zu\r\n", value_bytes);
    memcpy(out_request + count, value, value_bytes);
    memcpy(out_request + count + value_bytes, "\r\n", 2);
    return (size_t)count + value_bytes + 2;
}

/* Parses the first line of a Redis response: +OK, -error, or $LENGTH of the value that follows (-1
 * for none). */
static void read_redis_head(struct response *response)
{
    long value_bytes = response->head[0] == '$' ? strtol(response->head + 1, NULL, 10) : -1;
    response->body_left = value_bytes >= 0 ? (size_t)value_bytes + 2 : 0;
    response->status = response->head[0] == '+' || value_bytes >= 0 ? 200 : 500;
    if (response->head[0] == '$' && value_bytes < 0) response->status = 404;
    response->is_head_done = true;
}

static bool consume_redis(struct response *response, const char *data, size_t count)
{
    if (!response->is_head_done) {
        const char *end = memchr(data, '\n', count);
        size_t taken = end == NULL ? count : (size_t)(end + 1 - data);
        size_t kept = TL_MIN(taken, sizeof response->head - 1 - response->head_bytes);
        memcpy(response->head + response->head_bytes, data, kept);
        response->head_bytes += kept;
        response->head[response->head_bytes] = '\0';
        if (end == NULL) return false;
        read_redis_head(response);
        count -= taken;
    }
    response->body_left -= TL_MIN(count, response->body_left);
    return response->body_left == 0;
}

const struct protocol redis_protocol = {
    .value_bytes_max = SIZE_MAX, .write = write_redis, .consume = consume_redis};

/* ---- etcd: gRPC on HTTP/2 (RFC 9113, 7541) ----
 *
 * Each request is a stream: HEADERS and one DATA frame. The first one puts the headers that never
 * change into the dynamic table of HPACK, later ones refer to them. The receive windows are as
 * large as they can be. Requests are far smaller than the server's window, which it reopens as it
 * reads.
 */

#define FRAME_HEADER_BYTES 9u
#define FRAME_BYTES_MAX 16384u
#define WINDOW_BYTES_MAX 0x7fffffffu
#define WINDOW_BYTES_INITIAL 65535u
#define GRPC_HEADER_BYTES 5u

enum frame_type {
    FRAME_DATA = 0,
    FRAME_HEADERS = 1,
    FRAME_RST_STREAM = 3,
    FRAME_SETTINGS = 4,
    FRAME_PING = 6,
    FRAME_GOAWAY = 7,
    FRAME_WINDOW_UPDATE = 8
};

#define FLAG_ACK 1u
#define FLAG_END_STREAM 1u
#define FLAG_END_HEADERS 4u

static char *write_u32(char *out, uint32_t value)
{
    for (int shift = 24; shift >= 0; shift -= 8) *out++ = (char)(value >> shift & 0xff);
    return out;
}

static uint32_t read_u24(const char *at)
{
    const unsigned char *bytes = (const unsigned char *)at;
    return (uint32_t)bytes[0] << 16 | (uint32_t)bytes[1] << 8 | bytes[2];
}

static char *write_frame(char *out, size_t payload_bytes, enum frame_type type, unsigned flags,
                         uint32_t stream)
{
    TL_ASSERT(payload_bytes <= FRAME_BYTES_MAX);
    out = write_u32(out, (uint32_t)payload_bytes << 8 | type);
    *out++ = (char)flags;
    return write_u32(out, stream);
}

/* Writes a one-byte length and the text. All HPACK strings and protobuf fields written this way are
 * shorter than 128 bytes. */
static char *write_text(char *out, const char *text)
{
    size_t count = strlen(text);
    TL_ASSERT(count < 128);
    *out++ = (char)count;
    memcpy(out, text, count);
    return out + count;
}

static char *write_greeting(char *out)
{
    static const char preface[] = "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
    memcpy(out, preface, sizeof preface - 1);
    out = write_frame(out + sizeof preface - 1, 6, FRAME_SETTINGS, 0, 0);
    *out++ = 0;
    *out++ = 4; /* SETTINGS_INITIAL_WINDOW_SIZE */
    out = write_u32(out, WINDOW_BYTES_MAX);
    out = write_frame(out, 4, FRAME_WINDOW_UPDATE, 0, 0);
    return write_u32(out, WINDOW_BYTES_MAX - WINDOW_BYTES_INITIAL);
}

static char *write_owed(struct response *response, char *out)
{
    if (response->owes_settings) out = write_frame(out, 0, FRAME_SETTINGS, FLAG_ACK, 0);
    if (response->owes_ping) {
        out = write_frame(out, sizeof response->ping, FRAME_PING, FLAG_ACK, 0);
        memcpy(out, response->ping, sizeof response->ping);
        out += sizeof response->ping;
    }
    response->owes_settings = false;
    response->owes_ping = false;
    if (response->unacknowledged_bytes > WINDOW_BYTES_MAX / 2) {
        out = write_frame(out, 4, FRAME_WINDOW_UPDATE, 0, 0);
        out = write_u32(out, (uint32_t)response->unacknowledged_bytes);
        response->unacknowledged_bytes = 0;
    }
    return out;
}

static char *write_headers(char *out, const char *path, bool is_first)
{
    *out++ = (char)0x83; /* :method: POST */
    *out++ = (char)0x86; /* :scheme: http */
    *out++ = 0x04;       /* :path, not indexed */
    out = write_text(out, path);
    if (!is_first) {
        /* The HPACK indexes of the three headers that the first request has added to the table. */
        memcpy(out, "\xc0\xbf\xbe", 3);
        return out + 3;
    }
    *out++ = 0x41; /* :authority; this header and the next two are added to the table */
    out = write_text(out, "bench");
    *out++ = 0x5f; /* content-type */
    out = write_text(out, "application/grpc");
    *out++ = 0x40;
    out = write_text(out, "te");
    return write_text(out, "trailers");
}

static size_t write_etcd(struct response *response, char *out_request, const char *key,
                         const char *value, size_t value_bytes)
{
    bool is_first = response->stream == 0;
    char *out = is_first ? write_greeting(out_request) : write_owed(response, out_request);
    response->stream = is_first ? 1 : response->stream + 2;
    response->is_get = value == NULL;
    /* A gRPC call counts as failed until data arrives, because errors have no data. */
    response->status = 500;

    const char *path = value == NULL ? "/etcdserverpb.KV/Range" : "/etcdserverpb.KV/Put";
    char *headers = out + FRAME_HEADER_BYTES;
    char *end = write_headers(headers, path, is_first);
    (void)write_frame(out, (size_t)(end - headers), FRAME_HEADERS, FLAG_END_HEADERS,
                      response->stream);

    /* RangeRequest and PutRequest: field 1 is the key, field 2 of a put the value. */
    char *message = end + FRAME_HEADER_BYTES + GRPC_HEADER_BYTES;
    char *at = message;
    *at++ = 0x0a;
    at = write_text(at, key);
    if (value != NULL) {
        *at++ = 0x12;
        for (size_t rest = value_bytes;; rest >>= 7) {
            *at++ = (char)(rest < 128 ? rest : (rest & 127) | 128);
            if (rest < 128) break;
        }
        memcpy(at, value, value_bytes);
        at += value_bytes;
    }

    size_t message_bytes = (size_t)(at - message);
    end = write_frame(end, GRPC_HEADER_BYTES + message_bytes, FRAME_DATA, FLAG_END_STREAM,
                      response->stream);
    *end = 0; /* the gRPC message is not compressed */
    (void)write_u32(end + 1, (uint32_t)message_bytes);
    return (size_t)(at - out_request);
}

/* A RangeResponse begins with a header (field 1, shorter than 128 bytes). If the key exists, its
 * row and a count follow in any order. */
static bool has_row(const char *message, size_t count)
{
    return count >= 2 && message[0] == 0x0a && 2 + (size_t)message[1] < count;
}

/* Handles the frame in `head`. Returns whether the frame ends the response. */
static bool handle_frame(struct response *response)
{
    const char *payload = response->head + FRAME_HEADER_BYTES;
    /* The size of the buffered part of the frame's payload. */
    size_t payload_bytes = response->head_bytes - FRAME_HEADER_BYTES;
    unsigned flags = (unsigned char)response->head[4];
    switch ((enum frame_type)response->head[3]) {
    case FRAME_DATA:
        response->unacknowledged_bytes += read_u24(response->head);
        if (payload_bytes <= GRPC_HEADER_BYTES) return false;
        response->status = 200;
        if (response->is_get &&
            !has_row(payload + GRPC_HEADER_BYTES, payload_bytes - GRPC_HEADER_BYTES)) {
            response->status = 404;
        }
        return false;
    case FRAME_HEADERS:
        return (flags & FLAG_END_STREAM) != 0;
    case FRAME_RST_STREAM:
    case FRAME_GOAWAY:
        response->status = 500;
        return true;
    case FRAME_SETTINGS:
        if ((flags & FLAG_ACK) == 0) response->owes_settings = true;
        return false;
    case FRAME_PING:
        response->owes_ping = (flags & FLAG_ACK) == 0 && payload_bytes == sizeof response->ping;
        if (response->owes_ping) memcpy(response->ping, payload, sizeof response->ping);
        return false;
    case FRAME_WINDOW_UPDATE:
        break;
    }
    return false;
}

static bool consume_etcd(struct response *response, const char *data, size_t count)
{
    bool is_complete = false;
    while (count > 0) {
        /* Only the part of a frame that fits into `head` is kept. */
        bool is_header = response->head_bytes < FRAME_HEADER_BYTES;
        size_t wanted = is_header ? FRAME_HEADER_BYTES - response->head_bytes : response->body_left;
        size_t taken = TL_MIN(wanted, count);
        size_t kept = TL_MIN(taken, sizeof response->head - response->head_bytes);
        memcpy(response->head + response->head_bytes, data, kept);
        response->head_bytes += kept;
        data += taken;
        count -= taken;

        if (response->head_bytes < FRAME_HEADER_BYTES) return is_complete;
        response->body_left = is_header ? read_u24(response->head) : response->body_left - taken;
        if (response->body_left > 0) continue;
        is_complete = handle_frame(response) || is_complete;
        response->head_bytes = 0;
    }
    return is_complete;
}

const struct protocol etcd_protocol = {
    .value_bytes_max = FRAME_BYTES_MAX - 256, .write = write_etcd, .consume = consume_etcd};
