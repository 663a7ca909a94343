/* Tests of the formatting of sizes. */

#include "tests/lib/unit.h"
#include "trilith/base/assert.h"
#include "trilith/base/size.h"

Test(size, the_unit_suits_the_size)
{
    static const struct {
        uint64_t bytes;
        const char *text;
    } cases[] = {{0, "0 bytes"},
                 {1, "1 byte"},
                 {1023, "1023 bytes"},
                 {1024, "1.0 KiB"},
                 {1536, "1.5 KiB"},
                 {1048575, "1.0 MiB"},
                 {UINT64_C(20) << 30, "20.0 GiB"},
                 {UINT64_MAX, "16.0 EiB"}};
    for (size_t i = 0; i < TL_COUNT_OF(cases); i++) {
        const struct size_text size = size_text_of(cases[i].bytes);
        cr_assert_str_eq(size.text, cases[i].text);
    }
}
