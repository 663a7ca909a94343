/* hosts.c - the verb hosts; see hosts.h. */

#include "hosts.h"

#include "../common/records.h"
#include "../common/report.h"
#include "../keys/prefix.h"
#include "../versions/releases.h"

void hosts_clear(struct hosts *hosts)
{
    rollout_clear(&hosts->rollout);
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

/* ---- the hosts ---- */

static enum trilith_status read_prefix_hosts(struct hosts *hosts, const char *prefix)
{
    [[gnu::cleanup(strbuf_clear)]] struct strbuf base = {};
    host_keys_add_base(prefix, &base);
    struct cursor cursor = prefix_open(hosts->cli, (const char *)base.data, NULL);
    for (struct prefix_item item; prefix_next(&cursor, &item);)
        rollout_add_key(&hosts->rollout, bytes_of(prefix), item.name, item.value);
    return end_read(hosts, &cursor);
}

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
    rollout_clear(&hosts->rollout);
    if (hosts->digests == NULL) hosts->digests = json_object();
    enum trilith_status status = find_prefixes(hosts);

    const char *prefix;
    json_t *digest;
    json_object_foreach(hosts->digests, prefix, digest)
    {
        if (status == TRILITH_OK && json_integer_value(digest) == STATE_DIGEST_NONE)
            status = read_digest(hosts, prefix, digest);
        if (status != TRILITH_OK) break;
        status = read_prefix_hosts(hosts, prefix);
    }
    rollout_judge(&hosts->rollout, hosts->digests);
    return status;
}

/* ---- the verb ---- */

static void find_releases(struct rollout *rollout, const struct releases *releases)
{
    [[gnu::cleanup(json_decrefp)]] json_t *records = json_object();
    for (uint32_t i = 0; i < releases->count; i++) {
        const struct release_record *record = &releases->records[i];
        int rc = json_object_set_nocheck(records, record->prefix, record->root);
        TL_ASSERT(rc == 0);
    }
    rollout_find_releases(rollout, records);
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
    if (hosts.rollout.count == 0) {
        return report_exit(TRILITH_NOT_FOUND,
                           "no host reports for %s; only a mirror with --wave reports", prefix);
    }

    find_releases(&hosts.rollout, &releases);
    struct records records = records_begin(cli->format, columns);
    for (uint32_t i = 0; i < hosts.rollout.count; i++)
        (void)records_add(&records, host_json_with_release(&hosts.rollout.all[i]));
    return records_end(&records, TRILITH_OK);
}
