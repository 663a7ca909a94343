/* Tests of the cluster overview: ring buffers, caching, malicious and silent peers, and event
 * messages. */

#include <jansson.h>
#include <stdlib.h>
#include <unistd.h>

#include "http_client.h"
#include "src/http/overview/overview.h"
#include "tests/lib/unit.h"

TestSuite(http_overview, .init = server_begin_with_faults, .fini = server_end);

#define PEERS_COUNT 2u
#define GOOD_REPLY "{\"samples\":[],\"raft\":[]}"

/* Returns whether the response contains the text. */
static bool shows(const char *target, const char *text)
{
    struct response *response = request("GET", target, "", NULL);
    json_decref(json_of(response, 200));
    return strstr(body_of(response), text) != NULL;
}

static const json_t *node_at(const json_t *root, size_t at)
{
    return json_array_get(json_object_get(root, "nodes"), at);
}

Test(http_overview, the_rings_keep_the_newest_samples_and_only_changed_states)
{
    for (uint64_t i = 1; i <= SAMPLES_MAX + 10; i++) {
        fake.status.free_bytes = i;
        fake.group.raft.last = 100 + i / 100;
        recorder_sample(server);
    }
    json_t *root = json_of(request("GET", "/v1/overview/history?group=1", "", NULL), 200);
    const json_t *samples = json_object_get(node_at(root, 0), "samples");
    cr_assert_eq(json_array_size(samples), SAMPLES_MAX);
    cr_assert_geq(number(json_array_get(samples, 0), "free_bytes"), 11);
    cr_assert_eq(number(json_array_get(samples, SAMPLES_MAX - 1), "free_bytes"), SAMPLES_MAX + 10);
    cr_assert(json_is_null(json_object_get(json_array_get(samples, 0), "p50_us")));
    cr_assert_eq(json_array_size(json_object_get(node_at(root, 0), "raft")), 7u);
    json_decref(root);
}

Test(http_overview, terms_that_have_left_memory_are_remembered)
{
    fake.group.runs = (struct raft_runs){.count = 2, .all = {{1, 1}, {10, 3}}};
    recorder_sample(server);
    fake.group.runs = (struct raft_runs){.count = 2, .all = {{50, 3}, {70, 4}}};
    fake.group.raft.first = 5;
    cr_assert(shows("/v1/overview", "\"terms\":[[5,1],[10,3],[70,4]]"));
}

Test(http_overview, only_the_direct_status_describes_the_caller)
{
    json_t *root = json_of(request("GET", "/v1/status", "", NULL), 200);
    const json_t *caller = json_object_get(root, "caller");
    cr_assert(json_is_null(json_object_get(caller, "name")));
    cr_assert(json_is_true(json_object_get(caller, "admin")));
    json_decref(root);
    cr_assert_not(shows("/v1/overview", "\"caller\""));
}

Test(http_overview, background_reads_are_no_traffic)
{
    static const char background[] = "Trilith-Background: true\r\n";
    cr_assert_eq(request("GET", "/v1/kv/k", background, NULL)->status, 404);
    fake.read_is_ready = false;
    fake.read_err = fake.write_err = TL_ERR_NO_QUORUM;
    cr_assert_eq(request("HEAD", "/v1/kv/k", background, NULL)->status, 503);
    cr_assert_eq(request("GET", "/v1/kv/k", "Trilith-Background: false\r\n", NULL)->status, 503);
    cr_assert_eq(request("PUT", "/v1/kv/k", background, "v")->status, 503);

    const char *metrics = body_of(request("GET", "/metrics", "", NULL));
    cr_assert(strstr(metrics, "{family=\"background\",method=\"GET\",status=\"404\"} 1\n"));
    cr_assert(strstr(metrics, "{family=\"background\",method=\"HEAD\",status=\"503\"} 1\n"));
    cr_assert(strstr(metrics, "{family=\"kv\",method=\"GET\",status=\"503\"} 1\n"));
    cr_assert(strstr(metrics, "{family=\"kv\",method=\"PUT\",status=\"503\"} 1\n"));

    memset(&server->traffic, 0, sizeof server->traffic);
    cr_assert_eq(request("GET", "/v1/kv/k", background, NULL)->status, 503);
    cr_assert_eq(server->traffic.reads_count + server->traffic.errors_count, 0u);
    cr_assert_eq(server->traffic.latency_us.count, 0u);
}

Test(http_overview, clients_share_one_round)
{
    fake.inquiry_reply = bytes_of(GOOD_REPLY);
    server_turn();
    cr_assert_eq(fake.inquiries_count, 0u);
    uint64_t begun_ns = clock_boottime_ns();
    for (int i = 0; i < 10; i++) cr_assert(shows("/v1/overview", "\"report\":" GOOD_REPLY));
    uint64_t rounds_count = 1 + (clock_boottime_ns() - begun_ns) / 1000000u / ROUND_FRESH_MS;
    cr_assert_leq(fake.inquiries_count, PEERS_COUNT * rounds_count);
}

Test(http_overview, an_invalid_reply_is_not_embedded)
{
    static const char *const replies[] = {
        "", "[]", "{}", "{\"samples\":[],\"raft\":7}", GOOD_REPLY "}],\"x\":[{", "{\"\xff\":1}"};
    for (size_t i = 0; i < TL_COUNT_OF(replies); i++) {
        fake.inquiry_reply = bytes_of(replies[i]);
        inquirer_outdate(server);
        cr_assert(shows("/v1/overview", "\"reason\":\"unreachable\",\"age_ms\":null"), "%zu", i);
    }
    cr_assert(shows("/v1/events", "\"unreachable\":[\"two.test:8082\",\"three.test:8083\"]"));
}

Test(http_overview, a_silent_member_is_asked_only_once)
{
    fake.are_peers_silent = true;
    for (int i = 0; i < 3; i++) {
        inquirer_outdate(server);
        cr_assert(shows("/v1/overview", "\"reachable\":false"));
    }
    cr_assert_eq(fake.inquiries_count, PEERS_COUNT);
}

/* Adds running members until the fake cluster has its maximum size. */
static void enlarge(void)
{
    struct node_status *status = &fake.status;
    while (status->members_count < SHARDED_MEMBERS_MAX) {
        uint32_t at = status->members_count++;
        struct member *member = &status->members[at];
        (void)text_format(member->address, sizeof member->address, "node%u.test:8080", at);
        memset(&member->store_id, (int)(0x40 + at), sizeof member->store_id);
        status->member_roles[at] = MEMBER_ACTIVE;
        status->member_is_connected[at] = status->member_is_up[at] = true;
    }
}

static struct buf *reply_to_peer(enum inquiry_kind kind, uint32_t from)
{
    const struct inquiry inquiry = {.kind = kind, .from = fake.status.members[from].store_id};
    return fake.inquiries.on_inquiry(fake.inquiries.context, &inquiry);
}

Test(http_overview, the_report_for_a_peer_does_not_grow_with_the_cluster)
{
    struct buf *small = reply_to_peer(INQUIRY_REPORT, 1);
    enlarge();
    struct buf *large = reply_to_peer(INQUIRY_REPORT, 1);
    cr_assert_lt(large->count, small->count);
    buf_release(small);
    buf_release(large);
    fake.inquiry_reply = bytes_of(GOOD_REPLY);
    cr_assert(shows("/v1/overview", "{\"address\":\"node127.test:8080\",\"peer_address\""));
}

static size_t json_allocations_count;

static void *count_allocation(size_t bytes)
{
    json_allocations_count++;
    return malloc(bytes);
}

/* The parser allocates each number, so the allocations of a turn show how much it has parsed. */
Test(http_overview, the_reports_of_a_large_cluster_are_parsed_once_and_over_many_turns)
{
    enum { NUMBERS_COUNT = 2000, ALL_COUNT = NUMBERS_COUNT * (SHARDED_MEMBERS_MAX - 1) };
    static const char head[] = "GET /v1/overview HTTP/1.1\r\nHost: test\r\n\r\n";
    char reply[2 * NUMBERS_COUNT + 32] = "{\"samples\":[],\"raft\":[0";
    size_t count = strlen(reply);
    for (int i = 1; i < NUMBERS_COUNT; i++) count += text_format(reply + count, 3, ",0");
    (void)text_format(reply + count, 3, "]}");
    enlarge();
    fake.inquiry_reply = bytes_of(reply);
    json_set_alloc_funcs(count_allocation, free);

    int fd = client_connect();
    client_send(fd, head, strlen(head));
    uint64_t begun_ns = clock_boottime_ns();
    while (json_allocations_count < ALL_COUNT) {
        size_t before = json_allocations_count;
        server_turn();
        cr_assert_lt(json_allocations_count - before, ALL_COUNT / 4u);
        cr_assert_lt(clock_boottime_ns() - begun_ns, UINT64_C(20000000000));
    }
    cr_assert(strstr(body_of(client_receive(fd, true)), "\"findings\":[{") != NULL);

    json_allocations_count = 0;
    client_send(fd, head, strlen(head));
    cr_assert_eq(client_receive(fd, true)->status, 200);
    bool is_same_round = fake.inquiries_count == SHARDED_MEMBERS_MAX - 1;
    cr_assert(!is_same_round || json_allocations_count < ALL_COUNT / 4u);
    (void)close(fd);
}

Test(http_overview, a_large_cluster_is_asked_in_batches)
{
    enlarge();
    fake.are_peers_silent = true;
    uint64_t begun_ns = clock_boottime_ns();
    cr_assert(shows("/v1/overview", "\"reachable\":false"));
    uint64_t batches_count = SHARDED_MEMBERS_MAX / ROUND_BATCH_MAX;
    cr_assert_geq((clock_boottime_ns() - begun_ns) / 1000000u,
                  (batches_count - 1) * ROUND_BATCH_WAIT_MS);
    cr_assert_eq(fake.inquiries_count, SHARDED_MEMBERS_MAX - 1);
}

Test(http_overview, a_planned_stop_is_announced_only_to_connected_members)
{
    fake.status.member_is_connected[1] = false;
    fake.status.member_is_connected[2] = true;
    http_server_announce_stop(server);
    cr_assert_eq(fake.inquiries_count, 1u);
}

Test(http_overview, a_fault_without_a_valid_reply_has_an_unknown_outcome)
{
    static const char target[] = "/v1/faults/pause?node=two.test:8082";
    fake.inquiry_reply = bytes_of("\x7f");
    expect_failure(request("POST", target, "", "{\"ms\":1}"), 504, "node_unreachable");
    fake.inquiry_reply = bytes_of("\x01");
    expect_failure(request("POST", target, "", "{\"ms\":1}"), 403, "fault_injection_off");
}

Test(http_overview, a_malformed_fault_of_a_peer_is_refused)
{
    static const char *const bodies[] = {"", "\xffpause", "\x05pause", "\x05pause{\"ms\":-1}"};
    for (size_t i = 0; i < TL_COUNT_OF(bodies); i++) {
        const struct inquiry inquiry = {.kind = INQUIRY_FAULT, .body = bytes_of(bodies[i])};
        struct buf *reply = fake.inquiries.on_inquiry(fake.inquiries.context, &inquiry);
        cr_assert(reply->count == 1 && reply->data[0] != 0, "%zu", i);
        buf_release(reply);
    }
}

static void expect_event(const char *sentence)
{
    uint64_t begun_ns = clock_boottime_ns();
    for (; !shows("/v1/events", sentence); inquirer_outdate(server)) {
        cr_assert_lt(clock_boottime_ns() - begun_ns, UINT64_C(20000000000), "%s", sentence);
    }
}

Test(http_overview, damage_repair_snapshots_and_removals_are_described)
{
    observer_check(server);
    fake.group.raft.installs_count++;
    observer_check(server);
    fake.group.is_damaged = true;
    observer_check(server);
    fake.group.is_damaged = false;
    fake.status.members_count--;
    observer_check(server);
    expect_event(FAKE_ADDRESS " installed a snapshot.");
    expect_event(FAKE_ADDRESS " found damage in its table.");
    expect_event(FAKE_ADDRESS " repaired its table from another replica.");
    expect_event("three.test:8083 was removed from the cluster.");
}

/* Lets the observer check the status, and returns the number of events that it has recorded. */
static uint64_t count_new_events(void)
{
    uint64_t count = observer_events(server)->added_count;
    observer_check(server);
    return observer_events(server)->added_count - count;
}

static uint64_t set_member(bool is_connected, bool is_up)
{
    fake.status.member_is_connected[1] = is_connected;
    fake.status.member_is_up[1] = is_up;
    return count_new_events();
}

static void restart_observer(void)
{
    observer_destroy(server);
    observer_create(server);
}

Test(http_overview, only_a_member_that_was_live_fails_and_returns)
{
    restart_observer();
    cr_assert_eq(set_member(false, true) + set_member(false, false) + set_member(true, true), 0u);
    cr_assert_eq(set_member(false, true) + set_member(true, true), 0u);
    cr_assert_eq(set_member(false, false), 1u);
    cr_assert_eq(set_member(true, true), 1u);
    expect_event("two.test:8082 stopped responding.");
    expect_event("two.test:8082 is responding again.");
}

Test(http_overview, a_move_that_is_older_than_the_process_does_not_begin_again)
{
    fake_shard();
    fake.tablets[0].is_settled = false;
    restart_observer();
    observer_check(server);
    fake.tablets[0].replicas[0]++;
    cr_assert_eq(count_new_events(), 0u);
    for (uint32_t i = 0; i < TABLETS_COUNT; i++) fake.tablets[i].is_settled = true;
    cr_assert_eq(count_new_events(), 0u);

    fake.tablets[0].replicas[0]++;
    cr_assert_eq(count_new_events(), 1u);
    cr_assert_eq(count_new_events(), 1u);
    expect_event("The move of tablets finished");
}

Test(http_overview, an_event_names_all_its_groups)
{
    fake_shard();
    restart_observer();
    observer_check(server);
    expect_event("\"kind\":\"started\",\"level\":\"info\",\"group\":null,\"groups\":[],");
    expect_event("\"group\":null,\"groups\":[0,1,3,5,7,9,11,13,15,17,19,21,23],"
                 "\"text\":\"" FAKE_ADDRESS " was elected leader of 12 tablets. "
                 "Terms by group: 0=4, 1=4, 3=4, 5=4, ");
}

Test(http_overview, an_election_is_not_dated_before_the_previous_one_of_its_group)
{
    fake_shard();
    restart_observer();
    fake.status.groups_count = 2;
    observer_check(server);

    raft_id self = fake.group.raft.leader;
    fake.status.groups[0] = 3;
    fake.status.groups_count = 1;
    fake.group.raft.leader = store_id_raft(&fake.status.members[1].store_id);
    observer_check(server);
    fake.group.raft.leader = self;
    fake.group.raft.term++;
    observer_check(server);
    expect_event("\"groups\":[0,1],\"text\":\"" FAKE_ADDRESS " was elected");
    expect_event("\"groups\":[3],\"text\":\"" FAKE_ADDRESS " was elected");
}

Test(http_overview, parameters_are_checked)
{
    static const char *const targets[] = {"/v1/overview?group=1", "/v1/overview/history?group=25",
                                          "/v1/events?limit=0", "/v1/events?limit=1001",
                                          "/v1/events?since=now"};
    for (size_t i = 0; i < TL_COUNT_OF(targets); i++) {
        expect_failure(request("GET", targets[i], "", NULL), 400, "bad_request");
    }
}
