/* Tests of the server's options: precedence of their sources, valid ranges and error messages. */

#include <argp.h>
#include <ctype.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#include "options_internal.h"
#include "tests/lib/unit.h"
#include "trilith/base/variables.h"
#include "trilith/wire/txn.h"

#define ARGUMENTS_MAX 16

static char *no_environment[] = {NULL};
static uint64_t memory_bytes = UINT64_MAX;
static struct options options;
static char message[OPTIONS_MESSAGE_BYTES];

/* Splits a space-separated command line or environment into words, and returns their number. */
static int split(const char *text, char *words, char **out_words)
{
    int count = 0;
    (void)snprintf(words, 1024, "%s", text);
    for (char *rest = words, *word; (word = strtok_r(rest, " ", &rest)) != NULL;) {
        out_words[count++] = word;
    }
    out_words[count] = NULL;
    return count;
}

static enum tl_err parse_in(const char *arguments, const char *environment)
{
    char argument_words[1024];
    char variable_words[1024];
    char *argv[ARGUMENTS_MAX + 2] = {"trilithd"};
    char *variables[ARGUMENTS_MAX + 1];
    int argc = 1 + split(arguments, argument_words, argv + 1);
    (void)split(environment, variable_words, variables);
    memset(&options, 0, sizeof options);
    return options_parse(argc, argv, variables, memory_bytes, &options, message);
}

static enum tl_err parse(const char *arguments)
{
    return parse_in(arguments, "");
}

#define A "--address 127.0.0.1:8085 "
#define LONGEST_ZONE "123456789012345678901234567890123456789012345678901234567890123"

Test(options, address_alone_is_a_one_node_cluster_with_all_defaults)
{
    cr_assert_eq(parse("--address 127.0.0.1:8085"), TL_OK, "%s", message);
    cr_assert_str_eq(message, "");
    cr_assert_str_eq(options.address, "127.0.0.1:8085");
    cr_assert_str_eq(options.peer_address, "127.0.0.1:18085");
    cr_assert_str_eq(options.listen.host, "127.0.0.1");
    cr_assert_eq(options.listen.port, 8085);
    cr_assert_eq(options.peer_listen.port, 0, "where the peers connect to");
    cr_assert_str_eq(options.bootstrap_refusal, "");
    cr_assert_eq(options.seeds_count, 1);
    cr_assert_str_eq(options.seeds[0].address, "127.0.0.1:8085");
    cr_assert_str_eq(options.seeds[0].peer_address, "127.0.0.1:18085");
    cr_assert_str_eq(options.data_dir, "./data/127.0.0.1_8085");
    cr_assert_not(options.node.allow_any_fs);
    cr_assert_not(options.is_log_json);
    cr_assert_eq(options.node.log_retain_bytes, 128u << 20);
    cr_assert_eq(options.http.request_timeout_ns, 5000000000u);
    cr_assert_eq(options.http.progress_interval_ns, 30000000000u);
    cr_assert_eq(options.start_timeout_ns, 60000000000u);
    cr_assert_eq(options.http.value_bytes_max, 1u << 20);
    cr_assert_eq(options.http.request_bytes_max, 1536u << 10);
    cr_assert_eq(options.http.txn_ops_max, 128);
    cr_assert_eq(options.node.idempotency_records, 1310720);
    cr_assert_eq(options.http.held_bytes_max, 256u << 20);
#ifdef TL_SMALL_MAPS
    cr_assert_eq(options.maps.table_bytes, (size_t)4 << 30);
    cr_assert_eq(options.maps.log_bytes, (size_t)4 << 30);
#else
    cr_assert_eq(options.maps.table_bytes, (size_t)1 << 40);
    cr_assert_eq(options.maps.log_bytes, (size_t)64 << 30);
#endif
}

/* Nodes that are opened without trilithd, as in the simulator, must have the same defaults. */
Test(options, defaults_are_those_of_node_options_init)
{
    struct node_options defaults;
    node_options_init(&defaults);
    cr_assert_eq(parse(A), TL_OK, "%s", message);
    cr_assert_eq(options.node.log_retain_bytes, defaults.log_retain_bytes);
    cr_assert_eq(options.node.election_timeout_ns, defaults.election_timeout_ns);
    cr_assert_eq(options.node.flush_bytes, defaults.flush_bytes);
    cr_assert_eq(options.node.small_flush_bytes, defaults.small_flush_bytes);
    cr_assert_eq(options.node.history_bytes, defaults.history_bytes);
    cr_assert_eq(options.node.scrub_interval_ns, defaults.scrub_interval_ns);
    cr_assert_eq(options.node.replace_after_ns, defaults.replace_after_ns);
#ifndef TL_SMALL_MAPS
    cr_assert_eq(options.maps.table_bytes, defaults.table_map_bytes);
    cr_assert_eq(options.maps.log_bytes, defaults.log_map_bytes);
    cr_assert_eq(options.maps.headroom_bytes, defaults.map_headroom_bytes);
#endif
}

Test(options, view_is_taken_in_order_with_peer_ports)
{
    cr_assert_eq(parse("--address b:81 --view a:80,b:81/7000,[::1]:82"), TL_OK, "%s", message);
    cr_assert_eq(options.seeds_count, 3);
    cr_assert_str_eq(options.seeds[0].address, "a:80");
    cr_assert_str_eq(options.seeds[0].peer_address, "a:10080");
    cr_assert_str_eq(options.seeds[1].address, "b:81");
    cr_assert_str_eq(options.seeds[1].peer_address, "b:7000");
    cr_assert_str_eq(options.seeds[2].peer_address, "[::1]:10082");
    cr_assert_str_eq(options.peer_address, "b:7000");
}

Test(options, listening_at_an_ip_alone_takes_the_port_of_the_address)
{
    cr_assert_eq(parse("--address node1:8085 --listen 0.0.0.0"), TL_OK, "%s", message);
    cr_assert_str_eq(options.listen.host, "0.0.0.0");
    cr_assert_eq(options.listen.port, 8085);
    cr_assert_str_eq(options.address, "node1:8085");
    cr_assert_eq(parse("--address node1:8085 --listen ::"), TL_OK, "%s", message);
    cr_assert_str_eq(options.listen.host, "::");
    cr_assert_eq(options.listen.port, 8085);
}

Test(options, listening_elsewhere_does_not_change_what_others_know)
{
    cr_assert_eq(parse("--address b:81 --view a:80,b:81/7000 --listen 0.0.0.0:90 "
                       "--peer-listen 0.0.0.0:91"),
                 TL_OK, "%s", message);
    cr_assert_str_eq(options.listen.host, "0.0.0.0");
    cr_assert_eq(options.listen.port, 90);
    cr_assert_str_eq(options.peer_listen.host, "0.0.0.0");
    cr_assert_eq(options.peer_listen.port, 91);
    cr_assert_str_eq(options.address, "b:81");
    cr_assert_str_eq(options.peer_address, "b:7000", "the view names it");
    cr_assert_str_eq(options.bootstrap_refusal, "");
}

Test(options, a_shared_view_must_name_a_peer_port_that_is_not_the_default)
{
    cr_assert_eq(parse("--address b:81 --view a:80,b:81 --peer-listen 0.0.0.0:91"), TL_OK);
    cr_assert_not_null(strstr(options.bootstrap_refusal, "b:81/PEERPORT"));
    cr_assert_eq(parse("--address b:81 --view a:80,b:81 --peer-listen 0.0.0.0:10081"), TL_OK);
    cr_assert_str_eq(options.bootstrap_refusal, "");
    cr_assert_eq(parse("--address b:81 --join a:80 --peer-listen 0.0.0.0:91"), TL_OK);
    cr_assert_str_eq(options.bootstrap_refusal, "");
    cr_assert_str_eq(options.peer_address, "b:91", "the port it listens on");
}

#define BEHIND_NAT "--address b:81 --listen 0.0.0.0:90 --peer-listen 0.0.0.0:91"

Test(options, a_node_with_translated_ports_must_name_its_outer_peer_port)
{
    const char *const lines[] = {BEHIND_NAT, BEHIND_NAT " --view b:81", BEHIND_NAT " --join a:80"};
    for (size_t i = 0; i < TL_COUNT_OF(lines); i++) {
        cr_assert_eq(parse(lines[i]), TL_OK);
        cr_assert_not_null(strstr(options.bootstrap_refusal, "--view, as b:81/PEERPORT"));
    }
    cr_assert_eq(parse(BEHIND_NAT " --join a:80 --view b:81/82"), TL_OK);
    cr_assert_str_eq(options.bootstrap_refusal, "");
    cr_assert_str_eq(options.peer_address, "b:82");
    cr_assert_eq(parse(BEHIND_NAT " --join a:80 --view a:80,b:81/82"), TL_OK);
    cr_assert_not_null(strstr(options.bootstrap_refusal, "takes no view"));
}

Test(options, high_ports_need_a_named_peer_port)
{
    cr_assert_eq(parse("--address h:55535"), TL_OK);
    cr_assert_str_eq(options.peer_address, "h:65535");
    cr_assert_eq(parse("--address h:55536"), TL_OK);
    cr_assert_neq(strstr(options.bootstrap_refusal, "--peer-listen"), NULL, "%s", message);
    cr_assert_str_eq(options.peer_address, "", "a node that has data knows its own");
    cr_assert_eq(parse("--address h:60000 --peer-listen h:60001"), TL_OK);
    cr_assert_str_eq(options.peer_address, "h:60001");
    cr_assert_eq(parse("--address h:60000 --view h:60000/9,i:60000"), TL_OK);
    cr_assert_neq(strstr(options.bootstrap_refusal, "i:60000"), NULL, "%s",
                  options.bootstrap_refusal);
    cr_assert_eq(parse("--address h:60000 --view h:60000/9,i:60000/9"), TL_OK);
    cr_assert_str_eq(options.bootstrap_refusal, "");
}

Test(options, values_are_read)
{
    cr_assert_eq(parse(A
                       "--data-dir /d --log-retain 256MiB --map-size 64MiB --request-timeout 500ms "
                       "--max-value-size 4096 --start-timeout 0s"),
                 TL_OK, "%s", message);
    cr_assert_str_eq(options.data_dir, "/d");
    cr_assert_eq(options.node.log_retain_bytes, 256u << 20);
    cr_assert_eq(options.maps.table_bytes, 64u << 20);
    cr_assert_eq(options.node.idempotency_records, 262144, "the default fits the map");
    cr_assert_eq(options.http.idempotency_records, 262144);
    cr_assert_eq(options.http.request_timeout_ns, 500000000u);
    cr_assert_eq(options.start_timeout_ns, 0);
    cr_assert_eq(options.http.value_bytes_max, 4096);
    cr_assert_eq(parse(A "--map-size 256MiB"), TL_OK, "%s", message);
    cr_assert_eq(options.node.idempotency_records, 524288);
    cr_assert_eq(parse(A "--log-format json --allow-any-fs --idempotency-records 1 --shards 1 "
                         "--enable-fault-injection --list-format string"),
                 TL_OK, "%s", message);
    cr_assert(options.is_log_json);
    cr_assert(options.node.allow_any_fs);
    cr_assert(options.http.has_fault_injection);
    cr_assert(options.http.has_string_lists);
    cr_assert_eq(options.node.idempotency_records, 1);
    cr_assert_not(options.node.has_tentative_writes);
    cr_assert_eq(parse(A "--list-format array --tentative-writes"), TL_OK);
    cr_assert_not(options.http.has_string_lists);
    cr_assert(options.node.has_tentative_writes);
}

/* Invalid command lines, each with a text that its error message must contain. */
static const struct {
    const char *arguments;
    const char *named;
} wrong[] = {
    {"", "--address"},
    {"--address nonsense", "--address"},
    {"--address h:0", "--address"},
    {"--address h:1/2", "--address"},
    {"--address h:65536", "--address"},
    {A "--view 127.0.0.1:8085,", "--view"},
    {A "--view 127.0.0.1:8085,,a:1", "--view"},
    {A "--view 127.0.0.1:8085,a", "\"a\""},
    {A "--view 127.0.0.1:8085,a:1/", "a:1/"},
    {A "--view 127.0.0.1:8085,a:1/0", "a:1/0"},
    {A "--view 127.0.0.1:8085,a:1/65536", "a:1/65536"},
    {A "--view 127.0.0.1:8085,a:1/x", "a:1/x"},
    {A "--view 127.0.0.1:8085,a:1/2/3", "a:1/2/3"},
    {A "--listen 8080", "--listen"},
    {A "--listen localhost", "--listen"},
    {A "--listen 0.0.0", "--listen"},
    {A "--listen [::]", "--listen"},
    {A "--peer-listen :1", "--peer-listen"},
    {A "--metrics-listen 2381", "--metrics-listen"},
    {A "--metrics-listen 127.0.0.1:8085", "listens for HTTP"},
    {A "--log-retain x", "--log-retain"},
    {A "--log-retain -1", "--log-retain"},
    {A "--log-retain 1.5GiB", "--log-retain"},
    {A "--log-retain 128MB", "--log-retain"},
    {A "--log-retain 16EiB", "--log-retain"},
    {A "--log-retain 99999999999999999999", "--log-retain"},
    {A "--log-retain 99999999TiB", "--log-retain"},
    {A "--log-retain 100GiB", "between"},
    {A "--map-size 1MiB", "--map-size"},
    {A "--map-size 17TiB", "--map-size"},
    {A "--map-size 43TiB", "between"},
    {A "--map-size 64MiB --idempotency-records 262145", "--idempotency-records"},
    {A "--map-size 1GiB --idempotency-records 16777216", "--map-size"},
    {A "--listen 127.0.0.1:99 --peer-listen 127.0.0.1:99", "--peer-listen"},
    {A "--peer-listen 127.0.0.1:8085", "listens for HTTP"},
    {A "--max-value-size 0", "--max-value-size"},
    {A "--max-value-size 3MiB", "--max-value-size"},
    {A "--max-request-size 2049KiB", "--max-request-size"},
    {A "--max-txn-ops 0", "--max-txn-ops"},
    {A "--max-txn-ops 1025", "--max-txn-ops"},
    {A "--request-timeout 5", "--request-timeout"},
    {A "--request-timeout 5KiB", "--request-timeout"},
    {A "--request-timeout 1ms", "--request-timeout"},
    {A "--request-timeout 2h", "--request-timeout"},
    {A "--watch-progress-interval 500ms", "--watch-progress-interval"},
    {A "--idempotency-records 0", "--idempotency-records"},
    {A "--idempotency-records 1KiB", "--idempotency-records"},
    {A "--log-format xml", "--log-format"},
    {A "--list-format json", "--list-format"},
    {A "--data-dir=", "--data-dir"},
    {A "--shards 0", "--shards"},
    {A "--shards 25", "--shards: \"25\" is not a number between 1 and 24"},
    {A "--zone=", "--zone"},
    {A "--zone a/b", "--zone: \"a/b\" is not a name"},
    {A "--zone " LONGEST_ZONE "x", "1 to 63"},
    {A "--non-voting=maybe", "--non-voting"},
    {A "--replace-after 10", "--replace-after"},
    {A "--remove-after 9m", "--remove-after"},
    {A "--remove-after 1h --tentative-writes", "tentative writes"},
    {A "--replace-after 4s", "--replace-after"},
    {A "--replace-after 8761h", "--replace-after"},
    {A "--tentative-writes=off", "--tentative-writes"},
    {A "--shards two", "--shards"},
    {A "--replicas 0", "--replicas"},
    {A "--replicas three", "--replicas"},
    {A "--join a", "--join"},
    {A "--check-config --config /no/such/file", "/no/such/file"},
};

/* Command lines that are invalid only for a node with an empty data directory. */
static const struct {
    const char *arguments;
    const char *named;
} bootstrap_cases[] = {
    {A "--join a:60000", "--join: a:60000 + 10000 is no port"},
    {A "--view 127.0.0.1:8086", "127.0.0.1:8085 is not in"},
    {A "--view 127.0.0.1:8085,127.0.0.1:8085", "twice"},
    {A "--view 127.0.0.1:8085,a:1,a:2,a:3,a:4,a:5,a:6,a:7,a:8,a:9,a:10,a:11,a:12,a:13,a:14,a:15,"
       "a:16",
     "more than 16"},
    {A "--join a:1 --view 127.0.0.1:8085", "takes no view"},
    {A "--join 127.0.0.1:8085", "own address"},
    {A "--non-voting --shards 1", "--non-voting is only for a cluster without shards"},
    {A "--non-voting --replicas 3", "--non-voting is only for a cluster without shards"},
    {A "--shards 2 --view 127.0.0.1:8085,a:1,a:2", "--shards: 2 shards need at least 4 nodes"},
};

Test(options, a_view_that_cannot_be_is_a_refusal_of_bootstrap_and_no_more)
{
    for (size_t i = 0; i < TL_COUNT_OF(bootstrap_cases); i++) {
        cr_expect_eq(parse(bootstrap_cases[i].arguments), TL_OK, "%s: %s",
                     bootstrap_cases[i].arguments, message);
        cr_expect_neq(strstr(options.bootstrap_refusal, bootstrap_cases[i].named), NULL, "%s: %s",
                      bootstrap_cases[i].arguments, options.bootstrap_refusal);
        cr_expect_str_eq(options.address, "127.0.0.1:8085");
        cr_expect_str_eq(options.peer_address, "127.0.0.1:18085");
    }
}

Test(options, http_and_the_peers_need_a_port_each)
{
    cr_assert_eq(parse(A "--view 127.0.0.1:8085/8085"), TL_OK, "%s", message);
    cr_assert_neq(strstr(options.bootstrap_refusal, "listens for HTTP"), NULL, "%s",
                  options.bootstrap_refusal);
    cr_assert_eq(parse(A "--peer-listen 127.0.0.1:8086"), TL_OK, "%s", message);
    cr_assert_str_eq(options.bootstrap_refusal, "");
    cr_assert_eq(parse(A "--listen 127.0.0.1:99 --peer-listen 127.0.0.2:99"), TL_OK, "%s", message);
}

Test(options, the_node_to_join_through_has_a_peer_address)
{
    cr_assert_eq(parse(A "--join a:1"), TL_OK, "%s", message);
    cr_assert(options.has_join);
    cr_assert_str_eq(options.join.address, "a:1");
    cr_assert_str_eq(options.join.peer_address, "a:10001");
    cr_assert_eq(options.seeds_count, 1);
    cr_assert_eq(parse(A "--join [::1]:60000/7"), TL_OK, "%s", message);
    cr_assert_str_eq(options.join.address, "[::1]:60000");
    cr_assert_str_eq(options.join.peer_address, "[::1]:7");
    cr_assert_eq(parse(A), TL_OK);
    cr_assert_not(options.has_join);
}

Test(options, replicas_without_a_view_wait_to_be_added)
{
    cr_assert_eq(parse(A "--replicas 3"), TL_OK, "%s", message);
    cr_assert(options.node.waits_to_be_added);
    cr_assert_eq(options.seeds_count, 1);
    cr_assert_str_eq(options.bootstrap_refusal, "");
    static const char *const others[] = {A, A "--replicas 3 --join a:1",
                                         A "--replicas 2 --view 127.0.0.1:8085,a:1"};
    for (size_t i = 0; i < TL_COUNT_OF(others); i++) {
        cr_assert_eq(parse(others[i]), TL_OK, "%s", message);
        cr_assert_not(options.node.waits_to_be_added, "%s", others[i]);
        cr_assert_str_eq(options.bootstrap_refusal, "");
    }
}

Test(options, shards_or_replicas_form_tablets_even_for_one_shard)
{
    cr_assert_eq(parse(A), TL_OK);
    cr_assert_eq(options.node.shards_count + options.node.replicas_count, 0);
    cr_assert_eq(parse(A "--shards 1"), TL_OK);
    cr_assert_eq(options.node.shards_count, 1);
    cr_assert_str_eq(options.bootstrap_refusal, "");
    cr_assert_eq(parse(A "--replicas 3 --view 127.0.0.1:8085,a:1,a:2"), TL_OK, "%s", message);
    cr_assert_eq(options.node.replicas_count, 3);
    cr_assert_str_eq(options.bootstrap_refusal, "");
    cr_assert_eq(parse(A "--shards 2 --join a:1"), TL_OK);
    cr_assert_str_eq(options.bootstrap_refusal, "", "a node that joins needs no view of four");
    cr_assert_eq(parse(A "--shards 1 --replicas 2"), TL_OK, "a node with data ignores both");
    cr_assert_neq(strstr(options.bootstrap_refusal, "give only one of them"), NULL);
}

Test(options, the_variable_of_the_address_chooses_the_defaults)
{
    static const struct {
        const char *arguments;
        const char *variables;
        bool has_tentative_writes;
        bool has_string_lists;
    } cases[] = {
        {"", "SOCKET_ADDRESS=a:8080", true, true},
        {"", "SOCKET_ADDRESS=a:8085", true, false},
        {"", "ip_port=a:8080", true, false},
        {"", "TRILITH_ADDRESS=a:8080 SOCKET_ADDRESS=a:8080", false, false},
        {"--address a:8080", "SOCKET_ADDRESS=a:8080", false, false},
        {"--tentative-writes=no", "SOCKET_ADDRESS=a:8080", false, true},
        {"--list-format array", "SOCKET_ADDRESS=a:8080", true, false},
        {"", "ip_port=a:1 TRILITH_TENTATIVE_WRITES=no TRILITH_LIST_FORMAT=string", false, true},
    };
    for (size_t i = 0; i < TL_COUNT_OF(cases); i++) {
        cr_assert_eq(parse_in(cases[i].arguments, cases[i].variables), TL_OK, "%s", message);
        cr_assert_eq(options.node.has_tentative_writes, cases[i].has_tentative_writes, "case %zu",
                     i);
        cr_assert_eq(options.http.has_string_lists, cases[i].has_string_lists, "case %zu", i);
    }
}

static enum tl_err parse_view_of(uint32_t count, const char *others)
{
    char arguments[1024];
    size_t at = text_format(arguments, sizeof arguments, "%s --address a:1 --view a:1", others);
    for (uint32_t i = 2; i <= count; i++) {
        at += text_format(arguments + at, sizeof arguments - at, ",a:%u", i);
    }
    return parse(arguments);
}

Test(options, only_a_view_with_shards_has_up_to_128_addresses)
{
    cr_assert_eq(parse_view_of(SHARDED_MEMBERS_MAX, "--shards 24"), TL_OK, "%s", message);
    cr_assert_eq(options.seeds_count, SHARDED_MEMBERS_MAX);
    cr_assert_str_eq(options.bootstrap_refusal, "");
    cr_assert_eq(parse_view_of(SHARDED_MEMBERS_MAX + 1, "--replicas 3"), TL_OK, "%s", message);
    cr_assert_not_null(strstr(options.bootstrap_refusal, "more than 128"));
    cr_assert_eq(parse_view_of(RAFT_MEMBERS_MAX, ""), TL_OK, "%s", message);
    cr_assert_str_eq(options.bootstrap_refusal, "");
}

Test(options, zone_and_non_voting_are_read)
{
    cr_assert_eq(parse(A), TL_OK);
    cr_assert_str_eq(options.node.zone, "");
    cr_assert_not(options.node.is_non_voting);
    cr_assert_eq(parse(A "--zone " LONGEST_ZONE " --non-voting --join a:1"), TL_OK, "%s", message);
    cr_assert_str_eq(options.node.zone, LONGEST_ZONE);
    cr_assert(options.node.is_non_voting);
    cr_assert_str_eq(options.bootstrap_refusal, "");
    cr_assert_eq(parse_in(A, "TRILITH_ZONE=eu-west-1a TRILITH_NON_VOTING=yes"), TL_OK);
    cr_assert_str_eq(options.node.zone, "eu-west-1a");
    cr_assert(options.node.is_non_voting);
    /* Kubernetes sets an empty variable for a label that the pod lacks. */
    cr_assert_eq(parse_in(A, "TRILITH_ZONE="), TL_OK, "%s", message);
    cr_assert_str_eq(options.node.zone, "");
}

Test(options, dead_members_are_replaced_unless_the_address_is_from_socket_address)
{
    static const struct {
        const char *arguments;
        const char *variables;
        uint64_t seconds;
    } cases[] = {
        {A, "", 600},
        {A "--replace-after 2h", "", 7200},
        {A "--replace-after 0s", "", 0},
        {A "--replace-after 0", "", 0},
        {"", "SOCKET_ADDRESS=a:1", 0},
        {"", "SOCKET_ADDRESS=a:1 TRILITH_REPLACE_AFTER=30s", 30},
        {A, "SOCKET_ADDRESS=a:1", 600},
        {"", "ip_port=a:1", 600},
    };
    for (size_t i = 0; i < TL_COUNT_OF(cases); i++) {
        cr_expect_eq(parse_in(cases[i].arguments, cases[i].variables), TL_OK, "%s", message);
        cr_expect_eq(options.node.replace_after_ns, cases[i].seconds * 1000000000, "case %zu", i);
    }
}

Test(options, wrong_values_are_refused_and_named)
{
    for (size_t i = 0; i < TL_COUNT_OF(wrong); i++) {
        cr_expect_eq(parse(wrong[i].arguments), TL_ERR_INVALID, "accepted: %s", wrong[i].arguments);
        cr_expect_neq(strstr(message, wrong[i].named), NULL, "%s: %s", wrong[i].arguments, message);
        cr_expect_eq(options.seeds_count, 0, "%s: options were touched", wrong[i].arguments);
    }
}

Test(options, unknown_option_exits_with_2, .exit_code = 2)
{
    (void)!parse(A "--no-such-option");
}

Test(options, stray_argument_exits_with_2, .exit_code = 2)
{
    (void)!parse(A "extra");
}

Test(options, option_without_its_value_exits_with_2, .exit_code = 2)
{
    (void)!parse("--address");
}

Test(options, help_exits_with_0, .exit_code = 0)
{
    (void)!parse("--help");
    _exit(9);
}

Test(options, version_exits_with_0, .exit_code = 0)
{
    argp_program_version = "trilithd test";
    (void)!parse("--version");
    _exit(9);
}

/* ---- options from environment variables ---- */

Test(options, every_option_is_also_a_variable)
{
    cr_assert_eq(parse_in("",
                          "TRILITH_ADDRESS=a:1 TRILITH_VIEW=a:1,b:2 TRILITH_DATA_DIR=/d "
                          "TRILITH_LOG_RETAIN=1MiB TRILITH_MAX_VALUE_SIZE=1KiB "
                          "TRILITH_REQUEST_TIMEOUT=2s TRILITH_LOG_FORMAT=json "
                          "TRILITH_LIST_FORMAT=string TRILITH_ENABLE_FAULT_INJECTION=yes "
                          "TRILITH_ALLOW_ANY_FS=yes TRILITH_PEER_LISTEN=x:3 TRILITH_LISTEN=y:4"),
                 TL_OK, "%s", message);
    cr_assert_str_eq(options.address, "a:1");
    cr_assert_eq(options.seeds_count, 2);
    cr_assert_str_eq(options.data_dir, "/d");
    cr_assert_eq(options.node.log_retain_bytes, 1u << 20);
    cr_assert_eq(options.http.value_bytes_max, 1024);
    cr_assert_eq(options.http.request_timeout_ns, 2000000000u);
    cr_assert(options.is_log_json);
    cr_assert(options.node.allow_any_fs);
    cr_assert(options.http.has_fault_injection);
    cr_assert(options.http.has_string_lists);
    cr_assert_str_eq(options.peer_listen.host, "x");
    cr_assert_str_eq(options.listen.host, "y");
}

Test(options, other_variables_are_known)
{
    cr_assert_eq(parse_in("", "SOCKET_ADDRESS=a:1 VIEW=b:2,a:1 SHARD_COUNT=1"), TL_OK, "%s",
                 message);
    cr_assert_str_eq(options.address, "a:1");
    cr_assert_str_eq(options.seeds[0].address, "b:2");
    cr_assert_eq(parse_in("", "ip_port=c:1"), TL_OK);
    cr_assert_str_eq(options.address, "c:1");
    cr_assert_eq(parse_in("", "ip_port=c:1 SHARD_COUNT=x"), TL_ERR_INVALID);
    cr_assert_neq(strstr(message, "SHARD_COUNT"), NULL, "%s", message);
    cr_assert_eq(parse_in("", "ip_port=c:1 VIEW=c:1,d:1,e:1,f:1 SHARD_COUNT=2"), TL_OK);
    cr_assert_eq(options.node.shards_count, 2);
    cr_assert_str_eq(options.bootstrap_refusal, "");
    cr_assert_eq(parse_in("", "ip_port=c:1 VIEW=c:1,d:1 K=3"), TL_OK, "%s", message);
    cr_assert_eq(options.node.replicas_count, 3);
    cr_assert_eq(parse_in("", "ip_port=c:1 K=0"), TL_ERR_INVALID);
    cr_assert_neq(strstr(message, "variable K"), NULL, "%s", message);
}

Test(options, empty_variable_counts_as_not_set)
{
    cr_assert_eq(parse_in("--address a:1", "VIEW= K= TRILITH_LOG_RETAIN= TRILITH_CONFIG="), TL_OK,
                 "%s", message);
    cr_assert_eq(options.seeds_count, 1);
}

Test(options, a_new_node_refuses_an_empty_secret_or_join_that_nothing_replaces)
{
    cr_assert_eq(parse_in(A, "TRILITH_SECRET_FILE="), TL_OK);
    cr_assert_not_null(strstr(options.bootstrap_refusal, "TRILITH_SECRET_FILE is empty"));
    cr_assert_eq(parse_in(A, "TRILITH_JOIN="), TL_OK);
    cr_assert_not_null(strstr(options.bootstrap_refusal, "TRILITH_JOIN is empty"));

    const char *both = "TRILITH_SECRET_FILE= TRILITH_JOIN=";
    cr_assert_eq(parse_in(A "--secret-file s --join a:1", both), TL_OK);
    cr_assert_str_eq(options.bootstrap_refusal, "");
    cr_assert_eq(parse_in(A "--secret-file s --view 127.0.0.1:8085", both), TL_OK);
    cr_assert_str_eq(options.bootstrap_refusal, "");
}

Test(options, wrong_value_of_a_variable_is_refused_by_its_name)
{
    cr_assert_eq(parse_in("--address a:1", "TRILITH_LOG_RETAIN=much"), TL_ERR_INVALID);
    cr_assert_neq(strstr(message, "TRILITH_LOG_RETAIN"), NULL, "%s", message);
}

/* ---- the configuration file, and the precedence of sources ---- */

static char path[64];

static void write_file(const char *text)
{
    (void)snprintf(path, sizeof path, "test_options.%ld.ini", (long)getpid());
    FILE *file = fopen(path, "w");
    cr_assert_not_null(file);
    cr_assert_geq(fputs(text, file), 0);
    cr_assert_eq(fclose(file), 0);
}

static enum tl_err parse_file(const char *arguments, const char *environment, const char *text)
{
    char with_config[256];
    write_file(text);
    (void)snprintf(with_config, sizeof with_config, "%s --config %s", arguments, path);
    enum tl_err err = parse_in(with_config, environment);
    (void)unlink(path);
    return err;
}

Test(options, option_wins_over_variable_over_other_variable_over_file)
{
    const char *file = "address = file:1\n";
    cr_assert_eq(parse_file("", "", file), TL_OK, "%s", message);
    cr_assert_str_eq(options.address, "file:1");
    cr_assert_eq(parse_file("", "SOCKET_ADDRESS=other:1", file), TL_OK);
    cr_assert_str_eq(options.address, "other:1");
    cr_assert_eq(parse_file("", "TRILITH_ADDRESS=own:1 SOCKET_ADDRESS=other:1", file), TL_OK);
    cr_assert_str_eq(options.address, "own:1");
    cr_assert_eq(parse_file("--address option:1", "TRILITH_ADDRESS=own:1 ip_port=other:1", file),
                 TL_OK);
    cr_assert_str_eq(options.address, "option:1");
}

Test(options, other_variables_apply_only_to_a_node_that_they_start)
{
    static const struct {
        const char *arguments, *environment, *file, *ignored;
    } cases[] = {
        {"", "K=3", "address = a:1", "K"},
        {"", "SHARD_COUNT=1", "address = a:1", "SHARD_COUNT"},
        {"", "VIEW=a:1,b:1 K=x", "address = a:1", "VIEW"},
        {"", "TRILITH_ADDRESS=a:1 K=3", "", "K"},
        {"--address a:1", "ip_port=a:1 VIEW=a:1,b:1 K=3", "", "ip_port"},
        {"", "ip_port=a:1 K=3", "", NULL},
        {"", "TRILITH_LISTEN=0.0.0.0 TRILITH_DATA_DIR=/d SOCKET_ADDRESS=a:1 K=3", "", NULL},
        {"", "TRILITH_ADDRESS=a:1 ip_port=a:1 K=3", "", NULL},
        {"", "TRILITH_ADDRESS=a:1 VIEW=a:1,b:1 K=3", "", NULL},
    };
    for (size_t i = 0; i < TL_COUNT_OF(cases); i++) {
        cr_assert_eq(parse_file(cases[i].arguments, cases[i].environment, cases[i].file), TL_OK,
                     "%zu: %s", i, message);
        if (cases[i].ignored == NULL) {
            cr_assert(options.node.replicas_count == 3 && options.ignored_variable == NULL, "%zu",
                      i);
        } else {
            cr_assert_str_eq(options.ignored_variable, cases[i].ignored);
            cr_assert(options.node.replicas_count == 0 && options.node.shards_count == 0 &&
                          options.seeds_count == 1,
                      "%zu", i);
        }
    }

    cr_assert(parse_in("", "TRILITH_ADDRESS=a:1 K=3") == TL_OK && options.node.waits_to_be_added);
    cr_assert_eq(parse_in("", "TRILITH_ADDRESS=a:1 TRILITH_VIEW=a:1,b:1 K=3"), TL_OK);
    cr_assert_eq(options.node.replicas_count, 0);
    cr_assert_eq(parse_in("--address a:1", "VIEW=a:1,b:1"), TL_OK);
    cr_assert_not_null(strstr(options.bootstrap_refusal, "--view"));
    cr_assert(parse_in("--address a:1", "VIEW=wide") == TL_OK && options.bootstrap_refusal[0] == 0);
}

Test(options, file_may_have_comments_a_section_and_continued_lines)
{
    cr_assert_eq(parse_file("", "",
                            "; a comment\n# another\n[trilithd]\n\naddress = a:1\n"
                            "view = a:1,\n       b:2,\n       c:3\nlog-retain = 1MiB ; inline\n"),
                 TL_OK, "%s", message);
    cr_assert_eq(options.seeds_count, 3);
    cr_assert_str_eq(options.seeds[2].address, "c:3");
    cr_assert_eq(options.node.log_retain_bytes, 1u << 20);
}

Test(options, comments_and_quotes_are_no_part_of_a_value)
{
    static const struct {
        const char *text, *value;
    } cases[] = {
        {"data-dir = data  # the big disk", "data"},
        {"data-dir\t=\tdata\t#\n", "data"},
        {"data-dir = \"data\"\n", "data"},
        {"data-dir = 'a # \"b\" ; c' # it's big\n", "a # \"b\" ; c"},
        {"data-dir = my disk#2;~$it's\n", "my disk#2;~$it's"},
        {"data-dir: data ; comment\n", "data"},
        {"data-dir = /a # first\n  /b # second\n", "/a/b"},
        {"zone = a\n  data-dir = data\n", "data"},
        {"zone = a\n  data-dir: data\n", "data"},
        {"\ufeff[trilithd] # comment\r\ndata-dir = data\r\n", "data"},
        {"# comment\rdata-dir = data\r", "data"},
    };
    for (size_t i = 0; i < TL_COUNT_OF(cases); i++) {
        cr_assert_eq(parse_file(A, "", cases[i].text), TL_OK, "%s: %s", cases[i].text, message);
        cr_expect_str_eq(options.data_dir, cases[i].value);
    }
    cr_assert_eq(parse(A "--data-dir=~/data"), TL_ERR_INVALID);
    cr_assert_eq(parse_in(A, "TRILITH_DATA_DIR=\"/data\""), TL_ERR_INVALID);
    cr_assert_eq(parse(A "--config /dev/zero"), TL_ERR_NOT_FOUND);
}

Test(options, a_variable_must_not_contradict_the_file_about_data_or_access)
{
    const char *file = "data-dir = /a\nopen = no\nlog-level = info\n";
    cr_assert_eq(parse_file(A, "TRILITH_DATA_DIR=/b", file), TL_OK);
    cr_assert_not_null(strstr(options.bootstrap_refusal, "TRILITH_DATA_DIR contradicts"));
    cr_assert_eq(parse_file(A, "TRILITH_OPEN=yes", file), TL_ERR_INVALID);

    cr_assert_eq(parse_file(A, "TRILITH_DATA_DIR=/a TRILITH_LOG_LEVEL=warn", file), TL_OK);
    cr_assert_str_eq(options.bootstrap_refusal, "");
    cr_assert_eq(parse_file(A "--data-dir /b --open", "", file), TL_OK);
    cr_assert(options.is_open && options.bootstrap_refusal[0] == '\0');
}

Test(options, mistakes_in_the_file_are_refused_with_their_line)
{
    static const struct {
        const char *text;
        const char *named;
    } cases[] = {
        {"initial-cluster = a\n", ":1: unknown option \"initial-cluster\"; use --view"},
        {"address = a:1\nadress = b:1\n", ":2: unknown option \"adress\""},
        {"address = a:1\n\nconfig = other\n", ":3: unknown option \"config\""},
        {"address = a:1\naddress = b:1\n", ":2: \"address\" is set twice"},
        {"[server]\naddress = a:1\n", ":1: unknown section [server]"},
        {"address = a:1\nnonsense\n", ":2: expected NAME=VALUE"},
        {"address = a:1\nlog-retain = much\n", ":2: log-retain: \"much\""},
        {"address = nowhere\n", ":1: address"},
        {"view = a:1,\n# comment\n  b:2\n", ":3: expected NAME=VALUE; a continuation"},
        {"data-dir = ~/data\n", ":1: data-dir: ~ is not expanded"},
        {"secret-file = '~/secret'\n", ":1: secret-file: ~ is not expanded"},
        {"data-dir = $HOME/data\n", ":1: data-dir: $ is not expanded"},
        {"data-dir = \u201cdata\u201d\n", ":1: data-dir: remove the quotes"},
        {"data-dir =\u00a0/data\n", ":1: data-dir: remove the no-break space"},
        {"data-dir = /data\u00a0\n", ":1: data-dir: remove the no-break space"},
        {"# caf\xe9\ndata-dir = /caf\xe9\n", ":2: data-dir: the file is not UTF-8"},
        {"\xff\xfe#", ":1: the file is UTF-16"},
        {"data-dir = \"data\n", ":1: data-dir: a value that begins with a quote"},
        {"data-dir = \"da\"ta\n", ":1: data-dir: a value that begins with a quote"},
        {"address = a:1\ndata-dir = # later\n", ":2: data-dir: empty"},
    };
    for (size_t i = 0; i < TL_COUNT_OF(cases); i++) {
        cr_expect_eq(parse_file("", "", cases[i].text), TL_ERR_INVALID, "%s", cases[i].text);
        cr_expect_neq(strstr(message, cases[i].named), NULL, "%s: %s", cases[i].text, message);
    }
    char text[4096] = "address = ";
    memset(text + strlen(text), 'a', 2000);
    cr_assert_eq(parse_file("", "", text), TL_ERR_INVALID);
}

Test(options, config_file_may_be_named_by_its_variable)
{
    char environment[128];
    write_file("address = file:1\n");
    (void)snprintf(environment, sizeof environment, "TRILITH_CONFIG=%s", path);
    cr_assert_eq(parse_in("", environment), TL_OK, "%s", message);
    (void)unlink(path);
    cr_assert_str_eq(options.address, "file:1");
}

Test(options, nothing_set_at_all_is_refused)
{
    char *argv[] = {"trilithd", NULL};
    cr_assert_eq(options_parse(1, argv, no_environment, memory_bytes, &options, message),
                 TL_ERR_INVALID);
    cr_assert_neq(message[0], '\0');
}

Test(options, an_address_that_is_every_address_is_no_identity)
{
    static const char *const hosts[] = {"0.0.0.0", "[::]"};
    for (size_t i = 0; i < TL_COUNT_OF(hosts); i++) {
        char arguments[128];
        (void)snprintf(arguments, sizeof arguments, "--address %s:8080", hosts[i]);
        cr_assert_eq(parse(arguments), TL_ERR_INVALID, "%s", hosts[i]);
        cr_assert_not_null(strstr(message, "--listen"), "%s", message);
        (void)snprintf(arguments, sizeof arguments, A "--view 127.0.0.1:8085,%s:8080", hosts[i]);
        cr_assert_eq(parse(arguments), TL_ERR_INVALID, "%s", hosts[i]);
        (void)snprintf(arguments, sizeof arguments, A "--join %s:8080", hosts[i]);
        cr_assert_eq(parse(arguments), TL_ERR_INVALID, "%s", hosts[i]);
    }
    cr_assert_eq(parse(A "--listen 0.0.0.0"), TL_OK, "%s", message);
    cr_assert(options.has_listen);
}

Test(options, flags_accept_true_and_false)
{
    cr_assert_eq(parse_in(A "--await-restore=true", "TRILITH_ALLOW_ANY_FS=false"), TL_OK, "%s",
                 message);
    cr_assert(options.node.awaits_restore && !options.node.allow_any_fs);
}

Test(options, the_log_level_and_the_election_timeout_have_ranges)
{
    cr_assert_eq(parse(A "--log-level error --election-timeout 2s"), TL_OK, "%s", message);
    cr_assert(options.log_level == LOG_LEVEL_ERROR &&
              options.node.election_timeout_ns == 2000000000);
    cr_assert_eq(parse(A "--log-level loud"), TL_ERR_INVALID);
    cr_assert_eq(parse(A "--election-timeout 299ms"), TL_ERR_INVALID);
    cr_assert_eq(parse(A "--election-timeout 6s"), TL_ERR_INVALID);
}

Test(options, only_a_variable_of_no_setting_is_unknown)
{
    for (enum setting_id id = 0; id < SETTINGS_COUNT; id++) {
        char name[64];
        (void)snprintf(name, sizeof name, "TRILITH_%s", setting_rows[id].name);
        for (char *at = name; *at != '\0'; at++) *at = *at == '-' ? '_' : (char)toupper(*at);
        cr_assert_str_eq(setting_rows[id].variable, name);

        char *const environment[] = {name, "PATH=/", "TRILITH_ENDPOINTS=a", "TRILITH_ADRESS=a",
                                     NULL};
        char *const *rest = environment;
        cr_assert(bytes_equal(variables_next_unknown(&rest), bytes_of("TRILITH_ADRESS")), "%s",
                  name);
        cr_assert_eq(variables_next_unknown(&rest).count, 0);
    }
}

/* Parses a command line with one numeric option. */
static enum tl_err parse_number(const char *name, uint64_t value)
{
    char arguments[128];
    (void)snprintf(arguments, sizeof arguments, A "--%s %llu", name, (unsigned long long)value);
    return parse(arguments);
}

Test(options, the_rows_agree_with_the_constants_of_the_code)
{
    static const struct {
        const char *name;
        uint64_t high;
    } bounds[] = {{"shards", TABLETS_COUNT},
                  {"replicas", RAFT_MEMBERS_MAX},
                  {"max-txn-ops", TXN_COMPOUND_LIST_MAX}};
    for (size_t i = 0; i < TL_COUNT_OF(bounds); i++) {
        cr_assert_eq(parse_number(bounds[i].name, bounds[i].high), TL_OK, "%s", message);
        cr_assert_eq(parse_number(bounds[i].name, bounds[i].high + 1), TL_ERR_INVALID, "%s",
                     bounds[i].name);
    }

    cr_assert_eq(parse(A), TL_OK);
    cr_assert_eq(options.http.txn_ops_max, TXN_LIST_MAX);
    cr_assert_eq(options.node.replace_after_ns, NODE_REPLACE_AFTER_NS);
    cr_assert_eq(parse_number("log-retain", options.maps.log_bytes / 8), TL_OK);
    cr_assert_eq(parse_number("log-retain", options.maps.log_bytes / 8 + 1), TL_ERR_INVALID);
}

Test(options, gap_filling_is_off_unless_the_option_or_its_negation_turns_it_on)
{
    static const struct {
        const char *arguments, *variables;
        bool fills_gaps;
    } cases[] = {
        {A, "", false},
        {A "--gap-filling", "", true},
        {A "--no-gap-filling", "", false},
        {A "--no-gap-filling=false", "", true},
        {A "--gap-filling --no-gap-filling", "", false},
        {A "--no-gap-filling --gap-filling", "", true},
        {A "--gap-filling=yes --no-gap-filling=yes", "", false},
        {A, "TRILITH_GAP_FILLING=yes", true},
        {A, "TRILITH_NO_GAP_FILLING=yes", false},
        {A, "TRILITH_GAP_FILLING=yes TRILITH_NO_GAP_FILLING=no", true},
        {A "--no-gap-filling", "TRILITH_GAP_FILLING=yes", false},
        {A "--gap-filling", "TRILITH_NO_GAP_FILLING=yes", true},
    };
    for (size_t i = 0; i < TL_COUNT_OF(cases); i++) {
        cr_assert_eq(parse_in(cases[i].arguments, cases[i].variables), TL_OK, "%s", message);
        cr_assert_eq(options.node.fills_gaps, cases[i].fills_gaps, "case %zu", i);
    }

    cr_assert_eq(parse_in(A, "TRILITH_GAP_FILLING=yes TRILITH_NO_GAP_FILLING=yes"), TL_ERR_INVALID);
    cr_assert_not_null(strstr(message, "contradicts variable TRILITH_GAP_FILLING"), "%s", message);
}

Test(options, no_two_rows_have_the_same_field)
{
    for (size_t i = 0; i < SETTINGS_COUNT; i++) {
        for (size_t j = 0; j < i && setting_rows[i].kind != KIND_TEXT; j++) {
            if (setting_rows[j].kind == KIND_TEXT) continue;
            cr_assert_neq(setting_rows[i].field_offset, setting_rows[j].field_offset, "%s and %s",
                          setting_rows[i].name, setting_rows[j].name);
        }
    }
}

Test(options, memtables_grow_only_into_the_first_half_of_the_memory)
{
    memory_bytes = 2ull << 30;
    cr_assert(parse(A) == TL_OK && options.node.memtable_scale == 1);
    memory_bytes = 4ull << 30;
    cr_assert(parse(A "--history 2GiB") == TL_OK && options.node.memtable_scale == 1);
    cr_assert(parse(A) == TL_OK && options.node.memtable_scale == 4);

    uint64_t needed_bytes = options_memory_needed_bytes(&options, false);
    options.node.memtable_scale = 1;
    cr_assert_eq(needed_bytes - options_memory_needed_bytes(&options, false), 384u << 20);
}

Test(options, the_defaults_follow_the_memory_and_fit_into_it)
{
    cr_assert_eq(parse(A), TL_OK);
    cr_assert_eq(options.node.limits_divisor, 1);
    for (uint64_t mib = 128; mib <= 4096; mib++) {
        memory_bytes = mib << 20;
        cr_assert_eq(parse(A), TL_OK);
        cr_assert_leq(options_memory_needed_bytes(&options, mib >= 256), memory_bytes);
        cr_assert_eq(options.node.history_bytes + options.node.history_extra_bytes,
                     memory_bytes / 8);
    }
    cr_assert(parse(A "--history 64MiB") == TL_OK && options.node.history_extra_bytes == 0);
    cr_assert(options.node.small_flush_bytes == 56u << 20 && options.node.flush_bytes == 256u
                                                                                             << 20);
    cr_assert(parse(A "--flush-memory 256MiB") == TL_OK &&
              options.node.small_flush_bytes == 256u << 20);
    memory_bytes = 1u << 30;
    cr_assert_eq(parse(A "--history 1GiB"), TL_OK);
    cr_assert(options.http.held_bytes_max == 128u << 20 && options.node.flush_bytes == 128u << 20);
    cr_assert(options.node.history_bytes == 1u << 30 && options.node.limits_divisor == 2);
    cr_assert_gt(options_memory_needed_bytes(&options, false), memory_bytes);
    memory_bytes = 0;
    cr_assert_eq(parse(A), TL_OK);
    cr_assert(options.http.held_bytes_max == 32u << 20 && options.node.limits_divisor == 8);
}
