/* swarm.c - draws the configuration of a run from its seed. Every seed has its own subset of
 * features and its own parameters, so that rare combinations occur in some seeds (swarm testing:
 * Groce et al., ISSTA 2012). */

#include "sim_internal.h"

struct draw {
    struct prng prng;
};

static uint64_t pick(struct draw *draw, const uint64_t *values, size_t count)
{
    return values[prng_below(&draw->prng, count)];
}

#define PICK(draw, ...)                           \
    pick((draw), (const uint64_t[]){__VA_ARGS__}, \
         sizeof((const uint64_t[]){__VA_ARGS__}) / sizeof(uint64_t))

/* Returns a random relative frequency for a kind of fault. Half of the results are 0, which
 * disables the fault. */
static uint32_t weight(struct draw *draw, uint32_t weight_max)
{
    if (prng_chance(&draw->prng, 500000)) return 0;
    return (uint32_t)prng_between(&draw->prng, 1, weight_max);
}

static void draw_size(struct draw *draw, struct swarm *swarm)
{
    swarm->nodes_count = (uint32_t)PICK(draw, 1, 2, 3, 3, 3, 3, 3, 4, 5, 5);
    swarm->founders_count = swarm->nodes_count;
    swarm->clients_count = (uint32_t)prng_between(&draw->prng, 1, SIM_CLIENTS_MAX);
    swarm->keys_count = (uint32_t)prng_between(&draw->prng, 1, SIM_KEYS_MAX);
    swarm->storm_ns = PICK(draw, 4, 8, 12, 24) * SIM_S;
    swarm->election_timeout_ns = PICK(draw, 100, 300, 300) * SIM_MS;
    swarm->bootstrap_spread_ns = PICK(draw, 1, 100, 1000, 2000) * SIM_MS;
    swarm->memtable_rows_max = (uint32_t)PICK(draw, 2, 4, 8, 16, 64);
    swarm->memtable_age_ns = PICK(draw, 20, 100, 500, 5000) * SIM_MS;
    swarm->log_retain_bytes = PICK(draw, 0, 2048, 16384, 1u << 20);
    swarm->has_snapshots = prng_chance(&draw->prng, 500000);
    swarm->log_cache_bytes = PICK(draw, 1, 1024, 8192, 1u << 20);
    swarm->snapshot_chunk_bytes = (uint32_t)PICK(draw, 1024, 1024, 4096);
}

static void draw_network(struct draw *draw, struct swarm *swarm)
{
    swarm->is_datagram = prng_chance(&draw->prng, 500000);
    swarm->delay_min_ns = PICK(draw, 20, 100, 1000, 5000) * SIM_US;
    swarm->delay_mean_ns = PICK(draw, 50, 200, 2000, 10000, 30000) * SIM_US;
    swarm->loss_ppm = (uint32_t)PICK(draw, 0, 1000, 20000, 100000);
    swarm->duplicate_ppm = (uint32_t)PICK(draw, 0, 10000, 100000, 300000);
    swarm->duplicate_delay_ns = PICK(draw, 5, 100, 2000) * SIM_MS;
    swarm->reset_ppm = (uint32_t)PICK(draw, 0, 0, 500, 3000);
    swarm->turn_delay_ns = PICK(draw, 1, 50, 500) * SIM_US;
    swarm->clock_ppm_max = (int32_t)PICK(draw, 0, 50, 500);
}

static void draw_disk(struct draw *draw, struct swarm *swarm)
{
    swarm->commit_min_ns = PICK(draw, 20, 100, 500, 3000) * SIM_US;
    swarm->commit_mean_ns = PICK(draw, 50, 500, 5000, 20000) * SIM_US;
    swarm->flush_mean_ns = PICK(draw, 500, 5000, 50000, 300000) * SIM_US;
    swarm->log_read_mean_ns = PICK(draw, 50, 1000, 20000) * SIM_US;
    swarm->snapshot_mean_ns = PICK(draw, 100, 5000, 100000) * SIM_US;
    swarm->stall_ppm = (uint32_t)PICK(draw, 0, 0, 500, 5000);
    swarm->stall_mean_ns = PICK(draw, 100, 500, 1500) * SIM_MS;
}

static void draw_faults(struct draw *draw, struct swarm *swarm)
{
    swarm->fault_mean_ns = PICK(draw, 100, 300, 800, 2000) * SIM_MS;
    swarm->crash_weight = weight(draw, 4);
    swarm->crash_all_weight = weight(draw, 1);
    swarm->stop_weight = weight(draw, 2);
    swarm->partition_weight = weight(draw, 6);
    swarm->pause_weight = weight(draw, 3);
    swarm->clock_weight = weight(draw, 1);
    swarm->reset_weight = weight(draw, 2);
    swarm->hang_weight = weight(draw, 2);
    swarm->transfer_weight = weight(draw, 2);
    swarm->hang_mean_ns = PICK(draw, 100, 700, 2000) * SIM_MS;
    swarm->commit_error_ppm = (uint32_t)PICK(draw, 0, 0, 0, 1000);
    swarm->crash_in_commit_ppm = (uint32_t)PICK(draw, 0, 500, 2000, 10000);
    swarm->crash_in_flush_ppm = (uint32_t)PICK(draw, 0, 5000, 20000, 100000);
    swarm->crash_at_point_ppm = (uint32_t)PICK(draw, 0, 5000, 50000, 300000);
    swarm->down_mean_ns = PICK(draw, 20, 200, 1000) * SIM_MS;
    swarm->partition_mean_ns = PICK(draw, 100, 500, 2000) * SIM_MS;
    swarm->pause_mean_ns = PICK(draw, 20, 300, 1000) * SIM_MS;
    swarm->pause_max_ns = 3 * SIM_S;
}

static void draw_workload(struct draw *draw, struct swarm *swarm)
{
    swarm->think_mean_ns = PICK(draw, 1, 10, 50, 200) * SIM_MS;
    swarm->keyed_ppm = (uint32_t)PICK(draw, 0, 200000, 500000, 1000000);
    swarm->read_ppm = (uint32_t)PICK(draw, 50000, 300000, 700000);
    swarm->request_timeout_ns = PICK(draw, 100, 500, 2000) * SIM_MS;
    swarm->records_max = (uint32_t)PICK(draw, 0, 0, 8, 40);
    swarm->future_token_ppm = (uint32_t)PICK(draw, 0, 0, 0, 20000);
    swarm->reads_are_inline = prng_chance(&draw->prng, 400000);
    swarm->late_repeat_ppm = swarm->future_token_ppm > 0 ? 100000 : 0;
}

/* Generates further parameters of a run from a separate random stream, so that they do not affect
 * the other parameters of a seed. */
static void draw_more(struct draw *draw, struct swarm *swarm)
{
    swarm->class_cut_ppm = (uint32_t)PICK(draw, 0, 0, 300000, 700000);
    swarm->moment_mean_ns = PICK(draw, 0, 0, 500, 2000) * SIM_MS;
    swarm->rot_weight = (uint32_t)PICK(draw, 0, 0, 0, 1);
    swarm->padding_max = (uint32_t)PICK(draw, 0, 0, 300, SIM_VALUE_BYTES_MAX);
    swarm->limits_divisor = (uint32_t)PICK(draw, 1, 1, 512, 1024);
    swarm->full_weight = (uint32_t)PICK(draw, 0, 0, 0, 1);
    bool is_slow = prng_chance(&draw->prng, 250000);
    for (uint32_t c = 0; c < PEER_CLASSES_COUNT; c++) {
        uint64_t rate = PICK(draw, 0, 20000, 100000, 1000000);
        swarm->bytes_per_s[c] = is_slow ? rate : 0;
    }
    swarm->queue_bytes_max = PICK(draw, 4096, 32768, 1u << 20);
    swarm->alter_ppm = (uint32_t)PICK(draw, 0, 100000);
    swarm->pause_again_ppm = (uint32_t)PICK(draw, 0, 300000);
}

static void draw_timed(struct draw *draw, struct swarm *swarm)
{
    bool is_older = prng_chance(&draw->prng, 200000);
    swarm->upgrade_ns = prng_below(&draw->prng, 8 * SIM_S);
    uint64_t older = FORMATS_OLDEST + swarm->upgrade_ns % (FORMATS_NEWEST - FORMATS_OLDEST);
    swarm->bootstrap_formats = is_older ? (uint8_t)older : FORMATS_NEWEST;
    swarm->history_bytes =
        PICK(draw, 1, 4096, 200000, SIM_HISTORY_AMPLE_BYTES, SIM_HISTORY_AMPLE_BYTES);
    swarm->watchers_count = weight(draw, 3);
    swarm->timed_ppm = (uint32_t)PICK(draw, 0, 0, 100000, 500000);
    swarm->ttl_s_max = (uint32_t)PICK(draw, 1, 2, 4);
}

/* ---- profiles, each of which stresses one fault or feature ---- */

static void profile_calm(struct swarm *swarm);

static void profile_crash(struct swarm *swarm)
{
    swarm->crash_weight = 4;
    swarm->crash_all_weight = 1;
    swarm->crash_in_commit_ppm = 5000;
    swarm->crash_in_flush_ppm = 50000;
    swarm->fault_mean_ns = 400 * SIM_MS;
    swarm->down_mean_ns = 50 * SIM_MS;
    swarm->commit_mean_ns = 5 * SIM_MS;
    swarm->flush_mean_ns = 50 * SIM_MS;
}

static void profile_reads(struct swarm *swarm)
{
    swarm->read_ppm = 700000;
    swarm->think_mean_ns = 2 * SIM_MS;
    swarm->memtable_rows_max = 2;
    swarm->flush_mean_ns = 5 * SIM_MS;
    swarm->pause_weight = 4;
    swarm->partition_weight = 4;
    swarm->duplicate_ppm = 200000;
    swarm->reads_are_inline = false;
}

static void profile_network(struct swarm *swarm)
{
    swarm->partition_weight = 6;
    swarm->reset_weight = 2;
    swarm->pause_weight = 2;
    swarm->crash_weight = 1;
    swarm->fault_mean_ns = 300 * SIM_MS;
}

static void profile_snapshots(struct swarm *swarm)
{
    swarm->has_snapshots = true;
    swarm->nodes_count = TL_MAX(swarm->nodes_count, 3);
    swarm->log_retain_bytes = 2048;
    swarm->log_cache_bytes = 1024;
    swarm->snapshot_chunk_bytes = 1024;
    swarm->memtable_rows_max = 4;
    swarm->flush_mean_ns = 5 * SIM_MS;
    swarm->think_mean_ns = 2 * SIM_MS;
    swarm->read_ppm = 100000;
    swarm->partition_weight = 6;
    swarm->crash_weight = 4;
    swarm->fault_mean_ns = 300 * SIM_MS;
    swarm->down_mean_ns = 1000 * SIM_MS;
    swarm->partition_mean_ns = 2000 * SIM_MS;
    swarm->crash_at_point_ppm = 100000;
}

/* Configures a run in which machines join and leave, usually several at once. */
static void profile_membership(struct swarm *swarm)
{
    swarm->founders_count = 1 + swarm->clients_count % 4;
    swarm->nodes_count = TL_MIN(swarm->founders_count + 3, SIM_SMALL_NODES_MAX);
    swarm->storm_ns = 20 * SIM_S;
    swarm->operator_mean_ns = 500 * SIM_MS;
    swarm->fault_mean_ns = 500 * SIM_MS;
    swarm->partition_mean_ns = TL_MIN(swarm->partition_mean_ns, 500 * SIM_MS);
    swarm->crash_weight = 4;
    swarm->partition_weight = 4;
    swarm->crash_at_point_ppm = TL_MAX(swarm->crash_at_point_ppm, 20000);
    swarm->election_timeout_ns = 100 * SIM_MS;
    swarm->loss_ppm = TL_MIN(swarm->loss_ppm, 20000);
    swarm->delay_mean_ns = TL_MIN(swarm->delay_mean_ns, 2 * SIM_MS);
    swarm->commit_mean_ns = TL_MIN(swarm->commit_mean_ns, 5 * SIM_MS);
}

/* Configures a run in which disks are emptied, and their nodes rejoin without an operator. */
static void profile_wipes(struct swarm *swarm)
{
    swarm->founders_count = 3 + 2 * (swarm->clients_count % 2);
    swarm->nodes_count = swarm->founders_count;
    swarm->wipes_most = swarm->founders_count == 3 && swarm->keys_count % 2 == 0;
    swarm->storm_ns = swarm->wipes_most ? 8 * SIM_S : 30 * SIM_S;
    swarm->wipe_weight = swarm->wipes_most ? 0 : 4;
    swarm->fault_mean_ns = TL_MAX(swarm->fault_mean_ns, 800 * SIM_MS);
    swarm->crash_weight = 2;
    swarm->partition_weight = 1;
    swarm->partition_mean_ns = TL_MIN(swarm->partition_mean_ns, 500 * SIM_MS);
    swarm->loss_ppm = TL_MIN(swarm->loss_ppm, 20000);
}

/* Configures a run in which disks are replaced by older copies, between crashes and partitions. */
static void profile_rollback(struct swarm *swarm)
{
    swarm->founders_count = 3 + 2 * (swarm->clients_count % 2);
    swarm->nodes_count = swarm->founders_count;
    swarm->storm_ns = 40 * SIM_S;
    swarm->rollback_weight = 12;
    swarm->fault_mean_ns = 400 * SIM_MS;
    swarm->crash_weight = 3;
    swarm->crash_all_weight = swarm->hang_weight = swarm->pause_weight = swarm->stop_weight = 0;
    swarm->partition_weight = 2;
    swarm->partition_mean_ns = TL_MIN(swarm->partition_mean_ns, 500 * SIM_MS);
    swarm->down_mean_ns = TL_MIN(swarm->down_mean_ns, 200 * SIM_MS);
    swarm->loss_ppm = 0;
    swarm->delay_mean_ns = TL_MIN(swarm->delay_mean_ns, 2 * SIM_MS);
    swarm->commit_mean_ns = TL_MIN(swarm->commit_mean_ns, 5 * SIM_MS);
}

/* Configures a run with both membership changes and emptied disks, and up to five voters. */
static void profile_churn(struct swarm *swarm)
{
    profile_membership(swarm);
    swarm->founders_count = 4;
    swarm->nodes_count = SIM_SMALL_NODES_MAX;
    swarm->storm_ns = 30 * SIM_S;
    swarm->operator_mean_ns = 2 * SIM_S;
    swarm->wipe_weight = 2;
}

/* Configures a run in which log commits hang on one node or on all nodes. */
static void profile_hangs(struct swarm *swarm)
{
    swarm->hang_weight = 6;
    swarm->hang_mean_ns = TL_MAX(swarm->hang_mean_ns, 700 * SIM_MS);
    swarm->crash_weight = 1;
    swarm->crash_all_weight = 0;
}

/* Disables the faults, and runs enough clients that there is always something to write. */
static void make_healthy(struct swarm *swarm)
{
    profile_calm(swarm);
    swarm->founders_count = swarm->nodes_count = 3;
    swarm->crash_weight = swarm->crash_all_weight = swarm->stop_weight = swarm->hang_weight = 0;
    swarm->partition_weight = swarm->pause_weight = swarm->clock_weight = swarm->reset_weight = 0;
    swarm->wipe_weight = swarm->transfer_weight = 0;
    swarm->future_token_ppm = 0; /* no future timestamps from clients, and no suspended machines */
    swarm->class_cut_ppm = 0;
    swarm->moment_mean_ns = 0;
    swarm->rot_weight = swarm->full_weight = 0;
    swarm->padding_max = 0;
    memset(swarm->bytes_per_s, 0, sizeof swarm->bytes_per_s);
    swarm->delay_min_ns = 100 * SIM_US;
    swarm->delay_mean_ns = SIM_MS;
    swarm->storm_ns = 24 * SIM_S;
    swarm->clients_count = SIM_CLIENTS_MAX;
    swarm->think_mean_ns = SIM_MS;
    swarm->read_ppm = 50000;
}

/* Configures a run whose only fault is that log commits hang on all nodes at once, which must not
 * cause an election. */
static void profile_stalls(struct swarm *swarm)
{
    make_healthy(swarm);
    swarm->hangs_all = true;
    swarm->hang_weight = 1;
    swarm->hang_mean_ns = 700 * SIM_MS;
    swarm->fault_mean_ns = SIM_S;
    swarm->commit_mean_ns = 20 * SIM_MS;
}

/* Configures a run in which only the leader's log commits hang, so that the leader must step
 * down. */
static void profile_handover(struct swarm *swarm)
{
    make_healthy(swarm);
    swarm->founders_count = swarm->nodes_count = 3 + 2 * (swarm->keys_count % 2);
    swarm->hangs_leader = true;
    swarm->think_mean_ns = 10 * SIM_MS;
    swarm->hang_weight = 1;
    swarm->fault_mean_ns = SIM_S;
    swarm->commit_min_ns = 100 * SIM_US;
    swarm->commit_mean_ns = TL_MIN(swarm->commit_mean_ns, 5 * SIM_MS);
}

/* Configures a run that isolates one follower at a time, which must not disturb the other nodes. */
static void profile_isolation(struct swarm *swarm)
{
    make_healthy(swarm);
    swarm->founders_count = swarm->nodes_count = 3 + 2 * (swarm->keys_count % 2);
    swarm->isolates = true;
    swarm->partition_weight = 1;
    swarm->partition_mean_ns = 700 * SIM_MS;
    swarm->fault_mean_ns = 3 * SIM_S;
    swarm->think_mean_ns = 20 * SIM_MS;
}

/* Configures a run with frequent leadership transfers and clean stops. */
static void profile_transfers(struct swarm *swarm)
{
    swarm->transfer_weight = 8;
    swarm->stop_weight = 3;
    swarm->crash_weight = 1;
    swarm->partition_weight = 1;
    swarm->crash_all_weight = 0;
    swarm->fault_mean_ns = 200 * SIM_MS;
    swarm->down_mean_ns = 50 * SIM_MS;
}

/* Configures a run in which wall clocks are far off, jump or stand still while leaders change.
 * Machines are also suspended, and requests are retried late. */
static void profile_clocks(struct swarm *swarm)
{
    swarm->has_wild_clocks = true;
    swarm->clock_weight = 6;
    swarm->transfer_weight = 2;
    swarm->crash_weight = 2;
    swarm->partition_weight = 2;
    swarm->hang_weight = 0;
    swarm->stall_ppm = 0;
    swarm->fault_mean_ns = 300 * SIM_MS;
    swarm->down_mean_ns = TL_MIN(swarm->down_mean_ns, 200 * SIM_MS);
    swarm->partition_mean_ns = TL_MIN(swarm->partition_mean_ns, 500 * SIM_MS);
    swarm->keyed_ppm = TL_MAX(swarm->keyed_ppm, 500000);
    swarm->read_ppm = TL_MIN(swarm->read_ppm, 300000);
    swarm->late_repeat_ppm = 300000;
    swarm->future_token_ppm = 5000;
    swarm->records_max = swarm->records_max == 8 ? 100 : swarm->records_max;
}

/* Configures a run that isolates leaders when they are elected or while they hand over, so that
 * later leaders decide the fate of their writes. */
static void profile_deposals(struct swarm *swarm)
{
    profile_calm(swarm);
    swarm->founders_count = swarm->nodes_count = 3 + 2 * (swarm->keys_count % 2);
    swarm->has_snapshots = true;
    swarm->depose_ppm = 500000;
    swarm->fault_mean_ns = 200 * SIM_MS;
    swarm->partition_mean_ns = 400 * SIM_MS;
    swarm->crash_weight = swarm->pause_weight = swarm->reset_weight = 1;
    swarm->crash_all_weight = swarm->stop_weight = swarm->clock_weight = swarm->hang_weight = 0;
    swarm->partition_weight = 0;
    swarm->transfer_weight = 3;
    swarm->down_mean_ns = 50 * SIM_MS;
    swarm->election_timeout_ns = 100 * SIM_MS;
    swarm->delay_mean_ns = TL_MIN(swarm->delay_mean_ns, 2 * SIM_MS);
    swarm->commit_mean_ns = TL_MIN(swarm->commit_mean_ns, 5 * SIM_MS);
    swarm->clients_count = SIM_CLIENTS_MAX;
    swarm->think_mean_ns = 2 * SIM_MS;
    swarm->read_ppm = 300000;
    swarm->request_timeout_ns = 2 * SIM_S;
    swarm->log_retain_bytes = 0;
    swarm->log_cache_bytes = 1;
    swarm->memtable_rows_max = 4;
}

/* Configures a run in which events such as votes or flushes trigger faults, mostly crashes. */
static void profile_moments(struct swarm *swarm)
{
    swarm->has_snapshots = true;
    swarm->nodes_count = TL_MAX(swarm->nodes_count, 3);
    swarm->founders_count = TL_MIN(swarm->founders_count, swarm->nodes_count);
    swarm->operator_mean_ns = swarm->keys_count % 2 == 0 ? 2 * SIM_S : 0;
    swarm->log_retain_bytes = 2048;
    swarm->moment_mean_ns = 300 * SIM_MS;
    swarm->transfer_weight = 3;
    swarm->partition_weight = 3;
    swarm->crash_weight = 1;
    swarm->crash_all_weight = 0;
    swarm->fault_mean_ns = 500 * SIM_MS;
    swarm->down_mean_ns = 50 * SIM_MS;
    swarm->partition_mean_ns = TL_MIN(swarm->partition_mean_ns, 500 * SIM_MS);
}

/* Configures a run with corrupted disks and crashes. */
static void profile_rot(struct swarm *swarm)
{
    swarm->founders_count = swarm->nodes_count = 3 + 2 * (swarm->clients_count % 2);
    swarm->storm_ns = 15 * SIM_S;
    /* Use few clients, so that all disks often have the same log. Only an entry that all other
     * disks have can be altered. */
    swarm->clients_count = TL_MIN(swarm->clients_count, 3);
    swarm->think_mean_ns = 50 * SIM_MS;
    swarm->rot_weight = 3;
    swarm->alter_ppm = 700000;
    swarm->crash_weight = 3;
    /* After a crash of all nodes, a node with an altered last log entry may be elected. */
    swarm->crash_all_weight = 3;
    swarm->stop_weight = 1;
    swarm->partition_weight = 1;
    swarm->wipe_weight = 0;
    swarm->fault_mean_ns = 500 * SIM_MS;
    swarm->partition_mean_ns = TL_MIN(swarm->partition_mean_ns, 500 * SIM_MS);
    swarm->down_mean_ns = TL_MIN(swarm->down_mean_ns, 200 * SIM_MS);
    swarm->loss_ppm = TL_MIN(swarm->loss_ppm, 20000);
}

/* Configures a run with large values, small replication windows, slow links and full queues. */
static void profile_large(struct swarm *swarm)
{
    swarm->nodes_count = TL_MAX(swarm->nodes_count, 3);
    swarm->founders_count = TL_MIN(swarm->founders_count, swarm->nodes_count);
    swarm->operator_mean_ns = 0;
    swarm->founders_count = swarm->nodes_count;
    swarm->clients_count = SIM_CLIENTS_MAX;
    swarm->think_mean_ns = 2 * SIM_MS;
    swarm->read_ppm = 100000;
    swarm->padding_max = SIM_VALUE_BYTES_MAX;
    swarm->limits_divisor = 1024;
    swarm->log_cache_bytes = 8192;
    swarm->memtable_rows_max = 64;
    swarm->queue_bytes_max = 16384;
    for (uint32_t c = 0; c < PEER_CLASSES_COUNT; c++) {
        swarm->bytes_per_s[c] = TL_MAX(swarm->bytes_per_s[c], 200000);
    }
    swarm->partition_weight = 4;
    swarm->crash_weight = 2;
    swarm->storm_ns = TL_MIN(swarm->storm_ns, 12 * SIM_S);
}

/* Configures a run in which file systems become full and are freed again. */
static void profile_full(struct swarm *swarm)
{
    swarm->founders_count = swarm->nodes_count = TL_MAX(swarm->nodes_count, 3);
    swarm->storm_ns = TL_MAX(swarm->storm_ns, 12 * SIM_S);
    swarm->full_weight = 4;
    swarm->fault_mean_ns = TL_MAX(swarm->fault_mean_ns, 800 * SIM_MS);
    swarm->crash_weight = 1;
    swarm->partition_weight = 1;
    swarm->transfer_weight = 1;
    swarm->hang_weight = swarm->crash_all_weight = 0;
    swarm->partition_mean_ns = TL_MIN(swarm->partition_mean_ns, 500 * SIM_MS);
}

/* Configures a run that pauses processes for longer than the timeout of a log commit. A resumed
 * node must see that the commit has completed before it checks the timeout. */
static void profile_pauses(struct swarm *swarm)
{
    make_healthy(swarm);
    swarm->storm_ns = 60 * SIM_S;
    swarm->clients_count = TL_MIN(swarm->clients_count, 3);
    swarm->think_mean_ns = 20 * SIM_MS;
    swarm->commit_mean_ns = 20 * SIM_MS;
    swarm->pause_weight = 1;
    swarm->fault_mean_ns = 5 * SIM_S;
    swarm->pause_mean_ns = 25 * SIM_S;
    swarm->pause_max_ns = 25 * SIM_S;
    swarm->pause_again_ppm = 500000;
}

/* Configures a run in which followers are isolated while they receive a snapshot. */
static void profile_absences(struct swarm *swarm)
{
    make_healthy(swarm);
    swarm->has_snapshots = true;
    swarm->storm_ns = 80 * SIM_S;
    swarm->clients_count = TL_MIN(swarm->clients_count, 3);
    swarm->think_mean_ns = 20 * SIM_MS;
    swarm->log_retain_bytes = 0;
    swarm->log_cache_bytes = 1;
    swarm->memtable_rows_max = 2;
    swarm->partition_weight = 1;
    swarm->crash_weight = 0;
    swarm->partition_mean_ns = SIM_S;
    swarm->fault_mean_ns = 4 * SIM_S;
    swarm->absent_ppm = 300000;
}

/* Configures a sharded cluster whose clients use any node. The members do not change, and their
 * disks do not fail. */
static void profile_shards(struct swarm *swarm)
{
    swarm->founders_count = swarm->nodes_count = 4 + swarm->clients_count % 3;
    if (swarm->keys_count % 2 == 0) {
        swarm->shards_count = (uint16_t)(swarm->nodes_count / 2);
    } else {
        swarm->replicas_count = (uint16_t)(1 + swarm->keys_count / 2 % 3);
    }
    swarm->keys_count = SIM_KEYS_MAX; /* enough keys to use several tablets */
    /* Keep almost no log, so that many tablets need a snapshot at the same time. */
    if (swarm->has_snapshots) {
        swarm->log_retain_bytes = 0;
        swarm->log_cache_bytes = 1;
        swarm->memtable_rows_max = 2;
        swarm->memtable_age_ns = 100 * SIM_MS;
        swarm->down_mean_ns = SIM_S;
    }
    swarm->storm_ns = 6 * SIM_S;
    swarm->election_timeout_ns = 300 * SIM_MS;
    swarm->think_mean_ns = TL_MAX(swarm->think_mean_ns, 10 * SIM_MS);
    swarm->read_ppm = TL_MAX(swarm->read_ppm, 300000);
    swarm->fault_mean_ns = TL_MAX(swarm->fault_mean_ns, 300 * SIM_MS);
    swarm->crash_weight = TL_MAX(swarm->crash_weight, 2);
    swarm->partition_weight = TL_MAX(swarm->partition_weight, 2);
    swarm->reset_weight = TL_MAX(swarm->reset_weight, 1);
    swarm->operator_mean_ns = 0;
    swarm->wipe_weight = swarm->rollback_weight = swarm->rot_weight = swarm->full_weight = 0;
    /* Clients send no future timestamps, which would not advance a sharded cluster's clocks. */
    swarm->future_token_ppm = 0;
    swarm->limits_divisor = 1;
    /* The bandwidth is unlimited, because the many tablets send many heartbeats. */
    memset(swarm->bytes_per_s, 0, sizeof swarm->bytes_per_s);
}

/* Configures a run with partitions so long that nodes accept writes without a quorum. Causally
 * consistent clients write the same few keys on both sides. */
static void profile_tentative(struct swarm *swarm)
{
    profile_calm(swarm);
    swarm->founders_count = swarm->nodes_count = 2 + swarm->clients_count % 4;
    swarm->causal_ppm = 800000;
    swarm->think_mean_ns = TL_MAX(swarm->think_mean_ns, 50 * SIM_MS);
    swarm->read_ppm = 500000;
    swarm->keyed_ppm = TL_MIN(swarm->keyed_ppm, 200000);
    swarm->storm_ns = 24 * SIM_S;
    swarm->fault_mean_ns = SIM_S;
    swarm->partition_weight = 4;
    swarm->partition_mean_ns = 2 * SIM_S;
    swarm->class_cut_ppm = 0;
    swarm->crash_weight = 1;
    swarm->reset_weight = 1;
    swarm->crash_all_weight = swarm->hang_weight = swarm->wipe_weight = 0;
    swarm->rot_weight = swarm->full_weight = 0;
    swarm->future_token_ppm = 0;
    /* Use the large default limit on idempotency records: a full table would delay committing
     * writes that were accepted without a quorum. */
    swarm->records_max = 0;
    swarm->request_timeout_ns = 2 * SIM_S;
    swarm->down_mean_ns = 200 * SIM_MS;
    swarm->crash_in_commit_ppm = 2000;
    swarm->election_timeout_ns = 300 * SIM_MS;
    swarm->delay_mean_ns = TL_MIN(swarm->delay_mean_ns, 2 * SIM_MS);
    swarm->commit_mean_ns = TL_MIN(swarm->commit_mean_ns, 5 * SIM_MS);
    if (swarm->nodes_count < 4 || swarm->keys_count % 4 != 1) return;
    swarm->shards_count = 2;
    swarm->keys_count = SIM_KEYS_MAX; /* enough keys to use several tablets */
    swarm->storm_ns = 8 * SIM_S;
    swarm->limits_divisor = 1;
    /* The bandwidth is unlimited, because the many tablets send many heartbeats. */
    memset(swarm->bytes_per_s, 0, sizeof swarm->bytes_per_s);
}

/* Configures a run in which replicas move constantly, because shards, members and disks change,
 * even during earlier moves. Other faults are rarer, because most changes need a quorum of the
 * metadata group. */
static void profile_rebalance(struct swarm *swarm)
{
    bool has_wipes = swarm->clients_count % 2 == 0;
    profile_shards(swarm);
    swarm->nodes_count = SIM_SMALL_NODES_MAX;
    if (swarm->shards_count > 0) {
        /* A sharded cluster gets more machines, so that it can lose a member. */
        swarm->founders_count = SIM_SMALL_NODES_MAX - 1;
        swarm->shards_count = 2;
    }
    swarm->storm_ns = 12 * SIM_S;
    swarm->operator_mean_ns = 500 * SIM_MS;
    /* With a fixed number of replicas per shard, the number of members determines the number of
     * shards. */
    swarm->reshard_ppm = swarm->replicas_count > 0 ? 50000 : 800000;
    swarm->wipe_weight = has_wipes;
    swarm->crash_at_point_ppm = 30000;
    swarm->fault_mean_ns = TL_MAX(swarm->fault_mean_ns, 800 * SIM_MS);
    swarm->crash_in_commit_ppm = swarm->crash_in_flush_ppm = swarm->commit_error_ppm = 0;
    swarm->crash_all_weight = swarm->hang_weight = swarm->stall_ppm = 0;
    swarm->moment_mean_ns = 0;
    swarm->down_mean_ns = TL_MIN(swarm->down_mean_ns, 200 * SIM_MS);
    swarm->delay_mean_ns = TL_MIN(swarm->delay_mean_ns, 2 * SIM_MS);
    swarm->commit_mean_ns = TL_MIN(swarm->commit_mean_ns, 2 * SIM_MS);
    swarm->snapshot_mean_ns = TL_MIN(swarm->snapshot_mean_ns, 5 * SIM_MS);
}

/* Configures a run without faults that reshards back and forth while slow scans are in progress. */
static void profile_reshards(struct swarm *swarm)
{
    profile_rebalance(swarm);
    swarm->founders_count = SIM_SMALL_NODES_MAX;
    swarm->shards_count = 2;
    swarm->replicas_count = 0;
    swarm->reshard_ppm = 1000000;
    swarm->operator_mean_ns = 200 * SIM_MS;
    swarm->fault_mean_ns = 1000 * SIM_S;
    swarm->crash_at_point_ppm = 0;
    swarm->read_ppm = 500000;
    swarm->delays_scans = true;
    swarm->request_timeout_ns = 6 * SIM_S;
}

/* Configures a run with many watching clients, whose nodes are isolated, restart and need
 * snapshots. A quarter of the seeds also reshard. */
static void profile_watches(struct swarm *swarm)
{
    bool is_sharded = swarm->storm_ns == 4 * SIM_S;
    swarm->watchers_count = SIM_WATCHERS_MAX;
    swarm->timed_ppm = 200000;
    swarm->has_snapshots = true;
    if (is_sharded) {
        profile_rebalance(swarm);
        swarm->storm_ns = 8 * SIM_S;
        return;
    }
    swarm->founders_count = swarm->nodes_count = TL_MAX(swarm->nodes_count, 3);
    swarm->storm_ns = 16 * SIM_S;
    swarm->log_retain_bytes = 2048;
    swarm->log_cache_bytes = 1024;
    swarm->think_mean_ns = TL_MAX(swarm->think_mean_ns, 10 * SIM_MS);
    swarm->read_ppm = 50000;
    if (swarm->padding_max > 0) {
        /* Large values make a lagging watch need several messages to catch up. */
        swarm->padding_max = SIM_VALUE_BYTES_MAX;
        memset(swarm->bytes_per_s, 0, sizeof swarm->bytes_per_s);
    }
    swarm->partition_weight = 3;
    swarm->crash_weight = 2;
    swarm->crash_all_weight = 1;
    swarm->fault_mean_ns = 1500 * SIM_MS;
    swarm->partition_mean_ns = 3 * SIM_S;
}

/* Makes writes so rare that keys expire before they are written again. */
static void make_expiring(struct swarm *swarm)
{
    swarm->has_fast_clocks = swarm->clients_count % 2 == 0;
    swarm->timed_ppm = 900000;
    swarm->keys_count = SIM_KEYS_MAX;
    swarm->read_ppm = 50000;
    swarm->clock_weight = 1;
    swarm->transfer_weight = 2;
    swarm->crash_all_weight = 1;
}

/* Configures a run in which keys and leases expire despite elections, pauses and wrong clocks. */
static void profile_expiry(struct swarm *swarm)
{
    make_expiring(swarm);
    swarm->storm_ns = 20 * SIM_S;
    swarm->think_mean_ns = swarm->clients_count * (swarm->ttl_s_max == 1 ? 10 : 100) * SIM_MS;
    swarm->pause_weight = swarm->partition_weight = swarm->crash_weight = 2;
    swarm->pause_mean_ns = SIM_S;
    swarm->pause_in_turn_ppm = 200;
    swarm->fault_mean_ns = 800 * SIM_MS;
    swarm->partition_mean_ns = TL_MIN(swarm->partition_mean_ns, 500 * SIM_MS);
}

/* Configures a run in which all nodes restart more often than most keys expire, and disks are
 * nearly full. No fault delays a running leader, so keys must expire on time. */
static void profile_restarts(struct swarm *swarm)
{
    uint32_t nodes_count = swarm->nodes_count == 1 ? 1 : 3;
    uint32_t clients_count = swarm->clients_count;
    make_healthy(swarm);
    swarm->founders_count = swarm->nodes_count = nodes_count;
    swarm->clients_count = clients_count;
    make_expiring(swarm);
    swarm->is_punctual = true;
    swarm->storm_ns = 40 * SIM_S;
    swarm->ttl_s_max *= 6;
    swarm->think_mean_ns = clients_count * (clients_count <= 4 ? 100 : 3000) * SIM_MS;
    swarm->crash_all_weight = 3;
    swarm->full_weight = swarm->transfer_weight = 1;
    swarm->fault_mean_ns = 3 * SIM_S;
    swarm->commit_mean_ns = TL_MIN(swarm->commit_mean_ns, 5 * SIM_MS);
    swarm->flush_mean_ns = TL_MIN(swarm->flush_mean_ns, 5 * SIM_MS);
    swarm->log_read_mean_ns = TL_MIN(swarm->log_read_mean_ns, SIM_MS);
    swarm->has_snapshots = false;
}

/* Makes the machines fast, and the faults short and rare, so that many transactions commit. */
static void make_responsive(struct swarm *swarm)
{
    swarm->bootstrap_spread_ns = SIM_MS;
    swarm->memtable_rows_max = TL_MAX(swarm->memtable_rows_max, 8);
    swarm->delay_min_ns = TL_MIN(swarm->delay_min_ns, 100 * SIM_US);
    swarm->delay_mean_ns = TL_MIN(swarm->delay_mean_ns, SIM_MS);
    swarm->loss_ppm = TL_MIN(swarm->loss_ppm, 1000);
    swarm->reset_ppm = TL_MIN(swarm->reset_ppm, 100);
    swarm->commit_min_ns = TL_MIN(swarm->commit_min_ns, 500 * SIM_US);
    swarm->commit_mean_ns = TL_MIN(swarm->commit_mean_ns, SIM_MS);
    swarm->flush_mean_ns = TL_MIN(swarm->flush_mean_ns, 5 * SIM_MS);
    swarm->log_read_mean_ns = TL_MIN(swarm->log_read_mean_ns, SIM_MS);
    swarm->snapshot_mean_ns = TL_MIN(swarm->snapshot_mean_ns, 5 * SIM_MS);
    swarm->fault_mean_ns = 2 * SIM_S;
    swarm->partition_mean_ns = 300 * SIM_MS;
    swarm->down_mean_ns = 100 * SIM_MS;
    swarm->crash_in_commit_ppm = swarm->crash_in_flush_ppm = swarm->commit_error_ppm = 0;
    swarm->crash_at_point_ppm = swarm->hang_weight = swarm->stall_ppm = 0;
    swarm->moment_mean_ns = 0;
}

/* Configures a run without faults, in which many clients compete for transaction locks. */
static void make_undisturbed(struct swarm *swarm)
{
    profile_calm(swarm);
    swarm->is_undisturbed = true;
    swarm->step_fault_ppm = 0;
    swarm->clients_count = SIM_CLIENTS_MAX;
    swarm->request_timeout_ns = 2 * SIM_S;
    swarm->storm_ns = 3 * SIM_S;
}

/* Configures a run in which most writes are transactions across tablets, and most faults follow a
 * step of a two-phase commit. Each of these variants gets a sixth of the seeds: resharding, full
 * disks, expiring keys, damaged disks, and no faults. */
static void profile_transactions(struct swarm *swarm)
{
    uint32_t variant = (swarm->clients_count + swarm->keys_count) % 6;
    swarm->has_wild_clocks = swarm->clients_count % 2 == 0;
    swarm->clients_count = TL_MAX(swarm->clients_count, 4);
    (variant == 0 ? profile_rebalance : profile_shards)(swarm);
    make_responsive(swarm);
    swarm->storm_ns = 12 * SIM_S;
    swarm->cross_ppm = 600000;
    swarm->checkpoint_mean_ns = 200 * SIM_MS;
    swarm->step_fault_ppm = 20000;
    swarm->keyed_ppm = 500000;
    swarm->read_ppm = 400000;
    swarm->late_repeat_ppm = 50000;
    swarm->request_timeout_ns = TL_MAX(swarm->request_timeout_ns * 3 / 2, 300 * SIM_MS);
    swarm->think_mean_ns = 10 * SIM_MS;
    swarm->clock_weight = 2;
    swarm->pause_mean_ns = SIM_S;
    if (variant == 1) {
        swarm->full_weight = 4;
    } else if (variant == 2) {
        swarm->timed_ppm = 900000;
        swarm->ttl_s_max = 1;
        swarm->think_mean_ns = swarm->clients_count * 30 * SIM_MS;
        swarm->step_fault_ppm = 60000;
    } else if (variant == 3) {
        swarm->shards_count = 0;
        swarm->replicas_count = 3;
        swarm->rot_weight = 16;
        swarm->alter_ppm = 0;
        swarm->fault_mean_ns = 700 * SIM_MS;
    } else if (variant == 4) {
        make_undisturbed(swarm);
    }
}

/* Configures a run without faults, with round trips of 60 ms and the clients of contention.c. A
 * quarter of the seeds each have checkpoints, or a timeout that is shorter than the queue. */
static void profile_contention(struct swarm *swarm)
{
    uint32_t variant = swarm->clients_count % 4;
    swarm->has_snapshots = swarm->is_datagram = false;
    profile_shards(swarm);
    make_responsive(swarm);
    make_undisturbed(swarm);
    swarm->shards_count = 0;
    swarm->replicas_count = 3;
    swarm->is_contended = true;
    swarm->is_undisturbed = false; /* a transfer to the preferred leader aborts waiting attempts */
    swarm->cross_ppm = 1000000;
    swarm->watchers_count = 0;
    swarm->storm_ns = 20 * SIM_S;
    swarm->delay_min_ns = 30 * SIM_MS;
    swarm->think_mean_ns = SIM_MS;
    swarm->request_timeout_ns = variant == 0 ? 1500 * SIM_MS : 8 * SIM_S;
    swarm->checkpoint_mean_ns = variant == 1 ? SIM_S : 0;
}

/* Configures an unsharded run in which non-voting members form the cluster, join and leave. */
static void profile_learners(struct swarm *swarm)
{
    profile_churn(swarm);
    swarm->storm_ns = 12 * SIM_S;
    swarm->operator_mean_ns = SIM_S;
    swarm->founders_count = 4 + swarm->clients_count % 2;
    swarm->non_voting_count = 2 + swarm->keys_count % 2;
}

/* Configures a light, steady load for long runs in which replicas move. */
static void make_steady(struct swarm *swarm)
{
    swarm->has_snapshots = true;
    /* Clients keep writing during a snapshot transfer, so the log must retain enough entries for
     * the receiver to catch up. */
    swarm->log_retain_bytes = swarm->log_cache_bytes = 65536;
    swarm->memtable_age_ns = 5 * SIM_S;
    swarm->padding_max = TL_MIN(swarm->padding_max, 300u);
    swarm->clients_count = SIM_CLIENTS_MAX;
    swarm->think_mean_ns = 100 * SIM_MS;
    swarm->read_ppm = 400000;
    swarm->cross_ppm = 100000;
    swarm->request_timeout_ns = 500 * SIM_MS;
    swarm->duplicate_delay_ns = 5 * SIM_MS;
    swarm->turn_delay_ns = 500 * SIM_US;
}

/* Configures a large sharded cluster with zones and spare machines, which must replace the members
 * lost in a few planned outages. A quarter of the seeds add random faults. */
static void profile_zones(struct swarm *swarm)
{
    static const uint32_t zones_counts[] = {3, 6, 4, 3};
    uint32_t nodes_count = swarm->nodes_count;
    uint32_t shard_size = 3 + swarm->keys_count % 3;
    uint32_t spares_count = swarm->clients_count % 3 * nodes_count / 16;
    swarm->zones_count = zones_counts[swarm->clients_count % TL_COUNT_OF(zones_counts)];
    profile_shards(swarm);
    make_responsive(swarm);
    swarm->nodes_count = nodes_count;
    swarm->founders_count = nodes_count - spares_count;
    swarm->shards_count = (uint16_t)TL_MIN(swarm->founders_count / shard_size, TABLETS_COUNT);
    swarm->replicas_count = 0;
    make_steady(swarm);
    swarm->storm_ns = 3600 * SIM_S;
    swarm->replace_after_ns = 4 * SIM_S;
    swarm->outages_count = 3;
    swarm->crash_all_weight = 0;
    if (!swarm->is_rough) profile_calm(swarm);
    if (!swarm->is_rough) swarm->fault_mean_ns = 1000000 * SIM_S;
}

/* Configures a small cluster that first has membership changes, full disks, long downtimes and
 * restarts of all nodes, and then faults that never end (lasting.c). */
static void profile_lasting(struct swarm *swarm)
{
    /* Reuse the randomly drawn upgrade time as the seed for choosing the cluster's layout. */
    struct draw draw;
    prng_init(&draw.prng, swarm->upgrade_ns);
    profile_shards(swarm);
    make_responsive(swarm);
    swarm->has_lasting_faults = true;
    swarm->founders_count = (uint32_t)PICK(&draw, 3, 3, 4, 5, 6, 7);
    swarm->nodes_count = swarm->founders_count + (uint32_t)PICK(&draw, 0, 1, 2, 2);
    swarm->zones_count = (uint32_t)PICK(&draw, 0, 0, 2, 3, 3, 4);
    uint64_t shards_count = PICK(&draw, 0, 1, 2, 3);
    swarm->shards_count = (uint16_t)TL_MIN(shards_count, swarm->founders_count / 2);
    swarm->replicas_count = 0;
    swarm->replace_after_ns = 4 * SIM_S;
    swarm->storm_ns = PICK(&draw, 3, 15) * SIM_S;
    swarm->operator_mean_ns = PICK(&draw, 0, 2, 4) * SIM_S;
    swarm->reshard_ppm = shards_count > 0 ? 400000 : 0;
    swarm->down_mean_ns = PICK(&draw, 100, 5000) * SIM_MS;
    swarm->crash_all_weight = swarm->full_weight = 1;
    make_steady(swarm);
    if (shards_count == 0) swarm->cross_ppm = 0;
    swarm->election_timeout_ns = 600 * SIM_MS; /* fewer heartbeats make a run faster */
    swarm->think_mean_ns = 200 * SIM_MS;
    swarm->records_max = 0; /* a full table of idempotency records would refuse writes */
}

/* Configures a small cluster whose machines are exchanged (exchange.c). */
static void profile_exchange(struct swarm *swarm)
{
    struct draw draw;
    prng_init(&draw.prng, swarm->upgrade_ns);
    profile_shards(swarm);
    make_responsive(swarm);
    make_steady(swarm);
    profile_calm(swarm);
    swarm->storm_ns = SIM_S;
    swarm->bootstrap_formats = FORMATS_NEWEST;
    swarm->election_timeout_ns = 600 * SIM_MS; /* fewer heartbeats make a run faster */
    swarm->think_mean_ns = 500 * SIM_MS;
    swarm->records_max = 0; /* a full table of idempotency records would refuse writes */

    swarm->founders_count = (uint32_t)PICK(&draw, 3, 3, 3, 4, 5, 6, 6);
    swarm->zones_count = (uint32_t)PICK(&draw, 0, 3);
    uint64_t kind = PICK(&draw, 0, 1, 1, 2);
    swarm->shards_count = (uint16_t)(kind == 1 ? swarm->founders_count / 3 : 0);
    swarm->replicas_count = kind == 2 ? 3 : 0;
    if (kind == 0) swarm->cross_ppm = 0;

    /* Only beyond a minute does the replacement come later than the demotion. */
    uint64_t after_s = PICK(&draw, 4, 4, 10, 10, 10, 150);
    swarm->replace_after_ns = after_s * SIM_S;
    swarm->remove_after_ns = PICK(&draw, 0, 0, 1, 2) * swarm->replace_after_ns;
    swarm->exchanges_count = after_s > 60 ? 3 : swarm->founders_count;
    swarm->nodes_count = swarm->founders_count + swarm->exchanges_count + 2;
}

static void profile_errors(struct swarm *swarm)
{
    swarm->commit_error_ppm = 5000;
    swarm->crash_weight = 2;
}

static void profile_calm(struct swarm *swarm)
{
    swarm->fault_mean_ns = 3600 * SIM_S;
    swarm->crash_in_commit_ppm = 0;
    swarm->crash_in_flush_ppm = 0;
    swarm->stall_ppm = 0;
    swarm->reset_ppm = 0;
    swarm->loss_ppm = 0;
    swarm->commit_error_ppm = 0;
    swarm->crash_at_point_ppm = 0;
    swarm->moment_mean_ns = 0;
}

/* Configures a run of another profile, with long keys. */
static void profile_keys(struct swarm *swarm)
{
    static void (*const applied[])(struct swarm *) = {profile_snapshots, profile_watches,
                                                      profile_expiry, profile_transactions};
    applied[swarm->upgrade_ns % TL_COUNT_OF(applied)](swarm);
    swarm->has_long_keys = true;
    swarm->keys_count = SIM_KEYS_MAX;
    /* The small limits and slow links of other runs could not carry a transaction of such keys. */
    swarm->limits_divisor = 1;
    swarm->queue_bytes_max = 1u << 20;
    memset(swarm->bytes_per_s, 0, sizeof swarm->bytes_per_s);
}

/* Configures a run of another profile, with lasting versions. */
static void profile_versions(struct swarm *swarm)
{
    static void (*const applied[])(struct swarm *) = {
        profile_crash,    profile_snapshots,    profile_expiry,       profile_clocks, profile_full,
        profile_reshards, profile_transactions, profile_transactions, profile_keys,   profile_rot};
    struct prng prng;
    prng_init(&prng, swarm->upgrade_ns);
    applied[prng_below(&prng, TL_COUNT_OF(applied))](swarm);
    swarm->has_versions = true;
    swarm->watchers_count = TL_MAX(swarm->watchers_count, 2);
    swarm->upgrade_ns /= 8;
    if (swarm->shards_count > 0) swarm->cross_ppm = TL_MAX(swarm->cross_ppm, 300000);
}

/* The number of profiles (predefined mixes of faults) in a seed's first random choice. Other
 * profiles use separate random draws, so that recorded seeds keep their behaviour, or run only on
 * request. */
#define PROFILES_DRAWN 11u
#define PROFILES_DRAWN_LATER 3u
#define PROFILES_DRAWN_LAST 7u
#define SHARDS_PPM 500000u
#define PROFILES_TIMED 3u /* the number of profiles for watches and expiry */
#define ZONES_NODES_COUNT 20u
#define TIMED_PPM 120000u
/* The share of sharded runs that compare the simulated logs with real LMDB logs. */
#define MIRROR_PPM 500000u

static const struct profile {
    const char *name;
    void (*apply)(struct swarm *swarm);
} profiles[] = {
    {"crash", profile_crash},           {"reads", profile_reads},
    {"network", profile_network},       {"snapshots", profile_snapshots},
    {"membership", profile_membership}, {"wipes", profile_wipes},
    {"churn", profile_churn},           {"hangs", profile_hangs},
    {"errors", profile_errors},         {"transfers", profile_transfers},
    {"stalls", profile_stalls},         {"rollback", profile_rollback},
    {"handover", profile_handover},     {"isolation", profile_isolation},
    {"moments", profile_moments},       {"rot", profile_rot},
    {"large", profile_large},           {"full", profile_full},
    {"deposals", profile_deposals},     {"pauses", profile_pauses},
    {"absences", profile_absences},     {"calm", profile_calm},
    {"clocks", profile_clocks},         {"shards", profile_shards},
    {"tentative", profile_tentative},   {"rebalance", profile_rebalance},
    {"reshards", profile_reshards},     {"transactions", profile_transactions},
    {"learners", profile_learners},     {"zones", profile_zones},
    {"lasting", profile_lasting},       {"keys", profile_keys},
    {"contention", profile_contention}, {"exchange", profile_exchange},
    {"versions", profile_versions},     {"watches", profile_watches},
    {"expiry", profile_expiry},         {"restarts", profile_restarts},
};

static const struct profile *find_profile(const char *name)
{
    for (size_t i = 0; i < TL_COUNT_OF(profiles); i++) {
        if (strcmp(profiles[i].name, name) == 0) return &profiles[i];
    }
    return NULL;
}

bool sim_profile_exists(const char *name)
{
    return find_profile(name) != NULL;
}

/* Sometimes enables sharding, or writes without a quorum, in a run with a random mix of faults. */
static void maybe_shard(struct swarm *swarm, uint64_t seed)
{
    static void (*const applied[])(struct swarm *) = {
        profile_rebalance, profile_rebalance, profile_shards, profile_tentative, profile_tentative};
    struct draw draw;
    prng_init(&draw.prng, seed ^ 0x736861726473);
    if (!prng_chance(&draw.prng, SHARDS_PPM)) return;
    applied[prng_below(&draw.prng, TL_COUNT_OF(applied))](swarm);
}

/* Adds transactions across tablets and checkpoints to a sharded run whose profile was chosen at
 * random. */
static void maybe_cross(struct swarm *swarm, uint64_t seed)
{
    if (swarm->shards_count == 0 && swarm->replicas_count == 0) return;
    struct draw draw;
    prng_init(&draw.prng, seed ^ 0x6163726f7373);
    swarm->cross_ppm = (uint32_t)PICK(&draw, 100000, 300000, 700000);
    swarm->checkpoint_mean_ns = PICK(&draw, 0, 100 * SIM_MS, SIM_S);
    swarm->step_fault_ppm = (uint32_t)PICK(&draw, 0, 10000, 30000);
}

/* Sometimes runs real LMDB logs beside the simulated logs of a sharded cluster, to test the tail
 * (the database of recent entries that all tablets share). A small tail is emptied often; a large
 * tail keeps entries until a truncation, a snapshot or a deletion affects them. */
static void maybe_mirror(struct swarm *swarm, uint64_t seed)
{
    bool has_tablets = swarm->shards_count > 0 || swarm->replicas_count > 0;
    bool changes_disks = swarm->rot_weight > 0 || swarm->rollback_weight > 0;
    struct draw draw;
    prng_init(&draw.prng, seed ^ 0x6d6972726f72);
    /* Real LMDB logs for a large cluster would need too much memory and too many files. */
    if (swarm->nodes_count > SIM_SMALL_NODES_MAX) return;
    /* Runs with permanent faults or contention are too long to add real LMDB logs. */
    if (swarm->has_lasting_faults || swarm->is_contended) return;
    if (!has_tablets || changes_disks || !prng_chance(&draw.prng, MIRROR_PPM)) return;
    swarm->mirror_tail_bytes = PICK(&draw, 8192, 16384, 65536, 1048576);
    if (swarm->crash_at_point_ppm > 0) {
        swarm->crash_in_drain_ppm = (uint32_t)PICK(&draw, 5000, 20000, 50000);
    }
}

void swarm_draw(struct swarm *swarm, const struct sim_options *options)
{
    uint64_t seed = options->seed;
    const char *profile = options->profile;
    struct draw draw;
    prng_init(&draw.prng, seed ^ 0x737761726d);
    *swarm = (struct swarm){};
    draw_size(&draw, swarm);
    draw_network(&draw, swarm);
    draw_disk(&draw, swarm);
    draw_faults(&draw, swarm);
    draw_workload(&draw, swarm);
    struct draw more;
    prng_init(&more.prng, seed ^ 0x6d6f7265);
    draw_more(&more, swarm);
    struct draw timed;
    prng_init(&timed.prng, seed ^ 0x7761746368);
    draw_timed(&timed, swarm);
    if (profile != NULL && find_profile(profile)->apply == profile_zones) {
        swarm->nodes_count = options->nodes_count > 0 ? options->nodes_count : ZONES_NODES_COUNT;
        swarm->is_rough = seed % 4 == 0;
        profile_zones(swarm);
    } else if (profile != NULL) {
        find_profile(profile)->apply(swarm);
    } else if (prng_chance(&timed.prng, TIMED_PPM)) {
        profiles[TL_COUNT_OF(profiles) - 1 - prng_below(&timed.prng, PROFILES_TIMED)].apply(swarm);
    } else if (prng_chance(&draw.prng, 500000)) {
        profiles[prng_below(&draw.prng, PROFILES_DRAWN)].apply(swarm);
    } else if (prng_chance(&draw.prng, 60000 * PROFILES_DRAWN_LATER)) {
        profiles[PROFILES_DRAWN + prng_below(&draw.prng, PROFILES_DRAWN_LATER)].apply(swarm);
    } else if (prng_chance(&more.prng, 60000 * PROFILES_DRAWN_LAST)) {
        uint32_t first = PROFILES_DRAWN + PROFILES_DRAWN_LATER;
        profiles[first + prng_below(&more.prng, PROFILES_DRAWN_LAST)].apply(swarm);
    } else {
        maybe_shard(swarm, seed);
    }
    bool is_rot_possible =
        swarm->rollback_weight == 0 && swarm->operator_mean_ns == 0 && !swarm->wipes_most;
    if (!is_rot_possible) swarm->rot_weight = 0;
    if (swarm->rot_weight == 0) swarm->alter_ppm = 0;
    if (swarm->rollback_weight > 0 || swarm->wipes_most) swarm->full_weight = 0;
    if (swarm->full_weight > 0) swarm->free_bytes_min = 16u << 20;
    if (profile == NULL) maybe_cross(swarm, seed);
    maybe_mirror(swarm, seed);
    struct draw patience;
    prng_init(&patience.prng, seed ^ 0x70617469656e74);
    swarm->patient_step = (uint32_t)PICK(&patience, 0, 0, 1, 1, 2);
    swarm->has_prefetch = seed % 4 == 3;
    /* The rebuild of a table delays its leader. */
    if (profile == NULL && seed % 7 == 5 && !swarm->is_punctual) swarm->page_full_ppm = 100000;
    swarm->has_ample_memory = profile == NULL && seed % 11 == 10 && !swarm->is_punctual;
    if (profile == NULL && seed % 3 == 1) {
        uint32_t groups_count = swarm->shards_count > 0 ? TABLETS_COUNT : 1;
        swarm->small_flush_bytes = (1 + seed % 5) * groups_count * MEMTABLE_PAGE_BYTES;
    }
}
