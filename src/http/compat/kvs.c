/* kvs.c - /kvs: text values by key, with a timestamp that clients send back, and partition queries.
 *
 * A request's fields are in the URL's query or in a form in the body, whatever the method and the
 * Content-Type. Unknown fields are ignored. Every value must be text, because it is returned in
 * JSON.
 */

#include "compat.h"

#include "causal.h"
#include "../status/shards.h"

#define PREFIX "/kvs/"
#define KEY_CHARACTERS_MAX 250u
#define PAYLOAD_BYTES_MAX 64u /* the longest causal_payload, including its dots */
#define TYPE_BYTES_MAX 8u     /* limit of the field `type` of view_update */
#define ERROR_BYTES 128u
#define RESPONSE_FIXED_BYTES 192u

static const char bad_form[] = "the form is not valid";

/* ---- errors ---- */

/* Responds with an error in the format of /kvs. `error` must need no JSON escaping. */
static void refuse(struct exchange *exchange, int status, const char *error)
{
    struct text text = text_make(exchange->pool, ERROR_BYTES);
    json_begin_document(&text);
    json_write_plain(&text, "msg", "error");
    json_write_plain(&text, "error", error);
    json_end_object(&text);
    respond_json(exchange, status, &text);
}

static void refuse_method(struct exchange *exchange, const char *allow)
{
    respond_allow(exchange, allow);
    refuse(exchange, 405, "method not allowed");
}

/* Responds with a general failure, in the error format of /kvs. */
static void fail(struct exchange *exchange, const struct failure *failure)
{
    int status = causal_respond_outcome(exchange, failure);
    refuse(exchange, status, status == 503 ? "key value store is not available" : failure->message);
}

/* ---- fields ---- */

enum {
    FIELD_KEY,
    FIELD_VALUE,
    FIELD_PAYLOAD,
    FIELD_PARTITION,
    FIELD_ADDRESS,
    FIELD_TYPE,
    FIELDS_COUNT
};

struct fields {
    struct query_param all[FIELDS_COUNT];
};

static const struct fields no_fields = {{
    [FIELD_KEY] = {.name = "key"},
    [FIELD_VALUE] = {.name = "value"},
    [FIELD_PAYLOAD] = {.name = "causal_payload"},
    [FIELD_PARTITION] = {.name = "partition_id"},
    [FIELD_ADDRESS] = {.name = "ip_port"},
    [FIELD_TYPE] = {.name = "type"},
}};

/* Finds the fields, without decoding them. A field in the body overrides one in the URL. If the
 * form is invalid, responds with an error and returns false. */
static bool find_fields(struct exchange *exchange, struct fields *out_fields)
{
    struct bytes body = exchange->request.body;
    *out_fields = no_fields;
    bool is_valid = form_parse(exchange->query, out_fields->all, FIELDS_COUNT);
    if (is_valid && body.count > 0) {
        struct fields of_body = no_fields;
        is_valid = form_parse(body, of_body.all, FIELDS_COUNT);
        for (size_t i = 0; i < FIELDS_COUNT; i++) {
            if (of_body.all[i].is_present) out_fields->all[i] = of_body.all[i];
        }
    }
    if (!is_valid) refuse(exchange, 400, bad_form);
    return is_valid;
}

/* Decodes a field. A text longer than bytes_max may be truncated, but is still longer than
 * bytes_max. Returns false for an invalid escape. */
static bool decode_short(struct exchange *exchange, const struct query_param *field,
                         size_t bytes_max, struct bytes *out_text)
{
    size_t raw_bytes = TL_MIN(field->value.count, 3 * (bytes_max + 1));
    struct form_value value = {
        .raw = field->value,
        .data = exchange_alloc(exchange, raw_bytes),
    };
    if (!form_decode(&value, raw_bytes)) return false;
    *out_text = bytes_make(value.data, value.count);
    return true;
}

static bool is_key_character(uint8_t byte)
{
    return (byte >= 'a' && byte <= 'z') || (byte >= 'A' && byte <= 'Z') ||
           (byte >= '0' && byte <= '9') || byte == '_';
}

/* Decodes and checks the key. Returns an error message, or NULL if the key is valid. */
static const char *parse_key(struct exchange *exchange, const struct query_param *field,
                             struct bytes *out_key)
{
    if (field->value.count == 0) return "key missing";
    if (!decode_short(exchange, field, KEY_CHARACTERS_MAX, out_key)) return bad_form;
    if (out_key->count > KEY_CHARACTERS_MAX) return "key too long";
    for (size_t i = 0; i < out_key->count; i++) {
        if (!is_key_character(out_key->data[i])) {
            return "key holds other characters than letters, digits and underscores";
        }
    }
    return NULL;
}

/* Parses causal_payload into exchange->seen_time_us. Clients may write dots between the digits. */
static bool parse_payload(struct exchange *exchange, const struct query_param *field)
{
    struct bytes text;
    uint8_t digits[PAYLOAD_BYTES_MAX];
    size_t count = 0;
    if (!decode_short(exchange, field, PAYLOAD_BYTES_MAX, &text)) return false;
    if (text.count > PAYLOAD_BYTES_MAX) return false;
    for (size_t i = 0; i < text.count; i++) {
        if (text.data[i] != '.') digits[count++] = text.data[i];
    }
    return causal_parse_time(bytes_make(digits, count), &exchange->seen_time_us);
}

/* ---- responses about a key ---- */

/* Adds the partition id: the shard's number counted from 0, or null for SHARD_NONE. */
static void add_partition(struct text *text, uint32_t shard)
{
    if (shard == SHARD_NONE) {
        json_write_null(text, "partition_id");
    } else {
        json_write_u64(text, "partition_id", shard - 1);
    }
}

/* Adds partition_id, causal_payload and timestamp. The payload is never below the one in the
 * request, although the log time of the key's tablet may be. */
static void add_position(struct exchange *exchange, struct text *text, uint64_t key_time_us)
{
    uint64_t time_us = TL_MAX(key_time_us, exchange->seen_time_us);
    add_partition(text, shard_of_key(exchange->server, exchange->key));
    json_write_u64_string(text, "causal_payload", time_us);
    json_write_u64_string(text, "timestamp", time_us / 1000000u);
}

static void on_row(struct exchange *exchange, enum tl_err err, const struct row_view *row)
{
    if (err == TL_ERR_NOT_FOUND) {
        refuse(exchange, 404, "key does not exist");
        return;
    }
    if (err != TL_OK) {
        fail(exchange, failure_of_err(err));
        return;
    }

    struct text text = respond_make_text(exchange, RESPONSE_FIXED_BYTES + row->value.count);
    json_begin_document(&text);
    json_write_plain(&text, "msg", "success");
    if (!causal_add_value_text(&text, "value", row)) {
        refuse(exchange, 409, "not_text");
        return;
    }
    add_position(exchange, &text, row->header.time_us);
    json_end_object(&text);
    if (text.is_refused) {
        fail(exchange, failure_of_err(TL_ERR_FULL));
        return;
    }

    exchange_use_turn(exchange, text.count); /* other large responses wait for later turns */
    if (row->header.revision != 0) respond_etag(exchange, row->header.revision);
    respond_json(exchange, 200, &text);
}

static void on_written(struct exchange *exchange, enum tl_err err, const struct kv_result *result)
{
    if (err != TL_OK) {
        fail(exchange, failure_of_err(err));
        return;
    }
    if (result->status == KV_NOT_FOUND) {
        refuse(exchange, 404, "key does not exist");
        return;
    }

    /* The ETag comes first, because the response to a failed condition has it too. */
    if (result->revision != 0) respond_etag(exchange, result->revision);
    const struct failure *failure = failure_of_result(exchange, result);
    if (failure != NULL) {
        fail(exchange, failure);
        return;
    }

    struct text text = text_make(exchange->pool, RESPONSE_FIXED_BYTES);
    json_begin_document(&text);
    json_write_plain(&text, "msg", "success");
    if (result->status != KV_DELETED) {
        add_position(exchange, &text, causal_time_of(result));
        json_write_u64(&text, "replaced", result->status == KV_REPLACED);
    }
    json_end_object(&text);
    respond_json(exchange, result->status == KV_CREATED ? 201 : 200, &text);
}

/* ---- requests for a key ---- */

/* A value that is being decoded from the form for a command. */
struct kvs_value {
    struct form_value form;
    size_t text_count; /* decoded bytes that are known to be valid UTF-8 */
};

/* Checks the bytes decoded so far. Returns an error message, or NULL if they are valid. The last
 * character may be incomplete until the whole value is decoded. */
static const char *check_value(struct kvs_value *value)
{
    const struct form_value *form = &value->form;
    if (form->count > KVS_VALUE_BYTES_MAX) return "value too long";
    value->text_count += utf8_valid_count(
        bytes_make(form->data + value->text_count, form->count - value->text_count));
    size_t rest_count = form->count - value->text_count;
    bool is_complete = form->raw_at == form->raw.count;
    return rest_count > (is_complete ? 0 : 3) ? "value is not UTF-8" : NULL;
}

/* Decodes the next piece of the value, and starts the write after the last piece. A large value
 * takes several turns of the loop. */
static void continue_value(struct exchange *exchange)
{
    struct kvs_value *value = exchange->handler_state;
    size_t raw_at = value->form.raw_at;
    const char *error = form_decode(&value->form, HTTP_PIECE_BYTES) ? check_value(value) : bad_form;
    if (error != NULL) {
        refuse(exchange, 400, error);
        return;
    }

    exchange_use_turn(exchange, value->form.raw_at - raw_at);
    if (value->form.raw_at < value->form.raw.count) {
        exchange_pause(exchange, continue_value);
        return;
    }

    struct command command = {
        .type = COMMAND_PUT,
        .content_type = bytes_of("text/plain; charset=utf-8"),
        .value = bytes_make(value->form.data, value->form.count),
    };
    exchange_write(exchange, &command, on_written);
}

static void start_put(struct exchange *exchange, struct bytes raw)
{
    if (!exchange_reserve_decoded(exchange, raw.count)) {
        fail(exchange, failure_of_err(TL_ERR_FULL));
        return;
    }
    struct kvs_value *state = exchange_create_state(exchange, sizeof *state);
    *state = (struct kvs_value){
        .form = {.raw = raw, .data = exchange_alloc(exchange, raw.count)},
    };
    continue_value(exchange);
}

static void start(struct exchange *exchange, const struct fields *fields)
{
    struct command deletion = {.type = COMMAND_DELETE};
    switch (exchange->method) {
    case METHOD_PUT:
        start_put(exchange, fields->all[FIELD_VALUE].value);
        return;
    case METHOD_DELETE:
        exchange_write(exchange, &deletion, on_written);
        return;
    default:
        exchange_read(exchange, on_row);
        return;
    }
}

/* The order of the checks is documented; the value is checked last. */
void kvs_serve(struct exchange *exchange)
{
    if (exchange->method == METHOD_POST || exchange->method == METHOD_OTHER) {
        refuse_method(exchange, "GET, HEAD, PUT, DELETE");
        return;
    }

    struct fields fields;
    if (!find_fields(exchange, &fields)) return;
    struct bytes key;
    const char *error = parse_key(exchange, &fields.all[FIELD_KEY], &key);
    if (error == NULL && exchange->method == METHOD_PUT && !fields.all[FIELD_VALUE].is_present) {
        error = "value missing";
    }
    if (error == NULL && !parse_payload(exchange, &fields.all[FIELD_PAYLOAD])) {
        error = "causal_payload is not valid";
    }
    if (error != NULL) {
        refuse(exchange, 400, error);
        return;
    }

    const struct failure *failure = causal_parse_request(exchange, key);
    if (failure != NULL) {
        fail(exchange, failure);
    } else {
        start(exchange, &fields);
    }
}

/* ---- partitions ---- */

static void respond_success(struct exchange *exchange, struct text *text)
{
    json_end_object(text);
    respond_json(exchange, 200, text);
}

static struct text begin_success(struct exchange *exchange)
{
    struct text text = text_make(exchange->pool, RESPONSE_FIXED_BYTES);
    json_begin_document(&text);
    json_write_plain(&text, "msg", "success");
    return text;
}

static void serve_partition_id(struct exchange *exchange, const struct fields *fields)
{
    (void)fields;
    uint32_t shard = shard_of_node(exchange->server);
    if (shard == SHARD_NONE) {
        refuse(exchange, 404, "this node has no partition");
        return;
    }
    struct text text = begin_success(exchange);
    add_partition(&text, shard);
    respond_success(exchange, &text);
}

static void serve_all_partition_ids(struct exchange *exchange, const struct fields *fields)
{
    (void)fields;
    struct text text = begin_success(exchange);
    json_begin_array(&text, "partition_id_list");
    uint32_t shards[SHARDS_MAX];
    uint32_t count = shards_list(exchange->server, shards);
    for (uint32_t i = 0; i < count; i++) json_write_u64(&text, NULL, shards[i] - 1);
    json_end_array(&text);
    respond_success(exchange, &text);
}

static void serve_partition_members(struct exchange *exchange, const struct fields *fields)
{
    struct bytes id_text;
    uint64_t id;
    const struct query_param *field = &fields->all[FIELD_PARTITION];
    if (field->value.count == 0) {
        refuse(exchange, 400, "partition_id missing");
        return;
    }
    if (!decode_short(exchange, field, PAYLOAD_BYTES_MAX, &id_text) || !parse_u64(id_text, &id) ||
        id >= SHARDS_MAX || !shard_exists(exchange->server, id + 1)) {
        refuse(exchange, 404, "partition does not exist");
        return;
    }

    struct node_status status;
    node_get_status(exchange->server->node, &status);
    const struct member *members[CLUSTER_MEMBERS_MAX];
    uint32_t count = shard_members(&status, (uint32_t)id + 1, members);

    struct text text = begin_success(exchange);
    json_begin_array(&text, "partition_members");
    for (uint32_t i = 0; i < count; i++)
        json_write_string(&text, NULL, bytes_of(members[i]->address));
    json_end_array(&text);
    respond_success(exchange, &text);
}

static void on_counted(struct exchange *exchange, enum tl_err err, uint64_t count)
{
    if (err != TL_OK) {
        fail(exchange, failure_of_err(err));
        return;
    }
    struct text text = text_make(exchange->pool, RESPONSE_FIXED_BYTES);
    json_begin_document(&text);
    json_write_u64(&text, "count", count);
    respond_success(exchange, &text);
}

static void serve_number_of_keys(struct exchange *exchange, const struct fields *fields)
{
    (void)fields;
    shard_count_keys(exchange, shard_of_node(exchange->server), on_counted);
}

/* ---- the view ---- */

static void on_view_updated(struct exchange *exchange, enum tl_err err)
{
    const struct failure *failure = members_failure(exchange, err);
    const struct node_change *change = exchange->change;
    struct http_server *server = exchange->server;
    if (err != TL_OK) {
        fail(exchange, failure);
        return;
    }
    if (failure != NULL) { /* the change has failed, but the store is available */
        refuse(exchange, causal_respond_outcome(exchange, failure), failure->message);
        return;
    }
    if (change->kind == NODE_CHANGE_REMOVE && !change->report.is_changed) {
        refuse(exchange, 404, "node does not exist");
        return;
    }

    struct text text = begin_success(exchange);
    if (change->kind == NODE_CHANGE_ADD) {
        add_partition(&text, shard_of_member(server, change->address));
    }
    uint32_t shards[SHARDS_MAX];
    json_write_u64(&text, "number_of_partitions", shards_list(server, shards));
    respond_success(exchange, &text);
}

static void serve_view_update(struct exchange *exchange, const struct fields *fields)
{
    struct bytes address;
    struct bytes type;
    if (!decode_short(exchange, &fields->all[FIELD_ADDRESS], ADDRESS_BYTES_MAX, &address) ||
        !decode_short(exchange, &fields->all[FIELD_TYPE], TYPE_BYTES_MAX, &type)) {
        refuse(exchange, 400, bad_form);
        return;
    }
    bool is_add = text_is(type, "add");
    if (address.count == 0 || (!is_add && !text_is(type, "remove"))) {
        refuse(exchange, 400, "need to specify value ip_port or type");
        return;
    }
    const struct failure *failure = members_change(
        exchange, is_add ? NODE_CHANGE_ADD : NODE_CHANGE_REMOVE, address, on_view_updated);
    if (failure != NULL) refuse(exchange, failure->status, failure->message);
}

/* ---- routes ---- */

static const struct partition_request {
    const char *name;
    bool is_put; /* true for PUT, false for GET */
    void (*serve)(struct exchange *exchange, const struct fields *fields);
} partition_requests[] = {
    {"get_partition_id", false, serve_partition_id},
    {"get_all_partition_ids", false, serve_all_partition_ids},
    {"get_partition_members", false, serve_partition_members},
    {"get_number_of_keys", false, serve_number_of_keys},
    {"view_update", true, serve_view_update},
};

static const struct partition_request *find_request(struct bytes name)
{
    for (size_t i = 0; i < TL_COUNT_OF(partition_requests); i++) {
        if (text_is(name, partition_requests[i].name)) return &partition_requests[i];
    }
    return NULL;
}

void kvs_partition_serve(struct exchange *exchange)
{
    const struct partition_request *request =
        find_request(bytes_skip(exchange->path, strlen(PREFIX)));
    if (request == NULL) {
        refuse(exchange, 404, "path does not exist");
        return;
    }

    bool is_get = exchange->method == METHOD_GET || exchange->method == METHOD_HEAD;
    if (request->is_put ? exchange->method != METHOD_PUT : !is_get) {
        refuse_method(exchange, request->is_put ? "PUT" : "GET, HEAD");
        return;
    }

    struct fields fields;
    if (!find_fields(exchange, &fields)) return;
    if (!http_has_cluster(exchange->server)) {
        fail(exchange, failure_of_err(TL_ERR_STARTING));
        return;
    }

    request->serve(exchange, &fields);
}
