/* read.c - reads rows and views for an exchange, on this node or from other nodes. */

#include "exchange.h"

/* Returns the tentative write that overrides the stored row, or NULL if there is none. `row` is
 * NULL if the key has no stored row. */
static const struct outbox_entry *find_tentative(const struct exchange *exchange,
                                                 const struct row_header *row)
{
    return node_tentative(exchange->server->node, exchange->may_be_tentative, exchange->key, row);
}

/* Fills *out_row from a tentative write. Returns TL_ERR_NOT_FOUND if the write is a deletion. */
static enum tl_err show_tentative(struct exchange *exchange, const struct outbox_entry *kept,
                                  struct row_view *out_row)
{
    exchange->is_tentative = true;
    *out_row = (struct row_view){
        .header = {.time_us = kept->time_us, .value_bytes = (uint32_t)kept->command.value.count},
        .content_type = kept->command.content_type,
        .value = kept->command.value,
    };
    return kept->command.type == COMMAND_DELETE ? TL_ERR_NOT_FOUND : TL_OK;
}

enum tl_err exchange_view_failed(struct exchange *exchange, enum tl_err err,
                                 const struct tl_fault *fault)
{
    node_report_read_error(exchange->server->node, exchange->group, err, fault);
    return TL_ERR_DAMAGED;
}

/* Reads the exchange's key from the view. *out_row is valid while the view is pinned. */
static enum tl_err read_row(struct exchange *exchange, struct view_reader *reader,
                            struct row_view *out_row)
{
    uint8_t key_buffer[ENV_KEY_BYTES_MAX];
    struct tl_fault fault = {.reason = "a row does not decode", .group = exchange->group};
    struct bytes row;
    enum tl_err err =
        view_get(reader, env_key_make(ENV_KEY_ROW, exchange->key, key_buffer), &row, &fault);
    if (err == TL_OK) err = row_decode(row, true, &out_row->header);
    if (err == TL_OK && expiry_is_set(out_row->header.expiry)) {
        uint64_t now_us = node_lease_time_us(exchange->server->node, exchange->group);
        err = scan_find_ttl(reader, now_us, &out_row->header, &fault);
    }
    if (err != TL_OK && err != TL_ERR_NOT_FOUND) return exchange_view_failed(exchange, err, &fault);

    /* A tentative write may override the stored row, or create a key that has none. */
    const struct outbox_entry *kept =
        find_tentative(exchange, err == TL_OK ? &out_row->header : NULL);
    if (kept != NULL) return show_tentative(exchange, kept, out_row);
    if (err != TL_OK) return err;

    out_row->content_type = row_content_type(row, &out_row->header);
    out_row->value = row_value(row, &out_row->header);
    return TL_OK;
}

static void fetch_row(struct exchange *exchange);

bool exchange_is_elsewhere(const struct exchange *exchange)
{
    struct http_server *server = exchange->server;
    return http_has_cluster(server) && !node_serves(server->node, exchange->group);
}

/* Returns true if a row should be fetched: it is read at a position, its group is elsewhere, or the
 * local replica defers its reads. */
static bool should_fetch(const struct exchange *exchange)
{
    struct http_server *server = exchange->server;
    return exchange->options.at != NULL || exchange_is_elsewhere(exchange) ||
           (http_has_cluster(server) &&
            node_defers_reads(server->node, exchange->group, exchange->options.consistency));
}

/* Returns whether even the largest value fits in the memory for clients. If not, callers read the
 * row's header first to learn the value's size, so that a refusal costs less than a response. */
static bool has_memory_for_any_row(const struct http_server *server)
{
    return server->held_bytes + VALUE_BYTES_MAX <= server->options.held_bytes_max;
}

static bool reserve_for_row(const struct exchange *exchange, struct view_reader *reader)
{
    if (has_memory_for_any_row(exchange->server)) return true;
    uint8_t key_buffer[ENV_KEY_BYTES_MAX];
    struct row_header header;
    enum tl_err err = view_get_header(reader, env_key_make(ENV_KEY_ROW, exchange->key, key_buffer),
                                      &header, NULL);
    /* read_row() reports errors. */
    return err != TL_OK || exchange_reserve(exchange, header.value_bytes);
}

static void on_view_of_row(struct exchange *exchange, enum tl_err err, struct view_reader *reader)
{
    /* Fetch the row from another node if the local replica has stopped serving. Such a replica may
     * also lack a tentative write that was sent to the group since then. */
    if ((err != TL_OK || exchange->may_be_tentative) && exchange_is_elsewhere(exchange)) {
        fetch_row(exchange);
        return;
    }
    struct row_view row;
    if (err == TL_OK && !reserve_for_row(exchange, reader)) err = TL_ERR_FULL;
    if (err == TL_OK) err = read_row(exchange, reader, &row);
    if (err == TL_ERR_DAMAGED) {
        fetch_row(exchange);
        return;
    }
    /* The read has verified the checksum of the whole value, so charge its full size. */
    if (err == TL_OK) exchange_use_turn(exchange, row.value.count);
    exchange->on_row(exchange, err, err == TL_OK ? &row : NULL);
}

static void view_now(struct exchange *exchange)
{
    struct http_server *server = exchange->server;
    if (!http_turn_has_budget(server)) {
        exchange_pause_view(exchange);
        return;
    }

    bool is_valid = node_read_is_valid(server->node, &exchange->read);
    if (!is_valid && !exchange->is_read_restarted && !exchange_is_elsewhere(exchange)) {
        /* The table was replaced while the read paused, so wait until it has caught up. */
        exchange->is_read_restarted = true;
        exchange_view(exchange, exchange->on_view);
        return;
    }

    struct view_reader *reader = is_valid ? http_server_reader(server, exchange->group) : NULL;
    if (reader == NULL) {
        exchange->on_view(exchange, TL_ERR_STARTING, NULL);
        return;
    }

    exchange->prefetch.group = exchange->group;
    if (exchange->describe_view != NULL && node_prefetch_begin(server->node, &exchange->prefetch)) {
        exchange_wait_begin(exchange, EXCHANGE_PREFETCHING);
        return;
    }

    uint64_t began_ns = clock_boottime_ns();
    raft_index applied;
    struct tl_fault fault;
    enum tl_err err = view_begin(reader, &applied, &fault);
    if (err != TL_OK) {
        exchange->on_view(exchange, exchange_view_failed(exchange, err, &fault), NULL);
        return;
    }

    exchange_set_position(exchange, node_applied_revision(server->node, exchange->group),
                          node_applied_time_us(server->node, exchange->group));
    exchange->applied = applied;
    exchange->on_view(exchange, TL_OK, reader);
    view_end(reader);
    server->turn_bytes += (clock_boottime_ns() - began_ns) / HTTP_VIEW_NS_PER_BYTE;
}

static void describe_view(struct node_prefetch *request, struct prefetch *prefetch)
{
    struct exchange *exchange = TL_CONTAINER_OF(request, struct exchange, prefetch);
    exchange->describe_view(exchange, prefetch);
}

static void on_prefetched(struct node_prefetch *request)
{
    struct exchange *exchange = TL_CONTAINER_OF(request, struct exchange, prefetch);
    exchange_wait_end(exchange);
    view_now(exchange);
}

void exchange_set_prefetch(struct exchange *exchange, exchange_describe_view describe, bool is_scan)
{
    exchange->describe_view = describe;
    exchange->prefetch = (struct node_prefetch){
        .is_scan = is_scan, .describe = describe_view, .on_done = on_prefetched};
}

static void on_read_ready(struct node_read *read, enum tl_err err)
{
    struct exchange *exchange = TL_CAST(exchange, read->context, EXCHANGE_MAGIC);
    exchange_wait_end(exchange);
    if (err != TL_OK) {
        exchange->on_view(exchange, err, NULL);
        return;
    }
    exchange->is_without_quorum = read->is_tentative;
    view_now(exchange);
}

void exchange_view(struct exchange *exchange, exchange_on_view on_view)
{
    TL_ASSERT(exchange->is_authorized);
    struct http_server *server = exchange->server;
    exchange->on_view = on_view;
    exchange->read = (struct node_read){
        .group = exchange->group,
        .tenant = exchange_tenant(exchange),
        .consistency = exchange->options.consistency,
        .causal_token_us = exchange->options.causal_token_us,
        .accepts_rollback = exchange->options.accepts_rollback,
        .reads_rows = exchange->key.count > 0, /* scans of tablets use fetches, or are local */
        .key = exchange->key,
        .awaits_leader = exchange->awaits_leader,
        .may_be_tentative = exchange->may_be_tentative,
        .seen_us = exchange->seen_time_us,
        .deadline_ns = exchange_deadline(exchange),
        .on_ready = on_read_ready,
        .context = exchange,
    };

    bool is_ready = false;
    enum tl_err err = node_read(server->node, &exchange->read, &is_ready);
    if (err != TL_OK) {
        on_view(exchange, err, NULL);
        return;
    }
    if (is_ready) {
        view_now(exchange);
        return;
    }
    exchange_wait_begin(exchange, EXCHANGE_READING);
}

void exchange_pause_view(struct exchange *exchange)
{
    exchange_pause(exchange, view_now);
}

/* ---- reads of any group, also from other nodes ---- */

static void on_fetch_done(struct node_fetch *fetch, enum tl_err err,
                          const struct fetch_result *result)
{
    struct exchange *exchange = TL_CAST(exchange, fetch->context, EXCHANGE_MAGIC);
    struct fetching *fetching = exchange->fetching;
    uint32_t at = (uint32_t)(fetch - fetching->all);
    fetching->is_left[at] = false;
    fetching->left_count--;
    if (err != TL_OK) fetching_cancel(exchange->fetching, exchange->server->node);
    if (fetching->left_count == 0) exchange_wait_end(exchange);
    exchange->on_fetched(exchange, err, at, result);
}

void exchange_fetch(struct exchange *exchange, const struct fetch *fetches, uint32_t fetches_count,
                    exchange_on_fetched on_fetched)
{
    TL_ASSERT(exchange->is_authorized);
    TL_ASSERT(fetches_count >= 1);
    TL_ASSERT(fetches_count <= TABLETS_COUNT);

    struct http_server *server = exchange->server;
    struct fetching *fetching =
        exchange_alloc(exchange, sizeof *fetching + fetches_count * sizeof fetching->all[0]);
    *fetching = (struct fetching){.count = fetches_count};
    exchange->fetching = fetching;
    exchange->on_fetched = on_fetched;

    enum tl_err err = TL_OK;
    for (uint32_t i = 0; i < fetches_count; i++) {
        fetching->all[i] = (struct node_fetch){
            .query = fetches[i],
            .deadline_ns = exchange_deadline(exchange),
            .awaits_leader = exchange->awaits_leader,
            .on_done = on_fetch_done,
            .context = exchange,
        };
        fetching->all[i].query.tenant = exchange_tenant(exchange);
        if (exchange->options.at != NULL) {
            fetching->all[i].query.is_at = true;
            fetching->all[i].query.position = exchange->options.at[fetches[i].group - 1];
        }
        err = node_fetch(server->node, &fetching->all[i]);
        if (err != TL_OK) break;
        fetching->is_left[i] = true;
        fetching->left_count++;
    }

    if (err != TL_OK) {
        fetching_cancel(exchange->fetching, exchange->server->node);
        TL_ASSERT(!fetch_has_result(err)); /* node_fetch() only submits the fetch */
        on_fetched(exchange, err, 0, NULL);
        return;
    }
    exchange_wait_begin(exchange, EXCHANGE_FETCHING);
}

void exchange_cancel_fetches(struct exchange *exchange)
{
    if (exchange->waiting != EXCHANGE_FETCHING) return;
    fetching_cancel(exchange->fetching, exchange->server->node);
    exchange_wait_end(exchange);
}

struct fetch fetch_of_range(enum fetch_kind kind, raft_group group, const struct scan_range *range)
{
    return (struct fetch){
        .kind = kind,
        .group = group,
        .prefix = range->prefix,
        .start = range->start,
        .end = range->end,
        .after = range->after,
        .delimiter = range->delimiter,
        .is_reverse = range->is_reverse,
    };
}

static void on_tablet_counted(struct exchange *exchange, enum tl_err err, uint32_t at,
                              const struct fetch_result *result)
{
    (void)at;
    if (err != TL_OK) {
        exchange->on_counted(exchange, err, 0);
        return;
    }
    exchange->fetched_count += result->rows_count;
    if (exchange->waiting == EXCHANGE_FETCHING) return;
    exchange->on_counted(exchange, TL_OK, exchange->fetched_count);
}

void exchange_count(struct exchange *exchange, uint32_t groups, const struct scan_range *range,
                    exchange_on_counted on_counted)
{
    struct fetch fetches[TABLETS_COUNT];
    uint32_t count = 0;
    for (raft_group group = 1; group <= TABLETS_COUNT; group++) {
        if ((groups & (1u << group)) == 0) continue;
        fetches[count++] = fetch_of_range(FETCH_COUNT, group, range);
    }
    if (count == 0) {
        on_counted(exchange, TL_OK, 0);
        return;
    }
    exchange->on_counted = on_counted;
    exchange_fetch(exchange, fetches, count, on_tablet_counted);
}

/* ---- rows ---- */

static void give_fetched_row(struct exchange *exchange, struct bytes rows)
{
    struct reader reader = reader_make(rows);
    struct bytes key;
    struct row_view row;
    if (!fetch_row_next(&reader, &key, &row.header, &row.content_type, &row.value)) {
        exchange->on_row(exchange, TL_ERR_NEWER_FORMAT, NULL);
        return;
    }
    enum tl_err err = exchange_reserve(exchange, row.value.count) ? TL_OK : TL_ERR_FULL;
    exchange->on_row(exchange, err, err == TL_OK ? &row : NULL);
}

static void give_kept_row(struct exchange *exchange)
{
    give_fetched_row(exchange, buf_bytes(exchange->kept));
}

/* Calls on_row with the tentative write that overrides a fetched row. Returns false if there is no
 * such write. */
static bool give_tentative_row(struct exchange *exchange, struct bytes rows)
{
    struct reader reader = reader_make(rows);
    struct bytes key;
    struct row_view row;
    bool has_row = fetch_row_next(&reader, &key, &row.header, &row.content_type, &row.value);
    const struct outbox_entry *kept = find_tentative(exchange, has_row ? &row.header : NULL);
    if (kept == NULL) return false;
    enum tl_err err = show_tentative(exchange, kept, &row);
    exchange->on_row(exchange, err, err == TL_OK ? &row : NULL);
    return true;
}

static void on_row_fetched(struct exchange *exchange, enum tl_err err, uint32_t at,
                           const struct fetch_result *result)
{
    (void)at;
    if (fetch_has_result(err)) {
        exchange_set_position(exchange, result->revision, result->time_us);
        if (exchange->may_be_tentative && give_tentative_row(exchange, result->rows)) return;
    }
    if (err != TL_OK) {
        exchange->on_row(exchange, err, NULL);
        return;
    }

    /* The row is borrowed, so it is copied if the response has to wait for a later turn. */
    if (http_turn_has_budget(exchange->server)) {
        give_fetched_row(exchange, result->rows);
    } else if (!exchange_reserve(exchange, result->rows.count)) {
        exchange->on_row(exchange, TL_ERR_FULL, NULL);
    } else {
        exchange_keep(exchange, buf_copy(result->rows));
        exchange_pause(exchange, give_kept_row);
    }
}

static void fetch_whole_row(struct exchange *exchange)
{
    const struct fetch fetch = {.group = exchange->group, .kind = FETCH_ROW, .key = exchange->key};
    exchange_fetch(exchange, &fetch, 1, on_row_fetched);
}

static void on_header_fetched(struct exchange *exchange, enum tl_err err, uint32_t at,
                              const struct fetch_result *result)
{
    (void)at;
    if (err != TL_OK) {
        exchange->on_row(exchange, err, NULL);
        return;
    }
    struct reader reader = reader_make(result->rows);
    struct bytes key, content_type, value;
    struct row_header header;
    bool is_found = fetch_row_next(&reader, &key, &header, &content_type, &value) &&
                    bytes_equal(key, exchange->key);
    if (is_found && !exchange_reserve(exchange, header.value_bytes)) {
        exchange->on_row(exchange, TL_ERR_FULL, NULL);
    } else {
        fetch_whole_row(exchange);
    }
}

static void fetch_row(struct exchange *exchange)
{
    exchange->is_without_quorum = false;
    /* At a position, a page may need more of the history than the row itself. */
    if (has_memory_for_any_row(exchange->server) || exchange->options.at != NULL) {
        fetch_whole_row(exchange);
        return;
    }
    struct event_filter range;
    event_filter_set_key(&range, exchange->key, exchange_alloc(exchange, exchange->key.count + 1));
    const struct fetch header = {
        .kind = FETCH_PAGE,
        .group = exchange->group,
        .start = range.start,
        .end = range.end,
        .rows_max = 1,
        .has_no_values = true,
    };
    exchange_fetch(exchange, &header, 1, on_header_fetched);
}

static void describe_row(struct exchange *exchange, struct prefetch *prefetch)
{
    prefetch_add_row(prefetch, exchange->key);
}

void exchange_read(struct exchange *exchange, exchange_on_row on_row)
{
    if (!exchange_authorize_key(exchange, RIGHT_READ)) return;
    exchange->on_row = on_row;
    exchange->group = node_group_of_key(exchange->server->node, exchange->key);
    exchange_set_tablet(exchange, exchange->group, false);
    exchange_drop_causal_token(exchange);
    if (should_fetch(exchange)) {
        fetch_row(exchange);
    } else {
        exchange_set_prefetch(exchange, describe_row, false);
        exchange_view(exchange, on_view_of_row);
    }
}
