/* tokens.c - creates, lists, changes, rotates, removes and restores tokens, and blocks names.
 *
 * The times of a token come from this node's wall clock. Log time would not do, because it stands
 * still while group 0 has no writes or no leader.
 */

#include "admin.h"

#include <jansson.h>

#include "../overview/overview.h"

#define RIGHTS_SUFFIX "/rights"
#define ROTATE_SUFFIX "/rotate"

struct token_change {
    struct access_change base;
    char name[TOKEN_NAME_BYTES_MAX + 1];
    char text[TOKEN_TEXT_BYTES]; /* the secret of a new token; otherwise "" */
    struct token token;          /* the token that is stored, or the rights that are given */
    struct bytes before, after;  /* the rows of a token whose rights change */
    uint64_t lifetime_ms;        /* the requested time until the token expires; 0 if not given */
    uint64_t overlap_ms;         /* the overlap of a rotation */
    int status;                  /* the HTTP status of a success */
    enum access_kind kind;       /* the kind of the row that is restored */
    struct text expired;         /* the names of the removed tokens, each with a NUL */
};

static struct token_change *change_of(const struct exchange *exchange)
{
    return TL_CONTAINER_OF(exchange->access_change, struct token_change, base);
}

/* Returns the present token with the name of the change, or NULL. */
static const struct stored_token *find_present(const struct exchange *exchange)
{
    return token_cache_find_name(&exchange->server->tokens, bytes_of(change_of(exchange)->name));
}

static void append_bytes(json_t *array, struct bytes text)
{
    int rc = json_array_append_new(array, json_stringn((const char *)text.data, text.count));
    TL_ASSERT(rc == 0);
}

/* Responds with `root`, and names the members that have not confirmed the change. The change is
 * committed, so the request succeeds in spite of them, unless it has asked to wait. */
static void respond_with_lagging(struct exchange *exchange, json_t *root)
{
    struct node_status status;
    node_get_status(exchange->server->node, &status);
    json_t *lagging = json_put_array(root, "lagging");
    for (uint32_t i = 0; i < status.members_count; i++) {
        if (access_change_lags(exchange, &status, i))
            append_bytes(lagging, bytes_of(status.members[i].address));
    }

    if (json_array_size(lagging) > 0 && exchange->is_unlimited) {
        admin_respond_in_progress(exchange, json_string_value(json_array_get(lagging, 0)),
                                  change_of(exchange)->before.count > 0
                                      ? "may still apply the token's earlier rights"
                                      : "may still accept the token");
        json_decref(root);
    } else {
        respond_document(exchange, change_of(exchange)->status, root);
    }
}

static void respond_changed(struct exchange *exchange)
{
    const struct token_change *change = change_of(exchange);
    json_t *root = json_object();
    json_put_string(root, "name", change->name);
    if (change->text[0] != '\0') json_put_string(root, "token", change->text);
    if (change->token.expires_ms != 0) json_put_u64(root, "expires_ms", change->token.expires_ms);
    respond_with_lagging(exchange, root);
}

/* Returns a new change of the named row. Responds with an error and returns NULL if the name is
 * invalid. */
static struct token_change *create_change(struct exchange *exchange, struct bytes name,
                                          exchange_on_resume edit)
{
    if (!token_name_is_valid(name)) {
        respond_refusal(exchange, REFUSAL_TOKEN_NAME);
        return NULL;
    }
    struct token_change *change = exchange_alloc(exchange, sizeof *change);
    *change =
        (struct token_change){.base = {.edit = edit, .on_done = respond_changed}, .status = 200};
    memcpy(change->name, name.data, name.count);
    exchange->audited_name = change->name;
    return change;
}

/* Returns a change like create_change(), which waits for all members if the query asks for that. */
static struct token_change *create_awaited(struct exchange *exchange, struct bytes name,
                                           exchange_on_resume edit)
{
    uint64_t until_ns;
    if (!admin_parse_wait(exchange, NULL, &until_ns)) return NULL;
    struct token_change *change = create_change(exchange, name, edit);
    if (change == NULL) return NULL;
    change->base.until_ns = until_ns;
    exchange->is_unlimited = until_ns != 0;
    return change;
}

static void begin_awaited(struct exchange *exchange, struct bytes name, exchange_on_resume edit)
{
    struct token_change *change = create_awaited(exchange, name, edit);
    if (change != NULL) access_change_begin(exchange, &change->base);
}

static bool is_root(const struct token_change *change)
{
    return strcmp(change->name, TOKEN_ROOT_NAME) == 0;
}

/* Gives change->token its times, and a new text unless it belongs to a certificate. */
static void issue_token(struct token_change *change, uint64_t now_ms)
{
    struct token *token = &change->token;
    token->created_ms = now_ms;
    token->expires_ms =
        change->lifetime_ms != 0 ? TL_MIN(now_ms + change->lifetime_ms, TOKEN_TIME_MS_MAX) : 0;
    if (!token_has_text(token)) return;
    bool is_generated = secret_generate_token(change->text);
    TL_ASSERT(is_generated); /* TLS already depends on the same random source */
    const struct bytes text = bytes_of(change->text);
    sha256(&text, 1, token->digest);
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
        token->grants[token->grants_count++] =
            (struct grant){.right = right, .prefix = bytes_of_json(prefix)};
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

/* Parses the fields read, write, admin and backup. The token borrows from `root`. */
static bool parse_rights(const json_t *root, struct token *out_token)
{
    *out_token = (struct token){};
    return parse_grants(json_object_get(root, "read"), RIGHT_READ, out_token) &&
           parse_grants(json_object_get(root, "write"), RIGHT_WRITE, out_token) &&
           parse_flag(json_object_get(root, "admin"), &out_token->is_admin) &&
           parse_flag(json_object_get(root, "backup"), &out_token->has_backup);
}

/* Returns whether `root` is an object with only these fields, so that a misspelled one is refused
 * instead of being ignored. */
static bool has_only_fields(const json_t *root, const char *const *names, size_t count)
{
    size_t known_count = 0;
    for (size_t i = 0; i < count; i++) known_count += json_object_get(root, names[i]) != NULL;
    return json_is_object(root) && known_count == json_object_size(root);
}

/* Parses the JSON of a new token, which borrows from `root`. Returns false if it is invalid. */
static bool parse_token(const json_t *root, struct token *out_token, uint64_t *out_lifetime_ms)
{
    static const char *const names[] = {"name",   "read",        "write",           "admin",
                                        "backup", "certificate", "any_certificate", "expires_in"};
    const json_t *expires_in = json_object_get(root, "expires_in");
    *out_lifetime_ms = 0;
    return has_only_fields(root, names, TL_COUNT_OF(names)) &&
           json_is_string(json_object_get(root, "name")) && parse_rights(root, out_token) &&
           parse_flag(json_object_get(root, "certificate"), &out_token->is_certificate) &&
           parse_flag(json_object_get(root, "any_certificate"), &out_token->is_any_certificate) &&
           !(out_token->is_certificate && out_token->is_any_certificate) &&
           (expires_in == NULL || parse_duration(expires_in, 1, out_lifetime_ms));
}

/* Copies a parsed token into the change, and its prefixes into the pool. */
static void keep_token(struct exchange *exchange, struct token_change *change,
                       const struct token *token)
{
    change->token = *token;
    for (uint32_t i = 0; i < token->grants_count; i++)
        change->token.grants[i].prefix = respond_copy(exchange, token->grants[i].prefix);
}

/* Lets certificates with the name root identify the token root, which may already have a row for
 * its password. A restriction is refused, because it could not be enforced. */
static void add_root_certificate(struct exchange *exchange)
{
    const struct token_change *change = change_of(exchange);
    const struct stored_token *present = find_present(exchange);
    if (!change->token.is_certificate || change->token.grants_count > 0 ||
        change->token.has_backup || change->lifetime_ms != 0) {
        respond_refusal(exchange, REFUSAL_TOKEN_ROOT);
    } else if (present != NULL && present->token.is_certificate) {
        respond_refusal(exchange, REFUSAL_TOKEN_EXISTS);
    } else {
        struct token root =
            present != NULL ? present->token : (struct token){.created_ms = http_clock_ms()};
        root.is_admin = root.is_certificate = true;
        access_put_token(exchange, bytes_of(change->name), &root);
    }
}

static void add_token(struct exchange *exchange)
{
    struct token_change *change = change_of(exchange);
    if (is_root(change)) {
        add_root_certificate(exchange);
    } else if (find_present(exchange) != NULL) {
        respond_refusal(exchange, REFUSAL_TOKEN_EXISTS);
    } else if (change->token.is_any_certificate &&
               exchange->server->tokens.any_certificate != NULL) {
        respond_refusal(exchange, REFUSAL_ANY_CERTIFICATE_EXISTS);
    } else {
        issue_token(change, http_clock_ms());
        access_put_token(exchange, bytes_of(change->name), &change->token);
    }
}

/* An empty prefix covers all keys, but may be an unset variable of a script. The confirmation is a
 * header, because nodes of the previous release would refuse a further field. */
static bool has_empty_prefix(const struct token *token)
{
    for (uint32_t i = 0; i < token->grants_count; i++) {
        if (token->grants[i].prefix.count == 0) return true;
    }
    return false;
}

static void serve_create(struct exchange *exchange)
{
    if (!exchange_expect_query(exchange, NULL, 0)) return;
    json_t *root = json_parse_unique(exchange->request.body);
    struct token token;
    uint64_t lifetime_ms;
    struct token_change *change = NULL;
    if (!parse_token(root, &token, &lifetime_ms)) {
        respond_refusal(exchange, REFUSAL_TOKEN_BODY);
    } else if (has_empty_prefix(&token) && !exchange_has_flag(exchange, "trilith-all-keys")) {
        respond_refusal(exchange, REFUSAL_TOKEN_ALL_KEYS);
    } else {
        change = create_change(exchange, bytes_of_json(json_object_get(root, "name")), add_token);
    }

    if (change != NULL) {
        keep_token(exchange, change, &token);
        change->lifetime_ms = lifetime_ms;
        change->status = 201;
        access_change_begin(exchange, &change->base);
    }
    json_decref(root);
}

/* ---- GET /v1/tokens ---- */

/* Adds the lists of the prefixes, or of the single keys, that may be read and written. */
static void add_grants(struct text *text, const struct grant *grants, uint32_t count,
                       bool is_single_key)
{
    const char *read = is_single_key ? "read_keys" : "read";
    const char *write = is_single_key ? "write_keys" : "write";
    for (enum right right = RIGHT_READ; right <= RIGHT_WRITE; right++) {
        json_begin_array(text, right == RIGHT_READ ? read : write);
        for (const struct grant *grant = grants; grant < grants + count; grant++) {
            if (grant->right == right && grant->is_single_key == is_single_key)
                json_write_string(text, NULL, grant->prefix);
        }
        json_end_array(text);
    }
}

static void add_time(struct text *text, const char *name, uint64_t time_ms)
{
    if (time_ms != 0) json_write_u64(text, name, time_ms);
}

static void add_token_fields(struct text *text, const struct token *token, uint64_t now_ms)
{
    add_grants(text, token->grants, token->grants_count, false);
    json_write_bool(text, "admin", token->is_admin);
    json_write_bool(text, "backup", token->has_backup);
    json_write_bool(text, "certificate", token->is_certificate);
    json_write_bool(text, "expired", token_has_expired(token, now_ms));

    /* The other fields are present only if they apply. */
    if (token->is_any_certificate) json_write_bool(text, "any_certificate", true);
    if (token->has_password) json_write_bool(text, "password", true);
    if (token->roles_count > 0) {
        json_begin_array(text, "roles");
        for (uint32_t i = 0; i < token->roles_count; i++)
            json_write_string(text, NULL, token->roles[i].name);
        json_end_array(text);
    }
    add_time(text, "created_ms", token->created_ms);
    add_time(text, "expires_ms", token->expires_ms);
    add_time(text, "overlap_end_ms", token_overlap_end_ms(token, now_ms));
}

static void add_clients(struct text *text, const struct token_uses *uses, const char *name)
{
    const struct token_use *use = token_uses_find(uses, name);
    json_begin_object(text, NULL);
    json_write_plain(text, "name", name);
    json_begin_array(text, "clients");
    for (uint32_t i = 0; use != NULL && i < use->clients_count; i++) {
        const struct token_client *client = &use->clients[i];
        json_begin_object(text, NULL);
        json_write_string(text, "address", bytes_of(client->address));
        if (client->certificate[0] != '\0')
            json_write_string(text, "certificate", bytes_of(client->certificate));
        json_write_u64(text, "last_used_ms", client->time_ms);
        json_end_object(text);
    }
    json_end_array(text);
    json_end_object(text);
}

/* Adds the member `uses`, which merges the replies of the cluster's members. */
static void add_uses(struct exchange *exchange, struct text *text, const struct round *round)
{
    [[gnu::cleanup(token_uses_clear)]] struct token_uses uses = {};
    json_begin_object(text, "uses");
    json_begin_array(text, "missing");
    for (uint32_t i = 0; i < round->respondents_count; i++) {
        const struct respondent *respondent = &round->respondents[i];
        if (!respondent_is_reachable(round, respondent))
            json_write_string(text, NULL, bytes_of(respondent->address));
        if (respondent->reply == NULL) continue;
        token_uses_merge(&uses, buf_bytes(respondent->reply));
        exchange_use_turn(exchange, respondent->reply->count);
    }
    json_end_array(text);
    json_write_u64(text, "since_ms", uses.since_ms);

    const struct token_cache *cache = &exchange->server->tokens;
    json_begin_array(text, "tokens");
    add_clients(text, &uses, TOKEN_ROOT_NAME);
    for (uint32_t i = 0; i < cache->count; i++) {
        const char *name = cache->slots[i].stored->name;
        if (strcmp(name, TOKEN_ROOT_NAME) != 0) add_clients(text, &uses, name);
    }
    json_end_array(text);
    json_end_object(text);
}

/* Responds with the list. `round` has the members' uses, or is NULL if they are not wanted. */
static void respond_list(struct exchange *exchange, struct round *round, const void *)
{
    if (!token_cache_refresh(exchange->server)) {
        respond_failure(exchange, failure_of_err(TL_ERR_STARTING));
        return;
    }

    const struct token_cache *cache = &exchange->server->tokens;
    struct text text = respond_make_text(exchange, HTTP_SMALL_BYTES);
    uint64_t now_ms = http_clock_ms();
    json_begin_document(&text);
    json_begin_array(&text, "tokens");
    for (uint32_t i = 0; i < cache->count; i++) {
        const struct stored_token *stored = cache->slots[i].stored;
        json_begin_object(&text, NULL);
        json_write_plain(&text, "name", stored->name);
        add_token_fields(&text, &stored->token, now_ms);
        json_end_object(&text);
    }

    json_end_array(&text);
    json_begin_array(&text, "roles");
    for (uint32_t i = 0; i < cache->roles_count; i++) {
        const struct stored_role *stored = cache->roles[i];
        json_begin_object(&text, NULL);
        json_write_plain(&text, "name", stored->name);
        add_grants(&text, stored->role.grants, stored->role.grants_count, false);
        add_grants(&text, stored->role.grants, stored->role.grants_count, true);
        json_end_object(&text);
    }

    /* A block has no effect while the name has a token. */
    json_end_array(&text);
    json_begin_array(&text, "blocked_names");
    for (uint32_t i = 0; i < cache->blocked_count; i++) {
        struct bytes name = bytes_of(cache->blocked[i].name);
        if (token_cache_find_certificate(cache, name) == NULL) json_write_string(&text, NULL, name);
    }

    json_end_array(&text);
    if (round != NULL) add_uses(exchange, &text, round);
    json_end_object(&text);
    respond_json(exchange, 200, &text);
}

static void serve_list(struct exchange *exchange)
{
    struct query_param uses = {.name = "uses"};
    bool wants_uses;
    if (!exchange_expect_query(exchange, &uses, 1) ||
        !exchange_parse_flag(exchange, &uses, &wants_uses))
        return;
    if (wants_uses) {
        inquirer_ask(exchange, INQUIRY_TOKEN_USES, 0, respond_list, NULL);
    } else {
        respond_list(exchange, NULL, NULL);
    }
}

/* ---- DELETE /v1/tokens?expired=1 ---- */

static void remove_next_expired(struct exchange *exchange)
{
    struct token_change *change = change_of(exchange);
    const struct token_cache *cache = &exchange->server->tokens;

    /* The previous token is gone, unless it was renewed or only its name was blocked so far. */
    if (change->name[0] != '\0' && find_present(exchange) == NULL) {
        text_add(&change->expired, bytes_make(change->name, strlen(change->name) + 1));
    }

    for (uint32_t i = token_cache_seek(cache, bytes_of(change->name)); i < cache->count; i++) {
        const struct stored_token *stored = cache->slots[i].stored;
        if (!stored_token_has_expired(stored)) continue;
        memcpy(change->name, stored->name, sizeof change->name);
        access_remove_token(exchange, stored);
        return;
    }
    access_change_end(exchange);
}

static void respond_expired(struct exchange *exchange)
{
    const struct text *names = &change_of(exchange)->expired;
    json_t *root = json_object();
    json_t *removed = json_put_array(root, "removed");
    for (size_t at = 0; at < names->count; at += strlen(names->data + at) + 1) {
        append_bytes(removed, bytes_of(names->data + at));
    }
    respond_with_lagging(exchange, root);
}

static void serve_remove_expired(struct exchange *exchange)
{
    struct query_param expired = {.name = "expired"};
    if (!exchange_expect_query(exchange, &expired, 1)) return;
    if (!text_is(expired.value, "1")) {
        respond_failure(exchange, exchange_wrong_param(exchange, "expired", "1"));
        return;
    }

    struct token_change *change = exchange_alloc(exchange, sizeof *change);
    *change = (struct token_change){
        .base = {.edit = remove_next_expired, .on_done = respond_expired, .is_repeated = true},
        .status = 200,
        .expired = text_make(exchange->pool, sizeof change->name),
    };
    access_change_begin(exchange, &change->base);
}

void tokens_serve(struct exchange *exchange)
{
    if (exchange->method == METHOD_POST) {
        serve_create(exchange);
    } else if (exchange->method == METHOD_GET || exchange->method == METHOD_HEAD) {
        serve_list(exchange);
    } else if (exchange->method == METHOD_DELETE) {
        serve_remove_expired(exchange);
    } else {
        respond_method(exchange, "GET, HEAD, POST, DELETE");
    }
}

/* ---- POST /v1/tokens/NAME/rotate ---- */

static void rotate_token(struct exchange *exchange)
{
    struct token_change *change = change_of(exchange);
    const struct stored_token *present = find_present(exchange);
    if (is_root(change)) {
        respond_refusal(exchange, REFUSAL_TOKEN_ROOT);
        return;
    }
    if (present == NULL || !token_has_text(&present->token)) {
        respond_refusal(exchange,
                        present == NULL ? REFUSAL_NO_SUCH_TOKEN : REFUSAL_ROTATION_CERTIFICATE);
        return;
    }

    struct token *token = &change->token;
    *token = present->token; /* Its prefixes and roles are borrowed until this function returns. */
    if (change->lifetime_ms == 0 && token->expires_ms != 0) {
        change->lifetime_ms = token->expires_ms - TL_MIN(token->created_ms, token->expires_ms - 1);
    }

    uint64_t now_ms = http_clock_ms();
    if (!token_retire_text(token, now_ms, change->overlap_ms)) {
        respond_refusal(exchange, REFUSAL_ROTATION_FULL);
        return;
    }
    issue_token(change, now_ms);
    access_put_token(exchange, bytes_of(change->name), token);
}

static void serve_rotate(struct exchange *exchange, struct bytes name)
{
    if (!admin_expect_post(exchange)) return;
    struct token_change *change = create_change(exchange, name, rotate_token);
    if (change == NULL) return;

    json_t *root = json_parse_unique(exchange->request.body);
    const json_t *expires_in = json_object_get(root, "expires_in");
    bool is_valid = json_object_size(root) == (expires_in != NULL ? 2 : 1) &&
                    parse_duration(json_object_get(root, "overlap"), 0, &change->overlap_ms) &&
                    (expires_in == NULL || parse_duration(expires_in, 1, &change->lifetime_ms));
    json_decref(root);
    if (is_valid) {
        access_change_begin(exchange, &change->base);
    } else {
        respond_refusal(exchange, REFUSAL_ROTATION_BODY);
    }
}

/* ---- POST and PUT /v1/tokens/NAME/rights ---- */

/* Returns the rights in a token's row as a new object. */
static json_t *describe_rights(struct bytes row)
{
    struct token token;
    enum tl_err err = token_decode(row, &token);
    TL_ASSERT(err == TL_OK);

    json_t *rights = json_object();
    json_t *read = json_put_array(rights, "read"), *write = json_put_array(rights, "write");
    for (const struct grant *grant = token.grants; grant < token.grants + token.grants_count;
         grant++)
        append_bytes(grant->right == RIGHT_READ ? read : write, grant->prefix);
    json_put_bool(rights, "admin", token.is_admin);
    json_put_bool(rights, "backup", token.has_backup);
    json_t *roles = json_put_array(rights, "roles");
    for (uint32_t i = 0; i < token.roles_count; i++) append_bytes(roles, token.roles[i].name);
    return rights;
}

static void respond_rights(struct exchange *exchange)
{
    const struct token_change *change = change_of(exchange);
    json_t *root =
        json_pack("{s:s, s:o, s:o}", "name", change->name, "before",
                  describe_rights(change->before), "after", describe_rights(change->after));
    TL_ASSERT(root != NULL);
    respond_with_lagging(exchange, root);
}

static struct bytes encode_in_pool(struct exchange *exchange, const struct token *token)
{
    struct buf *value = token_encode(token);
    struct bytes copy = respond_copy(exchange, buf_bytes(value));
    buf_release(value);
    return copy;
}

/* Stores the token even if its rights stay the same, so that a repeated request also finds the
 * lagging members. */
static void change_rights(struct exchange *exchange)
{
    struct token_change *change = change_of(exchange);
    const struct stored_token *present = find_present(exchange);
    if (is_root(change) || present == NULL) {
        respond_refusal(exchange, is_root(change) ? REFUSAL_TOKEN_ROOT : REFUSAL_NO_SUCH_TOKEN);
        return;
    }

    struct token token = present->token;
    if (exchange->method == METHOD_PUT) {
        token.is_admin = token.has_backup = false;
        token.grants_count = 0;
    }
    if (!token_add_rights(&token, &change->token)) {
        respond_refusal(exchange, REFUSAL_RIGHTS_FULL);
        return;
    }

    change->before = encode_in_pool(exchange, &present->token);
    change->after = encode_in_pool(exchange, &token);
    access_put(exchange, ACCESS_TOKEN, bytes_of(change->name), change->after);
}

static void serve_rights(struct exchange *exchange, struct bytes name)
{
    if (exchange->method != METHOD_POST && exchange->method != METHOD_PUT) {
        respond_method(exchange, "POST, PUT");
        return;
    }
    struct token_change *change = create_awaited(exchange, name, change_rights);
    if (change == NULL) return;

    static const char *const names[] = {"read", "write", "admin", "backup"};
    json_t *root = json_parse_unique(exchange->request.body);
    bool has_false = json_is_false(json_object_get(root, "admin")) ||
                     json_is_false(json_object_get(root, "backup"));
    struct token rights;
    if (!has_only_fields(root, names, TL_COUNT_OF(names)) || !parse_rights(root, &rights)) {
        respond_refusal(exchange, REFUSAL_RIGHTS_BODY);
    } else if (has_false && exchange->method == METHOD_POST) {
        respond_refusal(exchange, REFUSAL_RIGHTS_FALSE);
    } else if (has_empty_prefix(&rights) && !exchange_has_flag(exchange, "trilith-all-keys")) {
        respond_refusal(exchange, REFUSAL_TOKEN_ALL_KEYS);
    } else {
        keep_token(exchange, change, &rights);
        change->base.on_done = respond_rights;
        access_change_begin(exchange, &change->base);
    }
    json_decref(root);
}

/* ---- DELETE /v1/tokens/NAME, and the routes below that path ---- */

static void remove_token(struct exchange *exchange)
{
    const struct stored_token *present = find_present(exchange);
    if (present != NULL) {
        access_remove_token(exchange, present);
    } else {
        respond_refusal(exchange,
                        is_root(change_of(exchange)) ? REFUSAL_TOKEN_ROOT : REFUSAL_NO_SUCH_TOKEN);
    }
}

/* Removes the suffix from the name, and returns whether the path ends with it. The suffix is sought
 * in the encoded path, because a name may contain an escaped slash. */
static bool cut_suffix(const struct exchange *exchange, const char *suffix, struct bytes *name)
{
    size_t count = strlen(suffix);
    if (name->count < count ||
        !text_is(bytes_skip(exchange->path, exchange->path.count - count), suffix))
        return false;
    name->count -= count;
    return true;
}

void token_serve(struct exchange *exchange)
{
    /* An error leaves the name empty, which create_change() refuses. */
    (void)exchange_parse_short_key(exchange, TOKENS_PREFIX);
    struct bytes name = exchange->key;

    if (cut_suffix(exchange, ROTATE_SUFFIX, &name)) {
        serve_rotate(exchange, name);
    } else if (exchange->method == METHOD_DELETE) {
        begin_awaited(exchange, name, remove_token);
    } else if (cut_suffix(exchange, RIGHTS_SUFFIX, &name)) {
        serve_rights(exchange, name);
    } else {
        respond_method(exchange, "DELETE");
    }
}

/* ---- PUT and DELETE /v1/blocked-names/NAME ---- */

static void change_block(struct exchange *exchange)
{
    const struct token_cache *cache = &exchange->server->tokens;
    struct bytes name = bytes_of(change_of(exchange)->name);
    bool is_blocked = token_cache_find_blocked(cache, name) != NULL;
    if (token_cache_find_certificate(cache, name) != NULL) {
        respond_refusal(exchange, REFUSAL_NAME_HAS_TOKEN);
    } else if (exchange->method == METHOD_DELETE && is_blocked) {
        access_delete(exchange, ACCESS_BLOCKED, name);
    } else if (exchange->method == METHOD_DELETE) {
        respond_refusal(exchange, REFUSAL_NOT_BLOCKED);
    } else if (!is_blocked && cache->blocked_count >= BLOCKED_NAMES_MAX) {
        respond_refusal(exchange, REFUSAL_BLOCKED_NAMES_FULL);
    } else {
        access_put(exchange, ACCESS_BLOCKED, name, bytes_make(NULL, 0));
    }
}

void blocked_name_serve(struct exchange *exchange)
{
    if (exchange->method != METHOD_PUT && exchange->method != METHOD_DELETE) {
        respond_method(exchange, "PUT, DELETE");
        return;
    }
    /* An error leaves the name empty, which create_change() refuses. */
    (void)exchange_parse_short_key(exchange, BLOCKED_NAMES_PREFIX);
    begin_awaited(exchange, exchange->key, change_block);
}

/* ---- POST /v1/restore/token ---- */

static void respond_restored(struct exchange *exchange, bool is_stored)
{
    json_t *root = json_object();
    json_put_bool(root, "stored", is_stored);
    respond_document(exchange, 200, root);
}

/* Stores a row of the backup, and responds when it is called again and finds the row. An existing
 * token or role is kept, because the restore itself may be using it. */
static void restore_row(struct exchange *exchange)
{
    const struct token_cache *cache = &exchange->server->tokens;
    const struct token_change *change = change_of(exchange);
    struct bytes name = bytes_of(change->name);
    struct bytes value = exchange->request.body;
    const struct stored_token *token = find_present(exchange);
    const struct stored_role *role = token_cache_find_role(cache, name);

    if (node_get_restore(exchange->server->node)->stage != RESTORE_RUNNING) {
        respond_refusal(exchange, REFUSAL_NO_RESTORE);
    } else if (change->kind == ACCESS_BLOCKED && token_cache_find_blocked(cache, name) != NULL) {
        respond_restored(exchange, true);
    } else if (change->kind == ACCESS_ROLE && role != NULL) {
        respond_restored(exchange, bytes_equal(value, bytes_make(role->value, role->value_bytes)));
    } else if (change->kind == ACCESS_TOKEN && token != NULL) {
        /* A certificate that loses its token must not gain the rights of any certificate. */
        bool is_displaced = change->token.is_certificate && !token->token.is_certificate;
        if (is_displaced && access_maybe_block(exchange, name)) return;
        respond_restored(exchange,
                         bytes_equal(value, bytes_make(token->value, token->value_bytes)));
    } else if (change->token.is_any_certificate && cache->any_certificate != NULL) {
        respond_restored(exchange, false);
    } else {
        access_put(exchange, change->kind, name, value);
    }
}

/* Returns whether the value can be restored, and decodes it if it is a token. */
static bool decode_restored(struct bytes value, struct token_change *change)
{
    if (!access_value_is_valid(change->kind, value)) return false;
    if (change->kind != ACCESS_TOKEN) return true;
    const struct token *token = &change->token;
    return token_decode(value, &change->token) == TL_OK &&
           (!is_root(change) || (token->is_admin && !token_has_text(token)));
}

void restore_token_serve(struct exchange *exchange)
{
    struct query_param names[ACCESS_KINDS_COUNT] = {[ACCESS_BLOCKED] = {.name = "blocked"},
                                                    [ACCESS_ROLE] = {.name = "role"},
                                                    [ACCESS_TOKEN] = {.name = "name"}};
    if (!exchange_expect_post(exchange)) return;
    if (!exchange_expect_query(exchange, names, ACCESS_KINDS_COUNT)) return;
    enum access_kind kind = 0;
    while (kind < ACCESS_TOKEN && !names[kind].is_present) kind++;

    struct token_change *change = create_change(exchange, names[kind].value, restore_row);
    if (change == NULL) return;
    change->kind = kind;
    change->base.is_repeated = true;
    if (decode_restored(exchange->request.body, change)) {
        access_change_begin(exchange, &change->base);
    } else {
        respond_refusal(exchange, REFUSAL_RESTORE_TOKEN);
    }
}
