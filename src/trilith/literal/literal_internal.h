/* literal_internal.h - declarations shared by the files of the literal module. */

#ifndef TRILITH_LITERAL_INTERNAL_H
#define TRILITH_LITERAL_INTERNAL_H

#include "literal.h"

/* An element of a dictionary or set that is being parsed. It holds offsets instead of pointers,
 * because the buffers may be reallocated. */
struct literal_element {
    size_t order;
    size_t key_at, key_end;     /* the key's range in the reader's `out` */
    size_t value_at, value_end; /* the value's range in `out`; empty in a set */
    size_t equal_at, equal_end; /* the canonical key's range in the reader's `equal` */
};

struct literal_reader {
    struct bytes source;
    size_t at;
    enum literal_dialect dialect;
    enum literal_form form;
    uint32_t depth;
    struct strbuf *out;
    struct strbuf chars; /* the string, or the digits of the number, that is being read */
    struct strbuf equal; /* the keys of open dictionaries and sets as LITERAL_EQUAL */
    /* The elements of all open dictionaries and sets, innermost last. */
    struct literal_element *elements;
    size_t elements_count;
    struct literal_error *error;
};

/* Records a syntax error at offset `at`, and returns false. */
bool literal_fail(struct literal_reader *reader, size_t at, const char *message);

/* Returns the byte at distance `ahead` from the current position, or 0 past the end. */
static inline uint8_t literal_peek(const struct literal_reader *reader, size_t ahead)
{
    size_t at = reader->at + ahead;
    return at < reader->source.count ? reader->source.data[at] : 0;
}

bool literal_is_word(uint8_t c); /* Returns whether the byte may appear in a name. */
void literal_skip_space(struct literal_reader *reader);

/* ---- literal_number.c ---- */

bool literal_read_number(struct literal_reader *reader, bool is_negative);
void literal_write_integer(enum literal_form form, struct bytes digits, bool is_negative,
                           struct strbuf *out);

/* ---- literal_string.c ---- */

/* Returns whether a string literal begins at the current position, with or without a prefix. */
bool literal_is_string(const struct literal_reader *reader);
bool literal_read_string(struct literal_reader *reader);
/* Appends a string or bytes literal to `out`. A string is UTF-8, in which lone surrogates are
 * allowed. Returns false if the form cannot represent the content. */
bool literal_write_string(struct bytes chars, bool is_bytes, enum literal_form form,
                          struct strbuf *out);
/* Decodes the first character of `text`, and returns its length, or 0 if it is not valid UTF-8. */
size_t literal_decode(struct bytes text, uint32_t *out_code);

#endif
