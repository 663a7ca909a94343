/* shell_line.c - splits a line of the shell into the words and options of a command.
 *
 * The keys and values of the verbs for keys are literals or bare words. Every other word is taken
 * as it is, or is a Python string, so that it can be empty or contain spaces.
 */

#include <ctype.h>

#include "shell.h"

#define EXCERPT_BYTES 60u /* the bytes shown on either side of a syntax error */

struct reader {
    const struct strbuf *text;
    size_t at;
    bool has_options; /* false after "--" */
    struct shell_line *line;
    struct cli_command *command;
    struct literal_error error; /* a literal's error; without a message, see command->error */
};

static struct bytes rest_of(const struct reader *reader)
{
    return bytes_skip(strbuf_bytes(reader->text), reader->at);
}

static void skip_space(struct reader *reader)
{
    while (literal_is_space(reader->text->data[reader->at])) reader->at++; /* A NUL follows. */
}

/* ---- words ---- */

enum word_kind {
    WORD_PLAIN,   /* the characters up to white space, or the content of a quoted string */
    WORD_LITERAL, /* a literal or a bare word, as LITERAL_STORED */
    WORD_STRING,  /* the characters of a literal or a bare word, which must be a string */
    WORD_REST,    /* the rest of the line */
};

static bool read_literal(struct reader *reader, enum word_kind kind, struct strbuf *word)
{
    struct strbuf literal = {};
    size_t count;
    bool is_ok = literal_read_argument(rest_of(reader), &literal, &count, &reader->error) &&
                 literal_translate(strbuf_bytes(&literal), LITERAL_PYTHON,
                                   kind == WORD_LITERAL ? LITERAL_STORED : LITERAL_CHARS, word,
                                   NULL, &reader->error);
    strbuf_clear(&literal);
    if (is_ok) {
        reader->at += count;
        reader->error.message = NULL;
    } else {
        reader->error.at += reader->at;
    }
    return is_ok;
}

/* Returns the next word, which the shell_line owns, or NULL after a syntax error. */
static struct strbuf *read_word(struct reader *reader, enum word_kind kind)
{
    if (reader->line->words_count == SHELL_WORDS_MAX) {
        (void)command_refuse(reader->command, "a line has at most %u words", SHELL_WORDS_MAX);
        return NULL;
    }
    struct strbuf *word = &reader->line->words[reader->line->words_count++];
    strbuf_add(word, bytes_of(""));
    struct bytes rest = rest_of(reader);
    bool is_quoted = rest.data[0] == '\'' || rest.data[0] == '"';
    if (kind == WORD_REST || (kind == WORD_PLAIN && !is_quoted)) {
        strbuf_add(word, kind == WORD_REST ? rest : literal_first_word(rest));
        reader->at += word->count;
        return word;
    }
    return read_literal(reader, kind, word) ? word : NULL;
}

/* Returns the next word as a C string, or NULL after a syntax error. */
static char *read_string(struct reader *reader, enum word_kind kind)
{
    struct strbuf *word = read_word(reader, kind);
    if (word == NULL) return NULL;
    if (strlen((char *)word->data) == word->count) return (char *)word->data;
    (void)command_refuse(reader->command, "an argument contains a NUL");
    return NULL;
}

/* ---- the verb and its arguments ---- */

static bool read_verb(struct reader *reader)
{
    static char fault[] = "fault";
    struct shell_line *line = reader->line;
    struct cli_command *command = reader->command;
    char *name = read_string(reader, WORD_PLAIN);
    if (name == NULL) return false;
    /* In the shell, the word "fault" may be omitted before its actions. */
    if (verb_find(fault, name) != NULL && !command_add_word(command, fault)) return false;
    if (!command_add_word(command, name)) return false;
    if (command->verb->run == cli_shell || command->verb->run == cli_demo) {
        return command_refuse(command, "%s would start a second shell; leave this one first", name);
    }
    line->own = shell_find_own(command->verb);
    if (line->own != NULL && line->own->arguments != NULL) {
        line->verb = shell_adapt(command->verb);
        command->verb = &line->verb;
    }
    return true;
}

static bool has_literals(const struct reader *reader)
{
    return reader->line->own != NULL && reader->line->own->has_literals;
}

static bool read_argument(struct reader *reader)
{
    bool is_txn = reader->command->verb->run == cli_txn;
    enum word_kind kind = has_literals(reader) ? WORD_LITERAL : WORD_PLAIN;
    if (is_txn && rest_of(reader).data[0] == '{') kind = WORD_REST;
    char *word = read_string(reader, kind);
    if (word == NULL) return false;
    if (kind == WORD_PLAIN && strcmp(word, "-") == 0) {
        return command_refuse(reader->command, "the shell takes the name of a file, not -");
    }
    return command_add_word(reader->command, word);
}

/* Reads the rest of the line as the command that `lock` runs with /bin/sh. */
static bool read_program(struct reader *reader)
{
    static char name[] = "/bin/sh", option[] = "-c";
    char **program = reader->line->program;
    skip_space(reader);
    if (rest_of(reader).count == 0) return true; /* command_check() reports the missing command. */
    program[0] = name;
    program[1] = option;
    program[2] = read_string(reader, WORD_REST);
    reader->line->cli.options->program = program;
    return program[2] != NULL;
}

/* ---- options ---- */

/* Returns whether the word is an option. For verbs that take literals, a word with a single dash is
 * a negative number or a bare word. */
static bool is_option(const struct reader *reader, struct bytes word)
{
    if (!reader->has_options || word.count < 2 || word.data[0] != '-') return false;
    if (word.data[1] != '-') return !has_literals(reader) && !isdigit(word.data[1]);
    return true;
}

static const struct argp_option *find_option(struct bytes word)
{
    for (const struct argp_option *option = command_options; option->name != NULL; option++) {
        if (word.data[1] == '-' ? bytes_equal(bytes_skip(word, 2), bytes_of(option->name))
                                : word.count == 2 && word.data[1] == option->key) {
            return option;
        }
    }
    return NULL;
}

/* Returns whether the option is allowed on a line of the shell. Connection options belong to the
 * whole session, and verbs with literals have only one output format. */
static bool is_for_line(const struct reader *reader, int key)
{
    if (key == OPTION_OUTPUT) return !has_literals(reader);
    if (key == OPTION_TIMEOUT)
        return reader->line->own == NULL || reader->command->verb->run == cli_lock;
    return key > OPTION_TIMEOUT || key == OPTION_HELP;
}

static bool read_option(struct reader *reader, struct bytes word)
{
    struct cli_command *command = reader->command;
    const uint8_t *equals = memchr(word.data, '=', word.count);
    if (equals != NULL) word.count = (size_t)(equals - word.data);
    const struct argp_option *option = word.count > 1 ? find_option(word) : NULL;
    if (option == NULL || !is_for_line(reader, option->key)) {
        return command_refuse(command, "%s does not take %.*s in the shell", command->verb->name,
                              (int)TL_MIN(word.count, EXCERPT_BYTES), (const char *)word.data);
    }

    reader->at += word.count + (equals != NULL);
    if (!command_takes_value(command, option->key)) {
        if (equals != NULL) return command_refuse(command, "--%s takes no value", option->name);
        reader->line->asks_for_help |= option->key == OPTION_HELP;
        return option->key == OPTION_HELP || command_set_option(command, option->key, NULL, 0);
    }

    if (equals == NULL) skip_space(reader);
    struct bytes next = literal_first_word(rest_of(reader));
    if (next.count == 0) {
        return command_refuse(command, "the value of --%s is missing", option->name);
    }
    if (equals == NULL && !command_check_next_word(command, option->key, next)) return false;

    bool is_key = option->key > OPTION_TIMEOUT && (OPTIONS_KEY & BIT(option->key)) != 0;
    const struct strbuf *value = read_word(reader, is_key ? WORD_STRING : WORD_PLAIN);
    return value != NULL &&
           command_set_option(command, option->key, (const char *)value->data, value->count);
}

/* ---- the line ---- */

static bool read_next(struct reader *reader)
{
    struct bytes word = literal_first_word(rest_of(reader));
    bool has_lock_key = reader->command->verb->run == cli_lock && reader->line->cli.args_count > 0;
    if (bytes_equal(word, bytes_of("--")) && (reader->has_options || has_lock_key)) {
        reader->at += word.count;
        reader->has_options = false;
        return !has_lock_key || read_program(reader);
    }
    return is_option(reader, word) ? read_option(reader, word) : read_argument(reader);
}

static bool read_line(struct reader *reader)
{
    skip_space(reader);
    if (!read_verb(reader)) return false;
    for (skip_space(reader); rest_of(reader).count > 0; skip_space(reader)) {
        if (!read_next(reader)) return false;
    }
    const struct verb *verb = reader->command->verb;
    if (verb->is_standalone) {
        return command_refuse(reader->command, "%s%s%s cannot run in the shell; leave it first",
                              verb->name, verb->action != NULL ? " " : "",
                              verb->action != NULL ? verb->action : "");
    }
    if (!reader->line->asks_for_help) return command_check(reader->command);
    return !command_has_arguments(reader->command) ||
           command_refuse(reader->command,
                          "nothing was done; quote an argument that begins with --");
}

static bool is_within_character(uint8_t c)
{
    return (c & 0xc0) == 0x80;
}

/* Prints the error, an excerpt of the line, and a caret below the error's position. */
static void report_literal(const struct strbuf *text, const struct literal_error *error)
{
    const uint8_t *line = text->data;
    size_t begin = error->at > EXCERPT_BYTES ? error->at - EXCERPT_BYTES : 0;
    size_t end = TL_MIN(error->at + EXCERPT_BYTES, text->count);
    while (begin > 0 && is_within_character(line[begin])) begin--;
    while (end < text->count && is_within_character(line[end])) end++;
    (void)fprintf(stderr, "trilith: %s\n  ", error->message);
    (void)fwrite(line + begin, 1, end - begin, stderr);
    (void)fprintf(stderr, "\n  ");
    for (size_t i = begin; i < error->at; i++) {
        if (!is_within_character(line[i])) (void)fputc(' ', stderr);
    }
    (void)fprintf(stderr, "^\n");
}

bool shell_line_parse(const struct shell *shell, struct shell_line *out_line)
{
    *out_line = (struct shell_line){.cli = shell->session};
    out_line->cli.is_unrouted = false; /* A verb with a client of its own may route. */
    command_init(&out_line->command, &out_line->cli);
    struct reader reader = {
        .text = &shell->line, .has_options = true, .line = out_line, .command = &out_line->command};
    if (read_line(&reader)) return true;
    if (reader.error.message != NULL) {
        report_literal(&shell->line, &reader.error);
    } else {
        (void)puts("Invalid command.");
        command_print_error(&out_line->command);
    }
    return false;
}

void shell_line_clear(struct shell_line *line)
{
    for (uint32_t i = 0; i < line->words_count; i++) strbuf_clear(&line->words[i]);
    line->words_count = 0;
}
