/* lease.c - the verb lease: grant, renew, keep, list, show and revoke. */

#include <inttypes.h>
#include <jansson.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#include "../common/cli.h"
#include "trilith/base/decimal.h"

#define PAUSE_MS 100u

/* Prints the response as JSON, as a table, or in raw format only its member `raw_name`. */
static int finish(const struct cli *cli, enum trilith_status status,
                  struct trilith_response *response, const char *raw_name)
{
    int code;
    json_t *root = cli_take_page(response, status, "lease", &code);
    if (root == NULL) return code;

    bool is_revoked = json_object_get(root, "deleted") != NULL;
    unsigned long long number = cli_json_number(root, is_revoked ? "deleted" : "ttl");
    if (cli->format == CLI_FORMAT_JSON) {
        cli_print_json_line(root);
    } else if (cli->format == CLI_FORMAT_TABLE) {
        static struct cli_table table;
        cli_table_begin(&table, (const char *const[]){"LEASE", is_revoked ? "DELETED" : "TTL"}, 2);
        cli_table_set(&table, 1, 0, "%s", cli_json_text(root, "lease"));
        cli_table_set(&table, 1, 1, "%llu", number);
        cli_table_print(&table);
    } else if (json_is_string(json_object_get(root, raw_name))) {
        (void)puts(cli_json_text(root, raw_name));
    } else {
        (void)printf("%llu\n", number);
    }
    json_decref(root);
    return code;
}

static int renew(struct cli *cli, uint64_t lease)
{
    struct trilith_response response;
    return finish(cli, trilith_lease_renew(cli->client, lease, 0, &response), &response, "ttl");
}

static int revoke_lease(struct cli *cli, uint64_t lease)
{
    struct trilith_response response;
    enum trilith_status status =
        trilith_lease_revoke(cli->client, lease, &cli->options->write, &response);
    return finish(cli, status, &response, "deleted");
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
                (void)fprintf(stderr, "trilith: lease: %s; still trying\n", response.message);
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
    free(key.data);
}

/* Prints one line for each key, and returns the exit code. */
static int print_keys(const struct cli *cli, const json_t *keys)
{
    for (size_t i = 0; i < json_array_size(keys); i++) {
        if (cli->format != CLI_FORMAT_RAW) {
            print_plain_key(json_array_get(keys, i));
        } else if (!cli_print_raw_key(json_array_get(keys, i), "lease")) {
            return TRILITH_ERROR;
        }
        (void)putchar('\n');
    }
    return TRILITH_OK;
}

static int print_lease(const struct cli *cli, json_t *root)
{
    const json_t *keys = json_object_get(root, "keys");
    if (cli->format == CLI_FORMAT_JSON) {
        (void)json_object_del(root, "next");
        (void)json_object_del(root, "next_encoding");
        cli_print_json_line(root);
        return TRILITH_OK;
    }

    if (cli->format == CLI_FORMAT_TABLE) {
        static struct cli_table table;
        cli_table_begin(&table, (const char *const[]){"LEASE", "TTL", "REMAINING", "KEYS"}, 4);
        cli_table_set(&table, 1, 0, "%s", cli_json_text(root, "lease"));
        cli_table_set(&table, 1, 1, "%llu", cli_json_number(root, "ttl"));
        cli_table_set(&table, 1, 2, "%llu", cli_json_number(root, "remaining"));
        cli_table_set(&table, 1, 3, "%zu", json_array_size(keys));
        cli_table_print(&table);
    }
    return print_keys(cli, keys);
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

static void print_listed(const struct cli *cli, const json_t *lease, struct cli_table *table)
{
    if (cli->format == CLI_FORMAT_JSON) {
        cli_print_json_line(lease);
    } else if (cli->format != CLI_FORMAT_TABLE) {
        (void)puts(cli_json_text(lease, "lease"));
    } else {
        uint32_t row = cli_table_next_row(table);
        cli_table_set(table, row, 0, "%s", cli_json_text(lease, "lease"));
        cli_table_set(table, row, 1, "%llu", cli_json_number(lease, "ttl"));
        cli_table_set(table, row, 2, "%llu", cli_json_number(lease, "remaining"));
        cli_table_set(table, row, 3, "%s", cli_json_number(lease, "tablet") != 0 ? "yes" : "no");
        cli_table_set(table, row, 4, "%s", cli_json_text(lease, "owner"));
    }
}

static int list(struct cli *cli)
{
    static struct cli_table table;
    cli_table_begin(&table, (const char *const[]){"LEASE", "TTL", "REMAINING", "TAGGED", "OWNER"},
                    5);
    char path[64] = "/v1/leases";
    for (bool has_next = true; has_next;) {
        struct trilith_response response;
        enum trilith_status status =
            trilith_request(cli->client, "GET", path, NULL, 0, NULL, false, &response);
        int code;
        json_t *page = cli_parse_or_report(&response, status, "lease", &code);
        trilith_response_clear(&response);
        if (page == NULL) return code;

        const json_t *leases = json_object_get(page, "leases");
        for (size_t i = 0; i < json_array_size(leases); i++)
            print_listed(cli, json_array_get(leases, i), &table);
        has_next = json_is_string(json_object_get(page, "next"));
        (void)snprintf(path, sizeof path, "/v1/leases?after=%.20s", cli_json_text(page, "next"));
        json_decref(page);
    }
    if (cli->format == CLI_FORMAT_TABLE) cli_table_print(&table);
    return TRILITH_OK;
}

int cli_lease(struct cli *cli)
{
    const char *action = cli->args[0];
    if (strcmp(action, "grant") == 0) {
        struct trilith_response response;
        enum trilith_status status = trilith_lease_grant_tagged(
            cli->client, cli->options->write.ttl_s, cli->options->lease.tag,
            cli->options->lease.tag_bytes, &cli->options->write, &response);
        return finish(cli, status, &response, "lease");
    }
    if (strcmp(action, "list") == 0) return list(cli);

    uint64_t lease;
    if (!parse_u64_between(bytes_of(cli->args[1]), 1, INT64_MAX, &lease)) {
        (void)fprintf(stderr,
                      "trilith: lease: an id is a number from 1 to %" PRId64 ", not \"%s\"\n",
                      INT64_MAX, cli->args[1]);
        return TRILITH_USAGE;
    }

    if (strcmp(action, "renew") == 0) return renew(cli, lease);
    if (strcmp(action, "keep") == 0) return keep(cli, lease);
    return strcmp(action, "show") == 0 ? show(cli, lease) : revoke_lease(cli, lease);
}
