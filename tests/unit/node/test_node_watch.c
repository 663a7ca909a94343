/* Tests of watches: resource limits, shutdown, and resuming from a revision older than the event
 * history. */

#include <stdio.h>
#include <stdlib.h>

#include "node_cluster.h"
#include "tests/lib/unit.h"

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

/* Opens a watch on all keys, starting from the cluster's first revision. */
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
    struct tally tally = {};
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
    struct txn *txn = txn_create(0, 3, 1);
    for (const char *key = "abc"; *key != '\0'; key++) {
        txn->ops[TXN_THEN][txn->ops_count[TXN_THEN]++] =
            (struct txn_op){.type = COMMAND_PUT,
                            .key = bytes_make(key, 1),
                            .value = bytes_make(value, sizeof value)};
    }
    struct buf *body = txn_encode(txn);
    const struct command command = {
        .type = COMMAND_TXN, .value_bytes_max = VALUE_BYTES_MAX, .value = buf_bytes(body)};
    struct write_op write_op;
    cr_assert_eq(write_op_start(&write_op, site, command_encode(&command), CLUSTER_S), TL_OK);
    struct kv_result result;
    cr_assert_eq(site_put(site, "d", "1", &result), TL_OK);
    struct tally tally = {};
    struct node_watch watch;
    cr_assert_eq(watch_open(&watch, site, &tally), TL_OK);
    node_turn(site->node);
    cr_assert(tally.messages_count == 1 && tally.events_count == 3);
    cr_assert_eq(node_watch_position(site->node, &watch, 0), result.revision - 1);
    cr_assert(node_watch_resume(site->node, &watch));
    node_turn(site->node);
    cr_assert(tally.messages_count == 2 && tally.events_count == 4);
    buf_release(body);
    txn_destroy(txn);
    cluster_destroy(cluster);
}

Test(node_watch, an_idle_watch_is_woken_by_the_last_event_of_a_long_revision)
{
    struct cluster *cluster = cluster_create(1);
    struct site *site = &cluster->sites[cluster_form(cluster)];
    struct kv_result result;
    char key[8];
    for (uint32_t i = 0; i < 10'000; i++) {
        (void)snprintf(key, sizeof key, "%05u", i);
        cr_assert_eq(site_put(site, key, "1", &result), TL_OK);
    }

    struct tally tally = {};
    struct node_watch watch = {.filter.start = bytes_of(key),
                               .first_group = NODE_DATA_GROUP,
                               .groups_count = 1,
                               .on_events = on_events,
                               .on_end = on_end,
                               .context = &tally};
    cr_assert_eq(node_watch_open(site->node, &watch, &result.revision), TL_OK);
    (void)node_watch_resume(site->node, &watch);
    cluster_pass(cluster, 100 * CLUSTER_MS);

    struct command command = {.type = COMMAND_DELETE_RANGE, .extent = DELETION_WHOLE};
    command_set_format(&command, FORMATS_NEWEST, bytes_make(NULL, 0));
    struct write_op write_op;
    cr_assert_eq(write_op_start(&write_op, site, command_encode(&command), CLUSTER_S), TL_OK);
    cr_assert(cluster_run(cluster, CLUSTER_S, write_op_is_done, &write_op));
    node_turn(site->node);
    cr_assert_eq(tally.events_count, 1);
    cluster_destroy(cluster);
}

Test(node_watch, a_stopping_node_ends_its_watches)
{
    struct cluster *cluster = cluster_create(1);
    struct site *site = &cluster->sites[cluster_form(cluster)];
    struct tally tally = {};
    struct node_watch watch;
    cr_assert_eq(watch_open(&watch, site, &tally), TL_OK);
    node_turn(site->node);
    node_stop(site->node);
    cluster_pass(cluster, 100 * CLUSTER_MS);
    cr_assert_eq(tally.ends_count, 1);
    cr_assert_eq(tally.err, TL_ERR_STOPPING);
    cr_assert_eq(watch_open(&watch, site, &tally), TL_ERR_STOPPING);
    cluster_destroy(cluster);
}

/* ---- resuming from a revision older than the event history ---- */

#define RANGE_KEYS_COUNT 100u

static struct cluster *old_cluster;
static struct site *old_site;
static uint64_t old_position; /* the revision at which the keys r00 ... r99 had been written */
static struct node_watch old_watch;
static struct tally old_tally;

static uint64_t execute(enum command_type type, const char *key)
{
    const struct command command = {
        .type = type, .key = bytes_of(key), .value_bytes_max = VALUE_BYTES_MAX};
    struct write_op write_op;
    cr_assert_eq(write_op_start(&write_op, old_site, command_encode(&command), CLUSTER_S), TL_OK);
    cr_assert(cluster_run(old_cluster, CLUSTER_S, write_op_is_done, &write_op));
    cr_assert_eq(write_op.err, TL_OK);
    return write_op.result.group_revision;
}

/* Creates and deletes an unrelated key `count` times, to push earlier events out of the history. */
static void delete_other_keys(uint32_t count)
{
    for (uint32_t i = 0; i < count; i++) {
        (void)execute(COMMAND_PUT, "other");
        (void)execute(COMMAND_DELETE, "other");
    }
}

static void begin_old(void)
{
    old_cluster = cluster_create(1);
    old_site = &old_cluster->sites[0];
    old_site->options.history_bytes = 1;
    /* Lower the limits so that the node remembers only about 1,000 deletions. */
    old_site->options.limits_divisor = 1024;
    (void)cluster_form(old_cluster);
    for (uint32_t i = 0; i < RANGE_KEYS_COUNT; i++) {
        char key[8];
        (void)snprintf(key, sizeof key, "r%02u", i);
        old_position = execute(COMMAND_PUT, key);
    }
    old_tally = (struct tally){};
}

static void end_old(void)
{
    cluster_destroy(old_cluster);
}

TestSuite(node_old_watch, .init = begin_old, .fini = end_old, .timeout = 600);

static void open_range(struct node_watch *watch, uint64_t position, struct tally *tally)
{
    *watch = (struct node_watch){.filter = {.start = bytes_of("r"), .end = bytes_of("s")},
                                 .first_group = NODE_DATA_GROUP,
                                 .groups_count = 1,
                                 .on_events = on_events,
                                 .on_end = on_end,
                                 .context = tally};
    cr_assert_eq(node_watch_open(old_site->node, watch, &position), TL_OK);
    (void)node_watch_resume(old_site->node, watch);
}

static uint64_t old_first(void)
{
    return history_first(node_history(old_site->node, NODE_DATA_GROUP));
}

static void open_old_watch(void)
{
    cr_assert_gt(old_first(), old_position + 1);
    open_range(&old_watch, old_position, &old_tally);
}

static void expect_compacted(void)
{
    cluster_pass(old_cluster, CLUSTER_S);
    cr_assert(old_tally.err == TL_ERR_COMPACTED && old_tally.events_count == 0);
}

static void restart_after_flush(void)
{
    cluster_pass(old_cluster, 60 * CLUSTER_S);
    site_kill(old_site);
    site_start(old_site);
    cluster_pass(old_cluster, 2 * CLUSTER_S);
}

Test(node_old_watch, an_unchanged_range_resumes_after_a_restart)
{
    delete_other_keys(100);
    restart_after_flush();
    open_old_watch();
    cluster_pass(old_cluster, CLUSTER_S);
    (void)execute(COMMAND_PUT, "r50");
    cr_assert(old_tally.ends_count == 0 && old_tally.events_count == 1);
}

Test(node_old_watch, a_newer_row_is_compacted)
{
    delete_other_keys(1);
    (void)execute(COMMAND_PUT, "r99");
    delete_other_keys(10);
    open_old_watch();
    expect_compacted();
}

Test(node_old_watch, a_deletion_is_remembered_after_a_restart)
{
    (void)execute(COMMAND_DELETE, "r50");
    delete_other_keys(100);
    restart_after_flush();
    open_old_watch();
    expect_compacted();
}

Test(node_old_watch, a_position_below_the_known_deletions_is_compacted)
{
    (void)execute(COMMAND_DELETE, "r50");
    delete_other_keys(1500);
    open_old_watch();
    expect_compacted();
}

Test(node_old_watch, a_newer_row_that_is_deleted_during_the_proof_is_compacted)
{
    delete_other_keys(1);
    (void)execute(COMMAND_PUT, "r99");
    delete_other_keys(10);
    old_site->is_cold = old_site->holds_prefetches = true;
    open_old_watch();
    cluster_pass(old_cluster, 100 * CLUSTER_MS);
    cr_assert_eq(old_tally.ends_count, 0);
    old_site->is_cold = false;
    (void)execute(COMMAND_DELETE, "r99");
    old_site->holds_prefetches = false;
    expect_compacted();
}

/* Executes one transaction on the `count` keys from r<first> on, and returns its revision. */
static uint64_t execute_many(enum command_type type, uint32_t first, uint32_t count,
                             struct bytes value)
{
    char keys[RANGE_KEYS_COUNT][16];
    struct txn *txn = txn_create(0, count, 1);
    for (uint32_t i = 0; i < count; i++) {
        (void)snprintf(keys[i], sizeof keys[i], "r%02u", first + i);
        txn->ops[TXN_THEN][txn->ops_count[TXN_THEN]++] =
            (struct txn_op){.type = type, .key = bytes_of(keys[i]), .value = value};
    }
    struct buf *body = txn_encode(txn);
    const struct command command = {
        .type = COMMAND_TXN, .value_bytes_max = VALUE_BYTES_MAX, .value = buf_bytes(body)};
    struct write_op write_op;
    cr_assert_eq(write_op_start(&write_op, old_site, command_encode(&command), CLUSTER_S), TL_OK);
    cr_assert(cluster_run(old_cluster, CLUSTER_S, write_op_is_done, &write_op));
    cr_assert_eq(write_op.err, TL_OK);
    buf_release(body);
    txn_destroy(txn);
    return write_op.result.group_revision;
}

static void set_history(size_t bytes)
{
    old_site->options.history_bytes = bytes;
    restart_after_flush();
}

/* Lets the running proof take one step. It then waits for a prefetch, while writes do not. */
static void step_proof(void)
{
    old_site->is_cold = old_site->holds_prefetches = true;
    for (uint32_t i = 0; i < NODE_PREFETCH_JOBS_MAX; i++) {
        if (old_site->prefetches[i] == NULL) continue;
        prefetch_run(old_site->prefetches[i]->prefetch);
        node_on_prefetch_done(old_site->node, TL_TAKE(&old_site->prefetches[i]));
    }
    cluster_pass(old_cluster, CLUSTER_MS);
    old_site->is_cold = false;
}

Test(node_old_watch, watches_of_one_range_share_a_proof_that_a_write_does_not_refute)
{
    enum { KEYS_COUNT = 20000, WATCHES_COUNT = 2000, POSITIONS_COUNT = 20 };
    static struct node_watch watches[WATCHES_COUNT];
    old_site->options.limits_divisor = 1;
    restart_after_flush();
    for (uint32_t i = 0; i < KEYS_COUNT; i += RANGE_KEYS_COUNT)
        old_position = execute_many(COMMAND_PUT, i, RANGE_KEYS_COUNT, bytes_of(""));
    while (old_first() <= old_position + POSITIONS_COUNT) delete_other_keys(1);
    set_history(1u << 20);
    cr_assert_gt(old_first(), old_position + POSITIONS_COUNT);

    for (uint32_t i = 0; i < WATCHES_COUNT; i++)
        open_range(&watches[i], old_position + i * 7 % POSITIONS_COUNT, &old_tally);
    /* The proof takes longer than the timeout of a fetch. */
    for (uint32_t i = 0; i < 10; i++) {
        step_proof();
        cluster_pass(old_cluster, 400 * CLUSTER_MS);
    }
    const struct node_metrics *metrics = node_get_metrics(old_site->node);
    cr_assert(metrics->watch_proofs_count == 0 && metrics->watch_proof_items_count > 0);
    (void)execute(COMMAND_PUT, "r9999");
    old_site->holds_prefetches = false;
    cluster_pass(old_cluster, CLUSTER_S);

    cr_assert(old_tally.ends_count == 0 && old_tally.events_count == WATCHES_COUNT);
    metrics = node_get_metrics(old_site->node);
    cr_assert_geq(metrics->watch_proof_items_count, KEYS_COUNT);
    cr_assert_lt(metrics->watch_proof_items_count, KEYS_COUNT * 11 / 10);
}

Test(node_old_watch, the_proof_of_an_unchanged_range_does_not_read_the_history)
{
    set_history(16384);
    while (old_first() <= old_position + 1) (void)execute(COMMAND_PUT, "other");
    open_old_watch();
    cluster_pass(old_cluster, CLUSTER_S);
    cr_assert_eq(node_get_metrics(old_site->node)->watch_proof_items_count, RANGE_KEYS_COUNT);
}

Test(node_old_watch, a_dropped_previous_row_may_hide_a_change)
{
    static const uint8_t value[EVENT_PREVIOUS_BYTES_MAX / 16];
    old_site->options.limits_divisor = 1;
    restart_after_flush();
    for (uint32_t i = 0; i < 16; i++)
        old_position = execute_many(COMMAND_PUT, i, 1, bytes_make(value, sizeof value));
    (void)execute(COMMAND_PUT, "r16");
    while (old_first() <= old_position + 1) delete_other_keys(1);
    set_history(4 * EVENT_PREVIOUS_BYTES_MAX);
    (void)execute_many(COMMAND_DELETE, 0, 17, bytes_of(""));
    open_old_watch();
    expect_compacted();
}

Test(node_old_watch, a_put_is_not_rebuilt_without_its_requested_previous_row)
{
    (void)execute(COMMAND_PUT, "r50");
    delete_other_keys(10);
    open_old_watch();
    old_watch.filter.has_previous = true;
    expect_compacted();
}

/* ---- the reuse of a proof ---- */

static uint64_t proof_items(void)
{
    return node_get_metrics(old_site->node)->watch_proof_items_count;
}

/* Checks that a watch below the history resumes and gets events_count events. Returns the number of
 * rows and events that its proof has examined. */
static uint64_t resume(uint64_t position, uint32_t events_count)
{
    uint64_t before = proof_items();
    cr_assert_gt(old_first(), position + 1);
    old_tally = (struct tally){};
    open_range(&old_watch, position, &old_tally);
    do {
        node_turn(old_site->node);
        cluster_pass(old_cluster, 100 * CLUSTER_MS);
        cr_assert_eq(old_tally.ends_count, 0);
    } while (node_watch_resume(old_site->node, &old_watch));
    cr_assert_eq(old_tally.events_count, events_count);
    node_watch_close(old_site->node, &old_watch);
    return proof_items() - before;
}

Test(node_old_watch, a_complete_proof_reads_later_events_only_for_a_replaced_row)
{
    delete_other_keys(10);
    set_history(1u << 20);
    cr_assert_geq(resume(old_position, 0), RANGE_KEYS_COUNT);
    delete_other_keys(10);
    cr_assert_eq(resume(old_position, 0), 0);
    cr_assert_eq(resume(old_position - 1, 1), 0);
    (void)execute(COMMAND_PUT, "r99");
    cr_assert_eq(resume(old_position, 1), 0);
    cr_assert_eq(resume(old_position - 1, 2), 21);
}

Test(node_old_watch, a_lower_position_reads_only_the_additional_deletions)
{
    old_position = execute(COMMAND_DELETE, "r50");
    delete_other_keys(100);
    cr_assert_geq(resume(old_position + 20, 0), RANGE_KEYS_COUNT);
    cr_assert_eq(resume(old_position + 10, 0), 5);
    cr_assert_eq(resume(old_position + 14, 0), 0);
    cr_assert_eq(resume(old_position, 0), 5);
    old_position--;
    open_old_watch();
    expect_compacted();
}

Test(node_old_watch, a_later_dropped_previous_row_does_not_refute_a_complete_proof)
{
    static const uint8_t value[EVENT_PREVIOUS_BYTES_MAX / 16];
    delete_other_keys(10);
    old_site->options.limits_divisor = 1;
    set_history(4 * EVENT_PREVIOUS_BYTES_MAX);
    (void)resume(old_position, 0);
    for (uint32_t i = 0; i < 16; i++)
        (void)execute_many(COMMAND_PUT, i, 1, bytes_make(value, sizeof value));
    (void)execute_many(COMMAND_DELETE, 0, 17, bytes_of(""));
    (void)execute(COMMAND_PUT, "r99");
    (void)resume(old_position - 1, 1 + 16 + 17 + 1);
}

Test(node_old_watch, a_refuted_proof_holds_when_the_history_has_grown_backwards)
{
    delete_other_keys(1);
    const struct event event = {.revision = execute(COMMAND_DELETE, "r50"), .key = bytes_of("r50")};
    delete_other_keys(10);
    set_history(1u << 20);
    open_old_watch();
    expect_compacted();

    struct buf *events = buf_create(event_bytes(&event));
    event_write(events, &event);
    const struct history_piece piece = {
        .first = event.revision, .last = old_first() - 1, .events = buf_bytes(events)};
    history_prepend(node_history(old_site->node, NODE_DATA_GROUP), &piece);
    buf_release(events);
    (void)resume(old_position, 1);
}

Test(node_old_watch, a_new_table_is_proven_again)
{
    delete_other_keys(10);
    set_history(1u << 20);
    uint64_t items_count = resume(old_position, 0);
    cr_assert_eq(node_defrag(old_site->node, NODE_DATA_GROUP), TL_OK);
    cluster_pass(old_cluster, 10 * CLUSTER_S);
    cr_assert_eq(resume(old_position, 0), items_count);
    cr_assert_eq(resume(old_position, 0), 0);
}

Test(node_old_watch, long_histories_are_examined_in_many_turns)
{
    enum { ROUNDS_COUNT = 40 };
    delete_other_keys(10);
    old_site->options.limits_divisor = 1;
    set_history(16u << 20);
    for (uint32_t i = 0; i < 2 * ROUNDS_COUNT; i++) {
        (void)execute_many(i % 2 == 0 ? COMMAND_PUT : COMMAND_DELETE, 900, RANGE_KEYS_COUNT,
                           bytes_of(""));
    }
    (void)execute(COMMAND_PUT, "r00");
    open_old_watch();
    old_watch.filter.end = bytes_of("r01");

    old_site->tick_ns = CLUSTER_MS;
    while (old_tally.events_count == 0) {
        uint64_t before = proof_items();
        node_turn(old_site->node);
        cr_assert(old_tally.ends_count == 0 && proof_items() - before < 1500);
    }
    cr_assert_geq(proof_items(), 3 * ROUNDS_COUNT * RANGE_KEYS_COUNT);
}

/* ---- quiet ranges ---- */

/* Returns the number of turns until `count` watches of [start, end) have each got events_count
 * events, and reached the revision `last`. */
static uint32_t catch_up(uint32_t count, const char *start, const char *end, uint64_t last,
                         uint32_t events_count)
{
    struct node_watch *watches = calloc(count, sizeof *watches);
    struct tally tally = {};
    for (uint32_t i = 0; i < count; i++) {
        open_range(&watches[i], old_position + i * 7 % 100, &tally);
        watches[i].filter = (struct event_filter){.start = bytes_of(start), .end = bytes_of(end)};
    }
    uint32_t turns_count = 0;
    for (bool is_behind = true; is_behind; turns_count++) {
        node_turn(old_site->node);
        cr_assert_eq(tally.ends_count, 0);
        is_behind = false;
        for (uint32_t i = 0; i < count; i++) {
            (void)node_watch_resume(old_site->node, &watches[i]);
            is_behind |= node_watch_position(old_site->node, &watches[i], 0) < last;
        }
    }
    cr_assert_eq(tally.events_count, count * events_count);
    for (uint32_t i = 0; i < count; i++) node_watch_close(old_site->node, &watches[i]);
    free(watches);
    return turns_count;
}

Test(node_old_watch, many_watches_skip_the_events_of_other_keys)
{
    old_site->options.limits_divisor = 1;
    set_history(16u << 20);
    uint64_t last = 0;
    for (uint32_t i = 0; i < 200; i++) {
        last = execute_many(COMMAND_PUT, 900, RANGE_KEYS_COUNT, bytes_of(""));
        if (i == 110) (void)execute(COMMAND_PUT, "a");
        if (i == 120) (void)execute(COMMAND_PUT, "c");
        if (i == 190) (void)execute(COMMAND_PUT, "b");
    }
    /* A watch that read all events would need about a turn. */
    cr_assert_lt(catch_up(500, "b", "c", last, 1), 100);
    (void)catch_up(2, "a", "c", last, 2);
    (void)catch_up(2, "b", "d", last, 2);
}

/* ---- random writes between the steps of shared proofs, compared with a model ---- */

#define REVISIONS_MAX 8000u

static struct change {
    uint32_t count; /* the number of the revision's events in the range */
    bool is_put;
} changes[REVISIONS_MAX];

static uint32_t count_changes(uint64_t after, uint64_t last)
{
    uint32_t count = 0;
    while (after < last) count += changes[++after].count;
    return count;
}

/* Writes up to count_max revisions, few of them in the range, and returns the last one. */
static uint64_t write_randomly(struct prng *prng, uint64_t revision, uint32_t count_max)
{
    for (uint64_t i = prng_below(prng, count_max + 1); i > 0; i--) {
        if (prng_below(prng, 12) > 0) {
            revision = execute(COMMAND_PUT, "other");
            continue;
        }
        uint64_t dice = prng_below(prng, 4), before = revision;
        const struct change change = {.count = dice == 1 ? 2 : 1, .is_put = dice > 0};
        revision = execute_many(change.is_put ? COMMAND_PUT : COMMAND_DELETE,
                                (uint32_t)prng_below(prng, 2) * 98, change.count, bytes_of(""));
        if (revision > before) changes[revision] = change;
    }
    return revision;
}

Test(node_old_watch, random_watches_get_all_events_or_end_with_a_reason)
{
    enum { WATCHES_COUNT = 24 };
    struct prng prng;
    prng_init(&prng, 1);
    /* Separate the keys that change, so that a proof reads them in different steps. */
    for (uint32_t i = 0; i < PREFETCH_SLICE_ITEMS; i += RANGE_KEYS_COUNT)
        (void)execute_many(COMMAND_PUT, 1000 + i, RANGE_KEYS_COUNT, bytes_of(""));
    set_history(2048);
    delete_other_keys(WATCHES_COUNT);
    uint64_t revision = execute(COMMAND_PUT, "other");
    while (revision < REVISIONS_MAX - 200) {
        revision = write_randomly(&prng, revision, 20);
        struct node_watch watches[WATCHES_COUNT];
        struct tally tallies[WATCHES_COUNT] = {};
        uint64_t newest = revision;
        for (uint32_t i = 0; i < WATCHES_COUNT; i++)
            open_range(&watches[i], newest - i, &tallies[i]);
        for (uint64_t i = prng_below(&prng, 4); i > 0; i--) {
            step_proof();
            revision = write_randomly(&prng, revision, 12);
        }
        old_site->holds_prefetches = false;

        for (uint32_t i = 0; i < WATCHES_COUNT; i++) {
            while (tallies[i].ends_count == 0 &&
                   node_watch_position(old_site->node, &watches[i], 0) < revision) {
                (void)node_watch_resume(old_site->node, &watches[i]);
                node_turn(old_site->node);
                cluster_pass(old_cluster, CLUSTER_MS);
            }
            node_watch_close(old_site->node, &watches[i]);
            uint64_t position = newest - i;
            if (tallies[i].ends_count == 0) {
                cr_assert_eq(tallies[i].events_count, count_changes(position, revision));
                continue;
            }
            bool is_rebuilt = changes[position + 1].is_put && changes[position + 1].count == 1;
            cr_assert_eq(tallies[i].err, TL_ERR_COMPACTED);
            cr_assert_gt(count_changes(position + is_rebuilt, old_first() - 1), 0);
        }
    }
}
