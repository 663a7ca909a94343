/* http2_head.h - collects and checks the header fields of an HTTP/2 request.
 *
 * Role:       nghttp2's own checks are disabled, because they refuse the :authority that etcd
 *             clients send. This file checks the other rules of RFC 9113 8.2 and 8.3, so that a
 *             handler gets nothing that it could not get from HTTP/1.1.
 * Thread:     the loop thread.
 */

#ifndef TL_HTTP_HTTP2_HEAD_H
#define TL_HTTP_HTTP2_HEAD_H

#include "../exchange/exchange.h"

/* The limit of all fields, which allows for a path with four percent-encoded keys. */
#define HTTP2_HEAD_BYTES_MAX (64u * 1024u)
/* The limit of all fields without the path, and of all fields before authentication. */
#define HTTP2_FIELDS_BYTES_MAX (16u * 1024u)
#define HTTP2_FIELD_OVERHEAD_BYTES 32u /* RFC 9113 6.5.2 adds this to the size of each field */

/* The struct is all zeros before the first field. */
struct http2_head {
    struct http_request request;   /* the request without body and tls; points into the pool */
    const struct failure *failure; /* why the request is refused; NULL if valid so far */
    size_t bytes;                  /* the size of the fields, with their overhead */
    uint32_t seen;                 /* one bit for each field that may occur only once */
    struct http_field *fields;
    size_t fields_capacity;
    bool has_length;
    uint64_t length; /* the value of content-length */
    bool expects_continue;
};

/* Copies the field into the pool, or sets head->failure. Ignores all fields after a failure. */
void http2_head_add(struct http2_head *head, h2o_mem_pool_t *pool, struct http_field field);
/* Sets head->failure if a necessary field is missing. */
void http2_head_end(struct http2_head *head, bool needs_host);

#endif
