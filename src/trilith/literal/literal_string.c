/* literal_string.c - strings and bytes: quotes, escapes, and how they are printed.
 *
 * Characters are held as UTF-8 in which a lone surrogate, which Python's strings may have and UTF-8
 * may not, is coded as if it were a character.
 */

#include "literal_internal.h"

#include <unictype.h>

#include "trilith/base/ascii.h"

#define SURROGATE_FIRST 0xd800u
#define SURROGATE_LOW_FIRST 0xdc00u
#define SURROGATE_LAST 0xdfffu
#define CODE_MAX 0x10ffffu

/* ---- UTF-8 ---- */

static bool is_surrogate(uint32_t code)
{
    return code >= SURROGATE_FIRST && code <= SURROGATE_LAST;
}

/* Decodes one character like literal_decode(), but also accepts surrogates. */
static size_t decode_any(struct bytes text, uint32_t *out_code)
{
    static const uint32_t least[] = {0, 0, 0x80, 0x800, 0x10000};
    uint8_t c = text.count > 0 ? text.data[0] : 0xff;
    size_t count = c < 0x80 ? 1 : c >= 0xc0 && c < 0xe0 ? 2 : c >= 0xe0 && c < 0xf0 ? 3 : 4;
    if ((c >= 0x80 && c < 0xc0) || c >= 0xf8 || count > text.count) return 0;
    uint32_t code = count == 1 ? c : c & (0x7fu >> count);
    for (size_t i = 1; i < count; i++) {
        if ((text.data[i] & 0xc0) != 0x80) return 0;
        code = code << 6 | (text.data[i] & 0x3fu);
    }
    *out_code = code;
    return code >= least[count] && code <= CODE_MAX ? count : 0;
}

size_t literal_decode(struct bytes text, uint32_t *out_code)
{
    size_t count = decode_any(text, out_code);
    return count > 0 && !is_surrogate(*out_code) ? count : 0;
}

static void add_code(struct strbuf *text, uint32_t code)
{
    if (code < 0x80) {
        strbuf_add_byte(text, (uint8_t)code);
    } else if (code < 0x800) {
        strbuf_add_byte(text, (uint8_t)(0xc0 | code >> 6));
        strbuf_add_byte(text, (uint8_t)(0x80 | (code & 0x3f)));
    } else if (code < 0x10000) {
        strbuf_add_byte(text, (uint8_t)(0xe0 | code >> 12));
        strbuf_add_byte(text, (uint8_t)(0x80 | (code >> 6 & 0x3f)));
        strbuf_add_byte(text, (uint8_t)(0x80 | (code & 0x3f)));
    } else {
        strbuf_add_byte(text, (uint8_t)(0xf0 | code >> 18));
        strbuf_add_byte(text, (uint8_t)(0x80 | (code >> 12 & 0x3f)));
        strbuf_add_byte(text, (uint8_t)(0x80 | (code >> 6 & 0x3f)));
        strbuf_add_byte(text, (uint8_t)(0x80 | (code & 0x3f)));
    }
}

/* ---- reading ---- */

struct prefix {
    size_t count;
    bool is_raw;
    bool is_bytes;
    bool is_format;
};

static bool is_quote_mark(uint8_t c)
{
    return c == '\'' || c == '"';
}

/* Parses the prefix of a string literal, such as r or b. Returns false if no string begins at the
 * current position. */
static bool find_prefix(const struct literal_reader *reader, struct prefix *out_prefix)
{
    struct prefix prefix = {};
    /* U combines with no other prefix. */
    if ((literal_peek(reader, 0) | 0x20) == 'u') prefix.count = 1;
    for (; prefix.count < 2 && !is_quote_mark(literal_peek(reader, prefix.count)); prefix.count++) {
        int c = literal_peek(reader, prefix.count) | 0x20;
        if (c == 'r' && !prefix.is_raw) {
            prefix.is_raw = true;
        } else if (c == 'b' && !prefix.is_bytes && !prefix.is_format) {
            prefix.is_bytes = true;
        } else if (c == 'f' && !prefix.is_bytes && !prefix.is_format) {
            prefix.is_format = true;
        } else {
            return false;
        }
    }
    *out_prefix = prefix;
    return is_quote_mark(literal_peek(reader, prefix.count));
}

bool literal_is_string(const struct literal_reader *reader)
{
    struct prefix prefix;
    return find_prefix(reader, &prefix);
}

/* Appends the character that an escape denotes; in a bytes literal, a single byte. */
static bool add_escaped(struct literal_reader *reader, size_t at, uint32_t code, bool is_bytes)
{
    if (is_bytes) {
        strbuf_add_byte(&reader->chars, (uint8_t)code);
        return true;
    }
    if (code > CODE_MAX) return literal_fail(reader, at, "there is no character with this number");
    struct strbuf *chars = &reader->chars;
    uint32_t high;
    if (reader->dialect == LITERAL_OF_JSON && code >= SURROGATE_LOW_FIRST &&
        code <= SURROGATE_LAST && chars->count >= 3 &&
        decode_any(bytes_make(chars->data + chars->count - 3, 3), &high) == 3 &&
        high >= SURROGATE_FIRST && high < SURROGATE_LOW_FIRST) {
        strbuf_cut(chars, chars->count - 3); /* combine JSON's surrogate pair into one character */
        code = 0x10000 + ((high - SURROGATE_FIRST) << 10 | (code - SURROGATE_LOW_FIRST));
    }
    add_code(chars, code);
    return true;
}

/* Parses an escape that consists of a backslash, a letter and `count` hexadecimal digits. */
static bool read_hex(struct literal_reader *reader, size_t count, bool is_bytes)
{
    size_t at = reader->at;
    uint32_t code = 0;
    for (size_t i = 0; i < count; i++) {
        int digit = hex_digit(literal_peek(reader, 2 + i));
        if (digit < 0) return literal_fail(reader, at, "this escape has too few digits");
        code = code << 4 | (uint32_t)digit;
    }
    reader->at += 2 + count;
    return add_escaped(reader, at, code, is_bytes);
}

static bool read_octal(struct literal_reader *reader, bool is_bytes)
{
    size_t at = reader->at++;
    uint32_t code = 0;
    for (int i = 0; i < 3 && (literal_peek(reader, 0) & ~7) == '0'; i++, reader->at++) {
        code = code << 3 | (literal_peek(reader, 0) & 7u);
    }
    return add_escaped(reader, at, code, is_bytes);
}

/* Parses the escape at the current backslash. A backslash that begins no valid escape is an
 * ordinary character. */
static bool read_escape(struct literal_reader *reader, bool is_bytes)
{
    static const char letters[] = "\\'\"abfnrtv";
    static const char codes[] = "\\'\"\a\b\f\n\r\t\v";
    uint8_t c = literal_peek(reader, 1);
    const char *letter = c != 0 ? strchr(letters, c) : NULL;
    if (letter != NULL) {
        strbuf_add_byte(&reader->chars, (uint8_t)codes[letter - letters]);
        reader->at += 2;
        return true;
    }

    /* An escaped newline is dropped. For JSON's escaped slash, only the backslash is skipped. */
    if (c == '\n' || (c == '/' && reader->dialect == LITERAL_OF_JSON)) {
        reader->at += c == '/' ? 1 : 2;
        return true;
    }

    if ((c & ~7) == '0') return read_octal(reader, is_bytes);
    if (c == 'x') return read_hex(reader, 2, is_bytes);
    if (c == 'u' && !is_bytes) return read_hex(reader, 4, is_bytes);
    if (c == 'U' && !is_bytes) return read_hex(reader, 8, is_bytes);
    if (c == 'N' && !is_bytes) {
        return literal_fail(reader, reader->at,
                            "character names are not supported: use \\u or \\U");
    }

    strbuf_add_byte(&reader->chars, '\\');
    reader->at++;
    return true;
}

static bool read_character(struct literal_reader *reader, const struct prefix *prefix)
{
    uint8_t c = literal_peek(reader, 0);
    if (c == '\\' && !prefix->is_raw) return read_escape(reader, prefix->is_bytes);
    struct bytes rest =
        bytes_make(reader->source.data + reader->at, reader->source.count - reader->at);
    uint32_t code;
    size_t count = literal_decode(rest, &code);
    if (count == 0) return literal_fail(reader, reader->at, "this is not UTF-8");
    if (prefix->is_bytes && c >= 0x80) {
        return literal_fail(reader, reader->at, "bytes may contain only ASCII characters: use \\x");
    }
    /* In a raw string, a backslash and the next character, even a quote, are both kept. */
    if (c == '\\' && rest.count > 1 && rest.data[1] < 0x80) count = 2;
    strbuf_add(&reader->chars, bytes_make(rest.data, count));
    reader->at += count;
    return true;
}

static bool is_quote(const struct literal_reader *reader, uint8_t quote, size_t quotes_count)
{
    for (size_t i = 0; i < quotes_count; i++) {
        if (literal_peek(reader, i) != quote) return false;
    }
    return true;
}

/* Adds the characters of one string in quotes to reader->chars. */
static bool read_quoted(struct literal_reader *reader, const struct prefix *prefix)
{
    size_t at = reader->at;
    if (prefix->is_format) return literal_fail(reader, at, "an f-string is not a literal");
    reader->at += prefix->count;
    uint8_t quote = literal_peek(reader, 0);
    size_t quotes_count = is_quote(reader, quote, 3) ? 3 : 1;
    reader->at += quotes_count;
    while (!is_quote(reader, quote, quotes_count)) {
        if (reader->at == reader->source.count ||
            (quotes_count == 1 && literal_peek(reader, 0) == '\n')) {
            return literal_fail(reader, at, "this string is not closed");
        }
        if (!read_character(reader, prefix)) return false;
    }
    reader->at += quotes_count;
    return true;
}

bool literal_read_string(struct literal_reader *reader)
{
    struct prefix prefix;
    struct prefix next;
    size_t at = reader->at;
    strbuf_cut(&reader->chars, 0);
    bool is_string = find_prefix(reader, &prefix);
    TL_ASSERT(is_string); /* the caller has checked that a string begins */
    if (!read_quoted(reader, &prefix)) return false;
    /* Within brackets, adjacent strings are concatenated. */
    while (reader->depth > 1) {
        literal_skip_space(reader);
        if (!find_prefix(reader, &next)) break;
        if (next.is_bytes != prefix.is_bytes) {
            return literal_fail(reader, reader->at, "a string and bytes cannot be concatenated");
        }
        if (!read_quoted(reader, &next)) return false;
    }
    return literal_write_string(strbuf_bytes(&reader->chars), prefix.is_bytes, reader->form,
                                reader->out) ||
           literal_fail(reader, at, "this kind of string is not allowed here");
}

/* ---- writing ---- */

/* Python's repr() escapes the Unicode categories Other and Separator, except for the space. */
static bool is_printable(uint32_t code)
{
    uint32_t escaped = UC_CATEGORY_MASK_C | UC_CATEGORY_MASK_Z;
    return code == ' ' || !uc_is_general_category_withtable(code, escaped);
}

static bool is_plain(uint32_t code, enum literal_form form)
{
    if (code < 0x20) return false;
    if (form == LITERAL_REPR) return is_printable(code);
    return code != 0x7f && !is_surrogate(code);
}

static void write_escape(uint32_t code, enum literal_form form, struct strbuf *out)
{
    const char *letter = code == '\t' ? "\\t" : code == '\n' ? "\\n" : code == '\r' ? "\\r" : NULL;
    if (letter != NULL) {
        strbuf_add(out, bytes_of(letter));
    } else if (code > 0xffff) {
        strbuf_printf(out, "\\U%08x", code);
    } else if (code > 0xff || form == LITERAL_JSON) {
        strbuf_printf(out, "\\u%04x", code);
    } else {
        strbuf_printf(out, "\\x%02x", code);
    }
}

/* Chooses the quote as Python does: double quotes only where they avoid escapes. */
static uint8_t choose_quote(struct bytes chars, enum literal_form form)
{
    if (form == LITERAL_JSON) return '"';
    if (chars.count == 0 || memchr(chars.data, '\'', chars.count) == NULL) return '\'';
    return memchr(chars.data, '"', chars.count) == NULL ? '"' : '\'';
}

static bool has_surrogate(struct bytes chars)
{
    /* In UTF-8, a surrogate is 0xed followed by a byte of at least 0xa0. */
    for (size_t i = 0; i + 1 < chars.count; i++) {
        if (chars.data[i] == 0xed && chars.data[i + 1] >= 0xa0) return true;
    }
    return false;
}

bool literal_write_string(struct bytes chars, bool is_bytes, enum literal_form form,
                          struct strbuf *out)
{
    if (form == LITERAL_JSON || form == LITERAL_CHARS) {
        if (is_bytes || has_surrogate(chars)) return false;
    }
    if (form == LITERAL_CHARS) {
        strbuf_add(out, chars);
        return true;
    }

    uint8_t quote = choose_quote(chars, form);
    if (is_bytes) strbuf_add_byte(out, 'b');
    strbuf_add_byte(out, quote);
    for (size_t at = 0; at < chars.count;) {
        uint32_t code = chars.data[at];
        size_t count =
            is_bytes ? 1 : decode_any(bytes_make(chars.data + at, chars.count - at), &code);
        TL_ASSERT(count > 0);
        if (code == quote || code == '\\') {
            strbuf_add_byte(out, '\\');
            strbuf_add_byte(out, (uint8_t)code);
        } else if (is_bytes ? code >= 0x20 && code < 0x7f : is_plain(code, form)) {
            strbuf_add(out, bytes_make(chars.data + at, count));
        } else {
            write_escape(code, form, out);
        }
        at += count;
    }
    strbuf_add_byte(out, quote);
    return true;
}
