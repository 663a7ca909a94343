/* Tests of pauses: which of them cause an election, and how long requests wait for a leader. */

#include "node_cluster.h"
#include "src/node/host/host.h"
#include "tests/lib/unit.h"

#define FREEZE_NS (1300 * CLUSTER_MS)

static struct cluster *cluster;
static uint32_t sites_count;

static void create(uint32_t count)
{
    sites_count = count;
    cluster = cluster_create(count);
}

static void end(void)
{
    cluster_destroy(cluster);
}

TestSuite(node_patience, .fini = end, .timeout = 600);

static struct site *form(void)
{
    (void)cluster_form(cluster);
    cluster_pass(cluster, CLUSTER_S);
    return &cluster->sites[cluster_leader(cluster)];
}

static struct site *after(const struct site *site, uint32_t distance)
{
    return &cluster->sites[(site->place + distance) % sites_count];
}

static struct raft *core_of(const struct site *site)
{
    return node_find_group(site->node, NODE_DATA_GROUP)->raft;
}

/* Returns the sum of the site's terms, which rises with an election in any group. */
static raft_term terms_of(const struct site *site)
{
    raft_term sum = 0;
    for (uint32_t i = 0; i < site->node->groups_count; i++)
        sum += raft_current_term(site->node->groups[i]->raft);
    return sum;
}

static bool is_patient(const struct site *site)
{
    return node_patience_ns(site->node) > 0;
}

static void freeze(struct site *site, uint64_t length_ns)
{
    site->is_paused = true;
    cluster_pass(cluster, length_ns);
    site->is_paused = false;
    cluster_pass(cluster, CLUSTER_S);
}

static void set_all_paused(bool is_paused)
{
    for (uint32_t i = 0; i < sites_count; i++) cluster->sites[i].is_paused = is_paused;
}

static void freeze_all(uint64_t length_ns)
{
    set_all_paused(true);
    cluster_pass(cluster, length_ns);
    set_all_paused(false);
    cluster_pass(cluster, CLUSTER_S);
}

static bool has_other_leader(void *old)
{
    for (uint32_t i = 1; i < sites_count; i++) {
        const struct site *site = after(old, i);
        if (raft_role_of(core_of(site)) == RAFT_LEADER) return true;
    }
    return false;
}

/* Returns the time until another node leads. */
static uint64_t await_successor(struct site *leader)
{
    uint64_t began_ns = cluster->now_ns;
    cr_assert(cluster_run(cluster, 10 * CLUSTER_S, has_other_leader, leader));
    return cluster->now_ns - began_ns;
}

static uint64_t lose_silently(struct site *leader)
{
    leader->is_paused = true;
    return await_successor(leader);
}

static void start_write(struct write_op *write, struct site *site)
{
    struct buf *entry = write_op_entry("key", "value", false, 0, 0);
    cr_assert_eq(write_op_start(write, site, entry, 5 * CLUSTER_S), TL_OK);
}

static enum tl_err finish_write(struct write_op *write)
{
    cr_assert(cluster_run(cluster, 6 * CLUSTER_S, write_op_is_done, write));
    return write->err;
}

Test(node_patience, a_calm_cluster_replaces_a_silent_leader_soon)
{
    create(3);
    struct site *leader = form();
    cluster_pass(cluster, 10 * CLUSTER_S);
    for (uint32_t i = 0; i < 3; i++) cr_assert(!is_patient(after(leader, i)));
    cr_assert_lt(lose_silently(leader), 610 * CLUSTER_MS);
}

Test(node_patience, ten_freezes_of_the_leader_cause_one_election)
{
    create(3);
    raft_term term = raft_current_term(core_of(form()));
    for (uint32_t i = 0; i < 10; i++) freeze(&cluster->sites[cluster_leader(cluster)], FREEZE_NS);
    cr_assert_eq(raft_current_term(core_of(&cluster->sites[0])), term + 1);
}

Test(node_patience, freezes_of_all_nodes_cause_no_election)
{
    create(3);
    struct site *leader = form();
    raft_term terms = terms_of(leader);
    for (uint64_t length_ms = 150; length_ms < 30000; length_ms += length_ms / 4) {
        /* Each freeze is the first that the nodes see. */
        for (uint32_t i = 0; i < 3; i++) after(leader, i)->node->patience.until_ns = 0;
        freeze_all(length_ms * CLUSTER_MS);
        cluster_pass(cluster, 7 * CLUSTER_MS);
    }
    cr_assert_eq(terms_of(leader), terms);
}

Test(node_patience, tablets_keep_their_leaders_through_freezes)
{
    create(3);
    for (uint32_t i = 0; i < 3; i++) cluster->sites[i].options.shards_count = 1;
    (void)form();
    cluster_pass(cluster, 30 * CLUSTER_S); /* the tablets get their preferred leaders */
    raft_term terms = terms_of(&cluster->sites[0]);
    freeze_all(3 * CLUSTER_S);
    for (uint32_t i = 0; i < 3; i++) freeze(&cluster->sites[i], FREEZE_NS);
    cr_assert_eq(terms_of(&cluster->sites[0]), terms);
}

Test(node_patience, patience_with_a_lost_leader_ends)
{
    create(3);
    struct site *leader = form();
    freeze_all(CLUSTER_S);
    uint64_t took_ns = lose_silently(leader);
    cr_assert_gt(took_ns, 1400 * CLUSTER_MS);
    cr_assert_lt(took_ns, 1810 * CLUSTER_MS);
}

Test(node_patience, patience_ends_although_the_followers_keep_pausing)
{
    create(3);
    struct site *leader = form();
    freeze_all(CLUSTER_S);
    for (uint32_t i = 0; i < 20 && !has_other_leader(leader); i++) {
        set_all_paused(true);
        cluster_pass(cluster, 400 * CLUSTER_MS);
        after(leader, 1)->is_paused = after(leader, 2)->is_paused = false;
        cluster_pass(cluster, 200 * CLUSTER_MS);
    }
    cr_assert(has_other_leader(leader));
}

Test(node_patience, a_killed_leader_gets_no_patience)
{
    create(3);
    struct site *leader = form();
    freeze_all(CLUSTER_S);
    leader->is_paused = true;
    cluster_pass(cluster, 800 * CLUSTER_MS);
    site_kill(leader);
    cr_assert_lt(await_successor(leader), 60 * CLUSTER_MS);
}

Test(node_patience, a_closed_connection_ends_the_patience)
{
    create(3);
    struct site *leader = form();
    freeze_all(CLUSTER_S);
    cluster_isolate(cluster, leader->place);
    cr_assert_lt(await_successor(leader), 610 * CLUSTER_MS);
}

Test(node_patience, a_leader_that_returns_on_another_connection_has_not_paused)
{
    create(3);
    struct site *leader = form();
    cluster_isolate(cluster, leader->place);
    cluster_pass(cluster, CLUSTER_S);
    cluster_heal(cluster);
    cluster_pass(cluster, CLUSTER_S);
    for (uint32_t i = 0; i < 3; i++) cr_assert(!is_patient(after(leader, i)));
}

Test(node_patience, patience_lasts_an_hour_after_the_last_pause)
{
    create(3);
    struct site *leader = form();
    freeze_all(CLUSTER_S);
    struct node *follower = after(leader, 1)->node;
    cluster_pass(cluster, 5 * CLUSTER_S);
    freeze(leader, CLUSTER_S); /* A pause that causes no election counts too. */
    uint64_t left_ns = follower->patience.until_ns - cluster->now_ns;
    cr_assert(left_ns > 3598 * CLUSTER_S && left_ns < 3600 * CLUSTER_S);

    for (uint32_t i = 0; i < 3; i++) after(leader, i)->node->patience.until_ns -= left_ns;
    cr_assert_lt(lose_silently(leader), 610 * CLUSTER_MS);
}

Test(node_patience, a_node_without_patience_stays_quick_after_pauses)
{
    create(3);
    for (uint32_t i = 0; i < 3; i++) cluster->sites[i].options.patience_ns = 0;
    freeze(form(), CLUSTER_S);
    freeze_all(CLUSTER_S);
    cr_assert_lt(lose_silently(&cluster->sites[cluster_await_leader(cluster)]), 610 * CLUSTER_MS);
}

Test(node_patience, two_impatient_nodes_of_five_cannot_depose_the_leader)
{
    create(5);
    struct site *leader = form();
    freeze(after(leader, 1), CLUSTER_S);
    freeze(after(leader, 2), CLUSTER_S);
    struct site *impatient = after(leader, 3);
    cr_assert(!is_patient(impatient) && !is_patient(after(leader, 4)));
    raft_term term = raft_current_term(core_of(leader));

    leader->is_paused = true;
    cluster_pass(cluster, 310 * CLUSTER_MS);
    struct write_op write;
    start_write(&write, impatient);
    cluster_pass(cluster, FREEZE_NS - 310 * CLUSTER_MS);
    cr_assert_eq(raft_leader(core_of(impatient)), RAFT_ID_NONE);
    leader->is_paused = false;

    cr_assert_eq(finish_write(&write), TL_OK);
    cluster_pass(cluster, CLUSTER_S);
    cr_assert_eq(raft_current_term(core_of(impatient)), term);
    cr_assert(is_patient(impatient));
}

Test(node_patience, a_leader_that_has_stepped_down_gets_no_patience)
{
    create(3);
    struct site *leader = form();
    after(leader, 1)->is_paused = after(leader, 2)->is_paused = true;
    cluster_pass(cluster, CLUSTER_S);
    cr_assert_neq(raft_role_of(core_of(leader)), RAFT_LEADER);
    set_all_paused(false);
    uint64_t began_ns = cluster->now_ns;
    (void)cluster_await_leader(cluster);
    cr_assert_lt(cluster->now_ns - began_ns, 610 * CLUSTER_MS);
}

Test(node_patience, a_patient_leader_without_a_quorum_proposes_nothing)
{
    create(3);
    struct site *leader = form();
    freeze_all(CLUSTER_S);
    cluster_isolate(cluster, leader->place);
    cluster_pass(cluster, 400 * CLUSTER_MS);
    cr_assert_eq(raft_role_of(core_of(leader)), RAFT_LEADER);
    struct write_op write;
    start_write(&write, leader);
    cr_assert_eq(finish_write(&write), TL_ERR_NO_QUORUM);
    cluster_pass(cluster, 400 * CLUSTER_MS);
    cr_assert_neq(raft_role_of(core_of(leader)), RAFT_LEADER);
}

Test(node_patience, a_pause_during_a_log_commit_is_no_slow_disk)
{
    create(3);
    struct site *leader = form();
    raft_term terms = terms_of(leader);
    leader->holds_log = true;
    struct write_op write;
    start_write(&write, leader);
    cluster_pass(cluster, CLUSTER_MS);
    set_all_paused(true);
    cluster_pass(cluster, 2 * CLUSTER_S);
    set_all_paused(false);
    cluster_pass(cluster, 200 * CLUSTER_MS);
    leader->holds_log = false;

    cr_assert_eq(finish_write(&write), TL_OK);
    cr_assert_eq(leader->node->metrics.log_commits_slow_count, 0);
    cr_assert_eq(terms_of(leader), terms);
}

Test(node_patience, only_a_silence_that_a_node_has_witnessed_makes_a_member_gone)
{
    create(3);
    struct site *leader = form();
    freeze_all(20 * CLUSTER_S);
    for (uint32_t i = 0; i < 3; i++) cr_assert_eq(after(leader, i)->gone_count, 0);

    after(leader, 1)->is_paused = true;
    for (uint32_t i = 0; i < 6; i++) freeze(leader, CLUSTER_S);
    cr_assert(leader->gone_count == 1 && leader->back_count == 0);
}

Test(node_patience, requests_outlast_a_patient_failover)
{
    create(3);
    struct site *leader = form();
    freeze_all(CLUSTER_S);
    leader->is_paused = true;
    cluster_pass(cluster, 310 * CLUSTER_MS);
    struct write_op write;
    start_write(&write, after(leader, 1));
    struct read_op read;
    cr_assert_eq(read_op_start(&read, after(leader, 2), NODE_LINEARIZABLE, 0, 5 * CLUSTER_S),
                 TL_OK);

    cr_assert_eq(finish_write(&write), TL_OK);
    cr_assert(cluster_run(cluster, CLUSTER_S, read_op_is_done, &read));
    cr_assert_eq(read.err, TL_OK);
}

Test(node_patience, requests_outlast_an_election_with_a_long_timeout)
{
    create(3);
    for (uint32_t i = 0; i < 3; i++) {
        cluster->sites[i].options.election_timeout_ns = 2 * CLUSTER_S;
        cluster->sites[i].options.patience_ns = 0;
    }
    struct site *leader = form();
    cluster_isolate(cluster, leader->place);
    struct write_op write;
    start_write(&write, after(leader, 1));
    cr_assert_eq(finish_write(&write), TL_OK);
}
