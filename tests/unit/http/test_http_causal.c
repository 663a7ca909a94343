/* Tests of how /key-value-store and /kvs represent times and values. */

#include "src/http/compat/causal.h"
#include "tests/lib/unit.h"

static uint64_t time_of(const char *text)
{
    uint64_t time_us;
    cr_assert(causal_parse_time(bytes_of(text), &time_us), "%s", text);
    return time_us;
}

Test(http_causal, times_are_digits)
{
    cr_assert_eq(time_of(""), 0);
    cr_assert_eq(time_of("0"), 0);
    cr_assert_eq(time_of("1792345678901234"), 1792345678901234u);
    cr_assert_eq(time_of("18446744073709551615"), UINT64_MAX);
    const char *const wrong[] = {"a", " 1", "1 ", "-1", "+1", "1.5", "18446744073709551616", "0x1"};
    for (size_t i = 0; i < TL_COUNT_OF(wrong); i++) {
        uint64_t time_us;
        cr_assert_not(causal_parse_time(bytes_of(wrong[i]), &time_us), "%s", wrong[i]);
    }
}

/* Checks how a stored value is rendered as JSON and as text. NULL means that the value has no such
 * rendering. */
static void expect_value(const char *content_type, struct bytes value, const char *as_json,
                         const char *as_text)
{
    const struct row_view row = {.content_type = bytes_of(content_type), .value = value};
    h2o_mem_pool_t pool;
    h2o_mem_init_pool(&pool);
    for (int is_text = 0; is_text <= 1; is_text++) {
        const char *expected = is_text ? as_text : as_json;
        struct text text = text_make(&pool, 16);
        bool is_there = is_text ? causal_add_value_text(&text, NULL, &row)
                                : causal_add_value(&text, NULL, &row);
        cr_assert_eq(is_there, expected != NULL);
        cr_assert_eq(text.count, expected != NULL ? strlen(expected) : 0);
        cr_assert_eq(memcmp(text.data, expected != NULL ? expected : "", text.count), 0, "%.*s",
                     (int)text.count, text.data);
    }
    h2o_mem_clear_pool(&pool);
}

Test(http_causal, values_of_other_families)
{
    expect_value("application/json", bytes_of("{\"a\": [1]}"), "{\"a\": [1]}",
                 "\"{\\\"a\\\": [1]}\"");
    expect_value("application/json; charset=utf-8", bytes_of("\"a\""), "\"a\"", "\"\\\"a\\\"\"");
    expect_value("text/plain", bytes_of("a \"b\""), "\"a \\\"b\\\"\"", "\"a \\\"b\\\"\"");
    expect_value("", bytes_of(""), "\"\"", "\"\"");
    expect_value("", bytes_of("\xff\xfe"), NULL, NULL);
}
