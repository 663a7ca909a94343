/* fuzz_wire.c - feeds arbitrary bytes to every decoder, which must return an error or a value that
 * encodes to the same bytes.
 *
 * The fuzzer is linked with zero_hash.c, so that its changes do not invalidate checksums. The unit
 * tests use the real hash function, so stored records are also tried with corrected checksums.
 */

#include "fuzz_wire.h"

#include <stdlib.h>

#include "trilith/wire/attempt.h"
#include "trilith/wire/conf_entry.h"
#include "trilith/wire/digest_report.h"
#include "trilith/wire/fetch.h"
#include "trilith/wire/frame.h"
#include "trilith/wire/frame_parts.h"
#include "trilith/wire/inquiry.h"
#include "trilith/wire/placement.h"
#include "trilith/wire/raft_message.h"
#include "trilith/wire/restore.h"
#include "trilith/wire/snapshot_chunk.h"
#include "trilith/wire/schedule.h"
#include "trilith/wire/token.h"
#include "trilith/wire/txn.h"

uint64_t fuzz_wire_accepted_count;

static void expect_same(struct bytes expected, struct bytes actual)
{
    TL_ASSERT(bytes_equal(expected, actual));
    fuzz_wire_accepted_count++;
}

/* Checks that a newly encoded log entry has the original payload, and releases the entry. */
static void expect_payload(struct bytes source, struct buf *entry)
{
    expect_same(source, entry_payload(entry));
    buf_release(entry);
}

static void expect_frame_payload(struct bytes source, struct buf *frame)
{
    expect_same(source,
                bytes_make(frame->data + FRAME_HEADER_BYTES, frame->count - FRAME_HEADER_BYTES));
    buf_release(frame);
}

static void try_entry(struct bytes source)
{
    struct entry_header header;
    if (entry_decode(source, &header) != TL_OK) {
        return;
    }
    /* The result is ignored: the call only lets sanitizers catch reads outside the log entry. */
    (void)entry_hash_is_valid(source, header.hash);
    struct buf *entry = entry_create(header.type, header.payload_bytes);
    memcpy(entry->data + ENTRY_HEADER_BYTES, source.data + ENTRY_HEADER_BYTES,
           header.payload_bytes);
    entry_seal(entry, (struct hash128){0, 0}, &header);
    /* An entry's hash depends on the previous entry, which is unknown, so the hash is copied. */
    memcpy(entry->data + 40, source.data + 40, HASH_BYTES);
    expect_same(source, buf_bytes(entry));
    buf_release(entry);
}

static void try_raft_message(struct bytes source)
{
    struct reader reader = reader_make(source);
    struct raft_message message;
    if (raft_message_decode(&reader, &message) != TL_OK) {
        return;
    }
    struct buf *buf = buf_create(raft_message_bytes(&message));
    raft_message_encode(&message, buf);
    expect_same(bytes_make(source.data, source.count - reader_left(&reader)), buf_bytes(buf));
    buf_release(buf);
    raft_message_clear(&message);
}

static void try_command(struct bytes source)
{
    struct command command;
    if (command_decode(source, &command) != TL_OK) {
        return;
    }
    /* The encoder recomputes the command's hash (its fingerprint), so a command with a wrong hash
     * cannot encode to the same bytes. */
    if (command.has_idempotency_key && command.type != COMMAND_DECIDE &&
        !hash_equal(command.fingerprint, command_fingerprint(&command))) {
        return;
    }
    expect_payload(source, command_encode(&command));
}

static void try_txn(struct bytes source)
{
    struct txn *txn;
    if (txn_decode(source, &txn) == TL_OK) {
        struct buf *buf = txn_encode(txn);
        txn_destroy(txn);
        TL_ASSERT(buf != NULL);
        expect_same(source, buf_bytes(buf));
        buf_release(buf);
    }
    struct reader reader = reader_make(source);
    struct txn_result result;
    if (txn_result_decode(&reader, &result) == TL_OK) {
        struct buf *buf = buf_create(txn_result_bytes(&result));
        txn_result_encode(&result, buf);
        expect_same(bytes_make(source.data, buf->count), buf_bytes(buf));
        buf_release(buf);
    }
}

static void try_kv_result(struct bytes source)
{
    struct reader reader = reader_make(source);
    struct kv_result result;
    if (kv_result_decode(&reader, &result) != TL_OK) {
        return;
    }
    struct buf *buf = buf_create(KV_RESULT_BYTES + result.results.count);
    kv_result_encode(&result, buf);
    expect_same(bytes_make(source.data, buf->count), buf_bytes(buf));
    buf_release(buf);
}

static void try_votes(struct bytes source)
{
    struct vote votes[TXN_BRANCHES_COUNT];
    if (!votes_decode(source, votes)) return;
    struct buf *encoded = votes_encode(votes);
    expect_same(source, buf_bytes(encoded));
    buf_release(encoded);
}

static void try_row(struct bytes source)
{
    struct row_header header;
    if (row_decode(source, false, &header) != TL_OK) {
        return;
    }
    uint8_t head[ROW_HEADER_BYTES + CONTENT_TYPE_BYTES_MAX];
    row_encode_head(&header, row_content_type(source, &header), head);
    size_t head_bytes = ROW_HEADER_BYTES + header.content_type_bytes;
    expect_same(bytes_make(source.data, head_bytes), bytes_make(head, head_bytes));
    if (row_decode(source, true, &header) == TL_OK) {
        /* The result is ignored: the call only lets sanitizers catch reads outside the row. */
        (void)row_value_is_valid(source, &header);
    }
}

static void try_record(struct bytes source)
{
    struct record record;
    if (record_decode(source, &record) == TL_OK) {
        uint8_t bytes[RECORD_BYTES_MAX];
        record_encode(&record, bytes);
        expect_same(source, bytes_make(bytes, record_bytes(&record)));
    }
    struct queue_item item;
    if (queue_item_decode(source, &item) == TL_OK) {
        uint8_t bytes[QUEUE_ITEM_BYTES];
        queue_item_encode(&item, bytes);
        expect_same(source, bytes_make(bytes, sizeof bytes));
    }
}

static void try_group_state(struct bytes source)
{
    struct group_state state;
    struct bytes conf;
    if (group_state_decode(source, &state, &conf) != TL_OK) {
        return;
    }
    static uint8_t bytes[GROUP_STATE_BYTES_MAX];
    size_t count = group_state_encode(&state, conf, bytes);
    expect_same(source, bytes_make(bytes, count));
}

static void try_genesis(struct bytes source)
{
    struct genesis genesis;
    if (genesis_decode(source, &genesis) == TL_OK) {
        expect_payload(source, genesis_encode(&genesis));
    }
    struct bootstrap_message note;
    if (bootstrap_message_decode(source, &note) == TL_OK) {
        struct buf *buf = bootstrap_message_encode(&note);
        expect_same(source, buf_bytes(buf));
        buf_release(buf);
    }
}

static void try_placement(struct bytes source)
{
    static struct placement placement;
    if (placement_decode(source, &placement) == TL_OK) {
        struct buf *buf = placement_encode(&placement);
        expect_same(source, buf_bytes(buf));
        buf_release(buf);
    }
}

static void try_conf(struct bytes source)
{
    struct raft_conf conf;
    if (conf_payload_decode(source, &conf) != TL_OK) {
        return;
    }
    TL_ASSERT(raft_conf_is_valid(&conf));
    /* The configuration in a log's first entry has a separate encoder. */
    if (source.data[1] != 0) {
        expect_payload(source,
                       conf_entry_create_first(&conf, (uint8_t)conf_payload_formats(source)));
    }
}

/* Splits the input into three parts of a large frame, and checks that reassembly restores the
 * payload and allocates memory only for bytes that have arrived. */
static void try_parts(struct bytes source)
{
    struct reassembly reassembly = {};
    size_t cut = TL_MIN(source.count, (size_t)FRAME_HEADER_BYTES + 8);
    const struct bytes parts[] = {
        bytes_make(source.data, cut),
        bytes_make(source.data + cut, (source.count - cut) / 2),
        bytes_make(source.data + cut + (source.count - cut) / 2,
                   source.count - cut - (source.count - cut) / 2),
    };
    struct frame_header header;
    struct bytes payload;
    enum tl_err err = TL_ERR_NOT_FOUND;
    for (size_t i = 0; i < TL_COUNT_OF(parts) && err == TL_ERR_NOT_FOUND; i++) {
        enum frame_type type = i == 0 ? FRAME_PART_FIRST : FRAME_PART_NEXT;
        err = reassembly_add(&reassembly, type, parts[i], &header, &payload);
        TL_ASSERT(reassembly.capacity <= TL_MAX(2 * source.count, (size_t)FRAME_PART_BYTES_MAX));
    }
    if (err == TL_OK) {
        expect_same(bytes_make(source.data + FRAME_HEADER_BYTES, header.payload_bytes), payload);
    }
    reassembly_clear(&reassembly);
}

static void try_batch(struct bytes source)
{
    struct reader reader = reader_make(source);
    struct raft_batch_head head;
    if (raft_batch_head_decode(&reader, &head) == TL_OK) {
        uint8_t bytes[RAFT_BATCH_HEAD_BYTES];
        raft_batch_head_encode(&head, bytes);
        expect_same(bytes_make(source.data, sizeof bytes), bytes_make(bytes, sizeof bytes));
        for (uint32_t i = 0; i < head.messages_count && !reader.failed; i++) {
            struct raft_message message;
            if (raft_message_decode(&reader, &message) != TL_OK) {
                break;
            }
            raft_message_clear(&message);
        }
    }
}

static void try_fetch(struct bytes source)
{
    struct fetch fetch = {.kind = FETCH_ROW};
    if (fetch_decode(source, &fetch) == TL_OK) {
        expect_frame_payload(source, fetch_encode(&fetch));
    }
    struct fetch_reply reply;
    if (fetch_reply_decode(source, &reply) == TL_OK && reply.err == TL_OK) {
        /* Match the reply against each kind of request, so that sanitizers can catch invalid
         * reads. */
        for (fetch.kind = FETCH_ROW; fetch.kind <= FETCH_LEASES; fetch.kind++) {
            (void)fetch_is_served(&fetch, &reply.result);
        }
        expect_frame_payload(source, fetch_reply_encode(&reply));
    }
}

/* Checks that a newly encoded row has the original value, and releases the row. */
static void expect_value(struct bytes source, struct buf *row)
{
    expect_same(source, bytes_skip(buf_bytes(row), ROW_HEADER_BYTES));
    buf_release(row);
}

static void try_versions(struct bytes source)
{
    uint8_t space[ENV_KEY_BYTES_MAX];
    struct versions_key key;
    if (versions_key_parse(source, &key)) expect_same(source, versions_key_make(key, space));

    struct version_index index;
    if (version_index_decode(source, &index)) {
        (void)version_index_has_value(&index, index.first_revision);
        expect_value(source, version_index_encode(&index, bytes_of("pik"), 0));
    }

    struct purges purges;
    if (purges_decode(source, &purges)) expect_value(source, purges_encode(&purges, 0));

    struct version_rules rules, merged = {};
    if (!version_rules_decode(source, &rules)) return;
    expect_value(source, version_rules_encode(&rules, 0));
    version_rules_merge(&merged, &rules);
    TL_ASSERT(merged.count == rules.count);
}

static void try_inquiry(struct bytes source)
{
    struct inquiry inquiry;
    if (inquiry_decode(source, &inquiry) == TL_OK) {
        expect_frame_payload(source, inquiry_encode(&inquiry));
    }
    struct reader reader = reader_make(source);
    struct cluster_event event;
    if (cluster_event_decode(&reader, &event) == TL_OK) {
        struct buf *encoded = cluster_event_encode(&event);
        expect_same(bytes_make(source.data, source.count - reader_left(&reader)),
                    buf_bytes(encoded));
        buf_release(encoded);
    }
}

static void try_frame_payloads(struct bytes source)
{
    try_inquiry(source);
    try_fetch(source);
    struct hello hello;
    /* All versions that are too old are decoded alike. */
    if (hello_decode(source, &hello) == TL_OK && hello.formats != FORMATS_NONE) {
        expect_frame_payload(source, hello_encode(&hello));
    }
    struct forward forward;
    if (forward_decode(source, &forward) == TL_OK) {
        expect_frame_payload(source, forward_encode(&forward));
    }
    struct disk_state disk_state;
    if (disk_state_decode(source, &disk_state) == TL_OK) {
        expect_frame_payload(source, disk_state_encode(&disk_state));
    }
    struct report node_report;
    if (report_decode(source, &node_report) == TL_OK && node_report.groups_count == 0) {
        expect_frame_payload(source, report_encode(&node_report));
    }
    struct forward_reply reply;
    if (forward_reply_decode(source, &reply) == TL_OK && reply.err == TL_OK) {
        expect_frame_payload(source, forward_reply_encode(&reply));
    }
    struct leader_transfer transfer;
    if (leader_transfer_decode(source, &transfer) == TL_OK) {
        expect_frame_payload(source, leader_transfer_encode(&transfer));
    }
    struct leader_transfer_reply transfer_reply;
    if (leader_transfer_reply_decode(source, &transfer_reply) == TL_OK &&
        transfer_reply.err == TL_OK) {
        expect_frame_payload(source, leader_transfer_reply_encode(&transfer_reply));
    }
    struct repair_request repair;
    if (repair_request_decode(source, &repair) == TL_OK) {
        expect_frame_payload(source, repair_request_encode(&repair));
    }
    struct backfill backfill;
    if (backfill_decode(source, &backfill) == TL_OK) {
        expect_frame_payload(source, backfill_encode(FRAME_BACKFILL_REPLY, &backfill));
    }
    struct snapshot_ack ack;
    if (snapshot_ack_decode(source, &ack) == TL_OK) {
        expect_frame_payload(source, snapshot_ack_encode(&ack));
    }
    struct reader digests = reader_make(source);
    struct digest_report report;
    if (digest_report_decode(&digests, &report) == TL_OK) {
        struct buf *buf = buf_create(digest_report_bytes(report.points_count));
        digest_report_encode(&report, buf);
        expect_same(bytes_make(source.data, buf->count), buf_bytes(buf));
        buf_release(buf);
    }
    try_batch(source);
}

static void try_snapshot_chunk(struct bytes source)
{
    struct snapshot_chunk chunk;
    if (snapshot_chunk_decode(source, &chunk) != TL_OK) {
        return;
    }
    struct buf *buf = buf_copy(source);
    snapshot_chunk_seal(&chunk, buf->data);
    expect_same(source, buf_bytes(buf));
    buf_release(buf);
    struct reader reader = reader_make(chunk.payload);
    struct bytes env_key;
    struct bytes value;
    while (reader_left(&reader) > 0 && snapshot_item_read(&reader, &env_key, &value)) {
        uint8_t *item = malloc(snapshot_item_bytes(env_key, value));
        snapshot_item_write(item, env_key, value);
        expect_same(bytes_make(item, SNAPSHOT_ITEM_HEAD_BYTES),
                    bytes_make(env_key.data - SNAPSHOT_ITEM_HEAD_BYTES, SNAPSHOT_ITEM_HEAD_BYTES));
        free(item);
    }
    static struct snapshot_info info;
    if (snapshot_info_decode(source, &info) == TL_OK) {
        buf = snapshot_info_encode(&info, 0);
        expect_same(source, buf_bytes(buf));
        buf_release(buf);
    }
}

static void try_frame(struct bytes source)
{
    struct frame_header header;
    if (source.count < FRAME_HEADER_BYTES || frame_header_decode(source.data, &header) != TL_OK) {
        return;
    }
    struct bytes payload =
        bytes_make(source.data + FRAME_HEADER_BYTES, source.count - FRAME_HEADER_BYTES);
    try_frame_payloads(payload);
    if (frame_payload_is_valid(&header, payload)) {
        struct buf *frame = frame_create(header.type, payload);
        expect_same(source, buf_bytes(frame));
        buf_release(frame);
    }
}

/* Stores a checksum at the offset `at`, unless the buffer is too short. The checksum covers the
 * bytes before that offset, and the bytes from `tail` to `end`. */
static void fix_checksum(struct buf *buf, size_t at, size_t tail, size_t end)
{
    if (buf->count < at + 8 || end > buf->count || tail > end) {
        return;
    }
    const struct bytes parts[] = {bytes_make(buf->data, at),
                                  bytes_make(buf->data + tail, end - tail)};
    put_u64(buf->data + at, hash_parts(parts, TL_COUNT_OF(parts)).low);
}

static void try_schedule(struct bytes source)
{
    struct schedule schedule;
    if (schedule_decode(source, &schedule) != TL_OK) return;
    struct buf *value = schedule_encode(&schedule);
    TL_ASSERT(bytes_equal(buf_bytes(value), source));
    buf_release(value);
}

static void try_token(struct bytes source)
{
    struct token token;
    if (token_decode(source, &token) != TL_OK) return;
    struct buf *value = token_encode(&token);
    expect_same(source, buf_bytes(value));
    buf_release(value);
    for (uint32_t i = 0; i < token.grants_count; i++) {
        struct bytes prefix = token.grants[i].prefix;
        TL_ASSERT(token_allows_key(&token, RIGHT_READ, prefix));
        (void)token_allows_range(&token, RIGHT_READ, bytes_make(NULL, 0), prefix, source);
    }
}

static void try_role(struct bytes source)
{
    struct role role;
    if (role_decode(source, &role) != TL_OK) return;
    struct buf *value = role_encode(&role);
    expect_same(source, buf_bytes(value));
    buf_release(value);
}

static void try_checkpoint(struct bytes source)
{
    struct checkpoint checkpoint;
    uint8_t space[CHECKPOINT_BYTES];
    if (checkpoint_decode(source, &checkpoint)) {
        expect_same(source, checkpoint_encode(&checkpoint, space));
    }
}

static void try_lease_page(struct bytes source)
{
    struct lease_page page;
    if (source.count == 0 || !lease_page_decode(source, &page)) return;
    struct buf *copy = buf_create(source.count);
    lease_page_begin(copy, &page.lease, 0);
    /* Copy the lease's remaining time. The encoder would compute it from a deadline, which is not
     * part of the decoded input. */
    put_u64(copy->data + sizeof page.lease.ttl_s, page.remaining_s);
    if (page.has_more) lease_page_set_more(copy);
    struct reader keys = reader_make(page.keys);
    while (reader_left(&keys) > 0) write_block(copy, read_block(&keys));
    expect_same(source, buf_bytes(copy));
    buf_release(copy);
}

/* Decodes the input in each format that restoring a backup uses: the progress record, the totals
 * expected at the end (the seal), and a batch of items. */
static void try_restore(struct bytes source)
{
    struct restore restore;
    if (restore_decode(source, &restore) == TL_OK) {
        uint8_t bytes[RESTORE_BYTES];
        restore_encode(&restore, bytes);
        expect_same(source, bytes_make(bytes, sizeof bytes));
    }
    struct seal seal;
    uint8_t space[SEAL_BYTES_MAX];
    if (seal_decode(source, &seal) == TL_OK) expect_same(source, seal_encode(&seal, space));
    struct load_traits traits;
    if (load_check_items(source, &traits) != NULL) return;
    struct reader items = reader_make(source);
    for (struct bytes env_key, value; reader_left(&items) > 0;) {
        TL_ASSERT(snapshot_item_read(&items, &env_key, &value));
        TL_ASSERT(env_key_is_valid(env_key, value));
    }
}

static void try_events(struct bytes source)
{
    if (source.count == 0 || !events_are_valid(source, 0, UINT64_MAX)) return;
    struct buf *events = buf_create(source.count);
    struct reader reader = reader_make(source);
    for (struct event event; event_next(&reader, &event);) event_write(events, &event);
    expect_same(source, buf_bytes(events));
    buf_release(events);
}

/* Decodes the input as a table item: one byte with the length of the key, the key, and a value
 * whose checksums are corrected first. */
static void try_item(struct bytes source)
{
    if (source.count == 0 || source.count < 1u + source.data[0] + 16) return;
    struct bytes env_key = bytes_make(source.data + 1, source.data[0]);
    struct buf *value = buf_copy(bytes_skip(source, 1 + env_key.count));
    put_u64(value->data, env_key_checksum(env_key));
    put_u64(value->data + 8, hash_checksum(bytes_skip(buf_bytes(value), 16)));
    uint8_t space[ENV_KEY_BYTES_MAX];
    struct deadline deadline;
    struct lease lease;
    struct history_item item;
    struct attempt_item attempt;
    if (deadline_key_parse(env_key, &deadline)) {
        expect_same(env_key, deadline_key_make(&deadline, space));
    } else if (lease_decode(env_key, buf_bytes(value), &lease) == TL_OK) {
        expect_same(buf_bytes(value), lease_encode(&lease, space));
    } else if (attempt_item_decode(env_key, buf_bytes(value), &attempt) == TL_OK) {
        expect_same(env_key, attempt_key_make(attempt.kind, attempt.id, space));
    } else if (history_item_decode(env_key, buf_bytes(value), &item) == TL_OK) {
        history_item_seal(&item, space, value->data);
        expect_same(bytes_skip(source, 1 + env_key.count + 16), bytes_skip(buf_bytes(value), 16));
        expect_same(env_key, bytes_make(space, HISTORY_KEY_BYTES));
    }
    buf_release(value);
}

/* Decodes the input as each kind of stored record, after correcting the checksum of that kind. */
static void try_with_checksums(struct bytes source)
{
    struct buf *buf = buf_copy(source);
    if (buf->count >= ROW_HEADER_BYTES) {
        fix_checksum(buf, 88, ROW_HEADER_BYTES, ROW_HEADER_BYTES + get_u16(buf->data + 2));
        try_row(buf_bytes(buf));
    }
    fix_checksum(buf, 88, 96, buf->count);
    try_record(buf_bytes(buf));
    fix_checksum(buf, 24, 32, 32);
    try_record(buf_bytes(buf));
    fix_checksum(buf, 120, 128, buf->count);
    try_group_state(buf_bytes(buf));
    if (buf->count >= SNAPSHOT_CHUNK_HEADER_BYTES) {
        const struct bytes parts[] = {bytes_make(buf->data, 48),
                                      bytes_make(buf->data + SNAPSHOT_CHUNK_HEADER_BYTES,
                                                 buf->count - SNAPSHOT_CHUNK_HEADER_BYTES)};
        hash_put(buf->data + 48, hash_parts(parts, TL_COUNT_OF(parts)));
        try_snapshot_chunk(buf_bytes(buf));
    }
    buf_release(buf);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct bytes source = bytes_make(data, size);
    try_entry(source);
    try_raft_message(source);
    try_command(source);
    try_txn(source);
    try_schedule(source);
    try_token(source);
    try_role(source);
    try_checkpoint(source);
    try_lease_page(source);
    try_restore(source);
    try_events(source);
    try_item(source);
    try_versions(source);
    try_kv_result(source);
    try_votes(source);
    try_row(source);
    try_record(source);
    try_group_state(source);
    try_genesis(source);
    try_placement(source);
    try_conf(source);
    try_frame_payloads(source);
    try_parts(source);
    try_frame(source);
    try_snapshot_chunk(source);
    try_with_checksums(source);
    return 0;
}
