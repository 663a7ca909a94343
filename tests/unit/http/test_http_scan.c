/* Tests of range scans with GET /v1/kv: query parameters and the format of the rows. */

#include <stdio.h>
#include <unistd.h>

#include "http_client.h"
#include "tests/lib/unit.h"

TestSuite(http_scan, .init = server_begin, .fini = server_end, .timeout = 600);

/* Makes scans return the first `count` letters of the alphabet as keys. */
static void set_keys(uint32_t count)
{
    static const char *const texts[] = {"a", "b", "c", "d", "e"};
    fake.scan_keys_count = count;
    for (uint32_t i = 0; i < count; i++) fake.scan_keys[i] = bytes_of(texts[i]);
}

/* Makes scans endless, with one row per iteration of the event loop. */
static void set_endless(void)
{
    set_keys(1);
    fake.scan_rows_per_view = 1;
    fake.scan_is_endless = true;
}

static struct response *get(const char *target)
{
    return request("GET", target, "", NULL);
}

Test(http_scan, a_page_lists_its_rows_and_where_the_next_one_goes_on)
{
    set_keys(3);
    struct response *response = get("/v1/kv?limit=2");
    cr_assert_eq(response->status, 200);
    cr_assert_str_eq(body_of(response),
                     "{\"items\":["
                     "{\"key\":\"a\",\"value\":\"a\",\"encoding\":\"utf-8\",\"revision\":100,"
                     "\"version\":1},"
                     "{\"key\":\"b\",\"value\":\"b\",\"encoding\":\"utf-8\",\"revision\":101,"
                     "\"version\":2}],\"next\":\"b\",\"count\":2}\n");
    cr_assert_str_eq(header(response, "Trilith-Revision"), "9");
    cr_assert_str_eq(header(response, "Content-Type"), "application/json");
    response = get("/v1/kv?limit=2&after=b");
    cr_assert_str_eq(body_of(response),
                     "{\"items\":["
                     "{\"key\":\"c\",\"value\":\"c\",\"encoding\":\"utf-8\",\"revision\":102,"
                     "\"version\":3}],\"next\":null,\"count\":1}\n");
}

Test(http_scan, a_page_is_binary_if_the_client_accepts_that_and_wants_values)
{
    static const char accept[] = "Accept: application/vnd.trilith.page, application/json\r\n";
    static const uint8_t page[] = {1,        [4] = 1,     [8] = 100, [16] = 1, [40] = 1,
                                   [44] = 1, [48] = 0xff, 0xff,      0xff};
    set_keys(2);
    fake.scan_keys[0] = bytes_of("\xff");
    struct response *response = request("GET", "/v1/kv?limit=1", accept, NULL);
    cr_assert_str_eq(header(response, "Content-Type"), "application/vnd.trilith.page");
    cr_assert_eq(response->body_bytes, sizeof page);
    cr_assert_arr_eq(body_of(response), page, sizeof page);

    response = request("GET", "/v1/kv?keys_only", accept, NULL);
    cr_assert_str_eq(header(response, "Content-Type"), "application/json");
    response = request("GET", "/v1/kv?count_only&prefix=a", accept, NULL);
    cr_assert_str_eq(header(response, "Content-Type"), "application/json");
}

Test(http_scan, without_rows_it_is_an_empty_page)
{
    cr_assert_str_eq(body_of(get("/v1/kv")), "{\"items\":[],\"next\":null,\"count\":0}\n");
}

Test(http_scan, what_is_no_text_is_returned_in_base64)
{
    fake.scan_keys_count = 2;
    fake.scan_keys[0] = bytes_of("\xff");
    fake.scan_keys[1] = bytes_of("\xfe");
    cr_assert_str_eq(body_of(get("/v1/kv?limit=1")),
                     "{\"items\":[{\"key\":\"/w==\",\"key_encoding\":\"base64\",\"value\":\"/w==\","
                     "\"encoding\":\"base64\",\"revision\":100,\"version\":1}],"
                     "\"next\":\"/w==\",\"next_encoding\":\"base64\",\"count\":1}\n");
}

Test(http_scan, keys_only_leaves_values_out)
{
    set_keys(1);
    cr_assert_str_eq(body_of(get("/v1/kv?keys_only=1")),
                     "{\"items\":[{\"key\":\"a\",\"bytes\":0,\"revision\":100,\"version\":1}],"
                     "\"next\":null,\"count\":1}\n");
    cr_assert(fake.seen_page.has_no_values);
}

Test(http_scan, content_types_are_returned_on_request)
{
    set_keys(1);
    cr_assert_str_eq(body_of(get("/v1/kv?content_types=1&group=1")),
                     "{\"items\":[{\"key\":\"a\",\"value\":\"a\",\"encoding\":\"utf-8\","
                     "\"content_type\":\"text/plain\",\"revision\":100,\"version\":1}],"
                     "\"next\":null,\"count\":1}\n");
    cr_assert_eq(get("/v1/kv?group=2")->status, 404, "there is one group without shards");
    cr_assert_eq(get("/v1/kv?group=0")->status, 404, "it holds no keys");
    cr_assert_eq(get("/v1/kv?group=x")->status, 400);
}

Test(http_scan, parameters_reach_the_scan)
{
    (void)get("/v1/kv?prefix=a%2Fb&start=a+c&end=%ff&after=a%2Bd&limit=1000&reverse=true");
    const struct scan_page *page = &fake.seen_page;
    /* The scan's key bounds point into the freed HTTP request, so check only their lengths. */
    cr_assert_eq(page->range.prefix.count, 3);
    cr_assert_eq(page->range.start.count, 3);
    cr_assert_eq(page->range.end.count, 1);
    cr_assert_eq(page->range.after.count, 3);
    cr_assert(page->range.is_reverse);
    cr_assert_eq(page->rows_max, 1000);
    cr_assert_eq(page->bytes_max, 1024 * 1024);
    cr_assert_not_null(page->is_time_up);
    cr_assert_not(page->has_no_values);
    (void)get("/v1/kv?reverse=0&keys_only=false");
    cr_assert_not(page->range.is_reverse);
    cr_assert_not(page->has_no_values);
    cr_assert_eq(page->rows_max, 100);
    (void)get("/v1/kv?reverse&keys_only=");
    cr_assert(page->range.is_reverse);
    cr_assert(page->has_no_values);
}

Test(http_scan, a_count_goes_on_over_as_many_turns_as_it_needs)
{
    set_keys(5);
    fake.scan_rows_per_view = 2;
    struct response *response = get("/v1/kv?count_only=1&start=a");
    cr_assert_str_eq(body_of(response), "{\"items\":[],\"next\":null,\"count\":5}\n");
    cr_assert_eq(fake.scans_count, 3);
    cr_assert_null(fake.seen_page.on_row);
}

Test(http_scan, a_count_of_everything_is_known)
{
    set_keys(5);
    fake.group.state.rows_count = 123456;
    cr_assert_str_eq(body_of(get("/v1/kv?count_only=1")),
                     "{\"items\":[],\"next\":null,\"count\":123456}\n");
    cr_assert_eq(fake.scans_count, 0);
}

Test(http_scan, a_count_that_takes_too_long_returns_where_it_stopped)
{
    set_endless();
    struct response *response = get("/v1/kv?count_only=1&prefix=a");
    cr_assert_eq(response->status, 200);
    cr_assert_not_null(strstr(body_of(response), "\"items\":[],\"next\":\"a\",\"count\":"));
    cr_assert_gt(fake.scans_count, 10);
}

Test(http_scan, a_client_that_goes_ends_its_count)
{
    set_endless();
    static const char head[] = "GET /v1/kv?count_only=1&prefix=a HTTP/1.1\r\nHost: x\r\n\r\n";
    int fd = client_connect();
    client_send(fd, head, sizeof head - 1);
    while (fake.scans_count < 3) server_turn();
    close(fd);
    /* On a busy machine the server may notice the disconnection late. The request timeout ends the
     * scan at the latest. */
    uint32_t scans_count;
    int rounds_count = 0;
    do {
        scans_count = fake.scans_count;
        for (int i = 0; i < 100; i++) server_turn();
        (void)usleep(1000);
    } while (fake.scans_count != scans_count && ++rounds_count < 2000);
    cr_assert_eq(fake.scans_count, scans_count);
}

Test(http_scan, counts_take_turns)
{
    set_endless();
    static const char head[] = "GET /v1/kv?count_only=1&prefix=a HTTP/1.1\r\nHost: x\r\n\r\n";
    int fds[3];
    for (size_t i = 0; i < TL_COUNT_OF(fds); i++) {
        fds[i] = client_connect();
        client_send(fds[i], head, sizeof head - 1);
    }
    for (size_t i = 0; i < TL_COUNT_OF(fds); i++) {
        cr_assert_eq(client_receive(fds[i], true)->status, 200);
        close(fds[i]);
    }
}

Test(http_scan, it_reads_at_the_consistency_asked_for)
{
    struct response *response = get("/v1/kv?consistency=local");
    cr_assert_eq(fake.seen_read.consistency, NODE_LOCAL);
    cr_assert_str_eq(header(response, "Trilith-Applied"), "77");
    cr_assert_str_eq(header(response, "Trilith-Age-Ms"), "5");
    response = request("GET", "/v1/kv?count_only=1",
                       "Trilith-Causal-Token: 55\r\nTrilith-Consistency: causal\r\n", NULL);
    cr_assert_eq(fake.seen_read.consistency, NODE_CAUSAL);
    cr_assert_eq(fake.seen_read.causal_token_us, 55);
    cr_assert_null(header(response, "Trilith-Applied"));
    fake.read_err = TL_ERR_NO_LEADER;
    cr_assert_eq(get("/v1/kv")->status, 503);
    cr_assert_eq(get("/v1/kv?count_only=1")->status, 503);
    fake.read_refusal = TL_ERR_FULL;
    cr_assert_eq(get("/v1/kv")->status, 429);
}

Test(http_scan, what_is_asked_wrongly_is_refused)
{
    static const char *const bad[] = {
        "limit=0",
        "limit=1001",
        "limit=-1",
        "limit=x",
        "limit=",
        "limit=1&limit=2",
        "size=1",
        "reverse=yes",
        "keys_only=2",
        "count_only=x",
        "prefix=%zz",
        "consistency=strong",
        "count_only=1&limit=5",
    };
    for (size_t i = 0; i < TL_COUNT_OF(bad); i++) {
        char target[128];
        (void)snprintf(target, sizeof target, "/v1/kv?%s", bad[i]);
        cr_assert_eq(get(target)->status, 400, "%s", bad[i]);
    }
    char target[KEY_BYTES_MAX + 20] = "/v1/kv?after=";
    memset(target + 13, 'k', KEY_BYTES_MAX + 1);
    cr_assert_eq(get(target)->status, 414);
    target[13 + KEY_BYTES_MAX] = 0;
    cr_assert_eq(get(target)->status, 200);
}

Test(http_scan, a_refused_parameter_is_named)
{
    static const struct {
        const char *target;
        const char *name;
    } bad[] = {
        {"/v1/kv?prefx=a", "prefx"},
        {"/v1/kv?end=a&end=b", " end "},
        {"/v1/kv?start=%zz", " start "},
        {"/v1/kv?keys_only=2", "keys_only"},
        {"/v1/kv?\"x=1", " ?x "},
        {"/v1/log?group=1&from=x", " from "},
        {"/v1/log/verify?group=x", " group "},
        {"/v1/kv/k?consistncy=local", "consistncy"},
    };
    for (size_t i = 0; i < TL_COUNT_OF(bad); i++) {
        struct response *response = get(bad[i].target);
        cr_assert_eq(response->status, 400, "%s", bad[i].target);
        cr_assert_not_null(strstr(body_of(response), bad[i].name), "%s", body_of(response));
    }
}

Test(http_scan, only_get_and_delete)
{
    struct response *response = request("POST", "/v1/kv", "", "x");
    cr_assert_eq(response->status, 405);
    cr_assert_str_eq(header(response, "Allow"), "GET, DELETE");
    cr_assert_eq(get("/v1/kv/")->status, 400, "an empty key is none");
}
