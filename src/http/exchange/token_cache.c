/* token_cache.c - this node's copy of the stored tokens, roles and blocked names.
 *
 * The copy is loaded again when the applied revision of group 0 has changed, before it is used. The
 * removal of a token therefore takes effect with the first request after this node has applied it.
 *
 * A node may have missed a removal while it was down. It therefore uses no stored token until it
 * has made a linearizable read of group 0. If that is not possible for CONFIRM_TIMEOUT_NS, the node
 * uses the tokens that it has, like a partitioned node, and keeps trying. After a crash these are
 * the tokens of the last flush, so one may be missing although this node has accepted it before.
 */

#include "exchange.h"

#include <stdlib.h>

#include "trilith/base/alloc.h"

#define CONFIRM_TIMEOUT_NS 5000000000ull
#define READ_TIMEOUT_NS 1000000000ull

/* ---- one token ---- */

static struct stored_token *create_token(struct bytes name, struct bytes value)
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

static struct stored_role *role_at(const struct stored_token *stored, uint32_t index)
{
    return TL_CONTAINER_OF((struct role *)stored->token.roles[index].role, struct stored_role,
                           role);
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

/* ---- loading; a row that this version cannot decode is skipped ---- */

static void clear(struct token_cache *cache)
{
    for (uint32_t i = 0; i < cache->count; i++) stored_token_release(cache->slots[i].stored);
    for (uint32_t i = 0; i < cache->roles_count; i++) release_role(cache->roles[i]);
    free(TL_TAKE(&cache->slots));
    free(TL_TAKE(&cache->roles));
    free(TL_TAKE(&cache->blocked));
    cache->count = cache->roles_count = cache->blocked_count = 0;
    cache->any_certificate = NULL;
    cache->revision = 0;
}

static void add_blocked(struct token_cache *cache, struct bytes name, uint64_t revision)
{
    cache->blocked = array_grow(cache->blocked, cache->blocked_count, sizeof cache->blocked[0]);
    struct blocked_name *blocked = &cache->blocked[cache->blocked_count++];
    *blocked = (struct blocked_name){.revision = revision};
    memcpy(blocked->name, name.data, name.count);
}

static void add_role(struct token_cache *cache, struct bytes name, uint64_t revision,
                     struct bytes value)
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

    cache->roles = array_grow(cache->roles, cache->roles_count, sizeof(struct stored_role *));
    cache->roles[cache->roles_count++] = stored;
}

static const struct role *find_role(const void *cache, struct bytes name)
{
    const struct stored_role *stored = token_cache_find_role(cache, name);
    return stored != NULL ? &stored->role : NULL;
}

/* Adds a token, after all roles have been added. */
static void add_token(struct token_cache *cache, struct bytes name, uint64_t revision,
                      struct bytes value)
{
    struct stored_token *stored = create_token(name, value);
    stored->revision = revision;
    if (token_decode(bytes_make(stored->value, value.count), &stored->token) != TL_OK) {
        free(stored);
        return;
    }
    token_resolve_roles(&stored->token, find_role, cache);
    for (uint32_t i = 0; i < stored->token.roles_count; i++) role_at(stored, i)->refs_count++;

    /* Concurrent requests can create two such tokens. All nodes then use the first by name. */
    if (stored->token.is_any_certificate && cache->any_certificate == NULL)
        cache->any_certificate = stored;
    cache->slots = array_grow(cache->slots, cache->count, sizeof cache->slots[0]);
    cache->slots[cache->count++] = (struct token_slot){
        .tag = get_u64(stored->token.digest),
        .has_earlier = stored->token.earlier_count > 0,
        .stored = stored,
    };
}

static void on_row(void *cache, struct bytes key, const struct row_header *header,
                   struct bytes value)
{
    struct bytes name;
    enum access_kind kind = access_key_split(key, &name);
    if (!token_name_is_valid(name)) return;
    if (kind == ACCESS_BLOCKED) add_blocked(cache, name, header->revision);
    if (kind == ACCESS_ROLE) add_role(cache, name, header->revision, value);
    if (kind == ACCESS_TOKEN) add_token(cache, name, header->revision, value);
}

static enum tl_err read_rows(struct token_cache *cache, struct view_reader *reader,
                             struct tl_fault *out_fault)
{
    raft_index applied;
    enum tl_err err = view_begin(reader, &applied, out_fault);
    if (err != TL_OK) return err;
    for (enum access_kind kind = 0; kind < ACCESS_KINDS_COUNT && err == TL_OK; kind++) {
        struct scan_page page = {
            .range = {.prefix = bytes_of(access_key_prefix(kind))},
            .rows_max = UINT32_MAX,
            .bytes_max = SIZE_MAX,
            .on_row = on_row,
            .context = cache,
        };
        err = scan_run(reader, &page, out_fault);
    }
    view_end(reader);
    return err;
}

bool token_cache_refresh(struct http_server *server)
{
    struct token_cache *cache = &server->tokens;
    struct views *views = http_has_cluster(server) ? node_views(server->node, 0) : NULL;
    if (views == NULL) return false;
    uint64_t revision = node_applied_revision(server->node, 0);
    if (revision == cache->revision && revision != 0) return true;

    clear(cache);
    /* The reader is not kept, because it would keep a replaced table open. */
    struct view_reader *reader;
    if (view_reader_create(views, &reader) != TL_OK) return false;
    struct tl_fault fault;
    enum tl_err err = read_rows(cache, reader, &fault);
    view_reader_destroy(reader);
    if (err != TL_OK) {
        clear(cache);
        node_report_read_error(server->node, 0, err, &fault);
        return false;
    }

    cache->revision = revision;
    return true;
}

bool token_cache_is_ready(struct http_server *server)
{
    return server->tokens.state != TOKENS_WAITING && token_cache_refresh(server);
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

static int compare_token(const void *name, const void *slot)
{
    return bytes_compare(*(const struct bytes *)name,
                         bytes_of(((const struct token_slot *)slot)->stored->name));
}

struct stored_token *token_cache_find_name(const struct token_cache *cache, struct bytes name)
{
    if (cache->count == 0) return NULL;
    const struct token_slot *slot =
        bsearch(&name, cache->slots, cache->count, sizeof *slot, compare_token);
    return slot != NULL ? slot->stored : NULL;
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

static int compare_role(const void *name, const void *role)
{
    return bytes_compare(*(const struct bytes *)name,
                         bytes_of((*(struct stored_role *const *)role)->name));
}

const struct stored_role *token_cache_find_role(const struct token_cache *cache, struct bytes name)
{
    if (cache->roles_count == 0) return NULL;
    struct stored_role *const *role = bsearch(&name, cache->roles, cache->roles_count,
                                              sizeof(struct stored_role *), compare_role);
    return role != NULL ? *role : NULL;
}

static int compare_blocked(const void *name, const void *blocked)
{
    return bytes_compare(*(const struct bytes *)name,
                         bytes_of(((const struct blocked_name *)blocked)->name));
}

const struct blocked_name *token_cache_find_blocked(const struct token_cache *cache,
                                                    struct bytes name)
{
    if (cache->blocked_count == 0) return NULL;
    return bsearch(&name, cache->blocked, cache->blocked_count, sizeof cache->blocked[0],
                   compare_blocked);
}

/* ---- confirming the tokens after startup ---- */

static void on_read_ready(struct node_read *read, enum tl_err err)
{
    struct token_cache *cache = read->context;
    cache->is_reading = false;
    if (err != TL_OK) return;
    if (cache->state == TOKENS_UNCONFIRMED) log_event(LOG_LEVEL_INFO, "tokens_confirmed", NULL);
    cache->state = TOKENS_CONFIRMED;
    cache->confirmed_ns = clock_boottime_ns();
}

bool exchange_precedes_confirmation(const struct exchange *exchange)
{
    const struct token_cache *cache = &exchange->server->tokens;
    return cache->state != TOKENS_CONFIRMED || exchange->begun_ns < cache->confirmed_ns;
}

static void start_read(struct http_server *server)
{
    struct token_cache *cache = &server->tokens;
    cache->read = (struct node_read){
        .group = 0,
        .consistency = NODE_LINEARIZABLE,
        .deadline_ns = clock_boottime_ns() + READ_TIMEOUT_NS,
        .awaits_leader = true,
        .on_ready = on_read_ready,
        .context = cache,
    };
    bool is_ready = false;
    enum tl_err err = node_read(server->node, &cache->read, &is_ready);
    cache->is_reading = err == TL_OK;
    if (err == TL_OK && is_ready) on_read_ready(&cache->read, TL_OK);
    pump_wake(server->pump);
}

bool token_cache_confirm(struct http_server *server)
{
    struct token_cache *cache = &server->tokens;
    if (cache->state == TOKENS_CONFIRMED || server->state != SERVER_OPEN) return false;
    if (!http_has_cluster(server)) return true;
    if (cache->wait_deadline_ns == 0)
        cache->wait_deadline_ns = clock_boottime_ns() + CONFIRM_TIMEOUT_NS;
    if (cache->state == TOKENS_WAITING && clock_boottime_ns() >= cache->wait_deadline_ns) {
        cache->state = TOKENS_UNCONFIRMED;
        log_event(LOG_LEVEL_WARN, "tokens_unconfirmed", "reason=\"%s\"", TOKENS_UNCONFIRMED_TEXT);
    }
    if (!cache->is_reading) start_read(server);
    return true;
}

/* ---- setup and teardown ---- */

void token_cache_init(struct http_server *server)
{
    struct token_cache *cache = &server->tokens;
    cache->state = server->options.credentials != NULL ? TOKENS_WAITING : TOKENS_CONFIRMED;
    cache->root = create_token(bytes_of(TOKEN_ROOT_NAME), bytes_make(NULL, 0));
    cache->root->token.is_admin = true;
}

void token_cache_cancel(struct http_server *server)
{
    struct token_cache *cache = &server->tokens;
    if (cache->is_reading) node_read_cancel(server->node, &cache->read);
    cache->is_reading = false;
}

void token_cache_deinit(struct token_cache *cache)
{
    TL_ASSERT(!cache->is_reading);
    clear(cache);
    stored_token_release(TL_TAKE(&cache->root));
}
