/* client_results.c - decodes the JSON responses of incr, scans, transactions and versions. */

#include <jansson.h>
#include <stdlib.h>
#include <string.h>

#include "client_internal.h"
#include "trilith/base/base64.h"
#include "trilith/client/client_results.h"

/* The header of a decoded response, which is one allocation: this struct, an array of results, and
 * then the keys and values. The strings need no more space than they had in the JSON body. */
struct trilith_decoded {
    enum { DECODED_PAGE, DECODED_TXN, DECODED_VERSIONS } kind;
    struct trilith_page page;
    const uint64_t *sizes; /* client_page_value_bytes() of each item; NULL without a list */
    struct trilith_txn_result txn;
    struct trilith_versions_page versions;
};

struct decoder {
    json_t *root;
    struct trilith_decoded *block;
    uint8_t *free_space; /* where the next decoded string is stored */
    bool is_malformed;
};

static json_t *parse_body(const struct trilith_response *response)
{
    if (response->body == NULL || response->http_status / 100 != 2) return NULL;
    return json_loadb((const char *)response->body, response->body_bytes, JSON_ALLOW_NUL, NULL);
}

/* Allocates the memory for a decoded response. Returns the zeroed array of results within it, or
 * NULL if memory is exhausted. */
static void *decoder_allocate(struct decoder *decoder, const struct trilith_response *response,
                              size_t array_bytes)
{
    decoder->block = calloc(1, sizeof *decoder->block + array_bytes + response->body_bytes);
    if (decoder->block == NULL) return NULL;
    decoder->free_space = (uint8_t *)(decoder->block + 1) + array_bytes;
    return decoder->block + 1;
}

/* Frees the parsed JSON and attaches the decoded result to the response. Returns false if decoding
 * has failed. */
static bool decoder_finish(struct decoder *decoder, struct trilith_response *response)
{
    json_decref(decoder->root);
    if (decoder->block == NULL || decoder->is_malformed) {
        free(decoder->block);
        return false;
    }
    response->decoded = decoder->block;
    return true;
}

/* Returns a copy of the JSON member `name`, or NULL if it is not a string. The string is decoded
 * from base64 if the member named by `marker` has the value "base64". */
static const char *decoder_read_string(struct decoder *decoder, const json_t *object,
                                       const char *name, const char *marker, size_t *out_bytes)
{
    const json_t *member = json_object_get(object, name);
    *out_bytes = 0;
    if (!json_is_string(member)) return NULL;

    const struct bytes text = {(const uint8_t *)json_string_value(member),
                               json_string_length(member)};
    const char *encoding = marker != NULL ? json_string_value(json_object_get(object, marker)) : "";
    uint8_t *copy = decoder->free_space;
    if (encoding == NULL || strcmp(encoding, "base64") != 0) {
        memcpy(copy, text.data, text.count);
        *out_bytes = text.count;
    } else if (!base64_decode(text, copy, out_bytes)) {
        decoder->is_malformed = true;
        *out_bytes = 0;
    }

    copy[*out_bytes] = '\0';
    decoder->free_space += *out_bytes + 1;
    return (const char *)copy;
}

static uint64_t number_of(const json_t *object, const char *name)
{
    return (uint64_t)json_integer_value(json_object_get(object, name));
}

static void decoder_read_item(struct decoder *decoder, const json_t *object,
                              struct trilith_item *out_item)
{
    size_t type_bytes;
    out_item->key =
        decoder_read_string(decoder, object, "key", "key_encoding", &out_item->key_bytes);
    out_item->value =
        decoder_read_string(decoder, object, "value", "encoding", &out_item->value_bytes);
    out_item->content_type =
        decoder_read_string(decoder, object, "content_type", NULL, &type_bytes);
    out_item->revision = number_of(object, "revision");
    out_item->version = number_of(object, "version");
    out_item->ttl_s = number_of(object, "ttl");
    const char *lease = json_string_value(json_object_get(object, "lease"));
    out_item->lease = lease != NULL ? strtoull(lease, NULL, 10) : 0;
    if (out_item->key == NULL) decoder->is_malformed = true;
}

bool trilith_incr_result(const struct trilith_response *response, int64_t *out_value)
{
    json_t *root = parse_body(response);
    const json_t *value = json_object_get(root, "value");
    bool is_found = json_is_integer(value);
    if (is_found) *out_value = json_integer_value(value);
    json_decref(root);
    return is_found;
}

const struct trilith_page *trilith_scan_result(struct trilith_response *response)
{
    if (response->decoded != NULL)
        return response->decoded->kind == DECODED_PAGE ? &response->decoded->page : NULL;

    struct decoder decoder = {.root = parse_body(response)};
    const json_t *array = json_object_get(decoder.root, "items");
    size_t count = json_array_size(array);
    struct trilith_item *items =
        json_is_integer(json_object_get(decoder.root, "count"))
            ? decoder_allocate(&decoder, response, count * (sizeof *items + sizeof(uint64_t)))
            : NULL;

    if (items != NULL) {
        uint64_t *sizes = (void *)(items + count);
        for (size_t i = 0; i < count; i++) {
            const json_t *item = json_array_get(array, i);
            decoder_read_item(&decoder, item, &items[i]);
            sizes[i] =
                json_object_get(item, "bytes") != NULL ? number_of(item, "bytes") : UINT64_MAX;
        }
        decoder.block->sizes = json_is_array(array) ? sizes : NULL;
        decoder.block->kind = DECODED_PAGE;
        struct trilith_page *page = &decoder.block->page;
        *page = (struct trilith_page){
            .items = items, .items_count = count, .keys_count = number_of(decoder.root, "count")};
        page->next =
            decoder_read_string(&decoder, decoder.root, "next", "next_encoding", &page->next_bytes);
    }

    return decoder_finish(&decoder, response) ? &response->decoded->page : NULL;
}

bool client_page_has_items(const struct trilith_response *response)
{
    return response->decoded->sizes != NULL;
}

uint64_t client_page_value_bytes(const struct trilith_response *response, size_t index)
{
    return response->decoded->sizes[index];
}

static void decoder_read_result(struct decoder *decoder, const json_t *object,
                                struct trilith_op_result *out_result)
{
    decoder_read_item(decoder, object, &out_result->item);
    out_result->existed = json_is_true(json_object_get(object, "exists")) ||
                          json_is_true(json_object_get(object, "replaced")) ||
                          json_is_true(json_object_get(object, "deleted"));
    if (json_is_false(json_object_get(object, "exists")) ||
        json_is_false(json_object_get(object, "deleted"))) {
        out_result->item.revision = TRILITH_REVISION_ABSENT;
    }
    const json_t *length = json_object_get(object, "length");
    out_result->number =
        json_integer_value(length != NULL ? length : json_object_get(object, "value"));
}

const struct trilith_txn_result *trilith_txn_result(struct trilith_response *response)
{
    if (response->decoded != NULL)
        return response->decoded->kind == DECODED_TXN ? &response->decoded->txn : NULL;

    struct decoder decoder = {.root = parse_body(response)};
    const json_t *array = json_object_get(decoder.root, "results");
    const json_t *succeeded = json_object_get(decoder.root, "succeeded");
    size_t count = json_array_size(array);
    struct trilith_op_result *results =
        json_is_boolean(succeeded) ? decoder_allocate(&decoder, response, count * sizeof *results)
                                   : NULL;

    if (results != NULL) {
        for (size_t i = 0; i < count; i++) {
            decoder_read_result(&decoder, json_array_get(array, i), &results[i]);
        }
        decoder.block->kind = DECODED_TXN;
        decoder.block->txn =
            (struct trilith_txn_result){.succeeded = json_is_true(succeeded),
                                        .revision = number_of(decoder.root, "revision"),
                                        .results = json_is_array(array) ? results : NULL,
                                        .results_count = count};
    }

    return decoder_finish(&decoder, response) ? &response->decoded->txn : NULL;
}

/* ---- lasting versions ---- */

static enum trilith_change decoder_read_change(struct decoder *decoder, const json_t *object)
{
    static const char *const names[] = {[TRILITH_CHANGE_PUT] = "put",
                                        [TRILITH_CHANGE_DELETE] = "delete",
                                        [TRILITH_CHANGE_EXPIRE] = "expire",
                                        [TRILITH_CHANGE_TOUCH] = "touch"};
    const char *name = json_string_value(json_object_get(object, "change"));
    for (size_t i = 0; i < sizeof names / sizeof names[0] && name != NULL; i++) {
        if (strcmp(name, names[i]) == 0) return (enum trilith_change)i;
    }
    decoder->is_malformed = true;
    return TRILITH_CHANGE_PUT;
}

static struct trilith_version decoder_read_version(struct decoder *decoder, const json_t *object)
{
    size_t author_bytes;
    return (struct trilith_version){
        .revision = number_of(object, "revision"),
        .time_us = number_of(object, "time_us"),
        .change = decoder_read_change(decoder, object),
        .author = decoder_read_string(decoder, object, "author", NULL, &author_bytes),
        .value_bytes = (size_t)number_of(object, "bytes"),
        .attempt_us = number_of(object, "attempt_us"),
        .has_expiry = json_is_true(json_object_get(object, "expires")),
        .is_purged = json_is_true(json_object_get(object, "purged")),
        .is_adopted = json_is_true(json_object_get(object, "adopted")),
        .is_repeated = json_is_true(json_object_get(object, "repeated")),
    };
}

/* Decodes an index, and stores its versions in `versions`, which has capacity for them. */
static void decoder_read_index(struct decoder *decoder, const json_t *object,
                               struct trilith_version *versions,
                               struct trilith_version_index *out_index)
{
    const json_t *array = json_object_get(object, "versions");
    for (size_t i = 0; i < json_array_size(array); i++) {
        versions[i] = decoder_read_version(decoder, json_array_get(array, i));
    }

    size_t author_bytes;
    out_index->key =
        decoder_read_string(decoder, object, "key", "key_encoding", &out_index->key_bytes);
    out_index->versions = versions;
    out_index->versions_count = json_array_size(array);
    out_index->first_us = number_of(object, "first_us");
    out_index->first_revision = number_of(object, "first_revision");
    out_index->purged_us = number_of(object, "purged_us");
    out_index->purged_by = decoder_read_string(decoder, object, "purged_by", NULL, &author_bytes);
    if (out_index->key == NULL || out_index->versions_count == 0) decoder->is_malformed = true;
}

/* Decodes an array of indexes into the decoder's block. */
static void decoder_read_indexes(struct decoder *decoder, const struct trilith_response *response,
                                 const json_t *array)
{
    size_t count = json_array_size(array), versions_count = 0;
    for (size_t i = 0; i < count; i++) {
        versions_count += json_array_size(json_object_get(json_array_get(array, i), "versions"));
    }
    struct trilith_version_index *indexes =
        decoder_allocate(decoder, response,
                         count * sizeof *indexes + versions_count * sizeof(struct trilith_version));
    if (indexes == NULL) return;

    struct trilith_version *versions = (void *)(indexes + count);
    for (size_t i = 0; i < count; i++) {
        decoder_read_index(decoder, json_array_get(array, i), versions, &indexes[i]);
        versions += indexes[i].versions_count;
    }

    decoder->block->kind = DECODED_VERSIONS;
    struct trilith_versions_page *page = &decoder->block->versions;
    *page = (struct trilith_versions_page){.indexes = indexes, .indexes_count = count};
    page->next =
        decoder_read_string(decoder, decoder->root, "next", "next_encoding", &page->next_bytes);
}

const struct trilith_versions_page *trilith_versions_result(struct trilith_response *response)
{
    if (response->decoded != NULL)
        return response->decoded->kind == DECODED_VERSIONS ? &response->decoded->versions : NULL;

    struct decoder decoder = {.root = parse_body(response)};
    json_t *array = json_object_get(decoder.root, "versions") != NULL
                        ? json_pack("[O]", decoder.root)
                        : json_incref(json_object_get(decoder.root, "items"));
    if (json_is_array(array)) decoder_read_indexes(&decoder, response, array);
    json_decref(array);
    return decoder_finish(&decoder, response) ? &response->decoded->versions : NULL;
}
