/* client_txn.c - transactions: sends one as JSON, or builds that JSON from structs. */

#include <inttypes.h>
#include <jansson.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "client_internal.h"
#include "trilith/base/base64.h"

#define JSON_BYTES_MAX (4u * 1024u * 1024u) /* the limit of the nodes */

static bool has_failed_condition(const struct trilith_response *response)
{
    /* Nodes send this member first, and parsing all results only for it would be most of the cost
     * of a large transaction. */
    static const char yes[] = "{\"succeeded\":true", no[] = "{\"succeeded\":false";
    if (strncmp((const char *)response->body, yes, sizeof yes - 1) == 0) return false;
    if (strncmp((const char *)response->body, no, sizeof no - 1) == 0) return true;

    /* Allow NUL bytes, which may occur in the values that the transaction has read. */
    json_t *root =
        json_loadb((const char *)response->body, response->body_bytes, JSON_ALLOW_NUL, NULL);
    bool is_failed = json_is_false(json_object_get(root, "succeeded"));
    json_decref(root);
    return is_failed;
}

enum trilith_status trilith_txn_json(struct trilith_client *client, const char *json,
                                     size_t json_bytes, const struct trilith_write_options *options,
                                     struct trilith_response *out_response)
{
    /* A node may close the connection during the upload, which would leave the outcome unknown. */
    if (json_bytes > JSON_BYTES_MAX) {
        return client_fail(out_response, TRILITH_USAGE,
                           "the JSON of the transaction is larger than 4 MiB");
    }

    const char *key = options != NULL ? options->idempotency_key : NULL;
    const struct trilith_header headers[] = {{"Content-Type", "application/json"},
                                             {key != NULL ? "Idempotency-Key" : NULL, key},
                                             {NULL, NULL}};
    uint32_t tablet = options != NULL && options->routing_key != NULL
                          ? client_tablet_of_key(options->routing_key, options->routing_key_bytes)
                          : 0;
    enum trilith_status status = client_request_routed(client, tablet, "POST", "/v1/txn", json,
                                                       json_bytes, headers, true, out_response);
    if (status == TRILITH_OK && out_response->body != NULL && has_failed_condition(out_response)) {
        return TRILITH_CONDITION_FAILED;
    }
    return status;
}

/* The functions below return false if memory is exhausted, or if an argument is invalid. */

static bool set_member(json_t *object, const char *name, json_t *value)
{
    return json_object_set_new(object, name, value) == 0;
}

/* Sets the JSON member `name` to a string of any bytes. Bytes that are not UTF-8 are encoded in
 * base64, and the member named by `marker` is then set to "base64". */
static bool set_bytes(json_t *object, const char *name, const char *marker, const void *data,
                      size_t count)
{
    if (data == NULL && count > 0) return false;
    json_t *text = json_stringn(count > 0 ? data : "", count);
    if (text != NULL) return set_member(object, name, text);
    char *encoded = malloc(base64_encoded_bytes(count) + 1);
    if (encoded == NULL) return false;
    base64_encode((struct bytes){data, count}, encoded);
    text = json_stringn(encoded, base64_encoded_bytes(count));
    free(encoded);
    return set_member(object, name, text) && set_member(object, marker, json_string("base64"));
}

/* Appends a JSON object with the member "key" to the array. Returns the object, or NULL on
 * error. */
static json_t *add_element(json_t *array, const void *key, size_t key_bytes)
{
    json_t *element = json_object();
    if (json_array_append_new(array, element) != 0) return NULL;
    return set_bytes(element, "key", "key_encoding", key, key_bytes) ? element : NULL;
}

static bool add_condition(json_t *array, const struct trilith_condition *condition)
{
    json_t *element = add_element(array, condition->key, condition->key_bytes);
    uint64_t number = condition->number == TRILITH_REVISION_ABSENT ? 0 : condition->number;
    if (element == NULL || number > INT64_MAX) return false;
    switch (condition->kind) {
    case TRILITH_IF_EXISTS:
    case TRILITH_IF_ABSENT:
        return set_member(element, "exists", json_boolean(condition->kind == TRILITH_IF_EXISTS));
    case TRILITH_IF_REVISION:
        return set_member(element, "revision", json_integer((json_int_t)number));
    case TRILITH_IF_VERSION:
        return set_member(element, "version", json_integer((json_int_t)number));
    case TRILITH_IF_VALUE:
        return set_bytes(element, "value", "encoding", condition->value, condition->value_bytes);
    }
    return false;
}

static bool add_op(json_t *array, const struct trilith_op *op)
{
    static const char *const names[] = {[TRILITH_OP_GET] = "get",
                                        [TRILITH_OP_PUT] = "put",
                                        [TRILITH_OP_APPEND] = "append",
                                        [TRILITH_OP_INCR] = "incr",
                                        [TRILITH_OP_DELETE] = "delete"};
    json_t *element = add_element(array, op->key, op->key_bytes);
    if (element == NULL || (size_t)op->kind >= sizeof names / sizeof names[0]) return false;
    bool is_set = set_member(element, "op", json_string(names[op->kind]));
    if (op->kind == TRILITH_OP_PUT || op->kind == TRILITH_OP_APPEND) {
        is_set &= set_bytes(element, "value", "encoding", op->value, op->value_bytes);
    }
    if (op->kind == TRILITH_OP_INCR) is_set &= set_member(element, "by", json_integer(op->by));
    /* Optional fields are not validated here; the server rejects them where unsupported. */
    if (op->content_type != NULL) {
        is_set &= set_member(element, "content_type", json_string(op->content_type));
    }
    if (op->ttl_s != 0) is_set &= set_member(element, "ttl", json_integer(op->ttl_s));
    if (op->lease != 0) is_set &= set_member(element, "lease", json_sprintf("%" PRIu64, op->lease));
    if (op->keeps_expiry) is_set &= set_member(element, "keep_expiry", json_true());
    return is_set;
}

char *client_encode_transaction(const struct trilith_transaction *txn)
{
    json_t *root = json_pack("{s[]s[]s[]}", "if", "then", "else");
    bool is_complete = root != NULL;
    for (size_t i = 0; is_complete && i < txn->conditions_count; i++) {
        is_complete = add_condition(json_object_get(root, "if"), &txn->conditions[i]);
    }
    for (size_t i = 0; is_complete && i < txn->then_ops_count; i++) {
        is_complete = add_op(json_object_get(root, "then"), &txn->then_ops[i]);
    }
    for (size_t i = 0; is_complete && i < txn->else_ops_count; i++) {
        is_complete = add_op(json_object_get(root, "else"), &txn->else_ops[i]);
    }
    char *json = is_complete ? json_dumps(root, JSON_COMPACT) : NULL;
    json_decref(root);
    return json;
}

enum trilith_status trilith_txn(struct trilith_client *client,
                                const struct trilith_transaction *txn, const char *idempotency_key,
                                struct trilith_response *out_response)
{
    char *json = client_encode_transaction(txn);
    if (json == NULL) {
        return client_fail(out_response, TRILITH_USAGE,
                           "the transaction has an invalid field, or memory is exhausted");
    }
    struct trilith_write_options options = {.idempotency_key = idempotency_key};
    if (txn->then_ops_count > 0) {
        options.routing_key = txn->then_ops[0].key;
        options.routing_key_bytes = txn->then_ops[0].key_bytes;
    }
    enum trilith_status status =
        trilith_txn_json(client, json, strlen(json), &options, out_response);
    free(json);
    return status;
}
