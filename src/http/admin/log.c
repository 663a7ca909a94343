/* log.c - /v1/log: shows the replicated log as blocks or raw entries, and verifies its chain. */

#include "admin.h"

#include <time.h>

#include "trilith/wire/log_page.h"

#define LIMIT_DEFAULT 100u
#define BLOCK_BYTES 512u /* initial capacity for the JSON of one block */
#define TIME_TEXT_BYTES 40u

static const char *type_name(enum entry_type type)
{
    switch (type) {
    case ENTRY_GENESIS:
        return "genesis";
    case ENTRY_NOOP:
        return "noop";
    case ENTRY_COMMAND:
        return "command";
    case ENTRY_CONF:
        return "configuration";
    }
    return "unknown";
}

/* ---- blocks ---- */

/* Adds the time in RFC 3339 format, in UTC, with microseconds. */
static void add_time(struct text *text, uint64_t time_us)
{
    time_t seconds = (time_t)(time_us / 1000000u);
    struct tm parts;
    char date[TIME_TEXT_BYTES];
    if (gmtime_r(&seconds, &parts) == NULL ||
        strftime(date, sizeof date, "%Y-%m-%dT%H:%M:%S", &parts) == 0) {
        json_write_null(text, "time"); /* the year is out of range */
        return;
    }
    json_begin_string(text, "time");
    text_printf(text, "%s.%06uZ", date, (unsigned)(time_us % 1000000u));
    json_end_string(text);
}

static void add_block(struct text *text, const struct buf *entry, struct hash128 previous_hash,
                      raft_index commit)
{
    json_begin_object(text, NULL);
    json_write_u64(text, "index", entry_index(entry));
    json_write_u64(text, "term", entry_term(entry));
    json_write_plain(text, "type", type_name(entry_type_of(entry)));
    add_time(text, entry_time_us(entry));
    operation_add(text, entry);
    item_add_hash(text, "hash", entry_hash(entry));
    item_add_hash(text, "previous_hash", previous_hash);
    json_write_plain(text, "status", entry_index(entry) <= commit ? "decided" : "tentative");
    json_end_object(text);
}

static void add_head(struct text *text, const struct node_log_query *query)
{
    json_begin_document(text);
    json_write_u64(text, "group", query->group);
    json_write_u64(text, "first", query->first);
    json_write_u64(text, "last", query->last);
    json_write_u64(text, "commit", query->commit);
}

static void respond_log_failure(struct exchange *exchange, enum tl_err err,
                                const struct node_log_query *query)
{
    const struct failure *failure = failure_of_err(err);
    if (err == TL_ERR_COMPACTED) {
        respond_failure_with(exchange, failure, "first", query->first);
    } else if (err == TL_ERR_CORRUPT) {
        respond_failure_with(exchange, failure, "index", query->fault.index);
    } else {
        respond_failure(exchange, failure);
    }
}

static void on_entries(struct exchange *exchange, enum tl_err err,
                       const struct node_log_query *query)
{
    if (err != TL_OK) {
        respond_log_failure(exchange, err, query);
        return;
    }

    struct text text =
        respond_make_text(exchange, (query->entries_count + 1) * (size_t)BLOCK_BYTES);
    add_head(&text, query);
    json_begin_array(&text, "blocks");
    struct hash128 previous_hash = query->previous_hash;
    raft_index next = 0;
    for (uint32_t i = 0; i < query->entries_count && !text.is_refused; i++) {
        json_break_line(&text);
        add_block(&text, query->entries[i], previous_hash, query->commit);
        previous_hash = entry_hash(query->entries[i]);
        next = entry_index(query->entries[i]) + 1;
    }

    json_end_array(&text);
    if (next != 0 && next <= query->last) {
        json_write_u64(&text, "next", next);
    } else {
        json_write_null(&text, "next");
    }
    json_end_object(&text);
    respond_json(exchange, 200, &text);
}

/* ---- parameters ---- */

static uint64_t default_group(const struct exchange *exchange)
{
    struct node_status node;
    node_get_status(exchange->server->node, &node);
    return describe_data_group(&node);
}

/* Parses an optional integer parameter. If it is invalid, responds with an error and returns
 * false. */
static bool parse_number(struct exchange *exchange, const struct query_param *param, uint64_t min,
                         uint64_t max, uint64_t *out_value)
{
    char expected[80];
    (void)text_format(expected, sizeof expected, "an integer from %llu to %llu",
                      (unsigned long long)min, (unsigned long long)max);
    return exchange_parse_number(exchange, param, min, max, expected, out_value);
}

/* Parses a request for entries. If it is invalid, responds with an error and returns false. */
static bool parse_query(struct exchange *exchange, struct node_log_query *out_query)
{
    enum { GROUP, FROM, LIMIT };
    struct query_param params[] = {{.name = "group"}, {.name = "from"}, {.name = "limit"}};
    if (!exchange_expect_get(exchange, params, TL_COUNT_OF(params))) return false;
    uint64_t group = default_group(exchange);
    uint64_t from = 0;
    uint64_t limit = LIMIT_DEFAULT;
    if (!parse_number(exchange, &params[GROUP], 0, UINT32_MAX, &group) ||
        !parse_number(exchange, &params[FROM], 1, UINT64_MAX / 2, &from) ||
        !parse_number(exchange, &params[LIMIT], 1, NODE_LOG_QUERY_ENTRIES_MAX, &limit)) {
        return false;
    }
    *out_query = (struct node_log_query){.group = (raft_group)group,
                                         .kind = NODE_LOG_ENTRIES,
                                         .from = from,
                                         .limit = (uint32_t)limit};
    return true;
}

void log_serve(struct exchange *exchange)
{
    struct node_log_query query;
    if (parse_query(exchange, &query)) exchange_query_log(exchange, &query, on_entries);
}

/* ---- /v1/log/raw ---- */

static_assert(LOG_PAGE_ENTRIES_MAX == NODE_LOG_QUERY_ENTRIES_MAX, "a page is one query");

struct raw_log_read {
    struct node_log_query query;
    struct log_page_head head;
};

static void on_raw_entries(struct exchange *exchange, enum tl_err err,
                           const struct node_log_query *query)
{
    if (err != TL_OK) {
        respond_log_failure(exchange, err, query);
        return;
    }

    struct raw_log_read *read = exchange->handler_state;
    struct log_page_head *head = &read->head;
    if (query->entries_count > 0) head->previous_hash = query->previous_hash;
    size_t bytes = LOG_PAGE_HEAD_BYTES;
    for (uint32_t i = 0; i < query->entries_count; i++) bytes += query->entries[i]->count;
    if (!exchange_reserve(exchange, bytes)) {
        respond_failure(exchange, failure_of_err(TL_ERR_FULL));
        return;
    }

    uint8_t *body = exchange_alloc(exchange, bytes), *at = body + LOG_PAGE_HEAD_BYTES;
    log_page_head_encode(head, body);
    for (uint32_t i = 0; i < query->entries_count; i++)
        at = mempcpy(at, query->entries[i]->data, query->entries[i]->count);
    respond(exchange, 200, bytes_of("application/octet-stream"), bytes_make(body, bytes));
}

/* Limits the query to the applied entries. The limit is set before the entries are read, because an
 * entry that is not committed yet may be replaced during the read. */
static void on_raw_view(struct exchange *exchange, enum tl_err err, struct view_reader *reader)
{
    (void)reader;
    exchange->has_position = false;
    if (!exchange_expect_ok(exchange, err)) return;

    struct raw_log_read *read = exchange->handler_state;
    struct node_log_query *query = &read->query;
    struct node_group_status group;
    struct node_status node;
    node_get_group_status(exchange->server->node, query->group, &group);
    node_get_status(exchange->server->node, &node);
    const struct group_state *state = &group.state;
    uint64_t time_ms = node.is_clock_in_doubt ? 0 : node.clock_ms + 1;
    read->head = (struct log_page_head){.first = group.raft.first,
                                        .commit = state->index,
                                        .revision = state->revision,
                                        .time_ms = time_ms,
                                        .digest = group_state_digest(state),
                                        .previous_hash = state->chain_hash};

    if (query->from == 0 || query->from > state->index) {
        on_raw_entries(exchange, TL_OK, query);
        return;
    }
    query->limit = (uint32_t)TL_MIN(query->limit, state->index - query->from + 1);
    exchange_query_log(exchange, query, on_raw_entries);
}

void log_raw_serve(struct exchange *exchange)
{
    struct node_log_query query;
    if (!parse_query(exchange, &query)) return;
    struct raw_log_read *read = exchange_create_state(exchange, sizeof *read);
    read->query = query;
    exchange->group = query.group;
    exchange->options.consistency = NODE_LINEARIZABLE;
    if (!http_has_cluster(exchange->server)) {
        respond_failure(exchange, failure_of_err(TL_ERR_STARTING));
    } else if (!node_serves_log(exchange->server->node, query.group)) {
        respond_failure(exchange, failure_of_err(TL_ERR_NOT_FOUND));
    } else {
        exchange_view(exchange, on_raw_view);
    }
}

/* ---- /v1/log/verify ---- */

static void on_verified(struct exchange *exchange, enum tl_err err,
                        const struct node_log_query *query)
{
    if (err != TL_OK && err != TL_ERR_CORRUPT) {
        respond_log_failure(exchange, err, query);
        return;
    }
    uint64_t count = query->last >= query->first ? query->last - query->first + 1 : 0;
    struct text text = text_make(exchange->pool, 2 * (size_t)BLOCK_BYTES);
    add_head(&text, query);
    json_write_u64(&text, "count", count);
    item_add_hash(&text, "hash", query->last_hash);
    json_write_bool(&text, "ok", err == TL_OK);
    if (err == TL_ERR_CORRUPT) {
        json_write_u64(&text, "broken_at", query->fault.index);
        item_add_bytes(&text, "file", NULL, bytes_of(query->fault.file));
        item_add_bytes(&text, "reason", NULL, bytes_of(query->fault.reason));
    }
    json_end_object(&text);
    respond_json(exchange, 200, &text);
}

void log_verify_serve(struct exchange *exchange)
{
    struct query_param group_param = {.name = "group"};
    if (!exchange_expect_get(exchange, &group_param, 1)) return;
    uint64_t group = default_group(exchange);
    if (!parse_number(exchange, &group_param, 0, UINT32_MAX, &group)) return;
    const struct node_log_query query = {.group = (raft_group)group, .kind = NODE_LOG_VERIFY};
    exchange_query_log(exchange, &query, on_verified);
}
