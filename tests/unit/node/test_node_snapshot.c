/* Tests of snapshot transfers to a follower that needs log entries that have been deleted. */

#include <errno.h>
#include <stdio.h>
#include <unistd.h>

#include "lmdb_fault.h"
#include "node_cluster.h"
#include "src/node/snapshot/snapshot.h"
#include "tests/lib/unit.h"

#define ROWS_COUNT 300u

struct scene {
    struct cluster *cluster;
    uint32_t leader;
    uint32_t other; /* the index of the follower that stays connected */
    uint32_t away;  /* the index of the follower that needs a snapshot */
};

static struct cluster *small_cluster(uint32_t nodes_count)
{
    struct cluster *cluster = cluster_create(nodes_count);
    cluster_compact_early(cluster);
    return cluster;
}

static void put_rows(struct scene *scene, uint32_t first, uint32_t count)
{
    for (uint32_t i = first; i < first + count; i++) {
        char key[32];
        char value[64];
        snprintf(key, sizeof key, "key-%04u", i);
        snprintf(value, sizeof value, "value-%04u-%032u", i, i);
        struct site *leader = &scene->cluster->sites[scene->leader];
        cr_assert_eq(site_put(leader, key, value, NULL), TL_OK);
    }
}

static raft_index last_of(struct site *site)
{
    struct node_group_status status;
    site_status(site, &status);
    return status.raft.last;
}

/* Writes until the connected nodes have deleted the log entries that the isolated node needs. */
static void write_until_compacted(struct scene *scene, raft_index last)
{
    put_rows(scene, 5, ROWS_COUNT);
    for (uint32_t i = 0; i < 50; i++) {
        put_rows(scene, 0, 5);
        cluster_pass(scene->cluster, 50 * CLUSTER_MS);
        struct node_group_status status;
        site_status(&scene->cluster->sites[scene->leader], &status);
        if (status.raft.first > last + 100) return;
    }
    cr_assert_fail("the log is not deleted");
}

static struct scene formed(void)
{
    struct scene scene = {.cluster = small_cluster(3)};
    scene.leader = cluster_form(scene.cluster);
    scene.away = (scene.leader + 1) % 3;
    scene.other = (scene.leader + 2) % 3;
    return scene;
}

static struct scene isolate_and_compact(void)
{
    struct scene scene = formed();
    put_rows(&scene, 0, 5);
    cluster_pass(scene.cluster, 200 * CLUSTER_MS);
    cluster_isolate(scene.cluster, scene.away);
    write_until_compacted(&scene, last_of(&scene.cluster->sites[scene.away]));
    return scene;
}

static bool is_level(void *context)
{
    const struct scene *scene = context;
    struct site *away = &scene->cluster->sites[scene->away];
    struct site *leader = &scene->cluster->sites[scene->leader];
    if (away->node == NULL || node_views(away->node, NODE_DATA_GROUP) == NULL) return false;
    struct node_group_status mine;
    struct node_group_status theirs;
    site_status(away, &mine);
    site_status(leader, &theirs);
    return mine.raft.applied == theirs.raft.applied && mine.raft.commit == theirs.raft.commit;
}

static void assert_level(struct scene *scene)
{
    cr_assert(cluster_run(scene->cluster, 30 * CLUSTER_S, is_level, scene), "not caught up");
    struct node_group_status mine;
    struct node_group_status theirs;
    site_status(&scene->cluster->sites[scene->away], &mine);
    site_status(&scene->cluster->sites[scene->leader], &theirs);
    cr_assert_eq(mine.state.rows_count, theirs.state.rows_count);
    cr_assert(hash_equal(mine.state.rows_digest, theirs.state.rows_digest));
    cr_assert(hash_equal(mine.state.records_digest, theirs.state.records_digest));
    cr_assert(hash_equal(mine.state.chain_hash, theirs.state.chain_hash));
    cr_assert_str_eq(site_get(&scene->cluster->sites[scene->away], "key-0100"),
                     "value-0100-00000000000000000000000000000100");
}

static const struct node_metrics *metrics_of(const struct scene *scene, uint32_t place)
{
    return node_get_metrics(scene->cluster->sites[place].node);
}

/* Returns how many bytes of the snapshot the receiver has stored, or UINT64_MAX if no transfer is
 * running. */
static uint64_t received_bytes(const struct scene *scene)
{
    const struct site *away = &scene->cluster->sites[scene->away];
    if (away->node == NULL) return UINT64_MAX;
    struct node_transfer_status transfers[NODE_TRANSFERS_MAX];
    uint32_t count = node_get_transfers(away->node, transfers);
    for (uint32_t i = 0; i < count; i++) {
        if (transfers[i].group == NODE_DATA_GROUP) return transfers[i].bytes_done;
    }
    return UINT64_MAX;
}

static bool is_half_way(void *context)
{
    uint64_t bytes = received_bytes(context);
    return bytes != UINT64_MAX && bytes > 4096;
}

Test(node_snapshot, brings_back_a_follower_that_lacks_deleted_entries)
{
    struct scene scene = isolate_and_compact();
    cluster_heal(scene.cluster);
    assert_level(&scene);
    cr_assert_geq(metrics_of(&scene, scene.leader)->snapshots_sent_count, 1);
    cr_assert_geq(metrics_of(&scene, scene.away)->snapshots_installed_count, 1);
    cr_assert_eq(metrics_of(&scene, scene.other)->snapshots_installed_count, 0);
    cluster_destroy(scene.cluster);
}

Test(node_snapshot, what_was_installed_is_there_after_a_restart_and_grows_on)
{
    struct scene scene = isolate_and_compact();
    cluster_heal(scene.cluster);
    assert_level(&scene);
    put_rows(&scene, 1000, 20);
    site_kill(&scene.cluster->sites[scene.away]);
    put_rows(&scene, 2000, 3);
    site_start(&scene.cluster->sites[scene.away]);
    assert_level(&scene);
    cluster_destroy(scene.cluster);
}

Test(node_snapshot, a_broken_connection_costs_no_chunk_twice_over)
{
    struct scene scene = isolate_and_compact();
    cluster_heal(scene.cluster);
    cr_assert(cluster_run(scene.cluster, 10 * CLUSTER_S, is_half_way, &scene));
    uint64_t before = received_bytes(&scene);
    cluster_isolate(scene.cluster, scene.away);
    cluster_pass(scene.cluster, 500 * CLUSTER_MS);
    cr_assert_geq(received_bytes(&scene), before, "the stage is kept");
    cluster_heal(scene.cluster);
    assert_level(&scene);
    cr_assert_geq(metrics_of(&scene, scene.leader)->snapshot_resumes_count, 1);
    cr_assert_eq(metrics_of(&scene, scene.leader)->snapshots_failed_count, 0);
    cluster_destroy(scene.cluster);
}

/* Isolates the receiver halfway through a snapshot transfer, and returns the sender's transfer
 * state. */
static const struct node_sending *stall(struct scene *scene)
{
    cluster_heal(scene->cluster);
    cr_assert(cluster_run(scene->cluster, 10 * CLUSTER_S, is_half_way, scene));
    cluster_isolate(scene->cluster, scene->away);
    cluster_pass(scene->cluster, CLUSTER_S);
    const struct node_sending *sending =
        scene->cluster->sites[scene->leader].node->snapshots.sendings;
    cr_assert_eq(sending->group, NODE_DATA_GROUP);
    cr_assert_not_null(sending->snapshot);
    return sending;
}

static void flush_once(struct scene *scene)
{
    put_rows(scene, 1000, 1);
    cluster_pass(scene->cluster, 100 * CLUSTER_MS);
}

Test(node_snapshot, a_stalled_transfer_is_spooled_when_its_table_changes_and_continues)
{
    struct scene scene = isolate_and_compact();
    const struct node_sending *sending = stall(&scene);
    struct site *leader = &scene.cluster->sites[scene.leader];
    for (uint32_t i = 0; i < SNAPSHOT_UNSPOOLED_FLUSHES_MAX; i++) {
        cr_assert_not(snapshot_is_spooled(sending->snapshot));
        flush_once(&scene);
    }
    cr_assert(snapshot_is_spooled(sending->snapshot));
    cluster_heal(scene.cluster);
    assert_level(&scene);
    cr_assert_eq(leader->cuts_count, 1);
    cluster_destroy(scene.cluster);
}

Test(node_snapshot, a_spool_that_fails_ends_only_its_transfer)
{
    struct scene scene = isolate_and_compact();
    const struct node_sending *sending = stall(&scene);
    struct site *leader = &scene.cluster->sites[scene.leader];
    leader->snapshot_err = TL_ERR_NO_SPACE;
    for (uint32_t i = 0; i < SNAPSHOT_UNSPOOLED_FLUSHES_MAX; i++) flush_once(&scene);
    cr_assert_eq(sending->state, SENDING_IDLE);
    cr_assert_not_null(strstr(leader->warning, "planted"), "%s", leader->warning);
    cluster_heal(scene.cluster);
    assert_level(&scene);
    cluster_destroy(scene.cluster);
}

Test(node_snapshot, a_large_table_is_spooled_by_its_cut)
{
    struct scene scene = isolate_and_compact();
    struct node_options *options = &scene.cluster->sites[scene.leader].node->options;
    options->limits_divisor = SNAPSHOT_UNSPOOLED_BYTES_MAX / (16 * 1024);
    cr_assert(snapshot_is_spooled(stall(&scene)->snapshot));
    cluster_heal(scene.cluster);
    assert_level(&scene);
    cluster_destroy(scene.cluster);
}

Test(node_snapshot, a_receiver_that_is_killed_half_way_gets_it_again)
{
    struct scene scene = isolate_and_compact();
    cluster_heal(scene.cluster);
    for (uint32_t i = 0; i < 3; i++) {
        cr_assert(cluster_run(scene.cluster, 10 * CLUSTER_S, is_half_way, &scene));
        site_kill(&scene.cluster->sites[scene.away]);
        cluster_pass(scene.cluster, 100 * CLUSTER_MS);
        site_start(&scene.cluster->sites[scene.away]);
    }
    assert_level(&scene);
    cluster_destroy(scene.cluster);
}

Test(node_snapshot, a_sender_that_is_killed_half_way_leaves_it_to_the_next_leader)
{
    struct scene scene = isolate_and_compact();
    cluster_heal(scene.cluster);
    cr_assert(cluster_run(scene.cluster, 10 * CLUSTER_S, is_half_way, &scene));
    uint32_t old = scene.leader;
    site_kill(&scene.cluster->sites[old]);
    scene.leader = cluster_await_leader(scene.cluster);
    cr_assert_eq(scene.leader, scene.other, "whose log is short cannot lead");
    site_start(&scene.cluster->sites[old]);
    assert_level(&scene);
    cluster_destroy(scene.cluster);
}

static bool is_deposed(void *context)
{
    const struct scene *scene = context;
    struct node_group_status status;
    site_status(&scene->cluster->sites[scene->leader], &status);
    return status.raft.role != RAFT_LEADER;
}

Test(node_snapshot, a_leader_that_is_deposed_half_way_goes_on_sending)
{
    struct scene scene = isolate_and_compact();
    struct site *old = &scene.cluster->sites[scene.leader];
    cluster_heal(scene.cluster);
    cr_assert(cluster_run(scene.cluster, 10 * CLUSTER_S, is_half_way, &scene));
    scene.cluster->sites[scene.away].holds_snapshots = true;
    old->is_raft_mute = true;
    cr_assert(cluster_run(scene.cluster, 10 * CLUSTER_S, is_deposed, &scene));
    old->is_raft_mute = false;
    cr_assert_neq(received_bytes(&scene), UINT64_MAX);
    scene.cluster->sites[scene.away].holds_snapshots = false;
    scene.leader = cluster_await_leader(scene.cluster);
    assert_level(&scene);
    cr_assert_geq(metrics_of(&scene, scene.away)->snapshots_installed_count, 1);
    cr_assert_eq(node_get_metrics(old->node)->snapshots_sent_count, 1);
    cluster_destroy(scene.cluster);
}

static bool lags_until_half_way(void *context)
{
    const struct scene *scene = context;
    cr_assert_neq(node_lag(scene->cluster->sites[scene->away].node, NODE_DATA_GROUP),
                  NODE_LAG_SMALL);
    return is_half_way(context);
}

Test(node_snapshot, a_replica_that_needs_a_snapshot_is_known_to_lag)
{
    struct scene scene = isolate_and_compact();
    const struct node *away = scene.cluster->sites[scene.away].node;
    cluster_heal(scene.cluster);
    cr_assert(cluster_run(scene.cluster, 10 * CLUSTER_S, lags_until_half_way, &scene));
    cr_assert_eq(node_lag(away, NODE_DATA_GROUP), NODE_LAG_LARGE);
    assert_level(&scene);
    cluster_pass(scene.cluster, 200 * CLUSTER_MS);
    cr_assert_eq(node_lag(away, NODE_DATA_GROUP), NODE_LAG_SMALL);
    cluster_destroy(scene.cluster);
}

static bool is_received(void *context)
{
    const struct scene *scene = context;
    struct node_transfer_status transfers[NODE_TRANSFERS_MAX];
    uint32_t count = node_get_transfers(scene->cluster->sites[scene->away].node, transfers);
    for (uint32_t i = 0; i < count; i++) {
        bool is_its = transfers[i].group == NODE_DATA_GROUP;
        if (is_its && strcmp(transfers[i].stage, "install") == 0) return true;
    }
    return false;
}

Test(node_snapshot, a_flush_that_runs_is_waited_for)
{
    struct scene scene = formed();
    struct site *away = &scene.cluster->sites[scene.away];
    /* Wait until the cluster's initial entries are flushed. */
    cluster_pass(scene.cluster, 500 * CLUSTER_MS);
    away->holds_flush = true;
    put_rows(&scene, 0, 5);
    cluster_pass(scene.cluster, 200 * CLUSTER_MS);
    cr_assert_not_null(away->flush);
    cr_assert_eq(away->flush->group, NODE_DATA_GROUP);
    cluster_isolate(scene.cluster, scene.away);
    write_until_compacted(&scene, last_of(away));
    raft_index before = site_applied(away);
    cluster_heal(scene.cluster);
    cr_assert(cluster_run(scene.cluster, 10 * CLUSTER_S, is_received, &scene));
    cluster_pass(scene.cluster, 500 * CLUSTER_MS);
    cr_assert_eq(site_applied(away), before);
    away->holds_flush = false;
    assert_level(&scene);
    cluster_destroy(scene.cluster);
}

/* Forces a change of leader. The new term makes the commit index durable, so that a restart replays
 * the log up to that index. */
static struct scene change_leader(struct scene scene)
{
    scene.other = scene.leader;
    site_kill(&scene.cluster->sites[scene.other]);
    cluster_pass(scene.cluster, CLUSTER_S);
    scene.leader = cluster_await_leader(scene.cluster);
    scene.away = 3 - scene.leader - scene.other;
    site_start(&scene.cluster->sites[scene.other]);
    cluster_pass(scene.cluster, CLUSTER_S);
    return scene;
}

/* Sets up a follower that needs a snapshot while it still waits for a read of log entries to
 * apply. */
static struct scene leave_reading(void)
{
    struct scene scene = formed();
    for (uint32_t i = 0; i < 3; i++) scene.cluster->sites[i].holds_flush = true;
    put_rows(&scene, 0, 20);
    cluster_pass(scene.cluster, 200 * CLUSTER_MS);
    scene = change_leader(scene);
    struct site *away = &scene.cluster->sites[scene.away];
    cluster_isolate(scene.cluster, scene.away);
    site_kill(away); /* The crash loses applied entries that were not flushed. */
    for (uint32_t i = 0; i < 3; i++) scene.cluster->sites[i].holds_flush = false;
    away->holds_reads = true;
    site_start(away);
    cluster_pass(scene.cluster, 100 * CLUSTER_MS);
    cr_assert_gt(away->reads_count, 0, "the replay reads the log");
    write_until_compacted(&scene, last_of(away));
    cluster_heal(scene.cluster);
    return scene;
}

Test(node_snapshot, entries_read_to_be_applied_come_too_late)
{
    struct scene scene = leave_reading();
    struct site *away = &scene.cluster->sites[scene.away];
    assert_level(&scene);
    away->holds_reads = false;
    cluster_pass(scene.cluster, CLUSTER_S);
    cr_assert_eq(away->failures_count, 0);
    put_rows(&scene, 3000, 5);
    assert_level(&scene);
    cluster_destroy(scene.cluster);
}

Test(node_snapshot, entries_read_to_be_applied_are_gone_before_the_switch_is_known)
{
    struct scene scene = leave_reading();
    struct site *away = &scene.cluster->sites[scene.away];
    away->reads_at_switch = true;
    assert_level(&scene);
    cr_assert_eq(away->failures_count, 0, "%s", away->fault.reason);
    cr_assert_eq(away->reads_gone_count, 1);
    away->holds_reads = false;
    put_rows(&scene, 3000, 5);
    assert_level(&scene);
    cluster_destroy(scene.cluster);
}

Test(node_snapshot, what_a_deposed_leader_had_proposed_below_it_has_an_unknown_outcome)
{
    struct scene scene = formed();
    put_rows(&scene, 0, 5);
    cluster_pass(scene.cluster, 200 * CLUSTER_MS);
    scene.away = scene.leader;
    struct site *old = &scene.cluster->sites[scene.away];
    cluster_isolate(scene.cluster, scene.away);
    struct write_op write_op;
    struct buf *entry = write_op_entry("lost", "1", false, 0, 0);
    cr_assert_eq(write_op_start(&write_op, old, entry, 600 * CLUSTER_S), TL_OK);
    cluster_pass(scene.cluster, 3 * CLUSTER_S);
    scene.leader = cluster_await_leader(scene.cluster);
    write_until_compacted(&scene, last_of(old));
    cr_assert_eq(write_op.calls_count, 0);
    cluster_heal(scene.cluster);
    assert_level(&scene);
    cr_assert_eq(write_op.calls_count, 1);
    cr_assert_eq(write_op.err, TL_ERR_UNKNOWN);
    cr_assert_geq(metrics_of(&scene, scene.away)->snapshots_installed_count, 1);
    cluster_destroy(scene.cluster);
}

Test(node_snapshot, readers_of_the_replaced_table_end_on_what_they_began_with)
{
    struct scene scene = isolate_and_compact();
    struct site *away = &scene.cluster->sites[scene.away];
    struct view_reader *reader = NULL;
    cr_assert_eq(view_reader_create(node_views(away->node, NODE_DATA_GROUP), &reader), TL_OK);
    raft_index applied = 0;
    struct tl_fault fault;
    cr_assert_eq(view_begin(reader, &applied, &fault), TL_OK);
    cluster_heal(scene.cluster);
    assert_level(&scene);
    uint8_t buffer[ENV_KEY_BYTES_MAX];
    struct bytes key = env_key_make(ENV_KEY_ROW, bytes_of("key-0100"), buffer);
    struct bytes row;
    cr_assert_eq(view_get(reader, key, &row, &fault), TL_ERR_NOT_FOUND);
    view_end(reader);
    cr_assert_eq(view_begin(reader, &applied, &fault), TL_OK);
    cr_assert_eq(view_get(reader, key, &row, &fault), TL_OK);
    view_end(reader);
    view_reader_destroy(reader);
    cluster_destroy(scene.cluster);
}

Test(node_snapshot, a_stage_that_fails_is_begun_again)
{
    struct scene scene = isolate_and_compact();
    scene.cluster->sites[scene.away].snapshot_err = TL_ERR_NO_SPACE;
    cluster_heal(scene.cluster);
    assert_level(&scene);
    cr_assert_geq(metrics_of(&scene, scene.away)->snapshots_failed_count, 1);
    cr_assert_eq(scene.cluster->sites[scene.away].failures_count, 0);
    cluster_destroy(scene.cluster);
}

static bool is_finishing(void *context)
{
    const struct scene *scene = context;
    const struct site *away = &scene->cluster->sites[scene->away];
    return away->snapshots_count > 0 && away->snapshots[0]->kind == SNAPSHOT_JOB_FINISH;
}

/* Runs the pending snapshot job with its n-th LMDB call failing. Returns false if the job made
 * fewer calls. */
static bool finish_with_failing_call(struct site *site, uint32_t n)
{
    struct node_snapshot_job *job = site->snapshots[0];
    site->snapshots_count = 0;
    struct tl_fault fault = {};
    lmdb_fault_arm(n, EMFILE, LMDB_FAULT_WITHOUT_EFFECT);
    enum tl_err err = node_snapshot_job_run(job, &fault);
    bool has_failed = lmdb_fault_disarm();
    cr_assert_eq(err != TL_OK, has_failed);
    if (has_failed) cr_assert_neq(access(job->dir, F_OK), 0, "%s", lmdb_fault_call());
    node_on_snapshot_done(site->node, job, err, &fault);
    return has_failed;
}

Test(node_snapshot, a_finished_table_that_cannot_be_opened_is_deleted)
{
    struct scene scene = isolate_and_compact();
    struct site *away = &scene.cluster->sites[scene.away];
    cluster_heal(scene.cluster);
    bool has_failed = true;
    for (uint32_t n = 1; has_failed; n++) {
        away->holds_finish = true;
        cr_assert(cluster_run(scene.cluster, 60 * CLUSTER_S, is_finishing, &scene));
        has_failed = finish_with_failing_call(away, n);
        away->holds_finish = false;
    }
    assert_level(&scene);
    cr_assert_eq(away->failures_count, 0);
    cluster_destroy(scene.cluster);
}

#define LOST_COUNT 400u

/* A deposed leader whose stale log extends beyond a snapshot must still install the snapshot, even
 * if it does not know the current leader when the snapshot arrives. */
Test(node_snapshot, log_gets_shorter_when_the_sender_is_heard_to_lead)
{
    struct scene scene = formed();
    put_rows(&scene, 0, 5);
    cluster_pass(scene.cluster, 200 * CLUSTER_MS);
    scene.away = scene.leader;
    struct site *away = &scene.cluster->sites[scene.away];
    cluster_isolate(scene.cluster, scene.away);
    static struct write_op write_ops[LOST_COUNT];
    for (uint32_t i = 0; i < LOST_COUNT; i++) {
        struct buf *entry = write_op_entry("lost", "1", false, 0, 0);
        cr_assert_eq(write_op_start(&write_ops[i], away, entry, 600 * CLUSTER_S), TL_OK);
    }
    cluster_pass(scene.cluster, 3 * CLUSTER_S);
    scene.leader = cluster_await_leader(scene.cluster);
    struct node_group_status before;
    site_status(away, &before);
    struct node_group_status theirs = {};
    for (uint32_t i = 0; i < 20 && theirs.raft.first <= before.raft.commit + 1; i++) {
        put_rows(&scene, 0, 5);
        cluster_pass(scene.cluster, 100 * CLUSTER_MS);
        site_status(&scene.cluster->sites[scene.leader], &theirs);
    }
    cr_assert_gt(theirs.raft.first, before.raft.commit + 1, "the log is not deleted");
    cr_assert_lt(theirs.raft.last, before.raft.last);

    away->holds_finish = true;
    cluster_heal(scene.cluster);
    cr_assert(cluster_run(scene.cluster, 20 * CLUSTER_S, is_finishing, &scene));
    raft_id sender = scene.cluster->sites[scene.leader].id;
    node_on_peer_down(away->node, sender, PEER_CLASS_RAFT, true);
    away->holds_finish = false;
    cluster_cut(scene.cluster, scene.away, scene.leader);
    cluster_cut(scene.cluster, scene.away, scene.other);
    cluster_pass(scene.cluster, 2 * CLUSTER_S);
    struct node_group_status after;
    site_status(away, &after);
    cr_assert_eq(after.raft.last, before.raft.last);
    cr_assert_not(after.raft.is_installing);
    cluster_heal(scene.cluster);
    cr_assert(cluster_run(scene.cluster, 200 * CLUSTER_MS, is_level, &scene), "it is not woken");
    cr_assert_eq(metrics_of(&scene, scene.away)->snapshots_installed_count, 1);
    cluster_destroy(scene.cluster);
}

Test(node_snapshot, a_cut_that_fails_is_made_again)
{
    struct scene scene = isolate_and_compact();
    scene.cluster->sites[scene.leader].snapshot_err = TL_ERR_CANCELED;
    cluster_heal(scene.cluster);
    assert_level(&scene);
    cr_assert_geq(metrics_of(&scene, scene.leader)->snapshots_failed_count, 1);
    cr_assert_eq(scene.cluster->sites[scene.leader].failures_count, 0);
    cluster_destroy(scene.cluster);
}

Test(node_snapshot, the_more_attempts_fail_the_longer_until_the_next)
{
    struct scene scene = isolate_and_compact();
    struct site *leader = &scene.cluster->sites[scene.leader];
    cluster_heal(scene.cluster);
    for (uint32_t i = 0; i < 120; i++) {
        leader->snapshot_err = TL_ERR_IO;
        cluster_pass(scene.cluster, CLUSTER_S / 2);
    }
    cr_assert_geq(leader->cuts_count, 4);
    cr_assert_leq(leader->cuts_count, 8);
    leader->snapshot_err = TL_OK;
    assert_level(&scene);
    cluster_destroy(scene.cluster);
}

static void restart_with_free_bytes_min(struct site *site, uint64_t free_bytes_min)
{
    site_kill(site);
    site->options.free_bytes_min = free_bytes_min;
    site_start(site);
}

#define MORE_THAN_ANY_DISK (1ull << 60)

Test(node_snapshot, what_a_receiver_has_no_space_for_is_offered_again_and_not_cut_again)
{
    struct scene scene = isolate_and_compact();
    struct site *leader = &scene.cluster->sites[scene.leader];
    struct site *away = &scene.cluster->sites[scene.away];
    uint64_t free_bytes_min = away->options.free_bytes_min;
    restart_with_free_bytes_min(away, MORE_THAN_ANY_DISK);
    cluster_heal(scene.cluster);
    cluster_pass(scene.cluster, 10 * CLUSTER_S);
    uint32_t cuts_count = leader->cuts_count;
    cr_assert_geq(cuts_count, 1);
    cr_assert_not_null(strstr(away->warning, "not enough free space"));
    cluster_pass(scene.cluster, 30 * CLUSTER_S);
    cr_assert_eq(metrics_of(&scene, scene.leader)->snapshots_failed_count, 0);
    restart_with_free_bytes_min(away, free_bytes_min);
    assert_level(&scene);
    cr_assert_eq(leader->cuts_count, cuts_count);
    cluster_destroy(scene.cluster);
}

Test(node_snapshot, a_receiver_that_was_busy_for_long_gets_the_next_offer_soon)
{
    struct scene scene = isolate_and_compact();
    struct site *away = &scene.cluster->sites[scene.away];
    away->free_bytes = 1;
    cluster_heal(scene.cluster);
    cluster_pass(scene.cluster, 10 * CLUSTER_S);
    cr_assert_eq(metrics_of(&scene, scene.away)->snapshots_installed_count, 0);
    away->free_bytes = 0;
    cluster_pass(scene.cluster, 300 * CLUSTER_MS);
    cr_assert_geq(metrics_of(&scene, scene.away)->snapshots_installed_count, 1);
    cr_assert_eq(metrics_of(&scene, scene.leader)->snapshot_resumes_count, 0);
    cluster_destroy(scene.cluster);
}

Test(node_snapshot, a_sender_without_free_space_sends_from_its_table)
{
    struct scene scene = isolate_and_compact();
    scene.cluster->sites[scene.leader].free_bytes = 1;
    scene.cluster->sites[scene.other].free_bytes = 1;
    cluster_heal(scene.cluster);
    assert_level(&scene);
    cr_assert_geq(metrics_of(&scene, scene.away)->snapshots_installed_count, 1);
    cluster_destroy(scene.cluster);
}

Test(node_snapshot, a_receiver_that_is_gone_does_not_keep_another_one_waiting)
{
    struct scene scene = {.cluster = small_cluster(5)};
    scene.leader = cluster_form(scene.cluster);
    const uint32_t places[] = {(scene.leader + 1) % 5, (scene.leader + 2) % 5};
    put_rows(&scene, 0, 5);
    cluster_pass(scene.cluster, 200 * CLUSTER_MS);
    for (uint32_t i = 0; i < 2; i++) cluster_isolate(scene.cluster, places[i]);
    write_until_compacted(&scene, last_of(&scene.cluster->sites[places[0]]));
    cluster_heal(scene.cluster);
    scene.away = places[0];
    bool is_first = cluster_run(scene.cluster, 200 * CLUSTER_MS, is_half_way, &scene);
    scene.away = places[is_first ? 1 : 0];
    cr_assert_eq(received_bytes(&scene), UINT64_MAX, "one at a time");
    cluster_isolate(scene.cluster, places[is_first ? 0 : 1]);
    cr_assert(cluster_run(scene.cluster, 10 * CLUSTER_S, is_level, &scene));
    scene.away = places[is_first ? 0 : 1];
    cluster_heal(scene.cluster);
    assert_level(&scene);
    cluster_destroy(scene.cluster);
}

Test(node_snapshot, a_table_that_fails_the_check_of_a_cut_is_reported_as_damaged)
{
    struct scene scene = isolate_and_compact();
    scene.cluster->sites[scene.leader].snapshot_err = TL_ERR_CORRUPT;
    cluster_heal(scene.cluster);
    cluster_pass(scene.cluster, 2 * CLUSTER_S);
    cr_assert_eq(scene.cluster->sites[scene.leader].failures_count, 0);
    cr_assert_geq(metrics_of(&scene, scene.leader)->tables_damaged_count, 1);
    cluster_destroy(scene.cluster);
}

Test(node_snapshot, the_replaced_directory_goes_and_the_new_one_is_the_only_one)
{
    struct scene scene = isolate_and_compact();
    cluster_heal(scene.cluster);
    assert_level(&scene);
    cluster_pass(scene.cluster, 500 * CLUSTER_MS);
    struct site *away = &scene.cluster->sites[scene.away];
    struct data_dir *dir = NULL;
    site_kill(away);
    struct tl_fault fault;
    cr_assert_eq(data_dir_open(away->dir, away->address, true, &dir, &fault), TL_OK);
    struct data_dir_table tables[8];
    uint32_t count = 0;
    cr_assert_eq(data_dir_tables(dir, tables, TL_COUNT_OF(tables), &count, &fault), TL_OK);
    cr_assert_eq(count, 2, "one of each group");
    data_dir_close(dir);
    cluster_destroy(scene.cluster);
}

/* ---- the rule for long jobs ---- */

#define LITTLE_SPACE (4u << 20)

/* Makes each chunk of a cut, and each other snapshot job, take this time. */
static void slow_down(struct site *site, uint64_t step_ns)
{
    site->cut_chunk_ns = site->snapshot_job_ns = step_ns;
}

/* Returns why the node has last aborted a job of this kind, or "". */
static const char *why_aborted(const struct site *site, enum node_job_kind kind)
{
    struct node_status status;
    node_get_status(site->node, &status);
    return status.aborted_jobs[kind].reason != NULL ? status.aborted_jobs[kind].reason : "";
}

static void leave_little_space(struct site *site)
{
    site->node->options.free_bytes_min = LITTLE_SPACE / 16;
    site->free_bytes = LITTLE_SPACE;
    cluster_pass(site->cluster, 2 * CLUSTER_S);
}

static uint64_t files_bytes(const struct site *site)
{
    return table_file_bytes(node_find_group(site->node, NODE_DATA_GROUP)->storage.table) +
           log_store_file_bytes(site->node->store.log);
}

/* Overwrites a row until the leader aborts a job for its space. Returns the growth of its files. */
static uint64_t write_until_aborted(struct scene *scene, enum node_job_kind kind)
{
    struct site *leader = &scene->cluster->sites[scene->leader];
    uint64_t before = files_bytes(leader), free_bytes = leader->free_bytes;
    leader->node->snapshots.aborted[kind].reason = NULL;
    for (uint32_t i = 0; i < 400 && why_aborted(leader, kind)[0] == '\0'; i++) {
        flush_once(scene);
        cr_assert_lt(files_bytes(leader) - before, LITTLE_SPACE / 3);
        leader->free_bytes = free_bytes - (files_bytes(leader) - before);
    }
    cr_assert_not_null(strstr(why_aborted(leader, kind), "a quarter of the free space"));
    return files_bytes(leader) - before;
}

static uint64_t begin_backup(struct site *site)
{
    uint64_t id;
    cr_assert_eq(node_backup_begin(site->node, NODE_DATA_GROUP, &id), TL_OK);
    cluster_pass(site->cluster, 200 * CLUSTER_MS);
    return id;
}

Test(node_snapshot, a_slow_snapshot_under_writes_is_cut_once_and_keeps_its_log)
{
    struct scene scene = isolate_and_compact();
    struct site *leader = &scene.cluster->sites[scene.leader];
    slow_down(leader, 2 * CLUSTER_S);
    uint64_t began_ns = scene.cluster->now_ns;
    cluster_heal(scene.cluster);
    for (uint32_t i = 0; i < 100 && !is_level(&scene); i++) {
        put_rows(&scene, 0, 5);
        cluster_pass(scene.cluster, 10 * CLUSTER_S);
    }
    cr_assert(is_level(&scene));
    cr_assert_gt(scene.cluster->now_ns - began_ns, 3 * JOB_STALLED_NS);
    cr_assert_eq(leader->cuts_count, 1);
    cluster_destroy(scene.cluster);
}

Test(node_snapshot, a_slow_cut_survives_a_change_of_the_leader)
{
    struct scene scene = isolate_and_compact();
    struct site *old = &scene.cluster->sites[scene.leader];
    old->holds_snapshots = scene.cluster->sites[scene.other].holds_snapshots = true;
    cluster_heal(scene.cluster);
    cluster_pass(scene.cluster, 2 * SNAPSHOT_SLOW_CUT_NS);
    old->is_raft_mute = true;
    cr_assert(cluster_run(scene.cluster, 10 * CLUSTER_S, is_deposed, &scene));
    cluster_pass(scene.cluster, CLUSTER_S);
    old->is_raft_mute = old->holds_snapshots = false;
    scene.leader = cluster_await_leader(scene.cluster);
    assert_level(&scene);
    cr_assert_eq(node_get_metrics(old->node)->snapshots_failed_count, 0);
    cluster_destroy(scene.cluster);
}

Test(node_snapshot, a_replica_that_waits_for_a_slow_cut_is_not_reported_as_lagging)
{
    struct scene scene = isolate_and_compact();
    struct site *leader = &scene.cluster->sites[scene.leader];
    slow_down(leader, CLUSTER_S);
    node_find_peer(leader->node, scene.cluster->sites[scene.away].id)
        ->snapshots[NODE_DATA_GROUP]
        .failures_count = 1;
    cluster_heal(scene.cluster);
    for (uint32_t i = 0; i < 2; i++) {
        leader->holds_snapshots = i == 1;
        cluster_pass(scene.cluster, 10 * CLUSTER_S);
        struct report_group report;
        node_group_report(node_find_group(leader->node, NODE_DATA_GROUP), &report);
        cr_assert_eq(report.lagging != 0, leader->holds_snapshots);
    }
    cluster_destroy(scene.cluster);
}

Test(node_snapshot, a_transfer_without_progress_ends_and_releases_the_log)
{
    struct scene scene = isolate_and_compact();
    struct site *leader = &scene.cluster->sites[scene.leader];
    (void)stall(&scene);
    cluster_pass(scene.cluster, JOB_STALLED_NS);
    cr_assert_str_eq(why_aborted(leader, NODE_JOB_SNAPSHOT), "no progress for 60 s");
    cr_assert_eq(node_find_group(leader->node, NODE_DATA_GROUP)->snapshot.keep_from, 0);
    cluster_destroy(scene.cluster);
}

Test(node_snapshot, the_log_is_kept_while_a_receiver_catches_up_and_no_longer)
{
    struct scene scene = isolate_and_compact();
    struct site *leader = &scene.cluster->sites[scene.leader];
    const struct node_group *group = node_find_group(leader->node, NODE_DATA_GROUP);
    (void)stall(&scene);
    put_rows(&scene, 0, 100);
    cluster_pass(scene.cluster, CLUSTER_S);
    leader->holds_reads = true;
    cluster_heal(scene.cluster);
    cluster_pass(scene.cluster, JOB_STALLED_NS / 2);
    cr_assert_eq(metrics_of(&scene, scene.away)->snapshots_installed_count, 1);
    cr_assert_gt(group->snapshot.keep_from, 0);
    cluster_pass(scene.cluster, JOB_STALLED_NS);
    cr_assert_str_eq(why_aborted(leader, NODE_JOB_CATCH_UP), "no progress for 60 s");
    cr_assert_eq(group->snapshot.keep_from, 0);
    cluster_destroy(scene.cluster);
}

Test(node_snapshot, a_copy_whose_thread_hangs_releases_the_log)
{
    struct scene scene = isolate_and_compact();
    struct site *leader = &scene.cluster->sites[scene.leader];
    leader->holds_snapshots = true;
    cr_assert_eq(node_defrag(leader->node, NODE_DATA_GROUP), TL_OK);
    cluster_pass(scene.cluster, 2 * JOB_STALLED_NS);
    cr_assert(leader->node->snapshots.defrag.is_running, "waiting in the queue is no stall");
    leader->snapshots[0]->is_running = true;
    cluster_pass(scene.cluster, JOB_STALLED_NS + CLUSTER_S);
    cr_assert_str_eq(leader->node->snapshots.defrag.error, "no progress for 60 s");
    cr_assert_not(node_group_holds_log(node_find_group(leader->node, NODE_DATA_GROUP)));
    leader->holds_snapshots = false;
    cluster_pass(scene.cluster, CLUSTER_S);
    cr_assert_eq(node_defrag(leader->node, NODE_DATA_GROUP), TL_OK);
    cluster_destroy(scene.cluster);
}

Test(node_snapshot, a_repeated_job_does_not_get_another_quarter_of_the_free_space)
{
    struct scene scene = isolate_and_compact();
    struct site *leader = &scene.cluster->sites[scene.leader];
    leave_little_space(leader);
    for (uint32_t i = 0; i < 2; i++) {
        leader->holds_snapshots = true;
        uint64_t id = begin_backup(leader);
        uint64_t grown_bytes = write_until_aborted(&scene, NODE_JOB_BACKUP);
        cr_assert_eq(grown_bytes > LITTLE_SPACE / 8, i == 0);
        cr_assert_eq(node_backup_renew(leader->node, id), TL_ERR_NO_SPACE);
        leader->holds_snapshots = false;
        for (uint32_t k = 0; k < 3; k++) flush_once(&scene);
    }
    cluster_destroy(scene.cluster);
}

Test(node_snapshot, a_job_is_not_blamed_for_the_pages_of_a_sweep_that_ends)
{
    struct scene scene = isolate_and_compact();
    struct site *leader = &scene.cluster->sites[scene.leader];
    struct node_group *group = node_find_group(leader->node, NODE_DATA_GROUP);

    /* The first backup leaves as many free pages in the file as a job may pin. */
    leave_little_space(leader);
    leader->holds_snapshots = true;
    (void)begin_backup(leader);
    uint64_t free_pages_bytes = write_until_aborted(&scene, NODE_JOB_BACKUP);
    leader->holds_snapshots = false;
    for (uint32_t i = 0; i < 3; i++) flush_once(&scene);

    /* They count as those of a sweep, which the next flush ends. */
    leader->holds_snapshots = true;
    (void)begin_backup(leader);
    group->flush.kept_bytes = free_pages_bytes;
    cluster_pass(scene.cluster, 200 * CLUSTER_MS);
    cr_assert_gt(write_until_aborted(&scene, NODE_JOB_BACKUP), LITTLE_SPACE / 8);
    cr_assert_eq(group->flush.kept_bytes, 0);
    leader->holds_snapshots = false;
    cluster_destroy(scene.cluster);
}

Test(node_snapshot, a_job_that_begins_just_after_the_disk_has_filled_gets_a_low_limit)
{
    struct scene scene = formed();
    struct site *leader = &scene.cluster->sites[scene.leader];
    put_rows(&scene, 0, ROWS_COUNT);
    cluster_pass(scene.cluster, CLUSTER_S);
    leader->node->options.free_bytes_min = LITTLE_SPACE / 16;
    leader->node->store.space_read_ns = 0;
    cr_assert_gt(node_space_now(leader->node)->free_bytes, 2 * LITTLE_SPACE);

    leader->free_bytes = LITTLE_SPACE;
    leader->holds_snapshots = true;
    (void)begin_backup(leader);
    (void)write_until_aborted(&scene, NODE_JOB_BACKUP);
    leader->holds_snapshots = false;
    cluster_destroy(scene.cluster);
}

Test(node_snapshot, a_backup_is_aborted_for_space_before_a_snapshot)
{
    struct scene scene = isolate_and_compact();
    struct site *leader = &scene.cluster->sites[scene.leader];
    leave_little_space(leader);
    leader->holds_snapshots = true;
    (void)begin_backup(leader);
    cluster_heal(scene.cluster);
    cluster_pass(scene.cluster, 3 * CLUSTER_S);
    (void)write_until_aborted(&scene, NODE_JOB_BACKUP);
    cr_assert_str_eq(why_aborted(leader, NODE_JOB_SNAPSHOT), "");
    (void)write_until_aborted(&scene, NODE_JOB_SNAPSHOT);
    leader->holds_snapshots = false;
    assert_level(&scene);
    cluster_destroy(scene.cluster);
}

Test(node_snapshot, a_snapshot_overtakes_the_cut_of_a_backup)
{
    struct scene scene = isolate_and_compact();
    struct site *leader = &scene.cluster->sites[scene.leader];
    leader->holds_snapshots = true;
    (void)begin_backup(leader);
    struct node_backup *backup = leader->node->snapshots.backups;
    backup->job.chunk_limit = 1024;
    cluster_heal(scene.cluster);
    cluster_pass(scene.cluster, CLUSTER_S);

    leader->cut_chunk_ns = CLUSTER_S; /* one chunk in each slice */
    leader->holds_snapshots = false;
    while (leader->node->snapshots.sendings[0].state == SENDING_CUTTING)
        (void)cluster_step(scene.cluster);
    cr_assert_eq(backup->state, BACKUP_CUTTING);
    assert_level(&scene);
    cluster_pass(scene.cluster, CLUSTER_S);
    cr_assert_eq(backup->state, BACKUP_READY);
    cluster_destroy(scene.cluster);
}

Test(node_snapshot, a_backup_gives_up_its_temporary_file_before_writes_are_refused)
{
    struct scene scene = isolate_and_compact();
    struct site *other = &scene.cluster->sites[scene.other];
    leave_little_space(other);
    uint64_t id = begin_backup(other);
    other->free_bytes = other->node->options.free_bytes_min - 1;
    cluster_pass(scene.cluster, 2 * CLUSTER_S);
    cr_assert_eq(node_backup_renew(other->node, id), TL_ERR_NO_SPACE);
    cluster_destroy(scene.cluster);
}

Test(node_snapshot, backups_that_are_only_renewed_give_way_to_another)
{
    struct scene scene = formed();
    struct site *leader = &scene.cluster->sites[scene.leader];
    uint64_t ids[] = {begin_backup(leader), begin_backup(leader)}, id;
    for (uint64_t at_ns = 0; at_ns <= NODE_BACKUP_UNREAD_NS; at_ns += 30 * CLUSTER_S) {
        for (uint32_t i = 0; i < 2; i++)
            cr_assert_eq(node_backup_renew(leader->node, ids[i]), TL_OK);
        cr_assert_eq(node_backup_begin(leader->node, NODE_DATA_GROUP, &id), TL_ERR_FULL);
        cluster_pass(scene.cluster, 30 * CLUSTER_S);
    }
    cr_assert_eq(node_backup_renew(leader->node, ids[0]), TL_ERR_TIMEOUT);
    (void)begin_backup(leader);
    cluster_destroy(scene.cluster);
}

Test(node_snapshot, pinned_pages_do_not_fill_the_map)
{
    struct scene scene = isolate_and_compact();
    struct site *other = &scene.cluster->sites[scene.other];
    other->holds_snapshots = true;
    (void)begin_backup(other);
    other->node->options.table_map_bytes = 2 * files_bytes(other);
    other->node->options.map_headroom_bytes = 0;
    for (uint32_t i = 0; i < 400 && why_aborted(other, NODE_JOB_BACKUP)[0] == '\0'; i++)
        flush_once(&scene);
    cr_assert_not_null(strstr(why_aborted(other, NODE_JOB_BACKUP), "the table's map"));
    cluster_destroy(scene.cluster);
}

Test(node_snapshot, an_aborted_scrub_is_repeated_ever_later)
{
    struct scene scene = isolate_and_compact();
    struct site *leader = &scene.cluster->sites[scene.leader];
    struct node_scrub *scrub = &leader->node->scrub;
    uint64_t number;
    uint32_t count = 0;
    slow_down(leader, 100 * CLUSTER_MS);
    scrub->job.slice_bytes =
        table_data_bytes(node_find_group(leader->node, NODE_DATA_GROUP)->storage.table) / 16;
    cr_assert_eq(node_scrub(leader->node, &number), TL_OK);
    for (uint32_t i = 0; i < 4000; i++) {
        cluster_pass(scene.cluster, 50 * CLUSTER_MS);
        if (scrub->job.check == NULL || scrub->group == 0 || scrub->job.whole.verdict != NULL)
            continue;
        scrub->job.whole.verdict = "a test says so";
        count++;
    }
    cr_assert(count >= 3 && count <= 8, "%u attempts", count);
    cluster_destroy(scene.cluster);
}

Test(node_snapshot, a_repair_counts_as_advancing_while_its_cut_does)
{
    struct scene scene = isolate_and_compact();
    struct site *other = &scene.cluster->sites[scene.other];
    struct site *leader = &scene.cluster->sites[scene.leader];
    slow_down(leader, 2 * CLUSTER_S);
    const struct tl_fault fault = {.reason = "a test says so"};
    node_report_read_error(other->node, NODE_DATA_GROUP, TL_ERR_CORRUPT, &fault);
    const struct node_peer *peer = node_find_peer(leader->node, other->id);
    cluster_pass(scene.cluster, 20 * CLUSTER_S);
    cr_assert(peer->reported.is_copying);
    leader->holds_snapshots = true;
    cluster_pass(scene.cluster, 2 * JOB_STALLED_NS);
    cr_assert_not(peer->reported.is_copying);
    cluster_destroy(scene.cluster);
}

Test(node_snapshot, a_defrag_reserves_its_space_and_gives_way_to_a_snapshot)
{
    struct scene scene = isolate_and_compact();
    struct site *away = &scene.cluster->sites[scene.away];
    const struct node_group *group = node_find_group(away->node, NODE_DATA_GROUP);
    away->free_bytes =
        2 * away->node->options.free_bytes_min + table_data_bytes(group->storage.table) + 1;
    away->holds_snapshots = true;
    cr_assert(node_snapshot_has_spool_space(group));
    cr_assert_eq(node_defrag(away->node, NODE_DATA_GROUP), TL_OK);
    cr_expect_not(node_snapshot_has_spool_space(group));

    cluster_heal(scene.cluster);
    cluster_pass(scene.cluster, 5 * CLUSTER_S);
    cr_assert_not(away->node->snapshots.defrag.is_running);
    away->holds_snapshots = false;
    assert_level(&scene);
    cluster_destroy(scene.cluster);
}

Test(node_snapshot, a_backup_gives_up_its_temporary_file_for_that_of_a_snapshot)
{
    struct scene scene = isolate_and_compact();
    struct site *leader = &scene.cluster->sites[scene.leader];
    leave_little_space(leader);
    uint64_t id = begin_backup(leader);
    leader->holds_snapshots = true;
    cluster_heal(scene.cluster);
    cluster_pass(scene.cluster, 3 * CLUSTER_S);
    leader->node->snapshots.sendings[0].job.is_spooled = true;
    leader->free_bytes = 3 * leader->node->options.free_bytes_min - 1;
    cluster_pass(scene.cluster, 2 * CLUSTER_S);
    cr_assert_eq(node_backup_renew(leader->node, id), TL_ERR_NO_SPACE);
    cluster_destroy(scene.cluster);
}

Test(node_snapshot, a_rival_does_not_replace_a_transfer_that_waits_for_the_receiver)
{
    struct scene scene = isolate_and_compact();
    struct site *old = &scene.cluster->sites[scene.leader];
    cluster_heal(scene.cluster);
    cr_assert(cluster_run(scene.cluster, 10 * CLUSTER_S, is_half_way, &scene));
    scene.cluster->sites[scene.away].holds_snapshots = true;
    flush_once(&scene);
    old->is_raft_mute = true;
    cluster_pass(scene.cluster, 15 * CLUSTER_S);
    cr_assert_gt(scene.cluster->sites[scene.other].cuts_count, 0);
    cr_assert_eq(metrics_of(&scene, scene.away)->snapshots_failed_count, 0);
    cluster_destroy(scene.cluster);
}

Test(node_snapshot, a_backup_waits_for_a_replica_that_lags)
{
    struct scene scene = isolate_and_compact();
    struct site *other = &scene.cluster->sites[scene.other];
    other->holds_flush = true;
    other->node->options.memtable_rows_max = 1;
    for (uint32_t i = 0; i < NODE_FROZEN_MAX + 3; i++) flush_once(&scene);
    cr_assert(node_group_is_stalled(node_find_group(other->node, NODE_DATA_GROUP)));
    uint64_t id = begin_backup(other);
    cluster_pass(scene.cluster, 20 * CLUSTER_S);
    cr_assert_eq(other->node->snapshots.backups[0].state, BACKUP_READING);
    other->holds_flush = false;
    cluster_pass(scene.cluster, 5 * CLUSTER_S);
    cr_assert_eq(other->node->snapshots.backups[0].state, BACKUP_READY);
    cr_assert_eq(node_backup_end(other->node, id), TL_OK);
    cluster_destroy(scene.cluster);
}

/* ---- snapshots from followers ---- */

static uint64_t count_delegated(const struct scene *scene)
{
    uint64_t count = 0;
    for (uint32_t i = 0; i < CLUSTER_NODES; i++)
        count += metrics_of(scene, i)->snapshots_delegated_count;
    return count;
}

/* Lets two learners join while the leader's snapshot thread is stalled, so that the leader cannot
 * start a second transfer. */
static struct scene join_two_at_a_busy_leader(bool holds_followers)
{
    struct scene scene = {.cluster = small_cluster(CLUSTER_NODES)};
    struct site *sites = scene.cluster->sites;
    scene.leader = cluster_form(scene.cluster);
    write_until_compacted(&scene, 1);
    for (uint32_t i = 0; i < CLUSTER_NODES; i++) {
        sites[i].holds_snapshots = holds_followers || i == scene.leader;
    }
    for (uint32_t i = CLUSTER_NODES; i < CLUSTER_SITES; i++) {
        site_join(&sites[i], &sites[scene.leader]);
        site_start(&sites[i]);
    }
    cluster_pass(scene.cluster, 5 * CLUSTER_S);
    return scene;
}

static void release_leader_and_assert_level(struct scene *scene)
{
    scene->cluster->sites[scene->leader].holds_snapshots = false;
    for (scene->away = CLUSTER_NODES; scene->away < CLUSTER_SITES; scene->away++)
        assert_level(scene);
    cluster_destroy(scene->cluster);
}

Test(node_snapshot, a_follower_sends_while_the_leader_is_busy)
{
    struct scene scene = join_two_at_a_busy_leader(false);
    cr_assert_eq(count_delegated(&scene), 1);
    cr_assert_eq(metrics_of(&scene, scene.leader)->snapshot_bytes_sent_count, 0);
    release_leader_and_assert_level(&scene);
}

Test(node_snapshot, a_slow_delegated_cut_excuses_the_learner_and_survives_a_pause)
{
    struct scene scene = join_two_at_a_busy_leader(true);
    struct site *source = scene.cluster->sites;
    const struct node_group *group = node_find_group(source[scene.leader].node, NODE_DATA_GROUP);
    while (source->id != group->snapshot.delegation.source) source++;
    cluster_pass(scene.cluster, 20 * CLUSTER_S);
    struct report_group report;
    node_group_report(group, &report);
    cr_expect_eq(__builtin_popcount(report.lagging), 1, "only the leader's own receiver");

    cluster_isolate(scene.cluster, (uint32_t)(source - scene.cluster->sites));
    cluster_pass(scene.cluster, 4 * CLUSTER_S);
    cluster_heal(scene.cluster);
    cluster_pass(scene.cluster, 15 * CLUSTER_S);
    cr_assert_eq(group->snapshot.delegation.source, source->id);
    cr_assert_eq(node_get_metrics(source->node)->snapshots_failed_count, 0);
    cluster_destroy(scene.cluster);
}

Test(node_snapshot, the_leader_sends_if_the_follower_stops_confirming)
{
    struct scene scene = join_two_at_a_busy_leader(true);
    struct site *sites = scene.cluster->sites;
    const struct node_group *group = node_find_group(sites[scene.leader].node, NODE_DATA_GROUP);
    cr_assert_neq(group->snapshot.delegation.peer, RAFT_ID_NONE);
    for (uint32_t i = 0; i < CLUSTER_NODES; i++) {
        if (sites[i].id == group->snapshot.delegation.source) cluster_isolate(scene.cluster, i);
    }
    release_leader_and_assert_level(&scene);
}
