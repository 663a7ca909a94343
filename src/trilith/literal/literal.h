/* literal.h - converts Python literals between the forms for input, storage and output.
 *
 * A literal is read and written in another form in one pass, without a tree. The rules are those of
 * Python: equal keys of a dictionary and equal elements of a set occur once, and only hashable
 * values may be keys. Complex numbers, f-strings, \N{...}, and floats beyond the range of a double
 * are refused with a message.
 */

#ifndef TRILITH_LITERAL_H
#define TRILITH_LITERAL_H

#include "../common/text.h"

#define LITERAL_DEPTH_MAX 100u          /* of brackets within brackets */
#define LITERAL_RADIX_DIGITS_MAX 65536u /* of 0x, 0o and 0b: they are converted in quadratic time */

enum literal_form {
    LITERAL_REPR,   /* what repr() of Python 3.11 prints */
    LITERAL_STORED, /* as repr(), but independent of the version of Unicode: only control
                     * characters and lone surrogates are escaped. Sets are in order. */
    LITERAL_JSON,   /* only what json.loads() gives back as it was */
    LITERAL_CHARS,  /* only a string: its UTF-8 bytes, without quotes */
    LITERAL_EQUAL,  /* only what is hashable: the same bytes for all that == calls equal */
};

enum literal_dialect {
    LITERAL_PYTHON,
    LITERAL_OF_JSON,
    LITERAL_TYPED, /* Python's, and also true, false and null */
};

struct literal_error {
    size_t at; /* in the source */
    const char *message;
};

/* Reads the literal that `source` begins with and adds it to `out`.
 *
 * out_end  where it ends; NULL: only white space may follow it
 *
 * false: *out_error says why, and `out` is as it was. */
bool literal_translate(struct bytes source, enum literal_dialect dialect, enum literal_form form,
                       struct text *out, size_t *out_end, struct literal_error *out_error);

/* Reads the argument of the shell that `source` begins with, and adds it to `out` as
 * LITERAL_STORED. It is a literal of LITERAL_TYPED if white space or the end follows that literal.
 * Otherwise it is the string of the characters up to the next white space, unless they contain a
 * quote or begin with a bracket, which shows that a literal was meant.
 *
 * false: *out_error says why, and `out` is as it was. */
bool literal_read_argument(struct bytes source, struct text *out, size_t *out_end,
                           struct literal_error *out_error);

bool literal_is_space(uint8_t c);
/* Returns the bytes before the first white space. */
struct bytes literal_first_word(struct bytes text);

/* ---- keys and values (docs/older-apis.md, "Python literals") ---- */

/* The key of the store that a literal names. `literal` is valid. */
void literal_to_key(struct bytes literal, struct text *out_key);
/* Adds the literal of a key. What this program cannot have made is shown as bytes. */
void literal_of_key(struct bytes key, struct text *out);

/* Adds the value to `out_value` and returns its content type. `literal` is valid. */
const char *literal_to_value(struct bytes literal, struct text *out_value);
/* As literal_to_value(), of what is to be appended to a value of `present_type`. NULL: it does not
 * go there. */
const char *literal_to_appended(struct bytes literal, const char *present_type,
                                struct text *out_value);
/* Adds the literal of a value of any content type. */
void literal_of_value(struct bytes value, const char *content_type, struct text *out);

#endif
