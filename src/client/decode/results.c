/* results.c - decodes the responses of incr, scans, transactions and versions. */

#include <stdlib.h>
#include <string.h>

#include "../client_internal.h"
#include "members.h"
#include "trilith/base/base64.h"
#include "trilith/client/client_results.h"
#include "trilith/encoding/binary_page.h"
#include "trilith/encoding/json.h"

/* The header of a decoded response, which is one allocation: this struct, an array of results, and
 * then the keys and values. The strings need no more space than they had in the body. */
struct trilith_decoded {
    enum { DECODED_PAGE, DECODED_TXN, DECODED_VERSIONS } kind;
    struct trilith_page page;
    uint64_t *sizes; /* client_page_value_bytes() of each item; NULL without a list */
    struct trilith_txn_result txn;
    struct trilith_versions_page versions;
};

struct decoder {
    struct json_members root;
    struct trilith_decoded *block;
    uint8_t *free_space; /* where the next decoded string is stored */
    bool is_malformed;
};

/* Reads the members of a successful response. Any other response has none. */
static void parse_body(const struct trilith_response *response, struct json_members *out_root)
{
    const struct bytes body = bytes_make(response->body, response->body_bytes);
    out_root->count = 0;
    if (body.data == NULL || response->http_status / 100 != 2 || !json_is_valid(body)) return;
    struct json_reader reader = json_reader_make(body);
    client_members_read(&reader, out_root);
}

/* ---- members ---- */

static uint64_t number_of(const struct json_members *object, const char *name)
{
    uint64_t number = 0;
    (void)client_member_integer(members_find(object, name, JSON_KIND_NUMBER), &number);
    return number;
}

/* Returns whether the member has exactly this JSON, or is a string with this content. */
static bool member_is(const struct json_members *object, const char *name, enum json_kind kind,
                      const char *text)
{
    const struct json_member *member = members_find(object, name, kind);
    return member != NULL && text_is(member->text.raw, text);
}

static bool is_true(const struct json_members *object, const char *name)
{
    return member_is(object, name, JSON_KIND_BOOL, "true");
}

static size_t elements_count_of(const struct json_member *array)
{
    return array != NULL ? array->elements_count : 0;
}

/* Reads the next element of an array. Returns false at its end. */
static bool next_object(struct json_reader *elements, struct json_members *out_object)
{
    if (!json_reader_more(elements)) return false;
    client_members_read(elements, out_object);
    return true;
}

/* ---- the decoded response ---- */

/* Allocates the memory for a decoded response. Returns the zeroed array of results within it, or
 * NULL if memory is exhausted. */
static void *decoder_allocate(struct decoder *decoder, const struct trilith_response *response,
                              size_t array_bytes)
{
    decoder->block = malloc(sizeof *decoder->block + array_bytes + response->body_bytes);
    if (decoder->block == NULL) return NULL;
    memset(decoder->block, 0, sizeof *decoder->block + array_bytes);
    decoder->free_space = (uint8_t *)(decoder->block + 1) + array_bytes;
    return decoder->block + 1;
}

/* Attaches the decoded result to the response. Returns false if decoding has failed. */
static bool decoder_finish(struct decoder *decoder, struct trilith_response *response)
{
    if (decoder->block == NULL || decoder->is_malformed) {
        free(decoder->block);
        return false;
    }
    response->decoded = decoder->block;
    return true;
}

/* Returns a copy of the JSON member `name`, or NULL if it is not a string. The string is decoded
 * from base64 if the member named by `marker` has the value "base64". */
static const char *decoder_read_string(struct decoder *decoder, const struct json_members *object,
                                       const char *name, const char *marker, size_t *out_bytes)
{
    const struct json_member *member = members_find(object, name, JSON_KIND_STRING);
    *out_bytes = 0;
    if (member == NULL) return NULL;

    uint8_t *copy = decoder->free_space;
    const bool is_base64 = marker != NULL && member_is(object, marker, JSON_KIND_STRING, "base64");
    struct bytes text = member->text.raw;
    if (member->text.has_escapes || !is_base64)
        text = bytes_make(copy, json_string_decode(member->text, copy));

    /* base64 can be decoded in place, because the output stays behind the input. */
    *out_bytes = text.count;
    if (is_base64 && !base64_decode(text, copy, out_bytes)) {
        decoder->is_malformed = true;
        *out_bytes = 0;
    }
    copy[*out_bytes] = '\0';
    decoder->free_space += *out_bytes + 1;
    return (const char *)copy;
}

static void decoder_read_item(struct decoder *decoder, const struct json_members *object,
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
    (void)client_member_integer(members_find(object, "lease", JSON_KIND_STRING), &out_item->lease);
    if (out_item->key == NULL) decoder->is_malformed = true;
}

/* ---- counters, pages and transactions ---- */

bool trilith_incr_result(const struct trilith_response *response, int64_t *out_value)
{
    struct json_members root;
    parse_body(response, &root);
    const struct json_member *value = members_find(&root, "value", JSON_KIND_NUMBER);
    uint64_t bits;
    if (!client_member_integer(value, &bits)) return false;
    if (bits > INT64_MAX && value->text.raw.data[0] != '-') return false;
    *out_value = (int64_t)bits;
    return true;
}

/* Allocates the memory for a page of `count` items, whose sizes are not known yet. Returns NULL if
 * memory is exhausted. */
static struct trilith_item *allocate_page(struct decoder *decoder,
                                          const struct trilith_response *response, size_t count)
{
    struct trilith_item *items =
        decoder_allocate(decoder, response, count * (sizeof *items + sizeof(uint64_t)));
    if (items == NULL) return NULL;

    struct trilith_decoded *block = decoder->block;
    block->kind = DECODED_PAGE;
    block->page = (struct trilith_page){.items = items, .items_count = count, .keys_count = count};
    block->sizes = (uint64_t *)(items + count);
    for (size_t i = 0; i < count; i++) block->sizes[i] = UINT64_MAX;
    return items;
}

static void decode_json_page(struct decoder *decoder, const struct trilith_response *response)
{
    parse_body(response, &decoder->root);
    const struct json_member *array = members_find(&decoder->root, "items", JSON_KIND_ARRAY);
    uint64_t keys_count;
    if (!client_member_integer(members_find(&decoder->root, "count", JSON_KIND_NUMBER),
                               &keys_count)) {
        return;
    }
    struct trilith_item *items = allocate_page(decoder, response, elements_count_of(array));
    if (items == NULL) return;

    struct trilith_decoded *block = decoder->block;
    struct json_reader elements = client_member_elements(array);
    struct json_members item;
    for (size_t i = 0; next_object(&elements, &item); i++) {
        decoder_read_item(decoder, &item, &items[i]);
        (void)client_member_integer(members_find(&item, "bytes", JSON_KIND_NUMBER),
                                    &block->sizes[i]);
    }

    if (array == NULL) block->sizes = NULL;
    block->page.keys_count = keys_count;
    block->page.next = decoder_read_string(decoder, &decoder->root, "next", "next_encoding",
                                           &block->page.next_bytes);
}

/* Returns a copy that ends with a NUL. The heads in the page leave space for these NULs. */
static const char *decoder_copy(struct decoder *decoder, struct bytes source)
{
    char *copy = memcpy(decoder->free_space, source.data, source.count);
    copy[source.count] = '\0';
    decoder->free_space += source.count + 1;
    return copy;
}

static void decode_binary_page(struct decoder *decoder, const struct trilith_response *response)
{
    if (response->http_status / 100 != 2 || response->body_bytes < BINARY_PAGE_HEAD_BYTES) return;
    const struct binary_page_head head = binary_page_get_head(response->body);
    struct bytes rest =
        bytes_skip(bytes_make(response->body, response->body_bytes), BINARY_PAGE_HEAD_BYTES);
    if (head.items_count > rest.count / BINARY_ITEM_HEAD_BYTES) return;
    struct trilith_item *items = allocate_page(decoder, response, head.items_count);
    if (items == NULL) return;

    size_t count = 0;
    for (struct binary_item item; count < head.items_count && binary_item_next(&rest, &item);) {
        items[count++] = (struct trilith_item){
            .key = decoder_copy(decoder, item.key),
            .key_bytes = item.key.count,
            .value = item.revision != 0 ? decoder_copy(decoder, item.value) : NULL,
            .value_bytes = item.value.count,
            .content_type =
                item.content_type.count > 0 ? decoder_copy(decoder, item.content_type) : NULL,
            .revision = item.revision,
            .version = item.version,
            .ttl_s = item.ttl_s,
            .lease = item.lease,
        };
    }

    decoder->is_malformed = count < head.items_count || rest.count != head.next_bytes;
    decoder->block->page.next = rest.count > 0 ? decoder_copy(decoder, rest) : NULL;
    decoder->block->page.next_bytes = rest.count;
}

const struct trilith_page *trilith_scan_result(struct trilith_response *response)
{
    if (response->decoded != NULL)
        return response->decoded->kind == DECODED_PAGE ? &response->decoded->page : NULL;

    struct decoder decoder = {};
    if (strcmp(response->content_type, BINARY_PAGE_TYPE) == 0) {
        decode_binary_page(&decoder, response);
    } else {
        decode_json_page(&decoder, response);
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

static void decoder_read_result(struct decoder *decoder, const struct json_members *object,
                                struct trilith_op_result *out_result)
{
    decoder_read_item(decoder, object, &out_result->item);
    out_result->existed =
        is_true(object, "exists") || is_true(object, "replaced") || is_true(object, "deleted");
    if (member_is(object, "exists", JSON_KIND_BOOL, "false") ||
        member_is(object, "deleted", JSON_KIND_BOOL, "false")) {
        out_result->item.revision = TRILITH_REVISION_ABSENT;
    }
    const bool has_length = members_find(object, "length", JSON_KIND_NUMBER) != NULL;
    out_result->number = (int64_t)number_of(object, has_length ? "length" : "value");
}

const struct trilith_txn_result *trilith_txn_result(struct trilith_response *response)
{
    if (response->decoded != NULL)
        return response->decoded->kind == DECODED_TXN ? &response->decoded->txn : NULL;

    struct decoder decoder = {};
    parse_body(response, &decoder.root);
    const struct json_member *array = members_find(&decoder.root, "results", JSON_KIND_ARRAY);
    const size_t count = elements_count_of(array);
    struct trilith_op_result *results =
        members_find(&decoder.root, "succeeded", JSON_KIND_BOOL) != NULL
            ? decoder_allocate(&decoder, response, count * sizeof *results)
            : NULL;

    if (results != NULL) {
        struct json_reader elements = client_member_elements(array);
        struct json_members result;
        for (size_t i = 0; next_object(&elements, &result); i++)
            decoder_read_result(&decoder, &result, &results[i]);
        decoder.block->kind = DECODED_TXN;
        decoder.block->txn =
            (struct trilith_txn_result){.succeeded = is_true(&decoder.root, "succeeded"),
                                        .revision = number_of(&decoder.root, "revision"),
                                        .results = array != NULL ? results : NULL,
                                        .results_count = count};
    }

    return decoder_finish(&decoder, response) ? &response->decoded->txn : NULL;
}

/* ---- lasting versions ---- */

static enum trilith_change decoder_read_change(struct decoder *decoder,
                                               const struct json_members *object)
{
    static const char *const names[] = {[TRILITH_CHANGE_PUT] = "put",
                                        [TRILITH_CHANGE_DELETE] = "delete",
                                        [TRILITH_CHANGE_EXPIRE] = "expire",
                                        [TRILITH_CHANGE_TOUCH] = "touch"};
    for (size_t i = 0; i < sizeof names / sizeof names[0]; i++) {
        if (member_is(object, "change", JSON_KIND_STRING, names[i])) return (enum trilith_change)i;
    }
    decoder->is_malformed = true;
    return TRILITH_CHANGE_PUT;
}

static struct trilith_version decoder_read_version(struct decoder *decoder,
                                                   const struct json_members *object)
{
    size_t author_bytes;
    return (struct trilith_version){
        .revision = number_of(object, "revision"),
        .time_us = number_of(object, "time_us"),
        .change = decoder_read_change(decoder, object),
        .author = decoder_read_string(decoder, object, "author", NULL, &author_bytes),
        .value_bytes = (size_t)number_of(object, "bytes"),
        .attempt_us = number_of(object, "attempt_us"),
        .has_expiry = is_true(object, "expires"),
        .is_purged = is_true(object, "purged"),
        .is_adopted = is_true(object, "adopted"),
        .is_repeated = is_true(object, "repeated"),
    };
}

/* Decodes an index, and stores its versions in `versions`, which has capacity for them. */
static void decoder_read_index(struct decoder *decoder, const struct json_members *object,
                               struct trilith_version *versions,
                               struct trilith_version_index *out_index)
{
    const struct json_member *array = members_find(object, "versions", JSON_KIND_ARRAY);
    struct json_reader elements = client_member_elements(array);
    struct json_members version;
    for (size_t i = 0; next_object(&elements, &version); i++)
        versions[i] = decoder_read_version(decoder, &version);

    size_t author_bytes;
    out_index->key =
        decoder_read_string(decoder, object, "key", "key_encoding", &out_index->key_bytes);
    out_index->versions = versions;
    out_index->versions_count = elements_count_of(array);
    out_index->first_us = number_of(object, "first_us");
    out_index->first_revision = number_of(object, "first_revision");
    out_index->purged_us = number_of(object, "purged_us");
    out_index->purged_by = decoder_read_string(decoder, object, "purged_by", NULL, &author_bytes);
    if (out_index->key == NULL || out_index->versions_count == 0) decoder->is_malformed = true;
}

static size_t versions_count_of(const struct json_members *index)
{
    return elements_count_of(members_find(index, "versions", JSON_KIND_ARRAY));
}

/* Decodes the array of indexes into the decoder's block. Without an array, the root is an index. */
static void decoder_read_indexes(struct decoder *decoder, const struct trilith_response *response,
                                 const struct json_member *array)
{
    const size_t count = array != NULL ? array->elements_count : 1;
    size_t versions_count = array != NULL ? 0 : versions_count_of(&decoder->root);
    struct json_members index;
    for (struct json_reader elements = client_member_elements(array);
         next_object(&elements, &index);) {
        versions_count += versions_count_of(&index);
    }
    struct trilith_version_index *indexes =
        decoder_allocate(decoder, response,
                         count * sizeof *indexes + versions_count * sizeof(struct trilith_version));
    if (indexes == NULL) return;

    struct trilith_version *versions = (struct trilith_version *)(indexes + count);
    if (array == NULL) decoder_read_index(decoder, &decoder->root, versions, indexes);
    struct json_reader elements = client_member_elements(array);
    for (size_t i = 0; next_object(&elements, &index); i++) {
        decoder_read_index(decoder, &index, versions, &indexes[i]);
        versions += indexes[i].versions_count;
    }

    decoder->block->kind = DECODED_VERSIONS;
    struct trilith_versions_page *page = &decoder->block->versions;
    *page = (struct trilith_versions_page){.indexes = indexes, .indexes_count = count};
    page->next =
        decoder_read_string(decoder, &decoder->root, "next", "next_encoding", &page->next_bytes);
}

const struct trilith_versions_page *trilith_versions_result(struct trilith_response *response)
{
    if (response->decoded != NULL)
        return response->decoded->kind == DECODED_VERSIONS ? &response->decoded->versions : NULL;

    struct decoder decoder = {};
    parse_body(response, &decoder.root);
    const bool is_index = versions_count_of(&decoder.root) > 0;
    const struct json_member *array = members_find(&decoder.root, "items", JSON_KIND_ARRAY);
    if (is_index || array != NULL)
        decoder_read_indexes(&decoder, response, is_index ? NULL : array);
    return decoder_finish(&decoder, response) ? &response->decoded->versions : NULL;
}
