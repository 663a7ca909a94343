/* import.c - import: writes the keys of an export of Trilith, etcd or Consul.
 *
 * The input is read twice. The first pass only checks that all of it is in one format, because rows
 * that are read in the wrong format would replace values, and the evidence may be in the last line.
 * It also copies a pipe to a temporary file, for the second pass.
 *
 * The rows of one tablet are collected, and written by one transaction:
 *
 *   1. If none of the keys exists, it creates all of them. Otherwise it reads them.
 *   2. Rows that are equal to the current value, or whose key is to be kept (--if-absent), are
 *      done.
 *   3. The next transaction writes the others if their keys still have the revisions that were
 *      read. Otherwise it reads them again, and continues with 2.
 *
 * So a repeated import needs one request for many equal rows, and changes nothing. A row that is
 * too large for a transaction is written by itself. If the server refuses a transaction, its rows
 * are divided into two transactions, and so on, until the refused row is alone: then its line is
 * reported, and the import continues.
 *
 * All writes are conditional, so a request can be repeated even if its outcome is unknown.
 */

#include <errno.h>
#include <inttypes.h>
#include <jansson.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>

#include "import_input.h"
#include "../common/output_file.h"
#include "../common/retry.h"
#include "../cluster/cluster.h"
#include "trilith/base/progress.h"
#include "trilith/wire/tablet.h"

#define BATCH_ROWS_MAX 128u /* the most operations that a transaction may have */
/* The JSON size limit of a batch, unless it has only one row. The server accepts 1 MiB. */
#define BATCH_BYTES_MAX 1000000u
#define TRIES_MAX 100u /* the retry limit for conflicts with other clients' writes */

/* Rows of one tablet that wait to be written. */
struct batch {
    size_t rows_count;
    size_t json_bytes;
    struct import_row rows[BATCH_ROWS_MAX];
};

struct import {
    struct cli *cli;
    struct import_input input;
    const char *name; /* the input's name, for messages */
    bool is_sharded;
    uint64_t file_bytes; /* the input's size; 0 if unknown */
    uint64_t created_count;
    uint64_t replaced_count;
    uint64_t equal_count;
    uint64_t kept_count; /* keys that --if-absent left with a different value */
    uint64_t refused_count;
    struct strbuf body; /* the body of the current request */
    struct progress progress;
    struct batch batches[TABLETS_COUNT]; /* one per tablet; only the first without shards */
};

static uint64_t done_count(const struct import *import)
{
    return import->created_count + import->replaced_count + import->equal_count +
           import->kept_count;
}

/* ---- failures ---- */

static void refuse(struct import *import, uint64_t position, const char *reason)
{
    import->refused_count++;
    progress_clear(&import->progress);
    (void)fprintf(stderr, "trilith: import: %s, %s %" PRIu64 ": %s\n", import->name,
                  import_input_unit(&import->input), position, reason);
}

/* Returns whether the server has refused the contents of the request. Other errors, such as a node
 * of another cluster or a missing right, may affect every row, so they end the import. */
static bool is_refusal(enum trilith_status status, const struct trilith_response *response)
{
    return status == TRILITH_ERROR && response->http_status >= 400 && response->http_status < 500 &&
           !cli_is_denied(response);
}

/* Removes the position in the transaction from the message, because the user sees only lines. */
static void refuse_row(struct import *import, const struct import_row *row,
                       const struct trilith_response *response)
{
    const char *end = strstr(response->message, "]: ");
    refuse(import, row->position, end != NULL ? end + 3 : response->message);
}

static int fail_request(const struct import *import, const struct trilith_response *response,
                        enum trilith_status status)
{
    progress_clear(&import->progress);
    return cli_report(response, status, "import");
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

/* Handles a row whose key already exists with the given value. The row is either settled, or will
 * replace exactly this revision. */
static void settle_found(struct import *import, struct import_row *row, const uint8_t *value,
                         size_t value_bytes, const char *content_type, uint64_t revision)
{
    row->revision = revision;
    /* A transaction does not return the TTL of a key, so a row that has one is always written. */
    bool needs_ttl = row->ttl_s != 0 && !import->cli->options->write.if_absent;
    if (!needs_ttl && import_row_is_equal(row, value, value_bytes, content_type)) {
        import->equal_count++;
        row->is_settled = true;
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

/* ---- one row by itself ---- */

static enum trilith_status put_row(struct import *import, const struct import_row *row,
                                   struct trilith_response *response)
{
    struct trilith_client *client = import->cli->client;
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
    import_row_make_form(row, &import->body);
    return trilith_request(client, "PUT", "/kvs", import->body.data, import->body.count, headers,
                           true, response);
}

/* Reads the key, and writes the row if that is necessary. */
static enum trilith_status write_alone_once(struct import *import, struct import_row *row,
                                            struct trilith_response *response)
{
    enum trilith_status status =
        trilith_get(import->cli->client, row->key.data, row->key.count, NULL, response);
    row->revision = 0;
    if (status == TRILITH_OK) {
        settle_found(import, row, response->body, response->body_bytes, response->content_type,
                     response->revision);
    }
    if (row->is_settled || (status != TRILITH_OK && status != TRILITH_NOT_FOUND)) return status;
    trilith_response_clear(response);
    status = put_row(import, row, response);
    if (status == TRILITH_OK) settle_written(import, row);
    return status;
}

/* Writes a row without a transaction, and returns the exit code. */
static int write_alone(struct import *import, struct import_row *row)
{
    enum trilith_status status = TRILITH_CONDITION_FAILED;
    struct trilith_response response = {.http_status = 0};
    for (uint32_t i = 0; i < TRIES_MAX && status == TRILITH_CONDITION_FAILED; i++) {
        const struct retry retry = retry_begin(import->cli->timeout_ms);
        trilith_response_clear(&response);
        do {
            status = write_alone_once(import, row, &response);
        } while (retry_again(&retry, status, &response));
    }

    int code = TRILITH_OK;
    if (status == TRILITH_CONDITION_FAILED) {
        refuse(import, row->position, "other clients write this key continually");
    } else if (is_refusal(status, &response)) {
        refuse_row(import, row, &response);
    } else if (status != TRILITH_OK) {
        code = fail_request(import, &response, status);
    }
    trilith_response_clear(&response);
    return code;
}

/* ---- many rows ---- */

/* Updates a row with the result of the transaction's read of its key. */
static void apply_result(struct import *import, struct import_row *row, const json_t *result)
{
    row->revision = 0;
    if (!json_is_true(json_object_get(result, "exists"))) return;
    struct cli_bytes value = cli_decode(result, "value", "encoding");
    if (value.data != NULL) {
        settle_found(import, row, value.data, value.count,
                     json_string_value(json_object_get(result, "content_type")),
                     cli_json_number(result, "revision"));
    }
    free(value.data);
}

/* Updates the rows after the conditions failed, in which case the transaction has read the keys. A
 * retried transaction may return no results; the caller then sends it again. */
static void apply_results(struct import *import, struct import_row *rows, size_t rows_count,
                          const struct trilith_response *response)
{
    json_t *root = cli_parse_items(response);
    const json_t *results = json_object_get(root, "results");
    size_t at = 0;
    for (size_t i = 0; i < rows_count && json_is_array(results); i++) {
        if (!rows[i].is_settled) apply_result(import, &rows[i], json_array_get(results, at++));
    }
    json_decref(root);
}

static size_t count_open(const struct import_row *rows, size_t rows_count)
{
    size_t count = 0;
    for (size_t i = 0; i < rows_count; i++) count += rows[i].is_settled ? 0 : 1;
    return count;
}

/* Sends one transaction for the unsettled rows. Returns TRILITH_ERROR if the server refused it;
 * *response then says why. */
static enum trilith_status write_once(struct import *import, struct import_row *rows,
                                      size_t rows_count, struct trilith_response *response)
{
    import_row_make_txn(rows, rows_count, &import->body);
    const struct trilith_write_options options = {.routing_key = rows[0].key.data,
                                                  .routing_key_bytes = rows[0].key.count};
    const struct retry retry = retry_begin(import->cli->timeout_ms);
    enum trilith_status status;
    do {
        status = trilith_txn_json(import->cli->client, (const char *)import->body.data,
                                  import->body.count, &options, response);
    } while (retry_again(&retry, status, response));
    if (status == TRILITH_CONDITION_FAILED) apply_results(import, rows, rows_count, response);
    for (size_t i = 0; i < rows_count && status == TRILITH_OK; i++) {
        if (!rows[i].is_settled) settle_written(import, &rows[i]);
    }
    return status;
}

/* Writes the rows, and returns the exit code. If the server refuses the transaction, each half of
 * the rows is written by itself. The recursion is at most 7 deep, because BATCH_ROWS_MAX is 2^7. */
static int write_rows(struct import *import, struct import_row *rows, size_t rows_count)
{
    struct trilith_response response = {.http_status = 0};
    enum trilith_status status = TRILITH_CONDITION_FAILED;
    for (uint32_t i = 0; i < TRIES_MAX && status == TRILITH_CONDITION_FAILED; i++) {
        trilith_response_clear(&response);
        if (count_open(rows, rows_count) == 0) return TRILITH_OK;
        status = write_once(import, rows, rows_count, &response);
    }

    int code = TRILITH_OK;
    bool is_contended = status == TRILITH_CONDITION_FAILED;
    bool is_refused = is_refusal(status, &response);
    if ((is_contended || is_refused) && rows_count > 1) {
        size_t half = rows_count / 2;
        code = write_rows(import, rows, half);
        if (code == TRILITH_OK) code = write_rows(import, rows + half, rows_count - half);
    } else if (is_contended || (is_refused && import_row_fits_kvs(&rows[0]))) {
        /* A refused row gets another try if /kvs can store it, because that API has its own size
         * limit. */
        if (!rows[0].is_settled) code = write_alone(import, &rows[0]);
    } else if (is_refused) {
        refuse_row(import, &rows[0], &response);
    } else if (status != TRILITH_OK) {
        code = fail_request(import, &response, status);
    }
    trilith_response_clear(&response);
    return code;
}

static int write_batch(struct import *import, struct batch *batch)
{
    bool is_large = batch->json_bytes > BATCH_BYTES_MAX; /* such a batch has only one row */
    int code = is_large ? write_alone(import, &batch->rows[0])
                        : write_rows(import, batch->rows, batch->rows_count);
    for (size_t i = 0; i < batch->rows_count; i++) import_row_clear(&batch->rows[i]);
    batch->rows_count = 0;
    batch->json_bytes = 0;
    return code;
}

static int write_all(struct import *import)
{
    int code = TRILITH_OK;
    for (uint32_t i = 0; i < TABLETS_COUNT && code == TRILITH_OK; i++) {
        code = write_batch(import, &import->batches[i]);
    }
    return code;
}

/* Returns whether the batch contains the key. A transaction can write a key only once. */
static bool has_key(const struct batch *batch, const struct cli_bytes *key)
{
    for (size_t i = 0; i < batch->rows_count; i++) {
        const struct cli_bytes *other = &batch->rows[i].key;
        if (other->count == key->count && memcmp(other->data, key->data, key->count) == 0) {
            return true;
        }
    }
    return false;
}

/* Adds a row to its tablet's batch, which takes ownership. Writes the batch first if the row does
 * not fit. Returns an exit code. */
static int add_row(struct import *import, struct import_row *row)
{
    struct bytes key = bytes_make(row->key.data, row->key.count);
    struct batch *batch = &import->batches[import->is_sharded ? tablet_of_key(key) - 1 : 0];
    bool is_full = batch->rows_count == BATCH_ROWS_MAX ||
                   batch->json_bytes + row->json_bytes > BATCH_BYTES_MAX;
    int code = TRILITH_OK;
    if (is_full || has_key(batch, &row->key)) code = write_batch(import, batch);
    batch->rows[batch->rows_count++] = *row;
    batch->json_bytes += row->json_bytes;
    return code;
}

/* ---- the file ---- */

static void print_formats(void)
{
    (void)fputs(
        "Nothing was written. These formats are accepted:\n"
        "  trilith export       lines {\"key\":TEXT,\"value\":TEXT}, and a last line {\"keys\":N}\n"
        "  etcdctl get -w json  {\"kvs\":[{\"key\":BASE64,\"value\":BASE64},...]}\n"
        "  consul kv export     [{\"key\":TEXT,\"flags\":N,\"value\":BASE64},...]\n"
        "To convert etcd's entries, whose keys are in base64, from an array (with -s, from "
        "lines):\n"
        "  jq '{kvs: .}'\n"
        "To convert an object whose members are keys with text values:\n"
        "  jq -c 'to_entries | .[], {keys: length}'\n"
        "To keep the intact lines of a filtered or cut off export of Trilith (never of etcd):\n"
        "  jq -cnR '[inputs | fromjson? | select(.key?)] | .[], {keys: length}'\n",
        stderr);
}

static bool fail_copy(void)
{
    (void)fprintf(stderr,
                  "trilith: import: temporary file: %s; name a regular file as the input, or set "
                  "TMPDIR to a directory with free space for a copy of the input\n",
                  strerror(errno));
    return false;
}

static void draw_progress(struct import *import)
{
    if (import->file_bytes == 0 || !import->progress.is_terminal) return;
    (void)progress_draw(&import->progress, (uint64_t)ftello(import->input.in), import->file_bytes);
}

/* Reads the whole input without importing it, and copies it to `copy` unless that is NULL. Returns
 * false after reporting that the input is incomplete or not in one of the formats. */
static bool check_input(struct import *import, FILE *in, FILE *copy)
{
    import->progress = progress_begin(0, "check");
    import_input_init(&import->input, in, copy);
    enum import_step step;
    char reason[IMPORT_REASON_BYTES];
    do {
        struct import_row row;
        step = import_input_next(&import->input, &row, reason);
        if (step == IMPORT_STEP_ROW) import_row_clear(&row);
        draw_progress(import);
    } while ((step == IMPORT_STEP_ROW || step == IMPORT_STEP_REFUSED) &&
             (copy == NULL || ferror(copy) == 0));
    import_input_deinit(&import->input);
    progress_clear(&import->progress);

    if (copy != NULL && (fflush(copy) != 0 || ferror(copy) != 0)) return fail_copy();
    if (step == IMPORT_STEP_END) return true;
    (void)fprintf(stderr, "trilith: import: %s: %s\n", import->name, reason);
    if (ferror(in) == 0) print_formats();
    return false;
}

/* Imports all rows, and returns the exit code of the requests. Sets *out_is_complete if the input
 * was intact. */
static int import_rows(struct import *import, bool *out_is_complete)
{
    int code = TRILITH_OK;
    enum import_step step;
    char reason[IMPORT_REASON_BYTES];
    do {
        struct import_row row;
        step = import_input_next(&import->input, &row, reason);
        if (step == IMPORT_STEP_ROW) code = add_row(import, &row);
        if (step == IMPORT_STEP_REFUSED) refuse(import, import->input.position, reason);
        if (code == TRILITH_OK) draw_progress(import);
    } while (code == TRILITH_OK && (step == IMPORT_STEP_ROW || step == IMPORT_STEP_REFUSED));

    if (code == TRILITH_OK) code = write_all(import);
    progress_clear(&import->progress);
    /* The file may have changed, or become unreadable, since it was checked. */
    if (step == IMPORT_STEP_FAILED) {
        (void)fprintf(stderr, "trilith: import: %s: %s\n", import->name, reason);
    }
    *out_is_complete = step == IMPORT_STEP_END;
    return code;
}

static void warn_of(const char *what, uint64_t count)
{
    if (count > 0)
        (void)fprintf(stderr, "trilith: import: warning: %s: %" PRIu64 "\n", what, count);
}

static void print_summary(const struct import *import)
{
    const struct import_input *input = &import->input;
    warn_of("tablets that are missing from the export", input->missing_count);
    if (input->format == IMPORT_ETCD) {
        (void)fprintf(stderr, "trilith: import: warning: revisions start over, so running clients "
                              "of etcd can miss changes; backup --etcd and restore avoid that\n");
    }
    warn_of("keys that had a lease in etcd and will not expire here", input->leases_count);
    warn_of("keys whose Consul flags are not imported", input->flags_count);

    uint64_t count = done_count(import);
    if (import->cli->format == CLI_FORMAT_JSON) {
        (void)printf("{\"keys\":%" PRIu64 ",\"created\":%" PRIu64 ",\"replaced\":%" PRIu64
                     ",\"equal\":%" PRIu64 ",\"kept\":%" PRIu64 ",\"refused\":%" PRIu64 "}\n",
                     count, import->created_count, import->replaced_count, import->equal_count,
                     import->kept_count, import->refused_count);
        return;
    }

    (void)printf("Imported %" PRIu64 " key%s: %" PRIu64 " created, %" PRIu64 " replaced, %" PRIu64
                 " unchanged",
                 count, count == 1 ? "" : "s", import->created_count, import->replaced_count,
                 import->equal_count);
    if (import->cli->options->write.if_absent) {
        (void)printf(", %" PRIu64 " kept with another value", import->kept_count);
    }
    if (import->refused_count > 0) (void)printf("; %" PRIu64 " refused", import->refused_count);
    (void)printf(".\n");
}

/* Imports an input that has been checked, prints the summary, and returns the exit code. */
static int write_input(struct import *import, FILE *in)
{
    import->progress = progress_begin(0, "import");
    import_input_init(&import->input, in, NULL);
    bool is_complete;
    int code = import_rows(import, &is_complete);

    if (code == TRILITH_OK) {
        print_summary(import);
        if (!is_complete || import->refused_count > 0) code = TRILITH_ERROR;
    } else {
        (void)fprintf(stderr,
                      "trilith: import: %" PRIu64 " keys are written; a repeat does not write them "
                      "again\n",
                      done_count(import));
    }

    import_input_deinit(&import->input);
    strbuf_clear(&import->body);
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
    if (cli_check_endpoints(cli, "import") != TRILITH_OK) return TRILITH_ERROR;
    const char *path = cli->args[0];
    bool is_stdin = strcmp(path, "-") == 0;
    FILE *in = is_stdin ? stdin : fopen(path, "rb");
    if (in == NULL) {
        (void)fprintf(stderr, "trilith: import: %s: %s\n", path, strerror(errno));
        return TRILITH_ERROR;
    }

    static struct import import;
    import = (struct import){.cli = cli, .name = is_stdin ? "standard input" : path};
    struct trilith_response response;
    enum trilith_status status;
    json_t *cluster = cli_get_json(cli->client, "/v1/cluster", &response, &status);
    int code = cluster != NULL ? TRILITH_OK : cli_report(&response, status, "import");
    trilith_response_clear(&response);
    if (cluster != NULL) {
        import.is_sharded = cli_is_sharded(cluster);
        code = run(&import, in);
    }

    json_decref(cluster);
    if (!is_stdin) (void)fclose(in); /* The file was only read. */
    return code;
}
