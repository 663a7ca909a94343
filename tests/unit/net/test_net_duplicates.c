/* Tests that peers refuse a second process with a running node's identity, but accept a restarted
 * node. */

#include <unistd.h>

#include "net_world.h"
#include "src/net/net_internal.h"
#include "tests/lib/unit.h"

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

TestSuite(net_duplicates, .init = setup, .fini = teardown, .timeout = 600);

static bool is_positive(void *context)
{
    return *(const uint32_t *)context > 0;
}

static void join(void)
{
    world_set_peers(high, 9, numbers, ports, 2);
    world_set_peers(low, 9, numbers, ports, 2);
    for (uint32_t i = 0; i < PEER_CLASSES_COUNT; i++) {
        cr_assert(world_run(is_positive, &pump_node(low)->up_counts[i], 5000));
    }
}

static int await_connection(int listener)
{
    int fd;
    while ((fd = accept(listener, NULL, NULL)) < 0) world_run_for(1);
    return fd;
}

static void write_hello(int fd, const struct hello *hello)
{
    struct buf *frame = hello_encode(hello);
    world_write(fd, buf_bytes(frame));
    buf_release(frame);
}

static struct hello await_hello(int fd)
{
    struct hello hello = {.class = PEER_CLASS_RAFT};
    struct buf *frame = hello_encode(&hello); /* Handshake frames have a fixed size. */
    world_read(fd, frame->data, frame->count);
    cr_assert_eq(hello_decode(bytes_skip(buf_bytes(frame), FRAME_HEADER_BYTES), &hello), TL_OK);
    buf_release(frame);
    return hello;
}

#define LONG_SILENCE_MS 600u

/* Sends a peer handshake in the name of test node `from`. `tag` identifies the sending process. */
static void send_hello_as(int fd, uint8_t from, uint32_t tag, enum peer_class class)
{
    write_hello(fd, &(struct hello){.class = class,
                                    .formats = FORMATS_NEWEST,
                                    .tag = (uint16_t)tag,
                                    .cluster_id = world_id(9),
                                    .from = world_id(from),
                                    .to = world_id(from == 1 ? 2 : 1)});
}

/* Connects to one test node while posing as a clone of the other, and returns the handshake
 * reply. */
static struct hello call_as_second_process(enum peer_class class)
{
    int fd = world_connect(ports[1]);
    send_hello_as(fd, 1, low->transport.tag ^ 1u, class);
    struct hello reply = await_hello(fd);
    (void)close(fd);
    return reply;
}

static void deliver_frame(struct pump *from, struct pump *to)
{
    const struct node_io *io = &pump_node(from)->io;
    pump_node(to)->frames_count = 0;
    raft_id id = store_id_raft(&to->transport.self);
    cr_assert(io->send(io->context, id, PEER_CLASS_RAFT, world_frame(10, 1)));
    cr_assert(world_run(is_positive, &pump_node(to)->frames_count, 5000));
}

Test(net_duplicates, second_process_is_refused_in_each_class_and_during_a_later_pause)
{
    join();
    for (uint32_t i = 0; i < PEER_CLASSES_COUNT; i++) {
        deliver_frame(low, high);
        struct hello reply = call_as_second_process((enum peer_class)i);
        cr_assert(reply.is_refused);
        cr_assert(store_id_equal(&reply.to, &low->transport.self), "it is called a duplicate");
    }
    world_run_for(LONG_SILENCE_MS);
    cr_assert(call_as_second_process(PEER_CLASS_RAFT).is_refused);
    for (uint32_t i = 0; i < PEER_CLASSES_COUNT; i++) {
        cr_assert_eq(pump_node(high)->down_counts[i], 0);
    }
}

/* A node opens two connections to a peer's address. If the first reaches the peer and the second
 * reaches a clone of it, the node must refuse the clone. */
Test(net_duplicates, second_process_is_refused_when_this_node_has_called_it)
{
    int listener = world_listen(&ports[1]);
    world_set_peers(low, 9, numbers, ports, 2);
    int original = await_connection(listener);
    send_hello_as(original, 2, 7, PEER_CLASS_RAFT);
    for (uint32_t i = 0; i < 2; i++) {
        int clone = await_connection(listener);
        struct hello hello = await_hello(clone);
        struct buf *frame = world_frame(10, 1);
        world_write(original, buf_bytes(frame));
        buf_release(frame);
        send_hello_as(clone, 2, 8, hello.class);
        cr_assert(await_hello(clone).is_refused);
        cr_assert_eq(pump_node(low)->up_counts[hello.class], 0);
        (void)close(clone);
    }
    cr_assert_eq(pump_node(low)->down_counts[PEER_CLASS_RAFT], 0);
    (void)close(original);
    (void)close(listener);
}

/* A peer that restarts after a power cut must be accepted, although its old connections still
 * appear to be open. */
Test(net_duplicates, second_process_replaces_all_connections_of_a_silent_process_at_once)
{
    join();
    world_run_for(LONG_SILENCE_MS);
    cr_assert_not(call_as_second_process(PEER_CLASS_RAFT).is_refused);
    for (uint32_t i = 0; i < PEER_CLASSES_COUNT; i++) {
        cr_assert_geq(pump_node(high)->down_counts[i], 1);
    }
}

Test(net_duplicates, second_process_is_accepted_at_once_after_the_end_of_the_first)
{
    join();
    deliver_frame(low, high);
    world_close(TL_TAKE(&low));
    low = world_open(1, &ports[0]);
    join();
    cr_assert_eq(pump_get_metrics(high)->connections_refused_count, 0);
}

/* Connects to a test node repeatedly for three seconds, claiming in each handshake that another
 * process already has that node's identity. */
static void report_high_as_duplicate(void)
{
    world_set_peers(high, 9, numbers, ports, 2);
    for (uint32_t i = 0; i < 6; i++) {
        world_run_for(LONG_SILENCE_MS);
        int fd = world_connect(ports[1]);
        send_hello_as(fd, 1, 7, PEER_CLASS_BULK);
        cr_assert_not(await_hello(fd).is_refused);
        write_hello(fd, &(struct hello){.is_refused = true, .to = world_id(2)});
        (void)close(fd);
    }
}

Test(net_duplicates, second_process_exits_after_repeated_notices, .exit_code = 3)
{
    report_high_as_duplicate();
}

Test(net_duplicates, process_that_a_peer_has_accepted_ignores_notices)
{
    join();
    deliver_frame(low, high);
    world_close(TL_TAKE(&low));
    report_high_as_duplicate();
    cr_assert_eq(pump_get_metrics(high)->garbage_count, 0);
}
