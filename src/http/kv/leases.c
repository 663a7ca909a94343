/* leases.c - /v1/leases: grants, renews, lists, shows and revokes leases. */

#include "kv.h"

#include "trilith/wire/tablet.h"

#define RESPONSE_BYTES 256u

struct lease_request {
    uint64_t id; /* for a list, the id after which it begins */
    uint64_t ttl_s;
    bool wants_only_ttl; /* true if the lease is shown without its keys */
};

static struct lease_request *lease_of(const struct exchange *exchange)
{
    return exchange->handler_state;
}

static struct text begin_response(struct exchange *exchange, uint64_t id)
{
    struct text text = respond_make_text(exchange, RESPONSE_BYTES);
    json_begin_document(&text);
    json_write_u64_string(&text, "lease", id);
    return text;
}

/* ---- commands ---- */

static void on_written(struct exchange *exchange, enum tl_err err, const struct kv_result *result)
{
    const struct failure *failure =
        err != TL_OK ? failure_of_err(err) : failure_of_result(exchange, result);
    if (failure != NULL) {
        respond_failure(exchange, failure);
        return;
    }
    const struct lease_request *lease = lease_of(exchange);
    bool is_grant = exchange->command_type == COMMAND_GRANT;
    struct text text = begin_response(exchange, is_grant ? result->lease_id : lease->id);
    if (exchange->command_type == COMMAND_REVOKE) {
        json_write_u64(&text, "deleted", result->deleted_count);
    } else {
        json_write_u64(&text, "ttl", is_grant ? lease->ttl_s : result->ttl_s);
    }
    json_end_object(&text);
    respond_json(exchange, is_grant ? 201 : 200, &text);
}

/* Returns the group that has the leases whose tags are in the tablet. */
static raft_group group_of(const struct exchange *exchange, raft_group tablet)
{
    return http_is_sharded(exchange->server) ? tablet : NODE_DATA_GROUP;
}

/* Starts a command for a lease. `tablet` is that of the lease's tag, or 0 without a tag. */
static void start_write(struct exchange *exchange, enum command_type type, raft_group tablet)
{
    struct command command = {.type = type,
                              .is_timed = true,
                              .tag_tablet = type == COMMAND_GRANT ? tablet : 0,
                              .ttl_s = lease_of(exchange)->ttl_s,
                              .lease = lease_of(exchange)->id};
    exchange_set_tablet(exchange, tablet, true);
    exchange_write_in(exchange, group_of(exchange, tablet), &command, on_written);
}

/* ---- showing a lease ---- */

static void add_keys(struct text *text, const struct lease_page *page)
{
    struct reader keys = reader_make(page->keys);
    struct bytes key = bytes_make(NULL, 0);
    json_begin_array(text, "keys");
    while (reader_left(&keys) > 0) {
        json_begin_object(text, NULL);
        key = read_block(&keys);
        item_add_key(text, key);
        json_end_object(text);
    }
    json_end_array(text);
    item_add_next(text, page->has_more ? key : bytes_make(NULL, 0));
}

/* Returns whether the caller may read the page's keys. The key after which the page begins counts
 * too, because the caller could otherwise find the name of a hidden key by bisection. */
static bool may_read_keys(const struct exchange *exchange, const struct lease_page *page)
{
    for (struct reader keys = reader_make(page->keys); reader_left(&keys) > 0;) {
        if (!exchange_may_read(exchange, read_block(&keys))) return false;
    }
    return exchange->key.count == 0 || exchange_may_read(exchange, exchange->key);
}

static void respond_page(struct exchange *exchange, struct bytes source)
{
    struct lease_page page;
    bool is_valid = lease_page_decode(source, &page);
    TL_ASSERT(is_valid); /* fetch_reply_decode() has checked the page of a peer */
    if (page.lease.ttl_s == 0) {
        respond_failure(exchange, failure_of_outcome(KV_NO_LEASE));
        return;
    }

    bool has_keys = !lease_of(exchange)->wants_only_ttl;
    if (has_keys && !exchange_may_use_lease(exchange, &page.lease)) {
        respond_failure(exchange, failure_of_outcome(KV_NOT_OWNER));
        return;
    }
    if (has_keys && !may_read_keys(exchange, &page)) {
        respond_denial(exchange, REFUSAL_READ_RIGHT);
        return;
    }

    struct text text = begin_response(exchange, lease_of(exchange)->id);
    json_write_u64(&text, "ttl", page.lease.ttl_s);
    json_write_u64(&text, "remaining", page.remaining_s);
    if (has_keys) add_keys(&text, &page);
    json_end_object(&text);
    respond_json(exchange, 200, &text);
}

static void on_fetched(struct exchange *exchange, enum tl_err err, uint32_t at,
                       const struct fetch_result *result)
{
    (void)at;
    if (!exchange_expect_ok(exchange, err)) return;
    exchange_set_position(exchange, result->revision, result->time_us);
    respond_page(exchange, result->rows);
}

static void describe_lease(struct exchange *exchange, struct prefetch *prefetch)
{
    prefetch_add_lease(prefetch, lease_of(exchange)->id, exchange->key, LEASE_PAGE_KEYS_MAX + 2,
                       false);
}

static void on_view(struct exchange *exchange, enum tl_err err, struct view_reader *reader)
{
    if (!exchange_expect_ok(exchange, err)) return;
    struct buf *page = buf_create(LEASE_PAGE_BYTES_MAX);
    struct tl_fault fault;
    uint64_t now_us = node_lease_time_us(exchange->server->node, NODE_DATA_GROUP);
    err = scan_lease_page(reader, lease_of(exchange)->id, exchange->key, now_us, page, &fault);
    if (err == TL_OK) {
        respond_page(exchange, buf_bytes(page));
    } else {
        respond_failure(exchange, failure_of_err(exchange_view_failed(exchange, err, &fault)));
    }
    buf_release(page);
}

/* Reads the lease and its keys after exchange->key. With shards the read is a fetch, which finds a
 * replica of the tablet on this node or on another. */
static void start_read(struct exchange *exchange, raft_group tablet)
{
    if (!http_is_sharded(exchange->server)) {
        exchange_set_prefetch(exchange, describe_lease, true);
        exchange->prefetch.is_required = true;
        exchange_view(exchange, on_view);
        return;
    }
    const struct fetch fetch = {.kind = FETCH_LEASE,
                                .group = tablet,
                                .lease = lease_of(exchange)->id,
                                .after = exchange->key};
    exchange->group = tablet;
    exchange_set_tablet(exchange, tablet, false);
    exchange_drop_causal_token(exchange);
    exchange_fetch(exchange, &fetch, 1, on_fetched);
}

/* ---- listing the leases ---- */

/* Whether a caller may use a lease without an owner depends on its keys, which a list lacks. */
static bool may_list(const struct exchange *exchange, const struct lease *lease)
{
    if (lease->owner.count > 0) return exchange_may_use_lease(exchange, lease);
    return exchange_is_admin(exchange) || token_allows_all(&exchange->caller->token, RIGHT_WRITE);
}

static void add_listed(struct text *text, const struct lease_page *page)
{
    json_begin_object(text, NULL);
    json_write_u64_string(text, "lease", page->lease.id);
    json_write_u64(text, "ttl", page->lease.ttl_s);
    json_write_u64(text, "remaining", page->remaining_s);
    if (lease_id_tablet(page->lease.id) != 0)
        json_write_u64(text, "tablet", lease_id_tablet(page->lease.id));
    if (page->lease.owner.count > 0) item_add_bytes(text, "owner", NULL, page->lease.owner);
    json_end_object(text);
}

static void on_listed(struct exchange *exchange, enum tl_err err, uint32_t at,
                      const struct fetch_result *result)
{
    (void)at;
    if (!exchange_expect_ok(exchange, err)) return;
    struct text text = respond_make_text(exchange, RESPONSE_BYTES);
    json_begin_document(&text);
    json_begin_array(&text, "leases");

    struct reader rows = reader_make(result->rows);
    struct bytes key, content_type, value;
    struct row_header header;
    struct lease_page page = {};
    while (fetch_row_next(&rows, &key, &header, &content_type, &value)) {
        bool is_valid = listed_lease_decode(key, &page);
        TL_ASSERT(is_valid); /* fetch_is_served() has checked the rows of a peer */
        if (page.lease.ttl_s != 0 && may_list(exchange, &page.lease)) add_listed(&text, &page);
    }
    json_end_array(&text);

    /* The ids of a tablet's leases are above those of the tablets before it. */
    uint64_t next = page.lease.id;
    if (result->is_last) {
        bool is_last_group = exchange->group == http_data_groups_count(exchange->server);
        next = is_last_group ? 0 : lease_id_make(exchange->group + 1, 0) - 1;
    }
    if (next != 0) {
        json_write_u64_string(&text, "next", next);
    } else {
        json_write_null(&text, "next");
    }
    json_end_object(&text);
    respond_json(exchange, 200, &text);
}

/* Returns the tablet that has the first leases from this id on. */
static raft_group tablet_from(uint64_t id)
{
    raft_group tablet = TABLETS_COUNT;
    while (tablet > 1 && id < lease_id_make(tablet, 0)) tablet--;
    return tablet;
}

static void start_list(struct exchange *exchange)
{
    if (!http_has_format_9(exchange->server)) {
        respond_refusal(exchange, REFUSAL_NOT_ENABLED);
        return;
    }
    uint64_t first = lease_of(exchange)->id + 1;
    exchange->group = group_of(exchange, tablet_from(first));
    const struct fetch fetch = {.kind = FETCH_LEASES, .group = exchange->group, .lease = first};
    exchange_drop_causal_token(exchange);
    exchange_fetch(exchange, &fetch, 1, on_listed);
}

/* ---- parsing requests ---- */

/* Parses the parts common to all lease requests. Responds with an error and returns false if
 * a check fails. */
static bool parse_request(struct exchange *exchange, struct query_param *params,
                          size_t params_count)
{
    struct lease_request *lease = exchange_create_state(exchange, sizeof *lease);
    *lease = (struct lease_request){};
    const struct failure *failure = exchange_parse_query(exchange, params, params_count);
    if (failure == NULL) failure = exchange_parse_options(exchange, NULL);
    if (failure == NULL && exchange->options.condition != CONDITION_NONE) {
        failure = failure_of_refusal(REFUSAL_NO_CONDITION);
    }
    if (failure == NULL && exchange->request.body.count > 0)
        failure = failure_of_refusal(REFUSAL_BODY);
    if (failure != NULL) respond_failure(exchange, failure);
    return failure == NULL;
}

/* Returns whether a key can have the text as its tag. tablet_of_key() hashes all of such a text, as
 * it does for that key. */
static bool is_tag(struct bytes text)
{
    return text.count >= 1 && text.count <= KEY_BYTES_MAX - 2 &&
           memchr(text.data, '}', text.count) == NULL;
}

static void serve_list(struct exchange *exchange)
{
    struct query_param after = {.name = "after"};
    if (exchange_authorize_leases(exchange) && parse_request(exchange, &after, 1) &&
        exchange_parse_number(exchange, &after, 0, UINT64_MAX - 1, "the id of a lease",
                              &lease_of(exchange)->id)) {
        start_list(exchange);
    }
}

static void serve_grant(struct exchange *exchange)
{
    struct query_param params[] = {{.name = "ttl"}, {.name = "tag"}};
    const struct query_param *ttl = &params[0], *tag = &params[1];
    if (!parse_request(exchange, params, TL_COUNT_OF(params))) return;
    if (!exchange_authorize_leases(exchange)) return;
    if (!parse_ttl(ttl->value, &lease_of(exchange)->ttl_s)) {
        respond_refusal(exchange, REFUSAL_TTL);
    } else if (tag->is_present && !is_tag(tag->value)) {
        respond_failure(
            exchange,
            exchange_wrong_param(exchange, "tag", "the text between the braces of a key's {tag}"));
    } else if (!tag->is_present && http_is_sharded(exchange->server)) {
        respond_refusal(exchange, REFUSAL_LEASE_TAG);
    } else {
        start_write(exchange, COMMAND_GRANT, tag->is_present ? tablet_of_key(tag->value) : 0);
    }
}

void leases_serve(struct exchange *exchange)
{
    if (exchange->method == METHOD_GET) {
        serve_list(exchange);
    } else if (exchange->method == METHOD_POST) {
        serve_grant(exchange);
    } else {
        respond_method(exchange, "GET, POST");
    }
}

void lease_serve(struct exchange *exchange)
{
    struct query_param params[] = {{.name = "after"}, {.name = "ttl_only"}};
    const struct query_param *after = &params[0], *ttl_only = &params[1];
    bool is_get = exchange->method == METHOD_GET;
    if (!is_get && exchange->method != METHOD_POST && exchange->method != METHOD_DELETE) {
        respond_method(exchange, "GET, POST, DELETE");
        return;
    }

    if (!parse_request(exchange, params, is_get ? TL_COUNT_OF(params) : 0)) return;
    struct lease_request *lease = lease_of(exchange);
    const struct failure *failure = kv_parse_flag(exchange, ttl_only, &lease->wants_only_ttl);
    bool is_allowed = is_get ? exchange_authorize_lease_read(exchange, lease->wants_only_ttl)
                             : exchange_authorize_leases(exchange);
    if (!is_allowed) return;

    /* Without keys `after` is ignored, so that the time of the read reveals no names. */
    if (!lease->wants_only_ttl) exchange->key = after->value;
    if (!parse_lease(bytes_skip(exchange->path, strlen(LEASES_PREFIX)), &lease->id)) {
        respond_refusal(exchange, REFUSAL_LEASE_ID);
        return;
    }

    /* The id names the lease's tablet, so no lookup is needed to find its group. */
    raft_group tablet = lease_id_tablet(lease->id);
    if (failure == NULL) failure = kv_check_lease(exchange, lease->id, tablet);
    if (failure == NULL) failure = http_check_key_bytes(after->value.count);
    if (failure != NULL) {
        respond_failure(exchange, failure);
    } else if (is_get) {
        start_read(exchange, tablet);
    } else {
        start_write(exchange, exchange->method == METHOD_POST ? COMMAND_RENEW : COMMAND_REVOKE,
                    tablet);
    }
}
