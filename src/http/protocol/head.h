/* head.h - refuses requests with an ambiguous head.
 *
 * Role:       Prevents request smuggling (RFC 9112 11.2): h2o's parser is lenient, and a proxy in
 *             front of the server may disagree on where a request ends. So a request that two
 *             parsers may read differently is refused before it is executed.
 * Thread:     pure.
 */

#ifndef TL_HTTP_HEAD_H
#define TL_HTTP_HEAD_H

#include "../syntax/failure.h"
#include "trilith/base/buf.h"

#define HEAD_BYTES_MAX (64u * 1024u)
#define HEAD_SMALL_BODY_BYTES (16u * 1024u)

struct head {
    size_t bytes;             /* the length of the request line and headers; 0 if incomplete */
    bool is_chunked;          /* true if the request has a Transfer-Encoding */
    bool has_trailing_blanks; /* true if a header line ends with a space or a tab */
    bool has_large_body;      /* true if the body is chunked or exceeds HEAD_SMALL_BODY_BYTES */
    uint32_t authorizations_count;
    size_t authorization_at; /* the offset of the last Authorization header's value */
    size_t authorization_bytes;
};

/* Checks the head of a request. `received` is what has arrived of a request, from its first byte
 * on; any bytes may follow its head. Returns NULL, or why the request is refused. */
const struct failure *head_check(struct bytes received, struct head *out_head);

/* Moves the spaces and tabs after each header value to its front, in place. They are not part of
 * the value (RFC 9110 5.5), but h2o ignores them only in front. The head must have passed
 * head_check(); its length, its lines and its header names do not change. */
void head_move_blanks(uint8_t *data, const struct head *head);

#endif
