/* key_value_store.h - shared functions of the API /key-value-store.
 *
 * Role:       Parses JSON bodies, sends errors, and writes shard ids in their two forms.
 * Thread:     the loop thread.
 */

#ifndef TL_HTTP_KEY_VALUE_STORE_H
#define TL_HTTP_KEY_VALUE_STORE_H

#include "compat.h"

/* A member of the JSON object in a request body. */
struct body_field {
    const char *name;
    struct bytes json; /* the value's JSON text, borrowed from the body; empty if absent */
};

/* Fills the fields from the body. If a name occurs several times, the last value is used; unknown
 * names are ignored. An empty body counts as {}. Responds with an error and returns false if the
 * body is invalid or too large. */
bool key_value_store_parse_body(struct exchange *exchange, struct body_field *fields,
                                size_t fields_count);

/* Responds with {"error":error,"message":"Error in METHOD"}, where METHOD is the request's method.
 * `error` must need no JSON escaping. */
void key_value_store_refuse(struct exchange *exchange, int status, const char *error);
void key_value_store_refuse_path(struct exchange *exchange);
void key_value_store_refuse_method(struct exchange *exchange, const char *allow);
/* Responds with a general failure, in the error format of /key-value-store. */
void key_value_store_fail(struct exchange *exchange, const struct failure *failure);

/* Adds the member shard-id: a number, or with --list-format string a string. SHARD_NONE is
 * "None". */
void key_value_store_add_shard(struct text *text, const struct http_server *server, uint32_t shard);

#endif
