/* access_change.c - changes the rows of group 0 that control access, for all APIs.
 *
 * Each member acts on a change when it has applied it, so the response waits for the reports of all
 * members. Concurrent requests may together exceed the limits of rows, which does no harm.
 */

#include "admin.h"

#define MEMBERS_WAIT_NS 2000000000ull

/* ---- reading ---- */

static void on_read(struct exchange *exchange, enum tl_err err, struct view_reader *reader)
{
    (void)reader;
    exchange->has_position = false;
    if (err == TL_OK && !token_cache_refresh(exchange->server)) err = TL_ERR_STARTING;
    if (!exchange_expect_ok(exchange, err)) return;

    /* The request may have waited for a long time, and a revoked admin must change nothing. */
    enum refusal refusal = exchange_identify_again(exchange);
    if (refusal == REFUSAL_NONE && !exchange_is_admin(exchange)) refusal = REFUSAL_ADMIN_RIGHT;
    if (refusal != REFUSAL_NONE) {
        respond_denial(exchange, refusal);
    } else {
        exchange->access_change->edit(exchange);
    }
}

void access_change_begin(struct exchange *exchange, struct access_change *change)
{
    change->has_next_write = change->is_repeated;
    exchange->access_change = change;
    exchange->response_fields_count = 0; /* each earlier write has added headers */
    exchange->group = 0;
    exchange->options.consistency = NODE_LINEARIZABLE;
    exchange_view(exchange, on_read);
}

/* ---- waiting for the members ---- */

bool access_change_lags(const struct exchange *exchange, const struct node_status *status,
                        uint32_t index)
{
    return status->member_group_0_revisions[index] < exchange->access_change->revision;
}

void access_change_end(struct exchange *exchange)
{
    struct access_change *change = exchange->access_change;
    if (change->until_ns == 0) change->until_ns = clock_boottime_ns() + MEMBERS_WAIT_NS;

    struct node_status status;
    node_get_status(exchange->server->node, &status);
    bool lags = false;
    for (uint32_t i = 0; i < status.members_count; i++)
        lags |= access_change_lags(exchange, &status, i);

    if (lags && clock_boottime_ns() < change->until_ns && exchange->server->state == SERVER_OPEN) {
        exchange_sleep(exchange, access_change_end);
    } else {
        change->on_done(exchange);
    }
}

/* ---- writing ---- */

static void on_written(struct exchange *exchange, enum tl_err err, const struct kv_result *result)
{
    struct access_change *change = exchange->access_change;
    bool has_conflict =
        err == TL_OK && (result->status == KV_CONDITION_FAILED || result->status == KV_NOT_FOUND);
    if (has_conflict && clock_boottime_ns() >= exchange_deadline(exchange)) err = TL_ERR_TIMEOUT;
    if (!exchange_expect_ok(exchange, err)) return;

    if (!has_conflict) {
        change->revision = result->group_revision;
        exchange->deadline_ns = 0; /* each write of a change has its own timeout */
    }
    if (has_conflict || change->has_next_write) {
        access_change_begin(exchange, change);
    } else {
        access_change_end(exchange);
    }
}

/* Returns the revision of a row in the cache, or 0 if the row is absent. */
static uint64_t cached_revision(const struct token_cache *cache, enum access_kind kind,
                                struct bytes name)
{
    if (kind == ACCESS_TOKEN) {
        const struct stored_token *token = token_cache_find_name(cache, name);
        return token != NULL ? token->revision : 0;
    }
    if (kind == ACCESS_ROLE) {
        const struct stored_role *role = token_cache_find_role(cache, name);
        return role != NULL ? role->revision : 0;
    }
    const struct blocked_name *blocked = token_cache_find_blocked(cache, name);
    return blocked != NULL ? blocked->revision : 0;
}

/* Writes or deletes a row. The write is never resent, because a late copy could undo a later
 * change. */
static void write_row(struct exchange *exchange, enum command_type type, enum access_kind kind,
                      struct bytes name, struct bytes value)
{
    TL_ASSERT(token_name_is_valid(name));
    char key[ACCESS_KEY_BYTES];
    (void)text_format(key, sizeof key, "%s%.*s", access_key_prefix(kind), (int)name.count,
                      (const char *)name.data);
    uint64_t revision = cached_revision(&exchange->server->tokens, kind, name);
    struct command command = {
        .type = type,
        .condition = revision != 0 ? CONDITION_REVISION : CONDITION_ABSENT,
        .condition_revision = revision,
        .key = bytes_of(key),
        .value = value,
    };
    exchange_write_group_once(exchange, 0, &command, on_written);
}

void access_put(struct exchange *exchange, enum access_kind kind, struct bytes name,
                struct bytes value)
{
    write_row(exchange, COMMAND_PUT, kind, name, value);
}

void access_delete(struct exchange *exchange, enum access_kind kind, struct bytes name)
{
    write_row(exchange, COMMAND_DELETE, kind, name, bytes_make(NULL, 0));
}

/* A removal must never fail for lack of space, so the limit of blocked names applies when a token
 * is created that would add to them. */
void access_put_token(struct exchange *exchange, struct bytes name, const struct token *token)
{
    const struct token_cache *cache = &exchange->server->tokens;
    bool is_new = token_cache_find_name(cache, name) == NULL;
    if (is_new && cache->count >= TOKENS_MAX) {
        respond_refusal(exchange, REFUSAL_TOKENS_FULL);
    } else if (is_new && token->is_certificate && cache->blocked_count >= BLOCKED_NAMES_MAX &&
               token_cache_find_blocked(cache, name) == NULL) {
        respond_refusal(exchange, REFUSAL_BLOCKED_NAMES_FULL);
    } else {
        struct buf *value = token_encode(token);
        access_put(exchange, ACCESS_TOKEN, name, buf_bytes(value));
        buf_release(value);
    }
}

bool access_maybe_block(struct exchange *exchange, struct bytes name)
{
    if (token_cache_find_blocked(&exchange->server->tokens, name) != NULL) return false;
    exchange->access_change->has_next_write = true;
    access_put(exchange, ACCESS_BLOCKED, name, bytes_make(NULL, 0));
    return true;
}

/* The two writes need not be atomic, because a block has no effect while the name has a token. The
 * name is blocked even without a token for any certificate, which may be added later. */
void access_remove_token(struct exchange *exchange, const struct stored_token *stored)
{
    struct bytes name = bytes_of(stored->name);
    if (stored->token.is_certificate && access_maybe_block(exchange, name)) return;
    access_delete(exchange, ACCESS_TOKEN, name);
}
