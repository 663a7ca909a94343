/* json_reader.h - reads a JSON text value by value, without building a tree.
 *
 * Role:       A cursor over a text that has passed json_is_valid(), so that only the types of the
 *             values have to be checked. Strings without escapes are borrowed from the text.
 * Thread:     pure.
 *
 * This loop reads an object. The loop for an array is the same without json_reader_name().
 *
 *   for (json_reader_enter(&reader); json_reader_more(&reader);) {
 *       struct json_string name = json_reader_name(&reader);
 *       if (json_string_is(name, "key") && json_reader_kind(&reader) == JSON_KIND_STRING) {
 *           key = json_reader_string(&reader);
 *       } else {
 *           json_reader_skip(&reader);
 *       }
 *   }
 */

#ifndef TL_JSON_READER_H
#define TL_JSON_READER_H

#include "trilith/base/buf.h"

enum json_kind {
    JSON_KIND_OBJECT,
    JSON_KIND_ARRAY,
    JSON_KIND_STRING,
    JSON_KIND_NUMBER,
    JSON_KIND_BOOL,
    JSON_KIND_NULL
};

struct json_reader {
    const uint8_t *at;
    const uint8_t *end;
};

/* A JSON string in its raw form: the text between the quotes, with escapes not decoded. */
struct json_string {
    struct bytes raw;
    bool has_escapes;
};

struct json_reader json_reader_make(struct bytes valid_text);

/* Returns the kind of the next value. */
enum json_kind json_reader_kind(struct json_reader *reader);

/* Enters the next value, an object or array. */
void json_reader_enter(struct json_reader *reader);
/* Returns whether another member or element follows. If none does, leaves the object or array. */
bool json_reader_more(struct json_reader *reader);
/* Reads the name of the next member, whose value the caller must then read or skip. */
struct json_string json_reader_name(struct json_reader *reader);

/* These functions read the next value, which must be of the kind in the function's name. */
struct json_string json_reader_string(struct json_reader *reader);
struct bytes json_reader_number(struct json_reader *reader); /* returns the number's text */
bool json_reader_bool(struct json_reader *reader);
/* These functions consume the next value, of any kind. */
void json_reader_skip(struct json_reader *reader);
struct bytes json_reader_value(struct json_reader *reader); /* returns the value's JSON text */

/* Decodes the string to UTF-8 in out_bytes, which holds raw.count bytes. Returns the length. */
size_t json_string_decode(struct json_string string, uint8_t *out_bytes);

/* Compares a name with `text`. A string with escapes never matches. */
bool json_string_is(struct json_string string, const char *text);

#endif
