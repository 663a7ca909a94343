/* syntax.h - parsers and encoders that need neither a server nor an exchange.
 *
 * Role:       Includes the headers of this folder, and declares the functions of items.c.
 * Thread:     pure.
 */

#ifndef TL_HTTP_SYNTAX_H
#define TL_HTTP_SYNTAX_H

#include "failure.h"
#include "json_writer.h"
#include "parse.h"
#include "text.h"

/* ---- items.c: keys and values as members of JSON objects ---- */

/* Adds the bytes as a string. If they are not UTF-8, they are added in base64, and the member
 * `encoding_name` says so, unless that is NULL. */
[[gnu::always_inline]] static inline void item_add_bytes(struct text *text, const char *name,
                                                         const char *encoding_name,
                                                         struct bytes bytes)
{
    if (utf8_is_valid(bytes)) {
        json_write_string(text, name, bytes);
        return;
    }
    json_write_base64(text, name, bytes);
    if (encoding_name != NULL) json_write_plain(text, encoding_name, "base64");
}

/* The state for adding a large value in steps. Call item_value_begin(), then item_value_add_piece()
 * until `left` is empty, then item_value_end(). */
struct item_value {
    struct bytes left; /* borrowed; the part of the value not yet added */
    bool is_text;
};
void item_value_begin(struct text *text, struct bytes value, struct item_value *out_item);
void item_value_add_piece(struct text *text, struct item_value *item, size_t bytes_max);
void item_value_end(struct text *text, const struct item_value *item);
void item_add_key(struct text *text, struct bytes key);
void item_add_value(struct text *text, struct bytes value);
/* Adds nothing if the stored content type is empty or invalid. */
void item_add_content_type(struct text *text, struct bytes stored);
/* Adds the key after which the next page begins, or null if the key is empty. */
void item_add_next(struct text *text, struct bytes key);
/* Adds the members ttl and lease, each unless it is 0. */
void item_add_expiry(struct text *text, uint64_t ttl_s, uint64_t lease);
void item_add_hash(struct text *text, const char *name, struct hash128 hash);

#endif
