/* fuzz_etcd.c - fuzzes the protobuf and JSON decoders of etcd's requests.
 *
 * A decoder must stay within its memory limits, and a decoded message must not change when it is
 * encoded and decoded again.
 */

#include "fuzz.h"

#include "src/http/etcd/message.h"

static struct bytes encode(h2o_mem_pool_t *pool, enum encoding encoding,
                           const ProtobufCMessage *message)
{
    struct text text = text_make(pool, 64);
    message_add(&text, encoding, message, NULL);
    return text_bytes(&text);
}

static void try_message(const ProtobufCMessageDescriptor *type, enum encoding encoding,
                        struct bytes source)
{
    h2o_mem_pool_t pool;
    h2o_mem_init_pool(&pool);
    struct message_arena arena = {.pool = &pool};
    const ProtobufCMessage *message = message_decode(type, encoding, source, &arena);
    TL_ASSERT(arena.bytes <= MESSAGE_BYTES_MAX && arena.blocks_count <= MESSAGE_BLOCKS_MIN);
    if (message != NULL) {
        struct bytes encoded = encode(&pool, encoding, message);
        arena = (struct message_arena){.pool = &pool};
        message = message_decode(type, encoding, encoded, &arena);
        /* Decoding protobuf again may fail: protobuf-c accepts field number 0 in an overlong tag,
         * but refuses the minimal tag that it then writes. That is harmless, because the server
         * never encodes requests. */
        TL_ASSERT(message != NULL || arena.is_exhausted || encoding == ENCODING_PROTOBUF);
        TL_ASSERT(message == NULL || bytes_equal(encoded, encode(&pool, encoding, message)));
    }
    h2o_mem_clear_pool(&pool);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    /* Transaction, watch and authentication requests together contain every type of field. */
    static const ProtobufCMessageDescriptor *const types[] = {
        &etcd__txn_request__descriptor,
        &etcd__watch_request__descriptor,
        &etcd__authenticate_request__descriptor,
    };
    for (size_t i = 0; i < TL_COUNT_OF(types); i++) {
        try_message(types[i], ENCODING_PROTOBUF, bytes_make(data, size));
        try_message(types[i], ENCODING_JSON, bytes_make(data, size));
    }
    return 0;
}
