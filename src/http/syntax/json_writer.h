/* json_writer.h - writes compact JSON into a text, and places its commas and quotes.
 *
 * Role:       Each function that takes a `name` adds a member of an object, or an element of an
 *             array if `name` is NULL. A name must need no escapes. The caller balances the
 *             brackets. The only state is the text's `needs_comma`, so nothing is allocated, and a
 *             document can be written over several turns of the loop.
 * Thread:     that of the text.
 * Errors:     a text that has been refused memory ignores all calls; check is_refused at the end.
 *
 * These calls write {"count":2,"keys":["a",null]}:
 *
 *   json_begin_document(text);
 *   json_write_u64(text, "count", 2);
 *   json_begin_array(text, "keys");
 *   json_write_string(text, NULL, bytes_of("a"));
 *   json_write_null(text, NULL);
 *   json_end_array(text);
 *   json_end_object(text);
 *
 * The functions are always inlined, so that a constant name becomes a few stores.
 */

#ifndef TL_HTTP_JSON_WRITER_H
#define TL_HTTP_JSON_WRITER_H

#include "text.h"

/* ---- punctuation; only this file calls these functions ---- */

/* Adds what precedes a value, and `start`, which is the value or its beginning. */
[[gnu::always_inline]] static inline void json_begin_value(struct text *text, const char *name,
                                                           const char *start)
{
    size_t comma_bytes = text->needs_comma;
    struct bytes label = bytes_of(name != NULL ? name : ""), value = bytes_of(start);
    size_t count = comma_bytes + (name != NULL ? label.count + 3 : 0) + value.count;
    text->needs_comma = true;
    char *at;
    if (count == 0 || !text_extend(text, count, &at)) return;

    *at = ','; /* The next byte replaces a comma that is not needed. */
    at += comma_bytes;
    if (name != NULL) {
        *at++ = '"';
        memcpy(at, label.data, label.count);
        at += label.count;
        *at++ = '"';
        *at++ = ':';
    }
    memcpy(at, value.data, value.count);
}

[[gnu::always_inline]] static inline void json_end_value(struct text *text, char last)
{
    text->needs_comma = true;
    char *at;
    if (text_extend(text, 1, &at)) *at = last;
}

/* ---- objects and arrays ---- */

[[gnu::always_inline]] static inline void json_begin_object(struct text *text, const char *name)
{
    json_begin_value(text, name, "{");
    text->needs_comma = false;
}

/* Begins an outermost object, whatever the text contains so far. json_end_object() ends it. */
[[gnu::always_inline]] static inline void json_begin_document(struct text *text)
{
    text->needs_comma = false;
    json_begin_object(text, NULL);
}

[[gnu::always_inline]] static inline void json_end_object(struct text *text)
{
    json_end_value(text, '}');
}

[[gnu::always_inline]] static inline void json_begin_array(struct text *text, const char *name)
{
    json_begin_value(text, name, "[");
    text->needs_comma = false;
}

[[gnu::always_inline]] static inline void json_end_array(struct text *text)
{
    json_end_value(text, ']');
}

/* Continues an object or array whose earlier values are in another text. */
[[gnu::always_inline]] static inline void json_resume(struct text *text)
{
    text->needs_comma = true;
}

/* Puts the next value, which must follow, on a new line unless it is the first of its list. */
[[gnu::always_inline]] static inline void json_break_line(struct text *text)
{
    if (text->needs_comma) text_add_string(text, ",\n");
    text->needs_comma = false;
}

/* ---- strings ---- */

/* Begins a string whose content the caller adds in parts, with text_add_json() for those that may
 * need escapes. */
[[gnu::always_inline]] static inline void json_begin_string(struct text *text, const char *name)
{
    json_begin_value(text, name, "\"");
}

[[gnu::always_inline]] static inline void json_end_string(struct text *text)
{
    json_end_value(text, '"');
}

[[gnu::always_inline]] static inline void json_write_string(struct text *text, const char *name,
                                                            struct bytes utf8)
{
    json_begin_string(text, name);
    text_add_json(text, utf8);
    json_end_string(text);
}

/* Adds a string that needs no escapes or already has them, such as the message of a failure. */
[[gnu::always_inline]] static inline void json_write_plain(struct text *text, const char *name,
                                                           const char *plain)
{
    json_begin_string(text, name);
    struct bytes content = bytes_of(plain);
    char *at;
    if (!text_extend(text, content.count + 1, &at)) return;
    memcpy(at, content.data, content.count);
    at[content.count] = '"';
}

[[gnu::always_inline]] static inline void json_write_base64(struct text *text, const char *name,
                                                            struct bytes bytes)
{
    json_begin_string(text, name);
    text_add_base64(text, bytes);
    json_end_string(text);
}

/* Adds a number as a string, because many parsers round numbers to 53 bits. */
[[gnu::always_inline]] static inline void json_write_u64_string(struct text *text, const char *name,
                                                                uint64_t value)
{
    json_begin_string(text, name);
    text_add_u64(text, value);
    json_end_string(text);
}

/* ---- other values ---- */

[[gnu::always_inline]] static inline void json_write_u64(struct text *text, const char *name,
                                                         uint64_t value)
{
    json_begin_value(text, name, "");
    text_add_u64(text, value);
}

[[gnu::always_inline]] static inline void json_write_i64(struct text *text, const char *name,
                                                         int64_t value)
{
    json_begin_value(text, name, "");
    text_add_i64(text, value);
}

[[gnu::always_inline]] static inline void json_write_bool(struct text *text, const char *name,
                                                          bool value)
{
    if (value) {
        json_begin_value(text, name, "true");
    } else {
        json_begin_value(text, name, "false");
    }
}

[[gnu::always_inline]] static inline void json_write_null(struct text *text, const char *name)
{
    json_begin_value(text, name, "null");
}

/* Begins a value whose JSON the caller then adds to the text. */
[[gnu::always_inline]] static inline void json_begin_encoded(struct text *text, const char *name)
{
    json_begin_value(text, name, "");
}

/* Adds JSON that is already encoded: one value, or without a name several members or elements. */
[[gnu::always_inline]] static inline void json_write_encoded(struct text *text, const char *name,
                                                             struct bytes json)
{
    json_begin_encoded(text, name);
    text_add(text, json);
}

#endif
