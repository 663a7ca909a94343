/* keys.c - the keys and ranges of requests, and the rows of responses. */

#include "call.h"

/* Returns the smallest key above `key` that Trilith can store, or an empty key if there is none. */
static struct bytes successor_of(h2o_mem_pool_t *pool, struct bytes key)
{
    key.count = TL_MIN(key.count, KEY_BYTES_MAX);
    struct event_filter filter;
    event_filter_set_key(&filter, key, h2o_mem_alloc_pool(pool, key.count + 1));
    return filter.end;
}

struct key_range key_range_make(h2o_mem_pool_t *pool, ProtobufCBinaryData key,
                                ProtobufCBinaryData range_end)
{
    struct key_range range = {.start = bytes_of_field(key), .end = bytes_of_field(range_end)};
    if (range_end.len == 0) {
        range.is_single = true;
        range.end = successor_of(pool, range.start);
    } else if (range_end.len == 1 && range_end.data[0] == 0) {
        range.end = bytes_make(NULL, 0);
    } else if (range_end.len > KEY_BYTES_MAX) {
        range.end = successor_of(pool, range.end);
    }
    if (key.len > KEY_BYTES_MAX) range.start = successor_of(pool, range.start);
    if (range.start.count > 0 && bytes_are_within(range.start, range.start, range.end))
        return range;
    struct bytes nothing = bytes_make(key.data, TL_MIN(key.len, KEY_BYTES_MAX));
    return (struct key_range){.start = nothing, .end = nothing};
}

void call_note_read(struct etcd_call *call, struct key_range range)
{
    exchange_note_range(call->exchange,
                        &(struct scan_range){.start = range.start, .end = range.end});
}

bool call_authorize(struct etcd_call *call, enum right right, struct key_range range)
{
    const struct scan_range keys = {.start = range.start, .end = range.end};
    /* The only write of more than one key is a deletion. */
    return right == RIGHT_WRITE && !range.is_single
               ? exchange_authorize_deletion(call->exchange, &keys)
               : exchange_authorize_range(call->exchange, right, &keys);
}

void key_value_init(Etcd__KeyValue *out_message, struct bytes key, struct bytes value,
                    const struct row_header *header)
{
    etcd__key_value__init(out_message);
    out_message->key = field_of_bytes(key);
    out_message->create_revision = (int64_t)header->create_revision;
    out_message->mod_revision = (int64_t)header->revision;
    out_message->version = (int64_t)header->version;
    out_message->value = field_of_bytes(value);
    out_message->lease = (int64_t)header->expiry.lease;
}

void key_value_of_event(Etcd__KeyValue *out_message, struct bytes key, struct bytes row)
{
    struct row_header header;
    enum tl_err err = row_decode(row, true, &header);
    TL_ASSERT(err == TL_OK); /* the node has checked the event */
    key_value_init(out_message, key, row_value(row, &header), &header);
}
