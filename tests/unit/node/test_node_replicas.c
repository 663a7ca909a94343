/* Tests that nodes create and destroy replicas when a tablet (a partition of the keys) is assigned
 * to other nodes. */

#include <stdio.h>

#include "node_cluster.h"
#include "src/node/cluster/cluster.h"
#include "tests/lib/unit.h"
#include "trilith/wire/frame.h"

struct node_group *__real_node_find_group(const struct node *node, raft_group group);

TestSuite(node_replicas, .timeout = 600);

/* The tablet that site_put() and the other test helpers use. */
#define TABLET ((raft_group)NODE_DATA_GROUP)
#define ROWS_COUNT 20u

/* Forms a cluster with one replica per tablet, to keep the number of tables small. */
static struct cluster *form(uint32_t sites_count)
{
    struct cluster *cluster = cluster_create(sites_count);
    for (uint32_t i = 0; i < CLUSTER_SITES; i++) cluster->sites[i].options.replicas_count = 1;
    cluster_form(cluster);
    return cluster;
}

static struct node_group *group_of(const struct site *site)
{
    return __real_node_find_group(site->node, TABLET);
}

static bool holds(const struct site *site)
{
    return site->node != NULL && node_views(site->node, TABLET) != NULL;
}

static struct site *holder(struct cluster *cluster)
{
    return &cluster->sites[cluster_await_leader(cluster)];
}

/* ---- helpers that move a tablet's replicas ---- */

struct await {
    struct cluster *cluster;
    uint32_t places; /* a set of nodes, in which bit i stands for node i */
    uint64_t epoch;
};

static bool leads_group_0(const struct site *site)
{
    return site->node != NULL && raft_role_of(site->node->groups[0]->raft) == RAFT_LEADER;
}

static bool is_applied(void *context)
{
    const struct await *await = context;
    for (uint32_t i = 0; i < CLUSTER_SITES; i++) {
        const struct site *site = &await->cluster->sites[i];
        if (site->node != NULL && site->node->placement->epoch < await->epoch) return false;
    }
    return true;
}

static void mark_removed(struct tablet *tablet, uint32_t i, uint64_t epoch)
{
    if (tablet->replicas[i].left == 0) tablet->replicas[i].left = epoch;
}

static void add(struct tablet *tablet, raft_id store, uint64_t epoch)
{
    uint32_t at = tablet->replicas_count++;
    for (; at > 0 && tablet->replicas[at - 1].store > store; at--) {
        tablet->replicas[at] = tablet->replicas[at - 1];
    }
    tablet->replicas[at] = (struct tablet_replica){.store = store, .joined = epoch};
}

/* Assigns the test tablet's replicas to the given set of nodes, as the placement planner would. */
static void plan(struct cluster *cluster, uint32_t places)
{
    struct site *leader = NULL;
    for (uint32_t i = 0; i < CLUSTER_SITES; i++) {
        if (leads_group_0(&cluster->sites[i])) leader = &cluster->sites[i];
    }
    cr_assert_not_null(leader);
    struct placement *next = node_placement_copy(leader->node);
    uint64_t epoch = ++next->epoch;
    struct tablet *tablet = &next->tablets[TABLET - 1];
    for (uint32_t i = 0; i < CLUSTER_SITES; i++) {
        raft_id store = cluster->sites[i].id;
        uint32_t at = 0;
        while (at < tablet->replicas_count && tablet->replicas[at].store != store) at++;
        bool is_listed = at < tablet->replicas_count;
        bool is_wanted = (places >> i & 1) != 0;
        if (is_listed && is_wanted) tablet->replicas[at].left = 0;
        if (is_listed && !is_wanted) mark_removed(tablet, at, epoch);
        if (!is_listed && is_wanted) add(tablet, store, epoch);
    }
    node_member_write_next(leader->node, next);
    struct await await = {.cluster = cluster, .epoch = epoch};
    cr_assert(cluster_run(cluster, 10 * CLUSTER_S, is_applied, &await), "not applied");
}

/* Returns whether the tablet's leader has committed a configuration of exactly the expected
 * nodes. */
static bool is_followed(void *context)
{
    const struct await *await = context;
    uint32_t at = cluster_leader(await->cluster);
    if (at == CLUSTER_NONE) return false;
    struct node_group_status status;
    site_status(&await->cluster->sites[at], &status);
    const struct raft_conf *conf = &status.raft.conf;
    if (!status.raft.is_conf_committed || conf->outgoing_count + conf->learners_count > 0) {
        return false;
    }
    uint32_t voters_count = 0;
    for (uint32_t i = 0; i < CLUSTER_SITES; i++) {
        bool is_wanted = (await->places >> i & 1) != 0;
        if (is_wanted != raft_conf_is_voter(conf, await->cluster->sites[i].id)) return false;
        voters_count += is_wanted;
    }
    return conf->voters_count == voters_count;
}

static void move(struct cluster *cluster, uint32_t places)
{
    struct await await = {.cluster = cluster, .places = places};
    plan(cluster, places);
    cr_assert(cluster_run(cluster, 30 * CLUSTER_S, is_followed, &await), "not followed: %x",
              places);
}

/* ---- helpers that write and check rows ---- */

static void put_rows(struct cluster *cluster, const char *value)
{
    for (uint32_t i = 0; i < ROWS_COUNT; i++) {
        char key[16];
        snprintf(key, sizeof key, "key%u", i);
        cr_assert_eq(site_put(&cluster->sites[i % 2], key, value, NULL), TL_OK);
    }
}

static void assert_rows(struct site *site, const char *value)
{
    for (uint32_t i = 0; i < ROWS_COUNT; i++) {
        char key[16];
        snprintf(key, sizeof key, "key%u", i);
        const char *found = site_get(site, key);
        cr_assert_not_null(found, "%s is not at %s", key, site->address);
        cr_assert_str_eq(found, value);
    }
}

static uint32_t bit(const struct site *site)
{
    return 1u << site->place;
}

/* ---- creating replicas ---- */

Test(node_replicas, a_tablet_moves_to_a_store_that_never_had_it)
{
    struct cluster *cluster = form(2);
    struct site *before = holder(cluster);
    struct site *after = &cluster->sites[1 - before->place];
    cr_assert_not(holds(after));
    put_rows(cluster, "1");
    move(cluster, bit(after));
    cr_assert_eq(holder(cluster), after);
    assert_rows(after, "1");
    cr_assert_neq(group_of(after)->replica.id, after->id, "a replica with a number");
    put_rows(cluster, "2");
    assert_rows(after, "2");
    cluster_destroy(cluster);
}

Test(node_replicas, a_store_without_free_space_creates_no_replica)
{
    struct cluster *cluster = form(2);
    struct site *after = &cluster->sites[1 - holder(cluster)->place];
    put_rows(cluster, "1");
    uint64_t free_bytes = after->free_bytes;
    after->free_bytes = 1;
    after->node->options.free_bytes_min = 2;
    after->node->store.space_read_ns = 0;
    struct await await = {.cluster = cluster, .places = bit(after)};
    plan(cluster, await.places);
    cr_assert_not(cluster_run(cluster, 5 * CLUSTER_S, is_followed, &await));
    cr_assert_not(holds(after));
    after->free_bytes = free_bytes;
    cr_assert(cluster_run(cluster, 30 * CLUSTER_S, is_followed, &await));
    assert_rows(after, "1");
    cluster_destroy(cluster);
}

Test(node_replicas, a_restarted_store_knows_its_replicas_and_their_ids)
{
    struct cluster *cluster = form(2);
    struct site *before = holder(cluster);
    struct site *after = &cluster->sites[1 - before->place];
    put_rows(cluster, "1");
    move(cluster, bit(after));
    raft_id replica = group_of(after)->replica.id;
    site_kill(after);
    site_start(after);
    cr_assert_eq(group_of(after)->replica.id, replica);
    cr_assert(cluster_run(cluster, 10 * CLUSTER_S, cluster_is_ready, cluster));
    cr_assert_eq(holder(cluster), after);
    put_rows(cluster, "2");
    assert_rows(after, "2");
    cluster_destroy(cluster);
}

Test(node_replicas, a_tablet_gets_more_replicas_and_fewer)
{
    struct cluster *cluster = form(3);
    struct site *first = holder(cluster);
    put_rows(cluster, "1");
    move(cluster, 7);
    put_rows(cluster, "2");
    cluster_pass(cluster, CLUSTER_S);
    for (uint32_t i = 0; i < 3; i++) assert_rows(&cluster->sites[i], "2");
    move(cluster, 7 & ~bit(first));
    put_rows(cluster, "3");
    cr_assert_neq(holder(cluster), first);
    assert_rows(holder(cluster), "3");
    cluster_destroy(cluster);
}

static bool has_report_without_spare(void *context)
{
    const struct cluster *cluster = context;
    for (uint32_t i = 0; i < 3; i++) {
        const struct node *node = cluster->sites[i].node;
        struct report_group report;
        if (node != NULL && node_tablet_report(node, TABLET, &report) && report.can_lose < 1) {
            return true;
        }
    }
    return false;
}

Test(node_replicas, a_new_leader_reports_a_loss_only_if_there_is_one)
{
    struct cluster *cluster = form(3);
    move(cluster, 7);
    cluster_pass(cluster, CLUSTER_S);
    struct site *leader = holder(cluster);
    struct handover handover;
    cr_assert_eq(handover_start(&handover, leader, NULL), TL_OK);
    cr_assert_not(cluster_run(cluster, CLUSTER_S, has_report_without_spare, cluster));
    cr_assert_neq(holder(cluster), leader);
    site_kill(holder(cluster));
    struct report_group report;
    cr_assert(node_tablet_report(holder(cluster)->node, TABLET, &report));
    cr_assert_eq(report.can_lose, 0);
    cluster_destroy(cluster);
}

static bool is_joint(void *site)
{
    return raft_newest_conf(group_of(site)->raft)->outgoing_count > 0;
}

Test(node_replicas, a_joint_configuration_needs_its_outgoing_voters)
{
    struct cluster *cluster = form(3);
    move(cluster, 3);
    struct site *leader = holder(cluster), *other = &cluster->sites[1 - leader->place];
    cluster->sites[2].holds_snapshots = true;
    plan(cluster, bit(leader) | 4);
    cluster->sites[2].holds_snapshots = false;
    cr_assert(cluster_run(cluster, 30 * CLUSTER_S, is_joint, leader));
    site_kill(other);
    cluster_pass(cluster, 3 * CLUSTER_S);

    struct quorum quorum = node_get_quorum(leader->node, TABLET);
    cr_assert(quorum.is_lost && !quorum.is_unknown && quorum.can_lose == -1);
    cr_assert_eq(member_set_count(quorum.must_return), 1);
    cr_assert_eq(leader->node->peers[member_set_next(&quorum.must_return, 0)].id, other->id);
    cluster_destroy(cluster);
}

Test(node_replicas, a_node_without_a_replica_is_pessimistic_after_a_restart)
{
    struct cluster *cluster = form(3);
    move(cluster, 3);
    cluster_pass(cluster, 3 * CLUSTER_S);
    struct site *outsider = &cluster->sites[2];
    cr_assert_not(holds(outsider) || node_get_quorum(outsider->node, TABLET).is_lost);

    site_kill(&cluster->sites[0]);
    for (int is_restarted = 0; is_restarted < 2; is_restarted++) {
        cluster_pass(cluster, 3 * CLUSTER_S);
        struct quorum quorum = node_get_quorum(outsider->node, TABLET);
        cr_assert(quorum.is_lost && quorum.is_unknown == is_restarted);
        cr_assert_eq(member_set_count(quorum.must_return), 1);
        site_kill(outsider);
        site_start(outsider);
    }
    cluster_destroy(cluster);
}

Test(node_replicas, a_voter_that_lags_or_has_diverged_adds_no_tolerance)
{
    struct cluster *cluster = form(3);
    move(cluster, 7);
    cluster_pass(cluster, CLUSTER_S);
    struct site *leader = holder(cluster), *slow = &cluster->sites[(leader->place + 1) % 3];
    struct site *third = &cluster->sites[(leader->place + 2) % 3];
    cr_assert_eq(node_get_quorum(leader->node, TABLET).can_lose, 1);
    node_find_peer(leader->node, slow->id)->reported.is_diverged = true;
    cr_assert_eq(node_get_quorum(leader->node, TABLET).can_lose, 0);
    cluster_pass(cluster, CLUSTER_S);
    cr_assert_eq(node_get_quorum(third->node, TABLET).can_lose, 1);

    slow->holds_log = true;
    for (uint32_t i = 0; i < 1100; i++) cr_assert_eq(site_put(leader, "key", "1", NULL), TL_OK);
    cluster_pass(cluster, CLUSTER_S / 5);
    cr_assert_eq(node_get_quorum(third->node, TABLET).can_lose, 0, "only the leader sees the lag");
    cluster_destroy(cluster);
}

Test(node_replicas, leadership_stays_if_the_new_replicas_have_hardly_more_space)
{
    /* The free disk space that a node requires (free_bytes_min). */
    const uint64_t limit = 128ull * 1024 * 1024;
    struct cluster *cluster = form(3);
    move(cluster, 7);
    cluster_pass(cluster, 15 * CLUSTER_S); /* Wait until automatic leader balancing has settled. */
    struct site *leader = holder(cluster);
    for (uint32_t i = 0; i < 3; i++) cluster->sites[i].free_bytes = limit + 1;
    cluster_pass(cluster, 2 * CLUSTER_S);
    leader->free_bytes = limit - 1;
    cluster_pass(cluster, 5 * CLUSTER_S);
    cr_assert_eq(holder(cluster), leader);
    cluster_destroy(cluster);
}

/* A crash can leave a new replica's table directory without a matching record in the log. */
Test(node_replicas, a_creation_that_a_crash_has_cut_short_is_made_anew)
{
    struct cluster *cluster = form(2);
    struct site *before = holder(cluster);
    struct site *after = &cluster->sites[1 - before->place];
    put_rows(cluster, "1");
    after->holds_snapshots = true;
    plan(cluster, 3);
    after->holds_log = true;
    after->holds_snapshots = false;
    cluster_pass(cluster, 100 * CLUSTER_MS);
    cr_assert_eq(after->node->replica_job.state, REPLICA_JOB_CREATING);
    site_kill(after);
    after->holds_log = false;
    site_start(after);
    cr_assert_not(holds(after));
    struct await await = {.cluster = cluster, .places = 3};
    cr_assert(cluster_run(cluster, 30 * CLUSTER_S, is_followed, &await));
    cluster_pass(cluster, CLUSTER_S);
    assert_rows(after, "1");
    cluster_destroy(cluster);
}

/* Forms a cluster with one replica per tablet, and with rows whose log entries have been
 * deleted. */
static struct cluster *form_compacted(uint32_t sites_count)
{
    struct cluster *cluster = cluster_create(sites_count);
    for (uint32_t i = 0; i < sites_count; i++) {
        cluster->sites[i].options.replicas_count = 1;
        cluster->sites[i].options.log_retain_bytes = 0;
        cluster->sites[i].options.memtable_age_ns = 10 * CLUSTER_MS;
    }
    cluster_form(cluster);
    for (uint32_t i = 0; i < 10; i++) {
        put_rows(cluster, "1");
        cluster_pass(cluster, 100 * CLUSTER_MS);
    }
    cr_assert_gt(group_of(holder(cluster))->log.base_index, 0);
    return cluster;
}

Test(node_replicas, the_preferred_leader_waits_until_a_snapshot_has_been_sent)
{
    struct cluster *cluster = form_compacted(3);
    struct site *preferred = holder(cluster);
    struct site *sender = &cluster->sites[(preferred->place + 1) % 3];
    struct site *receiver = &cluster->sites[(preferred->place + 2) % 3];
    move(cluster, bit(preferred) | bit(sender));
    cr_assert_eq(site_hand_over(preferred, sender).err, TL_OK);
    receiver->holds_finish = true;
    plan(cluster, 7);
    /* Wait long enough for automatic leader balancing, which must not interrupt a snapshot
     * transfer. */
    cluster_pass(cluster, 15 * CLUSTER_S);
    cr_assert_eq(holder(cluster), sender);
    receiver->holds_finish = false;
    cluster_pass(cluster, 5 * CLUSTER_S);
    cr_assert_eq(holder(cluster), preferred);
    cluster_destroy(cluster);
}

Test(node_replicas, a_replica_that_is_being_removed_is_flushed_later)
{
    struct cluster *cluster = form_compacted(2);
    struct site *before = holder(cluster);
    struct site *after = &cluster->sites[1 - before->place];
    after->holds_finish = true;
    plan(cluster, bit(after));
    cluster_pass(cluster, CLUSTER_S);
    cr_assert_eq(site_put(before, "key", "value", NULL), TL_OK);
    cluster_pass(cluster, 2 * before->options.memtable_age_ns);
    cr_assert_lt(group_of(before)->flush.durable_index, site_applied(before));
    cluster_pass(cluster, 11 * before->options.memtable_age_ns);
    cr_assert_eq(group_of(before)->flush.durable_index, site_applied(before));
    cluster_destroy(cluster);
}

Test(node_replicas, a_replica_is_filled_by_a_snapshot)
{
    struct cluster *cluster = form_compacted(2);
    struct site *after = &cluster->sites[1 - holder(cluster)->place];
    move(cluster, bit(after));
    cr_assert_eq(node_get_metrics(after->node)->snapshots_installed_count, 1);
    assert_rows(after, "1");
    cluster_destroy(cluster);
}

/* ---- destroying replicas ---- */

static bool is_aborted(void *context)
{
    const struct site *site = context;
    return !holds(site) && site->node->replica_job.state == REPLICA_JOB_NONE;
}

static uint32_t tables_count(const struct site *site)
{
    struct data_dir_table tables[NODE_GROUPS_MAX];
    struct tl_fault fault;
    uint32_t count = 0;
    uint32_t of_tablet = 0;
    cr_assert_eq(
        data_dir_tables(site->node->store.data_dir, tables, NODE_GROUPS_MAX, &count, &fault),
        TL_OK);
    for (uint32_t i = 0; i < count; i++) of_tablet += tables[i].group == TABLET;
    return of_tablet;
}

Test(node_replicas, a_store_that_gives_a_tablet_up_keeps_nothing_of_it)
{
    struct cluster *cluster = form(2);
    struct site *before = holder(cluster);
    struct site *after = &cluster->sites[1 - before->place];
    put_rows(cluster, "1");
    cr_assert_eq(tables_count(before), 1);
    move(cluster, bit(after));
    cr_assert(cluster_run(cluster, 30 * CLUSTER_S, is_aborted, before));
    cr_assert_eq(tables_count(before), 0);
    put_rows(cluster, "2");
    site_kill(before);
    site_start(before);
    cr_assert_not(holds(before));
    cr_assert(cluster_run(cluster, 10 * CLUSTER_S, cluster_is_ready, cluster));
    put_rows(cluster, "3");
    assert_rows(after, "3");
    cr_assert_eq(before->failures_count, 0, "it is no old copy");
    cluster_destroy(cluster);
}

Test(node_replicas, a_store_that_gets_a_tablet_back_is_another_voter)
{
    struct cluster *cluster = form(2);
    struct site *first = holder(cluster);
    struct site *other = &cluster->sites[1 - first->place];
    raft_id former = group_of(first)->replica.id;
    for (uint32_t i = 0; i < 3; i++) {
        char value[] = {(char)('1' + i), '\0'};
        put_rows(cluster, value);
        move(cluster, bit(other));
        cr_assert(cluster_run(cluster, 30 * CLUSTER_S, is_aborted, first));
        move(cluster, bit(first));
        cr_assert(cluster_run(cluster, 30 * CLUSTER_S, is_aborted, other));
        cr_assert_neq(group_of(first)->replica.id, former);
        former = group_of(first)->replica.id;
        assert_rows(first, value);
        site_kill(first);
        site_start(first);
        cr_assert(cluster_run(cluster, 10 * CLUSTER_S, cluster_is_ready, cluster));
    }
    cluster_destroy(cluster);
}

/* A replica keeps its identity if it is reassigned to its node before its removal is complete. */
Test(node_replicas, a_replica_that_is_wanted_again_stays)
{
    struct cluster *cluster = form(2);
    struct site *first = holder(cluster);
    struct site *other = &cluster->sites[1 - first->place];
    raft_id replica = group_of(first)->replica.id;
    put_rows(cluster, "1");
    /* Stall the new replica's snapshot, so that the old replica cannot be removed. */
    other->holds_snapshots = true;
    plan(cluster, bit(other));
    cluster_pass(cluster, CLUSTER_S);
    move(cluster, bit(first));
    other->holds_snapshots = false;
    cr_assert(cluster_run(cluster, 30 * CLUSTER_S, is_aborted, other));
    cluster_pass(cluster, 5 * CLUSTER_S);
    cr_assert_eq(group_of(first)->replica.id, replica);
    assert_rows(first, "1");
    cluster_destroy(cluster);
}

/* ---- votes and acknowledgements of replicas ---- */

/* The version of the replica assignment in which the simulated peer became a replica. */
#define PROMISED 3u
#define VOTE_TERM 900u

/* Delivers a vote request from the peer, from which the node learns the peer's term. */
static void hear_vote(struct site *site, raft_id peer, uint64_t incarnation)
{
    const struct raft_message message = {.type = RAFT_VOTE,
                                         .group = TABLET,
                                         .from = raft_id_of_replica(peer, PROMISED),
                                         .to = group_of(site)->replica.id,
                                         .term = VOTE_TERM};
    const struct raft_batch_head head = {
        .clock_us = 1, .incarnation = incarnation, .messages_count = 1};
    struct buf *payload = buf_create(RAFT_BATCH_HEAD_BYTES + raft_message_bytes(&message));
    raft_batch_head_encode(&head, payload->data);
    payload->count = RAFT_BATCH_HEAD_BYTES;
    raft_message_encode(&message, payload);
    cr_assert_eq(node_on_frame(site->node, peer, FRAME_RAFT, buf_bytes(payload)), TL_OK);
    buf_release(payload);
}

/* Simulates a peer that reports having `replica` on its disk, and returns whether the node accepts
 * that peer. */
static bool is_admitted(struct site *site, raft_id peer, uint64_t incarnation,
                        struct disk_state_replica replica)
{
    struct disk_state disk_state = {
        .incarnation = incarnation, .groups_count = 1 + TABLETS_COUNT, .has_replicas = true};
    for (uint32_t i = 0; i < disk_state.groups_count; i++) {
        disk_state.last[i] = 1000000;
        disk_state.term[i] = VOTE_TERM + 1;
        disk_state.replicas[i].is_held = true;
    }
    disk_state.replicas[TABLET] = replica;
    struct buf *frame = disk_state_encode(&disk_state);
    struct bytes payload =
        bytes_make(frame->data + FRAME_HEADER_BYTES, frame->count - FRAME_HEADER_BYTES);
    cr_assert_eq(node_on_frame(site->node, peer, FRAME_DISK_STATE, payload), TL_OK);
    buf_release(frame);
    return node_find_peer(site->node, peer)->verified_incarnation == incarnation;
}

Test(node_replicas, a_promise_ends_with_its_replica)
{
    struct cluster *cluster = form(2);
    struct site *site = holder(cluster);
    raft_id peer = cluster->sites[1 - site->place].id;
    cluster_isolate(cluster, site->place);
    node_on_peer_up(site->node, peer, PEER_CLASS_RAFT, FORMATS_NEWEST);
    const struct disk_state_replica held = {.is_held = true, .joined = PROMISED};
    cr_assert(is_admitted(site, peer, 1, held));
    hear_vote(site, peer, 1);
    const struct {
        struct disk_state_replica replica;
        bool is_valid;
    } cases[] = {
        {held, true},
        {{.has_destroyed = true, .destroyed = PROMISED}, true},
        {{.has_destroyed = true, .destroyed = PROMISED + 4}, true},
        {{.is_held = true, .joined = 9, .has_destroyed = true, .destroyed = PROMISED}, true},
        {{.is_held = false}, false},
        {{.is_held = true, .joined = PROMISED - 1}, false},
        {{.has_destroyed = true, .destroyed = PROMISED - 1}, false},
    };
    for (uint32_t i = 0; i < TL_COUNT_OF(cases); i++) {
        cr_assert_eq(is_admitted(site, peer, 2 + i, cases[i].replica), cases[i].is_valid, "case %u",
                     i);
    }
    cluster_destroy(cluster);
}
