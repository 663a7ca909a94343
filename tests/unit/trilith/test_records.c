/* Tests of the three formats of a verb's rows. */

#include <criterion/redirect.h>

#include "common/records.h"
#include "tests/lib/unit.h"

TestSuite(records, .init = cr_redirect_stdout);

static const struct column columns[] = {{"KEY", "key", .is_raw = true},
                                        {"TTL", "ttl", .absent = "none"},
                                        {"VALUE", "value", .is_raw = true},
                                        {}};

static json_t *row_of(const char *key, const char *value)
{
    json_t *row = json_object();
    cli_encode(row, "key", "key_encoding", key, strlen(key));
    cli_encode(row, "value", "encoding", value, strlen(value));
    return row;
}

static void print_rows(enum cli_format format)
{
    struct records records = records_begin(format, columns);
    json_t *expiring = row_of("a", "x\n\033[2J");
    cli_json_put_number(expiring, "ttl", 7);
    cr_assert(records_add(&records, expiring));
    cr_assert(records_add(&records, row_of("b\\", "\xff")));
    cr_assert_eq(records_end(&records, TRILITH_OK), TRILITH_OK);
}

Test(records, a_table_masks_text_and_shows_the_size_of_other_bytes)
{
    print_rows(CLI_FORMAT_TABLE);
    cr_assert_stdout_eq_str("KEY  TTL   VALUE\n"
                            "a    7     x..[2J\n"
                            "b\\   none  (1 bytes)\n");
}

Test(records, json_has_one_exact_object_on_each_line)
{
    print_rows(CLI_FORMAT_JSON);
    cr_assert_stdout_eq_str("{\"key\":\"a\",\"value\":\"x\\n\\u001B[2J\",\"ttl\":7}\n"
                            "{\"key\":\"b\\\\\",\"value\":\"/w==\",\"encoding\":\"base64\"}\n");
}

Test(records, raw_lines_escape_values_but_not_keys)
{
    print_rows(CLI_FORMAT_RAW);
    cr_assert_stdout_eq_str("a\tx\\n\033[2J\nb\\\t\xff\n");
}

Test(records, a_key_that_would_split_a_raw_line_is_refused)
{
    cr_redirect_stderr();
    cr_assert_eq(records_print_one(CLI_FORMAT_RAW, columns, row_of("a\nb", "v")), TRILITH_ERROR);
    cr_assert_stdout_eq_str("");
}

Test(records, a_failure_before_the_first_row_prints_no_head)
{
    struct records records = records_begin(CLI_FORMAT_TABLE, columns);
    cr_assert_eq(records_end(&records, TRILITH_UNAVAILABLE), TRILITH_UNAVAILABLE);
    cr_assert_stdout_eq_str("");
}
