/* node: a store that asks to be taken in is called back before it is. */

#include <criterion/criterion.h>
#include <stdio.h>

#include "node_cluster.h"

#define NEWCOMER 3u
#define STRANGERS 100u
#define CALLS_MAX 16u

TestSuite(node_newcomer, .timeout = 600);

/* A cluster of three, and a fourth site that joins through the first; not started. */
static struct cluster *cluster_with_newcomer(void)
{
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    site_join(&cluster->sites[NEWCOMER], &cluster->sites[0]);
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
    return members_count(&cluster->sites[NEWCOMER]) == CLUSTER_NODES + 1;
}

Test(node_newcomer, store_that_does_not_answer_at_its_peer_address_is_not_admitted)
{
    struct cluster *cluster = cluster_with_newcomer();
    struct site *newcomer = &cluster->sites[NEWCOMER];
    for (uint32_t i = 0; i < CLUSTER_NODES; i++) cluster->is_cut[i][NEWCOMER] = true;
    site_start(newcomer); /* its questions arrive */
    cluster_pass(cluster, 5 * CLUSTER_S);
    cr_assert_eq(members_count(&cluster->sites[0]), CLUSTER_NODES);
    struct node_status status;
    node_get_status(newcomer->node, &status);
    cr_assert_not_null(strstr(status.waits_for, "its own peer address"), "%s", status.waits_for);
    cluster_heal(cluster);
    cr_assert(cluster_run(cluster, 10 * CLUSTER_S, is_admitted, cluster), "it is mended");
    cluster_destroy(cluster);
}

/* The answer to a store that asks under the address of `named`; the caller's. */
static struct buf *answer_to(struct site *asked, const struct site *named, uint8_t number)
{
    struct birth_note note = {.store_id = {{number, number, 1}}};
    snprintf(note.address, sizeof note.address, "%s", named->address);
    snprintf(note.peer_address, sizeof note.peer_address, "%s", named->peer_address);
    struct buf *question = birth_note_encode(&note);
    struct buf *answer = node_on_birth(asked->node, buf_bytes(question));
    buf_release(question);
    return answer;
}

static void ask_as(struct site *asked, const struct site *named, uint8_t number)
{
    buf_release(answer_to(asked, named, number));
}

/* The question names an address at which another store answers. */
Test(node_newcomer, store_under_the_address_of_another_is_not_admitted)
{
    struct cluster *cluster = cluster_with_newcomer();
    struct site *other = &cluster->sites[NEWCOMER];
    other->options.join = NULL; /* a cluster of its own */
    site_start(other);
    for (uint32_t i = 0; i < 20; i++) {
        ask_as(&cluster->sites[0], other, 77);
        cluster_pass(cluster, 200 * CLUSTER_MS);
    }
    cr_assert_eq(members_count(&cluster->sites[0]), CLUSTER_NODES);
    cluster_destroy(cluster);
}

/* Of an answer where another member should be. */
static bool is_of_use(struct site *asker, struct site *answering)
{
    struct buf *answer = answer_to(answering, asker, 8);
    cr_assert_not_null(answer);
    struct bytes payload = bytes_skip(buf_bytes(answer), FRAME_HEADER_BYTES);
    bool is_of_use = node_on_birth_reply(asker->node, asker->options.join->peer_address, &payload);
    buf_release(answer);
    return is_of_use;
}

/* The name of a service may lead to any of its nodes: false has its next address asked. */
Test(node_newcomer, answers_of_itself_and_of_nodes_without_a_cluster_are_of_no_use)
{
    struct cluster *cluster = cluster_with_newcomer();
    struct site *newcomer = &cluster->sites[NEWCOMER];
    struct site *other = &cluster->sites[NEWCOMER + 1];
    site_join(other, newcomer);
    site_start(newcomer);
    site_start(other);
    cr_assert_not(is_of_use(newcomer, newcomer));
    cr_assert_not(is_of_use(newcomer, other));
    cr_assert(is_of_use(newcomer, &cluster->sites[1]));
    cluster_destroy(cluster);
}

Test(node_newcomer, strangers_cause_no_more_than_some_calls)
{
    struct cluster *cluster = cluster_with_newcomer();
    struct site *asked = &cluster->sites[0];
    uint32_t before_count = asked->asks_count;
    for (uint8_t i = 1; i <= STRANGERS; i++) ask_as(asked, &cluster->sites[NEWCOMER], i);
    cr_assert_eq(asked->asks_count - before_count, CALLS_MAX, "the others are put off");
    cluster_pass(cluster, CLUSTER_S);
    for (uint32_t i = 0; i < STRANGERS; i++) ask_as(asked, &cluster->sites[NEWCOMER], 1);
    cr_assert_leq(asked->asks_count - before_count, CALLS_MAX + 1, "one is called once a second");
    cr_assert_eq(members_count(asked), CLUSTER_NODES);
    cluster_destroy(cluster);
}
