/* past_check.c - see past_check.h. */

#include "past_check.h"

#include <stdlib.h>

void past_check_add(struct past_check *check, struct bytes key, struct bytes index_value)
{
    static const enum trilith_change changes[] = {[VERSION_PUT] = TRILITH_CHANGE_PUT,
                                                  [VERSION_DELETE] = TRILITH_CHANGE_DELETE,
                                                  [VERSION_EXPIRE] = TRILITH_CHANGE_EXPIRE,
                                                  [VERSION_TOUCH] = TRILITH_CHANGE_TOUCH};
    struct version_index stored;
    struct trilith_version versions[VERSIONS_COUNT_MAX];
    TL_ASSERT(version_index_decode(index_value, &stored));
    for (uint32_t i = 0; i < stored.count; i++) {
        const struct version *version = &stored.versions[stored.count - 1 - i];
        versions[i] = (struct trilith_version){.revision = version->revision,
                                               .time_us = version->time_us,
                                               .change = changes[version->change],
                                               .attempt_us = version->attempt_us,
                                               .has_expiry = version->has_expiry,
                                               .is_purged = version->is_purged,
                                               .is_adopted = version->is_adopted};
    }
    const struct trilith_version_index index = {.versions = versions,
                                                .versions_count = stored.count,
                                                .first_us = stored.first_us,
                                                .first_revision = stored.first_revision};

    check->keys =
        model_grow(check->keys, check->keys_count, &check->keys_capacity, sizeof *check->keys);
    check->keys[check->keys_count++] =
        (struct past_key_choice){buf_copy(key), past_select_key(&check->select, &index)};
}

void past_check_deinit(struct past_check *check)
{
    for (size_t i = 0; i < check->keys_count; i++) buf_release(check->keys[i].key);
    free(check->keys);
    past_select_clear(&check->select);
    *check = (struct past_check){};
}

/* Returns the entry after which the group was in the state of the point. */
static raft_index index_of_point(const struct model *model, struct past_point point)
{
    raft_index index = model->steps_count;
    if (point.revision != 0) {
        while (index > 1 && model_step(model, index - 1)->revision >= point.revision) index--;
    } else {
        while (index > 0 && model_step(model, index)->clock_us > point.time_us) index--;
    }
    return index;
}

/* ---- keys ---- */

/* Returns how often the key has changed after an entry. The renewal of a TTL is no change, and
 * neither is a repeated write. */
static size_t count_changes(const struct model_key *key, raft_index after)
{
    size_t count = 0;
    for (size_t i = 1; i < key->versions_count; i++) {
        const struct row_header *old = &key->versions[i - 1].header;
        bool is_renewal =
            key->versions[i].header.revision == old->revision && expiry_is_set(old->expiry);
        count += key->versions[i].index > after && !is_renewal && !key->versions[i].is_repeat;
    }
    return count;
}

static bool was_ever_expiring(const struct model_key *key, uint64_t revision)
{
    for (size_t i = 0; i < key->versions_count; i++) {
        const struct row_header *header = &key->versions[i].header;
        if (header->revision == revision && expiry_is_set(header->expiry)) return true;
    }
    return false;
}

/* Returns the revision of the lasting version that stands for a state of the key. */
static uint64_t revision_of_version(const struct model_version *row)
{
    while (row->is_repeat) row--;
    return row->header.revision;
}

static const char *check_key(const struct past_check *check, const struct model *model,
                             const struct model_key *key, raft_index at, struct past_choice choice)
{
    struct version_counters *counters = check->counters;
    const struct model_version *row = model_find(model, buf_bytes(key->key), at);
    bool exists = row != NULL && row->exists;
    if (choice.verdict == PAST_ABSENT || choice.verdict == PAST_CREATED_LATER) {
        counters->past_absent++;
        return exists ? "a past state lacks a key" : NULL;
    }
    if (choice.verdict == PAST_UNDATED) return "a past state after the horizon is undated";
    if (choice.verdict == PAST_DISPLACED) {
        counters->past_displaced++;
        bool has_reason =
            row != NULL && key->kept.fewest > 0 && count_changes(key, at) >= key->kept.fewest;
        return has_reason ? NULL : "a version is displaced although its rule keeps it";
    }

    if (!exists) return "a past state has a key that did not exist";
    if (choice.revision != row->header.revision && choice.revision != revision_of_version(row) &&
        choice.verdict != PAST_EXPIRING) {
        return "a past state has the wrong version";
    }
    bool is_expiring = expiry_is_set(row->header.expiry);
    if (choice.verdict == PAST_EXPIRING) {
        counters->past_expiring++;
        /* A touch has no revision of its own. */
        if (check->select.point.revision != 0)
            is_expiring |= was_ever_expiring(key, choice.revision);
        return is_expiring ? NULL : "a permanent key is refused as expiring";
    }
    if (is_expiring) return "a past state has a key with an expiry";
    counters->past_present += choice.verdict == PAST_PRESENT;
    counters->past_purged += choice.verdict == PAST_PURGED;
    bool may_be_purged = model_find(model, buf_bytes(key->key), key->kept.purge_index) > row;
    return choice.verdict == PAST_PURGED && !may_be_purged ? "a value is purged without a purge"
                                                           : NULL;
}

const char *past_check_value(const struct past_check *check, const struct past_key_choice *key,
                             const struct bytes *value)
{
    struct bytes name = buf_bytes(key->key);
    const struct model *model =
        &check->models[check->models_count > 1 ? tablet_of_key(name) - 1 : 0];
    const struct model_key *known = model_key_of(model, name);
    if (value == NULL)
        return model_keeps_value(known, key->choice.revision) ? "a kept value is missing" : NULL;

    const struct model_version *row = known->versions;
    while (row->header.revision != key->choice.revision) row++;
    check->counters->past_values++;
    return bytes_equal(*value, buf_bytes(row->value)) ? NULL : "a version has the wrong value";
}

/* ---- transactions across tablets ---- */

/* A write of such a transaction to a key with the prefix. */
struct part {
    uint64_t attempt_us;
    bool is_late;     /* true if the write is after the point */
    bool is_misdated; /* true if a wrong clock may have given it a time before attempt_us */
};

struct parts {
    struct part *all;
    size_t count;
    size_t capacity;
};

static void parts_add(struct parts *parts, const struct model *model, const struct model_key *key,
                      raft_index at)
{
    for (size_t i = 0; i < key->versions_count; i++) {
        raft_index index = key->versions[i].index;
        const struct model_step *step = model_step(model, index);
        if (step->attempt_us == 0 || key->versions[i].is_repeat) continue;
        parts->all = model_grow(parts->all, parts->count, &parts->capacity, sizeof *parts->all);
        parts->all[parts->count++] = (struct part){step->attempt_us, index > at,
                                                   step->clock_us < step->attempt_us ||
                                                       index < model->lasting.set_back_index};
    }
}

/* Checks the decision about transactions. `is_complete` is false if a key is displaced. */
static const char *check_parts(struct past_check *check, const struct parts *parts,
                               uint64_t horizon_us, bool is_complete)
{
    bool is_torn = false, may_be_torn = false;
    for (size_t late = 0; late < parts->count; late++) {
        if (!parts->all[late].is_late) continue;
        may_be_torn |= parts->all[late].attempt_us <= check->select.point.time_us;
        for (size_t i = 0; i < parts->count; i++) {
            const struct part *early = &parts->all[i];
            if (early->is_late || early->attempt_us != parts->all[late].attempt_us) continue;
            may_be_torn = true;
            is_torn |= !early->is_misdated;
        }
    }

    bool is_refused = past_select_find_torn(&check->select, horizon_us) != 0;
    if (is_refused && !may_be_torn) return "a state is refused, but no transaction had begun";
    if (!is_refused && is_torn && is_complete) return "a past state has a part of a transaction";
    check->counters->past_torn += is_refused && is_torn;
    check->counters->past_with_parts +=
        !is_refused && is_complete && past_select_has_transactions(&check->select);
    return NULL;
}

/* ---- the whole state ---- */

static int compare_choices(const void *left, const void *right)
{
    const struct past_key_choice *a = left, *b = right;
    return bytes_compare(buf_bytes(a->key), buf_bytes(b->key));
}

static struct past_choice choice_of(const struct past_check *check, struct buf *key)
{
    const struct past_key_choice wanted = {.key = key}, *found = NULL;
    if (check->keys_count > 0)
        found = bsearch(&wanted, check->keys, check->keys_count, sizeof wanted, compare_choices);
    return found != NULL ? found->choice : (struct past_choice){.verdict = PAST_ABSENT};
}

const char *past_check_finish(struct past_check *check, uint64_t horizon_us)
{
    const struct past_point point = check->select.point;
    check->counters->past_by_revision += point.revision != 0;
    check->counters->past_by_time += point.revision == 0;
    if (check->keys_count > 0)
        qsort(check->keys, check->keys_count, sizeof *check->keys, compare_choices);

    const char *problem = NULL;
    struct parts parts = {};
    bool is_complete = true;
    for (uint32_t m = 0; m < check->models_count; m++) {
        const struct model *model = &check->models[m];
        raft_index at = index_of_point(model, point);
        for (size_t i = 0; i < model->keys_count && problem == NULL; i++) {
            const struct model_key *key = &model->keys[i];
            if (!bytes_have_prefix(buf_bytes(key->key), check->prefix)) continue;
            struct past_choice choice = choice_of(check, key->key);
            problem = check_key(check, model, key, at, choice);
            if (check->models_count > 1) parts_add(&parts, model, key, at);
            is_complete &=
                choice.verdict != PAST_DISPLACED && (choice.verdict != PAST_CREATED_LATER ||
                                                     !past_select_has_transactions(&check->select));
        }
    }
    if (problem == NULL && check->models_count > 1)
        problem = check_parts(check, &parts, horizon_us, is_complete);
    free(parts.all);
    return problem;
}
