/* literal_codec.c - converts between literals and the bytes in the store.
 *
 * A string is stored as its UTF-8 bytes, both as a key and as a value, so that every client can
 * read it. Every other key begins with a byte that does not occur in UTF-8. The content type shows
 * the kind of a value: values that JSON can represent are JSON, and the others have a type of their
 * own.
 */

#include <strings.h>

#include "literal_internal.h"

#define KEY_PREFIX 0xffu
#define TYPE_TEXT "text/plain; charset=utf-8"
#define TYPE_JSON "application/json"
#define TYPE_LITERAL "text/x-python-literal"

/* Converts a literal to the given form. Returns false if that form cannot represent it. */
static bool convert(struct bytes literal, enum literal_form form, struct strbuf *out)
{
    struct literal_error error;
    return literal_translate(literal, LITERAL_PYTHON, form, out, NULL, &error);
}

void literal_to_key(struct bytes literal, struct strbuf *out_key)
{
    size_t count = out_key->count;
    /* Keys cannot be empty, so '' is stored as a marked literal, like strings with lone
     * surrogates. */
    if (convert(literal, LITERAL_CHARS, out_key) && out_key->count > count) return;
    strbuf_add_byte(out_key, KEY_PREFIX);
    bool is_ok = convert(literal, LITERAL_STORED, out_key);
    TL_ASSERT(is_ok);
}

/* Appends the bytes as a string literal if they are UTF-8, and otherwise as a bytes literal. */
static void write_plain(struct bytes bytes, struct strbuf *out)
{
    bool is_text = true;
    for (size_t at = 0; at < bytes.count && is_text;) {
        uint32_t code;
        size_t count = literal_decode(bytes_make(bytes.data + at, bytes.count - at), &code);
        is_text = count > 0;
        at += count;
    }
    bool is_ok = literal_write_string(bytes, !is_text, LITERAL_REPR, out);
    TL_ASSERT(is_ok);
}

/* Returns whether `literal` converts to exactly this key. */
static bool names_key(struct bytes literal, struct bytes key)
{
    struct strbuf other = {};
    literal_to_key(literal, &other);
    bool is_same = bytes_equal(strbuf_bytes(&other), key);
    strbuf_clear(&other);
    return is_same;
}

void literal_of_key(struct bytes key, struct strbuf *out)
{
    size_t count = out->count;
    if (key.count > 0 && key.data[0] == KEY_PREFIX &&
        convert(bytes_make(key.data + 1, key.count - 1), LITERAL_REPR, out)) {
        if (names_key(bytes_make(out->data + count, out->count - count), key)) return;
        strbuf_cut(out, count);
    }
    write_plain(key, out);
}

const char *literal_to_value(struct bytes literal, struct strbuf *out_value)
{
    if (convert(literal, LITERAL_CHARS, out_value)) return TYPE_TEXT;
    if (convert(literal, LITERAL_JSON, out_value)) return TYPE_JSON;
    bool is_ok = convert(literal, LITERAL_STORED, out_value);
    TL_ASSERT(is_ok);
    return TYPE_LITERAL;
}

static bool is_type(const char *content_type, const char *type)
{
    size_t count = strlen(type);
    /* strchr() also matches the terminating NUL. */
    return strncasecmp(content_type, type, count) == 0 &&
           strchr("; \t", content_type[count]) != NULL;
}

const char *literal_to_appended(struct bytes literal, const char *present_type,
                                struct strbuf *out_value)
{
    if (is_type(present_type, TYPE_JSON)) {
        return convert(literal, LITERAL_JSON, out_value) ? TYPE_JSON : NULL;
    }
    if (is_type(present_type, TYPE_LITERAL)) return NULL;
    return convert(literal, LITERAL_CHARS, out_value) ? TYPE_TEXT : NULL;
}

void literal_of_value(struct bytes value, const char *content_type, struct strbuf *out)
{
    struct literal_error error;
    if (is_type(content_type, TYPE_LITERAL) && convert(value, LITERAL_REPR, out)) return;
    if (is_type(content_type, TYPE_JSON) &&
        literal_translate(value, LITERAL_OF_JSON, LITERAL_REPR, out, NULL, &error)) {
        return;
    }
    write_plain(value, out);
}
