/* frame.c - frames between nodes, and their payloads: src/wire/FORMAT.md 7. */

#include "trilith/wire/frame.h"

#include "trilith/wire/raft_message.h"

#define AT_MAGIC 0u
#define AT_TYPE 4u
#define AT_ZERO_5 5u
#define AT_ZERO_6 6u
#define AT_PAYLOAD_BYTES 8u
#define AT_ZERO_12 12u
#define AT_CHECKSUM 16u
static_assert(AT_CHECKSUM + 8 == FRAME_HEADER_BYTES, "the layout fills the header");

#define HELLO_BYTES 56u
#define HELLO_FORMAT 2u
#define HELLO_VERSION_7 0xffffu
#define HELLO_IS_NUMBER 0x8000u /* the bit that makes the other bits of the version a number */
#define DISK_STATE_FORMAT_FIRST 1u
#define DISK_STATE_FORMAT 2u          /* the format that adds records_max */
#define DISK_STATE_FORMAT_REPLICAS 3u /* the format that adds held and destroyed replicas */
#define REPLICA_IS_HELD 1u
#define REPLICA_WAS_DESTROYED 2u
#define DISK_STATE_HEAD_BYTES 16u
#define FORWARD_HEAD_BYTES 16u
#define FORWARD_REPLY_BYTES (16u + KV_RESULT_BYTES)
#define LEADER_TRANSFER_BYTES 32u
#define LEADER_TRANSFER_REPLY_BYTES 24u
#define SNAPSHOT_ACK_BYTES 32u
#define REPORT_HEAD_BYTES 24u
#define REPORT_GROUP_BYTES 56u /* size of a tablet's entry before the replicas and the revision */
#define REPORT_NODE_BYTES 48u  /* size of the fields between the entries and the rates */
#define REPORT_TABLES_BYTES 8u
#define REPORT_RATES_BYTES (8u * TABLETS_COUNT)
#define REPORT_HEALTH_BYTES 16u
#define REPORT_LAGGING_SHIFT 16u /* the position of `lagging` in the flags of an entry */
#define REPORT_FLAG_JOINT 1u
#define REPORT_FLAG_REVISION 2u /* set in every entry */

static_assert(FORWARD_HEAD_BYTES + ENTRY_PAYLOAD_BYTES_MAX <= FRAME_PAYLOAD_BYTES_MAX,
              "a frame holds any command");
static_assert(RAFT_BATCH_HEAD_BYTES + RAFT_MESSAGE_ENCODED_BYTES_MAX <= FRAME_PAYLOAD_BYTES_MAX,
              "a frame holds any message");

static size_t payload_bytes_max(uint8_t type)
{
    bool is_part = type == FRAME_PART_FIRST || type == FRAME_PART_NEXT;
    return is_part ? FRAME_PART_BYTES_MAX : FRAME_PAYLOAD_BYTES_MAX;
}

void frame_header_encode(enum frame_type type, struct bytes payload, uint8_t at[FRAME_HEADER_BYTES])
{
    TL_ASSERT(payload.count <= payload_bytes_max((uint8_t)type));
    memset(at, 0, FRAME_HEADER_BYTES);
    put_u32(at + AT_MAGIC, FRAME_MAGIC);
    at[AT_TYPE] = (uint8_t)type;
    put_u32(at + AT_PAYLOAD_BYTES, (uint32_t)payload.count);
    put_u64(at + AT_CHECKSUM, hash_checksum(payload));
}

void frame_seal(struct buf *frame, enum frame_type type)
{
    TL_ASSERT(frame->count >= FRAME_HEADER_BYTES);
    struct bytes payload =
        bytes_make(frame->data + FRAME_HEADER_BYTES, frame->count - FRAME_HEADER_BYTES);
    frame_header_encode(type, payload, frame->data);
}

struct buf *frame_create(enum frame_type type, struct bytes payload)
{
    struct buf *frame = frame_begin(payload.count);
    write_bytes(frame, payload);
    frame_seal(frame, type);
    return frame;
}

enum tl_err frame_header_decode(const uint8_t at[FRAME_HEADER_BYTES],
                                struct frame_header *out_header)
{
    uint8_t type = at[AT_TYPE];
    uint32_t payload_bytes = get_u32(at + AT_PAYLOAD_BYTES);
    if (get_u32(at + AT_MAGIC) != FRAME_MAGIC || at[AT_ZERO_5] != 0 ||
        get_u16(at + AT_ZERO_6) != 0 || get_u32(at + AT_ZERO_12) != 0) {
        return TL_ERR_INVALID;
    }
    if (type < FRAME_HELLO || type > FRAME_BACKFILL_REPLY ||
        payload_bytes > payload_bytes_max(type)) {
        return TL_ERR_INVALID;
    }
    *out_header = (struct frame_header){
        .payload_bytes = payload_bytes,
        .type = (enum frame_type)type,
        .checksum = get_u64(at + AT_CHECKSUM),
    };
    return TL_OK;
}

bool frame_payload_is_valid(const struct frame_header *header, struct bytes payload)
{
    return payload.count == header->payload_bytes && hash_checksum(payload) == header->checksum;
}

/* Returns the field of a hello that announces a format version. The field counts down. */
static uint16_t hello_version_encode(uint32_t formats)
{
    return formats >= 7 ? (uint16_t)(HELLO_VERSION_7 - (formats - 7)) : 0;
}

static uint32_t hello_version_decode(uint16_t version)
{
    if ((version & HELLO_IS_NUMBER) != 0) return 7 + (HELLO_VERSION_7 - version);
    return FORMATS_NONE;
}

struct buf *hello_encode(const struct hello *hello)
{
    struct buf *frame = frame_begin(HELLO_BYTES);
    write_u8(frame, HELLO_FORMAT);
    write_u8(frame, (uint8_t)hello->class);
    write_u8(frame, hello->is_refused ? 1 : 0);
    write_u8(frame, hello->is_successor ? 1 : 0);
    write_u16(frame, hello_version_encode(hello->formats));
    write_u16(frame, hello->tag);
    store_id_write(frame, &hello->cluster_id);
    store_id_write(frame, &hello->from);
    store_id_write(frame, &hello->to);
    frame_seal(frame, FRAME_HELLO);
    return frame;
}

enum tl_err hello_decode(struct bytes payload, struct hello *out_hello)
{
    struct reader reader = reader_make(payload);
    uint8_t format = read_u8(&reader);
    uint8_t class = read_u8(&reader);
    uint8_t is_refused = read_u8(&reader);
    uint8_t is_successor = read_u8(&reader);
    struct hello hello = {.formats = hello_version_decode(read_u16(&reader))};
    hello.tag = read_u16(&reader);
    store_id_read(&reader, &hello.cluster_id);
    store_id_read(&reader, &hello.from);
    store_id_read(&reader, &hello.to);
    if (!reader_is_done(&reader) || format != HELLO_FORMAT || class >= PEER_CLASSES_COUNT ||
        is_refused > 1 || is_successor > 1) {
        return TL_ERR_INVALID;
    }

    hello.class = (enum peer_class)class;
    hello.is_refused = is_refused == 1;
    hello.is_successor = is_successor == 1;
    *out_hello = hello;
    return TL_OK;
}

void raft_batch_head_encode(const struct raft_batch_head *head, uint8_t *at)
{
    put_u64(at, head->clock_us);
    put_u64(at + 8, head->incarnation);
    put_u32(at + 16, head->log_commit_age_ms);
    put_u32(at + 20, head->messages_count);
    put_u64(at + 24, head->free_bytes);
    put_u64(at + 32, head->map_free_bytes);
}

enum tl_err raft_batch_head_decode(struct reader *reader, struct raft_batch_head *out_head)
{
    struct raft_batch_head head = {.clock_us = read_u64(reader)};
    head.incarnation = read_u64(reader);
    head.log_commit_age_ms = read_u32(reader);
    head.messages_count = read_u32(reader);
    head.free_bytes = read_u64(reader);
    head.map_free_bytes = read_u64(reader);
    if (reader->failed || head.messages_count > reader_left(reader) / RAFT_MESSAGE_HEAD_BYTES) {
        return TL_ERR_INVALID;
    }
    *out_head = head;
    return TL_OK;
}

struct buf *forward_encode(const struct forward *forward)
{
    struct buf *frame = frame_begin(FORWARD_HEAD_BYTES + forward->command.count);
    write_u64(frame, forward->request_id);
    write_u16(frame, (uint16_t)forward->group);
    write_u16(frame, forward->tenant);
    write_u32(frame, forward->timeout_ms);
    write_bytes(frame, forward->command);
    frame_seal(frame, forward->is_relay ? FRAME_RELAY : FRAME_FORWARD);
    return frame;
}

enum tl_err forward_decode(struct bytes payload, struct forward *out_forward)
{
    struct reader reader = reader_make(payload);
    struct forward forward = {.request_id = read_u64(&reader)};
    forward.group = read_u16(&reader);
    forward.tenant = read_u16(&reader);
    forward.timeout_ms = read_u32(&reader);
    forward.command = read_bytes(&reader, reader_left(&reader));
    /* A command that does not decode must never get into a log: apply would stop every node. */
    struct command command;
    if (reader.failed || forward.tenant >= TENANTS_COUNT ||
        command_decode(forward.command, &command) != TL_OK) {
        return TL_ERR_INVALID;
    }
    *out_forward = forward;
    return TL_OK;
}

struct buf *forward_reply_encode(const struct forward_reply *reply)
{
    struct buf *frame = frame_begin(FORWARD_REPLY_BYTES + reply->result.results.count);
    write_u64(frame, reply->request_id);
    write_u32(frame, (uint32_t)reply->err);
    write_u32(frame, 0);
    if (reply->err == TL_OK) {
        kv_result_encode(&reply->result, frame);
    } else {
        const uint8_t none[KV_RESULT_BYTES] = {};
        write_bytes(frame, bytes_make(none, sizeof none));
    }
    frame_seal(frame, FRAME_FORWARD_REPLY);
    return frame;
}

enum tl_err frame_error(uint32_t number)
{
    switch (number) {
#define ERR_CASE(name, value, text) case (uint32_t)(value):
        TL_ERR_LIST(ERR_CASE)
#undef ERR_CASE
        return (enum tl_err)(int32_t)number;
    default:
        return TL_ERR_UNKNOWN;
    }
}

enum tl_err forward_reply_decode(struct bytes payload, struct forward_reply *out_reply)
{
    struct reader reader = reader_make(payload);
    struct forward_reply reply = {.request_id = read_u64(&reader)};
    reply.err = frame_error(read_u32(&reader));
    uint32_t zero_12 = read_u32(&reader);
    if (reply.err == TL_OK) {
        if (kv_result_decode(&reader, &reply.result) != TL_OK) {
            return TL_ERR_INVALID;
        }
    } else {
        (void)read_bytes(&reader, KV_RESULT_BYTES); /* the result is meaningless after an error */
    }
    if (!reader_is_done(&reader) || zero_12 != 0) {
        return TL_ERR_INVALID;
    }
    *out_reply = reply;
    return TL_OK;
}

struct buf *snapshot_ack_encode(const struct snapshot_ack *ack)
{
    TL_ASSERT(ack->next == 0 || ack->reply == SNAPSHOT_REPLY_NEXT);
    struct buf *frame = frame_begin(SNAPSHOT_ACK_BYTES);
    write_u32(frame, ack->group);
    write_u8(frame, (uint8_t)ack->reply);
    write_u8(frame, 0);
    write_u16(frame, 0);
    write_u32(frame, ack->next);
    write_u32(frame, 0);
    uint8_t id[HASH_BYTES];
    hash_put(id, ack->id);
    write_bytes(frame, bytes_make(id, sizeof id));
    frame_seal(frame, FRAME_SNAPSHOT_ACK);
    return frame;
}

enum tl_err snapshot_ack_decode(struct bytes payload, struct snapshot_ack *out_ack)
{
    struct reader reader = reader_make(payload);
    struct snapshot_ack ack = {.group = read_u32(&reader)};
    uint8_t reply = read_u8(&reader);
    uint8_t zero_5 = read_u8(&reader);
    uint16_t zero_6 = read_u16(&reader);
    ack.next = read_u32(&reader);
    uint32_t zero_12 = read_u32(&reader);
    struct bytes id = read_bytes(&reader, HASH_BYTES);
    if (!reader_is_done(&reader) || zero_5 != 0 || zero_6 != 0 || zero_12 != 0 ||
        reply > SNAPSHOT_REPLY_BROKEN || (reply != SNAPSHOT_REPLY_NEXT && ack.next != 0)) {
        return TL_ERR_INVALID;
    }
    ack.reply = (enum snapshot_reply)reply;
    ack.id = hash_get(id.data);
    *out_ack = ack;
    return TL_OK;
}

static uint8_t disk_state_format(const struct disk_state *disk_state)
{
    if (disk_state->has_replicas) return DISK_STATE_FORMAT_REPLICAS;
    return disk_state->records_max != 0 ? DISK_STATE_FORMAT : DISK_STATE_FORMAT_FIRST;
}

static size_t disk_state_group_bytes(uint8_t format)
{
    return format == DISK_STATE_FORMAT_REPLICAS ? 40 : 16;
}

static void write_disk_state_replica(struct buf *frame, const struct disk_state_replica *replica)
{
    write_u64(frame, (replica->is_held ? REPLICA_IS_HELD : 0) |
                         (replica->has_destroyed ? REPLICA_WAS_DESTROYED : 0));
    write_u64(frame, replica->joined);
    write_u64(frame, replica->destroyed);
}

static bool read_disk_state_replica(struct reader *reader, struct disk_state_replica *out_replica)
{
    uint64_t flags = read_u64(reader);
    *out_replica = (struct disk_state_replica){
        .is_held = (flags & REPLICA_IS_HELD) != 0,
        .has_destroyed = (flags & REPLICA_WAS_DESTROYED) != 0,
    };
    out_replica->joined = read_u64(reader);
    out_replica->destroyed = read_u64(reader);
    return flags <= (REPLICA_IS_HELD | REPLICA_WAS_DESTROYED);
}

struct buf *disk_state_encode(const struct disk_state *disk_state)
{
    TL_ASSERT(disk_state->groups_count <= GENESIS_GROUPS_MAX);
    uint8_t format = disk_state_format(disk_state);
    bool has_records = format != DISK_STATE_FORMAT_FIRST;
    struct buf *frame = frame_begin(DISK_STATE_HEAD_BYTES + (has_records ? 8u : 0u) +
                                    disk_state_group_bytes(format) * disk_state->groups_count);

    write_u8(frame, format);
    write_u8(frame, disk_state->is_refused ? 1 : 0);
    write_u16(frame, 0);
    write_u32(frame, disk_state->groups_count);
    write_u64(frame, disk_state->incarnation);
    if (has_records) {
        write_u32(frame, disk_state->records_max);
        write_u32(frame, 0);
    }

    for (uint32_t i = 0; i < disk_state->groups_count; i++) {
        write_u64(frame, disk_state->last[i]);
        write_u64(frame, disk_state->term[i]);
        if (disk_state->has_replicas) write_disk_state_replica(frame, &disk_state->replicas[i]);
    }

    frame_seal(frame, FRAME_DISK_STATE);
    return frame;
}

enum tl_err disk_state_decode(struct bytes payload, struct disk_state *out_disk_state)
{
    struct reader reader = reader_make(payload);
    struct disk_state disk_state = {};
    uint8_t format = read_u8(&reader);
    uint8_t is_refused = read_u8(&reader);
    uint16_t zero = read_u16(&reader);
    disk_state.groups_count = read_u32(&reader);
    disk_state.incarnation = read_u64(&reader);
    if (reader.failed || format < DISK_STATE_FORMAT_FIRST || format > DISK_STATE_FORMAT_REPLICAS ||
        is_refused > 1 || zero != 0 || disk_state.groups_count > GENESIS_GROUPS_MAX) {
        return TL_ERR_INVALID;
    }

    if (format != DISK_STATE_FORMAT_FIRST) {
        disk_state.records_max = read_u32(&reader);
        bool is_valid = disk_state.records_max != 0 || format == DISK_STATE_FORMAT_REPLICAS;
        if (read_u32(&reader) != 0 || !is_valid) return TL_ERR_INVALID;
    }
    disk_state.is_refused = is_refused == 1;
    disk_state.has_replicas = format == DISK_STATE_FORMAT_REPLICAS;

    for (uint32_t i = 0; i < disk_state.groups_count; i++) {
        disk_state.last[i] = read_u64(&reader);
        disk_state.term[i] = read_u64(&reader);
        if (!disk_state.has_replicas) continue;
        if (!read_disk_state_replica(&reader, &disk_state.replicas[i])) return TL_ERR_INVALID;
    }
    if (!reader_is_done(&reader)) {
        return TL_ERR_INVALID;
    }
    *out_disk_state = disk_state;
    return TL_OK;
}

/* Returns the encoded size of each tablet's entry in the report. All entries are padded to the size
 * of the longest. */
static uint32_t report_group_bytes(const struct report *report)
{
    uint32_t bytes = 0;
    for (uint32_t i = 0; i < report->groups_count; i++) {
        const struct report_group *group = &report->groups[i];
        uint32_t replicas_count = group->voters_count + group->learners_count;
        TL_ASSERT(replicas_count <= RAFT_MEMBERS_MAX);
        uint32_t words_count = replicas_count + (group->history_demand_ms != 0 ? 2 : 1);
        bytes = TL_MAX(bytes, REPORT_GROUP_BYTES + 8 * words_count);
    }
    return bytes;
}

static void write_report_group(struct buf *frame, const struct report_group *group,
                               uint32_t group_bytes)
{
    size_t end = frame->count + group_bytes;
    uint32_t replicas_count = group->voters_count + group->learners_count;
    write_u32(frame, group->group);
    write_u32(frame, (group->is_joint ? REPORT_FLAG_JOINT : 0) | REPORT_FLAG_REVISION |
                         (uint32_t)group->lagging << REPORT_LAGGING_SHIFT);
    write_u64(frame, group->term);
    write_u64(frame, group->epoch);
    write_u64(frame, group->rows_count);
    write_u64(frame, group->bytes);
    write_u64(frame, (uint64_t)(int64_t)group->can_lose);
    write_u32(frame, group->voters_count);
    write_u32(frame, group->learners_count);
    for (uint32_t i = 0; i < replicas_count; i++) write_u64(frame, group->replicas[i]);
    write_u64(frame, group->revision);
    if (group->history_demand_ms != 0) write_u64(frame, group->history_demand_ms);
    while (frame->count < end) write_u64(frame, 0);
}

#define REPORT_FLAG_SLOW 1u
#define REPORT_FLAG_ASKING 2u
#define REPORT_FLAG_HEALTH 4u
#define REPORT_FLAG_TIMES 8u
#define REPORT_FLAG_WRITE_RATES 16u
#define REPORT_OPTIONAL_FLAGS \
    (REPORT_FLAG_SLOW | REPORT_FLAG_ASKING | REPORT_FLAG_TIMES | REPORT_FLAG_WRITE_RATES)

#define HEALTH_FLAG_SLOW_DISK 1u
#define HEALTH_FLAG_DIVERGED 2u
#define HEALTH_FLAG_COPYING 4u
#define HEALTH_FLAG_LOG_COMMIT 8u /* log_commit_us follows */
#define HEALTH_FLAGS_ALL 15u

static void write_report_health(struct buf *frame, const struct report_health *health)
{
    write_u64(frame, health->reserve_bytes);
    write_u16(frame, (uint16_t)((health->has_slow_disk ? HEALTH_FLAG_SLOW_DISK : 0) |
                                (health->is_diverged ? HEALTH_FLAG_DIVERGED : 0) |
                                (health->is_copying ? HEALTH_FLAG_COPYING : 0) |
                                (health->log_commit_us != 0 ? HEALTH_FLAG_LOG_COMMIT : 0)));
    write_u16(frame, health->commit_ms);
    if (health->log_commit_us != 0) write_u32(frame, health->log_commit_us);
}

static bool read_report_health(struct reader *reader, struct report_health *out_health)
{
    out_health->reserve_bytes = read_u64(reader);
    uint32_t flags = read_u16(reader);
    out_health->commit_ms = read_u16(reader);
    out_health->has_slow_disk = (flags & HEALTH_FLAG_SLOW_DISK) != 0;
    out_health->is_diverged = (flags & HEALTH_FLAG_DIVERGED) != 0;
    out_health->is_copying = (flags & HEALTH_FLAG_COPYING) != 0;
    bool has_log_commit = (flags & HEALTH_FLAG_LOG_COMMIT) != 0;
    out_health->log_commit_us = has_log_commit ? read_u32(reader) : 0;
    return flags <= HEALTH_FLAGS_ALL && has_log_commit == (out_health->log_commit_us != 0);
}

static bool report_has_rates(const struct report *report)
{
    for (uint32_t i = 0; i < TABLETS_COUNT; i++) {
        if (report->rates[i].reads_per_s != 0 || report->rates[i].writes_per_s != 0) return true;
    }
    return false;
}

static void write_report_write_rates(struct buf *frame, const struct report_write_rates *rates)
{
    write_u32(frame, rates->groups);
    for (raft_group group = 1; group <= TABLETS_COUNT; group++) {
        if ((rates->groups >> group & 1) != 0) write_u32(frame, rates->rates[group]);
    }
}

static bool read_report_write_rates(struct reader *reader, struct report_write_rates *rates)
{
    rates->groups = read_u32(reader);
    for (raft_group group = 1; group <= TABLETS_COUNT; group++) {
        if ((rates->groups >> group & 1) == 0) continue;
        rates->rates[group] = read_u32(reader);
        if (rates->rates[group] == 0) return false;
    }
    return rates->groups != 0 && (rates->groups & 1) == 0 &&
           rates->groups >> 1 >> TABLETS_COUNT == 0;
}

struct buf *report_encode(const struct report *report)
{
    TL_ASSERT(report->groups_count <= TABLETS_COUNT);
    TL_ASSERT(report->down_count <= CLUSTER_MEMBERS_MAX);
    uint32_t group_bytes = report_group_bytes(report);
    struct buf *frame =
        frame_begin(REPORT_HEAD_BYTES + (size_t)report->groups_count * group_bytes +
                    report->down_count * (sizeof report->down[0] + sizeof report->unhealthy_s[0]) +
                    REPORT_NODE_BYTES + REPORT_HEALTH_BYTES + sizeof report->write_rates +
                    REPORT_RATES_BYTES + REPORT_TABLES_BYTES);

    write_u64(frame, report->placement_epoch);
    write_u8(frame, (uint8_t)report->groups_count);
    write_u8(frame, (uint8_t)((report->is_slow ? REPORT_FLAG_SLOW : 0) |
                              (report->is_asking ? REPORT_FLAG_ASKING : 0) |
                              (report->down_count > 0 ? REPORT_FLAG_TIMES : 0) |
                              (report->write_rates.groups != 0 ? REPORT_FLAG_WRITE_RATES : 0) |
                              REPORT_FLAG_HEALTH));
    write_u16(frame, (uint16_t)report->down_count);
    write_u32(frame, group_bytes);
    write_u64(frame, report->tentative_count);

    for (uint32_t i = 0; i < report->groups_count; i++) {
        write_report_group(frame, &report->groups[i], group_bytes);
    }
    for (uint32_t i = 0; i < report->down_count; i++) {
        write_u64(frame, report->down[i]);
        write_u32(frame, report->unhealthy_s[i]);
    }

    write_u64(frame, report->reached);
    write_u64(frame, report->damaged);
    write_u64(frame, report->reusing);
    write_u64(frame, report->group_0_revision);
    write_u64(frame, report->free_bytes);
    write_u64(frame, report->map_free_bytes);
    write_report_health(frame, &report->health);
    if (report->write_rates.groups != 0) write_report_write_rates(frame, &report->write_rates);

    bool has_rates = report_has_rates(report);
    for (uint32_t i = 0; i < TABLETS_COUNT && has_rates; i++) {
        write_u32(frame, report->rates[i].reads_per_s);
        write_u32(frame, report->rates[i].writes_per_s);
    }
    if (report->unchecked != 0 || report->rewriting != 0) {
        write_u32(frame, report->unchecked);
        write_u32(frame, report->rewriting);
    }

    frame_seal(frame, FRAME_REPORT);
    return frame;
}

/* Decodes one tablet's entry of a report. Skips any fields that a later version has appended. */
static bool report_group_decode(struct reader *reader, uint32_t group_bytes,
                                struct report_group *out_group)
{
    struct reader entry = reader_make(read_bytes(reader, group_bytes));
    *out_group = (struct report_group){.group = read_u32(&entry)};
    uint32_t flags = read_u32(&entry);
    out_group->is_joint = (flags & REPORT_FLAG_JOINT) != 0;
    out_group->lagging = (uint16_t)(flags >> REPORT_LAGGING_SHIFT);
    out_group->term = read_u64(&entry);
    out_group->epoch = read_u64(&entry);
    out_group->rows_count = read_u64(&entry);
    out_group->bytes = read_u64(&entry);
    int64_t can_lose = (int64_t)read_u64(&entry);
    out_group->can_lose = (int32_t)can_lose;
    out_group->voters_count = read_u32(&entry);
    out_group->learners_count = read_u32(&entry);

    bool is_valid = !entry.failed && out_group->group >= 1 && out_group->group <= TABLETS_COUNT &&
                    can_lose >= -(int64_t)RAFT_MEMBERS_MAX &&
                    can_lose <= (int64_t)RAFT_MEMBERS_MAX &&
                    out_group->voters_count <= RAFT_MEMBERS_MAX &&
                    out_group->learners_count <= RAFT_MEMBERS_MAX - out_group->voters_count;
    if (!is_valid) return false;

    uint32_t replicas_count = out_group->voters_count + out_group->learners_count;
    for (uint32_t i = 0; i < replicas_count; i++) out_group->replicas[i] = read_u64(&entry);
    out_group->revision = read_u64(&entry);
    if (reader_left(&entry) >= 8) out_group->history_demand_ms = read_u32(&entry);
    return !entry.failed;
}

enum tl_err report_decode(struct bytes payload, struct report *out_report)
{
    struct reader reader = reader_make(payload);
    struct report report = {.placement_epoch = read_u64(&reader)};
    report.groups_count = read_u8(&reader);
    uint32_t flags = read_u8(&reader);
    report.is_slow = (flags & REPORT_FLAG_SLOW) != 0;
    report.is_asking = (flags & REPORT_FLAG_ASKING) != 0;
    report.down_count = read_u16(&reader);
    if ((flags & ~REPORT_OPTIONAL_FLAGS) != REPORT_FLAG_HEALTH ||
        ((flags & REPORT_FLAG_TIMES) != 0) != (report.down_count > 0) ||
        report.down_count > CLUSTER_MEMBERS_MAX) {
        return TL_ERR_INVALID;
    }

    uint32_t group_bytes = read_u32(&reader);
    report.tentative_count = read_u64(&reader);
    bool has_groups = report.groups_count > 0;
    if (reader.failed || has_groups != (group_bytes > 0) || report.groups_count > TABLETS_COUNT) {
        return TL_ERR_INVALID;
    }

    for (uint32_t i = 0; i < report.groups_count; i++) {
        if (!report_group_decode(&reader, group_bytes, &report.groups[i])) return TL_ERR_INVALID;
    }
    for (uint32_t i = 0; i < report.down_count; i++) {
        report.down[i] = read_u64(&reader);
        report.unhealthy_s[i] = read_u32(&reader);
    }

    report.reached = read_u64(&reader);
    report.damaged = read_u64(&reader);
    report.reusing = read_u64(&reader);
    report.group_0_revision = read_u64(&reader);
    report.free_bytes = read_u64(&reader);
    report.map_free_bytes = read_u64(&reader);
    if (!read_report_health(&reader, &report.health)) return TL_ERR_INVALID;
    if ((flags & REPORT_FLAG_WRITE_RATES) != 0 &&
        !read_report_write_rates(&reader, &report.write_rates))
        return TL_ERR_INVALID;
    if (reader_left(&reader) > REPORT_TABLES_BYTES) {
        for (uint32_t i = 0; i < TABLETS_COUNT; i++) {
            report.rates[i].reads_per_s = read_u32(&reader);
            report.rates[i].writes_per_s = read_u32(&reader);
        }
        if (!report_has_rates(&report)) return TL_ERR_INVALID;
    }
    if (reader_left(&reader) > 0) {
        report.unchecked = read_u32(&reader);
        report.rewriting = read_u32(&reader);
        if (report.unchecked == 0 && report.rewriting == 0) return TL_ERR_INVALID;
    }
    if (!reader_is_done(&reader)) return TL_ERR_INVALID;
    *out_report = report;
    return TL_OK;
}

#define REPAIR_REQUEST_BYTES 24u
#define REPAIR_FLAG_CONFIRMATION 1u
#define REPAIR_FLAG_DELEGATED 2u

struct buf *repair_request_encode(const struct repair_request *request)
{
    struct buf *frame = frame_begin(REPAIR_REQUEST_BYTES);
    write_u32(frame, request->group);
    write_u32(frame, (request->is_confirmation ? REPAIR_FLAG_CONFIRMATION : 0) |
                         (request->is_delegated ? REPAIR_FLAG_DELEGATED : 0));
    write_u64(frame, request->replica);
    write_u64(frame, request->index_min);
    frame_seal(frame, FRAME_REPAIR);
    return frame;
}

enum tl_err repair_request_decode(struct bytes payload, struct repair_request *out_request)
{
    struct reader reader = reader_make(payload);
    struct repair_request request = {.group = read_u32(&reader)};
    uint32_t flags = read_u32(&reader);
    request.is_confirmation = (flags & REPAIR_FLAG_CONFIRMATION) != 0;
    request.is_delegated = (flags & REPAIR_FLAG_DELEGATED) != 0;
    request.replica = read_u64(&reader);
    request.index_min = read_u64(&reader);
    if (!reader_is_done(&reader) || flags > (REPAIR_FLAG_CONFIRMATION | REPAIR_FLAG_DELEGATED) ||
        request.group == 0 || request.replica == RAFT_ID_NONE) {
        return TL_ERR_INVALID;
    }
    *out_request = request;
    return TL_OK;
}

struct buf *leader_transfer_encode(const struct leader_transfer *transfer)
{
    struct buf *frame = frame_begin(LEADER_TRANSFER_BYTES);
    write_u64(frame, transfer->request_id);
    write_u32(frame, transfer->group);
    write_u32(frame, transfer->timeout_ms);
    write_u64(frame, transfer->target);
    write_u64(frame, transfer->is_dry_run ? 1 : 0);
    frame_seal(frame, FRAME_LEADER_TRANSFER);
    return frame;
}

enum tl_err leader_transfer_decode(struct bytes payload, struct leader_transfer *out_transfer)
{
    struct reader reader = reader_make(payload);
    struct leader_transfer transfer = {.request_id = read_u64(&reader)};
    transfer.group = read_u32(&reader);
    transfer.timeout_ms = read_u32(&reader);
    transfer.target = read_u64(&reader);
    uint64_t is_dry_run = read_u64(&reader);
    if (!reader_is_done(&reader) || is_dry_run > 1) {
        return TL_ERR_INVALID;
    }
    transfer.is_dry_run = is_dry_run == 1;
    *out_transfer = transfer;
    return TL_OK;
}

struct buf *leader_transfer_reply_encode(const struct leader_transfer_reply *reply)
{
    TL_ASSERT((reply->err == TL_OK) == (reply->verdict != TRANSFER_NONE));
    struct buf *frame = frame_begin(LEADER_TRANSFER_REPLY_BYTES);
    write_u64(frame, reply->request_id);
    write_u32(frame, (uint32_t)reply->err);
    write_u32(frame, (uint32_t)reply->verdict);
    write_u64(frame, reply->leader);
    frame_seal(frame, FRAME_LEADER_TRANSFER_REPLY);
    return frame;
}

enum tl_err leader_transfer_reply_decode(struct bytes payload,
                                         struct leader_transfer_reply *out_reply)
{
    struct reader reader = reader_make(payload);
    struct leader_transfer_reply reply = {.request_id = read_u64(&reader)};
    reply.err = frame_error(read_u32(&reader));
    uint32_t verdict = read_u32(&reader);
    reply.leader = read_u64(&reader);
    if (!reader_is_done(&reader) || verdict >= TRANSFER_VERDICTS_COUNT ||
        (reply.err == TL_OK) != (verdict != TRANSFER_NONE)) {
        return TL_ERR_INVALID;
    }
    reply.verdict = (enum transfer_verdict)verdict;
    *out_reply = reply;
    return TL_OK;
}
