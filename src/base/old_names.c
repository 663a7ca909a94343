/* old_names.c - translates the JSON of older nodes to the current names.
 *
 * The text is not parsed. A quotation mark within a string is escaped, so the patterns below match
 * only at names of fields. Responses have one space after each colon, and reports have none.
 */

#include "trilith/base/old_names.h"

static const struct rename {
    const char *before;
    const char *after;
} renames[] = {
    {"\"room\":", "\"space\":"},
    {"\"life\":", "\"incarnation\":"},
    {"\"answered_by\":", "\"served_by\":"},
    {"\"formats\":", "\"format_version\":"},
    {"\"generation_bytes\":", "\"memtable_bytes\":"},
    {"\"generation_keys\":", "\"memtable_keys\":"},
    {"\"generations_frozen\":", "\"memtables_frozen\":"},
    {"\"stage\":\"birth\"", "\"stage\":\"bootstrap\""},
    {"\"stage\": \"birth\"", "\"stage\": \"bootstrap\""},
    {"\"refused\": \"no_answer\"", "\"refused\": \"node_unreachable\""},
    {"\"refused\": \"not_heard\"", "\"refused\": \"target_unreachable\""},
};

/* Returns the rename whose pattern the text begins with, or NULL. */
static const struct rename *find_rename(struct bytes text)
{
    if (text.count < 2 || text.data[0] != '"') return NULL;
    for (size_t i = 0; i < TL_COUNT_OF(renames); i++) {
        const char *before = renames[i].before;
        if (text.data[1] == before[1] && bytes_have_prefix(text, bytes_of(before))) {
            return &renames[i];
        }
    }
    return NULL;
}

/* Returns the length of the translation, and writes it to `out` unless that is NULL. */
static size_t translate(struct bytes rest, uint8_t *out)
{
    size_t count = 0;
    while (rest.count > 0) {
        const struct rename *rename = find_rename(rest);
        struct bytes piece;
        if (rename != NULL) {
            piece = bytes_of(rename->after);
            rest = bytes_skip(rest, strlen(rename->before));
        } else {
            const uint8_t *quote = memchr(rest.data + 1, '"', rest.count - 1);
            piece = bytes_make(rest.data, quote != NULL ? (size_t)(quote - rest.data) : rest.count);
            rest = bytes_skip(rest, piece.count);
        }
        if (out != NULL) memcpy(out + count, piece.data, piece.count);
        count += piece.count;
    }
    return count;
}

struct buf *old_names_translate(struct bytes json)
{
    size_t count = translate(json, NULL);
    if (count > BUF_BYTES_MAX) return NULL;
    struct buf *copy = buf_create(count);
    copy->count = (uint32_t)translate(json, copy->data);
    return copy;
}
