/* literal.c - parses literals: names, brackets, and duplicate keys in dictionaries and sets.
 *
 * The recursion is bounded by LITERAL_DEPTH_MAX. A key is parsed twice, once into a canonical form
 * in which equal keys have the same bytes. No key contains a dictionary or a set, so this at most
 * doubles the time, however deeply the literal is nested. */

#include <stdlib.h>

#include "literal_internal.h"
#include "trilith/base/alloc.h"

static bool read_value(struct literal_reader *reader);

bool literal_fail(struct literal_reader *reader, size_t at, const char *message)
{
    *reader->error = (struct literal_error){.at = at, .message = message};
    return false;
}

bool literal_is_space(uint8_t c)
{
    return c == ' ' || (c >= '\t' && c <= '\r');
}

struct bytes literal_first_word(struct bytes text)
{
    size_t count = 0;
    while (count < text.count && !literal_is_space(text.data[count])) count++;
    return bytes_make(text.data, count);
}

bool literal_is_word(uint8_t c)
{
    return (c >= '0' && c <= '9') || (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z') || c == '_' ||
           c >= 0x80;
}

void literal_skip_space(struct literal_reader *reader)
{
    while (literal_is_space(literal_peek(reader, 0))) reader->at++;
}

/* ---- names ---- */

static bool write_name(struct literal_reader *reader, const char *python, const char *json)
{
    strbuf_add(reader->out, bytes_of(reader->form == LITERAL_JSON ? json : python));
    return true;
}

static bool write_bool(struct literal_reader *reader, bool value)
{
    if (reader->form == LITERAL_EQUAL) { /* True == 1 */
        literal_write_integer(reader->form, bytes_of(value ? "1" : "0"), false, reader->out);
        return true;
    }
    return write_name(reader, value ? "True" : "False", value ? "true" : "false");
}

/* Parses set(), the only way to write an empty set, because {} is a dictionary. */
static bool read_empty_set(struct literal_reader *reader, size_t at)
{
    if (reader->form == LITERAL_EQUAL || reader->form == LITERAL_JSON) {
        return literal_fail(reader, at, "a set is not allowed here");
    }
    reader->at += 2;
    return write_name(reader, "set()", NULL);
}

static bool is_name(const struct literal_reader *reader, struct bytes name, const char *python,
                    const char *json)
{
    return (reader->dialect != LITERAL_OF_JSON && bytes_equal(name, bytes_of(python))) ||
           (reader->dialect != LITERAL_PYTHON && bytes_equal(name, bytes_of(json)));
}

static bool read_name(struct literal_reader *reader)
{
    size_t at = reader->at;
    while (literal_is_word(literal_peek(reader, 0))) reader->at++;
    struct bytes name = bytes_make(reader->source.data + at, reader->at - at);
    if (is_name(reader, name, "True", "true")) return write_bool(reader, true);
    if (is_name(reader, name, "False", "false")) return write_bool(reader, false);
    if (is_name(reader, name, "None", "null")) return write_name(reader, "None", "null");
    if (bytes_equal(name, bytes_of("set")) && literal_peek(reader, 0) == '(' &&
        literal_peek(reader, 1) == ')') {
        return read_empty_set(reader, at);
    }
    return literal_fail(reader, at, "this is not a literal; a string needs quotes");
}

/* ---- dictionaries and sets ---- */

static struct literal_element *add_element(struct literal_reader *reader)
{
    reader->elements =
        array_grow(reader->elements, (uint32_t)reader->elements_count, sizeof *reader->elements);
    return &reader->elements[reader->elements_count++];
}

static struct bytes slice(const struct strbuf *text, size_t at, size_t end)
{
    return bytes_make(text->data + at, end - at);
}

static int compare_order(const void *a, const void *b)
{
    size_t left = ((const struct literal_element *)a)->order;
    size_t right = ((const struct literal_element *)b)->order;
    return TL_COMPARE(left, right);
}

static int compare_equal(const void *a, const void *b, void *equal)
{
    const struct literal_element *left = a;
    const struct literal_element *right = b;
    int order = bytes_compare(slice(equal, left->equal_at, left->equal_end),
                              slice(equal, right->equal_at, right->equal_end));
    return order != 0 ? order : compare_order(a, b);
}

/* Orders keys by length and then by bytes, which sorts non-negative integers numerically. */
static int compare_text(const void *a, const void *b, void *out)
{
    const struct literal_element *left = a;
    const struct literal_element *right = b;
    size_t left_count = left->key_end - left->key_at;
    size_t right_count = right->key_end - right->key_at;
    if (left_count != right_count) return left_count < right_count ? -1 : 1;
    return bytes_compare(slice(out, left->key_at, left->key_end),
                         slice(out, right->key_at, right->key_end));
}

/* Removes duplicate keys, keeping the first key with the last value, as Python does. Returns the
 * number of elements left. */
static size_t drop_equal(struct literal_reader *reader, struct literal_element *elements,
                         size_t count)
{
    qsort_r(elements, count, sizeof elements[0], compare_equal, &reader->equal);
    size_t kept = 0;
    for (size_t i = 0; i < count; i++) {
        struct literal_element *last = kept > 0 ? &elements[kept - 1] : NULL;
        if (last != NULL &&
            bytes_equal(slice(&reader->equal, last->equal_at, last->equal_end),
                        slice(&reader->equal, elements[i].equal_at, elements[i].equal_end))) {
            last->value_at = elements[i].value_at;
            last->value_end = elements[i].value_end;
        } else {
            elements[kept++] = elements[i];
        }
    }
    return kept;
}

/* Replaces the output from `at` on with the finished dictionary or set: without duplicates, and
 * sorted if it is a set. */
static void write_elements(struct literal_reader *reader, size_t at, size_t first, bool is_set)
{
    struct literal_element *elements = &reader->elements[first];
    size_t count = drop_equal(reader, elements, reader->elements_count - first);
    /* drop_equal() has reordered the elements, so a dictionary needs its input order back. */
    if (is_set) {
        qsort_r(elements, count, sizeof elements[0], compare_text, reader->out);
    } else {
        qsort(elements, count, sizeof elements[0], compare_order);
    }

    /* The elements are slices of the output, so the result is built in another buffer. */
    struct strbuf text = {};
    for (size_t i = 0; i < count; i++) {
        const struct literal_element *element = &elements[i];
        strbuf_add(&text, bytes_of(i == 0 ? "{" : ", "));
        strbuf_add(&text, slice(reader->out, element->key_at, element->key_end));
        if (is_set) continue;
        strbuf_add(&text, bytes_of(": "));
        strbuf_add(&text, slice(reader->out, element->value_at, element->value_end));
    }

    strbuf_cut(reader->out, at);
    strbuf_add(reader->out, strbuf_bytes(&text));
    strbuf_add_byte(reader->out, '}');
    strbuf_clear(&text);
}

/* Parses a key twice: into the canonical form for comparisons, and then into the output form. */
static bool read_key(struct literal_reader *reader, struct literal_element *element)
{
    size_t at = reader->at;
    enum literal_form form = reader->form;
    struct strbuf *out = reader->out;
    reader->form = LITERAL_EQUAL;
    reader->out = &reader->equal;
    element->equal_at = reader->equal.count;
    bool is_ok = read_value(reader);
    element->equal_end = reader->equal.count;
    reader->form = form;
    reader->out = out;
    if (!is_ok) return false;

    reader->at = at;
    element->key_at = out->count;
    if (!read_value(reader)) return false;
    element->key_end = out->count;
    if (form == LITERAL_JSON && out->data[element->key_at] != '"') {
        return literal_fail(reader, at, "a key of a JSON object is a string");
    }
    return true;
}

/* Reads `key` or `key: value`. */
static bool read_element(struct literal_reader *reader, size_t first, bool *is_set)
{
    struct literal_element element = {.order = reader->elements_count};
    if (!read_key(reader, &element)) return false;
    literal_skip_space(reader);
    bool has_value = literal_peek(reader, 0) == ':';
    if (reader->elements_count == first) *is_set = !has_value;
    if (*is_set == has_value) {
        return literal_fail(reader, reader->at,
                            has_value ? "a set has no values"
                                      : "a value is missing: \"key: value\"");
    }
    if (has_value) {
        reader->at++;
        element.value_at = reader->out->count;
        if (!read_value(reader)) return false;
        element.value_end = reader->out->count;
    }
    *add_element(reader) = element; /* only now: parsing the value may have moved the array */
    return true;
}

/* ---- brackets ---- */

/* Consumes the comma after an element, or checks that the closing bracket follows. */
static bool read_separator(struct literal_reader *reader, size_t open_at, uint8_t close,
                           bool *out_is_comma)
{
    literal_skip_space(reader);
    uint8_t c = literal_peek(reader, 0);
    *out_is_comma = c == ',';
    if (c == ',') {
        reader->at++;
        literal_skip_space(reader);
        return true;
    }
    if (c == close) return true;
    return reader->at == reader->source.count
               ? literal_fail(reader, open_at, "this bracket is not closed")
               : literal_fail(reader, reader->at, "a comma or a closing bracket is missing");
}

static bool read_braces(struct literal_reader *reader)
{
    if (reader->form == LITERAL_EQUAL) {
        return literal_fail(reader, reader->at,
                            "neither a dictionary nor a set can be a key or in a set");
    }

    size_t open_at = reader->at++;
    size_t out_at = reader->out->count;
    size_t first = reader->elements_count;
    size_t equal_count = reader->equal.count;
    bool is_set = false;
    bool is_comma;

    literal_skip_space(reader);
    while (literal_peek(reader, 0) != '}') {
        if (!read_element(reader, first, &is_set)) return false;
        if (!read_separator(reader, open_at, '}', &is_comma)) return false;
    }
    reader->at++;

    if (is_set && reader->form == LITERAL_JSON) {
        return literal_fail(reader, open_at, "JSON has no sets");
    }
    if (reader->elements_count == first) {
        strbuf_add(reader->out, bytes_of("{}"));
    } else {
        write_elements(reader, out_at, first, is_set);
    }

    /* The elements and keys are stacks that the enclosing dictionaries and sets use too. */
    reader->elements_count = first;
    strbuf_cut(&reader->equal, equal_count);
    return true;
}

static bool read_list(struct literal_reader *reader)
{
    if (reader->form == LITERAL_EQUAL) {
        return literal_fail(reader, reader->at, "a list cannot be a key or in a set");
    }
    size_t open_at = reader->at++;
    bool is_comma;
    strbuf_add_byte(reader->out, '[');
    literal_skip_space(reader);
    for (bool is_first = true; literal_peek(reader, 0) != ']'; is_first = false) {
        if (!is_first) strbuf_add(reader->out, bytes_of(", "));
        if (!read_value(reader)) return false;
        if (!read_separator(reader, open_at, ']', &is_comma)) return false;
    }
    reader->at++;
    strbuf_add_byte(reader->out, ']');
    return true;
}

/* Inserts "(" before a first element that turned out to belong to a tuple. */
static void open_tuple(struct strbuf *out, size_t at)
{
    strbuf_add_byte(out, ' ');
    memmove(out->data + at + 1, out->data + at, out->count - at - 1);
    out->data[at] = '(';
}

/* Parses a tuple or a parenthesized value. Only a comma distinguishes the two. */
static bool read_parentheses(struct literal_reader *reader)
{
    size_t open_at = reader->at++;
    size_t out_at = reader->out->count;
    size_t count = 0;
    literal_skip_space(reader);
    for (; literal_peek(reader, 0) != ')'; count++) {
        bool is_comma;
        if (count > 0) strbuf_add(reader->out, bytes_of(", "));
        if (!read_value(reader)) return false;
        if (!read_separator(reader, open_at, ')', &is_comma)) return false;

        if (count > 0) continue;
        if (!is_comma) {
            reader->at++;
            return true;
        }
        open_tuple(reader->out, out_at);
    }

    reader->at++;
    if (reader->form == LITERAL_JSON) return literal_fail(reader, open_at, "JSON has no tuples");
    strbuf_add(reader->out, bytes_of(count == 0 ? "()" : count == 1 ? ",)" : ")"));
    return true;
}

/* ---- values ---- */

static bool read_signed(struct literal_reader *reader)
{
    size_t at = reader->at++;
    if (reader->depth > 1) literal_skip_space(reader);
    uint8_t c = literal_peek(reader, 0);
    if ((c < '0' || c > '9') && c != '.') {
        return literal_fail(reader, at, "a sign must be followed by a number");
    }
    return literal_read_number(reader, reader->source.data[at] == '-');
}

static bool read_inner(struct literal_reader *reader)
{
    uint8_t c = literal_peek(reader, 0);
    switch (c) {
    case '[':
        return read_list(reader);
    case '(':
        return read_parentheses(reader);
    case '{':
        return read_braces(reader);
    case '+':
    case '-':
        return read_signed(reader);
    default:
        break;
    }

    if (literal_is_string(reader)) return literal_read_string(reader);
    if ((c >= '0' && c <= '9') || c == '.') return literal_read_number(reader, false);
    if (literal_is_word(c)) return read_name(reader);
    return literal_fail(reader, reader->at,
                        reader->at == reader->source.count ? "a value is missing"
                                                           : "a literal cannot begin like this");
}

static bool read_value(struct literal_reader *reader)
{
    if (reader->depth > 0) literal_skip_space(reader);
    if (reader->depth == LITERAL_DEPTH_MAX) {
        return literal_fail(reader, reader->at, "brackets may be nested at most 100 levels deep");
    }
    reader->depth++;
    bool is_ok = read_inner(reader);
    reader->depth--;
    return is_ok;
}

bool literal_translate(struct bytes source, enum literal_dialect dialect, enum literal_form form,
                       struct strbuf *out, size_t *out_end, struct literal_error *out_error)
{
    struct literal_reader reader = {
        .source = source, .dialect = dialect, .form = form, .out = out, .error = out_error};
    size_t out_count = out->count;

    if (dialect == LITERAL_OF_JSON) literal_skip_space(&reader);
    bool is_ok = form != LITERAL_CHARS || literal_is_string(&reader)
                     ? read_value(&reader)
                     : literal_fail(&reader, 0, "a string is expected here");
    if (is_ok && out_end == NULL) {
        literal_skip_space(&reader);
        if (reader.at < source.count) {
            is_ok = literal_fail(&reader, reader.at, "the literal ends before this");
        }
    }

    if (out_end != NULL) *out_end = reader.at;
    if (!is_ok) strbuf_cut(out, out_count);
    strbuf_clear(&reader.chars);
    strbuf_clear(&reader.equal);
    free(reader.elements);
    return is_ok;
}

/* ---- arguments of the shell ---- */

/* Returns whether the word is a key with a tag, such as {user7}/mail, and not a broken set. */
static bool has_tag(struct bytes word)
{
    for (size_t i = 1; i < word.count && strchr("{[(,:", word.data[i]) == NULL; i++) {
        if (word.data[i] == '}') return i > 1 && i + 1 < word.count;
    }
    return false;
}

static bool is_bare_word(struct bytes word)
{
    if (word.count == 0 || word.data[0] == '[' || word.data[0] == '(') return false;
    if (word.data[0] == '{' && !has_tag(word)) return false;
    while (word.count > 0) {
        uint32_t code;
        size_t count = literal_decode(word, &code);
        if (count == 0 || code == '\'' || code == '"') return false;
        word = bytes_skip(word, count);
    }
    return true;
}

bool literal_read_argument(struct bytes source, struct strbuf *out, size_t *out_end,
                           struct literal_error *out_error)
{
    size_t out_count = out->count;
    if (literal_translate(source, LITERAL_TYPED, LITERAL_STORED, out, out_end, out_error)) {
        if (*out_end == source.count || literal_is_space(source.data[*out_end])) return true;
        *out_error = (struct literal_error){*out_end, "white space separates two arguments"};
        strbuf_cut(out, out_count);
    }
    struct bytes word = literal_first_word(source);
    *out_end = word.count;
    return is_bare_word(word) && literal_write_string(word, false, LITERAL_STORED, out);
}
