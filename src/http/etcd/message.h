/* message.h - the messages of etcd.proto in their two encodings.
 *
 * Role:       protobuf-c implements protobuf. JSON is converted by walking its descriptors, with
 *             the rules of etcd's gateway (docs/etcd-differences.md).
 * Thread:     pure.
 * Ownership:  a decoded message is in the pool, and borrows nothing from its source.
 */

#ifndef TL_HTTP_ETCD_MESSAGE_H
#define TL_HTTP_ETCD_MESSAGE_H

#include "../syntax/syntax.h"
#include "src/encoding/etcd.pb-c.h"

enum encoding { ENCODING_PROTOBUF, ENCODING_JSON };

static inline struct bytes bytes_of_field(ProtobufCBinaryData field)
{
    return bytes_make(field.data, field.len);
}

static inline ProtobufCBinaryData field_of_bytes(struct bytes bytes)
{
    return (ProtobufCBinaryData){.len = bytes.count, .data = (uint8_t *)bytes.data};
}

/* ---- decoding ---- */

/* Limits on the allocations for one decoded message. A transaction needs up to 11 blocks for each
 * position of its three lists. */
#define MESSAGE_BLOCKS_PER_OP 16u
#define MESSAGE_BLOCKS_MIN (MESSAGE_BLOCKS_PER_OP * TXN_LIST_MAX)
#define MESSAGE_BYTES_MAX (4u * 1024u * 1024u)

/* The memory of one decoded message. The caller sets `pool`, may set blocks_max, and zeroes the
 * rest. */
struct message_arena {
    h2o_mem_pool_t *pool;
    uint32_t blocks_max;  /* the limit of blocks, if it is above MESSAGE_BLOCKS_MIN */
    uintptr_t stack_base; /* the frame address at which the decoding began */
    uint32_t blocks_count;
    size_t bytes;
    bool is_exhausted; /* true if the message has exceeded one of the limits */
};

/* Decodes a message from untrusted bytes. Returns NULL if they are malformed, a string has a NUL,
 * or the arena is exhausted. */
ProtobufCMessage *message_decode(const ProtobufCMessageDescriptor *type, enum encoding encoding,
                                 struct bytes source, struct message_arena *arena);

/* ---- encoding ----
 *
 * A response may have many megabytes of rows, which must not be encoded in one turn of the loop. So
 * each row is encoded as an element when it is read, and the elements are spliced into the response
 * without a copy. */

#define SPLICES_MAX 128u

/* Large byte ranges that belong in an encoded text but were not copied into it. */
struct splices {
    uint32_t count;
    struct splice {
        size_t at; /* the offset in the text at which the bytes belong */
        struct bytes bytes;
    } all[SPLICES_MAX];
};

/* Appends the encoded message. Large ranges are recorded in `splices` instead of being copied,
 * unless `splices` is NULL. */
void message_add(struct text *text, enum encoding encoding, const ProtobufCMessage *message,
                 struct splices *splices);
/* Like message_add(), for a line of a JSON stream, which has the message as its member `result`. */
void message_add_result(struct text *text, const ProtobufCMessage *message,
                        struct splices *splices);
/* These functions append an element of the field with the given number, which is below 16. */
void message_add_element(struct text *text, enum encoding encoding, uint32_t number,
                         const ProtobufCMessage *element);
void message_add_bytes_element(struct text *text, enum encoding encoding, uint32_t number,
                               struct bytes element);
/* Returns the number of bytes that message_add_element() adds in protobuf. */
size_t message_element_bytes(const ProtobufCMessage *element);
/* Sets a field of the message to the pre-encoded elements, which are borrowed and may be empty.
 * Only one field of a message can be set this way. */
void message_set_elements(h2o_mem_pool_t *pool, ProtobufCMessage *message, uint32_t number,
                          struct bytes elements);

/* ---- the files of this module use these functions ---- */

/* Allocates from the arena. Returns NULL if the arena is exhausted. */
void *message_alloc(struct message_arena *arena, size_t bytes);
ProtobufCMessage *message_decode_json(const ProtobufCMessageDescriptor *type, struct bytes source,
                                      struct message_arena *arena);
/* Adds the fields of the message to the open JSON object. */
void message_add_members(struct text *text, const ProtobufCMessage *message,
                         struct splices *splices);
void splices_add(struct splices *splices, struct text *text, struct bytes bytes);

#endif
