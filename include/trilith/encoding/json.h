/* json.h - checks JSON, and describes its faults.
 *
 * Role:       Checks a text without building a tree, so that a value can be stored unchanged, or
 *             read with json_reader.h.
 * Thread:     pure.
 */

#ifndef TL_JSON_H
#define TL_JSON_H

#include <inttypes.h>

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

/* ---- messages about faults ---- */

#define JSON_FAULT_BYTES 192u
#define JSON_PLACE "line %" PRIu64 ", column %" PRIu64 /* the format of a struct json_place */
#define JSON_LAST_COMMA ": nothing follows this comma"

/* A position in a text. Both numbers count from 1, and a column is a character. */
struct json_place {
    uint64_t line;
    uint64_t column;
};
#define JSON_PLACE_FIRST ((struct json_place){.line = 1, .column = 1})

/* Moves the place past the text. */
void json_place_advance(struct json_place *place, struct bytes text);
/* Describes the first fault of a text that has failed json_is_valid(), and that begins at `place`.
 * The description is a sentence without its subject, and does not quote the text. */
void json_format_fault(struct bytes text, struct json_place place, char out_text[JSON_FAULT_BYTES]);
/* Writes such a description for a syntax error. `detail` is empty, or begins with a colon. */
void json_format_syntax(struct json_place place, const char *detail,
                        char out_text[JSON_FAULT_BYTES]);
/* Returns the detail for a byte that is out of place, or for EOF. It is empty for most bytes. */
const char *json_explain_byte(int byte);

/* ---- sequences, lists and strings ---- */

/* Splits a sequence of JSON texts into the first text, which is returned, and the rest. If the
 * first text is invalid, all bytes are returned. */
struct bytes json_split_first(struct bytes texts, struct bytes *out_rest);

/* Returns whether a text that passed json_is_valid() is an array of strings. */
bool json_is_string_list(struct bytes json);

/* Returns the number of bytes at the beginning that need no escape in a JSON string: no quote,
 * backslash or control character. */
size_t json_plain_run(const uint8_t *data, size_t count);

#endif
