/* Tests of fault injection. A broken link must drop all traffic in both directions until it is
 * fixed, whichever node has broken it. Disk delays and event loop pauses must last for the
 * requested time. */

#include "net_world.h"
#include "tests/lib/unit.h"
#include "trilith/net/faults.h"
#include "trilith/net/inquiries.h"
#include "trilith/wire/genesis.h"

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
    world_close(low);
    world_close(high);
    world_fini();
}

TestSuite(net_faults, .init = setup, .fini = teardown, .timeout = 600);

static const char *name_of(uint16_t port)
{
    static char name[32];
    (void)snprintf(name, sizeof name, "127.0.0.1:%u", (unsigned)port);
    return name;
}

static bool are_up(void *context)
{
    uint32_t times = *(uint32_t *)context;
    for (uint32_t i = 0; i < PEER_CLASSES_COUNT; i++) {
        if (pump_node(low)->up_counts[i] < times) return false;
        if (pump_node(high)->up_counts[i] < times) return false;
    }
    return true;
}

static void expect_up(uint32_t times)
{
    cr_assert(world_run(are_up, &times, 20000), "not connected %u times", (unsigned)times);
}

static void join(void)
{
    world_set_peers(low, 9, numbers, ports, 2);
    world_set_peers(high, 9, numbers, ports, 2);
    expect_up(1);
}

static bool are_down(void *context)
{
    (void)context;
    for (uint32_t i = 0; i < PEER_CLASSES_COUNT; i++) {
        if (pump_node(low)->down_counts[i] == 0) return false;
        if (pump_node(high)->down_counts[i] == 0) return false;
    }
    return true;
}

static bool send_to(struct pump *from, uint8_t to, enum peer_class class, struct buf *frame)
{
    struct node *node = pump_node(from);
    struct store_id id = world_id(to);
    return node->io.send(node->io.context, store_id_raft(&id), class, frame);
}

static void send_all(void)
{
    for (uint32_t i = 0; i < PEER_CLASSES_COUNT; i++) {
        cr_assert(send_to(low, 2, (enum peer_class)i, world_frame(200, i)));
        cr_assert(send_to(high, 1, (enum peer_class)i, world_frame(200, i)));
    }
}

static bool have_all(void *context)
{
    (void)context;
    return pump_node(low)->frames_count == PEER_CLASSES_COUNT &&
           pump_node(high)->frames_count == PEER_CLASSES_COUNT;
}

/* ---- broken links between nodes ---- */

static bool has_connected(void *context)
{
    return pump_get_metrics(low)->connects_count >= *(uint64_t *)context;
}

static void expect_nothing_passes(void)
{
    send_all(); /* Sending succeeds, because a broken link drops packets silently. */
    cr_assert(world_run(are_down, NULL, 20000), "connections are given up in the end");
    cr_assert_eq(pump_node(low)->frames_count, 0);
    cr_assert_eq(pump_node(high)->frames_count, 0);
}

static void expect_all_passes(void)
{
    expect_up(2);
    for (uint32_t i = 0; i < PEER_CLASSES_COUNT; i++) {
        cr_assert_eq(pump_node(low)->formats[i], FORMATS_NEWEST);
        cr_assert_eq(pump_node(low)->refused_counts[i] + pump_node(high)->refused_counts[i], 0);
    }
    send_all();
    cr_assert(world_run(have_all, NULL, 5000));
    cr_assert_eq(pump_get_metrics(low)->garbage_count + pump_get_metrics(high)->garbage_count, 0);
}

Test(net_faults, link_broken_by_the_side_that_connects_passes_nothing_until_it_is_fixed)
{
    join();
    cr_assert_eq(fault_break_link(low, name_of(ports[1])), FAULT_LINK_CHANGED);
    expect_nothing_passes();
    cr_assert_eq(pump_node(low)->up_counts[PEER_CLASS_RAFT], 1);
    cr_assert_eq(fault_fix_link(low, name_of(ports[1])), FAULT_LINK_CHANGED);
    expect_all_passes();
}

Test(net_faults, link_broken_by_the_side_that_accepts_passes_nothing_until_it_is_fixed)
{
    join();
    cr_assert_eq(fault_break_link(high, name_of(ports[0])), FAULT_LINK_CHANGED);
    expect_nothing_passes();
    uint64_t wanted = pump_get_metrics(low)->connects_count + 2;
    cr_assert(world_run(has_connected, &wanted, 20000), "it tries again");
    cr_assert_eq(pump_node(high)->up_counts[PEER_CLASS_RAFT], 1, "and gets no reply");
    cr_assert_eq(fault_fix_link(high, name_of(ports[0])), FAULT_LINK_CHANGED);
    expect_all_passes();
}

/* A connection that has lost part of a frame must never send the rest of that frame. */
Test(net_faults, frame_that_was_half_sent_does_not_damage_what_follows)
{
    join();
    cr_assert(send_to(low, 2, PEER_CLASS_RAFT, world_frame(FRAME_PAYLOAD_BYTES_MAX, 1)));
    world_run_for(1);
    cr_assert_eq(fault_break_link(low, name_of(ports[1])), FAULT_LINK_CHANGED);
    cr_assert(send_to(low, 2, PEER_CLASS_RAFT, world_frame(10, 1)));
    cr_assert_eq(fault_fix_link(low, name_of(ports[1])), FAULT_LINK_CHANGED);
    expect_up(2);
    uint32_t before = pump_node(high)->frames_count;
    cr_assert_leq(before, 1);
    pump_node(high)->frames_count = 0;
    expect_all_passes();
}

static void ask_with(const char *peer_address)
{
    struct bootstrap_message mine = {.store_id = world_id(1)};
    (void)snprintf(mine.address, sizeof mine.address, "one.test:8081");
    (void)snprintf(mine.peer_address, sizeof mine.peer_address, "%s", peer_address);
    struct node *node = pump_node(low);
    struct buf *payload = bootstrap_message_encode(&mine);
    node->io.ask(node->io.context, name_of(ports[1]),
                 frame_create(FRAME_BOOTSTRAP, buf_bytes(payload)));
    buf_release(payload);
}

static bool has_reply(void *context)
{
    (void)context;
    const struct node *node = pump_node(low);
    return node->bootstrap_replies_count + node->bootstrap_refusals_count > 0;
}

Test(net_faults, bootstrap_question_over_a_broken_link_is_not_heard)
{
    world_set_peers(high, 9, numbers, ports, 2);
    world_run_for(1);
    cr_assert_eq(fault_break_link(high, name_of(ports[0])), FAULT_LINK_CHANGED);
    /* Breaking the link to one peer must not block bootstrap requests from other addresses. */
    ask_with("127.0.0.1:1");
    cr_assert(world_run(has_reply, NULL, 5000));
    cr_assert_eq(pump_node(high)->bootstraps_count, 1);
    pump_node(low)->bootstrap_replies_count = 0;
    ask_with(name_of(ports[0]));
    cr_assert(world_run(has_reply, NULL, 5000));
    cr_assert_eq(pump_node(low)->bootstrap_refusals_count, 1);
    cr_assert_eq(pump_node(high)->bootstraps_count, 1);
}

Test(net_faults, bootstrap_question_to_a_broken_link_does_not_leave)
{
    world_set_peers(low, 9, numbers, ports, 2);
    world_run_for(1);
    cr_assert_eq(fault_break_link(low, name_of(ports[1])), FAULT_LINK_CHANGED);
    uint64_t connects_count = pump_get_metrics(low)->connects_count;
    ask_with(name_of(ports[0]));
    cr_assert(world_run(has_reply, NULL, 5000));
    cr_assert_eq(pump_node(low)->bootstrap_refusals_count, 1);
    cr_assert_eq(pump_node(high)->bootstraps_count, 0);
    cr_assert_eq(pump_get_metrics(low)->connects_count, connects_count);
}

Test(net_faults, nodes_are_named_by_address_or_port)
{
    static const uint8_t three[3] = {1, 2, 3};
    const uint16_t all[3] = {ports[0], ports[1], 65000};
    const struct member *members;
    char port[8];
    world_set_peers(low, 9, three, all, 3);
    (void)snprintf(port, sizeof port, "%u", (unsigned)ports[1]);
    cr_assert_eq(fault_fix_link(low, port), FAULT_LINK_UNCHANGED);
    cr_assert_eq(fault_broken_links(low, &members), 0);
    cr_assert_eq(fault_break_link(low, port), FAULT_LINK_CHANGED);
    cr_assert_eq(fault_break_link(low, name_of(ports[1])), FAULT_LINK_UNCHANGED);
    cr_assert_eq(fault_broken_links(low, &members), 1);
    cr_assert_str_eq(members[0].peer_address, name_of(ports[1]));
    /* A broken link can still be fixed after its peer has left the cluster. */
    world_set_peers(low, 9, three, all, 1);
    cr_assert_eq(fault_fix_link(low, port), FAULT_LINK_CHANGED);
    cr_assert_eq(fault_fix_link(low, port), FAULT_LINK_UNKNOWN);
    cr_assert_eq(fault_break_link(low, name_of(ports[0])), FAULT_LINK_UNKNOWN, "is itself");
    cr_assert_eq(fault_break_link(low, "1"), FAULT_LINK_UNKNOWN);
}

Test(net_faults, port_of_several_nodes_names_none)
{
    struct node *node = pump_node(low);
    struct member members[2] = {{.store_id = world_id(2)}, {.store_id = world_id(3)}};
    (void)snprintf(members[0].peer_address, ADDRESS_BYTES_MAX, "127.0.0.2:65000");
    (void)snprintf(members[1].peer_address, ADDRESS_BYTES_MAX, "127.0.0.3:65000");
    struct store_id cluster_id = world_id(9);
    node->io.set_peers(node->io.context, &cluster_id, members, 2);
    cr_assert_eq(fault_break_link(low, "65000"), FAULT_LINK_AMBIGUOUS);
    cr_assert_eq(fault_break_link(low, "127.0.0.3:65000"), FAULT_LINK_CHANGED);
}

/* ---- slow disks and a paused event loop ---- */

static bool is_log_done(void *context)
{
    return pump_node(low)->logs_done_count >= *(uint32_t *)context;
}

static void commit(struct node_log_batch *batch, uint32_t done_count)
{
    *batch = (struct node_log_batch){.ops_count = 1};
    pump_node(low)->io.log_commit(pump_node(low)->io.context, batch);
    cr_assert(world_run(is_log_done, &done_count, 20000));
}

Test(net_faults, log_commits_take_longer_until_the_fault_ends)
{
    struct node_log_batch batches[3];
    const struct histogram *commits = &pump_get_metrics(low)->log_commit_us;
    fault_slow_disk(low, 300);
    cr_assert_eq(fault_slow_disk_ms(low), 300);
    commit(&batches[0], 1);
    cr_assert_geq(commits->max_us, 300000);
    fault_slow_disk(low, FAULT_SLOW_DISK_MS_MAX);
    pump_node(low)->io.log_commit(pump_node(low)->io.context, &batches[0]);
    world_wait_commits(2);
    fault_slow_disk(low, 0); /* Restoring disk speed must wake a commit that is being delayed. */
    commit(&batches[1], 3);
    cr_assert_eq(commits->count, 3);
    cr_assert_lt(commits->max_us, FAULT_SLOW_DISK_MS_MAX * 1000);
}

Test(net_faults, loop_stands_still_once)
{
    const struct histogram *turns = &pump_get_metrics(low)->loop_lag_us;
    fault_pause(low, 200);
    uint64_t asked_ns = uv_hrtime();
    (void)uv_run(&world_loop, UV_RUN_NOWAIT);
    cr_assert_geq(uv_hrtime() - asked_ns, 199000000u);
    cr_assert_geq(turns->max_us, 199000);
    uint64_t count = turns->count;
    pump_wake(low);
    (void)uv_run(&world_loop, UV_RUN_NOWAIT);
    cr_assert_gt(turns->count, count, "it goes on");
}

/* ---- queries sent to other nodes ---- */

static struct {
    size_t reply_bytes; /* the size of the test reply: first as requested, then as received */
    bool has_ended;
    enum inquiry_end end;
} inquired;

static struct buf *on_inquiry(void *context, const struct inquiry *inquiry)
{
    (void)context;
    cr_assert_eq(inquiry->kind, INQUIRY_REPORT);
    struct buf *reply = buf_create(inquired.reply_bytes);
    memset(reply->data, 'x', inquired.reply_bytes);
    reply->count = (uint32_t)inquired.reply_bytes;
    return reply;
}

static void on_inquiry_end(void *context, uint64_t id, enum inquiry_end end, struct bytes reply)
{
    (void)context;
    cr_assert_eq(id, 7u);
    inquired.has_ended = true;
    inquired.end = end;
    inquired.reply_bytes = reply.count;
}

static bool has_inquiry_ended(void *context)
{
    (void)context;
    return inquired.has_ended;
}

static enum inquiry_end inquire(uint8_t to, size_t reply_bytes)
{
    const struct inquiry_handlers handlers = {.on_inquiry = on_inquiry, .on_end = on_inquiry_end};
    inquiries_set_handlers(low, &handlers);
    inquiries_set_handlers(high, &handlers);
    const struct store_id id = world_id(to);
    inquired.has_ended = false;
    inquired.reply_bytes = reply_bytes;
    inquiries_send(low, store_id_raft(&id), &(struct inquiry){.kind = INQUIRY_REPORT}, 7);
    cr_assert(world_run(has_inquiry_ended, NULL, 20000));
    return inquired.end;
}

Test(net_faults, an_inquiry_passes_a_broken_link_which_stays_down)
{
    join();
    cr_assert_eq(fault_break_link(low, name_of(ports[1])), FAULT_LINK_CHANGED);
    cr_assert_eq(fault_break_link(high, name_of(ports[0])), FAULT_LINK_CHANGED);
    cr_assert(world_run(are_down, NULL, 20000));
    cr_assert_eq(inquire(2, INQUIRY_REPLY_BYTES_MAX), INQUIRY_REPLIED);
    cr_assert_eq(inquired.reply_bytes, INQUIRY_REPLY_BYTES_MAX);
    cr_assert_eq(pump_node(high)->up_counts[PEER_CLASS_RAFT], 1u);
    cr_assert_eq(pump_node(high)->frames_count, 0u);
    cr_assert_eq(inquire(2, INQUIRY_REPLY_BYTES_MAX + 1), INQUIRY_LOST);
}

Test(net_faults, only_a_member_of_the_same_cluster_gets_a_reply)
{
    world_set_peers(low, 9, numbers, ports, 2);
    world_set_peers(high, 8, numbers, ports, 2);
    world_run_for(10);
    cr_assert_eq(inquire(2, 1), INQUIRY_LOST);
    cr_assert_eq(inquire(3, 1), INQUIRY_UNREACHABLE);
}

static bool is_nonzero(void *context)
{
    return *(const uint64_t *)context > 0;
}

static void send_ping_reply(struct bytes payload)
{
    const struct store_id id = world_id(1);
    const struct node_io *io = &pump_node(high)->io;
    cr_assert(
        io->send_urgent(io->context, store_id_raft(&id), frame_create(FRAME_PING_REPLY, payload)));
    pump_wake(high);
}

Test(net_faults, a_ping_measures_a_delay_and_a_wrong_reply_measures_nothing)
{
    join();
    const struct store_id id = world_id(2);
    const struct histogram *times = &pump_get_peer_metrics(low, store_id_raft(&id))->round_trip_us;
    pump_ping_peers(low);
    uv_sleep(20);
    cr_assert(world_run(is_nonzero, (void *)&times->count, 20000));
    cr_assert_geq(times->sum_us, 20000);

    send_ping_reply(bytes_of("far away")); /* as a number, a time in the future */
    send_ping_reply(bytes_of("short"));
    cr_assert(world_run(is_nonzero, (void *)&pump_get_metrics(low)->garbage_count, 20000));
    cr_assert_eq(times->count, 1);
}
