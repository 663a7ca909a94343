/* Tests that nodes keep the entries that a log archive lacks, and the limits of that. */

#include "node_cluster.h"
#include "src/node/cluster/cluster.h"
#include "tests/lib/unit.h"

#define MIB (1024u * 1024u)

static struct cluster *cluster;
static struct site *first, *second;

static void create(uint32_t count)
{
    cluster = cluster_create(count);
    cluster_beat_slowly(cluster);
    cluster_compact_early(cluster);
    first = &cluster->sites[0];
    second = &cluster->sites[1];
    for (uint32_t i = 0; i < CLUSTER_SITES; i++) cluster->sites[i].free_bytes = 2048 * MIB;
}

static void destroy(void)
{
    cluster_destroy(cluster);
}

TestSuite(node_archives, .fini = destroy, .timeout = 600);

static void on_recorded(struct node_write *write, enum tl_err err, const struct kv_result *result)
{
    (void)result;
    cr_assert_eq(err, TL_OK);
    ((struct write_op *)write->context)->calls_count++;
}

/* Writes the row of an archive with these indexes of the groups 0 and 1, or without indexes if
 * index_0 is 0. */
static void record(struct site *site, uint32_t slot, raft_index index_0, raft_index index_1)
{
    struct schedule schedule = {.id = {{(char)('a' + slot)}, true},
                                .stored = {index_0 != 0 ? 2 : 0, {index_0, index_1}}};
    char key[SCHEDULE_KEY_BYTES];
    schedule_key(slot, key);
    struct buf *value = schedule_encode(&schedule);
    struct command put = {.type = COMMAND_PUT, .key = bytes_of(key), .value = buf_bytes(value)};
    struct write_op op = {.write = {.entry = command_encode(&put),
                                    .deadline_ns = cluster->now_ns + 5 * CLUSTER_S,
                                    .on_done = on_recorded,
                                    .context = &op}};
    buf_release(value);
    cr_assert_eq(node_write(site->node, &op.write), TL_OK);
    cr_assert(cluster_run(cluster, 10 * CLUSTER_S, write_op_is_done, &op));
}

/* Writes `count` entries of 100 kB, and lets each be flushed. */
static void fill(uint32_t count)
{
    static char value[100000];
    memset(value, 'v', sizeof value - 1);
    for (uint32_t i = 0; i < count; i++) {
        cr_assert_eq(site_put(first, "key", value, NULL), TL_OK);
        cluster_pass(cluster, 200 * CLUSTER_MS);
    }
}

static raft_index base_of(const struct site *site)
{
    return site->node->groups[NODE_DATA_GROUP]->log.base_index;
}

static void expect_limit(const struct site *site, const char *limit)
{
    cr_assert_eq(site->node->metrics.archive_limits_count, 1);
    cr_assert_not_null(strstr(site->warning, limit), "%s", site->warning);
}

/* Forms the cluster, and writes entries that its archive lacks. Returns the archive's index. */
static raft_index form_with_backlog(void)
{
    cluster_form(cluster);
    raft_index index = site_applied(first);
    record(first, 1, 1000, index);
    fill(6);
    cr_assert_eq(base_of(first), index);
    return index;
}

/* ---- the retention ---- */

Test(node_archives, every_replica_keeps_what_the_slowest_archive_lacks)
{
    create(3);
    raft_index index = form_with_backlog();
    record(first, 2, 1000, index + 2);
    record(first, 1, 1000, index + 4);
    fill(3);
    for (uint32_t i = 0; i < 3; i++) cr_assert_eq(base_of(&cluster->sites[i]), index + 2);
    cr_assert_eq(first->node->metrics.archive_limits_count, 0);
}

Test(node_archives, entries_survive_a_restart_but_not_a_dead_archiver)
{
    create(1);
    raft_index index = form_with_backlog();
    site_kill(first);
    cluster_pass(cluster, 7200 * CLUSTER_S);
    site_start(first);
    cluster_pass(cluster, 110 * CLUSTER_S);
    fill(3);
    cr_assert_eq(base_of(first), index);

    cluster_pass(cluster, 10 * CLUSTER_S);
    fill(3);
    cr_assert_gt(base_of(first), index);
    expect_limit(first, "limit=time");
}

Test(node_archives, an_archiver_that_stores_nothing_has_an_hour)
{
    create(1);
    raft_index index = form_with_backlog();
    for (uint32_t i = 0; i < 36; i++) {
        cr_assert_eq(base_of(first), index);
        cluster_pass(cluster, 100 * CLUSTER_S);
        record(first, 1, 1000, index);
        fill(1);
    }
    expect_limit(first, "limit=time");
}

static void check_space_limit(void)
{
    form_with_backlog();
    fill(40);
    cr_assert_lt(log_store_used_bytes(first->node->store.log), 3 * MIB);
    expect_limit(first, "limit=space");
}

Test(node_archives, entries_take_an_eighth_of_the_free_space)
{
    create(1);
    first->free_bytes = (256 + 16) * MIB;
    check_space_limit();
}

Test(node_archives, entries_take_a_quarter_of_the_map)
{
    create(1);
    first->options.log_map_bytes = 8 * MIB;
    check_space_limit();
}

static uint64_t used_bytes(void)
{
    return log_store_used_bytes(first->node->store.log);
}

Test(node_archives, a_stuck_archive_yields_alone_and_for_good)
{
    create(1);
    first->free_bytes = (256 + 32) * MIB;
    form_with_backlog();
    for (uint32_t i = 0; i < 12; i++) {
        raft_index index = site_applied(first);
        record(first, 2, 1000, index);
        fill(4);
        cr_assert_leq(base_of(first), index);
    }
    expect_limit(first, "limit=space");
    cr_assert_lt(used_bytes(), MIB);
}

Test(node_archives, a_quiet_group_deletes_its_backlog_in_steps)
{
    create(1);
    first->options.log_retain_bytes = MIB;
    cluster_form(cluster);
    record(first, 1, 1000, site_applied(first));
    for (uint32_t i = 0; i < 200; i++) cr_assert_eq(site_put(first, "key", "", NULL), TL_OK);
    fill(30);
    cluster_pass(cluster, 30 * CLUSTER_S);
    cr_assert_gt(used_bytes(), 2 * MIB);

    /* A row without indexes releases the entries, as a forgotten schedule does. */
    raft_index applied = site_applied(first);
    record(first, 1, 0, 0);
    record(first, 1, 0, 0);
    cr_assert_gt(used_bytes(), 2 * MIB);
    cluster_pass(cluster, CLUSTER_S);
    cr_assert_lt(used_bytes(), log_excess_bytes(MIB));
    cr_assert_eq(site_applied(first), applied);
    cr_assert_eq(first->node->groups[0]->log.base_index, 0, "a short log stays");
}

Test(node_archives, a_snapshot_is_not_charged_for_the_space_of_the_archives)
{
    create(1);
    form_with_backlog();
    first->node->options.free_bytes_min = MIB / 16;
    first->free_bytes = 16 * MIB;
    first->holds_snapshots = true;
    site_join(second, first);
    site_start(second);
    cluster_pass(cluster, 2 * CLUSTER_S);

    const struct aborted_job *aborted = &first->node->snapshots.aborted[NODE_JOB_SNAPSHOT];
    fill(62);
    cr_assert_gt(used_bytes(), 6 * MIB);
    cr_assert_null(aborted->reason);
    fill(40);
    cr_assert_not_null(aborted->reason);
}

/* ---- moves ---- */

static bool has_left(void)
{
    return !raft_conf_is_member(raft_newest_conf(second->node->groups[NODE_DATA_GROUP]->raft),
                                first->id);
}

static void change_member(struct site *at, enum node_change_kind kind, const struct site *member)
{
    struct request request;
    struct node_change change = {.kind = kind, .deadline_ns = cluster->now_ns + 5 * CLUSTER_S};
    cr_assert_eq(request_change(&request, at, change, member), TL_OK);
    cr_assert(cluster_run(cluster, 10 * CLUSTER_S, request_is_over, &request));
    cr_assert(request.change.report.is_changed);
    cluster_pass(cluster, 5 * CLUSTER_S);
}

static void remove_member(struct site *at, const struct site *member)
{
    change_member(at, NODE_CHANGE_REMOVE, member);
}

/* Adds a second member, which lacks the archive's next entry. Returns the archive's index. */
static raft_index form_with_joiner(void)
{
    create(1);
    raft_index index = form_with_backlog();
    site_join(second, first);
    site_start(second);
    cluster_pass(cluster, 5 * CLUSTER_S);
    cr_assert_gt(base_of(second), index);
    return index;
}

static raft_index begin_move(void)
{
    raft_index index = form_with_joiner();
    remove_member(second, first);
    cr_assert_not(has_left());
    return index;
}

Test(node_archives, the_last_replica_with_the_entries_stays_until_they_are_stored)
{
    begin_move();
    record(second, 1, 1000, base_of(second) - 1);
    cluster_pass(cluster, CLUSTER_S);
    cr_assert_not(has_left());
    record(second, 1, 1000, base_of(second));
    cluster_pass(cluster, CLUSTER_S);
    cr_assert(has_left());
    cr_assert_eq(second->node->metrics.archive_limits_count, 0);
}

Test(node_archives, a_removal_does_not_wait_if_the_leader_stays_and_has_the_entries)
{
    form_with_joiner();
    remove_member(first, second);
    cr_assert_eq(first->node->placement->members_count, 1);
    cr_assert_eq(first->node->metrics.archive_limits_count, 0);
}

Test(node_archives, a_move_waits_five_minutes_for_a_slow_archiver)
{
    raft_index index = begin_move();
    for (uint32_t i = 0; i < 5; i++) {
        cr_assert_not(has_left());
        record(second, 1, 1001 + i, index);
        cluster_pass(cluster, 60 * CLUSTER_S);
    }
    cr_assert(has_left());
    expect_limit(second, "limit=time");
}

Test(node_archives, a_cancelled_move_does_not_shorten_the_next_wait)
{
    raft_index index = begin_move();
    change_member(second, NODE_CHANGE_KEEP, first);
    for (uint32_t i = 0; i < 5; i++) {
        record(second, 1, 1001 + i, index);
        cluster_pass(cluster, 60 * CLUSTER_S);
    }
    remove_member(second, first);
    cr_assert_not(has_left());
}

Test(node_archives, a_new_replica_keeps_the_entries_after_its_snapshot)
{
    form_with_joiner();
    raft_index base = base_of(second);
    fill(6);
    cr_assert_eq(base_of(second), base);
}

Test(node_archives, a_move_off_a_slow_disk_does_not_wait)
{
    begin_move();
    first->node->health.stalled_ns = first->node->now_ns;
    cluster_pass(cluster, 3 * CLUSTER_S);
    cr_assert(has_left());
    expect_limit(second, "limit=healing");
}

Test(node_archives, a_move_does_not_wait_for_a_dead_archiver)
{
    begin_move();
    cluster_pass(cluster, 120 * CLUSTER_S);
    cr_assert(has_left());
    expect_limit(second, "limit=time");
}

Test(node_archives, a_move_off_a_full_disk_does_not_wait)
{
    begin_move();
    first->free_bytes = 100 * MIB;
    cluster_pass(cluster, 2 * CLUSTER_S);
    cr_assert(has_left());
}

Test(node_archives, a_move_does_not_wait_while_a_voter_is_dead)
{
    form_with_joiner();
    for (uint32_t i = 2; i < 4; i++) {
        site_join(&cluster->sites[i], first);
        site_start(&cluster->sites[i]);
        cluster_pass(cluster, 5 * CLUSTER_S);
    }
    cr_assert_eq(site_hand_over(first, second).err, TL_OK);
    remove_member(second, first);
    site_kill(&cluster->sites[3]);
    cluster_pass(cluster, 8 * CLUSTER_S);
    cr_assert_not(has_left());
    cluster_pass(cluster, 4 * CLUSTER_S);
    cr_assert(has_left());
    expect_limit(second, "limit=healing");
}

Test(node_archives, a_tablet_drops_a_learner_without_waiting)
{
    create(2);
    first->options.replicas_count = second->options.replicas_count = 1;
    first = &cluster->sites[cluster_form(cluster)];
    second = &cluster->sites[1 - first->place];
    fill(3);
    cr_assert_gt(base_of(first), 1);
    record(first, 1, 1000, 1);

    first->holds_snapshots = true;
    const struct raft *raft = first->node->groups[NODE_DATA_GROUP]->raft;
    remove_member(second, first);
    cr_assert_eq(raft_newest_conf(raft)->learners_count, 1);

    struct placement *next = node_placement_copy(second->node);
    next->epoch++;
    for (uint32_t i = 0; i < 2; i++) {
        struct tablet_replica *replica = &next->tablets[0].replicas[i];
        replica->left = replica->store == second->id ? next->epoch : 0;
        next->members[i].role = MEMBER_ACTIVE;
    }
    node_member_write_next(second->node, next);
    cluster_pass(cluster, CLUSTER_S);
    cr_assert_eq(raft_newest_conf(raft)->learners_count, 0);
}

/* ---- the time of a restore point ---- */

/* Returns the number of running nodes that are sure of the time, and checks their times. */
static uint32_t count_sure(void)
{
    uint64_t true_us = second->node->io.clock_us(second->node->io.context);
    uint32_t count = 0;
    for (uint32_t i = 0; i < 3; i++) {
        const struct node *node = cluster->sites[i].node;
        if (node == NULL || node_clock_is_in_doubt(node)) continue;
        cr_assert_geq(node_clock_us(node) + 1100000, true_us);
        count++;
    }
    return count;
}

static void restart_two_with_a_slow_clock(void)
{
    create(3);
    cluster_form(cluster);
    for (uint32_t i = 0; i < 3; i++) site_kill(&cluster->sites[i]);
    first->clock_offset_us = -600000000;
    site_start(first);
    site_start(second);
    cluster_pass(cluster, 5 * CLUSTER_S);
    cr_assert_eq(count_sure(), 0);
}

Test(node_archives, two_clocks_that_disagree_need_a_third)
{
    restart_two_with_a_slow_clock();
    site_start(&cluster->sites[2]);
    cluster_pass(cluster, 2 * CLUSTER_S);
    cr_assert_gt(count_sure(), 0);
}

Test(node_archives, the_leader_waits_a_minute_for_a_third_clock)
{
    restart_two_with_a_slow_clock();
    cluster_pass(cluster, 60 * CLUSTER_S);
    cr_assert_neq(node_clock_is_in_doubt(first->node), node_clock_is_in_doubt(second->node));
}
