/* Tests of the automatic defragmentation of tables that consist mostly of free pages. */

#include "node_cluster.h"
#include "tests/lib/unit.h"

#define AFTER_NS (100 * CLUSTER_S)
#define VALUE_BYTES 60000u
#define KEYS_COUNT 16u

static struct node_defrag_status defrag_of(const struct site *site)
{
    static struct node_status status;
    node_get_status(site->node, &status);
    return status.defrag;
}

static uint64_t count_begun(const struct cluster *cluster)
{
    uint64_t count = 0;
    for (uint32_t i = 0; i < CLUSTER_NODES; i++) count += defrag_of(&cluster->sites[i]).number;
    return count;
}

/* Returns a cluster whose tables consist mostly of free pages, before any defragmentation
 * starts. */
static struct cluster *create_sparse(uint64_t after_ns)
{
    static char large[VALUE_BYTES];
    memset(large, 'x', sizeof large - 1);
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    for (uint32_t i = 0; i < CLUSTER_NODES; i++) {
        cluster->sites[i].options.defrag_after_ns = after_ns;
        cluster->sites[i].options.limits_divisor = 256;
    }
    struct site *leader = &cluster->sites[cluster_form(cluster)];
    const char *const values[] = {large, "u", "v"};
    for (size_t i = 0; i < TL_COUNT_OF(values); i++) {
        struct kv_result result;
        for (char key[] = "a"; key[0] < (char)('a' + KEYS_COUNT); key[0]++) {
            cr_assert_eq(site_put(leader, key, values[i], &result), TL_OK);
        }
        cluster_pass(cluster, 31 * CLUSTER_S);
    }
    cr_assert_eq(count_begun(cluster), 0);
    return cluster;
}

Test(node_defrag, replicas_take_turns_and_do_not_lead_meanwhile)
{
    struct cluster *cluster = create_sparse(AFTER_NS);
    for (uint32_t i = 0; i < CLUSTER_NODES; i++) cluster->sites[i].holds_snapshots = true;
    cluster_pass(cluster, AFTER_NS);
    for (uint32_t round = 1; round <= CLUSTER_NODES; round++) {
        cr_assert_eq(count_begun(cluster), round);
        struct site *site = cluster->sites;
        while (!defrag_of(site).is_running) site++;
        cr_assert_neq(cluster_await_leader(cluster), site->place);
        site->holds_snapshots = false;
        cluster_pass(cluster, 15 * CLUSTER_S);
        cr_assert_lt(defrag_of(site).bytes_after, KEYS_COUNT * VALUE_BYTES / 4);
        cr_assert_str_eq(site_get(site, "k"), "v");
    }
    cluster_pass(cluster, 2 * AFTER_NS);
    cr_assert_eq(count_begun(cluster), CLUSTER_NODES);
    cluster_destroy(cluster);
}

Test(node_defrag, a_rewrite_waits_for_all_voters_and_for_free_space)
{
    struct cluster *cluster = create_sparse(AFTER_NS);
    cluster_isolate(cluster, 2);
    cluster_pass(cluster, AFTER_NS);
    cr_assert_eq(count_begun(cluster), 0);
    struct site *full = &cluster->sites[0];
    full->free_bytes = 2 * full->options.free_bytes_min + 1;
    cluster_heal(cluster);
    cluster_pass(cluster, 30 * CLUSTER_S);
    cr_assert(count_begun(cluster) == 2 && defrag_of(full).number == 0);
    full->free_bytes = 0;
    cluster_pass(cluster, 10 * CLUSTER_S);
    cr_assert_eq(defrag_of(full).number, 1);
    cluster_destroy(cluster);
}

Test(node_defrag, the_option_turns_rewrites_off)
{
    struct cluster *cluster = create_sparse(0);
    cluster_pass(cluster, AFTER_NS);
    cr_assert_eq(count_begun(cluster), 0);
    cluster_destroy(cluster);
}
