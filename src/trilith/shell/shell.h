/* shell.h - shared declarations of the interactive shell. */

#ifndef TRILITH_SHELL_H
#define TRILITH_SHELL_H

#include "../command.h"
#include "../literal/literal.h"

/* Enough for the largest value with every byte escaped. */
#define SHELL_LINE_BYTES_MAX (8u * 1024u * 1024u)
#define SHELL_WORDS_MAX (32u + CLI_GRANTS_MAX) /* arguments and values of options */

/* The shell's own version of a command-line verb. A verb without one runs unchanged in a child
 * process. */
struct shell_verb {
    int (*original)(struct cli *cli);
    int (*run)(struct cli *cli);
    bool has_literals;     /* true if cli->args are literals, in the form LITERAL_STORED */
    const char *arguments; /* the synopsis; if NULL, it and both counts are the command line's */
    int args_min;
    int args_max;
    option_set lacks; /* the set of command-line options that the shell refuses */
};

struct shell {
    struct cli session;                /* the client and the settings that every line begins with */
    struct strbuf nodes;               /* the comma-separated endpoints of session.client */
    char endpoint[CLI_ENDPOINT_BYTES]; /* the node that responded last */
    bool knows_members;
    bool is_interactive;
    struct strbuf line; /* the current input line, followed by a NUL */
};

/* A line that has been parsed. */
struct shell_line {
    struct cli cli;
    struct cli_command command;
    struct verb verb;             /* the command's verb with the shell's arguments and options */
    const struct shell_verb *own; /* NULL if the verb runs as on the command line */
    bool asks_for_help;
    struct strbuf words[SHELL_WORDS_MAX]; /* the storage for the strings that `cli` borrows */
    uint32_t words_count;
    char *program[4]; /* the argument vector of the command that `lock` runs */
};

/* ---- shell_verbs.c ---- */

/* Returns the shell's own version of the verb, or NULL if it has none. */
const struct shell_verb *shell_find_own(const struct verb *verb);
/* Returns the verb with the arguments and options that it has in the shell. */
struct verb shell_adapt(const struct verb *verb);
void shell_print_help(const struct cli_command *topic);

/* ---- shell_line.c ---- */

/* Parses shell->line, which is not blank. Returns false after it has reported a mistake. The caller
 * clears the result in both cases. */
bool shell_line_parse(const struct shell *shell, struct shell_line *out_line);
void shell_line_clear(struct shell_line *line);

/* ---- shell_child.c ---- */

/* Runs the command in a process of its own, and returns its exit code. */
int shell_run_in_child(const struct shell *shell, struct cli_command *command);

/* ---- shell.c ---- */

/* Creates a client for shell->nodes that is bound to the shell's cluster. Returns NULL if memory
 * runs out or there are too many endpoints. */
struct trilith_client *shell_connect(const struct shell *shell, uint32_t timeout_ms);

/* ---- shell_editor.c: lines from a terminal, with history and completion ---- */

struct shell_editor;
struct shell_editor *shell_editor_create(struct shell *shell); /* NULL without a terminal */
void shell_editor_destroy(struct shell_editor *editor);        /* accepts NULL */
/* Reads a line into shell->line. Returns false at the end of input. */
bool shell_editor_read(struct shell_editor *editor);

/* ---- shell_complete.c ---- */

#define SHELL_CANDIDATES_MAX 100u
struct shell_candidates {
    struct strbuf texts[SHELL_CANDIDATES_MAX];
    uint32_t count;
    size_t word_at; /* the offset in the line of the word that a candidate replaces */
};
/* Finds the completions of the last word of `line`: verbs, options, or the literals of existing
 * keys. */
void shell_complete(const struct shell *shell, struct bytes line,
                    struct shell_candidates *out_candidates);
void shell_candidates_clear(struct shell_candidates *candidates);

#endif
