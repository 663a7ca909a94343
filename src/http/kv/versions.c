/* versions.c - /v1/versions: reads the index of a key or one of its values, and purges values.
 *
 * Pages of indexes are scans (scan.c). A purge of a prefix takes steps, as in delete_range.c.
 */

#include "kv.h"

/* ---- indexes as JSON ---- */

static void add_author(struct text *text, const char *name, struct bytes author)
{
    if (author.count > 0) item_add_bytes(text, name, NULL, author); /* names are UTF-8 */
}

static void add_version(struct text *text, const struct version *version, bool is_repeated)
{
    static const char *const changes[] = {[VERSION_PUT] = "put",
                                          [VERSION_DELETE] = "delete",
                                          [VERSION_EXPIRE] = "expire",
                                          [VERSION_TOUCH] = "touch"};
    json_begin_object(text, NULL);
    json_write_u64(text, "revision", version->revision);
    json_write_u64(text, "time_us", version->time_us);
    json_write_plain(text, "change", changes[version->change]);
    add_author(text, "author", version->author);
    if (!version_is_deletion(version)) json_write_u64(text, "bytes", version->value_bytes);
    if (version->attempt_us != 0) json_write_u64(text, "attempt_us", version->attempt_us);
    if (version->has_expiry) json_write_bool(text, "expires", true);
    if (version->is_purged) json_write_bool(text, "purged", true);
    if (version->is_adopted) json_write_bool(text, "adopted", true);
    if (version->repeat.revision != 0)
        json_write_u64(text, "last_revision", version->repeat.revision);
    if (is_repeated) json_write_bool(text, "repeated", true);
    json_end_object(text);
}

/* Lists the last write of a key if it has only repeated the newest version. Programs take the first
 * revision of the list for that of the key. */
static void add_repeat(struct text *text, const struct version *newest)
{
    if (newest->repeat.revision == 0) return;
    const struct version write = {.revision = newest->repeat.revision,
                                  .time_us = newest->repeat.time_us,
                                  .author = newest->repeat.author,
                                  .change = VERSION_PUT,
                                  .value_bytes = newest->value_bytes,
                                  .has_expiry = newest->has_expiry};
    add_version(text, &write, true);
}

bool versions_add_index(struct text *text, struct bytes value)
{
    struct version_index index;
    if (!version_index_decode(value, &index)) return false;
    json_write_u64(text, "first_us", index.first_us);
    json_write_u64(text, "first_revision", index.first_revision);
    if (index.purged_us != 0) json_write_u64(text, "purged_us", index.purged_us);
    add_author(text, "purged_by", index.purged_by);

    json_begin_array(text, "versions");
    add_repeat(text, &index.versions[index.count - 1]);
    for (uint32_t i = index.count; i-- > 0;) add_version(text, &index.versions[i], false);
    json_end_array(text);
    return true;
}

/* ---- reads ---- */

/* A write that has repeated a version has no value of its own. Its read therefore fails at first,
 * and continues with the index, and then with the value of that version. */
struct version_read {
    struct fetch fetch;
    uint64_t revision; /* the requested revision, or 0 for the index */
};

static void respond_index(struct exchange *exchange, struct bytes value)
{
    struct text text = text_make(exchange->pool, 4 * value.count + 2 * exchange->key.count);
    json_begin_document(&text);
    item_add_key(&text, exchange->key);
    if (!versions_add_index(&text, value)) {
        respond_failure(exchange, failure_of_err(TL_ERR_NEWER_FORMAT));
        return;
    }
    json_end_object(&text);
    respond_json(exchange, 200, &text);
}

static void on_fetched(struct exchange *exchange, enum tl_err err, uint32_t at,
                       const struct fetch_result *result);

static void fetch_item(struct exchange *exchange, enum versions_item item, uint64_t revision)
{
    struct version_read *read = exchange->handler_state;
    read->fetch.item = item;
    read->fetch.revision = revision;
    exchange_fetch(exchange, &read->fetch, 1, on_fetched);
}

static void fetch_repeated(struct exchange *exchange, struct bytes index_value)
{
    const struct version_read *read = exchange->handler_state;
    struct version_index index;
    const struct version *version = version_index_decode(index_value, &index)
                                        ? version_index_find_repeated(&index, read->revision)
                                        : NULL;
    if (version != NULL) {
        fetch_item(exchange, VERSIONS_VALUE, version->revision);
    } else {
        respond_refusal(exchange, REFUSAL_VERSION_GONE);
    }
}

static void on_fetched(struct exchange *exchange, enum tl_err err, uint32_t at,
                       const struct fetch_result *result)
{
    (void)at;
    const struct version_read *read = exchange->handler_state;
    bool is_index = read->revision == 0;
    if (err == TL_ERR_NOT_FOUND && !is_index && read->fetch.revision == read->revision) {
        fetch_item(exchange, VERSIONS_INDEX, 0);
        return;
    }
    if (err == TL_ERR_NOT_FOUND) {
        respond_refusal(exchange, is_index ? REFUSAL_NO_VERSIONS : REFUSAL_VERSION_GONE);
        return;
    }
    if (!exchange_expect_ok(exchange, err)) return;

    struct reader rows = reader_make(result->rows);
    struct bytes key;
    struct row_view row;
    bool has_row = fetch_row_next(&rows, &key, &row.header, &row.content_type, &row.value);
    TL_ASSERT(has_row); /* fetch_is_served() has checked the reply of a peer */
    if (is_index) {
        respond_index(exchange, row.value);
    } else if (read->fetch.item == VERSIONS_INDEX) {
        fetch_repeated(exchange, row.value);
    } else if (exchange_reserve(exchange, row.value.count)) {
        row.header.revision = read->revision;
        kv_respond_row(exchange, &row);
    } else {
        respond_failure(exchange, failure_of_err(TL_ERR_FULL));
    }
}

static void serve_get(struct exchange *exchange, const struct query_param *revision)
{
    struct version_read *read = exchange_create_state(exchange, sizeof *read);
    *read = (struct version_read){
        .fetch = {.kind = FETCH_ROW,
                  .group = node_group_of_key(exchange->server->node, exchange->key),
                  .key = exchange->key}};
    if (!exchange_parse_number(exchange, revision, 1, UINT64_MAX, "a revision", &read->revision) ||
        !exchange_authorize_key(exchange, RIGHT_READ)) {
        return;
    }
    if (http_has_format_9(exchange->server)) {
        fetch_item(exchange, read->revision != 0 ? VERSIONS_VALUE : VERSIONS_INDEX, read->revision);
    } else {
        on_fetched(exchange, TL_ERR_NOT_FOUND, 0, NULL);
    }
}

/* ---- purges ---- */

struct purging {
    struct event_filter bounds;
    struct key_copy next;
    raft_group group;
    raft_group last_group;
    uint64_t purged_count;
    bool hides_history; /* true if all steps have a format that hides the values of the history */
};

static void start_step(struct exchange *exchange, struct bytes start);

static void on_step(struct exchange *exchange, enum tl_err err, const struct kv_result *result)
{
    struct purging *purge = exchange->handler_state;
    exchange->has_position = false;
    exchange->response_fields_count = 0;
    exchange->deadline_ns = 0; /* each step has a timeout of its own */
    if (err != TL_OK) {
        struct failure failure = *failure_of_err(err);
        failure.is_unknown |= purge->purged_count > 0;
        respond_failure(exchange, &failure);
        return;
    }

    purge->purged_count += result->deleted_count;
    if (result->results.count > 0) {
        start_step(exchange, key_copy_set(&purge->next, exchange->pool, result->results));
    } else if (purge->group < purge->last_group) {
        purge->group++;
        start_step(exchange, purge->bounds.start);
    } else {
        struct text text = text_make(exchange->pool, 48);
        json_begin_document(&text);
        json_write_u64(&text, "purged", purge->purged_count);
        if (purge->hides_history) json_write_bool(&text, "hidden", true);
        json_end_object(&text);
        respond_json(exchange, 200, &text);
    }
}

static void start_step(struct exchange *exchange, struct bytes start)
{
    const struct purging *purge = exchange->handler_state;
    struct command command = {.type = COMMAND_PURGE, .key = start, .value = purge->bounds.end};
    exchange_write_group_once(exchange, purge->group, &command, on_step);
}

/* Purges the versions of the exchange's key, or if that is empty, those of the prefix. */
static void serve_purge(struct exchange *exchange, struct bytes prefix)
{
    struct purging *purge = exchange_create_state(exchange, sizeof *purge);
    *purge =
        (struct purging){.group = NODE_DATA_GROUP,
                         .last_group = http_data_groups_count(exchange->server),
                         .hides_history = node_formats(exchange->server->node) >= FORMATS_PURGES};
    uint8_t *space = exchange_alloc(exchange, exchange->key.count + prefix.count + 1);
    if (exchange->key.count > 0) {
        event_filter_set_key(&purge->bounds, exchange->key, space);
        purge->group = purge->last_group = node_group_of_key(exchange->server->node, exchange->key);
    } else {
        event_filter_set_range(&purge->bounds, prefix, prefix, bytes_make(NULL, 0), space);
    }
    start_step(exchange, purge->bounds.start);
}

/* ---- requests ---- */

static bool check_request(struct exchange *exchange, const struct failure *failure)
{
    if (failure == NULL && !http_has_cluster(exchange->server))
        failure = failure_of_err(TL_ERR_STARTING);
    if (failure != NULL) respond_failure(exchange, failure);
    return failure == NULL;
}

void versions_key_serve(struct exchange *exchange)
{
    bool is_get = exchange->method == METHOD_GET;
    if (!is_get && exchange->method != METHOD_DELETE) {
        respond_method(exchange, "GET, DELETE");
        return;
    }
    struct query_param params[] = {{.name = "key"}, {.name = "revision"}};
    if (!exchange_expect_query(exchange, params, is_get ? 2 : 1) ||
        !check_request(exchange, kv_parse_key(exchange, VERSIONS_PREFIX, &params[0]))) {
        return;
    }
    if (is_get) {
        serve_get(exchange, &params[1]);
    } else {
        serve_purge(exchange, bytes_make(NULL, 0));
    }
}

void versions_serve(struct exchange *exchange)
{
    struct query_param prefix = {.name = "prefix"};
    if (exchange->method == METHOD_GET) {
        if (check_request(exchange, NULL)) scan_serve_indexes(exchange);
    } else if (exchange->method == METHOD_POST) {
        if (check_request(exchange, NULL)) versions_serve_values(exchange);
    } else if (exchange->method != METHOD_DELETE) {
        respond_method(exchange, "GET, POST, DELETE");
    } else if (exchange_expect_query(exchange, &prefix, 1) &&
               check_request(exchange, prefix.value.count > 0
                                           ? http_check_key_bytes(prefix.value.count)
                                           : exchange_wrong_param(exchange, "prefix",
                                                                  "given, and not empty"))) {
        serve_purge(exchange, prefix.value);
    }
}
