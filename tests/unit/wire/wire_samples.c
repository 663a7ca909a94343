/* wire_samples.c - a valid sample of every encoded message and record. */

#include "wire_samples.h"

#include "trilith/wire/inquiry.h"

#include <stdio.h>
#include <stdlib.h>

#include "tests/lib/unit.h"

#define TIME_US 1700000000000000u
#define FIELD(text) {(const uint8_t *)(text), sizeof(text) - 1}

const struct command sample_command_value = {
    .type = COMMAND_PUT,
    .condition = CONDITION_REVISION,
    .condition_revision = 41,
    .value_is_json = true,
    .has_idempotency_key = true,
    .idempotency_key = {0x1111111111111111u, 0x2222222222222222u},
    .increment = -1,
    .origin = 0x0807060504030201u,
    .causal_token_us = TIME_US - 1,
    .value_bytes_max = 1048576,
    .records_max = 262144,
    .key = FIELD("stone"),
    .content_type = FIELD("application/json"),
    .value = FIELD("[1]"),
};

const struct kv_result sample_kv_result_value = {
    .status = KV_REPLACED,
    .flags = KV_RESULT_REPLAYED,
    .revision = 42,
    .version = 3,
    .new_value = -5,
    .time_us = TIME_US,
    .group_revision = 43,
    .index = 99,
};

const struct txn_result sample_txn_result_value = {
    .status = KV_FOUND,
    .revision = 42,
    .version = 3,
    .content_type = FIELD("text/plain"),
    .value = FIELD("cat"),
};

const struct row_header sample_row_value = {
    .time_us = TIME_US,
    .origin = 0x0807060504030201u,
    .create_revision = 2,
    .revision = 42,
    .version = 3,
    .value_bytes = 3,
    .content_type_bytes = 10,
};

const struct record sample_record_value = {
    .fingerprint = {0x3333333333333333u, 0x4444444444444444u},
    .position = 17,
    .time_us = TIME_US,
    .status = KV_REPLACED,
    .revision = 42,
    .version = 3,
    .raw_number = (uint64_t)-5,
};

const struct queue_item sample_queue_item_value = {
    .key = {0x1111111111111111u, 0x2222222222222222u},
    .time_us = TIME_US,
};

const struct group_state sample_group_state_value = {
    .index = 99,
    .term = 2,
    .time_us = TIME_US,
    .chain_hash = {0x5555555555555555u, 0x6666666666666666u},
    .revision = 43,
    .rows_count = 12,
    .rows_digest = {0x7777777777777777u, 0x8888888888888888u},
    .records_digest = {0x9999999999999999u, 0xaaaaaaaaaaaaaaaau},
    .records_first = 15,
    .records_next = 18,
};

#define CLUSTER_ID {{1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15, 16}}
#define STORE_ID(n)                                        \
    {                                                      \
        {                                                  \
            n, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, n \
        }                                                  \
    }

const struct raft_conf sample_conf_value = {
    .voters_count = 2,
    .outgoing_count = 2,
    .learners_count = 1,
    .voters = {1, 3},
    .outgoing = {1, 2},
    .learners = {2},
    .epoch = 5,
};

const struct genesis sample_genesis_value = {
    .cluster_id = CLUSTER_ID,
    .time_us = TIME_US,
    .groups_count = 2,
    .members_count = 2,
    .members = {{.address = "a:8080", .peer_address = "a:9080", .store_id = STORE_ID(1)},
                {.address = "b:8080", .peer_address = "b:9080", .store_id = STORE_ID(2)}},
};

/* A store id that stays distinct from the other sample ids when a replica id is derived from it. */
#define SHARDED_STORE_ID(n)                                \
    {                                                      \
        {                                                  \
            n, 0, 0, n, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, n \
        }                                                  \
    }

const struct genesis sample_genesis_sharded_value = {
    .cluster_id = CLUSTER_ID,
    .time_us = TIME_US,
    .groups_count = 1 + TABLETS_COUNT,
    .members_count = 2,
    .members = {{.address = "a:8080", .peer_address = "a:9080", .store_id = SHARDED_STORE_ID(1)},
                {.address = "b:8080", .peer_address = "b:9080", .store_id = SHARDED_STORE_ID(2)}},
    .replicas_count = 1,
};

/* ---- building the encoded samples ---- */

static struct buf *entry_at(raft_index index, const char *payload)
{
    struct buf *entry = entry_create(ENTRY_COMMAND, strlen(payload));
    memcpy(entry->data + ENTRY_HEADER_BYTES, payload, strlen(payload));
    struct entry_header header = {.group = 1, .index = index, .term = 2, .time_us = TIME_US};
    entry_seal(entry, (struct hash128){0, 0}, &header);
    return entry;
}

struct buf *sample_entry(void)
{
    return entry_at(7, "hello");
}

struct raft_message sample_raft_message_value(void)
{
    struct raft_message message = {
        .type = RAFT_APPEND,
        .group = 1,
        .from = 1,
        .to = 2,
        .term = 3,
        .index = 6,
        .log_term = 1,
        .commit = 5,
        .sequence = 44,
        .entries_count = 2,
        .entries = calloc(2, sizeof(struct buf *)),
    };
    message.entries[0] = sample_entry();
    message.entries[1] = entry_at(8, "");
    return message;
}

struct buf *sample_raft_message(void)
{
    struct raft_message message = sample_raft_message_value();
    struct buf *buf = buf_create(raft_message_bytes(&message));
    raft_message_encode(&message, buf);
    raft_message_clear(&message);
    return buf;
}

/* Returns a copy of a log entry's payload, and releases the entry. */
static struct buf *payload_of(struct buf *entry)
{
    struct buf *payload = buf_copy(entry_payload(entry));
    buf_release(entry);
    return payload;
}

struct buf *sample_authored_command(void)
{
    struct buf *entry = command_encode(&(struct command){.type = COMMAND_DELETE,
                                                         .format = 9,
                                                         .author = FIELD("ann"),
                                                         .clock_us = TIME_US,
                                                         .key = FIELD("k")});
    struct buf *payload = buf_copy(entry_payload(entry));
    buf_release(entry);
    return payload;
}

struct buf *sample_command(void)
{
    return payload_of(command_encode(&sample_command_value));
}

struct txn sample_txn_value(void)
{
    static struct txn_condition conditions[2];
    static struct txn_op ops[3];
    const struct txn txn = {2, {2, 1}, conditions, {ops, ops + 2}};
    txn.conditions[0] =
        (struct txn_condition){.type = TXN_IF_REVISION, .number = 41, .key = bytes_of("a")};
    txn.conditions[1] = (struct txn_condition){
        .type = TXN_IF_VALUE, .key = bytes_of("b"), .value = bytes_of("old")};
    txn.ops[TXN_THEN][0] = (struct txn_op){.type = COMMAND_PUT,
                                           .value_is_json = true,
                                           .key = bytes_of("a"),
                                           .content_type = bytes_of("application/json"),
                                           .value = bytes_of("[1]")};
    txn.ops[TXN_THEN][1] =
        (struct txn_op){.type = COMMAND_INCR, .increment = -2, .key = bytes_of("count")};
    txn.ops[TXN_ELSE][0] = (struct txn_op){.type = COMMAND_GET, .key = bytes_of("a")};
    return txn;
}

struct buf *sample_txn(void)
{
    struct txn txn = sample_txn_value();
    return txn_encode(&txn);
}

struct buf *sample_compound_txn(void)
{
    struct txn_condition condition = {.type = TXN_IF_REVISION,
                                      .comparison = TXN_LESS,
                                      .number = 41,
                                      .key = bytes_of("a"),
                                      .is_range = true,
                                      .end = bytes_of("b")};
    struct txn nested = {};
    struct txn_op ops[] = {{.type = COMMAND_TXN, .nested = &nested},
                           {.type = COMMAND_PUT, .key = bytes_of("c")}};
    return txn_encode(&(struct txn){1, {2, 0}, &condition, {ops, NULL}});
}

struct buf *sample_decide(void)
{
    struct txn_op op = {.type = COMMAND_DELETE, .key = bytes_of("k")};
    struct buf *part = txn_encode(&(struct txn){.ops_count = {1, 0}, .ops = {&op, NULL}});
    const struct attempt_step step = {.id = {.start_us = 0x60a24181e3fff, .nonce = 7},
                                      .conditions_hold = true,
                                      .verdicts = {{.status = KV_TXN,
                                                    .writers = 1u << 3,
                                                    .effect_bytes = 2,
                                                    .has_results = true,
                                                    .positions = bytes_of("\1")},
                                                   {.status = KV_NOT_INTEGER, .position = 2}},
                                      .part = buf_bytes(part)};
    struct buf *value = attempt_step_encode(COMMAND_DECIDE, &step);
    struct buf *entry =
        command_encode(&(struct command){.type = COMMAND_DECIDE, .value = buf_bytes(value)});
    buf_release(value);
    buf_release(part);
    return payload_of(entry);
}

struct buf *sample_votes(void)
{
    struct buf *results = sample_txn_result();
    const struct vote votes[] = {
        {.status = KV_TXN, .effect_bytes = 9, .results = buf_bytes(results)},
        {.status = KV_OVERFLOW, .position = 1}};
    struct buf *encoded = votes_encode(votes);
    buf_release(results);
    return encoded;
}

struct buf *sample_txn_result(void)
{
    struct buf *buf = buf_create(txn_result_bytes(&sample_txn_result_value));
    txn_result_encode(&sample_txn_result_value, buf);
    return buf;
}

struct buf *sample_kv_result(void)
{
    struct buf *buf = buf_create(KV_RESULT_BYTES);
    kv_result_encode(&sample_kv_result_value, buf);
    return buf;
}

struct buf *sample_row(void)
{
    struct row_header header = sample_row_value;
    struct bytes value = bytes_of("cat");
    header.value_checksum = hash_checksum(value);
    struct buf *row = buf_create(row_bytes(&header));
    row_encode_head(&header, bytes_of("text/plain"), row->data);
    row->count = ROW_HEADER_BYTES + header.content_type_bytes;
    write_bytes(row, value);
    return row;
}

struct buf *sample_record(void)
{
    uint8_t bytes[RECORD_BYTES];
    record_encode(&sample_record_value, bytes);
    return buf_copy(bytes_make(bytes, sizeof bytes));
}

struct buf *sample_queue_item(void)
{
    uint8_t bytes[QUEUE_ITEM_BYTES];
    queue_item_encode(&sample_queue_item_value, bytes);
    return buf_copy(bytes_make(bytes, sizeof bytes));
}

struct buf *sample_group_state(void)
{
    uint8_t bytes[GROUP_STATE_BYTES_MAX];
    size_t count = group_state_encode(&sample_group_state_value, bytes_of("conf"), bytes);
    return buf_copy(bytes_make(bytes, count));
}

struct buf *sample_genesis(void)
{
    return payload_of(genesis_encode(&sample_genesis_value));
}

struct buf *sample_conf(void)
{
    return payload_of(conf_entry_create(&sample_conf_value));
}

struct buf *sample_placement(void)
{
    static struct placement placement;
    placement_from_genesis(&placement, &sample_genesis_value);
    placement.epoch = 5;
    placement.members[1].role = MEMBER_LEAVING;
    placement.members[placement.members_count++] = (struct placement_member){
        .member = {.address = "b:8080", .peer_address = "b:9080", .store_id = STORE_ID(3)},
        .role = MEMBER_ACTIVE};
    placement.removed[placement.removed_count++] = 4;
    return placement_encode(&placement);
}

struct buf *sample_genesis_sharded(void)
{
    return payload_of(genesis_encode(&sample_genesis_sharded_value));
}

void sample_placement_sharded_value(struct placement *out_placement)
{
    placement_from_genesis(out_placement, &sample_genesis_sharded_value);
    out_placement->epoch = 5;
    out_placement->shards = 1u << 1 | 1u << 2;
    for (uint32_t i = 0; i < 2; i++) out_placement->members[i].shard = i + 1;
    for (uint32_t i = 0; i < TABLETS_COUNT; i++) {
        uint32_t shard = i < TABLETS_COUNT / 2 ? 1 : 2;
        raft_id store = store_id_raft(&out_placement->members[shard - 1].member.store_id);
        out_placement->tablets[i] =
            (struct tablet){.shard = shard, .replicas_count = 1, .replicas = {{.store = store}}};
    }
    /* Show the last partition in the middle of a move, with both its old and its new replica. */
    struct tablet *last = &out_placement->tablets[TABLETS_COUNT - 1];
    last->replicas[1] = (struct tablet_replica){.store = last->replicas[0].store, .joined = 4};
    last->replicas[0] = out_placement->tablets[0].replicas[0];
    last->replicas[0].left = 4;
    last->replicas_count = 2;
}

struct buf *sample_placement_sharded(void)
{
    static struct placement placement;
    sample_placement_sharded_value(&placement);
    return placement_encode(&placement);
}

struct buf *sample_bootstrap_message(void)
{
    struct buf *placement = sample_placement();
    const struct bootstrap_message note = {
        .status = JOIN_STATUS_MEMBER,
        .store_id = STORE_ID(1),
        .cluster_id = CLUSTER_ID,
        .seeds_hash = {0x5555555555555555u, 0x6666666666666666u},
        .address = "a:8080",
        .peer_address = "a:9080",
        .placement = buf_bytes(placement),
    };
    struct buf *buf = bootstrap_message_encode(&note);
    buf_release(placement);
    return buf;
}

struct buf *sample_hello(void)
{
    const struct hello hello = {
        .class = PEER_CLASS_FORWARD,
        .formats = 7,
        .cluster_id = CLUSTER_ID,
        .from = STORE_ID(1),
        .to = STORE_ID(2),
    };
    return hello_encode(&hello);
}

struct buf *sample_inquiry(void)
{
    const struct inquiry inquiry = {
        .kind = INQUIRY_HISTORY,
        .group = 3,
        .cluster_id = CLUSTER_ID,
        .from = STORE_ID(1),
        .to = STORE_ID(2),
    };
    return inquiry_encode(&inquiry);
}

struct buf *sample_cluster_event(void)
{
    const struct cluster_event event = {
        .time_ms = 1700000000000,
        .key = 7,
        .window_ms = 6000,
        .group = CLUSTER_EVENT_NO_GROUP,
        .level = CLUSTER_EVENT_WARNING,
        .kind = bytes_of("member_down"),
        .text = bytes_of("a:1 stopped responding."),
    };
    return cluster_event_encode(&event);
}

struct buf *sample_raft_batch(void)
{
    const struct raft_batch_head head = {
        .clock_us = TIME_US, .incarnation = 12, .log_commit_age_ms = 7, .messages_count = 1};
    struct buf *message = sample_raft_message();
    struct buf *frame = buf_create(FRAME_HEADER_BYTES + RAFT_BATCH_HEAD_BYTES + message->count);
    raft_batch_head_encode(&head, frame->data + FRAME_HEADER_BYTES);
    frame->count = FRAME_HEADER_BYTES + RAFT_BATCH_HEAD_BYTES;
    write_bytes(frame, buf_bytes(message));
    frame_seal(frame, FRAME_RAFT);
    buf_release(message);
    return frame;
}

struct buf *sample_forward(void)
{
    struct buf *command = sample_command();
    const struct forward forward = {
        .request_id = 12, .group = 1, .timeout_ms = 900, .command = buf_bytes(command)};
    struct buf *frame = forward_encode(&forward);
    buf_release(command);
    return frame;
}

struct buf *sample_disk_state(void)
{
    const struct disk_state disk_state = {
        .incarnation = 12, .groups_count = 1, .last = {99}, .term = {2}};
    return disk_state_encode(&disk_state);
}

struct buf *sample_forward_reply(void)
{
    const struct forward_reply reply = {
        .request_id = 12, .err = TL_OK, .result = sample_kv_result_value};
    return forward_reply_encode(&reply);
}

struct buf *sample_report(void)
{
    const struct report report = {.placement_epoch = 6,
                                  .tentative_count = 2,
                                  .reached = 6,
                                  .damaged = 2,
                                  .reusing = 4,
                                  .group_0_revision = 9,
                                  .free_bytes = 4096,
                                  .map_free_bytes = 8192};
    return report_encode(&report);
}

struct buf *sample_fetch(void)
{
    const struct fetch fetch = {
        .request_id = 14,
        .group = 7,
        .timeout_ms = 900,
        .kind = FETCH_ROW,
        .key = bytes_of("cat"),
    };
    return fetch_encode(&fetch);
}

struct buf *sample_fetch_page(void)
{
    const struct fetch fetch = {
        .request_id = 15,
        .group = 7,
        .timeout_ms = 900,
        .kind = FETCH_PAGE,
        .prefix = bytes_of("c"),
        .after = bytes_of("cow"),
        .is_reverse = true,
        .has_no_values = true,
        .rows_max = 100,
    };
    return fetch_encode(&fetch);
}

struct buf *sample_fetch_reply(void)
{
    struct buf *row = sample_row();
    struct buf *rows = buf_create(FETCH_ROW_HEAD_BYTES + 3 + row->count);
    fetch_row_write(rows, bytes_of("cat"), buf_bytes(row));
    const struct fetch_reply reply = {
        .request_id = 14,
        .err = TL_OK,
        .result = {.applied = 99,
                   .revision = 42,
                   .time_us = TIME_US,
                   .rows_count = 1,
                   .rows = buf_bytes(rows)},
    };
    struct buf *frame = fetch_reply_encode(&reply);
    buf_release(rows);
    buf_release(row);
    return frame;
}

struct buf *sample_leader_transfer(void)
{
    const struct leader_transfer transfer = {
        .request_id = 13, .group = 1, .timeout_ms = 900, .target = 0x0200, .is_dry_run = true};
    return leader_transfer_encode(&transfer);
}

struct buf *sample_leader_transfer_reply(void)
{
    const struct leader_transfer_reply reply = {
        .request_id = 13, .err = TL_OK, .verdict = TRANSFER_SILENT, .leader = 0x0100};
    return leader_transfer_reply_encode(&reply);
}

struct buf *sample_snapshot_ack(void)
{
    const struct snapshot_ack ack = {.group = 1,
                                     .reply = SNAPSHOT_REPLY_NEXT,
                                     .next = 700,
                                     .id = {.low = 0x0102030405060708, .high = 0x1112131415161718}};
    return snapshot_ack_encode(&ack);
}

struct buf *sample_digests(void)
{
    const struct digest_report report = {
        .group = 1,
        .points_count = 2,
        .points = {{.index = 256, .digest = {0x1111111111111111u, 0x2222222222222222u}},
                   {.index = 512, .digest = group_state_digest(&sample_group_state_value)}}};
    struct buf *frame = buf_create(FRAME_HEADER_BYTES + digest_report_bytes(report.points_count));
    frame->count = FRAME_HEADER_BYTES;
    digest_report_encode(&report, frame);
    frame_seal(frame, FRAME_DIGESTS);
    return frame;
}

static struct snapshot_info snapshot_info_value(void)
{
    struct snapshot_info info = {
        .group = 1,
        .chunk_limit = 1024,
        .chunks_count = 2,
        .items_count = 1,
        .state = sample_group_state_value,
        .conf_bytes = 4,
        .conf = "conf",
    };
    info.id = snapshot_id(info.group, info.chunk_limit, &info.state, bytes_of("conf"));
    struct buf *row = sample_row();
    info.bytes = SNAPSHOT_CHUNK_HEADER_BYTES + snapshot_item_bytes(bytes_of("rk"), buf_bytes(row));
    buf_release(row);
    return info;
}

struct buf *sample_snapshot_info(void)
{
    struct snapshot_info info = snapshot_info_value();
    return snapshot_info_encode(&info, 0);
}

struct buf *sample_snapshot_chunk(void)
{
    struct snapshot_info info = snapshot_info_value();
    struct buf *row = sample_row();
    struct buf *buf = buf_create(info.bytes);
    buf->count = (uint32_t)info.bytes;
    uint8_t *payload = buf->data + SNAPSHOT_CHUNK_HEADER_BYTES;
    snapshot_item_write(payload, bytes_of("rk"), buf_bytes(row));
    const struct snapshot_chunk chunk = {
        .id = info.id,
        .group = info.group,
        .number = 1,
        .items_count = 1,
        .payload = bytes_make(payload, buf->count - SNAPSHOT_CHUNK_HEADER_BYTES),
    };
    snapshot_chunk_seal(&chunk, buf->data);
    buf_release(row);
    return buf;
}

/* ---- reading the examples of FORMAT.md ---- */

/* Appends the hex bytes of a line, up to any '#', to out_bytes. Returns false at the end of the
 * Markdown code block. */
static bool read_hex_line(const char *line, struct buf *out_bytes)
{
    if (strncmp(line, "```", 3) == 0) {
        return false;
    }
    char pair[3] = {};
    size_t digits_count = 0;
    for (; *line != 0 && *line != '#'; line++) {
        if (strchr("0123456789abcdef", *line) == NULL) {
            continue;
        }
        pair[digits_count++] = *line;
        if (digits_count == 2) {
            write_u8(out_bytes, (uint8_t)strtoul(pair, NULL, 16));
            digits_count = 0;
        }
    }
    cr_assert_eq(digits_count, 0, "half a byte in FORMAT.md");
    return true;
}

static struct buf *read_format_example(const char *name)
{
    FILE *file = fopen(TL_SRCDIR "/src/wire/FORMAT.md", "r");
    cr_assert_not_null(file);
    char heading[64];
    (void)snprintf(heading, sizeof heading, "example: %s\n", name);
    struct buf *bytes = buf_create(4096);
    char line[512];
    bool is_inside = false;
    while (fgets(line, sizeof line, file) != NULL) {
        if (is_inside && !read_hex_line(line, bytes)) {
            break;
        }
        is_inside = is_inside || strcmp(line, heading) == 0;
    }
    (void)fclose(file); /* Closing a file that was only read cannot lose data. */
    cr_assert(is_inside, "FORMAT.md has no block \"example: %s\"", name);
    return bytes;
}

void assert_is_format_example(const char *name, struct bytes actual)
{
    struct buf *example = read_format_example(name);
    if (!bytes_equal(buf_bytes(example), actual)) {
        for (size_t i = 0; i < actual.count; i++) {
            (void)fprintf(stderr, "%02x%s", actual.data[i], i % 8 == 7 ? "\n" : " ");
        }
        cr_assert_fail("the encoding is not the one in FORMAT.md: %s", name);
    }
    buf_release(example);
}

/* ---- checks of every decoder ---- */

static bool accepts_copy(struct bytes source, accepts_function accepts)
{
    uint8_t *copy = malloc(source.count > 0 ? source.count : 1);
    memcpy(copy, source.data, source.count);
    bool is_accepted = accepts(bytes_make(copy, source.count));
    free(copy);
    return is_accepted;
}

void assert_refuses_prefixes(struct bytes good, accepts_function accepts)
{
    cr_assert(accepts_copy(good, accepts), "the sample itself");
    for (size_t count = 0; count < good.count; count++) {
        cr_assert_not(accepts_copy(bytes_make(good.data, count), accepts), "%zu of %zu bytes",
                      count, good.count);
    }
}

void assert_refuses_one_byte_more(struct bytes good, accepts_function accepts)
{
    struct buf *longer = buf_create(good.count + 1);
    write_bytes(longer, good);
    write_u8(longer, 0);
    cr_assert_not(accepts(buf_bytes(longer)));
    buf_release(longer);
}

void assert_refuses_bit_flips(struct bytes good, accepts_function accepts)
{
    struct buf *copy = buf_copy(good);
    for (size_t bit = 0; bit < 8 * good.count; bit++) {
        copy->data[bit / 8] ^= (uint8_t)(1u << bit % 8);
        cr_assert_not(accepts(buf_bytes(copy)), "bit %zu of byte %zu", bit % 8, bit / 8);
        copy->data[bit / 8] ^= (uint8_t)(1u << bit % 8);
    }
    buf_release(copy);
}
