/* import_input.c - see import_input.h.
 *
 * etcd     {"header":{...},"kvs":[{"key":BASE64,"value":BASE64,"lease":N,...},...],"count":N}
 *          Members with a default value are omitted: an empty value, and the array if it is empty.
 * Consul   [{"key":TEXT,"flags":N,"value":BASE64},...]
 *          Only `flags` distinguishes these entries from etcd's, so it is required.
 *
 * The JSON reader needs a whole text in memory, so this file finds the end of each entry by
 * counting brackets, and passes one entry at a time to the reader.
 */

#include "import_input.h"

#include <errno.h>
#include <inttypes.h>
#include <stdarg.h>
#include <string.h>

#include "../../http/syntax/parse.h"

#define HEAD_BYTES 256u /* the bytes from which the format is detected */

__attribute__((format(printf, 3, 4))) static enum import_step explain(enum import_step step,
                                                                      char *reason,
                                                                      const char *format, ...)
{
    va_list args;
    va_start(args, format);
    (void)vsnprintf(reason, IMPORT_REASON_BYTES, format, args);
    va_end(args);
    return step;
}

/* ---- bytes ---- */

static bool is_endless(const struct import_input *input)
{
    return input->copied_bytes > IMPORT_COPY_BYTES_MAX;
}

/* Moves past `count` bytes of the buffer, and reads the next block if none is left. */
static void advance(struct import_input *input, size_t count)
{
    input->buffer_at += count;
    if (input->buffer_at == input->buffer_count) {
        input->buffer_at = 0;
        input->buffer_count =
            is_endless(input) ? 0 : fread(input->buffer, 1, sizeof input->buffer, input->in);
        if (input->copy != NULL)
            input->copied_bytes += fwrite(input->buffer, 1, input->buffer_count, input->copy);
    }
    input->next = input->buffer_count > 0 ? input->buffer[input->buffer_at] : EOF;
}

/* Returns the rest of the buffer, which is empty only at the end of the input. */
static struct bytes buffered(const struct import_input *input)
{
    return bytes_make(input->buffer + input->buffer_at, input->buffer_count - input->buffer_at);
}

static void begin_item(struct import_input *input)
{
    strbuf_cut(&input->item, 0);
    input->is_too_long = false;
}

/* Appends the next `count` bytes of the buffer to the current item, and advances. */
static void keep(struct import_input *input, size_t count)
{
    if (input->item.count + count > IMPORT_ITEM_BYTES_MAX) input->is_too_long = true;
    if (!input->is_too_long) strbuf_add(&input->item, bytes_make(buffered(input).data, count));
    advance(input, count);
}

static enum import_step refuse_too_long(char *reason)
{
    return explain(IMPORT_STEP_REFUSED, reason, "it is longer than any key with its value");
}

/* Fails the input because the current line or entry does not have the shape of the format. `what`
 * may be `reason` itself. */
static enum import_step fail_shape(const struct import_input *input, const char *what, char *reason)
{
    static const char *const sources[] = {[IMPORT_LINES] = "trilith export",
                                          [IMPORT_ETCD] = "etcdctl get -w json",
                                          [IMPORT_CONSUL] = "consul kv export"};
    char copy[IMPORT_REASON_BYTES];
    (void)snprintf(copy, sizeof copy, "%s", what);
    return explain(IMPORT_STEP_FAILED, reason, "%s %" PRIu64 " is not in the format of %s: %s",
                   import_input_unit(input), input->position, sources[input->format], copy);
}

/* ---- the lines of an export ---- */

static enum import_step check_end(struct import_input *input, const struct import_end *end,
                                  char *reason)
{
    uint64_t line = input->position;
    input->missing_count = end->missing_count;
    if (end->keys_count != line - 1) {
        return explain(IMPORT_STEP_FAILED, reason,
                       "line %" PRIu64 " counts %" PRIu64 " keys, but %" PRIu64
                       " lines are before it",
                       line, end->keys_count, line - 1);
    }
    while (ascii_is_json_space(input->next)) advance(input, 1);
    if (input->next == EOF) return IMPORT_STEP_END;
    return explain(IMPORT_STEP_FAILED, reason, "line %" PRIu64 " ends the export, but more follows",
                   line);
}

static enum import_step next_line(struct import_input *input, struct import_row *out_row,
                                  char *reason)
{
    if (input->next == EOF) {
        return explain(IMPORT_STEP_FAILED, reason,
                       "the file ends after line %" PRIu64 "; expected a last line {\"keys\":N}",
                       input->position);
    }

    input->position++;
    begin_item(input);
    while (input->next != EOF && input->next != '\n') {
        struct bytes rest = buffered(input);
        const uint8_t *end = memchr(rest.data, '\n', rest.count);
        keep(input, end != NULL ? (size_t)(end - rest.data) : rest.count);
    }
    bool has_newline = input->next == '\n';
    if (has_newline) advance(input, 1);
    if (input->is_too_long) return refuse_too_long(reason);

    struct import_end end;
    enum import_kind kind =
        import_row_parse((const char *)input->item.data, input->item.count, out_row, &end, reason);
    if (kind == IMPORT_ROW) return IMPORT_STEP_ROW;
    if (kind == IMPORT_END) return check_end(input, &end, reason);
    if (kind == IMPORT_TOO_LARGE) return IMPORT_STEP_REFUSED;
    if (has_newline) return fail_shape(input, reason, reason);
    return explain(IMPORT_STEP_FAILED, reason, "the file is cut off in line %" PRIu64,
                   input->position);
}

/* ---- JSON tokens ---- */

/* Skips white space, and then this character if it is next. */
static bool skip_token(struct import_input *input, int c)
{
    while (ascii_is_json_space(input->next)) advance(input, 1);
    if (input->next != c) return false;
    if (c != EOF) advance(input, 1);
    return true;
}

static void keep_string(struct import_input *input)
{
    keep(input, 1);
    while (input->next != EOF && input->next != '"') {
        bool is_escape = input->next == '\\';
        struct bytes rest = buffered(input);
        size_t plain_count = json_plain_run(rest.data, rest.count);
        keep(input, TL_MAX(plain_count, (size_t)1));
        if (is_escape && input->next != EOF) keep(input, 1);
    }
    if (input->next != EOF) keep(input, 1);
}

/* Copies one JSON value to the item without validating it. Returns false if there is none, or if
 * the input ends there, because another token follows every value that is read this way. */
static bool read_value(struct import_input *input)
{
    uint64_t depth = 0;
    begin_item(input);
    while (ascii_is_json_space(input->next)) advance(input, 1);

    while (input->next != EOF) {
        int c = input->next;
        bool is_closing = c == '}' || c == ']';
        if (depth == 0 && (is_closing || c == ',' || c == ':' || ascii_is_json_space(c))) break;
        if (c == '{' || c == '[') depth++;
        if (is_closing) depth--;
        if (c == '"') {
            keep_string(input);
        } else {
            keep(input, 1);
        }
        if (is_closing && depth == 0) return true;
    }
    return input->next != EOF && input->item.count > 0;
}

static bool item_is(const struct import_input *input, const char *text)
{
    return input->item.count == strlen(text) && memcmp(input->item.data, text, strlen(text)) == 0;
}

static enum import_step fail_syntax(const struct import_input *input, const char *expected,
                                    char *reason)
{
    return explain(IMPORT_STEP_FAILED, reason,
                   "the output of %s %s after %" PRIu64 " entries: "
                   "expected %s",
                   input->format == IMPORT_ETCD ? "etcdctl" : "consul",
                   input->next == EOF ? "is cut off" : "is malformed", input->position, expected);
}

/* ---- entries of etcd and Consul ---- */

/* The members of an entry. Both formats have the first two. */
enum { ENTRY_KEY, ENTRY_VALUE, ENTRY_MEMBERS_MAX = 6 };
enum { ETCD_LEASE = 2 };
enum { CONSUL_FLAGS = 2, CONSUL_NAMESPACE, CONSUL_PARTITION };

static bool is_number(struct bytes member)
{
    return member.count > 0 && strchr("-0123456789", member.data[0]) != NULL;
}

static bool is_nonzero(struct bytes member)
{
    return is_number(member) && !text_is(member, "0");
}

/* Returns whether a Consul entry has the first entry's namespace and partition. Equal keys of
 * different namespaces would overwrite each other. */
static bool is_in_first_scope(struct import_input *input, const struct bytes *entry)
{
    struct strbuf scope = {.count = 0};
    strbuf_add(&scope, entry[CONSUL_PARTITION]);
    strbuf_add_byte(&scope, '/');
    strbuf_add(&scope, entry[CONSUL_NAMESPACE]);
    if (input->scope.count == 0) strbuf_add(&input->scope, strbuf_bytes(&scope));
    bool is_same = bytes_equal(strbuf_bytes(&scope), strbuf_bytes(&input->scope));
    strbuf_clear(&scope);
    return is_same;
}

static bool parse_etcd_entry(struct bytes text, struct bytes out_entry[ENTRY_MEMBERS_MAX])
{
    static const char *const names[] = {"key",          "value",  "lease", "create_revision",
                                        "mod_revision", "version"};
    return import_find_members(text, names, TL_COUNT_OF(names), out_entry) &&
           import_is_string(out_entry[ENTRY_KEY]) &&
           (out_entry[ENTRY_VALUE].count == 0 || import_is_string(out_entry[ENTRY_VALUE]));
}

static bool parse_consul_entry(struct bytes text, struct bytes out_entry[ENTRY_MEMBERS_MAX])
{
    static const char *const names[] = {"key", "value", "flags", "namespace", "partition"};
    return import_find_members(text, names, TL_COUNT_OF(names), out_entry) &&
           import_is_string(out_entry[ENTRY_KEY]) && is_number(out_entry[CONSUL_FLAGS]) &&
           import_is_string(out_entry[ENTRY_VALUE]);
}

/* Makes a row from the entry that is the current item. */
static enum import_step convert_entry(struct import_input *input, struct import_row *out_row,
                                      char *reason)
{
    bool is_etcd = input->format == IMPORT_ETCD;
    struct bytes entry[ENTRY_MEMBERS_MAX];
    if (is_etcd && !parse_etcd_entry(strbuf_bytes(&input->item), entry)) {
        return fail_shape(input,
                          "expected key, and optionally value, create_revision, "
                          "mod_revision, version and lease",
                          reason);
    }
    if (!is_etcd && !parse_consul_entry(strbuf_bytes(&input->item), entry)) {
        return fail_shape(
            input, "expected key, flags and value, and optionally namespace and partition", reason);
    }
    if (!is_etcd && !is_in_first_scope(input, entry)) {
        return explain(IMPORT_STEP_FAILED, reason,
                       "entry %" PRIu64 " has another namespace or partition than the first; "
                       "export one namespace at a time",
                       input->position);
    }

    /* The entry is converted into a line of an export, so that it gets the same checks. */
    bool has_value = entry[ENTRY_VALUE].count > 0;
    input->values_count += has_value;
    const struct bytes line[IMPORT_MEMBERS_COUNT] = {
        [IMPORT_KEY] = entry[ENTRY_KEY],
        [IMPORT_KEY_ENCODING] = bytes_of(is_etcd ? "\"base64\"" : "\"utf-8\""),
        [IMPORT_VALUE] = has_value ? entry[ENTRY_VALUE] : bytes_of("\"\""),
        [IMPORT_ENCODING] = bytes_of("\"base64\""),
    };
    enum import_kind kind = import_row_of_members(line, out_row, reason);
    if (kind == IMPORT_TOO_LARGE) return IMPORT_STEP_REFUSED;
    if (kind != IMPORT_ROW) return fail_shape(input, reason, reason);

    out_row->is_key_only = !has_value;
    out_row->is_leased = is_etcd && is_nonzero(entry[ETCD_LEASE]);
    input->leases_count += out_row->is_leased;
    input->flags_count += !is_etcd && is_nonzero(entry[CONSUL_FLAGS]);
    return IMPORT_STEP_ROW;
}

/* Reads the next entry of etcd's or Consul's array. */
static enum import_step next_entry(struct import_input *input, struct import_row *out_row,
                                   char *reason)
{
    if (!input->is_first && !skip_token(input, ','))
        return fail_syntax(input, "a comma or ]", reason);
    input->is_first = false;
    if (!read_value(input)) return fail_syntax(input, "a complete entry", reason);
    input->position++;
    if (input->is_too_long) return refuse_too_long(reason);
    return convert_entry(input, out_row, reason);
}

static bool enter_array(struct import_input *input)
{
    input->is_first = true;
    input->is_in_array = skip_token(input, '[');
    return input->is_in_array;
}

/* Reads members of etcd's object until the array of entries begins or the object ends. Returns
 * NULL, or else what was expected. */
static const char *read_members(struct import_input *input)
{
    while (!skip_token(input, '}')) {
        if (!skip_token(input, input->is_in_object ? ',' : '{')) return "a comma or }";
        input->is_in_object = true;
        if (!read_value(input) || !skip_token(input, ':'))
            return "the name of a member and a colon";
        if (item_is(input, "\"kvs\"")) return enter_array(input) ? NULL : "the array kvs";
        bool is_more = item_is(input, "\"more\"");
        if (!is_more && !item_is(input, "\"header\"") && !item_is(input, "\"count\"")) {
            return "only the members header, kvs, more and count";
        }
        if (!read_value(input)) return "the value of a member";
        if (is_more) input->has_more = item_is(input, "true");
    }
    return NULL;
}

static enum import_step next_of_document(struct import_input *input, struct import_row *out_row,
                                         char *reason)
{
    do {
        if (input->is_in_array && !skip_token(input, ']'))
            return next_entry(input, out_row, reason);
        input->is_in_array = false;
        const char *expected = input->format == IMPORT_ETCD ? read_members(input) : NULL;
        if (expected != NULL) return fail_syntax(input, expected, reason);
    } while (input->is_in_array);
    if (!skip_token(input, EOF)) return fail_syntax(input, "the end of the file", reason);
    if (!input->has_more) return IMPORT_STEP_END;
    return explain(IMPORT_STEP_FAILED, reason,
                   "etcd has more keys than this file contains; run etcdctl without --limit");
}

/* ---- the format ---- */

/* Copies the first bytes of the input to `out_tokens`, without white space. */
static void copy_head(const struct import_input *input, char out_tokens[HEAD_BYTES + 1])
{
    size_t count = 0;
    for (size_t i = 0; i < input->buffer_count && i < HEAD_BYTES; i++) {
        if (!ascii_is_json_space(input->buffer[i])) out_tokens[count++] = (char)input->buffer[i];
    }
    out_tokens[count] = '\0';
}

/* Detects the format from the first tokens. etcdctl writes its header first, but a tool such as jq
 * may have removed or moved it. */
static enum import_format detect_format(const char *tokens)
{
    static const char *const etcd[] = {"{\"header\":", "{\"kvs\":", "{\"count\":"};
    for (size_t i = 0; i < TL_COUNT_OF(etcd); i++) {
        if (strncmp(tokens, etcd[i], strlen(etcd[i])) == 0) return IMPORT_ETCD;
    }
    if (tokens[0] == '[') return IMPORT_CONSUL;
    return tokens[0] == '{' ? IMPORT_LINES : IMPORT_UNKNOWN;
}

void import_input_init(struct import_input *input, FILE *in, FILE *copy)
{
    *input = (struct import_input){.in = in, .copy = copy};
    advance(input, 0);
    char tokens[HEAD_BYTES + 1];
    copy_head(input, tokens);
    input->format = detect_format(tokens);
    if (input->format == IMPORT_CONSUL) (void)enter_array(input); /* The bracket was detected. */
}

bool import_input_choose(struct import_input *input, const char *path, const char *format,
                         char out_reason[IMPORT_REASON_BYTES])
{
    static const char *const names[] = {
        [IMPORT_LINES] = "export", [IMPORT_ETCD] = "etcd", [IMPORT_CONSUL] = "consul"};
    (void)path;
    if (format == NULL) return true;
    for (size_t i = 0; i < TL_COUNT_OF(names); i++) {
        if (strcmp(format, names[i]) != 0) continue;
        input->format = (enum import_format)i;
        return true;
    }
    (void)snprintf(out_reason, IMPORT_REASON_BYTES, "--format is export, etcd or consul");
    return false;
}

void import_input_deinit(struct import_input *input)
{
    strbuf_clear(&input->item);
    strbuf_clear(&input->scope);
}

enum import_step import_input_next(struct import_input *input, struct import_row *out_row,
                                   char out_reason[IMPORT_REASON_BYTES])
{
    uint64_t position = input->position + 1;
    enum import_step step;
    if (input->format == IMPORT_UNKNOWN) {
        step = explain(IMPORT_STEP_FAILED, out_reason, "%s",
                       input->next == EOF ? "it is empty" : "the format is unknown");
    } else if (input->format == IMPORT_LINES) {
        step = next_line(input, out_row, out_reason);
    } else {
        step = next_of_document(input, out_row, out_reason);
    }

    /* To the parsers, a read error and the limit of the copy look like the end of the file, so
     * their reason is replaced. */
    if (is_endless(input)) {
        if (step == IMPORT_STEP_ROW) import_row_clear(out_row);
        step = explain(IMPORT_STEP_FAILED, out_reason, "%s %" PRIu64 " does not end within %u MiB",
                       import_input_unit(input), position, IMPORT_COPY_BYTES_MAX >> 20);
    } else if (step == IMPORT_STEP_ROW) {
        out_row->position = input->position;
    } else if (ferror(input->in) != 0) {
        step = explain(IMPORT_STEP_FAILED, out_reason, "%s", strerror(errno));
    }
    input->copied_bytes = 0;
    return step;
}

const char *import_input_unit(const struct import_input *input)
{
    return input->format == IMPORT_LINES ? "line" : "entry";
}
