/* model_versions.c - lasting versions in the reference model: the clock, rules, sweeps and purges.
 *
 * The model stores no values of versions. It derives the versions from the events of each entry,
 * and the items of a table from the versions, so their digest shows every value that a replica has
 * leaked or lost. It has no versions from a backup.
 */

#include "model_internal.h"

#include <stdlib.h>

#define SECOND_US UINT64_C(1000000)
#define TOLERANCE_US (60 * SECOND_US) /* how far a leader's clock may be behind the group's */
#define PASS_INTERVAL_US (3600 * SECOND_US)
/* A sweep or purge begins no further item after this much work. Each written or deleted item counts
 * as ITEM_WORK_BYTES, and a written item also with its size. */
#define WORK_BYTES_MAX (4u << 20)
#define ITEM_WORK_BYTES 4096u

/* ---- rules ---- */

/* Returns the rule that keeps versions of the key, or NULL. */
static struct version_rule *rule_of(struct model *model, struct bytes key)
{
    struct version_rules *rules = &model->lasting.rules;
    for (uint32_t i = 0; i < rules->count; i++) {
        if (rules->all[i].count > 0 && bytes_have_prefix(key, rules->all[i].prefix))
            return &rules->all[i];
    }
    return NULL;
}

static struct bytes keep_bytes(struct model *model, struct bytes bytes)
{
    return bytes_make(model_keep_text(model, bytes), bytes.count);
}

/* Replaces the contribution of some items to the digest. */
static void replace_digest(struct model *model, struct hash128 *part, struct hash128 digest)
{
    digest_remove(&model->lasting.digest, *part);
    digest_add(&model->lasting.digest, digest);
    *part = digest;
}

/* Returns the contribution of a written item to the digest, and releases its row. */
static struct hash128 write_item(struct model *model, struct bytes env_key, struct buf *row)
{
    struct hash128 element = row_element(env_key, buf_bytes(row));
    model->lasting.work_bytes += ITEM_WORK_BYTES + row->count;
    buf_release(row);
    return element;
}

static void store_rules(struct model *model)
{
    static const uint8_t env_key[] = {ENV_KEY_VERSIONS, VERSIONS_RULES};
    struct model_lasting *lasting = &model->lasting;
    struct hash128 digest = {};
    if (lasting->rules.count > 0) {
        digest = write_item(model, bytes_make(env_key, sizeof env_key),
                            version_rules_encode(&lasting->rules, lasting->log_time_us));
    }
    replace_digest(model, &lasting->rules_digest, digest);
}

static void restart_sweep(struct model *model, uint64_t not_before_us)
{
    struct model_lasting *lasting = &model->lasting;
    lasting->rules.cursor = bytes_make(NULL, 0);
    lasting->rules.not_before_us = not_before_us;
    lasting->rules.is_clock_set_back = not_before_us != 0;
    lasting->due_us = 1;
    store_rules(model);
}

static void withdraw_horizon(struct version_rule *rule)
{
    rule->is_ready = false;
    rule->horizon_us = rule->horizon_revision = 0;
}

static struct kv_result refuse_rule(enum rule_conflict conflict, uint64_t *counter)
{
    ++*counter;
    return (struct kv_result){.status = KV_CONDITION_FAILED, .rule_conflict = conflict};
}

static int compare_rules(const void *left, const void *right)
{
    const struct version_rule *a = left, *b = right;
    return bytes_compare(a->prefix, b->prefix);
}

static struct kv_result run_rule(struct model *model, const struct command *command)
{
    struct version_rules *rules = &model->lasting.rules;
    struct version_counters *counters = &model->lasting.counters;
    struct version_rule wanted;
    TL_ASSERT(rule_of_command(command, &wanted));

    for (struct version_rule *rule = rules->all; rule < rules->all + rules->count; rule++) {
        if (!prefixes_overlap(rule->prefix, wanted.prefix)) continue;
        if (rule->count == 0 && wanted.count > 0)
            return refuse_rule(RULE_IS_BEING_REMOVED, &counters->rules_being_removed);
        if (rule->prefix.count != wanted.prefix.count)
            return refuse_rule(RULE_OVERLAPS, &counters->rules_overlapping);
        counters->rules_changed += wanted.count != 0 && wanted.count != rule->count;
        rule->count = wanted.count;
        rule->deleted_for_s = wanted.deleted_for_s;
        if (wanted.count == 0) withdraw_horizon(rule);
        restart_sweep(model, 0);
        return (struct kv_result){.status = KV_REPLACED};
    }

    if (wanted.count == 0) return (struct kv_result){.status = KV_NOT_FOUND};
    if (rules->count == VERSION_RULES_MAX)
        return refuse_rule(RULES_ARE_FULL, &counters->rules_full);
    wanted.prefix = keep_bytes(model, wanted.prefix);
    rules->all[rules->count++] = wanted;
    qsort(rules->all, rules->count, sizeof wanted, compare_rules);
    restart_sweep(model, 0);
    counters->rules_created++;
    return (struct kv_result){.status = KV_CREATED};
}

/* ---- the versions of one key ---- */

static struct version *newest_of(const struct model_key *key)
{
    return &key->kept.all[key->kept.count - 1].version;
}

/* Returns whether the version at this position stands for a stored value. A touch shares the value
 * of the put before it. */
static bool has_own_value(const struct model_kept *kept, size_t at)
{
    const struct version *version = &kept->all[at].version;
    if (version_is_deletion(version) || version->is_purged) return false;
    return at == 0 || kept->all[at - 1].version.revision != version->revision;
}

static uint64_t values_count(const struct model_kept *kept)
{
    uint64_t count = 0;
    for (size_t i = 0; i < kept->count; i++) count += has_own_value(kept, i);
    return count;
}

bool model_keeps_value(const struct model_key *key, uint64_t revision)
{
    for (size_t i = 0; i < key->kept.count; i++) {
        if (key->kept.all[i].version.revision == revision && has_own_value(&key->kept, i))
            return true;
    }
    return false;
}

static void store_key(struct model *model, struct model_key *key)
{
    static struct version_index index;
    struct model_kept *kept = &key->kept;
    struct hash128 digest = {};
    index.first_us = kept->first_us;
    index.first_revision = kept->first_revision;
    index.purged_us = kept->purged_us;
    index.purged_by = kept->purged_by;
    index.count = (uint32_t)kept->count;
    for (size_t i = 0; i < kept->count; i++) {
        index.versions[i] = kept->all[i].version;
        if (has_own_value(kept, i)) digest_add(&digest, kept->all[i].value_digest);
    }

    if (kept->count == 0) {
        model->lasting.work_bytes += ITEM_WORK_BYTES;
    } else {
        uint8_t space[ENV_KEY_BYTES_MAX];
        struct bytes env_key =
            versions_key_make((struct versions_key){VERSIONS_INDEX, 0, buf_bytes(key->key)}, space);
        if (model->formats < 10) kept->log_time_us = model->lasting.log_time_us;
        struct buf *row = version_index_encode(&index, env_key, kept->log_time_us);
        digest_add(&digest, write_item(model, env_key, row));
    }
    replace_digest(model, &kept->digest, digest);
}

/* Drops the oldest versions until `count` are left. */
static void trim(struct model *model, struct model_kept *kept, size_t count)
{
    uint64_t values_before = values_count(kept);
    memmove(kept->all, kept->all + kept->count - count, count * sizeof *kept->all);
    kept->count = count;
    if (count > 0 && (kept->fewest == 0 || count < kept->fewest)) kept->fewest = count;
    model->lasting.work_bytes += ITEM_WORK_BYTES * (values_before - values_count(kept));
}

/* Returns the contribution of a value to the digest. A value is its row without the expiry. */
static struct hash128 write_value(struct model *model, struct bytes key, struct model_version row)
{
    uint8_t space[ENV_KEY_BYTES_MAX];
    struct bytes env_key =
        versions_key_make((struct versions_key){VERSIONS_VALUE, row.header.revision, key}, space);
    row.header.expiry = (struct expiry){0, 0};
    return write_item(model, env_key, model_encode_item(env_key, &row));
}

/* Notes that a sweep must forget the key when its deletion is old enough. */
static void expect_forgetting(struct model *model, const struct version_rule *rule,
                              const struct version *deletion)
{
    uint64_t due_us = deletion->time_us + rule->deleted_for_s * SECOND_US;
    if (model->lasting.due_us == 0 || due_us < model->lasting.due_us)
        model->lasting.due_us = due_us;
}

static void count_version(struct version_counters *counters, struct bytes key,
                          const struct version *version)
{
    counters->versions_put += version->change == VERSION_PUT;
    counters->versions_deleted += version->change == VERSION_DELETE;
    counters->versions_expired += version->change == VERSION_EXPIRE;
    counters->versions_touched += version->change == VERSION_TOUCH;
    counters->versions_adopted += version->is_adopted;
    counters->versions_of_parts += version->attempt_us != 0;
    counters->versions_longest_key += key.count == KEY_BYTES_MAX;
    counters->versions_zero_key += memchr(key.data, 0, key.count) != NULL;
}

/* Returns whether the key's last write has left it as its newest version has it. */
static bool is_repeat(const struct model *model, const struct model_key *key)
{
    if (model->formats < 10 || key->kept.count == 0) return false;
    const struct model_version *row = &key->versions[key->versions_count - 1], *old = row - 1;
    return old->exists && row->exists &&
           bytes_equal(buf_bytes(old->value), buf_bytes(row->value)) &&
           strcmp(old->content_type, row->content_type) == 0 &&
           old->header.expiry.lease == row->header.expiry.lease &&
           (old->header.expiry.deadline_us == 0) == (row->header.expiry.deadline_us == 0);
}

/* Makes the key's present state its newest version, if a rule covers the key. */
static void add_version(struct model *model, struct model_key *key, struct version version)
{
    struct bytes name = buf_bytes(key->key);
    const struct version_rule *rule = rule_of(model, name);
    if (rule == NULL) return;

    struct model_version *row = &key->versions[key->versions_count - 1];
    row->is_repeat = version.change == VERSION_PUT && is_repeat(model, key);
    if (row->is_repeat) {
        newest_of(key)->repeat =
            (struct version_repeat){row->header.revision, model->lasting.clock_us, version.author};
        model->lasting.counters.versions_repeated++;
        store_key(model, key);
        return;
    }

    struct hash128 value_digest = {};
    version.revision = row->header.revision;
    version.time_us = model->lasting.clock_us;
    if (row->exists) {
        version.value_bytes = row->value->count;
        version.has_expiry = expiry_is_set(row->header.expiry);
        value_digest = write_value(model, name, *row);
    } else {
        expect_forgetting(model, rule, &version);
    }
    count_version(&model->lasting.counters, name, &version);

    struct model_kept *kept = &key->kept;
    kept->log_time_us = model->lasting.log_time_us;
    if (kept->count == 0) {
        kept->first_us = version.time_us;
        kept->first_revision = version.revision;
        kept->purged_us = 0;
        kept->purged_by = bytes_make(NULL, 0);
    }
    kept->all = model_grow(kept->all, kept->count, &kept->capacity, sizeof *kept->all);
    kept->all[kept->count++] = (struct model_kept_version){version, value_digest};

    /* A write displaces only one version. After a change of the rule, the sweep drops the rest. */
    if (kept->count > rule->count) {
        trim(model, kept, kept->count - 1);
        model->lasting.counters.versions_displaced++;
    }
    store_key(model, key);
}

/* ---- sweeps ---- */

/* Corrects a time that is far in the future, and returns whether it was. A time that is only a
 * little ahead advances the clock. */
static bool correct_time(struct model_lasting *lasting, uint64_t *time_us)
{
    bool is_wrong = *time_us > lasting->stamp_us + TOLERANCE_US;
    if (is_wrong) *time_us = lasting->clock_us;
    lasting->clock_us = TL_MAX(lasting->clock_us, *time_us);
    lasting->counters.times_corrected += is_wrong;
    return is_wrong;
}

static void sweep_index(struct model *model, struct model_key *key)
{
    struct model_lasting *lasting = &model->lasting;
    struct model_kept *kept = &key->kept;
    struct version_rule *rule = rule_of(model, buf_bytes(key->key));
    bool has_changed = false;
    if (rule != NULL && !rule->is_ready) {
        has_changed = correct_time(lasting, &kept->first_us);
        for (size_t i = 0; i < kept->count; i++) {
            has_changed |= correct_time(lasting, &kept->all[i].version.time_us);
            has_changed |= correct_time(lasting, &kept->all[i].version.repeat.time_us);
        }
    }

    size_t count = rule != NULL ? rule->count : 0;
    const struct version *newest = newest_of(key);
    if (rule != NULL && version_is_deletion(newest)) {
        uint64_t period_us = rule->deleted_for_s * SECOND_US;
        bool is_due = lasting->clock_us >= newest->time_us + period_us;
        bool is_young =
            model->formats >= 10 && lasting->log_time_us < kept->log_time_us + period_us;
        lasting->counters.forgettings_delayed += is_due && is_young;
        if (!is_due || is_young) {
            expect_forgetting(model, rule, newest);
        } else {
            count = 0;
            if (rule->is_ready) rule->horizon_us = TL_MAX(rule->horizon_us, newest->time_us);
            rule->horizon_revision = TL_MAX(rule->horizon_revision, newest->revision);
            lasting->counters.keys_forgotten++;
        }
    }
    if (kept->count > count) {
        lasting->counters.versions_trimmed += count > 0;
        trim(model, kept, count);
        has_changed = true;
    }
    if (has_changed) store_key(model, key);
}

/* An item that a sweep or a purge may visit. */
struct item {
    uint64_t revision; /* 0 unless the item is a value */
    size_t position;   /* the position of its key in model->keys */
};

struct items {
    struct item *all;
    size_t count;
    size_t capacity;
};

static void items_add(struct items *items, struct item item)
{
    items->all = model_grow(items->all, items->count, &items->capacity, sizeof item);
    items->all[items->count++] = item;
}

static int compare_items(const void *left, const void *right)
{
    const struct item *a = left, *b = right;
    if (a->revision != b->revision) return a->revision < b->revision ? -1 : 1;
    return (a->position > b->position) - (a->position < b->position);
}

/* Returns the items of one kind from `first` on, whose keys have the prefix, in their order. */
static struct items list_items(const struct model *model, struct versions_key first,
                               struct bytes prefix)
{
    struct items items = {};
    for (size_t i = 0; i < model->keys_count; i++) {
        const struct model_key *key = &model->keys[i];
        bool is_reached = bytes_compare(buf_bytes(key->key), first.key) >= 0;
        bool exists = key->versions_count > 0 && key->versions[key->versions_count - 1].exists;
        if (first.item != VERSIONS_VALUE && is_reached &&
            (first.item == VERSIONS_INDEX ? key->kept.count > 0 : exists) &&
            bytes_have_prefix(buf_bytes(key->key), prefix)) {
            items_add(&items, (struct item){0, i});
        }
        for (size_t v = 0; first.item == VERSIONS_VALUE && v < key->kept.count; v++) {
            uint64_t revision = key->kept.all[v].version.revision;
            if (has_own_value(&key->kept, v) && revision + is_reached > first.revision)
                items_add(&items, (struct item){revision, i});
        }
    }
    if (items.count > 0) qsort(items.all, items.count, sizeof *items.all, compare_items);
    return items;
}

static bool has_work_left(struct model_lasting *lasting)
{
    lasting->counters.visits_at_work_limit += lasting->work_bytes >= WORK_BYTES_MAX;
    return lasting->work_bytes < WORK_BYTES_MAX;
}

static void set_cursor(struct model *model, struct versions_key cursor)
{
    uint8_t space[ENV_KEY_BYTES_MAX];
    struct bytes env_key = versions_key_make(cursor, space);
    if (cursor.item == VERSIONS_VALUE && cursor.key.count == 0) env_key.count = VERSIONS_HEAD_BYTES;
    model->lasting.cursor = cursor;
    model->lasting.rules.cursor = keep_bytes(model, env_key);
}

static void end_pass(struct model *model)
{
    struct model_lasting *lasting = &model->lasting;
    struct version_rules *rules = &lasting->rules;
    uint32_t count = 0;
    for (uint32_t i = 0; i < rules->count; i++) {
        struct version_rule rule = rules->all[i];
        if (!rule.is_ready) {
            rule.is_ready = true;
            rule.horizon_us = lasting->clock_us;
            rule.horizon_revision = model->revision;
        }
        lasting->counters.rules_removed += rule.count == 0;
        if (rule.count > 0) rules->all[count++] = rule;
    }
    rules->count = count;
    rules->cursor = bytes_make(NULL, 0);
    rules->not_before_us = lasting->clock_us + PASS_INTERVAL_US;
    lasting->counters.sweep_passes++;
}

/* A pass visits the indexes. If a rule is not ready, it then visits the values, and the rows of
 * each such rule. `done` is the rule whose rows have just been visited, or NULL. */
static void end_stage(struct model *model, enum versions_item stage,
                      const struct version_rule *done)
{
    const struct version_rules *rules = &model->lasting.rules;
    for (const struct version_rule *rule = done != NULL ? done + 1 : rules->all;
         rule < rules->all + rules->count; rule++) {
        if (rule->is_ready || (stage != VERSIONS_INDEX && rule->count == 0)) continue;
        set_cursor(model, stage == VERSIONS_INDEX ? (struct versions_key){.item = VERSIONS_VALUE}
                                                  : (struct versions_key){.key = rule->prefix});
        return;
    }
    end_pass(model);
}

bool model_sweep_is_due(const struct model *model)
{
    const struct model_lasting *lasting = &model->lasting;
    if (lasting->rules.count == 0) return false;
    return lasting->rules.cursor.count > 0 ||
           (lasting->due_us != 0 && lasting->clock_us >= lasting->due_us &&
            lasting->clock_us >= lasting->rules.not_before_us);
}

static struct kv_result run_sweep(struct model *model, const struct command *command)
{
    struct model_lasting *lasting = &model->lasting;
    if (command->items_max == 0 || !model_sweep_is_due(model))
        return (struct kv_result){.status = KV_NOT_FOUND};
    if (lasting->rules.cursor.count == 0) {
        lasting->cursor = (struct versions_key){.item = VERSIONS_INDEX};
        lasting->due_us = 0;
    }
    lasting->rules.is_clock_set_back = false;

    enum versions_item stage = lasting->cursor.item;
    const struct version_rule *rule =
        stage == VERSIONS_NONE ? rule_of(model, lasting->cursor.key) : NULL;
    struct items items =
        list_items(model, lasting->cursor, rule != NULL ? rule->prefix : bytes_make(NULL, 0));
    size_t i = 0;
    for (; i < TL_MIN(items.count, command->items_max) && has_work_left(lasting); i++) {
        struct model_key *key = &model->keys[items.all[i].position];
        if (stage == VERSIONS_INDEX) sweep_index(model, key);
        if (stage == VERSIONS_NONE && key->kept.count == 0)
            add_version(model, key, (struct version){.change = VERSION_PUT, .is_adopted = true});
    }

    if (i < items.count) {
        struct bytes next = buf_bytes(model->keys[items.all[i].position].key);
        set_cursor(model, (struct versions_key){stage, items.all[i].revision, next});
        lasting->counters.sweep_steps++;
    } else {
        end_stage(model, stage, rule);
    }
    free(items.all);
    store_rules(model);
    return (struct kv_result){.status = KV_REPLACED};
}

/* ---- purges ---- */

/* Purges all values of a key but the present one, and returns their number. */
static uint64_t purge_key(struct model *model, struct model_key *key)
{
    struct model_kept *kept = &key->kept;
    uint64_t count = values_count(kept);
    for (size_t i = 0; i < kept->count; i++) {
        struct version *version = &kept->all[i].version;
        if (!version_is_deletion(version) && version->revision < newest_of(key)->revision)
            version->is_purged = true;
    }
    count -= values_count(kept);
    if (count == 0) return 0;

    kept->purge_index = model->steps_count + 1;
    kept->purged_us = model->lasting.clock_us;
    kept->purged_by = model->lasting.author;
    model->lasting.work_bytes += count * ITEM_WORK_BYTES;
    model->lasting.counters.values_purged += count;
    store_key(model, key);
    return count;
}

/* Notes that the readers of the history get no earlier value of the range any more. */
static void hide_range(struct model *model, const struct command *command)
{
    static const uint8_t env_key[] = {ENV_KEY_VERSIONS, VERSIONS_PURGES};
    struct model_lasting *lasting = &model->lasting;
    const struct model_purge exact = {
        model->steps_count + 1,
        {model->revision, keep_bytes(model, command->key), keep_bytes(model, command->value)}};
    lasting->exact_purges = model_grow(lasting->exact_purges, lasting->exact_purges_count,
                                       &lasting->exact_purges_capacity, sizeof exact);
    lasting->exact_purges[lasting->exact_purges_count++] = exact;

    purges_add(&lasting->purges, exact.purge, exact.index);
    struct buf *row = purges_encode(&lasting->purges, lasting->log_time_us);
    replace_digest(model, &lasting->purges_digest,
                   write_item(model, bytes_make(env_key, sizeof env_key), row));
}

bool model_hides_value(const struct model *model, struct bytes key, uint64_t revision,
                       raft_index index)
{
    const struct model_lasting *lasting = &model->lasting;
    for (size_t i = 0; i < lasting->exact_purges_count; i++) {
        const struct model_purge *exact = &lasting->exact_purges[i];
        if (exact->index > index || !bytes_are_within(key, exact->purge.start, exact->purge.end))
            continue;
        const struct model_version *present = model_find(model, key, exact->index);
        if (present != NULL && present->header.revision > revision) return true;
    }
    return false;
}

bool model_hides_event(const struct model *model, const struct event_filter *filter,
                       const struct model_event *event, raft_index index)
{
    if (filter->has_no_values) return false;
    if (event->row.exists && model_hides_value(model, event->key, event->revision, index))
        return true;
    return filter->has_previous && event->previous.exists &&
           model_hides_value(model, event->key, event->revision - 1, index);
}

static struct kv_result run_purge(struct model *model, const struct command *command)
{
    struct kv_result result = {.status = KV_DELETED};
    struct items items = list_items(model, (struct versions_key){VERSIONS_INDEX, 0, command->key},
                                    bytes_make(NULL, 0));
    for (size_t i = 0; i < items.count && result.results.count == 0; i++) {
        struct model_key *key = &model->keys[items.all[i].position];
        if (!bytes_are_within(buf_bytes(key->key), command->key, command->value)) break;
        if (i < SWEEP_ITEMS_MAX && has_work_left(&model->lasting)) {
            result.deleted_count += purge_key(model, key);
        } else {
            result.results = buf_bytes(key->key);
            model->lasting.counters.purges_continued++;
        }
    }
    free(items.all);
    if (model->formats >= 10 && model->revision > 1) hide_range(model, command);
    return result;
}

struct kv_result model_run_versions(struct model *model, const struct command *command)
{
    if (command->type == COMMAND_RULE) return run_rule(model, command);
    return (command->type == COMMAND_SWEEP ? run_sweep : run_purge)(model, command);
}

/* ---- the deletion of a whole range ---- */

bool model_deletes_whole(struct model *model, const struct command *command)
{
    if (command->extent == DELETION_STEP) return false;
    size_t count = 0, ruled_count = 0, bytes = 0, keys_bytes = 0;
    for (size_t i = 0; i < model->keys_count; i++) {
        struct bytes key = buf_bytes(model->keys[i].key);
        if (!bytes_are_within(key, command->key, command->value)) continue;
        const struct model_version *row = model_find(model, key, model->steps_count);
        if (row == NULL || !row->exists) continue;
        count++;
        ruled_count += rule_of(model, key) != NULL;
        keys_bytes += EVENT_HEAD_BYTES + key.count;
        bytes += EVENT_HEAD_BYTES + key.count + ROW_HEADER_BYTES + strlen(row->content_type) +
                 row->value->count;
    }

    struct version_counters *counters = &model->lasting.counters;
    bool fits = command->extent == DELETION_LARGE ? count <= 100000 && keys_bytes <= 32u << 20
                                                  : count <= 30000 && bytes <= 13u << 20;
    if (!fits || ruled_count > 1024) {
        counters->wholes_refused += command->extent != DELETION_WHOLE_OR_STEP;
        counters->wholes_in_steps += command->extent == DELETION_WHOLE_OR_STEP;
        return false;
    }
    counters->wholes_above_a_step += count > KV_DELETION_KEYS_MAX;
    counters->wholes_at_keys_limit += count == 30000;
    counters->wholes_at_rules_limit += ruled_count == 1024 && count > ruled_count;
    counters->wholes_at_bytes_limit += bytes == 13u << 20;
    counters->larges_at_keys_limit += count == 100000;
    counters->larges_at_bytes_limit += keys_bytes == 32u << 20;
    counters->larges_with_values += bytes > 13u << 20 && keys_bytes < 1u << 20;
    return true;
}

/* ---- every command ---- */

static void advance_clock(struct model *model, uint64_t stamp_us)
{
    struct model_lasting *lasting = &model->lasting;
    struct version_rules *rules = &lasting->rules;
    uint64_t old_us = lasting->clock_us;
    lasting->stamp_us = stamp_us;
    if (stamp_us + TOLERANCE_US >= old_us) {
        lasting->clock_us = TL_MAX(old_us, stamp_us);
        lasting->counters.clocks_held += stamp_us < old_us && rules->count > 0;
        return;
    }

    /* No state is known until the clock has reached the highest time that is in doubt. */
    lasting->clock_us = stamp_us;
    lasting->set_back_index = model->steps_count + 1;
    if (rules->count == 0) return;
    lasting->counters.clocks_set_back++;
    for (uint32_t i = 0; i < rules->count; i++) withdraw_horizon(&rules->all[i]);
    restart_sweep(model, rules->is_clock_set_back ? TL_MAX(old_us, rules->not_before_us) : old_us);
}

void model_versions_begin(struct model *model, const struct command *command,
                          struct model_step *step)
{
    struct model_lasting *lasting = &model->lasting;
    lasting->log_time_us = step->time_us;
    lasting->work_bytes = 0;
    lasting->events_first = model->events_count;
    advance_clock(model, command->clock_us != 0 ? command->clock_us : lasting->clock_us);

    /* The author of a participant's writes is that of its PREPARE. */
    struct command authored = *command;
    if (command->type == COMMAND_DECIDE || command->type == COMMAND_FINISH) {
        struct attempt_id id = attempt_step_of(command).id;
        step->attempt_us = id.start_us;
        for (size_t i = 0; i < model->intents_count && command->type == COMMAND_FINISH; i++) {
            if (attempt_id_compare(model->intents[i].id, id) != 0) continue;
            TL_ASSERT(command_decode(entry_payload(model->intents[i].prepare), &authored) == TL_OK);
        }
    }
    if (lasting->rules.count > 0) lasting->author = keep_bytes(model, authored.author);
}

void model_versions_end(struct model *model, const struct command *command,
                        const struct model_step *step)
{
    if (model->lasting.rules.count == 0) return;
    struct version version = {.author = model->lasting.author, .attempt_us = step->attempt_us};
    for (size_t i = model->lasting.events_first; i < model->events_count; i++) {
        const struct model_event *event = &model->events[i];
        version.change = event->row.exists   ? VERSION_PUT
                         : event->is_expired ? VERSION_EXPIRE
                                             : VERSION_DELETE;
        version.author = event->author != NULL ? bytes_of(event->author) : model->lasting.author;
        add_version(model, model_key_of(model, event->key), version);
    }

    /* A touch has no event. It is a version only if the key was permanent. */
    if (command->type != COMMAND_TOUCH) return;
    const struct model_version *old = model_find(model, command->key, model->steps_count);
    const struct model_version *row = model_find(model, command->key, model->steps_count + 1);
    if (row == old || expiry_is_set(old->header.expiry)) return;
    version.change = VERSION_TOUCH;
    add_version(model, model_key_of(model, command->key), version);
}
