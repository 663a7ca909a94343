/* token_cache.c - keeps this node's copy of the stored tokens, roles and blocked names current.
 *
 * The copy is updated when the applied revision of group 0 has changed, before it is used. The
 * removal of a token therefore takes effect with the first request after this node has applied it.
 * An update reads only the rows that the state machine reports as changed. All rows are read after
 * a start, after the table was replaced, after a failure, and after very many changes.
 *
 * A node may have missed a removal while it was down. It therefore uses no stored token until it
 * has made a linearizable read of group 0. If that is not possible for CONFIRM_TIMEOUT_NS, the node
 * uses the tokens that it has, like a partitioned node, and keeps trying. After a crash these are
 * the tokens of the last flush, so one may be missing although this node has accepted it before.
 */

#include "exchange.h"

#define CONFIRM_TIMEOUT_NS 5000000000ull
#define READ_TIMEOUT_NS 1000000000ull

/* ---- reading the rows ---- */

static void on_row(void *cache, struct bytes key, const struct row_header *header,
                   struct bytes value)
{
    struct bytes name;
    enum access_kind kind = access_key_split(key, &name);
    if (token_name_is_valid(name)) token_cache_add(cache, kind, name, header->revision, value);
}

static enum tl_err read_range(struct token_cache *cache, struct view_reader *reader,
                              struct scan_range range, struct tl_fault *out_fault)
{
    struct scan_page page = {
        .range = range,
        .rows_max = UINT32_MAX,
        .bytes_max = SIZE_MAX,
        .on_row = on_row,
        .context = cache,
    };
    return scan_run(reader, &page, out_fault);
}

static enum tl_err read_all(struct token_cache *cache, struct view_reader *reader,
                            struct tl_fault *out_fault)
{
    token_cache_clear(cache);
    enum tl_err err = TL_OK;
    for (enum access_kind kind = 0; kind < ACCESS_KINDS_COUNT && err == TL_OK; kind++) {
        const struct scan_range range = {.prefix = bytes_of(access_key_prefix(kind))};
        err = read_range(cache, reader, range, out_fault);
    }
    return err;
}

/* Replaces the copy of one key of group 0 by its present row, if it has one. */
static enum tl_err read_key(struct token_cache *cache, struct view_reader *reader, struct bytes key,
                            struct tl_fault *out_fault)
{
    struct bytes name;
    enum access_kind kind = access_key_split(key, &name);
    if (!token_name_is_valid(name)) return TL_OK;
    token_cache_remove(cache, kind, name);

    /* The key with a NUL is the next possible key. */
    uint8_t end[ACCESS_KEY_BYTES] = {};
    TL_ASSERT(key.count < sizeof end);
    memcpy(end, key.data, key.count);
    const struct scan_range range = {
        .prefix = key, .start = key, .end = bytes_make(end, key.count + 1)};
    return read_range(cache, reader, range, out_fault);
}

/* Reads the changed rows, or all rows if the cache is not loaded or the changes are unknown. */
static enum tl_err read_changes(struct http_server *server, struct view_reader *reader,
                                struct tl_fault *out_fault)
{
    raft_index applied;
    enum tl_err err = view_begin(reader, &applied, out_fault);
    if (err != TL_OK) return err;

    struct token_cache *cache = &server->tokens;
    cache->stale_class_max += cache->count;
    struct buf *keys = node_take_changed_keys(server->node, 0);
    if (keys == NULL || cache->revision == 0) {
        err = read_all(cache, reader, out_fault);
    } else {
        struct reader rest = reader_make(buf_bytes(keys));
        while (err == TL_OK && reader_left(&rest) > 0)
            err = read_key(cache, reader, read_block(&rest), out_fault);
    }
    token_cache_settle(cache);
    buf_release(keys);
    view_end(reader);
    return err;
}

/* Empties the cache after a failure, so that no outdated row is used, and returns false. */
static bool fail_refresh(struct token_cache *cache)
{
    token_cache_clear(cache);
    cache->revision = 0;
    return false;
}

bool token_cache_refresh(struct http_server *server)
{
    struct token_cache *cache = &server->tokens;
    struct views *views = http_has_cluster(server) ? node_views(server->node, 0) : NULL;
    if (views == NULL) return false;
    uint64_t revision = node_applied_revision(server->node, 0);
    if (revision == cache->revision && revision != 0) return true;

    /* The reader is not kept, because it would keep a replaced table open. */
    struct view_reader *reader;
    if (view_reader_create(views, &reader) != TL_OK) return fail_refresh(cache);
    struct tl_fault fault;
    enum tl_err err = read_changes(server, reader, &fault);
    view_reader_destroy(reader);
    if (err != TL_OK) {
        node_report_read_error(server->node, 0, err, &fault);
        return fail_refresh(cache);
    }

    cache->revision = revision;
    return true;
}

bool token_cache_is_ready(struct http_server *server)
{
    return server->tokens.state != TOKENS_WAITING && token_cache_refresh(server);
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
    cache->root = stored_token_create(bytes_of(TOKEN_ROOT_NAME), bytes_make(NULL, 0));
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
    token_cache_clear(cache);
    stored_token_release(TL_TAKE(&cache->root));
}
