/* members.c - see members.h. */

#include "members.h"

#include <stdckdint.h>
#include <stdio.h>
#include <stdlib.h>

/* The library has no log, so the reader's assertions end here; see local.mk. */
void tl_assert_failed(const char *condition, const char *file, int line, const char *function)
{
    (void)fprintf(stderr, "libtrilith: %s:%d: %s: failed: %s\n", file, line, function, condition);
    abort();
}

/* Skips an array, and returns the number of its elements. */
static size_t count_elements(struct json_reader *reader)
{
    size_t count = 0;
    for (json_reader_enter(reader); json_reader_more(reader); count++) json_reader_skip(reader);
    return count;
}

static struct json_member read_member(struct json_reader *reader)
{
    struct json_member member = {.name = json_reader_name(reader).raw};
    member.kind = json_reader_kind(reader);
    const uint8_t *begin = reader->at;
    if (member.kind == JSON_KIND_STRING) {
        member.text = json_reader_string(reader);
        return member;
    }

    if (member.kind == JSON_KIND_ARRAY) {
        member.elements_count = count_elements(reader);
    } else {
        json_reader_skip(reader);
    }
    member.text.raw = bytes_make(begin, (size_t)(reader->at - begin));
    return member;
}

void client_members_read(struct json_reader *reader, struct json_members *out_members)
{
    out_members->count = 0;
    if (json_reader_kind(reader) != JSON_KIND_OBJECT) {
        json_reader_skip(reader);
        return;
    }
    for (json_reader_enter(reader); json_reader_more(reader);) {
        const struct json_member member = read_member(reader);
        if (out_members->count < JSON_MEMBERS_MAX) out_members->all[out_members->count++] = member;
    }
}

bool client_member_integer(const struct json_member *member, uint64_t *out_bits)
{
    if (member == NULL) return false;
    const bool is_negative = bytes_have_prefix(member->text.raw, bytes_of("-"));
    const struct bytes digits = bytes_skip(member->text.raw, is_negative ? 1 : 0);

    uint64_t value = 0;
    for (size_t i = 0; i < digits.count; i++) {
        const unsigned digit = digits.data[i] - (unsigned)'0';
        if (digit > 9 || ckd_mul(&value, value, 10) || ckd_add(&value, value, digit)) return false;
    }
    if (digits.count == 0 || (is_negative && value > UINT64_C(1) << 63)) return false;
    *out_bits = is_negative ? 0 - value : value;
    return true;
}

struct json_reader client_member_elements(const struct json_member *array)
{
    struct json_reader reader = json_reader_make(array != NULL ? array->text.raw : bytes_of("[]"));
    json_reader_enter(&reader);
    return reader;
}
