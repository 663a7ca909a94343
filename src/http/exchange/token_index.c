/* token_index.c - the contents of the token cache: its tokens, roles and blocked names.
 *
 * Each kind is a sorted array. A change finds its place by bisection, and moves the elements behind
 * it, which takes microseconds at the limits of token.h. These invariants hold:
 *
 *   T1. The rights of a stored token and of a stored role never change, because requests hold
 *       references to them. A change replaces the object.
 *   T2. Each token in a slot has a listed use for every role that its row names, or else is in
 *       `unresolved`. So the change of a role visits only its own tokens, and several changes
 *       before token_cache_settle() replace a token only once.
 *
 * A row that this version cannot decode is skipped.
 */

#include "exchange.h"

#include <stdlib.h>

#include "trilith/base/alloc.h"

TL_LIST_DEFINE(role_uses, role_use);

/* ---- one token ---- */

struct stored_token *stored_token_create(struct bytes name, struct bytes value)
{
    TL_ASSERT(name.count <= TOKEN_NAME_BYTES_MAX);
    struct stored_token *stored = xcalloc(1, sizeof *stored + value.count);
    stored->refs_count = 1;
    stored->tenant = (uint16_t)(1 + hash_checksum(name) % (TENANTS_COUNT - 1));
    stored->value_bytes = value.count;
    memcpy(stored->name, name.data, name.count);
    if (value.count > 0) memcpy(stored->value, value.data, value.count);
    return stored;
}

static_assert(offsetof(struct stored_role, role) == 0, "the role is the first member");

static struct stored_role *role_at(const struct stored_token *stored, uint32_t index)
{
    return (struct stored_role *)stored->token.roles[index].role;
}

static void release_role(struct stored_role *stored)
{
    if (--stored->refs_count == 0) free(stored);
}

void stored_token_release(struct stored_token *stored)
{
    if (stored == NULL || --stored->refs_count > 0) return;
    for (uint32_t i = 0; i < stored->token.roles_count; i++) release_role(role_at(stored, i));
    free(stored);
}

/* Tests the expiry first, because most tokens have none and need no clock. */
bool stored_token_has_expired(const struct stored_token *stored)
{
    return stored->token.expires_ms != 0 && token_has_expired(&stored->token, http_clock_ms());
}

/* ---- sorted arrays ---- */

/* The place of a name in the array of its kind. */
struct name_place {
    uint32_t index; /* the index of the first element whose name is not below the name */
    bool is_found;
};

static struct bytes name_at(const struct token_cache *cache, enum access_kind kind, uint32_t index)
{
    if (kind == ACCESS_TOKEN) return bytes_of(cache->slots[index].stored->name);
    return bytes_of(kind == ACCESS_ROLE ? cache->roles[index]->name : cache->blocked[index].name);
}

static struct name_place find_place(const struct token_cache *cache, enum access_kind kind,
                                    struct bytes name)
{
    uint32_t low = 0;
    uint32_t high = kind == ACCESS_TOKEN  ? cache->count
                    : kind == ACCESS_ROLE ? cache->roles_count
                                          : cache->blocked_count;
    while (low < high) {
        uint32_t middle = low + (high - low) / 2;
        int order = bytes_compare(name_at(cache, kind, middle), name);
        if (order == 0) return (struct name_place){middle, true};
        if (order < 0) {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    return (struct name_place){low, false};
}

/* Returns the array with a new, undefined element at `index`. */
static void *insert_element(void *array, uint32_t *count, size_t element_bytes, uint32_t index)
{
    uint8_t *grown = array_grow(array, *count, element_bytes);
    uint8_t *at = grown + index * element_bytes;
    memmove(at + element_bytes, at, (*count - index) * element_bytes);
    ++*count;
    return grown;
}

static void remove_element(void *array, uint32_t *count, size_t element_bytes, uint32_t index)
{
    uint8_t *at = (uint8_t *)array + index * element_bytes;
    --*count;
    memmove(at, at + element_bytes, (*count - index) * element_bytes);
}

/* ---- tokens and their roles ---- */

static struct role_uses *uses_of(struct token_cache *cache, struct bytes role_name)
{
    return &cache->uses[hash_checksum(role_name) % ROLE_USE_LISTS_COUNT];
}

static void unlist_uses(struct token_cache *cache, struct stored_token *stored)
{
    while (stored->uses_count > 0) {
        struct role_use *use = &stored->uses[--stored->uses_count];
        role_uses_remove(uses_of(cache, use->name), use);
    }
}

static const struct role *find_role(const void *cache, struct bytes name)
{
    const struct stored_role *stored = token_cache_find_role(cache, name);
    return stored != NULL ? &stored->role : NULL;
}

/* Returns the token of a row with the present roles, or NULL if the row cannot be decoded. */
static struct stored_token *load_token(struct token_cache *cache, struct bytes name,
                                       uint64_t revision, struct bytes value)
{
    struct stored_token *stored = stored_token_create(name, value);
    stored->revision = revision;
    if (token_decode(bytes_make(stored->value, value.count), &stored->token) != TL_OK) {
        free(stored);
        return NULL;
    }

    /* Missing roles are listed too, because a restore may add a role after its tokens. */
    stored->uses_count = stored->token.roles_count;
    for (uint32_t i = 0; i < stored->uses_count; i++) {
        stored->uses[i] = (struct role_use){.name = stored->token.roles[i].name, .token = stored};
        role_uses_push(uses_of(cache, stored->uses[i].name), &stored->uses[i]);
    }

    token_resolve_roles(&stored->token, find_role, cache);
    for (uint32_t i = 0; i < stored->token.roles_count; i++) role_at(stored, i)->refs_count++;
    return stored;
}

/* Moves the tokens that name a role to `unresolved` (T2). */
static void unresolve_tokens(struct token_cache *cache, struct bytes role_name)
{
    uint32_t first = cache->unresolved_count;
    for (struct role_use *use = uses_of(cache, role_name)->first; use != NULL; use = use->next) {
        if (!bytes_equal(use->name, role_name)) continue;
        cache->unresolved =
            array_grow(cache->unresolved, cache->unresolved_count, sizeof(struct stored_token *));
        cache->unresolved[cache->unresolved_count++] = use->token;
        use->token->refs_count++;
    }
    for (uint32_t i = first; i < cache->unresolved_count; i++)
        unlist_uses(cache, cache->unresolved[i]);
}

/* Concurrent requests can create two tokens for any certificate. All nodes then use the first by
 * name. */
static void choose_any_certificate(struct token_cache *cache)
{
    cache->any_certificate = NULL;
    for (uint32_t i = 0; i < cache->count && cache->any_certificate == NULL; i++) {
        struct stored_token *stored = cache->slots[i].stored;
        if (stored->token.is_any_certificate) cache->any_certificate = stored;
    }
}

/* ---- changes ---- */

static void add_blocked(struct token_cache *cache, uint32_t index, struct bytes name,
                        uint64_t revision)
{
    cache->blocked =
        insert_element(cache->blocked, &cache->blocked_count, sizeof cache->blocked[0], index);
    cache->blocked[index] = (struct blocked_name){.revision = revision};
    memcpy(cache->blocked[index].name, name.data, name.count);
}

static void add_role(struct token_cache *cache, uint32_t index, struct bytes name,
                     uint64_t revision, struct bytes value)
{
    struct stored_role *stored = xcalloc(1, sizeof *stored + value.count);
    stored->refs_count = 1;
    stored->revision = revision;
    stored->value_bytes = value.count;
    memcpy(stored->name, name.data, name.count);
    if (value.count > 0) memcpy(stored->value, value.data, value.count);
    if (role_decode(bytes_make(stored->value, value.count), &stored->role) != TL_OK) {
        free(stored);
        return;
    }

    cache->roles = insert_element((void *)cache->roles, &cache->roles_count,
                                  sizeof(struct stored_role *), index);
    cache->roles[index] = stored;
    unresolve_tokens(cache, name);
}

static void add_token(struct token_cache *cache, uint32_t index, struct bytes name,
                      uint64_t revision, struct bytes value)
{
    struct stored_token *stored = load_token(cache, name, revision, value);
    if (stored == NULL) return;

    cache->slots = insert_element(cache->slots, &cache->count, sizeof cache->slots[0], index);
    cache->slots[index] = (struct token_slot){
        .tag = get_u64(stored->token.digest),
        .has_earlier = stored->token.earlier_count > 0,
        .stored = stored,
    };
    if (stored->token.is_any_certificate) choose_any_certificate(cache);
}

void token_cache_add(struct token_cache *cache, enum access_kind kind, struct bytes name,
                     uint64_t revision, struct bytes value)
{
    const struct name_place place = find_place(cache, kind, name);
    TL_ASSERT(!place.is_found);
    if (kind == ACCESS_BLOCKED) add_blocked(cache, place.index, name, revision);
    if (kind == ACCESS_ROLE) add_role(cache, place.index, name, revision, value);
    if (kind == ACCESS_TOKEN) add_token(cache, place.index, name, revision, value);
}

void token_cache_remove(struct token_cache *cache, enum access_kind kind, struct bytes name)
{
    const struct name_place place = find_place(cache, kind, name);
    if (!place.is_found) return;

    if (kind == ACCESS_BLOCKED) {
        remove_element(cache->blocked, &cache->blocked_count, sizeof cache->blocked[0],
                       place.index);
    } else if (kind == ACCESS_ROLE) {
        unresolve_tokens(cache, name);
        release_role(cache->roles[place.index]);
        remove_element((void *)cache->roles, &cache->roles_count, sizeof(struct stored_role *),
                       place.index);
    } else {
        struct stored_token *stored = cache->slots[place.index].stored;
        remove_element(cache->slots, &cache->count, sizeof cache->slots[0], place.index);
        if (stored == cache->any_certificate) choose_any_certificate(cache);
        unlist_uses(cache, stored);
        stored_token_release(stored);
    }
}

/* Replaces a token by a copy with the present roles (T1), unless the token has left the cache. */
static void resolve_again(struct token_cache *cache, struct stored_token *old)
{
    const struct bytes name = bytes_of(old->name);
    const struct name_place place = find_place(cache, ACCESS_TOKEN, name);
    if (!place.is_found || cache->slots[place.index].stored != old) return;

    struct stored_token *stored =
        load_token(cache, name, old->revision, bytes_make(old->value, old->value_bytes));
    TL_ASSERT(stored != NULL); /* The same bytes were decoded before. */
    cache->slots[place.index].stored = stored;
    if (cache->any_certificate == old) cache->any_certificate = stored;
    TL_ASSERT(old->refs_count > 1);
    old->refs_count--; /* `unresolved` has another reference. */
}

void token_cache_settle(struct token_cache *cache)
{
    for (uint32_t i = 0; i < cache->unresolved_count; i++) {
        resolve_again(cache, cache->unresolved[i]);
        stored_token_release(cache->unresolved[i]);
    }
    free((void *)TL_TAKE(&cache->unresolved));
    cache->unresolved_count = 0;
}

void token_cache_clear(struct token_cache *cache)
{
    TL_ASSERT(cache->unresolved_count == 0);
    for (uint32_t i = 0; i < cache->count; i++) {
        unlist_uses(cache, cache->slots[i].stored);
        stored_token_release(cache->slots[i].stored);
    }
    for (uint32_t i = 0; i < cache->roles_count; i++) release_role(cache->roles[i]);
    free(TL_TAKE(&cache->slots));
    free((void *)TL_TAKE(&cache->roles));
    free(TL_TAKE(&cache->blocked));
    cache->count = cache->roles_count = cache->blocked_count = 0;
    cache->any_certificate = NULL;
}

/* ---- lookups ---- */

/* The time of the search depends only on the digest, from which no token can be derived. */
struct stored_token *token_cache_find_text(const struct token_cache *cache, struct bytes text,
                                           const struct earlier_text **out_earlier)
{
    *out_earlier = NULL;
    uint8_t digest[SHA256_BYTES];
    sha256(&text, 1, digest);

    for (uint32_t i = 0; i < cache->count; i++) {
        if (cache->slots[i].tag != get_u64(digest)) continue;
        struct stored_token *stored = cache->slots[i].stored;
        if (sha256_equal(stored->token.digest, digest) && token_has_text(&stored->token)) {
            return stored;
        }
    }

    /* After a rotation, the text may be an earlier one. The caller checks whether its overlap has
     * ended. */
    for (uint32_t i = 0; i < cache->count; i++) {
        if (!cache->slots[i].has_earlier) continue;
        const struct token *token = &cache->slots[i].stored->token;
        for (uint32_t at = 0; at < token->earlier_count; at++) {
            if (get_u64(token->earlier[at].digest) != get_u64(digest)) continue;
            if (!sha256_equal(token->earlier[at].digest, digest)) continue;
            *out_earlier = &token->earlier[at];
            return cache->slots[i].stored;
        }
    }
    return NULL;
}

uint32_t token_cache_seek(const struct token_cache *cache, struct bytes name)
{
    return find_place(cache, ACCESS_TOKEN, name).index;
}

struct stored_token *token_cache_find_name(const struct token_cache *cache, struct bytes name)
{
    const struct name_place place = find_place(cache, ACCESS_TOKEN, name);
    return place.is_found ? cache->slots[place.index].stored : NULL;
}

struct stored_token *token_cache_find_certificate(const struct token_cache *cache,
                                                  struct bytes name)
{
    struct stored_token *stored = token_cache_find_name(cache, name);
    return stored != NULL && stored->token.is_certificate ? stored : NULL;
}

struct stored_token *token_cache_find_user(const struct token_cache *cache, struct bytes name)
{
    struct stored_token *stored = token_cache_find_name(cache, name);
    return stored != NULL && stored->token.has_password && !stored_token_has_expired(stored)
               ? stored
               : NULL;
}

const struct stored_role *token_cache_find_role(const struct token_cache *cache, struct bytes name)
{
    const struct name_place place = find_place(cache, ACCESS_ROLE, name);
    return place.is_found ? cache->roles[place.index] : NULL;
}

const struct blocked_name *token_cache_find_blocked(const struct token_cache *cache,
                                                    struct bytes name)
{
    const struct name_place place = find_place(cache, ACCESS_BLOCKED, name);
    return place.is_found ? &cache->blocked[place.index] : NULL;
}
