/* fetch.c - reads for peers and their replies: src/wire/FORMAT.md 7. */

#include "trilith/wire/fetch.h"

#include "trilith/wire/lease.h"
#include "trilith/wire/tablet.h"

#define FLAG_REVERSE 1u
#define FLAG_NO_VALUES 2u
#define FLAG_PREVIOUS 4u
#define FLAG_PROBE 8u
#define FLAG_NO_LARGE_VALUES 16u
#define FLAG_AT 32u
#define FLAG_DELIMITER 64u
#define FLAG_VERSIONS 128u
#define REPLY_HEAD_BYTES 48u
#define REPLY_RECORD_BYTES 32u
#define REPLY_FLAG_LAST 1u
#define REPLY_FLAG_RECORD 2u
#define REPLY_FLAG_EVENTS 4u
#define REPLY_FLAG_LEASE 8u
#define BACKFILL_HEAD_BYTES 24u

static_assert(LEASE_PAGE_BYTES_MAX <= FETCH_RESULT_BYTES_MAX, "a result holds any page of a lease");
static_assert(REPLY_HEAD_BYTES + FETCH_RESULT_BYTES_MAX <= FRAME_PAYLOAD_BYTES_MAX,
              "a frame holds any result");
static_assert(EVENT_REVISION_BYTES_MAX + 1024u * 1024u <= FRAME_PAYLOAD_BYTES_MAX,
              "a frame holds the events of any revision");

/* ---- rows ---- */

struct bytes key_folder(struct bytes key, size_t prefix_bytes, struct bytes delimiter)
{
    if (delimiter.count == 0 || key.count <= prefix_bytes) return bytes_make(NULL, 0);
    const uint8_t *found =
        memmem(key.data + prefix_bytes, key.count - prefix_bytes, delimiter.data, delimiter.count);
    return bytes_make(key.data, found != NULL ? (size_t)(found - key.data) + delimiter.count : 0);
}

static bool read_row(struct reader *rows, bool is_verified, struct bytes *out_key,
                     struct row_header *out_header, struct bytes *out_content_type,
                     struct bytes *out_value)
{
    if (rows->failed || reader_left(rows) == 0) return false;

    *out_key = read_block(rows);
    struct bytes row = read_block(rows);
    bool is_key = out_key->count > 0 && out_key->count <= KEY_BYTES_MAX;

    /* A key with an empty row is a folder. */
    if (!rows->failed && is_key && row.count == 0) {
        *out_header = (struct row_header){};
        *out_content_type = *out_value = row;
        return true;
    }

    enum tl_err err =
        is_verified ? row_decode_again(row, out_header) : row_decode(row, false, out_header);
    if (rows->failed || !is_key || err != TL_OK) {
        rows->failed = true;
        return false;
    }

    /* A page may omit a row's value, but never only a part of it. */
    bool is_whole = row.count == row_bytes(out_header);
    if (!is_whole && row.count != ROW_HEADER_BYTES + (size_t)out_header->content_type_bytes) {
        rows->failed = true;
        return false;
    }

    *out_content_type = row_content_type(row, out_header);
    *out_value = is_whole ? row_value(row, out_header) : bytes_make(NULL, 0);
    if (expiry_is_set(out_header->expiry)) out_header->ttl_s = read_u64(rows);
    return !rows->failed;
}

bool fetch_row_next(struct reader *rows, struct bytes *out_key, struct row_header *out_header,
                    struct bytes *out_content_type, struct bytes *out_value)
{
    return read_row(rows, true, out_key, out_header, out_content_type, out_value);
}

void fetch_row_write(struct buf *rows, struct bytes key, struct bytes row)
{
    write_block(rows, key);
    write_block(rows, row);
}

void fetch_row_write_ttl(struct buf *rows, const struct row_header *header)
{
    if (expiry_is_set(header->expiry)) write_u64(rows, header->ttl_s);
}

/* ---- fetch ---- */

struct fetch fetch_of_events(raft_group group, const struct event_filter *filter, uint64_t position)
{
    return (struct fetch){
        .kind = FETCH_EVENTS,
        .group = group,
        .start = filter->start,
        .end = filter->end,
        .has_no_values = filter->has_no_values,
        .position = position,
        .has_previous = filter->has_previous,
    };
}

struct event_filter fetch_filter(const struct fetch *fetch)
{
    TL_ASSERT(fetch->kind == FETCH_EVENTS);
    return (struct event_filter){
        .start = fetch->start,
        .end = fetch->end,
        .has_previous = fetch->has_previous,
        .has_no_values = fetch->has_no_values,
    };
}

static void write_key(struct buf *frame, struct bytes key)
{
    TL_ASSERT(key.count <= KEY_BYTES_MAX);
    write_block(frame, key);
}

struct buf *fetch_encode(const struct fetch *fetch)
{
    bool has_range = fetch_has_range(fetch);
    bool is_page = fetch->kind == FETCH_PAGE;
    bool is_events = fetch->kind == FETCH_EVENTS;
    uint8_t flags = 0;
    if (has_range && fetch->is_reverse) flags |= FLAG_REVERSE;
    if ((is_page || is_events) && fetch->has_no_values) flags |= FLAG_NO_VALUES;
    if (is_events && fetch->has_previous) flags |= FLAG_PREVIOUS;
    if ((is_events || fetch->kind == FETCH_COUNT) && fetch->is_probe) flags |= FLAG_PROBE;
    if (is_page && fetch->omits_large_values) flags |= FLAG_NO_LARGE_VALUES;
    if (fetch->is_at) flags |= FLAG_AT;
    if (is_page && fetch->delimiter.count > 0) flags |= FLAG_DELIMITER;
    if (fetch->item != VERSIONS_NONE) flags |= FLAG_VERSIONS;

    size_t keys_bytes = fetch->key.count + fetch->prefix.count + fetch->start.count +
                        fetch->end.count + fetch->after.count;
    struct buf *frame = frame_begin(FETCH_BYTES_MAX - 4u * KEY_BYTES_MAX + keys_bytes);
    write_u64(frame, fetch->request_id);
    write_u32(frame, fetch->group);
    write_u32(frame, fetch->timeout_ms);
    write_u8(frame, (uint8_t)fetch->kind);
    write_u8(frame, flags);
    write_u16(frame, fetch->tenant);
    write_u32(frame, is_page ? fetch->rows_max : 0);

    if (is_events) {
        write_key(frame, fetch->start);
        write_key(frame, fetch->end);
    } else if (fetch_has_lease(fetch)) {
        write_u64(frame, fetch->lease);
        write_key(frame, fetch->after);
    } else if (!has_range) {
        write_key(frame, fetch->key);
    } else {
        write_key(frame, fetch->prefix);
        write_key(frame, fetch->start);
        write_key(frame, fetch->end);
        write_key(frame, fetch->after);
    }
    if ((flags & FLAG_DELIMITER) != 0) write_block(frame, fetch->delimiter);
    if (is_events || fetch->is_at) write_u64(frame, fetch->position);
    if (fetch->item != VERSIONS_NONE) write_u8(frame, (uint8_t)fetch->item);
    if (fetch->item == VERSIONS_VALUE) write_u64(frame, fetch->revision);

    frame_seal(frame, FRAME_FETCH);
    return frame;
}

static struct bytes read_key(struct reader *reader)
{
    struct bytes key = read_block(reader);
    if (key.count > KEY_BYTES_MAX) reader->failed = true;
    return key;
}

/* Returns whether flags and rows_max are valid for the kind. */
static bool matches_kind(const struct fetch *fetch, uint8_t flags)
{
    if ((flags & FLAG_VERSIONS) != 0) {
        bool is_row = fetch->kind == FETCH_ROW;
        bool has_item = fetch->item == VERSIONS_INDEX ? is_row || fetch->kind == FETCH_PAGE
                                                      : is_row && fetch->item == VERSIONS_VALUE;
        if (!has_item || (flags & (FLAG_AT | FLAG_DELIMITER)) != 0) return false;
        flags &= (uint8_t)~FLAG_VERSIONS;
    }

    switch (fetch->kind) {
    case FETCH_RULES:
        return flags == 0 && fetch->rows_max == 0 && fetch->key.count == 0;
    case FETCH_ROW:
        return (flags & ~FLAG_AT) == 0 && fetch->rows_max == 0 && fetch->key.count > 0;
    case FETCH_RECORD:
        return flags == 0 && fetch->rows_max == 0 && fetch->key.count == HASH_BYTES;
    case FETCH_LEASE:
    case FETCH_LEASES:
        return flags == 0 && fetch->rows_max == 0 && fetch->lease != 0;
    case FETCH_PAGE:
        return (flags & ~(FLAG_REVERSE | FLAG_NO_VALUES | FLAG_NO_LARGE_VALUES | FLAG_AT)) ==
                   (fetch->delimiter.count > 0 ? FLAG_DELIMITER : 0) &&
               fetch->rows_max > 0 && fetch->delimiter.count <= DELIMITER_BYTES_MAX;
    case FETCH_COUNT:
        return (flags & ~(FLAG_REVERSE | FLAG_PROBE | FLAG_AT)) == 0 && fetch->rows_max == 0;
    case FETCH_EVENTS:
        return (flags & ~(FLAG_NO_VALUES | FLAG_PREVIOUS | FLAG_PROBE)) == 0 &&
               fetch->rows_max == 0;
    }
    return false;
}

enum tl_err fetch_decode(struct bytes payload, struct fetch *out_fetch)
{
    struct reader reader = reader_make(payload);
    struct fetch fetch = {.request_id = read_u64(&reader)};
    fetch.group = read_u32(&reader);
    fetch.timeout_ms = read_u32(&reader);
    uint8_t kind = read_u8(&reader);
    uint8_t flags = read_u8(&reader);
    fetch.tenant = read_u16(&reader);
    fetch.rows_max = read_u32(&reader);
    if (reader.failed || kind < FETCH_ROW || kind > FETCH_LEASES || fetch.tenant >= TENANTS_COUNT) {
        return TL_ERR_INVALID;
    }

    fetch.kind = (enum fetch_kind)kind;
    if (fetch.kind == FETCH_EVENTS) {
        fetch.start = read_key(&reader);
        fetch.end = read_key(&reader);
    } else if (fetch_has_lease(&fetch)) {
        fetch.lease = read_u64(&reader);
        fetch.after = read_key(&reader);
    } else if (!fetch_has_range(&fetch)) {
        fetch.key = read_key(&reader);
    } else {
        fetch.prefix = read_key(&reader);
        fetch.start = read_key(&reader);
        fetch.end = read_key(&reader);
        fetch.after = read_key(&reader);
    }
    if ((flags & FLAG_DELIMITER) != 0) fetch.delimiter = read_block(&reader);
    fetch.is_at = (flags & FLAG_AT) != 0;
    if (fetch.kind == FETCH_EVENTS || fetch.is_at) fetch.position = read_u64(&reader);
    if ((flags & FLAG_VERSIONS) != 0) fetch.item = (enum versions_item)read_u8(&reader);
    if (fetch.item == VERSIONS_VALUE) fetch.revision = read_u64(&reader);
    if (!reader_is_done(&reader) || fetch.group == 0 || !matches_kind(&fetch, flags)) {
        return TL_ERR_INVALID;
    }

    fetch.is_reverse = (flags & FLAG_REVERSE) != 0;
    fetch.has_no_values = (flags & FLAG_NO_VALUES) != 0;
    fetch.has_previous = (flags & FLAG_PREVIOUS) != 0;
    fetch.is_probe = (flags & FLAG_PROBE) != 0;
    fetch.omits_large_values = (flags & FLAG_NO_LARGE_VALUES) != 0;
    *out_fetch = fetch;
    return TL_OK;
}

/* ---- reply ---- */

static void write_record(struct buf *frame, const struct fetch_record *record)
{
    write_u32(frame, record->exists ? 1 : 0);
    write_u32(frame, record->status);
    write_u64(frame, record->revision);
    write_u64(frame, record->records_first);
    write_u64(frame, record->records_next);
}

static void read_record(struct reader *reader, struct fetch_record *out_record)
{
    uint32_t exists = read_u32(reader);
    uint32_t status = read_u32(reader);
    if (exists > 1 || status > UINT8_MAX) reader->failed = true;
    *out_record = (struct fetch_record){.exists = exists == 1, .status = (uint8_t)status};
    out_record->revision = read_u64(reader);
    out_record->records_first = read_u64(reader);
    out_record->records_next = read_u64(reader);
}

struct buf *fetch_reply_encode(const struct fetch_reply *reply)
{
    static const struct fetch_result none;
    const struct fetch_result *result = fetch_has_result(reply->err) ? &reply->result : &none;
    TL_ASSERT(reply->err == TL_OK || result->rows_count + result->rows.count == 0);
    struct buf *frame = frame_begin(REPLY_HEAD_BYTES + REPLY_RECORD_BYTES + result->rows.count);

    write_u64(frame, reply->request_id);
    write_u32(frame, (uint32_t)reply->err);
    write_u32(frame, (result->is_last ? REPLY_FLAG_LAST : 0) |
                         (result->has_record ? REPLY_FLAG_RECORD : 0) |
                         (result->has_events ? REPLY_FLAG_EVENTS : 0) |
                         (result->has_lease ? REPLY_FLAG_LEASE : 0));
    write_u64(frame, reply->err == TL_ERR_COMPACTED ? reply->purge_index : result->applied);
    write_u64(frame, result->revision);
    write_u64(frame, result->time_us);
    write_u64(frame, result->rows_count);

    if (result->has_record) write_record(frame, &result->record);
    write_bytes(frame, result->rows);
    frame_seal(frame, FRAME_FETCH_REPLY);
    return frame;
}

static bool rows_are_valid(const struct fetch_result *result)
{
    if (result->has_events) {
        return result->rows_count == 0 && events_are_valid(result->rows, 0, result->revision);
    }
    struct lease_page page;
    if (result->has_lease) return result->rows_count == 0 && lease_page_decode(result->rows, &page);
    struct reader reader = reader_make(result->rows);
    struct bytes key, content_type, value;
    struct row_header header;
    uint64_t rows_count = 0;
    while (read_row(&reader, false, &key, &header, &content_type, &value)) rows_count++;
    return reader_is_done(&reader) && (rows_count == result->rows_count || rows_count == 0);
}

/* Returns whether the result is empty, as required in a reply with an error. With has_position, it
 * may contain the replica's index, revision and time. */
static bool lacks_rows(const struct fetch_result *result, bool has_position)
{
    bool is_position_zero = result->applied == 0 && result->revision == 0 && result->time_us == 0;
    return !result->is_last && !result->has_record && !result->has_events && !result->has_lease &&
           result->rows_count == 0 && result->rows.count == 0 && (has_position || is_position_zero);
}

enum tl_err fetch_reply_decode(struct bytes payload, struct fetch_reply *out_reply)
{
    struct reader reader = reader_make(payload);
    struct fetch_reply reply = {.request_id = read_u64(&reader)};
    reply.err = frame_error(read_u32(&reader));
    uint32_t flags = read_u32(&reader);
    struct fetch_result *result = &reply.result;
    result->is_last = flags == REPLY_FLAG_LAST;
    result->has_record = flags == REPLY_FLAG_RECORD;
    result->has_events = flags == REPLY_FLAG_EVENTS;
    result->has_lease = flags == REPLY_FLAG_LEASE;

    *(reply.err == TL_ERR_COMPACTED ? &reply.purge_index : &result->applied) = read_u64(&reader);
    result->revision = read_u64(&reader);
    result->time_us = read_u64(&reader);
    result->rows_count = read_u64(&reader);
    if (result->has_record) read_record(&reader, &result->record);
    result->rows = read_bytes(&reader, reader_left(&reader));

    /* The flags exclude one another. */
    if (reader.failed || (flags > REPLY_FLAG_RECORD && !result->has_events && !result->has_lease))
        return TL_ERR_INVALID;

    bool is_valid = reply.err == TL_OK ? rows_are_valid(result)
                                       : lacks_rows(result, fetch_has_result(reply.err));
    if (!is_valid) return TL_ERR_INVALID;
    *out_reply = reply;
    return TL_OK;
}

static bool is_row_of(struct bytes wanted, struct bytes rows)
{
    struct reader reader = reader_make(rows);
    struct bytes key, content_type, value;
    struct row_header header;
    return fetch_row_next(&reader, &key, &header, &content_type, &value) &&
           bytes_equal(key, wanted) && header.revision != 0 && value.count == header.value_bytes;
}

static bool are_listed_leases(struct bytes rows)
{
    struct reader reader = reader_make(rows);
    struct bytes key, content_type, value;
    struct row_header header;
    struct lease_page page;
    while (fetch_row_next(&reader, &key, &header, &content_type, &value)) {
        if (!listed_lease_decode(key, &page)) return false;
    }
    return true;
}

bool fetch_is_served(const struct fetch *fetch, const struct fetch_result *result)
{
    bool has_rows = result->rows.count > 0;
    if (result->has_record != (fetch->kind == FETCH_RECORD)) return false;
    if (fetch->is_at && result->revision != fetch->position) return false;
    if (result->has_events != (fetch->kind == FETCH_EVENTS)) return false;
    if (result->has_lease != (fetch->kind == FETCH_LEASE)) return false;

    switch (fetch->kind) {
    case FETCH_LEASE:
        return true; /* fetch_reply_decode() has checked the page */
    case FETCH_LEASES:
        return has_rows ? are_listed_leases(result->rows) : result->is_last;
    case FETCH_RULES:
        return has_rows
                   ? result->rows_count == 1 && is_row_of(bytes_of(FETCH_RULES_KEY), result->rows)
                   : result->rows_count == 0;
    case FETCH_ROW:
        return result->rows_count == 1 && is_row_of(fetch->key, result->rows);
    case FETCH_PAGE:
        /* A page that is not the last needs a row, because the next page begins after it. */
        return has_rows ? result->rows_count <= fetch->rows_max
                        : result->rows_count == 0 && result->is_last;
    case FETCH_COUNT:
    case FETCH_RECORD:
        return !has_rows;
    case FETCH_EVENTS:
        return fetch->is_probe
                   ? !has_rows
                   : result->revision > fetch->position &&
                         events_are_valid(result->rows, fetch->position, result->revision);
    }
    return false;
}

/* ---- backfill ---- */

struct buf *backfill_encode(enum frame_type type, const struct backfill *backfill)
{
    const struct history_piece *piece = &backfill->piece;
    struct buf *frame = frame_begin(BACKFILL_HEAD_BYTES + piece->events.count);
    write_u32(frame, backfill->group);
    write_u32(frame, piece->age_ms);
    write_u64(frame, piece->first);
    write_u64(frame, piece->last);
    write_bytes(frame, piece->events);
    frame_seal(frame, type);
    return frame;
}

enum tl_err backfill_decode(struct bytes payload, struct backfill *out_backfill)
{
    struct reader reader = reader_make(payload);
    struct backfill backfill = {.group = read_u32(&reader)};
    struct history_piece *piece = &backfill.piece;
    piece->age_ms = read_u32(&reader);
    piece->first = read_u64(&reader);
    piece->last = read_u64(&reader);
    piece->events = read_bytes(&reader, reader_left(&reader));
    if (reader.failed || backfill.group == 0 || backfill.group > TABLETS_COUNT ||
        piece->first > piece->last) {
        return TL_ERR_INVALID;
    }

    bool is_valid = piece->first == 0
                        ? piece->events.count == 0 && piece->age_ms == 0
                        : events_are_valid(piece->events, piece->first - 1, piece->last);
    if (!is_valid) return TL_ERR_INVALID;
    *out_backfill = backfill;
    return TL_OK;
}
