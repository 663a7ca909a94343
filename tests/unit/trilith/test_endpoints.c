/* Tests of parsing the server addresses that a user gives to the command-line client. */

#include "common/endpoints.h"
#include "tests/lib/unit.h"

static void expect_list(const char *list, bool has_ca, const char *wanted)
{
    struct strbuf out = {};
    const char *mistake = endpoints_parse(list, has_ca, &out);
    cr_assert_null(mistake, "%s: %s", list, mistake);
    cr_assert_str_eq((const char *)out.data, wanted);
    strbuf_clear(&out);
}

static void expect_mistake(const char *list, bool has_ca, const char *part)
{
    struct strbuf out = {};
    const char *mistake = endpoints_parse(list, has_ca, &out);
    cr_assert_not_null(mistake, "%s is accepted", list);
    cr_assert_not_null(strstr(mistake, part), "%s: %s", list, mistake);
    strbuf_clear(&out);
}

Test(endpoints, addresses_and_urls)
{
    expect_list("a:1,[::1]:65535,", false, "a:1,[::1]:65535");
    expect_list("http://a:1/,HTTPS://b:2", false, "http://a:1,https://b:2");
    expect_list("http://a,https://b/,https://[::1]", false,
                "http://a:80,https://b:443,https://[::1]:443");
}

Test(endpoints, mistakes_are_named)
{
    expect_mistake("", false, "host is missing");
    expect_mistake("a:1,,b:2", false, "host is missing");
    expect_mistake("http://:1", false, "host is missing");
    expect_mistake("a:1,b", false, "port is missing");
    expect_mistake("[::1]", false, "port is missing");
    expect_mistake("a:", false, "from 1 to 65535");
    expect_mistake("a:65536", false, "from 1 to 65535");
    expect_mistake("a:1x", false, "from 1 to 65535");
    expect_mistake("grpc://a:1", false, "scheme");
    expect_mistake("http://a:1/ui/", false, "path");
    expect_mistake("http://a:1?x", false, "query");
    expect_mistake("https://root:secret@a:1", false, "--token-file");
}

Test(endpoints, a_ca_needs_an_endpoint_with_tls)
{
    expect_mistake("http://a:1,http://b:1", true, "--ca");
    expect_list("http://a:1,b:1", true, "http://a:1,b:1");
    expect_list("https://a:1,http://b:1", true, "https://a:1,http://b:1");
}
