/* kv_versions.c - lasting versions: the rules, the group's clock, and the index of each key.
 *
 * Every change of a key that a rule covers appends a version to the key's index, copies the new
 * row, and drops the oldest version if there are too many. A write that changes nothing is only
 * noted in the newest version. kv_sweep.c does the work that no write causes.
 *
 * The time of a version is the group's clock, which follows the leaders' wall clocks and does not
 * fall. Log time would not do, because it may be days behind after an idle period.
 *
 * Invariants:
 *   V1  versions_digest is the sum of all items of the kind ENV_KEY_VERSIONS
 *   V2  under a ready rule, each row is the newest version of its key, and the newest version of
 *       any other key is a deletion
 *   V3  under a ready rule, a value exists only if its index has it; a salvage may have lost it
 *   V4  under a ready rule, no version is later than the group's clock
 */

#include "kv_internal.h"

/* ---- items ---- */

enum tl_err kv_item_read(struct kv_apply *apply, struct versions_key key, struct kv_row *out_old)
{
    uint8_t space[ENV_KEY_BYTES_MAX];
    return kv_row_read_at(apply, versions_key_make(key, space), out_old);
}

/* Returns the memory for an item's new row. `old` is its present row, or empty. */
static uint8_t *begin_item(struct kv_apply *apply, struct bytes env_key, struct bytes old,
                           size_t bytes)
{
    if (old.count > 0) digest_remove(&apply->group.versions_digest, row_element(env_key, old));
    apply->cost_bytes += bytes;
    apply->written_bytes += bytes;
    apply->versions_work_bytes += KV_ITEM_WORK_BYTES + bytes;
    return kv_table_put(apply->table, apply->index, env_key, bytes, old.count);
}

static void write_item(struct kv_apply *apply, struct bytes env_key, struct bytes old,
                       struct bytes row)
{
    memcpy(begin_item(apply, env_key, old, row.count), row.data, row.count);
    digest_add(&apply->group.versions_digest, row_element(env_key, row)); /* V1 */
}

void kv_item_delete(struct kv_apply *apply, struct versions_key key, struct bytes old)
{
    uint8_t space[ENV_KEY_BYTES_MAX];
    struct bytes env_key = versions_key_make(key, space);
    digest_remove(&apply->group.versions_digest, row_element(env_key, old)); /* V1 */
    apply->versions_work_bytes += KV_ITEM_WORK_BYTES;
    kv_table_delete(apply->table, apply->index, env_key);
}

/* ---- rules ---- */

static const struct versions_key rules_key = {.item = VERSIONS_RULES};

/* Makes `row`, which is valid or NULL, the group's rules in memory, and takes its ownership. */
static void set_rules(struct kv_versions *versions, struct buf *row)
{
    buf_release(versions->row);
    versions->row = row;
    versions->rules = (struct version_rules){};
    if (row == NULL) return;
    struct row_header header;
    bool is_valid = row_decode(buf_bytes(row), true, &header) == TL_OK &&
                    version_rules_decode(row_value(buf_bytes(row), &header), &versions->rules);
    TL_ASSERT(is_valid);
}

enum tl_err kv_rules_load(struct kv_state *state, struct kv_table *table)
{
    uint8_t space[ENV_KEY_BYTES_MAX];
    struct bytes env_key = versions_key_make(rules_key, space);
    struct bytes row;
    enum tl_err err = kv_table_get(table, env_key, &row);
    if (err != TL_OK && err != TL_ERR_NOT_FOUND) return err;
    if (err == TL_OK && !versions_item_is_valid(env_key, row)) {
        state->fault_reason = "the rules of versions failed their check";
        return TL_ERR_CORRUPT;
    }

    set_rules(&state->versions, err == TL_OK ? buf_copy(row) : NULL);
    state->versions.is_loaded = true;
    return TL_OK;
}

void kv_rules_store(struct kv_apply *apply)
{
    struct kv_versions *versions = apply->versions;
    struct bytes old = versions->row != NULL ? buf_bytes(versions->row) : bytes_make(NULL, 0);
    struct buf *row = NULL;
    if (versions->rules.count > 0) {
        uint8_t space[ENV_KEY_BYTES_MAX];
        row = version_rules_encode(&versions->rules, apply->time_us);
        write_item(apply, versions_key_make(rules_key, space), old, buf_bytes(row));
    } else {
        kv_item_delete(apply, rules_key, old);
    }
    set_rules(versions, row);
}

struct version_rule *kv_rule_of(const struct kv_apply *apply, struct bytes key)
{
    struct version_rules *rules = &apply->versions->rules;
    uint32_t at = version_rules_find(rules, key);
    return at < rules->count && rules->all[at].count > 0 ? &rules->all[at] : NULL;
}

static void clear_horizon(struct version_rule *rule)
{
    rule->is_ready = false;
    rule->horizon_us = 0;
    rule->horizon_revision = 0;
}

/* Stores the rules, and lets a new pass of the sweep begin at not_before_us. */
static void restart_sweep(struct kv_apply *apply, uint64_t not_before_us)
{
    struct version_rules *rules = &apply->versions->rules;
    rules->cursor = bytes_make(NULL, 0);
    rules->not_before_us = not_before_us;
    rules->is_clock_set_back = not_before_us != 0;
    apply->group.sweep_due_us = SWEEP_DUE_NOW;
    kv_rules_store(apply);
}

/* Returns why the rule cannot be set, or RULE_FITS. `known` is a rule that overlaps it, or NULL. */
static enum rule_conflict find_conflict(const struct version_rules *rules,
                                        const struct version_rule *known,
                                        const struct version_rule *rule)
{
    if (known == NULL)
        return rule->count > 0 && rules->count == VERSION_RULES_MAX ? RULES_ARE_FULL : RULE_FITS;
    if (known->count == 0 && rule->count > 0) return RULE_IS_BEING_REMOVED;
    return bytes_equal(known->prefix, rule->prefix) ? RULE_FITS : RULE_OVERLAPS;
}

void kv_rule_set(struct kv_apply *apply, const struct command *command, struct kv_result *result)
{
    struct version_rules *rules = &apply->versions->rules;
    struct version_rule rule;
    bool is_valid = rule_of_command(command, &rule);
    TL_ASSERT(is_valid); /* command_decode() has checked the rule */
    uint32_t at = version_rules_find_overlap(rules, rule.prefix);
    struct version_rule *known = at < rules->count ? &rules->all[at] : NULL;

    result->rule_conflict = find_conflict(rules, known, &rule);
    if (result->rule_conflict != RULE_FITS) {
        result->status = KV_CONDITION_FAILED;
    } else if (known != NULL) {
        result->status = KV_REPLACED;
        known->count = rule.count;
        known->deleted_for_s = rule.deleted_for_s;
        if (rule.count == 0) clear_horizon(known);
        restart_sweep(apply, 0);
    } else if (rule.count > 0) {
        result->status = KV_CREATED;
        version_rules_insert(rules, &rule);
        restart_sweep(apply, 0);
    } else {
        result->status = KV_NOT_FOUND;
    }
}

/* ---- the clock ---- */

/* If a stamp is far behind the clock, one of the two is wrong, and nothing shows which. The clock
 * follows the stamp, so that one wrong time does not falsify all later ones. No past state is
 * served until the clock has reached its old time again, or a COMMAND_RULE has vouched for it. */
void kv_clock_advance(struct kv_apply *apply, uint64_t stamp_us)
{
    uint64_t old_us = apply->group.clock_us;
    if (stamp_us == 0) stamp_us = old_us; /* the command has no format */
    apply->stamp_us = stamp_us;
    if (stamp_us + KV_CLOCK_TOLERANCE_US >= old_us) {
        apply->group.clock_us = TL_MAX(old_us, stamp_us);
        return;
    }

    struct version_rules *rules = &apply->versions->rules;
    apply->group.clock_us = stamp_us;
    if (rules->count == 0) return;
    for (uint32_t i = 0; i < rules->count; i++) clear_horizon(&rules->all[i]); /* V4 */
    restart_sweep(apply, TL_MAX(old_us, rules->is_clock_set_back ? rules->not_before_us : 0));
}

/* ---- the index of a key ---- */

enum tl_err kv_index_read(struct kv_apply *apply, struct bytes key, struct kv_index *out_index)
{
    struct kv_row old;
    struct version_index *index = &out_index->index;
    enum tl_err err =
        kv_item_read(apply, (struct versions_key){.item = VERSIONS_INDEX, .key = key}, &old);
    if (err != TL_OK) return err;
    out_index->key = key;
    out_index->row = old.exists ? old.row : bytes_make(NULL, 0);
    out_index->time_us = old.header.time_us;
    if (!old.exists) {
        memset(index, 0, offsetof(struct version_index, versions));
        return TL_OK;
    }

    struct bytes value;
    err = kv_row_value(apply, &old, &value);
    if (err != TL_OK || version_index_decode(value, index)) return err;
    return kv_apply_corrupt(apply, "an index of versions failed its check");
}

void kv_index_write(struct kv_apply *apply, const struct kv_index *index)
{
    const struct versions_key key = {.item = VERSIONS_INDEX, .key = index->key};
    if (index->index.count == 0) {
        kv_item_delete(apply, key, index->row);
        return;
    }
    uint8_t space[ENV_KEY_BYTES_MAX];
    struct bytes env_key = versions_key_make(key, space);
    uint64_t time_us = apply->group.formats >= FORMATS_LOG_AGES ? index->time_us : apply->time_us;
    struct buf *row = version_index_encode(&index->index, env_key, time_us);
    write_item(apply, env_key, index->row, buf_bytes(row));
    buf_release(row);
}

enum tl_err kv_index_release(struct kv_apply *apply, const struct kv_index *index,
                             uint64_t revision)
{
    if (version_index_has_value(&index->index, revision)) return TL_OK;
    const struct versions_key key = {VERSIONS_VALUE, revision, index->key};
    struct kv_row old;
    enum tl_err err = kv_item_read(apply, key, &old);
    if (err == TL_OK && old.exists) kv_item_delete(apply, key, old.row); /* V3 */
    return err;
}

enum tl_err kv_index_drop_oldest(struct kv_apply *apply, struct kv_index *index)
{
    struct version *versions = index->index.versions;
    TL_ASSERT(index->index.count > 0);
    const struct version oldest = versions[0];
    memmove(versions, versions + 1, --index->index.count * sizeof *versions);
    if (version_is_deletion(&oldest) || oldest.is_purged) return TL_OK;
    return kv_index_release(apply, index, oldest.revision);
}

/* Stores a row as the value of a version. The copy has no expiry, because nothing would end it. */
static enum tl_err copy_row(struct kv_apply *apply, struct versions_key key,
                            const struct kv_row *row, bool may_exist)
{
    struct kv_row old = {};
    enum tl_err err = may_exist ? kv_item_read(apply, key, &old) : TL_OK;
    if (err != TL_OK) return err;

    uint8_t space[ENV_KEY_BYTES_MAX];
    struct bytes env_key = versions_key_make(key, space);
    struct row_header header = row->header;
    header.expiry = (struct expiry){0, 0};
    header.key_checksum = env_key_checksum(env_key);
    uint8_t *copy =
        begin_item(apply, env_key, old.exists ? old.row : bytes_make(NULL, 0), row->row.count);
    memcpy(copy, row->row.data, row->row.count);
    row_encode_head(&header, row_content_type(row->row, &row->header), copy);
    digest_add(&apply->group.versions_digest,
               row_element(env_key, bytes_make(copy, row->row.count))); /* V1 */
    return TL_OK;
}

void kv_sweep_expect(struct kv_apply *apply, const struct version_rule *rule,
                     const struct version *deletion)
{
    uint64_t due_us = version_forgotten_us(rule, deletion);
    uint64_t *first_us = &apply->group.sweep_due_us;
    if (*first_us == 0 || due_us < *first_us) *first_us = due_us;
}

enum tl_err kv_index_append(struct kv_apply *apply, const struct version_rule *rule,
                            struct kv_index *index, struct version version,
                            const struct kv_row *row)
{
    struct version_index *list = &index->index;
    TL_ASSERT((row == NULL) == version_is_deletion(&version));
    uint64_t last_revision =
        list->count > 0 ? version_last_revision(&list->versions[list->count - 1]) : 0;
    index->time_us = apply->time_us;
    version.revision = TL_MAX(version.revision, last_revision);
    version.time_us = apply->group.clock_us;
    if (list->count == 0) {
        list->first_us = version.time_us;
        list->first_revision = version.revision;
    }

    enum tl_err err = TL_OK;
    if (row == NULL) {
        kv_sweep_expect(apply, rule, &version);
    } else {
        const struct versions_key key = {VERSIONS_VALUE, version.revision, index->key};
        version.value_bytes = row->header.value_bytes;
        version.has_expiry = expiry_is_set(row->header.expiry);
        err = copy_row(apply, key, row,
                       !rule->is_ready || version.revision == last_revision); /* V3 */
    }

    list->versions[list->count++] = version;
    if (err == TL_OK && list->count > rule->count) err = kv_index_drop_oldest(apply, index);
    if (err == TL_OK) kv_index_write(apply, index);
    return err;
}

/* Returns whether two rows are known from their headers to differ in more than their revisions. A
 * new deadline is a renewal, and no difference. */
static bool headers_differ(const struct row_header *old, const struct row_header *new)
{
    return old->value_checksum != new->value_checksum || old->expiry.lease != new->expiry.lease ||
           expiry_is_set(old->expiry) != expiry_is_set(new->expiry);
}

/* Finds whether a put has only repeated the newest version. It compares with the kept value and not
 * with the old row, so that a put replaces a value that a salvage has lost. */
static enum tl_err is_repeat(struct kv_apply *apply, const struct kv_index *index,
                             const struct kv_row *old, const struct kv_row *row,
                             bool *out_is_repeat)
{
    *out_is_repeat = false;
    if (index->index.count == 0 || !old->exists || headers_differ(&old->header, &row->header))
        return TL_OK;
    const struct version *newest = &index->index.versions[index->index.count - 1];
    if (version_is_deletion(newest) || version_last_revision(newest) != old->header.revision ||
        newest->has_expiry != expiry_is_set(row->header.expiry)) {
        return TL_OK;
    }

    struct kv_row copy;
    struct bytes value;
    enum tl_err err = kv_item_read(
        apply, (struct versions_key){VERSIONS_VALUE, newest->revision, index->key}, &copy);
    if (err != TL_OK || !copy.exists) return err;
    err = kv_row_value(apply, &copy, &value);
    *out_is_repeat = err == TL_OK && bytes_equal(value, row_value(row->row, &row->header)) &&
                     bytes_equal(row_content_type(copy.row, &copy.header),
                                 row_content_type(row->row, &row->header));
    return err;
}

enum tl_err kv_versions_record(struct kv_apply *apply, struct bytes key, enum version_change change,
                               const struct kv_row *old, const struct kv_row *row)
{
    const struct version_rule *rule = kv_rule_of(apply, key);
    if (rule == NULL) return TL_OK;
    struct kv_index index;
    bool repeats = false;
    enum tl_err err = kv_index_read(apply, key, &index);
    if (err == TL_OK && change == VERSION_PUT && apply->group.formats >= FORMATS_REPEATS)
        err = is_repeat(apply, &index, old, row, &repeats);
    if (err != TL_OK) return err;

    if (repeats) {
        index.index.versions[index.index.count - 1].repeat =
            (struct version_repeat){row->header.revision, apply->group.clock_us, apply->author};
        kv_index_write(apply, &index); /* V2 */
        return TL_OK;
    }

    const struct version version = {
        .revision = row != NULL ? row->header.revision : apply->revision,
        .attempt_us = apply->attempt_us,
        .change = change,
        .author = apply->author,
    };
    return kv_index_append(apply, rule, &index, version, row); /* V2 */
}

/* ---- purges ---- */

enum tl_err kv_purges_add(struct kv_apply *apply, const struct command *command)
{
    /* Such a group has replaced no value, and must stay empty for a restore. */
    if (apply->group.revision <= 1) return TL_OK;

    uint8_t space[ENV_KEY_BYTES_MAX];
    struct bytes env_key = versions_key_make((struct versions_key){.item = VERSIONS_PURGES}, space);
    struct kv_row old;
    struct bytes value;
    struct purges purges = {};
    enum tl_err err = kv_row_read_at(apply, env_key, &old);
    if (err == TL_OK && old.exists) err = kv_row_value(apply, &old, &value);
    if (err != TL_OK) return err;
    if (old.exists && !purges_decode(value, &purges))
        return kv_apply_corrupt(apply, "the list of purges failed its check");

    const struct purge purge = {apply->group.revision, command->key, command->value};
    purges_add(&purges, purge, apply->index);
    struct buf *row = purges_encode(&purges, apply->time_us);
    write_item(apply, env_key, old.exists ? old.row : bytes_make(NULL, 0), buf_bytes(row));
    if (apply->history != NULL) history_set_purges(apply->history, buf_bytes(row));
    buf_release(row);
    return TL_OK;
}

/* ---- the items of a backup ---- */

/* Advances the clock to the times of a loaded index, which may come from machines whose clocks were
 * ahead. Clients may write before the sweep has reached the index, and must not get earlier times.
 * The sweep corrects the times that are far ahead. */
static void follow_index(struct kv_apply *apply, struct bytes row)
{
    struct row_header header;
    struct version_index index;
    bool is_valid = row_decode(row, true, &header) == TL_OK &&
                    version_index_decode(row_value(row, &header), &index);
    TL_ASSERT(is_valid); /* command_decode() has checked the item */
    for (uint32_t i = 0; i < index.count; i++) {
        uint64_t time_us = TL_MAX(index.versions[i].time_us, index.versions[i].repeat.time_us);
        if (time_us <= apply->stamp_us + KV_CLOCK_TOLERANCE_US)
            apply->group.clock_us = TL_MAX(apply->group.clock_us, time_us);
    }
}

enum tl_err kv_versions_load(struct kv_apply *apply, struct bytes env_key, struct bytes row)
{
    struct kv_row old;
    enum tl_err err = kv_row_read_at(apply, env_key, &old);
    if (err != TL_OK) return err;
    write_item(apply, env_key, old.exists ? old.row : bytes_make(NULL, 0), row);
    if (env_key.data[1] == VERSIONS_RULES) set_rules(apply->versions, buf_copy(row));
    if (env_key.data[1] == VERSIONS_INDEX) follow_index(apply, row);
    return TL_OK;
}
