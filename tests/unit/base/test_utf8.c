/* Tests of the masking of control characters. */

#include "tests/lib/unit.h"
#include "trilith/base/error.h"
#include "trilith/base/utf8.h"

/* Returns the masked form of a character from U+0800 to U+FFFF between two letters. */
static struct utf8_masked mask_code(uint32_t code)
{
    const uint8_t text[] = {
        'a', (uint8_t)(0xe0 | code >> 12), 0x80 | (code >> 6 & 0x3f), 0x80 | (code & 0x3f), 'z', 0};
    return utf8_masked_of((const char *)text);
}

Test(utf8, direction_controls_and_line_separators_are_masked)
{
    static const uint32_t codes[] = {0x200e, 0x200f, 0x2028, 0x2029, 0x202a, 0x202b, 0x202c,
                                     0x202d, 0x202e, 0x2066, 0x2067, 0x2068, 0x2069, 0xfeff};
    for (size_t i = 0; i < TL_COUNT_OF(codes); i++) {
        const struct utf8_masked masked = mask_code(codes[i]);
        cr_assert_str_eq(masked.text, "a???z", "U+%04X", codes[i]);
    }

    char text[] = "\u061c|\x1b|\x7f|\xc2\x9b|\n|\xe2\x80";
    utf8_mask_unprintable(text);
    cr_assert_str_eq(text, "??|?|?|??|?|??");
}

Test(utf8, ordinary_text_stays)
{
    static const char *const texts[] = {
        "\u0645\u06cc\u200c\u062e\u0648\u0627\u0647\u0645\u061b", /* Persian, with a non-joiner */
        "\U0001f469\u200d\U0001f4bb \u2764\ufe0f",                /* emoji, with a joiner */
        "\U0001f3f4\U000e0067\U000e0062\U000e007f",               /* the tags of a flag */
        "\u0e44\u0e17\u200b\u0e22 \u05d0\u05d1",                  /* Thai and Hebrew */
        "1\u00a0000\u202f\u2030 \u2027 \u2070 \U0001202e",        /* neighbours of controls */
    };
    for (size_t i = 0; i < TL_COUNT_OF(texts); i++) {
        const struct utf8_masked masked = utf8_masked_of(texts[i]);
        cr_assert_str_eq(masked.text, texts[i]);
    }
}

Test(utf8, the_file_of_a_fault_is_masked)
{
    struct tl_fault fault;
    tl_fault_set(&fault, "a\x7f\xc2\x9b\u200f", 0, 0, "%s", "\"\u061c\"");
    cr_assert_str_eq(fault.file, "a??????");
    cr_assert_str_eq(fault.reason, "'?"
                                   "?'");
}
