/* Tests of the remedies for slow flushes: larger memtables, and sweeps. */

#include "node_cluster.h"
#include "src/node/replica/replica.h"
#include "tests/lib/unit.h"

#define GIB (UINT64_C(1) << 30)

static struct cluster *cluster;
static struct site *leader, *site; /* `site` is the follower whose flushes are observed */

/* Forms a cluster in which each large put fills a memtable. */
static void begin(void)
{
    cluster = cluster_create(CLUSTER_NODES);
    cluster_compact_early(cluster);
    for (site = cluster->sites; site < cluster->sites + CLUSTER_NODES; site++) {
        site->options.flush_bytes = 0;
        site->options.page_cache_bytes = GIB;
        site->free_bytes = 100 * GIB;
    }
    leader = &cluster->sites[cluster_form(cluster)];
    site = &cluster->sites[(leader->place + 1) % CLUSTER_NODES];
    cluster_pass(cluster, CLUSTER_S);
}

static void end(void)
{
    cluster_destroy(cluster);
}

TestSuite(node_slow_flush, .init = begin, .fini = end, .timeout = 600);

/* ---- larger memtables ---- */

/* Returns how many values of 16 KiB the node's next four memtables take. */
static uint32_t count_puts(uint64_t free_bytes)
{
    static char value[16384];
    memset(value, 'x', sizeof value - 1);
    site->free_bytes = free_bytes;
    cluster_pass(cluster, CLUSTER_S);

    uint32_t count = 0;
    const struct node_metrics *metrics = node_get_metrics(site->node);
    for (uint64_t last = metrics->flushes_count + 4; metrics->flushes_count < last; count++)
        cr_assert_eq(site_put(leader, "k", value, NULL), TL_OK);
    return count;
}

Test(node_slow_flush, memtables_and_the_reserve_grow_unless_space_is_short)
{
    struct node_options *options = &site->node->options;
    options->flush_bytes = options->log_map_bytes = options->table_map_bytes = 100 * GIB;
    options->small_flush_bytes = options->flush_bytes;
    options->limits_divisor = 256; /* the usual memtable then takes 4 to 8 values */
    options->memtable_age_ns = 1000 * CLUSTER_S;
    options->memtable_scale = MEMTABLE_SCALE_MAX;

    cr_assert_lt(count_puts(GIB), 40);
    uint64_t reserve_bytes = node_space_now(site->node)->reserve_bytes;
    cr_assert_gt(count_puts(100 * GIB), 60);
    cr_assert_gt(node_space_now(site->node)->reserve_bytes, reserve_bytes + (256u << 20));
}

/* Gives the node small memtables of 4 to 8 values, and large ones of 16 to 32. */
static void allow_two_sizes(void)
{
    struct node_options *options = &site->node->options;
    options->log_map_bytes = options->table_map_bytes = 100 * GIB;
    options->small_flush_bytes = 40 * MEMTABLE_PAGE_BYTES;
    options->flush_bytes = 4 * options->small_flush_bytes;
    options->memtable_age_ns = 1000 * CLUSTER_S;
}

/* Puts values of 16 KiB at new keys until the node has this many frozen memtables. Returns the
 * number of puts. */
static uint32_t put_until_frozen(uint32_t frozen_count)
{
    static char value[16384];
    static uint32_t number;
    memset(value, 'x', sizeof value - 1);
    const struct node_group *group = node_find_group(site->node, NODE_DATA_GROUP);

    uint32_t count = 0;
    for (; views_frozen_count(group->storage.views) < frozen_count; count++) {
        char key[16];
        (void)text_format(key, sizeof key, "k%u", number++);
        cr_assert_eq(site_put(leader, key, value, NULL), TL_OK);
        cluster_pass(cluster, 10 * CLUSTER_MS);
    }
    return count;
}

/* Fills one memtable, whose flush then takes flush_ns. Returns the number of puts. */
static uint32_t fill_and_flush(uint64_t flush_ns)
{
    site->holds_flush = true;
    uint32_t count = put_until_frozen(1);
    cluster_pass(cluster, flush_ns);
    site->holds_flush = false;
    cluster_pass(cluster, CLUSTER_MS);
    return count;
}

Test(node_slow_flush, memtables_are_large_only_while_flushes_need_it)
{
    allow_two_sizes();
    const struct node_metrics *metrics = node_get_metrics(site->node);
    for (uint32_t i = 0; i < 10; i++) cr_assert_leq(fill_and_flush(0), 9);
    cr_assert_eq(metrics->memtable_growths_count, 0);

    (void)fill_and_flush(100 * CLUSTER_MS);
    for (uint32_t i = 0; i < 10; i++) cr_assert_geq(fill_and_flush(0), 15);
    cr_assert(metrics->memtable_growths_count == 1 && metrics->memtable_shrinks_count == 0);

    cluster_pass(cluster, 10 * CLUSTER_S);
    cr_assert_eq(metrics->memtable_shrinks_count, 1);
    cr_assert_leq(fill_and_flush(0), 9);
}

Test(node_slow_flush, a_small_memtable_grows_while_a_flush_stalls)
{
    allow_two_sizes();
    site->holds_flush = true;
    cr_assert_leq(put_until_frozen(1), 9);
    cr_assert_geq(put_until_frozen(2), 15);
}

/* ---- sweeps ---- */

static uint64_t data_bytes(void)
{
    return table_data_bytes(node_find_group(site->node, NODE_DATA_GROUP)->storage.table);
}

/* Makes the node's flushes fall behind, until they sweep. */
static void overload(void)
{
    allow_two_sizes();
    for (uint32_t i = 0; i < 5; i++) (void)fill_and_flush(CLUSTER_S);
    cr_assert_gt(node_get_metrics(site->node)->sweeping_flushes_count, 0);
}

/* Returns the plan of the next flush, which then ends with these gaps. */
static struct sweep flush_with(struct gap_counts gaps)
{
    node_space_changed(site->node);
    site->holds_flush = true;
    (void)put_until_frozen(1);
    struct sweep sweep = site->flush->sweep;
    site->flush->sweep.out_gaps = gaps;
    site->flush->sweep.out_allows_gaps = sweep.kept_bytes > 0;
    site->holds_flush = false;
    cluster_pass(cluster, CLUSTER_MS);
    return sweep;
}

static struct sweep next_sweep(void)
{
    return flush_with((struct gap_counts){});
}

Test(node_slow_flush, flushes_sweep_only_while_they_fall_behind)
{
    allow_two_sizes();
    for (uint32_t i = 0; i < 10; i++) cr_assert_eq(next_sweep().kept_bytes, 0);

    overload();
    for (uint32_t i = 0; i < 10; i++) {
        uint64_t bytes = data_bytes();
        cr_assert_eq(next_sweep().kept_bytes, bytes * 66 / 100);
    }
    cr_assert_eq(node_get_metrics(leader->node)->sweeping_flushes_count, 0);

    cluster_pass(cluster, 60 * CLUSTER_S);
    cr_assert_eq(next_sweep().kept_bytes, 0);
}

Test(node_slow_flush, by_default_a_sweep_fills_no_gaps_and_advises_the_option_once)
{
    overload();
    cr_assert_eq(site->advices_count, 0); /* These flushes have not allowed gaps. */
    for (uint32_t i = 0; i < 3; i++) {
        struct sweep sweep = next_sweep();
        cr_assert(sweep.kept_bytes > 0 && !sweep.fills_gaps);
        cr_assert_eq(site->advices_count, 1);
    }

    static struct node_status status;
    node_get_status(site->node, &status);
    cr_assert(status.has_advised_gaps && !status.fills_gaps);
}

Test(node_slow_flush, gaps_are_filled_only_if_a_peer_could_repair_the_table)
{
    site->node->options.fills_gaps = true;
    overload();
    cr_assert(next_sweep().fills_gaps);
    cr_assert_eq(site->advices_count, 0);

    /* One flush waits for another, and begins when the peers have fallen silent. */
    site->holds_flush = true;
    (void)put_until_frozen(2);
    cr_assert(site->flush->sweep.fills_gaps);
    cluster_isolate(cluster, site->place);
    cluster_pass(cluster, 2 * site->node->options.election_timeout_ns);
    cr_assert_not(node_group_plan_sweep(node_find_group(site->node, NODE_DATA_GROUP)).fills_gaps);
}

Test(node_slow_flush, a_sweep_leaves_the_space_for_a_copy_of_the_tables)
{
    overload();
    struct node *node = site->node;
    struct node_group *group = node_find_group(node, NODE_DATA_GROUP);
    uint64_t free_pages_bytes = table_file_bytes(group->storage.table) - data_bytes();
    bool has_shrunk = false, has_ended = false;
    for (site->free_bytes = 2 * GIB; site->free_bytes > GIB / 8; site->free_bytes -= 64u << 10) {
        node_space_changed(node);
        uint64_t kept_bytes = node_group_plan_sweep(group).kept_bytes;
        if (kept_bytes > free_pages_bytes) {
            uint64_t left_bytes = site->free_bytes - (kept_bytes - free_pages_bytes);
            cr_assert_gt(left_bytes, data_bytes() + 2 * node->options.free_bytes_min);
        }
        has_shrunk |= kept_bytes > 0 && kept_bytes < data_bytes() / 2;
        cr_assert(kept_bytes == 0 || !has_ended);
        has_ended = kept_bytes == 0;
    }
    cr_assert(has_shrunk && has_ended);
}

Test(node_slow_flush, a_table_that_fills_the_memory_does_not_sweep)
{
    overload();
    site->node->options.page_cache_bytes = data_bytes();
    cr_assert_eq(next_sweep().kept_bytes, 0);
}

Test(node_slow_flush, sweeps_pause_if_most_gaps_are_not_cached)
{
    overload();
    (void)flush_with((struct gap_counts){.filled_count = 1000, .missed_count = 900});
    cr_assert_gt(flush_with((struct gap_counts){.missed_count = 100}).kept_bytes, 0);
    cr_assert_eq(next_sweep().kept_bytes, 0);
    const struct node_metrics *metrics = node_get_metrics(site->node);
    cr_assert(metrics->gaps_filled_count == 1000 && metrics->gaps_missed_count == 1000);

    for (uint32_t i = 0; i < 60; i++) (void)fill_and_flush(CLUSTER_S);
    cr_assert_gt(next_sweep().kept_bytes, 0);
}
