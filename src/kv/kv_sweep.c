/* kv_sweep.c - the commands that visit the versions of many keys: the sweep and the purge.
 *
 * A pass of the sweep takes many entries, and has up to three stages:
 *
 *   indexes   drops the versions that no rule keeps, and forgets keys that were deleted long ago
 *   values    deletes the values that no index has, which only a restore can bring
 *   rows      adopts each row that is not the newest version of its key
 *
 * The last two are needed only while a rule is not ready. The end of a pass makes all rules ready,
 * and deletes those that were being removed. Only the last stage needs space.
 */

#include "kv_internal.h"

#include "trilith/base/alloc.h"

#define PASS_INTERVAL_US (3600ull * 1000000)

static const uint8_t indexes_head[] = {ENV_KEY_VERSIONS, VERSIONS_INDEX};
static const uint8_t values_head[] = {ENV_KEY_VERSIONS, VERSIONS_VALUE};

/* ---- visiting items ---- */

/* The items from `start` on whose env keys begin with `prefix`, and are below `end`. */
struct visit {
    struct bytes prefix;
    struct bytes start;
    struct bytes end; /* empty if there is no bound */
    uint32_t items_max;
    enum tl_err (*on_item)(struct kv_apply *apply, struct bytes env_key, void *context);
    void *context;
    struct bytes *keys; /* the env keys that were found, and one more if there is one */
    uint32_t keys_count;
};

static bool collect_key(void *context, struct bytes env_key, struct bytes value)
{
    struct visit *visit = context;
    if (!bytes_have_prefix(env_key, visit->prefix) ||
        !bytes_are_within(env_key, visit->start, visit->end)) {
        return false;
    }
    if (value.data != NULL) visit->keys[visit->keys_count++] = env_key;
    return visit->keys_count <= visit->items_max;
}

/* Calls on_item for the first items. Sets *out_next to the env key of the first item that is left,
 * or to an empty key. The keys are collected first, because a walk must not change the table. */
static enum tl_err visit_items(struct kv_apply *apply, struct visit visit, struct bytes *out_next)
{
    visit.keys = xmalloc((visit.items_max + 1) * sizeof *visit.keys);
    enum tl_err err = kv_table_walk(apply->table, visit.start, collect_key, &visit);
    uint32_t i = 0;
    for (; err == TL_OK && i < TL_MIN(visit.keys_count, visit.items_max) &&
           apply->versions_work_bytes < KV_SWEEP_WORK_BYTES_MAX;
         i++) {
        err = visit.on_item(apply, visit.keys[i], visit.context);
    }
    *out_next = i < visit.keys_count ? visit.keys[i] : bytes_make(NULL, 0);
    free(visit.keys);
    return err;
}

static enum tl_err read_index(struct kv_apply *apply, struct bytes env_key,
                              struct versions_key *out_key, struct kv_index *out_index)
{
    if (versions_key_parse(env_key, out_key)) return kv_index_read(apply, out_key->key, out_index);
    (void)kv_apply_corrupt(apply, "the key of a version failed its check");
    return TL_ERR_CORRUPT;
}

static struct version *newest_of(struct kv_index *index)
{
    TL_ASSERT(index->index.count > 0);
    return &index->index.versions[index->index.count - 1];
}

/* ---- the stages of a pass ---- */

/* Adds a version for a change that the index lacks. Its time is unknown, so the rule cannot keep a
 * horizon that it has inherited. */
static enum tl_err adopt(struct kv_apply *apply, struct version_rule *rule, struct kv_index *index,
                         const struct kv_row *row)
{
    TL_ASSERT(!rule->is_ready);
    rule->horizon_us = 0;
    struct version version = {.change = row != NULL ? VERSION_PUT : VERSION_DELETE,
                              .revision = apply->group.revision,
                              .is_adopted = true};
    /* A merge of damaged backups may have a row that is older than its index. */
    if (row != NULL && (index->index.count == 0 ||
                        row->header.revision >= version_last_revision(newest_of(index)))) {
        version.revision = row->header.revision;
    }
    return kv_index_append(apply, rule, index, version, row);
}

/* Keeps a time from lying after the group's clock (V4). A time that is only a little ahead, as
 * after a restore on other machines, advances the clock instead. Returns whether the time has
 * changed. */
static bool settle_time(struct kv_apply *apply, uint64_t *time_us)
{
    uint64_t *clock_us = &apply->group.clock_us;
    bool is_wrong = *time_us > apply->stamp_us + KV_CLOCK_TOLERANCE_US;
    if (is_wrong) *time_us = *clock_us;
    *clock_us = TL_MAX(*clock_us, *time_us);
    return is_wrong;
}

/* Settles all times of an index under a rule that is not ready. Returns whether one has changed. */
static bool settle_times(struct kv_apply *apply, struct version_rule *rule,
                         struct version_index *index)
{
    bool has_changed = settle_time(apply, &index->first_us);
    for (uint32_t i = 0; i < index->count; i++) {
        has_changed |= settle_time(apply, &index->versions[i].time_us);
        has_changed |= settle_time(apply, &index->versions[i].repeat.time_us);
    }
    if (has_changed) rule->horizon_us = 0;
    return has_changed;
}

/* Returns whether a deleted key is to be forgotten. That cannot be undone, and the wall clock may
 * have jumped. So the period must also have passed in log time, which never jumps. */
static bool is_forgotten(const struct kv_apply *apply, const struct version_rule *rule,
                         struct kv_index *index)
{
    if (version_forgotten_us(rule, newest_of(index)) > apply->group.clock_us) return false;
    return apply->group.formats < FORMATS_LOG_AGES ||
           index->time_us + (rule->deleted_for_s * UINT64_C(1'000'000)) <= apply->time_us;
}

/* Returns how many versions of a key stay. No state before the deletion of a forgotten key can be
 * known, so that raises the horizon. */
static uint32_t count_kept(struct kv_apply *apply, struct version_rule *rule,
                           struct kv_index *index)
{
    const struct version *newest = newest_of(index);
    if (rule == NULL) return 0;
    if (!version_is_deletion(newest)) return rule->count;
    if (!is_forgotten(apply, rule, index)) {
        kv_sweep_expect(apply, rule, newest);
        return rule->count;
    }
    if (rule->horizon_us != 0) rule->horizon_us = TL_MAX(rule->horizon_us, newest->time_us);
    rule->horizon_revision = TL_MAX(rule->horizon_revision, newest->revision);
    return 0;
}

static enum tl_err sweep_index(struct kv_apply *apply, struct bytes env_key, void *context)
{
    (void)context;
    struct versions_key key;
    struct kv_index index;
    enum tl_err err = read_index(apply, env_key, &key, &index);
    if (err != TL_OK) return err;

    struct version_rule *rule = kv_rule_of(apply, key.key);
    bool is_checked = rule != NULL && !rule->is_ready;
    bool has_changed = is_checked && settle_times(apply, rule, &index.index);
    uint32_t kept_count = count_kept(apply, rule, &index);
    has_changed |= index.index.count > kept_count;
    while (err == TL_OK && index.index.count > kept_count)
        err = kv_index_drop_oldest(apply, &index);

    struct kv_row row = {.exists = true};
    if (err == TL_OK && is_checked && kept_count > 0 && !version_is_deletion(newest_of(&index)))
        err = kv_row_read(apply, key.key, &row);
    if (err != TL_OK) return err;
    if (!row.exists) return adopt(apply, rule, &index, NULL);
    if (has_changed) kv_index_write(apply, &index);
    return TL_OK;
}

static enum tl_err sweep_value(struct kv_apply *apply, struct bytes env_key, void *context)
{
    (void)context;
    struct versions_key key;
    struct kv_index index;
    enum tl_err err = read_index(apply, env_key, &key, &index);
    return err == TL_OK ? kv_index_release(apply, &index, key.revision) : err;
}

static enum tl_err sweep_row(struct kv_apply *apply, struct bytes env_key, void *context)
{
    struct bytes key = bytes_skip(env_key, 1);
    struct kv_row row;
    struct kv_row copy = {};
    struct kv_index index;
    enum tl_err err = kv_row_read(apply, key, &row);
    if (err == TL_OK) err = kv_index_read(apply, key, &index);
    if (err != TL_OK) return err;

    const struct version *newest = index.index.count > 0 ? newest_of(&index) : NULL;
    if (newest != NULL && !version_is_deletion(newest) &&
        newest->has_expiry == expiry_is_set(row.header.expiry)) {
        err = kv_item_read(apply, (struct versions_key){VERSIONS_VALUE, newest->revision, key},
                           &copy);
    }
    if (err != TL_OK) return err;
    if (copy.exists && TL_MAX(copy.header.revision, newest->repeat.revision) == row.header.revision)
        return TL_OK;

    struct bytes value;
    err = kv_row_value(apply, &row, &value); /* readers trust the rows in memory */
    return err == TL_OK ? adopt(apply, context, &index, &row) : err;
}

/* ---- passes ---- */

static void end_pass(struct kv_apply *apply)
{
    struct version_rules *rules = &apply->versions->rules;
    uint32_t count = 0;
    for (uint32_t i = 0; i < rules->count; i++) {
        struct version_rule rule = rules->all[i];
        if (!rule.is_ready) rule.horizon_revision = apply->group.revision;
        if (rule.horizon_us == 0) rule.horizon_us = apply->group.clock_us;
        rule.is_ready = true;
        if (rule.count > 0) rules->all[count++] = rule;
    }
    rules->count = count;
    rules->not_before_us = apply->group.clock_us + PASS_INTERVAL_US;
}

/* Returns the first env key of the stage after the one with this prefix, or an empty key. */
static struct bytes find_next_stage(const struct version_rules *rules, struct bytes prefix,
                                    uint8_t space[ENV_KEY_BYTES_MAX])
{
    bool was_indexes = bytes_equal(prefix, bytes_make(indexes_head, sizeof indexes_head));
    for (const struct version_rule *rule = rules->all; rule < rules->all + rules->count; rule++) {
        if (rule->is_ready) continue;
        if (was_indexes) return bytes_make(values_head, sizeof values_head);
        struct bytes first = env_key_make(ENV_KEY_ROW, rule->prefix, space);
        if (rule->count > 0 && bytes_compare(first, prefix) > 0) return first;
    }
    return bytes_make(NULL, 0);
}

static struct visit visit_of_cursor(const struct kv_apply *apply, struct bytes cursor)
{
    if (cursor.data[0] == ENV_KEY_VERSIONS) {
        return (struct visit){.prefix = bytes_make(cursor.data, VERSIONS_HEAD_BYTES),
                              .start = cursor,
                              .on_item =
                                  cursor.data[1] == VERSIONS_INDEX ? sweep_index : sweep_value};
    }
    struct version_rule *rule = kv_rule_of(apply, bytes_skip(cursor, 1));
    TL_ASSERT(rule != NULL);
    return (struct visit){.prefix = bytes_make(cursor.data, 1 + rule->prefix.count),
                          .start = cursor,
                          .on_item = sweep_row,
                          .context = rule};
}

uint64_t kv_sweep_due_us(const struct group_state *group, const struct version_rules *rules)
{
    if (rules->count == 0) return UINT64_MAX;
    if (rules->cursor.count > 0) return 0;
    return group->sweep_due_us == 0 ? UINT64_MAX
                                    : TL_MAX(group->sweep_due_us, rules->not_before_us);
}

struct bytes kv_sweep_start(const struct version_rules *rules)
{
    return rules->cursor.count > 0 ? rules->cursor : bytes_make(indexes_head, sizeof indexes_head);
}

enum tl_err kv_sweep(struct kv_apply *apply, const struct command *command,
                     struct kv_result *result)
{
    struct version_rules *rules = &apply->versions->rules;
    result->status = KV_NOT_FOUND;
    if (command->items_max == 0 || kv_sweep_due_us(&apply->group, rules) > apply->group.clock_us)
        return TL_OK;

    /* The pass finds again when the next one is due. */
    result->status = KV_REPLACED;
    if (rules->cursor.count == 0) apply->group.sweep_due_us = 0;
    rules->is_clock_set_back = false;
    struct visit visit = visit_of_cursor(apply, kv_sweep_start(rules));
    visit.items_max = (uint32_t)command->items_max;
    enum tl_err err = visit_items(apply, visit, &rules->cursor);
    if (err != TL_OK) return err;

    uint8_t space[ENV_KEY_BYTES_MAX];
    if (rules->cursor.count == 0) rules->cursor = find_next_stage(rules, visit.prefix, space);
    if (rules->cursor.count == 0) end_pass(apply);
    kv_rules_store(apply);
    return TL_OK;
}

/* ---- purges ---- */

static enum tl_err purge_index(struct kv_apply *apply, struct bytes env_key, void *context)
{
    struct kv_result *result = context;
    struct versions_key key;
    struct kv_index index;
    enum tl_err err = read_index(apply, env_key, &key, &index);
    if (err != TL_OK) return err;

    uint64_t count_before = result->deleted_count;
    const struct version *newest = newest_of(&index);
    for (struct version *version = index.index.versions; version < newest && err == TL_OK;
         version++) {
        bool is_present = version->revision == newest->revision && !version_is_deletion(newest);
        if (is_present || version_is_deletion(version) || version->is_purged) continue;
        version->is_purged = true;
        result->deleted_count += !version_index_has_value(&index.index, version->revision);
        err = kv_index_release(apply, &index, version->revision);
    }
    if (err != TL_OK || result->deleted_count == count_before) return err;

    index.index.purged_us = apply->group.clock_us;
    index.index.purged_by = apply->author;
    kv_index_write(apply, &index);
    return TL_OK;
}

enum tl_err kv_purge(struct kv_apply *apply, const struct command *command,
                     struct kv_result *result)
{
    uint8_t spaces[2][ENV_KEY_BYTES_MAX];
    const struct versions_key start = {.item = VERSIONS_INDEX, .key = command->key};
    const struct versions_key end = {.item = VERSIONS_INDEX, .key = command->value};
    const struct visit visit = {
        .prefix = bytes_make(indexes_head, sizeof indexes_head),
        .start = versions_key_make(start, spaces[0]),
        .end = end.key.count > 0 ? versions_key_make(end, spaces[1]) : bytes_make(NULL, 0),
        .items_max = SWEEP_ITEMS_MAX,
        .on_item = purge_index,
        .context = result,
    };

    struct bytes next;
    enum tl_err err = visit_items(apply, visit, &next);
    if (err == TL_OK && apply->group.formats >= FORMATS_PURGES) err = kv_purges_add(apply, command);
    result->status = KV_DELETED;
    if (next.count > 0) result->results = bytes_skip(next, VERSIONS_HEAD_BYTES);
    return err;
}
