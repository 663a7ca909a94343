/* parse.h - parses input of clients: escapes, queries, numbers, header values, JSON bodies.
 *
 * Role:       The functions accept any bytes; for invalid input they return false and change
 *             nothing. They do not depend on h2o.
 * Thread:     pure.
 */

#ifndef TL_HTTP_PARSE_H
#define TL_HTTP_PARSE_H

#include "trilith/node/requests.h"
#include "trilith/base/ascii.h"
#include "trilith/base/decimal.h"
#include "trilith/base/base64.h"
#include "trilith/base/utf8.h"
#include "trilith/encoding/json.h"
#include "trilith/encoding/media_type.h"

/* Decodes %XX once; '+' stays as it is. out_bytes holds source.count bytes and may be the source.
 * Returns false if a '%' is not followed by two hex digits. */
bool percent_decode(struct bytes source, uint8_t *out_bytes, size_t *out_count);

struct query_param {
    const char *name;
    bool is_present;
    struct bytes value; /* decoded; empty for "name" and "name=" */
};

#define QUERY_PAIRS_MAX 100u

enum query_error { QUERY_OK, QUERY_UNKNOWN, QUERY_REPEATED, QUERY_ESCAPE, QUERY_TOO_MANY };

/* Fills the parameters that a request may have from its query, the text after the '?'. Values are
 * decoded into scratch (query.count bytes), and '+' is a space. After an error other than
 * QUERY_TOO_MANY, *out_wrong is the name of the parameter as the client sent it. */
enum query_error query_parse(struct bytes query, uint8_t *scratch, struct query_param *params,
                             size_t params_count, struct bytes *out_wrong);

/* Parses a form (application/x-www-form-urlencoded), which may be megabytes long. Unknown names are
 * ignored, and the values are not decoded; see form_decode(). */
bool form_parse(struct bytes form, struct query_param *params, size_t params_count);

/* A form value that is decoded incrementally, over several turns of the loop. */
struct form_value {
    struct bytes raw; /* not decoded; borrowed */
    size_t raw_at;    /* the number of bytes of `raw` decoded so far */
    uint8_t *data;    /* buffer for the decoded value */
    size_t count;
};
/* Decodes the next bytes_max bytes of `raw`, or up to two more to complete an escape. Returns false
 * if an escape is invalid. */
bool form_decode(struct form_value *value, size_t bytes_max);

/* These functions parse a time to live, 1 ... TTL_S_MAX seconds with an optional unit, and the id
 * of a lease, 1 ... INT64_MAX. */
bool parse_ttl(struct bytes text, uint64_t *out_ttl_s);
bool parse_lease(struct bytes text, uint64_t *out_id);

/* Parses 1 to 16 hex digits. */
bool parse_hex_u64(struct bytes text, uint64_t *out_value);

/* Parses "<revision>" in double quotes, also in the forms that a compressing proxy produces: W/"7"
 * and "7-gzip". Lists are invalid. */
bool parse_etag(struct bytes text, uint64_t *out_revision);
/* Returns whether the value of If-None-Match is *, or lists the revision. */
bool etags_have(struct bytes text, uint64_t revision);
/* Returns whether the value of Accept-Encoding names the coding with a weight above 0. */
bool codings_have(struct bytes text, const char *coding);

bool parse_consistency(struct bytes text, enum node_consistency *out_consistency);

/* Returns the content type of a stored row for a header; empty if it is invalid, because a restored
 * row may have any bytes there. */
struct bytes content_type_to_send(struct bytes stored);

struct json_t;

/* Parses a JSON text of any type. Returns NULL if it is invalid. The caller releases the
 * reference. */
struct json_t *json_parse(struct bytes text);
/* Like json_parse(), but an object that repeats a name is invalid. */
struct json_t *json_parse_unique(struct bytes text);

#endif
