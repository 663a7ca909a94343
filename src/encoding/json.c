/* json.c - checks a JSON text in one pass, with one bit per level instead of recursion. */

#include "trilith/encoding/json.h"

#include <stdio.h>

#include "trilith/base/ascii.h"
#include "trilith/base/codec.h"
#include "trilith/base/utf8.h"

/* Why a scan has failed at its current byte. Only FAULT_SYNTAX violates the grammar. */
enum fault { FAULT_SYNTAX, FAULT_DEPTH, FAULT_ENCODING, FAULT_SURROGATE };

struct scan {
    const uint8_t *at;
    const uint8_t *end;
    uint32_t depth;
    uint32_t depth_max; /* at most JSON_DEPTH_MAX + 1 */
    enum fault fault;
    /* One bit per level: 1 for an object, 0 for an array. */
    uint8_t is_object[JSON_DEPTH_MAX / 8 + 1];
};

static void skip_blanks(struct scan *scan)
{
    while (scan->at < scan->end && ascii_is_json_space(*scan->at)) scan->at++;
}

/* Ends the scan with a fault at this byte. */
static bool fail_at(struct scan *scan, const uint8_t *at, enum fault fault)
{
    scan->at = at;
    scan->fault = fault;
    return false;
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
    const uint8_t *backslash = scan->at - 1;
    uint8_t kind = *scan->at++;
    if (kind != 0 && strchr("\"\\/bfnrt", kind) != NULL) return true;
    uint32_t unit;
    if (kind != 'u' || !scan_unit(scan, &unit)) return fail_at(scan, backslash, FAULT_SYNTAX);
    if (unit < 0xd800 || unit > 0xdfff) return true;
    bool is_pair = unit < 0xdc00 && scan_word(scan, "\\u") && scan_unit(scan, &unit) &&
                   unit >= 0xdc00 && unit <= 0xdfff;
    return is_pair || fail_at(scan, backslash, FAULT_SURROGATE);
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
        if (byte == '"') {
            struct bytes string = bytes_make(begin, (size_t)(scan->at - 1 - begin));
            size_t count = utf8_valid_count(string);
            return count == string.count || fail_at(scan, begin + count, FAULT_ENCODING);
        }
        if (byte < 0x20) return fail_at(scan, scan->at - 1, FAULT_SYNTAX);
        if (byte == '\\' && !scan_escape(scan)) return false;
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
    if (scan->depth == scan->depth_max) return fail_at(scan, scan->at - 1, FAULT_DEPTH);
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
    scan->fault = FAULT_SYNTAX;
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
    return measure(&scan, text, depth_max) == 0 && scan.fault == FAULT_DEPTH;
}

void json_place_advance(struct json_place *place, struct bytes text)
{
    for (const uint8_t *end;
         text.count > 0 && (end = memchr(text.data, '\n', text.count)) != NULL;) {
        *place = (struct json_place){.line = place->line + 1, .column = 1};
        text = bytes_skip(text, (size_t)(end + 1 - text.data));
    }

    /* One line may be a whole large file, so ASCII is counted in words. */
    for (uint64_t word; text.count >= sizeof word; text = bytes_skip(text, sizeof word)) {
        memcpy(&word, text.data, sizeof word);
        if ((word & UINT64_C(0x8080808080808080)) != 0) break;
        place->column += sizeof word;
    }
    for (size_t i = 0; i < text.count; i++) place->column += (text.data[i] & 0xc0) != 0x80;
}

const char *json_explain_byte(int byte)
{
    switch (byte) {
    case EOF:
        return ": it is cut off";
    case '/':
    case '#':
        return ": JSON has no comments";
    case '`':
        return ": remove the backquotes of Markdown";
    case '\'':
        return ": strings need double quotes";
    case '\\':
        return ": a backslash is written as \\\\";
    default:
        if (byte < 0x20) return ": a string needs escapes for control characters and line ends";
        return byte > 0x7f ? ": a character that is not ASCII is outside of a string" : "";
    }
}

/* Explains a syntax error at *index. A comma before a closing bracket is noticed at the bracket, so
 * the index is moved back to the comma. */
static const char *explain_syntax(struct bytes text, size_t *index)
{
    size_t count = *index;
    while (count > 0 && ascii_is_json_space(text.data[count - 1])) count--;
    if (*index == text.count) return count == 0 ? ": it is empty" : json_explain_byte(EOF);

    bool is_closing = text.data[*index] == '}' || text.data[*index] == ']';
    if (!is_closing || count == 0 || text.data[count - 1] != ',')
        return json_explain_byte(text.data[*index]);
    *index = count - 1;
    return JSON_LAST_COMMA;
}

void json_format_syntax(struct json_place place, const char *detail,
                        char out_text[JSON_FAULT_BYTES])
{
    (void)snprintf(out_text, JSON_FAULT_BYTES, "is not valid JSON at " JSON_PLACE "%s", place.line,
                   place.column, detail);
}

void json_format_fault(struct bytes text, struct json_place place, char out_text[JSON_FAULT_BYTES])
{
    struct scan scan;
    (void)measure(&scan, text, JSON_DEPTH_MAX); /* The scan ends at the fault. */
    size_t index = text.count > 0 ? (size_t)(scan.at - text.data) : 0;
    const char *detail = scan.fault == FAULT_SYNTAX ? explain_syntax(text, &index) : "";
    json_place_advance(&place, bytes_make(text.data, index));

    switch (scan.fault) {
    case FAULT_SYNTAX:
        json_format_syntax(place, detail, out_text);
        break;
    case FAULT_DEPTH:
        (void)snprintf(out_text, JSON_FAULT_BYTES, JSON_TOO_DEEP ", at " JSON_PLACE, place.line,
                       place.column);
        break;
    case FAULT_ENCODING:
        (void)snprintf(out_text, JSON_FAULT_BYTES, "is not UTF-8 at " JSON_PLACE "; %s", place.line,
                       place.column, UTF8_ADVICE_LATIN);
        break;
    case FAULT_SURROGATE:
        (void)snprintf(out_text, JSON_FAULT_BYTES,
                       "has half of a surrogate pair at " JSON_PLACE ", which UTF-8 cannot express",
                       place.line, place.column);
        break;
    }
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

#define EACH_BYTE(byte) ((byte) * 0x0101010101010101u)

/* Sets bit 7 of the first byte that needs an escape. Bits of later bytes may be wrong, because the
 * subtractions borrow from them. */
static uint64_t mark_escaped(uint64_t word)
{
    uint64_t is_control = word - EACH_BYTE(0x20u);
    uint64_t is_quote = (word ^ EACH_BYTE('"')) - EACH_BYTE(1u);
    uint64_t is_backslash = (word ^ EACH_BYTE('\\')) - EACH_BYTE(1u);
    return (is_control | is_quote | is_backslash) & ~word & EACH_BYTE(0x80u);
}

/* GCC and clang keep this type in one vector register on processors that have them. */
typedef uint8_t byte_block [[gnu::vector_size(16)]];

static bool needs_escape(const uint8_t *data)
{
    byte_block block;
    memcpy(&block, data, sizeof block);
    byte_block marks = (byte_block)((block < 0x20) | (block == '"') | (block == '\\'));
    uint64_t halves[2];
    memcpy(halves, &marks, sizeof halves);
    return (halves[0] | halves[1]) != 0;
}

size_t json_plain_run(const uint8_t *data, size_t count)
{
    size_t at = 0;
    while (at + sizeof(byte_block) <= count && !needs_escape(data + at)) at += sizeof(byte_block);
    for (; at + sizeof(uint64_t) <= count; at += sizeof(uint64_t)) {
        uint64_t marks = mark_escaped(get_u64(data + at));
        if (marks != 0) return at + (size_t)__builtin_ctzll(marks) / 8;
    }
    while (at < count && data[at] >= 0x20 && data[at] != '"' && data[at] != '\\') at++;
    return at;
}
