/* rollout.c - see rollout.h. */

#include "trilith/diagnosis/rollout.h"

#include "trilith/base/alloc.h"
#include "trilith/base/utf8.h"
#include "trilith/diagnosis/document.h"
#include "trilith/diagnosis/release_records.h"

/* No mirror writes a larger report, and parsing one would hold up a node. */
constexpr size_t REPORT_BYTES_MAX = 16'384;

const char *const host_state_names[] = {[HOST_APPLIED] = "applied",
                                        [HOST_REJECTED] = "rejected",
                                        [HOST_WAITING] = "waiting",
                                        [HOST_BEHIND] = "behind",
                                        [HOST_SILENT] = "silent"};

const char *const rollout_state_names[] = {[ROLLOUT_PENDING] = "pending",
                                           [ROLLOUT_DELIVERED] = "delivered",
                                           [ROLLOUT_REJECTED] = "rejected",
                                           [ROLLOUT_NO_HOSTS] = "no_hosts"};

const char *host_name(const struct host *host)
{
    return host->name != NULL ? host->name : host->id;
}

json_t *host_json(const struct host *host)
{
    return json_pack("{s:s, s:s?, s:s, s:i, s:s, s:s?}", "host", host_name(host), "directory",
                     host->directory, "prefix",
                     utf8_is_valid(bytes_of(host->prefix)) ? host->prefix
                                                           : utf8_masked_of(host->prefix).text,
                     "wave", (int)host->wave, "state", host_state_names[host->state], "reason",
                     (const char *)host->reason.data);
}

json_t *host_json_with_release(const struct host *host)
{
    json_t *row = host_json(host);
    int rc = json_object_set_new(
        row, "release", host->release != 0 ? json_integer((json_int_t)host->release) : json_null());
    TL_ASSERT(rc == 0);
    return row;
}

void rollout_clear(struct rollout *rollout)
{
    for (uint32_t i = 0; i < rollout->count; i++) {
        struct host *host = &rollout->all[i];
        free(host->prefix);
        free(host->id);
        free(host->keys);
        free(host->name);
        free(host->directory);
        free(host->position);
        free(host->rejection);
        free(host->trouble);
        strbuf_clear(&host->reason);
    }
    free(rollout->all);
    strbuf_clear(&rollout->hold);
    json_decref(rollout->indexes);
    *rollout = (struct rollout){};
}

/* ---- adding keys ---- */

static char *copy_string(struct bytes bytes)
{
    return memcpy(xcalloc(bytes.count + 1, 1), bytes.data, bytes.count);
}

/* Returns the host with this prefix and id, which it adds if necessary. */
static struct host *find_host(struct rollout *rollout, struct bytes prefix, struct bytes id)
{
    [[gnu::cleanup(strbuf_clear)]] struct strbuf name = {};
    strbuf_add(&name, prefix);
    strbuf_add(&name, bytes_of(HOSTS_TAG));
    strbuf_add(&name, id);
    if (rollout->indexes == NULL) rollout->indexes = json_object();
    const json_t *index = json_object_getn(rollout->indexes, (const char *)name.data, name.count);
    if (index != NULL) return &rollout->all[json_integer_value(index)];

    int rc = json_object_setn_new_nocheck(rollout->indexes, (const char *)name.data, name.count,
                                          json_integer(rollout->count));
    TL_ASSERT(rc == 0);
    rollout->all = array_grow(rollout->all, rollout->count, sizeof *rollout->all);
    struct host *host = &rollout->all[rollout->count++];
    *host = (struct host){.prefix = copy_string(prefix), .id = copy_string(id)};
    utf8_mask_unprintable(host->id);
    return host;
}

/* Returns a copy of a text of the report, or NULL if the text is missing or empty. */
static char *copy_text(const json_t *report, const char *member)
{
    const char *text = json_string_value(json_object_get(report, member));
    return text != NULL && text[0] != '\0' ? xstrdup(text) : NULL;
}

static void add_report(struct host *host, struct bytes value)
{
    if (value.count > REPORT_BYTES_MAX) return;
    json_t *report = json_loadb((const char *)value.data, value.count, 0, NULL);
    host->name = copy_text(report, "host");
    host->directory = copy_text(report, "directory");
    host->position = copy_text(report, "position");
    host->rejection = copy_text(report, "rejection");
    host->trouble = copy_text(report, "trouble");
    if (host->wave == 0) host->wave = (uint32_t)document_integer(report, "wave");
    json_decref(report);
}

void rollout_add_key(struct rollout *rollout, struct bytes prefix, struct bytes name,
                     struct bytes value)
{
    struct host_key key;
    bool is_folder = prefix.count > 0 && prefix.data[prefix.count - 1] == '/' &&
                     memchr(prefix.data, '\0', prefix.count) == NULL;
    if (!is_folder || !host_key_parse(name, &key) || key.id.count == 0) return;

    struct host *host = find_host(rollout, prefix, key.id);
    if (key.kind == HOST_KEY_REPORT) {
        add_report(host, value);
        return;
    }
    key.id = (struct bytes){};
    host->wave = key.wave;
    host->keys = array_grow(host->keys, host->keys_count, sizeof key);
    host->keys[host->keys_count++] = key;
}

/* ---- judging ---- */

/* Returns the state that the names of a host's keys show. The waves depend only on these too. */
static enum host_state state_of(const struct host *host, uint64_t digest)
{
    enum host_state state = HOST_SILENT;
    for (uint32_t i = 0; i < host->keys_count; i++) {
        const struct host_key *key = &host->keys[i];
        if (key->kind == HOST_KEY_REJECTED && key->digest == digest) return HOST_REJECTED;
        if (key->kind == HOST_KEY_LIVE && state != HOST_BEHIND)
            state = key->digest == digest ? HOST_APPLIED : HOST_BEHIND;
    }
    return state;
}

/* Finds the reason for a host's state, and whether it only waits for a lower wave. */
static void explain(struct host *host, const struct waves *waves)
{
    const char *reason = host->state == HOST_REJECTED ? host->rejection : host->trouble;
    if (reason != NULL && host->state != HOST_SILENT) {
        strbuf_add(&host->reason, bytes_of(reason));
    } else if (host->state == HOST_BEHIND && !waves_admit(waves, host->wave, true, &host->reason)) {
        host->state = HOST_WAITING;
    }
}

/* Appends why the lowest wave that lacks the state may not take it, if that is so. */
static void find_hold(const struct waves *waves, const char *prefix, struct strbuf *out_hold)
{
    uint32_t wave = 1;
    while (wave <= WAVES_MAX && !waves->all[wave].has_pending) wave++;
    if (wave <= WAVES_MAX && !waves_admit(waves, wave, true, out_hold))
        strbuf_printf(out_hold, " in %s", utf8_masked_of(prefix).text);
}

/* Judges all hosts of one prefix, and fills the hold unless another prefix has. */
static void judge_prefix(struct host *hosts, uint32_t count, uint64_t digest, struct strbuf *hold)
{
    struct waves waves = {};
    for (struct host *host = hosts; host < hosts + count; host++) {
        host->state = state_of(host, digest);
        for (uint32_t i = 0; i < host->keys_count; i++) {
            waves_add(&waves, &host->keys[i], digest);
            host->is_live |= host->keys[i].kind == HOST_KEY_LIVE;
        }
    }
    for (struct host *host = hosts; host < hosts + count; host++) explain(host, &waves);
    if (hold->count == 0) find_hold(&waves, hosts->prefix, hold);
}

static int host_compare(const void *first, const void *second)
{
    const struct host *a = first, *b = second;
    int order = strcmp(a->prefix, b->prefix);
    if (order != 0) return order;
    if (a->wave != b->wave) return a->wave < b->wave ? -1 : 1;
    return strverscmp(a->id, b->id);
}

static enum rollout_state conclude(const struct rollout *rollout)
{
    if (rollout->counts[HOST_REJECTED] > 0) return ROLLOUT_REJECTED;
    if (rollout->live_count == 0) return ROLLOUT_NO_HOSTS;
    bool is_delivered = rollout->counts[HOST_APPLIED] == rollout->live_count;
    return is_delivered ? ROLLOUT_DELIVERED : ROLLOUT_PENDING;
}

void rollout_judge(struct rollout *rollout, const json_t *digests)
{
    struct host *all = rollout->all;
    json_decref(TL_TAKE(&rollout->indexes));
    if (rollout->count > 0) qsort(all, rollout->count, sizeof *all, host_compare);

    for (uint32_t first = 0, end = 0; first < rollout->count; first = end) {
        while (end < rollout->count && strcmp(all[end].prefix, all[first].prefix) == 0) end++;
        const uint64_t digest = (uint64_t)document_integer(digests, all[first].prefix);
        judge_prefix(&all[first], end - first, digest, &rollout->hold);
    }

    for (uint32_t i = 0; i < rollout->count; i++) {
        rollout->counts[all[i].state]++;
        rollout->live_count += all[i].is_live;
    }
    rollout->state = conclude(rollout);
    if (rollout->state != ROLLOUT_PENDING) strbuf_clear(&rollout->hold);
}

void rollout_find_releases(struct rollout *rollout, const json_t *records)
{
    for (uint32_t i = 0; i < rollout->count; i++) {
        struct host *host = &rollout->all[i];
        struct position position;
        /* The present state is the newest release, even if that has changed none of its files. */
        if (host->state == HOST_APPLIED) {
            host->release = release_number_at(records, bytes_of(host->prefix), NULL);
        } else if (host->position != NULL && position_parse(host->position, &position)) {
            host->release = release_number_at(records, bytes_of(host->prefix), &position);
        }
    }
}
