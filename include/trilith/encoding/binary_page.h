/* binary_page.h - a page of a scan without JSON, as docs/api.md describes it.
 *
 * Role:       A page is its head, its items, and the key `next`. The node writes it, and the C
 *             client reads it.
 * Thread:     pure.
 */

#ifndef TL_BINARY_PAGE_H
#define TL_BINARY_PAGE_H

#include "trilith/base/codec.h"

#define BINARY_PAGE_TYPE "application/vnd.trilith.page"
constexpr size_t BINARY_PAGE_HEAD_BYTES = 8;
constexpr size_t BINARY_ITEM_HEAD_BYTES = 40;

struct binary_page_head {
    uint32_t items_count;
    uint32_t next_bytes; /* 0 on the last page */
};

struct binary_item {
    uint64_t revision; /* 0 for a folder */
    uint64_t version;
    uint64_t ttl_s;
    uint64_t lease;
    struct bytes key;
    struct bytes content_type;
    struct bytes value;
};

static inline void binary_page_put_head(uint8_t *at, struct binary_page_head head)
{
    put_u32(at, head.items_count);
    put_u32(at + 4, head.next_bytes);
}

static inline struct binary_page_head binary_page_get_head(const uint8_t *at)
{
    return (struct binary_page_head){.items_count = get_u32(at), .next_bytes = get_u32(at + 4)};
}

static inline size_t binary_item_bytes(const struct binary_item *item)
{
    return BINARY_ITEM_HEAD_BYTES + item->key.count + item->content_type.count + item->value.count;
}

/* Writes binary_item_bytes() bytes. */
static inline void binary_item_put(uint8_t *at, const struct binary_item *item)
{
    put_u64(at, item->revision);
    put_u64(at + 8, item->version);
    put_u64(at + 16, item->ttl_s);
    put_u64(at + 24, item->lease);
    put_u16(at + 32, (uint16_t)item->key.count);
    put_u16(at + 34, (uint16_t)item->content_type.count);
    put_u32(at + 36, (uint32_t)item->value.count);

    at += BINARY_ITEM_HEAD_BYTES;
    const struct bytes parts[] = {item->key, item->content_type, item->value};
    for (size_t i = 0; i < TL_COUNT_OF(parts); i++) {
        if (parts[i].count > 0) memcpy(at, parts[i].data, parts[i].count);
        at += parts[i].count;
    }
}

/* Reads the item with which `rest` begins, and removes it from there. The item borrows those bytes.
 * Returns false if it is incomplete. */
[[nodiscard]] static inline bool binary_item_next(struct bytes *rest, struct binary_item *out_item)
{
    if (rest->count < BINARY_ITEM_HEAD_BYTES) return false;
    const uint8_t *at = rest->data;
    const size_t key_bytes = get_u16(at + 32);
    const size_t type_bytes = get_u16(at + 34);
    const size_t value_bytes = get_u32(at + 36);
    if (rest->count - BINARY_ITEM_HEAD_BYTES < (uint64_t)key_bytes + type_bytes + value_bytes)
        return false;

    const uint8_t *key = at + BINARY_ITEM_HEAD_BYTES;
    *out_item = (struct binary_item){
        .revision = get_u64(at),
        .version = get_u64(at + 8),
        .ttl_s = get_u64(at + 16),
        .lease = get_u64(at + 24),
        .key = bytes_make(key, key_bytes),
        .content_type = bytes_make(key + key_bytes, type_bytes),
        .value = bytes_make(key + key_bytes + type_bytes, value_bytes),
    };
    *rest = bytes_skip(*rest, binary_item_bytes(out_item));
    return true;
}

#endif
