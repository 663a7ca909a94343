/* message.c - encodes and decodes protobuf, and has the code that protobuf and JSON share.
 *
 * In both encodings an element begins with one byte that separates it from the previous one: the
 * field's tag or a comma. message_set_elements() stores the elements without the first such byte as
 * an unknown field, which protobuf-c writes after a tag.
 */

#include "message.h"

#define SPLICED_BYTES_MIN 4096u /* shorter ranges are copied instead of spliced */
#define VARINT_BYTES_MAX 10u
#define STACK_BYTES_MAX (256u * 1024u) /* the stack that protobuf-c may use for one message */

/* ---- decoding ---- */

void *message_alloc(struct message_arena *arena, size_t bytes)
{
    arena->is_exhausted |= arena->blocks_count == TL_MAX(arena->blocks_max, MESSAGE_BLOCKS_MIN) ||
                           bytes > MESSAGE_BYTES_MAX - arena->bytes;
    if (arena->is_exhausted) return NULL;
    arena->blocks_count++;
    arena->bytes += bytes;
    return h2o_mem_alloc_pool(arena->pool, bytes);
}

/* protobuf-c recurses without a limit, but allocates at each level, so this function limits the
 * depth. */
static void *allocate(void *context, size_t bytes)
{
    struct message_arena *arena = context;
    uintptr_t here = (uintptr_t)__builtin_frame_address(0), base = arena->stack_base;
    arena->is_exhausted |= TL_MAX(here, base) - TL_MIN(here, base) > STACK_BYTES_MAX;
    return message_alloc(arena, bytes);
}

static void release(void *arena, void *block)
{
    (void)arena;
    (void)block; /* the pool frees the block */
}

static bool has_strings(const ProtobufCMessageDescriptor *type)
{
    for (unsigned i = 0; i < type->n_fields; i++) {
        if (type->fields[i].type == PROTOBUF_C_TYPE_STRING) return true;
    }
    return false;
}

/* Returns whether no string of the message has a NUL, at which it would be cut off. protobuf-c
 * keeps the length only of unknown fields, so the message is decoded as one without fields. No
 * request has strings in nested messages. */
static bool are_strings_whole(const ProtobufCMessageDescriptor *type, struct bytes source,
                              ProtobufCAllocator *allocator)
{
    const ProtobufCMessage *raw =
        protobuf_c_message_unpack(&etcd__empty__descriptor, allocator, source.count, source.data);
    for (unsigned i = 0; raw != NULL && i < raw->n_unknown_fields; i++) {
        const ProtobufCMessageUnknownField *value = &raw->unknown_fields[i];
        const ProtobufCFieldDescriptor *field =
            protobuf_c_message_descriptor_get_field(type, value->tag);
        if (field == NULL || field->type != PROTOBUF_C_TYPE_STRING) continue;
        /* The data begins with the length, which has a zero byte only for an empty string. */
        if (value->len > 1 && memchr(value->data, 0, value->len) != NULL) return false;
    }
    return raw != NULL;
}

ProtobufCMessage *message_decode(const ProtobufCMessageDescriptor *type, enum encoding encoding,
                                 struct bytes source, struct message_arena *arena)
{
    if (encoding == ENCODING_JSON) return message_decode_json(type, source, arena);
    arena->stack_base = (uintptr_t)__builtin_frame_address(0);
    ProtobufCAllocator allocator = {.alloc = allocate, .free = release, .allocator_data = arena};
    if (has_strings(type) && !are_strings_whole(type, source, &allocator)) return NULL;
    return protobuf_c_message_unpack(type, &allocator, source.count, source.data);
}

/* ---- encoding ---- */

void splices_add(struct splices *splices, struct text *text, struct bytes bytes)
{
    if (splices == NULL || splices->count == SPLICES_MAX || bytes.count < SPLICED_BYTES_MIN) {
        text_add(text, bytes);
    } else {
        splices->all[splices->count++] = (struct splice){.at = text->count, .bytes = bytes};
    }
}

struct output {
    ProtobufCBuffer base;
    struct text *text;
    struct splices *splices;
};

/* Receives output from protobuf-c. A long range is always a field of the message, so it stays valid
 * and can be spliced without a copy. */
static void append(ProtobufCBuffer *base, size_t count, const uint8_t *data)
{
    struct output *output = TL_CONTAINER_OF(base, struct output, base);
    splices_add(output->splices, output->text, bytes_make(data, count));
}

static void add_packed(struct text *text, const ProtobufCMessage *message, size_t bytes)
{
    if (!text_reserve(text, bytes)) return;
    text->count += protobuf_c_message_pack(message, (uint8_t *)text->data + text->count);
}

void message_add(struct text *text, enum encoding encoding, const ProtobufCMessage *message,
                 struct splices *splices)
{
    if (encoding == ENCODING_JSON) {
        json_begin_document(text);
        message_add_members(text, message, splices);
        json_end_object(text);
        return;
    }
    size_t bytes = protobuf_c_message_get_packed_size(message);
    if (splices == NULL || bytes < SPLICED_BYTES_MIN) {
        add_packed(text, message, bytes);
        return;
    }
    struct output output = {.base.append = append, .text = text, .splices = splices};
    (void)protobuf_c_message_pack_to_buffer(message, &output.base);
}

void message_add_result(struct text *text, const ProtobufCMessage *message, struct splices *splices)
{
    json_begin_document(text);
    json_begin_object(text, "result");
    message_add_members(text, message, splices);
    json_end_object(text);
    json_end_object(text);
    text_add_string(text, "\n");
}

static void add_tag_and_length(struct text *text, uint32_t number, size_t length)
{
    TL_ASSERT(number < 16);
    uint8_t head[1 + VARINT_BYTES_MAX] = {
        (uint8_t)(number << 3 | PROTOBUF_C_WIRE_TYPE_LENGTH_PREFIXED)};
    size_t count = 1;
    for (; length >= 0x80; length >>= 7) head[count++] = (uint8_t)(length | 0x80);
    head[count++] = (uint8_t)length;
    text_add(text, bytes_make(head, count));
}

void message_add_element(struct text *text, enum encoding encoding, uint32_t number,
                         const ProtobufCMessage *element)
{
    if (encoding == ENCODING_JSON) {
        json_resume(text);
        json_begin_object(text, NULL);
        message_add_members(text, element, NULL);
        json_end_object(text);
        return;
    }
    size_t bytes = protobuf_c_message_get_packed_size(element);
    add_tag_and_length(text, number, bytes);
    add_packed(text, element, bytes);
}

size_t message_element_bytes(const ProtobufCMessage *element)
{
    size_t length = protobuf_c_message_get_packed_size(element);
    size_t bytes = 2 + length; /* with the tag, and the last byte of the length */
    for (; length >= 0x80; length >>= 7) bytes++;
    return bytes;
}

void message_add_bytes_element(struct text *text, enum encoding encoding, uint32_t number,
                               struct bytes element)
{
    if (encoding == ENCODING_JSON) {
        json_resume(text);
        json_write_base64(text, NULL, element);
    } else {
        add_tag_and_length(text, number, element.count);
        text_add(text, element);
    }
}

void message_set_elements(h2o_mem_pool_t *pool, ProtobufCMessage *message, uint32_t number,
                          struct bytes elements)
{
    if (elements.count == 0) return;
    message->n_unknown_fields = 1;
    message->unknown_fields = h2o_mem_alloc_pool(pool, sizeof *message->unknown_fields);
    *message->unknown_fields = (ProtobufCMessageUnknownField){
        .tag = number,
        .wire_type = PROTOBUF_C_WIRE_TYPE_LENGTH_PREFIXED,
        .len = elements.count - 1,
        .data = (uint8_t *)elements.data + 1,
    };
}
