/* hosts.c - GET /v1/hosts: how far the present state of a prefix has come on its hosts.
 *
 * The handler reads the keys of the hosts, the records of the releases, and then the keys of the
 * prefix, whose digests tell which hosts run the present state, and whether that is a release. Each
 * round fetches a short page from every data group that has more. No read depends on the order of
 * the keys, so the pages need no merge and no checkpoint.
 */

#include "kv.h"
#include "trilith/diagnosis/release_records.h"
#include "trilith/diagnosis/rollout.h"

constexpr uint32_t HOSTS_MAX = 10'000;
constexpr uint32_t PAGE_ROWS = 256;
constexpr uint32_t PAGE_RECORDS = 16;
constexpr uint32_t LEVELS_MAX = 64; /* the folders above a key that may have hosts */
constexpr size_t HOST_BYTES = 512;  /* about the memory and the work of a host, without its texts */
constexpr size_t RESPONSE_BYTES = 4096;
constexpr size_t RELEASES_BYTES_MAX = 131'072; /* Parsing a larger record would hold up the node. */
constexpr size_t RECORD_GROWTH = 8; /* about the memory for each byte of a parsed record */

/* The reads of a request, in their order. */
enum stage : uint8_t {
    STAGE_HOSTS,
    STAGE_RECORDS, /* those within the prefix, and then that of each folder above it */
    STAGE_STATE,
};

/* The progress of a read in one data group. */
struct source {
    struct key_copy last; /* the last key so far; empty before the first page */
    uint64_t revision;    /* the revision of the first page */
    bool is_complete;
};

struct hosts_request {
    struct bytes prefix;
    struct scan_range range; /* the keys that are being read */
    enum stage stage;
    size_t outer_bytes; /* the length of the last folder above the prefix that was tried */
    uint32_t outers_count;
    struct source sources[TABLETS_COUNT];
    struct source *asked[TABLETS_COUNT]; /* the source of each fetch in this round */

    struct rollout rollout;
    json_t *digests; /* owned; the digest of each prefix with hosts */
    json_t *records; /* owned; see release_records.h */
    struct release_check check;
    bool is_unfinished;
    struct text text;
    uint32_t written_count; /* the hosts in `text` */
};

static struct hosts_request *request_of(const struct exchange *exchange)
{
    return exchange->handler_state;
}

static void free_request(void *state)
{
    struct hosts_request *request = state;
    rollout_clear(&request->rollout);
    json_decref(request->digests);
    json_decref(request->records);
}

/* ---- the response ---- */

static void write_hosts(struct exchange *exchange)
{
    struct hosts_request *request = request_of(exchange);
    while (request->written_count < request->rollout.count) {
        if (!http_turn_has_budget(exchange->server)) {
            exchange_pause(exchange, write_hosts);
            return;
        }
        const size_t old_bytes = request->text.count;
        json_t *host = host_json_with_release(&request->rollout.all[request->written_count++]);
        json_begin_encoded(&request->text, NULL);
        text_add_document(&request->text, host);
        json_decref(host);
        if (request->text.is_refused) break;
        exchange_use_turn(exchange, HOST_BYTES + request->text.count - old_bytes);
    }
    json_end_array(&request->text);
    json_end_object(&request->text);
    respond_json(exchange, 200, &request->text);
}

static void respond_rollout(struct exchange *exchange)
{
    struct hosts_request *request = request_of(exchange);
    rollout_judge(&request->rollout, request->digests);
    rollout_find_releases(&request->rollout, request->records);
    const uint64_t changed_since = release_check_changed_since(&request->check);
    const struct strbuf *hold = &request->rollout.hold;

    struct text *text = &request->text;
    *text = respond_make_text(exchange, RESPONSE_BYTES);
    json_begin_document(text);
    json_write_plain(text, "state", rollout_state_names[request->rollout.state]);
    json_write_bool(text, "unfinished", request->is_unfinished);
    json_write_u64(text, "live", request->rollout.live_count);
    if (hold->count > 0) json_write_string(text, "held", strbuf_bytes(hold));
    if (changed_since != 0) json_write_u64(text, "changed_since", changed_since);
    json_begin_array(text, "hosts");
    write_hosts(exchange);
}

/* ---- keys ---- */

static void add_host_key(struct hosts_request *request, struct bytes key, struct bytes value)
{
    const struct bytes rest = bytes_skip(key, strlen(HOSTS_PREFIX));
    const uint8_t *tag = memmem(rest.data, rest.count, HOSTS_TAG, strlen(HOSTS_TAG));
    if (tag == NULL) return;
    const struct bytes prefix = bytes_make(rest.data, (size_t)(tag - rest.data));
    rollout_add_key(&request->rollout, prefix, bytes_skip(rest, prefix.count + strlen(HOSTS_TAG)),
                    value);
    int rc = json_object_setn_new_nocheck(request->digests, (const char *)prefix.data, prefix.count,
                                          json_integer(STATE_DIGEST_EMPTY));
    TL_ASSERT(rc == 0);
}

static void add_record(struct hosts_request *request, struct bytes key, struct bytes value)
{
    const struct bytes prefix = bytes_skip(key, strlen(RELEASES_PREFIX));
    if (key.data[key.count - 1] != '/' || value.count > RELEASES_BYTES_MAX) return;
    json_t *record = json_loadb((const char *)value.data, value.count, 0, NULL);
    if (record == NULL) return;
    int rc = json_object_setn_new_nocheck(request->records, (const char *)prefix.data, prefix.count,
                                          record);
    TL_ASSERT(rc == 0);
}

/* Adds a key to the digest of each folder above it that has hosts. */
static void add_state_key(struct hosts_request *request, struct bytes key, struct bytes value,
                          uint64_t revision)
{
    request->is_unfinished |= prefix_is_unfinished(key, value);
    if (prefix_is_marker(key)) return;

    uint32_t levels_count = 0;
    for (size_t count = request->prefix.count; count <= key.count; count++) {
        if (count == 0 || key.data[count - 1] != '/') continue;
        if (levels_count++ > LEVELS_MAX) break;
        json_t *digest = json_object_getn(request->digests, (const char *)key.data, count);
        if (digest == NULL) continue;
        uint64_t sum = (uint64_t)json_integer_value(digest);
        sum += state_digest_term(bytes_skip(key, count), revision);
        (void)json_integer_set(digest, (json_int_t)sum);
    }
}

/* Adds the rows of a page. Returns why the request fails, or NULL. */
static const struct failure *add_page(struct exchange *exchange, struct source *source,
                                      const struct fetch_result *page)
{
    struct hosts_request *request = request_of(exchange);
    const size_t growth = request->stage == STAGE_RECORDS ? RECORD_GROWTH : 1;
    const size_t bytes = (page->rows.count * growth) + (page->rows_count * HOST_BYTES);
    if (request->stage != STAGE_STATE && !exchange_reserve_decoded(exchange, bytes))
        return failure_of_err(TL_ERR_FULL);
    exchange_use_turn(exchange, bytes);

    struct reader rows = reader_make(page->rows);
    struct bytes key, last = {};
    struct row_view row;
    while (fetch_row_next(&rows, &key, &row.header, &row.content_type, &row.value)) {
        last = key;
        if (request->stage == STAGE_HOSTS) {
            add_host_key(request, key, row.value);
        } else if (request->stage == STAGE_RECORDS) {
            add_record(request, key, row.value);
        } else {
            add_state_key(request, key, row.value, row.header.revision);
            if (!expiry_is_set(row.header.expiry))
                release_check_add(&request->check, key, row.header.revision);
        }
    }

    if (last.count > 0) (void)key_copy_set(&source->last, exchange->pool, last);
    source->revision = page->revision;
    source->is_complete = page->is_last;
    if (request->rollout.count <= HOSTS_MAX) return NULL;
    return exchange_wrong_param(exchange, "prefix",
                                "one with at most 10,000 hosts; `trilith hosts` lists any number");
}

/* ---- reading ---- */

static void continue_read(struct exchange *exchange);

static void on_page(struct exchange *exchange, enum tl_err err, uint32_t at,
                    const struct fetch_result *result)
{
    const struct failure *failure =
        err != TL_OK ? kv_failure_of_read(exchange, err)
                     : add_page(exchange, request_of(exchange)->asked[at], result);
    if (failure != NULL) {
        exchange_cancel_fetches(exchange);
        respond_failure(exchange, failure);
    } else if (exchange->waiting != EXCHANGE_FETCHING) {
        exchange_pause(exchange, continue_read);
    }
}

/* Fetches the next page of each group that has more. Returns false if there is none. */
static bool ask_groups(struct exchange *exchange)
{
    struct hosts_request *request = request_of(exchange);
    struct fetch fetches[TABLETS_COUNT];
    uint32_t count = 0;
    for (uint32_t i = 0; i < http_data_groups_count(exchange->server); i++) {
        struct source *source = &request->sources[i];
        if (source->is_complete) continue;
        request->asked[count] = source;
        struct fetch *fetch = &fetches[count++];
        *fetch = fetch_of_range(FETCH_PAGE, NODE_DATA_GROUP + i, &request->range);
        fetch->rows_max = request->stage == STAGE_RECORDS ? PAGE_RECORDS : PAGE_ROWS;
        fetch->after = key_copy_bytes(&source->last);
        fetch->omits_large_values = request->stage == STAGE_STATE; /* only markers' values matter */

        /* A host renames its keys when its state changes, so independent pages could miss them. No
         * host reports the digest of a mixture of states, so such pages suffice for the prefix. */
        if (request->stage == STAGE_HOSTS && fetch->after.count > 0) {
            node_demand_history(exchange->server->node, NODE_HISTORY_READ);
            fetch->is_at = true;
            fetch->position = source->revision;
        }
    }
    if (count > 0) exchange_fetch(exchange, fetches, count, on_page);
    return count > 0;
}

static struct bytes make_record_key(struct exchange *exchange, struct bytes prefix,
                                    struct bytes suffix)
{
    struct text key =
        text_make(exchange->pool, sizeof RELEASES_PREFIX + prefix.count + suffix.count);
    text_add_string(&key, RELEASES_PREFIX);
    text_add(&key, prefix);
    text_add(&key, suffix);
    return text_bytes(&key);
}

/* Selects the record of the next folder above the prefix that the token may read. Returns false if
 * there is none. */
static bool select_outer_record(struct exchange *exchange)
{
    struct hosts_request *request = request_of(exchange);
    while (++request->outer_bytes < request->prefix.count && request->outers_count < LEVELS_MAX) {
        const struct bytes folder = bytes_make(request->prefix.data, request->outer_bytes);
        if (folder.data[folder.count - 1] != '/') continue;
        request->outers_count++;
        const struct bytes end = make_record_key(exchange, folder, bytes_make("", 1));
        request->range =
            (struct scan_range){.start = bytes_make(end.data, end.count - 1), .end = end};
        if (exchange_allows_range(exchange, RIGHT_READ, &request->range)) return true;
    }
    return false;
}

/* Selects the keys of the read that follows a complete one. */
static void select_next_range(struct exchange *exchange)
{
    struct hosts_request *request = request_of(exchange);
    memset(request->sources, 0, sizeof request->sources);
    if (request->stage == STAGE_HOSTS) {
        request->stage = STAGE_RECORDS;
        request->range.prefix = make_record_key(exchange, request->prefix, bytes_of(""));
        if (exchange_allows_range(exchange, RIGHT_READ, &request->range)) return;
    }
    if (select_outer_record(exchange)) return;

    request->stage = STAGE_STATE;
    request->range = (struct scan_range){.prefix = request->prefix};
    request->check = release_check_make(request->records, request->prefix);
}

static void continue_read(struct exchange *exchange)
{
    struct hosts_request *request = request_of(exchange);
    if (clock_boottime_ns() >= exchange_deadline(exchange)) {
        respond_failure(exchange, failure_of_err(TL_ERR_TIMEOUT));
        return;
    }
    if (ask_groups(exchange)) return;
    if (request->stage == STAGE_STATE) {
        respond_rollout(exchange);
        return;
    }

    select_next_range(exchange);
    (void)ask_groups(exchange); /* every group is asked */
}

void hosts_serve(struct exchange *exchange)
{
    struct query_param prefix = {.name = "prefix"};
    if (!exchange_expect_get(exchange, &prefix, 1)) return;
    struct text reports = text_make(exchange->pool, sizeof HOSTS_PREFIX + prefix.value.count);
    text_add_string(&reports, HOSTS_PREFIX);
    text_add(&reports, prefix.value);
    const struct scan_range range = {.prefix = text_bytes(&reports)};
    const struct failure *failure =
        http_check_key_bytes(strlen(RELEASES_PREFIX) + prefix.value.count);
    if (failure != NULL) {
        respond_failure(exchange, failure);
        return;
    }

    /* The response has no value of the prefix itself, so only the read of the hosts is audited. */
    const struct scan_range state = {.prefix = prefix.value};
    if (!exchange_allows_range(exchange, RIGHT_READ, &state)) {
        respond_denial(exchange, REFUSAL_RANGE_RIGHT);
        return;
    }
    if (!exchange_authorize_range(exchange, RIGHT_READ, &range)) return;
    if (!http_has_cluster(exchange->server)) {
        respond_failure(exchange, failure_of_err(TL_ERR_STARTING));
        return;
    }

    struct hosts_request *request =
        h2o_mem_alloc_shared(exchange->pool, sizeof *request, free_request);
    *request = (struct hosts_request){
        .prefix = prefix.value, .range = range, .digests = json_object(), .records = json_object()};
    exchange->handler_state = request;
    continue_read(exchange);
}
