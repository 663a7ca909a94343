/* Tests that every write completes exactly once, and with the correct outcome. */

#include <signal.h>
#include <stdio.h>
#include <stdlib.h>

#include "node_cluster.h"
#include "tests/lib/unit.h"

TestSuite(node_write, .timeout = 600);

static struct buf *put_entry(const char *key, const char *value)
{
    return write_op_entry(key, value, false, 0, 0);
}

static void start_put(struct write_op *write_op, struct site *site, const char *key,
                      const char *value)
{
    cr_assert_eq(write_op_start(write_op, site, put_entry(key, value), 5 * CLUSTER_S), TL_OK);
}

static void expect_end(struct cluster *cluster, struct write_op *write_op, enum tl_err err)
{
    cr_assert(cluster_run(cluster, 20 * CLUSTER_S, write_op_is_done, write_op), "it hangs");
    cr_assert_eq(write_op->err, err, "got %s", tl_err_name(write_op->err));
    cluster_pass(cluster, 100 * CLUSTER_MS);
    cr_assert_eq(write_op->calls_count, 1);
}

Test(node_write, is_applied_everywhere_whichever_node_receives_it)
{
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    cluster_form(cluster);
    static const char *const keys[CLUSTER_NODES] = {"a", "b", "c"};
    for (uint32_t i = 0; i < CLUSTER_NODES; i++) {
        struct kv_result result;
        cr_assert_eq(site_put(&cluster->sites[i], keys[i], keys[i], &result), TL_OK);
        cr_assert_eq(result.status, KV_CREATED);
        cr_assert_eq(result.group_revision, 2 + i);
    }
    cluster_pass(cluster, 200 * CLUSTER_MS);
    struct node_group_status first;
    site_status(&cluster->sites[0], &first);
    for (uint32_t i = 0; i < CLUSTER_NODES; i++) {
        for (uint32_t k = 0; k < CLUSTER_NODES; k++) {
            cr_assert_str_eq(site_get(&cluster->sites[i], keys[k]), keys[k]);
        }
        struct node_group_status status;
        site_status(&cluster->sites[i], &status);
        cr_assert_eq(status.state.index, first.state.index);
        cr_assert(hash_equal(status.state.rows_digest, first.state.rows_digest));
        cr_assert(hash_equal(status.state.chain_hash, first.state.chain_hash));
    }
    cluster_destroy(cluster);
}

Test(node_write, is_forwarded_in_one_hop_and_completed_with_the_leaders_result)
{
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    uint32_t leader = cluster_form(cluster);
    struct site *follower = &cluster->sites[(leader + 1) % CLUSTER_NODES];
    struct write_op write_op;
    start_put(&write_op, follower, "a", "1");
    expect_end(cluster, &write_op, TL_OK);
    const struct node_metrics *metrics = node_get_metrics(follower->node);
    cr_assert_eq(metrics->writes_forwarded_count, 1);
    cr_assert_eq(metrics->writes_ok_count, 1);
    cr_assert_eq(node_get_metrics(cluster->sites[leader].node)->writes_ok_count, 0,
                 "counted where it was asked for");
    cr_assert_gt(write_op.write.proposed_ns, 0);
    cr_assert_eq(write_op.result.status, KV_CREATED);
    cluster_destroy(cluster);
}

Test(node_write, proposed_times_are_returned)
{
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    uint32_t leader = cluster_form(cluster);
    struct write_op write_op;
    start_put(&write_op, &cluster->sites[leader], "a", "1");
    expect_end(cluster, &write_op, TL_OK);
    cr_assert_geq(write_op.write.proposed_ns, write_op.write.submitted_ns);
    cr_assert_gt(write_op.write.committed_ns, write_op.write.proposed_ns);
    cluster_destroy(cluster);
}

Test(node_write, losing_leadership_completes_nothing_and_another_entry_means_replaced)
{
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    uint32_t leader = cluster_form(cluster);
    struct site *old = &cluster->sites[leader];
    cluster_isolate(cluster, leader);
    struct write_op write_op;
    struct buf *entry = put_entry("lost", "1");
    cr_assert_eq(write_op_start(&write_op, old, entry, 30 * CLUSTER_S), TL_OK);
    cluster_pass(cluster, 3 * CLUSTER_S);
    struct node_group_status status;
    site_status(old, &status);
    cr_assert_neq(status.raft.role, RAFT_LEADER);
    cr_assert_gt(write_op.write.proposed_ns, 0);
    cr_assert_eq(write_op.calls_count, 0, "it may still be in the log that wins");
    uint32_t next = cluster_await_leader(cluster);
    cr_assert_neq(next, leader);
    cr_assert_eq(site_put(&cluster->sites[next], "won", "1", NULL), TL_OK);
    cluster_heal(cluster);
    expect_end(cluster, &write_op, TL_ERR_REPLACED);
    for (uint32_t i = 0; i < CLUSTER_NODES; i++) {
        cr_assert_null(site_get(&cluster->sites[i], "lost"));
        cr_assert_str_eq(site_get(&cluster->sites[i], "won"), "1");
    }
    cluster_destroy(cluster);
}

/* The new leader's log is shorter than the old leader's. Terms never decrease along a log, so the
 * new leader's first entry proves that the old leader's later entries are lost. */
Test(node_write, a_newer_term_below_its_index_means_replaced_too)
{
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    uint32_t leader = cluster_form(cluster);
    cluster_isolate(cluster, leader);
    struct write_op write_ops[8];
    for (uint32_t i = 0; i < TL_COUNT_OF(write_ops); i++) {
        struct buf *entry = put_entry("lost", "1");
        cr_assert_eq(write_op_start(&write_ops[i], &cluster->sites[leader], entry, 60 * CLUSTER_S),
                     TL_OK);
    }
    cluster_pass(cluster, 3 * CLUSTER_S);
    cluster_heal(cluster);
    for (uint32_t i = 0; i < TL_COUNT_OF(write_ops); i++) {
        expect_end(cluster, &write_ops[i], TL_ERR_REPLACED);
    }
    cluster_destroy(cluster);
}

static bool another_leads(void *context)
{
    struct cluster *cluster = context;
    return cluster_leader(cluster) != CLUSTER_NONE;
}

/* A write must be reported as lost when an entry of an older term is committed at its index. This
 * happens when a third leader commits the first leader's entries in place of the second
 * leader's. */
Test(node_write, an_older_term_at_its_index_means_replaced_too)
{
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    uint32_t first = cluster_form(cluster);
    cluster_isolate(cluster, first);
    struct write_op kept[3];
    for (uint32_t i = 0; i < TL_COUNT_OF(kept); i++) {
        cr_assert_eq(write_op_start(&kept[i], &cluster->sites[first], put_entry("kept", "1"),
                                    60 * CLUSTER_S),
                     TL_OK);
    }
    cluster_pass(cluster, CLUSTER_S / 10);
    /* Kill the leader, leaving uncommitted entries on its disk to be committed in a later term. */
    site_kill(&cluster->sites[first]);
    cr_assert(cluster_run(cluster, 10 * CLUSTER_S, another_leads, cluster));
    uint32_t second = cluster_leader(cluster);
    cluster_isolate(cluster, second);
    struct write_op lost;
    struct buf *entry = put_entry("lost", "1");
    cr_assert_eq(write_op_start(&lost, &cluster->sites[second], entry, 60 * CLUSTER_S), TL_OK);
    cluster_pass(cluster, 3 * CLUSTER_S);
    cr_assert_eq(lost.calls_count, 0);

    cluster_heal(cluster);
    cluster_isolate(cluster, second);
    site_start(&cluster->sites[first]);
    cr_assert(cluster_run(cluster, 10 * CLUSTER_S, another_leads, cluster));
    cr_assert_eq(cluster_leader(cluster), first);
    cluster_heal(cluster);
    expect_end(cluster, &lost, TL_ERR_REPLACED);
    for (uint32_t i = 0; i < CLUSTER_NODES; i++) {
        cr_assert_null(site_get(&cluster->sites[i], "lost"));
        cr_assert_str_eq(site_get(&cluster->sites[i], "kept"), "1");
    }
    cluster_destroy(cluster);
}

Test(node_write, proposed_one_that_comes_through_is_completed_by_the_old_leader)
{
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    uint32_t leader = cluster_form(cluster);
    struct site *old = &cluster->sites[leader];
    struct write_op write_op;
    start_put(&write_op, old, "a", "1");
    /* The followers receive the entry, but their acknowledgements are lost. */
    for (uint32_t i = 0; i < CLUSTER_NODES; i++) cluster->sites[i].is_mute = i != leader;
    cluster_pass(cluster, 20 * CLUSTER_MS);
    for (uint32_t i = 0; i < CLUSTER_NODES; i++) cluster->sites[i].is_mute = false;
    cr_assert_eq(write_op.calls_count, 0);
    cluster_isolate(cluster, leader);
    cluster_pass(cluster, 2 * CLUSTER_S);
    cr_assert_eq(write_op.calls_count, 0);
    cluster_heal(cluster);
    expect_end(cluster, &write_op, TL_OK);
    cr_assert_str_eq(site_get(old, "a"), "1");
    cluster_destroy(cluster);
}

Test(node_write, deadline_of_a_proposed_one_returns_unknown)
{
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    uint32_t leader = cluster_form(cluster);
    cluster_isolate(cluster, leader);
    struct write_op write_op;
    cr_assert_eq(write_op_start(&write_op, &cluster->sites[leader], put_entry("a", "1"), CLUSTER_S),
                 TL_OK);
    uint64_t began_ns = cluster->now_ns;
    expect_end(cluster, &write_op, TL_ERR_UNKNOWN);
    cr_assert_lt(cluster->now_ns - began_ns, CLUSTER_S + 200 * CLUSTER_MS, "at the deadline");
    cluster_destroy(cluster);
}

Test(node_write, deadline_of_a_forwarded_one_returns_unknown)
{
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    uint32_t leader = cluster_form(cluster);
    /* Drop the leader's outgoing messages, while it still receives messages. */
    cluster->sites[leader].is_mute = true;
    struct write_op write_op;
    struct site *follower = &cluster->sites[(leader + 1) % CLUSTER_NODES];
    cr_assert_eq(write_op_start(&write_op, follower, put_entry("a", "1"), 2 * CLUSTER_S), TL_OK);
    expect_end(cluster, &write_op, TL_ERR_UNKNOWN);
    cluster_destroy(cluster);
}

Test(node_write, without_a_leader_it_is_refused_within_the_wait)
{
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    cluster_form(cluster);
    site_kill(&cluster->sites[0]);
    site_kill(&cluster->sites[1]);
    cluster_pass(cluster, 2 * CLUSTER_S);
    struct write_op write_op;
    start_put(&write_op, &cluster->sites[2], "a", "1");
    uint64_t began_ns = cluster->now_ns;
    expect_end(cluster, &write_op, TL_ERR_NO_QUORUM);
    cr_assert_leq(cluster->now_ns - began_ns, NODE_LEADER_WAIT_NS + 200 * CLUSTER_MS);
    cr_assert_eq(write_op.write.proposed_ns, 0);
    struct write_op short_one;
    cr_assert_eq(
        write_op_start(&short_one, &cluster->sites[2], put_entry("a", "1"), 100 * CLUSTER_MS),
        TL_OK);
    expect_end(cluster, &short_one, TL_ERR_TIMEOUT);
    cluster_destroy(cluster);
}

/* A follower must stop forwarding writes to a silent leader even before its election timer fires,
 * which can take twice the election timeout. */
Test(node_write, is_not_sent_to_a_silent_leader)
{
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    uint32_t leader = cluster_form(cluster);
    struct site *follower = &cluster->sites[(leader + 1) % CLUSTER_NODES];
    cluster_isolate(cluster, follower->place);
    cluster_pass(cluster, follower->options.election_timeout_ns + CLUSTER_MS);
    struct write_op write_op;
    start_put(&write_op, follower, "a", "1");
    expect_end(cluster, &write_op, TL_ERR_NO_QUORUM);
    cr_assert_eq(node_get_metrics(follower->node)->writes_forwarded_count, 0);
    cluster_destroy(cluster);
}

Test(node_write, patient_one_waits_for_a_quorum)
{
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    uint32_t leader = cluster_form(cluster);
    struct site *follower = &cluster->sites[(leader + 1) % CLUSTER_NODES];
    cluster_isolate(cluster, (leader + 1) % CLUSTER_NODES);
    cluster_pass(cluster, CLUSTER_S); /* Wait until the node has given up on its leader. */
    struct write_op write_op;
    start_put(&write_op, follower, "a", "1");
    write_op.write.awaits_leader = true;
    cluster_pass(cluster, 2 * NODE_LEADER_WAIT_NS);
    cr_assert_eq(write_op.calls_count, 0);
    cluster_heal(cluster);
    expect_end(cluster, &write_op, TL_OK);
    cluster_destroy(cluster);
}

Test(node_write, waits_for_the_next_leader_inside_the_wait)
{
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    uint32_t leader = cluster_form(cluster);
    site_kill(&cluster->sites[leader]);
    struct write_op write_op;
    start_put(&write_op, &cluster->sites[(leader + 1) % CLUSTER_NODES], "a", "1");
    expect_end(cluster, &write_op, TL_OK);
    cluster_destroy(cluster);
}

/* The connection is lost after the write was sent, so its outcome is unknown. */
Test(node_write, unkeyed_one_whose_link_is_lost_is_unknown)
{
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    uint32_t leader = cluster_form(cluster);
    struct site *follower = &cluster->sites[(leader + 1) % CLUSTER_NODES];
    struct write_op write_op;
    struct buf *entry = write_op_entry("list", "x", true, 0, 0);
    cr_assert_eq(write_op_start(&write_op, follower, entry, 5 * CLUSTER_S), TL_OK);
    node_turn(follower->node);
    /* The leader executes the write, but its reply is lost. */
    cluster->sites[leader].is_mute = true;
    cluster_step(cluster);
    cluster->sites[leader].is_mute = false;
    cluster_cut(cluster, leader, follower->place);
    cluster_step(cluster);
    cluster_heal(cluster);
    expect_end(cluster, &write_op, TL_ERR_UNKNOWN);
    cr_assert_eq(node_get_metrics(follower->node)->writes_forwarded_count, 1);
    cluster_pass(cluster, CLUSTER_S);
    cr_assert_str_eq(site_get(follower, "list"), "x");
    cluster_destroy(cluster);
}

Test(node_write, keyed_one_is_sent_again_after_a_lost_link_and_happens_once)
{
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    uint32_t leader = cluster_form(cluster);
    struct site *follower = &cluster->sites[(leader + 1) % CLUSTER_NODES];
    struct write_op write_op;
    struct buf *entry = write_op_entry("list", "x", true, 42, 0);
    cr_assert_eq(write_op_start(&write_op, follower, entry, 5 * CLUSTER_S), TL_OK);
    node_turn(follower->node);
    /* The leader executes the write, but its reply is lost. */
    cluster->sites[leader].is_mute = true;
    cluster_step(cluster);
    cluster->sites[leader].is_mute = false;
    cluster_cut(cluster, leader, follower->place);
    cluster_step(cluster);
    cluster_heal(cluster);
    expect_end(cluster, &write_op, TL_OK);
    cr_assert_geq(node_get_metrics(follower->node)->writes_forwarded_count, 2);
    cluster_pass(cluster, 200 * CLUSTER_MS);
    cr_assert_str_eq(site_get(follower, "list"), "x");
    cluster_destroy(cluster);
}

Test(node_write, keyed_one_leaves_a_leader_that_hangs)
{
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    uint32_t leader = cluster_form(cluster);
    cluster->sites[leader].is_mute = true;
    struct site *follower = &cluster->sites[(leader + 1) % CLUSTER_NODES];
    struct write_op write_op;
    struct buf *entry = write_op_entry("list", "x", true, 42, 0);
    cr_assert_eq(write_op_start(&write_op, follower, entry, 20 * CLUSTER_S), TL_OK);
    expect_end(cluster, &write_op, TL_OK);
    cluster_destroy(cluster);
}

/* A write that was sent over a lost connection may have been executed. Its outcome stays unknown
 * unless a retry returns its result. */
Test(node_write, keyed_one_that_may_have_happened_never_ends_as_not_executed)
{
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    uint32_t leader = cluster_form(cluster);
    struct site *follower = &cluster->sites[(leader + 1) % CLUSTER_NODES];
    struct write_op write_op;
    struct buf *entry = write_op_entry("list", "x", true, 42, 0);
    cr_assert_eq(write_op_start(&write_op, follower, entry, 3 * CLUSTER_S), TL_OK);
    node_turn(follower->node);
    cluster_isolate(cluster, follower->place);
    expect_end(cluster, &write_op, TL_ERR_UNKNOWN);
    cluster_destroy(cluster);
}

Test(node_write, follower_refuses_a_forward_and_the_asker_tries_again)
{
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    uint32_t leader = cluster_form(cluster);
    struct site *follower = &cluster->sites[(leader + 1) % CLUSTER_NODES];
    struct site *asker = &cluster->sites[(leader + 2) % CLUSTER_NODES];
    struct buf *entry = put_entry("a", "1");
    const struct forward forward = {
        .request_id = 5,
        .group = NODE_DATA_GROUP,
        .timeout_ms = 1000,
        .command = bytes_make(entry->data + ENTRY_HEADER_BYTES, entry->count - ENTRY_HEADER_BYTES),
    };
    struct buf *frame = forward_encode(&forward);
    struct bytes payload =
        bytes_make(frame->data + FRAME_HEADER_BYTES, frame->count - FRAME_HEADER_BYTES);
    uint32_t frames_count = follower->frames_count;
    cr_assert_eq(node_on_frame(follower->node, asker->id, FRAME_FORWARD, payload), TL_OK);
    cr_assert_eq(follower->frames_count, frames_count + 1, "refused at once");
    cluster_pass(cluster, 100 * CLUSTER_MS);
    cr_assert_null(site_get(follower, "a"));

    /* A node must retry a forwarded write that is refused with TL_ERR_NOT_LEADER. */
    struct write_op write_op;
    start_put(&write_op, asker, "b", "1");
    node_turn(asker->node);
    struct forward_reply refusal = {.request_id = write_op.write.request_id,
                                    .err = TL_ERR_NOT_LEADER};
    struct buf *reply = forward_reply_encode(&refusal);
    struct bytes reply_bytes =
        bytes_make(reply->data + FRAME_HEADER_BYTES, reply->count - FRAME_HEADER_BYTES);
    cr_assert_eq(node_on_frame(asker->node, follower->id, FRAME_FORWARD_REPLY, reply_bytes),
                 TL_ERR_INVALID, "not the node that was asked");
    cr_assert_eq(
        node_on_frame(asker->node, cluster->sites[leader].id, FRAME_FORWARD_REPLY, reply_bytes),
        TL_OK);
    cr_assert_eq(write_op.calls_count, 0);
    node_turn(asker->node);
    cr_assert_eq(node_get_metrics(asker->node)->writes_forwarded_count, 1, "after a pause");
    expect_end(cluster, &write_op, TL_OK);
    cr_assert_eq(node_get_metrics(asker->node)->writes_forwarded_count, 2);
    buf_release(reply);
    buf_release(frame);
    buf_release(entry);
    cluster_destroy(cluster);
}

Test(node_write, replies_to_an_earlier_incarnation_are_not_taken)
{
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    uint32_t leader = cluster_form(cluster);
    struct site *asker = &cluster->sites[(leader + 1) % CLUSTER_NODES];
    struct write_op before;
    start_put(&before, asker, "a", "1");
    node_turn(asker->node);
    uint64_t request_id = before.write.request_id;
    cr_assert_neq(request_id, 0);
    site_kill(asker);
    cr_assert_eq(before.err, TL_ERR_UNKNOWN);
    site_start(asker);
    cr_assert(cluster_run(cluster, 5 * CLUSTER_S, cluster_is_ready, cluster));
    struct write_op after;
    start_put(&after, asker, "b", "1");
    node_turn(asker->node);
    cr_assert_neq(after.write.request_id, 0);
    cr_assert_neq(after.write.request_id, request_id);
    cluster_destroy(cluster);
}

struct bulk_write {
    struct node_write write;
    uint32_t calls_count;
    enum tl_err err;
};

static void on_bulk_write_done(struct node_write *write, enum tl_err err,
                               const struct kv_result *result)
{
    (void)result;
    struct bulk_write *bulk_write = write->context;
    bulk_write->calls_count++;
    bulk_write->err = err;
}

static enum tl_err start_bulk_write(struct bulk_write *bulk_write, struct site *site,
                                    struct buf *entry)
{
    *bulk_write = (struct bulk_write){.err = TL_OK};
    bulk_write->write = (struct node_write){
        .group = NODE_DATA_GROUP,
        .entry = entry,
        .deadline_ns = site->cluster->now_ns + 5 * CLUSTER_S,
        .on_done = on_bulk_write_done,
        .context = bulk_write,
    };
    return node_write(site->node, &bulk_write->write);
}

static void fill_queue(struct cluster *cluster, struct site *site)
{
    static struct bulk_write bulk_write[NODE_REQUESTS_MAX];
    for (uint32_t i = 0; i < NODE_REQUESTS_MAX; i++) {
        char key[16];
        snprintf(key, sizeof key, "k%u", i);
        cr_assert_eq(start_bulk_write(&bulk_write[i], site, put_entry(key, "v")), TL_OK);
    }
    struct bulk_write more;
    struct buf *entry = put_entry("more", "v");
    cr_assert_eq(start_bulk_write(&more, site, entry), TL_ERR_FULL);
    cr_assert_eq(entry->refs_count, 1, "still the caller's");
    struct read_op read_op;
    cr_assert_eq(read_op_start(&read_op, site, NODE_LINEARIZABLE, 0, CLUSTER_S), TL_ERR_FULL);
    cluster_pass(cluster, CLUSTER_S);
    for (uint32_t i = 0; i < NODE_REQUESTS_MAX; i++) {
        cr_assert_eq(bulk_write[i].calls_count, 1);
        cr_assert_eq(bulk_write[i].err, TL_OK);
    }
    cr_assert_eq(more.calls_count, 0);
    cr_assert_eq(node_get_metrics(site->node)->writes_refused_count, 1);
    cr_assert_eq(start_bulk_write(&more, site, entry), TL_OK, "space again");
    cluster_pass(cluster, CLUSTER_S);
    cr_assert_eq(more.err, TL_OK);
}

Test(node_write, is_refused_while_the_leader_is_short_of_space)
{
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    for (uint32_t i = 0; i < CLUSTER_NODES; i++) {
        cluster->sites[i].options.free_bytes_min = UINT64_MAX;
    }
    uint32_t leader = cluster_form(cluster);
    struct site *follower = &cluster->sites[(leader + 1) % CLUSTER_NODES];
    struct write_op write_op;
    start_put(&write_op, &cluster->sites[leader], "a", "1");
    expect_end(cluster, &write_op, TL_ERR_NO_SPACE);
    start_put(&write_op, follower, "a", "1");
    /* A write through a follower must fail with TL_ERR_NO_SPACE if the leader's disk is full. */
    expect_end(cluster, &write_op, TL_ERR_NO_SPACE);
    cr_assert_null(site_get(follower, "a"), "nothing was executed");
    cluster_destroy(cluster);
}

Test(node_write, queue_is_bounded_in_requests)
{
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    uint32_t leader = cluster_form(cluster);
    fill_queue(cluster, &cluster->sites[leader]);
    fill_queue(cluster, &cluster->sites[(leader + 1) % CLUSTER_NODES]);
    cluster_destroy(cluster);
}

Test(node_write, queue_is_bounded_in_bytes)
{
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    uint32_t leader = cluster_form(cluster);
    static char value[1024 * 1024];
    memset(value, 'v', sizeof value - 1);
    static struct bulk_write bulk_write[64];
    uint32_t taken_count = 0;
    for (; taken_count < TL_COUNT_OF(bulk_write); taken_count++) {
        struct buf *entry = put_entry("k", value);
        enum tl_err err =
            start_bulk_write(&bulk_write[taken_count], &cluster->sites[leader], entry);
        if (err == TL_OK) continue;
        cr_assert_eq(err, TL_ERR_FULL);
        buf_release(entry);
        break;
    }
    cr_assert_eq(taken_count, NODE_REQUEST_BYTES_MAX / sizeof value - 1);
    for (uint32_t i = 0; i < taken_count; i++) {
        node_write_cancel(cluster->sites[leader].node, &bulk_write[i].write);
    }
    struct node_status status;
    node_get_status(cluster->sites[leader].node, &status);
    cr_assert_eq(status.request_bytes_waiting, 0);
    cr_assert_eq(status.requests_waiting_count, 0);
    cluster_destroy(cluster);
}

/* A node applies only a few large entries at a time, so that it does not stall its event loop. */
Test(node_write, large_ones_are_applied_a_few_at_a_time)
{
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    uint32_t leader = cluster_form(cluster);
    struct site *follower = &cluster->sites[(leader + 1) % CLUSTER_NODES];
    static char value[400 * 1024];
    memset(value, 'v', sizeof value - 1);
    static struct bulk_write bulk_write[16];
    raft_index before = site_applied(follower);
    for (uint32_t i = 0; i < TL_COUNT_OF(bulk_write); i++) {
        cr_assert_eq(
            start_bulk_write(&bulk_write[i], &cluster->sites[leader], put_entry("k", value)),
            TL_OK);
    }
    raft_index applied = before;
    for (uint32_t i = 0; i < 10000 && applied < before + TL_COUNT_OF(bulk_write); i++) {
        if (!cluster_step(cluster)) cluster->now_ns += CLUSTER_MS / 100;
        cr_assert_leq(site_applied(follower), applied + 4, "two a pass, of which there are few");
        applied = site_applied(follower);
    }
    cr_assert_eq(applied, before + TL_COUNT_OF(bulk_write));
    cluster_destroy(cluster);
}

/* Checks that each event loop iteration proposes or forwards a limited number of bytes, and that
 * the next iteration follows without delay. */
static void expect_share_of_a_turn(bool is_at_leader)
{
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    uint32_t leader = cluster_form(cluster);
    struct site *site = &cluster->sites[(leader + (is_at_leader ? 0 : 1)) % CLUSTER_NODES];
    static char value[NODE_PUSH_TURN_BYTES / 4];
    memset(value, 'v', sizeof value - 1);
    static struct bulk_write bulk_write[40];
    for (uint32_t i = 0; i < TL_COUNT_OF(bulk_write); i++) {
        cr_assert_eq(start_bulk_write(&bulk_write[i], site, put_entry("k", value)), TL_OK);
    }
    uint64_t began_ns = cluster->now_ns;
    uint32_t pushed_before = 0;
    for (uint32_t steps_count = 0; pushed_before < TL_COUNT_OF(bulk_write); steps_count++) {
        cr_assert_lt(steps_count, 1000, "the rest is forgotten");
        (void)cluster_step(cluster);
        cluster->now_ns += 1000;
        uint32_t pushed = 0;
        for (uint32_t i = 0; i < TL_COUNT_OF(bulk_write); i++)
            pushed += bulk_write[i].write.proposed_ns != 0;
        cr_assert_leq(pushed - pushed_before, 4, "%u in one turn", pushed - pushed_before);
        pushed_before = pushed;
    }
    cluster_pass(cluster, CLUSTER_S);
    for (uint32_t i = 0; i < TL_COUNT_OF(bulk_write); i++) {
        cr_assert_eq(bulk_write[i].calls_count, 1);
        cr_assert_eq(bulk_write[i].err, TL_OK, "got %s", tl_err_name(bulk_write[i].err));
    }
    cr_assert_lt(cluster->now_ns - began_ns, 2 * CLUSTER_S);
    cluster_destroy(cluster);
}

Test(node_write, a_turn_proposes_its_share_of_bytes)
{
    expect_share_of_a_turn(true);
}

Test(node_write, a_turn_forwards_its_share_of_bytes)
{
    expect_share_of_a_turn(false);
}

/* A write that waits for the clock to reach a client-supplied timestamp must not be decoded
 * repeatedly. The test corrupts the waiting write, so that any decoding would be fatal. */
Test(node_write, one_that_waits_for_its_token_is_not_decoded_in_each_pass)
{
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    struct site *site = &cluster->sites[cluster_form(cluster)];
    struct kv_result result;
    cr_assert_eq(site_put(site, "a", "1", &result), TL_OK);
    struct write_op write_op;
    struct buf *entry = write_op_entry("b", "1", false, 0, result.time_us + 7000000);
    cr_assert_eq(write_op_start(&write_op, site, entry, 10 * CLUSTER_S), TL_OK);
    cluster_pass(cluster, 50 * CLUSTER_MS);
    cr_assert_eq(write_op.calls_count, 0);
    cr_assert_eq(write_op.write.entry, entry);
    static uint8_t kept[1024];
    size_t bytes = entry->count - ENTRY_HEADER_BYTES;
    cr_assert_leq(bytes, sizeof kept);
    memcpy(kept, entry->data + ENTRY_HEADER_BYTES, bytes);
    memset(entry->data + ENTRY_HEADER_BYTES, 0xff, bytes);
    for (uint32_t i = 0; i < 10; i++) {
        cr_assert_eq(site_put(site, "a", "2", NULL), TL_OK, "others go past it");
    }
    cr_assert_eq(write_op.calls_count, 0);
    memcpy(entry->data + ENTRY_HEADER_BYTES, kept, bytes);
    expect_end(cluster, &write_op, TL_OK);
    cr_assert_geq(write_op.result.time_us, result.time_us + 7000000);
    cluster_destroy(cluster);
}

/* Cancels a write in each of its states, and overwrites its memory to detect any later use. */
Test(node_write, can_be_canceled_at_any_time)
{
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    uint32_t leader = cluster_form(cluster);
    for (uint32_t steps = 0; steps < 12; steps++) {
        for (uint32_t i = 0; i < CLUSTER_NODES; i++) {
            struct bulk_write *bulk_write = malloc(sizeof *bulk_write);
            struct bulk_write *other = malloc(sizeof *other);
            cr_assert_eq(start_bulk_write(bulk_write, &cluster->sites[i], put_entry("k", "v")),
                         TL_OK);
            cr_assert_eq(start_bulk_write(other, &cluster->sites[i], put_entry("k", "v")), TL_OK);
            for (uint32_t k = 0; k < steps; k++) cluster_step(cluster);
            bool is_over = bulk_write->calls_count > 0;
            node_write_cancel(cluster->sites[i].node, &bulk_write->write);
            memset(bulk_write, 0xa5, sizeof *bulk_write);
            cluster_pass(cluster, 300 * CLUSTER_MS);
            cr_assert_eq(other->calls_count, 1);
            if (steps == 0) cr_assert(!is_over);
            free(bulk_write);
            free(other);
        }
    }
    cr_assert_eq(cluster_leader(cluster), leader);
    cluster_destroy(cluster);
}

static uint32_t chain_left;
static struct site *chain_site;
static struct node_read chain_read;

static void on_chain_done(struct node_write *write, enum tl_err err, const struct kv_result *result)
{
    cr_assert_eq(err, TL_OK);
    cr_assert_not_null(result);
    if (--chain_left == 0) return;
    write->entry = put_entry("chain", "v");
    cr_assert_eq(node_write(chain_site->node, write), TL_OK);
    node_read_cancel(chain_site->node, &chain_read);
}

static bool chain_is_over(void *context)
{
    (void)context;
    return chain_left == 0;
}

static void never_ready(struct node_read *read, enum tl_err err)
{
    (void)read;
    (void)err;
    cr_assert_fail("it was canceled");
}

Test(node_write, on_done_may_start_and_cancel_requests)
{
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    uint32_t leader = cluster_form(cluster);
    chain_site = &cluster->sites[leader];
    chain_left = 20;
    struct node_write write = {.group = NODE_DATA_GROUP,
                               .entry = put_entry("chain", "v"),
                               .deadline_ns = cluster->now_ns + 60 * CLUSTER_S,
                               .on_done = on_chain_done};
    cr_assert_eq(node_write(chain_site->node, &write), TL_OK);
    /* Prepare a read for the write callback to cancel. The read is never submitted. */
    chain_read = (struct node_read){.group = NODE_DATA_GROUP,
                                    .consistency = NODE_CAUSAL,
                                    .causal_token_us = UINT64_MAX,
                                    .deadline_ns = cluster->now_ns + 60 * CLUSTER_S,
                                    .on_ready = never_ready};
    cr_assert(cluster_run(cluster, 20 * CLUSTER_S, chain_is_over, NULL));
    cluster_destroy(cluster);
}

/* One node's clock is a day ahead. That must affect neither the timestamps of log entries nor
 * expiry. */
Test(node_write, one_wrong_clock_does_not_move_the_logs_time)
{
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    uint32_t leader = cluster_form(cluster);
    struct kv_result before;
    cr_assert_eq(site_put(&cluster->sites[leader], "a", "1", &before), TL_OK);
    cluster->sites[leader].clock_offset_us = 86400ll * 1000000;
    cluster_pass(cluster, CLUSTER_S);
    struct kv_result after;
    cr_assert_eq(site_put(&cluster->sites[leader], "a", "2", &after), TL_OK);
    cr_assert_gt(after.time_us, before.time_us);
    cr_assert_lt(after.time_us, before.time_us + 5 * 1000000);
    cluster_destroy(cluster);
}

Test(node_write, garbage_from_a_peer_is_logged_and_counted)
{
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    cluster_form(cluster);
    struct site *site = &cluster->sites[0];
    uint8_t garbage[64];
    memset(garbage, 0xee, sizeof garbage);
    struct bytes bytes = bytes_make(garbage, sizeof garbage);
    raft_id peer = cluster->sites[1].id;
    cr_assert_eq(node_on_frame(site->node, peer, FRAME_RAFT, bytes), TL_ERR_INVALID);
    cr_assert_eq(node_on_frame(site->node, peer, FRAME_FORWARD, bytes), TL_ERR_INVALID);
    cr_assert_eq(node_on_frame(site->node, peer, FRAME_FORWARD_REPLY, bytes), TL_ERR_INVALID);
    cr_assert_eq(node_on_frame(site->node, peer, FRAME_HELLO, bytes), TL_ERR_INVALID);
    cr_assert_eq(node_on_frame(site->node, 12345, FRAME_RAFT, bytes), TL_ERR_INVALID, "no member");
    cr_assert_eq(node_get_metrics(site->node)->frames_invalid_count, 5);

    /* A message must come from the node that the connection's handshake has named. */
    const struct raft_message message = {.type = RAFT_HEARTBEAT,
                                         .group = NODE_DATA_GROUP,
                                         .from = cluster->sites[2].id,
                                         .to = site->id,
                                         .term = 1000};
    const struct raft_batch_head head = {.clock_us = 1, .messages_count = 1};
    struct buf *payload = buf_create(RAFT_BATCH_HEAD_BYTES + raft_message_bytes(&message));
    raft_batch_head_encode(&head, payload->data);
    payload->count = RAFT_BATCH_HEAD_BYTES;
    raft_message_encode(&message, payload);
    cr_assert_eq(node_on_frame(site->node, peer, FRAME_RAFT, buf_bytes(payload)), TL_ERR_INVALID);
    struct node_group_status status;
    site_status(site, &status);
    cr_assert_lt(status.raft.term, 1000);
    buf_release(payload);
    cr_assert_eq(site_put(site, "a", "1", NULL), TL_OK);
    cluster_destroy(cluster);
}

Test(node_write, close_completes_all_that_waits)
{
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    uint32_t leader = cluster_form(cluster);
    struct write_op proposed;
    struct write_op forwarded;
    struct write_op queued;
    struct site *follower = &cluster->sites[(leader + 1) % CLUSTER_NODES];
    start_put(&proposed, &cluster->sites[leader], "a", "1");
    node_turn(cluster->sites[leader].node);
    start_put(&forwarded, follower, "a", "1");
    node_turn(follower->node);
    start_put(&queued, follower, "a", "1");
    struct read_op read_op;
    cr_assert_eq(read_op_start(&read_op, follower, NODE_LINEARIZABLE, 0, CLUSTER_S), TL_OK);
    site_kill(&cluster->sites[leader]);
    site_kill(follower);
    cr_assert_eq(proposed.err, TL_ERR_UNKNOWN);
    cr_assert_eq(forwarded.err, TL_ERR_UNKNOWN);
    cr_assert_eq(queued.err, TL_ERR_STOPPING);
    cr_assert_eq(read_op.err, TL_ERR_STOPPING);
    cr_assert_eq(proposed.calls_count + forwarded.calls_count + queued.calls_count, 3);
    cluster_destroy(cluster);
}

Test(node_write, writes_that_wait_are_shown)
{
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    uint32_t leader = cluster_form(cluster);
    struct site *follower = &cluster->sites[(leader + 1) % CLUSTER_NODES];
    struct write_op proposed;
    struct write_op forwarded;
    struct write_op queued;
    struct node_waiting_write writes[NODE_WAITING_WRITES_MAX];
    start_put(&proposed, &cluster->sites[leader], "a", "1");
    node_turn(cluster->sites[leader].node);
    cr_assert_eq(node_get_waiting_writes(cluster->sites[leader].node, NODE_DATA_GROUP, writes), 1);
    cr_assert_str_eq(writes[0].state, "proposed");
    cr_assert_gt(writes[0].index, 0);
    start_put(&forwarded, follower, "a", "1");
    node_turn(follower->node);
    start_put(&queued, follower, "a", "1");
    cr_assert_eq(node_get_waiting_writes(follower->node, NODE_DATA_GROUP, writes), 2);
    cr_assert_str_eq(writes[0].state, "forwarded");
    cr_assert_eq(writes[0].leader, node_self(cluster->sites[leader].node));
    cr_assert_str_eq(writes[1].state, "queued");
    cluster_pass(cluster, CLUSTER_S);
    cr_assert_eq(node_get_waiting_writes(follower->node, NODE_DATA_GROUP, writes), 0);
    cr_assert_eq(proposed.err + forwarded.err + queued.err, TL_OK);
    cluster_destroy(cluster);
}
