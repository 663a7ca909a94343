/* inquiry.c - inquiries and notices: src/wire/FORMAT.md 7. */

#include "trilith/wire/inquiry.h"

#include "trilith/base/utf8.h"

#define INQUIRY_HEAD_BYTES 56u
#define NOTICE_HEAD_BYTES 28u

_Static_assert((NOTICE_HEAD_BYTES + NOTICE_KIND_BYTES_MAX + NOTICE_TEXT_BYTES_MAX) * NOTICES_MAX <=
                   INQUIRY_REPLY_BYTES_MAX,
               "a reply holds all notices");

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
    if (reader.failed || kind < INQUIRY_REPORT || kind > INQUIRY_FAULT) return TL_ERR_INVALID;
    if (inquiry.group >= (kind == INQUIRY_HISTORY ? GENESIS_GROUPS_MAX : 1u) ||
        inquiry.body.count > (kind == INQUIRY_FAULT ? INQUIRY_BODY_BYTES_MAX : 0u)) {
        return TL_ERR_INVALID;
    }
    inquiry.kind = (enum inquiry_kind)kind;
    *out_inquiry = inquiry;
    return TL_OK;
}

struct buf *notice_encode(const struct notice *notice)
{
    TL_ASSERT(notice->kind.count <= NOTICE_KIND_BYTES_MAX);
    TL_ASSERT(notice->text.count <= NOTICE_TEXT_BYTES_MAX);
    struct buf *buf = buf_create(NOTICE_HEAD_BYTES + notice->kind.count + notice->text.count);
    write_u64(buf, notice->time_ms);
    write_u64(buf, notice->key);
    write_u32(buf, notice->window_ms);
    write_u32(buf, notice->group);
    write_u8(buf, (uint8_t)notice->level);
    write_u8(buf, (uint8_t)notice->kind.count);
    write_u16(buf, (uint16_t)notice->text.count);
    write_bytes(buf, notice->kind);
    write_bytes(buf, notice->text);
    return buf;
}

static bool is_kind(struct bytes kind)
{
    for (size_t i = 0; i < kind.count; i++) {
        if (kind.data[i] != '_' && (kind.data[i] < 'a' || kind.data[i] > 'z')) return false;
    }
    return kind.count > 0 && kind.count <= NOTICE_KIND_BYTES_MAX;
}

/* The command line prints the text on a terminal, so it must have no control characters. */
static bool is_sentence(struct bytes text)
{
    for (size_t i = 0; i < text.count; i++) {
        bool is_c1 = text.data[i] == 0xc2 && i + 1 < text.count && text.data[i + 1] < 0xa0;
        if (text.data[i] < 0x20 || text.data[i] == 0x7f || is_c1) return false;
    }
    return text.count > 0 && text.count <= NOTICE_TEXT_BYTES_MAX && utf8_is_valid(text);
}

enum tl_err notice_decode(struct reader *reader, struct notice *out_notice)
{
    struct notice notice = {.time_ms = read_u64(reader)};
    notice.key = read_u64(reader);
    notice.window_ms = read_u32(reader);
    notice.group = read_u32(reader);
    uint8_t level = read_u8(reader);
    uint8_t kind_bytes = read_u8(reader);
    uint16_t text_bytes = read_u16(reader);
    notice.kind = read_bytes(reader, kind_bytes);
    notice.text = read_bytes(reader, text_bytes);
    if (reader->failed || level > NOTICE_ERROR || notice.time_ms > NOTICE_TIME_MS_MAX ||
        !is_kind(notice.kind) || !is_sentence(notice.text)) {
        return TL_ERR_INVALID;
    }
    notice.level = (enum notice_level)level;
    *out_notice = notice;
    return TL_OK;
}
