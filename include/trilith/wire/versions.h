/* versions.h - the stored items of lasting versions, and the arguments of their commands.
 *
 * Role:       Implements src/wire/FORMAT.md 19. A rule keeps the last versions of each key with a
 *             prefix. Every data group stores all rules in one item. Each key has an index, which
 *             lists its versions, and an item for the value of each. All items are encoded as rows.
 * Thread:     pure.
 * Ownership:  decoded structs borrow from their source.
 */

#ifndef TL_VERSIONS_H
#define TL_VERSIONS_H

#include "trilith/wire/command.h"
#include "trilith/wire/formats.h"

#define VERSIONS_COUNT_MIN 2u /* the limits of the versions that a rule keeps of one key */
#define VERSIONS_COUNT_MAX 100u
#define VERSION_RULES_MAX 32u
#define VERSION_PREFIX_BYTES_MAX SHORT_KEY_BYTES_MAX
#define DELETED_FOR_S_MAX (3650u * 24u * 3600u)
#define SWEEP_ITEMS_MAX 1024u /* the most items that one COMMAND_SWEEP or COMMAND_PURGE visits */

/* ---- keys ---- */

/* The second byte of an env key of the kind ENV_KEY_VERSIONS. These numbers are stored. */
enum versions_item {
    VERSIONS_NONE = 0, /* stands for the rows of users where an item is selected */
    VERSIONS_RULES = 'c',
    VERSIONS_PURGES = 'h',
    VERSIONS_INDEX = 'i',
    VERSIONS_VALUE = 'v',
};
#define VERSIONS_HEAD_BYTES 2u /* the kind and the item */

struct versions_key {
    enum versions_item item;
    uint64_t revision; /* only for VERSIONS_VALUE */
    struct bytes key;  /* the user's key; ignored for VERSIONS_RULES and VERSIONS_PURGES */
};
/* Returns the env key of an item, or with VERSIONS_NONE that of the key's row. */
struct bytes versions_key_make(struct versions_key key, uint8_t space[ENV_KEY_BYTES_MAX]);
/* Parses an env key from untrusted bytes. Returns false if it is not that of an item. */
bool versions_key_parse(struct bytes env_key, struct versions_key *out_key);

/* Returns the lowest format version that has the item, or FORMATS_NONE unless the item is intact
 * and decodes. Accepts untrusted bytes. */
uint8_t versions_item_format(struct bytes env_key, struct bytes row);
static inline bool versions_item_is_valid(struct bytes env_key, struct bytes row)
{
    return versions_item_format(env_key, row) != FORMATS_NONE;
}

/* ---- the index of a key ---- */

/* These numbers are stored. */
enum version_change {
    VERSION_PUT = 1,
    VERSION_DELETE = 2,
    VERSION_EXPIRE = 3,
    VERSION_TOUCH = 4, /* a permanent key has got an expiry, and has kept its revision and value */
};

struct version {
    uint64_t revision;
    uint64_t time_us;    /* the group's clock_us */
    uint64_t attempt_us; /* the start_us of a transaction across tablets, or 0 */
    uint32_t value_bytes;
    enum version_change change;
    bool has_expiry;
    bool is_purged;
    bool is_adopted; /* true if a sweep has found the key so; the change is older than time_us */
    struct bytes author;
    /* The last later write that has changed nothing; its revision is 0 if there is none. */
    struct version_repeat {
        uint64_t revision;
        uint64_t time_us;
        struct bytes author;
    } repeat;
};

/* Returns the revision that the key had at the end of this version. */
static inline uint64_t version_last_revision(const struct version *version)
{
    return TL_MAX(version->revision, version->repeat.revision);
}

static inline bool version_is_deletion(const struct version *version)
{
    return version->change == VERSION_DELETE || version->change == VERSION_EXPIRE;
}

struct version_index {
    uint64_t first_us; /* the time and revision of the key's first version, which may be gone */
    uint64_t first_revision;
    uint64_t purged_us; /* the time and author of the last purge; 0 if there was none */
    struct bytes purged_by;
    uint32_t count; /* at least 1 in a stored index */
    /* From old to new; revisions never fall. The last place is used only during a change. */
    struct version versions[VERSIONS_COUNT_MAX + 1];
};

/* Returns whether the index has a version with this revision whose value is kept. */
bool version_index_has_value(const struct version_index *index, uint64_t revision);
/* Returns the version that was repeated at or after this revision, and began before it, or NULL. */
const struct version *version_index_find_repeated(const struct version_index *index,
                                                  uint64_t revision);
/* Returns the index as the row of an item, in a new buf. time_us is a log time. */
struct buf *version_index_encode(const struct version_index *index, struct bytes env_key,
                                 uint64_t time_us);
/* Decodes the value of that row from untrusted bytes. Returns false if it is malformed. */
[[nodiscard]] bool version_index_decode(struct bytes value, struct version_index *out_index);

/* ---- rules ---- */

struct version_rule {
    struct bytes prefix;
    uint32_t count;         /* the versions to keep of each key; 0 while the rule is removed */
    uint32_t deleted_for_s; /* how long the versions of a deleted key are kept */
    bool is_ready;          /* true once a pass of the sweep has compared the indexes to the rows */
    /* The horizon, from which on the indexes describe every past state. A rule that is not ready
     * has a time only if it has inherited one from a backup. */
    uint64_t horizon_us;
    uint64_t horizon_revision;
    /* These two fields are not stored, and are set by version_rules_merge(). */
    uint32_t groups_count; /* the number of groups that have the rule */
    bool is_disputed;      /* true if a group has other settings, or an overlapping rule */
};

struct version_rules {
    /* The env key at which the pass of the sweep continues; empty between two passes. */
    struct bytes cursor;
    uint64_t not_before_us; /* the earliest time of the next pass */
    bool is_clock_set_back; /* true if not_before_us is a time that the clock had reached before */
    uint32_t count;
    struct version_rule all[VERSION_RULES_MAX]; /* in the order of their prefixes */
};

static inline bool prefixes_overlap(struct bytes one, struct bytes other)
{
    return bytes_have_prefix(one, other) || bytes_have_prefix(other, one);
}

/* Returns the time from which on a key whose newest version is this deletion is forgotten. */
static inline uint64_t version_forgotten_us(const struct version_rule *rule,
                                            const struct version *deletion)
{
    return deletion->time_us + rule->deleted_for_s * UINT64_C(1000000);
}

/* Returns the position of the rule that covers the key, or rules->count if there is none. */
uint32_t version_rules_find(const struct version_rules *rules, struct bytes key);
/* Returns the position of the first rule that overlaps the prefix, or rules->count. */
uint32_t version_rules_find_overlap(const struct version_rules *rules, struct bytes prefix);
/* Inserts a rule that overlaps none. There must be fewer than VERSION_RULES_MAX. */
void version_rules_insert(struct version_rules *rules, const struct version_rule *rule);
/* Adds the rules of one group to those of the groups before it. The settings of the first group
 * win, because a change of a rule begins there. A horizon is the latest of all. */
void version_rules_merge(struct version_rules *merged, const struct version_rules *rules);

/* Returns the rules as the row of their item, in a new buf. */
struct buf *version_rules_encode(const struct version_rules *rules, uint64_t time_us);
/* Decodes the value of that row from untrusted bytes. Returns false if it is malformed. */
[[nodiscard]] bool version_rules_decode(struct bytes value, struct version_rules *out_rules);

/* ---- commands ---- */

#define RULE_SETTINGS_BYTES 8u
/* Returns a COMMAND_RULE, whose value is in `space`. */
struct command command_of_rule(const struct version_rule *rule, uint8_t space[RULE_SETTINGS_BYTES]);
/* Decodes the rule of a COMMAND_RULE. Returns false if it is invalid. */
[[nodiscard]] bool rule_of_command(const struct command *command, struct version_rule *out_rule);

/* The reasons why a COMMAND_RULE has the status KV_CONDITION_FAILED. */
enum rule_conflict {
    RULE_FITS = 0,
    RULE_OVERLAPS = 1,
    RULE_IS_BEING_REMOVED = 2,
    RULES_ARE_FULL = 3
};

/* ---- purges ----
 *
 * A group stores the ranges that it has purged in one item. The history keeps its events, which
 * differ between replicas and travel between them, but its readers get no value that was replaced
 * or deleted before a purge of its key. */

#define PURGES_MAX 64u

struct purge {
    uint64_t revision;  /* the group's revision at the purge */
    struct bytes start; /* inclusive */
    struct bytes end;   /* exclusive; empty for no bound */
};

struct purges {
    raft_index index; /* the entry of the last purge; 0 if there was none */
    uint32_t count;
    struct purge all[PURGES_MAX]; /* from old to new */
};

/* Adds a purge, and drops those whose ranges it contains. If the list is full, the oldest two
 * become one, which also covers the keys between them. */
void purges_add(struct purges *purges, struct purge purge, raft_index index);
/* Returns the revision of the key's last purge, or 0 if that is below `revision`. */
uint64_t purges_find(const struct purges *purges, struct bytes key, uint64_t revision);

/* Returns the purges as the row of their item, in a new buf. */
struct buf *purges_encode(const struct purges *purges, uint64_t time_us);
/* Decodes the value of that row from untrusted bytes. Returns false if it is malformed. */
[[nodiscard]] bool purges_decode(struct bytes value, struct purges *out_purges);

#endif
