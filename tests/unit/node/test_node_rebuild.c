/* Tests of flushes that build a new table, because LMDB cannot split a page. */

#include "node_cluster.h"
#include "tests/lib/unit.h"

#define FLUSH_NS (31 * CLUSTER_S) /* more than the highest age of a memtable */

static struct cluster *cluster;
static struct site *leader;

/* Forms a cluster in which no flush ever succeeds in place. */
static void begin(void)
{
    cluster = cluster_create(CLUSTER_NODES);
    for (uint32_t i = 0; i < CLUSTER_NODES; i++) cluster->sites[i].flush_err = TL_ERR_PAGE_FULL;
    leader = &cluster->sites[cluster_form(cluster)];
    cluster_pass(cluster, FLUSH_NS);
}

static void end(void)
{
    cluster_destroy(cluster);
}

TestSuite(node_rebuild, .init = begin, .fini = end, .timeout = 600);

static bool is_flushed(struct site *site)
{
    struct node_group_status status;
    site_status(site, &status);
    cr_assert(!status.is_damaged && site->failures_count == 0);
    return status.flushed == status.state.index;
}

static struct node_defrag_status defrag_of(const struct site *site)
{
    static struct node_status status;
    node_get_status(site->node, &status);
    return status.defrag;
}

static void put_and_age(const char *value)
{
    cr_assert_eq(site_put(leader, "k", value, NULL), TL_OK);
    cluster_pass(cluster, FLUSH_NS);
}

Test(node_rebuild, all_replicas_of_both_groups_rebuild_and_restart)
{
    put_and_age("v");
    for (struct site *site = cluster->sites; site < cluster->sites + CLUSTER_NODES; site++) {
        cr_assert(is_flushed(site));
        cr_assert_eq(node_get_metrics(site->node)->tables_rebuilt_count, 3);
        site_kill(site);
    }
    site_start(leader);
    cr_assert_str_eq(site_get(leader, "k"), "v");
}

Test(node_rebuild, writes_continue_during_a_rebuild)
{
    leader->holds_snapshots = true;
    put_and_age("first");
    put_and_age("second");
    put_and_age("third");
    cr_assert_not(is_flushed(leader));

    leader->holds_snapshots = false;
    while (cluster_step(cluster)) cr_assert_str_eq(site_get(leader, "k"), "third");
    cluster_pass(cluster, FLUSH_NS);
    cr_assert(is_flushed(leader));
}

Test(node_rebuild, without_space_the_flush_waits_and_nothing_is_marked)
{
    cr_assert_eq(site_put(leader, "k", "v", NULL), TL_OK);
    for (uint32_t i = 0; i < CLUSTER_NODES; i++) cluster->sites[i].free_bytes = 1;
    cluster_pass(cluster, 3 * FLUSH_NS);
    cr_assert_not(is_flushed(leader));
    cr_assert_str_eq(site_get(leader, "k"), "v");

    leader->free_bytes = 0;
    cluster_pass(cluster, 2 * CLUSTER_S);
    cr_assert(is_flushed(leader));
}

Test(node_rebuild, a_node_whose_flush_waits_for_space_is_full)
{
    static char large[900000];
    memset(large, 'x', sizeof large - 1);
    for (char key[] = "a"; key[0] < 'i'; key[0]++)
        cr_assert_eq(site_put(leader, key, large, NULL), TL_OK);
    cluster_pass(cluster, FLUSH_NS);

    /* This is enough space for writes, but not for a copy of the table. */
    for (struct site *site = cluster->sites; site < cluster->sites + CLUSTER_NODES; site++) {
        site_kill(site);
        site->options.free_bytes_min = 1u << 20;
    }
    leader = &cluster->sites[cluster_form(cluster)];
    leader->free_bytes = 4u << 20;
    put_and_age("v");
    cr_assert_neq(cluster_await_leader(cluster), leader->place);

    for (uint32_t i = 0; i < CLUSTER_NODES; i++) cluster->sites[i].free_bytes = 4u << 20;
    put_and_age("w");
    cr_assert_eq(site_put(leader, "k", "x", NULL), TL_ERR_NO_SPACE);

    for (uint32_t i = 0; i < CLUSTER_NODES; i++) cluster->sites[i].free_bytes = 0;
    cluster_pass(cluster, FLUSH_NS);
    put_and_age("y");
    cr_assert(is_flushed(leader));
}

Test(node_rebuild, a_shortage_is_retried_and_an_error_of_the_disk_ends_the_node)
{
    static const enum tl_err shortages[] = {TL_ERR_NO_SPACE, TL_ERR_FULL, TL_ERR_NO_MEMORY};
    for (size_t i = 0; i < TL_COUNT_OF(shortages); i++) {
        leader->snapshot_err = shortages[i];
        put_and_age("v");
        cr_assert(leader->snapshot_err == TL_OK && is_flushed(leader));
    }
    leader->snapshot_err = TL_ERR_IO;
    put_and_age("v");
    cr_assert_eq(leader->failures_count, 1);
}

Test(node_rebuild, a_defrag_waits_for_the_rebuild_of_its_flush)
{
    cr_assert_eq(site_put(leader, "k", "v", NULL), TL_OK);
    cr_assert_eq(node_defrag(leader->node, NODE_DATA_GROUP), TL_OK);
    cluster_pass(cluster, CLUSTER_S);
    struct node_defrag_status defrag = defrag_of(leader);
    cr_assert(!defrag.is_running && defrag.error[0] == '\0', "%s", defrag.error);

    site_kill(leader);
    site_start(leader);
    cr_assert_str_eq(site_get(leader, "k"), "v");
}

Test(node_rebuild, a_stop_does_not_wait_for_a_rebuild)
{
    leader->holds_snapshots = true;
    put_and_age("v");
    node_stop(leader->node);
    cluster_pass(cluster, CLUSTER_S);
    cr_assert(node_is_stopped(leader->node));
}
