/* inquiry.c - inquiries and cluster events: src/wire/FORMAT.md 7. */

#include "trilith/wire/inquiry.h"

#include "trilith/base/log.h"
#include "trilith/base/utf8.h"

#define INQUIRY_HEAD_BYTES 56u
#define CLUSTER_EVENT_HEAD_BYTES 28u
#define GROUP_LIST_BYTES (sizeof " [groups ]" + GENESIS_GROUPS_MAX * sizeof "63")

static_assert((CLUSTER_EVENT_HEAD_BYTES + CLUSTER_EVENT_KIND_BYTES_MAX +
               CLUSTER_EVENT_TEXT_BYTES_MAX) *
                      CLUSTER_EVENTS_MAX <=
                  INQUIRY_REPLY_BYTES_MAX,
              "a reply holds all cluster events");

struct buf *inquiry_encode(const struct inquiry *inquiry)
{
    TL_ASSERT(inquiry->body.count <= INQUIRY_BODY_BYTES_MAX);
    struct buf *frame = buf_create(FRAME_HEADER_BYTES + INQUIRY_HEAD_BYTES + inquiry->body.count);
    frame->count = FRAME_HEADER_BYTES;
    write_u32(frame, (uint32_t)inquiry->kind);
    write_u32(frame, inquiry->group);
    store_id_write(frame, &inquiry->cluster_id);
    store_id_write(frame, &inquiry->from);
    store_id_write(frame, &inquiry->to);
    write_bytes(frame, inquiry->body);
    frame_seal(frame, FRAME_INQUIRY);
    return frame;
}

enum tl_err inquiry_decode(struct bytes payload, struct inquiry *out_inquiry)
{
    struct reader reader = reader_make(payload);
    uint32_t kind = read_u32(&reader);
    struct inquiry inquiry = {.group = read_u32(&reader)};
    store_id_read(&reader, &inquiry.cluster_id);
    store_id_read(&reader, &inquiry.from);
    store_id_read(&reader, &inquiry.to);
    inquiry.body = read_bytes(&reader, reader_left(&reader));

    if (reader.failed || kind < INQUIRY_REPORT || kind > INQUIRY_TOKEN_USES) return TL_ERR_INVALID;
    if (inquiry.group >= (kind == INQUIRY_HISTORY ? GENESIS_GROUPS_MAX : 1u) ||
        inquiry.body.count > (kind == INQUIRY_FAULT ? INQUIRY_BODY_BYTES_MAX : 0u)) {
        return TL_ERR_INVALID;
    }

    inquiry.kind = (enum inquiry_kind)kind;
    *out_inquiry = inquiry;
    return TL_OK;
}

/* ---- cluster events ----
 *
 * The groups are listed at the end of the text, because a node of any version must be able to merge
 * an event, and uses all bits of the other fields for that. */

static uint64_t groups_of(raft_group group)
{
    static_assert(GENESIS_GROUPS_MAX == 64, "a set of groups has 64 bits");
    return group < GENESIS_GROUPS_MAX ? UINT64_C(1) << group : 0;
}

/* Formats the list of groups that ends a text. The list is empty if `group` says the same. */
static struct bytes format_groups(uint64_t groups, raft_group group, char out[GROUP_LIST_BYTES])
{
    size_t count = 0;
    for (uint64_t left = groups; left != 0 && groups != groups_of(group); left &= left - 1) {
        (void)text_format(out + count, GROUP_LIST_BYTES - count, "%s%d%s",
                          count == 0 ? " [groups " : ",", __builtin_ctzll(left),
                          (left & (left - 1)) == 0 ? "]" : "");
        count += strlen(out + count);
    }
    return bytes_make(out, count);
}

/* Sets the groups of a decoded event, and removes their list from its text. Only the exact output
 * of format_groups() counts as a list. */
static void parse_groups(struct cluster_event *event)
{
    const struct bytes text = event->text;
    size_t at = text.count;
    while (at > 0 && text.data[at - 1] != '[') at--;
    uint64_t groups = 0;
    raft_group number = 0;
    for (; at < text.count; at++) {
        uint8_t byte = text.data[at];
        if (byte == ',' || byte == ']') groups |= groups_of(number);
        bool is_digit = byte >= '0' && byte <= '9';
        number = is_digit ? TL_MIN(number * 10 + (raft_group)(byte - '0'), GENESIS_GROUPS_MAX) : 0;
    }

    char buffer[GROUP_LIST_BYTES];
    const struct bytes list = format_groups(groups, event->group, buffer);
    bool has_list = list.count > 0 && list.count < text.count &&
                    bytes_equal(bytes_skip(text, text.count - list.count), list);
    event->groups = has_list ? groups : groups_of(event->group);
    if (has_list) event->text.count -= list.count;
}

struct buf *cluster_event_encode(const struct cluster_event *event)
{
    TL_ASSERT(event->kind.count <= CLUSTER_EVENT_KIND_BYTES_MAX);
    TL_ASSERT(event->text.count <= CLUSTER_EVENT_TEXT_BYTES_MAX);
    char buffer[GROUP_LIST_BYTES];
    struct bytes list = format_groups(event->groups, event->group, buffer);
    if (event->text.count + list.count > CLUSTER_EVENT_TEXT_BYTES_MAX) list.count = 0;
    size_t text_bytes = event->text.count + list.count;

    struct buf *buf = buf_create(CLUSTER_EVENT_HEAD_BYTES + event->kind.count + text_bytes);
    write_u64(buf, event->time_ms);
    write_u64(buf, event->key);
    write_u32(buf, event->window_ms);
    write_u32(buf, event->group);
    write_u8(buf, (uint8_t)event->level);
    write_u8(buf, (uint8_t)event->kind.count);
    write_u16(buf, (uint16_t)text_bytes);
    write_bytes(buf, event->kind);
    write_bytes(buf, event->text);
    write_bytes(buf, list);
    return buf;
}

static bool is_kind(struct bytes kind)
{
    for (size_t i = 0; i < kind.count; i++) {
        if (kind.data[i] != '_' && (kind.data[i] < 'a' || kind.data[i] > 'z')) return false;
    }
    return kind.count > 0 && kind.count <= CLUSTER_EVENT_KIND_BYTES_MAX;
}

/* Returns whether the text of an event is valid. The command line prints the text on a terminal, so
 * it must have no control characters. */
static bool is_event_text(struct bytes text)
{
    for (size_t i = 0; i < text.count; i++) {
        bool is_c1 = text.data[i] == 0xc2 && i + 1 < text.count && text.data[i + 1] < 0xa0;
        if (text.data[i] < 0x20 || text.data[i] == 0x7f || is_c1) return false;
    }
    return text.count > 0 && text.count <= CLUSTER_EVENT_TEXT_BYTES_MAX && utf8_is_valid(text);
}

enum tl_err cluster_event_decode(struct reader *reader, struct cluster_event *out_event)
{
    struct cluster_event event = {.time_ms = read_u64(reader)};
    event.key = read_u64(reader);
    event.window_ms = read_u32(reader);
    event.group = read_u32(reader);
    uint8_t level = read_u8(reader);
    uint8_t kind_bytes = read_u8(reader);
    uint16_t text_bytes = read_u16(reader);
    event.kind = read_bytes(reader, kind_bytes);
    event.text = read_bytes(reader, text_bytes);

    if (reader->failed || level > CLUSTER_EVENT_ERROR ||
        event.time_ms > CLUSTER_EVENT_TIME_MS_MAX || !is_kind(event.kind) ||
        !is_event_text(event.text)) {
        return TL_ERR_INVALID;
    }

    event.level = (enum cluster_event_level)level;
    parse_groups(&event);
    *out_event = event;
    return TL_OK;
}
