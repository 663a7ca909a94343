/* scope.c - see scope.h. */

#include "scope.h"

#include "../common/report.h"
#include "../keys/prefix.h"

struct sync_scope sync_scope_make(const struct cli *cli, const char *prefix)
{
    struct sync_scope scope = {
        .prefix = prefix, .exclusions = json_array(), .owners = json_object()};
    for (uint32_t i = 0; i < cli->options->config.exclusions_count; i++) {
        /* Users also write a pattern as a key, as a path, or as a folder. */
        struct bytes pattern = bytes_of(cli->options->config.exclusions[i]);
        if (pattern.count > strlen(prefix) && bytes_have_prefix(pattern, bytes_of(prefix)))
            pattern = bytes_skip(pattern, strlen(prefix));
        if (bytes_have_prefix(pattern, bytes_of("./"))) pattern = bytes_skip(pattern, 2);
        if (pattern.count > 0 && pattern.data[pattern.count - 1] == '/') pattern.count--;
        int rc = json_array_append_new(
            scope.exclusions, json_stringn_nocheck((const char *)pattern.data, pattern.count));
        TL_ASSERT(rc == 0);
    }
    return scope;
}

int sync_scope_read(struct sync_scope *scope, const struct cli *cli)
{
    [[gnu::cleanup(trilith_response_clear)]] struct trilith_response response;
    enum trilith_status status =
        releases_read_within(cli, scope->prefix, &scope->releases, &response);
    if (status != TRILITH_OK) {
        int code = cli_report(&response, status, report_verb());
        if (strcmp(response.code, "forbidden") == 0) {
            report_hint("the token needs a right to %s; nodes of an older version also need one "
                        "to " RELEASES_PREFIX "%s",
                        scope->prefix, scope->prefix);
        }
        return code;
    }

    for (uint32_t i = 0; i < scope->releases.count; i++) {
        const char *inner = scope->releases.records[i].prefix;
        if (strcmp(inner, scope->prefix) != 0)
            (void)sync_scope_add_owner(scope, bytes_of(inner), NULL);
    }
    return TRILITH_OK;
}

void sync_scope_clear(struct sync_scope *scope)
{
    json_decref(scope->exclusions);
    releases_clear(&scope->releases);
    json_decref(scope->owners);
}

bool sync_scope_add_owner(struct sync_scope *scope, struct bytes inner,
                          const struct sync_entries *entries)
{
    const char *name = (const char *)inner.data;
    bool is_new = json_object_getn(scope->owners, name, inner.count) == NULL;
    bool is_contested = entries != NULL && sync_entries_have_prefix(entries, inner);
    int rc =
        json_object_setn_new_nocheck(scope->owners, name, inner.count, json_boolean(is_contested));
    TL_ASSERT(rc == 0);
    return is_new;
}

const struct release_record *sync_scope_record(const struct sync_scope *scope)
{
    return releases_find(&scope->releases, bytes_of(scope->prefix));
}

struct bytes sync_scope_find_owner(const struct sync_scope *scope, struct bytes key)
{
    if (json_object_size(scope->owners) == 0) key.count = 0;
    while (key.count > 0 &&
           (key.data[key.count - 1] != '/' ||
            json_object_getn(scope->owners, (const char *)key.data, key.count) == NULL))
        key.count--;
    return key;
}

bool sync_scope_is_foreign(const struct sync_scope *scope, struct bytes key)
{
    const struct bytes inner = sync_scope_find_owner(scope, key);
    return inner.count > 0 &&
           json_is_false(json_object_getn(scope->owners, (const char *)inner.data, inner.count));
}

bool sync_scope_has(const struct sync_scope *scope, struct bytes key)
{
    return !sync_scope_is_foreign(scope, key) &&
           !release_excludes(scope->exclusions, bytes_skip(key, strlen(scope->prefix)));
}

void sync_scope_suggest_takeover(struct bytes inner)
{
    const int count = (int)inner.count;
    report_hint("to end the separate syncs of that prefix, delete the key " RELEASES_PREFIX
                "%.*s, or else %.*s" PREFIX_MARKER,
                count, (const char *)inner.data, count, (const char *)inner.data);
}
