/* Tests of the event loop and the disk threads: the node runs only after an event, and each disk
 * job completes once and in order, even at shutdown. */

#include <time.h>
#include <unistd.h>

#include "net_world.h"
#include "src/net/net_internal.h"
#include "tests/lib/unit.h"

static struct pump *pump;
static struct node *node;

static void setup(void)
{
    uint16_t port = 0;
    world_init();
    pump = world_open(1, &port);
    node = pump_node(pump);
    world_run_for(5);
}

static void teardown(void)
{
    world_close(pump);
    world_fini();
}

TestSuite(net_turn, .init = setup, .fini = teardown, .timeout = 600);

Test(net_turn, first_turn_comes_by_itself_and_idle_loops_make_none)
{
    cr_assert_eq(node->turns_count, 1);
    world_run_for(50);
    cr_assert_eq(node->turns_count, 1);
}

Test(net_turn, wakes_before_the_poll_make_one_turn)
{
    for (int i = 0; i < 10; i++) pump_wake(pump);
    cr_assert_eq(node->turns_count, 1, "the turn comes later");
    world_run_for(5);
    cr_assert_eq(node->turns_count, 2);
    cr_assert_gt(pump_get_metrics(pump)->loop_lag_us.count, 0);
}

static void wake_again(struct node *self)
{
    if (self->turns_count < 100) {
        pump_wake(pump);
    }
}

Test(net_turn, work_made_by_a_turn_gets_a_turn_before_the_loop_sleeps)
{
    node->on_turn = wake_again;
    pump_wake(pump);
    world_run_for(20);
    cr_assert_eq(node->turns_count, 100);
}

#define BUSY_US 20000u

static uint64_t thread_cpu_us(void)
{
    struct timespec now;
    (void)clock_gettime(CLOCK_THREAD_CPUTIME_ID, &now);
    return (uint64_t)now.tv_sec * 1000000u + (uint64_t)now.tv_nsec / 1000u;
}

static void work_long(struct node *self)
{
    (void)self;
    uint64_t begin_us = thread_cpu_us();
    while (thread_cpu_us() - begin_us < BUSY_US) continue;
}

static void wait_long(struct node *self)
{
    (void)self;
    (void)usleep(BUSY_US);
}

Test(net_turn, cpu_time_of_turns_is_noted_and_not_what_they_wait)
{
    const struct histogram *cpu_us = &pump_get_metrics(pump)->loop_cpu_us;
    uint64_t begin_us = cpu_us->sum_us;
    node->on_turn = wait_long;
    pump_wake(pump);
    world_run_for(5);
    cr_assert_geq(pump_get_metrics(pump)->loop_lag_us.max_us, BUSY_US);
    cr_assert_lt(cpu_us->sum_us - begin_us, BUSY_US / 2);
    uint64_t count = cpu_us->count;
    node->on_turn = work_long;
    for (uint32_t i = 0; i < 3; i++) {
        pump_wake(pump);
        world_run_for(5);
    }
    node->on_turn = NULL;
    cr_assert_geq(cpu_us->max_us, BUSY_US);
    cr_assert_lt(cpu_us->max_us, 2 * BUSY_US, "of one turn, not of all");
    cr_assert_geq(cpu_us->count, count + 3);
}

static bool has_turned(void *context)
{
    return node->turns_count > *(uint32_t *)context;
}

/* The timer must never fire early. Only the smallest of 20 delays must be under a millisecond,
 * because the machine may be busy. */
Test(net_turn, two_millisecond_deadline_is_met_and_does_not_spin)
{
    uint64_t late_ns_min = UINT64_MAX;
    for (int i = 0; i < 20; i++) {
        uint32_t turns_count = node->turns_count;
        uint64_t deadline_ns = node->io.now_ns(node->io.context) + 2000000u;
        node->io.set_timer(node->io.context, deadline_ns);
        cr_assert(world_run(has_turned, &turns_count, 1000));
        cr_assert_geq(node->turn_ns, deadline_ns, "early");
        late_ns_min = TL_MIN(late_ns_min, node->turn_ns - deadline_ns);
        world_run_for(3);
        cr_assert_eq(node->turns_count, turns_count + 1, "one deadline, one turn");
    }
    cr_assert_lt(late_ns_min, 1000000u);
}

Test(net_turn, postponed_deadline_makes_no_turn_at_the_old_time)
{
    uint64_t now_ns = node->io.now_ns(node->io.context);
    node->io.set_timer(node->io.context, now_ns + 200000000u);
    world_run_for(5);
    node->io.set_timer(node->io.context, now_ns + 400000000u);
    uint32_t turns_count = 1;
    cr_assert(world_run(has_turned, &turns_count, 1000));
    cr_assert_geq(node->turn_ns, now_ns + 400000000u);
}

Test(net_turn, deadline_moved_forward_is_met)
{
    uint64_t now_ns = node->io.now_ns(node->io.context);
    node->io.set_timer(node->io.context, now_ns + 5000000000u);
    world_run_for(5);
    node->io.set_timer(node->io.context, now_ns + 20000000u);
    uint32_t turns_count = 1;
    cr_assert(world_run(has_turned, &turns_count, 1000));
    cr_assert_lt(node->turn_ns, now_ns + 1000000000u);
}

/* ---- jobs for the disk threads ---- */

static bool are_logs_done(void *context)
{
    return node->logs_done_count >= *(uint32_t *)context;
}

Test(net_turn, batches_queued_during_a_commit_share_the_next_and_complete_in_order)
{
    static struct node_log_batch batches[5];
    uint32_t all = 5;
    for (uint32_t i = 0; i < all; i++) {
        batches[i].ops_count = i + 1;
        for (uint32_t j = 0; j <= i; j++) batches[i].ops[j].group = i * 10 + j;
    }
    world_stores_hold();
    node->io.log_commit(node->io.context, &batches[0]);
    world_wait_commits(1);
    for (uint32_t i = 1; i < all; i++) node->io.log_commit(node->io.context, &batches[i]);
    cr_assert_eq(pump_get_metrics(pump)->log_queue_depth, 5);
    world_run_for(10);
    cr_assert_eq(node->logs_done_count, 0, "nothing is done before its commit has returned");
    world_stores_release();
    cr_assert(world_run(are_logs_done, &all, 2000));

    cr_assert_eq(world_commits_count(), 2);
    cr_assert_eq(world_commit_ops(0), 1);
    cr_assert_eq(world_commit_ops(1), 2 + 3 + 4 + 5);
    for (uint32_t i = 0; i < all; i++) {
        cr_assert_eq(node->logs_done[i], &batches[i]);
        cr_assert_eq(node->log_errs[i], TL_OK);
        for (uint32_t j = 0; j <= i; j++) {
            cr_assert(batches[i].ops[j].out_has_base);
            cr_assert_eq(batches[i].ops[j].out_base.index, i * 10 + j, "batch %u op %u", i, j);
        }
    }
    cr_assert_eq(pump_get_metrics(pump)->log_queue_depth, 0);
    cr_assert_eq(pump_get_metrics(pump)->log_commit_us.count, 5);
}

/* Raft log writes that accumulate because of a slow disk are divided among storage transactions of
 * limited size. */
Test(net_turn, commit_is_bounded_however_many_batches_wait)
{
    static struct node_log_batch batches[40];
    uint32_t all = 40;
    for (uint32_t i = 0; i < all; i++) {
        batches[i].ops_count = NODE_GROUPS_MAX;
        for (uint32_t j = 0; j < NODE_GROUPS_MAX; j++) batches[i].ops[j].group = i;
    }
    world_stores_hold();
    node->io.log_commit(node->io.context, &batches[0]);
    world_wait_commits(1);
    for (uint32_t i = 1; i < all; i++) node->io.log_commit(node->io.context, &batches[i]);
    world_stores_release();
    cr_assert(world_run(are_logs_done, &all, 2000));
    cr_assert_eq(world_commits_count(), 1 + 3, "39 batches of 64 ops, 1,024 to a commit");
    for (uint32_t i = 0; i < all; i++) {
        cr_assert_eq(node->logs_done[i], &batches[i]);
        cr_assert_eq(batches[i].ops[63].out_base.index, i);
    }
}

Test(net_turn, failed_commit_is_reported_with_its_fault)
{
    static struct node_log_batch batch = {.ops_count = 1};
    uint32_t one = 1;
    world_stores_fail(TL_ERR_IO, "device is gone");
    node->io.log_commit(node->io.context, &batch);
    cr_assert(world_run(are_logs_done, &one, 2000));
    cr_assert_eq(node->log_errs[0], TL_ERR_IO);
    cr_assert_str_eq(node->fault_reason, "device is gone");
    world_stores_fail(TL_OK, "");
}

static bool is_flushed_and_read(void *context)
{
    (void)context;
    return node->flushes_done_count == 1 && node->reads_done_count == 1;
}

Test(net_turn, flush_and_log_read_are_executed_and_completed)
{
    static struct node_flush_job flush = {.group = 1};
    static struct node_log_read read = {.first = 5, .last = 9};
    uint32_t turns_count = node->turns_count;
    node->io.flush(node->io.context, &flush);
    node->io.log_read(node->io.context, &read);
    cr_assert(world_run(is_flushed_and_read, NULL, 2000));
    cr_assert_eq(node->flush_err, TL_OK);
    cr_assert_eq(node->read_err, TL_OK);
    cr_assert_eq(read.entries_count, 5);
    cr_assert_gt(node->turns_count, turns_count);
}

Test(net_turn, failed_flush_and_read_are_reported)
{
    static struct node_flush_job flush = {.group = 1};
    static struct node_log_read read = {.first = 5, .last = 9};
    world_stores_fail(TL_ERR_CORRUPT, "bits fell over");
    node->io.flush(node->io.context, &flush);
    node->io.log_read(node->io.context, &read);
    cr_assert(world_run(is_flushed_and_read, NULL, 2000));
    cr_assert_eq(node->flush_err, TL_ERR_CORRUPT);
    cr_assert_eq(node->read_err, TL_ERR_CORRUPT);
    cr_assert_str_eq(node->fault_reason, "bits fell over");
    world_stores_fail(TL_OK, "");
}

static bool are_prefetches_done(void *context)
{
    (void)context;
    return node->prefetches_done_count == NODE_PREFETCH_JOBS_MAX;
}

Test(net_turn, all_prefetch_jobs_run_at_the_same_time)
{
    static pthread_barrier_t barrier;
    static struct prefetch prefetch = {&barrier};
    static struct node_prefetch_job jobs[NODE_PREFETCH_JOBS_MAX];
    cr_assert_eq(pthread_barrier_init(&barrier, NULL, NODE_PREFETCH_JOBS_MAX), 0);
    for (uint32_t i = 0; i < NODE_PREFETCH_JOBS_MAX; i++) {
        jobs[i] = (struct node_prefetch_job){.number = i, .prefetch = &prefetch};
        node->io.prefetch(node->io.context, &jobs[i]);
    }
    cr_assert(world_run(are_prefetches_done, NULL, 20000));
}

static bool are_snapshots_done(void *context)
{
    return node->snapshots_done_count == *(const uint32_t *)context;
}

Test(net_turn, snapshot_jobs_are_executed_and_completed_beside_log_reads)
{
    static struct node_snapshot_job jobs[2];
    uint32_t turns_count = node->turns_count;
    uint32_t count = 2;
    node->io.snapshot(node->io.context, &jobs[0]);
    node->io.snapshot(node->io.context, &jobs[1]);
    cr_assert(world_run(are_snapshots_done, &count, 2000));
    cr_assert_eq(jobs[0].runs_count, 1);
    cr_assert_eq(jobs[1].runs_count, 1);
    cr_assert_eq(node->snapshot_err, TL_OK);
    cr_assert_gt(node->turns_count, turns_count);
    world_stores_fail(TL_ERR_NO_SPACE, "full");
    count = 3;
    node->io.snapshot(node->io.context, &jobs[0]);
    cr_assert(world_run(are_snapshots_done, &count, 2000));
    cr_assert_eq(node->snapshot_err, TL_ERR_NO_SPACE);
    cr_assert_str_eq(node->fault_reason, "full");
    world_stores_fail(TL_OK, "");
}

Test(net_turn, a_short_snapshot_job_does_not_wait_for_a_long_one)
{
    static struct node_snapshot_job jobs[2] = {{.is_short = false}, {.is_short = true}};
    uint32_t count = 1;
    world_stores_hold();
    node->io.snapshot(node->io.context, &jobs[0]);
    node->io.snapshot(node->io.context, &jobs[1]);
    cr_assert(world_run(are_snapshots_done, &count, 2000));
    cr_assert_eq(jobs[1].runs_count, 1);
    world_stores_release();
    count = 2;
    cr_assert(world_run(are_snapshots_done, &count, 2000));
    cr_assert_eq(jobs[0].runs_count, 1);
}

Test(net_turn, storage_failure_ends_the_process_with_code_4, .exit_code = 4)
{
    struct tl_fault fault;
    tl_fault_set(&fault, "data.mdb", 1, 7, "device is gone");
    node->io.fail(node->io.context, 4, &fault);
}

/* ---- shutting down the network layer ---- */

static void on_stopped(void *context)
{
    *(bool *)context = true;
}

static bool is_true(void *context)
{
    return *(bool *)context;
}

Test(net_turn, the_end_of_the_hand_over_is_reported_once_and_the_node_goes_on)
{
    bool is_called = false;
    pump_hand_over(pump, on_stopped, &is_called);
    cr_assert(node->is_handing_over);
    world_run_for(50);
    cr_assert_not(is_called);
    node->is_handed_over = true;
    pump_wake(pump);
    cr_assert(world_run(is_true, &is_called, 2000));
    cr_assert_not(node->is_stopping);
    is_called = false;
    pump_wake(pump);
    world_run_for(20);
    cr_assert_not(is_called);
}

Test(net_turn, stop_waits_for_the_node_to_finish)
{
    bool is_stopped = false;
    node->is_stop_slow = true;
    pump_stop(pump, 10000000000u, on_stopped, &is_stopped);
    cr_assert(node->is_stopping);
    world_run_for(50);
    cr_assert_not(is_stopped);
    node->is_stopped = true;
    pump_wake(pump);
    cr_assert(world_run(is_true, &is_stopped, 2000));
    pump_destroy(pump);
    uint16_t port = 0;
    pump = world_open(1, &port);
}

Test(net_turn, stop_gives_up_on_a_node_that_does_not_finish)
{
    bool is_stopped = false;
    node->is_stop_slow = true;
    pump_stop(pump, 50000000u, on_stopped, &is_stopped);
    cr_assert(world_run(is_true, &is_stopped, 2000));
    pump_destroy(pump);
    uint16_t port = 0;
    pump = world_open(1, &port);
}

Test(net_turn, jobs_under_way_are_completed_before_on_stopped)
{
    static struct node_log_batch batches[3];
    static struct node_flush_job flush;
    static struct node_log_read read = {.first = 1, .last = 1};
    static struct node_snapshot_job snapshot;
    bool is_stopped = false;
    world_stores_hold();
    for (int i = 0; i < 3; i++) {
        batches[i].ops_count = 1;
        node->io.log_commit(node->io.context, &batches[i]);
    }
    node->io.flush(node->io.context, &flush);
    node->io.log_read(node->io.context, &read);
    node->io.snapshot(node->io.context, &snapshot);
    pump_stop(pump, 10000000u, on_stopped, &is_stopped);
    world_run_for(50);
    cr_assert_not(is_stopped, "threads hold jobs");
    world_stores_release();
    cr_assert(world_run(is_true, &is_stopped, 2000));
    cr_assert_eq(node->logs_done_count, 3);
    cr_assert_eq(node->flushes_done_count, 1);
    cr_assert_eq(node->reads_done_count, 1);
    cr_assert_eq(node->snapshots_done_count, 1);
    pump_destroy(pump);
    uint16_t port = 0;
    pump = world_open(1, &port);
}

/* Returns how many of 100,000 lookups are prefetched if one in `interval` misses the page cache. */
static uint32_t count_prefetched(uint32_t interval)
{
    struct node_prefetch_job lookup = {};
    uint32_t count = 0;
    for (uint32_t i = 0; i < 100000; i++) {
        count += pump->cold_lookups_count > 0;
        const struct job job = {.prefetch = &lookup, .pages_read_count = i % interval == 0};
        pump_on_prefetch_done(pump, &job);
    }
    return count;
}

Test(net_turn, prefetching_follows_the_share_of_lookups_that_miss)
{
    cr_assert_gt(count_prefetched(20), 99000);
    cr_assert_lt(count_prefetched(10000), 10000);
    cr_assert_lt(count_prefetched(10000), 1000);
}
