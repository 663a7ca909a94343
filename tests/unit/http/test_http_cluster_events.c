/* Tests that the ring buffer of cluster events keeps rare kinds of events, and that merging removes
 * duplicates. */

#include "src/http/overview/cluster_events.h"
#include "tests/lib/unit.h"

static struct cluster_event_ring rings[3];
static struct buf *replies[3];
static struct merged_event merged[3 * CLUSTER_EVENTS_MAX];

static void teardown(void)
{
    for (size_t i = 0; i < TL_COUNT_OF(rings); i++) {
        cluster_event_ring_deinit(&rings[i]);
        buf_release(replies[i]);
    }
}

TestSuite(http_cluster_events, .fini = teardown);

static void add(uint32_t node, uint32_t kind, uint64_t time_ms, uint64_t key, uint32_t window_ms)
{
    const struct cluster_event event = {.time_ms = time_ms,
                                        .key = key,
                                        .window_ms = window_ms,
                                        .kind = bytes_of("kind"),
                                        .text = bytes_of("It happened.")};
    cluster_event_ring_add(&rings[node], kind, &event);
}

static uint32_t merge(void)
{
    struct bytes all[TL_COUNT_OF(rings)];
    for (size_t i = 0; i < TL_COUNT_OF(rings); i++) {
        replies[i] = cluster_event_ring_encode(&rings[i]);
        all[i] = buf_bytes(replies[i]);
        cr_assert(cluster_events_are_valid(all[i]));
    }
    return cluster_events_merge(all, TL_COUNT_OF(all), merged);
}

static void expect(uint32_t at, uint64_t time_ms, uint32_t observers)
{
    cr_assert_eq(merged[at].event.time_ms, time_ms, "notice %u", at);
    cr_assert_eq(merged[at].observers.words[0], observers, "notice %u", at);
}

Test(http_cluster_events, a_frequent_kind_displaces_only_itself)
{
    add(0, 1, 1, 0, 0);
    for (uint64_t i = 2; i <= 1000; i++) add(0, 2, i, 0, 0);
    cr_assert_eq(rings[0].added_count, 1000u);
    cr_assert_eq(merge(), CLUSTER_EVENTS_MAX);
    expect(0, 1, 1);
    expect(1, 1000 - CLUSTER_EVENTS_MAX + 2, 1);
    expect(CLUSTER_EVENTS_MAX - 1, 1000, 1);
}

Test(http_cluster_events, the_first_observer_describes_an_occurrence)
{
    add(0, 0, 150, 7, 100);
    add(1, 0, 100, 7, 100);
    add(2, 0, 201, 7, 100);
    add(0, 0, 120, 0, 0);
    add(1, 0, 120, 0, 0);
    cr_assert_eq(merge(), 4u);
    expect(0, 100, 3);
    expect(1, 120, 1);
    expect(2, 120, 2);
    expect(3, 201, 4);
}

Test(http_cluster_events, a_second_cluster_event_of_a_node_is_another_occurrence)
{
    for (uint32_t node = 0; node < 2; node++) {
        add(node, 0, 100 + node, 7, 100);
        add(node, 0, 110 + node, 7, 100);
    }
    cr_assert_eq(merge(), 2u);
    expect(0, 100, 3);
    expect(1, 110, 3);
}

Test(http_cluster_events, a_merged_event_has_the_groups_of_all_reports)
{
    struct cluster_event event = {.key = 7,
                                  .window_ms = 10,
                                  .group = CLUSTER_EVENT_NO_GROUP,
                                  .kind = bytes_of("kind"),
                                  .text = bytes_of("It happened.")};
    for (uint32_t node = 0; node < TL_COUNT_OF(rings); node++) {
        event.groups = 6u << node;
        cluster_event_ring_add(&rings[node], 0, &event);
    }
    cr_assert_eq(merge(), 1u);
    cr_assert_eq(merged[0].event.groups, 30u);
}

Test(http_cluster_events, an_unlimited_window_covers_a_late_observer)
{
    add(0, 0, 100, 7, CLUSTER_EVENT_WINDOW_UNLIMITED);
    add(1, 0, CLUSTER_EVENT_TIME_MS_MAX, 7, CLUSTER_EVENT_WINDOW_UNLIMITED);
    cr_assert_eq(merge(), 1u);
    expect(0, 100, 3);
}

Test(http_cluster_events, a_reply_with_too_many_cluster_events_is_invalid)
{
    add(0, 0, 1, 0, 0);
    struct bytes one = buf_bytes(rings[0].all[0]);
    replies[0] = buf_create((CLUSTER_EVENTS_MAX + 1) * one.count);
    for (uint32_t i = 0; i < CLUSTER_EVENTS_MAX; i++) write_bytes(replies[0], one);
    cr_assert(cluster_events_are_valid(buf_bytes(replies[0])));
    write_bytes(replies[0], one);
    cr_assert_not(cluster_events_are_valid(buf_bytes(replies[0])));
}
