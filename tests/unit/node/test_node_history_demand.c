/* Tests of the signs by which a node keeps the long history, and of the end of that demand. */

#include <stdio.h>

#include "node_cluster.h"
#include "tests/lib/unit.h"
#include "trilith/store/history.h"

#define VALUE_BYTES 1000u
#define BASE_PUTS 40u /* about this many puts of new keys fill the base */
#define BASE_BYTES (BASE_PUTS * 1100u)
#define DEMAND_NS (900 * CLUSTER_S)

enum {
    COMPACT = 1u << NODE_HISTORY_COMPACT,
    READ = 1u << NODE_HISTORY_READ,
    MEMBER = 1u << NODE_HISTORY_MEMBER,
    DELETION = 1u << NODE_HISTORY_DELETION,
    PEER = 1u << NODE_HISTORY_PEER,
};

static struct cluster *cluster;
static struct site *sites;
static uint32_t sites_count;
static struct node_watch watch;
static enum tl_err watch_err;

static void end(void)
{
    cluster_destroy(cluster);
}

TestSuite(node_history_demand, .fini = end, .timeout = 600);

static void create(uint32_t count, uint16_t shards_count)
{
    cluster = cluster_create(count);
    sites = cluster->sites;
    sites_count = count;
    for (uint32_t i = 0; i < CLUSTER_SITES; i++) {
        sites[i].options.shards_count = shards_count;
        sites[i].options.limits_divisor = 1024;
        sites[i].options.history_bytes = BASE_BYTES;
        sites[i].options.history_extra_bytes = 100 * BASE_BYTES;
    }
}

static void form(uint32_t count)
{
    create(count, 0);
    cluster_form(cluster);
}

static const struct node_status *status_of(const struct site *site)
{
    static struct node_status status;
    node_get_status(site->node, &status);
    return &status;
}

static uint32_t reasons_of(const struct site *site)
{
    const struct node_status *status = status_of(site);
    uint32_t reasons = 0;
    for (uint32_t i = 0; i < NODE_HISTORY_REASONS_COUNT; i++)
        reasons |= (uint32_t)(status->history_demand_ms[i] > 0) << i;
    return reasons;
}

/* Checks the reasons of all running nodes. */
#define expect_reasons(reasons)                                                        \
    do {                                                                               \
        cluster_pass(cluster, 200 * CLUSTER_MS);                                       \
        for (uint32_t at = 0; at < sites_count; at++) {                                \
            if (sites[at].node != NULL) cr_assert_eq(reasons_of(&sites[at]), reasons); \
        }                                                                              \
    } while (0)

static void on_written(struct node_write *write, enum tl_err err, const struct kv_result *result)
{
    struct write_op *op = write->context;
    cr_assert_eq(err, TL_OK);
    op->result = *result;
    op->calls_count++;
}

static struct kv_result execute(raft_group group, struct command command)
{
    struct write_op op = {.write = {.group = group,
                                    .entry = command_encode(&command),
                                    .deadline_ns = cluster->now_ns + 5 * CLUSTER_S,
                                    .awaits_leader = true,
                                    .on_done = on_written,
                                    .context = &op}};
    cr_assert_eq(node_write(sites[0].node, &op.write), TL_OK);
    cr_assert(cluster_run(cluster, 10 * CLUSTER_S, write_op_is_done, &op));
    return op.result;
}

/* Puts `count` keys that begin with the letter, and returns the last revision. */
static uint64_t put(char letter, uint32_t count)
{
    static const uint8_t value[VALUE_BYTES];
    uint64_t revision = 0;
    for (uint32_t i = 0; i < count; i++) {
        char key[16];
        (void)snprintf(key, sizeof key, "%c%03u", letter, i);
        const struct command command = {.type = COMMAND_PUT,
                                        .key = bytes_of(key),
                                        .value = bytes_make(value, sizeof value),
                                        .value_bytes_max = VALUE_BYTES_MAX};
        bool is_sharded = sites[0].options.shards_count > 0;
        revision =
            execute(is_sharded ? tablet_of_key(command.key) : NODE_DATA_GROUP, command).revision;
    }
    return revision;
}

static void delete_range(raft_group group, const char *start, const char *end_key)
{
    const struct command command = {
        .type = COMMAND_DELETE_RANGE, .key = bytes_of(start), .value = bytes_of(end_key)};
    cr_assert_eq(execute(group, command).status, KV_DELETED);
}

static void compact(uint64_t revision)
{
    const struct command command = {
        .type = COMMAND_COMPACT, .is_extended = true, .compact_revision = revision};
    cr_assert_eq(execute(NODE_DATA_GROUP, command).status, KV_REPLACED);
}

static uint64_t first_of(const struct site *site)
{
    return history_first(node_history(site->node, NODE_DATA_GROUP));
}

/* ---- the beginning and the end ---- */

Test(node_history_demand, a_new_cluster_whose_nodes_start_slowly_keeps_only_the_base)
{
    create(3, 0);
    site_start(&sites[0]);
    cluster_pass(cluster, 10 * CLUSTER_S);
    site_start(&sites[1]);
    cluster_pass(cluster, 10 * CLUSTER_S);
    site_start(&sites[2]);
    cr_assert(cluster_run(cluster, 30 * CLUSTER_S, cluster_is_ready, cluster));
    cluster_flap(cluster, 0, 1, PEER_CLASS_RAFT);
    put('a', 3 * BASE_PUTS);
    expect_reasons(0);
    for (uint32_t i = 0; i < 3; i++) cr_assert_leq(status_of(&sites[i])->history_bytes, BASE_BYTES);
}

Test(node_history_demand, an_idle_node_returns_the_memory_a_quarter_of_an_hour_after_the_last_sign)
{
    form(1);
    const struct node_metrics *metrics = node_get_metrics(sites[0].node);
    compact(put('a', 1));
    cluster_pass(cluster, DEMAND_NS / 2);
    cr_assert_eq(metrics->history_growths_count, 0);
    compact(put('a', 1));
    cluster_pass(cluster, DEMAND_NS - 20 * CLUSTER_S);
    put('b', 3 * BASE_PUTS);
    cluster_pass(cluster, 5 * CLUSTER_S);
    cr_assert_gt(status_of(&sites[0])->history_bytes, 2 * BASE_BYTES);

    cluster_pass(cluster, 15 * CLUSTER_S);
    expect_reasons(0);
    cr_assert_lt(status_of(&sites[0])->history_bytes, BASE_BYTES + 2 * VALUE_BYTES);
    cr_assert(metrics->history_growths_count == 1 && metrics->history_shrinks_count == 1);
}

Test(node_history_demand, a_fixed_size_stays)
{
    create(1, 0);
    sites[0].options.history_extra_bytes = 0;
    cluster_form(cluster);
    compact(put('a', 1));
    put('b', 2 * BASE_PUTS);
    expect_reasons(0);
    cr_assert_leq(status_of(&sites[0])->history_bytes, BASE_BYTES);
}

/* ---- Compact ---- */

Test(node_history_demand, compact_is_a_sign_on_all_replicas_and_again_after_a_start)
{
    form(3);
    compact(put('a', 1));
    expect_reasons(COMPACT);
    put('b', 3 * BASE_PUTS);
    cluster_pass(cluster, 60 * CLUSTER_S); /* the tables get the entries */
    for (uint32_t i = 0; i < 3; i++) cr_assert_eq(first_of(&sites[i]), 1);

    site_kill(&sites[2]);
    site_start(&sites[2]);
    cr_assert(reasons_of(&sites[2]) == COMPACT && first_of(&sites[2]) > BASE_PUTS);
    cluster_pass(cluster, 5 * CLUSTER_S);
    cr_assert_eq(first_of(&sites[2]), 1);
}

Test(node_history_demand, a_snapshot_with_a_compacted_revision_gets_the_long_history)
{
    create(3, 0);
    cluster_compact_early(cluster);
    cluster_form(cluster);
    cluster_isolate(cluster, 2);
    cluster_pass(cluster, 3 * CLUSTER_S);
    compact(put('a', 1));
    for (char letter = 'b'; letter < 'e'; letter++) {
        put(letter, BASE_PUTS);
        cluster_pass(cluster, 10 * CLUSTER_S);
    }
    cluster_heal(cluster);
    cluster_pass(cluster, 10 * CLUSTER_S);
    cr_assert_gt(node_get_metrics(sites[2].node)->snapshots_installed_count, 0);
    cr_assert((reasons_of(&sites[2]) & COMPACT) != 0 && first_of(&sites[2]) == 1);
}

/* ---- reads and watches ---- */

static void on_fetched(struct node_fetch *fetch, enum tl_err err, const struct fetch_result *result)
{
    (void)result;
    *(enum tl_err *)fetch->context = err;
}

static enum tl_err read_page(const char *prefix, uint64_t position)
{
    enum tl_err err = TL_ERR_BUSY;
    struct node_fetch fetch = {.query = {.kind = FETCH_PAGE,
                                         .group = NODE_DATA_GROUP,
                                         .prefix = bytes_of(prefix),
                                         .rows_max = 1,
                                         .is_at = true,
                                         .position = position},
                               .deadline_ns = cluster->now_ns + CLUSTER_S,
                               .on_done = on_fetched,
                               .context = &err};
    cr_assert_eq(node_fetch(sites[0].node, &fetch), TL_OK);
    node_turn(sites[0].node);
    cluster_pass(cluster, 2 * CLUSTER_S);
    return err;
}

static void on_events(struct node_watch *served, uint32_t place, struct bytes events)
{
    (void)place;
    (void)events;
    if (served->context != NULL) (void)node_watch_resume(sites[0].node, served);
}

static void on_end(struct node_watch *ended, enum tl_err err)
{
    (void)ended;
    watch_err = err;
}

/* Watches the keys from `start` on. A client that does not read accepts only one message. */
static void open_watch(const char *start, uint64_t position, bool is_read)
{
    watch = (struct node_watch){.first_group = NODE_DATA_GROUP,
                                .groups_count = 1,
                                .filter.start = bytes_of(start),
                                .on_events = on_events,
                                .on_end = on_end,
                                .context = is_read ? &watch : NULL};
    cr_assert_eq(node_watch_open(sites[0].node, &watch, &position), TL_OK);
    (void)node_watch_resume(sites[0].node, &watch);
    node_turn(sites[0].node);
}

Test(node_history_demand, a_page_is_a_sign_long_before_its_revision_would_be_lost)
{
    form(1);
    put('b', 2 * BASE_PUTS);
    uint64_t position = put('a', 1);
    put('a', 1);
    put('c', BASE_PUTS / 8);
    cr_assert_eq(read_page("a", position), TL_OK);
    expect_reasons(0);

    put('d', BASE_PUTS / 4);
    cr_assert_eq(read_page("a", position), TL_OK);
    expect_reasons(READ);
    put('e', 2 * BASE_PUTS);
    cr_assert_eq(read_page("a", position), TL_OK);
}

Test(node_history_demand, a_refused_page_is_a_sign_but_a_proven_page_or_watch_is_not)
{
    form(1);
    put('z', 1);
    uint64_t position = put('a', 1);
    put('a', 2 * BASE_PUTS);
    cr_assert_eq(read_page("z", position), TL_OK);
    open_watch("z", position, true);
    expect_reasons(0);
    cr_assert_eq(node_get_metrics(sites[0].node)->watch_proofs_count, 1);

    cr_assert_eq(read_page("a", position), TL_ERR_COMPACTED);
    expect_reasons(READ);
}

Test(node_history_demand, a_refused_watch_is_a_sign_on_the_replicas_that_were_asked)
{
    form(3);
    put('a', 2 * BASE_PUTS);
    open_watch("a", 1, true);
    expect_reasons(READ | PEER);
    cr_assert_eq(watch_err, TL_ERR_COMPACTED);
}

Test(node_history_demand, the_peers_keep_the_history_for_the_readers_of_one_node)
{
    form(3);
    node_demand_history(sites[0].node, NODE_HISTORY_READ);
    cluster_pass(cluster, 200 * CLUSTER_MS);
    put('a', 3 * BASE_PUTS);
    site_kill(&sites[2]);
    site_start(&sites[2]);
    cluster_pass(cluster, 5 * CLUSTER_S);
    for (uint32_t i = 0; i < 3; i++) {
        cr_assert_eq(first_of(&sites[i]), 1);
        cr_assert_eq(reasons_of(&sites[i]) & (READ | PEER), i == 0 ? READ : PEER);
    }
}

Test(node_history_demand, a_demand_that_was_passed_on_ends_with_the_original)
{
    create(3, 0);
    for (uint32_t i = 0; i < 3; i++) sites[i].options.history_demand_ns = 5 * CLUSTER_S;
    /* A node with a fixed size also has readers that may move. */
    sites[0].options.history_extra_bytes = 0;
    cluster_form(cluster);
    node_demand_history(sites[0].node, NODE_HISTORY_READ);
    cluster_pass(cluster, 4900 * CLUSTER_MS);
    cr_assert(reasons_of(&sites[1]) == PEER && reasons_of(&sites[2]) == PEER);
    expect_reasons(0);
}

Test(node_history_demand, a_watch_is_a_sign_if_it_resumes_far_back_but_not_if_it_keeps_up)
{
    form(1);
    open_watch("a", put('a', 1), true);
    uint64_t position = put('b', 2 * BASE_PUTS);
    expect_reasons(0);
    node_watch_close(sites[0].node, &watch);
    open_watch("a", position - BASE_PUTS / 2, true);
    expect_reasons(READ);
}

Test(node_history_demand, a_watch_whose_client_does_not_read_is_a_sign_until_it_is_lost)
{
    form(1);
    uint64_t position = put('a', 1);
    open_watch("a", position, false);
    put('b', BASE_PUTS / 2);
    expect_reasons(READ);
    put('c', 2 * BASE_PUTS);
    cr_assert_leq(first_of(&sites[0]), position);
    cluster_pass(cluster, HISTORY_AGE_MS * CLUSTER_MS + DEMAND_NS + 10 * CLUSTER_S);
    expect_reasons(0);
}

/* ---- members ---- */

Test(node_history_demand, a_member_that_becomes_silent_is_a_sign_once)
{
    create(3, 0);
    for (uint32_t i = 0; i < 3; i++) sites[i].options.history_demand_ns = 20 * CLUSTER_S;
    cluster_form(cluster);
    for (uint32_t round = 0; round < 2; round++) {
        sites[2].is_mute = true;
        cluster_pass(cluster, 1300 * CLUSTER_MS);
        cr_assert(reasons_of(&sites[0]) == MEMBER && reasons_of(&sites[1]) == MEMBER);
        cluster_pass(cluster, 21 * CLUSTER_S);
        expect_reasons(0);
        sites[2].is_mute = false;
        expect_reasons(0);
    }
}

Test(node_history_demand, a_member_that_was_down_before_the_start_is_no_sign)
{
    form(3);
    put('a', 2 * BASE_PUTS);
    cluster_pass(cluster, 60 * CLUSTER_S);
    for (uint32_t i = 0; i < 3; i++) site_kill(&sites[i]);
    for (uint32_t i = 0; i < 2; i++) site_start(&sites[i]);
    cluster_pass(cluster, 10 * CLUSTER_S);
    expect_reasons(0);
}

Test(node_history_demand, a_rolling_restart_keeps_what_was_written_since_it_began)
{
    form(3);
    site_kill(&sites[2]);
    expect_reasons(MEMBER);
    site_start(&sites[2]);
    put('a', 3 * BASE_PUTS);
    cluster_pass(cluster, 60 * CLUSTER_S);
    for (uint32_t i = 3; i-- > 0;) {
        site_kill(&sites[i]);
        site_start(&sites[i]);
        cr_assert_gt(first_of(&sites[i]), BASE_PUTS);
        cluster_pass(cluster, 5 * CLUSTER_S);
        cr_assert(first_of(&sites[i]) == 1 && reasons_of(&sites[i]) == MEMBER);
    }
}

Test(node_history_demand, the_backfill_of_a_new_member_is_no_sign)
{
    create(3, 0);
    cluster_compact_early(cluster);
    cluster_form(cluster);
    for (char letter = 'a'; letter < 'd'; letter++) {
        put(letter, BASE_PUTS);
        cluster_pass(cluster, CLUSTER_S);
    }
    site_join(&sites[3], &sites[0]);
    site_start(&sites[3]);
    sites_count++;
    cluster_pass(cluster, 20 * CLUSTER_S);
    cr_assert_gt(node_get_metrics(sites[3].node)->snapshots_installed_count, 0);
    cr_assert_gt(status_of(&sites[3])->history_bytes, BASE_BYTES * 3 / 4);
    expect_reasons(0);
}

/* ---- deletions ---- */

Test(node_history_demand, a_deletion_across_tablets_is_a_sign_on_all_replicas)
{
    create(3, 1);
    cluster_form(cluster);
    put('a', 3 * BASE_PUTS);
    for (raft_group id = 1; id <= TABLETS_COUNT; id++) {
        delete_range(id, "a", "b");
        for (char other[] = "c"; other[0] <= 'p'; other[0]++) delete_range(id, "b", other);
    }
    expect_reasons(DELETION);
    for (uint32_t i = 0; i < 3; i++)
        cr_assert_gt(status_of(&sites[i])->history_bytes, 3 * BASE_PUTS * VALUE_BYTES);
}

Test(node_history_demand, small_deletions_do_not_add_up)
{
    form(1);
    for (uint32_t i = 0; i < 10; i++) {
        put('a', BASE_PUTS / 4);
        delete_range(NODE_DATA_GROUP, "a", "b");
    }
    expect_reasons(0);
}
