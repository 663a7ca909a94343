/* Tests of tentative writes, which /key-value-store and /kvs accept without a quorum and commit
 * later. */

#include <stdio.h>

#include "node_cluster.h"
#include "src/node/host/host.h"
#include "tests/lib/unit.h"

TestSuite(node_tentative, .timeout = 600);

#define ALONE_NS (NODE_TENTATIVE_AFTER_NS + 100 * CLUSTER_MS)
#define WAIT_NS (5 * CLUSTER_S)

/* Forms a cluster whose nodes accept writes without a quorum and commit them later. */
static struct cluster *form(uint32_t seeds_count)
{
    struct cluster *cluster = cluster_create(seeds_count);
    for (uint32_t i = 0; i < seeds_count; i++) {
        cluster->sites[i].options.has_tentative_writes = true;
    }
    cluster_form(cluster);
    cr_assert_eq(site_put(&cluster->sites[0], "old", "0", NULL), TL_OK);
    cluster_pass(cluster, CLUSTER_S);
    return cluster;
}

static struct site *isolate(struct cluster *cluster)
{
    uint32_t last = CLUSTER_NODES - 1;
    cluster_isolate(cluster, last);
    cluster_pass(cluster, ALONE_NS);
    return &cluster->sites[last];
}

static void on_written(struct node_write *write, enum tl_err err, const struct kv_result *result)
{
    struct write_op *write_op = write->context;
    write_op->err = err;
    write_op->calls_count++;
    if (result != NULL) write_op->result = *result;
}

/* Starts a put that may be accepted without a quorum, or a delete if `value` is NULL. */
static void begin(struct write_op *write_op, struct site *site, const char *key, const char *value,
                  uint64_t seen_us)
{
    const struct command command = {
        .type = value != NULL ? COMMAND_PUT : COMMAND_DELETE,
        .value_bytes_max = VALUE_BYTES_MAX,
        .key = bytes_of(key),
        .value = bytes_of(value != NULL ? value : ""),
    };
    *write_op = (struct write_op){.err = TL_OK};
    write_op->write = (struct node_write){
        .group = NODE_DATA_GROUP,
        .entry = command_encode(&command),
        .deadline_ns = site->cluster->now_ns + WAIT_NS,
        .awaits_leader = true,
        .may_be_tentative = true,
        .seen_us = seen_us,
        .on_done = on_written,
        .context = write_op,
    };
    cr_assert_eq(node_write(site->node, &write_op->write), TL_OK);
}

static uint64_t write_one(struct site *site, const char *key, const char *value,
                          enum kv_status status, bool is_tentative)
{
    struct write_op write_op;
    begin(&write_op, site, key, value, 0);
    cr_assert(cluster_run(site->cluster, 2 * WAIT_NS, write_op_is_done, &write_op), "it hangs");
    cr_assert_eq(write_op.err, TL_OK, "%s: %s", key, tl_err_text(write_op.err));
    cr_assert_eq(write_op.result.status, status, "%s: %d", key, (int)write_op.result.status);
    cr_assert_eq(write_op.write.is_tentative, is_tentative, "%s", key);
    return write_op.result.time_us;
}

static void keep(struct site *site, const char *key, const char *value, enum kv_status status)
{
    (void)write_one(site, key, value, status, true);
}

/* Returns a key's value, or "-" if the key is absent. The last parameter selects whether
 * uncommitted writes accepted without a quorum are visible. */
static const char *read_value(struct site *site, const char *key, bool is_causal)
{
    static char text[64];
    struct view_reader *reader = NULL;
    cr_assert_eq(view_reader_create(node_views(site->node, NODE_DATA_GROUP), &reader), TL_OK);
    raft_index applied;
    struct tl_fault fault;
    cr_assert_eq(view_begin(reader, &applied, &fault), TL_OK);
    uint8_t buffer[ENV_KEY_BYTES_MAX];
    struct bytes row;
    struct row_header header;
    enum tl_err err =
        view_get(reader, env_key_make(ENV_KEY_ROW, bytes_of(key), buffer), &row, &fault);
    if (err == TL_OK) cr_assert_eq(row_decode(row, true, &header), TL_OK);
    const struct outbox_entry *kept =
        node_tentative(site->node, is_causal, bytes_of(key), err == TL_OK ? &header : NULL);
    struct bytes value = err == TL_OK ? row_value(row, &header) : bytes_of("-");
    if (kept != NULL) value = kept->command.value;
    if (kept != NULL && kept->command.type == COMMAND_DELETE) value = bytes_of("-");
    (void)snprintf(text, sizeof text, "%.*s", (int)value.count, (const char *)value.data);
    view_end(reader);
    view_reader_destroy(reader);
    return text;
}

static bool has_sent_all(void *context)
{
    struct node_status status;
    node_get_status(((struct site *)context)->node, &status);
    return status.tentative_count == 0;
}

static void heal(struct site *site)
{
    cluster_heal(site->cluster);
    cr_assert(cluster_run(site->cluster, 20 * CLUSTER_S, has_sent_all, site), "it keeps some");
    cluster_pass(site->cluster, CLUSTER_S);
}

static void expect_everywhere(struct cluster *cluster, const char *key, const char *value)
{
    for (uint32_t i = 0; i < CLUSTER_NODES; i++) {
        if (cluster->sites[i].node == NULL) continue;
        cr_assert_str_eq(read_value(&cluster->sites[i], key, false), value, "%s at %u", key, i);
    }
}

static void expect_counts(struct site *site, uint64_t committed, uint64_t dropped)
{
    const struct node_metrics *metrics = node_get_metrics(site->node);
    cr_assert_eq(metrics->tentative_committed_count, committed);
    cr_assert_eq(metrics->tentative_dropped_count, dropped);
}

/* ---- requests to a node without a quorum ---- */

Test(node_tentative, writes_are_seen_here_alone_and_then_everywhere)
{
    struct cluster *cluster = form(CLUSTER_NODES);
    struct site *site = isolate(cluster);
    keep(site, "new", "1", KV_CREATED);
    keep(site, "new", "2", KV_REPLACED);
    keep(site, "old", NULL, KV_DELETED);
    keep(site, "old", NULL, KV_NOT_FOUND);
    keep(site, "never", NULL, KV_NOT_FOUND);
    cr_assert_str_eq(read_value(site, "new", true), "2");
    cr_assert_str_eq(read_value(site, "old", true), "-");
    cr_assert_str_eq(read_value(site, "new", false), "-", "/v1 sees none of it");
    cr_assert_str_eq(read_value(site, "old", false), "0");
    expect_everywhere(cluster, "new", "-");
    heal(site);
    expect_everywhere(cluster, "new", "2");
    expect_everywhere(cluster, "old", "-");
    expect_counts(site, 3, 0);
    cluster_destroy(cluster);
}

Test(node_tentative, request_is_completed_when_the_loss_is_known)
{
    struct cluster *cluster = form(CLUSTER_NODES);
    struct site *site = &cluster->sites[CLUSTER_NODES - 1];
    cluster_isolate(cluster, CLUSTER_NODES - 1);
    cluster_pass(cluster, NODE_TENTATIVE_AFTER_NS - 100 * CLUSTER_MS);
    struct write_op write_op;
    uint64_t began_ns = cluster->now_ns;
    begin(&write_op, site, "new", "1", 0);
    cr_assert(cluster_run(cluster, WAIT_NS, write_op_is_done, &write_op));
    cr_assert_eq(write_op.err, TL_OK);
    cr_assert(write_op.write.is_tentative);
    cr_assert_leq(cluster->now_ns - began_ns, 120 * CLUSTER_MS);
    cluster_destroy(cluster);
}

Test(node_tentative, reads_go_on_and_say_so)
{
    struct cluster *cluster = form(CLUSTER_NODES);
    struct site *site = isolate(cluster);
    struct read_op read_op;
    cr_assert_eq(read_op_start(&read_op, site, NODE_LINEARIZABLE, 0, WAIT_NS), TL_OK);
    cr_assert(cluster_run(cluster, WAIT_NS, read_op_is_done, &read_op));
    cr_assert_eq(read_op.err, TL_ERR_NO_QUORUM, "of /v1");
    cr_assert_eq(read_op_start(&read_op, site, NODE_LINEARIZABLE, 0, WAIT_NS), TL_OK);
    read_op.read.may_be_tentative = true;
    cr_assert(cluster_run(cluster, WAIT_NS, read_op_is_done, &read_op));
    cr_assert_eq(read_op.err, TL_OK);
    cr_assert(read_op.read.is_tentative);
    cr_assert_eq(node_get_metrics(site->node)->reads_tentative_count, 1);
    cluster_destroy(cluster);
}

Test(node_tentative, client_that_knows_of_something_newer_waits_for_it)
{
    struct cluster *cluster = form(CLUSTER_NODES);
    struct site *site = isolate(cluster);
    struct kv_result newer;
    cr_assert_eq(site_put(&cluster->sites[0], "a", "1", &newer), TL_OK);
    uint64_t own_us = write_one(site, "b", "1", KV_CREATED, true);
    cr_assert_lt(own_us, newer.time_us, "or nothing would be found to be newer");
    struct write_op write_op;
    begin(&write_op, site, "b", "2", own_us);
    cr_assert(cluster_run(cluster, WAIT_NS, write_op_is_done, &write_op));
    cr_assert(write_op.write.is_tentative, "what it has from here is no reason to wait");
    begin(&write_op, site, "a", "2", newer.time_us);
    cluster_pass(cluster, CLUSTER_S);
    cr_assert_eq(write_op.calls_count, 0);
    cluster_heal(cluster);
    cr_assert(cluster_run(cluster, WAIT_NS, write_op_is_done, &write_op));
    cr_assert_eq(write_op.err, TL_OK);
    cr_assert_not(write_op.write.is_tentative);
    cr_assert_eq(write_op.result.status, KV_REPLACED);
    cluster_destroy(cluster);
}

Test(node_tentative, without_the_option_nothing_is)
{
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    cluster_form(cluster);
    struct site *site = isolate(cluster);
    struct write_op write_op;
    begin(&write_op, site, "a", "1", 0);
    cr_assert(cluster_run(cluster, 2 * WAIT_NS, write_op_is_done, &write_op));
    cr_assert_eq(write_op.err, TL_ERR_TIMEOUT);
    cluster_destroy(cluster);
}

/* A node that restarts in isolation cannot know how stale its data is, so its requests wait for a
 * quorum. */
Test(node_tentative, node_that_was_started_alone_waits)
{
    struct cluster *cluster = form(CLUSTER_NODES);
    struct site *site = isolate(cluster);
    keep(site, "a", "1", KV_CREATED);
    site_kill(site);
    site_start(site);
    cluster_pass(cluster, 2 * CLUSTER_S);
    struct write_op write_op;
    begin(&write_op, site, "a", "2", 0);
    cr_assert(cluster_run(cluster, 2 * WAIT_NS, write_op_is_done, &write_op));
    cr_assert_eq(write_op.err, TL_ERR_TIMEOUT);
    heal(site);
    expect_everywhere(cluster, "a", "1");
    cluster_destroy(cluster);
}

Test(node_tentative, full_outbox_refuses)
{
    struct cluster *cluster = form(CLUSTER_NODES);
    struct site *site = isolate(cluster);
    static char value[VALUE_BYTES_MAX];
    memset(value, 'x', sizeof value - 1);
    uint32_t count = OUTBOX_BYTES_MAX / VALUE_BYTES_MAX;
    for (uint32_t i = 0; i + 1 < count; i++) {
        keep(site, "a", value, i == 0 ? KV_CREATED : KV_REPLACED);
    }
    struct write_op write_op;
    begin(&write_op, site, "a", value, 0);
    cr_assert(cluster_run(cluster, WAIT_NS, write_op_is_done, &write_op));
    cr_assert_eq(write_op.err, TL_ERR_NO_QUORUM);
    keep(site, "a", "small", KV_REPLACED);
    cluster_destroy(cluster);
}

/* ---- writes on both sides of a partition ---- */

Test(node_tentative, what_a_quorum_has_written_wins)
{
    struct cluster *cluster = form(CLUSTER_NODES);
    cr_assert_eq(site_put(&cluster->sites[0], "gone", "0", NULL), TL_OK);
    cluster_pass(cluster, CLUSTER_S);
    struct site *site = isolate(cluster);
    keep(site, "old", "here", KV_REPLACED);
    keep(site, "old", "here too", KV_REPLACED);
    keep(site, "new", "here", KV_CREATED);
    keep(site, "gone", "here", KV_REPLACED);
    keep(site, "own", "here", KV_CREATED);
    struct site *other = &cluster->sites[0];
    (void)write_one(other, "old", "there", KV_REPLACED, false);
    (void)write_one(other, "new", "there", KV_CREATED, false);
    (void)write_one(other, "gone", NULL, KV_DELETED, false);
    heal(site);
    expect_everywhere(cluster, "old", "there");
    expect_everywhere(cluster, "new", "there");
    expect_everywhere(cluster, "gone", "-");
    expect_everywhere(cluster, "own", "here");
    expect_counts(site, 1, 4);
    cr_assert_not_null(strstr(site->warning, "a quorum has written the key since"), "%s",
                       site->warning);
    cluster_destroy(cluster);
}

/* A new write must not overtake writes to the same key that were queued without a quorum. */
Test(node_tentative, later_write_of_the_key_waits_for_the_earlier_ones)
{
    struct cluster *cluster = form(CLUSTER_NODES);
    struct site *site = isolate(cluster);
    keep(site, "a", "1", KV_CREATED);
    keep(site, "a", "2", KV_REPLACED);
    cluster_heal(cluster);
    cr_assert(cluster_run(cluster, WAIT_NS, cluster_is_ready, cluster));
    (void)write_one(site, "a", NULL, KV_DELETED, false);
    cluster_pass(cluster, CLUSTER_S);
    expect_everywhere(cluster, "a", "-");
    expect_counts(site, 2, 0);
    cluster_destroy(cluster);
}

/* ---- a write accepted without a quorum takes effect only once ---- */

/* Kills and restarts a node at various points while it sends the leader the writes that it accepted
 * without a quorum. */
Test(node_tentative, each_write_takes_effect_once_whenever_the_node_ends)
{
    for (uint32_t steps = 0; steps < 60; steps += 3) {
        struct cluster *cluster = form(CLUSTER_NODES);
        struct site *site = isolate(cluster);
        keep(site, "a", "1", KV_CREATED);
        keep(site, "a", "2", KV_REPLACED);
        keep(site, "b", "1", KV_CREATED);
        cluster_heal(cluster);
        cr_assert(cluster_run(cluster, WAIT_NS, cluster_is_ready, cluster));
        for (uint32_t i = 0; i < steps; i++) cluster_step(cluster);
        site_kill(site);
        cluster_pass(cluster, CLUSTER_S);
        /* Writes that were accepted without a quorum must reach the leader even if that feature has
         * since been disabled. */
        site->options.has_tentative_writes = false;
        site_start(site);
        heal(site);
        expect_everywhere(cluster, "a", "2");
        expect_everywhere(cluster, "b", "1");
        struct node_group_status status;
        site_status(site, &status);
        cr_assert_eq(status.state.revision, 5, "%u steps: revision %llu", steps,
                     (unsigned long long)status.state.revision);
        cluster_destroy(cluster);
    }
}

static bool is_sending(void *context)
{
    return ((struct site *)context)->node->outbox.stage == OUTBOX_SENT;
}

Test(node_tentative, write_is_sent_again_after_its_request_has_failed)
{
    struct cluster *cluster = form(CLUSTER_NODES);
    struct site *site = isolate(cluster);
    keep(site, "a", "1", KV_CREATED);
    cluster_heal(cluster);
    cr_assert(cluster_run(cluster, WAIT_NS, is_sending, site));

    cluster_isolate(cluster, site->place);
    cluster_pass(cluster, 2 * WAIT_NS);
    cr_assert_not(is_sending(site));
    expect_everywhere(cluster, "a", "-");

    heal(site);
    expect_everywhere(cluster, "a", "1");
    expect_counts(site, 1, 0);
    cluster_destroy(cluster);
}

/* Lets the leader apply a put that a node accepted without a quorum, kills that node, and deletes
 * the key. Executing the put again would bring the key back. */
static void lose_reply(struct cluster *cluster, struct site *site)
{
    keep(site, "a", "1", KV_CREATED);
    struct site *leader = &cluster->sites[cluster_await_leader(cluster)];
    cluster_heal(cluster);
    struct node_group_status status = {};
    for (uint32_t i = 0; i < 100000 && status.state.records_next == 0; i++) {
        if (!cluster_step(cluster)) cluster->now_ns += CLUSTER_MS;
        site_status(leader, &status);
    }
    site_kill(site);
    cluster_pass(cluster, CLUSTER_S);
    cr_assert_str_eq(read_value(&cluster->sites[0], "a", false), "1");
    (void)write_one(&cluster->sites[0], "a", NULL, KV_DELETED, false);
}

Test(node_tentative, deleted_key_is_not_created_again)
{
    struct cluster *cluster = form(CLUSTER_NODES);
    struct site *site = isolate(cluster);
    lose_reply(cluster, site);
    site_start(site);
    heal(site);
    expect_everywhere(cluster, "a", "-");
    cluster_destroy(cluster);
}

Test(node_tentative, deleted_key_is_not_created_again_when_the_record_has_gone)
{
    struct cluster *cluster = form(CLUSTER_NODES);
    struct site *site = isolate(cluster);
    lose_reply(cluster, site);
    cluster_pass(cluster, 400 * CLUSTER_S);
    struct write_op write_op; /* a write that triggers the eviction of old idempotency records */
    struct buf *entry = write_op_entry("b", "1", false, 77, 0);
    cr_assert_eq(write_op_start(&write_op, &cluster->sites[0], entry, WAIT_NS), TL_OK);
    cr_assert(cluster_run(cluster, WAIT_NS, write_op_is_done, &write_op));
    struct node_group_status status;
    site_status(&cluster->sites[0], &status);
    cr_assert_eq(status.state.records_first, 1);
    site_start(site);
    heal(site);
    expect_everywhere(cluster, "a", "-");
    expect_counts(site, 0, 1);
    cr_assert_not_null(strstr(site->warning, "its outcome is no longer known"), "%s",
                       site->warning);
    cluster_destroy(cluster);
}

/* ---- membership changes with pending writes that were accepted without a quorum ---- */

Test(node_tentative, member_that_is_removed_sends_its_writes_first)
{
    struct cluster *cluster = form(CLUSTER_NODES);
    struct site *site = isolate(cluster);
    char key[16];
    for (uint32_t i = 0; i < 50; i++) {
        (void)snprintf(key, sizeof key, "k%u", i);
        keep(site, key, "1", KV_CREATED);
    }
    cluster_heal(cluster);
    cr_assert(cluster_run(cluster, WAIT_NS, cluster_is_ready, cluster));
    struct node_change removal = {
        .kind = NODE_CHANGE_REMOVE,
        .deadline_ns = cluster->now_ns + WAIT_NS,
    };
    struct request request;
    cr_assert_eq(request_change(&request, &cluster->sites[0], removal, site), TL_OK);
    cr_assert(cluster_run(cluster, 2 * WAIT_NS, request_is_over, &request));
    cr_assert(request.change.report.is_changed, "%s", request.change.report.refusal);
    for (uint32_t i = 0; i < 50; i++) {
        (void)snprintf(key, sizeof key, "k%u", i);
        cr_assert_str_eq(read_value(&cluster->sites[0], key, false), "1", "%s", key);
    }
    cluster_destroy(cluster);
}

Test(node_tentative, removal_that_was_accepted_before_the_report_waits_for_the_writes)
{
    struct cluster *cluster = form(CLUSTER_NODES);
    struct site *site = isolate(cluster);
    keep(site, "a", "1", KV_CREATED);
    keep(site, "b", "1", KV_CREATED);

    /* Only the leader hears the node again, whose slow disk delays the writes. */
    struct site *asked = &cluster->sites[1 - cluster_await_leader(cluster)];
    site->holds_log = true;
    cluster_heal(cluster);
    cluster_cut(cluster, asked->place, site->place);
    cluster_pass(cluster, CLUSTER_S);

    struct node_change removal = {.kind = NODE_CHANGE_REMOVE,
                                  .deadline_ns = cluster->now_ns + WAIT_NS};
    struct request request;
    cr_assert_eq(request_change(&request, asked, removal, site), TL_OK);
    cr_assert(cluster_run(cluster, WAIT_NS, request_is_over, &request));
    cr_assert(request.change.report.is_changed);
    cluster_pass(cluster, CLUSTER_S);

    site->holds_log = false;
    cluster_heal(cluster);
    cluster_pass(cluster, 2 * WAIT_NS);
    cr_assert_eq(site->exit_code, 3);
    cr_assert_str_eq(read_value(asked, "a", false), "1");
    cr_assert_str_eq(read_value(asked, "b", false), "1");
    cluster_destroy(cluster);
}

/* Requests the removal of `site` from the first node, and waits until the removal is stored. */
static void start_removal(struct site *site)
{
    struct cluster *cluster = site->cluster;
    struct node_change removal = {.kind = NODE_CHANGE_REMOVE,
                                  .deadline_ns = cluster->now_ns + WAIT_NS};
    struct request request;
    cr_assert_eq(request_change(&request, &cluster->sites[0], removal, site), TL_OK);
    cr_assert(cluster_run(cluster, WAIT_NS, request_is_over, &request));
    cr_assert(request.change.report.is_changed);
}

static bool is_removed(void *context)
{
    const struct site *site = context;
    return placement_has_removed(site->cluster->sites[0].node->placement, site->id);
}

/* After a short partition the member still counts as up, and its last report shows no writes. */
Test(node_tentative, removal_does_not_trust_a_report_from_before_the_partition)
{
    struct cluster *cluster = form(CLUSTER_NODES);
    struct site *site = isolate(cluster);
    keep(site, "a", "1", KV_CREATED);
    keep(site, "b", "1", KV_CREATED);

    /* The connections recover in one direction first. */
    site->is_mute = true;
    cluster_heal(cluster);
    start_removal(site);
    cluster_pass(cluster, CLUSTER_S);
    site->is_mute = false;

    cluster_pass(cluster, 2 * WAIT_NS);
    cr_assert_eq(site->exit_code, 3);
    cr_assert_str_eq(read_value(&cluster->sites[0], "a", false), "1");
    cr_assert_str_eq(read_value(&cluster->sites[0], "b", false), "1");
    cluster_destroy(cluster);
}

Test(node_tentative, removal_waits_for_writes_that_were_accepted_after_it_began)
{
    struct cluster *cluster = form(CLUSTER_NODES);
    struct site *site = isolate(cluster);
    start_removal(site);
    keep(site, "a", "1", KV_CREATED);

    cluster_heal(cluster);
    cluster_pass(cluster, 2 * WAIT_NS);
    cr_assert_eq(site->exit_code, 3);
    cr_assert_str_eq(read_value(&cluster->sites[0], "a", false), "1");
    cluster_destroy(cluster);
}

static bool is_leaving(void *context)
{
    return node_group_is_leaving(((struct site *)context)->node->groups[NODE_DATA_GROUP]);
}

Test(node_tentative, member_that_knows_of_its_removal_accepts_no_more_writes)
{
    struct cluster *cluster = form(CLUSTER_NODES);
    struct site *site = &cluster->sites[CLUSTER_NODES - 1];
    struct node_change removal = {.kind = NODE_CHANGE_REMOVE,
                                  .deadline_ns = cluster->now_ns + WAIT_NS};
    struct request request;
    cr_assert_eq(request_change(&request, &cluster->sites[0], removal, site), TL_OK);
    cr_assert(cluster_run(cluster, WAIT_NS, is_leaving, site));
    (void)isolate(cluster);
    cr_assert(node_group_votes(site->node->groups[NODE_DATA_GROUP]));

    struct write_op write_op;
    begin(&write_op, site, "a", "1", 0);
    cr_assert(cluster_run(cluster, 2 * WAIT_NS, write_op_is_done, &write_op));
    cr_assert_eq(write_op.err, TL_ERR_TIMEOUT);
    cluster_destroy(cluster);
}

Test(node_tentative, removal_of_a_member_without_writes_is_not_delayed)
{
    struct cluster *cluster = form(CLUSTER_NODES);
    struct site *site = &cluster->sites[CLUSTER_NODES - 1];
    cr_assert_eq(site_hand_over(&cluster->sites[0], &cluster->sites[0]).err, TL_OK);
    start_removal(site);
    cr_assert(cluster_run(cluster, 50 * CLUSTER_MS, is_removed, site));
    cluster_destroy(cluster);
}

Test(node_tentative, member_that_cannot_confirm_its_removal_is_removed)
{
    for (uint32_t is_dead = 0; is_dead < 2; is_dead++) {
        struct cluster *cluster = form(CLUSTER_NODES);
        struct site *site = &cluster->sites[CLUSTER_NODES - 1];
        /* With a stalled disk, the member keeps reporting the old placement. */
        site->holds_log = !is_dead;
        if (is_dead) site_kill(site);
        start_removal(site);
        cr_assert(cluster_run(cluster, 6 * CLUSTER_S, is_removed, site), "is_dead=%u", is_dead);
        cluster_destroy(cluster);
    }
}
