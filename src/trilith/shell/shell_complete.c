/* shell_complete.c - tab completion of verbs, options and keys. */

#include <jansson.h>
#include <stdio.h>

#include "../common/cursor.h"
#include "shell.h"

#define TIMEOUT_MS 1000u /* short, because the user is waiting after pressing Tab */

void shell_candidates_clear(struct shell_candidates *candidates)
{
    for (uint32_t i = 0; i < candidates->count; i++) strbuf_clear(&candidates->texts[i]);
    candidates->count = 0;
}

/* Adds the text if it begins with the word and is not among the candidates yet. */
static void offer(const char *text, struct bytes word, struct shell_candidates *candidates)
{
    if (candidates->count == SHELL_CANDIDATES_MAX || !bytes_have_prefix(bytes_of(text), word))
        return;
    for (uint32_t i = 0; i < candidates->count; i++) {
        if (strcmp((const char *)candidates->texts[i].data, text) == 0) return;
    }
    strbuf_add(&candidates->texts[candidates->count++], bytes_of(text));
}

static void find_verbs(struct bytes word, struct shell_candidates *candidates)
{
    for (const struct verb *verb = verbs; verb->name != NULL; verb++) {
        if (!verb->is_standalone) offer(verb->name, word, candidates);
        if (verb->run == cli_fault) offer(verb->action, word, candidates);
    }
    offer("exit", word, candidates);
    offer("quit", word, candidates);
}

/* Finds the actions and the options of the verbs of this name. Returns the first of these verbs,
 * or NULL. */
static const struct verb *find_words(struct bytes name, struct bytes word, bool is_first_word,
                                     struct shell_candidates *candidates)
{
    const struct verb *first = NULL;
    option_set options = 0;
    for (const struct verb *verb = verbs; verb->name != NULL; verb++) {
        if (!bytes_equal(name, bytes_of(verb->name))) continue;
        if (first == NULL) first = verb;
        if (is_first_word && verb->action != NULL) offer(verb->action, word, candidates);
        options |= shell_adapt(verb).options;
    }
    for (const struct argp_option *option = command_options; option->name != NULL; option++) {
        if (word.count < 2 || option->key <= OPTION_TIMEOUT || (options & BIT(option->key)) == 0)
            continue;
        char text[VERB_SYNOPSIS_BYTES];
        (void)snprintf(text, sizeof text, "--%s", option->name);
        offer(text, word, candidates);
    }
    return first;
}

/* Returns the offset at which the literal that is being typed begins. */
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
        struct strbuf literal = {};
        struct literal_error error;
        size_t count;
        bool is_whole = literal_read_argument(bytes_skip(line, at), &literal, &count, &error);
        strbuf_clear(&literal);
        if (!is_whole || at + count == line.count) return at;
        at += count;
    }
}

/* Computes the prefix of the stored keys whose literals begin with `word`, or, with `is_bare`, of
 * the string keys that begin with it. Returns false if no key can match. */
static bool find_prefix(struct bytes word, bool is_bare, struct strbuf *out_prefix)
{
    uint8_t quote = word.count > 0 ? word.data[0] : '\'';
    if (quote != '\'' && quote != '"') {
        /* literal_to_key() puts this byte before a key that is not a string. */
        if (!is_bare) strbuf_add_byte(out_prefix, 0xff);
        strbuf_add(out_prefix, word);
        return true;
    }
    struct strbuf closed = {};
    struct literal_error error;
    strbuf_add(&closed, word);
    if (word.count > 0) strbuf_add_byte(&closed, quote);
    bool is_ok = word.count == 0 || literal_translate(strbuf_bytes(&closed), LITERAL_PYTHON,
                                                      LITERAL_CHARS, out_prefix, NULL, &error);
    strbuf_clear(&closed);
    return is_ok;
}

static void find_keys(const struct shell *shell, struct bytes word, bool is_bare,
                      struct shell_candidates *candidates)
{
    struct strbuf prefix = {};
    struct trilith_client *client =
        cli_connect(&shell->session, trilith_client_endpoint(shell->session.client), TIMEOUT_MS);
    if (client != NULL && find_prefix(word, is_bare, &prefix)) {
        const struct trilith_scan_options options = {.prefix = prefix.data,
                                                     .prefix_bytes = prefix.count,
                                                     .keys_only = true,
                                                     .consistency = "local"};
        [[gnu::cleanup(cursor_close)]] struct cursor cursor =
            cursor_open(&shell->session, &options);
        cursor.client = client;
        cursor.limit = SHELL_CANDIDATES_MAX;
        cursor.retry_ms = 0;
        for (const struct trilith_item *item;
             candidates->count < SHELL_CANDIDATES_MAX && keys_next(&cursor, &item);)
            literal_of_key(bytes_make(item->key, item->key_bytes),
                           &candidates->texts[candidates->count++]);
    }

    trilith_client_destroy(client);
    strbuf_clear(&prefix);
}

void shell_complete(const struct shell *shell, struct bytes line,
                    struct shell_candidates *out_candidates)
{
    *out_candidates = (struct shell_candidates){};
    size_t begin = 0;
    while (begin < line.count && literal_is_space(line.data[begin])) begin++;
    size_t end = begin;
    while (end < line.count && !literal_is_space(line.data[end])) end++;
    if (end == line.count) {
        out_candidates->word_at = begin;
        find_verbs(bytes_make(line.data + begin, end - begin), out_candidates);
        return;
    }

    size_t last = line.count;
    while (!literal_is_space(line.data[last - 1])) last--;
    size_t second = end;
    while (second < last && literal_is_space(line.data[second])) second++;
    const struct verb *verb = find_words(bytes_make(line.data + begin, end - begin),
                                         bytes_skip(line, last), second == last, out_candidates);
    out_candidates->word_at = last;

    const struct shell_verb *own = verb != NULL ? shell_find_own(verb) : NULL;
    if (out_candidates->count > 0 || own == NULL || !own->has_literals) return;
    out_candidates->word_at = find_literal(line, end);
    struct bytes word = bytes_skip(line, out_candidates->word_at);
    find_keys(shell, word, false, out_candidates);

    /* A word such as 12 is tried first as the start of a literal, and then as a bare string. */
    bool may_be_bare = word.count > 0 && strchr("'\"[({", word.data[0]) == NULL;
    if (out_candidates->count == 0 && may_be_bare) find_keys(shell, word, true, out_candidates);
}
