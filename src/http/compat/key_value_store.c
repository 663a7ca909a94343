/* key_value_store.c - /key-value-store/{key}: JSON values, with a timestamp that clients send back
 * as causal metadata.
 *
 * Names, texts and the order of the checks are what existing clients of this API expect. These
 * clients send no query parameters. Any that arrive are ignored: every request is linearizable, so
 * there is no stronger consistency to ask for.
 */

#include "compat.h"

#include "key_value_store.h"

#include "causal.h"
#include "../status/shards.h"
#include "trilith/encoding/json_reader.h"

#define PATH "/key-value-store"
#define KEY_POINTS_MAX 50u
#define METHOD_NAME_BYTES_MAX 16u
#define ERROR_BYTES 160u
#define RESPONSE_FIXED_BYTES 192u

/* ---- errors ---- */

/* Returns the method's name for an error message. HEAD is reported as GET, so that both responses
 * have the same Content-Length. */
static struct bytes method_name(const struct exchange *exchange)
{
    if (exchange->method == METHOD_HEAD) return bytes_of("GET");
    struct bytes method = exchange->request.method;
    bool is_name = method.count <= METHOD_NAME_BYTES_MAX;
    for (size_t i = 0; i < method.count && is_name; i++) {
        is_name = method.data[i] >= 'A' && method.data[i] <= 'Z';
    }
    return is_name ? method : bytes_of("an unknown method");
}

/* Responds with an error, whose first member is doesExist if the key is absent. */
static void refuse(struct exchange *exchange, int status, bool is_absent, const char *error)
{
    struct text text = text_make(exchange->pool, ERROR_BYTES);
    json_begin_document(&text);
    if (is_absent) json_write_bool(&text, "doesExist", false);
    json_write_plain(&text, "error", error);
    json_begin_string(&text, "message");
    text_add_string(&text, "Error in ");
    text_add(&text, method_name(exchange));
    json_end_string(&text);
    json_end_object(&text);
    respond_json(exchange, status, &text);
}

void key_value_store_refuse(struct exchange *exchange, int status, const char *error)
{
    refuse(exchange, status, false, error);
}

void key_value_store_refuse_path(struct exchange *exchange)
{
    key_value_store_refuse(exchange, 404, "Path does not exist");
}

void key_value_store_refuse_method(struct exchange *exchange, const char *allow)
{
    respond_allow(exchange, allow);
    key_value_store_refuse(exchange, 405, "This method is unsupported.");
}

void key_value_store_fail(struct exchange *exchange, const struct failure *failure)
{
    int status = causal_respond_outcome(exchange, failure);
    key_value_store_refuse(exchange, status, status == 503 ? "Shard is down" : failure->message);
}

static void refuse_absent(struct exchange *exchange)
{
    refuse(exchange, 404, true, "Key does not exist");
}

/* ---- bodies ---- */

static void read_fields(struct bytes body, struct body_field *fields, size_t fields_count)
{
    struct json_reader reader = json_reader_make(body);
    for (json_reader_enter(&reader); json_reader_more(&reader);) {
        struct json_string name = json_reader_name(&reader);
        struct bytes json = json_reader_value(&reader);
        for (size_t i = 0; i < fields_count; i++) {
            if (json_string_is(name, fields[i].name)) fields[i].json = json;
        }
    }
}

static bool is_object(struct bytes json)
{
    struct json_reader reader = json_reader_make(json);
    return json_reader_kind(&reader) == JSON_KIND_OBJECT;
}

bool key_value_store_parse_body(struct exchange *exchange, struct body_field *fields,
                                size_t fields_count)
{
    struct bytes body = exchange->request.body;
    if (body.count == 0) return true;
    if (body.count > exchange->server->options.value_bytes_max + HTTP_BODY_OVERHEAD_BYTES) {
        key_value_store_fail(exchange, failure_of_refusal(REFUSAL_VALUE_LARGE));
        return false;
    }
    if (!json_is_valid_envelope(body) || !is_object(body)) {
        bool is_deep = json_is_too_deep(body, JSON_DEPTH_MAX + 1);
        key_value_store_refuse(exchange, 400,
                               is_deep ? "Value " JSON_TOO_DEEP : "Body is not valid JSON");
        return false;
    }
    read_fields(body, fields, fields_count);
    return true;
}

/* ---- responses ---- */

void key_value_store_add_shard(struct text *text, const struct http_server *server, uint32_t shard)
{
    if (shard == SHARD_NONE) {
        json_write_plain(text, "shard-id", "None");
    } else if (server->options.has_string_lists) {
        json_write_u64_string(text, "shard-id", shard);
    } else {
        json_write_u64(text, "shard-id", shard);
    }
}

/* Adds the members that end every response about a key: version, causal metadata and shard id. */
static void add_position(struct exchange *exchange, struct text *text, uint64_t version_us,
                         uint64_t metadata_us)
{
    json_write_u64_string(text, "version", version_us);
    json_write_u64_string(text, "causal-metadata", metadata_us);
    struct http_server *server = exchange->server;
    key_value_store_add_shard(text, server, shard_of_key(server, exchange->key));
    json_end_object(text);
}

static void on_row(struct exchange *exchange, enum tl_err err, const struct row_view *row)
{
    if (err == TL_ERR_NOT_FOUND) {
        refuse_absent(exchange);
        return;
    }
    if (err != TL_OK) {
        key_value_store_fail(exchange, failure_of_err(err));
        return;
    }

    struct text text = respond_make_text(exchange, RESPONSE_FIXED_BYTES + row->value.count);
    json_begin_document(&text);
    json_write_bool(&text, "doesExist", true);
    json_write_plain(&text, "message", "Retrieved successfully");
    if (!causal_add_value(&text, "value", row)) {
        key_value_store_refuse(exchange, 409, "not_text");
        return;
    }
    uint64_t version_us = row->header.time_us;
    add_position(exchange, &text, version_us, TL_MAX(version_us, exchange->seen_time_us));
    if (text.is_refused) {
        key_value_store_fail(exchange, failure_of_err(TL_ERR_FULL));
        return;
    }

    /* Charge the encoding, which costs as much as sending. */
    exchange_use_turn(exchange, text.count);
    if (row->header.revision != 0) respond_etag(exchange, row->header.revision);
    respond_json(exchange, 200, &text);
}

static void add_outcome(struct text *text, enum kv_status status)
{
    if (status == KV_DELETED) {
        json_write_bool(text, "doesExist", true);
        json_write_plain(text, "message", "Deleted successfully");
        return;
    }
    TL_ASSERT(status == KV_CREATED || status == KV_REPLACED);
    bool is_replaced = status == KV_REPLACED;
    json_write_plain(text, "message", is_replaced ? "Updated successfully" : "Added successfully");
    json_write_bool(text, "replaced", is_replaced);
}

static void on_written(struct exchange *exchange, enum tl_err err, const struct kv_result *result)
{
    if (err != TL_OK) {
        key_value_store_fail(exchange, failure_of_err(err));
        return;
    }
    if (result->status == KV_NOT_FOUND) {
        refuse_absent(exchange);
        return;
    }

    /* The ETag comes first, because the response to a failed condition has it too. */
    if (result->revision != 0) respond_etag(exchange, result->revision);
    const struct failure *failure = failure_of_result(exchange, result);
    if (failure != NULL) {
        key_value_store_fail(exchange, failure);
        return;
    }

    struct text text = text_make(exchange->pool, RESPONSE_FIXED_BYTES);
    json_begin_document(&text);
    add_outcome(&text, result->status);
    add_position(exchange, &text, causal_time_of(result), causal_time_of(result));
    respond_json(exchange, result->status == KV_CREATED ? 201 : 200, &text);
}

/* ---- requests ---- */

static size_t count_points(struct bytes utf8)
{
    size_t count = 0;
    for (size_t i = 0; i < utf8.count; i++) count += (utf8.data[i] & 0xc0) != 0x80;
    return count;
}

/* Parses the key. Returns an error message, or NULL if the key is valid. */
static const char *parse_key(struct exchange *exchange)
{
    static const char too_long[] = "Key is too long";
    const struct failure *failure = exchange_parse_short_key(exchange, PATH "/");
    if (failure == failure_of_refusal(REFUSAL_SHORT_KEY_LONG)) return too_long;
    if (failure != NULL) return failure->message;
    if (!utf8_is_valid(exchange->key)) return "Key is not UTF-8";
    return count_points(exchange->key) > KEY_POINTS_MAX ? too_long : NULL;
}

/* Parses causal metadata, which is digits in a string or a number. An absent field, null and ""
 * mean no metadata. Returns false for anything else. */
static bool parse_metadata(struct bytes json, uint64_t *out_time_us)
{
    *out_time_us = 0;
    if (json.count == 0) return true;
    struct json_reader reader = json_reader_make(json);
    enum json_kind kind = json_reader_kind(&reader);
    if (kind == JSON_KIND_NUMBER) return causal_parse_time(json, out_time_us);
    if (kind != JSON_KIND_STRING) return kind == JSON_KIND_NULL;
    return causal_parse_time(json_reader_string(&reader).raw, out_time_us);
}

static void start(struct exchange *exchange, struct bytes value)
{
    struct command command = {.type = COMMAND_DELETE};
    switch (exchange->method) {
    case METHOD_PUT:
        command.type = COMMAND_PUT;
        command.value_is_json = true;
        command.content_type = bytes_of("application/json");
        command.value = value;
        break;
    case METHOD_DELETE:
        break;
    default:
        exchange_read(exchange, on_row);
        return;
    }
    exchange_write(exchange, &command, on_written);
}

/* Serves a request for a key. Clients rely on the order of the checks. */
static void serve_key(struct exchange *exchange)
{
    struct body_field fields[] = {{.name = "value"}, {.name = "causal-metadata"}};
    if (!key_value_store_parse_body(exchange, fields, TL_COUNT_OF(fields))) return;

    struct bytes value = fields[0].json;
    const char *error = NULL;
    if (exchange->method == METHOD_PUT && value.count == 0) error = "Value is missing";
    if (error == NULL) error = parse_key(exchange);
    if (error == NULL && !parse_metadata(fields[1].json, &exchange->seen_time_us)) {
        error = "Causal metadata is not valid";
    }
    if (error != NULL) {
        key_value_store_refuse(exchange, 400, error);
        return;
    }

    const struct failure *failure = causal_parse_request(exchange, exchange->key);
    if (failure == NULL && exchange->method == METHOD_PUT &&
        value.count > exchange->server->options.value_bytes_max) {
        failure = failure_of_refusal(REFUSAL_VALUE_LARGE);
    }
    if (failure != NULL) {
        key_value_store_fail(exchange, failure);
        return;
    }

    exchange->awaits_leader = true;
    start(exchange, value);
}

void key_value_store_serve(struct exchange *exchange)
{
    /* The key with its leading slash. */
    struct bytes key = bytes_skip(exchange->path, strlen(PATH));
    bool is_key =
        key.count == 0 || (key.data[0] == '/' && memchr(key.data + 1, '/', key.count - 1) == NULL);
    if (!is_key) {
        key_value_store_refuse_path(exchange);
    } else if (exchange->method == METHOD_POST || exchange->method == METHOD_OTHER) {
        key_value_store_refuse_method(exchange, "GET, HEAD, PUT, DELETE");
    } else if (key.count <= 1) {
        key_value_store_refuse(exchange, 400, "Key not specified");
    } else {
        serve_key(exchange);
    }
}
