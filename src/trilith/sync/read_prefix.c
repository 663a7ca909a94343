/* read_prefix.c - reads one state of another prefix as the entries of a sync. */

#include <inttypes.h>

#include "../common/report.h"
#include "../fleet/hosts.h"
#include "../keys/prefix.h"
#include "../versions/indexes.h"
#include "../versions/releases.h"
#include "entries.h"
#include "trilith/base/alloc.h"

static bool add_item(struct sync_entries *entries, const struct cli *cli, const char *source,
                     const struct prefix_item *item)
{
    if (prefix_is_unfinished(item->name, item->value))
        return report_error("a sync of %s is unfinished; wait for it, or repeat it", source);
    if (prefix_is_marker(item->name)) return true;
    bool is_left =
        cli->options->versions.skips_expiring || release_excludes(entries->exclusions, item->name);
    if (item->is_expiring && !is_left) {
        return report_error("%s has the key %s with a TTL or a lease, but a sync writes only "
                            "permanent keys; --skip-expiring leaves such keys as they are",
                            source, key_text_of(item->name).text);
    }

    const struct sync_entry entry = {
        .key = sync_key_of(bytes_of(entries->prefix), item->name),
        .value = buf_copy(item->value),
        .content_type = xstrdup(item->content_type != NULL ? item->content_type : SYNC_NO_TYPE),
        .is_skipped = item->is_expiring};
    return sync_entries_add(entries, entry);
}

/* Takes over the author and the message of the source's last release, if the source still has
 * exactly its keys. */
static void describe(struct sync_entries *entries, const struct cli *cli, const char *source,
                     struct hash128 digest)
{
    [[gnu::cleanup(releases_clear)]] struct releases releases;
    [[gnu::cleanup(trilith_response_clear)]] struct trilith_response response;
    (void)releases_read_within(cli, source, &releases, &response);
    const struct release_record *record = releases_find(&releases, bytes_of(source));

    char text[HASH_TEXT_BYTES];
    hash_format(digest, text);
    strbuf_printf(&entries->origin.message, "From %s", source);
    if (record == NULL || strcmp(record->all->digest, text) != 0) return;
    strbuf_printf(&entries->origin.message, ", release %" PRIu64 "%s%s", record->all->number,
                  record->all->message[0] != '\0' ? ": " : "", record->all->message);
    strbuf_add(&entries->origin.author, bytes_of(record->all->author));
}

/* Checks that no host of the source has rejected its state. Returns an exit code. */
static int check_accepted(const struct cli *cli, const char *source)
{
    [[gnu::cleanup(hosts_clear)]] struct hosts hosts = {.cli = cli, .prefix = source};
    enum trilith_status status = hosts_read(&hosts);
    if (status != TRILITH_OK) return cli_report(&hosts.response, status, report_verb());
    if (hosts.rollout.state != ROLLOUT_REJECTED) return TRILITH_OK;
    return report_exit(
        TRILITH_ERROR,
        "a host has rejected the state of %s, so it is not copied; see `trilith hosts %s`", source,
        source);
}

int sync_read_prefix(struct sync_entries *entries, const struct cli *cli, const char *source)
{
    if (!prefix_check(source)) return TRILITH_USAGE;
    const struct bytes from = bytes_of(source), to = bytes_of(entries->prefix);
    if (bytes_have_prefix(from, to) || bytes_have_prefix(to, from))
        return report_exit(TRILITH_USAGE, "%s and %s overlap", source, entries->prefix);

    struct hash128 digest = {};
    [[gnu::cleanup(cursor_close)]] struct cursor cursor = prefix_open(cli, source, NULL);
    for (struct prefix_item item; prefix_next(&cursor, &item);) {
        if (!add_item(entries, cli, source, &item)) return TRILITH_ERROR;
        if (!item.is_expiring && !prefix_is_marker(item.name))
            release_digest_add(&digest, item.name, item.revision);
    }
    if (cursor.status != TRILITH_OK) return prefix_report(&cursor);
    describe(entries, cli, source, digest);
    return check_accepted(cli, source);
}
