/* revert.c - the verb `versions revert`: writes a lasting version of a key again.
 *
 * A pipe from `get` to `put` would lose the content type, and overwrite a concurrent change.
 */

#include <inttypes.h>

#include "../common/records.h"
#include "../common/report.h"
#include "indexes.h"

/* Checks that the revision has a value that may be written again. */
static bool check_version(const struct cli *cli, const struct trilith_version_index *index)
{
    uint64_t revision = cli->options->revision;
    const struct trilith_version *version = revision_find(cli->client, index, revision);
    const char *reason = revision_explain(version);
    if (reason != NULL) {
        return report_error("revision %" PRIu64 " %s; `trilith history` lists the versions",
                            revision, reason);
    }

    /* A lock that came back without its expiry would never be released. */
    const struct trilith_write_options *write = &cli->options->write;
    if (!version->has_expiry || write->ttl_s != 0 || write->lease != 0) return true;
    return report_error("revision %" PRIu64 " had a TTL or a lease; give it a new --ttl or --lease",
                        revision);
}

/* Returns the options of the write. Without --if-match, or with the revision of the newest version,
 * which may be a deletion, the key must still be as the index shows it. */
static struct trilith_write_options make_options(const struct cli *cli,
                                                 const struct trilith_version_index *index)
{
    struct trilith_write_options options = cli->options->write;
    const struct trilith_version *newest = &index->versions[0];
    if (options.if_absent || (options.if_match != 0 && options.if_match != newest->revision))
        return options;
    options.if_match = version_is_present(newest) ? newest->revision : TRILITH_REVISION_ABSENT;
    return options;
}

static void print_result(const struct cli *cli, struct bytes key,
                         const struct trilith_response *response)
{
    [[gnu::cleanup(json_decrefp)]] json_t *result = cli_parse_items(response);
    records_print_result(cli->format, result, "revision",
                         "%s has the value of revision %" PRIu64 " again, as revision %" PRIu64 ".",
                         key_text_of(key).text, cli->options->revision, response->revision);
}

/* Reads the version's value and writes it. Returns an exit code. */
static int copy_value(const struct cli *cli, struct bytes key, struct trilith_write_options options)
{
    struct trilith_response old, written = {};
    enum trilith_status status =
        trilith_get_version(cli->client, key.data, key.count, cli->options->revision, &old);
    bool is_read = status == TRILITH_OK;
    if (is_read) {
        options.content_type = old.content_type[0] != '\0' ? old.content_type : NULL;
        status = trilith_put(cli->client, key.data, key.count,
                             old.body != NULL ? old.body : (const uint8_t *)"", old.body_bytes,
                             &options, &written);
    }

    if (status == TRILITH_OK) {
        print_result(cli, key, &written);
    } else if (status == TRILITH_CONDITION_FAILED) {
        (void)report_error("%s has changed meanwhile, so nothing was written; `trilith history` "
                           "shows the change",
                           key_text_of(key).text);
    } else {
        (void)cli_report(is_read ? &written : &old, status, "versions");
    }
    trilith_response_clear(&old);
    trilith_response_clear(&written);
    return (int)status;
}

int cli_versions_revert(struct cli *cli)
{
    const struct bytes key = bytes_of(cli->args[1]);
    struct trilith_response response;
    const struct trilith_version_index *index;
    enum trilith_status status = index_read(cli, key, &response, &index);

    int code = TRILITH_ERROR;
    if (status == TRILITH_NOT_FOUND) {
        (void)report_error("%s has no lasting versions", key_text_of(key).text);
        code = TRILITH_NOT_FOUND;
    } else if (status != TRILITH_OK) {
        code = cli_report(&response, status, "versions");
    } else if (index != NULL && check_version(cli, index)) {
        code = copy_value(cli, key, make_options(cli, index));
    }
    trilith_response_clear(&response);
    return code;
}
