/* Tests the texts of failed assertions, and that a leak fails a test. */

#include <math.h>
#include <signal.h>
#include <stdint.h>
#include <stdio.h>

#include "tests/lib/unit.h"

static bool is_capturing;
static char captured[200];

void __real_criterion_send_assert(struct criterion_assert_stats *stats);
void __wrap_criterion_send_assert(struct criterion_assert_stats *stats);
void __wrap_criterion_send_assert(struct criterion_assert_stats *stats)
{
    if (is_capturing && !stats->passed) {
        snprintf(captured, sizeof captured, "%s", stats->message);
    } else {
        __real_criterion_send_assert(stats);
    }
}

/* Checks the text that an assertion reports. cr_expect_fail() is Criterion's own macro. */
#define EXPECT_TEXT(assertion, text)                                                  \
    do {                                                                              \
        captured[0] = '\0';                                                           \
        is_capturing = true;                                                          \
        assertion;                                                                    \
        is_capturing = false;                                                         \
        if (strcmp(captured, text) != 0) cr_expect_fail("the text is: %s", captured); \
    } while (0)

Test(unit, a_failed_comparison_prints_both_values)
{
    enum { RED, GREEN } color = GREEN;
    struct {
        unsigned bits : 3;
    } field = {5};
    int8_t small = -3;
    uint64_t large = UINT64_MAX;
    bool flag = true;
    const char *pointer = (const char *)0x10;
    EXPECT_TEXT(cr_expect_gt(small, -3), "(small) > (-3) is false for -3 and -3.\n");
    EXPECT_TEXT(cr_expect_leq(large, 4),
                "(large) <= (4) is false for 18446744073709551615 and 4.\n");
    EXPECT_TEXT(cr_expect_eq(color, RED), "(color) == (RED) is false for 1 and 0.\n");
    EXPECT_TEXT(cr_expect_neq(flag, true), "(flag) != (true) is false for 1 and 1.\n");
    EXPECT_TEXT(cr_expect_lt(field.bits, 5), "(field.bits) < (5) is false for 5 and 5.\n");
    EXPECT_TEXT(cr_expect_geq(0, 0.5), "(0) >= (0.5) is false for 0 and 0.5.\n");
    EXPECT_TEXT(cr_expect_geq(NAN, 0), "(NAN) >= (0) is false for nan and 0.\n");
    EXPECT_TEXT(cr_expect_eq(pointer, NULL), "(pointer) == (NULL) is false for 0x10 and (nil).\n");
}

Test(unit, a_failed_comparison_of_strings_prints_both_strings)
{
    const char *a = "one", *b = "two", *none = NULL;
    EXPECT_TEXT(cr_expect_str_eq(a, b), "(a) == (b) is false for \"one\" and \"two\".\n");
    EXPECT_TEXT(cr_expect_str_neq(a, none), "(a) != (none) is false for \"one\" and \"(null)\".\n");
}

Test(unit, the_message_follows_the_expression)
{
    EXPECT_TEXT(cr_expect_eq(7 % 4, 2, "row %d", 9), "(7 % 4) == (2) is false for 3 and 2.\nrow 9");
    EXPECT_TEXT(cr_expect(1 > 2, "why"), "1 > 2 is false.\nwhy");
    EXPECT_TEXT(cr_expect_not(1 < 2), "!(1 < 2) is false.\n");
}

Test(unit, operands_are_evaluated_once_and_the_message_only_after_a_failure)
{
    int a = 0, b = 0;
    EXPECT_TEXT(cr_expect_eq(a++, b++, "%d", a++), "");
    EXPECT_TEXT(cr_expect_lt(a++, b++), "(a++) < (b++) is false for 1 and 1.\n");
    cr_assert(a == 2 && b == 2);
}

Test(unit, a_failed_assertion_ends_the_test)
{
    is_capturing = true;
    cr_assert_eq(1, 2);
    abort();
}

[[gnu::weak]] void __lsan_do_leak_check(void);

Test(unit, a_leak_ends_the_process_with_a_signal, .signal = SIGTRAP)
{
    if (__lsan_do_leak_check == NULL) raise(SIGTRAP); /* This build cannot detect leaks. */
    cr_assert_not_null(freopen("/dev/null", "w", stderr));
    /* A register may still point to the last blocks. */
    for (int i = 0; i < 10; i++) (void)unit_message("lost");
    exit(0);
}
