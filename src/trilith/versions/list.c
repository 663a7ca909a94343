/* list.c - the verb `versions list`: shows the rules, and the space that their versions take. */

#include "../common/records.h"
#include "../common/report.h"
#include "indexes.h"
#include "rules.h"

struct usage {
    uint64_t keys_count; /* including the deleted keys */
    uint64_t versions_count;
    uint64_t values_bytes;
};

static void usage_add(struct usage *usage, const struct trilith_version_index *index)
{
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

/* Shows a period in the largest unit that is exact. */
static void show_period(struct strbuf *cell, const json_t *row, const char *member)
{
    static const struct {
        uint32_t seconds;
        char name;
    } units[] = {{86400, 'd'}, {3600, 'h'}, {60, 'm'}, {1, 's'}};
    unsigned long long seconds = cli_json_number(row, member);
    size_t i = 0;
    while (seconds % units[i].seconds != 0) i++;
    strbuf_printf(cell, "%llu%c", seconds / units[i].seconds, units[i].name);
}

static void show_prefix(struct strbuf *cell, const json_t *row, const char *member)
{
    records_show_text(cell, row, member);
    if (cell->count == 0) strbuf_add(cell, bytes_of("''"));
}

static void show_horizon(struct strbuf *cell, const json_t *row, const char *member)
{
    const struct time_text time = version_time_text(cli_json_number(row, member));
    strbuf_add(cell, bytes_of(json_object_get(row, member) != NULL ? time.text : "-"));
}

static const struct column columns[] = {{"PREFIX", "prefix", .show = show_prefix},
                                        {"COUNT", .member = "count"},
                                        {"DELETED-FOR", "deleted_for", .show = show_period},
                                        {"STATE", .member = "state"},
                                        {"HORIZON", "horizon_us", .show = show_horizon},
                                        {"KEYS", .member = "keys"},
                                        {"VERSIONS", .member = "versions"},
                                        {"SIZE", "bytes", .show = records_show_size},
                                        {}};

/* Adds a rule, with the usage of its keys that have the prefix. Returns an exit code. */
static int add_rule(const struct cli *cli, struct records *records, const struct rule *rule,
                    struct bytes prefix)
{
    /* The token may lack the right to read the rest of a rule that covers the prefix. */
    struct bytes counted = rule->prefix.count > prefix.count ? rule_prefix(rule) : prefix;
    const struct trilith_range range = {.prefix = counted.data, .prefix_bytes = counted.count};
    [[gnu::cleanup(cursor_close)]] struct cursor cursor = indexes_open(cli, &range);
    struct usage usage = {};
    for (const struct trilith_version_index *index; indexes_next(&cursor, &index);)
        usage_add(&usage, index);
    if (cursor.status != TRILITH_OK) return cursor_report(&cursor);

    json_t *row = rule_to_json(rule);
    cli_json_put_number(row, "keys", usage.keys_count);
    cli_json_put_number(row, "versions", usage.versions_count);
    cli_json_put_number(row, "bytes", usage.values_bytes);
    (void)records_add(records, row);
    return TRILITH_OK;
}

static int print_rules(const struct cli *cli, const struct rules *rules, struct bytes prefix)
{
    struct records records = records_begin(cli->format, columns);
    int code = TRILITH_OK;
    for (size_t i = 0; i < rules->count && code == TRILITH_OK; i++)
        code = add_rule(cli, &records, &rules->all[i], prefix);
    if (records_end(&records, code) != TRILITH_OK || cli->format == CLI_FORMAT_JSON) return code;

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
