/* Tests which transactions a node applies without a prefetch. */

#include <stdio.h>

#include "node_cluster.h"
#include "tests/lib/unit.h"
#include "trilith/wire/txn.h"

#define MANY_KEYS TXN_LIST_MAX

static struct cluster *cluster;
static struct site *site;

static void begin(void)
{
    cluster = cluster_create(1);
    cluster->sites[0].options.page_cache_bytes = UINT32_MAX;
    site = &cluster->sites[cluster_form(cluster)];
}

static void end(void)
{
    cluster_destroy(cluster);
}

TestSuite(node_prefetch, .init = begin, .fini = end, .timeout = 600);

/* The contents of a transaction. */
struct shape {
    uint32_t puts_count;
    uint32_t compared_values_count;
    bool deletes_range;
};
static const struct shape many_puts = {.puts_count = MANY_KEYS};

static void start(struct write_op *write_op, struct shape shape)
{
    char keys[MANY_KEYS][16];
    struct txn *txn = txn_create(MANY_KEYS, MANY_KEYS, 1);
    for (uint32_t i = 0; i < MANY_KEYS; i++) {
        (void)snprintf(keys[i], sizeof keys[i], "k%u", i);
        struct bytes key = bytes_of(keys[i]);
        if (i < shape.compared_values_count) {
            txn->conditions[txn->conditions_count++] =
                (struct txn_condition){.type = TXN_IF_VALUE, .key = key, .value = key};
        }
        if (i < shape.puts_count) {
            txn->ops[TXN_THEN][txn->ops_count[TXN_THEN]++] =
                (struct txn_op){.type = COMMAND_PUT, .key = key, .value = key};
        }
    }
    if (shape.deletes_range) {
        txn->ops[TXN_ELSE][txn->ops_count[TXN_ELSE]++] = (struct txn_op){
            .type = COMMAND_DELETE_RANGE, .key = bytes_of("a"), .value = bytes_of("b")};
    }

    struct buf *body = txn_encode(txn);
    const struct command command = {.type = COMMAND_TXN,
                                    .is_extended = shape.deletes_range,
                                    .value_bytes_max = VALUE_BYTES_MAX,
                                    .value = buf_bytes(body)};
    cr_assert_eq(write_op_start(write_op, site, command_encode(&command), CLUSTER_S), TL_OK);
    buf_release(body);
    txn_destroy(txn);
}

static bool is_prefetched(struct shape shape)
{
    uint64_t jobs_count = node_get_metrics(site->node)->prefetch_jobs_count;
    struct write_op write_op;
    start(&write_op, shape);
    cr_assert(cluster_run(cluster, CLUSTER_S, write_op_is_done, &write_op));
    cr_assert_eq(write_op.err, TL_OK);
    return node_get_metrics(site->node)->prefetch_jobs_count > jobs_count;
}

Test(node_prefetch, many_keys_need_a_recent_prefetch_that_found_the_cache_warm)
{
    cr_assert_not(is_prefetched((struct shape){.puts_count = 8}));
    cr_assert(is_prefetched(many_puts));
    cr_assert_not(is_prefetched(many_puts));

    cluster_pass(cluster, CLUSTER_S);
    site->is_cold = true;
    cr_assert(is_prefetched(many_puts));
    site->is_cold = false;
    cr_assert(is_prefetched(many_puts), "the last prefetch has found the cache cold");
    cr_assert_not(is_prefetched(many_puts));

    cluster_pass(cluster, CLUSTER_S);
    cr_assert(is_prefetched((struct shape){.deletes_range = true}));
    cr_assert(is_prefetched(many_puts), "the tables may have been evicted meanwhile");
}

Test(node_prefetch, many_keys_are_prefetched_if_the_tables_exceed_the_cache)
{
    site_kill(site);
    site->options.page_cache_bytes = 1;
    site_start(site);
    cluster_await_leader(cluster);
    for (uint32_t i = 0; i < 2; i++) cr_assert(is_prefetched(many_puts));
}

Test(node_prefetch, ranges_and_more_keys_or_values_are_always_prefetched)
{
    cr_assert(is_prefetched(many_puts));
    cr_assert(is_prefetched((struct shape){.puts_count = MANY_KEYS, .compared_values_count = 1}));
    cr_assert(is_prefetched((struct shape){.puts_count = 1, .compared_values_count = 9}));
    cr_assert(is_prefetched((struct shape){.puts_count = 1, .deletes_range = true}));
    cr_assert_not(is_prefetched(many_puts));
}

static void on_slow_write(struct node_write *write, enum tl_err err, const struct kv_result *result)
{
    (void)write, (void)err, (void)result;
    site->is_cold = true;
}

Test(node_prefetch, a_batch_stops_at_the_first_entry_after_a_miss)
{
    cr_assert(is_prefetched(many_puts));
    site->holds_prefetches = true;
    struct write_op batch[3];
    for (uint32_t i = 0; i < TL_COUNT_OF(batch); i++) start(&batch[i], many_puts);
    batch[0].write.on_done = on_slow_write;
    cluster_pass(cluster, 50 * CLUSTER_MS);
    cr_assert(site->is_cold);
    cr_assert_eq(batch[1].calls_count + batch[2].calls_count, 0);

    site->holds_prefetches = false;
    cr_assert(cluster_run(cluster, CLUSTER_S, write_op_is_done, &batch[2]));
}
