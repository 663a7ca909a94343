/* bench.c - the verb bench: measures a running cluster with temporary keys. */

#include <inttypes.h>
#include <signal.h>
#include <stdio.h>
#include <string.h>
#include <sys/random.h>

#include "../common/report.h"
#include "../cluster/cluster.h"
#include "../load/load.h"
#include "trilith/base/assert.h"

static volatile sig_atomic_t is_stopped;

static void on_signal(int number)
{
    (void)number;
    is_stopped = 1;
}

/* Installs signal handlers. The first signal ends the measurement, so that the keys are still
 * deleted. A second signal ends the program. */
static void catch_signals(void)
{
    struct sigaction action = {.sa_handler = on_signal, .sa_flags = (int)SA_RESETHAND};
    static const int numbers[] = {SIGINT, SIGTERM, SIGHUP};
    for (size_t i = 0; i < TL_COUNT_OF(numbers); i++) {
        int rc = sigaction(numbers[i], &action, NULL);
        TL_ASSERT(rc == 0);
    }
}

/* Returns whether the load ended because the credentials were refused, and prints the reason. */
static bool report_denial(const struct load_result *result)
{
    if (result->denial[0] == '\0') return false;
    (void)report_error("%s", result->denial);
    return true;
}

/* Sends one request for each key, and returns how many succeeded. */
static uint64_t ask_each_key(const struct load_settings *load, enum load_mode mode)
{
    struct load_settings each = *load;
    each.mode = mode;
    each.is_once = true;
    if (mode == LOAD_DELETE) each.is_stopped = NULL;
    struct load_result result;
    (void)load_run(&each, &result);
    (void)report_denial(&result);
    return result.ok_count + (mode == LOAD_DELETE ? result.not_found_count : 0);
}

static void print_result(const struct cli *cli, const struct load_result *result)
{
    if (cli->format == CLI_FORMAT_JSON) {
        load_print_json(result);
        return;
    }
    static const char *const heads[] = {"RESPONSES/S", "P50", "P99", "MAX", "FAILED"};
    static struct cli_table table;
    cli_table_begin(&table, heads, TL_COUNT_OF(heads));
    cli_table_set(&table, 1, 0, "%.0f", result->ok_per_s);
    const uint32_t times_us[] = {result->p50_us, result->p99_us, result->max_us};
    for (uint32_t i = 0; i < TL_COUNT_OF(times_us); i++) {
        cli_table_set(&table, 1, 1 + i, "%.2f ms", times_us[i] / 1000.0);
    }
    /* All keys exist, so one that is not found is a failure. */
    cli_table_set(&table, 1, 4, "%" PRIu64, result->failed_count + result->not_found_count);
    cli_table_print(&table);
}

static int measure(const struct cli *cli, const struct load_settings *load)
{
    uint64_t written_count = ask_each_key(load, LOAD_PUT);
    if (written_count < load->keys_count) {
        return report_exit(TRILITH_ERROR, "%s after %" PRIu64 " of %u keys were written",
                           is_stopped != 0 ? "stopped" : "requests failed", written_count,
                           load->keys_count);
    }
    struct load_result result;
    bool is_complete = load_run(load, &result);
    if (!is_complete && !report_denial(&result)) {
        (void)report_error("the nodes no longer respond");
    }
    print_result(cli, &result);
    return is_complete && result.ok_count > 0 ? TRILITH_OK : TRILITH_ERROR;
}

/* Returns whether the token may write the keys. It deletes a key that does not exist, so that a
 * refusal leaves nothing to clean up. */
static bool check_rights(const struct cli *cli, const char *prefix)
{
    if (cli->credentials == NULL) return true;
    struct trilith_response response;
    enum trilith_status status =
        trilith_delete(cli->client, prefix, strlen(prefix), NULL, &response);
    bool is_denied = cli_is_denied(&response);
    if (is_denied) (void)cli_report(&response, status, "bench: keys below trilith-bench/");
    trilith_response_clear(&response);
    return !is_denied;
}

int cli_bench(struct cli *cli)
{
    /* The survey only checks that the endpoints lead to one cluster. */
    struct cli_survey survey;
    int code = cli_survey_begin(cli, "bench", &survey);
    cli_survey_end(&survey);
    if (code != TRILITH_OK) return code;

    /* A random prefix keeps the keys apart from the user's, and from those of another run. */
    uint64_t id;
    if (getrandom(&id, sizeof id, 0) != sizeof id) return TRILITH_ERROR;
    char path[64];
    const char *prefix = path + strlen("/v1/kv/");
    (void)snprintf(path, sizeof path, "/v1/kv/trilith-bench/%016" PRIx64 "/", id);
    if (!check_rights(cli, prefix)) return TRILITH_ERROR;

    const struct load_family family = {"kv", path, "", "", NULL, prefix};
    struct load_settings load = *cli->options->bench;
    load.targets = cli->endpoints;
    load.credentials = cli->credentials;
    load.family = &family;
    load.is_unrouted = cli->is_unrouted;
    load.is_stopped = &is_stopped;

    (void)fprintf(stderr, "Writes %u keys below %s, measures for %u s, and deletes the keys.\n",
                  load.keys_count, prefix, load.seconds);
    catch_signals();
    code = measure(cli, &load);

    uint64_t deleted_count = ask_each_key(&load, LOAD_DELETE);
    if (deleted_count < load.keys_count) {
        return report_exit(TRILITH_ERROR, "%" PRIu64 " keys below %s could not be deleted",
                           load.keys_count - deleted_count, prefix);
    }
    return code;
}
