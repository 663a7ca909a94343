/* Tests of parsing, printing and storing Python-style literals. */

#include <stdlib.h>

#include "literal/literal.h"
#include "tests/lib/unit.h"

/* Converts a Python-style literal to the given output format. Returns a static string, or NULL if
 * the literal is invalid. */
static const char *translate(const char *source, enum literal_form form)
{
    static struct strbuf out;
    struct literal_error error;
    strbuf_cut(&out, 0);
    strbuf_add(&out, bytes_of(""));
    bool is_ok = literal_translate(bytes_of(source), LITERAL_PYTHON, form, &out, NULL, &error);
    return is_ok ? (const char *)out.data : NULL;
}

static void expect_repr(const char *source, const char *repr)
{
    const char *found = translate(source, LITERAL_REPR);
    cr_assert_not_null(found, "%s is refused", source);
    cr_assert_str_eq(found, repr, "%s gives %s, not %s", source, found, repr);
}

static void expect_error(const char *source, size_t at)
{
    struct strbuf out = {};
    struct literal_error error = {};
    cr_assert(
        !literal_translate(bytes_of(source), LITERAL_PYTHON, LITERAL_REPR, &out, NULL, &error),
        "%s is taken", source);
    cr_assert_eq(error.at, at, "%s: at %zu, not %zu", source, error.at, at);
    cr_assert_not_null(error.message);
    cr_assert_eq(out.count, 0);
    strbuf_clear(&out);
}

Test(literal, strings_are_printed_as_python_does)
{
    expect_repr("'a'", "'a'");
    expect_repr("\"a\"", "'a'");
    expect_repr("'''it's \"so\"\n'''", "'it\\'s \"so\"\\n'");
    expect_repr("\"it's\"", "\"it's\"");
    expect_repr("'\\x41\\101\\u00e9\\U0001F600\\q\\0'", "'AA\u00e9\U0001f600\\\\q\\x00'");
}

Test(literal, escapes_of_characters_that_are_not_printable)
{
    expect_repr("'\\x7f\\xa0\\u200b\\ud800\\U000e0001'", "'\\x7f\\xa0\\u200b\\ud800\\U000e0001'");
    expect_repr("r'\\n\\''", "\"\\\\n\\\\'\"");
    expect_repr("b'\\x00\\xff\\n\\\\a\"'", "b'\\x00\\xff\\n\\\\a\"'");
    expect_repr("('a' \"b\" '''c''')", "'abc'");
}

Test(literal, whole_numbers_have_any_length_and_base)
{
    expect_repr("-0", "0");
    expect_repr("000", "0");
    expect_repr("1_000_000", "1000000");
    expect_repr("0x_ffffffffffffffffffffffff", "79228162514264337593543950335");
    expect_repr("0b101", "5");
    expect_repr("-0o17", "-15");
    expect_repr("-123456789012345678901234567890", "-123456789012345678901234567890");
}

Test(literal, floats_have_the_shortest_digits)
{
    expect_repr("0.1", "0.1");
    expect_repr("1e22", "1e+22");
    expect_repr("1e15", "1000000000000000.0");
    expect_repr("1e16", "1e+16");
    expect_repr("5e-324", "5e-324");
    expect_repr("-0.0", "-0.0");
    expect_repr(".0001", "0.0001");
    expect_repr("0.00001", "1e-05");
    expect_repr("123.456e0", "123.456");
    /* Printing a power of two is a special case, because its neighbouring floats are unevenly
     * spaced. */
    expect_repr("7.120236347223045e-307", "7.120236347223045e-307");
    expect_repr("1.7976931348623157e308", "1.7976931348623157e+308");
}

Test(literal, brackets)
{
    expect_repr("[ 1,2 , [ ] ]", "[1, 2, []]");
    expect_repr("(1)", "1");
    expect_repr("( 1 , )", "(1,)");
    expect_repr("(1,2)", "(1, 2)");
    expect_repr("()", "()");
    expect_repr("((1,),)", "((1,),)");
    expect_repr("{'b':1,'a':{'c':None}}", "{'b': 1, 'a': {'c': None}}");
    expect_repr("set()", "set()");
    expect_repr("{10, 9, 2}", "{2, 9, 10}");
}

Test(literal, what_is_equal_is_in_a_dictionary_once)
{
    expect_repr("{1: 'a', 2: 'b', 1.0: 'c', True: 'd'}", "{1: 'd', 2: 'b'}");
    expect_repr("{0.0, -0.0, 0, False}", "{0.0}");
    expect_repr("{(1, 'a'): 1, (1.0, 'a'): 2}", "{(1, 'a'): 2}");
    expect_repr("{1e22: 1, 10000000000000000000000: 2, 10000000000000000000001: 3}",
                "{1e+22: 2, 10000000000000000000001: 3}");
    expect_repr("{'1', b'1', 1}", "{1, '1', b'1'}");
}

Test(literal, errors_point_at_their_place)
{
    expect_error("foo", 0);
    expect_error("", 0);
    expect_error("[1, 2", 0);
    expect_error("[1 2]", 3);
    expect_error("[1, 'a]", 4);
    expect_error("{1: 2, 3}", 8);
    expect_error("{[1]: 2}", 1);
    expect_error("007", 0);
    expect_error("1__0", 1);
    expect_error("2j", 1);
    expect_error("1e999", 0);
    expect_error("'\\N{DASH}'", 1);
    expect_error("'\\x4'", 1);
    expect_error("'\\U00110000'", 1);
    expect_error("b'\u00e9'", 2);
    expect_error("'\xff'", 1);
    expect_error("f'a'", 0);
    expect_error("-True", 0);
    expect_error("1 2", 2);
}

Test(literal, depth_is_bounded)
{
    char source[2 * LITERAL_DEPTH_MAX + 3] = "";
    memset(source, '[', LITERAL_DEPTH_MAX);
    memset(source + LITERAL_DEPTH_MAX, ']', LITERAL_DEPTH_MAX);
    cr_assert_str_eq(translate(source, LITERAL_REPR), source);
    memset(source, '[', LITERAL_DEPTH_MAX + 1);
    memset(source + LITERAL_DEPTH_MAX + 1, ']', LITERAL_DEPTH_MAX + 1);
    expect_error(source, LITERAL_DEPTH_MAX);
}

/* Every substring of a sample literal must be parsed or refused without a memory error. */
Test(literal, pieces_of_literals_do_no_harm)
{
    static const char source[] = "{'a\\u00e9': [0x1f, (1.5e3, b'\\x41'), {1, 2}], -1: '''\\N'''}";
    for (size_t first = 0; first < sizeof source; first++) {
        for (size_t end = first; end < sizeof source; end++) {
            struct strbuf out = {};
            struct literal_error error = {};
            /* Allocate the exact size, so that sanitizers detect reads past the end. */
            char *piece = malloc(end - first + 1);
            memcpy(piece, source + first, end - first);
            struct bytes bytes = bytes_make(piece, end - first);
            (void)literal_translate(bytes, LITERAL_PYTHON, LITERAL_REPR, &out, NULL, &error);
            cr_assert_leq(error.at, end - first);
            strbuf_clear(&out);
            free(piece);
        }
    }
}

static void expect_key(const char *literal, struct bytes key)
{
    struct strbuf out = {};
    literal_to_key(bytes_of(literal), &out);
    cr_assert(bytes_equal(strbuf_bytes(&out), key), "%s: %s", literal, (char *)out.data);
    strbuf_cut(&out, 0);
    literal_of_key(key, &out);
    cr_assert_str_eq((char *)out.data, literal);
    strbuf_clear(&out);
}

Test(literal, keys)
{
    expect_key("'stone'", bytes_of("stone"));
    expect_key("'\\x00'", bytes_make("", 1));
    expect_key("1", bytes_of("\xff"
                             "1"));
    expect_key("'1'", bytes_of("1"));
    expect_key("''", bytes_of("\xff"
                              "''"));
    expect_key("'\\ud800'", bytes_of("\xff"
                                     "'\\ud800'"));
    expect_key("[1, '\\u200b']", bytes_of("\xff"
                                          "[1, '\u200b']"));
}

static void expect_value(const char *literal, const char *value, const char *content_type)
{
    struct strbuf out = {};
    cr_assert_str_eq(literal_to_value(bytes_of(literal), &out), content_type);
    strbuf_add(&out, bytes_of(""));
    cr_assert_str_eq((char *)out.data, value);
    struct strbuf back = {};
    literal_of_value(strbuf_bytes(&out), content_type, &back);
    cr_assert_str_eq((char *)back.data, literal);
    strbuf_clear(&back);
    strbuf_clear(&out);
}

Test(literal, values)
{
    expect_value("'a b'", "a b", "text/plain; charset=utf-8");
    expect_value("''", "", "text/plain; charset=utf-8");
    expect_value("1", "1", "application/json");
    expect_value("[True, None, 1e+22, '\"\\x00']", "[true, null, 1e+22, \"\\\"\\u0000\"]",
                 "application/json");
    expect_value("{'a': 1}", "{\"a\": 1}", "application/json");
    expect_value("{1: 'a'}", "{1: 'a'}", "text/x-python-literal");
    expect_value("['a', (1, 2)]", "['a', (1, 2)]", "text/x-python-literal");
    expect_value("b'a'", "b'a'", "text/x-python-literal");
    expect_value("['\\ud800']", "['\\ud800']", "text/x-python-literal");
}

static void expect_literal(const char *value, const char *content_type, const char *literal)
{
    struct strbuf out = {};
    literal_of_value(bytes_of(value), content_type, &out);
    cr_assert_str_eq((char *)out.data, literal);
    strbuf_clear(&out);
}

Test(literal, values_of_other_clients)
{
    expect_literal("granite", "application/octet-stream", "'granite'");
    expect_literal("\xff\x01", "application/octet-stream", "b'\\xff\\x01'");
    expect_literal(" {\"a\\/\": \"\\ud83d\\ude00\"}\n", "Application/JSON; charset=utf-8",
                   "{'a/': '\U0001f600'}");
    expect_literal("1e999", "application/json", "'1e999'");
    expect_literal("[1", "text/x-python-literal", "'[1'");
    expect_literal("[1]", "application/jsonp", "'[1]'");
}

/* Asserts that an argument typed in the interactive client parses as `literal` and ends at offset
 * `end`. If `literal` is NULL, expects an error at that offset. */
static void expect_argument(const char *source, const char *literal, size_t end)
{
    struct strbuf out = {};
    struct literal_error error;
    size_t count;
    bool is_ok = literal_read_argument(bytes_of(source), &out, &count, &error);
    cr_assert_eq(is_ok, literal != NULL, "%s", source);
    cr_assert_eq(is_ok ? count : error.at, end, "%s", source);
    cr_assert(bytes_equal(strbuf_bytes(&out), bytes_of(is_ok ? literal : "")), "%s", source);
    strbuf_clear(&out);
}

Test(literal, a_bare_word_is_a_string)
{
    expect_argument("foo bar", "'foo'", 3);
    expect_argument("/a/{b}\\é", "'/a/{b}\\\\é'", 9);
    expect_argument("10.0.0.1:80", "'10.0.0.1:80'", 11);
    expect_argument("{user7}/x 1", "'{user7}/x'", 9);
    expect_argument("{7}/x", "'{7}/x'", 5);
    expect_argument("007", "'007'", 3);
    expect_argument("-V", "'-V'", 2);
    expect_argument("True-ish", "'True-ish'", 8);
}

Test(literal, a_word_that_is_a_literal_stays_one)
{
    expect_argument("1 2", "1", 1);
    expect_argument("-0x10", "-16", 5);
    expect_argument("None", "None", 4);
    expect_argument("set()", "set()", 5);
    expect_argument("b'a b' c", "b'a b'", 6);
}

Test(literal, a_broken_literal_is_no_bare_word)
{
    expect_argument("[1, oops]", NULL, 4);
    expect_argument("{a}", NULL, 1);
    expect_argument("(1)x", NULL, 3);
    expect_argument("'a'b", NULL, 3);
    expect_argument("f'a'", NULL, 0);
    expect_argument("it's", NULL, 0);
    expect_argument("a\xff", NULL, 0);
}

Test(literal, arguments_may_have_the_names_of_json)
{
    expect_argument("true", "True", 4);
    expect_argument("{\"a\": [false, null, None]}", "{'a': [False, None, None]}", 26);
    /* JSON's true, false and null are accepted in interactive commands, but not in ordinary
     * Python-style literals. */
    expect_error("true", 0);
}
