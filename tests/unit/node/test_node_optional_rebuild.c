/* Tests of flushes that build a new table because that is faster, and of larger memtables. */

#include "node_cluster.h"
#include "src/node/host/host.h"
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

TestSuite(node_optional_rebuild, .init = begin, .fini = end, .timeout = 600);

static uint64_t count_rebuilds(void)
{
    return node_get_metrics(site->node)->optional_rebuilds_count;
}

/* Makes one flush in place slow, while a second memtable waits. The job of a rebuild is held. */
static void overload(void)
{
    site->holds_flush = site->holds_snapshots = true;
    static char large[8192];
    memset(large, 'x', sizeof large - 1);
    cr_assert_eq(site_put(leader, "a", large, NULL), TL_OK);
    cr_assert_eq(site_put(leader, "a", large, NULL), TL_OK);
    cr_assert_eq(site_put(leader, "b", "v", NULL), TL_OK);
    cluster_pass(cluster, CLUSTER_S);
    site->holds_flush = false;
    cluster_pass(cluster, CLUSTER_MS);
}

static void begin_rebuild(void)
{
    overload();
    cr_assert_eq(site->snapshots_count, 1);
    cr_assert_eq(node_snapshot_job_thread(site->snapshots[0]), NODE_THREAD_FLUSHER);
}

/* Lets all jobs run, and checks that the puts are in a table that survives a crash. */
static void expect_flushed(uint64_t rebuilds_count)
{
    site->holds_snapshots = false;
    cluster_pass(cluster, CLUSTER_S);
    struct node_group_status status;
    site_status(site, &status);
    cr_assert(!status.is_damaged && site->failures_count == 0);
    cr_assert_eq(status.flushed, site_applied(leader));
    cr_assert_eq(count_rebuilds(), rebuilds_count);

    site_kill(site);
    site_start(site);
    cr_assert_str_eq(site_get(site, "b"), "v");
}

Test(node_optional_rebuild, a_replica_whose_flushes_lag_rebuilds)
{
    begin_rebuild();
    expect_flushed(1);
    cr_assert_eq(node_get_metrics(leader->node)->optional_rebuilds_count, 0);
}

Test(node_optional_rebuild, the_copy_must_fit_on_the_disk)
{
    site->free_bytes = 3 * site->options.free_bytes_min;
    overload();
    cr_assert_eq(site->snapshots_count, 0);
    expect_flushed(0);
}

Test(node_optional_rebuild, the_copy_must_fit_into_the_page_cache)
{
    site->node->options.page_cache_bytes = 4096;
    overload();
    expect_flushed(0);
}

Test(node_optional_rebuild, pinned_tables_end_the_rebuilds)
{
    struct table_reader *readers[4];
    for (size_t i = 0; i < TL_COUNT_OF(readers); i++) {
        struct node_group *group = node_find_group(site->node, NODE_DATA_GROUP);
        cr_assert_eq(table_reader_create(group->storage.table, &readers[i]), TL_OK);
        group->flush.costs = (struct flush_costs){0};
        overload();
        site->holds_snapshots = false;
        cluster_pass(cluster, CLUSTER_S);
    }
    for (size_t i = 0; i < TL_COUNT_OF(readers); i++) table_reader_destroy(readers[i]);
    expect_flushed(3);
}

Test(node_optional_rebuild, a_failed_rebuild_falls_back)
{
    begin_rebuild();
    site->snapshot_err = TL_ERR_IO;
    expect_flushed(0);
}

Test(node_optional_rebuild, damage_that_a_rebuild_finds_is_not_ignored)
{
    begin_rebuild();
    site->snapshot_err = TL_ERR_CORRUPT;
    site->holds_snapshots = false;
    cluster_pass(cluster, 10 * CLUSTER_S);
    cr_assert_eq(node_get_metrics(site->node)->tables_repaired_count, 1);
}

Test(node_optional_rebuild, a_rebuild_yields_to_a_defrag)
{
    begin_rebuild();
    cr_assert_eq(node_defrag(site->node, NODE_DATA_GROUP), TL_OK);
    site->holds_snapshots = false;
    cluster_pass(cluster, CLUSTER_S);
    const struct node_defrag_status *defrag = &site->node->snapshots.defrag;
    cr_assert(!defrag->is_running && defrag->error[0] == '\0', "%s", defrag->error);
    expect_flushed(0);
}

Test(node_optional_rebuild, a_rebuild_yields_to_a_snapshot)
{
    begin_rebuild();
    cluster_isolate(cluster, site->place);
    for (uint32_t i = 0; i < 400; i++) {
        cr_assert_eq(site_put(leader, "c", "v", NULL), TL_OK);
        cluster_pass(cluster, 10 * CLUSTER_MS);
    }
    cluster_heal(cluster);
    cluster_pass(cluster, 2 * CLUSTER_S);
    cr_assert(site->snapshots[0]->is_canceled);
    expect_flushed(0);
}

Test(node_optional_rebuild, a_stop_waits_for_a_rebuild_until_its_timeout)
{
    begin_rebuild();
    node_stop(site->node);
    cluster_pass(cluster, CLUSTER_S);
    cr_assert(!node_is_stopped(site->node) && !site->snapshots[0]->is_canceled);

    node_abandon_flushes(site->node);
    site->holds_snapshots = false;
    site->holds_flush = true;
    cluster_pass(cluster, CLUSTER_S);
    cr_assert(site->flush == NULL && count_rebuilds() == 0);

    site_kill(site);
    site->holds_flush = false;
    site_start(site);
    expect_flushed(0);
}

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

Test(node_optional_rebuild, memtables_and_the_reserve_grow_unless_space_is_short)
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

Test(node_optional_rebuild, memtables_are_large_only_while_flushes_need_it)
{
    allow_two_sizes();
    site->node->options.page_cache_bytes = 0;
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

Test(node_optional_rebuild, a_small_memtable_grows_while_a_flush_stalls)
{
    allow_two_sizes();
    site->holds_flush = true;
    cr_assert_leq(put_until_frozen(1), 9);
    cr_assert_geq(put_until_frozen(2), 15);
}

Test(node_optional_rebuild, a_small_memtable_is_flushed_in_place)
{
    allow_two_sizes();
    (void)fill_and_flush(0);
    node_find_group(site->node, NODE_DATA_GROUP)->flush.costs.page_ns = CLUSTER_S;
    (void)fill_and_flush(0);
    cr_assert_eq(count_rebuilds(), 0);
}
