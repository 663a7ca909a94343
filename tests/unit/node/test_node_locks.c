/* Tests that cross-tablet transactions, and requests that wait for their locks, make progress. */

#include <criterion/criterion.h>

#include "node_cluster.h"

TestSuite(node_locks, .timeout = 600);

#define KEY "stone"  /* a key that hashes to TABLET */
#define HOME_KEY "a" /* a key in the tablet that decides the test's transactions */
#define TABLET 10u
#define HOME 22u

static struct cluster *cluster;

static raft_id leader_of(const struct site *site, raft_group tablet)
{
    struct node_group_status status;
    node_get_group_status(site->node, tablet, &status);
    return status.raft.leader;
}

/* Forms a three-node cluster with one shard, and returns a node that does not lead `tablet`. */
static struct site *form(raft_group tablet)
{
    cluster = cluster_create(CLUSTER_NODES);
    for (uint32_t i = 0; i < CLUSTER_NODES; i++) cluster->sites[i].options.shards_count = 1;
    (void)cluster_form(cluster);
    cluster_pass(cluster, CLUSTER_S);
    return &cluster->sites[leader_of(&cluster->sites[0], tablet) == cluster->sites[0].id];
}

static void on_done(struct node_write *write, enum tl_err err, const struct kv_result *result)
{
    struct effort *effort = write->context;
    effort->calls_count++;
    effort->err = err;
    if (result != NULL) effort->result = *result;
}

static void set_up(struct effort *effort, raft_group group)
{
    *effort = (struct effort){.write = {.group = group,
                                        .deadline_ns = cluster->now_ns + 20 * CLUSTER_S,
                                        .on_done = on_done,
                                        .context = effort}};
}

static void start(struct effort *effort, struct site *site, raft_group group,
                  struct command command)
{
    set_up(effort, group);
    command.is_timed = command.ttl_s != 0 || command.lease != 0;
    command.value_bytes_max = VALUE_BYTES_MAX;
    effort->write.entry = command_encode(&command);
    cr_assert_eq(node_write(site->node, &effort->write), TL_OK);
}

static struct kv_result await(struct effort *effort, uint64_t span_ns)
{
    cr_assert(cluster_run(cluster, span_ns, effort_is_over, effort));
    cr_assert_eq(effort->err, TL_OK, "%s", tl_err_text(effort->err));
    return effort->result;
}

static struct kv_result run(struct site *site, struct command command)
{
    struct effort effort;
    start(&effort, site, TABLET, command);
    return await(&effort, 5 * CLUSTER_S);
}

/* Sends one step of a cross-tablet transaction without a coordinator: an abort if op_type is
 * COMMAND_FINISH, and otherwise a PREPARE with that operation on KEY. */
static void start_step(struct effort *effort, struct site *site, uint64_t nonce,
                       enum command_type op_type)
{
    struct txn_op op = {.type = op_type, .key = bytes_of(KEY)};
    enum command_type type = op_type == COMMAND_FINISH ? COMMAND_FINISH : COMMAND_PREPARE;
    struct attempt_step step = {.id.nonce = nonce, .outcome = ATTEMPT_ABORTED};
    struct buf *part = NULL;
    if (type == COMMAND_PREPARE) {
        part = txn_encode(&(struct txn){.ops_count = {1, 0}, .ops = {&op, NULL}});
        step = (struct attempt_step){
            .id = step.id, .home = HOME, .wait = PREPARE_WAITS_ALWAYS, .part = buf_bytes(part)};
    }
    struct buf *value = attempt_step_encode(type, &step);
    start(effort, site, TABLET, (struct command){.type = type, .value = buf_bytes(value)});
    buf_release(value);
    buf_release(part);
}

static enum kv_status run_step(struct site *site, uint64_t nonce, enum command_type op_type)
{
    struct effort effort;
    start_step(&effort, site, nonce, op_type);
    return await(&effort, 5 * CLUSTER_S).status;
}

Test(node_locks, a_keyed_transaction_does_not_wait_for_a_silent_leader)
{
    const raft_group tablets[] = {TABLET, HOME};
    for (size_t i = 0; i < TL_COUNT_OF(tablets); i++) {
        struct site *site = form(tablets[i]);
        raft_id leader = leader_of(site, tablets[i]);
        for (uint32_t k = 0; k < CLUSTER_NODES; k++)
            cluster->sites[k].is_mute = cluster->sites[k].id == leader;
        struct txn_op ops[] = {{.type = COMMAND_INCR, .key = bytes_of(KEY), .by = 1},
                               {.type = COMMAND_INCR, .key = bytes_of(HOME_KEY), .by = 1}};
        struct buf *body = txn_encode(&(struct txn){.ops_count = {2, 0}, .ops = {ops, NULL}});
        struct effort effort;
        start(&effort, site, NODE_ACROSS_TABLETS,
              (struct command){
                  .type = COMMAND_TXN, .has_idempotency_key = true, .value = buf_bytes(body)});
        buf_release(body);
        cr_assert_eq(await(&effort, 5 * CLUSTER_S).status, KV_TXN);
        cluster_destroy(cluster);
    }
}

Test(node_locks, a_touch_that_has_waited_for_a_lock_precedes_the_tick)
{
    struct site *site = form(TABLET);
    (void)run(site, (struct command){.type = COMMAND_PUT, .key = bytes_of(KEY), .ttl_s = 1});
    cluster_pass(cluster, 800 * CLUSTER_MS);
    cr_assert_eq(run_step(site, 1, COMMAND_DELETE), KV_PREPARED);
    const struct command touch = {.type = COMMAND_TOUCH, .key = bytes_of(KEY), .ttl_s = 1};
    cr_assert_neq(run(site, touch).status, KV_NOT_FOUND);
    cluster_destroy(cluster);
}

Test(node_locks, overlapping_readers_do_not_starve_a_revocation)
{
    struct site *site = form(TABLET);
    uint64_t lease =
        (uint64_t)run(site, (struct command){.type = COMMAND_GRANT, .ttl_s = 60}).number;
    (void)run(site, (struct command){.type = COMMAND_PUT, .key = bytes_of(KEY), .lease = lease});
    cr_assert_eq(run_step(site, 1, COMMAND_GET), KV_PREPARED);
    struct effort revocation, reader;
    start(&revocation, site, TABLET, (struct command){.type = COMMAND_REVOKE, .lease = lease});
    cluster_pass(cluster, 10 * CLUSTER_MS);
    start_step(&reader, site, 2, COMMAND_GET);
    cluster_pass(cluster, 300 * CLUSTER_MS);
    cr_assert_eq(revocation.calls_count + reader.calls_count, 0);
    cr_assert_eq(run_step(site, 1, COMMAND_FINISH), KV_DELETED);
    cr_assert_eq(await(&revocation, 50 * CLUSTER_MS).status, KV_DELETED);
    cr_assert_eq(await(&reader, 50 * CLUSTER_MS).status, KV_PREPARED);
    cluster_destroy(cluster);
}

Test(node_locks, an_abandoned_intent_does_not_fail_a_checkpoint)
{
    struct site *site = form(TABLET);
    cr_assert_eq(run_step(site, 1, COMMAND_DELETE), KV_PREPARED);
    struct effort effort;
    set_up(&effort, 0);
    cr_assert_eq(node_checkpoint(site->node, &effort.write, CHECKPOINT_ANY), TL_OK);
    cr_assert_eq(await(&effort, 500 * CLUSTER_MS).status, KV_CREATED);
    cluster_destroy(cluster);
}
