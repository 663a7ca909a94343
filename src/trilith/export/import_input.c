/* import_input.c - see import_input.h.
 *
 * etcd     {"header":{...},"kvs":[{"key":BASE64,"value":BASE64,"lease":N,...},...],"count":N}
 *          Members with a default value are omitted: an empty value, and the array if it is empty.
 * Consul   [{"key":TEXT,"flags":N,"value":BASE64},...]
 *          Only `flags` distinguishes these entries from etcd's, so it is required.
 *
 * Jansson parses only whole documents, so this file finds the end of each entry by counting
 * brackets, and passes one entry at a time to Jansson.
 */

#include "import_input.h"

#include <errno.h>
#include <inttypes.h>
#include <jansson.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>

#include "trilith/base/ascii.h"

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

static void advance(struct import_input *input)
{
    bool is_in_head = input->head_at < input->head_count;
    input->next = is_in_head ? input->head[input->head_at++] : getc_unlocked(input->in);
    if (input->copy != NULL && input->next != EOF) (void)putc_unlocked(input->next, input->copy);
}

static void begin_item(struct import_input *input)
{
    strbuf_cut(&input->item, 0);
    input->is_too_long = false;
}

/* Appends the next input byte to the current item, and advances. */
static void keep(struct import_input *input)
{
    if (input->item.count < IMPORT_ITEM_BYTES_MAX) {
        strbuf_add_byte(&input->item, (uint8_t)input->next);
    } else {
        input->is_too_long = true;
    }
    advance(input);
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
    while (ascii_is_json_space(input->next)) advance(input);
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
    while (input->next != EOF && input->next != '\n') keep(input);
    bool has_newline = input->next == '\n';
    if (has_newline) advance(input);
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
    while (ascii_is_json_space(input->next)) advance(input);
    if (input->next != c) return false;
    if (c != EOF) advance(input);
    return true;
}

static void keep_string(struct import_input *input)
{
    keep(input);
    while (input->next != EOF && input->next != '"') {
        if (input->next == '\\') keep(input);
        if (input->next != EOF) keep(input);
    }
    if (input->next != EOF) keep(input);
}

/* Copies one JSON value to the item without validating it. Returns false if there is none, or if
 * the input ends there, because another token follows every value that is read this way. */
static bool read_value(struct import_input *input)
{
    uint64_t depth = 0;
    begin_item(input);
    while (ascii_is_json_space(input->next)) advance(input);

    while (input->next != EOF) {
        int c = input->next;
        bool is_closing = c == '}' || c == ']';
        if (depth == 0 && (is_closing || c == ',' || c == ':' || ascii_is_json_space(c))) break;
        if (c == '{' || c == '[') depth++;
        if (is_closing) depth--;
        if (c == '"') {
            keep_string(input);
        } else {
            keep(input);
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

/* Returns a string that is equal for entries of one partition and namespace. */
static char *scope_of(const json_t *entry)
{
    char *scope;
    if (asprintf(&scope, "%s/%s", cli_json_text(entry, "partition"),
                 cli_json_text(entry, "namespace")) < 0) {
        abort();
    }
    return scope;
}

/* Returns whether a Consul entry has the first entry's namespace and partition. Equal keys of
 * different namespaces would overwrite each other. */
static bool is_in_first_scope(struct import_input *input, const json_t *entry)
{
    if (input->scope == NULL) input->scope = scope_of(entry);
    char *scope = scope_of(entry);
    bool is_same = strcmp(scope, input->scope) == 0;
    free(scope);
    return is_same;
}

/* Returns whether all members of the object are among the names, which end with NULL. */
static bool has_only(const json_t *object, const char *const *names)
{
    size_t count = 0;
    for (; *names != NULL; names++) count += json_object_get(object, *names) != NULL;
    return count == json_object_size(object);
}

static bool is_etcd_entry(const json_t *entry)
{
    static const char *const names[] = {
        "key", "value", "create_revision", "mod_revision", "version", "lease", NULL};
    const json_t *value = json_object_get(entry, "value");
    return has_only(entry, names) && json_is_string(json_object_get(entry, "key")) &&
           (value == NULL || json_is_string(value));
}

static bool is_consul_entry(const json_t *entry)
{
    static const char *const names[] = {"key", "flags", "value", "namespace", "partition", NULL};
    return has_only(entry, names) && json_is_string(json_object_get(entry, "key")) &&
           json_is_number(json_object_get(entry, "flags")) &&
           json_is_string(json_object_get(entry, "value"));
}

static enum import_step convert_entry(struct import_input *input, const json_t *entry,
                                      struct import_row *out_row, char *reason)
{
    bool is_etcd = input->format == IMPORT_ETCD;
    json_t *key = json_object_get(entry, "key");
    json_t *value = json_object_get(entry, "value");
    if (is_etcd && !is_etcd_entry(entry)) {
        return fail_shape(input,
                          "expected key, and optionally value, create_revision, "
                          "mod_revision, version and lease",
                          reason);
    }
    if (!is_etcd && !is_consul_entry(entry)) {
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
    json_t *line = json_pack(
        "{s:O, s:s, s:o, s:s}", "key", key, "key_encoding", is_etcd ? "base64" : "utf-8", "value",
        value != NULL ? json_incref(value) : json_string(""), "encoding", "base64");
    enum import_kind kind = import_row_of_object(line, out_row, reason);
    json_decref(line);
    if (kind == IMPORT_TOO_LARGE) return IMPORT_STEP_REFUSED;
    if (kind != IMPORT_ROW) return fail_shape(input, reason, reason);

    out_row->is_key_only = value == NULL;
    input->leases_count += json_number_value(json_object_get(entry, "lease")) != 0;
    input->flags_count += json_number_value(json_object_get(entry, "flags")) != 0;
    return IMPORT_STEP_ROW;
}

/* Reads the next entry of etcd's or Consul's array. Integers are parsed as reals, because Jansson's
 * integers cannot hold all 64 bits of Consul's flags. */
static enum import_step next_entry(struct import_input *input, struct import_row *out_row,
                                   char *reason)
{
    if (!input->is_first && !skip_token(input, ','))
        return fail_syntax(input, "a comma or ]", reason);
    input->is_first = false;
    if (!read_value(input)) return fail_syntax(input, "a complete entry", reason);
    input->position++;
    if (input->is_too_long) return refuse_too_long(reason);
    json_t *entry =
        json_loadb((const char *)input->item.data, input->item.count,
                   JSON_ALLOW_NUL | JSON_REJECT_DUPLICATES | JSON_DECODE_INT_AS_REAL, NULL);
    enum import_step step = convert_entry(input, entry, out_row, reason);
    json_decref(entry);
    return step;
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

/* Reads the first bytes of the input, and copies them to `out_tokens` without white space. */
static void read_head(struct import_input *input, char out_tokens[sizeof input->head + 1])
{
    input->head_count = fread(input->head, 1, sizeof input->head, input->in);
    size_t count = 0;
    for (size_t i = 0; i < input->head_count; i++) {
        if (!ascii_is_json_space(input->head[i])) out_tokens[count++] = (char)input->head[i];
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
    char tokens[sizeof input->head + 1];
    read_head(input, tokens);
    input->format = detect_format(tokens);
    advance(input);
    if (input->format == IMPORT_CONSUL) (void)enter_array(input); /* The bracket was detected. */
}

void import_input_deinit(struct import_input *input)
{
    strbuf_clear(&input->item);
    free(input->scope);
}

enum import_step import_input_next(struct import_input *input, struct import_row *out_row,
                                   char out_reason[IMPORT_REASON_BYTES])
{
    enum import_step step;
    if (input->format == IMPORT_UNKNOWN) {
        step = explain(IMPORT_STEP_FAILED, out_reason, "%s",
                       input->head_count == 0 ? "it is empty" : "the format is unknown");
    } else if (input->format == IMPORT_LINES) {
        step = next_line(input, out_row, out_reason);
    } else {
        step = next_of_document(input, out_row, out_reason);
    }

    /* To the parsers, a read error looks like the end of the file, so their reason is replaced. */
    if (step == IMPORT_STEP_ROW) {
        out_row->position = input->position;
    } else if (ferror(input->in) != 0) {
        step = explain(IMPORT_STEP_FAILED, out_reason, "%s", strerror(errno));
    }
    return step;
}

const char *import_input_unit(const struct import_input *input)
{
    return input->format == IMPORT_LINES ? "line" : "entry";
}
