/* Tests of the HTTP endpoint that transfers leadership. */

#include <jansson.h>
#include <unistd.h>

#include "http_client.h"
#include "tests/lib/unit.h"

TestSuite(http_leader, .init = server_begin, .fini = server_end);

#define LEADER "/v1/cluster/leader"
#define JSON "Content-Type: application/json\r\n"
#define TWO_ID 0x2222222222222222u

static void set_true(void *context)
{
    *(bool *)context = true;
}

static void expect_text(const json_t *root, const char *name, const char *value)
{
    const char *text = json_string_value(json_object_get(root, name));
    cr_assert_not_null(text, "%s is no string", name);
    cr_assert_str_eq(text, value);
}

Test(http_leader, a_transfer_responds_when_it_is_done)
{
    fake.leader_transfer_report =
        (struct node_leader_transfer_report){.is_changed = true, .from = FAKE_ID, .to = TWO_ID};
    json_t *root =
        json_of(request("POST", LEADER, JSON, "{\"group\":0,\"address\":\"two.test:8082\"}"), 200);
    cr_assert_eq(fake.seen_leader_transfer.group, 0);
    cr_assert_str_eq(fake.seen_leader_transfer.address, "two.test:8082");
    cr_assert_not(fake.seen_leader_transfer.is_dry_run);
    cr_assert_gt(fake.seen_leader_transfer.deadline_ns, 0);
    cr_assert(json_is_true(json_object_get(root, "changed")));
    cr_assert(json_is_false(json_object_get(root, "dry_run")));
    cr_assert_eq(json_integer_value(json_object_get(root, "group")), 0);
    expect_text(root, "from", FAKE_ADDRESS);
    expect_text(root, "leader", "two.test:8082");
    cr_assert(json_is_null(json_object_get(root, "refused")));
    json_decref(root);
}

Test(http_leader, a_high_port_names_a_member)
{
    json_decref(json_of(request("POST", LEADER, JSON, "{\"address\":\"two.test:60000\"}"), 200));
    cr_assert_str_eq(fake.seen_leader_transfer.address, "two.test:60000");
}

Test(http_leader, group_and_address_may_be_left_out)
{
    fake.leader_transfer_report =
        (struct node_leader_transfer_report){.is_changed = true, .to = TWO_ID};
    json_t *root = json_of(request("POST", LEADER, JSON, "{}"), 200);
    cr_assert_eq(fake.seen_leader_transfer.group, NODE_DATA_GROUP);
    cr_assert_str_eq(fake.seen_leader_transfer.address, "");
    cr_assert(json_is_null(json_object_get(root, "from")), "not known");
    json_decref(root);
}

Test(http_leader, a_refusal_is_a_conflict_and_in_a_dry_run_a_result)
{
    fake.leader_transfer_report =
        (struct node_leader_transfer_report){.from = FAKE_ID,
                                             .to = FAKE_ID,
                                             .refusal_code = "target_unreachable",
                                             .refusal = "a sentence"};
    expect_failure(request("POST", LEADER, JSON, "{\"address\":\"two.test:8082\"}"), 409,
                   "target_unreachable");
    json_t *root =
        json_of(request("POST", LEADER "?dry_run=1", JSON, "{\"address\":\"two.test:8082\"}"), 200);
    cr_assert(fake.seen_leader_transfer.is_dry_run);
    cr_assert(json_is_false(json_object_get(root, "changed")));
    expect_text(root, "refused", "target_unreachable");
    expect_text(root, "reason", "a sentence");
    json_decref(root);
}

Test(http_leader, errors_of_the_node_have_their_status)
{
    fake.leader_transfer_err = TL_ERR_TIMEOUT;
    expect_failure(request("POST", LEADER, JSON, "{}"), 503, "timeout");
    fake.leader_transfer_err = TL_ERR_UNKNOWN;
    expect_failure(request("POST", LEADER, JSON, "{}"), 504, "unknown");
    fake.leader_transfer_refusal = TL_ERR_STOPPING;
    expect_failure(request("POST", LEADER, JSON, "{}"), 503, "stopping");
    fake.leader_transfer_refusal = TL_ERR_NOT_FOUND;
    expect_failure(request("POST", LEADER, JSON, "{\"group\":9}"), 404, "no_group");
}

Test(http_leader, what_is_not_right_never_reaches_the_node)
{
    static const char *const bodies[] = {
        "",
        "[]",
        "{\"group\":\"1\"}",
        "{\"group\":-1}",
        "{\"group\":1.5}",
        "{\"group\":9000000000000000000}",
        "{\"address\":7}",
        "{\"address\":\"\"}",
        "{\"address\":\"nowhere\"}",
        "{\"address\":\"two.test:8082\",\"force\":true}",
    };
    for (size_t i = 0; i < TL_COUNT_OF(bodies); i++) {
        expect_failure(request("POST", LEADER, JSON, bodies[i]), 400, "bad_request");
    }
    expect_failure(request("POST", LEADER "?dry_run=yes", JSON, "{}"), 400, "bad_request");
    expect_failure(request("POST", LEADER "?group=1", JSON, "{}"), 400, "bad_request");
    expect_failure(request("GET", LEADER, "", NULL), 405, "method_not_allowed");
    cr_assert_eq(fake.leader_transfers_count, 0);
}

Test(http_leader, a_response_during_the_shutdown_closes_the_connection)
{
    int fd = client_connect();
    const char *post = "POST " LEADER " HTTP/1.1\r\nHost: t\r\n" JSON "Content-Length: 2\r\n\r\n{}";
    client_send(fd, post, strlen(post));
    cr_assert_eq(client_receive(fd, true)->status, 200);
    bool is_closed = false;
    http_server_close(server, set_true, &is_closed);
    server_turn();
    fake.leader_transfer_refusal = TL_ERR_STOPPING; /* Simulate a node that is shutting down. */
    client_send(fd, post, strlen(post));
    struct response *response = client_receive(fd, true);
    cr_assert_eq(response->status, 503);
    cr_assert_str_eq(header(response, "Connection"), "close");
    cr_assert(client_sees_end(fd));
    for (int i = 0; i < 100 && !is_closed; i++) server_turn();
    cr_assert(is_closed);
    server_set_closed();
    (void)close(fd);
}
