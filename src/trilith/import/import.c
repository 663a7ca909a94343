/* import.c - import: writes the keys of an export, of JSON or of an .env file.
 *
 * The input is read twice. The first pass only checks that all of it is in one format, because rows
 * that are read in the wrong format would replace values, and the evidence may be in the last line.
 * It also copies a pipe to a temporary file, for the second pass. If the first pass finds that the
 * keys are scattered, the second pass sorts the rows before any is written (import_order.h).
 *
 * The rows of one tablet are collected, and written by one transaction:
 *
 *   1. If none of the keys exists, it creates all of them. Otherwise it reads them.
 *   2. Rows that are equal to the current value, or whose key is to be kept (--if-absent), are
 *      done. A transaction does not show whether a key expires, so a scan checks the equal keys.
 *   3. The next transaction writes the others if their keys still have the revisions that were
 *      read. Otherwise it reads them again, and continues with 2.
 *
 * So a repeated import needs two requests for many equal rows, and changes nothing. A row that is
 * too large for a transaction is written by itself. If the server refuses a transaction, its rows
 * are divided into two transactions, and so on, until the refused row is alone: then its line is
 * reported, and the import continues.
 *
 * All writes are conditional, so a request can be repeated even if its outcome is unknown.
 * A dry run only reads the keys, and counts a row as written where it would be.
 *
 * The main thread reads the input, and a pool of threads writes up to REQUESTS_MAX batches at a
 * time. One thread does all of the above for a batch. These invariants hold:
 *
 *   I1. A key is in at most one unfinished batch. So its last row is written last.
 *   I2. After a failure or a signal, no further request begins, and the report is printed only when
 *       all requests have ended. So it counts every row that was or may have been written.
 *   I3. While the cluster is slow, a batch is submitted only when all others have finished.
 */

#include <errno.h>
#include <inttypes.h>
#include <jansson.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "import_input.h"
#include "import_order.h"
#include "../common/output_file.h"
#include "../common/report.h"
#include "../common/retry.h"
#include "../cluster/cluster.h"
#include "../export/export_file.h"
#include "trilith/backup/backup_file.h"
#include "trilith/base/clock.h"
#include "trilith/base/hash.h"
#include "trilith/base/progress.h"
#include "trilith/client/client_pool.h"
#include "trilith/encoding/json_reader.h"
#include "trilith/wire/tablet.h"
#include "trilith/wire/token.h"

#define BATCH_ROWS_MAX 128u /* the most operations that every version accepts in a transaction */
/* The JSON size limit of a batch, unless it has only one row. Every version accepts 1 MiB. */
#define BATCH_BYTES_MAX 1000000u
#define TRIES_MAX 100u /* the retry limit for conflicts with other clients' writes */
#define REQUESTS_MAX 4u
#define EXPIRIES_PAGE_ROWS 1000u
#define EXPIRIES_FOUND_MIN \
    16u /* the rows that a page must settle to be cheaper than single reads */
/* A request that takes this fraction of the timeout, by default half a second, is slow. With faster
 * requests, REQUESTS_MAX of them fit into the two seconds that libtrilith waits for a leader. */
#define SLOW_DIVISOR 64u

/* Rows of one tablet that are written together. */
struct batch {
    size_t rows_count;
    size_t json_bytes;
    uint64_t key_hashes[BATCH_ROWS_MAX];
    struct import_row rows[BATCH_ROWS_MAX];
};

/* A batch that has been submitted to the pool, whose thread owns the rows. */
struct job {
    atomic_bool is_unfinished;
    struct batch batch;
};

/* The atomic fields are written by the threads of the pool. */
struct import {
    struct cli *cli;
    struct import_input input;
    struct import_order order;
    uint64_t sorted_count; /* the rows in `order` */
    bool has_sort_failed;  /* true if not all of these rows were submitted */
    const char *name;      /* the input's name, for messages */
    bool is_sharded;
    uint64_t file_bytes;        /* the input's size; 0 if unknown */
    uint64_t bookkeeping_count; /* the records of releases and reports of hosts that are left out */
    _Atomic uint64_t created_count;
    _Atomic uint64_t replaced_count;
    _Atomic uint64_t equal_count;
    _Atomic uint64_t kept_count; /* keys that --if-absent left with a different value */
    _Atomic uint64_t refused_count;
    _Atomic uint64_t doubtful_count; /* keys that may or may not have been written */
    atomic_bool is_slow;             /* true unless the last request was served quickly */
    atomic_int code;                 /* the status of the first request that has failed */
    struct trilith_response failure; /* the response to that request, without its body */
    struct progress progress;
    struct client_pool *pool;
    struct batch batches[TABLETS_COUNT]; /* one per tablet; only the first without shards */
    /* One job for each thread, one that waits for a thread, and one that is being submitted. */
    struct job jobs[REQUESTS_MAX + 2];
};

/* A thread of the pool, while it writes a batch. */
struct writer {
    struct import *import;
    struct trilith_client *client;
    struct strbuf body; /* the body of the current request */
};

static uint64_t done_count(const struct import *import)
{
    return import->created_count + import->replaced_count + import->equal_count +
           import->kept_count;
}

static bool is_dry_run(const struct import *import)
{
    return import->cli->options->is_dry_run;
}

/* ---- failures ---- */

static bool is_ending(const struct import *import)
{
    return import->code != TRILITH_OK || cli_is_interrupted();
}

static void refuse(struct import *import, uint64_t position, const char *reason)
{
    import->refused_count++;
    flockfile(stderr); /* The main thread must not draw the bar in between. */
    progress_clear(&import->progress);
    (void)report_error("%s, %s %" PRIu64 ": %s", import->name, import_input_unit(&import->input),
                       position, reason);
    funlockfile(stderr);
}

/* Returns whether the server has refused the contents of the request. Other errors, such as a node
 * of another cluster or a missing right, may affect every row, so they end the import. */
static bool is_refusal(enum trilith_status status, const struct trilith_response *response)
{
    return status == TRILITH_ERROR && response->http_status >= 400 && response->http_status < 500 &&
           !cli_is_denied(response) && strcmp(response->code, TRILITH_CODE_WRONG_CLUSTER) != 0;
}

/* Removes the position in the transaction from the message, because the user sees only lines. */
static void refuse_row(struct import *import, const struct import_row *row,
                       const struct trilith_response *response)
{
    const char *end = strstr(response->message, "]: ");
    refuse(import, row->position, end != NULL ? end + 3 : response->message);
}

/* Ends the import because of this response, unless the import is ending already. */
static void fail_request(struct import *import, const struct trilith_response *response,
                         enum trilith_status status)
{
    int expected = TRILITH_OK;
    if (cli_is_interrupted() ||
        !atomic_compare_exchange_strong(&import->code, &expected, (int)status)) {
        return;
    }
    import->failure = *response;
    import->failure.body = NULL;
}

/* Records whether a write that has just ended was slow, or had to be sent more than once. */
static void record_pace(struct import *import, uint64_t begin_ms, enum trilith_status status,
                        const struct trilith_response *response)
{
    import->is_slow = status == TRILITH_UNAVAILABLE || status == TRILITH_UNKNOWN ||
                      response->attempts_count > 1 ||
                      clock_monotonic_ms() - begin_ms > import->cli->timeout_ms / SLOW_DIVISOR;
}

/* Returns whether to repeat a request, like retry_again(), but not if the import is ending. */
static bool may_repeat(const struct import *import, const struct retry *retry,
                       enum trilith_status status, struct trilith_response *response)
{
    return !is_ending(import) && retry_again(retry, status, response) && !is_ending(import);
}

/* ---- the outcome of a row ---- */

static void settle_written(struct import *import, struct import_row *row)
{
    if (row->revision == 0) {
        import->created_count++;
    } else {
        import->replaced_count++;
    }
    row->is_settled = true;
}

static void settle_equal(struct import *import, struct import_row *row)
{
    import->equal_count++;
    row->is_settled = true;
}

/* Handles a row whose key already exists with the given value. The row is either settled, or will
 * replace exactly this revision unless settle_expiry() finds that unnecessary. */
static void settle_found(struct import *import, struct import_row *row, const uint8_t *value,
                         size_t value_bytes, const char *content_type, uint64_t revision)
{
    row->revision = revision;
    bool is_equal = import_row_is_equal(row, value, value_bytes, content_type);
    /* A row with a TTL is always written, because that restarts the TTL. */
    row->may_be_equal = is_equal && row->ttl_s == 0;
    if (is_equal && import->cli->options->write.if_absent) {
        settle_equal(import, row);
    } else if (import->cli->options->write.if_absent) {
        import->kept_count++;
        row->is_settled = true;
    } else if (row->is_key_only && value_bytes > 0) {
        refuse(import, row->position,
               "the entry has no value, as with etcdctl get --keys-only, but the key has one; "
               "delete the key first if the value is meant to be empty");
        row->is_settled = true;
    }
}

/* Handles the expiry that a row's key has at row->revision. */
static void settle_expiry(struct import *import, struct import_row *row, bool expires)
{
    if (row->may_be_equal && !row->is_settled && !expires) settle_equal(import, row);
    row->may_be_equal = false;
}

/* ---- one row by itself ---- */

static enum trilith_status put_row(struct writer *writer, const struct import_row *row,
                                   struct trilith_response *response)
{
    struct trilith_client *client = writer->client;
    bool is_absent = row->revision == 0;
    if (!import_row_fits_kvs(row)) {
        const struct trilith_write_options options = {.content_type = row->content_type,
                                                      .if_match = row->revision,
                                                      .if_absent = is_absent,
                                                      .ttl_s = row->ttl_s};
        return trilith_put(client, row->key.data, row->key.count, row->value.data, row->value.count,
                           &options, response);
    }

    /* /kvs is preferred, because it accepts values above --max-value-size. */
    char etag[32];
    (void)snprintf(etag, sizeof etag, "\"%" PRIu64 "\"", row->revision);
    const struct trilith_header headers[] = {
        {is_absent ? "If-None-Match" : "If-Match", is_absent ? "*" : etag}, {NULL, NULL}};
    import_row_make_form(row, &writer->body);
    return trilith_request(client, "PUT", "/kvs", writer->body.data, writer->body.count, headers,
                           true, response);
}

/* Reads the key, and writes the row if that is necessary. */
static enum trilith_status write_alone_once(struct writer *writer, struct import_row *row,
                                            struct trilith_response *response)
{
    struct import *import = writer->import;
    enum trilith_status status =
        trilith_get(writer->client, row->key.data, row->key.count, NULL, response);
    row->revision = 0;
    if (status == TRILITH_OK) {
        settle_found(import, row, response->body, response->body_bytes, response->content_type,
                     response->revision);
        settle_expiry(import, row, response->ttl_s != 0 || response->lease != 0);
    }
    if (row->is_settled || (status != TRILITH_OK && status != TRILITH_NOT_FOUND)) return status;
    if (is_ending(import)) return TRILITH_UNAVAILABLE;
    if (is_dry_run(import)) {
        settle_written(import, row);
        return TRILITH_OK;
    }

    trilith_response_clear(response);
    uint64_t begin_ms = clock_monotonic_ms();
    status = put_row(writer, row, response);
    record_pace(import, begin_ms, status, response);
    if (status == TRILITH_OK) settle_written(import, row);
    if (status == TRILITH_UNKNOWN) row->is_in_doubt = true;
    return status;
}

/* Writes a row without a transaction. */
static void write_alone(struct writer *writer, struct import_row *row)
{
    struct import *import = writer->import;
    enum trilith_status status = TRILITH_CONDITION_FAILED;
    struct trilith_response response = {};
    for (uint32_t i = 0; i < TRIES_MAX && status == TRILITH_CONDITION_FAILED; i++) {
        trilith_response_clear(&response);
        if (is_ending(import)) return;
        const struct retry retry = retry_begin(import->cli->timeout_ms);
        do {
            status = write_alone_once(writer, row, &response);
        } while (may_repeat(import, &retry, status, &response));
    }

    if (status == TRILITH_CONDITION_FAILED) {
        refuse(import, row->position, "other clients write this key continually");
    } else if (is_refusal(status, &response)) {
        refuse_row(import, row, &response);
    } else if (status != TRILITH_OK) {
        fail_request(import, &response, status);
    }
    trilith_response_clear(&response);
}

/* ---- many rows ---- */

/* Updates a row with the result of the transaction's read of its key. */
static void apply_result(struct import *import, struct import_row *row, struct bytes result)
{
    row->revision = 0;
    row->may_be_equal = false;
    struct import_row found;
    if (!import_row_of_result(result, &found)) return;
    settle_found(import, row, found.value.data, found.value.count, found.content_type,
                 found.revision);
    import_row_clear(&found);
}

/* Updates the rows after a transaction has read their keys. Returns false if it has no results, as
 * may happen after a retry; the caller then sends it again. */
static bool apply_results(struct import *import, struct import_row *rows, size_t rows_count,
                          const struct trilith_response *response)
{
    static const char *const name = "results";
    struct bytes results;
    (void)import_find_members(bytes_make(response->body, response->body_bytes), &name, 1, &results);
    struct json_reader reader = json_reader_make(results);
    if (results.count == 0 || json_reader_kind(&reader) != JSON_KIND_ARRAY) return false;

    json_reader_enter(&reader);
    for (size_t i = 0; i < rows_count; i++) {
        if (rows[i].is_settled) continue;
        if (!json_reader_more(&reader)) return false;
        apply_result(import, &rows[i], json_reader_value(&reader));
    }
    return true;
}

static struct bytes key_of(const struct import_row *row)
{
    return bytes_make(row->key.data, row->key.count);
}

static int compare_to_item(const void *row, const void *element)
{
    const struct trilith_item *item = element;
    return bytes_compare(key_of(row), bytes_make(item->key, item->key_bytes));
}

/* Scans one page of the range that the rows with may_be_equal span, and settles the rows that it
 * shows. Returns their number. */
static size_t scan_expiries(struct writer *writer, struct import_row *rows, size_t rows_count)
{
    struct bytes first = {}, last = {};
    for (size_t i = 0; i < rows_count; i++) {
        if (!rows[i].may_be_equal || rows[i].is_settled) continue;
        if (first.count == 0 || bytes_compare(key_of(&rows[i]), first) < 0)
            first = key_of(&rows[i]);
        if (bytes_compare(key_of(&rows[i]), last) > 0) last = key_of(&rows[i]);
    }
    if (first.count == 0 || is_ending(writer->import)) return 0;

    /* The NUL after the text makes the end the next possible key. */
    strbuf_cut(&writer->body, 0);
    strbuf_add(&writer->body, last);
    const struct trilith_scan_options options = {
        .start = first.data,
        .start_bytes = first.count,
        .end = writer->body.data,
        .end_bytes = last.count + 1,
        .limit = EXPIRIES_PAGE_ROWS,
        .keys_only = true,
        .group = writer->import->is_sharded ? tablet_of_key(first) : 0,
        .independent_pages = true};
    struct trilith_response response;
    (void)trilith_scan(writer->client, &options, &response); /* An error yields no page. */
    const struct trilith_page *page = trilith_scan_result(&response);

    size_t count = 0;
    for (size_t i = 0; i < rows_count && page != NULL; i++) {
        if (!rows[i].may_be_equal) continue;
        const struct trilith_item *item =
            bsearch(&rows[i], page->items, page->items_count, sizeof *item, compare_to_item);
        if (item == NULL || item->revision != rows[i].revision) continue;
        settle_expiry(writer->import, &rows[i], item->ttl_s != 0 || item->lease != 0);
        count++;
    }
    trilith_response_clear(&response);
    return count;
}

/* Finds out which of the keys with equal values expire. If the keys are far apart, or the token may
 * not read the range between them, they are read one by one. */
static void check_expiries(struct writer *writer, struct import_row *rows, size_t rows_count)
{
    while (scan_expiries(writer, rows, rows_count) >= EXPIRIES_FOUND_MIN) continue;
    for (size_t i = 0; i < rows_count; i++) {
        if (rows[i].may_be_equal && !rows[i].is_settled) write_alone(writer, &rows[i]);
    }
}

static size_t count_open(const struct import_row *rows, size_t rows_count)
{
    size_t count = 0;
    for (size_t i = 0; i < rows_count; i++) count += rows[i].is_settled ? 0 : 1;
    return count;
}

/* Sends one transaction for the unsettled rows. Returns TRILITH_ERROR if the server refused it;
 * *response then says why. */
static enum trilith_status write_once(struct writer *writer, struct import_row *rows,
                                      size_t rows_count, struct trilith_response *response)
{
    struct import *import = writer->import;
    char *json = import_row_make_txn(rows, rows_count, is_dry_run(import));
    const struct trilith_write_options options = {.routing_key = rows[0].key.data,
                                                  .routing_key_bytes = rows[0].key.count};
    const struct retry retry = retry_begin(import->cli->timeout_ms);
    enum trilith_status status;
    do {
        uint64_t begin_ms = clock_monotonic_ms();
        status = trilith_txn_json(writer->client, json, strlen(json), &options, response);
        record_pace(import, begin_ms, status, response);
        for (size_t i = 0; i < rows_count && status == TRILITH_UNKNOWN; i++) {
            rows[i].is_in_doubt = !is_dry_run(import);
        }
    } while (may_repeat(import, &retry, status, response));
    free(json);

    if (status == (is_dry_run(import) ? TRILITH_OK : TRILITH_CONDITION_FAILED)) {
        if (!apply_results(import, rows, rows_count, response)) status = TRILITH_CONDITION_FAILED;
        check_expiries(writer, rows, rows_count);
    }
    for (size_t i = 0; i < rows_count && status == TRILITH_OK; i++) {
        if (!rows[i].is_settled) settle_written(import, &rows[i]);
    }
    return status;
}

/* Writes the rows. If the server refuses the transaction, each half of the rows is written by
 * itself. The recursion is at most 7 deep, because BATCH_ROWS_MAX is 2^7. */
static void write_rows(struct writer *writer, struct import_row *rows, size_t rows_count)
{
    struct import *import = writer->import;
    struct trilith_response response = {};
    enum trilith_status status = TRILITH_CONDITION_FAILED;
    for (uint32_t i = 0; i < TRIES_MAX && status == TRILITH_CONDITION_FAILED; i++) {
        trilith_response_clear(&response);
        if (count_open(rows, rows_count) == 0 || is_ending(import)) return;
        status = write_once(writer, rows, rows_count, &response);
    }

    bool is_contended = status == TRILITH_CONDITION_FAILED;
    bool is_refused = is_refusal(status, &response);
    if ((is_contended || is_refused) && rows_count > 1) {
        size_t half = rows_count / 2;
        write_rows(writer, rows, half);
        write_rows(writer, rows + half, rows_count - half);
    } else if (is_contended || (is_refused && import_row_fits_kvs(&rows[0]))) {
        /* A refused row gets another try if /kvs can store it, because that API has its own size
         * limit. */
        if (!rows[0].is_settled) write_alone(writer, &rows[0]);
    } else if (is_refused) {
        refuse_row(import, &rows[0], &response);
    } else if (status != TRILITH_OK) {
        fail_request(import, &response, status);
    }
    trilith_response_clear(&response);
}

/* Writes the batch of a job, and frees its rows. Runs on a thread of the pool. */
static void run_job(void *context, struct trilith_client *client, void *argument)
{
    struct writer writer = {.import = context, .client = client};
    struct job *job = argument;
    struct batch *batch = &job->batch;
    if (batch->json_bytes > BATCH_BYTES_MAX) {
        write_alone(&writer, &batch->rows[0]); /* Such a batch has only one row. */
    } else {
        write_rows(&writer, batch->rows, batch->rows_count);
    }

    for (size_t i = 0; i < batch->rows_count; i++) {
        struct import_row *row = &batch->rows[i];
        if (row->is_in_doubt && !row->is_settled) writer.import->doubtful_count++;
        import_row_clear(row);
    }
    strbuf_clear(&writer.body);
    job->is_unfinished = false;
}

/* ---- batches ---- */

/* Moves the rows of a batch into a job of the pool. */
static void submit(struct import *import, struct batch *batch)
{
    if (batch->rows_count == 0) return;
    if (import->is_slow) client_pool_wait(import->pool); /* I3 */
    struct job *job = import->jobs;
    while (job->is_unfinished) {
        job++;
        TL_ASSERT(job < import->jobs + TL_COUNT_OF(import->jobs));
    }

    job->is_unfinished = true;
    job->batch = *batch;
    batch->rows_count = 0;
    batch->json_bytes = 0;
    client_pool_submit(import->pool, job);
}

/* Returns whether the batch may contain a key. A collision of hashes only costs time. */
static bool has_key(const struct batch *batch, uint64_t key_hash)
{
    for (size_t i = 0; i < batch->rows_count; i++) {
        if (batch->key_hashes[i] == key_hash) return true;
    }
    return false;
}

static bool is_being_written(const struct import *import, uint64_t key_hash)
{
    for (size_t i = 0; i < TL_COUNT_OF(import->jobs); i++) {
        const struct job *job = &import->jobs[i];
        if (job->is_unfinished && has_key(&job->batch, key_hash)) return true;
    }
    return false;
}

/* Applies --leased and --add-prefix to a row. Returns false, after it has cleared the row, if the
 * row is not to be written. The bookkeeping of releases never is, because its revisions would make
 * a sync overlook changes of this cluster's keys. */
static bool prepare_row(struct import *import, struct import_row *row)
{
    bool is_bookkeeping = bookkeeping_prefix_of(key_of(row)).count > 0;
    import->bookkeeping_count += is_bookkeeping;
    if (is_bookkeeping || (row->is_leased && import->cli->options->leased == CLI_LEASED_SKIP)) {
        import_row_clear(row);
        return false;
    }
    const struct bytes prefix =
        bytes_make(import->cli->options->added_prefix, import->cli->options->added_prefix_bytes);
    uint64_t position = row->position;
    char reason[IMPORT_REASON_BYTES];
    if (prefix.count == 0 || import_row_add_prefix(row, prefix, reason)) return true;
    refuse(import, position, reason);
    return false;
}

/* Adds a row to its tablet's batch, which takes ownership. Submits the batch first if the row does
 * not fit, or if the batch has the key, because a transaction can write a key only once. */
static void add_row(struct import *import, struct import_row *row)
{
    struct bytes key = key_of(row);
    uint64_t key_hash = hash_checksum(key);
    struct batch *batch = &import->batches[import->is_sharded ? tablet_of_key(key) - 1 : 0];
    bool is_full = batch->rows_count == BATCH_ROWS_MAX ||
                   batch->json_bytes + row->json_bytes > BATCH_BYTES_MAX;
    if (is_full || has_key(batch, key_hash)) submit(import, batch);
    if (is_being_written(import, key_hash)) client_pool_wait(import->pool); /* I1 */

    batch->key_hashes[batch->rows_count] = key_hash;
    batch->rows[batch->rows_count++] = *row;
    batch->json_bytes += row->json_bytes;
}

static bool is_stopped(void *context)
{
    (void)context;
    return cli_is_interrupted();
}

/* Creates a client for the pool. Its list of endpoints begins with the endpoint that has responded,
 * so that each client does not have to wait for a silent node again. */
static struct trilith_client *create_client(const struct cli *cli)
{
    struct strbuf twice = {};
    strbuf_printf(&twice, ",%s,%s,", cli->endpoints, cli->endpoints);
    char first[CLI_ENDPOINT_BYTES + 2];
    (void)snprintf(first, sizeof first, ",%s,", trilith_client_endpoint(cli->client));
    char *comma = strstr((char *)twice.data, first);
    if (comma != NULL) comma[1 + strlen(cli->endpoints)] = '\0';

    struct trilith_client *client =
        cli_connect(cli, comma != NULL ? comma + 1 : cli->endpoints, cli->timeout_ms);
    TL_ASSERT(client != NULL); /* main() has accepted the same endpoints. */
    strbuf_clear(&twice);
    trilith_client_set_cluster(client, cli->identity.cluster_id);
    trilith_client_set_stop(client, is_stopped, NULL);
    return client;
}

/* ---- the file ---- */

static void print_formats(void)
{
    (void)fputs(
        "These formats are accepted, and --format names them:\n"
        "  lines   {\"key\":TEXT,\"value\":VALUE} in each line, as from trilith scan -o json\n"
        "  export  such lines, and a last line {\"keys\":N}, as from trilith export\n"
        "  array   [{\"key\":TEXT,\"value\":VALUE},...]\n"
        "  object  {KEY:VALUE,...}\n"
        "  env     NAME=VALUE in each line\n"
        "  etcd    {\"kvs\":[{\"key\":BASE64,\"value\":BASE64},...]}, as from etcdctl get -w json\n"
        "  consul  [{\"key\":TEXT,\"flags\":N,\"value\":BASE64},...], as from consul kv export\n"
        "To convert etcd's entries, whose keys are in base64, from an array (with -s, from "
        "lines):\n"
        "  jq '{kvs: .}'\n",
        stderr);
}

/* The reason comes last, so that the advice does not bury it. */
static void report_input(const struct import *import, const char *reason)
{
    const struct import_input *input = &import->input;
    (void)fputs("Nothing was written.\n", stderr);
    if (input->has_other_shape) {
        print_formats();
    } else if (input->format == IMPORT_EXPORT && input->entries_count > 0) {
        (void)fputs(
            "To keep the intact lines of a filtered or cut off export of Trilith (never of etcd):\n"
            "  jq -cnR '[inputs | fromjson? | select(.key?)] | .[], {keys: length}'\n",
            stderr);
    }
    (void)report_error("%s: %s", import->name, reason);
}

static bool fail_copy(void)
{
    int error = errno;
    return report_error(
        "temporary file in %s: %s; name a regular file as the input, or set --temp-dir or TMPDIR "
        "to a directory with free space for a copy of the input",
        output_file_temp_dir(), strerror(error));
}

static void draw_progress(struct import *import)
{
    if (import->file_bytes == 0 || !import->progress.is_terminal) return;
    (void)progress_draw(&import->progress, (uint64_t)ftello(import->input.in), import->file_bytes);
}

/* Refuses the output of `etcdctl get --keys-only`, in which each value looks like an empty one. */
static bool check_values(const struct import *import)
{
    const struct import_input *input = &import->input;
    return input->format != IMPORT_ETCD || input->position == 0 || input->values_count > 0 ||
           report_error("no entry of %s has a value, as with etcdctl get --keys-only; nothing was "
                        "written. If all values are meant to be empty, convert the input with "
                        "jq '.kvs[].value = \"\"'",
                        import->name);
}

/* Refuses keys with a lease, unless the user has decided about them. A lock that never expires
 * would block its users for good. */
static bool check_leases(const struct import *import)
{
    uint64_t count = import->input.leases_count;
    return count == 0 || import->cli->options->leased != CLI_LEASED_REFUSE ||
           report_error("%s has %" PRIu64 " key%s with a lease, such as locks, which cannot be "
                        "imported; nothing was written. Use --leased skip to leave such keys out, "
                        "or --leased keep to make them permanent",
                        import->name, count, count == 1 ? "" : "s");
}

static void begin_input(struct import *import, FILE *in, FILE *copy)
{
    import_input_init(&import->input, in, copy);
    char reason[IMPORT_REASON_BYTES];
    bool is_chosen = import_input_choose(&import->input, import->cli->args[0],
                                         import->cli->options->format, reason);
    TL_ASSERT(is_chosen); /* cli_import() has checked the name of the format. */
}

/* Reads the whole input without importing it, and copies it to `copy` unless that is NULL. Returns
 * false after reporting that the input is incomplete or not in one of the formats. */
static bool check_input(struct import *import, FILE *in, FILE *copy)
{
    import->progress = progress_begin(0, "check");
    begin_input(import, in, copy);
    enum import_step step;
    char reason[IMPORT_REASON_BYTES];
    do {
        struct import_row row;
        step = import_input_next(&import->input, &row, reason);
        if (step == IMPORT_STEP_ROW) {
            import_order_survey(&import->order, &row);
            import_row_clear(&row);
        }
        draw_progress(import);
    } while ((step == IMPORT_STEP_ROW || step == IMPORT_STEP_REFUSED) &&
             (copy == NULL || ferror(copy) == 0));
    progress_clear(&import->progress);
    bool is_accepted = step == IMPORT_STEP_END && check_values(import) && check_leases(import);
    import_input_deinit(&import->input);

    if (copy != NULL && (fflush(copy) != 0 || ferror(copy) != 0)) return fail_copy();
    if (step == IMPORT_STEP_END) return is_accepted;
    report_input(import, reason);
    return false;
}

/* Passes a row to the sort or to its batch, and takes ownership. Returns false if the sort has
 * failed. */
static bool forward_row(struct import *import, struct import_row *row)
{
    if (!prepare_row(import, row)) return true;
    if (!import_order_is_scattered(&import->order)) {
        add_row(import, row);
        return true;
    }

    bool is_added = import_order_add(&import->order, row);
    import->sorted_count++;
    import_row_clear(row);
    return is_added;
}

static bool add_sorted_row(void *context, struct import_row *row)
{
    struct import *import = context;
    add_row(import, row);
    (void)progress_draw(&import->progress, done_count(import), import->sorted_count);
    return !is_ending(import);
}

/* Submits all rows, and waits until they are written or the import has ended. Returns whether the
 * input was intact. */
static bool import_rows(struct import *import)
{
    bool is_scattered = import_order_is_scattered(&import->order);
    import->progress = progress_begin(0, "%s", is_scattered ? "sort" : "import");
    bool is_ok = true;
    enum import_step step;
    char reason[IMPORT_REASON_BYTES];
    do {
        struct import_row row;
        step = import_input_next(&import->input, &row, reason);
        if (step == IMPORT_STEP_ROW) is_ok = forward_row(import, &row);
        if (step == IMPORT_STEP_REFUSED) refuse(import, import->input.position, reason);
        draw_progress(import);
    } while (is_ok && !is_ending(import) &&
             (step == IMPORT_STEP_ROW || step == IMPORT_STEP_REFUSED));

    if (is_scattered && step == IMPORT_STEP_END && !is_ending(import)) {
        progress_clear(&import->progress);
        import->progress = progress_begin(0, "import");
        is_ok = import_order_read(&import->order, add_sorted_row, import);
    }
    import->has_sort_failed = !is_ok;

    /* If the import is ending, these jobs only free their rows. */
    for (uint32_t i = 0; i < TABLETS_COUNT; i++) submit(import, &import->batches[i]);
    client_pool_wait(import->pool); /* I2 */
    progress_clear(&import->progress);
    /* The file may have changed, or become unreadable, since it was checked. */
    if (step == IMPORT_STEP_FAILED) (void)report_error("%s: %s", import->name, reason);
    return step == IMPORT_STEP_END;
}

static void warn_of(const char *what, uint64_t count)
{
    if (count > 0) report_warning("%s: %" PRIu64, what, count);
}

static void print_summary(const struct import *import)
{
    const struct import_input *input = &import->input;
    warn_of("tablets that are missing from the export", input->missing_count);
    if (input->format == IMPORT_ETCD) {
        report_warning("revisions start over, so running clients of etcd can miss changes; backup "
                       "--etcd and restore avoid that");
    }
    warn_of("keys whose Consul flags are not imported", input->flags_count);
    export_note_bookkeeping(import->bookkeeping_count);

    uint64_t count = done_count(import);
    if (import->cli->format == CLI_FORMAT_JSON) {
        (void)printf("{\"keys\":%" PRIu64 ",\"created\":%" PRIu64 ",\"replaced\":%" PRIu64
                     ",\"equal\":%" PRIu64 ",\"kept\":%" PRIu64 ",\"refused\":%" PRIu64 "}\n",
                     count, import->created_count, import->replaced_count, import->equal_count,
                     import->kept_count, import->refused_count);
        return;
    }

    (void)printf("%s %" PRIu64 " key%s: %" PRIu64 " created, %" PRIu64 " replaced, %" PRIu64
                 " unchanged",
                 is_dry_run(import) ? "Would import" : "Imported", count, count == 1 ? "" : "s",
                 import->created_count, import->replaced_count, import->equal_count);
    if (import->cli->options->write.if_absent) {
        (void)printf(", %" PRIu64 " kept with another value", import->kept_count);
    }
    if (import->cli->options->leased == CLI_LEASED_SKIP)
        (void)printf(", %" PRIu64 " skipped with a lease", input->leases_count);
    if (import->refused_count > 0) (void)printf("; %" PRIu64 " refused", import->refused_count);
    (void)printf(".\n");
}

/* Reports why the import has ended early and what it has written, and returns the exit code. */
static int report_failure(const struct import *import)
{
    enum trilith_status status = (enum trilith_status)import->code;
    /* "Not executed" may be true of only the last try, or of only one of several batches. */
    if (status == TRILITH_UNAVAILABLE && import->doubtful_count > 0) status = TRILITH_UNKNOWN;
    int code =
        status != TRILITH_OK ? cli_report(&import->failure, status, "import") : TRILITH_ERROR;
    if (is_dry_run(import)) return code;

    (void)fprintf(stderr, "trilith: import: %" PRIu64 " keys are written", done_count(import));
    if (import->doubtful_count > 0) {
        (void)fprintf(stderr, ", and %" PRIu64 " more may be", import->doubtful_count);
    }
    (void)fprintf(stderr, "; run the command again to complete the import\n");
    return code;
}

/* Imports an input that has been checked, prints the summary, and returns the exit code. */
static int write_input(struct import *import, FILE *in)
{
    struct trilith_client *clients[REQUESTS_MAX];
    for (uint32_t i = 0; i < REQUESTS_MAX; i++) clients[i] = create_client(import->cli);
    import->pool = client_pool_create(clients, REQUESTS_MAX, run_job, import);
    import->is_slow = true; /* The first batch goes alone, to show the cluster's speed. */
    begin_input(import, in, NULL);
    cli_postpone_signals();

    int code = TRILITH_ERROR;
    bool is_complete = import->pool != NULL && import_rows(import);
    if (import->pool == NULL) {
        (void)report_error("threads cannot be created");
    } else if (is_ending(import) || import->has_sort_failed) {
        code = report_failure(import);
    } else {
        print_summary(import);
        if (is_complete && import->refused_count == 0) code = TRILITH_OK;
    }

    client_pool_destroy(TL_TAKE(&import->pool));
    for (uint32_t i = 0; i < REQUESTS_MAX; i++) trilith_client_destroy(clients[i]);
    import_input_deinit(&import->input);
    cli_raise_postponed();
    return code;
}

/* Checks the input, and then imports it. Returns the exit code. */
static int run(struct import *import, FILE *in)
{
    struct stat status;
    bool is_file = fstat(fileno(in), &status) == 0 && S_ISREG(status.st_mode);
    import->file_bytes = is_file ? (uint64_t)status.st_size : 0;
    FILE *file = is_file ? in : output_file_create_unnamed();
    if (file == NULL) {
        (void)fail_copy();
        return TRILITH_ERROR;
    }

    int code = TRILITH_ERROR;
    off_t begin = ftello(file); /* Standard input need not be at the start of its file. */
    if (check_input(import, in, is_file ? NULL : file)) {
        import->file_bytes = (uint64_t)ftello(file);
        (void)fseeko(file, begin, SEEK_SET); /* After a failure, the input would be empty. */
        code = write_input(import, file);
    }
    if (!is_file) (void)fclose(file); /* The content is no longer needed. */
    return code;
}

int cli_import(struct cli *cli)
{
    char reason[IMPORT_REASON_BYTES];
    const char *format = cli->options->format;
    if (format != NULL && import_format_parse(format, reason) == IMPORT_UNKNOWN) {
        return report_exit(TRILITH_USAGE, "%s", reason);
    }

    const char *path = cli->args[0];
    bool is_stdin = strcmp(path, "-") == 0;
    const char *kind = !is_stdin && access(path, R_OK) == 0 ? backup_file_recognize(path) : NULL;
    if (kind != NULL) {
        return report_exit(TRILITH_USAGE,
                           "%s is %s; `trilith restore FILE` loads a backup into a new cluster, "
                           "and `trilith export FILE - | trilith import -` copies its keys into "
                           "this one",
                           path, kind);
    }

    if (cli_check_endpoints(cli, "import") != TRILITH_OK) return TRILITH_ERROR;
    FILE *in = is_stdin ? stdin : fopen(path, "rb");
    if (in == NULL) {
        (void)report_errno(path);
        return TRILITH_ERROR;
    }

    struct import *import = calloc(1, sizeof *import);
    TL_ASSERT(import != NULL);
    import->cli = cli;
    import->name = is_stdin ? "standard input" : path;
    struct trilith_response response;
    enum trilith_status status;
    json_t *cluster = cli_get_json(cli->client, "/v1/cluster", &response, &status);
    int code = cluster != NULL ? TRILITH_OK : cli_report(&response, status, "import");
    trilith_response_clear(&response);
    if (cluster != NULL) {
        import->is_sharded = document_is_sharded(cluster);
        code = run(import, in);
    }

    import_order_clear(&import->order);
    free(import);
    json_decref(cluster);
    if (!is_stdin) (void)fclose(in); /* The file was only read. */
    return code;
}
