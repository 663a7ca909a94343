/* Tests that the JSON writer places commas and quotes, wherever its text grows or is refused. */

#include "src/http/syntax/syntax.h"
#include "tests/lib/unit.h"

static h2o_mem_pool_t pool;

static void init_pool(void)
{
    h2o_mem_init_pool(&pool);
}

static void clear_pool(void)
{
    h2o_mem_clear_pool(&pool);
}

TestSuite(http_json_writer, .init = init_pool, .fini = clear_pool);

static void assert_text(const struct text *text, const char *expected)
{
    cr_assert(text_is(text_bytes(text), expected), "%.*s", (int)text->count, text->data);
}

static const char sample[] =
    "{\"u\":18446744073709551615,\"i\":-9223372036854775808,\"id\":\"7\",\"yes\":true,"
    "\"s\":\"a\\\"\\\\\\u000a\",\"plain\":\"\\\"\",\"b\":\"/wA=\",\"empty\":{},"
    "\"list\":[[],{\"n\":null},0,false,\"\",[1, 2],\"x1\"],\"last\":[]}";

static void write_sample(struct text *text)
{
    json_begin_document(text);
    json_write_u64(text, "u", UINT64_MAX);
    json_write_i64(text, "i", INT64_MIN);
    json_write_u64_string(text, "id", 7);
    json_write_bool(text, "yes", true);
    json_write_string(text, "s", bytes_of("a\"\\\n"));
    json_write_plain(text, "plain", "\\\"");
    json_write_base64(text, "b", bytes_make("\xff", 2));
    json_begin_object(text, "empty");
    json_end_object(text);

    json_begin_array(text, "list");
    json_begin_array(text, NULL);
    json_end_array(text);
    json_begin_object(text, NULL);
    json_write_null(text, "n");
    json_end_object(text);
    json_write_u64(text, NULL, 0);
    json_write_bool(text, NULL, false);
    json_write_string(text, NULL, (struct bytes){});
    json_write_encoded(text, NULL, bytes_of("[1, 2]"));
    json_begin_string(text, NULL);
    text_add_string(text, "x");
    text_add_u64(text, 1);
    json_end_string(text);
    json_end_array(text);

    json_begin_array(text, "last");
    json_end_array(text);
    json_end_object(text);
}

Test(http_json_writer, a_document_is_the_same_wherever_its_text_grows)
{
    cr_assert(json_is_valid(bytes_of(sample)));
    for (size_t capacity = 1; capacity <= strlen(sample); capacity++) {
        struct text text = text_make(&pool, capacity);
        write_sample(&text);
        assert_text(&text, sample);
    }
}

Test(http_json_writer, a_document_that_fits_exactly_allocates_nothing)
{
    struct text text = text_make(&pool, strlen(sample));
    const char *data = text.data;
    write_sample(&text);
    cr_assert(text.data == data && text.block == NULL);
}

static bool refuse_growth(void *, size_t capacity)
{
    return capacity == 0;
}

Test(http_json_writer, a_text_that_is_refused_memory_stays_empty)
{
    for (size_t capacity = 1; capacity < strlen(sample); capacity++) {
        struct text text = text_make(&pool, capacity);
        text.reserve = refuse_growth;
        write_sample(&text);
        cr_assert(text.is_refused && text.count == 0, "capacity %zu", capacity);
    }
}

Test(http_json_writer, no_comma_separates_documents)
{
    struct text text = text_make(&pool, 16);
    for (int i = 0; i < 2; i++) {
        json_begin_document(&text);
        json_end_object(&text);
        text_end_line(&text);
    }
    assert_text(&text, "{}\n{}\n");
}

Test(http_json_writer, another_text_can_continue_a_list)
{
    struct text text = text_make(&pool, 16);
    json_resume(&text);
    json_write_u64(&text, NULL, 2);
    json_end_array(&text);
    json_write_null(&text, "next");
    assert_text(&text, ",2],\"next\":null");
}

Test(http_json_writer, a_line_break_follows_the_comma)
{
    struct text text = text_make(&pool, 16);
    json_begin_array(&text, NULL);
    for (uint64_t i = 0; i < 3; i++) {
        json_break_line(&text);
        json_write_u64(&text, NULL, i);
    }
    json_end_array(&text);
    assert_text(&text, "[0,\n1,\n2]");
}

Test(http_json_writer, bytes_that_are_not_text_name_their_encoding)
{
    struct text text = text_make(&pool, 16);
    item_add_bytes(&text, "a", "a_encoding", bytes_of("\xc3\xa9"));
    item_add_bytes(&text, "b", "b_encoding", bytes_of("\xff"));
    item_add_bytes(&text, "c", NULL, bytes_of("\xff"));
    assert_text(&text,
                "\"a\":\"\xc3\xa9\",\"b\":\"/w==\",\"b_encoding\":\"base64\",\"c\":\"/w==\"");
}
