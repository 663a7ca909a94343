/* config_file.c - see config_file.h.
 *
 * The libraries for INI files know no quotes, and limit a line to fewer bytes than a list of keys
 * or the credentials of a remote need.
 */

#include "trilith/base/config_file.h"

#include <dirent.h>
#include <errno.h>
#include <stdarg.h>
#include <strings.h>

#include "trilith/base/utf8.h"

#define SECTION "[trilithd]"
#define DIGITS "0123456789"
#define VARIABLE_CHARACTERS "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ_" DIGITS
#define NAME_CHARACTERS VARIABLE_CHARACTERS "-"
#define BLANKS " \t"
#define EXPORT "export"
#define NO_BREAK_SPACE "\xc2\xa0"

bool config_file_load(FILE *in, struct strbuf *content)
{
    do {
        uint8_t block[4096];
        strbuf_add(content, bytes_make(block, fread(block, 1, sizeof block, in)));
    } while (feof(in) == 0 && ferror(in) == 0 && content->count <= CONFIG_FILE_BYTES_MAX);
    if (feof(in) == 0 && ferror(in) == 0) errno = EFBIG;
    return feof(in) != 0;
}

bool config_file_refuse(struct config_file *file, const char *format, ...)
{
    char text[256];
    va_list args;
    va_start(args, format);
    (void)vsnprintf(text, sizeof text, format, args); /* truncation is acceptable */
    va_end(args);
    strbuf_add(&file->error, bytes_of(text));
    return false;
}

/* ---- pieces of a line ---- */

/* Returns whether the text has a byte at this index, and the byte is in the set. */
static bool has_at(struct bytes text, size_t index, const char *set)
{
    return index < text.count && text.data[index] != '\0' && strchr(set, text.data[index]) != NULL;
}

/* Returns the number of bytes at the start of the text that are in the set. */
static size_t span(struct bytes text, const char *set)
{
    size_t count = 0;
    while (has_at(text, count, set)) count++;
    return count;
}

static struct bytes trim(struct bytes text)
{
    text = bytes_skip(text, span(text, BLANKS));
    while (text.count > 0 && has_at(text, text.count - 1, BLANKS)) text.count--;
    return text;
}

/* Returns the trimmed text before the first of the characters `marks` that follows white space. */
static struct bytes before_comment(struct bytes text, const char *marks)
{
    size_t count = 0;
    while (count < text.count && !(has_at(text, count, BLANKS) && has_at(text, count + 1, marks)))
        count++;
    return trim(bytes_make(text.data, count));
}

static bool is_blank_or_comment(struct bytes line)
{
    return trim(line).count == 0 || has_at(trim(line), 0, "#;");
}

/* Returns the next line without its end, and leaves it in the file. */
static struct bytes peek_line(const struct config_file *file)
{
    size_t count = 0;
    while (count < file->rest.count && !has_at(file->rest, count, "\r\n")) count++;
    return bytes_make(file->rest.data, count);
}

static struct bytes read_line(struct config_file *file)
{
    struct bytes line = peek_line(file);
    file->rest = bytes_skip(file->rest, line.count);
    if (has_at(file->rest, 0, "\r")) file->rest = bytes_skip(file->rest, 1);
    if (has_at(file->rest, 0, "\n")) file->rest = bytes_skip(file->rest, 1);
    file->lines_count++;
    return line;
}

/* Returns a trimmed line without the word with which a shell exports a variable. */
static struct bytes skip_export(struct bytes text)
{
    if (!bytes_have_prefix(text, bytes_of(EXPORT)) || !has_at(text, strlen(EXPORT), BLANKS))
        return text;
    struct bytes rest = trim(bytes_skip(text, strlen(EXPORT)));
    return has_at(rest, 0, "=") ? text : rest;
}

/* Returns why the value cannot be meant as it stands, or NULL. */
static const char *find_mistake(const char *value)
{
    if (value[0] == '~') return "~ is not expanded; write the full path";
    if (value[0] == '$') return "$ is not expanded; write the value itself";

    struct bytes text = bytes_of(value), space = bytes_of(NO_BREAK_SPACE);
    struct bytes end = bytes_skip(text, text.count - TL_MIN(text.count, space.count));
    if (bytes_have_prefix(text, space) || bytes_equal(end, space))
        return "remove the no-break space (U+00A0) before or after the value";

    /* The typographic quotes, U+2018 to U+201F, begin with these bytes. */
    bool is_typographic = bytes_have_prefix(text, bytes_of("\xe2\x80")) &&
                          has_at(text, 2, "\x98\x99\x9a\x9b\x9c\x9d\x9e\x9f");
    return is_typographic || has_at(text, 0, "\"'") ? "remove the quotes" : NULL;
}

/* Divides a line into the name and the text after the separator. Returns false if the line is no
 * setting. An indented HOST:PORT is none, because it continues a list. */
static bool split_setting(const struct config_file *file, struct bytes line, struct bytes *out_name,
                          struct bytes *out_text)
{
    struct bytes text = trim(line);
    bool is_env = file->syntax == CONFIG_ENV;
    if (is_env) text = skip_export(text);
    *out_name = bytes_make(text.data, span(text, is_env ? NAME_CHARACTERS "./" : NAME_CHARACTERS));
    text = trim(bytes_skip(text, out_name->count));
    bool has_colon = file->syntax == CONFIG_NODE && has_at(text, 0, ":") &&
                     (!has_at(line, 0, BLANKS) || has_at(text, 1, BLANKS));
    if (out_name->count == 0 || !(has_colon || has_at(text, 0, "="))) return false;
    *out_text = bytes_skip(text, 1);
    return true;
}

static bool refuse_value(struct config_file *file, const char *reason)
{
    return config_file_refuse(file, "%.80s: %s", (const char *)file->name.data, reason);
}

/* ---- values of .env files ----
 *
 * Shells, Docker Compose and the dotenv libraries agree only on a part of this syntax. Where they
 * would expand anything but the name of an earlier line, the value is refused. */

/* Returns whether a shell would replace the beginning of the text. */
static bool is_expansion(struct bytes text)
{
    return has_at(text, 0, "`") || (has_at(text, 0, "$") && has_at(text, 1, NAME_CHARACTERS "{($"));
}

/* Appends the value of the $NAME or ${NAME} at which *text begins, and moves past it. */
static bool add_reference(struct config_file *file, struct bytes *text)
{
    if (has_at(*text, 0, "`"))
        return refuse_value(file, "` is not expanded; put the value in single quotes to keep it");

    size_t braces_count = has_at(*text, 1, "{") ? 1 : 0;
    struct bytes name = bytes_skip(*text, 1 + braces_count), value;
    name.count = span(name, VARIABLE_CHARACTERS);
    bool is_closed = braces_count == 0 || has_at(*text, 2 + name.count, "}");
    /* The message does not quote the name, which may be a part of a password. */
    if (!is_closed || has_at(name, 0, DIGITS) || !file->find_value(file->context, name, &value)) {
        return refuse_value(file, "$ is expanded only as $NAME or ${NAME}, where an earlier line "
                                  "defines NAME; write the value itself, or put it in single "
                                  "quotes to keep the $");
    }

    file->expanded_bytes += value.count;
    if (file->expanded_bytes > CONFIG_EXPANDED_BYTES_MAX) {
        return config_file_refuse(file, "the references to earlier lines add more than %u MiB",
                                  CONFIG_EXPANDED_BYTES_MAX >> 20);
    }
    strbuf_add(&file->value, value);
    *text = bytes_skip(*text, 1 + name.count + 2 * braces_count);
    return true;
}

/* Appends the first byte of *text, or what the reference there stands for, and moves past it. */
static bool add_expanded(struct config_file *file, struct bytes *text)
{
    if (is_expansion(*text)) return add_reference(file, text);
    strbuf_add_byte(&file->value, text->data[0]);
    *text = bytes_skip(*text, 1);
    return true;
}

static bool read_bare_value(struct config_file *file, struct bytes text)
{
    text = before_comment(text, "#");
    if (text.count > 0 && has_at(text, text.count - 1, "\\")) {
        return refuse_value(file, "\\ does not continue a line; put the whole value in quotes");
    }
    strbuf_add(&file->literal, text);
    const char *literal = (const char *)file->literal.data;
    const char *mistake = has_at(text, 0, "$") ? NULL : find_mistake(literal);
    if (mistake != NULL) return refuse_value(file, mistake);

    bool has_quoting = strpbrk(literal, "\"'\\") != NULL;
    strbuf_add(&file->value, bytes_of(""));
    while (text.count > 0) {
        if (has_quoting && is_expansion(text)) {
            return refuse_value(file, "programs disagree about $ and ` beside a quote or a "
                                      "backslash; put the whole value in quotes");
        }
        if (!add_expanded(file, &text)) return false;
    }
    return true;
}

/* Appends what the escape after a backslash stands for. */
static bool add_escape(struct config_file *file, struct bytes text)
{
    if (!has_at(text, 0, "nr\"\\$`")) {
        return refuse_value(file, "the escapes in double quotes are \\n, \\r, \\\", \\\\, \\$ and "
                                  "\\`; put the value in single quotes to keep a backslash");
    }
    uint8_t byte = text.data[0];
    if (byte == 'n') byte = '\n';
    if (byte == 'r') byte = '\r';
    strbuf_add_byte(&file->value, byte);
    return true;
}

/* Appends a line of a quoted value, and leaves *text at the closing quote or at the line's end. */
static bool add_quoted_line(struct config_file *file, struct bytes *text, uint8_t quote)
{
    while (text->count > 0 && text->data[0] != quote) {
        if (quote == '\'') {
            strbuf_add_byte(&file->value, text->data[0]);
            *text = bytes_skip(*text, 1);
        } else if (text->data[0] == '\\') {
            if (!add_escape(file, bytes_skip(*text, 1))) return false;
            *text = bytes_skip(*text, 2);
        } else if (!add_expanded(file, text)) {
            return false;
        }
    }
    return true;
}

static bool read_env_value(struct config_file *file, struct bytes text)
{
    size_t blanks_count = span(text, BLANKS);
    if (!has_at(text, blanks_count, "\"'")) return read_bare_value(file, text);

    uint8_t quote = text.data[blanks_count];
    text = bytes_skip(text, blanks_count + 1);
    file->is_quoted = true;
    strbuf_add(&file->value, bytes_of(""));
    while (add_quoted_line(file, &text, quote)) {
        if (text.count > 0) {
            return before_comment(bytes_skip(text, 1), "#").count == 0 ||
                   refuse_value(file, "a value that begins with a quote must end with it");
        }
        if (file->rest.count == 0) return refuse_value(file, "the closing quote is missing");
        strbuf_add_byte(&file->value, '\n');
        text = read_line(file);
        file->text.count = (size_t)(text.data + text.count - file->text.data);
    }
    return false;
}

/* ---- settings ---- */

/* Appends the part of a value that is on one line. */
static bool add_to_value(struct config_file *file, struct bytes text)
{
    bool is_node = file->syntax == CONFIG_NODE;
    const char *marks = is_node ? "#;" : "#";
    strbuf_add(&file->literal, before_comment(text, is_node ? ";" : ""));
    if (!has_at(trim(text), 0, "\"'")) {
        strbuf_add(&file->value, before_comment(text, marks));
        return true;
    }

    struct bytes inside = bytes_skip(trim(text), 1);
    const uint8_t *end = memchr(inside.data, trim(text).data[0], inside.count);
    size_t count = end != NULL ? (size_t)(end - inside.data) : 0;
    if (end == NULL || before_comment(bytes_skip(inside, count + 1), marks).count > 0) {
        return refuse_value(file, "a value that begins with a quote must end with it");
    }
    strbuf_add(&file->value, bytes_make(inside.data, count));
    file->is_quoted = true;
    return true;
}

static bool is_continued(const struct config_file *file)
{
    struct bytes line = peek_line(file), name, text;
    return file->syntax == CONFIG_NODE && has_at(line, 0, BLANKS) && !is_blank_or_comment(line) &&
           !split_setting(file, line, &name, &text);
}

static bool read_setting(struct config_file *file, struct bytes line)
{
    struct bytes name, text;
    if (!split_setting(file, line, &name, &text)) {
        const char *hint = "";
        struct bytes rest = trim(bytes_skip(line, (size_t)(name.data - line.data) + name.count));
        if (!utf8_is_valid(line)) {
            hint = "; the file is not UTF-8; " UTF8_ADVICE_LATIN;
        } else if (rest.count > 0 && rest.data[0] > 0x7f) {
            hint = "; a character that is not ASCII, perhaps a space, is in the way";
        } else if (file->syntax == CONFIG_NODE && has_at(line, 0, BLANKS)) {
            hint = "; a continuation directly follows its option";
        }
        return config_file_refuse(file, "expected NAME=VALUE%s", hint);
    }

    strbuf_add(&file->name, name);
    /* The value of an .env file keeps the blanks at the end of a line inside of its quotes. */
    text.count = (size_t)(line.data + line.count - text.data);
    bool is_valid =
        file->syntax == CONFIG_ENV ? read_env_value(file, text) : add_to_value(file, text);
    while (is_valid && is_continued(file)) is_valid = add_to_value(file, read_line(file));

    /* Comments are not checked, because their encoding has no effect. */
    return is_valid && (utf8_is_valid(strbuf_bytes(&file->value)) ||
                        refuse_value(file, "the file is not UTF-8; " UTF8_ADVICE_LATIN));
}

static void clear_setting(struct config_file *file)
{
    strbuf_clear(&file->name);
    strbuf_clear(&file->value);
    strbuf_clear(&file->literal);
    file->is_quoted = false;
}

void config_file_begin(struct config_file *file, struct bytes content, enum config_syntax syntax)
{
    *file = (struct config_file){.syntax = syntax, .rest = content, .line = 1};
    const char *error = utf8_begin_file(&file->rest);
    if (error == NULL && content.count > 0 && memchr(content.data, '\0', content.count) != NULL)
        error = "the file is not text; save it as UTF-8";
    if (error != NULL) (void)config_file_refuse(file, "%s", error);
}

bool config_file_next(struct config_file *file)
{
    clear_setting(file);
    while (file->error.count == 0 && file->rest.count > 0) {
        struct bytes line = read_line(file);
        file->line = file->lines_count;
        file->text = line;
        if (is_blank_or_comment(line) && file->syntax == CONFIG_ENV) return true;
        if (is_blank_or_comment(line)) continue;
        if (file->syntax != CONFIG_NODE || !has_at(trim(line), 0, "["))
            return read_setting(file, line);

        struct bytes section = before_comment(line, "#;");
        if (bytes_equal(section, bytes_of(SECTION))) continue;
        return config_file_refuse(file, "unknown section %.*s", (int)section.count,
                                  (const char *)section.data);
    }
    return false;
}

void config_file_end(struct config_file *file)
{
    clear_setting(file);
    strbuf_clear(&file->error);
}

/* ---- values ---- */

static bool is_directory_with_files(const char *path)
{
    DIR *dir = opendir(path);
    if (dir == NULL) return false;
    const struct dirent *entry;
    do {
        entry = readdir(dir);
    } while (entry != NULL &&
             (strcmp(entry->d_name, ".") == 0 || strcmp(entry->d_name, "..") == 0));
    bool has_files = entry != NULL;
    (void)closedir(dir); /* the directory was only read */
    return has_files;
}

/* Appends a space and the text as one word of a shell command. */
static void add_word(struct strbuf *command, const char *text)
{
    strbuf_add(command, bytes_of(" '"));
    for (; *text != '\0'; text++)
        strbuf_add(command, *text == '\'' ? bytes_of("'\\''") : bytes_make(text, 1));
    strbuf_add_byte(command, '\'');
}

/* Data in the directory that `literal` names would be abandoned if `value` were used instead. */
static bool check_reading(const char *value, const char *literal, struct strbuf *error)
{
    const char *mistake = find_mistake(value);
    if (mistake == NULL && strcmp(value, literal) == 0) return true;
    if (mistake != NULL) strbuf_add(error, bytes_of(mistake));
    if (!is_directory_with_files(literal)) return mistake == NULL;

    strbuf_printf(error,
                  "%sthere is data in a directory whose name is this whole text; stop the programs "
                  "that use it, and move it with: mv -T --",
                  mistake != NULL ? "; " : "");
    add_word(error, literal);
    add_word(error, mistake == NULL && value[0] != '\0' ? value : "NEW_PATH");
    return false;
}

bool config_file_check_value(struct config_file *file)
{
    struct strbuf reason = {};
    bool is_valid =
        check_reading((const char *)file->value.data, (const char *)file->literal.data, &reason);
    if (!is_valid) {
        strbuf_printf(&file->error, "%s: %s", (const char *)file->name.data,
                      (const char *)reason.data);
    }
    strbuf_clear(&reason);
    return is_valid;
}

bool config_check_path(const char *path, struct strbuf *error)
{
    return check_reading(path, path, error);
}

bool config_parse_flag(const char *text, bool *out_is_set)
{
    *out_is_set = strcasecmp(text, "yes") == 0 || strcasecmp(text, "true") == 0;
    return *out_is_set || strcasecmp(text, "no") == 0 || strcasecmp(text, "false") == 0;
}
