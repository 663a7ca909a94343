/* import_format.c - see import_format.h. */

#include "import_format.h"

#include <fnmatch.h>
#include <stdio.h>
#include <string.h>

#include "dialect.h"
#include "trilith/base/ascii.h"

static const char *const format_names[] = {[IMPORT_EXPORT] = "export", [IMPORT_LINES] = "lines",
                                           [IMPORT_ARRAY] = "array",   [IMPORT_OBJECT] = "object",
                                           [IMPORT_ENV] = "env",       [IMPORT_ETCD] = "etcd",
                                           [IMPORT_CONSUL] = "consul"};

const char *import_format_name(enum import_format format)
{
    TL_ASSERT(format < IMPORT_UNKNOWN);
    return format_names[format];
}

enum import_format import_format_parse(const char *name, char out_reason[IMPORT_REASON_BYTES])
{
    for (size_t i = 0; i < TL_COUNT_OF(format_names); i++) {
        if (strcmp(name, format_names[i]) == 0) return (enum import_format)i;
    }
    (void)snprintf(out_reason, IMPORT_REASON_BYTES,
                   "--format is export, lines, array, object, env, etcd or consul, not \"%.60s\"",
                   name);
    return IMPORT_UNKNOWN;
}

/* ---- JSON objects ---- */

/* The members that tell the formats apart, as bits. */
enum {
    HAS_KEY = 1 << 0,
    HAS_VALUE = 1 << 1,
    HAS_REVISION = 1 << 2,
    HAS_END = 1 << 3, /* a member of an export's last line */
    HAS_KVS = 1 << 4,
    HAS_HEADER = 1 << 5,
    HAS_COUNT = 1 << 6,
    HAS_CLUSTER = 1 << 7,
    HAS_OTHER = 1 << 8
};

/* What the block shows of its first object, which may be cut off or malformed. */
struct outline {
    unsigned members;
    bool is_free_form;
};

/* Case is ignored, so that {"Key":..,"Value":..} is refused instead of becoming two keys. */
static unsigned bit_of_member(struct bytes name)
{
    static const struct {
        const char *name;
        unsigned bit;
    } members[] = {
        {"key", HAS_KEY},       {"value", HAS_VALUE},         {"revision", HAS_REVISION},
        {"keys", HAS_END},      {"missing_tablets", HAS_END}, {"kvs", HAS_KVS},
        {"header", HAS_HEADER}, {"count", HAS_COUNT},         {"cluster_id", HAS_CLUSTER}};
    for (size_t i = 0; i < TL_COUNT_OF(members); i++) {
        if (text_is_nocase(name, members[i].name)) return members[i].bit;
    }
    return HAS_OTHER;
}

static struct outline outline_of(struct bytes head)
{
    struct outline outline = {};
    struct bytes string = bytes_of("");
    size_t depth = 0;
    size_t i = 0;
    for (; i < head.count; i++) {
        uint8_t byte = head.data[i];
        if (byte == '"') {
            size_t begin = ++i;
            while (i < head.count && head.data[i] != '"') i += head.data[i] == '\\' ? 2 : 1;
            string = bytes_make(head.data + begin, TL_MIN(i, head.count) - begin);
        }
        if (byte == ':' && depth == 1) outline.members |= bit_of_member(string);
        if (byte == '\n' && depth > 0) outline.is_free_form = true;
        if (byte == '{' || byte == '[') depth++;
        if ((byte == '}' || byte == ']') && depth-- <= 1) break;
    }

    for (i++; i < head.count && head.data[i] != '\n'; i++)
        outline.is_free_form |= !ascii_is_json_space(head.data[i]);
    return outline;
}

bool import_format_is_free_form(struct bytes head)
{
    return outline_of(head).is_free_form;
}

static enum import_format detect_object(struct bytes head)
{
    unsigned members = outline_of(head).members;
    if ((members & HAS_END) != 0) members &= ~(unsigned)HAS_CLUSTER;
    if ((members & HAS_KEY) != 0 && (members & (HAS_VALUE | HAS_REVISION)) != 0)
        return IMPORT_EXPORT;
    if (members != 0 && (members & ~(unsigned)(HAS_KEY | HAS_VALUE | HAS_END)) == 0)
        return IMPORT_EXPORT;

    /* etcdctl omits kvs if there is no key. */
    static const char revision[] = "\"revision\"";
    bool is_empty_etcd = (members & ~(unsigned)HAS_COUNT) == HAS_HEADER &&
                         memmem(head.data, head.count, revision, strlen(revision)) != NULL;
    return (members & HAS_KVS) != 0 || is_empty_etcd ? IMPORT_ETCD : IMPORT_OBJECT;
}

/* ---- other text ---- */

/* Returns the index of the first byte of the text that is in the set, or the text's length. */
static size_t find_any(struct bytes text, const char *set)
{
    size_t index = 0;
    while (index < text.count && strchr(set, text.data[index]) == NULL) index++;
    return index;
}

static struct bytes skip_comments(struct bytes text)
{
    while (text.count > 0) {
        bool is_comment = text.data[0] == '#' || text.data[0] == ';';
        if (!is_comment && !ascii_is_json_space(text.data[0])) break;
        text = bytes_skip(text, is_comment ? find_any(text, "\r\n") : 1);
    }
    return text;
}

static bool matches(const char *path, const char *pattern)
{
    return fnmatch(pattern, path, FNM_CASEFOLD) == 0;
}

/* The command fails if a row has more or fewer fields than the first line. */
static void refuse_csv(struct bytes line, char *reason)
{
    size_t index = find_any(line, ",;\t");
    const char *delimiter = ",";
    if (index < line.count && line.data[index] != ',')
        delimiter = line.data[index] == ';' ? ";" : "\\t";
    (void)snprintf(reason, IMPORT_REASON_BYTES,
                   "CSV is not read; give the file the header key%svalue, and convert it with:\n"
                   "  python3 -c 'import csv, json; head, *rows = filter(None, csv.reader(open(0, "
                   "encoding=\"utf-8-sig\", newline=\"\"), delimiter=\"%s\")); "
                   "print(json.dumps([dict(zip(head, row, strict=True)) for row in rows]))' < FILE",
                   delimiter, delimiter);
}

/* BaseLoader keeps each scalar as text, so that 1.10 and no do not become 1.1 and false. */
static void refuse_yaml(char *reason)
{
    (void)snprintf(reason, IMPORT_REASON_BYTES,
                   "YAML is not read; convert it with:\n"
                   "  python3 -c 'import json, sys, yaml; "
                   "print(json.dumps(yaml.load(sys.stdin.buffer, yaml.BaseLoader)))' < FILE");
}

/* Returns the byte that divides a key from its value: = for an .env file, a colon for YAML, and
 * another byte for CSV. The name of the file decides, or else the line. Returns EOF if neither
 * does. */
static int find_separator(struct bytes line, const char *path)
{
    if (matches(path, "*.env")) return '=';
    if (matches(path, "*.[ct]sv")) return ',';
    if (matches(path, "*.yaml") || matches(path, "*.yml")) return ':';
    if (bytes_have_prefix(line, bytes_of("-"))) return ':';

    size_t index = find_any(line, "=:,;");
    if (index == line.count) index = find_any(line, "\t");
    if (index == line.count) return EOF;

    /* Other files, such as those of nginx, have a colon within a word, or end a statement. */
    bool ends_word = index + 1 == line.count || line.data[index + 1] == ' ';
    if (line.data[index] == ':') return ends_word ? ':' : EOF;
    return line.data[index] == ';' && ends_word ? EOF : line.data[index];
}

enum import_format import_format_detect(struct bytes head, const char *path,
                                        char out_reason[IMPORT_REASON_BYTES])
{
    /* JSON after a comment or a Markdown fence is detected too, so that its reader reports that. */
    struct bytes text = skip_comments(head);
    if (bytes_have_prefix(text, bytes_of("{"))) return detect_object(text);
    if (dialect_is_section(text)) return IMPORT_ENV; /* Its reader names the format. */
    if (bytes_have_prefix(text, bytes_of("["))) return IMPORT_ARRAY;
    if (text.count > 0 && dialect_is_known(path, head)) return IMPORT_ENV;
    if (bytes_have_prefix(text, bytes_of("//")) || bytes_have_prefix(text, bytes_of("/*")) ||
        bytes_have_prefix(text, bytes_of("```")))
        return IMPORT_OBJECT;

    struct bytes line = bytes_make(text.data, find_any(text, "\r\n"));
    int separator = find_separator(line, path);
    /* The comments of an .env file may fill the whole block. */
    bool has_only_comments = text.count == 0 && find_any(head, "#") < head.count;
    if (separator == '=' || (separator == EOF && has_only_comments)) return IMPORT_ENV;

    if (separator == ':') {
        refuse_yaml(out_reason);
    } else if (separator != EOF) {
        refuse_csv(line, out_reason);
    } else {
        (void)snprintf(out_reason, IMPORT_REASON_BYTES, "%s",
                       text.count == 0 ? "it is empty"
                                       : "the format is unknown; expected a JSON object, a JSON "
                                         "array, lines of JSON objects, or lines NAME=VALUE");
    }
    return IMPORT_UNKNOWN;
}
