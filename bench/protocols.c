/* protocols.c - encodes requests and parses responses of Redis and etcd for trilith-bench. */

#include "protocols.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "load/load.h"
#include "trilith/base/assert.h"
#include "trilith/base/prng.h"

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
#define RANGE_PATH "/etcdserverpb.KV/Range"
#define PUT_PATH "/etcdserverpb.KV/Put"
#define TXN_PATH "/etcdserverpb.KV/Txn"
#define NAME_BYTES 64u
#define PAGE_ROWS 10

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

/* Writes a one-byte length and the text. All HPACK strings written this way are shorter than 128
 * bytes. */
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

/* Writes the frames of a call up to its message, and returns the place of that message. */
static char *begin_call(struct response *response, char *out, const char *path, bool is_get)
{
    bool is_first = response->stream == 0;
    out = is_first ? write_greeting(out) : write_owed(response, out);
    response->stream = is_first ? 1 : response->stream + 2;
    response->is_get = is_get;
    /* A gRPC call counts as failed until data arrives, because errors have no data. */
    response->status = 500;

    char *headers = out + FRAME_HEADER_BYTES;
    char *end = write_headers(headers, path, is_first);
    (void)write_frame(out, (size_t)(end - headers), FRAME_HEADERS, FLAG_END_HEADERS,
                      response->stream);
    return end + FRAME_HEADER_BYTES + GRPC_HEADER_BYTES;
}

/* Writes the headers before the message of a call, which ends at `end`. A long message is divided
 * into two frames. Returns the new end. */
static char *end_call(const struct response *response, char *message, char *end)
{
    char *data = message - GRPC_HEADER_BYTES;
    *data = 0; /* the gRPC message is not compressed */
    (void)write_u32(data + 1, (uint32_t)(end - message));

    size_t bytes = (size_t)(end - data);
    if (bytes > FRAME_BYTES_MAX) {
        (void)write_frame(data - FRAME_HEADER_BYTES, FRAME_BYTES_MAX, FRAME_DATA, 0,
                          response->stream);
        bytes -= FRAME_BYTES_MAX;
        memmove(data + FRAME_BYTES_MAX + FRAME_HEADER_BYTES, data + FRAME_BYTES_MAX, bytes);
        data += FRAME_BYTES_MAX + FRAME_HEADER_BYTES;
    }
    return write_frame(data - FRAME_HEADER_BYTES, bytes, FRAME_DATA, FLAG_END_STREAM,
                       response->stream) +
           bytes;
}

/* Writes a protobuf field that has a length: a string or a message. */
static char *write_field(char *out, unsigned number, const char *data, size_t count)
{
    *out++ = (char)(number << 3 | 2);
    for (size_t rest = count;; rest >>= 7) {
        *out++ = (char)(rest < 128 ? rest : (rest & 127) | 128);
        if (rest < 128) break;
    }
    memcpy(out, data, count);
    return out + count;
}

/* Writes a RangeRequest or PutRequest: field 1 is the key, field 2 the range's end or the value. */
static char *write_pair(char *out, const char *key, const char *second, size_t second_bytes)
{
    out = write_field(out, 1, key, strlen(key));
    return second != NULL ? write_field(out, 2, second, second_bytes) : out;
}

static size_t write_etcd(struct response *response, char *out_request, const char *key,
                         const char *value, size_t value_bytes)
{
    char *message =
        begin_call(response, out_request, value == NULL ? RANGE_PATH : PUT_PATH, value == NULL);
    char *end = write_pair(message, key, value, value_bytes);
    return (size_t)(end_call(response, message, end) - out_request);
}

static const char *name_of(const struct load_settings *settings, uint64_t key,
                           char out_name[NAME_BYTES])
{
    (void)snprintf(out_name, NAME_BYTES, "%s%010" PRIu64, settings->family->path, key);
    return out_name;
}

/* Writes a RangeRequest for all keys. A page that began at a random key would mostly reuse a count
 * that Trilith has remembered, because no write changes the revision. */
static char *write_range(char *out, const struct load_settings *settings)
{
    bool is_page = settings->mode == LOAD_PAGE;
    char start[NAME_BYTES], end[NAME_BYTES];
    (void)name_of(settings, 0, start);
    out = write_pair(out, start, end, strlen(name_of(settings, settings->keys_count, end)));
    *out++ = is_page ? 3 << 3 : 9 << 3; /* the field `limit` or `count_only` */
    *out++ = is_page ? PAGE_ROWS : 1;
    return out;
}

/* Writes a TxnRequest that puts random keys. They all differ, as etcd requires. */
static char *write_batch(char *out, const struct load_settings *settings, struct prng *prng,
                         const char *value)
{
    uint64_t keys[LOAD_BATCH_KEYS];
    for (uint32_t count = 0; count < LOAD_BATCH_KEYS;) {
        keys[count] = load_draw_key(settings, prng);
        uint32_t first = 0;
        while (keys[first] != keys[count]) first++;
        if (first < count) continue;

        /* Field 2 is `request_put` in a RequestOp, and `success` in a TxnRequest. */
        char name[NAME_BYTES], put[2 * NAME_BYTES + BATCH_VALUE_BYTES_MAX], op[sizeof put];
        char *end =
            write_pair(put, name_of(settings, keys[count++], name), value, settings->value_bytes);
        end = write_field(op, 2, put, (size_t)(end - put));
        out = write_field(out, 2, op, (size_t)(end - op));
    }
    return out;
}

static size_t write_etcd_many(struct response *response, char *out_request,
                              const struct load_settings *settings, struct prng *prng,
                              const char *value)
{
    bool is_batch = settings->mode == LOAD_BATCH;
    char *message = begin_call(response, out_request, is_batch ? TXN_PATH : RANGE_PATH, !is_batch);
    char *end =
        is_batch ? write_batch(message, settings, prng, value) : write_range(message, settings);
    return (size_t)(end_call(response, message, end) - out_request);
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
        /* Only the first frame of a response has the beginning of its message. */
        if (payload_bytes <= GRPC_HEADER_BYTES || response->status != 500) return false;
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

const struct protocol etcd_protocol = {.value_bytes_max = 2 * FRAME_BYTES_MAX - 256,
                                       .write = write_etcd,
                                       .write_many = write_etcd_many,
                                       .consume = consume_etcd};
