/* old_names: fields and values of older nodes are renamed, and nothing else is. */

#include <criterion/criterion.h>

#include "trilith/base/old_names.h"

static void expect(const char *json, const char *expected)
{
    struct buf *copy = old_names_translate(bytes_of(json));
    cr_assert(bytes_equal(buf_bytes(copy), bytes_of(expected)), "%.*s", (int)copy->count,
              (const char *)copy->data);
    buf_release(copy);
}

Test(old_names, fields_are_renamed_at_any_depth)
{
    expect("{\"life\":\"7\",\"disk\":{\"room\":\"ok\"},\"answered_by\":\"a\",\"formats\":4}",
           "{\"incarnation\":\"7\",\"disk\":{\"space\":\"ok\"},\"served_by\":\"a\","
           "\"format_version\":4}");
    expect("[{\"generation_bytes\":1,\"generation_keys\":2,\"generations_frozen\":3}]",
           "[{\"memtable_bytes\":1,\"memtable_keys\":2,\"memtables_frozen\":3}]");
}

Test(old_names, values_are_renamed_in_their_fields)
{
    expect("{\"stage\":\"birth\"}", "{\"stage\":\"bootstrap\"}");
    expect("{\"stage\": \"birth\"}", "{\"stage\": \"bootstrap\"}");
    expect("{\"refused\": \"no_answer\"}", "{\"refused\": \"node_unreachable\"}");
    expect("{\"refused\": \"not_heard\"}", "{\"refused\": \"target_unreachable\"}");
}

Test(old_names, strings_and_incomplete_texts_are_unchanged)
{
    static const char *const texts[] = {"",
                                        "\"",
                                        "{\"room\"",
                                        "{\"key\":\"room\",\"value\":\"birth\",\"headroom\":1}",
                                        "{\"value\":\"{\\\"room\\\":1}\"}",
                                        "{\"value\":\"\\\"room\",\"space\":\"ok\"}"};
    for (size_t i = 0; i < TL_COUNT_OF(texts); i++) expect(texts[i], texts[i]);
}
