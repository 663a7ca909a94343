/* Tests of the encoding and validation of queries between nodes (inquiries) and of cluster
 * events. */

#include "tests/lib/unit.h"
#include "trilith/wire/inquiry.h"
#include "wire_samples.h"

static bool accepts_inquiry(struct bytes source)
{
    struct inquiry inquiry;
    return inquiry_decode(source, &inquiry) == TL_OK;
}

static bool accepts_cluster_event(struct bytes source)
{
    struct reader reader = reader_make(source);
    struct cluster_event event;
    return cluster_event_decode(&reader, &event) == TL_OK;
}

static bool accepts_changed(struct bytes good, size_t at, uint8_t value, accepts_function accepts)
{
    struct buf *copy = buf_copy(good);
    copy->data[at] = value;
    bool is_accepted = accepts(buf_bytes(copy));
    buf_release(copy);
    return is_accepted;
}

Test(inquiry, only_known_kinds_with_their_own_fields_are_accepted)
{
    struct buf *frame = sample_inquiry();
    assert_is_format_example("inquiry", buf_bytes(frame));
    struct bytes payload = bytes_skip(buf_bytes(frame), FRAME_HEADER_BYTES);
    assert_refuses_prefixes(payload, accepts_inquiry);
    assert_refuses_one_byte_more(payload, accepts_inquiry);
    cr_assert_not(accepts_changed(payload, 0, 0, accepts_inquiry));
    cr_assert_not(accepts_changed(payload, 0, INQUIRY_TOKEN_USES + 1, accepts_inquiry));
    cr_assert_not(accepts_changed(payload, 0, INQUIRY_REPORT, accepts_inquiry));
    cr_assert_not(accepts_changed(payload, 4, GENESIS_GROUPS_MAX, accepts_inquiry));
    buf_release(frame);
}

Test(inquiry, the_body_of_a_fault_is_limited)
{
    static uint8_t payload[56 + INQUIRY_BODY_BYTES_MAX + 1] = {INQUIRY_FAULT};
    cr_assert(accepts_inquiry(bytes_make(payload, sizeof payload - 1)));
    cr_assert_not(accepts_inquiry(bytes_make(payload, sizeof payload)));
}

Test(inquiry, an_event_is_safe_to_print)
{
    struct buf *event = sample_cluster_event();
    struct bytes good = buf_bytes(event);
    assert_is_format_example("cluster_event", good);
    assert_refuses_prefixes(good, accepts_cluster_event);
    cr_assert_not(accepts_changed(good, 7, 1, accepts_cluster_event), "a time after the year 9999");
    cr_assert_not(accepts_changed(good, 24, CLUSTER_EVENT_ERROR + 1, accepts_cluster_event));
    cr_assert_not(accepts_changed(good, 28, '"', accepts_cluster_event));
    cr_assert_not(accepts_changed(good, good.count - 1, 0x1b, accepts_cluster_event));
    cr_assert_not(accepts_changed(good, good.count - 1, 0xff, accepts_cluster_event));
    buf_release(event);
}

/* Checks the encoded text of an event, and the groups that it is decoded with. */
static void expect_groups(raft_group group, uint64_t groups, const char *text, const char *list,
                          uint64_t decoded_groups)
{
    struct cluster_event event = {
        .group = group, .groups = groups, .kind = bytes_of("k"), .text = bytes_of(text)};
    struct buf *encoded = cluster_event_encode(&event);
    struct bytes end = bytes_skip(buf_bytes(encoded), 28 + 1 + strlen(text));
    cr_assert(list == NULL || bytes_equal(end, bytes_of(list)), "%s", text);

    struct reader reader = reader_make(buf_bytes(encoded));
    cr_assert_eq(cluster_event_decode(&reader, &event), TL_OK);
    cr_assert(bytes_equal(event.text, bytes_of(text)), "%s", text);
    cr_assert_eq(event.groups, decoded_groups, "%s", text);
    buf_release(encoded);
}

Test(inquiry, the_groups_of_an_event_end_its_text)
{
    const raft_group none = CLUSTER_EVENT_NO_GROUP;
    expect_groups(none, 0, "None.", "", 0);
    expect_groups(3, 0, "Older.", "", 8);
    expect_groups(3, 8, "One.", "", 8);
    expect_groups(3, 9, "With group 0.", " [groups 0,3]", 9);
    expect_groups(none, 0x1000002, "At [::1]:1.", " [groups 1,24]", 0x1000002);
    expect_groups(none, UINT64_MAX, "All.", NULL, UINT64_MAX);

    char longest[CLUSTER_EVENT_TEXT_BYTES_MAX + 1] = "";
    memset(longest, 'x', CLUSTER_EVENT_TEXT_BYTES_MAX);
    expect_groups(3, 9, longest, "", 8);

    static const char *const texts[] = {
        "a [groups ]",   "a [groups 2,1]", "a [groups 01,2]",          "a [groups 1,64]", "[::1]",
        "a [groups 1,2", " [groups 1,2]",  "a [groups 1,99999999999]", "a [groups 3]"};
    for (size_t i = 0; i < TL_COUNT_OF(texts); i++) expect_groups(3, 0, texts[i], "", 8);
}
