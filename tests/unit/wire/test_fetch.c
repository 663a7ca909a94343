/* Tests of the encoding and validation of read requests between nodes, and of their replies. */

#include "tests/lib/unit.h"
#include "trilith/wire/lease.h"
#include "wire_samples.h"

static struct bytes payload_of(const struct buf *frame)
{
    return bytes_make(frame->data + FRAME_HEADER_BYTES, frame->count - FRAME_HEADER_BYTES);
}

static bool accepts_fetch(struct bytes source)
{
    struct fetch fetch;
    return fetch_decode(source, &fetch) == TL_OK;
}

/* Returns whether the bytes are a valid reply to a fetch of the key "cat". */
static bool accepts_row(struct bytes source)
{
    const struct fetch fetch = {.kind = FETCH_ROW, .key = bytes_of("cat")};
    struct fetch_reply reply;
    return fetch_reply_decode(source, &reply) == TL_OK && reply.err == TL_OK &&
           fetch_is_served(&fetch, &reply.result);
}

/* ---- fetch requests ---- */

Test(fetch, of_a_row_is_the_documented_one_and_read_back)
{
    struct buf *frame = sample_fetch();
    assert_is_format_example("fetch", buf_bytes(frame));
    struct fetch fetch;
    cr_assert_eq(fetch_decode(payload_of(frame), &fetch), TL_OK);
    cr_assert_eq(fetch.request_id, 14);
    cr_assert_eq(fetch.group, 7);
    cr_assert_eq(fetch.timeout_ms, 900);
    cr_assert_eq(fetch.kind, FETCH_ROW);
    cr_assert(bytes_equal(fetch.key, bytes_of("cat")));
    assert_refuses_prefixes(payload_of(frame), accepts_fetch);
    assert_refuses_one_byte_more(payload_of(frame), accepts_fetch);
    buf_release(frame);
}

Test(fetch, at_a_revision_is_read_back)
{
    for (enum fetch_kind kind = FETCH_ROW; kind <= FETCH_RECORD; kind++) {
        struct fetch fetch = {.kind = kind,
                              .group = 1,
                              .key = bytes_of("0123456789abcdef"),
                              .rows_max = 1,
                              .is_at = true,
                              .position = 77};
        struct buf *frame = fetch_encode(&fetch);
        fetch = (struct fetch){};
        bool is_accepted = fetch_decode(payload_of(frame), &fetch) == TL_OK;
        cr_assert_eq(is_accepted, kind != FETCH_RECORD);
        cr_assert(!is_accepted || (fetch.is_at && fetch.position == 77));
        if (is_accepted) assert_refuses_prefixes(payload_of(frame), accepts_fetch);
        buf_release(frame);
    }
}

Test(fetch, of_a_page_is_the_documented_one_and_read_back)
{
    struct buf *frame = sample_fetch_page();
    assert_is_format_example("fetch_page", buf_bytes(frame));
    struct fetch fetch;
    cr_assert_eq(fetch_decode(payload_of(frame), &fetch), TL_OK);
    cr_assert_eq(fetch.kind, FETCH_PAGE);
    cr_assert(fetch.is_reverse);
    cr_assert(fetch.has_no_values);
    cr_assert_eq(fetch.rows_max, 100);
    cr_assert(bytes_equal(fetch.prefix, bytes_of("c")));
    cr_assert_eq(fetch.start.count, 0);
    cr_assert_eq(fetch.end.count, 0);
    cr_assert(bytes_equal(fetch.after, bytes_of("cow")));
    assert_refuses_prefixes(payload_of(frame), accepts_fetch);
    assert_refuses_one_byte_more(payload_of(frame), accepts_fetch);
    buf_release(frame);
}

Test(fetch, what_the_kind_does_not_use_is_left_out)
{
    const struct fetch row = {.group = 1,
                              .kind = FETCH_ROW,
                              .key = bytes_of("k"),
                              .after = bytes_of("x"),
                              .is_reverse = true,
                              .has_no_values = true,
                              .rows_max = 7};
    const struct fetch count = {.group = 1,
                                .kind = FETCH_COUNT,
                                .key = bytes_of("k"),
                                .is_reverse = true,
                                .has_no_values = true,
                                .rows_max = 7};
    struct fetch read;
    struct buf *frame = fetch_encode(&row);
    cr_assert_eq(fetch_decode(payload_of(frame), &read), TL_OK);
    cr_assert(!read.is_reverse && !read.has_no_values && read.rows_max == 0);
    buf_release(frame);
    frame = fetch_encode(&count);
    cr_assert_eq(fetch_decode(payload_of(frame), &read), TL_OK);
    cr_assert(read.is_reverse && !read.has_no_values && read.rows_max == 0);
    buf_release(frame);
}

Test(fetch, values_that_mean_nothing_are_refused)
{
    static const struct {
        size_t at;
        uint8_t value;
    } bad_row[] = {{8, 0}, {16, 0}, {16, 2}, {16, 4}, {17, 1}, {17, 2}, {20, 1}, {24, 2}},
      bad_page[] = {{8, 0}, {16, 1}, {16, 3}, {17, 4}, {17, 128}, {19, 16}, {20, 0}};
    for (uint32_t is_page = 0; is_page < 2; is_page++) {
        struct buf *frame = is_page ? sample_fetch_page() : sample_fetch();
        uint8_t *payload = frame->data + FRAME_HEADER_BYTES;
        size_t count = is_page ? TL_COUNT_OF(bad_page) : TL_COUNT_OF(bad_row);
        for (size_t i = 0; i < count; i++) {
            size_t at = is_page ? bad_page[i].at : bad_row[i].at;
            uint8_t good = payload[at];
            payload[at] = is_page ? bad_page[i].value : bad_row[i].value;
            cr_assert_not(accepts_fetch(payload_of(frame)), "%u: byte %zu, case %zu", is_page, at,
                          i);
            payload[at] = good;
        }
        cr_assert(accepts_fetch(payload_of(frame)));
        buf_release(frame);
    }
}

Test(fetch, keys_have_their_length)
{
    uint8_t key[KEY_BYTES_MAX + 1];
    memset(key, 'k', sizeof key);
    for (size_t count = KEY_BYTES_MAX; count <= KEY_BYTES_MAX + 1; count++) {
        struct buf *payload = buf_create(FETCH_HEAD_BYTES + 4 + count);
        write_u64(payload, 1);
        write_u32(payload, 1);
        write_u32(payload, 1000);
        write_u32(payload, FETCH_ROW);
        write_u32(payload, 0);
        write_block(payload, bytes_make(key, count));
        cr_assert_eq(accepts_fetch(buf_bytes(payload)), count <= KEY_BYTES_MAX);
        buf_release(payload);
    }
}

Test(fetch, of_a_lease_is_read_back)
{
    struct fetch fetch = {.kind = FETCH_LEASE, .group = 7, .lease = 9, .after = bytes_of("cat")};
    struct buf *frame = fetch_encode(&fetch);
    cr_assert_eq(fetch_decode(payload_of(frame), &fetch), TL_OK);
    cr_assert(fetch.lease == 9 && bytes_equal(fetch.after, bytes_of("cat")));
    assert_refuses_prefixes(payload_of(frame), accepts_fetch);
    frame->data[FRAME_HEADER_BYTES + FETCH_HEAD_BYTES] = 0;
    cr_assert_not(accepts_fetch(payload_of(frame)), "no lease has the id 0");
    buf_release(frame);
}

/* ---- replies to fetch requests ---- */

static bool accepts_lease_page(uint32_t keys_count, const char *key, bool has_more)
{
    struct buf *page = buf_create(LEASE_PAGE_BYTES_MAX);
    lease_page_begin(page, &(struct lease){.ttl_s = 5, .owner = bytes_of("ann")}, 0);
    for (uint32_t i = 0; i < keys_count; i++) write_block(page, bytes_of(key));
    if (has_more) lease_page_set_more(page);
    struct fetch_reply reply = {.result = {.has_lease = true, .rows = buf_bytes(page)}};
    struct buf *frame = fetch_reply_encode(&reply);
    bool is_valid = fetch_reply_decode(payload_of(frame), &reply) == TL_OK;
    cr_assert(fetch_is_served(&(struct fetch){.kind = FETCH_LEASE}, &reply.result));
    cr_assert_not(
        fetch_is_served(&(struct fetch){.kind = FETCH_PAGE, .rows_max = 1}, &reply.result));
    buf_release(frame);
    buf_release(page);
    return is_valid;
}

Test(fetch_reply, a_page_of_a_lease_is_checked)
{
    cr_assert(accepts_lease_page(0, "k", false));
    cr_assert(accepts_lease_page(LEASE_PAGE_KEYS_MAX, "k", true));
    cr_assert_not(accepts_lease_page(LEASE_PAGE_KEYS_MAX + 1, "k", false));
    cr_assert_not(accepts_lease_page(0, "k", true));
    cr_assert_not(accepts_lease_page(1, "", false));
}

static bool serves_leases(struct bytes listed, bool is_last)
{
    struct buf *rows = buf_create(FETCH_ROW_HEAD_BYTES + listed.count);
    if (listed.count > 0) fetch_row_write(rows, listed, bytes_make(NULL, 0));
    const struct fetch_result result = {
        .rows = buf_bytes(rows), .rows_count = listed.count > 0, .is_last = is_last};
    bool is_served = fetch_is_served(&(struct fetch){.kind = FETCH_LEASES}, &result);
    buf_release(rows);
    return is_served;
}

Test(fetch_reply, a_list_of_leases_is_checked)
{
    struct buf *listed = buf_create(LISTED_LEASE_BYTES_MAX);
    write_u64(listed, 9);
    lease_page_begin(listed, &(struct lease){.ttl_s = 5, .owner = bytes_of("ann")}, 0);
    for (size_t count = 0; count <= listed->count; count++) {
        bool is_whole = count == sizeof(uint64_t) || count == listed->count;
        cr_assert_eq(serves_leases(bytes_make(listed->data, count), false), is_whole, "%zu", count);
    }
    cr_assert(serves_leases(bytes_make(NULL, 0), true));
    buf_release(listed);
}

Test(fetch_reply, is_the_documented_one_and_read_back)
{
    struct buf *frame = sample_fetch_reply();
    assert_is_format_example("fetch_reply", buf_bytes(frame));
    struct fetch_reply reply;
    cr_assert_eq(fetch_reply_decode(payload_of(frame), &reply), TL_OK);
    cr_assert_eq(reply.request_id, 14);
    cr_assert_eq(reply.err, TL_OK);
    cr_assert_eq(reply.result.applied, 99);
    cr_assert_eq(reply.result.revision, 42);
    cr_assert_eq(reply.result.time_us, 1700000000000000u);
    cr_assert_eq(reply.result.rows_count, 1);
    struct reader rows = reader_make(reply.result.rows);
    struct bytes key, content_type, value;
    struct row_header header;
    cr_assert(fetch_row_next(&rows, &key, &header, &content_type, &value));
    cr_assert(bytes_equal(key, bytes_of("cat")));
    cr_assert(bytes_equal(content_type, bytes_of("text/plain")));
    cr_assert(bytes_equal(value, bytes_of("cat")));
    cr_assert_eq(header.revision, 42);
    cr_assert_not(fetch_row_next(&rows, &key, &header, &content_type, &value));
    cr_assert(reader_is_done(&rows));
    assert_refuses_prefixes(payload_of(frame), accepts_row);
    assert_refuses_one_byte_more(payload_of(frame), accepts_row);
    buf_release(frame);
}

Test(fetch_reply, of_an_absent_row_the_position_is_known)
{
    const struct fetch_reply sent = {
        .request_id = 3,
        .err = TL_ERR_NOT_FOUND,
        .result = {.applied = 9, .revision = 7, .time_us = 8},
    };
    struct buf *frame = fetch_reply_encode(&sent);
    struct fetch_reply reply;
    cr_assert_eq(fetch_reply_decode(payload_of(frame), &reply), TL_OK);
    cr_assert_eq(reply.err, TL_ERR_NOT_FOUND);
    cr_assert_eq(reply.result.applied, 9);
    cr_assert_eq(reply.result.revision, 7);
    cr_assert_eq(reply.result.time_us, 8);
    frame->data[FRAME_HEADER_BYTES + 40] = 1; /* Set a wrong row count in the reply. */
    cr_assert_eq(fetch_reply_decode(payload_of(frame), &reply), TL_ERR_INVALID);
    buf_release(frame);
}

Test(fetch_reply, an_error_has_no_result)
{
    const struct fetch_reply sent = {
        .request_id = 3, .err = TL_ERR_NO_LEADER, .result = {.applied = 9, .rows_count = 1}};
    struct buf *frame = fetch_reply_encode(&sent);
    struct fetch_reply reply;
    cr_assert_eq(fetch_reply_decode(payload_of(frame), &reply), TL_OK);
    cr_assert_eq(reply.err, TL_ERR_NO_LEADER);
    cr_assert_eq(reply.result.applied, 0);
    for (size_t at = 12; at < frame->count - FRAME_HEADER_BYTES; at++) {
        frame->data[FRAME_HEADER_BYTES + at] = 1;
        cr_assert_eq(fetch_reply_decode(payload_of(frame), &reply), TL_ERR_INVALID, "byte %zu", at);
        frame->data[FRAME_HEADER_BYTES + at] = 0;
    }
    /* An error code from a later version must be decoded as TL_ERR_UNKNOWN. */
    put_u32(frame->data + FRAME_HEADER_BYTES + 8, (uint32_t)-1000);
    cr_assert_eq(fetch_reply_decode(payload_of(frame), &reply), TL_OK);
    cr_assert_eq(reply.err, TL_ERR_UNKNOWN);
    buf_release(frame);
}

Test(fetch_reply, damaged_and_miscounted_rows_are_refused)
{
    struct buf *frame = sample_fetch_reply();
    uint8_t *payload = frame->data + FRAME_HEADER_BYTES;
    struct fetch_reply reply;
    payload[40] = 2; /* Set a wrong row count in the reply. */
    cr_assert_eq(fetch_reply_decode(payload_of(frame), &reply), TL_ERR_INVALID);
    payload[40] = 1;
    size_t head_end = 48 + FETCH_ROW_HEAD_BYTES + 3 + ROW_HEADER_BYTES;
    for (size_t at = 48 + FETCH_ROW_HEAD_BYTES + 3; at < head_end; at++) {
        payload[at] ^= 1;
        cr_assert_eq(fetch_reply_decode(payload_of(frame), &reply), TL_ERR_INVALID, "byte %zu", at);
        payload[at] ^= 1;
    }
    cr_assert_eq(fetch_reply_decode(payload_of(frame), &reply), TL_OK);
    buf_release(frame);
}

/* A peer's reply must be refused if its kind of result differs from what was requested. */
Test(fetch_reply, a_result_has_the_form_that_was_asked_for)
{
    struct buf *frame = sample_fetch_reply();
    struct fetch_reply reply;
    cr_assert_eq(fetch_reply_decode(payload_of(frame), &reply), TL_OK);
    const struct fetch cat = {.kind = FETCH_ROW, .key = bytes_of("cat")};
    const struct fetch cow = {.kind = FETCH_ROW, .key = bytes_of("cow")};
    const struct fetch page = {.kind = FETCH_PAGE, .rows_max = 1};
    const struct fetch count = {.kind = FETCH_COUNT};
    cr_assert(fetch_is_served(&cat, &reply.result));
    cr_assert_not(fetch_is_served(&cow, &reply.result));
    cr_assert(fetch_is_served(&page, &reply.result));
    cr_assert_not(fetch_is_served(&count, &reply.result));
    struct fetch_result many = {.rows_count = 5};
    cr_assert(fetch_is_served(&count, &many));
    cr_assert_not(fetch_is_served(&page, &many));
    cr_assert_not(fetch_is_served(&cat, &many));
    struct fetch_result none = {};
    cr_assert_not(fetch_is_served(&page, &none), "where would the next one begin");
    none.is_last = true;
    cr_assert(fetch_is_served(&page, &none));
    buf_release(frame);
}

/* ---- fetching idempotency records ---- */

Test(fetch, of_a_record_has_a_hash_as_its_key)
{
    const uint8_t key[HASH_BYTES + 1] = {1};
    for (size_t count = HASH_BYTES - 1; count <= HASH_BYTES + 1; count++) {
        const struct fetch fetch = {
            .group = 7, .kind = FETCH_RECORD, .key = bytes_make(key, count)};
        struct buf *frame = fetch_encode(&fetch);
        cr_assert_eq(accepts_fetch(payload_of(frame)), count == HASH_BYTES);
        buf_release(frame);
    }
}

static bool accepts_record(struct bytes source)
{
    struct fetch_reply reply;
    return fetch_reply_decode(source, &reply) == TL_OK &&
           fetch_is_served(&(struct fetch){.kind = FETCH_RECORD}, &reply.result);
}

Test(fetch_reply, a_record_is_read_back_and_is_the_result_of_no_other_kind)
{
    const struct fetch_record sent = {
        .exists = true, .status = 2, .revision = 9, .records_first = 4, .records_next = 6};
    struct fetch_reply reply = {.result = {.applied = 12, .has_record = true, .record = sent}};
    struct buf *frame = fetch_reply_encode(&reply);
    cr_assert_eq(fetch_reply_decode(payload_of(frame), &reply), TL_OK);
    const struct fetch_record *record = &reply.result.record;
    cr_assert(record->exists && record->status == 2 && record->revision == 9);
    cr_assert(record->records_first == 4 && record->records_next == 6);
    cr_assert_not(fetch_is_served(&(struct fetch){.kind = FETCH_COUNT}, &reply.result));
    cr_assert(accepts_record(payload_of(frame)));
    assert_refuses_prefixes(payload_of(frame), accepts_record);
    assert_refuses_one_byte_more(payload_of(frame), accepts_record);
    buf_release(frame);
}
