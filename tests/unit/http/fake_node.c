/* fake_node.c - a scripted node for tests of the HTTP front end. */

#include "fake_node.h"

#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#include "src/store/view/view_internal.h"
#include "trilith/wire/token.h"

struct fake_node fake;

#define FAKE_MEMBERS_COUNT 3u
#define FAKE_APPLIED 77u
#define FAKE_AGE_MS 5u

struct pump *fake_pump(void)
{
    return (struct pump *)(void *)&fake;
}

static void set_member(uint32_t i, const char *address)
{
    struct member *member = &fake.status.members[i];
    memcpy(member->address, address, strlen(address) + 1);
    memcpy(member->peer_address, address, strlen(address) + 1);
    memset(member->store_id.bytes, (int)(0x11 * (i + 1)), sizeof member->store_id.bytes);
    fake.status.member_is_connected[i] = true;
    fake.status.member_is_up[i] = true;
}

static void set_group(void)
{
    struct raft_status *raft = &fake.group.raft;
    raft->role = RAFT_LEADER;
    raft->term = 4;
    raft->leader = FAKE_ID;
    raft->has_quorum = true;
    raft->first = 1;
    raft->last = 80;
    raft->durable = 79;
    raft->commit = 78;
    raft->applied = FAKE_APPLIED;
    raft->leader_commit = 78;
    raft->conf.voters_count = FAKE_MEMBERS_COUNT;
    for (uint32_t i = 0; i < FAKE_MEMBERS_COUNT; i++) {
        raft_id id = store_id_raft(&fake.status.members[i].store_id);
        raft->conf.voters[i] = id;
        if (id == FAKE_ID) continue;
        raft->peers[raft->peers_count++] = (struct raft_peer_status){
            .id = id, .match = 78, .next = 81, .state = RAFT_REPLICATE, .is_recently_active = true};
    }
}

void fake_reset(void)
{
    memset(&fake, 0, sizeof fake);
    fake.readiness = (struct node_readiness){.is_ready = true, .group = UINT32_MAX};
    fake.age_ms = FAKE_AGE_MS;
    fake.applied_revision = 9;
    fake.applied_time_us = 1000;
    fake.result = (struct kv_result){.status = KV_CREATED,
                                     .revision = 12,
                                     .version = 1,
                                     .time_us = 2000,
                                     .group_revision = 12,
                                     .index = 80};
    fake.status.stage = NODE_STAGE_RUNNING;
    fake.status.groups_count = 2;
    fake.status.groups[1] = NODE_DATA_GROUP;
    fake.status.members_count = FAKE_MEMBERS_COUNT;
    fake.status.placement_epoch = 6;
    fake.status.shards = 1u << 1;
    for (uint32_t i = 0; i < FAKE_MEMBERS_COUNT; i++) fake.status.member_roles[i] = MEMBER_ACTIVE;
    set_member(0, FAKE_ADDRESS);
    set_member(1, "two.test:8082");
    set_member(2, "three.test:8083");
    set_group();
    for (uint32_t i = 0; i < NODE_GROUPS_MAX; i++) fake.quorums[i].can_lose = 1;
    fake.group.is_filled = true;
}

void fake_clear(void)
{
    buf_release(TL_TAKE(&fake.row));
    buf_release(TL_TAKE(&fake.entry));
    for (uint32_t i = 0; i < fake.rows_count; i++) buf_release(TL_TAKE(&fake.rows[i].row));
    fake.rows_count = 0;
    buf_release(TL_TAKE(&fake.changed_keys));
    while (fake.tokens_count > 0) buf_release(fake.tokens[--fake.tokens_count].value);
}

static struct buf *make_row(const char *content_type, struct bytes value, uint64_t revision)
{
    struct row_header header = {
        .time_us = FAKE_ROW_TIME_US,
        .revision = revision,
        .version = 1,
        .value_bytes = (uint32_t)value.count,
        .content_type_bytes = (uint16_t)strlen(content_type),
        .value_checksum = hash_checksum(value),
    };
    struct buf *row = buf_create(row_bytes(&header));
    row_encode_head(&header, bytes_of(content_type), row->data);
    row->count = (uint32_t)row_bytes(&header);
    if (value.count > 0) memcpy(row->data + row->count - value.count, value.data, value.count);
    return row;
}

void fake_set_row(const char *key, const char *content_type, struct bytes value, uint64_t revision)
{
    buf_release(fake.row);
    fake.row = make_row(content_type, value, revision);
    memcpy(fake.row_key, key, strlen(key) + 1);
}

/* ---- the fake sharded cluster ---- */

void fake_shard(void)
{
    struct node_status *status = &fake.status;
    status->is_sharded = true;
    status->shards = 1u << 1 | 1u << 3;
    status->member_shards[0] = 1;
    status->member_shards[1] = 3;
    status->groups_count = 1;
    for (raft_group group = 1; group <= TABLETS_COUNT; group++) {
        fake.tablet_shards[group] = group % 2 == 1 ? 1 : 3;
        if (group % 2 == 1) status->groups[status->groups_count++] = group;
        const struct member *member = &status->members[group % 2 == 1 ? 0 : 1];
        fake.tablets[group - 1] = (struct node_tablet_status){
            .leader = store_id_raft(&member->store_id),
            .has_quorum = true,
            .has_sizes = true,
            .replicas_count = 1,
            .replicas = {store_id_raft(&member->store_id)},
            .rows_count = group,
            .bytes = 4096,
        };
    }
}

void fake_add_row(const char *key, const char *value, uint64_t revision)
{
    TL_ASSERT(fake.rows_count < FAKE_ROWS_MAX);
    uint32_t at = fake.rows_count++;
    for (; at > 0 && strcmp(fake.rows[at - 1].key, key) > 0; at--)
        fake.rows[at] = fake.rows[at - 1];
    memcpy(fake.rows[at].key, key, strlen(key) + 1);
    fake.rows[at].row = make_row(FAKE_CONTENT_TYPE, bytes_of(value), revision);
}

static bool is_in_range(struct bytes key, const struct fetch *fetch)
{
    if (fetch->kind == FETCH_LEASE) return false;
    if (fetch->kind == FETCH_ROW) return bytes_equal(key, fetch->key);
    if (!bytes_have_prefix(key, fetch->prefix) || bytes_compare(key, fetch->start) < 0)
        return false;
    if (fetch->end.count > 0 && bytes_compare(key, fetch->end) >= 0) return false;
    if (fetch->after.count == 0) return true;
    int order = bytes_compare(key, fetch->after);
    return fetch->is_reverse ? order < 0 : order > 0;
}

/* Fills the result of a read from another node with a tablet's rows in the requested key range. */
static struct buf *read_tablet(const struct fetch *fetch, struct fetch_result *result)
{
    struct buf *rows = buf_create(FETCH_RESULT_BYTES_MAX);
    uint64_t rows_max = fetch->kind == FETCH_PAGE ? fetch->rows_max : UINT32_MAX;
    if (fetch->kind == FETCH_PAGE && fake.fetch_rows_max > 0) {
        rows_max = TL_MIN(rows_max, fake.fetch_rows_max);
    }
    size_t bytes = 0;
    *result = (struct fetch_result){
        .applied = FAKE_APPLIED, .revision = 40 + fetch->group, .time_us = 4000, .is_last = true};
    for (uint32_t i = 0; i < fake.rows_count; i++) {
        const struct fake_row *each = &fake.rows[fetch->is_reverse ? fake.rows_count - 1 - i : i];
        struct bytes key = bytes_of(each->key);
        if (tablet_of_key(key) != fetch->group || !is_in_range(key, fetch)) continue;
        if (result->rows_count == rows_max || bytes >= FETCH_PAGE_BYTES) {
            result->is_last = false;
            break;
        }
        struct bytes row = buf_bytes(each->row);
        size_t value_bytes = row.count - ROW_HEADER_BYTES - strlen(FAKE_CONTENT_TYPE);
        bool is_large = fetch->omits_large_values && value_bytes > FETCH_SMALL_VALUE_BYTES;
        if (fetch->has_no_values || is_large) row.count -= value_bytes;
        if (fetch->kind == FETCH_PAGE && !fetch->has_no_values) bytes += key.count + value_bytes;
        if (fetch->kind != FETCH_COUNT) fetch_row_write(rows, key, row);
        result->rows_count++;
    }
    result->rows = buf_bytes(rows);
    fake.fetched_bytes += rows->count;
    return rows;
}

static void response_fetch(struct node_fetch *fetch)
{
    struct fetch_result result;
    enum tl_err err = fake.fetch_errs[fetch->query.group];
    if (fake.fetches_count == fake.deletes_first_row_at) {
        buf_release(fake.rows[0].row);
        memmove(fake.rows, fake.rows + 1, --fake.rows_count * sizeof fake.rows[0]);
    }
    struct buf *rows = read_tablet(&fetch->query, &result);
    if (err == TL_OK && fetch->query.kind == FETCH_ROW && result.rows_count == 0) {
        err = TL_ERR_NOT_FOUND;
    }
    fetch->on_done(fetch, err, fetch_has_result(err) ? &result : NULL);
    /* Overwrite the fetched rows, to detect code that uses them after its callback has returned. */
    memset(rows->data, 0xee, rows->count);
    buf_release(rows);
}

void fake_turn(void)
{
    while (fake.fetches != NULL && !fake.is_held) {
        struct node_fetch *fetch = fake.fetches;
        fake.fetches = fetch->next;
        response_fetch(fetch);
    }
    while (fake.writes != NULL && !fake.is_held) {
        struct node_write *write = fake.writes;
        fake.writes = write->next;
        write->is_tentative = fake.is_alone && write->may_be_tentative;
        write->on_done(write, fake.write_err, fake.write_err == TL_OK ? &fake.result : NULL);
    }
    while (fake.reads != NULL && !fake.is_held) {
        struct node_read *read = fake.reads;
        fake.reads = read->next;
        read->is_tentative = fake.is_alone && read->may_be_tentative;
        read->on_ready(read, fake.read_err);
    }
    while (fake.changes != NULL && !fake.is_held) {
        struct node_change *change = fake.changes;
        fake.changes = change->next;
        change->report = fake.report;
        change->on_done(change, fake.change_err);
    }
    while (fake.leader_transfers != NULL && !fake.is_held) {
        struct node_leader_transfer *transfer = fake.leader_transfers;
        fake.leader_transfers = transfer->next;
        transfer->report = fake.leader_transfer_report;
        transfer->on_done(transfer, fake.leader_transfer_err);
    }
    if (fake.chunk_read != NULL && !fake.is_held) {
        struct node_chunk_read *read = TL_TAKE(&fake.chunk_read);
        read->on_done(read, fake.maintenance_err, bytes_of(FAKE_CHUNK));
    }
    if (fake.log_query == NULL || fake.is_held) return;
    struct node_log_query *query = TL_TAKE(&fake.log_query);
    query->first = fake.log.first;
    query->last = fake.log.last;
    query->commit = fake.log.commit;
    query->entries = fake.log.entries;
    query->entries_count = fake.log.entries_count;
    query->previous_hash = fake.log.previous_hash;
    query->last_hash = fake.log.last_hash;
    query->fault = fake.log.fault;
    query->on_done(query, fake.log_err);
}

/* ---- fake implementation of faults.h ---- */

enum fault_link fault_break_link(struct pump *pump, const char *name)
{
    (void)pump;
    fake.links_broken_count++;
    (void)snprintf(fake.seen_link, sizeof fake.seen_link, "%s", name);
    return fake.link_result;
}

enum fault_link fault_fix_link(struct pump *pump, const char *name)
{
    (void)pump;
    fake.links_fixed_count++;
    (void)snprintf(fake.seen_link, sizeof fake.seen_link, "%s", name);
    return fake.link_result;
}

uint32_t fault_broken_links(const struct pump *pump, const struct member **out_members)
{
    (void)pump;
    *out_members = fake.broken_links;
    return fake.broken_links_count;
}

void fault_pause(struct pump *pump, uint32_t ms)
{
    (void)pump;
    fake.pause_ms = ms;
}

void fault_slow_disk(struct pump *pump, uint32_t ms)
{
    (void)pump;
    fake.slow_disk_ms = ms;
}

uint32_t fault_slow_disk_ms(const struct pump *pump)
{
    (void)pump;
    return fake.slow_disk_ms;
}

void fault_fail_process(struct pump *pump)
{
    (void)pump;
    _exit(FAKE_DEATH);
}

void node_set_disk_full(struct node *node, bool is_full)
{
    (void)node;
    fake.is_disk_full = is_full;
}

bool node_is_disk_full(const struct node *node)
{
    (void)node;
    return fake.is_disk_full;
}

/* ---- fake implementation of inquiries.h ---- */

void inquiries_set_handlers(struct pump *pump, const struct inquiry_handlers *handlers)
{
    (void)pump;
    fake.inquiries = handlers != NULL ? *handlers : (struct inquiry_handlers){};
}

void inquiries_send(struct pump *pump, raft_id member, const struct inquiry *inquiry, uint64_t id)
{
    (void)pump;
    (void)member;
    (void)inquiry;
    fake.inquiries_count++;
    if (fake.are_peers_silent) return;
    fake.inquiries.on_end(fake.inquiries.context, id, fake.inquiry_end, fake.inquiry_reply);
}

/* ---- fake implementation of pump.h ---- */

struct node *pump_node(struct pump *pump)
{
    return (struct node *)(void *)pump;
}

void pump_wake(struct pump *pump)
{
    (void)pump;
    fake.wakes_count++;
}

uint32_t pump_count_outdated(const struct pump *pump)
{
    (void)pump;
    return 0;
}

const struct pump_metrics *pump_get_metrics(const struct pump *pump)
{
    (void)pump;
    return &fake.pump_metrics;
}

const struct pump_peer_metrics *pump_get_peer_metrics(struct pump *pump, raft_id id)
{
    (void)pump;
    return id != FAKE_ID ? fake.peer_metrics : NULL;
}

void pump_ping_peers(struct pump *pump)
{
    (void)pump;
}

struct pump_disk_times pump_get_disk_times(const struct pump *pump)
{
    (void)pump;
    return (struct pump_disk_times){};
}

/* ---- fake implementation of node.h ---- */

static bool is_here(raft_group group)
{
    for (uint32_t i = 0; i < fake.status.groups_count && !fake.has_no_group; i++) {
        if (fake.status.groups[i] == group) return true;
    }
    return false;
}

enum tl_err node_write(struct node *node, struct node_write *write)
{
    (void)node;
    buf_release(TL_TAKE(&fake.entry));
    if (fake.write_refusal != TL_OK) {
        /* Keep a refused write's log entry, so that the test can check its reference count. */
        fake.entry = buf_acquire(write->entry);
        return fake.write_refusal;
    }
    fake.entry = TL_TAKE(&write->entry);
    enum tl_err err = command_decode(entry_payload(fake.entry), &fake.command);
    TL_ASSERT(err == TL_OK);
    fake.write_was_keyed = write->may_resend;
    fake.write_seen_us = write->seen_us;
    fake.write_group = write->group;
    fake.write_deadline_ns = write->deadline_ns;
    fake.writes_count++;
    write->next = NULL;
    struct node_write **tail = &fake.writes;
    while (*tail != NULL) tail = &(*tail)->next;
    *tail = write;
    return TL_OK;
}

enum tl_err node_checkpoint(struct node *node, struct node_write *write, uint64_t id)
{
    write->entry = command_encode(&(struct command){.type = COMMAND_HOLD, .checkpoint_id = id});
    enum tl_err err = node_write(node, write);
    if (err != TL_OK) buf_release(TL_TAKE(&write->entry));
    return err;
}

struct hold_limit node_hold_limit(const struct node *node)
{
    (void)node;
    return (struct hold_limit){.ns = 2000000000, .slowest = "slow:8080", .commit_ms = 700};
}

void node_write_cancel(struct node *node, struct node_write *write)
{
    (void)node;
    struct node_write **at = &fake.writes;
    while (*at != write) {
        TL_ASSERT(*at != NULL);
        at = &(*at)->next;
    }
    *at = write->next;
    fake.writes_cancelled_count++;
}

enum tl_err node_read(struct node *node, struct node_read *read, bool *out_is_ready)
{
    (void)node;
    if (fake.read_refusal != TL_OK) return fake.read_refusal;
    TL_ASSERT(is_here(read->group) || fake.has_no_group);
    fake.seen_read = *read;
    fake.reads_count++;
    *out_is_ready = fake.read_is_ready;
    if (fake.read_is_ready) return TL_OK;
    read->next = NULL;
    struct node_read **tail = &fake.reads;
    while (*tail != NULL) tail = &(*tail)->next;
    *tail = read;
    return TL_OK;
}

const struct outbox_entry *node_tentative(const struct node *node, bool may_be_tentative,
                                          struct bytes key, const struct row_header *row)
{
    (void)node;
    (void)key;
    (void)row;
    return may_be_tentative ? fake.kept : NULL;
}

bool node_read_is_valid(const struct node *node, const struct node_read *read)
{
    (void)node;
    (void)read;
    return !fake.is_replica_new;
}

void node_read_cancel(struct node *node, struct node_read *read)
{
    (void)node;
    struct node_read **at = &fake.reads;
    while (*at != read) {
        TL_ASSERT(*at != NULL);
        at = &(*at)->next;
    }
    *at = read->next;
    fake.reads_cancelled_count++;
}

enum tl_err node_fetch(struct node *node, struct node_fetch *fetch)
{
    (void)node;
    TL_ASSERT(fetch->query.group >= 1);
    TL_ASSERT(fetch->query.group <= TABLETS_COUNT);
    if (fake.fetch_refusals[fetch->query.group] != TL_OK) {
        return fake.fetch_refusals[fetch->query.group];
    }
    fake.seen_fetch = fetch->query;
    fake.fetch_was_patient = fetch->awaits_leader;
    fake.fetches_count++;
    fetch->next = NULL;
    struct node_fetch **tail = &fake.fetches;
    while (*tail != NULL) tail = &(*tail)->next;
    *tail = fetch;
    return TL_OK;
}

void node_fetch_cancel(struct node *node, struct node_fetch *fetch)
{
    (void)node;
    struct node_fetch **at = &fake.fetches;
    while (*at != fetch) {
        TL_ASSERT(*at != NULL);
        at = &(*at)->next;
    }
    *at = fetch->next;
    fake.fetches_cancelled_count++;
}

enum tl_err node_watch_open(struct node *node, struct node_watch *watch, const uint64_t *positions)
{
    (void)node;
    (void)positions;
    if (fake.watch_err != TL_OK) return fake.watch_err;
    fake.watch = watch;
    fake.is_watch_resumed = false;
    return TL_OK;
}

bool node_watch_resume(struct node *node, struct node_watch *watch)
{
    (void)node;
    fake.is_watch_resumed |= watch == fake.watch;
    return false;
}

uint64_t node_watch_position(const struct node *node, const struct node_watch *watch,
                             uint32_t place)
{
    (void)node;
    return 40 + watch->first_group + place;
}

void node_watch_close(struct node *node, struct node_watch *watch)
{
    (void)node;
    if (watch == fake.watch) fake.watch = NULL;
}

uint32_t node_formats(const struct node *node)
{
    (void)node;
    return fake.formats != FORMATS_NONE ? fake.formats : FORMATS_NEWEST;
}

uint64_t node_lease_time_us(const struct node *node, raft_group id)
{
    (void)node;
    (void)id;
    return 0;
}

enum tl_err node_change(struct node *node, struct node_change *change)
{
    (void)node;
    if (fake.change_refusal != TL_OK) return fake.change_refusal;
    fake.seen_change = *change;
    fake.changes_count++;
    change->next = fake.changes;
    fake.changes = change;
    return TL_OK;
}

void node_change_cancel(struct node *node, struct node_change *change)
{
    (void)node;
    TL_ASSERT(fake.changes == change); /* Tests run only one membership change at a time. */
    fake.changes = change->next;
    fake.changes_cancelled_count++;
}

enum tl_err node_log_query(struct node *node, struct node_log_query *query)
{
    (void)node;
    if (fake.log_refusal != TL_OK) return fake.log_refusal;
    TL_ASSERT(fake.log_query == NULL);
    fake.seen_log_query = *query;
    fake.log_queries_count++;
    fake.log_query = query;
    return TL_OK;
}

void node_log_query_cancel(struct node *node, struct node_log_query *query)
{
    (void)node;
    TL_ASSERT(fake.log_query == query);
    fake.log_query = NULL;
    fake.log_queries_cancelled_count++;
}

enum tl_err node_leader_transfer(struct node *node, struct node_leader_transfer *transfer)
{
    (void)node;
    if (fake.leader_transfer_refusal != TL_OK) return fake.leader_transfer_refusal;
    fake.seen_leader_transfer = *transfer;
    fake.leader_transfers_count++;
    transfer->next = fake.leader_transfers;
    fake.leader_transfers = transfer;
    return TL_OK;
}

void node_leader_transfer_cancel(struct node *node, struct node_leader_transfer *transfer)
{
    (void)node;
    /* Tests run only one leadership transfer at a time. */
    TL_ASSERT(fake.leader_transfers == transfer);
    fake.leader_transfers = transfer->next;
    fake.leader_transfers_cancelled_count++;
}

raft_group node_group_of_key(const struct node *node, struct bytes key)
{
    (void)node;
    return fake.status.is_sharded ? tablet_of_key(key) : NODE_DATA_GROUP;
}

uint32_t node_get_tablets(const struct node *node,
                          struct node_tablet_status out_tablets[TABLETS_COUNT])
{
    (void)node;
    if (!fake.status.is_sharded) return 0;
    for (raft_group group = 1; group <= TABLETS_COUNT; group++) {
        out_tablets[group - 1] = fake.tablets[group - 1];
        out_tablets[group - 1].group = group;
        out_tablets[group - 1].shard = fake.tablet_shards[group];
    }
    return TABLETS_COUNT;
}

uint32_t node_get_obstacles(const struct node *node,
                            struct node_obstacle out_obstacles[CLUSTER_MEMBERS_MAX])
{
    (void)node;
    (void)out_obstacles;
    return 0;
}

raft_id node_tablet_leader(const struct node *node, raft_group tablet)
{
    (void)node;
    return fake.tablets[tablet - 1].leader;
}

/* Counts a request by adding 1 to the tablet's read or write rate. */
void node_count_request(struct node *node, raft_group tablet, bool is_write)
{
    (void)node;
    struct node_tablet_status *status = &fake.tablets[tablet - 1];
    if (is_write) {
        status->writes_per_s++;
    } else {
        status->reads_per_s++;
    }
}

bool node_defers_reads(const struct node *node, raft_group group, enum node_consistency consistency)
{
    (void)node;
    (void)group;
    (void)consistency;
    return false;
}

bool node_serves(const struct node *node, raft_group group)
{
    return node_views((struct node *)node, group) != NULL && !fake.is_damaged;
}

enum node_lag node_lag(const struct node *node, raft_group group)
{
    return node_serves(node, group) ? NODE_LAG_SMALL : NODE_LAG_LARGE;
}

void node_report_read_error(struct node *node, raft_group group, enum tl_err err,
                            const struct tl_fault *fault)
{
    (void)node;
    (void)group;
    (void)fault;
    fake.is_damaged = err == TL_ERR_CORRUPT;
}

enum tl_err node_backup_begin(struct node *node, raft_group group, uint64_t *out_id)
{
    (void)node;
    (void)group;
    *out_id = FAKE_SNAPSHOT_ID;
    return fake.maintenance_err;
}

enum tl_err node_backup_register(struct node *node, raft_group tablet, uint64_t checkpoint,
                                 uint64_t *out_id)
{
    (void)checkpoint;
    return node_backup_begin(node, tablet, out_id);
}

enum tl_err node_backup_claim_checkpoint(struct node *node, uint64_t id, uint64_t *out_checkpoint)
{
    *out_checkpoint = id;
    return node_backup_end(node, id);
}

enum tl_err node_backup_renew(struct node *node, uint64_t id)
{
    return node_backup_end(node, id);
}

enum tl_err node_backup_end(struct node *node, uint64_t id)
{
    (void)node;
    return id == FAKE_SNAPSHOT_ID ? TL_OK : TL_ERR_NOT_FOUND;
}

enum tl_err node_chunk_read(struct node *node, struct node_chunk_read *read)
{
    (void)node;
    if (read->id != FAKE_SNAPSHOT_ID) return TL_ERR_NOT_FOUND;
    fake.chunk_read = read;
    return TL_OK;
}

void node_chunk_read_cancel(struct node *node, struct node_chunk_read *read)
{
    (void)node;
    TL_ASSERT(read == fake.chunk_read);
    fake.chunk_read = NULL;
}

const struct restore *node_get_restore(const struct node *node)
{
    (void)node;
    return &fake.restore;
}

bool node_is_restoring(const struct node *node)
{
    (void)node;
    return fake.restore.stage == RESTORE_RUNNING;
}

uint64_t node_unwritten_revision(const struct node *node)
{
    (void)node;
    return fake.status.is_sharded ? 0 : 1;
}

enum tl_err node_scrub(struct node *node, uint64_t *out_number)
{
    (void)node;
    *out_number = 1;
    return fake.maintenance_err;
}

enum tl_err node_defrag(struct node *node, raft_group group)
{
    (void)node;
    (void)group;
    return fake.maintenance_err;
}

struct views *node_views(struct node *node, raft_group group)
{
    return is_here(group) ? (struct views *)(void *)node : NULL;
}

uint64_t node_applied_time_us(const struct node *node, raft_group group)
{
    (void)node;
    TL_ASSERT(is_here(group));
    return fake.applied_time_us;
}

uint64_t node_log_time_seconds(uint64_t span_us)
{
    return span_us / 1000000 + 7;
}

uint64_t node_applied_revision(const struct node *node, raft_group group)
{
    (void)node;
    TL_ASSERT(is_here(group));
    return fake.applied_revision;
}

struct buf *node_take_changed_keys(struct node *node, raft_group group)
{
    (void)node;
    TL_ASSERT(group == 0);
    return TL_TAKE(&fake.changed_keys);
}

const struct group_state *node_applied_state(const struct node *node, raft_group group)
{
    static struct group_state state;
    state.revision = node_applied_revision(node, group);
    return &state;
}

/* Returns no event history, so that the fake node serves reads only at its current revision. */
struct history *node_history(const struct node *node, raft_group group)
{
    (void)node;
    (void)group;
    return NULL;
}

struct history *node_deletions(const struct node *node, raft_group group)
{
    return node_history(node, group);
}

void node_demand_history(struct node *node, enum node_history_reason reason)
{
    (void)node;
    (void)reason;
}

void node_note_history_read(struct node *node, raft_group group, uint64_t position)
{
    (void)node;
    (void)group;
    (void)position;
}

const char *node_history_reason_name(enum node_history_reason reason)
{
    static const char *const names[] = {"compact", "read", "member", "deletion", "peer"};
    return names[reason];
}

bool node_is_backfilling(const struct node *node, raft_group group)
{
    (void)node;
    (void)group;
    return false;
}

uint64_t node_age_ms(const struct node *node, raft_group group)
{
    (void)node;
    (void)group;
    return fake.age_ms;
}

raft_id node_self(const struct node *node)
{
    (void)node;
    return FAKE_ID;
}

const char *member_fault_name(enum member_fault fault)
{
    return fault == MEMBER_FAULT_NONE ? NULL : "down";
}

bool node_serves_log(const struct node *node, raft_group group)
{
    return node_serves(node, group);
}

void node_get_status(const struct node *node, struct node_status *out_status)
{
    (void)node;
    static const struct schedules no_schedules;
    *out_status = fake.status;
    out_status->schedules = &no_schedules;
}

void node_get_group_status(const struct node *node, raft_group group,
                           struct node_group_status *out_status)
{
    (void)node;
    TL_ASSERT(is_here(group));
    *out_status = fake.group;
    out_status->group = group;
}

void node_get_readiness(const struct node *node, struct node_readiness *out_readiness)
{
    (void)node;
    *out_readiness = fake.readiness;
}

const struct member *node_member(const struct node *node, raft_id id)
{
    (void)node;
    for (uint32_t i = 0; i < fake.status.members_count; i++) {
        if (store_id_raft(&fake.status.members[i].store_id) == id) return &fake.status.members[i];
    }
    return NULL;
}

uint32_t node_get_transfers(const struct node *node,
                            struct node_transfer_status out_transfers[NODE_TRANSFERS_MAX])
{
    (void)node;
    memcpy(out_transfers, fake.transfers, sizeof fake.transfers);
    return fake.transfers_count;
}

uint32_t node_get_waiting_writes(const struct node *node, raft_group group,
                                 struct node_waiting_write out_writes[NODE_WAITING_WRITES_MAX])
{
    (void)node;
    (void)group;
    memcpy(out_writes, fake.waiting_writes, sizeof fake.waiting_writes);
    return fake.waiting_writes_count;
}

const struct node_metrics *node_get_metrics(const struct node *node)
{
    (void)node;
    return &fake.metrics;
}

/* ---- fake implementation of view.h ---- */

enum tl_err view_reader_create(struct views *views, struct view_reader **out_reader)
{
    *out_reader = (struct view_reader *)(void *)views;
    fake.readers_count++;
    return TL_OK;
}

void view_reader_destroy(struct view_reader *reader)
{
    if (reader != NULL) fake.readers_count--;
}

enum tl_err view_begin(struct view_reader *reader, raft_index *out_applied,
                       struct tl_fault *out_fault)
{
    (void)reader;
    (void)out_fault;
    *out_applied = FAKE_APPLIED;
    return TL_OK;
}

void view_end(struct view_reader *reader)
{
    (void)reader;
    /* Overwrite the row when its read ends, to detect responses that use it without a copy. */
    if (fake.lent != NULL) memset(fake.lent->data, 0xee, fake.lent->count);
    buf_release(TL_TAKE(&fake.lent));
}

static const struct buf *find_row(struct bytes env_key)
{
    TL_ASSERT(env_key.count >= 2);
    TL_ASSERT(env_key.data[0] == ENV_KEY_ROW);
    struct bytes key = bytes_make(env_key.data + 1, env_key.count - 1);
    for (uint32_t i = 0; i < fake.rows_count; i++) {
        if (bytes_equal(key, bytes_of(fake.rows[i].key))) return fake.rows[i].row;
    }
    return fake.row != NULL && bytes_equal(key, bytes_of(fake.row_key)) ? fake.row : NULL;
}

enum tl_err view_get(struct view_reader *reader, struct bytes env_key, struct bytes *out_value,
                     struct tl_fault *out_fault)
{
    (void)reader;
    (void)out_fault;
    if (fake.view_err != TL_OK) return fake.view_err;
    const struct buf *row = find_row(env_key);
    if (row == NULL) return TL_ERR_NOT_FOUND;
    fake.lent = buf_copy(buf_bytes(row));
    fake.lent_count++;
    *out_value = buf_bytes(fake.lent);
    return TL_OK;
}

enum tl_err view_get_header(struct view_reader *reader, struct bytes env_key,
                            struct row_header *out_header, struct tl_fault *out_fault)
{
    (void)reader;
    (void)out_fault;
    const struct buf *row = find_row(env_key);
    return row != NULL ? row_decode(buf_bytes(row), true, out_header) : TL_ERR_NOT_FOUND;
}

/* Declines every prefetch, because the fake node has all its data in memory. */
bool node_prefetch_begin(struct node *node, struct node_prefetch *request)
{
    (void)node;
    request->items_max = PREFETCH_UNLIMITED;
    return false;
}

void node_prefetch_cancel(struct node *node, struct node_prefetch *request)
{
    (void)node, (void)request;
    abort();
}

void prefetch_add_row(struct prefetch *prefetch, struct bytes key)
{
    (void)prefetch, (void)key;
    abort();
}

void prefetch_add_range(struct prefetch *prefetch, const struct prefetch_range *range)
{
    (void)prefetch, (void)range;
    abort();
}

void prefetch_add_rows(struct prefetch *prefetch, struct prefetch_range range)
{
    (void)prefetch, (void)range;
    abort();
}

void prefetch_add_lease(struct prefetch *prefetch, uint64_t id, struct bytes after,
                        uint32_t items_max, bool follows_references)
{
    (void)prefetch, (void)id, (void)after, (void)items_max, (void)follows_references;
    abort();
}

void scan_prefetch(const struct scan_page *page, struct prefetch *prefetch)
{
    (void)page, (void)prefetch;
    abort();
}

void view_request_value(struct bytes value)
{
    (void)value;
}

/* Iterates over an empty table, because the fake node has neither leases nor expiring rows. */
enum tl_err view_walk(struct view_reader *reader, struct bytes start, bool is_reverse,
                      view_on_item on_item, void *context, struct tl_fault *out_fault)
{
    (void)reader, (void)start, (void)is_reverse, (void)on_item, (void)context, (void)out_fault;
    return TL_OK;
}

/* Counts the rows of that empty table. */
enum tl_err view_count(struct view_reader *reader, struct view_count *count,
                       struct tl_fault *out_fault)
{
    (void)reader, (void)out_fault;
    count->rows_count = 0;
    return TL_OK;
}

uint64_t view_reader_table_revision(const struct view_reader *reader)
{
    (void)reader;
    return 0;
}

/* ---- fake implementation of scan.h ---- */

enum tl_err scan_get_lease(struct view_reader *reader, uint64_t id, struct lease *out_lease,
                           struct tl_fault *out_fault)
{
    (void)reader, (void)id, (void)out_lease, (void)out_fault;
    return TL_ERR_NOT_FOUND;
}

enum tl_err scan_lease_page(struct view_reader *reader, uint64_t id, struct bytes after,
                            uint64_t lease_time_us, struct buf *page, struct tl_fault *out_fault)
{
    (void)reader, (void)id, (void)after, (void)lease_time_us, (void)page, (void)out_fault;
    return TL_OK;
}

enum tl_err scan_find_ttl(struct view_reader *reader, uint64_t lease_time_us,
                          struct row_header *header, struct tl_fault *out_fault)
{
    (void)reader, (void)lease_time_us, (void)header, (void)out_fault;
    return TL_OK;
}

bool scan_range_is_all(const struct scan_range *range)
{
    return range->prefix.count + range->start.count + range->end.count + range->after.count == 0;
}

/* Returns the index of the first scripted key after the key `range->after`. */
static uint32_t scan_begin_at(const struct scan_range *range)
{
    for (uint32_t i = 0; i < fake.scan_keys_count; i++) {
        bool is_last = fake.scan_is_endless && i + 1 == fake.scan_keys_count;
        if (bytes_equal(fake.scan_keys[i], range->after)) return is_last ? i : i + 1;
    }
    return 0;
}

enum tl_err scan_run(struct view_reader *reader, struct scan_page *page, struct tl_fault *out_fault)
{
    (void)reader;
    (void)out_fault;
    struct bytes name;
    if (access_key_split(page->range.prefix, &name) != ACCESS_KINDS_COUNT) {
        for (const struct fake_token *row = fake.tokens; row < fake.tokens + fake.tokens_count;
             row++) {
            const struct bytes key = bytes_of(row->key);
            if (row->value == NULL || !bytes_have_prefix(key, page->range.prefix) ||
                !bytes_are_within(key, page->range.start, page->range.end)) {
                continue;
            }
            fake.token_reads_count++;
            page->on_row(page->context, key, &(struct row_header){.revision = 7},
                         buf_bytes(row->value));
        }
        return fake.tokens_err;
    }
    fake.scans_count++;
    page->rows_count = 0;
    page->is_cut = false;
    uint32_t rows_max = page->rows_max;
    if (fake.scan_rows_per_view > 0) rows_max = TL_MIN(rows_max, fake.scan_rows_per_view);
    uint32_t at = scan_begin_at(&page->range);
    for (; at < fake.scan_keys_count && page->rows_count < rows_max; at++) {
        struct bytes key = fake.scan_keys[at];
        struct buf *row = make_row(FAKE_CONTENT_TYPE, key, 100 + at);
        const struct row_header header = {.revision = 100 + at,
                                          .version = 1 + at,
                                          .content_type_bytes = sizeof FAKE_CONTENT_TYPE - 1};
        page->row = buf_bytes(row);
        if (page->on_row != NULL) page->on_row(page->context, key, &header, key);
        buf_release(row);
        page->rows_count++;
        page->next = key.data;
        page->next_bytes = key.count;
    }
    page->row = bytes_make(NULL, 0);
    page->is_last = at == fake.scan_keys_count && !fake.scan_is_endless;
    page->is_cut = !page->is_last && page->rows_count < page->rows_max;
    fake.seen_page = *page;
    return TL_OK;
}

struct quorum node_get_quorum(const struct node *node, raft_group group)
{
    (void)node;
    return fake.quorums[group];
}

bool node_get_tolerance(const struct node *node, struct node_tolerance *out_tolerance)
{
    *out_tolerance = (struct node_tolerance){.quorum = QUORUM_OF_NONE};
    for (raft_group group = 0; group < NODE_GROUPS_MAX; group++)
        quorum_merge(&out_tolerance->quorum, node_get_quorum(node, group));
    return fake.status.groups_count > 0;
}
