/* Tests of parsing decimal numbers. */

#include "tests/lib/unit.h"
#include "trilith/base/decimal.h"

Test(decimal, a_prefix_ends_at_the_first_other_byte)
{
    uint64_t value = 0;
    struct bytes text = bytes_of("012ms");
    cr_assert(parse_u64_prefix(&text, &value));
    cr_assert_eq(value, 12);
    cr_assert(bytes_equal(text, bytes_of("ms")));

    text = bytes_make("345", 2);
    cr_assert(parse_u64_prefix(&text, &value));
    cr_assert_eq(value, 34);
    cr_assert_eq(text.count, 0);
}

Test(decimal, a_refused_prefix_changes_nothing)
{
    static const char *const texts[] = {
        "", "ms", "/", ":", "+1", "-1", " 1", "18446744073709551616s", "99999999999999999999s"};
    for (size_t i = 0; i < TL_COUNT_OF(texts); i++) {
        uint64_t value = 7;
        struct bytes text = bytes_of(texts[i]);
        cr_assert_not(parse_u64_prefix(&text, &value), "%s", texts[i]);
        cr_assert_eq(value, 7);
        cr_assert(bytes_equal(text, bytes_of(texts[i])));
    }
}

Test(decimal, a_whole_text_has_only_digits)
{
    uint64_t value = 0;
    cr_assert(parse_u64(bytes_of("00000018446744073709551615"), &value));
    cr_assert_not(parse_u64(bytes_make(NULL, 0), &value));
    cr_assert_not(parse_u64(bytes_of("1 "), &value));
    cr_assert_not(parse_u64(bytes_make("1\0", 2), &value));
    cr_assert_eq(value, UINT64_MAX);
}

Test(decimal, bounds_are_inclusive)
{
    uint64_t value = 0;
    cr_assert(parse_u64_between(bytes_of("2"), 2, 4, &value));
    cr_assert(parse_u64_between(bytes_of("4"), 2, 4, &value));
    cr_assert_not(parse_u64_between(bytes_of("1"), 2, 4, &value));
    cr_assert_not(parse_u64_between(bytes_of("5"), 2, 4, &value));
    cr_assert_eq(value, 4);
}

Test(decimal, a_signed_number_may_begin_with_a_minus)
{
    int64_t value = 1;
    cr_assert(parse_i64(bytes_of("-0"), &value));
    cr_assert_eq(value, 0);
    cr_assert(parse_i64(bytes_of("-9223372036854775808"), &value));
    cr_assert_eq(value, INT64_MIN);
    cr_assert(parse_i64(bytes_of("9223372036854775807"), &value));

    static const char *const texts[] = {
        "", "-", "--1", "+1", "9223372036854775808", "-9223372036854775809"};
    for (size_t i = 0; i < TL_COUNT_OF(texts); i++)
        cr_assert_not(parse_i64(bytes_of(texts[i]), &value), "%s", texts[i]);
    cr_assert_eq(value, INT64_MAX);
}
