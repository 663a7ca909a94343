/* list.c - the verb `versions list`: shows the rules, and the space that their versions take. */

#include <inttypes.h>
#include <jansson.h>

#include "../common/report.h"
#include "indexes.h"
#include "rules.h"
#include "trilith/base/size.h"

struct usage {
    uint64_t keys_count; /* including the deleted keys */
    uint64_t versions_count;
    uint64_t values_bytes;
};

static void usage_add(void *context, const struct trilith_version_index *index)
{
    struct usage *usage = context;
    usage->keys_count++;
    for (size_t i = 0; i < index->versions_count; i++) {
        const struct trilith_version *version = &index->versions[i];
        if (version->is_repeated) continue;
        usage->versions_count++;

        /* A touch shares the value of the version before it. */
        bool is_shared = i + 1 < index->versions_count && version[1].revision == version->revision;
        if (!is_shared && !version->is_purged) usage->values_bytes += version->value_bytes;
    }
}

/* Sets a cell to a period, in the largest unit that shows it exactly. */
static void set_period(struct cli_table *table, uint32_t row, uint32_t column, uint32_t seconds)
{
    static const struct {
        uint32_t seconds;
        char name;
    } units[] = {{86400, 'd'}, {3600, 'h'}, {60, 'm'}, {1, 's'}};
    size_t i = 0;
    while (seconds % units[i].seconds != 0) i++;
    cli_table_set(table, row, column, "%" PRIu32 "%c", seconds / units[i].seconds, units[i].name);
}

static void add_row(struct cli_table *table, const struct rule *rule, const struct usage *usage)
{
    uint32_t row = cli_table_next_row(table);
    key_set_cell(table, row, 0, rule_prefix(rule));
    cli_table_set(table, row, 1, "%" PRIu32, rule->count);
    set_period(table, row, 2, rule->deleted_for_s);
    cli_table_set(table, row, 3, "%s", rule_state_name(rule->state));
    cli_table_set(table, row, 4, "%s",
                  rule->state == RULE_READY ? version_time_text(rule->horizon_us).text : "-");
    cli_table_set(table, row, 5, "%" PRIu64, usage->keys_count);
    cli_table_set(table, row, 6, "%" PRIu64, usage->versions_count);
    cli_table_set(table, row, 7, "%s", size_text_of(usage->values_bytes).text);
}

static void print_line(const struct rule *rule, const struct usage *usage)
{
    json_t *line = rule_to_json(rule);
    cli_json_put(line, "keys", json_integer((json_int_t)usage->keys_count));
    cli_json_put(line, "versions", json_integer((json_int_t)usage->versions_count));
    cli_json_put(line, "bytes", json_integer((json_int_t)usage->values_bytes));
    cli_print_json_line(line);
    json_decref(line);
}

static int print_rules(const struct cli *cli, const struct rules *rules, struct bytes prefix)
{
    static const char *const heads[] = {"PREFIX",  "COUNT", "DELETED-FOR", "STATE",
                                        "HORIZON", "KEYS",  "VERSIONS",    "SIZE"};
    static struct cli_table table;
    cli_table_begin(&table, heads, TL_COUNT_OF(heads));
    for (size_t i = 0; i < rules->count; i++) {
        /* The token may lack the right to read the rest of a rule that covers the prefix. */
        const struct rule *rule = &rules->all[i];
        struct bytes counted = rule->prefix.count > prefix.count ? rule_prefix(rule) : prefix;
        const struct trilith_range range = {.prefix = counted.data, .prefix_bytes = counted.count};
        struct usage usage = {};
        int code = indexes_read(cli, &range, usage_add, &usage);
        if (code != TRILITH_OK) return code;

        if (cli->format == CLI_FORMAT_JSON) {
            print_line(rule, &usage);
        } else {
            add_row(&table, rule, &usage);
        }
    }
    if (cli->format == CLI_FORMAT_JSON) return TRILITH_OK;

    cli_table_print(&table);
    (void)fflush(stdout); /* main() checks standard output at the end. */
    for (size_t i = 0; i < rules->count; i++) {
        const struct rule *rule = &rules->all[i];
        if (rule->state != RULE_INCOMPLETE && rule->state != RULE_CLOCK_SET_BACK) continue;
        report_warning("the rule for %s %s", key_text_of(rule_prefix(rule)).text,
                       rule_state_explain(rule->state));
    }
    if (rules->count == 0) rules_suggest();
    return TRILITH_OK;
}

int cli_versions_list(struct cli *cli)
{
    const struct bytes prefix = bytes_of(cli->args_count > 1 ? cli->args[1] : "");
    struct rules rules = {};
    int code = rules_read(cli, prefix, RULES_READ_CLOCK, &rules);
    if (code == TRILITH_OK) code = print_rules(cli, &rules, prefix);
    rules_clear(&rules);
    return code;
}
