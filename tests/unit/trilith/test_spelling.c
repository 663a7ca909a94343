/* Tests of the suggestions for misspelled words. */

#include "spelling.h"
#include "tests/lib/unit.h"

static const char *suggest(const char *typed)
{
    static const char *const words[] = {"get", "put", "status", "shards", "reshard", "members"};
    struct spelling spelling = {.typed = typed};
    for (size_t i = 0; i < sizeof words / sizeof words[0]; i++) spelling_offer(&spelling, words[i]);
    return spelling.best != NULL ? spelling.best : "";
}

Test(spelling, each_kind_of_mistake)
{
    cr_assert_str_eq(suggest("gte"), "get");
    cr_assert_str_eq(suggest("putt"), "put");
    cr_assert_str_eq(suggest("staus"), "status");
    cr_assert_str_eq(suggest("stetis"), "status");
    cr_assert_str_eq(suggest("GET"), "get");
    cr_assert_str_eq(suggest("mem"), "members");
}

Test(spelling, the_nearest_word_wins)
{
    cr_assert_str_eq(suggest("shard"), "shards");
    cr_assert_str_eq(suggest("rshard"), "reshard");
    cr_assert_str_eq(suggest("pet"), "get");
}

Test(spelling, distant_words_get_no_suggestion)
{
    cr_assert_str_eq(suggest(""), "");
    cr_assert_str_eq(suggest("cat"), "");
    cr_assert_str_eq(suggest("stomps"), "");
    cr_assert_str_eq(suggest("statusstatusstatusstatusstatusstatus"), "");
}
