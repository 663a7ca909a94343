/* json.c - checks a JSON text in one pass, with one bit per level instead of recursion. */

#include "json.h"

#include <jansson.h>

#include "parse.h"

struct scan {
    const uint8_t *at;
    const uint8_t *end;
    uint32_t depth;
    uint32_t depth_max; /* at most JSON_DEPTH_MAX + 1 */
    bool is_too_deep;   /* true if the scan has ended at that limit */
    /* One bit per level: 1 for an object, 0 for an array. */
    uint8_t is_object[JSON_DEPTH_MAX / 8 + 1];
};

static void skip_blanks(struct scan *scan)
{
    while (scan->at < scan->end && ascii_is_json_space(*scan->at)) scan->at++;
}

/* Steps over `byte` if it is next. */
static bool scan_byte(struct scan *scan, uint8_t byte)
{
    if (scan->at == scan->end || *scan->at != byte) return false;
    scan->at++;
    return true;
}

static bool scan_word(struct scan *scan, const char *word)
{
    size_t count = strlen(word);
    if ((size_t)(scan->end - scan->at) < count || memcmp(scan->at, word, count) != 0) return false;
    scan->at += count;
    return true;
}

static bool scan_digits(struct scan *scan)
{
    const uint8_t *begin = scan->at;
    while (scan->at < scan->end && *scan->at >= '0' && *scan->at <= '9') scan->at++;
    return scan->at > begin;
}

static bool scan_number(struct scan *scan)
{
    (void)scan_byte(scan, '-'); /* the sign is optional */
    if (!scan_byte(scan, '0') && !scan_digits(scan)) return false;
    if (scan_byte(scan, '.') && !scan_digits(scan)) return false;
    if (!scan_byte(scan, 'e') && !scan_byte(scan, 'E')) return true;
    if (!scan_byte(scan, '+')) (void)scan_byte(scan, '-'); /* the sign is optional */
    return scan_digits(scan);
}

/* Scans the four hex digits of a UTF-16 code unit. */
static bool scan_unit(struct scan *scan, uint32_t *out_unit)
{
    uint32_t unit = 0;
    if (scan->end - scan->at < 4) return false;
    for (int i = 0; i < 4; i++) {
        int digit = hex_digit(*scan->at++);
        if (digit < 0) return false;
        unit = unit * 16 + (uint32_t)digit;
    }
    *out_unit = unit;
    return true;
}

/* Scans the rest of an escape after its backslash. */
static bool scan_escape(struct scan *scan)
{
    if (scan->at == scan->end) return false;
    uint8_t kind = *scan->at++;
    if (kind != 'u') return kind != 0 && strchr("\"\\/bfnrt", kind) != NULL;
    uint32_t unit;
    if (!scan_unit(scan, &unit) || (unit >= 0xdc00 && unit <= 0xdfff)) return false;
    if (unit < 0xd800 || unit > 0xdfff) return true;
    return scan_word(scan, "\\u") && scan_unit(scan, &unit) && unit >= 0xdc00 && unit <= 0xdfff;
}

static bool scan_string(struct scan *scan)
{
    if (!scan_byte(scan, '"')) return false;
    const uint8_t *begin = scan->at;
    for (;;) {
        scan->at += json_plain_run(scan->at, (size_t)(scan->end - scan->at));
        if (scan->at == scan->end) return false;
        uint8_t byte = *scan->at++;
        /* A multibyte UTF-8 sequence never contains a quote or a backslash. */
        if (byte == '"') return utf8_is_valid(bytes_make(begin, (size_t)(scan->at - 1 - begin)));
        if (byte < 0x20 || (byte == '\\' && !scan_escape(scan))) return false;
    }
}

static bool scan_scalar(struct scan *scan)
{
    if (scan->at == scan->end) return false;
    switch (*scan->at) {
    case '"':
        return scan_string(scan);
    case 't':
        return scan_word(scan, "true");
    case 'f':
        return scan_word(scan, "false");
    case 'n':
        return scan_word(scan, "null");
    default:
        return scan_number(scan);
    }
}

static bool is_in_object(const struct scan *scan)
{
    TL_ASSERT(scan->depth > 0);
    uint32_t level = scan->depth - 1;
    return (scan->is_object[level / 8] >> (level % 8) & 1) != 0;
}

static bool push(struct scan *scan, bool is_object)
{
    scan->is_too_deep = scan->depth == scan->depth_max;
    if (scan->is_too_deep) return false;
    uint8_t bit = (uint8_t)(1u << (scan->depth % 8));
    uint8_t *at = &scan->is_object[scan->depth / 8];
    if (scan->depth % 8 == 0) *at = 0; /* no open level uses this byte yet */
    *at = is_object ? (uint8_t)(*at | bit) : (uint8_t)(*at & ~bit);
    scan->depth++;
    return true;
}

/* Scans a member's name and its colon. */
static bool scan_name(struct scan *scan)
{
    skip_blanks(scan);
    if (!scan_string(scan)) return false;
    skip_blanks(scan);
    return scan_byte(scan, ':');
}

/* Scans a complete scalar or empty container (*out_is_whole), or the beginning of a container up to
 * its first value. */
static bool scan_value_begin(struct scan *scan, bool *out_is_whole)
{
    skip_blanks(scan);
    bool is_object = scan_byte(scan, '{');
    if (!is_object && !scan_byte(scan, '[')) {
        *out_is_whole = true;
        return scan_scalar(scan);
    }
    if (!push(scan, is_object)) return false;
    skip_blanks(scan);
    *out_is_whole = scan_byte(scan, is_object ? '}' : ']');
    if (*out_is_whole) scan->depth--;
    return *out_is_whole || !is_object || scan_name(scan);
}

/* Scans the closing brackets after a value, up to a comma (*out_is_done false) or the end of the
 * outermost value. */
static bool scan_value_end(struct scan *scan, bool *out_is_done)
{
    for (;;) {
        skip_blanks(scan);
        *out_is_done = scan->depth == 0;
        if (*out_is_done) return true;
        if (scan_byte(scan, ',')) return !is_in_object(scan) || scan_name(scan);
        if (!scan_byte(scan, is_in_object(scan) ? '}' : ']')) return false;
        scan->depth--;
    }
}

/* Returns the length of the first JSON text with the blanks around it, or 0 if it is invalid. */
static size_t measure(struct scan *scan, struct bytes text, uint32_t depth_max)
{
    scan->is_too_deep = false;
    if (text.count == 0) return 0;
    scan->at = text.data;
    scan->end = text.data + text.count;
    scan->depth_max = depth_max;
    scan->depth = 0; /* is_object needs no initialization, because push() sets each bit */
    for (;;) {
        bool is_whole = false;
        if (!scan_value_begin(scan, &is_whole)) return 0;
        if (!is_whole) continue;
        bool is_done = false;
        if (!scan_value_end(scan, &is_done)) return 0;
        if (is_done) return (size_t)(scan->at - text.data);
    }
}

static bool is_valid(struct bytes text, uint32_t depth_max)
{
    struct scan scan;
    return text.count > 0 && measure(&scan, text, depth_max) == text.count;
}

bool json_is_too_deep(struct bytes text, uint32_t depth_max)
{
    TL_ASSERT(depth_max <= JSON_DEPTH_MAX + 1);
    struct scan scan;
    return measure(&scan, text, depth_max) == 0 && scan.is_too_deep;
}

struct bytes json_split_first(struct bytes texts, struct bytes *out_rest)
{
    struct scan scan;
    size_t count = measure(&scan, texts, JSON_DEPTH_MAX);
    if (count == 0) count = texts.count;
    *out_rest = bytes_skip(texts, count);
    return bytes_make(texts.data, count);
}

bool json_is_valid(struct bytes text)
{
    return is_valid(text, JSON_DEPTH_MAX);
}

bool json_is_valid_element(struct bytes text)
{
    return is_valid(text, JSON_DEPTH_MAX - 1);
}

bool json_is_valid_envelope(struct bytes text)
{
    return is_valid(text, JSON_DEPTH_MAX + 1);
}

bool json_is_string_list(struct bytes json)
{
    if (json.count == 0) return false;
    struct scan scan;
    scan.at = json.data;
    scan.end = json.data + json.count;
    skip_blanks(&scan);
    if (!scan_byte(&scan, '[')) return false;
    skip_blanks(&scan);
    if (scan_byte(&scan, ']')) return true;
    for (;;) {
        skip_blanks(&scan);
        if (!scan_string(&scan)) return false;
        skip_blanks(&scan);
        if (scan_byte(&scan, ']')) return true;
        if (!scan_byte(&scan, ',')) return false;
    }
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
