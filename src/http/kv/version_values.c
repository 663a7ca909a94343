/* version_values.c - POST /v1/versions: reads the values of many lasting versions.
 *
 * The values are fetched in rounds, whose fetches share the confirmations of their leaders. The
 * items of the response are in the order of their arrival.
 */

#include "kv.h"

#include <jansson.h>

#include "trilith/base/base64.h"

constexpr size_t ITEMS_MAX = 1000;
constexpr size_t ROUND_ITEMS_MAX = TABLETS_COUNT; /* the most fetches of an exchange */
/* No round begins after this time, so that a distant leader does not make the client time out. */
constexpr uint64_t BATCH_NS = 1'000'000'000;

struct wanted {
    struct bytes key;
    uint64_t revision;
    bool is_done;
};

struct batch {
    struct wanted *all;
    size_t count;
    size_t first;                  /* the first item that may not be done */
    size_t round[ROUND_ITEMS_MAX]; /* the index of the item of each fetch */
    uint64_t end_ns;
    struct text text;
    uint64_t found_count;
    size_t found_bytes;
};

/* ---- the request ---- */

static bool parse_item(struct exchange *exchange, const json_t *item, struct wanted *out_wanted)
{
    const json_t *key = json_object_get(item, "key");
    const json_t *encoding = json_object_get(item, "key_encoding");
    const json_int_t revision = json_integer_value(json_object_get(item, "revision"));
    if (json_object_size(item) != 2u + (encoding != NULL) || !json_is_string(key) || revision < 1)
        return false;

    const struct bytes text = bytes_make(json_string_value(key), json_string_length(key));
    *out_wanted =
        (struct wanted){.key = respond_copy(exchange, text), .revision = (uint64_t)revision};
    if (encoding != NULL) {
        const struct bytes name =
            bytes_make(json_string_value(encoding), json_string_length(encoding));
        if (!text_is(name, "base64") ||
            !base64_decode(text, (uint8_t *)out_wanted->key.data, &out_wanted->key.count)) {
            return false;
        }
    }
    return out_wanted->key.count > 0 && out_wanted->key.count <= KEY_BYTES_MAX;
}

static bool parse_body(struct exchange *exchange, struct batch *batch)
{
    const struct bytes body = exchange->request.body;
    [[gnu::cleanup(json_decrefp)]] json_t *root =
        json_loadb((const char *)body.data, body.count, JSON_ALLOW_NUL, NULL);
    const json_t *items = json_object_get(root, "items");
    batch->count = json_array_size(items);
    if (json_object_size(root) != 1 || batch->count == 0 || batch->count > ITEMS_MAX) return false;

    batch->all = exchange_alloc(exchange, batch->count * sizeof *batch->all);
    for (size_t i = 0; i < batch->count; i++) {
        if (!parse_item(exchange, json_array_get(items, i), &batch->all[i])) return false;
    }
    return true;
}

/* Checks the right to each key. The audit of reads waits for all their lines at the last check. */
static bool authorize(struct exchange *exchange, const struct batch *batch)
{
    for (size_t i = 0; i < batch->count; i++) {
        exchange->key = batch->all[i].key;
        exchange->defers_audit = i + 1 < batch->count;
        if (!exchange_authorize_key(exchange, RIGHT_READ)) return false;
    }
    return true;
}

/* ---- the values ---- */

static void add_value(struct batch *batch, const struct wanted *wanted,
                      const struct fetch_result *result)
{
    struct reader rows = reader_make(result->rows);
    struct bytes key;
    struct row_view row;
    const bool has_row = fetch_row_next(&rows, &key, &row.header, &row.content_type, &row.value);
    TL_ASSERT(has_row); /* fetch_is_served() has checked the reply of a peer */

    json_begin_object(&batch->text, NULL);
    item_add_key(&batch->text, wanted->key);
    item_add_value(&batch->text, row.value);
    item_add_content_type(&batch->text, row.content_type);
    json_write_u64(&batch->text, "revision", wanted->revision);
    json_end_object(&batch->text);
    batch->found_count++;
    batch->found_bytes += wanted->key.count + row.value.count;
}

static void respond_batch(struct exchange *exchange, bool is_complete)
{
    struct batch *batch = exchange->handler_state;
    json_end_array(&batch->text);
    json_write_u64(&batch->text, "count", batch->found_count);
    json_write_bool(&batch->text, "complete", is_complete);
    json_end_object(&batch->text);
    respond_json(exchange, 200, &batch->text);
}

static void begin_round(struct exchange *exchange);

/* A missing value cancels the other fetches of its round, which the next round repeats. */
static void on_fetched(struct exchange *exchange, enum tl_err err, uint32_t at,
                       const struct fetch_result *result)
{
    struct batch *batch = exchange->handler_state;
    if (err != TL_ERR_NOT_FOUND && !exchange_expect_ok(exchange, err)) return;

    struct wanted *wanted = &batch->all[batch->round[at]];
    wanted->is_done = true;
    if (err == TL_OK) add_value(batch, wanted, result);
    if (batch->found_bytes >= FETCH_PAGE_BYTES) exchange_cancel_fetches(exchange);
    if (exchange->waiting == EXCHANGE_IDLE) begin_round(exchange);
}

static void begin_round(struct exchange *exchange)
{
    struct batch *batch = exchange->handler_state;
    while (batch->first < batch->count && batch->all[batch->first].is_done) batch->first++;
    const bool is_complete = batch->first == batch->count;
    const bool is_late = batch->first > 0 && clock_boottime_ns() >= batch->end_ns;
    if (is_complete || is_late || batch->found_bytes >= FETCH_PAGE_BYTES) {
        respond_batch(exchange, is_complete);
        return;
    }

    struct fetch fetches[ROUND_ITEMS_MAX];
    uint32_t count = 0;
    for (size_t i = batch->first; i < batch->count && count < ROUND_ITEMS_MAX; i++) {
        const struct wanted *wanted = &batch->all[i];
        if (wanted->is_done) continue;
        batch->round[count] = i;
        fetches[count++] =
            (struct fetch){.kind = FETCH_ROW,
                           .group = node_group_of_key(exchange->server->node, wanted->key),
                           .key = wanted->key,
                           .item = VERSIONS_VALUE,
                           .revision = wanted->revision};
    }
    exchange->deadline_ns = 0; /* Each round has a timeout of its own. */
    exchange_fetch(exchange, fetches, count, on_fetched);
}

void versions_serve_values(struct exchange *exchange)
{
    static const struct failure bad_body = {
        400, "bad_request",
        "the body must be a JSON object with `items`, a list of 1 to 1000 objects with `key` and "
        "`revision`",
        false};

    struct batch *batch = exchange_create_state(exchange, sizeof *batch);
    *batch = (struct batch){.end_ns = exchange->begun_ns + BATCH_NS};
    if (!exchange_expect_query(exchange, NULL, 0)) return;
    if (!parse_body(exchange, batch)) {
        respond_failure(exchange, &bad_body);
        return;
    }
    if (!authorize(exchange, batch)) return;

    batch->text = respond_make_text(exchange, HTTP_SMALL_BYTES);
    json_begin_document(&batch->text);
    json_begin_array(&batch->text, "items");
    if (http_has_format_9(exchange->server)) {
        begin_round(exchange);
    } else {
        respond_batch(exchange, true);
    }
}
