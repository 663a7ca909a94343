/* token_cache.c - this node's copy of the stored tokens.
 *
 * The copy is loaded again when the applied revision of group 0 has changed, before it is used. The
 * removal of a token therefore takes effect with the first request after this node has applied it.
 *
 * A node may have missed a removal while it was down. It therefore uses no stored token until it
 * has made a linearizable read of group 0. If that is not possible for CONFIRM_TIMEOUT_NS, the node
 * uses the tokens that it has, like a partitioned node, and keeps trying.
 */

#include "exchange.h"

#include <stdlib.h>

#define CONFIRM_TIMEOUT_NS 5000000000ull
#define READ_TIMEOUT_NS 1000000000ull

/* ---- one token ---- */

static struct stored_token *create_token(struct bytes name, struct bytes value)
{
    TL_ASSERT(name.count <= TOKEN_NAME_BYTES_MAX);
    struct stored_token *stored = calloc(1, sizeof *stored + value.count);
    TL_ASSERT(stored != NULL);
    stored->refs_count = 1;
    stored->tenant = (uint16_t)(1 + hash_checksum(name) % (TENANTS_COUNT - 1));
    stored->value_bytes = value.count;
    memcpy(stored->name, name.data, name.count);
    if (value.count > 0) memcpy(stored->value, value.data, value.count);
    return stored;
}

void stored_token_release(struct stored_token *stored)
{
    if (stored != NULL && --stored->refs_count == 0) free(stored);
}

/* ---- loading ---- */

static void clear(struct token_cache *cache)
{
    for (uint32_t i = 0; i < cache->count; i++) stored_token_release(cache->slots[i].stored);
    cache->count = 0;
    cache->revision = 0;
}

/* Adds a token's row to the cache. A row that this version cannot decode is skipped. */
static void on_row(void *context, struct bytes key, const struct row_header *header,
                   struct bytes value)
{
    struct token_cache *cache = context;
    struct bytes name = bytes_skip(key, strlen(TOKEN_KEY_PREFIX));
    if (!token_name_is_valid(name)) return;

    struct stored_token *stored = create_token(name, value);
    stored->revision = header->revision;
    if (token_decode(bytes_make(stored->value, value.count), &stored->token) != TL_OK) {
        stored_token_release(stored);
        return;
    }

    if (cache->count == cache->capacity) {
        cache->capacity = 2 * cache->capacity + 8;
        cache->slots = realloc(cache->slots, cache->capacity * sizeof cache->slots[0]);
        TL_ASSERT(cache->slots != NULL);
    }
    cache->slots[cache->count++] = (struct token_slot){
        .tag = get_u64(stored->token.digest),
        .has_earlier = stored->token.earlier_count > 0,
        .stored = stored,
    };
}

static enum tl_err read_rows(struct token_cache *cache, struct view_reader *reader,
                             struct tl_fault *out_fault)
{
    struct scan_page page = {
        .range = {.prefix = bytes_of(TOKEN_KEY_PREFIX)},
        .rows_max = UINT32_MAX,
        .bytes_max = SIZE_MAX,
        .on_row = on_row,
        .context = cache,
    };
    raft_index applied;
    enum tl_err err = view_begin(reader, &applied, out_fault);
    if (err != TL_OK) return err;
    err = scan_run(reader, &page, out_fault);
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
        if (sha256_equal(stored->token.digest, digest) && !stored->token.is_certificate) {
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

struct stored_token *token_cache_find_name(const struct token_cache *cache, struct bytes name)
{
    for (uint32_t low = 0, high = cache->count; low < high;) {
        uint32_t middle = low + (high - low) / 2;
        struct stored_token *stored = cache->slots[middle].stored;
        int order = bytes_compare(name, bytes_of(stored->name));
        if (order == 0) return stored;
        if (order < 0) {
            high = middle;
        } else {
            low = middle + 1;
        }
    }
    return NULL;
}

/* ---- confirming the tokens after startup ---- */

static void on_read_ready(struct node_read *read, enum tl_err err)
{
    struct token_cache *cache = read->context;
    cache->is_reading = false;
    if (err != TL_OK) return;
    if (cache->state == TOKENS_UNCONFIRMED) log_event(LOG_LEVEL_INFO, "tokens_confirmed", NULL);
    cache->state = TOKENS_CONFIRMED;
}

static void start_read(struct http_server *server)
{
    struct token_cache *cache = &server->tokens;
    cache->read = (struct node_read){
        .group = 0,
        .consistency = NODE_LINEARIZABLE,
        .deadline_ns = http_now_ns() + READ_TIMEOUT_NS,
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
    if (cache->wait_deadline_ns == 0) cache->wait_deadline_ns = http_now_ns() + CONFIRM_TIMEOUT_NS;
    if (cache->state == TOKENS_WAITING && http_now_ns() >= cache->wait_deadline_ns) {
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
    free(TL_TAKE(&cache->slots));
    stored_token_release(TL_TAKE(&cache->root));
}
