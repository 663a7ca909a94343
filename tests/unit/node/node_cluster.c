/* node_cluster.c - runs a test cluster with in-memory queues in place of threads and sockets. */

#include "node_cluster.h"

#include <stdio.h>
#include <stdlib.h>

#include "src/node/snapshot/snapshot.h"
#include "tests/lib/unit.h"

#define CLOCK_START_US 1700000000000000ull
#define MAP_BYTES ((size_t)64 * 1024 * 1024)

/* ---- simulated free disk space ---- */

static struct cluster *cluster_now; /* the cluster of the running test */

uint64_t __real_data_dir_free_bytes(const struct data_dir *dir);
uint64_t __wrap_data_dir_free_bytes(const struct data_dir *dir);
uint64_t __wrap_data_dir_free_bytes(const struct data_dir *dir)
{
    for (uint32_t i = 0; cluster_now != NULL && i < CLUSTER_SITES_MAX; i++) {
        const struct site *site = &cluster_now->sites[i];
        bool is_it = site->free_bytes != 0 && strcmp(site->dir, data_dir_path(dir)) == 0;
        if (is_it) return site->free_bytes;
    }
    return __real_data_dir_free_bytes(dir);
}

/* Reports a disk size of 0, so that a nearly full test machine does not keep the cluster from
 * replacing dead members. */
uint64_t __wrap_data_dir_total_bytes(const struct data_dir *dir);
uint64_t __wrap_data_dir_total_bytes(const struct data_dir *dir)
{
    (void)dir;
    return 0;
}

/* ---- simulating a missing replica ---- */

struct node_group *__real_node_find_group(const struct node *node, raft_group group);
struct node_group *__wrap_node_find_group(const struct node *node, raft_group group);
struct node_group *__wrap_node_find_group(const struct node *node, raft_group group)
{
    const struct site *site = node->io.context;
    if (group == NODE_DATA_GROUP && site->node == node && site->lacks_data_group) return NULL;
    return __real_node_find_group(node, group);
}

/* ---- making a replica diverge ---- */

static bool is_skewed(const struct kv_state *state)
{
    for (uint32_t i = 0; cluster_now != NULL && i < CLUSTER_SITES_MAX; i++) {
        const struct site *site = &cluster_now->sites[i];
        if (!site->skews_rows || site->node == NULL) continue;
        for (uint32_t k = 0; k < site->node->groups_count; k++) {
            if (&site->node->groups[k]->state == state) return true;
        }
    }
    return false;
}

enum tl_err __real_kv_state_apply(struct kv_state *state, struct kv_table *table,
                                  const struct buf *entry, struct kv_result *out_result);
enum tl_err __wrap_kv_state_apply(struct kv_state *state, struct kv_table *table,
                                  const struct buf *entry, struct kv_result *out_result);
enum tl_err __wrap_kv_state_apply(struct kv_state *state, struct kv_table *table,
                                  const struct buf *entry, struct kv_result *out_result)
{
    if (!is_skewed(state)) return __real_kv_state_apply(state, table, entry, out_result);
    /* The offset of a log entry's timestamp; see src/wire/FORMAT.md, section 1. */
    const size_t time_at = 32;
    struct buf *later = buf_copy(buf_bytes(entry));
    put_u64(later->data + time_at, entry_time_us(entry) + 1);
    enum tl_err err = __real_kv_state_apply(state, table, later, out_result);
    state->group.time_us = entry_time_us(entry);
    buf_release(later);
    return err;
}

/* ---- the test implementation of node_io ---- */

static uint64_t io_now_ns(void *context)
{
    struct site *site = context;
    if (site->is_cutting) site->cut_ns += site->cut_chunk_ns;
    site->ticked_ns += site->tick_ns;
    return site->cluster->now_ns + site->ticked_ns + (site->is_cutting ? site->cut_ns : 0);
}

static uint64_t io_clock_us(void *context)
{
    struct site *site = context;
    return (uint64_t)((int64_t)(CLOCK_START_US + site->cluster->now_ns / 1000) +
                      site->clock_offset_us);
}

static void io_random(void *context, void *out_bytes, size_t count)
{
    struct site *site = context;
    uint8_t *bytes = out_bytes;
    for (size_t i = 0; i < count; i++) {
        site->random = site->random * 6364136223846793005ull + 1442695040888963407ull;
        bytes[i] = (uint8_t)(site->random >> 56);
    }
}

static void io_log_commit(void *context, struct node_log_batch *batch)
{
    struct site *site = context;
    cr_assert_lt(site->batches_count, TL_COUNT_OF(site->batches));
    site->batches[site->batches_count++] = batch;
}

static void io_flush(void *context, struct node_flush_job *job)
{
    struct site *site = context;
    cr_assert_null(site->flush, "one flush at a time");
    site->flush = job;
}

static void io_log_read(void *context, struct node_log_read *job)
{
    struct site *site = context;
    cr_assert_lt(site->reads_count, TL_COUNT_OF(site->reads));
    if (job->purpose == NODE_LOG_READ_APPLY) site->log_reads_count++;
    site->reads[site->reads_count++] = job;
}

static void io_snapshot(void *context, struct node_snapshot_job *job)
{
    struct site *site = context;
    cr_assert_lt(site->snapshots_count, TL_COUNT_OF(site->snapshots));
    site->snapshots[site->snapshots_count++] = job;
}

static void post(struct cluster *cluster, struct packet packet)
{
    cr_assert_lt(cluster->packets_count, CLUSTER_QUEUE_MAX);
    uint32_t at = (cluster->packets_first + cluster->packets_count++) % CLUSTER_QUEUE_MAX;
    cluster->packets[at] = packet;
}

static uint32_t place_of(const struct cluster *cluster, raft_id id)
{
    for (uint32_t i = 0; i < CLUSTER_SITES_MAX; i++) {
        if (cluster->sites[i].id == id) return i;
    }
    return CLUSTER_SITES_MAX;
}

/* Returns whether the frame contains only Raft append messages. */
static bool is_of_appends(const struct buf *frame)
{
    struct reader reader = reader_make(
        bytes_make(frame->data + FRAME_HEADER_BYTES, frame->count - FRAME_HEADER_BYTES));
    struct raft_batch_head head;
    cr_assert_eq(raft_batch_head_decode(&reader, &head), TL_OK);
    uint32_t count = head.messages_count;
    uint32_t appends_count = 0;
    for (uint32_t i = 0; i < count; i++) {
        struct raft_message message;
        cr_assert_eq(raft_message_decode(&reader, &message), TL_OK);
        appends_count += message.type == RAFT_APPEND;
        raft_message_clear(&message);
    }
    cr_assert(reader_is_done(&reader));
    cr_assert_gt(count, 0);
    cr_assert(appends_count == 0 || appends_count == count, "mixed");
    return appends_count > 0;
}

static bool send_frame(void *context, raft_id peer, enum peer_class class, struct buf *frame)
{
    struct site *site = context;
    site->frames_count++;
    uint32_t to = place_of(site->cluster, peer);
    bool is_full = site->queue_bytes != 0 && frame->count > site->queue_bytes;
    if (to == CLUSTER_SITES_MAX || !site->cluster->is_connected[site->place][to] || is_full) {
        buf_release(frame);
        return false;
    }
    if (site->is_mute || (site->is_raft_mute && class == PEER_CLASS_RAFT)) {
        buf_release(frame);
        return true;
    }
    post(site->cluster,
         (struct packet){.from = site->place, .to = to, .class = class, .frame = frame});
    return true;
}

static bool io_send(void *context, raft_id peer, enum peer_class class, struct buf *frame)
{
    struct site *site = context;
    struct frame_header header;
    cr_assert_eq(frame_header_decode(frame->data, &header), TL_OK);
    if (header.type == FRAME_RAFT) {
        cr_assert(is_of_appends(frame), "what may overtake must be able to");
        site->appends_count++;
    }
    return send_frame(site, peer, class, frame);
}

static bool io_send_urgent(void *context, raft_id peer, struct buf *frame)
{
    struct site *site = context;
    struct frame_header header;
    cr_assert_eq(frame_header_decode(frame->data, &header), TL_OK);
    if (header.type == FRAME_RAFT) {
        cr_assert(!is_of_appends(frame), "an append would overtake its predecessor");
    } else {
        cr_assert(header.type == FRAME_DISK_STATE || header.type == FRAME_REPORT ||
                  header.type == FRAME_REPAIR);
        site->reports_count += header.type == FRAME_REPORT;
    }
    site->urgent_count++;
    return send_frame(site, peer, PEER_CLASS_RAFT, frame);
}

static size_t io_backlog(void *context, raft_id peer)
{
    const struct site *site = context;
    (void)peer;
    return site->backlog;
}

static void io_set_peers(void *context, const struct store_id *cluster_id,
                         const struct member *members, uint32_t members_count)
{
    struct site *site = context;
    cr_assert(!store_id_is_zero(cluster_id));
    cr_assert_not_null(members);
    cr_assert_geq(members_count, 1);
    cr_assert_leq(members_count, RAFT_MEMBERS_MAX);
    site->cluster->has_stale_links = true;
    site->peers_count = members_count;
    for (uint32_t i = 0; i < members_count; i++) {
        site->peers[i] = store_id_raft(&members[i].store_id);
    }
}

static void io_ask(void *context, const char *peer_address, struct buf *frame)
{
    struct site *site = context;
    struct cluster *cluster = site->cluster;
    site->asks_count++;
    uint32_t to = 0;
    while (to < CLUSTER_SITES_MAX && strcmp(cluster->sites[to].peer_address, peer_address) != 0)
        to++;
    cr_assert_lt(to, CLUSTER_SITES_MAX, "asked an address of no view: %s", peer_address);
    post(cluster, (struct packet){.from = site->place, .to = to, .frame = frame, .is_ask = true});
}

static void io_set_timer(void *context, uint64_t deadline_ns)
{
    struct site *site = context;
    site->timer_ns = deadline_ns - TL_MIN(deadline_ns, site->ticked_ns);
}

static void io_prefetch(void *context, struct node_prefetch_job *job)
{
    struct site *site = context;
    cr_assert_null(site->prefetches[job->number]);
    site->prefetches[job->number] = job;
}

static bool io_is_cold(void *context)
{
    return ((const struct site *)context)->is_cold;
}

static bool io_delays_fetch(void *context, const struct fetch *fetch)
{
    (void)fetch;
    return ((const struct site *)context)->holds_fetches;
}

static void io_fail(void *context, int exit_code, const struct tl_fault *fault)
{
    struct site *site = context;
    site->failures_count++;
    site->exit_code = exit_code;
    site->fault = *fault;
}

static void io_log(void *context, enum log_level level, const char *event, const char *format,
                   va_list args)
{
    struct site *site = context;
    cr_assert_not_null(event);
    site->gone_count += strcmp(event, "member_gone") == 0;
    site->back_count += strcmp(event, "member_back") == 0;
    site->advices_count += strcmp(event, "gap_filling_advised") == 0;
    if (strncmp(event, "space_", 6) == 0 || strstr(event, "refusing_writes") != NULL) {
        size_t at = strlen(site->space_events);
        snprintf(site->space_events + at, sizeof site->space_events - at, "%s ", event);
    }
    if (level == LOG_LEVEL_WARN && format != NULL) {
        va_list copy;
        va_copy(copy, args);
        vsnprintf(site->warning, sizeof site->warning, format, copy);
        va_end(copy);
    }
    if (getenv("TL_TEST_LOG") == NULL) return;
    fprintf(stderr, "%8.3f %s %s ", (double)site->cluster->now_ns / 1e9, site->address, event);
    if (format != NULL) vfprintf(stderr, format, args);
    fputc('\n', stderr);
}

/* ---- starting and stopping nodes ---- */

static struct buf *payload_frame_check(struct buf *frame, struct bytes *out_payload,
                                       enum frame_type *out_type)
{
    struct frame_header header;
    cr_assert_eq(frame_header_decode(frame->data, &header), TL_OK);
    *out_payload = bytes_make(frame->data + FRAME_HEADER_BYTES, frame->count - FRAME_HEADER_BYTES);
    *out_type = header.type;
    cr_assert_eq(header.payload_bytes, out_payload->count);
    cr_assert(frame_payload_is_valid(&header, *out_payload));
    return frame;
}

struct cluster *cluster_create(uint32_t seeds_count)
{
    struct cluster *cluster = calloc(1, sizeof *cluster);
    cr_assert_not_null(cluster);
    cluster->now_ns = CLUSTER_S;
    tmpdir_create(cluster->dir);
    cluster_now = cluster;
    for (uint32_t i = 0; i < CLUSTER_SITES_MAX; i++) {
        struct site *site = &cluster->sites[i];
        site->cluster = cluster;
        site->place = i;
        site->random = 77 + i;
        site->formats = FORMATS_NEWEST;
        snprintf(site->address, sizeof site->address, "127.0.0.1:%u", 8081 + i);
        snprintf(site->peer_address, sizeof site->peer_address, "127.0.0.1:%u", 18081 + i);
        snprintf(site->dir, sizeof site->dir, "%s/%u", cluster->dir, i + 1);
        struct member *member = &cluster->addresses[i];
        memcpy(member->address, site->address, sizeof site->address);
        memcpy(member->peer_address, site->peer_address, sizeof site->peer_address);
        node_options_init(&site->options);
        site->options.address = site->address;
        site->options.peer_address = site->peer_address;
        site->options.data_dir = site->dir;
        site->options.seeds = cluster->addresses;
        site->options.seeds_count = seeds_count;
        site->options.allow_any_fs = true;
        site->options.log_prefill_bytes = 0;
        site->options.log_map_bytes = MAP_BYTES;
        site->options.table_map_bytes = MAP_BYTES;
        site->options.map_headroom_bytes = MAP_BYTES;
    }
    return cluster;
}

void cluster_destroy(struct cluster *cluster)
{
    for (uint32_t i = 0; i < CLUSTER_SITES_MAX; i++) site_kill(&cluster->sites[i]);
    while (cluster->packets_count > 0) {
        buf_release(cluster->packets[cluster->packets_first].frame);
        cluster->packets_first = (cluster->packets_first + 1) % CLUSTER_QUEUE_MAX;
        cluster->packets_count--;
    }
    tmpdir_destroy(cluster->dir);
    cluster_now = NULL;
    free(cluster);
}

void cluster_compact_early(struct cluster *cluster)
{
    for (uint32_t i = 0; i < CLUSTER_SITES_MAX; i++) {
        struct node_options *options = &cluster->sites[i].options;
        options->log_retain_bytes = 0;
        options->log_cache_bytes = 1;
        options->memtable_age_ns = 20 * CLUSTER_MS;
        options->snapshot_chunk_bytes = 1024;
    }
}

void cluster_beat_slowly(struct cluster *cluster)
{
    for (uint32_t i = 0; i < CLUSTER_SITES_MAX; i++) {
        cluster->sites[i].options.heartbeat_interval_ns *= UNIT_SIZE(1, 4);
        cluster->sites[i].options.election_timeout_ns *= UNIT_SIZE(1, 2);
    }
}

void site_join(struct site *site, const struct site *through)
{
    site->options.seeds = &site->cluster->addresses[site->place];
    site->options.seeds_count = 1;
    site->options.join = &site->cluster->addresses[through->place];
}

void site_wait_to_be_added(struct site *site)
{
    site->options.seeds = &site->cluster->addresses[site->place];
    site->options.seeds_count = 1;
    site->options.join = NULL;
    site->options.waits_to_be_added = true;
}

enum tl_err site_try_start(struct site *site)
{
    cr_assert_null(site->node);
    const struct node_io io = {
        .context = site,
        .now_ns = io_now_ns,
        .clock_us = io_clock_us,
        .random = io_random,
        .log_commit = io_log_commit,
        .flush = io_flush,
        .log_read = io_log_read,
        .snapshot = io_snapshot,
        .prefetch = io_prefetch,
        .is_cold = io_is_cold,
        .send = io_send,
        .send_urgent = io_send_urgent,
        .backlog = io_backlog,
        .set_peers = io_set_peers,
        .ask = io_ask,
        .set_timer = io_set_timer,
        .delays_fetch = io_delays_fetch,
        .fail = io_fail,
        .log = io_log,
    };
    site->peers_count = 0;
    site->timer_ns = 0;
    site->exit_code = 0;
    site->failures_count = 0;
    site->log_reads_count = 0;
    enum tl_err err = node_open(&site->options, &io, &site->node, &site->fault);
    if (err != TL_OK) return err;
    site->id = node_self(site->node);
    err = log_reader_create(node_log_store(site->node), &site->reader);
    cr_assert_eq(err, TL_OK);
    return TL_OK;
}

void site_start(struct site *site)
{
    enum tl_err err = site_try_start(site);
    cr_assert_eq(err, TL_OK, "open: %s (%s)", tl_err_text(err), site->fault.reason);
}

void site_start_all(struct cluster *cluster)
{
    for (uint32_t i = 0; i < cluster->sites[0].options.seeds_count; i++) {
        site_start(&cluster->sites[i]);
    }
}

static void disconnect(struct cluster *cluster, uint32_t a, uint32_t b, bool is_refused)
{
    if (!cluster->is_connected[a][b]) return;
    cluster->is_connected[a][b] = false;
    cluster->is_connected[b][a] = false;
    cluster->sites[a].needs_turn = true;
    cluster->sites[b].needs_turn = true;
    for (uint32_t class = 0; class < PEER_CLASSES_COUNT; class++) {
        struct site *one = &cluster->sites[a];
        struct site *other = &cluster->sites[b];
        if (one->node != NULL) {
            node_on_peer_down(one->node, other->id, (enum peer_class)class, is_refused);
        }
        if (other->node != NULL) {
            node_on_peer_down(other->node, one->id, (enum peer_class)class, is_refused);
        }
    }
}

void site_kill(struct site *site)
{
    if (site->node == NULL) return;
    struct node *node = TL_TAKE(&site->node);
    for (uint32_t i = 0; i < CLUSTER_SITES_MAX; i++)
        disconnect(site->cluster, site->place, i, true);
    log_reader_destroy(TL_TAKE(&site->reader));
    site->batches_count = 0;
    site->reads_count = 0;
    memset(site->prefetches, 0, sizeof site->prefetches);
    site->snapshots_count = 0;
    site->flush = NULL;
    node_close(node);
}

void site_empty_disk(struct site *site)
{
    cr_assert_null(site->node);
    tmpdir_destroy(site->dir);
}

/* ---- the simulated network ---- */

void cluster_cut(struct cluster *cluster, uint32_t a, uint32_t b)
{
    cluster->is_cut[a][b] = true;
    cluster->is_cut[b][a] = true;
    disconnect(cluster, a, b, false);
}

void cluster_isolate(struct cluster *cluster, uint32_t a)
{
    for (uint32_t b = 0; b < CLUSTER_SITES_MAX; b++) {
        if (b != a) cluster_cut(cluster, a, b);
    }
}

void cluster_heal(struct cluster *cluster)
{
    memset(cluster->is_cut, 0, sizeof cluster->is_cut);
    cluster->has_stale_links = true;
}

void cluster_flap(struct cluster *cluster, uint32_t a, uint32_t b, enum peer_class class)
{
    struct site *one = &cluster->sites[a];
    struct site *other = &cluster->sites[b];
    cr_assert(cluster->is_connected[a][b]);
    node_on_peer_down(one->node, other->id, class, false);
    node_on_peer_down(other->node, one->id, class, false);
    node_on_peer_up(one->node, other->id, class, other->formats);
    node_on_peer_up(other->node, one->id, class, one->formats);
}

static bool knows(const struct site *site, raft_id id)
{
    for (uint32_t i = 0; i < site->peers_count; i++) {
        if (site->peers[i] == id) return true;
    }
    return false;
}

static bool know_each_other(const struct site *a, const struct site *b)
{
    return knows(a, b->id) && knows(b, a->id);
}

/* Connects the running nodes that know each other, and disconnects those that no longer do. */
static bool connect_all(struct cluster *cluster)
{
    if (!cluster->has_stale_links) return false;
    cluster->has_stale_links = false;

    bool has_worked = false;
    for (uint32_t a = 0; a < CLUSTER_SITES_MAX; a++) {
        if (cluster->sites[a].node == NULL) continue;
        for (uint32_t b = 0; b < CLUSTER_SITES_MAX; b++) {
            if (a == b || cluster->sites[b].node == NULL) continue;
            bool are_known = know_each_other(&cluster->sites[a], &cluster->sites[b]);
            if (!are_known) disconnect(cluster, a, b, false);
            if (!are_known || cluster->is_cut[a][b] || cluster->is_connected[a][b]) continue;
            has_worked = true;
            cluster->is_connected[a][b] = true;
            cluster->is_connected[b][a] = true;
            cluster->sites[a].needs_turn = true;
            cluster->sites[b].needs_turn = true;
            for (uint32_t class = 0; class < PEER_CLASSES_COUNT; class++) {
                node_on_peer_up(cluster->sites[a].node, cluster->sites[b].id,
                                (enum peer_class)class, cluster->sites[b].formats);
                node_on_peer_up(cluster->sites[b].node, cluster->sites[a].id,
                                (enum peer_class)class, cluster->sites[a].formats);
            }
        }
    }
    return has_worked;
}

static void deliver_ask(struct cluster *cluster, const struct packet *packet, struct bytes payload)
{
    struct site *asker = &cluster->sites[packet->from];
    struct site *asked = &cluster->sites[packet->to];
    struct buf *reply = NULL;
    bool is_cut = cluster->is_cut[packet->from][packet->to];
    if (asked->node != NULL && !is_cut) reply = node_on_bootstrap(asked->node, payload);
    if (asker->node == NULL) {
        buf_release(reply);
        return;
    }
    struct bytes bytes;
    enum frame_type type;
    if (reply != NULL) {
        payload_frame_check(reply, &bytes, &type);
        cr_assert_eq(type, FRAME_BOOTSTRAP);
    }
    node_on_bootstrap_reply(asker->node, asked->peer_address, reply != NULL ? &bytes : NULL);
    buf_release(reply);
}

static bool deliver_all(struct cluster *cluster)
{
    uint32_t count = cluster->packets_count, held_count = 0;
    for (uint32_t i = 0; i < count; i++) {
        struct packet packet = cluster->packets[cluster->packets_first];
        cluster->packets_first = (cluster->packets_first + 1) % CLUSTER_QUEUE_MAX;
        cluster->packets_count--;
        if (cluster->sites[packet.to].is_paused) {
            post(cluster, packet);
            held_count++;
            continue;
        }
        struct bytes payload;
        enum frame_type type;
        payload_frame_check(packet.frame, &payload, &type);
        cluster->sites[packet.to].needs_turn = true;
        if (packet.is_ask) {
            cluster->sites[packet.from].needs_turn = true;
            deliver_ask(cluster, &packet, payload);
        } else if (cluster->is_connected[packet.from][packet.to]) {
            enum tl_err err = node_on_frame(cluster->sites[packet.to].node,
                                            cluster->sites[packet.from].id, type, payload);
            /* A frame may arrive just after its sender was removed. */
            if (node_member(cluster->sites[packet.to].node, cluster->sites[packet.from].id) != NULL)
                cr_assert_eq(err, TL_OK);
        }
        buf_release(packet.frame);
    }
    return count > held_count;
}

/* ---- executing the nodes' disk jobs ---- */

static void run_read(struct site *site)
{
    struct node_log_read *job = site->reads[0];
    site->reads_count--;
    memmove(site->reads, site->reads + 1, site->reads_count * sizeof site->reads[0]);
    struct tl_fault fault = {.reason = "planted"};
    enum tl_err err = site->read_err;
    if (err == TL_OK) {
        err = node_log_read_execute(job, site->reader, &fault);
        cr_assert(err == TL_OK || err == TL_ERR_COMPACTED, "%s", fault.reason);
    }
    site->reads_gone_count += err == TL_ERR_COMPACTED;
    node_on_log_read_done(site->node, job, err, &fault);
}

static bool is_switch(const struct node_log_batch *batch)
{
    for (uint32_t i = 0; i < batch->ops_count; i++) {
        if (batch->ops[i].install != NULL) return true;
    }
    return false;
}

void site_commit_oldest(struct site *site, uint32_t count)
{
    cr_assert_leq(count, site->batches_count);
    for (uint32_t i = 0; i < count; i++) {
        struct node_log_batch *batch = site->batches[i];
        struct tl_fault fault = {.reason = "planted"};
        enum tl_err err = site->log_err;
        if (err == TL_OK) {
            err =
                log_store_commit(node_log_store(site->node), batch->ops, batch->ops_count, &fault);
            cr_assert_eq(err, TL_OK, "%s", fault.reason);
        }
        site->commits_count++;
        while (site->reads_at_switch && is_switch(batch) && site->reads_count > 0) run_read(site);
        node_on_log_done(site->node, batch, err, &fault);
    }
    memmove(site->batches, site->batches + count,
            (site->batches_count - count) * sizeof site->batches[0]);
    site->batches_count -= count;
}

static void run_flush(struct site *site)
{
    struct node_flush_job *job = TL_TAKE(&site->flush);
    struct tl_fault fault = {.reason = "planted", .is_unproven = true};
    enum tl_err err = site->flush_err;
    if (err == TL_OK) {
        err = table_flush(job->table, job->memtable, &fault);
        cr_assert(err == TL_OK || err == TL_ERR_PAGE_FULL, "%s", fault.reason);
    }
    if (err == TL_OK) table_free_buffers(job->table, job->is_busy);
    site->busy_flushes_count += job->is_busy;
    site->was_flush_busy = job->is_busy;
    node_on_flush_done(site->node, job, err, &fault);
}

static void run_snapshot(struct site *site)
{
    struct node_snapshot_job *job = site->snapshots[0];
    site->snapshots_count--;
    memmove(site->snapshots, site->snapshots + 1,
            site->snapshots_count * sizeof site->snapshots[0]);
    struct tl_fault fault = {.reason = "planted"};
    enum tl_err err = site->snapshot_err;
    site->snapshot_err = TL_OK;
    site->is_cutting = job->kind == SNAPSHOT_JOB_CUT;
    site->cuts_count += site->is_cutting && !job->is_unfinished;
    site->snapshot_ran_ns = site->cluster->now_ns;
    site->cut_ns = 0;
    if (err == TL_OK) err = node_snapshot_job_run(job, &fault);
    site->is_cutting = false;
    node_on_snapshot_done(site->node, job, err, &fault);
}

static bool work(struct site *site)
{
    bool has_worked = false;
    if (site->batches_count > 0 && !site->holds_log) {
        site_commit_oldest(site, site->batches_count);
        has_worked = true;
    }
    if (site->flush != NULL && !site->holds_flush) {
        run_flush(site);
        has_worked = true;
    }
    while (site->reads_count > 0 && !site->holds_reads) {
        run_read(site);
        has_worked = true;
    }
    for (uint32_t i = 0; i < NODE_PREFETCH_JOBS_MAX && !site->holds_prefetches; i++) {
        if (site->prefetches[i] == NULL) continue;
        prefetch_run(site->prefetches[i]->prefetch);
        node_on_prefetch_done(site->node, TL_TAKE(&site->prefetches[i]));
        has_worked = true;
    }
    bool holds_snapshots =
        site->holds_snapshots || (site->holds_finish && site->snapshots_count > 0 &&
                                  site->snapshots[0]->kind == SNAPSHOT_JOB_FINISH);
    holds_snapshots |= site->cluster->now_ns < site->snapshot_ran_ns + site->snapshot_job_ns;
    if (site->snapshots_count > 0 && !holds_snapshots) {
        run_snapshot(site);
        has_worked = true;
    }
    site->needs_turn |= has_worked;
    return has_worked;
}

/* ---- running the cluster in virtual time ---- */

static bool is_running(const struct site *site)
{
    return site->node != NULL && !site->is_paused;
}

/* Gives every node a turn in the next step, because a test may have called any of them. */
static void wake_all(struct cluster *cluster)
{
    for (uint32_t i = 0; i < CLUSTER_SITES_MAX; i++) cluster->sites[i].needs_turn = true;
    cluster->has_stale_links = true;
}

/* Executes the work that is due, and returns false if there was none. As in the server, a node gets
 * a turn only after an input or at its timer, so a deadline that the timer omits is missed. */
static bool step(struct cluster *cluster)
{
    bool has_worked = connect_all(cluster);
    for (uint32_t i = 0; i < CLUSTER_SITES_MAX; i++) {
        if (is_running(&cluster->sites[i])) has_worked |= work(&cluster->sites[i]);
    }
    has_worked |= deliver_all(cluster);
    for (uint32_t i = 0; i < CLUSTER_SITES_MAX; i++) {
        struct site *site = &cluster->sites[i];
        if (!is_running(site)) continue;
        bool is_due = site->timer_ns <= cluster->now_ns && site->failures_count == 0;
        has_worked |= is_due;
        if (is_due || site->needs_turn) node_turn(site->node);
        site->needs_turn = false;
    }
    return has_worked;
}

bool cluster_step(struct cluster *cluster)
{
    wake_all(cluster);
    return step(cluster);
}

static uint64_t next_timer(const struct cluster *cluster, uint64_t end_ns)
{
    uint64_t next_ns = end_ns;
    for (uint32_t i = 0; i < CLUSTER_SITES_MAX; i++) {
        const struct site *site = &cluster->sites[i];
        if (is_running(site) && site->failures_count == 0 && site->timer_ns < next_ns) {
            next_ns = site->timer_ns;
        }
    }
    return next_ns;
}

bool cluster_run(struct cluster *cluster, uint64_t span_ns, bool (*is_done)(void *context),
                 void *context)
{
    uint64_t end_ns = cluster->now_ns + span_ns;
    wake_all(cluster);
    while (true) {
        uint32_t steps_count = 0;
        while (step(cluster)) {
            if (is_done != NULL && is_done(context)) return true;
            /* Each step advances the virtual clock, so that an endless loop is detected. */
            cluster->now_ns += 1000;
            cr_assert_lt(++steps_count, 100000, "the nodes never rest");
        }
        if (is_done != NULL && is_done(context)) return true;
        if (cluster->now_ns >= end_ns) return false;
        uint64_t next_ns = next_timer(cluster, end_ns);
        if (next_ns > cluster->now_ns) cluster->now_ns = next_ns;
    }
}

void cluster_pass(struct cluster *cluster, uint64_t span_ns)
{
    (void)cluster_run(cluster, span_ns, NULL, NULL);
}

bool cluster_is_ready(void *context)
{
    struct cluster *cluster = context;
    for (uint32_t i = 0; i < CLUSTER_SITES_MAX; i++) {
        struct node *node = cluster->sites[i].node;
        if (node != NULL && !node_is_ready(node)) return false;
    }
    return true;
}

void site_status(struct site *site, struct node_group_status *out_status)
{
    node_get_group_status(site->node, NODE_DATA_GROUP, out_status);
}

uint32_t cluster_leader(const struct cluster *cluster)
{
    uint32_t leader = CLUSTER_NONE;
    for (uint32_t i = 0; i < CLUSTER_SITES_MAX; i++) {
        struct site *site = (struct site *)&cluster->sites[i];
        if (site->node == NULL || node_views(site->node, NODE_DATA_GROUP) == NULL) continue;
        struct node_group_status status;
        site_status(site, &status);
        if (status.raft.role != RAFT_LEADER) continue;
        if (leader != CLUSTER_NONE) return CLUSTER_NONE;
        leader = i;
    }
    return leader;
}

static bool has_leader(void *context)
{
    return cluster_leader(context) != CLUSTER_NONE;
}

uint32_t cluster_await_leader(struct cluster *cluster)
{
    cr_assert(cluster_run(cluster, 10 * CLUSTER_S, has_leader, cluster), "there is no leader");
    return cluster_leader(cluster);
}

uint32_t cluster_form(struct cluster *cluster)
{
    site_start_all(cluster);
    cr_assert(cluster_run(cluster, 10 * CLUSTER_S, cluster_is_ready, cluster), "not formed");
    return cluster_await_leader(cluster);
}

/* ---- submitting requests to nodes ---- */

struct buf *write_op_entry(const char *key, const char *value, bool is_append,
                           uint64_t idempotency_key, uint64_t causal_token_us)
{
    struct command command = {
        .type = is_append ? COMMAND_APPEND : COMMAND_PUT,
        .condition = CONDITION_NONE,
        .has_idempotency_key = idempotency_key != 0,
        .idempotency_key = {.low = idempotency_key, .high = 1},
        .causal_token_us = causal_token_us,
        .value_bytes_max = VALUE_BYTES_MAX,
        .key = bytes_of(key),
        .content_type = bytes_of("text/plain"),
        .value = bytes_of(value),
    };
    return command_encode(&command);
}

static void on_write_op_done(struct node_write *write, enum tl_err err,
                             const struct kv_result *result)
{
    struct write_op *write_op = write->context;
    write_op->calls_count++;
    write_op->err = err;
    cr_assert_eq(err == TL_OK, result != NULL);
    if (result != NULL) write_op->result = *result;
}

enum tl_err write_op_start(struct write_op *write_op, struct site *site, struct buf *entry,
                           uint64_t timeout_ns)
{
    struct command command;
    cr_assert_eq(command_decode(entry_payload(entry), &command), TL_OK);
    *write_op = (struct write_op){.err = TL_OK};
    write_op->write = (struct node_write){
        .group = NODE_DATA_GROUP,
        .entry = entry,
        .deadline_ns = site->cluster->now_ns + timeout_ns,
        .causal_token_us = command.causal_token_us,
        .may_resend = command.has_idempotency_key,
        .on_done = on_write_op_done,
        .context = write_op,
    };
    enum tl_err err = node_write(site->node, &write_op->write);
    cr_assert_eq(write_op->calls_count, 0, "an outcome before node_write() returned");
    return err;
}

bool write_op_is_done(void *context)
{
    const struct write_op *write_op = context;
    return write_op->calls_count > 0;
}

enum tl_err site_put(struct site *site, const char *key, const char *value,
                     struct kv_result *out_result)
{
    struct write_op write_op;
    struct buf *entry = write_op_entry(key, value, false, 0, 0);
    enum tl_err err = write_op_start(&write_op, site, entry, 5 * CLUSTER_S);
    cr_assert_eq(err, TL_OK, "put refused: %s", tl_err_text(err));
    cr_assert(cluster_run(site->cluster, 10 * CLUSTER_S, write_op_is_done, &write_op), "put hangs");
    if (out_result != NULL) *out_result = write_op.result;
    return write_op.err;
}

static void on_read_op_ready(struct node_read *read, enum tl_err err)
{
    struct read_op *read_op = read->context;
    read_op->calls_count++;
    read_op->err = err;
}

enum tl_err read_op_start(struct read_op *read_op, struct site *site,
                          enum node_consistency consistency, uint64_t causal_token_us,
                          uint64_t timeout_ns)
{
    *read_op = (struct read_op){.err = TL_OK};
    read_op->read = (struct node_read){
        .group = NODE_DATA_GROUP,
        .consistency = consistency,
        .causal_token_us = causal_token_us,
        .deadline_ns = site->cluster->now_ns + timeout_ns,
        .on_ready = on_read_op_ready,
        .context = read_op,
    };
    enum tl_err err = node_read(site->node, &read_op->read, &read_op->is_ready_at_once);
    cr_assert_eq(read_op->calls_count, 0, "ready before node_read() returned");
    return err;
}

bool read_op_is_done(void *context)
{
    const struct read_op *read_op = context;
    return read_op->calls_count > 0 || read_op->is_ready_at_once;
}

static void on_handover_done(struct node_leader_transfer *transfer, enum tl_err err)
{
    struct handover *handover = transfer->context;
    handover->calls_count++;
    handover->err = err;
}

static bool handover_is_over(void *context)
{
    return ((struct handover *)context)->calls_count > 0;
}

enum tl_err handover_start(struct handover *handover, struct site *site, const struct site *to)
{
    *handover = (struct handover){.err = TL_OK};
    handover->transfer = (struct node_leader_transfer){
        .group = NODE_DATA_GROUP,
        .deadline_ns = site->cluster->now_ns + 5 * CLUSTER_S,
        .on_done = on_handover_done,
        .context = handover,
    };
    if (to != NULL) snprintf(handover->transfer.address, ADDRESS_BYTES_MAX, "%s", to->address);
    return node_leader_transfer(site->node, &handover->transfer);
}

void handover_await(struct handover *handover, struct site *site)
{
    cr_assert(cluster_run(site->cluster, 10 * CLUSTER_S, handover_is_over, handover), "it hangs");
    cr_assert_eq(handover->calls_count, 1);
}

struct handover site_hand_over(struct site *site, const struct site *to)
{
    struct handover handover;
    cr_assert_eq(handover_start(&handover, site, to), TL_OK);
    handover_await(&handover, site);
    return handover;
}

static void on_change_done(struct node_change *change, enum tl_err err)
{
    struct request *request = change->context;
    request->calls_count++;
    request->err = err;
}

enum tl_err request_change(struct request *request, struct site *at, struct node_change change,
                           const struct site *about)
{
    *request = (struct request){.change = change, .err = TL_OK};
    request->change.on_done = on_change_done;
    request->change.context = request;
    if (about != NULL) {
        memcpy(request->change.address, about->address, sizeof about->address);
        memcpy(request->change.peer_address, about->peer_address, sizeof about->peer_address);
    }
    return node_change(at->node, &request->change);
}

bool request_is_over(void *context)
{
    return ((struct request *)context)->calls_count > 0;
}

const char *site_get(struct site *site, const char *key)
{
    static char text[4096];
    struct view_reader *reader = NULL;
    struct views *views = node_views(site->node, NODE_DATA_GROUP);
    cr_assert_eq(view_reader_create(views, &reader), TL_OK);
    raft_index applied = 0;
    struct tl_fault fault;
    cr_assert_eq(view_begin(reader, &applied, &fault), TL_OK);
    uint8_t buffer[ENV_KEY_BYTES_MAX];
    struct bytes row;
    enum tl_err err =
        view_get(reader, env_key_make(ENV_KEY_ROW, bytes_of(key), buffer), &row, &fault);
    if (err == TL_OK) {
        struct row_header header;
        cr_assert_eq(row_decode(row, true, &header), TL_OK);
        struct bytes value = row_value(row, &header);
        cr_assert_lt(value.count, sizeof text);
        memcpy(text, value.data, value.count);
        text[value.count] = '\0';
    }
    view_end(reader);
    view_reader_destroy(reader);
    return err == TL_OK ? text : NULL;
}

raft_index site_applied(struct site *site)
{
    return views_applied(node_views(site->node, NODE_DATA_GROUP));
}
