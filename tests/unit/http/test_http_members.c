/* Tests of the HTTP endpoints that change the cluster's membership. */

#include <jansson.h>
#include <unistd.h>

#include "http_client.h"
#include "tests/lib/unit.h"

TestSuite(http_members, .init = server_begin, .fini = server_end);

#define MEMBERS "/v1/cluster/members"
#define RESHARD "/v1/cluster/reshard"
#define JSON "Content-Type: application/json\r\n"

Test(http_members, an_added_member_is_accepted)
{
    fake.report = (struct node_change_report){.is_changed = true,
                                              .epoch = 7,
                                              .can_lose_before = 1,
                                              .can_lose_after = 2,
                                              .bytes_to_move = 4096};
    json_t *root = json_of(request("POST", MEMBERS, JSON, "{\"address\": \"n4:8084\"}"), 202);
    cr_assert(json_is_true(json_object_get(root, "changed")));
    cr_assert(json_is_false(json_object_get(root, "dry_run")));
    cr_assert(json_is_null(json_object_get(root, "refused")));
    cr_assert_eq(number(root, "epoch"), 7);
    cr_assert_eq(number(root, "can_lose_before"), 1);
    cr_assert_eq(number(root, "can_lose_after"), 2);
    cr_assert_eq(number(root, "bytes_to_move"), 4096);
    cr_assert_str_eq(json_string_value(json_object_get(root, "address")), "n4:8084");
    json_decref(root);
    cr_assert_eq(fake.seen_change.kind, NODE_CHANGE_ADD);
    cr_assert_not(fake.seen_change.is_dry_run);
    cr_assert_str_eq(fake.seen_change.address, "n4:8084");
    cr_assert_str_eq(fake.seen_change.peer_address, "n4:18084");
    cr_assert_gt(fake.seen_change.deadline_ns, 0);
}

Test(http_members, a_member_may_be_named_with_its_peer_port)
{
    (void)request("POST", MEMBERS, JSON, "{\"address\": \"n4:8084/99\"}");
    cr_assert_str_eq(fake.seen_change.address, "n4:8084");
    cr_assert_str_eq(fake.seen_change.peer_address, "n4:99");
}

Test(http_members, a_high_port_names_a_member_and_a_joiner_only_with_its_peer_port)
{
    fake.report = (struct node_change_report){.is_changed = true};
    json_decref(json_of(request("DELETE", MEMBERS "/n2:60000", "", NULL), 202));
    cr_assert_str_eq(fake.seen_change.address, "n2:60000");
    json_decref(json_of(request("POST", MEMBERS, JSON, "{\"address\": \"n4:60000/99\"}"), 202));
    cr_assert_str_eq(fake.seen_change.peer_address, "n4:99");
    struct response *response = request("POST", MEMBERS, JSON, "{\"address\": \"n4:60000\"}");
    expect_failure(response, 400, "bad_request");
    cr_assert_not_null(strstr(body_of(response), "HOST:PORT/PEERPORT"), "%s", body_of(response));
}

Test(http_members, what_is_so_already_is_ok)
{
    fake.report = (struct node_change_report){.epoch = 7};
    json_t *root = json_of(request("DELETE", MEMBERS "/n2:8082", "", NULL), 200);
    cr_assert(json_is_false(json_object_get(root, "changed")));
    json_decref(root);
    cr_assert_eq(fake.seen_change.kind, NODE_CHANGE_REMOVE);
    cr_assert_str_eq(fake.seen_change.address, "n2:8082");
}

Test(http_members, an_address_that_no_member_has_is_not_found)
{
    fake.report = (struct node_change_report){.epoch = 7, .is_complete = true, .is_unknown = true};
    expect_failure(request("DELETE", MEMBERS "/n9:8082", "", NULL), 404, "unknown_member");
    expect_failure(request("DELETE", MEMBERS "/n9:8082?dry_run=1", "", NULL), 404,
                   "unknown_member");
}

Test(http_members, a_refusal_is_a_conflict_and_in_a_dry_run_a_result)
{
    fake.report = (struct node_change_report){
        .can_lose_after = -1, .refusal_code = "would_lose_quorum", .refusal = "too few are left"};
    expect_failure(request("DELETE", MEMBERS "/n2:8082", "", NULL), 409, "would_lose_quorum");
    json_t *root = json_of(request("DELETE", MEMBERS "/n2:8082?dry_run=1", "", NULL), 200);
    cr_assert(fake.seen_change.is_dry_run);
    cr_assert(json_is_true(json_object_get(root, "dry_run")));
    cr_assert_eq(number(root, "can_lose_after"), -1);
    cr_assert_str_eq(json_string_value(json_object_get(root, "refused")), "would_lose_quorum");
    cr_assert_str_eq(json_string_value(json_object_get(root, "reason")), "too few are left");
    json_decref(root);
}

Test(http_members, errors_of_the_node_are_returned_as_for_writes)
{
    fake.change_refusal = TL_ERR_STARTING;
    expect_failure(request("DELETE", MEMBERS "/n2:8082", "", NULL), 503, "starting");
    fake.change_refusal = TL_OK;
    fake.change_err = TL_ERR_NO_QUORUM;
    expect_failure(request("DELETE", MEMBERS "/n2:8082", "", NULL), 503, "no_quorum");
    fake.change_err = TL_ERR_UNKNOWN;
    expect_failure(request("POST", MEMBERS, JSON, "{\"address\": \"n4:8084\"}"), 504, "unknown");
}

Test(http_members, malformed_requests_never_reach_the_node)
{
    static const char *const bodies[] = {
        "",
        "{}",
        "[]",
        "\"n4:8084\"",
        "{\"address\": 1}",
        "{\"address\": \"n4\"}",
        "{\"address\": \"n4:0\"}",
        "{\"address\": \"n4:8084/x\"}",
        "{\"address\": \"n4:8084\", \"role\": \"voter\"}",
    };
    for (size_t i = 0; i < TL_COUNT_OF(bodies); i++) {
        expect_failure(request("POST", MEMBERS, JSON, bodies[i]), 400, "bad_request");
    }
    expect_failure(request("POST", MEMBERS "?dry_run=2", JSON, "{\"address\": \"n4:8084\"}"), 400,
                   "bad_request");
    expect_failure(request("DELETE", MEMBERS "/n2:8082?force=1", "", NULL), 400, "bad_request");
    expect_failure(request("DELETE", MEMBERS "/", "", NULL), 400, "bad_request");
    expect_failure(request("DELETE", MEMBERS "/n2", "", NULL), 400, "bad_request");
    expect_failure(request("DELETE", MEMBERS "/n2:8082", "", "body"), 400, "bad_request");
    cr_assert_eq(fake.changes_count, 0);
}

Test(http_members, other_methods_are_not_allowed)
{
    struct response *response = request("GET", MEMBERS, "", NULL);
    cr_assert_eq(response->status, 405);
    cr_assert_str_eq(header(response, "Allow"), "POST");
    response = request("POST", MEMBERS "/n2:8082", "", "x");
    cr_assert_eq(response->status, 405);
    cr_assert_str_eq(header(response, "Allow"), "PUT, DELETE");
}

/* ---- changing the number of shards ---- */

Test(http_members, resharding_is_accepted_or_awaited)
{
    fake.report = (struct node_change_report){.is_changed = true, .epoch = 7, .bytes_to_move = 9};
    json_t *root = json_of(request("POST", RESHARD, JSON, "{\"shards\": 3}"), 202);
    cr_assert_eq(number(root, "shards"), 3);
    cr_assert_eq(number(root, "epoch"), 7);
    cr_assert_eq(number(root, "bytes_to_move"), 9);
    cr_assert_null(json_object_get(root, "address"));
    json_decref(root);
    cr_assert_eq(fake.seen_change.kind, NODE_CHANGE_RESHARD);
    cr_assert_eq(fake.seen_change.shards, 3);
    cr_assert_eq(fake.seen_change.await_until_ns, 0);
    json_decref(json_of(request("POST", RESHARD "?wait=1", JSON, "{\"shards\": 3}"), 504));
    cr_assert_neq(fake.seen_change.await_until_ns, 0);
    fake.report.is_complete = true;
    json_decref(json_of(request("POST", RESHARD "?wait=1", JSON, "{\"shards\": 3}"), 200));
    cr_assert_not(fake.seen_change.is_dry_run);
    json_decref(
        json_of(request("POST", RESHARD "?dry_run=1&wait=1", JSON, "{\"shards\": 24}"), 200));
    cr_assert(fake.seen_change.is_dry_run);
    cr_assert_eq(fake.seen_change.await_until_ns, 0, "nothing would come");
}

Test(http_members, resharding_may_be_refused)
{
    fake.report = (struct node_change_report){.refusal_code = "not_sharded", .refusal = "why"};
    expect_failure(request("POST", RESHARD, JSON, "{\"shards\": 2}"), 409, "not_sharded");
    expect_failure(request("POST", RESHARD "?wait=1", JSON, "{\"shards\": 2}"), 409, "not_sharded");
    json_t *root = json_of(request("POST", RESHARD "?dry_run=1", JSON, "{\"shards\": 2}"), 200);
    cr_assert_str_eq(json_string_value(json_object_get(root, "refused")), "not_sharded");
    json_decref(root);
}

Test(http_members, malformed_resharding_never_reaches_the_node)
{
    static const char *const bodies[] = {
        "",
        "[]",
        "{}",
        "{\"shards\": 0}",
        "{\"shards\": -1}",
        "{\"shards\": 25}",
        "{\"shards\": 1e300}",
        "{\"shards\": 1.5}",
        "{\"shards\": \"2\"}",
        "{\"shards\": 2, \"address\": \"n4:8084\"}",
    };
    for (size_t i = 0; i < TL_COUNT_OF(bodies); i++) {
        expect_failure(request("POST", RESHARD, JSON, bodies[i]), 400, "bad_request");
    }
    expect_failure(request("POST", RESHARD "?wait=2", JSON, "{\"shards\": 2}"), 400, "bad_request");
    expect_failure(request("POST", RESHARD "?now=1", JSON, "{\"shards\": 2}"), 400, "bad_request");
    struct response *response = request("GET", RESHARD, "", NULL);
    cr_assert_eq(response->status, 405);
    cr_assert_str_eq(header(response, "Allow"), "POST");
    cr_assert_eq(fake.changes_count, 0);
}

Test(http_members, the_cluster_page_tells_roles_and_epoch)
{
    fake.status.member_roles[2] = MEMBER_LEAVING;
    json_t *root = json_of(request("GET", "/v1/cluster", "", NULL), 200);
    cr_assert_eq(number(root, "placement_epoch"), 6);
    const json_t *members = json_object_get(root, "members");
    cr_assert_str_eq(json_string_value(json_object_get(json_array_get(members, 0), "role")),
                     "voter");
    cr_assert_str_eq(json_string_value(json_object_get(json_array_get(members, 2), "role")),
                     "leaving");
    json_decref(root);
}
