/* Tests of the backfill, by which a restarted node gets its history from its peers. */

#include "node_cluster.h"
#include "tests/lib/unit.h"
#include "trilith/store/history.h"

#define BASE_BYTES 20000u

static struct cluster *cluster;
static struct site *sites;

static uint64_t first_of(const struct site *site)
{
    return history_first(node_history(site->node, NODE_DATA_GROUP));
}

static bool is_backfilled(void *context)
{
    return !node_is_backfilling(((struct site *)context)->node, NODE_DATA_GROUP);
}

/* Forms a cluster whose tables have only a small part of the history. */
static void form(uint32_t count)
{
    cluster = cluster_create(count);
    sites = cluster->sites;
    for (uint32_t i = 0; i < count; i++) {
        sites[i].options.limits_divisor = 1024;
        sites[i].options.history_bytes = BASE_BYTES;
        sites[i].options.history_extra_bytes = 100 * BASE_BYTES;
    }
    struct site *leader = &sites[cluster_form(cluster)];
    for (uint32_t i = 0; i < count; i++) node_demand_history(sites[i].node, NODE_HISTORY_READ);
    char value[1000] = "";
    memset(value, 'v', sizeof value - 1);
    struct kv_result result;
    for (uint32_t i = 0; i < 100; i++) cr_assert_eq(site_put(leader, "a", value, &result), TL_OK);
    cluster_pass(cluster, 60 * CLUSTER_S);
}

static void restart(struct site *site)
{
    site_kill(site);
    site_start(site);
    cr_assert(first_of(site) > 50 && !is_backfilled(site));
}

static void await_backfill(struct site *site)
{
    cr_assert(cluster_run(cluster, 5 * CLUSTER_S, is_backfilled, site));
}

static void end(void)
{
    cluster_destroy(cluster);
}

TestSuite(node_backfill, .fini = end, .timeout = 600);

Test(node_backfill, a_rolling_restart_keeps_the_events_and_their_age)
{
    form(3);
    for (uint32_t i = 0; i < 3; i++) {
        restart(&sites[i]);
        await_backfill(&sites[i]);
    }
    cluster_pass(cluster, 500 * CLUSTER_S);
    for (uint32_t i = 0; i < 3; i++) cr_assert_eq(first_of(&sites[i]), 1);
    cluster_pass(cluster, 50 * CLUSTER_S);
    for (uint32_t i = 0; i < 3; i++) cr_assert_gt(first_of(&sites[i]), 50);
}

Test(node_backfill, the_history_of_an_idle_single_node_shrinks)
{
    form(1);
    cluster_pass(cluster, 550 * CLUSTER_S);
    cr_assert_gt(first_of(&sites[0]), 50);
}

Test(node_backfill, the_only_peer_with_the_events_is_awaited)
{
    form(3);
    for (uint32_t i = 0; i < 3; i++) {
        struct site *one = &sites[(i + 1) % 3], *other = &sites[(i + 2) % 3];
        cluster_isolate(cluster, i);
        restart(one);
        restart(other);
        cluster_pass(cluster, 3 * CLUSTER_S / 2);
        cluster_heal(cluster);
        await_backfill(one);
        await_backfill(other);
        cr_assert(first_of(one) == 1 && first_of(other) == 1);
    }
}

Test(node_backfill, it_ends_if_one_peer_lacks_the_events_and_the_other_stays_silent)
{
    form(3);
    cluster_isolate(cluster, 2);
    restart(&sites[1]);
    restart(&sites[0]);
    await_backfill(&sites[0]);
    cr_assert_gt(first_of(&sites[0]), 50);
}

Test(node_backfill, a_lost_connection_only_delays_it)
{
    form(3);
    restart(&sites[0]);
    while (first_of(&sites[0]) > 50) {
        if (!cluster_step(cluster)) cluster->now_ns += CLUSTER_MS;
    }
    cr_assert_not(is_backfilled(&sites[0]));
    for (uint32_t i = 1; i < 3; i++) cluster_flap(cluster, 0, i, PEER_CLASS_FORWARD);
    cluster_pass(cluster, 200 * CLUSTER_MS);
    cr_assert_eq(first_of(&sites[0]), 1);
}

static void on_fetched(struct node_fetch *fetch, enum tl_err err, const struct fetch_result *result)
{
    (void)result;
    *(enum tl_err *)fetch->context = err;
}

Test(node_backfill, a_fetch_waits_for_the_peers_until_its_deadline)
{
    form(3);
    cluster_isolate(cluster, 0);
    restart(&sites[0]);
    struct node_fetch fetches[2];
    enum tl_err errs[2] = {TL_ERR_BUSY, TL_ERR_BUSY};
    const struct event_filter all = {.has_previous = true};
    for (uint32_t i = 0; i < 2; i++) {
        fetches[i] = (struct node_fetch){.query = fetch_of_events(NODE_DATA_GROUP, &all, 10),
                                         .deadline_ns = cluster->now_ns + (1 + 4 * i) * CLUSTER_S,
                                         .awaits_leader = true,
                                         .on_done = on_fetched,
                                         .context = &errs[i]};
        cr_assert_eq(node_fetch(sites[0].node, &fetches[i]), TL_OK);
    }
    cluster_pass(cluster, 3 * CLUSTER_S);
    cluster_heal(cluster);
    cluster_pass(cluster, CLUSTER_S);
    cr_assert(errs[0] == TL_ERR_TIMEOUT && errs[1] == TL_OK, "%d %d", errs[0], errs[1]);
}

static enum tl_err deliver(enum frame_type type, raft_group group, struct history_piece piece)
{
    struct buf *frame = backfill_encode(type, &(struct backfill){.group = group, .piece = piece});
    enum tl_err err = node_on_frame(sites[0].node, sites[1].id, type,
                                    bytes_skip(buf_bytes(frame), FRAME_HEADER_BYTES));
    buf_release(frame);
    return err;
}

Test(node_backfill, frames_that_do_not_fit_change_nothing)
{
    form(3);
    restart(&sites[0]);
    uint64_t first = first_of(&sites[0]);
    const uint64_t lasts[] = {1, first - 2, first, UINT64_MAX};
    for (raft_group group = 1; group <= 2; group++) {
        for (size_t i = 0; i < TL_COUNT_OF(lasts); i++) {
            struct history_piece piece = {.last = lasts[i]};
            cr_assert_eq(deliver(FRAME_BACKFILL, group, piece), TL_OK);
            piece.first = 1;
            cr_assert_eq(deliver(FRAME_BACKFILL_REPLY, group, piece), TL_OK);
        }
    }

    /* This revision would overflow the buffer of a watch. */
    static const uint8_t key[KEY_BYTES_MAX];
    const struct event event = {.revision = 1, .key = bytes_make(key, sizeof key)};
    struct buf *events = buf_create(EVENT_REVISION_BYTES_MAX + event_bytes(&event));
    while (events->count <= EVENT_REVISION_BYTES_MAX) event_write(events, &event);
    const struct history_piece large = {.first = 1, .last = first - 1, .events = buf_bytes(events)};
    cr_assert_eq(deliver(FRAME_BACKFILL_REPLY, 1, large), TL_ERR_INVALID);
    buf_release(events);

    const struct history_piece lacking = {.last = first - 1};
    cr_assert_eq(deliver(FRAME_BACKFILL, UINT32_MAX, lacking), TL_ERR_INVALID);
    for (uint32_t i = 0; i < 1000; i++)
        cr_assert_eq(deliver(FRAME_BACKFILL_REPLY, 1, lacking), TL_OK);
    cr_assert_eq(first_of(&sites[0]), first);
}
