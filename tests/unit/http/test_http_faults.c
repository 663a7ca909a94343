/* Tests that the HTTP fault injection endpoints are off by default and validate their input. */

#include <jansson.h>

#include "http_client.h"
#include "tests/lib/unit.h"

TestSuite(http_faults, .init = server_begin_with_faults, .fini = server_end);
TestSuite(http_faults_off, .init = server_begin, .fini = server_end);

#define JSON "Content-Type: application/json\r\n"

static void expect_text(const char *path, const char *body, const char *text)
{
    struct response *response = request("POST", path, JSON, body);
    cr_assert_eq(response->status, 200, "%d: %s", response->status, body_of(response));
    cr_assert_str_eq(body_of(response), text);
}

Test(http_faults_off, every_refusal_names_the_missing_option)
{
    static const struct {
        const char *method;
        const char *path;
    } rows[] = {
        {"POST", "/v1/faults/fail-process"},
        {"POST", "/v1/faults/fail-link"},
        {"POST", "/v1/faults/nothing"},
        {"GET", "/v1/faults/"},
        {"GET", "/v1/debug/bl"},
        {"GET", "/v1/debug/kvstore"},
        {"DELETE", "/v1/debug/nothing"},
    };
    for (size_t i = 0; i < TL_COUNT_OF(rows); i++) {
        struct response *response = request(rows[i].method, rows[i].path, "", NULL);
        cr_assert_not_null(strstr(body_of(response), "--enable-fault-injection"));
        expect_failure(response, 403, "fault_injection_off");
    }
    json_t *status = json_of(request("GET", "/v1/status", "", NULL), 200);
    cr_assert_null(json_object_get(status, "faults"));
    json_decref(status);
}

Test(http_faults, links_are_broken_and_fixed_with_these_words)
{
    expect_text("/v1/faults/fail-link", "{\"to\":\"8082\"}", "Broke the link to 8082");
    cr_assert_str_eq(fake.seen_link, "8082");
    expect_text("/v1/faults/fix-link", "{\"to\":\"two.test:8082\"}",
                "Fixed the link to two.test:8082");
    cr_assert_str_eq(fake.seen_link, "two.test:8082");
    fake.link_result = FAULT_LINK_UNCHANGED;
    expect_text("/v1/faults/fail-link", "{\"to\":8082}", "The link to 8082 is already broken");
    expect_text("/v1/faults/fix-link", "{\"to\":8082}", "The link to 8082 is not broken");
    cr_assert_eq(fake.links_broken_count, 2);
    cr_assert_eq(fake.links_fixed_count, 2);
}

Test(http_faults, a_node_that_is_not_known_is_an_error)
{
    static const char body[] = "{\"to\":\"9\"}";
    fake.link_result = FAULT_LINK_UNKNOWN;
    expect_failure(request("POST", "/v1/faults/fail-link", JSON, body), 404, "unknown_node");
    fake.link_result = FAULT_LINK_AMBIGUOUS;
    expect_failure(request("POST", "/v1/faults/fix-link", JSON, body), 409, "ambiguous_node");
    fake.link_result = FAULT_LINK_TOO_MANY;
    expect_failure(request("POST", "/v1/faults/fail-link", JSON, body), 409, "too_many_links");
}

Test(http_faults, loop_and_disk_faults_are_listed)
{
    expect_text("/v1/faults/pause", "{\"ms\":60000}", "Pausing for 60000 ms");
    cr_assert_eq(fake.pause_ms, 60000);
    expect_text("/v1/faults/slow-disk", "{\"ms\":250}", "Each log flush takes 250 ms longer");
    cr_assert_eq(fake.slow_disk_ms, 250);
    expect_text("/v1/faults/slow-disk", "{\"ms\":0}", "Log flushes take no longer than they need");
    cr_assert_eq(fake.slow_disk_ms, 0);
    expect_text("/v1/faults/full-disk", "{\"on\":true}", "The file system counts as full");
    cr_assert(fake.is_disk_full);
    expect_text("/v1/faults/full-disk", "{\"on\":false}", "The file system counts as it is");
    cr_assert_not(fake.is_disk_full);
}

static size_t count_fault_events(void)
{
    const char *at = body_of(request("GET", "/v1/events", "", NULL));
    size_t count = 0;
    for (; (at = strstr(at, "\"kind\":\"fault\"")) != NULL; at++) count++;
    return count;
}

Test(http_faults, ending_faults_that_are_off_records_nothing)
{
    cr_assert_eq(request("POST", "/v1/faults/slow-disk", JSON, "{\"ms\":0}")->status, 200);
    cr_assert_eq(request("POST", "/v1/faults/full-disk", JSON, "{\"on\":false}")->status, 200);
    cr_assert_eq(request("POST", "/v1/faults/fix-all", "", NULL)->status, 200);
    cr_assert_eq(count_fault_events(), 0u);
}

Test(http_faults, fix_all_restores_the_links_and_the_disk)
{
    fake.broken_links_count = 2;
    memcpy(fake.broken_links, &fake.status.members[1], sizeof fake.broken_links);
    fake.slow_disk_ms = 5;
    fake.is_disk_full = true;
    expect_text("/v1/faults/fix-all", NULL,
                "The links and the disk of this node have no injected faults");
    cr_assert(fake.links_fixed_count == 2 && fake.slow_disk_ms == 0 && !fake.is_disk_full);
    cr_assert_eq(count_fault_events(), 4u);
}

Test(http_faults, process_dies, .exit_code = FAKE_DEATH)
{
    (void)request("POST", "/v1/faults/fail-process", "", NULL);
}

Test(http_faults, what_is_not_right_has_no_effect)
{
    static const struct {
        const char *path;
        const char *body;
    } rows[] = {
        {"fail-process", "{}"},
        {"fix-all", "{}"},
        {"fail-link", NULL},
        {"fail-link", "[]"},
        {"fail-link", "\"8081\""},
        {"fail-link", "{}"},
        {"fail-link", "{\"to\":\"\"}"},
        {"fail-link", "{\"to\":0}"},
        {"fail-link", "{\"to\":1.5}"},
        {"fail-link", "{\"to\":65536}"},
        {"fail-link", "{\"to\":\"8081\\u0000\"}"},
        {"fail-link", "{\"to\":[\"8081\"]}"},
        {"fail-link", "{\"to\":\"8081\",\"ms\":1}"},
        {"fix-link", "{\"from\":\"8081\"}"},
        {"pause", "{\"ms\":60001}"},
        {"pause", "{\"ms\":-1}"},
        {"pause", "{\"ms\":0.5}"},
        {"pause", "{\"ms\":\"1\"}"},
        {"slow-disk", "{\"ms\":5001}"},
        {"slow-disk", "{\"ms\":1e300}"},
        {"full-disk", "{\"on\":1}"},
        {"full-disk", "{\"on\":null}"},
    };
    for (size_t i = 0; i < TL_COUNT_OF(rows); i++) {
        char path[64];
        (void)snprintf(path, sizeof path, "/v1/faults/%s", rows[i].path);
        expect_failure(request("POST", path, JSON, rows[i].body), 400, "bad_request");
    }
    expect_failure(request("POST", "/v1/faults/pause?ms=1", JSON, "{\"ms\":1}"), 400,
                   "bad_request");
    expect_failure(request("GET", "/v1/faults/pause", "", NULL), 405, "method_not_allowed");
    cr_assert_eq(fake.links_broken_count + fake.links_fixed_count, 0);
    cr_assert_eq(fake.pause_ms + fake.slow_disk_ms, 0);
    cr_assert_not(fake.is_disk_full);
}

Test(http_faults, longest_name_is_refused_and_one_less_is_looked_up)
{
    char body[ADDRESS_BYTES_MAX + 16];
    fake.link_result = FAULT_LINK_UNKNOWN;
    (void)snprintf(body, sizeof body, "{\"to\":\"%0*d\"}", (int)ADDRESS_BYTES_MAX - 1, 1);
    expect_failure(request("POST", "/v1/faults/fail-link", JSON, body), 404, "unknown_node");
    (void)snprintf(body, sizeof body, "{\"to\":\"%0*d\"}", (int)ADDRESS_BYTES_MAX, 1);
    expect_failure(request("POST", "/v1/faults/fail-link", JSON, body), 400, "bad_request");
}

Test(http_faults, what_does_not_exist_is_404)
{
    static const char *const paths[] = {"/v1/faults/", "/v1/faults/fail", "/v1/faults/pause/",
                                        "/v1/debug/",  "/v1/debug/b",     "/v1/debug/bcc"};
    for (size_t i = 0; i < TL_COUNT_OF(paths); i++) {
        struct response *response = request("GET", paths[i], "", NULL);
        cr_assert_not_null(strstr(body_of(response), "\"message\":\"Does not exist\""));
        expect_failure(response, 404, "not_found");
    }
}

/* ---- the /v1/debug endpoints ---- */

static const char *first_member(json_t *object)
{
    return json_object_iter_key(json_object_iter(object));
}

/* Fetches a /v1/debug document under both its long and its short name. */
static json_t *print(const char *name, const char *short_name)
{
    char path[64];
    (void)snprintf(path, sizeof path, "/v1/debug/%s", short_name);
    json_t *short_document = json_of(request("GET", path, "", NULL), 200);
    (void)snprintf(path, sizeof path, "/v1/debug/%s", name);
    json_t *document = json_of(request("GET", path, "", NULL), 200);
    cr_assert_str_eq(first_member(document), first_member(short_document));
    json_decref(short_document);
    expect_failure(request("POST", path, "", NULL), 405, "method_not_allowed");
    return document;
}

Test(http_faults, the_node_shows_what_it_has)
{
    fake.group.raft.commit = 7;
    fake.group.raft.last = 9;
    fake.status.requests_waiting_count = 3;
    fake.waiting_writes_count = 2;
    fake.waiting_writes[0] = (struct node_waiting_write){.state = "proposed", .index = 9};
    fake.waiting_writes[1] =
        (struct node_waiting_write){.state = "forwarded", .leader = FAKE_ID, .age_ms = 40};
    json_t *depth = print("depth", "depth");
    cr_assert_eq(number(depth, "depth"), 7);
    cr_assert_eq(number(depth, "tentative"), 2);
    json_t *queue = print("requestQueue", "rq");
    cr_assert_eq(number(json_object_get(queue, "queues"), "requests"), 3);
    const json_t *write = json_array_get(json_object_get(queue, "writes"), 1);
    cr_assert_eq(number(write, "age_ms"), 40);
    cr_assert_str_eq(json_string_value(json_object_get(write, "leader")), FAKE_ADDRESS);
    json_t *servers = print("serverList", "sl");
    cr_assert_eq(json_array_size(json_object_get(servers, "servers")), fake.status.members_count);
    json_t *rows = print("kvstore", "kv");
    cr_assert(json_is_array(json_object_get(rows, "items")));
    cr_assert_eq(fake.seen_read.consistency, NODE_LOCAL, "also without a quorum");
    json_t *blocks = print("blockchain", "bc");
    cr_assert(json_is_array(json_object_get(blocks, "blocks")));
    json_decref(depth);
    json_decref(queue);
    json_decref(servers);
    json_decref(rows);
    json_decref(blocks);
}

Test(http_faults, broken_links_are_shown_everywhere)
{
    fake.broken_links_count = 1;
    (void)snprintf(fake.broken_links[0].address, ADDRESS_BYTES_MAX, "two.test:8082");
    fake.slow_disk_ms = 30;
    json_t *links = print("brokenLinks", "bl");
    json_t *status = json_of(request("GET", "/v1/status", "", NULL), 200);
    const json_t *faults = json_object_get(status, "faults");
    const json_t *listed = json_object_get(faults, "broken_links");
    cr_assert(json_equal(json_object_get(links, "broken_links"), listed));
    cr_assert_str_eq(json_string_value(json_array_get(listed, 0)), "two.test:8082");
    cr_assert_eq(number(faults, "slow_disk_ms"), 30);
    cr_assert(json_is_false(json_object_get(faults, "full_disk")));
    json_decref(links);
    json_decref(status);
    struct response *metrics = request("GET", "/metrics", "", NULL);
    cr_assert_not_null(strstr(body_of(metrics), "\ntrilith_broken_links 1\n"));
    cr_assert_not_null(strstr(body_of(metrics), "\ntrilith_slow_disk_seconds 0.030\n"));
    cr_assert_not_null(strstr(body_of(metrics), "\ntrilith_full_disk 0\n"));
}
