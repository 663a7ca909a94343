/* Tests that cross-tablet transactions, and requests that wait for their locks, make progress. */

#include "node_cluster.h"
#include "src/node/requests/requests.h"
#include "tests/lib/unit.h"

TestSuite(node_locks, .timeout = 600);

#define KEY "stone"  /* a key that hashes to TABLET */
#define HOME_KEY "a" /* a key in the tablet that decides the test's transactions */
#define TABLET 10u
#define HOME 22u

static struct cluster *cluster;
static uint16_t tenant; /* the tenant of the next writes */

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
    struct write_op *write_op = write->context;
    write_op->calls_count++;
    write_op->err = err;
    if (result != NULL) write_op->result = *result;
}

static void set_up(struct write_op *write_op, raft_group group)
{
    *write_op = (struct write_op){.write = {.group = group,
                                            .tenant = tenant,
                                            .deadline_ns = cluster->now_ns + 20 * CLUSTER_S,
                                            .on_done = on_done,
                                            .context = write_op}};
}

static void start(struct write_op *write_op, struct site *site, raft_group group,
                  struct command command)
{
    set_up(write_op, group);
    command.is_timed = command.ttl_s != 0 || command.lease != 0;
    command.value_bytes_max = VALUE_BYTES_MAX;
    write_op->write.entry = command_encode(&command);
    cr_assert_eq(node_write(site->node, &write_op->write), TL_OK);
}

static struct kv_result await(struct write_op *write_op, uint64_t span_ns)
{
    cr_assert(cluster_run(cluster, span_ns, write_op_is_done, write_op));
    cr_assert_eq(write_op->err, TL_OK, "%s", tl_err_text(write_op->err));
    return write_op->result;
}

static struct kv_result run(struct site *site, struct command command)
{
    struct write_op write_op;
    start(&write_op, site, TABLET, command);
    return await(&write_op, 5 * CLUSTER_S);
}

/* Sends one step of a cross-tablet transaction without a coordinator: an abort if op_type is
 * COMMAND_FINISH, and otherwise a PREPARE with that operation on KEY. */
static void start_step(struct write_op *write_op, struct site *site, uint64_t nonce,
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
    start(write_op, site, TABLET, (struct command){.type = type, .value = buf_bytes(value)});
    buf_release(value);
    buf_release(part);
}

static enum kv_status run_step(struct site *site, uint64_t nonce, enum command_type op_type)
{
    struct write_op write_op;
    start_step(&write_op, site, nonce, op_type);
    return await(&write_op, 5 * CLUSTER_S).status;
}

Test(node_locks, a_keyed_transaction_does_not_wait_for_a_silent_leader)
{
    const raft_group tablets[] = {TABLET, HOME};
    for (size_t i = 0; i < TL_COUNT_OF(tablets); i++) {
        struct site *site = form(tablets[i]);
        raft_id leader = leader_of(site, tablets[i]);
        for (uint32_t k = 0; k < CLUSTER_NODES; k++)
            cluster->sites[k].is_mute = cluster->sites[k].id == leader;
        struct txn_op ops[] = {{.type = COMMAND_INCR, .key = bytes_of(KEY), .increment = 1},
                               {.type = COMMAND_INCR, .key = bytes_of(HOME_KEY), .increment = 1}};
        struct buf *body = txn_encode(&(struct txn){.ops_count = {2, 0}, .ops = {ops, NULL}});
        struct write_op write_op;
        start(&write_op, site, NODE_ACROSS_TABLETS,
              (struct command){
                  .type = COMMAND_TXN, .has_idempotency_key = true, .value = buf_bytes(body)});
        buf_release(body);
        cr_assert_eq(await(&write_op, 5 * CLUSTER_S).status, KV_TXN);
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
    struct write_op write_op;
    start(&write_op, site, TABLET, touch);
    cluster_pass(cluster, CLUSTER_S);
    cr_assert_eq(run_step(site, 1, COMMAND_FINISH), KV_DELETED);
    cr_assert_neq(await(&write_op, CLUSTER_S).status, KV_NOT_FOUND);
    cluster_destroy(cluster);
}

Test(node_locks, overlapping_readers_do_not_starve_a_revocation)
{
    struct site *site = form(TABLET);
    uint64_t lease = run(site, (struct command){.type = COMMAND_GRANT, .ttl_s = 60}).lease_id;
    (void)run(site, (struct command){.type = COMMAND_PUT, .key = bytes_of(KEY), .lease = lease});
    cr_assert_eq(run_step(site, 1, COMMAND_GET), KV_PREPARED);
    struct write_op revocation, reader;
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
    struct write_op write_op;
    set_up(&write_op, 0);
    cr_assert_eq(node_checkpoint(site->node, &write_op.write, CHECKPOINT_ANY), TL_OK);
    cr_assert_eq(await(&write_op, 500 * CLUSTER_MS).status, KV_CREATED);
    cluster_destroy(cluster);
}

static struct site *leader_site(void)
{
    struct site *site = cluster->sites;
    while (site->id != leader_of(cluster->sites, TABLET)) site++;
    return site;
}

static const struct command PUT = {.type = COMMAND_PUT,
                                   .key = {(const uint8_t *)KEY, sizeof KEY - 1}};

Test(node_locks, the_intent_of_a_live_sender_stays_until_its_deadline)
{
    struct site *site = form(TABLET);
    cr_assert_eq(run_step(site, 1, COMMAND_DELETE), KV_PREPARED);
    cluster_pass(cluster, 19 * CLUSTER_S);
    cr_assert_eq(node_applied_state(site->node, TABLET)->intents_count, 1);
    cluster_pass(cluster, 1200 * CLUSTER_MS);
    cr_assert_eq(node_applied_state(site->node, TABLET)->intents_count, 0);
    cluster_destroy(cluster);
}

Test(node_locks, the_keys_of_a_prepare_that_follows_its_abort_are_free_after_a_second)
{
    struct site *site = form(TABLET);
    cr_assert_eq(run_step(site, 1, COMMAND_FINISH), KV_NOT_FOUND);
    cr_assert_eq(run_step(site, 1, COMMAND_DELETE), KV_PREPARED);
    struct write_op put;
    start(&put, site, TABLET, PUT);
    (void)await(&put, 1300 * CLUSTER_MS);
    cluster_destroy(cluster);
}

Test(node_locks, a_forwarded_write_that_waits_for_a_lock_survives_a_leadership_transfer)
{
    struct site *site = form(TABLET), *leader = leader_site();
    cr_assert_eq(run_step(site, 1, COMMAND_DELETE), KV_PREPARED);
    struct write_op puts[CLUSTER_NODES];
    for (uint32_t i = 0; i < CLUSTER_NODES; i++) start(&puts[i], &cluster->sites[i], TABLET, PUT);
    cluster_pass(cluster, 2 * NODE_LEADER_WAIT_NS);
    /* The election lasts until a voter has stored its vote. */
    uint32_t first = (leader->place + 1) % CLUSTER_NODES, second = (first + 1) % CLUSTER_NODES;
    cluster_cut(cluster, first, second);
    leader->holds_log = true;
    node_hand_over(leader->node);
    cluster_pass(cluster, 100 * CLUSTER_MS);
    leader->holds_log = false;
    cluster_heal(cluster);
    for (uint32_t i = 0; i < CLUSTER_NODES; i++) (void)await(&puts[i], 5 * CLUSTER_S);
    cluster_destroy(cluster);
}

Test(node_locks, the_keys_of_a_failed_sender_are_free_after_a_second)
{
    for (uint32_t fault = 0; fault < 3; fault++) {
        struct site *site = form(TABLET), *leader = leader_site();
        struct write_op prepares[4], put;
        for (uint32_t i = 0; i < TL_COUNT_OF(prepares); i++)
            start_step(&prepares[i], site, i + 1, COMMAND_DELETE);
        cluster_pass(cluster, 100 * CLUSTER_MS);
        if (fault == 0) site_kill(site);
        if (fault == 1) site->is_mute = true;
        if (fault == 2) cluster_flap(cluster, site->place, leader->place, PEER_CLASS_FORWARD);
        start_step(&put, leader, 9, COMMAND_PUT);
        cr_assert_eq(await(&put, 1300 * CLUSTER_MS).status, KV_PREPARED);
        cluster_destroy(cluster);
    }
}

/* ---- fetches ---- */

struct query {
    struct node_fetch fetch;
    bool is_done;
    enum tl_err err;
};

static void on_fetched(struct node_fetch *fetch, enum tl_err err, const struct fetch_result *result)
{
    (void)result;
    struct query *query = fetch->context;
    query->is_done = true;
    query->err = err;
}

static void start_query(struct query *query, struct site *site, struct fetch fetch,
                        uint64_t timeout_ns)
{
    fetch.group = TABLET;
    *query = (struct query){.fetch = {.query = fetch,
                                      .deadline_ns = cluster->now_ns + timeout_ns,
                                      .on_done = on_fetched,
                                      .context = query}};
    cr_assert_eq(node_fetch(site->node, &query->fetch), TL_OK);
}

static bool is_locked(struct site *site, struct fetch fetch)
{
    struct query query;
    start_query(&query, site, fetch, 100 * CLUSTER_MS);
    cluster_pass(cluster, 110 * CLUSTER_MS);
    cr_assert(query.is_done && (query.err == TL_OK || query.err == TL_ERR_LOCKED));
    return query.err == TL_ERR_LOCKED;
}

Test(node_locks, a_fetch_waits_only_for_exclusive_locks_on_its_keys)
{
    struct site *site = form(TABLET);
    const struct command grant = {.type = COMMAND_GRANT, .ttl_s = 60};
    uint64_t lease = run(site, grant).lease_id, other = run(site, grant).lease_id;
    struct bytes key = bytes_of(KEY), before = bytes_of("s"), after = bytes_of("t");
    struct bytes folder = bytes_of("sto"), delimiter = bytes_of("o"), last = bytes_of("\xff");
    (void)run(site, (struct command){.type = COMMAND_PUT, .key = key, .lease = lease});
    const struct {
        struct fetch fetch;
        bool has_key;
    } cases[] = {
        {{.kind = FETCH_ROW, .key = key}, true},
        {{.kind = FETCH_PAGE, .rows_max = 1}, true},
        {{.kind = FETCH_PAGE, .rows_max = 1, .prefix = before}, true},
        {{.kind = FETCH_PAGE, .rows_max = 1, .prefix = after}, false},
        {{.kind = FETCH_PAGE, .rows_max = 1, .after = folder}, true},
        {{.kind = FETCH_PAGE, .rows_max = 1, .after = before, .delimiter = delimiter}, true},
        {{.kind = FETCH_PAGE, .rows_max = 1, .after = folder, .delimiter = delimiter}, false},
        {{.kind = FETCH_PAGE, .rows_max = 1, .after = last, .delimiter = last}, false},
        {{.kind = FETCH_COUNT, .start = key}, true},
        {{.kind = FETCH_COUNT, .end = key}, false},
        {{.kind = FETCH_COUNT, .after = before}, true},
        {{.kind = FETCH_COUNT, .after = key}, false},
        {{.kind = FETCH_COUNT, .after = after, .is_reverse = true}, true},
        {{.kind = FETCH_COUNT, .after = key, .is_reverse = true}, false},
        {{.kind = FETCH_LEASE, .lease = lease}, true},
        {{.kind = FETCH_LEASE, .lease = other}, false},
    };
    for (uint32_t is_exclusive = 0; is_exclusive < 2; is_exclusive++) {
        cr_assert_eq(run_step(site, 1 + is_exclusive, is_exclusive ? COMMAND_DELETE : COMMAND_GET),
                     KV_PREPARED);
        for (size_t i = 0; i < TL_COUNT_OF(cases); i++)
            cr_assert_eq(is_locked(site, cases[i].fetch), is_exclusive && cases[i].has_key, "%zu",
                         i);
        cr_assert(is_locked(site, (struct fetch){.kind = FETCH_COUNT}));
        cr_assert_eq(run_step(site, 1 + is_exclusive, COMMAND_FINISH), KV_DELETED);
    }
    cluster_destroy(cluster);
}

Test(node_locks, a_fetch_does_not_wait_for_later_intents)
{
    struct site *site = form(TABLET);
    struct query query;
    cr_assert_eq(run_step(site, 1, COMMAND_GET), KV_PREPARED);
    start_query(&query, site, (struct fetch){.kind = FETCH_COUNT}, 5 * CLUSTER_S);
    cluster_pass(cluster, 100 * CLUSTER_MS);
    cr_assert_eq(run_step(site, 2, COMMAND_GET), KV_PREPARED);
    cluster_pass(cluster, 2 * CLUSTER_S);
    cr_assert_not(query.is_done);
    cr_assert_eq(run_step(site, 1, COMMAND_FINISH), KV_DELETED);
    cluster_pass(cluster, 100 * CLUSTER_MS);
    cr_assert(query.is_done && query.err == TL_OK);
    cluster_destroy(cluster);
}

/* ---- tenants ---- */

static struct write_op write_ops[2 * KV_INTENTS_MAX];
static uint32_t write_ops_count;

/* Sends puts, or PREPAREs that read, through all nodes. Returns how many are not refused. */
static uint32_t count_accepted(uint16_t sender, uint32_t count, bool is_prepare)
{
    struct write_op *sent = &write_ops[write_ops_count];
    tenant = sender;
    for (uint32_t i = 0; i < count; i++, write_ops_count++) {
        struct site *site = &cluster->sites[i % CLUSTER_NODES];
        if (is_prepare) {
            start_step(&sent[i], site, write_ops_count, COMMAND_GET);
        } else {
            start(&sent[i], site, TABLET, PUT);
        }
    }
    tenant = 0;
    cluster_pass(cluster, 10 * CLUSTER_MS);
    uint32_t accepted_count = 0;
    for (uint32_t i = 0; i < count; i++) accepted_count += sent[i].err == TL_OK;
    return accepted_count;
}

Test(node_locks, a_tenant_that_is_alone_has_the_whole_limits)
{
    struct site *site = form(TABLET);
    cr_assert_eq(count_accepted(1, KV_INTENTS_MAX + 1, true), KV_INTENTS_MAX);
    /* The first transaction of another tenant gets the next intent that becomes free. */
    cr_assert_eq(count_accepted(2, 1, true), 1);
    cr_assert_eq(run_step(site, 0, COMMAND_FINISH), KV_DELETED);
    cr_assert_eq(await(&write_ops[write_ops_count - 1], CLUSTER_S).status, KV_PREPARED);
    cluster_destroy(cluster);
}

Test(node_locks, a_tenant_beside_others_has_a_third_of_the_limits)
{
    (void)form(TABLET);
    cr_assert_eq(count_accepted(2, 1, true), 1);
    cr_assert_eq(count_accepted(1, 600, true), KV_INTENTS_MAX / 3 + 1);
    cr_assert_eq(count_accepted(2, 100, true), 100);
    cr_assert_eq(count_accepted(1, 600, false), 512 / 3 + 1);
    cr_assert_eq(count_accepted(2, 100, false), 100);
    cluster_destroy(cluster);
}

/* ---- checkpoints ---- */

/* Runs the cluster until the write has ended, with disks that complete their work every 150 ms. */
static void await_slowly(struct write_op *write_op)
{
    while (write_op->calls_count == 0) {
        for (uint32_t i = 0; i < CLUSTER_NODES; i++) cluster->sites[i].holds_log = true;
        cluster_pass(cluster, 150 * CLUSTER_MS);
        for (uint32_t i = 0; i < CLUSTER_NODES; i++) {
            site_commit_oldest(&cluster->sites[i], cluster->sites[i].batches_count);
            cluster->sites[i].holds_log = false;
        }
    }
}

Test(node_locks, a_checkpoint_allows_for_slow_disks_and_reports_its_pause)
{
    struct site *site = form(TABLET);
    struct write_op write_op;
    for (uint32_t round = 0; round < 4; round++) {
        start(&write_op, site, TABLET, PUT);
        await_slowly(&write_op);
    }
    cr_assert_eq(run_step(site, 1, COMMAND_DELETE), KV_PREPARED);
    set_up(&write_op, 0);
    cr_assert_eq(node_checkpoint(site->node, &write_op.write, 7), TL_OK);
    await_slowly(&write_op);
    cr_assert_eq(write_op.err, TL_OK);
    set_up(&write_op, 0);
    write_op.write.deadline_ns = cluster->now_ns + 5 * CLUSTER_S;
    cr_assert_eq(node_checkpoint(site->node, &write_op.write, 8), TL_OK);
    cr_assert(cluster_run(cluster, CLUSTER_MS, write_op_is_done, &write_op));
    cr_assert_eq(write_op.err, TL_ERR_BUSY);
    cluster_destroy(cluster);
}

Test(node_locks, the_wait_for_a_lock_leaves_time_for_the_remaining_commits)
{
    static struct node node;
    node.health.proposal_ns = 300 * CLUSTER_MS;
    cr_assert_leq(node_lock_deadline_ns(&node, 0, 5 * CLUSTER_S, 3), 3200 * CLUSTER_MS);
    cr_assert_eq(node_lock_deadline_ns(&node, 0, 5 * CLUSTER_S, 30), 2500 * CLUSTER_MS);
}
