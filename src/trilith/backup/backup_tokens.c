/* backup_tokens.c - collects and shows the tokens, roles and blocked names of a backup.
 *
 * A restore makes these tokens valid, and anyone who can write the file can add one. So verify and
 * restore show all of them, and refuse a token that they cannot show.
 */

#include <jansson.h>
#include <stdlib.h>
#include <time.h>

#include "backup.h"
#include "trilith/base/alloc.h"

bool backup_item_is_secured(const struct backup_item *item)
{
    if (item->group != 0 || item->env_key.data[0] != ENV_KEY_ROW) return false;
    struct bytes key = bytes_skip(item->env_key, 1), name;
    return access_key_split(key, &name) == ACCESS_TOKEN ||
           bytes_equal(key, bytes_of(SOURCE_ETCD_AUTH_KEY));
}

bool backup_tokens_collect(struct backup_tokens *tokens, const struct backup_input *input,
                           const struct backup_item *item)
{
    if (item->group != 0 || item->env_key.data[0] != ENV_KEY_ROW) return true;
    struct bytes name;
    enum access_kind kind = access_key_split(bytes_skip(item->env_key, 1), &name);
    if (kind == ACCESS_KINDS_COUNT) return true;

    struct row_header header;
    if (!token_name_is_valid(name) || row_decode(item->value, true, &header) != TL_OK ||
        !access_value_is_valid(kind, row_value(item->value, &header))) {
        (void)fprintf(stderr, "trilith: %s: %s: group 0 has a malformed token or role\n",
                      input->verb, input->name);
        return false;
    }

    tokens->all = xreallocarray(tokens->all, tokens->count + 1, sizeof *tokens->all);
    struct backup_token *row = &tokens->all[tokens->count++];
    *row = (struct backup_token){.kind = kind};
    memcpy(row->name, name.data, name.count);
    strbuf_add(&row->value, row_value(item->value, &header));

    bool is_decoded = true;
    if (kind == ACCESS_ROLE) {
        row->role = xmalloc(sizeof *row->role);
        is_decoded = role_decode(strbuf_bytes(&row->value), row->role) == TL_OK;
    } else if (kind == ACCESS_TOKEN) {
        row->token = xmalloc(sizeof *row->token);
        is_decoded = token_decode(strbuf_bytes(&row->value), row->token) == TL_OK;
    }
    TL_ASSERT(is_decoded);
    return true;
}

void backup_tokens_clear(struct backup_tokens *tokens)
{
    for (size_t i = 0; i < tokens->count; i++) {
        strbuf_clear(&tokens->all[i].value);
        free(tokens->all[i].role);
        free(tokens->all[i].token);
    }
    free(tokens->all);
    *tokens = (struct backup_tokens){};
}

/* ---- descriptions ---- */

static const struct backup_token *find_row(const struct backup_tokens *tokens,
                                           enum access_kind kind, struct bytes name)
{
    for (size_t i = 0; i < tokens->count; i++) {
        const struct backup_token *row = &tokens->all[i];
        if (row->kind == kind && bytes_equal(bytes_of(row->name), name)) return row;
    }
    return NULL;
}

static const struct role *find_role(const void *tokens, struct bytes name)
{
    const struct backup_token *row = find_row(tokens, ACCESS_ROLE, name);
    return row != NULL && !row->has_conflict ? row->role : NULL;
}

static void append(json_t *object, const char *list, json_t *element)
{
    int rc = json_array_append_new(json_object_get(object, list), element);
    TL_ASSERT(rc == 0);
}

static json_t *string_of(struct bytes utf8)
{
    return json_stringn(utf8.count > 0 ? (const char *)utf8.data : "", utf8.count);
}

static void append_grants(json_t *object, const struct grant *grants, uint32_t count)
{
    static const char *const lists[2][2] = {{"read", "write"}, {"read_keys", "write_keys"}};
    for (const struct grant *grant = grants; grant < grants + count; grant++) {
        append(object, lists[grant->is_single_key][grant->right == RIGHT_WRITE],
               string_of(grant->prefix));
    }
}

static void put_time(json_t *object, const char *name, uint64_t time_ms)
{
    if (time_ms != 0) cli_json_put(object, name, json_integer((json_int_t)time_ms));
}

static json_t *describe_token(const struct backup_tokens *tokens, const struct backup_token *row)
{
    struct token token = *row->token;
    uint64_t now_ms = (uint64_t)time(NULL) * 1000u;
    json_t *root =
        json_pack("{s:s, s:[], s:[], s:b, s:b, s:b, s:b}", "name", row->name, "read", "write",
                  "admin", token.is_admin, "backup", token.has_backup, "certificate",
                  token.is_certificate, "expired", token_has_expired(&token, now_ms));
    TL_ASSERT(root != NULL);
    append_grants(root, token.grants, token.grants_count);
    if (token.is_any_certificate) cli_json_put(root, "any_certificate", json_true());
    if (token.has_password) cli_json_put(root, "password", json_true());

    token_resolve_roles(&token, find_role, tokens);
    if (token.roles_count > 0) cli_json_put(root, "roles", json_array());
    for (uint32_t i = 0; i < token.roles_count; i++)
        append(root, "roles", string_of(token.roles[i].name));

    put_time(root, "created_ms", token.created_ms);
    put_time(root, "expires_ms", token.expires_ms);
    put_time(root, "overlap_end_ms", token_overlap_end_ms(&token, now_ms));
    return root;
}

static void describe_row(const struct backup_tokens *tokens, const struct backup_token *row,
                         json_t *root)
{
    if (row->kind == ACCESS_TOKEN) {
        append(root, "tokens", describe_token(tokens, row));
    } else if (row->kind == ACCESS_ROLE) {
        json_t *role = json_pack("{s:s, s:[], s:[], s:[], s:[]}", "name", row->name, "read",
                                 "write", "read_keys", "write_keys");
        append_grants(role, row->role->grants, row->role->grants_count);
        append(root, "roles", role);
    } else {
        /* A block has no effect while the name has a token. */
        const struct backup_token *owner = find_row(tokens, ACCESS_TOKEN, bytes_of(row->name));
        if (owner == NULL || !owner->token->is_certificate)
            append(root, "blocked_names", json_string(row->name));
    }
}

/* Adds the lists to `root`, and returns the number of rows that it has described. */
static size_t describe(const struct backup_tokens *tokens, bool skips_conflicts, json_t *root)
{
    cli_json_put(root, "tokens", json_array());
    cli_json_put(root, "roles", json_array());
    cli_json_put(root, "blocked_names", json_array());
    size_t count = 0;
    for (size_t i = 0; i < tokens->count; i++) {
        if (tokens->all[i].has_conflict && skips_conflicts) continue;
        describe_row(tokens, &tokens->all[i], root);
        count++;
    }
    return count;
}

void backup_tokens_describe(const struct backup_tokens *tokens, json_t *root)
{
    (void)describe(tokens, false, root);
}

void backup_tokens_print(const struct backup_tokens *tokens, const char *heading)
{
    json_t *root = json_object();
    if (describe(tokens, true, root) > 0) {
        (void)puts(heading);
        cli_print_tokens(root);
    }
    json_decref(root);
}
