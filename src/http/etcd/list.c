/* list.c - sends the response of a large Range or RangeStream while it reads the rows.
 *
 * reads.c has made the first pass: it has encoded the first rows, and has counted and measured the
 * others. This file reads those again, at the same revision, in batches:
 *
 *   send a batch -> wait for memory, if it is short -> scan until the batch is full -> ...
 *
 * Invariants:
 * 1. A list that waits for memory holds no batch, so no two lists wait for each other.
 * 2. A list succeeds only with the number of rows, and in gRPC of bytes, of the first pass.
 */

#include "call.h"

#define BATCH_BYTES (256u * 1024u)
#define ROW_OVERHEAD_BYTES 256u            /* enough for the names and numbers of a row in JSON */
#define FRAMING_BYTES 256u                 /* the initial capacity of the texts around the rows */
#define GRPC_MESSAGE_BYTES_MAX 2147483647u /* the limit of protobuf's libraries */
#define FIELD_HEAD_BYTES 6u                /* a tag, and a length of five bytes */
#define FIELD_RANGE_RESPONSE 1u

static const uint8_t zeros[HTTP_PIECE_BYTES];

struct list {
    struct etcd_call *call;
    struct http_server *server;
    h2o_linklist_t link; /* the link in server->lists */
    enum { LIST_ONE_MESSAGE, LIST_MESSAGES, LIST_JSON } form;
    struct list_rest *rest;  /* rest->start is the first key of the next batch */
    struct etcd_error error; /* the outcome so far */
    /* These fields are the unsent output. */
    struct bytes head; /* the bytes that precede `body` */
    struct bytes body;
    struct bytes tail; /* the end of a successful response */
    uint8_t head_buffer[GRPC_PREFIX_BYTES + FIELD_HEAD_BYTES];
    bool has_sent_rows;
    /* These fields belong to the current batch, whose rows are in call->rows. */
    struct revision_scan scan;
    struct key_copy start; /* the memory of scan.start */
    size_t batch_bytes;    /* the limit, which exceeds BATCH_BYTES for one large row */
    bool is_full;
    uint64_t wait_end_ns; /* the end of the wait for memory; 0 if the list does not wait */
    /* These fields belong to the current slice. */
    uint64_t limit_ns;
    uint32_t steps_count;
};

static void proceed(struct exchange *exchange);

/* ---- output ---- */

static void put_message_prefix(uint8_t *out_bytes, uint64_t length)
{
    out_bytes[0] = 0;
    put_u32_be(out_bytes + 1, (uint32_t)length);
}

/* Writes a tag and a length in FIELD_HEAD_BYTES. Protobuf allows leading zeros in a varint. */
static void put_field_head(uint8_t *out_bytes, uint32_t number, uint64_t length)
{
    out_bytes[0] = (uint8_t)(number << 3 | PROTOBUF_C_WIRE_TYPE_LENGTH_PREFIXED);
    for (uint32_t i = 1; i < FIELD_HEAD_BYTES; i++, length >>= 7)
        out_bytes[i] = (uint8_t)((length & 0x7f) | (i + 1 < FIELD_HEAD_BYTES ? 0x80 : 0));
}

/* Makes the rows in call->rows the next output. */
static void queue_batch(struct list *list)
{
    list->body = text_bytes(&list->call->rows);
    if (list->body.count == 0) return;
    if (list->form == LIST_MESSAGES) {
        put_message_prefix(list->head_buffer, FIELD_HEAD_BYTES + list->body.count);
        put_field_head(list->head_buffer + GRPC_PREFIX_BYTES, FIELD_RANGE_RESPONSE,
                       list->body.count);
        list->head = bytes_make(list->head_buffer, sizeof list->head_buffer);
    } else if (list->form == LIST_JSON && !list->has_sent_rows) {
        list->body = bytes_skip(list->body, 1); /* the comma */
    }
    list->has_sent_rows = true;
}

static void send_piece(struct list *list, struct bytes *unsent, bool is_last)
{
    struct bytes piece = bytes_make(unsent->data, TL_MIN(unsent->count, HTTP_PIECE_BYTES));
    *unsent = bytes_skip(*unsent, piece.count);
    if (list->form != LIST_JSON) list->server->counters.grpc_sent_bytes += piece.count;
    respond_piece(list->call->exchange, piece, is_last);
}

/* Ends the response with an error. Only RangeStream is between two messages, where a status can
 * follow. The other forms are broken off, so that no client can decode a part as the whole. */
static void fail(struct list *list, struct etcd_error error)
{
    struct exchange *exchange = list->call->exchange;
    text_discard(&list->call->rows);
    list->error = error;
    list->rest->rows_count = 0;

    struct text tail = text_make(exchange->pool, FRAMING_BYTES);
    if (list->form == LIST_JSON) text_printf(&tail, "\n%s\n", error.text);
    exchange->is_body_broken = list->form != LIST_MESSAGES;
    list->tail = text_bytes(&tail);
    proceed(exchange);
}

/* ---- reading a batch ---- */

static bool on_row(void *context, struct bytes key, struct bytes row)
{
    struct list *list = context;
    struct etcd_call *call = list->call;
    const Etcd__RangeRequest *request = call->request;
    struct row_header header;
    if (row_decode(row, true, &header) != TL_OK) return false;
    if (!range_selects(request, &header)) return true;

    Etcd__KeyValue message;
    key_value_init(&message, key, row_value(row, &header), &header);
    if (request->keys_only) message.value.len = 0;
    size_t bytes_max = (key.count + message.value.len) / 3 * 4 + ROW_OVERHEAD_BYTES;
    if (call->rows.count + bytes_max > list->batch_bytes) {
        (void)key_copy_set(&list->rest->start, call->exchange->pool, key);
        list->batch_bytes = TL_MAX(bytes_max, BATCH_BYTES);
        list->is_full = true;
        return true;
    }

    if (!request->keys_only) {
        view_request_value(row);
        if (!row_value_is_valid(row, &header)) return false;
    }
    message_add_element(&call->rows, call->encoding, FIELD_KVS, &message.base);
    list->is_full = --list->rest->rows_count == 0;
    return true;
}

static bool is_slice_over(void *context)
{
    struct list *list = context;
    if (list->is_full || ++list->steps_count >= list->call->exchange->prefetch.items_max)
        return true;
    return list->steps_count % STEPS_PER_CLOCK_READ == 0 && clock_boottime_ns() >= list->limit_ns;
}

static void describe_batch(struct exchange *exchange, struct prefetch *prefetch)
{
    const struct list *list = call_of(exchange)->state;
    const struct revision_scan *scan = &list->scan;
    const struct prefetch_range range = {
        .start = scan->last.count > 0 ? scan->last : scan->start,
        .skips_start = scan->last.count > 0,
        .end = scan->end,
        .items_max = PREFETCH_SLICE_ITEMS,
        .bytes_max = (uint32_t)list->batch_bytes,
        .has_no_values = scan->has_no_values,
    };
    prefetch_add_rows(prefetch, range);
}

static enum etcd_status read_slice(struct list *list, struct view_reader *reader)
{
    struct etcd_call *call = list->call;
    struct exchange *exchange = call->exchange;
    struct list_rest *rest = list->rest;
    /* A replica may go back to an older table when it is repaired. */
    if (exchange->revision < TL_MAX(rest->revision, list->scan.applied)) return ETCD_NOT_EXECUTED;
    enum etcd_status status =
        reads_check_revision(call, (int64_t)rest->revision, exchange->revision, false);
    if (status != ETCD_OK) return status;

    bool is_done;
    size_t old_bytes = call->rows.count;
    list->limit_ns = clock_boottime_ns() + SLICE_NS;
    list->steps_count = 0;
    status = reads_scan(call, &list->scan, reader, &is_done);
    if (call->rows.is_refused) return ETCD_OVERLOADED;
    exchange_use_turn(exchange, call->rows.count - old_bytes + list->steps_count * STEP_COST_BYTES);
    if (status != ETCD_OK) return status;

    /* Invariant 2 is not asserted, because it depends on the disk. */
    if (!list->is_full) return is_done ? ETCD_NOT_EXECUTED : ETCD_OK;
    if (list->form == LIST_JSON) return ETCD_OK;
    if (rest->rows_count > 0 ? call->rows.count >= rest->bytes : call->rows.count != rest->bytes)
        return ETCD_NOT_EXECUTED;
    rest->bytes -= call->rows.count;
    return ETCD_OK;
}

static void on_view(struct exchange *exchange, enum tl_err err, struct view_reader *reader)
{
    struct list *list = call_of(exchange)->state;
    const Etcd__RangeRequest *request = list->call->request;
    if (err != TL_OK) {
        fail(list, etcd_error_of_failure(exchange, failure_of_err(err)));
        return;
    }

    enum etcd_status status = read_slice(list, reader);
    if (status == ETCD_COMPACTED && reads_expect_history(list->call, request->revision)) {
        if (clock_boottime_ns() < exchange_deadline(exchange) &&
            list->server->state == SERVER_OPEN) {
            exchange_sleep(exchange, exchange_pause_view);
            return;
        }
        status = ETCD_NOT_EXECUTED;
    }

    if (status != ETCD_OK) {
        fail(list, etcd_error_of(exchange, status));
    } else if (list->is_full) {
        queue_batch(list);
        proceed(exchange);
    } else {
        exchange_pause_view(exchange);
    }
}

static void begin_batch(struct list *list)
{
    struct exchange *exchange = list->call->exchange;
    const Etcd__RangeRequest *request = list->call->request;
    const struct list_rest *rest = list->rest;
    const struct scan_range keys = {.start = rest->range.start, .end = rest->range.end};
    enum refusal refusal = exchange_check_again(exchange, &keys);
    if (refusal != REFUSAL_NONE) {
        fail(list, etcd_error_of_failure(exchange, failure_of_refusal(refusal)));
        return;
    }

    revision_scan_deinit(&list->scan);
    list->scan = (struct revision_scan){
        .start = key_copy_set(&list->start, exchange->pool, key_copy_bytes(&rest->start)),
        .end = rest->range.end,
        .has_no_values = request->keys_only,
        .revision = rest->revision,
        .on_row = on_row,
        .is_time_up = is_slice_over,
        .context = list,
    };
    list->is_full = false;
    exchange->is_read_restarted = false;
    exchange->deadline_ns = 0; /* a wait for the replica gets a timeout of its own */
    exchange_pause_view(exchange);
}

/* ---- waiting for memory ---- */

/* Returns whether the list has got the memory for a batch. Slow clients may be disconnected. */
static bool allocate_batch(struct list *list)
{
    if (!exchange_reserve_sparing(list->call->exchange, HTTP_ADMISSION_BYTES)) return false;
    list->call->rows.is_refused = false;
    return text_reserve(&list->call->rows, list->batch_bytes);
}

static void end_wait(struct list *list)
{
    list->server->lists_waiting_count -= list->wait_end_ns > 0;
    list->wait_end_ns = 0;
}

/* Continues a waiting list. Sleeping exchanges keep their order, so the oldest list goes first. */
static void on_woken(struct exchange *exchange)
{
    struct list *list = call_of(exchange)->state;
    bool is_open = list->server->state == SERVER_OPEN;
    if (allocate_batch(list)) {
        end_wait(list);
        begin_batch(list);
    } else if (is_open && clock_boottime_ns() < list->wait_end_ns) {
        exchange_sleep(exchange, on_woken);
    } else {
        end_wait(list);
        fail(list, etcd_error_of(exchange, is_open ? ETCD_OVERLOADED : ETCD_NOT_EXECUTED));
    }
}

/* Begins the next batch, or joins the lists that wait for memory. */
static void request_batch(struct list *list)
{
    struct text *rows = &list->call->rows;
    bool is_next = list->server->lists_waiting_count == 0;
    bool keeps_buffer =
        is_next && rows->capacity >= list->batch_bytes && rows->capacity <= 2 * list->batch_bytes;
    rows->count = 0;
    if (!keeps_buffer) text_discard(rows);
    if (keeps_buffer || (is_next && allocate_batch(list))) {
        begin_batch(list);
        return;
    }
    list->wait_end_ns = clock_boottime_ns() + HTTP_MEMORY_WAIT_S * UINT64_C(1000000000);
    list->server->lists_waiting_count++;
    exchange_sleep(list->call->exchange, on_woken);
}

/* ---- the response ---- */

static void proceed(struct exchange *exchange)
{
    struct list *list = call_of(exchange)->state;
    if (list->head.count > 0) {
        send_piece(list, &list->head, false);
    } else if (list->body.count > 0) {
        send_piece(list, &list->body, false);
    } else if (list->rest->rows_count > 0) {
        request_batch(list);
    } else {
        exchange->trailers = call_conclude(exchange, list->error, &exchange->trailers_count);
        send_piece(list, &list->tail, true);
    }
}

/* Encodes what precedes and follows the rows. Returns false if the response is too large. */
static bool frame_rows(struct list *list, ProtobufCMessage *response)
{
    struct etcd_call *call = list->call;
    struct text text = text_make(call->exchange->pool, FRAMING_BYTES);
    if (list->form == LIST_MESSAGES) {
        call_stream_encode(call, &text, response);
        list->tail = text_bytes(&text);
        return true;
    }

    if (list->form == LIST_JSON) {
        /* The splice of a placeholder shows where the rows belong. */
        struct splices splices = {};
        message_set_elements(text.pool, response, FIELD_KVS, bytes_make(zeros, sizeof zeros));
        message_add(&text, ENCODING_JSON, response, &splices);
        list->head = bytes_make(text.data, splices.all[0].at);
        list->tail = bytes_skip(text_bytes(&text), list->head.count);
        return true;
    }

    message_add(&text, ENCODING_PROTOBUF, response, NULL);
    uint64_t bytes = call->rows.count + list->rest->bytes + text.count;
    put_message_prefix(list->head_buffer, bytes);
    list->head = bytes_make(list->head_buffer, GRPC_PREFIX_BYTES);
    list->tail = text_bytes(&text);
    return bytes <= GRPC_MESSAGE_BYTES_MAX;
}

static void free_list(void *memory)
{
    struct list *list = memory;
    end_wait(list);
    h2o_linklist_unlink(&list->link);
    revision_scan_deinit(&list->scan);
}

void lists_on_turn(struct http_server *server)
{
    if (h2o_linklist_is_empty(&server->lists) || server->state != SERVER_OPEN) return;
    struct list *list = TL_CONTAINER_OF(server->lists.next, struct list, link);
    h2o_linklist_unlink(&list->link);
    h2o_linklist_insert(&server->lists, &list->link);
    if (list->rest->rows_count > 0)
        node_note_history_read(server->node, NODE_DATA_GROUP, list->rest->revision);
}

void list_respond(struct etcd_call *call, ProtobufCMessage *response, struct list_rest *rest)
{
    struct exchange *exchange = call->exchange;
    bool is_json = call->encoding == ENCODING_JSON;
    struct list *list = h2o_mem_alloc_shared(exchange->pool, sizeof *list, free_list);
    *list = (struct list){
        .call = call,
        .server = exchange->server,
        .form = is_json ? LIST_JSON : LIST_ONE_MESSAGE,
        .rest = rest,
        .error = etcd_error_of(exchange, ETCD_OK),
        .batch_bytes = BATCH_BYTES,
    };
    h2o_linklist_insert(&exchange->server->lists, &list->link);
    if (response->descriptor == &etcd__range_stream_response__descriptor)
        list->form = LIST_MESSAGES;
    if (!frame_rows(list, response)) {
        call_fail(call, ETCD_MESSAGE_LARGE);
        return;
    }

    call->state = list;
    exchange->on_view = on_view;
    exchange_set_prefetch(exchange, describe_batch, true);
    queue_batch(list);
    respond_in_pieces(exchange, is_json ? "application/json" : "application/grpc", proceed);
}
