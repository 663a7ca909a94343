/* backup_tokens.c - collects and shows the tokens of a backup.
 *
 * A restore makes these tokens valid, and anyone who can write the file can add one. So verify and
 * restore show all of them, and refuse a token that they cannot show.
 */

#include <jansson.h>
#include <stdlib.h>
#include <time.h>

#include "backup.h"

static void put_time(json_t *object, const char *name, uint64_t time_ms)
{
    if (time_ms != 0) cli_json_put(object, name, json_integer((json_int_t)time_ms));
}

/* Returns the description of a token, or NULL if a prefix is not UTF-8. */
static json_t *describe(struct bytes name, const struct token *token)
{
    uint64_t now_ms = (uint64_t)time(NULL) * 1000u;
    json_t *root = json_pack("{s:s%, s:[], s:[], s:b, s:b, s:b, s:b}", "name",
                             (const char *)name.data, name.count, "read", "write", "admin",
                             token->is_admin, "backup", token->has_backup, "certificate",
                             token->is_certificate, "expired", token_has_expired(token, now_ms));
    TL_ASSERT(root != NULL);
    put_time(root, "created_ms", token->created_ms);
    put_time(root, "expires_ms", token->expires_ms);
    put_time(root, "overlap_end_ms", token_overlap_end_ms(token, now_ms));

    for (uint32_t i = 0; i < token->grants_count; i++) {
        const struct grant *grant = &token->grants[i];
        json_t *prefixes = json_object_get(root, grant->right == RIGHT_WRITE ? "write" : "read");
        const char *prefix = grant->prefix.count > 0 ? (const char *)grant->prefix.data : "";
        if (json_array_append_new(prefixes, json_stringn(prefix, grant->prefix.count)) != 0) {
            json_decref(root);
            return NULL;
        }
    }
    return root;
}

bool backup_tokens_collect(struct backup_tokens *tokens, const struct backup_input *input,
                           const struct backup_item *item)
{
    if (item->group != 0 || item->env_key.data[0] != ENV_KEY_ROW) return true;
    struct bytes key = bytes_skip(item->env_key, 1);
    if (!bytes_have_prefix(key, bytes_of(TOKEN_KEY_PREFIX))) return true;
    struct bytes name = bytes_skip(key, strlen(TOKEN_KEY_PREFIX));

    struct row_header header;
    struct token token;
    bool is_valid = token_name_is_valid(name) && row_decode(item->value, true, &header) == TL_OK &&
                    token_decode(row_value(item->value, &header), &token) == TL_OK;
    json_t *description = is_valid ? describe(name, &token) : NULL;
    if (description == NULL) {
        (void)fprintf(stderr, "trilith: %s: %s: group 0 has a malformed token\n", input->verb,
                      input->name);
        return false;
    }

    tokens->all = reallocarray(tokens->all, tokens->count + 1, sizeof *tokens->all);
    TL_ASSERT(tokens->all != NULL);
    struct backup_token *saved = &tokens->all[tokens->count++];
    *saved = (struct backup_token){.description = description};
    memcpy(saved->name, name.data, name.count);
    text_add(&saved->value, row_value(item->value, &header));
    return true;
}

static json_t *list(const struct backup_tokens *tokens, bool has_kept_out)
{
    json_t *array = json_array();
    for (size_t i = 0; i < tokens->count; i++) {
        if (tokens->all[i].has_conflict && !has_kept_out) continue;
        int rc = json_array_append(array, tokens->all[i].description);
        TL_ASSERT(rc == 0);
    }
    return array;
}

json_t *backup_tokens_json(const struct backup_tokens *tokens)
{
    return list(tokens, true);
}

void backup_tokens_print(const struct backup_tokens *tokens, const char *heading)
{
    json_t *array = list(tokens, false);
    if (json_array_size(array) > 0) {
        (void)puts(heading);
        cli_print_tokens(array);
    }
    json_decref(array);
}

void backup_tokens_clear(struct backup_tokens *tokens)
{
    for (size_t i = 0; i < tokens->count; i++) {
        text_clear(&tokens->all[i].value);
        json_decref(tokens->all[i].description);
    }
    free(tokens->all);
    *tokens = (struct backup_tokens){.count = 0};
}
