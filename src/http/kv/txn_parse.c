/* txn_parse.c - parses the JSON of a transaction.
 *
 * Each object is first read into a table of all known fields. Then its kind determines the required
 * and the optional ones. Because no tree is built, each mebibyte of a body takes only a few
 * milliseconds of the loop.
 */

#include "txn_parse.h"

#include "../syntax/parse.h"
#include "../syntax/text.h"
#include "trilith/encoding/json.h"
#include "trilith/encoding/json_reader.h"

#define MESSAGE_BYTES 96u

enum field {
    FIELD_OP,
    FIELD_KEY,
    FIELD_KEY_ENCODING,
    FIELD_VALUE,
    FIELD_ENCODING,
    FIELD_CONTENT_TYPE,
    FIELD_BY,
    FIELD_REVISION,
    FIELD_VERSION,
    FIELD_EXISTS,
    FIELD_TTL,
    FIELD_LEASE,
    FIELD_KEEP_EXPIRY,
    FIELDS_COUNT
};

static const struct {
    const char *name;
    enum json_kind kind;
} fields[] = {
    [FIELD_OP] = {"op", JSON_KIND_STRING},
    [FIELD_KEY] = {"key", JSON_KIND_STRING},
    [FIELD_KEY_ENCODING] = {"key_encoding", JSON_KIND_STRING},
    [FIELD_VALUE] = {"value", JSON_KIND_STRING},
    [FIELD_ENCODING] = {"encoding", JSON_KIND_STRING},
    [FIELD_CONTENT_TYPE] = {"content_type", JSON_KIND_STRING},
    [FIELD_BY] = {"by", JSON_KIND_NUMBER},
    [FIELD_REVISION] = {"revision", JSON_KIND_NUMBER},
    [FIELD_VERSION] = {"version", JSON_KIND_NUMBER},
    [FIELD_EXISTS] = {"exists", JSON_KIND_BOOL},
    [FIELD_TTL] = {"ttl", JSON_KIND_NUMBER},
    [FIELD_LEASE] = {"lease", JSON_KIND_STRING},
    [FIELD_KEEP_EXPIRY] = {"keep_expiry", JSON_KIND_BOOL},
};

#define BIT(field) (1u << (field))
#define KEY_BITS (BIT(FIELD_KEY) | BIT(FIELD_KEY_ENCODING))
#define EXPIRY_BITS (BIT(FIELD_TTL) | BIT(FIELD_LEASE))
#define VALUE_BITS (BIT(FIELD_VALUE) | BIT(FIELD_ENCODING))

/* An object's fields as they were read. */
struct object {
    uint32_t present; /* BIT() of each field that was read */
    struct json_string strings[FIELDS_COUNT];
    struct bytes numbers[FIELDS_COUNT];
    bool flags[FIELDS_COUNT];
};

struct parse {
    h2o_mem_pool_t *pool;
    struct json_reader reader;
    uint32_t value_bytes_max;
    const char *list; /* "if", "then" or "else"; reported with `position` in errors */
    uint32_t position;
    struct failure *failure;
};

/* ---- errors ---- */

static bool refuse_as(struct parse *parse, int status, const char *code, const char *message)
{
    struct text text = text_make(parse->pool, MESSAGE_BYTES);
    if (parse->list != NULL) text_printf(&text, "%s[%u]: ", parse->list, parse->position);
    text_add_string(&text, message);
    text_add(&text, bytes_make("", 1));
    *parse->failure = (struct failure){.status = status, .code = code, .message = text.data};
    return false;
}

static bool refuse(struct parse *parse, const char *message)
{
    return refuse_as(parse, 400, "bad_request", message);
}

static bool refuse_field(struct parse *parse, struct bytes name, const char *message)
{
    struct text text = text_make(parse->pool, MESSAGE_BYTES);
    text_add_name(&text, name);
    text_add_string(&text, message);
    text_add(&text, bytes_make("", 1));
    return refuse(parse, text.data);
}

/* Refuses a text that is not accepted as JSON, with the position of its first fault. */
static bool refuse_json(struct parse *parse, const char *subject, struct bytes json)
{
    char fault[JSON_FAULT_BYTES];
    json_format_fault(json, JSON_PLACE_FIRST, fault);
    struct text text = text_make(parse->pool, MESSAGE_BYTES);
    text_add_string(&text, subject);
    text_add(&text, bytes_make(fault, strlen(fault) + 1));
    return refuse_as(parse, 400, "invalid_json", text.data);
}

/* ---- one object ---- */

static enum field find_field(struct json_string name)
{
    uint32_t field = 0;
    while (field < FIELDS_COUNT && !json_string_is(name, fields[field].name)) field++;
    return (enum field)field;
}

static bool parse_field(struct parse *parse, struct object *object)
{
    static const char *const expectations[] = {[JSON_KIND_STRING] = " must be a string",
                                               [JSON_KIND_NUMBER] = " must be a number",
                                               [JSON_KIND_BOOL] = " must be true or false"};
    struct json_string name = json_reader_name(&parse->reader);
    enum field field = find_field(name);
    if (field == FIELDS_COUNT) return refuse_field(parse, name.raw, " is unknown");
    if ((object->present & BIT(field)) != 0) return refuse_field(parse, name.raw, " is repeated");
    if (json_reader_kind(&parse->reader) != fields[field].kind) {
        return refuse_field(parse, name.raw, expectations[fields[field].kind]);
    }
    object->present |= BIT(field);
    if (fields[field].kind == JSON_KIND_STRING) {
        object->strings[field] = json_reader_string(&parse->reader);
    } else if (fields[field].kind == JSON_KIND_NUMBER) {
        object->numbers[field] = json_reader_number(&parse->reader);
    } else {
        object->flags[field] = json_reader_bool(&parse->reader);
    }
    return true;
}

static bool parse_object(struct parse *parse, struct object *out_object)
{
    *out_object = (struct object){};
    if (json_reader_kind(&parse->reader) != JSON_KIND_OBJECT) {
        return refuse(parse, "the element must be an object");
    }
    json_reader_enter(&parse->reader);
    while (json_reader_more(&parse->reader)) {
        if (!parse_field(parse, out_object)) return false;
    }
    return true;
}

/* Returns the decoded string. Without escapes it is borrowed from the body, otherwise in the
 * pool. */
static struct bytes plain_string(struct parse *parse, struct json_string string)
{
    if (!string.has_escapes) return string.raw;
    uint8_t *bytes = h2o_mem_alloc_pool(parse->pool, string.raw.count);
    return bytes_make(bytes, json_string_decode(string, bytes));
}

/* Decodes the string in `field` with the encoding that the field `encoding` names. */
static bool decode_field(struct parse *parse, const struct object *object, enum field field,
                         enum field encoding, struct bytes *out_bytes)
{
    *out_bytes = plain_string(parse, object->strings[field]);
    if ((object->present & BIT(encoding)) == 0) return true;
    if (json_string_is(object->strings[encoding], "utf-8")) return true;
    if (!json_string_is(object->strings[encoding], "base64")) {
        return refuse_field(parse, bytes_of(fields[encoding].name), " is not utf-8 or base64");
    }
    uint8_t *bytes = h2o_mem_alloc_pool(parse->pool, out_bytes->count + 1);
    size_t count;
    if (!base64_decode(*out_bytes, bytes, &count)) {
        return refuse_field(parse, bytes_of(fields[field].name), " is malformed base64");
    }
    *out_bytes = bytes_make(bytes, count);
    return true;
}

static bool parse_key(struct parse *parse, const struct object *object, struct bytes *out_key)
{
    if ((object->present & BIT(FIELD_KEY)) == 0) return refuse(parse, "key is missing");
    if (!decode_field(parse, object, FIELD_KEY, FIELD_KEY_ENCODING, out_key)) return false;
    if (out_key->count == 0) return refuse(parse, "the key is empty");
    if (out_key->count > KEY_BYTES_MAX) return refuse(parse, "the key is longer than 4096 bytes");
    return true;
}

/* Refuses the object and returns false if it has a field that is not in `bits`. */
static bool has_only(struct parse *parse, const struct object *object, uint32_t bits)
{
    uint32_t others = object->present & ~bits;
    if (others == 0) return true;
    const char *name = fields[__builtin_ctz(others)].name;
    return refuse_field(parse, bytes_of(name), " is not allowed in this kind of element");
}

/* ---- conditions ---- */

static bool parse_condition_value(struct parse *parse, const struct object *object,
                                  struct txn_condition *out_condition)
{
    switch (out_condition->type) {
    case TXN_IF_REVISION:
        return parse_u64(object->numbers[FIELD_REVISION], &out_condition->number) ||
               refuse(parse, "revision must be an integer from 0 to 2^64 - 1");
    case TXN_IF_VERSION:
        return parse_u64(object->numbers[FIELD_VERSION], &out_condition->number) ||
               refuse(parse, "version must be an integer from 0 to 2^64 - 1");
    case TXN_IF_EXISTS:
        out_condition->number = object->flags[FIELD_EXISTS];
        return true;
    default:
        return decode_field(parse, object, FIELD_VALUE, FIELD_ENCODING, &out_condition->value);
    }
}

static bool parse_condition(struct parse *parse, void *item)
{
    static const struct {
        enum field field;
        enum txn_condition_type type;
        uint32_t bits;
    } kinds[] = {
        {FIELD_REVISION, TXN_IF_REVISION, KEY_BITS | BIT(FIELD_REVISION)},
        {FIELD_VERSION, TXN_IF_VERSION, KEY_BITS | BIT(FIELD_VERSION)},
        {FIELD_VALUE, TXN_IF_VALUE, KEY_BITS | VALUE_BITS},
        {FIELD_EXISTS, TXN_IF_EXISTS, KEY_BITS | BIT(FIELD_EXISTS)},
    };

    struct txn_condition *condition = item;
    struct object object;
    if (!parse_object(parse, &object)) return false;

    /* The first of these fields decides the kind. has_only() refuses a second one. */
    size_t kind = 0;
    while (kind < TL_COUNT_OF(kinds) && (object.present & BIT(kinds[kind].field)) == 0) kind++;
    if (kind == TL_COUNT_OF(kinds)) {
        return refuse(parse, "a condition must have one of revision, version, value and exists");
    }

    *condition = (struct txn_condition){.type = kinds[kind].type};
    return has_only(parse, &object, kinds[kind].bits) &&
           parse_key(parse, &object, &condition->key) &&
           parse_condition_value(parse, &object, condition);
}

/* ---- operations ---- */

static bool parse_content_type(struct parse *parse, const struct object *object, struct txn_op *op)
{
    if ((object->present & BIT(FIELD_CONTENT_TYPE)) == 0) return true;
    /* Trim blanks as in a header, because the state machine would not recognize the JSON type after
     * a leading blank. */
    op->content_type = text_trim(plain_string(parse, object->strings[FIELD_CONTENT_TYPE]));
    if (op->content_type.count > CONTENT_TYPE_BYTES_MAX || !media_type_is_valid(op->content_type)) {
        return refuse(parse, "content_type must be type/subtype with at most 255 bytes");
    }
    if (!media_type_is(op->content_type, "application/json")) return true;
    if (op->type == COMMAND_APPEND) {
        const struct failure *failure = failure_of_refusal(REFUSAL_JSON_ELEMENT);
        op->value_is_json = json_is_valid_element(op->value);
        return op->value_is_json ||
               refuse_as(parse, failure->status, failure->code, failure->message);
    }
    op->value_is_json = json_is_valid(op->value);
    return op->value_is_json ||
           refuse_json(parse, "content_type is application/json, but the value ", op->value);
}

static bool parse_value(struct parse *parse, const struct object *object, struct txn_op *op)
{
    if ((object->present & BIT(FIELD_VALUE)) == 0) return refuse(parse, "value is missing");
    if (!decode_field(parse, object, FIELD_VALUE, FIELD_ENCODING, &op->value)) return false;
    if (op->value.count > parse->value_bytes_max) {
        return refuse_as(parse, 413, "value_too_large",
                         "the value is larger than --max-value-size");
    }
    return parse_content_type(parse, object, op);
}

static bool parse_operands(struct parse *parse, const struct object *object, struct txn_op *op)
{
    if (command_has_flag(op->type, CMD_HAS_VALUE)) return parse_value(parse, object, op);
    if (!command_has_flag(op->type, CMD_HAS_OPERAND)) return true;
    op->increment = 1;
    return (object->present & BIT(FIELD_BY)) == 0 ||
           parse_i64(object->numbers[FIELD_BY], &op->increment) ||
           refuse(parse, "by must be a 64-bit integer");
}

static bool parse_expiry(struct parse *parse, const struct object *object, struct txn_op *op)
{
    enum refusal refusal = REFUSAL_NONE;
    uint32_t present = object->present & EXPIRY_BITS;
    op->keeps_expiry = object->flags[FIELD_KEEP_EXPIRY];
    if (op->keeps_expiry && present != 0) {
        refusal = REFUSAL_KEEP_AND_SET;
    } else if (present == EXPIRY_BITS) {
        refusal = REFUSAL_TTL_AND_LEASE;
    } else if (present == BIT(FIELD_TTL) && !parse_ttl(object->numbers[FIELD_TTL], &op->ttl_s)) {
        refusal = REFUSAL_TTL;
    } else if (present == BIT(FIELD_LEASE) &&
               !parse_lease(object->strings[FIELD_LEASE].raw, &op->lease)) {
        refusal = REFUSAL_LEASE_ID;
    }
    return refusal == REFUSAL_NONE || refuse(parse, failure_of_refusal(refusal)->message);
}

static bool parse_op(struct parse *parse, void *item)
{
    static const struct {
        const char *name;
        enum command_type type;
        uint32_t bits;
    } kinds[] = {
        {"put", COMMAND_PUT,
         EXPIRY_BITS | BIT(FIELD_KEEP_EXPIRY) | KEY_BITS | VALUE_BITS | BIT(FIELD_CONTENT_TYPE)},
        {"get", COMMAND_GET, KEY_BITS},
        {"delete", COMMAND_DELETE, KEY_BITS},
        {"append", COMMAND_APPEND, EXPIRY_BITS | KEY_BITS | VALUE_BITS | BIT(FIELD_CONTENT_TYPE)},
        {"incr", COMMAND_INCR, EXPIRY_BITS | KEY_BITS | BIT(FIELD_BY)},
    };

    struct txn_op *op = item;
    struct object object;
    if (!parse_object(parse, &object)) return false;
    if ((object.present & BIT(FIELD_OP)) == 0) return refuse(parse, "op is missing");

    size_t kind = 0;
    while (kind < TL_COUNT_OF(kinds) && !json_string_is(object.strings[FIELD_OP], kinds[kind].name))
        kind++;
    if (kind == TL_COUNT_OF(kinds)) {
        return refuse(parse, "op must be put, get, delete, append or incr");
    }

    *op = (struct txn_op){.type = kinds[kind].type};
    return has_only(parse, &object, kinds[kind].bits | BIT(FIELD_OP)) &&
           parse_key(parse, &object, &op->key) && parse_operands(parse, &object, op) &&
           parse_expiry(parse, &object, op);
}

/* ---- the transaction ---- */

/* One of the lists "if", "then" and "else", and where its items are stored. */
struct list {
    const char *name;
    bool is_present;
    uint32_t count;
    void *items;
    size_t item_bytes;
    bool (*parse_item)(struct parse *parse, void *item);
};

/* Returns the space for the list's next item. Most lists are short, so a list gets its full
 * capacity only when it needs it. */
static void *add_item(struct parse *parse, struct list *list)
{
    if (list->count == 0) {
        list->items = h2o_mem_alloc_pool(parse->pool, TXN_LIST_MAX * list->item_bytes);
    } else if (list->count == TXN_LIST_MAX) {
        void *items = h2o_mem_alloc_pool(parse->pool, TXN_COMPOUND_LIST_MAX * list->item_bytes);
        list->items = memcpy(items, list->items, list->count * list->item_bytes);
    }
    return (uint8_t *)list->items + list->count++ * list->item_bytes;
}

static bool parse_list(struct parse *parse, struct list *list)
{
    if (list->is_present) return refuse_field(parse, bytes_of(list->name), " is repeated");
    list->is_present = true;
    if (json_reader_kind(&parse->reader) != JSON_KIND_ARRAY) {
        return refuse_field(parse, bytes_of(list->name), " must be an array");
    }

    parse->list = list->name;
    parse->position = 0;
    json_reader_enter(&parse->reader);
    while (json_reader_more(&parse->reader)) {
        if (list->count == TXN_COMPOUND_LIST_MAX)
            return refuse(parse, "the list has more than 1024 elements");
        if (!list->parse_item(parse, add_item(parse, list))) return false;
        parse->position = list->count;
    }
    parse->list = NULL;
    return true;
}

static bool parse_lists(struct parse *parse, struct list *lists, size_t lists_count)
{
    if (json_reader_kind(&parse->reader) != JSON_KIND_OBJECT) {
        return refuse(parse, "a transaction must be an object with if, then and else");
    }
    json_reader_enter(&parse->reader);
    while (json_reader_more(&parse->reader)) {
        struct json_string name = json_reader_name(&parse->reader);
        size_t i = 0;
        while (i < lists_count && !json_string_is(name, lists[i].name)) i++;
        if (i == lists_count) {
            return refuse_field(parse, name.raw,
                                " is unknown; a transaction has if, then and else");
        }
        if (!parse_list(parse, &lists[i])) return false;
    }
    return true;
}

static bool writes_once(struct parse *parse, const struct txn *txn)
{
    for (uint32_t branch = 0; branch < TXN_BRANCHES_COUNT; branch++) {
        parse->list = branch == TXN_THEN ? "then" : "else";
        parse->position = txn_find_second_write(txn->ops[branch], txn->ops_count[branch]);
        if (parse->position < txn->ops_count[branch]) {
            return refuse(parse, "an earlier operation writes the same key");
        }
    }
    return true;
}

const struct txn *txn_parse(h2o_mem_pool_t *pool, struct bytes body, uint32_t value_bytes_max,
                            struct failure *out_failure)
{
    struct parse parse = {.pool = pool, .value_bytes_max = value_bytes_max, .failure = out_failure};
    if (!json_is_valid(body)) {
        (void)refuse_json(&parse, "the body ", body);
        return NULL;
    }

    struct list lists[] = {
        {.name = "if", .item_bytes = sizeof(struct txn_condition), .parse_item = parse_condition},
        {.name = "then", .item_bytes = sizeof(struct txn_op), .parse_item = parse_op},
        {.name = "else", .item_bytes = sizeof(struct txn_op), .parse_item = parse_op},
    };
    parse.reader = json_reader_make(body);
    if (!parse_lists(&parse, lists, TL_COUNT_OF(lists))) return NULL;

    struct txn *txn = h2o_mem_alloc_pool(pool, sizeof *txn);
    *txn = (struct txn){.conditions_count = lists[0].count,
                        .conditions = lists[0].items,
                        .ops_count = {lists[1].count, lists[2].count},
                        .ops = {lists[1].items, lists[2].items}};
    return writes_once(&parse, txn) ? txn : NULL;
}
