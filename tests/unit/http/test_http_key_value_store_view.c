/* Tests of /key-value-store-view: its messages, its statuses, and the requests that it passes to
 * the node. */

#include <stdio.h>

#include "http_client.h"
#include "tests/lib/unit.h"

TestSuite(http_view, .init = server_begin, .fini = server_end);

#define VIEW "/key-value-store-view"

static void expect(struct response *response, int status, const char *body)
{
    cr_assert_eq(response->status, status, "%d: %s", response->status, body_of(response));
    cr_assert_str_eq(body_of(response), body);
    cr_assert_str_eq(header(response, "Content-Type"), "application/json");
}

static void expect_view(const char *addresses)
{
    char body[512];
    snprintf(body, sizeof body, "{\"message\":\"View retrieved successfully\",\"view\":\"%s\"}",
             addresses);
    expect(request("GET", VIEW, "", NULL), 200, body);
}

static void expect_error(struct response *response, int status, const char *method,
                         const char *error)
{
    char body[512];
    snprintf(body, sizeof body, "{\"error\":\"%s\",\"message\":\"Error in %s\"}", error, method);
    expect(response, status, body);
}

static const char new_address[] = "{\"socket-address\": \"four.test:8084\"}";

Test(http_view, the_view_holds_the_running_members_in_order)
{
    expect_view("one.test:8081,two.test:8082,three.test:8083");
    fake.status.member_is_up[1] = false;
    expect_view("one.test:8081,three.test:8083");
    fake.status.member_is_up[1] = true;
    fake.status.member_roles[0] = MEMBER_LEAVING;
    expect_view("two.test:8082,three.test:8083");
}

/* A node that restarts with an empty disk joins as a new member, so two members temporarily share
 * an address. The response must list that address once, in its original position. */
Test(http_view, an_address_that_is_taken_over_keeps_its_place)
{
    fake.status.members[3] = fake.status.members[1];
    fake.status.members[3].store_id.bytes[0]++;
    fake.status.member_roles[3] = MEMBER_SUCCESSOR;
    fake.status.members_count = 4;
    expect_view("one.test:8081,two.test:8082,three.test:8083");
    fake.status.member_is_up[1] = false;
    expect_view("one.test:8081,three.test:8083");
    fake.status.member_is_up[3] = true;
    expect_view("one.test:8081,two.test:8082,three.test:8083");
}

Test(http_view, a_node_is_added)
{
    fake.report = (struct node_change_report){.is_changed = true, .is_complete = true};
    expect(request("PUT", VIEW, "", new_address), 201,
           "{\"message\":\"Replica added successfully to the view\"}");
    cr_assert_eq(fake.seen_change.kind, NODE_CHANGE_ADD);
    cr_assert_str_eq(fake.seen_change.address, "four.test:8084");
    cr_assert_str_eq(fake.seen_change.peer_address, "four.test:18084");
    cr_assert_gt(fake.seen_change.await_until_ns, fake.seen_change.deadline_ns);
    (void)request("PUT", VIEW, "Content-Type: text/plain\r\n", "{\"SA\": \"five.test:8085/99\"}");
    cr_assert_str_eq(fake.seen_change.peer_address, "five.test:99");
}

/* A request to add an existing cluster member is refused only if that member is running. */
Test(http_view, a_member_is_added_when_it_is_down_and_not_when_it_is_up)
{
    const char *two = "{\"socket-address\": \"two.test:8082\"}";
    expect_error(request("PUT", VIEW, "", two), 404, "PUT",
                 "Socket address already exists in the view");
    cr_assert_eq(fake.changes_count, 0);
    fake.status.member_is_up[1] = false;
    fake.report.is_complete = true;
    cr_assert_eq(request("PUT", VIEW, "", two)->status, 201);
    cr_assert_eq(fake.changes_count, 1);
}

Test(http_view, a_node_is_deleted_once)
{
    const char *two = "{\"socket-address\": \"two.test:8082\"}";
    fake.report = (struct node_change_report){.is_changed = true, .is_complete = true};
    expect(request("DELETE", VIEW, "", two), 200,
           "{\"message\":\"Replica deleted successfully from the view\"}");
    cr_assert_eq(fake.seen_change.kind, NODE_CHANGE_REMOVE);
    cr_assert_str_eq(fake.seen_change.address, "two.test:8082");
    fake.report.is_changed = false;
    expect_error(request("DELETE", VIEW, "", two), 404, "DELETE",
                 "Socket address does not exist in the view");
}

Test(http_view, without_an_address_nothing_is_asked_of_the_node)
{
    static const char *const bodies[] = {
        NULL, "", "{}", "{\"socket-address\": null}", "{\"SA\": \"\"}", "{\"address\": \"a:1\"}"};
    for (size_t i = 0; i < TL_COUNT_OF(bodies); i++) {
        expect_error(request("PUT", VIEW, "", bodies[i]), 404, "PUT", "Socket address wasn't sent");
        expect_error(request("DELETE", VIEW, "", bodies[i]), 404, "DELETE",
                     "Socket address wasn't sent");
    }
    expect_error(request("PUT", VIEW, "", "{"), 400, "PUT", "Body is not valid JSON");
    cr_assert_eq(request("PUT", VIEW, "", "{\"SA\": \"four.test\"}")->status, 400);
    cr_assert_eq(request("PUT", VIEW, "", "{\"SA\": \"four.test:60000\"}")->status, 400);
    cr_assert_eq(request("DELETE", VIEW, "", "{\"SA\": \"\\u0000:1\"}")->status, 400);
    cr_assert_eq(fake.changes_count, 0);
}

Test(http_view, changes_that_fail_say_why)
{
    fake.report =
        (struct node_change_report){.refusal_code = "node_unreachable", .refusal = "no node"};
    struct response *response = request("PUT", VIEW, "", new_address);
    expect_error(response, 503, "PUT", "Socket address does not answer");
    cr_assert_str_eq(header(response, "Trilith-Outcome"), "not_executed");
    fake.report = (struct node_change_report){.refusal_code = "last_voter", .refusal = "the last"};
    expect_error(request("DELETE", VIEW, "", new_address), 409, "DELETE", "the last");
    fake.report = (struct node_change_report){.is_changed = true};
    response = request("PUT", VIEW, "", new_address);
    expect_error(response, 503, "PUT", "Still under way");
    cr_assert_str_eq(header(response, "Trilith-Outcome"), "unknown");
    fake.change_err = TL_ERR_NO_QUORUM;
    expect_error(request("PUT", VIEW, "", new_address), 503, "PUT", "Shard is down");
    fake.change_refusal = TL_ERR_STARTING;
    expect_error(request("PUT", VIEW, "", new_address), 503, "PUT", "Shard is down");
}

Test(http_view, other_methods_are_not_supported)
{
    struct response *response = request("POST", VIEW, "", new_address);
    expect_error(response, 405, "POST", "This method is unsupported.");
    cr_assert_str_eq(header(response, "Allow"), "GET, HEAD, PUT, DELETE");
}
