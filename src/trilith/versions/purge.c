/* purge.c - the verb `versions purge`: deletes the earlier values of a key or a prefix. */

#include <jansson.h>

#include "../common/records.h"
#include "../common/report.h"
#include "indexes.h"
#include "trilith/base/strbuf.h"

static const char copies_note[] =
    "if a value was a secret, replace the secret, because copies remain in:\n"
    "  - the short history of a node that is down or cut off, until it has caught up\n"
    "  - the Raft logs, until the nodes discard those entries\n"
    "  - the nodes' files, as hidden events and freed pages, until those are reused\n"
    "  - backups and archives, until you delete them\n"
    "A present value is never purged.";

/* Returns the likely reason why a purge has found no value. */
static const char *explain_nothing(const struct cli *cli, struct bytes subject, bool is_key)
{
    static const char present[] =
        "a present value is never purged; overwrite or delete the key, and purge again";
    static const char unknown[] =
        "check the spelling, unless the key has no rule; `trilith versions list` shows the rules";
    if (!is_key) return indexes_exist(cli, subject) ? present : unknown;

    struct trilith_response response;
    const struct trilith_version_index *index;
    (void)index_read(cli, subject, &response, &index); /* A failure only makes the hint vaguer. */
    const char *reason = unknown;
    if (index != NULL) {
        reason = version_is_present(&index->versions[0])
                     ? present
                     : "the key is deleted, and its values are purged already";
    } else if (indexes_exist(cli, subject)) {
        reason = "other keys begin with this text, and --prefix purges all of them";
    }
    trilith_response_clear(&response);
    return reason;
}

int cli_versions_purge(struct cli *cli)
{
    const struct trilith_scan_options *range = &cli->options->scan;
    bool is_key = cli->args_count > 1;
    struct bytes subject =
        is_key ? bytes_of(cli->args[1]) : bytes_make(range->prefix, range->prefix_bytes);
    if (!cli_confirm(cli, "Delete the earlier values of %s%s in the cluster at %s?",
                     is_key ? "" : "all keys under ", key_text_of(subject).text,
                     trilith_client_endpoint(cli->client))) {
        return report_exit(TRILITH_ERROR, "nothing was purged");
    }

    struct strbuf path = {};
    strbuf_printf(&path, "/v1/versions?%s=", is_key ? "key" : "prefix");
    strbuf_add_escaped(&path, subject);

    /* A node is silent while it purges many keys. A second attempt would count only the rest. */
    struct trilith_response response;
    const char *target = (const char *)path.data;
    enum trilith_status status =
        is_key ? trilith_request(cli->client, "DELETE", target, NULL, 0, NULL, true, &response)
               : trilith_request_once(cli->client, "DELETE", target, NULL, 0, NULL, &response);
    strbuf_clear(&path);

    int code;
    [[gnu::cleanup(json_decrefp)]] json_t *root =
        cli_take_page(&response, status, "versions", &code);
    if (status == TRILITH_UNKNOWN)
        (void)report_error("some of the values may have been purged; repeat the command, for many "
                           "keys with a longer --timeout");

    /* Only a node that is too old responds with 404, which does not mean that nothing is kept. */
    if (root == NULL) return code == TRILITH_NOT_FOUND ? TRILITH_ERROR : code;

    bool is_hidden = json_is_true(json_object_get(root, "hidden"));
    unsigned long long count = cli_json_number(root, "purged");
    if (count > 0) {
        records_print_result(cli->format, root, "purged", "Purged %llu value%s.", count,
                             count == 1 ? "" : "s");
        report_note("%s", copies_note);
    } else {
        (void)report_error("nothing was purged, because the lasting versions have no earlier value "
                           "of %s%s",
                           is_key ? "" : "any key under ", key_text_of(subject).text);
        report_hint("%s", explain_nothing(cli, subject, is_key));
        if (is_hidden) {
            report_hint("any earlier values in the short history are hidden now, but logs and "
                        "backups keep them, so replace a secret");
        }
        code = TRILITH_NOT_FOUND;
    }
    if (!is_hidden) {
        (void)report_error(
            "`get --at` and watches still read earlier values; repeat the command after "
            "`trilith upgrade finish`");
        code = TRILITH_ERROR;
    }
    return code;
}
