/* shell_complete.c - what the last word of a line may become. */

#include <jansson.h>
#include <stdio.h>

#include "shell.h"

#define TIMEOUT_MS 1000u /* the user waits with a finger on the key */

void shell_candidates_clear(struct shell_candidates *candidates)
{
    for (uint32_t i = 0; i < candidates->count; i++) text_clear(&candidates->texts[i]);
    candidates->count = 0;
}

static void find_verbs(struct bytes word, struct shell_candidates *candidates)
{
    for (const struct shell_verb *verb = shell_verbs; verb->name != NULL; verb++) {
        if (candidates->count == SHELL_CANDIDATES_MAX) return;
        if (strncmp(verb->name, (const char *)word.data, word.count) != 0) continue;
        text_add(&candidates->texts[candidates->count++], bytes_of(verb->name));
    }
}

/* Finds the actions of lease, or the options of the verb. Returns whether there are any. */
static bool find_words(const struct shell_verb *verb, struct bytes word,
                       struct shell_candidates *candidates)
{
    static const char *const actions[] = {"grant", "renew", "keep", "show", "revoke", "--ttl"};
    const char *text = (const char *)word.data;
    for (size_t i = 0; verb->run == shell_lease && i < TL_COUNT_OF(actions); i++) {
        if (strncmp(actions[i], text, word.count) != 0) continue;
        text_add(&candidates->texts[candidates->count++], bytes_of(actions[i]));
    }
    for (const struct shell_option *option = shell_options; option->name != NULL; option++) {
        if ((verb->options & option->set) == 0 || word.count < 2) continue;
        if (strncmp(option->name, text, word.count) != 0) continue;
        text_add(&candidates->texts[candidates->count++], bytes_of(option->name));
    }
    return candidates->count > 0;
}

/* Where the literal that is being typed begins. */
static size_t find_literal(struct bytes line, size_t at)
{
    for (;;) {
        while (at < line.count && literal_is_space(line.data[at])) at++;
        size_t end = at;
        while (end < line.count && !literal_is_space(line.data[end])) end++;
        if (end < line.count && end - at > 2 && memcmp(line.data + at, "--", 2) == 0) {
            at = end; /* an option */
            continue;
        }
        struct text literal = {.count = 0};
        struct literal_error error;
        size_t count;
        bool is_whole = literal_translate(bytes_make(line.data + at, line.count - at),
                                          LITERAL_PYTHON, LITERAL_STORED, &literal, &count, &error);
        text_clear(&literal);
        if (!is_whole || at + count == line.count) return at;
        at += count;
    }
}

/* The first bytes of the keys whose literals begin with `word`. false: there are none. */
static bool find_prefix(struct bytes word, struct text *out_prefix)
{
    uint8_t quote = word.count > 0 ? word.data[0] : '\'';
    if (quote != '\'' && quote != '"') {
        text_add_byte(out_prefix, 0xff); /* as literal_to_key() has it */
        text_add(out_prefix, word);
        return true;
    }
    struct text closed = {.count = 0};
    struct literal_error error;
    text_add(&closed, word);
    if (word.count > 0) text_add_byte(&closed, quote);
    bool is_ok = word.count == 0 || literal_translate(text_bytes(&closed), LITERAL_PYTHON,
                                                      LITERAL_CHARS, out_prefix, NULL, &error);
    text_clear(&closed);
    return is_ok;
}

static void add_keys(const json_t *page, struct shell_candidates *candidates)
{
    size_t i;
    json_t *item;
    json_array_foreach(json_object_get(page, "items"), i, item)
    {
        if (candidates->count == SHELL_CANDIDATES_MAX) return;
        cli_key_literal(item, &candidates->texts[candidates->count++]);
    }
}

static void find_keys(const struct shell *shell, struct bytes word,
                      struct shell_candidates *candidates)
{
    struct text prefix = {.count = 0};
    struct trilith_client *client =
        cli_connect(&shell->cli, trilith_client_endpoint(shell->cli.client), TIMEOUT_MS);
    if (client != NULL && find_prefix(word, &prefix)) {
        const struct trilith_scan_options options = {.prefix = prefix.data,
                                                     .prefix_bytes = prefix.count,
                                                     .limit = SHELL_CANDIDATES_MAX,
                                                     .keys_only = true,
                                                     .consistency = "local"};
        struct trilith_answer answer;
        if (trilith_scan(client, &options, &answer) == TRILITH_OK && answer.body != NULL) {
            json_t *page =
                json_loadb((const char *)answer.body, answer.body_bytes, JSON_ALLOW_NUL, NULL);
            add_keys(page, candidates);
            json_decref(page);
        }
        trilith_answer_clear(&answer);
    }
    trilith_client_destroy(client);
    text_clear(&prefix);
}

void shell_complete(const struct shell *shell, struct bytes line,
                    struct shell_candidates *out_candidates)
{
    *out_candidates = (struct shell_candidates){.count = 0};
    size_t begin = 0;
    while (begin < line.count && literal_is_space(line.data[begin])) begin++;
    size_t end = begin;
    while (end < line.count && !literal_is_space(line.data[end])) end++;
    if (end == line.count) {
        out_candidates->word_at = begin;
        find_verbs(bytes_make(line.data + begin, end - begin), out_candidates);
        return;
    }
    const struct shell_verb *verb = shell_find_verb(bytes_make(line.data + begin, end - begin));
    size_t last = line.count;
    while (!literal_is_space(line.data[last - 1])) last--;
    struct bytes word = bytes_skip(line, last);
    if (verb != NULL && find_words(verb, word, out_candidates)) {
        out_candidates->word_at = last;
        return;
    }
    if (verb == NULL || verb->args != SHELL_LITERALS) return;
    size_t at = find_literal(line, end);
    out_candidates->word_at = at;
    find_keys(shell, bytes_make(line.data + at, line.count - at), out_candidates);
}
