/* sim.h - the deterministic simulator of a whole cluster: nodes, disks, network, clients, faults
 * and checks, in virtual time (docs/testing/simulator.md).
 *
 * Role:       Runs one seed. The first phase, the storm, injects faults and checks only safety.
 *             Then all faults are healed, and the cluster must recover. The same seed and options
 *             produce the same trace.
 * Thread:     one at a time in a process.
 */

#ifndef TL_SIM_H
#define TL_SIM_H

#include <stdint.h>

#include "version_counters.h"

/* Event counters, which show whether a batch of seeds has exercised each feature. */
#define SIM_COUNTERS(X)         \
    X(events)                   \
    X(elections_started)        \
    X(leaders)                  \
    X(crashes)                  \
    X(crashes_in_commit)        \
    X(crashes_in_flush)         \
    X(commits_kept)             \
    X(commits_lost)             \
    X(stops)                    \
    X(starts)                   \
    X(pauses)                   \
    X(pauses_again)             \
    X(pauses_noticed)           \
    X(clock_jumps)              \
    X(sleeps)                   \
    X(late_repeats)             \
    X(disk_stalls)              \
    X(freezes)                  \
    X(flushes)                  \
    X(rebuilds)                 \
    X(sweeping_flushes)         \
    X(memtable_growths)         \
    X(memtable_shrinks)         \
    X(entries_truncated)        \
    X(entries_deleted)          \
    X(entries_committed)        \
    X(forwards)                 \
    X(read_rounds)              \
    X(reads_checked)            \
    X(scans_checked)            \
    X(reads_fetched)            \
    X(reads_of_past)            \
    X(txns_applied)             \
    X(reads_in_flush)           \
    X(writes_ok)                \
    X(writes_kept)              \
    X(writes_dropped)           \
    X(reads_alone)              \
    X(reads_kept)               \
    X(frames)                   \
    X(frames_lost)              \
    X(frames_duplicated)        \
    X(connections_reset)        \
    X(partitions)               \
    X(partitions_of_classes)    \
    X(frames_queued)            \
    X(sends_refused)            \
    X(outcomes_full)            \
    X(values_large)             \
    X(disks_near_full)          \
    X(leaders_filled)           \
    X(disks_full)               \
    X(maps_full)                \
    X(ends_by_full_disks)       \
    X(outcomes_no_space)        \
    X(outcomes_map_full)        \
    X(records_damaged)          \
    X(tables_suspected)         \
    X(items_damaged)            \
    X(heads_damaged)            \
    X(entries_altered)          \
    X(damage_found)             \
    X(ends_by_damage)           \
    X(ends_by_alteration)       \
    X(chain_mismatches)         \
    X(at_log_commit)            \
    X(at_conf)                  \
    X(at_truncation)            \
    X(at_chunk)                 \
    X(at_install)               \
    X(at_election)              \
    X(at_transfer)              \
    X(at_vote)                  \
    X(at_freeze)                \
    X(at_flush_begin)           \
    X(at_flush_done)            \
    X(at_forward)               \
    X(dedupe_hits)              \
    X(stale_sequences)          \
    X(copied_sessions)          \
    X(sessions_evicted)         \
    X(records_evicted)          \
    X(log_reads_peer)           \
    X(log_reads_apply)          \
    X(prefetches)               \
    X(outcomes_refused)         \
    X(outcomes_replaced)        \
    X(outcomes_unknown)         \
    X(replayed_at_start)        \
    X(bootstraps_with_crash)    \
    X(snapshots_sent)           \
    X(snapshots_delegated)      \
    X(snapshot_resumes)         \
    X(snapshots_failed)         \
    X(installs)                 \
    X(confs)                    \
    X(confs_joint)              \
    X(confs_truncated)          \
    X(joints_left_by_another)   \
    X(placements)               \
    X(reshards)                 \
    X(changes_complete)         \
    X(replicas_created)         \
    X(replicas_returned)        \
    X(replicas_destroyed)       \
    X(changes_refused)          \
    X(expulsions)               \
    X(disks_emptied)            \
    X(wipes_while_down)         \
    X(wipes_of_most)            \
    X(rollbacks)                \
    X(rollbacks_of_leaders)     \
    X(rollbacks_refused)        \
    X(transfers_asked)          \
    X(transfers_done)           \
    X(drains_complete)          \
    X(drains_undone)            \
    X(hangs)                    \
    X(stalls_judged)            \
    X(hangs_of_all)             \
    X(hangs_of_leaders)         \
    X(isolations)               \
    X(deposals)                 \
    X(read_replies)             \
    X(read_replies_joint)       \
    X(read_replies_learner)     \
    X(absences)                 \
    X(commit_errors)            \
    X(marks)                    \
    X(touches)                  \
    X(ranges_deleted)           \
    X(compound_txns)            \
    X(compactions)              \
    X(leases_granted)           \
    X(leases_in_tablets)        \
    X(leases_renewed)           \
    X(renewal_waits)            \
    X(leases_revoked)           \
    X(leases_refused)           \
    X(ticks)                    \
    X(keys_expired)             \
    X(leases_expired)           \
    X(expiries_after_election)  \
    X(stamps_checked)           \
    X(punctual_turns)           \
    X(pauses_in_turns)          \
    X(renewals_on_full_disks)   \
    X(ticks_on_full_disks)      \
    X(cross_then)               \
    X(cross_else)               \
    X(cross_failed)             \
    X(cross_read_only)          \
    X(cross_replayed)           \
    X(cross_fenced)             \
    X(cross_without_revision)   \
    X(resolved_commits)         \
    X(resolved_aborts)          \
    X(commands_locked)          \
    X(reads_of_pending)         \
    X(checkpoints)              \
    X(checkpoints_refused)      \
    X(at_step)                  \
    X(watches)                  \
    X(watches_resumed)          \
    X(watches_without_replica)  \
    X(watches_below_history)    \
    X(watches_proven)           \
    X(watches_compacted)        \
    X(watches_leaderless)       \
    X(watches_cut_off)          \
    X(watches_in_install)       \
    X(histories_grown)          \
    X(histories_shrunk)         \
    X(watch_messages_full)      \
    X(watch_events)             \
    X(watch_events_expired)     \
    X(mirrored_runs)            \
    X(tail_appends)             \
    X(tail_drains)              \
    X(tail_opens)               \
    X(tail_reads)               \
    X(tail_truncations)         \
    X(tail_installs)            \
    X(tail_destructions)        \
    X(tail_deletions)           \
    X(at_drain_before_commit)   \
    X(at_drain_after_commit)    \
    X(at_apply_begun)           \
    X(at_stage_begun)           \
    X(at_stage_chunk)           \
    X(at_stage_before_sync)     \
    X(at_stage_before_rename)   \
    X(at_stage_before_dir_sync) \
    X(at_stage_done)            \
    X(at_rebuild_written)       \
    X(at_rebuild_before_switch) \
    X(at_rebuild_after_switch)  \
    X(at_install_begun)         \
    X(at_switch_before_commit)  \
    X(at_switch_after_commit)   \
    X(at_install_published)     \
    X(at_delete_before)         \
    X(at_delete_half)           \
    X(at_conf_proposed)         \
    X(at_conf_before_commit)    \
    X(at_conf_after_commit)     \
    X(at_conf_applied)          \
    X(at_placement_proposed)    \
    X(at_placement_applied)     \
    X(at_create_begun)          \
    X(at_create_opened)         \
    X(at_create_before_commit)  \
    X(at_create_after_commit)   \
    X(at_replica_muted)         \
    X(at_destroy_before_commit) \
    X(at_destroy_after_commit)

/* The event counters that only a batch of the profile "rollback" must raise. Elsewhere an old copy
 * of a disk is usually refused before its node sends a Raft message. */
#define SIM_ROLLBACK_COUNTERS(X) X(rollback_messages)

/* The event counters for simulations of large clusters with zones, which run only on request. */
#define SIM_ZONES_COUNTERS(X) \
    X(zones_lost)             \
    X(zones_changed)          \
    X(voters_lost)            \
    X(voters_exchanged)       \
    X(demotions)              \
    X(replacements)           \
    X(replacements_by_spare)  \
    X(replacements_raced)     \
    X(replacements_paused)    \
    X(vacancies_filled)

/* The smallest and largest number of machines in a simulation of zone outages. */
#define SIM_ZONES_NODES_MIN 12u
#define SIM_NODES_MAX 128u

struct sim_counters {
#define SIM_COUNTER_FIELD(name) uint64_t name;
    SIM_COUNTERS(SIM_COUNTER_FIELD)
    SIM_ROLLBACK_COUNTERS(SIM_COUNTER_FIELD)
    SIM_ZONES_COUNTERS(SIM_COUNTER_FIELD)
#undef SIM_COUNTER_FIELD
    struct version_counters versions;
};

struct sim_options {
    uint64_t seed;
    /* The name of the fault profile to run, or NULL to choose it from the seed. */
    const char *profile;
    uint32_t nodes_count; /* the number of machines in the profile `zones`; 0 for the default */
    bool has_trace;       /* true to hash the trace, which takes a tenth of the run time */
    bool is_traced;       /* true to print every event of the run */
};

struct sim_result {
    bool is_violated;
    char violation[768];
    uint64_t trace_hash; /* the hash of all events of the run; 0 unless tracing is enabled */
    uint64_t end_ns;     /* the virtual time at the end of the run */
    struct sim_counters counters;
};

/* Runs one seed. A failed assertion also counts as a violation, and leaks the memory of the run. */
void sim_run(const struct sim_options *options, struct sim_result *out_result);

bool sim_profile_exists(const char *name);
void sim_counters_add(struct sim_counters *sum, const struct sim_counters *added);

#endif
