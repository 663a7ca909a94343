/* client_txn.c - transactions: builds their JSON (see client_txn.h), and sends it.
 *
 * The JSON is written directly, because a tree of Jansson would take longer than the cluster needs
 * to store the rows of an import.
 */

#include "trilith/client/client_txn.h"

#include <inttypes.h>
#include <jansson.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "client_internal.h"
#include "trilith/base/base64.h"
#include "trilith/base/utf8.h"

#define JSON_BYTES_MAX (4u * 1024u * 1024u) /* the limit of the nodes */
/* An upper bound on what the nodes add to a condition or an operation. */
constexpr size_t ELEMENT_OVERHEAD_BYTES = 20;
/* Escapes can make a text six times as long. It is sent in base64 if that saves this much. */
constexpr size_t BASE64_GAIN_BYTES = 64;
constexpr size_t MARKER_BYTES_MAX = sizeof ",\"key_encoding\":\"base64\"";

/* A list that is being extended. */
struct writer {
    struct client_txn *txn;
    enum client_txn_list list;
};

/* Returns space for further bytes at the end of the list, or NULL after a failure. */
static char *extend(struct writer writer, size_t count)
{
    struct client_txn *txn = writer.txn;
    size_t *bytes = &txn->size.list_bytes[writer.list];
    if (!txn->has_failed && *bytes + count > txn->capacities[writer.list]) {
        size_t capacity = 2 * (*bytes + count);
        char *grown = realloc(txn->lists[writer.list], capacity);
        txn->has_failed = grown == NULL;
        if (grown != NULL) {
            txn->lists[writer.list] = grown;
            txn->capacities[writer.list] = capacity;
        }
    }
    if (txn->has_failed) return NULL;
    *bytes += count;
    return txn->lists[writer.list] + *bytes - count;
}

static void add(struct writer writer, const char *text)
{
    const struct bytes bytes = bytes_of(text);
    char *space = extend(writer, bytes.count);
    if (space != NULL) memcpy(space, bytes.data, bytes.count);
}

static void add_number(struct writer writer, const char *before, int64_t number, const char *after)
{
    char text[64];
    (void)snprintf(text, sizeof text, "%s%" PRId64 "%s", before, number, after);
    add(writer, text);
}

/* ---- strings ---- */

/* Returns the letter that follows the backslash in a byte's escape, or 0 if it needs none. */
static char escape_of(uint8_t byte)
{
    static const char letters[UINT8_MAX + 1] = {
        ['\t'] = 't', ['\n'] = 'n', ['\r'] = 'r', ['"'] = '"', ['\\'] = '\\'};
    return (char)(byte < ' ' && letters[byte] == 0 ? 'u' : letters[byte]);
}

static size_t count_escaped(struct bytes text)
{
    size_t count = text.count;
    for (size_t i = 0; i < text.count; i++) {
        char letter = escape_of(text.data[i]);
        if (letter != 0) count += letter == 'u' ? 5 : 1;
    }
    return count;
}

static void write_escaped(struct bytes text, char *out)
{
    static const char digits[] = "0123456789abcdef";
    for (size_t i = 0; i < text.count; i++) {
        uint8_t byte = text.data[i];
        char letter = escape_of(byte);
        if (letter != 0) *out++ = '\\';
        *out++ = (char)(letter != 0 ? letter : byte);
        if (letter != 'u') continue;
        const char code[] = {'0', '0', digits[byte >> 4], digits[byte & 15]};
        out = mempcpy(out, code, sizeof code);
    }
}

/* Returns whether the bytes are sent as text, and sets their size between the quotes. */
static bool is_sent_as_text(struct bytes bytes, bool may_encode, size_t *out_count)
{
    size_t escaped_count = count_escaped(bytes), encoded_count = base64_encoded_bytes(bytes.count);
    bool is_text =
        (!may_encode || escaped_count <= encoded_count + BASE64_GAIN_BYTES) && utf8_is_valid(bytes);
    *out_count = is_text ? escaped_count : encoded_count;
    return is_text;
}

size_t client_txn_string_bytes(const void *data, size_t count)
{
    return (is_sent_as_text(bytes_make(data, count), true, &count) ? 0 : MARKER_BYTES_MAX) + count;
}

/* Adds a member with any bytes. `name` ends with the opening quote, and `marker` is the member that
 * follows a string in base64. Without a marker, the bytes must be text. */
static void add_string(struct writer writer, const char *name, const char *marker,
                       struct bytes bytes)
{
    size_t count;
    writer.txn->has_failed |= bytes.data == NULL && bytes.count > 0;
    if (writer.txn->has_failed) return;
    bool is_text = is_sent_as_text(bytes, marker != NULL, &count);
    writer.txn->has_failed = !is_text && marker == NULL;
    writer.txn->size.stored_bytes += bytes.count;

    add(writer, name);
    char *space = count > 0 ? extend(writer, count) : NULL;
    if (space != NULL && !is_text) {
        base64_encode(bytes, space);
    } else if (space != NULL && count == bytes.count) {
        memcpy(space, bytes.data, count);
    } else if (space != NULL) {
        write_escaped(bytes, space);
    }
    add(writer, "\"");
    if (!is_text && marker != NULL) add(writer, marker);
}

/* ---- elements ---- */

static void begin_element(struct writer writer, const void *key, size_t key_bytes)
{
    writer.txn->size.stored_bytes += ELEMENT_OVERHEAD_BYTES;
    if (writer.txn->size.counts[writer.list]++ > 0) add(writer, ",");
    add_string(writer, "{\"key\":\"", ",\"key_encoding\":\"base64\"", bytes_make(key, key_bytes));
}

static void add_value(struct writer writer, const void *value, size_t value_bytes)
{
    add_string(writer, ",\"value\":\"", ",\"encoding\":\"base64\"", bytes_make(value, value_bytes));
}

void client_txn_add_condition(struct client_txn *txn, const struct trilith_condition *condition)
{
    const struct writer writer = {txn, CLIENT_TXN_IF};
    uint64_t number = condition->number == TRILITH_REVISION_ABSENT ? 0 : condition->number;
    txn->has_failed |= number > INT64_MAX || (unsigned)condition->kind > TRILITH_IF_VALUE;
    begin_element(writer, condition->key, condition->key_bytes);
    switch (condition->kind) {
    case TRILITH_IF_EXISTS:
        add(writer, ",\"exists\":true");
        break;
    case TRILITH_IF_ABSENT:
        add(writer, ",\"exists\":false");
        break;
    case TRILITH_IF_REVISION:
        add_number(writer, ",\"revision\":", (int64_t)number, "");
        break;
    case TRILITH_IF_VERSION:
        add_number(writer, ",\"version\":", (int64_t)number, "");
        break;
    case TRILITH_IF_VALUE:
        add_value(writer, condition->value, condition->value_bytes);
        break;
    }
    add(writer, "}");
}

void client_txn_add_op(struct client_txn *txn, enum client_txn_list list,
                       const struct trilith_op *op)
{
    static const char *const names[] = {[TRILITH_OP_GET] = ",\"op\":\"get\"",
                                        [TRILITH_OP_PUT] = ",\"op\":\"put\"",
                                        [TRILITH_OP_APPEND] = ",\"op\":\"append\"",
                                        [TRILITH_OP_INCR] = ",\"op\":\"incr\"",
                                        [TRILITH_OP_DELETE] = ",\"op\":\"delete\""};
    txn->has_failed |= (size_t)op->kind >= sizeof names / sizeof names[0] || op->lease > INT64_MAX;
    if (txn->has_failed) return;

    const struct writer writer = {txn, list};
    begin_element(writer, op->key, op->key_bytes);
    add(writer, names[op->kind]);
    if (op->kind == TRILITH_OP_PUT || op->kind == TRILITH_OP_APPEND)
        add_value(writer, op->value, op->value_bytes);
    if (op->kind == TRILITH_OP_INCR) add_number(writer, ",\"by\":", op->by, "");

    /* The nodes refuse an optional field where it is not supported. */
    if (op->content_type != NULL)
        add_string(writer, ",\"content_type\":\"", NULL, bytes_of(op->content_type));
    if (op->ttl_s != 0) add_number(writer, ",\"ttl\":", op->ttl_s, "");
    if (op->lease != 0) add_number(writer, ",\"lease\":\"", (int64_t)op->lease, "\"");
    if (op->keeps_expiry) add(writer, ",\"keep_expiry\":true");
    add(writer, "}");
}

/* ---- the whole ---- */

char *client_txn_finish(struct client_txn *txn)
{
    static const char *const heads[] = {"{\"if\":[", "],\"then\":[", "],\"else\":["};
    const size_t *bytes = txn->size.list_bytes;
    size_t count = sizeof "]}";
    for (size_t i = 0; i < CLIENT_TXN_LISTS_COUNT; i++) count += strlen(heads[i]) + bytes[i];

    char *json = txn->has_failed ? NULL : malloc(count);
    if (json != NULL) {
        char *at = json;
        for (size_t i = 0; i < CLIENT_TXN_LISTS_COUNT; i++) {
            at = stpcpy(at, heads[i]);
            if (bytes[i] > 0) at = mempcpy(at, txn->lists[i], bytes[i]);
        }
        memcpy(at, "]}", sizeof "]}");
    }
    client_txn_clear(txn);
    return json;
}

void client_txn_clear(struct client_txn *txn)
{
    for (size_t i = 0; i < CLIENT_TXN_LISTS_COUNT; i++) free(txn->lists[i]);
    *txn = (struct client_txn){};
}

/* ---- sending ---- */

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

char *client_encode_transaction(const struct trilith_transaction *txn)
{
    struct client_txn built = {};
    for (size_t i = 0; i < txn->conditions_count; i++)
        client_txn_add_condition(&built, &txn->conditions[i]);
    for (size_t i = 0; i < txn->then_ops_count; i++)
        client_txn_add_op(&built, CLIENT_TXN_THEN, &txn->then_ops[i]);
    for (size_t i = 0; i < txn->else_ops_count; i++)
        client_txn_add_op(&built, CLIENT_TXN_ELSE, &txn->else_ops[i]);
    return client_txn_finish(&built);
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
