/* node: the limits of watches, which the simulator does not reach, and their end at a stop. */

#include <criterion/criterion.h>
#include <stdlib.h>

#include "node_cluster.h"

struct tally {
    uint32_t messages_count;
    uint32_t events_count;
    uint32_t ends_count;
    enum tl_err err;
};

static void on_events(struct node_watch *watch, uint32_t place, struct bytes events)
{
    struct tally *tally = watch->context;
    cr_assert(place == 0 && events.count > 0);
    tally->messages_count++;
    struct reader reader = reader_make(events);
    for (struct event event; event_next(&reader, &event);) tally->events_count++;
}

static void on_end(struct node_watch *watch, enum tl_err err)
{
    struct tally *tally = watch->context;
    tally->ends_count++;
    tally->err = err;
}

/* Watches all keys of a cluster from its birth on. */
static enum tl_err watch_open(struct node_watch *watch, struct site *site, struct tally *tally)
{
    const uint64_t position = 1;
    *watch = (struct node_watch){.first_group = NODE_DATA_GROUP,
                                 .groups_count = 1,
                                 .on_events = on_events,
                                 .on_end = on_end,
                                 .context = tally};
    enum tl_err err = node_watch_open(site->node, watch, &position);
    if (err == TL_OK) (void)node_watch_resume(site->node, watch);
    return err;
}

Test(node_watch, the_most_watches_are_served_in_many_turns)
{
    struct cluster *cluster = cluster_create(1);
    struct site *site = &cluster->sites[cluster_form(cluster)];
    struct kv_result result;
    cr_assert_eq(site_put(site, "a", "1", &result), TL_OK);
    struct tally tally = {0};
    struct node_watch *watches = calloc(NODE_WATCHES_MAX + 1, sizeof *watches);
    uint32_t count = 0;
    while (count < NODE_WATCHES_MAX && watch_open(&watches[count], site, &tally) == TL_OK) count++;
    cr_assert_eq(count, NODE_WATCHES_MAX);
    cr_assert_eq(watch_open(&watches[count], site, &tally), TL_ERR_FULL);
    node_turn(site->node);
    cr_assert(tally.messages_count > 0 && tally.messages_count < 1000);
    cluster_pass(cluster, CLUSTER_S);
    cr_assert_eq(tally.messages_count, NODE_WATCHES_MAX);
    cluster_destroy(cluster);
    cr_assert_eq(tally.ends_count, NODE_WATCHES_MAX);
    free(watches);
}

Test(node_watch, a_revision_that_exceeds_a_message_is_not_split)
{
    static const uint8_t value[HISTORY_READ_BYTES];
    struct cluster *cluster = cluster_create(1);
    struct site *site = &cluster->sites[cluster_form(cluster)];
    struct txn *txn = calloc(1, sizeof *txn);
    for (const char *key = "abc"; *key != '\0'; key++) {
        txn->ops[TXN_THEN][txn->ops_count[TXN_THEN]++] =
            (struct txn_op){.type = COMMAND_PUT,
                            .key = bytes_make(key, 1),
                            .value = bytes_make(value, sizeof value)};
    }
    struct buf *body = txn_encode(txn);
    const struct command command = {
        .type = COMMAND_TXN, .value_bytes_max = VALUE_BYTES_MAX, .value = buf_bytes(body)};
    struct effort effort;
    cr_assert_eq(effort_start(&effort, site, command_encode(&command), CLUSTER_S), TL_OK);
    struct kv_result result;
    cr_assert_eq(site_put(site, "d", "1", &result), TL_OK);
    struct tally tally = {0};
    struct node_watch watch;
    cr_assert_eq(watch_open(&watch, site, &tally), TL_OK);
    node_turn(site->node);
    cr_assert(tally.messages_count == 1 && tally.events_count == 3);
    cr_assert_eq(node_watch_position(site->node, &watch, 0), result.revision - 1);
    cr_assert(node_watch_resume(site->node, &watch));
    node_turn(site->node);
    cr_assert(tally.messages_count == 2 && tally.events_count == 4);
    buf_release(body);
    free(txn);
    cluster_destroy(cluster);
}

Test(node_watch, a_stopping_node_ends_its_watches)
{
    struct cluster *cluster = cluster_create(1);
    struct site *site = &cluster->sites[cluster_form(cluster)];
    struct tally tally = {0};
    struct node_watch watch;
    cr_assert_eq(watch_open(&watch, site, &tally), TL_OK);
    node_turn(site->node);
    node_drain(site->node);
    cluster_pass(cluster, 100 * CLUSTER_MS);
    cr_assert_eq(tally.ends_count, 1);
    cr_assert_eq(tally.err, TL_ERR_STOPPING);
    cr_assert_eq(watch_open(&watch, site, &tally), TL_ERR_STOPPING);
    cluster_destroy(cluster);
}
