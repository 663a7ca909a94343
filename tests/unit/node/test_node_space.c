/* Tests of a leader with a full disk: refused writes, leadership transfers and error codes. */

#include <stdio.h>
#include <stdlib.h>

#include "node_cluster.h"
#include "tests/lib/unit.h"
#include "trilith/wire/txn.h"

#define MIB (1024ull * 1024)
#define AMPLE (1024 * MIB)
#define LITTLE (100 * MIB) /* an amount of free disk space below free_bytes_min */
#define RESERVE (20 * MIB) /* an amount of free disk space below even the emergency reserve */

static enum tl_err end_of(struct site *site, struct buf *entry)
{
    struct write_op write_op;
    cr_assert_eq(write_op_start(&write_op, site, entry, 5 * CLUSTER_S), TL_OK);
    cr_assert(cluster_run(site->cluster, 10 * CLUSTER_S, write_op_is_done, &write_op), "it hangs");
    return write_op.err;
}

static enum tl_err delete(struct site *site, const char *key)
{
    const struct command command = {
        .type = COMMAND_DELETE, .value_bytes_max = VALUE_BYTES_MAX, .key = bytes_of(key)};
    return end_of(site, command_encode(&command));
}

/* Runs a transaction that reads the key "a", and writes or deletes the key "b" in the given
 * branch. */
static enum tl_err transact(struct site *site, enum command_type type, enum txn_branch branch)
{
    struct txn *txn = txn_create(0, 3, 1);
    txn->ops_count[TXN_THEN] = 1;
    txn->ops[TXN_THEN][0] = (struct txn_op){.type = COMMAND_GET, .key = bytes_of("a")};
    struct txn_op *op = &txn->ops[branch][txn->ops_count[branch]++];
    *op = (struct txn_op){.type = type, .key = bytes_of("b")};
    if (type == COMMAND_PUT) op->value = bytes_of("1");
    struct buf *body = txn_encode(txn);
    cr_assert_not_null(body);
    txn_destroy(txn);
    const struct command command = {
        .type = COMMAND_TXN, .value_bytes_max = VALUE_BYTES_MAX, .value = buf_bytes(body)};
    struct buf *entry = command_encode(&command);
    buf_release(body);
    return end_of(site, entry);
}

static struct cluster *form_with(uint64_t free_bytes, uint32_t *out_leader)
{
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    for (uint32_t i = 0; i < CLUSTER_NODES; i++) cluster->sites[i].free_bytes = free_bytes;
    *out_leader = cluster_form(cluster);
    return cluster;
}

static struct site *next_of(struct cluster *cluster, uint32_t place, uint32_t count)
{
    return &cluster->sites[(place + count) % CLUSTER_NODES];
}

static void pass(struct cluster *cluster)
{
    cluster_pass(cluster, 2 * CLUSTER_S);
}

Test(node_space, a_leader_without_space_hands_over_and_no_write_is_refused)
{
    uint32_t leader;
    struct cluster *cluster = form_with(AMPLE, &leader);
    struct site *full = &cluster->sites[leader];
    full->free_bytes = LITTLE;
    /* Wait for the next check of free disk space, which runs once a second. */
    cluster_pass(cluster, 1100 * CLUSTER_MS);
    cr_assert_neq(cluster_await_leader(cluster), leader, "it leads on");
    for (uint32_t i = 0; i < CLUSTER_NODES; i++) {
        cr_assert_eq(site_put(&cluster->sites[i], "a", "1", NULL), TL_OK);
    }
    struct node_status status;
    node_get_status(cluster->sites[cluster_leader(cluster)].node, &status);
    uint32_t lacks_count = 0;
    for (uint32_t i = 0; i < status.members_count; i++) {
        bool is_full = status.member_free_bytes[i] <= LITTLE;
        cr_assert_eq(status.member_space_lack[i], is_full ? TL_ERR_NO_SPACE : TL_OK);
        lacks_count += is_full ? 1 : 0;
    }
    cr_assert_eq(lacks_count, 1);
    node_get_status(full->node, &status);
    cr_assert_eq(status.space_lack, TL_ERR_NO_SPACE);
    cluster_destroy(cluster);
}

Test(node_space, a_write_that_comes_in_that_moment_is_done_by_the_next_leader)
{
    uint32_t leader;
    struct cluster *cluster = form_with(AMPLE, &leader);
    struct site *full = &cluster->sites[leader];
    cluster_pass(cluster, 1100 * CLUSTER_MS);
    full->free_bytes = LITTLE;
    /* Time the write so that it coincides with the node's periodic check of free disk space. */
    cluster->now_ns += CLUSTER_S;
    cr_assert_eq(site_put(full, "a", "1", NULL), TL_OK);
    cr_assert_neq(cluster_await_leader(cluster), leader);
    cluster_destroy(cluster);
}

static struct handover transfer(struct site *site, const struct site *to)
{
    struct handover handover = site_hand_over(site, to);
    cr_assert_eq(handover.err, TL_OK, "%s", tl_err_text(handover.err));
    return handover;
}

static void expect_refused(const struct handover *handover, const char *code)
{
    cr_assert_not(handover->transfer.report.is_changed);
    cr_assert_not_null(handover->transfer.report.refusal_code, "it is not refused");
    cr_assert_str_eq(handover->transfer.report.refusal_code, code);
}

Test(node_space, a_transfer_to_a_node_without_space_is_refused)
{
    uint32_t leader;
    struct cluster *cluster = form_with(AMPLE, &leader);
    struct site *full = next_of(cluster, leader, 1);
    struct site *other = next_of(cluster, leader, 2);
    full->free_bytes = LITTLE;
    pass(cluster);
    struct handover handover = transfer(&cluster->sites[leader], full);
    expect_refused(&handover, "no_space");
    /* A leadership transfer to a node with a full disk is refused when requested through a
     * follower. */
    handover = transfer(other, full);
    expect_refused(&handover, "no_space");
    cr_assert_eq(cluster_await_leader(cluster), leader);
    /* If no successor is named, the leader must choose a node with free disk space. */
    handover = transfer(full, NULL);
    cr_assert(handover.transfer.report.is_changed);
    cr_assert_eq(handover.transfer.report.to, other->id);
    cluster_destroy(cluster);
}

Test(node_space, when_no_quorum_has_space_what_may_grow_is_refused_and_leadership_stays)
{
    uint32_t leader;
    struct cluster *cluster = form_with(AMPLE, &leader);
    struct site *site = &cluster->sites[leader];
    cr_assert_eq(site_put(site, "a", "1", NULL), TL_OK);
    cr_assert_eq(site_put(site, "b", "1", NULL), TL_OK);
    next_of(cluster, leader, 1)->free_bytes = LITTLE;
    pass(cluster);
    cr_assert_eq(site_put(site, "a", "2", NULL), TL_OK, "two of three have space");
    next_of(cluster, leader, 2)->free_bytes = LITTLE;
    pass(cluster);
    cr_assert_eq(site_put(site, "a", "3", NULL), TL_ERR_NO_SPACE, "one of three has space");
    cr_assert_eq(site_put(next_of(cluster, leader, 1), "a", "3", NULL), TL_ERR_NO_SPACE);
    site->free_bytes = LITTLE;
    pass(cluster);
    cr_assert_eq(site_put(site, "a", "3", NULL), TL_ERR_NO_SPACE);
    cr_assert_eq(transact(site, COMMAND_PUT, TXN_THEN), TL_ERR_NO_SPACE);
    cr_assert_eq(transact(site, COMMAND_PUT, TXN_ELSE), TL_ERR_NO_SPACE);
    cr_assert_eq(transact(site, COMMAND_DELETE, TXN_ELSE), TL_OK);
    cr_assert_eq(transact(site, COMMAND_DELETE, TXN_THEN), TL_OK);
    cr_assert_eq(delete(next_of(cluster, leader, 1), "a"), TL_OK);
    cr_assert_null(site_get(site, "a"));
    cr_assert_eq(cluster_await_leader(cluster), leader, "no other node has more space");
    for (uint32_t i = 0; i < CLUSTER_NODES; i++) cluster->sites[i].free_bytes = RESERVE;
    pass(cluster);
    cr_assert_eq(delete(site, "b"), TL_ERR_NO_SPACE, "below the last reserve");
    for (uint32_t i = 0; i < CLUSTER_NODES; i++) cluster->sites[i].free_bytes = AMPLE;
    pass(cluster);
    cr_assert_eq(site_put(site, "a", "4", NULL), TL_OK, "by itself");
    cr_assert_gt(node_get_metrics(site->node)->writes_without_space_count, 0);
    cluster_destroy(cluster);
}

Test(node_space, a_voter_that_is_gone_is_not_one_that_has_space)
{
    uint32_t leader;
    struct cluster *cluster = form_with(AMPLE, &leader);
    struct site *site = &cluster->sites[leader];
    next_of(cluster, leader, 1)->free_bytes = LITTLE;
    pass(cluster);
    cr_assert_eq(site_put(site, "a", "1", NULL), TL_OK);
    site_kill(next_of(cluster, leader, 2));
    pass(cluster);
    cr_assert_eq(site_put(site, "a", "2", NULL), TL_ERR_NO_SPACE);
    cr_assert_eq(delete(site, "a"), TL_OK);
    cluster_destroy(cluster);
}

Test(node_space, leadership_does_not_go_back_and_forth_near_the_limit)
{
    uint32_t leader;
    struct cluster *cluster = form_with(AMPLE, &leader);
    for (uint32_t i = 0; i < CLUSTER_NODES; i++) cluster->sites[i].free_bytes = 129 * MIB;
    pass(cluster);
    cluster->sites[leader].free_bytes = 127 * MIB;
    cluster_pass(cluster, 10 * CLUSTER_S);
    cr_assert_eq(cluster_await_leader(cluster), leader, "the others have hardly more");
    struct site *other = next_of(cluster, leader, 1);
    other->free_bytes = 161 * MIB;
    cluster_pass(cluster, 5 * CLUSTER_S);
    cr_assert_eq(cluster_await_leader(cluster), other->place);
    cluster_destroy(cluster);
}

/* Puts a value of 64 KiB under the key "k<number>". */
static void put_large(struct site *site, uint32_t number, enum tl_err *out_err)
{
    static char value[64 * 1024];
    char key[16];
    memset(value, 'v', sizeof value - 1);
    snprintf(key, sizeof key, "k%u", number);
    *out_err = site_put(site, key, value, NULL);
}

static uint32_t fill_table(struct site *site)
{
    for (uint32_t i = 0; i < 1000; i++) {
        enum tl_err err;
        put_large(site, i, &err);
        if (err != TL_OK) {
            cr_assert_eq(err, TL_ERR_MAP_FULL, "%s", tl_err_text(err));
            return i;
        }
    }
    cr_assert_fail("the table has no limit");
    return 0;
}

Test(node_space, a_table_at_its_limit_takes_deletions_and_opens_again)
{
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    for (uint32_t i = 0; i < CLUSTER_NODES; i++) {
        cluster->sites[i].options.table_map_bytes = 2 * MIB;
        /* Limit the change history, so that it does not use up the table's size limit. */
        cluster->sites[i].options.history_bytes = 1;
        cluster->sites[i].options.memtable_age_ns = 10 * CLUSTER_MS;
    }
    uint32_t leader = cluster_form(cluster);
    cr_assert_eq(site_put(&cluster->sites[leader], "small", "1", NULL), TL_OK);
    uint32_t count = fill_table(&cluster->sites[leader]);
    cr_assert_gt(count, 20);
    enum tl_err err;
    put_large(next_of(cluster, leader, 1), 0, &err);
    cr_assert_eq(err, TL_ERR_MAP_FULL, "also over the hop: %s", tl_err_text(err));
    for (uint32_t i = 0; i < CLUSTER_NODES; i++) site_kill(&cluster->sites[i]);
    for (uint32_t i = 0; i < CLUSTER_NODES; i++) site_start(&cluster->sites[i]);
    leader = cluster_await_leader(cluster);
    struct site *site = &cluster->sites[leader];
    pass(cluster);
    put_large(site, 0, &err);
    cr_assert_eq(err, TL_ERR_MAP_FULL);
    cr_assert_str_eq(site_get(site, "small"), "1");
    for (uint32_t i = 0; i < count; i++) {
        char key[16];
        snprintf(key, sizeof key, "k%u", i);
        cr_assert_eq(delete(site, key), TL_OK);
    }
    pass(cluster);
    put_large(site, 0, &err);
    cr_assert_eq(err, TL_OK, "there is space again");
    for (uint32_t i = 0; i < CLUSTER_NODES; i++) {
        cr_assert_eq(cluster->sites[i].failures_count, 0);
    }
    cluster_destroy(cluster);
}

Test(node_space, a_leader_with_a_smaller_map_hands_over)
{
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    for (uint32_t i = 0; i < CLUSTER_NODES; i++) {
        cluster->sites[i].options.memtable_age_ns = 10 * CLUSTER_MS;
    }
    uint32_t leader = cluster_form(cluster);
    struct site *small = &cluster->sites[leader];
    site_kill(small);
    small->options.table_map_bytes = MIB;
    site_start(small);
    pass(cluster);
    (void)transfer(small, small);
    cr_assert_eq(cluster_await_leader(cluster), leader);
    for (uint32_t i = 0; i < 40; i++) {
        enum tl_err err;
        put_large(small, i, &err);
        cr_assert_eq(err, TL_OK, "%s", tl_err_text(err));
        cluster_pass(cluster, 100 * CLUSTER_MS);
    }
    pass(cluster);
    cr_assert_neq(cluster_await_leader(cluster), leader);
    struct handover handover = transfer(next_of(cluster, leader, 1), small);
    expect_refused(&handover, "no_space");
    cluster_destroy(cluster);
}

Test(node_space, a_disk_that_is_full_on_purpose_is_full_until_it_is_not)
{
    uint32_t leader;
    struct cluster *cluster = form_with(AMPLE, &leader);
    struct node_status status;
    for (uint32_t i = 0; i < CLUSTER_NODES; i++) {
        node_set_disk_full(cluster->sites[i].node, true);
        node_get_status(cluster->sites[i].node, &status);
        cr_assert_eq(status.free_bytes, 0);
        cr_assert_eq(status.space_lack, TL_ERR_NO_SPACE);
    }
    pass(cluster);
    struct site *site = &cluster->sites[cluster_await_leader(cluster)];
    cr_assert_eq(site_put(site, "a", "1", NULL), TL_ERR_NO_SPACE);
    cr_assert_eq(delete(site, "a"), TL_ERR_NO_SPACE, "nor is there a last reserve");
    for (uint32_t i = 0; i < CLUSTER_NODES; i++) {
        node_set_disk_full(cluster->sites[i].node, false);
    }
    pass(cluster);
    cr_assert_eq(site_put(site, "a", "1", NULL), TL_OK);
    cluster_destroy(cluster);
}

Test(node_space, a_node_logs_once_when_it_starts_and_stops_refusing_writes)
{
    struct cluster *cluster = cluster_create(1);
    struct site *site = &cluster->sites[0];
    site->free_bytes = AMPLE;
    cluster_form(cluster);
    site->free_bytes = LITTLE;
    pass(cluster);
    cr_assert_eq(site_put(site, "a", "1", NULL), TL_ERR_NO_SPACE);
    cr_assert_str_eq(site->space_events, "space_low refusing_writes ");
    cr_assert_not_null(strstr(site->warning, "code=disk_full deletions=accepted"));
    site->free_bytes = AMPLE;
    pass(cluster);
    cr_assert_str_eq(site->space_events,
                     "space_low refusing_writes space_recovered stopped_refusing_writes ");
    cluster_destroy(cluster);
}

Test(node_space, a_leader_logs_that_it_refuses_writes_for_the_disks_of_its_followers)
{
    uint32_t leader;
    struct cluster *cluster = form_with(AMPLE, &leader);
    struct site *site = &cluster->sites[leader];
    next_of(cluster, leader, 1)->free_bytes = RESERVE;
    pass(cluster);
    cr_assert_str_eq(site->space_events, "");
    next_of(cluster, leader, 2)->free_bytes = RESERVE;
    pass(cluster);
    cr_assert_str_eq(site->space_events, "refusing_writes ");
    cr_assert_not_null(strstr(site->warning, "code=disk_full deletions=refused full="));
    next_of(cluster, leader, 1)->free_bytes = AMPLE;
    pass(cluster);
    cr_assert_str_eq(site->space_events, "refusing_writes stopped_refusing_writes ");
    cr_assert_str_eq(next_of(cluster, leader, 1)->space_events, "space_low space_recovered ");
    cluster_destroy(cluster);
}

Test(node_space, the_members_can_be_changed_without_free_space)
{
    uint32_t leader;
    struct cluster *cluster = form_with(AMPLE, &leader);
    for (uint32_t i = 0; i < CLUSTER_NODES; i++) cluster->sites[i].free_bytes = 1;
    pass(cluster);
    const struct node_change change = {.kind = NODE_CHANGE_REMOVE,
                                       .deadline_ns = cluster->now_ns + 5 * CLUSTER_S};
    struct request request;
    cr_assert_eq(
        request_change(&request, &cluster->sites[leader], change, next_of(cluster, leader, 1)),
        TL_OK);
    cr_assert(cluster_run(cluster, 10 * CLUSTER_S, request_is_over, &request));
    cr_assert_eq(request.err, TL_OK, "%s", tl_err_text(request.err));
    cr_assert(request.change.report.is_changed);
    cluster_destroy(cluster);
}

/* ---- unflushed writes and free pages ---- */

#define KIB 1024ull
#define SMALL_MIN (4 * MIB) /* the free_bytes_min of these tests; the last reserve is 1 MiB */

static struct site *form_small(void)
{
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    for (uint32_t i = 0; i < CLUSTER_NODES; i++) {
        cluster->sites[i].free_bytes = AMPLE;
        cluster->sites[i].options.free_bytes_min = SMALL_MIN;
        cluster->sites[i].options.log_retain_bytes = AMPLE;
        cluster->sites[i].options.memtable_age_ns = 100 * CLUSTER_MS;
    }
    return &cluster->sites[cluster_form(cluster)];
}

static void leave_free(struct cluster *cluster, uint64_t free_bytes)
{
    pass(cluster);
    for (uint32_t i = 0; i < CLUSTER_NODES; i++) cluster->sites[i].free_bytes = free_bytes;
    pass(cluster);
}

/* Puts up to count_max values of 64 KiB, and returns how many were accepted. */
static uint32_t put_until_full(struct site *site, uint32_t count_max)
{
    for (uint32_t i = 0; i < count_max; i++) {
        enum tl_err err;
        put_large(site, i, &err);
        if (err == TL_ERR_NO_SPACE) return i;
        cr_assert_eq(err, TL_OK, "%s", tl_err_text(err));
    }
    return count_max;
}

static void delete_large(struct site *site, uint32_t count)
{
    for (uint32_t i = 0; i < count; i++) {
        char key[16];
        snprintf(key, sizeof key, "k%u", i);
        cr_assert_eq(delete(site, key), TL_OK);
    }
}

Test(node_space, the_unflushed_writes_of_followers_count_as_used_space)
{
    struct site *site = form_small();
    struct cluster *cluster = site->cluster;
    leave_free(cluster, SMALL_MIN + 6 * MIB);
    site->free_bytes = AMPLE;
    pass(cluster);
    for (uint32_t i = 1; i < CLUSTER_NODES; i++)
        next_of(cluster, site->place, i)->holds_flush = true;
    uint32_t count = put_until_full(site, 200);
    cr_assert(count >= 16 && count <= 96, "%u", count);
    cr_assert_eq(delete(site, "k0"), TL_OK);

    for (uint32_t i = 0; i < CLUSTER_NODES; i++) cluster->sites[i].holds_flush = false;
    pass(cluster);
    cr_assert_eq(put_until_full(site, 16), 16, "flushed writes are still counted");
    cluster_destroy(cluster);
}

Test(node_space, a_leader_counts_the_writes_that_its_followers_have_not_reported)
{
    struct site *site = form_small();
    struct cluster *cluster = site->cluster;
    leave_free(cluster, SMALL_MIN + MIB);
    site->free_bytes = AMPLE;
    pass(cluster);
    for (uint32_t i = 1; i < CLUSTER_NODES; i++) next_of(cluster, site->place, i)->is_mute = true;
    static char value[64 * KIB];
    memset(value, 'v', sizeof value - 1);
    static struct write_op write_ops[40];
    for (uint32_t i = 0; i < TL_COUNT_OF(write_ops); i++) {
        struct buf *entry = write_op_entry("a", value, false, 0, 0);
        cr_assert_eq(write_op_start(&write_ops[i], site, entry, 5 * CLUSTER_S), TL_OK);
    }
    cluster_pass(cluster, 10 * CLUSTER_MS);
    cr_assert_eq(write_ops[0].calls_count, 0);
    cr_assert_eq(write_ops[16].err, TL_ERR_NO_SPACE);
    cluster_destroy(cluster);
}

Test(node_space, the_old_report_of_a_lagging_follower_does_not_stand_in_for_a_full_one)
{
    struct site *site = form_small();
    struct cluster *cluster = site->cluster;
    struct site *lagging = next_of(cluster, site->place, 1);
    lagging->free_bytes = SMALL_MIN + MIB;
    next_of(cluster, site->place, 2)->free_bytes = SMALL_MIN / 2;
    pass(cluster);
    lagging->is_mute = true;
    uint32_t count = put_until_full(site, 40);
    cr_assert(count > 0 && count <= 16, "%u", count);
    cluster_destroy(cluster);
}

Test(node_space, free_pages_lower_the_limit_of_each_kind_of_write)
{
    struct site *site = form_small();
    struct cluster *cluster = site->cluster;
    cr_assert_eq(put_until_full(site, 100), 100);
    leave_free(cluster, 3 * MIB);
    delete_large(site, 100);
    pass(cluster);
    cr_assert_eq(put_until_full(site, 1), 1);

    leave_free(cluster, 1536 * KIB);
    cr_assert_eq(put_until_full(site, 1), 0);
    cr_assert_eq(site_put(site, "a", "1", NULL), TL_OK);
    cr_assert_eq(end_of(site, write_op_entry("k0", "1", true, 0, 0)), TL_ERR_NO_SPACE);

    /* The copy fits only because the events of the deletions were not stored. */
    leave_free(cluster, 512 * KIB);
    cr_assert_eq(site_put(site, "a", "2", NULL), TL_ERR_NO_SPACE);
    cr_assert_eq(delete(site, "a"), TL_OK);
    cr_assert_eq(node_defrag(site->node, NODE_DATA_GROUP), TL_OK);
    pass(cluster);
    struct node_status status;
    node_get_status(site->node, &status);
    cr_assert(!status.defrag.is_running && status.defrag.bytes_after < 256 * KIB);

    leave_free(cluster, 32 * KIB);
    cr_assert_eq(delete(site, "k0"), TL_ERR_NO_SPACE);
    cluster_destroy(cluster);
}

Test(node_space, a_long_log_stops_growing_on_a_full_disk)
{
    struct site *site = form_small();
    cr_assert_eq(put_until_full(site, 100), 100);
    leave_free(site->cluster, 3 * MIB);
    uint64_t before = log_store_used_bytes(node_log_store(site->node));
    delete_large(site, 100);
    cr_assert_lt(log_store_used_bytes(node_log_store(site->node)), before);
    cluster_destroy(site->cluster);
}

Test(node_space, a_leader_that_refuses_deletions_hands_over_to_a_full_node_that_accepts_them)
{
    uint32_t leader;
    struct cluster *cluster = form_with(LITTLE, &leader);
    cluster->sites[leader].free_bytes = RESERVE;
    pass(cluster);
    cr_assert_eq(delete(&cluster->sites[leader], "a"), TL_OK);
    cluster_destroy(cluster);
}

/* ---- writes that take space without storing a value ---- */

#define NEAR_RESERVE (40 * MIB) /* enough free space only for deletions and renewals */

static enum tl_err touch(struct site *site, const char *key)
{
    const struct command command = {.type = COMMAND_TOUCH,
                                    .value_bytes_max = VALUE_BYTES_MAX,
                                    .key = bytes_of(key),
                                    .is_timed = true,
                                    .ttl_s = 1000};
    return end_of(site, command_encode(&command));
}

Test(node_space, near_the_reserve_a_touch_renews_an_expiry_but_adds_none)
{
    uint32_t leader;
    struct cluster *cluster = form_with(AMPLE, &leader);
    struct site *site = &cluster->sites[leader];
    cr_assert(site_put(site, "a", "1", NULL) == TL_OK && site_put(site, "b", "1", NULL) == TL_OK);
    leave_free(cluster, LITTLE);
    cr_assert_eq(touch(site, "a"), TL_OK);

    leave_free(cluster, NEAR_RESERVE);
    cr_assert_eq(touch(site, "a"), TL_OK);
    cr_assert_eq(touch(site, "b"), TL_ERR_NO_SPACE);
    cluster_destroy(cluster);
}

/* Deletes an absent key with `count` new idempotency keys, which begin sessions unless `sequence`
 * is 0. Returns how many were executed. */
static uint32_t delete_with_sequence(struct site *site, uint32_t count, uint64_t sequence)
{
    static struct write_op write_ops[1000];
    static struct command command = {
        .type = COMMAND_DELETE, .value_bytes_max = VALUE_BYTES_MAX, .has_idempotency_key = true};
    command.key = bytes_of("a");
    command.sequence = sequence;
    for (uint32_t i = 0; i < count; i++) {
        command.idempotency_key.low++;
        cr_assert_eq(write_op_start(&write_ops[i], site, command_encode(&command), 5 * CLUSTER_S),
                     TL_OK);
    }
    pass(site->cluster);

    uint32_t executed_count = 0;
    for (uint32_t i = 0; i < count; i++) {
        cr_assert(write_ops[i].calls_count == 1 && write_ops[i].err == TL_OK);
        executed_count += write_ops[i].result.status == KV_NOT_FOUND;
    }
    return executed_count;
}

static uint32_t delete_with_new_keys(struct site *site, uint32_t count)
{
    return delete_with_sequence(site, count, 0);
}

Test(node_space, near_the_reserve_a_new_record_replaces_an_old_record)
{
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    for (uint32_t i = 0; i < CLUSTER_NODES; i++)
        cluster->sites[i].options.idempotency_records = 100000;
    struct site *site = &cluster->sites[cluster_form(cluster)];
    leave_free(cluster, LITTLE);
    for (uint32_t i = 0; i < 5; i++) cr_assert_eq(delete_with_new_keys(site, 1000), 1000);

    leave_free(cluster, NEAR_RESERVE);
    cr_assert_eq(delete_with_new_keys(site, 100), 0);
    cr_assert_eq(delete(site, "a"), TL_OK);
    cluster_pass(cluster, 61 * CLUSTER_S);
    cr_assert_eq(delete_with_new_keys(site, 100), 0);
    cluster_pass(cluster, 240 * CLUSTER_S);
    cr_assert_eq(delete_with_new_keys(site, 100), 100);

    struct node_group_status status;
    site_status(site, &status);
    cr_assert_leq(group_state_records_count(&status.state), 5000);
    cluster_destroy(cluster);
}

Test(node_space, near_the_reserve_a_limited_number_of_sessions_can_still_begin)
{
    struct cluster *cluster = cluster_create(CLUSTER_NODES);
    for (uint32_t i = 0; i < CLUSTER_NODES; i++)
        cluster->sites[i].options.idempotency_records = 100000;
    struct site *site = &cluster->sites[cluster_form(cluster)];
    leave_free(cluster, LITTLE);
    for (uint32_t i = 0; i < 5; i++) cr_assert_eq(delete_with_new_keys(site, 1000), 1000);

    leave_free(cluster, NEAR_RESERVE);
    uint32_t begun_count = 0;
    for (uint32_t i = 0; i < 5; i++) begun_count += delete_with_sequence(site, 1000, 1);
    cr_assert_eq(begun_count, 4096);
    cr_assert_eq(delete_with_new_keys(site, 100), 0);
    cluster_destroy(cluster);
}

Test(node_space, entries_that_change_nothing_are_flushed_early_on_a_nearly_full_disk)
{
    uint32_t leader;
    struct cluster *cluster = form_with(200 * MIB, &leader);
    struct site *site = &cluster->sites[leader];
    static uint8_t value[MIB];
    const struct command unmet = {.type = COMMAND_PUT,
                                  .condition = CONDITION_REVISION,
                                  .condition_revision = 99,
                                  .value_bytes_max = VALUE_BYTES_MAX,
                                  .key = bytes_of("a"),
                                  .value = bytes_make(value, sizeof value)};
    for (uint32_t i = 0; i < 20; i++) cr_assert_eq(end_of(site, command_encode(&unmet)), TL_OK);

    struct node_group_status status;
    site_status(site, &status);
    cr_assert_lt(status.state.index - status.flushed, 16);
    cluster_destroy(cluster);
}
