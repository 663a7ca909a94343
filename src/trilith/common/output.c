/* output.c - tables, errors, JSON responses and standard input. */

#include <errno.h>
#include <jansson.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "cli.h"
#include "report.h"

#include "trilith/base/alloc.h"
#include "trilith/base/assert.h"
#include "trilith/base/strbuf.h"
#include "trilith/base/utf8.h"

#define INPUT_BYTES_MAX (4u * 1024u * 1024u)

int cli_report(const struct trilith_response *response, enum trilith_status status,
               const char *what)
{
    /* `what` may be a key, whose newlines would pass the mask of stderr. */
    (void)fprintf(stderr, "trilith: %s: %s", utf8_masked_of(what).text, response->message);
    if (response->code[0] != '\0' && response->http_status != 0) {
        (void)fprintf(stderr, " (%s, HTTP %d)", response->code, response->http_status);
    }
    if (status == TRILITH_UNKNOWN) {
        (void)fprintf(stderr, "; it may or may not have been executed");
    } else if (status == TRILITH_UNAVAILABLE) {
        (void)fprintf(stderr, "; not executed");
    }
    (void)fprintf(stderr, "\n");
    return (int)status;
}

bool cli_is_denied(const struct trilith_response *response)
{
    return response->http_status == 401 || response->http_status == 403 ||
           strcmp(response->code, TRILITH_CODE_TLS_FAILED) == 0;
}

void cli_table_set(struct cli_table *table, uint32_t row, uint32_t column, const char *format, ...)
{
    if (row >= CLI_TABLE_ROWS_MAX || column >= CLI_TABLE_COLUMNS_MAX) return;
    if (row >= table->rows_count) table->rows_count = row + 1;
    if (column >= table->columns_count) table->columns_count = column + 1;
    char *cell = table->cells[row][column];
    va_list args;
    va_start(args, format);
    (void)vsnprintf(cell, CLI_TABLE_CELL_BYTES_MAX, format, args);
    va_end(args);
    utf8_mask_unprintable(cell);
    size_t width = strlen(cell);
    if (width > table->widths[column]) table->widths[column] = width;
}

char cli_plain_byte(const uint8_t *text, size_t count, size_t at)
{
    TL_ASSERT(at < count);
    size_t begin = at; /* the start of the character, which has at most four bytes */
    while (begin > 0 && at - begin < 3 && (text[begin] & 0xc0) == 0x80) begin--;
    return utf8_control(text + begin, count - begin, NULL) > at - begin ? '.' : (char)text[at];
}

void cli_table_set_bytes(struct cli_table *table, uint32_t row, uint32_t column, const void *bytes,
                         size_t count)
{
    char cell[CLI_TABLE_CELL_BYTES_MAX];
    size_t shown_count = count;
    if (count >= sizeof cell) {
        /* The cut must not divide a character. */
        shown_count = sizeof cell - sizeof "...";
        while (shown_count > 0 && (((const uint8_t *)bytes)[shown_count] & 0xc0) == 0x80)
            shown_count--;
    }
    for (size_t i = 0; i < shown_count; i++) cell[i] = cli_plain_byte(bytes, count, i);
    cell[shown_count] = '\0';
    cli_table_set(table, row, column, "%s%s", cell, shown_count < count ? "..." : "");
}

void cli_table_begin(struct cli_table *table, const char *const *heads, uint32_t heads_count)
{
    *table = (struct cli_table){};
    for (uint32_t i = 0; i < heads_count; i++) cli_table_set(table, 0, i, "%s", heads[i]);
}

void cli_table_print(const struct cli_table *table)
{
    for (uint32_t row = 0; row < table->rows_count; row++) {
        uint32_t last = table->columns_count - 1;
        while (last > 0 && table->cells[row][last][0] == '\0') last--;
        for (uint32_t column = 0; column < last; column++) {
            (void)printf("%-*s  ", (int)table->widths[column], table->cells[row][column]);
        }
        (void)printf("%s\n", table->cells[row][last]);
    }
}

uint32_t cli_table_next_row(struct cli_table *table)
{
    if (table->rows_count == CLI_TABLE_ROWS_MAX) {
        cli_table_print(table);
        table->rows_count = 0;
    }
    return table->rows_count;
}

const struct trilith_header cli_json_headers[] = {{"Content-Type", "application/json"}, {}};

json_t *cli_parse_items(const struct trilith_response *response)
{
    return json_loadb((const char *)response->body, response->body_bytes, JSON_ALLOW_NUL, NULL);
}

/* Returns whether a field has the user's keys, values or paths, which must stay exact. They are
 * escaped or masked when they are shown. */
static bool is_user_data(const char *field)
{
    static const char *const fields[] = {"destination", "operation", "read",
                                         "read_keys",   "write",     "write_keys"};
    for (size_t i = 0; i < TL_COUNT_OF(fields); i++) {
        if (strcmp(field, fields[i]) == 0) return true;
    }
    return false;
}

static void mask_strings(json_t *json)
{
    char *text = json_is_string(json) ? strdup(json_string_value(json)) : NULL;
    if (text != NULL) {
        utf8_mask_unprintable(text);
        (void)json_string_set(json, text);
        free(text);
    }
    for (size_t i = 0; i < json_array_size(json); i++) mask_strings(json_array_get(json, i));
    for (void *at = json_object_iter(json); at != NULL; at = json_object_iter_next(json, at)) {
        if (!is_user_data(json_object_iter_key(at))) mask_strings(json_object_iter_value(at));
    }
}

json_t *cli_parse_json(const struct trilith_response *response)
{
    json_t *root = cli_parse_items(response);
    if (!report_is_json()) mask_strings(root); /* cli_write_json() escapes them instead */
    return root;
}

json_t *cli_parse_or_report(const struct trilith_response *response, enum trilith_status status,
                            const char *subject, int *out_code)
{
    if (status != TRILITH_OK) {
        *out_code = cli_report(response, status, subject);
        return NULL;
    }
    json_t *root = cli_parse_json(response);
    if (root == NULL) (void)fprintf(stderr, "trilith: %s: the response is not JSON\n", subject);
    *out_code = root != NULL ? TRILITH_OK : TRILITH_ERROR;
    return root;
}

/* Parses the response of a request that has ended with *status. */
static json_t *parse_response(struct trilith_response *response, enum trilith_status *status)
{
    if (*status != TRILITH_OK) return NULL;

    json_t *root = cli_parse_json(response);
    if (root == NULL) {
        *status = TRILITH_ERROR;
        (void)snprintf(response->message, sizeof response->message, "the response is not JSON");
    }
    return root;
}

json_t *cli_get_json(struct trilith_client *client, const char *path,
                     struct trilith_response *response, enum trilith_status *out_status)
{
    *out_status = trilith_request(client, "GET", path, NULL, 0, NULL, false, response);
    return parse_response(response, out_status);
}

json_t *cli_post_json(struct trilith_client *client, const char *path, const char *body,
                      struct trilith_response *response, enum trilith_status *out_status)
{
    *out_status = trilith_request(client, "POST", path, body, strlen(body), cli_json_headers, false,
                                  response);
    return parse_response(response, out_status);
}

unsigned long long cli_json_number(const json_t *object, const char *name)
{
    return (unsigned long long)json_integer_value(json_object_get(object, name));
}

long long cli_json_integer(const json_t *object, const char *name)
{
    return (long long)json_integer_value(json_object_get(object, name));
}

bool cli_is_refused(const json_t *report)
{
    return json_is_string(json_object_get(report, "refused"));
}

void cli_write_json(const char *text)
{
    const char *begin = text; /* the start of the text that is not written yet */
    const char *end = text + strlen(text);
    for (const char *at = text; at < end; at++) {
        if (*at >= ' ' && *at <= '~') continue; /* saves a call for most bytes */
        uint32_t code;
        size_t count = utf8_control((const uint8_t *)at, (size_t)(end - at), &code);
        if (count == 0 || strchr("\t\n\r", *at) != NULL) continue;
        (void)fwrite(begin, 1, (size_t)(at - begin), stdout);
        (void)printf("\\u%04x", code);
        begin = at + count;
        at = begin - 1;
    }
    (void)fputs(begin, stdout); /* main checks stdout at the end */
}

void cli_print_json_body(const struct trilith_response *response)
{
    size_t count = response->body_bytes;
    if (count > 0) cli_write_json((const char *)response->body);
    if (count == 0 || response->body[count - 1] != '\n') (void)putchar('\n');
}

void cli_print_json(const json_t *root)
{
    char *dump = json_dumps(root, JSON_INDENT(2));
    if (dump != NULL) {
        cli_write_json(dump);
        (void)putchar('\n');
    }
    free(dump);
}

void cli_print_json_line(const json_t *root)
{
    if (root == NULL) return;
    [[gnu::cleanup(strbuf_clear)]] struct strbuf line = {};
    cli_json_add_compact(&line, root);
    strbuf_add_byte(&line, '\n');
    cli_write_json((const char *)line.data);
}

void cli_json_put(json_t *object, const char *name, json_t *value)
{
    (void)json_object_set_new(object, name, value);
}

void cli_json_put_number(json_t *object, const char *name, uint64_t number)
{
    cli_json_put(object, name, json_integer((json_int_t)number));
}

const char *cli_json_text(const json_t *object, const char *name)
{
    const char *value = json_string_value(json_object_get(object, name));
    return value != NULL ? value : "-";
}

int cli_flush(int code)
{
    if (fflush(stdout) != 0) {
        (void)fprintf(stderr, "trilith: standard output: %s\n", strerror(errno));
        return TRILITH_ERROR;
    }

    /* A failed write leaves nothing in the buffer, so the flush does not reveal it. A verb that has
     * failed has reported its own error. */
    if (ferror(stdout) == 0 || code != TRILITH_OK) return code;
    (void)fprintf(stderr,
                  "trilith: standard output: a write has failed; the output is incomplete\n");
    return TRILITH_ERROR;
}

static bool read_file(FILE *file, const char *name, uint8_t **out_data, size_t *out_bytes)
{
    uint8_t *data = xmalloc(INPUT_BYTES_MAX + 1);
    size_t count = fread(data, 1, INPUT_BYTES_MAX + 1, file);
    if (ferror(file) != 0 || count > INPUT_BYTES_MAX) {
        (void)fprintf(stderr, "trilith: %s: %s\n", utf8_masked_of(name).text,
                      ferror(file) != 0 ? strerror(errno)
                                        : "too large for a value or a transaction (over 4 MiB)");
        free(data);
        return false;
    }
    *out_data = data;
    *out_bytes = count;
    return true;
}

bool cli_read_input(const char *path, uint8_t **out_data, size_t *out_bytes)
{
    if (strcmp(path, "-") == 0) return read_file(stdin, "standard input", out_data, out_bytes);
    FILE *file = fopen(path, "rbe");
    if (file == NULL) {
        (void)fprintf(stderr, "trilith: %s: %s\n", utf8_masked_of(path).text, strerror(errno));
        return false;
    }
    bool is_read = read_file(file, path, out_data, out_bytes);
    (void)fclose(file); /* The file was only read. */
    return is_read;
}
