/* Tests of parsing exported rows and turning them into import transactions. */

#include <stdio.h>
#include <stdlib.h>

#include "import/import_row.h"
#include "tests/lib/unit.h"

static enum import_kind parse(const char *line, size_t line_bytes, struct import_row *out_row)
{
    struct import_end end;
    char reason[IMPORT_REASON_BYTES] = "";
    enum import_kind kind = import_row_parse(line, line_bytes, out_row, &end, reason);
    cr_assert_eq(kind == IMPORT_DAMAGED || kind == IMPORT_TOO_LARGE, reason[0] != '\0',
                 "%.200s: %s", line, reason);
    return kind;
}

static struct import_row row_of(const char *line)
{
    struct import_row row;
    cr_assert_eq(parse(line, strlen(line), &row), IMPORT_ROW, "%s", line);
    return row;
}

static void expect_bytes(const struct cli_bytes *found, const char *expected, size_t count)
{
    cr_assert_eq(found->count, count);
    cr_assert_arr_eq(found->data, expected, count);
}

Test(import_row, text_and_bytes_are_what_they_were)
{
    struct import_row row = row_of("{\"key\":\"stone\",\"value\":\"gr\\u0000\\n\\u00e9\","
                                   "\"content_type\":\"text/plain\"}");
    expect_bytes(&row.key, "stone", 5);
    expect_bytes(&row.value, "gr\0\n\xc3\xa9", 6);
    cr_assert_str_eq(row.content_type, "text/plain");
    import_row_clear(&row);
    row = row_of("{\"key\":\"/w==\",\"key_encoding\":\"base64\",\"value\":\"AP8A\","
                 "\"encoding\":\"base64\"}");
    expect_bytes(&row.key, "\xff", 1);
    expect_bytes(&row.value, "\0\xff\0", 3);
    cr_assert_null(row.content_type);
    import_row_clear(&row);
    row = row_of(
        " { \"encoding\" : \"base64\", \"value\": \"\\/w==\", \"key\": \"\\ud83e\\uddf1\" }\r");
    expect_bytes(&row.key, "\xf0\x9f\xa7\xb1", 4);
    expect_bytes(&row.value, "\xff", 1);
    import_row_clear(&row);
    row = row_of("{\"key\":\"keys\",\"encoding\":\"utf-8\",\"value\":\"\"}");
    expect_bytes(&row.key, "keys", 4);
    cr_assert_eq(row.value.count, 0);
    import_row_clear(&row);
}

Test(import_row, what_is_no_row_is_refused)
{
    static const char *const lines[] = {
        "",
        "x",
        "null",
        "[]",
        "{}",
        "{\"key\":\"a\"}",
        "{\"value\":\"a\"}",
        "{\"key\":\"\",\"value\":\"a\"}",
        "{\"key\":1,\"value\":\"a\"}",
        "{\"key\":\"a\",\"value\":1234,\"encoding\":\"base64\"}",
        "{\"key\":\"a\",\"value\":\"b\"",
        "{\"key\":\"a\",\"value\":\"b\"}{}",
        "{\"key\":\"a\",\"key\":\"a\",\"value\":\"b\"}",
        "{\"key\":\"a\",\"value\":\"b\",\"version\":1}",
        "{\"key\":\"a\",\"value\":\"\xff\"}",
        "{\"key\":\"a\",\"value\":\"b\",\"encoding\":\"base32\"}",
        "{\"key\":\"a\",\"value\":\"b\",\"encoding\":\"base64\"}",
        "{\"key\":\"a\",\"value\":\"YQ=\",\"encoding\":\"base64\"}",
        "{\"key\":\"a\",\"value\":\"Y===\",\"encoding\":\"base64\"}",
        "{\"key\":\"a\",\"value\":\"Y Q=\",\"encoding\":\"base64\"}",
        "{\"key\":\"a\",\"value\":\"YQ==YQ==\",\"encoding\":\"base64\"}",
        "{\"key\":\"===\",\"key_encoding\":\"base64\",\"value\":\"b\"}",
        "{\"key\":\"a\",\"value\":\"\\ud83e\"}",
        "{\"key\":\"a\",\"value\":\"b\",\"encoding\":null}",
        "{\"key\":\"a\",\"value\":\"b\",\"content_type\":1}",
        /* A content type must be valid as an HTTP header value. */
        "{\"key\":\"a\",\"value\":\"b\",\"content_type\":\"\"}",
        "{\"key\":\"a\",\"value\":\"b\",\"content_type\":\"a/b\\r\\nIf-Match: *\"}",
        "{\"key\":\"a\",\"value\":\"b\",\"content_type\":\"a/b\\u0000\"}",
    };
    for (size_t i = 0; i < sizeof lines / sizeof lines[0]; i++) {
        struct import_row row;
        cr_assert_eq(parse(lines[i], strlen(lines[i]), &row), IMPORT_DAMAGED, "%s", lines[i]);
        cr_assert_null(row.key.data);
    }
}

Test(import_row, deep_nesting_is_refused)
{
    enum { DEPTH = 1000000 };
    char *line = malloc(DEPTH);
    struct import_row row;
    memset(line, '[', DEPTH);
    cr_assert_eq(parse(line, DEPTH, &row), IMPORT_DAMAGED);
    free(line);
}

Test(import_row, the_last_line_counts_the_keys)
{
    static const struct {
        const char *line;
        enum import_kind kind;
        uint64_t keys_count;
        uint32_t missing_count;
    } cases[] = {
        {"{\"keys\":0}", IMPORT_END, 0, 0},
        {"{\"keys\":12,\"missing_tablets\":[3,4]}", IMPORT_END, 12, 2},
        {"{\"keys\":-1}", IMPORT_DAMAGED, 0, 0},
        {"{\"keys\":1.0}", IMPORT_DAMAGED, 0, 0},
        {"{\"keys\":99999999999999999999}", IMPORT_DAMAGED, 0, 0},
        {"{\"keys\":1,\"missing_tablets\":2}", IMPORT_DAMAGED, 0, 0},
        {"{\"keys\":1,\"key\":\"a\"}", IMPORT_DAMAGED, 0, 0},
    };
    for (size_t i = 0; i < sizeof cases / sizeof cases[0]; i++) {
        struct import_row row;
        struct import_end end;
        char reason[IMPORT_REASON_BYTES];
        const char *line = cases[i].line;
        cr_assert_eq(import_row_parse(line, strlen(line), &row, &end, reason), cases[i].kind, "%s",
                     line);
        if (cases[i].kind != IMPORT_END) continue;
        cr_assert_eq(end.keys_count, cases[i].keys_count);
        cr_assert_eq(end.missing_count, cases[i].missing_count);
    }
}

Test(import_row, without_a_content_type_it_is_bytes)
{
    struct import_row row = row_of("{\"key\":\"a\",\"value\":\"b\"}");
    cr_assert(import_row_is_equal(&row, (const uint8_t *)"b", 1, NULL));
    cr_assert(import_row_is_equal(&row, (const uint8_t *)"b", 1, ""));
    cr_assert(import_row_is_equal(&row, (const uint8_t *)"b", 1, "application/octet-stream"));
    cr_assert_not(import_row_is_equal(&row, (const uint8_t *)"b", 1, "text/plain"));
    cr_assert_not(import_row_is_equal(&row, (const uint8_t *)"c", 1, NULL));
    cr_assert_not(import_row_is_equal(&row, (const uint8_t *)"bb", 2, NULL));
    import_row_clear(&row);
}

Test(import_row, a_result_has_the_current_value)
{
    struct import_row row;
    cr_assert(import_row_of_result(bytes_of("{\"key\":\"a\",\"exists\":true,\"value\":\"/w==\","
                                            "\"encoding\":\"base64\",\"new\":{\"revision\":1},"
                                            "\"content_type\":\"a/b\",\"revision\":7}"),
                                   &row));
    expect_bytes(&row.value, "\xff", 1);
    cr_assert_str_eq(row.content_type, "a/b");
    cr_assert_eq(row.revision, 7);
    import_row_clear(&row);
    cr_assert_not(import_row_of_result(bytes_of("{\"key\":\"a\",\"exists\":false}"), &row));
}

Test(import_row, a_transaction_writes_what_is_not_settled)
{
    struct import_row rows[] = {
        row_of("{\"key\":\"a\",\"value\":\"1\",\"content_type\":\"text/plain\"}"),
        row_of("{\"key\":\"b\",\"value\":\"2\"}"),
        row_of("{\"key\":\"/w==\",\"key_encoding\":\"base64\",\"value\":\"\\u0000\"}"),
    };
    rows[1].is_settled = true;
    rows[2].revision = 7;
    char *json = import_row_make_txn(rows, 3, false);
    cr_assert_str_eq(json, "{\"if\":[{\"key\":\"a\",\"revision\":0},"
                           "{\"key\":\"/w==\",\"key_encoding\":\"base64\",\"revision\":7}],"
                           "\"then\":[{\"key\":\"a\",\"op\":\"put\",\"value\":\"1\","
                           "\"content_type\":\"text/plain\"},"
                           "{\"key\":\"/w==\",\"key_encoding\":\"base64\",\"op\":\"put\","
                           "\"value\":\"\\u0000\"}],"
                           "\"else\":[{\"key\":\"a\",\"op\":\"get\"},"
                           "{\"key\":\"/w==\",\"key_encoding\":\"base64\",\"op\":\"get\"}]}");
    cr_assert_leq(strlen(json), rows[0].json_bytes + rows[1].json_bytes + rows[2].json_bytes);
    for (size_t i = 0; i < 3; i++) import_row_clear(&rows[i]);
    free(json);
}

Test(import_row, a_prefix_is_put_before_the_key)
{
    char reason[IMPORT_REASON_BYTES];
    struct import_row row = row_of("{\"key\":\"/w==\",\"key_encoding\":\"base64\",\"value\":\"\"}");
    cr_assert(import_row_add_prefix(&row, bytes_of("a/"), reason));
    expect_bytes(&row.key, "a/\xff", 3);
    import_row_clear(&row);

    char prefix[4094];
    memset(prefix, '"', sizeof prefix);
    row = row_of("{\"key\":\"ab\",\"value\":\"\"}");
    cr_assert(import_row_add_prefix(&row, bytes_make(prefix, sizeof prefix), reason));
    char *json = import_row_make_txn(&row, 1, false);
    cr_assert_leq(strlen(json), row.json_bytes);
    cr_assert_lt(row.json_bytes, 3 * sizeof prefix * 3 / 2, "base64 replaces the many escapes");
    free(json);
    cr_assert_not(import_row_add_prefix(&row, bytes_of("a"), reason));
    cr_assert_null(row.key.data);
}

Test(import_row, only_what_kvs_stores_is_sent_there)
{
#define KVS_TYPE ",\"content_type\":\"text/plain; charset=utf-8\"}"
    static const char *const others[] = {
        "{\"key\":\"a\",\"value\":\"b\"}",
        "{\"key\":\"a\",\"value\":\"b\",\"content_type\":\"text/plain\"}",
        "{\"key\":\"a/b\",\"value\":\"b\"" KVS_TYPE,
        "{\"key\":\"a\\u0000\",\"value\":\"b\"" KVS_TYPE,
        "{\"key\":\"a\",\"value\":\"/w==\",\"encoding\":\"base64\"" KVS_TYPE,
    };
    for (size_t i = 0; i < TL_COUNT_OF(others); i++) {
        struct import_row row = row_of(others[i]);
        cr_assert_not(import_row_fits_kvs(&row), "%s", others[i]);
        import_row_clear(&row);
    }
    struct import_row row = row_of("{\"key\":\"a_1\",\"value\":\"b+&%\\u0000\\u00e9\"" KVS_TYPE);
    struct strbuf form = {};
    cr_assert(import_row_fits_kvs(&row));
    import_row_make_form(&row, &form);
    cr_assert_str_eq((const char *)form.data, "key=a_1&value=b%2B%26%25%00%C3%A9");
    import_row_clear(&row);
    strbuf_clear(&form);
}

Test(import_row, a_ttl_is_checked_and_passed_on)
{
    struct import_row row = row_of("{\"key\":\"a\",\"value\":\"b\",\"ttl\":30}");
    cr_assert_eq(row.ttl_s, 30);
    char *json = import_row_make_txn(&row, 1, false);
    cr_assert_not_null(strstr(json, "\"value\":\"b\",\"ttl\":30}"));
    free(json);
    import_row_clear(&row);
    static const char *const wrong[] = {"0", "-1", "1.5", "1000000001", "\"30\"", "null"};
    for (size_t i = 0; i < sizeof wrong / sizeof wrong[0]; i++) {
        char line[80];
        int count =
            snprintf(line, sizeof line, "{\"key\":\"a\",\"value\":\"b\",\"ttl\":%s}", wrong[i]);
        cr_assert_eq(parse(line, (size_t)count, &row), IMPORT_DAMAGED, "%s", line);
    }
}
