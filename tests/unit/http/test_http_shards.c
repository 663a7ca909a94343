/* Tests of all HTTP APIs in a sharded cluster. The local node has the odd-numbered tablets, and
 * other nodes have the even-numbered tablets. */

#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#include "http_client.h"
#include "src/http/protocol/protocol.h"
#include "tests/lib/unit.h"

#define SHARD "/key-value-store-shard/"
#define TAGGED "{t}" /* a hash tag; all keys with this prefix are in the same tablet */

static void begin(void)
{
    server_begin();
    fake_shard();
}

static void begin_with_string_lists(void)
{
    server_begin_with_string_lists();
    fake_shard();
}

TestSuite(http_shards, .init = begin, .fini = server_end, .timeout = 600);
TestSuite(http_shards_as_strings, .init = begin_with_string_lists, .fini = server_end);

static struct response *get(const char *target)
{
    return request("GET", target, "", NULL);
}

static void expect(const char *method, const char *target, const char *body, int status,
                   const char *expected)
{
    struct response *response = request(method, target, "", body);
    cr_assert_eq(response->status, status, "%s %s: %d %s", method, target, response->status,
                 body_of(response));
    cr_assert_str_eq(body_of(response), expected, "%s %s: %s", method, target, body_of(response));
}

/* Returns a key whose tablet is on the local node if is_here is set, and on another node
 * otherwise. */
static const char *key_of(bool is_here)
{
    static char key[16];
    uint32_t i = 0;
    do {
        (void)snprintf(key, sizeof key, "k%u", (unsigned)i++);
    } while ((tablet_of_key(bytes_of(key)) % 2 == 1) != is_here);
    return key;
}

static const char *target_of(const char *prefix, const char *key)
{
    static char target[64];
    (void)snprintf(target, sizeof target, "%s%s", prefix, key);
    return target;
}

/* ---- reading and writing single keys ---- */

Test(http_shards, a_write_goes_to_the_tablet_of_its_key)
{
    static const char *const keys[] = {"a", "b", "c", TAGGED "x", TAGGED "y"};
    for (size_t i = 0; i < TL_COUNT_OF(keys); i++) {
        struct response *response = request("PUT", target_of("/v1/kv/", keys[i]),
                                            "Trilith-Causal-Token: 999999999999\r\n", "v");
        cr_assert_eq(response->status, 201);
        cr_assert_eq(fake.write_group, tablet_of_key(bytes_of(keys[i])));
        cr_assert_str_eq(header(response, "Trilith-Revision"), "12");
        cr_assert_str_eq(header(response, "Trilith-Causal-Token"), "2000");
        cr_assert_eq(fake.command.causal_token_us, 0, "it moves the time of a tablet");
    }
}

Test(http_shards, a_row_is_read_here_or_fetched)
{
    for (int is_here = 0; is_here <= 1; is_here++) {
        const char *key = key_of(is_here);
        fake_add_row(key, "v", 7);
        uint32_t fetches_count = fake.fetches_count;
        struct response *response = get(target_of("/v1/kv/", key));
        cr_assert_eq(response->status, 200);
        cr_assert_str_eq(body_of(response), "v");
        cr_assert_str_eq(header(response, "ETag"), "\"7\"");
        cr_assert_str_eq(header(response, "Content-Type"), "text/plain");
        cr_assert_eq(fake.fetches_count, fetches_count + (is_here ? 0 : 1));
        raft_group group = tablet_of_key(bytes_of(key));
        if (is_here) {
            cr_assert_eq(fake.seen_read.group, group);
            cr_assert_str_eq(header(response, "Trilith-Revision"), "9");
        } else {
            char revision[16];
            (void)snprintf(revision, sizeof revision, "%u", 40 + (unsigned)group);
            cr_assert_eq(fake.seen_fetch.group, group);
            cr_assert_str_eq(header(response, "Trilith-Revision"), revision);
            cr_assert_str_eq(header(response, "Trilith-Causal-Token"), "4000");
        }
        response = get(target_of("/key-value-store/", key));
        cr_assert_eq(response->status, 200);
        cr_assert_not_null(strstr(body_of(response), "\"value\":\"v\""));
        cr_assert_not_null(
            strstr(body_of(response), is_here ? "\"shard-id\":1}" : "\"shard-id\":3}"));
        response = get(target_of("/kvs?key=", key));
        cr_assert_eq(response->status, 200);
        cr_assert_not_null(
            strstr(body_of(response), is_here ? "\"partition_id\":0," : "\"partition_id\":2,"));
    }
    cr_assert_eq(fake.reads_count, 3);
}

Test(http_shards, an_absent_key_is_404_wherever_it_would_be)
{
    struct response *response = get(target_of("/v1/kv/", key_of(true)));
    cr_assert_eq(response->status, 404);
    cr_assert_str_eq(header(response, "Trilith-Revision"), "9");
    char revision[16];
    (void)snprintf(revision, sizeof revision, "%u",
                   40 + (unsigned)tablet_of_key(bytes_of(key_of(false))));
    response = get(target_of("/v1/kv/", key_of(false)));
    cr_assert_eq(response->status, 404);
    cr_assert_str_eq(header(response, "Trilith-Revision"), revision,
                     "of the replica that was asked");
    cr_assert_eq(get(target_of("/keys/", key_of(false)))->status, 404);
    cr_assert_eq(get(target_of("/key-value-store/", key_of(false)))->status, 404);
    cr_assert_eq(fake.fetches_count, 3);
}

Test(http_shards, causal_reads_are_linearizable)
{
    const char *key = key_of(true);
    fake_add_row(key, "v", 7);
    struct response *response =
        request("GET", target_of("/v1/kv/", key),
                "Trilith-Causal-Token: 999999999999\r\nTrilith-Consistency: causal\r\n", NULL);
    cr_assert_eq(response->status, 200);
    cr_assert_eq(fake.seen_read.consistency, NODE_LINEARIZABLE);
    cr_assert_eq(fake.seen_read.causal_token_us, 0);
}

Test(http_shards, a_value_without_memory_is_not_fetched)
{
    static char value[2 * HTTP_SMALL_BYTES + 1];
    memset(value, 'v', sizeof value - 1);
    const char *key = key_of(false);
    fake_add_row(key, value, 7);
    server->options.held_bytes_max = sizeof value / 2;
    cr_assert_eq(get(target_of("/v1/kv/", key))->status, 429);
    cr_assert_eq(fake.fetches_count, 1);
    cr_assert(fake.seen_fetch.has_no_values);
    server->options.held_bytes_max = 2 * sizeof value;
    cr_assert_eq(get(target_of("/v1/kv/", key))->status, 200);
    cr_assert_eq(fake.fetches_count, 3, "first its length, then the value");
}

Test(http_shards, a_local_read_is_fetched_where_there_is_no_replica)
{
    const char *key = key_of(true);
    fake_add_row(key, "v", 7);
    struct response *response =
        request("GET", target_of("/v1/kv/", key), "Trilith-Consistency: local\r\n", NULL);
    cr_assert_eq(response->status, 200);
    cr_assert_eq(fake.seen_read.consistency, NODE_LOCAL);
    cr_assert_str_eq(header(response, "Trilith-Applied"), "77");
    key = key_of(false);
    fake_add_row(key, "w", 7);
    response = request("GET", target_of("/v1/kv/", key), "Trilith-Consistency: local\r\n", NULL);
    cr_assert_str_eq(body_of(response), "w");
    cr_assert_null(header(response, "Trilith-Applied"), "nothing was read here");
}

/* Rows that arrive from other nodes at the same time must all be served, even if they exceed the
 * server's send limit for one event loop iteration. */
Test(http_shards, large_rows_that_arrive_together_are_all_served)
{
    static char value[100001];
    memset(value, 'v', sizeof value - 1);
    const char *key = key_of(false);
    fake_add_row(key, value, 7);
    char head[128];
    int fds[5];
    int count = snprintf(head, sizeof head, "GET /kvs?key=%s HTTP/1.1\r\nHost: x\r\n\r\n", key);
    fake.is_held = true;
    for (size_t i = 0; i < TL_COUNT_OF(fds); i++) {
        fds[i] = client_connect();
        client_send(fds[i], head, (size_t)count);
    }
    while (fake.fetches_count < TL_COUNT_OF(fds)) server_turn();
    fake.is_held = false;
    for (size_t i = 0; i < TL_COUNT_OF(fds); i++) {
        struct response *response = client_receive(fds[i], true);
        cr_assert_eq(response->status, 200);
        cr_assert_not_null(strstr(body_of(response), value));
        close(fds[i]);
    }
}

/* ---- transactions in a sharded cluster ---- */

Test(http_shards, a_transaction_with_one_tag_goes_to_its_tablet)
{
    fake.write_err = TL_ERR_NO_LEADER;
    cr_assert_eq(request("POST", "/v1/txn", "",
                         "{\"if\":[{\"key\":\"" TAGGED "a\",\"exists\":true}],"
                         "\"then\":[{\"op\":\"put\",\"key\":\"" TAGGED "b\",\"value\":\"1\"}],"
                         "\"else\":[{\"op\":\"get\",\"key\":\"" TAGGED "c\"}]}")
                     ->status,
                 503);
    cr_assert_eq(fake.writes_count, 1);
    cr_assert_eq(fake.write_group, tablet_of_key(bytes_of(TAGGED)));
}

Test(http_shards, a_transaction_across_tablets_is_coordinated)
{
    static const char *const bodies[] = {
        "{\"then\":[{\"op\":\"put\",\"key\":\"{t}a\",\"value\":\"1\"},"
        "{\"op\":\"get\",\"key\":\"{u}a\"}]}",
        "{\"if\":[{\"key\":\"{u}a\",\"exists\":true}],"
        "\"then\":[{\"op\":\"put\",\"key\":\"{t}a\",\"value\":\"1\"}]}",
        "{\"then\":[{\"op\":\"put\",\"key\":\"{t}a\",\"value\":\"1\"}],"
        "\"else\":[{\"op\":\"delete\",\"key\":\"{u}a\"}]}",
    };
    cr_assert_neq(tablet_of_key(bytes_of("{t}a")), tablet_of_key(bytes_of("{u}a")));
    for (size_t i = 0; i < TL_COUNT_OF(bodies); i++) {
        fake.write_err = TL_ERR_LOCKED;
        struct response *response = request("POST", "/v1/txn", "", bodies[i]);
        cr_assert_eq(response->status, 503);
        cr_assert_not_null(strstr(body_of(response), "\"code\":\"locked\""));
        cr_assert_not_null(strstr(body_of(response), "\"outcome\":\"not_executed\""));
        cr_assert_eq(fake.write_group, NODE_ACROSS_TABLETS);
    }
}

Test(http_shards, a_checkpoint_has_the_revisions_of_all_tablets_and_no_unknown_outcome)
{
    struct checkpoint checkpoint = {.revisions = {7, 8, [TABLETS_COUNT - 1] = 9}};
    uint8_t bytes[CHECKPOINT_BYTES];
    fake.result =
        (struct kv_result){.status = KV_CREATED, .results = checkpoint_encode(&checkpoint, bytes)};
    struct response *response = request("POST", "/v1/checkpoints", "", "");
    cr_assert_eq(response->status, 201);
    cr_assert_not_null(strstr(body_of(response), "{\"position\":\"7.8.0."));
    cr_assert_not_null(strstr(body_of(response), ".0.9@0000000000000000\"}"));
    fake.write_err = TL_ERR_UNKNOWN;
    response = request("POST", "/v1/checkpoints", "", "");
    cr_assert_eq(response->status, 503);
    cr_assert_not_null(strstr(body_of(response), "\"outcome\":\"not_executed\""));
}

/* ---- scans across tablets ---- */

static void add_rows(uint32_t count, const char *prefix)
{
    for (uint32_t i = 0; i < count; i++) {
        char key[32];
        (void)snprintf(key, sizeof key, "%s%04u", prefix, (unsigned)i);
        fake_add_row(key, "v", 2 + i);
    }
}

/* Reads all pages of a scan, and checks that every row appears once and in order. Returns the
 * number of pages. */
static uint32_t walk(const char *query, uint32_t rows_count, const char *prefix, bool is_reverse)
{
    char after[64] = "";
    uint32_t seen_count = 0;
    uint32_t pages_count = 0;
    bool is_last = false;
    while (!is_last) {
        char target[256];
        (void)snprintf(target, sizeof target, "/v1/kv?keys_only=1&%s%s%s", query,
                       after[0] != 0 ? "&after=" : "", after);
        struct response *response = get(target);
        cr_assert_eq(response->status, 200);
        const char *at = body_of(response);
        while ((at = strstr(at, "{\"key\":\"")) != NULL) {
            char expected[32];
            uint32_t number = is_reverse ? rows_count - 1 - seen_count : seen_count;
            (void)snprintf(expected, sizeof expected, "{\"key\":\"%s%04u\"", prefix,
                           (unsigned)number);
            cr_assert_eq(strncmp(at, expected, strlen(expected)), 0, "%.30s, not %s", at, expected);
            seen_count++;
            at++;
        }
        const char *next = strstr(body_of(response), "\"next\":");
        cr_assert_not_null(next);
        is_last = strncmp(next, "\"next\":null", 11) == 0;
        if (!is_last) cr_assert_eq(sscanf(next, "\"next\":\"%63[^\"]", after), 1);
        pages_count++;
    }
    cr_assert_eq(seen_count, rows_count);
    return pages_count;
}

Test(http_shards, a_page_is_merged_of_all_tablets)
{
    fake_add_row("b", "2", 12);
    fake_add_row("a", "1", 11);
    fake_add_row("c", "3", 13);
    struct response *response = get("/v1/kv?limit=2");
    cr_assert_str_eq(body_of(response),
                     "{\"items\":["
                     "{\"key\":\"a\",\"value\":\"1\",\"encoding\":\"utf-8\",\"revision\":11,"
                     "\"version\":1},"
                     "{\"key\":\"b\",\"value\":\"2\",\"encoding\":\"utf-8\",\"revision\":12,"
                     "\"version\":1}],\"next\":\"b\",\"count\":2}\n");
    cr_assert_str_eq(header(response, "Trilith-Revision"), "0", "it is of no single tablet");
    cr_assert_eq(fake.fetches_count, TABLETS_COUNT);
    cr_assert_str_eq(body_of(get("/v1/kv?start=c&keys_only=1")),
                     "{\"items\":[{\"key\":\"c\",\"bytes\":1,\"revision\":13,\"version\":1}],"
                     "\"next\":null,\"count\":1}\n");
    cr_assert_str_eq(body_of(get("/v1/kv?prefix=d")), "{\"items\":[],\"next\":null,\"count\":0}\n");
    cr_assert_eq(fake.reads_count, 0);
}

Test(http_shards, a_scan_meets_every_row_once_in_both_directions)
{
    add_rows(1500, "k");
    cr_assert_eq(walk("limit=1000", 1500, "k", false), 2);
    cr_assert_eq(walk("limit=100&reverse=1", 1500, "k", true), 15);
}

/* Keys with the same hash tag are in one tablet, so that tablet must supply the scan's whole
 * page. */
Test(http_shards, a_tablet_with_all_rows_is_asked_twice)
{
    add_rows(1200, TAGGED);
    cr_assert_eq(walk("limit=1000", 1200, TAGGED, false), 2);
    cr_assert_eq(fake.fetches_count, 2 * TABLETS_COUNT + 2);
    cr_assert_eq(walk("limit=300&reverse=1", 1200, TAGGED, true), 4);
}

/* A tablet may return fewer rows than requested when its scan reaches a time or size limit. */
Test(http_shards, short_pages_of_tablets_make_short_pages)
{
    add_rows(300, "k");
    fake.fetch_rows_max = 1;
    cr_assert_gt(walk("limit=200", 300, "k", false), 2);
    cr_assert_gt(walk("limit=200&reverse=1", 300, "k", true), 2);
}

struct scan_case {
    const char *prefix;
    uint32_t rows_count;
    uint32_t value_bytes;
    /* N if every Nth test row has a 100,000-byte value; 0 if no row does. */
    uint32_t large_interval;
    uint32_t limit;
};

static size_t value_bytes_of(const struct scan_case *scan, uint32_t number)
{
    bool is_large = scan->large_interval > 0 && number % scan->large_interval == 1;
    return is_large ? 100000 : scan->value_bytes;
}

/* Reads all pages, and checks every key and value, and that each page but the last is full. */
static void check_pages(const struct scan_case *scan, bool is_reverse)
{
    char target[128];
    int head_bytes =
        snprintf(target, sizeof target, "/v1/kv?limit=%u&reverse=%d", scan->limit, is_reverse);
    uint32_t seen_count = 0;
    for (bool is_last = false; !is_last;) {
        json_t *page = json_loads(body_of(get(target)), 0, NULL);
        const json_t *items = json_object_get(page, "items");
        size_t bytes = 0;
        for (size_t i = 0; i < json_array_size(items); i++, seen_count++) {
            const json_t *item = json_array_get(items, i);
            uint32_t number = is_reverse ? scan->rows_count - 1 - seen_count : seen_count;
            char key[32];
            (void)snprintf(key, sizeof key, "%s%04u", scan->prefix, (unsigned)number);
            cr_assert_str_eq(json_string_value(json_object_get(item, "key")), key);
            cr_assert_eq(json_string_length(json_object_get(item, "value")),
                         value_bytes_of(scan, number));
            bytes += strlen(key) + value_bytes_of(scan, number);
        }
        const char *next = json_string_value(json_object_get(page, "next"));
        is_last = next == NULL;
        cr_assert(is_last || json_array_size(items) == scan->limit || bytes >= 1024 * 1024);
        if (!is_last) {
            (void)snprintf(target + head_bytes, sizeof target - (size_t)head_bytes, "&after=%s",
                           next);
        }
        json_decref(page);
    }
    cr_assert_eq(seen_count, scan->rows_count);
}

Test(http_shards, tablets_send_at_most_twice_the_rows_of_a_scan)
{
    static const struct scan_case cases[] = {
        {"k", 2000, 10, 0, 100},
        {"k", 4000, 256, 0, 1000},
        {"k", 2000, 256, 500, 1000},
        {"k", UNIT_SIZE(1000, 300), 10000, 0, 1000},
        {"k", UNIT_SIZE(200, 80), 40000, 0, 100},
        {"k", UNIT_SIZE(30, 8), 600000, 0, 1000},
        {TAGGED, 1000, 256, 0, 100},
        {TAGGED, 100, 40000, 0, 1000},
    };
    static char value[600001];
    for (const struct scan_case *scan = cases; scan < cases + TL_COUNT_OF(cases); scan++) {
        while (fake.rows_count > 0) buf_release(fake.rows[--fake.rows_count].row);
        size_t stored_bytes = 0;
        for (uint32_t i = 0; i < scan->rows_count; i++) {
            char key[32];
            (void)snprintf(key, sizeof key, "%s%04u", scan->prefix, (unsigned)i);
            memset(value, 'v', value_bytes_of(scan, i));
            value[value_bytes_of(scan, i)] = '\0';
            fake_add_row(key, value, 2 + i);
            stored_bytes += strlen(key) + fake.rows[i].row->count;
        }
        for (int is_reverse = 0; is_reverse <= 1; is_reverse++) {
            fake.fetched_bytes = 0;
            check_pages(scan, is_reverse);
            cr_expect_leq(fake.fetched_bytes, 2 * stored_bytes, "case %d: %zu bytes for %zu",
                          (int)(scan - cases), fake.fetched_bytes, stored_bytes);
        }
    }
}

Test(http_shards, a_page_whose_rows_are_deleted_between_its_passes_is_empty_but_not_the_last)
{
    static char value[FETCH_SMALL_VALUE_BYTES + 2];
    memset(value, 'v', sizeof value - 1);
    fake_add_row("a", value, 2);
    fake_add_row("b", value, 3);
    static const char head[] = "GET /v1/kv?limit=1 HTTP/1.1\r\nHost: x\r\n\r\n";
    int fd = client_connect();
    fake.deletes_first_row_at = TABLETS_COUNT + 1;
    client_send(fd, head, strlen(head));
    cr_assert_str_eq(body_of(client_receive(fd, true)),
                     "{\"items\":[],\"next\":\"a\",\"count\":0}\n");
    close(fd);
}

Test(http_shards, a_count_is_the_sum_of_all_tablets)
{
    add_rows(200, "k");
    cr_assert_str_eq(body_of(get("/v1/kv?count_only=1")),
                     "{\"items\":[],\"next\":null,\"count\":200}\n");
    cr_assert_str_eq(body_of(get("/v1/kv?count_only=1&start=k0150")),
                     "{\"items\":[],\"next\":null,\"count\":50}\n");
}

Test(http_shards, a_page_may_be_of_one_tablet)
{
    add_rows(100, "k");
    fake_add_row("binary", "v", 2);
    /* The number of rows scanned from remote tablets (index 0) and local tablets (index 1). */
    uint32_t counts[2] = {};
    for (raft_group group = 1; group <= TABLETS_COUNT; group++) {
        char target[64];
        (void)snprintf(target, sizeof target, "/v1/kv?limit=1000&content_types=1&group=%u",
                       (unsigned)group);
        uint32_t fetches_count = fake.fetches_count;
        struct response *response = get(target);
        cr_assert_eq(response->status, 200);
        cr_assert_eq(fake.fetches_count, fetches_count + 1, "of no other tablet");
        for (const char *at = body_of(response); (at = strstr(at, "{\"key\":\"")) != NULL; at++) {
            char key[16];
            cr_assert_eq(sscanf(at, "{\"key\":\"%15[^\"]", key), 1);
            cr_assert_eq(tablet_of_key(bytes_of(key)), group);
            counts[group % 2]++;
        }
        bool is_empty = strstr(body_of(response), "\"items\":[]") != NULL;
        cr_assert(is_empty ||
                  strstr(body_of(response), ",\"content_type\":\"text/plain\",") != NULL);
    }
    cr_assert_eq(counts[0] + counts[1], 101);
    cr_assert_eq(get("/v1/kv?group=25")->status, 404);
    cr_assert_eq(get("/v1/kv?group=0")->status, 404);
}

/* A local scan of a tablet must use this node's replica, which may be the only surviving copy. */
Test(http_shards, a_local_page_of_one_tablet_is_read_here_where_it_has_a_replica)
{
    fake.scan_keys[fake.scan_keys_count++] = bytes_of("a");
    struct response *response = get("/v1/kv?group=3&consistency=local");
    cr_assert_eq(response->status, 200);
    cr_assert_not_null(strstr(body_of(response), "\"key\":\"a\""));
    cr_assert_eq(fake.fetches_count, 0);
    cr_assert_eq(get("/v1/kv?group=4&consistency=local")->status, 200);
    cr_assert_eq(fake.fetches_count, 1, "it has no replica here");
    fake.group.is_filled = false;
    cr_assert_eq(get("/v1/kv?group=3&consistency=local")->status, 200);
    cr_assert_eq(fake.fetches_count, 2, "a replica that is not filled would hide keys");
}

/* ---- tablets that do not reply ---- */

Test(http_shards, a_tablet_without_a_quorum_fails_what_needs_it)
{
    const char *key = key_of(false);
    raft_group group = tablet_of_key(bytes_of(key));
    fake.fetch_errs[group] = TL_ERR_NO_QUORUM;
    struct response *response = get(target_of("/v1/kv/", key));
    cr_assert_eq(response->status, 503);
    cr_assert_not_null(strstr(body_of(response), "no_quorum"));
    cr_assert_not_null(header(response, "Retry-After"));
    cr_assert_not(fake.fetch_was_patient);
    expect("GET", target_of("/key-value-store/", key), NULL, 503,
           "{\"error\":\"Shard is down\",\"message\":\"Error in GET\"}");
    cr_assert(fake.fetch_was_patient);
    expect("GET", target_of("/kvs?key=", key), NULL, 503,
           "{\"msg\":\"error\",\"error\":\"key value store is not available\"}");
    cr_assert_eq(get("/v1/kv")->status, 503);
    cr_assert_eq(get("/v1/kv?count_only=1")->status, 503);
    expect("GET", SHARD "shard-id-key-count/3", NULL, 503,
           "{\"error\":\"Shard is down\",\"message\":\"Error in GET\"}");
    cr_assert_eq(get(SHARD "shard-id-key-count/1")->status, 200, "the other shard is up");
    cr_assert_gt(fake.fetches_cancelled_count, 0, "the other tablets are still asked");
}

Test(http_shards, what_the_node_refuses_is_refused)
{
    fake.fetch_refusals[TABLETS_COUNT] = TL_ERR_FULL;
    cr_assert_eq(get("/v1/kv")->status, 429);
    cr_assert_eq(get("/v1/kv?count_only=1")->status, 429);
    cr_assert_eq(fake.fetches_cancelled_count, 2 * (TABLETS_COUNT - 1));
    cr_assert_null(fake.fetches);
}

Test(http_shards, a_request_that_is_disposed_of_cancels_its_fetches)
{
    fake.is_held = true;
    struct exchange *exchange = server_begin_exchange("GET", "/v1/kv", "");
    cr_assert_eq(server->exchanges_waiting_count, 1);
    server_end_exchange(exchange);
    cr_assert_eq(server->exchanges_waiting_count, 0);
    cr_assert_eq(fake.fetches_cancelled_count, TABLETS_COUNT);
    cr_assert_null(fake.fetches);
}

/* ---- shards and partitions ---- */

Test(http_shards, shards_as_they_are)
{
    add_rows(200, "k");
    uint32_t odd_count = 0;
    for (uint32_t i = 0; i < fake.rows_count; i++) {
        odd_count += tablet_of_key(bytes_of(fake.rows[i].key)) % 2;
    }
    expect("GET", SHARD "shard-ids", NULL, 200,
           "{\"message\":\"Shard IDs retrieved successfully\",\"shard-ids\":[1,3]}");
    expect("GET", SHARD "node-shard-id", NULL, 200,
           "{\"message\":\"Shard ID of the node retrieved successfully\",\"shard-id\":1}");
    expect("GET", SHARD "shard-id-members/3", NULL, 200,
           "{\"message\":\"Members of shard ID retrieved successfully\",\"shard-id-members\":"
           "[\"two.test:8082\"]}");
    char expected[128];
    (void)snprintf(expected, sizeof expected,
                   "{\"message\":\"Key count of shard ID retrieved successfully\","
                   "\"shard-id-key-count\":%u}",
                   (unsigned)(200 - odd_count));
    expect("GET", SHARD "shard-id-key-count/3", NULL, 200, expected);
    static const char *const outsiders[] = {"0", "2", "4", "24", "25", "32", "33", "64", "x"};
    for (size_t i = 0; i < TL_COUNT_OF(outsiders); i++) {
        expect("GET", target_of(SHARD "shard-id-members/", outsiders[i]), NULL, 404,
               "{\"message\":\"ERROR: shard-id does not exist\"}");
        expect("GET", target_of(SHARD "shard-id-key-count/", outsiders[i]), NULL, 404,
               "{\"message\":\"ERROR: shard-id does not exist\"}");
    }
    (void)snprintf(expected, sizeof expected, "{\"count\":%u}", (unsigned)odd_count);
    expect("GET", "/kvs/get_number_of_keys", NULL, 200, expected);
    expect("GET", "/kvs/get_partition_id", NULL, 200, "{\"msg\":\"success\",\"partition_id\":0}");
    expect("GET", "/kvs/get_all_partition_ids", NULL, 200,
           "{\"msg\":\"success\",\"partition_id_list\":[0,2]}");
    expect("GET", "/kvs/get_partition_members?partition_id=2", NULL, 200,
           "{\"msg\":\"success\",\"partition_members\":[\"two.test:8082\"]}");
    static const char *const no_partitions[] = {"1", "3", "24", "31", "18446744073709551615"};
    for (size_t i = 0; i < TL_COUNT_OF(no_partitions); i++) {
        expect("GET", target_of("/kvs/get_partition_members?partition_id=", no_partitions[i]), NULL,
               404, "{\"msg\":\"error\",\"error\":\"partition does not exist\"}");
    }
}

/* Two members share an address while a node that has lost its disk replaces its old membership. */
Test(http_shards, an_address_is_listed_once)
{
    memcpy(fake.status.members[2].address, "two.test:8082", sizeof "two.test:8082");
    fake.status.member_shards[2] = 3;
    expect("GET", SHARD "shard-id-members/3", NULL, 200,
           "{\"message\":\"Members of shard ID retrieved successfully\",\"shard-id-members\":"
           "[\"two.test:8082\"]}");
}

Test(http_shards, a_node_may_belong_to_no_shard)
{
    add_rows(50, "k");
    fake.status.member_shards[0] = 0;
    expect("GET", SHARD "node-shard-id", NULL, 200,
           "{\"message\":\"Shard ID of the node retrieved successfully\",\"shard-id\":\"None\"}");
    expect("GET", "/kvs/get_partition_id", NULL, 404,
           "{\"msg\":\"error\",\"error\":\"this node has no partition\"}");
    expect("GET", "/kvs/get_number_of_keys", NULL, 200, "{\"count\":0}");
    expect("GET", "/kvs/get_all_partition_ids", NULL, 200,
           "{\"msg\":\"success\",\"partition_id_list\":[0,2]}");
    cr_assert_eq(get("/key-value-store/k0001")->status, 200);
}

Test(http_shards, a_change_responds_when_it_is_done)
{
    fake.report.is_complete = true;
    expect("PUT", SHARD "reshard", "{\"shard-count\":2}", 200,
           "{\"message\":\"Resharding done successfully\"}");
    cr_assert_eq(fake.seen_change.kind, NODE_CHANGE_RESHARD);
    cr_assert_eq(fake.seen_change.shards, 2);
    expect("PUT", SHARD "reshard", "{\"shard-count\":18446744073709551615}", 200,
           "{\"message\":\"Resharding done successfully\"}");
    cr_assert_eq(fake.seen_change.shards, TABLETS_COUNT, "more cannot be had either");
    expect("PUT", SHARD "add-member/3", "{\"socket-address\":\"three.test:8083\"}", 200,
           "{\"message\":\"Member added to shard 3\"}");
    cr_assert_eq(fake.seen_change.kind, NODE_CHANGE_ASSIGN);
    cr_assert_eq(fake.seen_change.shards, 3);
    cr_assert_str_eq(fake.seen_change.address, "three.test:8083");
    fake.report.is_complete = false;
    expect("PUT", SHARD "reshard", "{\"shard-count\":2}", 503, "{\"message\":\"Still under way\"}");
}

Test(http_shards, a_refused_change_gives_the_reason)
{
    static const struct {
        const char *code;
        const char *target;
        int status;
        const char *response;
    } cases[] = {
        {"too_few_members", SHARD "reshard", 400,
         "{\"message\":\"Not enough nodes to provide fault-tolerance with the given shard "
         "count!\"}"},
        {"shard_without_quorum", SHARD "reshard", 503, "{\"message\":\"No quorum of shard 3\"}"},
        {"by_replicas", SHARD "reshard", 400, "{\"message\":\"why\"}"},
        {"shard_too_small", SHARD "add-member/3", 401, "{\"message\":\"Fault-Tolerance error3\"}"},
        {"unknown_member", SHARD "add-member/3", 404,
         "{\"error\":\"Socket address does not exist in the view\",\"message\":\"Error in PUT\"}"},
        {"shard_without_quorum", SHARD "add-member/3", 503,
         "{\"message\":\"No quorum of shard 3\"}"},
    };
    for (size_t i = 0; i < TL_COUNT_OF(cases); i++) {
        fake.report = (struct node_change_report){
            .refusal_code = cases[i].code, .refusal = "why", .shard = 3};
        bool is_reshard = strstr(cases[i].target, "reshard") != NULL;
        expect("PUT", cases[i].target,
               is_reshard ? "{\"shard-count\":2}" : "{\"socket-address\":\"three.test:8083\"}",
               cases[i].status, cases[i].response);
    }
}

Test(http_shards, an_impossible_request_gives_the_reason)
{
    expect("PUT", SHARD "reshard", "{\"shard-count\":0}", 400,
           "{\"error\":\"Shard count is not valid\",\"message\":\"Error in PUT\"}");
    expect("PUT", SHARD "add-member/3", "{\"socket-address\":\"two.test:8082\"}", 404,
           "{\"message\":\"Node already in shard 3\"}");
    expect("PUT", SHARD "add-member/2", "{\"socket-address\":\"three.test:8083\"}", 401,
           "{\"message\":\"Trying to add to nonexistent shard\"}");
    expect(
        "PUT", SHARD "add-member/3", "{\"socket-address\":\"\"}", 404,
        "{\"error\":\"Socket address does not exist in the view\",\"message\":\"Error in PUT\"}");
    cr_assert_eq(fake.changes_count, 0);
    cr_assert_eq(fake.writes_count, 0);
}

Test(http_shards_as_strings, ids_are_joined)
{
    expect("GET", SHARD "shard-ids", NULL, 200,
           "{\"message\":\"Shard IDs retrieved successfully\",\"shard-ids\":\"1,3\"}");
    fake_add_row(key_of(false), "v", 7);
    struct response *response = get(target_of("/key-value-store/", key_of(false)));
    cr_assert_not_null(strstr(body_of(response), "\"shard-id\":\"3\"}"));
}

/* ---- status pages of a sharded cluster ---- */

/* A node reports the Raft groups of which it has replicas, and these need not include group 1. */
Test(http_shards, a_node_describes_the_tablets_that_it_has)
{
    static const char *const targets[] = {"/v1/status",           "/v1/cluster", "/admin/status",
                                          "/readyz?verbose",      "/metrics",    "/livez",
                                          "/key-value-store-view"};
    fake.status.groups_count = 3;
    fake.status.groups[1] = 5;
    fake.status.groups[2] = 24;
    for (size_t i = 0; i < TL_COUNT_OF(targets); i++) {
        cr_assert_eq(get(targets[i])->status, 200, "%s", targets[i]);
    }
    const char *body = body_of(get("/v1/cluster"));
    cr_assert_not_null(strstr(body, "24"));
    cr_assert_not_null(strstr(body_of(get("/metrics")), "group=\"24\""));
    cr_assert_null(strstr(body_of(get("/metrics")), "group=\"1\""));
}
