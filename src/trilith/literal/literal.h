/* literal.h - converts Python literals between the forms for input, storage and output.
 *
 * A literal is read and written in another form in one pass, without a tree. The rules are those of
 * Python: equal keys of a dictionary and equal elements of a set occur once, and only hashable
 * values may be keys. Complex numbers, f-strings, \N{...}, and floats beyond the range of a double
 * are refused with a message.
 */

#ifndef TRILITH_LITERAL_H
#define TRILITH_LITERAL_H

#include "trilith/base/strbuf.h"

#define LITERAL_DEPTH_MAX 100u /* the maximum nesting of brackets */
/* The maximum digits of a 0x, 0o or 0b number, whose conversion takes quadratic time. */
#define LITERAL_RADIX_DIGITS_MAX 65536u

enum literal_form {
    LITERAL_REPR, /* what repr() of Python 3.11 prints */
    /* Like repr(), but independent of the Unicode version: only control characters and lone
     * surrogates are escaped. Sets are sorted. */
    LITERAL_STORED,
    LITERAL_JSON,  /* JSON; only values that survive a round trip through json.loads() */
    LITERAL_CHARS, /* a string's UTF-8 bytes, without quotes; only for strings */
    LITERAL_EQUAL, /* a canonical form in which == means equal bytes; only for hashable values */
};

enum literal_dialect {
    LITERAL_PYTHON,
    LITERAL_OF_JSON,
    LITERAL_TYPED, /* Python's syntax, plus true, false and null */
};

struct literal_error {
    size_t at; /* the error's offset in the source */
    const char *message;
};

/* Parses the literal at the start of `source`, and appends it to `out` in the given form. Sets
 * *out_end to the offset after the literal. If out_end is NULL, only white space may follow the
 * literal. Returns false after an error, which *out_error describes; `out` is then unchanged. */
bool literal_translate(struct bytes source, enum literal_dialect dialect, enum literal_form form,
                       struct strbuf *out, size_t *out_end, struct literal_error *out_error);

/* Parses the shell argument at the start of `source`, and appends it to `out` as LITERAL_STORED.
 * The argument is a literal of LITERAL_TYPED if white space or the end follows that literal.
 * Otherwise it is the string of the characters up to the next white space, unless they contain a
 * quote or begin with a bracket, which shows that a literal was meant.
 *
 * Returns false after an error, which *out_error describes; `out` is then unchanged. */
bool literal_read_argument(struct bytes source, struct strbuf *out, size_t *out_end,
                           struct literal_error *out_error);

bool literal_is_space(uint8_t c);
/* Returns the bytes before the first white space. */
struct bytes literal_first_word(struct bytes text);

/* ---- keys and values (docs/older-apis.md, "Python literals") ---- */

/* Converts a valid literal into the key under which the database stores it. */
void literal_to_key(struct bytes literal, struct strbuf *out_key);
/* Appends the literal of a stored key to `out`. A key that literal_to_key() cannot have produced is
 * shown as a bytes literal. */
void literal_of_key(struct bytes key, struct strbuf *out);

/* Converts a valid literal into a stored value, and returns the value's content type. */
const char *literal_to_value(struct bytes literal, struct strbuf *out_value);
/* Converts a valid literal into the bytes to append to a value of `present_type`, and returns their
 * content type. Returns NULL if the literal cannot be appended to such a value. */
const char *literal_to_appended(struct bytes literal, const char *present_type,
                                struct strbuf *out_value);
/* Appends the literal of a stored value of any content type to `out`. */
void literal_of_value(struct bytes value, const char *content_type, struct strbuf *out);

#endif
