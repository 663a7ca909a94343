/* purge.c - the verb `versions purge`: deletes the earlier values of a key or a prefix. */

#include <jansson.h>

#include "../common/report.h"
#include "indexes.h"
#include "trilith/base/strbuf.h"

static const char copies_note[] =
    "trilith: versions: a present value is never purged, and copies of earlier values remain in:\n"
    "  - the Raft logs, until the nodes discard those entries\n"
    "  - the short history, which `get --at` and watches read, until newer changes displace them\n"
    "  - freed pages of the nodes' files, until they are reused\n"
    "  - backups and archives, until you delete them\n"
    "If a value was a secret, replace that secret.\n";

static void print_result(const struct cli *cli, const json_t *root)
{
    unsigned long long count = cli_json_number(root, "purged");
    if (cli->format == CLI_FORMAT_JSON) {
        cli_print_json_line(root);
    } else if (cli->format == CLI_FORMAT_RAW) {
        (void)printf("%llu\n", count);
    } else {
        (void)printf("Purged %llu value%s.\n", count, count == 1 ? "" : "s");
    }
    (void)fflush(stdout); /* main() checks standard output at the end. */
    (void)fputs(copies_note, stderr);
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
        (void)report_error("nothing was purged");
        return TRILITH_ERROR;
    }

    struct strbuf path = {.count = 0};
    strbuf_printf(&path, "/v1/versions?%s=", is_key ? "key" : "prefix");
    strbuf_add_escaped(&path, subject);
    struct trilith_response response;
    enum trilith_status status = trilith_request(cli->client, "DELETE", (const char *)path.data,
                                                 NULL, 0, NULL, true, &response);
    strbuf_clear(&path);

    int code;
    json_t *root = cli_take_page(&response, status, "versions", &code);
    if (status == TRILITH_UNKNOWN)
        (void)report_error("some of the values may have been purged; repeat the command");
    if (root != NULL) print_result(cli, root);
    json_decref(root);

    /* Only a node that is too old responds with 404, which does not mean that nothing is kept. */
    return code == TRILITH_NOT_FOUND ? TRILITH_ERROR : code;
}
