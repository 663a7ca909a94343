/* Tests of the transport between nodes: accepting connections, delivering frames, and reporting
 * that a peer is up or down. */

#include <arpa/inet.h>
#include <netinet/tcp.h>
#include <pthread.h>
#include <stdlib.h>
#include <unistd.h>

#include "net_world.h"
#include "src/net/net_internal.h"
#include "tests/lib/unit.h"
#include "trilith/wire/frame_parts.h"

/* The two test nodes. `low` has the smaller store id, so it opens the connections. */
static struct pump *low;
static struct pump *high;
static uint16_t ports[2];
static const uint8_t numbers[2] = {1, 2};

static void setup(void)
{
    world_init();
    memset(ports, 0, sizeof ports);
    low = world_open(1, &ports[0]);
    high = world_open(2, &ports[1]);
}

static void teardown(void)
{
    if (low != NULL) {
        world_close(low);
    }
    if (high != NULL) {
        world_close(high);
    }
    world_fini();
}

TestSuite(net_transport, .init = setup, .fini = teardown, .timeout = 600);

static bool are_up(void *context)
{
    const struct node *nodes[] = {pump_node(low), pump_node(high)};
    for (size_t i = 0; i < 2; i++) {
        for (uint32_t j = 0; j < PEER_CLASSES_COUNT; j++) {
            if (nodes[i]->up_counts[j] < *(uint32_t *)context) {
                return false;
            }
        }
    }
    return true;
}

static void join(void)
{
    uint32_t once = 1;
    world_set_peers(low, 9, numbers, ports, 2);
    world_set_peers(high, 9, numbers, ports, 2);
    cr_assert(world_run(are_up, &once, 3000), "not connected");
}

static bool send_to(struct pump *from, uint8_t to, enum peer_class class, struct buf *frame)
{
    struct node *node = pump_node(from);
    struct store_id id = world_id(to);
    return node->io.send(node->io.context, store_id_raft(&id), class, frame);
}

struct wanted {
    struct pump *pump;
    uint32_t count;
};

static bool has_frames(void *context)
{
    const struct wanted *wanted = context;
    return pump_node(wanted->pump)->frames_count >= wanted->count;
}

static bool has_refused(void *context)
{
    const struct wanted *wanted = context;
    return pump_get_metrics(wanted->pump)->connections_refused_count >= wanted->count;
}

/* Returns whether the peer has closed or reset the connection. */
static bool is_closed(int fd)
{
    char byte;
    return recv(fd, &byte, 1, MSG_DONTWAIT) == 0 || errno == ECONNRESET;
}

/* ---- establishing connections ---- */

Test(net_transport, two_nodes_hold_one_connection_per_class_made_by_the_smaller_id)
{
    join();
    world_run_for(100);
    for (uint32_t i = 0; i < PEER_CLASSES_COUNT; i++) {
        cr_assert_eq(pump_node(low)->up_counts[i], 1);
        cr_assert_eq(pump_node(high)->up_counts[i], 1);
        cr_assert_eq(pump_node(low)->down_counts[i], 0);
    }
    cr_assert_eq(pump_get_metrics(low)->connections_accepted_count, 0);
    cr_assert_eq(pump_get_metrics(high)->connects_count, 0);
}

/* A node that learns of the cluster before its peer is refused at first, and must try again. */
Test(net_transport, peers_find_each_other_in_any_order_of_start)
{
    uint32_t once = 1;
    world_set_peers(low, 9, numbers, ports, 2);
    world_run_for(150);
    cr_assert_eq(pump_node(high)->up_counts[0], 0);
    world_set_peers(high, 9, numbers, ports, 2);
    cr_assert(world_run(are_up, &once, 1000), "back-off is capped at 250 ms");
}

Test(net_transport, host_names_are_resolved)
{
    struct node *node = pump_node(low);
    struct member members[2] = {{.store_id = world_id(1)}, {.store_id = world_id(2)}};
    (void)snprintf(members[0].peer_address, ADDRESS_BYTES_MAX, "localhost:%u", (unsigned)ports[0]);
    (void)snprintf(members[1].peer_address, ADDRESS_BYTES_MAX, "localhost:%u", (unsigned)ports[1]);
    struct store_id cluster_id = world_id(9);
    uint32_t once = 1;
    node->io.set_peers(node->io.context, &cluster_id, members, 2);
    world_set_peers(high, 9, numbers, ports, 2);
    cr_assert(world_run(are_up, &once, 5000));
}

Test(net_transport, removed_member_is_disconnected_and_notified)
{
    join();
    world_set_peers(low, 9, numbers, ports, 1);
    world_run_for(100);
    cr_assert_eq(pump_node(low)->down_counts[PEER_CLASS_RAFT], 1);
    cr_assert_eq(pump_node(high)->down_counts[PEER_CLASS_RAFT], 1);
    cr_assert_eq(pump_node(low)->up_counts[PEER_CLASS_RAFT], 1, "it does not come back");
    cr_assert_not(send_to(low, 2, PEER_CLASS_RAFT, world_frame(10, 1)));
}

Test(net_transport, busy_peer_port_fails_the_open_and_leaves_nothing)
{
    char address[32];
    (void)snprintf(address, sizeof address, "127.0.0.1:%u", (unsigned)ports[0]);
    const struct pump_options options = {.node = {.peer_address = address}};
    struct pump *pump = NULL;
    struct tl_fault fault = {};
    cr_assert_eq(pump_open(&options, &world_loop, &pump, &fault), TL_ERR_IN_USE);
    cr_assert_null(pump);
    cr_assert_neq(strstr(fault.reason, "in use"), NULL, "%s", fault.reason);
}

/* ---- sending and receiving frames ---- */

Test(net_transport, frames_arrive_whole_in_order_and_once)
{
    static const size_t sizes[] = {0, 1, 100, 70000, 131072, 300000, 5, FRAME_PAYLOAD_BYTES_MAX, 7};
    join();
    uint64_t hash = 0;
    uint64_t bytes = 0;
    for (size_t i = 0; i < TL_COUNT_OF(sizes); i++) {
        struct buf *frame = world_frame(sizes[i], i);
        hash = hash * 31 + hash_checksum(bytes_make(frame->data + FRAME_HEADER_BYTES, sizes[i]));
        bytes += sizes[i];
        cr_assert(send_to(low, 2, PEER_CLASS_RAFT, frame));
    }
    struct wanted wanted = {high, TL_COUNT_OF(sizes)};
    cr_assert(world_run(has_frames, &wanted, 10000));
    cr_assert_eq(pump_node(high)->frames_bytes, bytes);
    cr_assert_eq(pump_node(high)->frames_hash, hash);
    struct store_id from = world_id(1);
    cr_assert_eq(pump_node(high)->frame_from, store_id_raft(&from));
    cr_assert_gt(pump_get_metrics(high)->bytes_received_count, bytes);
}

Test(net_transport, both_directions_and_all_classes_carry_frames)
{
    join();
    for (uint32_t i = 0; i < PEER_CLASSES_COUNT; i++) {
        for (uint32_t j = 0; j < 500; j++) {
            cr_assert(send_to(low, 2, (enum peer_class)i, world_frame(200, j)));
            cr_assert(send_to(high, 1, (enum peer_class)i, world_frame(300, j)));
        }
    }
    struct wanted to_high = {high, 1500};
    struct wanted to_low = {low, 1500};
    cr_assert(world_run(has_frames, &to_high, 5000));
    cr_assert(world_run(has_frames, &to_low, 5000));
    cr_assert_eq(pump_node(high)->frames_bytes, 1500 * 200);
    cr_assert_eq(pump_node(low)->frames_bytes, 1500 * 300);
}

Test(net_transport, send_fails_when_not_connected)
{
    cr_assert_not(send_to(low, 2, PEER_CLASS_FORWARD, world_frame(10, 1)), "unknown peer");
    world_set_peers(low, 9, numbers, ports, 2);
    world_run_for(50);
    cr_assert_not(send_to(low, 2, PEER_CLASS_FORWARD, world_frame(10, 1)), "no hello yet");
    cr_assert_eq(pump_get_metrics(low)->frames_dropped_count, 2);
}

/* The event loop does not run, so the frames accumulate in the send queue. */
Test(net_transport, queue_of_a_connection_is_bounded)
{
    join();
    uint32_t taken_count = 0;
    while (send_to(low, 2, PEER_CLASS_BULK, world_frame(1024 * 1024, 1))) taken_count++;
    cr_assert_eq(taken_count, 31, "32 MiB with headers");
    taken_count = 0;
    while (send_to(low, 2, PEER_CLASS_FORWARD, world_frame(10, 1))) taken_count++;
    cr_assert_eq(taken_count, PUMP_QUEUE_FRAMES_MAX);
    cr_assert_eq(pump_get_metrics(low)->frames_dropped_count, 2);
    struct wanted wanted = {high, 31 + PUMP_QUEUE_FRAMES_MAX};
    cr_assert(world_run(has_frames, &wanted, 10000));
    cr_assert(send_to(low, 2, PEER_CLASS_FORWARD, world_frame(10, 1)), "space again");
}

Test(net_transport, frame_the_node_refuses_closes_the_connection_and_is_counted)
{
    join();
    pump_node(high)->frame_reply = TL_ERR_INVALID;
    cr_assert(send_to(low, 2, PEER_CLASS_FORWARD, world_frame(10, 1)));
    struct wanted wanted = {high, 1};
    cr_assert(world_run(has_refused, &wanted, 2000));
    cr_assert_eq(pump_get_metrics(high)->garbage_count, 1);
    cr_assert_eq(pump_node(high)->down_counts[PEER_CLASS_FORWARD], 1);
    cr_assert_eq(pump_node(high)->down_counts[PEER_CLASS_RAFT], 0, "the others live on");
}

Test(net_transport, frame_with_a_wrong_checksum_is_not_handed_on)
{
    join();
    struct buf *frame = world_frame(1000, 1);
    frame->data[500] ^= 1;
    cr_assert(send_to(low, 2, PEER_CLASS_RAFT, frame));
    struct wanted wanted = {high, 1};
    cr_assert(world_run(has_refused, &wanted, 2000));
    cr_assert_eq(pump_get_metrics(high)->garbage_count, 1);
    cr_assert_eq(pump_node(high)->frames_count, 0);
}

/* ---- connections from unknown nodes ---- */

Test(net_transport, garbage_closes_the_connection_and_is_counted)
{
    static const char *const texts[] = {"GET / HTTP/1.0\r\n\r\n", "\x17\x03\x01\x02", "AAAAAAAA",
                                        "TRL1\x63________________________"};
    for (uint32_t i = 0; i < TL_COUNT_OF(texts); i++) {
        int fd = world_connect(ports[0]);
        world_write(fd, bytes_of(texts[i]));
        struct wanted wanted = {low, i + 1};
        cr_assert(world_run(has_refused, &wanted, 500), "at once, not at the hello's deadline");
        cr_assert(is_closed(fd));
        cr_assert_eq(pump_get_metrics(low)->garbage_count, i + 1);
        (void)close(fd);
    }
}

Test(net_transport, outsider_cannot_make_the_node_take_a_large_frame)
{
    struct buf *frame = world_frame(1024 * 1024, 1);
    int fd = world_connect(ports[0]);
    world_write(fd, bytes_make(frame->data, FRAME_HEADER_BYTES));
    struct wanted wanted = {low, 1};
    cr_assert(world_run(has_refused, &wanted, 500));
    cr_assert_eq(pump_get_metrics(low)->garbage_count, 1);
    (void)close(fd);
    buf_release(frame);
}

Test(net_transport, silent_outsider_is_closed_after_a_second)
{
    int fd = world_connect(ports[0]);
    struct wanted wanted = {low, 1};
    cr_assert_not(world_run(has_refused, &wanted, PUMP_HELLO_TIMEOUT_MS / 2));
    cr_assert(world_run(has_refused, &wanted, PUMP_HELLO_TIMEOUT_MS));
    cr_assert(is_closed(fd));
    cr_assert_eq(pump_get_metrics(low)->garbage_count, 0);
    (void)close(fd);
}

Test(net_transport, outsiders_are_bounded)
{
    int fds[PUMP_PREAUTH_MAX + 10];
    uint64_t timeout_ms = uv_now(&world_loop) + PUMP_HELLO_TIMEOUT_MS;
    for (size_t i = 0; i < TL_COUNT_OF(fds); i++) {
        fds[i] = world_connect(ports[0]);
        world_run_for(1);
    }
    cr_assert(world_run(has_refused, &(struct wanted){low, 10}, 700));
    if (uv_now(&world_loop) < timeout_ms) /* later, connections are also closed for their silence */
        cr_assert_eq(pump_get_metrics(low)->connections_refused_count, 10);
    for (size_t i = 0; i < TL_COUNT_OF(fds); i++) (void)close(fds[i]);
}

static bool has_accepted(void *context)
{
    return pump_get_metrics(low)->connections_accepted_count == *(uint32_t *)context;
}

Test(net_transport, a_burst_of_connections_is_spread_over_turns)
{
    int fds[3 * ADMISSION_TURN_ACCEPTS_MAX];
    uint32_t count = TL_COUNT_OF(fds);
    for (uint32_t i = 0; i < count; i++) fds[i] = world_connect(ports[0]);
    (void)uv_run(&world_loop, UV_RUN_NOWAIT);
    cr_assert_eq(pump_get_metrics(low)->connections_accepted_count, ADMISSION_TURN_ACCEPTS_MAX);
    cr_assert(world_run(has_accepted, &count, 10000));
    for (uint32_t i = 0; i < count; i++) (void)close(fds[i]);
}

static struct buf *reply_slowly(void *context, const struct inquiry *inquiry)
{
    (void)inquiry;
    *(uint32_t *)context += 1;
    uint64_t end_ns = clock_thread_cpu_ns() + 2 * (uint64_t)ADMISSION_TURN_NS;
    while (clock_thread_cpu_ns() < end_ns) {
    }
    return buf_copy(bytes_of("{}"));
}

Test(net_transport, plain_inquiries_share_the_time_of_handshakes)
{
    join();
    uint32_t count = 0;
    inquiries_set_handlers(
        low, &(struct inquiry_handlers){.context = &count, .on_inquiry = reply_slowly});
    const struct inquiry inquiry = {
        .kind = INQUIRY_REPORT, .cluster_id = world_id(9), .from = world_id(2), .to = world_id(1)};
    struct buf *frame = inquiry_encode(&inquiry);
    int fds[4];
    for (size_t i = 0; i < TL_COUNT_OF(fds); i++) {
        fds[i] = world_connect(ports[0]);
        world_write(fds[i], buf_bytes(frame));
    }
    buf_release(frame);
    while (count < TL_COUNT_OF(fds) && pump_get_metrics(low)->connections_refused_count == 0) {
        uint32_t before = count;
        (void)uv_run(&world_loop, UV_RUN_NOWAIT);
        cr_assert_leq(count, before + 1);
    }
    for (size_t i = 0; i < TL_COUNT_OF(fds); i++) {
        uint8_t reply[FRAME_HEADER_BYTES];
        world_read(fds[i], reply, sizeof reply);
        (void)close(fds[i]);
    }
    inquiries_set_handlers(low, NULL);
}

static void write_hello(int fd, const struct hello *hello)
{
    struct buf *frame = hello_encode(hello);
    world_write(fd, buf_bytes(frame));
    buf_release(frame);
}

static void say_newer_hello(int fd, uint8_t from, uint8_t to, enum peer_class class)
{
    const struct hello hello = {.class = class,
                                .formats = FORMATS_NEWEST + 1,
                                .cluster_id = world_id(9),
                                .from = world_id(from),
                                .to = world_id(to)};
    write_hello(fd, &hello);
}

static void say_hello(int fd, uint8_t cluster, uint8_t from, uint8_t to, enum peer_class class)
{
    const struct hello hello = {.class = class,
                                .formats = FORMATS_PREVIOUS,
                                .cluster_id = world_id(cluster),
                                .from = world_id(from),
                                .to = world_id(to)};
    write_hello(fd, &hello);
}

/* Reads and decodes the handshake frame, which a node sends first on each connection. */
static struct hello receive_hello(int fd)
{
    uint8_t bytes[1024];
    struct hello hello = {};
    ssize_t count = recv(fd, bytes, sizeof bytes, MSG_DONTWAIT);
    cr_assert_gt(count, (ssize_t)FRAME_HEADER_BYTES, "no hello");
    struct bytes payload =
        bytes_make(bytes + FRAME_HEADER_BYTES, (size_t)count - FRAME_HEADER_BYTES);
    cr_assert_eq(hello_decode(payload, &hello), TL_OK);
    return hello;
}

static unsigned option_of(struct pump *pump, enum peer_class class, int level, int name)
{
    int fd;
    unsigned value;
    socklen_t value_bytes = sizeof value;
    struct peer_connection *connection = pump->transport.peers[0]->links[class].connection;
    cr_assert_eq(uv_fileno((uv_handle_t *)&connection->tcp, &fd), 0);
    cr_assert_eq(getsockopt(fd, level, name, &value, &value_bytes), 0);
    return value;
}

Test(net_transport, connections_have_a_user_timeout_and_no_tcp_keepalive)
{
    join();
    for (enum peer_class class = 0; class < PEER_CLASSES_COUNT; class++) {
        struct pump *const ends[] = {low, high};
        for (size_t i = 0; i < TL_COUNT_OF(ends); i++) {
            cr_assert_eq(option_of(ends[i], class, SOL_SOCKET, SO_KEEPALIVE), 0);
            cr_assert_eq(option_of(ends[i], class, IPPROTO_TCP, TCP_USER_TIMEOUT),
                         PUMP_USER_TIMEOUT_MS);
        }
    }
}

static bool have_new_forward_connections(void *unused)
{
    (void)unused;
    return pump_node(low)->up_counts[PEER_CLASS_FORWARD] > 1 &&
           pump_node(high)->up_counts[PEER_CLASS_FORWARD] > 1;
}

Test(net_transport, no_write_is_forwarded_on_a_connection_from_before_a_partition)
{
    join();
    connection_end(high->transport.peers[0]->links[PEER_CLASS_RAFT].connection, END_LOST);
    cr_assert(world_run(have_new_forward_connections, NULL, 10000));
    cr_assert_eq(pump_node(low)->down_counts[PEER_CLASS_BULK], 0);
}

Test(net_transport, wrong_hellos_are_refused_and_wrong_clusters_counted)
{
    static const struct {
        uint8_t cluster;
        uint8_t from;
        uint8_t to;
        const char *what;
    } cases[] = {{8, 1, 2, "other cluster"},
                 {9, 1, 3, "meant for another store"},
                 {9, 7, 2, "unknown store"},
                 {9, 2, 2, "ourselves"},
                 {9, 3, 2, "a member with a larger id, which we connect to"}};
    static const uint8_t three[3] = {1, 2, 3};
    const uint16_t three_ports[3] = {ports[0], ports[1], world_free_port()};
    world_set_peers(high, 9, three, three_ports, 3);
    world_run_for(5);
    for (uint32_t i = 0; i < TL_COUNT_OF(cases); i++) {
        int fd = world_connect(ports[1]);
        say_hello(fd, cases[i].cluster, cases[i].from, cases[i].to, PEER_CLASS_RAFT);
        struct wanted wanted = {high, i + 1};
        cr_assert(world_run(has_refused, &wanted, 500), "%s", cases[i].what);
        struct hello reply = receive_hello(fd);
        cr_assert(reply.is_refused);
        cr_assert(store_id_is_zero(&reply.cluster_id), "an outsider learns nothing");
        cr_assert(store_id_is_zero(&reply.from));
        cr_assert(is_closed(fd));
        (void)close(fd);
    }
    cr_assert_eq(pump_get_metrics(high)->foreign_cluster_count, 1);
    cr_assert_eq(pump_get_metrics(high)->garbage_count, 0);
    cr_assert_eq(pump_node(high)->up_counts[PEER_CLASS_RAFT], 0);
}

/* A restarted peer must be able to reconnect while its old connection is still half-open. */
Test(net_transport, new_connection_of_a_peer_replaces_its_old_one)
{
    world_set_peers(high, 9, numbers, ports, 2);
    world_run_for(5);
    int old = world_connect(ports[1]);
    say_hello(old, 9, 1, 2, PEER_CLASS_RAFT);
    world_run_for(20);
    cr_assert_eq(pump_node(high)->up_counts[PEER_CLASS_RAFT], 1);
    int fresh = world_connect(ports[1]);
    say_hello(fresh, 9, 1, 2, PEER_CLASS_RAFT);
    world_run_for(20);
    cr_assert_eq(pump_node(high)->up_counts[PEER_CLASS_RAFT], 2);
    cr_assert_eq(pump_node(high)->down_counts[PEER_CLASS_RAFT], 1);
    char hello[4096];
    cr_assert_gt(recv(old, hello, sizeof hello, MSG_DONTWAIT), 0, "its hello");
    cr_assert(is_closed(old));
    cr_assert_gt(recv(fresh, hello, sizeof hello, MSG_DONTWAIT), 0);
    cr_assert_not(is_closed(fresh));
    (void)close(old);
    (void)close(fresh);
}

/* A handshake frame that arrives one byte at a time must be reassembled. */
Test(net_transport, hello_may_arrive_byte_by_byte)
{
    world_set_peers(high, 9, numbers, ports, 2);
    world_run_for(5);
    const struct hello hello = {.class = PEER_CLASS_BULK,
                                .formats = FORMATS_PREVIOUS,
                                .cluster_id = world_id(9),
                                .from = world_id(1),
                                .to = world_id(2)};
    struct buf *frame = hello_encode(&hello);
    int fd = world_connect(ports[1]);
    for (uint32_t i = 0; i < frame->count; i++) {
        world_write(fd, bytes_make(frame->data + i, 1));
        (void)uv_run(&world_loop, UV_RUN_NOWAIT);
    }
    world_run_for(20);
    cr_assert_eq(pump_node(high)->up_counts[PEER_CLASS_BULK], 1);
    buf_release(frame);
    (void)close(fd);
}

/* ---- versions and failed handshakes ---- */

Test(net_transport, the_node_learns_the_version_of_a_newer_peer)
{
    world_set_peers(high, 9, numbers, ports, 2);
    world_run_for(5);
    int fd = world_connect(ports[1]);
    say_newer_hello(fd, 1, 2, PEER_CLASS_RAFT);
    world_run_for(20);
    cr_assert_eq(receive_hello(fd).formats, FORMATS_NEWEST);
    cr_assert_eq(pump_node(high)->formats[PEER_CLASS_RAFT], FORMATS_NEWEST + 1);
    (void)close(fd);
}

/* Accepts the next connection, or returns -1 if none arrives within `ms` milliseconds. */
static int accept_within(int listener, uint32_t ms)
{
    for (uint32_t i = 0; i < ms; i++) {
        int fd = accept(listener, NULL, NULL);
        if (fd >= 0) return fd;
        world_run_for(1);
    }
    return -1;
}

static struct hello await_hello(int fd)
{
    uint8_t byte;
    for (uint32_t i = 0; i < 500; i++) {
        if (recv(fd, &byte, 1, MSG_DONTWAIT | MSG_PEEK) == 1) break;
        world_run_for(1);
    }
    return receive_hello(fd);
}

Test(net_transport, peer_before_the_previous_version_is_refused)
{
    world_set_peers(high, 9, numbers, ports, 2);
    world_run_for(5);
    const struct hello hello = {.formats = FORMATS_PREVIOUS - 1,
                                .cluster_id = world_id(9),
                                .from = world_id(1),
                                .to = world_id(2)};
    int fd = world_connect(ports[1]);
    write_hello(fd, &hello);
    cr_assert(await_hello(fd).is_refused);
    (void)close(fd);
    cr_assert_eq(pump_node(high)->up_counts[PEER_CLASS_RAFT], 0);
}

/* Returns a listening socket, after telling a test node that its peer is at that socket's
 * address. */
static int listen_as_high(void)
{
    uint16_t port = 0;
    int listener = world_listen(&port);
    const uint16_t our_ports[2] = {ports[0], port};
    world_set_peers(low, 9, numbers, our_ports, 2);
    return listener;
}

/* Accepts the next connection for Raft messages, and closes other peer connections without a reply.
 * Returns -1 on a timeout. */
static int accept_raft_within(int listener, uint32_t ms, struct hello *out_hello)
{
    for (;;) {
        int fd = accept_within(listener, ms);
        if (fd < 0) return -1;
        *out_hello = await_hello(fd);
        if (out_hello->class == PEER_CLASS_RAFT) return fd;
        (void)close(fd);
    }
}

static bool is_raft_up(void *context)
{
    return pump_node(low)->up_counts[PEER_CLASS_RAFT] == *(const uint32_t *)context;
}

Test(net_transport, connection_after_one_that_was_closed_before_the_hello_has_the_version)
{
    int listener = listen_as_high();
    struct hello hello;
    int fd = accept_raft_within(listener, 500, &hello);
    cr_assert_geq(fd, 0);
    (void)close(fd);
    fd = accept_raft_within(listener, 3000, &hello);
    cr_assert_geq(fd, 0);
    say_newer_hello(fd, 2, 1, hello.class);
    cr_assert(world_run(is_raft_up, &(uint32_t){1}, 3000));
    cr_assert_eq(pump_node(low)->formats[PEER_CLASS_RAFT], FORMATS_NEWEST + 1);
    (void)close(fd);
    (void)close(listener);
}

Test(net_transport, peer_that_closes_every_connection_is_left_alone_for_the_back_off)
{
    int listener = listen_as_high();
    uint32_t count = 0;
    uint64_t began_ms = uv_now(&world_loop);
    while (uv_now(&world_loop) - began_ms < 1000) {
        int fd = accept_within(listener, 50);
        if (fd < 0) continue;
        count++;
        (void)close(fd);
    }
    cr_assert_geq(count, 4);
    cr_assert_leq(count, 10, "the back-off grows");
    (void)close(listener);
}

/* A refused connection is retried, because the peer may not yet know the caller as a member. */
Test(net_transport, peer_that_refuses_is_called_again)
{
    int listener = listen_as_high();
    const struct hello refusal = {.is_refused = true};
    for (uint32_t i = 0; i < 3; i++) {
        int fd = accept_within(listener, 500);
        cr_assert_geq(fd, 0);
        (void)await_hello(fd);
        write_hello(fd, &refusal);
        world_run_for(5);
        cr_assert(is_closed(fd));
        (void)close(fd);
    }
    cr_assert_eq(pump_get_metrics(low)->connections_refused_count, 0);
    (void)close(listener);
}

/* ---- small frames that overtake large frames ---- */

static bool send_urgent_to(struct pump *from, uint8_t to, struct buf *frame)
{
    struct node *node = pump_node(from);
    struct store_id id = world_id(to);
    return node->io.send_urgent(node->io.context, store_id_raft(&id), frame);
}

static size_t backlog_of(struct pump *from, uint8_t to)
{
    struct node *node = pump_node(from);
    struct store_id id = world_id(to);
    return node->io.backlog(node->io.context, store_id_raft(&id));
}

/* Queues a small frame while a large frame is being sent. Returns the payload size of the frame
 * that arrives first. */
static uint64_t first_to_arrive(void)
{
    join();
    cr_assert(send_to(low, 2, PEER_CLASS_RAFT, world_frame(FRAME_PAYLOAD_BYTES_MAX, 1)));
    cr_assert_gt(backlog_of(low, 2), FRAME_PAYLOAD_BYTES_MAX);
    uint64_t sent_before = pump_get_metrics(low)->bytes_sent_count;
    pump_wake(low);
    while (pump_get_metrics(low)->bytes_sent_count == sent_before) {
        (void)uv_run(&world_loop, UV_RUN_NOWAIT);
    }
    cr_assert_eq(pump_node(high)->frames_count, 0, "it was taken in one go");
    cr_assert(send_urgent_to(low, 2, world_frame(10, 2)));
    pump_wake(low);
    struct wanted wanted = {high, 2};
    cr_assert(world_run(has_frames, &wanted, 10000));
    cr_assert_eq(pump_node(high)->frame_sizes[0] + pump_node(high)->frame_sizes[1],
                 FRAME_PAYLOAD_BYTES_MAX + 10);
    cr_assert_eq(backlog_of(low, 2), 0);
    return pump_node(high)->frame_sizes[0];
}

Test(net_transport, urgent_frame_overtakes_a_large_one_that_has_begun_to_leave)
{
    cr_assert_eq(first_to_arrive(), 10);
}

Test(net_transport, urgent_frame_does_not_overtake_the_hello)
{
    pump_node(low)->speaks_first = true;
    pump_node(high)->speaks_first = true;
    join();
    struct wanted wanted = {high, 1};
    cr_assert(world_run(has_frames, &wanted, 3000));
    wanted.pump = low;
    cr_assert(world_run(has_frames, &wanted, 3000));
    cr_assert_eq(pump_get_metrics(low)->connections_refused_count, 0);
    cr_assert_eq(pump_get_metrics(high)->connections_refused_count, 0);
}

Test(net_transport, large_and_urgent_frames_of_all_sizes_arrive_whole)
{
    join();
    uint64_t bytes = 0;
    uint32_t count = 0;
    for (uint32_t i = 0; i < 120; i++) {
        size_t large = 1000 + (size_t)i * 7919 % 300000;
        if (send_to(low, 2, PEER_CLASS_RAFT, world_frame(large, i))) bytes += large, count++;
        if (send_urgent_to(low, 2, world_frame(i, i))) bytes += i, count++;
        pump_wake(low);
        (void)uv_run(&world_loop, UV_RUN_NOWAIT);
    }
    cr_assert_eq(count, 240);
    struct wanted wanted = {high, count};
    cr_assert(world_run(has_frames, &wanted, 10000));
    cr_assert_eq(pump_node(high)->frames_bytes, bytes);
    cr_assert_eq(pump_get_metrics(high)->connections_refused_count, 0);
}

/* The bytes that a connection may write (FLUSH_BYTES_MAX) or read (READ_BYTES_MAX) in one event
 * loop iteration. */
#define SHARE_BYTES (128u * 1024u)

/* A node holds back log entries while its send queue is long, and must be woken when it drains. */
Test(net_transport, turn_follows_when_a_backlog_has_left)
{
    join();
    world_run_for(20);
    /* Use a frame so large that the send queue is still over its limit when the node next runs. */
    size_t bytes = NODE_BACKLOG_BYTES_MAX + 8 * SHARE_BYTES;
    cr_assert(send_to(low, 2, PEER_CLASS_RAFT, world_frame(bytes, 1)));
    uint32_t turns_before = pump_node(low)->turns_count;
    pump_wake(low);
    struct wanted wanted = {high, 1};
    cr_assert(world_run(has_frames, &wanted, 2000));
    world_run_for(20);
    cr_assert_geq(pump_node(low)->turns_count, turns_before + 2, "one that sends, and one more");
}

/* Returns a socket that has sent a peer handshake in the name of test node 1. */
static int connect_as_low(void)
{
    world_set_peers(high, 9, numbers, ports, 2);
    world_run_for(5);
    int fd = world_connect(ports[1]);
    say_newer_hello(fd, 1, 2, PEER_CLASS_RAFT);
    world_run_for(20);
    cr_assert_eq(pump_node(high)->up_counts[PEER_CLASS_RAFT], 1);
    (void)receive_hello(fd);
    return fd;
}

Test(net_transport, large_frame_of_the_bulk_class_is_sent_without_the_headers_of_parts)
{
    join();
    uint64_t before = pump_get_metrics(high)->bytes_received_count;
    cr_assert(send_to(low, 2, PEER_CLASS_BULK, world_frame(300000, 1)));
    pump_wake(low);
    struct wanted wanted = {high, 1};
    cr_assert(world_run(has_frames, &wanted, 10000));
    cr_assert_eq(pump_get_metrics(high)->bytes_received_count - before,
                 FRAME_HEADER_BYTES + 300000);
}

Test(net_transport, large_frames_are_sent_in_parts)
{
    int fd = connect_as_low();
    struct buf *frame = world_frame(300000, 1);
    cr_assert(send_to(high, 1, PEER_CLASS_RAFT, buf_acquire(frame)));
    pump_wake(high);
    struct reassembly reassembly = {};
    enum tl_err err = TL_ERR_NOT_FOUND;
    static uint8_t bytes[FRAME_PART_BYTES_MAX];
    while (err == TL_ERR_NOT_FOUND) {
        uint8_t head[FRAME_HEADER_BYTES];
        struct frame_header header;
        struct bytes payload;
        world_read(fd, head, sizeof head);
        cr_assert_eq(frame_header_decode(head, &header), TL_OK);
        cr_assert_leq(header.payload_bytes, FRAME_PART_BYTES_MAX);
        world_read(fd, bytes, header.payload_bytes);
        struct bytes part = bytes_make(bytes, header.payload_bytes);
        cr_assert(frame_payload_is_valid(&header, part));
        err = reassembly_add(&reassembly, header.type, part, &header, &payload);
    }
    cr_assert_eq(err, TL_OK);
    cr_assert(bytes_equal(bytes_make(reassembly.bytes, reassembly.count), buf_bytes(frame)));
    reassembly_clear(&reassembly);
    buf_release(frame);
    (void)close(fd);
}

static void write_part(int fd, const struct buf *frame, size_t begin, size_t end)
{
    uint8_t head[FRAME_HEADER_BYTES];
    frame_part_head(frame, begin, end, head);
    world_write(fd, bytes_make(head, sizeof head));
    world_write(fd, bytes_make(frame->data + begin, end - begin));
}

static void check_part_is_refused(int fd, const struct buf *frame, size_t begin, size_t end)
{
    write_part(fd, frame, begin, end);
    struct wanted wanted = {high, 1};
    cr_assert(world_run(has_refused, &wanted, 500));
    cr_assert_eq(pump_get_metrics(high)->garbage_count, 1);
    cr_assert_eq(pump_node(high)->frames_count, 0);
    (void)close(fd);
}

Test(net_transport, part_that_continues_nothing_is_refused)
{
    struct buf *frame = world_frame(1000, 1);
    check_part_is_refused(connect_as_low(), frame, 500, 600);
    buf_release(frame);
}

Test(net_transport, frames_between_the_parts_of_another_are_handed_on_at_once)
{
    int fd = connect_as_low();
    struct buf *large = world_frame(1000, 1);
    struct buf *small = world_frame(10, 2);
    write_part(fd, large, 0, 500);
    world_write(fd, buf_bytes(small));
    struct wanted wanted = {high, 1};
    cr_assert(world_run(has_frames, &wanted, 500));
    cr_assert_eq(pump_node(high)->frame_sizes[0], 10);
    write_part(fd, large, 500, large->count);
    wanted.count = 2;
    cr_assert(world_run(has_frames, &wanted, 500));
    cr_assert_eq(pump_node(high)->frame_sizes[1], 1000);
    buf_release(large);
    buf_release(small);
    (void)close(fd);
}

/* A high-priority frame cannot overtake bytes in the kernel's send buffer. That buffer must
 * therefore stay small, even if the peer does not read. */
Test(net_transport, kernel_holds_little_that_is_not_sent)
{
    world_set_peers(high, 9, numbers, ports, 2);
    world_run_for(5);
    int fd = world_connect_with(ports[1], 4096);
    say_newer_hello(fd, 1, 2, PEER_CLASS_RAFT);
    world_run_for(20);
    cr_assert_eq(pump_node(high)->up_counts[PEER_CLASS_RAFT], 1);
    cr_assert(send_to(high, 1, PEER_CLASS_RAFT, world_frame(8 * 1024 * 1024, 1)));
    pump_wake(high);
    world_run_for(300);
    cr_assert_lt(pump_get_metrics(high)->bytes_sent_count, 256 * 1024);
    (void)close(fd);
}

/* ---- I/O limits per iteration of the event loop ---- */

#define WIDE_BYTES (4 * 1024 * 1024)

static bool has_no_backlog(void *context)
{
    (void)context;
    return backlog_of(high, 1) == 0;
}

/* Connects to a test node while posing as its peer `from`, with large socket buffers. */
static int connect_wide(uint8_t from, enum peer_class class)
{
    int fd = world_connect_with(ports[1], WIDE_BYTES);
    int on = 1;
    cr_assert_eq(setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &on, sizeof on), 0);
    struct store_id to = pump_node(high)->store_id;
    say_newer_hello(fd, from, to.bytes[0], class);
    world_run_for(20);
    (void)receive_hello(fd);
    return fd;
}

/* Sends traffic over the connection so that the kernel enlarges the TCP windows. */
static void widen(int fd, uint8_t from, enum peer_class class)
{
    static uint8_t bytes[WIDE_BYTES];
    struct buf *frame = world_frame(60000, 1);
    for (uint32_t i = 0; i < 50; i++) cr_assert(send_to(high, from, class, buf_acquire(frame)));
    pump_wake(high);
    world_read(fd, bytes, 50u * frame->count);
    struct wanted wanted = {high, pump_node(high)->frames_count};
    for (uint32_t i = 0; i < 50; i++) {
        wanted.count++;
        world_write(fd, buf_bytes(frame));
        if (i % 5 == 4) cr_assert(world_run(has_frames, &wanted, 5000));
    }
    buf_release(frame);
}

/* Drains a socket in a separate thread, so that the test itself does not wake the event loop. */
static void *read_beside(void *fd)
{
    static uint8_t bytes[65536];
    while (read(*(int *)fd, bytes, sizeof bytes) > 0) continue;
    return NULL;
}

static void queue_frames(uint8_t to, enum peer_class class, size_t bytes, uint32_t count)
{
    struct buf *frame = world_frame(bytes, 1);
    for (uint32_t i = 0; i < count; i++) cr_assert(send_to(high, to, class, buf_acquire(frame)));
    buf_release(frame);
}

static void check_flush_shares(size_t frame_bytes, uint32_t frames_count)
{
    world_set_peers(high, 9, numbers, ports, 2);
    world_run_for(5);
    int fd = connect_wide(1, PEER_CLASS_RAFT);
    widen(fd, 1, PEER_CLASS_RAFT);
    pthread_t reader;
    cr_assert_eq(pthread_create(&reader, NULL, read_beside, &fd), 0);
    uint64_t before = pump_get_metrics(high)->bytes_sent_count;
    queue_frames(1, PEER_CLASS_RAFT, frame_bytes, frames_count);
    transport_work(&high->transport);
    uint64_t sent = pump_get_metrics(high)->bytes_sent_count - before;
    cr_assert_geq(sent, SHARE_BYTES);
    cr_assert_leq(sent, SHARE_BYTES + 65 * 1024, "%llu", (unsigned long long)sent);
    uint32_t turns_before = pump_node(high)->turns_count;
    cr_assert(world_run(has_no_backlog, NULL, 2000), "the loop slept with bytes to send");
    cr_assert_null(high->transport.dirty_later);
    uint32_t turns_count = pump_node(high)->turns_count - turns_before;
    cr_assert_leq(turns_count, 1, "%u, not only when the backlog has left", turns_count);
    cr_assert_eq(shutdown(fd, SHUT_RDWR), 0);
    cr_assert_eq(pthread_join(reader, NULL), 0);
    (void)close(fd);
}

Test(net_transport, flush_gives_a_share_of_a_large_frame_and_the_rest_in_later_turns)
{
    check_flush_shares(2 * 1024 * 1024, 1);
}

Test(net_transport, flush_gives_a_share_of_many_frames_and_the_rest_in_later_turns)
{
    check_flush_shares(60000, 35);
}

Test(net_transport, turn_reads_a_share_and_the_rest_follows)
{
    world_set_peers(high, 9, numbers, ports, 2);
    world_run_for(5);
    int fd = connect_wide(1, PEER_CLASS_RAFT);
    widen(fd, 1, PEER_CLASS_RAFT);
    struct wanted wanted = {high, pump_node(high)->frames_count + 13};
    struct buf *frame = world_frame(60000, 1);
    /* Send only the start of a frame, to stay below the read limit of an event loop iteration. */
    world_write(fd, bytes_make(frame->data, 1000));
    world_run_for(5);
    world_write(fd, bytes_make(frame->data + 1000, frame->count - 1000));
    for (uint32_t i = 0; i < 12; i++) world_write(fd, buf_bytes(frame));
    uint64_t before = pump_get_metrics(high)->bytes_received_count;
    (void)uv_run(&world_loop, UV_RUN_NOWAIT);
    uint64_t got = pump_get_metrics(high)->bytes_received_count - before;
    cr_assert_geq(got, SHARE_BYTES);
    cr_assert_lt(got, SHARE_BYTES + CONNECTION_RECEIVE_BYTES, "%llu", (unsigned long long)got);
    cr_assert(world_run(has_frames, &wanted, 2000), "the loop slept with bytes to read");
    buf_release(frame);
    (void)close(fd);
}

static bool is_raft_of_high_down(void *context)
{
    return pump_node(high)->down_counts[PEER_CLASS_RAFT] == *(const uint32_t *)context;
}

Test(net_transport, what_was_sent_before_the_end_is_read_in_shares)
{
    uint32_t once = 1;
    world_set_peers(high, 9, numbers, ports, 2);
    world_run_for(5);
    int fd = connect_wide(1, PEER_CLASS_RAFT);
    widen(fd, 1, PEER_CLASS_RAFT);
    uint32_t frames_count = pump_node(high)->frames_count;
    struct buf *frame = world_frame(60000, 1);
    for (uint32_t i = 0; i < 12; i++) world_write(fd, buf_bytes(frame));
    (void)close(fd);
    cr_assert(world_run(is_raft_of_high_down, &once, 2000));
    cr_assert_eq(pump_node(high)->frames_count, frames_count + 12);
    buf_release(frame);
}

/* Closes one of two connections that have reached their I/O limit for a loop iteration. The other
 * connection must continue. */
static void check_end_while_held(uint8_t lost)
{
    world_close(TL_TAKE(&high));
    ports[1] = 0;
    high = world_open(3, &ports[1]);
    static const uint8_t three[3] = {1, 2, 3};
    const uint16_t three_ports[3] = {world_free_port(), world_free_port(), ports[1]};
    world_set_peers(high, 9, three, three_ports, 3);
    world_run_for(5);
    int fds[3];
    for (uint8_t id = 1; id <= 2; id++) {
        fds[id] = connect_wide(id, PEER_CLASS_RAFT);
        widen(fds[id], id, PEER_CLASS_RAFT);
    }
    for (uint8_t id = 1; id <= 2; id++) queue_frames(id, PEER_CLASS_RAFT, 60000, 30);
    struct peer_connection **later = &high->transport.dirty_later;
    transport_work(&high->transport);
    cr_assert_not_null(*later);
    struct peer_connection *second = (*later)->next_dirty;
    cr_assert_not_null(second, "both are held");
    struct store_id lost_id = world_id(lost);
    bool is_first = (*later)->link->peer->id == store_id_raft(&lost_id);
    struct peer_connection *left = is_first ? second : *later;
    connection_end(is_first ? *later : second, END_LOST);
    cr_assert_eq(*later, left);
    cr_assert_null(left->next_dirty);
    static uint8_t bytes[30 * (60000 + FRAME_HEADER_BYTES)];
    world_read(fds[3 - lost], bytes, sizeof bytes);
    cr_assert_null(*later);
    cr_assert_eq(pump_node(high)->down_counts[PEER_CLASS_RAFT], 1);
    for (uint8_t id = 1; id <= 2; id++) (void)close(fds[id]);
}

Test(net_transport, connection_that_is_lost_while_it_is_held_leaves_the_other)
{
    check_end_while_held(1);
    world_run_for(20);
    check_end_while_held(2);
}

/* ---- frames that are still arriving ---- */

static bool has_partials(void *context)
{
    const struct wanted *wanted = context;
    return pump_node(wanted->pump)->partials_count >= wanted->count;
}

Test(net_transport, node_hears_of_a_frame_that_is_arriving)
{
    int fd = connect_as_low();
    struct buf *frame = world_frame(100000, 1);
    cr_assert_eq(pump_node(high)->partials_count, 0);
    for (uint32_t i = 0; i < 10; i++) {
        world_write(fd, bytes_make(frame->data + (size_t)i * 1000, 1000));
        struct wanted heard = {high, i + 1};
        cr_assert(world_run(has_partials, &heard, 500));
        cr_assert_eq(pump_node(high)->partials_count, i + 1);
    }
    struct store_id from = world_id(1);
    cr_assert_eq(pump_node(high)->partial_from, store_id_raft(&from));
    world_run_for(50);
    cr_assert_eq(pump_node(high)->partials_count, 10, "while bytes arrive, and no longer");
    world_write(fd, bytes_make(frame->data + 10000, frame->count - 10000));
    struct wanted wanted = {high, 1};
    cr_assert(world_run(has_frames, &wanted, 500));
    buf_release(frame);
    (void)close(fd);
}

Test(net_transport, node_hears_of_a_frame_that_arrives_in_parts)
{
    int fd = connect_as_low();
    struct buf *frame = world_frame(10000, 1);
    write_part(fd, frame, 0, 1000);
    struct wanted heard = {high, 1};
    cr_assert(world_run(has_partials, &heard, 500), "a whole part is no whole frame");
    buf_release(frame);
    (void)close(fd);
}

Test(net_transport, frame_on_another_class_is_no_sign_of_the_leader)
{
    world_set_peers(high, 9, numbers, ports, 2);
    world_run_for(5);
    int fd = world_connect(ports[1]);
    say_newer_hello(fd, 1, 2, PEER_CLASS_BULK);
    world_run_for(20);
    struct buf *frame = world_frame(10000, 1);
    world_write(fd, bytes_make(frame->data, 1000));
    world_run_for(20);
    cr_assert_eq(pump_node(high)->partials_count, 0);
    buf_release(frame);
    (void)close(fd);
}

/* A message that trickles in forever must stop counting as a heartbeat, or a broken leader would
 * never be replaced. */
Test(net_transport, frame_that_dribbles_is_not_heard_for_ever)
{
    int fd = connect_as_low();
    struct buf *frame = world_frame(100000, 1);
    uint32_t heard_count = 0;
    for (uint32_t i = 0; i < 30; i++) {
        world_write(fd, bytes_make(frame->data + i, 1));
        world_run_for(50);
        if (i == 10) heard_count = pump_node(high)->partials_count;
    }
    cr_assert_eq(heard_count, 11);
    cr_assert_lt(pump_node(high)->partials_count, 25, "for a second and a little");
    cr_assert_eq(pump_node(high)->down_counts[PEER_CLASS_RAFT], 0);
    buf_release(frame);
    (void)close(fd);
}

/* ---- peers that go down ---- */

static bool is_refusal_reported(void *context)
{
    const struct node *node = pump_node(*(struct pump **)context);
    return node->refused_counts[0] + node->refused_counts[1] + node->refused_counts[2] ==
           PEER_CLASSES_COUNT;
}

static void check_end_is_reported(struct pump **gone, struct pump *left)
{
    join();
    world_close(TL_TAKE(gone));
    cr_assert(world_run(is_refusal_reported, &left, 1000), "the port is closed: it is gone");
    for (uint32_t i = 0; i < PEER_CLASSES_COUNT; i++) {
        cr_assert_eq(pump_node(left)->down_counts[i], 1, "lost, and that at once");
        cr_assert_eq(pump_node(left)->refused_counts[i], 1);
    }
    world_run_for(300);
    cr_assert(is_refusal_reported(&left), "it is reported once");
}

Test(net_transport, connecting_side_learns_that_a_peer_is_gone)
{
    check_end_is_reported(&high, low);
}

Test(net_transport, accepting_side_learns_that_a_peer_is_gone)
{
    check_end_is_reported(&low, high);
}

static bool has_raft_link(void *pump)
{
    return pump_node(pump)->up_counts[PEER_CLASS_RAFT] > 0;
}

static bool has_raft_refusal(void *pump)
{
    return pump_node(pump)->refused_counts[PEER_CLASS_RAFT] > 0;
}

/* Acts as a peer that connects to `high`, disconnects, and accepts `probes_count` probes. Returns
 * the peer's listening socket. */
static int disconnect_and_accept_probes(uint32_t probes_count)
{
    int listener = world_listen(&ports[0]);
    world_set_peers(high, 9, numbers, ports, 2);
    world_run_for(5);
    int fd = world_connect(ports[1]);
    say_hello(fd, 9, 1, 2, PEER_CLASS_RAFT);
    cr_assert(world_run(has_raft_link, high, 10000));
    (void)close(fd);

    for (uint32_t i = 0; i < probes_count; i++) {
        fd = accept_within(listener, 10000);
        cr_assert_geq(fd, 0, "probe %u is missing", i + 1);
        (void)close(fd);
    }
    return listener;
}

/* A lost connection does not mean that the peer is dead if its port still accepts connections. */
Test(net_transport, lost_connection_is_not_called_gone)
{
    int listener = disconnect_and_accept_probes(5);
    cr_assert_eq(accept_within(listener, 2 * PUMP_BACKOFF_MAX_MS), -1, "the probes do not end");
    cr_assert_eq(pump_node(high)->down_counts[PEER_CLASS_RAFT], 1);
    cr_assert_eq(pump_node(high)->refused_counts[PEER_CLASS_RAFT], 0);
    (void)close(listener);
}

/* The kernel closes the sockets of a killed process one after another. */
Test(net_transport, peer_is_gone_when_its_port_closes_after_the_first_probe)
{
    (void)close(disconnect_and_accept_probes(1));
    cr_assert(world_run(has_raft_refusal, high, 10000));
}

Test(net_transport, restarted_peer_is_found_again_within_the_back_off)
{
    uint32_t once = 1;
    join();
    world_close(TL_TAKE(&high));
    world_run_for(600);
    uint32_t attempts_count = (uint32_t)pump_get_metrics(low)->connect_failures_count;
    cr_assert_lt(attempts_count, 12, "attempts while it is away are few, and of one class");
    memset(pump_node(low)->up_counts, 0, sizeof pump_node(low)->up_counts);
    high = world_open(2, &ports[1]);
    world_set_peers(high, 9, numbers, ports, 2);
    cr_assert(world_run(are_up, &once, PUMP_BACKOFF_MAX_MS + 200));
}
