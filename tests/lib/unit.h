/* unit.h - Criterion, with assertions that print the values that they compare.
 *
 * Role:       Unit tests include this header instead of Criterion's, and link $(UNIT_LIBS). The
 *             assertions keep Criterion's names and meanings. Each operand is evaluated once, and
 *             the optional printf() message only after a failure. Criterion is not told about
 *             assertions that pass, which makes them cheaper to compile and to execute.
 * Thread:     any, but cr_assert can only end a test from the test's own thread.
 */

#ifndef TL_UNIT_H
#define TL_UNIT_H

#include <criterion/criterion.h>

/* C11 requires an argument for "...". These pragmas let a test omit the message. */
#pragma GCC system_header
#ifdef __clang__
#pragma clang diagnostic ignored "-Wgnu-zero-variadic-macro-arguments"
#pragma clang diagnostic ignored "-Wc23-extensions"
#endif

/* Selects the size of a costly test. The build without sanitizers checks the logic at the full
 * size. A sanitizer is several times slower, and needs fewer repetitions of the same code. */
#ifdef TL_SMALL_MAPS
#define UNIT_SIZE(full, sanitized) (sanitized)
#else
#define UNIT_SIZE(full, sanitized) (full)
#endif

/* Returns a formatted text, which the caller owns. */
[[gnu::format(printf, 1, 2)]] char *unit_message(const char *format, ...);

/* Reports a failed assertion to Criterion, and frees the message. Unless value_format is NULL, it
 * is the format of the two operands that follow. */
void unit_fail(const char *file, unsigned line, const char *expression, char *message,
               const char *value_format, ...);

/* The message begins with a line break, because compilers warn about an empty format. */
#define UNIT_CHECK(then, condition, text, ...)                                         \
    do {                                                                               \
        if (!(condition)) {                                                            \
            unit_fail(__FILE__, __LINE__, text, unit_message("\n" __VA_ARGS__), NULL); \
            then;                                                                      \
        }                                                                              \
    } while (0)

#define UNIT_FORMAT(value)                   \
    _Generic(value,                          \
        int: "%d and %d",                    \
        unsigned: "%u and %u",               \
        long: "%ld and %ld",                 \
        unsigned long: "%lu and %lu",        \
        long long: "%lld and %lld",          \
        unsigned long long: "%llu and %llu", \
        float: "%.9g and %.9g",              \
        double: "%.17g and %.17g",           \
        long double: "%.21Lg and %.21Lg",    \
        default: "%p and %p")

/* The conditional operator yields the type to which a comparison converts both operands. */
#define UNIT_COMPARE(then, a, op, b, a_text, b_text, ...)                                      \
    do {                                                                                       \
        typeof(1 ? (a) : (b)) unit_a_ = (a), unit_b_ = (b);                                    \
        if (!(unit_a_ op unit_b_)) {                                                           \
            unit_fail(__FILE__, __LINE__, "(" a_text ") " #op " (" b_text ")",                 \
                      unit_message("\n" __VA_ARGS__), UNIT_FORMAT(unit_a_), unit_a_, unit_b_); \
            then;                                                                              \
        }                                                                                      \
    } while (0)

/* A null pointer fails every comparison of strings. */
#define UNIT_STRINGS(then, a, op, b, a_text, b_text, ...)                                     \
    do {                                                                                      \
        const char *unit_a_ = (a), *unit_b_ = (b);                                            \
        if (unit_a_ == NULL || unit_b_ == NULL || !(strcmp(unit_a_, unit_b_) op 0)) {         \
            unit_fail(__FILE__, __LINE__, "(" a_text ") " #op " (" b_text ")",                \
                      unit_message("\n" __VA_ARGS__), "\"%s\" and \"%s\"", unit_a_, unit_b_); \
            then;                                                                             \
        }                                                                                     \
    } while (0)

#define UNIT_ABORT criterion_abort_test()
#define UNIT_CONTINUE criterion_continue_test()

#undef cr_assert
#undef cr_assert_not
#undef cr_assert_null
#undef cr_assert_not_null
#undef cr_assert_eq
#undef cr_assert_neq
#undef cr_assert_lt
#undef cr_assert_leq
#undef cr_assert_gt
#undef cr_assert_geq
#undef cr_assert_str_eq
#undef cr_assert_str_neq
#define cr_assert(a, ...) UNIT_CHECK(UNIT_ABORT, a, #a, __VA_ARGS__)
#define cr_assert_not(a, ...) UNIT_CHECK(UNIT_ABORT, !(a), "!(" #a ")", __VA_ARGS__)
#define cr_assert_null(a, ...) UNIT_CHECK(UNIT_ABORT, (a) == NULL, #a " == NULL", __VA_ARGS__)
#define cr_assert_not_null(a, ...) UNIT_CHECK(UNIT_ABORT, (a) != NULL, #a " != NULL", __VA_ARGS__)
#define cr_assert_eq(a, b, ...) UNIT_COMPARE(UNIT_ABORT, a, ==, b, #a, #b, __VA_ARGS__)
#define cr_assert_neq(a, b, ...) UNIT_COMPARE(UNIT_ABORT, a, !=, b, #a, #b, __VA_ARGS__)
#define cr_assert_lt(a, b, ...) UNIT_COMPARE(UNIT_ABORT, a, <, b, #a, #b, __VA_ARGS__)
#define cr_assert_leq(a, b, ...) UNIT_COMPARE(UNIT_ABORT, a, <=, b, #a, #b, __VA_ARGS__)
#define cr_assert_gt(a, b, ...) UNIT_COMPARE(UNIT_ABORT, a, >, b, #a, #b, __VA_ARGS__)
#define cr_assert_geq(a, b, ...) UNIT_COMPARE(UNIT_ABORT, a, >=, b, #a, #b, __VA_ARGS__)
#define cr_assert_str_eq(a, b, ...) UNIT_STRINGS(UNIT_ABORT, a, ==, b, #a, #b, __VA_ARGS__)
#define cr_assert_str_neq(a, b, ...) UNIT_STRINGS(UNIT_ABORT, a, !=, b, #a, #b, __VA_ARGS__)

#undef cr_expect
#undef cr_expect_not
#undef cr_expect_null
#undef cr_expect_not_null
#undef cr_expect_eq
#undef cr_expect_neq
#undef cr_expect_lt
#undef cr_expect_leq
#undef cr_expect_gt
#undef cr_expect_geq
#undef cr_expect_str_eq
#undef cr_expect_str_neq
#define cr_expect(a, ...) UNIT_CHECK(UNIT_CONTINUE, a, #a, __VA_ARGS__)
#define cr_expect_not(a, ...) UNIT_CHECK(UNIT_CONTINUE, !(a), "!(" #a ")", __VA_ARGS__)
#define cr_expect_null(a, ...) UNIT_CHECK(UNIT_CONTINUE, (a) == NULL, #a " == NULL", __VA_ARGS__)
#define cr_expect_not_null(a, ...) \
    UNIT_CHECK(UNIT_CONTINUE, (a) != NULL, #a " != NULL", __VA_ARGS__)
#define cr_expect_eq(a, b, ...) UNIT_COMPARE(UNIT_CONTINUE, a, ==, b, #a, #b, __VA_ARGS__)
#define cr_expect_neq(a, b, ...) UNIT_COMPARE(UNIT_CONTINUE, a, !=, b, #a, #b, __VA_ARGS__)
#define cr_expect_lt(a, b, ...) UNIT_COMPARE(UNIT_CONTINUE, a, <, b, #a, #b, __VA_ARGS__)
#define cr_expect_leq(a, b, ...) UNIT_COMPARE(UNIT_CONTINUE, a, <=, b, #a, #b, __VA_ARGS__)
#define cr_expect_gt(a, b, ...) UNIT_COMPARE(UNIT_CONTINUE, a, >, b, #a, #b, __VA_ARGS__)
#define cr_expect_geq(a, b, ...) UNIT_COMPARE(UNIT_CONTINUE, a, >=, b, #a, #b, __VA_ARGS__)
#define cr_expect_str_eq(a, b, ...) UNIT_STRINGS(UNIT_CONTINUE, a, ==, b, #a, #b, __VA_ARGS__)
#define cr_expect_str_neq(a, b, ...) UNIT_STRINGS(UNIT_CONTINUE, a, !=, b, #a, #b, __VA_ARGS__)

#endif
