/* releases.c - the verb releases; see releases.h. */

#include "releases.h"

#include "../common/records.h"
#include "../common/report.h"
#include "../keys/prefix.h"
#include "indexes.h"
#include "trilith/base/alloc.h"
#include "trilith/wire/row.h"

#define RELEASE_FORMAT "{s:I, s:I, s:b, s:s, s:s, s:I, s:s, s:s, s:I, s:s, "

/* ---- the value of a record ---- */

static bool release_decode(json_t *object, struct release *out)
{
    json_int_t number, time_us, changes_count, revision;
    int is_rollback;
    const char *base, *position;
    *out = (struct release){};
    if (json_unpack(object, RELEASE_FORMAT "}", "number", &number, "time_us", &time_us, "rollback",
                    &is_rollback, "author", &out->author, "message", &out->message, "changes",
                    &changes_count, "base", &base, "position", &position, "revision", &revision,
                    "digest", &out->digest) != 0)
        return false;

    out->number = (uint64_t)number;
    out->time_us = (uint64_t)time_us;
    out->is_rollback = is_rollback != 0;
    out->changes_count = (uint32_t)changes_count;
    out->commit_s = cli_json_number(object, "commit_s");
    out->is_rejected = json_is_true(json_object_get(object, "rejected"));
    out->exclusions = json_object_get(object, "exclude");
    out->contested = json_object_get(object, "contested");
    out->revision = (uint64_t)revision;
    return number > 0 && number < INT64_MAX && position_parse(base, &out->base) &&
           position_parse(position, &out->position);
}

char *release_record_extend(const struct release_record *record, const struct release *release)
{
    [[gnu::cleanup(strbuf_clear)]] struct strbuf base = {}, position = {};
    [[gnu::cleanup(json_decrefp)]] json_t *root = json_pack(
        "{s:[" RELEASE_FORMAT "s:I, s:O, s:O}]}", "releases", "number", (json_int_t)release->number,
        "time_us", (json_int_t)release->time_us, "rollback", release->is_rollback, "author",
        release->author, "message", release->message, "changes", (json_int_t)release->changes_count,
        "base", position_format(&release->base, &base), "position",
        position_format(&release->position, &position), "revision", (json_int_t)release->revision,
        "digest", release->digest, "commit_s", (json_int_t)release->commit_s, "exclude",
        release->exclusions, "contested", release->contested);
    TL_ASSERT(root != NULL); /* The caller has checked the texts. */

    const json_t *older = record != NULL ? json_object_get(record->root, "releases") : NULL;
    for (size_t i = 0; i < TL_MIN(json_array_size(older), RELEASES_MAX - 1); i++)
        (void)json_array_append(json_object_get(root, "releases"), json_array_get(older, i));
    char *text = json_dumps(root, JSON_COMPACT);
    TL_ASSERT(text != NULL);
    return text;
}

/* ---- reading ---- */

/* Adds the record of a prefix. A value that is no record ends the read with an error. */
static enum trilith_status add_record(struct releases *releases, struct bytes prefix,
                                      struct bytes value, uint64_t revision,
                                      struct trilith_response *response)
{
    json_t *root = json_loadb((const char *)value.data, value.count, 0, NULL);
    const json_t *array = json_object_get(root, "releases");
    uint32_t count = (uint32_t)TL_MIN(json_array_size(array), RELEASES_MAX);
    struct release_record record = {.prefix = xcalloc(prefix.count + 1, 1),
                                    .revision = revision,
                                    .root = root,
                                    .all = xcalloc(RELEASES_MAX, sizeof *record.all)};
    memcpy(record.prefix, prefix.data, prefix.count);
    while (record.count < count &&
           release_decode(json_array_get(array, record.count), &record.all[record.count]))
        record.count++;
    releases->records = array_grow(releases->records, releases->count, sizeof record);
    releases->records[releases->count++] = record;
    if (count > 0 && record.count == count) return TRILITH_OK;

    (void)snprintf(response->message, sizeof response->message,
                   "the key " RELEASES_PREFIX "%.200s is no record of releases; delete it",
                   record.prefix);
    return TRILITH_ERROR;
}

static enum trilith_status read_outer(const struct cli *cli, struct bytes prefix,
                                      struct releases *releases, struct trilith_response *response)
{
    [[gnu::cleanup(strbuf_clear)]] struct strbuf key = {};
    strbuf_add(&key, bytes_of(RELEASES_PREFIX));
    strbuf_add(&key, prefix);
    if (key.count > KEY_BYTES_MAX) return TRILITH_OK;

    trilith_response_clear(response);
    enum trilith_status status = trilith_get(cli->client, key.data, key.count, NULL, response);
    if (status == TRILITH_OK)
        return add_record(releases, prefix, bytes_make(response->body, response->body_bytes),
                          response->revision, response);
    return status == TRILITH_NOT_FOUND || strcmp(response->code, "forbidden") == 0 ? TRILITH_OK
                                                                                   : status;
}

static enum trilith_status read_inner(const struct cli *cli, struct bytes prefix,
                                      struct releases *releases, struct trilith_response *response)
{
    [[gnu::cleanup(strbuf_clear)]] struct strbuf first = {};
    strbuf_add(&first, bytes_of(RELEASES_PREFIX));
    strbuf_add(&first, prefix);
    [[gnu::cleanup(cursor_close)]] struct cursor cursor =
        prefix_open(cli, (const char *)first.data, NULL);
    /* Independent pages need no checkpoint, and the records do not depend on each other. */
    cursor.options.independent_pages = true;
    releases->writers = json_object();

    const size_t suffix_bytes = strlen(RELEASES_WRITER);
    for (struct prefix_item item; prefix_next(&cursor, &item);) {
        [[gnu::cleanup(strbuf_clear)]] struct strbuf name = {};
        strbuf_add(&name, prefix);
        strbuf_add(&name, item.name);
        if (name.count > suffix_bytes &&
            strcmp((char *)name.data + name.count - suffix_bytes, RELEASES_WRITER) == 0) {
            (void)json_object_setn_new_nocheck(releases->writers, (char *)name.data,
                                               name.count - suffix_bytes,
                                               json_integer((json_int_t)item.revision));
        } else if (name.count > 0 && name.data[name.count - 1] == '/' &&
                   add_record(releases, strbuf_bytes(&name), item.value, item.revision, response) !=
                       TRILITH_OK) {
            return TRILITH_ERROR;
        }
    }

    trilith_response_clear(response);
    *response = cursor.response;
    cursor.response = (struct trilith_response){};
    return cursor.status;
}

enum trilith_status releases_read_within(const struct cli *cli, const char *prefix,
                                         struct releases *out_releases,
                                         struct trilith_response *out_response)
{
    *out_releases = (struct releases){};
    *out_response = (struct trilith_response){};
    return read_inner(cli, bytes_of(prefix), out_releases, out_response);
}

enum trilith_status releases_read(const struct cli *cli, struct bytes key,
                                  struct releases *out_releases,
                                  struct trilith_response *out_response)
{
    *out_releases = (struct releases){};
    *out_response = (struct trilith_response){};
    uint32_t levels_count = 0;
    for (size_t count = 1; count < key.count && levels_count < PREFIX_LEVELS_MAX; count++) {
        if (key.data[count - 1] != '/') continue;
        levels_count++;
        enum trilith_status status =
            read_outer(cli, bytes_make(key.data, count), out_releases, out_response);
        if (status != TRILITH_OK) return status;
    }
    return read_inner(cli, key, out_releases, out_response);
}

void releases_clear(struct releases *releases)
{
    for (uint32_t i = 0; i < releases->count; i++) {
        free(releases->records[i].prefix);
        json_decref(releases->records[i].root);
        free(releases->records[i].all);
    }
    free(releases->records);
    json_decref(releases->writers);
    *releases = (struct releases){};
}

/* ---- finding ---- */

static int record_compare(const void *prefix, const void *record)
{
    return bytes_compare(*(const struct bytes *)prefix,
                         bytes_of(((const struct release_record *)record)->prefix));
}

const struct release_record *releases_find(const struct releases *releases, struct bytes prefix)
{
    if (releases->count == 0) return NULL;
    return bsearch(&prefix, releases->records, releases->count, sizeof *releases->records,
                   record_compare);
}

const struct release_record *releases_find_owner(const struct releases *releases, struct bytes key)
{
    const struct release_record *record = NULL;
    for (; key.count > 0 && record == NULL; key.count--) {
        if (key.data[key.count - 1] == '/') record = releases_find(releases, key);
    }
    return record;
}

const struct release *releases_find_change(const struct releases *releases, struct bytes key,
                                           uint64_t revision)
{
    const struct release_record *record = releases_find_owner(releases, key);
    for (uint32_t i = 0; record != NULL && i < record->count; i++) {
        const struct release *release = &record->all[i];
        if (revision <= position_of_key(&release->base, key)) continue;
        bool is_written =
            revision <= position_of_key(&release->position, key) &&
            !release_excludes(release->exclusions, bytes_skip(key, strlen(record->prefix)));
        return is_written ? release : NULL;
    }
    return NULL;
}

void releases_add_field(const struct releases *releases, struct bytes key, uint64_t revision,
                        json_t *row)
{
    const struct release *release = releases_find_change(releases, key, revision);
    if (release != NULL) cli_json_put_number(row, "release", release->number);
}

const struct release *release_of_sync(const struct release_record *record)
{
    for (uint32_t i = 0; record != NULL && i < record->count; i++) {
        if (!record->all[i].is_rollback) return &record->all[i];
    }
    return NULL;
}

void release_mark(const struct cli *cli, const char *prefix, uint64_t number, bool is_rejected)
{
    [[gnu::cleanup(releases_clear)]] struct releases releases;
    [[gnu::cleanup(trilith_response_clear)]] struct trilith_response response;
    if (releases_read_within(cli, prefix, &releases, &response) != TRILITH_OK) return;
    const struct release_record *record = releases_find(&releases, bytes_of(prefix));
    if (record == NULL || record->all->number != number || record->all->is_rejected == is_rejected)
        return;

    cli_json_put(json_array_get(json_object_get(record->root, "releases"), 0), "rejected",
                 json_boolean(is_rejected));
    char *value = json_dumps(record->root, JSON_COMPACT);
    TL_ASSERT(value != NULL);
    [[gnu::cleanup(strbuf_clear)]] struct strbuf key = {};
    strbuf_printf(&key, RELEASES_PREFIX "%s", prefix);
    const struct trilith_write_options options = {.content_type = "application/json",
                                                  .if_match = record->revision};
    trilith_response_clear(&response);
    (void)trilith_put(cli->client, key.data, key.count, value, strlen(value), &options, &response);
    free(value);
}

/* ---- the verb ---- */

static void show_message(struct strbuf *cell, const json_t *row, const char *member)
{
    if (json_is_true(json_object_get(row, "rejected"))) strbuf_add(cell, bytes_of("(rejected) "));
    records_show_text(cell, row, member);
}

static int report_none(const struct releases *releases, const char *prefix)
{
    (void)report_error("%s has no releases", prefix);
    const struct release_record *other = releases_find_owner(releases, bytes_of(prefix));
    if (other == NULL && releases->count > 0) other = &releases->records[0];
    if (other != NULL) report_hint("%s has releases", other->prefix);
    return TRILITH_NOT_FOUND;
}

int cli_releases(struct cli *cli)
{
    static const struct column columns[] = {{"NUMBER", .member = "number"},
                                            {"TIME", .member = "time"},
                                            {"AUTHOR", .member = "author"},
                                            {"CHANGES", .member = "changes"},
                                            {"MESSAGE", "message", .show = show_message},
                                            {}};
    const char *prefix = cli->args[0];
    if (!prefix_check(prefix)) return TRILITH_USAGE;

    [[gnu::cleanup(releases_clear)]] struct releases releases;
    [[gnu::cleanup(trilith_response_clear)]] struct trilith_response response;
    enum trilith_status status = releases_read(cli, bytes_of(prefix), &releases, &response);
    if (status != TRILITH_OK) return cli_report(&response, status, report_verb());
    const struct release_record *record = releases_find(&releases, bytes_of(prefix));
    if (record == NULL) return report_none(&releases, prefix);

    struct records records = records_begin(cli->format, columns);
    for (const struct release *release = record->all; release < record->all + record->count;
         release++) {
        (void)records_add(&records,
                          json_pack("{s:I, s:s, s:s, s:I, s:b, s:b, s:s}", "number",
                                    (json_int_t)release->number, "time",
                                    version_time_text(release->time_us).text, "author",
                                    release->author, "changes", (json_int_t)release->changes_count,
                                    "rollback", release->is_rollback, "rejected",
                                    release->is_rejected, "message", release->message));
    }
    return records_end(&records, TRILITH_OK);
}
