/* import_input.c - see import_input.h.
 *
 * etcd     {"header":{...},"kvs":[{"key":BASE64,"value":BASE64,"lease":N,...},...],"count":N}
 *          Members with a default value are omitted: an empty value, and the array if it is empty.
 * Consul   [{"key":TEXT,"flags":N,"value":BASE64},...]
 *          Only `flags` distinguishes these entries from etcd's and from plain ones, so it is
 *          required.
 *
 * The JSON reader needs a whole text in memory, so this file finds the end of each entry by
 * counting brackets, and passes one entry at a time to the reader.
 */

#include "import_input.h"

#include <errno.h>
#include <inttypes.h>
#include <stdarg.h>
#include <string.h>
#include <sys/stat.h>

#include "trilith/base/alloc.h"
#include "trilith/base/ascii.h"
#include "trilith/base/base64.h"
#include "trilith/base/utf8.h"

[[gnu::format(printf, 3, 4)]] static enum import_step explain(enum import_step step, char *reason,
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
    return input->streamed_bytes > IMPORT_STREAM_BYTES_MAX;
}

/* Returns the place of the next byte. It is counted only on demand and at the end of a block. */
static struct json_place update_place(struct import_input *input)
{
    json_place_advance(&input->place, bytes_make(input->buffer + input->place_at,
                                                 input->buffer_at - input->place_at));
    input->place_at = input->buffer_at;
    return input->place;
}

/* Moves past `count` bytes of the buffer, and reads the next block if none is left. */
static void advance(struct import_input *input, size_t count)
{
    input->buffer_at += count;
    if (input->buffer_at == input->buffer_count) {
        (void)update_place(input);
        input->buffer_at = input->place_at = 0;
        input->buffer_count =
            is_endless(input) ? 0 : fread(input->buffer, 1, sizeof input->buffer, input->in);
        if (input->is_stream) input->streamed_bytes += input->buffer_count;
        if (input->copy != NULL) (void)fwrite(input->buffer, 1, input->buffer_count, input->copy);
    }
    input->next = input->buffer_count > 0 ? input->buffer[input->buffer_at] : EOF;
}

/* Returns the rest of the buffer, which is empty only at the end of the input. */
static struct bytes buffered(const struct import_input *input)
{
    return bytes_make(input->buffer + input->buffer_at, input->buffer_count - input->buffer_at);
}

static void skip_blanks(struct import_input *input)
{
    while (ascii_is_json_space(input->next)) advance(input, 1);
}

/* Begins an item after the white space. */
static void begin_item(struct import_input *input)
{
    skip_blanks(input);
    input->item_place = update_place(input);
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

/* ---- failures ---- */

static enum import_step refuse_too_long(char *reason)
{
    return explain(IMPORT_STEP_REFUSED, reason, "it is longer than any key with its value");
}

/* Returns whether the current item is JSON, and otherwise gives the position of its fault. */
static bool check_item(const struct import_input *input, char *reason)
{
    if (json_is_valid(strbuf_bytes(&input->item))) return true;
    char fault[JSON_FAULT_BYTES];
    json_format_fault(strbuf_bytes(&input->item), input->item_place, fault);
    (void)explain(IMPORT_STEP_FAILED, reason, "it %s", fault);
    return false;
}

static enum import_step fail_syntax_at(struct json_place place, const char *detail, char *reason)
{
    char fault[JSON_FAULT_BYTES];
    json_format_syntax(place, detail, fault);
    return explain(IMPORT_STEP_FAILED, reason, "it %s", fault);
}

/* Fails the input because the grammar of JSON does not allow the next byte. */
static enum import_step fail_syntax(struct import_input *input, const char *expected, char *reason)
{
    const char *detail = json_explain_byte(input->next);
    return fail_syntax_at(update_place(input), detail[0] != '\0' ? detail : expected, reason);
}

/* Returns the advice for a file that may be an object of keys, although it resembles a format. */
static const char *advice_of(const struct import_input *input)
{
    bool is_object = input->format == IMPORT_EXPORT || input->format == IMPORT_ETCD;
    return is_object && !input->is_chosen && input->entries_count == 0
               ? "; if the members of the object are the keys, use --format object"
               : "";
}

/* Fails the input with the text, and clears the text. */
static enum import_step fail_with(struct strbuf *text, char *reason)
{
    (void)explain(IMPORT_STEP_FAILED, reason, "%s", (const char *)text->data);
    strbuf_clear(text);
    return IMPORT_STEP_FAILED;
}

/* Fails the input because the current line or entry is no JSON, or does not have the shape of the
 * format. `what` may be `reason` itself. */
static enum import_step fail_shape(struct import_input *input, const char *what, char *reason)
{
    const char *verdict = "cannot be imported";
    if (input->format == IMPORT_ETCD) verdict = "is not in the format of etcdctl get -w json";
    if (input->format == IMPORT_CONSUL) verdict = "is not in the format of consul kv export";
    char copy[IMPORT_REASON_BYTES];
    (void)snprintf(copy, sizeof copy, "%s", what);
    if (!check_item(input, reason)) return IMPORT_STEP_FAILED;
    struct strbuf wrapper = {};
    if (input->entries_count == 0 &&
        json_wrapper_explain_entry(strbuf_bytes(&input->item), &wrapper))
        return fail_with(&wrapper, reason);
    input->has_other_shape = true;
    return explain(IMPORT_STEP_FAILED, reason, "%s %" PRIu64 " %s: %s%s", import_input_unit(input),
                   input->position, verdict, copy, advice_of(input));
}

/* Returns the step for the result of making a row from the current item. */
static enum import_step step_of_kind(struct import_input *input, enum import_kind kind,
                                     char *reason)
{
    if (kind == IMPORT_ROW) return IMPORT_STEP_ROW;
    if (kind == IMPORT_TOO_LARGE) return IMPORT_STEP_REFUSED;
    return fail_shape(input, kind == IMPORT_END ? "only lines may end with {\"keys\":N}" : reason,
                      reason);
}

/* ---- JSON tokens ---- */

/* Skips white space, and then this character if it is next. */
static bool skip_token(struct import_input *input, int c)
{
    skip_blanks(input);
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

/* Copies one JSON value to the item without validating it. Returns false if there is none. */
static bool read_value(struct import_input *input)
{
    uint64_t depth = 0;
    begin_item(input);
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
    return input->item.count > 0;
}

static bool item_is(const struct import_input *input, const char *text)
{
    return input->item.count == strlen(text) && memcmp(input->item.data, text, strlen(text)) == 0;
}

/* Reads the name of a member and its colon. The name becomes the item. */
static bool read_name(struct import_input *input, char *reason)
{
    static const char expected[] = ": expected a name in double quotes";
    skip_blanks(input);
    if (input->next != '"') {
        (void)fail_syntax(input, expected, reason);
        return false;
    }
    begin_item(input);
    keep_string(input);
    if (!check_item(input, reason)) return false;
    if (skip_token(input, ':')) return true;
    (void)fail_syntax(input, ": expected a colon", reason);
    return false;
}

/* Reads the comma between two elements of an array or object that ends with `closing`. */
static bool read_comma(struct import_input *input, int closing, char *reason)
{
    struct json_place place = update_place(input);
    if (!skip_token(input, ',')) {
        (void)fail_syntax(
            input, closing == ']' ? ": expected a comma or ]" : ": expected a comma or }", reason);
        return false;
    }
    if (!skip_token(input, closing)) return true;
    (void)fail_syntax_at(place, JSON_LAST_COMMA, reason);
    return false;
}

/* ---- lines ---- */

static enum import_step check_end(struct import_input *input, const struct import_end *end,
                                  char *reason)
{
    uint64_t line = input->position;
    input->missing_count = end->missing_count;
    input->is_scan = false;
    if (end->keys_count != input->entries_count) {
        return explain(IMPORT_STEP_FAILED, reason,
                       "line %" PRIu64 " counts %" PRIu64 " keys, but %" PRIu64
                       " lines are before it%s",
                       line, end->keys_count, input->entries_count, advice_of(input));
    }
    if (skip_token(input, EOF)) return IMPORT_STEP_END;
    return explain(IMPORT_STEP_FAILED, reason, "line %" PRIu64 " ends the export, but more follows",
                   line);
}

static void read_line(struct import_input *input)
{
    begin_item(input);
    while (input->next != EOF && input->next != '\n') {
        struct bytes rest = buffered(input);
        const uint8_t *end = memchr(rest.data, '\n', rest.count);
        keep(input, end != NULL ? (size_t)(end - rest.data) : rest.count);
    }
}

static enum import_step next_line(struct import_input *input, struct import_row *out_row,
                                  char *reason)
{
    if (skip_token(input, EOF)) {
        if (input->format == IMPORT_LINES) return IMPORT_STEP_END;
        return explain(IMPORT_STEP_FAILED, reason,
                       "the file ends after line %" PRIu64 " without a last line {\"keys\":N}, as "
                       "an export does that is cut off; if it is complete, use --format lines%s",
                       input->position,
                       input->position == 1 ? ", or --format object if its members are the keys"
                                            : "");
    }

    if (!input->is_free_form) {
        read_line(input);
    } else if (!read_value(input)) {
        return fail_syntax(input, ": expected an object", reason);
    }
    input->position = input->item_place.line;
    if (input->is_too_long) return refuse_too_long(reason);

    struct import_end end;
    enum import_kind kind =
        import_row_parse((const char *)input->item.data, input->item.count, out_row, &end, reason);
    if (kind == IMPORT_END) return check_end(input, &end, reason);
    input->is_scan |= kind == IMPORT_ROW && out_row->is_scan;
    if (kind == IMPORT_ROW && out_row->is_foreign && !input->is_chosen)
        input->format = IMPORT_LINES;
    return step_of_kind(input, kind, reason);
}

/* ---- entries of etcd and Consul ---- */

/* The members of an entry. Both formats have the first two. */
enum { ENTRY_KEY, ENTRY_VALUE };
enum { ENTRY_MEMBERS_MAX = 6 };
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
    struct strbuf scope = {};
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

/* Makes a row from the entry of etcd or Consul that is the current item. */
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
    if (kind != IMPORT_ROW) return step_of_kind(input, kind, reason);

    out_row->is_key_only = !has_value;
    out_row->is_leased = is_etcd && is_nonzero(entry[ETCD_LEASE]);
    input->flags_count += !is_etcd && is_nonzero(entry[CONSUL_FLAGS]);
    return IMPORT_STEP_ROW;
}

/* ---- entries of a plain array, and members of an object ---- */

/* Returns whether the text is base64, and stands for printable ASCII if that is required. */
static bool is_encoded(const struct cli_bytes *text, bool is_printable)
{
    uint8_t *decoded = xmalloc(text->count + 1);
    size_t count = 0;
    bool is_valid = base64_decode(bytes_make(text->data, text->count), decoded, &count);
    for (size_t i = 0; i < count && is_valid && is_printable; i++)
        is_valid = decoded[i] >= ' ' && decoded[i] <= '~';
    free(decoded);
    return is_valid;
}

static enum import_step convert_plain_entry(struct import_input *input, struct import_row *out_row,
                                            char *reason)
{
    struct import_end end;
    enum import_kind kind =
        import_row_parse((const char *)input->item.data, input->item.count, out_row, &end, reason);
    input->is_scan |= kind == IMPORT_ROW && out_row->is_scan;
    if (kind == IMPORT_ROW && !input->is_chosen && input->encoded_count == input->entries_count)
        input->encoded_count +=
            is_encoded(&out_row->key, true) && is_encoded(&out_row->value, false);
    return step_of_kind(input, kind, reason);
}

static bool has_flags(struct bytes entry)
{
    static const char *const name = "flags";
    struct bytes flags;
    (void)import_find_members(entry, &name, 1, &flags); /* An entry has more members. */
    return flags.count > 0;
}

static enum import_step next_entry(struct import_input *input, struct import_row *out_row,
                                   char *reason)
{
    if (!read_value(input)) return fail_syntax(input, ": expected a value", reason);
    if (input->is_too_long) return refuse_too_long(reason);

    /* The first entry that is not too long tells whether the array is Consul's. */
    if (input->format == IMPORT_ARRAY && !input->is_chosen && !input->has_parsed_entry &&
        has_flags(strbuf_bytes(&input->item))) {
        input->format = IMPORT_CONSUL;
    }
    input->has_parsed_entry = true;
    return input->format == IMPORT_ARRAY ? convert_plain_entry(input, out_row, reason)
                                         : convert_entry(input, out_row, reason);
}

static enum import_step next_member(struct import_input *input, struct import_row *out_row,
                                    char *reason)
{
    if (!read_name(input, reason)) return IMPORT_STEP_FAILED;
    strbuf_cut(&input->name, 0);
    strbuf_add(&input->name, strbuf_bytes(&input->item));
    if (!read_value(input)) return fail_syntax(input, ": expected a value", reason);
    if (input->is_too_long) return refuse_too_long(reason);
    if (!check_item(input, reason)) return IMPORT_STEP_FAILED;

    json_wrapper_survey_add(&input->wrapper,
                            bytes_make(input->name.data + 1, input->name.count - 2),
                            strbuf_bytes(&input->item));
    const struct bytes line[IMPORT_MEMBERS_COUNT] = {[IMPORT_KEY] = strbuf_bytes(&input->name),
                                                     [IMPORT_VALUE] = strbuf_bytes(&input->item)};
    return step_of_kind(input, import_row_of_members(line, out_row, reason), reason);
}

/* ---- inputs that are one JSON text ---- */

/* Reads the bracket that the format requires. Another JSON value in its place is no syntax error.
 */
static bool read_opening(struct import_input *input, int bracket, char *reason)
{
    if (skip_token(input, bracket)) return true;
    if (input->next == EOF || json_explain_byte(input->next)[0] != '\0') {
        (void)fail_syntax(input, "", reason);
        return false;
    }
    struct json_place place = update_place(input);
    (void)explain(IMPORT_STEP_FAILED, reason, "the format %s has a JSON %s at " JSON_PLACE "%s",
                  import_format_name(input->format), bracket == '[' ? "array" : "object",
                  place.line, place.column, advice_of(input));
    return false;
}

static bool enter_list(struct import_input *input, int bracket, char *reason)
{
    input->is_first = true;
    input->is_in_list = read_opening(input, bracket, reason);
    return input->is_in_list;
}

/* Reads members of etcd's object until the array of entries begins or the object ends. */
static bool read_etcd_members(struct import_input *input, bool is_first, char *reason)
{
    for (; !skip_token(input, '}'); is_first = false) {
        if ((!is_first && !read_comma(input, '}', reason)) || !read_name(input, reason))
            return false;
        if (item_is(input, "\"kvs\"")) return enter_list(input, '[', reason);
        bool is_more = item_is(input, "\"more\"");
        if (!is_more && !item_is(input, "\"header\"") && !item_is(input, "\"count\"")) {
            (void)explain(IMPORT_STEP_FAILED, reason,
                          "the output of etcdctl has only the members header, kvs, more and "
                          "count%s",
                          advice_of(input));
            return false;
        }
        if (!read_value(input)) {
            (void)fail_syntax(input, ": expected a value", reason);
            return false;
        }
        if (!check_item(input, reason)) return false;
        if (is_more) input->has_more = item_is(input, "true");
    }
    return true;
}

static bool begin_document(struct import_input *input, char *reason)
{
    input->is_begun = true;
    if (input->format == IMPORT_ETCD)
        return read_opening(input, '{', reason) && read_etcd_members(input, true, reason);
    return enter_list(input, input->format == IMPORT_OBJECT ? '{' : '[', reason);
}

static enum import_step end_document(struct import_input *input, char *reason)
{
    struct strbuf wrapper = {};
    if (!input->is_chosen && json_wrapper_explain(&input->wrapper, &wrapper)) {
        strbuf_add(&wrapper, bytes_of("\n--format object stores its members as they are."));
        return fail_with(&wrapper, reason);
    }
    if (!skip_token(input, EOF)) {
        bool is_line = input->format == IMPORT_OBJECT && input->next == '{';
        if (!is_line) return fail_syntax(input, ": expected the end of the file", reason);
        return explain(IMPORT_STEP_FAILED, reason,
                       "a second object begins in line %" PRIu64 "; a file has one object of keys, "
                       "or objects with the members key and value",
                       update_place(input).line);
    }
    if (input->has_more) {
        return explain(IMPORT_STEP_FAILED, reason,
                       "etcd has more keys than this file contains; run etcdctl without --limit");
    }
    if (input->encoded_count == 0 || input->encoded_count < input->entries_count)
        return IMPORT_STEP_END;
    return explain(IMPORT_STEP_FAILED, reason,
                   "all keys and values look like base64, as etcd's do; convert etcd's entries "
                   "with jq '{kvs: .}', or use --format array to store them as they are");
}

static enum import_step next_of_document(struct import_input *input, struct import_row *out_row,
                                         char *reason)
{
    if (!input->is_begun && !begin_document(input, reason)) return IMPORT_STEP_FAILED;
    int closing = input->format == IMPORT_OBJECT ? '}' : ']';
    while (input->is_in_list && skip_token(input, closing)) {
        input->is_in_list = false;
        if (input->format == IMPORT_ETCD && !read_etcd_members(input, false, reason))
            return IMPORT_STEP_FAILED;
    }
    if (!input->is_in_list) return end_document(input, reason);

    if (!input->is_first && !read_comma(input, closing, reason)) return IMPORT_STEP_FAILED;
    input->is_first = false;
    input->position++;
    return input->format == IMPORT_OBJECT ? next_member(input, out_row, reason)
                                          : next_entry(input, out_row, reason);
}

/* ---- .env files ---- */

static enum import_step next_variable(struct import_input *input, struct import_row *out_row,
                                      char *reason)
{
    if (!input->is_begun) {
        input->is_begun = true;
        while (input->next != EOF && !input->is_too_long) keep(input, buffered(input).count);
        if (input->is_too_long) {
            return explain(IMPORT_STEP_FAILED, reason, "an .env file has at most %u MiB",
                           IMPORT_ITEM_BYTES_MAX >> 20);
        }
        env_file_init(&input->env, strbuf_bytes(&input->item),
                      input->is_chosen ? NULL : input->path);
    }
    if (input->env.error.count > 0) return fail_with(&input->env.error, reason);

    struct env_variable variable;
    if (!env_file_next(&input->env, &variable)) return IMPORT_STEP_END;
    input->position = variable.line;
    enum import_kind kind = import_row_of_text(variable.name, variable.value, out_row, reason);
    return kind == IMPORT_ROW ? IMPORT_STEP_ROW : IMPORT_STEP_REFUSED;
}

/* ---- any format ---- */

void import_input_init(struct import_input *input, FILE *in, FILE *copy)
{
    *input = (struct import_input){.in = in, .copy = copy, .path = "", .place = JSON_PLACE_FIRST};
    struct stat status;
    input->is_stream = fstat(fileno(in), &status) != 0 || !S_ISREG(status.st_mode);
    advance(input, 0);
    struct bytes head = buffered(input);
    input->encoding_error = utf8_begin_file(&head);
    size_t mark_bytes = input->buffer_count - head.count;
    input->place_at = mark_bytes; /* The byte-order mark has no column. */
    if (mark_bytes > 0) advance(input, mark_bytes);

    input->is_free_form = import_format_is_free_form(buffered(input));
    input->format = import_format_detect(buffered(input), "", input->refusal);
}

bool import_input_choose(struct import_input *input, const char *path, const char *format,
                         char out_reason[IMPORT_REASON_BYTES])
{
    input->path = path;
    input->is_chosen = format != NULL;
    input->format = input->is_chosen ? import_format_parse(format, out_reason)
                                     : import_format_detect(buffered(input), path, input->refusal);
    return !input->is_chosen || input->format != IMPORT_UNKNOWN;
}

void import_input_deinit(struct import_input *input)
{
    strbuf_clear(&input->item);
    strbuf_clear(&input->name);
    strbuf_clear(&input->scope);
    env_file_deinit(&input->env);
}

static bool has_lines(const struct import_input *input)
{
    return input->format == IMPORT_EXPORT || input->format == IMPORT_LINES;
}

enum import_step import_input_next(struct import_input *input, struct import_row *out_row,
                                   char out_reason[IMPORT_REASON_BYTES])
{
    uint64_t position = input->position + 1;
    enum import_step step;
    if (input->encoding_error != NULL) {
        step = explain(IMPORT_STEP_FAILED, out_reason, "%s", input->encoding_error);
    } else if (input->format == IMPORT_UNKNOWN) {
        step = explain(IMPORT_STEP_FAILED, out_reason, "%s", input->refusal);
    } else if (input->format == IMPORT_ENV) {
        step = next_variable(input, out_row, out_reason);
    } else if (has_lines(input)) {
        step = next_line(input, out_row, out_reason);
    } else {
        step = next_of_document(input, out_row, out_reason);
    }

    /* To the parsers, a read error and the limit of a stream look like the end of the file, so
     * their reason is replaced. */
    if (is_endless(input)) {
        if (step == IMPORT_STEP_ROW) import_row_clear(out_row);
        step = explain(IMPORT_STEP_FAILED, out_reason, "%s %" PRIu64 " does not end within %u MiB",
                       import_input_unit(input), position, IMPORT_STREAM_BYTES_MAX >> 20);
    } else if (step == IMPORT_STEP_ROW) {
        out_row->position = input->position;
        input->leases_count += out_row->is_leased;
    } else if (ferror(input->in) != 0) {
        step = explain(IMPORT_STEP_FAILED, out_reason, "%s", strerror(errno));
    }
    input->entries_count += step == IMPORT_STEP_ROW || step == IMPORT_STEP_REFUSED;
    input->streamed_bytes = 0;
    return step;
}

const char *import_input_unit(const struct import_input *input)
{
    return has_lines(input) || input->format == IMPORT_ENV ? "line" : "entry";
}
