/* restore.c - POST /v1/restore/: fills a new cluster with the rows of a backup.
 *
 *   begin   checks that the cluster was never written, and closes it to clients
 *   rows    stores rows in one group; repeated until all rows are sent
 *   seal    checks the rows of one group, and raises its revision
 *   token   stores one token of the backup (tokens.c)
 *   end     checks that all groups are sealed, and opens the cluster
 *
 * Each step first makes a linearizable read of group 0, after which the node has the current state
 * of the restore. Every step may be repeated, on any node.
 */

#include "admin.h"

#include <jansson.h>

#include "trilith/wire/tablet.h"

/* A parsed restore request. */
struct restore_step {
    void (*run)(struct exchange *exchange); /* called when the state of the restore is known */
    struct restore restore;                 /* the row that `begin` or `end` writes */
    bool is_dry_run;                        /* true if `begin` only checks the cluster */
    raft_group group;
    struct seal seal;
    struct load_traits traits;
    uint32_t written_count; /* the number of data groups that have been written to */
    bool has_rules;         /* true if a data group has rules of versions */
};

static struct restore_step *step_of(const struct exchange *exchange)
{
    return exchange->handler_state;
}

static void on_state_read(struct exchange *exchange, enum tl_err err, struct view_reader *reader)
{
    (void)reader; /* unused, because the node keeps the restore's state decoded */
    exchange->has_position = false;
    if (err != TL_OK) {
        respond_failure(exchange, failure_of_err(err));
    } else {
        step_of(exchange)->run(exchange);
    }
}

/* Checks that the request is a POST, and parses the group in its query if has_group is set.
 * Responds with an error and returns NULL if the request is invalid. */
static struct restore_step *create_step(struct exchange *exchange, bool has_group)
{
    struct query_param group = {.name = "group"};
    if (!exchange_expect_post(exchange)) return NULL;
    if (!exchange_expect_query(exchange, &group, has_group ? 1 : 0)) return NULL;

    /* The number of data groups is not known before the node has a cluster. */
    if (!http_has_cluster(exchange->server)) {
        respond_failure(exchange, failure_of_err(TL_ERR_STARTING));
        return NULL;
    }
    uint64_t number = 0;
    if (has_group && (!parse_u64(group.value, &number) || number < 1 ||
                      number > http_data_groups_count(exchange->server))) {
        respond_failure(exchange, exchange_wrong_param(exchange, "group", "a data group"));
        return NULL;
    }

    struct restore_step *step = exchange_create_state(exchange, sizeof *step);
    *step = (struct restore_step){.group = (raft_group)number};
    return step;
}

static void start_step(struct exchange *exchange, void (*run)(struct exchange *exchange))
{
    step_of(exchange)->run = run;
    exchange->group = 0;
    exchange->options.consistency = NODE_LINEARIZABLE;
    exchange_view(exchange, on_state_read);
}

/* Responds with an error and returns false unless a restore is under way. */
static bool require_running(struct exchange *exchange)
{
    if (node_get_restore(exchange->server->node)->stage == RESTORE_RUNNING) return true;
    respond_refusal(exchange, REFUSAL_NO_RESTORE);
    return false;
}

/* ---- the row in group 0 that records the restore ---- */

static void write_row(struct exchange *exchange, enum command_condition condition,
                      exchange_on_written on_written)
{
    uint8_t value[RESTORE_BYTES];
    restore_encode(&step_of(exchange)->restore, value);
    struct command command = {
        .type = COMMAND_PUT,
        .condition = condition,
        .key = bytes_of(RESTORE_KEY),
        .value = bytes_make(value, sizeof value),
    };
    exchange_write_group(exchange, 0, &command, on_written);
}

static void on_revision(struct exchange *exchange, enum tl_err err, uint32_t at,
                        const struct fetch_result *result)
{
    (void)at;
    struct restore_step *step = step_of(exchange);
    if (!exchange_expect_ok(exchange, err)) return;
    step->has_rules |= result->rows.count > 0;
    step->written_count += result->revision != node_unwritten_revision(exchange->server->node);
    if (exchange->waiting == EXCHANGE_IDLE) step->run(exchange);
}

/* Counts the data groups that have been written to in written_count, and then calls `run`. */
static void count_written_groups(struct exchange *exchange, void (*run)(struct exchange *exchange))
{
    struct fetch fetches[TABLETS_COUNT];
    uint32_t count = http_data_groups_count(exchange->server);
    enum fetch_kind kind = http_has_format_9(exchange->server) ? FETCH_RULES : FETCH_COUNT;
    for (uint32_t i = 0; i < count; i++) {
        fetches[i] = (struct fetch){.kind = kind, .group = i + 1};
    }
    step_of(exchange)->run = run;
    exchange_fetch(exchange, fetches, count, on_revision);
}

/* ---- begin ---- */

static void respond_begun(struct exchange *exchange)
{
    json_t *root = json_object();
    json_put_u64(root, "groups", http_data_groups_count(exchange->server));
    json_put_u64(root, "format_version", node_formats(exchange->server->node));
    json_put_bool(root, "sharded", http_is_sharded(exchange->server));
    respond_document(exchange, 200, root);
}

static void run_begin(struct exchange *exchange);

static void on_begin_written(struct exchange *exchange, enum tl_err err,
                             const struct kv_result *result)
{
    if (err != TL_OK) {
        respond_failure(exchange, failure_of_err(err));
    } else if (result->status == KV_CONDITION_FAILED) {
        start_step(exchange, run_begin); /* a concurrent request wrote the row first */
    } else {
        respond_begun(exchange);
    }
}

static void begin_if_empty(struct exchange *exchange)
{
    if (step_of(exchange)->written_count > 0) {
        respond_refusal(exchange, REFUSAL_NOT_EMPTY);
    } else if (step_of(exchange)->has_rules) {
        respond_refusal(exchange, REFUSAL_HAS_RULES);
    } else if (step_of(exchange)->is_dry_run) {
        respond_begun(exchange);
    } else {
        write_row(exchange, CONDITION_ABSENT, on_begin_written);
    }
}

static void run_begin(struct exchange *exchange)
{
    const struct restore *present = node_get_restore(exchange->server->node);
    const struct restore *wanted = &step_of(exchange)->restore;
    if (present->stage == RESTORE_NONE) {
        count_written_groups(exchange, begin_if_empty);
    } else if (present->stage == RESTORE_DONE) {
        respond_refusal(exchange, REFUSAL_NOT_EMPTY);
    } else if (!step_of(exchange)->is_dry_run &&
               memcmp(present->name, wanted->name, RESTORE_NAME_BYTES) != 0) {
        respond_refusal(exchange, REFUSAL_OTHER_RESTORE);
    } else {
        respond_begun(exchange);
    }
}

static bool parse_name(const json_t *name, struct restore *out_restore)
{
    if (!json_is_string(name) || json_string_length(name) != RESTORE_NAME_BYTES) return false;
    memcpy(out_restore->name, json_string_value(name), RESTORE_NAME_BYTES);
    for (uint32_t i = 0; i < RESTORE_NAME_BYTES; i++) {
        if (hex_digit(out_restore->name[i]) < 0) return false;
    }
    return true;
}

void restore_begin_serve(struct exchange *exchange)
{
    struct restore_step *step = create_step(exchange, false);
    if (step == NULL) return;
    step->restore.stage = RESTORE_RUNNING;
    json_t *root = json_parse(exchange->request.body);
    step->is_dry_run = json_is_true(json_object_get(root, "dry_run"));
    bool is_valid =
        json_object_size(root) == 1 &&
        (step->is_dry_run || parse_name(json_object_get(root, "backup"), &step->restore));
    json_decref(root);
    if (is_valid) {
        start_step(exchange, run_begin);
    } else {
        respond_refusal(exchange, REFUSAL_RESTORE_BEGIN);
    }
}

/* ---- rows ---- */

static void on_loaded(struct exchange *exchange, enum tl_err err, const struct kv_result *result)
{
    if (!exchange_expect_ok(exchange, err)) return;
    if (result->status == KV_READ_ONLY) {
        respond_failure(exchange, failure_of_result(exchange, result));
        return;
    }
    json_t *root = json_object();
    json_put_bool(root, "loaded", result->status == KV_CREATED);
    respond_document(exchange, 200, root);
}

static void run_rows(struct exchange *exchange)
{
    if (!require_running(exchange)) return;
    struct command command = {
        .type = COMMAND_LOAD,
        .format = step_of(exchange)->traits.format,
        .is_timed = step_of(exchange)->traits.is_timed,
        .has_records = step_of(exchange)->traits.has_records,
        .condition_revision = node_unwritten_revision(exchange->server->node),
        .value = exchange->request.body,
    };
    exchange_write_group(exchange, step_of(exchange)->group, &command, on_loaded);
}

/* Returns the id of the item if it is a lease, the lease of a row, or 0. */
static uint64_t lease_of(struct bytes env_key, struct bytes value)
{
    uint64_t id;
    struct bytes key;
    struct row_header header;
    if (lease_key_parse(env_key, &id, &key)) return id;
    return row_decode(value, true, &header) == TL_OK ? header.expiry.lease : 0;
}

/* Returns what is wrong with the items in the body, or NULL. */
static const char *check_rows(struct exchange *exchange, struct restore_step *step)
{
    const char *reason = load_check_items(exchange->request.body, &step->traits);
    struct reader reader = reader_make(exchange->request.body);
    struct bytes env_key;
    struct bytes row;
    while (reason == NULL && snapshot_item_read(&reader, &env_key, &row)) {
        if (env_key.data[0] == ENV_KEY_RECORD) continue; /* Its key does not determine a group. */
        bool is_checked = step->traits.is_timed && http_is_sharded(exchange->server);
        uint64_t lease = is_checked ? lease_of(env_key, row) : 0;
        struct versions_key key = {.key = bytes_skip(env_key, 1)};
        bool has_key = versions_key_parse(env_key, &key) ? key.item != VERSIONS_RULES
                                                         : env_key.data[0] == ENV_KEY_ROW;
        if (lease != 0 && lease_id_tablet(lease) != step->group) {
            reason = "a lease has no tag, or belongs to another group";
        } else if (has_key && node_group_of_key(exchange->server->node, key.key) != step->group) {
            reason = "a row belongs to another group";
        }
    }
    return reason;
}

void restore_rows_serve(struct exchange *exchange)
{
    struct restore_step *step = create_step(exchange, true);
    if (step == NULL) return;
    const struct failure failure = {
        .status = 400, .code = "bad_request", .message = check_rows(exchange, step)};
    exchange_use_turn(exchange, exchange->request.body.count);
    if (failure.message == NULL) {
        start_step(exchange, run_rows);
    } else {
        respond_failure(exchange, &failure);
    }
}

/* ---- seal ---- */

static void on_sealed(struct exchange *exchange, enum tl_err err, const struct kv_result *result)
{
    if (err != TL_OK) {
        respond_failure(exchange, failure_of_err(err));
    } else if (result->status == KV_CONDITION_FAILED) {
        respond_refusal(exchange, REFUSAL_MISMATCH);
    } else {
        json_t *root = json_object();
        json_put_u64(root, "revision", result->group_revision);
        respond_document(exchange, 200, root);
    }
}

static void run_seal(struct exchange *exchange)
{
    if (!require_running(exchange)) return;
    uint8_t value[SEAL_BYTES_MAX];
    struct command command = {
        .type = COMMAND_SEAL,
        .condition_revision = node_unwritten_revision(exchange->server->node),
        .value = seal_encode(&step_of(exchange)->seal, value),
    };
    exchange_write_group(exchange, step_of(exchange)->group, &command, on_sealed);
}

/* Parses the text of hash_format(). */
static bool parse_digest(const json_t *digest, struct hash128 *out_digest)
{
    const size_t half = (HASH_TEXT_BYTES - 1) / 2;
    if (!json_is_string(digest) || json_string_length(digest) != 2 * half) return false;
    const char *text = json_string_value(digest);
    return parse_hex_u64(bytes_make(text, half), &out_digest->high) &&
           parse_hex_u64(bytes_make(text + half, half), &out_digest->low);
}

void restore_seal_serve(struct exchange *exchange)
{
    struct restore_step *step = create_step(exchange, true);
    if (step == NULL) return;

    struct seal *seal = &step->seal;
    json_t *root = json_parse(exchange->request.body);
    const json_t *time = json_object_get(root, "time_us");
    bool is_valid =
        json_object_size(root) == (time != NULL ? 4 : 3) &&
        (time == NULL || admin_parse_number(time, SEAL_REVISION_LIMIT - 1, &seal->time_us)) &&
        admin_parse_number(json_object_get(root, "rows"), SEAL_REVISION_LIMIT - 1,
                           &seal->rows_count) &&
        parse_digest(json_object_get(root, "digest"), &seal->rows_digest) &&
        admin_parse_number(json_object_get(root, "revision"), SEAL_REVISION_LIMIT - 1,
                           &seal->revision);
    json_decref(root);

    if (is_valid) {
        start_step(exchange, run_seal);
    } else {
        respond_refusal(exchange, REFUSAL_RESTORE_SEAL);
    }
}

/* ---- end ---- */

static void on_end_written(struct exchange *exchange, enum tl_err err,
                           const struct kv_result *result)
{
    (void)result; /* the write has no condition */
    if (err != TL_OK) {
        respond_failure(exchange, failure_of_err(err));
    } else {
        respond_document(exchange, 200, json_object());
    }
}

static void end_if_sealed(struct exchange *exchange)
{
    if (step_of(exchange)->written_count < http_data_groups_count(exchange->server)) {
        respond_refusal(exchange, REFUSAL_NOT_SEALED);
    } else {
        write_row(exchange, CONDITION_NONE, on_end_written);
    }
}

static void run_end(struct exchange *exchange)
{
    struct restore *restore = &step_of(exchange)->restore;
    *restore = *node_get_restore(exchange->server->node);
    if (restore->stage == RESTORE_DONE) {
        respond_document(exchange, 200, json_object());
    } else if (require_running(exchange)) {
        restore->stage = RESTORE_DONE;
        count_written_groups(exchange, end_if_sealed);
    }
}

void restore_end_serve(struct exchange *exchange)
{
    if (create_step(exchange, false) != NULL && admin_expect_empty_body(exchange)) {
        start_step(exchange, run_end);
    }
}
