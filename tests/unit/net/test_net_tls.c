/* Tests of TLS between peers: frame sizes, mismatched secrets, and the replacement of
 * connections. */

#include "net_world.h"
#include "tests/lib/key_files.h"
#include "tests/lib/unit.h"

/* The two test nodes. Node 0 has the smaller store id, so it opens the connections. */
static struct pump *pumps[2];
static struct key_files files[2];
static uint32_t sent_counts[2];
static uint64_t sent_hashes[2];

static void begin(const char *connector_text, const char *acceptor_text)
{
    static const uint8_t numbers[2] = {1, 2};
    uint16_t ports[2] = {0, 0};
    world_init();
    for (size_t i = 0; i < 2; i++) {
        const char *text = i == 0 ? connector_text : acceptor_text;
        if (text != NULL) key_files_open(&files[i], text);
        world_credentials = files[i].credentials;
        pumps[i] = world_open(numbers[i], &ports[i]);
    }
    for (size_t i = 0; i < 2; i++) world_set_peers(pumps[i], 9, numbers, ports, 2);
}

static void teardown(void)
{
    for (size_t i = 0; i < 2; i++) world_close(pumps[i]);
    world_fini();
    for (size_t i = 0; i < 2; i++) key_files_close(&files[i]);
}

TestSuite(net_tls, .fini = teardown, .timeout = 600);

static bool are_up(void *context)
{
    (void)context;
    for (uint32_t i = 0; i < 2 * PEER_CLASSES_COUNT; i++) {
        const struct node *node = pump_node(pumps[i % 2]);
        if (node->up_counts[i / 2] <= node->down_counts[i / 2]) return false;
    }
    return true;
}

static void send_both_ways(enum peer_class class, size_t bytes)
{
    for (uint8_t i = 0; i < 2; i++) {
        struct node *node = pump_node(pumps[i]);
        struct store_id to = world_id(2 - i);
        struct buf *frame = world_frame(bytes, sent_counts[i]++);
        struct bytes payload = bytes_skip(buf_bytes(frame), FRAME_HEADER_BYTES);
        sent_hashes[i] = sent_hashes[i] * 31 + hash_checksum(payload);
        cr_assert(node->io.send(node->io.context, store_id_raft(&to), class, frame));
    }
}

static bool have_arrived(void *context)
{
    (void)context;
    return pump_node(pumps[0])->frames_count == sent_counts[1] &&
           pump_node(pumps[1])->frames_count == sent_counts[0];
}

static void expect_all_in_order(void)
{
    cr_assert(world_run(have_arrived, NULL, 60000));
    for (size_t i = 0; i < 2; i++) {
        const struct node *node = pump_node(pumps[i]);
        cr_assert_eq(node->frames_hash, sent_hashes[1 - i]);
        for (uint32_t k = 0; k < PEER_CLASSES_COUNT; k++) cr_assert_eq(node->down_counts[k], 0);
    }
}

static void change(size_t i, const char *text)
{
    cr_assert_eq(key_files_change(&files[i], text), TL_OK);
    pump_apply_secrets(pumps[i]);
}

static bool has_refused(void *pump)
{
    return pump_get_metrics(pump)->secret_count > 0;
}

static void expect_refused(void)
{
    cr_assert(world_run(has_refused, pumps[1], 10000));
    for (size_t i = 0; i < 2; i++) cr_assert_eq(pump_node(pumps[i])->up_counts[0], 0);
}

Test(net_tls, frames_of_any_size_arrive_in_order)
{
    static const size_t sizes[] = {8, 16360, 16384, 65536, 65600, 3000000, 100, 131072};
    begin(SECRET_A, SECRET_B "\n" SECRET_A);
    cr_assert(world_run(are_up, NULL, 10000));
    for (uint32_t class = 0; class < PEER_CLASSES_COUNT; class++) {
        for (size_t i = 0; i < TL_COUNT_OF(sizes); i++) send_both_ways(class, sizes[i]);
        expect_all_in_order();
    }
}

Test(net_tls, another_secret_is_refused)
{
    begin(SECRET_B, SECRET_A);
    expect_refused();
}

Test(net_tls, a_node_without_a_secret_is_refused)
{
    begin(NULL, SECRET_A);
    expect_refused();
}

Test(net_tls, a_node_with_a_secret_never_falls_back_to_plaintext)
{
    begin(SECRET_A "\nopen", NULL);
    expect_refused();
    world_run_for(4 * PUMP_BACKOFF_MAX_MS);
    expect_refused();
}

/* No frame may be lost when a new cluster secret replaces a TLS connection on which both peers have
 * megabytes queued. */
Test(net_tls, a_new_first_line_loses_and_reorders_no_frame)
{
    static const char *const texts[] = {SECRET_A "\nopen\n" SECRET_B, SECRET_B "\nopen\n" SECRET_A,
                                        "open\n" SECRET_A "\n" SECRET_B};
    begin(texts[2], texts[2]);
    cr_assert(world_run(are_up, NULL, 10000));
    for (uint32_t round = 0; round < 9; round++) {
        enum peer_class class = round / 3;
        for (uint32_t i = 0; i < round % 2 * 4; i++) send_both_ways(class, 2000000);
        for (size_t i = 0; i < 2; i++) change(i, texts[round % 3]);
        for (uint32_t i = 0; pump_count_outdated(pumps[0]) + pump_count_outdated(pumps[1]) > 0;
             i++) {
            if (i < 2000) send_both_ways(class, 50);
            (void)uv_run(&world_loop, UV_RUN_NOWAIT);
            /* An attempt can time out on a slow machine. The server repeats this call too. */
            pump_apply_secrets(pumps[0]);
        }
        expect_all_in_order();
    }

    /* Each round has replaced each connection once. */
    const struct pump_metrics *acceptor = pump_get_metrics(pumps[1]);
    uint64_t failures_count =
        acceptor->connections_refused_count + pump_get_metrics(pumps[0])->connect_failures_count;
    cr_assert_eq(acceptor->secret_count, 0);
    cr_assert_geq(acceptor->connections_accepted_count, 10 * PEER_CLASSES_COUNT);
    cr_assert_leq(acceptor->connections_accepted_count, 10 * PEER_CLASSES_COUNT + failures_count);
}

Test(net_tls, a_connection_stays_while_its_successor_is_refused)
{
    begin(SECRET_A, SECRET_A);
    cr_assert(world_run(are_up, NULL, 10000));
    change(0, SECRET_B "\n" SECRET_A);
    cr_assert(world_run(has_refused, pumps[0], 10000));
    send_both_ways(PEER_CLASS_FORWARD, 100);
    expect_all_in_order();
    cr_assert_eq(pump_count_outdated(pumps[0]), PEER_CLASSES_COUNT);
}

Test(net_tls, a_deleted_line_closes_its_connections)
{
    begin(SECRET_A, SECRET_A);
    cr_assert(world_run(are_up, NULL, 10000));
    change(1, SECRET_B);
    for (uint32_t i = 0; i < PEER_CLASSES_COUNT; i++) {
        cr_assert_eq(pump_node(pumps[1])->down_counts[i], 1);
    }
    change(0, SECRET_B);
    cr_assert(world_run(are_up, NULL, 10000));
}
