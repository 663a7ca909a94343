/* fuzz_client.c - fuzzes the parsers of the trilith command and of the C client library.
 *
 * Each input is used as a file for `trilith import`, as a Python literal of the shell, as the
 * headers and the body of a response, and as the stream of a watch.
 */

#include "fuzz.h"

#include <jansson.h>

#include "src/client/client_internal.h"
#include "src/trilith/import/import_input.h"
#include "src/trilith/literal/literal.h"
#include "trilith/encoding/binary_page.h"

/* Checks that the transaction that imports a row stays within its estimated size, and that its put
 * operation has the row's key, value, content type and TTL. */
static void expect_same_row(const struct import_row *row)
{
    char *body = import_row_make_txn(row, 1, false);
    TL_ASSERT(strlen(body) <= row->json_bytes);
    json_t *txn = json_loads(body, JSON_ALLOW_NUL, NULL);
    free(body);
    json_t *put = json_array_get(json_object_get(txn, "then"), 0);
    TL_ASSERT(json_object_del(put, "op") == 0);
    struct import_row copy;
    char reason[IMPORT_REASON_BYTES];
    struct import_end end;
    char *line = json_dumps(put, JSON_COMPACT);
    TL_ASSERT(import_row_parse(line, strlen(line), &copy, &end, reason) == IMPORT_ROW);
    free(line);
    TL_ASSERT(bytes_equal(bytes_make(row->key.data, row->key.count),
                          bytes_make(copy.key.data, copy.key.count)));
    TL_ASSERT(import_row_is_equal(row, copy.value.data, copy.value.count, copy.content_type));
    TL_ASSERT(row->ttl_s == copy.ttl_s);
    struct strbuf form = {};
    if (import_row_fits_kvs(row)) import_row_make_form(row, &form);
    strbuf_clear(&form);
    import_row_clear(&copy);
    json_decref(txn);
}

/* Reads an import file to its end. Every refused row and every failure must have a reason. */
static void try_import(struct bytes file)
{
    FILE *in = fmemopen((void *)file.data, file.count, "r");
    TL_ASSERT(in != NULL);
    struct import_input input;
    import_input_init(&input, in, NULL);
    enum import_step step;
    do {
        struct import_row row;
        char reason[IMPORT_REASON_BYTES] = "";
        step = import_input_next(&input, &row, reason);
        if (step == IMPORT_STEP_ROW) {
            expect_same_row(&row);
            import_row_clear(&row);
        } else {
            TL_ASSERT(step == IMPORT_STEP_END || reason[0] != '\0');
        }
    } while (step == IMPORT_STEP_ROW || step == IMPORT_STEP_REFUSED);
    import_input_deinit(&input);
    TL_ASSERT(fclose(in) == 0);
}

/* Checks that a Python literal typed into `trilith shell` keeps its meaning when it is stored as a
 * key or value and printed again. */
static void expect_same_literal(struct bytes literal, bool is_key)
{
    struct strbuf stored = {}, shown = {}, copy = {};
    if (is_key) {
        literal_to_key(literal, &stored);
        literal_of_key(strbuf_bytes(&stored), &shown);
    } else {
        const char *content_type = literal_to_value(literal, &stored);
        literal_of_value(strbuf_bytes(&stored), content_type, &shown);
    }
    struct literal_error error;
    TL_ASSERT(literal_translate(strbuf_bytes(&shown), LITERAL_PYTHON, LITERAL_STORED, &copy, NULL,
                                &error));
    TL_ASSERT(bytes_equal(literal, strbuf_bytes(&copy)));
    strbuf_clear(&stored);
    strbuf_clear(&shown);
    strbuf_clear(&copy);
}

/* Parses the fuzz input as a command argument of `trilith shell`, and as a stored key and JSON
 * value for that shell to print. */
static void try_literal(struct bytes source)
{
    struct strbuf text = {};
    struct literal_error error;
    size_t end;
    if (literal_read_argument(source, &text, &end, &error)) {
        TL_ASSERT(end <= source.count);
        expect_same_literal(strbuf_bytes(&text), true);
        expect_same_literal(strbuf_bytes(&text), false);
    } else {
        TL_ASSERT(text.count == 0 && error.at <= source.count && error.message != NULL);
    }
    literal_of_key(source, &text);
    literal_of_value(source, "application/json", &text);
    strbuf_clear(&text);
}

/* Checks that a decoded key and its value are followed by a NUL, as the library promises. */
static void expect_terminated(const struct trilith_item *item)
{
    TL_ASSERT(item->key[item->key_bytes] == '\0');
    TL_ASSERT(item->value == NULL || item->value[item->value_bytes] == '\0');
}

/* Uses the input as a header line and as the body of a response, and decodes the body as the result
 * of an increment, a scan and a transaction. */
static void try_response(struct bytes source, int http_status, bool is_binary)
{
    struct trilith_response response = {};
    if (is_binary) memcpy(response.content_type, BINARY_PAGE_TYPE, sizeof BINARY_PAGE_TYPE);
    TL_ASSERT(client_on_header((char *)source.data, 1, source.count, &response) == source.count);
    TL_ASSERT(client_on_body((char *)source.data, 1, source.count, &response) == source.count);
    (void)client_response_end(&response, http_status);
    int64_t number;
    (void)trilith_incr_result(&response, &number);
    const struct trilith_page *page = trilith_scan_result(&response);
    for (size_t i = 0; page != NULL && i < page->items_count; i++) {
        expect_terminated(&page->items[i]);
    }
    const struct trilith_txn_result *txn = trilith_txn_result(&response);
    for (size_t i = 0; txn != NULL && i < txn->results_count; i++) {
        expect_terminated(&txn->results[i].item);
    }
    trilith_response_clear(&response);
}

/* A watch's response stream, split in two to simulate separate network reads. */
static struct bytes stream_pieces[2];

/* Replaces the network code of a watch: delivers the pieces of the stream from memory. */
enum trilith_status __wrap_client_follow(struct trilith_client *client,
                                         struct client_stream *stream,
                                         struct trilith_response *out_response);
enum trilith_status __wrap_client_follow(struct trilith_client *client,
                                         struct client_stream *stream,
                                         struct trilith_response *out_response)
{
    (void)client, (void)out_response;
    for (size_t i = 0; i < TL_COUNT_OF(stream_pieces); i++) {
        if (!stream->consume(stream, (const char *)stream_pieces[i].data, stream_pieces[i].count)) {
            return TRILITH_ERROR;
        }
    }
    return TRILITH_OK;
}

static bool collect_line(void *lines, const struct trilith_watch_line *line)
{
    TL_ASSERT(strstr(line->json, line->position) != NULL);
    strbuf_add(lines, bytes_make(line->json, line->json_bytes));
    strbuf_add_byte(lines, '\n');
    return true;
}

/* Checks that a watch reports the lines of its stream unchanged, and omits no complete line unless
 * it fails. The sum of the stream's bytes selects where the stream is split into two pieces. */
static void try_watch(struct bytes stream)
{
    size_t split = 0;
    for (size_t i = 0; i < stream.count; i++) split += stream.data[i];
    stream_pieces[0] = bytes_make(stream.data, split % stream.count);
    stream_pieces[1] = bytes_skip(stream, stream_pieces[0].count);
    struct strbuf lines = {};
    const struct trilith_watch_options options = {.on_line = collect_line, .context = &lines};
    struct trilith_response response;
    enum trilith_status status = trilith_watch(NULL, &options, &response);
    TL_ASSERT(bytes_have_prefix(stream, strbuf_bytes(&lines)));
    struct bytes rest = bytes_skip(stream, lines.count);
    TL_ASSERT((status == TRILITH_OK) == (memchr(rest.data, '\n', rest.count) == NULL));
    strbuf_clear(&lines);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    if (size == 0) return 0;
    struct bytes input = bytes_make(data, size);
    try_import(input);
    try_literal(input);
    try_response(input, 200, false);
    try_response(input, 200, true);
    try_response(input, 503, false);
    try_watch(input);
    return 0;
}
