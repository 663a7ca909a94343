/* utf8.c - see utf8.h. */

#include "trilith/base/utf8.h"

/* The well-formed sequences are those of table 3-7 of the Unicode standard. */
size_t utf8_sequence(const uint8_t *at, size_t left_bytes)
{
    uint8_t lead = at[0];
    if (lead < 0x80) return 1;
    if (lead < 0xc2 || lead > 0xf4) return 0;
    size_t count = lead < 0xe0 ? 2 : lead < 0xf0 ? 3 : 4;
    if (left_bytes < count) return 0;
    uint8_t low = lead == 0xe0 ? 0xa0 : lead == 0xf0 ? 0x90 : 0x80;
    uint8_t high = lead == 0xed ? 0x9f : lead == 0xf4 ? 0x8f : 0xbf;
    if (at[1] < low || at[1] > high) return 0;
    for (size_t i = 2; i < count; i++) {
        if ((at[i] & 0xc0) != 0x80) return 0;
    }
    return count;
}

/* Returns the length of the leading ASCII bytes, rounded down to a multiple of 8. Checks eight
 * bytes at a time, because values are mostly ASCII and may be megabytes long. */
static size_t ascii_run(const uint8_t *data, size_t count)
{
    size_t at = 0;
    for (; at + sizeof(uint64_t) <= count; at += sizeof(uint64_t)) {
        uint64_t word;
        memcpy(&word, data + at, sizeof word);
        if ((word & 0x8080808080808080u) != 0) break;
    }
    return at;
}

size_t utf8_valid_count(struct bytes text)
{
    size_t at = 0;
    while (at < text.count) {
        at += ascii_run(text.data + at, text.count - at);
        if (at == text.count) break;
        size_t count = utf8_sequence(text.data + at, text.count - at);
        if (count == 0) break;
        at += count;
    }
    return at;
}

bool utf8_is_valid(struct bytes text)
{
    return utf8_valid_count(text) == text.count;
}

/* ---- text for people ---- */

/* The other invisible characters are part of ordinary text: joiners in Persian and in emoji, tags
 * in flags, the zero-width space in Thai and Khmer. All codes fit into one escape of JSON. */
static const struct {
    uint16_t first, last;
} controls[] = {
    {0x0000, 0x001f}, /* C0 */
    {0x007f, 0x009f}, /* DEL and C1 */
    {0x061c, 0x061c}, /* the Arabic letter mark */
    {0x200e, 0x200f}, /* the marks of both directions */
    {0x2028, 0x202e}, /* the separators of lines and paragraphs; embeddings and overrides */
    {0x2066, 0x206f}, /* isolates; deprecated controls of mirroring and shaping */
    {0xfeff, 0xfeff}, /* the byte-order mark */
    {0xfff9, 0xfffb}, /* the delimiters of annotations, which a display may hide */
};

size_t utf8_control(const uint8_t *at, size_t left_bytes, uint32_t *out_code)
{
    size_t count = utf8_sequence(at, left_bytes);
    if (count == 0) return 0;
    uint32_t code = count == 1 ? at[0] : at[0] & (0x7fu >> count);
    for (size_t i = 1; i < count; i++) code = code << 6 | (at[i] & 0x3fu);

    for (size_t i = 0; i < TL_COUNT_OF(controls) && code >= controls[i].first; i++) {
        if (code > controls[i].last) continue;
        if (out_code != NULL) *out_code = code;
        return count;
    }
    return 0;
}

void utf8_mask_unprintable(char *text)
{
    size_t count = strlen(text);
    for (size_t i = 0; i < count;) {
        const uint8_t *at = (const uint8_t *)text + i;
        size_t sequence = utf8_sequence(at, count - i);
        if (sequence == 0 || utf8_control(at, count - i, NULL) > 0) text[i] = '?';
        i += text[i] == '?' ? 1 : sequence;
    }
}

void utf8_mask_lines(char *text, size_t count)
{
    for (size_t at = 0; at < count; at++) {
        size_t end = at + strcspn(text + at, "\n");
        bool is_newline = text[end] == '\n';
        text[end] = '\0';
        utf8_mask_unprintable(text + at);
        if (end < count) text[end] = is_newline ? '\n' : '?';
        at = end;
    }
}

struct utf8_masked utf8_masked_of(const char *text)
{
    struct utf8_masked result = {};
    memcpy(result.text, text, strnlen(text, sizeof result.text - 1));
    utf8_mask_unprintable(result.text);
    return result;
}

/* ---- text files ---- */

#define WIDE(name) "the file is " name ", not UTF-8; convert it with: iconv -f " name " -t UTF-8"

const char *utf8_begin_file(struct bytes *text)
{
    const struct bytes mark = bytes_of("\xef\xbb\xbf");
    if (bytes_have_prefix(*text, mark)) *text = bytes_skip(*text, mark.count);

    if (bytes_have_prefix(*text, bytes_make("\xff\xfe\0\0", 4))) return WIDE("UTF-32");
    if (bytes_have_prefix(*text, bytes_of("\xff\xfe")) ||
        bytes_have_prefix(*text, bytes_of("\xfe\xff"))) {
        return WIDE("UTF-16");
    }

    /* Without a mark, every second byte of ASCII text in UTF-16 is zero. */
    const uint8_t *at = text->data;
    if (text->count < 4) return NULL;
    if (at[0] != 0 && at[1] == 0 && at[2] != 0 && at[3] == 0) return WIDE("UTF-16LE");
    if (at[0] == 0 && at[1] != 0 && at[2] == 0 && at[3] != 0) return WIDE("UTF-16BE");
    return NULL;
}

void utf8_replace_lone_returns(char *text, size_t count)
{
    for (size_t i = 0; i < count; i++) {
        if (text[i] == '\r' && (i + 1 == count || text[i + 1] != '\n')) text[i] = '\n';
    }
}
