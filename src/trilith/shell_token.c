/* shell_token.c - the verb token of the shell. It takes the words of the command line, and a word
 * may be a Python string, so that a prefix can be empty or contain spaces. */

#include <stdio.h>

#include "shell.h"

/* An action, a name, two flags, and two words for each prefix. */
#define WORDS_MAX (4u + 2u * CLI_GRANTS_MAX)

struct words {
    struct text texts[WORDS_MAX];
    uint32_t count;
};

/* Takes the word at the beginning of `rest`. Returns its length there, or 0 if it is malformed. */
static size_t take_word(struct bytes rest, struct text *word)
{
    size_t count = 0;
    text_add(word, bytes_of(""));
    if (rest.data[0] != '\'' && rest.data[0] != '"') {
        while (count < rest.count && !literal_is_space(rest.data[count])) count++;
        text_add(word, bytes_make(rest.data, count));
        return count;
    }
    struct literal_error error;
    bool is_string = literal_translate(rest, LITERAL_PYTHON, LITERAL_CHARS, word, &count, &error);
    return is_string && (count == rest.count || literal_is_space(rest.data[count])) ? count : 0;
}

static bool split_words(struct bytes line, struct words *words)
{
    while (line.count > 0) {
        size_t count = 1;
        if (!literal_is_space(line.data[0])) {
            if (words->count == WORDS_MAX) return false;
            count = take_word(line, &words->texts[words->count++]);
        }
        if (count == 0) return false;
        line = bytes_skip(line, count);
    }
    return true;
}

static bool is_word(const struct text *word, const char *text)
{
    return bytes_equal(text_bytes(word), bytes_of(text));
}

/* Sets the arguments and the rights of `command`, which borrow from the words. */
static bool parse_words(const struct words *words, struct cli *command)
{
    struct cli_rights *rights = &command->rights;
    for (uint32_t i = 0; i < words->count; i++) {
        const struct text *word = &words->texts[i];
        if (is_word(word, "--read") || is_word(word, "--write")) {
            if (++i == words->count ||
                !cli_rights_add(rights, is_word(word, "--write"),
                                (const char *)words->texts[i].data, words->texts[i].count)) {
                return false;
            }
        } else if (is_word(word, "--admin")) {
            rights->is_admin = true;
        } else if (is_word(word, "--certificate")) {
            rights->is_certificate = true;
        } else if (command->args_count < 2 && strncmp((const char *)word->data, "--", 2) != 0 &&
                   strlen((const char *)word->data) == word->count) {
            command->args[command->args_count++] = (char *)word->data;
        } else {
            return false;
        }
    }
    bool has_options = words->count > (uint32_t)command->args_count;
    return command->args_count > 0 && (!has_options || strcmp(command->args[0], "add") == 0);
}

int shell_token(struct cli *cli)
{
    struct words words = {.count = 0};
    struct cli command = *cli;
    command.args_count = 0;
    /* As for the other verbs of the shell, a pipe gets what a terminal gets. */
    if (command.format == CLI_FORMAT_RAW) command.format = CLI_FORMAT_TABLE;
    int code = TRILITH_USAGE;
    if (split_words(bytes_of(cli->args[0]), &words) && parse_words(&words, &command)) {
        code = cli_token(&command);
    } else {
        (void)fprintf(stderr, "trilith: usage: " CLI_TOKEN_USAGE "\n");
    }
    for (uint32_t i = 0; i < words.count; i++) text_clear(&words.texts[i]);
    return code;
}
