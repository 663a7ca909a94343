/* syntax.h - parsers and encoders that need neither a server nor an exchange.
 *
 * Role:       Includes the headers of this folder, and declares the functions of items.c.
 * Thread:     pure.
 */

#ifndef TL_HTTP_SYNTAX_H
#define TL_HTTP_SYNTAX_H

#include "failure.h"
#include "parse.h"
#include "text.h"

/* ---- items.c: keys and values as members of JSON objects ---- */

/* Adds the bytes as a JSON string. Returns false if they are not UTF-8 and were added in base64. */
bool item_add_bytes(struct text *text, struct bytes bytes);
/* The state for adding a large value in steps. Call item_value_begin(), then item_value_add_piece()
 * until `left` is empty, then item_value_end(). */
struct item_value {
    struct bytes left; /* borrowed; the part of the value not yet added */
    bool is_text;
};
void item_value_begin(struct text *text, struct bytes value, struct item_value *out_item);
void item_value_add_piece(struct text *text, struct item_value *item, size_t bytes_max);
void item_value_end(struct text *text, const struct item_value *item);
/* Adds the key as the first member of an object. The functions below add further members. */
void item_add_key(struct text *text, struct bytes key);
void item_add_value(struct text *text, struct bytes value);
/* Adds nothing if the stored content type is empty or invalid. */
void item_add_content_type(struct text *text, struct bytes stored);
/* Adds the key after which the next page begins, or null if the key is empty. */
void item_add_next(struct text *text, struct bytes key);
/* Adds the members ttl and lease, each unless it is 0. */
void item_add_expiry(struct text *text, uint64_t ttl_s, uint64_t lease);
/* Adds a numeric member. `name` includes the comma, quotes and colon. */
void item_add_number(struct text *text, const char *name, uint64_t value);
void item_add_hash(struct text *text, const char *name, struct hash128 hash);

#endif
