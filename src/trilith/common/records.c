/* records.c - see records.h. */

#include "records.h"

#include <stdarg.h>

#include "report.h"
#include "trilith/base/size.h"
#include "trilith/encoding/json.h"

static struct cli_table table;

/* Decodes a string member, whose encoding is in the member that cli_encode() has been given. */
static struct cli_bytes decode(const json_t *row, const char *member)
{
    char name[64];
    (void)snprintf(name, sizeof name, "%s_encoding", member);
    return cli_decode(row, member, strcmp(member, "value") == 0 ? "encoding" : name);
}

/* ---- tables ---- */

void records_show_text(struct strbuf *cell, const json_t *row, const char *member)
{
    if (json_is_integer(json_object_get(row, member))) {
        strbuf_printf(cell, "%lld", cli_json_integer(row, member));
        return;
    }
    struct cli_bytes text = decode(row, member);
    if (!text.is_text) {
        strbuf_printf(cell, "(%zu bytes)", text.count);
    } else if (text.count > 0) {
        strbuf_add(cell, bytes_make(text.data, TL_MIN(text.count, 2 * CLI_TABLE_CELL_BYTES_MAX)));
    }
    free(text.data);
}

void records_show_size(struct strbuf *cell, const json_t *row, const char *member)
{
    strbuf_add(cell, bytes_of(size_text_of(cli_json_number(row, member)).text));
}

static void add_to_table(const struct column *columns, const json_t *row)
{
    [[gnu::cleanup(strbuf_clear)]] struct strbuf cell = {};
    uint32_t number = cli_table_next_row(&table);
    for (uint32_t i = 0; columns[i].head != NULL; i++) {
        const struct column *column = &columns[i];
        const json_t *member = column->show == NULL ? json_object_get(row, column->member) : NULL;
        strbuf_cut(&cell, 0);
        if (column->show != NULL) {
            column->show(&cell, row, column->member);
        } else if (member == NULL || json_is_null(member)) {
            strbuf_add(&cell, bytes_of(column->absent != NULL ? column->absent : "-"));
        } else {
            records_show_text(&cell, row, column->member);
        }
        cli_table_set_bytes(&table, number, i, cell.data, cell.count);
    }
}

/* ---- raw lines ---- */

/* Returns the escape of a byte as `printf %b` reads it, or NULL if it needs none. */
static const char *escape_of(uint8_t byte)
{
    static const char *const escapes[UINT8_MAX + 1] = {
        ['\0'] = "\\0000", ['\t'] = "\\t", ['\n'] = "\\n", ['\r'] = "\\r", ['\\'] = "\\\\"};
    return escapes[byte];
}

/* JSON escapes the same bytes and more, and has a fast search for them. One such byte is usually
 * followed by others, so the part after it is copied by bytes. */
static void add_escaped(struct strbuf *line, struct bytes value)
{
    constexpr size_t PART_BYTES = 256;
    while (value.count > 0) {
        const size_t plain_count = json_plain_run(value.data, value.count);
        strbuf_add(line, bytes_make(value.data, plain_count));
        value = bytes_skip(value, plain_count);

        char part[PART_BYTES * sizeof "\\0000"], *at = part;
        const size_t count = TL_MIN(value.count, PART_BYTES);
        for (size_t i = 0; i < count; i++) {
            const char *escape = escape_of(value.data[i]);
            if (escape == NULL) *at++ = (char)value.data[i];
            while (escape != NULL && *escape != '\0') *at++ = *escape++;
        }
        strbuf_add(line, bytes_make(part, (size_t)(at - part)));
        value = bytes_skip(value, count);
    }
}

/* Adds a key unchanged. It refuses a key with a tab, a line end or a NUL, because a script would
 * read another key, with or without escapes. */
static bool add_key(struct strbuf *line, struct bytes key)
{
    size_t i = 0;
    while (i < key.count && (key.data[i] == '\\' || escape_of(key.data[i]) == NULL)) i++;
    if (i == key.count) {
        strbuf_add(line, key);
        return true;
    }

    [[gnu::cleanup(json_decrefp)]] json_t *row = json_object();
    cli_encode(row, "key", "key_encoding", key.data, key.count);
    char *shown = json_dumps(json_object_get(row, "key"), JSON_ENCODE_ANY | JSON_ENSURE_ASCII);
    (void)fflush(stdout); /* main() checks standard output at the end. */
    (void)report_error("the key %s%s contains a tab, a line end or a NUL, so the list ends before "
                       "it; use -o json",
                       shown != NULL ? shown : "",
                       json_object_size(row) == 1 ? "" : " (in base64)");
    free(shown);
    return false;
}

static bool add_field(struct strbuf *line, const json_t *row, const char *member)
{
    if (!json_is_string(json_object_get(row, member))) {
        strbuf_printf(line, "%lld", cli_json_integer(row, member));
        return true;
    }
    struct cli_bytes text = decode(row, member);
    if (text.data == NULL) return report_error("the response has malformed base64");
    bool is_added = true;
    if (strcmp(member, "key") == 0) {
        is_added = add_key(line, bytes_make(text.data, text.count));
    } else {
        add_escaped(line, bytes_make(text.data, text.count));
    }
    free(text.data);
    return is_added;
}

/* Prints the raw columns that the row has, separated by tabs. */
static bool print_raw(const struct column *columns, const json_t *row)
{
    [[gnu::cleanup(strbuf_clear)]] struct strbuf line = {};
    for (const struct column *column = columns; column->head != NULL; column++) {
        if (!column->is_raw || json_object_get(row, column->member) == NULL) continue;
        if (!add_field(&line, row, column->member)) return false;
        strbuf_add_byte(&line, '\t');
    }
    if (line.count > 0) (void)fwrite(line.data, 1, line.count - 1, stdout);
    (void)putchar('\n');
    return true;
}

bool records_print_raw_item(const struct trilith_item *item)
{
    [[gnu::cleanup(strbuf_clear)]] struct strbuf line = {};
    if (!add_key(&line, bytes_make(item->key, item->key_bytes))) return false;
    if (item->value != NULL) {
        strbuf_add_byte(&line, '\t');
        add_escaped(&line, bytes_make(item->value, item->value_bytes));
    }
    strbuf_add_byte(&line, '\n');
    (void)fwrite(line.data, 1, line.count, stdout);
    return true;
}

/* ---- lists and results ---- */

struct records records_begin(enum cli_format format, const struct column *columns)
{
    const char *heads[CLI_TABLE_COLUMNS_MAX];
    uint32_t count = 0;
    bool has_raw = false;
    for (; columns[count].head != NULL; count++) {
        TL_ASSERT(count < CLI_TABLE_COLUMNS_MAX);
        heads[count] = columns[count].head;
        has_raw |= columns[count].is_raw;
    }

    if (format == CLI_FORMAT_RAW && !has_raw) format = CLI_FORMAT_TABLE;
    if (format == CLI_FORMAT_TABLE) cli_table_begin(&table, heads, count);
    return (struct records){.columns = columns, .format = format};
}

bool records_add(struct records *records, json_t *row)
{
    bool is_added = true;
    if (records->format == CLI_FORMAT_JSON) {
        cli_print_json_line(row);
    } else if (records->format == CLI_FORMAT_RAW) {
        is_added = print_raw(records->columns, row);
    } else {
        add_to_table(records->columns, row);
    }
    records->rows_count++;
    json_decref(row);
    return is_added;
}

int records_end(struct records *records, int code)
{
    if (records->format == CLI_FORMAT_TABLE && (code == TRILITH_OK || records->rows_count > 0))
        cli_table_print(&table);
    (void)fflush(stdout); /* A message may follow. main() checks standard output at the end. */
    return code;
}

int records_print_one(enum cli_format format, const struct column *columns, json_t *row)
{
    struct records records = records_begin(format, columns);
    return records_end(&records, records_add(&records, row) ? TRILITH_OK : TRILITH_ERROR);
}

void records_print_result(enum cli_format format, const json_t *result, const char *raw_member,
                          const char *sentence, ...)
{
    if (format == CLI_FORMAT_JSON) {
        cli_print_json_line(result);
    } else if (format == CLI_FORMAT_RAW && raw_member != NULL) {
        (void)print_raw((const struct column[]){{"", raw_member, .is_raw = true}, {}}, result);
    } else {
        va_list args;
        va_start(args, sentence);
        (void)vprintf(sentence, args);
        va_end(args);
        (void)putchar('\n');
    }
    (void)fflush(stdout); /* A message may follow. main() checks standard output at the end. */
}

void records_print_document(enum cli_format format, const json_t *document, const char *sentence,
                            ...)
{
    if (format == CLI_FORMAT_JSON) {
        cli_print_json(document);
        return;
    }
    va_list args;
    va_start(args, sentence);
    (void)vprintf(sentence, args);
    va_end(args);
    (void)putchar('\n');
}
