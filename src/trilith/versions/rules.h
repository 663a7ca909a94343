/* rules.h - reads the rules that say which keys have lasting versions.
 *
 * Thread:     one.
 */

#ifndef TRILITH_RULES_H
#define TRILITH_RULES_H

#include "../common/cli.h"
#include "trilith/base/strbuf.h"

enum rule_state {
    RULE_BUILDING,
    RULE_READY,
    RULE_REMOVING,
    RULE_INCOMPLETE,
    RULE_CLOCK_SET_BACK,
    RULE_UNKNOWN /* a state that only newer nodes know */
};

struct rule {
    struct cli_bytes prefix;
    uint32_t count;
    uint32_t deleted_for_s;
    enum rule_state state;
    /* The oldest time and revision whose state is known. Both are 0 unless the rule is ready, and
     * the revision is also 0 with shards. */
    uint64_t horizon_us;
    uint64_t horizon_revision;
};

/* All zeros is the empty list. */
struct rules {
    struct rule *all;
    size_t count;
    uint64_t time_us; /* the lowest clock of all data groups */
};

enum rules_clock {
    RULES_READ_CLOCK,
    RULES_ADVANCE_CLOCK /* No later version can get a time below the resulting time_us. */
};

/* Replaces the list with the rules that cover the prefix or lie within it. Returns an exit code
 * after printing any error. */
int rules_read(const struct cli *cli, struct bytes prefix, enum rules_clock clock,
               struct rules *rules);
/* Replaces the list like rules_read(), but prints nothing, and returns whether it has succeeded. */
bool rules_try_read(const struct cli *cli, struct bytes prefix, enum rules_clock clock,
                    struct rules *rules);
void rules_clear(struct rules *rules);

/* Returns the rule that covers all keys with this prefix, or NULL. */
const struct rule *rules_find_covering(const struct rules *rules, struct bytes prefix);

struct bytes rule_prefix(const struct rule *rule);
const char *rule_state_name(enum rule_state state);
/* Returns what a state other than RULE_READY means and what ends it, as a predicate of "the
 * rule". */
const char *rule_state_explain(enum rule_state state);
/* Returns the rule as a new JSON object, with the fields of GET /v1/version-rules. */
struct json_t *rule_to_json(const struct rule *rule);

/* Appends the path of the rules for a prefix to `out_path`. */
void rules_add_path(struct strbuf *out_path, struct bytes prefix);
/* Tells the user on standard error how to create a rule. */
void rules_suggest(void);

#endif
