/* Tests of the requests with which a node asks other addresses for their cluster. */

#include <stdio.h>
#include <unistd.h>

#include "net_world.h"
#include "tests/lib/unit.h"

static struct pump *sender;
static struct pump *receiver;
static uint16_t receiver_port;

static void setup(void)
{
    uint16_t sender_port = 0;
    world_init();
    sender = world_open(1, &sender_port);
    receiver = world_open(2, &receiver_port);
}

static void teardown(void)
{
    world_close(sender);
    world_close(receiver);
    world_fini();
}

TestSuite(net_bootstrap, .init = setup, .fini = teardown, .timeout = 600);

static struct buf *bootstrap_frame(const char *text)
{
    struct buf *frame = buf_create(FRAME_HEADER_BYTES + strlen(text));
    frame->count = FRAME_HEADER_BYTES;
    write_bytes(frame, bytes_of(text));
    frame_seal(frame, FRAME_BOOTSTRAP);
    return frame;
}

static void ask(uint16_t port, const char *text)
{
    struct node *node = pump_node(sender);
    char address[32];
    (void)snprintf(address, sizeof address, "127.0.0.1:%u", (unsigned)port);
    node->is_inside = true; /* Detect a reply callback that is invoked synchronously. */
    node->io.ask(node->io.context, address, bootstrap_frame(text));
    node->is_inside = false;
    memset(address, 'x', sizeof address); /* Clobber the address to detect a missing copy. */
}

static bool has_bootstrap_reply(void *context)
{
    (void)context;
    const struct node *node = pump_node(sender);
    return node->bootstrap_replies_count + node->bootstrap_refusals_count > 0;
}

Test(net_bootstrap, question_gets_a_reply_and_the_connection_closed)
{
    ask(receiver_port, "say");
    cr_assert(world_run(has_bootstrap_reply, NULL, 1000));
    cr_assert_str_eq(pump_node(sender)->bootstrap_reply, "hearsay");
    cr_assert_eq(pump_node(receiver)->bootstraps_count, 1);
    world_run_for(50);
    cr_assert_eq(pump_node(sender)->bootstrap_replies_count, 1);
    cr_assert_eq(pump_node(sender)->bootstrap_refusals_count, 0);
    cr_assert_eq(pump_get_metrics(receiver)->connections_refused_count, 0);
}

Test(net_bootstrap, question_without_a_listener_gets_an_empty_reply)
{
    ask(world_free_port(), "say");
    cr_assert(world_run(has_bootstrap_reply, NULL, 1000));
    cr_assert_eq(pump_node(sender)->bootstrap_refusals_count, 1);
}

Test(net_bootstrap, question_that_is_garbage_is_refused)
{
    ask(receiver_port, "no");
    cr_assert(world_run(has_bootstrap_reply, NULL, 1000));
    cr_assert_eq(pump_node(sender)->bootstrap_refusals_count, 1);
    cr_assert_eq(pump_get_metrics(receiver)->garbage_count, 1);
}

Test(net_bootstrap, question_to_a_mute_address_ends_within_a_second)
{
    uint16_t port = 0;
    int fd = world_listen(&port);
    ask(port, "say");
    cr_assert_not(world_run(has_bootstrap_reply, NULL, PUMP_ASK_TIMEOUT_MS / 2));
    cr_assert(world_run(has_bootstrap_reply, NULL, PUMP_ASK_TIMEOUT_MS));
    cr_assert_eq(pump_node(sender)->bootstrap_refusals_count, 1);
    (void)close(fd);
}

Test(net_bootstrap, question_to_an_address_that_is_invalid_ends_without_a_reply)
{
    struct node *node = pump_node(sender);
    node->io.ask(node->io.context, "nonsense", bootstrap_frame("say"));
    cr_assert(world_run(has_bootstrap_reply, NULL, 1000));
    cr_assert_eq(node->bootstrap_refusals_count, 1);
}
