/* message_json.c - converts between JSON and the structs of protobuf-c.
 *
 * The conversion handles the field types that etcd.proto uses: 64-bit integers, bool, enums,
 * strings, bytes and messages.
 */

#include <ctype.h>

#include "message.h"
#include "trilith/encoding/json_reader.h"

/* The nesting limit of messages. A transaction needs two for each level. */
#define DEPTH_MAX (4u * TXN_DEPTH_MAX)

static size_t value_bytes(const ProtobufCFieldDescriptor *field)
{
    switch (field->type) {
    case PROTOBUF_C_TYPE_BOOL:
        return sizeof(protobuf_c_boolean);
    case PROTOBUF_C_TYPE_ENUM:
        return sizeof(int);
    case PROTOBUF_C_TYPE_BYTES:
        return sizeof(ProtobufCBinaryData);
    case PROTOBUF_C_TYPE_STRING:
    case PROTOBUF_C_TYPE_MESSAGE:
        return sizeof(void *);
    default:
        TL_ASSERT(field->type == PROTOBUF_C_TYPE_INT64 || field->type == PROTOBUF_C_TYPE_UINT64);
        return sizeof(uint64_t);
    }
}

static void *member_at(const ProtobufCMessage *message, size_t offset)
{
    return (char *)message + offset;
}

static bool is_in_oneof(const ProtobufCFieldDescriptor *field)
{
    return (field->flags & PROTOBUF_C_FIELD_FLAG_ONEOF) != 0;
}

/* ---- decoding ---- */

struct decoder {
    struct json_reader reader;
    struct message_arena *arena;
    uint32_t depth;
};

static bool is_lower_camel_case_of(struct bytes name, const char *snake_case)
{
    size_t at = 0;
    for (const char *next = snake_case; *next != '\0'; next++) {
        int expected = *next == '_' ? toupper(*++next) : *next;
        if (at == name.count || name.data[at++] != expected) return false;
    }
    return at == name.count;
}

static const ProtobufCFieldDescriptor *find_field(const ProtobufCMessageDescriptor *type,
                                                  struct bytes name)
{
    for (unsigned i = 0; i < type->n_fields; i++) {
        const char *own = type->fields[i].name;
        if (text_is(name, own) || is_lower_camel_case_of(name, own)) return &type->fields[i];
    }
    return NULL;
}

/* Returns the text of a number or of a string, or an empty text for other values. */
static struct bytes read_scalar(struct json_reader *reader)
{
    enum json_kind kind = json_reader_kind(reader);
    if (kind == JSON_KIND_STRING) return json_reader_string(reader).raw;
    return kind == JSON_KIND_NUMBER ? json_reader_number(reader) : bytes_make(NULL, 0);
}

static bool decode_enum(struct json_reader *reader, const ProtobufCEnumDescriptor *type,
                        int *out_value)
{
    struct bytes text = read_scalar(reader);
    for (unsigned i = 0; i < type->n_values; i++) {
        *out_value = type->values[i].value;
        if (text_is(text, type->values[i].name)) return true;
    }
    int64_t number;
    if (!parse_i64(text, &number) || number < INT32_MIN || number > INT32_MAX) return false;
    *out_value = (int)number;
    return true;
}

static bool decode_string(struct decoder *decoder, char **out_string)
{
    if (json_reader_kind(&decoder->reader) != JSON_KIND_STRING) return false;
    struct json_string string = json_reader_string(&decoder->reader);
    *out_string = message_alloc(decoder->arena, string.raw.count + 1);
    if (*out_string == NULL) return false;
    size_t count = json_string_decode(string, (uint8_t *)*out_string);
    (*out_string)[count] = '\0';
    return strlen(*out_string) == count;
}

static bool decode_bytes(struct decoder *decoder, ProtobufCBinaryData *out_bytes)
{
    if (json_reader_kind(&decoder->reader) != JSON_KIND_STRING) return false;
    struct json_string string = json_reader_string(&decoder->reader);
    struct bytes base64 = string.raw;
    out_bytes->data = message_alloc(decoder->arena, base64.count);
    if (out_bytes->data == NULL) return false;
    /* Some encoders escape the slash. The bytes are then decoded in place. */
    if (string.has_escapes) {
        base64 = bytes_make(out_bytes->data, json_string_decode(string, out_bytes->data));
    }
    return base64_decode(base64, out_bytes->data, &out_bytes->len);
}

static ProtobufCMessage *decode_message(struct decoder *decoder,
                                        const ProtobufCMessageDescriptor *type);

static bool decode_value(struct decoder *decoder, const ProtobufCFieldDescriptor *field,
                         void *out_value)
{
    struct json_reader *reader = &decoder->reader;
    switch (field->type) {
    case PROTOBUF_C_TYPE_INT64:
        return parse_i64(read_scalar(reader), out_value);
    case PROTOBUF_C_TYPE_UINT64:
        return parse_u64(read_scalar(reader), out_value);
    case PROTOBUF_C_TYPE_BOOL:
        if (json_reader_kind(reader) != JSON_KIND_BOOL) return false;
        *(protobuf_c_boolean *)out_value = json_reader_bool(reader);
        return true;
    case PROTOBUF_C_TYPE_ENUM:
        return decode_enum(reader, field->descriptor, out_value);
    case PROTOBUF_C_TYPE_STRING:
        return decode_string(decoder, out_value);
    case PROTOBUF_C_TYPE_BYTES:
        return decode_bytes(decoder, out_value);
    default:
        TL_ASSERT(field->type == PROTOBUF_C_TYPE_MESSAGE);
        *(ProtobufCMessage **)out_value = decode_message(decoder, field->descriptor);
        return *(ProtobufCMessage **)out_value != NULL;
    }
}

/* Decodes a repeated field. The array's capacity doubles whenever its count reaches a power of
 * two. */
static bool decode_array(struct decoder *decoder, const ProtobufCFieldDescriptor *field,
                         ProtobufCMessage *message)
{
    if (json_reader_kind(&decoder->reader) != JSON_KIND_ARRAY) return false;
    size_t bytes = value_bytes(field);
    size_t count = 0;
    char *values = NULL;
    for (json_reader_enter(&decoder->reader); json_reader_more(&decoder->reader); count++) {
        if ((count & (count - 1)) == 0) {
            char *grown = message_alloc(decoder->arena, TL_MAX(2 * count, 1u) * bytes);
            if (grown == NULL) return false;
            if (count > 0) memcpy(grown, values, count * bytes);
            values = grown;
        }
        if (!decode_value(decoder, field, values + count * bytes)) return false;
    }
    *(size_t *)member_at(message, field->quantifier_offset) = count;
    *(char **)member_at(message, field->offset) = values;
    return true;
}

static bool decode_member(struct decoder *decoder, ProtobufCMessage *message)
{
    struct json_reader *reader = &decoder->reader;
    const ProtobufCFieldDescriptor *field =
        find_field(message->descriptor, json_reader_name(reader).raw);
    if (field == NULL || json_reader_kind(reader) == JSON_KIND_NULL) {
        json_reader_skip(reader);
        return true;
    }
    if (field->label == PROTOBUF_C_LABEL_REPEATED) return decode_array(decoder, field, message);
    if (is_in_oneof(field)) *(uint32_t *)member_at(message, field->quantifier_offset) = field->id;
    return decode_value(decoder, field, member_at(message, field->offset));
}

static ProtobufCMessage *decode_message(struct decoder *decoder,
                                        const ProtobufCMessageDescriptor *type)
{
    if (json_reader_kind(&decoder->reader) != JSON_KIND_OBJECT) return NULL;
    decoder->arena->is_exhausted |= decoder->depth == DEPTH_MAX;
    ProtobufCMessage *message = message_alloc(decoder->arena, type->sizeof_message);
    if (message == NULL) return NULL;
    protobuf_c_message_init(type, message);
    decoder->depth++;
    for (json_reader_enter(&decoder->reader); json_reader_more(&decoder->reader);) {
        if (!decode_member(decoder, message)) return NULL;
    }
    decoder->depth--;
    return message;
}

ProtobufCMessage *message_decode_json(const ProtobufCMessageDescriptor *type, struct bytes source,
                                      struct message_arena *arena)
{
    if (source.count == 0) source = bytes_of("{}");
    if (!json_is_valid(source)) return NULL;
    struct decoder decoder = {.reader = json_reader_make(source), .arena = arena};
    return decode_message(&decoder, type);
}

/* ---- encoding ---- */

static void add_enum(struct text *text, const char *name, const ProtobufCEnumDescriptor *type,
                     int number)
{
    const ProtobufCEnumValue *value = protobuf_c_enum_descriptor_get_value(type, number);
    if (value != NULL) {
        json_write_plain(text, name, value->name);
    } else {
        json_write_i64(text, name, number);
    }
}

/* Adds a value of the field. `name` is NULL for an element of a repeated field. */
static void add_value(struct text *text, const char *name, const ProtobufCFieldDescriptor *field,
                      const void *value, struct splices *splices)
{
    switch (field->type) {
    case PROTOBUF_C_TYPE_MESSAGE:
        json_begin_object(text, name);
        message_add_members(text, *(const ProtobufCMessage *const *)value, splices);
        json_end_object(text);
        break;
    case PROTOBUF_C_TYPE_BOOL:
        json_write_bool(text, name, *(const protobuf_c_boolean *)value != 0);
        break;
    case PROTOBUF_C_TYPE_ENUM:
        add_enum(text, name, field->descriptor, *(const int *)value);
        break;
    case PROTOBUF_C_TYPE_INT64:
        json_begin_string(text, name);
        text_add_i64(text, *(const int64_t *)value);
        json_end_string(text);
        break;
    case PROTOBUF_C_TYPE_UINT64:
        json_write_u64_string(text, name, *(const uint64_t *)value);
        break;
    case PROTOBUF_C_TYPE_STRING:
        json_write_string(text, name, bytes_of(*(const char *const *)value));
        break;
    default:
        json_write_base64(text, name, bytes_of_field(*(const ProtobufCBinaryData *)value));
        break;
    }
}

/* Returns whether the field is encoded. Fields with their default value are left out, because
 * clients test for their presence. */
static bool is_present(const ProtobufCMessage *message, const ProtobufCFieldDescriptor *field)
{
    static const uint8_t zeros[sizeof(uint64_t)];
    const void *value = member_at(message, field->offset);
    const void *quantifier = member_at(message, field->quantifier_offset);
    if (field->label == PROTOBUF_C_LABEL_REPEATED) return *(const size_t *)quantifier > 0;
    if (is_in_oneof(field)) return *(const uint32_t *)quantifier == field->id;
    if (field->type == PROTOBUF_C_TYPE_BYTES) return ((const ProtobufCBinaryData *)value)->len > 0;
    if (field->type == PROTOBUF_C_TYPE_STRING) return **(const char *const *)value != '\0';
    return memcmp(value, zeros, value_bytes(field)) != 0;
}

static void add_array(struct text *text, const ProtobufCMessage *message,
                      const ProtobufCFieldDescriptor *field, struct splices *splices)
{
    size_t count = *(const size_t *)member_at(message, field->quantifier_offset);
    const char *values = *(char *const *)member_at(message, field->offset);
    json_begin_array(text, field->name);
    for (size_t i = 0; i < count; i++)
        add_value(text, NULL, field, values + i * value_bytes(field), splices);
    json_end_array(text);
}

void message_add_members(struct text *text, const ProtobufCMessage *message,
                         struct splices *splices)
{
    /* message_set_elements() stores encoded elements as an unknown field. */
    const ProtobufCMessageUnknownField *elements =
        message->n_unknown_fields > 0 ? message->unknown_fields : NULL;

    for (unsigned i = 0; i < message->descriptor->n_fields; i++) {
        const ProtobufCFieldDescriptor *field = &message->descriptor->fields[i];
        bool has_elements = elements != NULL && elements->tag == field->id;
        if (!has_elements && !is_present(message, field)) continue;

        bool is_array = field->label == PROTOBUF_C_LABEL_REPEATED;
        if (has_elements && is_array) {
            json_begin_array(text, field->name);
            splices_add(splices, text, bytes_make(elements->data, elements->len));
            json_end_array(text);
        } else if (has_elements) {
            json_begin_encoded(text, field->name);
            splices_add(splices, text, bytes_make(elements->data, elements->len));
        } else if (is_array) {
            add_array(text, message, field, splices);
        } else {
            add_value(text, field->name, field, member_at(message, field->offset), splices);
        }
    }
}
