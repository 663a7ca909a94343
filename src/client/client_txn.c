/* client_txn.c - transactions: sends one that is given as JSON or as structs. */

#include <jansson.h>
#include <stdlib.h>
#include <string.h>

#include "client_internal.h"
#include "trilith/client/client_txn.h"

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
