/* hosts.c - the verb hosts; see hosts.h. */

#include "hosts.h"

#include "../common/records.h"
#include "../common/report.h"
#include "../keys/prefix.h"
#include "../versions/releases.h"
#include "host_keys.h"
#include "trilith/base/alloc.h"
#include "trilith/base/utf8.h"

const char *const host_state_names[] = {[HOST_APPLIED] = "applied",
                                        [HOST_REJECTED] = "rejected",
                                        [HOST_WAITING] = "waiting",
                                        [HOST_BEHIND] = "behind",
                                        [HOST_SILENT] = "silent"};

/* Returns a text of the host's report, or NULL if it is missing or empty. */
static const char *text_of(const struct host *host, const char *member)
{
    const char *text = json_string_value(json_object_get(host->report, member));
    return text != NULL && text[0] != '\0' ? text : NULL;
}

const char *host_name(const struct host *host)
{
    const char *name = text_of(host, "host");
    return name != NULL ? name : host->id;
}

json_t *host_json(const struct host *host)
{
    return json_pack("{s:s, s:s?, s:s, s:i, s:s, s:s?}", "host", host_name(host), "directory",
                     text_of(host, "directory"), "prefix",
                     utf8_is_valid(bytes_of(host->prefix)) ? host->prefix
                                                           : utf8_masked_of(host->prefix).text,
                     "wave", (int)host->wave, "state", host_state_names[host->state], "reason",
                     (const char *)host->reason.data);
}

static void forget_hosts(struct hosts *hosts)
{
    for (struct host *host = hosts->all; host < hosts->all + hosts->count; host++) {
        free(host->id);
        json_decref(host->report);
        strbuf_clear(&host->reason);
    }
    free(TL_TAKE(&hosts->all));
    hosts->count = 0;
    memset(hosts->counts, 0, sizeof hosts->counts);
}

void hosts_clear(struct hosts *hosts)
{
    forget_hosts(hosts);
    json_decref(TL_TAKE(&hosts->digests));
    trilith_response_clear(&hosts->response);
}

/* Closes a cursor, keeps its response, and returns its status. */
static enum trilith_status end_read(struct hosts *hosts, struct cursor *cursor)
{
    trilith_response_clear(&hosts->response);
    hosts->response = cursor->response;
    cursor->response = (struct trilith_response){};
    cursor_close(cursor);
    return cursor->status;
}

/* ---- the present states ---- */

/* Stores the digest of a prefix in an integer. Independent pages suffice, because no host reports
 * the digest of a mixture of states. */
static enum trilith_status read_digest(struct hosts *hosts, const char *prefix, json_t *out_digest)
{
    struct cursor cursor = prefix_open(hosts->cli, prefix, NULL);
    cursor.options.keys_only = cursor.options.independent_pages = true;
    uint64_t digest = STATE_DIGEST_EMPTY;
    for (struct prefix_item item; prefix_next(&cursor, &item);) {
        if (!prefix_is_marker(item.name)) digest += state_digest_term(item.name, item.revision);
    }
    if (cursor.status == TRILITH_OK) (void)json_integer_set(out_digest, (json_int_t)digest);
    return end_read(hosts, &cursor);
}

enum trilith_status hosts_refresh(struct hosts *hosts, bool *out_has_changed)
{
    *out_has_changed = false;
    const char *prefix;
    json_t *digest;
    json_object_foreach(hosts->digests, prefix, digest)
    {
        const json_int_t old_digest = json_integer_value(digest);
        enum trilith_status status = read_digest(hosts, prefix, digest);
        if (status != TRILITH_OK) return status;
        *out_has_changed |= json_integer_value(digest) != old_digest;
    }
    return TRILITH_OK;
}

/* ---- the hosts of one prefix ---- */

/* Returns the host of a key, which it adds if necessary. `indexes` has the index of each id. */
static struct host *find_host(struct hosts *hosts, json_t *indexes, const char *prefix,
                              struct bytes id)
{
    const json_t *index = json_object_getn(indexes, (const char *)id.data, id.count);
    if (index != NULL) return &hosts->all[json_integer_value(index)];

    int rc = json_object_setn_new_nocheck(indexes, (const char *)id.data, id.count,
                                          json_integer(hosts->count));
    TL_ASSERT(rc == 0);
    hosts->all = array_grow(hosts->all, hosts->count, sizeof *hosts->all);
    struct host *host = &hosts->all[hosts->count++];
    *host = (struct host){.prefix = prefix, .id = xcalloc(id.count + 1, 1), .state = HOST_SILENT};
    memcpy(host->id, id.data, id.count);
    utf8_mask_unprintable(host->id);
    return host;
}

/* Adds what a key says of its host. The state depends only on the names of the keys, as the waves
 * do, and the keys arrive in the order of their kinds. */
static void add_key(struct host *host, const struct host_key *key, struct bytes value,
                    uint64_t digest)
{
    if (key->kind == HOST_KEY_REPORT) {
        host->report = json_loadb((const char *)value.data, value.count, 0, NULL);
        if (host->wave == 0) host->wave = (uint32_t)cli_json_number(host->report, "wave");
        return;
    }

    host->wave = key->wave;
    if (key->kind == HOST_KEY_REJECTED) {
        if (key->digest == digest) host->state = HOST_REJECTED;
        return;
    }
    host->is_live = true;
    if (host->state != HOST_BEHIND)
        host->state = key->digest == digest ? HOST_APPLIED : HOST_BEHIND;
}

/* Finds the reason for a host's state, and whether it only waits for a lower wave. */
static void explain(struct host *host, const struct waves *waves)
{
    const char *reason = text_of(host, host->state == HOST_REJECTED ? "rejection" : "trouble");
    if (reason != NULL && host->state != HOST_SILENT) {
        strbuf_add(&host->reason, bytes_of(reason));
    } else if (host->state == HOST_BEHIND && !waves_admit(waves, host->wave, true, &host->reason)) {
        host->state = HOST_WAITING;
    }
}

static int host_compare(const void *first, const void *second)
{
    const struct host *a = first, *b = second;
    if (a->wave != b->wave) return a->wave < b->wave ? -1 : 1;
    return strverscmp(a->id, b->id);
}

static enum trilith_status read_prefix_hosts(struct hosts *hosts, const char *prefix,
                                             uint64_t digest)
{
    [[gnu::cleanup(strbuf_clear)]] struct strbuf base = {};
    [[gnu::cleanup(json_decrefp)]] json_t *indexes = json_object();
    host_keys_add_base(prefix, &base);
    const uint32_t first = hosts->count;
    struct waves waves = {};

    struct cursor cursor = prefix_open(hosts->cli, (const char *)base.data, NULL);
    for (struct prefix_item item; prefix_next(&cursor, &item);) {
        struct host_key key;
        if (!host_key_parse(item.name, &key) || key.id.count == 0) continue;
        waves_add(&waves, &key, digest);
        add_key(find_host(hosts, indexes, prefix, key.id), &key, item.value, digest);
    }

    for (uint32_t i = first; i < hosts->count; i++) {
        explain(&hosts->all[i], &waves);
        hosts->counts[hosts->all[i].state]++;
    }
    if (hosts->count > first)
        qsort(hosts->all + first, hosts->count - first, sizeof *hosts->all, host_compare);
    return end_read(hosts, &cursor);
}

/* ---- all prefixes ---- */

/* Lists the prefixes that have hosts, and adds the new ones to the digests, without a state. */
static enum trilith_status find_prefixes(struct hosts *hosts)
{
    [[gnu::cleanup(strbuf_clear)]] struct strbuf range = {};
    strbuf_printf(&range, HOSTS_PREFIX "%s", hosts->prefix);
    struct cursor cursor = prefix_open(hosts->cli, (const char *)range.data, NULL);
    cursor.options.keys_only = cursor.options.independent_pages = true;
    cursor.delimiter = bytes_of(HOSTS_TAG);

    for (struct prefix_item item; prefix_next(&cursor, &item);) {
        if (item.revision != 0 || item.name.count < strlen(HOSTS_TAG)) continue; /* no folder */
        [[gnu::cleanup(strbuf_clear)]] struct strbuf prefix = {};
        strbuf_printf(&prefix, "%s%.*s", hosts->prefix, (int)(item.name.count - strlen(HOSTS_TAG)),
                      (const char *)item.name.data);
        const char *text = (const char *)prefix.data;
        if (json_object_get(hosts->digests, text) != NULL) continue;
        int rc = json_object_set_new_nocheck(hosts->digests, text, json_integer(STATE_DIGEST_NONE));
        TL_ASSERT(rc == 0);
    }
    return end_read(hosts, &cursor);
}

enum trilith_status hosts_read(struct hosts *hosts)
{
    forget_hosts(hosts);
    if (hosts->digests == NULL) hosts->digests = json_object();
    enum trilith_status status = find_prefixes(hosts);

    const char *prefix;
    json_t *digest;
    json_object_foreach(hosts->digests, prefix, digest)
    {
        if (status == TRILITH_OK && json_integer_value(digest) == STATE_DIGEST_NONE)
            status = read_digest(hosts, prefix, digest);
        if (status != TRILITH_OK) break;
        status = read_prefix_hosts(hosts, prefix, (uint64_t)json_integer_value(digest));
    }
    return status;
}

/* ---- the verb ---- */

/* Returns the release that a host runs, or NULL. A host with the present state runs the newest one,
 * even if that has changed none of its files. */
static const struct release *find_release(const struct releases *releases, const struct host *host)
{
    const struct release_record *record = releases_find_owner(releases, bytes_of(host->prefix));
    if (record == NULL) return NULL;
    if (host->state == HOST_APPLIED) return &record->all[0];

    const char *text = text_of(host, "position");
    struct position position;
    return text != NULL && position_parse(text, &position) ? release_at(record, &position) : NULL;
}

int cli_hosts(struct cli *cli)
{
    static const struct column columns[] = {{"HOST", .member = "host"},
                                            {"PREFIX", .member = "prefix"},
                                            {"WAVE", .member = "wave"},
                                            {"STATE", .member = "state"},
                                            {"RELEASE", .member = "release"},
                                            {"REASON", .member = "reason"},
                                            {}};
    const char *prefix = cli->args[0];
    if (!prefix_check(prefix)) return TRILITH_USAGE;

    [[gnu::cleanup(releases_clear)]] struct releases releases;
    [[gnu::cleanup(hosts_clear)]] struct hosts hosts = {.cli = cli, .prefix = prefix};
    enum trilith_status status = releases_read(cli, bytes_of(prefix), &releases, &hosts.response);
    if (status == TRILITH_OK) status = hosts_read(&hosts);
    if (status != TRILITH_OK) return cli_report(&hosts.response, status, report_verb());
    if (hosts.count == 0) {
        return report_exit(TRILITH_NOT_FOUND,
                           "no host reports for %s; only a mirror with --wave reports", prefix);
    }

    struct records records = records_begin(cli->format, columns);
    for (const struct host *host = hosts.all; host < hosts.all + hosts.count; host++) {
        const struct release *release = find_release(&releases, host);
        json_t *row = host_json(host);
        cli_json_put(row, "release",
                     release != NULL ? json_integer((json_int_t)release->number) : json_null());
        (void)records_add(&records, row);
    }
    return records_end(&records, TRILITH_OK);
}
