/* Tests that new nodes get the votes of dead nodes, and of what follows a demotion. */

#include "node_cluster.h"
#include "src/node/cluster/cluster.h"
#include "tests/lib/unit.h"

TestSuite(node_demote, .timeout = 600);

#define MINUTE_NS (60 * CLUSTER_S)
#define MARGIN_NS (12 * CLUSTER_S) /* the time to notice a failure and to change the voters */

/* Creates a cluster with the default waits, in which node i is in the zone zones[i], if any. */
static struct cluster *create(uint32_t nodes_count, uint16_t shards_count, const char *zones)
{
    struct cluster *cluster = cluster_create(nodes_count);
    cluster_beat_slowly(cluster);
    for (uint32_t i = 0; i < nodes_count; i++)
        cluster->sites[i].options.shards_count = shards_count;
    for (uint32_t i = 0; zones[i] != '\0'; i++) cluster->sites[i].options.zone[0] = zones[i];
    return cluster;
}

static struct cluster *start(struct cluster *cluster)
{
    site_start_all(cluster);
    cr_assert(cluster_run(cluster, 20 * CLUSTER_S, cluster_is_ready, cluster));
    return cluster;
}

static struct site *leader_of(struct cluster *cluster, raft_group id)
{
    for (uint32_t round = 0; round < 100; round++, cluster_pass(cluster, 100 * CLUSTER_MS)) {
        for (uint32_t i = 0; i < CLUSTER_SITES_MAX; i++) {
            struct site *site = &cluster->sites[i];
            if (site->node == NULL || site->node->groups_count == 0) continue;
            if (node_find_route(site->node, id)->leader.id == site->id) return site;
        }
    }
    cr_assert_fail("group %u has no leader", id);
    return NULL;
}

/* Returns the numbers of the nodes that vote in the group, as digits in a static buffer. */
static const char *voters_of(struct cluster *cluster, raft_group id)
{
    static char digits[CLUSTER_SITES_MAX + 1];
    const struct node_group *group = node_find_route(leader_of(cluster, id)->node, id);
    uint32_t count = 0;
    for (uint32_t i = 0; i < CLUSTER_SITES_MAX; i++) {
        raft_id replica = node_group_replica(group, cluster->sites[i].id);
        if (raft_conf_is_voter(raft_newest_conf(group->raft), replica))
            digits[count++] = (char)('0' + i);
    }
    digits[count] = '\0';
    return digits;
}

#define ASSERT_VOTERS(cluster, group, digits) \
    cr_assert_str_eq(voters_of(cluster, group), digits, "voters: %s", voters_of(cluster, group))

static const struct placement_member *member_of(struct cluster *cluster, uint32_t place)
{
    return placement_find(leader_of(cluster, 0)->node->placement, cluster->sites[place].id);
}

static bool is_ready(void *context)
{
    struct node_readiness readiness;
    node_get_readiness(((struct site *)context)->node, &readiness);
    return readiness.is_ready;
}

/* Starts a new node, and returns whether it becomes ready within span_ns. */
static bool join(struct cluster *cluster, uint32_t place, uint64_t span_ns)
{
    site_join(&cluster->sites[place], leader_of(cluster, 0));
    site_start(&cluster->sites[place]);
    return cluster_run(cluster, span_ns, is_ready, &cluster->sites[place]);
}

static void submit(struct cluster *cluster, struct node_change change, const struct site *about)
{
    struct request request;
    change.deadline_ns = change.await_until_ns = cluster->now_ns + MARGIN_NS;
    struct site *at = cluster->sites;
    while (at->node == NULL || at == about) at++;
    cr_assert_eq(request_change(&request, at, change, about), TL_OK);
    cr_assert(cluster_run(cluster, 2 * MARGIN_NS, request_is_over, &request));
    cr_assert(request.err == TL_OK && request.change.report.is_complete);
}

static void remove_member(struct cluster *cluster, uint32_t place)
{
    submit(cluster, (struct node_change){.kind = NODE_CHANGE_REMOVE}, &cluster->sites[place]);
    if (cluster->sites[place].node != NULL) site_kill(&cluster->sites[place]);
}

/* Ends each of three nodes as soon as the successor of the previous node is ready. */
static void exchange_all(struct cluster *cluster)
{
    static const char *const voters[] = {"123", "234", "345"};
    for (uint32_t i = 0; i < 3; i++) {
        site_kill(&cluster->sites[i]);
        cr_assert(join(cluster, 3 + i, MINUTE_NS + MARGIN_NS));
        ASSERT_VOTERS(cluster, 0, voters[i]);
        ASSERT_VOTERS(cluster, 1, voters[i]);
    }
    cluster_destroy(cluster);
}

Test(node_demote, all_nodes_are_exchanged)
{
    exchange_all(start(create(3, 0, "")));
}

Test(node_demote, all_nodes_of_a_shard_are_exchanged_with_zones_in_another_order)
{
    exchange_all(start(create(3, 1, "abcbca")));
}

Test(node_demote, all_nodes_of_a_partition_are_exchanged)
{
    struct cluster *cluster = create(3, 0, "");
    for (uint32_t i = 0; i < 3; i++) cluster->sites[i].options.replicas_count = 3;
    exchange_all(start(cluster));
}

Test(node_demote, a_waiting_joiner_may_fail_and_waits_again_after_a_restart)
{
    struct cluster *cluster = start(create(3, 0, ""));
    site_kill(&cluster->sites[0]);
    cr_assert_not(join(cluster, 3, MARGIN_NS));
    site_kill(&cluster->sites[3]);
    cluster_pass(cluster, MARGIN_NS);
    ASSERT_VOTERS(cluster, 1, "012");

    site_start(&cluster->sites[3]);
    cr_assert(cluster_run(cluster, MINUTE_NS, is_ready, &cluster->sites[3]));
    ASSERT_VOTERS(cluster, 1, "123");
    cluster_destroy(cluster);
}

Test(node_demote, a_joiner_keeps_waiting_while_a_second_voter_restarts)
{
    struct cluster *cluster = start(create(3, 1, "abca"));
    site_kill(&cluster->sites[0]);
    cr_assert_not(join(cluster, 3, MARGIN_NS));
    site_kill(&cluster->sites[leader_of(cluster, 1) == &cluster->sites[1] ? 2 : 1]);
    cr_assert_not(cluster_run(cluster, CLUSTER_S, is_ready, &cluster->sites[3]));

    site_start(&cluster->sites[cluster->sites[1].node == NULL ? 1 : 2]);
    cr_assert(cluster_run(cluster, MINUTE_NS + MARGIN_NS, is_ready, &cluster->sites[3]));
    ASSERT_VOTERS(cluster, 1, "123");
    cluster_destroy(cluster);
}

Test(node_demote, a_dead_voter_does_not_stay_for_a_zone_that_has_a_new_voter)
{
    struct cluster *cluster = start(create(4, 0, "aabcc"));
    site_kill(&cluster->sites[3]);
    cr_assert(join(cluster, 4, MINUTE_NS + MARGIN_NS));
    ASSERT_VOTERS(cluster, 1, "0124");
    cluster_destroy(cluster);
}

Test(node_demote, a_joiner_that_has_died_does_not_block_the_next_removal)
{
    struct cluster *cluster = start(create(3, 0, ""));
    site_kill(&cluster->sites[0]);
    cr_assert_not(join(cluster, 3, MARGIN_NS));
    site_kill(&cluster->sites[3]);
    cr_assert(join(cluster, 4, MINUTE_NS + MARGIN_NS));
    remove_member(cluster, 1);
    ASSERT_VOTERS(cluster, 1, "24");
    cluster_destroy(cluster);
}

Test(node_demote, a_dead_voter_leaves_the_tablets_that_it_shares_with_the_joiner)
{
    struct cluster *cluster = create(3, 0, "");
    for (uint32_t i = 0; i < 3; i++) cluster->sites[i].options.replicas_count = 3;
    cr_assert(join(start(cluster), 3, MARGIN_NS));
    site_kill(&cluster->sites[0]);
    cluster_pass(cluster, MINUTE_NS + MARGIN_NS);
    for (raft_group id = 0; id <= TABLETS_COUNT; id++) ASSERT_VOTERS(cluster, id, "123");
    cluster_destroy(cluster);
}

Test(node_demote, each_joiner_gets_one_vote_and_a_non_voter_none)
{
    struct cluster *cluster = start(create(5, 0, ""));
    site_kill(&cluster->sites[0]);
    site_kill(&cluster->sites[1]);
    cluster->sites[5].options.is_non_voting = true;
    cr_assert(join(cluster, 5, MARGIN_NS));
    cluster_pass(cluster, MINUTE_NS + MARGIN_NS);
    ASSERT_VOTERS(cluster, 1, "01234");

    cr_assert(join(cluster, 6, MARGIN_NS));
    cluster_pass(cluster, MARGIN_NS);
    ASSERT_VOTERS(cluster, 1, "12346");

    site_start(&cluster->sites[0]);
    cr_assert(cluster_run(cluster, MINUTE_NS + MARGIN_NS, is_ready, &cluster->sites[0]));
    ASSERT_VOTERS(cluster, 1, "02346");
    cluster_destroy(cluster);
}

Test(node_demote, an_earlier_joiner_counts_in_a_cluster_that_has_shrunk)
{
    struct cluster *cluster = start(create(5, 0, ""));
    remove_member(cluster, 3);
    remove_member(cluster, 4);
    cr_assert(join(cluster, 5, MARGIN_NS));
    site_kill(&cluster->sites[0]);
    cluster_pass(cluster, MINUTE_NS - CLUSTER_S);
    ASSERT_VOTERS(cluster, 1, "0125");
    cr_assert(is_ready(&cluster->sites[5]));
    cluster_pass(cluster, MARGIN_NS);
    ASSERT_VOTERS(cluster, 1, "125");

    site_start(&cluster->sites[0]);
    cr_assert(cluster_run(cluster, MARGIN_NS, is_ready, &cluster->sites[0]));
    ASSERT_VOTERS(cluster, 1, "0125");
    cluster_destroy(cluster);
}

Test(node_demote, a_return_does_not_give_a_zone_half_of_the_votes)
{
    struct cluster *cluster = start(create(3, 0, "abca"));
    site_kill(&cluster->sites[0]);
    cr_assert(join(cluster, 3, MINUTE_NS + MARGIN_NS));
    site_start(&cluster->sites[0]);
    cr_assert(cluster_run(cluster, MINUTE_NS + MARGIN_NS, is_ready, &cluster->sites[0]));
    ASSERT_VOTERS(cluster, 1, "012");

    site_kill(&cluster->sites[1]);
    cluster_pass(cluster, MINUTE_NS + MARGIN_NS);
    ASSERT_VOTERS(cluster, 1, "023");
    cluster_destroy(cluster);
}

/* Returns a healthy cluster that has grown from three to five nodes. Zone a has the nodes 0 and 3.
 * With a shard, the nodes 3 and 4 are spares. */
static struct cluster *start_grown(uint16_t shards_count)
{
    struct cluster *cluster = start(create(3, shards_count, "abcab"));
    for (uint32_t i = 3; i < 5; i++) cr_assert(join(cluster, i, MARGIN_NS));
    cluster_pass(cluster, MINUTE_NS + MARGIN_NS);
    ASSERT_VOTERS(cluster, 0, "01234");
    return cluster;
}

/* Cuts zone a off until it has lost its votes, and then lets it catch up. */
static void interrupt_zone(struct cluster *cluster, uint64_t span_ns)
{
    cluster_isolate(cluster, 0);
    cluster_isolate(cluster, 3);
    cluster_pass(cluster, span_ns);
    ASSERT_VOTERS(cluster, 0, "124");
    ASSERT_VOTERS(cluster, 1, "124");
    cluster_heal(cluster);
    cluster_pass(cluster, 8 * CLUSTER_S);
}

static void fail_two_zones_in_turn(struct cluster *cluster)
{
    interrupt_zone(cluster, MINUTE_NS + MARGIN_NS);
    site_kill(&cluster->sites[1]);
    site_kill(&cluster->sites[4]);
    cluster_pass(cluster, MARGIN_NS);
    ASSERT_VOTERS(cluster, 0, "01234");
    struct kv_result result;
    cr_assert_eq(site_put(&cluster->sites[0], "key", "value", &result), TL_OK);
    cluster_destroy(cluster);
}

Test(node_demote, another_zone_may_fail_soon_after_a_zone_has_returned)
{
    fail_two_zones_in_turn(start_grown(0));
}

Test(node_demote, another_zone_of_a_shard_may_fail_soon_after_a_zone_has_returned)
{
    fail_two_zones_in_turn(start_grown(1));
}

Test(node_demote, a_flapping_zone_returns_early_only_once_until_it_has_been_healthy)
{
    for (uint16_t shards_count = 0; shards_count <= 1; shards_count++) {
        struct cluster *cluster = start_grown(shards_count);
        interrupt_zone(cluster, MINUTE_NS + MARGIN_NS);
        ASSERT_VOTERS(cluster, 0, "01234");

        interrupt_zone(cluster, 2 * MARGIN_NS);
        uint64_t epoch = leader_of(cluster, 0)->node->placement->epoch;
        for (uint32_t i = 0; i < 3; i++) {
            ASSERT_VOTERS(cluster, 0, "124");
            interrupt_zone(cluster, i == 1 ? MINUTE_NS + MARGIN_NS : MARGIN_NS);
        }
        cr_assert_eq(leader_of(cluster, 0)->node->placement->epoch, epoch);

        cluster_pass(cluster, MINUTE_NS);
        ASSERT_VOTERS(cluster, 0, "01234");
        interrupt_zone(cluster, MINUTE_NS + MARGIN_NS);
        ASSERT_VOTERS(cluster, 0, "01234");
        cluster_destroy(cluster);
    }
}

Test(node_demote, no_vote_moves_in_a_pause_or_without_replacements)
{
    for (uint32_t reason = 0; reason < 2; reason++) {
        struct cluster *cluster = create(3, 0, "");
        for (uint32_t i = 0; i < 4; i++) {
            if (reason == 1) cluster->sites[i].options.replace_after_ns = 0;
        }
        start(cluster);
        if (reason == 0)
            submit(cluster, (struct node_change){.kind = NODE_CHANGE_PAUSE, .pause_s = 100}, NULL);

        site_kill(&cluster->sites[0]);
        cr_assert_eq(join(cluster, 3, MARGIN_NS), reason != 0);
        cluster_pass(cluster, MINUTE_NS + MARGIN_NS);
        ASSERT_VOTERS(cluster, 1, reason == 0 ? "012" : "0123");
        cluster_pass(cluster, MINUTE_NS);
        ASSERT_VOTERS(cluster, 1, reason == 0 ? "123" : "0123");
        cluster_destroy(cluster);
    }
}

Test(node_demote, the_wait_survives_the_restart_of_every_other_node)
{
    struct cluster *cluster = start(create(3, 0, ""));
    cr_assert(join(cluster, 3, MARGIN_NS));
    site_kill(&cluster->sites[0]);
    for (uint32_t i = 1; i <= 3; i++) {
        cluster_pass(cluster, MINUTE_NS / 4);
        site_kill(&cluster->sites[i]);
        site_start(&cluster->sites[i]);
    }
    cluster_pass(cluster, MINUTE_NS / 4 + MARGIN_NS);
    ASSERT_VOTERS(cluster, 1, "123");
    cluster_destroy(cluster);
}

Test(node_demote, a_member_of_a_shard_returns_to_its_own_replicas)
{
    struct cluster *cluster = start(create(3, 1, ""));
    cr_assert(join(cluster, 3, MARGIN_NS));
    site_kill(&cluster->sites[0]);
    cluster_pass(cluster, MINUTE_NS + MARGIN_NS);
    ASSERT_VOTERS(cluster, 1, "123");

    site_start(&cluster->sites[0]);
    cluster_pass(cluster, MARGIN_NS);
    ASSERT_VOTERS(cluster, 1, "123"); /* an early return would gain no tolerance */
    struct kv_result result;
    cr_assert_eq(site_put(&cluster->sites[0], "key", "value", &result), TL_OK);
    cr_assert(cluster_run(cluster, MINUTE_NS + MARGIN_NS, is_ready, &cluster->sites[0]));
    ASSERT_VOTERS(cluster, 1, "012");
    cluster_pass(cluster, MARGIN_NS);
    cr_assert_eq(node_find_route(cluster->sites[0].node, 1)->replica.joined, 0);
    cr_assert_not(member_of(cluster, 0)->is_demoted);
    cr_assert_eq(cluster->sites[3].node->groups_count, 1);
    cluster_destroy(cluster);
}

/* Returns a cluster with one shard, in which node 3 has the votes of the dead node 0. */
static struct cluster *start_with_demoted(void)
{
    struct cluster *cluster = start(create(3, 1, ""));
    site_kill(&cluster->sites[0]);
    cr_assert(join(cluster, 3, MINUTE_NS + MARGIN_NS));
    return cluster;
}

Test(node_demote, a_returned_member_does_not_trust_its_old_configuration)
{
    struct cluster *cluster = start_with_demoted();

    /* New leaders send nothing to a replica that an earlier leader has removed. */
    for (uint32_t i = 1; i <= 3; i++) {
        site_kill(&cluster->sites[i]);
        site_start(&cluster->sites[i]);
    }
    cluster_pass(cluster, MARGIN_NS);
    struct site *site = &cluster->sites[0];
    site_start(site);
    cluster_pass(cluster, 3 * CLUSTER_S);

    /* The node has the placement, and no leader has reported to it. */
    cr_assert_neq(placement_replica(site->node->placement, 1, site->id)->left, 0);
    node_find_route(site->node, 1)->report = (struct received_report){};
    cr_assert(node_get_quorum(site->node, 1).is_unknown);
    cluster_destroy(cluster);
}

Test(node_demote, a_demoted_member_is_no_possible_voter)
{
    struct cluster *cluster = start_with_demoted();
    cr_assert(join(cluster, 4, MARGIN_NS));
    cluster_pass(cluster, CLUSTER_S);

    /* The spare's last report is from the middle of a later change. */
    struct node_group *group = node_find_route(cluster->sites[4].node, 1);
    group->report.content.is_joint = true;
    struct voters voters = node_group_voters(group);
    cr_assert(voters.is_unknown);
    cr_assert_eq(member_set_count(voters_all(&voters)), 3);
    cluster_destroy(cluster);
}

Test(node_demote, a_repeated_change_waits_for_tablets_without_a_leader)
{
    struct cluster *cluster = start(create(5, 2, ""));
    struct site *at = leader_of(cluster, 0);

    /* Only one node reaches the others, so that the other shard cannot elect leaders. */
    for (uint32_t i = 0; i < 5; i++) {
        for (uint32_t k = 0; k < i; k++) {
            if (i != at->place && k != at->place) cluster_cut(cluster, i, k);
        }
    }
    cluster_pass(cluster, 3 * CLUSTER_S);
    struct node_change change = {.kind = NODE_CHANGE_KEEP};
    change.deadline_ns = change.await_until_ns = cluster->now_ns + MINUTE_NS;
    struct request request;
    cr_assert_eq(request_change(&request, at, change, at), TL_OK);
    cr_assert_not(cluster_run(cluster, CLUSTER_S, request_is_over, &request));

    cluster_heal(cluster);
    cr_assert(cluster_run(cluster, MARGIN_NS, request_is_over, &request));
    cr_assert(request.change.report.is_complete);
    cluster_destroy(cluster);
}

Test(node_demote, a_joiner_without_space_does_not_become_ready)
{
    struct cluster *cluster = start(create(3, 1, ""));
    site_kill(&cluster->sites[0]);
    cluster->sites[3].free_bytes = cluster->sites[3].options.free_bytes_min + 1;
    cr_assert_not(join(cluster, 3, MINUTE_NS + MARGIN_NS));
    cr_assert_str_eq(leader_of(cluster, 0)->node->replacement.status.obstacle, "disk_full");
    cluster->sites[3].free_bytes = UINT64_C(1) << 50;
    cr_assert(cluster_run(cluster, MARGIN_NS, is_ready, &cluster->sites[3]));
    cluster_destroy(cluster);
}

Test(node_demote, a_dead_member_is_removed_only_when_it_has_no_vote)
{
    for (uint16_t shards_count = 0; shards_count <= 1; shards_count++) {
        struct cluster *cluster = create(3, shards_count, "");
        for (uint32_t i = 0; i < 4; i++) {
            cluster->sites[i].options.replace_after_ns = 5 * CLUSTER_S;
            cluster->sites[i].options.remove_after_ns = MARGIN_NS;
        }
        site_kill(&start(cluster)->sites[0]);
        cluster_pass(cluster, 2 * MARGIN_NS);
        cr_assert_eq(member_of(cluster, 0)->role, MEMBER_ACTIVE);

        cr_assert(join(cluster, 3, MARGIN_NS));
        cluster_pass(cluster, MARGIN_NS);
        cr_assert_null(member_of(cluster, 0));
        cr_assert_eq(member_of(cluster, 3)->shard, shards_count);
        cluster_destroy(cluster);
    }
}

Test(node_demote, a_dead_member_is_removed_with_its_dead_successor)
{
    struct cluster *cluster = create(3, 0, "");
    for (uint32_t i = 0; i < 4; i++) cluster->sites[i].options.remove_after_ns = MINUTE_NS;
    site_kill(&start(cluster)->sites[0]);
    site_empty_disk(&cluster->sites[0]);
    cr_assert_not(join(cluster, 0, 4 * CLUSTER_S));
    cr_assert_eq(member_of(cluster, 0)->role, MEMBER_SUCCESSOR);
    site_kill(&cluster->sites[0]);

    cr_assert(join(cluster, 3, MINUTE_NS + MARGIN_NS));
    cluster_pass(cluster, MARGIN_NS);
    cr_assert_eq(leader_of(cluster, 0)->node->placement->members_count, 3);
    cluster_destroy(cluster);
}

static bool has_fewer_than_five_voters(void *context)
{
    return strlen(voters_of(context, 0)) < 5;
}

Test(node_demote, a_working_voter_does_not_leave_before_a_dead_voter)
{
    struct cluster *cluster = start(create(3, 1, "abcab"));
    for (uint32_t i = 3; i < 5; i++) cr_assert(join(cluster, i, MARGIN_NS));
    site_kill(&cluster->sites[0]);
    cluster_pass(cluster, MARGIN_NS);
    ASSERT_VOTERS(cluster, 0, "01234");

    struct request request;
    struct node_change change = {.kind = NODE_CHANGE_REMOVE,
                                 .deadline_ns = cluster->now_ns + MARGIN_NS};
    cr_assert_eq(request_change(&request, leader_of(cluster, 0), change, &cluster->sites[0]),
                 TL_OK);
    cr_assert(cluster_run(cluster, MARGIN_NS, has_fewer_than_five_voters, cluster));
    ASSERT_VOTERS(cluster, 0, "123");
    cluster_destroy(cluster);
}

Test(node_demote, spares_cannot_take_the_quorum_of_group_0_with_them)
{
    struct cluster *cluster = start(create(3, 1, ""));
    for (uint32_t i = 3; i < 6; i++) cr_assert(join(cluster, i, MARGIN_NS));
    for (uint32_t i = 3; i < 6; i++) site_kill(&cluster->sites[i]);
    cluster_pass(cluster, MINUTE_NS + MARGIN_NS);
    ASSERT_VOTERS(cluster, 0, "012");
    cluster_destroy(cluster);
}

Test(node_demote, a_spare_fills_the_vacancy_of_a_removal_but_not_of_an_older_api)
{
    struct cluster *cluster = start(create(5, 1, ""));
    for (uint32_t i = 5; i < 7; i++) cr_assert(join(cluster, i, MARGIN_NS));
    remove_member(cluster, 0);
    ASSERT_VOTERS(cluster, 1, "12345");
    submit(cluster, (struct node_change){.kind = NODE_CHANGE_REMOVE, .is_older_api = true},
           &cluster->sites[1]);
    ASSERT_VOTERS(cluster, 1, "2345");
    cr_assert_eq(leader_of(cluster, 0)->node->placement->vacancies[1], 0);

    site_kill(&cluster->sites[1]);
    remove_member(cluster, 6);
    remove_member(cluster, 2);
    cr_assert(join(cluster, 7, MINUTE_NS + MARGIN_NS));
    ASSERT_VOTERS(cluster, 1, "3457");
    cluster_destroy(cluster);
}
