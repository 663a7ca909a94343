/* import.c - import: writes the keys of an export.
 *
 * The rows of one tablet are collected, and written by one transaction:
 *
 *   1. If none of the keys exists, it creates all of them. Otherwise it reads them.
 *   2. Rows that are equal to the present value, or whose key is to be kept (--if-absent), are
 *      done.
 *   3. The next transaction writes the others if their keys still have the revisions that were
 *      read. Otherwise it reads them again, and continues with 2.
 *
 * So a repeated import needs one request for many equal rows, and changes nothing. A row that is
 * too large for a transaction is written by itself. If the server refuses a transaction, its rows
 * are divided into two transactions, and so on, until the refused row is alone: then its line is
 * reported.
 */

#include <errno.h>
#include <inttypes.h>
#include <jansson.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>

#include "import_row.h"
#include "progress.h"

#include "trilith/wire/tablet.h"

#define BATCH_ROWS_MAX 128u      /* the operations that a transaction may have */
#define BATCH_BYTES_MAX 1000000u /* of its JSON, unless it is one row: the server takes 1 MiB */
#define LINE_BYTES_MAX (16u * 1024u * 1024u) /* the largest value, each byte as \u0000 */
#define TRIES_MAX 100u                       /* each failure is another client's write */

/* Rows of one tablet that wait to be written. */
struct batch {
    size_t rows_count;
    size_t json_bytes;
    struct import_row rows[BATCH_ROWS_MAX];
};

struct import {
    struct cli *cli;
    FILE *in;
    const char *name; /* of the file */
    bool is_sharded;
    uint64_t file_bytes; /* 0: not known */
    uint64_t line;       /* of the last one that was read */
    uint64_t created_count;
    uint64_t replaced_count;
    uint64_t equal_count;
    uint64_t kept_count; /* with another value */
    struct text text;    /* of the line */
    struct text json;    /* of the transaction */
    struct progress progress;
    struct batch batches[TABLETS_COUNT]; /* the first one alone without shards */
};

static uint64_t done_count(const struct import *import)
{
    return import->created_count + import->replaced_count + import->equal_count +
           import->kept_count;
}

/* ---- failures ---- */

__attribute__((format(printf, 3, 4))) static int fail_line(const struct import *import,
                                                           uint64_t line, const char *format, ...)
{
    char reason[640];
    va_list args;
    va_start(args, format);
    (void)vsnprintf(reason, sizeof reason, format, args);
    va_end(args);
    progress_clear(&import->progress);
    (void)fprintf(stderr, "trilith: import: %s, line %" PRIu64 ": %s\n", import->name, line,
                  reason);
    return TRILITH_ERROR;
}

/* Removes the position in the transaction from the message, because the user sees only lines. */
static int fail_row(const struct import *import, const struct import_row *row,
                    const struct trilith_answer *answer)
{
    const char *end = strstr(answer->message, "]: ");
    return fail_line(import, row->line, "%s", end != NULL ? end + 3 : answer->message);
}

static int fail_request(const struct import *import, const struct trilith_answer *answer,
                        enum trilith_status status)
{
    progress_clear(&import->progress);
    return cli_report(answer, status, "import");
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

/* The key exists with this value. The row is done, or will replace exactly this revision. */
static void settle_found(struct import *import, struct import_row *row, const uint8_t *value,
                         size_t value_bytes, const char *content_type, uint64_t revision)
{
    row->revision = revision;
    if (import_row_is_equal(row, value, value_bytes, content_type)) {
        import->equal_count++;
        row->is_settled = true;
    } else if (import->cli->write.if_absent) {
        import->kept_count++;
        row->is_settled = true;
    }
}

/* ---- one row by itself ---- */

static int write_large(struct import *import, struct import_row *row)
{
    struct trilith_client *client = import->cli->client;
    enum trilith_status status = TRILITH_CONDITION_FAILED;
    struct trilith_answer answer = {.http_status = 0};
    for (uint32_t i = 0; i < TRIES_MAX && status == TRILITH_CONDITION_FAILED; i++) {
        status = trilith_get(client, row->key.data, row->key.count, NULL, &answer);
        row->revision = 0;
        if (status == TRILITH_OK) {
            settle_found(import, row, answer.body, answer.body_bytes, answer.content_type,
                         answer.revision);
        }
        if (row->is_settled || (status != TRILITH_OK && status != TRILITH_NOT_FOUND)) break;
        trilith_answer_clear(&answer);
        const struct trilith_write_options options = {.content_type = row->content_type,
                                                      .if_match = row->revision,
                                                      .if_absent = row->revision == 0};
        status = trilith_put(client, row->key.data, row->key.count, row->value.data,
                             row->value.count, &options, &answer);
        if (status == TRILITH_OK) settle_written(import, row);
        if (status == TRILITH_CONDITION_FAILED) trilith_answer_clear(&answer);
    }
    int code = TRILITH_OK;
    if (status == TRILITH_CONDITION_FAILED) {
        code = fail_line(import, row->line, "other clients write this key continually");
    } else if (status == TRILITH_ERROR) {
        code = fail_row(import, row, &answer);
    } else if (status != TRILITH_OK) {
        code = fail_request(import, &answer, status);
    }
    trilith_answer_clear(&answer);
    return code;
}

/* ---- many rows ---- */

/* A key that the transaction has read. */
static void take_result(struct import *import, struct import_row *row, const json_t *result)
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

/* The conditions did not hold, so the transaction has read the keys. A repeated one may return no
 * results; then it is sent again. */
static void take_results(struct import *import, struct import_row *rows, size_t rows_count,
                         const struct trilith_answer *answer)
{
    json_t *root = json_loadb((const char *)answer->body, answer->body_bytes, JSON_ALLOW_NUL, NULL);
    const json_t *results = json_object_get(root, "results");
    size_t at = 0;
    for (size_t i = 0; i < rows_count && json_is_array(results); i++) {
        if (!rows[i].is_settled) take_result(import, &rows[i], json_array_get(results, at++));
    }
    json_decref(root);
}

static size_t count_open(const struct import_row *rows, size_t rows_count)
{
    size_t count = 0;
    for (size_t i = 0; i < rows_count; i++) count += rows[i].is_settled ? 0 : 1;
    return count;
}

/* One transaction. TRILITH_ERROR: it was refused, and *answer says why. */
static enum trilith_status write_once(struct import *import, struct import_row *rows,
                                      size_t rows_count, struct trilith_answer *answer)
{
    import_row_make_txn(rows, rows_count, &import->json);
    enum trilith_status status = trilith_txn(import->cli->client, (const char *)import->json.data,
                                             import->json.count, NULL, answer);
    if (status == TRILITH_CONDITION_FAILED) take_results(import, rows, rows_count, answer);
    for (size_t i = 0; i < rows_count && status == TRILITH_OK; i++) {
        if (!rows[i].is_settled) settle_written(import, &rows[i]);
    }
    return status;
}

/* Writes the rows, and returns the exit code. If the server refuses the transaction, each half of
 * the rows is written by itself. The recursion is at most 7 deep, because BATCH_ROWS_MAX is 2^7. */
static int write_rows(struct import *import, struct import_row *rows, size_t rows_count)
{
    struct trilith_answer answer = {.http_status = 0};
    enum trilith_status status = TRILITH_CONDITION_FAILED;
    for (uint32_t i = 0; i < TRIES_MAX && status == TRILITH_CONDITION_FAILED; i++) {
        trilith_answer_clear(&answer);
        if (count_open(rows, rows_count) == 0) return TRILITH_OK;
        status = write_once(import, rows, rows_count, &answer);
    }
    int code = TRILITH_OK;
    if (status == TRILITH_CONDITION_FAILED) {
        code = fail_line(import, rows[0].line,
                         "other clients write this key, or one of the next lines, "
                         "continually");
    } else if (status == TRILITH_ERROR && rows_count > 1) {
        size_t half = rows_count / 2;
        code = write_rows(import, rows, half);
        if (code == TRILITH_OK) code = write_rows(import, rows + half, rows_count - half);
    } else if (status == TRILITH_ERROR) {
        code = fail_row(import, &rows[0], &answer);
    } else if (status != TRILITH_OK) {
        code = fail_request(import, &answer, status);
    }
    trilith_answer_clear(&answer);
    return code;
}

static int write_batch(struct import *import, struct batch *batch)
{
    bool is_large = batch->json_bytes > BATCH_BYTES_MAX; /* then it is one row */
    int code = is_large ? write_large(import, &batch->rows[0])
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

/* A transaction can write a key only once. */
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

/* Takes the row. */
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

/* false: there is no further line. */
static bool read_line(struct import *import)
{
    text_cut(&import->text, 0);
    int c;
    while (import->text.count <= LINE_BYTES_MAX && (c = getc_unlocked(import->in)) != EOF) {
        if (c == '\n') break;
        text_add_byte(&import->text, (uint8_t)c);
    }
    if (import->text.count == 0 && feof(import->in) != 0) return false;
    import->line++;
    return ferror(import->in) == 0;
}

static int check_end(struct import *import, const struct import_end *end)
{
    uint64_t rows_count = import->line - 1;
    if (end->keys_count != rows_count) {
        return fail_line(import, import->line,
                         "it counts %" PRIu64 " keys, but %" PRIu64 " lines are before it",
                         end->keys_count, rows_count);
    }
    if (end->missing_count > 0) {
        progress_clear(&import->progress);
        (void)fprintf(stderr,
                      "trilith: import: the keys of %" PRIu32 " of %u tablets were lost before "
                      "the export\n",
                      end->missing_count, TABLETS_COUNT);
    }
    if (read_line(import)) return fail_line(import, import->line, "it follows the last line");
    return TRILITH_OK;
}

static int import_lines(struct import *import)
{
    int code = TRILITH_OK;
    while (code == TRILITH_OK && read_line(import)) {
        struct import_row row;
        struct import_end end;
        char reason[IMPORT_REASON_BYTES];
        if (import->text.count > LINE_BYTES_MAX) {
            return fail_line(import, import->line, "it is longer than any key with its value");
        }
        switch (import_row_parse((const char *)import->text.data, import->text.count, &row, &end,
                                 reason)) {
        case IMPORT_ROW:
            row.line = import->line;
            code = add_row(import, &row);
            break;
        case IMPORT_END:
            return check_end(import, &end);
        case IMPORT_DAMAGED:
            return fail_line(import, import->line, "%s",
                             feof(import->in) != 0 ? "it was cut off here" : reason);
        }
        if (import->file_bytes > 0) {
            (void)progress_draw(&import->progress, (uint64_t)ftello(import->in),
                                import->file_bytes);
        }
    }
    if (code != TRILITH_OK) return code;
    progress_clear(&import->progress);
    if (ferror(import->in) != 0) {
        (void)fprintf(stderr, "trilith: import: %s: %s\n", import->name, strerror(errno));
    } else {
        (void)fprintf(stderr,
                      "trilith: import: %s: the file ends after line %" PRIu64 ": the last line "
                      "of an export has the number of its keys\n",
                      import->name, import->line);
    }
    return TRILITH_ERROR;
}

static void print_end(const struct import *import)
{
    uint64_t count = done_count(import);
    if (import->cli->format == CLI_FORMAT_JSON) {
        (void)printf("{\"keys\":%" PRIu64 ",\"created\":%" PRIu64 ",\"replaced\":%" PRIu64
                     ",\"equal\":%" PRIu64 ",\"kept\":%" PRIu64 "}\n",
                     count, import->created_count, import->replaced_count, import->equal_count,
                     import->kept_count);
        return;
    }
    (void)printf("Imported %" PRIu64 " key%s: %" PRIu64 " created, %" PRIu64 " replaced, %" PRIu64
                 " unchanged",
                 count, count == 1 ? "" : "s", import->created_count, import->replaced_count,
                 import->equal_count);
    if (import->cli->write.if_absent) {
        (void)printf(", %" PRIu64 " kept with another value", import->kept_count);
    }
    (void)printf(".\n");
}

/* Also writes the rows that were read before a damaged line, so that the user can continue from the
 * line that the message names. */
static int run(struct import *import)
{
    int code = import_lines(import);
    bool is_of_file = code == TRILITH_OK || code == TRILITH_ERROR;
    int rest = is_of_file ? write_all(import) : code;
    progress_clear(&import->progress);
    if (code == TRILITH_OK) code = rest;
    if (code == TRILITH_OK) {
        print_end(import);
    } else {
        (void)fprintf(stderr,
                      "trilith: import: %" PRIu64 " keys are written; a repeat does not write them "
                      "again\n",
                      done_count(import));
    }
    return code;
}

static bool open_file(struct import *import, const char *path)
{
    bool is_stdin = strcmp(path, "-") == 0;
    struct stat status;
    import->name = is_stdin ? "standard input" : path;
    import->in = is_stdin ? stdin : fopen(path, "rb");
    if (import->in == NULL) {
        (void)fprintf(stderr, "trilith: import: %s: %s\n", path, strerror(errno));
        return false;
    }
    if (fstat(fileno(import->in), &status) == 0 && S_ISREG(status.st_mode)) {
        import->file_bytes = (uint64_t)status.st_size;
    }
    return true;
}

int cli_import(struct cli *cli)
{
    if (cli_check_endpoints(cli, "import") != TRILITH_OK) return TRILITH_ERROR;
    static struct import import;
    import = (struct import){.cli = cli};
    struct trilith_answer answer;
    enum trilith_status status;
    if (!open_file(&import, cli->args[0])) return TRILITH_ERROR;
    json_t *cluster = cli_get_json(cli->client, "/v1/cluster", &answer, &status);
    int code = cluster != NULL ? TRILITH_OK : cli_report(&answer, status, "import");
    trilith_answer_clear(&answer);
    if (cluster != NULL) {
        import.is_sharded = cli_is_sharded(cluster);
        import.progress = progress_begin(0, "import");
        code = run(&import);
    }
    json_decref(cluster);
    text_clear(&import.text);
    text_clear(&import.json);
    if (import.in != stdin) (void)fclose(import.in); /* it was only read */
    return code;
}
