/* fuzz_http.c - fuzzes the checks of HTTP/1.1 request heads and chunked bodies, the JSON validator
 * and reader, and the parser of the body of /v1/txn.
 */

#include "fuzz.h"

#include <jansson.h>

#include "src/http/kv/txn_parse.h"
#include "src/http/protocol/chunks.h"
#include "src/http/protocol/head.h"
#include "src/http/syntax/text.h"
#include "trilith/base/utf8.h"
#include "trilith/encoding/json.h"
#include "trilith/encoding/json_reader.h"

/* A limit for the values of a transaction that is small enough for the fuzzer to exceed. */
#define SMALL_VALUE_BYTES 256u

/* Checks that a decision about a partly received request head stays the same when the rest of the
 * request has arrived. */
static void try_head(struct bytes whole, struct bytes beginning)
{
    struct head head;
    struct head first;
    const struct failure *failure = head_check(whole, &head);
    const struct failure *first_failure = head_check(beginning, &first);
    TL_ASSERT(head.bytes <= whole.count);
    TL_ASSERT(head.authorization_at + head.authorization_bytes <= head.bytes);
    if (first.bytes > 0) TL_ASSERT(first.bytes == head.bytes);
    if (first.bytes > 0 || first_failure != NULL) TL_ASSERT(first_failure == failure);
}

/* Checks that a chunked body has the same result whether it arrives in one piece or in two. */
static void try_chunks(struct bytes whole, struct bytes beginning)
{
    struct chunks chunks = {};
    struct chunks divided = {};
    chunks_check(&chunks, whole);
    chunks_check(&divided, beginning);
    chunks_check(&divided, bytes_skip(whole, beginning.count));
    TL_ASSERT(chunks.state == divided.state);
    TL_ASSERT(chunks.left == divided.left);
}

/* Checks that a JSON string is decoded as Jansson decodes it, also after it is escaped again. */
static void expect_same_string(h2o_mem_pool_t *pool, struct json_string string,
                               const json_t *expected)
{
    uint8_t *space = h2o_mem_alloc_pool(pool, string.raw.count);
    struct bytes decoded = bytes_make(space, json_string_decode(string, space));
    TL_ASSERT(bytes_equal(decoded,
                          bytes_make(json_string_value(expected), json_string_length(expected))));
    struct text text = text_make(pool, 16);
    text_add_string(&text, "\"");
    text_add_json(&text, decoded);
    text_add_string(&text, "\"");
    TL_ASSERT(text.count == text_json_bytes(decoded) + 2);
    json_t *copy = json_loadb(text.data, text.count, JSON_DECODE_ANY | JSON_ALLOW_NUL, NULL);
    TL_ASSERT(json_equal(copy, expected));
    json_decref(copy);
}

/* Compares the server's JSON validator and reader with the Jansson library. */
static void try_json(h2o_mem_pool_t *pool, struct bytes text)
{
    json_error_t error;
    json_t *expected =
        json_loadb((const char *)text.data, text.count, JSON_DECODE_ANY | JSON_ALLOW_NUL, &error);
    if (!json_is_valid(text)) {
        /* Jansson accepts a NUL byte after a number or a keyword, although JSON does not. */
        TL_ASSERT(expected == NULL || memchr(text.data, 0, text.count) != NULL);
    } else if (expected == NULL) {
        /* Jansson refuses valid JSON that its own data structures cannot represent. */
        enum json_error_code code = json_error_code(&error);
        TL_ASSERT(code == json_error_numeric_overflow || code == json_error_null_byte_in_key ||
                  code == json_error_stack_overflow);
    } else {
        struct json_reader reader = json_reader_make(text);
        TL_ASSERT(json_is_valid(json_reader_value(&reader)));
        reader = json_reader_make(text);
        if (json_is_string(expected))
            expect_same_string(pool, json_reader_string(&reader), expected);
    }
    json_decref(expected);
}

/* Parses the body of /v1/txn. A refused transaction must have a client error with a message. An
 * accepted transaction must survive a round trip through the encoding of the Raft log. */
static void try_txn(h2o_mem_pool_t *pool, struct bytes body)
{
    struct failure failure;
    const struct txn *txn = txn_parse(pool, body, SMALL_VALUE_BYTES, &failure);
    if (txn == NULL) {
        TL_ASSERT(failure.status / 100 == 4 && utf8_is_valid(bytes_of(failure.message)));
        return;
    }
    struct buf *encoded = txn_encode(txn);
    struct txn *decoded;
    TL_ASSERT(encoded != NULL && txn_decode(buf_bytes(encoded), &decoded) == TL_OK);
    struct buf *copy = txn_encode(decoded);
    TL_ASSERT(bytes_equal(buf_bytes(encoded), buf_bytes(copy)));
    buf_release(copy);
    txn_destroy(decoded);
    buf_release(encoded);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    if (size == 0) return 0;
    struct bytes whole = bytes_make(data, size);
    struct bytes beginning = bytes_make(data, data[size - 1] * size / 256);
    try_head(whole, beginning);
    try_chunks(whole, beginning);
    h2o_mem_pool_t pool;
    h2o_mem_init_pool(&pool);
    try_json(&pool, whole);
    try_txn(&pool, whole);
    h2o_mem_clear_pool(&pool);
    return 0;
}
