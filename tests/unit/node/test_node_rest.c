/* Tests of what a cluster writes while it only keeps leases and expiring keys alive. */

#include "node_cluster.h"
#include "src/node/requests/requests.h"
#include "tests/lib/unit.h"

#define LEASES_MAX 1200u
#define TTL_S 10u
#define THIRD_NS (TTL_S * CLUSTER_S / 3)
#define TIMEOUT_NS (5 * CLUSTER_S)

static struct cluster *cluster;
static struct site *leader;
static struct site *follower;
static struct write_op ops[LEASES_MAX]; /* the latest request for the lease with the id i + 1 */

static void destroy(void)
{
    cluster_destroy(cluster);
}

TestSuite(node_rest, .timeout = 600, .fini = destroy);

static void form(uint32_t nodes_count)
{
    cluster = cluster_create(nodes_count);
    leader = &cluster->sites[cluster_form(cluster)];
    follower = &cluster->sites[(leader->place + 1) % nodes_count];
}

static void start(struct site *site, uint32_t i, struct command command, uint64_t timeout_ns)
{
    command.is_timed = true;
    command.value_bytes_max = VALUE_BYTES_MAX;
    cr_assert_eq(write_op_start(&ops[i], site, command_encode(&command), timeout_ns), TL_OK);
}

/* Waits for the success of a request, and returns the milliseconds that this has taken. */
static uint64_t await(uint32_t i)
{
    uint64_t began_ns = cluster->now_ns;
    while (!write_op_is_done(&ops[i])) cluster_pass(cluster, CLUSTER_MS / 20);
    cr_assert_eq(ops[i].err, TL_OK);
    cr_assert(ops[i].result.status == KV_REPLACED || ops[i].result.status == KV_CREATED,
              "lease %u is lost", i + 1);
    return (cluster->now_ns - began_ns + CLUSTER_MS / 2) / CLUSTER_MS;
}

static void grant(uint32_t first, uint32_t count, uint64_t ttl_s)
{
    for (uint32_t i = first; i < first + count; i++) {
        const struct command command = {
            .type = COMMAND_GRANT, .is_extended = true, .lease = i + 1, .ttl_s = ttl_s};
        start(leader, i, command, TIMEOUT_NS);
    }
    await(first + count - 1);
}

static void renew(struct site *site, uint32_t i)
{
    start(site, i, (struct command){.type = COMMAND_RENEW, .lease = i + 1}, TIMEOUT_NS);
}

/* Grants leases, and returns when they have the age. */
static void grant_aged(uint32_t count, uint64_t ttl_s, uint64_t age_ns)
{
    grant(0, count, ttl_s);
    cluster_pass(cluster, age_ns);
}

/* Leaves two renewals waiting, of which a follower has forwarded one. */
static void begin_waits(void)
{
    form(3);
    grant_aged(LEASES_MAX, TTL_S, THIRD_NS);
    renew(leader, 0);
    renew(follower, 1);
    cluster_pass(cluster, 10 * CLUSTER_MS);
    cr_assert_eq(ops[0].calls_count + ops[1].calls_count, 0);
}

/* ---- the wait of renewals ---- */

Test(node_rest, spread_renewals_share_commits_and_flushes)
{
    form(3);
    grant(0, 100, TTL_S);
    for (uint32_t cycle = 0; cycle < 7; cycle++) {
        uint32_t commits_count = follower->commits_count;
        uint64_t flushes_count = node_get_metrics(follower->node)->flushes_count;
        for (uint32_t i = 0; i < 100; i++) {
            cr_assert_eq(await(i), 0);
            renew(i % 2 == 0 ? leader : follower, i);
            cluster_pass(cluster, THIRD_NS / 100);
        }
        if (cycle < 2) continue;
        cr_assert_leq(follower->commits_count - commits_count, 16);
        cr_assert_eq(node_get_metrics(follower->node)->flushes_count, flushes_count);
    }
}

Test(node_rest, the_age_the_ttl_and_the_timeout_limit_the_wait)
{
    static const struct {
        uint64_t ttl_s, age_ms, timeout_ms, wait_ms;
    } cases[] = {
        {10, 3333, 5000, 250}, {10, 4900, 5000, 100}, {10, 5001, 5000, 0},
        {10, 1600, 5000, 0},   {1, 333, 5000, 40},    {10, 3333, 80, 10},
        {60, 17000, 5000, 0},  {60, 23000, 5000, 0},  {60, 20000, 5000, 250},
    };
    form(1);
    for (uint32_t i = 0; i < TL_COUNT_OF(cases); i++) {
        uint64_t ttl_s = cases[i].ttl_s;
        grant_aged(2, ttl_s, cases[i].age_ms * CLUSTER_MS);
        renew(leader, 0);
        start(leader, 1, (struct command){.type = COMMAND_RENEW, .lease = 2},
              cases[i].timeout_ms * CLUSTER_MS);
        cr_assert_eq(await(1), cases[i].wait_ms, "case %u", i);
        cluster_pass(cluster, (ttl_s + 60) * CLUSTER_S);
    }
}

Test(node_rest, a_list_waits_only_if_all_its_leases_may)
{
    form(1);
    grant(3, 1, 5);
    grant_aged(3, TTL_S, THIRD_NS);
    for (uint32_t i = 0; i < 2; i++) {
        uint8_t list[16];
        put_u64(list, 3 - 2 * i);
        put_u64(list + 8, 4 - 2 * i);
        start(leader, 0, (struct command){.type = COMMAND_RENEW, .value = bytes_make(list, 16)},
              TIMEOUT_NS);
        cr_assert_eq(await(0) > 0, i == 1);
    }
}

Test(node_rest, a_touch_waits_unless_the_page_cache_is_cold)
{
    form(1);
    struct command command = {.type = COMMAND_PUT, .key = bytes_of("a"), .ttl_s = TTL_S};
    start(leader, 0, command, TIMEOUT_NS);
    command.type = COMMAND_TOUCH;
    for (uint32_t i = 0; i < 2; i++) {
        cluster_pass(cluster, THIRD_NS);
        leader->is_cold = i == 0;
        start(leader, 0, command, TIMEOUT_NS);
        cr_assert_eq(await(0) > 0, !leader->is_cold);
    }
}

Test(node_rest, another_write_takes_the_renewals_along)
{
    begin_waits();
    uint32_t commits_count = leader->commits_count;
    start(leader, 2, (struct command){.type = COMMAND_PUT, .key = bytes_of("a"), .ttl_s = 1},
          TIMEOUT_NS);
    cr_assert_eq(await(2) + await(0) + await(1), 0);
    cr_assert_eq(leader->commits_count, commits_count + 1);
}

Test(node_rest, waiting_renewals_leave_reserved_places)
{
    begin_waits();
    for (uint32_t i = 2; i < NODE_RENEWALS_MAX / 4; i++) renew(leader, i);
    cr_assert_eq(await(0), 0);
}

Test(node_rest, a_stop_ends_the_wait)
{
    begin_waits();
    node_stop(leader->node);
    cr_assert_eq(await(0) + await(1), 0);
}

Test(node_rest, waiting_renewals_follow_a_transfer)
{
    begin_waits();
    cr_assert_eq(site_hand_over(leader, follower).err, TL_OK);
    cr_assert_lt(await(0) + await(1), 300);
}

/* Renews 1,000 new leases one after another, in three cycles with pauses of a third of the TTL.
 * Other clients keep others_count leases alive meanwhile. */
static void renew_serially(uint64_t step_ms, uint64_t first_pause_ns, uint32_t others_count)
{
    form(1);
    grant(0, 1000 + others_count, TTL_S);
    uint64_t next_ns = cluster->now_ns + first_pause_ns;
    uint64_t other_ns = cluster->now_ns;
    for (uint32_t count = 0, other = 0; count < 3000;) {
        if (others_count > 0 && cluster->now_ns >= other_ns) {
            renew(leader, 1000 + other++ % others_count);
            other_ns += THIRD_NS / others_count;
        }
        uint32_t previous = (count + 999) % 1000;
        if (cluster->now_ns >= next_ns && write_op_is_done(&ops[previous])) {
            await(previous);
            renew(leader, count++ % 1000);
            if (count % 1000 == 0) next_ns = cluster->now_ns + THIRD_NS;
        }
        cluster_pass(cluster, step_ms * CLUSTER_MS);
    }
    await(999);
}

Test(node_rest, a_serial_client_keeps_its_leases)
{
    renew_serially(5, 0, 0);
}

Test(node_rest, a_serial_client_keeps_its_leases_beside_other_clients)
{
    renew_serially(3, 0, 200);
}

Test(node_rest, a_serial_client_that_begins_with_a_pause_keeps_its_leases)
{
    renew_serially(4, THIRD_NS, 200);
}

Test(node_rest, serial_clients_keep_a_short_lease_after_long_ones)
{
    form(1);
    grant(0, 40, TTL_S);
    grant(40, 2, 4);
    for (uint32_t cycle = 0; cycle < 5; cycle++) {
        cluster_pass(cluster, 2 * CLUSTER_S);
        for (uint32_t i = 0; i < 42; i += 2) {
            renew(leader, i);
            renew(leader, i + 1);
            await(i);
            await(i + 1);
        }
    }
}

/* ---- ticks ---- */

static void on_granted(struct node_write *write, enum tl_err err, const struct kv_result *result)
{
    (void)write;
    (void)result;
    cr_assert_eq(err, TL_OK);
}

Test(node_rest, the_ticks_of_all_tablets_share_a_commit)
{
    cluster = cluster_create(3);
    for (uint32_t i = 0; i < 3; i++) cluster->sites[i].options.shards_count = 1;
    struct site *site = &cluster->sites[cluster_form(cluster)];
    cluster_pass(cluster, 20 * CLUSTER_S);
    uint32_t commits_count = site->commits_count;
    cluster_pass(cluster, 10 * CLUSTER_S);
    cr_assert_eq(site->commits_count, commits_count, "a cluster without deadlines writes nothing");

    for (uint32_t i = 1; i <= TABLETS_COUNT; i++) {
        const struct command command = {
            .type = COMMAND_GRANT, .is_timed = true, .ttl_s = 86400, .tag_tablet = i};
        ops[i].write = (struct node_write){.group = i,
                                           .entry = command_encode(&command),
                                           .deadline_ns = cluster->now_ns + TIMEOUT_NS,
                                           .on_done = on_granted};
        cr_assert_eq(node_write(site->node, &ops[i].write), TL_OK);
        cluster_pass(cluster, 170 * CLUSTER_MS);
    }
    cluster_pass(cluster, 10 * CLUSTER_S);

    const struct node_metrics *metrics = node_get_metrics(site->node);
    uint64_t entries_count = metrics->entries_appended_count;
    commits_count = site->commits_count;
    cluster_pass(cluster, 20 * CLUSTER_S);
    cr_assert_geq(metrics->entries_appended_count - entries_count, 4 * TABLETS_COUNT);
    cr_assert_leq(site->commits_count - commits_count, 5);
}

Test(node_rest, ticks_are_flushed_hourly_and_survive_a_crash)
{
    form(1);
    grant_aged(1, 86400, 10 * CLUSTER_S);
    uint64_t flushes_count = node_get_metrics(leader->node)->flushes_count;
    cluster_pass(cluster, 3500 * CLUSTER_S);
    cr_assert_eq(node_get_metrics(leader->node)->flushes_count, flushes_count);
    cluster_pass(cluster, 200 * CLUSTER_S);
    cr_assert_eq(node_get_metrics(leader->node)->flushes_count, flushes_count + 1);

    /* Another write is flushed as soon as always. */
    grant(1, 1, 86400);
    cluster_pass(cluster, 6 * CLUSTER_S);
    cr_assert_eq(node_get_metrics(leader->node)->flushes_count, flushes_count + 2);

    cluster_pass(cluster, 100 * CLUSTER_S);
    uint64_t time_us = node_lease_time_us(leader->node, NODE_DATA_GROUP);
    site_kill(leader);
    site_start(leader);
    cluster_pass(cluster, CLUSTER_S);
    cr_assert_geq(node_lease_time_us(leader->node, NODE_DATA_GROUP), time_us - 5000000);
}
