/* Tests of drained members, and of the mark for slow log commits. */

#include "node_cluster.h"
#include "src/node/cluster/cluster.h"
#include "tests/lib/unit.h"

static struct cluster *cluster;

static void begin(void)
{
    cluster = cluster_create(CLUSTER_NODES);
    for (uint32_t i = 0; i < CLUSTER_NODES; i++)
        cluster->sites[i].options.free_bytes_min = 64u << 20;
}

static void end(void)
{
    cluster_destroy(cluster);
}

TestSuite(node_drain, .init = begin, .fini = end, .timeout = 600);

static struct site *form(void)
{
    return &cluster->sites[cluster_form(cluster)];
}

static struct site *next(const struct site *site)
{
    return &cluster->sites[(site->place + 1) % CLUSTER_NODES];
}

static struct node_change_report change(enum node_change_kind kind, const struct site *site)
{
    struct request request;
    uint64_t until_ns = cluster->now_ns + 2 * CLUSTER_S;
    struct node_change wanted = {.kind = kind, .deadline_ns = until_ns, .await_until_ns = until_ns};
    cr_assert_eq(request_change(&request, next(site), wanted, site), TL_OK);
    cr_assert(cluster_run(cluster, 3 * CLUSTER_S, request_is_over, &request));
    cr_assert_eq(request.err, TL_OK);
    return request.change.report;
}

static bool drain(const struct site *site)
{
    return change(NODE_CHANGE_DRAIN, site).is_complete;
}

static uint32_t count_led(const struct site *site)
{
    uint32_t count = 0;
    for (uint32_t i = 0; i < site->node->groups_count; i++)
        count += raft_role_of(site->node->groups[i]->raft) == RAFT_LEADER;
    return count;
}

static bool leads(void *site)
{
    return count_led(site) > 0;
}

static raft_term term_of(const struct site *site)
{
    return raft_current_term(site->node->groups[NODE_DATA_GROUP]->raft);
}

/* Checks that the node leads the data group for a long time without an election. */
static void expect_stable_leader(struct site *site)
{
    raft_term term = term_of(site);
    cluster_pass(cluster, 30 * CLUSTER_S);
    cr_assert_eq(cluster_leader(cluster), site->place);
    cr_assert_eq(term_of(site), term);
    struct kv_result result;
    cr_assert_eq(site_put(site, "k", "v", &result), TL_OK);
}

/* Forms a cluster in which only the returned leader is not drained. */
static struct site *form_with_drained_followers(void)
{
    struct site *site = form();
    cr_assert(drain(next(site)) && drain(next(next(site))));
    return site;
}

Test(node_drain, a_preferred_leader_leads_nothing_until_the_drain_is_undone)
{
    for (uint32_t i = 0; i < CLUSTER_NODES; i++) cluster->sites[i].options.shards_count = 1;
    (void)form();
    cluster_pass(cluster, 40 * CLUSTER_S);
    struct site *site = &cluster->sites[cluster_leader(cluster)];
    cr_assert_geq(count_led(site), TABLETS_COUNT);
    cr_assert_eq(site_hand_over(site, next(site)).transfer.report.returns_to, site->id);

    cr_assert(drain(site));
    cr_assert_not(cluster_run(cluster, 20 * CLUSTER_S, leads, site));
    site_kill(site);
    site_start(site);
    cr_assert_not(cluster_run(cluster, 70 * CLUSTER_S, leads, site));

    cr_assert(change(NODE_CHANGE_UNDRAIN, site).is_complete);
    cluster_pass(cluster, 30 * CLUSTER_S);
    cr_assert_geq(count_led(site), TABLETS_COUNT);
}

Test(node_drain, elections_stops_and_stalls_choose_another_node)
{
    struct site *site = form();
    cr_assert(drain(site));
    for (uint32_t i = 0; i < 18; i++) {
        /* Each node takes a turn, because the order of the ids decides between equal targets. */
        cr_assert(change(NODE_CHANGE_UNDRAIN, site).is_complete);
        site = &cluster->sites[i / 6];
        cr_assert(drain(site));
        struct site *leader = &cluster->sites[cluster_await_leader(cluster)];
        struct write_op write;
        if (i % 3 == 0) site_kill(leader);
        if (i % 3 == 1) node_hand_over(leader->node);
        if (i % 3 == 2) {
            leader->holds_log = true;
            cr_assert_eq(
                write_op_start(&write, leader, write_op_entry("k", "v", false, 0, 0), CLUSTER_S),
                TL_OK);
        }
        cr_assert_not(cluster_run(cluster, 2 * CLUSTER_S, leads, site), "round %u", i);
        cr_assert_neq(cluster_await_leader(cluster), leader->place);

        leader->holds_log = false;
        if (leader->node != NULL) site_kill(leader);
        site_start(leader);
        cluster_pass(cluster, 11 * CLUSTER_S);
    }
}

Test(node_drain, a_transfer_to_a_drained_node_is_refused)
{
    struct site *site = form_with_drained_followers();
    cr_assert_str_eq(site_hand_over(next(site), next(site)).transfer.report.refusal_code,
                     "drained");
    cr_assert_str_eq(site_hand_over(site, NULL).transfer.report.refusal_code, "no_successor");
}

Test(node_drain, a_cluster_of_drained_nodes_keeps_and_elects_a_leader)
{
    struct site *site = form_with_drained_followers();
    cr_assert_not(drain(site));
    expect_stable_leader(site);
    site_kill(site);
    expect_stable_leader(&cluster->sites[cluster_await_leader(cluster)]);
}

Test(node_drain, the_only_node_with_the_newest_log_leads_until_another_has_it)
{
    struct site *site = form();
    struct site *drained = next(site);
    struct site *lagging = next(drained);
    cr_assert(drain(drained));
    site_kill(lagging);
    struct kv_result result;
    cr_assert_eq(site_put(site, "k", "v", &result), TL_OK);
    site_kill(site);
    site_start(lagging);
    cluster_pass(cluster, 3 * CLUSTER_S);
    cr_assert_eq(count_led(drained), 0);
    expect_stable_leader(lagging);
}

Test(node_drain, a_drained_node_leads_while_the_other_has_no_space)
{
    struct site *site = form_with_drained_followers();
    site->free_bytes = site->options.free_bytes_min / 2;
    cluster_pass(cluster, 3 * CLUSTER_S);
    cr_assert_neq(cluster_leader(cluster), site->place);
    expect_stable_leader(&cluster->sites[cluster_leader(cluster)]);
    site->free_bytes = 0;
    cluster_pass(cluster, 3 * CLUSTER_S);
    cr_assert_eq(count_led(site), 2);
}

Test(node_drain, the_only_node_that_reaches_all_keeps_leading)
{
    struct site *site = form();
    cr_assert(drain(next(site)) && drain(next(next(site))) && !drain(site));
    cluster_cut(cluster, next(site)->place, next(next(site))->place);
    cluster_pass(cluster, 10 * CLUSTER_S);
    cr_assert(change(NODE_CHANGE_UNDRAIN, next(site)).is_changed);
    expect_stable_leader(site);
}

Test(node_drain, a_node_that_gives_the_leadership_back_gets_it_ever_more_rarely)
{
    struct site *site = form_with_drained_followers();
    raft_term term = term_of(site);
    node_hand_over(site->node);
    cluster_pass(cluster, 9 * CLUSTER_S);
    cr_assert_eq(term_of(site), term + 1);
    cluster_pass(cluster, 400 * CLUSTER_S);
    term = term_of(site);
    cluster_pass(cluster, 100 * CLUSTER_S);
    cr_assert_leq(term_of(site), term + 4);
}

Test(node_drain, a_new_disk_inherits_the_drain)
{
    struct site *site = form();
    cr_assert(drain(site));
    site_kill(site);
    site_empty_disk(site);
    site_start(site);
    cluster_pass(cluster, 30 * CLUSTER_S);
    cr_assert(site->node->membership.is_drained);
}

/* ---- slow log commits ---- */

/* Returns the set of the marked members, as node 0 sees them; bit n is for node n. */
static uint32_t find_marked(void)
{
    struct node_status status;
    node_get_status(cluster->sites[0].node, &status);
    uint32_t marked = 0;
    for (uint32_t i = 0; i < CLUSTER_NODES; i++)
        marked |= (uint32_t)status.member_has_slow_commits[i] << i;
    return marked;
}

/* Writes `count` times while the log commits of a set of nodes take delay_ms. */
static uint32_t write_slowly(uint32_t slow, uint64_t delay_ms, uint32_t count)
{
    struct site *leader = &cluster->sites[cluster_leader(cluster)];
    for (uint32_t k = 0; k < count; k++) {
        struct write_op write;
        for (uint32_t i = 0; i < CLUSTER_NODES; i++)
            cluster->sites[i].holds_log = (slow >> i & 1) != 0;
        cr_assert_eq(
            write_op_start(&write, leader, write_op_entry("k", "v", false, 0, 0), CLUSTER_S),
            TL_OK);
        (void)cluster_step(cluster); /* sends the entry before any time passes */
        cluster_pass(cluster, delay_ms * CLUSTER_MS);
        for (uint32_t i = 0; i < CLUSTER_NODES; i++) cluster->sites[i].holds_log = false;
        cluster_pass(cluster, 300 * CLUSTER_MS);
        cr_assert(write_op_is_done(&write));
    }
    return find_marked();
}

Test(node_drain, only_a_lasting_and_large_difference_of_log_commits_is_marked)
{
    uint32_t leader = 1u << form()->place;
    uint32_t followers = 7 & ~leader;
    cr_assert_eq(write_slowly(leader, 2, 8), 0, "a small difference");
    cr_assert_eq(write_slowly(leader, 400, 1), 0, "a single stall");
    cr_assert_eq(write_slowly(7, 40, 8), 0, "equally slow disks");
    cr_assert_eq(write_slowly(followers, 40, 8), followers, "a leader that waits for others");
    cr_assert_eq(write_slowly(0, 1, 4), 0, "recovered disks");
    cr_assert_eq(write_slowly(leader, 40, 8), leader);
    cluster_pass(cluster, 61 * CLUSTER_S);
    cr_assert_eq(find_marked(), 0, "an idle cluster");
}
