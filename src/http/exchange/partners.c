/* partners.c - decides which tokens share their leases.
 *
 * Two tokens are partners while they may write the same keys. The state machine cannot read tokens,
 * and this node may lack the lease or have an old copy of it. So a write is first sent in the
 * caller's name alone, which costs an owner nothing. After KV_NOT_OWNER it is sent once more, with
 * the names of all partners. The state machine compares them with the owner that the lease has
 * then, so the decision also holds if another token has granted the same id in between.
 */

#include "exchange.h"

/* Returns the caller's token with its current rights, or NULL if it was removed or may not write.
 * Gives that token and its partners their writes_class. That is done once after each change of the
 * cache, because the time of a comparison grows with the square of the grants. */
static const struct stored_token *classify_caller(const struct exchange *exchange)
{
    const struct token_cache *cache = &exchange->server->tokens;
    const struct stored_token *caller =
        token_cache_find_name(cache, exchange_caller_name(exchange));
    if (caller == NULL || caller->writes_class > cache->stale_class_max) return caller;
    if (!token_may_write(&caller->token)) return NULL;

    uint64_t class = 0;
    for (uint32_t i = 0; i < cache->count; i++) {
        struct stored_token *other = cache->slots[i].stored;
        if (other->writes_class > cache->stale_class_max ||
            !token_writes_equal(&caller->token, &other->token))
            continue;
        if (class == 0) class = cache->stale_class_max + i + 1;
        other->writes_class = class;
    }
    TL_ASSERT(caller->writes_class > cache->stale_class_max);
    return caller;
}

/* Returns whether a result of classify_caller() may use the owner's leases. Either may be NULL. */
static bool is_partner(const struct stored_token *caller, const struct stored_token *owner)
{
    return caller != NULL && owner != NULL && caller->writes_class == owner->writes_class &&
           !stored_token_has_expired(owner);
}

bool exchange_may_use_lease(const struct exchange *exchange, const struct lease *lease)
{
    return exchange_is_admin(exchange) ||
           lease_is_owned_by(lease, exchange_caller_name(exchange)) ||
           is_partner(classify_caller(exchange),
                      token_cache_find_name(&exchange->server->tokens, lease->owner));
}

struct buf *exchange_list_partners(const struct exchange *exchange)
{
    struct http_server *server = exchange->server;
    if (!token_cache_refresh(server)) return NULL;

    const struct token_cache *cache = &server->tokens;
    const struct stored_token *caller = classify_caller(exchange);
    struct buf *partners = NULL;
    for (uint32_t i = 0; i < cache->count; i++) {
        const struct stored_token *owner = cache->slots[i].stored;
        if (owner == caller || !is_partner(caller, owner)) continue;
        if (partners == NULL) partners = buf_create(PARTNERS_BYTES_MAX);
        if (!partners_add(partners, bytes_of(owner->name))) break;
    }
    return partners;
}
