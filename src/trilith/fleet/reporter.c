/* reporter.c - see reporter.h.
 *
 * Invariants:
 *   1. The report names the host's other keys, so a restarted mirror finds them with one read.
 *   2. Each write has the report's revision as its condition, so a delayed one changes nothing.
 *   3. After a failure, the report is read again before any write. The client changes its cluster
 *      only in a request that fails, so that read also keeps the writes out of a foreign cluster.
 */

#include "reporter.h"

#include <inttypes.h>
#include <jansson.h>
#include <limits.h>
#include <unistd.h>

#include "../common/report.h"
#include "../keys/prefix.h"
#include "trilith/base/alloc.h"
#include "trilith/base/clock.h"
#include "trilith/base/hash.h"
#include "trilith/base/utf8.h"
#include "trilith/diagnosis/host_keys.h"

constexpr uint32_t LIVE_TTL_S = 60;
/* All hosts renew at the same multiples of these periods on their wall clocks. Their writes then
 * share a few commits, which are what wears the nodes' disks. */
constexpr uint32_t RENEWAL_PERIOD_S = LIVE_TTL_S / 3;
constexpr uint32_t REWRITE_PERIOD_S = 3600;
constexpr uint32_t REPORT_TTL_S = 24 * 3600 + REWRITE_PERIOD_S;

constexpr uint32_t TIMEOUT_MS = 5000; /* short, because the mirror does nothing else meanwhile */
constexpr uint32_t PAUSE_MS_MIN = 500;
constexpr uint32_t PAUSE_MS_MAX = 10'000;
/* A quick command ends within this time, and its switch then costs only one write. */
constexpr uint32_t WITHDRAWAL_DELAY_MS = 1000;
constexpr uint32_t REASON_BYTES = 100;
constexpr uint64_t NEVER = UINT64_MAX;

/* What the names of a host's keys depend on. */
struct standing {
    uint32_t wave; /* 0 if the host has no keys */
    uint64_t applied, rejected;
};

struct reporter {
    const struct cli *cli;
    const char *prefix;
    struct trilith_client *client;
    char cluster[TRILITH_CLUSTER_BYTES]; /* empty until the host may report */
    char host[HOST_NAME_MAX + 1];
    char *directory;
    struct strbuf base, id;

    /* What the host has to report. */
    struct standing own;
    char position[TRILITH_POSITION_BYTES]; /* that of the last applied state, or empty */
    char rejection[REASON_BYTES], trouble[REASON_BYTES];
    bool inherits; /* true until the report of an earlier run has been read, or is outdated */
    bool had_files;

    /* What the cluster has. */
    struct standing stored;
    uint64_t revision;  /* the report's revision, or 0 if it must be read */
    uint64_t renewed_s; /* the wall clock's time at the last write or renewal */
    uint64_t write_ms;  /* when a change is to be written, or NEVER */
    uint64_t resume_ms; /* the end of the pause after a failure */
    uint32_t pause_ms;
    struct strbuf failure; /* the cause of the last failure, if that still lasts */

    /* The state that waits for the lower waves. */
    struct {
        uint64_t digest, began_ms, due_ms;
        struct strbuf reason;
    } turn;
    bool has_no_tablets;
};

struct reporter *reporter_create(const struct cli *cli, const char *endpoints, const char *prefix,
                                 const char *directory, bool has_files)
{
    struct reporter *reporter = xmalloc(sizeof *reporter);
    *reporter = (struct reporter){.cli = cli,
                                  .prefix = prefix,
                                  .client = cli_connect(cli, endpoints, TIMEOUT_MS),
                                  .directory = xstrdup(directory),
                                  .own = {.wave = cli->options->config.wave},
                                  .inherits = true,
                                  .had_files = has_files,
                                  .write_ms = clock_monotonic_ms() + WITHDRAWAL_DELAY_MS};
    TL_ASSERT(reporter->client != NULL);
    /* The first endpoint leads the prefix's tablet if that matters, and one connection suffices. */
    trilith_client_set_routing(reporter->client, false);

    (void)gethostname(reporter->host, sizeof reporter->host - 1); /* The name may stay empty. */
    utf8_mask_unprintable(reporter->host);
    utf8_mask_unprintable(reporter->directory);
    host_keys_add_base(prefix, &reporter->base);
    strbuf_printf(&reporter->id, "%s-%016" PRIx64, reporter->host,
                  hash_checksum(bytes_of(directory)));
    return reporter;
}

/* ---- what the host has to report ---- */

/* Replaces a text, and has it written at the next tick if it differs. */
static void set_text(struct reporter *reporter, char *field, size_t field_bytes, const char *text)
{
    if (strcmp(field, text) == 0) return;
    (void)snprintf(field, field_bytes, "%s", text);
    utf8_mask_unprintable(field); /* An inherited text may have been cut within a character. */
    reporter->write_ms = 0;
}

void reporter_set_cluster(struct reporter *reporter, const char *cluster)
{
    if (reporter == NULL || strcmp(reporter->cluster, cluster) == 0) return;
    if (reporter->cluster[0] != '\0') reporter->write_ms = reporter->resume_ms = 0;
    (void)snprintf(reporter->cluster, sizeof reporter->cluster, "%s", cluster);
    reporter->revision = 0;
}

void reporter_apply(struct reporter *reporter, uint64_t digest, const char *position)
{
    if (reporter == NULL) return;
    reporter->inherits = false;
    reporter_reject(reporter, STATE_DIGEST_NONE, "");
    reporter_set_trouble(reporter, "");
    if (reporter->own.applied == digest) return;

    reporter->own.applied = digest;
    set_text(reporter, reporter->position, sizeof reporter->position, position);
    reporter->write_ms = 0;
}

void reporter_withdraw(struct reporter *reporter)
{
    if (reporter == NULL || reporter->own.applied == STATE_DIGEST_NONE) return;
    reporter->own.applied = STATE_DIGEST_NONE;
    reporter->write_ms = TL_MIN(reporter->write_ms, clock_monotonic_ms() + WITHDRAWAL_DELAY_MS);
}

void reporter_reject(struct reporter *reporter, uint64_t digest, const char *reason)
{
    if (reporter == NULL) return;
    if (reporter->own.rejected != digest) reporter->write_ms = 0;
    reporter->own.rejected = digest;
    set_text(reporter, reporter->rejection, sizeof reporter->rejection, reason);
}

void reporter_set_trouble(struct reporter *reporter, const char *trouble)
{
    if (reporter != NULL) set_text(reporter, reporter->trouble, sizeof reporter->trouble, trouble);
}

/* ---- reading and writing the keys ---- */

/* Returns one of the host's keys, or an empty text if a host of this standing lacks it. */
static struct strbuf key_of(const struct reporter *reporter, const struct standing *standing,
                            enum host_key_kind kind)
{
    const struct host_key key = {.kind = kind,
                                 .wave = standing->wave,
                                 .digest =
                                     kind == HOST_KEY_LIVE ? standing->applied : standing->rejected,
                                 .id = strbuf_bytes(&reporter->id)};
    struct strbuf text = {};
    if (key.wave == 0 || (kind == HOST_KEY_REJECTED && key.digest == STATE_DIGEST_NONE))
        return text;
    strbuf_add(&text, strbuf_bytes(&reporter->base));
    host_key_add(&key, &text);
    return text;
}

/* Returns the status of a response, or an error if it has come from another cluster. */
static enum trilith_status check_cluster(const struct reporter *reporter,
                                         enum trilith_status status,
                                         struct trilith_response *response)
{
    if (status != TRILITH_OK || strcmp(response->cluster, reporter->cluster) == 0) return status;
    (void)snprintf(response->message, sizeof response->message, "another cluster responds");
    return TRILITH_ERROR;
}

/* Continues the report of an earlier run. A rejection must outlast a restart. The applied state is
 * not inherited, because the files may have changed since. */
static void inherit(struct reporter *reporter, const json_t *report)
{
    reporter->inherits = false;
    const char *position = json_string_value(json_object_get(report, "position"));
    if (position != NULL && reporter->had_files)
        set_text(reporter, reporter->position, sizeof reporter->position, position);
    if (reporter->own.rejected == STATE_DIGEST_NONE && reporter->stored.rejected != 0)
        reporter_reject(reporter, reporter->stored.rejected, cli_json_text(report, "rejection"));
}

static enum trilith_status read_report(struct reporter *reporter, struct trilith_response *response)
{
    [[gnu::cleanup(strbuf_clear)]] struct strbuf key =
        key_of(reporter, &reporter->own, HOST_KEY_REPORT);
    enum trilith_status status = trilith_get(reporter->client, key.data, key.count, NULL, response);
    bool is_absent = status == TRILITH_NOT_FOUND;
    status = check_cluster(reporter, is_absent ? TRILITH_OK : status, response);
    if (status != TRILITH_OK) return status;

    [[gnu::cleanup(json_decrefp)]] json_t *report = is_absent ? NULL : cli_parse_json(response);
    reporter->revision = is_absent ? TRILITH_REVISION_ABSENT : response->revision;
    reporter->stored =
        (struct standing){.wave = (uint32_t)cli_json_number(report, "wave"),
                          .applied = strtoull(cli_json_text(report, "applied"), NULL, 10),
                          .rejected = strtoull(cli_json_text(report, "rejected"), NULL, 10)};
    if (reporter->inherits) inherit(reporter, report);
    trilith_response_clear(response);
    return TRILITH_OK;
}

/* Returns the value of the report as a malloced string. JSON's numbers cannot hold the digests. */
static char *format_report(const struct reporter *reporter)
{
    [[gnu::cleanup(json_decrefp)]] json_t *report =
        json_pack("{s:s, s:s, s:i, s:o, s:s, s:o, s:s, s:s}", "host", reporter->host, "directory",
                  reporter->directory, "wave", (int)reporter->own.wave, "applied",
                  json_sprintf("%" PRIu64, reporter->own.applied), "position", reporter->position,
                  "rejected", json_sprintf("%" PRIu64, reporter->own.rejected), "rejection",
                  reporter->rejection, "trouble", reporter->trouble);
    char *text = json_dumps(report, JSON_COMPACT);
    TL_ASSERT(text != NULL);
    return text;
}

static struct trilith_op op_of(enum trilith_op_kind kind, const struct strbuf *key)
{
    return (struct trilith_op){.kind = kind, .key = key->data, .key_bytes = key->count};
}

/* Replaces the host's keys. A host that leaves keeps only those of a rejection. */
static enum trilith_status write_keys(struct reporter *reporter, bool is_leaving,
                                      struct trilith_response *response)
{
    enum trilith_status status =
        reporter->revision == 0 ? read_report(reporter, response) : TRILITH_OK;
    if (status != TRILITH_OK) return status;

    char *report = format_report(reporter);
    struct strbuf old_keys[HOST_KEY_KINDS_COUNT], new_keys[HOST_KEY_KINDS_COUNT];
    struct trilith_op ops[2 * HOST_KEY_KINDS_COUNT];
    size_t ops_count = 0;
    for (enum host_key_kind kind = 0; kind < HOST_KEY_KINDS_COUNT; kind++) {
        old_keys[kind] = key_of(reporter, &reporter->stored, kind);
        new_keys[kind] = key_of(reporter, &reporter->own, kind);
        bool is_kept = new_keys[kind].count > 0 &&
                       (!is_leaving || (kind != HOST_KEY_LIVE && reporter->own.rejected != 0));
        bool is_same = bytes_equal(strbuf_bytes(&old_keys[kind]), strbuf_bytes(&new_keys[kind]));
        if (old_keys[kind].count > 0 && !(is_kept && is_same))
            ops[ops_count++] = op_of(TRILITH_OP_DELETE, &old_keys[kind]);
        if (!is_kept) continue;

        struct trilith_op *put = &ops[ops_count++];
        *put = op_of(TRILITH_OP_PUT, &new_keys[kind]);
        put->value = kind == HOST_KEY_REPORT ? report : "";
        put->value_bytes = strlen(put->value);
        put->ttl_s = kind == HOST_KEY_LIVE ? LIVE_TTL_S : REPORT_TTL_S;
    }

    const struct trilith_condition condition = {.kind = TRILITH_IF_REVISION,
                                                .key = new_keys[HOST_KEY_REPORT].data,
                                                .key_bytes = new_keys[HOST_KEY_REPORT].count,
                                                .number = reporter->revision};
    const struct trilith_transaction txn = {.conditions = &condition,
                                            .conditions_count = 1,
                                            .then_ops = ops,
                                            .then_ops_count = ops_count};
    if (ops_count > 0) status = trilith_txn(reporter->client, &txn, NULL, response);
    const struct trilith_txn_result *result =
        status == TRILITH_OK && ops_count > 0 ? trilith_txn_result(response) : NULL;
    reporter->revision = result != NULL ? result->revision : 0;
    reporter->stored = reporter->own;

    for (enum host_key_kind kind = 0; kind < HOST_KEY_KINDS_COUNT; kind++) {
        strbuf_clear(&old_keys[kind]);
        strbuf_clear(&new_keys[kind]);
    }
    free(report);
    return status;
}

/* Renews the key that shows the host to be live. A touch causes no event, and without an
 * idempotency key it writes no record either. */
static enum trilith_status renew(const struct reporter *reporter, struct trilith_response *response)
{
    [[gnu::cleanup(strbuf_clear)]] struct strbuf key = key_of(reporter, &reporter->stored,
                                                              HOST_KEY_LIVE),
                                                 path = {};
    strbuf_add(&path, bytes_of("/v1/kv/"));
    strbuf_add_escaped(&path, strbuf_bytes(&key));
    strbuf_printf(&path, "?op=touch&ttl=%" PRIu32, LIVE_TTL_S);
    return trilith_request(reporter->client, "POST", (const char *)path.data, "", 0, NULL, false,
                           response);
}

/* Pauses the writes after a failure, and prints its cause if that is new. */
static void record_failure(struct reporter *reporter, enum trilith_status status,
                           const struct trilith_response *response)
{
    reporter->revision = reporter->write_ms = 0;
    reporter->resume_ms = clock_monotonic_ms() + reporter->pause_ms;
    reporter->pause_ms = TL_MIN(TL_MAX(2 * reporter->pause_ms, PAUSE_MS_MIN), PAUSE_MS_MAX);

    /* The keys have expired or were deleted, and the next write creates them again. */
    if (status == TRILITH_NOT_FOUND || status == TRILITH_CONDITION_FAILED) return;

    /* All outages count as one cause, because their messages vary from node to node. */
    const struct bytes cause = bytes_of(status == TRILITH_ERROR ? response->message : "outage");
    if (cli_is_past_limit(NULL) || bytes_equal(cause, strbuf_bytes(&reporter->failure))) return;
    strbuf_clear(&reporter->failure);
    strbuf_add(&reporter->failure, cause);
    if (strcmp(response->code, "forbidden") == 0) {
        report_warning("the host cannot report, because its token lacks --report %s; `trilith "
                       "token set` adds that right",
                       reporter->prefix);
    } else {
        report_warning("the host cannot report: %s", response->message);
    }
}

void reporter_tick(struct reporter *reporter)
{
    if (reporter == NULL || reporter->cluster[0] == '\0') return;
    const uint64_t now_ms = clock_monotonic_ms(), now_s = clock_wall_ns() / 1'000'000'000;
    const bool is_renewal_due = reporter->renewed_s != 0 &&
                                now_s / RENEWAL_PERIOD_S != reporter->renewed_s / RENEWAL_PERIOD_S;
    if (now_ms < reporter->resume_ms || (now_ms < reporter->write_ms && !is_renewal_due)) return;

    const bool is_write = reporter->write_ms != NEVER || reporter->revision == 0 ||
                          now_s / REWRITE_PERIOD_S != reporter->renewed_s / REWRITE_PERIOD_S;
    [[gnu::cleanup(trilith_response_clear)]] struct trilith_response response = {};
    enum trilith_status status =
        is_write ? write_keys(reporter, false, &response) : renew(reporter, &response);
    if (status != TRILITH_OK) {
        record_failure(reporter, status, &response);
        return;
    }

    if (reporter->failure.count > 0) report_line("the host reports again");
    strbuf_clear(&reporter->failure);
    reporter->pause_ms = 0;
    reporter->write_ms = NEVER;
    reporter->renewed_s = now_s;
}

void reporter_destroy(struct reporter *reporter)
{
    if (reporter == NULL) return;
    cli_begin_cleanup();
    reporter->revision = 0; /* The signal may have interrupted a write. */
    struct trilith_response response = {};
    if (reporter->cluster[0] != '\0' && write_keys(reporter, true, &response) != TRILITH_OK)
        report_warning("the host's report stays, and will be silent: %s", response.message);
    trilith_response_clear(&response);

    trilith_client_destroy(reporter->client);
    free(reporter->directory);
    strbuf_clear(&reporter->base);
    strbuf_clear(&reporter->id);
    strbuf_clear(&reporter->failure);
    strbuf_clear(&reporter->turn.reason);
    free(reporter);
}

/* ---- waves ---- */

/* Reads what the hosts have done with a state. Returns false after it has appended the reason. */
static bool read_waves(struct reporter *reporter, uint64_t digest, struct waves *out_waves,
                       struct strbuf *out_reason)
{
    [[gnu::cleanup(cursor_close)]] struct cursor cursor =
        prefix_open(reporter->cli, (const char *)reporter->base.data, NULL);
    cursor.client = reporter->client;
    cursor.retry_ms = 0;
    cursor.delimiter = bytes_of(HOSTS_DELIMITER);
    if (reporter->has_no_tablets) cursor.options.group = 0;

    *out_waves = (struct waves){};
    for (struct prefix_item item; prefix_next(&cursor, &item);) {
        struct host_key key;
        if (host_key_parse(item.name, &key)) waves_add(out_waves, &key, digest);
    }

    enum trilith_status status = check_cluster(reporter, cursor.status, &cursor.response);
    reporter->has_no_tablets = status == TRILITH_OK && cursor.options.group == 0;
    if (status == TRILITH_OK) return true;
    reporter->revision = 0;
    strbuf_printf(out_reason, "the reports cannot be read: %s",
                  status == TRILITH_ERROR ? cursor.response.message : "the cluster is unavailable");
    return false;
}

bool reporter_may_take(struct reporter *reporter, uint64_t digest, bool has_files)
{
    if (reporter == NULL || reporter->own.wave == 1) return true;
    if (reporter->turn.digest != digest) {
        strbuf_clear(&reporter->turn.reason);
        reporter->turn.digest = digest;
        reporter->turn.began_ms = reporter->turn.due_ms = clock_monotonic_ms();
    }
    if (clock_monotonic_ms() < reporter->turn.due_ms) return false;

    struct waves waves;
    [[gnu::cleanup(strbuf_clear)]] struct strbuf reason = {};
    if (read_waves(reporter, digest, &waves, &reason) &&
        waves_admit(&waves, reporter->own.wave, has_files, &reason))
        return true;

    if (!bytes_equal(strbuf_bytes(&reason), strbuf_bytes(&reporter->turn.reason))) {
        report_line("a new state of %s waits, because %s", reporter->prefix, (char *)reason.data);
        strbuf_clear(&reporter->turn.reason);
        strbuf_add(&reporter->turn.reason, strbuf_bytes(&reason));
    }
    const uint64_t now_ms = clock_monotonic_ms(), waited_ms = now_ms - reporter->turn.began_ms;
    reporter->turn.due_ms = now_ms + TL_MIN(TL_MAX(waited_ms / 4, PAUSE_MS_MIN), PAUSE_MS_MAX);
    return false;
}
