/* json_reader.c - a cursor over JSON that has been validated, so it needs no error handling. */

#include "trilith/encoding/json_reader.h"

#include "trilith/base/ascii.h"
#include "trilith/encoding/json.h"

struct json_reader json_reader_make(struct bytes valid_text)
{
    const uint8_t *end = valid_text.data; /* adding even 0 to NULL is undefined */
    if (valid_text.count > 0) end += valid_text.count;
    return (struct json_reader){.at = valid_text.data, .end = end};
}

static uint8_t peek(const struct json_reader *reader)
{
    TL_ASSERT(reader->at < reader->end);
    return *reader->at;
}

static void skip_blanks(struct json_reader *reader)
{
    while (reader->at < reader->end && ascii_is_json_space(*reader->at)) reader->at++;
}

/* Skips blanks, then consumes and returns the next byte. */
static uint8_t next_byte(struct json_reader *reader)
{
    skip_blanks(reader);
    uint8_t byte = peek(reader);
    reader->at++;
    return byte;
}

enum json_kind json_reader_kind(struct json_reader *reader)
{
    skip_blanks(reader);
    switch (peek(reader)) {
    case '{':
        return JSON_KIND_OBJECT;
    case '[':
        return JSON_KIND_ARRAY;
    case '"':
        return JSON_KIND_STRING;
    case 't':
    case 'f':
        return JSON_KIND_BOOL;
    case 'n':
        return JSON_KIND_NULL;
    default:
        return JSON_KIND_NUMBER;
    }
}

void json_reader_enter(struct json_reader *reader)
{
    uint8_t byte = next_byte(reader);
    TL_ASSERT(byte == '{' || byte == '[');
}

bool json_reader_more(struct json_reader *reader)
{
    skip_blanks(reader);
    uint8_t byte = peek(reader);
    if (byte == '}' || byte == ']') {
        reader->at++;
        return false;
    }
    if (byte == ',') reader->at++;
    return true;
}

struct json_string json_reader_string(struct json_reader *reader)
{
    uint8_t quote = next_byte(reader);
    TL_ASSERT(quote == '"');
    struct json_string string = {.raw = bytes_make(reader->at, 0)};
    for (;;) {
        reader->at += json_plain_run(reader->at, (size_t)(reader->end - reader->at));
        if (peek(reader) == '"') break;
        bool is_escape = peek(reader) == '\\';
        string.has_escapes |= is_escape;
        reader->at += is_escape ? 2 : 1; /* the digits of \u1234 are plain bytes */
    }
    string.raw.count = (size_t)(reader->at - string.raw.data);
    reader->at++;
    return string;
}

struct json_string json_reader_name(struct json_reader *reader)
{
    skip_blanks(reader);
    struct json_string name = json_reader_string(reader);
    uint8_t colon = next_byte(reader);
    TL_ASSERT(colon == ':');
    return name;
}

static bool is_in_word(uint8_t byte)
{
    return (byte >= '0' && byte <= '9') || (byte >= 'a' && byte <= 'z') || byte == 'E' ||
           byte == '+' || byte == '-' || byte == '.';
}

/* Consumes and returns a number, true, false or null. */
static struct bytes read_word(struct json_reader *reader)
{
    skip_blanks(reader);
    struct bytes word = bytes_make(reader->at, 0);
    while (reader->at < reader->end && is_in_word(*reader->at)) reader->at++;
    word.count = (size_t)(reader->at - word.data);
    return word;
}

struct bytes json_reader_number(struct json_reader *reader)
{
    return read_word(reader);
}

bool json_reader_bool(struct json_reader *reader)
{
    return text_is(read_word(reader), "true");
}

void json_reader_skip(struct json_reader *reader)
{
    size_t depth = 0;
    do {
        skip_blanks(reader);
        uint8_t byte = peek(reader);
        if (byte == '"') {
            (void)json_reader_string(reader); /* brackets in a string do not count */
        } else if (is_in_word(byte)) {
            (void)read_word(reader);
        } else {
            if (byte == '{' || byte == '[') depth++;
            if (byte == '}' || byte == ']') depth--;
            reader->at++;
        }
    } while (depth > 0);
}

struct bytes json_reader_value(struct json_reader *reader)
{
    skip_blanks(reader);
    const uint8_t *begin = reader->at;
    json_reader_skip(reader);
    return bytes_make(begin, (size_t)(reader->at - begin));
}

/* ---- strings ---- */

static uint32_t unit_at(const uint8_t *digits)
{
    uint32_t unit = 0;
    for (size_t i = 0; i < 4; i++) unit = unit * 16 + (uint32_t)hex_digit(digits[i]);
    return unit;
}

/* Encodes a code point and returns its length: at most three bytes for an escape of six, and four
 * for a surrogate pair of twelve. */
static size_t put_utf8(uint32_t point, uint8_t *out_bytes)
{
    if (point < 0x80) {
        out_bytes[0] = (uint8_t)point;
        return 1;
    }
    if (point < 0x800) {
        out_bytes[0] = (uint8_t)(0xc0 | point >> 6);
        out_bytes[1] = (uint8_t)(0x80 | (point & 0x3f));
        return 2;
    }
    if (point < 0x10000) {
        out_bytes[0] = (uint8_t)(0xe0 | point >> 12);
        out_bytes[1] = (uint8_t)(0x80 | (point >> 6 & 0x3f));
        out_bytes[2] = (uint8_t)(0x80 | (point & 0x3f));
        return 3;
    }
    out_bytes[0] = (uint8_t)(0xf0 | point >> 18);
    out_bytes[1] = (uint8_t)(0x80 | (point >> 12 & 0x3f));
    out_bytes[2] = (uint8_t)(0x80 | (point >> 6 & 0x3f));
    out_bytes[3] = (uint8_t)(0x80 | (point & 0x3f));
    return 4;
}

static uint8_t plain_escape(uint8_t letter)
{
    static const char letters[] = "bfnrt";
    static const char bytes[] = "\b\f\n\r\t";
    const char *at = strchr(letters, letter);
    return at != NULL ? (uint8_t)bytes[at - letters] : letter; /* a quote, slash or backslash */
}

/* Decodes the escape at `at`, which is after its backslash. Returns its length in the text. */
static size_t decode_escape(const uint8_t *at, uint8_t *out_bytes, size_t *out_count)
{
    if (*at != 'u') {
        out_bytes[(*out_count)++] = plain_escape(*at);
        return 1;
    }
    uint32_t point = unit_at(at + 1);
    size_t used = 5;
    if (point >= 0xd800 && point < 0xdc00) { /* in a valid text the second surrogate follows */
        point = 0x10000 + ((point - 0xd800) << 10) + (unit_at(at + 7) - 0xdc00);
        used = 11;
    }
    *out_count += put_utf8(point, out_bytes + *out_count);
    return used;
}

size_t json_string_decode(struct json_string string, uint8_t *out_bytes)
{
    if (!string.has_escapes) {
        if (string.raw.count > 0) memmove(out_bytes, string.raw.data, string.raw.count);
        return string.raw.count;
    }

    size_t count = 0;
    for (size_t i = 0; i < string.raw.count;) {
        uint8_t byte = string.raw.data[i++];
        if (byte != '\\') {
            out_bytes[count++] = byte;
        } else {
            i += decode_escape(string.raw.data + i, out_bytes, &count);
        }
    }
    return count;
}

bool json_string_is(struct json_string string, const char *text)
{
    return !string.has_escapes && text_is(string.raw, text);
}
