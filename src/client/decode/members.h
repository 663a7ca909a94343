/* members.h - finds the members of the JSON objects in a response, without building a tree.
 *
 * Role:       A page has a thousand small objects, and a tree would cost several allocations for
 *             each. A missing member, or one of another type, reads as absent.
 * Ownership:  everything is borrowed from the text, which has passed json_is_valid().
 * Thread:     pure.
 */

#ifndef TRILITH_CLIENT_MEMBERS_H
#define TRILITH_CLIENT_MEMBERS_H

#include "trilith/base/ascii.h"
#include "trilith/encoding/json_reader.h"

/* No object of a response has that many members. Further ones are ignored. */
constexpr size_t JSON_MEMBERS_MAX = 32;

struct json_member {
    struct bytes name;
    enum json_kind kind;
    struct json_string text; /* the content of a string, or the JSON of any other value */
    size_t elements_count;   /* 0 unless the value is an array */
};

struct json_members {
    size_t count;
    struct json_member all[JSON_MEMBERS_MAX];
};

/* Reads the next value. It has no members unless it is an object. */
void client_members_read(struct json_reader *reader, struct json_members *out_members);

/* Returns the member if it has this kind, and otherwise NULL. It is inlined, so that a constant
 * name is compared as a few words. */
[[gnu::always_inline]] static inline const struct json_member *members_find(
    const struct json_members *members, const char *name, enum json_kind kind)
{
    for (const struct json_member *member = members->all; member < members->all + members->count;
         member++) {
        if (text_is(member->name, name)) return member->kind == kind ? member : NULL;
    }
    return NULL;
}

/* Parses a number, or a string with a number. Returns false unless it is a 64-bit integer. */
bool client_member_integer(const struct json_member *member, uint64_t *out_bits);

/* Returns a reader at the first element of an array. The caller calls json_reader_more(). */
struct json_reader client_member_elements(const struct json_member *array);

#endif
