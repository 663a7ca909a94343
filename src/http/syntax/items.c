/* items.c - keys and values as members of JSON objects. */

#include "syntax.h"

void item_add_key(struct text *text, struct bytes key)
{
    item_add_bytes(text, "key", "key_encoding", key);
}

void item_value_begin(struct text *text, struct bytes value, struct item_value *out_item)
{
    *out_item = (struct item_value){.left = value, .is_text = utf8_is_valid(value)};
    json_begin_string(text, "value");
}

void item_value_add_piece(struct text *text, struct item_value *item, size_t bytes_max)
{
    size_t count = TL_MIN(item->left.count, bytes_max / 3 * 3); /* base64 groups of 3 bytes */
    struct bytes piece = bytes_make(item->left.data, count);
    if (item->is_text) {
        text_add_json(text, piece);
    } else {
        text_add_base64(text, piece);
    }
    item->left = bytes_skip(item->left, count);
}

void item_value_end(struct text *text, const struct item_value *item)
{
    json_end_string(text);
    if (item->is_text) {
        json_write_plain(text, "encoding", "utf-8");
    } else {
        json_write_plain(text, "encoding", "base64");
    }
}

void item_add_value(struct text *text, struct bytes value)
{
    struct item_value item;
    item_value_begin(text, value, &item);
    item_value_add_piece(text, &item, value.count + 3);
    item_value_end(text, &item);
}

void item_add_content_type(struct text *text, struct bytes stored)
{
    struct bytes content_type = content_type_to_send(stored);
    if (content_type.count > 0) json_write_string(text, "content_type", content_type);
}

void item_add_next(struct text *text, struct bytes key)
{
    if (key.count > 0) {
        item_add_bytes(text, "next", "next_encoding", key);
    } else {
        json_write_null(text, "next");
    }
}

void item_add_expiry(struct text *text, uint64_t ttl_s, uint64_t lease)
{
    if (ttl_s != 0) json_write_u64(text, "ttl", ttl_s);
    if (lease != 0) json_write_u64_string(text, "lease", lease);
}

void item_add_hash(struct text *text, const char *name, struct hash128 hash)
{
    char hex[HASH_TEXT_BYTES];
    hash_format(hash, hex);
    json_write_plain(text, name, hex);
}
