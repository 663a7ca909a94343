/* Tests of the HTTP server's status pages, metrics, connection handling and shutdown. */

#include <fcntl.h>
#include <jansson.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <sys/epoll.h>
#include <sys/ioctl.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <unistd.h>

#include "http_client.h"
#include "src/http/protocol/protocol.h"
#include "tests/lib/unit.h"
#include "trilith/base/log.h"

TestSuite(http_server, .init = server_begin, .fini = server_end);

static json_t *document(const char *target, int status)
{
    return json_of(request("GET", target, "", NULL), status);
}

static const char *string(const json_t *object, const char *name)
{
    return json_string_value(json_object_get(object, name));
}

/* ---- status pages ---- */

Test(http_server, admin_status_of_a_leader_has_every_field)
{
    json_t *root = document("/admin/status", 200);
    cr_assert_str_eq(string(root, "self"), FAKE_ADDRESS);
    cr_assert_str_eq(string(root, "leader"), FAKE_ADDRESS);
    cr_assert(json_is_true(json_object_get(root, "has_quorum")));
    static const struct {
        const char *name;
        long long value;
    } expected[] = {
        {"state", 2},
        {"partner_nodes_count", 2},
        {"partner_node_status_server_two.test:8082", 2},
        {"partner_node_status_server_three.test:8083", 2},
        {"log_len", 80},
        {"last_applied", 77},
        {"commit_idx", 78},
        {"leader_commit_idx", 78},
        {"raft_term", 4},
        {"next_node_idx_count", 2},
        {"match_idx_count", 2},
        {"next_node_idx_server_two.test:8082", 81},
        {"match_idx_server_three.test:8083", 78},
        {"readonly_nodes_count", 0},
    };
    for (size_t i = 0; i < TL_COUNT_OF(expected); i++) {
        cr_assert_eq(number(root, expected[i].name), expected[i].value, "%s", expected[i].name);
    }
    (void)number(root, "uptime");
    (void)number(root, "self_code_version");
    (void)number(root, "enabled_code_version");
    cr_assert_not_null(string(root, "version"));
    cr_assert_str_eq(string(root, "revision"), "deprecated");
    json_decref(root);
}

Test(http_server, admin_status_of_a_lost_follower_names_no_leader)
{
    fake.group.raft.role = RAFT_FOLLOWER;
    fake.group.raft.leader = RAFT_ID_NONE;
    fake.group.raft.has_quorum = false;
    fake.status.member_is_connected[1] = false;
    json_t *root = document("/admin/status", 200);
    cr_assert(json_is_null(json_object_get(root, "leader")));
    cr_assert(json_is_false(json_object_get(root, "has_quorum")));
    cr_assert_eq(number(root, "state"), 0);
    cr_assert_eq(number(root, "partner_node_status_server_two.test:8082"), 0);
    cr_assert_eq(number(root, "next_node_idx_count"), 0);
    cr_assert_eq(number(root, "match_idx_count"), 0);
    cr_assert_null(json_object_get(root, "next_node_idx_server_two.test:8082"));
    json_decref(root);
    fake.group.raft.role = RAFT_CANDIDATE;
    root = document("/admin/status", 200);
    cr_assert_eq(number(root, "state"), 1);
    json_decref(root);
}

Test(http_server, status_pages_respond_before_there_is_a_cluster)
{
    fake.status.groups_count = 0;
    fake.status.members_count = 0;
    fake.status.stage = NODE_STAGE_BOOTSTRAP;
    fake.has_no_group = true;
    fake.readiness.is_ready = false;
    static const char *const targets[] = {"/admin/status", "/v1/status", "/v1/cluster"};
    for (size_t i = 0; i < TL_COUNT_OF(targets); i++) {
        json_decref(document(targets[i], 200));
    }
    cr_assert_eq(request("GET", "/metrics", "", NULL)->status, 200);
}

Test(http_server, status_lists_groups_queues_and_disk)
{
    histogram_add(&fake.metrics.log_commit_idle_us, 400);
    json_t *root = document("/v1/status", 200);
    const json_t *group = json_array_get(json_object_get(root, "groups"), 1);
    cr_assert_eq(number(group, "group"), 1);
    cr_assert_str_eq(string(group, "role"), "leader");
    cr_assert_eq(number(group, "commit"), 78);
    cr_assert_eq(number(group, "durable"), 79);
    cr_assert_eq(strlen(string(group, "rows_digest")), 32);
    const json_t *commit = json_object_get(json_object_get(root, "disk"), "log_commit");
    cr_assert_eq(number(commit, "p99_us"), 400);
    cr_assert_eq(number(json_object_get(root, "queues"), "requests_max"), NODE_REQUESTS_MAX);
    json_decref(root);
}

Test(http_server, status_and_cluster_list_snapshots_in_progress)
{
    fake.transfers_count = 2;
    fake.transfers[0] = (struct node_transfer_status){.is_outgoing = true,
                                                      .group = 1,
                                                      .peer = fake.group.raft.peers[0].id,
                                                      .stage = "send",
                                                      .index = 70,
                                                      .bytes_done = 1000,
                                                      .bytes = 4000,
                                                      .bytes_per_s = 500};
    fake.transfers[1] = (struct node_transfer_status){
        .peer = fake.group.raft.peers[1].id, .stage = "receive", .bytes = 9};
    static const char *const targets[] = {"/v1/status", "/v1/cluster"};
    for (size_t i = 0; i < TL_COUNT_OF(targets); i++) {
        json_t *root = document(targets[i], 200);
        const json_t *transfers = json_object_get(root, "transfers");
        cr_assert_eq(json_array_size(transfers), 2);
        const json_t *out = json_array_get(transfers, 0);
        cr_assert_str_eq(string(out, "to"), "two.test:8082");
        cr_assert_str_eq(string(out, "stage"), "send");
        cr_assert_eq(number(out, "bytes_done"), 1000);
        cr_assert_eq(number(out, "bytes"), 4000);
        cr_assert_eq(number(out, "bytes_per_s"), 500);
        const json_t *in = json_array_get(transfers, 1);
        cr_assert_str_eq(string(in, "from"), "three.test:8083");
        cr_assert_null(json_object_get(in, "bytes_per_s"));
        json_decref(root);
    }
}

static long long can_lose(void)
{
    json_t *root = document("/v1/cluster", 200);
    long long count = number(root, "can_lose");
    json_decref(root);
    return count;
}

Test(http_server, cluster_reports_what_can_be_lost)
{
    cr_assert_eq(can_lose(), 1);
    fake.quorums[1].can_lose = -1;
    cr_assert_eq(can_lose(), -1);
}

Test(http_server, before_there_is_a_cluster_can_lose_is_unknown)
{
    fake.status.groups_count = 0;
    json_t *root = document("/v1/cluster", 200);
    cr_assert(json_is_null(json_object_get(root, "can_lose")));
    json_decref(root);
    struct response *response = request("GET", "/metrics", "", NULL);
    cr_assert_null(strstr(body_of(response), "trilith_can_lose"));
}

Test(http_server, can_lose_is_a_metric_to_be_alarmed_by)
{
    struct response *response = request("GET", "/metrics", "", NULL);
    cr_assert_not_null(strstr(body_of(response), "\ntrilith_can_lose 1\n"));
    fake.quorums[0].can_lose = -1;
    response = request("GET", "/metrics", "", NULL);
    cr_assert_not_null(strstr(body_of(response), "\ntrilith_can_lose -1\n"));
}

Test(http_server, cluster_lists_members_and_leaders)
{
    fake.status.member_is_connected[2] = false;
    json_t *root = document("/v1/cluster", 200);
    const json_t *members = json_object_get(root, "members");
    cr_assert_eq(json_array_size(members), 3);
    cr_assert_str_eq(string(json_array_get(members, 1), "address"), "two.test:8082");
    cr_assert(json_is_true(json_object_get(json_array_get(members, 1), "live")));
    cr_assert(json_is_false(json_object_get(json_array_get(members, 2), "live")));
    cr_assert_eq(json_array_size(json_object_get(root, "groups")), 2);
    const json_t *group = json_array_get(json_object_get(root, "groups"), 0);
    cr_assert_str_eq(string(group, "leader"), FAKE_ADDRESS);
    cr_assert_eq(number(group, "term"), 4);
    json_decref(root);
}

Test(http_server, a_replica_that_differs_is_named)
{
    fake.group.digests = NODE_DIGESTS_DIFFER;
    fake.group.differs_at = 512;
    fake.group.differing_count = 1;
    fake.group.differing[0] = store_id_raft(&fake.status.members[2].store_id);
    static const char *const targets[] = {"/v1/status", "/v1/cluster"};
    for (size_t i = 0; i < TL_COUNT_OF(targets); i++) {
        json_t *root = document(targets[i], 200);
        const json_t *group = json_array_get(json_object_get(root, "groups"), 1);
        cr_assert_str_eq(string(group, "digests"), "differ");
        cr_assert_eq(number(group, "differs_at"), 512);
        const json_t *differing = json_object_get(group, "differing");
        cr_assert_eq(json_array_size(differing), 1);
        cr_assert_str_eq(json_string_value(json_array_get(differing, 0)), "three.test:8083");
        json_decref(root);
    }
}

Test(http_server, a_diverged_node_reports_it_on_every_page)
{
    fake.readiness = (struct node_readiness){.reason = "diverged"};
    fake.status.is_diverged = true;
    fake.group.digests = NODE_DIGESTS_DIVERGED;
    fake.group.differs_at = 256;
    fake.read_refusal = TL_ERR_DIVERGED;
    fake.write_refusal = TL_ERR_DIVERGED;
    struct response *response = request("GET", "/readyz", "", NULL);
    cr_assert_eq(response->status, 503);
    cr_assert_not_null(strstr(body_of(response), "diverged"));
    json_t *root = document("/v1/status", 200);
    const json_t *group = json_array_get(json_object_get(root, "groups"), 1);
    cr_assert_str_eq(string(group, "digests"), "diverged");
    json_decref(root);
    response = request("GET", "/metrics", "", NULL);
    cr_assert_not_null(strstr(body_of(response), "trilith_diverged{group=\"1\"} 1\n"));
    static const char *const methods[] = {"GET", "PUT"};
    for (size_t i = 0; i < TL_COUNT_OF(methods); i++) {
        root =
            json_loads(body_of(request(methods[i], "/v1/kv/k", "", i == 0 ? NULL : "1")), 0, NULL);
        const json_t *error = json_object_get(root, "error");
        cr_assert_str_eq(string(error, "code"), "diverged");
        cr_assert_str_eq(string(error, "outcome"), "not_executed");
        json_decref(root);
    }
}

Test(http_server, readyz_gives_the_reason)
{
    struct response *response = request("GET", "/readyz", "", NULL);
    cr_assert_eq(response->status, 200);
    fake.readiness.is_ready = false;
    const char *sentence = "waiting for three.test:8083 to reply";
    memcpy(fake.status.waits_for, sentence, strlen(sentence) + 1);
    response = request("GET", "/readyz", "", NULL);
    cr_assert_eq(response->status, 503);
    cr_assert_not_null(strstr(body_of(response), sentence));
    json_t *root = document("/readyz?verbose", 503);
    cr_assert_str_eq(string(root, "reason"), sentence);
    json_decref(root);
    cr_assert_eq(request("GET", "/livez", "", NULL)->status, 200);
}

Test(http_server, readyz_names_what_is_missing)
{
    fake.readiness = (struct node_readiness){
        .reason = "group 0: catching up with the leader", .catching_up = 1, .not_voting = 3};
    struct response *response = request("GET", "/readyz", "", NULL);
    cr_assert_eq(response->status, 503);
    cr_assert_str_eq(body_of(response), "not ready: group 0: catching up with the leader\n");
    json_t *root = document("/readyz?verbose", 503);
    cr_assert_str_eq(string(root, "reason"), fake.readiness.reason);
    cr_assert_eq(number(root, "group"), 0);
    cr_assert_eq(json_array_size(json_object_get(root, "catching_up")), 1);
    cr_assert_eq(json_array_size(json_object_get(root, "not_voting")), 2);
    json_decref(root);
}

Test(http_server, a_ready_node_reports_lost_quorums_and_new_replicas)
{
    fake.readiness.without_leader = 1u << 0 | 1u << 13;
    fake.readiness.not_voting = 1u << 5;
    struct response *response = request("GET", "/readyz", "", NULL);
    cr_assert_eq(response->status, 200);
    cr_assert_str_eq(body_of(response), "ready\ngroups without a leader: 0 13\n"
                                        "groups whose replica here lags or does not vote: 5\n");
    const char *metrics = body_of(request("GET", "/metrics", "", NULL));
    cr_assert_not_null(strstr(metrics, "\ntrilith_groups_without_leader 2\n"));
    cr_assert_not_null(strstr(metrics, "\ntrilith_replicas_not_ready 1\n"));
}

Test(http_server, pages_are_for_looking_at)
{
    static const char *const targets[] = {
        "/v1/status", "/v1/cluster", "/admin/status", "/metrics", "/livez", "/readyz", "/"};
    for (size_t i = 0; i < TL_COUNT_OF(targets); i++) {
        struct response *response = request("POST", targets[i], "", "");
        cr_assert_eq(response->status, 405, "%s", targets[i]);
        cr_assert_str_eq(header(response, "Allow"), "GET, HEAD");
        cr_assert_eq(request("HEAD", targets[i], "", NULL)->status, 200, "%s", targets[i]);
        char target[64];
        (void)snprintf(target, sizeof target, "%s?x=1", targets[i]);
        cr_assert_eq(request("GET", target, "", NULL)->status, 400, "%s", target);
    }
}

static double sample(const struct response *response, const char *name)
{
    for (const char *at = body_of(response); at != NULL; at = strchr(at, '\n')) {
        at += at[0] == '\n';
        size_t count = strlen(name);
        if (strncmp(at, name, count) == 0 && at[count] == ' ') return strtod(at + count, NULL);
    }
    return -1;
}

Test(http_server, metrics_count_what_was_served)
{
    (void)request("PUT", "/v1/kv/k", "", "v");
    (void)request("PUT", "/v1/kv/k", "", "v");
    (void)request("GET", "/v1/kv/k", "", NULL);
    const char *garbage = "\1\2\3\r\n\r\n";
    int fd = client_connect();
    client_send(fd, garbage, strlen(garbage));
    (void)close(fd);
    struct response *response = request("GET", "/metrics", "", NULL);
    cr_assert_eq(sample(response,
                        "trilith_http_requests_total{family=\"kv\",method=\"PUT\",status=\"201\"}"),
                 2);
    cr_assert_eq(sample(response,
                        "trilith_http_requests_total{family=\"kv\",method=\"GET\",status=\"404\"}"),
                 1);
    cr_assert_eq(sample(response, "trilith_http_connections_accepted_total"), 5);
    cr_assert_gt(sample(response, "trilith_resident_memory_bytes"), 1e6);
}

Test(http_server, metrics_of_the_node_are_there)
{
    fake.metrics.reads_linearizable_count = 17;
    for (uint64_t us = 1; us <= 1000; us++) histogram_add(&fake.metrics.log_commit_idle_us, us);
    for (uint64_t ms = 4; ms <= 6; ms++) histogram_add(&fake.pump_metrics.loop_cpu_us, ms * 1000);
    struct response *response = request("GET", "/metrics", "", NULL);
    cr_assert_eq(sample(response, "trilith_reads_total{consistency=\"linearizable\"}"), 17);
    cr_assert_eq(sample(response, "trilith_log_commit_seconds_bucket{flush=\"0\",le=\"0.000255\"}"),
                 255);
    cr_assert_eq(sample(response, "trilith_log_commit_seconds_bucket{flush=\"0\",le=\"+Inf\"}"),
                 1000);
    cr_assert_eq(sample(response, "trilith_log_commit_seconds_count{flush=\"0\"}"), 1000);
    cr_assert_eq(sample(response, "trilith_log_commit_seconds_count{flush=\"1\"}"), 0);
    cr_assert_eq(sample(response, "trilith_loop_turn_cpu_seconds_bucket{le=\"0.004095\"}"), 1);
    cr_assert_eq(sample(response, "trilith_loop_turn_cpu_seconds_bucket{le=\"0.005119\"}"), 2);
    cr_assert_eq(sample(response, "trilith_loop_turn_cpu_seconds_bucket{le=\"0.006143\"}"), 3);
    cr_assert_eq(sample(response, "trilith_loop_turn_cpu_seconds_count"), 3);
    cr_assert_eq(sample(response, "trilith_raft_term{group=\"1\"}"), 4);
    cr_assert_eq(sample(response, "trilith_ready"), 1);
}

Test(http_server, log_lines_that_are_dropped_are_counted)
{
    int ends[2];
    cr_assert_eq(pipe2(ends, O_NONBLOCK), 0);
    /* Fill the pipe so that log lines cannot be written. */
    while (write(ends[1], "x", 1) == 1) continue;
    log_redirect(ends[1], NULL);
    for (int i = 0; i < 3; i++) log_event(LOG_LEVEL_INFO, "tick", NULL);
    log_redirect(STDERR_FILENO, NULL);
    struct response *response = request("GET", "/metrics", "", NULL);
    cr_assert_eq(sample(response, "trilith_log_lines_dropped_total"), 3);
}

/* ---- handling of client connections ---- */

Test(http_server, pipelined_requests_are_served_in_order)
{
    const char *three = "PUT /v1/kv/a HTTP/1.1\r\nHost: t\r\nContent-Length: 1\r\n\r\n1"
                        "GET /livez HTTP/1.1\r\nHost: t\r\n\r\n"
                        "GET /v1/kv/a HTTP/1.1\r\nHost: t\r\n\r\n";
    int fd = client_connect();
    client_send(fd, three, strlen(three));
    cr_assert_eq(client_receive(fd, true)->status, 201);
    cr_assert_str_eq(body_of(client_receive(fd, true)), "ok\n");
    cr_assert_eq(client_receive(fd, true)->status, 404);
    (void)close(fd);
}

Test(http_server, client_that_left_has_the_response_to_its_write_discarded)
{
    fake.is_held = true;
    const char *put = "PUT /v1/kv/a HTTP/1.1\r\nHost: t\r\nContent-Length: 1\r\n\r\n1";
    int fd = client_connect();
    client_send(fd, put, strlen(put));
    for (int i = 0; i < 100 && fake.writes == NULL; i++) server_turn();
    cr_assert_not_null(fake.writes);
    (void)close(fd);
    for (int i = 0; i < 10; i++) server_turn();
    fake.is_held = false;
    for (int i = 0; i < 10; i++) server_turn();
    cr_assert_eq(request("GET", "/livez", "", NULL)->status, 200);
}

static double metric(const char *name)
{
    return sample(request("GET", "/metrics", "", NULL), name);
}

/* Sends a malformed request, and checks that the server responds with an error and closes the
 * connection. */
static void send_unreadable(const char *text)
{
    int fd = client_connect();
    client_send(fd, text, strlen(text));
    while (client_receive(fd, true)->status < 400) continue;
    cr_assert(client_sees_end(fd), "%s", text);
    (void)close(fd);
}

Test(http_server, no_cache_may_keep_an_response)
{
    static const char *const targets[] = {
        "/v1/kv/absent",
        "/v1/kv?limit=0",
        "/keys/absent",
        "/key-value-store/absent",
        "/kvs?key=a",
        "/v1/cluster",
        "/metrics",
        "/nowhere",
        "/",
        "/ui/absent.js",
    };
    for (size_t i = 0; i < TL_COUNT_OF(targets); i++) {
        const char *value = header(request("GET", targets[i], "", NULL), "Cache-Control");
        cr_assert_not_null(value, "%s", targets[i]);
        cr_assert_str_eq(value, "no-store", "%s", targets[i]);
    }
}

Test(http_server, what_http_cannot_parse_is_counted)
{
    static const char *const texts[] = {
        "\1\2\3\r\n\r\n",
        "GET /livez HTTP/3.0\r\n\r\n",
        "GET /livez HTTP/1.1\r\nno colon\r\n\r\n",
        /* Garbage must be rejected even if it follows a valid request on the same connection. */
        "GET /livez HTTP/1.1\r\nHost: t\r\n\r\n\1\2\3\r\n\r\n",
        "PUT /v1/kv/k HTTP/1.1\r\nContent-Length: -1\r\n\r\n",
        "PUT /v1/kv/k HTTP/1.1\r\nTransfer-Encoding: gzip\r\n\r\n",
        "PUT /v1/kv/k HTTP/1.1\r\nContent-Length: 1\r\nExpect: tea\r\n\r\nx",
    };
    (void)close(client_connect()); /* A connection that sends nothing is not a malformed request. */
    for (size_t i = 0; i < TL_COUNT_OF(texts); i++) {
        send_unreadable(texts[i]);
        cr_assert_eq(metric("trilith_http_bad_requests_total"), (double)(i + 1), "%s", texts[i]);
    }
}

Test(http_server, a_turn_accepts_a_burst_of_connections_up_to_its_limit)
{
    int fds[2 * ADMISSION_TURN_ACCEPTS_MAX];
    for (uint32_t i = 0; i < TL_COUNT_OF(fds); i++) fds[i] = client_connect();
    (void)uv_run(server_loop(), UV_RUN_NOWAIT);
    cr_assert_eq(server->counters.connections_accepted_count, ADMISSION_TURN_ACCEPTS_MAX);
    for (uint32_t i = 0; i < TL_COUNT_OF(fds); i++) (void)close(fds[i]);
}

Test(http_server, connections_over_the_limit_are_closed_and_counted)
{
    int fds[TEST_CONNECTIONS_MAX];
    for (uint32_t i = 0; i < TL_COUNT_OF(fds); i++) {
        fds[i] = client_connect();
        server_turn();
    }
    int refused = client_connect();
    cr_assert(client_sees_end(refused));
    (void)close(refused);
    const char *get = "GET /livez HTTP/1.1\r\nHost: t\r\n\r\n";
    for (uint32_t i = 0; i < TL_COUNT_OF(fds); i++) {
        client_send(fds[i], get, strlen(get));
        cr_assert_eq(client_receive(fds[i], true)->status, 200, "those before it are served");
        (void)close(fds[i]);
    }
    for (int i = 0; i < 100; i++) server_turn();
    cr_assert_eq(metric("trilith_http_connections_refused_total"), 1);
}

/* Returns the server's descriptor for a client's connection. The server runs in this process, so
 * its socket can be found by the client's port. */
static int server_end_of(int client)
{
    struct sockaddr_in own;
    socklen_t count = sizeof own;
    cr_assert_eq(getsockname(client, (struct sockaddr *)&own, &count), 0);
    for (int fd = 0; fd < 256; fd++) {
        struct sockaddr_in peer;
        count = sizeof peer;
        if (getpeername(fd, (struct sockaddr *)&peer, &count) != 0) continue;
        if (peer.sin_family == AF_INET && peer.sin_port == own.sin_port) return fd;
    }
    return -1;
}

Test(http_server, client_that_does_not_take_its_response_is_not_kept)
{
    int fd = client_connect();
    int accepted = -1;
    for (int i = 0; i < 100 && accepted < 0; i++) {
        server_turn();
        accepted = server_end_of(fd);
    }
    unsigned timeout_ms = 0;
    socklen_t count = sizeof timeout_ms;
    cr_assert_eq(getsockopt(accepted, IPPROTO_TCP, TCP_USER_TIMEOUT, &timeout_ms, &count), 0);
    cr_assert_eq(timeout_ms, 75000);

    /* That timeout also ends TCP's keepalive, which must have time to repeat a lost probe. */
    unsigned interval_s = 0;
    cr_assert_eq(getsockopt(accepted, IPPROTO_TCP, TCP_KEEPINTVL, &interval_s, &count), 0);
    cr_assert_leq(HTTP_TCP_KEEPALIVE_S + 10 * interval_s, timeout_ms / 1000);
    (void)close(fd);
}

/* ---- reading from sockets ---- */

static uint32_t registrations_count;

/* Replaces the C library's epoll_ctl() to count how often libuv registers a descriptor. */
int epoll_ctl(int epoll, int operation, int fd, struct epoll_event *event)
{
    if (operation == EPOLL_CTL_ADD) registrations_count++;
    return (int)syscall(SYS_epoll_ctl, epoll, operation, fd, event);
}

static const char small_put[] = "PUT /v1/kv/a HTTP/1.1\r\nHost: t\r\nContent-Length: 1\r\n\r\n1";

Test(http_server, a_socket_is_registered_once_for_all_its_requests)
{
    int fd = client_connect();
    client_send(fd, small_put, strlen(small_put));
    cr_assert_eq(client_receive(fd, true)->status, 201);
    uint32_t count_before = registrations_count;
    cr_assert_gt(count_before, 0, "libuv does not call the function above");
    for (int i = 0; i < 20; i++) {
        client_send(fd, small_put, strlen(small_put));
        cr_assert_eq(client_receive(fd, true)->status, 201);
    }
    cr_assert_eq(registrations_count, count_before);
    (void)close(fd);
}

static void send_and_hold(int fd)
{
    fake.is_held = true;
    client_send(fd, small_put, strlen(small_put));
    for (int i = 0; i < 1000 && fake.writes == NULL; i++) server_turn();
    cr_assert_not_null(fake.writes);
}

Test(http_server, what_comes_before_the_response_stays_in_the_socket)
{
    int fd = client_connect();
    send_and_hold(fd);
    static const char get[] = "GET /livez HTTP/1.1\r\nHost: t\r\n\r\n";
    const uint32_t gets_count = 200; /* more requests than fit into h2o's input buffer */
    for (uint32_t i = 0; i < gets_count; i++) client_send(fd, get, strlen(get));
    const int sent_bytes = (int)(gets_count * strlen(get));
    int unread_bytes = 0;
    for (int i = 0; i < 3000 && unread_bytes < sent_bytes; i++) {
        server_turn();
        cr_assert_eq(ioctl(server_end_of(fd), FIONREAD, &unread_bytes), 0);
        /* Nagle's algorithm may delay the last bytes. */
        if (unread_bytes < sent_bytes) (void)usleep(1000);
    }
    cr_assert_eq(unread_bytes, sent_bytes);
    fake.is_held = false;
    cr_assert_eq(client_receive(fd, true)->status, 201);
    for (uint32_t i = 0; i < gets_count; i++) {
        cr_assert_str_eq(body_of(client_receive(fd, true)), "ok\n", "%u", i);
    }
    (void)close(fd);
}

/* Closes a connection in one of four ways: idle; by a reset; while its request waits; and while its
 * request waits and more bytes have arrived, so that the server has stopped reading. */
static void end_connection(int fd, int way)
{
    const struct linger reset = {.l_onoff = 1};
    if (way >= 2) send_and_hold(fd);
    if (way == 3) client_send(fd, "GET", 3);
    if (way == 1) cr_assert_eq(setsockopt(fd, SOL_SOCKET, SO_LINGER, &reset, sizeof reset), 0);
    (void)close(fd);
    server_turn();
    fake.is_held = false;
}

Test(http_server, a_descriptor_that_is_used_again_serves_its_new_connection)
{
    int accepted = -1;
    for (int i = 0; i < 40; i++) {
        int fd = client_connect();
        client_send(fd, small_put, strlen(small_put));
        cr_assert_eq(client_receive(fd, true)->status, 201, "connection %d", i);
        if (i > 0) cr_assert_eq(server_end_of(fd), accepted, "the lowest one that is free");
        accepted = server_end_of(fd);
        end_connection(fd, i / 2 % 4);
        for (int j = 0; j < 1000 && fcntl(accepted, F_GETFD) >= 0; j++) server_turn();
        cr_assert_lt(fcntl(accepted, F_GETFD), 0, "connection %d is not closed", i);
    }
}

/* ---- clients that speak other protocols ---- */

Test(http_server, upgrade_to_http2_is_ignored)
{
    const char *get = "GET /livez HTTP/1.1\r\nHost: t\r\nConnection: Upgrade, HTTP2-Settings\r\n"
                      "Upgrade: h2c\r\nHTTP2-Settings: AAMAAABkAARAAAAAAAIAAAAA\r\n\r\n";
    int fd = client_connect();
    client_send(fd, get, strlen(get));
    struct response *response = client_receive(fd, true);
    cr_assert_eq(response->status, 200);
    cr_assert_null(header(response, "Upgrade"));
    cr_assert_str_eq(body_of(response), "ok\n");
    (void)close(fd);
}

Test(http_server, only_the_option_close_ends_a_connection)
{
    static const struct {
        const char *options;
        int minor_version;
        bool stays_open;
    } cases[] = {
        {"Upgrade, HTTP2-Settings\r\nUpgrade: h2c", 1, true},
        {"TE, closed", 1, true},
        {"", 1, true},
        {"keep-alive, Close", 1, false},
        {"close\r\nConnection: keep-alive", 1, false},
        {"keep-alive", 0, true},
        {"TE", 0, false},
    };
    for (size_t i = 0; i < TL_COUNT_OF(cases); i++) {
        char get[128];
        int count =
            snprintf(get, sizeof get, "GET /livez HTTP/1.%d\r\nHost: t\r\nConnection: %s\r\n\r\n",
                     cases[i].minor_version, cases[i].options);
        int fd = client_connect();
        for (int j = 0; j < 1 + cases[i].stays_open; j++) {
            client_send(fd, get, (size_t)count);
            cr_assert_str_eq(header(client_receive(fd, true), "Connection"),
                             cases[i].stays_open ? "keep-alive" : "close", "%s", get);
        }
        cr_assert(cases[i].stays_open || client_sees_end(fd));
        (void)close(fd);
    }
}

Test(http_server, connections_without_a_request_are_counted)
{
    send_unreadable("GET * HTTP/2.0\r\n\r\n");
    (void)close(client_connect());
    for (int i = 0; i < 100; i++) server_turn();
    /* A connection that sends a valid request must not be counted as unused. */
    (void)request("GET", "/livez", "", NULL);
    for (int i = 0; i < 100; i++) server_turn();
    cr_assert_eq(metric("trilith_http_connections_without_request_total"), 2);
}

/* ---- requests that end before their response ---- */

/* h2o may free a request while the node is still executing it. The test frees the request directly,
 * because h2o would not notice a client's disconnection at that stage. */
Test(http_server, request_that_is_disposed_of_is_cancelled_at_the_node)
{
    static const struct {
        const char *method;
        const char *target;
        const char *body;
        const uint32_t *cancelled_count;
    } waiting[] = {
        {"PUT", "/v1/kv/k", "1", &fake.writes_cancelled_count},
        {"GET", "/v1/kv/k", "", &fake.reads_cancelled_count},
        {"DELETE", "/v1/cluster/members/n2:8082", "", &fake.changes_cancelled_count},
        {"POST", "/v1/cluster/leader", "{}", &fake.leader_transfers_cancelled_count},
        {"GET", "/v1/log/verify", "", &fake.log_queries_cancelled_count},
    };
    fake.is_held = true;
    for (size_t i = 0; i < TL_COUNT_OF(waiting); i++) {
        struct exchange *exchange =
            server_begin_exchange(waiting[i].method, waiting[i].target, waiting[i].body);
        cr_assert_eq(server->exchanges_waiting_count, 1, "%s", waiting[i].target);
        server_end_exchange(exchange);
        cr_assert_eq(server->exchanges_waiting_count, 0, "%s", waiting[i].target);
        cr_assert_eq(*waiting[i].cancelled_count, 1, "%s", waiting[i].target);
    }
    cr_assert_eq(server->counters.abandoned_count, TL_COUNT_OF(waiting));
}

/* ---- shutting down the server ---- */

Test(http_server, close_ends_idle_connections_and_accepts_no_more)
{
    int fd = client_connect();
    const char *get = "GET /livez HTTP/1.1\r\nHost: t\r\n\r\n";
    client_send(fd, get, strlen(get));
    cr_assert_eq(client_receive(fd, true)->status, 200);
    cr_assert(server_close());
    char byte;
    cr_assert_eq(read(fd, &byte, 1), 0);
    (void)close(fd);
}

/* Shutdown must not wait for a client whose unread responses have filled the socket buffers. */
Test(http_server, close_does_not_wait_for_a_client_that_does_not_read, .timeout = 600)
{
    static uint8_t value[VALUE_BYTES_MAX];
    fake_set_row("k", "", bytes_make(value, sizeof value), 5);
    const char *get = "GET /v1/kv/k HTTP/1.1\r\nHost: t\r\n\r\n";
    int fd = client_connect();
    for (int i = 0; i < 16; i++) client_send(fd, get, strlen(get));
    for (int i = 0; i < 200; i++) server_turn();
    cr_assert_gt(fake.reads_count, 0);
    cr_assert_lt(fake.reads_count, 16, "the sockets held everything");
    cr_assert(server_close());
    (void)close(fd);
}

static void set_true(void *context)
{
    *(bool *)context = true;
}

Test(http_server, close_completes_what_is_under_way)
{
    fake.is_held = true;
    int fd = client_connect();
    const char *put = "PUT /v1/kv/a HTTP/1.1\r\nHost: t\r\nContent-Length: 1\r\n\r\n1";
    client_send(fd, put, strlen(put));
    for (int i = 0; i < 100 && fake.writes == NULL; i++) server_turn();
    bool is_closed = false;
    http_server_close(server, set_true, &is_closed);
    for (int i = 0; i < 50; i++) server_turn();
    cr_assert_not(is_closed, "closed over a request");
    fake.is_held = false;
    cr_assert_eq(client_receive(fd, true)->status, 201);
    cr_assert(client_sees_end(fd));
    for (int i = 0; i < 100 && !is_closed; i++) server_turn();
    cr_assert(is_closed);
    server_set_closed();
    (void)close(fd);
}

Test(http_server, a_request_whose_body_comes_after_the_closing_is_the_last_of_its_connection)
{
    const char *head = "PUT /v1/kv/a HTTP/1.1\r\nHost: t\r\nContent-Length: 1\r\n\r\n";
    int fd = client_connect();
    client_send(fd, head, strlen(head));
    for (int i = 0; i < 10; i++) server_turn();
    bool is_closed = false;
    http_server_close(server, set_true, &is_closed);
    client_send(fd, "1", 1);
    struct response *response = client_receive(fd, true);
    cr_assert_eq(response->status, 201);
    cr_assert_str_eq(header(response, "Connection"), "close");
    cr_assert(client_sees_end(fd));
    for (int i = 0; i < 100 && !is_closed; i++) server_turn();
    cr_assert(is_closed);
    server_set_closed();
    (void)close(fd);
}

Test(http_server, address_in_use_and_unknown_address_are_reported)
{
    struct http_server_options options = {
        .listen_host = "127.0.0.1",
        .listen_port = http_server_port(server),
        .address = FAKE_ADDRESS,
        .request_timeout_ns = TEST_TIMEOUT_NS,
        .value_bytes_max = TEST_VALUE_BYTES_MAX,
        .connections_max = TEST_CONNECTIONS_MAX,
        .held_bytes_max = TEST_HELD_BYTES_MAX,
    };
    struct http_server *second = NULL;
    struct tl_fault fault;
    enum tl_err err = http_server_open(&options, server_loop(), fake_pump(), &second, &fault);
    cr_assert_eq(err, TL_ERR_IN_USE);
    cr_assert_not_null(strstr(fault.reason, "127.0.0.1"));
    options.listen_host = "300.300.300.300";
    err = http_server_open(&options, server_loop(), fake_pump(), &second, &fault);
    cr_assert_eq(err, TL_ERR_NOT_FOUND);
    cr_assert_null(second);
}
