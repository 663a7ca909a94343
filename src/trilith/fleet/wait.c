/* wait.c - see wait.h. */

#include "wait.h"

#include <inttypes.h>

#include "../common/report.h"
#include "../versions/releases.h"
#include "hosts.h"
#include "trilith/base/clock.h"

constexpr uint32_t TIMEOUT_MS = 600'000; /* twice the time that a mirror gives its command */
/* The pause is a part of the time so far, so a long rollout costs few more reads than a short. */
constexpr uint32_t PAUSE_MS_MIN = 100;
constexpr uint32_t PAUSE_MS_MAX = 2000;
constexpr uint32_t REFRESH_MS = 3000; /* how often the prefixes themselves are read */
/* A rollback is recorded after its keys are written, so a changed state must last this long. */
constexpr uint32_t RECORD_DELAY_MS = 1000;
constexpr uint32_t PROGRESS_MS = 1000;
constexpr uint32_t NAMED_HOSTS_MAX = 10;

struct waiting {
    struct hosts hosts;
    uint64_t release_number;
    uint64_t refreshed_ms; /* when the present states were last read */
    uint64_t settled_ms;   /* the time before which they are too new for a success */
    uint64_t printed_ms;
    uint32_t printed_count; /* the hosts that had applied the state at the last line of progress */
    struct strbuf rollback; /* the description of a later rollback, or empty */
};

/* Returns the state of the rollout, but no success while the present states are too new. */
static enum rollout_state judge(const struct waiting *waiting)
{
    const enum rollout_state state = waiting->hosts.rollout.state;
    bool is_early = state == ROLLOUT_DELIVERED && clock_monotonic_ms() < waiting->settled_ms;
    return is_early ? ROLLOUT_PENDING : state;
}

/* ---- reading ---- */

static enum trilith_status find_rollback(struct waiting *waiting)
{
    struct hosts *hosts = &waiting->hosts;
    const struct bytes prefix = bytes_of(hosts->prefix);
    [[gnu::cleanup(releases_clear)]] struct releases releases;
    trilith_response_clear(&hosts->response);
    enum trilith_status status = releases_read(hosts->cli, prefix, &releases, &hosts->response);

    const struct release_record *record = releases_find(&releases, prefix);
    for (uint32_t i = 0; status == TRILITH_OK && record != NULL && i < record->count; i++) {
        const struct release *release = &record->all[i];
        if (!release->is_rollback || release->number <= waiting->release_number) continue;
        strbuf_printf(&waiting->rollback, "release %" PRIu64 "%s%s", release->number,
                      release->author[0] != '\0' ? " by " : "", release->author);
        break;
    }
    return status;
}

/* Reads the hosts. Before any verdict, it checks that the states that it has judged by are still
 * the present ones, and that they do not come from a rollback. */
static enum trilith_status poll_hosts(struct waiting *waiting, enum rollout_state *out_verdict)
{
    *out_verdict = ROLLOUT_PENDING;
    enum trilith_status status = hosts_read(&waiting->hosts);
    if (status != TRILITH_OK) return status;
    const enum rollout_state verdict = judge(waiting);
    if (verdict == ROLLOUT_PENDING && clock_monotonic_ms() < waiting->refreshed_ms + REFRESH_MS)
        return TRILITH_OK;

    bool has_changed;
    status = hosts_refresh(&waiting->hosts, &has_changed);
    waiting->refreshed_ms = clock_monotonic_ms();
    if (has_changed) waiting->settled_ms = waiting->refreshed_ms + RECORD_DELAY_MS;
    if (status == TRILITH_OK) status = find_rollback(waiting);
    if (status != TRILITH_OK) return status;

    if (waiting->rollback.count == 0 && !has_changed) *out_verdict = verdict;
    return TRILITH_OK;
}

/* ---- printing ---- */

static void print_progress(struct waiting *waiting)
{
    const struct hosts *hosts = &waiting->hosts;
    const uint32_t count = hosts->rollout.counts[HOST_APPLIED],
                   live_count = hosts->rollout.live_count;
    if (count == waiting->printed_count || count == live_count ||
        clock_monotonic_ms() < waiting->printed_ms + PROGRESS_MS)
        return;
    report_line("Waiting for %" PRIu32 " of %" PRIu32 " host%s.", live_count - count, live_count,
                live_count == 1 ? "" : "s");
    waiting->printed_count = count;
    waiting->printed_ms = clock_monotonic_ms();
}

/* Prints the first hosts that are in a state, with the words that follow each name. */
static void print_hosts(const struct hosts *hosts, enum host_state state, const char *words)
{
    uint32_t count = 0;
    for (uint32_t i = 0; i < hosts->rollout.count; i++) {
        const struct host *host = &hosts->rollout.all[i];
        if (host->state != state || count++ >= NAMED_HOSTS_MAX) continue;
        report_note("%s (%s, wave %" PRIu32 ") %s%s%s", host_name(host),
                    host->directory != NULL ? host->directory : "-", host->wave, words,
                    host->reason.count > 0 ? ": " : "",
                    host->reason.count > 0 ? (const char *)host->reason.data : "");
    }
    if (count > NAMED_HOSTS_MAX) {
        report_note("`trilith hosts %s` lists %" PRIu32 " more in that state", hosts->prefix,
                    count - NAMED_HOSTS_MAX);
    }
}

/* Prints the verdict, and returns the exit code. */
static int conclude(const struct waiting *waiting, enum rollout_state verdict)
{
    const struct hosts *hosts = &waiting->hosts;
    const uint32_t count = hosts->rollout.counts[HOST_APPLIED],
                   live_count = hosts->rollout.live_count;
    print_hosts(hosts, HOST_SILENT, "is silent");
    if (waiting->rollback.count > 0) {
        return report_exit(TRILITH_ERROR, "%s was rolled back meanwhile, in %s", hosts->prefix,
                           (const char *)waiting->rollback.data);
    }

    switch (verdict) {
    case ROLLOUT_DELIVERED:
        report_line("%" PRIu32 " host%s applied it.", count, count == 1 ? " has" : "s have");
        return TRILITH_OK;
    case ROLLOUT_REJECTED:
        print_hosts(hosts, HOST_REJECTED, "has rejected it");
        return report_exit(
            TRILITH_ERROR,
            "the release is rejected, but stays in %s; sync a fix, or run `trilith rollback %s%s`",
            hosts->prefix, hosts->prefix, strcmp(report_verb(), "sync") == 0 ? "" : " --to NUMBER");
    case ROLLOUT_NO_HOSTS:
        return report_exit(TRILITH_ERROR,
                           "no host of %s is live; only a mirror with --wave reports",
                           hosts->prefix);
    default:
        break;
    }

    print_hosts(hosts, HOST_BEHIND, "is behind");
    print_hosts(hosts, HOST_WAITING, "waits");
    return report_exit(TRILITH_ERROR,
                       "the time is up, and %" PRIu32 " of %" PRIu32
                       " live hosts have applied the present state; the rollout continues",
                       count, live_count);
}

static void add_fields(const struct hosts *hosts, bool is_delivered, json_t *result)
{
    json_t *counts = json_object(), *unapplied = json_array();
    for (enum host_state state = 0; state < HOST_STATES_COUNT; state++)
        cli_json_put_number(counts, host_state_names[state], hosts->rollout.counts[state]);
    for (uint32_t i = 0; i < hosts->rollout.count; i++) {
        const struct host *host = &hosts->rollout.all[i];
        if (host->state != HOST_APPLIED) (void)json_array_append_new(unapplied, host_json(host));
    }
    cli_json_put(result, "delivered", json_boolean(is_delivered));
    cli_json_put(result, "hosts", counts);
    cli_json_put(result, "unapplied", unapplied);
}

int fleet_wait(const struct cli *cli, const char *prefix, uint64_t release_number, json_t *result)
{
    const uint64_t began_ms = clock_monotonic_ms();
    const uint64_t end_ms = began_ms + (cli->has_timeout ? cli->timeout_ms : TIMEOUT_MS);
    struct waiting waiting = {.hosts = {.cli = cli, .prefix = prefix},
                              .release_number = release_number,
                              .refreshed_ms = began_ms,
                              .printed_count = UINT32_MAX};
    enum rollout_state verdict;
    enum trilith_status status;
    for (;;) {
        status = poll_hosts(&waiting, &verdict);
        const uint64_t now_ms = clock_monotonic_ms();
        bool may_continue = status == TRILITH_OK || status == TRILITH_UNAVAILABLE;
        bool has_ended = verdict != ROLLOUT_PENDING || waiting.rollback.count > 0;
        if (has_ended || !may_continue || now_ms >= end_ms) break;

        if (status == TRILITH_OK) print_progress(&waiting);
        uint64_t pause_ms = TL_MIN(TL_MAX((now_ms - began_ms) / 8, PAUSE_MS_MIN), PAUSE_MS_MAX);
        clock_sleep_ms((uint32_t)TL_MIN(pause_ms, end_ms - now_ms));
    }

    /* The exit code of an outage would claim that nothing was written. */
    int code = status == TRILITH_OK ? conclude(&waiting, verdict)
                                    : report_exit(TRILITH_ERROR,
                                                  "the keys are written, but the hosts' reports "
                                                  "cannot be read: %s",
                                                  waiting.hosts.response.message);
    if (verdict == ROLLOUT_REJECTED || verdict == ROLLOUT_DELIVERED)
        release_mark(cli, prefix, release_number, verdict == ROLLOUT_REJECTED);
    add_fields(&waiting.hosts, code == TRILITH_OK, result);
    hosts_clear(&waiting.hosts);
    strbuf_clear(&waiting.rollback);
    return code;
}
