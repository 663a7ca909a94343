/* snapshot.c - serves Snapshot, the call of `etcdctl snapshot save`.
 *
 * The file (etcd_snapshot.h) is created from the node's backups of group 0 and of the data group:
 *
 *   wait for a place among the backups -> read a chunk -> encode it -> send the messages -> ...
 *
 * A thread of libuv encodes and hashes. The next chunk is read only when the messages of the last
 * one have been sent, so a slow client costs the memory of one chunk, and a client that has stalled
 * loses its place like that of any backup.
 *
 * A Go client repeats the call without a limit after GRPC_UNAVAILABLE. A backup job must fail
 * rather than hang, so the call waits for a quorum or a place itself, and then uses another code.
 */

#include "call.h"

#include "trilith/backup/etcd_snapshot.h"
#include "trilith/base/alloc.h"
#include "trilith/base/strbuf.h"

/* Large messages halve the CPU time of etcdctl. A line of the gateway must fit in one piece. */
constexpr size_t GRPC_BLOB_BYTES = 1'000'000;
constexpr size_t JSON_BLOB_BYTES = 47'000;
constexpr size_t TEXT_BYTES = 256;
constexpr uint64_t LEADER_WAIT_NS = 5'000'000'000;
constexpr uint64_t PLACE_WAIT_NS = 2 * NODE_BACKUP_IDLE_NS; /* outlasts a client that has stalled */

/* The encoding of one chunk. It may outlast its call, and is therefore not in the call's pool. */
struct encoder {
    uv_work_t work;
    struct http_server *server;
    struct exchange *exchange; /* NULL if the call has ended */
    bool is_running;           /* true while the thread owns the fields below */

    struct etcd_snapshot *snapshot;
    struct etcd_call call; /* only the encoding and the header */
    struct strbuf chunk;
    h2o_mem_pool_t pool;
    struct text messages; /* in `pool` */
    bool is_valid;        /* false if the chunk was refused */
};

struct download {
    struct encoder *encoder; /* owned, unless it is running */
    struct http_server *server;
    uint64_t backup_id; /* the node's backup of `group`, or 0 */
    raft_group group;
    bool has_chunk;      /* true once that backup has yielded a chunk */
    struct bytes unsent; /* the rest of encoder->messages */
    size_t held_bytes;
};

static void proceed(struct exchange *exchange);

static struct download *download_of(const struct exchange *exchange)
{
    return call_of(exchange)->state;
}

/* ---- the end ---- */

static void end_backup(struct download *download)
{
    if (download->backup_id == 0) return;
    (void)node_backup_end(download->server->node, download->backup_id); /* It may have failed. */
    download->backup_id = 0;
    pump_wake(download->server->pump);
}

static void encoder_destroy(struct encoder *encoder)
{
    etcd_snapshot_destroy(encoder->snapshot);
    strbuf_clear(&encoder->chunk);
    h2o_mem_clear_pool(&encoder->pool);
    free(encoder);
}

static void free_download(void *memory)
{
    struct download *download = memory;
    end_backup(download);
    download->encoder->exchange = NULL;
    if (!download->encoder->is_running) encoder_destroy(download->encoder);
}

/* Ends a response that has begun. The gateway has no trailers, so it breaks a failed body off. */
static void conclude(struct exchange *exchange, struct etcd_error error)
{
    exchange->is_body_broken = error.code != GRPC_OK && !etcd_is_grpc(exchange);
    exchange->trailers = call_conclude(exchange, error, &exchange->trailers_count);
    respond_piece(exchange, bytes_make(NULL, 0), true);
}

static void fail(struct exchange *exchange, enum etcd_status status)
{
    end_backup(download_of(exchange));
    if (exchange->has_responded) {
        conclude(exchange, etcd_error_of(exchange, status));
    } else {
        call_fail(call_of(exchange), status);
    }
}

/* Handles a backup that the node has refused or ended. The wait for a leader or a place comes
 * before a group's first chunk, so a new backup can take over. */
static void retry_or_fail(struct exchange *exchange, enum tl_err err)
{
    const uint64_t waited_ns = clock_boottime_ns() - exchange->begun_ns;
    struct download *download = download_of(exchange);
    const bool lacks_leader = err == TL_ERR_NO_LEADER || err == TL_ERR_NO_QUORUM ||
                              (err == TL_ERR_TIMEOUT && etcd_lacks_leader(exchange->server));
    const uint64_t wait_ns = lacks_leader ? LEADER_WAIT_NS : err == TL_ERR_FULL ? PLACE_WAIT_NS : 0;
    if (!download->has_chunk && waited_ns < wait_ns) {
        end_backup(download);
        exchange_sleep(exchange, proceed);
    } else if (lacks_leader) {
        fail(exchange, ETCD_BACKUP_QUORUM);
    } else if (err == TL_ERR_FULL) {
        fail(exchange, ETCD_BACKUPS_FULL);
    } else {
        const bool is_passing = err == TL_ERR_STARTING || err == TL_ERR_STOPPING;
        fail(exchange, is_passing ? ETCD_NOT_EXECUTED : ETCD_BACKUP_FAILED);
    }
}

/* ---- encoding, on another thread ---- */

static void add_message(struct encoder *encoder, struct bytes blob, uint64_t remaining_bytes)
{
    Etcd__SnapshotResponse response = ETCD__SNAPSHOT_RESPONSE__INIT;
    response.header = &encoder->call.header;
    response.remaining_bytes = remaining_bytes;
    response.blob = field_of_bytes(blob);
    response.version = (char *)ETCD_CLUSTER_VERSION;
    call_stream_encode(&encoder->call, &encoder->messages, &response);
}

/* As in etcd, the hash has a message of its own, and does not count as remaining. */
static void encode(uv_work_t *work)
{
    struct encoder *encoder = work->data;
    const struct etcd_snapshot_state *state = etcd_snapshot_get_state(encoder->snapshot);
    struct bytes rest;
    encoder->is_valid = etcd_snapshot_add(encoder->snapshot, strbuf_bytes(&encoder->chunk), &rest);
    if (!encoder->is_valid) return;

    encoder->call.header.revision = (int64_t)state->revision;
    encoder->messages.count = 0;
    const size_t blob_bytes =
        encoder->call.encoding == ENCODING_JSON ? JSON_BLOB_BYTES : GRPC_BLOB_BYTES;
    while (rest.count > 0) {
        const struct bytes blob = bytes_make(rest.data, TL_MIN(rest.count, blob_bytes));
        rest = bytes_skip(rest, blob.count);
        add_message(encoder, blob, rest.count + state->remaining_bytes);
    }
    if (state->is_complete) add_message(encoder, bytes_make(state->hash, sizeof state->hash), 0);
}

/* ---- the steps of a chunk ---- */

static void on_encoded(uv_work_t *work, int status)
{
    TL_ASSERT(status == 0); /* A job is never canceled. */
    struct encoder *encoder = work->data;
    struct exchange *exchange = encoder->exchange;
    encoder->is_running = false;
    encoder->server->encoding_count--;
    if (exchange == NULL) {
        encoder_destroy(encoder);
        return;
    }
    if (exchange->waiting != EXCHANGE_HANDLING) return; /* The call was canceled. */
    exchange_wait_end(exchange);

    struct download *download = download_of(exchange);
    const struct etcd_snapshot_state *state = etcd_snapshot_get_state(encoder->snapshot);
    const size_t bytes = state->held_bytes + encoder->chunk.capacity + encoder->messages.capacity;
    if (!encoder->is_valid) {
        log_event(LOG_LEVEL_ERROR, "backup_end", "group=%u reason=\"a chunk is damaged\"",
                  download->group);
        fail(exchange, ETCD_BACKUP_FAILED);
        return;
    }
    if (!call_hold(call_of(exchange), &download->held_bytes, bytes)) {
        fail(exchange, ETCD_OVERLOADED);
        return;
    }

    if (state->is_complete || state->group != download->group) end_backup(download);
    download->unsent = text_bytes(&encoder->messages);
    if (exchange->has_responded || download->unsent.count == 0) {
        proceed(exchange);
    } else {
        respond_in_pieces(
            exchange, etcd_is_grpc(exchange) ? "application/grpc" : "application/json", proceed);
    }
}

/* The job cannot be canceled. on_encoded() notices that the exchange no longer waits. */
static void leave_encoder(struct exchange *exchange)
{
    end_backup(download_of(exchange));
}

static void on_chunk(struct exchange *exchange, enum tl_err err, struct bytes chunk)
{
    if (err == TL_ERR_BUSY) { /* The node is still preparing the backup. */
        proceed(exchange);
        return;
    }
    if (err != TL_OK) {
        retry_or_fail(exchange, err);
        return;
    }

    download_of(exchange)->has_chunk = true;
    struct encoder *encoder = download_of(exchange)->encoder;
    strbuf_cut(&encoder->chunk, 0);
    strbuf_add(&encoder->chunk, chunk);
    exchange_use_turn(exchange, HTTP_PIECE_BYTES);
    encoder->is_running = true;
    exchange->server->encoding_count++;
    const int uv_err = uv_queue_work(exchange->server->loop, &encoder->work, encode, on_encoded);
    TL_ASSERT(uv_err == 0);
    exchange->on_cancel = leave_encoder;
    exchange_wait_begin(exchange, EXCHANGE_HANDLING);
}

static bool may_back_up(const struct exchange *exchange)
{
    return exchange->caller == NULL || token_may_back_up(&exchange->caller->token);
}

/* Reads the chunk that is needed next. The caller must still have the right to it. */
static void read_chunk(struct exchange *exchange, const struct etcd_snapshot_state *state)
{
    struct download *download = download_of(exchange);
    if (exchange_identify_again(exchange) != REFUSAL_NONE || !may_back_up(exchange)) {
        fail(exchange, ETCD_DENIED);
        return;
    }

    if (download->backup_id == 0) {
        download->group = state->group;
        download->has_chunk = false;
        const enum tl_err err =
            node_backup_begin(exchange->server->node, state->group, &download->backup_id);
        if (err != TL_OK) {
            retry_or_fail(exchange, err);
            return;
        }
    }
    exchange->deadline_ns = 0; /* Each chunk has the time of one request. */
    exchange_read_chunk(exchange, download->backup_id, state->number, on_chunk);
}

/* The gateway sends each message as a piece, because some clients parse each piece on its own. */
static void send_piece(struct exchange *exchange, struct bytes *unsent)
{
    struct bytes piece = bytes_make(unsent->data, TL_MIN(unsent->count, HTTP_PIECE_BYTES));
    if (etcd_is_grpc(exchange)) {
        exchange->server->counters.grpc_sent_bytes += piece.count;
    } else {
        piece.count =
            (size_t)((const uint8_t *)memchr(piece.data, '\n', piece.count) - piece.data) + 1;
    }
    *unsent = bytes_skip(*unsent, piece.count);
    respond_piece(exchange, piece, false);
}

static void proceed(struct exchange *exchange)
{
    struct download *download = download_of(exchange);
    const struct etcd_snapshot_state *state = etcd_snapshot_get_state(download->encoder->snapshot);
    if (download->unsent.count > 0) {
        /* A slow client keeps its place. If the backup has ended, the next chunk shows that. */
        (void)node_backup_renew(exchange->server->node, download->backup_id);
        send_piece(exchange, &download->unsent);
    } else if (state->is_complete) {
        conclude(exchange, etcd_error_of(exchange, ETCD_OK));
    } else {
        read_chunk(exchange, state);
    }
}

/* ---- the call ---- */

static struct encoder *encoder_create(struct etcd_call *call)
{
    struct http_server *server = call->exchange->server;
    struct node_status status;
    node_get_status(server->node, &status);
    /* A cluster that is being closed has tokens before all of its nodes require them. */
    const bool is_secured = !http_is_open(server) || server->tokens.count > 0;

    struct encoder *encoder = xmalloc(sizeof *encoder);
    *encoder = (struct encoder){
        .work = {.data = encoder},
        .server = server,
        .exchange = call->exchange,
        .snapshot = etcd_snapshot_create(&status.cluster_id, clock_wall_ns() / 1000, is_secured),
        .call = {.encoding = call->encoding, .header = *call_header(call, 0)},
    };
    h2o_mem_init_pool(&encoder->pool);
    encoder->messages = text_make(&encoder->pool, TEXT_BYTES);
    return encoder;
}

void serve_snapshot(struct etcd_call *call)
{
    struct exchange *exchange = call->exchange;
    exchange_begin_audit(exchange, !may_back_up(exchange));
    if (!may_back_up(exchange)) {
        respond_denial(exchange, REFUSAL_BACKUP_RIGHT);
        return;
    }
    if (!exchange_audit_all_keys(exchange)) return;

    struct download *download =
        h2o_mem_alloc_shared(exchange->pool, sizeof *download, free_download);
    *download = (struct download){.encoder = encoder_create(call), .server = exchange->server};
    call->state = download;
    exchange->is_unlimited = true;
    proceed(exchange);
}
