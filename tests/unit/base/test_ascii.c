/* Tests of percent escapes. */

#include "tests/lib/unit.h"
#include "trilith/base/ascii.h"
#include "trilith/base/strbuf.h"

Test(ascii, only_letters_digits_and_the_named_characters_stay_plain)
{
    static const char input[] = "/09:@AZ[`az{~%\0\xff";
    char text[3 * sizeof input];
    *percent_encode(text, bytes_make(input, sizeof input - 1), "/~") = '\0';
    cr_assert_str_eq(text, "/09%3A%40AZ%5B%60az%7B~%25%00%FF");
    cr_assert(percent_encode(text, bytes_make(NULL, 0), "") == text);
}

Test(ascii, a_strbuf_grows_for_its_escapes)
{
    static const uint8_t zeros[1000];
    struct strbuf text = {};
    strbuf_add_escaped(&text, bytes_of("a-_./"));
    cr_assert_str_eq((const char *)text.data, "a-_%2E%2F");

    strbuf_add_escaped(&text, bytes_make(zeros, sizeof zeros));
    cr_assert_eq(text.count, 9 + 3 * sizeof zeros);
    cr_assert_eq(strlen((const char *)text.data), text.count);
    strbuf_clear(&text);
}
