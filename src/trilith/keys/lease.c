/* lease.c - the verb lease: grant, renew, keep, list, show and revoke. */

#include <inttypes.h>
#include <jansson.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#include "../common/records.h"
#include "../common/report.h"
#include "trilith/base/decimal.h"

#define PAUSE_MS 100u

static const struct column granted[] = {
    {"LEASE", "lease", .is_raw = true}, {"TTL", .member = "ttl"}, {}};
static const struct column renewed[] = {
    {"LEASE", .member = "lease"}, {"TTL", "ttl", .is_raw = true}, {}};
static const struct column revoked[] = {
    {"LEASE", .member = "lease"}, {"DELETED", "deleted", .is_raw = true}, {}};

static int finish(const struct cli *cli, enum trilith_status status,
                  struct trilith_response *response, const struct column *columns)
{
    int code;
    json_t *root = cli_take_page(response, status, "lease", &code);
    return root != NULL ? records_print_one(cli->format, columns, root) : code;
}

static int renew(struct cli *cli, uint64_t lease)
{
    struct trilith_response response;
    return finish(cli, trilith_lease_renew(cli->client, lease, 0, &response), &response, renewed);
}

static int revoke_lease(struct cli *cli, uint64_t lease)
{
    struct trilith_response response;
    enum trilith_status status =
        trilith_lease_revoke(cli->client, lease, &cli->options->write, &response);
    return finish(cli, status, &response, revoked);
}

/* ---- keep ---- */

static bool is_stopped(const struct cli *cli)
{
    return cli->is_stopped != NULL && cli->is_stopped(NULL);
}

/* Sleeps until `time_ms` of CLOCK_BOOTTIME, which also runs while the machine is suspended. Ctrl-C
 * in the shell ends the sleep early. */
static void sleep_until(const struct cli *cli, uint64_t time_ms)
{
    const struct timespec time = {.tv_sec = (time_t)(time_ms / 1000),
                                  .tv_nsec = (long)(time_ms % 1000) * 1000000L};
    while (!is_stopped(cli) && clock_nanosleep(CLOCK_BOOTTIME, TIMER_ABSTIME, &time, NULL) != 0) {
    }
}

/* Renews the lease until interrupted. Keeps retrying during an outage, because a lease does not age
 * while the cluster has no leader. */
static int keep(struct cli *cli, uint64_t lease)
{
    uint32_t ttl_s = 0;
    bool is_waiting = false;
    int code = TRILITH_OK;
    while (code == TRILITH_OK && !is_stopped(cli)) {
        uint64_t sent_ms = trilith_lock_clock_ms();
        struct trilith_response response;
        enum trilith_status status = trilith_lease_renew(cli->client, lease, ttl_s, &response);

        /* An outage is tolerated only after a first renewal has succeeded, which sets ttl_s. */
        bool is_outage = (status == TRILITH_UNAVAILABLE || status == TRILITH_UNKNOWN) &&
                         !cli_is_denied(&response);
        if (status == TRILITH_OK) {
            ttl_s = response.ttl_s;
            sleep_until(cli, sent_ms + (uint64_t)ttl_s * 1000u / 3);
        } else if (is_outage && ttl_s != 0) {
            if (!is_waiting && !is_stopped(cli)) {
                (void)report_error("%s; still trying", response.message);
            }
            sleep_until(cli, trilith_lock_clock_ms() + PAUSE_MS);
        } else {
            code = cli_report(&response, status, "lease");
        }

        is_waiting = status != TRILITH_OK;
        trilith_response_clear(&response);
    }
    return code;
}

/* ---- show ---- */

static void print_plain_key(const json_t *item)
{
    struct cli_bytes key = cli_decode(item, "key", "key_encoding");
    if (!key.is_text) (void)printf("(%zu bytes)", key.count);
    for (size_t at = 0; at < key.count && key.is_text; at++) {
        (void)putchar(cli_plain_byte(key.data, key.count, at));
    }
    (void)putchar('\n');
    free(key.data);
}

static void show_count(struct strbuf *cell, const json_t *row, const char *member)
{
    strbuf_printf(cell, "%zu", json_array_size(json_object_get(row, member)));
}

static int print_lease(const struct cli *cli, json_t *root)
{
    static const struct column columns[] = {{"LEASE", .member = "lease"},
                                            {"TTL", .member = "ttl"},
                                            {"REMAINING", .member = "remaining"},
                                            {"KEYS", "keys", .show = show_count},
                                            {}};
    static const struct column key_columns[] = {{"KEY", "key", .is_raw = true}, {}};
    (void)json_object_del(root, "next");
    (void)json_object_del(root, "next_encoding");
    if (cli->format != CLI_FORMAT_RAW)
        (void)records_print_one(cli->format, columns, json_incref(root));

    /* A table would cut the keys. */
    const json_t *keys = json_object_get(root, "keys");
    int code = TRILITH_OK;
    for (size_t i = 0; i < json_array_size(keys) && code == TRILITH_OK; i++) {
        json_t *key = json_array_get(keys, i);
        if (cli->format == CLI_FORMAT_TABLE) print_plain_key(key);
        if (cli->format != CLI_FORMAT_RAW) continue;
        struct records records = records_begin(cli->format, key_columns);
        if (!records_add(&records, json_incref(key))) code = TRILITH_ERROR;
    }
    return code;
}

/* Prints a lease and its keys, after merging the keys of all pages into the first page. */
static int show(struct cli *cli, uint64_t lease)
{
    json_t *root = NULL;
    struct cli_bytes after = {};
    int code;
    do {
        struct trilith_response response;
        enum trilith_status status =
            trilith_lease_get(cli->client, lease, after.data, after.count, &response);
        json_t *page = cli_take_page(&response, status, "lease", &code);
        free(after.data);
        after = cli_decode(page, "next", "next_encoding");

        if (root == NULL) {
            root = page;
            continue;
        }
        (void)json_array_extend(json_object_get(root, "keys"), json_object_get(page, "keys"));
        json_decref(page);
    } while (after.data != NULL);

    if (code == TRILITH_OK) code = print_lease(cli, root);
    json_decref(root);
    return code;
}

/* ---- list ---- */

static void show_tagged(struct strbuf *cell, const json_t *row, const char *member)
{
    strbuf_add(cell, bytes_of(cli_json_number(row, member) != 0 ? "yes" : "no"));
}

static int list(struct cli *cli)
{
    static const struct column columns[] = {
        {"LEASE", "lease", .is_raw = true},   {"TTL", .member = "ttl"},
        {"REMAINING", .member = "remaining"}, {"TAGGED", "tablet", .show = show_tagged},
        {"OWNER", .member = "owner"},         {}};
    struct records records = records_begin(cli->format, columns);
    char path[64] = "/v1/leases";
    for (bool has_next = true; has_next;) {
        struct trilith_response response;
        enum trilith_status status =
            trilith_request(cli->client, "GET", path, NULL, 0, NULL, false, &response);
        int code;
        json_t *page = cli_parse_or_report(&response, status, "lease", &code);
        trilith_response_clear(&response);
        if (page == NULL) return records_end(&records, code);

        const json_t *leases = json_object_get(page, "leases");
        for (size_t i = 0; i < json_array_size(leases); i++)
            (void)records_add(&records, json_incref(json_array_get(leases, i)));
        has_next = json_is_string(json_object_get(page, "next"));
        (void)snprintf(path, sizeof path, "/v1/leases?after=%.20s", cli_json_text(page, "next"));
        json_decref(page);
    }
    return records_end(&records, TRILITH_OK);
}

int cli_lease(struct cli *cli)
{
    const char *action = cli->args[0];
    if (strcmp(action, "grant") == 0) {
        struct trilith_response response;
        enum trilith_status status = trilith_lease_grant_tagged(
            cli->client, cli->options->write.ttl_s, cli->options->lease.tag,
            cli->options->lease.tag_bytes, &cli->options->write, &response);
        return finish(cli, status, &response, granted);
    }
    if (strcmp(action, "list") == 0) return list(cli);

    uint64_t lease;
    if (!parse_u64_between(bytes_of(cli->args[1]), 1, INT64_MAX, &lease)) {
        (void)report_error("an id is a number from 1 to %" PRId64 ", not \"%s\"", INT64_MAX,
                           cli->args[1]);
        return TRILITH_USAGE;
    }

    if (strcmp(action, "renew") == 0) return renew(cli, lease);
    if (strcmp(action, "keep") == 0) return keep(cli, lease);
    return strcmp(action, "show") == 0 ? show(cli, lease) : revoke_lease(cli, lease);
}
