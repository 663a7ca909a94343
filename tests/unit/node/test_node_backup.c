/* Tests of the tablet snapshots that a backup takes at a cluster-wide checkpoint. */

#include <stdio.h>

#include "node_cluster.h"
#include "src/node/replica/replica.h"
#include "tests/lib/unit.h"
#include "trilith/wire/attempt.h"
#include "trilith/wire/snapshot_chunk.h"

#define TABLET tablet_of_key(bytes_of("{a}"))

static struct cluster *cluster;
static struct site *site;

static void form(void)
{
    cluster = cluster_create(1);
    site = &cluster->sites[0];
    site->options.shards_count = 1;
    cluster_form(cluster);
}

static void destroy(void)
{
    cluster_destroy(cluster);
}

TestSuite(node_backup_checkpoint, .timeout = 600, .init = form, .fini = destroy);

static struct checkpoint checkpoint; /* the result of the last checkpoint */

static void on_done(struct node_write *write, enum tl_err err, const struct kv_result *result)
{
    cr_assert_eq(err, TL_OK, "%s", tl_err_text(err));
    if (write->group == 0) cr_assert(checkpoint_decode(result->results, &checkpoint));
    TL_CONTAINER_OF(write, struct write_op, write)->calls_count++;
}

static struct write_op make_write_op(void)
{
    return (struct write_op){
        .write = {.deadline_ns = cluster->now_ns + 5 * CLUSTER_S, .on_done = on_done}};
}

/* Starts a put, and returns whether it completes within 100 ms. */
static bool put(struct write_op *write_op, const char *key)
{
    *write_op = make_write_op();
    write_op->write.group = TABLET;
    write_op->write.entry = write_op_entry(key, "v", false, 0, 0);
    cr_assert_eq(node_write(site->node, &write_op->write), TL_OK);
    return cluster_run(cluster, 100 * CLUSTER_MS, write_op_is_done, write_op);
}

static uint64_t register_tablet(raft_group tablet, uint64_t checkpoint_id)
{
    uint64_t id;
    cr_assert_eq(node_backup_register(site->node, tablet, checkpoint_id, &id), TL_OK);
    return id;
}

/* Takes the checkpoint for a backup, and returns the test tablet's log index at the checkpoint. */
static raft_index create_checkpoint(uint64_t id)
{
    uint64_t checkpoint_id;
    struct write_op write_op = make_write_op();
    cr_assert_eq(node_backup_claim_checkpoint(site->node, id, &checkpoint_id), TL_OK);
    cr_assert_eq(node_checkpoint(site->node, &write_op.write, checkpoint_id), TL_OK);
    cr_assert(cluster_run(cluster, 5 * CLUSTER_S, write_op_is_done, &write_op));
    return checkpoint.indexes[TABLET - 1];
}

struct first_chunk {
    struct node_chunk_read read;
    bool is_done;
    enum tl_err err;
    struct snapshot_info info;
};

static void on_chunk(struct node_chunk_read *read, enum tl_err err, struct bytes chunk)
{
    struct first_chunk *first = TL_CONTAINER_OF(read, struct first_chunk, read);
    first->is_done = true;
    first->err = err;
    if (err == TL_OK) cr_assert_eq(snapshot_info_decode(chunk, &first->info), TL_OK);
}

static bool has_chunk(void *context)
{
    return ((const struct first_chunk *)context)->is_done;
}

static enum tl_err read_state(uint64_t id, struct group_state *out_state)
{
    struct first_chunk first = {
        .read = {.id = id, .deadline_ns = cluster->now_ns + CLUSTER_S, .on_done = on_chunk}};
    cr_assert_eq(node_chunk_read(site->node, &first.read), TL_OK);
    cr_assert(cluster_run(cluster, 5 * CLUSTER_S, has_chunk, &first));
    *out_state = first.info.state;
    return first.err;
}

/* Each backup must contain the data as of its checkpoint, even if later writes are flushed before
 * the data is copied. While NODE_FROZEN_MAX memtables wait, only a second checkpoint blocks
 * writes. */
Test(node_backup_checkpoint, a_snapshot_has_the_state_at_the_release_despite_slow_flushes)
{
    struct write_op write_op;
    site->holds_flush = site->holds_snapshots = true;
    for (uint32_t i = 0; i < NODE_FROZEN_MAX; i++) {
        cr_assert(put(&write_op, "{a}1"));
        struct node_group *group = node_find_group(site->node, TABLET);
        node_group_want_flush(group, group->state.group.index);
        cluster_pass(cluster, 100 * CLUSTER_MS);
    }

    const uint64_t ids[] = {register_tablet(TABLET, 7), register_tablet(TABLET, 8)};
    raft_index indexes[2] = {create_checkpoint(ids[0])};
    cr_assert(put(&write_op, "{a}2"));
    indexes[1] = create_checkpoint(ids[1]);
    cr_assert_not(put(&write_op, "{a}3"));
    site->holds_flush = false;
    cr_assert(cluster_run(cluster, CLUSTER_S, write_op_is_done, &write_op));
    cluster_pass(cluster, 40 * CLUSTER_S);
    site->holds_snapshots = false;
    for (uint32_t i = 0; i < 2; i++) {
        struct group_state state;
        cr_assert_eq(read_state(ids[i], &state), TL_OK);
        cr_assert_eq(state.index, indexes[i]);
        cr_assert_eq(state.rows_count, i + 1);
    }
}

Test(node_backup_checkpoint, registrations_are_bounded_and_expire_together)
{
    uint64_t other;
    const uint64_t ids[] = {register_tablet(1, 7), register_tablet(2, 7), register_tablet(1, 8)};
    cr_assert_eq(node_backup_register(site->node, 3, 9, &other), TL_ERR_FULL);
    cluster_pass(cluster, NODE_BACKUP_IDLE_NS - CLUSTER_S);
    cr_assert_eq(node_backup_renew(site->node, ids[0]), TL_OK);
    cluster_pass(cluster, 2 * CLUSTER_S);
    cr_assert_eq(node_backup_renew(site->node, ids[1]), TL_OK);
    cr_assert_eq(node_backup_renew(site->node, ids[2]), TL_ERR_NOT_FOUND);
    (void)register_tablet(1, 9);
}

Test(node_backup_checkpoint, an_unread_checkpoint_does_not_give_way_to_a_plain_snapshot)
{
    uint64_t other, id = register_tablet(1, 7);
    for (uint64_t at_ns = 0; at_ns <= NODE_BACKUP_UNREAD_NS; at_ns += 50 * CLUSTER_S) {
        cluster_pass(cluster, 50 * CLUSTER_S);
        cr_assert_eq(node_backup_renew(site->node, id), TL_OK);
    }
    for (uint32_t i = 0; i <= NODE_BACKUPS_MAX; i++)
        cr_assert_eq(node_backup_begin(site->node, 0, &other),
                     i < NODE_BACKUPS_MAX ? TL_OK : TL_ERR_FULL);
    cr_assert_eq(node_backup_renew(site->node, id), TL_OK);
}

Test(node_backup_checkpoint, a_replica_that_lags_may_reach_the_checkpoint_late)
{
    cluster_destroy(cluster);
    cluster = cluster_create(3);
    for (uint32_t i = 0; i < 3; i++) cluster->sites[i].options.shards_count = 1;
    cluster_form(cluster);
    cluster_pass(cluster, 10 * CLUSTER_S);
    site = cluster->sites;
    if (node_find_group(site->node, TABLET)->leader.id == site->id) site++;

    struct write_op write_op;
    struct node_group *group = node_find_group(site->node, TABLET);
    site->holds_flush = true;
    for (uint32_t i = 0; i <= NODE_FROZEN_MAX; i++) {
        cr_assert(put(&write_op, "{a}1"));
        cluster_pass(cluster, 200 * CLUSTER_MS);
        node_group_want_flush(group, group->state.group.index);
    }
    group->flush.memtable_permille = 1;
    for (uint32_t i = 0; i < 2000 && !node_group_is_memtable_full(group); i++) {
        char key[16];
        snprintf(key, sizeof key, "{a}%u", i);
        (void)put(&write_op, key);
        cr_assert(cluster_run(cluster, 5 * CLUSTER_S, write_op_is_done, &write_op));
    }

    struct group_state state;
    uint64_t id = register_tablet(TABLET, 7);
    raft_index index = create_checkpoint(id);
    for (uint32_t i = 0; i < 10; i++) cr_assert_eq(read_state(id, &state), TL_ERR_BUSY);
    site->holds_flush = false;
    cr_assert_eq(read_state(id, &state), TL_OK);
    cr_assert_eq(state.index, index);
}

Test(node_backup_checkpoint, another_checkpoint_does_not_produce_the_snapshot)
{
    struct group_state state;
    uint64_t id = register_tablet(TABLET, 7);
    (void)create_checkpoint(register_tablet(TABLET, 8));
    cr_assert_eq(read_state(id, &state), TL_ERR_TIMEOUT);
}

static void on_no_space(struct node_write *write, enum tl_err err, const struct kv_result *result)
{
    (void)result;
    cr_assert_eq(err, TL_ERR_NO_SPACE, "%s", tl_err_text(err));
    TL_CONTAINER_OF(write, struct write_op, write)->calls_count++;
}

Test(node_backup_checkpoint, a_full_disk_is_not_reported_as_a_timeout)
{
    site->free_bytes = 1;
    cluster_pass(cluster, 2 * CLUSTER_S);
    const uint64_t ids[] = {7, CHECKPOINT_ANY};
    for (size_t i = 0; i < TL_COUNT_OF(ids); i++) {
        struct write_op write_op = make_write_op();
        write_op.write.on_done = on_no_space;
        cr_assert_eq(node_checkpoint(site->node, &write_op.write, ids[i]), TL_OK);
        cr_assert(cluster_run(cluster, 5 * CLUSTER_S, write_op_is_done, &write_op));
    }
}
