/* message.h - the messages of etcd.proto in their two encodings.
 *
 * Role:       protobuf-c implements protobuf. JSON is converted by walking its descriptors, with
 *             the rules of etcd's gateway (docs/etcd.md).
 * Thread:     pure.
 * Ownership:  a decoded message is in the pool, and borrows nothing from its source.
 */

#ifndef TL_HTTP_ETCD_MESSAGE_H
#define TL_HTTP_ETCD_MESSAGE_H

#include "../syntax/syntax.h"
#include "src/http/etcd/etcd.pb-c.h"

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

/* protobuf-c recurses without a limit, but it allocates memory at each level. */
#define MESSAGE_BLOCKS_MAX 2048u
#define MESSAGE_BYTES_MAX (4u * 1024u * 1024u)

/* The memory of one decoded message. The caller sets `pool`, and zeroes the rest. */
struct message_arena {
    h2o_mem_pool_t *pool;
    uint32_t blocks_count;
    size_t bytes;
    bool is_exhausted; /* the message has exceeded one of the limits */
};

/* Returns NULL if the source is malformed or the arena is exhausted. Is safe for any bytes. */
ProtobufCMessage *message_decode(const ProtobufCMessageDescriptor *type, enum encoding encoding,
                                 struct bytes source, struct message_arena *arena);

/* ---- encoding ----
 *
 * A response may have many megabytes of rows, which must not be encoded in one turn of the loop. So
 * each row is encoded as an element when it is read, and the elements are spliced into the response
 * without a copy. */

#define SPLICES_MAX 128u

/* The large ranges that were left out of a text. */
struct splices {
    uint32_t count;
    struct splice {
        size_t at; /* the position in the text */
        struct bytes bytes;
    } all[SPLICES_MAX];
};

/* Appends the message. If `splices` is NULL, the text gets all of its bytes. */
void message_add(struct text *text, enum encoding encoding, const ProtobufCMessage *message,
                 struct splices *splices);
/* These functions append an element of the field with the given number, which is below 16. */
void message_add_element(struct text *text, enum encoding encoding, uint32_t number,
                         const ProtobufCMessage *element);
void message_add_bytes_element(struct text *text, enum encoding encoding, uint32_t number,
                               struct bytes element);
/* Makes the elements, which are borrowed and may be none, the value of a field of the message. This
 * works for one field of each message. */
void message_set_elements(h2o_mem_pool_t *pool, ProtobufCMessage *message, uint32_t number,
                          struct bytes elements);

/* ---- the files of this module use these functions ---- */

void *message_alloc(struct message_arena *arena, size_t bytes); /* NULL: the arena is exhausted */
ProtobufCMessage *message_decode_json(const ProtobufCMessageDescriptor *type, struct bytes source,
                                      struct message_arena *arena);
void message_add_json(struct text *text, const ProtobufCMessage *message, struct splices *splices);
void splices_add(struct splices *splices, struct text *text, struct bytes bytes);

#endif
