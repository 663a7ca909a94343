/* event.c - the encoding of events: src/wire/FORMAT.md 14. */

#include "trilith/wire/event.h"

#define FLAG_PREVIOUS_DROPPED 1u
#define FLAG_EXPIRED 2u

#define ITEM_AT_CHECKSUM 8u /* offset of the checksum, which covers all later bytes */
#define ITEM_AT_LAST 16u
#define ITEM_AT_PARTS_COUNT 24u

void event_write(struct buf *events, const struct event *event)
{
    TL_ASSERT(events->capacity - events->count >= event_bytes(event));
    uint8_t *head = events->data + events->count;
    put_u64(head, event->revision);
    put_u16(head + 8, (uint16_t)((event->is_previous_dropped ? FLAG_PREVIOUS_DROPPED : 0) |
                                 (event->is_expired ? FLAG_EXPIRED : 0)));
    put_u16(head + 10, (uint16_t)event->key.count);
    put_u32(head + 12, (uint32_t)event->row.count);
    put_u32(head + 16, (uint32_t)event->previous.count);
    events->count += EVENT_HEAD_BYTES;
    write_bytes(events, event->key);
    write_bytes(events, event->row);
    write_bytes(events, event->previous);
}

bool event_next(struct reader *events, struct event *out_event)
{
    if (events->failed || reader_left(events) == 0) return false;
    const uint8_t *head = read_bytes(events, EVENT_HEAD_BYTES).data;
    if (events->failed) return false;

    uint16_t flags = get_u16(head + 8);
    out_event->revision = get_u64(head);
    out_event->is_previous_dropped = (flags & FLAG_PREVIOUS_DROPPED) != 0;
    out_event->is_expired = (flags & FLAG_EXPIRED) != 0;
    out_event->key = read_bytes(events, get_u16(head + 10));
    out_event->row = read_bytes(events, get_u32(head + 12));
    out_event->previous = read_bytes(events, get_u32(head + 16));

    if (flags > (FLAG_PREVIOUS_DROPPED | FLAG_EXPIRED) || out_event->key.count == 0 ||
        out_event->key.count > KEY_BYTES_MAX) {
        events->failed = true;
    }
    return !events->failed;
}

struct bytes event_key_at(const uint8_t *encoded)
{
    return bytes_make(encoded + EVENT_HEAD_BYTES, get_u16(encoded + 10));
}

struct event event_at(const uint8_t *encoded)
{
    size_t bytes = EVENT_HEAD_BYTES + event_key_at(encoded).count + get_u32(encoded + 12) +
                   get_u32(encoded + 16);
    struct reader reader = reader_make(bytes_make(encoded, bytes));
    struct event event;
    bool is_event = event_next(&reader, &event);
    TL_ASSERT(is_event);
    return event;
}

static bool row_is_valid(struct bytes row)
{
    struct row_header header;
    if (row.count == 0) return true;
    if (row_decode(row, false, &header) != TL_OK) return false;
    return row.count == row_bytes(&header) || row.count == row_bytes(&header) - header.value_bytes;
}

bool events_are_valid(struct bytes events, uint64_t after, uint64_t last)
{
    struct reader reader = reader_make(events);
    size_t revision_bytes = 0;
    for (struct event event; event_next(&reader, &event);) {
        if (event.revision <= after || event.revision > last) return false;
        if (!row_is_valid(event.row) || !row_is_valid(event.previous)) return false;
        revision_bytes = (event.revision == after + 1 ? revision_bytes : 0) + event_bytes(&event);
        if (revision_bytes > EVENT_REVISION_BYTES_MAX) return false;
        /* The next event may belong to the same revision. */
        after = event.revision - 1;
    }
    return reader_is_done(&reader);
}

/* ---- items of the table ---- */

void history_item_seal(const struct history_item *item, uint8_t out_key[HISTORY_KEY_BYTES],
                       uint8_t value[HISTORY_ITEM_HEAD_BYTES])
{
    TL_ASSERT(item->bytes.data == value + HISTORY_ITEM_HEAD_BYTES);
    out_key[0] = (uint8_t)item->kind;
    put_u64_be(out_key + 1, item->first);
    for (uint32_t i = 0; i < 4; i++) out_key[9 + i] = (uint8_t)(item->part >> (24 - 8 * i));

    put_u64(value, env_key_checksum(bytes_make(out_key, HISTORY_KEY_BYTES)));
    put_u64(value + ITEM_AT_LAST, item->last);
    put_u64(value + ITEM_AT_PARTS_COUNT, item->parts_count);
    struct bytes whole = bytes_make(value, HISTORY_ITEM_HEAD_BYTES + item->bytes.count);
    put_u64(value + ITEM_AT_CHECKSUM, hash_checksum(bytes_skip(whole, ITEM_AT_LAST)));
}

bool history_key_parse(struct bytes env_key, uint64_t *out_first, uint32_t *out_part)
{
    if (env_key.count != HISTORY_KEY_BYTES || !env_key_is_history(env_key)) return false;
    *out_first = get_u64_be(env_key.data + 1);
    *out_part = (uint32_t)get_u64_be(env_key.data + 5); /* the last four bytes */
    return true;
}

enum tl_err history_item_decode(struct bytes env_key, struct bytes value,
                                struct history_item *out_item)
{
    struct history_item item;
    if (!history_key_parse(env_key, &item.first, &item.part) ||
        value.count < HISTORY_ITEM_HEAD_BYTES || value.count > HISTORY_ITEM_BYTES_MAX ||
        !env_key_is_valid(env_key, value) ||
        get_u64(value.data + ITEM_AT_CHECKSUM) != hash_checksum(bytes_skip(value, ITEM_AT_LAST))) {
        return TL_ERR_CORRUPT;
    }

    item.kind = (enum env_key_kind)env_key.data[0];
    item.last = get_u64(value.data + ITEM_AT_LAST);
    item.parts_count = get_u32(value.data + ITEM_AT_PARTS_COUNT);
    item.bytes = bytes_skip(value, HISTORY_ITEM_HEAD_BYTES);
    if (item.first == 0 || item.first > item.last || item.part >= item.parts_count ||
        get_u64(value.data + ITEM_AT_PARTS_COUNT) > UINT32_MAX) {
        return TL_ERR_CORRUPT;
    }

    *out_item = item;
    return TL_OK;
}

/* ---- filters ---- */

bool event_filter_has_key(const struct event_filter *filter, struct bytes key)
{
    return bytes_are_within(key, filter->start, filter->end);
}

void event_filter_set_range(struct event_filter *filter, struct bytes prefix, struct bytes start,
                            struct bytes end, uint8_t *space)
{
    TL_ASSERT(prefix.count <= KEY_BYTES_MAX);
    filter->start = bytes_compare(prefix, start) > 0 ? prefix : start;
    filter->end = end;

    /* The keys with the prefix end before its successor: the prefix without trailing 0xff bytes,
     * with its last byte incremented. If no byte is left, the prefix sets no upper bound. */
    while (prefix.count > 0 && prefix.data[prefix.count - 1] == UINT8_MAX) prefix.count--;
    if (prefix.count == 0) return;
    memcpy(space, prefix.data, prefix.count);
    space[prefix.count - 1]++;
    struct bytes successor = bytes_make(space, prefix.count);
    if (end.count == 0 || bytes_compare(successor, end) < 0) filter->end = successor;
}

void event_filter_set_key(struct event_filter *filter, struct bytes key, uint8_t *space)
{
    TL_ASSERT(key.count >= 1 && key.count <= KEY_BYTES_MAX);
    if (key.count == KEY_BYTES_MAX) { /* no other key has this prefix */
        event_filter_set_range(filter, key, key, bytes_make(NULL, 0), space);
        return;
    }

    /* No key sorts between this key and the same key followed by a zero byte. */
    memcpy(space, key.data, key.count);
    space[key.count] = 0;
    filter->start = key;
    filter->end = bytes_make(space, key.count + 1);
}
