/* literal_internal.h - what the files of the literal module share. */

#ifndef TRILITH_LITERAL_INTERNAL_H
#define TRILITH_LITERAL_INTERNAL_H

#include "literal.h"

/* An element of a dictionary or set that is still open. Offsets, since the texts grow. */
struct literal_element {
    size_t order;
    size_t key_at, key_end;     /* in `out` */
    size_t value_at, value_end; /* in `out`; of a set: empty */
    size_t equal_at, equal_end; /* in `equal` */
};

struct literal_reader {
    struct bytes source;
    size_t at;
    enum literal_dialect dialect;
    enum literal_form form;
    uint32_t depth;
    struct text *out;
    struct text chars; /* the string, or the digits of the number, that is being read */
    struct text equal; /* the keys of open dictionaries and sets as LITERAL_EQUAL */
    struct literal_element *elements; /* of all open dictionaries and sets, the inner ones last */
    size_t elements_count;
    size_t elements_capacity;
    struct literal_error *error;
};

/* Always false. */
bool literal_fail(struct literal_reader *reader, size_t at, const char *message);

/* The byte `ahead` of the present one; 0 at the end. */
static inline uint8_t literal_peek(const struct literal_reader *reader, size_t ahead)
{
    size_t at = reader->at + ahead;
    return at < reader->source.count ? reader->source.data[at] : 0;
}

bool literal_is_word(uint8_t c); /* may stand in a name */
void literal_skip_space(struct literal_reader *reader);

/* ---- literal_number.c ---- */

bool literal_read_number(struct literal_reader *reader, bool is_negative);
void literal_write_integer(enum literal_form form, struct bytes digits, bool is_negative,
                           struct text *out);

/* ---- literal_string.c ---- */

bool literal_is_string(const struct literal_reader *reader); /* with a prefix or without */
bool literal_read_string(struct literal_reader *reader);
/* Writes characters (UTF-8, with lone surrogates as if they were characters) or bytes. false: the
 * form does not have them. */
bool literal_write_string(struct bytes chars, bool is_bytes, enum literal_form form,
                          struct text *out);
/* The length of the character that `text` begins with; 0: it is not UTF-8. */
size_t literal_decode(struct bytes text, uint32_t *out_code);

#endif
