/* http2_head.c - collects and checks the header fields of an HTTP/2 request. */

#include "http2_head.h"

#define FIELDS_FIRST_CAPACITY 12u

enum {
    SEEN_METHOD = 1u << 0,
    SEEN_SCHEME = 1u << 1,
    SEEN_PATH = 1u << 2,
    SEEN_AUTHORITY = 1u << 3,
    SEEN_HOST = 1u << 4,
    SEEN_LENGTH = 1u << 5,
    SEEN_REGULAR = 1u << 6, /* any field that is not a pseudo-header */
};

/* ---- characters ---- */

static bool is_token(struct bytes text, bool allows_upper_case)
{
    for (size_t i = 0; i < text.count; i++) {
        uint8_t byte = text.data[i];
        if ((byte >= 'a' && byte <= 'z') || (byte >= '0' && byte <= '9') || byte == '-') continue;
        if (allows_upper_case && byte >= 'A' && byte <= 'Z') continue;
        if (byte == 0 || strchr("!#$%&'*+.^_`|~", byte) == NULL) return false;
    }
    return text.count > 0;
}

static bool is_value(struct bytes text)
{
    for (size_t i = 0; i < text.count; i++) {
        uint8_t byte = text.data[i];
        if ((byte < ' ' && byte != '\t') || byte == 0x7f) return false;
    }
    return true;
}

static bool is_authority(struct bytes text)
{
    for (size_t i = 0; i < text.count; i++) {
        if (text.data[i] == '\r' || text.data[i] == '\n' || text.data[i] == 0) return false;
    }
    return true;
}

static bool is_path(struct bytes text)
{
    for (size_t i = 0; i < text.count; i++) {
        if (text.data[i] <= ' ' || text.data[i] == 0x7f) return false;
    }
    return text.count > 0 && (text.data[0] == '/' || text_is(text, "*"));
}

/* ---- fields ---- */

static struct bytes copy(h2o_mem_pool_t *pool, struct bytes text)
{
    if (text.count == 0) return bytes_of("");
    return bytes_make(memcpy(h2o_mem_alloc_pool(pool, text.count), text.data, text.count),
                      text.count);
}

/* Marks a field as seen. Returns false if it has occurred before. */
static bool mark_seen(struct http2_head *head, uint32_t bit)
{
    bool is_first = (head->seen & bit) == 0;
    head->seen |= bit;
    return is_first;
}

static bool add_pseudo(struct http2_head *head, h2o_mem_pool_t *pool, struct http_field field)
{
    struct http_request *request = &head->request;
    struct bytes *place;

    /* Pseudo-headers must precede all other fields (RFC 9113 8.3). */
    if ((head->seen & SEEN_REGULAR) != 0) return false;

    if (text_is(field.name, ":method")) {
        if (!mark_seen(head, SEEN_METHOD) || !is_token(field.value, true)) return false;
        place = &request->method;
    } else if (text_is(field.name, ":path")) {
        if (!mark_seen(head, SEEN_PATH) || !is_path(field.value)) return false;
        place = &request->target;
    } else if (text_is(field.name, ":authority")) {
        if (!mark_seen(head, SEEN_AUTHORITY) || !is_authority(field.value)) return false;
        place = &request->host;
    } else {
        return text_is(field.name, ":scheme") && mark_seen(head, SEEN_SCHEME) &&
               is_token(field.value, true);
    }

    *place = copy(pool, field.value);
    return true;
}

static bool is_connection_specific(struct http_field field)
{
    if (text_is(field.name, "te")) return !text_is_nocase(field.value, "trailers");
    return text_is(field.name, "connection") || text_is(field.name, "keep-alive") ||
           text_is(field.name, "proxy-connection") || text_is(field.name, "transfer-encoding") ||
           text_is(field.name, "upgrade");
}

static void append(struct http2_head *head, h2o_mem_pool_t *pool, struct http_field field)
{
    size_t count = head->request.fields_count++;
    if (count == head->fields_capacity) {
        head->fields_capacity = TL_MAX(2 * count, (size_t)FIELDS_FIRST_CAPACITY);
        struct http_field *fields = h2o_mem_alloc_pool(pool, head->fields_capacity * sizeof field);
        if (count > 0) memcpy(fields, head->fields, count * sizeof field);
        head->fields = fields;
        head->request.fields = fields;
    }
    head->fields[count] = (struct http_field){copy(pool, field.name), copy(pool, field.value)};
}

static enum refusal add_host(struct http2_head *head, h2o_mem_pool_t *pool, struct bytes host)
{
    if (!mark_seen(head, SEEN_HOST)) return REFUSAL_HOST;
    if ((head->seen & SEEN_AUTHORITY) != 0) {
        return bytes_equal(host, head->request.host) ? REFUSAL_NONE : REFUSAL_HOST;
    }
    head->request.host = copy(pool, host);
    return REFUSAL_NONE;
}

static enum refusal add_regular(struct http2_head *head, h2o_mem_pool_t *pool,
                                struct http_field field)
{
    head->seen |= SEEN_REGULAR;
    if (!is_token(field.name, false) || !is_value(field.value)) return REFUSAL_FIELD;
    field.value = text_trim(field.value);
    if (is_connection_specific(field)) return REFUSAL_FIELD;
    if (text_is(field.name, "host")) return add_host(head, pool, field.value);
    if (text_is(field.name, "content-length")) {
        if (!mark_seen(head, SEEN_LENGTH)) return REFUSAL_HEAD_LENGTH;
        head->has_length = parse_u64(field.value, &head->length);
        return head->has_length ? REFUSAL_NONE : REFUSAL_BODY_LENGTH;
    }
    if (text_is(field.name, "expect")) {
        head->expects_continue = text_is_nocase(field.value, "100-continue");
    }
    append(head, pool, field);
    return REFUSAL_NONE;
}

/* Returns whether the head may grow to `bytes` with this field. */
static bool fits(const struct http2_head *head, struct http_field field, size_t bytes)
{
    if (bytes <= HTTP2_FIELDS_BYTES_MAX) return true;
    struct bytes path = text_is(field.name, ":path") ? field.value : head->request.target;
    return bytes <= HTTP2_HEAD_BYTES_MAX && bytes - path.count <= HTTP2_FIELDS_BYTES_MAX;
}

void http2_head_add(struct http2_head *head, h2o_mem_pool_t *pool, struct http_field field)
{
    if (head->failure != NULL) return;
    size_t bytes = head->bytes + field.name.count + field.value.count + HTTP2_FIELD_OVERHEAD_BYTES;
    enum refusal refusal = REFUSAL_FIELDS_LARGE;
    if (fits(head, field, bytes)) {
        head->bytes = bytes;
        if (field.name.count > 0 && field.name.data[0] == ':') {
            refusal = add_pseudo(head, pool, field) ? REFUSAL_NONE : REFUSAL_PSEUDO_FIELD;
        } else {
            refusal = add_regular(head, pool, field);
        }
    }
    if (refusal != REFUSAL_NONE) head->failure = failure_of_refusal(refusal);
}

void http2_head_end(struct http2_head *head, bool needs_host)
{
    const uint32_t necessary = SEEN_METHOD | SEEN_SCHEME | SEEN_PATH;
    if (head->request.target.count == 0) head->request.target = bytes_of("");
    if (head->failure != NULL) return;
    if ((head->seen & necessary) != necessary) {
        head->failure = failure_of_refusal(REFUSAL_PSEUDO_FIELD);
    } else if ((head->seen & (SEEN_AUTHORITY | SEEN_HOST)) == 0) {
        head->request.host = bytes_of("");
        if (needs_host) head->failure = failure_of_refusal(REFUSAL_HOST);
    }
}
