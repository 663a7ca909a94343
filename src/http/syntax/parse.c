/* parse.c - parses input of clients: escapes, queries, numbers, header values and JSON bodies. */

#include "parse.h"

#include <jansson.h>

#include "trilith/base/duration.h"

/* Decodes source from *at up to `end`, or to the end of an escape that begins before `end`. A '+'
 * is decoded as `plus`. */
static bool decode(struct bytes source, size_t *at, size_t end, uint8_t plus, uint8_t *out_bytes,
                   size_t *out_count)
{
    size_t i = *at;
    size_t count = 0;
    while (i < end) {
        uint8_t byte = source.data[i++];
        if (byte == '+') {
            byte = plus;
        } else if (byte == '%') {
            if (source.count - i < 2) return false;
            int high = hex_digit(source.data[i]);
            int low = hex_digit(source.data[i + 1]);
            if (high < 0 || low < 0) return false;
            byte = (uint8_t)(high * 16 + low);
            i += 2;
        }
        out_bytes[count++] = byte;
    }

    *at = i;
    *out_count = count;
    return true;
}

bool percent_decode(struct bytes source, uint8_t *out_bytes, size_t *out_count)
{
    size_t at = 0;
    return decode(source, &at, source.count, '+', out_bytes, out_count);
}

static struct bytes slice(struct bytes text, size_t begin, size_t end)
{
    TL_ASSERT(begin <= end);
    TL_ASSERT(end <= text.count);
    return bytes_make(end > begin ? text.data + begin : NULL, end - begin);
}

/* Returns the position of the first `byte`, or text.count if there is none. */
static size_t find_byte(struct bytes text, uint8_t byte)
{
    const uint8_t *at = text.count > 0 ? memchr(text.data, byte, text.count) : NULL;
    return at != NULL ? (size_t)(at - text.data) : text.count;
}

/* Browsers and client libraries encode a space in a query or form as '+', and a plus as "%2B" (URL
 * Standard 5.1). */
bool form_decode(struct form_value *value, size_t bytes_max)
{
    size_t end = value->raw_at + TL_MIN(value->raw.count - value->raw_at, bytes_max);
    size_t count;
    if (!decode(value->raw, &value->raw_at, end, ' ', value->data + value->count, &count)) {
        return false;
    }
    value->count += count;
    return true;
}

/* Returns the parameter with this name, or NULL if there is none. */
static struct query_param *find_param(struct bytes name, struct query_param *params,
                                      size_t params_count)
{
    for (size_t i = 0; i < params_count; i++) {
        if (text_is(name, params[i].name)) return &params[i];
    }
    return NULL;
}

/* Fills the parameters from the name=value pairs of the query, without decoding the values. */
static enum query_error find_pairs(struct bytes query, bool takes_others,
                                   struct query_param *params, size_t params_count,
                                   struct bytes *out_wrong)
{
    *out_wrong = bytes_make(NULL, 0);
    for (uint32_t pairs_count = 0; query.count > 0; pairs_count++) {
        if (pairs_count == QUERY_PAIRS_MAX) return QUERY_TOO_MANY;
        struct bytes pair = slice(query, 0, find_byte(query, '&'));
        query = slice(query, TL_MIN(pair.count + 1, query.count), query.count);
        if (pair.count == 0) continue;

        size_t name_count = find_byte(pair, '=');
        struct query_param *param = find_param(slice(pair, 0, name_count), params, params_count);
        if (param == NULL && takes_others) continue;
        if (param == NULL || param->is_present) {
            *out_wrong = slice(pair, 0, name_count);
            return param == NULL ? QUERY_UNKNOWN : QUERY_REPEATED;
        }

        param->is_present = true;
        param->value = slice(pair, TL_MIN(name_count + 1, pair.count), pair.count);
    }
    return QUERY_OK;
}

bool form_parse(struct bytes form, struct query_param *params, size_t params_count)
{
    struct bytes wrong;
    return find_pairs(form, true, params, params_count, &wrong) == QUERY_OK;
}

enum query_error query_parse(struct bytes query, uint8_t *scratch, struct query_param *params,
                             size_t params_count, struct bytes *out_wrong)
{
    enum query_error error = find_pairs(query, false, params, params_count, out_wrong);
    if (error != QUERY_OK) return error;
    for (size_t i = 0; i < params_count; i++) {
        struct form_value value = {.raw = params[i].value, .data = scratch};
        if (!form_decode(&value, value.raw.count)) {
            *out_wrong = bytes_of(params[i].name);
            return QUERY_ESCAPE;
        }
        params[i].value = bytes_make(value.data, value.count);
        scratch += value.count;
    }
    return QUERY_OK;
}

bool parse_hex_u64(struct bytes text, uint64_t *out_value)
{
    if (text.count == 0 || text.count > 2 * sizeof *out_value) return false;
    uint64_t value = 0;
    for (size_t i = 0; i < text.count; i++) {
        int digit = hex_digit(text.data[i]);
        if (digit < 0) return false;
        value = value << 4 | (uint64_t)digit;
    }
    *out_value = value;
    return true;
}

static bool is_coding(struct bytes text)
{
    for (size_t i = 0; i < text.count; i++) {
        if (text.data[i] < 'a' || text.data[i] > 'z') return false;
    }
    return text.count > 0;
}

/* RFC 9110 13.1.1 lets no weak tag match. But a revision identifies the stored value exactly,
 * however a proxy has encoded it, and a client behind such a proxy has no other tag to send. */
bool parse_etag(struct bytes text, uint64_t *out_revision)
{
    if (text.count >= 2 && text_is(slice(text, 0, 2), "W/")) text = bytes_skip(text, 2);
    if (text.count < 3 || text.data[0] != '"' || text.data[text.count - 1] != '"') return false;
    struct bytes tag = slice(text, 1, text.count - 1);
    size_t dash = find_byte(tag, '-');
    if (dash < tag.count && !is_coding(bytes_skip(tag, dash + 1))) return false;
    return parse_u64(slice(tag, 0, dash), out_revision);
}

bool etags_have(struct bytes text, uint64_t revision)
{
    if (text_is(text_trim(text), "*")) return true;
    while (text.count > 0) {
        const uint8_t *comma = memchr(text.data, ',', text.count);
        size_t count = comma != NULL ? (size_t)(comma - text.data) : text.count;
        uint64_t listed;
        if (parse_etag(text_trim(bytes_make(text.data, count)), &listed) && listed == revision) {
            return true;
        }
        text = bytes_skip(text, TL_MIN(count + 1, text.count));
    }
    return false;
}

bool codings_have(struct bytes text, const char *coding)
{
    while (text.count > 0) {
        struct bytes item = slice(text, 0, find_byte(text, ','));
        text = bytes_skip(text, TL_MIN(item.count + 1, text.count));
        size_t semicolon = find_byte(item, ';');
        if (!text_is_nocase(text_trim(slice(item, 0, semicolon)), coding)) continue;

        /* The weight is the only parameter that a coding can have. */
        for (size_t i = semicolon; i < item.count; i++) {
            if (item.data[i] >= '1' && item.data[i] <= '9') return true;
        }
        return semicolon == item.count;
    }
    return false;
}

bool parse_ttl(struct bytes text, uint64_t *out_ttl_s)
{
    return duration_parse_s(text, TTL_S_MAX, out_ttl_s);
}

bool parse_lease(struct bytes text, uint64_t *out_id)
{
    uint64_t id;
    if (!parse_u64(text, &id) || id == 0 || id > INT64_MAX) return false;
    *out_id = id;
    return true;
}

bool parse_consistency(struct bytes text, enum node_consistency *out_consistency)
{
    static const char *const names[] = {
        [NODE_LINEARIZABLE] = "linearizable", [NODE_CAUSAL] = "causal", [NODE_LOCAL] = "local"};
    for (size_t i = 0; i < TL_COUNT_OF(names); i++) {
        if (!text_is(text, names[i])) continue;
        *out_consistency = (enum node_consistency)i;
        return true;
    }
    return false;
}

struct bytes content_type_to_send(struct bytes stored)
{
    return media_type_is_valid(stored) ? stored : bytes_make(NULL, 0);
}

static json_t *load(struct bytes text, size_t further_flags)
{
    /* Integers beyond 64 bits are JSON too. A NUL byte is not, but jansson treats it as the end of
     * the text. */
    const size_t flags = JSON_DECODE_ANY | JSON_ALLOW_NUL | JSON_DECODE_INT_AS_REAL;
    if (text.count == 0 || memchr(text.data, 0, text.count) != NULL) return NULL;
    return json_loadb((const char *)text.data, text.count, flags | further_flags, NULL);
}

struct json_t *json_parse(struct bytes text)
{
    return load(text, 0);
}

struct json_t *json_parse_unique(struct bytes text)
{
    return load(text, JSON_REJECT_DUPLICATES);
}
