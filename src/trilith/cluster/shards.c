/* shards.c - the verb shards: shows the members, leaders, keys, bytes and problems of each shard,
 * or with --tablets the leader, keys and request rates of each tablet. */

#include <jansson.h>
#include <stdio.h>
#include <string.h>

#include "../common/records.h"
#include "../common/report.h"
#include "cluster.h"

enum { SHARD, NODE, ROLE, LIVE, LEADS, TABLETS, KEYS, BYTES, CAN_LOSE, COLUMNS_COUNT };

/* Fills the columns that concern the whole shard. They go into the row of its first node. */
static void add_shard(struct cli_table *table, uint32_t row, const json_t *shard)
{
    cli_table_set(table, row, SHARD, "%lld", cli_json_integer(shard, "id"));
    cli_table_set(table, row, TABLETS, "%zu", json_array_size(json_object_get(shard, "tablets")));
    static const char *const sizes[] = {"keys", "bytes"};
    for (uint32_t i = 0; i < 2; i++) {
        const json_t *size = json_object_get(shard, sizes[i]);
        if (json_is_integer(size)) {
            cli_table_set(table, row, KEYS + i, "%llu", cli_json_number(shard, sizes[i]));
        } else {
            cli_table_set(table, row, KEYS + i, "?");
        }
    }
    cli_table_set(table, row, CAN_LOSE, "%lld", cli_json_integer(shard, "can_lose"));
}

/* Returns the array's object with this address, or NULL if there is none. */
static const json_t *find(const json_t *array, const char *address)
{
    size_t i;
    json_t *object;
    json_array_foreach(array, i, object)
    {
        if (strcmp(cli_json_text(object, "address"), address) == 0) return object;
    }
    return NULL;
}

static void add_members(struct cli_table *table, const json_t *cluster, const json_t *shard)
{
    size_t i;
    json_t *item;
    json_array_foreach(json_object_get(shard, "members"), i, item)
    {
        if (!json_is_string(item)) continue;
        const char *address = json_string_value(item);
        const json_t *member = find(json_object_get(cluster, "members"), address);
        const json_t *leader = find(json_object_get(shard, "leaders"), address);
        uint32_t row = table->rows_count;
        cli_table_set(table, row, SHARD, "%lld", cli_json_integer(shard, "id"));
        cli_table_set(table, row, NODE, "%s", address);
        cli_table_set(table, row, ROLE, "member");
        cli_table_set(table, row, LIVE, "%s",
                      json_is_true(json_object_get(member, "live")) ? "yes" : "no");
        cli_table_set(table, row, LEADS, "%llu", cli_json_number(leader, "tablets"));
    }
}

/* Adds a single row for all guests of the shard, because every other node may be a guest. */
static void add_guests(struct cli_table *table, const json_t *cluster, const json_t *shard)
{
    const json_t *guests = json_object_get(shard, "guests");
    unsigned long long led_count = 0;
    size_t live_count = 0;
    size_t i;
    json_t *item;
    json_array_foreach(guests, i, item)
    {
        const char *address = json_is_string(item) ? json_string_value(item) : "";
        const json_t *member = find(json_object_get(cluster, "members"), address);
        if (json_is_true(json_object_get(member, "live"))) live_count++;
        led_count += cli_json_number(find(json_object_get(shard, "leaders"), address), "tablets");
    }

    if (json_array_size(guests) == 0) return;
    uint32_t row = table->rows_count;
    cli_table_set(table, row, SHARD, "%lld", cli_json_integer(shard, "id"));
    cli_table_set(table, row, NODE, "%zu other%s", json_array_size(guests),
                  json_array_size(guests) == 1 ? "" : "s");
    cli_table_set(table, row, ROLE, "guest");
    if (live_count == json_array_size(guests)) {
        cli_table_set(table, row, LIVE, "yes");
    } else {
        cli_table_set(table, row, LIVE, "%zu/%zu", live_count, json_array_size(guests));
    }
    cli_table_set(table, row, LEADS, "%llu", led_count);
}

static void print_nodes(const json_t *cluster)
{
    static const char *const heads[COLUMNS_COUNT] = {
        [SHARD] = "SHARD", [NODE] = "NODE",   [ROLE] = "ROLE",
        [LIVE] = "LIVE",   [LEADS] = "LEADS", [TABLETS] = "TABLETS",
        [KEYS] = "KEYS",   [BYTES] = "BYTES", [CAN_LOSE] = "CAN_LOSE"};
    static struct cli_table table;
    cli_table_begin(&table, heads, COLUMNS_COUNT);
    size_t i;
    json_t *shard;
    json_array_foreach(json_object_get(cluster, "shards"), i, shard)
    {
        uint32_t row = table.rows_count;
        add_members(&table, cluster, shard);
        add_guests(&table, cluster, shard);
        add_shard(&table, row, shard);
    }
    cli_table_print(&table);

    json_t *member;
    json_array_foreach(json_object_get(cluster, "members"), i, member)
    {
        if (!json_is_null(json_object_get(member, "shard"))) continue;
        const char *address = cli_json_text(member, "address");
        bool is_guest = false;
        size_t k;
        json_array_foreach(json_object_get(cluster, "shards"), k, shard)
        {
            is_guest |= document_lists(json_object_get(shard, "guests"), address);
        }
        (void)printf("%s belongs to no shard%s.\n", address,
                     is_guest ? ", but has replicas as a guest" : "");
    }
}

/* ---- large clusters ---- */

static void add_brief_row(struct cli_table *table, const json_t *cluster, const json_t *shard)
{
    const json_t *addresses = json_object_get(shard, "members");
    const json_t *leaders = json_object_get(shard, "leaders");

    /* A node without a zone counts as a zone of its own. */
    json_t *zones = json_object();
    const char *down = "";
    size_t down_count = 0;
    size_t i;
    json_t *item;
    json_array_foreach(addresses, i, item)
    {
        const char *address = json_is_string(item) ? json_string_value(item) : "";
        const json_t *member = find(json_object_get(cluster, "members"), address);
        const char *zone = document_zone_of(member);
        cli_json_put(zones, zone[0] != '\0' ? zone : address, json_true());
        if (!json_is_true(json_object_get(member, "live")) && down_count++ == 0) down = address;
    }

    uint32_t row = table->rows_count;
    add_shard(table, row, shard);
    cli_table_set(table, row, 1, "%zu/%zu", json_array_size(addresses) - down_count,
                  json_array_size(addresses));
    cli_table_set(table, row, 2, "%zu", json_object_size(zones));
    cli_table_set(table, row, 3, "%zu", json_array_size(json_object_get(shard, "guests")));
    if (json_array_size(leaders) == 1) {
        cli_table_set(table, row, 4, "%s", cli_json_text(json_array_get(leaders, 0), "address"));
    } else {
        cli_table_set(table, row, 4, "%zu nodes", json_array_size(leaders));
    }
    if (down_count == 1) cli_table_set(table, row, COLUMNS_COUNT, "%s", down);
    if (down_count > 1) cli_table_set(table, row, COLUMNS_COUNT, "%s +%zu", down, down_count - 1);
    json_decref(zones);
}

/* Prints one row for each shard. The columns that add_shard() fills keep their positions. */
static void print_brief(const json_t *cluster)
{
    static const char *const heads[COLUMNS_COUNT + 1] = {"SHARD",    "LIVE",    "ZONES", "GUESTS",
                                                         "LEADER",   "TABLETS", "KEYS",  "BYTES",
                                                         "CAN_LOSE", "DOWN"};
    static struct cli_table table;
    cli_table_begin(&table, heads, COLUMNS_COUNT + 1);
    size_t i;
    json_t *item;
    json_array_foreach(json_object_get(cluster, "shards"), i, item)
        add_brief_row(&table, cluster, item);
    cli_table_print(&table);

    size_t spares_count = 0;
    json_array_foreach(json_object_get(cluster, "members"), i, item) spares_count +=
        json_is_null(json_object_get(item, "shard"));
    if (spares_count > 0) {
        (void)printf("%zu %s to no shard.\n", spares_count,
                     spares_count == 1 ? "node belongs" : "nodes belong");
    }
}

static void print_table(const struct cli *cli, const struct cli_survey *survey)
{
    const json_t *cluster = survey->cluster;
    (document_is_large(cluster) && !cli->options->is_all ? print_brief : print_nodes)(cluster);
    if (json_array_size(json_object_get(cluster, "shards")) == 0) {
        (void)printf("There is no cluster yet.\n");
    }
    cli_print_findings(survey, TOPIC_SHARDS);
    const json_t *first = json_array_get(json_object_get(cluster, "shards"), 0);
    if (!document_is_sharded(cluster) && document_count(first, "without_leader") > 0) {
        /* The findings of such a cluster name no shard. */
        cli_print_findings(survey, TOPIC_LEADERS);
        if (cli_json_integer(cluster, "can_lose") < 0) cli_print_findings(survey, TOPIC_TOLERANCE);
    }
    cli_print_findings(survey, TOPIC_MUST_RETURN);
}

/* ---- tablets ---- */

static int show_tablets(struct cli *cli)
{
    static const struct column columns[] = {
        {"TABLET", "tablet", .absent = "?"},         {"SHARD", "shard", .absent = "?"},
        {"LEADER", "leader", .absent = "?"},         {"KEYS", "keys", .absent = "?"},
        {"BYTES", "bytes", .absent = "?"},           {"READS/S", "reads_per_s", .absent = "?"},
        {"WRITES/S", "writes_per_s", .absent = "?"}, {}};
    if (cli_check_endpoints(cli, "shards") != TRILITH_OK) return TRILITH_ERROR;

    [[gnu::cleanup(trilith_response_clear)]] struct trilith_response response;
    enum trilith_status status;
    [[gnu::cleanup(json_decrefp)]] json_t *root =
        cli_get_json(cli->client, "/v1/tablets", &response, &status);
    if (root == NULL) return cli_report(&response, status, "shards");

    const json_t *tablets = json_object_get(root, "tablets");
    if (json_array_size(tablets) == 0)
        return report_exit(TRILITH_ERROR, "the node is not in a cluster with shards");
    if (cli->format == CLI_FORMAT_JSON) {
        cli_print_json(tablets);
        return TRILITH_OK;
    }
    struct records records = records_begin(CLI_FORMAT_TABLE, columns);
    for (size_t i = 0; i < json_array_size(tablets); i++)
        (void)records_add(&records, json_incref(json_array_get(tablets, i)));
    return records_end(&records, TRILITH_OK);
}

int cli_shards(struct cli *cli)
{
    if (cli->options->shows_tablets) return show_tablets(cli);
    struct cli_survey survey;
    int code = cli_get_cluster(cli, "shards", &survey);
    const json_t *cluster = code == TRILITH_OK ? survey.cluster : NULL;
    const json_t *shards = json_object_get(cluster, "shards");
    if (cluster != NULL && shards == NULL) {
        code = report_exit(TRILITH_ERROR, "the response has no list of shards");
    } else if (cluster != NULL && cli->format != CLI_FORMAT_JSON) {
        print_table(cli, &survey);
    } else if (cluster != NULL) {
        cli_print_json(shards);
    }
    cli_survey_end(&survey);
    return code;
}
