/* log.c - log verify: checks that the replicated log's hash chain is intact, and the same on
 * every node.
 *
 * Each entry's hash covers the one before. Two nodes with the same hash at an index have the same
 * log up to there, and once they differ all later hashes differ too. So bisection finds the first
 * differing entry with a few requests, however long the log is.
 */

#include <inttypes.h>
#include <jansson.h>
#include <stdio.h>
#include <string.h>

#include "../cluster/cluster.h"

#include "trilith/wire/entry.h"

#define PROBE_TIMEOUT_MS 1000u    /* short, so that a node that is down is skipped quickly */
#define VERIFY_TIMEOUT_MS 120000u /* gigabytes may have to come from the disk */
#define NODES_MAX CLUSTER_MEMBERS_MAX
#define PATH_BYTES 128u

/* A node, and the result of verifying its log. */
struct checked {
    char address[280];
    struct trilith_client *client;
    json_t *result; /* NULL after an error, which `status` and `message` describe */
    enum trilith_status status;
    char message[512];
    bool is_intact; /* true if the hash chain is unbroken */
    uint64_t first;
    uint64_t decided;      /* the last entry that is both stored and committed */
    uint64_t differs_from; /* the first entry that differs from the other nodes; 0 if none */
};

static void verify_path(const struct cli *cli, char out_path[PATH_BYTES])
{
    (void)snprintf(out_path, PATH_BYTES, "/v1/log/verify?group=%" PRId64, cli->options->group);
}

static uint32_t verify_timeout_ms(const struct cli *cli)
{
    return cli->has_timeout ? cli->timeout_ms : VERIFY_TIMEOUT_MS;
}

static void record_result(struct checked *node, json_t *result)
{
    node->result = result;
    node->is_intact = json_is_true(json_object_get(result, "ok"));
    node->first = cli_json_number(result, "first");
    uint64_t last = cli_json_number(result, "last");
    uint64_t commit = cli_json_number(result, "commit");
    node->decided = last < commit ? last : commit;
}

static void add_checked(struct cli_table *table, const struct checked *node)
{
    uint32_t row = table->rows_count;
    cli_table_set(table, row, 0, "%s", node->address);
    if (node->result == NULL) {
        cli_table_set(table, row, 5, "%s",
                      node->status == TRILITH_NOT_FOUND     ? "no such group"
                      : node->status == TRILITH_UNAVAILABLE ? "no response"
                                                            : "error");
        return;
    }

    cli_table_set(table, row, 1, "%llu", cli_json_number(node->result, "first"));
    cli_table_set(table, row, 2, "%llu", cli_json_number(node->result, "last"));
    cli_table_set(table, row, 3, "%llu", cli_json_number(node->result, "count"));
    cli_table_set(table, row, 4, "%s", cli_json_text(node->result, "hash"));
    if (!node->is_intact) {
        cli_table_set(table, row, 5, "broken at %llu", cli_json_number(node->result, "broken_at"));
    } else if (node->differs_from != 0) {
        cli_table_set(table, row, 5, "differs from %" PRIu64 " on", node->differs_from);
    } else {
        cli_table_set(table, row, 5, "ok");
    }
}

static void print_checked(const struct checked *nodes, uint32_t nodes_count)
{
    static const char *const heads[] = {"NODE", "FIRST", "LAST", "COUNT", "HASH", "RESULT"};
    static struct cli_table table;
    cli_table_begin(&table, heads, sizeof heads / sizeof heads[0]);
    for (uint32_t i = 0; i < nodes_count; i++) add_checked(&table, &nodes[i]);
    cli_table_print(&table);
}

/* Verifies the log of the first endpoint that responds. A node sends nothing until it has read its
 * whole log, so a live node is found first with a short timeout, and then gets the long one. */
static json_t *verify_some_node(const struct cli *cli, struct trilith_client *client,
                                struct trilith_response *response, enum trilith_status *out_status)
{
    trilith_client_set_idle_timeout(client, PROBE_TIMEOUT_MS / 1000);
    json_t *root = cli_get_json(client, "/v1/status", response, out_status);
    if (root == NULL) return NULL;
    json_decref(root);
    trilith_response_clear(response);
    char path[PATH_BYTES];
    verify_path(cli, path);
    trilith_client_set_idle_timeout(client, verify_timeout_ms(cli) / 1000);
    return cli_get_json(client, path, response, out_status);
}

static int verify_one(struct cli *cli)
{
    struct trilith_client *client = cli_connect(cli, cli->endpoints, verify_timeout_ms(cli));
    if (client == NULL) {
        (void)fprintf(stderr, "trilith: out of memory\n");
        return TRILITH_ERROR;
    }
    trilith_client_set_cluster(client, cli->identity.cluster_id);

    struct trilith_response response;
    enum trilith_status status;
    json_t *result = verify_some_node(cli, client, &response, &status);
    trilith_client_destroy(client);

    int code = TRILITH_OK;
    if (result == NULL) {
        code = cli_report(&response, status, "log verify");
    } else if (cli->format != CLI_FORMAT_JSON) {
        struct checked node = {};
        (void)snprintf(node.address, sizeof node.address, "%s", response.node);
        record_result(&node, result);
        print_checked(&node, 1);
    } else {
        cli_print_json_body(&response);
    }
    if (result != NULL && !json_is_true(json_object_get(result, "ok"))) code = TRILITH_ERROR;

    json_decref(result);
    trilith_response_clear(&response);
    return code;
}

/* ---- log verify --all ---- */

static void check_node(const struct cli *cli, struct checked *node, const struct cli_member *member,
                       bool is_sharded)
{
    const char *address = member->address;
    *node = (struct checked){.status = TRILITH_UNAVAILABLE, .message = "no response"};
    (void)snprintf(node->address, sizeof node->address, "%s", address);
    if (member->status == NULL) return;
    node->client = cli_connect_member(cli, member, verify_timeout_ms(cli));
    if (node->client == NULL) return;
    /* The node sends nothing until it has read its whole log. */
    trilith_client_set_idle_timeout(node->client, verify_timeout_ms(cli) / 1000);

    char path[PATH_BYTES];
    verify_path(cli, path);
    struct trilith_response response;
    json_t *result = cli_get_json(node->client, path, &response, &node->status);
    if (result != NULL) {
        record_result(node, result);
    } else if (!is_sharded || node->status != TRILITH_NOT_FOUND) {
        (void)cli_report(&response, node->status, address);
        (void)snprintf(node->message, sizeof node->message, "%s", response.message);
    }

    trilith_response_clear(&response);
}

/* Fetches the hash of the node's entry at `index`. Returns false if the node does not return it. */
static bool hash_at(const struct cli *cli, const struct checked *node, uint64_t index,
                    char out_hash[HASH_TEXT_BYTES])
{
    char path[PATH_BYTES];
    (void)snprintf(path, sizeof path, "/v1/log?group=%" PRId64 "&from=%" PRIu64 "&limit=1",
                   cli->options->group, index);
    struct trilith_response response;
    enum trilith_status status;
    json_t *page = cli_get_json(node->client, path, &response, &status);
    const json_t *block = json_array_get(json_object_get(page, "blocks"), 0);
    bool is_found = block != NULL && cli_json_number(block, "index") == index;
    if (is_found) {
        (void)snprintf(out_hash, HASH_TEXT_BYTES, "%s", cli_json_text(block, "hash"));
    }
    json_decref(page);
    trilith_response_clear(&response);
    return is_found;
}

/* Returns the first index in (low, high] at which the two logs differ, or 0 if a node does not
 * return a hash. The logs must differ at `high`. `low` is the index before the first entry that
 * both have. */
static uint64_t bisect(const struct cli *cli, const struct checked *one,
                       const struct checked *other, uint64_t low, uint64_t high)
{
    while (low + 1 < high) {
        uint64_t middle = low + (high - low) / 2;
        char hash[2][HASH_TEXT_BYTES];
        if (!hash_at(cli, one, middle, hash[0]) || !hash_at(cli, other, middle, hash[1])) return 0;
        if (strcmp(hash[0], hash[1]) == 0) {
            low = middle;
        } else {
            high = middle;
        }
    }
    return high;
}

/* The common part of the nodes' logs, and whether they differ in it. */
struct comparison {
    uint64_t first; /* the first entry that all responding nodes with intact logs have */
    uint64_t last;
    uint32_t nodes_count;
    bool is_possible; /* true if at least two nodes have a common range of entries */
    bool is_complete; /* true if every requested hash was returned */
    bool has_differing;
};

static void find_common(const struct checked *nodes, uint32_t nodes_count,
                        struct comparison *comparison)
{
    comparison->last = UINT64_MAX;
    for (uint32_t i = 0; i < nodes_count; i++) {
        if (nodes[i].result == NULL || !nodes[i].is_intact) continue;
        comparison->nodes_count++;
        if (nodes[i].first > comparison->first) comparison->first = nodes[i].first;
        if (nodes[i].decided < comparison->last) comparison->last = nodes[i].decided;
    }
    comparison->is_possible = comparison->nodes_count >= 2 && comparison->first <= comparison->last;
}

/* Returns the index of the node whose hash is the most common; the first one in a tie. */
static uint32_t find_reference(char (*hashes)[HASH_TEXT_BYTES], uint32_t nodes_count)
{
    uint32_t best = 0;
    uint32_t best_count = 0;
    for (uint32_t i = 0; i < nodes_count; i++) {
        if (hashes[i][0] == '\0') continue;
        uint32_t count = 0;
        for (uint32_t k = 0; k < nodes_count; k++) count += strcmp(hashes[i], hashes[k]) == 0;
        if (count > best_count) {
            best = i;
            best_count = count;
        }
    }
    return best;
}

static void compare(const struct cli *cli, struct checked *nodes, uint32_t nodes_count,
                    struct comparison *comparison)
{
    find_common(nodes, nodes_count, comparison);
    comparison->is_complete = true;
    if (!comparison->is_possible) return;

    /* The hash of the last common entry covers all earlier entries, so one request per node is
     * enough. */
    char hashes[NODES_MAX][HASH_TEXT_BYTES] = {};
    for (uint32_t i = 0; i < nodes_count; i++) {
        if (nodes[i].result == NULL || !nodes[i].is_intact) continue;
        if (!hash_at(cli, &nodes[i], comparison->last, hashes[i])) {
            comparison->is_complete = false;
        }
    }

    /* If the bisection fails, the last common entry is reported, because it is known to differ. */
    uint32_t reference = find_reference(hashes, nodes_count);
    for (uint32_t i = 0; i < nodes_count; i++) {
        if (hashes[i][0] == '\0' || strcmp(hashes[i], hashes[reference]) == 0) continue;
        comparison->has_differing = true;
        nodes[i].differs_from =
            bisect(cli, &nodes[i], &nodes[reference], comparison->first - 1, comparison->last);
        if (nodes[i].differs_from == 0) nodes[i].differs_from = comparison->last;
    }
}

static void print_why_unchecked(const struct cli *cli, const struct checked *node)
{
    if (node->status == TRILITH_NOT_FOUND) {
        (void)printf("%s has no group %" PRId64 ".\n", node->address, cli->options->group);
    } else if (node->status == TRILITH_UNAVAILABLE) {
        (void)printf("%s does not respond.\n", node->address);
    } else {
        (void)printf("%s could not be checked: %s.\n", node->address, node->message);
    }
}

static void print_sentences(const struct cli *cli, const struct checked *nodes,
                            uint32_t nodes_count, const struct comparison *comparison)
{
    for (uint32_t i = 0; i < nodes_count; i++) {
        const struct checked *node = &nodes[i];
        if (node->result == NULL) {
            print_why_unchecked(cli, node);
        } else if (!node->is_intact) {
            (void)printf("The chain of %s breaks at index %llu: %s.\n", node->address,
                         cli_json_number(node->result, "broken_at"),
                         cli_json_text(node->result, "reason"));
        } else if (node->differs_from != 0) {
            (void)printf("%s differs from the others from index %" PRIu64 " on.\n", node->address,
                         node->differs_from);
        }
    }

    if (!comparison->is_possible) {
        (void)printf("There are no two intact chains with common indexes to compare.\n");
    } else if (!comparison->is_complete) {
        (void)printf("Not every node returned its hash at index %" PRIu64 ".\n", comparison->last);
    } else if (!comparison->has_differing) {
        (void)printf("In group %" PRId64 ", the chains of %" PRIu32
                     " nodes are intact and agree up to index %" PRIu64 ".\n",
                     cli->options->group, comparison->nodes_count, comparison->last);
    }
}

static void print_json(const struct cli *cli, const struct checked *nodes, uint32_t nodes_count,
                       const struct comparison *comparison)
{
    json_t *root = json_object();
    json_t *array = json_array();
    cli_json_put(root, "group", json_integer((json_int_t)cli->options->group));

    for (uint32_t i = 0; i < nodes_count; i++) {
        json_t *node = json_object();
        cli_json_put(node, "address", json_string(nodes[i].address));
        cli_json_put(node, "result",
                     nodes[i].result != NULL ? json_incref(nodes[i].result) : json_null());
        cli_json_put(node, "error",
                     nodes[i].result != NULL ? json_null() : json_string(nodes[i].message));
        cli_json_put(node, "differs_from",
                     nodes[i].differs_from != 0 ? json_integer((json_int_t)nodes[i].differs_from)
                                                : json_null());
        (void)json_array_append_new(array, node); /* a failure only omits the node */
    }
    cli_json_put(root, "nodes", array);

    if (comparison->is_possible) {
        cli_json_put(root, "common_first", json_integer((json_int_t)comparison->first));
        cli_json_put(root, "common_last", json_integer((json_int_t)comparison->last));
    }
    cli_json_put(root, "agree",
                 json_boolean(comparison->is_possible && comparison->is_complete &&
                              !comparison->has_differing));

    cli_print_json(root);
    json_decref(root);
}

static int code_of(const struct checked *nodes, uint32_t nodes_count,
                   const struct comparison *comparison)
{
    bool is_down = !comparison->is_complete;
    bool is_absent = false;
    for (uint32_t i = 0; i < nodes_count; i++) {
        if (nodes[i].result != NULL) {
            if (!nodes[i].is_intact) return TRILITH_ERROR;
        } else if (nodes[i].status == TRILITH_UNAVAILABLE) {
            is_down = true;
        } else if (nodes[i].status == TRILITH_NOT_FOUND) {
            is_absent = true;
        } else {
            return TRILITH_ERROR;
        }
    }

    if (comparison->has_differing) return TRILITH_ERROR;
    if (is_down) return TRILITH_UNAVAILABLE;
    return is_absent ? TRILITH_NOT_FOUND : TRILITH_OK;
}

static int verify_cluster(struct cli *cli)
{
    struct cli_survey survey;
    int code = cli_survey_begin(cli, "log verify", &survey);
    if (code == TRILITH_OK) code = cli_survey_check(cli, "log verify", &survey);
    if (code != TRILITH_OK) {
        cli_survey_end(&survey);
        return code;
    }

    static struct checked nodes[NODES_MAX];
    uint32_t nodes_count = 0;
    bool is_sharded = document_is_sharded(survey.cluster); /* then only some nodes have the group */
    for (size_t i = 0; i < survey.members_count && nodes_count < NODES_MAX; i++) {
        struct checked *node = &nodes[nodes_count++];
        check_node(cli, node, &survey.members[i], is_sharded);
        if (!is_sharded || node->status != TRILITH_NOT_FOUND) continue;
        trilith_client_destroy(node->client);
        nodes_count--;
    }
    cli_survey_end(&survey);
    if (is_sharded && nodes_count == 0) {
        (void)fprintf(stderr, "trilith: log verify: no node has a replica of group %" PRId64 "\n",
                      cli->options->group);
        return TRILITH_NOT_FOUND;
    }

    struct comparison comparison = {};
    compare(cli, nodes, nodes_count, &comparison);
    if (cli->format != CLI_FORMAT_JSON) {
        print_checked(nodes, nodes_count);
        print_sentences(cli, nodes, nodes_count, &comparison);
    } else {
        print_json(cli, nodes, nodes_count, &comparison);
    }
    code = code_of(nodes, nodes_count, &comparison);

    for (uint32_t k = 0; k < nodes_count; k++) {
        json_decref(nodes[k].result);
        trilith_client_destroy(nodes[k].client);
    }
    return code;
}

int cli_log(struct cli *cli)
{
    if (cli->options->group < 0) cli->options->group = 1;
    if (strcmp(cli->args[0], "show") == 0) return cli_log_show(cli);
    return cli->options->is_all ? verify_cluster(cli) : verify_one(cli);
}
