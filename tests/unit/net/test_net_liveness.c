/* Tests that silent connections are closed, and that healthy connections are kept. */

#include "net_world.h"
#include "src/net/net_internal.h"
#include "tests/lib/unit.h"

/* The two test nodes. `low` has the smaller store id, so it opens the connections. */
static struct pump *low;
static struct pump *high;

static struct peer_connection *connection_of(struct pump *pump, enum peer_class class)
{
    return pump->transport.peers[0]->links[class].connection;
}

static bool are_up(void *context)
{
    const struct node *node = pump_node(context);
    for (uint32_t i = 0; i < PEER_CLASSES_COUNT; i++) {
        if (node->up_counts[i] == node->down_counts[i]) return false;
    }
    return true;
}

static void setup(void)
{
    const uint8_t numbers[2] = {1, 2};
    uint16_t ports[2] = {};
    world_init();
    low = world_open(1, &ports[0]);
    high = world_open(2, &ports[1]);
    world_set_peers(high, 9, numbers, ports, 2);
    world_set_peers(low, 9, numbers, ports, 2);
    cr_assert(world_run(are_up, low, 20000));
}

static void teardown(void)
{
    world_close(low);
    world_close(high);
    world_fini();
}

TestSuite(net_liveness, .init = setup, .fini = teardown, .timeout = 600);

static void await_byte(enum peer_class class)
{
    while (connection_of(low, class)->silent_ticks > 0) world_run_for(1);
}

static void tick(struct pump *pump, uint32_t count)
{
    for (uint32_t i = 0; i < count; i++) liveness_tick(&pump->transport);
}

static void expect_losses(uint32_t raft, uint32_t bulk, uint32_t forward)
{
    cr_assert_eq(pump_node(low)->down_counts[PEER_CLASS_RAFT], raft);
    cr_assert_eq(pump_node(low)->down_counts[PEER_CLASS_BULK], bulk);
    cr_assert_eq(pump_node(low)->down_counts[PEER_CLASS_FORWARD], forward);
}

Test(net_liveness, idle_connections_get_keepalives_that_the_node_does_not_see)
{
    tick(low, PUMP_SILENCE_S);
    tick(high, PUMP_KEEPALIVE_S);
    for (uint32_t i = 0; i < PEER_CLASSES_COUNT; i++) await_byte((enum peer_class)i);
    tick(low, PUMP_SILENCE_S);
    expect_losses(0, 0, 0);
    cr_assert_eq(pump_node(low)->frames_count, 0);
    cr_assert_eq(low->transport.peers[0]->metrics.round_trip_us.count, 0);
}

Test(net_liveness, a_large_cluster_has_fewer_keepalives_and_notices_a_silent_peer_as_soon)
{
    low->transport.members_count = 72;
    tick(low, PUMP_SILENCE_S);
    cr_assert(connection_is_flushed(connection_of(low, PEER_CLASS_BULK)));
    expect_losses(0, 0, 0);
    tick(low, 1);
    expect_losses(1, 1, 1);
    cr_assert(world_run(are_up, low, 20000));
}

Test(net_liveness, any_byte_of_a_frame_keeps_only_its_own_connection)
{
    const enum peer_class slow[] = {PEER_CLASS_RAFT, PEER_CLASS_BULK};
    struct buf *frame = world_frame(100, 1);
    for (uint32_t at = 0; at < 2; at++) {
        tick(low, PUMP_SILENCE_S);
        for (size_t i = 0; i < TL_COUNT_OF(slow); i++) {
            int fd;
            cr_assert_eq(uv_fileno((uv_handle_t *)&connection_of(high, slow[i])->tcp, &fd), 0);
            world_write(fd, bytes_make(frame->data + at, 1));
            await_byte(slow[i]);
        }
    }
    expect_losses(0, 0, 1);
    buf_release(frame);
}
