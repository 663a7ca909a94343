/* tokens.c - /v1/tokens: creates, lists, rotates, removes and restores tokens.
 *
 * A change is a write of group 0. Each member acts on the change when it has applied it, so the
 * response waits for the reports of all members, and names those that are late.
 *
 * The times of a token come from this node's wall clock. Log time would not do, because it stands
 * still while group 0 has no writes or no leader.
 */

#include "admin.h"

#include <jansson.h>

#define MEMBERS_WAIT_NS 2000000000ull
#define ROTATE_SUFFIX "/rotate"

struct token_change {
    char key[sizeof TOKEN_KEY_PREFIX + TOKEN_NAME_BYTES_MAX];
    const char *name;            /* the token's name, which is the end of `key` */
    char text[TOKEN_TEXT_BYTES]; /* the secret of a new token; otherwise "" */
    struct token token;          /* the token that is created or restored */
    uint64_t lifetime_ms;        /* the requested time until the token expires; 0 if not given */
    uint64_t overlap_ms;         /* the overlap of a rotation */
    uint64_t replaced_revision;  /* the revision of the row that a rotation replaces, or 0 */
    struct bytes value;          /* the row to write */
    uint64_t revision;           /* group 0's revision after the change */
    uint64_t deadline_ns;        /* when to stop waiting for the members */
    bool needs_all;              /* true if the request fails while a member lags */
};

/* Begins a change of the named token. Responds with an error and returns false if the name is
 * invalid. */
static bool begin_change(struct exchange *exchange, struct bytes name)
{
    if (!token_name_is_valid(name) || text_is(name, TOKEN_ROOT_NAME)) {
        respond_refusal(exchange, REFUSAL_TOKEN_NAME);
        return false;
    }
    struct token_change *change = exchange_alloc(exchange, sizeof *change);
    *change = (struct token_change){.name = change->key + strlen(TOKEN_KEY_PREFIX)};
    (void)text_format(change->key, sizeof change->key, TOKEN_KEY_PREFIX "%.*s", (int)name.count,
                      (const char *)name.data);
    exchange->token_change = change;
    exchange->audited_name = change->name;
    return true;
}

/* Writes or deletes the token's row. The write is never retried, because a late copy could undo a
 * later change of the same token. */
static void write_row(struct exchange *exchange, enum command_type type,
                      exchange_on_written on_written)
{
    const struct token_change *change = exchange->token_change;
    struct command command = {
        .type = type,
        .condition_revision = change->replaced_revision,
        .key = bytes_of(change->key),
        .value = change->value,
    };
    if (type == COMMAND_PUT) {
        command.condition = change->replaced_revision != 0 ? CONDITION_REVISION : CONDITION_ABSENT;
    }
    exchange_write_group_once(exchange, 0, &command, on_written);
}

/* Encodes change->token as the row to write. */
static void encode_row(struct exchange *exchange)
{
    struct token_change *change = exchange->token_change;
    struct buf *value = token_encode(&change->token);
    change->value = respond_copy(exchange, buf_bytes(value));
    buf_release(value);
}

/* Gives change->token its times, and a new text unless it belongs to a certificate. */
static void issue_token(struct token_change *change, uint64_t now_ms)
{
    struct token *token = &change->token;
    token->created_ms = now_ms;
    token->expires_ms =
        change->lifetime_ms != 0 ? TL_MIN(now_ms + change->lifetime_ms, TOKEN_TIME_MS_MAX) : 0;
    if (token->is_certificate) return;
    bool is_generated = secret_generate_token(change->text);
    TL_ASSERT(is_generated); /* TLS already depends on the same random source */
    const struct bytes text = bytes_of(change->text);
    sha256(&text, 1, token->digest);
}

/* ---- waiting for the members ---- */

static void await_members(struct exchange *exchange)
{
    const struct token_change *change = exchange->token_change;
    struct node_status status;
    node_get_status(exchange->server->node, &status);

    json_t *root = json_object();
    json_put_string(root, "name", change->name);
    if (change->text[0] != '\0') json_put_string(root, "token", change->text);
    if (change->token.expires_ms != 0) json_put_u64(root, "expires_ms", change->token.expires_ms);
    json_t *lagging = json_put_array(root, "lagging");
    for (uint32_t i = 0; i < status.members_count; i++) {
        if (status.member_group_0_revisions[i] >= change->revision) continue;
        int rc = json_array_append_new(lagging, json_string(status.members[i].address));
        TL_ASSERT(rc == 0);
    }

    if (json_array_size(lagging) > 0 && http_now_ns() < change->deadline_ns &&
        exchange->server->state == SERVER_OPEN) {
        json_decref(root);
        exchange_sleep(exchange, await_members);
        return;
    }

    if (json_array_size(lagging) > 0 && change->needs_all) {
        admin_respond_in_progress(exchange, json_string_value(json_array_get(lagging, 0)),
                                  "may still accept the token");
        json_decref(root);
        return;
    }

    /* The change is committed, so the request succeeds even if some members still lag. */
    bool is_created = exchange->method == METHOD_POST && change->replaced_revision == 0;
    respond_document(exchange, is_created ? 201 : 200, root);
}

static void on_changed(struct exchange *exchange, enum tl_err err, const struct kv_result *result)
{
    if (err != TL_OK) {
        respond_failure(exchange, failure_of_err(err));
    } else if (result->status == KV_CONDITION_FAILED) {
        bool is_rotation = exchange->token_change->replaced_revision != 0;
        respond_refusal(exchange, is_rotation ? REFUSAL_ROTATION_CONFLICT : REFUSAL_TOKEN_EXISTS);
    } else if (result->status == KV_NOT_FOUND) {
        respond_refusal(exchange, REFUSAL_NO_SUCH_TOKEN);
    } else {
        exchange->token_change->revision = result->group_revision;
        if (!exchange->token_change->needs_all)
            exchange->token_change->deadline_ns = http_now_ns() + MEMBERS_WAIT_NS;
        await_members(exchange);
    }
}

/* Refreshes the token cache after a read of group 0 that ended with `err`. Responds with an error
 * and returns false if either has failed. */
static bool has_tokens(struct exchange *exchange, enum tl_err err)
{
    exchange->has_position = false;
    if (err == TL_OK && !token_cache_refresh(exchange->server)) err = TL_ERR_STARTING;
    if (err != TL_OK) respond_failure(exchange, failure_of_err(err));
    return err == TL_OK;
}

static void read_tokens(struct exchange *exchange, exchange_on_view on_view)
{
    exchange->group = 0;
    exchange->options.consistency = NODE_LINEARIZABLE;
    exchange_view(exchange, on_view);
}

/* ---- POST /v1/tokens ---- */

static struct bytes bytes_of_json(const json_t *string)
{
    return bytes_make(json_string_value(string), json_string_length(string));
}

static bool parse_grants(const json_t *prefixes, enum right right, struct token *token)
{
    for (size_t i = 0; i < json_array_size(prefixes); i++) {
        const json_t *prefix = json_array_get(prefixes, i);
        if (!json_is_string(prefix) || json_string_length(prefix) > SHORT_KEY_BYTES_MAX ||
            token->grants_count == TOKEN_GRANTS_MAX) {
            return false;
        }
        token->grants[token->grants_count++] = (struct grant){right, bytes_of_json(prefix)};
    }
    return prefixes == NULL || json_is_array(prefixes);
}

static bool parse_flag(const json_t *flag, bool *out_is_set)
{
    *out_is_set = json_is_true(flag);
    return flag == NULL || json_is_boolean(flag);
}

/* Parses whole seconds from `least_s` to TOKEN_DURATION_S_MAX. `seconds` may be NULL. */
static bool parse_duration(const json_t *seconds, uint64_t least_s, uint64_t *out_ms)
{
    uint64_t number = 0;
    bool is_valid = admin_parse_number(seconds, TOKEN_DURATION_S_MAX, &number) && number >= least_s;
    *out_ms = number * 1000u;
    return is_valid;
}

/* Parses the JSON of a new token, which borrows from `root`. Returns false if it is invalid. */
static bool parse_token(const json_t *root, struct token *out_token, uint64_t *out_lifetime_ms)
{
    enum { NAME, READ, WRITE, ADMIN, BACKUP, CERTIFICATE, EXPIRES_IN, FIELDS_COUNT };
    static const char *const names[FIELDS_COUNT] = {"name",   "read",        "write",     "admin",
                                                    "backup", "certificate", "expires_in"};

    /* Count the known fields, so that a misspelled one is refused instead of being ignored. */
    const json_t *fields[FIELDS_COUNT];
    size_t known_count = 0;
    for (size_t i = 0; i < FIELDS_COUNT; i++) {
        fields[i] = json_object_get(root, names[i]);
        known_count += fields[i] != NULL;
    }

    *out_token = (struct token){.grants_count = 0};
    *out_lifetime_ms = 0;
    return known_count == json_object_size(root) && json_is_string(fields[NAME]) &&
           parse_grants(fields[READ], RIGHT_READ, out_token) &&
           parse_grants(fields[WRITE], RIGHT_WRITE, out_token) &&
           parse_flag(fields[ADMIN], &out_token->is_admin) &&
           parse_flag(fields[BACKUP], &out_token->has_backup) &&
           parse_flag(fields[CERTIFICATE], &out_token->is_certificate) &&
           (fields[EXPIRES_IN] == NULL || parse_duration(fields[EXPIRES_IN], 1, out_lifetime_ms));
}

/* Stores the token unless there are too many. Concurrent requests may together exceed TOKENS_MAX,
 * which does no harm. */
static void on_read_for_create(struct exchange *exchange, enum tl_err err,
                               struct view_reader *reader)
{
    (void)reader;
    if (!has_tokens(exchange, err)) return;
    if (exchange->server->tokens.count >= TOKENS_MAX) {
        respond_refusal(exchange, REFUSAL_TOKENS_FULL);
        return;
    }
    issue_token(exchange->token_change, http_clock_ms());
    encode_row(exchange);
    write_row(exchange, COMMAND_PUT, on_changed);
}

static void serve_create(struct exchange *exchange)
{
    if (!exchange_expect_query(exchange, NULL, 0)) return;
    json_t *root = json_parse_unique(exchange->request.body);
    struct token token;
    uint64_t lifetime_ms;
    if (!parse_token(root, &token, &lifetime_ms)) {
        respond_refusal(exchange, REFUSAL_TOKEN_BODY);
    } else if (begin_change(exchange, bytes_of_json(json_object_get(root, "name")))) {
        for (uint32_t i = 0; i < token.grants_count; i++) {
            token.grants[i].prefix = respond_copy(exchange, token.grants[i].prefix);
        }
        exchange->token_change->token = token;
        exchange->token_change->lifetime_ms = lifetime_ms;
        read_tokens(exchange, on_read_for_create);
    }
    json_decref(root);
}

/* ---- GET /v1/tokens ---- */

static void add_prefixes(struct text *text, const struct token *token, enum right right)
{
    const char *separator = "\"";
    for (uint32_t i = 0; i < token->grants_count; i++) {
        if (token->grants[i].right != right) continue;
        text_add_string(text, separator);
        text_add_json(text, token->grants[i].prefix);
        text_add_string(text, "\"");
        separator = ",\"";
    }
}

static void add_time(struct text *text, const char *name, uint64_t time_ms)
{
    if (time_ms != 0) text_printf(text, ",\"%s\":%llu", name, (unsigned long long)time_ms);
}

static void serve_list(struct exchange *exchange)
{
    if (!exchange_expect_query(exchange, NULL, 0) || !has_tokens(exchange, TL_OK)) return;

    const struct token_cache *cache = &exchange->server->tokens;
    struct text text = respond_make_text(exchange, HTTP_SMALL_BYTES);
    uint64_t now_ms = http_clock_ms();

    text_add_string(&text, "{\"tokens\":[");
    for (uint32_t i = 0; i < cache->count; i++) {
        const struct stored_token *stored = cache->slots[i].stored;
        text_printf(&text, "%s{\"name\":\"%s\",\"read\":[", i > 0 ? "," : "", stored->name);
        add_prefixes(&text, &stored->token, RIGHT_READ);
        text_add_string(&text, "],\"write\":[");
        add_prefixes(&text, &stored->token, RIGHT_WRITE);
        text_printf(&text, "],\"admin\":%s,\"backup\":%s,\"certificate\":%s,\"expired\":%s",
                    stored->token.is_admin ? "true" : "false",
                    stored->token.has_backup ? "true" : "false",
                    stored->token.is_certificate ? "true" : "false",
                    token_has_expired(&stored->token, now_ms) ? "true" : "false");
        add_time(&text, "created_ms", stored->token.created_ms);
        add_time(&text, "expires_ms", stored->token.expires_ms);
        add_time(&text, "overlap_end_ms", token_overlap_end_ms(&stored->token, now_ms));
        text_add_string(&text, "}");
    }

    text_add_string(&text, "]}");
    respond_json(exchange, 200, &text);
}

void tokens_serve(struct exchange *exchange)
{
    if (exchange->method == METHOD_POST) {
        serve_create(exchange);
    } else if (exchange->method == METHOD_GET || exchange->method == METHOD_HEAD) {
        serve_list(exchange);
    } else {
        respond_method(exchange, "GET, HEAD, POST");
    }
}

/* ---- POST /v1/tokens/NAME/rotate ---- */

static void on_read_for_rotate(struct exchange *exchange, enum tl_err err,
                               struct view_reader *reader)
{
    (void)reader;
    if (!has_tokens(exchange, err)) return;
    struct token_change *change = exchange->token_change;
    const struct stored_token *present =
        token_cache_find_name(&exchange->server->tokens, bytes_of(change->name));
    if (present == NULL || present->token.is_certificate) {
        respond_refusal(exchange,
                        present == NULL ? REFUSAL_NO_SUCH_TOKEN : REFUSAL_ROTATION_CERTIFICATE);
        return;
    }

    struct token *token = &change->token;
    *token = present->token; /* Its prefixes are borrowed from the cache, until encode_row(). */
    change->replaced_revision = present->revision;
    if (change->lifetime_ms == 0 && token->expires_ms != 0) {
        change->lifetime_ms = token->expires_ms - TL_MIN(token->created_ms, token->expires_ms - 1);
    }

    uint64_t now_ms = http_clock_ms();
    if (!token_retire_text(token, now_ms, change->overlap_ms)) {
        respond_refusal(exchange, REFUSAL_ROTATION_FULL);
        return;
    }
    issue_token(change, now_ms);
    encode_row(exchange);
    write_row(exchange, COMMAND_PUT, on_changed);
}

static void serve_rotate(struct exchange *exchange)
{
    struct token_change *change = exchange->token_change;
    json_t *root = json_parse_unique(exchange->request.body);
    const json_t *expires_in = json_object_get(root, "expires_in");
    bool is_valid = json_object_size(root) == (expires_in != NULL ? 2 : 1) &&
                    parse_duration(json_object_get(root, "overlap"), 0, &change->overlap_ms) &&
                    (expires_in == NULL || parse_duration(expires_in, 1, &change->lifetime_ms));
    json_decref(root);
    if (is_valid) {
        read_tokens(exchange, on_read_for_rotate);
    } else {
        respond_refusal(exchange, REFUSAL_ROTATION_BODY);
    }
}

/* ---- DELETE /v1/tokens/NAME, and the route of rotations ---- */

void token_serve(struct exchange *exchange)
{
    /* An error leaves the name empty, which begin_change() refuses. */
    (void)exchange_parse_short_key(exchange, TOKENS_PREFIX);
    struct bytes name = exchange->key;
    size_t suffix_at = name.count - TL_MIN(name.count, strlen(ROTATE_SUFFIX));
    bool is_rotation = name.count > 0 && text_is(bytes_skip(name, suffix_at), ROTATE_SUFFIX);
    if (is_rotation) name.count = suffix_at;
    if (exchange->method != (is_rotation ? METHOD_POST : METHOD_DELETE)) {
        respond_method(exchange, is_rotation ? "POST" : "DELETE");
        return;
    }

    uint64_t until_ns = 0;
    bool is_valid = is_rotation ? exchange_expect_query(exchange, NULL, 0)
                                : admin_parse_wait(exchange, NULL, &until_ns);
    if (!is_valid || !begin_change(exchange, name)) return;
    if (is_rotation) {
        serve_rotate(exchange);
    } else {
        exchange->token_change->needs_all = exchange->is_unlimited = until_ns != 0;
        exchange->token_change->deadline_ns = until_ns;
        write_row(exchange, COMMAND_DELETE, on_changed);
    }
}

/* ---- POST /v1/restore/token ---- */

static void respond_restored(struct exchange *exchange, bool is_stored)
{
    json_t *root = json_object();
    json_put_bool(root, "stored", is_stored);
    respond_document(exchange, 200, root);
}

static void on_restored(struct exchange *exchange, enum tl_err err, const struct kv_result *result)
{
    if (err != TL_OK) {
        respond_failure(exchange, failure_of_err(err));
    } else {
        respond_restored(exchange, result->status == KV_CREATED);
    }
}

/* Stores a token of the backup. An existing token with the same name is kept, because the restore
 * itself may be using it. */
static void on_read_for_restore(struct exchange *exchange, enum tl_err err,
                                struct view_reader *reader)
{
    (void)reader;
    if (!has_tokens(exchange, err)) return;
    encode_row(exchange);
    const struct token_change *change = exchange->token_change;
    const struct stored_token *present =
        token_cache_find_name(&exchange->server->tokens, bytes_of(change->name));
    if (node_get_restore(exchange->server->node)->stage != RESTORE_RUNNING) {
        respond_refusal(exchange, REFUSAL_NO_RESTORE);
    } else if (present != NULL) {
        respond_restored(
            exchange, bytes_equal(change->value, bytes_make(present->value, present->value_bytes)));
    } else {
        write_row(exchange, COMMAND_PUT, on_restored);
    }
}

/* Decodes the row of a backup's token, and returns whether it can be restored. */
static bool decode_restored(struct bytes value, struct token *out_token)
{
    if (token_decode(value, out_token) != TL_OK) return false;
    for (uint32_t i = 0; i < out_token->grants_count; i++) {
        /* GET /v1/tokens could not show such a prefix in JSON. */
        if (!utf8_is_valid(out_token->grants[i].prefix)) return false;
    }
    return true;
}

void restore_token_serve(struct exchange *exchange)
{
    struct query_param name = {.name = "name"};
    if (exchange->method != METHOD_POST) {
        respond_method(exchange, "POST");
        return;
    }
    if (!exchange_expect_query(exchange, &name, 1) || !begin_change(exchange, name.value)) return;
    if (!decode_restored(exchange->request.body, &exchange->token_change->token)) {
        respond_refusal(exchange, REFUSAL_RESTORE_TOKEN);
        return;
    }
    read_tokens(exchange, on_read_for_restore);
}
