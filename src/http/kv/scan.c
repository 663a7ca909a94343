/* scan.c - GET /v1/kv: a page of a range of keys, or their number.
 *
 * A page is read from one view. It ends after PAGE_TIME_NS, or at its limit of bytes or rows; the
 * client requests the following rows with `next`. A count continues in later turns, for
 * COUNT_TIME_NS in each and with a new view, until the request's timeout.
 *
 * In a sharded cluster every range has keys in all tablets. Each tablet is asked for its share of
 * the page. Tablets with more rows in the page's part of the range are asked again. These
 * fetches omit large values, because most of the rows that they return may lie after a page that
 * ends at its limit of bytes. If the page lacks a value, a second pass then reads exactly the
 * page's part of the range, with all values.
 *
 * A scan at a position uses fetches in both kinds of cluster, because another replica may have a
 * longer history.
 *
 * GET /v1/versions is a scan whose rows are the indexes of the keys' versions.
 */

#include "kv.h"
#include "merge.h"
#include "trilith/encoding/binary_page.h"

#define LIMIT_DEFAULT 100u
#define LIMIT_MAX 1000u
#define PAGE_BYTES_MAX (1024u * 1024u)
#define PAGE_TIME_NS 10000000ull /* the longest time for which a page pins its view */
#define COUNT_TIME_NS 1000000ull /* the time that a count may run in one turn */
#define RESPONSE_BYTES 16384u
#define ROUNDS_MAX 4u /* rounds of fetches from the tablets in one pass */
#define TABLETS_ALL ((1u << (TABLETS_COUNT + 1)) - 2u)

struct scan {
    struct scan_page page;
    enum versions_item item;
    bool is_count;
    bool has_content_types;
    bool is_binary;
    uint64_t limit_ns;   /* the time at which this page, or this turn of a count, must end */
    uint64_t rows_count; /* rows counted in earlier turns */
    struct text text;    /* the response so far */
    /* The key after which a count continues, or at which the fetches of a round end. */
    struct key_copy key;
    /* These fields are used for a page that is merged from several tablets. */
    struct merge *merge;
    bool omits_large_values; /* true in the first of two possible passes */
    bool is_narrowed;        /* true if the second pass reads only a part of the range */
    uint32_t rounds_count;
    uint32_t sources[TABLETS_COUNT]; /* the merge source of each fetch in this round */
};

static struct scan *scan_of(const struct exchange *exchange)
{
    return exchange->handler_state;
}

/* ---- parsing requests ---- */

enum {
    PARAM_CONSISTENCY,
    PARAM_PREFIX,
    PARAM_START,
    PARAM_END,
    PARAM_AFTER,
    PARAM_LIMIT,
    PARAM_REVERSE, /* this and the later parameters do not apply to indexes */
    PARAM_KEYS_ONLY,
    PARAM_COUNT_ONLY,
    PARAM_GROUP,
    PARAM_CONTENT_TYPES,
    PARAM_AT,
    PARAM_DELIMITER,
    PARAMS_COUNT
};

static bool parse_limit(const struct query_param *param, uint32_t *out_limit)
{
    uint64_t limit = LIMIT_DEFAULT;
    if (param->is_present && !parse_u64(param->value, &limit)) return false;
    *out_limit = (uint32_t)limit;
    return limit >= 1 && limit <= LIMIT_MAX;
}

static const struct failure *parse_params(struct exchange *exchange,
                                          const struct query_param *params, struct scan *scan)
{
    const struct failure *failure = kv_parse_range(&params[PARAM_PREFIX], &scan->page.range);
    if (failure != NULL) return failure;
    scan->page.range.item = scan->item;
    scan->page.range.after = params[PARAM_AFTER].value;
    failure = http_check_key_bytes(scan->page.range.after.count);
    if (failure != NULL) return failure;

    const struct {
        const struct query_param *param;
        bool *out_is_set;
    } flags[] = {
        {&params[PARAM_REVERSE], &scan->page.range.is_reverse},
        {&params[PARAM_KEYS_ONLY], &scan->page.has_no_values},
        {&params[PARAM_COUNT_ONLY], &scan->is_count},
        {&params[PARAM_CONTENT_TYPES], &scan->has_content_types},
    };
    for (size_t i = 0; i < TL_COUNT_OF(flags); i++) {
        failure = kv_parse_flag(exchange, flags[i].param, flags[i].out_is_set);
        if (failure != NULL) return failure;
    }

    if (!parse_limit(&params[PARAM_LIMIT], &scan->page.rows_max) ||
        (scan->is_count && params[PARAM_LIMIT].is_present)) {
        return failure_of_refusal(REFUSAL_LIMIT);
    }
    return NULL;
}

static const struct failure *parse_delimiter(struct exchange *exchange,
                                             const struct query_param *param, struct scan *scan)
{
    scan->page.range.delimiter = param->value;
    if (param->value.count == 0) return NULL;
    if (param->value.count > DELIMITER_BYTES_MAX)
        return exchange_wrong_param(exchange, param->name, "at most 16 bytes long");
    if (scan->is_count) return exchange_wrong_param(exchange, param->name, "omitted in a count");
    return NULL;
}

/* Returns whether this node has a replica of the exchange's group that has received its data. */
static bool is_filled_here(const struct exchange *exchange)
{
    struct http_server *server = exchange->server;
    if (node_views(server->node, exchange->group) == NULL) return false;
    struct node_group_status status;
    node_get_group_status(server->node, exchange->group, &status);
    return status.is_filled;
}

/* Restricts the scan to one group. Without the parameter, exchange->group is unchanged. A local
 * scan of one group is how `trilith export` reads a survivor, which can never catch up. */
static const struct failure *parse_group(struct exchange *exchange, const struct query_param *param)
{
    uint64_t group = 0;
    uint32_t last = http_is_sharded(exchange->server) ? TABLETS_COUNT : NODE_DATA_GROUP;
    if (!param->is_present) return NULL;
    if (!parse_u64(param->value, &group)) {
        return exchange_wrong_param(exchange, param->name, "the number of a group");
    }
    if (group < NODE_DATA_GROUP || group > last) return failure_of_refusal(REFUSAL_GROUP);
    exchange->group = (raft_group)group;
    if (exchange->options.consistency == NODE_LOCAL && is_filled_here(exchange))
        exchange->options.accepts_rollback = true;
    return NULL;
}

/* Parses the request into `scan`. Responds with an error and returns false if it is invalid. */
static bool parse_request(struct exchange *exchange, struct scan *scan)
{
    struct query_param params[PARAMS_COUNT] = {
        {.name = "consistency"}, {.name = "prefix"},        {.name = "start"},
        {.name = "end"},         {.name = "after"},         {.name = "limit"},
        {.name = "reverse"},     {.name = "keys_only"},     {.name = "count_only"},
        {.name = "group"},       {.name = "content_types"}, {.name = "at"},
        {.name = "delimiter"},
    };
    size_t params_count = scan->item == VERSIONS_NONE ? PARAMS_COUNT : PARAM_REVERSE;
    if (!exchange_expect_query(exchange, params, params_count)) return false;
    const struct failure *failure = exchange_parse_options(exchange, &params[PARAM_CONSISTENCY]);
    if (failure == NULL) failure = parse_params(exchange, params, scan);
    if (failure == NULL) failure = parse_delimiter(exchange, &params[PARAM_DELIMITER], scan);
    if (failure == NULL) failure = parse_group(exchange, &params[PARAM_GROUP]);
    if (failure == NULL) failure = kv_parse_at(exchange, &params[PARAM_AT], exchange->group);
    if (failure != NULL) respond_failure(exchange, failure);

    scan->is_binary = scan->item == VERSIONS_NONE && !scan->is_count && !scan->page.has_no_values &&
                      exchange_accepts(exchange, BINARY_PAGE_TYPE);
    return failure == NULL;
}

/* ---- responses ---- */

static bool is_folder(const struct scan *scan, struct bytes name)
{
    return key_is_folder(name, scan->page.range.prefix.count, scan->page.range.delimiter);
}

/* Writes the beginning of the response, and drops the items so far. */
static void begin_items(struct scan *scan)
{
    struct text *text = &scan->text;
    text->count = 0;
    if (scan->is_binary) {
        static const uint8_t blank_head[BINARY_PAGE_HEAD_BYTES];
        text_add(text, bytes_make(blank_head, sizeof blank_head));
        return;
    }
    json_begin_document(text);
    json_begin_array(text, "items");
}

static void add_binary_item(struct scan *scan, struct bytes key, const struct row_header *header,
                            struct bytes content_type, struct bytes value)
{
    struct binary_item item = {.key = key};
    if (!is_folder(scan, key)) {
        item.revision = header->revision;
        item.version = header->version;
        item.ttl_s = header->ttl_s;
        item.lease = header->expiry.lease;
        item.value = value;
        if (scan->has_content_types) item.content_type = content_type_to_send(content_type);
    }
    char *at;
    if (text_extend(&scan->text, binary_item_bytes(&item), &at))
        binary_item_put((uint8_t *)at, &item);
}

static void add_item(struct scan *scan, struct bytes key, const struct row_header *header,
                     struct bytes content_type, struct bytes value)
{
    struct text *text = &scan->text;
    if (text->is_refused) return;
    if (scan->is_binary) {
        add_binary_item(scan, key, header, content_type, value);
        return;
    }

    json_begin_object(text, NULL);
    item_add_key(text, key);
    if (scan->item == VERSIONS_INDEX) {
        if (!versions_add_index(text, value)) text_discard(text);
        json_end_object(text);
        return;
    }
    if (is_folder(scan, key)) {
        json_write_bool(text, "folder", true);
        json_write_u64(text, "revision", 0);
        json_write_u64(text, "version", 0);
        json_end_object(text);
        return;
    }
    if (scan->page.has_no_values) {
        json_write_u64(text, "bytes", header->value_bytes);
    } else {
        item_add_value(text, value);
    }
    if (scan->has_content_types) item_add_content_type(text, content_type);
    json_write_u64(text, "revision", header->revision);
    json_write_u64(text, "version", header->version);
    item_add_expiry(text, header->ttl_s, header->expiry.lease);
    json_end_object(text);
}

static void on_row(void *context, struct bytes key, const struct row_header *header,
                   struct bytes value)
{
    struct scan *scan = context;
    struct bytes content_type = {};
    if (scan->has_content_types && !is_folder(scan, key))
        content_type = row_content_type(scan->page.row, header);
    add_item(scan, key, header, content_type, value);
}

static bool is_time_up(void *context)
{
    const struct scan *scan = context;
    return scan->text.is_refused || clock_boottime_ns() >= scan->limit_ns;
}

/* Returns whether the client reads the following pages at the position of this page. */
static bool stays_at_position(const struct exchange *exchange)
{
    return exchange_has_flag(exchange, "trilith-keep-history");
}

/* Writes the end of the response, after the items. */
static void respond_scan(struct exchange *exchange, uint64_t rows_count)
{
    struct scan *scan = scan_of(exchange);
    if (!scan->page.is_last && stays_at_position(exchange))
        node_demand_history(exchange->server->node, NODE_HISTORY_READ);
    const struct bytes next =
        bytes_make(scan->page.next, scan->page.is_last ? 0 : scan->page.next_bytes);

    if (scan->is_binary) {
        const struct binary_page_head head = {(uint32_t)rows_count, (uint32_t)next.count};
        text_add(&scan->text, next);
        if (!scan->text.is_refused) binary_page_put_head((uint8_t *)scan->text.data, head);
        respond_built(exchange, 200, BINARY_PAGE_TYPE, &scan->text);
        return;
    }

    json_end_array(&scan->text);
    item_add_next(&scan->text, next);
    json_write_u64(&scan->text, "count", rows_count);
    json_end_object(&scan->text);
    respond_json(exchange, 200, &scan->text);
}

/* ---- pages ---- */

static enum tl_err run(struct exchange *exchange, struct view_reader *reader, uint64_t time_ns)
{
    struct scan *scan = scan_of(exchange);
    struct tl_fault fault;
    scan->limit_ns = clock_boottime_ns() + time_ns;
    scan->page.lease_time_us = node_lease_time_us(exchange->server->node, exchange->group);
    enum tl_err err = scan_run(reader, &scan->page, &fault);
    return err == TL_OK ? TL_OK : exchange_view_failed(exchange, err, &fault);
}

static void describe_page(struct exchange *exchange, struct prefetch *prefetch)
{
    scan_prefetch(&scan_of(exchange)->page, prefetch);
}

static void serve_tablets(struct exchange *exchange);

/* Handles a failed local read. If the local replica has stopped serving, another replica executes
 * the rest of the scan; otherwise the error is sent. */
static void fail_here(struct exchange *exchange, enum tl_err err)
{
    if (err == TL_ERR_FULL || !exchange_is_elsewhere(exchange)) {
        respond_failure(exchange, failure_of_err(err));
        return;
    }
    begin_items(scan_of(exchange));
    serve_tablets(exchange);
}

static void on_page_view(struct exchange *exchange, enum tl_err err, struct view_reader *reader)
{
    struct scan *scan = scan_of(exchange);
    if (err == TL_OK) {
        err = run(exchange, reader, PAGE_TIME_NS);
        if (scan->text.is_refused) err = TL_ERR_FULL;
    }
    if (err != TL_OK) {
        fail_here(exchange, err);
        return;
    }
    struct http_counters *counters = &exchange->server->counters;
    counters->scan_rows_count += scan->page.rows_count;
    counters->scan_pages_cut_count += scan->page.is_cut;
    respond_scan(exchange, scan->page.rows_count);
}

/* ---- counts ---- */

/* Responds with the number of all rows of the group, which the state machine maintains. */
static void respond_count_of_all(struct exchange *exchange)
{
    struct node_group_status status;
    node_get_group_status(exchange->server->node, exchange->group, &status);
    scan_of(exchange)->page.is_last = true;
    respond_scan(exchange, status.state.rows_count);
}

static void on_count_view(struct exchange *exchange, enum tl_err err, struct view_reader *reader)
{
    struct scan *scan = scan_of(exchange);
    struct scan_page *page = &scan->page;
    if (err == TL_OK && scan_range_is_all(&page->range)) {
        respond_count_of_all(exchange);
        return;
    }

    /* Read no further than the prefetch has reached, so that the loop does not wait for the
     * disk. */
    page->rows_max = exchange->prefetch.items_max;
    if (err == TL_OK) err = run(exchange, reader, COUNT_TIME_NS);
    page->rows_max = UINT32_MAX;
    if (err != TL_OK) {
        fail_here(exchange, err);
        return;
    }

    /* A count produces no bytes, so it is charged a whole turn. At the deadline, the client gets
     * the count so far, and `next` to continue from. */
    exchange_use_turn(exchange, HTTP_TURN_BYTES);
    scan->rows_count += page->rows_count;
    if (page->is_last || clock_boottime_ns() >= exchange->read.deadline_ns) {
        respond_scan(exchange, scan->rows_count);
        return;
    }

    page->range.after =
        key_copy_set(&scan->key, exchange->pool, bytes_make(page->next, page->next_bytes));
    exchange->server->counters.scan_slices_count++;
    exchange_pause_view(exchange);
}

/* ---- scans of several tablets ---- */

static void on_all_counted(struct exchange *exchange, enum tl_err err, uint64_t count)
{
    if (err != TL_OK) {
        respond_failure(exchange, kv_failure_of_read(exchange, err));
        return;
    }
    scan_of(exchange)->page.is_last = true;
    /* The replica on this node may have counted the first part of the range. */
    respond_scan(exchange, scan_of(exchange)->rows_count + count);
}

static void respond_merged(struct exchange *exchange)
{
    struct scan *scan = scan_of(exchange);
    struct scan_page *page = &scan->page;
    const struct merge *merge = scan->merge;
    uint32_t count = merge_count_certain(merge);
    struct reader reader = reader_make(merge->rows);
    struct bytes key;
    struct row_header header;
    struct bytes content_type;
    struct bytes value;

    page->rows_count = 0;
    while (page->rows_count < count &&
           fetch_row_next(&reader, &key, &header, &content_type, &value)) {
        add_item(scan, key, &header, content_type, value);
        page->next = key.data;
        page->next_bytes = key.count;
        page->rows_count++;
    }

    bool is_complete = count == merge->rows_count && merge_is_complete(merge);
    page->is_last = is_complete && !scan->is_narrowed;
    if (count == 0 && !is_complete) { /* a tablet has returned no row, so there is no `next` */
        respond_failure(exchange, failure_of_err(TL_ERR_TIMEOUT));
        return;
    }

    if (!scan->text.is_refused) exchange->server->counters.scan_rows_count += count;
    respond_scan(exchange, count);
}

/* Returns how many rows to request from a tablet, if `tablets_count` tablets are asked. Keys
 * without a tag are spread evenly, so each tablet is asked for somewhat more than its share of the
 * missing rows. Keys with a tag are not, so the tablet that limits the page is asked for all. A
 * folder may be in all tablets, so each of them may limit the page. */
static uint32_t rows_to_ask(const struct scan *scan, uint32_t source, uint32_t tablets_count,
                            uint32_t missing_count)
{
    bool is_limiting = scan->rounds_count > 0 && (scan->page.range.delimiter.count > 0 ||
                                                  source == merge_find_limiting(scan->merge));
    if (is_limiting || !scan->omits_large_values) return missing_count;
    return TL_MIN(missing_count * 5 / 4 / tablets_count + 1, missing_count);
}

/* Returns the part of the range in which rows may still belong to the page. */
static struct scan_range range_to_ask(struct scan *scan)
{
    struct scan_range range = scan->page.range;
    const struct merge *merge = scan->merge;
    if (!merge->is_cut) return range;
    struct bytes last = key_copy_set(&scan->key, merge->pool, merge->last);
    if (range.is_reverse) {
        range.start = last;
    } else {
        range.end = last;
    }
    return range;
}

static void on_tablet_page(struct exchange *exchange, enum tl_err err, uint32_t at,
                           const struct fetch_result *result);

/* Asks the tablets that may have more rows of the page. Returns false if there are none. */
static bool ask_tablets(struct exchange *exchange)
{
    struct scan *scan = scan_of(exchange);
    struct fetch fetches[TABLETS_COUNT];
    uint32_t count = 0;
    for (uint32_t i = 0; i < TABLETS_COUNT; i++) {
        if (merge_needs(scan->merge, i)) scan->sources[count++] = i;
    }
    if (count == 0) return false;

    const struct scan_range range = range_to_ask(scan);
    uint32_t missing_count = scan->page.rows_max - merge_count_certain(scan->merge);
    for (uint32_t i = 0; i < count; i++) {
        const struct merge_source *source = &scan->merge->sources[scan->sources[i]];
        struct fetch *fetch = &fetches[i];
        *fetch = fetch_of_range(FETCH_PAGE, scan->sources[i] + 1, &range);
        fetch->has_no_values = scan->page.has_no_values;
        fetch->omits_large_values = scan->omits_large_values;
        fetch->rows_max = rows_to_ask(scan, scan->sources[i], count, TL_MAX(missing_count, 1u));
        if (source->last.count > 0) fetch->after = key_copy_bytes(&source->last);
    }

    scan->rounds_count++;
    exchange_fetch(exchange, fetches, count, on_tablet_page);
    return true;
}

/* Begins to merge the rows of a set of tablets, in which bit n stands for tablet n. */
static void begin_pass(struct exchange *exchange, uint32_t tablets)
{
    struct scan *scan = scan_of(exchange);
    *scan->merge = (struct merge){
        .pool = exchange->pool,
        .is_reverse = scan->page.range.is_reverse,
        .has_no_values = scan->page.has_no_values,
        .rows_max = scan->page.rows_max,
        .bytes_max = scan->page.bytes_max,
    };
    for (uint32_t i = 0; i < TABLETS_COUNT; i++) {
        scan->merge->sources[i].is_complete = (tablets & (1u << (i + 1))) == 0;
    }
    scan->rounds_count = 0;
    (void)ask_tablets(exchange); /* at least one tablet is asked */
}

/* Restricts the scan's range to the keys up to and including `last`, in the scan's direction. */
static void narrow_range(struct exchange *exchange, struct bytes last)
{
    struct scan_page *page = &scan_of(exchange)->page;
    scan_of(exchange)->is_narrowed = true;
    last.data = memcpy(exchange_alloc(exchange, last.count), last.data, last.count);
    page->next = last.data; /* in case all rows are deleted meanwhile */
    page->next_bytes = last.count;
    if (page->range.is_reverse) {
        page->range.start = last;
        return;
    }
    /* The end is exclusive, so it is the next possible key. */
    struct event_filter only_last;
    uint8_t *space = exchange_alloc(exchange, last.count + 1);
    if (is_folder(scan_of(exchange), last)) {
        event_filter_set_range(&only_last, last, last, page->range.end, space);
    } else {
        event_filter_set_key(&only_last, last, space);
    }
    page->range.end = only_last.end;
}

/* Begins the second pass if the page lacks a value. Returns whether it has begun. */
static bool maybe_fetch_values(struct exchange *exchange)
{
    struct scan *scan = scan_of(exchange);
    const struct merge *merge = scan->merge;
    if (!scan->omits_large_values || scan->page.has_no_values) return false;

    uint32_t count = merge_count_certain(merge);
    struct reader reader = reader_make(merge->rows);
    struct bytes key = {}, content_type, value;
    struct row_header header;
    uint32_t tablets = 0;
    bool lacks_value = false;
    for (uint32_t i = 0; i < count && fetch_row_next(&reader, &key, &header, &content_type, &value);
         i++) {
        tablets |= is_folder(scan, key) ? TABLETS_ALL : 1u << tablet_of_key(key);
        lacks_value = lacks_value || value.count != header.value_bytes;
    }
    if (!lacks_value) return false;

    if (count < merge->rows_count || !merge_is_complete(merge)) narrow_range(exchange, key);
    scan->omits_large_values = false;
    begin_pass(exchange, tablets);
    return true;
}

/* Reserves memory for the buffer that merge_add() will create from the rows so far and the new
 * page. */
static bool reserve_for_merge(const struct exchange *exchange, struct bytes page)
{
    size_t kept_bytes = exchange->kept != NULL ? exchange->kept->capacity : 0;
    size_t merged_bytes = scan_of(exchange)->merge->rows.count + page.count;
    return exchange_reserve_growth(exchange, kept_bytes, merged_bytes);
}

static void on_tablet_page(struct exchange *exchange, enum tl_err err, uint32_t at,
                           const struct fetch_result *result)
{
    struct scan *scan = scan_of(exchange);
    if (err == TL_OK && !reserve_for_merge(exchange, result->rows)) err = TL_ERR_FULL;
    if (err != TL_OK) {
        exchange_cancel_fetches(exchange);
        respond_failure(exchange, kv_failure_of_read(exchange, err));
        return;
    }

    exchange_keep(exchange,
                  merge_add(scan->merge, scan->sources[at], result->rows, result->is_last));
    if (exchange->waiting == EXCHANGE_FETCHING) return;

    /* All tablets of this round have responded. After ROUNDS_MAX rounds the page ends early, with
     * the rows that are certain. */
    if (scan->rounds_count < ROUNDS_MAX && ask_tablets(exchange)) return;
    if (maybe_fetch_values(exchange)) return;

    if (http_turn_has_budget(exchange->server)) {
        respond_merged(exchange);
    } else {
        exchange_pause(exchange, respond_merged);
    }
}

static void on_revision(struct exchange *exchange, enum tl_err err, uint32_t at,
                        const struct fetch_result *result)
{
    (void)at;
    if (!exchange_expect_ok(exchange, err)) return;
    uint64_t *revisions = exchange_alloc(exchange, TABLETS_COUNT * sizeof *revisions);
    revisions[exchange->group - 1] = result->revision;
    exchange->options.at = revisions;
    serve_tablets(exchange);
}

/* Scans the tablet that the request names, or else all tablets. */
static void serve_tablets(struct exchange *exchange)
{
    struct scan *scan = scan_of(exchange);
    /* The client needs a revision for its later pages. A count of all keys is a linearizable read
     * that touches no row. */
    if (exchange->group != GROUP_NONE && exchange->options.at == NULL && !scan->is_count &&
        stays_at_position(exchange)) {
        const struct fetch fetch = {.kind = FETCH_COUNT, .group = exchange->group};
        exchange_fetch(exchange, &fetch, 1, on_revision);
        return;
    }

    uint32_t tablets = exchange->group != GROUP_NONE ? 1u << exchange->group : TABLETS_ALL;
    /* Without a position, the fetches of a page may see different revisions. */
    bool has_revision = exchange->options.at != NULL && exchange->group != GROUP_NONE;
    exchange->revision = has_revision ? exchange->options.at[exchange->group - 1] : 0;
    exchange->group = GROUP_NONE; /* the response does not come from the local replica */
    if (scan->is_count) {
        exchange_count(exchange, tablets, &scan->page.range, on_all_counted);
        return;
    }
    scan->merge = exchange_alloc(exchange, sizeof *scan->merge);
    scan->omits_large_values = tablets == TABLETS_ALL;
    begin_pass(exchange, tablets);
}

/* Returns whether the scan reads the replica on this node. In a sharded cluster only a local scan
 * does. It reads any replica that has received its data, even one that a move is about to remove,
 * because that replica may be the only one left. */
static bool is_read_here(const struct exchange *exchange)
{
    struct http_server *server = exchange->server;
    if (exchange->options.at != NULL) return false;
    if (!http_is_sharded(server))
        return !node_defers_reads(server->node, exchange->group, exchange->options.consistency);
    return exchange->group != GROUP_NONE && exchange->options.consistency == NODE_LOCAL &&
           is_filled_here(exchange);
}

static void serve(struct exchange *exchange, enum versions_item item)
{
    struct scan *scan = exchange_create_state(exchange, sizeof *scan);
    *scan = (struct scan){.page = {.bytes_max = PAGE_BYTES_MAX, .is_time_up = is_time_up},
                          .item = item};
    if (!parse_request(exchange, scan)) return;
    if (!exchange_authorize_range(exchange, RIGHT_READ, &scan->page.range)) return;

    scan->page.context = scan;
    scan->text = respond_make_text(exchange, RESPONSE_BYTES);
    begin_items(scan);

    if (item != VERSIONS_NONE && !http_has_format_9(exchange->server)) {
        scan->page.is_last = true;
        respond_scan(exchange, 0);
    } else if (!is_read_here(exchange)) {
        serve_tablets(exchange);
    } else if (scan->is_count) {
        scan->page.rows_max = UINT32_MAX;
        if (!scan_range_is_all(&scan->page.range))
            exchange_set_prefetch(exchange, describe_page, true);
        exchange_view(exchange, on_count_view);
    } else {
        scan->page.on_row = on_row;
        exchange_set_prefetch(exchange, describe_page, true);
        exchange_view(exchange, on_page_view);
    }
}

void scan_serve(struct exchange *exchange)
{
    if (exchange->method == METHOD_DELETE) {
        delete_range_serve(exchange);
        return;
    }
    if (exchange->method != METHOD_GET) {
        respond_method(exchange, "GET, DELETE");
        return;
    }
    serve(exchange, VERSIONS_NONE);
}

void scan_serve_indexes(struct exchange *exchange)
{
    serve(exchange, VERSIONS_INDEX);
}
