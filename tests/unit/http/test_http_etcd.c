/* Tests that the errors of the etcd API tell a client whether its call may have had an effect. The
 * tests send JSON requests, and script errors that a real cluster rarely produces. */

#include <unistd.h>

#include "http_client.h"
#include "tests/lib/unit.h"

#define PUT "{\"key\":\"YQ==\"}"
#define PUT_WITH_PREVIOUS "{\"key\":\"YQ==\",\"prev_kv\":true}"

TestSuite(http_etcd, .init = server_begin, .fini = server_end, .timeout = 600);

static void expect_error(const char *path, const char *body, int status, const char *text)
{
    json_t *error = json_of(request("POST", path, "", body), status);
    const char *found = json_string_value(json_object_get(error, "error"));
    cr_assert(strstr(found, text) != NULL, "%s", found);
    json_decref(error);
}

Test(http_etcd, only_a_write_that_was_not_executed_has_no_leader)
{
    fake.write_err = TL_ERR_NO_LEADER;
    expect_error("/v3/kv/put", PUT, 503, "etcdserver: no leader");
    fake.write_err = TL_ERR_UNKNOWN;
    expect_error("/v3/kv/put", PUT, 503, "etcdserver: request timed out");
}

Test(http_etcd, a_failed_read_after_a_write_leaves_the_outcome_unknown)
{
    fake.result =
        (struct kv_result){.status = KV_REPLACED, .group_revision = 5, .time_us = UINT64_MAX / 2};
    fake.read_err = TL_ERR_NO_LEADER;
    fake.read_is_ready = false;
    expect_error("/v3/kv/put", PUT_WITH_PREVIOUS, 503, "etcdserver: request timed out");
    cr_assert_eq(fake.writes_count, 1);
}

Test(http_etcd, a_damaged_row_is_reported_and_not_returned)
{
    fake_set_row("a", "", bytes_of("value"), 2);
    fake.row->data[fake.row->count - 1] ^= 1;
    expect_error("/v3/kv/range", PUT, 503, "etcdserver: no leader");
    cr_assert(fake.is_damaged);
}

#define PUT_OP "{\"request_put\":" PUT "}"

Test(http_etcd, only_compound_transactions_have_the_flag)
{
    fake.write_err = TL_ERR_UNKNOWN;
    expect_error("/v3/kv/txn", "{\"success\":[{\"request_txn\":{}}," PUT_OP "]}", 503, "timed out");
    cr_assert(fake.command.is_compound);
    expect_error("/v3/kv/txn", "{\"success\":[{\"request_txn\":{\"success\":[" PUT_OP "]}}]}", 503,
                 "timed out");
    cr_assert_not(fake.command.is_compound);
}

Test(http_etcd, a_cluster_with_shards_refuses_every_call)
{
    fake_shard();
    expect_error("/v3/kv/put", PUT, 501, "shards");
    expect_error("/v3/watch", "{\"create_request\":" PUT "}", 501, "shards");
    expect_untouched();
}

Test(http_etcd, defragment_reports_why_it_cannot_start)
{
    fake.maintenance_err = TL_ERR_NO_SPACE;
    expect_error("/v3/maintenance/defragment", "{}", 429, "database space exceeded");
    fake.maintenance_err = TL_ERR_BUSY;
    expect_error("/v3/maintenance/defragment", "{}", 503, "etcdserver: no leader");
}

Test(http_etcd, a_write_that_waits_is_canceled_at_its_deadline)
{
    fake.is_held = true;
    json_decref(json_of(request("POST", "/v3/kv/put", "Grpc-Timeout: 20m\r\n", PUT), 504));
    cr_assert_eq(fake.writes_cancelled_count, 1);
}

Test(http_etcd, a_watch_beyond_the_limit_does_not_end_its_stream)
{
    static const char head[] = "POST /v3/watch HTTP/1.0\r\nContent-Length: 66\r\n\r\n";
    static const char create[] = "{\"create_request\":" PUT "}";
    fake.watch_err = TL_ERR_FULL;
    fake.read_is_ready = false;
    int fd = client_connect();
    client_send(fd, head, strlen(head));
    for (int i = 0; i < 2; i++) client_send(fd, create, strlen(create));

    char text[4096] = "";
    (void)client_receive_bytes(fd, text, sizeof text - 1);
    const char *first = strstr(text, "too many requests");
    cr_assert(first != NULL && strstr(first + 1, "too many requests") != NULL, "%s", text);
    cr_assert_null(strstr(text, "\"error\""));
    close(fd);
}
