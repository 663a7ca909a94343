/* Tests of the causes in markers, and of the return of suspect tables to service. */

#include <limits.h>
#include <lmdb.h>
#include <stdio.h>
#include <stdlib.h>

#include "lmdb_fault.h"
#include "node_cluster.h"
#include "tests/lib/unit.h"
#include "trilith/store/table.h"

#define FLUSH_NS (40 * CLUSTER_S) /* a time in which every memtable is flushed */
#define VALUE "a value that is found in the file"

static struct node_group_status status_of(struct site *site)
{
    struct node_group_status status;
    site_status(site, &status);
    return status;
}

static bool is_damaged(void *site)
{
    return status_of(site).is_damaged;
}

static bool is_healthy(void *site)
{
    return !is_damaged(site);
}

static void put(struct site *site, const char *key, const char *value)
{
    struct kv_result result;
    cr_assert_eq(site_put(site, key, value, &result), TL_OK);
}

/* Returns the path of a group's first table, which is valid until the next call. */
static const char *dir_of(const struct site *site, raft_group group)
{
    static char path[256];
    (void)snprintf(path, sizeof path, "%s/kv.%u.0", site->dir, group);
    return path;
}

static void mark(const struct site *site, raft_group group, enum table_marker cause)
{
    cr_assert_eq(table_mark_damaged(dir_of(site, group), cause, NULL), TL_OK);
}

static void report(struct site *site, raft_group group, bool is_unproven)
{
    const struct tl_fault fault = {.reason = "a test says so", .is_unproven = is_unproven};
    node_report_read_error(site->node, group, TL_ERR_CORRUPT, &fault);
}

/* Runs a command of the shell in the directory of the data group's table. */
static void run_in_table(const struct site *site, const char *command)
{
    char line[PATH_MAX];
    (void)snprintf(line, sizeof line, "cd '%s' && %s", dir_of(site, NODE_DATA_GROUP), command);
    cr_assert_eq(system(line), 0);
}

/* Returns the leader of a new cluster, which has one key in its tables and one only in its logs. */
static struct site *fill(struct cluster *cluster, const char *flushed_value)
{
    struct site *leader = &cluster->sites[cluster_form(cluster)];
    put(leader, "flushed", flushed_value);
    cluster_pass(cluster, FLUSH_NS);
    put(leader, "logged", "v");
    return leader;
}

static void assert_serves(struct cluster *cluster, uint32_t count)
{
    cr_assert(cluster_run(cluster, 60 * CLUSTER_S, cluster_is_ready, cluster));
    put(&cluster->sites[cluster_await_leader(cluster)], "later", "v");
    cluster_pass(cluster, FLUSH_NS);
    for (struct site *site = cluster->sites; site < cluster->sites + count; site++) {
        cr_assert_str_eq(site_get(site, "flushed"), VALUE);
        cr_assert_str_eq(site_get(site, "logged"), "v");
        cr_assert_eq(status_of(site).flushed, status_of(site).state.index);
        cr_assert_eq(table_get_marker(dir_of(site, NODE_DATA_GROUP)), TABLE_MARKER_NONE);
    }
}

static void assert_never_returns(struct site *site)
{
    for (uint32_t i = 0; i < 2; i++) {
        cr_assert_not(cluster_run(site->cluster, 60 * CLUSTER_S, is_healthy, site));
        cr_assert_eq(table_get_marker(dir_of(site, NODE_DATA_GROUP)), TABLE_MARKER_UNUSABLE);
        site_kill(site);
        site_start(site);
    }
}

Test(node_recheck, no_cause_overwrites_evidence)
{
    struct cluster *cluster = cluster_create(1);
    struct site *site = &cluster->sites[cluster_form(cluster)];
    for (enum table_marker a = TABLE_MARKER_UNKNOWN; a <= TABLE_MARKER_UNUSABLE; a++) {
        for (enum table_marker b = TABLE_MARKER_UNKNOWN; b <= TABLE_MARKER_UNUSABLE; b++) {
            mark(site, 1, TABLE_MARKER_NONE);
            mark(site, 1, a);
            cr_assert_eq(table_get_marker(dir_of(site, 1)), a);
            mark(site, 1, b);
            enum table_marker both = table_get_marker(dir_of(site, 1));
            cr_assert_eq(table_marker_is_suspect(both), TL_MAX(a, b) <= TABLE_MARKER_CRASH);
            cr_assert_eq(both == TABLE_MARKER_CONFINED, a == TABLE_MARKER_CONFINED && a == b);
        }
    }
    cluster_destroy(cluster);
}

Test(node_recheck, all_running_replicas_return_after_a_failed_flush)
{
    for (uint32_t count = 1; count <= 3; count += 2) {
        struct cluster *cluster = cluster_create(count);
        (void)fill(cluster, VALUE);
        for (uint32_t i = 0; i < count; i++) cluster->sites[i].holds_flush = true;
        cluster_pass(cluster, FLUSH_NS);
        for (uint32_t i = 0; i < count; i++) {
            cluster->sites[i].holds_flush = false;
            cluster->sites[i].flush_err = TL_ERR_CORRUPT;
        }
        cluster_pass(cluster, CLUSTER_S);
        for (uint32_t i = 0; i < count; i++) {
            cr_assert_eq(table_get_marker(dir_of(&cluster->sites[i], 1)), TABLE_MARKER_ERROR);
            cluster->sites[i].flush_err = TL_OK;
        }
        assert_serves(cluster, count);
        cluster_destroy(cluster);
    }
}

Test(node_recheck, all_replicas_return_after_a_start_with_any_suspect_marker)
{
    struct cluster *cluster = cluster_create(3);
    (void)fill(cluster, VALUE);
    for (uint32_t i = 0; i < 3; i++) site_kill(&cluster->sites[i]);
    for (uint32_t i = 0; i < 3; i++) {
        mark(&cluster->sites[i], 0, TABLE_MARKER_UNKNOWN + i);
        mark(&cluster->sites[i], 1, TABLE_MARKER_UNKNOWN + i);
        cluster->sites[i].options.skips_start_check = true;
        site_start(&cluster->sites[i]);
        cr_assert_eq(table_get_marker(dir_of(&cluster->sites[i], 0)), TABLE_MARKER_NONE);
        cr_assert(is_damaged(&cluster->sites[i]));
    }
    assert_serves(cluster, 3);
    cluster_destroy(cluster);
}

Test(node_recheck, a_snapshot_is_preferred)
{
    struct cluster *cluster = cluster_create(3);
    struct site *site = fill(cluster, VALUE);
    report(site, NODE_DATA_GROUP, true);
    assert_serves(cluster, 3);
    cr_assert_eq(node_get_metrics(site->node)->snapshots_installed_count, 1);
    cluster_destroy(cluster);
}

/* The healthy replica can neither lead nor repair, and keeps the others from campaigning. */
Test(node_recheck, replicas_return_without_a_leader_if_the_healthy_peer_lags)
{
    struct cluster *cluster = cluster_create(3);
    cluster_compact_early(cluster);
    struct site *leader = fill(cluster, VALUE);
    struct site *lagging = &cluster->sites[(leader->place + 1) % 3];
    raft_index last = status_of(leader).state.index;
    site_kill(lagging);
    while (status_of(leader).raft.first < last + 200) put(leader, "k", VALUE);
    cluster_pass(cluster, FLUSH_NS);

    for (struct site *site = cluster->sites; site < cluster->sites + 3; site++) {
        if (site == lagging) continue;
        site_kill(site);
        mark(site, 1, TABLE_MARKER_CRASH);
    }
    for (uint32_t i = 0; i < 3; i++) site_start(&cluster->sites[i]);
    cr_assert_not(cluster_run(cluster, 20 * CLUSTER_S, is_healthy, leader));
    assert_serves(cluster, 3);
    cluster_destroy(cluster);
}

Test(node_recheck, evidence_stays_although_the_file_is_intact)
{
    struct cluster *cluster = cluster_create(1);
    struct site *site = fill(cluster, VALUE);
    report(site, NODE_DATA_GROUP, false);
    report(site, NODE_DATA_GROUP, true);
    assert_never_returns(site);

    report(site, 0, false);
    site_kill(site);
    cr_assert_eq(site_try_start(site), TL_ERR_CORRUPT);
    cluster_destroy(cluster);
}

Test(node_recheck, a_failed_checksum_turns_a_suspicion_into_evidence)
{
    struct cluster *cluster = cluster_create(1);
    struct site *site = fill(cluster, VALUE);
    site_kill(site);
    run_in_table(site, "LC_ALL=C sed -i s/found/bound/g data.mdb && touch damaged");
    site_start(site);
    assert_never_returns(site);
    cluster_destroy(cluster);
}

Test(node_recheck, an_intact_table_of_another_log_does_not_return)
{
    /* The table's last entry is beyond the log, in the core's memory, or only on the disk. */
    static const uint32_t puts_counts[] = {0, 1, 5};
    for (size_t n = 0; n < TL_COUNT_OF(puts_counts); n++) {
        struct cluster *other = cluster_create(1);
        struct site *source = fill(other, "another value");
        site_kill(source);
        char *source_dir = realpath(dir_of(source, 1), NULL);
        cr_assert_not_null(source_dir);
        char command[512];
        (void)snprintf(command, sizeof command, "cp '%s/data.mdb' .", source_dir);
        free(source_dir);

        struct cluster *cluster = cluster_create(1);
        struct site *site = &cluster->sites[cluster_form(cluster)];
        for (uint32_t i = 0; i < puts_counts[n]; i++) put(site, "k", "v");
        if (puts_counts[n] > 1) {
            /* A new term stores the commit index, and a start loads no entry before that index. */
            cluster_pass(cluster, FLUSH_NS);
            site_kill(site);
            site_start(site);
            (void)cluster_await_leader(cluster);
        }
        site_kill(site);
        run_in_table(site, command);
        mark(site, 1, TABLE_MARKER_ERROR);
        site_start(site);
        assert_never_returns(site);
        cluster_destroy(cluster);
        cluster_destroy(other);
    }
}

static bool has_job(void *context)
{
    const struct site *site = context;
    return site->snapshots_count > 0;
}

Test(node_recheck, an_error_of_lmdb_during_the_check_is_no_evidence)
{
    struct cluster *cluster = cluster_create(1);
    struct site *site = fill(cluster, VALUE);
    report(site, NODE_DATA_GROUP, true);
    site->holds_snapshots = true;
    cr_assert(cluster_run(cluster, 10 * CLUSTER_S, has_job, site));

    site->holds_snapshots = false;
    lmdb_fault_arm(1, MDB_CORRUPTED, LMDB_FAULT_WITHOUT_EFFECT);
    cr_assert_not(cluster_run(cluster, 3 * CLUSTER_S, is_healthy, site));
    cr_assert(lmdb_fault_disarm());
    assert_serves(cluster, 1);
    cluster_destroy(cluster);
}

/* Makes the table suspect, and returns the whole seconds until it is in service again. */
static uint64_t measure_outage_s(struct site *site)
{
    uint64_t began_ns = site->cluster->now_ns;
    report(site, NODE_DATA_GROUP, true);
    cr_assert(cluster_run(site->cluster, 400 * CLUSTER_S, is_healthy, site));
    return (site->cluster->now_ns - began_ns) / CLUSTER_S;
}

Test(node_recheck, the_pauses_grow_while_an_error_recurs)
{
    static const uint64_t pauses_s[] = {0, 4, 8, 16, 32, 64, 128, 256, 300, 300};
    struct cluster *cluster = cluster_create(1);
    struct site *site = fill(cluster, VALUE);
    for (size_t i = 0; i < TL_COUNT_OF(pauses_s); i++) {
        cr_assert_eq(measure_outage_s(site), pauses_s[i] + 2);
    }
    cluster_pass(cluster, 900 * CLUSTER_S);
    cr_assert_eq(measure_outage_s(site), 2);
    assert_serves(cluster, 1);
    cluster_destroy(cluster);

    cluster = cluster_create(3);
    site = fill(cluster, VALUE);
    for (size_t i = 0; i < 4; i++) cr_assert_geq(measure_outage_s(site), pauses_s[i]);
    cluster_destroy(cluster);
}
