/* Tests that a cluster admits a joining node only after it has connected to that node's address. */

#include <stdio.h>

#include "node_cluster.h"
#include "tests/lib/unit.h"

#define JOINER 3u
#define OUTSIDERS 100u
#define CALLS_MAX 16u

TestSuite(node_joiner, .timeout = 600);

/* Returns a three-node cluster with a fourth node that is configured to join but not yet
 * started. */
static struct cluster *cluster_with_joiner(void)
{
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    site_join(&cluster->sites[JOINER], &cluster->sites[0]);
    cluster_form(cluster);
    return cluster;
}

static uint32_t members_count(struct site *site)
{
    struct node_status status;
    node_get_status(site->node, &status);
    return status.members_count;
}

static bool is_admitted(void *context)
{
    struct cluster *cluster = context;
    return members_count(&cluster->sites[JOINER]) == CLUSTER_NODES + 1;
}

Test(node_joiner, store_that_does_not_reply_at_its_peer_address_is_not_admitted)
{
    struct cluster *cluster = cluster_with_joiner();
    struct site *joiner = &cluster->sites[JOINER];
    for (uint32_t i = 0; i < CLUSTER_NODES; i++) cluster->is_cut[i][JOINER] = true;
    site_start(joiner); /* The node can ask to join, but no member can connect back to it. */
    cluster_pass(cluster, 5 * CLUSTER_S);
    cr_assert_eq(members_count(&cluster->sites[0]), CLUSTER_NODES);
    struct node_status status;
    node_get_status(joiner->node, &status);
    cr_assert_not_null(strstr(status.waits_for, "its own peer address"), "%s", status.waits_for);
    cluster_heal(cluster);
    cr_assert(cluster_run(cluster, 10 * CLUSTER_S, is_admitted, cluster), "it is mended");
    cluster_destroy(cluster);
}

/* Sends the node `asked` a join request with a made-up node identity and the addresses of the node
 * `named`. Returns the reply, which the caller must release. */
static struct buf *reply_to(struct site *asked, const struct site *named, uint8_t number)
{
    struct bootstrap_message note = {.store_id = {{number, number, 1}}};
    snprintf(note.address, sizeof note.address, "%s", named->address);
    snprintf(note.peer_address, sizeof note.peer_address, "%s", named->peer_address);
    struct buf *question = bootstrap_message_encode(&note);
    struct buf *reply = node_on_bootstrap(asked->node, buf_bytes(question));
    buf_release(question);
    return reply;
}

static void ask_as(struct site *asked, const struct site *named, uint8_t number)
{
    buf_release(reply_to(asked, named, number));
}

/* A join request is refused if the node that replies at the requested address is not the
 * requester. */
Test(node_joiner, store_under_the_address_of_another_is_not_admitted)
{
    struct cluster *cluster = cluster_with_joiner();
    struct site *other = &cluster->sites[JOINER];
    /* Run a non-member at the address that the forged join requests will claim. */
    other->options.join = NULL;
    site_start(other);
    for (uint32_t i = 0; i < 20; i++) {
        ask_as(&cluster->sites[0], other, 77);
        cluster_pass(cluster, 200 * CLUSTER_MS);
    }
    cr_assert_eq(members_count(&cluster->sites[0]), CLUSTER_NODES);
    cluster_destroy(cluster);
}

Test(node_joiner, store_is_admitted_while_more_stores_ask_than_there_are_slots)
{
    struct cluster *cluster = cluster_with_joiner();
    site_start(&cluster->sites[JOINER]);
    for (uint32_t i = 0; i < 1000 && !is_admitted(cluster); i++) {
        ask_as(&cluster->sites[0], &cluster->sites[JOINER + 1], (uint8_t)(1 + i % 50));
        cluster_pass(cluster, 2 * CLUSTER_MS);
    }
    cr_assert(is_admitted(cluster));
    cluster_destroy(cluster);
}

/* Returns whether `asker` finds a bootstrap reply from `replier` useful for joining a cluster. */
static bool is_reply_useful(struct site *asker, struct site *replier)
{
    struct buf *reply = reply_to(replier, asker, 8);
    cr_assert_not_null(reply);
    struct bytes payload = bytes_skip(buf_bytes(reply), FRAME_HEADER_BYTES);
    bool is_reply_useful =
        node_on_bootstrap_reply(asker->node, asker->options.join->peer_address, &payload);
    buf_release(reply);
    return is_reply_useful;
}

/* A service name may resolve to any node. A joiner must reject replies from itself and from nodes
 * without a cluster, so that the next address is tried. */
Test(node_joiner, replies_of_itself_and_of_nodes_without_a_cluster_are_of_no_use)
{
    struct cluster *cluster = cluster_with_joiner();
    struct site *joiner = &cluster->sites[JOINER];
    struct site *other = &cluster->sites[JOINER + 1];
    site_join(other, joiner);
    site_start(joiner);
    site_start(other);
    cr_assert_not(is_reply_useful(joiner, joiner));
    cr_assert_not(is_reply_useful(joiner, other));
    cr_assert(is_reply_useful(joiner, &cluster->sites[1]));
    cluster_destroy(cluster);
}

Test(node_joiner, outsiders_cause_no_more_than_some_calls)
{
    struct cluster *cluster = cluster_with_joiner();
    struct site *asked = &cluster->sites[0];
    uint32_t before_count = asked->asks_count;
    for (uint8_t i = 1; i <= OUTSIDERS; i++) ask_as(asked, &cluster->sites[JOINER], i);
    cr_assert_eq(asked->asks_count - before_count, CALLS_MAX, "the others are put off");
    cluster_pass(cluster, CLUSTER_S);
    for (uint32_t i = 0; i < OUTSIDERS; i++) ask_as(asked, &cluster->sites[JOINER], 1);
    cr_assert_leq(asked->asks_count - before_count, CALLS_MAX + 1, "one is called once a second");
    cr_assert_eq(members_count(asked), CLUSTER_NODES);
    cluster_destroy(cluster);
}
