/* head.c - refuses requests with an ambiguous head. */

#include "head.h"

#include "../syntax/parse.h"
#include "trilith/base/ascii.h"

/* A summary of the header fields that determine where the request ends, which host it is for, and
 * who sends it. */
struct head_fields {
    uint32_t lengths_count; /* Content-Length and Transfer-Encoding */
    bool is_chunked;
    uint32_t hosts_count;
    bool has_trailing_blanks;
    bool has_large_length;
    uint32_t authorizations_count;
    struct bytes authorization;
};

/* This function is inline so that the compiler can compute the length of the name. */
static inline bool is_field(struct bytes line, const char *name)
{
    size_t count = strlen(name);
    return line.count > count && line.data[count] == ':' &&
           text_is_nocase(bytes_make(line.data, count), name);
}

static struct bytes value_of(struct bytes line, const char *name)
{
    return bytes_skip(line, strlen(name) + 1);
}

static void count_field(struct bytes line, struct head_fields *fields)
{
    if (is_field(line, "content-length")) {
        uint64_t length;
        fields->has_large_length =
            !parse_u64(text_trim(value_of(line, "content-length")), &length) ||
            length > HEAD_SMALL_BODY_BYTES;
        fields->lengths_count++;
    } else if (is_field(line, "transfer-encoding")) {
        fields->lengths_count++;
        fields->is_chunked = true;
    } else if (is_field(line, "host")) {
        fields->hosts_count++;
    } else if (is_field(line, "authorization")) {
        fields->authorizations_count++;
        fields->authorization = value_of(line, "authorization");
    }
}

/* Removes a line from the beginning of `rest`, and stores it without its CR LF. Returns false if
 * the line is incomplete or does not end with CR LF. */
static bool read_line(struct bytes *rest, struct bytes *out_line)
{
    const uint8_t *end = rest->count > 0 ? memchr(rest->data, '\n', rest->count) : NULL;
    if (end == NULL || end == rest->data || end[-1] != '\r') return false;
    size_t count = (size_t)(end - rest->data);
    TL_ASSERT(count < rest->count); /* gcc 16 otherwise allows for a negative difference */
    *out_line = bytes_make(rest->data, count - 1);
    *rest = bytes_skip(*rest, count + 1);
    return true;
}

/* Returns the error after read_line() has failed, or NULL if the line is only incomplete. */
static const struct failure *refuse_line(struct bytes received, struct bytes rest)
{
    bool has_end = rest.count > 0 && memchr(rest.data, '\n', rest.count) != NULL;
    if (has_end) return failure_of_refusal(REFUSAL_HEAD_LINE);
    return received.count >= HEAD_BYTES_MAX ? failure_of_refusal(REFUSAL_HEAD_LARGE) : NULL;
}

static bool is_http_1_0(struct bytes request_line)
{
    return request_line.count > 0 && request_line.data[request_line.count - 1] == '0';
}

const struct failure *head_check(struct bytes received, struct head *out_head)
{
    *out_head = (struct head){};
    struct bytes rest = bytes_make(received.data, TL_MIN(received.count, HEAD_BYTES_MAX));
    struct bytes request_line;
    struct bytes line;
    struct head_fields fields = {.authorization = bytes_make(received.data, 0)};

    if (!read_line(&rest, &request_line)) return refuse_line(received, rest);
    /* An empty line may precede the request (RFC 9112 2.2). */
    if (request_line.count == 0 && !read_line(&rest, &request_line))
        return refuse_line(received, rest);

    for (;;) {
        if (!read_line(&rest, &line)) return refuse_line(received, rest);
        if (line.count == 0) break;
        bool is_folded = ascii_is_blank(line.data[0]);
        if (is_folded) return failure_of_refusal(REFUSAL_HEAD_LINE);
        count_field(line, &fields);
        fields.has_trailing_blanks |= ascii_is_blank(line.data[line.count - 1]);
    }

    *out_head =
        (struct head){.bytes = (size_t)(rest.data - received.data),
                      .is_chunked = fields.is_chunked,
                      .has_trailing_blanks = fields.has_trailing_blanks,
                      .has_large_body = fields.is_chunked || fields.has_large_length,
                      .authorizations_count = fields.authorizations_count,
                      .authorization_at = (size_t)(fields.authorization.data - received.data),
                      .authorization_bytes = fields.authorization.count};

    /* With two lengths, a proxy might use the other one (RFC 9112 6.3). */
    if (fields.lengths_count > 1) return failure_of_refusal(REFUSAL_HEAD_LENGTH);
    /* A proxy that speaks HTTP/1.0 knows no chunks, and sees a request in them (RFC 9112 6.1). */
    if (fields.is_chunked && is_http_1_0(request_line))
        return failure_of_refusal(REFUSAL_HEAD_CODING);
    bool has_host =
        fields.hosts_count == 1 || (fields.hosts_count == 0 && is_http_1_0(request_line));
    return has_host ? NULL : failure_of_refusal(REFUSAL_HOST);
}

static void move_blanks(uint8_t *line, size_t count)
{
    uint8_t *colon = memchr(line, ':', count);
    if (colon == NULL) return; /* h2o refuses the line */
    size_t blanks_count = 0;
    /* Stops at the colon at the latest. */
    while (ascii_is_blank(line[count - 1 - blanks_count])) blanks_count++;
    uint8_t *value = colon + 1;
    memmove(value + blanks_count, value, (size_t)(line + count - value) - blanks_count);
    memset(value, ' ', blanks_count);
}

void head_move_blanks(uint8_t *data, const struct head *head)
{
    struct bytes rest = bytes_make(data, head->bytes);
    bool is_header = false; /* the request line comes first */
    for (struct bytes line; read_line(&rest, &line);) {
        if (line.count == 0) continue;
        if (is_header) move_blanks(data + (line.data - data), line.count);
        is_header = true;
    }
}
