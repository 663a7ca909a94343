/* key_value_store.h - shared functions of the family /key-value-store.
 *
 * Role:       The fields of their JSON bodies, their errors, and the two forms of shard ids.
 * Thread:     the loop thread.
 */

#ifndef TL_HTTP_KEY_VALUE_STORE_H
#define TL_HTTP_KEY_VALUE_STORE_H

#include "compat.h"

/* A member of the object that a body is. */
struct body_field {
    const char *name;
    struct bytes json; /* its value as it is written, borrowed from the body; empty: it is absent */
};

/* Fills the fields from the body. If a name occurs several times, the last value is used; unknown
 * names are ignored. An empty body counts as {}. False: the request was refused. */
bool key_value_store_take_body(struct exchange *exchange, struct body_field *fields,
                               size_t fields_count);

/* {"error":error,"message":"Error in PUT"}, with the method of the request. `error` needs no
 * escaping. */
void key_value_store_refuse(struct exchange *exchange, int status, const char *error);
void key_value_store_refuse_path(struct exchange *exchange);
void key_value_store_refuse_method(struct exchange *exchange, const char *allow);
/* Answers with an error of the node or of all families, in the same form. */
void key_value_store_fail(struct exchange *exchange, const struct failure *failure);

/* A number, or with --list-format string a string; "None" for SHARD_NONE. */
void key_value_store_add_shard(struct text *text, const struct http_server *server, uint32_t shard);

#endif
