/* Tests of how the client routes requests to tablet leaders, and when it avoids a leader. */

#include <stdio.h>
#include <stdlib.h>
#include <sys/wait.h>
#include <unistd.h>

#include "client_internal.h"
#include "tests/lib/unit.h"
#include "trilith/wire/tablet.h"

static struct client_routes routes;

static void end(void)
{
    client_routes_clear(&routes);
}

TestSuite(routes, .fini = end);

/* Teaches the client that node a:1 leads tablet 1 and node b:1 leads tablet 2. */
static void learn_both(void)
{
    for (uint32_t i = 0; i < CLIENT_HOPS_MIN; i++) {
        client_routes_learn(&routes, 1 + i % 2, i % 2 == 0 ? "a:1" : "b:1");
    }
}

Test(routes, the_hash_is_that_of_the_server)
{
    cr_assert_eq(CLIENT_TABLETS_COUNT, TABLETS_COUNT);
    char key[7];
    for (size_t count = 0; count <= sizeof key; count++) {
        for (uint32_t number = 0; number < 1u << 2 * count; number++) {
            for (size_t i = 0; i < count; i++) key[i] = "{}a"[number >> 2 * i & 3];
            cr_assert_eq(client_tablet_of_key(key, count), tablet_of_key(bytes_make(key, count)));
        }
    }
}

Test(routes, a_few_requests_are_not_routed)
{
    for (uint32_t i = 0; i < CLIENT_HOPS_MIN; i++) {
        cr_assert_null(client_routes_find(&routes, 1, 0));
        client_routes_learn(&routes, 1, "a:1");
    }
    cr_assert_str_eq(client_routes_find(&routes, 1, 0)->address, "a:1");
    cr_assert_null(client_routes_find(&routes, 2, 0));
    client_routes_learn(&routes, 1, "[::1]:1");
    cr_assert_str_eq(client_routes_find(&routes, 1, 0)->address, "[::1]:1");
}

Test(routes, malformed_addresses_are_ignored)
{
    learn_both();
    static const char *const addresses[] = {"", "c", "c:1/x", "a:1@c:1", "http://c:1", "c:1,d:1"};
    for (size_t i = 0; i < TL_COUNT_OF(addresses); i++) {
        client_routes_learn(&routes, 1, addresses[i]);
        cr_assert_str_eq(client_routes_find(&routes, 1, 0)->address, "a:1");
    }
}

Test(routes, a_failure_pauses_all_leaders_until_one_has_served)
{
    learn_both();
    client_routes_record_failure(&routes, client_routes_find(&routes, 1, 0), 500, 0);
    cr_assert_null(client_routes_find(&routes, 2, 499999));
    client_routes_record_success(&routes, client_routes_find(&routes, 2, 500000));
    cr_assert_null(client_routes_find(&routes, 1, 500000), "it has to be named again");
    learn_both();
    client_routes_record_failure(&routes, client_routes_find(&routes, 1, 500000), 500, 500000);
    cr_assert_not_null(client_routes_find(&routes, 2, 500000));
}

Test(routes, the_pause_doubles_up_to_its_limit)
{
    uint64_t now_ms = 0;
    uint64_t pause_ms = CLIENT_ROUTE_PAUSE_MS_MIN;
    learn_both();
    for (uint32_t i = 0; i < 12; i++) {
        struct client_leader *leader = client_routes_find(&routes, 1, now_ms);
        cr_assert_not_null(leader);
        client_routes_record_failure(&routes, leader, 0, now_ms);
        learn_both();
        now_ms += pause_ms;
        cr_assert_null(client_routes_find(&routes, 1, now_ms - 1));
        pause_ms = TL_MIN(2 * pause_ms, CLIENT_ROUTE_PAUSE_MS_MAX);
    }
}

Test(routes, a_new_leader_replaces_the_one_that_was_named_longest_ago)
{
    learn_both();
    client_routes_find(&routes, 1, 0)->is_checked = true;
    for (uint32_t i = 0; i < CLIENT_LEADERS_MAX - 1; i++) {
        char address[16];
        (void)snprintf(address, sizeof address, "c:%u", i);
        client_routes_learn(&routes, 3, address);
    }
    cr_assert_null(client_routes_find(&routes, 1, 0));
    cr_assert_not_null(client_routes_find(&routes, 2, 0));
    cr_assert_not(client_routes_find(&routes, 3, 0)->is_checked);
}

static struct client_replicas *create_replicas(const char *text,
                                               const struct client_replicas *previous)
{
    json_t *tablets = json_loads(text, 0, NULL);
    struct client_replicas *replicas = client_replicas_create(tablets, previous);
    json_decref(tablets);
    return replicas;
}

#define TWO_REPLICAS "[{\"leader\":\"a:1\",\"replicas\":[\"a:1\",\"b:1\"]}]"

Test(routes, nodes_that_list_no_replicas_have_no_followers)
{
    cr_assert_null(create_replicas("[]", NULL));
    cr_assert_null(create_replicas("[{\"leader\":\"a:1\"}]", NULL));
    routes.replicas = create_replicas("[{\"leader\":null,\"replicas\":[\"a:1\"]}]", NULL);
    cr_assert_null(client_replicas_leader(routes.replicas, 1));
    cr_assert_null(client_replicas_choose(routes.replicas, 1, 0));
}

Test(routes, gets_of_other_clients_count_but_not_in_the_child_of_a_fork)
{
    struct client_replicas *other = create_replicas(TWO_REPLICAS, NULL);
    routes.replicas = create_replicas(TWO_REPLICAS, NULL);
    client_replica_begin_get(client_replicas_leader(other, 1));
    cr_assert_str_eq(client_replicas_choose(routes.replicas, 1, 0)->address, "b:1");

    pid_t child = fork();
    if (child == 0)
        _exit(client_replicas_choose(routes.replicas, 1, 0) != NULL || client_gets_count() > 0);
    int status = -1;
    cr_assert_eq(waitpid(child, &status, 0), child);
    cr_assert_eq(status, 0);
    free(other);
}

Test(routes, a_pause_of_a_follower_outlasts_a_new_list)
{
    struct client_replicas *previous = create_replicas(TWO_REPLICAS, NULL);
    client_replica_begin_get(previous->of_tablets[0][1]);
    client_replica_end_get(previous->of_tablets[0][1], false, 0, 1);
    routes.replicas = create_replicas(TWO_REPLICAS, previous);
    free(previous);
    client_replica_begin_get(client_replicas_leader(routes.replicas, 1));
    cr_assert_null(client_replicas_choose(routes.replicas, 1, 2));
    cr_assert_not_null(client_replicas_choose(routes.replicas, 1, 2000000000));
}

Test(routes, a_follower_is_not_a_hop_and_evicts_no_other_follower)
{
    const struct client_leader *first = client_routes_node(&routes, "b:1");
    cr_assert_neq(client_routes_node(&routes, "c:1"), first);
    cr_assert_eq(client_routes_node(&routes, "b:1"), first);
    cr_assert_eq(routes.hops_count, 0);
}
