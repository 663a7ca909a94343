/* restore.c - the verb restore: chooses the snapshots, and sends their rows to a new cluster.
 *
 *   verify the files -> begin -> rows, in parallel -> seal each data group -> tokens -> end
 *
 * A pipe is verified while its rows are sent. In both cases no group is sealed before the last byte
 * of the input has been checked, so clients never see the data of a damaged backup. Every request
 * is idempotent, and is repeated on any endpoint until the timeout.
 *
 * With a pipe, the restore begins only after group 0, which comes first and shows whether the data
 * was secured. A refusal for that reason thus leaves the cluster unchanged.
 */

#include <inttypes.h>
#include <jansson.h>
#include <stdatomic.h>
#include <stdlib.h>

#include "backup.h"
#include "trilith/base/alloc.h"
#include "trilith/backup/backup_merge.h"
#include "trilith/backup/restore_intents.h"
#include "trilith/base/utf8.h"
#include "trilith/client/client_pool.h"
#include "trilith/kv/kv_state.h"

#define BATCH_BYTES_MAX (256u * 1024u) /* Only a single item may be larger. */
#define REQUESTS_MAX 8u
#define READY_REQUEST_MS 1000u
#define PATH_BYTES 64u
static_assert(SOURCES_MAX <= BACKUP_INPUTS_MAX, "each source can be an input");

/* The body of one request that sends rows. */
struct batch {
    raft_group group;
    size_t count;
    uint8_t data[];
};

/* A data group of the new cluster. */
struct target {
    struct batch *batch; /* the batch that is being filled, or NULL */
    uint64_t rows_count;
    struct hash128 digest; /* the sum over the rows and the items of versions */
};

struct restore {
    struct cli *cli;
    uint32_t inputs_count;
    struct backup_input *inputs;
    struct backup_head heads[BACKUP_INPUTS_MAX];
    /* For each file, a lease that a cluster with shards cannot have, or 0. */
    uint64_t unshardable_leases[BACKUP_INPUTS_MAX];
    struct backup_merge merge;
    struct cut cut;     /* for a pipe, known only after its last item */
    uint32_t missing;   /* the set of groups that no input contains */
    json_t *older_keys; /* the keys from older states, for the output in JSON */
    /* The ids of the leases that the rows need, and of those that were sent, as big-endian numbers.
     * They are collected only for groups with skipped ranges. */
    struct strbuf needed_leases, sent_leases;
    uint64_t revision;                    /* the highest revision in any data group of any input */
    uint64_t time_us;                     /* the latest log time in any data group of any input */
    bool is_secured;                      /* true if the data of a source was secured */
    bool has_tried_begin;                 /* true once maybe_begin() has been called */
    uint32_t targets_count;               /* 0 until the restore has begun */
    bool keeps_records;                   /* true if the idempotency records are restored */
    struct target targets[TABLETS_COUNT]; /* indexed by the group number minus 1 */
    /* Group 0 comes first in a backup, but its tokens are sent last, when all input is verified. */
    struct backup_tokens tokens;
    struct restore_intents intents;
    /* The rules of versions in each data group of the backup, or NULL, and the union of them. */
    struct buf *rule_values[TABLETS_COUNT];
    struct version_rules rules;
    struct trilith_client *client; /* the client for all requests but those with rows */
    struct client_pool *pool;
    /* The first permanent failure of a request. The flag is set before the text. */
    atomic_bool is_failed;
    char error[768];
};

/* ---- choosing ---- */

/* A cluster id of zeros is unknown, and matches any other. */
static bool is_same_cluster(const struct backup_head *one, const struct backup_head *other)
{
    return one->data_groups_count == other->data_groups_count &&
           (store_id_equal(&one->cluster_id, &other->cluster_id) ||
            store_id_is_zero(&one->cluster_id) || store_id_is_zero(&other->cluster_id));
}

/* Checks that the input which was opened last fits the others. */
static bool check_input(struct restore *restore, bool is_alone)
{
    uint32_t index = restore->inputs_count - 1;
    const struct backup_input *input = &restore->inputs[index];

    /* Several inputs are merged in a second pass, which a pipe does not allow. */
    if (!input->is_file && !is_alone) {
        (void)fprintf(stderr,
                      "trilith: restore: %s can be read only once; several backups must be "
                      "regular files\n",
                      input->name);
        return false;
    }

    restore->heads[index] = backup_reader_summary(input->reader)->head;
    for (uint32_t i = 0; i < index; i++) {
        if (is_same_cluster(&restore->heads[i], &restore->heads[index])) continue;
        (void)fprintf(stderr,
                      "trilith: restore: %s and %s are backups of different clusters; expected "
                      "backups of one cluster\n",
                      restore->inputs[i].name, input->name);
        return false;
    }
    return true;
}

static bool check_complete(struct restore *restore)
{
    restore->missing = backup_all_groups(&restore->heads[0]);
    for (uint32_t i = 0; i < restore->inputs_count; i++) {
        restore->missing &= ~restore->heads[i].groups;
    }
    if (restore->missing == 0 || restore->cli->options->allows_missing) return true;
    char groups[BACKUP_GROUPS_TEXT_BYTES];
    backup_format_groups(restore->missing, groups);
    (void)fprintf(stderr,
                  "trilith: restore: no backup contains %s; add the backups of other nodes, or "
                  "use --allow-missing\n",
                  groups);
    return false;
}

static const struct group_state *state_of(const struct backup_input *input, raft_group group)
{
    return &backup_reader_summary(input->reader)->states[group];
}

static void record_revisions(struct restore *restore, const struct backup_input *input)
{
    for (raft_group group = 1; group < BACKUP_GROUPS_MAX; group++) {
        restore->revision = TL_MAX(restore->revision, state_of(input, group)->revision);
        restore->time_us = TL_MAX(restore->time_us, state_of(input, group)->time_us);
    }
}

static bool check_filled(const struct restore *restore)
{
    bool is_filled = true;
    for (raft_group group = 0; group < BACKUP_GROUPS_MAX && !restore->cli->options->allows_missing;
         group++) {
        const struct key_ranges *unfilled = &restore->merge.groups[group].unfilled;
        backup_print_ranges(stderr, "trilith: restore: skipped by every backup in ", group,
                            unfilled, BACKUP_RANGES_SHOWN_MAX);
        is_filled &= unfilled->count == 0;
    }
    if (is_filled) return true;
    (void)fprintf(stderr, "trilith: restore: add the backups of other nodes or an older backup, or "
                          "use --allow-missing\n");
    return false;
}

/* Returns the item's lease if a cluster with shards cannot have it, and otherwise 0. Such a lease
 * has no tag, or has a key of another tablet. */
static uint64_t unshardable_lease_of(const struct backup_item *item)
{
    uint64_t id;
    struct bytes key;
    struct row_header header;
    if (lease_key_parse(item->env_key, &id, &key)) return lease_id_tablet(id) == 0 ? id : 0;
    if (item->env_key.data[0] != ENV_KEY_ROW || row_decode(item->value, false, &header) != TL_OK)
        return 0;
    id = header.expiry.lease;
    return id != 0 && lease_id_tablet(id) != tablet_of_key(bytes_skip(item->env_key, 1)) ? id : 0;
}

static void report_unshardable(uint64_t lease)
{
    (void)fprintf(
        stderr,
        "trilith: restore: lease %" PRIu64 " %s, so the backup needs a cluster without "
        "shards; or run `trilith read-only on` in the old cluster, revoke such leases and make a "
        "new backup (see `trilith lease list`)\n",
        lease, lease_id_tablet(lease) == 0 ? "has no tag" : "has a key without its tag");
}

/* The results of the first pass over a file. */
struct findings {
    struct backup_input *input;
    uint64_t unshardable_lease;
    bool is_secured;
};

static bool examine_item(void *context, const struct backup_item *item)
{
    struct findings *findings = context;
    if (findings->unshardable_lease == 0) findings->unshardable_lease = unshardable_lease_of(item);
    findings->is_secured |= backup_item_is_secured(item);
    backup_merge_note_item(findings->input, item);
    return true;
}

/* Verifies the input files, and chooses the sources of each group. */
static bool verify_and_choose(struct restore *restore)
{
    for (uint32_t i = 0; i < restore->inputs_count && restore->inputs[i].is_file; i++) {
        struct findings findings = {.input = &restore->inputs[i]};
        if (!backup_input_read(&restore->inputs[i], "verify", examine_item, &findings))
            return false;
        restore->unshardable_leases[i] = findings.unshardable_lease;
        restore->is_secured |= findings.is_secured;
    }
    backup_merge_init(&restore->merge, restore->inputs, restore->inputs_count);
    return check_filled(restore);
}

/* ---- consistency ---- */

static void put_cut(const struct cut *cut, json_t *root)
{
    json_t *torn = json_array();
    for (raft_group group = 1; group < BACKUP_GROUPS_MAX; group++)
        backup_append_ranges(torn, group, &cut->torn[group]);
    cli_json_put(root, "one_moment", json_boolean(cut->is_whole));
    cli_json_put(root, "torn_keys", torn);
    cli_json_put(root, "unchecked_groups", cli_group_array(cut->gaps));
}

static void print_cut(const struct cut *cut)
{
    if (cut->is_whole) return;
    bool has_keys = false;
    for (raft_group group = 1; group < BACKUP_GROUPS_MAX; group++) {
        backup_print_ranges(stdout, "May be torn in ", group, &cut->torn[group], KEY_RANGES_MAX);
        has_keys |= cut->torn[group].count > 0;
    }
    if (!has_keys) (void)puts("No transaction is known to be torn.");
    if (cut->gaps == 0) return;
    char groups[BACKUP_GROUPS_TEXT_BYTES];
    backup_format_groups(cut->gaps, groups);
    (void)printf("Further keys may be torn, because the files lack earlier log entries of %s.\n",
                 groups);
}

/* Refuses inputs of different histories, and without --allow-torn an inconsistent cut. */
static bool check_cut(struct restore *restore)
{
    bool is_file = restore->inputs[0].is_file;
    if (is_file && !backup_merge_judge(&restore->merge, &restore->cut)) return false;
    bool is_whole = is_file ? restore->cut.is_whole : backup_merge_is_whole_pipe(&restore->merge);
    if (is_whole || restore->cli->options->allows_torn) return true;

    if (!is_file) {
        (void)fputs("trilith: restore: a pipe cannot be examined in advance; save it as a file\n",
                    stderr);
    } else if (restore->cli->format == CLI_FORMAT_JSON) {
        json_t *root = json_object();
        put_cut(&restore->cut, root);
        cli_print_json(root);
        json_decref(root);
    } else {
        print_cut(&restore->cut);
    }
    (void)fflush(stdout); /* The reason follows the list. */
    (void)fputs(
        "trilith: restore: the data is not known to be consistent, so nothing was restored\n"
        "trilith: restore: add the files of other survivors, or accept that with --allow-torn; "
        "for a consistent older state, restore --archive or one regular backup "
        "alone\n",
        stderr);
    return false;
}

/* Judges a pipe after its last item, because its head shows neither intents nor rows. */
static bool check_pipe_end(struct restore *restore)
{
    if (!backup_merge_judge(&restore->merge, &restore->cut)) return false;
    if (restore->cut.is_whole || restore->cli->options->allows_torn) return true;
    (void)fputs("trilith: restore: the data is not known to be consistent; accept that with "
                "--allow-torn\n",
                stderr);
    return false;
}

/* ---- requests ---- */

/* Creates a client that makes one attempt per call, and moves to the next endpoint after a
 * failure. */
static struct trilith_client *create_client(const struct cli *cli)
{
    struct trilith_client *client = cli_connect(cli, cli->endpoints, cli->timeout_ms);
    TL_ASSERT(client != NULL); /* main() has accepted the same endpoints. */
    trilith_client_set_single_attempt(client);
    trilith_client_set_cluster(client, cli->identity.cluster_id);
    return client;
}

static void record_failure(struct restore *restore, const struct trilith_response *response)
{
    if (atomic_exchange(&restore->is_failed, true)) return;
    if (response->code[0] == '\0' || response->http_status == 0) {
        (void)snprintf(restore->error, sizeof restore->error, "%s", response->message);
    } else {
        (void)snprintf(restore->error, sizeof restore->error, "%s (%s, HTTP %d)", response->message,
                       response->code, response->http_status);
    }
}

/* Sends a POST request with retries, and returns the response's JSON, or NULL after a failure. Sets
 * *out_time_us to the log time of the response, unless it is NULL. Any thread may call this
 * function. */
static json_t *post(struct restore *restore, struct trilith_client *client, const char *path,
                    const char *content_type, struct bytes body, uint64_t *out_time_us)
{
    const struct trilith_header headers[] = {{"Content-Type", content_type}, {}};
    uint64_t deadline_ms = clock_monotonic_ms() + restore->cli->timeout_ms;

    /* Every request of a restore is idempotent, so it may be repeated after an unknown outcome. */
    struct trilith_response response;
    enum trilith_status status;
    for (;;) {
        status =
            trilith_request(client, "POST", path, body.data, body.count, headers, false, &response);
        if (status != TRILITH_UNAVAILABLE || cli_is_denied(&response) ||
            atomic_load(&restore->is_failed) || clock_monotonic_ms() >= deadline_ms) {
            break;
        }
        trilith_response_clear(&response);
        clock_sleep_ms(CLI_PAUSE_MS);
    }

    json_t *root = NULL;
    if (status == TRILITH_OK) {
        root = cli_parse_json(&response);
        /* This message is used only if the parsing has failed. */
        (void)snprintf(response.message, sizeof response.message, "the response is not JSON");
    }
    if (root == NULL) record_failure(restore, &response);
    if (out_time_us != NULL) *out_time_us = strtoull(response.causal_token, NULL, 10);
    trilith_response_clear(&response);
    return root;
}

/* Sends JSON and reports a failure. The caller owns the result. */
static json_t *post_json(struct restore *restore, struct trilith_client *client, const char *path,
                         const char *json, uint64_t *out_time_us)
{
    json_t *root = post(restore, client, path, "application/json", bytes_of(json), out_time_us);
    if (root == NULL) (void)fprintf(stderr, "trilith: restore: %s\n", restore->error);
    return root;
}

/* Checks that the cluster responds, grants the right admin, and either has never stored a key or
 * has an incomplete restore. It changes nothing. */
static bool check_cluster(struct cli *cli)
{
    if (cli_check_endpoints(cli, "restore") != TRILITH_OK) return false;
    struct restore restore = {.cli = cli};
    struct trilith_client *client = create_client(cli);
    json_t *root = post_json(&restore, client, "/v1/restore/begin", "{\"dry_run\":true}", NULL);
    trilith_client_destroy(client);
    bool is_ok = root != NULL;
    json_decref(root);
    return is_ok;
}

/* Refuses to give secured data to a cluster in which any member admits anonymous clients. */
static bool check_secured(const struct restore *restore)
{
    struct cli *cli = restore->cli;
    if (!restore->is_secured || cli->options->allows_open) return true;
    if (!check_cluster(cli)) return false; /* This waits until the cluster knows its members. */

    struct cli_survey survey;
    bool is_surveyed = cli_survey_begin(cli, "restore", &survey) == TRILITH_OK;
    bool is_known = false, is_open = false;
    for (size_t i = 0; i < survey.members_count; i++) {
        const struct cli_member *member = &survey.members[i];
        const json_t *flag = json_object_get(json_object_get(member->status, "security"), "open");
        is_known |= flag != NULL;
        is_open |= json_is_true(flag) || member->lacks_security;
    }
    cli_survey_end(&survey);

    if (is_open) {
        return report_error("the data was secured, but this cluster admits clients without a "
                            "token, so nothing was restored; secure all its nodes, or add --open "
                            "to let anyone read and change the data");
    }
    return (is_surveyed && is_known) ||
           report_error("the data was secured, but no member has confirmed that it checks tokens, "
                        "so nothing was restored; repeat the command, or add --open");
}

/* Closes the cluster to clients, unless that has been tried. Returns whether it is closed. */
static bool maybe_begin(struct restore *restore)
{
    if (restore->has_tried_begin) return restore->targets_count > 0;
    restore->has_tried_begin = true;
    if (!check_secured(restore)) return false;

    char hash[BACKUP_HASH_TEXT_BYTES];
    backup_hash_heads(restore->heads, restore->inputs_count, hash);
    char body[128];
    (void)snprintf(body, sizeof body, "{\"backup\":\"%s\"}", hash);
    json_t *root = post_json(restore, restore->client, "/v1/restore/begin", body, NULL);
    if (root == NULL) return false;
    unsigned long long count = cli_json_number(root, "groups");
    /* A record does not name its key, so its tablet in another kind of cluster is unknown. */
    restore->keeps_records = count == restore->heads[0].data_groups_count;
    json_decref(root);
    if (count != 1 && count != TABLETS_COUNT) {
        (void)fprintf(stderr,
                      "trilith: restore: the cluster has %llu data groups; expected 1 or %u\n",
                      count, TABLETS_COUNT);
        return false;
    }
    restore->targets_count = (uint32_t)count;
    return true;
}

static bool send_token(struct restore *restore, struct trilith_client *client,
                       struct backup_token *row)
{
    static const char *const params[ACCESS_KINDS_COUNT] = {
        [ACCESS_BLOCKED] = "blocked", [ACCESS_ROLE] = "role", [ACCESS_TOKEN] = "name"};
    struct strbuf path = {};
    strbuf_printf(&path, "/v1/restore/token?%s=", params[row->kind]);
    strbuf_add_escaped(&path, bytes_of(row->name));
    json_t *root = post(restore, client, (const char *)path.data, "application/octet-stream",
                        strbuf_bytes(&row->value), NULL);
    strbuf_clear(&path);
    if (root == NULL) {
        (void)fprintf(stderr, "trilith: restore: %s%s: %s\n", access_key_prefix(row->kind),
                      row->name, restore->error);
        return false;
    }

    row->has_conflict = !json_is_true(json_object_get(root, "stored"));
    json_decref(root);
    return true;
}

/* Sends the rows that control access. The token for any certificate comes last, so that it never
 * covers a name whose own token is still missing. */
static bool send_tokens(struct restore *restore, struct trilith_client *client)
{
    for (uint32_t pass = 0; pass < 2; pass++) {
        for (size_t i = 0; i < restore->tokens.count; i++) {
            struct backup_token *row = &restore->tokens.all[i];
            bool is_last = row->token != NULL && row->token->is_any_certificate;
            if (is_last == (pass == 1) && !send_token(restore, client, row)) return false;
        }
    }
    return true;
}

/* Returns a log time at which no data group of the old cluster was above restore->revision. That
 * is the time of the oldest state that is restored.
 *
 * Of a missing group it is only known that a restore of the old cluster has given it the same
 * revision as the others, so the result is then the time of that restore. If there was none, the
 * result is 0, which makes the seal assume that no revision is above the log time. Only a restore
 * can raise a revision that far. */
static uint64_t revision_time_us(const struct restore *restore)
{
    uint64_t oldest_us = UINT64_MAX, restored_us = 0;
    bool is_complete = true;
    for (raft_group group = 1; group <= restore->heads[0].data_groups_count; group++) {
        const struct backup_sources *sources = &restore->merge.groups[group];
        is_complete &= sources->count > 0;
        if (sources->count == 0) continue;
        const struct group_state *state = state_of(sources->inputs[0], group);
        oldest_us = TL_MIN(oldest_us, state->time_us);
        if (restored_us == 0) restored_us = state->records_restored_us;
    }
    return is_complete ? oldest_us : restored_us;
}

/* Warns if the new cluster's log time is at least a second behind that of the backup. */
static void check_clock(const struct restore *restore, uint64_t time_us)
{
    uint64_t behind_s = (restore->time_us - TL_MIN(time_us, restore->time_us)) / 1000000;
    if (behind_s == 0) return;
    report_warning("the new cluster's log time is %" PRIu64 " s behind the last entry of the "
                   "backup. That is harmless if all its nodes were stopped for so long; otherwise "
                   "check the clocks of its machines",
                   behind_s);
}

static bool seal_and_end(struct restore *restore, struct trilith_client *client)
{
    uint64_t sealed_us = 0;
    for (raft_group group = 1; group <= restore->targets_count; group++) {
        const struct target *target = &restore->targets[group - 1];
        char path[PATH_BYTES], digest[HASH_TEXT_BYTES], body[200];
        hash_format(target->digest, digest);
        (void)snprintf(path, sizeof path, "/v1/restore/seal?group=%" PRIu32, group);
        (void)snprintf(body, sizeof body,
                       "{\"rows\":%" PRIu64 ",\"digest\":\"%s\",\"revision\":%" PRIu64
                       ",\"time_us\":%" PRIu64 "}",
                       target->rows_count, digest, restore->revision + RESTORE_REVISION_MARGIN,
                       revision_time_us(restore));

        json_t *sealed = post_json(restore, client, path, body, &sealed_us);
        if (sealed == NULL) return false;
        json_decref(sealed);
    }
    check_clock(restore, sealed_us);

    if (!send_tokens(restore, client)) return false;

    json_t *ended = post_json(restore, client, "/v1/restore/end", "{}", NULL);
    bool is_ended = ended != NULL;
    json_decref(ended);
    return is_ended;
}

/* ---- rows ---- */

/* Sends a batch of rows and frees it. Runs on a thread of the pool. */
static void send_batch(void *context, struct trilith_client *client, void *job)
{
    struct restore *restore = context;
    struct batch *batch = job;
    char path[PATH_BYTES];
    (void)snprintf(path, sizeof path, "/v1/restore/rows?group=%" PRIu32, batch->group);
    if (!atomic_load(&restore->is_failed)) {
        json_decref(post(restore, client, path, "application/octet-stream",
                         bytes_make(batch->data, batch->count), NULL));
    }
    free(batch);
}

static void add_item(struct restore *restore, struct target *target, struct bytes env_key,
                     struct bytes value)
{
    raft_group group = (raft_group)(target - restore->targets) + 1;
    size_t bytes = snapshot_item_bytes(env_key, value);
    if (target->batch != NULL && target->batch->count + bytes > BATCH_BYTES_MAX) {
        client_pool_submit(restore->pool, TL_TAKE(&target->batch));
    }
    if (target->batch == NULL) {
        target->batch = xmalloc(sizeof *target->batch + TL_MAX(bytes, BATCH_BYTES_MAX));
        *target->batch = (struct batch){.group = group};
    }
    snapshot_item_write(target->batch->data + target->batch->count, env_key, value);
    target->batch->count += bytes;
    if (bytes > BATCH_BYTES_MAX) client_pool_submit(restore->pool, TL_TAKE(&target->batch));
}

/* The lease clocks of the new cluster begin at 0, so a deadline becomes the time that was left. */
static uint64_t move_deadline(uint64_t deadline_us, uint64_t lease_time_us)
{
    return deadline_us > lease_time_us ? deadline_us - lease_time_us : TL_MIN(deadline_us, 1u);
}

static struct target *target_of_lease(struct restore *restore, uint64_t id)
{
    if (restore->targets_count == 1) return &restore->targets[0];
    TL_ASSERT(lease_id_tablet(id) != 0); /* restore_item() has checked the lease. */
    return &restore->targets[lease_id_tablet(id) - 1];
}

/* Adds a lease's id to a list, if the rows and leases of its group in the backup may be of
 * different states. */
static void record_lease(const struct restore *restore, struct strbuf *ids, uint64_t id)
{
    raft_group group = restore->heads[0].data_groups_count > 1 ? lease_id_tablet(id) : 1;
    const struct backup_sources *sources = &restore->merge.groups[group];
    if (id == 0 || (sources->count == 1 && sources->unfilled.count == 0)) return;
    uint8_t bytes[sizeof id];
    put_u64_be(bytes, id);
    strbuf_add(ids, bytes_make(bytes, sizeof bytes));
}

static struct target *target_of_key(struct restore *restore, struct bytes key)
{
    return &restore->targets[restore->targets_count > 1 ? tablet_of_key(key) - 1 : 0];
}

static void add_row(void *context, struct bytes env_key, struct bytes row, uint64_t lease_time_us)
{
    struct restore *restore = context;
    struct bytes key = bytes_skip(env_key, 1);
    struct target *target = target_of_key(restore, key);
    struct row_header header;
    enum tl_err err = row_decode(row, true, &header);
    TL_ASSERT(err == TL_OK); /* The reader of the backup has checked the row. */
    struct buf *copy = NULL;
    if (header.expiry.deadline_us != 0) {
        copy = buf_copy(row);
        header.expiry.deadline_us = move_deadline(header.expiry.deadline_us, lease_time_us);
        row_encode_head(&header, row_content_type(row, &header), copy->data);
        row = buf_bytes(copy);
    }
    record_lease(restore, &restore->needed_leases, header.expiry.lease);
    target->rows_count++;
    digest_add(&target->digest, row_element(key, row));
    add_item(restore, target, env_key, row);
    buf_release(copy);
}

static void add_versions_item(struct restore *restore, struct target *target, struct bytes env_key,
                              struct bytes row)
{
    digest_add(&target->digest, row_element(env_key, row));
    add_item(restore, target, env_key, row);
}

/* Adds an index or a value unchanged, or merges the rules of a group into those of the others. */
static void add_versions(struct restore *restore, const struct backup_item *item)
{
    struct versions_key key;
    struct row_header header;
    bool is_valid =
        versions_key_parse(item->env_key, &key) && row_decode(item->value, true, &header) == TL_OK;
    TL_ASSERT(is_valid); /* The reader of the backup has checked the item. */

    if (key.item == VERSIONS_PURGES) return; /* They hide a history, which is not restored. */
    if (key.item != VERSIONS_RULES) {
        add_versions_item(restore, target_of_key(restore, key.key), item->env_key, item->value);
        return;
    }

    struct version_rules rules;
    struct buf *value = buf_copy(row_value(item->value, &header));
    restore->rule_values[item->group - 1] = value;
    is_valid = version_rules_decode(buf_bytes(value), &rules);
    TL_ASSERT(is_valid);
    version_rules_merge(&restore->rules, &rules);
}

/* Gives every target all rules, which a sweep of the new cluster then makes ready. A rule keeps its
 * horizon only if the versions are those of one complete state. */
static void add_rules(struct restore *restore)
{
    struct version_rules *rules = &restore->rules;
    if (rules->count == 0) return;
    bool is_exact = restore->cut.is_whole && restore->intents.completed_count == 0;
    rules->is_clock_set_back = false;
    for (struct version_rule *rule = rules->all; rule < rules->all + rules->count; rule++) {
        bool is_everywhere = rule->groups_count == restore->heads[0].data_groups_count;
        if (!is_exact || !is_everywhere || !rule->is_ready || rule->is_disputed)
            rule->horizon_us = 0;
        rule->horizon_revision = 0;
        rule->is_ready = false;
    }

    uint8_t space[ENV_KEY_BYTES_MAX];
    struct bytes env_key = versions_key_make((struct versions_key){.item = VERSIONS_RULES}, space);
    struct buf *row = version_rules_encode(rules, 0);
    for (uint32_t i = 0; i < restore->targets_count; i++)
        add_versions_item(restore, &restore->targets[i], env_key, buf_bytes(row));
    buf_release(row);
}

/* Adds the item to the batch if it is a lease. The new cluster derives the other ENV_KEY_LEASE
 * items from the rows. */
static void maybe_add_lease(struct restore *restore, struct bytes env_key, struct bytes value,
                            uint64_t lease_time_us)
{
    struct lease lease;
    uint8_t buffer[LEASE_BYTES_MAX];
    if (lease_decode(env_key, value, &lease) != TL_OK) return;
    record_lease(restore, &restore->sent_leases, lease.id);
    lease.deadline_us = move_deadline(lease.deadline_us, lease_time_us);
    add_item(restore, target_of_lease(restore, lease.id), env_key, lease_encode(&lease, buffer));
}

static int compare_ids(const void *one, const void *other)
{
    return memcmp(one, other, sizeof(uint64_t));
}

/* Adds an expired lease for each lease that a row needs and that no input has supplied. Without it
 * the row would never expire. The supplied leases have arrived in the order of their ids. */
static void add_missing_leases(struct restore *restore)
{
    const size_t size = sizeof(uint64_t);
    const struct strbuf *needed = &restore->needed_leases, *sent = &restore->sent_leases;
    if (needed->count > 0) qsort(needed->data, needed->count / size, size, compare_ids);

    for (size_t at = 0; at < needed->count; at += size) {
        const uint8_t *id = needed->data + at;
        if (at > 0 && compare_ids(id - size, id) == 0) continue;
        if (sent->count > 0 && bsearch(id, sent->data, sent->count / size, size, compare_ids)) {
            continue;
        }

        const struct lease lease = {.id = get_u64_be(id), .ttl_s = 1, .deadline_us = 1};
        uint8_t key[ENV_KEY_BYTES_MAX], value[LEASE_BYTES_MAX];
        add_item(restore, target_of_lease(restore, lease.id),
                 lease_key_make(lease.id, bytes_make(NULL, 0), key), lease_encode(&lease, value));
        (void)fprintf(stderr,
                      "trilith: restore: lease %" PRIu64 " is lost or has ended, so its keys "
                      "expire at once\n",
                      lease.id);
    }
}

/* Adds an idempotency record, unless the old cluster was already free to evict it. */
static void maybe_add_record(struct restore *restore, const struct backup_item *item,
                             const struct group_state *state)
{
    if (!restore->keeps_records || item->group == 0) return;
    struct record record;
    enum tl_err err = record_decode(item->value, &record);
    TL_ASSERT(err == TL_OK); /* The reader of the backup has checked the record. */
    uint64_t since_us = TL_MAX(record.time_us, state->records_restored_us);
    if (state->time_us - TL_MIN(since_us, state->time_us) > RECORD_KEEP_US) return;

    add_item(restore, &restore->targets[item->group - 1], item->env_key, item->value);
}

static void list_older(struct restore *restore, const struct backup_input *input,
                       const struct backup_item *item)
{
    struct key_ranges key = {};
    key_ranges_add_key(&key, item->env_key);
    if (restore->cli->format == CLI_FORMAT_JSON) {
        backup_append_ranges(restore->older_keys, item->group, &key);
    } else {
        char name[PATH_MAX];
        (void)snprintf(name, sizeof name, "%s", input->name);
        utf8_mask_unprintable(name);
        (void)printf("Taken from an older state in %s", name);
        backup_print_ranges(stdout, ", ", item->group, &key, 1);
    }
    key_ranges_clear(&key);
}

static bool restore_item(void *context, const struct backup_input *input,
                         const struct backup_item *item, bool is_older)
{
    struct restore *restore = context;
    const struct group_state *newest =
        state_of(restore->merge.groups[item->group].inputs[0], item->group);
    uint64_t lease_time_us =
        TL_MAX(newest->lease_time_us, state_of(input, item->group)->lease_time_us);
    uint8_t kind = item->env_key.data[0];

    restore->is_secured |= backup_item_is_secured(item);
    if (item->group > 0 && !maybe_begin(restore)) return false;

    uint64_t unshardable = restore->targets_count > 1 ? unshardable_lease_of(item) : 0;
    if (unshardable != 0) {
        report_unshardable(unshardable);
        return false;
    }

    if (!input->is_file) backup_merge_note_item(restore->inputs, item);
    if (kind == ENV_KEY_ROW && is_older) list_older(restore, input, item);
    if (kind == ENV_KEY_ROW && item->group == 0) {
        /* The other rows of group 0 describe the old cluster, and are not restored. */
        return backup_tokens_collect(&restore->tokens, input, item);
    }

    if (kind == ENV_KEY_INTENT || kind == ENV_KEY_COMMIT) {
        restore_intents_add(&restore->intents, item->env_key, item->value, newest, is_older);
    }
    if (kind == ENV_KEY_ROW &&
        !restore_intents_keep_row(&restore->intents, item->env_key, item->value)) {
        add_row(restore, item->env_key, item->value, lease_time_us);
    }
    if (kind == ENV_KEY_VERSIONS && item->group > 0) add_versions(restore, item);
    if (kind == ENV_KEY_RECORD) maybe_add_record(restore, item, newest);
    if (kind == ENV_KEY_LEASE) maybe_add_lease(restore, item->env_key, item->value, lease_time_us);
    return !atomic_load(&restore->is_failed);
}

static bool send_rows(struct restore *restore)
{
    struct trilith_client *clients[REQUESTS_MAX];
    for (uint32_t i = 0; i < REQUESTS_MAX; i++) clients[i] = create_client(restore->cli);
    restore->pool = client_pool_create(clients, REQUESTS_MAX, send_batch, restore);
    bool is_ok = restore->pool != NULL;
    if (!is_ok) (void)fprintf(stderr, "trilith: restore: threads cannot be created\n");

    /* The rows of intents and the missing leases are known only after the last item. So are the
     * states of a pipe's groups. */
    is_ok = is_ok && backup_merge_read(&restore->merge, restore_item, restore);
    /* A pipe that has failed early closes the cluster too, which clients would take for empty. */
    is_ok = maybe_begin(restore) && is_ok;
    if (is_ok && !restore->inputs[0].is_file) is_ok = check_pipe_end(restore);
    if (is_ok) restore_intents_end(&restore->intents, add_row, restore);
    if (is_ok) add_missing_leases(restore);
    if (is_ok) add_rules(restore);
    for (uint32_t i = 0; i < restore->inputs_count; i++) {
        record_revisions(restore, &restore->inputs[i]);
    }

    for (uint32_t i = 0; i < restore->targets_count; i++) {
        struct batch *batch = TL_TAKE(&restore->targets[i].batch);
        if (batch != NULL && is_ok) client_pool_submit(restore->pool, TL_TAKE(&batch));
        free(batch);
    }

    /* Destroying the pool waits for its requests, so only then is the result known. */
    client_pool_destroy(TL_TAKE(&restore->pool));
    for (uint32_t i = 0; i < REQUESTS_MAX; i++) trilith_client_destroy(clients[i]);
    if (!atomic_load(&restore->is_failed)) return is_ok;
    (void)fprintf(stderr, "trilith: restore: %s\n", restore->error);
    return false;
}

/* ---- the verb ---- */

static bool is_restoring(struct trilith_client *client)
{
    struct trilith_response response;
    (void)trilith_request(client, "GET", "/readyz", NULL, 0, NULL, false, &response);
    bool is_closed = response.http_status == 503 && response.body != NULL &&
                     strstr((const char *)response.body, "restor") != NULL;
    trilith_response_clear(&response);
    return is_closed;
}

/* Waits until every member that can be reached has learned from group 0 that the restore is
 * complete. Until then a node still refuses clients, and an endpoint may lead to any node. */
static void await_members(struct cli *cli)
{
    struct cli_survey survey;
    (void)cli_survey_begin(cli, "restore", &survey); /* The restore is complete in any case. */
    uint64_t deadline_ms = clock_monotonic_ms() + cli->timeout_ms;
    for (size_t i = 0; i < survey.members_count; i++) {
        const struct cli_member *member = &survey.members[i];
        if (member->status == NULL) continue;
        struct trilith_client *client = cli_connect_member(cli, member, READY_REQUEST_MS);
        TL_ASSERT(client != NULL); /* The survey has used the same endpoint. */
        trilith_client_set_single_attempt(client);
        bool is_closed;
        while ((is_closed = is_restoring(client)) && clock_monotonic_ms() < deadline_ms) {
            clock_sleep_ms(CLI_PAUSE_MS);
        }
        if (is_closed) {
            (void)fprintf(stderr,
                          "trilith: restore: the restore is complete, but %s does not serve "
                          "clients yet\n",
                          member->address);
        }
        trilith_client_destroy(client);
    }
    cli_survey_end(&survey);
}

/* Returns a new JSON array with the names of the rows of a kind that have a conflict, or of the
 * others. */
static json_t *list_names(const struct backup_tokens *tokens, enum access_kind kind,
                          bool has_conflict)
{
    json_t *names = json_array();
    for (size_t i = 0; i < tokens->count; i++) {
        if (tokens->all[i].kind != kind || tokens->all[i].has_conflict != has_conflict) continue;
        (void)json_array_append_new(names, json_string(tokens->all[i].name));
    }
    return names;
}

static void print_tokens(const struct backup_tokens *tokens)
{
    backup_tokens_print(tokens,
                        "Restored these tokens, which may have been removed since the backup:");
    json_t *kept_tokens = list_names(tokens, ACCESS_TOKEN, true);
    json_t *kept_roles = list_names(tokens, ACCESS_ROLE, true);
    cli_print_names("Kept the new cluster's own tokens instead of these:", kept_tokens);
    cli_print_names("Kept the new cluster's own roles, and granted them to no restored token:",
                    kept_roles);
    json_decref(kept_tokens);
    json_decref(kept_roles);
}

static void put_sources(const struct restore *restore, json_t *root)
{
    json_t *groups = json_array(), *older = json_array(), *unfilled = json_array();
    for (raft_group group = 0; group < BACKUP_GROUPS_MAX; group++) {
        const struct backup_sources *sources = &restore->merge.groups[group];
        if (sources->count == 0) continue;
        (void)json_array_append_new(groups, backup_group_json(sources->inputs[0], group));
        backup_append_ranges(older, group, &sources->older);
        backup_append_ranges(unfilled, group, &sources->unfilled);
    }
    cli_json_put(root, "groups", groups);
    cli_json_put(root, "older_keys", json_incref(restore->older_keys));
    cli_json_put(root, "older_ranges", older);
    cli_json_put(root, "unfilled_ranges", unfilled);
}

static void print_sources(const struct restore *restore)
{
    for (raft_group group = 0; group < BACKUP_GROUPS_MAX; group++) {
        const struct backup_sources *sources = &restore->merge.groups[group];
        if (sources->count > 0) backup_print_group(sources->inputs[0], group);
        backup_print_ranges(stdout, "Recent writes may be missing in ", group, &sources->older,
                            KEY_RANGES_MAX);
        backup_print_ranges(stdout, "Skipped by every backup in ", group, &sources->unfilled,
                            KEY_RANGES_MAX);
    }
}

static void print_summary(const struct restore *restore)
{
    const struct restore_intents *intents = &restore->intents;
    uint64_t keys_count = 0;
    for (uint32_t i = 0; i < restore->targets_count; i++) {
        keys_count += restore->targets[i].rows_count;
    }

    if (restore->cli->format == CLI_FORMAT_JSON) {
        json_t *root =
            json_pack("{s:I,s:o,s:o,s:o,s:o}", "keys", (json_int_t)keys_count, "missing_groups",
                      cli_group_array(restore->missing), "tokens_restored",
                      list_names(&restore->tokens, ACCESS_TOKEN, false), "tokens_kept",
                      list_names(&restore->tokens, ACCESS_TOKEN, true), "roles_kept",
                      list_names(&restore->tokens, ACCESS_ROLE, true));
        TL_ASSERT(root != NULL);
        backup_tokens_describe(&restore->tokens, root);
        put_sources(restore, root);
        put_cut(&restore->cut, root);
        cli_json_put(root, "intents_completed", json_integer((json_int_t)intents->completed_count));
        cli_json_put(root, "intents_dropped", json_integer((json_int_t)intents->dropped_count));
        cli_print_json(root);
        json_decref(root);
        return;
    }

    char groups[BACKUP_GROUPS_TEXT_BYTES] = "";
    if (restore->missing != 0) backup_format_groups(restore->missing, groups);
    (void)printf("Restored %" PRIu64 " key%s%s%s.\n", keys_count, keys_count == 1 ? "" : "s",
                 restore->missing != 0 ? ", without " : "", groups);
    if (intents->completed_count + intents->dropped_count > 0) {
        (void)printf("Parts of unfinished transactions across tablets: %" PRIu64
                     " completed, %" PRIu64 " dropped.\n",
                     intents->completed_count, intents->dropped_count);
    }

    print_sources(restore);
    print_cut(&restore->cut);
    print_tokens(&restore->tokens);
    if ((restore->missing & 1) != 0) {
        (void)puts("No tokens were restored, because no backup contains group 0.");
    }
}

/* Refuses to restore into a sharded cluster if it cannot have a lease. Only the leases of files
 * are known in advance; those of a pipe are refused later. */
static bool check_leases(const struct restore *restore, struct trilith_client *client)
{
    const struct backup_sources *sources = &restore->merge.groups[1];
    uint64_t lease =
        sources->count > 0 ? restore->unshardable_leases[sources->inputs[0] - restore->inputs] : 0;
    if (lease == 0) return true;
    struct trilith_response response;
    (void)trilith_request(client, "GET", "/v1/cluster", NULL, 0, NULL, false, &response);
    json_t *root = cli_parse_json(&response);
    bool is_sharded = cli_is_sharded(root);
    json_decref(root);
    trilith_response_clear(&response);
    if (is_sharded) report_unshardable(lease);
    return !is_sharded;
}

static bool restore_cluster(struct restore *restore)
{
    if (cli_check_endpoints(restore->cli, "restore") != TRILITH_OK) return false;
    struct trilith_client *client = restore->client = create_client(restore->cli);
    bool is_pipe = !restore->inputs[0].is_file;
    bool is_done = check_leases(restore, client) && (is_pipe || maybe_begin(restore)) &&
                   send_rows(restore) && seal_and_end(restore, client);
    trilith_client_destroy(TL_TAKE(&restore->client));
    if (restore->targets_count > 0 && !is_done) {
        (void)fprintf(stderr, "trilith: restore: the restore is incomplete; repeat it with the "
                              "same backup or an intact copy of it, or empty the new cluster to "
                              "restore another one\n");
    }
    return is_done;
}

/* Opens an input for each source, and returns an exit code. */
static int open_inputs(struct restore *restore, struct sources *sources)
{
    restore->inputs = xcalloc(sources->count, sizeof *restore->inputs);
    bool is_cluster_checked = false;
    for (uint32_t i = 0; i < sources->count; i++) {
        /* A download or a replay may take long, and should not be in vain. */
        struct source *source = &sources->all[i];
        if (source->kind != SOURCE_FILE && !is_cluster_checked) {
            is_cluster_checked = check_cluster(restore->cli);
            if (!is_cluster_checked) return TRILITH_ERROR;
        }

        int code = source_open(restore->cli, source, &restore->inputs[restore->inputs_count++]);
        if (code != TRILITH_OK) return code;
        if (!check_input(restore, sources->count == 1)) return TRILITH_ERROR;
        restore->is_secured |= source->is_secured;
    }
    return TRILITH_OK;
}

int restore_sources(struct cli *cli, struct sources *sources)
{
    struct restore restore = {.cli = cli, .older_keys = json_array()};
    int code = open_inputs(&restore, sources);
    bool is_ok = code == TRILITH_OK && check_complete(&restore) && verify_and_choose(&restore) &&
                 check_cut(&restore) && restore_cluster(&restore);

    if (is_ok) {
        await_members(cli);
        print_summary(&restore);
    }

    for (uint32_t i = 0; i < restore.inputs_count; i++) backup_input_close(&restore.inputs[i]);
    free(restore.inputs);
    backup_tokens_clear(&restore.tokens);
    restore_intents_clear(&restore.intents);
    for (uint32_t i = 0; i < TABLETS_COUNT; i++) buf_release(restore.rule_values[i]);
    backup_merge_deinit(&restore.merge);
    cut_clear(&restore.cut);
    json_decref(restore.older_keys);
    strbuf_clear(&restore.needed_leases);
    strbuf_clear(&restore.sent_leases);
    return is_ok || code != TRILITH_OK ? code : TRILITH_ERROR;
}

int cli_restore(struct cli *cli)
{
    struct sources sources;
    (void)sources_collect(cli, cli->args_count, &sources);
    int code = restore_sources(cli, &sources);
    sources_clear(&sources);
    return code;
}
