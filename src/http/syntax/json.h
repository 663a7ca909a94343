/* json.h - checks and parses JSON.
 *
 * Role:       json_is_valid() checks a value that is stored unchanged; json_parse() loads the JSON
 *             body of a request.
 * Thread:     pure.
 */

#ifndef TL_HTTP_JSON_H
#define TL_HTTP_JSON_H

#include "trilith/base/buf.h"

#define JSON_DEPTH_MAX 2048u
/* The end of a message about a text that exceeds this limit. */
#define JSON_TOO_DEEP "has more than 2,048 levels of nesting, which is the limit for JSON"

/* Returns whether the bytes are one JSON text (RFC 8259) of any type, in UTF-8, without unpaired
 * surrogates, nested at most JSON_DEPTH_MAX deep. Numbers are not interpreted. The check needs one
 * pass and no allocation, because jansson would block the loop for tens of milliseconds per
 * megabyte. */
bool json_is_valid(struct bytes text);
/* Like json_is_valid(), for a value that may be appended to an array, which adds one level. */
bool json_is_valid_element(struct bytes text);
/* Like json_is_valid(), for a request body that contains a value, and therefore may have one more
 * level. */
bool json_is_valid_envelope(struct bytes text);
/* Returns whether the first fault of the text is that it has more than `depth_max` levels. */
bool json_is_too_deep(struct bytes text, uint32_t depth_max);

/* Splits a sequence of JSON texts into the first text, which is returned, and the rest. If the
 * first text is invalid, all bytes are returned. */
struct bytes json_split_first(struct bytes texts, struct bytes *out_rest);

/* Returns whether a text that passed json_is_valid() is an array of strings. */
bool json_is_string_list(struct bytes json);

struct json_t;

/* Parses a JSON text of any type. Returns NULL if it is invalid. The caller releases the
 * reference. */
struct json_t *json_parse(struct bytes text);
/* Like json_parse(), but an object that repeats a name is invalid. */
struct json_t *json_parse_unique(struct bytes text);

#endif
